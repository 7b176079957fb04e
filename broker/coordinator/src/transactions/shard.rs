//! The transactional ids of one partition (Kafka's `TransactionCoordinator` and `TransactionStateManager`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use millrace_protocol::ErrorCode;

use super::messages::{Command, Decision, Event, Markers, Operation, Outcome, Refusal, Reply, Request};
use super::metadata::{EPOCH_BUMP_VERSION, Producer, TransactionMetadata, TransactionState};
use super::record::{TransactionRecord, size_bytes_max};
use crate::{Now, Token};

/// How long after a decision requests wait for its markers. Later ones get CONCURRENT_TRANSACTIONS.
const HOLD_MS: i64 = 500;
/// Maximum number of requests that wait for one transaction.
const HELD_MAX: usize = 100;
/// The time that the producer of an ongoing transaction has to find a new coordinator.
const AFTER_LOADING_MS: i64 = 10_000;
/// The longest time from loading to the first search for expired ids, so that frequent changes of the leader do not prevent it.
const FIRST_CHECK_MS: i64 = 60_000;
/// When to ask again for the producer id that an abort needs.
const RETRY_MS: i64 = 1000;
/// The timeout of a two-phase commit, which never expires (KIP-939).
const NO_TIMEOUT_MS: i32 = i32::MAX;

/// Configuration of a shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// `transaction.max.timeout.ms`.
    pub timeout_max_ms: i32,
    /// `transactional.id.expiration.ms`.
    pub id_expiration_ms: i64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiration_check_interval_ms: i64,
    /// Maximum number of transactions that are ongoing or being ended.
    pub open_max: usize,
    /// Maximum number of transactional ids.
    pub ids_max: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            timeout_max_ms: 900_000,
            id_expiration_ms: 604_800_000,
            expiration_check_interval_ms: 3_600_000,
            open_max: 10_000,
            ids_max: 1_000_000,
        }
    }
}

#[derive(Debug)]
struct Entry {
    metadata: TransactionMetadata,
    /// The newest connection on which the current producer has sent a request of the old protocol.
    connection: u64,
}

/// What is not stored of a transaction that is ongoing or being ended.
#[derive(Debug, Default)]
struct Open {
    /// The timeout while it is ongoing, then the end of [`HOLD_MS`].
    deadline_ms: Option<i64>,
    decision: Option<Decision>,
    held: Vec<(Token, Request)>,
}

/// The coordinator of one partition of `__transaction_state` in one leader epoch.
#[derive(Debug)]
pub struct Shard {
    settings: Settings,
    coordinator_epoch: i32,
    /// The finalized level of `transaction.version`.
    version: i16,
    record_bytes_max: usize,
    clock_uncertainty_ms: i64,
    entries: BTreeMap<Arc<str>, Entry>,
    open: BTreeMap<Arc<str>, Open>,
    deadlines: BTreeSet<(i64, Arc<str>)>,
    /// Held requests whose transaction has ended. Each tick handles one, so that it sees the records of the one before.
    released: VecDeque<(Token, Request)>,
    next_expiration_check_ms: i64,
    decisions: u64,
}

impl Shard {
    /// An empty shard. Replay the log, then call [`Shard::on_loaded`].
    #[must_use]
    pub fn new(settings: Settings, coordinator_epoch: i32) -> Self {
        Self {
            settings,
            coordinator_epoch,
            version: 0,
            record_bytes_max: usize::MAX,
            clock_uncertainty_ms: 0,
            entries: BTreeMap::new(),
            open: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            released: VecDeque::new(),
            next_expiration_check_ms: i64::MAX,
            decisions: 0,
        }
    }

    /// Sets the finalized level of `transaction.version`, which decides the format of records and how producers are fenced.
    pub fn set_transaction_version(&mut self, version: i16) {
        self.version = version;
    }

    /// Sets the maximum size of the key and value of a record.
    pub fn set_record_bytes_max(&mut self, bytes: usize) {
        self.record_bytes_max = bytes;
    }

    /// Sets how far [`Now::wall_ms`] may be ahead of the right time. Transactional ids expire that much later, and never with `i64::MAX`.
    pub fn set_clock_uncertainty_ms(&mut self, uncertainty_ms: i64) {
        self.clock_uncertainty_ms = uncertainty_ms;
    }

    /// The state of a transactional id.
    #[must_use]
    pub fn get(&self, transactional_id: &str) -> Option<&TransactionMetadata> {
        self.entries.get(transactional_id).map(|entry| &entry.metadata)
    }

