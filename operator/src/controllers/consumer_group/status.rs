//! Creates the status of a ConsumerGroup. Has no side effects.

use k8s_openapi::jiff::Timestamp;
use millrace_client::TopicPartition;
use millrace_client::escape::excerpt;
use millrace_crds::{Condition, ConditionStatus, ConsumerGroupStatus, WorstPartition};
use millrace_metadata::config::{DEAD_LETTER_ENABLE, DEAD_LETTER_TOPIC};

use super::reset::{ResetState, committers, is_outdated, status_after, status_without, unmet_offset};
use super::validate::ValidatedReset;
use super::{ValidatedGroup, mirror};
use crate::kafka::groups::{DeadLetterTopic, GroupObservation, STABLE};
use crate::kafka::rates::with_hysteresis;
use crate::model::conditions::{
    CONSUMER_REFUSED, DEAD_LETTERS_READY, LAGGING, OFFSETS_RESET, READY, find, has, is_false, is_true,
    is_unknown, set_conditions,
};
use crate::model::problem::{Problem, error_text};

const PARTITIONS_UNKNOWN: &str = "PartitionsUnknown";
const WAITING_FOR_MEMBERS: &str = "WaitingForMembers";
const PENDING: &str = "Pending";
pub(crate) const TOPIC_NOT_FOUND: &str = "TopicNotFound";
pub(crate) const DEAD_LETTERS_NOT_READY: &str = "DeadLettersNotReady";
pub(crate) const INTERRUPTED: &str = "Interrupted";
const HOW_TO_WORK: &str = "To work on the queue, use a share consumer, or the HTTP API (spec.http of the BrokerCluster). To read \
                           all records of the topic, give the consumer another group.id";

#[derive(Debug)]
pub(crate) struct StatusInput<'a> {
    pub group: &'a ValidatedGroup,
    pub generation: Option<i64>,
    pub observation: &'a GroupObservation,
    /// The lag was the same in the last two polls.
    pub is_lag_constant: bool,
    pub reset: Option<&'a ResetState>,
    pub desired_replicas: Option<i32>,
    /// Whether a Kafka consumer has recently tried to join the share group; `None` if that is unknown.
    pub has_refused_consumer: Option<bool>,
    pub problem: Option<&'a Problem>,
}

pub(crate) fn status(
    before: &ConsumerGroupStatus,
    input: &StatusInput<'_>,
    now: Timestamp,
) -> ConsumerGroupStatus {
    let (group, observation) = (input.group, input.observation);
    // If a partition cannot be observed, a smaller lag would look as if the group caught up.
    let lag_records = if observation.is_complete() {
        with_hysteresis(before.lag_records, observation.lag_records(), input.is_lag_constant)
    } else {
        before.lag_records.max(observation.lag_records_min().filter(|lag| *lag > 0))
    };
    let lag_seconds = match observation.lag_ms(now.as_millisecond()) {
        None if !observation.is_complete() || observation.is_age_unknown() => before.lag_seconds,
        lag_ms => with_hysteresis(before.lag_seconds, lag_ms.map(|ms| ms / 1000), false),
    };
    let mut conditions = vec![ready(input)];
    conditions.extend(lagging(input, before, now));
    conditions.extend(dead_letters_ready(group, observation));
    conditions.extend(consumer_refused(input, before));
    conditions.extend(mirror::moved(before, observation));
    let mut after = before.clone();
    if let (Some(reset), Some(state)) = (&group.reset, input.reset) {
        after = status_after(before, reset, state, now);
        // Otherwise the reset would skip the record when a user moves the group back to read it again.
        if *state == ResetState::NothingToReset && is_outdated(reset, observation) {
            after = status_without(before, reset);
        }
        conditions.push(offsets_reset(reset, state, observation, &after));
    }
    ConsumerGroupStatus {
        observed_generation: input.generation,
        group_id: Some(group.id.clone()),
        // Kafka's name for a group that does not exist, "Dead", looks like a failure.
        state: observation.exists().then(|| observation.state.clone()),
        members: Some(observation.members),
        assignor: Some(observation.assignor.clone()).filter(|assignor| !assignor.is_empty()),
        worst_partition: worst_partition(before, observation, lag_records),
        lag_records,
        lag_seconds,
        desired_replicas: input.desired_replicas,
        conditions: set_conditions(&before.conditions, conditions, input.generation, now),
        ..after
    }
}

