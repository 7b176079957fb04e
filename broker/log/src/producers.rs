//! The idempotent producers of a partition with their ongoing transactions (Kafka's `ProducerStateManager`), and their
//! snapshot files.

mod transactions;

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::io::IoSlice;
use std::path::Path;

use bytes::{Buf, BufMut};
use millrace_protocol::records::{BatchHeader, NO_PRODUCER_EPOCH, NO_SEQUENCE, add_sequence, crc32c};

use self::transactions::FirstBatch;
use crate::LogError;
use crate::disk::{Disk, OpenMode, read_file, write_file};
use crate::transactions::{AbortedTransaction, CompletedTransaction, TransactionMarker};

/// Batches kept for each producer to detect duplicates: as many as an idempotent producer may have in flight to one broker.
const BATCHES_KEPT: usize = 5;
/// Sequence numbers wrap, so a number is earlier or later than another one only within this distance.
pub(crate) const DISTANCE_MAX: i32 = 1 << 30;
/// Expired producers that a partition remembers.
const EXPIRED_KEPT: usize = 1000;

/// The earlier append of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Duplicate {
    pub(crate) base_offset: i64,
    pub(crate) last_offset: i64,
    pub(crate) timestamp_ms: i64,
}

impl Duplicate {
    pub(crate) fn of(header: &BatchHeader) -> Self {
        let (base_offset, last_offset) = (header.base_offset, header.last_offset());
        Self { base_offset, last_offset, timestamp_ms: header.max_timestamp }
    }
}

/// The offset before which a stored batch with the sequence numbers of `header` ends, if its producer has stored the later number
/// `sequence` at `offset`. `None` if that number is not later.
pub(crate) fn end_offset_max(header: &BatchHeader, sequence: i32, offset: i64) -> Option<i64> {
    let distance = sequence.wrapping_sub(header.last_sequence()) & i32::MAX;
    (1..DISTANCE_MAX).contains(&distance).then(|| offset.saturating_sub(i64::from(distance - 1)))
}

/// Metadata of an appended batch, to detect duplicates (Kafka's `BatchMetadata`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct BatchMetadata {
    pub(crate) last_sequence: i32,
    pub(crate) last_offset: i64,
    pub(crate) offset_delta: i32,
    pub(crate) timestamp_ms: i64,
}

impl BatchMetadata {
    fn of(header: &BatchHeader) -> Self {
        Self {
            last_sequence: header.last_sequence(),
            last_offset: header.last_offset(),
            offset_delta: header.last_offset_delta,
            timestamp_ms: header.max_timestamp,
        }
    }

    pub(crate) fn first_offset(&self) -> i64 {
        self.last_offset - i64::from(self.offset_delta)
    }

