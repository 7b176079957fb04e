//! The data of the status page in a cluster, healthy and broken.

use std::net::SocketAddr;
use std::time::Instant;

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use millrace_protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest,
};
use millrace_protocol::messages::find_coordinator::FindCoordinatorRequest;
use millrace_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use millrace_tests::records::{batch, produce};
use millrace_tests::{Cluster, Connection, MixedCluster, local_address, metric, paths, until};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::http::get;
use crate::page::{column, get_json};

/// With three partitions of `__consumer_offsets`, each of these groups has another coordinator.
pub(crate) const GROUPS: [&str; 3] = ["a", "b", "c"];
/// The topics that have their only replica on the brokers 1, 2 and 3.
const TOPICS: [&str; 3] = ["on-1", "on-2", "on-3"];
/// Records in each topic. The last 50 do not fit in one fetch of the page.
const RECORDS: usize = 80;

/// Three brokers that reach each other through a listener of their own, as on Kubernetes. Besides [`TOPICS`], they have the
/// topic `on-all`, which broker 1 leads. The groups are 10, 20 and 30 records behind in `on-1`, `on-2` and `on-3`.
fn start() -> (Cluster, [SocketAddr; 3]) {
    let pages = [(); 3].map(|()| local_address());
    let cluster = Cluster::start_with(3, |id| {
        let settings = [
            &format!("http.listen={}", pages[id - 1]),
            "inter.broker.listener.name=CONTROLLER",
            "min.insync.replicas=2",
            "offsets.topic.num.partitions=3",
            "offsets.topic.replication.factor=3",
        ];
        settings.map(str::to_owned).into()
    });
    let addresses: Vec<_> = cluster.brokers.iter().map(|broker| broker.address).collect();
    create(addresses[0], "on-all", &[1, 2, 3]);
    write(addresses[0], "on-all", RECORDS);
    for (at, id) in (1..=3).enumerate() {
        create(addresses[at], TOPICS[at], &[id]);
        write(addresses[at], TOPICS[at], RECORDS);
        commit(&addresses, GROUPS[at], TOPICS[at], RECORDS as i64 - 10 * i64::from(id));
    }
    (cluster, pages)
}

pub(crate) fn create(broker: SocketAddr, name: &str, replicas: &[i32]) {
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: replicas.to_vec() }],
        ..Default::default()
    };
    let response = Connection::open(broker)
        .request(&CreateTopicsRequest { topics: vec![topic], ..Default::default() }, 7);
    assert_eq!(response.topics[0].error_code, ErrorCode::NONE);
}

/// Writes records of 4 kB, each in a batch of its own.
fn write(leader: SocketAddr, topic: &str, count: usize) {
    let mut client = Connection::open(leader);
    for number in 0..count {
        let value = format!("{number:04}").repeat(1000);
        until("the leader accepts a record", || {
            produce(&mut client, topic, batch(&[value.as_bytes()])).error_code.is_ok().then_some(())
        });
    }
}

pub(crate) fn commit(brokers: &[SocketAddr], group: &str, topic: &str, offset: i64) {
    let partitions = vec![OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() }];
    let request = OffsetCommitRequest {
        group_id: group.to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic { name: topic.to_owned(), partitions, ..Default::default() }],
        ..Default::default()
    };
    let mut clients: Vec<_> = brokers.iter().map(|address| Connection::open(*address)).collect();
    until("a coordinator accepts the commit", || {
        clients.iter_mut().find_map(|client| {
            client.request(&FindCoordinatorRequest { key: group.to_owned(), ..Default::default() }, 0);
            client.request(&request, 8).topics[0].partitions[0].error_code.is_ok().then_some(())
        })
    });
}

/// Waits for a response that meets a condition.
pub(crate) fn wait_for(
    page: SocketAddr,
    path: &str,
    what: &str,
    condition: impl Fn(&Value) -> bool,
) -> Value {
    /// Prints the last response if the test fails.
    struct Last(Value);
    impl Drop for Last {
        fn drop(&mut self) {
            if std::thread::panicking() {
                println!("last response: {:.5000}", self.0.to_string());
            }
        }
    }
    let mut last = Last(Value::Null);
    until(what, || {
        last.0 = millrace_tests::page_json(&get(page, path).1);
        condition(&last.0).then_some(())
    });
    last.0.take()
}

pub(crate) fn status_when(page: SocketAddr, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
    wait_for(page, "/api/status", what, |status| status["problems"].is_array() && condition(status))
}

/// The row of a topic or group; null if there is none.
pub(crate) fn row<'a>(status: &'a Value, table: &str, name: &str) -> &'a Value {
    status[table]["rows"].as_array().unwrap().iter().find(|row| row["name"] == name).unwrap_or(&Value::Null)
}

