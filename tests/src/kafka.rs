//! Apache Kafka as the reference implementation, and as a part of mixed clusters.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use millrace_protocol::Uuid;

use crate::cluster::{metadata, wait_for_replicas};
use crate::connection::Connection;
use crate::millrace::Millrace;
use crate::paths;
use crate::ports::{free_port, local_address};
use crate::process::Process;
use crate::waiting::until_within;

/// An Apache Kafka broker in KRaft combined mode; killed when dropped.
#[derive(Debug)]
pub struct Kafka {
    /// The address of its listener.
    pub address: SocketAddr,
    process: Process,
    directory: tempfile::TempDir,
}

impl Kafka {
    /// Starts a broker in a new directory and waits until it is ready; `None` if Kafka's jars are not
    /// installed.
    #[must_use]
    pub fn start() -> Option<Self> {
        Self::start_at(local_address(), |_| Vec::new())
    }

    /// Like [`Kafka::start`], but with a given listener address. `settings` receives the controller's listener
    /// and returns additional properties.
    #[must_use]
    pub fn start_at(address: SocketAddr, settings: impl FnOnce(&str) -> Vec<String>) -> Option<Self> {
        Some(Self::launch(&paths::kafka_libs()?, address, settings))
    }

    /// Like [`Kafka::start`], with Kafka 4.1.
    #[must_use]
    pub fn start_4_1() -> Option<Self> {
        Some(Self::launch(&paths::kafka_4_1_libs()?, local_address(), |_| Vec::new()))
    }

    fn launch(libs: &Path, address: SocketAddr, settings: impl FnOnce(&str) -> Vec<String>) -> Self {
        let directory = tempfile::Builder::new().prefix("millrace-tests-kafka-").tempdir().unwrap();
        let controller = free_port();
        let properties = directory.path().join("server.properties");
        let mut text = properties_text(address, controller, directory.path());
        for line in settings(&format!("CONTROLLER://127.0.0.1:{controller}")) {
            text += &format!("{line}\n");
        }
        std::fs::write(&properties, text).unwrap();
        let mut format = java(libs, "kafka.tools.StorageTool");
        format.args(["format", "-t", "MillraceTestsOracle00w", "-c"]).arg(&properties);
        run(&mut format);
        let mut process = start_node(libs, &properties);
        wait_ready(&mut process, address);
        Self { address, process, directory }
    }

    /// Stops the broker cleanly. The returned directory contains its log directory `data`.
    #[must_use]
    pub fn stop(mut self) -> tempfile::TempDir {
        self.process.terminate();
        self.directory
    }
}

/// On a busy machine, a Java process needs long to start.
const START_MAX: Duration = Duration::from_secs(120);
const CLUSTER_ID: &str = "MillraceTestsMixed000w";
/// The id of Apache Kafka's controller in a [`MixedCluster`].
pub const CONTROLLER_ID: i32 = 100;

/// A controller of Apache Kafka, and nodes of Apache Kafka and Millrace that belong to its cluster. All are processes of
/// their own, which are killed when this is dropped.
#[derive(Debug)]
pub struct MixedCluster {
    /// The process of the controller.
    pub controller: Process,
    settings: Vec<String>,
    libs: PathBuf,
    directory: tempfile::TempDir,
}

/// A broker of Apache Kafka in a [`MixedCluster`].
#[derive(Debug)]
pub struct KafkaBroker {
    /// The address of its listener.
    pub address: SocketAddr,
    /// Its data directory (`log.dirs`).
    pub data: PathBuf,
    /// Its process.
    pub process: Process,
}

impl MixedCluster {
    /// Starts a controller of Kafka 4.1. All nodes get `settings` such as `min.insync.replicas=2`, and the address of a `second` controller,
    /// which can be added later. `None` if Kafka's jars are not installed.
    #[must_use]
    pub fn start(second: SocketAddr, settings: &[&str]) -> Option<Self> {
        Some(Self::start_standalone(paths::kafka_4_1_libs()?, &[], second, settings))
    }

    /// As [`MixedCluster::start`], with the feature levels of an older `release`, such as `3.8`.
    #[must_use]
    pub fn start_at_release(release: &str, second: SocketAddr, settings: &[&str]) -> Option<Self> {
        Some(Self::start_standalone(
            paths::kafka_4_1_libs()?,
            &["--release-version", release],
            second,
            settings,
        ))
    }

    /// As [`MixedCluster::start`], with Apache Kafka 4.4 at its default levels.
    #[must_use]
    pub fn start_4_4(second: SocketAddr, settings: &[&str]) -> Option<Self> {
        Some(Self::start_standalone(paths::kafka_libs()?, &[], second, settings))
    }

    fn start_standalone(libs: PathBuf, options: &[&str], second: SocketAddr, settings: &[&str]) -> Self {
        let address = local_address();
        let quorum = format!("controller.quorum.bootstrap.servers={address},{second}");
        Self::launch(libs, address, quorum, settings, |libs, properties| {
            let mut format = java(libs, "kafka.tools.StorageTool");
            format.args(["format", "--standalone", "-t", CLUSTER_ID, "-c"]).arg(properties).args(options);
            run(&mut format);
        })
    }

