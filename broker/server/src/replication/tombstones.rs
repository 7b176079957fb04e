//! Keeps deleted keys deleted. Compaction may remove a tombstone only when every assigned replica has flushed it, so each broker
//! asks the others regularly. A replica that has lost tombstones since then, because it was restored from a copy, is outdated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use millrace_metadata::image::{ClusterImage, PartitionImage};
use millrace_partitions::Partition;
use millrace_protocol::messages::describe_replicas::DescribeReplicasRequestReplica;
use millrace_runtime::blocking;
use millrace_runtime::clock::next_tick;
use tokio::time::Instant;
use tracing::warn;

use super::Replication;

/// The shortest interval. It also applies until the logs that were opened are compared with the other replicas.
const INTERVAL_MIN: Duration = Duration::from_millis(500);

/// What the other replicas of a partition have answered.
#[derive(Debug, Clone, Copy)]
struct Answers {
    /// All of them have the records before this offset.
    durable_offset: i64,
    /// One of them may have removed tombstones before this offset.
    cleaned_offset: i64,
    is_replica_absent: bool,
    has_leader_answered: bool,
}

/// Runs until it is cancelled.
pub(super) async fn run(replication: Arc<Replication>) {
    loop {
        let image = replication.metadata.load();
        let all = replication.partitions.all();
        let mut had_unchecked = false;
        let compacted = all.into_iter().filter_map(|partition| {
            let log = partition.log();
            let is_relevant =
                log.is_replicated() && log.config().retention.policy.compact && log.size_bytes() > 0;
            if !is_relevant {
                had_unchecked |= partition.health().unchecked_end_offset.swap(-1, Ordering::AcqRel) >= 0;
                partition.health().is_compaction_delayed.store(false, Ordering::Release);
                return None;
            }
            let assigned = image.topics.by_id(partition.topic_id())?.partition(partition.index())?;
            Some((partition, assigned))
        });
        let compacted: Vec<_> = compacted.collect();
        // A check that begins later needs later answers.
        let ends: Vec<_> = compacted.iter().map(|(partition, _)| unchecked_end(partition)).collect();
        let answers = ask(&replication, &image, &compacted).await;
        for (((partition, _), answers), end) in compacted.iter().zip(answers).zip(ends) {
            had_unchecked |= end >= 0;
            apply(partition, answers, end);
        }
        if had_unchecked {
            replication.partitions.update_fetchers();
        }
        // A log can also be opened later, when its disk works again.
        let due = Instant::now() + replication.config.load().log.cleaner.back_off;
        let mut searched_version = None;
        loop {
            next_tick(INTERVAL_MIN).await;
            let version = replication.partitions.health_version();
            let has_changed = searched_version.replace(version) != Some(version);
            if Instant::now() >= due
                || has_changed
                    && !replication.partitions.matching(|partition| unchecked_end(partition) >= 0).is_empty()
            {
                break;
            }
        }
    }
}

fn unchecked_end(partition: &Partition) -> i64 {
    partition.health().unchecked_end_offset.load(Ordering::Acquire)
}

/// Sends one request to each broker.
async fn ask(
    replication: &Replication,
    image: &ClusterImage,
    partitions: &[(Arc<Partition>, &PartitionImage)],
) -> Vec<Answers> {
    let own_id = replication.quorum.node_id();
    let mut by_broker: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
    let mut all = Vec::with_capacity(partitions.len());
    for (position, (_, assigned)) in partitions.iter().enumerate() {
        let others = assigned.replicas.iter().filter(|id| **id != own_id);
        others.for_each(|id| by_broker.entry(*id).or_default().push(position));
        let has_leader_answered = assigned.leader == own_id;
        all.push(Answers {
            durable_offset: i64::MAX,
            cleaned_offset: -1,
            is_replica_absent: false,
            has_leader_answered,
        });
    }
    let describe = async |id: i32, positions: &[usize]| {
        let replicas = positions.iter().map(|position| &partitions[*position].0).map(|it| {
            DescribeReplicasRequestReplica {
                topic_id: it.topic_id(),
                partition_index: it.index(),
                flush_offset: it.log().active_segment_offset(),
            }
        });
        let replicas = replicas.collect();
        if image.is_active(id) {
            replication.peers.describe_replicas(image, id, replicas).await.ok()
        } else {
            None
        }
    };
    let requests: Vec<_> = by_broker.iter().map(|(id, positions)| describe(*id, positions)).collect();
    for ((id, positions), response) in by_broker.iter().zip(join_all(requests).await) {
        for (index, position) in positions.iter().enumerate() {
            let ((partition, assigned), answers) = (&partitions[*position], &mut all[*position]);
            let offsets = match &response {
                Some(Some(response)) => {
                    let replica = response.replicas.get(index).filter(|it| it.error_code.is_ok());
                    replica.map(|it| (it.durable_offset, it.cleaned_offset))
                }
                // Apache Kafka and earlier versions do not say what they have flushed.
                Some(None) => assigned.isr.contains(id).then(|| (partition.high_watermark(), -1)),
                None => None,
            };
            let (durable_offset, cleaned_offset) = offsets.unwrap_or((0, -1));
            answers.durable_offset = answers.durable_offset.min(durable_offset);
            answers.cleaned_offset = answers.cleaned_offset.max(cleaned_offset);
            answers.is_replica_absent |= offsets.is_none();
            answers.has_leader_answered |= offsets.is_some() && assigned.leader == *id;
        }
    }
    all
}

fn apply(partition: &Partition, answers: Answers, opened_end: i64) {
    let (log, health) = (partition.log(), partition.health());
    let is_outdated = (0..answers.cleaned_offset).contains(&opened_end);
    if is_outdated {
        warn!(partition = %log.partition(), "the replica may have missed tombstones, and is copied again");
        log.mark_outdated(opened_end.min(log.end_offset()));
        if let Err(error) = blocking::in_place(|| log.update_segment_list()) {
            warn!(partition = %log.partition(), "{error}");
        }
    }
    if is_outdated || answers.has_leader_answered && opened_end >= 0 {
        health.unchecked_end_offset.store(-1, Ordering::Release);
    }
    health.cleaned_offset.fetch_max(answers.durable_offset, Ordering::AcqRel);
    log.raise_cleaned_elsewhere(answers.cleaned_offset);
    health
        .is_compaction_delayed
        .store(answers.is_replica_absent && log.segment_count() > 1, Ordering::Release);
    log.set_replicated_offset(answers.durable_offset);
}
