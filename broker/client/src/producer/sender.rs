//! The producer's background task (Kafka's `Sender`): sends ready batches to the partition leaders and
//! processes the responses. It owns the connections, the producer id and metadata updates.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use millrace_protocol::messages::init_producer_id::InitProducerIdRequest;
use millrace_protocol::messages::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceData,
};
use millrace_protocol::{ApiKey, ErrorCode};
use tokio::time::Instant;
use tracing::{debug, warn};

use super::accumulator::{Accumulator, Partition, Phase};
use super::batch::Batch;
use super::delivery::Written;
use super::queue::{BatchOutcome, Finished, ProducerIdAndEpoch};
use super::transaction::Transaction;
use crate::backoff::{Failures, RepeatedRequest, after, millis};
use crate::client::{Client, Target};
use crate::cluster::{ClusterView, TopicIds, TopicScope};
use crate::config::{Acks, BatchReport, ProducerConfig, RetryReport};
use crate::error::ClientError;
use crate::net::{Connection, ConnectionKind, RequestOptions};
use crate::topic_partition::{TopicPartition, by_partition, by_topic};

/// Maximum sleep of the task.
const IDLE: Duration = Duration::from_secs(60);

/// Approximate size of a partition in a request without its batch.
const PARTITION_BYTES: usize = 64;

/// The background task.
pub(super) struct Sender {
    client: Client,
    config: Arc<ProducerConfig>,
    accumulator: Arc<Accumulator>,
    /// Partitions with pending batches.
    active: Vec<Arc<Partition>>,
    brokers: HashMap<i32, Broker>,
    requests: FuturesUnordered<BoxFuture<'static, Completion>>,
    producer: Option<ProducerIdAndEpoch>,
    producer_id_request: RepeatedRequest,
    /// It has the producer id of a transactional producer.
    transaction: Option<Arc<Transaction>>,
    refresh: RepeatedRequest,
    refreshed_at: Instant,
}

/// Processes the result of a request.
type Completion = Box<dyn FnOnce(&mut Sender) + Send>;

/// A batch with its partition.
type Sent = (Arc<Partition>, Batch);

#[derive(Default)]
struct Broker {
    connection: Option<Arc<Connection>>,
    is_connecting: bool,
    /// After connection failures, and while the broker throttles this client.
    backoff: Failures,
}

/// The next request to a broker.
struct Draft {
    connection: Arc<Connection>,
    batches: Vec<Sent>,
    bytes: usize,
}

/// The result of checking all partitions once.
struct Round {
    now: Instant,
    /// Batches do not wait for more records.
    is_flushing: bool,
    drafts: HashMap<i32, Draft>,
    /// When to check again.
    wake_at: Instant,
}

impl Sender {
    pub(super) fn new(
        client: Client,
        config: Arc<ProducerConfig>,
        accumulator: Arc<Accumulator>,
        transaction: Option<Arc<Transaction>>,
    ) -> Self {
        Self {
            client,
            config,
            accumulator,
            active: Vec::new(),
            brokers: HashMap::new(),
            requests: FuturesUnordered::new(),
            producer: None,
            producer_id_request: RepeatedRequest::default(),
            transaction,
            refresh: RepeatedRequest::default(),
            refreshed_at: Instant::now(),
        }
    }

    /// Runs until the producer is closed and all records are delivered, or until it is aborted.
    pub(super) async fn run(mut self) {
        let mut views = self.client.cluster_changes();
        loop {
            if views.has_changed().unwrap_or(false) {
                let view = Arc::clone(&views.borrow_and_update());
                self.accumulator.update_leaders(&view);
            }
            // Read before the new partitions are taken, because records may be appended until the phase changes.
            let phase = self.accumulator.phase();
            let wake_at = self.send_ready_batches();
            if phase == Phase::Aborted || phase == Phase::Closing && self.active.is_empty() {
                break;
            }
            tokio::select! {
                Some(complete) = self.requests.next(), if !self.requests.is_empty() => complete(&mut self),
                () = self.accumulator.wake.notified() => {}
                // The start of the loop processes the change.
                _ = views.changed() => views.mark_changed(),
                () = tokio::time::sleep_until(wake_at) => {}
            }
            while let Some(Some(complete)) = self.requests.next().now_or_never() {
                complete(&mut self);
            }
        }
        let pending = self.accumulator.close();
        pending.into_iter().for_each(|batch| self.report((batch, Err(ClientError::Closed))));
    }

