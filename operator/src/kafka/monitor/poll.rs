//! Polls a cluster every few seconds, and reports what changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use millrace_client::{Admin, ClientError, OffsetSpec, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::super::backup::{self, BackupObservation};
use super::super::cluster::{self, ClusterObservation, ReplicationSummary};
use super::super::groups::{self, Offsets};
use super::super::hanging::Detector;
use super::super::record_times::RecordTimes;
use super::super::throughput::MetricsClient;
use super::super::topics::{self, TopicObservation};
use super::group::{largest_lags, topics_with_unknown_lag};
use super::{
    BrokerFaults, Change, ChangeListener, Digest, FAILURE_GRACE, GroupQuery, Health, MonitoredTopic, State,
    now_ms,
};
use crate::model::problem::error_text;

/// Between two polls.
const PERIOD: Duration = Duration::from_secs(5);
/// Between two polls of a cluster that does not respond.
const PERIOD_FAILING: Duration = Duration::from_secs(1);
/// For requests about topics and groups, which must not delay each other. What fails is requested again in
/// the next poll.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Sizes, disks, open transactions and the brokers' metrics are read in every third poll.
const STATS_EVERY: u64 = 3;
/// The replicas of this many partitions are read in every poll, because evictions depend on them. Those of more are read with the
/// sizes, and in every poll while some are behind.
const FEW_PARTITIONS: usize = 5000;
/// Configs of topics are read in every twelfth poll.
const CONFIGS_EVERY: u64 = 12;
/// The topics whose metadata and configs are in memory at the same time.
const TOPICS_MAX: usize = 2000;

pub(super) struct Poller {
    /// For the cluster itself, which may respond slowly while brokers restart.
    cluster_admin: Admin,
    admin: Admin,
    metrics: Option<MetricsClient>,
    state: Arc<Mutex<State>>,
    listener: ChangeListener,
    times: RecordTimes,
    hanging: Detector,
    /// `None` as long as the cluster has one broker.
    replication: Option<ReplicationSummary>,
    partition_count: usize,
    /// Whether this poll has read the metadata of all topics.
    has_metadata: bool,
    faults: BrokerFaults,
    polls: u64,
}

impl Poller {
    pub(super) fn new(
        admin: &Admin,
        metrics: Option<MetricsClient>,
        state: Arc<Mutex<State>>,
        listener: ChangeListener,
    ) -> Self {
        let (cluster_admin, admin, times) = (admin.clone(), admin.within(TIMEOUT), RecordTimes::default());
        let faults = BrokerFaults::default();
        Self {
            cluster_admin,
            admin,
            metrics,
            state,
            listener,
            times,
            hanging: Detector::default(),
            replication: None,
            partition_count: 0,
            has_metadata: false,
            faults,
            polls: 0,
        }
    }

    pub(super) async fn run(mut self, poll_now: Arc<Notify>, stop: CancellationToken) {
        let polling = async {
            loop {
                let period = if self.poll().await { PERIOD } else { PERIOD_FAILING };
                let _ = tokio::time::timeout(period, poll_now.notified()).await;
            }
        };
        tokio::select! {
            () = polling => {}
            () = stop.cancelled() => {}
        }
    }

    /// Returns whether the cluster responded.
    async fn poll(&mut self) -> bool {
        let started = Instant::now();
        match cluster::observe(&self.cluster_admin).await {
            Ok(cluster) => {
                let replication = self.poll_replication(cluster.brokers.len()).await;
                self.poll_disks().await;
                let backup = self.poll_backup(&cluster).await;
                self.cluster_observed(ClusterObservation { replication, backup, ..cluster });
            }
            Err(error) => {
                self.cluster_failed(&error, started);
                return false;
            }
        }
        self.poll_topics().await;
        if self.polls.is_multiple_of(STATS_EVERY) {
            self.poll_metrics().await;
        }
        self.poll_groups().await;
        let state = self.state.lock();
        let used = state.used_topics();
        self.admin.client().retain_topics(|name| used.contains(name));
        drop(state);
        self.polls += 1;
        true
    }