    fn first_sequence(&self) -> i32 {
        // Sequence numbers wrap from i32::MAX to 0.
        ((i64::from(self.last_sequence) - i64::from(self.offset_delta)) & i64::from(i32::MAX)) as i32
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Producer {
    epoch: i16,
    coordinator_epoch: i32,
    last_timestamp_ms: i64,
    /// First offset of the ongoing transaction.
    txn_first_offset: Option<i64>,
    /// Offset of the last marker, or -1. It is not in snapshots.
    last_marker_offset: i64,
    /// The latest batches, oldest first. Only the first `count` elements are used.
    batches: [BatchMetadata; BATCHES_KEPT],
    count: u8,
    /// Whether a batch that begins at another number than the latest one was refused since. It is not in snapshots.
    has_lost_order: bool,
}

impl Producer {
    fn new(epoch: i16) -> Self {
        let batches = [BatchMetadata::default(); BATCHES_KEPT];
        Self {
            epoch,
            coordinator_epoch: -1,
            last_timestamp_ms: -1,
            txn_first_offset: None,
            last_marker_offset: -1,
            batches,
            count: 0,
            has_lost_order: false,
        }
    }

    fn batches(&self) -> &[BatchMetadata] {
        &self.batches[..usize::from(self.count)]
    }

    fn last_sequence(&self) -> i32 {
        self.batches().last().map_or(NO_SEQUENCE, |last| last.last_sequence)
    }

    fn push(&mut self, batch: BatchMetadata) {
        self.has_lost_order = false;
        if usize::from(self.count) == BATCHES_KEPT {
            self.batches.copy_within(1.., 0);
        } else {
            self.count += 1;
        }
        self.batches[usize::from(self.count) - 1] = batch;
    }

    /// Adds a batch before the oldest one, if their sequence numbers are consecutive.
    fn push_front(&mut self, header: &BatchHeader) {
        let is_previous = self.batches().first().is_some_and(|oldest| {
            header.producer_epoch == self.epoch
                && oldest.first_sequence() == add_sequence(header.last_sequence(), 1)
        });
        if is_previous && usize::from(self.count) < BATCHES_KEPT {
            self.batches.copy_within(..usize::from(self.count), 1);
            self.batches[0] = BatchMetadata::of(header);
            self.count += 1;
        }
    }

    /// The latest batch, if it begins at the same sequence number.
    fn latest_at(&self, header: &BatchHeader) -> Option<&BatchMetadata> {
        let latest = self.batches().last()?;
        (self.epoch == header.producer_epoch && latest.first_sequence() == header.base_sequence)
            .then_some(latest)
    }

    /// The latest batch with the same sequence numbers.
    fn duplicate_of(&self, header: &BatchHeader) -> Option<Duplicate> {
        let (first, last) = (header.base_sequence, header.last_sequence());
        let is_same = |batch: &&BatchMetadata| batch.first_sequence() == first && batch.last_sequence == last;
        let batch = self.batches().iter().rev().find(is_same)?;
        let (base_offset, last_offset) = (batch.first_offset(), batch.last_offset);
        Some(Duplicate { base_offset, last_offset, timestamp_ms: batch.timestamp_ms })
    }

    fn check_sequence(&self, header: &BatchHeader) -> Result<(), LogError> {
        let (producer_id, found) = (header.producer_id, header.base_sequence);
        let (current, epoch) = (self.epoch, header.producer_epoch);
        if epoch < current {
            return Err(LogError::InvalidProducerEpoch { producer_id, current, found: epoch });
        }
        // A new epoch starts with sequence number 0.
        let last = if epoch == current { self.last_sequence() } else { NO_SEQUENCE };
        if found == add_sequence(last, 1) || current == NO_PRODUCER_EPOCH {
            return Ok(());
        }
        Err(LogError::OutOfOrderSequence { producer_id, last, found })
    }
}

/// Where the sequence of an expired or evicted producer ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ExpiredProducer {
    id: i64,
    epoch: i16,
    last_sequence: i32,
}

/// An idempotent producer, for DescribeProducers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerSummary {
    /// Producer id.
    pub producer_id: i64,
    /// Latest producer epoch.
    pub epoch: i16,
    /// Last sequence number, or -1.
    pub last_sequence: i32,
    /// Timestamp of the last batch, or -1.
    pub last_timestamp_ms: i64,
    /// Epoch of the last transaction coordinator, or -1.
    pub coordinator_epoch: i32,
    /// First offset of the open transaction, or -1.
    pub current_txn_start_offset: i64,
}

/// The idempotent producers of a partition.
#[derive(Debug, Default)]
pub(crate) struct Producers {
    /// Boxed to save memory: the map allocates several entries, but many partitions have only one producer.
    by_id: HashMap<i64, Box<Producer>>,
    /// The ongoing transactions by first offset and producer id, with the time of their first append if this process made it.
    ongoing: BTreeMap<(i64, i64), Option<i64>>,
    /// Markers before this offset may be missing from `by_id`, because their producers were removed or restored from a snapshot.
    markers_known_from: i64,
    /// Boxed, because most partitions have none.
    outside: Option<Box<Outside>>,
}

/// The producers that are not in `by_id`, oldest first.
#[derive(Debug, Default)]
struct Outside {
    /// Those that have tried to start a transaction.
    first_batches: VecDeque<FirstBatch>,
    /// The last [`EXPIRED_KEPT`] that left it. Only [`Producers::lacks_earlier`] uses them.
    expired: VecDeque<ExpiredProducer>,
}

