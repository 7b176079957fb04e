//! A directory of manifests, the operator's binary, and a client for the same brokers.

use std::path::{Path, PathBuf};
use std::process::{self, Command};
use std::time::{Duration, Instant};

use bytes::Bytes;
use millrace_client::{
    Admin, AlterConfigOp, AlterOp, Client, ClientConfig, ClientError, CommittedOffset, ConfigEntry,
    ConfigResource, ConfigSource, DescribeConfigsOptions, NewPartitions, NewTopic, ResourceKind, Target,
    TopicPartition,
};
use millrace_protocol::ErrorCode;
use millrace_protocol::records::{BatchBuilder, BatchOptions};
use millrace_tests::{paths, records, until};
use tokio::runtime::Runtime;

use crate::controllers::consumer_group::reset;

/// How long a broker may take to learn of a new topic.
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of a command.
pub(crate) struct Output {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

pub(crate) struct Fixture {
    pub(crate) servers: String,
    pub(crate) manifests: PathBuf,
    pub(crate) admin: Admin,
    pub(crate) runtime: Runtime,
    _scratch: tempfile::TempDir,
}

impl Fixture {
    pub(crate) fn new(servers: &str) -> Self {
        let scratch = tempfile::tempdir().unwrap();
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let admin = {
            let _inside = runtime.enter();
            Admin::new(Client::new(ClientConfig::new(servers)).unwrap())
        };
        Self {
            servers: servers.to_owned(),
            manifests: scratch.path().to_owned(),
            admin,
            runtime,
            _scratch: scratch,
        }
    }

    /// Writes the only manifest file.
    pub(crate) fn write(&self, manifests: &str) {
        std::fs::write(self.manifests.join("all.yaml"), manifests).unwrap();
    }

    /// `millrace-operator apply --yes`.
    pub(crate) fn apply(&self, flags: &[&str]) -> Output {
        self.apply_command(&[&["--yes"], flags].concat())
    }

    /// `millrace-operator apply --dry-run`.
    pub(crate) fn dry_run(&self, flags: &[&str]) -> Output {
        self.apply_command(&[&["--dry-run"], flags].concat())
    }

    pub(crate) fn apply_command(&self, flags: &[&str]) -> Output {
        let mut command = binary();
        command.args(["apply", "--bootstrap-server", &self.servers, "-f"]).arg(&self.manifests).args(flags);
        output(&command.output().unwrap())
    }

    pub(crate) fn wait<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Returns 0 if the topic does not exist.
    pub(crate) fn partitions(&self, topic: &str) -> usize {
        let described = self.wait(self.admin.describe_topics(vec![topic.to_owned()])).unwrap();
        match &described[0].1 {
            Ok(view) => view.partitions.len(),
            Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => 0,
            Err(error) => panic!("{error}"),
        }
    }

    /// The configs that are set for a topic, as `name=value`.
    pub(crate) fn configs(&self, topic: &str) -> Vec<String> {
        let entries = self.described(topic).unwrap();
        let own = entries.into_iter().filter(|entry| entry.source == ConfigSource::DynamicTopic);
        let mut configs: Vec<String> =
            own.map(|entry| format!("{}={}", entry.name, entry.value.unwrap_or_default())).collect();
        configs.sort();
        configs
    }

    fn described(&self, topic: &str) -> Result<Vec<ConfigEntry>, ClientError> {
        let described = self.admin.describe_configs(vec![resource(topic)], DescribeConfigsOptions::default());
        self.wait(described).unwrap().remove(0).1
    }

    /// Creates a topic, and waits until the broker returns it.
    pub(crate) fn create(&self, topic: &str, partitions: i32) {
        let new = NewTopic {
            name: topic.to_owned(),
            num_partitions: Some(partitions),
            replication_factor: Some(1),
            ..NewTopic::default()
        };
        self.wait(self.admin.create_topics(vec![new], false)).unwrap().remove(0).1.unwrap();
        until("the broker returns the topic", || self.described(topic).ok());
    }

    pub(crate) fn add_partitions(&self, topic: &str, total: i32) {
        let change = NewPartitions { topic: topic.to_owned(), total_count: total, assignments: None };
        self.wait(self.admin.create_partitions(vec![change], false)).unwrap().remove(0).1.unwrap();
    }

    pub(crate) fn delete(&self, topic: &str) {
        self.wait(self.admin.delete_topics(vec![topic.to_owned()])).unwrap().remove(0).1.unwrap();
    }

