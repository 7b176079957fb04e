//! What one broker knows about queues as a leader, and from their workers: tagged fields of DescribeShareGroupOffsets. Apache
//! Kafka and earlier versions skip them.

use super::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsResponseGroup,
};
use super::*;

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0-1", flexible = "0+")]
#[non_exhaustive]
pub struct DescribeShareGroupOffsetsRequest {
    pub groups: Vec<DescribeShareGroupOffsetsRequestGroup>,
    #[field(tag = 10000)]
    pub include_problems: bool,
    /// The group whose busy workers the response lists.
    #[field(tag = 10001)]
    pub workers_of: String,
}

impl DescribeShareGroupOffsetsRequest {
    /// Asks only for the problems in the partitions that a broker leads.
    #[must_use]
    pub fn for_problems() -> Self {
        Self { include_problems: true, ..Self::default() }
    }

    /// Asks only for the workers of a group that hold jobs.
    #[must_use]
    pub fn for_workers_of(group: &str) -> Self {
        Self { workers_of: group.to_owned(), ..Self::default() }
    }
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0-1", flexible = "0+")]
#[non_exhaustive]
pub struct DescribeShareGroupOffsetsResponse {
    pub throttle_time_ms: i32,
    pub groups: Vec<DescribeShareGroupOffsetsResponseGroup>,
    #[field(tag = 10000)]
    pub problems: Vec<QueueProblem>,
    /// The IP addresses of HTTP workers, and the member ids of share consumers.
    #[field(tag = 10001)]
    pub busy_workers: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[non_exhaustive]
pub struct QueueProblem {
    /// Empty if the problem concerns only the topic.
    pub group_id: String,
    pub topic: String,
    /// For a user: what has happened, and what to do.
    pub message: String,
}
