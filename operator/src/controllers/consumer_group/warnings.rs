//! The conditions that a consumer group has only while records do not reach it: Stalled, RecordsAtRisk and RecordsLost.
//! Their messages contain nothing that changes at each poll.

use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use millrace_client::TopicPartition;
use millrace_crds::{
    Condition, ConditionStatus, ConsumerGroup, ConsumerGroupSpec, ConsumerGroupStatus, StalledPartition,
};
use millrace_protocol::groups::Verdict;
use millrace_protocol::messages::group_topics::GroupTopic;

use super::ValidatedGroup;
use super::plan::{Now, Observed};
use crate::kafka::groups::GroupObservation;
use crate::kafka::monitor::{ClusterMonitor, Judgement};
use crate::kafka::topics::single_result;
use crate::model::conditions::{
    KEEPING_UP, PARTITION_STALLED, RECORDS_AT_RISK, RECORDS_LOST, STALLED, age, find, find_warning, is_true,
};

const STALLED_AFTER_SECONDS: i32 = 120;
/// With the value `true`, a resource of Helm or Flux gets the condition Stalled like any other.
const STALLED_ANNOTATION: &str = "millrace.dev/stalled-condition";
const NO_OFFSETS: &str = "NoOffsets";
const FLUX_LABELS: [&str; 2] = ["kustomize.toolkit.fluxcd.io/name", "helm.toolkit.fluxcd.io/name"];
/// For finding the client of a stalled partition.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

/// `None` if the condition is turned off.
pub(super) fn stalled_after(spec: &ConsumerGroupSpec) -> Option<Duration> {
    let seconds = spec.stalled_after_seconds.unwrap_or(STALLED_AFTER_SECONDS);
    (seconds > 0).then(|| Duration::from_secs(seconds.unsigned_abs().into()))
}

/// The type of the condition for a stalled partition. Helm 4 and Flux read `Stalled` as a failed resource (kstatus), and would
/// roll back the release that repairs the consumer.
fn stalled_type(resource: &ConsumerGroup) -> &'static str {
    let labels = resource.labels();
    let is_in_release = labels.get("app.kubernetes.io/managed-by").is_some_and(|manager| manager == "Helm")
        || FLUX_LABELS.iter().any(|label| labels.contains_key(*label));
    let is_requested = resource.annotations().get(STALLED_ANNOTATION).is_some_and(|value| value == "true");
    if is_in_release && !is_requested { PARTITION_STALLED } else { STALLED }
}

/// The warnings of a group whose status has the partition `stall`.
pub(super) fn conditions(
    observed: &Observed<'_>,
    stall: Option<&StalledPartition>,
    now: Now,
) -> Vec<Condition> {
    let (type_, unjudged) = (stalled_type(observed.resource), Judgement::default());
    let judgement = observed.judgement.unwrap_or(&unjudged);
    let stall = stall.map(|partition| stalled(type_, partition));
    let stall = stall
        .or_else(|| never_commits(type_, observed.before, judgement, observed.stalled_after()?, now.instant));

    let retention = retention(observed.group, observed.seen, now.time.as_millisecond());
    stall.into_iter().chain(retention).collect()
}

pub(super) fn lost_records(group: &ValidatedGroup, seen: &GroupObservation) -> Option<i64> {
    let lost: i64 = topics(group, seen).map(|topic| topic.lost_records).sum();
    (lost > 0).then_some(lost)
}

/// Whether the condition Stalled can appear by the passing of time alone.
pub(super) fn may_stall(judgement: &Judgement) -> bool {
    judgement.verdict.verdict() >= Verdict::Stalled || judgement.first_commit_due.is_some()
}

/// The brokers cannot tell a member that hangs on its first record from one that never commits, but a resource expects commits.
fn never_commits(
    type_: &str,
    before: &ConsumerGroupStatus,
    judgement: &Judgement,
    limit: Duration,
    now: Instant,
) -> Option<Condition> {
    let continues = find_warning(&before.conditions, STALLED).is_some_and(|known| known.reason == NO_OFFSETS)
        && (judgement.first_commit_due.is_some()
            || matches!(judgement.verdict.verdict(), Verdict::Unused | Verdict::Unknown));
    let is_late = judgement.first_commit_due.is_some_and(|due| now - due >= limit);

    let message = "records wait in a topic in which the members have never committed; read their logs, or set \
                   stalledAfterSeconds to 0 if they keep their offsets elsewhere";
    (continues || is_late).then(|| is_true(type_, NO_OFFSETS, message))
}

