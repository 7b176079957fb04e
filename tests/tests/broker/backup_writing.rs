//! A running cluster keeps its backup restorable, and says when it cannot: copies of its disks, deleted topics, lost objects.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use millrace_protocol::records::{BatchBuilder, BatchOptions};
use millrace_tests::records::produce_request;
use millrace_tests::{Cluster, Millrace, ObjectStore, http_get, local_address, paths, until};
use serde_json::Value;

const FAST: &str = "object.storage.upload.interval.ms=500";
const TIERED: [(&str, &str); 3] =
    [("remote.storage.enable", "true"), ("local.retention.ms", "1"), ("file.delete.delay.ms", "0")];

fn start_in(directory: &Path, store: &ObjectStore, more: &[&str]) -> Millrace {
    let url = format!("object.storage.url={}", store.url);
    Millrace::start_in(directory, &[&[&*url, "log.retention.check.interval.ms=200"], more].concat())
}

/// Standard output, or all output of a command that fails.
fn run(broker: &Millrace, arguments: &str) -> Result<String, String> {
    let arguments = format!("{arguments} -b {}", broker.address);
    let output = Command::new(paths::millrace()).args(arguments.split(' ')).output().unwrap();
    let out = String::from_utf8(output.stdout).unwrap();
    if output.status.success() { Ok(out) } else { Err(out + &String::from_utf8_lossy(&output.stderr)) }
}

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64
}

/// Writes one batch to `orders`.
fn produce(broker: &Millrace, count: usize, timestamp_ms: i64) {
    let mut batch = BatchBuilder::new(BatchOptions::default());
    (0..count).for_each(|_| _ = batch.append(timestamp_ms, None, Some(&[b'x'; 500]), &[]));
    let response =
        broker.connect().request(&produce_request("orders", 0, -1, Some(batch.build().unwrap())), 12);
    assert!(response.responses[0].partition_responses[0].error_code.is_ok(), "{response:?}");
}

fn count(broker: &Millrace, topic: &str) -> usize {
    run(broker, &format!("consume {topic} --from-beginning --until-end --format %o\\n"))
        .unwrap()
        .lines()
        .count()
}

fn next_point(broker: &Millrace) {
    let after_ms = now_ms();
    until("there is a new restore point", || {
        let listed: Value = serde_json::from_str(&run(broker, "backup list -o json").ok()?).ok()?;
        listed[0]["complete_point_ms"].as_i64().filter(|time_ms| *time_ms > after_ms)
    });
}

fn health_with(broker: &Millrace, text: &str) -> String {
    until(&format!("the health has {text}"), || {
        run(broker, "cluster health").ok().filter(|out| out.contains(text))
    })
}

fn await_offloaded(broker: &Millrace) {
    let first = broker.data.join(format!("orders-0/{:020}.log", 0));
    until("the records have left the disk", || (!first.exists()).then_some(()));
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

fn first_in(directory: &Path) -> PathBuf {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap());
    entries
        .filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'))
        .map(|entry| entry.path())
        .min()
        .unwrap()
}

fn backup_directory(store: &ObjectStore) -> PathBuf {
    first_in(Path::new(store.url.strip_prefix("file://").unwrap()))
}

/// The first data object of the only partition.
fn data_object(store: &ObjectStore) -> PathBuf {
    first_in(&first_in(&backup_directory(store).join("topics")).join("0"))
}

/// Returns the bytes before the change. The size never changes, because a broker notices that without reading the object.
pub(super) fn flip_bit(object: &Path) -> Vec<u8> {
    let intact = fs::read(object).unwrap();
    let (file, middle) = (fs::File::options().write(true).open(object).unwrap(), intact.len() / 2);
    file.write_all_at(&[intact[middle] ^ 1], middle as u64).unwrap();
    intact
}

