//! Uploads and restore points of whole clusters. `broker/storage` tests the rules for a single partition and for the owner.

mod deletions;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use millrace_client::config::ClientConfig;
use millrace_client::net::RequestOptions;
use millrace_client::{Admin, Client, CommittedOffset, NewTopic, OffsetSpec, ResourceKind, TopicPartition};
use millrace_metadata::image::GROUP_METADATA_TOPIC;
use millrace_protocol::messages::backup::DescribeBackupResponse;
use millrace_protocol::records::{Batch, Batches, Record};
use millrace_runtime::clock::now_ms;
use millrace_storage::point::Point;
use millrace_storage::sim::{Call, Fault, Faults, SimStore};
use millrace_storage::{Backup, Downloads, PartitionBackup, StoreError};
use millrace_tests::jobs::configure;
use millrace_tests::pipeline::{COPIES, Pipeline, list_offset};
use millrace_tests::records::{batch, produce_request};
use tokio::time::{Instant, sleep, timeout};

use super::cluster::{CLIENT_PORT, Cluster, Crash};
use super::network::Ports;
use super::seeds::simulate;
use super::topic::{
    COMPACTED, Nodes, SMALL_SEGMENTS, STEP_MAX, Topic, create_with, scenario, seconds, within,
};
use super::workload::{connect, produce};
use super::{RECOVERY_MAX, SETTINGS};

const INTERVAL: Duration = seconds(1);
const BACKUP: [&str; 2] = ["object.storage.url=file:///backups", "object.storage.upload.interval.ms=1000"];
const SHORT_WINDOW: [&str; 3] = [BACKUP[0], BACKUP[1], "object.storage.restore.window.ms=5000"];

async fn await_backup(
    admin: &Admin,
    condition: impl Fn(&DescribeBackupResponse) -> bool,
) -> DescribeBackupResponse {
    within(RECOVERY_MAX, async || match admin.describe_backup().await {
        Ok(backup) if condition(&backup) => Ok(backup),
        other => Err(format!("{other:?}")),
    })
    .await
}

/// Waits for a complete restore point that is taken after this call.
async fn await_point(cluster: &Cluster, admin: &Admin) -> (Backup, Point) {
    let after_ms = now_ms();
    let state = await_backup(admin, |it| it.complete_point_ms > after_ms).await;
    let backup = Backup::open(&cluster.store.store(), &state.backup).await.unwrap();
    let point = backup.point(state.complete_point.cast_unsigned()).await.unwrap();
    (backup, point)
}

/// What a restore would download of a partition.
async fn download(
    backup: &Backup,
    point: &Point,
    topic: &str,
    index: usize,
) -> Result<Vec<Batch>, StoreError> {
    let Some(topic) = point.topic_named(topic) else { return Ok(Vec::new()) };
    download_all(backup.partition(topic.id, index as i32, Some(&topic.partitions[index])).await?).await
}

async fn download_all(partition: PartitionBackup) -> Result<Vec<Batch>, StoreError> {
    let (mut download, mut batches) = (partition.download(&Downloads::new(1 << 24)), Vec::new());
    while let Some(bytes) = download.next().await {
        batches.extend(Batches::new(bytes?).map(Result::unwrap));
    }
    Ok(batches)
}

fn records(batch: &Batch) -> impl Iterator<Item = Record> + use<> {
    batch.records(1 << 20).unwrap().map(Result::unwrap)
}

/// The number of transactions that each producer has committed in a log.
fn commits(batches: &[Batch]) -> BTreeMap<i64, usize> {
    let (mut open, mut commits) = (BTreeSet::new(), BTreeMap::new());
    for batch in batches.iter().filter(|batch| batch.header.attributes.is_transactional()) {
        let producer = batch.header.producer_id;
        if !batch.header.attributes.is_control() {
            open.insert(producer);
        } else if open.remove(&producer) && records(batch).all(|marker| marker.key.unwrap().ends_with(&[1])) {
            *commits.entry(producer).or_default() += 1;
        }
    }
    commits
}

