//! The state of one transactional id and its transitions (Kafka's `TransactionMetadata`, and the checks of
//! `TransactionCoordinator`). A transition returns the next state and changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use millrace_protocol::ErrorCode;

use self::TransactionState::{CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit};
use super::messages::Refusal;

/// The first transaction version in which the end of each transaction increments the epoch (KIP-890).
pub const EPOCH_BUMP_VERSION: i16 = 2;
/// The last epoch that a client gets. One more is needed to fence it.
const LAST_EPOCH: i16 = i16::MAX - 1;
pub(super) const NO_PRODUCER_ID: i64 = -1;
pub(super) const NO_EPOCH: i16 = -1;
const NO_TIMESTAMP: i64 = -1;

/// Partitions by topic.
pub type TopicPartitions = BTreeMap<String, BTreeSet<i32>>;

/// Collects pairs of topic and partition.
pub fn group_by_topic<'a>(partitions: impl IntoIterator<Item = (&'a str, i32)>) -> TopicPartitions {
    let mut topics = TopicPartitions::new();
    for (topic, index) in partitions {
        match topics.get_mut(topic) {
            Some(indexes) => drop(indexes.insert(index)),
            None => drop(topics.insert(topic.to_owned(), BTreeSet::from([index]))),
        }
    }
    topics
}

/// One incarnation of a producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Producer {
    /// The producer id.
    pub id: i64,
    /// A higher epoch fences the lower ones.
    pub epoch: i16,
}

/// The states that are stored, with their numbers in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionState {
    /// The producer has not started a transaction yet.
    Empty = 0,
    /// The transaction has partitions.
    Ongoing = 1,
    /// The commit is decided, and its markers are being written.
    PrepareCommit = 2,
    /// The abort is decided, and its markers are being written.
    PrepareAbort = 3,
    /// The last transaction was committed.
    CompleteCommit = 4,
    /// The last transaction was aborted.
    CompleteAbort = 5,
}

impl TransactionState {
    /// All states.
    pub const ALL: [Self; 6] = [Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit, CompleteAbort];

    /// The name in responses.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Empty => "Empty",
            Ongoing => "Ongoing",
            PrepareCommit => "PrepareCommit",
            PrepareAbort => "PrepareAbort",
            CompleteCommit => "CompleteCommit",
            CompleteAbort => "CompleteAbort",
        }
    }

    pub(super) const fn is_prepared(self) -> bool {
        matches!(self, PrepareCommit | PrepareAbort)
    }

    pub(super) const fn is_open(self) -> bool {
        matches!(self, Ongoing | PrepareCommit | PrepareAbort)
    }
}

/// What the coordinator knows about a transactional id. Absent numbers are -1, as in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionMetadata {
    /// The current producer. While a transaction is being ended, id and epoch of its markers.
    pub producer: Producer,
    /// The producer id before the last transition.
    pub previous_producer_id: i64,
    /// The producer id after the markers, if the epochs are used up.
    pub next_producer_id: i64,
    /// The epoch with which the current producer may repeat InitProducerId.
    pub last_epoch: i16,
    /// How long a transaction may be ongoing.
    pub timeout_ms: i32,
    /// The state of the latest transaction.
    pub state: TransactionState,
    /// The partitions of the open transaction.
    pub partitions: TopicPartitions,
    /// When the latest transaction got its first partition.
    pub start_timestamp_ms: i64,
    /// The time of the last transition.
    pub update_timestamp_ms: i64,
    /// The transaction version of the last request that added partitions or ended a transaction.
    pub client_version: i16,
}

impl TransactionMetadata {
    /// The state after the first InitProducerId.
    pub(super) const fn new(producer_id: i64, timeout_ms: i32, now_ms: i64) -> Self {
        Self {
            producer: Producer { id: producer_id, epoch: 0 },
            previous_producer_id: producer_id,
            next_producer_id: NO_PRODUCER_ID,
            last_epoch: NO_EPOCH,
            timeout_ms,
            state: Empty,
            partitions: TopicPartitions::new(),
            start_timestamp_ms: NO_TIMESTAMP,
            update_timestamp_ms: now_ms,
            client_version: 0,
        }
    }

    /// The log does not have the last epoch. It is known if the last transition has ended a transaction in the new protocol.
    pub(super) fn restore_last_epoch(&mut self) {
        if self.client_version >= EPOCH_BUMP_VERSION && !matches!(self.state, Empty | Ongoing) {
            self.last_epoch = if self.producer.epoch > 0 { self.producer.epoch - 1 } else { LAST_EPOCH };
        }
    }

