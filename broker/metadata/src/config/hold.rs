//! The topic setting `held.partitions`. Consumers get no records of added partitions until they have processed the older
//! records of the same keys.

use std::fmt;

use jiff::Timestamp;

use super::def::{ConfigDef, ConfigType, Validator, topic};
use super::resolve::ConfigMap;

/// The topic setting whose value is a [`Hold`].
pub const HELD_PARTITIONS: &str = "held.partitions";

pub(super) static HOLD: ConfigDef = topic(
    HELD_PARTITIONS,
    ConfigType::String,
    "",
    Validator::Custom {
        rule: "{name} must be COUNT:DEADLINE, with the deadline in milliseconds since 1970",
        check: |value| value.as_str().is_some_and(|text| text.is_empty() || Hold::parse(text).is_some()),
    },
    &[],
    "Millrace only: consumers get no records of the partitions that are added to the first COUNT, until the setting is \
     removed or the deadline passes. This keeps the order of each key while a topic grows.",
);

/// A smaller deadline is a duration or a time in seconds. It would be in the 1970s, and hold nothing.
const DEADLINE_MIN_MS: i64 = 100_000_000_000;

/// The partitions of a topic whose records consumers do not get yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Hold {
    /// The first held partition, which is the number of partitions before the growth.
    pub first_partition: i32,
    /// When the brokers end the hold by themselves, in milliseconds since 1970.
    pub deadline_ms: i64,
}

impl Hold {
    /// Holds `first_partition` and all later partitions.
    #[must_use]
    pub const fn new(first_partition: i32, deadline_ms: i64) -> Self {
        Self { first_partition, deadline_ms }
    }

    /// Parses `COUNT:DEADLINE`, the format of [`fmt::Display`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (count, deadline) = text.trim().split_once(':')?;
        let hold = Self::new(count.parse().ok()?, deadline.parse().ok()?);
        let deadlines = DEADLINE_MIN_MS..=Timestamp::MAX.as_millisecond();
        (hold.first_partition > 0 && deadlines.contains(&hold.deadline_ms)).then_some(hold)
    }

    /// The hold in a topic's settings, also after its deadline.
    #[must_use]
    pub fn of(configs: &ConfigMap) -> Option<Self> {
        Self::parse(configs.get(HELD_PARTITIONS)?)
    }

    /// Whether a partition is held at this time.
    #[must_use]
    pub const fn covers(self, partition: i32, now_ms: i64) -> bool {
        partition >= self.first_partition && now_ms < self.deadline_ms
    }

    /// Tells a user what is held, until when, and why.
    #[must_use]
    pub fn describe(self, topic: &str) -> String {
        let deadline = Timestamp::from_millisecond(self.deadline_ms).unwrap_or(Timestamp::MAX);
        format!(
            "the partitions of '{topic}' from {} on are held until {deadline:.0} at the latest, to keep the order of keys",
            self.first_partition
        )
    }
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.first_partition, self.deadline_ms)
    }
}