/// Changes only together with the displayed lag.
fn worst_partition(
    before: &ConsumerGroupStatus,
    observation: &GroupObservation,
    lag_records: Option<i64>,
) -> Option<WorstPartition> {
    let worst = observation.worst().map(|(partition, lag_records)| WorstPartition {
        topic: partition.topic.to_string(),
        partition: partition.partition,
        lag_records,
    });
    let is_same = lag_records == before.lag_records && (worst.is_some() || !observation.is_complete());
    before.worst_partition.clone().filter(|_| is_same).or(worst)
}

/// Why the resource must leave the group and its members alone.
pub(crate) fn unmanageable(group: &ValidatedGroup, observation: &GroupObservation) -> Option<Problem> {
    if observation.share.as_ref().is_some_and(|share| !share.is_enabled) {
        let message = "the cluster's feature share.version is off; when all brokers support it, turn it on with \
                       kafka-features upgrade --feature share.version=2";
        return Some(Problem::new("ShareGroupsDisabled", message));
    }
    observation.has_other_type.then(|| {
        let wanted = if group.is_share { "Share" } else { "Consumer" };
        let mut message = format!(
            "group {:?} exists, but its type is not {wanted}; use another id, or delete that group",
            group.id
        );
        if group.is_share {
            message.push_str(&format!(
                ". A Kafka consumer may have joined it by mistake, and has to stop first. {HOW_TO_WORK}"
            ));
        }
        Problem::new("GroupTypeConflict", message)
    })
}

/// Exists while Kafka consumers try to join a share group. They only see the error INCONSISTENT_GROUP_PROTOCOL.
fn consumer_refused(input: &StatusInput<'_>, before: &ConsumerGroupStatus) -> Option<Condition> {
    let Some(is_refused) = input.has_refused_consumer else {
        return find(&before.conditions, CONSUMER_REFUSED).filter(|_| input.group.is_share).cloned();
    };
    let message = format!(
        "a Kafka consumer has tried to join group {:?}, which is a queue, and gets no records; the coordinator's log names the \
         client. {HOW_TO_WORK}",
        input.group.id
    );
    is_refused.then(|| is_true(CONSUMER_REFUSED, "GroupIsQueue", message))
}

/// `None` without a dead-letter topic.
fn dead_letters_ready(group: &ValidatedGroup, observation: &GroupObservation) -> Option<Condition> {
    let topic = group.dead_letter_topic.as_ref()?;
    let configured = observation.configs.get(DEAD_LETTER_TOPIC).and_then(|config| config.value.as_ref());
    let (reason, message) = match observation.share.as_ref()?.dead_letters.as_ref()? {
        DeadLetterTopic::Unsupported => (
            "DeadLettersDisabled",
            "rejected records are skipped until the cluster's feature share.version is 2".to_owned(),
        ),
        DeadLetterTopic::WrongPrefix(prefix) => {
            ("WrongPrefix", format!("the brokers require that the name of {topic} starts with {prefix:?}"))
        }
        DeadLetterTopic::NotFound => (
            TOPIC_NOT_FOUND,
            format!("the cluster has no topic {topic}; create it with the config {DEAD_LETTER_ENABLE}: true"),
        ),
        DeadLetterTopic::NotEnabled => (
            "TopicNotEnabled",
            format!("topic {topic} does not accept dead letters; set its config {DEAD_LETTER_ENABLE}: true"),
        ),
        DeadLetterTopic::Ready if configured != Some(topic) => {
            ("NotConfigured", format!("the group's configs do not name {topic} yet"))
        }
        DeadLetterTopic::Ready => {
            return Some(is_true(DEAD_LETTERS_READY, "Ready", format!("dead letters go to {topic}")));
        }
    };
    Some(is_false(DEAD_LETTERS_READY, reason, message))
}

