//! A partition on this broker: its log, its role, and the requests that wait for records or for their replication. If the
//! partition has one replica, the high watermark is the end of the log. Otherwise it comes from the crate
//! `millrace-replication` on the leader, and from the leader on a follower. By default it passes only flushed records.

use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use millrace_log::{
    AppendInfo, AppendOptions, AppendOrigin, DecompressionBudget, EpochEnd, FileRange, Latest, Log, LogError,
    OffsetAndTimestamp, ReadRequest, ValidatedBatch, VerificationGuard,
};
use millrace_metadata::image::is_internal_topic;
use millrace_protocol::messages::describe_producers::ProducerState;
use millrace_protocol::messages::fetch::AbortedTransaction;
use millrace_protocol::records::{BATCH_HEADER_BYTES, Batch, BatchHeader, RecordsError, TimestampType};
use millrace_protocol::{ErrorCode, Uuid};
use millrace_replication::leader::PartitionState;
use millrace_runtime::blocking;
use millrace_runtime::clock::{now_ms, steady_ms};
use millrace_storage::remote::RemoteCache;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use tokio::time::{Instant, timeout_at};

use super::data_dir::DataDir;
use super::failure::Failure;
use super::isr::IsrManager;
use super::waiters::Waiters;
use crate::metrics::TopicMetrics;

mod damage;
mod flushes;
mod mirror;
mod overtaking;
mod queues;
mod remote;
mod replicas;
mod restore;
mod streams;
#[cfg(test)]
mod tests;
mod transactions;

use millrace_replication::leader::OffsetAndEpoch;

use self::damage::Health;
use self::flushes::Flushes;
use self::mirror::Mirror;
pub use self::mirror::MirrorProgress;
use self::overtaking::OvertakingBatches;
pub use self::queues::{FoundBatch, HeadersRequest};
pub(crate) use self::replicas::FetchOutcome;
use self::replicas::Replicas;
use self::streams::StreamsGuard;

/// The aborted transactions of a read; `None` for a reader of uncommitted records.
type Aborted = Option<Vec<AbortedTransaction>>;

/// The leader of a partition according to the metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leadership {
    /// Node id, or -1 if the partition has no leader.
    pub leader_id: i32,
    /// Increases with each election.
    pub leader_epoch: i32,
    /// Whether this broker is the leader.
    pub is_leader: bool,
    /// Whether the partition has several replicas. Otherwise a commit waits for no follower.
    pub is_replicated: bool,
}

impl Leadership {
    /// The [`leader_id`](Self::leader_id) of a partition whose records are being downloaded from a backup.
    pub const DOWNLOADING: i32 = -2;
}

/// Whether the copying of a replica is limited (KIP-73), on the leader and on the follower. In-sync followers are never
/// throttled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Throttled {
    /// When it sends to followers that are not in sync.
    pub as_leader: bool,
    /// When it copies from the leader.
    pub as_follower: bool,
}

/// Where a read ends (Kafka's `FetchIsolation`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchIsolation {
    /// For clients with `isolation.level=read_committed`.
    LastStable,
    /// For other clients.
    HighWatermark,
    /// For followers, and for a new coordinator.
    LogEnd,
}

/// How long after an election a producer may still repeat the batches that it had in flight to the old leader. Java's producer sends
/// later ones at once, and repeats these when its request timeout ends. The later ones get an error that all producers retry: out of
/// order would end some of them, such as kafka-python, and lets others send records twice.
const IN_FLIGHT_MAX_MS: i64 = 60_000;

/// How often a former leader checks what has become of the records for which a producer waits.
const HANDOVER_CHECK: Duration = Duration::from_millis(5);

/// The result of an append.
#[derive(Debug, Clone, Copy)]
pub struct AppendResult {
    /// The offset of the first record.
    pub base_offset: i64,
    /// -1 unless the broker sets the timestamps.
    pub log_append_time_ms: i64,
    /// After the append.
    pub log_start_offset: i64,
    /// The append is complete when [`Partition::committed`] resolves for this end.
    pub end: OffsetAndEpoch,
}