    /// All transactional ids.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &TransactionMetadata)> {
        self.entries.iter().map(|(id, entry)| (id, &entry.metadata))
    }

    /// Whether a commit is decided, and some of its markers may be missing.
    #[must_use]
    pub fn has_unfinished_commit(&self) -> bool {
        self.open.keys().any(|id| self.get(id).is_some_and(|it| it.state == TransactionState::PrepareCommit))
    }

    /// Applies a record. Nothing else changes the stored state.
    pub fn replay(&mut self, record: &TransactionRecord) {
        let id = &record.transactional_id;
        match (record.metadata.clone(), self.entries.get_mut(id)) {
            (None, _) => drop(self.entries.remove(id)),
            (Some(metadata), Some(entry)) if entry.metadata.producer == metadata.producer => {
                entry.metadata = metadata;
            }
            (Some(metadata), _) => {
                drop(self.entries.insert(Arc::clone(id), Entry { metadata, connection: 0 }))
            }
        }
    }

    /// Starts the timeouts, and repeats the markers of transactions that are decided.
    pub fn on_loaded(&mut self, now: Now) -> Outcome {
        let mut outcome = Outcome::default();
        self.schedule_expiration_check(now);
        self.next_expiration_check_ms = self.next_expiration_check_ms.min(now.steady_ms + FIRST_CHECK_MS);
        let open = self.iter().filter(|(_, metadata)| metadata.state.is_open());
        for (id, metadata) in open.map(|(id, it)| (Arc::clone(id), it.clone())).collect::<Vec<_>>() {
            if metadata.state.is_prepared() {
                self.write_markers(&id, &metadata, now, &mut outcome);
            } else {
                self.start_timeout(&id, &metadata, now);
            }
        }
        outcome
    }

    /// Handles a request. The reply with this `token` is in this outcome, or in a later one if markers are being written.
    pub fn handle(&mut self, token: Token, request: Request, now: Now) -> Outcome {
        let mut outcome = Outcome::default();
        let reply = self.execute(&request, now, &mut outcome);
        match self.open.get_mut(&request.transactional_id) {
            Some(open)
                if reply == Err(ErrorCode::CONCURRENT_TRANSACTIONS.into())
                    && !matches!(request.operation, Operation::Verify { .. })
                    && open.deadline_ms.is_some()
                    && open.held.len() < HELD_MAX =>
            {
                // The abort of an InitProducerId may have used the id.
                open.held.push((token, Request { new_producer_id: None, ..request }));
            }
            _ => outcome.replies.push((token, reply)),
        }
        outcome
    }

    /// When to call [`Shard::tick`], on the steady clock.
    #[must_use]
    pub fn next_deadline_ms(&self) -> Option<i64> {
        let released = (!self.released.is_empty()).then_some(0);
        let expiration = (!self.entries.is_empty()).then_some(self.next_expiration_check_ms);
        let deadline = self.deadlines.first().map(|(deadline_ms, _)| *deadline_ms);
        [released, expiration, deadline].into_iter().flatten().min()
    }

    /// Handles one held request or deadline that is due.
    pub fn tick(&mut self, now: Now) -> Outcome {
        if let Some((token, request)) = self.released.pop_front() {
            return self.handle(token, request, now);
        }
        let mut outcome = Outcome::default();
        match self.deadlines.first().cloned() {
            Some((deadline_ms, id)) if deadline_ms <= now.steady_ms => {
                self.on_deadline(&id, now, &mut outcome)
            }
            _ if self.next_expiration_check_ms <= now.steady_ms => {
                self.schedule_expiration_check(now);
                let limit_ms = self.earliest_ms(now).saturating_sub(self.settings.id_expiration_ms);
                let expired =
                    self.iter().filter(|(_, it)| !it.state.is_open() && it.update_timestamp_ms <= limit_ms);
                outcome.records.extend(expired.map(|(id, _)| TransactionRecord::tombstone(id)));
            }
            _ => {}
        }
        outcome
    }

    fn on_deadline(&mut self, id: &Arc<str>, now: Now, outcome: &mut Outcome) {
        let held = std::mem::take(&mut self.set_deadline(id, None).held);
        let busy = |(token, _)| (token, Err(ErrorCode::CONCURRENT_TRANSACTIONS.into()));
        outcome.replies.extend(held.into_iter().map(busy));
        let Some(&TransactionMetadata { start_timestamp_ms, .. }) = self.get(id) else { return };
        let request = Request::new(id, Operation::TimeOut { start_timestamp_ms });
        if self.execute(&request, now, outcome) == Err(Refusal::NeedsProducerId) {
            self.set_deadline(id, Some(now.steady_ms + RETRY_MS));
            outcome.commands.push(Command::Send(request));
        }
    }

    fn execute(&mut self, request: &Request, now: Now, outcome: &mut Outcome) -> Reply {
        let Request { transactional_id: id, operation, new_producer_id, .. } = request;
        if id.is_empty() || i16::try_from(id.len()).is_err() {
            return Err(ErrorCode::INVALID_REQUEST.into());
        }
        if let Operation::Init { timeout_ms, .. } = *operation {
            if !(1..=self.settings.timeout_max_ms).contains(&timeout_ms) {
                return Err(ErrorCode::INVALID_TRANSACTION_TIMEOUT.into());
            }
            if !self.entries.contains_key(id) {
                check_limit(id, self.entries.len(), self.settings.ids_max, "transactional ids", outcome)?;
                let producer_id = new_producer_id.ok_or(Refusal::NeedsProducerId)?;
                let first = TransactionMetadata::new(producer_id, timeout_ms, now.wall_ms);
                self.check_size(id, &first, outcome)?;
                return Ok(self.write(id, first, outcome));
            }
        }
        self.check_connection(request)?;
        let metadata = self.get(id).ok_or(ErrorCode::INVALID_PRODUCER_ID_MAPPING)?;
        let (producer_now, state) = (metadata.producer, metadata.state);
        assert_eq!(
            state.is_open(),
            self.open.contains_key(id),
            "the timeout or the markers are missing in {state:?}"
        );
        match *operation {
            Operation::Complete(decision) => {
                if self.open.get(id).is_none_or(|open| open.decision != Some(decision)) {
                    return Err(ErrorCode::INVALID_TXN_STATE.into());
                }
                let next = metadata.complete(now.wall_ms);
                Ok(self.complete(id, next, outcome))
            }
            Operation::Verify { producer, ref partitions } => {
                metadata.check(producer)?;
                if state.is_prepared() {
                    return Err(ErrorCode::CONCURRENT_TRANSACTIONS.into());
                }
                let missing = metadata.missing(partitions);
                if missing.is_empty() { Ok(producer) } else { Err(Refusal::NotAdded(missing)) }
            }
            Operation::TimeOut { start_timestamp_ms } => {
                if state != TransactionState::Ongoing || metadata.start_timestamp_ms != start_timestamp_ms {
                    return Err(ErrorCode::INVALID_TXN_STATE.into());
                }
                let next = metadata.fence(self.version, *new_producer_id, now.wall_ms)?;
                outcome.events.push(Event::TimedOut(Arc::clone(id), next.timeout_ms));
                Ok(self.decide(id, next, now, outcome))
            }
            Operation::End { producer, version, .. } if state.is_prepared() => {
                metadata.check_end_while_prepared(producer, version)?;
                Err(ErrorCode::CONCURRENT_TRANSACTIONS.into())
            }
            _ if state.is_prepared() => Err(ErrorCode::CONCURRENT_TRANSACTIONS.into()),
            Operation::Init { timeout_ms, current } => {
                let next = metadata.init(current, timeout_ms, self.version, *new_producer_id, now.wall_ms)?;
                if !next.state.is_prepared() {
                    return Ok(self.write(id, next, outcome));
                }
                outcome.events.push(Event::Aborted);
                self.decide(id, next, now, outcome);
                Err(ErrorCode::CONCURRENT_TRANSACTIONS.into())
            }
            Operation::Add { producer, ref partitions, version } => {
                metadata.check(producer)?;
                let (missing, is_first) = (metadata.missing(partitions), state != TransactionState::Ongoing);
                if is_first {
                    check_limit(id, self.open.len(), self.settings.open_max, "open transactions", outcome)?;
                } else if missing.is_empty() {
                    return Ok(producer);
                }
                let next = metadata.add(missing, version, now.wall_ms);
                self.check_size(id, &next, outcome)?;
                if is_first {
                    self.start_timeout(id, &next, now);
                }
                Ok(self.write(id, next, outcome))
            }
            Operation::End { producer, is_commit, version } => {
                let next = metadata.end(producer, is_commit, version, *new_producer_id, now.wall_ms)?;
                let Some(next) = next else { return Ok(producer_now) };
                outcome.events.push(if is_commit { Event::Committed } else { Event::Aborted });
                Ok(self.decide(id, next, now, outcome))
            }
        }
    }

    /// In the old protocol, a late request can change the producer's next transaction, which has the same epoch (KAFKA-17754).
    /// This assumes that a client repeats a request only on a newer connection. A client that still uses the older one
    /// reconnects, and is then accepted.
    fn check_connection(&mut self, request: &Request) -> Result<(), Refusal> {
        if let Operation::Add { producer, .. } | Operation::End { producer, .. } = request.operation
            && let Some(connection) = request.connection
            && let Some(entry) = self.entries.get_mut(&request.transactional_id)
            && entry.metadata.producer == producer
        {
            if connection < entry.connection {
                return Err(Refusal::OlderConnection);
            }
            entry.connection = connection;
        }
        Ok(())
    }

    /// Ensures that this record and those that end its transaction can be appended.
    fn check_size(
        &self,
        id: &Arc<str>,
        next: &TransactionMetadata,
        outcome: &mut Outcome,
    ) -> Result<(), ErrorCode> {
        if size_bytes_max(id, &next.partitions) <= self.record_bytes_max {
            return Ok(());
        }
        let limit = "it does not fit into one record with its partitions; raise max.message.bytes of __transaction_state";
        outcome.events.push(Event::Limited(Arc::clone(id), limit.to_owned()));
        Err(ErrorCode::UNKNOWN_SERVER_ERROR)
    }

    /// Returns the producer for the reply.
    fn write(&self, id: &Arc<str>, next: TransactionMetadata, outcome: &mut Outcome) -> Producer {
        if let Some(previous) = self.get(id) {
            previous.assert_transition(&next);
        }
        let producer = next.next_producer();
        let has_tagged_fields = self.version > 0 || next.client_version >= EPOCH_BUMP_VERSION;
        let transactional_id = Arc::clone(id);
        outcome.records.push(TransactionRecord { transactional_id, metadata: Some(next), has_tagged_fields });
        producer
    }

    /// Writes a commit or abort.
    fn decide(
        &mut self,
        id: &Arc<str>,
        next: TransactionMetadata,
        now: Now,
        outcome: &mut Outcome,
    ) -> Producer {
        // Only an abort of the new protocol ends a transaction that is not open. It has no markers.
        if !self.open.contains_key(id) {
            return self.write(id, next.complete(now.wall_ms), outcome);
        }
        self.write_markers(id, &next, now, outcome);
        self.write(id, next, outcome)
    }

    fn write_markers(
        &mut self,
        id: &Arc<str>,
        prepared: &TransactionMetadata,
        now: Now,
        outcome: &mut Outcome,
    ) {
        assert!(
            self.open.get(id).is_none_or(|open| open.decision.is_none()),
            "a transaction is decided twice"
        );
        self.decisions += 1;
        let decision = Decision { coordinator_epoch: self.coordinator_epoch, number: self.decisions };
        self.set_deadline(id, Some(now.steady_ms + HOLD_MS)).decision = Some(decision);
        let markers = Markers {
            decision,
            producer: prepared.producer,
            is_commit: prepared.state == TransactionState::PrepareCommit,
            version: prepared.client_version,
            partitions: prepared.partitions.clone(),
        };
        outcome.commands.push(Command::WriteMarkers(Arc::clone(id), markers));
    }

    fn complete(&mut self, id: &Arc<str>, next: TransactionMetadata, outcome: &mut Outcome) -> Producer {
        self.set_deadline(id, None);
        self.released.extend(self.open.remove(id).into_iter().flat_map(|open| open.held));
        self.write(id, next, outcome)
    }

    fn start_timeout(&mut self, id: &Arc<str>, ongoing: &TransactionMetadata, now: Now) {
        let timeout_ms = i64::from(ongoing.timeout_ms);
        let elapsed_ms = self.earliest_ms(now).saturating_sub(ongoing.start_timestamp_ms);
        let remaining_ms = timeout_ms.saturating_sub(elapsed_ms).max(AFTER_LOADING_MS).min(timeout_ms);
        self.set_deadline(id, (ongoing.timeout_ms != NO_TIMEOUT_MS).then_some(now.steady_ms + remaining_ms));
    }

    /// Sets or removes the deadline of a transaction, which is open from now on.
    fn set_deadline(&mut self, id: &Arc<str>, deadline_ms: Option<i64>) -> &mut Open {
        let open = self.open.entry(Arc::clone(id)).or_default();
        if let Some(previous_ms) = std::mem::replace(&mut open.deadline_ms, deadline_ms) {
            self.deadlines.remove(&(previous_ms, Arc::clone(id)));
        }
        self.deadlines.extend(deadline_ms.map(|deadline_ms| (deadline_ms, Arc::clone(id))));
        open
    }

    /// The earliest time that may be right.
    fn earliest_ms(&self, now: Now) -> i64 {
        now.wall_ms.saturating_sub(self.clock_uncertainty_ms)
    }

    fn schedule_expiration_check(&mut self, now: Now) {
        self.next_expiration_check_ms =
            now.steady_ms.saturating_add(self.settings.expiration_check_interval_ms);
    }
}

/// Clients retry after the error.
fn check_limit(
    id: &Arc<str>,
    count: usize,
    max: usize,
    what: &str,
    outcome: &mut Outcome,
) -> Result<(), ErrorCode> {
    if count < max {
        return Ok(());
    }
    outcome.events.push(Event::Limited(
        Arc::clone(id),
        format!("its partition of __transaction_state has {count} {what}"),
    ));
    Err(ErrorCode::COORDINATOR_NOT_AVAILABLE)
}
