//! Elections: ElectLeaders (KIP-460), and the elections that the controller starts itself for partitions whose preferred
//! leader is available again (`ReplicationControlManager`).

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use millrace_protocol::messages::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult, TopicPartitions,
};
use millrace_protocol::messages::metadata_records::PartitionChangeRecord;
use millrace_protocol::{ErrorCode, Uuid};

use super::partition_change::{Election, PartitionChange, can_lead};
use super::recovery::{ReplicaLog, longest_log};
use super::{ApiError, ControllerSettings, Decision};
use crate::image::{ClusterImage, NO_LEADER, PartitionImage};

/// Values of `ElectLeadersRequest::election_type` (Kafka's `ElectionType`).
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

/// Handles an ElectLeaders request. Without a list of partitions, the reply has every topic with the partitions that need an
/// election.
pub fn elect_leaders(image: &ClusterImage, request: &ElectLeadersRequest) -> Decision<ElectLeadersResponse> {
    elect_longest_logs(image, request, &HashMap::new())
}

/// As [`elect_leaders`]. An unclean election chooses the longest of `logs`, which are listed by topic id and partition.
pub fn elect_longest_logs(
    image: &ClusterImage,
    request: &ElectLeadersRequest,
    logs: &HashMap<(Uuid, i32), Vec<ReplicaLog>>,
) -> Decision<ElectLeadersResponse> {
    let election = match request.election_type {
        PREFERRED => Election::Preferred,
        UNCLEAN => Election::Unclean,
        _ => {
            let error_code = ErrorCode::INVALID_REQUEST;
            return Decision::unchanged(ElectLeadersResponse { error_code, ..Default::default() });
        }
    };
    let mut records = Vec::new();
    // A request can list a partition twice.
    let mut elected = HashSet::new();
    let mut elect = |name: &str, partition_id: i32| {
        let error = match elect_leader(image, election, name, partition_id, logs) {
            Ok(record) => {
                if elected.insert((record.topic_id, partition_id)) {
                    records.push(record.into());
                }
                ApiError::without_message(ErrorCode::NONE)
            }
            Err(error) => error,
        };
        PartitionResult { partition_id, error_code: error.code, error_message: error.message }
    };
    let replica_election_results = match &request.topic_partitions {
        None => {
            let results = image.topics.iter().map(|topic| {
                let results = topic.partitions.keys().map(|index| elect(&topic.name, *index));
                let needed = results.filter(|result| result.error_code != ErrorCode::ELECTION_NOT_NEEDED);
                ReplicaElectionResult { topic: topic.name.to_string(), partition_result: needed.collect() }
            });
            results.collect()
        }
        Some(topics) => {
            let results = topics.iter().map(|topic| ReplicaElectionResult {
                topic: topic.topic.clone(),
                partition_result: topic.partitions.iter().map(|index| elect(&topic.topic, *index)).collect(),
            });
            results.collect()
        }
    };
    Decision { records, reply: ElectLeadersResponse { replica_election_results, ..Default::default() } }
}

fn elect_leader(
    image: &ClusterImage,
    election: Election,
    name: &str,
    index: i32,
    logs: &HashMap<(Uuid, i32), Vec<ReplicaLog>>,
) -> Result<PartitionChangeRecord, ApiError> {
    let unknown = |what: String| ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, what);
    let described = |code: ErrorCode| ApiError::new(code, code.message());
    let topic = image.topics.by_name(name).ok_or_else(|| unknown(format!("No such topic as {name}")))?;
    let partition =
        topic.partition(index).ok_or_else(|| unknown(format!("No such partition as {name}-{index}")))?;
    let (is_elected, unavailable) = match election {
        Election::Preferred => (has_preferred_leader(partition), ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE),
        _ => (partition.leader != NO_LEADER, ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE),
    };
    if is_elected {
        return Err(described(ErrorCode::ELECTION_NOT_NEEDED));
    }
    let logs = logs.get(&(topic.id, index)).filter(|_| election == Election::Unclean);
    let longest = logs.and_then(|logs| longest_log(image, partition, logs));
    let election = longest.map_or(election, Election::Recovered);
    let change = PartitionChange { election, ..PartitionChange::of(image, topic, partition) };
    let record = change.record().ok_or_else(|| described(unavailable))?;
    Ok(PartitionChangeRecord { topic_id: topic.id, partition_id: index, ..record })
}

fn has_preferred_leader(partition: &PartitionImage) -> bool {
    partition.replicas.first() == Some(&partition.leader)
}

/// How often preferred leaders are elected (`leader.imbalance.check.interval.seconds`); `None` if
/// `auto.leader.rebalance.enable` is false.
#[must_use]
pub fn leader_balance_interval(image: &ClusterImage, settings: &ControllerSettings<'_>) -> Option<Duration> {
    let is_enabled = settings.value(image, "auto.leader.rebalance.enable").and_then(|value| value.as_bool());
    let seconds = u32::try_from(settings.number(image, "leader.imbalance.check.interval.seconds"));
    is_enabled.unwrap_or_default().then(|| Duration::from_secs(seconds.unwrap_or(u32::MAX).into()))
}

/// A request to elect the preferred leaders of up to `partitions_max` partitions that have another leader although the preferred
/// replica is in sync. `None` if there are no such partitions.
#[must_use]
pub fn preferred_elections(image: &ClusterImage, partitions_max: usize) -> Option<ElectLeadersRequest> {
    let needs_election = |partition: &PartitionImage| {
        let preferred = partition.replicas.first().copied().unwrap_or(NO_LEADER);
        partition.leader != preferred
            && partition.isr.contains(&preferred)
            && can_lead(image, partition, preferred)
    };

    let mut topics: Vec<TopicPartitions> = Vec::new();
    let mut count = 0;
    for topic in image.topics.iter() {
        let found = topic.partitions.iter().filter(|(_, partition)| needs_election(partition));
        let partitions: Vec<i32> = found.map(|(index, _)| *index).take(partitions_max - count).collect();
        if partitions.is_empty() {
            continue;
        }
        count += partitions.len();
        topics.push(TopicPartitions { topic: topic.name.to_string(), partitions });
        if count == partitions_max {
            break;
        }
    }
    (count > 0).then(|| ElectLeadersRequest {
        election_type: PREFERRED,
        topic_partitions: Some(topics),
        ..ElectLeadersRequest::default()
    })
}
