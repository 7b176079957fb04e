//! Copies partitions that one other broker leads, with one connection and one Fetch in flight (Kafka's
//! `ReplicaFetcherThread`). The Fetch waits at the leader until there are records, and the next one acknowledges them.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::select_all;
use millrace_client::net::{ExclusiveConnection, RequestOptions};
use millrace_client::{Backoff, ClientError};
use millrace_metadata::image::ClusterImage;
use millrace_network::Peers;
use millrace_protocol::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic, PartitionData, ReplicaState,
};
use millrace_protocol::messages::fetch_local_start::FetchLocalStartRequest;
use millrace_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use millrace_protocol::{ErrorCode, Uuid};
use millrace_replication::follower::FetchPosition;
use millrace_runtime::Tasks;
use millrace_runtime::rate_limit::RateLimited;
use parking_lot::Mutex;
use prometheus::IntCounter;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{debug, warn};

use crate::{FetchOutcome, Partition, Partitions, ReplicationConfig};

/// How long the leader may take to answer, in addition to the time that it waits for records.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait after an error. The time doubles with each further error, up to `replica.fetch.backoff.ms`.
const BACKOFF: Duration = Duration::from_millis(20);
/// A new Fetch contains all partitions, so creating many topics would take quadratic time if each one caused a new Fetch.
const CHANGE_INTERVAL: Duration = Duration::from_millis(200);
/// With many partitions the interval grows, so that a Fetch is answered before the next one replaces it.
const CHANGE_INTERVAL_PER_PARTITION: Duration = Duration::from_micros(30);
/// If a new connection takes longer than this, the previous one is used again as soon as its Fetch is answered.
const RECONNECT_WAIT: Duration = Duration::from_millis(100);
/// How long that answer may take, in addition to the time that the leader waits for records.
const RECOVERY_MAX: Duration = Duration::from_secs(2);
/// How often the fetcher checks whether throttled partitions can be copied again.
const THROTTLE_PAUSE: Duration = Duration::from_millis(100);
/// How often the fetcher checks whether a Streams group still has members.
const STREAMS_PAUSE: Duration = Duration::from_secs(1);
/// How long the controller may take to decide about a leader that has closed its connection.
const DECISION_MAX: Duration = Duration::from_secs(1);
/// The limit of `num.replica.fetchers`. Each fetcher has a connection, and a response in memory.
const FETCHERS_MAX: u32 = 32;
/// How long the next Fetch waits for flushes. It leaves slower partitions out, and then waits at most as long at the leader,
/// so that another Fetch acknowledges them soon.
const FLUSH_WAIT: Duration = Duration::from_millis(10);
/// The first version with `replica_state`.
const FETCH_VERSION_MIN: i16 = 15;
/// Special timestamps of ListOffsets.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

static PARTITION_ERRORS: RateLimited = RateLimited::new(Duration::from_secs(10));

/// Topic id and partition number.
type Key = (Uuid, i32);

/// The partitions of one fetcher: number `index` of the `count` parts of what a broker leads.
#[derive(Debug, Clone, Copy)]
struct Shard {
    leader_id: i32,
    index: u32,
    count: u32,
}

impl Shard {
    /// Uses Fibonacci hashing. A remainder would leave fetchers idle, because each of three brokers leads every third partition.
    fn contains(self, (topic_id, partition): Key) -> bool {
        let topic = u128::from_be_bytes(topic_id.0) as u32;
        let hash = topic.wrapping_add_signed(partition).wrapping_mul(0x9e37_79b9);
        (u64::from(hash) * u64::from(self.count)) >> 32 == u64::from(self.index)
    }
}

/// What a fetcher keeps from one connection to the next.
#[derive(Default)]
struct ShardState {
    link: LeaderLink,
    session: FetchSession,
    /// Errors since the last response or change of the partitions.
    failures: u32,
    is_storing: Arc<AtomicBool>,
}

