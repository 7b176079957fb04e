//! The journal, and power failures at each of its calls of the disk.

use std::collections::BTreeMap;

use super::*;
use crate::disk::read_file;
use crate::tests::value_of;
use crate::{AppendOptions, Route};

const IO_ERROR: i32 = 5;
const NO_SPACE: i32 = 28;
const LEADER_EPOCH: i32 = 1000;
/// Longer than a file of the journal receives rounds.
const LATER_MS: i64 = 30_000;

fn settings(flush_messages: i64) -> Arc<LogConfig> {
    let mut config = LogConfig::default();
    config.flush.messages = flush_messages;
    config.retention.policy.compact = true;
    Arc::new(config)
}

/// A busy broker that flushes as its flusher would.
struct Broker {
    logs: LogManager,
    steady_ms: i64,
}

impl Broker {
    fn start(fixture: &Fixture) -> Result<Self, LogError> {
        Ok(Self { logs: fixture.try_open()?, steady_ms: 0 })
    }

    fn log(&self, index: i32) -> Result<Arc<Log>, LogError> {
        let spec = LogSpec {
            partition: part("t", index),
            topic_id: TOPIC,
            config: settings(1),
            dir: LogDir::Unassigned,
        };
        let replication = Replication { leader_epoch: Some(LEADER_EPOCH), is_dispensable: false };
        self.logs.open_replica(&spec, replication, NOW_MS)
    }

    fn journal(&self, log: &Log) -> &Arc<Journal> {
        self.logs.directories[self.logs.directory_of(log).unwrap()].journal()
    }

    /// Makes all records of the logs durable.
    fn flush(&self, logs: &[Arc<Log>]) -> Result<(), LogError> {
        for journal in self.logs.journals() {
            let mut round = Vec::new();
            for log in logs.iter().filter(|log| Arc::ptr_eq(self.journal(log), journal)) {
                match (0..10).map(|_| journal.route(log, self.steady_ms)).last().unwrap() {
                    Route::Direct => log.flush(i64::MAX).map(drop)?,
                    Route::Join => log.join_journal().map(|()| round.push(log))?,
                    Route::Round => round.push(log),
                }
            }
            let results = journal.write_round(round.iter().copied(), self.steady_ms);
            for (log, _) in round.iter().zip(results).filter(|(_, is_durable)| !is_durable) {
                log.flush(i64::MAX)?;
            }
        }
        logs.iter().for_each(|log| assert_eq!(log.durable_offset(), log.end_offset()));
        Ok(())
    }

    /// Appends a record to each log, and acknowledges them.
    fn send(&self, logs: &[Arc<Log>], value: &str) {
        logs.iter().for_each(|log| append(log, value, 0).unwrap());
        self.flush(logs).unwrap();
    }

    /// Lets the checkpoints run, with at most this many steps.
    fn checkpoint(&mut self, steps: usize) {
        self.steady_ms += LATER_MS;
        for journal in self.logs.journals() {
            (0..steps).map_while(|_| journal.checkpoint(self.steady_ms)).for_each(drop);
        }
    }
}

/// The value is also the key, so compaction removes nothing.
fn append(log: &Log, value: &str, leader_epoch: i32) -> Result<(), LogError> {
    let key = value.get(..20).unwrap_or(value);
    log.append(keyed_batch(NOW_MS, &[(key, Some(value))]), &AppendOptions { leader_epoch, ..CLIENT })
        .map(drop)
}

fn journal_files(fixture: &Fixture) -> Vec<PathBuf> {
    let names = fixture.names("/a").into_iter().filter(|name| name.starts_with("millrace-journal-"));
    names.map(|name| Path::new("/a").join(name)).collect()
}

