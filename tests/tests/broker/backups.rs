//! `millrace backup`, `millrace cluster health` and the status page, with a broker that writes to a real store.

mod restoring;

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use millrace_protocol::records::crc32c;
use millrace_tests::{Millrace, ObjectStore, Process, http_get, local_address, paths, until};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::backup_writing::flip_bit;
use crate::terminal::{BAR, on_a_terminal};

const RESTORE: [&str; 2] = ["object.storage.restore.from=latest", "object.storage.backup.enable=false"];

/// A broker with a store, and commands that have the store's keys.
struct Node<'a> {
    broker: Millrace,
    store: &'a ObjectStore,
    page: SocketAddr,
    directory: TempDir,
}

impl<'a> Node<'a> {
    fn spawn(store: &'a ObjectStore, overrides: &[&str]) -> Self {
        let (directory, page) = (tempfile::tempdir().unwrap(), local_address());
        let (launcher, mut settings) = (store.launcher(), store.settings());
        settings.extend([format!("http.listen={page}"), "object.storage.upload.interval.ms=500".to_owned()]);
        let settings: Vec<_> = settings.iter().map(String::as_str).chain(overrides.iter().copied()).collect();
        let launcher: Vec<_> = launcher.iter().map(String::as_str).collect();
        let broker = Millrace::spawn_with(&launcher, local_address(), directory.path(), &settings);
        Self { broker, store, page, directory }
    }

    fn start(store: &'a ObjectStore, overrides: &[&str]) -> Self {
        let mut node = Self::spawn(store, overrides);
        node.broker.wait_ready();
        node
    }

    /// The exit status, standard output and standard error.
    fn run(&self, arguments: &str) -> (i32, String, String) {
        let mut command = Command::new(paths::millrace());
        command.args(arguments.split(' ')).args(["-b", &self.broker.address.to_string()]);
        let output = command.envs(&self.store.variables).current_dir(&self.directory).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
    }

    fn ok(&self, arguments: &str) -> String {
        let (status, out, err) = self.run(arguments);
        assert_eq!(status, 0, "{arguments}: {err}\n{}", self.broker.process.output());
        out
    }

    fn json(&self, arguments: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{arguments} -o json"))).unwrap()
    }

    fn fails(&self, arguments: &str, cause: &str) {
        let (status, out, err) = self.run(arguments);
        assert!(status == 1 && format!("{out}{err}").contains(cause), "{arguments}: {status}: {out}{err}");
    }

    /// Checks that the broker exits, and does not start empty.
    fn refuses_to_restore(&mut self, cause: &str) {
        let (status, output) = (self.broker.process.wait(), self.broker.process.output());
        assert!(status == Some(1) && output.contains("cannot restore the cluster"), "{output}");
        assert!(output.contains(cause), "{output}");
    }

    /// Writes records of 1,000 bytes to a partition of `orders`.
    fn produce(&self, partition: i32, count: usize) {
        let lines: Vec<_> = (0..count).map(|number| format!("{number:01000}\n")).collect();
        fs::write(self.directory.path().join("records"), lines.concat()).unwrap();
        self.ok(&format!("produce orders --partition {partition} --file records"));
    }

    /// All records, with their partitions, offsets and times.
    fn records(&self, topic: &str) -> Vec<String> {
        let out = self.ok(&format!("consume {topic} --from-beginning --until-end --format %p,%o,%T,%v\\n"));
        let mut records: Vec<_> = out.lines().map(str::to_owned).collect();
        records.sort();
        records
    }

    /// Waits for a complete restore point with all that was written until now, and returns its time.
    fn next_point(&self) -> i64 {
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
        until("there is a new restore point", || {
            let listed: Value = serde_json::from_str(&self.run("backup list -o json").1).ok()?;
            listed[0]["complete_point_ms"].as_i64().filter(|&time_ms| time_ms > now_ms)
        })
    }

