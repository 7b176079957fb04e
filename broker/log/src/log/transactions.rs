//! What `read_committed` consumers need from a log: the last stable offset and the aborted transactions.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::producers::{Restored, list_snapshots};
use super::{FileRange, Log, ReadRequest, Writer};
use crate::LogError;
use crate::files::{FilePool, remove_if_exists};
use crate::names::{FileKind, Stage, segment_file};
use crate::producers::{read_snapshot, write_snapshot};
use crate::scan::{FULL_WINDOW_BYTES, Scan, ScanError};
use crate::segment::Segment;
use crate::transactions::{AbortedTransaction, OpenTransaction};

/// How often a read is repeated because its segment was replaced or deleted in the meantime.
const READ_ATTEMPTS: usize = 4;

impl Log {
    /// All transactions with records below this offset have ended, and their markers are committed. Without
    /// transactions it is the high watermark.
    #[must_use]
    pub fn last_stable_offset(&self) -> i64 {
        let view = self.view.read();
        // Retention may have removed the start of a transaction.
        view.unstable.last_stable_offset(self.high_watermark()).max(view.start_offset)
    }

    /// The ongoing transaction with the lowest first offset. Does not wait for appends.
    #[must_use]
    pub fn oldest_open_transaction(&self) -> Option<OpenTransaction> {
        self.view.read().unstable.oldest_ongoing
    }

    /// As [`Log::read`], with the aborted transactions that may have records in the result. `request.upper_bound` must
    /// not be above the last stable offset.
    ///
    /// # Errors
    /// As [`Log::read`]; [`LogError::BadFile`] if a `.txnindex` is damaged.
    pub fn read_committed(
        &self,
        request: &ReadRequest,
    ) -> Result<Option<(FileRange, Vec<AbortedTransaction>)>, LogError> {
        for _ in 0..READ_ATTEMPTS {
            let generation = self.view.read().generation;
            let Some(range) = self.read(request)? else { break };
            let aborted = self.aborted_in(&range, request);
            // The range keeps the records of a segment that is gone, but the index entries go with the segment.
            let view = self.view.read();
            if view.generation == generation && view.segments[0].base_offset() <= range.segment.base_offset()
            {
                return Ok(Some((range, aborted?)));
            }
        }
        Ok(None)
    }

    fn aborted_in(
        &self,
        range: &FileRange,
        request: &ReadRequest,
    ) -> Result<Vec<AbortedTransaction>, LogError> {
        let segment = &range.segment;
        let next_base = {
            let view = self.view.read();
            let at = view.segment_at(segment.base_offset());
            if !view.segments[at..].iter().any(|segment| segment.txn_index().is_some()) {
                return Ok(Vec::new());
            }
            view.segments.get(at + 1).map_or(view.end_offset, |next| next.base_offset())
        };
        let (end, size) = (range.position + range.len as u64, segment.size_bytes());
        let end_offset = if end < size { segment.header_at(end, size)?.base_offset } else { next_base };
        self.aborted_transactions(request.offset, end_offset.min(request.upper_bound))
    }

    /// The aborted transactions that start before `to` and end at or after `from`, in the order of their markers (Kafka's
    /// `LocalLog.collectAbortedTransactions`).
    pub(super) fn aborted_transactions(
        &self,
        from: i64,
        to: i64,
    ) -> Result<Vec<AbortedTransaction>, LogError> {
        let segments: Vec<_> = {
            let view = self.view.read();
            let later = view.segments[view.segment_at(from)..].iter();
            later.filter(|segment| segment.txn_index().is_some()).cloned().collect()
        };
        let (mut found, mut is_complete) = (Vec::new(), false);
        for segment in &segments {
            let Some(index) = segment.txn_index().filter(|_| !is_complete) else { break };
            let mut is_damaged = false;
            index.visit_after(
                |entry| entry.last_offset < from,
                |entry| {
                    is_damaged =
                        entry.first_offset > entry.last_offset || !segment.can_hold(entry.last_offset);
                    found.extend(Some(entry).filter(|entry| entry.first_offset < to));
                    is_complete = entry.last_stable_offset >= to;
                    is_complete || is_damaged
                },
            )?;
            if is_damaged {
                let reason = "an aborted transaction does not belong to the segment".to_owned();
                return Err(LogError::BadFile { path: index.file().path(), reason });
            }
        }
        Ok(found)
    }

    /// Rebuilds all `.txnindex` files, the producers with their transactions, and the snapshots from the batches. Reads
    /// the whole log; appends wait. The caller holds the maintenance lock, or has not shared the log yet.
    pub(super) fn rebuild_transactions(&self, writer: &mut Writer) -> Result<(), LogError> {
        let segments = self.view.read().segments.clone();
        let restored = Restored::new(self.config().producers.count_max, self.high_watermark());
        let restored = rebuild(&self.pool, &self.dir, &segments, restored)?;
        self.set_producers(writer, restored);
        // Markers may be in the damage that is left.
        self.replica.has_stale_transactions.fetch_and(!self.damage().is_empty(), Ordering::AcqRel);
        Ok(())
    }
}

/// Applies all batches to `restored`, which is empty. Replaces the `.txnindex` of each segment and the snapshot at its
/// start, and removes later snapshots. Known damage is skipped; another invalid batch ends its segment.
pub(super) fn rebuild(
    pool: &FilePool,
    dir: &Path,
    segments: &[Arc<Segment>],
    mut restored: Restored,
) -> Result<Restored, LogError> {
    let disk = pool.disk();
    let snapshot = |offset| segment_file(dir, offset, FileKind::Snapshot, Stage::Live);
    let Some(start) = segments.first().map(|first| first.base_offset()) else { return Ok(restored) };
    // This snapshot has the producers whose batches are deleted. Their markers may be deleted as well.
    match read_snapshot(disk, &snapshot(start)) {
        Ok(producers) => restored.producers = producers.without_transactions(),
        Err(LogError::BadFile { .. } | LogError::Storage { kind: ErrorKind::NotFound, .. }) => {}
        Err(error) => return Err(error),
    }
    for segment in segments {
        if segment.base_offset() > start || !restored.producers.is_empty() {
            restored.snapshot_offset = segment.base_offset();
            write_snapshot(disk, &snapshot(segment.base_offset()), &restored.producers)?;
        }
        let mut aborted = Vec::new();
        for bytes in segment.intact_bytes(0, segment.size_bytes()) {
            let mut scan = Scan::new(segment.log_file(), bytes.start, bytes.end, FULL_WINDOW_BYTES)?;
            loop {
                match scan.try_next_with_marker() {
                    Ok(Some((header, marker))) => aborted.extend(restored.apply(&header, marker)),
                    Ok(None) | Err(ScanError::Invalid { .. }) => break,
                    Err(ScanError::Disk(error)) => return Err(error),
                }
            }
        }
        segment.replace_txn_index(&aborted)?;
    }
    let is_rewritten = |offset: &i64| segments.binary_search_by_key(offset, |s| s.base_offset()).is_ok();
    for offset in list_snapshots(disk, dir)?.into_iter().filter(|offset| !is_rewritten(offset)) {
        remove_if_exists(disk, &snapshot(offset))?;
    }
    Ok(restored)
}
