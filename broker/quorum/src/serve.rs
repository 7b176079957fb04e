//! Answers the requests of the other replicas of the metadata log.

use std::sync::Arc;

use bytes::Bytes;
use millrace_log::LogError;
use millrace_metadata::image::{CLUSTER_METADATA_TOPIC, CLUSTER_METADATA_TOPIC_ID};
use millrace_protocol::messages::begin_quorum_epoch::{
    self, BeginQuorumEpochRequest, BeginQuorumEpochResponse, BeginQuorumEpochResponsePartition,
    BeginQuorumEpochResponseTopic,
};
use millrace_protocol::messages::end_quorum_epoch::{
    self, EndQuorumEpochRequest, EndQuorumEpochResponse, EndQuorumEpochResponsePartition,
    EndQuorumEpochResponseTopic,
};
use millrace_protocol::messages::fetch::{
    EpochEndOffset, FetchRequest, FetchResponse, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint,
    PartitionData, SnapshotId,
};
use millrace_protocol::messages::fetch_snapshot::{
    self, FetchSnapshotRequest, FetchSnapshotResponse, FetchSnapshotResponsePartition,
    FetchSnapshotResponseTopic,
};
use millrace_protocol::messages::vote::{
    self, VoteRequest, VoteResponse, VoteResponsePartition, VoteResponseTopic,
};
use millrace_protocol::wire::RecordSet;
use millrace_protocol::{ErrorCode, Uuid};
use millrace_replication::raft::{Content, Fetch, Fetched, OffsetAndEpoch, ReplicaKey, Request, Response};
use millrace_runtime::blocking;
use tracing::{error, warn};

use crate::{ControllerError, Quorum};

/// Limits the memory for one response of FetchSnapshot.
const SNAPSHOT_PART_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Whether a Fetch reads the metadata log, and not partitions.
pub fn reads_metadata(request: &FetchRequest) -> bool {
    request.topics.first().is_some_and(|topic| {
        topic.topic_id == CLUSTER_METADATA_TOPIC_ID || topic.topic == CLUSTER_METADATA_TOPIC
    })
}

impl Quorum {
    /// Passes a request to this node's replica of the metadata log.
    async fn ask(&self, cluster_id: Option<&str>, request: Request) -> Result<Response, ErrorCode> {
        let other_cluster = &self.replicas.other_cluster;
        self.check_cluster(cluster_id).inspect_err(|_| other_cluster.record_contact())?;
        // With a configured cluster id, a node that has lost its disk creates a second cluster with the same id.
        if let Request::Vote { voter, .. } | Request::BeginQuorumEpoch { voter, .. } = &request
            && !voter.matches(&self.replica())
            && matches!(&self.voters().keys[..], [only] if only.matches(&self.replica()))
        {
            other_cluster.record_contact();
        }
        Ok(self.request(request).await)
    }

    /// Rejects requests from nodes of other clusters.
    ///
    /// # Errors
    /// The error code of the response.
    pub fn check_cluster(&self, cluster_id: Option<&str>) -> Result<(), ErrorCode> {
        let is_other = cluster_id.is_some_and(|id| id != self.cluster_id());
        if is_other { Err(ErrorCode::INCONSISTENT_CLUSTER_ID) } else { Ok(()) }
    }

    /// The voter to which a request is addressed. Older versions do not contain it.
    fn voter(&self, id: i32, directory_id: Uuid) -> ReplicaKey {
        ReplicaKey { id: if id < 0 { self.node_id() } else { id }, directory_id }
    }

    /// The address of the active controller, which the other nodes may not know yet.
    pub fn leader_address(&self, leader: Option<i32>) -> Option<(i32, String, u16)> {
        let id = leader?;
        let address = self.address(id)?;
        Some((id, address.host.to_string(), address.port))
    }

    /// Vote: a candidate wants to become the active controller (`KafkaRaftClient.handleVoteRequest`).
    pub async fn vote(&self, request: VoteRequest) -> VoteResponse {
        let error = |error_code| VoteResponse { error_code, ..VoteResponse::default() };
        let Some(asked) = request.topics.first().and_then(|topic| topic.partitions.first()) else {
            return error(ErrorCode::INVALID_REQUEST);
        };
        let vote = Request::Vote {
            voter: self.voter(request.voter_id, asked.voter_directory_id),
            epoch: asked.replica_epoch,
            candidate: ReplicaKey { id: asked.replica_id, directory_id: asked.replica_directory_id },
            log_end: OffsetAndEpoch { offset: asked.last_offset, epoch: asked.last_offset_epoch },
            pre_vote: asked.pre_vote,
        };
        let response = match self.ask(request.cluster_id.as_deref(), vote).await {
            Ok(response) => response,
            Err(code) => return error(code),
        };
        let partition = VoteResponsePartition {
            partition_index: 0,
            error_code: response.error,
            leader_id: response.leader.unwrap_or(-1),
            leader_epoch: response.epoch,
            vote_granted: response.content == Content::Vote(true),
        };
        let topic_name = CLUSTER_METADATA_TOPIC.to_owned();
        let topics = vec![VoteResponseTopic { topic_name, partitions: vec![partition] }];
        let leader = self.leader_address(response.leader).into_iter();
        let node_endpoints = leader.map(|(node_id, host, port)| vote::NodeEndpoint { node_id, host, port });
        VoteResponse { error_code: ErrorCode::NONE, topics, node_endpoints: node_endpoints.collect() }
    }