fn ready(input: &StatusInput<'_>) -> Condition {
    let observation = input.observation;
    if let Some(problem) = input.problem {
        return is_false(READY, problem.reason, &problem.message);
    }
    if let Some(message) = unknown_partitions(observation) {
        return is_unknown(READY, PARTITIONS_UNKNOWN, message);
    }
    if !observation.missing_topics.is_empty() {
        let missing = Vec::from_iter(observation.missing_topics.iter().map(String::as_str)).join(", ");
        let message = format!("the cluster has no topic {missing}; create it, or correct spec.topics");
        return is_false(READY, TOPIC_NOT_FOUND, message);
    }
    if let Some(failed) =
        dead_letters_ready(input.group, observation).filter(|it| it.status != ConditionStatus::True)
    {
        return is_false(READY, DEAD_LETTERS_NOT_READY, failed.message);
    }
    if !observation.exists() {
        return is_true(READY, "NotJoined", "no member has joined the group yet");
    }
    if observation.members == 0 && input.group.is_share {
        return is_true(READY, "Inactive", "the group has no members; new records wait for them");
    }
    if observation.members == 0 {
        return is_true(READY, "Inactive", "the group has committed offsets, but no members");
    }
    if observation.state != STABLE {
        return is_true(READY, "Rebalancing", "the group is rebalancing");
    }
    let expected = input.group.topics.iter().flatten().map(String::as_str);
    let unread = Vec::from_iter(expected.filter(|topic| !observation.subscribed.contains(*topic)));
    if !unread.is_empty() {
        let message = format!("the members do not read {}, which spec.topics contains", unread.join(", "));
        return is_false(READY, "TopicsNotRead", message);
    }
    is_true(READY, "Consuming", "the members read all expected topics")
}

/// `None` without limits. The messages do not contain the lag, because it changes all the time.
fn lagging(input: &StatusInput<'_>, before: &ConsumerGroupStatus, now: Timestamp) -> Option<Condition> {
    let (limits, observation) = (&input.group.max_lag, input.observation);
    if limits.records.is_none() && limits.seconds.is_none() {
        return None;
    }
    // Imported commits stay at the end of a mirror that catches up, where the records can be days old.
    if mirror::awaits_move(before, observation) {
        return Some(is_unknown(LAGGING, mirror::NOT_MOVED, "maxLag applies once the group has moved"));
    }
    let unknown = unknown_partitions(observation);
    let Some(records) = observation.lag_records_min().or(unknown.as_ref().map(|_| 0)) else {
        return Some(is_false(LAGGING, "NothingCommitted", "the group has not committed any offset yet"));
    };
    let seconds = observation.lag_ms_min(now.as_millisecond()).map_or(0, |ms| ms / 1000);
    if let Some(max) = limits.records.filter(|max| records > *max) {
        return Some(is_true(
            LAGGING,
            "RecordsBehind",
            format!("the group is more than {max} records behind"),
        ));
    }
    if let Some(max) = limits.seconds.filter(|max| seconds > *max) {
        return Some(is_true(
            LAGGING,
            "SecondsBehind",
            format!("the group is more than {max} seconds behind"),
        ));
    }
    // The condition changes back when the lag is a tenth below the limits and completely known.
    let is_below = |lag: i64, max: Option<i64>| max.is_none_or(|max| lag <= max - max / 10);
    let is_uncertain = unknown.is_some()
        || (limits.seconds.is_some() && observation.is_age_unknown())
        || !is_below(records, limits.records)
        || !is_below(seconds, limits.seconds);
    let old = find(&before.conditions, LAGGING).filter(|old| old.status == ConditionStatus::True);
    if let Some(old) = old.filter(|old| is_uncertain && old.observed_generation == input.generation) {
        return Some(old.clone());
    }
    Some(match unknown {
        Some(message) => is_unknown(LAGGING, PARTITIONS_UNKNOWN, message),
        None => is_false(LAGGING, "WithinLimits", "the lag is within the limits"),
    })
}

