//! A cluster in which each broker has its own network namespace and its own disk.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use millrace_protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use millrace_protocol::messages::metadata::{MetadataRequest, MetadataResponse, MetadataResponsePartition};
use millrace_tests::{Cluster, Connection, Millrace, paths, until, until_within};
use rustix::process::Signal;

use super::clients::Target;
use super::disk::Disk;
use super::dns::{self, Lookups, NameServer};
use super::network::{self, Host, address};
use super::{POLL_INTERVAL, RECOVERY_MAX, TOPIC};

pub(super) const PORT: u16 = 9092;
pub(super) const CONTROLLER_PORT: u16 = 9093;
/// For other brokers, if they use host names. Clients always get addresses.
const BROKERS_PORT: u16 = 9091;
pub(super) const HTTP_PORT: u16 = 9644;

/// The brokers of a test. They have default settings, except for `min.insync.replicas=2`.
pub(super) struct Layout<'a> {
    pub(super) brokers: Host,
    /// The brokers that are controllers, too.
    pub(super) controllers: &'a [Host],
    pub(super) disk_mib: u64,
    /// Environment variables, as `NAME=VALUE`.
    pub(super) environment: &'a [&'a str],
    /// If set, the nodes know each other by host names, and their lookups begin like this.
    pub(super) lookups: Option<Lookups>,
    /// Further settings of a broker.
    pub(super) settings: &'a dyn Fn(Host) -> Vec<String>,
}

impl Default for Layout<'_> {
    fn default() -> Self {
        Self {
            brokers: 3,
            controllers: &[1, 2, 3],
            disk_mib: 1024,
            environment: &[],
            lookups: None,
            settings: &|_| Vec::new(),
        }
    }
}

/// Running brokers with the ids 1, 2 and so on.
pub(super) struct Brokers {
    pub(super) cluster: Cluster,
    /// For the logs of brokers and clients.
    pub(super) directory: PathBuf,
    disks: Vec<Disk>,
    name_server: Option<NameServer>,
    /// The brokers that the test has stopped. All others must be running.
    stopped: BTreeSet<Host>,
}

