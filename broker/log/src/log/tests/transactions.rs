//! Transactions in whole logs: the last stable offset, aborted transactions, and compaction.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use millrace_protocol::records::{BatchBuilder, BatchOptions, Batches, ProducerState};
use proptest::prelude::*;

use crate::config::CleanupPolicy;
use crate::disk::{Disk, read_file, write_file};
use crate::tests::*;
use crate::{Log, LogConfig, OffsetMap, ReadRequest, TransactionMarker};

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

fn compacted(config: &mut LogConfig) {
    config.retention.policy = CleanupPolicy { delete: false, compact: true };
    config.segment.bytes = 400;
    config.segment.index_interval_bytes = 100;
}

/// Appends a transactional batch as a follower of Kafka does.
fn copy(log: &Log, id: i64, control: bool, key: &[u8], value: &[u8]) {
    let base_offset = log.end_offset();
    let base_sequence = if control { -1 } else { base_offset as i32 };
    let producer = Some(ProducerState { id, epoch: 0, base_sequence });
    let options = BatchOptions { base_offset, leader_epoch: 0, producer, ..BatchOptions::default() };
    let mut builder = BatchBuilder::new(BatchOptions { transactional: true, control, ..options });
    builder.append(NOW_MS, Some(key), Some(value), &[]);
    log.append_as_follower(builder.build().unwrap(), NOW_MS).unwrap();
}

fn send(log: &Log, id: i64, key: &str, value: &str) {
    copy(log, id, false, key.as_bytes(), value.as_bytes());
}

fn end(log: &Log, id: i64, is_commit: bool) {
    copy(log, id, true, &[0, 0, 0, is_commit.into()], &[0, 0, 0, 0, 0, 7]);
}

fn commit_all(log: &Log) {
    log.advance_high_watermark(log.end_offset());
}

fn compact_at(log: &Log, now_ms: i64) {
    log.append(keyed_batch(NOW_MS, &[("filler", Some("-"))]), &CLIENT).unwrap();
    log.roll(now_ms).unwrap();
    commit_all(log);
    log.flush_inactive_segments().unwrap();
    if let Some(range) = log.cleanable(now_ms).unwrap() {
        log.compact(&range, &mut OffsetMap::new(1 << 20), now_ms).unwrap();
    }
}

/// The keys and values that a `read_committed` consumer returns, by the algorithm of Kafka's `CompletedFetch`.
fn consume(log: &Log, max_bytes: usize) -> Vec<(String, String)> {
    let (mut offset, upper_bound) = (log.start_offset(), log.last_stable_offset());
    let mut found = Vec::new();
    while let Some((range, mut aborted)) =
        log.read_committed(&ReadRequest { offset, max_bytes, upper_bound, min_one_batch: true }).unwrap()
    {
        let mut aborting = HashSet::new();
        for batch in Batches::new(range.read_to_bytes().unwrap()).map(Result::unwrap) {
            let header = batch.header;
            offset = header.next_offset();
            let started = aborted.extract_if(.., |txn| txn.first_offset <= header.last_offset());
            aborting.extend(started.map(|txn| txn.producer_id));
            if TransactionMarker::parse(&batch).is_some_and(|marker| !marker.is_commit) {
                aborting.remove(&header.producer_id);
            } else if !header.attributes.is_control() && !aborting.contains(&header.producer_id) {
                let text = |bytes: Option<Bytes>| String::from_utf8(bytes.unwrap().to_vec()).unwrap();
                let records = batch.records(1 << 20).unwrap().map(Result::unwrap);
                found.extend(records.map(|record| (text(record.key), text(record.value))));
            }
        }
    }
    found.retain(|(key, _)| key != "filler");
    found
}

fn values(log: &Log) -> Vec<String> {
    consume(log, 1 << 20).into_iter().map(|(_, value)| value).collect()
}

fn offsets(log: &Log) -> Vec<i64> {
    log.records_from(0, 1 << 20).iter().map(|record| record.offset).collect()
}

fn remove_files(fixture: &Fixture, suffix: &str) {
    for name in fixture.files().iter().filter(|name| name.ends_with(suffix)) {
        fixture.disk.remove_file(&fixture.params.dir.join(name)).unwrap();
    }
}

#[test]
fn the_last_stable_offset_waits_for_a_committed_marker() {
    let log = Fixture::new().open();
    log.put(&["plain"]);
    send(&log, 1, "k", "first");
    send(&log, 2, "k", "second");
    commit_all(&log);
    assert_eq!(log.last_stable_offset(), 1);
    end(&log, 1, true);
    assert_eq!(log.last_stable_offset(), 1, "the marker is not replicated");
    commit_all(&log);
    assert_eq!(log.last_stable_offset(), 2);
    log.expire_producers(NOW_MS + 30 * DAY_MS);
    let open: Vec<_> = log.producers().iter().map(|p| (p.producer_id, p.current_txn_start_offset)).collect();
    assert_eq!(open, [(2, 2)], "a producer with an open transaction does not expire");
    log.delete_records(3).unwrap();
    assert_eq!(log.last_stable_offset(), 3, "not below the start of the log");
    end(&log, 2, false);
    commit_all(&log);
    assert_eq!(log.last_stable_offset(), 5);
}