/// Production has the default interval, so the copy has its current token for five minutes.
#[test]
fn a_copy_of_the_disks_gets_the_backup_only_on_request_and_moves_no_start() {
    let (store, [original, staging]) =
        (ObjectStore::directory(), [(); 2].map(|()| tempfile::tempdir().unwrap()));
    let mut production = start_in(original.path(), &store, &[]);
    production.create_topic("orders", &TIERED);
    produce(&production, 1000, now_ms());
    await_offloaded(&production);
    health_with(&production, "backed up");
    production.process.signal(rustix::process::Signal::STOP);
    copy(&production.data, staging.path());
    production.process.signal(rustix::process::Signal::CONT);

    let staging = start_in(staging.path(), &store, &[FAST]);
    run(&staging, "config set topic orders retention.ms=1 --yes").unwrap();
    health_with(&staging, "may have started from copied disks");
    run(&production, "backup now").unwrap();
    health_with(&staging, "another copy of this cluster owns the backup");
    assert!(run(&staging, "backup now").unwrap_err().contains("another copy"));

    run(&staging, "backup take-over --yes").unwrap();
    until("the records of the copy expire", || (count(&staging, "orders") == 0).then_some(()));
    next_point(&staging);
    next_point(&staging);
    assert_eq!(count(&production, "orders"), 1000);
    drop(staging);
    // Production has not tried to write since, so it has not noticed the new owner.
    assert!(run(&production, "backup verify").unwrap_err().contains("another copy of this cluster"));
    run(&production, "backup take-over --yes").unwrap();
    run(&production, "backup now").unwrap();

    // A restart is no copy, and does not wait.
    production.process.kill();
    production.restart();
    run(&production, "backup now --wait 60s").unwrap();
    assert_eq!(count(&production, "orders"), 1000);
    assert!(run(&production, "backup verify -o json").unwrap().contains("\"records\": 1000"));
}

fn write_lines(broker: &Millrace, options: &str, lines: &str) {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, lines).unwrap();
    run(broker, &format!("produce {options} --file {}", file.path().display())).unwrap();
}

/// Both clusters start once from the same disks, so they write the same offsets in the same leader epoch.
#[test]
fn production_neither_copies_nor_serves_the_records_of_a_clone() {
    let [store, off_site] = [(); 2].map(|()| ObjectStore::directory());
    let [original, cloned] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let read = |broker: &Millrace| run(broker, "consume orders --from-beginning --until-end").unwrap();
    let offload = |broker: &Millrace, offset: i64| {
        let segment = broker.data.join(format!("orders-0/{offset:020}.log"));
        until("the record has left the disk", || (!segment.exists()).then_some(()));
        next_point(broker);
    };
    let mut production = start_in(original.path(), &store, &[FAST]);
    production.create_topic("orders", &TIERED);
    write_lines(&production, "orders", "common\n");
    offload(&production, 0);
    production.process.kill();

    copy(&production.data, cloned.path());
    let clone = start_in(cloned.path(), &store, &[FAST]);
    run(&clone, "backup take-over --yes").unwrap();
    write_lines(&clone, "orders", "clone\n");
    clone.create_topic("gone", &[]);
    write_lines(&clone, "gone", "clone\n");
    offload(&clone, 1);
    drop(clone);
    let of_clone = format!("backup restore orders --as old --dry-run -o json --at @{}", now_ms());

    production.restart();
    let commands =
        [&format!("backup copy --to {}", off_site.url), "backup verify", "backup restore orders --as old"];
    for command in commands {
        let error = run(&production, command).unwrap_err();
        assert!(error.contains("another copy of this cluster"), "{command}: {error}");
    }
    run(&production, &format!("backup verify --url {}", store.url)).unwrap();
    write_lines(&production, "orders", "production\n");
    assert_eq!(read(&production), "common\nproduction\n");

    run(&production, "backup take-over --yes").unwrap();
    offload(&production, 1);
    assert_eq!(read(&production), "common\nproduction\n");
    assert!(run(&production, "backup restore gone").unwrap_err().contains("another copy of this cluster"));
    assert!(run(&production, &of_clone).unwrap().contains("another copy of this cluster"));
    for command in commands {
        run(&production, command).unwrap();
    }
}

