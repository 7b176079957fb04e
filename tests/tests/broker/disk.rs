//! Full, read-only and failing disks. The tests mount small file systems and are skipped where that is not
//! permitted.

use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use millrace_client::Record;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::fetch::{FetchRequest, PartitionData};
use millrace_tests::records::{FETCH_VERSION, batch, fetch_request, produce, read_all, values};
use millrace_tests::{
    Cluster, Connection, DEADLINE, Millrace, http_get, local_address, metric, paths, until,
};
use tokio::runtime::Runtime;

use super::groups::{commit, committed, find, member};
use super::lifecycle::serve;
use super::replication::producer;

/// A mounted file system; unmounted when dropped.
pub(super) struct SmallDisk {
    pub(super) path: PathBuf,
    _directory: tempfile::TempDir,
}

impl SmallDisk {
    pub(super) fn mount(mebibytes: u32) -> Option<Self> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().to_owned();
        let options = format!("size={mebibytes}m");
        mount(&["-t", "tmpfs", "-o", &options, "millrace-tests"], &path).then_some(())?;
        Some(Self { path, _directory: directory })
    }

    /// Mounts a file system that becomes read-only after [`SmallDisk::break_down`], like a failing disk.
    fn mount_fragile(mebibytes: u32) -> Option<Self> {
        let directory = tempfile::tempdir().unwrap();
        let (image, path) = (directory.path().join("image"), directory.path().join("mounted"));
        std::fs::create_dir(&path).unwrap();
        std::fs::File::create(&image).unwrap().set_len(u64::from(mebibytes) << 20).unwrap();
        let made = Command::new("mkfs.ext4").args(["-q", "-F", "-O", "^has_journal"]).arg(&image).output();
        made.is_ok_and(|made| made.status.success()).then_some(())?;
        mount(&["-o", "loop,errors=remount-ro", &image.display().to_string()], &path).then_some(())?;
        Some(Self { path, _directory: directory })
    }

    /// Triggers a file system error.
    fn break_down(&self) {
        let mounts = std::fs::read_to_string("/proc/mounts").unwrap();
        let mut lines = mounts.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let device = lines.find(|fields| Path::new(fields[1]) == self.path).unwrap()[0].to_owned();
        let name = device.strip_prefix("/dev/").unwrap();
        std::fs::write(format!("/sys/fs/ext4/{name}/trigger_fs_error"), "1").unwrap();
    }

    fn remount(&self, options: &str) {
        assert!(mount(&["-o", &format!("remount,{options}")], &self.path));
    }

    /// Makes the creation of further files fail.
    fn exhaust_inodes(&self) {
        let found = rustix::fs::statvfs(&self.path).unwrap();
        self.remount(&format!("nr_inodes={}", found.f_files - found.f_ffree));
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.path).status();
    }
}

fn mount(arguments: &[&str], path: &Path) -> bool {
    Command::new("mount").args(arguments).arg(path).output().is_ok_and(|output| output.status.success())
}

/// A broker with two log directories, one of them on a small disk, and a topic in each.
struct TwoDisks {
    broker: Millrace,
    small: SmallDisk,
    on_small: String,
    on_large: String,
}

impl TwoDisks {
    fn start(part: &str, small: Option<SmallDisk>) -> Option<Self> {
        let Some(small) = small else {
            paths::report_skipped(part, "cannot mount file systems (not root?)");
            return None;
        };
        let large = tempfile::tempdir().unwrap().keep();
        let dirs = format!("log.dirs={},{}", large.join("data").display(), small.path.join("data").display());
        let broker = Millrace::start(&[&dirs, "log.segment.bytes=1048576", "message.max.bytes=900000"]);
        let names: Vec<_> = (0..6).map(|at| format!("topic-{at}")).collect();
        for name in &names {
            broker.create_topic(name, &[]);
        }
        let lies_in = |directory: &Path| {
            let there = names.iter().find(|name| directory.join("data").join(format!("{name}-0")).exists());
            there.expect("one topic in each directory").clone()
        };
        Some(Self { on_small: lies_in(&small.path), on_large: lies_in(&large), broker, small })
    }

