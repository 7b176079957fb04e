//! Polls one cluster: its brokers, and all topics and groups that resources describe. Each request is for
//! many of them. Changes are reported to a listener.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use millrace_client::{
    Admin, AlterConfigOp, Assignment, BrokerNode, ClientError, CreatedTopic, Growth, GrowthError,
    NewPartitions, NewTopic, RecordsAtRisk, Refusal, TopicPartition,
};
use millrace_metadata::config::EARLIEST_TOPICS;
use millrace_protocol::groups::Verdict;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, Notify, Semaphore};
use tokio_util::sync::CancellationToken;

use super::batch::Batcher;
use super::cluster::{ClusterObservation, reassign};
use super::groups::{self, GroupObservation, GroupQuery};
use super::hanging::HangingTransaction;
use super::record_times::RecordTimes;
use super::throttle;
use super::throughput::MetricsClient;
use super::topics::{self, ConfigOperations, Observed};
use crate::model::problem::error_text;

mod faults;
mod group;
mod load;
mod poll;
mod progress;
mod topic;
mod verdict;

pub(crate) use faults::{BrokerFaults, DiskFault};
use group::MonitoredGroup;
pub(crate) use load::{CLEAR_GAIN, GroupLoad, Slowdown, WriteRates};
pub(crate) use progress::{GroupProgress, PartitionProgress};
use topic::{Digest, MonitoredTopic};
pub(crate) use topic::{DisplayedStats, TopicStats};
pub(crate) use verdict::Judgement;

/// Topics or groups in one request.
pub(crate) const BATCH_MAX: usize = 200;
/// How long a cluster, topic or group may fail before that is reported. The restart of a broker is shorter.
const FAILURE_GRACE: Duration = Duration::from_secs(30);
/// How long the first poll may delay the reconcile of a cluster.
const FIRST_POLL_WAIT: Duration = Duration::from_secs(10);
/// For observing groups on request. A new cluster first has to create the topic in which offsets are stored.
const GROUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Concurrent reconciles of one cluster's topics, of its groups, and of its users. Half of all, so that a cluster that does
/// not respond does not block the others.
const RECONCILES_MAX: usize = 32;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Change {
    /// The brokers, their faults or the quorum changed.
    Cluster,
    /// The cluster became reachable or unreachable, or its restore began or ended.
    Reachability,
    /// A topic, by name.
    Topic(String),
    /// A group, by id.
    Group(String),
}

pub(crate) type ChangeListener = Arc<dyn Fn(Change) + Send + Sync>;

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Health {
    /// There was no response yet.
    Unknown,
    Reachable,
    /// With the error.
    Unreachable(String),
}

/// What the spec of a cluster gives a topic that sets nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TopicDefaults {
    pub(crate) replication_factor: i16,
    pub(crate) min_insync_replicas: usize,
}

/// How many partitions a topic can get without a change of its Topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GrowthLimit {
    pub(crate) partitions: i32,
    /// Whether it grows only for a group with `targetSeconds`.
    pub(crate) needs_target: bool,
}

/// The lag of the group that is furthest behind in a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GroupLag {
    pub group: String,
    pub records: i64,
}

/// A consumer group in one of its topics.
#[derive(Debug, Clone, Default)]
pub(crate) struct Subscriber {
    pub(crate) group: String,
    pub(crate) members: i32,
    pub(crate) verdict: Verdict,
    /// Whether a rebalance could skip records in any of its topics.
    pub(crate) may_skip: bool,
    /// Whether its coordinator starts it at the first record of an added partition.
    pub(crate) reads_added_partitions: bool,
    /// By number.
    pub(crate) partitions: Vec<(i32, PartitionProgress)>,
    pub(crate) load: Option<Arc<GroupLoad>>,
}

#[derive(Debug)]
struct State {
    /// Boxed, because up to half of the slots of a map are empty.
    topics: HashMap<String, Box<MonitoredTopic>>,
    groups: HashMap<String, MonitoredGroup>,
    /// By share group: whether it has recently refused a consumer, as of the last poll that read the metrics.
    refusals: HashMap<String, bool>,
    cluster: Option<Arc<ClusterObservation>>,
    faults: BrokerFaults,
    topic_defaults: Option<TopicDefaults>,
    health: Health,
    failing_since: Option<Instant>,
}

