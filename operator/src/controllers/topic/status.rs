//! Creates the status of a Topic. Has no side effects.

use k8s_openapi::jiff::Timestamp;
use millrace_crds::{Condition, ConditionStatus, TopicOrigin, TopicStatus};
use millrace_metadata::config::{MIN_INSYNC_REPLICAS, needs_all_replicas};

use super::apply::{ApplyOutcome, Creation};
use super::mirror;
use crate::kafka::hanging::HangingTransaction;
use crate::kafka::monitor::{DisplayedStats, TopicStats};
use crate::kafka::topics::TopicObservation;
use crate::model::conditions::{
    AUTOSCALING_BLOCKED, FAULT_TOLERANT, GROWTH_PLANNED, GROWTH_REFUSED, HANGING_TRANSACTION, MIRRORING,
    READY, RESTORED, RESTORING, find, is_false, is_true, merge_conditions, replace_condition, rfc3339,
    set_conditions, update_conditions,
};
use crate::model::problem::Problem;

/// The reason while new replicas are copied.
pub(crate) const REASSIGNING: &str = "Reassigning";
/// The reason why a topic was not restored.
pub(crate) const TOPIC_EXISTS: &str = "TopicExists";
/// Precedes each warning in the message of the condition Restored.
pub(crate) const WARNING: &str = "; warning: ";
const PARTITIONS_OFFLINE: &str = "PartitionsOffline";
const LISTED_PARTITIONS_MAX: usize = 20;

#[derive(Debug)]
pub(crate) struct StatusInput<'a> {
    /// The topic's name in Kafka.
    pub name: &'a str,
    pub generation: Option<i64>,
    pub stats: TopicStats,
    pub outcome: &'a ApplyOutcome,
    /// Whether the spec has `restoreFrom`.
    pub has_source: bool,
    /// The cluster's `min.insync.replicas`, once it is known.
    pub min_insync_replicas: Option<usize>,
    /// `None` until the monitor has looked for them.
    pub hanging: Option<&'a [HangingTransaction]>,
    /// Why autoscaling adds no partitions.
    pub blocked: Option<&'a Problem>,
    /// The number of partitions to which autoscaling will grow the topic, and when.
    pub planned: Option<(i32, Timestamp)>,
}

impl<'a> StatusInput<'a> {
    /// With nothing but the outcome.
    pub(crate) fn new(name: &'a str, outcome: &'a ApplyOutcome) -> Self {
        Self {
            name,
            generation: None,
            stats: TopicStats::default(),
            outcome,
            has_source: false,
            min_insync_replicas: None,
            hanging: None,
            blocked: None,
            planned: None,
        }
    }
}

/// The status after the changes were applied.
pub(crate) fn status(before: &TopicStatus, input: &StatusInput<'_>, now: Timestamp) -> TopicStatus {
    let (outcome, mut status) = (input.outcome, figures(before, input, now));
    if let (Some(topic), Some(default)) = (&outcome.topic, input.min_insync_replicas) {
        set_not_enough_replicas(&mut status, before, topic, default, now);
        set_fault_tolerance(&mut status, topic, default, now);
    }
    if let Some(hanging) = input.hanging {
        set_hanging_transactions(&mut status, hanging, now);
    }
    set_restored(&mut status, before, input.has_source, outcome, now);

    let blocked = input.blocked.map(|problem| is_true(AUTOSCALING_BLOCKED, problem.reason, &problem.message));
    let refused = outcome.refusal.as_ref().filter(|_| status.origin == Some(TopicOrigin::Adopted));
    let refused = refused.map(|problem| is_true(GROWTH_REFUSED, problem.reason, &problem.message));
    let mirroring = outcome.topic.as_deref().and_then(mirror::condition);
    let planned = input.planned.map(|(partitions, due)| {
        let message =
            format!("the topic grows to {partitions} partitions at {}, if the load lasts", rfc3339(due));
        is_true(GROWTH_PLANNED, "Autoscaling", message)
    });
    for (type_, condition) in [
        (AUTOSCALING_BLOCKED, blocked),
        (GROWTH_PLANNED, planned),
        (GROWTH_REFUSED, refused),
        // The last release has left it in the status.
        ("KeyOrderKept", None),
        (MIRRORING, mirroring),
    ] {
        replace_condition(
            &mut status.conditions,
            &before.conditions,
            type_,
            condition,
            input.generation,
            now,
        );
    }
    status
}

