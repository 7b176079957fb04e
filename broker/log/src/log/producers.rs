//! Producer snapshots of a log: when they are taken, and how producers are restored from them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_protocol::records::BatchHeader;

use super::{Log, Writer};
use crate::LogError;
use crate::disk::Disk;
use crate::files::remove_if_exists;
use crate::names::{FileKind, Stage, parse_segment_file, segment_file};
use crate::producers::{Producers, read_snapshot, write_snapshot};
use crate::scan::{FULL_WINDOW_BYTES, LOOKUP_WINDOW_BYTES, Scan, ScanError};
use crate::segment::{Segment, SnapshotChecksum};
use crate::transactions::{AbortedTransaction, TransactionMarker, UnstableOffsets};

/// How much of the log is searched for the earlier batches of a producer, in total and at a time.
const SEARCH_BYTES: u64 = 1 << 20;
const STEP_BYTES: u64 = 64 << 10;

/// The producers and transactions of a log while they are restored from its files.
#[derive(Debug)]
pub(super) struct Restored {
    pub(super) producers: Producers,
    /// Offset of the latest snapshot, or -1.
    pub(super) snapshot_offset: i64,
    /// The transactions must be read from the whole log: the snapshot is from a version of Millrace that copied them without
    /// tracking them, or older than a compaction.
    pub(super) lacks_transactions: bool,
    /// A segment whose damage has hidden batches.
    pub(super) damaged_file: Option<PathBuf>,
    unstable: UnstableOffsets,
    count_max: u32,
    high_watermark: i64,
}

impl Restored {
    pub(super) fn new(count_max: u32, high_watermark: i64) -> Self {
        let (producers, unstable) = Default::default();
        Self {
            producers,
            snapshot_offset: -1,
            lacks_transactions: false,
            damaged_file: None,
            unstable,
            count_max,
            high_watermark,
        }
    }

    /// Applies the next batch. Returns the transaction that it aborts.
    pub(super) fn apply(
        &mut self,
        header: &BatchHeader,
        marker: Option<TransactionMarker>,
    ) -> Option<AbortedTransaction> {
        self.producers.update(header, self.count_max);
        let completed = self.producers.end_transaction(header, marker?)?;
        self.unstable.complete(&completed, self.high_watermark);
        completed.aborted
    }
}

impl Log {
    /// Replaces the producers, and the transactions that readers see.
    pub(super) fn set_producers(&self, writer: &mut Writer, restored: Restored) {
        let Restored { mut producers, snapshot_offset, mut unstable, .. } = restored;
        producers.forget_markers_before(snapshot_offset);
        unstable.oldest_ongoing = producers.oldest_transaction();
        (writer.producers, writer.snapshot_offset) = (producers, snapshot_offset);
        self.write_view().unstable = unstable;
    }

    /// Writes a snapshot of the producers at `offset`, the end of the log.
    pub(super) fn take_snapshot(&self, writer: &mut Writer, offset: i64) -> Result<(), LogError> {
        let path = segment_file(&self.dir, offset, FileKind::Snapshot, Stage::Live);
        write_snapshot(self.pool.disk(), &path, &writer.producers)?;
        writer.active.set_end_snapshot(Some(SnapshotChecksum::of(offset, &writer.producers)));
        writer.snapshot_offset = offset;
        Ok(())
    }

    /// Whether the producer of a batch has sent others before it that are not in the log, or not yet.
    #[must_use]
    pub fn lacks_earlier_batches(&self, header: &BatchHeader) -> bool {
        self.lock_writer().producers.lacks_earlier(header)
    }

    /// Whether damaged records may contain this batch of an idempotent producer, so that a retry would not be recognized.
    #[must_use]
    pub fn may_hide_duplicate(&self, header: &BatchHeader) -> bool {
        let Some(end) = self.damaged_offsets().iter().map(|offsets| offsets.end).max() else { return false };
        let writer = self.lock_writer();
        // A snapshot has the last batch of each producer, so only earlier ones can be hidden before it.
        header.has_producer_id() && (end > writer.snapshot_offset || writer.producers.check(header).is_err())
    }

    /// Removes producers that have been idle for `producer.id.expiration.ms`.
    pub fn expire_producers(&self, now_ms: i64) {
        let expiration_ms = self.config().producers.expiration_ms;
        self.lock_writer().producers.expire(now_ms, expiration_ms);
    }
}

