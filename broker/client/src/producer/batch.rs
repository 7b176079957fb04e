//! A batch of records: filled by callers, encoded when it is first sent, renumbered after an epoch bump, and
//! split if it is too large for the broker.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use millrace_protocol::records::{
    BATCH_HEADER_BYTES, Batch as RecordBatch, BatchBuilder, BatchHeader, BatchOptions, Header, ProducerState,
    RecordsError, add_sequence,
};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::Record;
use super::delivery::{BatchResult, Written};
use super::queue::BatchSettings;
use crate::error::ClientError;
use crate::topic_partition::TopicPartition;

/// Maximum decompressed size of a batch. Practically unlimited, because this client created the batch.
const DECOMPRESSED_BYTES_MAX: usize = i32::MAX as usize;

/// Maximum size of a record without key, value and headers
/// (`org.apache.kafka.common.record.DefaultRecord.MAX_RECORD_OVERHEAD`).
const RECORD_OVERHEAD_MAX: usize = 21;

/// The order of a batch within its partition: the number of the original batch (not Kafka's sequence number), and
/// the index of the first record in it, which is 0 unless the batch was split.
pub(super) type BatchOrder = (u64, i32);

/// A record to append.
#[derive(Debug, Clone, Copy)]
pub(super) struct NewRecord<'a> {
    pub(super) record: Record<'a>,
    /// The record's timestamp, or the current time.
    pub(super) timestamp_ms: i64,
    /// Upper bound for the encoded size of the record.
    pub(super) bytes_max: usize,
}

impl<'a> NewRecord<'a> {
    pub(super) fn new(record: Record<'a>, now_ms: i64) -> Self {
        let field = |bytes: Option<&[u8]>| bytes.map_or(1, |bytes| varint_bytes(bytes.len()) + bytes.len());
        let header = |header: &Header| field(Some(&header.key)) + field(header.value.as_deref());
        let headers_bytes =
            varint_bytes(record.headers.len()) + record.headers.iter().map(header).sum::<usize>();
        let bytes_max = RECORD_OVERHEAD_MAX + field(record.key) + field(record.value) + headers_bytes;
        Self { record, timestamp_ms: record.timestamp_ms.unwrap_or(now_ms), bytes_max }
    }
}

/// The number of bytes that a length takes as a zigzag varint.
fn varint_bytes(length: usize) -> usize {
    let bits = usize::BITS - (length << 1 | 1).leading_zeros();
    bits.div_ceil(7) as usize
}

#[derive(Debug)]
enum Content {
    Filling(BatchBuilder),
    Encoded(Bytes),
    /// Encoding failed.
    Invalid,
}

/// A batch of records for one partition.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) order: BatchOrder,
    pub(super) created: Instant,
    /// No more records can be added.
    pub(super) is_closed: bool,
    /// Number of times the batch was sent.
    pub(super) attempts: u32,
    pub(super) retry_at: Instant,
    /// The error of the last attempt.
    pub(super) last_error: Option<ClientError>,
    /// Producer id, epoch and sequence number, once they are assigned.
    pub(super) producer_state: Option<ProducerState>,
    pub(super) result: Arc<BatchResult>,
    content: Content,
    pub(super) count: usize,
    pub(super) append_times: Vec<std::time::Instant>,
    pub(super) tags: Vec<u64>,
    /// The index of the first record that the broker has named as invalid.
    pub(super) invalid_index: Option<usize>,
    /// The batch's share of `buffer.memory`.
    memory: Option<OwnedSemaphorePermit>,
}

impl Batch {
    pub(super) fn new(
        order: BatchOrder,
        partition: &TopicPartition,
        settings: &BatchSettings,
        capacity_bytes: usize,
        memory: OwnedSemaphorePermit,
    ) -> Self {
        let BatchSettings { compression, transactional, .. } = *settings;
        let options = BatchOptions { compression, transactional, ..BatchOptions::default() };
        let capacity_bytes = capacity_bytes.saturating_sub(BATCH_HEADER_BYTES);
        let now = Instant::now();
        Self {
            order,
            created: now,
            is_closed: false,
            attempts: 0,
            retry_at: now,
            last_error: None,
            producer_state: None,
            result: BatchResult::new(partition.clone()),
            content: Content::Filling(BatchBuilder::with_capacity(options, capacity_bytes)),
            count: 0,
            append_times: Vec::new(),
            tags: Vec::new(),
            invalid_index: None,
            memory: Some(memory),
        }
    }

    /// Appends a record and returns its index, or `None` if the batch is closed or full. The first record always
    /// fits.
    pub(super) fn append(&mut self, new: &NewRecord<'_>, settings: &BatchSettings) -> Option<i32> {
        let Content::Filling(builder) = &mut self.content else { return None };
        let is_full = !builder.is_empty() && builder.size_bytes() + new.bytes_max > settings.batch_bytes;
        if self.is_closed || is_full {
            return None;
        }
        let Record { key, value, headers, due_at, tag, .. } = new.record;
        let index = builder.append(new.timestamp_ms, key, value, headers);
        self.count = builder.count();
        self.is_closed = builder.size_bytes() >= settings.batch_bytes;
        self.tags.extend(tag);
        if settings.track_latency {
            self.append_times.push(due_at.unwrap_or_else(std::time::Instant::now));
        }
        Some(index)
    }

