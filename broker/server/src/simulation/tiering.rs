//! Tiered topics in whole clusters. `broker/storage` tests the rules for a single partition.

mod protection;

use std::time::Duration;

use bytes::Bytes;
use millrace_client::net::RequestOptions;
use millrace_client::{
    AcknowledgeType, Admin, AlterConfigOp, AlterOp, Client, ConfigResource, FeatureChange, NewTopic,
    OffsetSpec, ResourceKind, ShareConsumer, ShareConsumerConfig, TopicPartition,
};
use millrace_metadata::image::TIERING_VERSION;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::fetch::FetchRequest;
use millrace_protocol::messages::metadata::MetadataRequest;
use millrace_protocol::records::{BatchBuilder, BatchOptions};
use millrace_runtime::clock::now_ms;
use millrace_storage::sim::{Call, Fault, Faults, SimStore};
use millrace_tests::jobs::configure;
use millrace_tests::pipeline::{COPIES, INPUT, Pipeline, RESULTS, TASKS, list_offset, read_committed};
use millrace_tests::records::{batch, fetch_request, idempotent_batch, produce_request, values};
use tokio::time::{Instant, sleep, timeout};

use super::checks::valid_batches;
use super::cluster::{Cluster, Crash};
use super::files::Field;
use super::network::HostId;
use super::seeds::simulate;
use super::topic::{
    Nodes, PARTITION, SMALL_SEGMENTS, STEP_MAX, Topic, create_with, scenario, seconds, within,
};
use super::workload::connect;
use super::{RECOVERY_MAX, SETTINGS};

const STORE: [&str; 4] = [
    "object.storage.url=file:///backups",
    "object.storage.upload.interval.ms=1000",
    "object.storage.restore.window.ms=5000",
    "log.retention.check.interval.ms=1000",
];
const ENABLE: &str = "remote.storage.enable=true";
const TIERED: [&str; 4] = [ENABLE, SMALL_SEGMENTS, "local.retention.ms=1000", "file.delete.delay.ms=0"];
/// After this time, no write of a destroyed cluster can still reach the store.
const OUTAGE: Duration = seconds(70);
const RESTORE_MAX: Duration = seconds(150);

/// The base offset of the first segment on a disk.
fn local_start(cluster: &Cluster, id: HostId, partition: &str) -> i64 {
    let segments = cluster.segments(id, partition);
    segments.first().map_or(0, |first| first.file_stem().unwrap().to_str().unwrap().parse().unwrap())
}

fn hang_store(cluster: &Cluster) {
    for call in [Call::Get, Call::Put, Call::List, Call::Delete] {
        cluster.store.inject(call, "", Fault::Hang, usize::MAX);
    }
}

fn data_objects(cluster: &Cluster, topic: &Topic) -> Vec<String> {
    let directory = format!("{}/0/0", topic.id);
    cluster.store.objects().into_keys().filter(|key| key.contains(&directory)).collect()
}

impl Topic {
    async fn offset(&self, spec: OffsetSpec) -> i64 {
        list_offset(&self.admin, &self.partition, spec).await
    }

    /// Waits until no running replica has a record on its disk. Returns the end of the partition.
    async fn offloaded(&self, cluster: &Cluster) -> i64 {
        let end = self.offset(OffsetSpec::Latest).await;
        within(RECOVERY_MAX, async || {
            let running = self.replicas.iter().filter(|id| cluster.is_running(**id));
            let starts = Vec::from_iter(running.map(|id| local_start(cluster, *id, PARTITION)));
            if starts.iter().all(|start| *start == end) {
                Ok(end)
            } else {
                Err(format!("{starts:?} of {end}"))
            }
        })
        .await
    }