/// The connection of a fetcher.
#[derive(Default)]
struct LeaderLink {
    /// After a change of the partitions, it may still wait for the response to an abandoned Fetch.
    connection: Option<ExclusiveConnection>,
    /// The registration of the process at its other end.
    broker_epoch: Option<i64>,
    /// Consecutive attempts to connect whose TLS handshake has timed out.
    slow_handshakes: u32,
}

impl LeaderLink {
    /// A connection that is ready for a request. A new one is usually faster than the response to an abandoned Fetch, but the
    /// previous one is given up only for one that works.
    async fn ready(
        &mut self,
        fetchers: &Fetchers,
        leader_id: i32,
    ) -> Result<&mut ExclusiveConnection, ClientError> {
        let image = (fetchers.image)();
        let broker_epoch = image.broker(leader_id).map(|broker| broker.epoch);
        if std::mem::replace(&mut self.broker_epoch, broker_epoch) != broker_epoch {
            self.connection = None;
        }

        let Self { connection, slow_handshakes, .. } = self;
        let mut failure = ClientError::Closed;
        let new = async {
            let connected = fetchers.peers.connect_exclusive(&image, leader_id, *slow_handshakes).await;
            let is_slow = connected.as_ref().is_err_and(ClientError::is_handshake_timeout);
            *slow_handshakes = if is_slow { *slow_handshakes + 1 } else { 0 };
            connected.map_err(|error| failure = error)
        };
        let previous = async {
            let previous = connection.as_mut()?;
            tokio::time::sleep(RECONNECT_WAIT).await;
            let wait_max = (fetchers.config)().fetch_wait_max + RECOVERY_MAX;
            let is_ready = tokio::time::timeout(wait_max, previous.recover()).await.unwrap_or(false);
            connection.take().filter(|_| is_ready)
        };

        let ready = tokio::select! {
            biased;
            Ok(new) = new => new,
            Some(previous) = previous => previous,
            else => return Err(failure),
        };
        Ok(connection.insert(ready))
    }
}

/// A partition that this broker follows.
struct FollowedPartition {
    partition: Arc<Partition>,
    /// The position and the log start that the leader's fetch session contains.
    sent: Option<(FetchPosition, i64)>,
    /// Whether that position is not the end of the log, because the records are only searched for Streams groups.
    is_searching: bool,
    failures: u32,
}

struct Fetcher<'a> {
    node_id: i32,
    config: ReplicationConfig,
    connection: &'a mut ExclusiveConnection,
    session: FetchSession,
    followed: HashMap<Key, FollowedPartition>,
    /// Partitions whose position the next request must contain.
    changed: BTreeSet<Key>,
    /// Partitions that are left out until their records are flushed.
    flushing: BTreeSet<Key>,
    /// Partitions that are left out after an error, and until when.
    paused: BTreeSet<(Instant, Key)>,
    /// Paused partitions that the leader's fetch session still contains.
    forgotten: Vec<Key>,
    /// Size of the records in the last response for partitions that are throttled.
    throttled_bytes: usize,
    lost_records: IntCounter,
}

/// The fetch session at the leader (KIP-227). Epoch 0 requests a new one, which replaces the one with this id.
#[derive(Debug, Clone, Copy, Default)]
struct FetchSession {
    id: i32,
    epoch: i32,
}

/// The fetchers of this broker, `num.replica.fetchers` for each leader (Kafka's `ReplicaFetcherManager`).
pub struct Fetchers {
    node_id: i32,
    partitions: Arc<Partitions>,
    peers: Arc<Peers>,
    image: Box<dyn Fn() -> Arc<ClusterImage> + Send + Sync>,
    config: Box<dyn Fn() -> ReplicationConfig + Send + Sync>,
    /// The brokers whose partitions this one copies, and when they have closed the connection.
    leaders: Mutex<BTreeMap<i32, Option<Instant>>>,
    /// By leader: whether each of its fetchers is storing a response.
    storing: Mutex<BTreeMap<i32, Vec<Arc<AtomicBool>>>>,
    /// `num.replica.fetchers`.
    count: watch::Sender<u32>,
}