    /// The size in a request. Before the batch is encoded, this is an estimate.
    pub(super) fn size_bytes(&self) -> usize {
        match &self.content {
            Content::Filling(builder) => builder.size_bytes(),
            Content::Encoded(bytes) => bytes.len(),
            Content::Invalid => 0,
        }
    }

    /// The next sequence number, if the batch has one.
    pub(super) fn next_sequence(&self) -> Option<i32> {
        self.producer_state
            .map(|producer_state| add_sequence(producer_state.base_sequence, self.count as i32))
    }

    /// The encoded batch. Encodes it on the first call.
    ///
    /// # Errors
    /// If the records cannot be compressed.
    pub(super) fn encode(&mut self) -> Result<Bytes, RecordsError> {
        self.is_closed = true;
        let bytes = match std::mem::replace(&mut self.content, Content::Invalid) {
            Content::Invalid => return Err(RecordsError::InvalidBatch("the batch could not be encoded")),
            Content::Encoded(bytes) => self.renumber(bytes)?,
            Content::Filling(mut builder) => {
                if let Some(producer_state) = self.producer_state {
                    builder.set_producer(producer_state);
                }
                builder.build()?
            }
        };
        self.content = Content::Encoded(bytes.clone());
        Ok(bytes)
    }

    /// The encoded batch with the current producer id, epoch and sequence number.
    fn renumber(&self, bytes: Bytes) -> Result<Bytes, RecordsError> {
        let Some(producer_state) = self.producer_state else { return Ok(bytes) };
        let old = BatchHeader::parse(&bytes)?;
        let new = BatchHeader {
            producer_id: producer_state.id,
            producer_epoch: producer_state.epoch,
            base_sequence: producer_state.base_sequence,
            ..old
        };
        if new == old {
            return Ok(bytes);
        }
        let body = bytes.get(BATCH_HEADER_BYTES..).unwrap_or_default();
        let mut renumbered = BytesMut::with_capacity(bytes.len());
        renumbered.extend_from_slice(&new.with_crc(body).to_bytes());
        renumbered.extend_from_slice(body);
        Ok(renumbered.freeze())
    }

    /// Keeps the first half of the records and returns a batch with the rest; `None` if there is only one record.
    pub(super) fn split(&mut self) -> Option<Batch> {
        let middle = self.count / 2;
        let [first, second] = self.halves(middle)?;
        let first_index = self.order.1 + middle as i32;
        self.result.split(first_index);
        let after = Batch {
            order: (self.order.0, first_index),
            created: self.created,
            is_closed: true,
            attempts: self.attempts,
            retry_at: self.retry_at,
            last_error: None,
            producer_state: self.producer_state.map(|producer_state| ProducerState {
                base_sequence: add_sequence(producer_state.base_sequence, middle as i32),
                ..producer_state
            }),
            result: Arc::clone(&self.result),
            content: Content::Encoded(second),
            count: self.count - middle,
            append_times: self.append_times.split_off(middle.min(self.append_times.len())),
            tags: self.tags.split_off(middle.min(self.tags.len())),
            invalid_index: None,
            memory: None,
        };
        (self.content, self.count) = (Content::Encoded(first), middle);
        Some(after)
    }

    /// Encodes each half of the records as a batch.
    fn halves(&self, middle: usize) -> Option<[Bytes; 2]> {
        let Content::Encoded(bytes) = &self.content else { return None };
        if middle == 0 {
            return None;
        }
        let batch = RecordBatch::parse(bytes).ok()?;
        let compression = batch.header.attributes.compression().ok()?;
        let transactional = batch.header.attributes.is_transactional();
        let options = || BatchOptions { compression, transactional, ..BatchOptions::default() };
        let mut builders = [BatchBuilder::new(options()), BatchBuilder::new(options())];
        for (index, record) in batch.records(DECOMPRESSED_BYTES_MAX).ok()?.enumerate() {
            let record = record.ok()?;
            let (key, value) = (record.key.as_deref(), record.value.as_deref());
            builders[usize::from(index >= middle)].append(record.timestamp_ms, key, value, &record.headers);
        }
        let [first, second] = builders;
        Some([first.build().ok()?, second.build().ok()?])
    }

    pub(super) fn is_expired(&self, now: Instant, delivery_timeout: Duration) -> bool {
        now.duration_since(self.created) >= delivery_timeout
    }

    /// The indexes of the batch's records in [`BatchResult`].
    pub(super) fn records(&self) -> Range<i32> {
        self.order.1..self.order.1 + self.count as i32
    }