    /// Checks that the partition begins at `start`, and that a consumer gets all acknowledged records from there on.
    async fn check_from(&self, cluster: &mut Cluster, start: i64) -> Vec<(i64, Bytes)> {
        assert_eq!(self.offset(OffsetSpec::Earliest).await, start);
        let read = timeout(STEP_MAX, read_committed(cluster.client(), &self.partition)).await.unwrap();
        assert!(read.iter().map(|(offset, _)| *offset).eq(start..self.offset(OffsetSpec::Latest).await));
        for produced in &self.produced {
            for (number, &offset) in produced.offsets.iter().enumerate().filter(|(_, it)| **it >= start) {
                assert_eq!(read[(offset - start) as usize].1, format!("{}:{number}", produced.name));
            }
        }
        cluster.check_processes().await;
        read
    }

    async fn delete_before(&self, offset: i64) {
        let deleted = self.admin.delete_records(vec![(self.partition.clone(), offset)]).await;
        assert_eq!(deleted.unwrap().remove(0).1.unwrap(), offset);
    }

    async fn try_configure(&self, settings: &[&str]) -> Result<(), String> {
        let set = |(name, value): (&str, &str)| AlterConfigOp {
            name: name.to_owned(),
            op: AlterOp::Set,
            value: Some(value.to_owned()),
        };
        let changes = settings.iter().filter_map(|it| it.split_once('=')).map(set).collect();
        let resource = ConfigResource { kind: ResourceKind::Topic, name: "t".to_owned() };
        let changed = self.admin.incremental_alter_configs(vec![(resource, changes)], false).await;
        changed.unwrap().remove(0).1.map_err(|error| error.to_string())
    }
}

#[test]
fn a_wiped_follower_needs_no_store_and_then_leads_with_all_epochs_and_producers() {
    scenario(Nodes::Four, &STORE, async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[2, 3, 4], &TIERED).await;
        let first = idempotent_batch(77, 0, 0, 3);
        assert_eq!(topic.send(2, -1, first.clone()).await, ErrorCode::NONE);
        let old_epoch = topic.state().await.leader_epoch;
        topic.write(&mut cluster, seconds(1)).await;
        let old_end = topic.offset(OffsetSpec::Latest).await;
        topic.move_leader(3).await;
        topic.write(&mut cluster, seconds(1)).await;
        let start = topic.offloaded(&cluster).await;

        hang_store(&cluster);
        topic.write(&mut cluster, seconds(1)).await;
        cluster.lose_disk(4);
        topic.wait_for(STEP_MAX, "4 out of sync", |state| state.isr.len() == 2).await;
        cluster.start_broker(4);
        topic.in_sync().await;
        assert_eq!(local_start(&cluster, 4, PARTITION), start);
        cluster.crash_broker(4, Crash::PowerFailure);
        topic.wait_for(STEP_MAX, "4 out of sync", |state| state.isr.len() == 2).await;
        cluster.start_broker(4);
        topic.move_leader(4).await;
        let end = topic.offset(OffsetSpec::Latest).await;
        assert_eq!(topic.send(4, -1, first).await, ErrorCode::NONE);
        assert_eq!(topic.offset(OffsetSpec::Latest).await, end, "a duplicate was appended");

        // A consumer that has read beyond the end of an old epoch learns where that was.
        let mut request = fetch_request("t", old_end + 1, 1 << 20);
        (request.topics[0].topic_id, request.topics[0].partitions[0].last_fetched_epoch) =
            (topic.id, old_epoch);
        let response = connect(&cluster.client(), 4).await.unwrap().send(request).await.unwrap();
        let diverging = &response.responses[0].partitions[0].diverging_epoch;
        assert_eq!((diverging.epoch, diverging.end_offset), (old_epoch, old_end));
        cluster.store.clear_faults();
        topic.offloaded(&cluster).await;
        topic.check_from(&mut cluster, 0).await;
    });
}

