//! Moves logs between data directories.

use super::*;
use crate::tests::value_of;

const STEP_BYTES: u64 = 300;

fn settings() -> Arc<LogConfig> {
    let mut config = LogConfig::default();
    config.segment.bytes = 500;
    config.segment.index_interval_bytes = 100;
    Arc::new(config)
}

fn t() -> TopicPartition {
    part("t", 0)
}

/// Opens the log, which the metadata has in the first directory.
fn open_log(logs: &LogManager) -> Result<Arc<Log>, LogError> {
    let dir = logs.dir_id(Path::new("/a")).map_or(LogDir::Id(Uuid([9; 16])), LogDir::Id);
    let spec = LogSpec { partition: t(), topic_id: TOPIC, config: settings(), dir };
    logs.open_replica(&spec, Replication::default(), NOW_MS)
}

fn append(log: &Log) -> Result<(), LogError> {
    let n = i32::try_from(log.end_offset()).unwrap();
    log.append(producer_batch(1, n, &[&format!("value {n}")]), &CLIENT).map(drop)
}

/// A log in `/a` with 30 flushed records, which starts at offset 2 and is asked to move to `/b`.
fn moving() -> (Fixture, LogManager, Arc<Log>) {
    let fixture = Fixture::new(&["/a", "/b"]);
    let logs = fixture.open();
    let log = open_log(&logs).unwrap();
    (0..30).for_each(|_| append(&log).unwrap());
    log.flush(i64::MAX).unwrap();
    log.advance_high_watermark(30);
    log.delete_records(2).unwrap();
    logs.maintenance(NOW_MS + 60_000, Some(NOW_MS + 60_000));
    logs.move_log(&t(), Path::new("/b")).unwrap();
    (fixture, logs, log)
}

fn step(logs: &LogManager) -> MoveStep {
    logs.continue_moves(STEP_BYTES, |_, _| true, NOW_MS)
}

/// Continues until no log moves, and deletes what is left.
fn finish(logs: &LogManager) {
    assert!((0..100).any(|_| step(logs) == MoveStep::Idle), "the move does not end");
    logs.confirm_move(&t(), NOW_MS);
    logs.maintenance(NOW_MS, Some(NOW_MS));
}

fn assert_complete(log: &Log, what: &str) {
    let values: Vec<_> = log.records_from(log.start_offset(), 1 << 20).iter().map(value_of).collect();
    let expected: Vec<_> = (log.start_offset()..log.end_offset()).map(|n| format!("value {n}")).collect();
    assert_eq!(values, expected, "{what}");
}

/// The directories of the partition, without their unique numbers.
fn places(fixture: &Fixture) -> Vec<String> {
    let of_dir = |dir: &'static str| {
        let names = fixture.names(dir).into_iter().filter(|name| name.starts_with("t-0"));
        names.map(move |name| format!("{dir}/t-0{}", name.get(36..).unwrap_or_default()))
    };
    of_dir("/a").chain(of_dir("/b")).collect()
}

#[test]
fn a_log_moves_while_records_are_appended() {
    let (fixture, logs, log) = moving();
    assert_eq!(step(&logs), MoveStep::Copied(STEP_BYTES));
    let progress = LogMove { partition: t(), target: "/b".into(), copied_bytes: STEP_BYTES, offset_lag: 28 };
    assert_eq!(logs.moves(), [progress]);
    while step(&logs) != MoveStep::Moved(t()) {
        append(&log).unwrap();
    }
    assert_eq!(log.dir(), Path::new("/b/t-0"));
    assert_eq!(places(&fixture), ["/a/t-0-moved", "/b/t-0"]);
    finish(&logs);
    assert_eq!((places(&fixture), logs.moves()), (vec!["/b/t-0".to_owned()], Vec::new()));
    (0..20).for_each(|_| append(&log).unwrap());
    assert_complete(&log, "after the move");

    let end = log.end_offset();
    logs.close(-1).unwrap();
    drop((logs, log));
    let logs = fixture.open();
    let log = open_log(&logs).unwrap();
    assert_eq!((log.start_offset(), log.high_watermark(), log.end_offset()), (2, 30, end));
    assert_complete(&log, "after a restart");
}

#[test]
fn the_copy_follows_truncation_and_retention() {
    let (fixture, logs, log) = moving();
    (0..6).for_each(|_| assert_eq!(step(&logs), MoveStep::Copied(STEP_BYTES)));
    log.truncate_to(15, NOW_MS).unwrap();
    for _ in 0..15 {
        log.append(batch(&["replacement"]), &CLIENT).unwrap();
    }
    (0..3).for_each(|_| assert_eq!(step(&logs), MoveStep::Copied(STEP_BYTES)));
    log.delete_records(14).unwrap();
    assert!(log.apply_retention(NOW_MS).unwrap() > 0);
    let (values, segments) = (log.values(), log.segment_count());
    finish(&logs);
    assert_eq!((log.dir(), log.values()), (Path::new("/b/t-0"), values));
    assert_eq!(fixture.names("/b/t-0").iter().filter(|name| name.contains(".log")).count(), segments);
}

