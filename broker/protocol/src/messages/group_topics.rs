//! What a coordinator knows about the topics of a group besides their offsets: a record of `__consumer_offsets`, and tagged
//! fields of OffsetFetch. Apache Kafka has neither, and skips both.

use super::*;

/// How long a loss is reported as a problem.
const RECENT_LOSS_MS: i64 = 24 * 3_600_000;

#[derive(Debug, Clone, PartialEq, Message)]
pub struct GroupTopics {
    pub group_id: String,
    pub topics: Vec<GroupTopic>,
}

/// A topic that a consumer group subscribes to, has offsets in, or lists in `consumer.earliest.topics`.
#[derive(Debug, Clone, PartialEq, Eq, Message)]
pub struct GroupTopic {
    pub name: String,
    /// Whether the coordinator has the topic in `consumer.earliest.topics`.
    pub is_listed: bool,
    /// The partitions without a commit that the group reads from their first record.
    pub from_start: Vec<i32>,
    /// The partitions without a commit in which the `auto.offset.reset` of a member decides.
    pub start_unknown: Vec<i32>,
    /// The partitions whose first unread record has used most of its retention.
    pub at_risk: Vec<i32>,
    /// The records that were deleted before the group had committed them.
    pub lost_records: i64,
    /// When the coordinator has noticed the last loss, or -1.
    #[field(default = -1)]
    pub lost_timestamp_ms: i64,
    /// The partitions that end before the group's commit. Their lag is 0, but the group can skip their next records.
    pub beyond_end: Vec<i32>,
    /// Whether the members no longer subscribe to it. It then counts neither for the verdict nor for scaling.
    #[field(tag = 0)]
    pub is_dropped: bool,
    /// The `client.id` and address of the connected clients that commit in it without being members.
    #[field(tag = 1)]
    pub committers: Vec<String>,
}

impl GroupTopic {
    /// The partitions without a commit. All their records count as lag.
    pub fn uncommitted(&self) -> impl Iterator<Item = i32> {
        self.from_start.iter().chain(&self.start_unknown).copied()
    }

    /// Whether the group is about to lose records to retention, or to skip them.
    #[must_use]
    pub fn has_risk(&self) -> bool {
        !self.at_risk.is_empty() || !self.beyond_end.is_empty()
    }

    /// Whether records were lost in the last 24 hours.
    #[must_use]
    pub fn has_recent_loss(&self, now_ms: i64) -> bool {
        self.lost_records > 0 && now_ms.saturating_sub(self.lost_timestamp_ms) < RECENT_LOSS_MS
    }
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 1000, versions = "0", flexible = "0+")]
pub struct GroupTopicKey {
    pub group_id: String,
    pub topic: String,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 1000, versions = "0", flexible = "0+")]
pub struct GroupTopicValue {
    pub topic_id: Uuid,
    /// The number of partitions when the group began to read the topic.
    pub initial_partitions: i32,
    /// Since when a group of the consumer protocol has had no member that subscribes to the topic, or -1.
    #[field(default = -1)]
    pub unsubscribed_timestamp_ms: i64,
    pub lost_records: i64,
    #[field(default = -1)]
    pub lost_timestamp_ms: i64,
    /// Sorted by partition.
    pub settled: Vec<SettledOffsets>,
    #[field(tag = 0)]
    pub verdict: StoredVerdict,
    /// Whether the group was deleted, and has this topic only because it is in `consumer.earliest.topics`.
    #[field(tag = 1)]
    pub is_group_deleted: bool,
    /// Sorted by partition. A mark has no effect once its partition has a commit.
    #[field(tag = 2)]
    pub marks: Vec<PartitionMark>,
    /// Whether a member's first commit in some partition was below the mark.
    #[field(tag = 3)]
    pub reads_history: bool,
    /// Whether the group has left the topic without any commit, so that only marks and crashes remain.
    #[field(tag = 4)]
    pub is_dormant: bool,
    /// Identifies the topics that the last subscribers of this topic read together. It is the id of the first of those topics, or
    /// zero if the subscribers read no other topic.
    #[field(tag = 5)]
    pub subscription_id: Uuid,
    /// Whether it has no subscriber, although a topic with its `subscription_id` has kept one.
    #[field(tag = 6)]
    pub is_dropped: bool,
}

/// Where a partition ended when a group began to read it without a commit.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct PartitionMark {
    pub partition: i32,
    /// The last stable offset.
    pub offset: i64,
    /// The end offset after the members had applied their `auto.offset.reset`, or -1. They may have started there.
    #[field(default = -1)]
    pub counted_from: i64,
    /// Whether no record preceded `offset`.
    pub was_empty: bool,
    /// Whether the members may have started at another time than the mark was set. Their commits prove nothing then.
    pub is_late: bool,
}

