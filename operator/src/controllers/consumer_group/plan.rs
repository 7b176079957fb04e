//! Plans a reconcile of a ConsumerGroup, once its configs and offsets are set. Has no side effects.
//!
//! [`decide`] chooses the replicas. [`report`] follows when the workload has been scaled, because the status and the Events
//! must say whether that has worked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use millrace_crds::{
    Condition, ConditionStatus, ConsumerGroup, ConsumerGroupStatus, ScaleTarget, StalledPartition,
};
use millrace_protocol::groups::Verdict;

use super::reset::ResetState;
use super::start::START_UNKNOWN;
use super::status::{StatusInput, status};
use super::{ValidatedGroup, mirror, verdict, warnings};
use crate::kafka::groups::GroupObservation;
use crate::kafka::monitor::{GroupLoad, GrowthLimit, Judgement};
use crate::kafka::topics::count;
use crate::kubernetes::events::Event;
use crate::kubernetes::pods::Pods;
use crate::kubernetes::scale::{Size, Workload};
use crate::model::conditions::{
    AUTOSCALING_BLOCKED, SCALING_LIMITED, STALLED, TARGET_POLLED, TOO_FEW_PARTITIONS, find, find_warning,
    is_true, set_conditions,
};
use crate::model::problem::Problem;
use crate::runtime::controller::RESYNC_PERIOD;
use crate::scaling::group::{Recommendations, replicas_for};

mod events;
#[cfg(test)]
mod properties;
mod replicas;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

pub(super) use replicas::{Decision, decide};

const AUTOSCALING_PERIOD: Duration = Duration::from_secs(10);
const STALL_CHECK_MIN: Duration = Duration::from_secs(5);

/// The current time on the monotonic clock and on the wall clock.
#[derive(Debug, Clone, Copy)]
pub(super) struct Now {
    pub(super) instant: Instant,
    pub(super) time: Timestamp,
}

/// The workload of `spec.autoscaling`.
#[derive(Debug, Clone)]
pub(super) enum Target {
    /// The group is not scaled.
    None,
    /// The ConsumerGroup with this name scales it.
    Taken(String),
    Rejected(Problem),
    /// The request has failed, and will be repeated.
    Unknown,
    Found(Size),
}

/// The result of scaling the workload.
#[derive(Debug, Clone)]
pub(super) enum Outcome {
    /// The workload was scaled, or needed no change.
    Done,
    Rejected(Problem),
    /// The request has failed, but may have changed the workload.
    Unknown,
}

/// All that a plan depends on.
#[derive(Debug)]
pub(super) struct Observed<'a> {
    pub(super) resource: &'a ConsumerGroup,
    pub(super) group: &'a ValidatedGroup,
    pub(super) before: &'a ConsumerGroupStatus,
    pub(super) seen: &'a GroupObservation,
    pub(super) judgement: Option<&'a Judgement>,
    pub(super) reset: Option<ResetState>,
    /// The condition StartKnown.
    pub(super) start: Option<Condition>,
    /// What the brokers have rejected.
    pub(super) problem: Option<Problem>,
    pub(super) target: Target,
    /// Only with `targetSeconds`.
    pub(super) pods: Option<Pods>,
    /// Why the API server forbids a watch of the workload or its pods.
    pub(super) watch_refusal: Option<String>,
    pub(super) is_lag_constant: bool,
    pub(super) has_refused_consumer: Option<bool>,
    /// The member that has [`Self::stalled_partition`].
    pub(super) stalled_client: Option<String>,
    /// The missing topics and the dead-letter topic, if a Topic describes them.
    pub(super) described_topics: Vec<String>,
    /// How far the topics can grow that have a Topic. `None` until that Topic is reconciled.
    pub(super) growth_limits: BTreeMap<String, Option<GrowthLimit>>,
}

impl<'a> Observed<'a> {
    /// A group without reset, problem or workload.
    pub(super) fn new(
        resource: &'a ConsumerGroup,
        group: &'a ValidatedGroup,
        before: &'a ConsumerGroupStatus,
        seen: &'a GroupObservation,
    ) -> Self {
        Self {
            resource,
            group,
            before,
            seen,
            judgement: None,
            reset: None,
            start: None,
            problem: None,
            target: Target::None,
            pods: None,
            watch_refusal: None,
            is_lag_constant: false,
            has_refused_consumer: None,
            stalled_client: None,
            described_topics: Vec::new(),
            growth_limits: BTreeMap::new(),
        }
    }

    /// `None` if the group is not scaled.
    pub(super) fn workload(&self) -> Option<Workload> {
        let spec =
            self.group.autoscaling.as_ref().filter(|_| !mirror::awaits_move(self.before, self.seen))?;
        Some(Workload::new(&self.resource.namespace().unwrap_or_default(), &spec.target_ref))
    }

