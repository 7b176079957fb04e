//! What the leaders of all partitions share: the brokers that may join an ISR, and the proposed ISR changes that wait for
//! the controller (Kafka's `AlterPartitionManager`).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use millrace_protocol::Uuid;
use millrace_replication::leader::{ActiveBrokers, IsrProposal};
use millrace_runtime::rate_limit::RateLimited;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// How long clients still see a broker that has died or stopped.
const LISTED_AFTER_LEAVING: Duration = Duration::from_secs(5);
/// How often all replicas are checked, in case a change was not announced.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The racks of the registered brokers, by node id (`broker.rack`).
pub type Racks = BTreeMap<i32, String>;

/// Proposed ISR changes by topic id and partition.
pub type IsrProposals = HashMap<(Uuid, i32), IsrProposal>;

#[derive(Debug)]
pub struct IsrManager {
    /// How long a follower may lag before it is removed from the ISR (`replica.lag.time.max.ms`).
    lag_time_max_ms: i64,
    active_brokers: ArcSwap<ActiveBrokers>,
    /// Brokers that were active until a moment ago.
    left: Mutex<BTreeMap<i32, Instant>>,
    racks: ArcSwap<Racks>,
    /// When each active broker last sent a Fetch request.
    fetched_at: Mutex<BTreeMap<i32, Instant>>,
    /// The brokers that do not fetch, while the controller cannot be reached either.
    unreachable: ArcSwap<Vec<i32>>,
    proposals: Mutex<IsrProposals>,
    proposed: Notify,
    /// The partitions whose followers the next check examines, by topic id and number.
    unsettled: Mutex<BTreeSet<(Uuid, i32)>>,
    health_reports: AtomicU64,
    sweeps: RateLimited,
}

impl IsrManager {
    pub(crate) fn new(lag_time_max: Duration) -> Self {
        Self {
            lag_time_max_ms: i64::try_from(lag_time_max.as_millis()).unwrap_or(i64::MAX),
            active_brokers: ArcSwap::default(),
            left: Mutex::default(),
            racks: ArcSwap::default(),
            fetched_at: Mutex::default(),
            unreachable: ArcSwap::default(),
            proposals: Mutex::default(),
            proposed: Notify::new(),
            unsettled: Mutex::default(),
            health_reports: AtomicU64::new(0),
            sweeps: RateLimited::new(SWEEP_INTERVAL),
        }
    }

    pub(crate) fn lag_time_max_ms(&self) -> i64 {
        self.lag_time_max_ms
    }

    /// The racks of active brokers. A consumer can only read from these.
    pub(crate) fn racks(&self) -> arc_swap::Guard<Arc<Racks>> {
        self.racks.load()
    }

    pub(crate) fn set_racks(&self, racks: Racks) {
        self.racks.store(Arc::new(racks));
    }

    pub(crate) fn active_brokers(&self) -> arc_swap::Guard<Arc<ActiveBrokers>> {
        self.active_brokers.load()
    }

    pub(crate) fn set_active_brokers(&self, brokers: ActiveBrokers) {
        let mut left = self.left.lock();
        left.retain(|id, since| since.elapsed() < LISTED_AFTER_LEAVING && !brokers.contains_key(id));
        let previous = self.active_brokers.swap(Arc::new(brokers.clone()));
        let missing = previous.keys().filter(|id| !brokers.contains_key(id));
        left.extend(missing.map(|id| (*id, Instant::now())));
    }

    /// Records that a Fetch request of a follower has arrived.
    pub(crate) fn fetch_arrived(&self, broker: i32) {
        if self.active_brokers.load().contains_key(&broker) {
            self.fetched_at.lock().insert(broker, Instant::now());
        }
    }

    pub fn has_fetched_within(&self, broker: i32, duration: Duration) -> bool {
        self.fetched_at.lock().get(&broker).is_some_and(|at| at.elapsed() < duration)
    }

    pub fn set_unreachable(&self, brokers: Vec<i32>) {
        self.unreachable.store(Arc::new(brokers));
    }

    pub(crate) fn unreachable(&self) -> arc_swap::Guard<Arc<Vec<i32>>> {
        self.unreachable.load()
    }

    pub(crate) fn has_just_left(&self, broker: i32) -> bool {
        self.left.lock().get(&broker).is_some_and(|since| since.elapsed() < LISTED_AFTER_LEAVING)
    }

    pub(crate) fn add_unsettled(&self, topic_id: Uuid, index: i32) {
        self.unsettled.lock().insert((topic_id, index));
    }

    pub(crate) fn take_unsettled(&self) -> BTreeSet<(Uuid, i32)> {
        std::mem::take(&mut *self.unsettled.lock())
    }

    /// Whether this check has to visit all replicas. Returns true once in each interval.
    pub(crate) fn begins_sweep(&self) -> bool {
        self.sweeps.admit().is_some()
    }

    /// Records that a replica may need a repair or a comparison before it can be in sync.
    pub(crate) fn report_health(&self) {
        self.health_reports.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn health_reports(&self) -> u64 {
        self.health_reports.load(Ordering::Acquire)
    }

    pub(crate) fn propose(&self, topic_id: Uuid, index: i32, proposal: IsrProposal) {
        self.proposals.lock().insert((topic_id, index), proposal);
        self.proposed.notify_one();
    }

    /// Waits for proposals and removes them.
    pub async fn proposals(&self) -> IsrProposals {
        loop {
            let proposals = std::mem::take(&mut *self.proposals.lock());
            if !proposals.is_empty() {
                return proposals;
            }
            self.proposed.notified().await;
        }
    }
}
