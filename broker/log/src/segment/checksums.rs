//! What is known about the files that are derived from the batches of a segment.

use std::sync::atomic::Ordering;

use bytes::BufMut;
use millrace_protocol::records::crc32c;

use super::Segment;
use crate::LogError;
use crate::index::IndexFile;
use crate::producers::Producers;

/// Identifies the contents of a producer snapshot. The file's own checksum does not show at which offset it was taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct SnapshotChecksum {
    pub(crate) offset: i64,
    pub(crate) checksum: u32,
}

impl SnapshotChecksum {
    pub(crate) fn of(offset: i64, producers: &Producers) -> Self {
        let mut bytes = Vec::new();
        for producer in producers.summaries() {
            bytes.put_i64(producer.producer_id);
            bytes.put_i16(producer.epoch);
            bytes.put_i32(producer.last_sequence);
            bytes.put_i64(producer.current_txn_start_offset);
        }
        Self { offset, checksum: crc32c(&bytes) }
    }
}

/// The checksums of the files that belong to a log file of `size_bytes`; `None` if one is unknown. That of an empty or missing
/// index is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct SegmentChecksums {
    pub(crate) size_bytes: u64,
    pub(crate) index: Option<u32>,
    pub(crate) time_index: Option<u32>,
    pub(crate) txn_index: Option<u32>,
    pub(crate) end_snapshot: Option<SnapshotChecksum>,
}

impl Segment {
    /// `None` if the segment is empty, or damaged: its files may then have been rebuilt without some batches.
    pub(crate) fn checksums(&self) -> Option<SegmentChecksums> {
        let is_intact = self.damage.lock().is_empty();
        (is_intact && self.size_bytes() > 0).then(|| SegmentChecksums {
            size_bytes: self.size_bytes(),
            index: self.index.checksum(),
            time_index: self.time_index.checksum(),
            txn_index: self.txn_checksum(),
            end_snapshot: self.end_snapshot(),
        })
    }

    /// Sets the checksums of an existing segment, unless its log file has changed since they were saved. Reads no file.
    pub(crate) fn expect_checksums(&self, saved: Option<&SegmentChecksums>) {
        let (size_bytes, zero) = (self.size_bytes(), Some(0));
        let empty = SegmentChecksums {
            size_bytes: 0,
            index: zero,
            time_index: zero,
            txn_index: zero,
            end_snapshot: None,
        };
        let Some(saved) = saved.into_iter().chain([&empty]).find(|it| it.size_bytes == size_bytes) else {
            return;
        };
        if let (Some(index), Some(time_index)) = (saved.index, saved.time_index) {
            self.index.expect_checksum(index);
            self.time_index.expect_checksum(time_index);
        }
        match saved.txn_index {
            Some(0) if self.txn_index().is_none() => self.needs_no_txn_index.store(true, Ordering::Release),
            Some(checksum) => self.ensure_txn_index().expect_checksum(checksum),
            None => {}
        }
        self.set_end_snapshot(saved.end_snapshot);
    }

    pub(crate) fn end_snapshot(&self) -> Option<SnapshotChecksum> {
        *self.end_snapshot.lock()
    }

    pub(crate) fn set_end_snapshot(&self, snapshot: Option<SnapshotChecksum>) {
        *self.end_snapshot.lock() = snapshot;
    }

    /// Whether `.index` and `.timeindex` are known to be right.
    pub(crate) fn are_indexes_verified(&self) -> bool {
        self.index.is_verified() && self.time_index.is_verified()
    }

    pub(crate) fn has_index_checksum(&self) -> bool {
        self.index.checksum().is_some()
    }

    /// Whether `.index` and `.timeindex` match their checksums. May read both files.
    pub(crate) fn indexes_match(&self) -> Result<bool, LogError> {
        Ok(self.index.matches_checksum()? && self.time_index.matches_checksum()?)
    }

    pub(super) fn distrust_indexes(&self) {
        self.index.distrust();
        self.time_index.distrust();
        self.times.lock().is_max_verified = false;
    }

    /// False if it is known without any file that no transaction was aborted in this segment.
    pub(crate) fn may_have_aborts(&self) -> bool {
        self.txn_index().is_some() || !self.needs_no_txn_index.load(Ordering::Acquire)
    }

    pub(crate) fn txn_checksum(&self) -> Option<u32> {
        self.txn_index().map_or((!self.may_have_aborts()).then_some(0), IndexFile::checksum)
    }

    pub(crate) fn is_txn_index_verified(&self) -> bool {
        self.txn_index().map_or(!self.may_have_aborts(), IndexFile::is_verified)
    }

    /// Whether `.txnindex` matches its checksum. May read the file.
    pub(crate) fn txn_index_matches(&self) -> Result<bool, LogError> {
        self.txn_index().map_or(Ok(!self.may_have_aborts()), IndexFile::matches_checksum)
    }

    pub(crate) fn distrust_txn_index(&self) {
        self.ensure_txn_index().distrust();
    }
}
