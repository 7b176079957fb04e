//! Statuses of groups.

use std::sync::Arc;

use expect_test::expect;
use millrace_client::{ClientError, TopicPartition};

use super::*;
use crate::controllers::consumer_group::validate::validate;
use crate::kafka::groups::{DEAD, NextRecord, Position};
use crate::model::conditions::update_conditions;

fn validated(yaml: &str) -> ValidatedGroup {
    let spec = serde_yaml::from_str(&format!("clusterRef: {{name: main}}\n{yaml}")).unwrap();
    validate("readers", &spec).unwrap()
}

fn consuming(lag: i64) -> GroupObservation {
    let position = Position { committed: Some(100), end: 100 + lag, ..Position::default() };
    GroupObservation {
        state: STABLE.into(),
        assignor: "range".into(),
        members: 2,
        subscribed: [Arc::from("orders")].into(),
        positions: [(TopicPartition::new("orders", 0), position)].into(),
        partitions: Some(1),
        ..GroupObservation::default()
    }
}

fn input<'a>(group: &'a ValidatedGroup, observation: &'a GroupObservation) -> StatusInput<'a> {
    StatusInput {
        group,
        generation: Some(1),
        observation,
        is_lag_constant: false,
        reset: None,
        desired_replicas: None,
        has_refused_consumer: None,
        problem: None,
    }
}

fn after(
    before: &ConsumerGroupStatus,
    group: &ValidatedGroup,
    observation: &GroupObservation,
) -> ConsumerGroupStatus {
    status(before, &input(group, observation), Timestamp::from_second(1000).unwrap())
}

fn first(group: &ValidatedGroup, observation: &GroupObservation) -> ConsumerGroupStatus {
    after(&ConsumerGroupStatus::default(), group, observation)
}

fn reasons(status: &ConsumerGroupStatus) -> Vec<(&str, &str)> {
    status.conditions.iter().map(|one| (one.type_.as_str(), one.reason.as_str())).collect()
}

