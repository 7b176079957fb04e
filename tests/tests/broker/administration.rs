//! Partitions move between brokers, with Kafka's tools and with `millrace cluster drain`.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

use millrace_client::{Admin, Client, ClientConfig, TopicScope};
use millrace_tests::{Cluster, DEADLINE, local_address, metric, paths, until};
use tokio::runtime::Runtime;

use super::replication::{consume, produce, producer};

/// Runs `action` while a producer sends numbers to `topic`. Passes and returns how many it has sent.
pub(super) fn while_producing(cluster: &Cluster, topic: &str, action: impl FnOnce(&AtomicUsize)) -> usize {
    let runtime = Runtime::new().unwrap();
    let producer = runtime.block_on(producer(cluster));
    let (sent, is_done) = (AtomicUsize::new(0), AtomicBool::new(false));
    // Ends also if the test fails.
    let end = Instant::now() + 3 * DEADLINE;
    let numbers = (0..).take_while(|number| {
        sent.store(*number, Ordering::Relaxed);
        !is_done.load(Ordering::Relaxed) && Instant::now() < end
    });
    std::thread::scope(|scope| {
        scope.spawn(|| runtime.block_on(produce(&producer, topic, numbers)));
        until("the producer sends records", || (sent.load(Ordering::Relaxed) > 10_000).then_some(()));
        action(&sent);
        is_done.store(true, Ordering::Relaxed);
    });
    sent.into_inner()
}