/// The offsets of the snapshots among these file names, in ascending order.
pub(super) fn snapshot_offsets<'a>(names: impl Iterator<Item = &'a str>) -> Vec<i64> {
    let snapshots = names.filter_map(parse_segment_file).filter_map(|(offset, kind, stage)| {
        ((kind, stage) == (FileKind::Snapshot, Stage::Live)).then_some(offset)
    });
    let mut offsets: Vec<i64> = snapshots.collect();
    offsets.sort_unstable();
    offsets
}

/// The offsets of the snapshots in a directory, in ascending order.
pub(super) fn list_snapshots(disk: &dyn Disk, dir: &Path) -> Result<Vec<i64>, LogError> {
    let entries = disk.list(dir).map_err(LogError::storage("list", dir))?;
    Ok(snapshot_offsets(entries.iter().map(|entry| entry.name.as_str())))
}

/// Restores the producers at `end_offset`, which is in or after the last segment, from the latest valid snapshot and
/// the batches after it. Removes invalid and later snapshots. `restored` is empty.
pub(super) fn restore_producers(
    disk: &dyn Disk,
    dir: &Path,
    snapshots: &[i64],
    segments: &[Arc<Segment>],
    end_offset: i64,
    mut restored: Restored,
) -> Result<Restored, LogError> {
    for &offset in snapshots.iter().rev() {
        let path = segment_file(dir, offset, FileKind::Snapshot, Stage::Live);
        if offset <= end_offset {
            match read_checked_snapshot(disk, dir, segments, offset) {
                Err(LogError::BadFile { reason, .. }) => {
                    tracing::warn!(path = %path.display(), reason, "invalid producer snapshot, using an older one");
                }
                snapshot => {
                    (restored.producers, restored.snapshot_offset) = (snapshot?, offset);
                    break;
                }
            }
        }
        remove_if_exists(disk, &path)?;
    }
    backfill(&mut restored, segments, end_offset)?;
    replay(&mut restored, segments, end_offset)?;
    // If a later snapshot is lost, compaction may have removed a whole transaction that is ongoing in this one.
    let (oldest, snapshot_offset) = (restored.producers.first_ongoing_offset(), restored.snapshot_offset);
    if let Some(first) = oldest.filter(|first| *first < snapshot_offset && snapshot_offset < end_offset)
        && segments.first().is_some_and(|segment| segment.base_offset() <= first)
    {
        restored.lacks_transactions |=
            header_at_offset(segments, first)?.is_none_or(|it| it.base_offset != first);
    }
    Ok(restored)
}

/// Reads a snapshot. [`LogError::BadFile`] if it is damaged, or is not the one that was written at this offset.
pub(super) fn read_checked_snapshot(
    disk: &dyn Disk,
    dir: &Path,
    segments: &[Arc<Segment>],
    offset: i64,
) -> Result<Producers, LogError> {
    let path = segment_file(dir, offset, FileKind::Snapshot, Stage::Live);
    let producers = read_snapshot(disk, &path)?;
    let written = segments.iter().rfind(|it| it.base_offset() < offset).and_then(|it| it.end_snapshot());
    let is_right = match written.filter(|it| it.offset == offset) {
        Some(written) => written == SnapshotChecksum::of(offset, &producers),
        None => header_at_offset(segments, offset - 1)?
            .filter(|header| header.next_offset() == offset)
            .is_none_or(|header| has_applied(&producers, &header)),
    };
    if !is_right {
        return Err(LogError::BadFile { path, reason: "it belongs to other records".to_owned() });
    }
    Ok(producers)
}

/// Whether `producers` can be the state right after a batch. Its producer may have expired, unless it is in a transaction.
fn has_applied(producers: &Producers, header: &BatchHeader) -> bool {
    let is_ongoing = header.attributes.is_transactional() && !header.attributes.is_control();
    let producer = producers.summaries().into_iter().find(|it| it.producer_id == header.producer_id);
    producer.map_or(!is_ongoing, |producer| {
        // Kafka does not track the sequence number 0 of a coordinator.
        (header.base_sequence <= 0 || producer.last_sequence == header.last_sequence())
            && (producer.current_txn_start_offset >= 0) == is_ongoing
    })
}

