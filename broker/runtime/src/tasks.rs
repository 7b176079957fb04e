//! Background tasks that are stopped together.

use std::pin::Pin;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// A group of tasks. Clones are handles to the same group.
#[derive(Debug, Clone, Default)]
pub struct Tasks {
    tracker: TaskTracker,
    cancelled: CancellationToken,
}

impl Tasks {
    /// Runs a task until it ends or the group is cancelled.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        // Boxed, because tokio's code is compiled four times for each type of task.
        let task: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(task);
        self.tracker.spawn(self.cancelled.clone().run_until_cancelled_owned(task));
    }

    /// Ends each task when it waits the next time.
    pub fn cancel(&self) {
        self.cancelled.cancel();
    }

    /// Cancels the tasks, and waits until they have ended.
    pub async fn stop(&self) {
        self.cancel();
        self.tracker.close();
        self.tracker.wait().await;
    }
}
