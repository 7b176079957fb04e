//! Reads backups that the tests write object by object, and then damage.

use std::ops::Range;

use millrace_protocol::messages::metadata_records::TopicRecord;
use millrace_protocol::records::{BatchBuilder, BatchOptions, Batches};

use super::*;
use crate::DataObject;
use crate::cluster::Origin;
use crate::manifest::{Entry, Generation};
use crate::point::PointSummary;
use crate::sim::{Call, Fault, SimStore};

const NAME: &str = "old-00000001";
const TOPIC: Uuid = Uuid([7; 16]);

/// Batches of two records each.
fn object(offsets: Range<i64>, value: &[u8]) -> DataObject {
    let mut batches = Vec::new();
    for base_offset in offsets.step_by(2) {
        let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..BatchOptions::default() });
        for _ in 0..2 {
            builder.append(0, None, Some(value), &[]);
        }
        batches.extend_from_slice(&builder.build().unwrap());
    }
    DataObject::from_batches(batches).unwrap()
}

fn key(name: &str) -> String {
    format!("{NAME}/{}", layout::object(TOPIC, 0, name))
}

fn upload(bucket: &SimStore, offsets: Range<i64>) -> Entry {
    let (object, name) = (object(offsets.clone(), b"value"), format!("{}-{}", offsets.start, offsets.end));
    bucket.set(&key(&name), object.bytes().clone());
    let (bytes, checksum) = (object.bytes().len() as u64, object.trailer().checksum);
    Entry { name, start_offset: offsets.start, end_offset: offsets.end, bytes, checksum, ..Entry::default() }
}

/// The first 20 offsets are in a page.
fn write_manifest(bucket: &SimStore, objects: Vec<Entry>) {
    let page = Entry { name: "page".to_owned(), end_offset: 20, ..Entry::default() };
    let end_offset = objects.last().unwrap().end_offset;
    let generation =
        Generation { number: 1, end_offset, pages: vec![page], objects, ..Generation::default() };
    bucket.set(
        &key("manifest"),
        envelope::encode(&Manifest { generations: vec![generation], ..Manifest::default() }),
    );
}

fn write_cluster(bucket: &SimStore, name: &str, times: Range<i64>, origin: Option<&str>) {
    let summary =
        |time_ms: i64| (!times.is_empty()).then_some(PointSummary { number: time_ms as u64 / 10, time_ms });
    let cluster = Cluster {
        version: 1,
        created_ms: times.start,
        oldest: summary(times.start),
        newest: summary(times.end),
        restored_from: origin.map(|backup| Origin { backup: backup.to_owned(), point: 1 }),
        ..Cluster::default()
    };
    bucket.set(&format!("{name}/cluster"), envelope::encode(&cluster));
}

/// Offsets 0 to 100 in ten objects. Point N, from 1 to 9, has the time 10 N and the offsets from 3 to 10 N + 4.
fn bucket() -> SimStore {
    let bucket = SimStore::new(1);
    let mut objects: Vec<_> = (0..10).map(|index| upload(&bucket, index * 10..index * 10 + 10)).collect();
    bucket.set(&key("page"), envelope::encode(&Page { objects: objects.drain(..2).collect() }));
    write_manifest(&bucket, objects);
    let topic = TopicRecord { name: "orders".to_owned(), topic_id: TOPIC };
    let version = ClusterImage::new("old").metadata_version();
    bucket.set(&format!("{NAME}/metadata/1"), encode_metadata([topic.into()], version).unwrap());
    for number in 1..=9 {
        let time_ms = number as i64 * 10;
        let partitions = vec![PointPartition { generation: 1, start: 3, end: time_ms + 4, behind: None }];
        let topics = vec![PointTopic { id: TOPIC, name: "orders".to_owned(), partitions }];
        let point = Point { number, time_ms, metadata: "metadata/1".to_owned(), topics, ..Point::default() };
        bucket.set(&format!("{NAME}/{}", layout::point(number)), envelope::encode(&point));
    }
    write_cluster(&bucket, NAME, 10..90, None);
    bucket
}

