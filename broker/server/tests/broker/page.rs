//! The data of the status page. `tests/python/status_page` opens the page in a browser.

use std::net::SocketAddr;

use bytes::Bytes;
use millrace_client::{Admin, Client, ClientConfig, ResourceKind};
use millrace_protocol::ErrorCode;
use millrace_protocol::records::{BatchBuilder, BatchOptions, Compression};
use millrace_tests::records::{PRODUCE_VERSION, batch, produce, produce_request};
use serde_json::{Value, json};

use crate::http::{commit, get, start, start_with, try_request};
use crate::page_cluster::status_when;
use crate::page_queues::set;

pub(crate) fn get_json(http: SocketAddr, path: &str) -> Value {
    let (status, body) = get(http, path);
    assert_eq!(status, 200, "{path}: {body}");
    let page = millrace_tests::page_json(&body);
    assert!(!page.is_null(), "{path}: {body}");
    page
}

/// The values of a field in a list of objects.
pub(crate) fn column(rows: &Value, field: &str) -> Vec<Value> {
    rows.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

#[test]
fn status_shows_health_topics_and_groups() {
    let (broker, http) = start();
    broker.create_partitions("orders", 3, &[]);
    broker.create_topic("returns", &[]);
    assert_eq!(
        produce(&mut broker.connect(), "orders", batch(&[b"a", b"b", b"c"])).error_code,
        ErrorCode::NONE
    );
    commit(&broker, "billing", "orders", 1);
    commit(&broker, "refunds", "returns", 0);

    let status = get_json(http, "/api/status");
    assert_eq!(status["problems"], json!([]));
    assert!(status["process"]["memory"].as_f64().unwrap() > 1e6);
    assert!(status["brokers"][0]["disks"]["free"].as_i64().unwrap() > 0);
    // The topic that was written to comes first, internal topics come last.
    assert_eq!(column(&status["topics"]["rows"], "name"), ["orders", "returns", "__consumer_offsets"]);
    assert_eq!(column(&status["topics"]["rows"], "partitions"), [3, 1, 2]);
    assert_eq!(status["topics"]["rows"][0]["records"], 3);
    assert_eq!(column(&status["groups"]["rows"], "name"), ["billing", "refunds"]);
    assert_eq!(column(&status["groups"]["rows"], "lag"), [2, 0]);
    assert_eq!(column(&status["groups"]["rows"], "cause"), ["not-measured", "caught-up"]);
    assert_eq!(status["groups"]["behind"], 0);

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let admin = Admin::new(Client::new(ClientConfig::new(&broker.address.to_string())).unwrap());
        set(&admin, ResourceKind::Group, "billing", ("consumer.patience.ms", "1")).await;
    });
    let status = status_when(http, "the records are late", |status| status["groups"]["behind"] == 1);
    assert_eq!(column(&status["groups"]["rows"], "cause"), ["no-members", "caught-up"]);

    let found = get_json(http, "/api/status?find=ORDER&order=name");
    assert_eq!(column(&found["topics"]["rows"], "name"), ["orders"]);
    assert_eq!(column(&found["groups"]["rows"], "name"), ["billing"], "found by its topic");
    let first = get_json(http, "/api/status?topics=1&groups=0");
    assert_eq!(column(&first["topics"]["rows"], "name"), ["orders"]);
    assert_eq!((&first["topics"]["found"], &first["groups"]["rows"]), (&json!(3), &json!([])));
}

#[test]
fn a_topic_lists_its_partitions_and_readers() {
    let (broker, http) = start();
    broker.create_partitions("orders", 2, &[("retention.ms", "1000000")]);
    commit(&broker, "billing & co", "orders", 0);
    let topic = get_json(http, "/api/topic?name=orders");
    assert_eq!(column(&topic["partitions"], "leader"), [1, 1]);
    assert_eq!(topic["settings"], json!(["retention.ms=1000000"]));
    assert_eq!(column(&topic["groups"], "name"), ["billing & co"]);
    let group = get_json(http, "/api/group?name=billing%20%26%20co");
    assert_eq!((&group["state"], &group["members"]), (&json!("Empty"), &json!([])));
    assert_eq!(column(&group["partitions"], "committed"), [0]);
    assert_eq!(get(http, "/api/topic?name=missing").0, 404);
    assert_eq!(get(http, "/api/group?name=missing").0, 404);
}

