//! The settings that the target of `topics copy` and `topics load` needs to keep what the source keeps.

use std::collections::BTreeMap;

use millrace_client::{ConfigEntry, ConfigSource, Target};
use millrace_metadata::config::topic_def;
use millrace_protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use serde::{Deserialize, Serialize};

use crate::commands::failure::Failure;
use crate::commands::session::Session;
use crate::commands::target::value;

/// The settings that decide which records a topic accepts and keeps. Others, such as `min.insync.replicas`, depend on the cluster.
pub(crate) const COPIED_SETTINGS: [&str; 9] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

type Values = BTreeMap<String, String>;

/// The effective values of a source topic.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct SourceSettings {
    #[serde(rename = "settings")]
    chosen: Values,
    /// The values that the source calls defaults. Kafka also says so of a `retention.ms` that comes from `log.retention.hours`.
    #[serde(default)]
    defaults: Values,
}

impl SourceSettings {
    pub(super) fn new(entries: Vec<ConfigEntry>) -> Self {
        let mut settings = Self::default();
        for ConfigEntry { name, value, source, .. } in entries {
            if let Some(value) = value.filter(|_| COPIED_SETTINGS.contains(&name.as_str())) {
                let values = if source == ConfigSource::Default {
                    &mut settings.defaults
                } else {
                    &mut settings.chosen
                };
                values.insert(name, value);
            }
        }
        settings
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.chosen.get(key).or(self.defaults.get(key)).map(String::as_str)
    }

    pub(super) fn is_compacted(&self) -> bool {
        self.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
    }

    /// The chosen values, and the defaults without which the topic would keep or accept less than the source.
    pub(super) async fn for_new_topic(&self, session: &Session, name: &str) -> Result<Values, Failure> {
        let target = cluster_defaults(session, name).await?;
        let mut values = self.defaults.clone();
        values.retain(|key, source| target.get(key).is_some_and(|target| keeps_less(key, source, target)));
        values.extend(self.chosen.clone());
        Ok(values)
    }

    /// Whether an existing target is compacted, although the source is not.
    pub(super) fn is_compacted_only_in(&self, target: &[ConfigEntry]) -> bool {
        let compacts = value(target, "cleanup.policy").is_some_and(|policy| policy.contains("compact"));
        compacts && self.get("cleanup.policy").is_some() && !self.is_compacted()
    }

    /// The higher limits, as `KEY=VALUE`, with which an existing target keeps records as long as the source. They never include
    /// another `cleanup.policy`, which would delete the target's own records.
    pub(super) fn missing_in(&self, target: &[ConfigEntry]) -> Vec<String> {
        if !value(target, "cleanup.policy").is_some_and(|policy| policy.contains("delete")) {
            return Vec::new();
        }
        let source_deletes = self.get("cleanup.policy").is_none_or(|policy| policy.contains("delete"));

        let missing = ["retention.bytes", "retention.ms"].into_iter().filter_map(|key| {
            let source = if source_deletes { self.get(key)? } else { "-1" };
            keeps_less(key, source, value(target, key)?).then(|| format!("{key}={source}"))
        });
        missing.collect()
    }
}

fn keeps_less(key: &str, source: &str, target: &str) -> bool {
    if key == "cleanup.policy" {
        return target.split(',').any(|policy| !source.contains(policy.trim()));
    }
    let limit =
        |text: &str| text.trim().parse::<i64>().ok().map(|limit| if limit < 0 { i64::MAX } else { limit });
    limit(source).zip(limit(target)).is_some_and(|(source, target)| target < source)
}

/// What a new topic would get (KIP-525), or Kafka's defaults if the cluster does not tell.
async fn cluster_defaults(session: &Session, name: &str) -> Result<Values, Failure> {
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: 1,
        replication_factor: -1,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], validate_only: true, ..Default::default() };
    let response = session.client().send(Target::Controller, request).await?;

    let entries = response.topics.into_iter().flat_map(|topic| topic.configs.unwrap_or_default());
    let told = Values::from_iter(entries.filter_map(|entry| Some((entry.name, entry.value?))));
    if !told.is_empty() {
        return Ok(told);
    }
    let built_in = |key: &str| Some((key.to_owned(), topic_def(key)?.default?.to_owned()));
    Ok(COPIED_SETTINGS.into_iter().filter_map(built_in).collect())
}
