//! The settings of a single group of the consumer protocol (Kafka's `GroupConfig`). The broker has a default, a minimum and a
//! maximum for each.

use std::time::Duration;

use super::def::{ConfigDef, Validator};
use super::lookup::broker_def;
use super::resolve::{ConfigLayers, ConfigMap, effective};
use super::share_config::SHARE_GROUP_KEYS;
use super::value::ConfigError;

/// The setting of a consumer group with the topics in which it never skips a record.
pub const EARLIEST_TOPICS: &str = "consumer.earliest.topics";

/// The [`EARLIEST_TOPICS`] of a group that has set `own`.
pub fn earliest_topics(own: &ConfigMap) -> impl Iterator<Item = &str> {
    let names = own.get(EARLIEST_TOPICS).into_iter().flat_map(|list| list.split(','));
    names.map(str::trim).filter(|name| !name.is_empty())
}

/// The setting of a group with the id of the last reset that a ConsumerGroup has applied.
pub const LAST_RESET: &str = "last.offset.reset.id";

/// The setting of a group with the time for which its records may wait.
pub const PATIENCE: &str = "consumer.patience.ms";

/// The [`PATIENCE`] of a group that has set `own`. `None` if the coordinator chooses it.
#[must_use]
pub fn patience(own: &ConfigMap) -> Option<Duration> {
    own.get(PATIENCE)?.trim().parse().ok().filter(|ms| *ms > 0).map(Duration::from_millis)
}

/// A setting of a group, and the broker's settings that belong to it.
#[derive(Debug, Clone, Copy)]
pub struct GroupKey {
    /// Name, such as `consumer.session.timeout.ms`.
    pub name: &'static str,
    /// The broker setting with the default value.
    pub default: &'static str,
    /// The broker setting with the smallest value.
    pub min: &'static str,
    /// The broker setting with the largest value.
    pub max: &'static str,
}

/// The settings of a consumer group, in the order of the fields of [`GroupConfig`].
pub const GROUP_KEYS: [GroupKey; 3] = [
    GroupKey {
        name: "consumer.session.timeout.ms",
        default: "group.consumer.session.timeout.ms",
        min: "group.consumer.min.session.timeout.ms",
        max: "group.consumer.max.session.timeout.ms",
    },
    GroupKey {
        name: "consumer.heartbeat.interval.ms",
        default: "group.consumer.heartbeat.interval.ms",
        min: "group.consumer.min.heartbeat.interval.ms",
        max: "group.consumer.max.heartbeat.interval.ms",
    },
    GroupKey {
        name: "consumer.assignment.interval.ms",
        default: "group.consumer.assignment.interval.ms",
        min: "group.consumer.min.assignment.interval.ms",
        max: "group.consumer.max.assignment.interval.ms",
    },
];

impl GroupKey {
    /// The setting of this name, of a consumer group or a share group. [`group_def`](super::group_def) has those for which the
    /// broker has no default.
    ///
    /// # Errors
    /// If there is none.
    pub fn find(name: &str) -> Result<Self, String> {
        GROUP_KEYS.into_iter().chain(SHARE_GROUP_KEYS).find(|key| key.name == name).ok_or_else(|| {
            if name.starts_with("streams.") {
                format!("Configuration {name} is not supported: Millrace has no streams groups")
            } else {
                format!("Unknown group config name: {name}")
            }
        })
    }

    /// The value that a group has set, if any. The type and the minimum are those of the broker's default.
    fn own(&self, own: &ConfigMap) -> Result<Option<i32>, ConfigError> {
        let Some((text, def)) = own.get(self.name).zip(broker_def(self.default)) else { return Ok(None) };
        let validator = match def.validator {
            Validator::Between(min, _) => Validator::AtLeast(min),
            other => other,
        };
        let value = ConfigDef { name: self.name, validator, ..*def }.parse(text)?;
        Ok(value.as_i64().and_then(|value| value.try_into().ok()))
    }
}

/// The effective settings of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupConfig {
    /// A member without a heartbeat for this long is removed.
    pub session_timeout_ms: i32,
    /// The time between the heartbeats of a member.
    pub heartbeat_interval_ms: i32,
    /// The least time between two computations of the assignment.
    pub assignment_interval_ms: i32,
}