async fn base_offsets(partition: &PartitionBackup, downloads: &Downloads) -> Result<Vec<i64>, StoreError> {
    let (mut download, mut offsets) = (partition.download(downloads), Vec::new());
    while let Some(batches) = download.next().await {
        offsets.extend(Batches::new(batches?).map(|batch| batch.unwrap().header.base_offset));
    }
    assert_eq!(download.remaining_bytes(), 0);
    Ok(offsets)
}

/// Reads what a restore reads.
async fn restore(bucket: &SimStore, time_ms: Option<i64>) -> Result<Vec<i64>, StoreError> {
    let backup = Backup::find(&bucket.store(), LATEST).await?.unwrap();
    let point = backup.point_at(time_ms).await?;
    assert!(backup.image(&point).await?.topics.by_name("orders").is_some());
    let partition = backup.partition(TOPIC, 0, Some(&point.topics[0].partitions[0])).await?;
    base_offsets(&partition, &Downloads::new(64 << 20)).await
}

fn even(offsets: Range<i64>) -> Vec<i64> {
    offsets.step_by(2).collect()
}

#[tokio::test]
async fn a_time_selects_the_last_point_by_then_and_exactly_its_batches() {
    let bucket = bucket();
    for time_ms in 10..100 {
        assert_eq!(restore(&bucket, Some(time_ms)).await.unwrap(), even(2..time_ms / 10 * 10 + 4));
    }
    assert_eq!(restore(&bucket, None).await.unwrap(), even(2..94));
    let error = restore(&bucket, Some(9)).await.unwrap_err();
    assert!(error.reason.ends_with("the oldest is from 1970-01-01T00:00:00.01Z"), "{error}");
    assert_eq!(bucket.changes(), 0);
}

#[tokio::test]
async fn each_missing_damaged_or_newer_object_is_an_error_that_names_it() {
    let objects = bucket().objects();
    let is_read = |key: &&String| !key.contains("/points/") && !key.ends_with("/cluster");
    for key in objects.keys().filter(is_read) {
        let original = &objects[key];
        // In a data object, this is a leader epoch, which the checksum of its batch does not cover.
        let mut flipped = original.to_vec();
        flipped[13] ^= 1;
        for damaged in
            [None, Some(flipped.into()), Some(original.slice(..original.len() - 1)), Some(Bytes::new())]
        {
            let bucket = bucket();
            match damaged {
                Some(bytes) => bucket.set(key, bytes),
                None => assert!(bucket.remove(key)),
            }
            let error = restore(&bucket, None).await.unwrap_err();
            assert_eq!((error.kind, error.location), (ErrorKind::Damaged, format!("sim://bucket/{key}")));
        }
    }
    let newer = bucket();
    newer.set(&key("manifest"), envelope::seal("manifest", 2, b"anything"));
    let error = restore(&newer, None).await.unwrap_err();
    assert!(error.kind == ErrorKind::NewerFormat && error.reason.ends_with("use a newer version"), "{error}");
    let swapped = bucket();
    swapped.set(&key("30-40"), object(30..40, b"other").bytes().clone());
    assert!(restore(&swapped, None).await.unwrap_err().reason.contains("other records"));
}

#[tokio::test]
async fn an_unusable_point_or_cluster_object_leaves_the_other_points_usable() {
    for lost in 2..=9 {
        let (bucket, keys) = (bucket(), [layout::point(lost), "cluster".to_owned()]);
        for key in keys.map(|key| format!("{NAME}/{key}")) {
            if lost.is_multiple_of(2) {
                bucket.set(&key, "damaged".into())
            } else {
                assert!(bucket.remove(&key))
            }
            let backup = Backup::open(&bucket.store(), NAME).await.unwrap();
            for number in 1..=9 {
                let time_ms = Some(number as i64 * 10);
                let point = backup.point_at(time_ms).await.unwrap();
                assert_eq!(point.number, number - u64::from(number == lost));
                let is_silent = backup.warnings(&point, time_ms).await.is_empty();
                assert_eq!(is_silent, number != lost && key.contains("points"));
            }
        }
    }
}

