//! Topics: list, describe, create, delete, add partitions.

use millrace_protocol::messages::create_partitions::{
    CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsTopic,
};
use millrace_protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use millrace_protocol::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use millrace_protocol::{ApiKey, ErrorCode};

use super::types::{CreatedTopic, NewPartitions, NewTopic, ResultsByKey, TopicListing};
use super::{Admin, check_and_sort};
use crate::client::Target;
use crate::cluster::{TopicScope, TopicView};
use crate::error::ClientError;

/// The source of a setting that a topic has itself.
const TOPIC_SOURCE: i8 = 1;

impl Admin {
    /// All topics including internal ones, ordered by name.
    ///
    /// # Errors
    /// If no broker is reachable.
    pub async fn list_topics(&self) -> Result<Vec<TopicListing>, ClientError> {
        let cluster = self.metadata(TopicScope::All).await?;
        let listings = cluster.topics.values().map(|topic| TopicListing {
            name: topic.name.to_string(),
            id: topic.id,
            is_internal: topic.is_internal,
        });
        Ok(listings.collect())
    }

    /// Topics with their partitions.
    ///
    /// # Errors
    /// If no broker is reachable. Errors of a topic are in its result.
    pub async fn describe_topics(
        &self,
        names: Vec<String>,
    ) -> Result<ResultsByKey<String, TopicView>, ClientError> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let cluster = self.metadata(TopicScope::Named(names.clone())).await?;
        let described = names.into_iter().map(|name| {
            let topic = cluster.topics.get(name.as_str());
            let code = topic.map_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, |topic| topic.error);
            let result = match topic {
                Some(topic) if code.is_ok() => Ok(TopicView::clone(topic)),
                _ => Err(ClientError::api(ApiKey::Metadata, code, &*name)),
            };
            (name, result)
        });
        Ok(described.collect())
    }

    /// Creates topics, or only validates the request.
    ///
    /// # Errors
    /// If the controller is unreachable. Errors of a topic are in its result.
    pub async fn create_topics(
        &self,
        topics: Vec<NewTopic>,
        validate_only: bool,
    ) -> Result<ResultsByKey<String, CreatedTopic>, ClientError> {
        let results = self.create_topics_with_warnings(topics, validate_only).await?;
        Ok(results.into_iter().map(|(name, result)| (name, result.map(|(created, _)| created))).collect())
    }

    /// As [`Admin::create_topics`], and returns the controller's warnings about each topic, such as the records that a restore
    /// from the backup lacks.
    ///
    /// # Errors
    /// As [`Admin::create_topics`].
    pub async fn create_topics_with_warnings(
        &self,
        topics: Vec<NewTopic>,
        validate_only: bool,
    ) -> Result<ResultsByKey<String, (CreatedTopic, Vec<String>)>, ClientError> {
        self.retry_throttled(topics, |topics| self.create_topics_once(topics, validate_only)).await
    }

    async fn create_topics_once(
        &self,
        topics: Vec<NewTopic>,
        validate_only: bool,
    ) -> Result<ResultsByKey<String, (CreatedTopic, Vec<String>)>, ClientError> {
        let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
        let request = CreateTopicsRequest {
            topics: topics.into_iter().map(creatable).collect(),
            timeout_ms: self.timeout_ms(),
            validate_only,
        };
        self.send(
            Target::Controller,
            |_| request.clone(),
            |response| {
                let created = response.topics.into_iter().map(|topic| {
                    let (code, message) = (topic.error_code, topic.error_message);
                    let warnings =
                        Vec::from_iter(message.iter().flat_map(|text| text.lines()).map(str::to_owned));
                    let checked = ClientError::check_with(ApiKey::CreateTopics, code, message, &*topic.name);
                    let minimum = topic.configs.into_iter().flatten().find(|config| {
                        config.name == "min.insync.replicas" && config.config_source != TOPIC_SOURCE
                    });
                    let created = CreatedTopic {
                        inherited_min_insync_replicas: minimum.and_then(|config| config.value?.parse().ok()),
                        id: topic.topic_id,
                        num_partitions: topic.num_partitions,
                        replication_factor: topic.replication_factor,
                    };
                    (topic.name, checked.map(|()| (created, warnings)))
                });
                check_and_sort(names.clone(), created)
            },
        )
        .await
    }

    /// Deletes topics.
    ///
    /// # Errors
    /// If the controller is unreachable. Errors of a topic are in its result.
    pub async fn delete_topics(&self, names: Vec<String>) -> Result<ResultsByKey<String, ()>, ClientError> {
        self.retry_throttled(names, |names| self.delete_topics_once(names)).await
    }

    async fn delete_topics_once(&self, names: Vec<String>) -> Result<ResultsByKey<String, ()>, ClientError> {
        let state = |name: &String| DeleteTopicState { name: Some(name.clone()), ..Default::default() };
        let build_request = |version: i16| DeleteTopicsRequest {
            topics: if version >= 6 { names.iter().map(state).collect() } else { Vec::new() },
            topic_names: if version >= 6 { Vec::new() } else { names.clone() },
            timeout_ms: self.timeout_ms(),
        };
        self.send(Target::Controller, build_request, |response| {
            let deleted = response.responses.into_iter().map(|topic| {
                let name = topic.name.unwrap_or_default();
                let (code, message) = (topic.error_code, topic.error_message);
                let checked = ClientError::check_with(ApiKey::DeleteTopics, code, message, &*name);
                (name, checked)
            });
            check_and_sort(names.clone(), deleted)
        })
        .await
    }

    /// Adds partitions to topics as Kafka does, or only validates the request. [`Admin::grow_topic`] checks for keys first.
    ///
    /// # Errors
    /// If the controller is unreachable. Errors of a topic are in its result.
    pub async fn create_partitions(
        &self,
        changes: Vec<NewPartitions>,
        validate_only: bool,
    ) -> Result<ResultsByKey<String, ()>, ClientError> {
        self.retry_throttled(changes, |changes| self.create_partitions_once(changes, validate_only)).await
    }

    async fn create_partitions_once(
        &self,
        changes: Vec<NewPartitions>,
        validate_only: bool,
    ) -> Result<ResultsByKey<String, ()>, ClientError> {
        let names: Vec<String> = changes.iter().map(|change| change.topic.clone()).collect();
        let topics = changes.into_iter().map(|change| CreatePartitionsTopic {
            name: change.topic,
            count: change.total_count,
            assignments: change.assignments.map(|all| {
                all.into_iter().map(|broker_ids| CreatePartitionsAssignment { broker_ids }).collect()
            }),
        });
        let (topics, timeout_ms) = (topics.collect(), self.timeout_ms());
        let request = CreatePartitionsRequest { topics, timeout_ms, validate_only };
        self.send(
            Target::Controller,
            |_| request.clone(),
            |response| {
                let changed = response.results.into_iter().map(|topic| {
                    let (code, message) = (topic.error_code, topic.error_message);
                    let checked =
                        ClientError::check_with(ApiKey::CreatePartitions, code, message, &*topic.name);
                    (topic.name, checked)
                });
                check_and_sort(names.clone(), changed)
            },
        )
        .await
    }

    /// Sends the items again that `controller_mutation_rate` has refused (KIP-599). `send` returns a result for each item,
    /// in order. If none is accepted within the time limit, these items keep their error.
    pub(super) async fn retry_throttled<
        I: Clone,
        T,
        F: Future<Output = Result<ResultsByKey<String, T>, ClientError>>,
    >(
        &self,
        items: Vec<I>,
        send: impl Fn(Vec<I>) -> F,
    ) -> Result<ResultsByKey<String, T>, ClientError> {
        let throttled = ErrorCode::THROTTLING_QUOTA_EXCEEDED;
        let mut results = send(items.clone()).await?;
        let new_retry = || self.retry("a throttled request");
        let (mut retry, mut left) = (new_retry(), items.len());
        loop {
            let is_throttled =
                |at: &usize| results[*at].1.as_ref().is_err_and(|error| error.code() == Some(throttled));
            let positions: Vec<usize> = (0..results.len()).filter(is_throttled).collect();
            let Some(error) = positions.first().and_then(|at| results[*at].1.as_ref().err().cloned()) else {
                return Ok(results);
            };
            if positions.len() < left {
                (retry, left) = (new_retry(), positions.len());
            }
            if retry.after(error).await.is_err() {
                return Ok(results);
            }
            let Ok(again) = send(positions.iter().map(|at| items[*at].clone()).collect()).await else {
                return Ok(results);
            };
            for (at, result) in positions.into_iter().zip(again) {
                results[at] = result;
            }
        }
    }
}

fn creatable(topic: NewTopic) -> CreatableTopic {
    // With a manual assignment both counts must be -1.
    let is_automatic = topic.assignments.is_empty();
    let assignments = (0..).zip(topic.assignments);
    let configs = topic.configs.into_iter();
    CreatableTopic {
        name: topic.name,
        num_partitions: topic.num_partitions.filter(|_| is_automatic).unwrap_or(-1),
        replication_factor: topic.replication_factor.filter(|_| is_automatic).unwrap_or(-1),
        assignments: assignments
            .map(|(partition_index, broker_ids)| CreatableReplicaAssignment { partition_index, broker_ids })
            .collect(),
        configs: configs.map(|(name, value)| CreatableTopicConfig { name, value: Some(value) }).collect(),
    }
}