    fn status(&self) -> Value {
        serde_json::from_str(&http_get(self.page, "/api/status").1).unwrap()
    }

    /// Waits until `cluster health` and the status page show a problem of the backup, which must affect no client.
    fn reports(&self, cause: &str) {
        until(&format!("the health has {cause}"), || self.ok("cluster health").contains(cause).then_some(()));
        until("the page has it", || self.status()["problems"].to_string().contains(cause).then_some(()));
        self.produce(0, 10);
    }

    fn shows_a_bar(&self, arguments: &str) {
        let variables = Vec::from_iter(self.store.variables.iter().map(|(name, value)| (&**name, &**value)));
        match on_a_terminal(&format!("{arguments} -b {}", self.broker.address), &variables) {
            Some(shown) => assert!(shown.contains(BAR) || shown.contains("% "), "{shown:?}"),
            None => drop(self.ok(arguments)),
        }
    }
}

/// The options with which a command reads the store without a cluster.
fn location(store: &ObjectStore) -> String {
    let endpoint = store.endpoint.iter().map(|endpoint| format!(" --endpoint {endpoint}"));
    format!("--url {}{}", store.url, endpoint.collect::<String>())
}

fn backs_up_and_restores(store: &ObjectStore) {
    let mut node = Node::start(store, &[]);
    node.ok("topics create orders --partitions 3");
    // These are several data objects.
    node.produce(0, 20_000);
    node.ok("consume orders --group billing --from-beginning --count 1500");
    let (early, time_ms) = (node.records("orders"), node.next_point());
    node.produce(0, 300);
    node.produce(2, 700);
    let all = node.records("orders");
    node.next_point();
    assert_eq!((early.len(), all.len()), (20_000, 21_000));
    assert!(node.json("cluster health")["backup_time"].is_string());
    until("the page has the backup", || {
        node.status()["backup"]["point_ms"].as_i64().filter(|&it| it >= time_ms)
    });

    let verified = node.json("backup verify");
    assert_eq!((&verified["complete"], &verified["errors"]), (&json!(true), &json!([])));
    let earlier = node.json(&format!("backup verify --at @{time_ms}"));
    assert_eq!(verified["records"].as_i64().unwrap() - earlier["records"].as_i64().unwrap(), 1000);
    node.shows_a_bar("backup verify");

    node.fails("backup restore orders", "a restore never replaces a topic");
    node.fails("backup restore ordres", "has a topic ordres");
    node.fails("backup restore orders --as old --lost", "has no records that orders has lost");
    node.fails("backup restore orders --as old --at 1d", "the oldest is from");
    let restore = format!("backup restore orders --as old --at @{time_ms} --offsets groups.csv");
    assert_eq!(node.ok(&format!("{restore} --dry-run")), "Would restore topic 'old' with 3 partitions.\n");
    assert_eq!(node.ok(&restore), "Restored topic 'old' with 3 partitions and 20000 offsets.\n");
    assert!(node.records("old") == early);
    let offsets = fs::read_to_string(node.directory.path().join("groups.csv")).unwrap();
    assert!(offsets.lines().any(|line| line == "billing,old,0,1500"), "{offsets}");

    node.ok("topics delete orders old --yes");
    node.next_point();
    let topics = node.json("backup list --topics");
    let deleted = topics.as_array().unwrap().iter().find(|it| it["topic"] == "orders").unwrap();
    assert!(deleted["offsets"] == 21_000 && deleted["deleted_ms"].is_i64(), "{topics}");
    node.shows_a_bar("backup restore orders");
    assert!(node.records("orders") == all);
    // A point leaves out a topic until the controller has noted the end of its restore.
    until("the topic is in the backup again", || {
        let topics = node.json("backup list --topics");
        topics
            .as_array()?
            .iter()
            .any(|it| it["topic"] == "orders" && it["deleted_ms"].is_null())
            .then_some(())
    });
    node.next_point();

    let name = node.json("backup list")[0]["backup"].clone();
    node.broker.process.kill();
    let listed = node.json(&format!("backup list {}", location(store)));
    assert_eq!((listed.as_array().unwrap().len(), &listed[0]["backup"]), (1, &name));
    assert!(node.ok(&format!("backup verify {}", location(store))).starts_with("Verified restore point"));

    let rehearsal = Node::start(store, &RESTORE);
    rehearsal.ok("cluster health --wait 60s");
    assert!(rehearsal.records("orders") == all);
    let unread = rehearsal.ok("consume orders --group billing --from-beginning --until-end --format %o\\n");
    assert_eq!(unread.lines().count(), 21_000 - 1500);
    assert_eq!(rehearsal.json(&format!("backup list {}", location(store))), listed);
    let (_, out, err) = rehearsal.run("backup list");
    assert!(format!("{out}{err}").contains(&format!("--url {}", store.url)), "{out}{err}");
}

