//! What the reading commands and `millrace cluster health` show while brokers are stopped or hang.

use std::process::Command;
use std::time::{Duration, Instant};

use millrace_tests::{Cluster, Process, local_address, paths, until, wait_for_replicas};
use rustix::process::Signal;
use serde_json::{Value, json};

/// A command that waits for a broker that is down takes 20 seconds at least.
const WITHOUT_WAITING: Duration = Duration::from_secs(15);
const SETTINGS: &[&str] = &["min.insync.replicas=2", "offsets.topic.replication.factor=3"];
const GROUPS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// `millrace` with arguments separated by spaces, and with all brokers as bootstrap servers.
pub(super) fn command(cluster: &Cluster, arguments: &str) -> Command {
    let brokers: Vec<_> = cluster.brokers.iter().map(|broker| broker.address.to_string()).collect();
    let mut command = Command::new(paths::millrace());
    command.args(arguments.split(' ')).args(["-b", &brokers.join(",")]);
    command
}

/// The exit status, standard output and standard error.
pub(super) fn output(cluster: &Cluster, arguments: &str) -> (i32, String, String) {
    let output = command(cluster, arguments).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

/// The standard output of a command that succeeds.
pub(super) fn ok(cluster: &Cluster, arguments: &str) -> String {
    let (status, out, err) = output(cluster, arguments);
    assert_eq!(status, 0, "{arguments}: {out}{err}");
    out
}

pub(super) fn json(cluster: &Cluster, arguments: &str) -> Value {
    serde_json::from_str(&ok(cluster, &format!("{arguments} -o json"))).unwrap()
}

/// The brokers use this machine's disk, which may be almost full.
fn is_about_this_machine(problem: &str) -> bool {
    let disk = rustix::fs::statvfs(std::env::temp_dir()).unwrap();
    disk.f_bavail < disk.f_blocks / 10 && problem.contains("disk almost full")
}

/// The output of `cluster health` without the warnings about this machine's disk.
pub(super) fn without_disk_warnings(health: &str) -> String {
    health.split_inclusive('\n').filter(|line| !is_about_this_machine(line)).collect()
}

/// Three brokers with the topic `orders`, of which each leads one partition, and with groups that have read all records.
fn cluster_with_groups() -> Cluster {
    let cluster = Cluster::start(3, SETTINGS);
    cluster.create_topic(1, "orders", 3, 3);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("records");
    std::fs::write(&file, "record\n".repeat(10)).unwrap();
    for partition in 0..3 {
        ok(&cluster, &format!("produce orders --partition {partition} --file {}", file.display()));
    }
    for group in GROUPS {
        let reset = "kafka-consumer-groups --reset-offsets --to-latest --topic orders --execute --group";
        super::administration::run(&cluster, &format!("{reset} {group} --bootstrap-server {{brokers}}"));
    }
    ok(&cluster, "cluster health --wait 30s");
    cluster
}

/// Checks all reading commands while only `survivor` works, and the metadata still lists the others as running.
fn check_what_is_known(cluster: &Cluster, survivor: i32) {
    let read = |arguments: &str| {
        let started = Instant::now();
        let (status, out, err) = output(cluster, arguments);
        println!("$ millrace {arguments}: status {status} after {:?}\n{out}{err}", started.elapsed());
        assert!(started.elapsed() < WITHOUT_WAITING && err.contains(" does not respond"));
        (status, out)
    };
    let read_json =
        |arguments: &str| serde_json::from_str::<Value>(&read(&format!("{arguments} -o json")).1).unwrap();
    let checks: [&(dyn Fn() + Sync); 9] = [
        &|| {
            let (status, topics) = read("topics list --all --long");
            let rows: Vec<Vec<&str>> = topics.lines().map(|line| line.split_whitespace().collect()).collect();
            assert_eq!(
                (status, &rows[1][..]),
                (0, &["orders", "3", "3", "?", "?", "3", "unknown", "?", "?"][..])
            );
            assert_eq!(rows[2][0], "__consumer_offsets");
        },
        &|| {
            let topic = &read_json("topics list --long")[0];
            assert_eq!(topic["unknown"], 3);
            for field in ["under_replicated", "offline", "records", "bytes"] {
                assert_eq!(topic.get(field), Some(&Value::Null), "{field}");
            }
        },
        &|| {
            let (status, topic) = read("topics describe orders");
            assert!(status == 0 && topic.contains("records     at least 10\n"));
            assert!(topic.contains("last write  unknown\ngroups      unknown\n"));
            assert_eq!(topic.lines().filter(|line| line.ends_with("  unknown")).count(), 2 + 3);
        },
        &|| {
            let offsets = read_json("offsets orders --newest");
            let known = |row: &&Value| row["end"] == 10 && row["newest"]["offset"].is_number();
            let unknown = |row: &&Value| row["end"].is_null() && row["newest"]["unknown"] == true;
            let rows = offsets.as_array().unwrap();
            assert_eq!((rows.iter().filter(known).count(), rows.iter().filter(unknown).count()), (1, 2));
        },
        &|| {
            let (status, groups) = read("groups list");
            assert!(status == 1 && groups.lines().skip(1).all(|line| line.contains(" unknown ")));
        },
        &|| {
            let groups = read_json(&format!("groups describe {}", GROUPS.join(" ")));
            let groups = groups.as_array().unwrap();
            assert!(
                groups.len() == GROUPS.len()
                    && groups.iter().all(|group| group.get("lag") == Some(&Value::Null))
            );
        },
        &|| {
            let described = read_json("cluster");
            for broker in described["brokers"].as_array().unwrap() {
                assert_eq!(broker["state"], if broker["id"] == survivor { "running" } else { "unreachable" });
            }
            let first = &described["affected_partitions"][0];
            assert_eq!((&first["topic"], &first["state"]), (&json!("orders"), &json!("unknown")));
        },
        &|| {
            let (status, directories) = read("cluster log-dirs");
            assert_eq!((status, directories.lines().count()), (1, 2));
        },
        &|| {
            let (status, health) = until("the broker misses the controller", || {
                let (status, health, _) = output(cluster, "cluster health");
                assert!(status == 1 || status == 4, "{health}");
                (status == 4).then_some((status, health))
            });
            println!("status {status}: {health}");
            assert!(health.starts_with("unavailable: 1 of 3 brokers running, "));
            assert!(
                health.contains("no controller is active")
                    && health.contains("in an unknown state: orders, __")
            );
        },
    ];
    std::thread::scope(|scope| checks.into_iter().for_each(|check| drop(scope.spawn(check))));
}

/// The active controller and another broker, so that no controller can notice their absence; and the third broker.
fn majority(cluster: &Cluster) -> ([i32; 2], i32) {
    let controller = until("a controller is active", || cluster.controller(1));
    ([controller, controller % 3 + 1], (controller + 1) % 3 + 1)
}

#[test]
fn commands_show_what_is_known_while_two_of_three_brokers_hang_or_are_stopped() {
    let mut cluster = cluster_with_groups();
    let (lost, survivor) = majority(&cluster);
    lost.iter().for_each(|id| cluster.broker(*id).process.signal(Signal::STOP));
    check_what_is_known(&cluster, survivor);
    lost.iter().for_each(|id| cluster.broker_mut(*id).process.kill());
    check_what_is_known(&cluster, survivor);

    let directory = tempfile::tempdir().unwrap();
    let change =
        command(&cluster, "config set topic orders retention.ms=30d -X default.api.timeout.ms=120000");
    let mut change = Process::start(change, &directory.path().join("log"));
    until("the change says why it waits", || {
        change.output().contains("no controller is active").then_some(())
    });

    lost.iter().for_each(|id| cluster.broker_mut(*id).respawn());
    until("the change ends", || change.exit_status());
    assert_eq!(ok(&cluster, "config get topic orders retention.ms"), "2592000000\n", "{}", change.output());
    assert!(ok(&cluster, "cluster health --wait 60s").starts_with("healthy: 3 of 3 brokers running, "));
    until("the lag is known again", || {
        let (status, groups, _) = output(&cluster, "groups list -o json");
        let groups: Value = (status == 0).then(|| serde_json::from_str(&groups).unwrap())?;
        let groups = groups.as_array().unwrap();
        (groups.len() == GROUPS.len() && groups.iter().all(|group| group["lag"] == 0)).then_some(())
    });
}

#[test]
fn the_exit_status_follows_the_health() {
    let mut cluster = Cluster::start(3, SETTINGS);
    cluster.create_topic(1, "orders", 3, 3);
    let mut healthy = json(&cluster, "cluster health --wait 30s");
    healthy["problems"]
        .as_array_mut()
        .unwrap()
        .retain(|problem| !is_about_this_machine(&problem.to_string()));
    assert_eq!((&healthy["health"], &healthy["problems"]), (&json!("healthy"), &json!([])));
    let directory = tempfile::tempdir().unwrap();
    // It knows only the broker that is killed.
    let mut watch = Command::new(paths::millrace());
    watch.args(["cluster", "health", "--watch", "-o", "json", "-b", &cluster.broker(3).address.to_string()]);
    let watch = Process::start(watch, &directory.path().join("watch"));
    let until_watched = |health: &str| {
        let last = || serde_json::from_str::<Value>(watch.output().lines().last()?).ok();
        until(&format!("the last line is {health}"), || last().filter(|last| last["health"] == health))
    };
    until_watched("healthy");

    cluster.broker_mut(3).process.kill();
    wait_for_replicas(cluster.broker(1).address, "orders", &[1, 2]);
    let degraded = until("the cluster is degraded", || {
        let (status, health, _) = output(&cluster, "cluster health --wait 1s");
        assert_ne!(status, 0, "{health}");
        (status == 3).then(|| without_disk_warnings(&health))
    });
    assert!(
        degraded.starts_with("degraded: 2 of 3 brokers running, 3 partitions\n  broker 3 is offline\n"),
        "{degraded}"
    );
    assert!(degraded.ends_with("  3 partitions under-replicated: orders\n"), "{degraded}");
    until_watched("degraded");

    ok(&cluster, "config set topic orders min.insync.replicas=3");
    until_watched("unavailable");
    let (status, health, _) = output(&cluster, "cluster health");
    assert!(status == 4 && health.contains("3 partitions below min.insync.replicas: orders"), "{health}");

    cluster.broker_mut(3).respawn();
    ok(&cluster, "cluster health --wait 60s");
    until_watched("healthy");
    cluster.brokers.iter_mut().for_each(|broker| broker.process.kill());
    assert!(until_watched("unknown")["partitions"].is_null());
    assert_eq!(output(&cluster, "cluster health").0, 1);
}

#[test]
fn a_topic_with_two_replicas_in_a_new_cluster_has_warnings_before_a_broker_stops() {
    let cluster = Cluster::start(3, &[]);
    let (status, _, warning) = until("the cluster requires two replicas", || {
        Some(output(&cluster, "topics create pair --replicas 2 --dry-run"))
            .filter(|(_, _, err)| err.contains("warning"))
    });
    assert!(status == 0 && warning.contains("3 replicas, or set its min.insync.replicas to 1"), "{warning}");

    assert_eq!(output(&cluster, "topics create pair --replicas 2").2, warning);
    assert_eq!(output(&cluster, "topics create chosen --replicas 2 --config min.insync.replicas=2").2, "");
    let for_queue = output(&cluster, "queues create pairs --replicas 2 --dry-run").2;
    assert!(for_queue.contains(&warning.replace("'pair'", "'dlq.pairs'")), "{for_queue}");
    let health = ok(&cluster, "cluster health --wait");
    assert_eq!(
        health.matches("refuse writes while one broker is down: 1, such as pair").count(),
        1,
        "{health}"
    );
    ok(&cluster, "config set topic pair min.insync.replicas=1");
    until("the warning ends", || {
        (!ok(&cluster, "cluster health --wait").contains("refuse writes")).then_some(())
    });
}

#[test]
fn health_waits_for_a_broker_that_has_not_started() {
    let (address, directory) = (local_address(), tempfile::tempdir().unwrap());
    let mut wait = Command::new(paths::millrace());
    wait.args(["cluster", "health", "--watch", "--wait", "-b", &address.to_string()]);
    let mut wait = Process::start(wait, &directory.path().join("wait"));
    until("the health is unknown", || wait.output().contains("  unknown\n").then_some(()));
    let _broker = millrace_tests::Millrace::start_at(address, &[]);
    assert_eq!(wait.wait(), Some(0), "{}", wait.output());
    let health = without_disk_warnings(&wait.output());
    assert!(health.ends_with("  healthy: 1 of 1 broker running, 0 partitions\n"), "{health}");
}

#[test]
fn the_tool_for_api_versions_does_not_wait_for_a_broker_that_has_just_stopped() {
    let mut cluster = Cluster::start(3, SETTINGS);
    cluster.create_topic(1, "orders", 3, 3);
    cluster.broker_mut(3).process.kill();
    let mut tool = Command::new(paths::millrace());
    tool.args(["kafka-broker-api-versions", "--bootstrap-server", &cluster.broker(1).address.to_string()]);
    let (started, out) = (Instant::now(), String::from_utf8(tool.output().unwrap().stdout).unwrap());
    assert!(started.elapsed() < WITHOUT_WAITING && out.matches("\tProduce(0)").count() == 2, "{out}");
}
