//! Decides whether a late group catches up: its lag must keep reaching a new minimum, fast enough to end within an hour.

use std::collections::VecDeque;

use super::Verdict;
use super::track::PATIENCE_MS;

const CATCH_UP_MAX_MS: i64 = 3_600_000;
/// This many short falls of the lag do not set [`Trend::low`], because they may be noise. Further falls set it, because frequent
/// bursts cause many short falls.
const DOUBTFUL_RECOVERIES_MAX: u8 = 2;

/// The trend of a group's lag. It exists while the group has late records.
#[derive(Debug, Clone, Default)]
pub(super) struct Trend {
    /// `NotMeasured`, `CatchingUp` or `FallingBehind`.
    pub(super) verdict: Verdict,
    /// As of the last point.
    catch_up_ms: Option<i64>,
    /// Whether the verdict is `FallingBehind` only because the group had no members, and has too few points since their return.
    pub(super) is_resuming: bool,
    /// The lowest lag so far. It is set once the group has been catching up for a period. If the lag rises again, only a lag
    /// below this value counts as progress. Otherwise a group that is overloaded by bursts would be catching up after each burst.
    pub(super) low: Option<Low>,
    /// The `max.poll.interval.ms` that members have recently exceeded, or 0.
    pub(super) missed_poll_ms: u32,
    since_missed_poll_ms: u32,
    /// The time since the last point.
    pub(super) round_ms: u32,
    last_round_ms: u32,
    /// The times and lags of the last two periods.
    points: VecDeque<(i64, i64)>,
    /// How often the group has begun to catch up.
    recoveries: u8,
    /// For how long the group has had more members than it had at its lowest lag.
    more_members_ms: u32,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Low {
    pub(super) lag: i64,
    pub(super) members: u32,
}

impl Trend {
    /// The estimated time until the backlog ends. It counts down between two points.
    pub(super) fn catch_up_ms(&self) -> Option<i64> {
        self.catch_up_ms.map(|ms| (ms - i64::from(self.round_ms)).max(0))
    }

    /// Notes that the group cannot read. `is_stopped` means that it only lacks members.
    pub(super) fn interrupt(&mut self, is_stopped: bool) {
        (self.verdict, self.is_resuming) = (Verdict::FallingBehind, is_stopped);
        if is_stopped {
            self.points.clear();
        }
    }

    /// Forgets the lowest lag once the group has had more members for two periods. The wait excludes the extra members of a
    /// rolling deployment.
    pub(super) fn follow_members(&mut self, members: u32, elapsed_ms: u32, period_ms: u32) {
        let has_more = self.low.is_some_and(|low| members > low.members);
        self.more_members_ms = if has_more { self.more_members_ms + elapsed_ms } else { 0 };
        self.low.take_if(|_| self.more_members_ms >= 2 * period_ms);
    }

    /// Changes `CatchingUp` to `FallingBehind` if the commits take twice as long as before. A new coordinator knows the earlier
    /// duration only once it has two points.
    pub(super) fn await_commits(&mut self, elapsed_ms: u32, period_ms: u32) {
        self.round_ms = self.round_ms.saturating_add(elapsed_ms);
        let is_overdue = self.points.len() > 1 && self.round_ms / 2 > period_ms.max(self.last_round_ms);
        if self.verdict == Verdict::CatchingUp && is_overdue {
            self.verdict = Verdict::FallingBehind;
        }
    }

    /// `missed_ms` is the `max.poll.interval.ms` that a member has just exceeded. It is remembered for three such intervals, so
    /// that it lasts until the next member exceeds it, even if a coordinator misses one departure.
    pub(super) fn follow_polls(&mut self, missed_ms: Option<u32>, elapsed_ms: u32) {
        self.since_missed_poll_ms = self.since_missed_poll_ms.saturating_add(elapsed_ms);
        if let Some(missed_ms) = missed_ms {
            (self.missed_poll_ms, self.since_missed_poll_ms) = (missed_ms, 0);
        } else if self.since_missed_poll_ms > self.missed_poll_ms.max(PATIENCE_MS).saturating_mul(3) {
            self.missed_poll_ms = 0;
        }
    }

    /// Adds a point once every member has committed. The lag between two commits says nothing about the trend.
    pub(super) fn add(&mut self, lag: i64, members: u32, now_ms: i64, period_ms: u32) {
        // A group that has returned needs three points, and should have its verdict within one period.
        let distance_min_ms = period_ms / if self.is_resuming { 4 } else { 3 };
        if self.round_ms < distance_min_ms && !self.points.is_empty() {
            return;
        }
        let period_ms = i64::from(period_ms);
        let lag = self.low.as_mut().map_or(lag, |low| {
            low.lag = low.lag.min(lag);
            low.lag
        });
        while self.points.get(1).is_some_and(|(at_ms, _)| now_ms - at_ms >= 2 * period_ms) {
            self.points.pop_front();
        }

        let (peak_ms, peak) =
            self.points.iter().copied().max_by_key(|(_, lag)| *lag).unwrap_or((now_ms, lag));
        let ends_in_ms = |fall_ms: i64| (lag as f64 * fall_ms as f64 / (peak - lag) as f64) as i64;
        let last_lags = self.points.iter().rev().take(2).rev().map(|(_, earlier)| *earlier);
        let keeps_falling =
            self.points.len() > 1 && last_lags.chain([lag]).is_sorted_by(|earlier, later| later < earlier);
        // A single fall, or a small one in a short time, can come from the timing of the commits.
        let is_falling = peak > lag && (keeps_falling || self.verdict != Verdict::FallingBehind);
        if is_falling && ends_in_ms(period_ms.max(now_ms - peak_ms)) <= CATCH_UP_MAX_MS {
            let is_lasting =
                keeps_falling && self.verdict == Verdict::CatchingUp && now_ms - peak_ms >= period_ms;
            self.recoveries = self.recoveries.saturating_add((self.verdict != Verdict::CatchingUp).into());
            (self.verdict, self.catch_up_ms) = (Verdict::CatchingUp, Some(ends_in_ms(now_ms - peak_ms)));
            if self.low.is_some() || is_lasting || self.recoveries > DOUBTFUL_RECOVERIES_MAX {
                self.low =
                    Some(Low { lag, members: self.low.map_or(members, |low| low.members.max(members)) });
            }
        } else if self.points.front().is_some_and(|(at_ms, _)| now_ms - at_ms >= period_ms) {
            self.verdict = Verdict::FallingBehind;
        }
        self.is_resuming &= self.points.len() < 2;
        self.points.push_back((now_ms, lag));
        self.last_round_ms = std::mem::take(&mut self.round_ms);
    }
}
