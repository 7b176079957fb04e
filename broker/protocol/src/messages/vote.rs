//! Vote: a candidate asks a voter of the metadata quorum for its vote (KIP-595), or whether it would grant it
//! (KIP-996).

use super::*;

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0-2", flexible = "0+")]
pub struct VoteRequest {
    #[field(nullable = "0+")]
    pub cluster_id: Option<String>,
    #[field(versions = "1+", default = -1, ignorable)]
    pub voter_id: i32,
    pub topics: Vec<VoteRequestTopic>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct VoteRequestTopic {
    pub topic_name: String,
    pub partitions: Vec<VoteRequestPartition>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct VoteRequestPartition {
    pub partition_index: i32,
    pub replica_epoch: i32,
    pub replica_id: i32,
    #[field(versions = "1+", ignorable)]
    pub replica_directory_id: Uuid,
    #[field(versions = "1+", ignorable)]
    pub voter_directory_id: Uuid,
    pub last_offset_epoch: i32,
    pub last_offset: i64,
    #[field(versions = "2+")]
    pub pre_vote: bool,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0-2", flexible = "0+")]
pub struct VoteResponse {
    pub error_code: ErrorCode,
    pub topics: Vec<VoteResponseTopic>,
    #[field(versions = "1+", tag = 0, ignorable)]
    pub node_endpoints: Vec<NodeEndpoint>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct VoteResponseTopic {
    pub topic_name: String,
    pub partitions: Vec<VoteResponsePartition>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct VoteResponsePartition {
    pub partition_index: i32,
    pub error_code: ErrorCode,
    pub leader_id: i32,
    pub leader_epoch: i32,
    pub vote_granted: bool,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct NodeEndpoint {
    pub node_id: i32,
    pub host: String,
    pub port: u16,
}
