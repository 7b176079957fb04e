//! Several bootstrap servers.

use std::net::TcpListener;

use millrace_tests::Millrace;

use crate::support::{each_broker, kafka_tool, millrace};

#[test]
fn servers_of_different_clusters_are_refused() {
    let brokers = [Millrace::start(&[]), Millrace::start(&[])];
    let servers = format!("{},{}", brokers[0].address, brokers[1].address);
    let mut errors = ["topics create split", "topics list", "produce split"]
        .map(|command| millrace(&format!("{command} -b {servers}"), b"a\n").failed(1))
        .to_vec();
    errors.push(millrace(&format!("cluster health -b {servers}"), b"").out);
    for (tool, options) in [
        ("kafka-topics", "--create --topic split"),
        ("kafka-console-producer", "--topic split"),
        ("kafka-console-consumer", "--topic split --timeout-ms 1"),
        ("kafka-broker-api-versions", ""),
    ] {
        errors.push(kafka_tool(tool, &format!("--bootstrap-server {servers} {options}")).failed(1));
    }
    for Millrace { address, .. } in &brokers {
        for error in &errors {
            assert!(
                error.contains("different clusters") && error.contains(&format!("{address} in cluster ")),
                "{error}"
            );
        }
        assert_eq!(millrace(&format!("topics list -q -b {address}"), b"").ok(), "");
    }
}

#[test]
fn servers_that_are_down_or_hang_are_not_compared() {
    let hanging = TcpListener::bind("127.0.0.1:0").unwrap();
    each_broker(|broker| {
        let address = broker.address();
        let same = address.replace("127.0.0.1", "localhost");
        let servers = format!("{},127.0.0.1:1,{address},{same}", hanging.local_addr().unwrap());
        millrace(&format!("topics list -b {servers}"), b"").ok();
        kafka_tool("kafka-topics", &format!("--list --bootstrap-server {servers}")).ok();
    });
}
