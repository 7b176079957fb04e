//! Reads the log for an upload, and verifies what it reads.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use millrace_log::{FileRange, Log, ReadRequest};
use millrace_protocol::records::{BATCH_HEADER_BYTES, BatchHeader};
use millrace_runtime::blocking;
use tokio::sync::OwnedSemaphorePermit;

use super::{Upload, UploadError};
use crate::manifest::{Entry, LastBatch};
use crate::pieces::pieces;
use crate::{DataObject, TRAILER_BYTES_MAX, layout};

/// A data object that is not in the store yet.
pub(super) struct NewObject {
    pub(super) entry: Entry,
    pub(super) bytes: Bytes,
    /// The end of the last batch that compaction has changed, or before which it has removed batches.
    pub(super) compacted_to: Option<i64>,
    _memory: Vec<OwnedSemaphorePermit>,
}

/// The batches of an object so far.
struct Batches {
    bytes: Vec<u8>,
    offsets: Range<i64>,
    last: Option<LastBatch>,
    compacted_to: Option<i64>,
    /// Checksums leave out offsets and epochs, and one of them is not as expected.
    is_suspect: bool,
}

/// Whether `last` is the batch of the log that ends at `end_offset`.
pub(crate) async fn ends_with(log: &Arc<Log>, end_offset: i64, last: LastBatch) -> Result<bool, UploadError> {
    let log = Arc::clone(log);
    blocking::run(move || is_batch_before(&log, end_offset, last)).await
}

/// As [`ends_with`], but blocks on the disk.
fn is_batch_before(log: &Log, end_offset: i64, last: LastBatch) -> Result<bool, UploadError> {
    let offset = end_offset - 1;
    let request = ReadRequest { offset, max_bytes: 1, upper_bound: i64::MAX, min_one_batch: true };
    let header = log
        .read_with_deleted(&request)?
        .map(|range| first_header(&range).ok_or(UploadError::Damaged(offset)));
    Ok(match header.transpose()?.filter(|header| header.base_offset <= offset) {
        Some(header) => {
            (header.next_offset(), header.leader_epoch) == (end_offset, last.leader_epoch)
                && (is_compacted(&header) || last.crc.is_none_or(|crc| crc == header.crc))
        }
        // Compaction has removed the batch. The log knows no epochs before its start.
        None => log.epoch_at(offset) == last.leader_epoch || offset < log.start_offset(),
    })
}

impl Upload<'_> {
    /// Whether the log has the same records before `end_offset` as the one whose `last` batch ended there. Records with
    /// the same offset and leader epoch have the same predecessors (KIP-101). The checksum tells copies of a cluster apart.
    pub(super) async fn has_batch(
        &self,
        end_offset: i64,
        last: Option<LastBatch>,
    ) -> Result<bool, UploadError> {
        let Some(last) = last.filter(|_| end_offset > self.start_offset()) else { return Ok(true) };
        if end_offset > self.log.end_offset() {
            return Ok(false);
        }
        let log = Arc::clone(self.log);
        self.limits.readers.run(move || is_batch_before(&log, end_offset, last)).await
    }

    /// The first batches of `offsets`. `None` if there are none, or if no memory is free and `waits` is false.
    pub(super) async fn read_object(
        &self,
        offsets: Range<i64>,
        version: u64,
        waits: bool,
    ) -> Result<Option<NewObject>, UploadError> {
        let (start, upper_bound) = (offsets.start, offsets.end);
        let mut batches = Batches {
            bytes: Vec::new(),
            offsets: start..start,
            last: None,
            compacted_to: None,
            is_suspect: false,
        };
        let (mut memory, readers) = (Vec::new(), &self.limits.readers);
        while batches.offsets.end < upper_bound && batches.bytes.len() < self.limits.object_bytes {
            let (is_first, max_bytes) = (memory.is_empty(), self.limits.object_bytes - batches.bytes.len());
            let request =
                ReadRequest { offset: batches.offsets.end, max_bytes, upper_bound, min_one_batch: is_first };
            let log = Arc::clone(self.log);
            let Some(range) = readers.run(move || log.read_with_deleted(&request)).await? else { break };
            let (free, permits) = (Arc::clone(&self.limits.memory), self.limits.permits(range.len));
            let permit = if is_first && waits {
                free.acquire_many_owned(permits).await.ok()
            } else {
                free.try_acquire_many_owned(permits).ok()
            };
            let Some(permit) = permit else { break };
            memory.push(permit);
            let log = Arc::clone(self.log);
            batches = readers
                .run(move || {
                    batches.extend(&log, &range, upper_bound).ok_or_else(|| batches.damage(&log))?;
                    Ok::<_, UploadError>(batches)
                })
                .await?;
        }
        let Some(last_batch) = batches.last else { return Ok(None) };
        let (log, end_offset, compacted_to) =
            (Arc::clone(self.log), batches.offsets.end, batches.compacted_to);
        let (object, arrival_ms) = readers
            .run(move || {
                if batches.is_suspect && batches.finds_damage(&log) {
                    return Err(UploadError::Damaged(start));
                }
                let object = DataObject::from_batches(std::mem::take(&mut batches.bytes))
                    .map_err(|_| batches.damage(&log))?;
                Ok((object, log.is_tiered().then(|| log.arrival_ms(end_offset - 1)).flatten()))
            })
            .await?;
        let entry = Entry {
            name: layout::data_name(start, version, fastrand::u64(..)),
            start_offset: start,
            end_offset,
            bytes: object.bytes().len() as u64,
            max_timestamp_ms: object.trailer().max_timestamp_ms,
            arrival_ms,
            checksum: object.trailer().checksum,
            last_batch,
        };
        Ok(Some(NewObject { entry, bytes: object.bytes().clone(), compacted_to, _memory: memory }))
    }
}

