//! FetchSnapshot: reads a part of a snapshot of the metadata log (KIP-630).

use super::*;

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0-1", flexible = "0+")]
pub struct FetchSnapshotRequest {
    #[field(nullable = "0+", tag = 0)]
    pub cluster_id: Option<String>,
    #[field(default = -1)]
    pub replica_id: i32,
    #[field(default = i32::MAX)]
    pub max_bytes: i32,
    pub topics: Vec<FetchSnapshotRequestTopic>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct FetchSnapshotRequestTopic {
    pub name: String,
    pub partitions: Vec<FetchSnapshotRequestPartition>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct FetchSnapshotRequestPartition {
    pub partition: i32,
    pub current_leader_epoch: i32,
    pub snapshot_id: SnapshotId,
    pub position: i64,
    #[field(versions = "1+", tag = 0, ignorable)]
    pub replica_directory_id: Uuid,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct SnapshotId {
    pub end_offset: i64,
    pub epoch: i32,
}

#[derive(Debug, Clone, PartialEq, Message)]
#[message(versions = "0-1", flexible = "0+")]
pub struct FetchSnapshotResponse {
    #[field(ignorable)]
    pub throttle_time_ms: i32,
    pub error_code: ErrorCode,
    pub topics: Vec<FetchSnapshotResponseTopic>,
    #[field(versions = "1+", tag = 0, ignorable)]
    pub node_endpoints: Vec<NodeEndpoint>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct FetchSnapshotResponseTopic {
    pub name: String,
    pub partitions: Vec<FetchSnapshotResponsePartition>,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct FetchSnapshotResponsePartition {
    pub index: i32,
    pub error_code: ErrorCode,
    pub snapshot_id: SnapshotId,
    #[field(tag = 0)]
    pub current_leader: LeaderIdAndEpoch,
    pub size: i64,
    pub position: i64,
    pub unaligned_records: RecordSet,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct LeaderIdAndEpoch {
    pub leader_id: i32,
    pub leader_epoch: i32,
}

#[derive(Debug, Clone, PartialEq, Message)]
pub struct NodeEndpoint {
    pub node_id: i32,
    pub host: String,
    pub port: u16,
}