/// This broker's replica of a partition: its log, and its state as the leader or a follower.
#[derive(Debug)]
pub struct Partition {
    /// For the flushes that an append starts.
    this: Weak<Self>,
    topic_id: Uuid,
    log: Arc<Log>,
    data_dir: Latest<Arc<DataDir>>,
    /// Appends hold the lock, so that leadership cannot change during an append.
    leadership: RwLock<Leadership>,
    /// The leader epoch since which this broker has led without interruption, if it leads the partition. Its log still has all
    /// records that it has appended since then.
    leads_since: AtomicI32,
    /// When this broker last replaced another leader, on a steady clock.
    elected_at_ms: AtomicI64,
    overtaking: Mutex<Option<Box<OvertakingBatches>>>,
    /// The progress of the followers, while this broker leads a replicated partition. Lock `leadership` first.
    replicas: Mutex<Option<Box<Replicas>>>,
    /// Whether this replica was removed with its topic, and has not just moved.
    is_deleted: AtomicBool,
    isr_manager: Arc<IsrManager>,
    min_insync_replicas: AtomicUsize,
    throttled: Mutex<Throttled>,
    /// A partition needs this memory from its first flush on.
    flushes: OnceLock<Box<Flushes>>,
    /// Committed records that the leader had, and this follower had not, after the last response of the leader.
    replica_lag: AtomicI64,
    /// Consumers that wait for the high watermark.
    waiters: Waiters,
    health: Health,
    /// Only a topic that has been a mirror needs this memory.
    mirror: OnceLock<Box<Mirror>>,
    streams_guard: Mutex<Option<Box<StreamsGuard>>>,
    metrics: Arc<TopicMetrics>,
    remote_cache: Arc<RemoteCache>,
    /// See [`Partition::set_tiered_end_offset`].
    tiered_end_offset: AtomicI64,
}

