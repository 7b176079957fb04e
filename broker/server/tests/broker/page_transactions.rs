//! What the page and the metrics show of transactions and of groups with the consumer protocol.

use std::net::SocketAddr;
use std::process::Command;

use millrace_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use millrace_runtime::clock::now_ms;
use millrace_tests::{Cluster, RawProducer, local_address, metric, until, until_within};
use serde_json::{Value, json};

use crate::http::{get, start_with};
use crate::page::{column, get_json};
use crate::page_cluster::{GROUPS, commit, create, row, status_when, wait_for};

const COMMIT: bool = true;
const ABORT: bool = false;
const HOUR_MS: i64 = 3_600_000;

/// The sum of a series over the brokers that have it.
fn total(pages: &[SocketAddr], series: &str) -> Option<f64> {
    pages.iter().filter_map(|page| metric(*page, series)).reduce(|a, b| a + b)
}

/// Waits until metrics and all pages show this lag of every group in `orders`, and an age in `seconds`.
fn assert_lag(pages: &[SocketAddr], lag: i32, seconds: std::ops::RangeInclusive<f64>) {
    let cluster = get_json(pages[0], "/api/status")["cluster"].take();
    for group in GROUPS {
        let records =
            format!(r#"kafka_consumergroup_lag{{consumergroup="{group}",topic="orders",partition="0"}}"#);
        let age =
            format!(r#"kafka_consumergroup_group_max_lag_seconds{{cluster_name={cluster},group="{group}"}}"#);
        until(&format!("{records} is {lag}, with an age in {seconds:?}"), || {
            total(pages, &age)
                .filter(|age| seconds.contains(age) && total(pages, &records) == Some(lag.into()))
        });
    }
    for page in pages {
        status_when(*page, &format!("the page shows the lag {lag}"), |status| {
            GROUPS.map(|name| row(status, "groups", name)).iter().all(|group| {
                group["lag"] == lag && group["seconds"].as_f64().is_some_and(|age| seconds.contains(&age))
            })
        });
    }
}

fn run(command: &Value) {
    let command = command.as_str().unwrap().replace(" abort ", " abort --yes ");
    let output = Command::new("sh").args(["-c", &command]).output().unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
}

/// Broker 1 has the only replica, and each broker coordinates one of the groups.
#[test]
fn every_broker_shows_transactions_and_groups_of_the_consumer_protocol() {
    let pages = [(); 3].map(|()| local_address());
    let cluster = Cluster::start_with(3, |id| {
        let settings = [
            &format!("http.listen={}", pages[id - 1]),
            "offsets.topic.num.partitions=3",
            "transaction.state.log.num.partitions=1",
            "transaction.partition.verification.enable=false",
        ];
        settings.map(str::to_owned).into()
    });
    let brokers: Vec<_> = cluster.brokers.iter().map(|broker| broker.address).collect();
    create(brokers[0], "orders", &[1]);
    let mut producer = RawProducer::init(&brokers, "checkout", "orders");
    let id = producer.state.id;

    // The groups have read the record. Its marker follows, and more aborted batches than one scrape reads.
    producer.begin().write("paid", now_ms()).end(COMMIT);
    GROUPS.iter().for_each(|group| commit(&brokers, group, "orders", 1));
    producer.begin();
    for _ in 0..150 {
        producer.write("cancelled", now_ms());
    }
    producer.end(ABORT);
    let end = r#"kafka_topic_partition_current_offset{topic="orders",partition="0"}"#;
    until("the marker is written", || total(&pages, end).filter(|end| *end == 153.0));
    assert_lag(&pages, 0, 0.0..=0.0);

    // The age is that of the record, not that of the marker before it.
    producer.begin().write("pending", now_ms() - HOUR_MS);
    assert_lag(&pages, 153, 3600.0..=7200.0);
    let stable_lag = r#"kafka_cluster_partition_laststableoffsetlag{topic="orders",partition="0"}"#;
    let age = format!(
        r#"millrace_open_transaction_age_seconds{{topic="orders",partition="0",producer_id="{id}"}}"#
    );
    assert_eq!(total(&pages, stable_lag), Some(1.0));
    assert!(total(&pages, &age).unwrap() < 3600.0, "the timestamps of records are not its start");
    assert_eq!(total(&pages, "kafka_server_replicamanager_partitionswithlatetransactionscount"), Some(0.0));
    for page in pages {
        let topic = wait_for(page, "/api/topic?name=orders", "the transaction has a name", |topic| {
            topic["transactions"][0]["transactional_id"] == "checkout"
        });
        let open = &topic["transactions"][0];
        assert_eq!([&open["producer_id"], &open["first_offset"]], [id, 153]);
        assert!(open["seconds"].as_i64().unwrap() < 3600, "{open}");
        let records =
            |before| get_json(page, &format!("/api/records?topic=orders&partition=0&before={before}"));
        let [first, last] = [3, 154].map(|before| records(before)["records"].take());
        assert_eq!(column(&first, "marker"), [Value::Null, json!("commit"), Value::Null]);
        assert_eq!([&first[0]["aborted"], &first[2]["aborted"], &first[2]["unstable"]], [true, false, false]);
        let at = |offset| last.as_array().unwrap().iter().find(|it| it["offset"] == offset).unwrap();
        assert_eq!([&at(151)["aborted"], &at(153)["aborted"], &at(153)["unstable"]], [true, false, true]);
        assert_eq!(at(152)["marker"], "abort");
        assert_eq!(column(&last, "offset")[..3], [153, 152, 151], "whatever their timestamps");
    }
    producer.end(ABORT);
    assert_lag(&pages, 0, 0.0..=0.0);
    until("the transactions are counted", || {
        let count = |result| total(&pages, &format!("millrace_transactions_total{{result=\"{result}\"}}"));
        (["commit", "abort", "timeout"].map(count) == [1.0, 2.0, 0.0].map(Some)).then_some(())
    });
    assert_eq!((total(&pages, stable_lag), total(&pages, &age)), (Some(0.0), None));

    // Without `begin`, no coordinator knows it. The other brokers see only the timestamp of its record, so the leader decides.
    producer.write("hanging", now_ms() - HOUR_MS);
    let topic = wait_for(pages[1], "/api/topic?name=orders", "the page has the transaction", |topic| {
        topic["transactions"][0]["first_offset"] == 155
    });
    assert_eq!(topic["transactions"][0]["problem"], Value::Null);
    assert_eq!(get_json(pages[1], "/api/status")["problems"], json!([]));
    run(&json!(format!(
        "'{}' transactions abort -b {} orders:0",
        env!("CARGO_BIN_EXE_millrace"),
        brokers[0]
    )));
    assert_lag(&pages, 0, 0.0..=0.0);

    let join = ConsumerGroupHeartbeatRequest {
        group_id: GROUPS[0].to_owned(),
        member_id: "member".to_owned(),
        rebalance_timeout_ms: 300_000,
        subscribed_topic_names: Some(vec!["orders".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    for page in pages {
        let group = wait_for(page, "/api/group?name=a", "the member has the partition", |group| {
            cluster.brokers.iter().for_each(|broker| drop(broker.connect().request(&join, 1)));
            group["partitions"][0]["member"] == 0 && group["summary"]["members"] == 1
        });
        assert_eq!(
            [&group["type"], &group["summary"]["type"], &group["protocol"]],
            ["consumer", "consumer", "uniform"]
        );
        assert_eq!(
            (&group["members"][0]["id"], &group["partitions"][0]["lag"]),
            (&json!("member"), &json!(0))
        );
        assert_eq!(get_json(page, "/api/group?name=b")["type"], "classic");
    }
    assert_eq!(total(&pages, r#"kafka_consumergroup_members{consumergroup="a"}"#), Some(1.0));
}

mod long {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_page_names_a_transaction_after_a_minute_and_its_command_ends_it() {
        let (broker, page) = start_with(&[]);
        broker.create_topic("-orders", &[]);
        RawProducer::init(&[broker.address], "checkout", "-orders").begin().write("pending", now_ms());
        let command = until_within(Duration::from_secs(120), "the page has a command", || {
            Some(get_json(page, "/api/status")["problems"][0]["command"].clone()).filter(Value::is_string)
        });
        run(&command);
        status_when(page, "the command has ended it", |status| status["problems"] == json!([]));
        assert!(get(page, "/api/records?topic=-orders").1.contains(r#""marker":"abort""#));
    }
}