    /// BeginQuorumEpoch: another node has become the active controller.
    pub async fn begin_quorum_epoch(&self, request: BeginQuorumEpochRequest) -> BeginQuorumEpochResponse {
        let error =
            |error_code| BeginQuorumEpochResponse { error_code, ..BeginQuorumEpochResponse::default() };
        let Some(begun) = request.topics.first().and_then(|topic| topic.partitions.first()) else {
            return error(ErrorCode::INVALID_REQUEST);
        };
        let begin = Request::BeginQuorumEpoch {
            voter: self.voter(request.voter_id, begun.voter_directory_id),
            epoch: begun.leader_epoch,
            leader: begun.leader_id,
        };
        let response = match self.ask(request.cluster_id.as_deref(), begin).await {
            Ok(response) => response,
            Err(code) => return error(code),
        };
        if let Some(endpoint) = request.leader_endpoints.first().filter(|_| response.error.is_ok()) {
            self.add_leader(begun.leader_id, &endpoint.host, endpoint.port);
        }
        let partition = BeginQuorumEpochResponsePartition {
            partition_index: 0,
            error_code: response.error,
            leader_id: response.leader.unwrap_or(-1),
            leader_epoch: response.epoch,
        };
        let topic_name = CLUSTER_METADATA_TOPIC.to_owned();
        let topics = vec![BeginQuorumEpochResponseTopic { topic_name, partitions: vec![partition] }];
        let leader = self.leader_address(response.leader).into_iter();
        let node_endpoints =
            leader.map(|(node_id, host, port)| begin_quorum_epoch::NodeEndpoint { node_id, host, port });
        BeginQuorumEpochResponse {
            error_code: ErrorCode::NONE,
            topics,
            node_endpoints: node_endpoints.collect(),
        }
    }

    /// EndQuorumEpoch: the active controller resigns.
    pub async fn end_quorum_epoch(&self, request: EndQuorumEpochRequest) -> EndQuorumEpochResponse {
        let error = |error_code| EndQuorumEpochResponse { error_code, ..EndQuorumEpochResponse::default() };
        let Some(ended) = request.topics.first().and_then(|topic| topic.partitions.first()) else {
            return error(ErrorCode::INVALID_REQUEST);
        };
        let successors = if ended.preferred_candidates.is_empty() {
            let ids = ended.preferred_successors.iter();
            ids.map(|id| ReplicaKey { id: *id, directory_id: Uuid::ZERO }).collect()
        } else {
            let candidates = ended.preferred_candidates.iter();
            candidates
                .map(|one| ReplicaKey { id: one.candidate_id, directory_id: one.candidate_directory_id })
                .collect()
        };
        let end = Request::EndQuorumEpoch { epoch: ended.leader_epoch, leader: ended.leader_id, successors };
        let response = match self.ask(request.cluster_id.as_deref(), end).await {
            Ok(response) => response,
            Err(code) => return error(code),
        };
        let partition = EndQuorumEpochResponsePartition {
            partition_index: 0,
            error_code: response.error,
            leader_id: response.leader.unwrap_or(-1),
            leader_epoch: response.epoch,
        };
        let topic_name = CLUSTER_METADATA_TOPIC.to_owned();
        let topics = vec![EndQuorumEpochResponseTopic { topic_name, partitions: vec![partition] }];
        let leader = self.leader_address(response.leader).into_iter();
        let node_endpoints =
            leader.map(|(node_id, host, port)| end_quorum_epoch::NodeEndpoint { node_id, host, port });
        EndQuorumEpochResponse {
            error_code: ErrorCode::NONE,
            topics,
            node_endpoints: node_endpoints.collect(),
        }
    }

    /// Fetch of the metadata log (`KafkaRaftClient.handleFetchRequest`). Waits if there are no new records.
    pub async fn fetch(&self, request: &FetchRequest) -> FetchResponse {
        let response = self.try_fetch(request).await;
        response.unwrap_or_else(|error_code| FetchResponse { error_code, ..FetchResponse::default() })
    }

