//! The schema registry on running brokers: its topic, its mode, its permissions, and its ids under faults.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use millrace_protocol::ErrorCode;
use millrace_protocol::records::{BatchBuilder, BatchOptions, Compression, Header};
use millrace_tests::{
    Cluster, DEADLINE, Millrace, Process, local_address, partition, paths, records, until, wait_for_replicas,
};
use rustix::process::Signal;
use serde_json::{Value, json};

const TOPIC: &str = "_schemas";

/// Sends `METHOD PATH`. Returns the status and the reply, or 0 if there is none.
fn call_with(at: SocketAddr, route: &str, headers: &str, body: &Value) -> (u16, Value) {
    send(at, route, headers, body).and_then(receive).unwrap_or_default()
}

fn send(at: SocketAddr, route: &str, headers: &str, body: &Value) -> Option<TcpStream> {
    let (mut stream, body) = (TcpStream::connect(at).ok()?, body.to_string());
    stream.set_read_timeout(Some(DEADLINE)).unwrap();
    let head =
        format!("{route} HTTP/1.0\r\nhost: localhost\r\n{headers}content-length: {}\r\n\r\n", body.len());
    stream.write_all((head + &body).as_bytes()).ok()?;
    Some(stream)
}

fn receive(stream: TcpStream) -> Option<(u16, Value)> {
    let response = std::io::read_to_string(stream).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, serde_json::from_str(body).ok()?))
}

fn call(at: SocketAddr, route: &str) -> (u16, Value) {
    call_with(at, route, "", &Value::Null)
}