impl Producers {
    fn outside(&self) -> &Outside {
        static NONE: Outside = Outside { first_batches: VecDeque::new(), expired: VecDeque::new() };
        self.outside.as_deref().unwrap_or(&NONE)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Whether a snapshot would be empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty() && self.outside().expired.is_empty()
    }

    /// First offset of the oldest ongoing transaction.
    pub(crate) fn first_ongoing_offset(&self) -> Option<i64> {
        self.ongoing.keys().next().map(|&(first_offset, _)| first_offset)
    }

    /// The same producers without their ongoing transactions.
    pub(crate) fn without_transactions(mut self) -> Self {
        self.by_id.values_mut().for_each(|producer| producer.txn_first_offset = None);
        self.ongoing.clear();
        self
    }

    /// Whether the batch is a marker that its producer's state does not reflect.
    pub(crate) fn has_ignored(&self, header: &BatchHeader) -> bool {
        TransactionMarker::is_in(header)
            && self.by_id.get(&header.producer_id).is_some_and(|producer| producer.coordinator_epoch < 0)
    }

    /// Checks that a batch continues its producer's sequence. Returns the earlier append if one of the last
    /// [`BATCHES_KEPT`] batches has the same sequence numbers.
    pub(crate) fn check(&self, header: &BatchHeader) -> Result<Option<Duplicate>, LogError> {
        if !header.has_producer_id() || header.base_sequence < 0 {
            return Ok(None);
        }
        let Some(producer) = self.by_id.get(&header.producer_id) else {
            // A new or expired producer may start with any sequence number (KIP-360).
            return Ok(None);
        };
        let is_current = producer.epoch == header.producer_epoch;
        if let Some(duplicate) = producer.duplicate_of(header).filter(|_| is_current) {
            return Ok(Some(duplicate));
        }
        producer.check_sequence(header)?;
        Ok(None)
    }

    /// The producer's latest batch, if a batch with this header and new records may take over its sequence number. A
    /// transaction would commit both batches, and after a refused batch, this one would overtake it.
    pub(crate) fn reusable_by(&self, header: &BatchHeader) -> Option<BatchMetadata> {
        let producer = self.by_id.get(&header.producer_id)?;
        let is_transactional = header.attributes.is_transactional() || producer.txn_first_offset.is_some();
        producer.latest_at(header).filter(|_| !is_transactional && !producer.has_lost_order).copied()
    }

    /// Notes a batch that was refused for its sequence numbers.
    pub(crate) fn note_refusal(&mut self, header: &BatchHeader) {
        if let Some(producer) = self.by_id.get_mut(&header.producer_id) {
            producer.has_lost_order |= producer.latest_at(header).is_none();
        }
    }

    /// The last sequence number of a producer, or -1.
    pub(crate) fn last_sequence(&self, producer_id: i64) -> i32 {
        self.by_id.get(&producer_id).map_or(NO_SEQUENCE, |producer| producer.last_sequence())
    }

    /// If a batch is older than the last [`BATCHES_KEPT`] ones of its producer, the offset before which it would end in the log.
    pub(crate) fn end_offset_of_older(&self, header: &BatchHeader) -> Option<i64> {
        let producer = self.by_id.get(&header.producer_id).filter(|it| it.epoch == header.producer_epoch)?;
        let oldest = producer.batches().first()?;
        end_offset_max(header, oldest.first_sequence(), oldest.first_offset())
    }

    /// Whether the producer has sent other batches before this one that are not in the log.
    pub(crate) fn lacks_earlier(&self, header: &BatchHeader) -> bool {
        if !header.has_producer_id() || header.base_sequence < 0 || header.producer_epoch == NO_PRODUCER_EPOCH
        {
            return false;
        }
        let live =
            self.by_id.get(&header.producer_id).map(|producer| (producer.epoch, producer.last_sequence()));
        let known = live.or_else(|| {
            let expired = self.outside().expired.iter().find(|expired| expired.id == header.producer_id)?;
            Some((expired.epoch, expired.last_sequence))
        });
        let last = match known {
            Some((epoch, _)) if epoch > header.producer_epoch => return false,
            Some((epoch, last_sequence)) if epoch == header.producer_epoch => last_sequence,
            _ => NO_SEQUENCE,
        };
        (2..DISTANCE_MAX).contains(&(header.base_sequence.wrapping_sub(last) & i32::MAX))
    }

