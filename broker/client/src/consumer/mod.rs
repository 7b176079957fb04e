//! The consumer: manual assignment or group management, with prefetching. Its event loop runs during the
//! application's calls; heartbeats run in the background.
//!
//! | file | content |
//! |---|---|
//! | `positions.rs` | the assigned partitions, and how their positions are found |
//! | `fetcher.rs`, `completed_fetch.rs` | fetching and decoding records |
//! | `group.rs`, `member.rs` | group management: the application's side, and the member's task |
//! | `assignor.rs` | partition assignors |

mod assignor;
pub(crate) mod completed_fetch;
mod fetcher;
mod group;
mod member;
mod positions;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use millrace_protocol::ApiKey;
use tokio::time::{Instant, timeout_at};
use tracing::debug;

pub use completed_fetch::{ConsumerRecord, FetchedBatch};

use fetcher::Fetcher;
use group::{Group, without_group};
use positions::{Partitions, Position};

use crate::admin::Admin;
use crate::admin::types::{OffsetSpec, ResultsByKey};
use crate::backoff::{RepeatedRequest, after};
use crate::client::Client;
use crate::cluster::{ClusterView, TopicScope};
use crate::config::{ConsumerConfig, OffsetReset};
use crate::error::ClientError;
use crate::topic_partition::TopicPartition;

/// Maximum sleep of the event loop.
const IDLE: Duration = Duration::from_secs(60);

/// Selects topics by name.
#[derive(Clone)]
pub struct TopicFilter(pub Arc<dyn Fn(&str) -> bool + Send + Sync>);

impl fmt::Debug for TopicFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TopicFilter")
    }
}

