//! The background task of a runtime: runs timers when they are due, and follows changes of the metadata.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use millrace_metadata::image::ClusterImage;
use millrace_runtime::clock::steady_ms;
use tokio::sync::{Notify, watch};

use super::coordinator::Coordinator;
use super::{CoordinatorShard, Runtime, load};

/// Maximum time between two checks of the timers.
const SLEEP_MAX: Duration = Duration::from_secs(10);

/// Wakes the background task if a timer is due before the task would wake up.
#[derive(Debug)]
pub(super) struct Wakeup {
    /// When the task will wake up.
    at_ms: AtomicI64,
    notify: Notify,
}

impl Default for Wakeup {
    fn default() -> Self {
        Self { at_ms: AtomicI64::new(i64::MIN), notify: Notify::new() }
    }
}

impl Wakeup {
    /// A timer was set for `deadline_ms`.
    pub(super) fn wake_before(&self, deadline_ms: i64) {
        if deadline_ms < self.at_ms.load(Ordering::SeqCst) {
            self.notify.notify_one();
        }
    }
}

impl<S: CoordinatorShard> Runtime<S> {
    /// Runs until it is cancelled. `changed` is notified of every new image of the metadata.
    pub(in crate::node::coordinators) async fn run<T>(&self, mut changed: watch::Receiver<T>) {
        let mut image = (self.shared.image)();
        loop {
            tokio::select! {
                () = self.sleep() => self.run_due(),
                alive = changed.changed() => {
                    if alive.is_err() {
                        return;
                    }
                    image = self.apply_metadata(&image);
                }
            }
        }
    }

    /// Sleeps until the first timer is due.
    async fn sleep(&self) {
        let mut next_ms = self.next_deadline_ms();
        loop {
            // Set the wake-up time before the last look at the timers, so that no timer is missed in between.
            self.shared.wakeup.at_ms.store(next_ms, Ordering::SeqCst);
            let current_ms = self.next_deadline_ms();
            if current_ms >= next_ms {
                break;
            }
            next_ms = current_ms;
        }
        let wait_ms = u64::try_from(next_ms.saturating_sub(steady_ms())).unwrap_or(0);
        let wait = Duration::from_millis(wait_ms).min(SLEEP_MAX);
        let _woken = tokio::time::timeout(wait, self.shared.wakeup.notify.notified()).await.is_ok();
    }

    fn next_deadline_ms(&self) -> i64 {
        let table = self.table.load();
        let coordinators = table.iter().flat_map(|table| &table.coordinators);
        coordinators.map(|coordinator| coordinator.next_deadline_ms()).min().unwrap_or(i64::MAX)
    }

    fn run_due(&self) {
        let now_ms = steady_ms();
        let due = self.coordinators().into_iter().filter(|each| each.next_deadline_ms() <= now_ms);
        due.for_each(|coordinator| coordinator.run_due());
    }

    /// Applies the changes since `previous`. Returns the newest image.
    fn apply_metadata(&self, previous: &ClusterImage) -> Arc<ClusterImage> {
        let image = (self.shared.image)();
        self.update_table();
        let mut changed = self.coordinators();
        changed.retain(|coordinator| coordinator.apply_leadership());
        load::load_all(changed);
        // Groups follow an undelete, and scheduled jobs must do so while the metadata still has the note of its restore.
        let has_undeleted = image.has_undeleted_since(previous)
            || image.restored_topics().any(|id| previous.topics.by_id(id).is_none());
        if has_undeleted || image.topics.has_deleted_topics_since(&previous.topics) {
            self.coordinators().iter().for_each(Coordinator::on_topics_deleted);
        }
        image
    }
}
