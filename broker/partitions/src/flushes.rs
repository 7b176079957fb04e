//! The schedule for flushes by time (`flush.ms`). A log is in the schedule while it has records to flush; one task
//! flushes all logs. Intervals of 5 s and more are left to the maintenance task, which checks these logs once a second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use millrace_log::Log;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Longer intervals are left to the maintenance task.
const SCHEDULED_BELOW_MS: i64 = 5_000;

#[derive(Debug)]
pub struct ScheduledLog {
    log: Arc<Log>,
    is_scheduled: AtomicBool,
}

#[derive(Debug, Default)]
pub struct FlushSchedule {
    queue: Mutex<Queue>,
    /// Notified when the first deadline changes.
    changed: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    /// Logs by deadline and a unique number.
    due: BTreeMap<(Instant, u64), Arc<ScheduledLog>>,
    next_number: u64,
}

impl ScheduledLog {
    pub(crate) fn new(log: Arc<Log>) -> Arc<Self> {
        Arc::new(Self { log, is_scheduled: AtomicBool::new(false) })
    }

    /// Flushes the log. Blocks on the disk.
    pub fn flush(&self) {
        // Reset before the flush reads the log's end, so that later appends schedule another flush.
        self.is_scheduled.store(false, Ordering::SeqCst);
        if let Err(error) = self.log.flush(i64::MAX) {
            // The log reports a failed sync itself. After other errors, the maintenance task retries within a second.
            tracing::debug!(partition = %self.log.partition(), "flush by time failed: {error}");
        }
    }
}

impl FlushSchedule {
    /// Schedules a flush within `within_ms`, unless there is one.
    pub(crate) fn schedule(&self, log: &Arc<ScheduledLog>, within_ms: i64) {
        if within_ms >= SCHEDULED_BELOW_MS || log.is_scheduled.swap(true, Ordering::SeqCst) {
            return;
        }
        let deadline = Instant::now() + Duration::from_millis(u64::try_from(within_ms).unwrap_or(0));
        let mut queue = self.queue.lock();
        let number = queue.next_number;
        queue.next_number += 1;
        queue.due.insert((deadline, number), Arc::clone(log));
        let is_first = queue.due.first_key_value().is_some_and(|(key, _)| *key == (deadline, number));
        drop(queue);
        if is_first {
            self.changed.notify_one();
        }
    }

    /// Waits until flushes are due, and removes them from the schedule.
    pub async fn due(&self) -> Vec<Arc<ScheduledLog>> {
        loop {
            let now = Instant::now();
            let next = {
                let mut queue = self.queue.lock();
                let later = queue.due.split_off(&(now + Duration::from_nanos(1), 0));
                let due = std::mem::replace(&mut queue.due, later);
                if !due.is_empty() {
                    return due.into_values().collect();
                }
                queue.due.first_key_value().map(|((deadline, _), _)| *deadline)
            };
            match next {
                None => self.changed.notified().await,
                Some(deadline) => {
                    let _changed = tokio::time::timeout_at(deadline, self.changed.notified()).await.is_ok();
                }
            }
        }
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.queue.lock().due.len()
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use bytes::Bytes;
    use millrace_log::disk::sim::SimDisk;
    use millrace_log::{AppendOptions, AppendOrigin, FilePool, LogConfig, OpenLog, TopicPartition};
    use millrace_tests::records::batch;

    use super::*;

    fn open_log(name: &str) -> Arc<ScheduledLog> {
        let pool = FilePool::new(Arc::new(SimDisk::new()), 16);
        let params = OpenLog {
            partition: TopicPartition::new(name, 0),
            dir: PathBuf::from(format!("/data/{name}-0")).into(),
            config: Arc::new(LogConfig::default()),
            recovery_point: 0,
            log_start_offset: 0,
            high_watermark: 0,
            first_dirty_offset: 0,
            clean: false,
            now_ms: 0,
        };
        ScheduledLog::new(Arc::new(Log::open(&pool, params).unwrap()))
    }

    fn append(scheduled: &ScheduledLog) {
        let options = AppendOptions {
            origin: AppendOrigin::Client,
            leader_epoch: 0,
            now_ms: millrace_runtime::clock::now_ms(),
        };
        let records: Bytes = batch(&[b"x"]);
        scheduled.log.append(records, &options).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn flushes_are_due_at_their_deadlines() {
        let flushes = Arc::new(FlushSchedule::default());
        let (slow, quick) = (open_log("slow"), open_log("quick"));
        let started = Instant::now();
        append(&slow);
        flushes.schedule(&slow, 1_000);
        let waiting = tokio::spawn({
            let flushes = Arc::clone(&flushes);
            async move { (flushes.due().await, Instant::now()) }
        });
        tokio::time::advance(Duration::from_millis(50)).await;
        // An earlier deadline wakes the task.
        append(&quick);
        flushes.schedule(&quick, 100);
        append(&quick);
        flushes.schedule(&quick, 100);
        let (due, at) = waiting.await.unwrap();
        assert_eq!((at - started).as_millis().abs_diff(150), 0, "{:?}", at - started);
        assert_eq!(due.len(), 1, "a log is scheduled once");
        due.iter().for_each(|log| log.flush());
        assert_eq!((quick.log.recovery_point(), slow.log.recovery_point()), (2, 0));
        let due = flushes.due().await;
        assert!((started.elapsed().as_millis().abs_diff(1_000)) <= 1, "{:?}", started.elapsed());
        due.iter().for_each(|log| log.flush());
        assert_eq!((slow.log.recovery_point(), flushes.len()), (1, 0), "a flushed log is removed");
        append(&slow);
        flushes.schedule(&slow, 60_000);
        assert_eq!(flushes.len(), 0, "long intervals are not scheduled");
    }
}