    async fn poll_replication(&mut self, brokers: usize) -> ReplicationSummary {
        self.has_metadata = false;
        let is_behind = self.replication.as_ref().is_none_or(|replication| replication.under_replicated > 0);
        let is_due =
            self.polls.is_multiple_of(STATS_EVERY) || is_behind || self.partition_count <= FEW_PARTITIONS;
        if is_due && (brokers > 1 || self.replication.is_some()) {
            match cluster::replica_sets(&self.admin).await {
                Ok(partitions) => {
                    self.has_metadata = true;
                    let mut reassignments = BTreeMap::new();
                    if ReplicationSummary::new(&partitions).under_replicated > 0 {
                        // After an error, new replicas count as lagging, which is the safe side.
                        reassignments =
                            self.admin.list_partition_reassignments(None).await.unwrap_or_default();
                    }
                    let replication = ReplicationSummary::with_reassignments(&partitions, &reassignments);
                    self.faults.set_replicas(&partitions, &reassignments);
                    (self.replication, self.partition_count) = (Some(replication), partitions.len());
                }
                Err(error) => tracing::debug!(%error, "cannot read the replicas of all partitions"),
            }
        }
        self.replication.clone().unwrap_or_default()
    }

    async fn poll_disks(&mut self) {
        if self.polls.is_multiple_of(STATS_EVERY) || !self.faults.disks.is_empty() {
            match self.admin.describe_disks().await {
                Ok(brokers) => self.faults.set_disks(brokers),
                Err(error) => tracing::debug!(%error, "cannot describe the disks"),
            }
        }
    }

    /// After an error, the last observation of the same Kafka cluster remains.
    async fn poll_backup(&self, cluster: &ClusterObservation) -> Option<BackupObservation> {
        let before = self.state.lock().cluster.clone();
        let before = before.filter(|before| before.id == cluster.id).and_then(|before| before.backup.clone());
        let is_idle = before.as_ref().is_some_and(BackupObservation::is_idle);
        // Only the active controller responds.
        if cluster.quorum.leader.is_none() || is_idle && !self.polls.is_multiple_of(STATS_EVERY) {
            return before;
        }
        let observed = backup::observe(&self.admin).await;
        observed.inspect_err(|error| tracing::debug!(%error, "cannot describe the backup")).ok().or(before)
    }

    fn cluster_observed(&self, cluster: ClusterObservation) {
        let mut state = self.state.lock();
        let was_restoring = state.cluster.as_ref().is_some_and(|before| before.is_restoring());
        let recovered = state.health != Health::Reachable || was_restoring != cluster.is_restoring();
        let changed = state.cluster.as_deref() != Some(&cluster) || state.faults != self.faults;
        state.faults.clone_from(&self.faults);
        (state.health, state.failing_since) = (Health::Reachable, None);
        state.cluster = Some(Arc::new(cluster));
        drop(state);
        if recovered {
            (self.listener)(Change::Reachability);
        } else if changed {
            (self.listener)(Change::Cluster);
        }
    }

    fn cluster_failed(&self, error: &ClientError, started: Instant) {
        tracing::debug!(%error, "the cluster does not respond");
        let mut state = self.state.lock();
        let since = *state.failing_since.get_or_insert(started);
        if state.health == Health::Reachable && since.elapsed() < FAILURE_GRACE {
            return;
        }
        let before = std::mem::replace(&mut state.health, Health::Unreachable(error_text(error)));
        drop(state);
        if !matches!(before, Health::Unreachable(_)) {
            (self.listener)(Change::Reachability);
        }
    }

    async fn poll_topics(&mut self) {
        let names: Vec<String> = self.state.lock().topics.keys().cloned().collect();
        if names.is_empty() {
            return;
        }
        let mut partitions = BTreeSet::new();
        for names in names.chunks(TOPICS_MAX) {
            partitions.extend(self.describe_topics(names).await);
        }

        let ends = groups::list_offsets(&self.admin, &partitions, OffsetSpec::Latest).await;
        let (sums, now) = (end_offsets_by_topic(&ends), Instant::now());
        self.update_topics(|name, topic| {
            if let Some(end) = sums.get(name) {
                let own = ends.range(TopicPartition::new(name, 0)..=TopicPartition::new(name, i32::MAX));
                topic.shares.sample(own.filter_map(|(_, end)| end.as_ref().ok().copied()).collect(), now);
                topic.records_in.sample(now, *end as f64);
                topic.stats.is_idle = topic.stats.end_offsets == Some(*end);
                topic.stats.end_offsets = Some(*end);
            }
            topic.stats.records_in_per_second = topic.records_in.per_second(now);
            false
        });
        if self.polls.is_multiple_of(STATS_EVERY) {
            self.poll_sizes().await;
            self.poll_transactions(&ends).await;
        }
    }