/// Two logs whose records "a", "b" and "c" are durable only in the journal.
fn journaled() -> (Fixture, Broker, [Arc<Log>; 2]) {
    let fixture = Fixture::new(&["/a"]);
    let broker = Broker::start(&fixture).unwrap();
    let logs = [0, 1].map(|index| broker.log(index).unwrap());
    ["a", "b", "c"].iter().for_each(|value| broker.send(&logs, value));
    assert_eq!(logs.each_ref().map(|log| (log.recovery_point(), log.durable_offset())), [(0, 3); 2]);
    (fixture, broker, logs)
}

/// A power failure before the kernel has written any page of the segments.
fn lose_segments(fixture: &Fixture) {
    for index in 0..2 {
        fixture.disk.mark_clean(Path::new(&format!("/a/t-{index}/00000000000000000000.log"))).unwrap();
    }
    fixture.disk.crash(0);
}

fn values_after_start(fixture: &Fixture) -> [Vec<String>; 2] {
    let broker = Broker::start(fixture).unwrap();
    [0, 1].map(|index| broker.log(index).unwrap().values())
}

#[test]
fn a_round_syncs_only_the_journal() {
    let (fixture, broker, logs) = journaled();
    fixture.disk.fail(Call::Sync, "/t-", IO_ERROR, 0, usize::MAX);
    fixture.disk.fail(Call::Sync, "journal", IO_ERROR, 1, usize::MAX);
    // Also after an election.
    logs.iter().for_each(|log| append(log, "d", 1).unwrap());
    broker.flush(&logs).unwrap();

    fixture.disk.clear_faults();
    fixture.disk.mark_clean(Path::new("/a/t-0/leader-epoch-copy")).unwrap();
    lose_segments(&fixture);
    assert_eq!(values_after_start(&fixture), [["a", "b", "c", "d"]; 2]);
    assert_eq!(journal_files(&fixture), [""; 0].map(PathBuf::from));
}

#[test]
fn the_only_batch_of_an_epoch_survives_an_outdated_copy_of_the_epochs() {
    for rolls in [false, true] {
        let (fixture, broker, logs) = journaled();
        logs[0].flush(i64::MAX).unwrap();
        append(&logs[0], "d", 1).unwrap();
        broker.flush(&logs).unwrap();
        if rolls {
            logs[0].roll(NOW_MS).unwrap();
        }
        fixture.disk.mark_clean(Path::new("/a/t-0/leader-epoch-copy")).unwrap();
        if !rolls {
            let outdated = crate::checkpoint::with_checksum("0 0\n").into_bytes();
            fixture.disk.damage(Path::new("/a/t-0/leader-epoch-copy"), |bytes| *bytes = outdated).unwrap();
        }
        lose_segments(&fixture);

        let log = Broker::start(&fixture).unwrap().log(0).unwrap();
        assert_eq!((log.values().len(), log.epoch_at(3)), (4, 1), "rolls: {rolls}");
    }
}

#[test]
fn a_quiet_or_nearly_full_directory_has_no_journal() {
    let fixture = Fixture::new(&["/a"]);
    let broker = Broker::start(&fixture).unwrap();
    let log = broker.log(0).unwrap();
    for now_ms in (0..10_000).step_by(200) {
        assert_eq!(broker.journal(&log).route(&log, now_ms), Route::Direct);
    }

    fixture.disk.set_capacity(40 << 20);
    crate::disk::write_file(&fixture.disk, Path::new("/a/other"), &vec![0; 36 << 20], false).unwrap();
    Broker { steady_ms: 10_000, ..broker }.send(std::slice::from_ref(&log), "a");
    assert_eq!((journal_files(&fixture).len(), log.recovery_point()), (0, 1));
}