    /// Appends to the topic on the small disk until that fails; returns the number of acknowledged records and
    /// the error.
    fn fill(&self) -> (i64, ErrorCode) {
        let mut connection = self.broker.connect();
        for offset in 0..1000 {
            let written = produce(&mut connection, &self.on_small, record(offset));
            if written.error_code.is_err() {
                return (offset, written.error_code);
            }
            assert_eq!(written.base_offset, offset);
        }
        panic!("the disk is not full after 1000 records of {RECORD_BYTES} bytes");
    }

    fn the_rest_is_served(&self) {
        let mut connection = self.broker.connect();
        for _ in 0..20 {
            let written = produce(&mut connection, &self.on_large, batch(&[b"x"]));
            assert_eq!(written.error_code, ErrorCode::NONE, "{written:?}");
        }
    }
}

const RECORD_BYTES: usize = 60_000;

fn record(number: i64) -> bytes::Bytes {
    batch(&[format!("{:0>width$}", number, width = RECORD_BYTES).as_bytes()])
}

fn numbers(connection: &mut Connection, topic: &str) -> Vec<i64> {
    let parse = |value: &[u8]| std::str::from_utf8(value).unwrap().parse::<i64>().unwrap();
    read_all(connection, topic).iter().map(|(_, value)| parse(value)).collect()
}

#[test]
fn full_disk_affects_only_its_own_partitions() {
    let Some(mut disks) = TwoDisks::start("full-disk", SmallDisk::mount(12)) else { return };
    let (acknowledged, error) = disks.fill();
    assert_eq!(error, ErrorCode::KAFKA_STORAGE_ERROR);
    assert!(acknowledged > 50, "only {acknowledged} records");
    disks.the_rest_is_served();
    let output = disks.broker.process.output();
    let full = format!("disk full: {}", disks.small.path.display());
    assert!(output.contains(&full), "missing in the log: {output}");

    // After a restart with more space, all acknowledged records are there.
    disks.small.remount("size=64m");
    disks.broker.process.terminate();
    disks.broker.restart();
    let read = numbers(&mut disks.broker.connect(), &disks.on_small);
    let acknowledged = usize::try_from(acknowledged).unwrap();
    assert!(read.len() >= acknowledged, "{} of {acknowledged} acknowledged records found", read.len());
    assert!(read.iter().copied().eq(0..read.len() as i64), "wrong order or duplicates: {read:?}");
    let written = produce(&mut disks.broker.connect(), &disks.on_small, batch(&[b"0"]));
    assert_eq!(written.error_code, ErrorCode::NONE);
}

#[test]
fn read_only_disk_affects_only_its_own_partitions() {
    let Some(disks) = TwoDisks::start("read-only-disk", SmallDisk::mount_fragile(64)) else { return };
    for number in 0..5 {
        let written = produce(&mut disks.broker.connect(), &disks.on_small, record(number));
        assert_eq!(written.error_code, ErrorCode::NONE);
    }
    disks.the_rest_is_served();
    disks.small.break_down();
    let written = produce(&mut disks.broker.connect(), &disks.on_small, record(5));
    assert_eq!(written.error_code, ErrorCode::KAFKA_STORAGE_ERROR);
    disks.the_rest_is_served();
    let output = disks.broker.process.output();
    assert!(output.contains("Read-only file system"), "missing in the log: {output}");
}

#[test]
fn start_fails_in_a_read_only_directory() {
    let Some(disk) = SmallDisk::mount(4) else {
        paths::report_skipped("read-only-directory", "cannot mount file systems (not root?)");
        return;
    };
    disk.remount("ro");
    let (code, output) = serve(&[&format!("log.dirs={}", disk.path.join("data").display())]);
    assert!(code.is_some_and(|code| code != 0), "exit code {code:?}");
    assert!(output.contains(&disk.path.display().to_string()), "the directory is missing in: {output}");
    assert!(output.contains("Read-only file system"), "the reason is missing in: {output}");
}

