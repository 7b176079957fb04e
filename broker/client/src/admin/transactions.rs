//! Transactions and the producers of partitions: list, describe, abort (KIP-664).

use std::time::Duration;

use futures_util::future::join_all;
use millrace_protocol::messages::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, TopicRequest,
};
use millrace_protocol::messages::describe_transactions::DescribeTransactionsRequest;
use millrace_protocol::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use millrace_protocol::messages::list_transactions::{ListTransactionsRequest, ListTransactionsResponse};
use millrace_protocol::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use millrace_protocol::{ApiKey, ErrorCode, Request};

use super::offsets::partition_results;
use super::types::ResultsByKey;
use super::{Admin, is_wrong_broker, missing_result};
use crate::client::{CoordinatorType, Target};
use crate::cluster::TopicScope;
use crate::error::ClientError;
use crate::topic_partition::{TopicPartition, by_partition, by_topic};

/// Filters for transactions. Empty lists mean all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListTransactionsOptions {
    /// States by Kafka's name (`Ongoing`, `CompleteCommit` ...).
    pub states: Vec<String>,
    /// Producer ids.
    pub producer_ids: Vec<i64>,
    /// Only transactions that have run for longer (KIP-994).
    pub longer_than: Option<Duration>,
    /// A regular expression for the whole transactional id (KIP-1152).
    pub pattern: Option<String>,
}

/// A transactional id in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionListing {
    /// The transactional id.
    pub transactional_id: String,
    /// The id of the broker that coordinates it.
    pub coordinator: i32,
    /// Its current producer id.
    pub producer_id: i64,
    /// The state of its last transaction by Kafka's name.
    pub state: String,
}

/// A transactional id with its last transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionDescription {
    /// The transactional id.
    pub transactional_id: String,
    /// The id of the broker that coordinates it.
    pub coordinator: i32,
    /// The state by Kafka's name.
    pub state: String,
    /// The current producer id.
    pub producer_id: i64,
    /// The current producer epoch.
    pub producer_epoch: i16,
    /// The producer's `transaction.timeout.ms`.
    pub timeout_ms: i32,
    /// When the transaction started, in milliseconds since 1970.
    pub start_ms: Option<i64>,
    /// The partitions that wait for a marker.
    pub partitions: Vec<TopicPartition>,
}

/// A producer that has written to a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ActiveProducer {
    /// Its id.
    pub producer_id: i64,
    /// Its epoch.
    pub producer_epoch: i16,
    /// The sequence number of its last record; -1 if there is none.
    pub last_sequence: i32,
    /// The timestamp of its last batch, in milliseconds since 1970.
    pub last_timestamp_ms: i64,
    /// The epoch of the coordinator that wrote its last marker; -1 if there is none.
    pub coordinator_epoch: i32,
    /// The first offset of its open transaction.
    pub transaction_start_offset: Option<i64>,
}

impl Admin {
    /// The transactional ids of all brokers, sorted. Brokers leave out those that the user may not describe.
    ///
    /// # Errors
    /// If a broker fails, or does not support a filter.
    pub async fn list_transactions(
        &self,
        options: ListTransactionsOptions,
    ) -> Result<Vec<TransactionListing>, ClientError> {
        let call = self.with_deadline();
        let cluster = call.metadata(TopicScope::None).await?;
        let request = ListTransactionsRequest {
            state_filters: options.states,
            producer_id_filters: options.producer_ids,
            duration_filter: options
                .longer_than
                .map_or(-1, |it| it.as_millis().try_into().unwrap_or(i64::MAX)),
            transactional_id_pattern: options.pattern.filter(|pattern| !pattern.is_empty()),
        };
        let requests = cluster.brokers.keys().map(async |broker| {
            let read = |response: ListTransactionsResponse| {
                ClientError::check(
                    ApiKey::ListTransactions,
                    response.error_code,
                    format!("broker {broker}"),
                )?;
                let listings = response.transaction_states.into_iter().map(|it| TransactionListing {
                    transactional_id: it.transactional_id,
                    coordinator: *broker,
                    producer_id: it.producer_id,
                    state: it.transaction_state,
                });
                Ok(listings.collect::<Vec<_>>())
            };
            call.send(Target::Broker(*broker), |_| request.clone(), read).await
        });
        let mut listings = Vec::new();
        for response in join_all(requests).await {
            listings.extend(response?);
        }
        listings.sort_unstable_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
        Ok(listings)
    }