/// The size of the batches in the copy.
fn future_bytes(fixture: &Fixture) -> u64 {
    let name = fixture.names("/b").into_iter().find(|name| name.ends_with("-future")).unwrap();
    let dir = format!("/b/{name}");
    let files = fixture.names(&dir).into_iter().filter(|name| name.contains(".log"));
    files.map(|name| fixture.disk.stat(&Path::new(&dir).join(name)).unwrap().len).sum()
}

#[test]
fn retention_frees_the_space_of_the_copy() {
    let (fixture, logs, log) = moving();
    (0..6).for_each(|_| assert_eq!(step(&logs), MoveStep::Copied(STEP_BYTES)));
    log.delete_records(14).unwrap();
    assert!(log.apply_retention(NOW_MS).unwrap() > 0);
    assert_eq!(step(&logs), MoveStep::Copied(STEP_BYTES));
    assert_eq!(future_bytes(&fixture), logs.moves()[0].copied_bytes);
}

#[test]
fn a_move_that_starts_again_needs_space_for_one_copy_only() {
    let (fixture, logs, log) = moving();
    (0..6).for_each(|_| assert_eq!(step(&logs), MoveStep::Copied(STEP_BYTES)));
    logs.close(-1).unwrap();
    drop((logs, log));
    let logs = fixture.open();
    let log = open_log(&logs).unwrap();
    let has_space = |_: &Path, bytes: u64| future_bytes(&fixture) + bytes <= log.size_bytes();
    assert!((0..100).any(|_| logs.continue_moves(STEP_BYTES, has_space, NOW_MS) == MoveStep::Moved(t())));
    assert_complete(&log, "after the move");
}

#[test]
fn a_crash_at_any_point_loses_no_flushed_record() {
    for (changes, power) in (0..).flat_map(|changes| [(changes, true), (changes, false)]) {
        let what = format!("after {changes} changes, power failure: {power}");
        let (fixture, logs, log) = moving();
        fixture.disk.halt_after(changes);
        let mut flushed = 30;
        for _ in 0..16 {
            if step(&logs) == MoveStep::Idle {
                logs.confirm_move(&t(), NOW_MS);
            }
            flushed = append(&log).and_then(|()| log.flush(i64::MAX)).unwrap_or(flushed);
        }
        if !fixture.disk.is_halted() {
            assert_eq!(log.dir(), Path::new("/b/t-0"));
            return;
        }
        drop((logs, log));
        if power {
            fixture.disk.crash(changes as u64)
        } else {
            fixture.disk.kill()
        }
        let logs = fixture.open();
        let log = open_log(&logs).unwrap();
        let had_started = places(&fixture).iter().any(|place| place.starts_with("/b"));
        finish(&logs);
        assert!(log.start_offset() == 2 && log.end_offset() >= flushed, "{what}");
        assert_eq!(places(&fixture), [if had_started { "/b/t-0" } else { "/a/t-0" }], "{what}");
        let n = i32::try_from(flushed - 1).unwrap();
        let retry = log.append(producer_batch(1, n, &[&format!("value {n}")]), &CLIENT);
        assert!(retry.unwrap().duplicate, "{what}");
        assert_complete(&log, &what);
    }
}

#[test]
fn a_moved_log_is_not_created_again_while_its_new_directory_is_offline() {
    let (fixture, logs, log) = moving();
    while step(&logs) != MoveStep::Moved(t()) {}
    drop((logs, log));
    fixture.disk.kill();
    fixture.disk.fail(Call::Open, "/b/meta.properties", 5, 0, usize::MAX);
    let error = open_log(&fixture.open()).unwrap_err().to_string();
    assert!(error.contains("t-0 has moved to a data directory that is offline"), "{error}");
    fixture.disk.clear_faults();
    assert_eq!(open_log(&fixture.open()).unwrap().end_offset(), 30);
}

/// KAFKA-16082.
#[test]
fn a_copy_is_kept_if_the_directory_of_its_log_is_removed() {
    let (mut fixture, logs, log) = moving();
    step(&logs);
    drop((logs, log));
    fixture.disk.kill();
    fixture.config.dirs.remove(0);
    let logs = fixture.open();
    assert!(matches!(open_log(&logs), Err(LogError::Offline(_))));
    finish(&logs);
    assert_eq!(places(&fixture), ["/a/t-0", "/b/t-0-stray"]);
}

/// The log has moved, the metadata still names `/a`, and `/b` is no longer in `log.dirs`.
fn without_target() -> Fixture {
    let (mut fixture, logs, log) = moving();
    while step(&logs) != MoveStep::Moved(t()) {}
    drop((logs, log));
    fixture.disk.kill();
    fixture.config.dirs.truncate(1);
    fixture
}

