//! The Events for a change of the replicas or of the status.

use millrace_crds::{Condition, ConditionStatus, ConsumerGroupStatus, PAUSE_ANNOTATION};

use super::{Decision, Observed};
use crate::controllers::consumer_group::reset::ResetState;
use crate::controllers::consumer_group::status::{
    DEAD_LETTERS_NOT_READY, INTERRUPTED, TOPIC_NOT_FOUND, is_lagging,
};
use crate::kubernetes::events::{Event, normal, warning};
use crate::model::conditions::{
    AUTOSCALING_BLOCKED, CONSUMER_REFUSED, DEAD_LETTERS_READY, LAGGING, OFFSETS_RESET, READY,
    RECORDS_AT_RISK, RECORDS_LOST, SCALING_LIMITED, STALLED, TOO_FEW_PARTITIONS, find, find_warning, has,
    has_new_reason,
};

pub(super) fn of_scaling(observed: &Observed<'_>, decision: &Decision) -> Vec<Event> {
    let mut events = Vec::new();
    let (Some(workload), Some(from), Some(to)) = (observed.workload(), decision.current, decision.change())
    else {
        return events;
    };

    if decision.overrides {
        let note = format!(
            "another client, such as kubectl or a HorizontalPodAutoscaler, scaled {workload} to {from}, and \
             autoscaling has overridden that; to choose the replicas yourself, annotate this ConsumerGroup with \
             {PAUSE_ANNOTATION}=true, or remove spec.autoscaling"
        );
        events.push(warning("ReplicasOverridden", note));
    }

    let note = format!("{workload} was scaled from {from} to {to}: {}", decision.reason);
    events.push(normal("Scaled", note));
    events
}

pub(super) fn of_status(observed: &Observed<'_>, status: &ConsumerGroupStatus) -> Vec<Event> {
    let (before, mut events) = (observed.before, Vec::new());
    if let (Some(ResetState::Committed(_)), Some(reset)) = (&observed.reset, &status.offset_reset) {
        let note = format!("the offsets of {} partitions were reset ({})", reset.partitions, reset.id);
        events.push(normal("OffsetsReset", note));
    }

    let lag = status.lag_records.unwrap_or(0);
    if is_lagging(status) && !is_lagging(before) {
        let worst = status.worst_partition.as_ref().map_or_else(String::new, |worst| {
            format!(", {} of them in {}-{}", worst.lag_records, worst.topic, worst.partition)
        });
        events.push(warning("Lagging", format!("the group is {lag} records behind{worst}")));
    }
    if is_lagging(before) && has(&status.conditions, LAGGING, ConditionStatus::False) {
        events.push(normal("CaughtUp", format!("the group is {lag} records behind")));
    }

    for type_ in
        [AUTOSCALING_BLOCKED, CONSUMER_REFUSED, STALLED, RECORDS_AT_RISK, RECORDS_LOST, TOO_FEW_PARTITIONS]
    {
        if let Some(condition) = find_warning(&status.conditions, type_)
            && find_warning(&before.conditions, type_).is_none()
        {
            events.push(warning(type_, condition.message.clone()));
        }
    }

    if let Some(limited) = find(&status.conditions, SCALING_LIMITED)
        && has_new_reason(&before.conditions, limited)
    {
        events.push(warning(SCALING_LIMITED, limited.message.clone()));
    }

    let interrupted = find(&status.conditions, OFFSETS_RESET).filter(|reset| reset.reason == INTERRUPTED);
    let ready = find(&status.conditions, READY).filter(|ready| !awaits_topic(observed, status, ready));
    for condition in interrupted.into_iter().chain(ready) {
        if condition.status != ConditionStatus::True && has_new_reason(&before.conditions, condition) {
            events.push(warning(&condition.reason, condition.message.clone()));
        }
    }
    events
}

/// A missing topic that a Topic describes is usually created at the same time as the ConsumerGroup.
fn awaits_topic(observed: &Observed<'_>, status: &ConsumerGroupStatus, ready: &Condition) -> bool {
    let is_described = |topic: &String| observed.described_topics.contains(topic);
    match ready.reason.as_str() {
        TOPIC_NOT_FOUND => observed.seen.missing_topics.iter().all(is_described),
        DEAD_LETTERS_NOT_READY => {
            find(&status.conditions, DEAD_LETTERS_READY)
                .is_some_and(|letters| letters.reason == TOPIC_NOT_FOUND)
                && observed.group.dead_letter_topic.iter().all(is_described)
        }
        _ => false,
    }
}
