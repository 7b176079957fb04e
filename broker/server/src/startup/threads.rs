//! The threads of a broker.

use crate::{allocator, watchdog};

/// Maximum number of threads for blocking disk operations. Each connection that waits for the disk has one; if none is left, all wait.
const BLOCKING_THREADS_MAX: usize = 512;

pub(crate) fn runtime() -> tokio::runtime::Builder {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.enable_all().max_blocking_threads(BLOCKING_THREADS_MAX).thread_name("millrace");
    builder.thread_keep_alive(allocator::THREAD_IDLE_MAX);
    builder.on_thread_park(|| {
        allocator::release_free_memory();
        watchdog::before_sleep();
    });
    builder
}
