//! Asks the coordinator before a transaction first writes to a partition (KIP-890; Kafka's `AddPartitionsToTxnManager`).

use std::collections::HashMap;
use std::time::Duration;

use millrace_client::net::ConnectionKind;
use millrace_coordinator::transactions::{
    EPOCH_BUMP_VERSION, Operation, Producer, Refusal, Reply, Request, group_by_topic,
};
use millrace_metadata::image::TRANSACTION_STATE_TOPIC;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use millrace_runtime::rate_limit::RateLimited;
use tokio::time::Instant;
use tracing::warn;

use super::shard::COMMIT_TIMEOUT;
use super::{Transactions, leader_of};

/// How long and how often temporary errors are retried here. A producer would pause for longer.
const RETRY_MAX: Duration = Duration::from_millis(500);
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

static REFUSALS: RateLimited = RateLimited::new(Duration::from_secs(10));

impl Transactions {
    /// Adds partitions to the producer's transaction, or only verifies that it has them. Returns the coordinator's error code for
    /// each partition, in the same order; `NETWORK_EXCEPTION` if it does not answer.
    pub(crate) async fn add_or_verify(
        &self,
        transactional_id: &str,
        producer_id: i64,
        producer_epoch: i16,
        partitions: &[(&str, i32)],
        verify_only: bool,
    ) -> Vec<ErrorCode> {
        if verify_only && !self.config.load().transactions.verifies_partitions {
            return vec![ErrorCode::NONE; partitions.len()];
        }
        let producer = Producer { id: producer_id, epoch: producer_epoch };
        let is_temporary = |code: &ErrorCode| match *code {
            // In the old protocol, this is a late batch of the transaction that is being ended.
            ErrorCode::CONCURRENT_TRANSACTIONS => !verify_only,
            ErrorCode::NOT_COORDINATOR
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::NETWORK_EXCEPTION
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => true,
            _ => false,
        };
        let deadline = Instant::now() + RETRY_MAX;
        loop {
            let codes = self.ask(transactional_id, producer, partitions, verify_only).await;
            let codes = codes.unwrap_or_else(|code| vec![code; partitions.len()]);
            if !codes.iter().any(is_temporary) || Instant::now() >= deadline {
                return codes;
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    /// The error code of one partition in the reply to an [`Operation::Add`] or [`Operation::Verify`].
    pub fn partition_error(reply: &Reply, topic: &str, index: i32) -> ErrorCode {
        match reply {
            Err(Refusal::NotAdded(missing)) if missing.get(topic).is_some_and(|it| it.contains(&index)) => {
                ErrorCode::TRANSACTION_ABORTABLE
            }
            Ok(_) | Err(Refusal::NotAdded(_)) => ErrorCode::NONE,
            Err(Refusal::Error(code)) => *code,
            Err(Refusal::NeedsProducerId | Refusal::OlderConnection) => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        }
    }

    async fn ask(
        &self,
        transactional_id: &str,
        producer: Producer,
        partitions: &[(&str, i32)],
        verify_only: bool,
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        let index = self.partition_of(transactional_id).ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        let leader =
            || leader_of(&self.metadata.load(), TRANSACTION_STATE_TOPIC, index).filter(|id| *id >= 0);
        let coordinator = leader().ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        if coordinator == self.config.load().node_id {
            let topics = group_by_topic(partitions.iter().copied());
            let operation = if verify_only {
                Operation::Verify { producer, partitions: topics }
            } else {
                Operation::Add { producer, partitions: topics, version: EPOCH_BUMP_VERSION }
            };
            let reply = self.handle(Request::new(transactional_id, operation)).await;
            return Ok(partitions
                .iter()
                .map(|&(topic, index)| Self::partition_error(&reply, topic, index))
                .collect());
        }
        tokio::select! {
            biased;
            codes = self.ask_broker(coordinator, transactional_id, producer, partitions, verify_only) => codes,
            () = self.metadata.wait_until(|| leader() != Some(coordinator)) => Err(ErrorCode::NOT_COORDINATOR),
        }
    }

    pub(super) async fn ask_broker(
        &self,
        coordinator: i32,
        transactional_id: &str,
        producer: Producer,
        partitions: &[(&str, i32)],
        verify_only: bool,
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        let topics = group_by_topic(partitions.iter().copied());
        let topics = topics.into_iter().map(|(name, indexes)| AddPartitionsToTxnTopic {
            name,
            partitions: indexes.into_iter().collect(),
        });
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: transactional_id.to_owned(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            verify_only,
            topics: topics.collect(),
        };
        let request = AddPartitionsToTxnRequest { transactions: vec![transaction], ..Default::default() };
        let address = self.peers.address(&self.metadata.load(), coordinator);
        let address = address.ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        // The request may wait for markers, so it must not share their connection.
        let response = self.peers.call(&address, ConnectionKind::Group, request, 2 * COMMIT_TIMEOUT).await;
        let response = response.map_err(|_| ErrorCode::NETWORK_EXCEPTION)?;
        match response.error_code {
            ErrorCode::NONE => {}
            // This broker lacks the permission, not the producer.
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
                if let Some(suppressed) = REFUSALS.admit() {
                    warn!(
                        suppressed,
                        "cannot verify transactions: broker {coordinator} denies this broker CLUSTER_ACTION"
                    );
                }
                return Err(ErrorCode::INVALID_TXN_STATE);
            }
            code => return Err(code),
        }
        let mut codes = HashMap::new();
        for topic in response.results_by_transaction.iter().flat_map(|result| &result.topic_results) {
            let results = topic.results_by_partition.iter();
            codes.extend(
                results.map(|it| ((topic.name.as_str(), it.partition_index), it.partition_error_code)),
            );
        }
        partitions
            .iter()
            .map(|partition| codes.get(partition).copied().ok_or(ErrorCode::NETWORK_EXCEPTION))
            .collect()
    }
}
