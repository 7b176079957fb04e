//! Keeps a batch from overtaking those that its producer has in flight to the previous leader.
//!
//! A new leader cannot see whether missing batches are on their way, or were deleted before it became a replica. The producer
//! knows: it repeats a refused batch only after all earlier ones are complete (`RecordAccumulator.shouldStopDrainBatchesForPartition`).
//! So the leader refuses such a batch once, and treats the retry as Kafka does.

use std::collections::BTreeMap;

use millrace_protocol::records::BatchHeader;

/// Maximum number of producers whose refused batch is remembered. The retries of other producers are refused too, until an
/// entry is removed or the leader is no longer new.
const PRODUCERS_MAX: usize = 1000;
/// Sequence numbers wrap, so a number is later than another one only within this distance.
const DISTANCE_MAX: i32 = 1 << 30;

/// The batches that a new leader has refused because earlier ones were missing.
#[derive(Debug, Default)]
pub(super) struct OvertakingBatches {
    /// The sequence number of the earliest one, by producer id and epoch.
    earliest: BTreeMap<(i64, i16), i32>,
}

impl OvertakingBatches {
    /// Whether to refuse a batch. `lacks_earlier` is whether the log lacks earlier batches of its producer.
    pub(super) fn refuses(&mut self, header: &BatchHeader, lacks_earlier: bool) -> bool {
        let (producer, sequence) = ((header.producer_id, header.producer_epoch), header.base_sequence);
        let earliest = self.earliest.remove(&producer);
        if !lacks_earlier || earliest == Some(sequence) {
            return false;
        }
        if self.earliest.len() < PRODUCERS_MAX {
            let is_earlier = |other: &i32| sequence.wrapping_sub(*other) & i32::MAX < DISTANCE_MAX;
            self.earliest.insert(producer, earliest.filter(is_earlier).unwrap_or(sequence));
        }
        true
    }
}
