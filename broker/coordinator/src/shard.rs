//! The groups of one partition of `__consumer_offsets` (Kafka's `GroupCoordinatorShard`). `handle` processes
//! a request and `tick` a timer; both return records and replies. `replay` applies the records. Only `replay`
//! changes the [`CommittedState`]. Waiting requests and timeouts are kept in memory only. When a shard is loaded,
//! the members are restored from the records, and their session timeouts start anew.

use std::collections::BTreeMap;
use std::sync::Arc;

use fastrand::Rng;
use millrace_metadata::config::ShareGroupDefaults;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::heartbeat::HeartbeatRequest;
use millrace_protocol::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use millrace_protocol::messages::leave_group::{LeaveGroupRequest, LeaveGroupResponse, MemberResponse};
use millrace_protocol::messages::offset_delete::OffsetDeleteRequest;
use millrace_protocol::messages::sync_group::SyncGroupRequest;

use crate::committed_state::CommittedState;
use crate::consumer::{ConsumerHeartbeat, ConsumerSettings, Metadata};
use crate::group::{Context, Group};
use crate::join::{JoinAttempt, PROTOCOLS_MAX};
use crate::member::Client;
use crate::offsets::Commit;
use crate::outcome::{Outcome, Reply, Token};
use crate::record::GroupRecord;
use crate::share::members::{Activity, DeletedGroups, ShareInput};
use crate::timers::{TimerKey, Timers};

/// The first SyncGroup version that requires protocol type and protocol name (KIP-559).
const FIRST_SYNC_WITH_PROTOCOL: i16 = 5;
/// Limit for the client id at the start of a member id.
const MEMBER_ID_PREFIX_BYTES_MAX: usize = 1024;

/// The current time on two clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds since 1970, for records and retention. May jump when the clock is set.
    pub wall_ms: i64,
    /// Milliseconds on a monotonic clock, for deadlines.
    pub steady_ms: i64,
}

/// Configuration of a shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: i32,
    /// `group.min.session.timeout.ms`.
    pub session_timeout_min_ms: i32,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_max_ms: i32,
    /// `group.max.size`.
    pub size_max: usize,
    /// `offset.metadata.max.bytes`, in UTF-16 code units as in Kafka.
    pub offset_metadata_max: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_interval_ms: i64,
    /// Maximum size of the records of one request: `max.message.bytes` of `__consumer_offsets` without the
    /// batch overhead.
    pub record_bytes_max: usize,
    /// The settings of the consumer protocol.
    pub consumer: ConsumerSettings,
    /// The settings of share groups.
    pub share: ShareGroupDefaults,
}

impl Default for Settings {
    /// Kafka's defaults, but without the initial rebalance delay.
    fn default() -> Self {
        Self {
            initial_rebalance_delay_ms: 0,
            session_timeout_min_ms: 6000,
            session_timeout_max_ms: 1_800_000,
            size_max: i32::MAX as usize,
            offset_metadata_max: 4096,
            offsets_retention_ms: 7 * 24 * 3_600_000,
            offsets_retention_check_interval_ms: 600_000,
            record_bytes_max: 1_000_000,
            consumer: ConsumerSettings::default(),
            share: ShareGroupDefaults::default(),
        }
    }
}

/// A request to a shard.
#[derive(Debug, Clone, PartialEq)]
pub enum Input {
    /// JoinGroup.
    Join {
        /// The client.
        client: Client,
        /// Version of the request.
        api_version: i16,
        /// The request.
        request: JoinGroupRequest,
    },
    /// SyncGroup.
    Sync {
        /// Version of the request.
        api_version: i16,
        /// The request.
        request: SyncGroupRequest,
    },
    /// Heartbeat.
    Heartbeat(HeartbeatRequest),
    /// LeaveGroup. For old versions the caller moves the single member into the list.
    Leave(LeaveGroupRequest),
    /// ConsumerGroupHeartbeat.
    ConsumerHeartbeat(Box<ConsumerHeartbeat>),
    /// OffsetCommit.
    Commit(Commit),
    /// OffsetDelete for partitions that exist.
    DeleteOffsets(OffsetDeleteRequest),
    /// DeleteGroups for groups of this shard, without duplicates.
    DeleteGroups(Vec<String>),
    /// A request for a share group.
    Share(ShareInput),
}