impl Fetchers {
    /// `image` and `config` return the current values.
    pub fn new(
        node_id: i32,
        partitions: Arc<Partitions>,
        peers: Arc<Peers>,
        image: impl Fn() -> Arc<ClusterImage> + Send + Sync + 'static,
        config: impl Fn() -> ReplicationConfig + Send + Sync + 'static,
    ) -> Self {
        let (image, config) = (Box::new(image), Box::new(config));
        Self {
            node_id,
            partitions,
            peers,
            image,
            config,
            leaders: Mutex::default(),
            storing: Mutex::default(),
            count: watch::Sender::new(1),
        }
    }

    /// Sets the number of fetchers that [`Fetchers::run`] runs for each leader, from 1 to 32.
    pub fn set_count(&self, count: u32) {
        let count = count.clamp(1, FETCHERS_MAX);
        self.count.send_if_modified(|current| std::mem::replace(current, count) != count);
    }

    /// Divides the partitions that `leader_id` leads among fetchers that run in `tasks`, until the broker stops.
    pub async fn run(self: Arc<Self>, leader_id: i32, tasks: Tasks) {
        let mut counts = self.count.subscribe();
        let stop = watch::Sender::new(());
        loop {
            let count = *counts.borrow_and_update();
            for index in 0..count {
                let (fetchers, mut stopped) = (Arc::clone(&self), stop.subscribe());
                tasks.spawn(async move {
                    tokio::select! {
                        biased;
                        _ = stopped.changed() => {}
                        () = fetchers.run_shard(Shard { leader_id, index, count }) => {}
                    }
                });
            }
            if counts.changed().await.is_err() {
                return;
            }
            // All fetchers end before the next ones start, so that no partition ever has two.
            stop.send_replace(());
            stop.closed().await;
            self.storing.lock().remove(&leader_id);
        }
    }

    async fn run_shard(&self, shard: Shard) {
        let mut leaderships = self.partitions.leadership_changes();
        let mut state = ShardState::default();
        self.storing.lock().entry(shard.leader_id).or_default().push(Arc::clone(&state.is_storing));
        loop {
            leaderships.mark_unchanged();
            let followed = followed_partitions(&self.partitions, shard);
            if followed.is_empty() {
                state.link.connection = None;
                if leaderships.changed().await.is_err() {
                    return;
                }
                continue;
            }
            // When the leader gets or loses partitions, the pending Fetch is abandoned, because it may wait
            // for up to `replica.fetch.wait.max.ms`.
            let is_changed = wait_for_change(&mut leaderships, change_interval(followed.len()), || {
                !is_same(&followed_partitions(&self.partitions, shard), &followed)
            });
            tokio::select! {
                biased;
                () = is_changed => {
                    state.is_storing.store(false, Ordering::Release);
                    state.failures = 0;
                }
                error = fetch(shard, self, &followed, &mut state) => {
                    debug!(leader = shard.leader_id, "cannot fetch from the leader: {error}");
                    state.link.connection = None;
                    state.is_storing.store(false, Ordering::Release);
                    let longest = (self.config)().fetch_backoff_max;
                    tokio::time::sleep(backoff(state.failures, longest)).await;
                    state.failures += 1;
                }
            }
        }
    }

    /// Whether a fetcher for a leader is storing a response.
    pub fn is_storing(&self, leader: i32) -> bool {
        self.storing.lock().get(&leader).into_iter().flatten().any(|flag| flag.load(Ordering::Acquire))
    }

    /// Whether this broker copies partitions of others.
    pub fn has_leaders(&self) -> bool {
        !self.leaders.lock().is_empty()
    }

    /// Whether the controller has to decide if a leader is dead. Until then, at most one second, the metadata may name it.
    pub fn awaits_decision(&self) -> bool {
        awaits_decision(&self.leaders.lock(), &(self.image)())
    }

    /// Records that the connection to a leader was opened, or closed by that leader.
    fn set_connected(&self, leader: i32, is_connected: bool) {
        self.leaders.lock().insert(leader, (!is_connected).then(Instant::now));
    }
}

