//! Clients that produce and consume continuously: programs with different libraries, and `millrace-client` in this process.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use millrace_client::{Consumer, ConsumerConfig, Producer, ProducerConfig, Record};
use millrace_tests::{paths, until_within};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use super::RECOVERY_MAX;
use super::history::{ClientHistory, Event};

pub(super) const SEND_INTERVAL: Duration = Duration::from_millis(5);
pub(super) const USER: &str = "application";
pub(super) const PASSWORD: &str = "application-secret";
const POLL_TIMEOUT: Duration = Duration::from_millis(200);

/// Where clients connect, and what they read and write.
#[derive(Debug, Clone)]
pub(super) struct Target {
    pub(super) bootstrap_servers: String,
    pub(super) topic: String,
    /// Empty if the clients only produce.
    pub(super) group: String,
    /// Where the clients connect instead of `bootstrap_servers`, which then only the checks use.
    pub(super) login: Option<Login>,
}

/// Listeners with `SASL_SSL`, at which [`USER`] logs in with SCRAM-SHA-512.
#[derive(Debug, Clone)]
pub(super) struct Login {
    pub(super) bootstrap_servers: String,
    /// The file with the trusted certificates.
    pub(super) ca: PathBuf,
}

impl Login {
    pub(super) fn properties(&self) -> Vec<(&str, &str)> {
        vec![
            ("bootstrap.servers", &self.bootstrap_servers),
            ("security.protocol", "SASL_SSL"),
            ("ssl.truststore.location", self.ca.to_str().unwrap()),
            ("sasl.mechanism", "SCRAM-SHA-512"),
            ("sasl.username", USER),
            ("sasl.password", PASSWORD),
        ]
    }
}

impl Target {
    fn properties(&self) -> Vec<(&str, &str)> {
        self.login
            .as_ref()
            .map_or_else(|| vec![("bootstrap.servers", &*self.bootstrap_servers)], Login::properties)
    }

    pub(super) fn producer_config(&self) -> ProducerConfig {
        ProducerConfig::from_properties(self.properties()).unwrap()
    }
}

/// The library of a client program.
#[derive(Debug, Clone, Copy)]
pub(super) enum Library {
    Java,
    Sarama,
    ConfluentKafka,
    KafkaPython,
}

impl Library {
    /// The command of the library's continuous client; `None` if it is not installed.
    pub(super) fn command(self) -> Option<Command> {
        let cache = paths::cache();
        match self {
            Self::Java => java("ContinuousClient"),
            Self::Sarama => {
                let mut go = Command::new(installed(cache.join("bin/matrix-go"))?);
                go.arg("continuous");
                Some(go)
            }
            Self::ConfluentKafka => python("confluent-kafka", "continuous_confluent.py"),
            Self::KafkaPython => python("kafka-python-3", "continuous_kafka_python.py"),
        }
    }
}

/// The command that runs a class of `tests/java`; `None` if it is not installed.
pub(super) fn java(class: &str) -> Option<Command> {
    let (classes, libs) = (paths::cache().join("java"), paths::cache().join("kafka-libs"));
    let class_path = format!("{}:{}/*", classes.display(), libs.display());
    let mut java = Command::new("java");
    java.args(["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", &class_path, class]);
    installed(classes.join(format!("{class}.class"))).and(Some(java))
}

/// The command that runs a script of `tests/python/clients`; `None` if its environment is not installed.
pub(super) fn python(environment: &str, script: &str) -> Option<Command> {
    let python = installed(paths::cache().join("venvs").join(environment).join("bin/python"))?;
    let mut command = Command::new(python);
    command.arg(paths::repository().join("tests/python/clients").join(script));
    Some(command)
}

fn installed(path: PathBuf) -> Option<PathBuf> {
    if path.exists() {
        return Some(path);
    }
    paths::missing_tool(&path.display().to_string());
    None
}

/// What a client has reported so far.
#[derive(Default)]
struct Observed {
    events: Vec<Event>,
    /// The number of the first record that is not acknowledged.
    next_number: u64,
    /// When the acknowledged records after it were sent.
    later: BTreeMap<u64, Instant>,
    /// All records that were sent until this time are acknowledged.
    complete_until: Option<Instant>,
    longest_wait: Duration,
}

