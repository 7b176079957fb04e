//! DescribeGrowth: a client asks any broker what more partitions would break in a topic. Apache Kafka does not have this API.
//! Version 0 is withdrawn, because its clients expect the brokers to keep the order of keys.

use super::*;

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "1", flexible = "1+")]
pub struct DescribeGrowthRequest {
    pub topic: String,
    /// Whether the topic counts as keyed even if its newest records have no key.
    pub assume_keys: bool,
    /// Set by another broker, which asks only for the `readers` that this one coordinates. It needs CLUSTER_ACTION.
    pub is_for_coordinator: bool,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "1", flexible = "1+")]
pub struct DescribeGrowthResponse {
    pub error_code: ErrorCode,
    /// Whether the newest records have keys, or retention has deleted all records. If not, the following fields are empty.
    pub has_keys: bool,
    /// Whether `has_keys` is a guess, because all records are deleted.
    pub is_emptied: bool,
    /// Whether the topic is compacted and has records.
    pub is_compacted: bool,
    /// The groups that a growth may break, sorted. Names that the client may not describe are empty.
    pub readers: Vec<GrowthReader>,
    /// False if some coordinator lacks this API.
    pub has_all_readers: bool,
    /// For another broker: the partitions of `__consumer_offsets` whose groups the response covers.
    pub coordinated: Vec<i32>,
}

/// A consumer group with commits in the topic.
#[derive(Debug, Clone, PartialEq, Message)]
pub struct GrowthReader {
    pub group_id: String,
    /// Whether it uses the assignor of Kafka Streams.
    pub is_streams: bool,
    /// Its other topics. A client gets at most one, which is compacted, or has keys and the same number of partitions.
    pub other_topics: Vec<String>,
    /// For a client: whether that topic is compacted.
    pub reads_compacted: bool,
}
