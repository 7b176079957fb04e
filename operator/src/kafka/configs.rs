//! Compares the configs of topics and brokers with the wanted ones.

use std::collections::BTreeMap;
use std::fmt;

use millrace_client::{AlterConfigOp, AlterOp, ConfigEntry, ConfigSource};

/// Configs that are set for a topic or for all brokers, by name.
pub(crate) type Configs = BTreeMap<String, Config>;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Config {
    /// `None` if the broker hides the value.
    pub value: Option<String>,
    pub kind: ConfigType,
}

/// The type of a config's value (`ConfigDef.Type`), which decides how values are compared: brokers return a
/// value as they parsed it, not as it was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) enum ConfigType {
    #[default]
    Text,
    Bool,
    Number,
    List,
}

impl ConfigType {
    /// From `DescribeConfigsResponse.ConfigType`.
    fn from_number(kind: i8) -> Self {
        match kind {
            1 => Self::Bool,
            3..=6 => Self::Number,
            7 => Self::List,
            _ => Self::Text,
        }
    }

    fn equal(self, one: &str, other: &str) -> bool {
        let entries = |list: &str| -> Vec<String> {
            list.split(',').map(|entry| entry.trim().to_owned()).filter(|entry| !entry.is_empty()).collect()
        };
        let (one, other) = (one.trim(), other.trim());
        one == other
            || match self {
                Self::Text => false,
                Self::Bool => one.eq_ignore_ascii_case(other),
                Self::Number => match (one.parse::<i64>(), other.parse::<i64>()) {
                    (Ok(one), Ok(other)) => one == other,
                    _ => one.parse::<f64>().is_ok_and(|one| other.parse() == Ok(one)),
                },
                Self::List => entries(one) == entries(other),
            }
    }
}

/// A config that has to change. `None` is the default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ConfigChange {
    pub name: String,
    pub from: Option<String>,
    pub to: Option<String>,
}

impl ConfigChange {
    pub(crate) fn operation(&self) -> AlterConfigOp {
        operation(&self.name, self.to.clone())
    }
}

/// The change of a config for IncrementalAlterConfigs (KIP-339). `None` is the default.
pub(crate) fn operation(name: &str, value: Option<String>) -> AlterConfigOp {
    let op = if value.is_some() { AlterOp::Set } else { AlterOp::Delete };
    AlterConfigOp { name: name.to_owned(), op, value }
}

impl fmt::Display for ConfigChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |value: &Option<String>| value.clone().unwrap_or_else(|| "the default".to_owned());
        write!(f, "{} set from {} to {}", self.name, shown(&self.from), shown(&self.to))
    }
}

/// The configs that are set at `source`, not inherited.
pub(crate) fn set_at(source: ConfigSource, entries: Vec<ConfigEntry>) -> Configs {
    let own = entries.into_iter().filter(|entry| entry.source == source);
    own.map(|entry| (entry.name, Config { value: entry.value, kind: ConfigType::from_number(entry.kind) }))
        .collect()
}

/// The changes from `actual` to `wanted`. A config that is absent in `wanted` returns to its default; one
/// with the value `None` is left alone.
pub(crate) fn diff(wanted: &BTreeMap<String, Option<String>>, actual: &Configs) -> Vec<ConfigChange> {
    let mut changes = Vec::new();
    for (name, value) in wanted {
        let Some(value) = value else { continue };
        let current = actual.get(name);
        // A hidden value cannot be compared, and is left alone.
        let equal = |config: &Config| config.value.as_ref().is_none_or(|set| config.kind.equal(set, value));
        if !current.is_some_and(equal) {
            let from = current.and_then(|config| config.value.clone());
            changes.push(ConfigChange { name: name.clone(), from, to: Some(value.clone()) });
        }
    }
    let unwanted = actual.iter().filter(|(name, _)| !wanted.contains_key(*name));
    changes.extend(unwanted.map(|(name, config)| ConfigChange {
        name: name.clone(),
        from: config.value.clone(),
        to: None,
    }));
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_enforced_absent_configs_return_to_the_default_and_null_is_left_alone() {
        let wanted = [
            ("cleanup.policy", Some("compact, delete")),
            ("retention.ms", Some("1000")),
            ("segment.bytes", None),
            ("min.cleanable.dirty.ratio", Some("0.50")),
            ("preallocate", Some("True")),
        ]
        .map(|(name, value)| (name.to_owned(), value.map(str::to_owned)));
        let actual = [
            ("cleanup.policy", "compact,delete", ConfigType::List),
            ("retention.ms", "2000", ConfigType::Number),
            ("segment.bytes", "1048576", ConfigType::Number),
            ("min.cleanable.dirty.ratio", "0.5", ConfigType::Number),
            ("max.message.bytes", "1", ConfigType::Number),
        ]
        .map(|(name, value, kind)| (name.to_owned(), Config { value: Some(value.to_owned()), kind }));
        let changes: Vec<String> =
            diff(&wanted.into(), &actual.into()).iter().map(ToString::to_string).collect();
        assert_eq!(
            changes,
            [
                "preallocate set from the default to True",
                "retention.ms set from 2000 to 1000",
                "max.message.bytes set from 1 to the default",
            ]
        );
    }

    #[test]
    fn large_numbers_are_compared_exactly() {
        assert!(!ConfigType::Number.equal("9223372036854775807", "9223372036854775806"));
        assert!(ConfigType::Number.equal("0010", "10"));
        assert!(!ConfigType::Text.equal("A", "a"));
    }
}
