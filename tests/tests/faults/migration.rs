//! The migration in `broker/docs/migration.md`: partitions and a consumer group move from three brokers of Apache Kafka to three
//! of Millrace and back, while clients produce and consume. The brokers without partitions are switched off.

use std::net::SocketAddr;
use std::process::Command;

use millrace_tests::{MixedCluster, local_address, paths, until, wait_for_replicas};

use super::clients::{Client, Target};
use super::{GROUP, PARTITIONS, SETTINGS, TOPIC, check_clients, network};

const KAFKA: [i32; 3] = [1, 2, 3];
const MILLRACE: [i32; 3] = [11, 12, 13];

fn migrate() {
    let Some(cluster) = MixedCluster::start(local_address(), SETTINGS) else {
        return paths::missing_tool("Kafka");
    };
    let mut kafka = KAFKA.map(|id| cluster.start_kafka(id));
    let partitions = PARTITIONS.to_string();
    let topic = ["--create", "--topic", TOPIC, "--partitions", &partitions, "--replication-factor", "3"];
    let _output = cluster.run_tool("org.apache.kafka.tools.TopicCommand", kafka[0].address, &topic);

    let target = Target {
        bootstrap_servers: kafka.each_ref().map(|broker| broker.address.to_string()).join(","),
        topic: TOPIC.to_owned(),
        group: GROUP.to_owned(),
        login: None,
    };
    let directory = paths::repository().join("target/tests-output/faults/migration");
    std::fs::create_dir_all(&directory).unwrap();
    let mut clients = Client::start_all(&target, &directory);
    clients.iter_mut().for_each(Client::wait_progress);
    wait_for_replicas(kafka[0].address, "__consumer_offsets", &KAFKA);
    let mut millrace = MILLRACE.map(|id| cluster.start_millrace(id));
    let move_to = |brokers: &[i32], through: SocketAddr| {
        [TOPIC, "__consumer_offsets"].iter().for_each(|topic| cluster.reassign(through, topic, brokers));
    };
    move_to(&MILLRACE, millrace[0].address);
    for broker in &mut kafka {
        broker.process.terminate();
    }
    clients.iter_mut().for_each(Client::wait_progress);
    for broker in &mut kafka {
        cluster.start_again(broker);
    }
    move_to(&KAFKA, kafka[0].address);
    for (broker, id) in millrace.iter_mut().zip(MILLRACE) {
        let is_empty = || !(0..PARTITIONS).any(|id| broker.data.join(format!("{TOPIC}-{id}")).exists());
        until("replicas that have moved are deleted", || is_empty().then_some(()));
        assert_eq!(broker.process.terminate(), Some(0), "{}", broker.process.output());
        assert!(!broker.process.output().contains("panicked at"), "{}", broker.process.output());
        unregister(id, kafka[0].address);
    }
    clients.iter_mut().for_each(Client::wait_progress);
    check_clients(clients, &target);
}

fn unregister(id: i32, through: SocketAddr) {
    let mut tool = Command::new(paths::millrace());
    tool.args(["kafka-cluster", "unregister", "--bootstrap-server", &through.to_string()]);
    let output = tool.args(["--id", &id.to_string()]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

mod long {
    use super::*;

    #[test]
    fn clients_continue_while_partitions_move_to_millrace_and_back() {
        if network::isolate("migration::long::clients_continue_while_partitions_move_to_millrace_and_back") {
            network::connect(0);
            migrate();
        }
    }
}