    pub(crate) fn set_config(&self, topic: &str, name: &str, value: &str) {
        let change = AlterConfigOp { name: name.to_owned(), op: AlterOp::Set, value: Some(value.to_owned()) };
        let changes = vec![(resource(topic), vec![change])];
        self.wait(self.admin.incremental_alter_configs(changes, false)).unwrap().remove(0).1.unwrap();
    }

    /// Appends records to a partition in one batch.
    pub(crate) fn produce(&self, topic: &str, partition: i32, count: usize) {
        let values = vec![b"value".as_slice(); count];
        self.append(topic, partition, records::batch(&values));
    }

    /// Appends a record with a key.
    pub(crate) fn produce_keyed(&self, topic: &str, partition: i32) {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(records::now_ms(), Some(b"key"), Some(b"value"), &[]);
        self.append(topic, partition, builder.build().unwrap());
    }

    fn append(&self, topic: &str, partition: i32, batch: Bytes) {
        let request = records::produce_request(topic, partition, -1, Some(batch));
        let build = |version: i16| {
            assert!(version >= 3);
            let mut request = request.clone();
            // Since version 13, topics are identified by their ids.
            let cluster = self.admin.client().cluster();
            for topic in &mut request.topic_data {
                topic.topic_id = cluster.topic(&topic.name).map(|known| known.id).unwrap_or_default();
            }
            request
        };
        let end = Instant::now() + METADATA_TIMEOUT;
        loop {
            self.partitions(topic);
            let response = self.wait(self.admin.client().send_with(Target::Any, build)).unwrap();
            let one = &response.responses[0].partition_responses[0];
            if one.error_code.is_ok() {
                return;
            }
            assert!(one.error_code.is_retriable() && Instant::now() < end, "{one:?}");
        }
    }

    /// Commits like an earlier reset. Otherwise this client would count as a consumer with `assign()`.
    pub(crate) fn commit(&self, group: &str, topic: &str, partition: i32, offset: i64) {
        let partition = TopicPartition::new(topic, partition);
        let offsets = vec![(
            partition,
            CommittedOffset { metadata: reset::metadata("of the test"), ..CommittedOffset::at(offset) },
        )];
        self.wait(self.admin.alter_group_offsets(group, offsets)).unwrap().remove(0).1.unwrap();
    }

    /// The committed offsets of a group in a topic, by partition.
    pub(crate) fn committed(&self, group: &str, topic: &str) -> Vec<i64> {
        let offsets = self.wait(self.admin.list_group_offsets(group, None)).unwrap();
        let of_topic = offsets.into_iter().filter(|(partition, _)| *partition.topic == *topic);
        of_topic.filter_map(|(_, offset)| Some(offset.unwrap()?.offset)).collect()
    }
}

/// The path of the operator under test.
pub(crate) fn program() -> PathBuf {
    paths::millrace().with_file_name("millrace-operator")
}

/// The operator, without its environment variables.
pub(crate) fn binary() -> Command {
    let mut command = Command::new(program());
    for name in ["RUST_LOG", "BOOTSTRAP_SERVER", "MILLRACE_BOOTSTRAP_SERVER", "MILLRACE_LOG_FORMAT"] {
        command.env_remove(name);
    }
    command
}

pub(crate) fn output(output: &process::Output) -> Output {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Output { code: output.status.code().unwrap_or(-1), out: text(&output.stdout), err: text(&output.stderr) }
}

/// `millrace-operator check`.
pub(crate) fn check(path: &Path, flags: &[&str]) -> Output {
    output(&binary().arg("check").arg("-f").arg(path).args(flags).output().unwrap())
}

/// The manifest of a Topic.
pub(crate) fn topic(name: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: millrace.dev/v1alpha1\nkind: Topic\nmetadata: {{name: {name}}}\nspec: {{clusterRef: {{name: main}}, {spec}}}\n"
    )
}

/// The manifest of a ConsumerGroup.
pub(crate) fn group(name: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: millrace.dev/v1alpha1\nkind: ConsumerGroup\nmetadata: {{name: {name}}}\nspec: {{clusterRef: {{name: main}}, {spec}}}\n"
    )
}

fn resource(topic: &str) -> ConfigResource {
    ConfigResource { kind: ResourceKind::Topic, name: topic.to_owned() }
}
