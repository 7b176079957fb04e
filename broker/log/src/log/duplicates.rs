//! Compares a batch that repeats sequence numbers with the stored one. A duplicate is acknowledged without being written, and
//! the numbers alone do not prove one: franz-go and librdkafka can start again at 0 with the same producer id and epoch.
//! KafkaJS takes back the numbers of a failed request, sends its records to other partitions, and uses the numbers again.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use millrace_protocol::records::{BATCH_HEADER_BYTES, Batch, BatchHeader, Body, RecordRef, TimestampType};

use super::Log;
use super::producers::read_backwards;
use crate::LogError;
use crate::producers::{BatchMetadata, Duplicate, end_offset_max};
use crate::scan::{LOOKUP_WINDOW_BYTES, Scan};
use crate::segment::Segment;
use crate::validate::ValidatedBatch;

/// A search reads at most this many parts of the log, each of about 64 KiB.
const SEARCH_STEPS_MAX: usize = 256;
/// Records are compared only up to this decompressed size.
const COMPARED_BYTES_MAX: usize = 16 << 20;
/// How the names of the headers begin that tracing libraries replace in a retry.
const TRACING_HEADERS: [&str; 13] = [
    "traceparent",
    "tracestate",
    "b3",
    "x-b3-",
    "uber-trace-id",
    "x-datadog-",
    "dd-pathway-",
    "x_instana_",
    "sentry-trace",
    "baggage",
    "sw8",
    "elasticapm",
    "newrelic",
];
const WARNING_PERIOD_MS: i64 = 10_000;

impl Log {
    /// Whether `batch` may have other records than `first`, one of the last five batches of its producer. Kafka never compares
    /// them.
    pub(super) fn contradicts(&self, batch: &ValidatedBatch, first: &Duplicate) -> bool {
        let compared = self.read_segments(|segments, _| {
            match read_stored(segments, first.last_offset, &batch.header)? {
                Some(stored) if batch.records == stored.bytes[BATCH_HEADER_BYTES..] => Ok(Some(false)),
                Some(stored) if stored.header.record_count > 0 => has_other_records(batch, &stored).map(Some),
                _ => Ok(None),
            }
        });

        // Without the stored records, only their timestamp is left. After a transaction, it can be that of the marker.
        let BatchHeader { attributes, max_timestamp, .. } = batch.header;
        let is_producers_time =
            attributes.timestamp_type() == TimestampType::CreateTime && !attributes.is_transactional();
        compared.flatten().unwrap_or(is_producers_time && max_timestamp != first.timestamp_ms)
    }

    /// Whether the producer has given up `latest`, and begins `batch` with new records at the same sequence number.
    pub(super) fn has_newer_records(&self, batch: &ValidatedBatch, latest: &BatchMetadata) -> bool {
        let compared = self.read_segments(|segments, _| {
            let wanted = BatchHeader { last_offset_delta: latest.offset_delta, ..batch.header };
            let Some(stored) = read_stored(segments, latest.last_offset, &wanted)? else { return Ok(false) };
            // A delayed request is older than the stored batch.
            let is_complete = stored.header.record_count - 1 == latest.offset_delta;
            if !is_complete || producers_time_ms(&batch.header) <= producers_time_ms(&stored.header) {
                return Ok(false);
            }

            let (new, stored) = bodies(batch, &stored)?;
            let Some(first) = new.refs().next().transpose()? else { return Ok(false) };
            let mut lacks_key = false;
            for record in stored.refs() {
                let record = record?;
                // A retry begins with the same record, whatever its codec, timestamps and length are. A continued copy of a
                // topic can begin with a later one.
                let may_be_same = record.offset == first.offset || record.timestamp_ms == first.timestamp_ms;
                if may_be_same && (record.key, record.value) == (first.key, first.value) {
                    return Ok(false);
                }
                lacks_key |= record.key.is_none();
            }
            // The retry of records with keys comes to this partition. After `batch`, it would be stored again.
            Ok(lacks_key)
        });
        compared.unwrap_or(false)
    }

    /// The producer gets no error, so only this tells that its records may be stored twice.
    pub(super) fn warn_of_reuse(&self, producer_id: i64, sequence: i32, now_ms: i64) {
        static LAST_PERIOD: AtomicI64 = AtomicI64::new(-1);
        let period = now_ms / WARNING_PERIOD_MS;
        if LAST_PERIOD.swap(period, Ordering::Relaxed) != period {
            tracing::warn!(
                partition = %self.partition,
                producer_id,
                sequence,
                "a producer has reused a sequence number for new records. They are stored, but the topic may have its previous \
                 records twice. With KafkaJS, give each message a key or a partition, and wait for each send before the next"
            );
        }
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

/// The latest timestamp in the header that the producer has set.
fn producers_time_ms(header: &BatchHeader) -> i64 {
    match header.attributes.timestamp_type() {
        TimestampType::CreateTime => header.max_timestamp,
        TimestampType::LogAppendTime => header.base_timestamp,
    }
}

/// The records of both batches, at the offsets of the stored one.
fn bodies(batch: &ValidatedBatch, stored: &Batch) -> Result<(Body, Body), LogError> {
    let header = BatchHeader { base_offset: stored.header.base_offset, ..batch.header };
    let bytes = [&header.to_bytes()[..], &batch.records[..]].concat().into();
    Ok((Batch { header, bytes }.body(COMPARED_BYTES_MAX)?, stored.body(COMPARED_BYTES_MAX)?))
}

/// Timestamps, added headers and those of tracing do not count, because KafkaJS and Sarama build a batch again for a retry, with
/// the current time, and Sarama after another call of its interceptors.
fn repeats(new: &RecordRef<'_>, stored: &RecordRef<'_>) -> bool {
    let mut headers = new.headers();
    (new.key, new.value) == (stored.key, stored.value)
        && stored
            .headers()
            .filter(|(name, _)| !is_for_tracing(name))
            .all(|header| headers.any(|other| other == header))
}

fn is_for_tracing(name: &[u8]) -> bool {
    TRACING_HEADERS
        .iter()
        .any(|start| name.get(..start.len()).is_some_and(|name| name.eq_ignore_ascii_case(start.as_bytes())))
}

/// Compares the records that compaction has left.
fn has_other_records(batch: &ValidatedBatch, stored: &Batch) -> Result<bool, LogError> {
    let (new, stored) = bodies(batch, stored)?;
    let mut new = new.refs().map_while(Result::ok);
    for record in stored.refs() {
        let record = record?;
        let repeated = new.find(|new| new.offset == record.offset);
        if repeated.is_none_or(|new| !repeats(&new, &record)) {
            return Ok(true);
        }
    }
    Ok(false)
}