#[test]
fn only_a_fast_log_syncs_its_own_file_and_only_while_it_is_fast() {
    let (fixture, mut broker, logs) = journaled();
    // Returns which logs have synced their own files for the last records.
    let mut send_for_a_while = |sizes: [usize; 2]| {
        for _ in 0..300 {
            broker.steady_ms += 1;
            logs.iter().zip(sizes).for_each(|(log, size)| append(log, &"x".repeat(size), 0).unwrap());
            broker.flush(&logs).unwrap();
        }
        logs.each_ref().map(|log| log.recovery_point() == log.end_offset())
    };
    assert_eq!(send_for_a_while([16_000, 4_000]), [true, false]);
    assert_eq!(send_for_a_while([100, 100]), [false, false]);

    lose_segments(&fixture);
    assert_eq!(values_after_start(&fixture).map(|values| values.len()), [603, 603]);
}

#[test]
fn a_checkpoint_and_a_clean_stop_remove_the_journal() {
    let (fixture, mut broker, logs) = journaled();
    broker.checkpoint(10);
    assert_eq!((journal_files(&fixture).len(), logs[0].recovery_point()), (0, 3));

    broker.send(&logs, "d");
    assert_eq!(journal_files(&fixture).len(), 1);
    broker.logs.close(-1).unwrap();
    assert_eq!(journal_files(&fixture).len(), 0);
    assert!(!fixture.names("/a/t-0").iter().any(|name| name.ends_with(".deleted")));
    lose_segments(&fixture);
    assert_eq!(values_after_start(&fixture), [["a", "b", "c", "d"]; 2]);
}

#[test]
fn a_full_journal_makes_flushes_direct_until_its_checkpoint() {
    let fixture = Fixture::new(&["/a"]);
    fixture.disk.set_capacity(32 << 20);
    let mut broker = Broker::start(&fixture).unwrap();
    let (logs, value) = ([broker.log(0).unwrap()], "x".repeat(100_000));
    (0..25).for_each(|_| broker.send(&logs, &value));
    assert_eq!((journal_files(&fixture).len(), logs[0].recovery_point()), (2, 25));

    broker.checkpoint(10);
    broker.send(&logs, "small");
    assert_eq!((journal_files(&fixture).len(), logs[0].recovery_point()), (1, 25));
}

#[test]
fn a_disk_without_room_for_the_epochs_gets_the_space_of_the_journal_back() {
    let (fixture, mut broker, logs) = journaled();
    logs.iter().for_each(|log| append(log, "d", 1).unwrap());
    broker.flush(&logs).unwrap();
    fixture.disk.fail(Call::Write, "leader-epoch-checkpoint", NO_SPACE, 0, usize::MAX);
    broker.checkpoint(10);
    assert_eq!(journal_files(&fixture), [""; 0].map(PathBuf::from));

    fixture.disk.clear_faults();
    lose_segments(&fixture);
    assert_eq!(values_after_start(&fixture), [["a", "b", "c", "d"]; 2]);
}

#[test]
fn flush_ms_does_not_sync_records_that_the_journal_has() {
    let (_fixture, broker, logs) = journaled();
    let mut config = LogConfig::clone(&settings(1));
    config.flush.ms = 1000;
    logs[0].update_config(Arc::new(config));
    broker.send(&logs, "d");
    assert!(!logs[0].flush_if_due(NOW_MS + LATER_MS).unwrap());
    append(&logs[0], "e", 0).unwrap();
    assert!(logs[0].flush_if_due(NOW_MS + 2 * LATER_MS).unwrap());
}

#[test]
fn an_offline_log_keeps_the_journal_and_its_records() {
    let (fixture, mut broker, logs) = journaled();
    fixture.disk.fail(Call::Sync, "t-0/00000000000000000000.log", IO_ERROR, 0, 1);
    broker.checkpoint(10);
    assert_eq!((logs[0].stopped().is_some(), logs[1].recovery_point()), (true, 3));

    broker.send(&logs[1..], "d");
    broker.checkpoint(10);
    assert_eq!((logs[1].recovery_point(), journal_files(&fixture).len()), (4, 1), "checkpoints go on");
    broker.logs.close(-1).unwrap_err();
    lose_segments(&fixture);
    assert_eq!(values_after_start(&fixture), [&["a", "b", "c"][..], &["a", "b", "c", "d"]]);
}

