//! Compares a batch that repeats sequence numbers with the stored one. A duplicate is acknowledged without being written, and
//! the numbers alone do not prove one: franz-go and librdkafka can start again at 0 with the same producer id and epoch.

use std::sync::Arc;

use millrace_protocol::records::{BATCH_HEADER_BYTES, Batch, BatchHeader};

use super::Log;
use super::producers::read_backwards;
use crate::LogError;
use crate::producers::{Duplicate, end_offset_max};
use crate::scan::{LOOKUP_WINDOW_BYTES, Scan};
use crate::segment::Segment;
use crate::validate::ValidatedBatch;

/// A search reads at most this many parts of the log, each of about 64 KiB.
const SEARCH_STEPS_MAX: usize = 256;
/// Records are compared only up to this decompressed size.
const COMPARED_BYTES_MAX: usize = 16 << 20;

impl Log {
    /// Whether `batch` has other records than `first`, one of the last five batches of its producer. False if the stored batch
    /// is gone or cannot be read: Kafka never compares them.
    pub(super) fn contradicts(&self, batch: &ValidatedBatch, first: &Duplicate) -> bool {
        let compared = self.read_segments(|segments, _| {
            let stored = read_stored(segments, first.last_offset, &batch.header)?;
            let Some(stored) = stored.filter(|stored| !is_equal(batch, stored)) else { return Ok(false) };
            has_other_records(batch, &stored)
        });
        compared.unwrap_or(false)
    }

    /// Finds a batch that is equal to `batch` and ends before `end_offset`. Kafka rejects a batch that is older than the last
    /// five, although Java's producer repeats one if it was in flight to a silent leader.
    pub(super) fn find_equal(&self, batch: &ValidatedBatch, end_offset: i64) -> Option<Duplicate> {
        self.read_segments(|segments, log_end| {
            let Some(found) = search(segments, log_end, end_offset, &batch.header)? else { return Ok(None) };
            let stored = read_stored(segments, found.last_offset(), &batch.header)?;
            Ok(stored.filter(|stored| is_equal(batch, stored)).map(|stored| Duplicate::of(&stored.header)))
        })?
    }

    /// Calls `read` with the segments and the end of the log, without delaying other tasks. `None` after an error.
    fn read_segments<T>(&self, read: impl Fn(&[Arc<Segment>], i64) -> Result<T, LogError>) -> Option<T> {
        let (segments, log_end) = {
            let view = self.view.read();
            (view.segments.clone(), view.end_offset)
        };
        let result = self.pool.run_blocking(|| read(&segments, log_end));
        if let Err(error) = &result {
            // Retention may have deleted a segment.
            tracing::debug!(partition = %self.partition, %error, "repeated batch not compared");
        }
        result.ok()
    }
}

/// The header of the stored batch with the sequence numbers of `header`. Each later batch of the producer tells how many records
/// the search can skip.
fn search(
    segments: &[Arc<Segment>],
    log_end: i64,
    mut end_offset: i64,
    header: &BatchHeader,
) -> Result<Option<BatchHeader>, LogError> {
    let is_of_producer = |other: &&BatchHeader| {
        (other.producer_id, other.producer_epoch) == (header.producer_id, header.producer_epoch)
            && other.base_sequence >= 0
    };
    let mut headers = Vec::new();
    for _ in 0..SEARCH_STEPS_MAX {
        headers.clear();
        read_backwards(segments, end_offset, log_end, |step| {
            headers.extend_from_slice(step);
            !step.is_empty()
        })?;
        let Some(first) = headers.first() else { break };
        end_offset = first.base_offset;
        for other in headers.iter().rev().filter(is_of_producer) {
            match end_offset_max(header, other.base_sequence, other.base_offset) {
                Some(offset) => end_offset = end_offset.min(offset),
                None => return Ok(has_same_sequence(other, header).then_some(*other)),
            }
        }
    }
    Ok(None)
}

/// The batch at `offset`, if it has the producer and the sequence numbers of `header`.
fn read_stored(
    segments: &[Arc<Segment>],
    offset: i64,
    header: &BatchHeader,
) -> Result<Option<Batch>, LogError> {
    let before = segments.partition_point(|segment| segment.base_offset() <= offset);
    let Some(segment) = segments[..before].last() else { return Ok(None) };
    let size = segment.size_bytes();
    let Some(position) = segment.locate(offset, size)? else { return Ok(None) };
    if !has_same_sequence(&segment.header_at(position, size)?, header) {
        return Ok(None);
    }
    let stored = Scan::new(segment.log_file(), position, size, LOOKUP_WINDOW_BYTES)?.next_batch()?;
    Ok(stored.map(|(_, stored)| stored).filter(|stored| stored.check_crc().is_ok()))
}

fn has_same_sequence(one: &BatchHeader, other: &BatchHeader) -> bool {
    let key = |it: &BatchHeader| (it.producer_id, it.producer_epoch, it.base_sequence, it.last_offset_delta);
    key(one) == key(other)
}

/// Whether the records are the same bytes, with the same timestamps of the producer.
fn is_equal(batch: &ValidatedBatch, stored: &Batch) -> bool {
    batch.header.base_timestamp == stored.header.base_timestamp
        && batch.records == stored.bytes[BATCH_HEADER_BYTES..]
}

/// Compares the keys and values that compaction has left. Timestamps and headers do not count, because Sarama can build a batch
/// again for a retry, with the current time and after another call of its interceptors.
fn has_other_records(batch: &ValidatedBatch, stored: &Batch) -> Result<bool, LogError> {
    let header = BatchHeader { base_offset: stored.header.base_offset, ..batch.header };
    let bytes = [&header.to_bytes()[..], &batch.records[..]].concat().into();
    let (new, stored) = (Batch { header, bytes }.body(COMPARED_BYTES_MAX)?, stored.body(COMPARED_BYTES_MAX)?);
    let mut new = new.refs().map_while(Result::ok);
    for record in stored.refs() {
        let record = record?;
        let repeated = new.find(|new| new.offset == record.offset);
        if repeated.is_none_or(|new| (new.key, new.value) != (record.key, record.value)) {
            return Ok(true);
        }
    }
    Ok(false)
}
