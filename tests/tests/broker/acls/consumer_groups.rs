//! The permissions on topics in groups of the consumer protocol, and the switch for that protocol.

use millrace_metadata::acls::{Operation, ResourceKind};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::consumer_group_describe::ConsumerGroupDescribeRequest;
use millrace_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use millrace_protocol::messages::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};
use millrace_tests::{Connection, Millrace, until};

use super::{ADMIN, AUTHORIZER, GUEST, OPEN_AT_FIRST, allow, connect, create_acls, restrict};
use crate::groups::{find, ready};

/// Returns the error and the number of assigned topics.
fn join(connection: &mut Connection, group: &str, names: &[&str], regex: &str) -> (ErrorCode, usize) {
    let request = ConsumerGroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: "member".to_owned(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(names.iter().map(|name| (*name).to_owned()).collect()),
        subscribed_topic_regex: Some(regex.to_owned()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let response = ready(connection, &request, 1, |response| response.error_code);
    (response.error_code, response.assignment.map_or(0, |it| it.topic_partitions.len()))
}

/// Returns the error and the number of members.
fn describe(connection: &mut Connection, group: &str) -> (ErrorCode, usize) {
    let request = ConsumerGroupDescribeRequest { group_ids: vec![group.to_owned()], ..Default::default() };
    let group = ready(connection, &request, 1, |response| response.groups[0].error_code).groups.remove(0);
    (group.error_code, group.members.len())
}

#[test]
fn consumer_groups_reveal_only_topics_that_the_client_may_describe() {
    let mut broker = Millrace::start(&[AUTHORIZER, OPEN_AT_FIRST]);
    broker.create_topic("app-open", &[]);
    broker.create_topic("app-secret", &[]);
    let (mut admin, mut guest) = (connect(ADMIN, broker.address), connect(GUEST, broker.address));
    restrict(&mut admin);
    let group = allow(GUEST, Operation::READ, ResourceKind::GROUP, "*");
    create_acls(&mut admin, &[group, allow(GUEST, Operation::READ, ResourceKind::TOPIC, "app-open")]);
    until("the coordinator exists", || find(&mut admin, "g").is_ok().then_some(()));

    let denied = (ErrorCode::TOPIC_AUTHORIZATION_FAILED, 0);
    assert_eq!(join(&mut guest, "guests", &["app-open", "app-secret"], ""), denied);
    assert_eq!(join(&mut guest, "guests", &["app-absent"], ""), denied);
    assert_eq!(join(&mut guest, "guests", &[], "app-.*"), (ErrorCode::NONE, 1));
    assert_eq!(join(&mut admin, "admins", &[], "app-.*"), (ErrorCode::NONE, 2));
    assert_eq!(describe(&mut guest, "guests"), (ErrorCode::NONE, 1));

    // The groups are loaded again.
    broker.process.kill();
    broker.restart();
    let (mut admin, mut guest) = (connect(ADMIN, broker.address), connect(GUEST, broker.address));
    assert_eq!(describe(&mut admin, "admins"), (ErrorCode::NONE, 1));
    assert_eq!(describe(&mut guest, "admins"), denied);

    let feature = FeatureUpdateKey {
        feature: "group.version".to_owned(),
        max_version_level: 0,
        upgrade_type: 2,
        ..Default::default()
    };
    let request = UpdateFeaturesRequest { feature_updates: vec![feature], ..Default::default() };
    assert_eq!(admin.request(&request, 1).error_code, ErrorCode::NONE);
    let disabled = (ErrorCode::UNSUPPORTED_VERSION, 0);
    until("the feature is off", || (describe(&mut admin, "admins") == disabled).then_some(()));
    assert_eq!(join(&mut admin, "admins", &[], "app-.*"), disabled);
}
