//! Counts the disk calls, allocations and memory of appends, reads, starts and idle partitions. The numbers do not depend
//! on the machine. `benches/` measures times.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod allocator;
mod busy;
mod disk;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use millrace_log::{
    AppendOptions, AppendOrigin, Intervals, Log, LogConfig, LogDir, LogManager, LogSpec, ManagerConfig,
    ReadRequest, Replication, TopicPartition,
};
use millrace_protocol::Uuid;
use millrace_protocol::records::{BatchBuilder, BatchOptions, ProducerState};

use self::allocator::measure;
use self::disk::CountingDisk;

const NOW_MS: i64 = 1_700_000_000_000;
const CLIENT: AppendOptions = AppendOptions { origin: AppendOrigin::Client, leader_epoch: 0, now_ms: NOW_MS };

fn open(disk: &CountingDisk, dir: &Path, open_files_max: usize) -> LogManager {
    let config = ManagerConfig {
        dirs: vec![dir.to_owned()],
        metadata_dir: dir.to_owned(),
        format_new_dirs: false,
        node_id: 1,
        cluster_id: None,
        open_files_max,
        threads_per_dir: 1,
        dedupe_bytes_max: 1 << 20,
        intervals: Intervals::default(),
    };
    let checked = LogManager::check(Arc::new(disk.clone()), config).unwrap();
    LogManager::open(checked, |_| None, NOW_MS).unwrap()
}

fn one_log(logs: &LogManager) -> Arc<Log> {
    let (partition, topic_id) = (TopicPartition::new("t", 0), Uuid([1; 16]));
    let spec = LogSpec { partition, topic_id, config: Arc::default(), dir: LogDir::New };
    logs.open_replicas(&[(spec, Replication::default())], NOW_MS).remove(0).unwrap()
}

fn batch(records: usize, producer: Option<ProducerState>) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions { producer, ..BatchOptions::default() });
    for n in 0..records {
        builder.append(NOW_MS, Some(format!("key {n}").as_bytes()), Some(&[b'v'; 20]), &[]);
    }
    builder.build().unwrap()
}

#[test]
fn an_append_is_one_write_with_few_allocations() {
    let (disk, dir) = (CountingDisk::default(), tempfile::tempdir().unwrap());
    let logs = open(&disk, dir.path(), 100);
    let log = one_log(&logs);
    // The first append opens the file and records the leader epoch.
    log.append(batch(1, None), &CLIENT).unwrap();
    let mut sequence = 0;
    let mut cost_of = |records: usize| {
        let producer = ProducerState { id: 9, epoch: 0, base_sequence: sequence };
        sequence += records as i32;
        let bytes = batch(records, Some(producer));
        disk.take_calls();
        let cost = measure(|| log.append(bytes, &CLIENT).unwrap());
        assert_eq!(disk.take_calls(), ["write"], "an append of {records} records");
        cost.allocations
    };
    (0..3).for_each(|_| {
        cost_of(10);
    });
    let (small, large) = (cost_of(1), cost_of(5_000));
    assert!(large <= small && small <= 4, "{small} allocations for a record, {large} for five thousand");
}

#[test]
fn reads_at_the_end_of_the_log_need_no_disk_access() {
    let (disk, dir) = (CountingDisk::default(), tempfile::tempdir().unwrap());
    let logs = open(&disk, dir.path(), 100);
    let log = one_log(&logs);
    for n in 0..20 {
        log.append(batch(10, None), &CLIENT).unwrap();
        disk.take_calls();
        let request =
            ReadRequest { offset: n * 10, max_bytes: 1 << 20, upper_bound: i64::MAX, min_one_batch: true };
        let mut found = 0;
        let cost = measure(|| found = log.read(&request).unwrap().unwrap().len);
        assert!(found > 0);
        if n > 0 {
            assert_eq!(disk.take_calls(), Vec::<&str>::new(), "read {n}: the bytes leave by sendfile");
            assert!(cost.allocations <= 2, "read {n}: {} allocations", cost.allocations);
        }
    }
}

/// Creates a thousand partitions with records of an idempotent producer.
fn thousand(disk: &CountingDisk, dir: &Path) -> Vec<(LogSpec, Replication)> {
    let config = Arc::new(LogConfig::default());
    let spec: Vec<_> = (0..1000)
        .map(|index| LogSpec {
            partition: TopicPartition::new("a-topic-with-a-name", index),
            topic_id: Uuid([1; 16]),
            config: Arc::clone(&config),
            dir: LogDir::Unassigned,
        })
        .map(|spec| (spec, Replication::default()))
        .collect();
    let logs = open(disk, dir, 100);
    for log in logs.open_replicas(&spec, NOW_MS) {
        let log = log.unwrap();
        for base_sequence in 0..7 {
            let producer = ProducerState { id: 1, epoch: 0, base_sequence };
            log.append(batch(1, Some(producer)), &CLIENT).unwrap();
        }
        log.advance_high_watermark(log.end_offset());
    }
    logs.close(-1).unwrap();
    spec
}

