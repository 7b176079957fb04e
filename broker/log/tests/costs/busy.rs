//! The disk calls of a busy log: appends, rolls, and reads of new and old records.

use super::*;

/// About 16 KiB.
fn full_batch() -> Bytes {
    batch(450, None)
}

fn read(log: &Log, offset: i64) -> millrace_log::FileRange {
    let request = ReadRequest { offset, max_bytes: 1 << 20, upper_bound: i64::MAX, min_one_batch: true };
    log.read(&request).unwrap().unwrap()
}

#[test]
fn a_busy_log_needs_one_write_for_each_batch_and_few_calls_for_a_roll() {
    let (disk, dir) = (CountingDisk::default(), tempfile::tempdir().unwrap());
    let logs = open(&disk, dir.path(), 100);
    let log = one_log(&logs);
    let mut config = LogConfig::default();
    config.segment.bytes = 5 << 20;
    log.update_config(Arc::new(config));
    let bytes = full_batch();
    (0..2).for_each(|_| assert!(log.append(bytes.clone(), &CLIENT).is_ok()));
    let (mut appends, mut allocations) = (0, 0);
    loop {
        disk.clear_calls();
        let cost = measure(|| log.append(bytes.clone(), &CLIENT).unwrap());
        let calls = disk.take_calls();
        if log.segment_count() > 1 {
            assert_eq!((calls.first(), calls.last()), (Some(&"blocking"), Some(&"write")));
            assert!(calls.len() <= 13 && !calls.contains(&"sync"), "a roll: {calls:?}");
            assert!(cost.allocations <= 100, "{} allocations for a roll", cost.allocations);
            break;
        }
        assert_eq!(calls, ["write"]);
        (appends, allocations) = (appends + 1, allocations + cost.allocations);
    }
    assert!(allocations * 4 < appends, "{allocations} allocations for {appends} batches");
}

#[test]
fn finding_old_records_reads_nothing_ahead_of_them() {
    let (disk, dir) = (CountingDisk::default(), tempfile::tempdir().unwrap());
    let logs = open(&disk, dir.path(), 100);
    let log = one_log(&logs);
    let bytes = full_batch();
    (0..400).for_each(|_| assert!(log.append(bytes.clone(), &CLIENT).is_ok()));
    logs.maintenance(NOW_MS + 1_000, Some(NOW_MS + 1_000));
    let mut position = 0;
    while position < 400 * bytes.len() {
        disk.evict(position as u64 + 1..u64::MAX);
        let range = read(&log, (position / bytes.len() * 450) as i64);
        assert_eq!((range.position, disk.count_of("read_uncached")), (position as u64, 0));
        position += range.len;
    }
}

#[test]
fn only_old_records_are_looked_for_in_the_page_cache() {
    let (disk, dir) = (CountingDisk::default(), tempfile::tempdir().unwrap());
    let logs = open(&disk, dir.path(), 100);
    let log = one_log(&logs);
    let bytes = full_batch();
    (0..200).for_each(|_| assert!(log.append(bytes.clone(), &CLIENT).is_ok()));
    let first = read(&log, 0);
    disk.clear_calls();
    assert!(first.is_cached(0..first.len));
    assert_eq!(disk.take_calls(), Vec::<&str>::new(), "the records are new");

    logs.maintenance(NOW_MS + 1_000, Some(NOW_MS + 1_000));
    disk.clear_calls();
    let mut is_cached = false;
    let cost = measure(|| {
        let next = read(&log, (first.len / bytes.len() * 450) as i64);
        is_cached = next.is_cached(0..next.len);
    });
    let calls = disk.take_calls();
    assert!(is_cached && cost.allocations == 0, "{} allocations", cost.allocations);
    assert_eq!(calls, ["read_cached"; 9], "a consumer continues with 1 MiB");

    let third = (first.len / bytes.len() * 900) as i64;
    disk.clear_calls();
    let cost = measure(|| read(&log, third));
    assert_eq!((disk.take_calls(), cost.allocations), (vec!["read"; 2], 1), "old records need the index");

    for missing in [200_000..400_000, first.len as u64 - 1..u64::MAX] {
        disk.evict(missing);
        assert!(first.is_cached(0..100_000) && !first.is_cached(0..first.len));
    }
}
