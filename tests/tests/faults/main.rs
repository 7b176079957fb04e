//! Faults of real processes, networks and disks: random ones, and single ones with a known result.
//!
//! Logs of brokers and clients are in `target/tests-output/faults`, and the data as well if a test fails.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod brokers;
mod clients;
mod compose;
mod damage;
mod defaults;
mod disk;
mod dns;
mod duplicates;
mod full_disks;
mod handover;
mod history;
mod lookups;
mod migration;
mod network;
mod plan;
mod random;
mod replicas;
mod secured;
mod stale;
mod topics;

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::{Admin, Client as KafkaClient, ClientConfig};
use millrace_protocol::messages::metadata::MetadataResponse;
use millrace_tests::records::{FETCH_VERSION, fetch_request, values};
use millrace_tests::{Connection, metadata, until_within};
use tokio::runtime::Runtime;

use clients::{Client, Target};
use history::{Logs, violations};

const TOPIC: &str = "records";
const GROUP: &str = "readers";
const PARTITIONS: i32 = 6;

/// With default settings, a client waits up to a minute for a response, and a group 45 s for a member.
const RECOVERY_MAX: Duration = Duration::from_secs(150);

/// The pause between requests that wait for a condition, so that they do not load the brokers.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const SETTINGS: &[&str] = &[
    "min.insync.replicas=2",
    "offsets.topic.replication.factor=3",
    "offsets.topic.num.partitions=5",
    "log.segment.bytes=1048576",
];

/// Stops the producers, and compares what the clients have observed with the logs.
fn check_clients(mut clients: Vec<Client>, target: &Target) {
    clients.iter_mut().for_each(Client::finish_producing);
    clients.iter_mut().for_each(Client::wait_finished);
    let (broker, _) = target.bootstrap_servers.split_once(',').unwrap();
    let metadata = metadata(&mut Connection::open(broker.parse().unwrap()), Some(&target.topic));
    let partitions = 0..metadata.topics[0].partitions.len() as i32;
    let logs: Logs =
        partitions.map(|partition| (partition, read(&metadata, &target.topic, partition))).collect();
    let ends: BTreeMap<_, _> =
        logs.iter().map(|(partition, log)| (*partition, log.last_key_value().unwrap().0 + 1)).collect();
    let mut committed = BTreeMap::new();
    if !target.group.is_empty() {
        until_within(RECOVERY_MAX, "the group has consumed all records", || {
            clients.iter_mut().for_each(Client::assert_running);
            committed = committed_offsets(target);
            (committed == ends).then_some(())
        });
    }
    let clients: Vec<_> = clients.into_iter().map(Client::stop).collect();
    let found = violations(&logs, &committed, &clients);
    for violation in found.iter().take(20) {
        println!("{violation}");
    }
    assert!(found.is_empty(), "{} violations, see above", found.len());
    println!("{} records in order, each once", logs.values().map(BTreeMap::len).sum::<usize>());
}

/// Reads a partition from its leader.
fn read(metadata: &MetadataResponse, topic: &str, partition: i32) -> BTreeMap<i64, String> {
    let mut partitions = metadata.topics[0].partitions.iter();
    let leader = partitions.find(|each| each.partition_index == partition).unwrap().leader_id;
    let leader = metadata.brokers.iter().find(|broker| broker.node_id == leader).unwrap();
    let mut connection = Connection::open(format!("{}:{}", leader.host, leader.port).parse().unwrap());
    let mut log = BTreeMap::new();
    loop {
        let offset = log.last_key_value().map_or(0, |(last, _)| last + 1);
        let mut request = fetch_request(topic, offset, 1 << 20);
        request.topics[0].partitions[0].partition = partition;
        let response = connection.request(&request, FETCH_VERSION).responses.remove(0).partitions.remove(0);
        let records = values(&response);
        if records.is_empty() {
            return log;
        }
        log.extend(records.into_iter().map(|(at, value)| (at, String::from_utf8(value.to_vec()).unwrap())));
    }
}

fn committed_offsets(target: &Target) -> BTreeMap<i32, i64> {
    std::thread::sleep(POLL_INTERVAL);
    let offsets = Runtime::new().unwrap().block_on(async {
        let client = KafkaClient::new(ClientConfig::new(&target.bootstrap_servers)).unwrap();
        Admin::new(client).list_group_offsets(&target.group, None).await.unwrap()
    });
    offsets.into_iter().filter_map(|(at, offset)| Some((at.partition, offset.ok()??.offset))).collect()
}
