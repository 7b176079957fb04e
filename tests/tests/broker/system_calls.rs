//! System calls per batch, which cost most of a broker's CPU time. `broker/log/tests/costs` counts allocations.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use millrace_protocol::ErrorCode;
use millrace_tests::records::{batch, fetch, produce};
use millrace_tests::{Cluster, Millrace, Process, paths, until, wait_for_replicas};

const TOPIC: &str = "traced";
const JOURNAL: &str = "/millrace-journal-";
const BATCHES: usize = 300;

/// Runs `step` for each batch. Returns how often a broker makes each call on the topic's files, the journal and the
/// connections to `leader`, per step. `None` if it cannot be traced.
fn calls(broker: &Millrace, leader: &Millrace, mut step: impl FnMut(usize)) -> Option<String> {
    if Command::new("strace").arg("-V").output().is_err() {
        paths::missing_tool("strace");
        return None;
    }
    let directory = tempfile::tempdir().unwrap();
    let trace = directory.path().join("trace");
    let mut command = Command::new("strace");
    command.args(["-f", "-yy", "-s0", "-p", &broker.process.id().to_string(), "-o"]).arg(&trace);
    let mut strace = Process::start(command, &directory.path().join("output"));
    let is_attached = until("strace has attached or ended", || {
        if strace.exit_status().is_some() {
            Some(false)
        } else {
            strace.output().contains("attached").then_some(true)
        }
    });
    if !is_attached {
        paths::report_skipped("system-calls", &strace.output());
        return None;
    }
    for index in 0..BATCHES {
        step(index);
        // A faster partition would bypass the journal on some machines.
        std::thread::sleep(Duration::from_millis(5));
    }
    strace.terminate();

    let (files, sockets) = (format!("/{TOPIC}-0"), leader.address.to_string());
    let mut counts = BTreeMap::<&str, usize>::new();
    let trace = std::fs::read_to_string(trace).unwrap();
    for line in
        trace.lines().filter(|line| [&*files, JOURNAL, &sockets].iter().any(|part| line.contains(part)))
    {
        let name = line.split('(').next().and_then(|start| start.split_whitespace().last());
        *counts.entry(name.unwrap()).or_default() += 1;
    }
    // Rounding removes what happens only now and then, such as writes of the index.
    let per_step = counts.into_iter().map(|(name, count)| (name, (count + BATCHES / 2) / BATCHES));
    let listed: Vec<_> =
        per_step.filter(|(_, count)| *count > 0).map(|(name, count)| format!("{count} {name}")).collect();
    Some(listed.join(", "))
}

#[test]
fn a_batch_needs_few_system_calls() {
    let cluster = Cluster::start(3, &[]);
    cluster.create_topic(1, TOPIC, 1, 3);
    (1..=3).for_each(|id| wait_for_replicas(cluster.broker(id).address, TOPIC, &[1, 2, 3]));
    let leader_id = cluster.partition(1, TOPIC).unwrap().leader_id;
    let (leader, follower) = (cluster.broker(leader_id), cluster.broker(leader_id % 3 + 1));
    let (mut connection, records) = (leader.connect(), batch(&[&[7; 30_000]]));
    let mut append =
        |_| assert_eq!(produce(&mut connection, TOPIC, records.clone()).error_code, ErrorCode::NONE);
    append(0);

    let Some(as_leader) = calls(leader, leader, &mut append) else { return };
    // A request and its response for the producer and each follower. The followers' responses have three parts, and are corked.
    // A request of more than 16 KiB takes two reads. The journal reads the batch from its segment, and writes it again.
    assert_eq!(
        as_leader,
        "1 fdatasync, 1 preadv2, 2 pwritev, 4 recvfrom, 2 sendfile, 5 sendmsg, 4 setsockopt"
    );
    assert_eq!(
        calls(follower, leader, &mut append).unwrap(),
        "1 fdatasync, 1 preadv2, 2 pwritev, 1 recvfrom, 1 sendto"
    );
    let read =
        |offset| assert_eq!(fetch(&mut connection, TOPIC, offset as i64, 40_000).error_code, ErrorCode::NONE);
    let for_consumer = calls(leader, leader, read).unwrap();
    // One read finds the next offset, and two test whether older records are cached. Without `RWF_NOWAIT`, the first is repeated.
    let (reads, others): (Vec<_>, Vec<_>) = for_consumer.split(", ").partition(|call| call.contains("pread"));
    assert_eq!(others.join(", "), "1 recvfrom, 1 sendfile, 2 sendmsg, 2 setsockopt");
    let reads: usize =
        reads.iter().map(|call| call.split_once(' ').unwrap().0.parse::<usize>().unwrap()).sum();
    assert!(reads <= 4, "{for_consumer}");

    // A small response is read from the file, and sent in one call.
    let append_small =
        |_| assert_eq!(produce(&mut connection, TOPIC, batch(&[&[7; 15_000]])).error_code, ErrorCode::NONE);
    let as_leader = calls(leader, leader, append_small).unwrap();
    let (reads, others): (Vec<_>, Vec<_>) = as_leader.split(", ").partition(|call| call.contains("pread"));
    assert_eq!(others.join(", "), "1 fdatasync, 2 pwritev, 3 recvfrom, 3 sendmsg");
    assert!(reads.iter().all(|call| call.starts_with("3 ")), "{as_leader}");
}