/// The status with the new figures and the condition Ready.
fn figures(before: &TopicStatus, input: &StatusInput<'_>, now: Timestamp) -> TopicStatus {
    let outcome = input.outcome;
    let origin = origin(before.origin, outcome);
    let status = TopicStatus {
        origin,
        ..update_conditions(before, vec![ready(outcome, origin)], input.generation, now)
    };
    let Some(topic) = &outcome.topic else {
        let topic_id = match &outcome.creation {
            Creation::Created(id) | Creation::Restored(id) if !id.is_empty() => Some(id.clone()),
            _ => before.topic_id.clone(),
        };
        return TopicStatus { topic_id, ..status };
    };
    let stats = input.stats.displayed(DisplayedStats {
        bytes_in_per_second: before.bytes_in_per_second,
        bytes_out_per_second: before.bytes_out_per_second,
        size_bytes: before.size_bytes,
    });
    TopicStatus {
        topic_name: Some(input.name.to_owned()),
        topic_id: Some(topic.id.clone()).filter(|id| !id.is_empty()),
        partitions: Some(topic.partition_count()),
        replication_factor: Some(topic.replication_factor()),
        under_replicated_partitions: Some(topic.under_replicated()),
        bytes_in_per_second: stats.bytes_in_per_second,
        bytes_out_per_second: stats.bytes_out_per_second,
        size_bytes: stats.size_bytes,
        ..status
    }
}

fn min_insync_replicas(topic: &TopicObservation, default: usize) -> usize {
    let own = topic.configs.get(MIN_INSYNC_REPLICAS).and_then(|config| config.value.as_ref()?.parse().ok());
    own.unwrap_or(default)
}

/// Sets Ready to false while partitions reject writes with `acks=all`. As in Kafka, a partition never needs more replicas in sync
/// than it has. `before` is the previous status.
fn set_not_enough_replicas(
    status: &mut TopicStatus,
    before: &TopicStatus,
    topic: &TopicObservation,
    default: usize,
    now: Timestamp,
) {
    let minimum = min_insync_replicas(topic, default);
    let short = topic.partitions.iter().filter(|one| one.isr.len() < minimum.min(one.replicas.len())).count();
    let ready =
        status.conditions.iter_mut().find(|it| it.type_ == READY && it.status == ConditionStatus::True);
    let Some(ready) = ready.filter(|_| short > 0) else { return };
    let message = format!(
        "writes with acks=all fail in {short} of {} partitions, which have fewer replicas in sync than {MIN_INSYNC_REPLICAS} \
         ({minimum}); check the brokers and their disks",
        topic.partition_count()
    );
    let new = vec![is_false(READY, "NotEnoughReplicas", message)];
    *ready = set_conditions(&before.conditions, new, status.observed_generation, now).remove(0);
}

/// Sets the condition FaultTolerant while the topic has several replicas and needs all of them, and removes it otherwise.
/// `default` is the cluster's `min.insync.replicas`.
fn set_fault_tolerance(status: &mut TopicStatus, topic: &TopicObservation, default: usize, now: Timestamp) {
    let minimum = min_insync_replicas(topic, default);
    let counts = topic.partitions.iter().map(|partition| partition.replicas.len());
    let Some(replicas) = counts.filter(|replicas| needs_all_replicas(*replicas, minimum)).min() else {
        status.conditions.retain(|condition| condition.type_ != FAULT_TOLERANT);
        return;
    };
    let message = format!(
        "with {replicas} replicas and {MIN_INSYNC_REPLICAS} {minimum}, writes with acks=all stop while one broker is down, so \
         the operator cannot restart or upgrade the brokers. Set replicationFactor to {}, or {MIN_INSYNC_REPLICAS} in config \
         to {}",
        minimum + 1,
        replicas - 1
    );
    let warning = vec![is_false(FAULT_TOLERANT, "TooFewReplicas", message)];
    status.conditions = merge_conditions(&status.conditions, warning, status.observed_generation, now);
    status.conditions.sort_by_key(|condition| condition.type_ != READY);
}

