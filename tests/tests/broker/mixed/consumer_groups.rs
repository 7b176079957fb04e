//! A group of the consumer protocol that the coordinators of Kafka and Millrace take over from each other.

use millrace_protocol::messages::consumer_group_describe::{ConsumerGroupDescribeRequest, DescribedGroup};
use millrace_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use millrace_protocol::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use millrace_protocol::{ErrorCode, Request};
use millrace_tests::Connection;

use crate::groups::ready;

const GROUP: &str = "moving";
const TIMEOUT_MS: i32 = 600_000;

fn heartbeat(member: &str, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: member.to_owned(),
        member_epoch,
        instance_id: Some(member.to_owned()),
        rebalance_timeout_ms: TIMEOUT_MS,
        subscribed_topic_names: Some(vec!["led".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

fn send<R: Request>(
    connection: &mut Connection,
    request: &R,
    version: i16,
    code: fn(&R::Response) -> ErrorCode,
) {
    assert_eq!(code(&ready(connection, request, version, code)), ErrorCode::NONE);
}

/// Creates a classic group, and upgrades it.
pub(super) fn create(coordinator: &mut Connection) -> DescribedGroup {
    let metadata = b"\0\0\0\0\0\x01\0\x08followed\xff\xff\xff\xff"[..].into();
    let join = JoinGroupRequest {
        group_id: GROUP.to_owned(),
        session_timeout_ms: TIMEOUT_MS,
        rebalance_timeout_ms: TIMEOUT_MS,
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".to_owned(), metadata }],
        ..Default::default()
    };
    send(coordinator, &join, 3, |response| response.error_code);
    send(coordinator, &heartbeat("first", 0), 1, |response| response.error_code);
    describe(coordinator)
}

/// Downgrades the group, and upgrades it again with a member that has a regular expression.
pub(super) fn convert_twice(coordinator: &mut Connection) -> DescribedGroup {
    let second = ConsumerGroupHeartbeatRequest {
        subscribed_topic_regex: Some("to.*".to_owned()),
        ..heartbeat("second", 0)
    };
    for request in [heartbeat("first", -1), second] {
        send(coordinator, &request, 1, |response| response.error_code);
    }
    describe(coordinator)
}

pub(super) fn describe(coordinator: &mut Connection) -> DescribedGroup {
    let request = ConsumerGroupDescribeRequest { group_ids: vec![GROUP.to_owned()], ..Default::default() };
    let mut group =
        ready(coordinator, &request, 1, |response| response.groups[0].error_code).groups.remove(0);
    group.members.sort_by_key(|member| member.member_type);
    assert_eq!(
        group.members.iter().map(|member| member.member_type).collect::<Vec<_>>(),
        [0, 1],
        "{group:?}"
    );
    for member in &mut group.members {
        member.assignment.topic_partitions.sort_by_key(|topic| topic.topic_id);
        member.target_assignment.topic_partitions.sort_by_key(|topic| topic.topic_id);
    }
    group
}
