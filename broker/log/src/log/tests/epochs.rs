//! Damaged leader epochs of a replicated log: in its batches, and in the files that list them.

use std::path::PathBuf;
use std::sync::Arc;

use super::damage::{catch_up, contents, flip, repair, scan};
use crate::disk::{Disk, read_file, write_file};
use crate::tests::*;
use crate::{AppendOptions, Log, OpenLog};

const CHECKPOINT: &str = "leader-epoch-checkpoint";
const COPY: &str = "leader-epoch-copy";
/// The epoch of each batch. Three batches fill a segment.
const EPOCHS: [i32; 11] = [0, 0, 1, 1, 2, 3, 3, 3, 4, 4, 6];

fn open(fixture: &Fixture) -> Arc<Log> {
    Arc::new(Log::open_replica(&fixture.pool, fixture.params.clone(), Some(7)).unwrap())
}

fn append(log: &Log, leader_epoch: i32) -> bool {
    log.append(batch(&["x"]), &AppendOptions { leader_epoch, ..CLIENT }).is_ok()
}

fn replica(epochs: &[i32]) -> (Fixture, Arc<Log>) {
    let fixture = Fixture::with(|config| config.segment.bytes = 3 * batch(&["x"]).len() as u32);
    let log = open(&fixture);
    assert!(epochs.iter().all(|epoch| append(&log, *epoch)));
    log.advance_high_watermark(i64::MAX);
    (fixture, log)
}

fn end(fixture: &mut Fixture, log: &Log, clean: bool) {
    if clean {
        log.close().unwrap();
    }
    fixture.params = OpenLog {
        clean,
        recovery_point: log.recovery_point(),
        high_watermark: log.high_watermark(),
        ..fixture.params.clone()
    };
    fixture.disk.kill();
    fixture.restart();
}

fn path(fixture: &Fixture, name: &str) -> PathBuf {
    fixture.params.dir.join(name)
}

fn epochs_of(log: &Log) -> Vec<i32> {
    (0..log.end_offset()).map(|offset| log.epoch_at(offset)).collect()
}

#[test]
fn a_wrong_epoch_in_any_batch_wins_no_election_and_is_repaired() {
    for count in 1..=EPOCHS.len() {
        let (intact, source) = replica(&EPOCHS[..count]);
        for (offset, bit, clean) in (0..count * 6).map(|n| (n / 6, (n % 3) as u8, n % 6 < 3)) {
            let what = format!("bit {bit} of batch {offset} of {count}, clean: {clean}");
            let (mut fixture, log) = replica(&EPOCHS[..count]);
            end(&mut fixture, &log, clean);
            flip(&fixture, offset / 3, offset % 3 * batch(&["x"]).len() + 15, bit);
            let log = open(&fixture);
            assert!(EPOCHS.starts_with(&epochs_of(&log)), "{what}: {:?}", epochs_of(&log));
            scan(&log);
            repair(&log, &source).unwrap();
            catch_up(&log, &source);
            assert!(contents(&fixture) == contents(&intact), "{what}");
        }
    }
}

#[test]
fn a_log_that_is_truncated_on_a_full_disk_continues_when_there_is_space() {
    for (offset, appended, clean) in (0..EPOCHS.len() * 6).map(|n| (n / 6, n % 3, n % 6 < 3)) {
        let (mut fixture, log) = replica(&EPOCHS);
        log.flush(i64::MAX).unwrap();
        fixture.disk.set_capacity(0);
        log.truncate_to(offset as i64, NOW_MS).unwrap();
        fixture.disk.clear_faults();

        let mut expected = EPOCHS[..offset].to_vec();
        // The new leader may continue the last epoch beyond the start of a removed one.
        expected.extend(&[expected.last().copied().unwrap_or(0), 7][..appended]);
        assert!(expected[offset..].iter().all(|epoch| append(&log, *epoch)));
        end(&mut fixture, &log, clean);
        let log = open(&fixture);
        scan(&log);
        assert_eq!((epochs_of(&log), log.needs_repair()), (expected, false), "at {offset}, clean: {clean}");
    }
}

#[test]
fn a_flipped_bit_in_a_file_of_epochs_changes_no_epoch() {
    for (name, clean) in [(CHECKPOINT, true), (CHECKPOINT, false), (COPY, true), (COPY, false)] {
        for bit in 0.. {
            let (mut fixture, log) = replica(&EPOCHS);
            log.flush(i64::MAX).unwrap();
            end(&mut fixture, &log, clean);
            let mut bytes = read_file(&fixture.disk, &path(&fixture, name)).unwrap();
            let Some(byte) = bytes.get_mut(bit / 8) else { break };
            *byte ^= 1 << (bit % 8);
            write_file(&fixture.disk, &path(&fixture, name), &bytes, true).unwrap();
            let log = open(&fixture);
            scan(&log);
            assert_eq!(
                (epochs_of(&log), log.needs_repair()),
                (EPOCHS.to_vec(), false),
                "bit {bit} of {name}"
            );
        }
    }
}

/// Kafka and earlier versions write only the checkpoint.
#[test]
fn a_missing_or_outdated_copy_of_the_epochs_removes_no_batch() {
    for is_missing in [true, false] {
        let (mut fixture, log) = replica(&EPOCHS[..10]);
        let old = read_file(&fixture.disk, &path(&fixture, COPY)).unwrap();
        assert!(append(&log, EPOCHS[10]));
        log.flush(i64::MAX).unwrap();
        end(&mut fixture, &log, false);
        fixture.disk.remove_file(&path(&fixture, COPY)).unwrap();
        if !is_missing {
            write_file(&fixture.disk, &path(&fixture, COPY), &old, true).unwrap();
        }
        assert_eq!(epochs_of(&open(&fixture)), EPOCHS);
    }
}

