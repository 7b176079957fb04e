//! The logs that the next maintenance visits. A log adds itself when it changes or has work left, so that idle logs cost nothing.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;

use crate::Log;

/// The changed logs of one [`LogManager`](crate::LogManager). Each is listed at most once.
#[derive(Debug, Default)]
pub(crate) struct ChangedLogs {
    logs: Mutex<Vec<Weak<Log>>>,
    includes_all: AtomicBool,
    /// See [`LogManager::damage_reports`](crate::LogManager::damage_reports).
    pub(crate) damage_reports: AtomicU64,
}

/// The entry of a log in [`ChangedLogs`].
#[derive(Debug, Default)]
pub(crate) struct ChangeEntry {
    /// Empty unless a manager maintains the log.
    log: OnceLock<Weak<Log>>,
    is_listed: AtomicBool,
}

impl ChangedLogs {
    /// Lists a log that was just opened, and again after each change.
    pub(crate) fn track(&self, log: &Arc<Log>) {
        log.change_entry.log.get_or_init(|| Arc::downgrade(log));
        self.add(&log.change_entry);
    }

    pub(crate) fn add(&self, entry: &ChangeEntry) {
        if let Some(log) = entry.log.get()
            && !entry.is_listed.swap(true, Ordering::AcqRel)
        {
            self.logs.lock().push(Weak::clone(log));
        }
    }

    /// Makes the next maintenance visit all logs.
    pub(crate) fn add_all(&self) {
        self.includes_all.store(true, Ordering::Release);
    }

    /// Empties the list. Returns `None` if all logs need a visit.
    pub(crate) fn take(&self) -> Option<Vec<Arc<Log>>> {
        let listed = std::mem::take(&mut *self.logs.lock());
        let logs: Vec<_> = listed.iter().filter_map(Weak::upgrade).collect();
        for log in &logs {
            // Either the caller sees a concurrent change, or the change lists the log again.
            log.change_entry.is_listed.swap(false, Ordering::AcqRel);
        }
        (!self.includes_all.swap(false, Ordering::AcqRel)).then_some(logs)
    }
}
