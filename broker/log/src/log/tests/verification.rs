//! What a leader accepts from transactional producers and their coordinators.

use millrace_protocol::records::{Batch, BatchBuilder, BatchOptions, ProducerState};

use crate::config::CompressionPolicy;
use crate::tests::*;
use crate::{
    AppendInfo, AppendOptions, AppendOrigin, EndTransaction, Log, LogError, ReadRequest, TransactionMarker,
    VerificationGuard,
};

const COORDINATOR: AppendOptions = AppendOptions { origin: AppendOrigin::Coordinator, ..CLIENT };
const COMMIT: bool = true;
const ABORT: bool = false;

/// A batch of producer 1 whose verification has started.
#[derive(Debug, Clone, Copy)]
struct Asked(ProducerState, VerificationGuard);

fn ask(log: &Log, version: i8, epoch: i16, base_sequence: i32) -> Result<Asked, LogError> {
    let producer = ProducerState { id: 1, epoch, base_sequence };
    Ok(Asked(producer, log.start_verification(producer, version == 2, 0)?))
}

fn append_with(
    log: &Log,
    producer: ProducerState,
    guard: Option<VerificationGuard>,
    options: &AppendOptions,
) -> Result<AppendInfo, LogError> {
    let mut batch = BatchBuilder::new(BatchOptions {
        producer: Some(producer),
        transactional: true,
        ..Default::default()
    });
    batch.append(1000, Some(b"key"), Some(b"value"), &[]);
    log.append_with_guard(batch.build_batch()?.into(), options, guard)
}

fn append(log: &Log, Asked(producer, guard): Asked) -> Result<AppendInfo, LogError> {
    append_with(log, producer, Some(guard), &CLIENT)
}

fn send(log: &Log, version: i8, epoch: i16, base_sequence: i32) -> Result<AppendInfo, LogError> {
    append(log, ask(log, version, epoch, base_sequence)?)
}

fn marker(transaction_version: i8, producer_epoch: i16, is_commit: bool) -> EndTransaction {
    let marker = TransactionMarker { is_commit, coordinator_epoch: 5 };
    EndTransaction { producer_id: 1, producer_epoch, marker, transaction_version }
}

fn end(log: &Log, version: i8, epoch: i16, is_commit: bool) -> Result<AppendInfo, LogError> {
    log.append_marker(&marker(version, epoch, is_commit), &COORDINATOR)
}

fn first_open(log: &Log) -> Option<i64> {
    log.oldest_open_transaction().map(|transaction| transaction.first_offset)
}

macro_rules! assert_fails {
    ($result:expr, $error:ident) => {
        let result = $result;
        assert!(matches!(result, Err(LogError::$error { .. })), "{result:?}");
    };
}

#[test]
fn only_the_first_batch_of_a_transaction_needs_a_verification() {
    let log = Fixture::new().open();
    let first = ask(&log, 1, 0, 0).unwrap();
    assert!(!first.1.is_ongoing);
    assert_fails!(append_with(&log, first.0, None, &CLIENT), NotInTransaction);
    append(&log, first).unwrap();
    assert!(ask(&log, 1, 0, 1).unwrap().1.is_ongoing);
    assert!(!ask(&log, 1, 1, 0).unwrap().1.is_ongoing, "another epoch is another transaction");
    end(&log, 1, 0, COMMIT).unwrap();
    assert!(!ask(&log, 1, 0, 1).unwrap().1.is_ongoing);
    assert_fails!(log.start_verification(ProducerState { id: -1, ..first.0 }, false, 0), InvalidRecord);
}

#[test]
fn a_marker_between_verification_and_append_rejects_the_batch() {
    let log = Fixture::new().open();
    let first = ask(&log, 1, 0, 0).unwrap();
    end(&log, 1, 0, ABORT).unwrap();
    assert_fails!(append(&log, first), NotInTransaction);
    send(&log, 1, 0, 0).unwrap();
    let second = ask(&log, 1, 0, 1).unwrap();
    end(&log, 1, 0, ABORT).unwrap();
    assert_fails!(append(&log, second), NotInTransaction);
    assert_eq!(first_open(&log), None);
}

#[test]
fn a_marker_rejects_the_batch_although_its_producer_was_evicted() {
    for version in [1, 2] {
        let log = Fixture::with(|config| config.producers.count_max = 1).open();
        let late = ask(&log, version, 0, 0).unwrap();
        end(&log, version, i16::from(version - 1), ABORT).unwrap();
        log.append(producer_batch(2, 0, &["other"]), &CLIENT).unwrap();
        assert_eq!(log.producers().len(), 1);
        assert_fails!(append(&log, late), VerificationOutdated);
        assert_eq!(first_open(&log), None);
    }
}

#[test]
fn an_old_epoch_is_reported_before_the_state_of_the_transaction() {
    let log = Fixture::new().open();
    send(&log, 1, 0, 0).unwrap();
    let paused = ask(&log, 1, 0, 1).unwrap();
    end(&log, 1, 1, ABORT).unwrap();
    assert_fails!(append(&log, paused), InvalidProducerEpoch);
    assert_fails!(ask(&log, 1, 0, 1), InvalidProducerEpoch);
}