/// A copy of the store as it is now, without faults.
fn snapshot(store: &SimStore) -> SimStore {
    let copy = SimStore::new(0);
    store.objects().into_iter().for_each(|(key, bytes)| copy.set(&key, bytes));
    copy
}

/// The objects of the topic with this name in a point.
fn objects_of(cluster: &Cluster, point: &Point, topic: &str) -> Vec<String> {
    let directory = format!("topics/{}/", point.topic_named(topic).unwrap().id);
    cluster.store.objects().into_keys().filter(|key| key.contains(&directory)).collect()
}

/// Checks that the next point has exactly the log of the topic's leader.
async fn check_next_point(cluster: &Cluster, topic: &Topic) {
    let (backup, point) = await_point(cluster, &topic.admin).await;
    let bytes = |batches: Vec<Batch>| Vec::from_iter(batches.into_iter().map(|batch| batch.bytes));
    let log = bytes(cluster.batches(topic.state().await.leader.unwrap(), "t-0").unwrap());
    assert!(!log.is_empty() && bytes(download(&backup, &point, "t", 0).await.unwrap()) == log, "{point:?}");
}

/// Writes a record to broker 2, and then commits the offset after it for the group `follower`.
async fn write_and_commit(client: ClientConfig) {
    let admin = Admin::new(Client::new(client.clone()).unwrap());
    loop {
        sleep(Duration::from_millis(20)).await;
        let Ok(connection) = connect(&client, 2).await else { continue };
        let request = produce_request("followed", 0, -1, Some(batch(&[b"x"])));
        let options = RequestOptions { version_max: 12, ..RequestOptions::with_timeout(STEP_MAX) };
        let Ok(response) = connection.send_with(options, |_| request).await else { continue };
        let written = &response.responses[0].partition_responses[0];
        if written.error_code.is_ok() {
            let position = (TopicPartition::new("followed", 0), CommittedOffset::at(written.base_offset + 1));
            admin.alter_group_offsets("follower", vec![position]).await.ok();
        }
    }
}

#[test]
fn complete_points_have_whole_transactions_and_no_group_is_ahead() {
    simulate("backups::complete_points_have_whole_transactions_and_no_group_is_ahead", 1, whole_points);
}

/// Each broker in turn answers late, so that the steps of a point are far apart. One of them fails.
async fn whole_points(seed: u64) {
    let mut random = fastrand::Rng::with_seed(!seed);
    let own = [
        BACKUP[0],
        "object.storage.upload.interval.ms=300",
        "transaction.state.log.num.partitions=3",
        "share.coordinator.state.topic.num.partitions=1",
    ];
    let mut cluster = Cluster::start(seed, 3, 3, &[&SETTINGS[..], &own].concat());
    let admin = Admin::new(Client::new(cluster.client()).unwrap());
    Pipeline::prepare(&admin).await;
    let followed =
        NewTopic { name: "followed".to_owned(), assignments: vec![vec![2]], ..NewTopic::default() };
    create_with(&admin, followed, &[]).await;
    let mut pipeline = Pipeline::start("run", || cluster.client(), random.fork());
    let follower = tokio::spawn(write_and_commit(cluster.client()));
    timeout(RECOVERY_MAX, pipeline.advance(3)).await.expect("the pipeline does not start");
    for id in 1..=3 {
        cluster.network.delay_reads(id, Ports::Only(CLIENT_PORT), Duration::from_millis(random.u64(30..60)));
        sleep(seconds(6)).await;
        cluster.network.resume(id);
    }
    cluster.store.set_faults(Faults::all(0.02));
    // Broker 2 has the only replica of a topic, which a power failure would shorten.
    let id = random.u8(1..=3);
    cluster.crash_broker(id, if id != 2 && random.bool() { Crash::PowerFailure } else { Crash::Kill });
    sleep(Duration::from_millis(random.u64(..3_000))).await;
    cluster.start_broker(id);
    timeout(RECOVERY_MAX, pipeline.advance(10)).await.expect("the pipeline has stopped");
    cluster.store.clear_faults();
    let name = await_point(&cluster, &admin).await.0.name;
    follower.abort();
    drop(pipeline);
    cluster.check_processes().await;

    let backup = Backup::open(&snapshot(&cluster.store).store(), &name).await.unwrap();
    let (mut transactions, mut positions) = (BTreeSet::new(), BTreeSet::new());
    for number in backup.point_numbers().unwrap() {
        let point = backup.point(number).await.unwrap();
        backup.check(&point).await.unwrap();
        if !point.is_complete() {
            continue;
        }
        let offsets = download(&backup, &point, GROUP_METADATA_TOPIC, 0).await.unwrap();
        for index in [0, 1] {
            let copies = download(&backup, &point, COPIES, index).await.unwrap();
            assert_eq!(commits(&copies), commits(&offsets), "point {number} has a torn transaction");
        }
        transactions.insert(commits(&offsets));
        // The key of a position has the type 1 and the name of its topic, and its value has the offset after a version.
        let is_position =
            |key: &Bytes| key.starts_with(&[0, 1]) && key.windows(8).any(|name| name == b"followed");
        let written = offsets.iter().flat_map(records).filter(|it| it.key.as_ref().is_some_and(is_position));
        if let Some(position) = written.last().map(|it| it.value.unwrap().slice(2..).get_i64()) {
            let end = point.topic_named("followed").unwrap().partitions[0].end;
            assert!(position <= end, "in point {number}, a group is at {position} of {end}");
            positions.insert(position);
        }
    }
    assert!(transactions.len() >= 20 && positions.len() >= 20, "{transactions:?}, {positions:?}");
}