#[test]
fn no_replica_deletes_records_while_the_store_is_down_or_discards_writes() {
    for (call, key, fault) in [(Call::Get, "", Fault::Hang), (Call::Put, "/0/0", Fault::Discard)] {
        scenario(Nodes::Three, &STORE, async move |mut cluster| {
            let mut topic = Topic::create(&mut cluster, &[1, 2, 3], &TIERED).await;
            topic.write(&mut cluster, seconds(1)).await;
            let start = topic.offloaded(&cluster).await;
            cluster.store.inject(call, key, fault, usize::MAX);
            topic.write(&mut cluster, seconds(2)).await;
            sleep(seconds(15)).await;
            assert_eq!([1, 2, 3].map(|id| local_start(&cluster, id, PARTITION)), [start; 3]);
            cluster.store.clear_faults();
            topic.offloaded(&cluster).await;
            topic.check_from(&mut cluster, 0).await;
        });
    }
}

#[test]
fn the_start_survives_elections_and_power_failures_and_moves_with_the_retention() {
    scenario(Nodes::Three, &STORE, async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[1, 2, 3], &TIERED).await;
        for _ in 0..2 {
            topic.write(&mut cluster, seconds(1)).await;
            topic.offloaded(&cluster).await;
        }
        let first = data_objects(&cluster, &topic);
        cluster.stop_broker(3).await;
        topic.delete_before(17).await;
        assert_eq!(topic.fetch(1, 16).await.error_code, ErrorCode::OFFSET_OUT_OF_RANGE);
        sleep(seconds(3)).await;
        // It is elected before its first fetch has a response, so only the manifest tells it the start.
        cluster.start_broker(3);
        topic.move_leader(3).await;
        sleep(seconds(2)).await;
        topic.check_from(&mut cluster, 17).await;
        cluster.lose_power_everywhere();
        (1..=3).for_each(|id| cluster.start_broker(id));
        sleep(seconds(10)).await;
        for id in 1..=3 {
            topic.move_leader(id).await;
            topic.check_from(&mut cluster, 17).await;
        }

        let start = topic.offset(OffsetSpec::Latest).await;
        sleep(seconds(20)).await;
        topic.write(&mut cluster, seconds(1)).await;
        topic.offloaded(&cluster).await;
        topic.try_configure(&["retention.ms=20000"]).await.unwrap();
        sleep(seconds(3)).await;
        topic.move_leader(1).await;
        topic.check_from(&mut cluster, start).await;
        within(RECOVERY_MAX, async || {
            let kept = data_objects(&cluster, &topic);
            if first.iter().any(|key| kept.contains(key)) { Err(format!("{kept:?}")) } else { Ok(()) }
        })
        .await;
    });
}

/// As with a mount that is missing at the start. Only a lease shows that an empty directory is the right one.
#[test]
fn a_replica_without_its_file_gives_up_nothing_because_of_an_empty_store() {
    scenario(Nodes::Four, &STORE, async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[2, 3], &TIERED).await;
        topic.write(&mut cluster, seconds(1)).await;
        topic.offloaded(&cluster).await;
        cluster.stop_broker(3).await;
        cluster.remove(3, &cluster.partition_dir(3, PARTITION).unwrap().join("remote-range"));
        let store = std::mem::replace(&mut cluster.store, SimStore::new(1));
        cluster.start_broker(3);
        topic.in_sync().await;
        sleep(seconds(5)).await;
        cluster.stop_broker(3).await;
        cluster.store = store;
        cluster.start_broker(3);
        topic.move_leader(3).await;
        topic.check_from(&mut cluster, 0).await;
    });
}

#[test]
fn a_broker_with_remote_records_does_not_start_without_its_backup() {
    scenario(Nodes::Four, &STORE, async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[2, 3], &TIERED).await;
        topic.write(&mut cluster, seconds(1)).await;
        topic.offloaded(&cluster).await;
        cluster.stop_broker(3).await;
        cluster.configure(&["object.storage.backup.enable=false"]);
        cluster.start_broker(3);
        let error = timeout(STEP_MAX, cluster.wait_until_failed(3)).await.unwrap();
        assert!(
            format!("{error:#}").contains("topic t has records that are only in the backup"),
            "{error:#}"
        );
        cluster.configure(&["object.storage.backup.enable=true"]);
        cluster.start_broker(3);
        topic.move_leader(3).await;
        topic.check_from(&mut cluster, 0).await;
    });
}