/// A compressed batch with the values 0, 1, 2, ...
fn numbers(count: i32) -> Bytes {
    let mut builder =
        BatchBuilder::new(BatchOptions { compression: Compression::Gzip, ..Default::default() });
    for number in 0..count {
        builder.append(i64::from(number), Some(b"key"), Some(number.to_string().as_bytes()), &[]);
    }
    builder.build().unwrap()
}

#[test]
fn the_last_records_are_cut_and_limited() {
    let (broker, http) = start();
    broker.create_topic("numbers", &[]);
    let mut client = broker.connect();
    assert_eq!(produce(&mut client, "numbers", numbers(70)).error_code, ErrorCode::NONE);
    let long = "\u{e4}".repeat(100_000);
    assert_eq!(
        produce(&mut client, "numbers", batch(&[long.as_bytes(), b"\xff\x00"])).error_code,
        ErrorCode::NONE
    );

    let records = get_json(http, "/api/records?topic=numbers")["records"].take();
    assert_eq!(records.as_array().unwrap().len(), 50);
    assert_eq!(column(&records, "offset")[..4], [71, 70, 69, 68]);
    assert_eq!(records[0]["value"], "\u{fffd}\0");
    assert_eq!(records[1]["value"].as_str().unwrap().len(), 8192);
    assert_eq!(records[1]["value_bytes"], 200_000);
    assert_eq!((&records[2]["key"], &records[2]["value"]), (&json!("key"), &json!("69")));

    let older = get_json(http, "/api/records?topic=numbers&partition=0&before=22")["records"].take();
    assert_eq!((older.as_array().unwrap().len(), &older[0]["offset"]), (22, &json!(21)));
    assert_eq!(get_json(http, "/api/records?topic=missing")["records"], json!([]));
}

#[test]
fn the_records_of_a_limited_number_of_partitions_are_read() {
    let (broker, http) = start();
    broker.create_partitions("wide", 130, &[]);
    let mut client = broker.connect();
    for partition in 10..130 {
        let response =
            client.request(&produce_request("wide", partition, -1, Some(batch(&[b"a"]))), PRODUCE_VERSION);
        assert_eq!(response.responses[0].partition_responses[0].error_code, ErrorCode::NONE);
    }
    let all = get_json(http, "/api/records?topic=wide");
    assert_eq!((&all["partitions_read"], &all["partitions_skipped"]), (&json!(110), &json!(20)));
    assert_eq!(column(&get_json(http, "/api/records?topic=wide&partition=129")["records"], "value"), ["a"]);
}

#[test]
fn other_websites_cannot_read_records() {
    let (broker, http) = start();
    broker.create_topic("private", &[]);
    let status = |http, host| try_request(http, host, "GET", "/api/records?topic=private", "").unwrap().0;
    for host in ["localhost", "localhost:9644", "LOCALHOST", "127.0.0.1:1", "[::1]:9644"] {
        assert_eq!(status(http, host), 200, "{host}");
    }
    // Names that an attacker's DNS server resolves to 127.0.0.1.
    for host in ["example.com", "localhost.example.com:9644", "127.0.0.1.example.com", "192.0.2.1", ""] {
        assert_eq!(status(http, host), 403, "{host}");
    }
    let (broker, http) = start_with(&["http.records.enable=true", "http.allowed.hosts=example.com"]);
    broker.create_topic("private", &[]);
    assert_eq!(["example.com", "192.0.2.1", "site.test"].map(|host| status(http, host)), [200, 200, 403]);
}