#[tokio::test]
async fn a_lost_object_page_or_manifest_is_a_gap_with_its_offsets() {
    for (name, offsets) in [("50-60", 50..60), ("90-100", 90..94), ("page", 3..20), ("manifest", 3..94)] {
        let bucket = bucket();
        bucket.remove(&key(name));
        let backup = Backup::open(&bucket.store(), NAME).await.unwrap();
        let range = &backup.point(9).await.unwrap().topics[0].partitions[0];
        let partition = backup.partition_with_gaps(TOPIC, 0, Some(range), None).await.unwrap();
        let (mut download, mut gaps) = (partition.download(&Downloads::new(64 << 20)), Vec::new());
        while let Some(batches) = download.next().await {
            gaps.extend(batches.err().and_then(|error| download.gap(&error)));
        }
        assert_eq!((gaps.len(), &gaps[0].offsets), (1, &offsets));
        assert_eq!(partition.gaps().await.unwrap(), gaps);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_or_interrupted_copy_always_has_a_whole_point() {
    let (source, target) = (bucket(), SimStore::new(2));
    let backup = Backup::open(&source.store(), NAME).await.unwrap();
    let copy = async |number| backup.copy_point(&backup.point(number).await?, &target.store(), &|_| ()).await;
    copy(3).await.unwrap();
    for key in ["50-60", "manifest", "points", "cluster"] {
        target.inject(Call::Put, key, Fault::Deny, 1);
        assert_eq!(copy(7).await.unwrap_err().kind, ErrorKind::Denied);
        assert_eq!(restore(&target, None).await.unwrap(), even(2..34), "{key}");
    }
    // The leader replaces its last object while the copy writes the one before it.
    let second = std::time::Duration::from_secs(1);
    target.inject(Call::Put, "80-90", Fault::Pause(2 * second), 1);
    let replace = async {
        tokio::time::sleep(second).await;
        write_manifest(&source, vec![upload(&source, 20..90), upload(&source, 90..120)]);
        source.remove(&key("90-100"));
    };
    tokio::join!(copy(9), replace).0.unwrap();
    assert!(target.objects().contains_key(&key("90-120")));
    assert_eq!(restore(&target, None).await.unwrap(), even(2..94));
    assert!(copy(8).await.unwrap_err().reason.contains("has a newer restore point"));
}

#[tokio::test]
async fn a_manifest_with_a_gap_or_an_early_end_is_an_error() {
    for (objects, offset) in [([20..30, 40..100], 30), ([20..30, 28..100], 30), ([20..30, 30..90], 90)] {
        let bucket = bucket();
        write_manifest(&bucket, objects.map(|offsets| upload(&bucket, offsets)).into());
        let error = restore(&bucket, None).await.unwrap_err();
        assert!(error.reason.ends_with(&format!("does not continue at offset {offset}")), "{error}");
    }
}

#[tokio::test]
async fn a_check_finds_missing_and_shortened_objects() {
    let bucket = bucket();
    let backup = Backup::open(&bucket.store(), NAME).await.unwrap();
    let point = backup.point(9).await.unwrap();
    assert!(backup.check(&point).await.unwrap() > 0);
    bucket.set(&key("50-60"), "short".into());
    assert!(backup.check(&point).await.unwrap_err().reason.contains("it has 5 bytes instead of"));
    bucket.remove(&key("0-10"));
    assert!(
        backup
            .check(&point)
            .await
            .unwrap_err()
            .to_string()
            .ends_with("0-10: the object is missing from the backup")
    );
}

#[tokio::test]
async fn a_download_survives_a_damaged_response_and_a_replaced_last_object() {
    let bucket = bucket();
    let backup = Backup::open(&bucket.store(), NAME).await.unwrap();
    let partition = backup.partition(TOPIC, 0, None).await.unwrap();
    write_manifest(&bucket, vec![upload(&bucket, 20..90), upload(&bucket, 90..120)]);
    bucket.remove(&key("90-100"));
    bucket.inject(Call::Get, "30-40", Fault::DamageResponse, 1);
    partition.check().await.unwrap();
    assert_eq!(base_offsets(&partition, &Downloads::new(64 << 20)).await.unwrap(), even(0..100));
}

#[tokio::test(start_paused = true)]
async fn downloads_run_in_parallel_within_their_shared_budget() {
    for (mebibytes, readers, seconds) in [(64, 1, 3..=3), (1, 1, 10..=10), (2, 6, 30..=35)] {
        let bucket = bucket();
        let backup = Backup::open(&bucket.store(), NAME).await.unwrap();
        let partition = backup.partition(TOPIC, 0, None).await.unwrap();
        bucket.inject(Call::Get, "", Fault::Pause(std::time::Duration::from_secs(1)), usize::MAX);
        let (downloads, started) = (Downloads::new(mebibytes << 20), tokio::time::Instant::now());
        let reads = (0..readers).map(|_| base_offsets(&partition, &downloads));
        assert_eq!(futures_util::future::try_join_all(reads).await.unwrap(), vec![even(0..100); readers]);
        assert!(seconds.contains(&started.elapsed().as_secs()), "{mebibytes} MiB: {:?}", started.elapsed());
    }
}

#[tokio::test]
async fn latest_follows_restores_and_refuses_to_guess() {
    let bucket = SimStore::new(1);
    let find =
        async |from| Backup::find(&bucket.store(), from).await.map(|found| found.map(|backup| backup.name));
    bucket.set("other-files/readme", "text".into());
    write_cluster(&bucket, "unused-00000000", 0..0, None);
    assert_eq!(find(LATEST).await, Ok(None));
    assert_eq!(find("a").await.unwrap_err().kind, ErrorKind::NotFound);

    write_cluster(&bucket, "a-00000001", 10..20, None);
    write_cluster(&bucket, "b-00000002", 30..40, Some("a-00000001"));
    write_cluster(&bucket, "unfinished-00000003", 50..50, Some("b-00000002"));
    assert_eq!(find(LATEST).await.unwrap().unwrap(), "b-00000002");
    assert_eq!(find("a").await.unwrap().unwrap(), "a-00000001");
    assert_eq!(find("a-00000001").await.unwrap().unwrap(), "a-00000001");

    // The first cluster has gone on, so the second one was a rehearsal.
    write_cluster(&bucket, "a-00000001", 10..90, None);
    assert!(find(LATEST).await.unwrap_err().reason.ends_with("name one of them: a-00000001, b-00000002"));

    for call in [Call::List, Call::Get] {
        bucket.inject(call, "", Fault::Deny, 1);
        assert_eq!(find(LATEST).await.unwrap_err().kind, ErrorKind::Denied);
    }
    let inside = self::bucket().store().child(NAME);
    assert!(Backup::find(&inside, LATEST).await.unwrap_err().reason.contains("remove the last part"));
}

#[tokio::test]
async fn latest_follows_a_restore_of_the_last_point_whose_clock_was_ahead() {
    let bucket = SimStore::new(1);
    write_cluster(&bucket, "a-00000001", 10..19, None);
    write_cluster(&bucket, "b-00000002", 15..40, Some("a-00000001"));
    assert_eq!(Backup::find(&bucket.store(), LATEST).await.unwrap().unwrap().name, "b-00000002");

    // The first cluster has taken a second point.
    write_cluster(&bucket, "a-00000001", 10..20, None);
    assert!(Backup::find(&bucket.store(), LATEST).await.unwrap_err().reason.contains("several backups"));
}

#[test]
fn only_whole_verified_batches_in_order_become_an_object() {
    let batches = object(0..4, b"value").records().to_vec();
    let mut flipped = batches.clone();
    *flipped.last_mut().unwrap() ^= 1;
    for wrong in [Vec::new(), batches[..batches.len() - 1].to_vec(), batches.repeat(2), flipped] {
        assert!(DataObject::from_batches(wrong).is_err());
    }
    let stored = object(0..4, b"value").bytes().clone();
    assert!(stored.len() - batches.len() < crate::TRAILER_BYTES_MAX);
    for bit in 0..stored.len() * 8 {
        let mut changed = stored.to_vec();
        changed[bit / 8] ^= 1 << (bit % 8);
        assert!(DataObject::parse(changed.into()).is_err(), "bit {bit}");
    }
}
