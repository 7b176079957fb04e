//! Brokers and controllers of Apache Kafka and Millrace in one cluster.

mod consumer_groups;
mod handovers;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use millrace_client::{Producer, ProducerConfig, Record};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest,
};
use millrace_protocol::messages::describe_topic_partitions::{DescribeTopicPartitionsRequest, TopicRequest};
use millrace_tests::records::read_all;
use millrace_tests::{
    CONTROLLER_ID, Cluster, Connection, DEADLINE, KafkaBroker, Millrace, MixedCluster, local_address,
    partition, paths, until, wait_for_replicas,
};
use rustix::process::Signal;
use tokio::runtime::Runtime;

use super::administration::run;
use super::groups::{commit, committed, find, heartbeat_to, member_of};

const SETTINGS: &[&str] = &[
    "min.insync.replicas=2",
    "broker.heartbeat.interval.ms=500",
    "broker.session.timeout.ms=3000",
    // The controller writes a snapshot after each change, and a new broker starts with it.
    "metadata.log.max.record.bytes.between.snapshots=100",
    "offsets.topic.num.partitions=1",
    "offsets.topic.replication.factor=1",
    "group.initial.rebalance.delay.ms=0",
    "group.consumer.max.session.timeout.ms=600000",
    "group.consumer.session.timeout.ms=600000",
];
const KAFKA: i32 = 1;
const MILLRACE: i32 = 11;

#[test]
fn controllers_of_millrace_continue_without_that_of_kafka() {
    let addresses = [1, 2].map(|id| (id, local_address()));
    let Some(mut kafka) = MixedCluster::start_with_voters(&addresses, SETTINGS) else {
        return paths::missing_tool("Kafka");
    };
    // Kafka's controller wins the first election, because the others wait longer.
    let settings = ["controller.quorum.election.timeout.ms=5000"];
    let brokers = addresses.map(|(id, controller)| kafka.spawn_controller(id, controller, &settings));
    let mut cluster = Cluster { brokers: brokers.into() };
    cluster.brokers.iter_mut().for_each(Millrace::wait_ready);
    let active = until("a controller is active", || cluster.controller(1));
    assert_eq!(active, CONTROLLER_ID);
    cluster.broker_mut(2).process.terminate();
    cluster.create_topic(1, "without-2", 1, 1);
    cluster.broker_mut(2).restart();
    kafka.controller.kill();
    let active = until("another controller is active", || {
        cluster.controller(1).filter(|controller| *controller != CONTROLLER_ID)
    });
    cluster.create_topic(active, "without-kafka", 1, 2);
    assert!(cluster.partition(2, "without-2").is_some());
}

struct Brokers {
    cluster: MixedCluster,
    /// The address of a controller of Millrace, which is not started at first.
    controller: SocketAddr,
    kafka: KafkaBroker,
    millrace: Millrace,
}

impl Brokers {
    /// Starts a broker of each kind; `None` if Kafka's jars are not installed.
    fn start() -> Option<Self> {
        let controller = local_address();
        let Some(cluster) = MixedCluster::start(controller, SETTINGS) else {
            paths::missing_tool("Kafka");
            return None;
        };
        let kafka = cluster.start_kafka(KAFKA);
        let millrace = cluster.start_millrace(MILLRACE);
        Some(Self { cluster, controller, kafka, millrace })
    }

    fn address(&self, id: i32) -> SocketAddr {
        if id == KAFKA { self.kafka.address } else { self.millrace.address }
    }

    /// Creates a topic through the broker with this id.
    fn create_a_topic_with_kafkas_tool(&self, name: &str, through: i32) {
        let arguments = ["--create", "--topic", name, "--partitions", "1", "--replication-factor", "2"];
        let through = self.address(through);
        let _output = self.cluster.run_tool("org.apache.kafka.tools.TopicCommand", through, &arguments);
        for id in [KAFKA, MILLRACE] {
            let mut broker = Connection::open(self.address(id));
            until("the broker knows the topic", || {
                (partition(&mut broker, name)?.replica_nodes.len() == 2).then_some(())
            });
        }
    }

    fn follow_kafka(&mut self) {
        self.create_topic("followed", &[KAFKA, MILLRACE]);
        self.produce("followed", 0..20_000);
        self.wait_until_logs_are_identical("followed");
        self.millrace.process.terminate();
        self.wait_for_replicas("followed", &[KAFKA]);
        self.millrace.restart();
        self.wait_for_replicas("followed", &[KAFKA, MILLRACE]);
    }

    fn lead_kafka(&self) {
        self.create_topic("led", &[MILLRACE, KAFKA]);
        self.produce("led", 0..20_000);
        self.wait_until_logs_are_identical("led");
        self.kafka.process.signal(Signal::STOP);
        self.wait_for_replicas("led", &[MILLRACE]);
        // The controller of Kafka 4.1 keeps it eligible, because one replica alone commits no more records (KIP-966).
        let topic = TopicRequest { name: "led".to_owned() };
        let request = DescribeTopicPartitionsRequest { topics: vec![topic], ..Default::default() };
        let described = self.millrace.connect().request(&request, 0);
        assert_eq!(described.topics[0].partitions[0].eligible_leader_replicas, Some(vec![KAFKA]));
        self.kafka.process.signal(Signal::CONT);
        self.wait_for_replicas("led", &[MILLRACE, KAFKA]);
    }

