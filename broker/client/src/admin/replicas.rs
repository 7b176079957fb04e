//! Replicas of partitions: reassignments, elections, and brokers that leave the cluster.

use std::collections::BTreeMap;

use millrace_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use millrace_protocol::messages::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use millrace_protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsTopics,
};
use millrace_protocol::messages::unregister_broker::UnregisterBrokerRequest;
use millrace_protocol::{ApiKey, ErrorCode};

use super::types::{ElectionType, Reassignment, ResultsByKey};
use super::{Admin, Assignment, check_and_sort};
use crate::client::Target;
use crate::error::ClientError;
use crate::topic_partition::{TopicPartition, by_partition, by_topic};

impl Admin {
    /// Moves partitions to other brokers, the preferred leader first. `None` cancels a reassignment (KIP-455). The replicas are
    /// copied in the background; [`Admin::list_partition_reassignments`] shows which are not complete.
    /// `allow_factor_change` is false to reject changes of the number of replicas (KIP-860).
    ///
    /// # Errors
    /// If the controller is unreachable. Errors of a partition are in its result.
    pub async fn alter_partition_reassignments(
        &self,
        changes: Vec<(TopicPartition, Option<Vec<i32>>)>,
        allow_factor_change: bool,
    ) -> Result<ResultsByKey<TopicPartition, ()>, ClientError> {
        if changes.is_empty() {
            return Ok(Vec::new());
        }
        let entries = changes.iter().map(|(partition, replicas)| (partition, replicas.clone()));
        let topics = by_topic(entries, |partition_index, replicas| ReassignablePartition {
            partition_index,
            replicas,
        });
        let topics = topics.into_iter().map(|(name, partitions)| ReassignableTopic { name, partitions });
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: self.timeout_ms(),
            allow_replication_factor_change: allow_factor_change,
            topics: topics.collect(),
        };
        self.send(
            Target::Controller,
            |_| request.clone(),
            |response| {
                let api = ApiKey::AlterPartitionReassignments;
                let subject = "partition reassignment";
                ClientError::check_with(api, response.error_code, response.error_message, subject)?;
                let topics = response.responses.into_iter().map(|topic| (topic.name, topic.partitions));
                let results = by_partition(topics, |result| {
                    (result.partition_index, (result.error_code, result.error_message))
                });
                let results = results.into_iter().map(|(partition, (code, message))| {
                    let checked = ClientError::check_with(api, code, message, partition.to_string());
                    (partition, checked)
                });
                check_and_sort(changes.iter().map(|(partition, _)| partition.clone()), results)
            },
        )
        .await
    }

    /// Starts reassignments that do not change the number of replicas, such as those from [`plan_drain`](crate::plan_drain).
    /// Skips partitions that have another number of replicas (KIP-860), because the plan is based on stale metadata.
    ///
    /// # Errors
    /// If the controller is unreachable, or rejects a reassignment.
    pub async fn move_partitions(&self, assignments: Vec<Assignment>) -> Result<(), ClientError> {
        let changes = assignments.into_iter().map(|(partition, replicas)| (partition, Some(replicas)));
        let changes = Vec::from_iter(changes);
        let results = match self.alter_partition_reassignments(changes.clone(), false).await {
            // Before 4.1, Kafka cannot check the number of replicas.
            Err(error) if error.is_unsupported() => self.alter_partition_reassignments(changes, true).await?,
            results => results?,
        };
        let is_old = |error: &ClientError| error.code() == Some(ErrorCode::INVALID_REPLICATION_FACTOR);
        results
            .into_iter()
            .filter_map(|(_, result)| result.err())
            .find(|error| !is_old(error))
            .map_or(Ok(()), Err)
    }

    /// The reassignments in progress: all, or those of the given partitions (KIP-455).
    ///
    /// # Errors
    /// If the controller is unreachable.
    pub async fn list_partition_reassignments(
        &self,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<BTreeMap<TopicPartition, Reassignment>, ClientError> {
        let topics = partitions.map(|partitions| {
            let topics = by_topic(partitions.iter().map(|partition| (partition, ())), |index, ()| index);
            let topics = topics.into_iter();
            topics
                .map(|(name, partition_indexes)| ListPartitionReassignmentsTopics { name, partition_indexes })
                .collect()
        });
        let request = ListPartitionReassignmentsRequest { timeout_ms: self.timeout_ms(), topics };
        self.send_call(
            &self.client.forwarded_call(Target::Controller),
            |_| request.clone(),
            |response| {
                let (api, subject) = (ApiKey::ListPartitionReassignments, "partition reassignments");
                ClientError::check_with(api, response.error_code, response.error_message, subject)?;
                let topics = response.topics.into_iter().map(|topic| (topic.name, topic.partitions));
                let found = by_partition(topics, |partition| {
                    let reassignment = Reassignment {
                        replicas: partition.replicas,
                        adding: partition.adding_replicas,
                        removing: partition.removing_replicas,
                    };
                    (partition.partition_index, reassignment)
                });
                Ok(found.into_iter().collect())
            },
        )
        .await
    }

    /// Elects the leaders of partitions, or of all partitions that need an election (KIP-460). Without a list, partitions that
    /// have the right leader are not in the result; in a list, they fail with `ELECTION_NOT_NEEDED`.
    ///
    /// # Errors
    /// If the controller is unreachable. Errors of a partition are in its result.
    pub async fn elect_leaders(
        &self,
        election: ElectionType,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<BTreeMap<TopicPartition, Result<(), ClientError>>, ClientError> {
        let topic_partitions = partitions.map(|partitions| {
            let topics = by_topic(partitions.iter().map(|partition| (partition, ())), |index, ()| index);
            topics.into_iter().map(|(topic, partitions)| TopicPartitions { topic, partitions }).collect()
        });
        let request = ElectLeadersRequest {
            election_type: match election {
                ElectionType::Preferred => 0,
                ElectionType::Unclean => 1,
            },
            topic_partitions,
            timeout_ms: self.timeout_ms(),
        };
        self.send(
            Target::Controller,
            |_| request.clone(),
            |response| {
                let api = ApiKey::ElectLeaders;
                ClientError::check(api, response.error_code, "leader election")?;
                let topics = response.replica_election_results.into_iter();
                let topics = topics.map(|topic| (topic.topic, topic.partition_result));
                let results = by_partition(topics, |result| {
                    (result.partition_id, (result.error_code, result.error_message))
                });
                let results = results.into_iter().map(|(partition, (code, message))| {
                    let checked = ClientError::check_with(api, code, message, partition.to_string());
                    (partition, checked)
                });
                Ok(results.collect())
            },
        )
        .await
    }

    /// Removes a stopped broker from the metadata. Its replicas stay assigned to it until they are reassigned.
    ///
    /// # Errors
    /// If the controller is unreachable. `BROKER_ID_NOT_REGISTERED`; `INVALID_REQUEST` if a Millrace broker is running.
    pub async fn unregister_broker(&self, id: i32) -> Result<(), ClientError> {
        self.send(
            Target::Controller,
            |_| UnregisterBrokerRequest { broker_id: id },
            |response| {
                let (api, subject) = (ApiKey::UnregisterBroker, format!("broker {id}"));
                ClientError::check_with(api, response.error_code, response.error_message, subject)
            },
        )
        .await
    }
}
