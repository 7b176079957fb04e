//! Runs the same script with Kafka's tools and with Millrace's, one after the other on the same broker, and
//! compares the exit status and the normal output.

use std::fmt;
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use millrace_cli::{Io, Tool, run_tool};
use millrace_client::{
    Admin, Client, ClientConfig, CommittedOffset, ListGroupsOptions, NewTopic, TopicPartition,
};
use millrace_tests::{Kafka, Millrace, paths};
use regex::Regex;
use tokio::runtime::Runtime;

use crate::java_tools::JavaTools;
use crate::script::{Step, parse};

/// Timeout for everything that a test waits for.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

const POLL: Duration = Duration::from_millis(5);

/// A topic that is created and deleted to wait until a broker has applied all earlier changes.
const MARKER: &str = "marker";

/// Running brokers and Kafka's tools, for one test at a time.
pub(crate) struct Brokers {
    /// Kafka's tools.
    pub(crate) java: JavaTools,
    /// Runs Millrace's tools.
    pub(crate) runtime: Runtime,
    brokers: Vec<(&'static str, String)>,
    _own_kafka: Option<Kafka>,
    _millrace: Millrace,
}

const NO_KAFKA: &str = "this test needs Kafka; run make setup";

/// Runs a test with brokers that no other test uses meanwhile, because tools list all topics and groups. With nextest, the tests
/// take turns on one Kafka.
pub(crate) fn with_brokers(test: impl FnOnce(&mut Brokers)) {
    let libs = paths::kafka_4_1_libs().expect(NO_KAFKA);
    let mut brokers = match std::env::var("MILLRACE_SHARED_KAFKA_4_1") {
        Ok(address) => Brokers::start(&libs, address, None),
        Err(_) => {
            let kafka = Kafka::start_4_1().expect(NO_KAFKA);
            Brokers::start(&libs, kafka.address.to_string(), Some(kafka))
        }
    };
    test(&mut brokers);
}

impl Brokers {
    /// With the broker and the tools of Kafka 4.4.
    pub(crate) fn start_4_4() -> Self {
        let kafka = Kafka::start().expect(NO_KAFKA);
        Self::start(&paths::kafka_libs().expect(NO_KAFKA), kafka.address.to_string(), Some(kafka))
    }

    fn start(libs: &Path, kafka_address: String, own_kafka: Option<Kafka>) -> Self {
        let java = JavaTools::start(libs);
        let millrace = Millrace::start(&[]);
        let brokers = vec![("Kafka", kafka_address), ("Millrace", millrace.address.to_string())];
        let runtime = Runtime::new().unwrap();
        for (_, address) in &brokers {
            runtime.block_on(commit_once(&admin(address)));
        }
        Self { java, runtime, brokers, _own_kafka: own_kafka, _millrace: millrace }
    }

    /// Names and addresses of the brokers.
    pub(crate) fn addresses(&self) -> Vec<(&'static str, String)> {
        self.brokers.clone()
    }

    /// Runs the script on every broker with both kinds of tools, and compares them.
    pub(crate) fn compare(&mut self, files: &[(&str, &str)], script: &str) {
        self.compare_on(self.addresses(), files, script);
    }

    /// Like [`Brokers::compare`], but only on Kafka, for APIs that Millrace does not support.
    pub(crate) fn compare_on_kafka(&mut self, files: &[(&str, &str)], script: &str) {
        let kafka = self.addresses().into_iter().take(1).collect();
        self.compare_on(kafka, files, script);
    }

