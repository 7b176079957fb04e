//! Elections without a replica that is known to have all committed records: the controller compares the logs of the replicas,
//! and elects the longest (the unclean recovery of KIP-966).

use std::cmp::Reverse;

use millrace_protocol::messages::metadata_records::PartitionChangeRecord;

use super::ControllerSettings;
use super::partition_change::{Election, PartitionChange, can_lead};
use crate::image::{ClusterImage, NO_LEADER, PartitionImage, TopicImage};

/// What a broker has answered about its replica of a partition without a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaLog {
    /// Node id.
    pub broker_id: i32,
    /// The registration that has answered. A later process may have fewer records.
    pub broker_epoch: i64,
    /// The leader epoch that the broker knew. In an earlier one, it may still have been copying records.
    pub leader_epoch: i32,
    /// `None` if the broker cannot describe its replicas: Apache Kafka, or an earlier version.
    pub end: Option<LogEnd>,
}

/// The end of a replica's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogEnd {
    /// The leader epoch of the last batch, or -1.
    pub epoch: i32,
    /// The offset after the last batch.
    pub offset: i64,
    /// The number of earlier offsets whose records are damaged or missing. They can be copied from a shorter log.
    pub damaged_offsets: i64,
}

/// What the controller does with a partition that [`needs_recovery`].
#[derive(Debug, Clone, PartialEq)]
pub enum Recovery {
    /// The record that elects a leader.
    Elect(PartitionChangeRecord),
    /// These brokers have not answered, and may have more records.
    WaitFor(Vec<i32>),
}

/// Whether a partition has no leader, and gets one only through [`recover_partition`].
#[must_use]
pub fn needs_recovery(
    image: &ClusterImage,
    settings: &ControllerSettings<'_>,
    topic: &TopicImage,
    partition: &PartitionImage,
) -> bool {
    partition.leader == NO_LEADER
        && (partition.isr_or_elr().is_empty() || settings.allows_unclean_election(image, &topic.name))
}

/// Elects the replica with the longest log when all have answered. After `unclean.recovery.timeout.ms` (`has_timed_out`),
/// fewer are enough: if they include the last leader, or so many that one of them had each committed record.
///
/// A topic that allows unclean elections does not wait for an in-sync or eligible replica that is down, as in Kafka.
#[must_use]
pub fn recover_partition(
    image: &ClusterImage,
    settings: &ControllerSettings<'_>,
    topic: &TopicImage,
    index: i32,
    logs: &[ReplicaLog],
    has_timed_out: bool,
) -> Option<Recovery> {
    let partition = topic.partition(index).filter(|it| needs_recovery(image, settings, topic, it))?;
    let has_answered = |id: &i32| current(image, partition, logs).any(|log| log.broker_id == *id);
    let absent: Vec<i32> = partition.replicas.iter().copied().filter(|id| !has_answered(id)).collect();
    let change = PartitionChange::of(image, topic, partition);
    let is_enough = if partition.isr_or_elr().is_empty() {
        absent.is_empty()
            || has_timed_out
                && (partition.last_known_elr.iter().any(has_answered)
                    || change.min_insync_replicas().is_some_and(|min| absent.len() < min)
                    || settings.allows_unclean_election(image, &topic.name))
    } else {
        true
    };
    let longest = longest_log(image, partition, logs).filter(|_| is_enough);
    let record =
        longest.and_then(|id| PartitionChange { election: Election::Recovered(id), ..change }.record());
    Some(match record {
        Some(record) => {
            Recovery::Elect(PartitionChangeRecord { topic_id: topic.id, partition_id: index, ..record })
        }
        None => Recovery::WaitFor(absent),
    })
}

/// The answers that still hold, of the brokers that can lead.
fn current<'a>(
    image: &'a ClusterImage,
    partition: &'a PartitionImage,
    logs: &'a [ReplicaLog],
) -> impl Iterator<Item = &'a ReplicaLog> {
    logs.iter().filter(|log| {
        log.leader_epoch == partition.leader_epoch
            && image.broker(log.broker_id).is_some_and(|broker| broker.epoch == log.broker_epoch)
            && partition.replicas.contains(&log.broker_id)
            && can_lead(image, partition, log.broker_id)
    })
}

/// The broker with the highest epoch and end offset. If the log of the last leader is unknown, it wins, as in Kafka.
pub(super) fn longest_log(
    image: &ClusterImage,
    partition: &PartitionImage,
    logs: &[ReplicaLog],
) -> Option<i32> {
    let rank = |log: &&ReplicaLog| {
        let was_leader = partition.last_known_elr.contains(&log.broker_id);
        let end = log.end.map(|end| (end.epoch, end.offset, Reverse(end.damaged_offsets)));
        let preference = partition.replicas.iter().position(|id| *id == log.broker_id);
        (was_leader && end.is_none(), end, Reverse(preference))
    };
    current(image, partition, logs).max_by_key(rank).map(|log| log.broker_id)
}
