//! The acquired records of one partition in a ShareFetch response (Kafka's `ShareCompletedFetch`). Its batches also
//! contain records of other members, and acquired offsets may have no record.

use std::ops::RangeInclusive;

use bytes::Bytes;
use millrace_protocol::messages::share_fetch::AcquiredRecords;
use millrace_protocol::records::RecordsError;

use super::AcknowledgeType;
use crate::consumer::ConsumerRecord;
use crate::consumer::completed_fetch::CompletedFetch;
use crate::topic_partition::TopicPartition;

#[derive(Debug)]
pub(super) struct Acquired {
    /// The records with their delivery counts.
    pub(super) records: Vec<(ConsumerRecord, i16)>,
    /// The other acquired offsets with their acknowledge type: none for markers and compacted records, and a release
    /// for offsets after the readable batches, which may have records.
    pub(super) undelivered: Vec<(RangeInclusive<i64>, Option<AcknowledgeType>)>,
    /// Why the rest of the batches is not readable.
    pub(super) error: Option<RecordsError>,
}

impl Acquired {
    pub(super) fn decode(
        partition: &TopicPartition,
        bytes: Bytes,
        mut ranges: Vec<AcquiredRecords>,
        check_crcs: bool,
    ) -> Self {
        ranges.sort_by_key(|range| range.first_offset);
        let mut fetch = CompletedFetch::new(partition.clone(), 0, bytes, Vec::new(), check_crcs);
        // All offsets before `end` are decoded.
        let (mut records, mut end) =
            (Vec::new(), ranges.first().map_or(i64::MAX, |range| range.first_offset));
        let mut read_batches = || -> Result<(), RecordsError> {
            while let Some(batch) = fetch.next_batch(&mut end)? {
                let next_offset = batch.next_offset();
                for record in batch.into_records() {
                    let record = record?;
                    end = record.offset + 1;
                    let range = ranges.get(ranges.partition_point(|range| range.last_offset < record.offset));
                    if let Some(range) = range.filter(|range| range.first_offset <= record.offset) {
                        records.push((record, range.delivery_count));
                    }
                }
                end = next_offset;
            }
            Ok(())
        };
        let error = read_batches().err();
        let undelivered = undelivered(&ranges, records.iter().map(|(record, _)| record.offset), end);
        Self { records, undelivered, error }
    }
}

/// The parts of `ranges` between the ascending offsets `delivered`, which are all before `end`.
fn undelivered(
    ranges: &[AcquiredRecords],
    delivered: impl Iterator<Item = i64>,
    end: i64,
) -> Vec<(RangeInclusive<i64>, Option<AcknowledgeType>)> {
    let (mut parts, mut delivered) = (Vec::new(), delivered.peekable());
    for range in ranges {
        let mut next = range.first_offset;
        while let Some(offset) = delivered.next_if(|offset| *offset <= range.last_offset) {
            if next < offset {
                parts.push((next..=offset - 1, None));
            }
            next = offset + 1;
        }
        parts.push((next..=range.last_offset.min(end.saturating_sub(1)), None));
        parts.push((next.max(end)..=range.last_offset, Some(AcknowledgeType::Release)));
    }
    parts.retain(|(offsets, _)| !offsets.is_empty());
    parts
}

#[cfg(test)]
mod tests {
    use millrace_protocol::records::{BatchBuilder, BatchOptions};

    use super::*;

    fn batch(base_offset: i64, count: usize) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..BatchOptions::default() });
        for _ in 0..count {
            builder.append(0, None, Some(b"job"), &[]);
        }
        builder.build().unwrap().to_vec()
    }

    fn decode(bytes: Vec<u8>, ranges: &[(i64, i64, i16)]) -> (Vec<(i64, i16)>, Acquired) {
        let ranges = ranges.iter().map(|&(first_offset, last_offset, delivery_count)| AcquiredRecords {
            first_offset,
            last_offset,
            delivery_count,
        });
        let acquired = Acquired::decode(&TopicPartition::new("t", 0), bytes.into(), ranges.collect(), true);
        (acquired.records.iter().map(|(record, count)| (record.offset, *count)).collect(), acquired)
    }

    #[test]
    fn only_acquired_records_are_delivered_and_missing_ones_are_gaps() {
        let (records, acquired) =
            decode([batch(0, 4), batch(1_000, 2)].concat(), &[(1, 1, 2), (3, 1_000, 1)]);
        assert_eq!(records, [(1, 2), (3, 1), (1_000, 1)]);
        assert_eq!(acquired.undelivered, [(4..=999, None)]);
        assert_eq!(acquired.error, None);
    }

    #[test]
    fn the_records_of_a_corrupt_or_truncated_batch_are_released() {
        let mut bytes = [batch(0, 2), batch(2, 2)].concat();
        let last = bytes.pop().unwrap();
        for (bytes, is_corrupt) in [(bytes.clone(), false), ([bytes, vec![!last]].concat(), true)] {
            let (records, acquired) = decode(bytes, &[(0, 3, 1)]);
            assert_eq!(records, [(0, 1), (1, 1)]);
            assert_eq!(acquired.undelivered, [(2..=3, Some(AcknowledgeType::Release))]);
            assert_eq!(acquired.error.is_some(), is_corrupt);
        }
    }
}