/// A broker's values for one [`GroupKey`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Values {
    default: i32,
    min: i32,
    max: i32,
}

/// A broker's values for the keys of one kind of group. The first key is the session timeout, the second the heartbeat interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Bounds<const N: usize>([Values; N]);

/// The effective value of a broker setting that is an int.
pub(super) fn broker_number(layers: &ConfigLayers<'_>, name: &str) -> i32 {
    let value = broker_def(name).and_then(|def| effective(def, layers)?.as_i64());
    value.and_then(|value| value.try_into().ok()).unwrap_or_default()
}

impl<const N: usize> Bounds<N> {
    pub(super) fn resolve(keys: &[GroupKey; N], layers: &ConfigLayers<'_>) -> Self {
        let number = |name| broker_number(layers, name);
        Self(keys.map(|key| Values {
            default: number(key.default),
            min: number(key.min),
            max: number(key.max),
        }))
    }

    pub(super) fn check(&self, keys: &[GroupKey; N]) -> Result<(), ([&'static str; 2], String)> {
        for (key, Values { default, min, max }) in keys.iter().zip(self.0) {
            for (keys, low, high) in
                [([key.min, key.default], min, default), ([key.default, key.max], default, max)]
            {
                if low > high {
                    return Err((keys, format!("{}, {low}, must not be above {}, {high}", keys[0], keys[1])));
                }
            }
        }
        let (session, heartbeat) = (self.0[0].default, self.0[1].default);
        if heartbeat >= session {
            let keys = [keys[1].default, keys[0].default];
            return Err((keys, format!("{}, {heartbeat}, must be below {}, {session}", keys[0], keys[1])));
        }
        Ok(())
    }

    pub(super) fn validate(&self, keys: &[GroupKey; N], own: &ConfigMap) -> Result<(), ConfigError> {
        let conflict =
            |name, rule, other| Err(ConfigError::Conflict(format!("{name} must be {rule} {other}")));
        for (key, bounds) in keys.iter().zip(self.0) {
            match key.own(own)? {
                Some(value) if value < bounds.min => {
                    return conflict(key.name, "greater than or equal to", key.min);
                }
                Some(value) if value > bounds.max => {
                    return conflict(key.name, "less than or equal to", key.max);
                }
                _ => {}
            }
        }
        let values = self.with(keys, own);
        if values[0] <= values[1] {
            return conflict(keys[0].name, "greater than", keys[1].name);
        }
        Ok(())
    }

    pub(super) fn with(&self, keys: &[GroupKey; N], own: &ConfigMap) -> [i32; N] {
        std::array::from_fn(|index| {
            let Values { default, min, max } = self.0[index];
            keys[index].own(own).ok().flatten().unwrap_or(default).max(min).min(max)
        })
    }
}

/// A broker's defaults and limits for the settings of consumer groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupDefaults(Bounds<3>);

impl GroupDefaults {
    /// Reads them from the settings of a broker.
    #[must_use]
    pub fn resolve(layers: &ConfigLayers<'_>) -> Self {
        Self(Bounds::resolve(&GROUP_KEYS, layers))
    }

    /// Checks the rules between the broker's settings (`GroupCoordinatorConfig`).
    ///
    /// # Errors
    /// Two settings that contradict each other, and the reason.
    pub fn check(&self) -> Result<(), ([&'static str; 2], String)> {
        self.0.check(&GROUP_KEYS)
    }

    /// Checks the values that a group has set.
    ///
    /// # Errors
    /// With the message of Kafka's `GroupConfig.validate`.
    pub fn validate(&self, own: &ConfigMap) -> Result<(), ConfigError> {
        self.0.validate(&GROUP_KEYS, own)
    }

    /// The effective settings of a group that has set `own`. As in Kafka, values are clamped: the controller that accepted them
    /// may have had other limits.
    #[must_use]
    pub fn with(&self, own: &ConfigMap) -> GroupConfig {
        let [session_timeout_ms, heartbeat_interval_ms, assignment_interval_ms] =
            self.0.with(&GROUP_KEYS, own);
        GroupConfig { session_timeout_ms, heartbeat_interval_ms, assignment_interval_ms }
    }
}