/// Each record follows its schema, and the steps of a point reach the leader of the records late.
#[test]
fn a_point_has_the_schemas_of_all_its_records() {
    scenario(Nodes::Four, &BACKUP, async |mut cluster| {
        let (client, admin) = (cluster.client(), Admin::new(Client::new(cluster.client()).unwrap()));
        let leaders = [(millrace_schemas::TOPIC, 3), ("t", 2)];
        for (name, id) in leaders {
            let assignments = vec![vec![id]];
            create_with(&admin, NewTopic { name: name.to_owned(), assignments, ..NewTopic::default() }, &[])
                .await;
        }
        let first = await_point(&cluster, &admin).await.1.number;
        let connections = [connect(&client, 3).await.unwrap(), connect(&client, 2).await.unwrap()];
        for _ in 0..50 {
            cluster.network.cut_port(1, 2, CLIENT_PORT);
            for ((topic, _), connection) in leaders.iter().zip(&connections).cycle().take(6) {
                sleep(Duration::from_millis(10)).await;
                let request = produce_request(topic, 0, -1, Some(batch(&[b"x"])));
                let options = RequestOptions { version_max: 12, ..RequestOptions::with_timeout(STEP_MAX) };
                let response = connection.send_with(options, |_| request).await.unwrap();
                assert!(response.responses[0].partition_responses[0].error_code.is_ok(), "{response:?}");
            }
            cluster.network.repair();
            sleep(Duration::from_millis(1)).await;
        }
        let (backup, last) = await_point(&cluster, &admin).await;
        let mut ends = BTreeSet::new();
        for number in first..=last.number {
            let point = backup.point(number).await.unwrap();
            let [schemas, records] =
                leaders.map(|(name, _)| point.topic_named(name).unwrap().partitions[0].end);
            assert!(point.is_complete() && schemas >= records, "{point:?}");
            ends.insert(records);
        }
        assert!(ends.len() >= 4, "{ends:?}");
    });
}