#[test]
fn the_logs_of_a_failed_round_sync_themselves() {
    for (call, errno) in [(Call::Write, NO_SPACE), (Call::Sync, IO_ERROR)] {
        let (fixture, broker, logs) = journaled();
        fixture.disk.fail(call, "journal", errno, 0, 1);
        broker.send(&logs, "d");
        broker.send(&logs, "e");
        assert_eq!(logs[0].recovery_point(), 5, "{call:?}");

        lose_segments(&fixture);
        assert_eq!(values_after_start(&fixture), [["a", "b", "c", "d", "e"]; 2], "{call:?}");
    }
}

#[test]
fn a_round_does_not_count_records_that_replace_truncated_ones() {
    let (fixture, mut broker, logs) = journaled();
    broker.checkpoint(10);
    append(&logs[0], "d", 0).unwrap();
    let follower = Arc::clone(&logs[0]);
    // After the round has copied the bytes.
    fixture.disk.on_open("journal", move || {
        follower.truncate_to(3, NOW_MS).unwrap();
        append(&follower, "other", 1).unwrap();
    });
    let _ = broker.journal(&logs[0]).write_round(logs.iter(), broker.steady_ms);
    assert_eq!((logs[0].durable_offset(), logs[0].end_offset()), (3, 4));

    logs[0].flush(i64::MAX).unwrap();
    lose_segments(&fixture);
    assert_eq!(values_after_start(&fixture)[0], ["a", "b", "c", "other"]);
}

// Unlike in Kafka: Millrace acknowledges records that are durable only in its journal. Assumption: A program that does not know
// the journal removes the marker of each log that it opens.
#[test]
fn entries_are_not_written_over_the_records_of_a_program_without_a_journal() {
    let (fixture, _, _) = journaled();
    lose_segments(&fixture);
    let file = journal_files(&fixture).remove(0);
    fixture.disk.rename(&file, Path::new("/a/unknown")).unwrap();
    let log = Broker::start(&fixture).unwrap().log(0).unwrap();
    append(&log, "other", 1).unwrap();
    log.flush(i64::MAX).unwrap();

    fixture.disk.rename(Path::new("/a/unknown"), &file).unwrap();
    fixture.disk.sync_dir(Path::new("/a")).unwrap();
    lose_segments(&fixture);
    assert_eq!(values_after_start(&fixture), [&["other"][..], &["a", "b", "c"]]);
}

#[test]
fn only_damage_before_an_intact_round_makes_the_logs_incomplete() {
    type Damage = fn(&SimDisk, &Path);
    let cases: [(Damage, bool); 3] = [
        (|disk, file| disk.damage(file, |bytes| bytes[2 * 4096 + 30] ^= 1).unwrap(), false),
        (|disk, file| disk.damage(file, |bytes| bytes[4096 + 30] ^= 1).unwrap(), true),
        (|disk, file| disk.make_unreadable(file, 4096..4097).unwrap(), true),
    ];
    for (number, (damage, is_incomplete)) in cases.into_iter().enumerate() {
        let (fixture, _, _) = journaled();
        lose_segments(&fixture);
        damage(&fixture.disk, &journal_files(&fixture)[0]);
        // The next start must know it too.
        drop(Broker::start(&fixture).unwrap());
        fixture.disk.crash(0);

        let log = Broker::start(&fixture).unwrap().log(0).unwrap();
        let kept = if is_incomplete { &["a"][..] } else { &["a", "b"] };
        assert_eq!(
            (log.is_incomplete(), log.values()),
            (is_incomplete, kept.iter().map(|it| it.to_string()).collect()),
            "{number}"
        );
    }
}

