//! Remembers how many records per second one member can read. The latest measurement decides the replicas. The highest one
//! decides the partitions, because partitions that are added during a slowdown cannot be removed again.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use millrace_crds::ScalingStatus;

use super::measure::BusyMember;
use crate::kafka::monitor::Slowdown;

/// After this time, a group tries fewer members. Members that have become faster have no backlog, so only that attempt can show
/// their capacity.
const LATEST_LIFETIME: Duration = Duration::from_secs(4 * 3600);
const PEAK_LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// The minimum time between two values of a [`Peak`], which limits their number.
const PEAK_INTERVAL: Duration = Duration::from_secs(3600);
/// A capacity is out of date if the members keep up with this multiple of it.
const OUTDATED: f64 = 1.5;
/// A measurement that lasts this long counts for the highest capacity, even if its backlog has not ended.
const CONCLUSIVE: Duration = Duration::from_secs(90);
/// If only slowdowns were measured, the members are assumed to have used this part of their capacity before.
const ASSUMED_UTILIZATION: f64 = 0.7;

/// The highest value of the last day. The queue holds the candidates in descending order.
#[derive(Debug, Clone, Default)]
struct Peak(VecDeque<(Instant, f64)>);

impl Peak {
    fn add(&mut self, value: f64, now: Instant) {
        while self.0.back().is_some_and(|(_, last)| *last <= value) {
            self.0.pop_back();
        }
        if self.0.back().is_none_or(|(at, _)| now - *at >= PEAK_INTERVAL) {
            self.0.push_back((now, value));
        }
    }

    fn expire(&mut self, now: Instant) {
        self.0.pop_front_if(|(at, _)| now - *at > PEAK_LIFETIME);
    }

    fn get(&self) -> Option<f64> {
        self.0.front().map(|(_, value)| *value)
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Capacity {
    latest: Option<(f64, Instant)>,
    /// The lower and upper bounds of the capacity, as measured during the current backlog.
    bounds: Option<(f64, f64)>,
    /// The highest measured capacity. It excludes slowdowns, which are measurements below a rate that the members have kept up
    /// with.
    measured: Peak,
    has_slowed_down: bool,
    kept_up: Peak,
    /// The capacity of the members that a rollout has replaced.
    before_rollout: Peak,
}

impl Capacity {
    pub(super) fn resume(latest: Option<f64>, status: &ScalingStatus, now: Instant) -> Self {
        let positive = |rate: Option<f64>| rate.filter(|rate| *rate > 0.0);
        let peak = |rate| Peak(positive(rate).map(|rate| (now, rate)).into_iter().collect());
        Self {
            latest: positive(latest).map(|latest| (latest, now)),
            measured: peak(status.highest_capacity),
            kept_up: peak(status.highest_sustained_rate),
            before_rollout: peak(status.capacity_before_rollout),
            ..Self::default()
        }
    }

    /// Begins again for a new version of the application. The capacity of the old version still decides the partitions for a day,
    /// because a slow version is usually rolled back.
    pub(super) fn roll_out(&mut self, now: Instant) {
        let replaced = self.highest_since_rollout().or(self.kept_up().map(|rate| rate / ASSUMED_UTILIZATION));
        *self = Self { before_rollout: std::mem::take(&mut self.before_rollout), ..Self::default() };
        if let Some(capacity) = replaced {
            self.before_rollout.add(capacity, now);
        }
    }

    pub(super) fn measure(&mut self, busy: &[BusyMember], now: Instant) {
        self.measured.expire(now);
        self.kept_up.expire(now);
        self.before_rollout.expire(now);

        if !busy.is_empty() {
            let average =
                |speed: fn(&BusyMember) -> f64| busy.iter().map(speed).sum::<f64>() / busy.len() as f64;
            self.latest = Some((average(|member| member.speed), now));
            self.bounds = Some((average(BusyMember::speed_min), average(BusyMember::speed_max)));
        }

        let is_conclusive = busy.is_empty() || busy.iter().any(|member| member.span >= CONCLUSIVE);
        if let Some((least, most)) = self.bounds.take_if(|_| is_conclusive) {
            self.has_slowed_down = Some(most) < self.kept_up.get();
            if !self.has_slowed_down {
                self.measured.add(least, now);
            }
        }
    }

    /// Records that each member has read at least this many records per second, without a backlog.
    pub(super) fn keep_up(&mut self, speed: f64, now: Instant) {
        self.latest.take_if(|(capacity, _)| speed > *capacity * OUTDATED);
        self.kept_up.add(speed, now);
    }

    pub(super) fn latest(&self) -> Option<f64> {
        self.latest.map(|(capacity, _)| capacity)
    }

    /// The capacity that may add replicas. Until a new version is measured, that of the old one is the best guess.
    pub(super) fn expected(&self) -> Option<f64> {
        self.latest().or_else(|| Some(self.before_rollout()?.max(self.kept_up().unwrap_or(0.0))))
    }

    /// The capacity that may remove replicas.
    pub(super) fn recent(&self, now: Instant) -> Option<f64> {
        self.latest().filter(|_| self.age(now) <= Some(LATEST_LIFETIME))
    }

    pub(super) fn age(&self, now: Instant) -> Option<Duration> {
        self.latest.map(|(_, measured_at)| now - measured_at)
    }

    pub(super) fn kept_up(&self) -> Option<f64> {
        self.kept_up.get().filter(|rate| *rate > 0.0)
    }

    pub(super) fn before_rollout(&self) -> Option<f64> {
        self.before_rollout.get()
    }

    /// `Some` if the members have been much slower ever since the last rollout.
    pub(super) fn slowdown(&self) -> Option<Slowdown> {
        let (capacity, before) = (self.latest()?, self.before_rollout()?);
        let fastest = self.measured.get().into_iter().chain(self.kept_up()).fold(capacity, f64::max);
        (before > fastest * OUTDATED).then_some(Slowdown { capacity, before })
    }

    /// The capacity that decides the partitions.
    pub(super) fn highest(&self) -> Option<f64> {
        Some(self.highest_since_rollout()?.max(self.before_rollout().unwrap_or(0.0)))
    }

    pub(super) fn highest_since_rollout(&self) -> Option<f64> {
        let kept_up = self.kept_up();
        let assumed = kept_up.filter(|_| self.has_slowed_down).map(|rate| rate / ASSUMED_UTILIZATION);
        self.measured.get().map(|measured| measured.max(kept_up.unwrap_or(0.0))).or(assumed)
    }
}