/// A partition stays stalled until its offset changes, even if its member has left or the operator has restarted.
pub(super) fn stalled_partition(
    before: &ConsumerGroupStatus,
    judgement: &Judgement,
    seen: &GroupObservation,
    limit: Duration,
    now: Timestamp,
) -> Option<StalledPartition> {
    let behind = || seen.counted().filter(|(_, position)| position.unread() > 0);
    if let Some(known) = before.stalled_partition.as_ref().filter(|_| !judgement.verdict.verdict().is_good())
    {
        let name = TopicPartition::new(known.topic.as_str(), known.partition);
        let is_unobserved = seen.errors.contains_key(&name.topic) && !seen.positions.contains_key(&name);
        // Without a commit, the members may have started at the end.
        let may_be_past = judgement.verdict.verdict() == Verdict::NoOffsets;
        if is_unobserved
            || !may_be_past
                && behind().any(|(partition, position)| {
                    *partition == name && position.next_offset() == Some(known.offset)
                })
        {
            return Some(known.clone());
        }
    }

    // A rolling update on a quiet topic can look like crashes for a minute.
    let has_lasted = find(&before.conditions, KEEPING_UP)
        .is_some_and(|known| known.status == ConditionStatus::False && age(known, now) >= Some(limit));
    let worst = judgement.verdict.worst().filter(|worst| match worst.verdict() {
        Verdict::Crashing if has_lasted => true,
        Verdict::Stalled | Verdict::Crashing => worst.still_ms >= limit.as_millis() as i64,
        _ => false,
    })?;
    let partition = TopicPartition::new(worst.name.as_str(), worst.partition);
    let position = seen.positions.get(&partition)?;
    // After a reset, the observation is newer than the verdict.
    let next = position.next_offset().filter(|next| *next <= worst.offset)?;

    let offset = if seen.knows_start(&partition, position) { next } else { worst.offset };
    Some(StalledPartition { topic: worst.name.clone(), partition: worst.partition, offset, client: None })
}

pub(super) async fn client_of(
    monitor: &ClusterMonitor,
    group: &str,
    stalled: &StalledPartition,
) -> Option<String> {
    let partition = TopicPartition::new(stalled.topic.as_str(), stalled.partition);
    let described = monitor.admin().within(DESCRIBE_TIMEOUT).describe_groups(vec![group.to_owned()]).await;
    let members = described.and_then(single_result).ok()?.members;
    let member = members.iter().find(|member| member.assignment.contains(&partition))?;
    Some(format!("{:.200} at {}", member.client_id, member.host.trim_start_matches('/')))
}

fn stalled(type_: &str, stalled: &StalledPartition) -> Condition {
    let StalledPartition { topic, partition, offset, .. } = stalled;
    let owner = match &stalled.client {
        Some(client) => format!("read the log of client {client}"),
        None => "no member has the partition".to_owned(),
    };
    let message =
        format!("partition {topic}:{partition} has unread records, but stays at offset {offset}; {owner}");
    is_true(type_, "NoProgress", message)
}

fn topics<'a>(group: &'a ValidatedGroup, seen: &'a GroupObservation) -> impl Iterator<Item = &'a GroupTopic> {
    seen.topics
        .iter()
        .flatten()
        .filter(|topic| group.topics.as_ref().is_none_or(|named| named.contains(&topic.name)))
}

/// RecordsAtRisk and RecordsLost.
pub(crate) fn retention(
    group: &ValidatedGroup,
    seen: &GroupObservation,
    now_ms: i64,
) -> impl Iterator<Item = Condition> {
    let at_risk =
        topics(group, seen).filter(|topic| !topic.at_risk.is_empty()).map(|topic| topic.name.clone());
    let at_risk = listed(at_risk).map(|topics| {
        let message = format!("retention will soon delete unread records of {topics}; raise the retention, or let the group catch up");
        is_true(RECORDS_AT_RISK, "RetentionNear", message)
    });
    let ahead = topics(group, seen).filter(|topic| !topic.beyond_end.is_empty());
    let ahead = listed(ahead.map(|topic| topic.name.clone())).map(|topics| {
        let message = format!("the group has committed beyond the end of {topics}, so it can skip new records that its lag omits; move it back with spec.offsetReset");
        is_true(RECORDS_AT_RISK, "CommitBeyondEnd", message)
    });
    let lost = topics(group, seen).filter(|topic| topic.has_recent_loss(now_ms));
    let lost = listed(lost.map(|topic| format!("{} records of {}", topic.lost_records, topic.name))).map(
        |records| {
            is_true(
                RECORDS_LOST,
                "DeletedUnread",
                format!("{records} were deleted before the group had committed them"),
            )
        },
    );
    ahead.or(at_risk).into_iter().chain(lost)
}

fn listed(items: impl Iterator<Item = String>) -> Option<String> {
    items.reduce(|list, item| format!("{list}, {item}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::objects::ObjectState;

    #[test]
    fn helm_and_flux_get_another_condition_and_the_same_metric() {
        for (metadata, expected) in [
            ("labels: {app.kubernetes.io/managed-by: kustomize}", STALLED),
            ("labels: {app.kubernetes.io/managed-by: Helm}", PARTITION_STALLED),
            ("labels: {kustomize.toolkit.fluxcd.io/name: shop}", PARTITION_STALLED),
            ("labels: {helm.toolkit.fluxcd.io/name: shop}", PARTITION_STALLED),
            (
                "labels: {app.kubernetes.io/managed-by: Helm}\nannotations: {millrace.dev/stalled-condition: 'true'}",
                STALLED,
            ),
        ] {
            let resource =
                ConsumerGroup { metadata: serde_yaml::from_str(metadata).unwrap(), ..Default::default() };
            let condition = stalled(stalled_type(&resource), &StalledPartition::default());
            assert_eq!(condition.type_, expected, "{metadata}");

            let mut state = ObjectState::default();
            state.set_conditions(&[condition]);
            assert_eq!(state.warnings, [(STALLED, "NoProgress".to_owned())]);
        }
    }
}