/// Sets the condition HangingTransaction, which names the oldest one, or removes it. The message contains nothing that changes
/// while the transactions hang.
fn set_hanging_transactions(status: &mut TopicStatus, hanging: &[HangingTransaction], now: Timestamp) {
    let Some(oldest) = hanging.iter().min_by_key(|one| (one.since_ms, one.partition)) else {
        status.conditions.retain(|condition| condition.type_ != HANGING_TRANSACTION);
        return;
    };
    let HangingTransaction { partition, first_offset, producer_id, .. } = oldest;
    let since =
        Timestamp::from_millisecond(oldest.since_ms).map_or_else(|_| oldest.since_ms.to_string(), rfc3339);
    let (reason, cause) = match oldest.is_unknown {
        true => ("UnknownToCoordinator", "no coordinator has it"),
        false => ("TimeoutExceeded", "its coordinator has not ended it after its timeout"),
    };
    let others = match hanging.len() - 1 {
        0 => String::new(),
        others => format!("; {others} other partitions are blocked as well"),
    };
    // Last, because a long message is cut.
    let id = oldest
        .transactional_id
        .as_ref()
        .map(|id| format!(". Its transactional id is {id:?}"))
        .unwrap_or_default();
    let message = format!(
        "a transaction of producer {producer_id} has blocked read_committed consumers of partition {partition} at offset \
         {first_offset} since {since}, and {cause}{others}. See millrace transactions{id}"
    );
    let warning = vec![is_true(HANGING_TRANSACTION, reason, message)];
    status.conditions = merge_conditions(&status.conditions, warning, status.observed_generation, now);
    status
        .conditions
        .sort_by_key(|condition| (condition.type_ != READY, condition.type_ == HANGING_TRANSACTION));
}

/// Sets the condition Restored in the `status` of a topic with `restoreFrom`, and removes it from that of others. `before` is the
/// previous status.
fn set_restored(
    status: &mut TopicStatus,
    before: &TopicStatus,
    has_source: bool,
    outcome: &ApplyOutcome,
    now: Timestamp,
) {
    let last = find(&before.conditions, RESTORED).filter(|_| before.topic_id == status.topic_id);
    let was_restored = last.is_some_and(|last| last.status == ConditionStatus::True);
    let is_restoring = matches!(outcome.creation, Creation::Restored(_))
        || last.is_some_and(|last| last.reason == RESTORING);
    // A partition has no leader until its records are downloaded.
    let is_complete = outcome.topic.as_ref().map(|topic| topic.leaderless().is_empty());
    let restored = match is_complete {
        _ if !has_source => None,
        None if outcome.creation == Creation::Rejected => None,
        Some(is_complete) if was_restored || is_restoring && is_complete => {
            Some(is_true(RESTORED, "Restored", "the topic was restored from the backup"))
        }
        _ if is_restoring => {
            Some(is_false(RESTORED, RESTORING, "the brokers download the records from the backup"))
        }
        None => None,
        Some(_) => Some(is_false(
            RESTORED,
            TOPIC_EXISTS,
            "restoreFrom acts only while the topic is missing, but it exists; a producer may have created it. To get the \
             records of the backup, create a Topic with another name and restoreFrom.topicName",
        )),
    };
    let Some(mut restored) = restored else {
        status.conditions.retain(|condition| condition.type_ != RESTORED);
        return;
    };
    let is_offline = find(&status.conditions, READY).is_some_and(|ready| ready.reason == PARTITIONS_OFFLINE);
    let ready =
        (is_offline && restored.reason == RESTORING).then(|| is_false(READY, RESTORING, &restored.message));
    restored.message.extend(last.and_then(|last| last.message.get(last.message.find(WARNING)?..)));
    restored.message.extend(outcome.warnings.iter().flat_map(|warning| [WARNING, warning.as_str()]));
    let new = ready.into_iter().chain([restored]).collect();
    status.conditions = merge_conditions(&status.conditions, new, status.observed_generation, now);
    status.conditions.sort_by_key(|condition| (condition.type_ != READY, condition.type_ == RESTORED));
}

fn origin(before: Option<TopicOrigin>, outcome: &ApplyOutcome) -> Option<TopicOrigin> {
    match outcome.creation {
        Creation::Created(_) => Some(TopicOrigin::Created),
        Creation::Restored(_) => Some(TopicOrigin::Adopted),
        // If another client creates the topic later, it is adopted.
        Creation::Rejected => None,
        Creation::AlreadyExists if outcome.topic.is_some() => Some(TopicOrigin::Adopted),
        Creation::AlreadyExists | Creation::Unknown => before,
        Creation::NotNeeded => before.or(outcome.topic.as_ref().map(|_| TopicOrigin::Adopted)),
    }
}

