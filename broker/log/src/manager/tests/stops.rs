//! Runs a script with all operations that change a data directory, and crashes it after each change of the disk.

use super::*;
use crate::tests::value_of;

/// What was acknowledged before the crash.
#[derive(Default)]
struct Acknowledged {
    /// Number of records written to the first partition.
    written: i64,
    /// Number of flushed records.
    flushed: i64,
    /// Start offset after a deletion.
    start: i64,
    /// The second partition was deleted and created again.
    replaced: bool,
}

const OLD: Uuid = Uuid([1; 16]);
const NEW: Uuid = Uuid([2; 16]);

fn settings() -> Arc<LogConfig> {
    let mut config = LogConfig::default();
    config.segment.bytes = 500;
    config.segment.index_interval_bytes = 100;
    config.retention.file_delete_delay_ms = 0;
    Arc::new(config)
}

/// Runs up to the first error.
fn script(logs: &LogManager, acknowledged: &mut Acknowledged) -> Result<(), LogError> {
    let stays = logs.create(&part("stays", 0), TOPIC, settings(), NOW_MS)?;
    let other = logs.create(&part("other", 0), OLD, settings(), NOW_MS)?;
    for n in 0..24 {
        let value = format!("value {n}");
        stays.append(producer_batch(1, n, &[&value]), &CLIENT)?;
        acknowledged.written += 1;
        other.append(batch(&["old", "older"]), &CLIENT)?;
        match n {
            5 | 17 => {
                stays.flush(i64::MAX)?;
                acknowledged.flushed = acknowledged.written;
            }
            8 => logs.maintenance(NOW_MS + 60_000, Some(NOW_MS + 60_000)),
            10 => {
                stays.advance_high_watermark(stays.end_offset());
                acknowledged.start = stays.delete_records(4)?;
                logs.maintenance(NOW_MS + 400_000, Some(NOW_MS + 400_000));
            }
            14 => {
                logs.delete(&part("other", 0), NOW_MS)?;
                let new = logs.create(&part("other", 0), NEW, settings(), NOW_MS)?;
                acknowledged.replaced = true;
                new.append(batch(&["new"]), &CLIENT)?;
                logs.maintenance(NOW_MS + 500_000, Some(NOW_MS + 500_000));
                return finish(logs, &stays, acknowledged);
            }
            _ => {}
        }
    }
    Ok(())
}

fn finish(logs: &LogManager, stays: &Log, acknowledged: &mut Acknowledged) -> Result<(), LogError> {
    for n in 15..30 {
        stays.append(producer_batch(1, n, &[&format!("value {n}")]), &CLIENT)?;
        acknowledged.written += 1;
    }
    logs.close(-1)?;
    acknowledged.flushed = acknowledged.written;
    Ok(())
}

/// Checks the directory after a restart. After a `power` failure, records that were not flushed may be missing.
fn check(fixture: &Fixture, acknowledged: &Acknowledged, power: bool, what: &str) {
    let logs = fixture.open();
    let stays = logs.create(&part("stays", 0), TOPIC, settings(), NOW_MS).unwrap();
    let end = stays.end_offset();
    let least = if power { acknowledged.flushed } else { acknowledged.written };
    // The last record may have been written without an acknowledgement.
    assert!((least..=acknowledged.written + 1).contains(&end), "{what}: end {end}, promised {least}");
    assert!(stays.start_offset() <= acknowledged.start.max(0) + 1, "{what}: start {}", stays.start_offset());
    let records = stays.records_from(stays.start_offset(), 300);
    let expected: Vec<String> = (stays.start_offset()..end).map(|n| format!("value {n}")).collect();
    assert_eq!(records.iter().map(value_of).collect::<Vec<_>>(), expected, "{what}");
    assert_eq!(
        stays.append(producer_batch(1, end as i32, &["next"]), &CLIENT).unwrap().base_offset,
        end,
        "{what}"
    );
    let id = if acknowledged.replaced { NEW } else { OLD };
    let other = logs.create(&part("other", 0), id, settings(), NOW_MS).unwrap();
    if acknowledged.replaced {
        let values = other.values();
        assert!(values.len() <= 1 && values.iter().all(|value| value == "new"), "{what}: {values:?}");
    }
    logs.rename_stray_logs(|_| false);
    logs.maintenance(NOW_MS + 1_000_000, Some(NOW_MS + 1_000_000));
    logs.close(-1).unwrap();
    drop((stays, other, logs));
    let logs = fixture.open();
    assert_eq!(
        logs.create(&part("stays", 0), TOPIC, settings(), NOW_MS).unwrap().end_offset(),
        end + 1,
        "{what}"
    );
}

/// Runs the script on a machine that stops after `changes` changes. Returns `None` if there were fewer.
fn stopped_after(changes: usize) -> Option<(Fixture, Acknowledged)> {
    let fixture = Fixture::new(&["/a"]);
    drop(fixture.open());
    fixture.disk.halt_after(changes);
    let mut acknowledged = Acknowledged::default();
    if let Ok(logs) = fixture.try_open() {
        let _ = script(&logs, &mut acknowledged);
    }
    fixture.disk.is_halted().then_some((fixture, acknowledged))
}

#[test]
fn a_crash_at_any_time_loses_no_acknowledged_changes() {
    let mut changes = 0;
    while let Some((fixture, acknowledged)) = stopped_after(changes) {
        fixture.disk.kill();
        check(&fixture, &acknowledged, false, &format!("killed after {changes} changes"));
        for seed in 0..3 {
            let (fixture, acknowledged) = stopped_after(changes).unwrap();
            fixture.disk.crash(seed);
            check(
                &fixture,
                &acknowledged,
                true,
                &format!("power failed after {changes} changes, seed {seed}"),
            );
        }
        changes += 1;
    }
    assert!(changes > 150, "{changes} moments");
}