impl Observed {
    fn acknowledge(&mut self, number: u64, waited: Duration) {
        self.longest_wait = self.longest_wait.max(waited);
        self.later.insert(number, Instant::now() - waited);
        while let Some(sent) = self.later.remove(&self.next_number) {
            self.complete_until = Some(sent);
            self.next_number += 1;
        }
    }
}

/// A running client; killed when dropped.
pub(super) struct Client {
    pub(super) name: String,
    observed: Arc<Mutex<Observed>>,
    running: Running,
}

enum Running {
    /// With the file that has its error output.
    Process(Child, PathBuf),
    Threads {
        is_finishing: Arc<AtomicBool>,
        threads: Vec<JoinHandle<()>>,
    },
}

impl Client {
    /// Starts a client with each library that is installed. Their error output is appended to files in `directory`.
    pub(super) fn start_all(target: &Target, directory: &Path) -> Vec<Self> {
        let libraries = [
            ("java", Library::Java),
            ("go", Library::Sarama),
            ("confluent-kafka", Library::ConfluentKafka),
            ("kafka-python", Library::KafkaPython),
        ];
        let start =
            |(name, library): (&str, Library)| Some(Self::start(name, library.command()?, target, directory));
        [Self::start_own(target)].into_iter().chain(libraries.into_iter().filter_map(start)).collect()
    }