#[test]
fn start_fails_if_a_directory_cannot_be_created() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("file"), "").unwrap();
    let path = directory.path().join("file/data").display().to_string();
    let (code, output) = serve(&[&format!("log.dirs={path}")]);
    assert!(code.is_some_and(|code| code != 0), "exit code {code:?}");
    assert!(output.contains(&path), "the directory is missing in: {output}");
}

/// A broker with all its data on one small disk.
struct OneDisk {
    broker: Millrace,
    disk: SmallDisk,
    http: SocketAddr,
}

impl OneDisk {
    fn start(part: &str, mebibytes: u32, settings: &[&str]) -> Option<Self> {
        let Some(disk) = SmallDisk::mount(mebibytes) else {
            paths::report_skipped(part, "cannot mount file systems (not root?)");
            return None;
        };
        let http = local_address();
        let own = [format!("log.dirs={}", disk.path.display()), format!("http.listen={http}")];
        let settings: Vec<_> = own.iter().map(String::as_str).chain(settings.iter().copied()).collect();
        Some(Self { broker: Millrace::start(&settings), disk, http })
    }

    /// Status and body of an HTTP response.
    fn page(&self, path: &str) -> (u16, String) {
        http_get(self.http, path)
    }

    /// The value of a metric of the log directory.
    fn of_directory(&self, name: &str) -> f64 {
        let series = format!("{name}{{directory=\"{}\"}}", self.disk.path.display());
        metric(self.http, &series).unwrap_or_else(|| panic!("no {series}"))
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(paths::millrace());
        command.args(arguments).args(["--bootstrap-server", &self.broker.address.to_string()]);
        command
    }

    /// Appends until that fails; returns the number of acknowledged records and the error message.
    fn fill(&self, topic: &str) -> (usize, String) {
        let mut connection = self.broker.connect();
        for offset in 0..1000 {
            let written = produce(&mut connection, topic, record(offset));
            if written.error_code.is_err() {
                assert_eq!(written.error_code, ErrorCode::KAFKA_STORAGE_ERROR, "a retriable error");
                return (offset as usize, written.error_message.unwrap());
            }
        }
        panic!("the disk is not full after 1000 records of {RECORD_BYTES} bytes");
    }
}

/// A command whose standard error can be read while it runs; killed when dropped.
struct Running(Child, std::sync::mpsc::Receiver<String>);