fn awaits_decision(closed: &BTreeMap<i32, Option<Instant>>, image: &ClusterImage) -> bool {
    closed.iter().any(|(id, at)| at.is_some_and(|at| at.elapsed() < DECISION_MAX) && image.is_active(*id))
}

fn change_interval(partitions: usize) -> Duration {
    CHANGE_INTERVAL.max(CHANGE_INTERVAL_PER_PARTITION * u32::try_from(partitions).unwrap_or(u32::MAX))
}

/// Waits until `is_changed` after a change of leaderships. Checks at most once in each `interval`.
async fn wait_for_change(
    leaderships: &mut watch::Receiver<()>,
    interval: Duration,
    is_changed: impl Fn() -> bool,
) {
    let mut checked = Instant::now();
    while leaderships.changed().await.is_ok() {
        tokio::time::sleep_until(checked + interval).await;
        leaderships.mark_unchanged();
        if is_changed() {
            return;
        }
        checked = Instant::now();
    }
}

/// The partitions that the fetcher of `shard` copies, with their leader epochs. Excludes partitions on a disk that has
/// failed or is full, because the leader would wait for them, and those that are being repaired.
fn followed_partitions(partitions: &Partitions, shard: Shard) -> Vec<(Arc<Partition>, i32)> {
    let mut followed = Vec::new();
    partitions.for_each(|partition| {
        let leadership = partition.leadership();
        let is_followed = !leadership.is_leader
            && leadership.leader_id == shard.leader_id
            && shard.contains((partition.topic_id(), partition.index()))
            && !partition.data_dir().is_offline()
            && !partition.is_held();
        followed.extend(is_followed.then(|| (Arc::clone(partition), leadership.leader_epoch)));
    });
    followed.sort_unstable_by_key(|(partition, _)| (partition.topic_id(), partition.index()));
    followed
}

fn is_same(one: &[(Arc<Partition>, i32)], other: &[(Arc<Partition>, i32)]) -> bool {
    let mut pairs = one.iter().zip(other);
    one.len() == other.len()
        && pairs.all(|((one, one_epoch), (other, other_epoch))| {
            Arc::ptr_eq(one, other) && one_epoch == other_epoch
        })
}

fn backoff(failures: u32, longest: Duration) -> Duration {
    Backoff { first: BACKOFF, longest }.wait(failures.saturating_add(1), fastrand::f64())
}

/// Fetches until the connection fails.
async fn fetch(
    Shard { leader_id, count, .. }: Shard,
    fetchers: &Fetchers,
    followed: &[(Arc<Partition>, i32)],
    state: &mut ShardState,
) -> ClientError {
    let ShardState { link, session, failures, is_storing } = state;
    let connection = match link.ready(fetchers, leader_id).await {
        Ok(connection) => connection,
        Err(error) => return error,
    };
    fetchers.set_connected(leader_id, true);
    let followed: HashMap<_, _> = followed
        .iter()
        .map(|(partition, _)| {
            let key = (partition.topic_id(), partition.index());
            (
                key,
                FollowedPartition {
                    partition: Arc::clone(partition),
                    sent: None,
                    is_searching: false,
                    failures: 0,
                },
            )
        })
        .collect();
    let node_id = fetchers.node_id;
    let mut config = (fetchers.config)();
    // The fetchers of a leader share the limit, so that their number does not multiply the memory.
    config.response_bytes_max /= count as i32;
    let mut fetcher = Fetcher {
        node_id,
        config,
        connection,
        session: FetchSession { epoch: 0, ..*session },
        changed: followed.keys().copied().collect(),
        followed,
        flushing: BTreeSet::new(),
        paused: BTreeSet::new(),
        forgotten: Vec::new(),
        throttled_bytes: 0,
        lost_records: fetchers.partitions.metrics().lost_records.clone(),
    };
    // Counts throttled bytes, and returns whether they are copied too fast. The limit can change at any time.
    let throttle = |bytes: usize| {
        fetchers.partitions.copied_from_leaders().add(bytes, (fetchers.config)().follower_throttled_rate)
    };
    loop {
        fetcher.resume_partitions();
        is_storing.store(true, Ordering::Release);
        fetcher.wait_for_flushes().await;
        is_storing.store(false, Ordering::Release);
        if let Some(until) = fetcher.all_paused_until() {
            tokio::time::sleep_until(until).await;
            continue;
        }
        let image = (fetchers.image)();
        let options = RequestOptions {
            version_min: FETCH_VERSION_MIN,
            version_max: image.replica_fetch_version(),
            ..RequestOptions::with_timeout(fetcher.config.fetch_wait_max + REQUEST_TIMEOUT)
        };
        // The broker may have registered again since the last request.
        let broker_epoch = image.broker(node_id).map_or(-1, |broker| broker.epoch);
        if fetcher.throttled_bytes > 0 {
            throttle(std::mem::take(&mut fetcher.throttled_bytes));
        }
        let request = fetcher.request(&image, broker_epoch, || throttle(0));
        drop(image);
        let response = match fetcher.connection.send_with(options, request).await {
            Ok(response) => response,
            Err(error) => {
                if matches!(error, ClientError::Disconnected { .. }) {
                    fetchers.set_connected(leader_id, false);
                }
                return error;
            }
        };
        *failures = 0;
        is_storing.store(true, Ordering::Release);
        let handled = fetcher.handle(response).await;
        *session = fetcher.session;
        if let Err(error) = handled {
            return error;
        }
    }
}

