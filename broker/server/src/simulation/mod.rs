//! Simulations of whole brokers: the real code, from the connections to the logs, with a simulated network, simulated disks,
//! simulated time, and random numbers from a seed.
//!
//! ```text
//! MILLRACE_SIMULATION_SEED=7 MILLRACE_LOG_LEVEL=info MILLRACE_SIMULATION_TRACE=/tmp/trace \
//!     cargo test -p millrace --lib acknowledged_records -- --nocapture
//! ```

mod checks;
mod cluster;
mod files;
mod handovers;
mod leader_changes;
mod network;
mod recovery;
mod repairs;
mod scenarios;
mod system;
mod topic;
mod workload;

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millrace_client::TopicPartition;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use self::cluster::{Cluster, Crash};
use self::network::TRACE;
use self::workload::{
    Leaders, PAUSE_MAX, check_logs, commit_offsets, consume, create_topic, produce, until, watch_leaders,
};

/// Environment variable: runs a single seed in this process.
const SEED: &str = "MILLRACE_SIMULATION_SEED";
/// Environment variable: runs this number of random seeds.
const SEEDS: &str = "MILLRACE_SIMULATION_SEEDS";
/// How long the faults last, in simulated time.
const FAULTS: Duration = Duration::from_secs(20);
/// After the faults, everything must work again within this time.
const RECOVERY_MAX: Duration = Duration::from_secs(60);

const SETTINGS: [&str; 4] = [
    "default.replication.factor=3",
    "min.insync.replicas=2",
    "offsets.topic.replication.factor=3",
    "offsets.topic.num.partitions=1",
];

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs a scenario in this process.
fn run<F: Future<Output = ()> + 'static>(seed: u64, scenario: impl FnOnce(u64) -> F + Send + 'static) {
    system::simulated(seed, move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(scenario(seed));
    });
}

/// Runs a simulation with several seeds. Each seed runs twice, in separate processes, which must write identical traces. `test`
/// is the name of the calling test.
fn simulate<F: Future<Output = ()> + 'static>(test: &str, seeds: u64, scenario: fn(u64) -> F) {
    if let Some(seed) = variable(SEED) {
        return run(seed, scenario);
    }
    let count = variable(SEEDS);
    let first = if count.is_some() { fastrand::u64(..1 << 48) } else { 0 };
    let next = AtomicU64::new(0);
    let run_next = || {
        while let Some(seed) =
            Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| *seed < count.unwrap_or(seeds))
        {
            run_twice(test, first + seed);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(run_next);
        }
    });
}

fn run_twice(test: &str, seed: u64) {
    let dir = tempfile::tempdir().unwrap();
    let traces = ["first", "second"].map(|run| {
        let trace = dir.path().join(run);
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", "--nocapture", &format!("simulation::{test}")]);
        let output = command.env(SEED, seed.to_string()).env(TRACE, &trace).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{SEED}={seed} fails in {test}:\n{errors}");
        std::fs::read_to_string(trace).unwrap()
    });
    let [first, second] = traces.each_ref().map(|trace| trace.lines());
    if let Some((line, (one, other))) = first.zip(second).enumerate().find(|(_, (one, other))| one != other) {
        panic!("{SEED}={seed} differs in line {line} of the trace: {one} / {other}");
    }
    assert_eq!(traces[0].len(), traces[1].len(), "{SEED}={seed}: one trace is longer");
}

#[test]
fn acknowledged_records_survive_random_faults() {
    simulate("acknowledged_records_survive_random_faults", 20, random_faults);
}

async fn random_faults(seed: u64) {
    let mut cluster = Cluster::start(seed, 3, 3, &SETTINGS);
    let partitions = [0, 1].map(|partition| TopicPartition::new("t", partition));
    create_topic(cluster.client(), "t", 2).await;
    let leaders = Arc::new(Mutex::new(Leaders::default()));
    let mut watchers = JoinSet::new();
    for id in cluster.brokers() {
        watchers.spawn(watch_leaders(cluster.client(), id, Arc::clone(&leaders)));
    }
    let end = Instant::now() + FAULTS;
    let producers = [&partitions[0], &partitions[0], &partitions[1]].map(|partition| {
        let random = cluster.random.fork();
        tokio::spawn(produce(cluster.client(), partition.clone(), end, PAUSE_MAX, random))
    });
    let commits = tokio::spawn(commit_offsets(cluster.client(), partitions[0].clone(), end));
    let (count, receiver) = tokio::sync::watch::channel(None);
    let consumer = tokio::spawn(consume(cluster.client(), partitions.to_vec(), receiver));

    inject_faults(&mut cluster, &leaders, end).await;

    let recovery = async {
        let mut produced = Vec::new();
        for producer in producers {
            produced.push(producer.await.unwrap());
        }
        count.send_replace(Some(produced.iter().map(|each| each.offsets.len()).sum()));
        let consumed = consumer.await.unwrap();
        assert!(commits.await.unwrap() >= 0, "no offset was committed");
        until(async || leaders.lock().are_in_sync(3, 3).then_some(())).await;
        (produced, consumed)
    };
    let Ok((produced, consumed)) = timeout(RECOVERY_MAX, recovery).await else {
        panic!("no progress after the faults: {:?}", leaders.lock());
    };
    assert!(watchers.try_join_next().is_none(), "two brokers were leaders in the same epoch");
    watchers.shutdown().await;
    for id in cluster.brokers().into_iter().rev() {
        cluster.stop_broker(id).await;
    }
    assert!(check_logs(&cluster, &produced, &consumed) > 0);
}

/// Kills and stops brokers, and cuts connections, until `end`. Then starts and repairs everything.
async fn inject_faults(cluster: &mut Cluster, leaders: &Mutex<Leaders>, end: Instant) {
    let mut random = cluster.random.fork();
    let mut restarts = Vec::new();
    let mut repair_at = None;
    // After a power failure, a second fault could lose the last copy of a record.
    let mut may_fail = true;
    while Instant::now() < end {
        sleep(Duration::from_millis(random.u64(50..1_500))).await;
        cluster.check_processes().await;
        let now = Instant::now();
        for (_, id) in restarts.extract_if(.., |(at, _)| *at <= now) {
            cluster.start_broker(id);
        }
        if repair_at.is_some_and(|at| at <= now) {
            cluster.network.repair();
            repair_at = None;
        }
        let is_healthy = restarts.is_empty() && repair_at.is_none() && leaders.lock().are_in_sync(3, 3);
        may_fail |= is_healthy;
        if !may_fail {
            continue;
        }
        let until = now + Duration::from_millis(random.u64(10..6_000));
        let running: Vec<_> = cluster.brokers().into_iter().filter(|id| cluster.is_running(*id)).collect();
        let (Some(id), Some(other)) = (random.choice(&running), random.choice(cluster.brokers())) else {
            continue;
        };
        match random.u32(0..10) {
            0..5 => {
                match random.u32(0..4) {
                    0 => cluster.stop_broker(*id).await,
                    1 if is_healthy => {
                        cluster.crash_broker(*id, Crash::PowerFailure);
                        may_fail = false;
                    }
                    _ => cluster.crash_broker(*id, Crash::Kill),
                }
                restarts.push((until, *id));
            }
            5..9 if *id != other => {
                cluster.network.cut(*id, other);
                if random.bool() {
                    cluster.network.cut(other, *id);
                }
                repair_at = Some(until);
            }
            _ => {}
        }
        leaders.lock().clear();
    }
    cluster.network.repair();
    for (_, id) in restarts {
        cluster.start_broker(id);
    }
}
