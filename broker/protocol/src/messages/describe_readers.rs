//! DescribeReaders: the leader of some partitions asks a broker which of their records its groups still need, and whether its
//! replicas have space for them. Apache Kafka does not have this API.

use super::*;

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub struct DescribeReadersRequest {
    pub partitions: Vec<DescribeReadersRequestPartition>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct DescribeReadersRequestPartition {
    pub topic_id: Uuid,
    pub partition_index: i32,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0", flexible = "0+")]
pub struct DescribeReadersResponse {
    pub error_code: ErrorCode,
    /// The partitions of `__consumer_offsets` whose groups the response covers.
    pub coordinated: Vec<i32>,
    /// In the order of the request.
    pub partitions: Vec<DescribeReadersResponsePartition>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct DescribeReadersResponsePartition {
    /// The lowest position of a reader, or the largest number if there is none.
    pub needed_from: i64,
    /// Whether the broker has a replica on a disk with too little space to keep expired records.
    pub is_disk_crowded: bool,
}