/// Kafka Streams deletes the records of its repartition topics when it has processed them.
#[test]
fn records_that_are_deleted_between_a_point_and_its_upload_are_in_the_point() {
    scenario(Nodes::Three, &BACKUP, async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[1, 2, 3], &[]).await;
        let first = await_point(&cluster, &topic.admin).await.1.number;
        cluster.store.inject(Call::Get, "manifest", Fault::Pause(INTERVAL / 4), usize::MAX);
        for _ in 0..30 {
            topic.write(&mut cluster, INTERVAL / 8).await;
            let end = list_offset(&topic.admin, &topic.partition, OffsetSpec::Latest).await;
            let deleted = topic.admin.delete_records(vec![(topic.partition.clone(), end - 1)]).await;
            deleted.unwrap().remove(0).1.unwrap();
        }
        let (backup, last) = await_point(&cluster, &topic.admin).await;
        assert!(last.number >= first + 4);
        for number in first + 1..=last.number {
            let point = backup.point(number).await.unwrap();
            let (range, batches) =
                (&point.topics[0].partitions[0], download(&backup, &point, "t", 0).await.unwrap());
            let offsets = batches.iter().flat_map(records).map(|record| record.offset);
            let is_whole = offsets.filter(|offset| *offset >= range.start).eq(range.start..range.end);
            assert!(point.is_complete() && is_whole, "{point:?}");
        }
    });
}

/// Apache Kafka's brokers read passwords from their dynamic settings, so the metadata can have some.
#[test]
fn the_backup_has_no_passwords_of_brokers() {
    scenario(Nodes::Three, &BACKUP, async |mut cluster| {
        let admin = Admin::new(Client::new(cluster.client()).unwrap());
        for broker in ["", "1"] {
            let settings = [("ssl.keystore.password", "hunter2"), ("log.segment.bytes", "7654321")];
            configure(&admin, ResourceKind::Broker, broker, &settings).await;
        }
        await_point(&cluster, &admin).await;
        let objects = cluster.store.objects();
        let has = |text: &[u8]| objects.values().any(|bytes| bytes.windows(text.len()).any(|it| it == text));
        assert!(has(b"7654321") && !has(b"hunter2"));
    });
}

/// The partition is idle, so only the cleanup reads its manifest.
#[test]
fn no_point_is_complete_once_a_manifest_is_known_to_be_lost() {
    scenario(Nodes::Four, &SHORT_WINDOW, async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[2], &[]).await;
        topic.write(&mut cluster, INTERVAL / 2).await;
        let (_, point) = await_point(&cluster, &topic.admin).await;
        let manifest = objects_of(&cluster, &point, "t").pop().unwrap();
        let fails = async |cause: &str| {
            await_backup(&topic.admin, |it| it.last_error.as_ref().is_some_and(|it| it.contains(cause)))
                .await;
        };
        let intact = cluster.store.objects()[&manifest].clone();
        cluster.store.set(&manifest, intact.slice(1..));
        fails("manifest: the object is damaged").await;
        cluster.store.set(&manifest, intact);
        await_point(&cluster, &topic.admin).await;
        cluster.store.remove(&manifest);
        fails("t-0 may lack records: broker 2: the store has version 0 of the manifest").await;

        cluster.stop_broker(2).await;
        cluster.start_broker(2);
        check_next_point(&cluster, &topic).await;
    });
}

#[test]
fn a_broker_with_another_store_is_named() {
    scenario(Nodes::Four, &BACKUP, async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[2], &[]).await;
        cluster.stop_broker(2).await;
        let other = SimStore::new(1);
        cluster.store = other.clone();
        cluster.start_broker(2);
        topic.write(&mut cluster, INTERVAL).await;
        let fails = async |cause: &str| {
            let has_cause = |error: &String| error.contains("broker 2: sim://") && error.contains(cause);
            await_backup(&topic.admin, |it| it.last_error.as_ref().is_some_and(has_cause)).await;
        };
        fails("all nodes need the same store").await;
        other.inject(Call::Get, "", Fault::Deny, usize::MAX);
        fails("denied").await;
    });
}

