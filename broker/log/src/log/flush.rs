//! Durability: flushes, and closing a log so that the next start needs no recovery.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use parking_lot::{Condvar, Mutex, RwLockUpgradableReadGuard};

use super::Log;
use super::checksums::SavedChecksums;
use super::journaled::Marker;
use crate::LogError;
use crate::config::FlushConfig;
use crate::error::SYNC;
use crate::files::remove_if_exists;
use crate::identity::sync_topic_id;
use crate::journal::Pace;
use crate::names::{FileKind, Stage, segment_file};
use crate::segment::Segment;

/// What has been flushed, and whether a flush is running. Concurrent callers share one flush.
#[derive(Debug)]
pub(super) struct FlushState {
    running: Mutex<bool>,
    finished: Condvar,
    recovery_point: AtomicI64,
    /// Never below the recovery point. It also counts the journal.
    durable_offset: AtomicI64,
    pub(super) marker: Mutex<Marker>,
    pub(super) pace: Mutex<Pace>,
    /// The highest recovery point that the checkpoint may have, although the log has become shorter since.
    checkpoint_max: AtomicI64,
    last_flush_ms: AtomicI64,
    /// Files were created since the partition's directory was last synced.
    has_new_files: AtomicBool,
    /// Nothing was flushed yet, so the topic id and the parent of the partition's directory must be synced as well.
    is_new_dir: AtomicBool,
    /// From [`NewDirs::add`](crate::new_dirs::NewDirs::add).
    dir_number: u32,
    /// A sync failed: see [`LogError::is_failed_sync`].
    has_failed: AtomicBool,
    pub(super) checksums: Mutex<SavedChecksums>,
}

impl FlushState {
    pub(super) fn new(
        recovery_point: i64,
        checkpoint: i64,
        is_new_dir: bool,
        dir_number: u32,
        now_ms: i64,
    ) -> Self {
        Self {
            running: Mutex::new(false),
            finished: Condvar::new(),
            recovery_point: AtomicI64::new(recovery_point),
            durable_offset: AtomicI64::new(recovery_point),
            marker: Mutex::default(),
            pace: Mutex::default(),
            checkpoint_max: AtomicI64::new(checkpoint),
            last_flush_ms: AtomicI64::new(now_ms),
            has_new_files: AtomicBool::new(true),
            is_new_dir: AtomicBool::new(is_new_dir || recovery_point == 0),
            dir_number,
            has_failed: AtomicBool::new(false),
            checksums: Mutex::default(),
        }
    }

    pub(super) fn recovery_point(&self) -> i64 {
        self.recovery_point.load(Ordering::Acquire)
    }

    pub(super) fn durable_offset(&self) -> i64 {
        self.durable_offset.load(Ordering::Acquire)
    }

    /// The records before `offset` are durable, and end at `position` of `segment`. The caller holds the lock of the view, and has
    /// compared its generation.
    pub(super) fn raise_durable(&self, segment: &Segment, position: u64, offset: i64) {
        segment.raise_durable_bytes(position);
        self.durable_offset.fetch_max(offset, Ordering::AcqRel);
    }

    /// Lowers the recovery point and the durable offset after a truncation.
    pub(super) fn truncate(&self, offset: i64) {
        let before = self.recovery_point.fetch_min(offset, Ordering::AcqRel);
        self.checkpoint_max.fetch_max(before, Ordering::AcqRel);
        self.durable_offset.fetch_min(offset, Ordering::AcqRel);
    }

    /// The recovery point, if that in the checkpoint may be higher.
    pub(super) fn lowered_recovery_point(&self) -> Option<i64> {
        Some(self.recovery_point()).filter(|offset| *offset < self.checkpoint_max.load(Ordering::Acquire))
    }

    /// Runs `work` while no flush does.
    pub(super) fn exclude<T>(&self, work: impl FnOnce() -> T) -> T {
        let mut running = self.running.lock();
        self.finished.wait_while(&mut running, |running| *running);
        work()
    }

    pub(super) fn file_created(&self) {
        self.has_new_files.store(true, Ordering::Release);
    }
}

impl Log {
    /// When the owner of the log must flush it.
    #[must_use]
    pub fn flush_config(&self) -> FlushConfig {
        self.config.read().flush
    }

    /// Syncs all records below `up_to` in their segments, and returns the new recovery point. Blocks on the disk. Concurrent
    /// calls share one flush.
    ///
    /// # Errors
    /// [`LogError::Storage`]. After a failed sync the log is offline, because the system may have dropped the data.
    /// After other errors the next flush tries again. [`LogError::Closed`].
    pub fn flush(&self, up_to: i64) -> Result<i64, LogError> {
        let closed = || self.stopped().filter(|error| matches!(error, LogError::Closed));
        if let Some(closed) = closed() {
            return Err(closed);
        }
        // If the log was deleted during the flush, missing files are not an error of the disk.
        self.flush_to(up_to).map_err(|error| closed().unwrap_or(error))
    }