/// A change of the assignment, reported during `poll` and `close`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rebalance<'a> {
    /// New partitions.
    Assigned(&'a [TopicPartition]),
    /// Revoked partitions. Auto-commit commits their positions before other members get them.
    Revoked(&'a [TopicPartition]),
    /// Lost partitions. Other members may already consume them.
    Lost(&'a [TopicPartition]),
}

/// How the consumer gets its partitions (Kafka's `SubscriptionState.SubscriptionType`).
#[derive(Debug)]
enum SubscriptionType {
    None,
    /// Assigned manually.
    UserAssigned,
    Topics(BTreeSet<Arc<str>>),
    /// Topics that match a filter, and the current matches.
    Pattern {
        filter: TopicFilter,
        topics: BTreeSet<Arc<str>>,
    },
}

impl SubscriptionType {
    /// The subscribed topics.
    fn topics(&self) -> BTreeSet<Arc<str>> {
        match self {
            Self::None | Self::UserAssigned => BTreeSet::new(),
            Self::Topics(topics) | Self::Pattern { topics, .. } => topics.clone(),
        }
    }

    /// Whether the group assigns the partitions.
    fn is_managed(&self) -> bool {
        matches!(self, Self::Topics(_) | Self::Pattern { .. })
    }
}

/// Consumes records of partitions that are assigned by the group or manually. Fetch requests are sent during
/// [`Consumer::poll`], heartbeats in the background. If it is dropped without [`Consumer::close`], the
/// coordinator removes it only after the session timeout.
pub struct Consumer {
    client: Client,
    config: Arc<ConsumerConfig>,
    subscription: SubscriptionType,
    partitions: Partitions,
    fetcher: Fetcher,
    group: Option<Group>,
    /// Requests in flight. The next call continues them if the future of a call is dropped.
    requests: FuturesUnordered<BoxFuture<'static, Completion>>,
    listener: Option<RebalanceListener>,
    /// The error that the next call returns.
    failure: Option<ClientError>,
    metadata: RepeatedRequest,
    refreshed_at: Option<Instant>,
}

type RebalanceListener = Box<dyn FnMut(Rebalance<'_>) + Send>;

/// Processes the result of a request.
type Completion = Box<dyn FnOnce(&mut Consumer) + Send>;

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer")
            .field("subscription", &self.subscription)
            .field("partitions", &self.partitions)
            .finish_non_exhaustive()
    }
}

impl Consumer {
    /// Creates a consumer. It connects when it is first used. Needs a tokio runtime.
    ///
    /// # Errors
    /// [`ClientError::Config`] if a bootstrap server is not `host:port`.
    pub async fn new(config: ConsumerConfig) -> Result<Self, ClientError> {
        let client = Client::new(config.client.clone())?;
        Ok(Self {
            group: config.group.as_ref().map(|group| Group::new(&client, group, &config)),
            client,
            config: Arc::new(config),
            subscription: SubscriptionType::None,
            partitions: Partitions::default(),
            fetcher: Fetcher::default(),
            requests: FuturesUnordered::new(),
            listener: None,
            failure: None,
            metadata: RepeatedRequest::default(),
            refreshed_at: None,
        })
    }

    /// The underlying client, which shares connections and metadata with this consumer.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Subscribes to topics as a group member. Replaces the previous subscription.
    ///
    /// # Errors
    /// [`ClientError::Usage`] without a group, or if partitions were assigned manually.
    pub fn subscribe<T: Into<Arc<str>>>(
        &mut self,
        topics: impl IntoIterator<Item = T>,
    ) -> Result<(), ClientError> {
        let topics = topics.into_iter().map(Into::into).collect();
        self.set_subscription(SubscriptionType::Topics(topics))
    }

    /// Subscribes to all topics that match the filter, including future ones.
    ///
    /// # Errors
    /// As [`Consumer::subscribe`].
    pub fn subscribe_matching(&mut self, filter: TopicFilter) -> Result<(), ClientError> {
        self.set_subscription(SubscriptionType::Pattern { filter, topics: BTreeSet::new() })
    }

    fn set_subscription(&mut self, subscription: SubscriptionType) -> Result<(), ClientError> {
        if self.group.is_none() {
            return Err(without_group());
        }
        if matches!(self.subscription, SubscriptionType::UserAssigned) {
            return Err(ClientError::Usage(MUTUALLY_EXCLUSIVE.to_owned()));
        }
        self.subscription = subscription;
        // A pattern needs the metadata of all topics before the consumer joins.
        self.refreshed_at = None;
        self.metadata.is_needed = true;
        self.request_rejoin("the subscription changed");
        Ok(())
    }

    /// Assigns partitions manually, without group management. Partitions that were assigned before keep their
    /// positions.
    ///
    /// # Errors
    /// [`ClientError::Usage`] after a subscription to topics.
    pub fn assign(
        &mut self,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> Result<(), ClientError> {
        if self.subscription.is_managed() {
            return Err(ClientError::Usage(MUTUALLY_EXCLUSIVE.to_owned()));
        }
        let assigned: BTreeSet<TopicPartition> = partitions.into_iter().collect();
        self.subscription = SubscriptionType::UserAssigned;
        self.partitions.retain(|known| assigned.contains(known));
        let start = self.start_position();
        assigned.into_iter().for_each(|partition| self.partitions.add(partition, start));
        self.metadata.is_needed = true;
        Ok(())
    }

    /// The assigned partitions, sorted.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.partitions.names()
    }

    /// Sets the listener for changes of the assignment.
    pub fn on_rebalance(&mut self, listener: impl FnMut(Rebalance<'_>) + Send + 'static) {
        self.listener = Some(Box::new(listener));
    }

    /// Returns records as soon as there are any, at most `max.poll.records`. Returns none after `timeout`. It
    /// is safe to drop the future: no records are lost.
    ///
    /// # Errors
    /// [`ClientError::NoOffset`], [`ClientError::OffsetOutOfRange`], [`ClientError::Records`], and
    /// non-retriable errors of the coordinator or a leader.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ConsumerRecord>, ClientError> {
        let max = self.config.poll_records_max;
        let records = self.poll_with(timeout, |consumer| consumer.take_records(max)).await?;
        Ok(records.unwrap_or_default())
    }

    /// Like [`Consumer::poll`], but returns whole batches, for applications that count or forward records.
    /// Returns about `fetch.max.bytes` at most, whatever `max.poll.records` is.
    ///
    /// # Errors
    /// As [`Consumer::poll`].
    pub async fn poll_batches(&mut self, timeout: Duration) -> Result<Vec<FetchedBatch>, ClientError> {
        let max = usize::try_from(self.config.fetch.bytes_max).unwrap_or(0).max(1);
        let batches = self.poll_with(timeout, |consumer| consumer.take_batches(max)).await?;
        Ok(batches.unwrap_or_default())
    }

    /// Starts `max.poll.interval.ms` again, for an application that makes progress with the records of its last poll.
    pub fn report_progress(&self) {
        let _poll = self.group.as_ref().map(|group| group.poll_tracker.start_poll());
    }

    async fn poll_with<T>(
        &mut self,
        timeout: Duration,
        take: impl FnMut(&mut Self) -> Option<T>,
    ) -> Result<Option<T>, ClientError> {
        if matches!(self.subscription, SubscriptionType::None) {
            let text = "the consumer is not subscribed to any topics and has no assigned partitions";
            return Err(ClientError::Usage(text.to_owned()));
        }
        let _poll = self.group.as_ref().map(|group| group.poll_tracker.start_poll());
        self.auto_commit();
        self.run_until(after(Instant::now(), timeout), true, take).await
    }

    /// Commits the positions of all partitions and waits for the response.
    ///
    /// # Errors
    /// [`ClientError::Api`] with `REBALANCE_IN_PROGRESS`, `ILLEGAL_GENERATION` or `UNKNOWN_MEMBER_ID` if the
    /// group has rebalanced, [`ClientError::TimedOut`], [`ClientError::Usage`] without a group.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        // Also positions that have not changed: others may have reset the committed offsets.
        self.partitions.set_uncommitted();
        self.commit_positions().await
    }

    /// The offset of the next record that `poll` returns. Looks it up if necessary.
    ///
    /// # Errors
    /// [`ClientError::Usage`] if the partition is not assigned, [`ClientError::TimedOut`] after
    /// `default.api.timeout.ms`, otherwise as [`Consumer::poll`].
    pub async fn position(&mut self, partition: &TopicPartition) -> Result<i64, ClientError> {
        self.partitions.get(partition)?;
        let timeout = self.config.client.timeouts.api;
        let found = self.run_until(after(Instant::now(), timeout), false, |it| it.known_position(partition));
        found.await?.ok_or_else(|| timed_out(format!("finding the position of {partition}"), timeout))
    }

    /// Like [`Consumer::position`], but `None` if a lookup would be necessary.
    #[must_use]
    pub fn known_position(&self, partition: &TopicPartition) -> Option<i64> {
        match self.partitions.get(partition).ok()?.position {
            Position::At(offset) => Some(offset),
            _ => None,
        }
    }

    /// Sets the position of a partition.
    ///
    /// # Errors
    /// [`ClientError::Usage`] if the partition is not assigned or the offset is negative.
    pub fn seek(&mut self, partition: &TopicPartition, offset: i64) -> Result<(), ClientError> {
        if offset < 0 {
            return Err(ClientError::Usage(format!("cannot seek to the negative offset {offset}")));
        }
        self.partitions.seek(partition, Position::At(offset))
    }

    /// Continues at the first record. An empty list means all partitions.
    ///
    /// # Errors
    /// [`ClientError::Usage`] if a partition is not assigned.
    pub fn seek_to_beginning(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.reset(partitions, OffsetReset::Earliest)
    }

    /// Continues after the last record. An empty list means all partitions.
    ///
    /// # Errors
    /// [`ClientError::Usage`] if a partition is not assigned.
    pub fn seek_to_end(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.reset(partitions, OffsetReset::Latest)
    }

    fn reset(&mut self, partitions: &[TopicPartition], reset: OffsetReset) -> Result<(), ClientError> {
        let all = self.partitions.names();
        let mut partitions = if partitions.is_empty() { &all } else { partitions }.iter();
        partitions.try_for_each(|partition| self.partitions.seek(partition, Position::Reset(reset)))
    }

    /// The end offset of each partition, depending on `isolation.level`.
    ///
    /// # Errors
    /// As [`Admin::list_offsets`].
    pub async fn end_offsets(
        &mut self,
        partitions: &[TopicPartition],
    ) -> Result<ResultsByKey<TopicPartition, i64>, ClientError> {
        let partitions = partitions.iter().map(|name| (name.clone(), OffsetSpec::Latest)).collect();
        let listed = self.admin().list_offsets(partitions, self.config.fetch.isolation).await?;
        Ok(listed.into_iter().map(|(name, listed)| (name, listed.map(|listed| listed.offset))).collect())
    }

    /// The generation of the group, after the consumer has joined.
    #[must_use]
    pub fn generation(&self) -> Option<i32> {
        self.group.as_ref()?.membership.as_ref().map(|(generation, _)| *generation)
    }

    /// Commits positions if auto-commit is on, leaves the group (unless the member is static), and closes the
    /// connections.
    ///
    /// # Errors
    /// The error of the last commit; the consumer is closed nevertheless.
    pub async fn close(mut self, timeout: Duration) -> Result<(), ClientError> {
        let deadline = after(Instant::now(), timeout);
        let mut committed = Ok(Ok(()));
        if self.config.offsets.auto_commit && self.commit_request().is_ok() {
            committed = timeout_at(deadline, self.commit_positions()).await;
        }
        let leave_result = timeout_at(deadline, self.leave()).await;
        self.client.close();
        let timeout_error = |_| timed_out("closing the consumer".to_owned(), timeout);
        committed.map_err(timeout_error)??;
        leave_result.map_err(timeout_error)
    }

    fn admin(&self) -> Admin {
        Admin::new(self.client.clone())
    }

    /// Runs the event loop until `done` returns a value or the deadline has passed. Only a poll takes part in
    /// rebalances: it means that the application has processed all earlier records.
    async fn run_until<T>(
        &mut self,
        deadline: Instant,
        is_poll: bool,
        mut done: impl FnMut(&mut Self) -> Option<T>,
    ) -> Result<Option<T>, ClientError> {
        loop {
            self.complete_requests();
            if is_poll {
                while let Some(Ok(event)) = self.group.as_mut().map(|group| group.member.events.try_recv()) {
                    self.handle_member_event(event);
                }
                // Before `done` returns records, because this commits the positions.
                self.rejoin_if_needed();
            }
            let result = done(self);
            // Also if there is a result: the next records are fetched while the application processes them.
            let wake_at = self.start_requests();
            if result.is_some() {
                // Requests are sent when their futures are first polled.
                self.complete_requests();
                return Ok(result);
            }
            if let Some(failure) = self.failure.take() {
                return Err(failure);
            }
            let member_event = async {
                match &mut self.group {
                    Some(group) if is_poll => group.member.events.recv().await,
                    _ => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                Some(complete) = self.requests.next(), if !self.requests.is_empty() => complete(self),
                Some(event) = member_event => self.handle_member_event(event),
                () = tokio::time::sleep_until(wake_at.min(deadline)) => {
                    if Instant::now() >= deadline {
                        return Ok(None);
                    }
                }
            }
        }
    }

    /// Starts a request. `complete` processes its result during a later step of the event loop.
    fn start<T: Send + 'static>(
        &mut self,
        request: impl Future<Output = T> + Send + 'static,
        complete: impl FnOnce(&mut Self, T) + Send + 'static,
    ) {
        let request = request.map(|result| -> Completion { Box::new(|consumer| complete(consumer, result)) });
        self.requests.push(request.boxed());
    }

    /// Processes the results that have already arrived.
    fn complete_requests(&mut self) {
        while let Some(Some(complete)) = self.requests.next().now_or_never() {
            complete(self);
        }
    }

    /// Starts all requests that are needed. Returns when to check again.
    fn start_requests(&mut self) -> Instant {
        let now = Instant::now();
        self.start_lookups(now);
        self.start_fetches(now);
        self.refresh_metadata(now);
        let max_age = self.config.client.timeouts.metadata_max_age;
        let expires_at = self.refreshed_at.map(|at| after(at, max_age)).filter(|at| *at > now);
        let retries =
            self.partitions.iter_mut().filter_map(|(_, partition)| partition.failures.retry_at(now));
        let retries = retries.chain(self.fetcher.retries_at(now));
        // Other requests start when a result or an event arrives.
        retries.chain(self.metadata.next_at(now)).chain(expires_at).fold(now + IDLE, Instant::min)
    }

    fn refresh_metadata(&mut self, now: Instant) {
        let max_age = self.config.client.timeouts.metadata_max_age;
        let is_old = self.refreshed_at.is_none_or(|at| after(at, max_age) <= now);
        self.metadata.is_needed |= is_old && !self.metadata.is_running();
        if !self.metadata.is_needed {
            // Sends nothing, but ends the backoff when it is over.
            self.metadata.start(now);
            return;
        }
        // The leader watches the topics of all members, because only it checks the number of partitions.
        let group_topics = self.group.iter().flat_map(Group::group_topics);
        let own_topics = self.topics();
        let topics: BTreeSet<Arc<str>> = own_topics.iter().cloned().chain(group_topics).collect();
        let scope = match &self.subscription {
            SubscriptionType::Pattern { .. } => TopicScope::All,
            _ if topics.is_empty() => return,
            _ => TopicScope::Named(topics.iter().map(|topic| topic.to_string()).collect()),
        };
        if self.metadata.start(now) {
            // Automatic creation applies to all topics of a request. If none of its own topics is missing, it would
            // only create deleted topics of other members again.
            let view = self.client.cluster();
            let is_missing = own_topics.iter().any(|topic| !view.topics.contains_key(topic));
            let create = self.config.auto_create_topics && (is_missing || own_topics.len() == topics.len());
            let client = self.client.clone();
            self.start(async move { client.refresh(scope, create).await }, Self::handle_metadata);
        }
    }

    fn handle_metadata(&mut self, result: Result<Arc<ClusterView>, ClientError>) {
        self.metadata.finish(self.config.client.retry);
        let view = match result {
            Ok(view) => view,
            Err(error) => {
                debug!(%error, "metadata update failed");
                self.metadata.is_needed = true;
                if !error.is_retriable() {
                    self.fail(error);
                }
                return;
            }
        };
        self.refreshed_at = Some(Instant::now());
        self.match_topics(&view);
        for topic in self.topics() {
            match view.topics.get(&topic).map(|topic| topic.error) {
                Some(code) if code.is_ok() => {}
                Some(code) if !code.is_retriable() => {
                    self.fail(ClientError::api(ApiKey::Metadata, code, &*topic));
                }
                // The topic may be created soon.
                _ => self.metadata.is_needed = true,
            }
        }
        self.check_partition_counts(&view);
    }

    /// The topics that this consumer subscribes to or has partitions of.
    fn topics(&self) -> BTreeSet<Arc<str>> {
        self.subscription.topics().into_iter().chain(self.partitions.topics()).collect()
    }

    /// Updates the topics that match the filter.
    fn match_topics(&mut self, view: &ClusterView) {
        let SubscriptionType::Pattern { filter, topics } = &mut self.subscription else { return };
        let exclude_internal = self.config.exclude_internal_topics;
        let existing = view.topics.values().filter(|topic| topic.error.is_ok());
        let matching: BTreeSet<Arc<str>> = existing
            .filter(|topic| !(exclude_internal && topic.is_internal) && (filter.0)(&topic.name))
            .map(|topic| Arc::clone(&topic.name))
            .collect();
        if *topics != matching {
            *topics = matching;
            self.request_rejoin("the topics that match the subscription changed");
        }
    }

    fn notify_listener(&mut self, rebalance: Rebalance<'_>) {
        if let Some(listener) = &mut self.listener {
            listener(rebalance);
        }
    }

    /// Sets the error for the next call, unless there is one already.
    fn fail(&mut self, error: ClientError) {
        self.failure.get_or_insert(error);
    }
}

fn timed_out(what: String, after: Duration) -> ClientError {
    ClientError::TimedOut { what, after_ms: after.as_millis() as u64, last: None }
}

/// The message of Kafka's consumer.
const MUTUALLY_EXCLUSIVE: &str = "Subscription to topics, partitions and pattern are mutually exclusive";

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_expired_deadline_does_not_cause_a_busy_loop() {
        let mut consumer = Consumer::new(ConsumerConfig::new("127.0.0.1:1")).await.unwrap();
        let max_age = consumer.config.client.timeouts.metadata_max_age;
        consumer.refreshed_at = Instant::now().checked_sub(max_age * 2);
        consumer.metadata.is_needed = true;
        assert!(consumer.start_requests() > Instant::now(), "there is no topic to request");
        consumer.subscription = SubscriptionType::Topics([Arc::from("t")].into());
        for _ in 0..2 {
            assert!(consumer.start_requests() > Instant::now(), "the request is in flight");
        }
        assert_eq!(consumer.requests.len(), 1);
    }
}