#[test]
fn offsets_are_found_among_remote_records() {
    scenario(Nodes::Three, &STORE, async |mut cluster| {
        let settings = [ENABLE, "local.retention.bytes=1", "retention.ms=-1", "file.delete.delay.ms=0"];
        let topic = Topic::create(&mut cluster, &[1, 2, 3], &settings).await;
        assert_eq!(topic.offset(OffsetSpec::LatestTiered).await, -1);
        let send = async |timestamps: [i64; 2]| {
            let mut batch = BatchBuilder::new(BatchOptions::default());
            timestamps.into_iter().for_each(|it| _ = batch.append(it, None, Some(b"x"), &[]));
            assert_eq!(topic.send(1, -1, batch.build().unwrap()).await, ErrorCode::NONE);
        };
        send([100, 300]).await;
        send([200, 900]).await;
        topic.try_configure(&["local.retention.ms=1"]).await.unwrap();
        topic.offloaded(&cluster).await;
        topic.try_configure(&["local.retention.ms=-1", "local.retention.bytes=-1"]).await.unwrap();
        sleep(seconds(1)).await;
        cluster.store.inject(Call::Put, "topics/", Fault::Deny, usize::MAX);
        send([400, 900]).await;
        for (spec, offset) in [
            (OffsetSpec::Earliest, 0),
            (OffsetSpec::EarliestLocal, 4),
            (OffsetSpec::LatestTiered, 3),
            (OffsetSpec::MaxTimestamp, 3),
            (OffsetSpec::Timestamp(0), 0),
            (OffsetSpec::Timestamp(101), 1),
            (OffsetSpec::Timestamp(301), 3),
            (OffsetSpec::Timestamp(901), -1),
        ] {
            assert_eq!(topic.offset(spec).await, offset, "{spec:?}");
        }
        topic.delete_before(2).await;
        assert_eq!(topic.offset(OffsetSpec::Timestamp(0)).await, 2);
        send([950, 400]).await;
        assert_eq!(topic.offset(OffsetSpec::MaxTimestamp).await, 6);
        assert_eq!(topic.offset(OffsetSpec::Timestamp(901)).await, 6);
    });
}

#[test]
fn a_store_that_hangs_delays_no_local_read() {
    scenario(Nodes::Three, &STORE, async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[1, 2, 3], &TIERED).await;
        topic.write(&mut cluster, seconds(1)).await;
        let end = topic.offloaded(&cluster).await;
        let other = NewTopic { name: "hot".to_owned(), assignments: vec![vec![1, 2]], ..NewTopic::default() };
        create_with(&topic.admin, other, &[]).await;
        hang_store(&cluster);
        sleep(seconds(1)).await;

        // One fetch has a cold and a hot partition, and waits when a record arrives for the hot one.
        let connection = connect(&cluster.client(), 1).await.unwrap();
        let options = || RequestOptions { version_max: 12, ..RequestOptions::with_timeout(STEP_MAX) };
        let topics =
            [fetch_request("t", 0, 1 << 20).topics, fetch_request("hot", 0, 1 << 20).topics].concat();
        let request = FetchRequest { topics, max_wait_ms: 20_000, min_bytes: 1, ..FetchRequest::default() };
        let writer = connect(&cluster.client(), 1).await.unwrap();
        let write = async {
            sleep(seconds(1)).await;
            writer
                .send_with(options(), |_| produce_request("hot", 0, -1, Some(batch(&[b"x"]))))
                .await
                .unwrap();
            Instant::now()
        };
        let (response, written) = tokio::join!(connection.send_with(options(), |_| request), write);
        assert!(written.elapsed() < Duration::from_millis(100), "{:?}", written.elapsed());
        let found =
            Vec::from_iter(response.unwrap().responses.iter().map(|it| values(&it.partitions[0]).len()));
        assert_eq!(found, [0, 1]);

        let (client, partition) = (cluster.client(), topic.partition.clone());
        let cold = tokio::spawn(async move { read_committed(client, &partition).await.len() });
        let producer = topic.start_producer(&mut cluster, seconds(2), 0);
        let wait_max = topic.join(producer).await;
        assert!(wait_max < Duration::from_millis(200), "a producer has waited for {wait_max:?}");
        assert_eq!(values(&topic.fetch(1, end).await)[0].0, end);
        sleep(RECOVERY_MAX).await;
        assert!(!cold.is_finished());
        cluster.store.clear_faults();
        assert!(timeout(RECOVERY_MAX, cold).await.unwrap().unwrap() >= end as usize);
    });
}

