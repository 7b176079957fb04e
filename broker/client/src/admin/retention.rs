//! Counts the records that a change of retention or compaction would delete at once, so that callers can ask first.

use std::collections::BTreeMap;
use std::fmt;

use futures_util::future::try_join3;
use millrace_protocol::{ApiKey, ErrorCode};

use super::Admin;
use super::types::{
    AlterConfigOp, AlterOp, ConfigEntry, ConfigResource, ConfigSource, DescribeConfigsOptions, OffsetSpec,
    ResourceKind,
};
use crate::cluster::{TopicScope, TopicView};
use crate::error::ClientError;
use crate::topic_partition::{IsolationLevel, TopicPartition};
use crate::units::now_ms;

/// The retention of a topic for which nobody has set one.
pub const DEFAULT_RETENTION_MS: i64 = 7 * 86_400_000;
const AGE: &str = "retention.ms";
const SIZE: &str = "retention.bytes";
const POLICY: &str = "cleanup.policy";
const COMPACTION_LAG: &str = "min.compaction.lag.ms";
const QUEUE: &str = "retention.queue";
/// Topics in one DescribeConfigs request. The response contains all settings of each.
const DESCRIBED_MAX: usize = 100;

/// The setting of topics that `name` is, or whose default it is, if that decides which records they keep.
#[must_use]
pub fn retention_setting(name: &str) -> Option<&'static str> {
    let own = name.strip_prefix("log.cleaner.").or(name.strip_prefix("log.")).unwrap_or(name);
    [AGE, SIZE, POLICY, COMPACTION_LAG, QUEUE].into_iter().find(|setting| *setting == own)
}

/// The value of `log.retention.ms` that a value of a setting for the retention time means.
#[must_use]
pub fn retention_in_ms(name: &str, value: &str) -> Option<i64> {
    let units =
        [("log.retention.ms", 1), ("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)];
    let (_, unit) = units.into_iter().find(|(known, _)| *known == name)?;
    Some(value.trim().parse::<i64>().ok()?.saturating_mul(unit).max(-1))
}

/// The records that a change would delete in each topic, or why they cannot be counted.
type Counts = BTreeMap<String, Result<i64, ClientError>>;

/// The records that a change would delete. It is an upper limit: brokers delete only whole segments, and compaction keeps the last
/// record of each key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordsAtRisk(BTreeMap<String, i64>);

impl RecordsAtRisk {
    fn new(counts: Counts) -> Result<Option<Self>, ClientError> {
        let mut at_risk = BTreeMap::new();
        for (topic, records) in counts {
            at_risk.extend(Some(records?).filter(|records| *records > 0).map(|records| (topic, records)));
        }
        Ok((!at_risk.is_empty()).then_some(Self(at_risk)))
    }
}

impl fmt::Display for RecordsAtRisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let records: i64 = self.0.values().sum();
        let largest = self.0.iter().max_by_key(|(_, records)| **records).map_or("", |(topic, _)| topic);
        write!(f, "up to {records} record{} of ", if records == 1 { "" } else { "s" })?;
        match self.0.len() {
            1 => f.write_str(largest),
            topics => write!(f, "{topics} topics, such as {largest}"),
        }
    }
}

