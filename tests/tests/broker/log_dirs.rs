//! `kafka-reassign-partitions` moves replicas between the data directories of a broker.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::Ordering;

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_log_dirs::DescribeLogDirsRequest;
use millrace_tests::records::{batch, produce, read_all};
use millrace_tests::{Cluster, paths, until};
use serde_json::json;

use super::administration::{run, while_producing};

/// The directories that broker 1 lists for `t-0`, with whether they have its future log.
fn places(cluster: &Cluster) -> Vec<(String, bool)> {
    let response = cluster.broker(1).connect().request(&DescribeLogDirsRequest { topics: None }, 4);
    let places = response.results.iter().flat_map(|dir| {
        let partitions =
            dir.topics.iter().filter(|topic| topic.name == "t").flat_map(|topic| &topic.partitions);
        partitions.map(|partition| (dir.log_dir.clone(), partition.is_future_key))
    });
    places.collect()
}

fn has_files(dir: &str) -> bool {
    let mut entries = Path::new(dir).read_dir().unwrap();
    entries.any(|entry| entry.unwrap().file_name().to_string_lossy().starts_with("t-0"))
}

mod long {
    use super::*;

    #[test]
    fn a_replica_moves_between_directories_while_it_is_used() {
        let root = tempfile::tempdir().unwrap();
        let dir = |name: &str| root.path().join(name).display().to_string();
        let (a, b) = (dir("a"), dir("b"));
        let mut cluster = Cluster::start(1, &[&format!("log.dirs={a},{b}")]);
        let plan = dir("plan.json");
        let command = |target: &str, action: &str| {
            let partition = json!({"topic": "t", "partition": 0, "replicas": [1], "log_dirs": [target]});
            std::fs::write(&plan, json!({"version": 1, "partitions": [partition]}).to_string()).unwrap();
            format!(
                "kafka-reassign-partitions --bootstrap-server {{brokers}} --reassignment-json-file {plan} {action}"
            )
        };
        cluster.create_topic(1, "t", 1, 1);
        let large = vec![7; 500_000];
        for _ in 0..4 {
            let produced = produce(&mut cluster.broker(1).connect(), "t", batch(&[&large]));
            assert_eq!(produced.error_code, ErrorCode::NONE);
        }
        assert_eq!(places(&cluster), [(a.clone(), false)]);
        let nowhere =
            command("/nowhere", "--execute").replace("{brokers}", &cluster.broker(1).address.to_string());
        let refused = Command::new(paths::millrace()).args(nowhere.split(' ')).output().unwrap();
        let error = String::from_utf8_lossy(&refused.stderr);
        assert!(refused.status.code() == Some(1) && error.contains("log directory is not found"), "{error}");

        // The limit keeps the move in progress until it is cancelled.
        let slowly = "--execute --replica-alter-log-dirs-throttle 1";
        let started = run(&cluster, &command(&b, slowly));
        assert!(started.contains(&format!(r#""log_dirs":["{a}"]"#)), "the file for a rollback: {started}");
        assert!(run(&cluster, &command(&b, "--verify")).contains("replica t-0-1 is still in progress"));
        until("the copy exists", || has_files(&b).then_some(()));
        run(&cluster, &command(&b, "--cancel"));
        until("the copy is deleted", || (!has_files(&b)).then_some(()));
        assert!(run(&cluster, &command(&b, "--verify")).contains("is not being moved"));

        run(&cluster, &command(&b, slowly));
        until("the copy exists", || has_files(&b).then_some(()));
        cluster.broker_mut(1).process.kill();
        cluster.broker_mut(1).restart();
        assert_eq!(places(&cluster), [(a.clone(), false), (b.clone(), true)]);
        let produced = while_producing(&cluster, "t", |count| {
            run(&cluster, &command(&b, "--execute --replica-alter-log-dirs-throttle 1000000000"));
            // That happens after the controller has recorded the new directory.
            until("the old directory is deleted", || (!has_files(&a)).then_some(()));
            let before = count.load(Ordering::Relaxed);
            until("records are written", || (count.load(Ordering::Relaxed) > before).then_some(()));
        });
        let verified = run(&cluster, &command(&b, "--verify"));
        assert!(
            verified.contains("replica t-0-1 completed successfully") && verified.contains("Clearing"),
            "{verified}"
        );
        let settings =
            run(&cluster, "kafka-configs --describe --entity-type brokers --bootstrap-server {brokers}");
        assert!(!settings.contains("replica.alter.log.dirs"), "{settings}");

        let records = read_all(&mut cluster.broker(1).connect(), "t");
        assert!(records.len() >= 4 + produced && records[..4].iter().all(|(_, value)| *value == large));
        cluster.broker_mut(1).process.kill();
        cluster.broker_mut(1).restart();
        assert_eq!(places(&cluster), [(b, false)]);
        assert!(read_all(&mut cluster.broker(1).connect(), "t") == records);
    }
}
