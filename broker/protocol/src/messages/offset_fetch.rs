//! OffsetFetch: committed offsets of a group, or of several from version 8 on (KIP-709).
//! Version 10 has topic ids instead of names (KIP-848).

use super::group_topics::{GroupTopics, GroupVerdict};
use super::*;

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "1-10", flexible = "6+")]
pub struct OffsetFetchRequest {
    #[field(versions = "0-7")]
    pub group_id: String,
    /// Null requests all topics; in versions without the field it is empty, as in Kafka.
    #[field(versions = "0-7", nullable = "2+", default = Some(Vec::new()))]
    pub topics: Option<Vec<OffsetFetchRequestTopic>>,
    #[field(versions = "8+")]
    pub groups: Vec<OffsetFetchRequestGroup>,
    #[field(versions = "7+")]
    pub require_stable: bool,
    #[field(versions = "8+", tag = 10000)]
    pub include_group_topics: bool,
    #[field(versions = "8+", tag = 10001)]
    pub include_verdicts: bool,
    /// Whether the verdicts have their charts.
    #[field(versions = "8+", tag = 10002)]
    pub include_charts: bool,
    /// Whether a request for all offsets leaves out the partitions that a stopped group found empty, and has no commit in.
    #[field(versions = "8+", tag = 10003)]
    pub only_commits: bool,
    #[field(versions = "8+", tag = 10004)]
    pub include_commit_times: bool,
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

    /// Asks for the verdicts on groups, and for no offsets.
    pub fn for_verdicts_on(groups: impl IntoIterator<Item = String>) -> Self {
        Self { include_group_topics: false, include_verdicts: true, ..Self::for_topics_of(groups) }
    }
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct OffsetFetchRequestTopic {
    #[field(versions = "0-7")]
    pub name: String,
    #[field(versions = "0-7")]
    pub partition_indexes: Vec<i32>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct OffsetFetchRequestGroup {
    pub group_id: String,
    #[field(versions = "9+", nullable = "0+", ignorable)]
    pub member_id: Option<String>,
    #[field(versions = "9+", default = -1, ignorable)]
    pub member_epoch: i32,
    #[field(nullable = "0+")]
    pub topics: Option<Vec<OffsetFetchRequestTopics>>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct OffsetFetchRequestTopics {
    #[field(versions = "0-9", ignorable)]
    pub name: String,
    #[field(versions = "10+", ignorable)]
    pub topic_id: Uuid,
    pub partition_indexes: Vec<i32>,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "1-10", flexible = "6+")]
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
    /// One for each group without an error, if the request has asked for them.
    #[field(versions = "8+", tag = 10001)]
    pub verdicts: Vec<GroupVerdict>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct OffsetFetchResponseTopic {
    #[field(versions = "0-7")]
    pub name: String,
    #[field(versions = "0-7")]
    pub partitions: Vec<OffsetFetchResponsePartition>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct OffsetFetchResponsePartition {
    #[field(versions = "0-7")]
    pub partition_index: i32,
    #[field(versions = "0-7")]
    pub committed_offset: i64,
    #[field(versions = "5-7", default = -1, ignorable)]
    pub committed_leader_epoch: i32,
    #[field(versions = "0-7", nullable = "0+")]
    pub metadata: Option<String>,
    #[field(versions = "0-7")]
    pub error_code: ErrorCode,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct OffsetFetchResponseGroup {
    pub group_id: String,
    pub topics: Vec<OffsetFetchResponseTopics>,
    pub error_code: ErrorCode,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct OffsetFetchResponseTopics {
    #[field(versions = "0-9", ignorable)]
    pub name: String,
    #[field(versions = "10+", ignorable)]
    pub topic_id: Uuid,
    pub partitions: Vec<OffsetFetchResponsePartitions>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct OffsetFetchResponsePartitions {
    pub partition_index: i32,
    pub committed_offset: i64,
    #[field(default = -1)]
    pub committed_leader_epoch: i32,
    #[field(nullable = "0+")]
    pub metadata: Option<String>,
    pub error_code: ErrorCode,
    /// In milliseconds since 1970, if the request has asked for it. Otherwise 0.
    #[field(tag = 10000)]
    pub commit_timestamp: i64,
}
