//! What a coordinator knows about the topics of a group besides their offsets: a record of `__consumer_offsets`, and tagged
//! fields of OffsetFetch. Apache Kafka has neither, and skips both.

use super::offset_fetch_v10::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchResponseGroup, OffsetFetchResponseTopic,
};
use super::*;

/// How long a loss is reported as a problem.
const RECENT_LOSS_MS: i64 = 24 * 3_600_000;

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "1-10", flexible = "6+")]
#[non_exhaustive]
pub struct OffsetFetchRequest {
    #[field(versions = "0-7")]
    pub group_id: String,
    #[field(versions = "0-7", nullable = "2+", default = Some(Vec::new()))]
    pub topics: Option<Vec<OffsetFetchRequestTopic>>,
    #[field(versions = "8+")]
    pub groups: Vec<OffsetFetchRequestGroup>,
    #[field(versions = "7+")]
    pub require_stable: bool,
    #[field(versions = "8+", tag = 10000)]
    pub include_group_topics: bool,
}

impl OffsetFetchRequest {
    /// Asks for the topics of groups, and for no offsets.
    pub fn for_topics_of(groups: impl IntoIterator<Item = String>) -> Self {
        let group =
            |group_id| OffsetFetchRequestGroup { group_id, topics: Some(Vec::new()), ..Default::default() };
        Self {
            groups: groups.into_iter().map(group).collect(),
            include_group_topics: true,
            ..Self::default()
        }
    }
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "1-10", flexible = "6+")]
#[non_exhaustive]
pub struct OffsetFetchResponse {
    #[field(versions = "3+", ignorable)]
    pub throttle_time_ms: i32,
    #[field(versions = "0-7")]
    pub topics: Vec<OffsetFetchResponseTopic>,
    #[field(versions = "2-7", ignorable)]
    pub error_code: ErrorCode,
    #[field(versions = "8+")]
    pub groups: Vec<OffsetFetchResponseGroup>,
    /// One for each group without an error, if the request has asked for them.
    #[field(versions = "8+", tag = 10000)]
    pub group_topics: Vec<GroupTopics>,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct GroupTopics {
    pub group_id: String,
    pub topics: Vec<GroupTopic>,
}

/// A topic that a consumer group subscribes to, has offsets in, or lists in `consumer.earliest.topics`.
#[derive(Debug, Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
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
#[non_exhaustive]
pub struct GroupTopicKey {
    pub group_id: String,
    pub topic: String,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(record_type = 1000, versions = "0", flexible = "0+")]
#[non_exhaustive]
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
}

/// Offsets whose deletion is no new loss: they were counted already, or have no records.
#[derive(Debug, Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct SettledOffsets {
    pub partition: i32,
    pub start_offset: i64,
    pub end_offset: i64,
}