    /// As [`MixedCluster::start`], with a static list of controllers: that of Apache Kafka, and nodes of Millrace with these ids
    /// and addresses, which the caller starts.
    #[must_use]
    pub fn start_with_voters(voters: &[(i32, SocketAddr)], settings: &[&str]) -> Option<Self> {
        let address = local_address();
        let voters = [&[(CONTROLLER_ID, address)], voters].concat();
        let voters: Vec<_> = voters.iter().map(|(id, address)| format!("{id}@{address}")).collect();
        let quorum = format!("controller.quorum.voters={}", voters.join(","));
        Some(Self::launch(paths::kafka_4_1_libs()?, address, quorum, settings, |_, properties| {
            // Without a file `bootstrap.checkpoint`, only `metadata.version` is on.
            write_meta_properties(&properties.with_extension(""), CONTROLLER_ID);
        }))
    }

    fn launch(
        libs: PathBuf,
        address: SocketAddr,
        quorum: String,
        settings: &[&str],
        format: impl FnOnce(&Path, &Path),
    ) -> Self {
        let directory = tempfile::Builder::new().prefix("millrace-tests-mixed-").tempdir().unwrap();
        let mut all = vec![quorum, "controller.listener.names=CONTROLLER".to_owned()];
        all.extend(settings.iter().map(|setting| (*setting).to_owned()));
        let listener = format!("CONTROLLER://{address}");
        let properties = write_properties(directory.path(), CONTROLLER_ID, "controller", &listener, &all);
        format(&libs, &properties);
        let mut controller = start_node(&libs, &properties);
        wait_until("Kafka's controller listens", &mut controller, || {
            Connection::try_open(address).map(|_| ())
        });
        Self { controller, settings: all, libs, directory }
    }

    /// Starts a broker of Apache Kafka, and waits until it is ready.
    #[must_use]
    pub fn start_kafka(&self, id: i32) -> KafkaBroker {
        let address = local_address();
        let listener = format!("PLAINTEXT://{address}");
        let properties = write_properties(self.directory.path(), id, "broker", &listener, &self.settings);
        let data = properties.with_extension("");
        write_meta_properties(&data, id);
        let mut process = start_node(&self.libs, &properties);
        wait_ready(&mut process, address);
        KafkaBroker { address, data, process }
    }

    /// Restarts a broker of Apache Kafka without its metadata, which it copies from the active controller.
    pub fn restart_kafka(&self, broker: &mut KafkaBroker) {
        broker.process.terminate();
        std::fs::remove_dir_all(broker.data.join("__cluster_metadata-0")).unwrap();
        self.start_again(broker);
    }

    /// Starts a broker of Apache Kafka that has ended.
    pub fn start_again(&self, broker: &mut KafkaBroker) {
        broker.process = start_node(&self.libs, &broker.data.with_extension("properties"));
        wait_ready(&mut broker.process, broker.address);
    }

    /// Turns off the consumer group protocol, and returns to the older protocol of transactions.
    pub fn disable_features(&self, through: SocketAddr) {
        let features = ["--feature", "group.version=0", "--feature", "transaction.version=0"];
        let arguments = [&["downgrade"][..], &features].concat();
        let _output = self.run_tool("org.apache.kafka.tools.FeatureCommand", through, &arguments);
    }

    /// Starts a broker of Millrace, and waits until it is ready.
    #[must_use]
    pub fn start_millrace(&self, id: i32) -> Millrace {
        let node_id = format!("node.id={id}");
        let mut settings = vec!["process.roles=broker", &node_id];
        settings.extend(self.settings.iter().map(String::as_str));
        let directory = self.directory.path().join(format!("node-{id}"));
        std::fs::create_dir(&directory).unwrap();
        Millrace::start_in(&directory, &settings)
    }

    /// Starts a node of Millrace that is a broker and a controller, with its own `settings`. Does not wait.
    #[must_use]
    pub fn spawn_controller(&self, id: i32, controller: SocketAddr, settings: &[&str]) -> Millrace {
        let address = local_address();
        let own = [
            format!("node.id={id}"),
            "process.roles=broker,controller".to_owned(),
            format!("listeners=PLAINTEXT://{address},CONTROLLER://{controller}"),
        ];
        let all = own.iter().chain(&self.settings).map(String::as_str).chain(settings.iter().copied());
        // As after `kafka-storage format`. Otherwise, the node would ask Kafka's controller for the cluster id, which it returns
        // only after an election.
        let directory = self.directory.path().join(format!("node-{id}"));
        write_meta_properties(&directory.join("data"), id);
        Millrace::spawn_with(&[], address, &directory, &all.collect::<Vec<_>>())
    }

