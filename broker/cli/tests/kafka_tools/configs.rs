//! `kafka-configs`.

use crate::support::with_brokers;

#[test]
fn describes_and_alters_settings() {
    with_brokers(|brokers| {
        brokers.compare(
            &[("add.properties", "retention.ms=5000\nsegment.bytes = 1048576\n")],
            "
            kafka-topics --create --topic t --config retention.ms=1000
            kafka-topics --create --topic other
            kafka-configs --describe --entity-type topics --entity-name t
            kafka-configs --describe --topic t
            kafka-configs --describe --topic t --all
            kafka-configs --describe --entity-type topics
            kafka-configs --describe --topic missing
            kafka-configs --describe --topic missing --all
            kafka-configs --alter --topic t --add-config max.message.bytes=12345
            kafka-configs --alter --entity-type topics --entity-name t --add-config cleanup.policy=[compact,delete],retention.ms=2000
            kafka-configs --describe --topic t
            kafka-configs --alter --topic t --delete-config retention.ms,max.message.bytes
            kafka-configs --alter --topic t --delete-config retention.ms
            kafka-configs --alter --topic t --add-config-file {files}/add.properties
            kafka-configs --alter --topic t --add-config segment.bytes=2097152 --delete-config retention.ms
            kafka-configs --describe --topic t
            kafka-configs --describe --entity-type brokers --entity-name 1
            kafka-configs --describe --broker 1
            kafka-configs --describe --entity-type brokers
            kafka-configs --describe --entity-type brokers --entity-default
            kafka-configs --alter --broker 1 --add-config log.cleaner.threads=2
            kafka-configs --alter --entity-type brokers --entity-default --add-config message.max.bytes=2000000
            kafka-configs --describe --broker 1
            kafka-configs --describe --broker-defaults
            kafka-configs --alter --broker 1 --delete-config log.cleaner.threads
            kafka-configs --alter --broker-defaults --delete-config message.max.bytes
            kafka-configs --alter --group g --add-config consumer.session.timeout.ms=50000
            kafka-configs --alter --group g --delete-config consumer.session.timeout.ms
            ",
        );
    });
}

/// Only on Kafka: without ListConfigResources (KIP-1142), Kafka's tool cannot describe groups without members.
#[test]
fn describes_settings_of_groups_without_members() {
    with_brokers(|brokers| {
        brokers.compare_on_kafka(
            &[],
            "
            kafka-configs --alter --group g --add-config consumer.session.timeout.ms=50000
            kafka-configs --describe --group g
            kafka-configs --describe --entity-type groups --entity-name g
            kafka-configs --describe --group g --all
            kafka-configs --alter --group g --delete-config consumer.session.timeout.ms
            ",
        );
    });
}