    pub(super) fn has_target(&self) -> bool {
        self.group.autoscaling.as_ref().is_some_and(|spec| spec.target_seconds.is_some())
    }

    /// Whether the members of a consumer group may have a backlog.
    fn is_behind(&self) -> bool {
        let is_in_time = self.judgement.is_none_or(|judgement| judgement.verdict.verdict().is_good());
        !is_in_time && !self.group.is_share && self.seen.members > 0
    }

    pub(super) fn stalled_after(&self) -> Option<Duration> {
        warnings::stalled_after(&self.resource.spec).filter(|_| !self.group.is_share)
    }

    pub(super) fn stalled_partition(&self, now: Now) -> Option<StalledPartition> {
        let unjudged = Judgement::default();
        let (judgement, limit) = (self.judgement.unwrap_or(&unjudged), self.stalled_after()?);
        let mut stalled = warnings::stalled_partition(self.before, judgement, self.seen, limit, now.time)?;
        stalled.client = self.stalled_client.clone().or(stalled.client.take());
        Some(stalled)
    }

    fn start_known(&self) -> Option<ConditionStatus> {
        self.start.as_ref().map(|start| start.status)
    }
}

#[derive(Debug)]
pub(super) struct Report {
    pub(super) status: ConsumerGroupStatus,
    pub(super) events: Vec<Event>,
    pub(super) next_check: Duration,
    /// For the Topics that the group reads.
    pub(super) load: Option<GroupLoad>,
}

pub(super) fn report(
    observed: &Observed<'_>,
    decision: &Decision,
    outcome: &Outcome,
    memory: &mut Option<Recommendations>,
    now: Now,
) -> Report {
    let Observed { group, before, seen, .. } = *observed;
    if let (Some(memory), Target::Found(found), Some(replicas), Outcome::Done) =
        (memory.as_mut(), &observed.target, decision.replicas, outcome)
    {
        memory.applied = Some(Size { replicas, ..found.clone() });
    }

    // The status shows the lag even if the workload cannot be scaled.
    let (desired_replicas, rejection) = match outcome {
        Outcome::Done => (decision.replicas, None),
        Outcome::Rejected(problem) => (decision.replicas, Some(problem)),
        Outcome::Unknown => (before.desired_replicas, None),
    };
    let input = StatusInput {
        group,
        generation: observed.resource.metadata.generation,
        observation: seen,
        is_lag_constant: observed.is_lag_constant,
        reset: observed.reset.as_ref(),
        desired_replicas,
        has_refused_consumer: observed.has_refused_consumer,
        problem: observed.problem.as_ref().or(decision.problem.as_ref()).or(rejection),
    };
    let mut status = status(before, &input, now.time);

    let has_target = observed.has_target();
    if !has_target {
        (status.member_capacity, status.scaling) = (None, None);
    } else if let Some(memory) = memory {
        status.member_capacity = memory.capacity(before.member_capacity);
        status.scaling = memory.status(before.scaling.as_ref());
    }
    status.stopped_target = stopped_target(observed, decision, outcome);
    status.verdict = verdict::name(before, observed.judgement);
    status.stalled_partition = observed.stalled_partition(now);
    status.lost_records = warnings::lost_records(group, seen);

    let mut conditions = Vec::from_iter(observed.start.clone());
    conditions.extend(autoscaling_blocked(observed, memory.as_ref()));
    conditions.extend(scaling_limited(observed, memory.as_ref()));
    conditions.extend(too_few_partitions(observed));
    conditions.extend(target_polled(observed));
    conditions.extend(verdict::keeping_up(before, observed.judgement));
    conditions.extend(warnings::conditions(observed, status.stalled_partition.as_ref(), now));
    status.conditions.extend(set_conditions(&before.conditions, conditions, input.generation, now.time));

    let mut events = Vec::new();
    if matches!(outcome, Outcome::Done) {
        events.extend(events::of_scaling(observed, decision));
    }
    events.extend(events::of_status(observed, &status));

    let is_measured =
        if has_target { matches!(observed.target, Target::Found(_)) } else { observed.is_behind() };
    let load = memory
        .as_ref()
        .filter(|_| is_measured)
        .map(|memory| memory.load(group.autoscaling.as_ref(), seen, now.instant));
    Report { next_check: next_check(observed, &status, now), status, events, load }
}

/// The workload whose zero replicas the operator has set. A workload that `targetRef` no longer names has been replaced.
fn stopped_target(observed: &Observed<'_>, decision: &Decision, outcome: &Outcome) -> Option<ScaleTarget> {
    let before = observed.before.stopped_target.clone();
    let Some(spec) = &observed.group.autoscaling else { return before };
    match (decision.change(), outcome, &observed.target) {
        (Some(0), Outcome::Done | Outcome::Unknown, _) => Some(spec.target_ref.clone()),
        (Some(_), Outcome::Done, _) | (_, _, Target::Found(Size { replicas: 1.., .. })) => None,
        _ => before.filter(|target| Workload::new("", target) == Workload::new("", &spec.target_ref)),
    }
}