#[test]
fn producers_elections_and_restarts_do_not_wait_for_a_store_that_hangs() {
    scenario(Nodes::Three, &BACKUP, async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[1, 2, 3], &[SMALL_SEGMENTS]).await;
        topic.write(&mut cluster, seconds(1)).await;
        check_next_point(&cluster, &topic).await;
        // First only the uploads hang, so that points are still taken. Then everything does.
        for (key, leader) in [("topics/", 1), ("", 2)] {
            for call in [Call::Get, Call::Put, Call::List, Call::Delete] {
                cluster.store.inject(call, key, Fault::Hang, usize::MAX);
            }
            topic.move_leader(leader).await;
            let producer = topic.start_producer(&mut cluster, 4 * INTERVAL, 0);
            let wait_max = topic.join(producer).await;
            assert!(wait_max < Duration::from_millis(200), "a producer has waited for {wait_max:?}");

            let producer = topic.start_producer(&mut cluster, 4 * INTERVAL, 0);
            sleep(INTERVAL).await;
            let began = Instant::now();
            cluster.stop_broker(leader).await;
            cluster.start_broker(leader);
            topic.witness = 3;
            topic.in_sync().await;
            assert!(began.elapsed() < seconds(10), "a restart has taken {:?}", began.elapsed());
            let wait_max = topic.join(producer).await;
            assert!(wait_max < seconds(3), "a producer has waited for {wait_max:?}");
        }
        await_backup(&topic.admin, |it| it.last_error.as_ref().is_some_and(|it| it.contains("no response")))
            .await;
        cluster.store.clear_faults();
        check_next_point(&cluster, &topic).await;
    });
}

/// The leader checks its partitions in turns, and their uploads outlast several questions of the controller.
#[test]
fn a_point_waits_for_a_slow_store_with_many_partitions_on_one_leader() {
    scenario(Nodes::Four, &[BACKUP[0], "object.storage.upload.interval.ms=5000"], async |mut cluster| {
        let admin = Admin::new(Client::new(cluster.client()).unwrap());
        let wide = NewTopic { name: "t".to_owned(), assignments: vec![vec![2]; 150], ..NewTopic::default() };
        create_with(&admin, wide, &[]).await;
        await_point(&cluster, &admin).await;
        cluster.store.inject(Call::Get, "manifest", Fault::Pause(INTERVAL / 2), usize::MAX);
        let connection = connect(&cluster.client(), 2).await.unwrap();
        let counts = Vec::from_iter((0..150).map(|index| index % 7));
        for (index, &count) in (0..).zip(&counts).filter(|(_, count)| **count > 0) {
            let request = produce_request("t", index, -1, Some(batch(&vec![&b"x"[..]; count])));
            let options = RequestOptions { version_max: 12, ..RequestOptions::with_timeout(STEP_MAX) };
            let response = connection.send_with(options, |_| request).await.unwrap();
            assert!(response.responses[0].partition_responses[0].error_code.is_ok());
        }
        let (backup, point) = await_point(&cluster, &admin).await;
        assert!(backup.point(point.number - 1).await.unwrap().is_complete(), "an upload was left waiting");
        for (index, count) in counts.into_iter().enumerate() {
            let batches = download(&backup, &point, "t", index).await.unwrap();
            assert_eq!(batches.iter().flat_map(records).count(), count, "t-{index}");
        }
    });
}

#[test]
fn an_idle_cluster_writes_three_objects_in_each_interval() {
    scenario(Nodes::Three, &SHORT_WINDOW, async |mut cluster| {
        let admin = Admin::new(Client::new(cluster.client()).unwrap());
        let wide = NewTopic { name: "t".to_owned(), num_partitions: Some(20), ..NewTopic::default() };
        create_with(&admin, wide, &[]).await;
        for index in 0..10 {
            let (end, random) = (Instant::now() + INTERVAL / 10, cluster.random.fork());
            produce(cluster.client(), TopicPartition::new("t", index), end, INTERVAL / 20, random).await;
        }
        sleep(10 * INTERVAL).await;
        let (_, first) = await_point(&cluster, &admin).await;
        let (objects, changes) = (objects_of(&cluster, &first, "t"), cluster.store.changes());
        assert_eq!(objects.len(), 20, "a manifest and a data object for each partition with records");
        let count = cluster.store.objects().len();

        sleep(20 * INTERVAL).await;
        let (_, last) = await_point(&cluster, &admin).await;
        // The token, the point, its publication, and the deletion of an expired point.
        let changes = cluster.store.changes() - changes;
        assert!(
            changes.abs_diff(4 * (last.number - first.number)) <= 3,
            "{changes} from {first:?} to {last:?}"
        );
        assert_eq!((objects_of(&cluster, &last, "t"), &last.metadata), (objects, &first.metadata));
        assert!(cluster.store.objects().len() <= count + 2);
    });
}