impl Running {
    fn start(mut command: Command, input: &str) -> Self {
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let errors = std::io::BufReader::new(child.stderr.take().unwrap());
        let (sender, receiver) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let lines = std::io::BufRead::lines(errors).map_while(Result::ok);
            lines.for_each(|line| drop(sender.send(line)));
        });
        Self(child, receiver)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn full_disk_is_reported_and_service_resumes_with_free_space() {
    let settings = ["log.segment.delete.delay.ms=0"];
    // 1 MiB of it is reserved for the metadata log.
    let Some(one) = OneDisk::start("full-disk-reports", 7, &settings) else { return };
    one.broker.create_topic("large", &[]);
    one.broker.create_topic("small", &[]);
    assert_eq!(one.page("/readyz"), (200, "ok\n".to_owned()));
    assert!(one.of_directory("millrace_disk_free_bytes") > 5e6);

    // A producer prints a warning long before its record expires, and retries.
    let full = format!("disk full: {}", one.disk.path.display());
    let (acknowledged, message) = one.fill("large");
    assert_eq!(message, full);
    let mut producing = Running::start(one.command(&["produce", "small"]), "a record\n");
    let expected = format!("warning: broker 1: {full}");
    let warning = producing.1.recv_timeout(DEADLINE);
    assert_eq!(warning.as_ref(), Ok(&expected));
    assert_eq!(producing.0.try_wait().unwrap(), None, "the producer still retries");

    // Other commands print the warning, too.
    for arguments in [&["topics", "list"][..], &["groups", "list"], &["cluster"], &["offsets", "large"]] {
        let output = one.command(arguments).output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        assert!(errors.contains(&expected), "{arguments:?}: {errors}");
        assert!(output.status.success(), "{arguments:?}");
    }
    let topics = one.command(&["topics", "list"]).output().unwrap().stdout;
    let topics = String::from_utf8(topics).unwrap();
    assert!(topics.lines().any(|line| line.starts_with("large") && line.ends_with("disk full")), "{topics}");
    let directories = one.command(&["cluster", "log-dirs"]).output().unwrap().stdout;
    assert!(String::from_utf8(directories).unwrap().contains("disk full"));
    assert_eq!(one.page("/readyz"), (200, format!("ok\n{full}\n")));
    assert_eq!(one.of_directory("millrace_disk_writable"), 0.0);
    assert_eq!(one.of_directory("millrace_disk_size_bytes"), f64::from(7 << 20));
    assert!(one.of_directory("millrace_storage_errors_total") >= 1.0);
    assert_eq!(read_all(&mut one.broker.connect(), "large").len(), acknowledged, "records can be read");

    // Repeated errors are not logged repeatedly.
    let mut connection = one.broker.connect();
    for number in 0..500 {
        assert!(produce(&mut connection, "large", record(number)).error_code.is_err());
    }
    let output = one.broker.process.output();
    let errors = output.lines().filter(|line| line.contains("ERROR") || line.contains("WARN"));
    let errors: Vec<_> = errors.collect();
    assert!((1..=4).contains(&errors.len()), "{errors:#?}");

    // New partitions stay offline until there is space.
    one.broker.create_partitions("many", 300, &[]);
    let offline = || metric(one.http, "kafka_controller_kafkacontroller_offlinepartitionscount");
    assert_eq!(offline(), Some(300.0));

    // After a topic is deleted, the waiting producer succeeds.
    let deleted = one.command(&["topics", "delete", "large", "--yes"]).output().unwrap();
    assert!(deleted.status.success(), "{}", String::from_utf8_lossy(&deleted.stderr));
    let status = until("the record is written", || producing.0.try_wait().unwrap());
    assert!(status.success(), "{status}: {:?}", producing.1.iter().collect::<Vec<_>>());
    assert_eq!(read_all(&mut one.broker.connect(), "small").len(), 1);
    until("the disk is reported as writable", || (one.page("/readyz").1 == "ok\n").then_some(()));
    assert_eq!(one.of_directory("millrace_disk_writable"), 1.0);
    until("the new partitions are online", || (offline() == Some(0.0)).then_some(()));
    let listed = one.command(&["topics", "list"]).output().unwrap();
    assert_eq!(String::from_utf8(listed.stderr).unwrap(), "");
}

#[test]
fn producer_reports_a_disk_that_fills_up() {
    let Some(one) = OneDisk::start("full-disk-producer", 6, &[]) else { return };
    one.broker.create_topic("t", &[]);
    let line = "x".repeat(10_000) + "\n";
    let impatient = ["produce", "t", "-X", "delivery.timeout.ms=3000", "-X", "request.timeout.ms=2000"];
    let mut producing = Running::start(one.command(&impatient), &line.repeat(800));
    let full = format!("disk full: {}", one.disk.path.display());
    let warning = producing.1.recv_timeout(DEADLINE).unwrap();
    assert_eq!(warning, format!("warning: broker 1: {full}"));
    // The final error contains the cause.
    let status = until("the producer exits", || producing.0.try_wait().unwrap());
    assert_eq!(status.code(), Some(1));
    let errors: Vec<_> = producing.1.iter().collect();
    assert!(errors.iter().any(|line| line.starts_with("error:") && line.contains(&full)), "{errors:?}");
}