    async fn try_fetch(&self, request: &FetchRequest) -> Result<FetchResponse, ErrorCode> {
        let position = request.topics.first().and_then(|topic| topic.partitions.first());
        let position = position.ok_or(ErrorCode::INVALID_REQUEST)?;
        let replica_id = request.replica_state.replica_id.max(request.replica_id);
        let fetch = Fetch {
            replica: ReplicaKey { id: replica_id, directory_id: position.replica_directory_id },
            epoch: position.current_leader_epoch,
            log_end: OffsetAndEpoch {
                offset: position.fetch_offset,
                epoch: position.last_fetched_epoch.max(0),
            },
            high_watermark: position.high_watermark,
        };
        let response = self.ask(request.cluster_id.as_deref(), Request::Fetch(fetch)).await?;
        let mut data = PartitionData {
            error_code: response.error,
            high_watermark: -1,
            log_start_offset: self.storage().start_offset(),
            current_leader: LeaderIdAndEpoch {
                leader_id: response.leader.unwrap_or(-1),
                leader_epoch: response.epoch,
            },
            ..PartitionData::default()
        };
        if let Content::Fetched { high_watermark, result } = response.content {
            data.high_watermark = high_watermark.unwrap_or(-1);
            match result {
                Fetched::UpToDate => {}
                Fetched::Records => {
                    let max_bytes = usize::try_from(request.max_bytes).unwrap_or(0);
                    let offset = position.fetch_offset;
                    match self.read_records(response.epoch, offset, max_bytes).await {
                        Ok(records) => data.records = Some(RecordSet::Memory(records)),
                        Err(code) => data.error_code = code,
                    }
                }
                Fetched::Diverging(end) => {
                    data.diverging_epoch = EpochEndOffset { epoch: end.epoch, end_offset: end.offset };
                }
                Fetched::Snapshot(snapshot) => {
                    data.snapshot_id = SnapshotId { end_offset: snapshot.offset, epoch: snapshot.epoch };
                }
            }
        }
        let leader = self.leader_address(response.leader).into_iter();
        let node_endpoints = leader.map(|(node_id, host, port)| {
            let port = port.into();
            NodeEndpoint { node_id, host, port, rack: None }
        });
        let topic = FetchableTopicResponse {
            topic: CLUSTER_METADATA_TOPIC.to_owned(),
            topic_id: CLUSTER_METADATA_TOPIC_ID,
            partitions: vec![data],
        };
        Ok(FetchResponse {
            responses: vec![topic],
            node_endpoints: node_endpoints.collect(),
            ..FetchResponse::default()
        })
    }

    /// An active controller that cannot read its log resigns.
    async fn read_records(&self, epoch: i32, offset: i64, max_bytes: usize) -> Result<Bytes, ErrorCode> {
        match self.storage().read_as_leader(epoch, offset, max_bytes) {
            Ok(records) => records.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            Err(error) => {
                error!("cannot read the metadata log for another node: {error}");
                if matches!(error, ControllerError::Log(LogError::Storage { .. } | LogError::BadFile { .. }))
                {
                    self.resign_after_failed_read().await;
                } else {
                    self.resign().await;
                }
                Err(error.code())
            }
        }
    }

    /// FetchSnapshot: a part of the newest snapshot of the metadata (KIP-630).
    pub async fn fetch_snapshot(&self, request: FetchSnapshotRequest) -> FetchSnapshotResponse {
        let error = |error_code| FetchSnapshotResponse { error_code, ..FetchSnapshotResponse::default() };
        if let Err(code) = self.check_cluster(request.cluster_id.as_deref()) {
            return error(code);
        }
        let Some(wanted) = request.topics.first().and_then(|topic| topic.partitions.first()) else {
            return error(ErrorCode::INVALID_REQUEST);
        };
        let (id, position) = (wanted.snapshot_id.clone(), wanted.position);
        let snapshot = OffsetAndEpoch { offset: id.end_offset, epoch: id.epoch };
        let start = u64::try_from(position).unwrap_or(0);
        let bytes_max = usize::try_from(request.max_bytes).unwrap_or(0).min(SNAPSHOT_PART_BYTES_MAX);
        let storage = Arc::clone(self.storage());
        let read = blocking::run(move || storage.read_snapshot_part(snapshot, start, bytes_max)).await;
        let status = self.status();
        let mut partition = FetchSnapshotResponsePartition {
            snapshot_id: id,
            current_leader: fetch_snapshot::LeaderIdAndEpoch {
                leader_id: status.leader.unwrap_or(-1),
                leader_epoch: status.epoch,
            },
            position,
            ..FetchSnapshotResponsePartition::default()
        };
        match read {
            Ok(Some((bytes, size))) => {
                partition.size = i64::try_from(size).unwrap_or(i64::MAX);
                partition.unaligned_records = RecordSet::Memory(bytes);
            }
            Ok(None) => partition.error_code = ErrorCode::SNAPSHOT_NOT_FOUND,
            Err(error) => {
                warn!("cannot read a metadata snapshot for another node: {error}");
                partition.error_code = error.code();
            }
        }
        let name = CLUSTER_METADATA_TOPIC.to_owned();
        let topics = vec![FetchSnapshotResponseTopic { name, partitions: vec![partition] }];
        let leader = self.leader_address(status.leader).into_iter();
        let node_endpoints =
            leader.map(|(node_id, host, port)| fetch_snapshot::NodeEndpoint { node_id, host, port });
        FetchSnapshotResponse {
            topics,
            node_endpoints: node_endpoints.collect(),
            ..FetchSnapshotResponse::default()
        }
    }
}
