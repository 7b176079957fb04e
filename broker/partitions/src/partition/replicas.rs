//! Replication of a partition. On the leader: the progress of the followers, the high watermark, and the requests that wait
//! until their append is committed. On a follower: appends and truncation as the leader's responses require. The rules are
//! in the crate `millrace-replication`; this file applies them to the log.

use bytes::Bytes;
use millrace_log::AppendInfo;
use millrace_protocol::messages::fetch::{EpochEndOffset, PartitionData};
use millrace_replication::follower::{
    FetchPosition, FetchResult, OutOfRange, handle_fetched, records_to_append, resolve_out_of_range,
    unexpected_gap,
};
use millrace_replication::leader::{Context, IsrProposal, IsrResponse, Leader, ReplicaFetch};
use millrace_runtime::clock::steady_ms;
use tokio::sync::oneshot;

use super::*;
use crate::changed_partitions::SessionEntry;

/// How often a request checks whether the followers have deleted records.
const DELETION_CHECK: Duration = Duration::from_millis(10);
const REMOTE_RECORDS_OF_KAFKA: &str = "the leader has the oldest records only in Kafka's remote storage, which Millrace cannot \
                                       read, so this replica stays out of sync; cancel the reassignment, and run millrace migrate check";

/// The followers of a leader, and the requests that wait for them.
#[derive(Debug)]
pub(super) struct Replicas {
    leader: Leader,
    /// The fetch session of each follower.
    sessions: Vec<(i32, Arc<SessionEntry>)>,
    /// The offset of the last read of each follower.
    read_offsets: Vec<(i32, i64)>,
    /// Whether consumers read this partition from followers (KIP-392). These learn a new high watermark at once.
    has_read_replicas: bool,
    waiting: Vec<(OffsetAndEpoch, oneshot::Sender<Result<(), ErrorCode>>)>,
    /// Size of the records above the high watermark, for fetches that wait for a number of bytes.
    uncommitted_bytes: usize,
    /// Whether [`Partition::check_replicas`] will be called.
    awaits_check: bool,
}

impl Replicas {
    /// Completes all waiting requests, because this broker does not lead the partition any more, or has the only replica.
    fn end(mut self, result: Result<(), ErrorCode>) {
        self.add_change(true);
        for (_, sender) in self.waiting {
            // A receiver that was dropped needs no response.
            let _ = sender.send(result);
        }
    }

    /// Marks the partition as changed in the fetch sessions of the followers.
    fn add_change(&mut self, is_urgent: bool) {
        self.sessions.retain(|(_, session)| session.add_change(is_urgent));
    }
}

/// What a follower must do after a Fetch response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FetchOutcome {
    /// Fetch again.
    Continue,
    /// Fetch again. This many committed records were removed.
    Truncated(u64),
    /// Ask the leader for the start and end of its log, and call [`Partition::continue_in_range`].
    OutOfRange,
    /// Fetch again after a delay.
    Failed(ErrorCode),
}

/// Methods for the leader of the partition.
impl Partition {
    /// Notifies the followers of the new log start offset.
    pub(crate) fn log_start_changed(&self) {
        if let Some(replicas) = &mut *self.replicas.lock() {
            replicas.add_change(true);
        }
    }

    pub(crate) fn raise_min_insync_replicas(&self, min_insync_replicas: usize) {
        self.min_insync_replicas.fetch_max(min_insync_replicas, Ordering::AcqRel);
    }

    pub(crate) fn set_min_insync_replicas(&self, min_insync_replicas: usize) {
        if self.min_insync_replicas.swap(min_insync_replicas, Ordering::AcqRel) != min_insync_replicas {
            self.update_high_watermark();
        }
    }

    pub(crate) fn set_throttled(&self, throttled: Throttled) {
        *self.throttled.lock() = throttled;
    }

    /// Whether `leader.replication.throttled.rate` limits what this leader sends to a follower.
    pub(crate) fn throttles_follower(&self, id: i32) -> bool {
        self.throttled.lock().as_leader
            && self.replicas.lock().as_ref().is_some_and(|it| !it.leader.partition().isr.contains(&id))
    }