impl Partition {
    /// A partition without a leader. The high watermark is the one of the last checkpoint.
    pub(crate) fn new(
        topic_id: Uuid,
        log: Arc<Log>,
        data_dir: Arc<DataDir>,
        metrics: Arc<TopicMetrics>,
        isr_manager: Arc<IsrManager>,
        remote_cache: Arc<RemoteCache>,
    ) -> Arc<Self> {
        let leadership =
            Leadership { leader_id: -1, leader_epoch: -1, is_leader: false, is_replicated: false };
        Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            topic_id,
            health: Health::of(&log),
            mirror: OnceLock::new(),
            streams_guard: Mutex::new(None),
            waiters: Waiters::default(),
            log,
            data_dir: Latest::new(data_dir),
            leadership: RwLock::new(leadership),
            leads_since: AtomicI32::new(-1),
            elected_at_ms: AtomicI64::new(i64::MIN),
            overtaking: Mutex::default(),
            replicas: Mutex::new(None),
            is_deleted: AtomicBool::new(false),
            isr_manager,
            min_insync_replicas: AtomicUsize::new(1),
            throttled: Mutex::default(),
            flushes: OnceLock::new(),
            replica_lag: AtomicI64::new(0),
            metrics,
            remote_cache,
            tiered_end_offset: AtomicI64::new(0),
        })
    }

    /// The name of its topic.
    pub fn topic(&self) -> &str {
        &self.log.partition().topic
    }

    /// The id of its topic.
    pub fn topic_id(&self) -> Uuid {
        self.topic_id
    }

    /// Its number in the topic.
    pub fn index(&self) -> i32 {
        self.log.partition().partition
    }

    /// Its records.
    pub fn log(&self) -> &Arc<Log> {
        &self.log
    }

    /// The directory that has its log.
    pub fn data_dir(&self) -> &Arc<DataDir> {
        &self.data_dir
    }

    pub(crate) fn set_data_dir(&self, data_dir: Arc<DataDir>) {
        self.data_dir.replace(data_dir);
    }

    /// Whether clients cannot write to this topic.
    pub fn is_internal(&self) -> bool {
        is_internal_topic(self.topic())
    }

    /// Who leads it now.
    pub fn leadership(&self) -> Leadership {
        *self.read_leadership()
    }

    /// A change of the leadership may wait for the disk, and then all readers do.
    fn read_leadership(&self) -> RwLockReadGuard<'_, Leadership> {
        self.leadership.try_read().unwrap_or_else(|| blocking::in_place(|| self.leadership.read()))
    }

    /// The epoch of the current leader.
    pub fn leader_epoch(&self) -> i32 {
        self.leadership().leader_epoch
    }

    /// The first offset that consumers cannot read yet.
    pub fn high_watermark(&self) -> i64 {
        self.log.high_watermark()
    }

    /// The first offset that can be read, from the disk or from the object store.
    pub fn log_start_offset(&self) -> i64 {
        self.log.tiered_start_offset()
    }

    /// The size of its log.
    pub fn size_bytes(&self) -> u64 {
        self.log.size_bytes()
    }

    /// Whether the log is closed for appends, because of a disk error.
    pub fn is_offline(&self) -> bool {
        self.log.stopped().is_some()
    }

    /// Applies a change of the metadata. A new leader records its epoch at the end of its log before it appends or
    /// serves anything (KIP-101). Followers never do: they copy the epochs with the records (KAFKA-7415).
    ///
    /// Returns whether a new leader epoch has begun.
    pub(crate) fn apply_leadership(&self, new: Leadership, state: &PartitionState) -> bool {
        let mut leadership = self.leadership.write();
        if new.leader_epoch < leadership.leader_epoch || (*leadership == new && !new.is_replicated) {
            return false;
        }
        let is_newer = leadership.leader_epoch < new.leader_epoch;
        if !leadership.is_leader {
            self.leads_since.store(new.leader_epoch, Ordering::Release);
            *self.overtaking.lock() = None;
            // The first leader of a partition has no predecessor.
            if new.leader_epoch > 0 {
                self.elected_at_ms.store(steady_ms(), Ordering::Release);
            }
        }
        if new.is_leader && is_newer {
            self.log.assign_epoch(new.leader_epoch);
            if new.is_replicated
                && let Err(error) = self.log.save_leadership(new.leader_epoch)
            {
                self.log_failure(error);
            }
        }
        if new.is_leader && !new.is_replicated {
            self.log.advance_high_watermark(self.committable_offset());
        }
        self.update_replicas(&new, state, is_newer);
        *leadership = new;
        drop(leadership);
        if is_newer {
            self.waiters.wake_all();
        }
        is_newer
    }

    /// Whether this broker leads the partition, and has done so since an append in `epoch`. Otherwise another leader may have
    /// removed the records (KAFKA-20634).
    fn has_led_since(&self, leadership: &Leadership, epoch: i32) -> bool {
        let first = self.leads_since.load(Ordering::Acquire);
        leadership.is_leader && (first..=leadership.leader_epoch).contains(&epoch)
    }

    /// Compares the leader epoch of a client with the current one (KIP-320). -1 is not compared.
    pub fn check_leader_epoch(&self, epoch: i32) -> Result<(), ErrorCode> {
        if epoch < 0 {
            return Ok(());
        }
        match epoch.cmp(&self.leader_epoch()) {
            std::cmp::Ordering::Less => Err(ErrorCode::FENCED_LEADER_EPOCH),
            std::cmp::Ordering::Equal => Ok(()),
            std::cmp::Ordering::Greater => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
        }
    }

    /// Whether appending a client's batch requires decompression or compression.
    pub fn needs_decoding(&self, header: &BatchHeader) -> bool {
        // The result does not depend on the time.
        self.log.needs_decoding(header, 0)
    }

    /// Appends a client's batch. One that starts a transaction needs a guard from [`Partition::start_verification`].
    /// `decompression_budget` is the memory left for records that must be decompressed.
    pub fn append(
        &self,
        batch: Batch,
        guard: Option<VerificationGuard>,
        decompression_budget: &mut usize,
    ) -> Result<AppendResult, Failure> {
        let header = batch.header;
        self.append_validated(
            &header,
            self.log.validate(batch, &validation_options(AppendOrigin::Client), decompression_budget),
            guard,
        )
    }

    /// Reads the records of a client's batch, for [`Partition::append_validated`]. A change of the leader does not wait for this.
    ///
    /// # Errors
    /// As [`Log::validate`].
    pub fn validate(
        &self,
        batch: Batch,
        budget: &mut DecompressionBudget,
        copy: Option<&mut Vec<u8>>,
    ) -> Result<ValidatedBatch, LogError> {
        self.log.validate_within(batch, &validation_options(AppendOrigin::Client), budget, copy)
    }

    /// As [`Partition::append`], with the header that the client has sent and the result of [`Partition::validate`]. As
    /// in Kafka, an error of the partition comes before one of the batch.
    pub fn append_validated(
        &self,
        sent: &BatchHeader,
        validated: Result<ValidatedBatch, LogError>,
        guard: Option<VerificationGuard>,
    ) -> Result<AppendResult, Failure> {
        let appended = self.append_with_origin(sent, validated, AppendOrigin::Client, guard);
        self.metrics.observe_produce(appended.is_err());
        appended
    }

    /// Appends records of a coordinator of this broker, with a guard as for [`Partition::append`].
    pub fn append_internal(
        &self,
        batch: Batch,
        guard: Option<VerificationGuard>,
    ) -> Result<AppendResult, Failure> {
        let header = batch.header;
        let validated =
            self.log.validate(batch, &validation_options(AppendOrigin::Coordinator), &mut { usize::MAX });
        self.append_with_origin(&header, validated, AppendOrigin::Coordinator, guard)
    }

    fn append_with_origin(
        &self,
        sent: &BatchHeader,
        validated: Result<ValidatedBatch, LogError>,
        origin: AppendOrigin,
        guard: Option<VerificationGuard>,
    ) -> Result<AppendResult, Failure> {
        let bytes = sent.size_bytes();
        match origin {
            AppendOrigin::Client => self.data_dir.allocate(bytes)?,
            AppendOrigin::Coordinator => self.data_dir.allocate_internal()?,
        }
        let leadership = self.read_leadership();
        // Another leader may have replaced the end of the log, to which the guard refers.
        if !leadership.is_leader || guard.is_some_and(|it| !self.has_led_since(&leadership, it.leader_epoch))
        {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER.into());
        }
        if self.is_mirror() {
            return Err(Failure::read_only_mirror(self.topic()));
        }
        let is_new_leader =
            || steady_ms() < self.elected_at_ms.load(Ordering::Acquire).saturating_add(IN_FLIGHT_MAX_MS);
        if leadership.is_replicated
            && origin == AppendOrigin::Client
            && is_new_leader()
            && (self.log.may_hide_duplicate(sent) || self.may_overtake(sent))
        {
            let message = "earlier batches of the producer are missing or damaged";
            return Err(Failure::new(ErrorCode::NOT_LEADER_OR_FOLLOWER, message));
        }
        let options = AppendOptions { origin, leader_epoch: leadership.leader_epoch, now_ms: now_ms() };
        let validated = validated.map(|batch| batch.appended_at(options.now_ms));
        let appended = validated.and_then(|batch| self.log.append_with_guard(batch, &options, guard));
        let info = appended.map_err(|error| self.log_failure(error))?;
        Ok(self.appended(&leadership, &info, bytes))
    }

    /// Whether earlier batches of the producer may still be on their way to this new leader.
    fn may_overtake(&self, header: &BatchHeader) -> bool {
        let lacks_earlier = self.log.lacks_earlier_batches(header);
        self.overtaking.lock().get_or_insert_default().refuses(header, lacks_earlier)
    }

    /// Tells followers and consumers about an append. The caller holds the lock of `leadership`.
    fn appended(&self, leadership: &Leadership, info: &AppendInfo, bytes: usize) -> AppendResult {
        self.appended_records(leadership, info, info.last_offset + 1 - info.base_offset, bytes)
    }

    /// As [`Partition::appended`], for batches that can have fewer records than offsets.
    fn appended_records(
        &self,
        leadership: &Leadership,
        info: &AppendInfo,
        records: i64,
        bytes: usize,
    ) -> AppendResult {
        let end = OffsetAndEpoch { offset: info.last_offset + 1, epoch: leadership.leader_epoch };
        let flush = self.log.flush_config();
        if !info.duplicate {
            if leadership.is_replicated {
                self.appended_with_followers(info.base_offset, bytes);
            } else if flush.covers_each_append() {
                self.flushes().uncommitted_bytes.fetch_add(bytes, Ordering::AcqRel);
            } else {
                self.advance_high_watermark(end.offset, bytes);
            }
            self.metrics.observe_append(records, bytes);
        }
        // This includes a duplicate, whose first append may have been before a restart.
        self.flush_appended(end.offset, flush);
        AppendResult {
            base_offset: info.base_offset,
            log_append_time_ms: info.log_append_time_ms,
            log_start_offset: info.log_start_offset,
            end,
        }
    }

    /// Makes the records before `offset` visible to consumers, and wakes fetches that wait for them.
    fn advance_high_watermark(&self, offset: i64, bytes: usize) {
        self.log.advance_high_watermark(offset);
        self.waiters.appended(&self.log, bytes);
    }

    /// Whether [`Partition::committed`] would resolve at once, without an error.
    pub fn is_committed(&self, end: OffsetAndEpoch) -> bool {
        self.has_led_since(&self.read_leadership(), end.epoch)
            && end.offset <= self.high_watermark()
            && !self.awaits_flush(end.offset)
    }

    /// Waits until the records before `end` are committed: on every in-sync replica, and flushed if `flush.messages`
    /// requires it.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER` if another broker has become the leader since the append. `NOT_ENOUGH_REPLICAS_AFTER_APPEND` if
    /// the ISR has become too small. `KAFKA_STORAGE_ERROR` if the flush fails.
    pub async fn committed(&self, end: OffsetAndEpoch) -> Result<(), Failure> {
        // The high watermark waits for the leader's flush too, so the task usually wakes only once.
        if let Some(committed) = self.register_commit(end)? {
            if self.flush_failure().is_some() {
                self.flushed(end.offset).await?;
            }
            // The sender is dropped only with the partition.
            committed.await.map_err(|_| ErrorCode::NOT_LEADER_OR_FOLLOWER)??;
        }
        self.flushed(end.offset).await
    }

    /// As [`Partition::committed`], but waits for followers only until `deadline`. After that, the records stay in the log
    /// and may be committed later.
    ///
    /// # Errors
    /// `REQUEST_TIMED_OUT`, and as [`Partition::committed`].
    pub async fn committed_before(&self, end: OffsetAndEpoch, deadline: Instant) -> Result<(), Failure> {
        if let Ok(committed) = timeout_at(deadline, self.committed(end)).await {
            return committed;
        }
        self.flushed(end.offset).await?;
        if self.is_committed(end) { Ok(()) } else { Err(ErrorCode::REQUEST_TIMED_OUT.into()) }
    }

    /// Waits until the records before `end` are flushed, and until `deadline` for their commit. With too few followers, or slow
    /// ones, it is enough that this broker still leads. After a handover, it follows the new leader and so learns whether that
    /// has the records.
    ///
    /// # Errors
    /// `NOT_LEADER_OR_FOLLOWER` unless a new leader is known to have the records. As [`Partition::flushed`].
    pub async fn kept_by_leader(&self, end: OffsetAndEpoch, deadline: Instant) -> Result<(), Failure> {
        if let Ok(Ok(())) = timeout_at(deadline, self.committed(end)).await {
            return Ok(());
        }
        self.flushed(end.offset).await?;

        loop {
            let is_removed = self.was_removed_as_leader();
            if !is_removed && self.has_led_since(&self.leadership(), end.epoch) {
                return Ok(());
            }
            // Read first, because a follower truncates its log before it takes the new leader's high watermark.
            let is_committed = end.offset <= self.high_watermark();
            let is_in_log = end.offset <= self.log.end_offset() && self.epoch_at(end.offset - 1) == end.epoch;
            if is_in_log && is_committed {
                return Ok(());
            }
            if !is_in_log || is_removed || Instant::now() >= deadline {
                return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER.into());
            }
            tokio::time::sleep(HANDOVER_CHECK).await;
        }
    }

    /// Converts an error of the log, and records disk errors for the operator.
    pub(crate) fn log_failure(&self, error: LogError) -> Failure {
        if !error.is_storage() {
            return Failure::from(error);
        }
        match self.log.stopped() {
            // The topic was deleted meanwhile, with its files.
            Some(closed @ LogError::Closed) => Failure::from(closed),
            stopped => self.data_dir.fail(&error, stopped.is_some()),
        }
    }

    /// The offset where reads end.
    pub fn upper_bound(&self, isolation: FetchIsolation) -> i64 {
        match isolation {
            FetchIsolation::LastStable => self.log.last_stable_offset(),
            FetchIsolation::HighWatermark => self.high_watermark(),
            FetchIsolation::LogEnd => self.log.end_offset(),
        }
    }

    /// Returns whole batches, starting with the one that contains `offset`. `None` if there are none, or the first is
    /// larger than `max_bytes`. `min_one_batch` returns the first one in any case. A read of remote records may be
    /// [pending](Failure::is_pending).
    pub fn read(
        &self,
        offset: i64,
        max_bytes: usize,
        min_one_batch: bool,
        isolation: FetchIsolation,
    ) -> Result<Option<FileRange>, Failure> {
        Ok(self.read_with_aborted(offset, max_bytes, min_one_batch, isolation)?.map(|(records, _)| records))
    }

    /// As [`Partition::read`]. A read up to the last stable offset also returns the aborted transactions.
    pub fn read_with_aborted(
        &self,
        offset: i64,
        max_bytes: usize,
        min_one_batch: bool,
        isolation: FetchIsolation,
    ) -> Result<Option<(FileRange, Aborted)>, Failure> {
        let request =
            ReadRequest { offset, max_bytes, upper_bound: self.upper_bound(isolation), min_one_batch };
        let is_committed = isolation == FetchIsolation::LastStable;
        let found = self.read_any_tier(request, is_committed, max_bytes > 1)?;
        Ok(found.map(|(records, aborted)| {
            let aborted = aborted.iter().map(|txn| AbortedTransaction {
                producer_id: txn.producer_id,
                first_offset: txn.first_offset,
            });
            (records, is_committed.then(|| aborted.collect()))
        }))
    }

    /// As [`Partition::read`] up to the last stable offset. Also returns the aborted transactions, whose records the consumer
    /// skips.
    pub fn read_committed(
        &self,
        offset: i64,
        max_bytes: usize,
        min_one_batch: bool,
    ) -> Result<Option<(FileRange, Vec<AbortedTransaction>)>, Failure> {
        let found = self.read_with_aborted(offset, max_bytes, min_one_batch, FetchIsolation::LastStable)?;
        Ok(found.map(|(records, aborted)| (records, aborted.unwrap_or_default())))
    }

    /// The counters of the partition's topic.
    pub(crate) fn topic_metrics(&self) -> &TopicMetrics {
        &self.metrics
    }

    /// Compares a reader's log with this one. The reader has records up to `fetch_offset`, and the last ones are from
    /// `last_epoch`. If the logs diverge, returns the last common epoch and its end (KIP-595).
    ///
    /// # Errors
    /// `OFFSET_OUT_OF_RANGE` if `last_epoch` is later than every epoch of this log (KIP-320).
    pub(crate) fn diverging_epoch(
        &self,
        last_epoch: i32,
        fetch_offset: i64,
    ) -> Result<Option<EpochEnd>, ErrorCode> {
        if last_epoch < 0 {
            return Ok(None);
        }
        let end = self.log.end_offset_for_epoch(last_epoch).ok_or(ErrorCode::OFFSET_OUT_OF_RANGE)?;
        let diverges = end.epoch != last_epoch || end.end_offset < fetch_offset;
        if diverges && self.log.is_replicated() {
            self.check_epoch_at(fetch_offset.saturating_sub(1), last_epoch);
        }
        Ok(diverges.then_some(end))
    }

    /// The end of the largest epoch up to `epoch`; `None` if `epoch` is later than every epoch of this log.
    pub fn end_offset_for_epoch(&self, epoch: i32) -> Option<EpochEnd> {
        self.log.end_offset_for_epoch(epoch)
    }

    /// The leader epoch of the record at `offset`, or -1.
    pub fn epoch_at(&self, offset: i64) -> i32 {
        self.log.epoch_at(offset)
    }

    /// The first committed record at or after a timestamp.
    ///
    /// # Errors
    /// `OFFSET_NOT_AVAILABLE` if a new leader does not know yet whether the record is committed (KIP-207).
    pub fn offset_at(&self, timestamp_ms: i64) -> Result<Option<OffsetAndTimestamp>, Failure> {
        match self.find_timestamp(timestamp_ms)? {
            Some(found) if found.offset >= self.high_watermark() => {
                let end = self.latest_offset(FetchIsolation::HighWatermark)?;
                Ok((found.offset < end).then_some(found))
            }
            found => Ok(found),
        }
    }

    /// The timestamp of the first record at or after `offset`, below the high watermark. Decodes a batch only if its
    /// header is not sufficient. A remote record gets the later time of the first local one, so that nothing is downloaded.
    pub fn timestamp_at(&self, offset: i64) -> Result<Option<i64>, Failure> {
        if let Some(remote) = self.log.remote_range().filter(|range| range.has(offset)) {
            return self
                .timestamp_at(remote.end_offset)?
                .map(Some)
                .ok_or(ErrorCode::OFFSET_NOT_AVAILABLE.into());
        }
        let mut from = offset;
        while let Some(range) = self.read(from, 1, true, FetchIsolation::HighWatermark)? {
            let header = first_header(&range)?;
            if let Some(timestamp_ms) = timestamp_in_header(&header, offset) {
                return Ok(Some(timestamp_ms));
            }
            let bytes = range.read_to_bytes().map_err(|error| self.log_failure(error))?;
            let bytes_max = self.log.config().message.decompressed_max_bytes;
            let found = timestamp_in_batch(&Batch { header, bytes }, offset, bytes_max);
            if let Some(timestamp_ms) = found.map_err(|error| Failure::from_records(&error))? {
                return Ok(Some(timestamp_ms));
            }
            // Compaction has removed the remaining records of this batch.
            from = header.next_offset();
        }
        Ok(None)
    }

    /// Moves the log start offset to `offset`. Returns the new log start offset. Followers do the same with their next
    /// Fetch.
    pub fn delete_records(&self, offset: i64) -> Result<i64, Failure> {
        let start = self.log.delete_records(offset).map_err(|error| self.log_failure(error))?;
        self.log_start_changed();
        Ok(start)
    }

    /// The idempotent producers of this partition.
    pub fn active_producers(&self) -> Vec<ProducerState> {
        let producers = self.log.producers().into_iter().map(|producer| ProducerState {
            producer_id: producer.producer_id,
            producer_epoch: producer.epoch.into(),
            last_sequence: producer.last_sequence,
            last_timestamp: producer.last_timestamp_ms,
            coordinator_epoch: producer.coordinator_epoch,
            current_txn_start_offset: producer.current_txn_start_offset,
        });
        producers.collect()
    }

    /// The fetches of consumers that wait for records.
    pub(crate) fn waiters(&self) -> &Waiters {
        &self.waiters
    }
}

