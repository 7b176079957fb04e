//! Changes of settings at run time, by the admin API and by SIGHUP, and topics created at the start.

use std::process::Command;
use std::time::{Duration, Instant};

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use millrace_protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
};
use millrace_protocol::messages::find_coordinator::FindCoordinatorRequest;
use millrace_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use millrace_protocol::messages::list_config_resources::ListConfigResourcesRequest;
use millrace_protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use millrace_protocol::records::{BatchBuilder, BatchOptions};
use millrace_tests::records::{PRODUCE_VERSION, batch, produce, produce_request};
use millrace_tests::{Cluster, Connection, Millrace, local_address, metric, paths, until, wait_for_replicas};
use rustix::process::Signal;

const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
const BROKER_LOGGER: i8 = 8;

const SET: i8 = 0;
const DELETE: i8 = 1;

/// Changes a setting; returns the error code and message.
fn alter(
    client: &mut Connection,
    kind: i8,
    resource: &str,
    operation: i8,
    key: &str,
    value: &str,
) -> (ErrorCode, String) {
    let value = (operation != DELETE).then(|| value.to_owned());
    let request = IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: kind,
            resource_name: resource.to_owned(),
            configs: vec![AlterableConfig { name: key.to_owned(), config_operation: operation, value }],
        }],
        validate_only: false,
    };
    let response = client.request(&request, 1).responses.remove(0);
    (response.error_code, response.error_message.unwrap_or_default())
}

pub(crate) fn describe(
    client: &mut Connection,
    kind: i8,
    resource: &str,
    key: &str,
) -> DescribeConfigsResourceResult {
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: kind,
            resource_name: resource.to_owned(),
            configuration_keys: Some(vec![key.to_owned()]),
        }],
        include_synonyms: true,
        include_documentation: true,
    };
    client.request(&request, 4).results.remove(0).configs.remove(0)
}

