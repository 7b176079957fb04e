//! The broker's settings for groups of the consumer protocol (KIP-848).

use millrace_metadata::config::GroupDefaults;

use super::server::{InvalidSetting, Values};

const ASSIGNORS: &str = "group.consumer.assignors";

/// The `group.consumer.*` settings.
#[derive(Debug, Clone)]
pub(crate) struct ConsumerGroupsConfig {
    /// Whether `group.coordinator.rebalance.protocols` has `consumer`.
    pub(crate) is_enabled: bool,
    pub(crate) size_max: usize,
    /// `uniform`, `range` or both. The first is the default.
    pub(crate) assignors: Vec<&'static str>,
    /// Whether a classic group with members may change to the consumer protocol.
    pub(crate) allows_upgrade: bool,
    /// Whether a group may change back to the classic protocol while it has members.
    pub(crate) allows_downgrade: bool,
    pub(crate) regex_refresh_interval_ms: i32,
    /// The settings that a group can override.
    pub(crate) defaults: GroupDefaults,
    /// Configured assignors that Millrace lacks.
    ignored_assignors: Vec<String>,
}

impl ConsumerGroupsConfig {
    pub(super) fn read(values: &Values<'_>) -> Result<Self, InvalidSetting> {
        let defaults = GroupDefaults::resolve(&values.layers);
        defaults.check().map_err(|(keys, reason)| (values.first_set(keys), reason))?;
        let (mut assignors, mut ignored_assignors) = (Vec::new(), Vec::new());
        for name in values.list(ASSIGNORS) {
            match name.trim_start_matches("org.apache.kafka.coordinator.group.assignor.") {
                "uniform" | "UniformAssignor" => assignors.push("uniform"),
                "range" | "RangeAssignor" => assignors.push("range"),
                _ => ignored_assignors.push(name),
            }
        }
        if assignors.is_empty() {
            assignors = vec!["uniform", "range"];
        }
        let policy = values.text("group.consumer.migration.policy").unwrap_or_default().to_lowercase();
        let protocols = values.list("group.coordinator.rebalance.protocols");
        Ok(Self {
            is_enabled: protocols.iter().any(|name| name.eq_ignore_ascii_case("consumer")),
            size_max: values.number("group.consumer.max.size")?,
            assignors,
            allows_upgrade: matches!(&*policy, "bidirectional" | "upgrade"),
            allows_downgrade: matches!(&*policy, "bidirectional" | "downgrade"),
            regex_refresh_interval_ms: values.number("group.consumer.regex.refresh.interval.ms")?,
            defaults,
            ignored_assignors,
        })
    }

    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        self.ignored_assignors.iter().map(|name| {
            format!(
                "ignoring {name} in {ASSIGNORS}: Millrace has uniform and range, and cannot run Java classes"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{Inputs, LiveConfig};

    fn load(setting: &str) -> Result<(LiveConfig, Vec<String>), String> {
        LiveConfig::load_from(Inputs { overrides: vec![setting.to_owned()], ..Inputs::default() })
    }

    #[test]
    fn contradicting_settings_of_consumer_groups_prevent_the_start() {
        for (setting, reason) in [
            (
                "group.consumer.session.timeout.ms=10000",
                "group.consumer.min.session.timeout.ms, 45000, must not",
            ),
            (
                "group.consumer.max.heartbeat.interval.ms=100",
                "group.consumer.heartbeat.interval.ms, 5000, must not",
            ),
            ("group.consumer.migration.policy=sideways", "bidirectional, upgrade, downgrade or disabled"),
            ("group.coordinator.rebalance.protocols=consumer", "must be classic"),
        ] {
            let error = load(setting).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn assignors_have_short_names_or_those_of_kafkas_classes() {
        let setting = "group.consumer.assignors=com.example.Own,org.apache.kafka.coordinator.group.assignor.RangeAssignor";
        let (config, warnings) = load(setting).unwrap();
        assert_eq!(config.load().groups.consumer.assignors, ["range"]);
        assert!(matches!(&warnings[..], [only] if only.contains("com.example.Own")), "{warnings:?}");
    }
}
