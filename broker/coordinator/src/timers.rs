//! The timers of a shard.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use crate::consumer::Timeout;

/// The purpose of a timer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum TimerKey {
    /// End of the join phase of a group.
    Join(Arc<str>),
    /// Timeout for the SyncGroups of a generation.
    Sync(Arc<str>),
    /// Session timeout of a member.
    Session(Arc<str>, Arc<str>),
    /// A timeout of a member of a consumer group.
    Consumer(Arc<str>, Arc<str>, Timeout),
    /// Session timeout of a member of a share group.
    ShareSession(Arc<str>, Arc<str>),
    /// The next command of a share group.
    ShareCommand(Arc<str>),
    /// Next check for expired offsets.
    Expiry,
}

/// One deadline per key.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    queue: BTreeSet<(i64, TimerKey)>,
    deadlines_ms: HashMap<TimerKey, i64>,
}

impl Timers {
    /// Sets or moves a deadline.
    pub(crate) fn schedule(&mut self, key: TimerKey, deadline_ms: i64) {
        self.cancel(&key);
        self.deadlines_ms.insert(key.clone(), deadline_ms);
        self.queue.insert((deadline_ms, key));
    }

    pub(crate) fn cancel(&mut self, key: &TimerKey) {
        if let Some((key, deadline_ms)) = self.deadlines_ms.remove_entry(key) {
            self.queue.remove(&(deadline_ms, key));
        }
    }

    pub(crate) fn contains(&self, key: &TimerKey) -> bool {
        self.deadlines_ms.contains_key(key)
    }

    /// The earliest deadline.
    pub(crate) fn next_ms(&self) -> Option<i64> {
        self.queue.first().map(|(deadline_ms, _)| *deadline_ms)
    }

    /// Removes and returns the earliest due timer.
    pub(crate) fn pop_due(&mut self, now_ms: i64) -> Option<TimerKey> {
        if self.next_ms()? > now_ms {
            return None;
        }
        let (_, key) = self.queue.pop_first()?;
        self.deadlines_ms.remove(&key);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_can_be_moved_and_cancelled() {
        let session = |member: &str| TimerKey::Session("g".into(), member.into());
        let mut timers = Timers::default();
        timers.schedule(session("a"), 100);
        timers.schedule(session("b"), 50);
        timers.schedule(session("a"), 10);
        timers.schedule(session("b"), 200);
        assert_eq!(timers.next_ms(), Some(10));
        assert_eq!(timers.pop_due(9), None);
        assert_eq!(timers.pop_due(10), Some(session("a")));
        assert_eq!(timers.next_ms(), Some(200));
        timers.cancel(&session("b"));
        assert_eq!((timers.next_ms(), timers.pop_due(1000)), (None, None));
    }
}
