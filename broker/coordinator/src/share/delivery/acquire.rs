//! Which records a fetch gets: the lowest offsets first, and fewer of those that have failed several times.

use std::ops::Range;

use millrace_protocol::messages::share_fetch::AcquiredRecords;

use super::{Delivery, DeliverySettings, MemberNumber, Record, State};

/// A batch in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogBatch {
    /// From its header. Members acknowledge those that compaction has removed as gaps.
    pub offsets: Range<i64>,
    /// False for markers, empty batches, and aborted ones under `read_committed`.
    pub is_deliverable: bool,
    /// Whether compaction has removed some of its records.
    pub has_gaps: bool,
}

/// What a fetch may acquire in one partition.
#[derive(Debug, Clone, Copy)]
pub struct FetchLimits {
    /// The sender.
    pub member: MemberNumber,
    /// What is left of `max.poll.records`.
    pub records_max: usize,
    /// `share.acquire.mode=record_limit` (KIP-1206). Otherwise a batch is completed if that at most doubles `records_max`,
    /// or if it has gaps.
    pub is_strict: bool,
    /// Whether the response has no records of other partitions.
    pub is_first: bool,
}

/// The records that a fetch has acquired.
#[derive(Debug, Default)]
pub struct Acquisition {
    /// For the response.
    pub ranges: Vec<AcquiredRecords>,
    /// The number of offsets in `ranges`.
    pub count: usize,
    /// For records in their last attempts: their previous delivery count, and how many of them a response may have.
    isolated: Option<(i16, usize)>,
}

impl Acquisition {
    /// Whether the response must have no other records, because one of these may crash the member.
    pub fn is_isolated(&self) -> bool {
        self.isolated.is_some()
    }

    fn add(&mut self, first_offset: i64, count: usize, delivery_count: i16) {
        let last_offset = first_offset + count as i64 - 1;
        self.count += count;
        match self.ranges.last_mut() {
            Some(last) if last.last_offset + 1 == first_offset && last.delivery_count == delivery_count => {
                last.last_offset = last_offset;
            }
            _ => self.ranges.push(AcquiredRecords { first_offset, last_offset, delivery_count }),
        }
    }

    /// Whether a record that was delivered `count` times may join. Records with many failures are only sent with their like, so
    /// that one bad record does not use up the attempts of its neighbours (KAFKA-17541).
    fn admit(&mut self, count: i16, batch_len: usize, fetch: &FetchLimits, limit: i16) -> bool {
        let threshold = (limit / 2 + limit % 2).max(2);
        match self.isolated {
            Some((previous, records_max)) => previous == count && self.count < records_max,
            None if count < threshold => true,
            None if self.count > 0 || !fetch.is_first => false,
            None => {
                let halvings = (count - threshold + 1).min(31);
                let records_max = if count >= limit - 1 { 1 } else { (batch_len >> halvings).max(1) };
                self.isolated = Some((count, records_max));
                true
            }
        }
    }
}

impl Delivery {
    /// Where the next fetch reads the log. `None` at the lock limit, unless a record was released.
    pub fn next_offset(&self, settings: &DeliverySettings) -> Option<i64> {
        if self.free_locks(settings) == 0 {
            return None;
        }
        let released = self.unfinished.iter().find(|record| matches!(record.state, State::Available));
        let unseen = self.unseen.first().filter(|_| self.unseen_capacity(1, settings) > 0);
        released.map(|record| record.offset).into_iter().chain(unseen.map(|range| range.start)).min()
    }

