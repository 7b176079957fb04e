//! The threads of a broker.

use std::hash::{BuildHasher as _, RandomState};
use std::num::NonZeroUsize;

use crate::{allocator, watchdog};

/// Maximum number of threads for blocking disk operations. Each connection that waits for the disk has one; if none is left, all wait.
const BLOCKING_THREADS_MAX: usize = 512;
/// A pod without a CPU limit sees all cores of its host, but shares them with other pods. Kafka's `num.io.threads` is 8 too.
const SHARED_HOST_WORKERS_MAX: usize = 8;
const WORKERS_VARIABLE: &str = "TOKIO_WORKER_THREADS";

/// The number of threads that serve connections. Fails if the environment has an invalid number.
pub(crate) fn workers() -> Result<usize, String> {
    if let Some(text) = std::env::var_os(WORKERS_VARIABLE) {
        let count = text.to_string_lossy().parse().map(NonZeroUsize::get);
        return count.map_err(|_| format!("{WORKERS_VARIABLE} must be a whole number of at least 1"));
    }
    let usable_cores = std::thread::available_parallelism().map_or(1, usize::from);
    if std::env::var_os("KUBERNETES_SERVICE_HOST").is_none() {
        return Ok(usable_cores);
    }
    Ok(workers_in_pod(usable_cores, &std::fs::read_to_string("/proc/stat").unwrap_or_default()))
}

/// `statistics` has the format of `proc_stat(5)`: a line for the sum, and one for each core of the host.
fn workers_in_pod(usable_cores: usize, statistics: &str) -> usize {
    let host_cores = statistics.lines().filter(|line| line.starts_with("cpu")).skip(1).count();
    let has_limit = usable_cores < host_cores;
    if has_limit { usable_cores } else { usable_cores.min(SHARED_HOST_WORKERS_MAX) }
}

/// fastrand seeds a thread with only its number and the time since boot. Two brokers can thus draw the same directory id, and
/// the second one can never register. The keys of `RandomState` come from the operating system.
fn seed_random_numbers() {
    fastrand::seed(RandomState::new().hash_one(()));
}

/// Also seeds the random numbers of the calling thread, which formats the data directories.
pub(crate) fn runtime() -> tokio::runtime::Builder {
    seed_random_numbers();
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.enable_all().max_blocking_threads(BLOCKING_THREADS_MAX).thread_name("millrace");
    builder.thread_keep_alive(allocator::THREAD_IDLE_MAX);
    builder.on_thread_start(seed_random_numbers);
    builder.on_thread_park(|| {
        allocator::release_free_memory();
        watchdog::before_sleep();
    });
    builder
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_that_start_with_the_same_seed_draw_different_ids() {
        let first_id = || {
            fastrand::seed(1);
            runtime().worker_threads(1).build().unwrap().block_on(async { fastrand::u128(..) })
        };
        assert_ne!(first_id(), first_id());
    }

    #[test]
    fn a_pod_uses_its_cpu_limit_or_at_most_eight_cores() {
        for (usable_cores, host_cores, workers) in [(64, 64, 8), (4, 4, 4), (2, 64, 2), (32, 64, 32)] {
            let cores: Vec<_> = (0..host_cores).map(|core| format!("cpu{core} 1 0 1")).collect();
            let statistics = format!("cpu  9 0 9\n{}\nctxt 5\n", cores.join("\n"));
            assert_eq!(workers_in_pod(usable_cores, &statistics), workers, "{usable_cores} of {host_cores}");
        }
    }
}