impl Fetcher<'_> {
    /// When the first partition can be fetched again, if all are left out. The leader would respond to an empty Fetch at once.
    fn all_paused_until(&self) -> Option<Instant> {
        let (until, _) = self.paused.first()?;
        (self.paused.len() == self.followed.len()).then_some(*until)
    }

    /// Ends the pauses whose time is over.
    fn resume_partitions(&mut self) {
        while let Some((until, key)) =
            self.paused.first().copied().filter(|(until, _)| *until <= Instant::now())
        {
            self.paused.remove(&(until, key));
            self.changed.insert(key);
        }
    }

    /// Waits a moment for the flushes of the records that have just arrived, so that the next request can acknowledge them. If
    /// all partitions are left out, waits until one of them can be fetched again.
    async fn wait_for_flushes(&mut self) {
        let flush_of = |key: &Key| {
            let partition = &self.followed.get(key)?.partition;
            Some(partition.flushed(partition.log().end_offset()))
        };
        // The request deals with errors, and with flushes that have not ended.
        let arrived = async {
            for flushed in self.changed.iter().filter_map(flush_of) {
                let _ = flushed.await;
            }
        };
        let _ = tokio::time::timeout(FLUSH_WAIT, arrived).await;

        if !self.flushing.is_empty() && self.flushing.len() + self.paused.len() == self.followed.len() {
            let until_resumed =
                self.paused.first().map_or(Duration::MAX, |(until, _)| *until - Instant::now());
            let flushes = self.flushing.iter().filter_map(flush_of).map(Box::pin);
            let _ = tokio::time::timeout(until_resumed, select_all(flushes)).await;
        }
        self.changed.append(&mut self.flushing);
    }

    /// The next request: the partitions whose position has changed, and those that the leader must leave out. These include
    /// throttled ones if `is_too_fast`.
    fn request(
        &mut self,
        image: &ClusterImage,
        broker_epoch: i64,
        is_too_fast: impl Fn() -> bool,
    ) -> FetchRequest {
        // Most requests do not need the time.
        let now = LazyCell::new(Instant::now);
        let mut topics: Vec<FetchTopic> = Vec::new();
        for (topic_id, index) in std::mem::take(&mut self.changed) {
            let Some(followed) = self.followed.get_mut(&(topic_id, index)) else { continue };
            if followed.partition.is_throttled_follower() && is_too_fast() {
                self.paused.insert((*now + THROTTLE_PAUSE, (topic_id, index)));
                if followed.sent.take().is_some() {
                    self.forgotten.push((topic_id, index));
                }
                continue;
            }
            let Some(position) = followed.partition.fetch_position() else {
                // The metadata is being applied; afterwards the fetcher starts again.
                self.paused.insert((*now + BACKOFF, (topic_id, index)));
                continue;
            };
            // A fetch offset is an acknowledgement. This follows the read of the position, so that it covers all its records.
            if followed.partition.flush_if_required() {
                if let Some(failure) = followed.partition.flush_failure() {
                    self.back_off((topic_id, index), &describe(failure));
                    continue;
                }
                self.flushing.insert((topic_id, index));
                if followed.sent.take().is_some() {
                    self.forgotten.push((topic_id, index));
                }
                continue;
            }
            let guarded = followed.partition.guarded_position(&position, image, self.node_id);
            followed.is_searching = guarded.is_some();
            let position = guarded.unwrap_or(position);
            let log_start_offset = followed.partition.log_start_offset();
            followed.sent = Some((position, log_start_offset));
            let partition = FetchPartition {
                partition: index,
                current_leader_epoch: position.leader_epoch,
                fetch_offset: position.fetch_offset,
                last_fetched_epoch: position.last_fetched_epoch,
                log_start_offset,
                partition_max_bytes: self.config.fetch_bytes_max,
                ..FetchPartition::default()
            };
            match topics.last_mut() {
                Some(topic) if topic.topic_id == topic_id => topic.partitions.push(partition),
                _ => {
                    topics.push(FetchTopic { topic_id, partitions: vec![partition], ..FetchTopic::default() })
                }
            }
        }
        let mut forgotten: HashMap<Uuid, ForgottenTopic> = HashMap::new();
        for (topic_id, index) in std::mem::take(&mut self.forgotten) {
            // It may be in the request again.
            if self.session.epoch > 0
                && self.followed.get(&(topic_id, index)).is_some_and(|it| it.sent.is_none())
            {
                let topic = forgotten.entry(topic_id).or_default();
                topic.topic_id = topic_id;
                topic.partitions.push(index);
            }
        }
        let until_resumed = self.paused.first().map_or(Duration::MAX, |(until, _)| *until - *now);
        let until_flushed = if self.flushing.is_empty() { Duration::MAX } else { FLUSH_WAIT };
        let wait_max = self.config.fetch_wait_max.min(until_resumed).min(until_flushed);
        FetchRequest {
            replica_state: ReplicaState { replica_id: self.node_id, replica_epoch: broker_epoch },
            max_wait_ms: i32::try_from(wait_max.as_millis()).unwrap_or(i32::MAX),
            min_bytes: self.config.fetch_bytes_min,
            max_bytes: self.config.response_bytes_max,
            session_id: self.session.id,
            session_epoch: self.session.epoch,
            topics,
            forgotten_topics_data: forgotten.into_values().collect(),
            ..FetchRequest::default()
        }
    }

    async fn handle(&mut self, response: FetchResponse) -> Result<(), ClientError> {
        if response.error_code.is_err() {
            debug!("fetch session ended: {}", response.error_code);
            self.start_session();
            return Ok(());
        }
        // Without a session, every request contains all partitions.
        if response.session_id == 0 {
            self.start_session();
        } else {
            let epoch = self.session.epoch.checked_add(1).unwrap_or(1);
            self.session = FetchSession { id: response.session_id, epoch };
        }
        for topic in response.responses {
            for data in topic.partitions {
                self.handle_partition(topic.topic_id, data).await?;
            }
        }
        Ok(())
    }

    fn start_session(&mut self) {
        self.session = FetchSession::default();
        self.changed.extend(self.followed.keys());
        for key in self.paused.iter().map(|(_, key)| key).chain(&self.flushing) {
            self.changed.remove(key);
        }
    }

    async fn handle_partition(&mut self, topic_id: Uuid, mut data: PartitionData) -> Result<(), ClientError> {
        let key = (topic_id, data.partition_index);
        let Some(followed) = self.followed.get_mut(&key) else { return Ok(()) };
        let Some((sent, sent_start)) = followed.sent else { return Ok(()) };
        let (partition, is_searching) = (Arc::clone(&followed.partition), followed.is_searching);
        let records =
            data.records.take().and_then(|records| records.in_memory().cloned()).unwrap_or_default();
        if partition.is_throttled_follower() {
            self.throttled_bytes += records.len();
        }
        let has_records = data.error_code.is_ok() && data.diverging_epoch.epoch < 0;
        let must_wait = if has_records {
            partition.find_streams_groups(data.high_watermark, &records)
        } else {
            Ok(false)
        };
        let outcome = match (must_wait, data.error_code) {
            (Err(failure), _) => Err(failure),
            _ if !is_searching => partition.handle_fetched(&sent, &data, records),
            (Ok(true), _) => {
                self.pause(key, STREAMS_PAUSE);
                return Ok(());
            }
            (_, ErrorCode::NONE) => Ok(FetchOutcome::Continue),
            (_, ErrorCode::OFFSET_OUT_OF_RANGE) => {
                if let Ok(start) = self.list_offset(&partition, &sent, EARLIEST).await? {
                    partition.find_streams_groups_from(start);
                }
                Ok(FetchOutcome::Failed(data.error_code))
            }
            (_, code) => Ok(FetchOutcome::Failed(code)),
        };
        let has_failed = match outcome {
            Ok(FetchOutcome::Continue) => None,
            Ok(FetchOutcome::Truncated(lost)) => {
                self.lost_records.inc_by(lost);
                None
            }
            Ok(FetchOutcome::Failed(ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE))
                if partition.log().is_tiered() =>
            {
                let current_leader_epoch = sent.leader_epoch;
                let request =
                    FetchLocalStartRequest { topic_id, partition_index: key.1, current_leader_epoch };
                let leader = self.connection.send(request).await?;
                partition.continue_at_local_start(&sent, &leader).err().map(describe)
            }
            Ok(FetchOutcome::Failed(code)) => Some(code.message().to_owned()),
            Ok(FetchOutcome::OutOfRange) => {
                let latest = self.list_offset(&partition, &sent, LATEST).await?;
                let earliest = self.list_offset(&partition, &sent, EARLIEST).await?;
                match (earliest, latest) {
                    (Ok(start), Ok(end)) => partition
                        .continue_in_range(&sent, start, end)
                        .map(|lost| self.lost_records.inc_by(lost))
                        .err()
                        .map(describe),
                    (Err(code), _) | (_, Err(code)) => Some(code.message().to_owned()),
                }
            }
            Err(failure) => Some(describe(failure)),
        };
        let Some(followed) = self.followed.get_mut(&key) else { return Ok(()) };
        match has_failed {
            None => {
                followed.failures = 0;
                if is_searching
                    || partition.fetch_position() != Some(sent)
                    || partition.log_start_offset() != sent_start
                {
                    self.changed.insert(key);
                }
            }
            Some(reason) => self.back_off(key, &reason),
        }
        Ok(())
    }

    /// Pauses a partition after an error.
    fn back_off(&mut self, key: Key, reason: &str) {
        let Some(followed) = self.followed.get_mut(&key) else { return };
        let pause = backoff(followed.failures, self.config.fetch_backoff_max);
        followed.failures += 1;
        // The first errors are normal while the leader applies the same change of the metadata.
        if followed.failures > 5
            && let Some(suppressed) = PARTITION_ERRORS.admit()
        {
            warn!(partition = %followed.partition.log().partition(), suppressed, "cannot copy a partition: {reason}");
        }
        self.pause(key, pause);
    }

    /// Leaves a partition out of the next requests.
    fn pause(&mut self, key: Key, duration: Duration) {
        self.paused.insert((Instant::now() + duration, key));
        self.forgotten.push(key);
        if let Some(followed) = self.followed.get_mut(&key) {
            followed.sent = None;
        }
    }

    /// The start or end of the leader's log.
    async fn list_offset(
        &mut self,
        partition: &Partition,
        sent: &FetchPosition,
        timestamp: i64,
    ) -> Result<Result<i64, ErrorCode>, ClientError> {
        let wanted = ListOffsetsPartition {
            partition_index: partition.index(),
            current_leader_epoch: sent.leader_epoch,
            timestamp,
        };
        let topic = ListOffsetsTopic { name: partition.topic().to_owned(), partitions: vec![wanted] };
        let request =
            ListOffsetsRequest { replica_id: self.node_id, topics: vec![topic], ..Default::default() };
        let response = self.connection.send(request).await?;
        let found = response.topics.into_iter().flat_map(|topic| topic.partitions).next();
        Ok(match found {
            Some(found) if found.error_code.is_err() => Err(found.error_code),
            Some(found) => Ok(found.offset),
            None => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
        })
    }
}

