//! `millrace cluster rebalance`.

use std::collections::BTreeSet;

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest,
};
use millrace_tests::records::{batch, produce, read_all};
use millrace_tests::{Cluster, Process, until};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::administration::{run, while_producing};
use super::health::{command, json, ok, output, without_disk_warnings};
use super::replication::consume;

const RECORD_BYTES: usize = 512 << 10;
/// The records of a large partition: 19 MiB.
const RECORDS: usize = 38;

/// Creates a topic with these replicas for each partition.
fn create_topic(cluster: &Cluster, name: &str, partitions: &[&[i32]]) {
    let assignment = |(partition_index, replicas): (i32, &&[i32])| CreatableReplicaAssignment {
        partition_index,
        broker_ids: replicas.to_vec(),
    };
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: (0..).zip(partitions).map(assignment).collect(),
        ..Default::default()
    };
    let response = cluster
        .broker(1)
        .connect()
        .request(&CreateTopicsRequest { topics: vec![topic], ..Default::default() }, 7);
    assert!(response.topics[0].error_code.is_ok(), "{response:?}");
}

/// Writes 19 MiB to partition 0. All bytes of a record are its offset.
fn fill(cluster: &Cluster, topic: &str, leader: i32) {
    let mut connection = cluster.broker(leader).connect();
    for offset in 0..RECORDS {
        let records = batch(&[&vec![offset as u8; RECORD_BYTES]]);
        until("the leader takes the record", || {
            (produce(&mut connection, topic, records.clone()).error_code == ErrorCode::NONE).then_some(())
        });
    }
}

/// A field of all brokers.
fn of_brokers(described: &Value, field: &str) -> Vec<i64> {
    described["brokers"].as_array().unwrap().iter().map(|broker| broker[field].as_i64().unwrap()).collect()
}

fn mib(cluster: &Cluster) -> Vec<i64> {
    of_brokers(&json(cluster, "cluster"), "bytes").into_iter().map(|bytes| bytes >> 20).collect()
}

/// Whether any broker or topic has a setting that limits replication.
fn is_throttled(cluster: &Cluster) -> bool {
    ["brokers", "topics"].iter().any(|kind| {
        let describe =
            format!("kafka-configs --describe --entity-type {kind} --bootstrap-server {{brokers}}");
        run(cluster, &describe).contains("throttled")
    })
}

#[test]
fn sizes_are_balanced_within_a_limit_and_after_interruptions() {
    let cluster = Cluster::start(5, &[]);
    // All brokers have two partitions.
    let large = [(2, 2), (4, 3), (6, 4), (7, 4), (8, 5), (9, 5)];
    (0..10).for_each(|number| create_topic(&cluster, &format!("t{number}"), &[&[number / 2 + 1]]));
    large.iter().for_each(|(number, broker)| fill(&cluster, &format!("t{number}"), *broker));
    assert_eq!(mib(&cluster), [0, 19, 19, 38, 38]);
    let plan = ok(&cluster, "cluster rebalance --dry-run");
    assert!(
        plan.contains("0 B -> 19.0 MiB") && plan.ends_with("2 partitions to change, 19.0 MiB to copy\n"),
        "{plan}"
    );
    let (status, _, refused) = output(&cluster, "cluster rebalance");
    assert!(status == 2 && refused.contains("--yes"), "{refused}");
    let alter = "kafka-configs --bootstrap-server {brokers} --alter --topic t0";
    run(&cluster, &format!("{alter} --add-config leader.replication.throttled.replicas=*"));
    until("a permanent limit is not replaced", || {
        let (status, _, refused) = output(&cluster, "cluster rebalance --dry-run --throttle 10k");
        (status == 1 && refused.contains("permanent limit of topic 't0'")).then_some(())
    });
    run(&cluster, &format!("{alter} --delete-config leader.replication.throttled.replicas"));
    until("the permanent limit is removed", || (!is_throttled(&cluster)).then_some(()));
    assert_eq!(mib(&cluster), [0, 19, 19, 38, 38]);

    let directory = tempfile::tempdir().unwrap();
    let interrupt = |name: &str| {
        let slow = command(&cluster, "cluster rebalance --yes --throttle 10k");
        let mut slow = Process::start(slow, &directory.path().join(name));
        until("the command shows its progress", || {
            slow.output().contains("1 partition left, ").then_some(())
        });
        slow.signal(Signal::TERM);
        assert_eq!(slow.wait(), Some(143));
        assert!(slow.output().contains("`millrace cluster rebalance` continues"), "{}", slow.output());
        assert!(is_throttled(&cluster));
    };
    interrupt("canceled");
    // A moving partition is not under-replicated.
    let health = without_disk_warnings(&ok(&cluster, "cluster health --wait 30s"));
    assert!(health.ends_with(" 10 partitions, 1 moving\n"));
    let topics = json(&cluster, "topics list");
    let topics = topics.as_array().unwrap();
    assert!(
        topics.iter().all(|topic| topic["under_replicated"] == 0 && topic["replicas"] == 1),
        "{topics:?}"
    );
    assert_eq!(topics.iter().filter(|topic| topic["moving"] == 1).count(), 1);
    assert_eq!(json(&cluster, "cluster rebalance --cancel --yes"), json!({ "canceled": 1 }));
    until("the limit and the copy are removed", || {
        (!is_throttled(&cluster) && mib(&cluster)[0] == 0).then_some(())
    });

    interrupt("continued");
    let continued = json(&cluster, "cluster rebalance --yes --throttle 1g");
    assert_eq!((&continued["in_progress"], &continued["moves"]), (&json!(1), &json!([])));
    until("the sizes are balanced, and the limit is removed", || {
        let mut sizes = mib(&cluster);
        sizes.sort_unstable();
        (sizes == [19, 19, 19, 19, 38] && !is_throttled(&cluster)).then_some(())
    });
    assert_eq!(of_brokers(&json(&cluster, "cluster"), "replicas"), [2; 5]);
    assert!(ok(&cluster, "cluster rebalance").ends_with("the brokers are balanced\n"));
    for (number, _) in large {
        let topic = format!("t{number}");
        let leader = cluster.partition(1, &topic).unwrap().leader_id;
        let records = read_all(&mut cluster.broker(leader).connect(), &topic);
        assert_eq!(records.len(), RECORDS);
        assert!(records.iter().all(|(offset, value)| *value == vec![*offset as u8; RECORD_BYTES]));
    }
}