#[test]
fn a_group_setting_replaces_the_default_of_the_broker_and_survives_a_restart() {
    const GROUP: i8 = 32;
    const KEY: &str = "consumer.heartbeat.interval.ms";
    let mut broker =
        Millrace::start(&["group.consumer.heartbeat.interval.ms=6000", "offsets.topic.num.partitions=1"]);
    let assert_interval = |client: &mut Connection, interval_ms: i32, sources: &[i8], listed: &[&str]| {
        let entry = until("the broker has the value", || {
            Some(describe(client, GROUP, "billing", KEY))
                .filter(|it| it.value == Some(interval_ms.to_string()))
        });
        assert_eq!(entry.config_source, sources[0]);
        assert_eq!(entry.synonyms.iter().map(|it| it.source).collect::<Vec<_>>(), sources);
        let request = ListConfigResourcesRequest { resource_types: vec![GROUP] };
        let resources = client.request(&request, 1).config_resources;
        assert_eq!(resources.iter().map(|it| &it.resource_name).collect::<Vec<_>>(), listed);
        let join = ConsumerGroupHeartbeatRequest {
            group_id: "billing".to_owned(),
            member_id: "member".to_owned(),
            rebalance_timeout_ms: 300_000,
            subscribed_topic_names: Some(vec!["orders".to_owned()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        let joined = until("the member joins", || {
            client.request(&FindCoordinatorRequest { key: "billing".to_owned(), ..Default::default() }, 0);
            Some(client.request(&join, 1)).filter(|it| it.error_code.is_ok())
        });
        assert_eq!(joined.heartbeat_interval_ms, interval_ms);
    };
    let mut client = broker.connect();
    assert_eq!(alter(&mut client, GROUP, "billing", SET, KEY, "100").0, ErrorCode::INVALID_CONFIG);
    assert_eq!(alter(&mut client, GROUP, "billing", SET, KEY, "7000").0, ErrorCode::NONE);
    broker.process.kill();
    broker.restart();
    let mut client = broker.connect();
    assert_interval(&mut client, 7000, &[8, 4, 5], &["billing"]);
    assert_eq!(alter(&mut client, GROUP, "billing", DELETE, KEY, "").0, ErrorCode::NONE);
    assert_interval(&mut client, 6000, &[4, 5], &[]);
}

#[test]
fn a_topic_setting_takes_effect_immediately() {
    let broker = Millrace::start(&[]);
    broker.create_topic("limited", &[]);
    let mut client = broker.connect();
    let large = batch(&[&[b'x'; 2000]]);
    assert_eq!(produce(&mut client, "limited", large.clone()).error_code, ErrorCode::NONE);
    assert_eq!(
        alter(&mut client, TOPIC, "limited", SET, "max.message.bytes", "1000"),
        (ErrorCode::NONE, String::new())
    );
    assert_eq!(produce(&mut client, "limited", large.clone()).error_code, ErrorCode::MESSAGE_TOO_LARGE);
    assert_eq!(
        alter(&mut client, TOPIC, "limited", DELETE, "max.message.bytes", ""),
        (ErrorCode::NONE, String::new())
    );
    assert_eq!(produce(&mut client, "limited", large).error_code, ErrorCode::NONE);
}

#[test]
fn broker_settings_are_the_defaults_of_topics() {
    let broker = Millrace::start(&[]);
    broker.create_topic("orders", &[]);
    let mut client = broker.connect();
    let large = batch(&[&[b'x'; 2000]]);
    for (resource, limit, source) in [("", "1500", 3), ("1", "1200", 2)] {
        assert_eq!(alter(&mut client, BROKER, resource, SET, "message.max.bytes", limit).0, ErrorCode::NONE);
        let setting = describe(&mut client, TOPIC, "orders", "max.message.bytes");
        assert_eq!((setting.value.as_deref(), setting.config_source), (Some(limit), source));
        assert_eq!(setting.synonyms[0].name, "message.max.bytes");
        assert!(setting.documentation.is_some_and(|text| !text.is_empty()));
        assert_eq!(produce(&mut client, "orders", large.clone()).error_code, ErrorCode::MESSAGE_TOO_LARGE);
    }
    let (code, text) = alter(&mut client, BROKER, "1", SET, "log.dirs", "/elsewhere");
    assert_eq!(
        (code, text.as_str()),
        (ErrorCode::INVALID_REQUEST, "Cannot update these configs dynamically: Set(log.dirs)")
    );
}

#[test]
fn dynamic_settings_are_persistent() {
    let mut broker = Millrace::start(&[]);
    broker.create_topic("kept", &[]);
    assert_eq!(
        alter(&mut broker.connect(), BROKER, "1", SET, "message.max.bytes", "1000").0,
        ErrorCode::NONE
    );
    assert_eq!(broker.process.terminate(), Some(0));
    broker.restart();
    let response = produce(&mut broker.connect(), "kept", batch(&[&[b'x'; 2000]]));
    assert_eq!(response.error_code, ErrorCode::MESSAGE_TOO_LARGE);
}

#[test]
fn the_connection_limit_can_be_changed() {
    let broker = Millrace::start(&[]);
    let mut client = broker.connect();
    assert!(client.is_ready());
    assert_eq!(alter(&mut client, BROKER, "", SET, "max.connections", "1").0, ErrorCode::NONE);
    assert!(!broker.connect().is_ready());
    assert_eq!(alter(&mut client, BROKER, "", DELETE, "max.connections", "").0, ErrorCode::NONE);
    assert!(broker.connect().is_ready());
}

#[test]
fn a_listener_has_a_connection_limit_of_its_own() {
    let (directory, main, limited) =
        (tempfile::tempdir().unwrap(), crate::free_address(), crate::free_address());
    let settings = [
        &format!("listeners=PLAINTEXT://{main},FOR_GUESTS://{limited}"),
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,FOR_GUESTS:PLAINTEXT",
    ];
    let launcher = [
        "env",
        "KAFKA_LISTENER_NAME_FOR__GUESTS_MAX_CONNECTIONS=1",
        "KAFKA_LISTENER_NAME_GONE_MAX_CONNECTIONS=1",
    ];
    let mut broker = Millrace::spawn_with(&launcher, main, directory.path(), &settings);
    broker.wait_ready();
    let (mut client, mut first) = (broker.connect(), Connection::open(limited));
    assert!(first.is_ready() && !Connection::open(limited).is_ready() && broker.connect().is_ready());

    let key = "listener.name.for_guests.max.connections";
    assert_eq!(alter(&mut client, BROKER, "1", SET, key, "many").0, ErrorCode::INVALID_REQUEST);
    assert_eq!(alter(&mut client, BROKER, "1", SET, key, "2").0, ErrorCode::NONE);
    assert_eq!(describe(&mut client, BROKER, "1", key).value.as_deref(), Some("2"));
    let mut second = Connection::open(limited);
    assert!(second.is_ready() && !Connection::open(limited).is_ready());
    drop(second);
    until("a closed connection does not count", || Connection::open(limited).is_ready().then_some(()));
    let output = broker.process.output();
    let warning =
        "ignoring listener.name.gone.max.connections: the listeners of broker 1 are PLAINTEXT, FOR_GUESTS";
    assert!(output.contains(warning) && output.matches("ignoring").count() == 1, "{output}");
}

#[test]
fn the_rate_of_new_connections_can_be_changed() {
    let broker = Millrace::start(&[]);
    let mut client = broker.connect();
    for key in ["max.connection.creation.rate", "listener.name.plaintext.max.connection.creation.rate"] {
        assert_eq!(alter(&mut client, BROKER, "", SET, key, "1").0, ErrorCode::NONE);
        let start = Instant::now();
        assert!((0..4).all(|_| broker.connect().is_ready()));
        assert!(start.elapsed() > Duration::from_secs(1), "{key}");
        assert_eq!(alter(&mut client, BROKER, "", DELETE, key, "").0, ErrorCode::NONE);
    }
}

#[test]
fn the_memory_for_compaction_can_be_changed() {
    let broker = Millrace::start(&["log.cleaner.backoff.ms=50"]);
    broker.create_topic("keys", &[("segment.bytes", "1048576")]);
    let mut client = broker.connect();
    for first in (0..100_000_u32).step_by(5_000) {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        for key in first..first + 5_000 {
            builder.append(-1, Some(&key.to_be_bytes()), Some(&[0; 20]), &[]);
        }
        assert_eq!(produce(&mut client, "keys", builder.build().unwrap()).error_code, ErrorCode::NONE);
    }
    assert_eq!(
        alter(&mut client, BROKER, "", SET, "log.cleaner.dedupe.buffer.size", "1048576").0,
        ErrorCode::NONE
    );
    assert_eq!(alter(&mut client, TOPIC, "keys", SET, "cleanup.policy", "compact").0, ErrorCode::NONE);
    let output = until("the log is compacted", || {
        Some(broker.process.output()).filter(|it| it.contains("log compacted"))
    });
    assert!(output.contains("incomplete=true"), "the keys do not fit in one pass: {output}");
}

#[test]
fn an_unusable_setting_does_not_block_others() {
    let broker = Millrace::start(&[]);
    let (mut client, key) = (broker.connect(), "max.connections.per.ip.overrides");
    assert_eq!(alter(&mut client, BROKER, "", SET, key, "127.0.0.1").0, ErrorCode::INVALID_REQUEST);
    // This name fails without a query to a name server.
    assert_eq!(alter(&mut client, BROKER, "", SET, key, "a\0b:5").0, ErrorCode::NONE);
    assert_eq!(alter(&mut client, BROKER, "", SET, "max.connections", "1").0, ErrorCode::NONE);
    assert!(!broker.connect().is_ready());
    assert!(broker.process.output().contains(&format!("ignoring the dynamic setting {key}: ")));
}

#[test]
fn settings_without_effect_have_a_warning_and_are_listed_and_deleted() {
    let broker = Millrace::start(&[]);
    let configs = |arguments: &[&str]| {
        let mut command = Command::new(paths::millrace());
        command.args(["kafka-configs", "--bootstrap-server", &broker.address.to_string()]).args(arguments);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let settings = [
        ("num.io.threads", "4", "4 sensitive=false"),
        ("log.preallocate", "true", "true sensitive=false"),
        ("listener.name.other.max.connections", "5", "5 sensitive=false"),
        ("listener.name.plaintext.ssl.keystore.password", "hunter2", "null sensitive=true"),
    ];
    for entity in ["--broker=1", "--broker-defaults"] {
        let before = configs(&["--describe", entity]);
        for (key, value, shown) in settings {
            let added = configs(&["--alter", entity, "--add-config", &format!("{key}={value}")]);
            let listed = configs(&["--describe", entity]);
            assert!(listed.contains(&format!("{key}={shown}")) && !listed.contains("hunter2"), "{listed}");
            assert!(added.contains(&format!("warning: {key} has no effect: ")), "{added}");
            assert!(broker.process.output().contains(&format!("ignoring the dynamic setting {key}: ")));
            configs(&["--alter", entity, "--delete-config", key]);
        }
        assert_eq!(configs(&["--describe", entity]), before);
    }
    assert!(!broker.process.output().contains("hunter2"));
}

#[test]
fn the_number_of_fetchers_changes_at_run_time() {
    let https = [local_address(), local_address()];
    let cluster = Cluster::start_with(2, |id| {
        vec![format!("http.listen={}", https[id - 1]), "min.insync.replicas=2".to_owned()]
    });
    cluster.create_topic(1, "t", 32, 2);
    wait_for_replicas(cluster.broker(1).address, "t", &[1, 2]);
    let mut client = cluster.broker(1).connect();
    let mut set = |count| alter(&mut client, BROKER, "", SET, "num.replica.fetchers", count).0;
    // The leader may still have the previous session of each fetcher.
    for (count, sessions) in [("4", 4.0..=8.0), ("-1", 1.0..=2.0), ("0", 1.0..=2.0), ("1", 1.0..=2.0)] {
        assert_eq!(set(count), ErrorCode::NONE);
        until(&format!("the follower has {count} fetch sessions"), || {
            metric(https[0], "millrace_fetch_sessions")
                .is_some_and(|open| sessions.contains(&open))
                .then_some(())
        });
        for partition in cluster.partitions(1, "t") {
            let request = produce_request("t", partition.partition_index, -1, Some(batch(&[b"x"])));
            let response = cluster.broker(partition.leader_id).connect().request(&request, PRODUCE_VERSION);
            assert_eq!(response.responses[0].partition_responses[0].error_code, ErrorCode::NONE);
        }
    }
    assert_ne!(set("many"), ErrorCode::NONE);
}

#[test]
fn a_long_key_is_refused_with_the_limit() {
    let broker = Millrace::start(&[]);
    broker.create_topic("orders", &[]);
    let mut client = broker.connect();
    // Strings of the protocol have at most 32,767 bytes.
    for (kind, resource, start) in [(BROKER, "1", "log."), (BROKER, "", "ssl."), (TOPIC, "orders", "max.")] {
        let (code, text) =
            alter(&mut client, kind, resource, SET, &(start.to_owned() + &"x".repeat(31_996)), "1");
        assert_eq!(code, ErrorCode::INVALID_CONFIG);
        assert!(text.len() < 200 && text.ends_with("has 32000 bytes; the limit is 1024"), "{text:.200}");
    }
}

/// A metadata request that creates the topic.
fn metadata_of(topic: &str) -> MetadataRequest {
    let topic = MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() };
    MetadataRequest { topics: Some(vec![topic]), allow_auto_topic_creation: true, ..Default::default() }
}

#[test]
fn sighup_reloads_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("server.properties");
    std::fs::write(&file, "message.max.bytes=100000\nnum.partitions=1\n").unwrap();
    let (process, address) = crate::serve(directory.path(), &["server.properties"]);
    let mut client = Connection::open(address);
    assert_eq!(client.request(&metadata_of("reloaded"), 4).topics[0].error_code, ErrorCode::NONE);
    let large = batch(&[&[b'x'; 2000]]);
    assert_eq!(produce(&mut client, "reloaded", large.clone()).error_code, ErrorCode::NONE);
    std::fs::write(&file, "message.max.bytes=1000\nnum.partitions=3\n").unwrap();
    process.signal(Signal::HUP);
    until("the smaller limit is in effect", || {
        (produce(&mut client, "reloaded", large.clone()).error_code == ErrorCode::MESSAGE_TOO_LARGE)
            .then_some(())
    });
    assert!(process.output().contains("restart the broker to apply these settings: num.partitions"));
    std::fs::write(&file, "message.max.byte=1\n").unwrap();
    process.signal(Signal::HUP);
    until("the error is logged", || {
        process.output().contains("did you mean message.max.bytes?").then_some(())
    });
    assert!(client.is_ready());
}

#[test]
fn log_levels_can_be_described_and_altered() {
    let broker = Millrace::start(&[]);
    let mut client = broker.connect();
    assert_eq!(describe(&mut client, BROKER_LOGGER, "1", "root").value.as_deref(), Some("INFO"));
    assert_eq!(
        alter(&mut client, BROKER_LOGGER, "1", SET, "millrace::controller", "DEBUG").0,
        ErrorCode::NONE
    );
    assert_eq!(
        describe(&mut client, BROKER_LOGGER, "1", "millrace::controller").value.as_deref(),
        Some("DEBUG")
    );
    broker.create_topic("logged", &[]);
    until("the controller logs what it writes", || {
        broker.process.output().contains("metadata written").then_some(())
    });
    let errors = [
        (SET, "kafka.server.KafkaApis", "INFO", "Logger kafka.server.KafkaApis does not exist!"),
        (DELETE, "root", "", "Removing the log level of the root logger is not allowed"),
        (2, "root", "x", "APPEND operation is not allowed for the BROKER_LOGGER resource"),
    ];
    for (operation, logger, level, text) in errors {
        assert_eq!(alter(&mut client, BROKER_LOGGER, "1", operation, logger, level).1, text);
    }
}

#[test]
fn topics_in_the_environment_are_created_at_the_start() {
    let directory = tempfile::tempdir().unwrap();
    let variables = [("KAFKA_CREATE_TOPICS", "a:1:1,b:3:1:compact,c:1:3")];
    for _start in ["creates the topics", "finds them"] {
        let (mut process, address) = crate::serve_with(directory.path(), &[], &variables);
        let mut client = Connection::open(address);
        let listed = client.request(&MetadataRequest { topics: None, ..Default::default() }, 4).topics;
        let mut listed: Vec<_> =
            listed.into_iter().map(|topic| (topic.name.unwrap(), topic.partitions.len())).collect();
        listed.sort();
        assert_eq!(listed, [("a".to_owned(), 1), ("b".to_owned(), 3)]);
        assert_eq!(describe(&mut client, TOPIC, "b", "cleanup.policy").value.as_deref(), Some("compact"));
        let output = process.output();
        assert!(output.contains("cannot create topic c (KAFKA_CREATE_TOPICS): "), "{output}");
        assert!(!output.contains("cannot create topic a"), "{output}");
        assert_eq!(process.terminate(), Some(0));
    }
}