#[test]
fn idle_partitions_use_little_memory() {
    let (disk, dir) = (CountingDisk::default(), tempfile::tempdir().unwrap());
    let spec = thousand(&disk, dir.path());
    let logs = open(&disk, dir.path(), 100);
    disk.take_calls();
    let mut opened = Vec::new();
    let cost = measure(|| opened = logs.open_replicas(&spec, NOW_MS));
    let calls = disk.take_calls();
    assert!(opened.iter().all(|log| log.as_ref().unwrap().end_offset() == 7));
    eprintln!("{} bytes and {} calls for each partition", cost.kept_bytes / 1000, calls.len() / 1000);
    assert!(cost.kept_bytes / 1000 < 4096, "{} bytes kept for each", cost.kept_bytes / 1000);
    assert!(
        calls.len() / 1000 <= 14,
        "{} calls for each: {:?}",
        calls.len() / 1000,
        &calls[..calls.len() / 1000]
    );
    assert!(logs.pool().open_count() <= 100);
    assert!(disk.open_files() <= 100, "{} files are open", disk.open_files());
    // Idle partitions cause no disk calls.
    logs.maintenance(NOW_MS + 10_000, Some(NOW_MS + 10_000));
    disk.take_calls();
    logs.maintenance(NOW_MS + 20_000, Some(NOW_MS + 20_000));
    assert_eq!(disk.take_calls(), Vec::<&str>::new());
    logs.close(-1).unwrap();
    let calls = disk.take_calls();
    assert!(calls.len() < 30, "closing what was not used touches no log: {calls:?}");
}

/// Recovery does not write or sync files that are correct.
#[test]
fn recovery_writes_only_changed_files() {
    let (disk, dir) = (CountingDisk::default(), tempfile::tempdir().unwrap());
    let spec = thousand(&disk, dir.path());
    // This start removes the clean shutdown file, so the next one recovers the logs.
    let mut calls = Vec::new();
    for _ in 0..3 {
        let logs = open(&disk, dir.path(), 100);
        disk.take_calls();
        let opened = logs.open_replicas(&spec, NOW_MS);
        assert!(opened.iter().all(|log| log.as_ref().unwrap().end_offset() == 7));
        calls = disk.take_calls();
    }
    let count = |call| calls.iter().filter(|made| **made == call).count();
    eprintln!("{} calls for each partition: {:?}", calls.len() / 1000, &calls[..calls.len() / 1000]);
    assert_eq!((count("write"), count("set_len"), count("sync"), count("remove")), (0, 0, 0, 0));
    assert!(calls.len() / 1000 <= 16, "{} calls for each", calls.len() / 1000);
}

#[test]
fn idle_logs_release_memory() {
    // The first log that writes this much allocates the write-back queue, which the whole process shares.
    let other_dir = tempfile::tempdir().unwrap();
    let other_logs = open(&CountingDisk::default(), other_dir.path(), 100);
    let other = one_log(&other_logs);
    for bytes in std::iter::repeat_n(batch(100, None), 1_500) {
        other.append(bytes, &CLIENT).unwrap();
    }

    let (disk, dir) = (CountingDisk::default(), tempfile::tempdir().unwrap());
    let logs = open(&disk, dir.path(), 100);
    let log = one_log(&logs);
    let bytes = batch(100, None);
    let cost = measure(|| {
        for _ in 0..1_500 {
            log.append(bytes.clone(), &CLIENT).unwrap();
        }
        for offset in [5, 70_000] {
            let request =
                ReadRequest { offset, max_bytes: 10_000, upper_bound: i64::MAX, min_one_batch: true };
            assert!(log.read(&request).unwrap().unwrap().len > 0);
        }
        log.advance_high_watermark(log.end_offset());
        for minute in 1..=3 {
            logs.maintenance(NOW_MS + minute * 60_000, Some(NOW_MS + minute * 60_000));
        }
        disk.take_calls();
    });
    assert!(cost.kept_bytes < 1024, "{} bytes kept", cost.kept_bytes);
    log.append(bytes, &CLIENT).unwrap();
    assert_eq!(log.offset_for_timestamp(NOW_MS).unwrap().unwrap().offset, 0);
}

#[test]
fn concurrent_flushes_share_a_sync() {
    let (disk, dir) = (CountingDisk::default(), tempfile::tempdir().unwrap());
    let logs = open(&disk, dir.path(), 100);
    let log = one_log(&logs);
    let put = || log.append(batch(1, None), &CLIENT).unwrap().last_offset + 1;
    put();
    log.flush(i64::MAX).unwrap();
    disk.take_calls();
    std::thread::scope(|scope| {
        let blocked_syncs = disk.hold_syncs();
        let (log, first) = (&log, put());
        scope.spawn(move || log.flush(first).unwrap());
        let deadline = Instant::now() + Duration::from_secs(30);
        while disk.count_of("sync") == 0 {
            assert!(Instant::now() < deadline, "the first flush does not reach the disk");
            std::thread::yield_now();
        }
        // These appends happen during the first sync and need another one.
        let ends: Vec<i64> = (0..20).map(|_| put()).collect();
        for end in ends {
            scope.spawn(move || assert!(log.flush(end).unwrap() >= end));
        }
        drop(blocked_syncs);
    });
    assert_eq!(disk.count_of("sync"), 2, "one for the first, one for all others");
    assert_eq!(log.recovery_point(), 22);
}