    /// Acquires records in `batches`, which a read of the log at the offset `from` has found. Other calls may have happened since
    /// [`Delivery::next_offset`] returned that offset.
    pub fn acquire(
        &mut self,
        from: i64,
        batches: impl IntoIterator<Item = LogBatch>,
        fetch: &FetchLimits,
        settings: &DeliverySettings,
        now_ms: i64,
    ) -> Acquisition {
        let until_ms = now_ms.saturating_add(settings.lock_duration_ms);
        let free_locks = self.free_locks(settings);
        let (mut acquisition, mut position) = (Acquisition::default(), from);
        for batch in batches {
            let (offsets, is_deliverable) = (&batch.offsets, batch.is_deliverable);
            self.skip(position..if is_deliverable { offsets.start } else { offsets.end });
            let fetch = &if acquisition.count.saturating_add(len(offsets)) > free_locks {
                FetchLimits { records_max: fetch.records_max.min(free_locks), is_strict: true, ..*fetch }
            } else {
                *fetch
            };
            if is_deliverable
                && !self.acquire_batch(&mut acquisition, &batch, position, fetch, settings, until_ms)
            {
                break;
            }
            position = position.max(offsets.end);
        }
        if acquisition.count > 0 {
            self.next_deadline_ms = self.next_deadline_ms.min(until_ms);
        }
        if !fetch.member.has_session() {
            acquisition
                .ranges
                .iter()
                .for_each(|range| self.note_change(range.first_offset..range.last_offset + 1));
        }
        acquisition
    }

    /// Returns whether the fetch continues with the next batch.
    fn acquire_batch(
        &mut self,
        acquisition: &mut Acquisition,
        LogBatch { offsets: batch, has_gaps, .. }: &LogBatch,
        from: i64,
        fetch: &FetchLimits,
        settings: &DeliverySettings,
        until_ms: i64,
    ) -> bool {
        if acquisition.count >= fetch.records_max {
            return false;
        }
        let (state, limit) =
            (State::Acquired { member: fetch.member, until_ms }, settings.delivery_count_limit);
        let mut offset = batch.start.max(from);
        let with_batch = acquisition.count + len(&(offset..batch.end));
        // A part of a batch may have only gaps. Java's consumer then fetches nothing until its `poll` times out.
        let completes_batch =
            !fetch.is_strict && (*has_gaps || with_batch <= fetch.records_max.saturating_mul(2));
        let records_max = if completes_batch { with_batch } else { fetch.records_max };
        let mut index = self.index(offset);
        while offset < batch.end {
            let next = self.unfinished.get(index).copied();
            if let Some(record) = next.filter(|record| record.offset == offset) {
                if matches!(record.state, State::Available) {
                    if acquisition.count >= records_max
                        || !acquisition.admit(record.delivery_count, len(batch), fetch, limit)
                    {
                        return false;
                    }
                    let delivery_count = record.delivery_count.saturating_add(1);
                    self.unfinished[index] = Record { offset, delivery_count, state };
                    acquisition.add(offset, 1, delivery_count);
                }
                (index, offset) = (index + 1, offset + 1);
                continue;
            }
            // The offsets up to the next unfinished one are finished or unseen.
            let end = next.map_or(batch.end, |record| record.offset.min(batch.end));
            let unseen = self.unseen.get(self.unseen.partition_point(|range| range.end <= offset));
            let new = unseen.map_or(end..end, |range| range.start.max(offset)..range.end.min(end));
            let capacity = if new.is_empty() { 0 } else { self.unseen_capacity(len(&new), settings) };
            // Released records may follow the unseen ones that exceed the limit.
            if new.is_empty() || (capacity == 0 && next.is_some()) {
                offset = end;
                continue;
            }
            let count = capacity.min(records_max - acquisition.count);
            if count == 0 || acquisition.is_isolated() {
                return false;
            }
            let taken = new.start..new.start + count as i64;
            let is_new = self.remove_unseen(&taken) && self.indexes(&taken) == (index..index);
            assert!(is_new, "the offsets {taken:?} would have two states");
            acquisition.add(taken.start, count, 1);
            offset = taken.end;
            self.unfinished
                .splice(index..index, taken.map(|offset| Record { offset, delivery_count: 1, state }));
            index += count;
        }
        true
    }
}

fn len(offsets: &Range<i64>) -> usize {
    usize::try_from(offsets.end - offsets.start).unwrap_or(0)
}