    /// Applies an appended batch. If it is a marker, call [`Producers::end_transaction`] next.
    pub(crate) fn update(&mut self, header: &BatchHeader, count_max: u32) {
        if !header.has_producer_id() {
            return;
        }
        if !self.by_id.contains_key(&header.producer_id) {
            if let Some(outside) = &mut self.outside {
                outside.expired.retain(|expired| expired.id != header.producer_id);
                outside.first_batches.retain(|first| first.id != header.producer_id);
            }
            if self.len() >= count_max.max(1) as usize {
                self.evict_idle();
            }
        }
        let producer = self
            .by_id
            .entry(header.producer_id)
            .or_insert_with(|| Box::new(Producer::new(header.producer_epoch)));
        if header.producer_epoch != producer.epoch {
            producer.epoch = header.producer_epoch;
            producer.count = 0;
        }
        producer.last_timestamp_ms = header.max_timestamp;
        // Transaction markers have no sequence number.
        if header.base_sequence >= 0 {
            producer.push(BatchMetadata::of(header));
        }
        let is_transactional_data = header.attributes.is_transactional() && !header.attributes.is_control();
        if is_transactional_data && producer.txn_first_offset.is_none() {
            producer.txn_first_offset = Some(header.base_offset);
            self.ongoing.insert((header.base_offset, header.producer_id), None);
        }
    }

    /// Applies a marker. Returns `None` if the producer has no ongoing transaction: a coordinator repeats markers, and
    /// compaction removes the records before their marker.
    pub(crate) fn end_transaction(
        &mut self,
        header: &BatchHeader,
        marker: TransactionMarker,
    ) -> Option<CompletedTransaction> {
        let (producer_id, marker_offset) = (header.producer_id, header.last_offset());
        let producer = self.by_id.get_mut(&producer_id)?;
        // A marker that an operator wrote may have no coordinator epoch. Here -1 means that there was no marker.
        producer.coordinator_epoch = marker.coordinator_epoch.max(producer.coordinator_epoch).max(0);
        producer.last_marker_offset = marker_offset;
        let first_offset = producer.txn_first_offset.take()?;
        self.ongoing.remove(&(first_offset, producer_id));
        let aborted = (!marker.is_commit).then(|| AbortedTransaction {
            producer_id,
            first_offset,
            last_offset: marker_offset,
            last_stable_offset: self.first_ongoing_offset().unwrap_or(header.next_offset()),
        });
        Some(CompletedTransaction { first_offset, marker_offset, aborted })
    }

    /// Adds the batches before a snapshot, because the snapshot contains only the last batch of each producer.
    /// `older` is sorted by offset.
    pub(crate) fn backfill(&mut self, older: &[BatchHeader]) {
        for header in older.iter().rev().filter(|header| header.base_sequence >= 0) {
            if let Some(producer) = self.by_id.get_mut(&header.producer_id) {
                producer.push_front(header);
            }
        }
    }

    /// Whether all producers have [`BATCHES_KEPT`] batches, so that [`Producers::backfill`] is not needed.
    pub(crate) fn is_complete(&self) -> bool {
        self.by_id.values().all(|producer| usize::from(producer.count) == BATCHES_KEPT)
    }