/// The settings of a topic that somebody has made, for the topic or for the brokers.
#[derive(Debug, Clone, Default)]
struct Retention(BTreeMap<&'static str, String>);

impl Retention {
    /// The settings after these changes, which are made at `level`.
    fn new(entries: &[ConfigEntry], level: ConfigSource, changes: &[AlterConfigOp]) -> Self {
        let stated = entries.iter().filter_map(|entry| {
            let setting = retention_setting(&entry.name)?;
            let change = changes.iter().find(|change| retention_setting(&change.name) == Some(setting));
            let value = match change.filter(|_| entry.source >= level) {
                Some(change) => changed(entry, level, change),
                None => entry.value.clone().filter(|_| entry.source != ConfigSource::Default),
            };
            Some((setting, value.filter(|value| !value.trim().is_empty() || setting == POLICY)?))
        });
        Self(stated.collect())
    }

    fn number(&self, setting: &str) -> Option<i64> {
        self.0.get(setting)?.trim().parse().ok()
    }

    fn has_policy(&self, policy: &str) -> bool {
        self.0.get(POLICY).map_or("delete", String::as_str).split(',').any(|entry| entry.trim() == policy)
    }

    /// The age or the size beyond which records are deleted.
    fn limit(&self, setting: &str, default: i64) -> Option<i64> {
        Some(self.number(setting).unwrap_or(default)).filter(|limit| *limit >= 0 && self.has_policy("delete"))
    }

    /// The age from which records are compacted.
    fn compaction_lag(&self) -> Option<i64> {
        self.has_policy("compact").then(|| self.number(COMPACTION_LAG).unwrap_or(0))
    }
}

fn changed(entry: &ConfigEntry, level: ConfigSource, change: &AlterConfigOp) -> Option<String> {
    let (old, new) =
        (entry.value.as_deref().unwrap_or_default(), change.value.as_deref().unwrap_or_default());
    match change.op {
        AlterOp::Set => Some(new.to_owned()),
        AlterOp::Append => Some(format!("{old},{new}")),
        AlterOp::Subtract => {
            let is_kept = |item: &&str| new.split(',').all(|removed| removed.trim() != item.trim());
            Some(Vec::from_iter(old.split(',').filter(is_kept)).join(","))
        }
        AlterOp::Delete => {
            let next = entry.synonyms.iter().find(|synonym| synonym.source > level)?;
            let value = next.value.clone().filter(|_| next.source != ConfigSource::Default)?;
            Some(retention_in_ms(&next.name, &value).map_or(value, |ms| ms.to_string()))
        }
    }
}

/// The limits that a change makes stricter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Cut {
    age_ms: Option<i64>,
    bytes: Option<i64>,
}

impl Cut {
    /// The first offset that the limit of age keeps.
    fn first_kept(self, now_ms: i64) -> OffsetSpec {
        match self.age_ms {
            None => OffsetSpec::Earliest,
            // Compaction without a lag also takes records from the future.
            Some(0) => OffsetSpec::Latest,
            Some(age_ms) => OffsetSpec::Timestamp((now_ms - age_ms).max(0)),
        }
    }
}

/// A partition whose limits become stricter.
struct CutPartition {
    name: TopicPartition,
    cut: Cut,
    is_tiered: bool,
}

fn cut(before: &Retention, after: &Retention) -> Cut {
    let stricter = |before: Option<i64>, after: Option<i64>| {
        after.filter(|after| before.is_none_or(|before| *after < before))
    };
    // The default retention and that of a queue also keep older records.
    let stops_waiting = !before.0.contains_key(AGE) && after.0.contains_key(AGE)
        || before.0.get(QUEUE).is_some_and(|queue| after.0.get(QUEUE) != Some(queue));
    let age_before = before.limit(AGE, DEFAULT_RETENTION_MS).filter(|_| !stops_waiting);
    let ages = [
        stricter(age_before, after.limit(AGE, DEFAULT_RETENTION_MS)),
        stricter(before.compaction_lag(), after.compaction_lag()),
    ];
    Cut {
        age_ms: ages.into_iter().flatten().min(),
        bytes: stricter(before.limit(SIZE, -1), after.limit(SIZE, -1)),
    }
}

/// How many of a partition's records are beyond a size, if they are equally large. All of them if its size is unknown.
fn beyond_size(records: i64, size: Option<i64>, limit: i64) -> i64 {
    let Some(size) = size else { return records };
    let kept = i128::from(records) * i128::from(limit) / i128::from(size.max(1));
    i64::try_from(kept).map_or(0, |kept| (records - kept).max(0))
}

/// A request for a partition without a leader would delay the counts of all other topics until its time limit.
fn require_leaders(topic: TopicView) -> Result<TopicView, ClientError> {
    let Some(leaderless) = topic.partitions.iter().find(|partition| partition.leader.is_none()) else {
        return Ok(topic);
    };
    let partition = TopicPartition::new(&*topic.name, leaderless.partition);
    Err(ClientError::api(ApiKey::Metadata, ErrorCode::LEADER_NOT_AVAILABLE, partition.to_string()))
}