    /// Whether the batches for a follower must be verified: they are old, or it has not accepted them before.
    pub(crate) fn must_verify_for(&self, id: i32, offset: i64) -> bool {
        let Some(replicas) = &mut *self.replicas.lock() else { return false };
        let PartitionState { isr, replicas: assigned, .. } = replicas.leader.partition();
        if offset >= self.log.end_offset() || !assigned.contains(&id) {
            return false;
        }
        let is_repeated = replicas.read_offsets.contains(&(id, offset));
        replicas.read_offsets.retain(|(other, _)| *other != id);
        replicas.read_offsets.push((id, offset));
        is_repeated || !isr.contains(&id)
    }

    /// Applies the metadata to the progress of the followers. The caller has locked `leadership`.
    pub(super) fn update_replicas(&self, new: &Leadership, state: &PartitionState, is_newer: bool) {
        let mut replicas = self.replicas.lock();
        if !new.is_leader || !new.is_replicated {
            if let Some(ended) = replicas.take() {
                ended.end(if new.is_leader { Ok(()) } else { Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) });
            }
            return;
        }
        let begin_epoch = || Leader::new(new.leader_id, state.clone(), self.log.end_offset(), steady_ms());
        if let Some(replicas) = &mut *replicas {
            if is_newer {
                // Requests continue to wait, because the records are still in the log (`Partition.makeLeader`).
                replicas.leader = begin_epoch();
                replicas.waiting.iter_mut().for_each(|(end, _)| end.epoch = new.leader_epoch);
                replicas.add_change(true);
            } else {
                replicas.leader.update(state.clone(), steady_ms());
            }
            self.advance_commits(replicas);
            return;
        }
        let leader = begin_epoch();
        // A first push would reserve four entries in each list, for each of thousands of partitions.
        let followers = state.replicas.len().saturating_sub(1);
        let new = Replicas {
            leader,
            sessions: Vec::with_capacity(followers),
            read_offsets: Vec::with_capacity(followers),
            has_read_replicas: false,
            waiting: Vec::with_capacity(1),
            uncommitted_bytes: 0,
            awaits_check: false,
        };
        self.advance_commits(replicas.insert(Box::new(new)));
    }

    /// Completes all waiting requests with an error, because the topic is deleted or the replica has moved to another broker.
    pub(crate) fn end_requests(&self, code: ErrorCode) {
        self.is_deleted.store(code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, Ordering::Release);
        let replicas = self.replicas.lock().take();
        if let Some(replicas) = replicas {
            replicas.end(Err(code));
        }
        self.waiters.wake_all();
    }

    /// Whether [`Partition::end_requests`] has ended a leadership with followers. The replica gets no further metadata.
    pub(super) fn was_removed_as_leader(&self) -> bool {
        let leadership = self.read_leadership();
        leadership.is_leader && leadership.is_replicated && self.replicas.lock().is_none()
    }

    fn with_context<T>(&self, decide: impl FnOnce(&Context<'_>) -> T) -> T {
        self.with_context_at(steady_ms(), decide)
    }

    fn with_context_at<T>(&self, now_ms: i64, decide: impl FnOnce(&Context<'_>) -> T) -> T {
        decide(&Context {
            log_end_offset: self.log.end_offset(),
            high_watermark: self.log.high_watermark(),
            now_ms,
            min_insync_replicas: self.min_insync_replicas.load(Ordering::Acquire),
            replica_lag_time_max_ms: self.isr_manager.lag_time_max_ms(),
            active_brokers: &self.isr_manager.active_brokers(),
        })
    }

    /// Advances the high watermark if the followers allow it, and completes the requests that wait for it.
    fn advance_commits(&self, replicas: &mut Replicas) {
        self.advance_commits_at(steady_ms(), replicas);
    }

    fn advance_commits_at(&self, now_ms: i64, replicas: &mut Replicas) {
        // Each change of the log, the followers or the metadata gets here.
        self.schedule_check(replicas);
        let before = self.log.high_watermark();
        let replicated = self.with_context_at(now_ms, |context| replicas.leader.high_watermark(context));
        let committed = replicated.map(|offset| offset.min(self.committable_offset()));
        if let Some(offset) = committed.filter(|offset| *offset > before) {
            let uncommitted = self.log.end_offset() - before;
            let committed = self.log.advance_high_watermark(offset) - before;
            // Records have about the same size.
            let share = committed as f64 / uncommitted.max(1) as f64;
            let bytes = (replicas.uncommitted_bytes as f64 * share).ceil() as usize;
            // The size of records from earlier leader epochs is unknown.
            let bytes = bytes.max(1);
            replicas.uncommitted_bytes = replicas.uncommitted_bytes.saturating_sub(bytes);
            self.waiters.appended(&self.log, bytes);
            replicas.add_change(replicas.has_read_replicas);
        }
        if replicas.waiting.is_empty() {
            return;
        }
        self.with_context_at(now_ms, |context| {
            let Replicas { leader, waiting, .. } = replicas;
            let is_done =
                |(end, _): &mut (OffsetAndEpoch, _)| leader.check_committed(*end, context).is_some();
            for (end, sender) in waiting.extract_if(.., is_done) {
                if let Some(result) = leader.check_committed(end, context) {
                    // A receiver that was dropped needs no response.
                    let _ = sender.send(result);
                }
            }
        });
    }

    /// Advances the high watermark if the followers allow it, after a change of the metadata.
    pub(crate) fn update_high_watermark(&self) {
        if let Some(replicas) = &mut *self.replicas.lock() {
            self.advance_commits(replicas);
        }
    }

    /// Records an append at `base_offset`, and completes the fetches of followers that wait for it.
    pub(super) fn appended_with_followers(&self, base_offset: i64, bytes: usize) {
        if let Some(replicas) = &mut *self.replicas.lock() {
            replicas.uncommitted_bytes += bytes;
            let now_ms = steady_ms();
            replicas.leader.appended(base_offset, now_ms);
            // The leader may be the only in-sync replica.
            self.advance_commits_at(now_ms, replicas);
            replicas.add_change(true);
        }
    }

    /// Checks that an append with `acks=all` could be committed.
    ///
    /// # Errors
    /// `NOT_ENOUGH_REPLICAS` if the ISR is smaller than `min.insync.replicas`.
    pub fn check_insync_replicas(&self) -> Result<(), ErrorCode> {
        if !self.leadership().is_replicated {
            return Ok(());
        }
        let min_insync_replicas = self.min_insync_replicas.load(Ordering::Acquire);
        match &*self.replicas.lock() {
            Some(replicas) if !replicas.leader.has_min_insync_replicas(min_insync_replicas) => {
                Err(ErrorCode::NOT_ENOUGH_REPLICAS)
            }
            _ => Ok(()),
        }
    }

    /// Whether another broker may lead this partition without this one learning it: the disk hangs, or neither the controller
    /// nor the followers can be reached. With `needs_commit`, one silent in-sync follower is enough, because only the
    /// controller can remove it.
    pub fn is_stranded(&self, needs_commit: bool) -> bool {
        let unreachable = self.isr_manager.unreachable();
        let is_hung = self.data_dir.is_hung();
        if unreachable.is_empty() && !is_hung {
            return false;
        }
        let Some(replicas) = &*self.replicas.lock() else { return false };
        let (leader, min) = (&replicas.leader, self.min_insync_replicas.load(Ordering::Acquire));
        let PartitionState { replicas, isr, .. } = leader.partition();
        // Below the minimum, replicas outside the ISR are eligible.
        let rivals = if leader.has_min_insync_replicas(min) { isr } else { replicas };
        let silent = rivals.iter().filter(|id| unreachable.contains(id)).count();
        is_hung || silent > 0 && (needs_commit || silent + 1 == rivals.len())
    }

    /// Completes the requests that wait for a commit with an error, if the partition [is stranded](Self::is_stranded).
    pub(crate) fn fail_appends_if_stranded(&self) -> bool {
        let is_stranded = self.is_stranded(true);
        if is_stranded {
            self.fail_commits(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        is_stranded
    }

    /// Completes the requests that wait for a commit with an error.
    pub(super) fn fail_commits(&self, code: ErrorCode) {
        if let Some(replicas) = &mut *self.replicas.lock() {
            for (_, sender) in replicas.waiting.drain(..) {
                // A receiver that was dropped needs no response.
                let _ = sender.send(Err(code));
            }
        }
    }

    /// Returns a receiver for the result, or `None` if the append is committed.
    pub(super) fn register_commit(
        &self,
        end: OffsetAndEpoch,
    ) -> Result<Option<oneshot::Receiver<Result<(), ErrorCode>>>, ErrorCode> {
        let leadership = self.read_leadership();
        if !self.has_led_since(&leadership, end.epoch) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let end = OffsetAndEpoch { epoch: leadership.leader_epoch, ..end };
        let mut replicas = self.replicas.lock();
        let Some(replicas) = &mut *replicas else {
            let code = if self.is_deleted.load(Ordering::Acquire) {
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            } else {
                ErrorCode::NOT_LEADER_OR_FOLLOWER
            };
            return if leadership.is_replicated { Err(code) } else { Ok(None) };
        };
        match self.with_context(|context| replicas.leader.check_committed(end, context)) {
            Some(result) => result.map(|()| None),
            None => {
                let (sender, receiver) = oneshot::channel();
                replicas.waiting.push((end, sender));
                Ok(Some(receiver))
            }
        }
    }

    /// Records the progress of a follower, which may advance the high watermark. Later changes of the partition are added to
    /// the follower's fetch session.
    ///
    /// # Errors
    /// As [`Leader::replica_fetched`]; `NOT_LEADER_OR_FOLLOWER` if this broker does not lead the partition.
    pub(crate) fn replica_fetched(
        &self,
        fetch: &ReplicaFetch,
        session: Option<&Arc<SessionEntry>>,
    ) -> Result<(), ErrorCode> {
        let mut replicas = self.replicas.lock();
        let replicas = replicas.as_mut().ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let now_ms = steady_ms();
        let proposal =
            self.with_context_at(now_ms, |context| replicas.leader.replica_fetched(fetch, context))?;
        if let Some(session) = session {
            match replicas.sessions.iter_mut().find(|(id, _)| *id == fetch.replica_id) {
                Some((_, known)) if Arc::ptr_eq(known, session) => {}
                // This Fetch may be a late one of a closed connection. If the other session is still used, it takes over again.
                Some((_, known)) => std::mem::replace(known, Arc::clone(session)).add_position(),
                None => replicas.sessions.push((fetch.replica_id, Arc::clone(session))),
            }
        }
        self.advance_commits_at(now_ms, replicas);
        proposal.into_iter().for_each(|proposal| self.propose(proposal));
        Ok(())
    }

    /// The follower in a consumer's rack from which the consumer should read (KIP-392); `None` if it should read from the
    /// leader.
    pub(crate) fn preferred_read_replica(
        &self,
        fetch_offset: i64,
        is_in_rack: impl Fn(i32) -> bool,
    ) -> Option<i32> {
        let mut replicas = self.replicas.lock();
        let replicas = replicas.as_mut()?;
        let preferred = replicas.leader.preferred_read_replica(fetch_offset, is_in_rack);
        replicas.has_read_replicas |= preferred.is_some();
        preferred
    }

    /// Waits until no live replica has records before `offset`. Returns the smallest log start offset of these replicas.
    ///
    /// # Errors
    /// `REQUEST_TIMED_OUT`; `NOT_LEADER_OR_FOLLOWER` if another broker becomes the leader.
    pub async fn deleted_before(&self, offset: i64, deadline: Instant) -> Result<i64, ErrorCode> {
        let epoch = self.leader_epoch();
        loop {
            let log_start_offset = self.log_start_offset();
            let low_watermark = match &*self.replicas.lock() {
                Some(replicas) => {
                    self.with_context(|context| replicas.leader.low_watermark(log_start_offset, context))
                }
                None => log_start_offset,
            };
            let leadership = self.leadership();
            if !leadership.is_leader || leadership.leader_epoch != epoch {
                return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
            }
            if low_watermark >= offset {
                return Ok(low_watermark);
            }
            if Instant::now() >= deadline {
                return Err(ErrorCode::REQUEST_TIMED_OUT);
            }
            tokio::time::sleep(DELETION_CHECK).await;
        }
    }

    /// Proposes ISR changes that no Fetch triggers, such as the removal of a slow follower, and drops requests that have timed
    /// out. Called regularly after a change, until all followers are in sync and have all records.
    pub fn check_replicas(&self) {
        if !self.leadership().is_replicated {
            return;
        }
        if let Some(replicas) = &mut *self.replicas.lock() {
            replicas.waiting.retain(|(_, sender)| !sender.is_closed());
            self.advance_commits(replicas);
            let proposal = self.with_context(|context| replicas.leader.check_isr(context));
            proposal.into_iter().for_each(|proposal| self.propose(proposal));
            replicas.awaits_check = false;
            if !replicas.waiting.is_empty() || !replicas.leader.is_settled(self.log.end_offset()) {
                self.schedule_check(replicas);
            }
        }
    }

    fn schedule_check(&self, replicas: &mut Replicas) {
        if !std::mem::replace(&mut replicas.awaits_check, true) {
            self.isr_manager.add_unsettled(self.topic_id, self.index());
        }
    }

    fn propose(&self, proposal: IsrProposal) {
        self.isr_manager.propose(self.topic_id, self.index(), proposal);
    }

    /// Applies the controller's response to a proposal.
    pub fn isr_decided(&self, proposal: &IsrProposal, response: IsrResponse) {
        if let Some(replicas) = &mut *self.replicas.lock() {
            replicas.leader.isr_decided(proposal, response, steady_ms());
            self.advance_commits(replicas);
        }
    }

    /// The offset after the last record that can be read with this isolation.
    ///
    /// # Errors
    /// `OFFSET_NOT_AVAILABLE` while a new leader does not know which of the earlier records are committed (KIP-207).
    pub fn latest_offset(&self, isolation: FetchIsolation) -> Result<i64, ErrorCode> {
        if isolation == FetchIsolation::LogEnd {
            return Ok(self.log.end_offset());
        }
        let high_watermark = self.high_watermark();
        let is_known = !self.leadership().is_replicated
            || self
                .replicas
                .lock()
                .as_ref()
                .is_none_or(|replicas| high_watermark >= replicas.leader.epoch_start_offset());
        if is_known { Ok(high_watermark) } else { Err(ErrorCode::OFFSET_NOT_AVAILABLE) }
    }
}

/// Methods for a follower of the partition.
impl Partition {
    /// Where this broker fetches from its leader. `None` if there is no leader, or this broker is the leader.
    pub(crate) fn fetch_position(&self) -> Option<FetchPosition> {
        self.position(&self.read_leadership())
    }

    /// Whether `follower.replication.throttled.rate` limits how fast this broker copies the partition.
    pub(crate) fn is_throttled_follower(&self) -> bool {
        self.throttled.lock().as_follower
    }

    /// How many committed records this broker has not copied yet; 0 if it leads the partition.
    pub fn replica_lag(&self) -> i64 {
        if self.leadership().is_leader { 0 } else { self.replica_lag.load(Ordering::Acquire) }
    }

    pub(super) fn position(&self, leadership: &Leadership) -> Option<FetchPosition> {
        (!leadership.is_leader && leadership.leader_id >= 0).then(|| FetchPosition {
            leader_epoch: leadership.leader_epoch,
            fetch_offset: self.log.end_offset(),
            last_fetched_epoch: self.log.latest_epoch(),
        })
    }

    /// Applies the response to a Fetch that was sent with the position `sent`. Before the next Fetch, the caller must check
    /// [`Partition::flush_if_required`].
    pub(crate) fn handle_fetched(
        &self,
        sent: &FetchPosition,
        data: &PartitionData,
        records: Bytes,
    ) -> Result<FetchOutcome, Failure> {
        // The leader cannot change before the records are in the log.
        let leadership = self.read_leadership();
        let Some(current) = self.position(&leadership) else { return Ok(FetchOutcome::Continue) };
        let end_offset_for_epoch = |epoch| {
            let end = self.log.end_offset_for_epoch(epoch)?;
            Some(EpochEndOffset { epoch: end.epoch, end_offset: end.end_offset })
        };
        match handle_fetched(sent, &current, data, end_offset_for_epoch) {
            FetchResult::Append => {
                let mut records = records_to_append(&records, sent.leader_epoch);
                match unexpected_gap(&records, sent.fetch_offset, data.high_watermark) {
                    // The leader verifies what is fetched twice. Then the gap is real, and the high watermark is old.
                    Some(0)
                        if self.health.refused_gap.lock().replace(Box::new(*sent)).as_deref()
                            == Some(sent) => {}
                    Some(0) => return Ok(FetchOutcome::Failed(ErrorCode::CORRUPT_MESSAGE)),
                    Some(position) => records.truncate(position),
                    None => {}
                }
                self.append_fetched(data, records)?;
            }
            FetchResult::Truncate(offset) => {
                return self
                    .truncate(offset)
                    .map(FetchOutcome::Truncated)
                    .map_err(|error| self.log_failure(error));
            }
            FetchResult::OutOfRange => return Ok(FetchOutcome::OutOfRange),
            FetchResult::Obsolete => {}
            // This replica cannot get the earlier records. If it joined the ISR without them, it could become the only replica.
            FetchResult::Failed(code @ ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE)
                if !self.log.is_tiered() =>
            {
                return Err(Failure::new(code, REMOTE_RECORDS_OF_KAFKA));
            }
            FetchResult::Failed(code) => return Ok(FetchOutcome::Failed(code)),
        }
        Ok(FetchOutcome::Continue)
    }

    fn append_fetched(&self, data: &PartitionData, records: Bytes) -> Result<(), Failure> {
        let bytes = records.len();
        if bytes > 0 {
            self.data_dir.allocate(bytes)?;
            let fetch_offset = self.log.end_offset();
            if let Some(info) = self.append_as_follower(records).map_err(|error| self.log_failure(error))? {
                if fetch_offset < data.high_watermark {
                    self.log.set_arrival(info.base_offset, Some(data.arrival_ms).filter(|ms| *ms >= 0));
                }
                self.flush_appended(info.last_offset + 1, self.log.flush_config());
            }
        }
        let high_watermark = self.log.high_watermark();
        if self.log.advance_high_watermark(data.high_watermark) > high_watermark {
            // Consumers may read from this follower (KIP-392). The size of the records is only known if they have just arrived.
            self.waiters.appended(&self.log, bytes.max(1));
        }
        if self.log.end_offset() >= data.high_watermark {
            self.log.set_incomplete(false);
        }
        self.replica_lag.store((data.high_watermark - self.log.end_offset()).max(0), Ordering::Release);
        let start = self.log.advance_start_offset(data.log_start_offset);
        start.map(drop).map_err(|error| self.log_failure(error))
    }

    fn append_as_follower(&self, records: Bytes) -> Result<Option<AppendInfo>, LogError> {
        match self.log.append_as_follower(records.clone(), now_ms()) {
            // The leader's log starts inside a batch, which this follower copies as a whole (KAFKA-6975).
            Err(LogError::UnexpectedOffset { base_offset, log_end })
                if log_end == self.log.start_offset() =>
            {
                self.log.truncate_fully(base_offset, now_ms())?;
                self.log.append_as_follower(records, now_ms())
            }
            appended => appended,
        }
    }

    /// Continues after [`FetchOutcome::OutOfRange`], given the start and end of the leader's log. Returns the number of
    /// committed records that were truncated. Blocks on the disk.
    pub(crate) fn continue_in_range(
        &self,
        sent: &FetchPosition,
        leader_start_offset: i64,
        leader_end_offset: i64,
    ) -> Result<u64, Failure> {
        let leadership = self.read_leadership();
        if self.position(&leadership).as_ref() != Some(sent) {
            return Ok(0);
        }
        let done = match resolve_out_of_range(sent.fetch_offset, leader_start_offset, leader_end_offset) {
            OutOfRange::Truncate(offset) => self.truncate(offset),
            OutOfRange::Restart(offset) => self.log.truncate_fully(offset, now_ms()).map(|()| 0),
            OutOfRange::Retry => Ok(0),
        };
        done.map_err(|error| self.log_failure(error))
    }
}
