//! Which clients need more than their default settings when a broker is killed. The same test runs on Millrace and on Apache
//! Kafka, with the same result. `make soak` runs both.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use millrace_tests::{
    Connection, MixedCluster, local_address, partition, paths, until, until_within, wait_for_replicas,
};

use super::brokers::{Brokers, Layout, create_topic};
use super::clients::{Client, Library, Target};
use super::network;
use super::{GROUP, RECOVERY_MAX, SETTINGS, TOPIC, check_clients};

/// A topic whose only replica is on the broker that fails.
const SINGLE: &str = "single";

/// `set_running` kills broker 3, or starts it again.
fn restart_broker_3(brokers: [SocketAddr; 3], directory: &Path, mut set_running: impl FnMut(bool)) {
    let mut connection = Connection::open(brokers[0]);
    create_topic(&mut connection, TOPIC, &[[3, 1, 2]], &[]);
    create_topic(&mut connection, SINGLE, &[[3]], &[]);
    // Its producers get NOT_ENOUGH_REPLICAS while the broker is away.
    create_topic(&mut connection, "all", &[[1, 2, 3]], &[("min.insync.replicas", "3")]);
    let target = |topic: &str, group: &str| Target {
        bootstrap_servers: brokers.map(|broker| broker.to_string()).join(","),
        topic: topic.to_owned(),
        group: group.to_owned(),
        login: None,
    };
    let sarama = |setting: &str, topic: &str| {
        let mut command = Library::Sarama.command()?;
        command.env("SARAMA_DEFAULT", setting);
        Some(Client::start(&format!("{topic}-default-{setting}"), command, &target(topic, ""), directory))
    };
    let mut clients = Client::start_all(&target(TOPIC, GROUP), directory);
    let variants =
        [("Producer.Retry.Max", "all"), ("Metadata.Retry.Max", SINGLE), ("none", "all"), ("none", SINGLE)];
    let variants = variants.into_iter().map(|(setting, topic)| sarama(setting, topic));
    let Some(mut variants) = variants.collect::<Option<Vec<_>>>() else { return };
    clients.iter_mut().chain(&mut variants).for_each(Client::wait_progress);
    let (failing, continuing) = variants.split_at_mut(2);

    set_running(false);
    until("a partition has no leader", || (partition(&mut connection, SINGLE)?.leader_id < 0).then_some(()));
    for client in failing {
        let messages = until_within(RECOVERY_MAX, &format!("{} fails", client.name), || client.failure());
        println!("{}: {}", client.name, messages.lines().last().unwrap());
    }
    std::thread::sleep(Duration::from_secs(2));
    set_running(true);

    clients.iter_mut().chain(continuing).for_each(Client::wait_progress);
    wait_for_replicas(brokers[0], TOPIC, &[1, 2, 3]);
    check_clients(clients, &target(TOPIC, GROUP));
}

mod long {
    use super::*;

    #[test]
    fn only_sarama_needs_settings_on_kafka() {
        if !network::isolate("defaults::long::only_sarama_needs_settings_on_kafka") {
            return;
        }
        network::connect(0);
        let Some(cluster) = MixedCluster::start(local_address(), SETTINGS) else {
            return paths::missing_tool("Kafka");
        };
        let mut kafka = [1, 2, 3].map(|id| cluster.start_kafka(id));
        let directory = paths::repository().join("target/tests-output/faults/defaults-kafka");
        std::fs::create_dir_all(&directory).unwrap();
        restart_broker_3(kafka.each_ref().map(|broker| broker.address), &directory, |is_running| {
            if is_running { cluster.start_again(&mut kafka[2]) } else { kafka[2].process.kill() }
        });
    }

    #[test]
    fn only_sarama_needs_settings_on_millrace() {
        if !network::isolate("defaults::long::only_sarama_needs_settings_on_millrace") {
            return;
        }
        let layout = Layout {
            settings: &|_| SETTINGS.iter().map(|each| (*each).to_owned()).collect(),
            ..Layout::default()
        };
        let Some(mut brokers) = Brokers::start("defaults-millrace", &layout) else { return };
        let addresses = [1, 2, 3].map(|id| brokers.cluster.broker(id).address);
        restart_broker_3(addresses, &brokers.directory.clone(), |is_running| {
            if is_running { brokers.respawn(3) } else { brokers.kill(3) }
        });
        brokers.finish();
    }
}