    /// The last transaction of each transactional id. An unknown id has the error TRANSACTIONAL_ID_NOT_FOUND.
    pub async fn describe_transactions(
        &self,
        ids: Vec<String>,
    ) -> ResultsByKey<String, TransactionDescription> {
        let kind = CoordinatorType::Transaction;
        let build_request = |ids: &[(String, ())], _| DescribeTransactionsRequest {
            transactional_ids: ids.iter().map(|(id, ())| id.clone()).collect(),
        };
        self.send_to_coordinators(kind, ids, 0, build_request, |coordinator, response| {
            let results = response.transaction_states.into_iter().map(|it| {
                let id = it.transactional_id;
                let checked =
                    ClientError::check(ApiKey::DescribeTransactions, it.error_code, kind.subject(&id));
                let topics = it.topics.into_iter().map(|topic| (topic.topic, topic.partitions));
                let partitions = by_partition(topics, |number| (number, ())).into_iter();
                let mut partitions: Vec<_> = partitions.map(|(partition, ())| partition).collect();
                partitions.sort_unstable();
                let description = TransactionDescription {
                    transactional_id: id.clone(),
                    coordinator,
                    state: it.transaction_state,
                    producer_id: it.producer_id,
                    producer_epoch: it.producer_epoch,
                    timeout_ms: it.transaction_timeout_ms,
                    start_ms: Some(it.transaction_start_time_ms).filter(|start| *start >= 0),
                    partitions,
                };
                (id, checked.map(|()| description))
            });
            results.collect()
        })
        .await
    }

    /// The producers of partitions by id, as the replica on `broker` knows them, or else the leader.
    pub async fn describe_producers(
        &self,
        partitions: Vec<TopicPartition>,
        broker: Option<i32>,
    ) -> ResultsByKey<TopicPartition, Vec<ActiveProducer>> {
        let build_request = |partitions: &[(TopicPartition, ())], _| {
            let topics = by_topic(partitions.iter().map(|(name, ())| (name, ())), |number, ()| number);
            let topic = |(name, partition_indexes)| TopicRequest { name, partition_indexes };
            DescribeProducersRequest { topics: topics.into_iter().map(topic).collect() }
        };
        let read = |response: DescribeProducersResponse| {
            let topics = response.topics.into_iter().map(|topic| (topic.name, topic.partitions));
            partition_results(ApiKey::DescribeProducers, topics, active_producers)
        };
        let partitions: Vec<_> = partitions.into_iter().map(|partition| (partition, ())).collect();
        let Some(broker) = broker else {
            return self.send_to_leaders(partitions, 0, build_request, read).await;
        };
        // A broker without the replica is not asked again.
        let (call, mut results) = (self.with_deadline(), Vec::new());
        for partitions in partitions.chunks(super::ITEMS_PER_REQUEST) {
            let build_request = |version| build_request(partitions, version);
            match call.send(Target::Broker(broker), build_request, |response| Ok(read(response))).await {
                Ok(described) => results.extend(described),
                Err(error) => {
                    results.extend(partitions.iter().map(|(name, ())| (name.clone(), Err(error.clone()))))
                }
            }
        }
        super::in_request_order(partitions.into_iter().map(|(name, ())| name), results.into_iter().collect())
    }

