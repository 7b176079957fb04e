//! Repairs damaged, missing and outdated records of this broker's replicas with those of other brokers. A leader first hands
//! over, if another replica has the records.

use std::collections::{HashMap, HashSet};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use millrace_client::ClientError;
use millrace_client::net::ConnectionKind;
use millrace_log::{LogError, Repair};
use millrace_metadata::image::NO_LEADER;
use millrace_partitions::{Partition, REPAIRING_REPLICA_ID};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_replicas::{
    DescribeReplicasRequestReplica, DescribeReplicasResponseReplica, OffsetRange,
};
use millrace_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, ReplicaState};
use millrace_protocol::messages::resign_replicas::ResignReplicasRequestReplica;
use millrace_runtime::blocking;
use millrace_runtime::clock::{next_tick, now_ms};
use millrace_runtime::rate_limit::RateLimited;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{debug, error, info, warn};

use super::Replication;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of partitions that are repaired at the same time.
const REPAIRS_MAX: usize = 4;
/// If a repair takes longer, or keeps failing, it is better to have the replica in sync than not.
const HELD_MAX: Duration = Duration::from_secs(5);
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

static NOT_REPAIRED: RateLimited = RateLimited::new(Duration::from_secs(30));
static WRONG_EPOCHS: RateLimited = RateLimited::new(Duration::from_secs(30));

#[derive(Debug, thiserror::Error)]
enum RepairError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error("no running broker has an intact copy of offset {0}")]
    NoCopy(i64),
}

/// What is known of another replica.
enum OtherReplica {
    Described(DescribeReplicasResponseReplica),
    /// Its broker runs, but lacks DescribeReplicas.
    Unknown,
    Absent,
}

impl OtherReplica {
    /// The first offset from `offset` on that the replica has, or may have.
    fn first_from(&self, offset: i64) -> Option<i64> {
        let Self::Described(log) = self else { return Some(offset) };
        let skip =
            |offset, it: &OffsetRange| if (it.start..it.end).contains(&offset) { it.end } else { offset };
        Some(log.damaged.iter().fold(offset.max(log.start_offset), skip))
            .filter(|first| *first < log.end_offset)
    }

    fn can_send(&self, offset: i64) -> bool {
        !matches!(self, Self::Absent) && self.first_from(offset) == Some(offset)
    }
}

struct Repairer<'a> {
    replication: &'a Replication,
    partition: &'a Partition,
    /// By broker.
    others: Vec<(i32, OtherReplica)>,
}

/// Runs until it is cancelled.
pub(super) async fn run(replication: Arc<Replication>) {
    // By topic id and partition: since when each held replica could have followed a leader.
    let mut held_since = HashMap::new();
    let (mut repairs, mut in_progress) = (JoinSet::new(), HashSet::new());
    let key = |partition: &Partition| (partition.topic_id(), partition.index());
    let mut waiting: Vec<Arc<Partition>> = Vec::new();
    // The health version at which no replica was held or damaged.
    let mut healthy_version = None;
    let mut check = pin!(tokio::time::sleep(Duration::ZERO));
    loop {
        tokio::select! {
            biased;
            Some(Ok(done)) = repairs.join_next() => drop(in_progress.remove(&done)),
            () = &mut check => {
                check.set(next_tick(CHECK_INTERVAL));
                let version = Some(replication.partitions.health_version());
                if version == healthy_version {
                    continue;
                }
                let held = replication.partitions.matching(|it| it.health().is_held.load(Ordering::Acquire));
                let still_held = held.iter().filter_map(|partition| {
                    let has_leader = partition.leadership().leader_id != NO_LEADER;
                    let since = held_since.get(&key(partition)).copied().filter(|_| has_leader).unwrap_or_else(Instant::now);
                    let stays = partition.log().needs_repair() && since.elapsed() < HELD_MAX;
                    if !stays {
                        replication.partitions.set_held(partition, false);
                    }
                    stays.then(|| (key(partition), since))
                });
                held_since = still_held.collect();
                if waiting.is_empty() {
                    let is_wrong = |it: &Partition| it.log().needs_repair() || it.health().has_wrong_epochs.load(Ordering::Acquire);
                    waiting = replication.partitions.matching(is_wrong);
                    healthy_version = version.filter(|_| waiting.is_empty() && held.is_empty() && in_progress.is_empty());
                    waiting.retain(|partition| !partition.data_dir().is_offline() && !in_progress.contains(&key(partition)));
                }
            }
        }
        while in_progress.len() < REPAIRS_MAX
            && let Some(partition) = waiting.pop()
        {
            in_progress.insert(key(&partition));
            let replication = Arc::clone(&replication);
            repairs.spawn(async move {
                if partition.log().has_failed_read() {
                    let shared = Arc::clone(&partition);
                    blocking::run(move || shared.check_failed_reads()).await;
                }
                if let Err(error) = Repairer::describe(&replication, &partition).await.repair().await
                    && let Some(suppressed) = NOT_REPAIRED.admit()
                {
                    warn!(partition = %partition.log().partition(), suppressed, "cannot repair the replica yet: {error}");
                }
                key(&partition)
            });
        }
    }
}