    fn flush_to(&self, up_to: i64) -> Result<i64, LogError> {
        let up_to = up_to.min(self.end_offset());
        let mut running = self.flushed.running.lock();
        loop {
            let recovery_point = self.flushed.recovery_point();
            if recovery_point >= up_to {
                return Ok(recovery_point);
            }
            if !*running {
                break;
            }
            self.flushed.finished.wait(&mut running);
        }
        if self.has_failed_sync() {
            drop(running);
            return Err(self
                .stopped()
                .unwrap_or_else(|| LogError::Offline("an earlier sync failed".to_owned())));
        }
        *running = true;
        drop(running);
        let result = self.flush_all().inspect_err(|error| self.stop_after_failed_sync(error));
        *self.flushed.running.lock() = false;
        self.flushed.finished.notify_all();
        self.mark_changed();
        result
    }

    /// Whether no flush can succeed before the next start.
    pub(crate) fn has_failed_sync(&self) -> bool {
        self.flushed.has_failed.load(Ordering::Acquire)
    }

    pub(super) fn stop_after_failed_sync(&self, error: &LogError) {
        if error.is_failed_sync() {
            tracing::error!(partition = %self.partition, %error, "flush failed, log is offline");
            self.flushed.has_failed.store(true, Ordering::Release);
            self.writer.lock().stop(error);
        }
    }

    fn flush_all(&self) -> Result<i64, LogError> {
        let from = self.flushed.recovery_point();
        let view = self.view.read();
        let segments = view.segments[view.segment_at(from)..].to_vec();
        let active = &segments[segments.len() - 1];
        let (end_offset, end_position, generation) = (view.end_offset, active.size_bytes(), view.generation);
        drop(view);
        if !self.flush_config().covers_each_append() {
            // After reading the end offset, so that only records above it add padding again. Their flush then makes its
            // removal durable, and no inactive segment below the recovery point has any.
            self.stop_padding(active)?;
        }
        // After reading the end offset, so that the epochs of all records below it are known.
        self.save_epochs_below(end_offset)?;
        for (at, segment) in segments.iter().enumerate() {
            let is_active = at + 1 == segments.len();
            // Recovery does not rebuild the indexes of segments below the recovery point.
            let synced =
                segment.sync_log().and_then(|()| if is_active { Ok(()) } else { segment.sync_indexes() });
            match synced {
                // Retention or compaction has removed the segment.
                Err(LogError::Storage { kind: std::io::ErrorKind::NotFound, .. })
                    if !self.view.read().segments.iter().any(|live| Arc::ptr_eq(live, segment)) => {}
                synced => synced?,
            }
        }
        if self.flushed.has_new_files.swap(false, Ordering::AcqRel) {
            self.sync_dirs().inspect_err(|_| self.flushed.file_created())?;
        }
        // The log may have been truncated below `end_offset` during the flush. The lock keeps a truncation from doing so now.
        let view = self.view.read();
        if view.generation == generation {
            self.flushed.raise_durable(active, end_position, end_offset);
            self.flushed.recovery_point.fetch_max(end_offset, Ordering::AcqRel);
        }
        Ok(self.flushed.recovery_point())
    }

    /// Fetches read the epochs meanwhile, so that they do not wait for the first flush after an election.
    pub(super) fn save_epochs_below(&self, end_offset: i64) -> Result<(), LogError> {
        let epochs = self.epochs.upgradable_read();
        if epochs.is_durable_below(end_offset) {
            return Ok(());
        }
        let mut saved = epochs.clone();
        let result = saved.save_below(self.pool.disk(), &self.dir, end_offset);
        *RwLockUpgradableReadGuard::upgrade(epochs) = saved;
        result
    }

    pub(super) fn sync_dirs(&self) -> Result<(), LogError> {
        let (disk, is_new) = (self.pool.disk(), self.flushed.is_new_dir.load(Ordering::Acquire));
        if is_new && self.topic_id().is_some() {
            sync_topic_id(disk, &self.dir)?;
        }
        disk.sync_dir(&self.dir).map_err(LogError::storage(SYNC, &self.dir))?;
        if let Some(data_dir) = self.dir.parent().filter(|_| is_new) {
            let synced = self.pool.new_dirs.sync(disk, data_dir, self.flushed.dir_number);
            synced.map_err(LogError::storage(SYNC, data_dir))?;
        }
        self.flushed.is_new_dir.store(false, Ordering::Release);
        Ok(())
    }

    /// Removes the padding of a segment that is, or just was, the active one.
    pub(super) fn stop_padding(&self, segment: &Segment) -> Result<(), LogError> {
        segment.pause_padding();
        if !segment.is_padded() {
            return Ok(());
        }
        let writer = self.writer.lock();
        // The file may belong to another log by now. Otherwise the next start recovers it.
        if writer.stopped.is_some() { Ok(()) } else { writer.active.remove_padding() }
    }

