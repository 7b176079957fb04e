//! The damaged records of a replicated log: how they are found, and what is kept of them. Reads fail there until
//! [`Repair`](super::Repair) has replaced them, so that no reader skips them.

use std::io::IoSlice;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, Ordering};

use parking_lot::Mutex;

use super::Log;
use super::segment_list::SegmentList;
use crate::LogError;
use crate::disk::{Disk, OpenMode};
use crate::files::LogFile;
use crate::scan::FULL_WINDOW_BYTES;
use crate::segment::Segment;
use crate::verify::{Cursor, Damage, Verified, Verifier};

/// The suffix of files with records that were removed although they may have been acknowledged.
pub(super) const REMOVED_SUFFIX: &str = ".removed";
/// Limits for these files in the directory of a partition.
const REMOVED_FILES_MAX: usize = 4;
const REMOVED_BYTES_MAX: u64 = 256 << 20;

/// What a log needs only if other brokers have copies of it.
#[derive(Debug)]
pub(super) struct ReplicaState {
    is_replicated: AtomicBool,
    /// False if no segment is damaged.
    may_be_damaged: AtomicBool,
    /// A segment waits for [`Log::check_failed_reads`].
    has_failed_read: AtomicBool,
    /// -1 unless the log is outdated.
    outdated_to: AtomicI64,
    /// A repair has replaced transactions, so the `.txnindex` files must be rebuilt.
    pub(super) has_stale_transactions: AtomicBool,
    /// Boxed, because few logs have it.
    pub(super) led: Mutex<Option<Box<(i64, i32)>>>,
    /// The directory did not exist when the log was opened.
    is_new: bool,
    pub(super) is_incomplete: AtomicBool,
    /// See [`Log::lost_end`].
    pub(super) lost_end: Option<i64>,
    cleaned_elsewhere: AtomicI64,
    /// [`SegmentList::checksum`] of the file.
    pub(super) list_checksum: AtomicU32,
}

impl ReplicaState {
    pub(super) fn new(is_replicated: bool, is_new: bool, list: &SegmentList) -> Self {
        Self {
            is_replicated: AtomicBool::new(is_replicated),
            may_be_damaged: AtomicBool::new(is_replicated),
            has_failed_read: AtomicBool::new(false),
            outdated_to: AtomicI64::new(list.outdated_to.filter(|_| is_replicated).unwrap_or(-1)),
            has_stale_transactions: AtomicBool::new(list.has_stale_transactions),
            led: Mutex::new(list.led.map(Box::new)),
            is_new,
            is_incomplete: AtomicBool::new(list.is_incomplete),
            lost_end: None,
            cleaned_elsewhere: AtomicI64::new(list.cleaned_to.unwrap_or(0)),
            list_checksum: AtomicU32::new(list.checksum()),
        }
    }
}

/// The result of [`Log::verify`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScanProgress {
    /// Where the next call continues.
    pub next_offset: i64,
    /// How much was read.
    pub bytes: u64,
}

impl Log {
    /// Whether other brokers have copies of this log, from which damage can be repaired.
    #[must_use]
    pub fn is_replicated(&self) -> bool {
        self.replica.is_replicated.load(Ordering::Acquire)
    }

    /// Sets [`Log::is_replicated`]. A change resets [`Log::replicated_offset`].
    pub fn set_replicated(&self, is_replicated: bool) {
        if self.replica.is_replicated.swap(is_replicated, Ordering::AcqRel) != is_replicated {
            self.set_replicated_offset(if is_replicated { 0 } else { i64::MAX });
            self.mark_changed();
        }
    }