/// The groups of one partition.
#[derive(Debug)]
pub struct Shard {
    pub(crate) settings: Settings,
    pub(crate) committed: CommittedState,
    /// The classic groups.
    pub(crate) groups: BTreeMap<Arc<str>, Group>,
    pub(crate) share_activities: BTreeMap<Arc<str>, Activity>,
    pub(crate) deleted_share_groups: DeletedGroups,
    pub(crate) timers: Timers,
    pub(crate) metadata: Metadata,
    pub(crate) rng: Rng,
    is_loaded: bool,
    clock_uncertainty_ms: i64,
}

impl Shard {
    /// An empty shard. To load it, call [`Shard::replay`] for every record and then [`Shard::on_loaded`]. `seed`
    /// is for random member ids.
    #[must_use]
    pub fn new(settings: Settings, seed: u64) -> Self {
        Self {
            settings,
            committed: CommittedState::default(),
            groups: BTreeMap::new(),
            share_activities: BTreeMap::new(),
            deleted_share_groups: DeletedGroups::default(),
            timers: Timers::default(),
            metadata: Metadata::default(),
            rng: Rng::with_seed(seed),
            is_loaded: false,
            clock_uncertainty_ms: 0,
        }
    }

    /// The state defined by the replayed records.
    #[must_use]
    pub fn committed_state(&self) -> &CommittedState {
        &self.committed
    }

    /// Sets how far [`Now::wall_ms`] may be ahead of the right time. Offsets expire that much later, and never with `i64::MAX`.
    pub fn set_clock_uncertainty_ms(&mut self, uncertainty_ms: i64) {
        self.clock_uncertainty_ms = uncertainty_ms;
    }

    /// Updates [`Settings::record_bytes_max`] after a change of `max.message.bytes`.
    pub fn set_record_bytes_max(&mut self, bytes: usize) {
        self.settings.record_bytes_max = bytes;
    }

    /// Applies a record: all records while loading, later those that `handle` and `tick` returned.
    pub fn replay(&mut self, record: &GroupRecord) {
        self.remember_deleted_share_group(record);
        self.committed.replay(record);
        if !self.is_loaded {
            return;
        }
        match record {
            GroupRecord::GroupMetadata(key, None) => self.remove_group(&key.group),
            // The first commit of a group without members creates it.
            GroupRecord::OffsetCommit(key, Some(_)) => self.ensure_group(&key.group),
            GroupRecord::Consumer(record) => self.forget_deleted(record),
            GroupRecord::Share(record) => self.after_share_record(record),
            _ => {}
        }
    }

    /// Applies a record of a transactional batch. An offset is pending until
    /// [`Shard::replay_end_transaction`].
    pub fn replay_transactional(&mut self, producer_id: i64, record: &GroupRecord) {
        self.committed.replay_transactional(producer_id, record);
        if self.is_loaded
            && let GroupRecord::OffsetCommit(key, Some(_)) = record
        {
            self.ensure_group(&key.group);
        }
    }

    /// Applies a transaction marker. A committed offset replaces none that is later in the log.
    pub fn replay_end_transaction(&mut self, producer_id: i64, is_commit: bool) {
        self.committed.replay_end_transaction(producer_id, is_commit);
    }

    fn remove_group(&mut self, id: &str) {
        let Some(group) = self.groups.remove(id) else { return };
        self.timers.cancel(&group.join_key());
        self.timers.cancel(&group.sync_key());
        let members = group.pending_members.iter().chain(group.members.keys());
        members.for_each(|member| self.timers.cancel(&group.session_key(member)));
    }