#[test]
fn a_moved_log_stays_offline_if_its_new_directory_is_removed() {
    let fixture = without_target();
    for _ in 0..2 {
        let logs = fixture.open();
        let error = open_log(&logs).unwrap_err().to_string();
        assert!(
            error.contains("t-0 has moved to a data directory that this broker no longer has"),
            "{error}"
        );
        finish(&logs);
    }
    let name = fixture.names("/a").into_iter().find(|name| name.ends_with("-moved")).unwrap();
    fixture.disk.rename(&Path::new("/a").join(name), Path::new("/a/t-0")).unwrap();
    let logs = fixture.open();
    let log = open_log(&logs).unwrap();
    assert_eq!(log.end_offset(), 30);
    assert_complete(&log, "the records from before the move");
}

#[test]
fn a_missing_moved_log_is_created_again_for_a_follower_or_a_new_topic() {
    for (topic_id, is_dispensable) in [(TOPIC, true), (Uuid([8; 16]), false)] {
        let fixture = without_target();
        let logs = fixture.open();
        let spec = LogSpec { partition: t(), topic_id, config: settings(), dir: LogDir::Unassigned };
        let replication = Replication { leader_epoch: Some(0), is_dispensable };
        let log = logs.open_replicas(&[(spec, replication)], NOW_MS).remove(0).unwrap();
        assert_eq!(log.end_offset(), 0);
        assert_eq!(places(&fixture), ["/a/t-0", "/a/t-0-stray", "/b/t-0"]);
    }
}

#[test]
fn an_error_between_the_renames_stops_the_log_until_a_restart() {
    let (fixture, logs, log) = moving();
    fixture.disk.fail(Call::Rename, "-future", 5, 0, 1);
    finish(&logs);
    assert!(matches!(append(&log), Err(LogError::Offline(_))));
    assert_complete(&log, "readers continue");
    assert!(logs.close(-1).is_err());
    drop((logs, log));
    let logs = fixture.open();
    let log = open_log(&logs).unwrap();
    assert_eq!((log.dir(), log.end_offset()), (Path::new("/b/t-0"), 30));
}

#[test]
fn a_move_that_ends_early_leaves_no_copy() {
    type End = fn(&Fixture, &LogManager);
    let ends: [End; 3] = [
        |_, logs| logs.move_log(&t(), Path::new("/a")).unwrap(),
        |fixture, _| fixture.disk.fail(Call::Write, "-future", 5, 0, 1),
        |_, logs| assert_eq!(logs.continue_moves(STEP_BYTES, |_, _| false, NOW_MS), MoveStep::Idle),
    ];
    for end in ends {
        let (fixture, logs, log) = moving();
        step(&logs);
        end(&fixture, &logs);
        step(&logs);
        finish(&logs);
        assert_eq!((places(&fixture), logs.has_moves()), (vec!["/a/t-0".to_owned()], false));
        append(&log).unwrap();
        assert_complete(&log, "the log stays");
    }
}

/// KAFKA-15082, KAFKA-19458.
#[test]
fn compaction_pauses_only_while_a_log_moves() {
    let logs = Fixture::new(&["/a", "/b"]).open();
    let mut config = LogConfig::clone(&settings());
    config.retention.policy.compact = true;
    let log = logs.create(&t(), TOPIC, Arc::new(config), NOW_MS).unwrap();
    for target in ["/a", "/b"] {
        (0..60).for_each(|_| put_keyed(&log));
        log.advance_high_watermark(log.end_offset());
        logs.move_log(&t(), Path::new("/b")).unwrap();
        step(&logs);
        assert!(!logs.compact_dirtiest_log(NOW_MS));
        logs.move_log(&t(), Path::new(target)).unwrap();
        finish(&logs);
        assert!(logs.compact_dirtiest_log(NOW_MS) && log.dir().starts_with(target), "{target}");
    }
}

#[test]
fn deleting_a_log_deletes_its_copy() {
    let (fixture, logs, _) = moving();
    step(&logs);
    logs.delete(&t(), NOW_MS).unwrap();
    finish(&logs);
    assert_eq!(places(&fixture), ["/a/t-0-delete"]);
}

#[test]
fn a_new_log_is_created_in_its_target() {
    let logs = Fixture::new(&["/a", "/b"]).open();
    logs.move_log(&t(), Path::new("/b/")).unwrap();
    assert_eq!(logs.make(&t()).dir(), Path::new("/b/t-0"));
    assert_eq!(logs.move_log(&t(), Path::new("/c")), Err(MoveError::UnknownDir));
    // KAFKA-4893.
    assert_eq!(logs.move_log(&part(&"t".repeat(249), 0), Path::new("/b")), Err(MoveError::InvalidName));
}