fn describe(failure: crate::Failure) -> String {
    failure.message.unwrap_or_else(|| failure.code.message().to_owned())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use millrace_protocol::messages::metadata_records::{
        BrokerRegistrationChangeRecord, RegisterBrokerRecord,
    };

    use super::*;

    #[test]
    fn the_partitions_of_a_leader_are_spread_over_all_fetchers() {
        for (brokers, count) in [(1, 1), (3, 2), (3, 3), (4, 4), (6, 3), (3, 8)] {
            let mut sizes = vec![0; count as usize];
            for partition in (0..20 * count as i32).map(|number| number * brokers) {
                let has_it =
                    |&index: &u32| Shard { leader_id: 1, index, count }.contains((Uuid([7; 16]), partition));
                let owners: Vec<_> = (0..count).filter(has_it).collect();
                assert_eq!(owners.len(), 1, "partition {partition} of {count} fetchers");
                sizes[owners[0] as usize] += 1;
            }
            assert!(sizes.iter().all(|size| (15..=25).contains(size)), "{brokers} brokers: {sizes:?}");
        }
    }

    #[test]
    fn the_controller_decides_about_brokers_that_have_closed_their_connection() {
        let registered =
            RegisterBrokerRecord { broker_id: 2, broker_epoch: 7, fenced: false, ..Default::default() };
        let (image, _) = ClusterImage::new("c").apply(&[registered.into()]).unwrap();
        assert!(!awaits_decision(&[(2, None)].into(), &image));
        let closed = [(2, Some(Instant::now()))].into();
        assert!(awaits_decision(&closed, &image));
        let fenced =
            BrokerRegistrationChangeRecord { broker_id: 2, broker_epoch: 7, fenced: 1, ..Default::default() };
        let (decided, _) = image.apply(&[fenced.into()]).unwrap();
        assert!(!awaits_decision(&closed, &decided));
    }

    #[tokio::test(start_paused = true)]
    async fn frequent_changes_are_checked_together() {
        let (sender, mut leaderships) = watch::channel(());
        let create_topics = async {
            for _ in 0..2000 {
                sender.send_replace(());
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let (checks, started) = (Cell::new(0), Instant::now());
        let is_changed = || checks.replace(checks.get() + 1) == 4;
        tokio::select! {
            () = create_topics => panic!("the change was not noticed"),
            () = wait_for_change(&mut leaderships, change_interval(5000), is_changed) => {}
        }
        let waited = started.elapsed();
        assert!(waited >= 5 * CHANGE_INTERVAL && waited < 6 * CHANGE_INTERVAL, "{waited:?} for five checks");
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_change_is_noticed_at_once() {
        let (sender, mut leaderships) = watch::channel(());
        let change_leader = async {
            tokio::time::sleep(CHANGE_INTERVAL).await;
            sender.send_replace(());
            Instant::now()
        };
        let wait = async {
            wait_for_change(&mut leaderships, change_interval(1), || true).await;
            Instant::now()
        };
        let (changed, noticed) = tokio::join!(change_leader, wait);
        assert!(noticed - changed < Duration::from_millis(5), "after {:?}", noticed - changed);
    }
}
