//! The groups of one partition of `__consumer_offsets` (Kafka's `GroupCoordinatorShard`). `handle` processes
//! a request and `tick` a timer; both return records and replies. `replay` applies the records. Only `replay`
//! changes the [`CommittedState`]. Waiting requests and timeouts are kept in memory only. When a shard is loaded,
//! the members are restored from the records, and their session timeouts start anew.
//!
//! The shard owns all state. It finds the kind of a request's group, and lends the manager of that kind the parts that it needs.

use std::sync::Arc;

use fastrand::Rng;
use millrace_metadata::config::ShareGroupDefaults;
use millrace_metadata::image::ClusterImage;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::heartbeat::HeartbeatRequest;
use millrace_protocol::messages::join_group::JoinGroupRequest;
use millrace_protocol::messages::leave_group::LeaveGroupRequest;
use millrace_protocol::messages::offset_delete::OffsetDeleteRequest;
use millrace_protocol::messages::sync_group::SyncGroupRequest;

use crate::any_group::{AllGroups, Client};
use crate::classic::{ClassicGroupManager, ClassicGroups, Group, JoinAttempt, check_join};
use crate::committed_state::CommittedState;
use crate::consumer::{ConsumerGroupManager, ConsumerHeartbeat, ConsumerSettings, Refreshes};
use crate::group_topics::StoredTopics;
use crate::metadata::Metadata;
use crate::offsets::Commit;
use crate::outcome::{Outcome, Reply, Token};
use crate::record::GroupRecord;
use crate::share::members::{
    Activities, DeletedGroups, ShareGroupManager, ShareInput, forget_deleted_topics,
};
use crate::timers::{TimerKey, Timers};
use crate::undelete::KeptPositions;

/// The first SyncGroup version that requires protocol type and protocol name (KIP-559).
const FIRST_SYNC_WITH_PROTOCOL: i16 = 5;
/// Maximum size of a record in a batch, without key and value.
pub(crate) const RECORD_OVERHEAD_BYTES: usize = 32;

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
    /// How long a commit stays at most while its record is not deleted. It is 0 if `offsets.retention.minutes` is set.
    pub unread_offsets_retention_ms: i64,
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
    /// The broker's defaults, but without the initial rebalance delay.
    fn default() -> Self {
        Self {
            initial_rebalance_delay_ms: 0,
            session_timeout_min_ms: 6000,
            session_timeout_max_ms: 1_800_000,
            size_max: i32::MAX as usize,
            offset_metadata_max: 4096,
            offsets_retention_ms: 7 * 24 * 3_600_000,
            unread_offsets_retention_ms: 90 * 24 * 3_600_000,
            offsets_retention_check_interval_ms: 600_000,
            record_bytes_max: 1_000_000,
            consumer: ConsumerSettings::default(),
            share: ShareGroupDefaults::default(),
        }
    }
}

impl Settings {
    pub(crate) fn fits_into_a_batch(&self, records: &[GroupRecord]) -> bool {
        let sizes = records.iter().map(|record| Some(record.size_bytes()? + RECORD_OVERHEAD_BYTES));
        sizes.sum::<Option<usize>>().is_some_and(|bytes| bytes <= self.record_bytes_max)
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
    pub(crate) metadata: Metadata,
    pub(crate) stored_topics: StoredTopics,
    pub(crate) reads_added_partitions: bool,
    classic_groups: ClassicGroups,
    consumer_refreshes: Refreshes,
    pub(crate) share_activities: Activities,
    deleted_share_groups: DeletedGroups,
    pub(crate) kept: KeptPositions,
    timers: Timers,
    rng: Rng,
    is_loaded: bool,
    pub(crate) clock_uncertainty_ms: i64,
}

impl Shard {
    /// An empty shard. To load it, call [`Shard::replay`] for every record and then [`Shard::on_loaded`]. `seed`
    /// is for random member ids.
    #[must_use]
    pub fn new(settings: Settings, seed: u64) -> Self {
        Self {
            settings,
            committed: CommittedState::default(),
            metadata: Metadata::default(),
            stored_topics: StoredTopics::default(),
            reads_added_partitions: true,
            classic_groups: ClassicGroups::new(),
            consumer_refreshes: Refreshes::default(),
            share_activities: Activities::default(),
            deleted_share_groups: DeletedGroups::default(),
            kept: KeptPositions::default(),
            timers: Timers::default(),
            rng: Rng::with_seed(seed),
            is_loaded: false,
            clock_uncertainty_ms: 0,
        }
    }