#[test]
fn a_record_with_the_rounds_of_another_journal_is_only_a_record() {
    let (other, _, _) = journaled();
    let rounds = read_file(&other.disk, &journal_files(&other)[0]).unwrap();
    let (fixture, broker, logs) = journaled();
    // One of the copies begins at a block.
    let value: Vec<u8> = rounds[..400].iter().copied().chain([0]).cycle().take(120_000).collect();
    let mut batch = millrace_protocol::records::BatchBuilder::new(Default::default());
    batch.append(NOW_MS, Some(b"k"), Some(&value), &[]);
    logs[0].append(batch.build().unwrap(), &CLIENT).unwrap();
    broker.flush(&logs).unwrap();

    lose_segments(&fixture);
    fixture.disk.damage(&journal_files(&fixture)[0], |bytes| bytes[3 * 4096..][..512].fill(0)).unwrap();
    let log = Broker::start(&fixture).unwrap().log(0).unwrap();
    assert_eq!((log.end_offset(), log.is_incomplete()), (3, false));
}

#[test]
fn a_failed_replay_keeps_only_its_log_offline_and_can_be_repeated() {
    for (call, errno) in [(Call::Write, NO_SPACE), (Call::Sync, IO_ERROR), (Call::Open, IO_ERROR)] {
        let (fixture, _, _) = journaled();
        lose_segments(&fixture);
        fixture.disk.fail(call, "t-1/00000000000000000000.log", errno, 0, 1);
        let broker = Broker::start(&fixture).unwrap();
        assert!(broker.log(1).is_err(), "{call:?}");
        let other = [broker.log(0).unwrap()];
        other[0].truncate_to(1, NOW_MS).unwrap();
        broker.send(&other, "d");

        fixture.disk.mark_clean(Path::new("/a/t-1/00000000000000000000.log")).unwrap();
        fixture.disk.kill();
        for _ in 0..2 {
            assert_eq!(values_after_start(&fixture), [&["a", "d"][..], &["a", "b", "c"]], "{call:?}");
            lose_segments(&fixture);
        }
    }
}

/// What a partition may have after a crash.
#[derive(Debug, Default)]
struct Expected {
    /// By offset. The log has no other record.
    values: Vec<String>,
    /// It has at least these.
    acknowledged: std::ops::Range<i64>,
    /// The highest high watermark that a truncation has lowered, as after an unclean election. The checkpoint may still have it, and
    /// recovery then takes a torn write below it for damage, which another replica repairs.
    lowered_from: i64,
}

const PARTITIONS: i32 = 3;
const STEPS: usize = 40;

/// Appends and flushes between all other changes of logs, until the disk stops.
fn run_steps(broker: &mut Broker, seed: u64, all: &mut BTreeMap<i32, Expected>) -> Result<(), LogError> {
    let (mut random, mut epoch) = (fastrand::Rng::with_seed(seed), 0);
    for step in 0..STEPS {
        let logs = (0..PARTITIONS).map(|index| broker.log(index)).collect::<Result<Vec<_>, _>>()?;
        for (index, log) in (0..).zip(&logs) {
            let size = if random.u8(..30) == 0 { 140_000 } else { random.usize(..700) };
            let value = format!("{step} {}", "x".repeat(size));
            all.entry(index).or_default().values.push(value.clone());
            append(log, &value, epoch)?;
        }
        if random.u8(..4) > 0 {
            broker.flush(&logs)?;
            for (log, expected) in logs.iter().zip(all.values_mut()) {
                expected.acknowledged.end = log.advance_high_watermark(log.durable_offset());
            }
        }

        let index = random.i32(0..PARTITIONS);
        let (log, expected) = (&logs[index as usize], all.entry(index).or_default());
        match random.u8(..12) {
            0 => {
                let offset = random.i64(log.start_offset()..=log.end_offset());
                if offset < expected.acknowledged.end {
                    expected.lowered_from = expected.lowered_from.max(expected.acknowledged.end);
                    expected.acknowledged.end = offset;
                }
                log.truncate_to(offset, NOW_MS)?;
                expected.values.truncate(offset as usize);
                epoch += 1;
            }
            1 => epoch += 1,
            2 => log.roll(NOW_MS)?,
            3 => {
                log.roll(NOW_MS)?;
                broker.logs.compact_dirtiest_log(NOW_MS + 1);
            }
            4 => {
                log.roll(NOW_MS)?;
                expected.acknowledged.start = log.high_watermark();
                log.flush(i64::MAX).and_then(|_| log.delete_records(log.high_watermark()))?;
                log.apply_retention(NOW_MS)?;
            }
            5 => {
                expected.acknowledged = 0..0;
                broker.logs.delete(log.partition(), NOW_MS)?;
                broker
                    .logs
                    .dirs()
                    .iter()
                    .try_for_each(|dir| broker.logs.dir_failure(dir).map_or(Ok(()), Err))?;
                expected.values.clear();
            }
            6 => {
                let target = if log.dir().starts_with("/a") { "/b" } else { "/a" };
                broker.logs.move_log(log.partition(), Path::new(target)).unwrap();
                while broker.logs.continue_moves(1 << 20, |_, _| true, NOW_MS) != MoveStep::Idle {}
                broker.logs.confirm_move(log.partition(), NOW_MS);
            }
            7 => log.update_config(settings(if random.bool() { 1 } else { i64::MAX })),
            8 => broker.checkpoint(random.usize(1..8)),
            9 => broker.logs.maintenance(NOW_MS + 60_000 * step as i64, Some(NOW_MS)),
            _ => {}
        }
    }
    broker.logs.close(-1)
}

