//! AlterPartitionReassignments and ListPartitionReassignments (KIP-455; `ReplicationControlManager`). A reassignment first
//! adds the new replicas. When they are in sync, the controller removes the old ones (`partition_change.rs`).

use std::collections::BTreeSet;

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use millrace_protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, OngoingPartitionReassignment,
    OngoingTopicReassignment,
};
use millrace_protocol::messages::metadata_records::PartitionChangeRecord;

use super::assignment::{check_not_cordoned, validate_manual};
use super::partition_change::{Election, PartitionChange, can_lead};
use super::{ApiError, ControllerSettings, Decision};
use crate::image::{ClusterImage, NO_LEADER, TopicImage};

/// Handles an AlterPartitionReassignments request. Each partition succeeds or fails independently.
pub fn alter_partition_reassignments(
    image: &ClusterImage,
    request: &AlterPartitionReassignmentsRequest,
    settings: &ControllerSettings<'_>,
) -> Decision<AlterPartitionReassignmentsResponse> {
    let mut records = Vec::new();
    let allows_factor_change = request.allow_replication_factor_change;
    let responses = request.topics.iter().map(|topic| {
        let mut seen = BTreeSet::new();
        let partitions = topic.partitions.iter().map(|requested| {
            let partition_index = requested.partition_index;
            let decided = if seen.insert(partition_index) {
                reassign(image, &topic.name, requested, allows_factor_change, settings)
            } else {
                // Both decisions would be based on the same state.
                Err(ApiError::new(ErrorCode::INVALID_REQUEST, "The partition is listed more than once."))
            };
            let outcome = decided.map(|record| records.extend(record.map(Into::into)));
            let (error_code, error_message) = ApiError::code_and_message(outcome);
            ReassignablePartitionResponse { partition_index, error_code, error_message }
        });
        ReassignableTopicResponse { name: topic.name.clone(), partitions: partitions.collect() }
    });
    let reply = AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: allows_factor_change,
        responses: responses.collect(),
        ..AlterPartitionReassignmentsResponse::default()
    };
    Decision { records, reply }
}

fn reassign(
    image: &ClusterImage,
    name: &str,
    requested: &ReassignablePartition,
    allows_factor_change: bool,
    settings: &ControllerSettings<'_>,
) -> Result<Option<PartitionChangeRecord>, ApiError> {
    let index = requested.partition_index;
    let unknown = |what: String| ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, what);
    let topic =
        image.topics.by_name(name).ok_or_else(|| unknown(format!("Unable to find a topic named {name}.")))?;
    let partition =
        topic.partition(index).ok_or_else(|| unknown(format!("Unable to find partition {name}:{index}.")))?;
    let change = match &requested.replicas {
        Some(target) => {
            validate_manual(image, target, None)?;
            check_not_cordoned(image, target, &partition.replicas)?;
            let current = partition.replicas.len() - partition.removing_replicas.len();
            if !allows_factor_change && current != target.len() {
                let message = format!("The replication factor is changed from {current} to {}", target.len());
                return Err(ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, message));
            }
            move_to(PartitionChange::of(image, topic, partition), target)
        }
        None => cancel(PartitionChange::of(image, topic, partition), index, settings)?,
    };
    Ok(change.record().map(|record| PartitionChangeRecord {
        topic_id: topic.id,
        partition_id: index,
        ..record
    }))
}

/// Adds the missing replicas, and removes the others when those are in sync. `target` becomes the preferred order at once.
fn move_to<'a>(change: PartitionChange<'a>, target: &[i32]) -> PartitionChange<'a> {
    let (partition, current) = (change.partition, &change.partition.replicas);
    let mut removing: Vec<i32> = current.iter().copied().filter(|id| !target.contains(id)).collect();
    // A replica that an earlier reassignment adds may not be in sync yet.
    let is_added = |id: &i32| !current.contains(id) || partition.adding_replicas.contains(id);
    let mut adding: Vec<i32> = target.iter().copied().filter(is_added).collect();
    removing.sort_unstable();
    adding.sort_unstable();
    let replicas = target.iter().chain(&removing).copied().collect();
    PartitionChange { replicas, removing, adding, ..change }
}

/// Returns to the replicas before the reassignment (`PartitionReassignmentRevert`). This is rejected if the partition would
/// have no leader afterwards, unless the topic allows unclean elections (KAFKA-14424).
fn cancel<'a>(
    mut change: PartitionChange<'a>,
    index: i32,
    settings: &ControllerSettings<'_>,
) -> Result<PartitionChange<'a>, ApiError> {
    let PartitionChange { image, topic, partition, .. } = change;
    if !partition.is_reassigning() {
        return Err(ApiError::without_message(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS));
    }
    let is_original = |id: &i32| !partition.adding_replicas.contains(id);
    let has_leader = partition.isr.iter().any(|id| is_original(id) && can_lead(image, partition, *id));
    let is_unclean =
        !partition.isr_or_elr().iter().any(is_original) || (!has_leader && partition.leader != NO_LEADER);
    change.replicas.retain(is_original);
    change.isr.retain(is_original);
    change.removing.clear();
    change.adding.clear();
    if is_unclean {
        if !settings.allows_unclean_election(image, topic) {
            let message = format!(
                "Unable to revert partition assignment for {topic}:{index} because it would require an unclean leader \
                 election."
            );
            return Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message));
        }
        change.election = Election::Unclean;
        if change.isr.is_empty() {
            change.isr.extend(change.replicas.first());
        }
    }
    Ok(change)
}

/// Lists the partitions with a reassignment in progress: all, or those that the request names.
#[must_use]
pub fn list_partition_reassignments(
    image: &ClusterImage,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let describe = |topic: &TopicImage, is_requested: &dyn Fn(i32) -> bool| {
        let reassigning =
            topic.partitions.iter().filter(|(index, it)| it.is_reassigning() && is_requested(**index));
        let partitions: Vec<_> = reassigning
            .map(|(index, partition)| OngoingPartitionReassignment {
                partition_index: *index,
                replicas: partition.replicas.clone(),
                adding_replicas: partition.adding_replicas.clone(),
                removing_replicas: partition.removing_replicas.clone(),
            })
            .collect();
        (!partitions.is_empty())
            .then(|| OngoingTopicReassignment { name: topic.name.to_string(), partitions })
    };
    let topics = match &request.topics {
        None => image.topics.iter().filter_map(|topic| describe(topic, &|_| true)).collect(),
        Some(topics) => {
            // Duplicates are described once. Otherwise a response could be much larger than its request.
            let names: BTreeSet<_> = topics.iter().map(|topic| topic.name.as_str()).collect();
            let described = names.into_iter().filter_map(|name| {
                let requested = topics.iter().filter(|topic| topic.name == name);
                let indexes: BTreeSet<_> = requested.flat_map(|topic| &topic.partition_indexes).collect();
                describe(image.topics.by_name(name)?, &|index| indexes.contains(&index))
            });
            described.collect()
        }
    };
    ListPartitionReassignmentsResponse { topics, ..ListPartitionReassignmentsResponse::default() }
}