#[test]
fn alters_and_describes_quotas_and_credentials() {
    let describes = "
        kafka-configs --describe --entity-type users
        kafka-configs --describe --entity-type clients
        kafka-configs --describe --entity-type ips
        kafka-configs --describe --entity-type users --entity-name anna
        kafka-configs --describe --user anna --client app
        kafka-configs --describe --user nobody
        kafka-configs --describe --user-defaults
        kafka-configs --describe --client-defaults
        kafka-configs --describe --entity-type users --entity-type clients
        kafka-configs --describe --entity-type users --entity-name anna --entity-name app
    ";
    with_brokers(|brokers| {
        brokers.compare(&[], describes);
        let script = format!(
            "
            kafka-configs --alter --user anna --add-config producer_byte_rate=10485760,consumer_byte_rate=1024
            kafka-configs --alter --user anna --add-config SCRAM-SHA-256=[iterations=4096,password=a]
            kafka-configs --alter --user anna --add-config SCRAM-SHA-512=[iterations=8192,password=a]
            kafka-configs --alter --user bert --add-config SCRAM-SHA-512=[password=b]
            kafka-configs --alter --user anna --client app --add-config request_percentage=0.0005,controller_mutation_rate=2.5
            kafka-configs --alter --user-defaults --add-config producer_byte_rate=1
            kafka-configs --alter --client app --add-config producer_byte_rate=2
            kafka-configs --alter --client-defaults --add-config producer_byte_rate=3
            kafka-configs --alter --ip 127.0.0.9 --add-config connection_creation_rate=4
            kafka-configs --alter --ip-defaults --add-config connection_creation_rate=10000000
            kafka-configs --alter --user anna --add-config producer_byte_rate=1,SCRAM-SHA-256=[password=a]
            kafka-configs --alter --user anna --add-config producer_byte_rate=fast
            kafka-configs --alter --user anna --add-config producer_byte_rate=0
            kafka-configs --alter --user anna --add-config connection_creation_rate=1
            kafka-configs --alter --user anna --delete-config request_percentage
            kafka-configs --alter --client app --add-config SCRAM-SHA-256=[password=a]
            kafka-configs --alter --ip 127.0.0.9 --add-config producer_byte_rate=1
            {describes}
            kafka-configs --alter --ip-defaults --delete-config connection_creation_rate
            kafka-configs --alter --user anna --delete-config producer_byte_rate,consumer_byte_rate
            kafka-configs --alter --user anna --delete-config SCRAM-SHA-256
            kafka-configs --alter --user anna --delete-config SCRAM-SHA-512
            kafka-configs --alter --user bert --delete-config SCRAM-SHA-512
            kafka-configs --alter --user anna --client app --delete-config request_percentage,controller_mutation_rate
            kafka-configs --alter --user-defaults --delete-config producer_byte_rate
            kafka-configs --alter --client app --delete-config producer_byte_rate
            kafka-configs --alter --client-defaults --delete-config producer_byte_rate
            kafka-configs --alter --ip 127.0.0.9 --delete-config connection_creation_rate
            "
        );
        brokers.compare(&[], &script);
    });
}

#[test]
fn rejects_invalid_arguments() {
    with_brokers(|brokers| {
        brokers.compare(
            &[],
            "
            alone kafka-configs
            alone kafka-configs --help
            alone kafka-configs --version
            alone kafka-configs --describe --topic t
            alone kafka-configs --describe --topic t --nonsense
            kafka-configs
            kafka-configs --describe
            kafka-configs --alter --describe --topic t
            kafka-configs --describe --topic t --add-config a=b
            kafka-configs --describe --entity-type nonsense
            kafka-configs --describe --entity-type topics --entity-type topics
            kafka-configs --describe --entity-type topics --entity-type brokers
            kafka-configs --describe --entity-type topics --topic t
            kafka-configs --describe --entity-type topics --entity-default
            kafka-configs --describe --entity-type brokers --entity-name x
            kafka-configs --describe --broker 77
            kafka-configs --describe --entity-type broker-loggers
            kafka-configs --describe --topic 'a b'
            kafka-configs --alter --topic t
            kafka-configs --alter --entity-type topics --add-config a=b
            kafka-configs --alter --entity-type brokers --add-config a=b
            kafka-configs --alter --topic t --add-config a
            kafka-configs --alter --topic t --add-config a=b=c
            kafka-configs --alter --topic t --add-config 'a b=c'
            kafka-configs --alter --topic t --add-config retention.ms=1
            kafka-topics --create --topic t
            kafka-configs --alter --topic t --add-config nonsense=1
            kafka-configs --alter --topic t --add-config retention.ms=soon
            kafka-configs --alter --topic t --add-config cleanup.policy=nonsense
            kafka-configs --alter --topic t --add-config a=b --add-config-file x
            kafka-configs --alter --topic t --add-config-file {files}/missing
            kafka-configs --alter --topic t --delete-config nonsense
            kafka-configs --alter --broker 1 --add-config log.dirs=/elsewhere
            kafka-configs --alter --broker 1 --add-config nonsense.key=1
            kafka-configs --alter --broker 1 --add-config num.io.threads=x
            kafka-configs --alter --topic t --broker 1 --add-config a=b
            kafka-configs --describe --bootstrap-controller {bootstrap} --topic t
            ",
        );
    });
}