    /// Removes producers whose last batch is at least `expiration_ms` old.
    pub(crate) fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        self.remove_where(|producer| now_ms.saturating_sub(producer.last_timestamp_ms) >= expiration_ms);
    }

    /// Moves the matching producers to `expired`. A producer with an ongoing transaction always stays.
    fn remove_where(&mut self, mut matches: impl FnMut(&Producer) -> bool) {
        let mut removed = Vec::new();
        self.by_id.retain(|&id, producer| {
            let keep = producer.txn_first_offset.is_some() || !matches(producer);
            let (epoch, last_sequence) = (producer.epoch, producer.last_sequence());
            if !keep {
                self.markers_known_from = self.markers_known_from.max(producer.last_marker_offset + 1);
            }
            if !keep && last_sequence >= 0 {
                removed.push((producer.last_timestamp_ms, ExpiredProducer { id, epoch, last_sequence }));
            }
            keep
        });
        removed.sort_unstable_by_key(|&(timestamp_ms, expired)| (timestamp_ms, expired.id));
        removed.into_iter().for_each(|(_, expired)| self.remember(expired));
    }

    fn remember(&mut self, expired: ExpiredProducer) {
        let kept = &mut self.outside.get_or_insert_default().expired;
        if kept.len() == EXPIRED_KEPT {
            kept.pop_front();
        }
        kept.push_back(expired);
    }

    /// Removes the eighth of the producers that has been idle longest. Removing only one would require a search of the
    /// whole map for each new producer.
    fn evict_idle(&mut self) {
        let idle = self.by_id.values().filter(|producer| producer.txn_first_offset.is_none());
        let mut times: Vec<i64> = idle.map(|producer| producer.last_timestamp_ms).collect();
        if times.is_empty() {
            return;
        }
        let last = times.len() / 8;
        let (_, &mut cutoff_ms, _) = times.select_nth_unstable(last);
        let mut remaining = last + 1;
        self.remove_where(|producer| {
            let evict = remaining > 0 && producer.last_timestamp_ms <= cutoff_ms;
            remaining -= usize::from(evict);
            evict
        });
    }

    /// All producers, sorted by id.
    pub(crate) fn summaries(&self) -> Vec<ProducerSummary> {
        let summaries = self.by_id.iter().map(|(&producer_id, producer)| ProducerSummary {
            producer_id,
            epoch: producer.epoch,
            last_sequence: producer.last_sequence(),
            last_timestamp_ms: producer.last_timestamp_ms,
            coordinator_epoch: producer.coordinator_epoch,
            current_txn_start_offset: producer.txn_first_offset.unwrap_or(-1),
        });
        let mut summaries: Vec<_> = summaries.collect();
        summaries.sort_unstable_by_key(|summary| summary.producer_id);
        summaries
    }

    /// Whether the batch is the last one of its producer, or a marker of an epoch without batches. Compaction keeps its
    /// header, which has the producer's epoch and sequence number.
    pub(crate) fn is_last_batch(&self, header: &BatchHeader) -> bool {
        self.by_id.get(&header.producer_id).is_some_and(|producer| match producer.batches().last() {
            Some(last) => {
                last.last_offset == header.last_offset() && last.last_sequence == header.last_sequence()
            }
            None => header.attributes.is_control() && header.producer_epoch == producer.epoch,
        })
    }
}

// Kafka's format of `.snapshot` files, version 1: version, CRC-32C of the rest, number of producers, 46 bytes for each
// producer. An expired producer has a sequence number, but neither an offset nor a timestamp.
const SNAPSHOT_VERSION: i16 = 1;
const SNAPSHOT_CRC_AT: usize = 2;
const SNAPSHOT_CRC_FROM: usize = 6;
const SNAPSHOT_HEADER_BYTES: usize = SNAPSHOT_CRC_FROM + 4;
const SNAPSHOT_PRODUCER_BYTES: usize = 8 + 2 + 4 + 8 + 4 + 8 + 4 + 8;

