//! What OffsetFetch answers for partitions that were added to a topic. `python/durability/test_groups.py` has real clients.

use std::process::Command;

use bytes::Bytes;
use millrace_protocol::messages::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use millrace_protocol::messages::delete_groups::DeleteGroupsRequest;
use millrace_protocol::messages::group_records::{
    AssignmentTopicPartition, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
};
use millrace_protocol::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use millrace_protocol::messages::leave_group::LeaveGroupRequest;
use millrace_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic};
use millrace_protocol::messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use millrace_protocol::{ErrorCode, Message, encode_to_bytes};
use millrace_tests::records::{batch, produce};
use millrace_tests::{Connection, Millrace, paths};

use super::groups::{commit, committed, find, ready};

/// A broker whose topic `t` has one partition.
fn start(settings: &[&str]) -> (Millrace, Connection) {
    let broker = Millrace::start(&[&["offsets.topic.num.partitions=1"], settings].concat());
    broker.create_topic("t", &[]);
    let connection = broker.connect();
    (broker, connection)
}

fn grow(connection: &mut Connection, count: i32) {
    let topics = vec![CreatePartitionsTopic { name: "t".to_owned(), count, assignments: None }];
    let request = CreatePartitionsRequest { topics, timeout_ms: 30_000, ..Default::default() };
    assert_eq!(connection.request(&request, 3).results[0].error_code, ErrorCode::NONE);
}

fn in_version_0(message: &impl Message) -> Bytes {
    [&[0, 0][..], &encode_to_bytes(message, 0).unwrap()].concat().into()
}

/// Joins `g` as its only member, and takes these partitions of `t`. Returns the request with which it leaves.
fn join(connection: &mut Connection, partitions: &[i32]) -> LeaveGroupRequest {
    let metadata =
        in_version_0(&ConsumerProtocolSubscription { topics: vec!["t".to_owned()], ..Default::default() });
    let request = JoinGroupRequest {
        group_id: "g".to_owned(),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 600_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".to_owned(), metadata }],
        ..Default::default()
    };
    let joined = ready(connection, &request, 3, |response| response.error_code);
    let assigned_partitions =
        vec![AssignmentTopicPartition { topic: "t".to_owned(), partitions: partitions.to_vec() }];
    let assignment = in_version_0(&ConsumerProtocolAssignment { assigned_partitions, user_data: None });
    let request = SyncGroupRequest {
        group_id: "g".to_owned(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        assignments: vec![SyncGroupRequestAssignment { member_id: joined.member_id.clone(), assignment }],
        ..Default::default()
    };
    assert_eq!(connection.request(&request, 3).error_code, ErrorCode::NONE);
    LeaveGroupRequest { group_id: "g".to_owned(), member_id: joined.member_id, ..Default::default() }
}

fn fetch_request() -> OffsetFetchRequest {
    let topic = OffsetFetchRequestTopic { name: "t".to_owned(), partition_indexes: vec![0, 1, 2] };
    OffsetFetchRequest { group_id: "g".to_owned(), topics: Some(vec![topic]), ..Default::default() }
}

/// The offsets of partitions 0 to 2.
fn offsets(connection: &mut Connection) -> Vec<i64> {
    let response = ready(connection, &fetch_request(), 7, |response| response.error_code);
    response.topics[0].partitions.iter().map(|partition| partition.committed_offset).collect()
}

#[test]
fn a_subscription_is_enough_until_the_group_ends_without_a_commit() {
    let (mut broker, mut connection) = start(&[]);
    let leave = join(&mut connection, &[0]);
    grow(&mut connection, 2);
    broker.process.kill();
    broker.restart();
    let mut connection = broker.connect();
    assert_eq!(offsets(&mut connection), [-1, 0, -1]);
    assert_eq!(committed(&mut connection, "g"), [], "a request for all offsets gets only commits");
    connection.request(&leave, 1);
    join(&mut connection, &[0, 1]);
    assert_eq!(offsets(&mut connection), [-1, -1, -1]);
}

#[test]
fn a_subscription_to_a_missing_topic_outlasts_its_coordinator() {
    let mut broker = Millrace::start(&["offsets.topic.num.partitions=1"]);
    let mut connection = broker.connect();
    find(&mut connection, "g");
    join(&mut connection, &[]);
    broker.process.kill();
    broker.restart();
    broker.create_topic("t", &[]);
    assert_eq!(produce(&mut broker.connect(), "t", batch(&[b"x"])).error_code, ErrorCode::NONE);
    assert_eq!(offsets(&mut broker.connect()), [0, -1, -1]);
}

#[test]
fn a_member_that_knows_a_partition_before_its_coordinator_must_retry() {
    let (_broker, mut connection) = start(&[]);
    join(&mut connection, &[0, 1]);
    let mut errors = |require_stable| {
        let response = connection.request(&OffsetFetchRequest { require_stable, ..fetch_request() }, 7);
        [response.error_code, response.topics[0].partitions[1].error_code]
    };
    assert_eq!(errors(false), [ErrorCode::COORDINATOR_LOAD_IN_PROGRESS; 2]);
    assert_eq!(errors(true), [ErrorCode::NONE, ErrorCode::UNSTABLE_OFFSET_COMMIT]);
    grow(&mut connection, 2);
    assert_eq!(offsets(&mut connection), [-1, 0, -1]);
}

#[test]
fn a_group_gets_added_partitions_from_its_first_member_until_it_is_deleted() {
    let (_broker, mut connection) = start(&[]);
    assert_eq!(commit(&mut connection, "g", "t", 5), ErrorCode::NONE);
    grow(&mut connection, 3);
    assert_eq!(offsets(&mut connection), [5, -1, -1], "it may assign partitions by hand");
    let leave = join(&mut connection, &[0, 1, 2]);
    connection.request(&leave, 1);
    assert_eq!(offsets(&mut connection), [5, 0, 0]);
    connection.request(&DeleteGroupsRequest { groups_names: vec!["g".to_owned()] }, 2);
    join(&mut connection, &[0, 1, 2]);
    assert_eq!(offsets(&mut connection), [-1, -1, -1]);
}

#[test]
fn a_setting_gives_kafkas_answer() {
    let (_broker, mut connection) = start(&["group.added.partitions.earliest=false"]);
    join(&mut connection, &[0]);
    grow(&mut connection, 3);
    assert_eq!(offsets(&mut connection), [-1, -1, -1]);
}

#[test]
fn the_commands_warn_about_a_commit_beyond_the_end() {
    let (broker, mut connection) = start(&[]);
    for (offset, warns) in [(0, false), (5, true)] {
        assert_eq!(commit(&mut connection, "g", "t", offset), ErrorCode::NONE);
        let arguments = ["groups", "describe", "g", "-b", &broker.address.to_string()];
        let output = Command::new(paths::millrace()).args(arguments).output().unwrap();
        assert_eq!(
            String::from_utf8_lossy(&output.stderr).contains("of t-0, which ends at 0"),
            warns,
            "{output:?}"
        );
    }
}