#[test]
fn an_outdated_copy_of_the_disks_changes_nothing_until_it_takes_over() {
    scenario(Nodes::Three, &SHORT_WINDOW, async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[1, 2, 3], &[SMALL_SEGMENTS]).await;
        create_with(&topic.admin, NewTopic { name: "other".to_owned(), ..NewTopic::default() }, &[]).await;
        topic.write(&mut cluster, seconds(1)).await;
        await_point(&cluster, &topic.admin).await;
        let copies = [1, 2, 3].map(|id| (id, cluster.backup(id, Path::new("/tmp"))));
        topic.write(&mut cluster, 3 * INTERVAL).await;
        topic.move_leader(2).await;
        topic.write(&mut cluster, seconds(1)).await;
        let (backup, point) = await_point(&cluster, &topic.admin).await;
        let original = download(&backup, &point, "t", 0).await.unwrap().len();
        (1..=3).for_each(|id| cluster.crash_broker(id, Crash::Kill));
        sleep(seconds(1)).await;

        let objects = cluster.store.objects();
        for (id, copy) in &copies {
            cluster.restore(*id, copy);
            cluster.start_broker(*id);
        }
        topic.admin = Admin::new(Client::new(cluster.client()).unwrap());
        let state = await_backup(&topic.admin, |it| it.is_fenced).await;
        assert!(state.last_error.unwrap().contains("take-over"));
        topic.admin.delete_topics(vec!["other".to_owned()]).await.unwrap().remove(0).1.unwrap();
        topic.configure(ResourceKind::Topic, "t", "retention.ms=600000").await;
        topic.write(&mut cluster, 8 * INTERVAL).await;
        assert!(cluster.store.objects() == objects, "the copy has changed the backup");

        assert_eq!(topic.admin.take_over_backup().await.unwrap(), backup.name);
        check_next_point(&cluster, &topic).await;
        assert_eq!(download(&backup, &point, "t", 0).await.unwrap().len(), original);
    });
}

#[test]
fn each_kept_point_stays_restorable_while_records_and_topics_expire() {
    simulate("backups::each_kept_point_stays_restorable_while_records_and_topics_expire", 1, expiry);
}

async fn expiry(seed: u64) {
    let mut random = fastrand::Rng::with_seed(!seed);
    let own = ["log.retention.check.interval.ms=1000", "log.cleaner.backoff.ms=500"];
    let mut cluster = Cluster::start(seed, 3, 3, &[&SETTINGS[..], &SHORT_WINDOW, &own].concat());
    let mut table = Topic::create(&mut cluster, &[1, 2, 3], &COMPACTED).await;
    let admin = table.admin.clone();
    for (name, retention) in [("short", "retention.ms=3000"), ("deleted", "retention.ms=-1")] {
        let topic = NewTopic { name: name.to_owned(), ..NewTopic::default() };
        create_with(&admin, topic, &[SMALL_SEGMENTS, retention]).await;
    }
    let mut write = |cluster: &mut Cluster, topic: &str, duration| {
        let (partition, end) = (TopicPartition::new(topic, 0), Instant::now() + duration);
        tokio::spawn(produce(cluster.client(), partition, end, INTERVAL / 10, random.fork()))
    };
    let short = write(&mut cluster, "short", seconds(12));
    write(&mut cluster, "deleted", seconds(1)).await.unwrap();
    let (backup, first) = await_point(&cluster, &admin).await;
    let has_objects = |cluster: &Cluster, topic| objects_of(cluster, &first, topic).len();
    let check = async |cluster: &Cluster| {
        let backup = Backup::open(&snapshot(&cluster.store).store(), &backup.name).await.unwrap();
        for number in backup.point_numbers().unwrap() {
            let point = backup.point(number).await.unwrap();
            backup.metadata(&point).await.unwrap();
            for topic in &point.topics {
                download(&backup, &point, &topic.name, 0)
                    .await
                    .unwrap_or_else(|error| panic!("{error}: {point:?}"));
            }
        }
    };
    admin.delete_topics(vec!["deleted".to_owned()]).await.unwrap().remove(0).1.unwrap();
    cluster.store.set_faults(Faults::all(0.03));
    for round in 0..16 {
        table.write(&mut cluster, INTERVAL / 2).await;
        if round % 5 == 4 {
            let id = cluster.random.u8(1..=3);
            cluster.crash_broker(id, Crash::Kill);
            sleep(INTERVAL / 2).await;
            cluster.start_broker(id);
        }
        check(&cluster).await;
    }
    short.await.unwrap();
    cluster.store.clear_faults();
    // Only the manifest of a partition without records stays. Delayed writes can arrive for a minute.
    within(2 * RECOVERY_MAX, async || {
        sleep(INTERVAL).await;
        check(&cluster).await;
        let left = (has_objects(&cluster, "deleted"), has_objects(&cluster, "short"));
        if left == (0, 1) { Ok(()) } else { Err(format!("{left:?} objects are left")) }
    })
    .await;
    cluster.check_processes().await;
}