    /// Whether the log was created by this process and has no records, as after a disk was replaced.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.replica.is_new && self.end_offset() == 0
    }

    /// Whether the log may lack records that this replica has acknowledged.
    #[must_use]
    pub fn is_incomplete(&self) -> bool {
        self.is_new() || self.replica.is_incomplete.load(Ordering::Acquire)
    }

    /// The offset that the log had reached according to the checkpoints, if it ended before that when it was opened.
    pub(crate) fn lost_end(&self) -> Option<i64> {
        self.replica.lost_end
    }

    /// Sets [`Log::is_incomplete`]. [`Log::update_segment_list`] saves it.
    pub fn set_incomplete(&self, is_incomplete: bool) {
        if self.replica.is_incomplete.swap(is_incomplete, Ordering::AcqRel) != is_incomplete {
            self.mark_changed();
        }
    }

    /// The offset before which this log may have been copied from one whose tombstones were removed.
    #[must_use]
    pub fn cleaned_elsewhere(&self) -> i64 {
        self.replica.cleaned_elsewhere.load(Ordering::Acquire)
    }

    /// Raises [`Log::cleaned_elsewhere`]. [`Log::update_segment_list`] saves it.
    pub fn raise_cleaned_elsewhere(&self, offset: i64) {
        let offset = offset.min(self.end_offset());
        if self.replica.cleaned_elsewhere.fetch_max(offset, Ordering::AcqRel) < offset {
            self.mark_changed();
        }
    }

    /// Lets compaction read the records from `offset` on again: they will come from a replica that may not have compacted
    /// them. The list of segments must be written before they do. Returns whether anything has changed.
    pub(super) fn lower_first_dirty_offset(&self, offset: i64) -> bool {
        let is_lower = offset < self.first_dirty_offset();
        if is_lower {
            self.maintenance.set_first_dirty_offset(offset);
            self.mark_changed();
        }
        is_lower
    }

    /// The offsets whose records are known to be damaged or missing, in ascending order.
    #[must_use]
    pub fn damaged_offsets(&self) -> Vec<Range<i64>> {
        self.damage().into_iter().map(|(_, damage)| damage.offsets).collect()
    }

    /// Whether records are damaged, missing or outdated, or could not be read.
    #[must_use]
    pub fn needs_repair(&self) -> bool {
        self.outdated_to().is_some() || self.has_failed_read() || !self.damage().is_empty()
    }

    /// Call this after each change that can make [`Log::needs_repair`] true.
    fn report_damage(&self) {
        self.pool.changed.damage_reports.fetch_add(1, Ordering::AcqRel);
        self.mark_changed();
    }

    /// The damage after the start of the log.
    pub(super) fn damage(&self) -> Vec<(Arc<Segment>, Damage)> {
        if !self.replica.may_be_damaged.load(Ordering::Acquire) {
            return Vec::new();
        }
        // Damage is added under the write lock.
        let view = self.view.read();
        let all = view
            .segments
            .iter()
            .flat_map(|it| it.damage().into_iter().map(|damage| (Arc::clone(it), damage)));
        let found: Vec<_> = all.filter(|(_, damage)| damage.offsets.end > view.start_offset).collect();
        self.replica.may_be_damaged.store(!found.is_empty(), Ordering::Release);
        found
    }

    /// Records that the log may have values whose tombstones other replicas have removed, or the reverse. Compaction stops until
    /// all records before `end_offset` are replaced with those of one other replica.
    pub fn mark_outdated(&self, end_offset: i64) {
        self.replica.outdated_to.fetch_max(end_offset, Ordering::AcqRel);
        self.report_damage();
    }

    /// The end of the records that [`Log::mark_outdated`] has marked, if there are any.
    #[must_use]
    pub fn outdated_to(&self) -> Option<i64> {
        Some(self.replica.outdated_to.load(Ordering::Acquire)).filter(|offset| *offset >= 0)
    }

    /// Ends [`Log::mark_outdated`], because the records are replaced, or other replicas are to copy them.
    pub fn clear_outdated(&self) {
        self.replica.outdated_to.store(-1, Ordering::Release);
        self.mark_changed();
    }

    /// Forgets what is known about the records from `offset` on.
    pub(super) fn truncate_replica_state(&self, offset: i64) {
        self.replica.led.lock().take_if(|led| led.0 > offset);
        self.replica.outdated_to.fetch_min(offset, Ordering::AcqRel);
        self.replica.cleaned_elsewhere.fetch_min(offset.max(0), Ordering::AcqRel);
        self.lower_first_dirty_offset(offset.max(0));
    }

    /// Verifies about `max_bytes` of batches from `offset` on, within one segment, and records their damage. Blocks on the
    /// disk. A segment that cannot be read is left to [`Log::check_failed_reads`].
    ///
    /// # Errors
    /// [`LogError::Storage`].
    pub fn verify(&self, offset: i64, max_bytes: u64) -> Result<ScanProgress, LogError> {
        match self.verify_batches(offset, max_bytes) {
            Err(error) if self.note_failed_read(&error) => {
                let view = self.view.read();
                let next = view.segments.get(view.segment_at(offset) + 1);
                let next_offset = next.map_or(view.end_offset, |next| next.base_offset());
                Ok(ScanProgress { next_offset, bytes: 0 })
            }
            verified => verified,
        }
    }

    fn verify_batches(&self, offset: i64, max_bytes: u64) -> Result<ScanProgress, LogError> {
        let (segment, end_offset, size, generation) = {
            let view = self.view.read();
            let at = view.segment_at(offset);
            let end_offset = view.segments.get(at + 1).map_or(view.end_offset, |next| next.base_offset());
            (Arc::clone(&view.segments[at]), end_offset, view.segments[at].size_bytes(), view.generation)
        };
        let end = Cursor {
            position: size,
            offset: end_offset,
            epoch: self.epoch_at(end_offset).max(self.latest_epoch()),
        };
        let mut start = segment.cursor_before(offset, size)?;
        start.epoch = self.epoch_at(start.offset - 1);
        let epochs = self.epochs.read().clone();
        let mut verifier = Verifier::new(&segment, start, end)?.with_epochs(Some(&epochs));
        // The batches before the offset do not count.
        let mut from = start.position;
        while verifier.cursor().position - from < max_bytes.max(1) {
            match verifier.next()? {
                Some(Verified::Intact(..)) => {}
                Some(Verified::Damaged(damage)) => self.add_damage(&segment, damage, generation),
                None => return Ok(ScanProgress { next_offset: end_offset, bytes: size - start.position }),
            }
            if verifier.cursor().offset <= offset {
                from = verifier.cursor().position;
            }
        }
        let Cursor { position, offset: next_offset, .. } = verifier.cursor();
        Ok(ScanProgress { next_offset, bytes: position - start.position })
    }

    /// Whether [`Log::check_failed_reads`] has work to do.
    #[must_use]
    pub fn has_failed_read(&self) -> bool {
        self.replica.has_failed_read.load(Ordering::Acquire)
    }

    /// Returns whether `error` is a failed read of records that other replicas can replace. Their segment is then checked.
    pub(crate) fn note_failed_read(&self, error: &LogError) -> bool {
        let Some(path) = error.failed_read().filter(|_| self.is_replicated()) else { return false };
        let segments = self.view.read().segments.clone();
        let mut files = segments.iter().map(|segment| segment.log_file());
        let file = files.find(|file| file.path() == path && !file.has_lost_pages.load(Ordering::Relaxed));
        file.inspect(|file| self.await_check(file)).is_some()
    }

    pub(super) fn await_check(&self, file: &LogFile) {
        file.has_failed_read.store(true, Ordering::SeqCst);
        self.replica.has_failed_read.store(true, Ordering::SeqCst);
        self.report_damage();
    }

    /// Reads the segments in which a read has failed, and records the batches in unreadable sectors as damage. Until then, reads
    /// of these segments fail. Blocks on the disk.
    ///
    /// # Errors
    /// [`LogError::Storage`] if more than a few sectors are affected.
    pub fn check_failed_reads(&self) -> Result<(), LogError> {
        let next = || {
            let view = self.view.read();
            let failed = view.segments.iter().find(|it| it.log_file().has_failed_read.load(Ordering::SeqCst));
            failed.map(|segment| (Arc::clone(segment), view.generation))
        };
        for _ in 0..self.segment_count() {
            let Some((segment, generation)) = next() else { break };
            self.check_segment(&segment, generation)?;
        }
        self.replica.has_failed_read.store(false, Ordering::SeqCst);
        self.replica.has_failed_read.fetch_or(next().is_some(), Ordering::SeqCst);
        Ok(())
    }

    fn check_segment(&self, segment: &Arc<Segment>, generation: u64) -> Result<(), LogError> {
        let file = segment.log_file();
        let found = file.find_unreadable(segment.size_bytes());
        // Ends a compaction, which would give the filler a checksum.
        let maintenance = self.lock_maintenance();
        let is_current = {
            let view = self.view.read();
            view.generation == generation && view.segments.iter().any(|it| Arc::ptr_eq(it, segment))
        };
        if !is_current {
            return Ok(());
        }
        let (blocks, known) = (found?, file.unreadable());
        let bytes = blocks.iter().map(|block| block.end - block.start).sum::<u64>();
        tracing::warn!(path = %file.path().display(), unreadable_bytes = bytes, "checked a segment after a failed read");
        if blocks != known {
            for Damage { offsets, bytes } in segment.damage() {
                if known.iter().any(|block| block.start < bytes.end && bytes.start < block.end) {
                    segment.remove_damage(offsets);
                }
            }
            file.set_unreadable(blocks);
        }
        drop(maintenance);
        self.verify_batches(segment.base_offset(), u64::MAX)?;
        file.has_failed_read.store(false, Ordering::SeqCst);
        Ok(())
    }

    fn add_damage(&self, segment: &Segment, damage: Damage, generation: u64) {
        let view = self.write_view();
        // A truncation or a repair has changed the file meanwhile.
        if view.generation != generation {
            return;
        }
        self.replica.may_be_damaged.store(true, Ordering::Release);
        let is_new = segment.add_damage(damage.clone());
        drop(view);
        self.report_damage();
        if is_new {
            log_damage(segment, &damage);
        }
    }

    /// Copies the committed records from `offset` on to a file beside the segments, before a truncation removes them.
    pub fn keep_aside_from(&self, offset: i64) {
        let segments = {
            let view = self.view.read();
            view.segments[view.segment_at(offset)..].to_vec()
        };
        let parts = segments.iter().map(|segment| {
            let size = segment.size_bytes();
            (&**segment, segment.locate(offset, size).map_or(0, |found| found.unwrap_or(size))..size)
        });
        keep_aside(self.pool.disk(), &self.dir, offset, &parts.collect::<Vec<_>>());
    }
}