    /// Moves the coordinator of two groups to Millrace and back. They keep their offsets and members.
    fn move_a_group(&self) {
        let mut kafka = Connection::open(self.address(KAFKA));
        until("the group has a coordinator", || find(&mut kafka, "g").is_ok().then_some(()));
        self.cluster.reassign(self.address(KAFKA), "__consumer_offsets", &[KAFKA]);
        assert_eq!(commit(&mut kafka, "g", "led", 42), ErrorCode::NONE);
        let (member, generation) = member_of(&mut kafka, "g");
        let mut consumer_group = consumer_groups::create(&mut kafka);
        for id in [MILLRACE, KAFKA] {
            self.cluster.reassign(self.address(id), "__consumer_offsets", &[id]);
            let mut coordinator = Connection::open(self.address(id));
            assert_eq!(committed(&mut coordinator, "g"), [("led".to_owned(), 42)]);
            assert_eq!(heartbeat_to(&mut coordinator, "g", &member, generation), ErrorCode::NONE, "{id}");
            assert_eq!(consumer_groups::describe(&mut coordinator), consumer_group, "{id}");
            if id == MILLRACE {
                consumer_group = consumer_groups::convert_twice(&mut coordinator);
            }
        }
    }

    /// Replaces the controller while a producer continues.
    fn replace_the_controller_under_load(&mut self) {
        let address = self.millrace.address;
        let count = || read_all(&mut Connection::open(address), "led").len();
        let before = count();
        // The producer also stops if the test fails.
        let (is_done, end) = (AtomicBool::new(false), Instant::now() + 3 * DEADLINE);
        let numbers = (0..).take_while(|_| {
            std::thread::sleep(Duration::from_millis(1));
            !is_done.load(Ordering::Relaxed) && Instant::now() < end
        });
        let addresses = self.addresses();
        let sent = std::thread::scope(|scope| {
            let producing = scope.spawn(|| produce(&addresses, "led", numbers));
            let _controller = self.replace_the_controller();
            let replaced = count();
            until("the producer continues", || (count() > replaced).then_some(()));
            self.restart_kafka();
            is_done.store(true, Ordering::Relaxed);
            producing.join().unwrap()
        });
        assert_eq!(count(), before + sent);
    }

    /// A node of Millrace becomes a controller, and Kafka's controller leaves the quorum and ends. Returns the new controller.
    fn replace_the_controller(&mut self) -> Cluster {
        let controller = self.cluster.spawn_controller(CONTROLLER_ID + 1, self.controller, &[]);
        let mut cluster = Cluster { brokers: vec![controller] };
        cluster.brokers.iter_mut().for_each(Millrace::wait_ready);
        until("the quorum has two voters", || (cluster.voters(1).len() == 2).then_some(()));
        run(&cluster, &format!("cluster remove-controller {CONTROLLER_ID} --bootstrap-server {{brokers}}"));
        until("the new controller is active", || {
            cluster.controller(1).filter(|controller| *controller != CONTROLLER_ID)
        });
        self.cluster.controller.terminate();
        cluster
    }

    /// The broker continues with the new controller.
    fn restart_kafka(&mut self) {
        self.cluster.restart_kafka(&mut self.kafka);
        self.create_a_topic_with_kafkas_tool("after", KAFKA);
        self.produce("after", 0..1_000);
    }

    fn create_topic(&self, name: &str, replicas: &[i32]) {
        let assignment = CreatableReplicaAssignment { partition_index: 0, broker_ids: replicas.to_vec() };
        let topic = CreatableTopic {
            name: name.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![assignment],
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
        let response = self.millrace.connect().request(&request, 7);
        assert!(response.topics[0].error_code.is_ok(), "{response:?}");
        self.wait_for_replicas(name, replicas);
    }

    fn wait_for_replicas(&self, topic: &str, replicas: &[i32]) {
        wait_for_replicas(self.address(replicas[0]), topic, replicas);
    }

    fn addresses(&self) -> String {
        format!("{},{}", self.address(KAFKA), self.address(MILLRACE))
    }

    fn produce(&self, topic: &str, numbers: impl Iterator<Item = usize>) {
        produce(&self.addresses(), topic, numbers);
    }

    /// Compares the log files of both brokers.
    fn wait_until_logs_are_identical(&self, topic: &str) {
        let log =
            |data: &Path| std::fs::read(data.join(format!("{topic}-0/00000000000000000000.log"))).unwrap();
        until("both logs are the same", || {
            let (kafka, millrace) = (log(&self.kafka.data), log(&self.millrace.data));
            (!kafka.is_empty() && kafka == millrace).then_some(())
        });
    }
}

/// Sends the numbers as records with `acks=all`, and waits for their acknowledgements. Returns how many there are.
fn produce(addresses: &str, topic: &str, numbers: impl Iterator<Item = usize>) -> usize {
    Runtime::new().unwrap().block_on(async {
        let producer = Producer::new(ProducerConfig::new(addresses)).await.unwrap();
        let mut count = 0;
        for number in numbers {
            let value = number.to_string();
            let record = Record { value: Some(value.as_bytes()), ..Record::to(topic) };
            let delivery = producer.send(record).await.unwrap();
            if number % 200 == 0 {
                delivery.await.unwrap();
            }
            count += 1;
        }
        producer.flush().await.unwrap();
        count
    })
}

mod long {
    use super::*;

    /// Starting Kafka takes long, so these tests share a cluster.
    #[test]
    fn millrace_replicates_with_kafka_and_takes_over_its_partitions() {
        let Some(mut brokers) = Brokers::start() else { return };
        brokers.create_a_topic_with_kafkas_tool("tool", MILLRACE);
        crate::quotas::check_in_mixed_cluster(brokers.kafka.address, brokers.millrace.address);
        brokers.follow_kafka();
        brokers.lead_kafka();
        handovers::check_that_librdkafka_waits_for_kafka(&brokers);
        brokers.move_a_group();
        brokers.replace_the_controller_under_load();
    }
}
