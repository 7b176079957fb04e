//! What `read_committed` consumers need from a log: the last stable offset and the aborted transactions.
//!
//! No `.txnindex`, and no absence of one, counts before it has matched its checksum or the batches of its segment.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::producers::{Restored, list_snapshots, read_checked_snapshot};
use super::{FileRange, Log, ReadRequest, Writer};
use crate::LogError;
use crate::disk::Disk;
use crate::files::remove_if_exists;
use crate::names::{FileKind, Stage, segment_file};
use crate::producers::{Producers, read_snapshot, write_snapshot};
use crate::scan::{FULL_WINDOW_BYTES, Scan, ScanError};
use crate::segment::{Segment, SnapshotChecksum};
use crate::transactions::{AbortedTransaction, OpenTransaction};

/// How often a read is repeated because its segment was replaced or deleted in the meantime.
const READ_ATTEMPTS: usize = 4;
/// Window of a scan over the batches of one response.
const RANGE_WINDOW_BYTES: usize = 64 << 10;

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
    /// As [`Log::read`]; [`LogError::BadFile`] if a `.txnindex` must be rebuilt while records are damaged.
    pub fn read_committed(
        &self,
        request: &ReadRequest,
    ) -> Result<Option<(FileRange, Vec<AbortedTransaction>)>, LogError> {
        for _ in 0..READ_ATTEMPTS {
            let generation = self.view.read().generation;
            let Some(range) = self.read(request)? else { break };
            let Some(segment) = range.segment() else { break };
            let aborted = self.aborted_in(segment, &range, request);
            // The range keeps the records of a segment that is gone, but the index entries go with the segment.
            let view = self.view.read();
            if view.generation == generation && view.segments[0].base_offset() <= segment.base_offset() {
                return Ok(Some((range, aborted?)));
            }
        }
        Ok(None)
    }

    fn aborted_in(
        &self,
        segment: &Segment,
        range: &FileRange,
        request: &ReadRequest,
    ) -> Result<Vec<AbortedTransaction>, LogError> {
        let (later, next_base) = {
            let view = self.view.read();
            let at = view.segment_at(segment.base_offset());
            let later = segments_with_aborts(&view.segments[at..]);
            (later, view.segments.get(at + 1).map_or(view.end_offset, |next| next.base_offset()))
        };
        // To verify an index without a checksum takes much longer than to look at the records of one response.
        let lacks_checksum = || later.iter().any(|segment| segment.txn_checksum().is_none());
        if later.is_empty() || lacks_checksum() && !self.has_transactions(segment, range)? {
            return Ok(Vec::new());
        }
        let (end, size) = (range.position + range.len as u64, segment.size_bytes());
        let end_offset = if end < size { segment.header_at(end, size)?.base_offset } else { next_base };
        self.aborted_transactions(request.offset, end_offset.min(request.upper_bound))
    }

    /// Whether a range may have transactional batches.
    fn has_transactions(&self, segment: &Segment, range: &FileRange) -> Result<bool, LogError> {
        let read = || {
            let end = range.position + range.len as u64;
            let mut scan = Scan::new(segment.log_file(), range.position, end, RANGE_WINDOW_BYTES)?;
            loop {
                match scan.try_next_header() {
                    Ok(Some((_, header))) if !header.attributes.is_transactional() => {}
                    Ok(None) => return Ok(false),
                    Ok(Some(_)) | Err(ScanError::Invalid { .. }) => return Ok(true),
                    Err(ScanError::Disk(error)) => return Err(error),
                }
            }
        };
        if range.is_cached(0..range.len) { read() } else { self.pool.run_blocking(read) }
    }

    /// The aborted transactions that start before `to` and end at or after `from`, in the order of their markers (Kafka's
    /// `LocalLog.collectAbortedTransactions`).
    pub(super) fn aborted_transactions(
        &self,
        from: i64,
        to: i64,
    ) -> Result<Vec<AbortedTransaction>, LogError> {
        self.collect_aborted(from, to, |segment| {
            self.pool.run_blocking(|| {
                let _maintenance = self.lock_maintenance();
                self.verify_txn_index(segment)
            })
        })
    }

    /// As [`Log::aborted_transactions`]. `verify` calls [`Log::verify_txn_index`] with the maintenance lock.
    pub(super) fn collect_aborted(
        &self,
        from: i64,
        to: i64,
        verify: impl Fn(&Arc<Segment>) -> Result<(), LogError>,
    ) -> Result<Vec<AbortedTransaction>, LogError> {
        let segments = {
            let view = self.view.read();
            segments_with_aborts(&view.segments[view.segment_at(from)..])
        };
        let mut found = Vec::new();
        for segment in &segments {
            if !segment.is_txn_index_verified() && !self.pool.run_blocking(|| segment.txn_index_matches())? {
                if segment.base_offset() >= to && self.has_ended_transactions(to, segment.base_offset())? {
                    break;
                }
                verify(segment)?;
            }
            let (aborted, is_complete) = match read_aborted(segment, from, to) {
                // The file has changed since it was verified.
                Err(LogError::BadFile { .. } | LogError::Storage { kind: ErrorKind::NotFound, .. }) => {
                    segment.distrust_txn_index();
                    verify(segment).and_then(|()| read_aborted(segment, from, to))?
                }
                read => read?,
            };
            found.extend(aborted);
            if is_complete {
                break;
            }
        }
        Ok(found)
    }

    /// Whether a snapshot proves that all transactions that start before `to` have ended before a segment.
    fn has_ended_transactions(&self, to: i64, base_offset: i64) -> Result<bool, LogError> {
        let previous = self.view.read().segments.iter().rfind(|it| it.base_offset() < base_offset).cloned();
        let has_checksum = |it: &Arc<Segment>| it.end_snapshot().is_some_and(|it| it.offset == base_offset);
        let Some(previous) = previous.filter(has_checksum) else { return Ok(false) };
        let read =
            || read_checked_snapshot(self.pool.disk(), &self.dir, slice::from_ref(&previous), base_offset);
        let producers = intact(self.pool.run_blocking(read))?;
        Ok(producers.is_some_and(|it| it.first_ongoing_offset().is_none_or(|first| first >= to)))
    }

    /// Compares the `.txnindex` of a segment with its batches, and rebuilds all of them if it is wrong. The caller holds the
    /// maintenance lock.
    pub(super) fn verify_txn_index(&self, segment: &Arc<Segment>) -> Result<(), LogError> {
        let segments = self.view.read().segments.clone();
        if !segments.iter().any(|live| Arc::ptr_eq(live, segment)) || segment.txn_index_matches()? {
            return Ok(());
        }
        // Without a marker, the transaction would count as committed.
        let check_intact = || match self.damage().first() {
            Some((damaged, _)) => {
                let reason =
                    "aborted transactions are unknown while records are damaged or missing".to_owned();
                Err(LogError::BadFile { path: damaged.log_file().path(), reason })
            }
            None => Ok(()),
        };
        check_intact()?;
        if intact(self.txn_index_agrees_with_batches(segment))? == Some(true) {
            return Ok(());
        }
        segments.iter().try_for_each(|it| self.verify(it.base_offset(), u64::MAX).map(drop))?;
        check_intact()?;
        // Compaction removes the first batches of transactions, and their offsets stay in these files.
        let may_be_intact = segment.end_snapshot().is_none() && self.config().retention.policy.compact;
        let (partition, segment) = (&self.partition, segment.base_offset());
        if may_be_intact {
            tracing::info!(%partition, segment, "rebuilding the transactions of a compacted log that has no checksums yet");
        } else {
            tracing::warn!(%partition, segment, "`.txnindex` or a snapshot does not match the log, rebuilding them");
        }
        let mut writer = self.writer.lock();
        writer.check_running()?;
        self.rebuild_transactions(&mut writer)
    }

    /// Replays a segment from the snapshot at its start. Whether that results in its `.txnindex`, and in the ongoing
    /// transactions at its end.
    fn txn_index_agrees_with_batches(&self, segment: &Arc<Segment>) -> Result<bool, LogError> {
        let snapshot = |offset| {
            read_snapshot(self.pool.disk(), &segment_file(&self.dir, offset, FileKind::Snapshot, Stage::Live))
        };
        let mut restored = Restored::new(self.config().producers.count_max, i64::MAX);
        if segment.base_offset() > self.first_segment_offset() {
            restored.producers = snapshot(segment.base_offset())?;
        } else if let Some(producers) = intact(snapshot(segment.base_offset()))? {
            restored.producers = producers;
        }
        let (mut aborted, size) = (Vec::new(), segment.size_bytes());
        // Appends wait only for the batches that arrive meanwhile.
        replay_bytes(segment, 0..size, &mut restored, &mut aborted)?;
        let writer = self.writer.lock();
        replay_bytes(segment, size..segment.size_bytes(), &mut restored, &mut aborted)?;
        let next_base = {
            let view = self.view.read();
            view.segments.get(view.segment_at(segment.base_offset()) + 1).map(|next| next.base_offset())
        };
        let Some(next_base) = next_base else {
            return Ok(ongoing(&restored.producers) == ongoing(&writer.producers)
                && segment.ensure_txn_index().matches_entries(&aborted)?);
        };
        drop(writer);
        let at_end = snapshot(next_base)?;
        let agrees = ongoing(&restored.producers) == ongoing(&at_end)
            && segment.ensure_txn_index().matches_entries(&aborted)?;
        if agrees && segment.end_snapshot().is_none() {
            segment.set_end_snapshot(Some(SnapshotChecksum::of(next_base, &at_end)));
        }
        Ok(agrees)
    }

    /// Rebuilds all `.txnindex` files, the producers with their transactions, and the snapshots from the batches. Reads
    /// the whole log; appends wait. The caller holds the maintenance lock, or has not shared the log yet.
    pub(super) fn rebuild_transactions(&self, writer: &mut Writer) -> Result<(), LogError> {
        let segments = self.view.read().segments.clone();
        let restored = Restored::new(self.config().producers.count_max, self.high_watermark());
        let restored = rebuild(self.pool.disk(), &self.dir, &segments, restored)?;
        self.set_producers(writer, restored);
        // Markers may be in the damage that is left.
        self.replica.has_stale_transactions.fetch_and(!self.damage().is_empty(), Ordering::AcqRel);
        Ok(())
    }
}

