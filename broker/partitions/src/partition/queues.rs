//! Reads for share groups. Their leader chooses single records, so it needs the offsets of each batch. It decodes only headers,
//! unless a batch has a long gap.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use millrace_log::{AbortedTransaction, FileRange, ReadRequest};
use millrace_protocol::ErrorCode;
use millrace_protocol::records::{BATCH_HEADER_BYTES, Batch, BatchHeader};
use millrace_runtime::blocking;

use super::{FetchIsolation, Partition};
use crate::waiters::Waiters;
use crate::{Failure, FetchWaiter};

/// Batches in the result of one read.
const BATCHES_MAX: usize = 4096;
/// Batches up to this size are read together, because a system call for each header would cost more.
const SMALL_BATCH_BYTES: usize = 2048;
const WINDOW_BYTES: usize = 32 << 10;
/// A `read_committed` read lists all aborted transactions in its range, even if one record is wanted.
const COMMITTED_BYTES_MAX: usize = 1 << 20;
/// How much is verified at a time. With the batch that exceeds it, it usually fits into the 1 MiB that the log reads for that.
const VERIFY_BYTES: usize = 960 << 10;
/// A batch with more offsets without records is searched for its first record. In a mirror, it can begin with millions of them,
/// and members would acquire each one.
const GAP_OFFSETS_MAX: i32 = 500;
const DECOMPRESSED_BYTES_MAX: usize = 32 << 20;

/// Parameters of [`Partition::read_headers`].
#[derive(Debug, Clone, Copy)]
pub struct HeadersRequest {
    /// The result starts with the batch that contains this offset, or with the next one.
    pub offset: i64,
    /// The result ends with the batch that reaches this many deliverable offsets, and the markers after it.
    pub records_max: usize,
    /// Largest size of the batches.
    pub bytes_max: usize,
    /// Return the first batch even if it is larger.
    pub min_one_batch: bool,
    /// Where the read ends, and whether aborted batches are deliverable.
    pub isolation: FetchIsolation,
}

/// A batch that [`Partition::read_headers`] has found.
#[derive(Debug, Clone)]
pub struct FoundBatch {
    /// According to its header, but without a long gap at its start.
    pub offsets: Range<i64>,
    /// Its position in the file range.
    pub bytes: Range<usize>,
    /// False for markers, empty batches and aborted ones.
    pub is_deliverable: bool,
    /// Whether compaction has removed some of its records.
    pub has_gaps: bool,
}

impl Partition {
    /// The first batches from an offset on, and a range of a file that starts with them. `None` if there are none.
    ///
    /// # Errors
    /// `OFFSET_OUT_OF_RANGE`, `KAFKA_STORAGE_ERROR`, or the read [is pending](Failure::is_pending).
    pub fn read_headers(
        &self,
        request: &HeadersRequest,
    ) -> Result<Option<(FileRange, Vec<FoundBatch>)>, Failure> {
        let upper_bound = self.upper_bound(request.isolation);
        let &HeadersRequest { offset, bytes_max: max_bytes, min_one_batch, .. } = request;
        let is_committed = request.isolation == FetchIsolation::LastStable;
        let limit = if is_committed { max_bytes.min(COMMITTED_BYTES_MAX) } else { max_bytes };
        let read = ReadRequest { offset, max_bytes: limit, upper_bound, min_one_batch };
        let found = self.read_any_tier(read, is_committed, false).and_then(|found| {
            let Some((range, aborted)) = found else { return Ok(None) };
            let batches = scan(&range, aborted, request, upper_bound)?;
            Ok(Some((range, batches)))
        });
        if found.as_ref().is_err_and(|failure| failure.code == ErrorCode::KAFKA_STORAGE_ERROR) {
            self.verify(offset, max_bytes);
        }
        found
    }

    /// As [`Partition::read_headers`], but stops before damage that another replica can repair. A member would reject such records,
    /// which finishes them. Each batch is verified once: the reader keeps `verified_end`, the offset up to which that is done.
    ///
    /// # Errors
    /// As [`Partition::read_headers`].
    pub fn read_verified_headers(
        &self,
        request: &HeadersRequest,
        verified_end: &AtomicI64,
    ) -> Result<Option<(FileRange, Vec<FoundBatch>)>, Failure> {
        // Before the read, so that the read knows all damage before this offset.
        let start = verified_end.load(Ordering::Acquire).max(request.offset);
        let Some((range, batches)) = self.read_headers(request)? else { return Ok(None) };
        let end = batches.last().map_or(start, |batch| batch.offsets.end);
        // Remote records were verified when they arrived.
        if start < end && self.log.is_replicated() && range.in_memory().is_none() {
            let verify = || {
                let mut offset = start;
                // The segment may just have been deleted. Sending the records reports errors of the disk.
                while offset < end
                    && let Ok(progress) = self.log.verify(offset, VERIFY_BYTES as u64)
                {
                    offset = progress.next_offset.max(offset + 1);
                }
                offset
            };
            let offset = if range.len > VERIFY_BYTES { blocking::in_place(verify) } else { verify() };
            verified_end.fetch_max(offset, Ordering::AcqRel);
            if !self.log.damaged_offsets().is_empty() {
                return self.read_headers(request);
            }
        }
        Ok(Some((range, batches)))
    }

