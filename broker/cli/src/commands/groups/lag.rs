//! Consumer lag: the records between the committed offset and the end, and the age of the first of them.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::{CommittedOffset, GroupDescription, OffsetSpec, TopicPartition};
use millrace_protocol::ErrorCode;
use serde::Serialize;

use crate::commands::failure::Failure;
use crate::commands::session::Session;
use crate::commands::units;

/// The lag of a group in one partition.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct PartitionLag {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    /// The committed offset.
    pub(crate) committed: Option<i64>,
    /// The leader epoch of the committed offset.
    #[serde(skip)]
    pub(crate) leader_epoch: Option<i32>,
    /// The end offset; `None` for a partition that is deleted or without a leader.
    pub(crate) end: Option<i64>,
    /// Records that are not consumed yet.
    pub(crate) lag: Option<i64>,
    /// The age of the first of them in seconds.
    pub(crate) lag_seconds: Option<f64>,
    pub(crate) client_id: Option<String>,
    pub(crate) member_id: Option<String>,
    pub(crate) host: Option<String>,
    /// The topic does not exist any more.
    #[serde(skip)]
    pub(crate) is_deleted: bool,
}

impl PartitionLag {
    /// The lag; `None` if it is unknown.
    pub(super) fn records(&self) -> Option<i64> {
        self.lag.or(self.is_deleted.then_some(0))
    }
}

/// A group with its lag.
#[derive(Debug, Clone)]
pub(super) struct GroupLag {
    pub(super) group: GroupDescription,
    pub(super) partitions: Vec<PartitionLag>,
}

impl GroupLag {
    /// Records in all partitions that are not consumed yet; `None` if that is unknown for any.
    pub(super) fn records(&self) -> Option<i64> {
        self.partitions.iter().map(PartitionLag::records).sum()
    }

    /// Formats [`GroupLag::records`], with the known part if some is unknown.
    pub(super) fn total(&self, format: fn(i64) -> String) -> String {
        units::total(&self.partitions.iter().map(PartitionLag::records).collect::<Vec<_>>(), format)
    }

    /// The age of the oldest of them in seconds.
    pub(super) fn seconds(&self) -> Option<f64> {
        let oldest =
            self.partitions.iter().filter_map(|partition| partition.lag_seconds).max_by(f64::total_cmp);
        oldest.filter(|seconds| self.records().is_some_and(|records| records == 0 || *seconds > 0.0))
    }
}

/// The offsets that a group has committed.
pub(crate) async fn committed_offsets(
    session: &Session,
    group: &str,
) -> Result<BTreeMap<TopicPartition, CommittedOffset>, Failure> {
    let mut committed = BTreeMap::new();
    for (partition, offset) in session.admin().list_group_offsets(group, None).await? {
        committed.extend(offset?.map(|offset| (partition, offset)));
    }
    Ok(committed)
}

/// The lag of a group in all partitions that it has committed offsets for or is assigned. Without a
/// committed offset the lag is `None`, as in Kafka's tool.
pub(crate) async fn partition_lags(
    session: &Session,
    group: &GroupDescription,
) -> Result<Vec<PartitionLag>, Failure> {
    let committed = committed_offsets(session, &group.group).await?;
    let assigned = group.members.iter().flat_map(|member| &member.assignment);
    let partitions: BTreeSet<TopicPartition> = committed.keys().chain(assigned).cloned().collect();
    let partitions: Vec<TopicPartition> = partitions.into_iter().collect();
    let ends = session.offsets(&partitions, OffsetSpec::Latest).await?;
    let cluster = session.client().cluster();
    let lags = partitions.into_iter().map(|partition| {
        let member = group.members.iter().find(|member| member.assignment.contains(&partition));
        let (committed, end) = (committed.get(&partition), ends.get(&partition).copied());
        let topic_error = cluster.topics.get(&partition.topic).map(|topic| topic.error);
        PartitionLag {
            topic: partition.topic.to_string(),
            partition: partition.partition,
            committed: committed.map(|committed| committed.offset),
            leader_epoch: committed.and_then(|committed| committed.leader_epoch),
            end,
            lag: committed.zip(end).map(|(committed, end)| (end - committed.offset).max(0)),
            lag_seconds: None,
            client_id: member.map(|member| member.client_id.clone()),
            member_id: member.map(|member| member.member_id.clone()),
            host: member.map(|member| member.host.trim_start_matches('/').to_owned()),
            is_deleted: topic_error == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        }
    });
    Ok(lags.collect())
}

/// Like [`partition_lags`], with the lag in seconds. Without a committed offset, all records count.
pub(super) async fn group_lag(session: &Session, group: GroupDescription) -> Result<GroupLag, Failure> {
    let mut lags = partition_lags(session, &group).await?;
    let name = |lag: &PartitionLag| TopicPartition::new(lag.topic.as_str(), lag.partition);
    let behind: Vec<TopicPartition> = lags.iter().filter(|lag| lag.lag != Some(0)).map(name).collect();
    let first = session.offsets(&behind, OffsetSpec::Earliest).await?;
    let mut unread = Vec::new();
    for lag in &mut lags {
        if let (Some(first), Some(end)) = (first.get(&name(lag)), lag.end) {
            // Retention may have deleted records after the committed offset.
            let next = lag.committed.unwrap_or(*first).max(*first);
            lag.lag = Some((end - next).max(0));
            if next < end {
                unread.push((name(lag), next));
            }
        }
    }
    let mut times = BTreeMap::new();
    for (partition, time_ms) in session.admin().record_timestamps(unread).await {
        // The age is unknown if the leader does not answer.
        times.insert(
            partition,
            time_ms.or_else(|error| if error.is_retriable() { Ok(None) } else { Err(error) })?,
        );
    }
    let now_ms = units::now_ms();
    for lag in &mut lags {
        lag.lag_seconds = lag_seconds(lag.lag, times.get(&name(lag)).copied().flatten(), now_ms);
    }
    Ok(GroupLag { group, partitions: lags })
}

/// Zero without a lag; `None` if the record has no timestamp.
fn lag_seconds(lag: Option<i64>, record_ms: Option<i64>, now_ms: i64) -> Option<f64> {
    match (lag?, record_ms) {
        (0, _) => Some(0.0),
        (_, Some(record_ms)) if record_ms >= 0 => Some((now_ms - record_ms).max(0) as f64 / 1000.0),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_seconds_is_the_age_of_the_first_unread_record() {
        assert_eq!(lag_seconds(Some(0), None, 10_000), Some(0.0));
        assert_eq!(lag_seconds(Some(3), Some(8_500), 10_000), Some(1.5));
        assert_eq!(lag_seconds(Some(3), Some(11_000), 10_000), Some(0.0), "clocks differ");
        assert_eq!(lag_seconds(Some(3), Some(-1), 10_000), None, "the record has no time");
        assert_eq!(lag_seconds(Some(3), None, 10_000), None);
        assert_eq!(lag_seconds(None, Some(1), 10_000), None);
    }
}