    /// Syncs a segment that a roll has completed, if its records may be flushed before the next flush begins. That flush and
    /// recovery would then both skip the segment, although its indexes and the removal of its padding are not durable.
    pub(super) fn sync_rolled(&self, segment: &Segment, end_offset: i64) -> Result<(), LogError> {
        let is_flushed = self.flush_config().covers_each_append() || self.recovery_point() >= end_offset;
        if !is_flushed || segment.size_bytes() == 0 {
            return Ok(());
        }
        segment.sync_log().and_then(|()| segment.sync_indexes())
    }

    /// Flushes if `flush.ms` has passed since the last flush and there is something to flush. Returns whether it
    /// did.
    ///
    /// # Errors
    /// As [`Log::flush`].
    pub fn flush_if_due(&self, now_ms: i64) -> Result<bool, LogError> {
        let is_dirty = self.durable_offset() < self.end_offset();
        if is_dirty {
            let flush_ms = self.config().flush.ms;
            let waited_ms = now_ms.saturating_sub(self.flushed.last_flush_ms.load(Ordering::Relaxed));
            if flush_ms == i64::MAX {
                return Ok(false);
            }
            // The time is negative if the clock was set back. Flushes must not stop then.
            if (0..flush_ms).contains(&waited_ms) {
                self.mark_changed();
                return Ok(false);
            }
            self.flush(i64::MAX)?;
        }
        self.flushed.last_flush_ms.store(now_ms, Ordering::Relaxed);
        Ok(is_dirty)
    }

    /// Flushes all segments but the active one, so that recovery does not read them. Kafka does the same in the
    /// background when it starts a new segment.
    ///
    /// # Errors
    /// As [`Log::flush`].
    pub fn flush_inactive_segments(&self) -> Result<(), LogError> {
        self.flush(self.active_segment_offset()).map(drop)
    }

    /// Flushes everything, completes the indexes and writes a producer snapshot, so that [`Log::open`] with `clean`
    /// needs no recovery. Appends are rejected from now on.
    ///
    /// # Errors
    /// [`LogError::Storage`] or [`LogError::Offline`]: the next start must recover the log.
    pub fn close(&self) -> Result<(), LogError> {
        let _maintenance = self.lock_maintenance();
        let mut writer = self.writer.lock();
        match writer.stopped.as_deref() {
            Some(LogError::Closed) => return Ok(()),
            Some(error) => return Err(error.clone()),
            None => writer.active.remove_padding().inspect_err(|error| writer.stop(error))?,
        }
        writer.stopped = Some(Box::new(LogError::Closed));
        drop(writer);
        let completed = self.complete_files().and_then(|()| self.save_remote_range());
        completed.and_then(|()| self.list_segments(|_| true)).inspect_err(|error| {
            self.writer.lock().stopped = Some(Box::new(LogError::Offline(error.to_string())));
        })?;
        self.save_checksums(true);
        self.discard_marker();
        self.release_files();
        Ok(())
    }

    fn complete_files(&self) -> Result<(), LogError> {
        let mut writer = self.writer.lock();
        let (active, end_offset) = (Arc::clone(&writer.active), writer.end_offset);
        let is_dirty = writer.has_appended || self.flushed.recovery_point() < end_offset;
        if is_dirty {
            active.complete_indexes()?;
        }
        // Also without producers: a start without a snapshot reads the batches, because the snapshots may be lost.
        let previous = writer.snapshot_offset;
        if previous < end_offset && (end_offset > self.first_segment_offset() || !writer.producers.is_empty())
        {
            self.take_snapshot(&mut writer, end_offset)?;
            if previous > active.base_offset() {
                // That of the previous shutdown.
                remove_if_exists(
                    self.pool.disk(),
                    &segment_file(&self.dir, previous, FileKind::Snapshot, Stage::Live),
                )?;
            }
        }
        drop(writer);
        if is_dirty {
            self.flush_to(i64::MAX)?;
            active.sync_indexes()?;
        }
        self.epochs.write().save_below(self.pool.disk(), &self.dir, end_offset)
    }

    /// Rejects appends from now on and closes the files, because the directory will be deleted.
    pub(crate) fn close_for_deletion(&self) {
        let _maintenance = self.lock_maintenance();
        self.writer.lock().stopped = Some(Box::new(LogError::Closed));
        // No checkpoint waits for this log. The file stays, because a power failure may undo the deletion.
        *self.flushed.marker.lock() = Marker::None;
        self.release_files();
    }

    /// Sets the directory in which readers open files. Those of an abandoned log must not open the files of a new log in
    /// the old directory.
    pub(crate) fn update_dir(&self, dir: &Arc<Path>) {
        let segments = self.view.read().segments.clone();
        segments.iter().for_each(|segment| segment.update_dir(dir));
    }

    pub(crate) fn release_files(&self) {
        let segments = self.view.read().segments.clone();
        segments.iter().for_each(|segment| segment.close_files());
    }
}