    pub(crate) fn groups(&self) -> AllGroups<'_> {
        AllGroups { classic: &self.classic_groups, committed: &self.committed }
    }

    pub(crate) fn classic(&mut self) -> ClassicGroupManager<'_> {
        let Self { settings, committed, classic_groups: groups, timers, rng, .. } = self;
        ClassicGroupManager { settings, committed, groups, timers, rng }
    }

    fn consumer(&mut self) -> ConsumerGroupManager<'_> {
        let Self {
            settings,
            committed,
            metadata,
            consumer_refreshes: refreshes,
            classic_groups,
            timers,
            rng,
            ..
        } = self;
        ConsumerGroupManager { settings, committed, metadata, refreshes, classic_groups, timers, rng }
    }

    pub(crate) fn share(&mut self) -> ShareGroupManager<'_> {
        ShareGroupManager {
            settings: &self.settings,
            committed: &self.committed,
            metadata: &self.metadata,
            classic_groups: &self.classic_groups,
            deleted: &self.deleted_share_groups,
            kept: &self.kept,
            activities: &mut self.share_activities,
            timers: &mut self.timers,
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

    /// Sets the newest metadata. A consumer group notices changes of its topics at its next heartbeat.
    pub fn set_image(&mut self, image: Arc<ClusterImage>) {
        if self.is_loaded && !Arc::ptr_eq(&self.metadata.image, &image) {
            self.kept.notice_image(&self.metadata.image, &image);
        }
        let (had_kafka_brokers, names) =
            (self.metadata.has_kafka_brokers, self.metadata.versions.topic_names);
        self.metadata.set_image(image);
        if self.metadata.has_kafka_brokers != had_kafka_brokers {
            self.invalidate_topics();
        } else if self.metadata.versions.topic_names != names && self.awaits_topics() {
            self.invalidate_deleted_topics(&Arc::clone(&self.metadata.image));
        }
    }

    /// Removes the topics that are not in `image` from all share groups. The records may be in several batches.
    #[must_use]
    pub fn forget_deleted_share_topics(&self, image: &ClusterImage) -> Outcome {
        forget_deleted_topics(&self.committed, image, &self.metadata.image)
    }

    /// Applies a record: all records while loading, later those that `handle` and `tick` returned.
    pub fn replay(&mut self, record: &GroupRecord) {
        if self.is_loaded {
            self.notice_first_commit(record);
        }
        self.deleted_share_groups.remember(record, &self.committed);
        self.committed.replay(record);
        if !self.is_loaded {
            return;
        }
        self.stored_topics.notice(record);
        self.kept.notice(record);
        match record {
            GroupRecord::GroupMetadata(key, None) => self.classic().remove_group(&key.group),
            // The first commit of a group without members creates it.
            GroupRecord::OffsetCommit(key, Some(_)) => self.ensure_group(&key.group),
            GroupRecord::Consumer(record) => self.consumer().forget_deleted(record),
            GroupRecord::Share(record) => self.share().after_record(record),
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
            self.notice_first_commit(record);
            self.ensure_group(&key.group);
        }
    }

    /// Applies a transaction marker. A committed offset replaces none that is later in the log.
    pub fn replay_end_transaction(&mut self, producer_id: i64, is_commit: bool) {
        self.committed.replay_end_transaction(producer_id, is_commit);
    }

    /// Creates a classic group without members, unless a group of any kind has this id.
    fn ensure_group(&mut self, id: &str) {
        if self.groups().get(id).is_none() {
            let id: Arc<str> = id.into();
            self.classic_groups.insert(Arc::clone(&id), Group::new(id, None));
        }
    }

    /// Starts to serve after loading. The session timeouts of all members start now.
    pub fn on_loaded(&mut self, now: Now) -> Outcome {
        self.is_loaded = true;
        self.notice_deleted_topics();
        let outcome = self.classic().load(now);
        self.consumer().load(now);
        self.share().load(now);
        self.invalidate_topics();
        let next_ms = now.steady_ms.saturating_add(self.settings.offsets_retention_check_interval_ms);
        self.timers.schedule(TimerKey::Expiry, next_ms);
        outcome
    }

    /// Stops serving. Waiting requests get NOT_COORDINATOR.
    pub fn unload(&mut self) -> Vec<(Token, Reply)> {
        let outcome = self.classic().unload();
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
        self.committed.streams_groups.end_replaced(outcome)
    }

    fn handle_timer(&mut self, now: Now) -> Outcome {
        let Some(key) = self.timers.pop_due(now.steady_ms) else { return Outcome::default() };
        match key {
            TimerKey::Join(group) => self.classic().with_group(&group, now, Group::join_expired),
            TimerKey::Sync(group) => self.classic().with_group(&group, now, Group::sync_expired),
            TimerKey::Session(group, member) => {
                self.classic().with_group(&group, now, |group, cx| group.session_expired(cx, &member))
            }
            TimerKey::Consumer(group, member, timeout) => {
                self.consumer().timed_out(group, member, timeout, now)
            }
            TimerKey::ShareSession(group, member) => self.share().timed_out(&group, &member, now),
            TimerKey::ShareCommand(group) => self.share().next_command(&group, now),
            TimerKey::Expiry => {
                let mut outcome = Outcome::default();
                self.expire_offsets(now.wall_ms.saturating_sub(self.clock_uncertainty_ms), &mut outcome);
                self.kept.review_soon();
                self.invalidate_topics();
                let next_ms = now.steady_ms.saturating_add(self.settings.offsets_retention_check_interval_ms);
                self.timers.schedule(TimerKey::Expiry, next_ms);
                outcome
            }
        }
    }

    /// Handles a request. The reply with this `token` is in this outcome or in a later one. Replay the records
    /// before the next call, which depends on them.
    pub fn handle(&mut self, token: Token, input: Input, now: Now) -> Outcome {
        let outcome = self.handle_input(token, input, now);
        self.committed.streams_groups.end_replaced(outcome)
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
                Reply::ConsumerHeartbeat(self.consumer().heartbeat(*heartbeat, now, &mut outcome))
            }
            Input::Commit(commit) => Reply::Commit(self.commit(commit, now, &mut outcome)),
            Input::DeleteOffsets(request) => Reply::DeleteOffsets(self.delete_offsets(request, &mut outcome)),
            Input::DeleteGroups(ids) => Reply::DeleteGroups(self.delete_groups(ids, &mut outcome)),
            Input::Share(input) => match self.share().handle(token, input, now, &mut outcome) {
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
        let known = self.classic_groups.contains_key(request.group_id.as_str());
        let consumer_group = self.committed.consumer_groups.get(request.group_id.as_str());
        let has_consumers = consumer_group.is_some_and(|group| group.member_count() > 0);
        if let Err(code) = check_join(&self.settings, &request, known || has_consumers) {
            return outcome.reply(token, Reply::join_error(code, &request.member_id));
        }
        if has_consumers {
            let member_id = request.member_id.clone();
            let joined = self.consumer().classic_join(client, api_version, request, now, outcome);
            return outcome
                .reply(token, joined.map_or_else(|code| Reply::join_error(code, &member_id), Reply::Join));
        }
        // The classic group replaces an empty consumer group.
        let tombstones = consumer_group.map(|group| group.tombstones()).unwrap_or_default();
        let id: Arc<str> = request.group_id.as_str().into();
        let attempt = JoinAttempt::new(token, client, api_version, request);
        self.classic().join(id, attempt, tombstones, now, outcome);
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
            let synced = self.consumer().classic_sync(request, now);
            return outcome.reply(token, synced.map_or_else(Reply::sync_error, Reply::Sync));
        }
        self.classic().sync(token, request, now, outcome);
    }

    fn heartbeat(&mut self, request: &HeartbeatRequest, now: Now, outcome: &mut Outcome) -> Reply {
        if self.committed.consumer_groups.contains_key(request.group_id.as_str()) {
            let checked = self.consumer().classic_heartbeat(request, now, outcome);
            return Reply::heartbeat(checked.err().unwrap_or(ErrorCode::NONE));
        }
        Reply::heartbeat(self.classic().heartbeat(request, now, outcome))
    }

    fn leave(&mut self, request: LeaveGroupRequest, now: Now, outcome: &mut Outcome) -> Reply {
        if self.committed.consumer_groups.contains_key(request.group_id.as_str()) {
            return Reply::Leave(self.consumer().classic_leave(request, now, outcome));
        }
        Reply::Leave(self.classic().leave(request, now, outcome))
    }
}
