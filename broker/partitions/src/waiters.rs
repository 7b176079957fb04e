//! Fetches that wait for records (Kafka's `DelayedFetch`). A fetch registers once on all its partitions, and is woken
//! once, when enough bytes have been appended to them.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use millrace_log::Log;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A waiting fetch.
#[derive(Debug)]
pub(crate) struct FetchWaiter {
    /// Bytes that must still be appended; zero or less when the fetch has been woken.
    missing_bytes: AtomicI64,
    /// Whether only records below the last stable offset count.
    read_committed: bool,
    wake: Notify,
}

impl FetchWaiter {
    #[cfg(test)]
    pub(crate) fn new(missing_bytes: i64) -> Arc<Self> {
        Self::with_isolation(missing_bytes, false)
    }

    pub(crate) fn with_isolation(missing_bytes: i64, read_committed: bool) -> Arc<Self> {
        let missing_bytes = AtomicI64::new(missing_bytes.max(1));
        Arc::new(Self { missing_bytes, read_committed, wake: Notify::new() })
    }

    /// Waits until enough bytes have been appended.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Counts appended bytes. Returns whether the fetch is complete.
    fn appended(&self, bytes: i64) -> bool {
        let before = self.missing_bytes.fetch_sub(bytes, Ordering::AcqRel);
        if before > 0 && before <= bytes {
            self.wake.notify_one();
        }
        before <= bytes
    }
}

/// A fetch that waits on one partition.
#[derive(Debug)]
struct Registered {
    waiter: Arc<FetchWaiter>,
    /// For `read_committed`: the last stable offset at the last check, and whether it was below the high watermark.
    stable: Option<(i64, bool)>,
}

impl Registered {
    /// Counts bytes that the high watermark has passed. Returns whether the fetch is complete.
    fn appended(&mut self, log: &Log, bytes: i64) -> bool {
        let Some((before, was_held_back)) = self.stable else { return self.waiter.appended(bytes) };
        let (offset, is_held_back) = *self.stable.insert(stable_offset(log));
        if offset == before && is_held_back {
            return false;
        }
        // A transaction has ended, and its size is unknown.
        self.waiter.appended(if was_held_back && offset > before { i64::MAX } else { bytes })
    }
}

fn stable_offset(log: &Log) -> (i64, bool) {
    let high_watermark = log.high_watermark();
    let offset = log.last_stable_offset();
    (offset, offset < high_watermark)
}

/// The fetches waiting on one partition.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    /// Length of `waiting`, which appends read without the lock.
    count: AtomicUsize,
    waiting: Mutex<Vec<Registered>>,
}

impl Waiters {
    /// Registers a fetch. Afterwards the caller must check the high watermark again, because of appends in between. Both
    /// sides first write and then read, with sequentially consistent accesses, so that no append is missed
    /// (`Log::advance_high_watermark`).
    pub(crate) fn register(&self, log: &Log, waiter: &Arc<FetchWaiter>) {
        let mut waiting = self.waiting.lock();
        let stable = waiter.read_committed.then(|| stable_offset(log));
        waiting.push(Registered { waiter: Arc::clone(waiter), stable });
        self.count.store(waiting.len(), Ordering::SeqCst);
    }

    /// Removes a fetch.
    pub(crate) fn remove(&self, waiter: &Arc<FetchWaiter>) {
        let mut waiting = self.waiting.lock();
        waiting.retain(|other| !Arc::ptr_eq(&other.waiter, waiter));
        self.count.store(waiting.len(), Ordering::SeqCst);
    }

    /// Counts bytes that have become readable. Call it after advancing the high watermark.
    pub(crate) fn appended(&self, log: &Log, bytes: usize) {
        if self.count.load(Ordering::SeqCst) == 0 {
            return;
        }
        let mut waiting = self.waiting.lock();
        waiting.retain_mut(|fetch| !fetch.appended(log, i64::try_from(bytes).unwrap_or(i64::MAX)));
        self.count.store(waiting.len(), Ordering::SeqCst);
    }

    /// Wakes all fetches, because the partition is deleted or its leader has changed. The lock is always taken, so that a
    /// fetch that registers later sees the change.
    pub(crate) fn wake_all(&self) {
        let mut waiting = self.waiting.lock();
        waiting.retain(|fetch| !fetch.waiter.appended(i64::MAX));
        self.count.store(waiting.len(), Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use millrace_log::disk::sim::SimDisk;
    use millrace_log::{AppendOptions, AppendOrigin, FilePool, OpenLog, TopicPartition};
    use millrace_protocol::records::{BatchBuilder, BatchOptions, ProducerState};

    use super::*;

    fn log() -> Log {
        let params = OpenLog {
            partition: TopicPartition::new("t", 0),
            dir: std::path::Path::new("/data/t-0").into(),
            config: Arc::default(),
            recovery_point: 0,
            log_start_offset: 0,
            high_watermark: 0,
            first_dirty_offset: 0,
            clean: false,
            now_ms: 0,
        };
        Log::open(&FilePool::new(Arc::new(SimDisk::new()), 8), params).unwrap()
    }

    #[test]
    fn a_read_committed_fetch_is_woken_by_the_end_of_a_transaction() {
        let (waiters, log) = (Waiters::default(), log());
        let append = |control: bool| {
            let producer = Some(ProducerState { id: 1, epoch: 0, base_sequence: -1 });
            let mut batch = BatchBuilder::new(BatchOptions {
                producer,
                transactional: true,
                control,
                ..Default::default()
            });
            batch.append(0, Some(&[0, 0, 0, 1]), Some(&[0; 6]), &[]);
            let options = AppendOptions { origin: AppendOrigin::Coordinator, leader_epoch: 0, now_ms: 0 };
            let info = log.append(batch.build().unwrap(), &options).unwrap();
            log.advance_high_watermark(info.last_offset + 1);
        };
        let fetch = FetchWaiter::with_isolation(100, true);
        waiters.register(&log, &fetch);
        append(false);
        waiters.appended(&log, 1000);
        assert!(fetch.woken().now_or_never().is_none());
        append(true);
        waiters.appended(&log, 78);
        assert!(fetch.woken().now_or_never().is_some());
    }

    #[test]
    fn a_fetch_is_woken_once_by_bytes_in_any_of_its_partitions() {
        let (one, other, log) = (Waiters::default(), Waiters::default(), log());
        let fetch = FetchWaiter::new(100);
        one.register(&log, &fetch);
        other.register(&log, &fetch);
        one.appended(&log, 60);
        assert!(fetch.woken().now_or_never().is_none());
        other.appended(&log, 60);
        assert!(fetch.woken().now_or_never().is_some());
        one.appended(&log, 60);
        assert!(fetch.woken().now_or_never().is_none(), "woken once");
        assert!(one.waiting.lock().is_empty(), "the next append removes a completed fetch");
    }

    #[test]
    fn a_cancelled_fetch_is_removed() {
        let (waiters, log) = (Waiters::default(), log());
        let fetch = FetchWaiter::new(1);
        waiters.register(&log, &fetch);
        waiters.remove(&fetch);
        assert_eq!(waiters.count.load(Ordering::SeqCst), 0);
    }
}