impl Admin {
    /// The records that these changes of a topic, or of the brokers' defaults, would delete at the next check.
    ///
    /// # Errors
    /// If the settings or the offsets of a topic cannot be read.
    pub async fn records_at_risk(
        &self,
        resource: &ConfigResource,
        changes: &[AlterConfigOp],
    ) -> Result<Option<RecordsAtRisk>, ClientError> {
        if changes.iter().all(|change| retention_setting(&change.name).is_none()) {
            return Ok(None);
        }
        let (level, topics) = match resource.kind {
            ResourceKind::Topic => (ConfigSource::DynamicTopic, vec![resource.name.clone()]),
            _ => {
                let view = self.client.metadata(TopicScope::All).await?;
                let for_all = resource.name.is_empty();
                let level =
                    if for_all { ConfigSource::DynamicDefaultBroker } else { ConfigSource::DynamicBroker };
                (level, view.topics.keys().map(ToString::to_string).collect())
            }
        };

        let topics = Vec::from_iter(topics.into_iter().map(|topic| (topic, changes.to_vec())));
        RecordsAtRisk::new(self.count_at_risk(level, &topics).await?)
    }

    /// Like [`Admin::records_at_risk`] for several topics, each with its own changes. The results are in the same order.
    pub async fn records_at_risk_by_topic(
        &self,
        topics: &[(String, Vec<AlterConfigOp>)],
    ) -> Vec<Result<Option<RecordsAtRisk>, ClientError>> {
        let counts = self.count_at_risk(ConfigSource::DynamicTopic, topics).await;
        let results = topics.iter().map(|(topic, _)| {
            let records = counts.as_ref().map_err(Clone::clone)?.get(topic).cloned().unwrap_or(Ok(0));
            RecordsAtRisk::new(Counts::from([(topic.clone(), records)]))
        });
        results.collect()
    }

    /// Leaves out the topics that do not exist, or whose limits do not become stricter.
    async fn count_at_risk(
        &self,
        level: ConfigSource,
        topics: &[(String, Vec<AlterConfigOp>)],
    ) -> Result<Counts, ClientError> {
        let (mut counts, mut names, mut cuts) = (Counts::new(), Vec::new(), Vec::new());
        for topics in topics.chunks(DESCRIBED_MAX) {
            let resources = Vec::from_iter(
                topics
                    .iter()
                    .map(|(name, _)| ConfigResource { kind: ResourceKind::Topic, name: name.clone() }),
            );
            let options = DescribeConfigsOptions { synonyms: true, documentation: false };
            let described = self.describe_configs(resources, options).await?;
            for ((topic, changes), (_, entries)) in topics.iter().zip(described) {
                let entries = match entries {
                    Ok(entries) => entries,
                    Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => continue,
                    Err(error) => {
                        counts.insert(topic.clone(), Err(error));
                        continue;
                    }
                };
                let cut =
                    cut(&Retention::new(&entries, level, &[]), &Retention::new(&entries, level, changes));
                let is_tiered = entries.iter().any(|entry| {
                    entry.name == "remote.storage.enable" && entry.value.as_deref() == Some("true")
                });
                if cut != Cut::default() {
                    names.push(topic.clone());
                    cuts.push((cut, is_tiered));
                }
            }
        }

        let mut partitions = Vec::new();
        for ((topic, view), (cut, is_tiered)) in self.describe_topics(names).await?.into_iter().zip(cuts) {
            match view.and_then(require_leaders) {
                Ok(view) => partitions.extend(view.partitions.iter().map(|partition| CutPartition {
                    name: TopicPartition::new(topic.as_str(), partition.partition),
                    cut,
                    is_tiered,
                })),
                Err(error) => drop(counts.insert(topic, Err(error))),
            }
        }

        let records = self.count_cuts(&partitions).await?;
        for (partition, records) in partitions.iter().zip(records) {
            let sum = counts.entry(partition.name.topic.to_string()).or_insert(Ok(0));
            *sum = sum.clone().and_then(|sum| Ok(sum + records?));
        }
        Ok(counts)
    }

