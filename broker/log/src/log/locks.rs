//! Takes the locks that may be held during disk I/O, without delaying the other tasks of the caller's thread, and the
//! locks that precede a change.

use std::time::Duration;

use parking_lot::{MutexGuard, RwLockReadGuard, RwLockWriteGuard};

use super::maintenance::DeletedFiles;
use super::view::View;
use super::{Log, Writer};
use crate::epochs::LeaderEpochs;

/// Longer than an ordinary append holds a lock.
const WAIT_MAX: Duration = Duration::from_micros(500);

impl Log {
    pub(super) fn write_view(&self) -> RwLockWriteGuard<'_, View> {
        let view = self.view.write();
        self.mark_changed();
        view
    }

    /// Waits for the lock and asks a running compaction to stop.
    pub(super) fn lock_maintenance(&self) -> MutexGuard<'_, DeletedFiles> {
        let guard = self.maintenance.lock();
        self.mark_changed();
        guard
    }

    pub(super) fn lock_writer(&self) -> MutexGuard<'_, Writer> {
        self.writer.try_lock_for(WAIT_MAX).unwrap_or_else(|| self.pool.run_blocking(|| self.writer.lock()))
    }

    pub(super) fn read_epochs(&self) -> RwLockReadGuard<'_, LeaderEpochs> {
        self.epochs.try_read_for(WAIT_MAX).unwrap_or_else(|| self.pool.run_blocking(|| self.epochs.read()))
    }

    pub(super) fn write_epochs(&self) -> RwLockWriteGuard<'_, LeaderEpochs> {
        self.epochs.try_write_for(WAIT_MAX).unwrap_or_else(|| self.pool.run_blocking(|| self.epochs.write()))
    }
}
