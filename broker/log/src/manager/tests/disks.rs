//! Failed writes of closed files, and unreadable sectors at a start.

use super::*;

const EIO: i32 = 5;

// Unlike in Kafka: Millrace closes files beyond `log.max.open.files`, and first syncs those that were written. Assumption: Linux
// reports a failed write while the file is open. The request that needs another file waits for the sync, so allow three files for
// each segment in use. See also `synced_before_they_are_closed`.
/// Linux reports a failed write to the next sync only while the file is open or cached.
#[test]
fn a_failed_write_is_noticed_although_its_file_is_closed() {
    let fixture = Fixture::new(&["/a"]);
    let logs = fixture.open();
    let log = logs.make(&part("t", 0));
    put(&log);
    fixture.disk.fail(Call::Sync, "t-0/00000000000000000000.log", EIO, 0, 1);
    (0..200).for_each(|index| put(&logs.make(&part("other", index))));
    fixture.disk.clear_faults();
    logs.maintenance(NOW_MS + 1000, Some(NOW_MS + 1000));
    assert!(log.stopped().is_some());
    assert!(log.flush(i64::MAX).is_err());
    assert!(fixture.names("/a/t-0").contains(&"sync-failed".to_owned()));
    assert!(logs.pool().open_count() <= 64);
}

#[test]
fn a_replica_with_an_unreadable_sector_is_opened_for_a_repair() {
    let fixture = Fixture::new(&["/a"]);
    let open = |logs: &LogManager, leader_epoch| {
        let (partition, config, dir) = (part("t", 0), Arc::default(), LogDir::Unassigned);
        let spec = LogSpec { partition, topic_id: TOPIC, config, dir };
        logs.open_replicas(&[(spec, Replication { leader_epoch, is_dispensable: false })], NOW_MS).remove(0)
    };
    let logs = fixture.open();
    let log = open(&logs, Some(0)).unwrap();
    (0..20).for_each(|_| _ = log.put(&[&"x".repeat(1000)]));
    log.advance_high_watermark(20);
    logs.maintenance(NOW_MS + 10_000, Some(NOW_MS + 10_000));
    let values = log.values();
    fixture.disk.kill();
    fixture.disk.make_unreadable(Path::new("/a/t-0/00000000000000000000.log"), 9000..9512).unwrap();

    let logs = fixture.open();
    assert!(open(&logs, None).unwrap_err().is_storage(), "nothing can repair the only replica");
    let log = open(&logs, Some(0)).unwrap();
    log.check_failed_reads().unwrap();
    assert_eq!((log.damaged_offsets().pop(), log.end_offset()), (Some(7..12), 20));
    assert_eq!(log.repair_damage(7, NOW_MS).unwrap().remaining(), 7..12);

    // The error was temporary, and no other replica has the records.
    fixture.disk.clear_faults();
    log.repair_damage(7, NOW_MS).unwrap().finish().unwrap();
    assert!(!log.needs_repair());
    assert_eq!(log.values(), values);
}