impl<'a> Repairer<'a> {
    async fn describe(replication: &'a Replication, partition: &'a Partition) -> Self {
        let (image, own_id) = (replication.metadata.load(), replication.quorum.node_id());
        let (topic_id, partition_index) = (partition.topic_id(), partition.index());
        let assigned = image.topics.by_id(topic_id).and_then(|topic| topic.partition(partition_index));
        let others = assigned.into_iter().flat_map(|it| &it.replicas).filter(|id| **id != own_id);
        let describe = async |id: i32| {
            if !image.is_active(id) {
                return (id, OtherReplica::Absent);
            }
            let replicas =
                vec![DescribeReplicasRequestReplica { topic_id, partition_index, flush_offset: -1 }];
            let other = match replication.peers.describe_replicas(&image, id, replicas).await {
                Ok(Some(mut response)) => response
                    .replicas
                    .pop()
                    .filter(|it| it.error_code.is_ok())
                    .map_or(OtherReplica::Absent, OtherReplica::Described),
                Ok(None) => OtherReplica::Unknown,
                Err(_) => OtherReplica::Absent,
            };
            (id, other)
        };
        let others: Vec<_> = others.copied().map(describe).collect();
        Self { replication, partition, others: join_all(others).await }
    }

    async fn repair(&self) -> Result<(), RepairError> {
        let log = self.partition.log();
        if self.partition.health().has_wrong_epochs.swap(false, Ordering::AcqRel) {
            if WRONG_EPOCHS.admit().is_some() {
                error!(partition = %log.partition(), "leader-epoch-checkpoint contradicts the log; delete it and leader-epoch-copy while the broker is stopped");
            }
            self.resign(false).await;
        }
        let mut result = Ok(());
        let damaged = log.damaged_offsets();
        for offsets in &damaged {
            if let Some(repair) = log.repair_damage(offsets.start, now_ms()) {
                result = result.and(self.replace_damage(repair).await);
            }
        }
        match log.outdated_to() {
            // After a repair, what the others have said is too old.
            Some(end) if damaged.is_empty() => self.replace_outdated(end).await,
            _ => result,
        }
    }