#[test]
fn an_erased_key_leaves_the_store_and_the_other_keys_are_restored() {
    let (store, directory) = (ObjectStore::directory(), tempfile::tempdir().unwrap());
    let settings = [FAST, "object.storage.restore.window.ms=2000", "log.cleaner.backoff.ms=100"];
    let broker = start_in(directory.path(), &store, &settings);
    let compacted = [("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0")];
    broker.create_topic("orders", &compacted);
    let others = String::from_iter((0..1000).map(|number| format!("{number}:{number:02000}\n")));
    for lines in [&format!("Zoë:Hauptstraße\n{others}"), "Zoë:\n"] {
        write_lines(&broker, "orders -K : --tombstones", lines);
        next_point(&broker);
    }
    let search = || {
        Command::new("grep")
            .args(["-rqs", "Hauptstraße"])
            .arg(backup_directory(&store))
            .status()
            .unwrap()
            .code()
    };
    assert_eq!(search(), Some(0));

    // This closes the segment with the tombstone.
    write_lines(&broker, "orders -K :", "last:1\n");
    until("the value has left the store", || (search() == Some(1)).then_some(()));
    run(&broker, "backup restore orders --as copy").unwrap();
    let read = |topic: &str| run(&broker, &format!("consume {topic} --from-beginning --until-end")).unwrap();
    assert!(count(&broker, "copy") == 1002 && read("copy") == read("orders"));
}

#[test]
fn a_topic_that_no_point_has_comes_back_with_all_records() {
    let store = ObjectStore::directory();
    let cluster = Cluster::start_with(3, |_| store.settings());
    let (broker, file) = (cluster.broker(1), tempfile::NamedTempFile::new().unwrap());
    health_with(broker, "backed up");
    run(broker, "topics create orders --partitions 6 --replicas 3 -c file.delete.delay.ms=0").unwrap();
    fs::write(&file, String::from_iter((0..3000).map(|number| format!("Größe {number:04000}\n")))).unwrap();
    run(broker, &format!("produce orders --file {}", file.path().display())).unwrap();
    run(broker, "topics delete orders --yes").unwrap();
    run(broker, "backup restore orders").unwrap();
    assert_eq!(count(broker, "orders"), 3000);
    for broker in &cluster.brokers {
        assert!(run(broker, "backup now").unwrap().starts_with("Took restore point"));
    }
}

#[test]
fn objects_that_the_broker_still_has_are_uploaded_again() {
    let (store, directory) = (ObjectStore::directory(), tempfile::tempdir().unwrap());
    let broker = start_in(directory.path(), &store, &[FAST]);
    broker.create_topic("orders", &[]);
    produce(&broker, 1000, now_ms());
    next_point(&broker);
    let object = data_object(&store);
    let intact = fs::read(&object).unwrap();
    let is_back = || until("the object is back", || fs::read(&object).ok().filter(|bytes| *bytes == intact));
    fs::remove_file(&object).unwrap();
    is_back();
    until("the broker has read it back", || {
        broker.process.output().contains("is_uploaded_again=true").then_some(())
    });
    health_with(&broker, ", verified ");

    // The next pass is not due yet, but the command tells the cluster what it has found.
    flip_bit(&object);
    run(&broker, "backup verify").unwrap_err();
    is_back();
    fs::remove_file(backup_directory(&store).join("cluster")).unwrap();
    next_point(&broker);
    run(&broker, "backup verify").unwrap();
}

