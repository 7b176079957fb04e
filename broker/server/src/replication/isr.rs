//! Sends the changes of in-sync replicas that the leaders on this broker propose to the controller: one AlterPartition
//! request at a time, for all partitions (Kafka's `AlterPartitionManager`).

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use millrace_partitions::IsrProposals;
use millrace_protocol::messages::alter_partition::{AlterPartitionRequest, AlterPartitionRequestTopic};
use millrace_protocol::messages::resign_replicas::ResignReplicasRequestReplica;
use millrace_protocol::{ErrorCode, Uuid};
use millrace_replication::leader::IsrResponse;
use millrace_runtime::clock::next_tick;
use tracing::{debug, info, warn};

use super::Replication;

/// How often the leaders look for followers that have fallen behind.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait before a request is repeated.
const RETRY: Duration = Duration::from_millis(50);

/// Runs until it is cancelled.
pub(super) async fn run(replication: Arc<Replication>) {
    let mut check = pin!(tokio::time::sleep(Duration::ZERO));
    let mut waiting = IsrProposals::new();
    loop {
        tokio::select! {
            biased;
            () = &mut check => {
                check.set(next_tick(CHECK_INTERVAL));
                replication.partitions.check_unsettled();
            }
            () = tokio::time::sleep(RETRY), if !waiting.is_empty() => {
                waiting = propose(&replication, std::mem::take(&mut waiting)).await;
            }
            proposals = replication.partitions.isr_manager().proposals() => {
                waiting.extend(proposals);
                waiting = propose(&replication, std::mem::take(&mut waiting)).await;
            }
        }
    }
}

/// Sends proposals and applies the responses. Returns the proposals that must be sent again.
async fn propose(replication: &Replication, mut proposals: IsrProposals) -> IsrProposals {
    hand_over(replication, &mut proposals).await;
    if proposals.is_empty() {
        return proposals;
    }
    let broker_id = replication.config.load().node_id;
    let broker_epoch = replication.metadata.load().broker(broker_id).map_or(-1, |broker| broker.epoch);
    let mut topics: HashMap<Uuid, AlterPartitionRequestTopic> = HashMap::new();
    for ((topic_id, index), proposal) in &proposals {
        let topic = topics.entry(*topic_id).or_default();
        topic.topic_id = *topic_id;
        topic.partitions.push(proposal.to_request(*index));
    }
    let request = AlterPartitionRequest { broker_id, broker_epoch, topics: topics.into_values().collect() };
    let response = match replication.controller.request(&request).await {
        Ok(response) if response.error_code == ErrorCode::NONE => response,
        Ok(response) => {
            debug!("cannot change in-sync replicas: {}", response.error_code);
            return proposals;
        }
        Err(error) => {
            debug!("cannot change in-sync replicas: {error}");
            return proposals;
        }
    };
    for topic in response.topics {
        for decided in topic.partitions {
            let key = (topic.topic_id, decided.partition_index);
            let Some(response) = IsrResponse::from_response(decided) else { continue };
            let Some(proposal) = proposals.remove(&key) else { continue };
            // The partition may have been deleted.
            if let Ok(partition) = replication.partitions.replica(key.0, key.1) {
                if let IsrResponse::Accepted { isr, .. } = &response {
                    info!(partition = %partition.log().partition(), ?isr, "in-sync replicas changed");
                }
                partition.isr_decided(&proposal, response);
            }
        }
    }
    proposals
}

/// Resigns instead of becoming the only in-sync replica, if the followers are alive but cannot reach this broker. Removes the
/// proposals of the partitions that have another leader now.
async fn hand_over(replication: &Replication, proposals: &mut IsrProposals) {
    let (config, image) = (Arc::clone(&replication.config.load()), replication.metadata.load());
    let followers = replication.partitions.isr_manager();
    // Slow followers fetch, and would not lead better.
    let is_cut_off =
        |id: &i32| !followers.has_fetched_within(*id, config.replication.lag_time_max.mul_f64(0.9));
    let replicas = proposals.iter().filter_map(|(&(topic_id, partition_index), proposal)| {
        let isr = &image.topics.by_id(topic_id)?.partition(partition_index)?.isr;
        let mut others = isr.iter().filter(|id| **id != config.node_id);
        let must_resign = proposal.isr.len() == 1 && isr.len() > 1 && others.all(is_cut_off);
        must_resign.then_some(ResignReplicasRequestReplica {
            topic_id,
            partition_index,
            leader_epoch: proposal.leader_epoch,
        })
    });
    let replicas: Vec<_> = replicas.collect();
    if replicas.is_empty() {
        return;
    }
    match replication.lifecycle.resign(replicas.clone(), false).await {
        Ok(results) => {
            let before = proposals.len();
            for (replica, _) in replicas.iter().zip(results).filter(|(_, has_resigned)| *has_resigned) {
                proposals.remove(&(replica.topic_id, replica.partition_index));
            }
            if proposals.len() < before {
                warn!(
                    partitions = before - proposals.len(),
                    "followers cannot reach this broker, so they lead now"
                );
            }
        }
        Err(error) => debug!("cannot hand over partitions: {error}"),
    }
}