#[test]
fn consumers_and_queues_wait_for_a_missing_object_instead_of_skipping_it() {
    let settings = [&STORE[..], &["share.coordinator.state.topic.num.partitions=1"]].concat();
    scenario(Nodes::Three, &settings, async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[1, 2, 3], &TIERED).await;
        let mut end = 0;
        for _ in 0..2 {
            topic.write(&mut cluster, seconds(1)).await;
            end = topic.offloaded(&cluster).await;
        }
        let key = data_objects(&cluster, &topic).remove(0);
        let bytes = cluster.store.objects()[&key].clone();
        cluster.store.remove(&key);
        within(STEP_MAX, async || match topic.fetch(1, 0).await {
            found if found.error_code == ErrorCode::KAFKA_STORAGE_ERROR => Ok(()),
            found => Err(format!("{:?}", values(&found))),
        })
        .await;
        configure(&topic.admin, ResourceKind::Group, "workers", &[("share.auto.offset.reset", "earliest")])
            .await;
        let config =
            ShareConsumerConfig { client: cluster.client(), ..ShareConsumerConfig::new("", "workers") };
        let (mut worker, mut offsets) = (ShareConsumer::new(config, ["t"]).unwrap(), Vec::new());
        let back_at = Instant::now() + seconds(20);
        while Instant::now() < back_at {
            assert!(worker.poll(seconds(1)).await.unwrap_or_default().is_empty());
            sleep(Duration::from_millis(100)).await;
        }
        cluster.store.set(&key, bytes);
        while offsets.len() < end as usize {
            let jobs = worker.poll(seconds(1)).await.unwrap_or_default();
            offsets.extend(jobs.iter().map(|job| job.record.offset));
            worker.acknowledge(Vec::from_iter(jobs.iter().map(|job| (job, AcknowledgeType::Accept)))).await;
        }
        assert!(offsets.iter().copied().eq(0..end), "{offsets:?}");
        topic.check_from(&mut cluster, 0).await;
    });
}

#[test]
fn a_damaged_replica_is_repaired_with_records_that_the_others_have_only_in_the_store() {
    scenario(Nodes::Four, &[&STORE[..], &["log.scan.interval.ms=2000"]].concat(), async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[2, 3, 4], &[ENABLE, SMALL_SEGMENTS]).await;
        topic.write(&mut cluster, seconds(2)).await;
        cluster.stop_broker(4).await;
        topic.try_configure(&TIERED).await.unwrap();
        topic.offloaded(&cluster).await;
        topic.try_configure(&["local.retention.ms=-2"]).await.unwrap();
        cluster.flip_field(4, &cluster.stored_batches(4, PARTITION)[5], Field::Records);
        cluster.start_broker(4);
        within(RECOVERY_MAX, async || valid_batches(&cluster, 4, PARTITION)).await;
        topic.move_leader(4).await;
        topic.check_from(&mut cluster, 0).await;
    });
}