/// Runs `millrace` with arguments separated by spaces. `{brokers}` is the address of each broker.
pub(super) fn run(cluster: &Cluster, arguments: &str) -> String {
    let brokers: Vec<_> = cluster.brokers.iter().map(|broker| broker.address.to_string()).collect();
    let words = arguments.split(' ').map(|word| word.replace("{brokers}", &brokers.join(",")));
    let output = Command::new(paths::millrace()).args(words).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{arguments}: {text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

/// What `millrace cluster` prints, with the address of one broker.
fn describe(cluster: &Cluster, through: i32) -> String {
    run(cluster, &format!("cluster --bootstrap-server {}", cluster.broker(through).address))
}

fn has_log(cluster: &Cluster, broker: i32, partition: &str) -> bool {
    cluster.broker(broker).data.join(partition).exists()
}

#[test]
fn a_partition_moves_under_load() {
    let cluster = Cluster::start(3, &[]);
    cluster.create_topic(1, "t", 1, 2);
    let replicas = cluster.partition(1, "t").unwrap().replica_nodes;
    let (from, stays) = (replicas[0], replicas[1]);
    let to = (1..=3).find(|id| !replicas.contains(id)).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("moves.json");
    let partition = format!(r#"{{"topic": "t", "partition": 0, "replicas": [{to}, {stays}]}}"#);
    std::fs::write(&file, format!(r#"{{"version": 1, "partitions": [{partition}]}}"#)).unwrap();
    let reassign = |options: &str| {
        let tool = "kafka-reassign-partitions --bootstrap-server {brokers} --reassignment-json-file";
        run(&cluster, &format!("{tool} {} {options}", file.display()))
    };

    let sent = while_producing(&cluster, "t", |sent| {
        let started = reassign("--execute --throttle 1000");
        assert!(started.contains("Successfully started partition reassignment for t-0"), "{started}");
        let log = cluster.broker(to).data.join("t-0/00000000000000000000.log");
        until("the new replica has some records", || {
            std::fs::metadata(&log).is_ok_and(|log| log.len() > 0).then_some(())
        });
        let copied_at = sent.load(Ordering::Relaxed);
        until("the producer sends more", || {
            (sent.load(Ordering::Relaxed) > copied_at + 20_000).then_some(())
        });
        assert!(reassign("--verify").contains("Reassignment of partition t-0 is still in progress."));
        assert!(describe(&cluster, 1).contains("1, 1 moving\n"), "{}", describe(&cluster, 1));
        let changed = reassign("--execute --additional --throttle 1000000000");
        assert!(changed.contains("The inter-broker throttle limit was set to 1000000000 B/s"), "{changed}");
        until("the partition has moved", || {
            reassign("--verify").contains("Reassignment of partition t-0 is completed.").then_some(())
        });
        let moved_at = sent.load(Ordering::Relaxed);
        until("the producer continues", || (sent.load(Ordering::Relaxed) > moved_at + 1_000).then_some(()));
    });
    let partition = cluster.partition(1, "t").unwrap();
    assert_eq!((partition.leader_id, partition.replica_nodes), (to, vec![to, stays]));
    assert!(consume(&cluster, to, "t").into_iter().eq(0..sent));
    until("the old log is deleted", || (!has_log(&cluster, from, "t-0")).then_some(()));
    assert!(has_log(&cluster, to, "t-0") && has_log(&cluster, stays, "t-0"));
}

#[test]
fn a_partition_without_replicas_is_reported_until_an_unclean_election() {
    let http = [(); 3].map(|()| local_address());
    let mut cluster = Cluster::start_with(3, |id| vec![format!("http.listen={}", http[id - 1])]);
    cluster.create_topic(1, "t", 1, 2);
    let replicas = cluster.partition(1, "t").unwrap().replica_nodes;
    let (leader, other) = (replicas[0], replicas[1]);
    cluster.broker_mut(other).process.kill();
    until("the other replica is not in sync", || {
        (cluster.partition(leader, "t")?.isr_nodes == [leader]).then_some(())
    });
    let described = describe(&cluster, leader);
    assert!(described.contains("1, 1 under-replicated\n"), "{described}");
    cluster.broker_mut(leader).process.kill();
    cluster.broker_mut(other).restart();
    until("the partition has no leader", || (cluster.partition(other, "t")?.leader_id < 0).then_some(()));
    let described = describe(&cluster, other);
    assert!(described.contains("1, 1 offline\n"), "{described}");
    // Only the active controller counts.
    let running = http.iter().zip(1..).filter(|(_, id)| *id != leader).map(|(address, _)| *address);
    let sum = |series| running.clone().filter_map(|address| metric(address, series)).sum::<f64>();
    let (offline, unclean) = (
        "kafka_controller_kafkacontroller_offlinepartitionscount",
        "kafka_controller_controllerstats_uncleanleaderelections_total",
    );
    until("the partition is counted as offline", || (sum(offline) == 1.0).then_some(()));
    assert_eq!(sum(unclean), 0.0);
    let tool = "kafka-leader-election --election-type unclean --topic t --partition 0 --bootstrap-server";
    let elected = run(&cluster, &format!("{tool} {}", cluster.broker(other).address));
    assert!(elected.contains("Successfully completed leader election (UNCLEAN)"), "{elected}");
    until("the election is counted", || (sum(unclean) == 1.0 && sum(offline) == 0.0).then_some(()));
}

/// The brokers with a replica of any partition.
fn brokers_with_replicas(cluster: &Cluster) -> BTreeSet<i32> {
    let config = ClientConfig::new(&cluster.broker(1).address.to_string());
    let admin = Admin::new(Client::new(config).unwrap());
    let metadata = Runtime::new().unwrap().block_on(admin.client().metadata(TopicScope::All)).unwrap();
    let partitions = metadata.topics.values().flat_map(|topic| &topic.partitions);
    partitions.flat_map(|partition| partition.replicas.clone()).collect()
}

#[test]
fn a_broker_is_emptied_and_removed() {
    let mut cluster = Cluster::start(3, &[]);
    for topic in ["a", "b"] {
        cluster.create_topic(1, topic, 6, 2);
    }
    assert_eq!(brokers_with_replicas(&cluster), [1, 2, 3].into());
    let drained = run(&cluster, "cluster drain 3 --bootstrap-server {brokers}");
    assert!(drained.starts_with("broker 3 has no replicas; "), "{drained}");
    until("the first broker lists no replicas on the third", || {
        (brokers_with_replicas(&cluster) == [1, 2].into()).then_some(())
    });
    until("the broker deletes its logs", || {
        let mut files =
            std::fs::read_dir(&cluster.broker(3).data).unwrap().map(|entry| entry.unwrap().path());
        let is_partition = |path: &Path| {
            path.join("partition.metadata").exists() && !path.to_string_lossy().ends_with("-delete")
        };
        (!files.any(|path| is_partition(&path))).then_some(())
    });

    assert_eq!(cluster.broker_mut(3).process.terminate(), Some(0));
    let tool = "kafka-cluster list-endpoints --include-fenced-brokers --bootstrap-server {brokers}";
    until("the broker is fenced and can be unregistered", || {
        let endpoints = run(&cluster, tool);
        endpoints.lines().any(|line| line.starts_with('3') && line.contains(" fenced")).then_some(())
    });
    run(&cluster, "kafka-cluster unregister --id 3 --bootstrap-server {brokers}");
    assert!(!run(&cluster, tool).lines().any(|line| line.starts_with('3')));
}

#[test]
fn a_restarted_broker_leads_its_partitions_again() {
    let mut cluster = Cluster::start(3, &["leader.imbalance.check.interval.seconds=1"]);
    // Each broker leads one of the partitions.
    cluster.create_topic(1, "t", 3, 3);
    let index = cluster.partitions(1, "t").iter().position(|partition| partition.leader_id == 3).unwrap();
    cluster.broker_mut(3).process.kill();
    let leader = |cluster: &Cluster| Some(cluster.partitions(1, "t").get(index)?.leader_id);
    until("another broker leads the partition", || leader(&cluster).filter(|id| [1, 2].contains(id)));
    cluster.broker_mut(3).restart();
    until("the broker leads again", || leader(&cluster).filter(|id| *id == 3));
}
