//! Creates partitions from lists of brokers: validates manual assignments, and chooses the first leader, the
//! in-sync replicas and the data directories.

use millrace_protocol::{ErrorCode, Uuid};

use super::ApiError;
use crate::image::{BrokerImage, ClusterImage, DIRECTORY_UNASSIGNED, PartitionImage};

/// Validates the manual assignment of one partition. `expected` is the number of replicas of the previous partitions
/// (Kafka's `validateManualPartitionAssignment`).
pub(super) fn validate_manual(
    image: &ClusterImage,
    replicas: &[i32],
    expected: Option<usize>,
) -> Result<(), ApiError> {
    let invalid = |message: String| Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message));
    if replicas.is_empty() {
        return invalid("The manual partition assignment includes an empty replica list.".to_owned());
    }
    let mut sorted = replicas.to_vec();
    sorted.sort_unstable();
    for (position, broker) in sorted.iter().enumerate() {
        if image.broker(*broker).is_none() {
            return invalid(format!(
                "The manual partition assignment includes broker {broker}, but no such broker is registered."
            ));
        }
        if position > 0 && sorted[position - 1] == *broker {
            return invalid(format!(
                "The manual partition assignment includes the broker {broker} more than once."
            ));
        }
    }
    match expected {
        Some(expected) if expected != replicas.len() => invalid(format!(
            "The manual partition assignment includes a partition with {} replica(s), but this is not \
             consistent with previous partitions, which have {expected} replica(s).",
            replicas.len()
        )),
        _ => Ok(()),
    }
}

/// Refuses new replicas on brokers whose directories are all cordoned (KIP-1066). The `current` replicas may stay.
pub(super) fn check_not_cordoned(
    image: &ClusterImage,
    replicas: &[i32],
    current: &[i32],
) -> Result<(), ApiError> {
    let Some(broker) = replicas.iter().find(|id| image.is_cordoned(**id) && !current.contains(id)) else {
        return Ok(());
    };
    let message = format!(
        "The manual partition assignment includes broker {broker}, but all its log directories are cordoned."
    );
    Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message))
}

/// A new partition on `replicas`. The first active replica is the leader; `None` if no replica is active. Brokers whose disks
/// have failed or are full are in the ISR only if there are no others.
pub(super) fn new_partition(image: &ClusterImage, replicas: Vec<i32>) -> Option<PartitionImage> {
    let mut isr: Vec<i32> = replicas.iter().copied().filter(|broker| image.is_active(*broker)).collect();
    let has_disk = |id: &i32| image.broker(*id).is_some_and(BrokerImage::has_any_dir);
    if isr.iter().any(has_disk) {
        isr.retain(has_disk);
    }
    let leader = *isr.first()?;
    Some(PartitionImage {
        directories: replicas.iter().map(|broker| default_directory(image, *broker)).collect(),
        replicas,
        isr,
        elr: Vec::new(),
        last_known_elr: Vec::new(),
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        leader,
        leader_recovery_state: 0,
        leader_epoch: 0,
        partition_epoch: 0,
    })
}

/// As [`new_partition`], for a manual assignment.
pub(super) fn new_manual_partition(
    image: &ClusterImage,
    index: i32,
    replicas: &[i32],
) -> Result<PartitionImage, ApiError> {
    check_not_cordoned(image, replicas, &[])?;
    new_partition(image, replicas.to_vec()).ok_or_else(|| {
        let message = format!(
            "All brokers specified in the manual partition assignment for partition {index} are fenced or \
             in controlled shutdown."
        );
        ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message)
    })
}

/// As [`new_partition`], for replicas that were placed by the controller.
pub(super) fn new_placed_partition(
    image: &ClusterImage,
    replicas: Vec<i32>,
) -> Result<PartitionImage, ApiError> {
    let count = replicas.len();
    new_partition(image, replicas).ok_or_else(|| {
        let message = format!(
            "Unable to replicate the partition {count} time(s): All brokers are currently fenced or in \
             controlled shutdown."
        );
        ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, message)
    })
}

/// The broker's data directory, or `DIRECTORY_UNASSIGNED` if it has several or none: then the broker chooses one.
pub(super) fn default_directory(image: &ClusterImage, broker: i32) -> Uuid {
    match image.broker(broker).filter(|broker| broker.has_any_dir()).map(|broker| broker.log_dirs.as_slice())
    {
        Some([only]) => *only,
        _ => DIRECTORY_UNASSIGNED,
    }
}