#[test]
fn new_brokers_get_replicas_and_leaders_in_their_racks_under_load() {
    let mut cluster = Cluster::start_with(4, |id| vec![format!("broker.rack={}", id % 2)]);
    // More partitions than move at the same time.
    create_topic(&cluster, "wide", &[&[1, 2][..]; 119]);
    // Both replicas are in the same rack.
    create_topic(&cluster, "busy", &[&[1, 3]]);
    let sent = while_producing(&cluster, "busy", |_| {
        let moved = ok(&cluster, "cluster rebalance --yes");
        assert!(moved.ends_with("all partitions have moved\n"), "{moved}");
    });
    until("all brokers have the same number of replicas and leaders", || {
        let described = json(&cluster, "cluster");
        let is_even = |leaders: &i64| (29..=31).contains(leaders);
        (of_brokers(&described, "replicas") == [60; 4]
            && of_brokers(&described, "leaders").iter().all(is_even))
        .then_some(())
    });
    for partition in [cluster.partitions(1, "wide"), cluster.partitions(1, "busy")].concat() {
        let racks: BTreeSet<_> = partition.replica_nodes.iter().map(|id| id % 2).collect();
        assert_eq!((partition.replica_nodes.len(), racks.len()), (2, 2), "{partition:?}");
    }
    let leader = cluster.partition(1, "busy").unwrap().leader_id;
    assert!(consume(&cluster, leader, "busy").into_iter().eq(0..sent));

    assert_eq!(cluster.broker_mut(4).process.terminate(), Some(0));
    let (status, _, refused) = output(&cluster, "cluster rebalance --yes");
    assert!(status == 1 && refused.contains("broker 4"), "{refused}");
}

#[test]
fn a_slow_drain_to_as_many_brokers_as_replicas_can_be_canceled_and_completed() {
    let cluster = Cluster::start(4, &[]);
    create_topic(&cluster, "t", &[&[1, 2, 4]]);
    fill(&cluster, "t", 1);
    let alter = "kafka-configs --bootstrap-server {brokers} --alter";
    let limit = |rate: u32| {
        run(&cluster, &format!("{alter} --broker 3 --add-config follower.replication.throttled.rate={rate}"))
    };
    limit(10_000);
    run(&cluster, &format!("{alter} --topic t --add-config follower.replication.throttled.replicas=*"));
    let directory = tempfile::tempdir().unwrap();
    let drain = |name: &str| {
        let process = Process::start(command(&cluster, "cluster drain 4"), &directory.path().join(name));
        until("the partition moves", || (json(&cluster, "topics list")[0]["moving"] == 1).then_some(()));
        process
    };
    let mut canceled = drain("canceled");
    assert_eq!(json(&cluster, "cluster drain 4 --cancel")["canceled"], 1);
    assert_eq!(canceled.wait(), Some(1));
    assert!(canceled.output().contains("another client has canceled the moves"), "{}", canceled.output());
    assert_eq!(cluster.partition(1, "t").unwrap().replica_nodes, [1, 2, 4]);

    let mut completed = drain("completed");
    limit(1_000_000_000);
    assert_eq!(completed.wait(), Some(0), "{}", completed.output());
    until("the partition has moved", || {
        (cluster.partition(1, "t")?.replica_nodes == [1, 2, 3]).then_some(())
    });
}
