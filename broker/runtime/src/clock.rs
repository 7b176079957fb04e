//! The clocks. State machines receive the time as an argument.

use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tokio::time::{Sleep, sleep};

static START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Wall-clock time in milliseconds since 1970, for timestamps.
pub fn now_ms() -> i64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Monotonic time in milliseconds, for deadlines.
pub fn steady_ms() -> i64 {
    i64::try_from(START.elapsed().as_millis()).unwrap_or(i64::MAX)
}

/// Sleeps until the wall clock shows a multiple of `period`, so that periodic tasks share one wake-up. Never sleeps longer than
/// `period`, even if the clock is set back.
pub fn next_tick(period: Duration) -> Sleep {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let passed_ns = now.as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
    sleep(period - Duration::from_nanos(u64::try_from(passed_ns).unwrap_or(0)))
}