/// The append sets the leader epoch.
fn validation_options(origin: AppendOrigin) -> AppendOptions {
    AppendOptions { origin, leader_epoch: -1, now_ms: now_ms() }
}

fn first_header(range: &FileRange) -> Result<BatchHeader, Failure> {
    let mut bytes = [0; BATCH_HEADER_BYTES];
    range
        .read_at(&mut bytes, 0)
        .map_err(|error| Failure::new(ErrorCode::KAFKA_STORAGE_ERROR, error.to_string()))?;
    BatchHeader::parse(&bytes).map_err(|error| Failure::from_records(&error))
}

/// The timestamp of the first record at or after `offset`, if the batch header alone determines it.
fn timestamp_in_header(header: &BatchHeader, offset: i64) -> Option<i64> {
    if header.attributes.timestamp_type() == TimestampType::LogAppendTime {
        return Some(header.max_timestamp);
    }
    let is_complete =
        header.record_count == header.last_offset_delta + 1 && !header.attributes.has_delete_horizon();
    (is_complete && header.base_offset >= offset).then_some(header.base_timestamp)
}

fn timestamp_in_batch(batch: &Batch, offset: i64, bytes_max: u32) -> Result<Option<i64>, RecordsError> {
    for record in batch.body(bytes_max as usize)?.refs() {
        let record = record?;
        if record.offset >= offset {
            return Ok(Some(record.timestamp_ms));
        }
    }
    Ok(None)
}
