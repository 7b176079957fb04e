//! Waiting for conditions.

use std::time::{Duration, Instant};

/// The time after which a condition counts as failed.
pub const DEADLINE: Duration = Duration::from_secs(30);

const INTERVAL: Duration = Duration::from_millis(5);

/// Calls `condition` until it returns `Some`; panics after [`DEADLINE`] with `what` in the message.
pub fn until<T>(what: &str, condition: impl FnMut() -> Option<T>) -> T {
    until_within(DEADLINE, what, condition)
}

/// As [`until`], with another deadline.
pub fn until_within<T>(limit: Duration, what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + limit;
    loop {
        if let Some(result) = condition() {
            return result;
        }
        assert!(Instant::now() < end, "not within {limit:?}: {what}");
        std::thread::sleep(INTERVAL);
    }
}
