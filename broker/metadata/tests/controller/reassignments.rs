//! Replicas that move to other brokers, and elections of preferred and out-of-sync replicas.

use millrace_metadata::controller::{
    alter_partition, alter_partition_reassignments, elect_leaders, fence_broker,
    list_partition_reassignments, needs_recovery, preferred_elections, unregister_broker,
};
use millrace_metadata::image::{NO_LEADER, PartitionImage};
use millrace_protocol::messages::alter_partition::{
    AlterPartitionRequest, AlterPartitionRequestPartition, AlterPartitionRequestTopic, BrokerState,
};
use millrace_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use millrace_protocol::messages::elect_leaders::ElectLeadersRequest;
use millrace_protocol::messages::list_partition_reassignments::ListPartitionReassignmentsRequest;
use millrace_protocol::messages::metadata_records::BrokerRegistrationChangeRecord;
use millrace_protocol::messages::unregister_broker::UnregisterBrokerRequest;

use super::*;

/// Five brokers and a partition.
fn cluster_with(replicas: &[i32]) -> ClusterImage {
    let mut image = cluster(&[(1, None), (2, None), (3, None), (4, None), (5, None)]);
    create(&mut image, vec![manual("t", &[(0, replicas)])]);
    image
}

fn partition(image: &ClusterImage) -> PartitionImage {
    image.topics.by_name("t").expect("exists").partition(0).expect("exists").clone()
}

fn fence(image: &ClusterImage, id: i32) -> ClusterImage {
    image.apply(&fence_broker(image, id)).expect("matches the image").0
}

fn with_settings<T>(decide: impl FnOnce(&ControllerSettings<'_>) -> T) -> T {
    decide(&ControllerSettings { node_id: 1, static_configs: &ConfigMap::new() })
}

/// Moves the partition to `replicas`, or cancels the reassignment.
fn try_reassign(image: &mut ClusterImage, replicas: Option<&[i32]>) -> ErrorCode {
    let partition = ReassignablePartition { partition_index: 0, replicas: replicas.map(<[i32]>::to_vec) };
    let topic = ReassignableTopic { name: "t".to_owned(), partitions: vec![partition] };
    let request = AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() };
    let decision = with_settings(|settings| alter_partition_reassignments(image, &request, settings));
    *image = after(image, &decision);
    decision.reply.responses[0].partitions[0].error_code
}

fn reassign(image: &mut ClusterImage, replicas: &[i32]) {
    assert_eq!(try_reassign(image, Some(replicas)), ErrorCode::NONE);
}

/// The leader reports which replicas are in sync.
pub(super) fn report_isr(image: &mut ClusterImage, isr: &[i32]) -> ErrorCode {
    let state = |id: &i32| BrokerState { broker_id: *id, broker_epoch: -1 };
    let current = partition(image);
    let proposal = AlterPartitionRequestPartition {
        leader_epoch: current.leader_epoch,
        partition_epoch: current.partition_epoch,
        new_isr_with_epochs: isr.iter().map(state).collect(),
        ..Default::default()
    };
    let topic_id = image.topics.by_name("t").expect("exists").id;
    let topics = vec![AlterPartitionRequestTopic { topic_id, partitions: vec![proposal] }];
    let broker_epoch = image.broker(current.leader).expect("registered").epoch;
    let request = AlterPartitionRequest { broker_id: current.leader, broker_epoch, topics };
    let decision = alter_partition(image, &request);
    *image = after(image, &decision);
    decision.reply.topics[0].partitions[0].error_code
}

#[test]
fn a_replica_moves_when_the_new_one_is_in_sync() {
    let mut image = cluster_with(&[1, 2]);
    reassign(&mut image, &[2, 3]);
    let moving = partition(&image);
    assert_eq!((moving.replicas.clone(), moving.leader), (vec![2, 3, 1], 1));
    assert_eq!((moving.adding_replicas, moving.removing_replicas), (vec![3], vec![1]));
    assert_eq!(*moving.directories, [directory(2), directory(3), directory(1)]);
    let listed = list_partition_reassignments(&image, &ListPartitionReassignmentsRequest::default());
    assert_eq!(listed.topics[0].partitions[0].adding_replicas, [3]);
    // Broker 1 has to hand over its leadership to complete the reassignment.
    assert_eq!(report_isr(&mut image, &[1, 2, 3]), ErrorCode::NEW_LEADER_ELECTED);
    let moved = partition(&image);
    assert_eq!((moved.replicas, moved.isr, moved.leader), (vec![2, 3], vec![2, 3], 2));
    assert_eq!(*moved.directories, [directory(2), directory(3)]);
    let listed = list_partition_reassignments(&image, &ListPartitionReassignmentsRequest::default());
    assert!(listed.topics.is_empty(), "{listed:?}");
}

