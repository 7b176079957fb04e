//! When a partition is flushed, and the requests that wait for that. A flush starts at the append, and covers all records
//! that have arrived when it begins. Waiting for it takes no thread.

use millrace_log::config::FlushConfig;
use tokio::sync::Notify;

use super::*;

/// A longer `flush.ms` is left to the maintenance task, which checks these logs once a second.
const TIMER_MAX_MS: i64 = 5_000;

#[derive(Debug, Default)]
pub(super) struct Flushes {
    /// `flush.messages` requires that the records before this offset are flushed before they are acknowledged.
    required_to: AtomicI64,
    /// When the timer of `flush.ms` starts the next flush, on a steady clock.
    due_ms: AtomicI64,
    /// Size of the records above the high watermark of a partition with one replica, for fetches that wait for a number of bytes.
    pub(super) uncommitted_bytes: AtomicUsize,
    state: Mutex<State>,
    finished: Notify,
}

#[derive(Debug, Default)]
struct State {
    phase: Phase,
    /// The error of the last flush.
    failure: Option<Box<Failure>>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Phase {
    #[default]
    Idle,
    /// A flush will begin, and cover all records so far.
    Requested,
    /// A flush has begun, and no further one was requested since.
    Running,
}

impl Partition {
    pub(super) fn flushes(&self) -> &Flushes {
        self.flushes.get_or_init(Box::default)
    }

    /// Starts or schedules the flush that `config` requires after an append up to `end_offset`.
    pub(super) fn flush_appended(&self, end_offset: i64, config: FlushConfig) {
        // Also if another thread has flushed the records already, because only `flush` commits them.
        if config.covers_each_append() || end_offset - self.log.durable_offset() >= config.messages {
            self.flushes().required_to.fetch_max(end_offset, Ordering::AcqRel);
            return self.start_flush();
        }
        if config.ms >= TIMER_MAX_MS {
            return;
        }

        let now_ms = steady_ms();
        let next_due = |due_ms| (due_ms <= now_ms).then_some(now_ms + config.ms);
        if self.flushes().due_ms.try_update(Ordering::AcqRel, Ordering::Acquire, next_due).is_ok() {
            let partition = Weak::clone(&self.this);
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(config.ms.unsigned_abs())).await;
                partition.upgrade().inspect(|partition| partition.start_flush());
            });
        }
    }

    /// Whether `flush.messages` requires a flush before the end of the log is acknowledged, and starts it if so. It asks the log,
    /// because the records may come from an earlier process or an earlier setting.
    pub(crate) fn flush_if_required(&self) -> bool {
        let (end_offset, config) = (self.log.end_offset(), self.log.flush_config());
        let is_required = end_offset - self.log.durable_offset() >= config.messages;
        if is_required && self.flushes().required_to.fetch_max(end_offset, Ordering::AcqRel) < end_offset {
            self.start_flush();
        } else if is_required {
            self.resume_flush();
        }
        is_required
    }

    /// Requests a flush of all records so far.
    pub(crate) fn start_flush(&self) {
        let before = std::mem::replace(&mut self.flushes().state.lock().phase, Phase::Requested);
        if before == Phase::Idle
            && let Some(partition) = self.this.upgrade()
        {
            self.data_dir.flusher().start(partition);
        }
    }

    /// Starts a flush unless one is on its way.
    fn resume_flush(&self) {
        if self.flushes().state.lock().phase == Phase::Idle {
            self.start_flush();
        }
    }

    /// Begins the requested flush, and returns the offset up to which it must make the records durable.
    pub(crate) fn begin_flush(&self) -> i64 {
        self.flushes().state.lock().phase = Phase::Running;
        self.log.end_offset()
    }

    /// Commits the records of a flush that has ended with this result. Returns whether the caller must run another one.
    pub(crate) fn end_flush(&self, end_offset: i64, result: Result<(), LogError>) -> bool {
        let flushed = result.map_err(|error| self.log_failure(error));
        self.commit_flushed();

        // A flush does not count if retention, compaction or a truncation has changed the segments meanwhile.
        let is_short = flushed.is_ok() && self.log.durable_offset() < end_offset.min(self.log.end_offset());
        let code = flushed.as_ref().err().map(|failure| failure.code);
        let mut state = self.flushes().state.lock();
        let has_more = is_short || state.phase == Phase::Requested;
        *state = State {
            phase: if has_more { Phase::Requested } else { Phase::Idle },
            failure: flushed.err().map(Box::new),
        };
        drop(state);

        if let Some(code) = code {
            self.fail_commits(code);
            if !self.is_offline() {
                self.data_dir.flusher().add_failed(&self.this);
            }
        }
        self.flushes().finished.notify_waiters();
        has_more
    }

    /// The offset that the high watermark of a leader must not pass. If consumers read records that a power failure can take
    /// back, their group would skip the records that get these offsets afterwards.
    pub(super) fn committable_offset(&self) -> i64 {
        if self.log.flush_config().covers_each_append() {
            self.log.durable_offset()
        } else {
            self.log.end_offset()
        }
    }

    /// Advances the high watermark of a leader after a flush, or after a change of `flush.messages`.
    pub(crate) fn commit_flushed(&self) {
        let leadership = self.read_leadership();
        if leadership.is_leader && leadership.is_replicated {
            self.update_high_watermark();
        } else if leadership.is_leader && self.committable_offset() > self.high_watermark() {
            let bytes =
                self.flushes.get().map_or(0, |flushes| flushes.uncommitted_bytes.swap(0, Ordering::AcqRel));
            self.advance_high_watermark(self.committable_offset(), bytes.max(1));
        }
    }

    /// The error of the last flush.
    pub(crate) fn flush_failure(&self) -> Option<Failure> {
        self.flushes.get()?.state.lock().failure.as_deref().cloned()
    }

    /// Whether [`Partition::flushed`] has to wait.
    pub fn awaits_flush(&self, end_offset: i64) -> bool {
        if self.flushes.get().is_none_or(|flushes| end_offset > flushes.required_to.load(Ordering::Acquire)) {
            return false;
        }
        // With one replica, consumers can read each acknowledged record.
        let Leadership { is_leader, is_replicated, .. } = self.leadership();
        let readable = if is_leader && !is_replicated { self.high_watermark() } else { i64::MAX };
        self.log.durable_offset().min(readable) < end_offset.min(self.log.end_offset())
    }

    /// Waits until the records before `end_offset` are flushed, if `flush.messages` requires it.
    ///
    /// # Errors
    /// `KAFKA_STORAGE_ERROR`. `NOT_LEADER_OR_FOLLOWER` if another leader has removed the records.
    pub async fn flushed(&self, end_offset: i64) -> Result<(), Failure> {
        let Some(flushes) = self.flushes.get() else { return Ok(()) };
        let mut has_waited = false;
        loop {
            let finished = flushes.finished.notified();
            if !self.awaits_flush(end_offset) {
                let is_removed = self.log.end_offset() < end_offset;
                return if is_removed { Err(ErrorCode::NOT_LEADER_OR_FOLLOWER.into()) } else { Ok(()) };
            }
            if has_waited && let Some(failure) = self.flush_failure() {
                return Err(failure);
            }
            self.resume_flush();
            finished.await;
            has_waited = true;
        }
    }
}
