//! How far this node has got with its part of the restores from a backup.

use std::collections::BTreeMap;

use millrace_protocol::Uuid;
use parking_lot::Mutex;

/// The downloads of this broker, and what hinders them or the controller on this node.
#[derive(Debug, Default)]
pub struct RestoreProgress(Mutex<BTreeMap<RestoreTask, Progress>>);

/// A part of a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RestoreTask {
    /// The controller creates the topics of a cluster.
    Topics,
    /// The download of a partition, by topic id, number and leader epoch.
    Partition(Uuid, i32, i32),
}

#[derive(Debug, Default)]
struct Progress {
    remaining_bytes: u64,
    error: Option<String>,
}

impl RestoreProgress {
    /// What this broker still has to download.
    pub fn remaining_bytes(&self) -> u64 {
        self.0.lock().values().map(|progress| progress.remaining_bytes).sum()
    }

    /// Why the last attempt of some unfinished task has failed.
    pub fn error(&self) -> Option<String> {
        self.0.lock().values().find_map(|progress| progress.error.clone())
    }

    /// Notes what a task still has to download.
    pub fn set_remaining_bytes(&self, task: RestoreTask, bytes: u64) {
        self.0.lock().entry(task).or_default().remaining_bytes = bytes;
    }

    /// As [`RestoreProgress::set_remaining_bytes`], after progress that ends the task's error.
    pub fn advance(&self, task: RestoreTask, remaining_bytes: u64) {
        self.0.lock().insert(task, Progress { remaining_bytes, error: None });
    }

    /// Notes that an attempt has failed. Returns whether the reason is new.
    pub fn set_error(&self, task: RestoreTask, error: &str) -> bool {
        self.0.lock().entry(task).or_default().error.replace(error.to_owned()).as_deref() != Some(error)
    }

    /// Forgets a task that is done, or no longer belongs to this node.
    pub fn remove(&self, task: RestoreTask) {
        self.0.lock().remove(&task);
    }
}