    /// Takes each batch from any replica that has it. Records are given up only if all replicas say that they lack them.
    async fn replace_damage(&self, mut repair: Repair) -> Result<(), RepairError> {
        let (name, offsets) = (self.partition.log().partition(), repair.remaining());
        if self.others.iter().any(|(_, other)| other.can_send(offsets.start)) {
            self.resign(false).await;
        }
        let mut lost = 0;
        'batches: while let Some(offset) = repair.remaining().next() {
            for (id, _) in self.others.iter().filter(|(_, other)| other.can_send(offset)) {
                let has_copied;
                (repair, has_copied) = self.copy_from(*id, repair).await?;
                if has_copied {
                    continue 'batches;
                }
            }
            let next = self
                .others
                .iter()
                .filter_map(|(_, other)| other.first_from(offset))
                .fold(offsets.end, i64::min);
            if next == offset {
                return Err(RepairError::NoCopy(offset));
            }
            if self.is_uncommitted(offset) {
                return self.withdraw(offset).await;
            }
            let is_deleted = |(_, other): &(_, OtherReplica)| matches!(other, OtherReplica::Described(it) if it.start_offset >= next);
            if !self.others.iter().any(is_deleted) {
                lost += next - offset;
            }
            repair.skip_to(next);
        }
        blocking::run(move || repair.finish()).await?;
        let metrics = self.replication.partitions.metrics();
        if lost > 0 {
            error!(partition = %name, ?offsets, lost, "records are lost, because no replica has an intact copy");
            metrics.lost_records.inc_by(lost.unsigned_abs());
        } else {
            info!(partition = %name, ?offsets, "repaired damaged records");
            metrics.repairs.inc();
        }
        Ok(())
    }

    /// Whether the record at `offset` was never committed, and this replica can give up leading to remove it.
    fn is_uncommitted(&self, offset: i64) -> bool {
        let (log, leadership) = (self.partition.log(), self.partition.leadership());
        // After a crash, the high watermark is too low.
        let is_of_this_leader = leadership.is_leader && log.epoch_at(offset) == leadership.leader_epoch;
        let never_had = |(_, other): &(_, OtherReplica)| matches!(other, OtherReplica::Described(it) if !it.is_new && it.end_offset <= offset);
        offset >= log.high_watermark()
            && (is_of_this_leader || self.others.iter().all(never_had))
            && !self.others.is_empty()
            && self.replication.metadata.load().is_elr_enabled()
    }

    /// Removes a damaged batch that this leader has not acknowledged, and all after it. With a gap instead, their producers would
    /// be told that all are stored. Only a replica that does not lead can truncate its log.
    async fn withdraw(&self, offset: i64) -> Result<(), RepairError> {
        if !self.partition.leadership().is_leader {
            // The leader will tell this replica to truncate.
            return Err(RepairError::NoCopy(offset));
        }
        let mut metadata = self.replication.metadata.subscribe();
        let resigned = async {
            self.resign(true).await;
            metadata.wait_for(|_| !self.partition.leadership().is_leader).await.is_ok()
        };
        let has_resigned = tokio::time::timeout(HELD_MAX, resigned).await == Ok(true);
        if has_resigned && blocking::in_place(|| self.partition.withdraw(offset))? {
            Ok(())
        } else {
            Err(RepairError::NoCopy(offset))
        }
    }

    /// Takes all records before `end` from one replica, because the compaction of two replicas differs.
    async fn replace_outdated(&self, end: i64) -> Result<(), RepairError> {
        let log = self.partition.log();
        let mut offset = log.start_offset();
        let is_source = |(_, other): &&(_, OtherReplica)| match other {
            OtherReplica::Described(it) => {
                it.damaged.is_empty() && !it.is_outdated && it.start_offset <= offset && it.end_offset >= end
            }
            OtherReplica::Unknown => true,
            OtherReplica::Absent => false,
        };
        let leadership = self.partition.leadership();
        let Some((id, _)) =
            self.others.iter().filter(is_source).max_by_key(|(id, _)| *id == leadership.leader_id)
        else {
            let may_become_source = |(_, other): &(_, OtherReplica)| match other {
                OtherReplica::Described(it) => {
                    it.damaged.is_empty() && !it.is_outdated && it.end_offset < end
                }
                _ => true,
            };
            if !leadership.is_leader || self.others.iter().any(may_become_source) {
                return Err(RepairError::NoCopy(offset));
            }
            // No replica is better, so the others copy this one.
            log.clear_outdated();
            return Ok(());
        };
        self.resign(false).await;
        while let Some(mut repair) = blocking::in_place(|| log.repair_outdated(offset, now_ms()))? {
            while let Some(next) = repair.remaining().next() {
                let has_copied;
                (repair, has_copied) = self.copy_from(*id, repair).await?;
                if !has_copied {
                    return Err(RepairError::NoCopy(next));
                }
            }
            offset = repair.remaining().end;
            blocking::run(move || repair.finish()).await?;
        }
        log.clear_outdated();
        info!(partition = %log.partition(), end, from = id, "replaced outdated records");
        self.replication.partitions.metrics().repairs.inc();
        Ok(())
    }

    /// Lets another replica lead, if this one does.
    async fn resign(&self, has_lost_records: bool) {
        let (partition, leadership) = (self.partition, self.partition.leadership());
        if leadership.is_leader {
            self.replication.partitions.set_held(partition, true);
            let replica = ResignReplicasRequestReplica {
                topic_id: partition.topic_id(),
                partition_index: partition.index(),
                leader_epoch: leadership.leader_epoch,
            };
            if let Err(error) = self.replication.lifecycle.resign(vec![replica], has_lost_records).await {
                debug!("cannot hand over a damaged partition: {error}");
            }
        }
    }

    /// Adds the next batches of a broker's replica. Returns whether there were any.
    async fn copy_from(&self, broker: i32, mut repair: Repair) -> Result<(Repair, bool), LogError> {
        match self.fetch(broker, repair.remaining().start).await {
            Ok(Some((records, high_watermark))) => {
                blocking::run(move || {
                    repair.append(records, high_watermark).map(|has_copied| (repair, has_copied))
                })
                .await
            }
            Ok(None) => Ok((repair, false)),
            Err(error) => {
                debug!(broker, "cannot fetch records for a repair: {error}");
                Ok((repair, false))
            }
        }
    }

    /// The batches of a replica from `fetch_offset` on, and its high watermark.
    async fn fetch(
        &self,
        broker: i32,
        fetch_offset: i64,
    ) -> Result<Option<(bytes::Bytes, i64)>, ClientError> {
        let bytes_max = self.replication.config.load().replication.fetch_bytes_max;
        let partition = FetchPartition {
            partition: self.partition.index(),
            fetch_offset,
            partition_max_bytes: bytes_max,
            ..FetchPartition::default()
        };
        let topic = FetchTopic {
            topic_id: self.partition.topic_id(),
            partitions: vec![partition],
            ..FetchTopic::default()
        };
        let request = FetchRequest {
            replica_state: ReplicaState { replica_id: REPAIRING_REPLICA_ID, replica_epoch: -1 },
            max_bytes: bytes_max,
            // Without `min_bytes`, the broker waits only if it reads the records from the object store.
            max_wait_ms: (FETCH_TIMEOUT / 2).as_millis() as i32,
            min_bytes: 0,
            topics: vec![topic],
            ..FetchRequest::default()
        };
        let address = self.replication.peers.known_address(&self.replication.metadata.load(), broker)?;
        let response =
            self.replication.peers.call(&address, ConnectionKind::Fetch, request, FETCH_TIMEOUT).await?;
        let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let data = data.filter(|data| data.error_code == ErrorCode::NONE);
        Ok(data.and_then(|data| Some((data.records?.in_memory()?.clone(), data.high_watermark))))
    }
}
