//! Returns freed memory to the system. mimalloc only does that while a thread allocates much, so a quiet broker would keep the
//! memory of its largest request.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// How often a thread releases its free memory.
const INTERVAL: Duration = Duration::from_secs(1);
/// A thread that parks this often in an interval would use its free memory again at once, and pay with page faults.
const BUSY_PARKS: u32 = 300;
/// How many intervals in a row such a thread keeps its memory.
const BUSY_INTERVALS_MAX: u32 = 10;
/// A thread for blocking work keeps its free pages until it ends. tokio uses idle threads in turn, so its default
/// of 10 s keeps dozens alive.
pub(crate) const THREAD_IDLE_MAX: Duration = Duration::from_millis(300);

thread_local! {
    static INTERVAL_START: Cell<Instant> = Cell::new(Instant::now());
    static PARKS: Cell<u32> = const { Cell::new(0) };
    static BUSY_INTERVALS: Cell<u32> = const { Cell::new(0) };
}

/// Releases the free pages of this thread and those of no thread, at most once in each [`INTERVAL`]. Call it before the thread parks.
pub(crate) fn release_free_memory() {
    let now = Instant::now();
    PARKS.set(PARKS.get() + 1);
    let elapsed = now - INTERVAL_START.get();
    if elapsed < INTERVAL {
        return;
    }
    INTERVAL_START.set(now);
    let busy_intervals = BUSY_INTERVALS.take();
    if PARKS.take() >= BUSY_PARKS && elapsed < 2 * INTERVAL && busy_intervals < BUSY_INTERVALS_MAX {
        BUSY_INTERVALS.set(busy_intervals + 1);
    } else {
        mimalloc::collect(true);
    }
}
