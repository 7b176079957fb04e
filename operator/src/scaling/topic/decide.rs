//! Decides whether autoscaling adds partitions in this reconcile, from a topic's spec, its load and the guards. Has no side
//! effects.

use std::time::Instant;

use millrace_crds::{GrowthBaseline, TopicAutoscaling};

use super::autoscale::{Demand, Expansion, Load, by_bytes, by_lag};
use super::evidence::Evidence;
use super::for_target;
use super::guards::{reducible_bytes, reducible_lag};
use crate::kafka::monitor::{GroupLag, Subscriber};
use crate::model::problem::Problem;

/// All that the decision depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Observed<'a> {
    pub(crate) name: &'a str,
    pub(crate) spec: &'a TopicAutoscaling,
    pub(crate) generation: i64,
    pub(crate) partitions: i32,
    pub(crate) bytes_in_per_second: Option<f64>,
    /// Each partition's part of the new records; empty if that is unknown.
    pub(crate) shares: &'a [f64],
    pub(crate) subscribers: &'a [Subscriber],
}

#[derive(Debug)]
pub(crate) struct Step {
    pub(crate) expansion: Expansion,
    /// For the status, if the step is due and made for a group.
    pub(crate) baseline: Option<GrowthBaseline>,
}

/// The next increase of the partitions, also before it is due, or why a topic that needs more partitions does not get them. Updates the `baselines` of
/// the status.
pub(crate) fn decide(
    observed: &Observed<'_>,
    baselines: &mut Vec<GrowthBaseline>,
    demand: &mut Demand,
    now: Instant,
) -> Result<Option<Step>, Problem> {
    let Observed { spec, subscribers, .. } = *observed;
    let mut evidence = Evidence::new(observed, baselines, now);
    let step = if spec.bytes_in_per_partition.is_none() && spec.lag_per_partition.is_none() {
        for_target::step(observed, &mut evidence, demand, now)
    } else {
        step_for_limits(observed, &mut evidence, demand, now)
    };

    let Some(step) = step? else { return Ok(None) };
    check_starts(subscribers)?;
    Ok(Some(step))
}

/// The rules of `bytesInPerPartition` and `lagPerPartition`.
fn step_for_limits(
    observed: &Observed<'_>,
    evidence: &mut Evidence<'_>,
    demand: &mut Demand,
    now: Instant,
) -> Result<Option<Step>, Problem> {
    let Observed { spec, partitions, .. } = *observed;
    let (mut worst, mut problem) = (None::<(&Subscriber, GroupLag)>, None);
    for subscriber in observed.subscribers {
        let lag = reducible_lag(spec, partitions, subscriber, now)
            .and_then(|lag| lag.map(|lag| evidence.check(subscriber).map(|()| lag)).transpose());
        match lag {
            Ok(Some(lag)) if worst.as_ref().is_none_or(|(_, worst)| lag.records >= worst.records) => {
                worst = Some((subscriber, lag));
            }
            Ok(_) => {}
            Err(obstacle) => problem = problem.or(Some(obstacle)),
        }
    }
    let (subscriber, lag) = worst.unzip();

    let bytes = reducible_bytes(observed);
    let load = Load { bytes_in_per_second: bytes.clone().unwrap_or(Some(0.0)), lag };
    let Some(mut expansion) = demand.update(spec, partitions, &load, now) else {
        return problem.or(bytes.err()).filter(|_| subscriber.is_none()).map_or(Ok(None), Err);
    };

    let for_bytes = by_bytes(spec, &load);
    let Some(subscriber) = subscriber.filter(|_| by_lag(spec, &load) > for_bytes) else {
        return Ok(Some(Step { expansion, baseline: None }));
    };
    let for_group = step_size(partitions, expansion.partitions).min(spec.max_partitions);
    expansion.partitions = for_group.max(for_bytes.min(expansion.partitions));
    if now < expansion.due {
        return Ok(Some(Step { expansion, baseline: None }));
    }
    // Growth for `bytesInPerPartition` does not require a measured read rate.
    let baseline = evidence.baseline(subscriber);
    let baseline = if for_bytes > partitions { baseline.ok() } else { Some(baseline?) };
    Ok(Some(Step { expansion, baseline }))
}

/// A step at most doubles the partitions, because only the next measurement shows whether it has helped the group. A step adds at
/// least half, because a smaller gain cannot be told from noise.
pub(super) fn step_size(partitions: i32, needed: i32) -> i32 {
    needed.clamp(partitions.saturating_add((partitions + 1) / 2), partitions.saturating_mul(2))
}

fn check_starts(subscribers: &[Subscriber]) -> Result<(), Problem> {
    if let Some(subscriber) = subscribers.iter().find(|subscriber| !subscriber.reads_added_partitions) {
        let message = format!(
            "group {} could skip records in added partitions; see its condition StartKnown, or upgrade the brokers",
            subscriber.group
        );
        return Err(Problem::new("StartUnknown", message));
    }
    if let Some(subscriber) =
        subscribers.iter().find(|subscriber| subscriber.may_skip && subscriber.members > 0)
    {
        let message = format!(
            "a rebalance of group {} could skip records in partitions without a commit; see its condition StartKnown",
            subscriber.group
        );
        return Err(Problem::new("StartUnknown", message));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
