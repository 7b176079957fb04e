//! The records of a ShareFetch, now or when some become available (Kafka's `DelayedShareFetch`).
//!
//! New and released records wake one waiting fetch, in the order of arrival. When a fetch ends, it wakes the next one if records
//! remain. So a record costs the same however many members wait.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use millrace_coordinator::share::delivery::FetchLimits;
use millrace_log::FileRange;
use millrace_metadata::config::ShareGroupConfig;
use millrace_protocol::messages::share_fetch::AcquiredRecords;
use millrace_protocol::{ErrorCode, Uuid};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::queue::{Attempt, Subscription};
use super::{PartitionKey, Queues, ShareSession};

/// How often a fetch with `fetch.min.bytes` looks again. It cannot wait in line, because other members may want less.
const BYTES_MIN_CHECK: Duration = Duration::from_millis(50);
/// The least duration of a failed fetch without records that follows another failed one. Java's consumer does not pause, and
/// never removes a partition from its session that it has added only to acknowledge records.
const ERROR_PAUSE: Duration = Duration::from_millis(50);

/// The parameters of a request.
pub(crate) struct Fetch {
    /// The session, which has the partitions to read.
    pub(crate) session: Arc<ShareSession>,
    /// The settings of the group.
    pub(crate) config: ShareGroupConfig,
    /// When the wait for records ends.
    pub(crate) deadline: Instant,
    /// The size that is worth waiting for.
    pub(crate) bytes_min: usize,
    /// The limit for the size of all records.
    pub(crate) bytes_max: usize,
    /// The limit for the number of records.
    pub(crate) records_max: usize,
    /// See [`FetchLimits::is_strict`].
    pub(crate) is_strict: bool,
}

/// A partition in the response.
pub(crate) struct Fetched {
    /// The partition.
    pub(crate) key: PartitionKey,
    /// Why the partition cannot be read.
    pub(crate) error_code: ErrorCode,
    /// The batches, and which of their records the member has acquired.
    pub(crate) records: Option<(FileRange, Vec<AcquiredRecords>)>,
}

/// The queues that a fetch reads.
struct Sources<'a> {
    subscriptions: Vec<(PartitionKey, Arc<Subscription>)>,
    config: &'a ShareGroupConfig,
}

impl Drop for Sources<'_> {
    fn drop(&mut self) {
        self.subscriptions.iter().for_each(|(_, it)| it.queue.wake_if_available(self.config));
    }
}

/// Fails with the error for the partitions of a topic if the client may not read it.
type TopicCheck<'a> = &'a (dyn Fn(Uuid) -> Result<(), ErrorCode> + Send + Sync);

