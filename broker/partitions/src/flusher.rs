//! Runs the flushes of one data directory: small ones together in the rounds of its journal, and the others side by side on
//! threads of their own. A partition has at most one flush here.

use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use millrace_log::{Journal, LogError, Route};
use millrace_runtime::blocking::{self, ThreadPool};
use millrace_runtime::clock::steady_ms;
use parking_lot::Mutex;
use prometheus::Histogram;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::Partition;

/// More flushes at a time would only wait in the queue of the device.
const THREADS_MAX: usize = 64;
/// A task that has requested a flush may go on for long, or hang in a write to another disk.
const GATHER_MAX: Duration = Duration::from_millis(10);
/// How often a simulated flush checks whether its disk is still slow.
const SIMULATED_CHECK: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Flusher {
    journal: Arc<Journal>,
    /// In a simulation, tasks do the work of the threads.
    is_simulated: bool,
    direct_threads: LazyLock<ThreadPool>,
    /// Commits and transactions do not wait for a thread while thousands of partitions join the journal.
    internal_threads: LazyLock<ThreadPool>,
    /// Rounds do not wait for a thread behind direct flushes.
    round_thread: LazyLock<ThreadPool>,
    /// Where the tasks that append run.
    runtime: Option<Handle>,
    progress: Mutex<Progress>,
    /// The flushes that begin together when the task that has requested the first one waits.
    next: Mutex<Vec<Flush>>,
    rounds: Mutex<Rounds>,
    /// Wakes [`run_checkpoints`].
    has_written: mpsc::Sender<()>,
    /// The partitions whose flush has failed without taking the log offline.
    failed: Mutex<Vec<Weak<Partition>>>,
    durations: Histogram,
}

#[derive(Debug, Default)]
struct Rounds {
    /// The flushes of the next round.
    waiting: Vec<Flush>,
    is_running: bool,
}

#[derive(Debug)]
struct Flush {
    partition: Arc<Partition>,
    requested: Instant,
    /// Whether each producer waits for it.
    is_awaited: bool,
}

#[derive(Debug)]
struct Progress {
    /// The flushes that run or wait for a thread.
    unfinished: usize,
    /// Those among them for which each producer waits.
    awaited: usize,
    /// When the last flush ended, or when an awaited one began after a pause.
    at: Instant,
}

impl Flusher {
    pub(crate) fn new(journal: Arc<Journal>, durations: Histogram) -> Arc<Self> {
        let (runtime, (has_written, writes)) = (Handle::try_current().ok(), mpsc::channel(1));
        if let Some(runtime) = &runtime {
            runtime.spawn(run_checkpoints(Arc::clone(&journal), writes));
        }
        Arc::new(Self {
            journal,
            is_simulated: blocking::is_single_threaded(),
            direct_threads: LazyLock::new(|| ThreadPool::new(THREADS_MAX)),
            internal_threads: LazyLock::new(|| ThreadPool::new(THREADS_MAX)),
            round_thread: LazyLock::new(|| ThreadPool::new(1)),
            runtime,
            progress: Mutex::new(Progress { unfinished: 0, awaited: 0, at: Instant::now() }),
            next: Mutex::default(),
            rounds: Mutex::default(),
            has_written,
            failed: Mutex::default(),
            durations,
        })
    }

    /// Flushes the partition until [`Partition::end_flush`] reports no further records.
    pub(crate) fn start(self: &Arc<Self>, partition: Arc<Partition>) {
        let (requested, is_awaited) = (Instant::now(), partition.log().flush_config().covers_each_append());
        let mut progress = self.progress.lock();
        if progress.awaited == 0 {
            progress.at = requested;
        }
        progress.awaited += usize::from(is_awaited);
        progress.unfinished += 1;
        drop(progress);

        let (flusher, flush) = (Arc::clone(self), Flush { partition, requested, is_awaited });
        if self.is_simulated {
            tokio::spawn(async move {
                let delay = || flusher.journal.pool().disk().sync_delay(flush.partition.log().dir());
                while requested.elapsed() < delay() {
                    tokio::time::sleep(SIMULATED_CHECK.min(delay() - requested.elapsed())).await;
                }
                flusher.dispatch([flush]);
            });
            return;
        }

        let mut next = self.next.lock();
        next.push(flush);
        let is_first = next.len() == 1;
        drop(next);
        // A thread that began at once would interrupt the caller, and sync only the first of the requests that have arrived.
        match &self.runtime {
            Some(runtime) if is_first => {
                drop(runtime.spawn(async move { flusher.begin_next(Duration::ZERO) }))
            }
            Some(_) => self.begin_overdue(),
            None => self.begin_next(Duration::ZERO),
        }
    }

    /// Begins the flushes that have waited too long for the task that has requested the first of them.
    pub(crate) fn begin_overdue(self: &Arc<Self>) {
        self.begin_next(GATHER_MAX);
    }

    fn begin_next(self: &Arc<Self>, waited_min: Duration) {
        let mut next = self.next.lock();
        let is_due = next.first().is_some_and(|first| first.requested.elapsed() >= waited_min);
        let flushes = if is_due { std::mem::take(&mut *next) } else { Vec::new() };
        drop(next);
        self.dispatch(flushes);
    }