/// Polling stops when it is dropped.
pub(crate) struct ClusterMonitor {
    admin: Admin,
    state: Arc<Mutex<State>>,
    observe_topics: Batcher<String, Observed>,
    /// The second batcher of each pair only validates.
    create_topics: [Batcher<NewTopic, Result<CreatedTopic, ClientError>>; 2],
    alter_topics: [Batcher<ConfigOperations, Result<(), ClientError>>; 2],
    add_partitions: [Batcher<NewPartitions, Result<(), ClientError>>; 2],
    count_at_risk: Batcher<ConfigOperations, Result<Option<RecordsAtRisk>, ClientError>>,
    describe_brokers: Batcher<(), Result<Vec<BrokerNode>, ClientError>>,
    observe_groups: Batcher<GroupQuery, Result<GroupObservation, ClientError>>,
    poll_now: Arc<Notify>,
    stop: CancellationToken,
    started: Instant,
    /// For each broker while replicas are copied to other brokers, in bytes per second.
    reassignment_limit: Mutex<Option<i64>>,
    /// Locked while reassignments start, so that `throttle` does not remove the limit in between.
    limited_topics: AsyncMutex<BTreeSet<String>>,
    pub topic_permits: Semaphore,
    pub group_permits: Semaphore,
    pub user_permits: Semaphore,
    pub schema_permits: Semaphore,
}

impl ClusterMonitor {
    /// Reads the brokers' metrics as well if there is a client for them.
    pub(crate) fn start(admin: Admin, metrics: Option<MetricsClient>, listener: ChangeListener) -> Self {
        let state = Arc::new(Mutex::new(State {
            topics: HashMap::new(),
            groups: HashMap::new(),
            refusals: HashMap::new(),
            cluster: None,
            faults: BrokerFaults::default(),
            topic_defaults: None,
            health: Health::Unknown,
            failing_since: None,
        }));
        let (poll_now, stop) = (Arc::new(Notify::new()), CancellationToken::new());
        let poller = poll::Poller::new(&admin, metrics, Arc::clone(&state), listener);
        tokio::spawn(poller.run(Arc::clone(&poll_now), stop.clone()));
        let (observer, counter, broker_observer, group_observer) =
            (admin.clone(), admin.clone(), admin.clone(), admin.within(GROUP_TIMEOUT));
        Self {
            observe_topics: Batcher::start(BATCH_MAX, move |names| {
                let admin = observer.clone();
                async move { topics::observe(&admin, names).await }
            }),
            create_topics: [false, true].map(|validate_only| {
                let admin = admin.clone();
                Batcher::start(BATCH_MAX, move |topics| {
                    let admin = admin.clone();
                    async move { topics::create(&admin, topics, validate_only).await }
                })
            }),
            alter_topics: [false, true].map(|validate_only| {
                let admin = admin.clone();
                Batcher::start(BATCH_MAX, move |changes| {
                    let admin = admin.clone();
                    async move { topics::alter_all_configs(&admin, changes, validate_only).await }
                })
            }),
            add_partitions: [false, true].map(|validate_only| {
                let admin = admin.clone();
                Batcher::start(BATCH_MAX, move |changes: Vec<NewPartitions>| {
                    let (admin, count) = (admin.clone(), changes.len());
                    async move {
                        match admin.create_partitions(changes, validate_only).await {
                            Ok(results) => results.into_iter().map(|(_, result)| result).collect(),
                            Err(error) => vec![Err(error); count],
                        }
                    }
                })
            }),
            count_at_risk: Batcher::start(BATCH_MAX, move |changes: Vec<ConfigOperations>| {
                let admin = counter.clone();
                async move { admin.records_at_risk_by_topic(&changes).await }
            }),
            describe_brokers: Batcher::start(BATCH_MAX, move |calls: Vec<()>| {
                let admin = broker_observer.clone();
                async move {
                    let brokers = admin.describe_cluster().await.map(|cluster| cluster.brokers);
                    vec![brokers; calls.len()]
                }
            }),
            observe_groups: Batcher::start(BATCH_MAX, move |queries: Vec<GroupQuery>| {
                let admin = group_observer.clone();
                async move { groups::observe(&admin, &queries, &mut RecordTimes::default()).await }
            }),
            admin,
            state,
            poll_now,
            stop,
            started: Instant::now(),
            reassignment_limit: Mutex::default(),
            limited_topics: AsyncMutex::default(),
            topic_permits: Semaphore::new(RECONCILES_MAX),
            group_permits: Semaphore::new(RECONCILES_MAX),
            user_permits: Semaphore::new(RECONCILES_MAX),
            schema_permits: Semaphore::new(RECONCILES_MAX),
        }
    }