/// KAFKA-12803
#[test]
fn a_removed_replica_does_not_return_to_the_isr() {
    let mut image = cluster_with(&[1, 2, 3]);
    let epoch = partition(&image).leader_epoch;
    reassign(&mut image, &[1, 2]);
    let shrunk = partition(&image);
    assert_eq!((shrunk.replicas, shrunk.isr, shrunk.leader), (vec![1, 2], vec![1, 2], 1));
    assert_eq!(shrunk.leader_epoch, epoch + 1, "fetches of the removed replica belong to an earlier epoch");
    assert_eq!(report_isr(&mut image, &[1, 2, 3]), ErrorCode::INVALID_REQUEST);
}

/// From five replicas to four, of which three are not in sync: the others stay until they are.
#[test]
fn fewer_replicas_do_not_mean_fewer_in_sync_replicas() {
    let mut image = cluster_with(&[1, 2, 3, 4]);
    assert_eq!(report_isr(&mut image, &[1, 2]), ErrorCode::NONE);
    reassign(&mut image, &[2, 3, 5]);
    assert_eq!(report_isr(&mut image, &[1, 2, 5]), ErrorCode::NONE);
    assert!(partition(&image).is_reassigning());
    assert_eq!(report_isr(&mut image, &[1, 2, 5, 3]), ErrorCode::NEW_LEADER_ELECTED);
    assert_eq!(partition(&image).isr, [2, 5, 3]);
}

#[test]
fn a_canceled_reassignment_restores_the_replicas() {
    let mut image = cluster_with(&[1, 2]);
    assert_eq!(try_reassign(&mut image, None), ErrorCode::NO_REASSIGNMENT_IN_PROGRESS);
    reassign(&mut image, &[3, 4]);
    assert_eq!(report_isr(&mut image, &[1, 2, 3]), ErrorCode::NONE);
    assert_eq!(try_reassign(&mut image, None), ErrorCode::NONE);
    let restored = partition(&image);
    assert_eq!(
        (restored.replicas.clone(), restored.isr.clone(), restored.leader),
        (vec![1, 2], vec![1, 2], 1)
    );
    assert!(!restored.is_reassigning());
}

/// KAFKA-14424
#[test]
fn a_reassignment_is_not_canceled_while_the_old_replicas_are_down() {
    let mut image = cluster_with(&[1, 2]);
    reassign(&mut image, &[3, 4]);
    assert_eq!(report_isr(&mut image, &[1, 2, 3]), ErrorCode::NONE);
    image = fence(&fence(&image, 1), 2);
    assert_eq!((partition(&image).leader, partition(&image).isr), (3, vec![3]));
    assert_eq!(try_reassign(&mut image, None), ErrorCode::INVALID_REPLICA_ASSIGNMENT);
    assert_eq!(partition(&image).leader, 3);
}

#[test]
fn a_dead_replica_that_is_being_removed_does_not_delay_its_reassignment() {
    let mut image = cluster_with(&[1, 2]);
    reassign(&mut image, &[3, 2]);
    image = fence(&image, 1);
    assert_eq!((partition(&image).leader, partition(&image).isr), (2, vec![2]));
    assert_eq!(report_isr(&mut image, &[2, 3]), ErrorCode::NONE);
    assert_eq!((partition(&image).leader, partition(&image).replicas), (2, vec![3, 2]));
    // The preferred leader follows later.
    let request = preferred_elections(&image, 10).expect("broker 3 is in sync");
    let image = after(&image, &elect_leaders(&image, &request));
    assert_eq!(partition(&image).leader, 3);
    assert_eq!(preferred_elections(&image, 10), None);
}

#[test]
fn invalid_reassignments_are_rejected() {
    let mut image = cluster_with(&[1, 2]);
    for replicas in [&[][..], &[1, 1], &[9]] {
        assert_eq!(try_reassign(&mut image, Some(replicas)), ErrorCode::INVALID_REPLICA_ASSIGNMENT);
    }
    let partition = ReassignablePartition { partition_index: 0, replicas: Some(vec![1]) };
    let topic = ReassignableTopic { name: "t".to_owned(), partitions: vec![partition] };
    let request = AlterPartitionReassignmentsRequest {
        allow_replication_factor_change: false,
        timeout_ms: 0,
        topics: vec![topic],
    };
    let decision = with_settings(|settings| alter_partition_reassignments(&image, &request, settings));
    assert_eq!(
        decision.reply.responses[0].partitions[0].error_message.as_deref(),
        Some("The replication factor is changed from 2 to 1")
    );
}