impl Fetch {
    /// Returns the partitions of the response, and how long it has waited. `check` runs before each read, also after a wait.
    pub(crate) async fn run(&self, queues: &Arc<Queues>, check: TopicCheck<'_>) -> (Vec<Fetched>, Duration) {
        let (sources, mut fetched) = self.subscribe(queues, check);
        let started = Instant::now();
        // Unknown topics are not urgent, because a client repeats them in every fetch.
        let is_unknown =
            |code| matches!(code, ErrorCode::UNKNOWN_TOPIC_ID | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        let is_urgent = fetched.iter().any(|it| !is_unknown(it.error_code));
        let pause = if self.session.state.lock().has_failed { ERROR_PAUSE } else { Duration::ZERO };
        let error_deadline = self.deadline.min(started + pause);
        let deadline = if is_urgent { error_deadline } else { self.deadline };
        let mut waited = Duration::ZERO;
        if self.records_max > 0 && self.bytes_max > 0 && !sources.subscriptions.is_empty() {
            fetched.extend(self.wait(&sources, check, deadline, &mut waited).await);
            self.add_empty(&sources, &mut fetched);
        }
        // The next fetch in line does not wait for the pause.
        drop(sources);
        let has_failed = fetched.iter().any(|it| it.error_code.is_err());
        if has_failed && fetched.iter().all(|it| it.records.is_none()) && Instant::now() < error_deadline {
            let paused = Instant::now();
            sleep_until(error_deadline).await;
            waited += paused.elapsed();
        }
        let mut state = self.session.state.lock();
        state.has_failed = has_failed;
        for failed in fetched.iter().filter(|it| it.error_code.is_err()) {
            state.partitions.entry(failed.key).and_modify(|partition| partition.is_due = true);
        }
        (fetched, waited)
    }

    /// The queues of the session's partitions, and the partitions that have failed.
    fn subscribe(&self, queues: &Arc<Queues>, check: TopicCheck<'_>) -> (Sources<'_>, Vec<Fetched>) {
        let (mut subscriptions, mut failed) = (Vec::new(), Vec::new());
        let mut state = self.session.state.lock();
        for (&key, partition) in &mut state.partitions {
            let running = partition.subscription.take().filter(|it| it.queue.is_running());
            let subscribe = || queues.subscribe(&self.session.group, key).map(Arc::new);
            match check(key.0).and_then(|()| running.map_or_else(subscribe, Ok)) {
                Ok(subscription) => {
                    subscriptions.push((key, Arc::clone(partition.subscription.insert(subscription))));
                }
                Err(error_code) => failed.push(Fetched { key, error_code, records: None }),
            }
        }
        let first = state.fetches.checked_rem(subscriptions.len()).unwrap_or(0);
        subscriptions.rotate_left(first);
        state.fetches = state.fetches.wrapping_add(usize::from(self.records_max > 0));
        (Sources { subscriptions, config: &self.config }, failed)
    }

    async fn wait(
        &self,
        sources: &Sources<'_>,
        check: TopicCheck<'_>,
        deadline: Instant,
        waited: &mut Duration,
    ) -> Vec<Fetched> {
        loop {
            // Before the read, so that no change is missed.
            let woken: Vec<_> =
                sources.subscriptions.iter().map(|(_, it)| Box::pin(it.queue.woken())).collect();
            let is_late = Instant::now() >= deadline || self.session.closed.is_cancelled();
            let lacks_bytes =
                !is_late && self.bytes_min > 1 && self.available_bytes(sources) < self.bytes_min;
            let (fetched, has_more) =
                if lacks_bytes { (Vec::new(), false) } else { self.read(sources, check) };
            if is_late || !fetched.is_empty() {
                return fetched;
            }
            let started = Instant::now();
            if has_more {
                tokio::task::yield_now().await;
            } else if self.bytes_min > 1 {
                sleep_until(deadline.min(started + BYTES_MIN_CHECK)).await;
            } else {
                let _ =
                    timeout_at(deadline, self.session.closed.run_until_cancelled(select_all(woken))).await;
            }
            *waited += started.elapsed();
        }
    }

    /// An estimate: it includes records that other members hold.
    fn available_bytes(&self, sources: &Sources<'_>) -> usize {
        let queues = sources.subscriptions.iter().map(|(_, it)| &it.queue);
        queues.map(|queue| queue.available_bytes(&self.config)).fold(0, usize::saturating_add)
    }

    /// The partitions with records or errors, and whether another read may find records at once.
    fn read(&self, sources: &Sources<'_>, check: TopicCheck<'_>) -> (Vec<Fetched>, bool) {
        let (member, is_strict) = (self.session.member, self.is_strict);
        let mut limits = FetchLimits { member, records_max: self.records_max, is_strict, is_first: true };
        let (mut fetched, mut bytes_max, mut has_more) = (Vec::new(), self.bytes_max, false);
        for &(key, ref subscription) in &sources.subscriptions {
            let is_open = || !self.session.closed.is_cancelled();
            let attempt =
                check(key.0).and_then(|()| subscription.acquire(&limits, bytes_max, &self.config, is_open));
            match attempt {
                Ok(Attempt::Nothing) => {}
                Ok(Attempt::Again) => has_more = true,
                Ok(Attempt::Acquired(file, acquisition)) => {
                    subscription.queue.partition.observe_share_fetch(false, file.len);
                    bytes_max = bytes_max.saturating_sub(file.len);
                    limits.records_max = limits.records_max.saturating_sub(acquisition.count);
                    limits.is_first = false;
                    let is_full = acquisition.is_isolated() || limits.records_max == 0 || bytes_max == 0;
                    let records = Some((file, acquisition.ranges));
                    fetched.push(Fetched { key, error_code: ErrorCode::NONE, records });
                    if is_full {
                        break;
                    }
                }
                Err(error_code) => {
                    subscription.queue.partition.observe_share_fetch(true, 0);
                    fetched.push(Fetched { key, error_code, records: None });
                }
            }
        }
        (fetched, has_more)
    }

    /// Adds the partitions that are new in the session, or have had an error.
    fn add_empty(&self, sources: &Sources<'_>, fetched: &mut Vec<Fetched>) {
        let mut state = self.session.state.lock();
        for &(key, _) in &sources.subscriptions {
            if state.partitions.get_mut(&key).is_some_and(|partition| std::mem::take(&mut partition.is_due)) {
                fetched.push(Fetched { key, error_code: ErrorCode::NONE, records: None });
            }
        }
    }
}