    /// Starts to serve after loading. The session timeouts of all members start now.
    pub fn on_loaded(&mut self, now: Now) -> Outcome {
        self.is_loaded = true;
        let mut outcome = Outcome::default();
        for (id, committed) in self.committed.iter() {
            let group = match &committed.metadata {
                Some(value) => Group::from_record(Arc::clone(id), value),
                None if self.committed.consumer_groups.contains_key(id) => continue,
                None if self.committed.share_groups.contains_key(id) => continue,
                None => Group::new(Arc::clone(id), None),
            };
            self.groups.insert(Arc::clone(id), group);
        }
        for group in self.committed.consumer_groups.clone().values() {
            self.start_timeouts(group, now);
        }
        self.start_share_groups(now);
        let mut cx =
            Context { settings: &self.settings, timers: &mut self.timers, outcome: &mut outcome, now };
        for group in self.groups.values_mut() {
            group.members.keys().for_each(|member| group.keep_alive(&mut cx, member));
            // `group.max.size` may be lower than before: the last members to rejoin will be rejected.
            if group.members.len() > cx.settings.size_max {
                group.prepare_rebalance(&mut cx, "it has more members than group.max.size".to_owned());
            }
        }
        let next_ms = now.steady_ms.saturating_add(self.settings.offsets_retention_check_interval_ms);
        self.timers.schedule(TimerKey::Expiry, next_ms);
        outcome
    }

    /// Stops serving. Waiting requests get NOT_COORDINATOR.
    pub fn unload(&mut self) -> Vec<(Token, Reply)> {
        let mut outcome = Outcome::default();
        for member in self.groups.values().flat_map(|group| group.members.values()) {
            if let Some(token) = member.awaiting_join {
                outcome.reply(token, Reply::join_error(ErrorCode::NOT_COORDINATOR, &member.id));
            }
            if let Some(token) = member.awaiting_sync {
                outcome.reply(token, Reply::sync_error(ErrorCode::NOT_COORDINATOR));
            }
        }
        *self = Self::new(self.settings.clone(), self.rng.u64(..));
        outcome.replies
    }

    /// When to call [`Shard::tick`] next, on the steady clock.
    #[must_use]
    pub fn next_deadline_ms(&self) -> Option<i64> {
        self.timers.next_ms()
    }

    /// Handles the earliest due timer, if any. Replay the records and call this again until no timer is due.
    pub fn tick(&mut self, now: Now) -> Outcome {
        let outcome = self.handle_timer(now);
        self.end_streams_groups(outcome)
    }

    fn handle_timer(&mut self, now: Now) -> Outcome {
        let mut outcome = Outcome::default();
        let Some(key) = self.timers.pop_due(now.steady_ms) else { return outcome };
        let id = match &key {
            TimerKey::Join(group) | TimerKey::Sync(group) | TimerKey::Session(group, _) => group,
            TimerKey::Consumer(group, member, timeout) => {
                return self.consumer_timed_out(Arc::clone(group), Arc::clone(member), *timeout, now);
            }
            TimerKey::ShareSession(group, member) => return self.share_member_timed_out(group, member, now),
            TimerKey::ShareCommand(group) => return self.next_share_command(group, now),
            TimerKey::Expiry => {
                self.expire_offsets(now.wall_ms.saturating_sub(self.clock_uncertainty_ms), &mut outcome);
                let next_ms = now.steady_ms.saturating_add(self.settings.offsets_retention_check_interval_ms);
                self.timers.schedule(TimerKey::Expiry, next_ms);
                return outcome;
            }
        };
        let (Some(group), mut cx) = self.group_and_context(id, now, &mut outcome) else { return outcome };
        match &key {
            TimerKey::Join(_) => group.join_expired(&mut cx),
            TimerKey::Sync(_) => group.sync_expired(&mut cx),
            TimerKey::Session(_, member) => group.session_expired(&mut cx, member),
            TimerKey::Consumer(..)
            | TimerKey::ShareSession(..)
            | TimerKey::ShareCommand(_)
            | TimerKey::Expiry => {}
        }
        outcome
    }