#[test]
fn after_an_unclean_election_all_replicas_serve_the_records_of_the_new_leader() {
    scenario(Nodes::Four, &STORE, async |mut cluster| {
        let unclean = ["min.insync.replicas=1", "unclean.leader.election.enable=true"];
        let mut topic = Topic::create(&mut cluster, &[2, 3], &[&TIERED[..], &unclean].concat()).await;
        topic.write(&mut cluster, seconds(1)).await;
        topic.offloaded(&cluster).await;
        cluster.stop_broker(3).await;
        topic.write(&mut cluster, seconds(2)).await;
        topic.offloaded(&cluster).await;
        topic.produced.pop();
        cluster.crash_broker(2, Crash::Kill);
        cluster.start_broker(3);
        topic.wait_for(RECOVERY_MAX, "that 3 leads", |state| state.leader == Some(3)).await;
        topic.write(&mut cluster, seconds(3)).await;
        topic.offloaded(&cluster).await;
        let expected = topic.check_from(&mut cluster, 0).await;
        cluster.start_broker(2);
        topic.move_leader(2).await;
        assert_eq!(topic.check_from(&mut cluster, 0).await, expected);
        topic.write(&mut cluster, seconds(1)).await;
        topic.offloaded(&cluster).await;
        topic.check_from(&mut cluster, 0).await;
    });
}

/// The new leader cannot write the manifest, which therefore still lists a record that the election has lost (KAFKA-20732).
#[test]
fn a_new_leader_whose_uploads_fail_counts_neither_lost_nor_waiting_records_for_the_retention() {
    scenario(Nodes::Four, &STORE, async |mut cluster| {
        let unclean = ["min.insync.replicas=1", "unclean.leader.election.enable=true"];
        let topic = Topic::create(&mut cluster, &[2, 3], &[&TIERED[..], &unclean].concat()).await;
        let send = async |id: HostId, bytes: usize| {
            assert_eq!(topic.send(id, -1, batch(&[&vec![0; bytes]])).await, ErrorCode::NONE);
        };
        send(2, 100_000).await;
        topic.offloaded(&cluster).await;
        cluster.stop_broker(3).await;
        send(2, 200_000).await;
        topic.offloaded(&cluster).await;
        cluster.store.inject(Call::Put, "topics/", Fault::Deny, usize::MAX);
        cluster.crash_broker(2, Crash::Kill);
        cluster.start_broker(3);
        topic.wait_for(RECOVERY_MAX, "that 3 leads", |state| state.leader == Some(3)).await;
        assert_eq!(topic.offset(OffsetSpec::Latest).await, 1);

        // The partition first nearly reaches the limit, and then exceeds it with a record that waits for its upload.
        topic.try_configure(&["retention.bytes=110000"]).await.unwrap();
        for bytes in [5_000, 200_000] {
            send(3, bytes).await;
            sleep(seconds(15)).await;
            topic.check_from(&mut cluster, 0).await;
        }
        cluster.store.clear_faults();
        within(RECOVERY_MAX, async || match topic.offset(OffsetSpec::Earliest).await {
            1 | 2 => Ok(()),
            start => Err(format!("the partition starts at {start}")),
        })
        .await;
    });
}