/// The segments that have aborted transactions, or may have some.
fn segments_with_aborts(segments: &[Arc<Segment>]) -> Vec<Arc<Segment>> {
    segments.iter().filter(|segment| segment.may_have_aborts()).cloned().collect()
}

/// The entries of one segment for [`Log::aborted_transactions`], and whether no later segment has any.
fn read_aborted(segment: &Segment, from: i64, to: i64) -> Result<(Vec<AbortedTransaction>, bool), LogError> {
    let (mut found, mut is_complete) = (Vec::new(), false);
    if let Some(index) = segment.txn_index() {
        index.visit_after(
            |entry| entry.last_offset < from,
            |entry| {
                found.extend(Some(entry).filter(|entry| entry.first_offset < to));
                is_complete = entry.last_stable_offset >= to;
                is_complete
            },
        )?;
    }
    Ok((found, is_complete))
}

/// `None` if a file is damaged or missing.
fn intact<T>(read: Result<T, LogError>) -> Result<Option<T>, LogError> {
    match read {
        Err(LogError::BadFile { .. } | LogError::Storage { kind: ErrorKind::NotFound, .. }) => Ok(None),
        read => read.map(Some),
    }
}

/// The producer id and first offset of each ongoing transaction.
fn ongoing(producers: &Producers) -> Vec<(i64, i64)> {
    let all = producers.summaries().into_iter().map(|it| (it.producer_id, it.current_txn_start_offset));
    all.filter(|(_, first_offset)| *first_offset >= 0).collect()
}

