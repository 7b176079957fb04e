//! `millrace recover-quorum` on a controller that has missed changes.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use millrace_protocol::messages::init_producer_id::InitProducerIdRequest;
use millrace_tests::records::{idempotent_batch, produce, read_all};
use millrace_tests::{Cluster, Millrace, partition, paths, quorum, until};

use super::{run, wait_for_voters};

const CREATE_LATE: &str =
    "kafka-topics --bootstrap-server {brokers} --create --topic late --replica-assignment 4";

/// Writes 300 records to the topic `t` as a new idempotent producer.
fn write_as_new_producer(leader: &Millrace) {
    let mut connection = leader.connect();
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let producer = until("the broker has producer ids", || {
        Some(connection.request(&request, 4)).filter(|response| response.error_code.is_ok())
    });
    for sequence in [0, 100, 200] {
        let batch = idempotent_batch(producer.producer_id, producer.producer_epoch, sequence, 100);
        let response = produce(&mut connection, "t", batch);
        assert!(response.error_code.is_ok(), "{response:?}");
    }
}

/// Makes a stopped node the only controller, and starts it.
fn recover(node: &mut Millrace, id: i32) {
    let mut command = Command::new(paths::millrace());
    command.args(["recover-quorum", "--yes", "--override", &format!("node.id={id}"), "--data-dir"]);
    let output = command.arg(&node.data).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    node.restart();
}

/// Three controllers, of which the last is stopped, and broker 4 with the only replica of the topic `t`.
fn cluster_with_stopped_controller(overrides: &[&str]) -> Cluster {
    let mut cluster = Cluster::start(4, overrides);
    wait_for_voters(&cluster, &[1, 2, 3]);
    run(&cluster, "kafka-topics --bootstrap-server {brokers} --create --topic t --replica-assignment 4");
    until("the controller has the topic", || cluster.partition(3, "t"));
    assert_eq!(cluster.broker_mut(3).process.terminate(), Some(0));
    cluster
}

/// Waits until a node leads the topic `t`, and returns the leader epoch.
fn wait_until_leader(node: &Millrace, id: i32) -> i32 {
    let led = || partition(&mut node.connect(), "t").filter(|partition| partition.leader_id == id);
    until("the node leads the partition", led).leader_epoch
}

#[test]
fn producer_ids_and_epochs_that_the_controller_has_missed_are_not_used_again() {
    let mut cluster = cluster_with_stopped_controller(&[]);
    assert_eq!(cluster.broker_mut(4).process.terminate(), Some(0));
    cluster.broker_mut(4).restart();
    let leader_epoch = wait_until_leader(cluster.broker(4), 4);
    write_as_new_producer(cluster.broker(4));
    let lost = quorum(&mut cluster.broker(4).connect()).unwrap();
    assert!(lost.error_code.is_ok(), "{lost:?}");
    assert_eq!(cluster.broker_mut(4).process.terminate(), Some(0));
    [1, 2].into_iter().for_each(|id| cluster.broker_mut(id).process.kill());

    recover(cluster.broker_mut(3), 3);
    let recovered = quorum(&mut cluster.broker(3).connect()).unwrap();
    cluster.broker_mut(4).restart();
    assert!(wait_until_leader(cluster.broker(4), 4) > leader_epoch);
    write_as_new_producer(cluster.broker(4));
    assert_eq!(read_all(&mut cluster.broker(4).connect(), "t").len(), 600);
    // The epoch of a broker is the offset of its registration.
    assert!(recovered.high_watermark > lost.high_watermark && recovered.leader_epoch > lost.leader_epoch);
}

/// The names of the files in a directory.
fn names(dir: &Path) -> impl Iterator<Item = String> {
    std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap())
}

#[test]
fn a_broker_that_was_left_running_stops_and_keeps_the_logs_of_lost_topics() {
    let mut cluster = cluster_with_stopped_controller(&[]);
    run(&cluster, CREATE_LATE);
    until("the broker has the topic", || cluster.partition(4, "late"));
    [1, 2].into_iter().for_each(|id| cluster.broker_mut(id).process.kill());

    recover(cluster.broker_mut(3), 3);
    let broker = cluster.broker_mut(4);
    assert_eq!(broker.process.wait(), Some(1));
    assert!(broker.process.output().contains("while this node was running: start it again"));
    broker.restart();
    wait_until_leader(broker, 4);
    assert_eq!(
        names(&broker.data).filter(|name| name.starts_with("late-0.") && name.ends_with("-stray")).count(),
        1
    );
}

#[test]
fn the_only_controller_skips_the_producer_ids_after_its_backup() {
    let mut node = Millrace::start(&["node.id=1"]);
    node.create_topic("t", &[]);
    assert_eq!(node.process.terminate(), Some(0));
    let (log, backup) = (node.data.join("__cluster_metadata-0"), node.data.with_file_name("backup"));
    assert!(Command::new("cp").arg("-a").args([&log, &backup]).status().unwrap().success());
    node.restart();
    write_as_new_producer(&node);
    assert_eq!(node.process.terminate(), Some(0));
    std::fs::remove_dir_all(&log).unwrap();
    std::fs::rename(&backup, &log).unwrap();

    recover(&mut node, 1);
    wait_until_leader(&node, 1);
    write_as_new_producer(&node);
    assert_eq!(read_all(&mut node.connect(), "t").len(), 600);
}

/// Only root can give files to another user. For other users, the test checks that the owner stays the same.
#[test]
fn a_recovery_by_root_leaves_the_files_to_the_brokers_user() {
    let mut node = Millrace::start(&["node.id=1"]);
    assert_eq!(node.process.terminate(), Some(0));
    let log = node.data.join("__cluster_metadata-0");
    if rustix::process::geteuid().is_root() {
        assert!(Command::new("chown").args(["-R", "1000:1000"]).arg(&log).status().unwrap().success());
    }
    let mut command = Command::new(paths::millrace());
    command.args(["recover-quorum", "--yes", "--override", "node.id=1", "--data-dir"]);
    let output = command.arg(&node.data).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let owner = log.metadata().unwrap().uid();
    for name in names(&log) {
        assert_eq!(log.join(&name).metadata().unwrap().uid(), owner, "{name}");
    }
}

mod long {
    use millrace_tests::{DEADLINE, until_within};

    use super::*;

    /// A node cannot truncate its snapshot. It writes one at most every 30 seconds.
    #[test]
    fn a_broker_with_a_snapshot_of_the_lost_metadata_follows_the_recovered_controller() {
        let mut cluster =
            cluster_with_stopped_controller(&["metadata.log.max.record.bytes.between.snapshots=100"]);
        run(&cluster, CREATE_LATE);
        let dir = cluster.broker(4).data.join("__cluster_metadata-0");
        until_within(3 * DEADLINE, "a snapshot has the new topic", || {
            let snapshot = names(&dir).find(|name| name.ends_with(".checkpoint"))?;
            std::fs::read(dir.join(snapshot)).ok()?.windows(5).any(|name| name == b"\x05late").then_some(())
        });
        assert_eq!(cluster.broker_mut(4).process.terminate(), Some(0));
        [1, 2].into_iter().for_each(|id| cluster.broker_mut(id).process.kill());

        recover(cluster.broker_mut(3), 3);
        cluster.broker_mut(4).restart();
        wait_until_leader(cluster.broker(4), 4);
        assert!(cluster.partition(4, "late").is_none());
    }
}
