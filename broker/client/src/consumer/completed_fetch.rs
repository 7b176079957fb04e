//! The data of a Fetch response for one partition (Kafka's `CompletedFetch`). Batches are decompressed on
//! demand. Control batches, batches before the position and aborted transactions are skipped.

use std::collections::HashSet;

use bytes::Bytes;
use millrace_protocol::messages::fetch::AbortedTransaction;
use millrace_protocol::records::{
    Batch, BatchHeader, Batches, Body, Header, LOG_OVERHEAD_BYTES, RecordRef, RecordsError, TimestampType,
};

use crate::topic_partition::TopicPartition;

/// Limit for one decompressed batch.
const BATCH_BYTES_MAX: usize = 512 << 20;

/// The type of an abort marker (`org.apache.kafka.common.record.ControlRecordType`).
const ABORT: i16 = 0;

/// A consumed record. Its bytes are slices of the Fetch response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerRecord {
    /// The partition.
    pub partition: TopicPartition,
    /// Its offset.
    pub offset: i64,
    /// Milliseconds since 1970.
    pub timestamp_ms: i64,
    /// Whether the producer or the broker set the timestamp.
    pub timestamp_type: TimestampType,
    /// The leader epoch when it was written, if known.
    pub leader_epoch: Option<i32>,
    /// The key; `None` is Kafka's null.
    pub key: Option<Bytes>,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The headers, in order; keys may repeat.
    pub headers: Vec<Header>,
}

/// A decompressed batch.
#[derive(Debug, Clone)]
pub struct FetchedBatch {
    /// The partition.
    pub partition: TopicPartition,
    pub(super) body: Body,
    /// Records before this offset are skipped.
    pub(super) first_offset: i64,
}

impl FetchedBatch {
    /// The records without copying. Ends after the first error.
    pub fn records(&self) -> impl Iterator<Item = Result<RecordRef<'_>, RecordsError>> {
        let first = self.first_offset;
        self.body.refs().filter(move |record| record.as_ref().map_or(true, |record| record.offset >= first))
    }

    /// The offset after the batch.
    #[must_use]
    pub fn next_offset(&self) -> i64 {
        self.body.header.next_offset()
    }

    /// The records as slices of the response. Ends after the first error.
    pub(crate) fn into_records(self) -> impl Iterator<Item = Result<ConsumerRecord, RecordsError>> {
        let (leader_epoch, timestamp_type) =
            (self.leader_epoch(), self.body.header.attributes.timestamp_type());
        let Self { partition, body, first_offset } = self;
        let records = body.into_records();
        let records =
            records.filter(move |record| record.as_ref().map_or(true, |it| it.offset >= first_offset));
        records.map(move |record| {
            record.map(|record| ConsumerRecord {
                partition: partition.clone(),
                offset: record.offset,
                timestamp_ms: record.timestamp_ms,
                timestamp_type,
                leader_epoch,
                key: record.key,
                value: record.value,
                headers: record.headers,
            })
        })
    }

    pub(super) fn leader_epoch(&self) -> Option<i32> {
        Some(self.body.header.leader_epoch).filter(|epoch| *epoch >= 0)
    }
}

/// The fetched data of a partition.
#[derive(Debug)]
pub(crate) struct CompletedFetch {
    pub(super) partition: TopicPartition,
    /// The version of the position when it was requested.
    pub(super) version: u64,
    /// The intact batch that could not be decompressed.
    pub(super) unreadable: Option<BatchHeader>,
    batches: Batches,
    check_crcs: bool,
    /// Aborted transactions that start later; the next one is last. Brokers send them for `read_committed`.
    aborted_transactions: Vec<AbortedTransaction>,
    /// Producers with an aborted transaction at the current offset.
    aborted_producer_ids: HashSet<i64>,
}

/// The offset after the last complete batch; `None` if there is none.
pub(super) fn end_offset(bytes: &Bytes) -> Option<i64> {
    let mut rest: &[u8] = bytes;
    let mut end = None;
    while let Ok(header) = BatchHeader::parse(rest) {
        let Some(after) = rest.get(header.length as usize + LOG_OVERHEAD_BYTES..) else { break };
        end = Some(header.next_offset());
        rest = after;
    }
    end
}

impl CompletedFetch {
    pub(crate) fn new(
        partition: TopicPartition,
        version: u64,
        bytes: Bytes,
        mut aborted: Vec<AbortedTransaction>,
        check_crcs: bool,
    ) -> Self {
        aborted.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
        Self {
            partition,
            version,
            unreadable: None,
            batches: Batches::new(bytes),
            check_crcs,
            aborted_transactions: aborted,
            aborted_producer_ids: HashSet::new(),
        }
    }

    /// The size of the remaining data.
    pub(super) fn size_bytes(&self) -> usize {
        self.batches.rest().len()
    }

    /// The next batch with records from `position` on. Advances the position over batches that are skipped.
    ///
    /// # Errors
    /// If a batch is corrupt.
    pub(crate) fn next_batch(&mut self, position: &mut i64) -> Result<Option<FetchedBatch>, RecordsError> {
        while let Some(batch) = self.batches.next() {
            let batch = match batch {
                // Brokers truncate the last batch at the size limit.
                Err(RecordsError::Short { .. }) => return Ok(None),
                batch => batch?,
            };
            if self.check_crcs { batch.validate() } else { batch.header.check_fields() }?;
            let is_skipped = self.is_skipped(&batch)?;
            if !is_skipped && batch.header.next_offset() > *position {
                let partition = self.partition.clone();
                let body =
                    batch.body(BATCH_BYTES_MAX).inspect_err(|_| self.unreadable = Some(batch.header))?;
                return Ok(Some(FetchedBatch { partition, body, first_offset: *position }));
            }
            *position = batch.header.next_offset().max(*position);
        }
        Ok(None)
    }

    /// Whether a batch is a control batch or belongs to an aborted transaction. Every batch has to be checked
    /// in order, because the markers end the transactions.
    pub(crate) fn is_skipped(&mut self, batch: &Batch) -> Result<bool, RecordsError> {
        let (header, producer) = (batch.header, batch.header.producer_id);
        let has_started =
            |transaction: &mut AbortedTransaction| transaction.first_offset <= header.last_offset();
        while let Some(transaction) = self.aborted_transactions.pop_if(has_started) {
            self.aborted_producer_ids.insert(transaction.producer_id);
        }
        if header.attributes.is_control() {
            // The key of a control record is a version and a type, two bytes each.
            let body = batch.body(BATCH_BYTES_MAX)?;
            let key = body.refs().next().transpose()?.and_then(|record| record.key);
            if key.and_then(|key| key.get(2..4)) == Some(&ABORT.to_be_bytes()[..]) {
                self.aborted_producer_ids.remove(&producer);
            }
            return Ok(true);
        }
        Ok(header.attributes.is_transactional() && self.aborted_producer_ids.contains(&producer))
    }
}

#[cfg(test)]
mod tests;
