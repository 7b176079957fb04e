//! Transactions and a group with the consumer protocol continue while their coordinators move between Apache Kafka and Millrace.

use millrace_tests::{MixedCluster, local_address, paths};

use super::{Client, KAFKA, MILLRACE, SETTINGS};

mod commands;
mod handover;

const TRANSACTIONS: &str = "__transaction_state";
const GROUPS: &str = "__consumer_offsets";

#[test]
#[ignore = "long: make test-long"]
fn coordinators_move_between_kafka_and_millrace() {
    let heartbeats =
        ["group.consumer.heartbeat.interval.ms=500", "group.consumer.min.heartbeat.interval.ms=500"];
    let Some(cluster) = MixedCluster::start(local_address(), &[SETTINGS, &heartbeats].concat()) else {
        return paths::report_skipped("mixed", "Kafka's jars are not installed");
    };
    let kafka = cluster.start_kafka(KAFKA);
    let _millrace = cluster.start_millrace(MILLRACE);
    // Each transaction writes its number to a topic on each broker, and commits it as the offset of the group.
    let mut client =
        Client::start("MixedClient", &[&KAFKA.to_string(), &MILLRACE.to_string()], kafka.address);
    client.wait_for("started");
    for topic in [TRANSACTIONS, GROUPS] {
        cluster.reassign(kafka.address, topic, &[KAFKA]);
    }
    client.expect("rebalance", "lost 0");

    let (mut number, mut committed) = (0, Vec::new());
    let mut begin = |client: &mut Client| {
        number += 1;
        client.expect(&format!("begin {number}"), "done");
        number
    };
    for level in [2, 0] {
        let arguments = ["downgrade", "--feature", &format!("transaction.version={level}")];
        let _output = cluster.run_tool("org.apache.kafka.tools.FeatureCommand", kafka.address, &arguments);
        // After a downgrade, Kafka 4.1.1 rejects a transactional id that has used level 2.
        let restart = format!("restart level-{level}");
        client.expect(&restart, "done");
        // All four placements of the two coordinators.
        for (topic, broker) in
            [(GROUPS, MILLRACE), (TRANSACTIONS, MILLRACE), (GROUPS, KAFKA), (TRANSACTIONS, KAFKA)]
        {
            println!("transaction.version={level}, {topic} moves to broker {broker}");
            committed.push(begin(&mut client));
            cluster.reassign(kafka.address, topic, &[broker]);
            client.expect("commit", "done");
            // The other kind of coordinator raises the group's epoch. After a rebalance, the members have the new one.
            client.expect("rebalance", "lost 0");
            begin(&mut client);
            client.expect("abort", "done");
            committed.push(begin(&mut client));
            client.expect("commit", "done");
            // The new producer aborts the transaction of the old one.
            begin(&mut client);
            client.expect(&restart, "done");

            client
                .expect("read", &format!("{committed:?} {committed:?} offset {}", committed.last().unwrap()));
        }
    }
}