#[test]
fn all_views_agree_about_lost_remote_records() {
    let (store, directory, page) = (ObjectStore::directory(), tempfile::tempdir().unwrap(), local_address());
    let broker = start_in(directory.path(), &store, &[FAST, &format!("http.listen={page}")]);
    broker.create_topic("orders", &TIERED);
    produce(&broker, 1000, now_ms());
    await_offloaded(&broker);
    next_point(&broker);
    let (object, aside) = (data_object(&store), directory.path().join("object"));
    copy(&object, &aside);
    fs::remove_file(&object).unwrap();
    let health = health_with(&broker, "the backup has no complete restore point");
    assert!(health.contains("lost the offsets 0 to 999") && !health.contains("backed up"), "{health}");
    until("the page has it", || {
        http_get(page, "/api/status").1.contains("the backup is damaged").then_some(())
    });
    assert!(run(&broker, "backup now").unwrap_err().contains("lost the offsets 0 to 999"));
    run(&broker, "backup verify").unwrap_err();
    copy(&aside, &object);
    health_with(&broker, "backed up");
}

#[test]
fn a_segment_leaves_the_disk_only_for_an_intact_object() {
    let (store, directory) = (ObjectStore::directory(), tempfile::tempdir().unwrap());
    let broker = start_in(directory.path(), &store, &[FAST]);
    broker.create_topic("orders", &[TIERED[0]]);
    produce(&broker, 1000, now_ms());
    next_point(&broker);
    let intact = flip_bit(&data_object(&store));
    run(&broker, "config set topic orders local.retention.ms=1").unwrap();
    await_offloaded(&broker);
    assert!(fs::read(data_object(&store)).unwrap() == intact, "the only copy is damaged");
    assert_eq!(count(&broker, "orders"), 1000);
}

#[test]
fn a_timestamp_in_the_future_keeps_no_segment_on_the_disk() {
    let (store, directory) = (ObjectStore::directory(), tempfile::tempdir().unwrap());
    let broker = start_in(directory.path(), &store, &[FAST]);
    broker.create_topic("orders", &[TIERED[0], TIERED[1], ("retention.ms", "1")]);
    produce(&broker, 10, now_ms() + 3_000_000);
    await_offloaded(&broker);
    next_point(&broker);
    assert_eq!(count(&broker, "orders"), 10);
}

/// The earlier files stand for a follower that has missed the deletion. The simulation has the election itself.
#[test]
fn a_point_has_the_records_that_only_an_earlier_leader_had_deleted() {
    let (store, directory) = (ObjectStore::directory(), tempfile::tempdir().unwrap());
    let mut broker = start_in(directory.path(), &store, &[FAST]);
    broker.create_topic("orders", &[("segment.ms", "1000")]);
    produce(&broker, 70, now_ms() - 86_400_000);
    produce(&broker, 30, now_ms());
    next_point(&broker);
    copy(&broker.data.join("orders-0"), directory.path());
    run(&broker, "config set topic orders retention.ms=3600000 --yes").unwrap();
    await_offloaded(&broker);
    next_point(&broker);
    run(&broker, "config set topic orders retention.ms=-1").unwrap();
    broker.process.kill();
    fs::remove_dir_all(broker.data.join("orders-0")).unwrap();
    fs::remove_file(broker.data.join("log-start-offset-checkpoint")).ok();
    copy(&directory.path().join("orders-0"), &broker.data);
    broker.restart();
    next_point(&broker);
    run(&broker, &format!("backup restore orders --as restored --at @{}", now_ms())).unwrap();
    assert_eq!((count(&broker, "orders"), count(&broker, "restored")), (100, 100));
}

#[test]
fn health_warns_while_latest_would_not_select_this_cluster() {
    let (store, [first, second]) = (ObjectStore::directory(), [(); 2].map(|()| tempfile::tempdir().unwrap()));
    let mut old = start_in(first.path(), &store, &[FAST]);
    next_point(&old);
    old.process.kill();
    let old_backup = backup_directory(&store);
    let new = start_in(second.path(), &store, &[FAST, "object.storage.restore.from=latest"]);
    assert!(!health_with(&new, "backed up").contains("latest"));
    old.restart();
    for broker in [&old, &new] {
        health_with(broker, "a restore from latest would not select this cluster's backup");
    }
    old.process.kill();
    fs::remove_dir_all(old_backup).unwrap();
    until("the warning ends", || run(&new, "cluster health").ok().filter(|out| !out.contains("latest")));
}
