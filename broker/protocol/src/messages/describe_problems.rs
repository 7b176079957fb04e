//! DescribeProblems: asks a node for the problems that only it can see. Apache Kafka does not have this API.

use super::*;

/// Whether the node meets a second cluster, or could create one.
pub const IDENTITY: i8 = 0;
/// The same for the controllers that are not brokers. The broker asks them.
pub const IDENTITY_OF_CONTROLLERS: i8 = 1;
/// Its disks, replicas, mirrors and blocking transactions. Only this subject waits for the locks of logs.
pub const REPLICAS: i8 = 2;
// The subject 3 is withdrawn, and must not be used again.
/// The settings of topics. All brokers give the same answer.
pub const TOPICS: i8 = 4;

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub struct DescribeProblemsRequest {
    /// One of the constants of this module.
    pub subject: i8,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub struct DescribeProblemsResponse {
    pub throttle_time_ms: i32,
    pub error_code: ErrorCode,
    pub problems: Vec<Problem>,
}

/// Something that needs attention.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct Problem {
    /// Whether requests of clients fail, or may reach another cluster.
    pub is_error: bool,
    /// What is wrong. It names no topic.
    pub what: String,
    /// The end of `what`, which names `topic`. Both are only for users who may describe the topic.
    pub example: String,
    pub topic: String,
    /// The consequence and the remedy. It names no topic.
    pub help: String,
    /// The first partitions that an old transaction blocks, if that is the problem. Sorted, and only for other nodes.
    pub blocked: Vec<BlockedPartition>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct BlockedPartition {
    pub topic: String,
    pub index: i32,
}

impl Problem {
    /// A problem that affects no request yet.
    #[must_use]
    pub fn warning(what: &str, help: &str) -> Self {
        Self { what: what.to_owned(), help: help.to_owned(), ..Self::default() }
    }

    /// Adds an example from this topic.
    #[must_use]
    pub fn naming(self, topic: &str, example: String) -> Self {
        Self { topic: topic.to_owned(), example, ..self }
    }
}