fn has_problem(status: &Value, start: &str) -> bool {
    column(&status["problems"], "what").iter().any(|what| what.as_str().unwrap().starts_with(start))
}

fn states(status: &Value) -> Vec<Value> {
    column(&status["brokers"], "state")
}

/// Checks that a page shows the last 50 of the records.
fn assert_shows_records(page: SocketAddr, topic: &str) {
    let path = format!("/api/records?topic={topic}");
    let last = wait_for(page, &path, "the page has the last record", |last| {
        last["records"][0]["offset"] == RECORDS - 1
    });
    assert_eq!(column(&last["records"], "offset"), (RECORDS - 50..RECORDS).rev().collect::<Vec<_>>());
    assert_eq!(last["records"][0]["value"], "0079".repeat(1000));
}

/// How often pages have asked this broker for its groups.
fn reports(page: SocketAddr) -> f64 {
    metric(page, "millrace_request_duration_seconds_count{api=\"ListGroups\"}").unwrap_or(0.0)
}

#[test]
fn every_page_shows_the_whole_cluster() {
    let (cluster, pages) = start();
    assert_eq!(pages.map(reports), [0.0; 3], "no page is open");
    for page in pages {
        let status = status_when(page, "the page has all groups with their lags", |status| {
            GROUPS.map(|name| &row(status, "groups", name)["lag"]) == [10, 20, 30]
                && GROUPS.iter().all(|name| row(status, "groups", name)["seconds"].as_f64() > Some(0.0))
                && status["groups"]["missing_coordinators"] == json!([])
                && status["problems"] == json!([])
        });
        assert_eq!(states(&status), ["running"; 3]);
        for topic in ["on-1", "on-2", "on-3", "on-all"] {
            assert_eq!(row(&status, "topics", topic)["records"], RECORDS);
            assert!(row(&status, "topics", topic)["bytes"].as_u64().unwrap() > 4000 * RECORDS as u64);
            assert_shows_records(page, topic);
        }
        let older = get_json(page, "/api/records?topic=on-2&partition=0&before=3");
        assert_eq!(column(&older["records"], "offset"), [2, 1, 0]);
        let topic = get_json(page, "/api/topic?name=on-3");
        assert_eq!(
            (&topic["partitions"][0]["end"], &topic["groups"][0]["name"]),
            (&json!(RECORDS), &json!("c"))
        );
        for (name, lag) in GROUPS.into_iter().zip([10, 20, 30]) {
            let group = get_json(page, &format!("/api/group?name={name}"));
            assert_eq!((&group["state"], &group["partitions"][0]["lag"]), (&json!("Empty"), &json!(lag)));
            assert!(group["partitions"][0]["last_commit_ms"].is_i64(), "{group}");
        }
        assert_eq!(get(page, "/api/group?name=missing").0, 404);
    }

    // Each broker receives a third of the writes, whatever the speed of this machine.
    until("the write rate is that of all brokers", || {
        cluster.brokers.iter().zip(TOPICS).for_each(|(broker, topic)| write(broker.address, topic, 5));
        let status = get_json(pages[0], "/api/status");
        let is_sum = |field: &str| {
            let rates = TOPICS.map(|topic| row(&status, "topics", topic)[field].as_f64().unwrap());
            // Each rate is rounded.
            rates[0] >= 3.0
                && rates == [rates[0]; 3]
                && (status[field].as_f64().unwrap() - 3.0 * rates[0]).abs() <= 2.0
        };
        (is_sum("records_in") && is_sum("bytes_in")).then_some(())
    });

    let (before, started) = (reports(pages[1]), Instant::now());
    assert!(before > 0.0);
    std::thread::scope(|scope| {
        for _ in 0..20 {
            scope.spawn(|| {
                for path in
                    ["/api/status", "/api/topic?name=on-2", "/api/group?name=a", "/api/status?find=on"]
                {
                    get_json(pages[0], path);
                }
            });
        }
    });
    let asked = reports(pages[1]) - before;
    assert!(
        asked <= started.elapsed().as_secs_f64() + 1.0,
        "browsers share one report per second, not {asked}"
    );
}

