//! Flushes and their errors.

use crate::disk::sim::{Call, SimDisk};
use crate::tests::*;
use crate::{AbortedTransaction, AppendOptions, Log, LogError};

const NO_SPACE: i32 = 28;
const IO_ERROR: i32 = 5;
const TOO_MANY_FILES: i32 = 24;

#[test]
fn a_flush_does_not_count_records_that_replace_truncated_ones() {
    let fixture = Fixture::new();
    let log = std::sync::Arc::new(fixture.open());
    ["a", "b", "c"].iter().for_each(|value| _ = log.put(&[value]));
    log.flush(3).unwrap();
    log.roll(NOW_MS).unwrap();
    log.put(&["d"]);
    let follower = std::sync::Arc::clone(&log);
    fixture.disk.on_sync_dir(move || {
        follower.truncate_to(1, NOW_MS).unwrap();
        follower.put(&["e"]);
    });
    assert_eq!((log.flush(4).unwrap(), log.recovery_point(), log.end_offset()), (1, 1, 2));
}

#[test]
fn one_sync_of_the_data_directory_covers_all_new_partitions() {
    let (disk, dirs) = (SimDisk::new(), crate::new_dirs::NewDirs::default());
    let sync = |number| dirs.sync(&disk, "/data".as_ref(), number);
    let (first, second) = (dirs.add(), dirs.add());
    sync(first).unwrap();
    disk.fail(Call::Sync, "/data", IO_ERROR, 0, usize::MAX);
    sync(second).unwrap();
    sync(dirs.add()).unwrap_err();
}

#[test]
fn flushes_continue_after_the_clock_is_set_back() {
    let fixture = Fixture::with(|config| config.flush.ms = 10_000);
    let log = fixture.open();
    log.put(&["a"]);
    assert!(!log.flush_if_due(NOW_MS + 9_999).unwrap());
    let back = NOW_MS - 3_600_000;
    assert!(log.flush_if_due(back).unwrap());
    log.put(&["b"]);
    assert!(!log.flush_if_due(back + 9_999).unwrap(), "the interval starts again");
    assert!(log.flush_if_due(back + 10_000).unwrap());

    let log = Fixture::new().open();
    log.put(&["a"]);
    assert!(!log.flush_if_due(back).unwrap(), "flush.ms is not set");
}

#[test]
fn a_flush_is_repeated_if_no_sync_failed() {
    let cases = [
        (Call::Open, "leader-epoch-checkpoint", NO_SPACE),
        (Call::Write, "leader-epoch-checkpoint", NO_SPACE),
        (Call::Sync, "leader-epoch-checkpoint", NO_SPACE),
        (Call::Rename, "leader-epoch-checkpoint", NO_SPACE),
        (Call::Open, "0.log", TOO_MANY_FILES),
        (Call::Open, ".index", TOO_MANY_FILES),
    ];
    for (call, path_part, errno) in cases {
        let fixture = Fixture::with(|config| config.segment.index_interval_bytes = 1);
        let log = fixture.open();
        for leader_epoch in 0..3 {
            log.append(batch(&["x"]), &AppendOptions { leader_epoch, ..CLIENT }).unwrap();
        }
        log.roll(NOW_MS).unwrap();
        log.put(&["y"]);
        // The flush opens the files again.
        log.view.read().segments.iter().for_each(|segment| segment.close_files());
        fixture.disk.fail(call, path_part, errno, 0, 1);
        let error = log.flush(i64::MAX).unwrap_err();
        assert!(matches!(error, LogError::Storage { .. }), "{call:?} {path_part}: {error}");
        assert_eq!((log.stopped().is_none(), log.recovery_point()), (true, 0), "{call:?} {path_part}");
        log.put(&["z"]);
        assert_eq!(log.flush(i64::MAX).unwrap(), 5, "{call:?} {path_part}");
        fixture.disk.crash(0);
    }
}

#[test]
fn a_failed_sync_is_never_repeated() {
    for path_part in ["0.log", ".index"] {
        let fixture = Fixture::with(|config| config.segment.index_interval_bytes = 1);
        let log = fixture.open();
        (0..3).for_each(|_| {
            log.put(&["x"]);
        });
        log.roll(NOW_MS).unwrap();
        fixture.disk.fail(Call::Sync, path_part, IO_ERROR, 0, 1);
        assert!(matches!(log.flush(i64::MAX), Err(LogError::Storage { .. })), "{path_part}");
        assert!(matches!(log.flush(i64::MAX), Err(LogError::Offline(_))), "{path_part}");
        assert!(matches!(log.try_put(&["y"]), Err(LogError::Offline(_))), "{path_part}");
        assert_eq!(log.recovery_point(), 0);
    }
}

// Unlike in Kafka: Millrace copies the unflushed segments after a failed sync. Assumption: The file `sync-failed` lasts as long
// as the lost pages. Without it, `posix_fadvise` drops them, which spares pages that are being sent.
#[test]
fn records_of_a_failed_sync_are_written_again_after_a_restart() {
    let syncs: [fn(&Log) -> bool; 3] = [
        |log| log.flush(i64::MAX).is_ok(),
        |log| log.close().is_ok(),
        |log| log.truncate_to(2, NOW_MS).is_ok(),
    ];
    for sync in syncs {
        let mut fixture = Fixture::new();
        let log = fixture.open();
        log.put(&["flushed"]);
        log.flush(i64::MAX).unwrap();
        log.put(&["only cached"]);
        log.put(&["last"]);
        fixture.disk.fail(Call::Sync, "0.log", IO_ERROR, 0, 1);
        assert!(!sync(&log));
        fixture.disk.mark_clean(&log.dir().join("00000000000000000000.log")).unwrap();
        assert!(log.flush(i64::MAX).is_err());

        fixture.params.recovery_point = log.recovery_point();
        fixture.disk.kill();
        fixture.restart();
        let log = fixture.open();
        log.put(&["later"]);
        fixture.params.recovery_point = log.flush(i64::MAX).unwrap();
        let acknowledged = log.values();
        assert_eq!(acknowledged[1], "only cached");
        assert!(!fixture.files().contains(&"sync-failed".to_owned()));

        fixture.disk.crash(0);
        fixture.restart();
        assert_eq!(fixture.open().values(), acknowledged);
    }
}