#[test]
fn the_marker_of_the_previous_transaction_does_not_end_the_next_one() {
    let log = Fixture::new().open();
    send(&log, 2, 0, 0).unwrap();
    let next = ask(&log, 2, 1, 0).unwrap();
    end(&log, 2, 1, COMMIT).unwrap();
    end(&log, 2, 1, COMMIT).expect("a repeated marker is accepted");
    append(&log, next).unwrap();
    assert_fails!(end(&log, 2, 1, COMMIT), InvalidProducerEpoch);
    assert_fails!(end(&log, 1, 0, COMMIT), InvalidProducerEpoch);
    assert_eq!(first_open(&log), Some(3));
    end(&log, 2, 2, ABORT).unwrap();
    assert_eq!(first_open(&log), None);
}

#[test]
fn a_transaction_with_the_last_epoch_can_end() {
    let log = Fixture::new().open();
    send(&log, 2, i16::MAX, 0).unwrap();
    end(&log, 2, i16::MAX, ABORT).unwrap();
    assert_eq!(first_open(&log), None);
}

#[test]
fn an_earlier_coordinator_is_fenced_also_after_a_restart() {
    let mut fixture = Fixture::new();
    let log = fixture.open();
    end(&log, 1, 0, COMMIT).unwrap();
    send(&log, 1, 0, 0).unwrap();
    drop(log);
    fixture.restart();
    let log = fixture.open();
    let mut zombie = marker(1, 0, ABORT);
    zombie.marker.coordinator_epoch -= 1;
    assert_fails!(log.append_marker(&zombie, &COORDINATOR), CoordinatorFenced);
    assert_eq!(first_open(&log), Some(1));
}

#[test]
fn a_later_batch_does_not_overtake_one_whose_verification_failed() {
    let log = Fixture::new().open();
    // A producer whose state has expired continues its sequence.
    ask(&log, 1, 0, 40).unwrap();
    assert_fails!(send(&log, 1, 0, 41), OutOfOrderSequence);
    send(&log, 1, 0, 40).unwrap();
    send(&log, 1, 0, 41).unwrap();
    assert!(send(&log, 1, 0, 40).unwrap().duplicate);
}

#[test]
fn each_epoch_starts_with_sequence_0() {
    let log = Fixture::new().open();
    assert_fails!(send(&log, 2, 0, 1), OutOfOrderSequence);
    send(&log, 2, 0, 0).unwrap();
    end(&log, 2, 1, COMMIT).unwrap();
    assert_fails!(send(&log, 2, 1, 1), OutOfOrderSequence);
    assert!(!send(&log, 2, 1, 0).unwrap().duplicate);
}

#[test]
fn a_new_epoch_continues_an_open_transaction_as_in_kafka() {
    let log = Fixture::new().open();
    send(&log, 1, 0, 0).unwrap();
    send(&log, 1, 1, 0).unwrap();
    end(&log, 1, 1, ABORT).unwrap();
    let aborted = log.aborted_transactions(0, 3).unwrap();
    assert_eq!(aborted.iter().map(|it| (it.first_offset, it.last_offset)).collect::<Vec<_>>(), [(0, 2)]);
}

#[test]
fn a_producer_in_a_transaction_cannot_write_outside_it() {
    let log = Fixture::new().open();
    send(&log, 1, 0, 0).unwrap();
    assert_fails!(log.append(producer_batch(1, 1, &["plain"]), &CLIENT), ExpectedTransactional);
    log.append(producer_batch(2, 0, &["other"]), &CLIENT).unwrap();
}

#[test]
fn the_batches_of_a_coordinator_are_no_duplicates() {
    let log = Fixture::new().open();
    for offset in 0..2 {
        let Asked(producer, guard) = ask(&log, 2, 0, 0).unwrap();
        assert_eq!(append_with(&log, producer, Some(guard), &COORDINATOR).unwrap().base_offset, offset);
    }
}

#[test]
fn a_marker_ignores_the_limits_and_the_codec_of_the_topic() {
    let log = Fixture::with(|config| {
        config.message.max_bytes = 1;
        config.message.compression = CompressionPolicy::Codec(millrace_protocol::records::Compression::Gzip);
    })
    .open();
    end(&log, 2, 3, COMMIT).unwrap();
    let bytes =
        log.read_bytes(&ReadRequest { offset: 0, max_bytes: 1000, upper_bound: 1, min_one_batch: true });
    assert_eq!(bytes.len(), 78);
    assert_eq!(TransactionMarker::parse(&Batch::parse(&bytes).unwrap()), Some(marker(2, 3, COMMIT).marker));
}

#[test]
fn the_age_of_a_transaction_does_not_depend_on_its_timestamps() {
    let log = Fixture::new().open();
    send(&log, 2, 0, 0).unwrap();
    let Asked(producer, guard) = ask(&log, 2, 0, 1).unwrap();
    append_with(&log, producer, Some(guard), &AppendOptions { now_ms: NOW_MS + 1, ..CLIENT }).unwrap();
    let open = log.oldest_open_transaction().unwrap();
    assert_eq!((open.producer_id, open.started_ms, open.last_timestamp_ms), (1, NOW_MS, 1000));
}
