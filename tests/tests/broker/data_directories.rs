//! Start-up with missing, foreign or damaged data directories. A start that fails must not change anything on
//! disk.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use bytes::Bytes;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use millrace_protocol::records::{BatchBuilder, BatchOptions, Batches};
use millrace_tests::records::{batch, idempotent_batch, produce, read_all};
use millrace_tests::{Kafka, Millrace, Process, paths, until};

/// Modification time and contents of all files and directories below `dir`.
fn snapshot(dir: &Path) -> BTreeMap<PathBuf, (SystemTime, Option<Vec<u8>>)> {
    let mut found = BTreeMap::new();
    let mut directories = vec![dir.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).unwrap() {
            let path = entry.unwrap().path();
            let contents = path.is_file().then(|| fs::read(&path).unwrap());
            if contents.is_none() {
                directories.push(path.clone());
            }
            found.insert(path.clone(), (path.metadata().unwrap().modified().unwrap(), contents));
        }
        found.insert(directory.clone(), (directory.metadata().unwrap().modified().unwrap(), None));
    }
    found
}

/// Starts a broker that must exit with an error and leave `watched` unchanged. Returns its output.
fn refused(watched: &Path, arguments: &[&str]) -> String {
    let before = snapshot(watched);
    let scratch = tempfile::tempdir().unwrap();
    let mut command = Command::new(paths::millrace());
    command.args(["serve", "--override", "listeners=PLAINTEXT://127.0.0.1:0", "--override", "http.listen="]);
    command.args(arguments).current_dir(scratch.path());
    let mut process = Process::start(command, &scratch.path().join("log"));
    let code = process.wait();
    let output = process.output();
    assert!(code.is_some_and(|code| code != 0), "{arguments:?}: exit code {code:?}: {output}");
    let after = snapshot(watched);
    let differ = |path: &&PathBuf| before.get(*path) != after.get(*path);
    let changed: Vec<_> = before.keys().chain(after.keys()).filter(differ).collect();
    assert!(changed.is_empty(), "{arguments:?} changed {changed:?}: {output}");
    assert!(!scratch.path().join("millrace-data").exists(), "{arguments:?} created the default directory");
    output
}

/// A stopped broker with the log directories `a` and `b` and the topic `t`.
struct Stopped {
    scratch: tempfile::TempDir,
    broker: Millrace,
}

impl Stopped {
    fn new() -> Self {
        let scratch = tempfile::tempdir().unwrap();
        let dirs = dirs(scratch.path(), &["a", "b"]);
        let mut broker = Millrace::start(&[&dirs]);
        broker.create_partitions("t", 2, &[]);
        assert_eq!(produce(&mut broker.connect(), "t", batch(&[b"x"])).error_code, ErrorCode::NONE);
        assert_eq!(broker.process.terminate(), Some(0), "{}", broker.process.output());
        Self { scratch, broker }
    }

    fn path(&self) -> &Path {
        self.scratch.path()
    }
}

fn dirs(scratch: &Path, names: &[&str]) -> String {
    let paths: Vec<_> = names.iter().map(|name| scratch.join(name).display().to_string()).collect();
    format!("log.dirs={}", paths.join(","))
}

#[test]
fn failed_starts_change_nothing_on_disk() {
    let mut stopped = Stopped::new();
    let scratch = stopped.path().to_owned();
    let other = Stopped::new();
    let running = Millrace::start(&[]);
    fs::rename(other.path().join("b"), scratch.join("foreign")).unwrap();
    fs::create_dir(scratch.join("empty")).unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let own = dirs(&scratch, &["a", "b"]);
    let in_use = format!("{own},{}", running.data.display());
    let listeners = format!("listeners=PLAINTEXT://{address}");
    let http = format!("http.listen={address}");
    let cases: &[(&[&str], &[&str])] = &[
        (&[&own, "num.partitions=many"], &["num.partitions", "many"]),
        (&[&own, &listeners], &["cannot listen", &address]),
        (&[&listeners], &["cannot listen", &address]),
        (&[&own, &http], &["cannot listen", &address]),
        (&[&own, "node.id=7"], &["belongs to node 1, this is node 7"]),
        (&[&dirs(&scratch, &["a", "b", "foreign"])], &["foreign/meta.properties", "belongs to cluster"]),
        (&[&dirs(&scratch, &["a", "b", "empty"])], &["/empty: no meta.properties", "--format-new-log-dirs"]),
        (
            &[&dirs(&scratch, &["a", "b", "missing"])],
            &["/missing: no meta.properties", "--format-new-log-dirs"],
        ),
        (&[&dirs(&scratch, &["b", "a"])], &["/a: this directory has the metadata log", "metadata.log.dir"]),
        (&[&dirs(&scratch, &["b"])], &["/b: no metadata found", "metadata.log.dir"]),
        (&[&in_use], &["in use by another process"]),
    ];
    for (overrides, expected) in cases {
        let arguments: Vec<_> = overrides.iter().flat_map(|each| ["--override", *each]).collect();
        let output = refused(&scratch, &arguments);
        assert!(expected.iter().all(|part| output.contains(part)), "{overrides:?}: {output}");
    }
    let output = refused(&scratch, &["--override", &own, "--cluster-id", "MkU3OEVBNTcwNTJENDM2Qk"]);
    assert!(output.contains("this is MkU3OEVBNTcwNTJENDM2Qk"), "{output}");

    assert!(running.connect().is_ready(), "the broker whose directory was in use still works");
    // The next start works and has nothing to recover.
    assert!(["a", "b"].iter().all(|dir| scratch.join(dir).join(".kafka_cleanshutdown").exists()));
    stopped.broker.restart();
    assert_eq!(read_all(&mut stopped.broker.connect(), "t").len(), 1);
}