#[test]
fn a_partition_without_a_leader_makes_points_partial_and_the_last_complete_one_stays() {
    scenario(Nodes::Four, &SHORT_WINDOW, async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[2, 3], &[]).await;
        for (name, broker, setting) in [("alone", 4, "true"), ("private", 2, "false")] {
            let single =
                NewTopic { name: name.to_owned(), assignments: vec![vec![broker]], ..NewTopic::default() };
            create_with(&topic.admin, single, &[&format!("object.storage.backup.enable={setting}")]).await;
            let (end, random) = (Instant::now() + INTERVAL / 2, cluster.random.fork());
            produce(cluster.client(), TopicPartition::new(name, 0), end, INTERVAL / 10, random).await;
        }
        let (_, complete) = await_point(&cluster, &topic.admin).await;
        let private = &complete.topic_named("private").unwrap().partitions[0];
        assert!(private.start == private.end && private.end > 0, "{private:?}");
        assert_eq!(objects_of(&cluster, &complete, "private"), [""; 0]);

        cluster.crash_broker(4, Crash::PowerFailure);
        topic.write(&mut cluster, seconds(1)).await;
        let state = await_backup(&topic.admin, |it| it.newest_point > it.complete_point + 10).await;
        assert!(state.last_error.unwrap().contains("alone-0 may lack records: it has no leader"));
        let backup = Backup::open(&snapshot(&cluster.store).store(), &state.backup).await.unwrap();
        let partial = backup.point_at(None).await.unwrap();
        let complete = backup.point(state.complete_point.cast_unsigned()).await.unwrap();
        let batches = async |point, topic| download(&backup, point, topic, 0).await.unwrap().len();
        assert_eq!(batches(&partial, "alone").await, batches(&complete, "alone").await);
        assert_eq!(batches(&partial, "t").await, cluster.batches(2, "t-0").unwrap().len());
    });
}

#[test]
fn a_cluster_without_a_store_writes_nothing_about_backups() {
    scenario(Nodes::Three, &["object.storage.upload.interval.ms=1000"], async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[1, 2, 3], &[]).await;
        topic.write(&mut cluster, 3 * INTERVAL).await;
        assert!(!timeout(STEP_MAX, topic.admin.describe_backup()).await.unwrap().unwrap().is_enabled);
        assert_eq!(cluster.store.changes(), 0);
        let metadata = cluster.batches(1, "__cluster_metadata-0").unwrap();
        assert!(!metadata.iter().any(|batch| batch.bytes.windows(14).any(|it| it == b"object.storage")));
    });
}

/// The process of each seed runs the test with the given name, which must not be ignored.
mod long {
    use super::*;

    #[test]
    fn points_are_whole_with_many_seeds() {
        simulate("backups::complete_points_have_whole_transactions_and_no_group_is_ahead", 20, whole_points);
    }

    #[test]
    fn points_stay_restorable_with_many_seeds() {
        simulate("backups::each_kept_point_stays_restorable_while_records_and_topics_expire", 20, expiry);
    }
}