impl Brokers {
    /// Starts the brokers in a process of [`network::isolate`]; `None` if this machine cannot mount their disks.
    pub(super) fn start(name: &str, layout: &Layout<'_>) -> Option<Self> {
        network::connect(layout.brokers);
        let directory = paths::repository().join("target/tests-output/faults").join(name);
        let _ = std::fs::remove_dir_all(&directory);
        let home = |id: Host| directory.join(format!("broker-{id}"));
        let disks = (1..=layout.brokers).map(|id| Disk::create(id, &home(id).join("data"), layout.disk_mib));
        let Some(disks) = disks.collect() else {
            paths::report_skipped("faults-disks", "cannot mount ext4 file systems on loop devices");
            return None;
        };
        let name_server = layout.lookups.map(NameServer::start);
        let host = |id| if name_server.is_some() { dns::name(id) } else { address(id, 0).ip().to_string() };
        let voters = layout.controllers.iter().map(|id| format!("{id}@{}:{CONTROLLER_PORT}", host(*id)));
        let voters = voters.collect::<Vec<_>>().join(",");
        let start = |id: Host| {
            let mut settings = vec![
                format!("node.id={id}"),
                format!("controller.quorum.voters={voters}"),
                "controller.listener.names=CONTROLLER".to_owned(),
                format!("http.listen={}", address(id, HTTP_PORT)),
                "min.insync.replicas=2".to_owned(),
            ];
            let mut listeners = format!("listeners=PLAINTEXT://{}", address(id, PORT));
            if name_server.is_some() {
                settings.extend([
                    format!("advertised.{listeners},BROKERS://{}:{BROKERS_PORT}", host(id)),
                    "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,BROKERS:PLAINTEXT,CONTROLLER:PLAINTEXT".to_owned(),
                    "inter.broker.listener.name=BROKERS".to_owned(),
                ]);
                listeners += &format!(",BROKERS://{}", address(id, BROKERS_PORT));
            }
            if layout.controllers.contains(&id) {
                listeners += &format!(",CONTROLLER://{}", address(id, CONTROLLER_PORT));
            }
            settings.push(listeners);
            settings.extend((layout.settings)(id));
            let settings: Vec<_> = settings.iter().map(String::as_str).collect();
            let enter = network::launcher_with_shared_mounts(id);
            let launcher = [&["env"], layout.environment, &enter.each_ref().map(String::as_str)].concat();
            Millrace::spawn_with(&launcher, address(id, PORT), &home(id), &settings)
        };
        let mut cluster = Cluster { brokers: (1..=layout.brokers).map(start).collect() };
        cluster.brokers.iter_mut().for_each(Millrace::wait_ready);
        cluster.wait_complete();
        Some(Self { cluster, directory, disks, name_server, stopped: BTreeSet::new() })
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = Host> + use<> {
        1..=self.disks.len() as Host
    }

    pub(super) fn disk(&mut self, id: Host) -> &mut Disk {
        &mut self.disks[usize::try_from(id - 1).unwrap()]
    }

    pub(super) fn set_lookups(&self, id: Host, lookups: Lookups) {
        self.name_server.as_ref().expect("the nodes have no host names").set(id, lookups);
    }

    pub(super) fn connect(&self, id: Host) -> Connection {
        self.cluster.broker(id).connect()
    }

    /// For clients that produce to [`TOPIC`], and do not consume.
    pub(super) fn target(&self) -> Target {
        let addresses: Vec<_> = self.ids().map(|id| address(id, PORT).to_string()).collect();
        Target {
            bootstrap_servers: addresses.join(","),
            topic: TOPIC.to_owned(),
            group: String::new(),
            login: None,
        }
    }

    /// Creates a topic with these replicas for each partition, and waits until all brokers know it. The first replica leads.
    pub(super) fn create_topic(&self, name: &str, replicas: &[impl AsRef<[Host]>], configs: &[(&str, &str)]) {
        create_topic(&mut self.connect(1), name, replicas, configs);
        for id in self.ids() {
            until("the broker knows the topic", || self.cluster.partition(id, name));
        }
    }

    /// Partition 0 of [`TOPIC`].
    pub(super) fn partition(&self, according_to: Host) -> MetadataResponsePartition {
        self.cluster.partition(according_to, TOPIC).unwrap()
    }

    /// All topics.
    pub(super) fn metadata(&self, according_to: Host) -> MetadataResponse {
        self.connect(according_to).request(&MetadataRequest { topics: None, ..Default::default() }, 12)
    }

    /// Runs the command line against a broker.
    pub(super) fn run_command(&self, through: Host, arguments: &str) {
        let mut command = Command::new(paths::millrace());
        command
            .args(arguments.split(' '))
            .env("MILLRACE_BOOTSTRAP_SERVER", address(through, PORT).to_string());
        let output = command.output().unwrap();
        assert!(output.status.success(), "millrace {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    }

    pub(super) fn signal(&mut self, id: Host, signal: Signal) {
        self.assert_running();
        if signal == Signal::TERM {
            self.stopped.insert(id);
        }
        self.cluster.broker(id).process.signal(signal);
    }

    pub(super) fn kill(&mut self, id: Host) {
        self.assert_running();
        self.stopped.insert(id);
        self.cluster.broker_mut(id).process.kill();
    }

    /// Stops a broker cleanly.
    pub(super) fn stop(&mut self, id: Host) {
        self.signal(id, Signal::TERM);
        assert_eq!(self.cluster.broker_mut(id).process.wait(), Some(0), "the exit code of broker {id}");
    }

    /// Starts a broker that has ended. Does not wait until it is ready.
    pub(super) fn respawn(&mut self, id: Host) {
        self.cluster.broker_mut(id).respawn();
        self.stopped.remove(&id);
    }

    /// Panics if a broker has exited although the test has not stopped it, or with an error.
    pub(super) fn assert_running(&mut self) {
        for (id, broker) in (1..).zip(&mut self.cluster.brokers) {
            let Some(status) = broker.process.exit_status() else { continue };
            if !self.stopped.contains(&id) || status.code().is_some_and(|code| code != 0) {
                let output = broker.process.output();
                let lines: Vec<_> = output.lines().collect();
                panic!(
                    "broker {id} has ended with {status}:\n{}",
                    lines[lines.len().saturating_sub(20)..].join("\n")
                );
            }
        }
    }

    /// Waits until each broker reports that all partitions have a leader, and that all replicas are in sync.
    pub(super) fn wait_in_sync(&mut self) {
        for id in self.ids() {
            let what = format!("all replicas are in sync according to broker {id}");
            until_within(RECOVERY_MAX, &what, || {
                std::thread::sleep(POLL_INTERVAL);
                self.assert_running();
                Connection::try_open(address(id, PORT))?.is_ready().then_some(())?;
                let metadata = self.metadata(id);
                let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
                let is_complete = metadata.brokers.len() == self.disks.len() && !metadata.topics.is_empty();
                let is_in_sync = |each: &MetadataResponsePartition| {
                    each.leader_id > 0 && each.isr_nodes.len() == each.replica_nodes.len()
                };
                (is_complete && partitions.all(is_in_sync)).then_some(())
            });
        }
    }

    /// Ends a test: no broker has exited or panicked.
    pub(super) fn finish(mut self) {
        self.assert_running();
        for broker in &self.cluster.brokers {
            assert!(!broker.process.output().contains("panicked at"), "{}", broker.process.output());
        }
    }
}

impl Drop for Brokers {
    /// Keeps the data of a failed test. It is on disks that exist only in this process.
    fn drop(&mut self) {
        // A process that waits for a frozen disk cannot be killed.
        self.disks.iter_mut().for_each(Disk::restore);
        if std::thread::panicking() {
            self.cluster.brokers.iter_mut().for_each(|broker| broker.process.kill());
            for broker in &self.cluster.brokers {
                let copy = broker.data.with_file_name("data-at-failure");
                let _ = Command::new("cp").arg("-r").args([&broker.data, &copy]).status();
            }
            println!("data and logs: {}", self.directory.display());
        }
    }
}

/// Creates a topic with these replicas for each partition.
pub(super) fn create_topic(
    broker: &mut Connection,
    name: &str,
    replicas: &[impl AsRef<[Host]>],
    configs: &[(&str, &str)],
) {
    let assignments = (0..).zip(replicas).map(|(partition_index, replicas)| CreatableReplicaAssignment {
        partition_index,
        broker_ids: replicas.as_ref().to_vec(),
    });
    let configs = configs.iter().map(|(name, value)| CreatableTopicConfig {
        name: (*name).to_owned(),
        value: Some((*value).to_owned()),
    });
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: assignments.collect(),
        configs: configs.collect(),
    };
    let response = broker.request(&CreateTopicsRequest { topics: vec![topic], ..Default::default() }, 7);
    assert!(response.topics[0].error_code.is_ok(), "{response:?}");
}
