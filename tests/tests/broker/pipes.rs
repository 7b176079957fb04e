//! The consumers of the command line in pipes and on a full disk: no record is finished before it is written out.

use std::fs::File;
use std::io::Read as _;
use std::process::{Command, Stdio};

use bytes::Bytes;
use millrace_protocol::records::{BatchBuilder, BatchOptions, Header};
use millrace_tests::records::{PRODUCE_VERSION, batch, produce, produce_request};
use millrace_tests::{Millrace, paths, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// More than a pipe and the buffer of standard output hold.
const RECORDS: usize = 3000;

/// The commands that finish records of the topic `jobs` in the group `$G`.
const CONSUMERS: [&str; 4] = [
    "millrace consume jobs --queue $G",
    "millrace kafka-console-share-consumer --bootstrap-server $B --topic jobs --group $G",
    "millrace consume jobs --group $G",
    "millrace kafka-console-consumer --bootstrap-server $B --topic jobs --group $G",
];

/// How many of [`CONSUMERS`] read a queue.
const OF_QUEUES: usize = 2;

fn shell(broker: &Millrace, group: &str, script: &str) -> Command {
    let mut command = Command::new("bash");
    command.args(["-o", "pipefail", "-c", &script.replace("millrace ", "\"$M\" ")]);
    let address = broker.address.to_string();
    command.env("M", paths::millrace()).env("G", group).env("B", &address);
    command.env("MILLRACE_BOOTSTRAP_SERVER", address);
    command
}

fn run(broker: &Millrace, group: &str, script: &str) -> String {
    let output = shell(broker, group, script).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn job(number: usize) -> String {
    format!("{number:099}")
}

/// Calls `test` with each of the first `count` of [`CONSUMERS`] and a group of its own, which starts at the first of [`RECORDS`] jobs.
fn each_consumer(count: usize, test: impl Fn(&Millrace, &str, &str) + Sync) {
    let broker = Millrace::start(&[]);
    broker.create_topic("jobs", &[]);
    let jobs = Vec::from_iter((0..RECORDS).map(job));
    let records = batch(&Vec::from_iter(jobs.iter().map(String::as_bytes)));
    assert!(produce(&mut broker.connect(), "jobs", records).error_code.is_ok());
    std::thread::scope(|scope| {
        for (number, consumer) in CONSUMERS.into_iter().enumerate().take(count) {
            let (broker, test) = (&broker, &test);
            scope.spawn(move || {
                let (group, queue) =
                    (format!("group-{number}"), if number < OF_QUEUES { "--queue" } else { "" });
                run(
                    broker,
                    &group,
                    &format!("millrace groups reset $G {queue} --topic jobs --to earliest --yes"),
                );
                test(broker, &group, consumer);
            });
        }
    });
}

fn finished(broker: &Millrace, group: &str) -> usize {
    let described: Value =
        serde_json::from_str(&run(broker, group, "millrace groups describe $G -o json")).unwrap();
    RECORDS - described[0]["lag"].as_u64().unwrap() as usize
}

#[test]
fn a_pipe_without_a_reader_finishes_nothing() {
    each_consumer(CONSUMERS.len(), |broker, group, consumer| {
        let (_, writer) = std::io::pipe().unwrap();
        let output = shell(broker, group, consumer).stdout(writer).output().unwrap();
        assert_eq!((output.status.code(), finished(broker, group)), (Some(0), 0), "{consumer}");
        assert!(!String::from_utf8_lossy(&output.stderr).contains("count as consumed"), "{consumer}");
    });
}

#[test]
fn a_reader_that_leaves_finished_records_in_the_pipe_causes_a_warning() {
    each_consumer(CONSUMERS.len(), |broker, group, consumer| {
        // This one finishes only the jobs that are read.
        if consumer == CONSUMERS[0] {
            return;
        }
        let mut child =
            shell(broker, group, consumer).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut half = vec![0; RECORDS / 2 * job(0).len()];
        child.stdout.take().unwrap().read_exact(&mut half).unwrap();
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success() && finished(broker, group) > 0, "{consumer}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("count as consumed"), "{consumer}");
    });
}

#[test]
fn a_group_commits_only_the_records_that_the_reader_has_taken() {
    each_consumer(1, |broker, _, _| {
        let line_bytes = job(0).len() + 1;
        for (taken_bytes, signal) in
            [(0, None), (line_bytes * 7 + 50, None), (line_bytes * 9, Some(Signal::TERM))]
        {
            let group = format!("taken-{taken_bytes}");
            // All of these records fit into the pipe.
            run(broker, &group, "millrace groups reset $G --topic jobs --to -100 --yes");
            let mut command = shell(broker, &group, "exec millrace consume jobs --group $G --until-end");
            let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
            let mut pipe = child.stdout.take().unwrap();
            until("the records are in the pipe", || {
                (rustix::io::ioctl_fionread(&pipe).unwrap() == 100 * line_bytes as u64).then_some(())
            });
            pipe.read_exact(&mut vec![0; taken_bytes]).unwrap();
            match signal {
                Some(signal) => kill_process(Pid::from_child(&child), signal).unwrap(),
                None => drop(pipe),
            }
            assert_eq!(child.wait().unwrap().code(), Some(signal.map_or(0, |_| 143)));
            assert_eq!(finished(broker, &group), RECORDS - 100 + taken_bytes / line_bytes);
        }
    });
}

#[test]
fn a_slow_reader_gets_each_record_of_a_group_once() {
    each_consumer(1, |broker, _, _| {
        let script = "millrace groups reset $G --topic jobs --to -16 --yes >&2 &&
                      timeout 60 millrace consume jobs --group $G --until-end -X max.poll.interval.ms=5000 |
                      while read -r line; do echo $line; sleep 0.5; done";
        let expected: String = (RECORDS - 16..RECORDS).map(|number| job(number) + "\n").collect();
        assert_eq!((run(broker, "slow", script), finished(broker, "slow")), (expected, RECORDS));
    });
}

#[test]
fn an_output_that_cannot_be_written_is_an_error_and_finishes_nothing() {
    each_consumer(CONSUMERS.len(), |broker, group, consumer| {
        let (full, read_only) = (File::create("/dev/full").unwrap(), File::open("/dev/null").unwrap());
        for (file, reason) in [(full, "No space left on device"), (read_only, "Bad file descriptor")] {
            let script = format!("{consumer} --max-messages 3");
            let output = shell(broker, group, &script).stdout(file).output().unwrap();
            let error = String::from_utf8_lossy(&output.stderr);
            assert!(error.ends_with(&format!("error: standard output: {reason}\n")), "{consumer}: {error}");
            assert_eq!((output.status.code(), finished(broker, group)), (Some(1), 0), "{consumer}");
        }
    });
}

#[test]
fn a_signal_finishes_only_the_jobs_that_were_written() {
    each_consumer(OF_QUEUES, |broker, group, consumer| {
        let mut child =
            shell(broker, group, &format!("exec {consumer}")).stdout(Stdio::piped()).spawn().unwrap();
        let pipe = child.stdout.take().unwrap();
        until("a job is in the pipe", || (rustix::io::ioctl_fionread(&pipe).unwrap() > 0).then_some(()));
        kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
        assert_eq!(child.wait().unwrap().code(), Some(143), "{consumer}");
        let written = std::io::read_to_string(pipe).unwrap().matches('\n').count();
        assert!(finished(broker, group) <= written, "{consumer}");
    });
}

#[test]
fn a_consumer_ends_before_its_output_is_read() {
    each_consumer(CONSUMERS.len(), |broker, group, consumer| {
        let script = format!("exec {consumer} --max-messages 3");
        let mut child = shell(broker, group, &script).stdout(Stdio::piped()).spawn().unwrap();
        until("the command ends", || child.try_wait().unwrap());
        let output = child.wait_with_output().unwrap();
        let expected: String = (0..3).map(|number| job(number) + "\n").collect();
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{consumer}");
        assert_eq!((output.status.code(), finished(broker, group)), (Some(0), 3), "{consumer}");
    });
}

#[test]
fn a_pipe_copies_the_jobs_of_a_queue() {
    let broker = Millrace::start(&[]);
    for (topic, partitions) in [("jobs", 2), ("copy", 2), ("small", 1)] {
        broker.create_partitions(topic, partitions, &[("retention.ms", "-1")]);
    }
    let large = vec![1; 200_000];
    let payloads: [Option<&[u8]>; 7] = [
        None,
        Some(b""),
        Some(b"null"),
        Some(b"\xff\0\n"),
        Some("\u{feff}\r\n\u{2028}\"".as_bytes()),
        Some(br#"{"z": 1.0, "a": 2}"#),
        Some(&large),
    ];
    for partition in 0..2 {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        for (at, key) in payloads.into_iter().enumerate() {
            let value = payloads[(at + partition as usize) % payloads.len()];
            let header = Header {
                key: Bytes::copy_from_slice(key.unwrap_or(b"h")),
                value: value.map(Bytes::copy_from_slice),
            };
            builder.append([-1, 0, 1_700_000_000_000][at % 3], key, value, &[header]);
        }
        let request = produce_request("jobs", partition, -1, builder.build().ok());
        assert!(
            broker.connect().request(&request, PRODUCE_VERSION).responses[0].partition_responses[0]
                .error_code
                .is_ok()
        );
    }
    for topic in ["copy", "small"] {
        let script = "millrace groups reset $G --queue --topic jobs --to earliest --yes &&
                      millrace consume jobs --queue $G --until-end -o json | millrace produce $G --format json";
        run(&broker, topic, script);
    }
    let records = |topic: &str, ignored: &[&str]| {
        let lines = run(&broker, topic, "millrace consume $G --from-beginning --until-end -o json");
        let mut records = Vec::from_iter(lines.lines().map(|line| {
            let mut record: serde_json::Map<String, Value> = serde_json::from_str(line).unwrap();
            record.retain(|name, _| !ignored.contains(&&**name));
            Value::Object(record).to_string()
        }));
        records.sort();
        records
    };
    assert_eq!(records("copy", &[]).len(), 2 * payloads.len());
    assert!(records("copy", &["topic"]) == records("jobs", &["topic"]));
    let position = ["topic", "partition", "offset"];
    assert!(records("small", &position) == records("jobs", &position));
}