    /// Completes the batch. Later calls have no effect.
    pub(super) fn finish(&mut self, result: Result<Written, ClientError>) {
        self.memory = None;
        self.result.finish(self.records(), result);
    }
}

/// Completes a dropped batch with an error, so that callers do not wait forever.
impl Drop for Batch {
    fn drop(&mut self) {
        self.finish(Err(ClientError::Closed));
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use futures_util::FutureExt;
    use millrace_protocol::records::Compression;
    use proptest::prelude::*;
    use tokio::sync::Semaphore;

    pub(in crate::producer) fn settings() -> BatchSettings {
        BatchSettings {
            batch_bytes: 100,
            compression: Compression::None,
            linger: Duration::from_millis(5),
            idempotent: true,
            transactional: false,
            in_flight_max: 5,
            retries: 10,
            backoff: crate::Backoff::from_ms(0, 0),
            delivery_timeout: Duration::from_secs(120),
            track_latency: false,
        }
    }

    pub(in crate::producer) fn permit() -> OwnedSemaphorePermit {
        Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap()
    }

    fn batch(compression: Compression, values: &[&str]) -> Batch {
        let settings = BatchSettings { batch_bytes: 1000, compression, ..settings() };
        let mut batch = Batch::new((3, 0), &TopicPartition::new("t", 0), &settings, 1000, permit());
        for value in values {
            let record = Record { value: Some(value.as_bytes()), ..Record::to("t") };
            batch.append(&NewRecord::new(record, 5), &settings).unwrap();
        }
        batch
    }

    fn values(bytes: &Bytes) -> Vec<Bytes> {
        let batch = RecordBatch::parse(bytes).unwrap();
        batch.validate().unwrap();
        batch.records(1 << 20).unwrap().map(|record| record.unwrap().value.unwrap()).collect()
    }

    #[tokio::test]
    async fn a_new_sequence_number_does_not_change_the_records() {
        let mut batch = batch(Compression::Lz4, &["v1", "v2"]);
        batch.producer_state = Some(ProducerState { id: 7, epoch: 0, base_sequence: 10 });
        let first = batch.encode().unwrap();
        assert_eq!(batch.encode().unwrap(), first);
        batch.producer_state = Some(ProducerState { id: 7, epoch: 1, base_sequence: 0 });
        let second = batch.encode().unwrap();
        assert_eq!(values(&second), values(&first));
        let header = BatchHeader::parse(&second).unwrap();
        assert_eq!((header.producer_epoch, header.base_sequence), (1, 0));
    }

    #[tokio::test]
    async fn a_split_batch_keeps_order_and_sequence_numbers() {
        let mut first = batch(Compression::None, &["a", "b", "c", "d", "e"]);
        first.producer_state = Some(ProducerState { id: 7, epoch: 0, base_sequence: i32::MAX });
        first.encode().unwrap();
        let mut second = first.split().unwrap();
        assert_eq!(values(&first.encode().unwrap()), ["a", "b"]);
        assert_eq!(values(&second.encode().unwrap()), ["c", "d", "e"]);
        assert_eq!(
            first.next_sequence(),
            second.producer_state.map(|producer_state| producer_state.base_sequence)
        );
        assert_eq!((first.records(), second.records()), (0..2, 2..5));
        let middle = first.split().unwrap();
        assert!(first.order < middle.order && middle.order < second.order);
        assert!(first.split().is_none(), "one record cannot be split");
        drop((first, middle));
        assert!(second.result.finished().now_or_never().is_none());
        second.finish(Ok(Written::UNKNOWN_OFFSET));
        second.result.finished().await;
    }

    #[tokio::test]
    async fn the_first_record_always_fits() {
        let mut batch = batch(Compression::None, &[]);
        let append = |batch: &mut Batch, value: &[u8]| {
            let record = Record { value: Some(value), ..Record::to("t") };
            batch.append(&NewRecord::new(record, 5), &settings())
        };
        assert_eq!(append(&mut batch, &[0; 500]), Some(0));
        assert!(batch.is_closed);
        assert_eq!(append(&mut batch, b""), None);
    }

    proptest! {
        #[test]
        fn the_estimated_size_is_a_tight_upper_limit(
            key: Option<Vec<u8>>, value: Option<Vec<u8>>, header_key: Vec<u8>, header_value: Option<Vec<u8>>,
        ) {
            let headers = [Header { key: header_key.into(), value: header_value.map(Bytes::from) }];
            let record =
                Record { key: key.as_deref(), value: value.as_deref(), headers: &headers, ..Record::to("t") };
            let mut builder = BatchBuilder::new(BatchOptions::default());
            builder.append(0, Some(b""), None, &[]);
            let before = builder.size_bytes();
            builder.append(i64::MAX / 2, record.key, record.value, &headers);
            let (actual, max) = (builder.size_bytes() - before, NewRecord::new(record, 0).bytes_max);
            prop_assert!(actual <= max && max - actual <= RECORD_OVERHEAD_MAX, "{actual} of {max}");
        }
    }
}