    fn compare_on(&mut self, brokers: Vec<(&'static str, String)>, files: &[(&str, &str)], script: &str) {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in files {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        let mut differences = Vec::new();
        for (at, (name, address)) in brokers.into_iter().enumerate() {
            let mut steps = parse(script, &address, directory.path().to_str().unwrap());
            // Commands that do not connect are run only once.
            steps.retain(|step| at == 0 || step.names_broker);
            let expected = self.run_steps(&address, &steps, |brokers, step| {
                brokers.java.run(step.tool, &step.arguments, &step.stdin)
            });
            let found = self.run_steps(&address, &steps, |brokers, step| {
                if step.is_java {
                    return brokers.java.run(step.tool, &step.arguments, &step.stdin);
                }
                brokers.run_millrace(step.tool, &step.arguments, &step.stdin)
            });
            for ((step, expected), found) in steps.iter().zip(expected).zip(found) {
                compare_outputs(name, step, &expected, &found, &mut differences);
            }
        }
        assert!(differences.is_empty(), "{} commands differ\n{}", differences.len(), differences.join("\n"));
    }

    /// Prepares a state on each broker that both kinds of tools then read.
    pub(crate) fn compare_in_place<T>(
        &mut self,
        prepare: impl AsyncFn(&str) -> T,
        script: impl Fn(&T) -> String,
        clean_up: impl AsyncFn(T),
    ) {
        let mut differences = Vec::new();
        for (name, address) in self.addresses() {
            self.runtime.block_on(clean(&admin(&address)));
            let prepared = self.runtime.block_on(prepare(&address));
            for step in parse(&script(&prepared), &address, "") {
                let expected = self.java.run(step.tool, &step.arguments, &step.stdin);
                let found = self.run_millrace(step.tool, &step.arguments, &step.stdin);
                compare_outputs(name, &step, &expected, &found, &mut differences);
            }
            self.runtime.block_on(clean_up(prepared));
        }
        assert!(differences.is_empty(), "{} commands differ\n{}", differences.len(), differences.join("\n"));
    }

    fn run_steps(
        &mut self,
        address: &str,
        steps: &[Step],
        mut run: impl FnMut(&mut Self, &Step) -> Output,
    ) -> Vec<Output> {
        let admin = admin(address);
        self.runtime.block_on(clean(&admin));
        let mut outputs = Vec::with_capacity(steps.len());
        for step in steps {
            outputs.push(run(self, step));
            if step.changes_metadata() {
                self.runtime.block_on(wait_for_metadata(&admin));
            }
        }
        self.runtime.block_on(clean(&admin));
        outputs
    }

    /// Runs one of Millrace's tools.
    pub(crate) fn run_millrace(&self, tool: Tool, arguments: &[String], stdin: &[u8]) -> Output {
        let (mut io, captured) = Io::captured(stdin);
        let run = async { tokio::time::timeout(DEADLINE, run_tool(tool, arguments, &mut io)).await };
        let status = self.runtime.block_on(run).unwrap_or_else(|_| panic!("{arguments:?} does not end"));
        Output { status: i32::from(status), out: captured.out(), err: captured.err() }
    }
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Output {
    pub(crate) status: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

/// Parts that are different in each run.
const VARYING: [(&str, &str); 11] = [
    (r"TopicId: [\w-]{22}", "TopicId: ID"),
    (r"(console-consumer|perf-consumer)-\d+", "$1-N"),
    (r"(CreateTime|LogAppendTime):\d{13}", "$1:N"),
    (r"[\d.]+ records/sec .*", ""),
    (r"(?m)^[\d: -]+, [\d: -]+, ([\d.]+), [\d.]+, (\d+), .*", "$1, $2"),
    (r"[ \t]+", " "),
    (r"(?m)^ | $", ""),
    (r"(Ongoing \d+ \d{13}) \d+", "$1 N"),
    (r"HighWatermark: \d+", "HighWatermark: N"),
    (r"Epoch: \d+", "Epoch: N"),
    (r"(?m)^(\d+ [\w-]{22}) \d+ (\d+) \d+ \d+ ", "$1 N $2 N N "),
];

static VARYING_PATTERNS: LazyLock<Vec<(Regex, &str)>> =
    LazyLock::new(|| VARYING.iter().map(|(pattern, name)| (Regex::new(pattern).unwrap(), *name)).collect());

impl fmt::Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Kafka's tools print their whole help after a usage error.
        let err: String = self.err.chars().take(500).collect();
        write!(f, "exit {}, out {:?}, err {err:?}", self.status, self.out)
    }
}

impl Output {
    /// The normal output, with sorted lines: Kafka's tools print many of them in the order of a hash table.
    /// `None` if the command has failed or prints an error or a warning.
    fn normal(&self, tool: Tool) -> Option<String> {
        let is_message = |line: &str| ["Error", "WARN", "Warn"].iter().any(|word| line.starts_with(word));
        if self.status != 0
            || self.out.lines().any(|line| line.starts_with("Error") || line.contains("rror: "))
        {
            return None;
        }
        let text = VARYING_PATTERNS
            .iter()
            .fold(self.out.clone(), |text, (pattern, name)| pattern.replace_all(&text, *name).into_owned());
        let mut lines: Vec<String> =
            text.lines().filter(|line| !line.is_empty() && !is_message(line)).map(sorted_values).collect();
        if tool != Tool::ConsoleConsumer {
            lines.sort();
        }
        Some(lines.join("\n"))
    }
}

/// Sorts the settings in a line, and the fields of JSON objects.
fn sorted_values(line: &str) -> String {
    for (name, separator) in [("Configs: ", ","), (" are ", ", ")] {
        if let Some((start, settings)) = line.split_once(name) {
            let mut settings: Vec<&str> = settings.split(separator).collect();
            settings.sort_unstable();
            return format!("{start}{name}{}", settings.join(separator));
        }
    }
    let objects = serde_json::Deserializer::from_str(line).into_iter::<serde_json::Value>();
    match objects.collect::<Result<Vec<_>, _>>() {
        Ok(objects) if line.starts_with('{') => objects.iter().map(ToString::to_string).collect(),
        _ => line.to_owned(),
    }
}

/// Adds a message if the results differ. With `MILLRACE_TOOLS_SHOW`, prints every result.
fn compare_outputs(
    name: &str,
    step: &Step,
    expected: &Output,
    found: &Output,
    differences: &mut Vec<String>,
) {
    let line = &step.line;
    if std::env::var_os("MILLRACE_TOOLS_SHOW").is_some() {
        println!("{name}$ {line}\nKafka:    {expected}\nMillrace: {found}");
    }
    let (java, own) = (expected.normal(step.tool), found.normal(step.tool));
    if expected.status != found.status || (java.is_some() && java != own) {
        differences.push(format!("{name}$ {line}\nKafka:    {expected}\nMillrace: {found}"));
    }
}

/// An admin client for preparing and cleaning up.
pub(crate) fn admin(address: &str) -> Admin {
    Admin::new(Client::new(ClientConfig::new(address)).unwrap())
}

/// Commits an offset, so that `__consumer_offsets` exists from the start.
async fn commit_once(admin: &Admin) {
    create(admin, MARKER, 1).await;
    let offsets = vec![(TopicPartition::new(MARKER, 0), CommittedOffset::at(0))];
    until("offsets can be committed", async || {
        let committed = admin.alter_group_offsets(MARKER, offsets.clone()).await;
        committed.is_ok_and(|each| each.iter().all(|(_, result)| result.is_ok()))
    })
    .await;
    clean(admin).await;
}

/// Creates a topic and waits until it is visible.
pub(crate) async fn create(admin: &Admin, name: &str, partitions: i32) {
    let topic = NewTopic { name: name.to_owned(), num_partitions: Some(partitions), ..Default::default() };
    for (_, created) in admin.create_topics(vec![topic], false).await.unwrap() {
        created.unwrap();
    }
    until("the topic exists", async || names(admin).await.iter().any(|known| known == name)).await;
}

async fn names(admin: &Admin) -> Vec<String> {
    let topics = admin.list_topics().await.unwrap();
    topics.into_iter().filter(|topic| !topic.is_internal).map(|topic| topic.name).collect()
}

/// Waits until the broker has applied all changes of metadata so far.
pub(crate) async fn wait_for_metadata(admin: &Admin) {
    create(admin, MARKER, 1).await;
    admin.delete_topics(vec![MARKER.to_owned()]).await.unwrap();
    until("the marker is deleted", async || !names(admin).await.iter().any(|name| name == MARKER)).await;
}

/// Deletes every group and every topic.
async fn clean(admin: &Admin) {
    until("all groups are deleted", async || {
        let groups = admin.list_groups(ListGroupsOptions::default()).await.unwrap().groups;
        let ids: Vec<String> = groups.into_iter().map(|group| group.group).collect();
        if !ids.is_empty() {
            admin.delete_groups(ids.clone()).await.unwrap();
        }
        ids.is_empty()
    })
    .await;
    until("all topics are deleted", async || {
        let names = names(admin).await;
        if !names.is_empty() {
            admin.delete_topics(names.clone()).await.unwrap();
        }
        names.is_empty()
    })
    .await;
}

/// Waits for a condition.
pub(crate) async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let waited = tokio::time::timeout(DEADLINE, async {
        while !condition().await {
            tokio::time::sleep(POLL).await;
        }
    });
    assert!(waited.await.is_ok(), "waited {DEADLINE:?} until {what}");
}
