//! The time by which records, tombstones, producers, offsets and transactional ids expire. It is the median of several brokers'
//! clocks, because a deletion on one broker reaches the other replicas as soon as that broker leads.

use millrace_runtime::clock::{now_ms, steady_ms};
use parking_lot::Mutex;

/// The broker uses its own clock while it differs from the median by at most this much.
const TOLERANCE_MS: i64 = 10_000;
/// The time advances at most this far between two comparisons, in case the monotonic clock jumps too.
const STEP_MAX_MS: i64 = 60_000;

/// A wall clock that one wrong system clock in a cluster does not change. Until it is compared, it is the system's.
#[derive(Debug, Default)]
pub struct ClusterClock(Mutex<Source>);

#[derive(Debug, Clone, Copy, Default)]
enum Source {
    /// No other broker can tell its time.
    #[default]
    Own,
    /// No other broker has answered yet.
    Unknown,
    /// The result of the last comparison, and when it was made.
    Compared { wall_ms: i64, steady_ms: i64 },
}

impl ClusterClock {
    /// Milliseconds since 1970. `None` until another broker has told its time: nothing may expire then.
    pub fn confirmed_ms(&self) -> Option<i64> {
        let source = *self.0.lock();
        source.time_ms(now_ms(), steady_ms())
    }

    /// As [`ClusterClock::confirmed_ms`], or else the system's time.
    pub fn now_ms(&self) -> i64 {
        self.confirmed_ms().unwrap_or_else(now_ms)
    }

    /// Makes the time unknown until the next comparison.
    pub fn await_others(&self) {
        *self.0.lock() = Source::Unknown;
    }

    /// Uses the system's clock until the next comparison.
    pub fn trust_own(&self) {
        *self.0.lock() = Source::Own;
    }

    /// Compares the system's clock with the current times of the brokers that have answered, if any. Returns how far it is
    /// ahead, or behind if negative, unless it is right.
    pub fn compare(&self, others_ms: &[i64]) -> Option<i64> {
        let (own_ms, steady_ms) = (now_ms(), steady_ms());
        let mut source = self.0.lock();
        *source = source.compared(own_ms, steady_ms, others_ms);
        Some(own_ms.saturating_sub(source.time_ms(own_ms, steady_ms)?)).filter(|ahead_ms| *ahead_ms != 0)
    }
}

impl Source {
    /// The result of the last comparison, plus the time since then.
    fn expected_ms(self, now_steady_ms: i64) -> Option<i64> {
        let Self::Compared { wall_ms, steady_ms } = self else { return None };
        Some(wall_ms.saturating_add((now_steady_ms - steady_ms).clamp(0, STEP_MAX_MS)))
    }

    fn time_ms(self, own_ms: i64, steady_ms: i64) -> Option<i64> {
        let is_far = |expected_ms: &i64| expected_ms.saturating_sub(own_ms).saturating_abs() > TOLERANCE_MS;
        (!matches!(self, Self::Unknown)).then(|| self.expected_ms(steady_ms).filter(is_far).unwrap_or(own_ms))
    }

    fn compared(self, own_ms: i64, steady_ms: i64, others_ms: &[i64]) -> Self {
        let mut times = others_ms.to_vec();
        if !times.is_empty() {
            times.push(own_ms);
        }
        // The previous result breaks a tie. Without one, the earlier time wins, because it deletes less.
        if times.len().is_multiple_of(2) {
            times.extend(self.expected_ms(steady_ms));
        }
        times.sort_unstable();
        let median = times.get(times.len().saturating_sub(1) / 2);
        median.map_or(self, |&wall_ms| Self::Compared { wall_ms, steady_ms })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_700_000_000_000;
    const MONTH: i64 = 30 * 24 * 3_600_000;
    const AGREED: Source = Source::Compared { wall_ms: NOW, steady_ms: 0 };

    fn time_after(source: Source, own_ms: i64, others_ms: &[i64]) -> Option<i64> {
        source.compared(own_ms, 0, others_ms).time_ms(own_ms, 0)
    }

    #[test]
    fn one_wrong_clock_does_not_change_the_time() {
        for wrong in [NOW + MONTH, NOW - MONTH, 0, i64::MAX] {
            assert_eq!(AGREED.time_ms(wrong, 500), Some(NOW + 500), "before the next comparison");
            for others in [&[][..], &[NOW], &[NOW; 2], &[NOW; 3]] {
                assert_eq!(time_after(AGREED, wrong, others), Some(NOW), "{others:?}");
                assert_eq!(time_after(AGREED, NOW, &[others, &[wrong]].concat()), Some(NOW), "{others:?}");
            }
            assert_eq!(time_after(Source::Unknown, wrong, &[NOW; 2]), Some(NOW), "after a start");
        }
    }

    #[test]
    fn a_start_waits_for_another_clock_and_takes_the_earlier_of_two() {
        assert_eq!(time_after(Source::Unknown, NOW + MONTH, &[]), None);
        assert_eq!(time_after(Source::Unknown, NOW + MONTH, &[NOW]), Some(NOW));
        assert_eq!(time_after(Source::Unknown, NOW, &[NOW + MONTH]), Some(NOW));
    }

    #[test]
    fn the_time_follows_a_change_of_most_clocks() {
        for new in [NOW + MONTH, NOW - MONTH] {
            assert_eq!(time_after(AGREED, new, &[new]), Some(new));
            assert_eq!(time_after(AGREED, NOW, &[new, new]), Some(new));
        }
    }

    #[test]
    fn a_jump_of_both_clocks_is_limited() {
        assert_eq!(AGREED.time_ms(NOW + MONTH, MONTH), Some(NOW + STEP_MAX_MS));
    }
}