impl Batches {
    /// Appends a range of the log. `None` if it cannot be read, or its headers are wrong.
    fn extend(&mut self, log: &Log, range: &FileRange, upper_bound: i64) -> Option<()> {
        let mut position = self.bytes.len();
        self.bytes.reserve_exact(range.len + TRAILER_BYTES_MAX);
        for piece in pieces(range.len) {
            self.bytes.resize(position + piece.end, 0);
            range.read_at(&mut self.bytes[position + piece.start..], piece.start).ok()?;
        }
        while position < self.bytes.len() {
            let header = BatchHeader::parse(&self.bytes[position..]).ok()?;
            let (expected, next) = (self.offsets.end, header.next_offset());
            // Only the start of the log can be within a batch.
            let overlaps = header.base_offset < expected && (position > 0 || expected > log.start_offset());
            if overlaps || next <= expected || next > upper_bound {
                return None;
            }
            let follows_gap = header.base_offset > expected;
            if follows_gap || is_compacted(&header) {
                self.compacted_to = Some(next);
            }
            self.is_suspect |=
                follows_gap || header.leader_epoch != log.epoch_at(next - 1) && next > log.start_offset();
            let crc = (!is_compacted(&header)).then_some(header.crc);
            (self.offsets.end, self.last) =
                (next, Some(LastBatch { leader_epoch: header.leader_epoch, crc }));
            position += header.size_bytes();
        }
        (position == self.bytes.len()).then_some(())
    }

    /// Lets the log verify these batches and the next one, so that it repairs their damage from another replica.
    fn finds_damage(&self, log: &Log) -> bool {
        let mut offset = self.offsets.start.max(log.start_offset());
        while log.is_replicated() && offset <= self.offsets.end && offset < log.end_offset() {
            let Ok(progress) = log.verify(offset, 1 << 20) else { return true };
            offset = progress.next_offset.max(offset + 1);
        }
        log.damaged_offsets().iter().any(|it| it.start <= self.offsets.end && it.end > self.offsets.start)
    }

    fn damage(&self, log: &Log) -> UploadError {
        self.finds_damage(log);
        UploadError::Damaged(self.offsets.start)
    }
}

/// Whether compaction has removed records from a batch, or has stored when it will.
fn is_compacted(header: &BatchHeader) -> bool {
    i64::from(header.record_count) != i64::from(header.last_offset_delta) + 1
        || header.attributes.has_delete_horizon()
}

fn first_header(range: &FileRange) -> Option<BatchHeader> {
    let mut bytes = [0; BATCH_HEADER_BYTES];
    range.read_at(&mut bytes, 0).ok()?;
    BatchHeader::parse(&bytes).ok()
}