    /// Passes each flush to the thread of its route. Never blocks on the disk.
    fn dispatch(self: &Arc<Self>, flushes: impl IntoIterator<Item = Flush>) {
        let (now_ms, mut round) = (steady_ms(), Vec::new());
        for flush in flushes {
            match self.journal.route(flush.partition.log(), now_ms) {
                Route::Round => round.push(flush),
                Route::Join => self.spawn(self.threads_for(&flush), |flusher| flusher.join(flush)),
                Route::Direct => self.spawn(self.threads_for(&flush), |flusher| flusher.run_direct(flush)),
            }
        }
        self.add_to_round(round);
    }

    fn threads_for(&self, flush: &Flush) -> &LazyLock<ThreadPool> {
        if flush.partition.is_internal() { &self.internal_threads } else { &self.direct_threads }
    }

    fn spawn(
        self: &Arc<Self>,
        threads: &LazyLock<ThreadPool>,
        work: impl FnOnce(&Arc<Self>) + Send + 'static,
    ) {
        let flusher = Arc::clone(self);
        if self.is_simulated {
            tokio::spawn(async move { work(&flusher) });
        } else {
            threads.spawn(move || work(&flusher));
        }
    }

    /// Logs that join side by side share the commits of the file system, and delay no round.
    fn join(self: &Arc<Self>, flush: Flush) {
        match flush.partition.log().join_journal() {
            Ok(()) => self.add_to_round(vec![flush]),
            Err(_) => self.run_direct(flush),
        }
    }

    fn run_direct(self: &Arc<Self>, mut flush: Flush) {
        loop {
            let end_offset = flush.partition.begin_flush();
            let flushed = flush.partition.log().flush(end_offset).map(drop);
            let Some(next) = self.end(flush, end_offset, flushed) else { return };

            // A partition with large flushes keeps its thread unless other partitions wait for one.
            if self.progress.lock().unfinished > THREADS_MAX
                || self.journal.route(next.partition.log(), steady_ms()) != Route::Direct
            {
                return self.dispatch([next]);
            }
            flush = next;
        }
    }

    fn add_to_round(self: &Arc<Self>, mut flushes: Vec<Flush>) {
        let mut rounds = self.rounds.lock();
        rounds.waiting.append(&mut flushes);
        if !rounds.waiting.is_empty() && !std::mem::replace(&mut rounds.is_running, true) {
            drop(rounds);
            self.spawn(&self.round_thread, Self::run_rounds);
        }
    }

    fn run_rounds(self: &Arc<Self>) {
        let mut flushes = Vec::new();
        loop {
            let mut rounds = self.rounds.lock();
            flushes.append(&mut rounds.waiting);
            if flushes.is_empty() {
                rounds.is_running = false;
                return;
            }
            drop(rounds);

            let mut end_offsets = Vec::with_capacity(flushes.len());
            let logs = flushes.iter().map(|Flush { partition, .. }| {
                end_offsets.push(partition.begin_flush());
                partition.log()
            });
            let results = self.journal.write_round(logs, steady_ms());
            let _ = self.has_written.try_send(());

            // A request waits for its partitions in their order, so this wakes it only once.
            let mut again = Vec::new();
            for ((flush, end_offset), is_durable) in
                flushes.drain(..results.len()).zip(end_offsets).zip(results).rev()
            {
                if is_durable {
                    again.extend(self.end(flush, end_offset, Ok(())));
                } else {
                    self.spawn(self.threads_for(&flush), |flusher| flusher.run_direct(flush));
                }
            }
            self.dispatch(again.into_iter().rev());
        }
    }

    /// Commits the records of a flush. Returns the next flush of its partition, if the caller must run one.
    fn end(self: &Arc<Self>, flush: Flush, end_offset: i64, result: Result<(), LogError>) -> Option<Flush> {
        let has_more = flush.partition.end_flush(end_offset, result);
        let now = Instant::now();
        self.durations.observe((now - flush.requested).as_secs_f64());

        // The log may have moved to another data directory.
        let flusher = flush.partition.data_dir().flusher();
        let mut progress = self.progress.lock();
        progress.at = now;
        if has_more && !self.is_simulated && Arc::ptr_eq(flusher, self) {
            return Some(Flush { requested: now, ..flush });
        }
        progress.unfinished -= 1;
        progress.awaited -= usize::from(flush.is_awaited);
        drop(progress);
        if has_more {
            flusher.start(Arc::clone(&flush.partition));
        }
        None
    }

    /// How long producers have been waiting while no flush has ended. Takes no lock that a flush holds.
    pub(crate) fn stalled_for(&self) -> Duration {
        let progress = self.progress.lock();
        if progress.awaited == 0 { Duration::ZERO } else { progress.at.elapsed() }
    }

    /// Lets the next [`Flusher::retry`] flush the partition again.
    pub(crate) fn add_failed(&self, partition: &Weak<Partition>) {
        let mut failed = self.failed.lock();
        if !failed.iter().any(|other| other.ptr_eq(partition)) {
            failed.push(Weak::clone(partition));
        }
    }

    /// Repeats the failed flushes. Otherwise their records would stay uncommitted until the next append.
    pub(crate) fn retry(&self) {
        let failed = std::mem::take(&mut *self.failed.lock());
        failed.iter().filter_map(Weak::upgrade).for_each(|partition| partition.start_flush());
    }
}

/// Runs the checkpoints of a journal while it has files, until the flusher is dropped.
async fn run_checkpoints(journal: Arc<Journal>, mut writes: mpsc::Receiver<()>) {
    let thread = LazyLock::new(|| ThreadPool::new(1));
    while writes.recv().await.is_some() {
        while !writes.is_closed() {
            let journal = Arc::clone(&journal);
            let Some(pause) = thread.run(move || journal.checkpoint(steady_ms())).await else { break };
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
        }
    }
}
