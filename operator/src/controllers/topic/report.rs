//! What a reconcile of a Topic reports: the status, its Events, and when to look again. Has no side effects.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use millrace_crds::{Condition, ConditionStatus, TopicOrigin, TopicStatus};

use super::apply::{ApplyOutcome, Creation};
use super::growth::Growth;
use super::plan::{TOO_FEW_BROKERS, TopicChange};
use super::status::{REASSIGNING, StatusInput, TOPIC_EXISTS, status};
use super::{ValidatedTopic, mirror};
use crate::kafka::confirm_deletion::WOULD_DELETE_RECORDS;
use crate::kubernetes::events::{Event, normal, warning};
use crate::model::conditions::{
    FAULT_TOLERANT, GROWTH_PLANNED, GROWTH_REFUSED, HANGING_TRANSACTION, MIRRORING, READY, RESTORED,
    RESTORING, find, has_new_reason,
};
use crate::runtime::controller::RESYNC_PERIOD;

const AUTOSCALING_PERIOD: Duration = Duration::from_secs(10);
/// While the topic waits for brokers, or for something else that no event reports.
const WAITING_PERIOD: Duration = Duration::from_secs(15);
/// The phase of a mirror is in a config, which the monitor reads only once a minute.
const MIRROR_PERIOD: Duration = Duration::from_secs(10);
/// While a created topic is not visible yet.
const CREATING_PERIOD: Duration = Duration::from_millis(500);

pub(super) struct Report {
    pub(super) status: TopicStatus,
    pub(super) events: Vec<Event>,
    pub(super) next_check: Duration,
}

pub(super) fn report(
    before: &TopicStatus,
    topic: &ValidatedTopic,
    growth: &Growth,
    input: &StatusInput<'_>,
    now: Timestamp,
) -> Report {
    let status = status(before, input, now);
    let mut events = of_changes(before, &status, growth, input);
    events.extend(of_conditions(before, &status, input.outcome));
    Report { next_check: next_check(&status, topic, input), status, events }
}

fn of_changes(
    before: &TopicStatus,
    after: &TopicStatus,
    growth: &Growth,
    input: &StatusInput<'_>,
) -> Vec<Event> {
    let (name, outcome) = (input.name, input.outcome);
    let mut events = Vec::from_iter(outcome.warnings.iter().map(|note| warning(RESTORED, note.clone())));
    let is_adopted = |status: &TopicStatus| status.origin == Some(TopicOrigin::Adopted);
    let is_created = matches!(outcome.creation, Creation::Created(_) | Creation::Restored(_));
    if is_adopted(after) && !is_adopted(before) && !is_created {
        events.push(normal("Adopted", format!("topic {name} existed and is managed from now on")));
    }
    if let (Some(old), Some(new)) = (&before.topic_id, &after.topic_id)
        && old != new
        && !is_created
    {
        let note = format!("topic {name} was deleted and created again: its id changed from {old} to {new}");
        events.push(warning("Replaced", note));
    }

    if let (Some((expansion, _)), Some(planned)) = (&growth.planned, find(&after.conditions, GROWTH_PLANNED))
        && has_new_reason(&before.conditions, planned)
    {
        events.push(normal(GROWTH_PLANNED, format!("{}: {}", planned.message, expansion.reason)));
    }
    events.extend(outcome.applied.iter().map(|change| {
        let (reason, cause) = match (change, growth.cause_of(change)) {
            (_, Some(cause)) => ("Autoscaled", format!(": {cause}")),
            (TopicChange::Create(_), _) => ("Created", String::new()),
            (TopicChange::AddPartitions { .. }, _) => ("PartitionsAdded", String::new()),
            (TopicChange::Reassign { .. }, _) => ("ReplicasChanged", String::new()),
            (TopicChange::Config(_), _) => ("ConfigChanged", String::new()),
        };
        normal(reason, format!("topic {name}: {change}{cause}"))
    }));
    events
}

/// Warnings for the conditions that need attention, and have a new reason.
fn of_conditions(before: &TopicStatus, after: &TopicStatus, outcome: &ApplyOutcome) -> Vec<Event> {
    let reason_to_warn = |condition: &'_ Condition| {
        let (reason, is_true) = (condition.reason.as_str(), condition.status == ConditionStatus::True);
        let is_passing = outcome.error.is_some() || [REASSIGNING, RESTORING].contains(&reason);
        let reason = match condition.type_.as_str() {
            READY if !is_true && !is_passing => reason,
            FAULT_TOLERANT => reason,
            GROWTH_REFUSED => GROWTH_REFUSED,
            RESTORED if reason == TOPIC_EXISTS => reason,
            HANGING_TRANSACTION => HANGING_TRANSACTION,
            MIRRORING if reason == mirror::STOPPED => "MirrorStopped",
            _ => return None,
        };
        Some(warning(reason, condition.message.clone()))
    };
    let new = after.conditions.iter().filter(|condition| has_new_reason(&before.conditions, condition));
    new.filter_map(reason_to_warn).collect()
}

fn next_check(status: &TopicStatus, topic: &ValidatedTopic, input: &StatusInput<'_>) -> Duration {
    let outcome = input.outcome;
    // A refusal can end with a change of the groups.
    let is_refused = status.partitions.is_some() && status.partitions < topic.partitions;
    // The monitor does not report the end of a transaction that only an earlier operator has seen.
    let is_unconfirmed = input.hanging.is_none() && find(&status.conditions, HANGING_TRANSACTION).is_some();
    let is_below_default = topic.replication_factor.is_none()
        && status.origin == Some(TopicOrigin::Created)
        && status.replication_factor < topic.default_replication_factor.map(i32::from);
    // The brokers reject a new topic with the second reason.
    let passing = [TOO_FEW_BROKERS, "InvalidReplicationFactor", WOULD_DELETE_RECORDS];
    let may_pass = outcome.problems.iter().any(|problem| passing.contains(&problem.reason));
    match &outcome.topic {
        None if outcome.problems.is_empty() => CREATING_PERIOD,
        Some(observed) if observed.is_mirror() => MIRROR_PERIOD,
        _ if is_unconfirmed || is_below_default || may_pass || is_refused => WAITING_PERIOD,
        _ if topic.autoscaling.is_some() => AUTOSCALING_PERIOD,
        _ => RESYNC_PERIOD,
    }
}