#[test]
fn preferred_leaders_move_back_a_few_at_a_time() {
    let mut image = cluster(&[(1, None), (2, None)]);
    create(&mut image, vec![manual("t", &[(0, &[1, 2]), (1, &[1, 2]), (2, &[1, 2]), (3, &[2, 1])])]);
    let request = ElectLeadersRequest::default();
    assert_eq!(preferred_elections(&image, 2), None);
    for index in 0..3 {
        let topic = image.topics.by_name("t").expect("exists");
        let moved = millrace_protocol::messages::metadata_records::PartitionChangeRecord {
            topic_id: topic.id,
            partition_id: index,
            leader: 2,
            ..Default::default()
        };
        image = image.apply(&[moved.into()]).expect("matches the image").0;
    }
    let few = preferred_elections(&image, 2).expect("broker 1 is in sync").topic_partitions.expect("a list");
    assert_eq!(few[0].partitions, [0, 1]);
    let decision = elect_leaders(&image, &request);
    assert_eq!(decision.reply.replica_election_results[0].partition_result.len(), 3);
    assert_eq!(preferred_elections(&after(&image, &decision), 2), None);
}

#[test]
fn a_replica_that_is_not_in_sync_leads_only_where_it_is_allowed() {
    for is_allowed in [false, true] {
        let mut image = cluster(&[(1, None), (2, None)]);
        let value = is_allowed.to_string();
        let configs = configured("", &[("unclean.leader.election.enable", Some(&value))]).configs;
        create(&mut image, vec![CreatableTopic { configs, ..manual("t", &[(0, &[1, 2])]) }]);
        assert_eq!(report_isr(&mut image, &[1]), ErrorCode::NONE);
        image = fence(&image, 1);
        let before = partition(&image);
        assert_eq!((before.leader, &*before.isr), (NO_LEADER, &[][..]));
        let topic = image.topics.by_name("t").expect("exists");
        assert_eq!(with_settings(|settings| needs_recovery(&image, settings, topic, &before)), is_allowed);
        // An administrator can always start an unclean election.
        let request = ElectLeadersRequest { election_type: 1, ..Default::default() };
        image = after(&image, &elect_leaders(&image, &request));
        let elected = partition(&image);
        assert_eq!((elected.leader, &*elected.isr, elected.leader_recovery_state), (2, &[2][..], 1));
        assert!(elected.is_unclean_election(&before));
        // The new leader has recovered with its first report.
        assert_eq!(report_isr(&mut image, &[2]), ErrorCode::NONE);
        assert_eq!(partition(&image).leader_recovery_state, 0);
    }
}

/// A broker may apply both changes at once.
#[test]
fn the_election_of_a_replica_that_has_just_caught_up_is_clean() {
    let mut image = cluster(&[(1, None), (2, None)]);
    create(&mut image, vec![manual("t", &[(0, &[1, 2])])]);
    assert_eq!(report_isr(&mut image, &[1]), ErrorCode::NONE);
    let before = partition(&image);
    assert_eq!(report_isr(&mut image, &[1, 2]), ErrorCode::NONE);
    let elected = partition(&fence(&image, 1));
    assert_eq!(elected.leader, 2);
    assert!(!elected.is_unclean_election(&before));
}

#[test]
fn only_a_stopped_broker_is_unregistered() {
    let mut image = cluster_with(&[1, 2]);
    let unregister = |image: &mut ClusterImage, broker_id| {
        let decision = unregister_broker(image, &UnregisterBrokerRequest { broker_id });
        *image = after(image, &decision);
        decision.reply.error_code
    };
    assert_eq!(unregister(&mut image, 9), ErrorCode::BROKER_ID_NOT_REGISTERED);
    assert_eq!(unregister(&mut image, 2), ErrorCode::INVALID_REQUEST);
    image = fence(&image, 2);
    assert_eq!(unregister(&mut image, 2), ErrorCode::NONE);
    assert!(image.broker(2).is_none());
    assert_eq!((partition(&image).replicas, partition(&image).isr), (vec![1, 2], vec![1]));
}

#[test]
fn a_cordoned_broker_keeps_its_replicas_but_is_assigned_no_others() {
    let image = cluster_with(&[1, 2]);
    let cordon = |broker_id: i32| BrokerRegistrationChangeRecord {
        broker_id,
        broker_epoch: image.broker(broker_id).expect("registered").epoch,
        cordoned_log_dirs: Some(vec![directory(broker_id)]),
        ..Default::default()
    };
    let (mut image, _) = image.apply(&[cordon(2).into(), cordon(3).into()]).expect("valid");
    assert!(create(&mut image, vec![manual("u", &[(0, &[1, 2])])]).contains("directories are cordoned"));
    assert_eq!(try_reassign(&mut image, Some(&[1, 3])), ErrorCode::INVALID_REPLICA_ASSIGNMENT);
    reassign(&mut image, &[1, 2, 4]);
}