/// Offsets whose deletion is no new loss: they were counted already, or have no records.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct SettledOffsets {
    pub partition: i32,
    pub start_offset: i64,
    pub end_offset: i64,
}

/// The result of `millrace_monitoring::groups::judge`.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct GroupVerdict {
    pub group_id: String,
    pub has_members: bool,
    /// The verdicts on a share group name no offset or client.
    pub is_queue: bool,
    pub topics: Vec<TopicVerdict>,
    /// If the request has asked for it: a point for each of the last 60 minutes, the oldest first.
    pub chart: Vec<LagPoint>,
    /// The members that have no partition, because each topic has fewer partitions than the group has members.
    #[field(tag = 0)]
    pub idle_members: i32,
}

/// The verdict on a group in one topic, with the details of its worst partition.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct TopicVerdict {
    pub name: String,
    /// The number of the [`Verdict`](crate::groups::Verdict).
    pub code: i8,
    /// How many partitions have this verdict.
    pub partitions: i32,
    /// The worst partition.
    pub partition: i32,
    /// The offset at which the group continues there.
    pub offset: i64,
    /// The `client.id` and address of its owner; empty if it has none.
    pub client: String,
    /// Ignored. It keeps its place, because this structure has no versions.
    pub reserved: bool,
    /// Whether it ends before the group's commit.
    pub is_beyond_end: bool,
    /// For how long records have waited at its commit.
    pub still_ms: i64,
    /// The longest time for which the records of any partition wait for their commit.
    pub wait_ms: i64,
    /// The estimated time until the group has caught up, or -1.
    #[field(default = -1)]
    pub catch_up_ms: i64,
    /// Whether the rates are known. They are averages over up to two minutes.
    pub has_rates: bool,
    pub read_per_second: f64,
    pub written_per_second: f64,
    /// The offsets that a rebalance can skip, because their partition has no commit. Sorted by partition.
    pub endangered: Vec<OffsetRange>,
    /// The offsets in partitions without a commit that are older than the group's first member there. They count as lag in
    /// records, but the group may never read them. Sorted by partition.
    pub before_marks: Vec<OffsetRange>,
    /// Whether the worst partition was added, and the members read only the others.
    pub is_unassigned: bool,
    /// As [`GroupTopic::is_dropped`].
    #[field(tag = 0)]
    pub is_dropped: bool,
    /// Whether the owner of the worst partition has committed nothing within the patience, but may be working on one poll.
    #[field(tag = 1)]
    pub is_in_poll: bool,
    /// The `max.poll.interval.ms` that members have exceeded, or 0.
    #[field(tag = 2)]
    pub missed_poll_ms: u32,
    /// The number of its partitions.
    #[field(tag = 3)]
    pub partition_count: i32,
    /// Whether commits keep arriving without any member.
    #[field(tag = 4)]
    pub is_assigned_by_hand: bool,
    /// Whether the group falls behind because records are deleted before its members read them.
    #[field(tag = 5)]
    pub is_overtaken: bool,
    /// Whether the group fell behind while it had no members, and its speed since their return is not known yet.
    #[field(tag = 6)]
    pub is_resuming: bool,
}

/// Some offsets of a partition. The end is exclusive.
#[derive(Debug, Clone, PartialEq, Eq, Message)]
pub struct OffsetRange {
    pub partition: i32,
    pub start_offset: i64,
    pub end_offset: i64,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct LagPoint {
    /// The lag in records, or -1 if this point is not known.
    #[field(default = -1)]
    pub lag: i64,
    pub read_per_second: f64,
    pub written_per_second: f64,
}

/// What the next coordinator needs to continue the verdict on a topic.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct StoredVerdict {
    /// The number of a verdict on late records, or 0. The next seven fields describe its worst partition.
    pub code: i8,
    pub partition: i32,
    pub committed: i64,
    /// Without a commit: the offset from which records count, or -1.
    #[field(default = -1)]
    pub mark: i64,
    pub is_mark_provisional: bool,
    pub wait_ms: u32,
    pub departures: i16,
    pub timestamp_ms: i64,
    /// The last long pause between two commits, or 0.
    pub pause_ms: u32,
    pub learned_patience_ms: u32,
    /// When the last member of a crashing group has left, or 0.
    #[field(tag = 0)]
    pub departure_timestamp_ms: i64,
    /// The longest time between two of these departures, or 0.
    #[field(tag = 1)]
    pub departure_interval_ms: u32,
    /// As [`TopicVerdict::missed_poll_ms`].
    #[field(tag = 2)]
    pub missed_poll_ms: u32,
    /// The lowest lag that the group has reached in its late topics together since it began to catch up, or 0.
    #[field(tag = 3)]
    pub lowest_lag: i64,
    /// The number of members that the group had at `lowest_lag`.
    #[field(tag = 4)]
    pub members: u32,
}