#[test]
fn tiering_is_turned_on_and_off_with_the_settings_of_kafka() {
    scenario(Nodes::Three, &[], async |mut cluster| {
        let topic = Topic::create(&mut cluster, &[1], &[]).await;
        assert!(topic.try_configure(&[ENABLE]).await.unwrap_err().contains("object.storage.url"));
    });
    scenario(Nodes::Three, &STORE, async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[1, 2, 3], &TIERED[1..]).await;
        let level = async |admin: &Admin| {
            let (features, _) = admin.describe_features().await.unwrap();
            features.iter().find(|it| it.name == TIERING_VERSION).map(|it| it.level)
        };
        topic.write(&mut cluster, seconds(2)).await;
        sleep(seconds(5)).await;
        assert_eq!((local_start(&cluster, 1, PARTITION), level(&topic.admin).await), (0, None));
        topic.try_configure(&[ENABLE]).await.unwrap();
        let start = topic.offloaded(&cluster).await;
        assert_eq!(level(&topic.admin).await, Some(1));
        for (setting, reason) in [
            ("cleanup.policy=compact", "cleanup.policy=delete"),
            ("object.storage.backup.enable=false", "keeps its old records in the backup"),
            ("retention.ms=999", "must not be more than retention.ms"),
            ("remote.log.copy.disable=true", "must be -2"),
            ("remote.storage.enable=false", "remote.log.delete.on.disable=true"),
        ] {
            let error = topic.try_configure(&[setting]).await.unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
        let off = [(TIERING_VERSION.to_owned(), 0)];
        topic.admin.update_features(&off, FeatureChange::SafeDowngrade, false).await.unwrap_err();

        topic.try_configure(&["remote.log.copy.disable=true", "local.retention.ms=-2"]).await.unwrap();
        topic.write(&mut cluster, seconds(1)).await;
        sleep(seconds(5)).await;
        assert_eq!(topic.offset(OffsetSpec::EarliestLocal).await, start);
        topic.check_from(&mut cluster, 0).await;

        cluster.stop_broker(3).await;
        topic
            .try_configure(&["remote.storage.enable=false", "remote.log.delete.on.disable=true"])
            .await
            .unwrap();
        cluster.start_broker(3);
        for id in [3, 1] {
            topic.move_leader(id).await;
            topic.check_from(&mut cluster, start).await;
        }
        // The deleted records do not come back.
        topic.try_configure(&[ENABLE]).await.unwrap();
        cluster.crash_broker(2, Crash::Kill);
        topic.wait_for(STEP_MAX, "2 out of sync", |state| state.isr.len() == 2).await;
        cluster.start_broker(2);
        topic.move_leader(2).await;
        sleep(seconds(2)).await;
        topic.check_from(&mut cluster, start).await;
    });
}

