//! The time by which records, tombstones, producers, offsets and transactional ids expire. It is the median of several brokers'
//! clocks, because a deletion on one broker reaches the other replicas as soon as that broker leads.

use std::ops::RangeInclusive;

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
    /// The result of the last comparison, and when it was made. If the clocks had no majority, the right time may be up to
    /// `uncertainty_ms` later.
    Compared { wall_ms: i64, uncertainty_ms: i64, steady_ms: i64 },
}

impl ClusterClock {
    /// The earliest and the latest time that may be right, in milliseconds since 1970. They differ only if the clocks have no
    /// majority. `None` until another broker has told its time.
    pub fn range_ms(&self) -> Option<RangeInclusive<i64>> {
        let source = *self.0.lock();
        source.range_ms(now_ms(), steady_ms())
    }

    /// The time by which data expires, which is the earliest one. Nothing may expire while it is `None`.
    pub fn confirmed_ms(&self) -> Option<i64> {
        self.range_ms().map(|range| *range.start())
    }

    /// As [`ClusterClock::confirmed_ms`], but not even a few seconds ahead if the system's clock is. It can step back by the
    /// delay of the network.
    pub fn median_ms(&self) -> Option<i64> {
        let source = *self.0.lock();
        source.expected_ms(steady_ms()).or_else(|| source.time_ms(now_ms(), steady_ms()))
    }

    /// The time for timestamps from which an expiry counts: the latest one, or else the system's.
    pub fn now_ms(&self) -> i64 {
        self.range_ms().map_or_else(now_ms, |range| *range.end())
    }

    /// Makes the time unknown until the next comparison.
    pub fn await_others(&self) {
        *self.0.lock() = Source::Unknown;
    }

    /// Uses the system's clock until the next comparison.
    pub fn trust_own(&self) {
        *self.0.lock() = Source::Own;
    }

    /// Compares the system's clock with those of the brokers that have answered, if any. Each clock is given as its distance
    /// from the monotonic clock. `before` and `after` are two readings of the same brokers, and `own` was read between them.
    /// Returns how far the system's clock is ahead, or behind if negative, unless it is right.
    pub fn compare(&self, before: &[i64], own: i64, after: &[Option<i64>]) -> Option<i64> {
        let steady_ms = steady_ms();
        let own_ms = own.saturating_add(steady_ms);
        let others_ms: Vec<_> = unchanged(before, after).map(|it| it.saturating_add(steady_ms)).collect();
        let mut source = self.0.lock();
        *source = source.compared(own_ms, steady_ms, &others_ms);
        Some(own_ms.saturating_sub(source.time_ms(own_ms, steady_ms)?)).filter(|ahead_ms| *ahead_ms != 0)
    }
}

/// The clocks that were not set between two readings. Readings from different moments could make a majority of clocks that
/// were wrong one after another.
fn unchanged(before: &[i64], after: &[Option<i64>]) -> impl Iterator<Item = i64> {
    before.iter().zip(after).filter_map(|(before, after)| after.filter(|after| !is_far(*before, *after)))
}

fn is_far(one_ms: i64, other_ms: i64) -> bool {
    one_ms.abs_diff(other_ms) > TOLERANCE_MS.unsigned_abs()
}

impl Source {
    /// The result of the last comparison, plus the time since then.
    fn expected_ms(self, now_steady_ms: i64) -> Option<i64> {
        let Self::Compared { wall_ms, steady_ms, .. } = self else { return None };
        Some(wall_ms.saturating_add((now_steady_ms - steady_ms).clamp(0, STEP_MAX_MS)))
    }

    fn time_ms(self, own_ms: i64, steady_ms: i64) -> Option<i64> {
        let corrected_ms = self.expected_ms(steady_ms).filter(|expected_ms| is_far(*expected_ms, own_ms));
        (!matches!(self, Self::Unknown)).then_some(corrected_ms.unwrap_or(own_ms))
    }

    fn uncertainty_ms(self) -> i64 {
        if let Self::Compared { uncertainty_ms, .. } = self { uncertainty_ms } else { 0 }
    }

    fn range_ms(self, own_ms: i64, steady_ms: i64) -> Option<RangeInclusive<i64>> {
        let earliest_ms = self.time_ms(own_ms, steady_ms)?;
        Some(earliest_ms..=earliest_ms.saturating_add(self.uncertainty_ms()))
    }

    fn compared(self, own_ms: i64, steady_ms: i64, others_ms: &[i64]) -> Self {
        let (expected_ms, uncertainty_ms) = (self.expected_ms(steady_ms), self.uncertainty_ms());
        if others_ms.is_empty() {
            return expected_ms.map_or(self, |wall_ms| Self::Compared { wall_ms, uncertainty_ms, steady_ms });
        }
        let mut times = others_ms.to_vec();
        times.push(own_ms);
        // The previous result breaks a tie, unless it was a tie itself.
        if times.len().is_multiple_of(2) && uncertainty_ms == 0 {
            times.extend(expected_ms);
        }
        times.sort_unstable();
        let (wall_ms, later_ms) = (times[(times.len() - 1) / 2], times[times.len() / 2]);
        let uncertainty_ms = if is_far(wall_ms, later_ms) { later_ms.saturating_sub(wall_ms) } else { 0 };
        Self::Compared { wall_ms, uncertainty_ms, steady_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_700_000_000_000;
    const MONTH: i64 = 30 * 24 * 3_600_000;
    const AGREED: Source = Source::Compared { wall_ms: NOW, uncertainty_ms: 0, steady_ms: 0 };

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
    fn two_clocks_that_disagree_leave_a_range_until_two_agree() {
        for (own, other) in [(NOW, NOW - MONTH), (NOW - MONTH, NOW)] {
            let mut source = Source::Unknown;
            for others in [&[other][..], &[other], &[]] {
                source = source.compared(own, 0, others);
                assert_eq!(source.range_ms(own, 0), Some(NOW - MONTH..=NOW), "{others:?}");
            }
            assert_eq!(source.compared(own, 0, &[other, NOW]).range_ms(own, 0), Some(NOW..=NOW));
            assert_eq!(source.compared(NOW, 0, &[NOW]).range_ms(NOW, 0), Some(NOW..=NOW));
        }
    }

    #[test]
    fn clocks_that_are_wrong_one_after_another_are_no_majority() {
        let clock = ClusterClock::default();
        let right = NOW - steady_ms();
        let wrong = right + MONTH;
        assert_eq!(clock.compare(&[right, right], right, &[Some(right), Some(right)]), None);
        // Another clock is corrected during the comparison, and then this one jumps.
        let ahead_ms = clock.compare(&[wrong, right], wrong, &[Some(right), Some(right)]);
        assert_eq!(ahead_ms, Some(MONTH));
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