#[test]
fn a_group_without_members_is_ready() {
    let observation = GroupObservation { state: DEAD.into(), ..GroupObservation::default() };
    expect![[r#"
        observedGeneration: 1
        groupId: readers
        members: 0
        conditions:
        - type: Ready
          status: 'True'
          reason: NotJoined
          message: no member has joined the group yet
          lastTransitionTime: 1970-01-01T00:16:40Z
          observedGeneration: 1
        - type: Lagging
          status: 'False'
          reason: NothingCommitted
          message: the group has not committed any offset yet
          lastTransitionTime: 1970-01-01T00:16:40Z
          observedGeneration: 1
    "#]]
    .assert_eq(&serde_yaml::to_string(&first(&validated("maxLag: {records: 5}"), &observation)).unwrap());
}

#[test]
fn expected_topics_must_exist_and_be_read() {
    let group = validated("topics: [orders, payments]");
    let missing = GroupObservation { missing_topics: ["payments".to_owned()].into(), ..consuming(0) };
    for (observation, reason) in [(missing, "TopicNotFound"), (consuming(0), "TopicsNotRead")] {
        let status = first(&group, &observation);
        assert_eq!(reasons(&status), [("Ready", reason)]);
        let ready = &status.conditions[0];
        assert_eq!(ready.status, ConditionStatus::False);
        assert!(ready.message.contains("payments"), "{}", ready.message);
    }
}

#[test]
fn the_lagging_condition_does_not_flap_around_the_limit() {
    let group = validated("maxLag: {records: 100}");
    let late = first(&group, &consuming(101));
    assert_eq!(reasons(&late), [("Ready", "Consuming"), ("Lagging", "RecordsBehind")]);
    let around = after(&late, &group, &consuming(95));
    assert_eq!((reasons(&around)[1].1, around.lag_records), ("RecordsBehind", Some(101)));
    let caught_up = after(&around, &group, &consuming(0));
    assert_eq!(reasons(&caught_up)[1].1, "WithinLimits");
    assert_eq!((caught_up.lag_records, caught_up.worst_partition), (Some(0), None));

    let (raised, observation) = (validated("maxLag: {records: 102}"), consuming(101));
    let input = StatusInput { generation: Some(2), ..input(&raised, &observation) };
    let raised = status(&late, &input, Timestamp::from_second(1000).unwrap());
    assert_eq!(reasons(&raised)[1].1, "WithinLimits", "a new limit applies at once");
}

#[test]
fn a_group_has_not_caught_up_while_a_partition_cannot_be_observed() {
    let group = validated("maxLag: {records: 100}");
    let incomplete = |lag| {
        let mut observation = consuming(lag);
        observation.errors.insert("orders".into(), ClientError::Usage("orders-1 has no leader".into()));
        observation
    };
    let unknown = first(&group, &incomplete(0));
    assert_eq!(reasons(&unknown), [("Ready", "PartitionsUnknown"), ("Lagging", "PartitionsUnknown")]);
    assert!(unknown.conditions.iter().all(|one| one.status == ConditionStatus::Unknown));
    assert!(unknown.conditions[1].message.contains("orders-1 has no leader"));
    assert_eq!(unknown.lag_records, None);

    let late = after(&unknown, &group, &consuming(500));
    let still = after(&late, &group, &incomplete(0));
    assert!(is_lagging(&still), "{still:?}");
    assert_eq!((still.lag_records, &still.worst_partition), (Some(500), &late.worst_partition));
    let known = after(&unknown, &group, &incomplete(101));
    assert_eq!((reasons(&known)[1].1, known.lag_records), ("RecordsBehind", Some(101)));
}

#[test]
fn the_lagging_condition_survives_a_broker_error() {
    let group = validated("maxLag: {records: 100}");
    let late = first(&group, &consuming(500));
    let error = vec![is_false(READY, "BrokerError", "timed out")];
    let failed = update_conditions(&late, error, Some(1), Timestamp::from_second(2000).unwrap());
    assert_eq!(reasons(&failed), [("Ready", "BrokerError"), ("Lagging", "RecordsBehind")]);
    assert_eq!(after(&failed, &group, &consuming(500)).conditions[1], late.conditions[1]);
}

#[test]
fn a_lag_in_seconds_is_the_age_of_the_next_record() {
    let group = validated("maxLag: {seconds: 60}");
    let with_next = |next| {
        let mut observation = consuming(1);
        observation.positions.values_mut().for_each(|position| position.next = next);
        observation
    };
    let late = first(&group, &with_next(NextRecord::Timestamp(900_000)));
    assert_eq!((late.lag_seconds, reasons(&late)[1].1), (Some(100), "SecondsBehind"));
    assert_eq!(after(&late, &group, &with_next(NextRecord::Failed)), late, "unknown");
    let recent = first(&group, &with_next(NextRecord::Timestamp(999_000)));
    let unknown = after(&recent, &group, &with_next(NextRecord::Failed));
    assert_eq!((unknown.lag_seconds, reasons(&unknown)[1].1), (Some(1), "WithinLimits"));
}

#[test]
fn the_result_of_a_reset_is_remembered() {
    let (group, observation) = (validated("offsetReset: {id: july, to: {shiftBy: -3}}"), consuming(0));
    let after = |before: &ConsumerGroupStatus, state: ResetState| {
        let input = StatusInput { reset: Some(&state), ..input(&group, &observation) };
        status(before, &input, Timestamp::UNIX_EPOCH)
    };
    let waiting = after(&ConsumerGroupStatus::default(), ResetState::WaitingForMembers(2));
    assert_eq!(reasons(&waiting)[1], ("OffsetsReset", "WaitingForMembers"));
    let done = after(&waiting, ResetState::Committed(1));
    assert_eq!((reasons(&done)[1].1, done.offset_reset.as_ref().unwrap().partitions), ("Done", 1));
    assert_eq!(after(&done, ResetState::Done), done);
    let interrupted = after(&waiting, ResetState::Interrupted);
    assert_eq!(reasons(&interrupted)[1].1, "Interrupted");
    assert_eq!(interrupted.offset_reset_history.as_ref().unwrap().ids, ["july"]);
    assert_eq!(after(&interrupted, ResetState::Interrupted), interrupted);
}

#[test]
fn a_refused_consumer_is_reported_until_the_brokers_say_otherwise() {
    let spec = serde_yaml::from_str("{clusterRef: {name: main}, type: Share, topics: [jobs]}").unwrap();
    let group = crate::controllers::consumer_group::validate::validate("workers", &spec).unwrap();
    let observation = GroupObservation::default();
    let next = |before: &ConsumerGroupStatus, has_refused_consumer| {
        status(
            before,
            &StatusInput { has_refused_consumer, ..input(&group, &observation) },
            Timestamp::UNIX_EPOCH,
        )
    };
    let refused = next(&ConsumerGroupStatus::default(), Some(true));
    let message = &find(&refused.conditions, CONSUMER_REFUSED).unwrap().message;
    assert!(message.contains("spec.http") && message.contains("another group.id"), "{message}");
    assert_eq!(next(&refused, None), refused, "the operator has restarted");
    assert_eq!(find(&next(&refused, Some(false)).conditions, CONSUMER_REFUSED), None);
}
