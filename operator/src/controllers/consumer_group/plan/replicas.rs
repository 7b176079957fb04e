//! Chooses the replicas of a group's workload: the recommendation of autoscaling, unless that could skip records, delay a
//! reset or stop a job.

use std::borrow::Cow;

use millrace_crds::{ConditionStatus, GroupAutoscaling};

use super::{Now, Observed, Target};
use crate::controllers::consumer_group::reset::{ResetState, needs_only_stop};
use crate::controllers::consumer_group::validate::stops_members;
use crate::kafka::groups::GroupObservation;
use crate::kubernetes::scale::{Size, Workload};
use crate::model::problem::Problem;
use crate::scaling::group::{Recommendations, count_from_marks, limit_unknown_starts};

#[derive(Debug, Default)]
pub(in crate::controllers::consumer_group) struct Decision {
    /// `None` if the group is not scaled.
    pub(in crate::controllers::consumer_group) replicas: Option<i32>,
    /// The replicas that the workload has, if it can be scaled.
    pub(super) current: Option<i32>,
    /// Why the replicas change.
    pub(in crate::controllers::consumer_group) reason: String,
    /// Why the workload cannot be scaled.
    pub(super) problem: Option<Problem>,
    /// Whether `current` came from another client.
    pub(super) overrides: bool,
    /// If a queue's workload shrinks, the maximum number of workers that may stay because they hold a job.
    busy_workers_max: Option<i32>,
}

impl Decision {
    /// The replicas to set, if the workload has another number.
    pub(in crate::controllers::consumer_group) fn change(&self) -> Option<i32> {
        self.replicas.filter(|replicas| self.current.is_some_and(|current| current != *replicas))
    }

    /// Whether the caller must call [`Self::keep_busy_workers`]. Counting the busy workers marks their pods, so they are not
    /// counted in advance.
    pub(in crate::controllers::consumer_group) fn removes_workers(&self) -> bool {
        self.busy_workers_max.is_some()
    }

    /// `busy` is `None` if it is unknown how many workers hold a job.
    pub(in crate::controllers::consumer_group) fn keep_busy_workers(&mut self, busy: Option<i32>) {
        let kept = self.busy_workers_max.map(|max| busy.unwrap_or(max).min(max));
        self.replicas = self.replicas.max(kept);
    }
}

pub(in crate::controllers::consumer_group) fn decide(
    observed: &Observed<'_>,
    memory: &mut Option<Recommendations>,
    now: Now,
) -> Decision {
    let decision = match (&observed.group.autoscaling, &observed.target) {
        (None, _) | (_, Target::None) => {
            memory.iter_mut().for_each(Recommendations::stop_scaling);
            Decision::default()
        }
        (Some(spec), Target::Taken(owner)) => {
            memory.iter_mut().for_each(Recommendations::stop_scaling);
            let message =
                format!("{} is scaled by ConsumerGroup {owner}", Workload::new("", &spec.target_ref));
            Decision { problem: Some(Problem::new("ScaleTargetTaken", message)), ..Decision::default() }
        }
        (Some(spec), Target::Rejected(problem)) => {
            let replicas = Recommendations::default().update(spec, &counted(observed), 0, now.instant);
            Decision { replicas: Some(replicas), problem: Some(problem.clone()), ..Decision::default() }
        }
        (Some(_), Target::Unknown) => {
            Decision { replicas: observed.before.desired_replicas, ..Decision::default() }
        }
        (Some(spec), Target::Found(found)) => {
            let resume = || Recommendations::resume(observed.before, now.instant);
            scale(observed, spec, found, memory.get_or_insert_with(resume), now)
        }
    };

    if !observed.has_target() {
        if observed.is_behind() {
            memory.get_or_insert_default().watch(Some(&counted(observed)), now.instant);
        } else if observed.group.autoscaling.is_none() {
            *memory = None;
        } else if let Some(memory) = memory {
            memory.watch(None, now.instant);
        }
    }
    decision
}

