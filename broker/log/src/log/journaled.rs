//! A log's part in the [`Journal`](crate::Journal). Its entries have a random token, and replay applies them only while the
//! log has the marker of that token: the empty file `TOKEN.index.deleted`. Meanwhile the active segment only grows.
//!
//! Each program that opens the log removes files with that suffix, also Kafka. So no entry is ever written over other records.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::MutexGuard;

use super::{Log, Writer};
use crate::LogError;
use crate::disk::{Disk, OpenMode};
use crate::files::remove_if_exists;
use crate::journal::Pace;
use crate::names::{FileKind, Stage, parse_segment_file, segment_file};
use crate::segment::Segment;

/// Tokens are above the base offsets that real segments reach, and below the largest one.
const TOKENS: Range<i64> = 1 << 62..i64::MAX;

/// The state of a log's marker, with its token. Only the holder of the `writer` lock creates or removes the file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Marker {
    #[default]
    None,
    /// The file may exist, and may not be durable.
    Created(i64),
    Durable(i64),
    /// The segment is synced, and the file may have been removed.
    Obsolete(i64),
}

/// The end of an active segment that is not durable yet.
#[derive(Debug)]
pub(crate) struct NewBytes {
    /// `None` if the log has not joined the journal.
    pub(crate) token: Option<i64>,
    pub(crate) segment: Arc<Segment>,
    pub(crate) positions: Range<u64>,
    pub(crate) end_offset: i64,
    generation: u64,
}

impl NewBytes {
    pub(crate) fn len(&self) -> u64 {
        self.positions.end - self.positions.start
    }

    /// Returns whether `copy` has the bytes. If not, a flush of the log finds the cause.
    pub(crate) fn read(&self, copy: &mut [u8]) -> bool {
        let file = self.segment.log_file();
        let read = file.raw_reader().ok().and_then(|reader| reader.read_at(copy, self.positions.start).ok());
        read == Some(copy.len()) && !file.has_lost_pages.load(Ordering::Relaxed)
    }
}

impl Log {
    /// Creates a durable marker, so that the next flushes can use the journal. Blocks on the disk.
    ///
    /// # Errors
    /// [`LogError::Storage`], [`LogError::Offline`], [`LogError::Closed`]. The log then needs [`Log::flush`].
    pub fn join_journal(&self) -> Result<(), LogError> {
        // The log must not move to another directory meanwhile.
        self.flushed.exclude(|| self.create_marker())
    }

    fn create_marker(&self) -> Result<(), LogError> {
        let mut writer = self.writer.lock();
        writer.check_running()?;
        self.leave_journal(&mut writer)?;
        let token = fastrand::i64(TOKENS);
        *self.flushed.marker.lock() = Marker::Created(token);
        let path = marker_path(&self.dir, token);
        self.pool.disk().open(&path, OpenMode::Create).map_err(LogError::storage("create", &path))?;
        drop(writer);

        // This covers the name of the segment too.
        self.sync_dirs().inspect_err(|error| self.stop_after_failed_sync(error))?;
        let mut marker = self.flushed.marker.lock();
        if *marker == Marker::Created(token) {
            *marker = Marker::Durable(token);
        }
        Ok(())
    }

    /// Syncs the active segment, and makes its entries in the journal obsolete. A change of that segment, other than an
    /// append, is complete only after this.
    pub(super) fn leave_journal(&self, writer: &mut Writer) -> Result<(), LogError> {
        let (Marker::Created(token) | Marker::Durable(token) | Marker::Obsolete(token)) =
            *self.flushed.marker.lock()
        else {
            return Ok(());
        };
        let left = writer.active.sync_log().and_then(|()| {
            // Even on a full disk, no outdated copy of the epochs remains.
            self.save_epochs_below(writer.end_offset).or_else(|error| error.is_disk_full().ok_or(error))?;
            *self.flushed.marker.lock() = Marker::Obsolete(token);
            remove_if_exists(self.pool.disk(), &marker_path(&self.dir, token))?;
            writer.active.log_file().sync_dir()
        });
        match &left {
            Ok(()) => *self.flushed.marker.lock() = Marker::None,
            Err(error) if error.is_failed_sync() => writer.stop(error),
            Err(_) => {}
        }
        left
    }

    /// Makes the entries of records before `end_offset` needless. A full disk may have no room for the leader epochs, which a
    /// flush saves, so the log then leaves the journal.
    pub(crate) fn checkpoint(&self, end_offset: i64) -> Result<(), LogError> {
        match self.flush(end_offset) {
            Err(error) if error.is_disk_full() => {
                let mut writer = self.writer.lock();
                writer.check_running().and_then(|()| self.leave_journal(&mut writer))
            }
            flushed => flushed.map(drop),
        }
    }

    /// Removes the marker of a log that is flushed and closed. Nothing depends on that, because its segment does not
    /// change before the next start has removed both the journal and the marker.
    pub(super) fn discard_marker(&self) {
        let marker = std::mem::take(&mut *self.flushed.marker.lock());
        if let Marker::Created(token) | Marker::Durable(token) | Marker::Obsolete(token) = marker {
            let _ = remove_if_exists(self.pool.disk(), &marker_path(&self.dir, token));
        }
    }

    /// Whether the log still relies on the entries with this token.
    pub(crate) fn has_marker(&self, token: i64) -> bool {
        *self.flushed.marker.lock() == Marker::Durable(token)
    }

    pub(crate) fn pace(&self) -> MutexGuard<'_, Pace> {
        self.flushed.pace.lock()
    }

    /// What the journal of `data_dir` would have to copy to make all records durable. `None` if that needs a flush.
    pub(crate) fn new_bytes(&self, data_dir: &Path) -> Option<NewBytes> {
        if !self.flush_config().covers_each_append() || self.has_failed_sync() {
            return None;
        }
        // While the marker is durable, no roll, truncation or move has begun.
        let marker = self.flushed.marker.lock();
        let view = self.view.read();
        let segment = view.segments.last()?;
        let positions = segment.durable_bytes()..segment.size_bytes();
        let suits = self.dir.parent() == Some(data_dir)
            && self.durable_offset() >= segment.base_offset()
            && positions.start <= positions.end;
        suits.then(|| NewBytes {
            token: if let Marker::Durable(token) = *marker { Some(token) } else { None },
            segment: Arc::clone(segment),
            positions,
            end_offset: view.end_offset,
            generation: view.generation,
        })
    }

    /// Counts the bytes as durable, unless the log has changed since they were found. The caller then repeats its flush.
    pub(crate) fn set_journaled(&self, new: &NewBytes) {
        let view = self.view.read();
        if view.generation == new.generation {
            assert!(new.end_offset <= view.end_offset, "{} is beyond the end of the log", new.end_offset);
            self.flushed.raise_durable(&new.segment, new.positions.end, new.end_offset);
        }
    }
}

pub(crate) fn marker_path(dir: &Path, token: i64) -> PathBuf {
    segment_file(dir, token, FileKind::Index, Stage::Deleted)
}

/// Whether the log in `dir`, which is not open, may have entries in the journal.
pub(crate) fn has_any_marker(disk: &dyn Disk, dir: &Path) -> Result<bool, LogError> {
    let entries = disk.list(dir).map_err(LogError::storage("list", dir))?;
    Ok(entries.iter().filter_map(|entry| parse_segment_file(&entry.name)).any(|(token, kind, stage)| {
        TOKENS.contains(&token) && (kind, stage) == (FileKind::Index, Stage::Deleted)
    }))
}
