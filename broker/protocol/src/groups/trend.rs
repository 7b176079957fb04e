//! How a lag develops: the trend of a member that is behind, the rates of a topic, and the chart of a group.

use std::collections::VecDeque;

use crate::messages::group_topics::LagPoint;

const PERIODS: usize = 4;
/// Consumers commit every 5 seconds by default, so a shorter time gives no useful rate.
const RATE_WINDOW_MIN_MS: u32 = 10_000;
const MINUTE_MS: u32 = 60_000;
const POINTS_MAX: usize = 60;
/// A number of a point is an `f32` without its sign and its last bits, which leaves four digits.
const NUMBER_BITS: u32 = 21;
const DROPPED_BITS: u32 = 31 - NUMBER_BITS;

/// The lowest lag in each of the last periods. The lag between two commits says nothing about the trend.
#[derive(Debug, Clone, Default)]
pub(super) struct Trend {
    lows: VecDeque<Low>,
    period_end_ms: i64,
    added_ms: i64,
    /// The records that were committed between the last two samples.
    step: i64,
}

#[derive(Debug, Clone, Copy)]
struct Low {
    at_ms: i64,
    lag: i64,
}

impl Trend {
    /// Adds the lag after `step` records were committed.
    pub(super) fn add(&mut self, lag: i64, step: i64, now_ms: i64, period_ms: i64) {
        let low = Low { at_ms: now_ms, lag };
        if let Some(last) = self.lows.back_mut().filter(|_| now_ms < self.period_end_ms) {
            if lag <= last.lag {
                *last = low;
            }
        } else {
            // The first lag after a pause is a period of its own, so that the next commits can be compared with it.
            let is_first = self.lows.is_empty() || now_ms - self.added_ms > period_ms;
            self.period_end_ms = if is_first { now_ms } else { now_ms + period_ms };
            self.lows.drain(..self.lows.len().saturating_sub(PERIODS));
            self.lows.reserve_exact(PERIODS + 1 - self.lows.len());
            self.lows.push_back(low);
        }
        (self.added_ms, self.step) = (now_ms, step);
    }

    /// The time until the lag is 0, which is `i64::MAX` if it does not fall. `None` without enough recent commits.
    pub(super) fn catch_up_ms(&self, now_ms: i64, period_ms: i64) -> Option<i64> {
        let span_ms = self.added_ms - self.lows.front()?.at_ms;
        if span_ms < period_ms / 3 || now_ms - self.added_ms > period_ms {
            return None;
        }

        let last = self.lows.back()?;
        let earlier = self.lows.iter().filter(|low| last.at_ms - low.at_ms >= period_ms / 3);
        let peak = earlier.max_by_key(|low| low.lag).filter(|peak| peak.lag > last.lag);
        let Some(peak) = peak else { return Some(i64::MAX) };

        // At first, a small fall can come from the timing of the commits.
        let fall = peak.lag - last.lag;
        let is_certain = fall >= self.step || span_ms >= 2 * period_ms;
        is_certain.then(|| (last.lag as f64 * (last.at_ms - peak.at_ms) as f64 / fall as f64) as i64)
    }
}

/// The records that were committed and written in the running minute and in the previous one.
#[derive(Debug, Clone, Default)]
pub(super) struct Rates {
    running: Counts,
    previous: Counts,
    since_point_ms: u32,
}

/// A point for each minute of the last hour.
#[derive(Debug, Clone, Default)]
pub(super) struct Chart {
    pub(super) rates: Rates,
    points: VecDeque<Point>,
}

/// The lag and both rates, or NaN.
#[derive(Debug, Clone, Copy)]
struct Point(u64);

impl Point {
    fn new(numbers: [f32; 3]) -> Self {
        let short = numbers.map(|number| u64::from(number.abs().to_bits() >> DROPPED_BITS));
        Self(short.into_iter().fold(0, |bits, number| (bits << NUMBER_BITS) | number))
    }

    fn numbers(self) -> [f32; 3] {
        [2, 1, 0].map(|at: u32| f32::from_bits(((self.0 >> (at * NUMBER_BITS)) as u32) << DROPPED_BITS).abs())
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    read: f32,
    written: f32,
    ms: u32,
}

impl Rates {
    pub(super) fn count(&mut self, read: i64, written: i64) {
        self.running.read += read as f32;
        self.running.written += written as f32;
    }

    /// Ends a sample, and returns whether a minute has ended.
    pub(super) fn finish(&mut self, elapsed_ms: u32) -> bool {
        self.running.ms += elapsed_ms;
        self.since_point_ms += elapsed_ms;
        if self.since_point_ms < MINUTE_MS {
            return false;
        }

        self.since_point_ms -= MINUTE_MS;
        self.previous = std::mem::take(&mut self.running);
        true
    }

    pub(super) fn per_second(&self) -> Option<(f64, f64)> {
        let Self { running, previous, .. } = self;
        let ms = running.ms + previous.ms;
        let rate = |records: f32| f64::from(records) * 1000.0 / f64::from(ms);
        (ms >= RATE_WINDOW_MIN_MS)
            .then(|| (rate(running.read + previous.read), rate(running.written + previous.written)))
    }
}

impl Chart {
    /// Ends a sample. `lag` is `None` if it is unknown in some partition.
    pub(super) fn finish(&mut self, lag: Option<i64>, elapsed_ms: u32) {
        if self.rates.finish(elapsed_ms) {
            let known = lag.zip(self.rates.per_second());
            self.points.drain(..self.points.len().saturating_sub(POINTS_MAX - 1));
            self.points.reserve_exact(POINTS_MAX - self.points.len());
            self.points.push_back(Point::new(
                known.map_or([f32::NAN; 3], |(lag, rates)| [lag as f32, rates.0 as f32, rates.1 as f32]),
            ));
        }
    }

    pub(super) fn points(&self) -> Vec<LagPoint> {
        let points = self.points.iter().map(|point| point.numbers()).map(|[lag, read, written]| match lag {
            0.0.. => {
                LagPoint { lag: lag as i64, read_per_second: read.into(), written_per_second: written.into() }
            }
            _ => LagPoint::default(),
        });
        points.collect()
    }
}
