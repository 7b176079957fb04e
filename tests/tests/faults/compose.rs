//! Compose files for Apache Kafka: Millrace accepts the environment of each service, and the services form a cluster. Each
//! service runs in its own network namespace, and finds the others by their names in the file.

mod secured;

use std::path::Path;
use std::process::Command;

use millrace_protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use millrace_protocol::messages::metadata::MetadataRequest;
use millrace_tests::records::{batch, produce};
use millrace_tests::{Connection, Process, partition, paths, quorum, until};

use super::network::{self, Host};

/// The names of the services and their `KAFKA_PROCESS_ROLES`. `KAFKA_NODE_ID` is the position, from 1 on.
type Services = [(&'static str, &'static str)];

/// The two layouts of Apache Kafka's own examples.
const COMBINED: &Services =
    &[("kafka-1", "broker,controller"), ("kafka-2", "broker,controller"), ("kafka-3", "broker,controller")];
const ISOLATED: &Services = &[
    ("controller-1", "controller"),
    ("controller-2", "controller"),
    ("controller-3", "controller"),
    ("kafka-1", "broker"),
    ("kafka-2", "broker"),
    ("kafka-3", "broker"),
];

/// The variables that all services have. Apache Kafka's examples contain all but the last two, which are Confluent's.
const ENVIRONMENT: &[(&str, &str)] = &[
    ("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER"),
    ("CLUSTER_ID", "4L6g3nShT-eMCtK--X86sw"),
    ("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR", "3"),
    ("KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS", "0"),
    ("KAFKA_TRANSACTION_STATE_LOG_MIN_ISR", "1"),
    ("KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR", "1"),
    ("KAFKA_JMX_PORT", "9101"),
    ("KAFKA_JMX_HOSTNAME", "localhost"),
];

/// Adds the names of the services to /etc/hosts, as in a container.
const CONTAINER: &str = "mount --bind \"$0\" /etc/hosts && exec \"$@\"";

fn with_ids(services: &Services) -> impl Iterator<Item = (Host, &'static str, &'static str)> {
    (1..).zip(services).map(|(id, (name, roles))| (id, *name, *roles))
}

fn start(services: &Services, id: Host, name: &str, roles: &str, directory: &Path) -> Process {
    let hosts = directory.join("hosts");
    let names = with_ids(services).map(|(id, name, _)| format!("{} {name}\n", network::address(id, 0).ip()));
    std::fs::write(&hosts, format!("127.0.0.1 localhost\n{}", names.collect::<String>())).unwrap();
    let [program, arguments @ ..] = network::launcher(id);
    let mut command = Command::new(program);
    command.args(arguments).args(["sh", "-c", CONTAINER]).arg(hosts).arg(paths::millrace()).arg("serve");
    command.envs(ENVIRONMENT.iter().copied());
    command.env("KAFKA_NODE_ID", id.to_string()).env("KAFKA_PROCESS_ROLES", roles);
    let controllers = with_ids(services).filter(|(_, _, roles)| roles.contains("controller"));
    let voters: Vec<_> = controllers.map(|(id, name, _)| format!("{id}@{name}:9093")).collect();
    command.env("KAFKA_CONTROLLER_QUORUM_VOTERS", voters.join(","));
    let mut listeners = Vec::new();
    if roles.contains("broker") {
        listeners.extend(["PLAINTEXT://:19092", "PLAINTEXT_HOST://:9092"]);
        let published_port = format!("{}9092", name.trim_start_matches("kafka-"));
        let advertised = format!("PLAINTEXT://{name}:19092,PLAINTEXT_HOST://localhost:{published_port}");
        command.env("KAFKA_ADVERTISED_LISTENERS", advertised);
        command.env("KAFKA_INTER_BROKER_LISTENER_NAME", "PLAINTEXT");
        let protocols = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT";
        command.env("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", protocols);
    }
    if roles.contains("controller") {
        listeners.push("CONTROLLER://:9093");
    }
    command.env("KAFKA_LISTENERS", listeners.join(","));
    command.env("KAFKA_LOG_DIRS", directory.join(name));
    Process::start(command, &directory.join(format!("{name}.log")))
}

/// The addresses of all brokers on one listener.
fn brokers(connection: &mut Connection) -> Vec<String> {
    let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    let response = connection.request(&request, 12);
    response.brokers.into_iter().map(|broker| format!("{}:{}", broker.host, broker.port)).collect()
}

#[test]
fn a_compose_file_for_kafka_starts_a_cluster() {
    if network::isolate("compose::a_compose_file_for_kafka_starts_a_cluster") {
        start_cluster(COMBINED);
    }
}

#[test]
fn a_compose_file_with_separate_controllers_starts_a_cluster() {
    if network::isolate("compose::a_compose_file_with_separate_controllers_starts_a_cluster") {
        start_cluster(ISOLATED);
    }
}

fn start_cluster(services: &Services) {
    network::connect(services.len() as Host);
    let directory = tempfile::tempdir().unwrap();
    let mut processes: Vec<_> = with_ids(services)
        .map(|(id, name, roles)| start(services, id, name, roles, directory.path()))
        .collect();
    let connect = |name: &str, port| {
        let (id, ..) = with_ids(services).find(|service| service.1 == name).unwrap();
        Connection::try_open(network::address(id, port))
    };
    until("the services form a cluster", || {
        for process in &mut processes {
            assert!(process.exit_status().is_none(), "{}", process.output());
        }
        // Brokers apply metadata independently, so ask each one.
        let complete = |(_, name, roles): (Host, &str, &str)| {
            !roles.contains("broker")
                || connect(name, 19092).is_some_and(|mut it| it.is_ready() && brokers(&mut it).len() == 3)
        };
        with_ids(services).all(complete).then_some(())
    });
    let mut inside = connect("kafka-2", 19092).unwrap();
    assert_eq!(brokers(&mut inside), ["kafka-1:19092", "kafka-2:19092", "kafka-3:19092"]);
    // With published ports, clients outside of the containers use this listener.
    let mut outside = connect("kafka-2", 9092).unwrap();
    assert_eq!(brokers(&mut outside), ["localhost:19092", "localhost:29092", "localhost:39092"]);
    let mut create_and_produce = |topic: &str| {
        let request = CreatableTopic {
            name: topic.to_owned(),
            num_partitions: 3,
            replication_factor: 3,
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![request], ..Default::default() };
        let created = inside.request(&request, 7).topics.remove(0);
        assert!(created.error_code.is_ok(), "{created:?}");
        until("a record is committed", || {
            let leader = partition(&mut inside, topic)?.leader_id;
            let (_, name, _) = with_ids(services).find(|service| service.0 == leader)?;
            produce(&mut connect(name, 19092)?, topic, batch(&[b"x"])).error_code.is_ok().then_some(())
        });
    };
    create_and_produce("before");
    let controller = quorum(&mut outside).unwrap().leader_id;
    let (_, name, roles) = with_ids(services).find(|service| service.0 == controller).unwrap();
    if roles == "controller" {
        println!("{name} is killed");
        processes[controller as usize - 1].kill();
        create_and_produce("after");
    }
}