impl Producers {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let count = self.len() + self.outside().expired.len();
        let mut out = Vec::with_capacity(SNAPSHOT_HEADER_BYTES + count * SNAPSHOT_PRODUCER_BYTES);
        out.put_i16(SNAPSHOT_VERSION);
        out.put_u32(0);
        out.put_i32(count as i32);
        let mut producers: Vec<_> = self.by_id.iter().collect();
        producers.sort_unstable_by_key(|(id, _)| **id);
        let none = BatchMetadata { last_sequence: -1, last_offset: -1, offset_delta: 0, timestamp_ms: -1 };
        let mut put = |producer_id, producer: &Producer, last: &BatchMetadata| {
            out.put_i64(producer_id);
            out.put_i16(producer.epoch);
            out.put_i32(last.last_sequence);
            out.put_i64(last.last_offset);
            out.put_i32(last.offset_delta);
            out.put_i64(producer.last_timestamp_ms);
            out.put_i32(producer.coordinator_epoch);
            out.put_i64(producer.txn_first_offset.unwrap_or(-1));
        };
        for (&id, producer) in producers {
            put(id, producer, producer.batches().last().unwrap_or(&none));
        }
        for &ExpiredProducer { id, epoch, last_sequence } in &self.outside().expired {
            put(id, &Producer::new(epoch), &BatchMetadata { last_sequence, ..none });
        }
        let crc = crc32c(&out[SNAPSHOT_CRC_FROM..]);
        out[SNAPSHOT_CRC_AT..SNAPSHOT_CRC_FROM].copy_from_slice(&crc.to_be_bytes());
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, &'static str> {
        let mut rest = bytes;
        if rest.len() < SNAPSHOT_HEADER_BYTES {
            return Err("shorter than its header");
        }
        if rest.get_i16() != SNAPSHOT_VERSION {
            return Err("unknown version");
        }
        if rest.get_u32() != crc32c(&bytes[SNAPSHOT_CRC_FROM..]) {
            return Err("checksum does not match");
        }
        let count = usize::try_from(rest.get_i32()).ok();
        if count.and_then(|count| count.checked_mul(SNAPSHOT_PRODUCER_BYTES)) != Some(rest.len()) {
            return Err("number of producers does not match the size");
        }
        let (mut producers, mut ids) = (Self::default(), HashSet::new());
        for mut fields in rest.chunks_exact(SNAPSHOT_PRODUCER_BYTES) {
            let producer_id = fields.get_i64();
            if !ids.insert(producer_id) {
                return Err("a producer is listed twice");
            }
            let mut producer = Producer::new(fields.get_i16());
            let (last_sequence, last_offset) = (fields.get_i32(), fields.get_i64());
            let (offset_delta, timestamp_ms) = (fields.get_i32(), fields.get_i64());
            producer.last_timestamp_ms = timestamp_ms;
            producer.coordinator_epoch = fields.get_i32();
            if last_sequence >= 0 && last_offset < 0 {
                producers.remember(ExpiredProducer { id: producer_id, epoch: producer.epoch, last_sequence });
                continue;
            }
            producer.txn_first_offset = Some(fields.get_i64()).filter(|offset| *offset >= 0);
            producers.ongoing.extend(producer.txn_first_offset.map(|offset| ((offset, producer_id), None)));
            if last_sequence >= 0 {
                producer.push(BatchMetadata { last_sequence, last_offset, offset_delta, timestamp_ms });
            }
            producers.by_id.insert(producer_id, Box::new(producer));
        }
        Ok(producers)
    }
}

/// Writes a snapshot. If a crash damages it, its checksum does not match and an older one is used. A snapshot with an
/// ongoing transaction is durable, because a start without any snapshot may not read the batches.
pub(crate) fn write_snapshot(disk: &dyn Disk, path: &Path, producers: &Producers) -> Result<(), LogError> {
    let written = if producers.ongoing.is_empty() {
        let file = disk.open(path, OpenMode::Truncate);
        file.and_then(|file| file.write_all_at(&mut [IoSlice::new(&producers.encode())], 0))
    } else {
        write_file(disk, path, &producers.encode(), true)
    };
    written.map_err(LogError::storage("write", path))
}

/// Reads a snapshot. Returns [`LogError::BadFile`] if it is damaged.
pub(crate) fn read_snapshot(disk: &dyn Disk, path: &Path) -> Result<Producers, LogError> {
    let bytes = read_file(disk, path).map_err(LogError::storage("read", path))?;
    Producers::decode(&bytes)
        .map_err(|reason| LogError::BadFile { path: path.to_owned(), reason: reason.to_owned() })
}

#[cfg(test)]
mod tests;
