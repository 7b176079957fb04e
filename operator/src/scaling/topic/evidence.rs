//! Requires evidence that more partitions help a group. Has no side effects.
//!
//! The status has a group's read rate from before the last step, or from when more members had failed to help. The topic grows
//! again for that group only when it has read clearly more.

use std::time::{Duration, Instant};

use millrace_crds::GrowthBaseline;

use super::decide::Observed;
use crate::kafka::monitor::{CLEAR_GAIN, GroupLoad, Subscriber, WriteRates};
use crate::model::problem::Problem;
use crate::scaling::group::{explain_no_gain, per_second, rounded};

/// The maximum length of `status.growthBaselines` in the CRD.
const BASELINES_MAX: usize = 16;
/// A measurement expires after this time, because its group is then paused or cannot be observed.
const LOAD_LIFETIME: Duration = Duration::from_secs(60);
const NO_GAIN: &str = "NoGain";
const NOT_MEASURED: &str = "NotMeasured";
const HOW_TO_OVERRIDE: &str = "to allow another step, change the Topic's spec";

pub(super) fn recent_load(subscriber: &Subscriber, now: Instant) -> Option<&GroupLoad> {
    subscriber.load.as_deref().filter(|load| now.saturating_duration_since(load.measured_at) < LOAD_LIFETIME)
}

/// Replaces the baseline of a group.
pub(crate) fn store(baselines: &mut Vec<GrowthBaseline>, baseline: GrowthBaseline) {
    baselines.retain(|known| known.group != baseline.group);
    baselines.insert(0, baseline);
    baselines.truncate(BASELINES_MAX);
}

/// Whether a baseline is in effect. A baseline is stored before its step, which may fail or not be visible yet.
fn applies(baseline: &GrowthBaseline, observed: &Observed<'_>) -> bool {
    baseline.partitions.is_none_or(|before| before < observed.partitions)
}

pub(super) struct Evidence<'a> {
    observed: &'a Observed<'a>,
    baselines: &'a mut Vec<GrowthBaseline>,
    now: Instant,
}

impl<'a> Evidence<'a> {
    /// Removes the baselines that their groups have exceeded.
    pub(super) fn new(
        observed: &'a Observed<'a>,
        baselines: &'a mut Vec<GrowthBaseline>,
        now: Instant,
    ) -> Self {
        baselines.retain(|baseline| {
            let subscriber =
                observed.subscribers.iter().find(|subscriber| subscriber.group == baseline.group);
            let rate =
                subscriber.and_then(|subscriber| recent_load(subscriber, now)?.read_rates.get(observed.name));

            // If a maximum has kept the step small, the read rate only has to rise by half as much as the partitions did.
            let step =
                baseline.partitions.map(|before| f64::from(observed.partitions) / f64::from(before.max(1)));
            let gain = step.map_or(CLEAR_GAIN, |step| f64::midpoint(1.0, step).min(CLEAR_GAIN));
            !applies(baseline, observed)
                || rate.is_none_or(|rate| *rate <= baseline.records_per_second * gain)
        });
        Self { observed, baselines, now }
    }

    fn stored(&self, subscriber: &Subscriber) -> Option<&GrowthBaseline> {
        self.baselines
            .iter()
            .find(|baseline| baseline.group == subscriber.group && applies(baseline, self.observed))
    }

    /// Whether the partitions of the last step have yet to receive records.
    pub(super) fn awaits_producers(&self, subscriber: &Subscriber, rates: &WriteRates) -> bool {
        let before = self.stored(subscriber).and_then(|baseline| baseline.partitions);
        before.is_some_and(|before| {
            rates.0.iter().skip(before.unsigned_abs() as usize).all(|rate| *rate == 0.0)
        })
    }

    /// As [`Self::check`], but it stores nothing, and accepts a gain that is not measured yet.
    pub(super) fn shows_no_gain(&self, subscriber: &Subscriber) -> bool {
        let baselines = &mut self.baselines.clone();
        let checked = Evidence { observed: self.observed, baselines, now: self.now }.check(subscriber);
        checked.is_err_and(|problem| problem.reason == NO_GAIN)
    }

    /// Fails if more members or the last step have not helped the group.
    pub(super) fn check(&mut self, subscriber: &Subscriber) -> Result<(), Problem> {
        let (group, load) = (&subscriber.group, recent_load(subscriber, self.now));
        let stored = self.stored(subscriber).cloned();
        let (current, dismissed) = match stored {
            Some(stored) if stored.generation != self.observed.generation => (None, Some(stored)),
            stored => (stored, None),
        };

        let no_gain = load.and_then(|load| load.no_gain.as_ref());
        if let Some(no_gain) =
            no_gain.filter(|no_gain| dismissed.is_none_or(|old| old.members < no_gain.members))
        {
            if current.is_none_or(|known| known.members < no_gain.members)
                && let Ok(mut baseline) = self.baseline(subscriber)
            {
                (baseline.partitions, baseline.members) = (None, baseline.members.max(no_gain.members));
                store(self.baselines, baseline);
            }
            let message = format!("in group {group}, {}; {HOW_TO_OVERRIDE}", explain_no_gain(no_gain));
            return Err(Problem::new(NO_GAIN, message));
        }

        let Some(baseline) = current else { return Ok(()) };
        let before =
            format!("the {} that {} members read", per_second(baseline.records_per_second), baseline.members);
        if baseline.partitions.is_none() || load.is_some_and(|load| load.is_saturated) {
            let message = format!(
                "group {group} reads little more than {before}; something that its members share is the limit; {HOW_TO_OVERRIDE}"
            );
            return Err(Problem::new(NO_GAIN, message));
        }
        let message = format!(
            "the topic grows again when group {group} reads clearly more than {before} before the last step"
        );
        Err(Problem::new(NOT_MEASURED, message))
    }

    /// The group's current read rate, against which the next step will be judged.
    pub(super) fn baseline(&self, subscriber: &Subscriber) -> Result<GrowthBaseline, Problem> {
        let Subscriber { group, members, .. } = subscriber;
        let rate = recent_load(subscriber, self.now).and_then(|load| load.read_rates.get(self.observed.name));
        let Some(rate) = rate else {
            let message = format!(
                "the topic grows when all members of group {group} have committed for a minute without a rebalance"
            );
            return Err(Problem::new(NOT_MEASURED, message));
        };

        Ok(GrowthBaseline {
            group: group.clone(),
            members: *members,
            records_per_second: rounded(*rate),
            partitions: Some(self.observed.partitions),
            generation: self.observed.generation,
        })
    }
}
