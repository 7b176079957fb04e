//! The broker's settings for groups of the consumer protocol (KIP-848) and for share groups (KIP-932).

use std::time::Duration;

use millrace_metadata::config::{GroupDefaults, ShareGroupDefaults};
use millrace_protocol::groups::GroupKind;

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
            is_enabled: protocols.iter().any(|name| GroupKind::from_name(name) == Some(GroupKind::Consumer)),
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

/// The `group.share.*`, `share.coordinator.*` and `errors.deadletterqueue.*` settings.
#[derive(Debug, Clone)]
pub struct ShareGroupsConfig {
    /// The limits, and the settings that a group can override.
    pub defaults: ShareGroupDefaults,
    pub(crate) dead_letter_prefix: String,
    pub(crate) creates_dead_letter_topics: bool,
    pub(crate) updates_per_snapshot: usize,
    pub(crate) prune_interval_ms: i64,
    pub(crate) cold_snapshot_interval_ms: i64,
    pub(crate) write_timeout: Duration,
    pub(crate) load_buffer_bytes: usize,
    /// Kafka's number of the codec.
    pub(crate) state_compression: i8,
}

impl ShareGroupsConfig {
    pub(super) fn read(values: &Values<'_>) -> Result<Self, InvalidSetting> {
        let defaults = ShareGroupDefaults::resolve(&values.layers);
        defaults.check().map_err(|(keys, reason)| (values.first_set(keys), reason))?;
        Ok(Self {
            defaults,
            dead_letter_prefix: values.text("errors.deadletterqueue.topic.name.prefix").unwrap_or_default(),
            creates_dead_letter_topics: values.bool("errors.deadletterqueue.auto.create.topics.enable")?,
            updates_per_snapshot: values.number("share.coordinator.snapshot.update.records.per.snapshot")?,
            prune_interval_ms: values.number("share.coordinator.state.topic.prune.interval.ms")?,
            cold_snapshot_interval_ms: values
                .number("share.coordinator.cold.partition.snapshot.interval.ms")?,
            write_timeout: values.duration("share.coordinator.write.timeout.ms")?,
            load_buffer_bytes: values.number("share.coordinator.load.buffer.size")?,
            state_compression: values.number("share.coordinator.state.topic.compression.codec")?,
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
    fn contradicting_settings_of_groups_prevent_the_start() {
        for (setting, reason) in [
            (
                "group.consumer.session.timeout.ms=10000",
                "group.consumer.min.session.timeout.ms, 45000, must not",
            ),
            (
                "group.consumer.max.heartbeat.interval.ms=100",
                "group.consumer.heartbeat.interval.ms, 5000, must not",
            ),
            (
                "group.share.record.lock.duration.ms=5000",
                "group.share.min.record.lock.duration.ms, 15000, must not",
            ),
            ("group.share.max.share.sessions=100", "group.share.max.size, 200, must not"),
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