/// The backup, the commands and a restore all name the cause.
fn is_refused(store: &ObjectStore, cause: &str) {
    let node = Node::start(store, &[]);
    node.reports(cause);
    for command in ["list", "verify"] {
        node.fails(&format!("backup {command} {}", location(store)), cause);
    }
    Node::spawn(store, &RESTORE).refuses_to_restore(cause);
}

fn works_with_a_server(mut store: ObjectStore, secret: &str) {
    backs_up_and_restores(&store);
    let right = store.variables.insert(secret.to_owned(), "d3Jvbmc=".to_owned()).unwrap();
    is_refused(&store, "access is denied; check the credentials");
    store.variables.insert(secret.to_owned(), right);
    store.url = store.url.replace("backups", "missing");
    is_refused(&store, "the bucket does not exist");
}

#[test]
fn a_directory() {
    let mut store = ObjectStore::directory();
    backs_up_and_restores(&store);
    store.url += "/missing";
    is_refused(&store, "missing does not exist; create or mount it");
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

#[test]
fn a_damaged_missing_or_newer_object_is_named() {
    let store = ObjectStore::directory();
    // The broker would otherwise find the changed bytes, and upload the object again.
    let mut node = Node::start(&store, &["object.storage.verify.bytes.per.second=0"]);
    node.produce(0, 3000);
    node.ok("topics create other");
    node.next_point();
    let files = files(Path::new(store.url.strip_prefix("file://").unwrap()));
    let largest = files.iter().max_by_key(|file| fs::metadata(file).map_or(0, |it| it.len())).unwrap();
    let (verify, intact) = (format!("backup verify {}", location(&store)), flip_bit(largest));
    let cause = format!("{}: the object is damaged", largest.display());
    node.fails(&verify, &format!("orders-0: file://{cause}"));
    node.fails(&verify, "a running cluster uploads them again");
    let mut restore = Command::new(paths::millrace());
    restore.args(["backup", "restore", "orders", "--as", "copy", "-b", &node.broker.address.to_string()]);
    let mut restore = Process::start(restore, &node.directory.path().join("restore.log"));
    until("the restore names the object", || restore.output().contains(&cause).then_some(()));
    // It does not hold up the restore of another topic.
    let mut other = Command::new(paths::millrace());
    other.args(["backup", "restore", "other", "--as", "second", "-b", &node.broker.address.to_string()]);
    assert_eq!(Process::start(other, &node.directory.path().join("other.log")).wait(), Some(0));
    assert_eq!(restore.exit_status(), None);
    fs::write(largest, &intact).unwrap();
    assert_eq!(restore.wait(), Some(0), "{}", restore.output());
    assert!(node.records("copy") == node.records("orders"));
    node.broker.process.kill();

    fs::remove_file(largest).unwrap();
    let cause = format!("{}: the object is missing from the backup", largest.display());
    node.fails(&verify, &cause);
    Node::spawn(&store, &RESTORE).refuses_to_restore(&cause);
    // A cluster whose restore stalls has no backup, which its metrics must show.
    let stalled = Node::start(&store, &[RESTORE[0], "object.storage.restore.allow.damaged=true"]);
    let metrics = until("the restore stalls", || {
        Some(http_get(stalled.page, "/metrics").1).filter(|it| it.contains("\nmillrace_restore_stalled 1\n"))
    });
    assert!(metrics.contains("\nmillrace_backup_point_age_seconds "), "{metrics}");
    stalled.ok("topics delete orders --yes");
    stalled.next_point();
    assert!(http_get(stalled.page, "/metrics").1.contains("\nmillrace_restore_stalled 0\n"));
    drop(stalled);

    // The location of an earlier restore has been emptied since.
    let emptied = tempfile::tempdir().unwrap();
    let url = format!("object.storage.restore.url=file://{}", emptied.path().display());
    Node::spawn(&store, &[RESTORE[0], &url]).refuses_to_restore("has no backup, but object.storage.url has");

    let root = files.iter().find(|file| file.ends_with("cluster")).unwrap();
    let newer = " cluster 2\n{}";
    fs::write(root, format!("millrace {:08x}{newer}", crc32c(newer.as_bytes()))).unwrap();
    let cause = "cluster: the object has format 2, but this version of Millrace reads only up to 1";
    node.fails(&verify, cause);
    node.fails(&format!("backup list {}", location(&store)), cause);
    Node::spawn(&store, &RESTORE).refuses_to_restore(cause);
}

#[test]
fn a_partition_that_has_lost_its_records_is_counted_as_diverged() {
    let store = ObjectStore::directory();
    let mut node = Node::start(&store, &[]);
    let has_count = |node: &Node<'_>, count: u32| {
        let line = format!("\nmillrace_backup_diverged_partitions_total {count}\n");
        http_get(node.page, "/metrics").1.contains(&line)
    };
    node.produce(0, 10);
    node.next_point();
    assert!(has_count(&node, 0));

    node.broker.process.kill();
    fs::remove_dir_all(node.broker.data.join("orders-0")).unwrap();
    node.broker.restart();
    until("the metric counts the partition", || has_count(&node, 1).then_some(()));
    node.ok("backup restore orders --as old --lost");
    assert_eq!(node.records("old").len(), 10);
}