/// Copies parts of segments to a file, as far as the limits and the free space allow, and logs the result.
pub(super) fn keep_aside(disk: &dyn Disk, dir: &Path, offset: i64, parts: &[(&Segment, Range<u64>)]) {
    let path = dir.join(format!("{offset:020}{REMOVED_SUFFIX}"));
    let copy = || {
        let files = disk.list(dir)?.into_iter().filter(|entry| entry.name.ends_with(REMOVED_SUFFIX));
        let limit = REMOVED_BYTES_MAX.min(disk.space(dir)?.free_bytes / 4);
        if files.count() >= REMOVED_FILES_MAX || disk.stat(&path).is_ok() {
            return Err(std::io::Error::other("earlier files of this kind must be deleted first"));
        }
        let (file, mut written) = (disk.open(&path, OpenMode::Truncate)?, 0);
        for (segment, bytes) in parts {
            let bytes = bytes.start..bytes.end.min(bytes.start + limit - written);
            let copied = read_chunks(segment, bytes, |chunk| {
                file.write_all_at(&mut [IoSlice::new(chunk)], written)
                    .map_err(LogError::storage("write", &path))?;
                written += chunk.len() as u64;
                Ok(())
            });
            copied.map_err(std::io::Error::other)?;
        }
        file.sync_data().map(|()| written)
    };
    if parts.iter().any(|(_, bytes)| !bytes.is_empty()) {
        match copy() {
            Ok(bytes) => tracing::warn!(path = %path.display(), bytes, "kept a copy of removed records"),
            Err(error) => {
                tracing::error!(path = %path.display(), %error, "cannot keep a copy of removed records")
            }
        }
    }
}

pub(super) fn log_damage(segment: &Segment, damage: &Damage) {
    let what = if damage.bytes.is_empty() { "missing" } else { "damaged" };
    tracing::error!(path = %segment.log_file().path().display(), offsets = ?damage.offsets, "records are {what}");
}

/// Passes a part of a segment's file to `visit`.
pub(super) fn read_chunks(
    segment: &Segment,
    bytes: Range<u64>,
    mut visit: impl FnMut(&[u8]) -> Result<(), LogError>,
) -> Result<(), LogError> {
    let mut buffer = Vec::new();
    for position in bytes.clone().step_by(FULL_WINDOW_BYTES) {
        buffer.resize(FULL_WINDOW_BYTES.min((bytes.end - position) as usize), 0);
        if segment.log_file().read_at(&mut buffer, position)? < buffer.len() {
            let reason = "the file has become shorter".to_owned();
            return Err(LogError::BadFile { path: segment.log_file().path(), reason });
        }
        visit(&buffer)?;
    }
    Ok(())
}
