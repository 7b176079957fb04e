//! BeginQuorumEpoch: the new leader of the metadata quorum announces its epoch to the other voters (KIP-595).

use super::*;

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0-1", flexible = "1+")]
pub struct BeginQuorumEpochRequest {
    #[field(nullable = "0+")]
    pub cluster_id: Option<String>,
    #[field(versions = "1+", default = -1, ignorable)]
    pub voter_id: i32,
    pub topics: Vec<BeginQuorumEpochRequestTopic>,
    #[field(versions = "1+", ignorable)]
    pub leader_endpoints: Vec<LeaderEndpoint>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct BeginQuorumEpochRequestTopic {
    pub topic_name: String,
    pub partitions: Vec<BeginQuorumEpochRequestPartition>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct BeginQuorumEpochRequestPartition {
    pub partition_index: i32,
    #[field(versions = "1+", ignorable)]
    pub voter_directory_id: Uuid,
    pub leader_id: i32,
    pub leader_epoch: i32,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct LeaderEndpoint {
    pub name: String,
    pub host: String,
    pub port: u16,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0-1", flexible = "1+")]
pub struct BeginQuorumEpochResponse {
    pub error_code: ErrorCode,
    pub topics: Vec<BeginQuorumEpochResponseTopic>,
    #[field(versions = "1+", tag = 0, ignorable)]
    pub node_endpoints: Vec<NodeEndpoint>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct BeginQuorumEpochResponseTopic {
    pub topic_name: String,
    pub partitions: Vec<BeginQuorumEpochResponsePartition>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct BeginQuorumEpochResponsePartition {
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
