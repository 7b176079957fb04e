//! ResignReplicas: a broker gives up partitions for which it has lost records, or that it cannot lead.

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::metadata_records::PartitionChangeRecord;
use millrace_protocol::messages::resign_replicas::{
    ResignReplicasRequest, ResignReplicasRequestReplica, ResignReplicasResponse,
};

use super::Decision;
use super::partition_change::{PartitionChange, can_lead};
use crate::image::ClusterImage;

/// Handles a ResignReplicas request. `would_lead_better` says whether a broker answers and its disk works: a leader must not hand
/// over to one that has died or hangs, but is not fenced yet.
#[must_use]
pub fn resign_replicas(
    image: &ClusterImage,
    request: &ResignReplicasRequest,
    would_lead_better: impl Fn(i32) -> bool,
) -> Decision<ResignReplicasResponse> {
    let id = request.broker_id;
    if image.broker(id).is_none_or(|broker| broker.epoch != request.broker_epoch) {
        let error_code = ErrorCode::STALE_BROKER_EPOCH;
        return Decision::unchanged(ResignReplicasResponse { error_code, ..Default::default() });
    }
    let resign = |replica: &ResignReplicasRequestReplica| {
        let topic = image.topics.by_id(replica.topic_id)?;
        let partition = topic.partition(replica.partition_index)?;
        let mut change = PartitionChange::of(image, topic, partition);
        if request.has_lost_records {
            change.remove_from_isr_and_elr(id);
        } else {
            change.isr.retain(|other| *other != id);
            let is_successor = |other: &i32| can_lead(image, partition, *other) && would_lead_better(*other);
            if (partition.leader, partition.leader_epoch) != (id, replica.leader_epoch)
                || !change.isr.iter().any(is_successor)
            {
                return None;
            }
        }
        Some(PartitionChangeRecord {
            topic_id: topic.id,
            partition_id: replica.partition_index,
            ..change.record()?
        })
    };
    let mut listed = std::collections::HashSet::new();
    let changes = request.replicas.iter().map(|replica| {
        listed.insert((replica.topic_id, replica.partition_index)).then(|| resign(replica)).flatten()
    });
    let changes: Vec<_> = changes.collect();
    let has_resigned = changes.iter().map(Option::is_some).collect();
    Decision {
        records: changes.into_iter().flatten().map(Into::into).collect(),
        reply: ResignReplicasResponse { error_code: ErrorCode::NONE, has_resigned },
    }
}