    /// Handles a request. The reply with this `token` is in this outcome or in a later one. Replay the records
    /// before the next call, which depends on them.
    pub fn handle(&mut self, token: Token, input: Input, now: Now) -> Outcome {
        let outcome = self.handle_input(token, input, now);
        self.end_streams_groups(outcome)
    }

    fn handle_input(&mut self, token: Token, input: Input, now: Now) -> Outcome {
        let mut outcome = Outcome::default();
        let reply = match input {
            Input::Join { client, api_version, request } => {
                self.join(token, client, api_version, request, now, &mut outcome);
                return outcome;
            }
            Input::Sync { api_version, request } => {
                self.sync(token, api_version, request, now, &mut outcome);
                return outcome;
            }
            Input::Heartbeat(request) => self.heartbeat(&request, now, &mut outcome),
            Input::Leave(request) => self.leave(request, now, &mut outcome),
            Input::ConsumerHeartbeat(heartbeat) => {
                Reply::ConsumerHeartbeat(self.consumer_heartbeat(*heartbeat, now, &mut outcome))
            }
            Input::Commit(commit) => Reply::Commit(self.commit(commit, now, &mut outcome)),
            Input::DeleteOffsets(request) => Reply::DeleteOffsets(self.delete_offsets(request, &mut outcome)),
            Input::DeleteGroups(ids) => Reply::DeleteGroups(self.delete_groups(ids, &mut outcome)),
            Input::Share(input) => match self.handle_share(token, input, now, &mut outcome) {
                Some(reply) => reply,
                None => return outcome,
            },
        };
        outcome.reply(token, reply);
        outcome
    }

    fn join(
        &mut self,
        token: Token,
        client: Client,
        api_version: i16,
        request: JoinGroupRequest,
        now: Now,
        outcome: &mut Outcome,
    ) {
        if self.committed.share_groups.contains_key(request.group_id.as_str()) {
            return outcome.reply(token, Reply::join_error(ErrorCode::INCONSISTENT_GROUP_PROTOCOL, ""));
        }
        let known = self.groups.contains_key(request.group_id.as_str());
        let consumer_group = self.committed.consumer_groups.get(request.group_id.as_str());
        let has_consumers = consumer_group.is_some_and(|group| group.member_count() > 0);
        if let Err(code) = self.check_join(&request, known || has_consumers) {
            return outcome.reply(token, Reply::join_error(code, &request.member_id));
        }
        if has_consumers {
            let member_id = request.member_id.clone();
            let joined = self.join_consumer_group(client, api_version, request, now, outcome);
            return outcome
                .reply(token, joined.map_or_else(|code| Reply::join_error(code, &member_id), Reply::Join));
        }
        // The classic group replaces an empty consumer group.
        let tombstones = consumer_group.map(|group| group.tombstones()).unwrap_or_default();
        let id: Arc<str> = request.group_id.as_str().into();
        let new_id = self.new_member_id(request.group_instance_id.as_deref().unwrap_or(&client.id));
        let attempt = JoinAttempt::new(token, client, api_version, request);
        let group = self
            .groups
            .entry(Arc::clone(&id))
            .or_insert_with(|| Group::new(Arc::clone(&id), Some(now.wall_ms)));
        // If the first member is rejected, the new group is removed again.
        let record = (!known).then(|| group.record(|member| member.assignment.clone()));
        let mut cx = Context { settings: &self.settings, timers: &mut self.timers, outcome, now };
        group.join(&mut cx, attempt, new_id);
        if !known && group.members.is_empty() && group.pending_members.is_empty() {
            self.groups.remove(&id);
        } else {
            outcome.records.splice(0..0, tombstones.into_iter().chain(record));
        }
    }

