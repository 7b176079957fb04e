//! Dates and times in records, as ISO 8601 text and as nanoseconds since 1970.
//!
//! It uses civil times, because jiff's timestamps end before 9999-12-31, which databases use for "never".

use jiff::SignedDuration;
use jiff::civil::{DateTime, Time, datetime};
use jiff::fmt::temporal::Pieces;

pub(crate) const SECOND_NS: i128 = 1_000_000_000;
pub(crate) const DAY_NS: i128 = 86_400 * SECOND_NS;
const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimeKind {
    Date,
    TimeOfDay,
    Timestamp,
    LocalTimestamp,
}

impl TimeKind {
    /// `None` if it is out of range.
    pub(crate) fn text(self, nanos: i128) -> Option<String> {
        let time = EPOCH.checked_add(SignedDuration::try_from_nanos_i128(nanos)?).ok()?;
        let clock = format!("{:.0}{}", time.time(), fraction(time.subsec_nanosecond().unsigned_abs()));
        match self {
            Self::Date => Some(time.date().to_string()),
            Self::TimeOfDay => (0..DAY_NS).contains(&nanos).then_some(clock),
            Self::Timestamp => Some(format!("{}T{clock}Z", time.date())),
            Self::LocalTimestamp => Some(format!("{}T{clock}", time.date())),
        }
    }

    /// `None` also if the text lacks a part that this kind needs, or has one that it would drop.
    pub(crate) fn nanos(self, text: &str) -> Option<i128> {
        if self == Self::TimeOfDay {
            // A number in quotes, such as "1200", is no time.
            return Self::LocalTimestamp.nanos(&format!("1970-01-01T{text}")).filter(|_| text.contains(':'));
        }
        let pieces = Pieces::parse(text).ok()?;
        let has_zone = pieces.time_zone_annotation().is_some();
        let (time, offset) = match (self, pieces.time(), pieces.to_numeric_offset()) {
            (Self::Timestamp, Some(time), Some(offset)) => (time, offset.seconds()),
            (Self::LocalTimestamp, Some(time), None) if !has_zone => (time, 0),
            (Self::Date, None, None) if !has_zone => (Time::MIN, 0),
            _ => return None,
        };
        let local = DateTime::from_parts(pieces.date(), time).duration_since(EPOCH);
        Some(local.as_nanos() - i128::from(offset) * SECOND_NS)
    }

    pub(crate) fn example(self) -> &'static str {
        match self {
            Self::Date => "a date such as \"2026-01-31\"",
            Self::TimeOfDay => "a time of day such as \"12:00:00\"",
            Self::Timestamp => "a time such as \"2026-01-31T12:00:00Z\", with Z or an offset",
            Self::LocalTimestamp => "a time such as \"2026-01-31T12:00:00\", without an offset",
        }
    }
}

/// No digits, or 3, 6 or 9 after a dot.
pub(crate) fn fraction(nanos: u32) -> String {
    let mut digits = format!(".{nanos:09}");
    while digits.ends_with("000") {
        digits.truncate(digits.len() - 3);
    }
    digits.trim_end_matches('.').to_owned()
}
