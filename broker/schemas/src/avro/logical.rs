//! Avro's logical types for times, UUIDs and durations, as the text of the readable format.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::{Map, Value};

use crate::binary::{read_signed, take_array, write_signed};
use crate::codec::SchemaId;
use crate::json_writer::{Style, expected};
use crate::limits::Checked;
use crate::times::{DAY_NS, TimeKind, fraction};

#[derive(Clone, Copy)]
pub(super) enum Logical {
    Time { kind: TimeKind, unit_ns: i128 },
    UuidString,
    UuidFixed,
    Duration,
}

impl Logical {
    /// As Avro's specification requires, an invalid logical type is ignored.
    pub(super) fn of(object: &Map<String, Value>) -> Option<Self> {
        let time = |kind, unit_ns| Self::Time { kind, unit_ns };
        Some(match (object.get("logicalType")?.as_str()?, object.get("type")?.as_str()?) {
            ("date", "int") => time(TimeKind::Date, DAY_NS),
            ("time-millis", "int") => time(TimeKind::TimeOfDay, 1_000_000),
            ("time-micros", "long") => time(TimeKind::TimeOfDay, 1000),
            ("timestamp-millis", "long") => time(TimeKind::Timestamp, 1_000_000),
            ("timestamp-micros", "long") => time(TimeKind::Timestamp, 1000),
            ("timestamp-nanos", "long") => time(TimeKind::Timestamp, 1),
            ("local-timestamp-millis", "long") => time(TimeKind::LocalTimestamp, 1_000_000),
            ("local-timestamp-micros", "long") => time(TimeKind::LocalTimestamp, 1000),
            ("local-timestamp-nanos", "long") => time(TimeKind::LocalTimestamp, 1),
            ("uuid", "string") => Self::UuidString,
            ("uuid", "fixed") if object.get("size")? == 16 => Self::UuidFixed,
            ("duration", "fixed") if object.get("size")? == 12 => Self::Duration,
            _ => return None,
        })
    }

    /// The text of the value at the start of `bytes`, and the bytes after it. `None` if it appears as its underlying type.
    pub(super) fn read(self, mut bytes: &[u8], style: Style) -> Option<(String, &[u8])> {
        let text = match (self, style) {
            (_, Style::Standard) | (Self::Time { .. }, Style::Alternative) | (Self::UuidString, _) => {
                return None;
            }
            (Self::Time { kind, unit_ns }, _) => {
                kind.text(i128::from(read_signed(&mut bytes).ok()?) * unit_ns)?
            }
            (Self::UuidFixed, _) => uuid_text(u128::from_be_bytes(take_array(&mut bytes).ok()?)),
            (Self::Duration, _) => {
                let mut next = || take_array(&mut bytes).ok().map(u32::from_le_bytes);
                let (months, days, ms) = (next()?, next()?, next()?);
                format!("P{months}M{days}DT{}{}S", ms / 1000, fraction(ms % 1000 * 1_000_000))
            }
        };
        Some((text, bytes))
    }

    /// Python's readers fail on a time outside the years 1 to 9999. It usually has the wrong unit.
    pub(super) fn range_warning(self, number: i64) -> Option<String> {
        let Self::Time { kind, unit_ns } = self else { return None };
        let is_valid = kind
            .text(i128::from(number) * unit_ns)
            .is_some_and(|text| !text.starts_with('-') && !text.starts_with("0000"));
        (!is_valid).then(|| format!("{number} is out of range for {}; check its unit", kind.example()))
    }

    /// It never rounds. A string that is no UUID gives only a warning, because other producers store such strings.
    pub(super) fn write(self, text: &str, out: &mut Vec<u8>) -> Checked<Option<String>> {
        let wrong = |what: &str| expected(what, &text.into());
        let uuid =
            || uuid_of(text).ok_or_else(|| wrong("a UUID such as \"123e4567-e89b-12d3-a456-426614174000\""));
        match self {
            Self::Time { kind, unit_ns } => {
                let nanos = kind.nanos(text).ok_or_else(|| wrong(kind.example()))?;
                if text.contains(":60") {
                    return Err(wrong("a time without a leap second"));
                }
                if nanos % unit_ns != 0 {
                    return Err(wrong(if unit_ns == 1000 {
                        "whole microseconds"
                    } else {
                        "whole milliseconds"
                    }));
                }
                let units = i64::try_from(nanos / unit_ns);
                write_signed(out, units.map_err(|_| wrong("a time between the years 1678 and 2261"))?);
            }
            Self::UuidString => {
                write_signed(out, text.len() as i64);
                out.extend(text.as_bytes());
                return Ok(uuid().err());
            }
            Self::UuidFixed => out.extend(uuid()?.to_be_bytes()),
            Self::Duration => {
                let parts = duration_of(text).ok_or_else(|| {
                    wrong("a duration such as \"P1M2DT3.5S\", with whole milliseconds and up to 1193 hours")
                })?;
                out.extend(parts.into_iter().flat_map(u32::to_le_bytes));
            }
        }
        Ok(None)
    }
}

fn uuid_text(uuid: u128) -> String {
    SchemaId::Guid(uuid).to_string()
}

fn uuid_of(text: &str) -> Option<u128> {
    u128::from_str_radix(&text.replace('-', ""), 16)
        .ok()
        .filter(|uuid| uuid_text(*uuid).eq_ignore_ascii_case(text))
}

/// The months, days and milliseconds. Avro allows more of them than jiff's spans do.
fn duration_of(text: &str) -> Option<[u32; 3]> {
    static PATTERN: LazyLock<Option<Regex>> = LazyLock::new(|| {
        let date = r"(?:(\d+)Y)?(?:(\d+)M)?(?:(\d+)W)?(?:(\d+)D)?";
        let time = r"(?:(\d+)H)?(?:(\d+)M)?(?:(\d+)(?:\.(\d{1,3})0*)?S)?";
        Regex::new(&format!("(?-u)^P{date}(?:T{time})?$")).ok()
    });
    let groups = PATTERN.as_ref()?.captures(text).filter(|_| !text.ends_with(['P', 'T']))?;
    let digits = |group| groups.get(group).map_or("0", |found| found.as_str());
    let sum = |terms: &[(usize, u32)]| {
        terms.iter().try_fold(0_u32, |sum, (group, factor)| {
            sum.checked_add(factor.checked_mul(digits(*group).parse().ok()?)?)
        })
    };
    let ms = sum(&[(5, 3_600_000), (6, 60_000), (7, 1000)])?
        .checked_add(format!("{:0<3}", digits(8)).parse().ok()?)?;
    Some([sum(&[(1, 12), (2, 1)])?, sum(&[(3, 7), (4, 1)])?, ms])
}