/// The header of the batch with `offset`, or of the next one in its segment. `None` if there is none, or it is damaged.
pub(super) fn header_at_offset(
    segments: &[Arc<Segment>],
    offset: i64,
) -> Result<Option<BatchHeader>, LogError> {
    let Some(segment) = segments.iter().rfind(|it| it.base_offset() <= offset) else { return Ok(None) };
    let size = segment.size_bytes();
    let header =
        segment.locate(offset, size).and_then(|at| at.map(|at| segment.header_at(at, size)).transpose());
    match header {
        Err(LogError::BadFile { .. }) => Ok(None),
        header => header,
    }
}

/// Applies the batches from the snapshot to `to`. Their aborted transactions are in the indexes already.
fn replay(restored: &mut Restored, segments: &[Arc<Segment>], to: i64) -> Result<(), LogError> {
    let from = restored.snapshot_offset;
    if from >= to {
        return Ok(());
    }
    let first = segments.partition_point(|segment| segment.base_offset() <= from).saturating_sub(1);
    for segment in segments[first..].iter().filter(|segment| segment.size_bytes() > 0) {
        let limit = segment.size_bytes();
        let located = if segment.base_offset() < from { segment.locate(from, limit) } else { Ok(Some(0)) };
        let position = ignore_damage(located, restored)?.flatten().unwrap_or(limit);
        for bytes in segment.intact_bytes(position, limit) {
            let mut scan = Scan::new(segment.log_file(), bytes.start, bytes.end, FULL_WINDOW_BYTES)?;
            let log_error = |error: ScanError| error.into_log_error(segment.log_file());
            while let Some((header, marker)) =
                ignore_damage(scan.try_next_with_marker().map_err(log_error), restored)?.flatten()
            {
                if header.base_offset >= to {
                    return Ok(());
                }
                restored.apply(&header, marker);
            }
        }
    }
    Ok(())
}

/// Damage must not prevent that a log is opened, because only an open log can be repaired.
fn ignore_damage<T>(read: Result<T, LogError>, restored: &mut Restored) -> Result<Option<T>, LogError> {
    match read {
        Err(LogError::BadFile { path, reason }) => {
            tracing::warn!(path = %path.display(), reason, "some batches of idempotent producers are unknown");
            restored.damaged_file = Some(path);
            Ok(None)
        }
        read => read.map(Some),
    }
}

/// A snapshot contains only the last batch of each producer. Reads the batches before the snapshot, so that a retry
/// of an earlier batch is recognized after a restart. The last segment ends at `log_end`.
fn backfill(restored: &mut Restored, segments: &[Arc<Segment>], log_end: i64) -> Result<(), LogError> {
    let Restored { producers, snapshot_offset, lacks_transactions, .. } = restored;
    if producers.is_complete() {
        return Ok(());
    }
    let read = read_backwards(segments, *snapshot_offset, log_end, |headers| {
        *lacks_transactions |= headers.iter().any(|header| producers.has_ignored(header));
        producers.backfill(headers);
        producers.is_complete()
    });
    ignore_damage(read, restored).map(drop)
}

/// Passes the batches before `offset` to `visit`, the last ones first, each time as many as [`STEP_BYTES`] contain. Ends when
/// `visit` returns true, or after [`SEARCH_BYTES`]. The last segment ends at `log_end`.
pub(super) fn read_backwards(
    segments: &[Arc<Segment>],
    offset: i64,
    log_end: i64,
    mut visit: impl FnMut(&[BatchHeader]) -> bool,
) -> Result<(), LogError> {
    let before = segments.partition_point(|segment| segment.base_offset() < offset);
    let mut remaining = SEARCH_BYTES;
    for (at, segment) in segments[..before].iter().enumerate().rev() {
        let size = segment.size_bytes();
        let next_base = segments.get(at + 1).map_or(log_end, |next| next.base_offset());
        let mut end = if next_base <= offset { size } else { segment.locate(offset, size)?.unwrap_or(size) };
        while end > 0 && remaining > 0 {
            let from = segment.indexed_position_before(end.saturating_sub(STEP_BYTES))?;
            remaining = remaining.saturating_sub(end - from);
            let mut headers: Vec<BatchHeader> = Vec::new();
            for bytes in segment.intact_bytes(from, end) {
                let mut scan = Scan::new(segment.log_file(), bytes.start, bytes.end, LOOKUP_WINDOW_BYTES)?;
                while let Some((_, header)) = scan.next_header()? {
                    headers.push(header);
                }
            }
            if visit(&headers) {
                return Ok(());
            }
            end = from;
        }
    }
    Ok(())
}
