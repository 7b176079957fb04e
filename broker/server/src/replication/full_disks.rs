//! A follower on a full disk copies no records, so it asks its leader where the log starts, and whether its own end diverges.
//! DeleteRecords then frees its disk too.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use millrace_client::ClientError;
use millrace_client::net::ConnectionKind;
use millrace_partitions::{Leadership, Partition, REPAIRING_REPLICA_ID};
use millrace_protocol::messages::describe_replicas::DescribeReplicasRequestReplica;
use millrace_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, ReplicaState};
use millrace_runtime::blocking;
use tracing::{debug, warn};

use super::Replication;

const INTERVAL: Duration = Duration::from_secs(1);
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

type Followed = [(Arc<Partition>, Leadership)];

/// Runs until it is cancelled.
pub(super) async fn run(replication: Arc<Replication>) {
    let mut offline_dirs = replication.partitions.offline_dirs();
    while offline_dirs.wait_for(|ids| !ids.is_empty()).await.is_ok() {
        let mut by_leader: BTreeMap<i32, Vec<_>> = BTreeMap::new();
        for partition in replication.partitions.matching(|it| it.data_dir().is_full()) {
            let leadership = partition.leadership();
            if !leadership.is_leader && leadership.leader_id >= 0 {
                by_leader.entry(leadership.leader_id).or_default().push((partition, leadership));
            }
        }
        let requests: Vec<_> =
            by_leader.iter().map(|(id, followed)| follow(&replication, *id, followed)).collect();
        join_all(requests).await;
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn follow(replication: &Replication, leader: i32, followed: &Followed) {
    let truncated = truncate_diverged(replication, leader, followed).await;
    if let Err(error) = copy_start_offsets(replication, leader, followed).await.and(truncated) {
        debug!(leader, "cannot ask the leader about the partitions on a full disk: {error}");
    }
}

/// A former leader usually has records that its successor lacks, and they would keep its last segment.
async fn truncate_diverged(
    replication: &Replication,
    leader: i32,
    followed: &Followed,
) -> Result<(), ClientError> {
    let (mut sent, mut topics) = (HashMap::new(), Vec::new());
    for (partition, leadership) in followed {
        let position = partition.uncommitted_position();
        let Some(position) = position.filter(|it| it.leader_epoch == leadership.leader_epoch) else {
            continue;
        };
        let partitions = vec![FetchPartition {
            partition: partition.index(),
            current_leader_epoch: position.leader_epoch,
            fetch_offset: position.fetch_offset,
            last_fetched_epoch: position.last_fetched_epoch,
            ..FetchPartition::default()
        }];
        topics.push(FetchTopic { topic_id: partition.topic_id(), partitions, ..FetchTopic::default() });
        sent.insert((partition.topic_id(), partition.index()), (partition, position));
    }
    if topics.is_empty() {
        return Ok(());
    }
    // With this broker's id, the leader would wait for it to copy new records.
    let replica_state = ReplicaState { replica_id: REPAIRING_REPLICA_ID, replica_epoch: -1 };
    let request = FetchRequest { replica_state, max_bytes: 0, topics, ..FetchRequest::default() };
    let address = replication.peers.known_address(&replication.metadata.load(), leader)?;
    let response = replication.peers.call(&address, ConnectionKind::Fetch, request, FETCH_TIMEOUT).await?;
    for topic in &response.responses {
        for data in &topic.partitions {
            if let Some((partition, position)) = sent.get(&(topic.topic_id, data.partition_index)) {
                // The data directory logs the errors of its disk.
                let _ = blocking::in_place(|| partition.truncate_if_diverged(position, data));
            }
        }
    }
    Ok(())
}

async fn copy_start_offsets(
    replication: &Replication,
    leader: i32,
    followed: &Followed,
) -> Result<(), ClientError> {
    let replicas = followed.iter().map(|(partition, _)| DescribeReplicasRequestReplica {
        topic_id: partition.topic_id(),
        partition_index: partition.index(),
        flush_offset: -1,
    });
    let (image, replicas) = (replication.metadata.load(), replicas.collect());
    let response = replication.peers.describe_replicas(&image, leader, replicas).await?;
    let described = response.into_iter().flat_map(|response| response.replicas);
    for ((partition, leadership), replica) in followed.iter().zip(described) {
        let log = partition.log();
        if replica.error_code.is_ok()
            && replica.current_leader_epoch == leadership.leader_epoch
            && partition.leadership() == *leadership
            && let Err(error) = blocking::in_place(|| log.advance_start_offset(replica.start_offset))
        {
            warn!(partition = %log.partition(), "{error}");
        }
    }
    Ok(())
}