/// An adopted topic that may not grow works as it did before. Otherwise a deployment would wait for it for ever.
fn ready(outcome: &ApplyOutcome, origin: Option<TopicOrigin>) -> Condition {
    let refusal = outcome.refusal.iter().filter(|_| origin != Some(TopicOrigin::Adopted));
    if let Some(problem) = Problem::combined(&Vec::from_iter(outcome.problems.iter().chain(refusal).cloned()))
    {
        return is_false(READY, problem.reason, problem.message);
    }
    let Some(topic) = &outcome.topic else {
        return is_false(READY, "Creating", "the brokers created the topic, but do not return it yet");
    };
    let (leaderless, growing) = (topic.leaderless(), topic.growing());
    if leaderless.is_empty() && growing > 0 {
        let message = format!("{growing} of {} partitions copy their new replicas", topic.partition_count());
        return is_false(READY, REASSIGNING, message);
    }
    if leaderless.is_empty() {
        return is_true(READY, "Ready", "the topic matches its spec");
    }
    let numbers: Vec<String> =
        leaderless.iter().take(LISTED_PARTITIONS_MAX).map(ToString::to_string).collect();
    let message = format!(
        "{} of {} partitions have no leader ({}); check the brokers and their disks",
        leaderless.len(),
        topic.partition_count(),
        numbers.join(", ")
    );
    is_false(READY, PARTITIONS_OFFLINE, message)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use expect_test::expect;

    use super::*;
    use crate::controllers::topic::ownership::{before_creation, creator, with_creator};
    use crate::kafka::configs::{Config, ConfigType};
    use crate::kafka::topics::PartitionObservation;

    fn outcome(leader: Option<i32>) -> ApplyOutcome {
        let partitions =
            vec![PartitionObservation { leader, replicas: vec![1, 2], isr: vec![1], ..Default::default() }];
        let topic = TopicObservation { id: "abc".into(), partitions, configs: Default::default() };
        ApplyOutcome { topic: Some(Arc::new(topic)), ..ApplyOutcome::default() }
    }

    fn after(before: &TopicStatus, outcome: &ApplyOutcome, stats: TopicStats) -> TopicStatus {
        let input = StatusInput { generation: Some(3), stats, ..StatusInput::new("orders", outcome) };
        status(before, &input, Timestamp::UNIX_EPOCH)
    }

    #[test]
    fn only_an_adopted_topic_stays_ready_if_it_may_not_grow() {
        let refused = ApplyOutcome { refusal: Some(Problem::new("HasKeys", "no")), ..outcome(Some(1)) };
        let reasons = |origin, outcome| {
            let conditions =
                vec![is_true("KeyOrderKept", "Released", ""), is_true(GROWTH_REFUSED, "Old", "")];
            let before = TopicStatus { origin: Some(origin), conditions, ..TopicStatus::default() };
            let conditions = after(&before, outcome, TopicStats::default()).conditions;
            Vec::from_iter(
                conditions.iter().map(|condition| format!("{} {}", condition.type_, condition.reason)),
            )
        };
        assert_eq!(reasons(TopicOrigin::Created, &refused), ["Ready HasKeys"]);
        assert_eq!(reasons(TopicOrigin::Adopted, &refused), ["Ready Ready", "GrowthRefused HasKeys"]);
        assert_eq!(reasons(TopicOrigin::Adopted, &outcome(Some(1))), ["Ready Ready"]);
    }

    #[test]
    fn the_status_of_an_unchanged_topic_does_not_change() {
        let stats = |rate| TopicStats {
            bytes_in_per_second: Some(rate),
            size_bytes: Some(5),
            ..TopicStats::default()
        };
        let created = ApplyOutcome { creation: Creation::Created("abc".into()), ..outcome(Some(1)) };
        let first = after(&before_creation(&TopicStatus::default(), "orders"), &created, stats(1000.4));
        expect![[r#"
            observedGeneration: 3
            topicName: orders
            topicId: abc
            origin: Created
            partitions: 1
            replicationFactor: 2
            underReplicatedPartitions: 1
            bytesInPerSecond: 1000
            sizeBytes: 5
            conditions:
            - type: Ready
              status: 'True'
              reason: Ready
              message: the topic matches its spec
              lastTransitionTime: 1970-01-01T00:00:00Z
              observedGeneration: 3
        "#]]
        .assert_eq(&serde_yaml::to_string(&first).unwrap());
        assert_eq!(after(&first, &outcome(Some(1)), stats(1090.0)), first);
    }

    #[test]
    fn a_topic_that_needs_all_its_replicas_has_a_warning() {
        let outcome = outcome(Some(1));
        let mut topic = (*outcome.topic.clone().unwrap()).clone();
        let warned = |before: &TopicStatus, topic: &TopicObservation, second| {
            let mut status = after(before, &outcome, TopicStats::default());
            set_fault_tolerance(&mut status, topic, 2, Timestamp::from_second(second).unwrap());
            status
        };
        let first = warned(&TopicStatus::default(), &topic, 0);
        let reasons: Vec<&str> = first.conditions.iter().map(|one| one.reason.as_str()).collect();
        assert_eq!(reasons, ["Ready", "TooFewReplicas"]);
        assert_eq!(warned(&first, &topic, 9), first, "nothing is written again");
        for replicas in [vec![1], vec![1, 2, 3]] {
            let mut other = topic.clone();
            other.partitions[0].replicas = replicas;
            assert_eq!(warned(&first, &other, 9).conditions.len(), 1);
        }
        let own = Config { value: Some("1".into()), kind: ConfigType::Number };
        topic.configs.insert(MIN_INSYNC_REPLICAS.to_owned(), own);
        assert_eq!(warned(&first, &topic, 9).conditions.len(), 1);
    }

    #[test]
    fn the_oldest_hanging_transaction_is_named_and_written_once() {
        let outcome = outcome(Some(1));
        let reconciled = |before: &TopicStatus, hanging: Option<&[HangingTransaction]>, second| {
            let (mut status, now) =
                (after(before, &outcome, TopicStats::default()), Timestamp::from_second(second).unwrap());
            set_fault_tolerance(&mut status, outcome.topic.as_ref().unwrap(), 2, now);
            if let Some(hanging) = hanging {
                set_hanging_transactions(&mut status, hanging, now);
            }
            status
        };
        let hanging = [(0, 9000), (3, 5000)].map(|(partition, since_ms)| HangingTransaction {
            partition,
            first_offset: 40,
            producer_id: 7,
            transactional_id: Some("pay\n1".into()),
            since_ms,
            is_unknown: true,
        });
        let first = reconciled(&TopicStatus::default(), Some(&hanging), 60);
        expect![[r#"a transaction of producer 7 has blocked read_committed consumers of partition 3 at offset 40 since 1970-01-01T00:00:05Z, and no coordinator has it; 1 other partitions are blocked as well. See millrace transactions. Its transactional id is "pay\n1""#]]
            .assert_eq(&first.conditions[2].message);
        assert_eq!(reconciled(&first, Some(&hanging), 90), first);
        assert_eq!(reconciled(&first, None, 90), first, "after a restart of the operator");
        assert_eq!(reconciled(&first, Some(&[]), 90).conditions, first.conditions[..2]);
    }

    #[test]
    fn a_topic_without_leaders_or_with_problems_is_not_ready() {
        let ready = |outcome: &ApplyOutcome| {
            let status = after(&TopicStatus::default(), outcome, TopicStats::default());
            (status.conditions[0].reason.clone(), status.conditions[0].message.clone())
        };
        let mut copying = outcome(Some(1));
        Arc::make_mut(copying.topic.as_mut().unwrap()).partitions[0].is_reassigning = true;
        assert_eq!(
            ready(&copying),
            ("Reassigning".into(), "1 of 1 partitions copy their new replicas".into())
        );
        let mut outcome = outcome(None);
        assert_eq!(ready(&outcome).0, "PartitionsOffline");
        outcome.problems =
            vec![Problem::new("InvalidConfig", "one"), Problem::new("TooManyPartitions", "two")];
        assert_eq!(ready(&outcome), ("InvalidConfig".into(), "one; two".into()));
    }

    #[test]
    fn the_origin_is_known_even_if_the_creation_was_interrupted() {
        use TopicOrigin::{Adopted, Created};
        let after = |before: &TopicStatus, exists: bool, creation: Creation| {
            let topic = outcome(Some(1)).topic.filter(|_| exists);
            let outcome = ApplyOutcome { topic, creation, ..ApplyOutcome::default() };
            after(before, &outcome, TopicStats::default())
        };
        let new = TopicStatus::default();
        let begun = before_creation(&new, "orders");

        let invisible = after(&begun, false, Creation::Created("abc".into()));
        assert_eq!((invisible.origin, invisible.topic_id.as_deref()), (Some(Created), Some("abc")));
        assert_eq!(after(&begun, true, Creation::AlreadyExists).origin, Some(Adopted));
        for unknown in [Creation::AlreadyExists, Creation::Unknown] {
            let unknown = after(&begun, false, unknown);
            assert_eq!(unknown.origin, Some(Created));
            assert_eq!(after(&unknown, true, Creation::NotNeeded).origin, Some(Created));
        }
        let rejected = after(&begun, false, Creation::Rejected);
        assert_eq!(rejected.origin, None);
        assert_eq!(after(&rejected, true, Creation::NotNeeded).origin, Some(Adopted));
    }

    #[test]
    fn a_topic_counts_as_restored_only_if_this_resource_has_restored_it() {
        let next = |before: &TopicStatus, creation, id: &str, leader| {
            let partition = crate::kafka::topics::PartitionObservation { leader, ..Default::default() };
            let topic =
                TopicObservation { id: id.into(), partitions: vec![partition], configs: Default::default() };
            let is_new = matches!(creation, Creation::Restored(_));
            let warnings = Vec::from_iter(is_new.then(|| "records are missing".to_owned()));
            let outcome =
                ApplyOutcome { topic: Some(Arc::new(topic)), creation, warnings, ..ApplyOutcome::default() };
            status(
                before,
                &StatusInput { has_source: true, ..StatusInput::new("orders", &outcome) },
                Timestamp::UNIX_EPOCH,
            )
        };
        let reasons =
            |status: &TopicStatus| Vec::from_iter(status.conditions.iter().map(|it| it.reason.clone()));
        let restoring = next(&TopicStatus::default(), Creation::Restored("a".into()), "a", None);
        assert_eq!(reasons(&restoring), [RESTORING, RESTORING]);
        assert_eq!(restoring.origin, Some(TopicOrigin::Adopted), "its old configs must remain");
        let restored = next(&restoring, Creation::NotNeeded, "a", Some(0));
        assert_eq!(
            restored.conditions[1].message,
            "the topic was restored from the backup; warning: records are missing"
        );
        assert_eq!(reasons(&restored), ["Ready", "Restored"]);
        assert_eq!(next(&restored, Creation::NotNeeded, "a", Some(0)), restored);
        assert_eq!(
            reasons(&next(&restored, Creation::NotNeeded, "a", None)),
            [PARTITIONS_OFFLINE, "Restored"]
        );
        assert_eq!(reasons(&next(&restored, Creation::NotNeeded, "b", Some(0))), ["Ready", TOPIC_EXISTS]);
        assert_eq!(
            reasons(&next(&TopicStatus::default(), Creation::AlreadyExists, "b", Some(0)))[1],
            TOPIC_EXISTS
        );
    }

    #[test]
    fn only_the_namespace_that_created_a_topic_gets_it_back() {
        let new = TopicStatus::default();
        let back = with_creator(&new, "abc", "shop", Some("shop"));
        assert_eq!((creator(&back, "shop"), back.origin), (Some("shop"), Some(TopicOrigin::Adopted)));
        let ready = after(&back, &outcome(Some(1)), TopicStats::default());
        assert_eq!((creator(&ready, "shop"), ready.origin), (Some("shop"), Some(TopicOrigin::Adopted)));
        for recorded in [None, Some("bank")] {
            assert_eq!(with_creator(&new, "abc", "shop", recorded), new);
            let replaced = with_creator(&ready, "another id", "shop", recorded);
            assert_eq!(creator(&replaced, "shop"), None, "another client has created the topic again");
        }
    }

    #[test]
    fn a_topic_that_rejects_writes_is_not_ready() {
        let outcome = outcome(Some(1));
        let mut topic = (*outcome.topic.clone().unwrap()).clone();
        let checked = |before: &TopicStatus, topic: &TopicObservation, minimum, second| {
            let mut status = after(before, &outcome, TopicStats::default());
            set_not_enough_replicas(
                &mut status,
                before,
                topic,
                minimum,
                Timestamp::from_second(second).unwrap(),
            );
            status
        };
        let first = checked(&TopicStatus::default(), &topic, 2, 10);
        assert_eq!(first.conditions[0].reason, "NotEnoughReplicas");
        assert_eq!(checked(&first, &topic, 2, 20), first, "no write while it lasts");
        assert_eq!(checked(&first, &topic, 1, 20).conditions[0].reason, "Ready");
        topic.partitions[0].replicas.pop();
        assert_eq!(
            checked(&first, &topic, 2, 20).conditions[0].reason,
            "Ready",
            "its only replica is enough"
        );
    }
}