/// Kafka or an earlier version has replaced the records of the last epoch in the copy.
#[test]
fn an_outdated_copy_of_the_epochs_adds_no_epoch() {
    let (mut fixture, log) = replica(&[0, 0, 5]);
    let old = read_file(&fixture.disk, &path(&fixture, COPY)).unwrap();
    log.truncate_to(2, NOW_MS).unwrap();
    assert!(append(&log, 0) && append(&log, 0));
    end(&mut fixture, &log, true);
    write_file(&fixture.disk, &path(&fixture, COPY), &old, true).unwrap();
    assert_eq!(epochs_of(&open(&fixture)), [0; 4]);
}

/// After a power failure, batches can be newer than both files.
#[test]
fn several_batches_outweigh_the_copy_of_the_epochs() {
    for known in 1..9 {
        let (mut fixture, log) = replica(&EPOCHS[..known]);
        let old = read_file(&fixture.disk, &path(&fixture, COPY)).unwrap();
        assert!(EPOCHS[known..10].iter().all(|epoch| append(&log, *epoch)));
        end(&mut fixture, &log, false);
        write_file(&fixture.disk, &path(&fixture, COPY), &old, true).unwrap();
        assert_eq!(epochs_of(&open(&fixture)), EPOCHS[..10], "{known}");
    }
}

// Unlike in Kafka: Millrace treats a single batch as damaged if its leader epoch contradicts `leader-epoch-copy`. Assumption: The
// copy is outdated only after a power failure, and only for records that were not flushed. See also `copy_of_the_epochs`.
#[test]
fn a_crash_between_any_two_writes_keeps_acknowledged_batches_and_their_epochs() {
    for (changes, seed) in (0..).flat_map(|changes| (0..8).map(move |seed| (changes, seed))) {
        let has_power = seed == 0;
        let (mut fixture, log) = replica(&[0, 0, 5, 5]);
        log.flush(i64::MAX).unwrap();
        fixture.disk.halt_after(changes);
        let is_truncated = log.truncate_to(2, NOW_MS).is_ok();
        let epochs = [0, 0, 0, 1, 2, 2, 3];
        let store = |epoch: &&i32| append(&log, **epoch) && (has_power || log.flush(i64::MAX).is_ok());
        let stored = 2 + epochs[2..].iter().take_while(store).count();
        if !has_power {
            fixture.disk.crash(seed);
        }
        end(&mut fixture, &log, false);
        let log = open(&fixture);
        scan(&log);
        let (found, what) = (epochs_of(&log), format!("{changes} changes, seed {seed}"));
        assert!(found.len() >= stored && !log.needs_repair(), "{what}: {found:?}");
        assert!(!is_truncated || epochs.starts_with(&found), "{what}: {found:?}");
        if stored == epochs.len() && seed == 7 {
            break;
        }
    }
}

/// Otherwise the next scan would take the new batch for a damaged one.
#[test]
fn a_repair_corrects_epochs_that_were_rebuilt_without_the_batch() {
    let (_, source) = replica(&EPOCHS);
    for offset in 0..EPOCHS.len() - 1 {
        let (mut fixture, log) = replica(&EPOCHS);
        end(&mut fixture, &log, true);
        flip(&fixture, offset / 3, offset % 3 * batch(&["x"]).len() + 30, 0);
        for name in [CHECKPOINT, COPY] {
            fixture.disk.remove_all(&path(&fixture, name));
        }
        let log = open(&fixture);
        scan(&log);
        repair(&log, &source).unwrap();
        scan(&log);
        assert_eq!((epochs_of(&log), log.needs_repair()), (EPOCHS.to_vec(), false), "{offset}");
    }
}

/// Recovery reads the epochs of deleted records too, and the first epoch is evidence of the start offset.
#[test]
fn deleted_records_do_not_return_after_two_crashes() {
    let mut fixture = Fixture::new();
    let log = fixture.open();
    for value in ["a", "b", "c"] {
        log.put(&[value]);
    }
    log.advance_high_watermark(i64::MAX);
    fixture.params.log_start_offset = log.delete_records(2).unwrap();
    for _ in 0..2 {
        fixture.disk.kill();
        fixture.restart();
        assert_eq!(fixture.open().values(), ["c"]);
    }
}

/// Version 6758108 writes no checksums, and its recovery saves the epochs from the start of a segment on.
#[test]
fn deleted_records_do_not_return_after_a_recovery_by_an_earlier_version() {
    for (epoch_start, has_first_segment) in [(0, true), (3, true), (0, false), (3, false)] {
        let mut fixture = Fixture::with(|config| config.segment.bytes = 3 * batch(&["x"]).len() as u32);
        let log = fixture.open();
        for value in ["a", "b", "c", "d", "e", "f"] {
            log.put(&[value]);
        }
        log.advance_high_watermark(i64::MAX);
        fixture.params.log_start_offset = log.delete_records(5).unwrap();
        if !has_first_segment {
            assert_eq!(log.apply_retention(NOW_MS).unwrap(), 1);
        }
        end(&mut fixture, &log, false);
        fixture.disk.remove_all(&path(&fixture, "checksums"));
        let epochs = format!("0\n1\n0 {epoch_start}\n");
        write_file(&fixture.disk, &path(&fixture, CHECKPOINT), epochs.as_bytes(), true).unwrap();
        assert_eq!(fixture.open().values(), ["f"], "{epoch_start}, {has_first_segment}");
    }
}