/// Fetch sessions, groups, metrics and flushes of an offline partition work as soon as it is online.
#[test]
fn partitions_come_online_without_a_restart() {
    let settings = [
        "offsets.topic.num.partitions=1",
        "log.flush.offset.checkpoint.interval.ms=100",
        "auto.create.topics.enable=false",
    ];
    let Some(one) = OneDisk::start("partitions-online-again", 16, &settings) else { return };
    one.disk.exhaust_inodes();
    one.broker.create_topic("t", &[("flush.ms", "200")]);
    let mut connection = one.broker.connect();
    assert_eq!(produce(&mut connection, "t", batch(&[b"a"])).error_code, ErrorCode::KAFKA_STORAGE_ERROR);
    let offline = || metric(one.http, "kafka_controller_kafkacontroller_offlinepartitionscount").unwrap();
    assert_eq!(offline(), 1.0);
    // The first group creates __consumer_offsets, which is offline, too.
    find(&mut connection, "g");
    let refused = super::groups::join(&mut connection);
    assert!(
        [ErrorCode::NOT_COORDINATOR, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS].contains(&refused),
        "{refused:?}"
    );
    assert_eq!(offline(), 2.0);
    // A consumer opens a fetch session.
    let mut consumer = one.broker.connect();
    let first = consumer.request(&FetchRequest { session_epoch: 0, ..waiting_fetch() }, FETCH_VERSION);
    assert_eq!(first.responses[0].partitions[0].error_code, ErrorCode::KAFKA_STORAGE_ERROR);
    assert_ne!(first.session_id, 0);
    let mut epoch = 0;
    let mut fetch_more = |consumer: &mut Connection, max_wait_ms: i32| {
        epoch += 1;
        let request = FetchRequest {
            session_id: first.session_id,
            session_epoch: epoch,
            topics: Vec::new(),
            max_wait_ms,
            ..waiting_fetch()
        };
        consumer.send(&request, FETCH_VERSION);
    };

    one.disk.remount("nr_inodes=10000");
    until("the partitions are online", || (offline() == 0.0).then_some(()));
    let response = |consumer: &mut Connection| -> Option<PartitionData> {
        let mut response = consumer.receive::<FetchRequest>(FETCH_VERSION);
        assert_eq!(response.error_code, ErrorCode::NONE);
        Some(response.responses.pop()?.partitions.remove(0))
    };
    // The session reports that the error is over, and the next fetch waits for records.
    fetch_more(&mut consumer, 0);
    let over = response(&mut consumer).expect("the partition's new state");
    assert_eq!((over.error_code, over.high_watermark), (ErrorCode::NONE, 0));
    // The connection times out long before this fetch does, so only the record can end it.
    fetch_more(&mut consumer, 600_000);
    until("the fetch waits", || (metric(one.http, "millrace_parked_fetches") == Some(1.0)).then_some(()));
    assert_eq!(produce(&mut connection, "t", batch(&[b"a"])).error_code, ErrorCode::NONE);
    let found = response(&mut consumer).expect("records");
    assert_eq!(values(&found), [(0, bytes::Bytes::from_static(b"a"))]);
    // Groups work.
    member(&mut connection);
    assert_eq!(commit(&mut connection, "other", "t", 1), ErrorCode::NONE);
    assert_eq!(committed(&mut connection, "other"), [("t".to_owned(), 1)]);
    // Metrics include the partition.
    let series = "kafka_topic_partition_current_offset{topic=\"t\",partition=\"0\"}";
    assert_eq!(metric(one.http, series), Some(1.0));
    assert_eq!(metric(one.http, "kafka_server_brokertopicmetrics_messagesin_total{topic=\"t\"}"), Some(1.0));
    // The scheduled flush runs.
    let checkpoint = one.disk.path.join("recovery-point-offset-checkpoint");
    until("the record is flushed", || {
        let text = std::fs::read_to_string(&checkpoint).ok()?;
        text.lines().any(|line| line == "t 0 1").then_some(())
    });
}