fn unknown_partitions(observation: &GroupObservation) -> Option<String> {
    let (topic, error) = observation.errors.first_key_value()?;
    let others = match observation.errors.len() {
        1 => String::new(),
        topics => format!(" and {} other topics", topics - 1),
    };
    Some(format!("cannot read the offsets of all partitions of {topic}{others}: {}", error_text(error)))
}

fn offsets_reset(
    reset: &ValidatedReset,
    state: &ResetState,
    observation: &GroupObservation,
    after: &ConsumerGroupStatus,
) -> Condition {
    let id = &reset.id;
    let waiting = |reason, message| is_false(OFFSETS_RESET, reason, message);
    let not_at_offset = |(TopicPartition { topic, partition }, offset): (TopicPartition, i64)| {
        let message = format!(
            "the group was not at offset {offset} of {topic}:{partition}, so no offset is moved; remove offsetReset, or set a new id"
        );
        waiting("NotAtOffset", message)
    };
    match state {
        ResetState::Done | ResetState::Committed(_) => {
            let last = after.offset_reset.as_ref().filter(|last| last.id == *id);
            if let Some(required) = reset.required_offsets().next().filter(|_| last.is_none()) {
                return not_at_offset(unmet_offset(reset, observation).unwrap_or(required));
            }
            let message = match last {
                Some(last) => format!("the offsets of {} partitions were reset ({id})", last.partitions),
                None => format!("id {id} was used before; to reset the offsets again, set a new id"),
            };
            is_true(OFFSETS_RESET, "Done", message)
        }
        ResetState::Interrupted => waiting(
            INTERRUPTED,
            format!(
                "the operator stopped during the reset ({id}), and the group has committed offsets since; check its offsets, \
                 and set a new id to reset them"
            ),
        ),
        ResetState::WaitingForMembers(count) => {
            let consumers = match committers(reset, observation).first() {
                Some(client) => {
                    format!("clients that commit without being members, such as {}", excerpt(client))
                }
                None => format!("{count} members"),
            };
            let message =
                format!("the group has {consumers}; the offsets are reset when all of them have stopped");
            waiting(WAITING_FOR_MEMBERS, message)
        }
        ResetState::WaitingForPartitions(error) => waiting(
            PARTITIONS_UNKNOWN,
            format!("the offsets are reset when all partitions can be read: {error}"),
        ),
        ResetState::NothingToReset => match unmet_offset(reset, observation) {
            Some(required) => not_at_offset(required),
            None => waiting(
                "NothingToReset",
                "the group has no offsets in these topics; name existing topics in spec.topics".to_owned(),
            ),
        },
        ResetState::Ready(_) => waiting(PENDING, "the offsets have not been reset yet".to_owned()),
    }
}

/// Whether a reset of the offsets is still to come.
pub(super) fn awaits_reset(status: &ConsumerGroupStatus) -> bool {
    find(&status.conditions, OFFSETS_RESET).is_some_and(|reset| {
        [WAITING_FOR_MEMBERS, PARTITIONS_UNKNOWN, PENDING].contains(&reset.reason.as_str())
    })
}

/// Whether the group is behind its limits.
pub(crate) fn is_lagging(status: &ConsumerGroupStatus) -> bool {
    has(&status.conditions, LAGGING, ConditionStatus::True)
}

#[cfg(test)]
mod tests;
