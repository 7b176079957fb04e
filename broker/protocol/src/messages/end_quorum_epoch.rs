//! EndQuorumEpoch: the leader of the metadata quorum resigns and names its successors, best first (KIP-595).

use super::*;

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0-1", flexible = "1+")]
pub struct EndQuorumEpochRequest {
    #[field(nullable = "0+")]
    pub cluster_id: Option<String>,
    pub topics: Vec<EndQuorumEpochRequestTopic>,
    #[field(versions = "1+", ignorable)]
    pub leader_endpoints: Vec<LeaderEndpoint>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct EndQuorumEpochRequestTopic {
    pub topic_name: String,
    pub partitions: Vec<EndQuorumEpochRequestPartition>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct EndQuorumEpochRequestPartition {
    pub partition_index: i32,
    pub leader_id: i32,
    pub leader_epoch: i32,
    #[field(versions = "0", ignorable)]
    pub preferred_successors: Vec<i32>,
    #[field(versions = "1+", ignorable)]
    pub preferred_candidates: Vec<ReplicaInfo>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct ReplicaInfo {
    pub candidate_id: i32,
    pub candidate_directory_id: Uuid,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct LeaderEndpoint {
    pub name: String,
    pub host: String,
    pub port: u16,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0-1", flexible = "1+")]
pub struct EndQuorumEpochResponse {
    pub error_code: ErrorCode,
    pub topics: Vec<EndQuorumEpochResponseTopic>,
    #[field(versions = "1+", tag = 0, ignorable)]
    pub node_endpoints: Vec<NodeEndpoint>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct EndQuorumEpochResponseTopic {
    pub topic_name: String,
    pub partitions: Vec<EndQuorumEpochResponsePartition>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct EndQuorumEpochResponsePartition {
    pub partition_index: i32,
    pub error_code: ErrorCode,
    pub leader_id: i32,
    pub leader_epoch: i32,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct NodeEndpoint {
    pub node_id: i32,
    pub host: String,
    pub port: u16,
}