    /// Starts the [`Library::command`] of a client.
    pub(super) fn start(name: &str, mut command: Command, target: &Target, directory: &Path) -> Self {
        let log = directory.join(format!("{name}.log"));
        let errors = std::fs::File::create(&log).unwrap();
        command.args([name, &target.topic]).args(Some(&target.group).filter(|group| !group.is_empty()));
        command.env("MATRIX_BOOTSTRAP", &target.bootstrap_servers);
        if let Some(Login { bootstrap_servers, ca }) = &target.login {
            command.env("MATRIX_BOOTSTRAP", bootstrap_servers).env("MATRIX_CA", ca);
            command.env("MATRIX_USER", USER).env("MATRIX_PASSWORD", PASSWORD);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(errors);
        let mut process = command.spawn().unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let observed = Arc::<Mutex<Observed>>::default();
        let sink = Arc::clone(&observed);
        std::thread::spawn(move || {
            for line in lines.map_while(Result::ok) {
                let event = Event::parse(&line).unwrap_or_else(|| panic!("unexpected output: {line}"));
                let mut sink = sink.lock().unwrap();
                if let Event::Acknowledged { number, .. } = event {
                    let waited_ms = line.rsplit_once(' ').unwrap().1.parse().unwrap();
                    sink.acknowledge(number, Duration::from_millis(waited_ms));
                }
                sink.events.push(event);
            }
        });
        Self { name: name.to_owned(), observed, running: Running::Process(process, log) }
    }

    fn start_own(target: &Target) -> Self {
        let name = "millrace-client".to_owned();
        let observed = Arc::<Mutex<Observed>>::default();
        let is_finishing = Arc::<AtomicBool>::default();
        let producing = {
            let (name, target, observed) = (name.clone(), target.clone(), Arc::clone(&observed));
            let is_finishing = Arc::clone(&is_finishing);
            std::thread::spawn(move || {
                Runtime::new().unwrap().block_on(produce(&name, &target, &observed, &is_finishing));
            })
        };
        let consuming = {
            let (target, observed) = (target.clone(), Arc::clone(&observed));
            std::thread::spawn(move || Runtime::new().unwrap().block_on(consume(&target, &observed)))
        };
        Self {
            name,
            observed,
            running: Running::Threads { is_finishing, threads: vec![producing, consuming] },
        }
    }

    /// Waits until a record that is sent after now is acknowledged, and all earlier ones.
    pub(super) fn wait_progress(&mut self) {
        self.wait_progress_within(RECOVERY_MAX);
    }

    /// As [`Client::wait_progress`], with another deadline.
    pub(super) fn wait_progress_within(&mut self, limit: Duration) {
        let now = Instant::now();
        until_within(limit, &format!("{} continues", self.name), || {
            self.assert_running();
            (self.observed.lock().unwrap().complete_until > Some(now)).then_some(())
        });
    }

    /// The longest time from sending a record to its acknowledgement, since the last call.
    pub(super) fn take_longest_wait(&self) -> Duration {
        std::mem::take(&mut self.observed.lock().unwrap().longest_wait)
    }

    /// The last messages of the client, if it has failed.
    pub(super) fn failure(&mut self) -> Option<String> {
        match &mut self.running {
            Running::Process(process, log) => {
                process.try_wait().unwrap()?;
                let log = std::fs::read_to_string(log).unwrap();
                let lines: Vec<_> = log.lines().collect();
                Some(lines[lines.len().saturating_sub(20)..].join("\n"))
            }
            Running::Threads { is_finishing, threads } => {
                let has_ended = threads.iter().any(JoinHandle::is_finished);
                (has_ended && !is_finishing.load(Ordering::Relaxed)).then(|| "see above".to_owned())
            }
        }
    }

    /// Panics if the client has failed.
    pub(super) fn assert_running(&mut self) {
        if let Some(messages) = self.failure() {
            panic!("{} has failed; its last messages:\n{messages}", self.name);
        }
    }

    /// Stops producing. The consumer continues.
    pub(super) fn finish_producing(&mut self) {
        match &mut self.running {
            Running::Process(process, _) => process.stdin.as_mut().unwrap().write_all(b"\n").unwrap(),
            Running::Threads { is_finishing, .. } => is_finishing.store(true, Ordering::Relaxed),
        }
    }

    /// Waits until the producer has stopped.
    pub(super) fn wait_finished(&mut self) {
        let what = format!("all records of {} are acknowledged", self.name);
        until_within(RECOVERY_MAX, &what, || {
            self.assert_running();
            matches!(
                self.observed.lock().unwrap().events.iter().rev().find(is_of_producer),
                Some(Event::Sent { .. })
            )
            .then_some(())
        });
    }

    /// Ends the client; returns its name and its history.
    pub(super) fn stop(self) -> ClientHistory {
        let events = std::mem::take(&mut self.observed.lock().unwrap().events);
        (self.name.clone(), events)
    }
}

fn is_of_producer(event: &&Event) -> bool {
    matches!(event, Event::Acknowledged { .. } | Event::Sent { .. })
}

impl Drop for Client {
    fn drop(&mut self) {
        if let Running::Process(process, _) = &mut self.running {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

async fn produce(name: &str, target: &Target, observed: &Mutex<Observed>, is_finishing: &AtomicBool) {
    let producer = Producer::new(target.producer_config()).await.unwrap();
    let (sender, mut deliveries) = mpsc::unbounded_channel();
    let send = async move {
        let mut count = 0;
        while !is_finishing.load(Ordering::Relaxed) {
            let (key, value) = (format!("key-{}", count % 7), format!("{name} {count}"));
            let record = Record {
                key: Some(key.as_bytes()),
                value: Some(value.as_bytes()),
                ..Record::to(&target.topic)
            };
            sender.send((count, Instant::now(), producer.send(record).await.unwrap())).unwrap();
            count += 1;
            tokio::time::sleep(SEND_INTERVAL).await;
        }
        producer.flush().await.unwrap();
        count
    };
    let receive = async {
        while let Some((number, sent, delivery)) = deliveries.recv().await {
            let written = delivery.await.unwrap();
            let (partition, offset) = (written.partition.partition, written.offset);
            let mut observed = observed.lock().unwrap();
            observed.acknowledge(number, sent.elapsed());
            observed.events.push(Event::Acknowledged { number, partition, offset });
        }
    };
    let (count, ()) = tokio::join!(send, receive);
    observed.lock().unwrap().events.push(Event::Sent { count });
}

async fn consume(target: &Target, observed: &Mutex<Observed>) {
    let mut settings = target.properties();
    settings.extend([
        ("group.id", &*target.group),
        ("enable.auto.commit", "false"),
        ("auto.offset.reset", "earliest"),
    ]);
    let mut consumer = Consumer::new(ConsumerConfig::from_properties(settings).unwrap()).await.unwrap();
    consumer.subscribe([&*target.topic]).unwrap();
    loop {
        let records = consumer.poll(POLL_TIMEOUT).await.unwrap();
        if records.is_empty() {
            continue;
        }
        let mut committed = BTreeMap::new();
        for record in records {
            let (partition, offset) = (record.partition.partition, record.offset);
            let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
            committed.insert(partition, offset + 1);
            observed.lock().unwrap().events.push(Event::Consumed { partition, offset, value });
        }
        // After an error, the owner of the partitions reads the records again.
        if consumer.commit().await.is_ok() {
            let committed = committed.into_iter();
            let committed = committed.map(|(partition, offset)| Event::Committed { partition, offset });
            observed.lock().unwrap().events.extend(committed);
        }
    }
}
