//! Client properties.

use super::*;
use crate::topic_partition::IsolationLevel;
use millrace_protocol::records::Compression;

fn message<T: std::fmt::Debug>(result: Result<T, ClientError>) -> String {
    match result.unwrap_err() {
        ClientError::Config { message, .. } => message,
        other => panic!("{other}"),
    }
}

const BOOTSTRAP: (&str, &str) = ("bootstrap.servers", "localhost:9092");

#[test]
fn misspelled_keys_are_errors_and_other_unknown_keys_are_returned() {
    for (wrong, right) in [
        ("secruity.protocol", "security.protocol"),
        ("security.protocl", "security.protocol"),
        ("bootstrap.server", "bootstrap.servers"),
        ("lingr.ms", "linger.ms"),
    ] {
        let error = message(ClientConfig::from_properties([BOOTSTRAP, (wrong, "SSL")]));
        assert_eq!(error, format!("Unknown property {wrong}: did you mean {right}?"));
    }
    let keys = [BOOTSTRAP, ("schema.registry.url", "http://a"), ("acks", "all"), ("group.id", "g")];
    assert_eq!(ClientConfig::from_properties(keys).unwrap().unknown, ["schema.registry.url"]);
    let of_connect = "producer.ssl.endpoint.identification.algorithm";
    assert_eq!(
        ClientConfig::from_properties([BOOTSTRAP, (of_connect, "https")]).unwrap().unknown,
        [of_connect]
    );
}

#[test]
fn settings_of_tls_and_sasl_need_a_security_protocol() {
    for key in ["ssl.truststore.location", "sasl.mechanism", "sasl.username"] {
        let error = message(ClientConfig::from_properties([BOOTSTRAP, (key, "x")]));
        assert!(error.starts_with(&format!("{key} is set and security.protocol is not: ")), "{error}");
        ClientConfig::from_properties([BOOTSTRAP, (key, "x"), ("security.protocol", "PLAINTEXT")]).unwrap();
        ClientConfig::from_properties([BOOTSTRAP, (key, " ")]).unwrap();
    }
}

#[test]
fn producer_properties_are_read() {
    let config = ProducerConfig::from_properties([
        ("bootstrap.servers", "a:1, b:2"),
        ("acks", "1"),
        ("linger.ms", "20"),
        ("batch.size", "1000"),
        ("compression.type", "zstd"),
        ("max.in.flight.requests.per.connection", "1"),
        ("request.timeout.ms", "1000"),
        ("delivery.timeout.ms", "2000"),
    ])
    .unwrap();
    assert_eq!(config.client.bootstrap_servers, ["a:1", "b:2"]);
    assert_eq!(config.acks, Acks::Leader);
    assert!(!config.idempotence, "acks=1 turns the default off");
    assert_eq!(config.batching.linger.as_millis(), 20);
    assert_eq!(config.batching.compression, Compression::Zstd);
    assert_eq!(config.client.in_flight_max, 1);
    assert_eq!(config.delivery_timeout.as_millis(), 2000);
}

#[test]
fn invalid_values_are_errors() {
    let cases = [
        (
            ("linger.ms", "x"),
            "Invalid value 'x' for linger.ms: expected a whole number from 0 to 9223372036854775807",
        ),
        (
            ("batch.size", "3000000000"),
            "Invalid value '3000000000' for batch.size: expected a whole number from 0 to 2147483647",
        ),
        (("acks", "2"), "Invalid value '2' for acks: expected one of all, -1, 0, 1"),
        (
            ("delivery.timeout.ms", "10"),
            "delivery.timeout.ms must not be less than linger.ms + request.timeout.ms",
        ),
        (
            ("security.protocol", "SASL_SSL"),
            "sasl.mechanism: the default, GSSAPI, is not supported; use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER",
        ),
        (("bootstrap.servers", "SSL://a:9093"), "SSL://a:9093 needs security.protocol=SSL"),
        (("bootstrap.servers", "nowhere"), "Invalid url in bootstrap.servers: nowhere"),
        (("bootstrap.servers", ""), "bootstrap.servers is missing"),
    ];
    for (pair, expected) in cases {
        assert_eq!(message(ProducerConfig::from_properties([BOOTSTRAP, pair])), expected);
    }
}

#[test]
fn requested_idempotence_rejects_contradictions() {
    let requested = ("enable.idempotence", "true");
    for (pair, needs) in [
        (("acks", "1"), "acks=all"),
        (("max.in.flight.requests.per.connection", "6"), "at most 5"),
        (("retries", "0"), "retries greater than 0"),
    ] {
        let error = message(ProducerConfig::from_properties([BOOTSTRAP, requested, pair]));
        assert!(error.contains(needs), "{error}");
        assert!(!ProducerConfig::from_properties([BOOTSTRAP, pair]).unwrap().idempotence);
    }
}

#[test]
fn consumer_properties_are_read() {
    let config = ConsumerConfig::from_properties([
        BOOTSTRAP,
        ("group.id", "g"),
        ("auto.offset.reset", "earliest"),
        ("isolation.level", "read_committed"),
        (
            "partition.assignment.strategy",
            "org.apache.kafka.clients.consumer.CooperativeStickyAssignor,range",
        ),
        ("max.poll.records", "7"),
    ])
    .unwrap();
    let group = config.group.unwrap();
    assert_eq!(group.assignors, [AssignorKind::CooperativeSticky, AssignorKind::Range]);
    assert_eq!(config.offsets.reset, OffsetReset::Earliest);
    assert!(config.offsets.auto_commit);
    assert_eq!(config.fetch.isolation, IsolationLevel::ReadCommitted);
    assert_eq!(config.poll_records_max, 7);
}

#[test]
fn without_a_group_there_is_no_auto_commit() {
    let config = ConsumerConfig::from_properties([BOOTSTRAP]).unwrap();
    assert!(config.group.is_none() && !config.offsets.auto_commit);
    let error = message(ConsumerConfig::from_properties([BOOTSTRAP, ("enable.auto.commit", "true")]));
    assert_eq!(error, "enable.auto.commit=true needs a group.id");
}

#[test]
fn offset_reset_by_duration() {
    for (text, seconds) in [("by_duration:PT1H", 3600), ("by_duration:P1DT2H3M4S", 93_784)] {
        let config = ConsumerConfig::from_properties([BOOTSTRAP, ("auto.offset.reset", text)]).unwrap();
        assert_eq!(config.offsets.reset, OffsetReset::ByDuration(Duration::from_secs(seconds)));
    }
    for text in ["by_duration:", "by_duration:P", "by_duration:P1H", "by_duration:-PT1H", "sometimes"] {
        assert!(ConsumerConfig::from_properties([BOOTSTRAP, ("auto.offset.reset", text)]).is_err(), "{text}");
    }
}

#[test]
fn addresses_are_split_as_in_java() {
    for (address, host, port) in [
        ("localhost:9092", "localhost", 9092),
        ("[::1]:1234", "::1", 1234),
        ("PLAINTEXT://broker.example:9", "broker.example", 9),
    ] {
        assert_eq!(split_address(address, &Security::default()).unwrap(), (host.to_owned(), port));
    }
    for address in ["localhost", ":9092", "host:", "host:99999", "a b:1"] {
        assert!(split_address(address, &Security::default()).is_err(), "{address}");
    }
}

#[test]
fn addresses_have_a_default_port() {
    assert_eq!(
        with_default_ports("localhost, [::1],a:9093,[::1]:9093"),
        "localhost:9092,[::1]:9092,a:9093,[::1]:9093"
    );
    assert_eq!(with_default_ports(""), "");
}
