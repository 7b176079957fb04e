//! Appends run in the task of their connection, because moving the other tasks away costs more than a write to the page cache.
//! But Linux pauses writers that are faster than the disk. While it does, the tasks are moved.

use std::cell::Cell;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use millrace_runtime::blocking;
use parking_lot::Mutex;

/// Linux aims at pauses of at least 10 ms.
const SLOW: Duration = Duration::from_millis(8);
/// After a slow write, this many are checked for sleeps. The thread may only have lost its CPU, and then moving would harm.
const CHECKED_WRITES: u32 = 10_000;
/// After a slow write that has slept, this many move the other tasks.
const MOVING_WRITES: u32 = 2_000;
/// Checking and moving also end after this time. It spans the pauses of a journal that commits every 5 s.
const PERIOD_MAX: Duration = Duration::from_secs(15);
/// Writes within this time share one count of their thread's sleeps, as those of a request do.
const COUNT_AGE_MAX: Duration = Duration::from_millis(1);
/// A thread gives up its CPU after this many moves.
const MOVES_PER_SLEEP: u32 = 8;

thread_local! {
    /// The last result of [`sleeps`], and its time.
    static COUNTED: Cell<Option<(libc::c_long, Instant)>> = const { Cell::new(None) };
    static MOVES: Cell<u32> = const { Cell::new(0) };
}

/// Which of the next writes to a disk are checked, and which move the other tasks.
#[derive(Debug, Default)]
pub(super) struct Pauses {
    checked: Period,
    moving: Period,
}

impl Pauses {
    /// Calls `write` with the present time.
    pub(super) fn write<T>(&self, write: impl FnOnce(Instant) -> T) -> T {
        let now = Instant::now();
        if !self.moving.take_write(now) {
            return self.measure(now, write);
        }
        blocking::in_place(|| {
            give_way();
            self.measure(Instant::now(), write)
        })
    }

    fn measure<T>(&self, started: Instant, write: impl FnOnce(Instant) -> T) -> T {
        let sleeps_before = self.checked.take_write(started).then(|| recent_sleeps(started)).flatten();
        let result = write(started);
        let ended = Instant::now();
        if ended - started >= SLOW {
            self.checked.start(CHECKED_WRITES, ended);
            if sleeps().is_none_or(|now| sleeps_before.is_some_and(|before| before != now)) {
                self.moving.start(MOVING_WRITES, ended);
            }
        }
        result
    }
}

/// Lasts for a number of writes, and at most for [`PERIOD_MAX`]. After its end, a write only reads one number.
#[derive(Debug, Default)]
struct Period {
    writes_left: AtomicU32,
    end: Mutex<Option<Instant>>,
}

impl Period {
    fn start(&self, writes: u32, now: Instant) {
        let mut end = self.end.lock();
        *end = Some(now + PERIOD_MAX);
        self.writes_left.store(writes, Ordering::Relaxed);
    }

    /// Counts a write, and returns whether it belongs to the period.
    fn take_write(&self, now: Instant) -> bool {
        if self.writes_left.load(Ordering::Relaxed) == 0 {
            return false;
        }
        // A wait for the lock would look like a pause. One uncounted write does no harm.
        let Some(end) = self.end.try_lock() else { return true };
        let left = if Some(now) < *end { self.writes_left.load(Ordering::Relaxed) } else { 0 };
        self.writes_left.store(left.saturating_sub(1), Ordering::Relaxed);
        left > 0
    }
}

/// Lets another thread take the moved tasks. If a write ends before that thread gets a CPU, tokio takes the tasks back, and
/// starts a further thread for the next write. Once the tasks are taken, the remaining writes of a request move nothing.
fn give_way() {
    MOVES.set(MOVES.get() + 1);
    if MOVES.get() >= MOVES_PER_SLEEP {
        MOVES.set(0);
        before_sleep();
        // The scheduler may ignore `yield_now`.
        std::thread::sleep(Duration::from_micros(1));
    }
}

/// Call it before a thread waits for work, so that this sleep does not count as a pause of the next write.
pub(crate) fn before_sleep() {
    COUNTED.set(None);
}

fn recent_sleeps(now: Instant) -> Option<libc::c_long> {
    if COUNTED.get().is_none_or(|(_, counted_at)| now - counted_at > COUNT_AGE_MAX) {
        COUNTED.set(sleeps().map(|count| (count, now)));
    }
    COUNTED.get().map(|(count, _)| count)
}

/// How often this thread has given up its CPU, if the system counts that.
#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "rustix does not have this call")]
fn sleeps() -> Option<libc::c_long> {
    let mut usage = std::mem::MaybeUninit::zeroed();
    // SAFETY: the pointer is to a whole `rusage`, which has only numbers.
    unsafe {
        (libc::getrusage(libc::RUSAGE_THREAD, usage.as_mut_ptr()) == 0).then(|| usage.assume_init().ru_nvcsw)
    }
}

#[cfg(not(target_os = "linux"))]
fn sleeps() -> Option<libc::c_long> {
    None
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn a_period_ends_after_its_writes_or_its_time() {
        let (period, now) = (Period::default(), Instant::now());
        assert!(!period.take_write(now));
        period.start(2, now);
        assert_eq!([now; 3].map(|at| period.take_write(at)), [true, true, false]);
        period.start(100, now);
        assert_eq!([now, now + PERIOD_MAX].map(|at| period.take_write(at)), [true, false]);
    }

    #[test]
    fn writes_in_a_row_share_one_count_of_sleeps() {
        let now = Instant::now();
        let first = recent_sleeps(now);
        std::thread::sleep(SLOW);
        assert_eq!(recent_sleeps(now + COUNT_AGE_MAX), first);
        assert!(recent_sleeps(now + 2 * COUNT_AGE_MAX) > first);
    }

    #[test]
    fn only_a_slow_write_that_has_slept_moves_tasks() {
        let started = Instant::now();
        // Each write starts at `started`, so it is slow without a sleep of its own, as if it had lost its CPU. On a busy
        // machine the kernel can still put the thread to sleep, for example at a page fault. Such a round shows nothing.
        let undisturbed = (0..100).find_map(|_| {
            let pauses = Pauses::default();
            let has_slept = (0..3).any(|_| {
                before_sleep();
                std::thread::sleep(SLOW);
                let before = sleeps();
                pauses.measure(started, |_| ());
                sleeps() != before
            });
            (!has_slept).then_some(pauses)
        });
        let pauses = undisturbed.expect("the thread has slept in each round");
        assert!(!pauses.moving.take_write(started));

        pauses.measure(started, |_| std::thread::sleep(SLOW));
        assert!(pauses.moving.take_write(started));
    }
}