    fn next(&self, state: TransactionState, now_ms: i64) -> Self {
        Self { state, previous_producer_id: self.producer.id, update_timestamp_ms: now_ms, ..self.clone() }
    }

    /// InitProducerId, unless markers are being written. An ongoing transaction is aborted first with `version`; then the result
    /// is `PrepareAbort`, and the request must be repeated.
    pub(super) fn init(
        &self,
        current: Option<Producer>,
        timeout_ms: i32,
        version: i16,
        new_producer_id: Option<i64>,
        now_ms: i64,
    ) -> Result<Self, Refusal> {
        let is_current = current.is_none_or(|current| current == self.producer);
        if self.state == Ongoing && is_current {
            let mut next = self.fence(version, new_producer_id, now_ms)?;
            if current.is_some() {
                next.last_epoch = self.producer.epoch;
            }
            return Ok(next);
        }
        let is_retry = |current: Producer| {
            let was_replaced = current.id == self.previous_producer_id && current.epoch >= LAST_EPOCH;
            (current.id == self.producer.id || was_replaced) && current.epoch == self.last_epoch
        };
        if !is_current && (self.state == Ongoing || !current.is_some_and(is_retry)) {
            return Err(ErrorCode::PRODUCER_FENCED.into());
        }
        let mut next = Self { timeout_ms, start_timestamp_ms: NO_TIMESTAMP, ..self.next(Empty, now_ms) };
        next.last_epoch = current.map_or(NO_EPOCH, |current| current.epoch);
        if !is_current && self.producer.epoch <= LAST_EPOCH {
            next.previous_producer_id = self.previous_producer_id;
        } else if self.producer.epoch >= LAST_EPOCH {
            next.producer = Producer { id: new_producer_id.ok_or(Refusal::NeedsProducerId)?, epoch: 0 };
        } else {
            next.producer.epoch += 1;
        }
        Ok(next)
    }

    pub(super) fn check(&self, producer: Producer) -> Result<(), ErrorCode> {
        if producer.id != self.producer.id {
            Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
        } else if producer.epoch != self.producer.epoch {
            Err(ErrorCode::PRODUCER_FENCED)
        } else {
            Ok(())
        }
    }

    /// Those of `partitions` that are not in the transaction.
    pub(super) fn missing(&self, partitions: &TopicPartitions) -> TopicPartitions {
        group_by_topic(partitions.iter().flat_map(|(topic, indexes)| {
            let added = self.partitions.get(topic);
            let missing =
                indexes.iter().filter(move |index| added.is_none_or(|added| !added.contains(index)));
            missing.map(move |index| (topic.as_str(), *index))
        }))
    }

    /// Adds partitions, and starts a transaction if none is ongoing.
    pub(super) fn add(&self, partitions: TopicPartitions, version: i16, now_ms: i64) -> Self {
        let mut next = Self { client_version: version, ..self.next(Ongoing, now_ms) };
        if self.state != Ongoing {
            next.start_timestamp_ms = now_ms;
        }
        for (topic, indexes) in partitions {
            next.partitions.entry(topic).or_default().extend(indexes);
        }
        next
    }

    /// EndTxn, unless markers are being written. `None` if the request repeats the last one.
    pub(super) fn end(
        &self,
        producer: Producer,
        is_commit: bool,
        version: i16,
        new_producer_id: Option<i64>,
        now_ms: i64,
    ) -> Result<Option<Self>, Refusal> {
        let has_same_result = self.state == if is_commit { CompleteCommit } else { CompleteAbort };
        let repeat = || if has_same_result { Ok(None) } else { Err(ErrorCode::INVALID_TXN_STATE.into()) };
        let bumps_epoch = version >= EPOCH_BUMP_VERSION;
        // Unlike in Kafka, a commit of the new protocol can be repeated in the old one. Flink does that after a restart.
        let repeats_commit = is_commit && has_same_result && self.client_version >= EPOCH_BUMP_VERSION;
        if (bumps_epoch || repeats_commit) && self.has_just_ended(producer) {
            return repeat();
        }
        self.check(producer)?;
        match self.state {
            Ongoing => self.prepare(is_commit, version, new_producer_id, now_ms).map(Some),
            _ if !bumps_epoch => repeat(),
            _ if is_commit => Err(ErrorCode::INVALID_TXN_STATE.into()),
            // The producer cannot know whether one of its failed batches has added a partition.
            _ => {
                let next = self.prepare(false, version, new_producer_id, now_ms)?;
                Ok(Some(Self { start_timestamp_ms: now_ms, ..next }))
            }
        }
    }

