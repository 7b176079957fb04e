//! What a partition does about damaged records: it verifies what other brokers copy, and stays out of the ISR during a repair.

use millrace_protocol::messages::fetch::PartitionData;
use millrace_replication::follower::FetchPosition;

use super::*;

/// The state of a replica between the checks of `replication/repair.rs` and `replication/tombstones.rs`.
#[derive(Debug)]
pub struct Health {
    /// The replica does not fetch, so that it does not join the ISR before it is repaired.
    pub is_held: AtomicBool,
    /// The end of a compacted log when it was opened, or got a new leader while out of sync, until it was compared with the other replicas. Then -1.
    pub unchecked_end_offset: AtomicI64,
    /// Compaction was never allowed to remove tombstones from this offset on.
    pub cleaned_offset: AtomicI64,
    /// Compaction keeps tombstones because a replica does not answer.
    pub is_compaction_delayed: AtomicBool,
    /// The checkpoint of the leader epochs contradicts a batch, so a follower cannot get past it.
    pub has_wrong_epochs: AtomicBool,
    /// The last Fetch whose response was refused because it began with a gap. Boxed, because that is rare.
    pub(super) refused_gap: Mutex<Option<Box<FetchPosition>>>,
}

impl Health {
    pub(super) fn of(log: &Log) -> Self {
        let health = Self {
            is_held: AtomicBool::new(!log.damaged_offsets().is_empty()),
            unchecked_end_offset: AtomicI64::new(-1),
            cleaned_offset: AtomicI64::new(log.first_dirty_offset()),
            is_compaction_delayed: AtomicBool::new(false),
            has_wrong_epochs: AtomicBool::new(false),
            refused_gap: Mutex::default(),
        };
        health.await_check(log);
        health
    }

    /// Holds a compacted log until it was compared with the other replicas.
    pub(crate) fn await_check(&self, log: &Log) {
        if log.is_replicated() && log.config().retention.policy.compact && log.size_bytes() > 0 {
            // An earlier check may still be waiting.
            let (state, end) = (&self.unchecked_end_offset, log.end_offset());
            let _ = state.compare_exchange(-1, end, Ordering::AcqRel, Ordering::Acquire);
        }
    }
}

impl Partition {
    /// What is known about damage of this replica.
    pub fn health(&self) -> &Health {
        &self.health
    }

    /// Whether this replica must not fetch yet: it is being repaired, or is compacted and may be outdated. Afterwards, its end
    /// would not show that any more.
    pub(crate) fn is_held(&self) -> bool {
        self.health.is_held.load(Ordering::Acquire)
            || self.health.unchecked_end_offset.load(Ordering::Acquire) >= 0
    }

    /// Verifies the batches that a read at `offset` returns, so that it stops before damage. Blocks on the disk.
    pub fn verify(&self, offset: i64, max_bytes: usize) {
        let log = &self.log;
        let is_known = || log.damaged_offsets().iter().any(|damaged| damaged.contains(&offset));
        if log.is_replicated() && (log.start_offset()..log.end_offset()).contains(&offset) && !is_known() {
            // The read that follows reports errors of the disk.
            let _ = blocking::in_place(|| log.verify(offset, max_bytes as u64));
        }
    }

    /// Turns the unreadable sectors that reads have met into damage, or reports a failed disk. Blocks on the disk.
    pub fn check_failed_reads(&self) {
        if let Err(error) = self.log.check_failed_reads() {
            self.log_failure(error);
        }
    }

    /// Notes if the batch at `offset` has the `epoch` that a reader expects, but the checkpoint has another. No checksum covers
    /// either, so the response still follows the checkpoint.
    pub(super) fn check_epoch_at(&self, offset: i64, epoch: i32) {
        let log = &self.log;
        if !(log.start_offset()..log.end_offset()).contains(&offset) || log.epoch_at(offset) == epoch {
            return;
        }
        let read = || self.read(offset, 1, true, FetchIsolation::LogEnd).ok()??.read_to_bytes().ok();
        let header = blocking::in_place(read).and_then(|bytes| BatchHeader::parse(&bytes).ok());
        if header.is_some_and(|header| header.base_offset <= offset && header.leader_epoch == epoch) {
            self.health.has_wrong_epochs.store(true, Ordering::Release);
            self.isr_manager.report_health();
        }
    }

    /// Truncates the log at damage that no other replica has copied. Returns false if this broker leads the partition.
    pub fn withdraw(&self, offset: i64) -> Result<bool, LogError> {
        let leadership = self.read_leadership();
        let is_damaged = self.log.damaged_offsets().iter().any(|damaged| damaged.contains(&offset));
        if !leadership.is_leader && is_damaged {
            self.log.keep_aside_from(offset);
            self.truncate(offset)?;
        }
        Ok(!leadership.is_leader)
    }

    /// Where this follower would fetch, if its log ends with records that its leader may not have.
    pub fn uncommitted_position(&self) -> Option<FetchPosition> {
        self.fetch_position().filter(|it| it.fetch_offset > self.high_watermark() && !self.is_held())
    }

    /// Truncates the log if the leader's response to a Fetch at `sent` says so, and appends nothing. Blocks on the disk.
    pub fn truncate_if_diverged(&self, sent: &FetchPosition, data: &PartitionData) -> Result<(), Failure> {
        if data.error_code.is_ok() && data.diverging_epoch.epoch >= 0 {
            self.handle_fetched(sent, data, bytes::Bytes::new())?;
        }
        Ok(())
    }

    /// Truncates the log of a follower. Returns the number of removed records that were committed: after an unclean election,
    /// this may be their last copy.
    pub(super) fn truncate(&self, offset: i64) -> Result<u64, LogError> {
        let (partition, high_watermark) = (self.log.partition(), self.high_watermark());
        let committed = offset.max(self.log.start_offset())..high_watermark;
        tracing::info!(%partition, offset, end = self.log.end_offset(), "truncating");
        if !committed.is_empty() {
            tracing::error!(%partition, offsets = ?committed, "removing committed records, because the leader does not have them");
            blocking::in_place(|| self.log.keep_aside_from(offset));
        }
        self.log.truncate_to(offset, now_ms())?;
        Ok(u64::try_from(committed.end - committed.start).unwrap_or(0))
    }
}