#[test]
fn damaged_or_duplicate_data_is_rejected_without_changes() {
    let stopped = Stopped::new();
    let own = dirs(stopped.path(), &["a", "b"]);
    let (a, b) = (stopped.path().join("a"), stopped.path().join("b"));

    let (from, to) =
        if a.join("t-0").exists() { (a.join("t-0"), b.join("t-0")) } else { (b.join("t-0"), a.join("t-0")) };
    fs::create_dir(&to).unwrap();
    for entry in fs::read_dir(&from).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
    let output = refused(stopped.path(), &["--override", &own]);
    assert!(output.contains("t-0: the partition is also in"), "{output}");
    fs::remove_dir_all(to).unwrap();

    // A metadata record of an unknown type.
    let log = a.join("__cluster_metadata-0/00000000000000000000.log");
    let mut records = fs::read(&log).unwrap();
    let last = Batches::new(Bytes::from(records.clone())).map(Result::unwrap).last().unwrap();
    let mut unknown = BatchBuilder::new(BatchOptions {
        base_offset: last.header.next_offset(),
        leader_epoch: 1,
        ..BatchOptions::default()
    });
    unknown.append(0, None, Some(&[1, 99, 0]), &[]);
    records.extend_from_slice(&unknown.build().unwrap());
    fs::write(&log, records).unwrap();
    let output = refused(stopped.path(), &["--override", &own]);
    assert!(output.contains("metadata record type 99 is not known"), "{output}");

    fs::write(&log, "").unwrap();
    let output = refused(stopped.path(), &["--override", &own]);
    assert!(output.contains("no metadata found"), "{output}");

    fs::write(b.join("meta.properties"), "version=1\nnode.id=one\n").unwrap();
    let output = refused(stopped.path(), &["--override", &own]);
    assert!(output.contains("no valid node.id"), "{output}");
}

#[test]
fn new_log_directories_need_a_flag_or_variable() {
    let mut stopped = Stopped::new();
    let scratch = stopped.path().to_owned();
    for (name, by_flag) in [("c", true), ("d", false)] {
        let overrides = dirs(&scratch, if by_flag { &["a", "b", "c"] } else { &["a", "b", "c", "d"] });
        let mut command = Command::new(paths::millrace());
        command.args([
            "serve",
            "--override",
            "listeners=PLAINTEXT://127.0.0.1:0",
            "--override",
            "http.listen=",
        ]);
        command.args(["--override", &overrides]).current_dir(&scratch);
        if by_flag {
            command.arg("--format-new-log-dirs");
        } else {
            command.env("KAFKA_FORMAT_NEW_LOG_DIRS", "true");
        }
        let mut process = Process::start(command, &scratch.join("log"));
        until("the broker has started", || {
            assert!(process.exit_status().is_none(), "{}", process.output());
            process.output().contains("listens on").then_some(())
        });
        assert_eq!(process.terminate(), Some(0));
        assert!(scratch.join(name).join("meta.properties").exists());
        fs::remove_file(scratch.join("log")).unwrap();
    }
    stopped.broker.restart();
}

#[test]
fn data_of_apache_kafka_is_rejected_without_changes() {
    let Some(kafka) = Kafka::start() else {
        paths::missing_tool("Kafka");
        return;
    };
    let mut connection = millrace_tests::Connection::open(kafka.address);
    let topic = CreatableTopic {
        name: "t".to_owned(),
        num_partitions: 1,
        replication_factor: 1,
        ..CreatableTopic::default()
    };
    let create = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    assert_eq!(connection.request(&create, 7).topics[0].error_code, ErrorCode::NONE);
    until("the record is written", || {
        produce(&mut connection, "t", idempotent_batch(1, 0, 0, 1)).error_code.is_ok().then_some(())
    });
    drop(connection);
    let stopped = kafka.stop();
    let data = stopped.path().join("data");
    assert!(data.join(".kafka_cleanshutdown").exists(), "Kafka was stopped cleanly");
    let output = refused(stopped.path(), &["--override", &format!("log.dirs={}", data.display())]);
    assert!(
        output.lines().count() == 1 && output.contains("MirrorMaker 2"),
        "one line says what to do: {output}"
    );
    // The directory is also rejected without Kafka's metadata log.
    fs::remove_dir_all(data.join("__cluster_metadata-0")).unwrap();
    let output = refused(stopped.path(), &["--override", &format!("log.dirs={}", data.display())]);
    assert!(output.contains("no metadata found") && output.contains("MirrorMaker 2"), "{output}");
}
