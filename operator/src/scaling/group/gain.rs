//! Finds out whether added members have helped. If they share a database or a lock, each of them becomes slower instead.

use std::time::{Duration, Instant};

use millrace_crds::{BacklogRates, NoGain};

use super::measure::{BusyMember, Measurements, RATE_WINDOW_MIN};
use super::{rounded, to_show};
use crate::kafka::monitor::CLEAR_GAIN;

/// An increase is judged only if it should raise the read rate by this factor. A smaller rise could be a measurement error.
const EXPECTED_MIN: f64 = 1.4;
/// A reading expires after this time, because the members may have become slower for another reason.
const BASELINE_LIFETIME: Duration = Duration::from_secs(1800);

/// A measurement of a group in which some members have a backlog. The rates are in records per second.
#[derive(Debug, Clone, Copy)]
struct Reading {
    at: Instant,
    members: i32,
    total: f64,
    /// The lower bound for the speed of an average member with a backlog.
    speed: f64,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Gain {
    latest: Option<Reading>,
    /// The last reading before an increase of the members that has yet to be judged.
    baseline: Option<Reading>,
    pub(super) missing: Option<NoGain>,
}

impl Gain {
    pub(super) fn resume(missing: Option<NoGain>, backlog: Option<&BacklogRates>, now: Instant) -> Self {
        let latest = backlog.map(|rates| Reading {
            at: now,
            members: rates.members,
            total: rates.records_per_second,
            speed: rates.member_capacity,
        });
        Self { latest, baseline: None, missing }
    }

    /// The new `status.scaling.lastBacklog`; `shown` is its current value. The operator stores it so that it can judge an
    /// increase of the members even after a restart.
    pub(super) fn last_backlog(&self, shown: Option<&BacklogRates>) -> Option<BacklogRates> {
        let reading = self.baseline.or(self.latest)?;
        Some(BacklogRates {
            members: reading.members,
            records_per_second: to_show(reading.total, shown.map(|shown| shown.records_per_second)),
            member_capacity: to_show(reading.speed, shown.map(|shown| shown.member_capacity)),
        })
    }

    pub(super) fn measure(&mut self, measurements: &Measurements, busy: &[BusyMember], now: Instant) {
        for reading in [&mut self.latest, &mut self.baseline] {
            reading.take_if(|reading| now - reading.at >= BASELINE_LIFETIME);
        }

        let Some(total) = measurements.total_read_rate() else { return };
        let is_exact = measurements.read_span() >= RATE_WINDOW_MIN;
        self.missing.take_if(|missing| is_exact && total > missing.records_per_second * CLEAR_GAIN);
        if busy.is_empty() {
            return;
        }

        let (members, count) = (measurements.working_members(), busy.len() as f64);
        let speeds: f64 = busy.iter().map(|member| member.speed).sum();
        let speeds_min: f64 = busy.iter().map(BusyMember::speed_min).sum();
        let reading =
            Reading { at: now, members, total: total - speeds + speeds_min, speed: speeds_min / count };
        let is_baseline = |earlier: &Reading| earlier.members < members;
        self.baseline =
            self.baseline.filter(is_baseline).or(self.latest.replace(reading).filter(is_baseline));

        // The speed of members without a backlog is unknown, so they count with their current read rate.
        let Some(before) = self.baseline.filter(|_| is_exact) else { return };
        let expected = total - speeds + count * before.speed;
        if expected >= before.total * EXPECTED_MIN {
            self.baseline = None;
            if total < f64::midpoint(before.total, expected) {
                self.missing = Some(NoGain::new(before.members, members, rounded(total)));
            }
        }
    }
}