#[test]
fn a_page_says_what_it_does_not_know() {
    let (mut cluster, [page, second, _]) = start();
    status_when(page, "the cluster is healthy", |status| status["problems"] == json!([]));

    cluster.broker_mut(3).process.kill();
    let status = status_when(page, "the others have replaced broker 3", |status| {
        states(status) == ["running", "running", "offline"]
            && status["groups"]["missing_coordinators"] == json!([])
            && status["groups"]["total"] == 3
    });
    assert!(has_problem(&status, "offline partitions: 1 in on-3"), "{status}");
    let group = row(&status, "groups", "c");
    assert_eq!((&group["lag"], &group["cause"]), (&Value::Null, &json!("unknown")), "not caught up");
    assert_eq!(get_json(page, "/api/records?topic=on-3")["partitions_unavailable"], 1);

    // The usual alert finds a partition that has replicas and no leader. Each series exists once.
    let values =
        |name: &str| Vec::from_iter([page, second].into_iter().filter_map(|page| metric(page, name)));
    let of_partition =
        |name: &str| values(&format!(r#"kafka_topic_partition_{name}{{topic="on-3",partition="0"}}"#));
    until("the controller reports the offline partition", || {
        (of_partition("replicas") == [1.0]).then_some(())
    });
    assert_eq!(
        ["leader", "in_sync_replica", "under_replicated_partition"].map(of_partition),
        [&[][..], &[0.0], &[1.0]]
    );
    assert_eq!(values(r#"kafka_topic_partitions{topic="on-3"}"#), [1.0]);

    // The move cannot finish, because its target is down.
    let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(vec![3]) }];
    let topics = vec![ReassignableTopic { name: "on-1".to_owned(), partitions }];
    let moved = cluster
        .broker(1)
        .connect()
        .request(&AlterPartitionReassignmentsRequest { topics, ..Default::default() }, 0);
    assert_eq!(moved.responses[0].partitions[0].error_code, ErrorCode::NONE);
    let status = status_when(page, "on-1 moves", |status| row(status, "topics", "on-1")["moving"] == 1);
    assert_eq!(["on-1", "on-all"].map(|topic| &row(&status, "topics", topic)["under_replicated"]), [0, 1]);
    assert_eq!(get_json(page, "/api/topic?name=on-1")["partitions"][0]["under_replicated"], false);

    // No controller is left to notice that broker 2 hangs, or that it has ended.
    for signal in [Signal::STOP, Signal::KILL] {
        cluster.broker(2).process.signal(signal);
        let cause = if signal == Signal::STOP { "no response within" } else { "cannot connect to" };
        let status = status_when(page, "broker 2 does not answer", |status| {
            status["brokers"][1]["error"].as_str().is_some_and(|error| error.contains(cause))
                && states(status) == ["running", "unreachable", "offline"]
                && status["controller"].is_null()
        });
        for problem in [
            "broker 2 does not answer",
            "no controller is active",
            "partitions whose leader does not answer",
            "partitions below min.insync.replicas",
        ] {
            assert!(has_problem(&status, problem), "{problem}: {status}");
        }
        assert!(!status.to_string().contains("not affected"), "{status}");
        assert!(status["groups"]["missing_coordinators"].as_array().unwrap().contains(&json!(2)));
        let unknown = row(&status, "topics", "on-2");
        assert_eq!((&unknown["records"], &unknown["unknown"]), (&Value::Null, &json!(1)));
        assert_eq!(get_json(page, "/api/records?topic=on-2")["partitions_unavailable"], 1);
        let codes = GROUPS.map(|name| get(page, &format!("/api/group?name={name}")).0);
        assert!(codes.contains(&503) && !codes.contains(&404), "{codes:?}");
        assert_shows_records(page, "on-all");
    }

    [2, 3].into_iter().for_each(|id| cluster.broker_mut(id).respawn());
    status_when(page, "the cluster is healthy again", |status| {
        status["problems"] == json!([]) && row(status, "groups", "c")["lag"] == 30
    });
}

#[test]
fn a_page_shows_the_groups_and_records_of_apache_kafka() {
    let page = local_address();
    let settings = ["offsets.topic.num.partitions=1", "offsets.topic.replication.factor=1"];
    let Some(cluster) = MixedCluster::start(local_address(), &settings) else {
        return paths::missing_tool("Kafka");
    };
    let kafka = cluster.start_kafka(1);
    create(kafka.address, "on-1", &[1]);
    write(kafka.address, "on-1", RECORDS);
    commit(&[kafka.address], "a", "on-1", 70);
    let mut millrace = cluster.start_millrace(2);
    millrace.process.terminate();
    millrace.respawn_with(&[&format!("http.listen={page}")]);
    millrace.wait_ready();

    let status = status_when(page, "the page has Kafka's group", |status| {
        row(status, "groups", "a")["seconds"].as_f64() > Some(0.0) && status["problems"] == json!([])
    });
    assert_eq!(row(&status, "groups", "a")["lag"], 10);
    assert_eq!(states(&status), ["running"; 2]);
    assert!(row(&status, "topics", "on-1")["bytes"].as_u64().unwrap() > 4000 * RECORDS as u64);
    assert_shows_records(page, "on-1");
}
