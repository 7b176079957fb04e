//! Shows the verdict on a group in its status, and passes its patience to the coordinator. Has no side effects.

use std::borrow::Cow;
use std::time::Duration;

use millrace_crds::{Condition, ConditionStatus, ConsumerGroupSpec, ConsumerGroupStatus};
use millrace_metadata::config::PATIENCE;
use millrace_monitoring::groups::Explain;
use millrace_protocol::groups::{GroupVerdict, Verdict};

use super::ValidatedGroup;
use crate::kafka::monitor::Judgement;
use crate::model::conditions::{KEEPING_UP, condition, find, is_unknown, replace_condition};

pub(super) fn patience(spec: &ConsumerGroupSpec) -> Option<Duration> {
    spec.stalled_after_seconds.and(super::warnings::stalled_after(spec))
}

/// Adds the patience to the group's configs, once it is known that the brokers have this config.
pub(super) fn with_patience<'a>(
    group: &'a ValidatedGroup,
    patience: Option<Duration>,
    status: &ConsumerGroupStatus,
    judgement: Option<&Judgement>,
) -> Cow<'a, ValidatedGroup> {
    let was_set = status.managed_config.iter().any(|name| name == PATIENCE);
    let is_supported = judgement.map_or(was_set, |judgement| judgement.is_from_coordinator);

    let mut group = Cow::Borrowed(group);
    if let Some(patience) = patience.filter(|_| is_supported || was_set) {
        let value = is_supported.then(|| patience.as_millis().to_string());
        group.to_mut().configs.entry(PATIENCE.to_owned()).or_insert(value);
    }
    group
}

/// The new `status.verdict`. After a restart, the operator keeps the stored value until its first poll.
pub(super) fn name(before: &ConsumerGroupStatus, judgement: Option<&Judgement>) -> Option<String> {
    judgement
        .map(|judgement| judgement.verdict.verdict().name().to_owned())
        .or_else(|| before.verdict.clone())
}

/// The condition KeepingUp. After a restart, the operator keeps the stored condition until its first poll.
pub(super) fn keeping_up(before: &ConsumerGroupStatus, judgement: Option<&Judgement>) -> Option<Condition> {
    let judged = judgement.map(|judgement| to_condition(&judgement.verdict));
    judged.or_else(|| find(&before.conditions, KEEPING_UP).cloned())
}

/// Keeps a group that the operator no longer observes from staying green.
pub(super) fn expire(status: &mut ConsumerGroupStatus) {
    if status.verdict.is_some() {
        status.verdict = Some(Verdict::Unknown.name().to_owned());
        let unknown = is_unknown(KEEPING_UP, "Unknown", "Not known: see the condition Ready");
        let before = status.conditions.clone();
        replace_condition(
            &mut status.conditions,
            &before,
            KEEPING_UP,
            Some(unknown),
            status.observed_generation,
            k8s_openapi::jiff::Timestamp::now(),
        );
    }
}

fn to_condition(judged: &GroupVerdict) -> Condition {
    let verdict = judged.verdict();
    let status = match verdict {
        _ if verdict.is_good() => ConditionStatus::True,
        _ if verdict.is_problem() || verdict == Verdict::CatchingUp => ConditionStatus::False,
        _ => ConditionStatus::Unknown,
    };
    let words = verdict.name().split('-').map(|word| word[..1].to_uppercase() + &word[1..]);

    // Rates and durations would change the status at each poll.
    let topic = judged.worst().map_or("", |topic| &topic.name);
    let mut message = match verdict {
        Verdict::CatchingUp => format!("Catches up in {topic} within an hour"),
        Verdict::FallingBehind => format!("Falls behind in {topic}"),
        Verdict::Stalled => format!("Does not advance in {topic}"),
        _ => judged.explain(),
    };
    if let Some(command) = judged.record_command() {
        message += &format!("; to see the next record, run {command}");
    }
    condition(KEEPING_UP, status, words.collect::<String>(), message)
}