/// Applies the batches in a part of a segment to `restored`, and adds the transactions that they abort.
fn replay_bytes(
    segment: &Segment,
    bytes: Range<u64>,
    restored: &mut Restored,
    aborted: &mut Vec<AbortedTransaction>,
) -> Result<(), LogError> {
    let mut scan = Scan::new(segment.log_file(), bytes.start, bytes.end, FULL_WINDOW_BYTES)?;
    let log_error = |error: ScanError| error.into_log_error(segment.log_file());
    while let Some((header, marker)) = scan.try_next_with_marker().map_err(log_error)? {
        aborted.extend(restored.apply(&header, marker));
    }
    Ok(())
}

/// Applies all batches to `restored`, which is empty. Replaces the `.txnindex` of each segment and the snapshot at its
/// start, and removes later snapshots. Known damage is skipped; another invalid batch ends its segment.
fn rebuild(
    disk: &dyn Disk,
    dir: &Path,
    segments: &[Arc<Segment>],
    mut restored: Restored,
) -> Result<Restored, LogError> {
    let snapshot = |offset| segment_file(dir, offset, FileKind::Snapshot, Stage::Live);
    let Some(start) = segments.first().map(|first| first.base_offset()) else { return Ok(restored) };
    // This snapshot has the producers whose batches are deleted. Their markers may be deleted as well.
    if let Some(producers) = intact(read_snapshot(disk, &snapshot(start)))? {
        restored.producers = producers.without_transactions();
    }
    for (at, segment) in segments.iter().enumerate() {
        if segment.base_offset() > start || !restored.producers.is_empty() {
            restored.snapshot_offset = segment.base_offset();
            write_snapshot(disk, &snapshot(segment.base_offset()), &restored.producers)?;
        }
        let mut aborted = Vec::new();
        for bytes in segment.intact_bytes(0, segment.size_bytes()) {
            match replay_bytes(segment, bytes, &mut restored, &mut aborted) {
                Err(LogError::BadFile { .. }) => {}
                replayed => replayed?,
            }
        }
        segment.rebuild_txn_index(&aborted)?;
        let end = segments.get(at + 1).map(|next| next.base_offset());
        segment.set_end_snapshot(end.map(|offset| SnapshotChecksum::of(offset, &restored.producers)));
    }
    let is_rewritten = |offset: &i64| segments.binary_search_by_key(offset, |s| s.base_offset()).is_ok();
    for offset in list_snapshots(disk, dir)?.into_iter().filter(|offset| !is_rewritten(offset)) {
        remove_if_exists(disk, &snapshot(offset))?;
    }
    Ok(restored)
}