    fn check_join(&self, request: &JoinGroupRequest, known: bool) -> Result<(), ErrorCode> {
        let too_large =
            |protocol: &JoinGroupRequestProtocol| protocol.metadata.len() > self.settings.record_bytes_max;
        let (min_ms, max_ms) = (self.settings.session_timeout_min_ms, self.settings.session_timeout_max_ms);
        if request.group_id.is_empty() {
            Err(ErrorCode::INVALID_GROUP_ID)
        } else if !(min_ms..=max_ms).contains(&request.session_timeout_ms) {
            Err(ErrorCode::INVALID_SESSION_TIMEOUT)
        } else if !known && !request.member_id.is_empty() {
            Err(ErrorCode::UNKNOWN_MEMBER_ID)
        } else if request.protocols.len() > PROTOCOLS_MAX {
            Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL)
        } else if request.protocols.iter().any(too_large) {
            // This could never be stored. Kafka returns the error later, when the leader sends the
            // assignment.
            Err(ErrorCode::UNKNOWN_SERVER_ERROR)
        } else {
            Ok(())
        }
    }

    /// A unique member id: the client or instance id and a random UUID.
    fn new_member_id(&mut self, name: &str) -> Arc<str> {
        let name = &name[..name.floor_char_boundary(MEMBER_ID_PREFIX_BYTES_MAX)];
        let id = uuid::Builder::from_random_bytes(self.rng.u128(..).to_be_bytes()).into_uuid();
        format!("{name}-{id}").into()
    }

    fn sync(
        &mut self,
        token: Token,
        api_version: i16,
        request: SyncGroupRequest,
        now: Now,
        outcome: &mut Outcome,
    ) {
        let protocol_missing = request.protocol_type.is_none() || request.protocol_name.is_none();
        if api_version >= FIRST_SYNC_WITH_PROTOCOL && protocol_missing {
            return outcome.reply(token, Reply::sync_error(ErrorCode::INCONSISTENT_GROUP_PROTOCOL));
        }
        if request.group_id.is_empty() {
            return outcome.reply(token, Reply::sync_error(ErrorCode::INVALID_GROUP_ID));
        }
        if self.committed.consumer_groups.contains_key(request.group_id.as_str()) {
            let synced = self.sync_consumer_group(request, now);
            return outcome.reply(token, synced.map_or_else(Reply::sync_error, Reply::Sync));
        }
        let (group, mut cx) = self.group_and_context(&request.group_id, now, outcome);
        match group {
            Some(group) => group.sync(&mut cx, token, request),
            None => outcome.reply(token, Reply::sync_error(ErrorCode::UNKNOWN_MEMBER_ID)),
        }
    }

    fn heartbeat(&mut self, request: &HeartbeatRequest, now: Now, outcome: &mut Outcome) -> Reply {
        if self.committed.consumer_groups.contains_key(request.group_id.as_str()) {
            let checked = self.heartbeat_consumer_group(request, now, outcome);
            return Reply::heartbeat(checked.err().unwrap_or(ErrorCode::NONE));
        }
        let (group, mut cx) = self.group_and_context(&request.group_id, now, outcome);
        Reply::heartbeat(match group {
            _ if request.group_id.is_empty() => ErrorCode::INVALID_GROUP_ID,
            Some(group) => group.heartbeat(&mut cx, request),
            None => ErrorCode::UNKNOWN_MEMBER_ID,
        })
    }

    fn leave(&mut self, request: LeaveGroupRequest, now: Now, outcome: &mut Outcome) -> Reply {
        if self.committed.consumer_groups.contains_key(request.group_id.as_str()) {
            return Reply::Leave(self.leave_consumer_group(request, now, outcome));
        }
        let (group, mut cx) = self.group_and_context(&request.group_id, now, outcome);
        Reply::Leave(match group {
            _ if request.group_id.is_empty() => {
                LeaveGroupResponse { error_code: ErrorCode::INVALID_GROUP_ID, ..Default::default() }
            }
            Some(group) => group.leave(&mut cx, request.members),
            None => {
                let members = request.members.into_iter().map(|member| MemberResponse {
                    member_id: member.member_id,
                    group_instance_id: member.group_instance_id,
                    error_code: ErrorCode::UNKNOWN_MEMBER_ID,
                });
                LeaveGroupResponse { members: members.collect(), ..Default::default() }
            }
        })
    }
}