fn autoscaling_blocked(observed: &Observed<'_>, memory: Option<&Recommendations>) -> Option<Condition> {
    let is_held = memory?.is_held;
    let (topic, partition, offsets) = observed.judgement?.verdict.endangered().next().filter(|_| is_held)?;
    let message = format!(
        "the group has no commit in {topic}:{partition}, so a rebalance could skip its records from offset {}; wait for the \
         commit, or choose the start with offsetReset",
        offsets.start
    );
    Some(is_true(AUTOSCALING_BLOCKED, START_UNKNOWN, message))
}

fn scaling_limited(observed: &Observed<'_>, memory: Option<&Recommendations>) -> Option<Condition> {
    let is_scaled = observed.has_target() && matches!(observed.target, Target::Found(_) | Target::Unknown);
    let limit = memory?.limit().filter(|_| is_scaled)?;
    Some(is_true(SCALING_LIMITED, limit.reason, &limit.message))
}

/// Says before the load comes that `maxReplicas` cannot be reached. A share group needs no partition for each member.
fn too_few_partitions(observed: &Observed<'_>) -> Option<Condition> {
    let Observed { group, before, seen, .. } = *observed;
    let spec = group.autoscaling.as_ref().filter(|_| !group.is_share && seen.missing_topics.is_empty())?;
    let is_known = seen.errors.is_empty() && observed.growth_limits.values().all(Option::is_some);
    let Some(mut partitions) = seen.partitions.filter(|count| *count > 0 && is_known) else {
        return find(&before.conditions, TOO_FEW_PARTITIONS).cloned();
    };

    for (topic, limit) in &observed.growth_limits {
        let current = count(seen.counted().filter(|(partition, _)| *partition.topic == **topic).count());
        let limit = limit.filter(|limit| observed.has_target() || !limit.needs_target);
        partitions = partitions.saturating_add(limit.map_or(0, |limit| (limit.partitions - current).max(0)));
    }
    let per_pod = before.scaling.as_ref().and_then(|scaling| scaling.members_per_pod).unwrap_or(1);
    let replicas = replicas_for(partitions, per_pod.max(1));

    let topics = BTreeSet::from_iter(seen.counted().map(|(partition, _)| &*partition.topic));
    let message = format!(
        "maxReplicas is {}, but only {replicas} replicas can get partitions, and autoscaling adds no further ones; lower \
         maxReplicas, or add partitions to {}",
        spec.max_replicas,
        Vec::from_iter(topics).join(", ")
    );
    (replicas < spec.max_replicas).then(|| is_true(TOO_FEW_PARTITIONS, "TopicCannotGrow", message))
}

fn target_polled(observed: &Observed<'_>) -> Option<Condition> {
    let refusal = observed.watch_refusal.as_ref().filter(|_| matches!(observed.target, Target::Found(_)))?;
    let message = format!(
        "autoscaling works, but reads the workload every {} seconds; grant the operator list and watch: {refusal}",
        AUTOSCALING_PERIOD.as_secs()
    );
    Some(is_true(TARGET_POLLED, "WatchForbidden", message))
}

/// The monitor reports only changes. It does not report a constant lag, which autoscaling needs as well, a partition that
/// stalls, or a record that becomes too old.
fn next_check(observed: &Observed<'_>, status: &ConsumerGroupStatus, now: Now) -> Duration {
    let is_scaled = observed.group.autoscaling.is_some();
    let is_undecided = observed.start_known() == Some(ConditionStatus::Unknown);
    let falls_behind =
        observed.judgement.is_some_and(|judgement| judgement.verdict.verdict() == Verdict::FallingBehind);
    let scaling = (is_scaled || is_undecided || falls_behind).then_some(AUTOSCALING_PERIOD);

    let may_stall = observed.judgement.is_some_and(warnings::may_stall)
        && find_warning(&status.conditions, STALLED).is_none();
    let stall = observed.stalled_after().filter(|_| may_stall).map(|limit| (limit / 4).max(STALL_CHECK_MIN));

    let lag_ms = observed.seen.lag_ms_min(now.time.as_millisecond()).filter(|ms| *ms > 0 && !is_scaled);
    let too_old = observed.group.max_lag.seconds.zip(lag_ms).and_then(|(max, lag_ms)| {
        let left_ms = max.saturating_add(1).saturating_mul(1000) - lag_ms;
        u64::try_from(left_ms).ok().map(Duration::from_millis)
    });

    [scaling, stall, too_old].into_iter().flatten().fold(RESYNC_PERIOD, Duration::min)
}