    /// Writes an abort marker for the id and epoch of a producer to one partition, without its coordinator.
    /// This is for hanging transactions only: another transaction could still commit in its other partitions.
    ///
    /// # Errors
    /// If the leader is unreachable, or rejects the marker because the producer or the coordinator has a newer epoch.
    pub async fn abort_transaction(
        &self,
        partition: &TopicPartition,
        producer_id: i64,
        producer_epoch: i16,
        coordinator_epoch: i32,
    ) -> Result<(), ClientError> {
        let topic = WritableTxnMarkerTopic {
            name: partition.topic.to_string(),
            partition_indexes: vec![partition.partition],
        };
        let marker = WritableTxnMarker {
            producer_id,
            producer_epoch,
            transaction_result: false,
            topics: vec![topic],
            coordinator_epoch: coordinator_epoch.max(0),
            ..Default::default()
        };
        let build_request = |_| WriteTxnMarkersRequest { markers: vec![marker.clone()] };
        self.send(Target::Leader(partition.clone()), build_request, |response| {
            let topics = response.markers.into_iter().flat_map(|marker| marker.topics);
            let result = topics.flat_map(|topic| topic.partitions).next();
            result.map_or_else(missing_result, |result| {
                ClientError::check(ApiKey::WriteTxnMarkers, result.error_code, partition.to_string())
            })
        })
        .await
    }

    /// Aborts the open transaction of a transactional id in all its partitions, and fences its producer.
    ///
    /// # Errors
    /// If the coordinator is unreachable, or the user may not write with this id.
    pub async fn fence_producer(&self, transactional_id: &str) -> Result<(), ClientError> {
        self.init_transactional_id(transactional_id, self.timeout_ms(), (-1, -1)).await.map(drop)
    }

    /// A new producer id and epoch for a transactional id. With the `current` ones of a producer, the request fails
    /// if the producer is fenced (KIP-360); with -1 it fences.
    pub(crate) async fn init_transactional_id(
        &self,
        id: &str,
        transaction_timeout_ms: i32,
        current: (i64, i16),
    ) -> Result<(i64, i16), ClientError> {
        let request = InitProducerIdRequest {
            transactional_id: Some(id.to_owned()),
            transaction_timeout_ms,
            producer_id: current.0,
            producer_epoch: current.1,
        };
        let read = |response: InitProducerIdResponse| {
            (response.error_code, (response.producer_id, response.producer_epoch))
        };
        self.send_for_transaction(CoordinatorType::Transaction, id, i16::MAX, request, read).await
    }

    /// Sends a request of a transactional producer to a coordinator. Retries all retriable errors, also while the
    /// previous transaction is ending.
    pub(crate) async fn send_for_transaction<R: Request + Clone, T>(
        &self,
        kind: CoordinatorType,
        key: &str,
        version_max: i16,
        request: R,
        read: impl Fn(R::Response) -> (ErrorCode, T),
    ) -> Result<T, ClientError> {
        let mut retry = self.retry(R::API_KEY.name());
        loop {
            let attempt = async {
                let mut call = self.client.call(Target::Broker(self.client.coordinator(kind, key).await?));
                call.options.version_max = version_max;
                let (code, value) = read(self.client.call_once(&call, |_| request.clone()).await?);
                ClientError::check(R::API_KEY, code, kind.subject(key)).map(|()| value)
            };
            match retry.attempt(attempt).await? {
                Err(error) if error.is_retriable() => {
                    if is_wrong_broker(&error) {
                        self.client.forget_coordinator(kind, key);
                    }
                    retry.after(error).await?;
                }
                done => return done,
            }
        }
    }
}

fn active_producers(partition: PartitionResponse) -> (i32, ErrorCode, Vec<ActiveProducer>) {
    let producers = partition.active_producers.into_iter().map(|it| ActiveProducer {
        producer_id: it.producer_id,
        producer_epoch: i16::try_from(it.producer_epoch).unwrap_or(-1),
        last_sequence: it.last_sequence,
        last_timestamp_ms: it.last_timestamp,
        coordinator_epoch: it.coordinator_epoch,
        transaction_start_offset: Some(it.current_txn_start_offset).filter(|offset| *offset >= 0),
    });
    let mut producers: Vec<_> = producers.collect();
    producers.sort_unstable_by_key(|producer| producer.producer_id);
    (partition.partition_index, partition.error_code, producers)
}