async fn await_point(admin: &Admin) {
    let after_ms = now_ms() + 500;
    within(RESTORE_MAX, async || match admin.describe_backup().await {
        Ok(backup) if backup.complete_point_ms > after_ms && !backup.is_restoring => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
}

#[test]
fn pipelines_on_tiered_topics_survive_random_faults_and_a_restore() {
    simulate("tiering::pipelines_on_tiered_topics_survive_random_faults_and_a_restore", 1, random_faults);
}

/// Transactions and a queue run while brokers lose their power or their disks. Then all disks are destroyed.
async fn random_faults(seed: u64) {
    let mut random = fastrand::Rng::with_seed(!seed);
    let own = ["transaction.state.log.num.partitions=1", "share.coordinator.state.topic.num.partitions=1"];
    // Broker 1 is the only controller, and keeps its disk.
    let mut cluster = Cluster::start(seed, 4, 1, &[&SETTINGS[..], &STORE, &own].concat());
    let admin = Admin::new(Client::new(cluster.client()).unwrap());
    Pipeline::prepare(&admin).await;
    let settings = Vec::from_iter(TIERED.iter().filter_map(|it| it.split_once('=')));
    for name in [INPUT, COPIES, TASKS, RESULTS] {
        configure(&admin, ResourceKind::Topic, name, &settings).await;
    }
    let mut pipeline = Pipeline::start("before", || cluster.client(), random.fork());
    timeout(RECOVERY_MAX, pipeline.advance(10)).await.expect("the pipeline does not start");
    cluster.store.set_faults(Faults::all(0.02));
    for _ in 0..4 {
        let (id, wait_max) = (random.u8(2..=4), Duration::from_millis(random.u64(..3_000)));
        match random.u8(..4) {
            0 => cluster.stop_broker(id).await,
            1 => cluster.crash_after_writes(id, random.usize(1..200), wait_max, Crash::Kill).await,
            2 => cluster.crash_after_writes(id, random.usize(1..200), wait_max, Crash::PowerFailure).await,
            _ => cluster.lose_disk(id),
        }
        sleep(Duration::from_millis(random.u64(..5_000))).await;
        cluster.start_broker(id);
        timeout(RECOVERY_MAX, pipeline.advance(random.usize(5..20))).await.expect("the pipeline has stopped");
        all_in_sync(&mut cluster).await;
    }
    cluster.store.clear_faults();
    let copies = TopicPartition::new(COPIES, 0);
    within(RECOVERY_MAX, async || match list_offset(&admin, &copies, OffsetSpec::EarliestLocal).await {
        0 => Err("no record is remote".to_owned()),
        _ => Ok(()),
    })
    .await;
    let acknowledged = pipeline.acknowledged();
    timeout(RESTORE_MAX, pipeline.audit(&[])).await.expect("the pipeline does not finish");
    await_point(&admin).await;
    cluster.check_processes().await;

    cluster.destroy(1, &["object.storage.restore.from=latest"]);
    sleep(OUTAGE).await;
    (1..=4).for_each(|id| cluster.start_broker(id));
    let (id, wait_max) = (random.u8(2..=4), Duration::from_millis(random.u64(..8_000)));
    cluster.crash_after_writes(id, random.usize(1..300), wait_max, Crash::PowerFailure).await;
    cluster.start_broker(id);
    let admin = Admin::new(Client::new(cluster.client()).unwrap());
    await_point(&admin).await;
    let mut pipeline = Pipeline::start("after", || cluster.client(), random.fork());
    timeout(RESTORE_MAX, pipeline.advance(10)).await.expect("the pipeline does not continue");
    timeout(RESTORE_MAX, pipeline.audit(&acknowledged)).await.expect("the pipeline does not finish");
    cluster.check_processes().await;
}

async fn all_in_sync(cluster: &mut Cluster) {
    let connection = connect(&cluster.client(), 1).await.unwrap();
    within(RECOVERY_MAX, async || {
        let response = connection.send(MetadataRequest { topics: None, ..MetadataRequest::default() }).await;
        let mut topics = response.unwrap().topics;
        topics.retain(|topic| topic.partitions.iter().any(|it| it.isr_nodes.len() < it.replica_nodes.len()));
        if topics.is_empty() { Ok(()) } else { Err(format!("{topics:?}")) }
    })
    .await;
}

mod long {
    use super::*;

    #[test]
    fn a_partition_that_is_larger_than_the_disks_is_restored() {
        const DISK_BYTES: usize = 24 << 20;
        scenario(Nodes::Three, &STORE, async |mut cluster| {
            let settings = [ENABLE, "segment.bytes=2000000", "local.retention.ms=1"];
            let topic = Topic::create(&mut cluster, &[1, 2], &settings).await;
            for number in 0..40 {
                assert_eq!(topic.send(1, -1, batch(&[&vec![number; 900_000]])).await, ErrorCode::NONE);
            }
            topic.offloaded(&cluster).await;
            await_point(&topic.admin).await;
            cluster.destroy(3, &["object.storage.restore.from=latest"]);
            sleep(OUTAGE).await;
            for id in 1..=3 {
                cluster.start_broker(id);
                cluster.disk(id).set_capacity(DISK_BYTES);
            }
            await_point(&Admin::new(Client::new(cluster.client()).unwrap())).await;
            let read = read_committed(cluster.client(), &topic.partition).await;
            assert!(
                read.iter().map(|(offset, value)| (*offset, value[0].into())).eq((0..40).map(|it| (it, it)))
            );
            cluster.check_processes().await;
        });
    }
}