    pub(crate) fn admin(&self) -> &Admin {
        &self.admin
    }

    pub(crate) fn health(&self) -> Health {
        self.state.lock().health.clone()
    }

    /// How much longer to wait for the result of the first poll; `None` if it is there or overdue.
    pub(crate) fn first_poll_wait(&self) -> Option<Duration> {
        FIRST_POLL_WAIT.checked_sub(self.started.elapsed()).filter(|_| self.health() == Health::Unknown)
    }

    pub(crate) fn cluster(&self) -> Option<Arc<ClusterObservation>> {
        self.state.lock().cluster.clone()
    }

    /// As of the last successful poll.
    pub(crate) fn faults(&self) -> BrokerFaults {
        self.state.lock().faults.clone()
    }

    /// `None` until the cluster is reconciled.
    pub(crate) fn topic_defaults(&self) -> Option<TopicDefaults> {
        self.state.lock().topic_defaults
    }

    /// Returns whether they have changed.
    pub(crate) fn set_topic_defaults(&self, defaults: TopicDefaults) -> bool {
        self.state.lock().topic_defaults.replace(defaults) != Some(defaults)
    }

    /// `None` until the Topic is reconciled.
    pub(crate) fn growth_limit(&self, name: &str) -> Option<GrowthLimit> {
        self.state.lock().topics.get(name)?.growth_limit
    }

    pub(crate) fn set_growth_limit(&self, name: &str, limit: GrowthLimit) {
        if let Some(topic) = self.state.lock().topics.get_mut(name) {
            topic.growth_limit = Some(limit);
        }
    }

    /// Sets the limit for each broker while replicas are copied to other brokers, in bytes per second.
    pub(crate) fn set_reassignment_limit(&self, bytes_per_second: Option<i64>) {
        *self.reassignment_limit.lock() = bytes_per_second;
    }

    pub(crate) fn reassignment_limit(&self) -> Option<i64> {
        *self.reassignment_limit.lock()
    }

    /// Starts reassignments within the limit. `may_resize` is false to skip partitions whose number of replicas has changed.
    pub(crate) async fn reassign(&self, next: Vec<Assignment>, may_resize: bool) -> Result<(), ClientError> {
        let limit = *self.reassignment_limit.lock();
        // Locked until the reassignments have started.
        let mut limited;
        if limit.is_some() && !next.is_empty() {
            limited = self.limited_topics.lock().await;
            throttle::apply(&self.admin, limit, &next, &mut limited).await?;
        }
        if may_resize { reassign(&self.admin, next).await } else { self.admin.move_partitions(next).await }
    }

    /// Limits the reassignments in progress, and removes the limit afterwards. Returns whether there is a limit. Changes nothing
    /// while limited reassignments start.
    pub(crate) async fn throttle(&self) -> Result<bool, ClientError> {
        let Ok(mut limited) = self.limited_topics.try_lock() else { return Ok(true) };
        let limit = *self.reassignment_limit.lock();
        throttle::apply(&self.admin, limit, &[], &mut limited).await
    }

    /// The active brokers.
    pub(crate) async fn brokers(&self) -> Result<Vec<BrokerNode>, ClientError> {
        match self.cluster() {
            Some(cluster) => Ok(cluster.brokers.clone()),
            None => self.describe_brokers.call(()).await.unwrap_or(Err(ClientError::Closed)),
        }
    }

    /// Stops polling. Pending requests fail.
    pub(crate) fn close(&self) {
        self.stop.cancel();
        self.admin.client().close();
    }

    /// Runs requests to the brokers; returns [`ClientError::Closed`] as soon as the monitor is closed.
    pub(crate) async fn while_open<T, E: From<ClientError>>(
        &self,
        requests: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        tokio::select! {
            result = requests => result,
            () = self.stop.cancelled() => Err(ClientError::Closed.into()),
        }
    }