    /// Waits until the high watermark advances, the leader changes or the partition is removed. `has_changed` is called once,
    /// after the registration, and ends the wait if that has happened before.
    pub async fn wait_for_change(&self, has_changed: impl FnOnce() -> bool) {
        let registration = Registration(&self.waiters, FetchWaiter::with_isolation(1, false));
        self.waiters.register(&self.log, &registration.1);
        if !has_changed() {
            registration.1.woken().await;
        }
    }

    /// Whether this broker has led the partition without interruption since a leader epoch.
    pub fn is_leader_since(&self, epoch: i32) -> bool {
        self.has_led_since(&self.read_leadership(), epoch)
    }

    /// The leader epoch since which this broker leads without interruption, and the end of its log at that time. All records that
    /// earlier leaders have committed are before that offset, unless they are lost. `None` for the first leader.
    pub fn leadership_start(&self) -> Option<(i32, i64)> {
        let first_epoch = self.leads_since.load(Ordering::Acquire);
        Some((first_epoch, self.log.end_offset_for_epoch(first_epoch - 1)?.end_offset))
    }

    /// Counts a ShareFetch in the metrics of the topic, like a Fetch.
    pub fn observe_share_fetch(&self, has_failed: bool, bytes: usize) {
        self.metrics.observe_fetch(has_failed, bytes);
    }
}

struct Registration<'a>(&'a Waiters, Arc<FetchWaiter>);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.0.remove(&self.1);
    }
}

fn scan(
    range: &FileRange,
    mut aborted: Vec<AbortedTransaction>,
    request: &HeadersRequest,
    upper_bound: i64,
) -> Result<Vec<FoundBatch>, Failure> {
    let failure =
        |reason: String| Failure::new(ErrorCode::KAFKA_STORAGE_ERROR, format!("{range:?}: {reason}"));
    aborted.sort_unstable_by_key(|it| (it.producer_id, it.last_offset));
    let is_aborted = |header: &BatchHeader| {
        let (producer, offset) = (header.producer_id, header.base_offset);
        let next =
            aborted.get(aborted.partition_point(|it| (it.producer_id, it.last_offset) < (producer, offset)));
        header.attributes.is_transactional()
            && next.is_some_and(|it| it.producer_id == producer && it.first_offset <= offset)
    };
    let mut batches: Vec<FoundBatch> = Vec::new();
    let (mut window, mut window_start, mut position) = (Vec::new(), 0, 0);
    let mut missing = i64::try_from(request.records_max).unwrap_or(i64::MAX);
    while position < range.len && batches.len() < BATCHES_MAX {
        let previous = batches.last();
        if position + BATCH_HEADER_BYTES > window_start + window.len() {
            let is_small = missing > 0 && previous.is_some_and(|it| it.bytes.len() <= SMALL_BATCH_BYTES);
            let window_bytes = if is_small { WINDOW_BYTES } else { BATCH_HEADER_BYTES };
            window.resize(window_bytes.min(range.len - position), 0);
            range.read_at(&mut window, position).map_err(|error| failure(error.to_string()))?;
            window_start = position;
        }
        let header = BatchHeader::parse(&window[position - window_start..])
            .map_err(|error| failure(error.to_string()))?;
        let (mut offsets, bytes) =
            (header.base_offset..header.next_offset(), position..position + header.size_bytes());
        // No checksum covers the base offset. The records before a wrong one would count as compacted.
        let is_in_order = offsets.start >= previous.map_or(0, |it| it.offsets.end) && !offsets.is_empty();
        if !is_in_order || offsets.end > upper_bound || bytes.end > range.len {
            return Err(failure(format!("the header of the batch with the offsets {offsets:?} is damaged")));
        }
        let is_deliverable =
            header.record_count > 0 && !header.attributes.is_control() && !is_aborted(&header);
        if is_deliverable {
            if missing <= 0 {
                break;
            }
            if header.last_offset_delta.saturating_sub(header.record_count) >= GAP_OFFSETS_MAX {
                let first = blocking::in_place(|| first_record_offset(range, &bytes));
                offsets.start = first.filter(|first| offsets.contains(first)).unwrap_or(offsets.start);
            }
            missing -= (offsets.end - offsets.start.max(request.offset)).max(0);
        }
        position = bytes.end;
        let has_gaps = i64::from(header.record_count) < offsets.end - offsets.start;
        batches.push(FoundBatch { offsets, bytes, is_deliverable, has_gaps });
    }
    Ok(batches)
}

/// `None` if the batch cannot be read, which its reader then notices.
fn first_record_offset(range: &FileRange, bytes: &Range<usize>) -> Option<i64> {
    let mut buffer = vec![0; bytes.len()];
    range.read_at(&mut buffer, bytes.start).ok()?;
    let batch = Batch::parse(&buffer.into()).ok()?;
    batch.check_crc().ok()?;
    Some(batch.records(DECOMPRESSED_BYTES_MAX).ok()?.next()?.ok()?.offset)
}