    /// Checks an EndTxn that must wait for markers. As in Kafka, only the old protocol checks the producer first.
    pub(super) fn check_end_while_prepared(&self, producer: Producer, version: i16) -> Result<(), ErrorCode> {
        let may_repeat_commit = self.state == PrepareCommit && self.client_version >= EPOCH_BUMP_VERSION;
        if version >= EPOCH_BUMP_VERSION || may_repeat_commit { Ok(()) } else { self.check(producer) }
    }

    /// Whether `producer` is from before the increment of the epoch that ended the last transaction.
    fn has_just_ended(&self, producer: Producer) -> bool {
        let was_bumped =
            producer.id == self.producer.id && producer.epoch.checked_add(1) == Some(self.producer.epoch);
        let was_replaced = producer == Producer { id: self.previous_producer_id, epoch: LAST_EPOCH }
            && self.producer.epoch == 0;
        matches!(self.state, CompleteCommit | CompleteAbort) && (was_bumped || was_replaced)
    }

    /// Aborts the ongoing transaction without its producer. The epoch is incremented once, in both protocols.
    pub(super) fn fence(
        &self,
        version: i16,
        new_producer_id: Option<i64>,
        now_ms: i64,
    ) -> Result<Self, Refusal> {
        if version >= EPOCH_BUMP_VERSION {
            return self.prepare(false, version, new_producer_id, now_ms);
        }
        let mut next = self.prepare(false, 0, None, now_ms)?;
        next.producer.epoch = self.producer.epoch.saturating_add(1);
        next.last_epoch = NO_EPOCH;
        Ok(next)
    }

    fn prepare(
        &self,
        is_commit: bool,
        version: i16,
        new_producer_id: Option<i64>,
        now_ms: i64,
    ) -> Result<Self, Refusal> {
        let state = if is_commit { PrepareCommit } else { PrepareAbort };
        let mut next = Self { client_version: version, ..self.next(state, now_ms) };
        if version >= EPOCH_BUMP_VERSION {
            next.producer.epoch = self.producer.epoch.saturating_add(1);
            next.last_epoch = self.producer.epoch;
            if self.producer.epoch >= LAST_EPOCH {
                next.next_producer_id = new_producer_id.ok_or(Refusal::NeedsProducerId)?;
            }
        }
        Ok(next)
    }

    /// The producer when all markers are written.
    pub(super) const fn next_producer(&self) -> Producer {
        if self.next_producer_id == NO_PRODUCER_ID {
            self.producer
        } else {
            Producer { id: self.next_producer_id, epoch: 0 }
        }
    }

    /// Asserts that `next` may follow this state (Kafka's `TransactionState.VALID_PREVIOUS_STATES`). It holds for any state in the log.
    pub(super) fn assert_transition(&self, next: &Self) {
        let (from, to) = (self.state, next.state);
        let is_valid = match to {
            Empty => !from.is_open(),
            Ongoing => !from.is_prepared(),
            PrepareCommit | PrepareAbort => from == Ongoing,
            CompleteCommit => from == PrepareCommit,
            // An abort without partitions needs no markers.
            CompleteAbort => from == PrepareAbort || !from.is_open(),
        };
        assert!(is_valid, "a transaction cannot change from {from:?} to {to:?}");
        // A new producer id starts with epoch 0.
        let (old, new) = (self.producer, next.producer);
        assert!(new.epoch == 0 || (new.id == old.id && new.epoch >= old.epoch), "{new:?} follows {old:?}");
        if from == Ongoing {
            assert!(next.missing(&self.partitions).is_empty(), "a partition would get no marker");
        }
    }

    /// All markers are written.
    pub(super) fn complete(&self, now_ms: i64) -> Self {
        Self {
            producer: self.next_producer(),
            next_producer_id: NO_PRODUCER_ID,
            partitions: TopicPartitions::new(),
            ..self.next(if self.state == PrepareCommit { CompleteCommit } else { CompleteAbort }, now_ms)
        }
    }
}