    /// The records beyond the limits of each partition, in the same order.
    async fn count_cuts(
        &self,
        partitions: &[CutPartition],
    ) -> Result<Vec<Result<i64, ClientError>>, ClientError> {
        if partitions.is_empty() {
            return Ok(Vec::new());
        }
        let mut sizes = BTreeMap::new();
        if partitions.iter().any(|partition| partition.cut.bytes.is_some()) {
            // Only administrators of the cluster may read the sizes.
            let brokers = self.describe_cluster().await?.brokers;
            sizes = self.sizes(&brokers).await.unwrap_or_default().partitions;
        }

        let now_ms = now_ms();
        let list = |spec: Option<OffsetSpec>| {
            let specs = partitions
                .iter()
                .map(|partition| (partition.name.clone(), spec.unwrap_or(partition.cut.first_kept(now_ms))));
            self.list_offsets(specs.collect(), IsolationLevel::ReadUncommitted)
        };
        let (starts, ends, first_kept) =
            try_join3(list(Some(OffsetSpec::Earliest)), list(Some(OffsetSpec::Latest)), list(None)).await?;

        let counts = partitions.iter().zip(starts).zip(ends).zip(first_kept).map(
            |(((partition, (_, start)), (_, end)), (_, first_kept))| -> Result<i64, ClientError> {
                let (start, end, first_kept) = (start?.offset, end?.offset, first_kept?.offset);
                let too_old = match partition.cut.age_ms {
                    None => 0,
                    // All records are older.
                    Some(_) if first_kept < 0 => end - start,
                    Some(_) => first_kept - start,
                };
                // The brokers report only the local part of a tiered topic.
                let size = sizes.get(&partition.name).copied().filter(|_| !partition.is_tiered);
                Ok(too_old.max(partition.cut.bytes.map_or(0, |limit| beyond_size(end - start, size, limit))))
            },
        );
        Ok(counts.collect())
    }
}

#[cfg(test)]
mod tests {
    use millrace_protocol::Uuid;

    use super::*;
    use crate::cluster::PartitionView;

    /// The limits that become stricter between two lists of `KEY=VALUE`.
    fn stricter(before: &'static str, after: &'static str) -> (Option<i64>, Option<i64>) {
        let parse = |settings: &'static str| {
            let pairs = settings.split_whitespace().filter_map(|pair| pair.split_once('='));
            Retention(pairs.map(|(name, value)| (name, value.to_owned())).collect())
        };
        let Cut { age_ms, bytes } = cut(&parse(before), &parse(after));
        (age_ms, bytes)
    }

    #[test]
    fn only_a_stricter_limit_puts_records_at_risk() {
        let (week, nothing) = ((Some(DEFAULT_RETENTION_MS), None), (None, None));
        assert_eq!(stricter("", "retention.ms=30"), (Some(30), None));
        assert_eq!(stricter("retention.ms=30", "retention.ms=40 retention.bytes=9"), (None, Some(9)));
        assert_eq!(stricter("retention.ms=30 retention.bytes=9", ""), nothing);
        assert_eq!(stricter("", "retention.ms=-1"), nothing);
        assert_eq!(stricter("retention.ms=-1", ""), week);
        assert_eq!(stricter("", "retention.ms=604800000"), week, "the default keeps a backfill");
        assert_eq!(stricter("retention.queue=jobs", ""), week);
        assert_eq!(stricter("", "retention.queue=jobs"), nothing);
    }

    #[test]
    fn a_limit_counts_only_with_its_policy() {
        assert_eq!(stricter("", "cleanup.policy=compact"), (Some(0), None));
        assert_eq!(stricter("cleanup.policy=compact", "cleanup.policy=compact retention.ms=1"), (None, None));
        assert_eq!(stricter("cleanup.policy=compact retention.ms=1", "retention.ms=1"), (Some(1), None));
        assert_eq!(stricter("cleanup.policy=compact", "retention.ms=-1"), (None, None));
        let lag = "cleanup.policy=compact min.compaction.lag.ms=50";
        assert_eq!((stricter("", lag).0, stricter(lag, "cleanup.policy=compact").0), (Some(50), Some(0)));
    }

    #[test]
    fn a_topic_with_a_leaderless_partition_is_not_counted() {
        let error = |leaders: [Option<i32>; 2]| {
            let partitions = (0..).zip(leaders).map(|(partition, leader)| PartitionView {
                partition,
                leader,
                leader_epoch: None,
                replicas: vec![1],
                isr: vec![1],
                offline: Vec::new(),
                error: ErrorCode::NONE,
            });
            let topic = TopicView {
                name: "orders".into(),
                id: Uuid::default(),
                is_internal: false,
                error: ErrorCode::NONE,
                partitions: partitions.collect(),
            };
            require_leaders(topic).err().and_then(|error| error.code())
        };
        assert_eq!(error([Some(1), Some(1)]), None);
        assert_eq!(error([Some(1), None]), Some(ErrorCode::LEADER_NOT_AVAILABLE));
    }

    #[test]
    fn a_size_keeps_its_share_of_the_records() {
        assert_eq!(
            [Some(1000), Some(250), Some(0), None].map(|size| beyond_size(100, size, 250)),
            [75, 0, 0, 100]
        );
    }
}
