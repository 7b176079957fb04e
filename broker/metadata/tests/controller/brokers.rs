//! Changes of partitions when their broker registers or reports their data directories.

use millrace_metadata::controller::{
    Registration, ReplicaDirectory, assign_replicas_to_dirs, register_broker,
};
use millrace_metadata::image::NO_LEADER;

use super::common::registration;
use super::*;

#[test]
fn a_restart_begins_a_leader_epoch_if_records_may_be_missing() {
    let mut image = cluster(&[(1, None)]);
    create(&mut image, vec![topic("t", 2, 1)]);
    let empty = ConfigMap::new();
    let settings = ControllerSettings { node_id: 1, static_configs: &empty };
    let current = image.broker(1).expect("registered").epoch;
    for (previous_epoch, was_closed, leader_epoch) in [(current, true, 0), (current, false, 1), (-1, true, 1)]
    {
        let incarnation_id = Uuid([8; 16]);
        let restarted = Registration { incarnation_id, previous_epoch, was_closed, ..registration(1, None) };
        let decision = register_broker(&image, &restarted, &settings, 42);
        assert_eq!(decision.reply, 42);
        let (image, delta) = image.apply(&decision.records).expect("valid");
        let topic = image.topics.by_name("t").expect("exists");
        for partition in topic.partitions.values() {
            assert_eq!((partition.leader, partition.leader_epoch), (1, leader_epoch));
        }
        assert_eq!(delta.topics.len(), usize::try_from(leader_epoch).expect("small"));
        assert_eq!(image.broker(1).map(|broker| broker.epoch), Some(42));
    }
}

#[test]
fn a_replica_on_a_missing_disk_is_only_elected_if_unclean_elections_are_allowed() {
    replace_disk(cluster(&[(1, None), (2, None)]), &[]);
    let mut without_eligible_replicas = cluster(&[(1, None), (2, None)]);
    without_eligible_replicas.features.remove("eligible.leader.replicas.version");
    replace_disk(without_eligible_replicas, &[1]);
}

/// `isr` are the in-sync replicas of a partition whose only replica is missing.
fn replace_disk(mut image: ClusterImage, isr: &[i32]) {
    create(
        &mut image,
        vec![
            manual("alone", &[(0, &[1])]),
            manual("pair", &[(0, &[1, 2])]),
            CreatableTopic {
                configs: configured("", &[("unclean.leader.election.enable", Some("true"))]).configs,
                ..manual("unclean", &[(0, &[1])])
            },
        ],
    );
    let empty = ConfigMap::new();
    let settings = ControllerSettings { node_id: 1, static_configs: &empty };
    let new_disk = Registration { log_dirs: vec![Uuid([5; 16])], ..registration(1, None) };
    let offline = Registration { has_offline_dirs: true, ..new_disk.clone() };
    let state = |image: &ClusterImage, name: &str| {
        let partition = image.topics.by_name(name).expect("exists").partition(0).expect("exists").clone();
        (partition.leader, partition.isr)
    };
    let waiting = after(&image, &register_broker(&image, &offline, &settings, 50));
    assert_eq!(
        state(&waiting, "unclean"),
        (NO_LEADER, isr.to_vec()),
        "the offline disk may still contain the replica"
    );
    let image = after(&image, &register_broker(&image, &new_disk, &settings, 50));
    assert_eq!(state(&image, "alone"), (NO_LEADER, isr.to_vec()));
    assert_eq!(state(&image, "pair"), (2, vec![2]));
    assert_eq!(state(&image, "unclean"), (1, vec![1]));
    // The old disk is online again.
    let image = after(&image, &register_broker(&image, &registration(1, None), &settings, 60));
    assert_eq!(state(&image, "alone"), (1, vec![1]));
}

#[test]
fn a_broker_reports_the_directories_of_its_replicas() {
    let mut image = cluster(&[(1, None), (2, None)]);
    create(&mut image, vec![manual("pair", &[(0, &[2, 1])]), manual("alone", &[(0, &[1])])]);
    let gone =
        Registration { log_dirs: vec![Uuid([5; 16])], has_offline_dirs: true, ..registration(1, None) };
    let (empty, directory_id) = (ConfigMap::new(), Uuid([5; 16]));
    let settings = ControllerSettings { node_id: 1, static_configs: &empty };
    let image = after(&image, &register_broker(&image, &gone, &settings, 50));
    let replicas = ["pair", "alone"].map(|name| ReplicaDirectory {
        topic_id: image.topics.by_name(name).expect("exists").id,
        partition: 0,
        directory: directory_id,
    });
    let (image, _) = image.apply(&assign_replicas_to_dirs(&image, 1, &replicas)).expect("valid");
    let partition =
        |name: &str| image.topics.by_name(name).expect("exists").partition(0).expect("exists").clone();
    assert_eq!(*partition("pair").directories, [directory(2), directory_id]);
    assert_eq!(
        (partition("pair").leader, partition("pair").leader_epoch),
        (2, 0),
        "the leader is online and does not change"
    );
    assert_eq!((partition("alone").directories, partition("alone").leader), ([directory_id].into(), 1));
}