/// A fetch of topic `t` that waits for records.
fn waiting_fetch() -> FetchRequest {
    FetchRequest { min_bytes: 1, max_wait_ms: 30_000, ..fetch_request("t", 0, 1 << 20) }
}

#[test]
fn offline_partition_is_deleted_with_its_files() {
    let Some(one) = OneDisk::start("delete-offline", 6, &["log.segment.delete.delay.ms=0"]) else { return };
    // Enough inodes for the partition's directory, but not for all of its files.
    one.disk.exhaust_inodes();
    let found = rustix::fs::statvfs(&one.disk.path).unwrap();
    one.disk.remount(&format!("nr_inodes={}", found.f_files + 1));
    one.broker.create_topic("t", &[]);
    let directory = one.disk.path.join("t-0");
    assert!(directory.exists(), "the directory was made");
    assert!(produce(&mut one.broker.connect(), "t", batch(&[b"a"])).error_code.is_err());
    let deleted = one.command(&["topics", "delete", "t", "--yes"]).output().unwrap();
    assert!(deleted.status.success(), "{}", String::from_utf8_lossy(&deleted.stderr));
    let left = || {
        let entries = std::fs::read_dir(&one.disk.path).unwrap().map(|entry| entry.unwrap().file_name());
        entries.filter(|name| name.to_string_lossy().starts_with("t-0")).count()
    };
    until("the directory is removed", || (left() == 0).then_some(()));
}

/// KIP-858. The producer gets no error.
#[test]
fn another_replica_leads_while_the_disk_of_the_leader_is_full() {
    const RECORDS: i64 = 250;
    let Some(small) = SmallDisk::mount(12) else {
        paths::report_skipped("full-leader", "cannot mount file systems (not root?)");
        return;
    };
    let cluster = Cluster::start_with(3, |id| {
        let mut settings = vec!["min.insync.replicas=2".to_owned()];
        settings.push("leader.imbalance.check.interval.seconds=1".to_owned());
        if id == 2 {
            settings.push(format!("log.dirs={}", small.path.join("data").display()));
        }
        settings
    });
    let mut topics = (0..100).map(|number| format!("t{number}"));
    let topic = topics.find(|topic| {
        cluster.create_topic(1, topic, 1, 3);
        cluster.partition(1, topic).unwrap().leader_id == 2
    });
    let topic = topic.unwrap();
    Runtime::new().unwrap().block_on(async {
        let producer = producer(&cluster).await;
        for number in 0..RECORDS {
            let value = format!("{number:0>RECORD_BYTES$}");
            let record = Record { value: Some(value.as_bytes()), ..Record::to(&topic) };
            producer.send(record).await.unwrap().await.unwrap();
        }
    });
    let partition = cluster.partition(1, &topic).unwrap();
    assert!(partition.leader_id != 2 && !partition.isr_nodes.contains(&2), "{partition:?}");
    // When there is space again, the broker copies the other records, and leads as before.
    small.remount("size=64m");
    until("the first broker leads again", || {
        let partition = cluster.partition(1, &topic)?;
        (partition.leader_id == 2 && partition.isr_nodes.len() == 3).then_some(())
    });
    assert!(numbers(&mut cluster.broker(2).connect(), &topic).into_iter().eq(0..RECORDS));
}

#[test]
fn broker_is_not_ready_without_a_readable_directory() {
    let Some(one) = OneDisk::start("lost-disk", 6, &[]) else { return };
    assert!(Command::new("umount").arg("--lazy").arg(&one.disk.path).status().unwrap().success());
    let text = until("the broker is not ready", || {
        let (status, text) = one.page("/readyz");
        (status == 503).then_some(text)
    });
    assert!(text.starts_with("not ready: no data directory can be read"), "{text}");
}