    /// Starts a request. `complete` processes its result.
    fn start<T: Send + 'static>(
        &mut self,
        request: impl Future<Output = T> + Send + 'static,
        complete: impl FnOnce(&mut Self, T) + Send + 'static,
    ) {
        let request = request.map(|result| -> Completion { Box::new(|sender| complete(sender, result)) });
        self.requests.push(request.boxed());
    }

    fn producer(&self) -> Option<ProducerIdAndEpoch> {
        self.transaction.as_ref().map_or(self.producer, |transaction| Some(transaction.producer()))
    }

    /// Sends everything that is ready. Returns when to check again.
    fn send_ready_batches(&mut self) -> Instant {
        let now = Instant::now();
        self.accumulator.take_new_partitions(&mut self.active);
        self.producer_id_request.is_needed |=
            self.config.idempotence && self.producer().is_none() && !self.active.is_empty();
        loop {
            let is_flushing = self.accumulator.is_flushing();
            let mut round = Round { now, is_flushing, drafts: HashMap::new(), wake_at: now + IDLE };
            let mut active = std::mem::take(&mut self.active);
            active.retain(|partition| self.take_batch(partition, &mut round));
            // Another partition is first in the next round, so that all are treated equally.
            let is_rotated = active.len() > 1;
            active.rotate_left(usize::from(is_rotated));
            self.active = active;
            if round.drafts.is_empty() {
                return round.wake_at.min(self.start_requests(now));
            }
            for (broker, draft) in round.drafts {
                self.send(broker, draft);
            }
        }
    }

    /// Adds the next batch of a partition to the request for its leader, if both are ready. Returns whether the
    /// partition has pending batches.
    fn take_batch(&mut self, partition: &Arc<Partition>, round: &mut Round) -> bool {
        let settings = self.accumulator.settings;
        let expired = partition.queue.lock().expire(&settings, round.now);
        expired.into_iter().for_each(|finished| self.report(finished));
        let mut queue = partition.queue.lock();
        // Under the lock, so that no record of the next transaction is dropped.
        if let Some(error) = self.transaction.as_ref().and_then(|transaction| transaction.failure()) {
            let dropped = queue.drain();
            queue.is_active = !queue.is_idle();
            let is_active = queue.is_active;
            drop(queue);
            dropped.into_iter().for_each(|batch| self.report((batch, Err(error.clone()))));
            return is_active;
        }
        queue.is_active = !queue.is_idle();
        let is_admitted = || self.transaction.as_ref().is_none_or(|it| it.admit(&partition.name));
        let is_admitted = queue.is_active && is_admitted();
        let mut wake_at = queue.expires_at(&settings).unwrap_or(round.wake_at);
        if let Some(ready_at) = queue.ready_at(&settings, round.is_flushing).filter(|_| is_admitted) {
            if ready_at > round.now {
                wake_at = wake_at.min(ready_at);
            } else if let Some((leader, connection)) = self.ready_leader(partition, round.now) {
                let bytes = queue.next_bytes();
                let bytes_before = round.drafts.get(&leader).map(|draft| draft.bytes);
                let bytes_max = self.config.batching.request_bytes_max;
                if bytes_before.is_some_and(|before| before + bytes > bytes_max) {
                    // It is sent in the next round.
                } else if let Some(batch) = queue.take(&settings, self.producer()) {
                    let new = || Draft { connection, batches: Vec::new(), bytes: 0 };
                    let draft = round.drafts.entry(leader).or_insert_with(new);
                    draft.bytes += bytes;
                    draft.batches.push((Arc::clone(partition), batch));
                } else {
                    self.producer_id_request.is_needed = true;
                }
            }
        }
        round.wake_at = round.wake_at.min(wake_at);
        queue.is_active
    }

    /// The leader of a partition with its connection, if a request can be sent to it now. Otherwise starts what
    /// is missing.
    fn ready_leader(&mut self, partition: &Partition, now: Instant) -> Option<(i32, Arc<Connection>)> {
        let Some(leader) = partition.leader() else {
            self.refresh.is_needed = true;
            return None;
        };
        let broker = self.brokers.entry(leader).or_default();
        if broker.is_connecting || broker.backoff.retry_at(now).is_some() {
            return None;
        }
        match &broker.connection {
            Some(connection) if !connection.is_closed() => {
                connection.is_ready().then(|| (leader, Arc::clone(connection)))
            }
            _ => {
                (broker.connection, broker.is_connecting) = (None, true);
                let client = self.client.clone();
                let connect =
                    async move { client.connection(&Target::Broker(leader), ConnectionKind::Produce).await };
                self.start(connect, move |sender, result| sender.handle_connection(leader, result));
                None
            }
        }
    }

    fn handle_connection(&mut self, id: i32, result: Result<Arc<Connection>, ClientError>) {
        let broker = self.brokers.entry(id).or_default();
        broker.is_connecting = false;
        match result {
            Ok(connection) => {
                broker.connection = Some(connection);
                broker.backoff.clear();
            }
            Err(error) => {
                debug!(broker = id, %error, "cannot connect");
                broker.backoff.add(self.config.client.retry);
                if error.is_retriable() {
                    self.refresh.is_needed = true;
                } else {
                    self.fail_pending(&error, |partition| partition.leader() == Some(id));
                }
            }
        }
    }

    /// Encodes the batches and sends them.
    fn send(&mut self, id: i32, draft: Draft) {
        let mut batches = Vec::with_capacity(draft.batches.len());
        let mut sent: Vec<Sent> = Vec::with_capacity(draft.batches.len());
        for (partition, mut batch) in draft.batches {
            match batch.encode() {
                Ok(bytes) => {
                    batches.push((partition.name.clone(), bytes));
                    sent.push((partition, batch));
                }
                Err(error) => {
                    let error = ClientError::Records { partition: partition.name.clone(), error };
                    self.handle_outcome(id, partition, batch, BatchOutcome::Failed(error));
                }
            }
        }
        if sent.is_empty() {
            return;
        }
        let (cluster, mut ids) = (self.client.cluster(), TopicIds::default());
        let size_hint = batches.iter().map(|(_, bytes)| PARTITION_BYTES + bytes.len()).sum::<usize>();
        let entry = |index, bytes| PartitionProduceData { index, records: Some(bytes) };
        let topics = by_topic(batches.iter().map(|(name, bytes)| (name, bytes.clone())), entry).into_iter();
        let topics = topics.map(|(name, partition_data)| TopicProduceData {
            topic_id: ids.id(&cluster, &name),
            name,
            partition_data,
        });
        let timeout = self.config.client.timeouts.request;
        let request = ProduceRequest {
            transactional_id: self.transaction.as_ref().map(|transaction| transaction.id.clone()),
            acks: self.config.acks.code(),
            timeout_ms: millis(timeout),
            topic_data: topics.collect(),
        };
        let version_max = self.transaction.as_ref().map_or(i16::MAX, |it| it.produce_version_max());
        let options = RequestOptions {
            version_max: ids.version_max().min(version_max),
            size_hint: size_hint + 256,
            has_response: self.config.acks != Acks::None,
            ..RequestOptions::with_timeout(timeout)
        };
        let response = draft.connection.start(options, |_| request);
        self.start(response, move |sender, result| sender.handle_produce_response(id, sent, &ids, result));
    }

    fn handle_produce_response(
        &mut self,
        id: i32,
        sent: Vec<Sent>,
        ids: &TopicIds,
        result: Result<ProduceResponse, ClientError>,
    ) {
        let response = match result {
            Ok(response) => response,
            Err(error) => {
                for (partition, batch) in sent {
                    let is_retriable = error.is_retriable();
                    let outcome = if is_retriable { BatchOutcome::Retry } else { BatchOutcome::Failed };
                    self.handle_outcome(id, partition, batch, outcome(error.clone()));
                }
                return;
            }
        };
        if let Ok(throttle_ms @ 1..) = u64::try_from(response.throttle_time_ms)
            && let Some(broker) = self.brokers.get_mut(&id)
        {
            broker.backoff.delay(Duration::from_millis(throttle_ms));
        }
        let topics = response.responses.into_iter();
        let topics = topics
            .filter_map(|topic| Some((ids.name(topic.name, topic.topic_id)?, topic.partition_responses)));
        let results = by_partition(topics, |partition| (partition.index, partition));
        let mut results: HashMap<TopicPartition, PartitionProduceResponse> = results.into_iter().collect();
        for (partition, mut batch) in sent {
            let outcome = match results.remove(&partition.name) {
                Some(result) => {
                    let invalid = result.record_errors.first();
                    batch.invalid_index = invalid.and_then(|record| record.batch_index.try_into().ok());
                    outcome(&partition.name, result)
                }
                None if self.config.acks == Acks::None => BatchOutcome::Written(Written::UNKNOWN_OFFSET),
                None => BatchOutcome::Retry(ClientError::Unknown {
                    what: format!("{} in the response to Produce", partition.name),
                }),
            };
            self.handle_outcome(id, partition, batch, outcome);
        }
    }

    fn handle_outcome(
        &mut self,
        broker: i32,
        partition: Arc<Partition>,
        batch: Batch,
        outcome: BatchOutcome,
    ) {
        let retry_error = match &outcome {
            BatchOutcome::Retry(error) | BatchOutcome::OutOfSequence(error) => Some(error.clone()),
            _ => None,
        };
        // The partition may have another leader.
        self.refresh.is_needed |= retry_error.as_ref().is_some_and(ClientError::is_retriable);
        let finished = partition.queue.lock().handle_outcome(batch, outcome, &self.accumulator.settings);
        if let Some(finished) = finished {
            self.report(finished);
        } else if let Some(error) = &retry_error {
            debug!(partition = %partition.name, %error, "retrying a batch");
            if let Some(callback) = &self.config.on_retry {
                (callback.0)(&RetryReport { broker, error });
            }
        }
    }

    /// Reports the result of a batch to the callback and to all waiting callers.
    fn report(&self, (mut batch, result): Finished) {
        if let Some(callback) = &self.config.on_batch {
            (callback.0)(&BatchReport {
                partition: &batch.result.partition,
                record_count: batch.count,
                batch_bytes: batch.size_bytes(),
                append_times: &batch.append_times,
                tags: &batch.tags,
                invalid_index: batch.invalid_index,
                finished_at: std::time::Instant::now(),
                result: result.clone().map(|written| written.base_offset),
            });
        }
        if let Some(transaction) = &self.transaction {
            transaction.finish(batch.count, result.as_ref().err());
            if result.is_err() {
                // The next round drops the batches of all partitions.
                self.accumulator.wake.notify_one();
            }
        }
        batch.finish(result);
    }

    /// Fails the batches of these partitions that are not in flight, after a non-retriable error.
    fn fail_pending(&mut self, error: &ClientError, is_affected: impl Fn(&Partition) -> bool) {
        warn!(%error, "the producer cannot send");
        for partition in self.active.iter().filter(|partition| is_affected(partition)) {
            let waiting = partition.queue.lock().drain();
            waiting.into_iter().for_each(|batch| self.report((batch, Err(error.clone()))));
        }
    }

    /// Starts metadata and producer id requests if they are needed. Returns when to check again.
    fn start_requests(&mut self, now: Instant) -> Instant {
        if self.producer_id_request.start(now) {
            self.start(request_producer_id(self.client.clone()), Self::handle_producer_id);
        }
        if let Some(request) = self.transaction.as_ref().and_then(Transaction::add_partitions) {
            self.start(request, |_, ()| {});
        }
        let max_age = self.config.client.timeouts.metadata_max_age;
        self.refresh.is_needed |= after(self.refreshed_at, max_age) <= now;
        if self.refresh.start(now) {
            self.refreshed_at = now;
            let topics = self.accumulator.topics_in_use(self.config.metadata_max_idle);
            self.client.retain_topics(|name| topics.iter().any(|topic| topic == name));
            let scope = if topics.is_empty() { TopicScope::None } else { TopicScope::Named(topics) };
            let client = self.client.clone();
            self.start(async move { client.refresh(scope, true).await }, Self::handle_metadata);
        }
        let brokers = self.brokers.values().filter_map(|broker| broker.backoff.retry_at(now));
        let requests =
            [self.producer_id_request.next_at(now), self.refresh.next_at(now)].into_iter().flatten();
        // If the metadata is too old already, an update is running or waits for its backoff.
        let expires_at = Some(after(self.refreshed_at, max_age)).filter(|at| *at > now);
        brokers.chain(requests).chain(expires_at).fold(now + IDLE, Instant::min)
    }

    fn handle_metadata(&mut self, result: Result<Arc<ClusterView>, ClientError>) {
        self.refresh.finish(self.config.client.retry);
        if let Err(error) = result {
            debug!(%error, "metadata update failed");
            self.refresh.is_needed |= error.is_retriable();
        }
    }

    fn handle_producer_id(&mut self, result: Result<ProducerIdAndEpoch, ClientError>) {
        self.producer_id_request.finish(self.config.client.retry);
        match result {
            Ok(producer) => self.producer = Some(producer),
            Err(error) if error.is_retriable() => {
                debug!(%error, "cannot get a producer id yet");
                self.producer_id_request.is_needed = true;
            }
            Err(error) => self.fail_pending(&error, |_| true),
        }
    }
}