    /// Runs one of Kafka's tools, such as `org.apache.kafka.tools.TopicCommand`. Returns its output. Panics if it fails.
    #[must_use]
    pub fn run_tool(&self, main_class: &str, through: SocketAddr, arguments: &[&str]) -> String {
        let mut command = java(&self.libs, main_class);
        run(command.args(["--bootstrap-server", &through.to_string()]).args(arguments))
    }

    /// Runs `kafka-dump-log` on files. Returns its output. Panics if it fails or reports a problem.
    #[must_use]
    pub fn dump_log(&self, files: &[PathBuf]) -> String {
        let files: Vec<_> = files.iter().map(|file| file.to_str().unwrap()).collect();
        let mut command = java(&self.libs, "kafka.tools.DumpLogSegments");
        let output = command.args(["--files", &files.join(",")]).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success() && errors.lines().all(|line| line.starts_with("SLF4J")), "{errors}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Moves all partitions of a topic to these brokers with Kafka's tool, and waits until they are there.
    pub fn reassign(&self, through: SocketAddr, topic: &str, brokers: &[i32]) {
        let count = metadata(&mut Connection::open(through), Some(topic)).topics[0].partitions.len();
        let partitions = (0..count).map(|partition| {
            let mut replicas = brokers.to_vec();
            replicas.rotate_left(partition % brokers.len());
            format!(r#"{{"topic":"{topic}","partition":{partition},"replicas":{replicas:?}}}"#)
        });
        let partitions: Vec<_> = partitions.collect();
        let plan = self.directory.path().join("reassignment.json");
        std::fs::write(&plan, format!(r#"{{"version":1,"partitions":[{}]}}"#, partitions.join(","))).unwrap();
        let arguments = ["--execute", "--reassignment-json-file", plan.to_str().unwrap()];
        let tool = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";
        let _output = self.run_tool(tool, through, &arguments);
        wait_for_replicas(through, topic, brokers);
    }
}

impl Drop for MixedCluster {
    /// Keeps the data and logs of a failed test.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.directory.disable_cleanup(true);
            println!("data and logs: {}", self.directory.path().display());
        }
    }
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{command:?} failed:\n{stdout}{stderr}");
    stdout.into_owned()
}

fn write_properties(directory: &Path, id: i32, roles: &str, listeners: &str, settings: &[String]) -> PathBuf {
    let mut text = format!(
        "process.roles={roles}\nnode.id={id}\nlisteners={listeners}\nlog.dirs={}/node-{id}\n",
        directory.display()
    );
    for setting in settings {
        text += &format!("{setting}\n");
    }
    let path = directory.join(format!("node-{id}.properties"));
    std::fs::write(&path, text).unwrap();
    path
}

fn write_meta_properties(data: &Path, id: i32) {
    std::fs::create_dir_all(data).unwrap();
    let directory_id = Uuid::from_random(fastrand::u128(..));
    let meta = format!("version=1\ncluster.id={CLUSTER_ID}\nnode.id={id}\ndirectory.id={directory_id}\n");
    std::fs::write(data.join("meta.properties"), meta).unwrap();
}

fn start_node(libs: &Path, properties: &Path) -> Process {
    let mut command = java(libs, "kafka.Kafka");
    command.arg(properties);
    Process::start(command, &properties.with_extension("log"))
}

fn wait_ready(process: &mut Process, address: SocketAddr) {
    wait_until("Kafka is ready", process, || Connection::try_open(address)?.is_ready().then_some(()));
}

fn wait_until(what: &str, process: &mut Process, mut condition: impl FnMut() -> Option<()>) {
    until_within(START_MAX, what, || {
        assert!(process.exit_status().is_none(), "Kafka exited:\n{}", process.output());
        condition()
    });
}

fn java(libs: &Path, main_class: &str) -> Command {
    let mut command = Command::new("java");
    command.args(["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]);
    // Otherwise Java warns when Kafka 4.1 unmaps an index.
    command.args(["--sun-misc-unsafe-memory-access=allow", "-cp"]);
    command.arg(libs.join("*")).arg(main_class);
    command
}

fn properties_text(address: SocketAddr, controller: u16, directory: &Path) -> String {
    format!(
        "process.roles=broker,controller\n\
         node.id=1\n\
         controller.quorum.voters=1@127.0.0.1:{controller}\n\
         controller.listener.names=CONTROLLER\n\
         listeners=PLAINTEXT://{address},CONTROLLER://127.0.0.1:{controller}\n\
         advertised.listeners=PLAINTEXT://{address}\n\
         log.dirs={}/data\n\
         offsets.topic.num.partitions=5\n\
         offsets.topic.replication.factor=1\n\
         transaction.state.log.replication.factor=1\n\
         transaction.state.log.min.isr=1\n\
         transaction.state.log.num.partitions=5\n\
         share.coordinator.state.topic.num.partitions=5\n\
         share.coordinator.state.topic.replication.factor=1\n\
         share.coordinator.state.topic.min.isr=1\n\
         transaction.abort.timed.out.transaction.cleanup.interval.ms=200\n\
         group.initial.rebalance.delay.ms=0\n",
        directory.display()
    )
}