#[test]
fn a_truncated_marker_reopens_its_transaction() {
    let log = Fixture::new().open();
    send(&log, 1, "k", "v");
    end(&log, 1, false);
    log.truncate_to(1, NOW_MS).unwrap();
    commit_all(&log);
    assert_eq!(log.last_stable_offset(), 0);
    end(&log, 1, true);
    commit_all(&log);
    assert_eq!(values(&log), ["v"]);
}

#[test]
fn a_read_lists_only_the_aborted_transactions_of_its_range() {
    let log = Fixture::new().open();
    for n in 0..2000 {
        send(&log, 1, "k", &n.to_string());
        end(&log, 1, n % 4 == 0);
    }
    commit_all(&log);
    let request = ReadRequest { offset: 3002, max_bytes: 1, upper_bound: 4000, min_one_batch: true };
    let (_, aborted) = log.read_committed(&request).unwrap().unwrap();
    assert_eq!(
        aborted.iter().map(|txn| (txn.first_offset, txn.last_offset)).collect::<Vec<_>>(),
        [(3002, 3003)]
    );
    assert_eq!(values(&log), (0..2000).step_by(4).map(|n| n.to_string()).collect::<Vec<_>>());
}

#[test]
fn compaction_keeps_the_committed_value_and_removes_markers_last() {
    let log = Fixture::with(compacted).open();
    send(&log, 1, "k", "committed");
    end(&log, 1, true);
    send(&log, 1, "k", "aborted");
    end(&log, 1, false);
    log.expire_producers(NOW_MS + 30 * DAY_MS);
    compact_at(&log, NOW_MS);
    assert_eq!(offsets(&log), [0, 1, 3, 4]);
    compact_at(&log, NOW_MS + 2 * DAY_MS);
    assert_eq!(offsets(&log), [0, 1, 3, 5], "the marker's delete horizon starts now");
    log.set_replicated_offset(3);
    compact_at(&log, NOW_MS + 4 * DAY_MS);
    assert_eq!(offsets(&log), [0, 1, 3, 6], "a replica lacks the marker");
    log.set_replicated_offset(4);
    compact_at(&log, NOW_MS + 4 * DAY_MS);
    assert_eq!(offsets(&log), [0, 1, 7]);
    send(&log, 2, "k", "open");
    compact_at(&log, NOW_MS + 4 * DAY_MS);
    assert_eq!(values(&log), ["committed"]);
}

#[test]
fn a_tombstone_stays_until_every_replica_has_it() {
    let log = Fixture::with(compacted).open();
    log.set_replicated_offset(0);
    for value in [Some("old"), None] {
        log.append(keyed_batch(NOW_MS, &[("k", value)]), &CLIENT).unwrap();
    }
    compact_at(&log, NOW_MS);
    log.set_replicated_offset(1);
    compact_at(&log, NOW_MS + 2 * DAY_MS);
    assert_eq!(offsets(&log), [1, 3], "the value is removed, the tombstone is not");
    log.set_replicated_offset(2);
    compact_at(&log, NOW_MS + 2 * DAY_MS);
    assert_eq!(offsets(&log), [4]);
}

/// Commits, aborts across segments, and an open transaction.
fn write_transactions(log: &Log) -> Vec<String> {
    for n in 0..12 {
        send(log, n % 2, &format!("key {n}"), &n.to_string());
        send(log, 2, &format!("key {n}"), "aborted");
        end(log, n % 2, n % 2 == 0);
    }
    end(log, 2, false);
    send(log, 1, "key 0", "open");
    commit_all(log);
    (0..12).step_by(2).map(|n| n.to_string()).collect()
}

#[test]
fn a_crash_during_compaction_exposes_no_aborted_record() {
    for changes in 0.. {
        // Without a seed the process is killed, with one the power fails.
        for seed in [None, Some(0), Some(1), Some(2)] {
            let mut fixture = Fixture::with(compacted);
            let log = fixture.open();
            let expected = write_transactions(&log);
            fixture.params.recovery_point = log.flush(i64::MAX).unwrap();
            // Larger segments, so that groups have several.
            let mut config = (*log.config()).clone();
            config.segment.bytes = 900;
            log.update_config(config.into());
            let range = log.cleanable(NOW_MS).unwrap().unwrap();
            fixture.disk.halt_after(changes);
            let _ = log.compact(&range, &mut OffsetMap::new(1 << 20), NOW_MS);
            if !fixture.disk.is_halted() {
                assert!(changes > 30, "{changes} moments");
                return;
            }
            seed.map_or_else(|| fixture.disk.kill(), |seed| fixture.disk.crash(seed));
            fixture.restart();
            let log = fixture.open();
            commit_all(&log);
            assert_eq!(values(&log), expected, "stopped after {changes} changes, seed {seed:?}");
        }
    }
}