#[test]
fn records_of_a_failed_sync_do_not_count_as_flushed_without_the_marker() {
    for errno in [NO_SPACE, TOO_MANY_FILES] {
        let mut fixture = Fixture::new();
        let log = fixture.open();
        log.put(&["flushed"]);
        fixture.params.recovery_point = log.flush(i64::MAX).unwrap();
        log.put(&["only cached"]);
        fixture.disk.mark_clean(&log.dir().join("00000000000000000000.log")).unwrap();
        fixture.disk.fail(Call::Sync, "0.log", IO_ERROR, 0, 1);
        fixture.disk.fail(Call::Open, "sync-failed", errno, 0, 1);
        assert!(log.flush(i64::MAX).is_err());
        let all =
            crate::ReadRequest { offset: 0, max_bytes: 1 << 20, upper_bound: i64::MAX, min_one_batch: true };
        assert!(log.read(&all).is_err() && log.read(&all).is_err(), "a consumer gets no zeros");

        fixture.disk.kill();
        fixture.restart();
        let log = fixture.open();
        log.put(&["later"]);
        fixture.params.recovery_point = log.flush(i64::MAX).unwrap();
        assert_eq!(log.values(), ["flushed", "later"]);

        fixture.disk.crash(0);
        fixture.restart();
        assert_eq!(fixture.open().values(), ["flushed", "later"]);
    }
}

#[test]
fn records_of_a_failed_sync_survive_an_interrupted_copy() {
    let values: Vec<_> = (0..8).map(|number| number.to_string().repeat(400_000)).collect();
    for changes in 0.. {
        let mut fixture = Fixture::with(|config| config.segment.bytes = 2_000_000);
        let log = fixture.open();
        for value in &values {
            log.put(&[value]);
        }
        fixture.disk.fail(Call::Sync, "0.log", IO_ERROR, 0, 1);
        assert!(log.flush(i64::MAX).is_err());
        for base_offset in [0, 4] {
            fixture.disk.mark_clean(&log.dir().join(format!("{base_offset:020}.log"))).unwrap();
        }

        // The first start has no space for the copy, and the second one is killed.
        let start = |fixture: &mut Fixture, prepare: &dyn Fn(&SimDisk)| {
            fixture.disk.kill();
            fixture.restart();
            prepare(&fixture.disk);
            Log::open(&fixture.pool, fixture.params.clone())
        };
        assert!(start(&mut fixture, &|disk| disk.fail(Call::Write, ".cleaned", NO_SPACE, 1, 1)).is_err());
        let has_finished = start(&mut fixture, &|disk| disk.halt_after(changes)).is_ok();
        fixture.params.recovery_point = start(&mut fixture, &|_| {}).unwrap().flush(i64::MAX).unwrap();

        fixture.disk.crash(0);
        fixture.restart();
        assert!(fixture.open().values() == values, "killed after {changes} changes");
        if has_finished {
            break;
        }
    }
}

#[test]
fn a_flush_does_not_create_removed_files() {
    let fixture = Fixture::with(|config| config.retention.file_delete_delay_ms = 0);
    let log = fixture.open();
    log.put(&["old"]);
    log.roll(NOW_MS).unwrap();
    log.put(&["new"]);
    log.advance_high_watermark(2);
    // A concurrent flush has this list of segments.
    let segments = log.view.read().segments.clone();
    log.delete_records(1).unwrap();
    assert_eq!(log.apply_retention(NOW_MS).unwrap(), 1);
    assert_eq!(log.remove_deleted_files(NOW_MS).unwrap(), 1);
    segments[0].close_files();
    let gone = segments[0].sync_log().unwrap_err();
    assert!(matches!(gone, LogError::Storage { kind: std::io::ErrorKind::NotFound, .. }), "{gone}");
    assert!(fixture.files().iter().all(|name| !name.contains("deleted")), "{:?}", fixture.files());
}

/// An append opens the index of aborted transactions, adds its entry in memory, and only then creates the file.
#[test]
fn a_first_abort_during_a_flush_is_no_disk_error() {
    let fixture = Fixture::new();
    let log = fixture.open();
    log.put(&["a"]);
    let segment = std::sync::Arc::clone(&log.view.read().segments[0]);
    assert_eq!(segment.ensure_txn_index().count().unwrap(), 0);
    let aborted =
        AbortedTransaction { producer_id: 1, first_offset: 0, last_offset: 1, last_stable_offset: 2 };
    fixture.disk.on_open(".txnindex", move || segment.ensure_txn_index().push(aborted).unwrap());
    assert_eq!(log.flush(1).unwrap(), 1);

    log.put(&["b"]);
    assert_eq!(log.flush(2).unwrap(), 2);
    assert!(
        fixture.files().iter().any(|name| name.ends_with(".txnindex")),
        "the next flush writes the entry"
    );
}