/// Requests a producer id.
async fn request_producer_id(client: Client) -> Result<ProducerIdAndEpoch, ClientError> {
    let request = InitProducerIdRequest { transaction_timeout_ms: i32::MAX, ..Default::default() };
    let response = client.call_once(&client.call(Target::Any), |_| request).await?;
    ClientError::check(ApiKey::InitProducerId, response.error_code, "a producer id")?;
    Ok(ProducerIdAndEpoch { id: response.producer_id, epoch: response.producer_epoch })
}

/// For invalid records, the message of the partition is a Java list of the messages of its records, so the first of these is used.
pub(crate) fn error_message(response: &PartitionProduceResponse) -> Option<String> {
    let of_record = response.record_errors.iter().find_map(|record| record.batch_index_error_message.clone());
    let of_partition = response.error_message.clone();
    if response.error_code == ErrorCode::INVALID_RECORD {
        of_record.or(of_partition)
    } else {
        of_partition.or(of_record)
    }
}

fn outcome(partition: &TopicPartition, response: PartitionProduceResponse) -> BatchOutcome {
    let code = response.error_code;
    let message = error_message(&response);
    let Err(error) = ClientError::check_with(ApiKey::Produce, code, message, partition.to_string()) else {
        let append_time_ms = Some(response.log_append_time_ms).filter(|time| *time >= 0);
        return BatchOutcome::Written(Written { base_offset: response.base_offset, append_time_ms });
    };
    match code {
        // An earlier attempt was written. The broker does not remember its offset any more.
        ErrorCode::DUPLICATE_SEQUENCE_NUMBER => BatchOutcome::Written(Written::UNKNOWN_OFFSET),
        ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER | ErrorCode::UNKNOWN_PRODUCER_ID => {
            BatchOutcome::OutOfSequence(error)
        }
        ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE => BatchOutcome::TooLarge(error),
        code if code.is_retriable() => BatchOutcome::Retry(error),
        _ => BatchOutcome::Failed(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_codes_decide_about_retries() {
        let outcome_of = |error_code: ErrorCode| {
            let response = PartitionProduceResponse { error_code, ..Default::default() };
            outcome(&TopicPartition::new("t", 0), response)
        };
        let duplicate = outcome_of(ErrorCode::DUPLICATE_SEQUENCE_NUMBER);
        assert!(matches!(duplicate, BatchOutcome::Written(Written::UNKNOWN_OFFSET)));
        assert!(matches!(outcome_of(ErrorCode::UNKNOWN_PRODUCER_ID), BatchOutcome::OutOfSequence(_)));
        assert!(matches!(outcome_of(ErrorCode::MESSAGE_TOO_LARGE), BatchOutcome::TooLarge(_)));
        let unreplicated = outcome_of(ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND);
        assert!(matches!(unreplicated, BatchOutcome::Retry(_)));
        assert!(matches!(outcome_of(ErrorCode::INVALID_RECORD), BatchOutcome::Failed(_)));
    }
}
