//! Generates the pages of APIs and metrics from the responses of running brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::{
    AcknowledgeType, Admin, Client, ClientConfig, CommittedOffset, QuotaEntity, ShareConsumer,
    ShareConsumerConfig, TopicPartition,
};
use millrace_metadata::image::registered_features;
use millrace_protocol::ApiKey;
use millrace_protocol::messages::api_versions::ApiVersionsRequest;
use millrace_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use millrace_protocol::messages::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use millrace_protocol::messages::sasl_authenticate::SaslAuthenticateRequest;
use millrace_protocol::messages::sasl_handshake::SaslHandshakeRequest;
use millrace_protocol::messages::scheduled_jobs::{ScheduledJob, ScheduledJobsRequest};
use millrace_tests::manual::{check_page, metrics_table, table};
use millrace_tests::{
    Cluster, Connection, Millrace, Pki, RawProducer, http_get, local_address, records, until,
};

use crate::TEST;

fn range(min: i16, max: i16) -> String {
    if min == max { min.to_string() } else { format!("{min}–{max}") }
}

#[test]
fn the_page_of_apis_is_current() {
    let (clients, controllers) = (local_address(), local_address());
    let listeners = format!("listeners=PLAINTEXT://{clients},CONTROLLER://{controllers}");
    let voters = format!("controller.quorum.voters=1@{controllers}");
    let _broker = Millrace::start_at(clients, &[&listeners, &voters, "controller.listener.names=CONTROLLER"]);
    let request = ApiVersionsRequest {
        client_software_name: "manual".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let responses = [clients, controllers].map(|address| Connection::open(address).request(&request, 4));

    let mut versions: BTreeMap<i16, [String; 2]> = BTreeMap::new();
    for (listener, response) in responses.iter().enumerate() {
        assert!(response.error_code.is_ok(), "{response:?}");
        for api in &response.api_keys {
            versions.entry(api.api_key).or_default()[listener] = range(api.min_version, api.max_version);
        }
    }
    let rows = |of_kafka: bool| {
        let rows = versions.clone().into_iter().filter_map(|(number, [clients, controllers])| {
            let key = ApiKey::from_number(number).unwrap();
            ((key < ApiKey::DescribeReplicas) == of_kafka)
                .then(|| [number.to_string(), key.name().into(), clients, controllers])
        });
        table(["key", "API", "client listener", "controller listener"], rows)
    };
    let (kafkas, own) = (rows(true), rows(false));
    // ApiVersions lists those that Kafka lacks only while their level is above 0.
    let features = registered_features().map(|(name, min, max)| [format!("`{name}`"), range(min, max)]);
    let features = table(["feature", "levels"], features);
    let page = format!(
        "# Supported APIs

The versions that a node with the roles broker and controller lists in its ApiVersions responses. \
A controller listener that is also \
`inter.broker.listener.name` serves the APIs of both columns. Otherwise, its Fetch reads only the metadata log.

This command prints the versions of a running cluster:

```sh
millrace cluster api-versions
```

## Kafka's APIs

Some APIs of [missing features](../../../README.md#limits), such as delegation tokens, are listed so that clients get a clear \
error or an empty list.

{kafkas}
## Millrace's own APIs

Brokers, the command line and the operator send these, and only if ApiVersions lists them.

{own}
## Features

`millrace kafka-features --bootstrap-server localhost:9092 describe` prints the levels that a cluster uses. Only Millrace has \
the features after `streams.version`, and the command lists them only above level 0.

{features}"
    );
    check_page("broker/docs/reference/apis.md", TEST, &page);
}

#[test]
fn the_page_of_metrics_is_current() {
    let http = [(); 3].map(|()| local_address());
    let cluster = Cluster::start_with(3, |id| vec![format!("http.listen={}", http[id - 1])]);
    // With a replica on each broker, the coordinator of the group can compute its lag.
    cluster.create_topic(1, "orders", 1, 3);
    until("the leader stores a record", || {
        let produce = |broker: &Millrace| {
            records::produce(&mut broker.connect(), "orders", records::batch(&[b"a"])).error_code.is_ok()
        };
        cluster.brokers.iter().any(produce).then_some(())
    });
    let brokers: Vec<_> = cluster.brokers.iter().map(|broker| broker.address).collect();
    RawProducer::init(&brokers, "open", "orders").begin().write("b", 0);
    // The metric for errors exists after the first one.
    let response = records::produce(&mut cluster.broker(1).connect(), "missing", records::batch(&[b"a"]));
    assert!(response.error_code.is_err(), "{response:?}");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut worker = runtime.block_on(async {
        let config = ClientConfig::new(&cluster.broker(1).address.to_string());
        let admin = Admin::new(Client::new(config).unwrap());
        let offsets = vec![(TopicPartition::new("orders", 0), CommittedOffset::at(0))];
        admin.alter_group_offsets("billing", offsets).await.unwrap().remove(0).1.unwrap();
        let offsets = vec![(TopicPartition::new("orders", 0), 0)];
        admin.alter_share_group_offsets("workers", offsets).await.unwrap().remove(0).1.unwrap();
        ShareConsumer::new(ShareConsumerConfig::new(&brokers[0].to_string(), "workers"), ["orders"]).unwrap()
    });
    until("the worker holds a record", || {
        runtime.block_on(worker.poll(Duration::from_millis(100))).unwrap().pop()
    });
    // A consumer joins the queue by mistake. Only the coordinator knows the group.
    let join = JoinGroupRequest {
        group_id: "workers".to_owned(),
        session_timeout_ms: 30_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".to_owned(), ..Default::default() }],
        ..Default::default()
    };
    for broker in &cluster.brokers {
        assert!(broker.connect().request(&join, 3).error_code.is_err());
    }

    // The metrics of certificates need a listener with TLS, and a connection that it refuses.
    // Those of tokens need one with OAUTHBEARER, and those of backups a store.
    let store = tempfile::tempdir().unwrap();
    let (pki, [plain, tls, sasl, passwords, http_of_tls]) =
        (Pki::default(), [(); 5].map(|()| local_address()));
    pki.write("jwks.json", r#"{"keys":[]}"#);
    pki.issue("broker", "ca");
    let settings = [
        format!("listeners=PLAINTEXT://{plain},SSL://{tls},SASL_SSL://{sasl},SASL_PLAINTEXT://{passwords}"),
        "listener.name.sasl_plaintext.sasl.enabled.mechanisms=PLAIN".to_owned(),
        r#"listener.name.sasl_plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_shop="right";"#.to_owned(),
        "sasl.enabled.mechanisms=OAUTHBEARER".to_owned(),
        format!("sasl.oauthbearer.jwks.endpoint.url=file:{}", pki.path("jwks.json").display()),
        "sasl.oauthbearer.expected.issuer=shop".to_owned(),
        format!("http.listen={http_of_tls}"),
        format!("object.storage.url=file://{}", store.path().display()),
        pki.setting("ssl.keystore.location", "broker.pem"),
        "log.retention.check.interval.ms=1000".to_owned(),
    ];
    let secured = Millrace::start_at(plain, &settings.each_ref().map(String::as_str));
    secured.create_topic("delayed", &[]);
    let state =
        r#"{"revision":1,"phase":"copying","source_cluster_id":"a","source_topic_id":"","partitions":1}"#;
    secured.create_topic("mirrored", &[("mirror.source", "old"), ("mirror.state", state)]);
    std::io::Write::write_all(&mut std::net::TcpStream::connect(tls).unwrap(), b"plaintext").unwrap();

    for password in ["right", "wrong"] {
        let mut connection = Connection::open(passwords);
        connection.request(&SaslHandshakeRequest { mechanism: "PLAIN".to_owned() }, 1);
        let login = SaslAuthenticateRequest { auth_bytes: format!("\0shop\0{password}").into() };
        assert_eq!(connection.request(&login, 2).error_code.is_ok(), password == "right");
    }

    secured.create_topic("full", &[("backlog.max.bytes", "0")]);
    let jobs = vec![ScheduledJob { delay_ms: 86_400_000, ..Default::default() }];
    let schedule = ScheduledJobsRequest { topic: "delayed".to_owned(), jobs, ..Default::default() };
    assert!(secured.connect().request(&schedule, 0).error_code.is_ok());

    // A group and a queue have lost one record, and the next one fills the topic.
    let batch = records::batch(&[b"lost", b"at risk"]);
    secured.create_topic("short", &[("retention.bytes", &batch.len().to_string()), ("retention.ms", "-1")]);
    assert!(records::produce(&mut secured.connect(), "short", batch).error_code.is_ok());
    runtime.block_on(async {
        let admin = Admin::new(Client::new(ClientConfig::new(&plain.to_string())).unwrap());
        let partition = TopicPartition::new("short", 0);
        for (group, offset) in [("slow", 0), ("beyond-the-end", 5)] {
            let offsets = vec![(partition.clone(), CommittedOffset::at(offset))];
            admin.alter_group_offsets(group, offsets).await.unwrap().remove(0).1.unwrap();
        }
        let starts = vec![(partition.clone(), 0)];
        admin.alter_share_group_offsets("slow-queue", starts).await.unwrap().remove(0).1.unwrap();
        admin.delete_records(vec![(partition, 1)]).await.unwrap().remove(0).1.unwrap();
    });

    // The group `slow` drops one of two topics.
    for topics in [&["full", "short"][..], &["full"]] {
        let join = ConsumerGroupHeartbeatRequest {
            group_id: "slow".to_owned(),
            member_id: "a".to_owned(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(topics.iter().map(|topic| (*topic).to_owned()).collect()),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        assert!(secured.connect().request(&join, 1).error_code.is_ok());
    }

    // Another queue gives up a job.
    secured.create_topic("failing", &[]);
    assert!(records::produce(&mut secured.connect(), "failing", records::batch(&[b"a"])).error_code.is_ok());
    let mut failing = runtime.block_on(async {
        let admin = Admin::new(Client::new(ClientConfig::new(&plain.to_string())).unwrap());
        let starts = vec![(TopicPartition::new("failing", 0), 0)];
        admin.alter_share_group_offsets("failing", starts).await.unwrap().remove(0).1.unwrap();
        ShareConsumer::new(ShareConsumerConfig::new(&plain.to_string(), "failing"), ["failing"]).unwrap()
    });
    let job = until("the job arrives", || {
        runtime.block_on(failing.poll(Duration::from_millis(100))).unwrap().pop()
    });
    runtime
        .block_on(async { failing.acknowledge([(&job, AcknowledgeType::Reject)]).await })
        .remove(0)
        .unwrap();

    // A client exceeds its quota.
    runtime.block_on(async {
        let admin = Admin::new(Client::new(ClientConfig::new(&plain.to_string())).unwrap());
        let quota = [("producer_byte_rate", Some(100.0))];
        admin.alter_client_quotas(&QuotaEntity::user("ANONYMOUS"), &quota).await.unwrap();
    });
    until("the client is throttled", || {
        records::produce(&mut secured.connect(), "growing", records::batch(&[&[0; 1000]]));
        http_get(http_of_tls, "/metrics").1.contains("millrace_client_throttle_seconds_total{").then_some(())
    });

    let metrics = until("each metric has a series", || {
        let pages = [http[0], http[1], http[2], http_of_tls].map(|address| http_get(address, "/metrics").1);
        metrics_table(&pages.concat()).inspect_err(|name| eprintln!("{name} has no series")).ok()
    });
    let page = format!(
        "# Metrics of the broker

Each broker serves these at `/metrics` on port 9644 (`http.listen`). Names that start with `kafka_` are those that \
dashboards for kafka_exporter, kafka-lag-exporter and Strimzi query. The leader of a partition reports its series, or the active \
controller while it has none, and the coordinator of a group reports those of the group, so scrape all brokers. \
A partition without a leader has only its numbers of replicas, because its offsets and lags are unknown. As in Kafka, followers also report \
`kafka_log_log_size` and `kafka_cluster_partition_*`. The operator has \
[its own metrics](operator-metrics.md).

```sh
curl -s localhost:9644/metrics | grep ^kafka_consumergroup_lag
```

{metrics}"
    );
    check_page("broker/docs/reference/metrics.md", TEST, &page);
}