/// The records that members would read. A pod with HTTP workers counts as a member.
fn counted<'a>(observed: &Observed<'a>) -> Cow<'a, GroupObservation> {
    let mut counted = Cow::Borrowed(observed.seen);
    if let Some(judgement) = observed.judgement {
        count_from_marks(&mut counted, &judgement.verdict);
    }

    if let Some(pods) = &observed.pods
        && observed.seen.share.as_ref().is_some_and(|share| share.has_http_workers)
    {
        counted.to_mut().members = pods.running;
    }

    let scales_by_lag = observed.group.autoscaling.as_ref().is_some_and(|spec| spec.target_seconds.is_none());
    if scales_by_lag && observed.group.topics.is_none() {
        limit_unknown_starts(&mut counted);
    }
    counted
}

fn scale(
    observed: &Observed<'_>,
    spec: &GroupAutoscaling,
    found: &Size,
    memory: &mut Recommendations,
    now: Now,
) -> Decision {
    let (seen, current, start_known) = (&*counted(observed), found.replicas, observed.start_known());

    if observed.before.observed_generation != observed.resource.metadata.generation {
        memory.spec_changed();
    }
    if let Some(pods) = &observed.pods {
        memory.observe_pods(pods, seen, now.instant);
    }

    // Before the first commit, it is unknown whether the group reads the records that are older than itself.
    let has_commit = seen.counted().any(|(_, position)| position.committed.is_some());
    let is_lag_unknown =
        start_known == Some(ConditionStatus::False) && (observed.judgement.is_none() || !has_commit);
    let may_skip = start_known != Some(ConditionStatus::True)
        && observed.judgement.is_some_and(|judgement| judgement.verdict.endangered().next().is_some());
    let wanted = (!is_lag_unknown).then(|| memory.update(spec, seen, current, now.instant));
    let mut replicas = wanted.filter(|_| !may_skip).unwrap_or_else(|| memory.hold(spec, current));

    let is_for_start = current == 0 && wanted.unwrap_or(0) == 0 && spec.min_replicas == Some(0);
    match start_known {
        // The first member waits for the decision, because it could skip records.
        Some(ConditionStatus::Unknown) if !seen.exists() => replicas = replicas.min(current),
        Some(ConditionStatus::False) if observed.group.is_share => replicas = replicas.min(current),
        // Records that arrive while there is no member could be skipped.
        Some(ConditionStatus::Unknown | ConditionStatus::False) => replicas = replicas.max(1),
        _ => {}
    }

    // New members would delay a reset that waits until all members have stopped.
    if let Some(
        ResetState::WaitingForMembers(_) | ResetState::WaitingForPartitions(_) | ResetState::Ready(_),
    ) = observed.reset
    {
        replicas = replicas.min(current);
    }
    let stop = observed.group.reset.as_ref().filter(|reset| {
        stops_members(&observed.resource.spec)
            && matches!(observed.reset, Some(ResetState::WaitingForMembers(_)))
            && needs_only_stop(reset, seen)
    });
    let (replicas, reason) = match stop {
        Some(reset) => (0, format!("the members stop for the reset {}", reset.id)),
        None if replicas == current => (replicas, String::new()),
        None if is_for_start => {
            (replicas, "without a member, records could be skipped; see StartKnown".to_owned())
        }
        None => (replicas, memory.explain(spec, seen, current)),
    };

    // `report` sets the applied size again once the request has succeeded.
    let applied = memory.applied.take();
    let has_changed = applied.is_some_and(|applied| applied.uid == found.uid && applied.replicas != current);
    // Without stopMembers, the user has to scale the workload to zero for a reset.
    let is_for_reset = stop.is_some() || matches!(observed.reset, Some(ResetState::Committed(_)));
    // Another operator may have managed the namespace in the meantime.
    let overrides = has_changed && !is_for_reset && observed.before.desired_replicas != Some(current);

    let removes_workers = observed.group.is_share && stop.is_none() && replicas < current;
    Decision {
        replicas: Some(replicas),
        current: Some(current),
        reason,
        problem: None,
        overrides,
        busy_workers_max: removes_workers.then_some(current.min(spec.max_replicas)),
    }
}