/// Different numbers give different schemas, which are all compatible.
fn numbered(number: usize) -> Value {
    json!({"schema": format!(r#"{{"type":"string","doc":"{}","number":{number}}}"#, "x".repeat(4000))})
}

fn register(at: SocketAddr, subject: &str, number: usize) -> (u16, Value) {
    call_with(at, &format!("POST /subjects/{subject}/versions"), "", &numbered(number))
}

#[track_caller]
fn assert_refused((status, reply): (u16, Value), expected: u16, reason: &str) {
    assert!(status == expected && reply["message"].as_str().unwrap().contains(reason), "{status} {reply}");
}

fn command(broker: &Millrace, arguments: &str) -> Command {
    let mut command = Command::new(paths::millrace());
    command.args(arguments.split(' ')).args(["--bootstrap-server", &broker.address.to_string()]);
    command
}

/// The output of a command, as an error if it fails.
fn run(broker: &Millrace, arguments: &str) -> Result<String, String> {
    let output = command(broker, arguments).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() { Ok(text) } else { Err(text) }
}

fn start(settings: &[&str]) -> (Millrace, SocketAddr) {
    let api = local_address();
    let broker = Millrace::start(&[&[format!("http.api.listen={api}").as_str()], settings].concat());
    until("the registry answers", || (call(api, "GET /subjects").0 == 200).then_some(()));
    (broker, api)
}

/// The batch in which another registry would store a schema.
fn foreign_batch(subject: &str, id: usize, base_offset: i64) -> Bytes {
    let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1}).to_string();
    let value = json!({"subject": subject, "version": 1, "id": id, "schema": numbered(id)["schema"], "deleted": false});
    let mut batch = BatchBuilder::new(BatchOptions { base_offset, ..BatchOptions::default() });
    batch.append(records::now_ms(), Some(key.as_bytes()), Some(value.to_string().as_bytes()), &[]);
    batch.build_batch().unwrap().bytes
}

#[test]
fn the_first_change_creates_the_topic_and_closes_it_to_producers() {
    let (mut broker, api) = start(&[]);
    assert_eq!(call(api, "GET /subjects"), (200, json!([])));
    assert_eq!(call(api, "GET /schemas/ids/1").1["error_code"], 40403);
    assert_eq!(call(api, "GET /associations/resources/-/orders").0, 404);
    assert_eq!(call_with(api, "POST /subjects/a/versions", "", &json!({"schema": "{"})).0, 422);
    assert!(partition(&mut broker.connect(), TOPIC).is_none());

    assert_eq!(register(api, "dir%2Forders-value", 1), (200, json!({"id": 1})));
    let produce = |batch| records::produce(&mut broker.connect(), TOPIC, batch).error_code;
    assert_eq!(produce(foreign_batch("a", 1, 0)), ErrorCode::INVALID_TOPIC_EXCEPTION);
    // A broker that has not read the first record.
    assert_eq!(produce(foreign_batch("a", 1, 1)), ErrorCode::OFFSET_OUT_OF_RANGE);
    let escaped = json!({"schema": json!({"type": "int", "doc": "\"".repeat(400_000)}).to_string()});
    assert_refused(call_with(api, "POST /subjects/a/versions", "", &escaped), 422, "max.message.bytes");

    broker.process.kill();
    broker.restart();
    let subjects =
        until("the registry answers", || Some(call(api, "GET /subjects")).filter(|it| it.0 == 200));
    assert_eq!(subjects.1, json!(["dir/orders-value"]));
    assert_eq!(register(api, "a", 2), (200, json!({"id": 2})));
}

#[test]
fn another_registrys_topic_is_followed_until_it_is_handed_over() {
    let (broker, api) = start(&[]);
    broker.create_topic(TOPIC, &[]);
    let produce = |id: usize| {
        records::produce(&mut broker.connect(), TOPIC, foreign_batch(&format!("s{id}"), id, 0)).error_code
    };
    assert_refused(register(api, "a", 1), 422, "only follows");
    // More than one read returns.
    (1..=300).for_each(|id| assert_eq!(produce(id), ErrorCode::NONE));
    assert_eq!(call(api, "GET /schemas/ids/300"), (200, numbered(300)));
    assert_eq!(register(api, "s7", 7), (200, json!({"id": 7})));
    assert_refused(call(api, "DELETE /subjects/s7"), 422, "only follows");
    let conditional = records::produce(&mut broker.connect(), TOPIC, foreign_batch("a", 1, 301));
    assert_eq!(conditional.error_code, ErrorCode::INVALID_RECORD);

    let directory = tempfile::tempdir().unwrap();
    let member = command(&broker, "consume _schemas --group schema-registry --from-beginning");
    let mut member = Process::start(member, &directory.path().join("log"));
    until("the member has joined", || member.output().contains("s300").then_some(()));
    let hand_over = "config set broker default schema.registry.mode=write";
    let refusal = run(&broker, hand_over).unwrap_err();
    assert!(refusal.contains("the group schema-registry has members"), "{refusal}");
    member.terminate();
    run(&broker, hand_over).unwrap();
    assert_eq!(produce(301), ErrorCode::INVALID_TOPIC_EXCEPTION);
    assert_refused(register(api, "a", 0), 422, "needs cleanup.policy=compact");
    run(&broker, "config set topic _schemas cleanup.policy=compact --yes").unwrap();
    assert_eq!(register(api, "a", 0), (200, json!({"id": 301})));

    run(&broker, "config set broker default schema.registry.mode=follow").unwrap();
    assert_eq!(produce(302), ErrorCode::NONE);
    assert_eq!(call(api, "GET /schemas/ids/302"), (200, numbered(302)));
}

#[test]
fn the_check_before_a_migration_names_contexts_and_rules() {
    let broker = Millrace::start(&[]);
    let notes = || {
        let output = command(&broker, "migrate check -o json").output().unwrap();
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        let findings = report["findings"].as_array().unwrap().iter().filter(|it| it["check"] == "schemas");
        Vec::from_iter(findings.map(|it| (it["blocks"] == true, it["problem"].as_str().unwrap().to_owned())))
    };
    assert_eq!(notes(), []);
    broker.create_topic(TOPIC, &[]);
    let produce =
        |batch| assert_eq!(records::produce(&mut broker.connect(), TOPIC, batch).error_code, ErrorCode::NONE);
    // More than one fetch returns.
    (1..=300).for_each(|id| produce(foreign_batch(&format!("s{id}"), id, 0)));
    let no_level = "applies FULL_TRANSITIVE, because _schemas has no global compatibility level";
    assert_eq!(notes(), [(false, format!("Millrace's schema registry {no_level}"))]);

    produce(foreign_batch(":.test:orders", 1, 0));
    let key = json!({"keytype": "CONFIG", "subject": "s7", "magic": 0}).to_string();
    let value = json!({"overrideRuleSet": {"domainRules": [{"name": "encrypt"}]}}).to_string();
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(records::now_ms(), Some(key.as_bytes()), Some(value.as_bytes()), &[]);
    produce(batch.build_batch().unwrap().bytes);
    let expected = [
        "has no contexts, and does not serve these subjects: :.test:orders",
        "has no rules, and refuses new versions of these subjects: s7 (overrideRuleSet)",
        no_level,
    ];
    assert_eq!(notes(), expected.map(|problem| (false, format!("Millrace's schema registry {problem}"))));
}

#[test]
fn ids_survive_permanent_deletion_and_compaction() {
    let (mut broker, api) = start(&["log.cleaner.backoff.ms=50"]);
    for (subject, number) in [("kept", 1), ("hidden", 2), ("gone", 3)] {
        assert_eq!(register(api, subject, number), (200, json!({"id": number})));
    }
    for route in ["hidden", "gone", "gone?permanent=true"] {
        assert_eq!(call(api, &format!("DELETE /subjects/{route}")), (200, json!([1])));
    }
    assert_eq!(call(api, "GET /schemas/ids/3").0, 404);
    run(&broker, "config set topic _schemas segment.ms=1 delete.retention.ms=1 min.cleanable.dirty.ratio=0")
        .unwrap();
    until("compaction has removed the schema and its tombstone", || {
        assert_eq!(call_with(api, "PUT /config", "", &json!({"compatibility": "FULL"})).0, 200);
        let keys = run(&broker, "consume _schemas --from-beginning --until-end --format %k\\n").unwrap();
        assert!(keys.contains(r#""SCHEMA","subject":"kept""#), "{keys}");
        (!keys.contains(r#""SCHEMA","subject":"gone""#)).then_some(())
    });
    broker.process.kill();
    broker.restart();
    assert_eq!(
        until("the registry answers", || Some(register(api, "new", 4)).filter(|it| it.0 == 200)).1,
        json!({"id": 4})
    );
    assert_eq!(call(api, "GET /schemas/ids/2"), (200, numbered(2)));
    assert_eq!(call(api, "GET /subjects"), (200, json!(["kept", "new"])));
}

/// Each record has the id of the schema that was registered just before it.
#[test]
fn a_restore_has_the_schemas_of_its_records_and_skips_the_lost_ids() {
    let store = tempfile::tempdir().unwrap();
    let url = format!("object.storage.url=file://{}", store.path().display());
    let settings = [&url, "object.storage.restore.from=latest", "object.storage.upload.interval.ms=1000"];
    let (mut broker, api) = start(&settings);
    broker.create_topic("orders", &[]);
    let mut ids = Vec::new();
    let mut add = |broker: &Millrace| {
        let id = register(api, "orders-value", ids.len()).1["id"].as_u64().unwrap();
        let produced =
            records::produce(&mut broker.connect(), "orders", records::batch(&[&id.to_be_bytes()]));
        assert_eq!(produced.error_code, ErrorCode::NONE);
        ids.push(id);
    };
    add(&broker);
    std::thread::scope(|scope| {
        let point = scope.spawn(|| {
            // The first two may have begun before the first record.
            let mut points = HashSet::new();
            until("there are three restore points", || {
                points.extend(run(&broker, "backup verify"));
                (points.len() >= 3).then_some(())
            });
        });
        while !point.is_finished() {
            add(&broker);
        }
    });
    // The store gets no later point.
    let frozen = tempfile::tempdir().unwrap();
    broker.process.kill();
    fs::rename(store.path(), frozen.path()).unwrap();
    broker.restart();
    until("the registry answers", || (call(api, "GET /subjects").0 == 200).then_some(()));
    let lost = register(api, "lost", usize::MAX).1["id"].as_u64().unwrap();
    drop(broker);

    let url = format!("object.storage.url=file://{}", frozen.path().display());
    let (mut broker, api) = start(&[&url, settings[1], settings[2]]);
    run(&broker, "cluster health --wait 1m").unwrap();
    let restored = records::read_all(&mut broker.connect(), "orders").len();
    assert!(restored > 0);
    for (number, id) in ids.iter().enumerate().take(restored) {
        assert_eq!(call(api, &format!("GET /schemas/ids/{id}")), (200, numbered(number)));
    }
    assert_eq!(call(api, &format!("GET /schemas/ids/{lost}")).0, 404);
    let first = register(api, "new", 1_000_001).1["id"].as_u64().unwrap();
    assert!(first > lost, "{first} after {lost}");
    broker.process.kill();
    broker.restart();
    let second = until("the registry answers", || register(api, "new", 1_000_002).1["id"].as_u64());
    assert_eq!(second, first + 1);
}

#[test]
fn a_restored_topic_skips_the_lost_ids() {
    let store = tempfile::tempdir().unwrap();
    let url = format!("object.storage.url=file://{}", store.path().display());
    let (broker, api) = start(&[&url, "object.storage.upload.interval.ms=1000"]);
    assert_eq!(register(api, "a", 1), (200, json!({"id": 1})));
    until("a point has the schema", || {
        run(&broker, "backup verify").ok().filter(|it| it.contains("1 record"))
    });
    let point_ms = records::now_ms();
    assert_eq!(register(api, "a", 2), (200, json!({"id": 2})));
    run(&broker, "config set broker default schema.registry.mode=follow").unwrap();
    run(&broker, "topics delete _schemas --yes").unwrap();
    let from = format!("object.storage.restore.from=_schemas@{point_ms}");
    run(&broker, &format!("kafka-topics --create --topic _schemas --config {from}")).unwrap();
    run(&broker, "config set broker default schema.registry.mode=write").unwrap();
    let id = until("the registry answers", || register(api, "a", 3).1["id"].as_u64());
    assert!(id > 100_000, "{id}");
    assert_eq!(call(api, "GET /schemas/ids/1"), (200, numbered(1)));
}

#[test]
fn subjects_have_the_acls_of_their_topics() {
    let [plain, sasl, api] = [(); 3].map(|()| local_address());
    let broker = Millrace::start_at(
        plain,
        &[
            &format!("listeners=PLAINTEXT://{plain},SASL_PLAINTEXT://{sasl}"),
            &format!("http.api.listen={api}"),
            "http.api.listener.name=SASL_PLAINTEXT",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:ANONYMOUS;User:admin",
            "sasl.enabled.mechanisms=SCRAM-SHA-512",
            "sasl.scram.initial.users=SCRAM-SHA-512=[name=admin,password=admin-pw];SCRAM-SHA-512=[name=shop,password=shop-pw]",
        ],
    );
    run(&broker, "kafka-acls --add --allow-principal User:shop --operation Write --topic orders").unwrap();
    let by = |user: &str, route: &str, body: Value| {
        let login =
            format!("authorization: Basic {}\r\n", BASE64_STANDARD.encode(format!("{user}:{user}-pw")));
        call_with(api, route, &login, &body)
    };
    assert_eq!(call(api, "GET /subjects").0, 401);
    assert_refused(
        by("shop", "POST /subjects/secret-value/versions", numbered(1)),
        403,
        "Write on the topic secret",
    );
    assert!(partition(&mut broker.connect(), TOPIC).is_none());
    assert_eq!(by("shop", "POST /subjects/orders-value/versions", numbered(1)), (200, json!({"id": 1})));
    assert_eq!(by("admin", "POST /subjects/secret-value/versions", numbered(2)), (200, json!({"id": 2})));
    assert_eq!(by("shop", "GET /schemas/ids/1", Value::Null), (200, numbered(1)));
    for route in
        ["GET /schemas/ids/2", "DELETE /subjects/orders-value", "PUT /config/orders-value", "PUT /config"]
    {
        assert_eq!(by("shop", route, json!({"compatibility": "NONE"})).0, 403, "{route}");
    }
    let login = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-512 -X sasl.username=shop -X sasl.password=shop-pw";
    let listed = Command::new(paths::millrace())
        .args(format!("schemas list --bootstrap-server {sasl} {login}").split(' '))
        .output();
    let listed = format!("{:?}", listed.unwrap());
    assert!(listed.contains("orders-value") && !listed.contains("secret"), "{listed}");
}

fn register_text(at: SocketAddr, subject: &str, format: &str, schema: &Value) {
    let body = json!({"schemaType": format, "schema": schema.to_string()});
    let (status, reply) = call_with(at, &format!("POST /subjects/{subject}/versions"), "", &body);
    assert_eq!(status, 200, "{reply}");
}

#[test]
fn a_topic_can_require_the_ids_of_its_subject_and_matching_records() {
    let (mut broker, api) = start(&[]);
    broker.create_topic("orders", &[]);
    register_text(api, "other", "AVRO", &json!("string"));
    let produce = |broker: &Millrace, compression, values: &[&[u8]]| {
        let batch = records::build(BatchOptions { compression, ..BatchOptions::default() }, values);
        let response = records::produce(&mut broker.connect(), "orders", batch);
        (response.error_code, response.record_errors.iter().map(|it| it.batch_index).collect::<Vec<_>>())
    };
    let (good, truncated, foreign): (&[u8], &[u8], &[u8]) =
        (b"\0\0\0\0\x02\x04", b"\0\0\0\0\x02", b"\0\0\0\0\x01\0");
    let (accepted, refused) =
        ((ErrorCode::NONE, vec![]), |indexes: &[i32]| (ErrorCode::INVALID_RECORD, indexes.to_vec()));
    assert_eq!(produce(&broker, Compression::None, &[b"text"]), accepted);

    run(&broker, "config set topic orders confluent.value.schema.validation=true").unwrap();
    assert_eq!(produce(&broker, Compression::None, &[good]), refused(&[0]));
    register_text(api, "orders-value", "AVRO", &json!("int"));
    for compression in [Compression::None, Compression::Zstd] {
        assert_eq!(produce(&broker, compression, &[good, truncated]), accepted);
        assert_eq!(produce(&broker, compression, &[good, foreign, good, b"text"]), refused(&[1, 3]));
    }
    // The broker keeps the first batch's records from several pieces, and decompresses the second batch again.
    for bytes in [200 << 10, 2 << 20] {
        let mut long = good.to_vec();
        long.resize(bytes, 0);
        assert_eq!(produce(&broker, Compression::Lz4, &[&long, foreign]), refused(&[1]));
    }
    run(&broker, "config set topic orders value.schema.validation=record").unwrap();
    broker.process.kill();
    broker.restart();
    until("the registry answers", || (call(api, "GET /subjects").0 == 200).then_some(()));
    until("the topic has a leader", || {
        (produce(&broker, Compression::Gzip, &[good]) == accepted).then_some(())
    });
    assert_eq!(produce(&broker, Compression::None, &[good, truncated]), refused(&[1]));
    assert_eq!(records::read_all(&mut broker.connect(), "orders").len(), 6);

    let refusal =
        run(&broker, "config set topic orders errors.deadletterqueue.group.enable=true").unwrap_err();
    assert!(refusal.contains("must accept every record"), "{refusal}");
    run(
        &broker,
        "config set topic orders value.schema.validation=none confluent.value.schema.validation=false",
    )
    .unwrap();
    assert_eq!(produce(&broker, Compression::None, &[b"text"]), accepted);
}

#[test]
fn the_last_header_of_a_key_or_value_names_its_schema() {
    let (broker, api) = start(&[]);
    broker.create_topic("orders", &[]);
    register_text(api, "orders-key", "AVRO", &json!("string"));
    register_text(api, "orders-value", "AVRO", &json!("int"));
    let settings = "confluent.key.schema.validation=true confluent.value.schema.validation=true";
    run(&broker, &format!("config set topic orders {settings}")).unwrap();
    let header = |key: &'static str, id| Header { key: key.into(), value: Some(vec![0, 0, 0, 0, id].into()) };
    let (key, value) = (|id| header("__key_schema_id", id), |id| header("__value_schema_id", id));
    let mut batch = BatchBuilder::new(BatchOptions::default());
    for headers in [
        &[key(1), value(2), header("other", 3)][..],
        &[key(2), key(1), value(1), value(2)],
        &[key(1), value(2), value(1)],
        &[key(2), value(1)],
        &[key(1)],
    ] {
        batch.append(records::now_ms(), Some(b"key"), Some(b"value"), headers);
    }
    let response = records::produce(&mut broker.connect(), "orders", batch.build().unwrap());
    let refusals: Vec<_> = response
        .record_errors
        .iter()
        .map(|it| format!("{} {}", it.batch_index, it.batch_index_error_message.as_ref().unwrap()))
        .collect();
    assert_eq!(
        refusals,
        [
            "2 The value is refused: the schema 1 is not a version of the subject orders-value",
            "3 The key is refused: the schema 2 is not a version of the subject orders-key",
            "4 The value is refused: it has no schema id",
        ]
    );
}

#[test]
fn plain_json_must_match_the_latest_schema() {
    let (broker, api) = start(&[]);
    broker.create_topic("logs", &[]);
    run(&broker, "config set topic logs value.schema.validation=json confluent.key.schema.validation=true")
        .unwrap();
    let produce = |record: Value| {
        let format = "content-type: application/vnd.kafka.json.v2+json\r\n";
        call_with(api, "POST /topics/logs", format, &json!({"records": [record]}))
    };
    assert_refused(produce(json!({"value": 1})), 422, "the subject logs-value has no schema");
    register_text(api, "logs-value", "JSON", &json!({"properties": {"level": {"enum": ["info"]}}}));
    assert_eq!(produce(json!({"value": {"level": "info"}})).0, 200);
    assert_eq!(produce(json!({"value": null})).0, 200);
    assert_refused(
        produce(json!({"key": "a", "value": null})),
        422,
        "The key is refused: it has no schema id",
    );
    assert_refused(produce(json!({"value": {"level": "warn"}})), 422, "field 'level' is not one of");
    register_text(api, "logs-value", "JSON", &json!({"properties": {"level": {"enum": ["info", "warn"]}}}));
    assert_eq!(produce(json!({"value": {"level": "warn"}})).0, 200);
}

#[test]
fn commands_explain_a_refused_record_and_an_unknown_subject() {
    let (broker, api) = start(&[]);
    run(&broker, "topics create logs --config value.schema.validation=json").unwrap();
    register_text(api, "logs-value", "JSON", &json!({"type": "string"}));
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log.json");
    fs::write(&path, r#"{"type": "string"}"#).unwrap();
    let check = |subject: &str| run(&broker, &format!("schemas check {subject} {}", path.display())).unwrap();
    assert!(
        check("log-value").contains("log-value has no version")
            && !check("logs-value").contains("no version")
    );

    let output = command(&broker, "produce logs").stdin(fs::File::open(&path).unwrap()).output().unwrap();
    let refusal = String::from_utf8(output.stderr).unwrap();
    assert!(refusal.contains("it must be string") && !refusal.contains("compacted"), "{refusal}");
}

#[test]
fn records_wait_for_an_unavailable_registry_with_a_retriable_error() {
    let mut cluster = Cluster::start_with(3, |_| Vec::new());
    for (topic, replica) in [(TOPIC, 3), ("orders", 1)] {
        run(
            cluster.broker(1),
            &format!("kafka-topics --create --topic {topic} --replica-assignment {replica}"),
        )
        .unwrap();
        wait_for_replicas(cluster.broker(1).address, topic, &[replica]);
    }
    let store =
        || records::produce(&mut cluster.broker(3).connect(), TOPIC, foreign_batch("orders-value", 7, 0));
    until("the schema is stored", || store().error_code.is_ok().then_some(()));
    run(cluster.broker(1), "config set topic orders confluent.value.schema.validation=true").unwrap();
    let produce = |cluster: &Cluster, value: &[u8]| {
        records::produce(&mut cluster.broker(1).connect(), "orders", records::batch(&[value])).error_code
    };
    let (known, unknown) = (b"\0\0\0\0\x07", b"\0\0\0\0\x08");
    until("the topic validates", || (produce(&cluster, unknown) == ErrorCode::INVALID_RECORD).then_some(()));
    cluster.broker_mut(3).process.kill();
    assert_eq!(produce(&cluster, unknown), ErrorCode::NOT_ENOUGH_REPLICAS);
    assert_eq!(produce(&cluster, known), ErrorCode::NONE);
}

/// Clients register through all brokers at once, and read each new id from another broker.
fn register_while_leaders_are_killed(kills: usize) -> (Cluster, [SocketAddr; 3]) {
    let apis = [(); 3].map(|()| local_address());
    let mut cluster = Cluster::start_with(3, |id| vec![format!("http.api.listen={}", apis[id - 1])]);
    let (ids, is_done) = (Mutex::new(HashMap::new()), AtomicBool::new(false));
    let client = |client: usize| {
        for number in (client..).step_by(6).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            let (status, reply) = register(apis[client % 3], &format!("s{}", number % 50), number);
            let Some(id) = reply["id"].as_u64() else {
                assert!([0, 503].contains(&status), "{status} {reply}");
                until("the broker listens", || TcpStream::connect(apis[client % 3]).ok());
                continue;
            };
            let earlier = ids.lock().unwrap().insert(id, number);
            assert_eq!(earlier, None, "the id {id} was given out again, to {number}");
            let (status, reply) = call(apis[(client + 1) % 3], &format!("GET /schemas/ids/{id}"));
            assert!([0, 503].contains(&status) || reply == numbered(number), "id {id}: {status} {reply}");
        }
    };
    let wait_for_progress = || {
        let wanted = ids.lock().unwrap().len() + 100;
        until("100 more schemas are registered", || (ids.lock().unwrap().len() >= wanted).then_some(()));
    };
    std::thread::scope(|scope| {
        (0..6).for_each(|index| drop(scope.spawn(move || client(index))));
        let faults = scope.spawn(|| {
            for _ in 0..kills {
                wait_for_progress();
                wait_for_replicas(cluster.broker(1).address, TOPIC, &[1, 2, 3]);
                let leader = cluster.partition(1, TOPIC).unwrap().leader_id;
                cluster.broker_mut(leader).process.kill();
                wait_for_progress();
                cluster.broker_mut(leader).restart();
            }
            wait_for_progress();
        });
        let result = faults.join();
        is_done.store(true, Ordering::Relaxed);
        result.unwrap();
    });
    for (id, number) in ids.into_inner().unwrap() {
        for api in apis {
            assert_eq!(call(api, &format!("GET /schemas/ids/{id}")), (200, numbered(number)), "id {id}");
        }
    }
    (cluster, apis)
}

#[test]
fn ids_survive_a_killed_leader() {
    register_while_leaders_are_killed(1);
}

/// Three brokers, and the addresses of their registries by node id.
fn start_cluster() -> (Cluster, impl Fn(i32) -> SocketAddr) {
    let apis = [(); 3].map(|()| local_address());
    let cluster = Cluster::start_with(3, |id| vec![format!("http.api.listen={}", apis[id - 1])]);
    (cluster, move |id| apis[usize::try_from(id - 1).unwrap()])
}

/// The first of the `replicas` leads the topic, and has the registry at `api`.
fn register_first_schema(cluster: &Cluster, replicas: &[i32], api: SocketAddr) {
    let leader = cluster.broker(replicas[0]);
    let assignment = Vec::from_iter(replicas.iter().map(i32::to_string)).join(":");
    let options = format!("--replica-assignment {assignment} --config cleanup.policy=compact");
    run(leader, "config set broker default schema.registry.mode=write").unwrap();
    run(leader, &format!("kafka-topics --create --topic {TOPIC} {options}")).unwrap();
    wait_for_replicas(leader.address, TOPIC, replicas);
    assert_eq!(register(api, "first", 1), (200, json!({"id": 1})));
}

/// The requests wait in the sockets of the paused leader, so that it gets them before it learns of its successor.
fn read_from_a_replaced_leader(is_controller: bool) {
    let (cluster, api) = start_cluster();
    let controller = until("a controller is active", || cluster.controller(1));
    let paused = if is_controller { controller } else { controller % 3 + 1 };
    let others = [paused % 3 + 1, (paused + 1) % 3 + 1];
    register_first_schema(&cluster, &[paused, others[0], others[1]], api(paused));

    cluster.broker(paused).process.signal(Signal::STOP);
    wait_for_replicas(cluster.broker(others[0]).address, TOPIC, &others);
    assert_eq!(register(api(others[0]), "second", 2), (200, json!({"id": 2})));
    let requests = ["GET /schemas/ids/2", "GET /subjects"]
        .map(|route| send(api(paused), route, "", &Value::Null).unwrap());
    cluster.broker(paused).process.signal(Signal::CONT);
    let [schema, subjects] = requests.map(|request| receive(request).unwrap());
    assert!(schema == (200, numbered(2)), "{schema:?}");
    assert_eq!(subjects, (200, json!(["first", "second"])));
}

#[test]
fn a_replaced_leader_and_controller_serves_the_ids_of_its_successor() {
    read_from_a_replaced_leader(true);
}

#[test]
fn the_replicas_confirm_their_leader_while_most_controllers_are_down() {
    let api = local_address();
    let mut cluster =
        Cluster::start_with(4, |id| Vec::from_iter((id == 4).then(|| format!("http.api.listen={api}"))));
    register_first_schema(&cluster, &[4, 3], api);
    (1..=2).for_each(|id| cluster.broker_mut(id).process.kill());
    assert_eq!(register(api, "second", 2), (200, json!({"id": 2})));
    assert_eq!(call(api, "GET /schemas/ids/3").0, 404);
}

mod long {
    use super::*;

    #[test]
    fn a_replaced_leader_serves_the_ids_of_its_successor() {
        read_from_a_replaced_leader(false);
    }

    #[test]
    fn a_slow_check_ends_and_does_not_delay_other_topics() {
        let (broker, api) = start(&[]);
        run(&broker, "topics create slow --config value.schema.validation=record").unwrap();
        run(&broker, "topics create other --config confluent.value.schema.validation=true").unwrap();
        for subject in ["slow-value", "other-value"] {
            register_text(api, subject, "AVRO", &json!({"type": "array", "items": "null"}));
        }
        // 12,288 nulls, which take no bytes.
        let value: &[u8] = b"\0\0\0\0\x01\x80\xc0\x01\0";
        let produce = |topic: &str, count: usize| {
            let options = BatchOptions { compression: Compression::Zstd, ..BatchOptions::default() };
            records::produce(&mut broker.connect(), topic, records::build(options, &vec![value; count]))
                .error_code
        };
        assert_eq!(produce("slow", 10), ErrorCode::NONE);
        std::thread::scope(|scope| {
            let slow = scope.spawn(|| produce("slow", 300_000));
            let mut longest = Duration::ZERO;
            while !slow.is_finished() {
                let started = Instant::now();
                assert_eq!(produce("other", 100), ErrorCode::NONE);
                longest = longest.max(started.elapsed());
            }
            assert_eq!(slow.join().unwrap(), ErrorCode::REQUEST_TIMED_OUT);
            assert!(longest < Duration::from_secs(4), "another topic has waited for {longest:?}");
        });
        assert_eq!(records::read_all(&mut broker.connect(), "slow").len(), 10);
    }

    #[test]
    fn ids_survive_killed_leaders_and_only_known_ones_are_served_without_a_leader() {
        let (mut cluster, apis) = register_while_leaders_are_killed(4);
        let leader = cluster.partition(1, TOPIC).unwrap().leader_id;
        let survivor = leader % 3 + 1;
        let api = apis[usize::try_from(survivor - 1).unwrap()];
        let known = call(api, "GET /schemas/ids/1");
        (1..=3).filter(|id| *id != survivor).for_each(|id| cluster.broker_mut(id).process.kill());
        assert_refused(call(api, "GET /schemas/ids/1000000"), 503, "not available");
        assert_eq!((known.0, call(api, "GET /schemas/ids/1")), (200, known));
    }
}
