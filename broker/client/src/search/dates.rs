//! Dates as people write them in English and German: `yesterday 14:00`, `31.01.2026`, `Jan. 31, 2026, 2 p.m.`.

use jiff::ZonedDateTime;
use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;

const MONTHS: [&str; 2] = [
    "january february march april may june july august september october november december",
    "januar februar märz april mai juni juli august september oktober november dezember",
];

/// The time, and its zone if the text has one. `None` if the text is no date, and an error if it can be several.
pub(super) fn parse(text: &str, now: &ZonedDateTime) -> Option<Result<(DateTime, Option<TimeZone>), String>> {
    let text = Vec::from_iter(text.split_whitespace()).join(" ").to_lowercase();
    let text = text.replace(".m.", "m").replace("noon", "12:00").replace("midnight", "0:00");
    let parts = captures!(
        r"^(.+?)(?:,? (?:at |um )?([0-9]{1,2})(:[0-9:.]+)? ?(am|pm|uhr)?(?: (utc|gmt|[+-][0-9:]{4,5}))?)?$",
        &text
    )?;
    let [day, hour, minutes, suffix, zone] =
        [1, 2, 3, 4, 5].map(|index| parts.get(index).map_or("", |part| part.as_str()));

    let time = if hour.is_empty() { Time::MIN } else { time_of_day(hour.parse().ok()?, minutes, suffix)? };
    let zone = match zone {
        "" => None,
        "utc" | "gmt" => Some(TimeZone::UTC),
        offset => Some(DateTimeParser::new().parse_time_zone(offset).ok()?),
    };
    let today = zone.as_ref().unwrap_or(now.time_zone()).to_datetime(now.timestamp()).date();
    Some(date(day, today)?.map(|date| (date.to_datetime(time), zone)))
}

fn time_of_day(hour: u8, minutes: &str, suffix: &str) -> Option<Time> {
    let hour = match (suffix, hour) {
        ("am", 1..=12) => hour % 12,
        ("pm", 1..=12) => hour % 12 + 12,
        ("uhr", _) => hour,
        ("", _) if !minutes.is_empty() => hour,
        _ => return None,
    };
    format!("{hour:02}{}", if minutes.is_empty() { ":00" } else { minutes }).parse().ok()
}

fn date(text: &str, today: Date) -> Option<Result<Date, String>> {
    match text {
        "today" | "heute" => return Some(Ok(today)),
        "yesterday" | "gestern" => return today.yesterday().ok().map(Ok),
        _ => {}
    }
    let parts = captures!(r"^([0-9a-zä]+)[-./ ] ?([0-9a-zä]+)[-./, ] ?([0-9]+)$", text)?;
    let [first, second, third] = parts.extract::<3>().1;
    let new = |year: &str, month: &str, day: &str| {
        Date::new(year.parse().ok()?, month_number(month)?, day.parse().ok()?).ok()
    };
    if first.len() == 4 && first.parse::<i16>().is_ok() {
        return new(first, second, third).map(Ok);
    }

    let is_german = text.contains('.') && first.parse::<i8>().is_ok();
    let month_first = new(third, first, second).filter(|_| !is_german);
    let day_first = new(third, second, first);
    let date = month_first.or(day_first)?;
    Some(match day_first {
        _ if third.len() != 4 => Err("write the year with four digits".to_owned()),
        Some(other) if other != date => {
            Err(format!("the order of day and month is unclear; write {date} or {other}"))
        }
        _ => Ok(date),
    })
}

fn month_number(text: &str) -> Option<i8> {
    let mut names = MONTHS.iter().flat_map(|names| names.split(' ').zip(1..=12));
    let named = names.find(|(name, _)| text.chars().count() >= 3 && name.starts_with(text));
    named.map(|(_, number)| number).or_else(|| text.parse().ok())
}
