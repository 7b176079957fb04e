//! Deletes what the default retention keeps beyond Kafka's when a disk fills. Each broker decides for its own replicas, also without
//! their leaders, and the other replicas keep their records until it leads. It asks the coordinators only to choose
//! what goes first.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use millrace_log::LogConfig;
use millrace_log::retention::{OldRecords, Readers, give_way};
use millrace_partitions::{DataDir, Partition};
use millrace_runtime::blocking;
use tokio::time::sleep;
use tracing::{debug, warn};

use super::expiry::{CONCURRENT_PARTITIONS_MAX, check_interval, protected_from};
use crate::service::Service;

/// How long all queues in `retention.queue` have to tell their starts. Those that do not keep their records.
const QUEUES_TIMEOUT: Duration = Duration::from_secs(5);

/// A replica under the default retention, as it was when its old segments were listed.
struct Replica {
    partition: Arc<Partition>,
    leader_epoch: i32,
    config: Arc<LogConfig>,
    protected_from: i64,
}

/// Checks the crowded data directories regularly and whenever they get fuller, until it is cancelled.
pub async fn relieve_crowded_disks(service: Arc<Service>) {
    loop {
        tokio::select! {
            () = sleep(check_interval(&service)) => {}
            () = service.partitions.wait_until_more_crowded() => {}
        }
        for data_dir in service.partitions.data_dirs() {
            if let Some(now_ms) = service.partitions.clock().confirmed_ms()
                && !data_dir.is_hung()
                && data_dir.usage().is_crowded()
            {
                relieve(&service, Arc::clone(data_dir), now_ms).await;
            }
        }
    }
}

async fn relieve(service: &Service, data_dir: Arc<DataDir>, now_ms: i64) {
    let here = service.partitions.matching(|partition| {
        Arc::ptr_eq(partition.data_dir(), &data_dir) && may_give_way(&partition.log().config())
    });
    let (here, (mut replicas, mut logs)) = blocking::run(move || {
        let listed: (Vec<_>, Vec<_>) = here.iter().filter_map(|partition| list(partition, now_ms)).unzip();
        (here, listed)
    })
    .await;
    // Readers change only the order, so the coordinators are asked only if records must go.
    if give_way(data_dir.usage(), &logs).iter().all(Option::is_none) {
        return;
    }

    let ids = Vec::from_iter(
        replicas.iter().map(|replica| (replica.partition.topic_id(), replica.partition.index())),
    );
    let (readers, ()) =
        tokio::join!(service.groups.ask_for_readers(&ids), add_queue_starts(service, &mut replicas));
    logs.iter_mut().zip(readers).for_each(|(log, readers)| log.readers = readers);

    blocking::run(move || {
        // Records that are deleted already may free enough.
        here.iter().for_each(|partition| remove_deleted(partition, now_ms));
        delete(&data_dir, &replicas, logs, now_ms);
    })
    .await;
}

fn may_give_way(config: &LogConfig) -> bool {
    config.retention.policy.delete && config.retention.mode.is_default()
}

/// `None` without old segments. The log's own retention reports errors of the disk.
fn list(partition: &Arc<Partition>, now_ms: i64) -> Option<(Replica, OldRecords)> {
    let (leader_epoch, config) = (partition.leader_epoch(), partition.log().config());
    let segments = partition.log().old_segments(now_ms).ok()?;
    segments.last().filter(|last| last.end_offset > partition.log_start_offset() && may_give_way(&config))?;

    let protected_from = config.retention.mode.protected_from(None);
    let replica = Replica { partition: Arc::clone(partition), leader_epoch, config, protected_from };
    Some((replica, OldRecords { segments, readers: Readers::NONE }))
}

/// Lets the finished jobs of the topics with `retention.queue` give way.
async fn add_queue_starts(service: &Service, replicas: &mut [Replica]) {
    let reads = Vec::from_iter(replicas.iter_mut().map(|replica| async move {
        let found = protected_from(service, &replica.partition, replica.config.retention.mode).await;
        replica.protected_from = found.unwrap_or(replica.protected_from);
    }));
    stream::iter(reads)
        .buffer_unordered(CONCURRENT_PARTITIONS_MAX)
        .take_until(sleep(QUEUES_TIMEOUT))
        .count()
        .await;
}

fn delete(data_dir: &DataDir, replicas: &[Replica], mut logs: Vec<OldRecords>, now_ms: i64) {
    for (Replica { partition, leader_epoch, config, protected_from }, log) in replicas.iter().zip(&mut logs) {
        let is_current = partition.leader_epoch() == *leader_epoch && partition.log().config() == *config;
        let ends = partition.log_start_offset() + 1..=*protected_from;
        log.segments.retain(|segment| is_current && ends.contains(&segment.end_offset));
    }

    for (replica, start) in replicas.iter().zip(give_way(data_dir.measure_usage(), &logs)) {
        let (Some(offset), Replica { partition, config, protected_from, .. }) = (start, replica) else {
            continue;
        };
        let mode = config.retention.mode;
        assert!(mode.is_default() && offset <= *protected_from, "{mode:?} keeps records before {offset}");
        warn!(
            partition = %partition.log().partition(),
            log_start_offset = offset,
            "the disk is filling, so the default retention deletes records with timestamps older than seven days, even unread ones"
        );
        // On a full disk, the start moves although its files cannot be written.
        if let Err(failure) = partition.delete_records(offset) {
            debug!(partition = %partition.log().partition(), "the new start of the log may not be stored: {}", failure.code);
        }
        remove_deleted(partition, now_ms);
    }
}

/// Frees the space before the start of a log, without `file.delete.delay.ms`.
fn remove_deleted(partition: &Partition, now_ms: i64) {
    let log = partition.log();
    for error in
        [log.apply_retention(now_ms).err(), log.remove_deleted_files(i64::MAX).err()].into_iter().flatten()
    {
        // The regular retention meets the same error, and reports it.
        debug!(partition = %log.partition(), "cannot free the space of deleted records: {error}");
    }
}