#[test]
fn deleted_indexes_are_rebuilt() {
    for segment_bytes in [400, 1 << 20] {
        let fixture = Fixture::with(|config| config.segment.bytes = segment_bytes);
        let log = fixture.open();
        let expected = write_transactions(&log);
        log.close().unwrap();
        remove_files(&fixture, "index");
        let log = fixture.open_clean();
        commit_all(&log);
        assert_eq!(values(&log), expected);
    }
}

#[test]
fn transactions_that_an_older_version_copied_are_found() {
    let fixture = Fixture::with(compacted);
    let log = fixture.open();
    let expected = write_transactions(&log);
    log.close().unwrap();
    // That version wrote no such index, and -1 as coordinator epoch and start of the transaction.
    remove_files(&fixture, ".txnindex");
    for name in fixture.files().iter().filter(|name| name.ends_with(".snapshot")) {
        let path = fixture.params.dir.join(name);
        let mut bytes = read_file(&fixture.disk, &path).unwrap();
        bytes[10..].chunks_mut(46).for_each(|producer| producer[34..].fill(0xff));
        let crc = millrace_protocol::records::crc32c(&bytes[6..]);
        bytes[2..6].copy_from_slice(&crc.to_be_bytes());
        write_file(&fixture.disk, &path, &bytes, true).unwrap();
    }
    for _ in 0..2 {
        let log = fixture.open_clean();
        commit_all(&log);
        assert_eq!(values(&log), expected);
        log.close().unwrap();
    }
}

#[test]
fn an_expired_producer_lacks_no_batches_after_a_restart() {
    let fixture = Fixture::new();
    let log = fixture.open();
    log.append(producer_batch(1, 0, &["a", "b"]), &CLIENT).unwrap();
    log.expire_producers(NOW_MS + 30 * DAY_MS);
    log.close().unwrap();
    let log = fixture.open_clean();
    let lacks_earlier = |sequence| {
        log.lacks_earlier_batches(
            &Batches::new(producer_batch(1, sequence, &["c"])).next().unwrap().unwrap().header,
        )
    };
    assert!(!lacks_earlier(2) && lacks_earlier(3));
    assert_eq!(log.producers(), []);
    assert!(
        !log.append(producer_batch(1, 7, &["c"]), &CLIENT).unwrap().duplicate,
        "any sequence is accepted"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn consumers_read_the_committed_records(steps in prop::collection::vec((0..20u8, 0..3i64, 0..5u8), 1..120)) {
        let mut fixture = Fixture::with(compacted);
        let mut log = fixture.open();
        // Offset, key and value of each record.
        let (mut committed, mut open) = (BTreeMap::new(), BTreeMap::<i64, Vec<(i64, (String, String))>>::new());
        let mut now_ms = NOW_MS;
        for (step, id, key) in steps {
            match step {
                0..8 => {
                    let (offset, key) = (log.end_offset(), key.to_string());
                    send(&log, id, &key, &offset.to_string());
                    open.entry(id).or_default().push((offset, (key, offset.to_string())));
                }
                8..14 => {
                    end(&log, id, step < 11);
                    committed.extend(open.remove(&id).filter(|_| step < 11).unwrap_or_default());
                }
                14 | 15 => {
                    now_ms += DAY_MS;
                    compact_at(&log, now_ms);
                }
                16 => log.expire_producers(now_ms),
                17 => log.rebuild_transactions(&mut log.writer.lock()).unwrap(),
                18 => {
                    log.close().unwrap();
                    log = fixture.open_clean();
                }
                _ => {
                    fixture.params.recovery_point = log.recovery_point();
                    fixture.restart();
                    log = fixture.open();
                }
            }
            commit_all(&log);
            let stable = open.values().map(|records| records[0].0).min().unwrap_or(log.end_offset());
            prop_assert_eq!(log.last_stable_offset(), stable);
            let expected: Vec<_> = committed.range(..stable).map(|(_, record)| record.clone()).collect();
            for max_bytes in [1, 1 << 20] {
                let found = consume(&log, max_bytes);
                prop_assert!(found.iter().all(|record| expected.contains(record)), "{found:?}");
                prop_assert_eq!(BTreeMap::from_iter(found), BTreeMap::from_iter(expected.clone()));
            }
        }
    }
}