/// No real store that the tests have lacks conditions, so this server confirms every request.
#[test]
fn a_store_that_ignores_conditions_gets_no_backup() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut store = ObjectStore::directory();
    store.url = "s3://backups/tests".to_owned();
    store.endpoint = Some(format!("http://{}", listener.local_addr().unwrap()));
    store.variables =
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|it| (it.into(), "test".into())).into();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let response =
                b"HTTP/1.1 200 OK\r\nETag: \"1\"\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
            let answered = stream.read_exact(&mut [0]).and_then(|()| stream.write_all(response));
            let _closed = answered.and_then(|()| stream.read_to_end(&mut Vec::new()));
        }
    });
    Node::start(&store, &[]).reports("the store ignores conditional writes (If-None-Match)");
}

#[test]
fn a_cluster_without_a_store_has_no_backup() {
    let broker = Millrace::start(&[]);
    let arguments = ["backup", "list", "-b", &broker.address.to_string()];
    let output = Command::new(paths::millrace()).args(arguments).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && error.contains("set object.storage.url"), "{error}");
}

mod long {
    use super::*;

    #[test]
    fn seaweedfs() {
        let Some(store) = ObjectStore::seaweedfs() else { return };
        works_with_a_server(store, "AWS_SECRET_ACCESS_KEY");
    }

    #[test]
    fn azurite() {
        let Some(store) = ObjectStore::azurite() else { return };
        works_with_a_server(store, "AZURE_STORAGE_ACCOUNT_KEY");
    }
}
