//! The batches of idempotent producers that a connection has refused with an error that they retry.
//!
//! The next batches are on their way by then. If the cause has gone, they would be out of order: librdkafka then sends all
//! batches again with a new epoch, also those that are stored already. Or, from an unknown producer, they would overtake the
//! refused batch. So they get the same error.

use std::collections::HashMap;
use std::time::Duration;

use millrace_partitions::TopicRef;
use millrace_protocol::ErrorCode;
use millrace_protocol::records::BatchHeader;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::hash;

/// How long the following batches are refused. The producer may have given up the first one.
const DURATION: Duration = Duration::from_secs(30);
/// Maximum number of batches for each connection.
const BATCHES_MAX: usize = 1024;
/// Sequence numbers wrap, so a number is later than another one only within this distance.
const DISTANCE_MAX: i32 = 1 << 30;

/// The place of a batch among those of its producer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sequence {
    /// A hash of partition, producer id and epoch.
    key: u64,
    number: i32,
}

impl Sequence {
    /// `None` unless the producer is idempotent.
    pub(crate) fn of(topic: TopicRef<'_>, index: i32, header: &BatchHeader) -> Option<Self> {
        let key = || hash((topic, index, header.producer_id, header.producer_epoch));
        (header.has_producer_id() && header.base_sequence >= 0)
            .then(|| Self { key: key(), number: header.base_sequence })
    }
}

#[derive(Debug, Default)]
pub(crate) struct RefusedBatches {
    /// The earliest refused batch of each producer and partition.
    earliest: Mutex<HashMap<u64, Refused>>,
}

#[derive(Debug, Clone, Copy)]
struct Refused {
    number: i32,
    code: ErrorCode,
    at: Instant,
}

impl Refused {
    fn is_before(&self, sequence: Sequence) -> bool {
        let distance = sequence.number.wrapping_sub(self.number) & i32::MAX;
        (1..DISTANCE_MAX).contains(&distance) && self.at.elapsed() < DURATION
    }
}

impl RefusedBatches {
    /// The error of an earlier batch of the same producer, unless it has been appended on this connection since.
    pub(crate) fn before(&self, sequence: Sequence) -> Option<ErrorCode> {
        self.earliest.lock().get(&sequence.key).filter(|it| it.is_before(sequence)).map(|it| it.code)
    }

    /// Records the result of an append.
    pub(crate) fn update(&self, sequence: Sequence, code: ErrorCode) {
        let mut earliest = self.earliest.lock();
        let known = earliest.get(&sequence.key).copied();
        if code.is_ok() {
            // A batch before the refused one was a duplicate.
            if known.is_some_and(|it| it.number == sequence.number || it.is_before(sequence)) {
                earliest.remove(&sequence.key);
            }
        } else if code.is_retriable() && !known.is_some_and(|it| it.is_before(sequence)) {
            if earliest.len() >= BATCHES_MAX {
                earliest.retain(|_, refused| refused.at.elapsed() < DURATION);
            }
            if earliest.len() < BATCHES_MAX {
                earliest.insert(sequence.key, Refused { number: sequence.number, code, at: Instant::now() });
            }
        }
    }
}