    /// Runs requests to the brokers if they are reachable. Returns the error as text.
    pub(crate) async fn if_reachable<T>(
        &self,
        requests: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, String> {
        match self.health() {
            Health::Reachable => self.while_open(requests).await.map_err(|error| error_text(&error)),
            Health::Unknown => Err("the brokers have not responded yet".to_owned()),
            Health::Unreachable(reason) => Err(reason),
        }
    }

    /// Starts the next poll now.
    pub(crate) fn poll_now(&self) {
        self.poll_now.notify_one();
    }

    /// Observes a topic, and monitors it from now on.
    pub(crate) async fn topic(&self, name: &str) -> Observed {
        let observed = self.observe_topics.call(name.to_owned()).await.unwrap_or(Err(ClientError::Closed))?;
        self.state.lock().topics.entry(name.to_owned()).or_default().digest =
            observed.as_deref().map(Digest::new);
        Ok(observed)
    }

    pub(crate) fn topic_stats(&self, name: &str) -> TopicStats {
        self.state.lock().topics.get(name).map(|topic| topic.stats).unwrap_or_default()
    }

    /// Each partition's part of the recent records of a monitored topic; empty if that is unknown.
    pub(crate) fn partition_shares(&self, name: &str) -> Vec<f64> {
        self.state.lock().topics.get(name).map(|topic| topic.shares.get()).unwrap_or_default()
    }

    /// The transactions that block partitions of a monitored topic; `None` until that is known.
    pub(crate) fn hanging_transactions(&self, name: &str) -> Option<Vec<HangingTransaction>> {
        self.state.lock().topics.get(name)?.hanging.clone()
    }

    pub(crate) async fn create_topic(
        &self,
        topic: NewTopic,
        validate_only: bool,
    ) -> Result<CreatedTopic, ClientError> {
        self.create_topics[usize::from(validate_only)].call(topic).await.unwrap_or(Err(ClientError::Closed))
    }

    /// As [`Admin::grow_topic`].
    pub(crate) async fn grow_topic(
        &self,
        growth: &Growth,
        validate_only: bool,
    ) -> Result<Option<Refusal>, GrowthError> {
        let add = |change, validate_only: bool| async move {
            self.add_partitions[usize::from(validate_only)]
                .call(change)
                .await
                .unwrap_or(Err(ClientError::Closed))
        };
        self.admin.grow_topic_with(growth, validate_only, add).await
    }

    pub(crate) async fn alter_topic(
        &self,
        name: &str,
        operations: Vec<AlterConfigOp>,
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let batcher = &self.alter_topics[usize::from(validate_only)];
        batcher.call((name.to_owned(), operations)).await.unwrap_or(Err(ClientError::Closed))
    }

    /// The records that these changes of a topic would delete at once.
    pub(crate) async fn records_at_risk(
        &self,
        name: &str,
        operations: Vec<AlterConfigOp>,
    ) -> Result<Option<RecordsAtRisk>, ClientError> {
        self.count_at_risk.call((name.to_owned(), operations)).await.unwrap_or(Err(ClientError::Closed))
    }

    /// Monitors a group from now on. Returns the last observation, or a new one if `fresh` is set or there is
    /// none for this query.
    pub(crate) async fn group(
        &self,
        query: GroupQuery,
        fresh: bool,
    ) -> Result<Arc<GroupObservation>, ClientError> {
        if !fresh
            && let Some(group) = self.state.lock().groups.get(&query.group)
            && group.query == query
            && let Some(current) = group.current()
        {
            return current.cloned().map_err(Clone::clone);
        }
        let observed = self.observe_groups.call(query.clone()).await.unwrap_or(Err(ClientError::Closed));
        let mut state = self.state.lock();
        let observed = observed.map(Arc::new);
        let before = state.groups.get(&query.group).filter(|group| group.query == query);
        // A group that cannot be observed is monitored as well: its recovery is then reported.
        if observed.is_ok() || before.is_none() {
            let consumption = before.map(|group| group.consumption.clone()).unwrap_or_default();
            let mut group =
                MonitoredGroup::new(query, observed.as_ref().ok().cloned(), consumption, Instant::now());
            group.awaited_topics.extend(before.into_iter().flat_map(|before| before.awaited_topics.clone()));
            if let Some(before) = state.groups.remove(&group.query.group) {
                (group.progress, group.verdict, group.load) = (before.progress, before.verdict, before.load);
            }
            state.groups.insert(group.query.group.clone(), group);
        }
        observed
    }

    /// Whether a topic of a monitored group has been missing at some time, so that it is younger than the group.
    pub(crate) fn has_awaited(&self, group: &str, topic: &str) -> bool {
        self.state.lock().groups.get(group).is_some_and(|group| group.awaited_topics.contains(topic))
    }

    /// Whether a monitored share group has recently refused a Kafka consumer; `None` until that is known.
    pub(crate) fn has_refused_consumer(&self, group: &str) -> Option<bool> {
        self.state.lock().refusals.get(group).copied()
    }

    /// `None` until the group has been polled.
    pub(crate) fn judgement(&self, group: &str) -> Option<Judgement> {
        self.state.lock().groups.get(group)?.verdict.latest.clone()
    }

    /// Sets the patience with which the operator judges a monitored group if its coordinator does not.
    pub(crate) fn set_patience(&self, group: &str, patience: Option<Duration>) {
        if let Some(group) = self.state.lock().groups.get_mut(group) {
            group.verdict.patience = patience;
        }
    }

    /// Keeps what the reconciler of a monitored group has measured, for [`Self::subscribers`].
    pub(crate) fn set_load(&self, group: &str, load: Option<GroupLoad>) {
        if let Some(group) = self.state.lock().groups.get_mut(group) {
            group.load = load.map(Arc::new);
        }
    }

    /// The monitored consumer groups that read a topic, sorted by id.
    pub(crate) fn subscribers(&self, topic: &str) -> Vec<Subscriber> {
        let range = TopicPartition::new(topic, 0)..=TopicPartition::new(topic, i32::MAX);
        let state = self.state.lock();
        let mut subscribers = Vec::from_iter(state.groups.iter().filter_map(|(id, group)| {
            let seen = group.observation().filter(|seen| seen.share.is_none() && !seen.has_other_type)?;
            seen.positions.range(range.clone()).next()?;
            let partitions = group.progress.partitions.range(range.clone());
            let awaits_listing = group.query.topics.is_some() && !seen.configs.contains_key(EARLIEST_TOPICS);
            let mut judged = group.verdict.latest.iter().flat_map(|latest| &latest.verdict.topics);
            let judged = judged.find(|judged| judged.name == topic);
            Some(Subscriber {
                may_skip: group
                    .verdict
                    .latest
                    .iter()
                    .any(|latest| latest.verdict.endangered().next().is_some()),
                verdict: judged.map(|judged| judged.verdict()).unwrap_or_default(),
                group: id.clone(),
                load: group.load.clone(),
                members: seen.members,
                reads_added_partitions: seen.topics.is_some()
                    && (!awaits_listing || seen.listed_topics().any(|listed| listed == topic)),
                partitions: partitions
                    .map(|(partition, progress)| (partition.partition, *progress))
                    .collect(),
            })
        }));
        subscribers.sort_by(|one, other| one.group.cmp(&other.group));
        subscribers
    }

    /// Whether the lag of a group was the same in the last two polls.
    pub(crate) fn is_lag_constant(&self, group: &str) -> bool {
        self.state.lock().groups.get(group).is_some_and(|group| group.is_lag_constant)
    }

    pub(crate) fn all_topic_stats(&self) -> Vec<(String, TopicStats)> {
        let state = self.state.lock();
        let topics = state.topics.iter().filter(|(_, topic)| !topic.is_lost);
        topics.map(|(name, topic)| (name.clone(), topic.stats)).collect()
    }

    /// All monitored groups, with the records that they read per second. Groups without a recent observation
    /// are left out.
    pub(crate) fn all_groups(&self) -> Vec<(String, Arc<GroupObservation>, Option<f64>)> {
        let (state, now) = (self.state.lock(), Instant::now());
        let groups = state.groups.iter().filter_map(|(id, group)| {
            Some((id.clone(), Arc::clone(group.observation()?), group.consumption.per_second(now)))
        });
        groups.collect()
    }

    /// Stops monitoring a topic.
    pub(crate) fn forget_topic(&self, name: &str) {
        self.state.lock().topics.remove(name);
    }

    /// Stops monitoring a group.
    pub(crate) fn forget_group(&self, group: &str) {
        self.state.lock().groups.remove(group);
    }
}

impl State {
    /// Topics whose leaders the next poll needs.
    fn used_topics(&self) -> BTreeSet<&str> {
        let read = self.groups.values().filter_map(MonitoredGroup::observation);
        let read = read.flat_map(|group| group.positions.keys().map(|partition| &*partition.topic));
        self.topics.keys().map(String::as_str).chain(read).collect()
    }
}

impl Drop for ClusterMonitor {
    fn drop(&mut self) {
        self.close();
    }
}

impl std::fmt::Debug for ClusterMonitor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterMonitor").field("state", &self.state).finish_non_exhaustive()
    }
}

/// Milliseconds since 1970.
pub(crate) fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}