    /// Reports the topics that have changed, and returns the partitions of all that exist.
    async fn describe_topics(&self, names: &[String]) -> Vec<TopicPartition> {
        let cached = if self.has_metadata { topics::describe_cached(&self.admin, names) } else { None };
        let described = match cached {
            Some(views) => Ok(views),
            None => topics::describe(&self.admin, names.to_vec()).await,
        };
        let views = match described {
            Ok(views) => views,
            Err(error) => names.iter().map(|name| (name.clone(), Err(error.clone()))).collect(),
        };
        let mut configs = BTreeMap::new();
        if self.polls % CONFIGS_EVERY == CONFIGS_EVERY - 1 {
            configs = topics::configs(&self.admin, names.to_vec()).await;
        }
        let reassignments = topics::reassignments(&self.admin, views.values().flatten().flatten()).await;
        let reassignments = reassignments.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot list the reassignments");
            BTreeMap::new()
        });
        let mut partitions = Vec::new();
        self.update_topics(|name, topic| match views.get(name) {
            Some(Ok(view)) => {
                let digest = view.as_ref().map(|view| {
                    let numbers = view.partitions.iter().map(|partition| partition.partition);
                    partitions
                        .extend(numbers.map(|number| TopicPartition::new(Arc::clone(&view.name), number)));
                    let read = configs.get(name).and_then(|configs| configs.clone().ok().flatten());
                    let unread = topic.digest.filter(|_| read.is_none());
                    let digest =
                        Digest::new(&TopicObservation::new(view, read.unwrap_or_default(), &reassignments));
                    unread.map_or(digest, |before| digest.with_configs_of(before))
                });
                topic.observed(digest)
            }
            Some(Err(error)) => {
                tracing::debug!(%error, topic = name, "cannot describe the topic");
                topic.failed(Instant::now())
            }
            None => false,
        });
        partitions
    }

    async fn poll_transactions(&mut self, ends: &Offsets) {
        let found = self.hanging.check(&self.admin, ends, now_ms()).await;
        self.update_topics(|name, topic| {
            found.get(name).is_some_and(|now| topic.hanging.replace(now.clone()).unwrap_or_default() != *now)
        });
    }

    /// Updates all topics, and reports those for which `update` returns `true`.
    fn update_topics(&self, mut update: impl FnMut(&str, &mut MonitoredTopic) -> bool) {
        let mut state = self.state.lock();
        let changed =
            state.topics.iter_mut().filter_map(|(name, topic)| update(name, topic).then(|| name.clone()));
        let changed: Vec<String> = changed.collect();
        drop(state);
        changed.into_iter().for_each(|name| (self.listener)(Change::Topic(name)));
    }

    async fn poll_sizes(&self) {
        let Ok(brokers) = self.admin.describe_log_dirs(Vec::new()).await else { return };
        let mut sizes = BTreeMap::<String, i64>::new();
        let cluster = self.admin.client().cluster();
        for (broker, dirs) in brokers {
            let Ok(dirs) = dirs else { return };
            for replica in dirs.into_iter().flat_map(|dir| dir.replicas) {
                if cluster.leader(&replica.partition) == Some(broker) && !replica.is_future {
                    *sizes.entry(replica.partition.topic.to_string()).or_default() += replica.size_bytes;
                }
            }
        }
        self.update_topics(|name, topic| {
            topic.stats.size_bytes = Some(sizes.get(name).copied().unwrap_or(0));
            topic.stats_changed()
        });
    }

    async fn poll_metrics(&self) {
        let (Some(metrics), Some(cluster)) = (&self.metrics, self.state.lock().cluster.clone()) else {
            return;
        };
        let hosts: Vec<String> = cluster.brokers.iter().map(|broker| broker.host.clone()).collect();
        let topics: BTreeSet<String> = self.state.lock().topics.keys().cloned().collect();
        let queues = self.share_groups();
        if topics.is_empty() && queues.is_empty() {
            return;
        }
        let samples = metrics.samples(&hosts, &topics, &queues).await;
        match &samples {
            Ok(samples) => self.set_refusals(queues, &samples.refusing_groups),
            Err(error) => tracing::debug!("cannot read the brokers' metrics: {error:#}"),
        }
        let bytes = samples.map(|samples| samples.bytes);
        let now = Instant::now();
        self.update_topics(|name, topic| {
            if let Ok(bytes) = &bytes {
                let bytes = bytes.get(name).copied().unwrap_or_default();
                topic.bytes_in.sample(now, bytes.bytes_in);
                topic.bytes_out.sample(now, bytes.bytes_out);
            }
            let is_known = bytes.is_ok();
            topic.stats.bytes_in_per_second = topic.bytes_in.per_second(now).filter(|_| is_known);
            topic.stats.bytes_out_per_second = topic.bytes_out.per_second(now).filter(|_| is_known);
            topic.stats_changed()
        });
    }

    fn share_groups(&self) -> BTreeSet<String> {
        let state = self.state.lock();
        state.groups.iter().filter(|(_, group)| group.query.is_share).map(|(id, _)| id.clone()).collect()
    }

    fn set_refusals(&self, groups: BTreeSet<String>, refusing: &BTreeSet<String>) {
        let now = groups.iter().map(|id| (id.clone(), refusing.contains(id))).collect();
        let before = std::mem::replace(&mut self.state.lock().refusals, now);
        for id in groups.into_iter().filter(|id| before.get(id) != Some(&refusing.contains(id))) {
            (self.listener)(Change::Group(id));
        }
    }

    async fn poll_groups(&mut self) {
        let queries: Vec<GroupQuery> =
            self.state.lock().groups.values().map(|group| group.query.clone()).collect();
        if !queries.is_empty() {
            let ids = queries.iter().map(|query| query.group.clone()).collect();
            let (results, verdicts) = tokio::join!(
                groups::observe(&self.admin, &queries, &mut self.times),
                self.admin.group_verdicts(ids)
            );
            let mut verdicts = BTreeMap::from_iter(verdicts);

            for (query, result) in queries.into_iter().zip(results) {
                if let Err(error) = &result {
                    tracing::debug!(%error, group = query.group, "cannot observe the group");
                }
                let mut state = self.state.lock();
                let mut group = state.groups.get_mut(&query.group).filter(|group| group.query == query);
                let mut changed = false;
                if let (Some(group), Ok(seen)) = (&mut group, &result) {
                    group.progress.sample(seen, Instant::now());
                    let received = verdicts.remove(&query.group).unwrap_or(Ok(None));
                    changed = group.verdict.polled(&query, seen, received, Instant::now());
                }
                changed |= group.is_some_and(|group| group.polled(result, Instant::now(), now_ms()));
                drop(state);
                if changed {
                    (self.listener)(Change::Group(query.group));
                }
            }
        }
        let mut state = self.state.lock();
        let (lags, unknown) = (largest_lags(&state.groups), topics_with_unknown_lag(&state.groups));
        for (name, topic) in &mut state.topics {
            topic.stats.lag_records = lags.get(name).copied().filter(|_| !unknown.contains(name.as_str()));
        }
    }
}

/// The sums of the partitions' end offsets. Topics with a partition that failed are left out: when it
/// responds again, all its records would look new.
fn end_offsets_by_topic(ends: &Offsets) -> BTreeMap<String, i64> {
    let mut sums = BTreeMap::<&Arc<str>, Option<i64>>::new();
    for (partition, end) in ends {
        let sum = sums.entry(&partition.topic).or_insert(Some(0));
        *sum = sum.zip(end.as_ref().ok()).map(|(sum, end)| sum + end);
    }
    sums.into_iter().filter_map(|(topic, sum)| Some((topic.to_string(), sum?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_with_a_failed_partition_has_no_sum() {
        let failed = || Err(ClientError::Usage("b-1 has no leader".into()));
        let ends = [("a", 0, Ok(2)), ("a", 1, Ok(3)), ("b", 0, Ok(4)), ("b", 1, failed())];
        let ends = ends.into_iter().map(|(topic, number, end)| (TopicPartition::new(topic, number), end));
        assert_eq!(end_offsets_by_topic(&ends.collect()), BTreeMap::from([("a".to_owned(), 5)]));
    }
}
