//! Transactions and a group with the consumer protocol continue while their partitions and coordinators move between Apache Kafka
//! and Millrace.

use super::*;

mod commands;
mod handover;

const TRANSACTIONS: &str = "__transaction_state";
const GROUPS: &str = "__consumer_offsets";

#[test]
fn coordinators_move_between_kafka_and_millrace() {
    let heartbeats =
        ["group.consumer.heartbeat.interval.ms=500", "group.consumer.min.heartbeat.interval.ms=500"];
    let Some(cluster) = MixedCluster::start(local_address(), &[SETTINGS, &heartbeats].concat()) else {
        return paths::missing_tool("Kafka");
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

#[test]
fn consumers_read_the_same_transactions_as_from_kafka() {
    let Some(cluster) = MixedCluster::start(local_address(), SETTINGS) else {
        return paths::missing_tool("Kafka");
    };
    let kafka = cluster.start_kafka(KAFKA);
    let mut writer = Client::start("TransactionalClient", &["write"], kafka.address);
    writer.wait_for("written");
    cluster.disable_features(kafka.address);
    writer.continue_to("open");
    let expected = read_committed(kafka.address);
    assert_eq!(expected.iter().filter(|line| line.contains(" committed-")).count(), 6000);
    assert_eq!(expected.len(), 6002, "only committed records and two ends");
    check_offsets(kafka.address, Err(ErrorCode::UNSTABLE_OFFSET_COMMIT));

    let mut millrace = cluster.start_millrace(MILLRACE);
    TOPICS.iter().for_each(|topic| cluster.reassign(millrace.address, topic, &[MILLRACE]));
    // The partition is larger than every fetch limit: the largest is 55 MiB.
    assert!(files(&millrace.data, "events", &["log"]).len() > 15);
    check_offsets(millrace.address, Err(ErrorCode::UNSTABLE_OFFSET_COMMIT));
    assert_same(&read_committed(millrace.address), &expected);

    let arguments = ["describe-producers", "--topic", "events", "--partition", "0"];
    let producers =
        cluster.run_tool("org.apache.kafka.tools.TransactionsCommand", millrace.address, &arguments);
    let starts = producers.lines().skip(1).filter_map(|line| line.split_whitespace().last());
    let open: Vec<_> =
        starts.filter(|start| *start != "None").map(|start| format!("end events {start}")).collect();
    assert!(open.len() == 1 && expected.contains(&open[0]), "{producers}");

    let arguments = ["--alter", "--topic", "table", "--delete-config", "min.compaction.lag.ms"];
    let _output = cluster.run_tool("kafka.admin.ConfigCommand", millrace.address, &arguments);
    until("the table is compacted", || millrace.process.output().contains("log compacted").then_some(()));
    assert_eq!(millrace.process.terminate(), Some(0));
    let kinds = ["log", "index", "timeindex", "txnindex", "snapshot"];
    let dump = cluster.dump_log(&TOPICS.map(|topic| files(&millrace.data, topic, &kinds)).concat());
    assert!(dump.contains("lastStableOffset") && !dump.contains("isvalid: false"));
    millrace.restart();
    let compacted = read_committed(millrace.address);
    assert_eq!(compacted.len(), 3000 + 100 + 2);
    assert_eq!(last_values(&compacted), last_values(&expected));

    // Kafka's coordinator writes the markers to Millrace.
    writer.continue_to("committed");
    until("the transaction ends", || (stable_offset(millrace.address, "pending") == Ok(3000)).then_some(()));
    TOPICS.iter().for_each(|topic| cluster.reassign(kafka.address, topic, &[KAFKA]));
    until("Kafka has loaded the offsets", || stable_offset(kafka.address, "pending").ok());
    check_offsets(kafka.address, Ok(3000));
    let (open, others): (Vec<_>, Vec<_>) =
        read_committed(kafka.address).into_iter().partition(|line| line.ends_with(" open"));
    assert_eq!(open.len(), 200);
    assert!(others.iter().all(|line| line.starts_with("end ") || compacted.contains(line)));
}
