//! Finds out which transaction blocks the `read_committed` consumers of a partition, and since when.

use std::collections::{BTreeSet, HashMap};

use millrace_protocol::ErrorCode;
use millrace_protocol::records::is_retired_producer;

use super::transactions::{ActiveProducer, ListTransactionsOptions, TransactionDescription};
use super::types::{OffsetSpec, ResultsByKey};
use super::{Admin, in_request_order};
use crate::error::ClientError;
use crate::topic_partition::{IsolationLevel, TopicPartition};

/// A transaction that has records in a partition, but no marker yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The partition.
    pub partition: TopicPartition,
    /// The producer as the partition knows it.
    pub producer: ActiveProducer,
    /// The offset of its first record. Consumers with `read_committed` cannot pass it.
    pub first_offset: i64,
    /// The high watermark of the partition.
    pub end_offset: i64,
    /// When it started, in milliseconds since 1970: by its coordinator, or else by its first record.
    pub since_ms: i64,
    /// `None` if no coordinator knows the producer, or if the coordinators did not respond.
    pub transactional_id: Option<String>,
    /// The timeout after which its coordinator aborts it; `None` if no coordinator is known to have it.
    pub timeout_ms: Option<i32>,
    /// All coordinators have responded, and none will end it. A transaction whose id the user may not describe
    /// looks the same, so check its age as well.
    pub is_hanging: bool,
}

impl OpenTransaction {
    /// Whether a mirror has copied it, so that a coordinator of another cluster ends it.
    #[must_use]
    pub fn is_mirrored(&self) -> bool {
        self.transactional_id.is_none() && is_retired_producer(self.producer.producer_id)
    }
}

impl Admin {
    /// The open transactions of each partition, ordered by first offset. The first one blocks the consumers.
    ///
    /// Without open transactions this costs two ListOffsets requests for each leader. Each step has the time
    /// limit of a call, so that a failed broker does not hide the transactions on the others.
    pub async fn open_transactions(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> ResultsByKey<TopicPartition, Vec<OpenTransaction>> {
        let mut results = HashMap::new();
        // In this order, a last stable offset below the end offset proves that a transaction was open.
        let ends = self.latest(partitions.clone(), IsolationLevel::ReadUncommitted, &mut results).await;
        let stable =
            self.latest(ends.keys().cloned().collect(), IsolationLevel::ReadCommitted, &mut results).await;
        let blocked = stable.into_iter().filter(|(partition, offset)| *offset < ends[partition]);
        let mut open = Vec::new();
        for (partition, producers) in self.describe_producers(blocked.map(|it| it.0).collect(), None).await {
            let producers = producers.unwrap_or_else(|error| {
                results.insert(partition.clone(), Err(error));
                Vec::new()
            });
            open.extend(producers.into_iter().filter_map(|producer| {
                Some(OpenTransaction {
                    partition: partition.clone(),
                    producer,
                    first_offset: producer.transaction_start_offset?,
                    end_offset: ends[&partition],
                    since_ms: producer.last_timestamp_ms,
                    transactional_id: None,
                    timeout_ms: None,
                    is_hanging: false,
                })
            }));
        }
        if !open.is_empty() {
            self.add_coordinator_states(&mut open).await;
            self.add_first_timestamps(&mut open).await;
        }
        open.sort_unstable_by_key(|transaction| transaction.first_offset);
        for transaction in open {
            if let Some(Ok(transactions)) = results.get_mut(&transaction.partition) {
                transactions.push(transaction);
            }
        }
        in_request_order(partitions, results)
    }

    /// The latest offsets. Each partition gets its error or an empty list in `results`.
    async fn latest(
        &self,
        partitions: Vec<TopicPartition>,
        isolation: IsolationLevel,
        results: &mut HashMap<TopicPartition, Result<Vec<OpenTransaction>, ClientError>>,
    ) -> HashMap<TopicPartition, i64> {
        let specs = partitions.iter().map(|partition| (partition.clone(), OffsetSpec::Latest)).collect();
        let all_failed =
            |error: ClientError| partitions.into_iter().map(|it| (it, Err(error.clone()))).collect();
        let mut offsets = HashMap::new();
        for (partition, listed) in self.list_offsets(specs, isolation).await.unwrap_or_else(all_failed) {
            offsets.extend(listed.as_ref().ok().map(|listed| (partition.clone(), listed.offset)));
            results.insert(partition, listed.map(|_| Vec::new()));
        }
        offsets
    }

    /// Adds what the coordinators know, and removes the transactions that have ended in the meantime.
    async fn add_coordinator_states(&self, open: &mut Vec<OpenTransaction>) {
        let producer_ids: BTreeSet<i64> = open.iter().map(|it| it.producer.producer_id).collect();
        let options =
            ListTransactionsOptions { producer_ids: Vec::from_iter(producer_ids), ..Default::default() };
        let Ok(listings) = self.list_transactions(options).await else { return };
        let ids: HashMap<i64, String> =
            listings.into_iter().map(|it| (it.producer_id, it.transactional_id)).collect();
        let described: HashMap<String, Result<TransactionDescription, ClientError>> =
            HashMap::from_iter(self.describe_transactions(ids.values().cloned().collect()).await);
        for transaction in open.iter_mut() {
            transaction.transactional_id = ids.get(&transaction.producer.producer_id).cloned();
            match transaction.transactional_id.as_ref().and_then(|id| described.get(id)) {
                Some(Ok(state)) if state.partitions.contains(&transaction.partition) => {
                    transaction.since_ms = state.start_ms.unwrap_or(transaction.since_ms);
                    transaction.timeout_ms = Some(state.timeout_ms);
                }
                Some(Err(error)) if error.code() != Some(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND) => {}
                _ => transaction.is_hanging = !transaction.is_mirrored(),
            }
        }
        // A coordinator drops a partition after its marker is written. So only a transaction that is still open now hangs.
        let suspects: BTreeSet<_> =
            open.iter().filter(|it| it.is_hanging).map(|it| it.partition.clone()).collect();
        let producers: HashMap<_, _> =
            HashMap::from_iter(self.describe_producers(Vec::from_iter(suspects), None).await);
        open.retain_mut(|transaction| match producers.get(&transaction.partition) {
            Some(Ok(now)) => {
                now.iter().any(|it| it.transaction_start_offset == Some(transaction.first_offset))
            }
            _ => {
                transaction.is_hanging = false;
                true
            }
        });
    }

    /// Dates the transactions without a coordinator by their first record.
    async fn add_first_timestamps(&self, open: &mut [OpenTransaction]) {
        let undated: Vec<_> = open.iter_mut().filter(|it| it.timeout_ms.is_none()).collect();
        let offsets = undated.iter().map(|it| (it.partition.clone(), it.first_offset)).collect();
        for (transaction, (_, timestamp)) in undated.into_iter().zip(self.record_timestamps(offsets).await) {
            if let Ok(Some(timestamp_ms @ 0..)) = timestamp {
                transaction.since_ms = timestamp_ms;
            }
        }
    }
}
