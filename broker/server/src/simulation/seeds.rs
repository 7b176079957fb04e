//! Runs a simulation with one seed in this process, or with many seeds in a process each.

use std::cell::Cell;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use millrace_metadata::config::{broker_def, topic_def};
use millrace_runtime::clock::steady_ms;
use parking_lot::Mutex;

use super::network::TRACE;
use super::system;

/// Environment variable: runs a single seed in this process.
const SEED: &str = "MILLRACE_SIMULATION_SEED";
/// Environment variable: runs this number of random seeds.
const SEEDS: &str = "MILLRACE_SIMULATION_SEEDS";
/// One of this many random seeds runs twice.
const REPEAT_EVERY: u64 = 20;
/// A process that takes longer has a loop in which simulated time does not pass. A seed needs seconds of CPU time, and
/// much longer on a busy machine.
const PROCESS_MAX: Duration = Duration::from_secs(1_800);

thread_local! {
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// The seed in the environment.
pub(super) fn chosen_seed() -> Option<u64> {
    variable(SEED)
}

/// Runs a scenario in this process. It fails if any task panics, although tokio ends only that task.
pub(super) fn run<F: Future<Output = ()> + 'static>(
    seed: u64,
    scenario: impl FnOnce(u64) -> F + Send + 'static,
) {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        // Creating these statics uses the clock and random numbers. A run must not depend on whether it is the first.
        system::simulated(0, || (steady_ms(), broker_def(""), topic_def("")));
        let report = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            HAS_PANICKED.set(true);
            report(panic);
        }));
    });
    system::simulated(seed, move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(scenario(seed));
        assert!(!HAS_PANICKED.get(), "a task has panicked");
    });
}

/// Runs a simulation with the first `seeds` seeds, or as the environment says, and lists all that fail. `test` is the name of the
/// calling test.
pub(super) fn simulate<F: Future<Output = ()> + 'static>(test: &str, seeds: u64, scenario: fn(u64) -> F) {
    if let Some(seed) = chosen_seed() {
        return run(seed, scenario);
    }
    let (first, count, repeat_every) = match variable(SEEDS) {
        Some(count) => (fastrand::u64(..1 << 48), count, REPEAT_EVERY),
        None => (0, seeds, 1),
    };
    let (next, failures) = (AtomicU64::new(0), Mutex::new(Vec::new()));
    let run_next = || {
        while let Some(index) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|index| *index < count) {
            let seed = first + index;
            if let Err(error) = check_seed(test, seed, index.is_multiple_of(repeat_every)) {
                let failure = format!("{SEED}={seed}: {error}");
                eprintln!("{failure}");
                failures.lock().push(failure);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(run_next);
        }
    });
    let failures = failures.into_inner();
    assert!(
        failures.is_empty(),
        "{} of {count} seeds fail in {test}:\n{}",
        failures.len(),
        failures.join("\n")
    );
    println!("{count} seeds from {first} on pass");
}

/// Runs a seed once, or twice if it `is_repeated`. Then both runs must write identical traces.
fn check_seed(test: &str, seed: u64, is_repeated: bool) -> Result<(), String> {
    let dir = tempfile::tempdir().unwrap();
    if !is_repeated {
        return run_process(test, seed, dir.path(), None);
    }
    let traced = |name| {
        let trace = dir.path().join(name);
        run_process(test, seed, dir.path(), Some(&trace)).map(|()| fs::read_to_string(trace).unwrap())
    };
    let (first, second) = (traced("first")?, traced("second")?);
    match first.lines().zip(second.lines()).enumerate().find(|(_, (one, other))| one != other) {
        Some((line, (one, other))) => {
            Err(format!("two runs differ in line {line} of the trace: {one} / {other}"))
        }
        None if first.len() != second.len() => Err("the trace of one run is longer".to_owned()),
        None => Ok(()),
    }
}

/// The error is the place and the first line of the first panic.
fn run_process(test: &str, seed: u64, dir: &Path, trace: Option<&Path>) -> Result<(), String> {
    let errors = dir.join("errors");
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "--nocapture", &format!("simulation::{test}")]);
    command.env(SEED, seed.to_string()).env("RUST_BACKTRACE", "0").env_remove(TRACE);
    command.envs(trace.map(|trace| (TRACE, trace)));
    let mut process = command.stdout(Stdio::null()).stderr(File::create(&errors).unwrap()).spawn().unwrap();
    let deadline = Instant::now() + PROCESS_MAX;
    while process.try_wait().unwrap().is_none() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(10));
    }
    process.kill().unwrap();
    let status = process.wait().unwrap();
    if status.success() {
        return Ok(());
    }
    let errors = fs::read_to_string(errors).unwrap();
    Err(match errors.split_once("panicked at ") {
        Some((_, panic)) => panic.lines().take(2).collect::<Vec<_>>().join(" "),
        None => format!("the process has ended with {status}"),
    })
}