/// Cuts the power after each `stride` changes of the disk, and again during the next start.
fn cut_power_during_steps(seed: u64, stride: usize) {
    for changes in (seed as usize % stride..).step_by(stride) {
        fastrand::seed(seed);
        let (fixture, mut all) = (Fixture::new(&["/a", "/b"]), BTreeMap::new());
        let mut broker = Broker::start(&fixture).unwrap();
        fixture.disk.halt_after(changes);
        let result = run_steps(&mut broker, seed, &mut all);
        if !fixture.disk.is_halted() {
            return result.unwrap();
        }

        fixture.disk.crash(changes as u64);
        fixture.disk.halt_after(changes % 60);
        let _ = Broker::start(&fixture)
            .and_then(|broker| all.keys().try_for_each(|index| broker.log(*index).map(drop)));
        fixture.disk.crash(seed);

        let broker = Broker::start(&fixture).unwrap();
        for (index, Expected { values, acknowledged, lowered_from }) in all {
            let (log, what) =
                (broker.log(index).unwrap(), format!("seed {seed}, {changes} changes, t-{index}"));
            let offsets = log.start_offset()..log.end_offset();
            let has_all = offsets.start <= acknowledged.start && acknowledged.end <= offsets.end;
            assert!(has_all || acknowledged.is_empty(), "{what}: {offsets:?} lacks {acknowledged:?}");
            for damaged in log.damaged_offsets() {
                assert!(
                    acknowledged.end <= damaged.start && damaged.end <= lowered_from,
                    "{what}: {damaged:?}"
                );
                log.truncate_to(damaged.start, NOW_MS).unwrap();
            }

            let records = log.records_from(acknowledged.start.clamp(offsets.start, offsets.end), 1 << 20);
            assert!(records.len() >= acknowledged.count(), "{what}");
            for record in records {
                let expected = values.get(record.offset as usize);
                assert!(expected == Some(&value_of(&record)), "{what}: another record at {}", record.offset);
            }
        }
    }
}

#[test]
fn a_crash_between_any_changes_of_logs_loses_no_acknowledged_record() {
    (0..8).for_each(|seed| cut_power_during_steps(seed, 23));
}

mod long {
    #[test]
    fn a_crash_at_each_call_of_the_disk_loses_no_acknowledged_record() {
        (100..104).for_each(|seed| super::cut_power_during_steps(seed, 1));
    }
}
