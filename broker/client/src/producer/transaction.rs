//! The state of a transactional producer that its caller and its background task share.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
};
use tokio::sync::watch;

use super::queue::ProducerIdAndEpoch;
use crate::admin::Admin;
use crate::client::CoordinatorType;
use crate::error::ClientError;
use crate::topic_partition::{TopicPartition, by_topic};

/// The last version of Produce that does not add its partitions to the transaction (KIP-890).
const LAST_PRODUCE_OF_VERSION_1: i16 = 11;
/// The last version of AddPartitionsToTxn for clients.
const LAST_ADD_PARTITIONS: i16 = 3;

/// The current transaction of a transactional id.
#[derive(Debug)]
pub(super) struct Transaction {
    pub(super) id: String,
    /// `transaction.version` is at least 2: brokers add the partitions, and each transaction has its own epoch.
    pub(super) is_version_2: bool,
    pub(super) admin: Admin,
    pub(super) state: watch::Sender<State>,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) producer: ProducerIdAndEpoch,
    /// The number of records that are delivered or have failed.
    pub(super) finished: usize,
    /// The first error. After it, no batch is sent and the transaction cannot commit.
    pub(super) failure: Option<ClientError>,
    /// Partitions that the coordinator has added; only in version 1, like the next two fields.
    pub(super) added: BTreeSet<TopicPartition>,
    /// Partitions whose batches wait until they are added.
    waiting: BTreeSet<TopicPartition>,
    /// AddPartitionsToTxn is in flight.
    pub(super) is_adding: bool,
}

impl State {
    /// The state before a transaction.
    pub(super) fn new((id, epoch): (i64, i16)) -> Self {
        Self {
            producer: ProducerIdAndEpoch { id, epoch },
            finished: 0,
            failure: None,
            added: BTreeSet::new(),
            waiting: BTreeSet::new(),
            is_adding: false,
        }
    }
}

impl Transaction {
    pub(super) fn producer(&self) -> ProducerIdAndEpoch {
        self.state.borrow().producer
    }

    pub(super) fn failure(&self) -> Option<ClientError> {
        self.state.borrow().failure.clone()
    }

    pub(super) fn fail(&self, error: &ClientError) {
        self.finish(0, Some(error));
    }

    /// Counts the records of a finished batch.
    pub(super) fn finish(&self, records: usize, error: Option<&ClientError>) {
        self.state.send_modify(|state| {
            state.finished += records;
            state.failure = state.failure.take().or_else(|| error.cloned());
        });
    }

    pub(super) fn produce_version_max(&self) -> i16 {
        if self.is_version_2 { i16::MAX } else { LAST_PRODUCE_OF_VERSION_1 }
    }

    /// Whether batches can be sent to the partition. If not, [`Transaction::add_partitions`] adds it.
    pub(super) fn admit(&self, partition: &TopicPartition) -> bool {
        let is_added = self.is_version_2 || self.state.borrow().added.contains(partition);
        if !is_added {
            self.state.send_if_modified(|state| state.waiting.insert(partition.clone()));
        }
        is_added
    }

    /// The request that adds the waiting partitions, if there are any and no other request is in flight.
    pub(super) fn add_partitions(self: &Arc<Self>) -> Option<impl Future<Output = ()> + Send + use<>> {
        let mut partitions = BTreeSet::new();
        let is_needed = self.state.send_if_modified(|state| {
            let is_needed = !state.is_adding && state.failure.is_none() && !state.waiting.is_empty();
            if is_needed {
                (state.is_adding, partitions) = (true, state.waiting.clone());
            }
            is_needed
        });
        let this = Arc::clone(self);
        is_needed.then_some(async move {
            let result = this.send_partitions(&partitions).await;
            this.state.send_modify(|state| {
                state.is_adding = false;
                state.waiting.retain(|partition| !partitions.contains(partition));
                match result {
                    Ok(()) => state.added.extend(partitions),
                    Err(error) => state.failure = state.failure.take().or(Some(error)),
                }
            });
        })
    }

    async fn send_partitions(&self, partitions: &BTreeSet<TopicPartition>) -> Result<(), ClientError> {
        let topics = by_topic(partitions.iter().map(|name| (name, ())), |number, ()| number);
        let topic = |(name, partitions)| AddPartitionsToTxnTopic { name, partitions };
        let producer = self.producer();
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: producer.id,
            v3_and_below_producer_epoch: producer.epoch,
            v3_and_below_topics: topics.into_iter().map(topic).collect(),
            transactions: Vec::new(),
        };
        let read = |response: AddPartitionsToTxnResponse| {
            let topics = response.results_by_topic_v3_and_below.into_iter();
            (cause(topics.flat_map(|it| it.results_by_partition).map(|it| it.partition_error_code)), ())
        };
        let kind = CoordinatorType::Transaction;
        self.admin.send_for_transaction(kind, &self.id, LAST_ADD_PARTITIONS, request, read).await
    }
}

/// The error that decides about a request for several partitions: a final one before a retriable one.
pub(super) fn cause(codes: impl Iterator<Item = ErrorCode>) -> ErrorCode {
    let errors = codes.filter(|code| code.is_err());
    let cause = errors.min_by_key(|code| (*code == ErrorCode::OPERATION_NOT_ATTEMPTED, code.is_retriable()));
    cause.unwrap_or(ErrorCode::NONE)
}
