//! The partitions that a follower's next Fetch has to read. Partitions add themselves when something has changed, so that a
//! Fetch costs nothing for idle ones.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::fetch_session::TopicKey;

/// The changed partitions of one fetch session.
#[derive(Debug, Default)]
pub(crate) struct ChangedPartitions {
    changed: Mutex<Vec<Arc<SessionEntry>>>,
    /// Notified if the follower must not wait.
    urgent: Notify,
}

/// A partition in the fetch session of a follower.
#[derive(Debug)]
pub(crate) struct SessionEntry {
    pub(crate) topic: TopicKey,
    pub(crate) index: i32,
    session: Weak<ChangedPartitions>,
    is_listed: AtomicBool,
    /// Whether the leader has yet to record the follower's position in this session.
    has_new_position: AtomicBool,
}

impl ChangedPartitions {
    /// Removes all partitions from the list, in the order in which they were added.
    pub(crate) fn take(&self) -> Vec<Arc<SessionEntry>> {
        // The caller is about to read what it was notified of.
        pin!(self.urgent.notified()).enable();
        let changed = std::mem::take(&mut *self.changed.lock());
        for partition in &changed {
            // Before the caller reads the partition: either it sees a concurrent change, or the change adds it again.
            partition.is_listed.swap(false, Ordering::AcqRel);
        }
        changed
    }

    /// Waits for a change that the follower must know at once, such as new records.
    pub(crate) async fn changed(&self) {
        self.urgent.notified().await;
    }
}

impl SessionEntry {
    pub(crate) fn new(topic: TopicKey, index: i32, session: &Arc<ChangedPartitions>) -> Arc<Self> {
        let (is_listed, has_new_position) = Default::default();
        Arc::new(Self { topic, index, session: Arc::downgrade(session), is_listed, has_new_position })
    }

    /// Makes the next read record the follower's position, and with it this session as the one that learns of changes.
    pub(crate) fn add_position(self: &Arc<Self>) {
        self.has_new_position.store(true, Ordering::Release);
        self.add_change(false);
    }

    /// Whether [`Self::add_position`] was called since the last call.
    pub(crate) fn take_position(&self) -> bool {
        self.has_new_position.swap(false, Ordering::AcqRel)
    }

    /// Adds the partition to the list. Call it after the change. An urgent change ends the wait of a Fetch; others, such as
    /// a new high watermark, are sent with the next response. Returns false if the session has ended.
    pub(crate) fn add_change(self: &Arc<Self>, is_urgent: bool) -> bool {
        let Some(session) = self.session.upgrade() else { return false };
        if !self.is_listed.swap(true, Ordering::AcqRel) {
            session.changed.lock().push(Arc::clone(self));
        }
        if is_urgent {
            session.urgent.notify_one();
        }
        true
    }
}
