//! Large partitions with transactions, and the offsets of all kinds of groups, move from Apache Kafka to Millrace and back.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup};
use millrace_tests::{Connection, MixedCluster, local_address, paths, until};

use super::groups::committed;

mod long;

const SETTINGS: &[&str] = &[
    "log.segment.bytes=1048576",
    "log.cleaner.backoff.ms=500",
    "offsets.topic.num.partitions=1",
    "offsets.topic.replication.factor=1",
    "transaction.state.log.num.partitions=1",
    "transaction.state.log.replication.factor=1",
    "transaction.state.log.min.isr=1",
    "group.initial.rebalance.delay.ms=0",
];
const KAFKA: i32 = 1;
const MILLRACE: i32 = 11;
const TOPICS: [&str; 3] = ["events", "table", "__consumer_offsets"];

/// A program of `tests/java` that prints a line after each step, and waits for the next line of input. Killed when dropped.
struct Client(Child);

impl Client {
    fn start(class: &str, arguments: &[&str], broker: SocketAddr) -> Self {
        Self(java(class, arguments, broker).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap())
    }

    #[track_caller]
    fn wait_for(&mut self, step: &str) {
        let mut line = String::new();
        BufReader::new(self.0.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line.trim(), step);
    }

    fn continue_to(&mut self, step: &str) {
        self.expect("", step);
    }

    #[track_caller]
    fn expect(&mut self, command: &str, reply: &str) {
        writeln!(self.0.stdin.as_mut().unwrap(), "{command}").unwrap();
        self.wait_for(reply);
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn java(class: &str, arguments: &[&str], broker: SocketAddr) -> Command {
    let libs = paths::kafka_libs().unwrap();
    let class_path = format!("{}:{}/*", paths::cache().join("java").display(), libs.display());
    let mut command = Command::new("java");
    command.args(["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", &class_path]);
    command.arg(class).args(arguments).arg(broker.to_string());
    command
}

/// The lines that Java's consumer prints. librdkafka must print the same.
fn read_committed(broker: SocketAddr) -> Vec<String> {
    let mut python = Command::new(paths::cache().join("venvs/confluent-kafka/bin/python"));
    python.arg(paths::repository().join("tests/python/clients/read_committed.py")).arg(broker.to_string());
    let [java, librdkafka] = [java("TransactionalClient", &["read"], broker), python].map(|mut command| {
        let output = command.output().unwrap();
        assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect::<Vec<_>>()
    });
    assert_same(&librdkafka, &java);
    java
}

#[track_caller]
fn assert_same(found: &[String], expected: &[String]) {
    assert_eq!(found.iter().zip(expected).find(|(found, expected)| found != expected), None);
    assert_eq!(found.len(), expected.len());
}

/// The last line of each key of the table.
fn last_values(lines: &[String]) -> BTreeMap<&str, &String> {
    let table = lines.iter().filter(|line| line.starts_with("table "));
    table.map(|line| (line.split(' ').nth(2).unwrap(), line)).collect()
}

/// `pending` is the stable offset of the group in the last transaction. Before that, its offset is 7.
fn check_offsets(broker: SocketAddr, pending: Result<i64, ErrorCode>) {
    let expected = [("streams", 1000), ("converted", 77), ("modern", 88), ("pending", pending.unwrap_or(7))];
    let found = expected.map(|(group, _)| (group, committed(&mut Connection::open(broker), group)));
    assert_eq!(found, expected.map(|(group, offset)| (group, vec![("events".to_owned(), offset)])));
    assert_eq!((stable_offset(broker, "streams"), stable_offset(broker, "pending")), (Ok(1000), pending));
}

fn stable_offset(broker: SocketAddr, group: &str) -> Result<i64, ErrorCode> {
    let group = OffsetFetchRequestGroup { group_id: group.to_owned(), topics: None, ..Default::default() };
    let request = OffsetFetchRequest { groups: vec![group], require_stable: true, ..Default::default() };
    let group = Connection::open(broker).request(&request, 8).groups.remove(0);
    let partition = &group.topics.first().ok_or(group.error_code)?.partitions[0];
    if partition.error_code.is_ok() { Ok(partition.committed_offset) } else { Err(partition.error_code) }
}

fn files(data: &Path, topic: &str, extensions: &[&str]) -> Vec<PathBuf> {
    let paths =
        std::fs::read_dir(data.join(format!("{topic}-0"))).unwrap().map(|entry| entry.unwrap().path());
    paths
        .filter(|path| extensions.iter().any(|kind| path.extension().is_some_and(|it| it == *kind)))
        .collect()
}
