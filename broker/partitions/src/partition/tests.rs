//! A partition with concurrent producers and fetches.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt as _;
use millrace_log::disk::sim::{Call, SimDisk};
use millrace_log::disk::{Disk as _, OpenMode};
use millrace_log::{EndTransaction, FilePool, LogConfig, OpenLog, TopicPartition, TransactionMarker};
use millrace_protocol::messages::fetch::{EpochEndOffset, PartitionData};
use millrace_protocol::records::{BatchBuilder, BatchOptions};
use millrace_replication::leader::ReplicaFetch;
use millrace_tests::records::{batch, idempotent_batch};

use super::*;
use crate::FetchWaiter;
use crate::metrics::PartitionMetrics;

fn partition() -> Arc<Partition> {
    partition_on(SimDisk::new())
}

fn partition_on(disk: SimDisk) -> Arc<Partition> {
    let pool = FilePool::new(Arc::new(disk), 16);
    let params = OpenLog {
        partition: TopicPartition::new("t", 0),
        dir: Path::new("/data/t-0").into(),
        config: Arc::new(LogConfig::default()),
        recovery_point: 0,
        log_start_offset: 0,
        high_watermark: 0,
        first_dirty_offset: 0,
        clean: false,
        now_ms: 0,
    };
    let log = Arc::new(Log::open(&pool, params).unwrap());
    let metrics = PartitionMetrics::new(&prometheus::Registry::new()).unwrap();
    let data_dir =
        DataDir::new(Arc::new(millrace_log::Journal::new(pool, std::env::temp_dir())), 1, &metrics);
    let partition = Partition::new(
        Uuid([1; 16]),
        log,
        Arc::new(data_dir),
        metrics.topic("t"),
        Arc::new(IsrManager::new(Duration::from_secs(10))),
        Arc::default(),
    );
    become_leader(&partition, 0);
    partition
}

fn record() -> Batch {
    Batch::parse(&batch(&[b"x"])).unwrap()
}

/// Makes this broker the leader and the only replica.
fn become_leader(partition: &Partition, leader_epoch: i32) {
    let leadership = Leadership { leader_id: 1, leader_epoch, is_leader: true, is_replicated: false };
    partition.apply_leadership(leadership, &PartitionState::default());
}

/// Elects a leader of a partition on the brokers 1 and 2. This broker is 1.
fn elect(partition: &Partition, leader_id: i32, leader_epoch: i32, isr: &[i32]) {
    let leadership = Leadership { leader_id, leader_epoch, is_leader: leader_id == 1, is_replicated: true };
    let state = PartitionState {
        leader_epoch,
        partition_epoch: leader_epoch,
        replicas: vec![1, 2],
        isr: isr.to_vec(),
    };
    partition.apply_leadership(leadership, &state);
}

fn append(partition: &Partition) -> OffsetAndEpoch {
    partition.append(record(), None, &mut { usize::MAX }).unwrap().end
}

/// Broker 2 has the records before `fetch_offset`.
fn replica_fetched(partition: &Partition, leader_epoch: i32, fetch_offset: i64) {
    let fetch =
        ReplicaFetch { leader_epoch, replica_id: 2, broker_epoch: -1, fetch_offset, log_start_offset: 0 };
    partition.replica_fetched(&fetch, None).unwrap();
}

#[test]
fn acknowledged_records_are_visible() {
    const THREADS: usize = 8;
    const APPENDS: usize = 5_000;
    let partition = partition();
    let done = AtomicBool::new(false);
    let records = record();
    let (hidden, decreases) = thread::scope(|scope| {
        let watching = scope.spawn(|| {
            let (mut highest, mut decreases) = (0, 0);
            while !done.load(Ordering::Acquire) {
                let seen = partition.high_watermark();
                decreases += usize::from(seen < highest);
                highest = highest.max(seen);
            }
            decreases
        });
        let producing: Vec<_> = (0..THREADS)
            .map(|_| {
                scope.spawn(|| {
                    let hidden = (0..APPENDS).filter(|_| {
                        let appended = partition.append(records.clone(), None, &mut { usize::MAX }).unwrap();
                        partition.high_watermark() < appended.end.offset
                    });
                    hidden.count()
                })
            })
            .collect();
        let hidden: usize = producing.into_iter().map(|thread| thread.join().unwrap()).sum();
        done.store(true, Ordering::Release);
        (hidden, watching.join().unwrap())
    });
    assert_eq!(
        (hidden, decreases),
        (0, 0),
        "acknowledged but invisible records, and decreases of the high watermark"
    );
    assert_eq!(partition.high_watermark(), (THREADS * APPENDS) as i64);
    assert_eq!(partition.log().end_offset(), partition.high_watermark());
}

/// Reading a topic that is being deleted fails because its files are gone.
#[test]
fn errors_of_a_deleted_log_are_not_disk_errors() {
    for (is_closed, code) in
        [(false, ErrorCode::KAFKA_STORAGE_ERROR), (true, ErrorCode::NOT_LEADER_OR_FOLLOWER)]
    {
        let disk = SimDisk::new();
        let partition = partition_on(disk.clone());
        partition.append(record(), None, &mut { usize::MAX }).unwrap();
        if is_closed {
            partition.log().close().unwrap();
        }
        disk.fail(Call::Open, "/data/t-0", 5, 0, usize::MAX);
        assert_eq!(partition.delete_records(1).unwrap_err().code, code);
        assert_eq!(partition.data_dir.error().is_none(), is_closed);
    }
}

/// A race between an append and a fetch that registers: the fetch sees the new high watermark, or the append sees the
/// fetch.
#[test]
fn a_fetch_that_registers_during_an_append_sees_or_receives_it() {
    const ROUNDS: usize = 100_000;
    // On a busy machine, a round can take milliseconds.
    const ENOUGH: Duration = Duration::from_secs(5);
    let partition = partition();
    let options = AppendOptions { origin: AppendOrigin::Client, leader_epoch: 0, now_ms: now_ms() };
    let records = record();
    let started = Instant::now();
    let is_enough = AtomicBool::new(false);
    // A barrier that spins, so that both threads continue at the same moment.
    let ready = AtomicUsize::new(0);
    let meet = |round: usize| {
        ready.fetch_add(1, Ordering::AcqRel);
        while ready.load(Ordering::Acquire) < 2 * round {
            for _ in 0..100 {
                std::hint::spin_loop();
            }
            assert!(started.elapsed() < Duration::from_secs(60), "the other thread has stopped");
            thread::yield_now();
        }
    };
    let missed = thread::scope(|scope| {
        scope.spawn(|| {
            for round in 0..ROUNDS {
                let end = partition.log().append(records.bytes.clone(), &options).unwrap().last_offset + 1;
                meet(2 * round + 1);
                partition.advance_high_watermark(end, 1);
                meet(2 * round + 2);
                if is_enough.load(Ordering::Acquire) {
                    break;
                }
            }
        });
        let mut missed = 0;
        for round in 0..ROUNDS {
            let seen = partition.high_watermark();
            let waiter = FetchWaiter::new(1);
            meet(2 * round + 1);
            partition.waiters().register(partition.log(), &waiter);
            let moved = partition.high_watermark() != seen;
            is_enough.store(started.elapsed() > ENOUGH, Ordering::Release);
            meet(2 * round + 2);
            missed += usize::from(!moved && waiter.woken().now_or_never().is_none());
            partition.waiters().remove(&waiter);
            if is_enough.load(Ordering::Acquire) {
                break;
            }
        }
        missed
    });
    assert_eq!(missed, 0, "fetches that wait although there are records");
}

/// A leader with followers commits what they have copied. Without followers it commits the whole log.
#[test]
fn the_high_watermark_waits_for_followers() {
    let partition = partition();
    append(&partition);
    elect(&partition, 1, 1, &[1, 2]);
    append(&partition);
    assert_eq!((partition.high_watermark(), partition.log().end_offset()), (1, 2));
    assert_eq!(partition.latest_offset(FetchIsolation::HighWatermark), Ok(1));
    replica_fetched(&partition, 1, 2);
    assert_eq!(partition.high_watermark(), 2);
    append(&partition);
    become_leader(&partition, 2);
    assert_eq!(partition.high_watermark(), 3);
}

#[test]
fn a_fetch_is_woken_when_records_of_an_earlier_leader_epoch_are_committed() {
    let partition = partition();
    elect(&partition, 1, 1, &[1, 2]);
    append(&partition);
    elect(&partition, 1, 2, &[1, 2]);
    let waiter = FetchWaiter::new(1);
    partition.waiters().register(partition.log(), &waiter);
    replica_fetched(&partition, 2, 1);
    assert_eq!(partition.high_watermark(), 1);
    assert!(waiter.woken().now_or_never().is_some());
}

/// Otherwise a consumer that searches by time would skip records that an earlier leader has acknowledged.
#[test]
fn a_new_leader_does_not_report_that_a_record_is_missing() {
    let partition = partition();
    elect(&partition, 1, 1, &[1, 2]);
    append(&partition);
    assert_eq!(partition.offset_at(0).unwrap(), None, "the record is not committed");
    elect(&partition, 1, 2, &[1, 2]);
    assert_eq!(partition.offset_at(0).unwrap_err().code, ErrorCode::OFFSET_NOT_AVAILABLE);
    replica_fetched(&partition, 2, 1);
    assert_eq!(partition.offset_at(0).unwrap().map(|found| found.offset), Some(0));
}

/// KAFKA-7415: an epoch without records would make the follower's log look different from the leader's.
#[test]
fn followers_reject_appends_and_record_no_epoch() {
    let partition = partition();
    elect(&partition, 2, 5, &[1, 2]);
    let failure = partition.append(record(), None, &mut { usize::MAX }).unwrap_err();
    assert_eq!(failure.code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    assert_eq!(partition.log().latest_epoch(), 0);
}

/// KAFKA-20634: after a change of leader, the records of an append may be gone.
#[tokio::test]
async fn an_append_is_not_committed_after_its_leader_epoch() {
    let partition = partition();
    let end = append(&partition);
    assert!(partition.is_committed(end));
    partition.committed(end).await.unwrap();
    elect(&partition, 2, 1, &[1, 2]);
    become_leader(&partition, 2);
    assert!(!partition.is_committed(end));
    let failure = partition.committed(end).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
}

#[tokio::test]
async fn an_append_waits_for_the_follower_and_ends_with_the_leadership() {
    let partition = partition();
    elect(&partition, 1, 1, &[1, 2]);
    let first = append(&partition);
    assert!(!partition.is_committed(first));
    let mut committed = Box::pin(partition.committed(first));
    assert!((&mut committed).now_or_never().is_none());
    replica_fetched(&partition, 1, first.offset);
    committed.await.unwrap();

    let second = append(&partition);
    let mut committed = Box::pin(partition.committed(second));
    assert!((&mut committed).now_or_never().is_none());
    elect(&partition, 2, 2, &[1, 2]);
    assert_eq!(committed.await.unwrap_err().code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
}

/// A reassignment that removes replicas begins a new leader epoch, also if the leader stays.
#[tokio::test]
async fn an_append_waits_while_its_leader_is_elected_again() {
    let partition = partition();
    elect(&partition, 1, 1, &[1, 2]);
    let end = append(&partition);
    let mut committed = Box::pin(partition.committed(end));
    assert!((&mut committed).now_or_never().is_none());
    elect(&partition, 1, 2, &[1, 2]);
    assert!((&mut committed).now_or_never().is_none());
    let mut later = Box::pin(partition.committed(end));
    assert!((&mut later).now_or_never().is_none());
    replica_fetched(&partition, 2, end.offset);
    committed.await.unwrap();
    later.await.unwrap();
    // If no other replica remains, the records are committed.
    let end = append(&partition);
    let mut committed = Box::pin(partition.committed(end));
    assert!((&mut committed).now_or_never().is_none());
    become_leader(&partition, 3);
    committed.await.unwrap();
}

/// The first response was lost, and the producer sends the batch again before it is replicated.
#[test]
fn a_retried_append_waits_like_the_first_one() {
    let partition = partition();
    elect(&partition, 1, 1, &[1, 2]);
    let append = || {
        let batch = Batch::parse(&idempotent_batch(7, 0, 0, 1)).unwrap();
        partition.append(batch, None, &mut { usize::MAX }).unwrap()
    };
    let (first, retried) = (append(), append());
    assert_eq!((first.base_offset, first.end), (retried.base_offset, retried.end));
    assert!(!partition.is_committed(retried.end));
    replica_fetched(&partition, 1, 1);
    assert!(partition.is_committed(retried.end));
}

/// The broker is killed between an append and its flush, so the record is only in the page cache.
#[tokio::test(start_paused = true)]
async fn a_retry_after_a_restart_waits_for_the_flush() {
    let disk = SimDisk::new();
    for _start in 0..2 {
        let partition = flushed_after(1, disk.clone());
        let batch = Batch::parse(&idempotent_batch(7, 0, 0, 1)).unwrap();
        let appended = partition.append(batch, None, &mut { usize::MAX }).unwrap();
        assert_eq!((appended.base_offset, partition.log().recovery_point()), (0, 0));
        assert!(partition.awaits_flush(appended.end.offset));
    }
}

/// A partition with this value of `flush.messages`.
fn flushed_after(messages: i64, disk: SimDisk) -> Arc<Partition> {
    let (partition, mut config) = (partition_on(disk), LogConfig::default());
    config.flush.messages = messages;
    partition.log().update_config(Arc::new(config));
    partition
}

#[tokio::test(start_paused = true)]
async fn a_duplicate_waits_for_the_flush_that_flush_messages_requires() {
    let partition = flushed_after(2, SimDisk::new());
    let waits = |sequence| {
        let batch = Batch::parse(&idempotent_batch(7, 0, sequence, 1)).unwrap();
        partition.awaits_flush(partition.append(batch, None, &mut { usize::MAX }).unwrap().end.offset)
    };
    assert_eq!([0, 1, 1].map(waits), [false, true, true]);
    assert_eq!(partition.high_watermark(), 2, "as in Kafka, the high watermark does not wait");
    partition.flushed(2).await.unwrap();
    assert_eq!([1, 2, 2].map(waits), [false; 3]);
}

// Unlike in Kafka: Millrace syncs each record before it is acknowledged or read. Assumption: The end of a sync commits its records,
// also if no further request arrives.
#[tokio::test(start_paused = true)]
async fn only_flushed_records_are_committed() {
    for is_replicated in [false, true] {
        let partition = flushed_after(1, SimDisk::new());
        if is_replicated {
            elect(&partition, 1, 1, &[1, 2]);
        }
        let end = append(&partition);
        if is_replicated {
            replica_fetched(&partition, 1, 1);
        }
        assert_eq!((partition.high_watermark(), partition.is_committed(end)), (0, false));
        partition.committed(end).await.unwrap();
        assert_eq!((partition.high_watermark(), partition.log().recovery_point()), (1, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_flush_that_cannot_open_a_file_is_repeated_without_an_append() {
    let disk = SimDisk::new();
    let partition = flushed_after(1, disk.clone());
    partition.log().set_topic_id(Uuid([1; 16])).unwrap();
    let end = append(&partition);
    disk.fail(Call::Open, "partition.metadata", rustix::io::Errno::MFILE.raw_os_error(), 0, 1);
    assert_eq!(partition.committed(end).await.unwrap_err().code, ErrorCode::KAFKA_STORAGE_ERROR);
    partition.data_dir().flusher().retry();
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert_eq!(partition.high_watermark(), 1);
}

#[tokio::test(start_paused = true)]
async fn flush_ms_flushes_all_records_of_its_interval_together() {
    let (partition, mut config) = (partition(), LogConfig::default());
    config.flush.ms = 100;
    partition.log().update_config(Arc::new(config));
    let mut flushed = Vec::new();
    for _ in 0..3 {
        append(&partition);
        tokio::time::sleep(Duration::from_millis(40)).await;
        flushed.push(partition.log().recovery_point());
    }
    assert_eq!(flushed, [0, 0, 3]);
}

/// Each flush ends while other threads append and start to wait.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_waiting_append_is_woken_and_visible() {
    let partition = flushed_after(1, SimDisk::new());
    let mut producers = tokio::task::JoinSet::new();
    for _ in 0..8 {
        let partition = Arc::clone(&partition);
        producers.spawn(async move {
            for _ in 0..500 {
                let end = append(&partition);
                partition.committed(end).await.unwrap();
                assert!(partition.high_watermark().min(partition.log().recovery_point()) >= end.offset);
            }
        });
    }
    producers.join_all().await;
}

/// After UNKNOWN_SERVER_ERROR, Java's producer would send the records again with a new epoch, and they could be stored twice
/// (KAFKA-14034).
#[test]
fn an_idempotent_producer_repeats_an_append_after_a_disk_error() {
    let disk = SimDisk::new();
    let partition = partition_on(disk.clone());
    let append = |sequence| {
        let batch = Batch::parse(&idempotent_batch(7, 0, sequence, 1)).unwrap();
        partition.append(batch, None, &mut { usize::MAX }).map(|appended| appended.base_offset)
    };
    assert_eq!(append(0), Ok(0));
    for (errno, next) in [(5, 1), (28, 2)] {
        disk.fail(Call::Write, "/data/t-0", errno, 0, 1);
        assert_eq!(append(next).unwrap_err().code, ErrorCode::KAFKA_STORAGE_ERROR);
        assert_eq!(append(next), Ok(i64::from(next)));
    }
    assert_eq!(partition.log().end_offset(), 3);
}

/// The retry would be stored again, or be out of order, after which the producer would repeat it with a new epoch.
#[test]
fn a_new_leader_with_damage_lets_idempotent_producers_wait() {
    let disk = SimDisk::new();
    let partition = partition_on(disk.clone());
    partition.log().set_replicated(true);
    let append = |sequence| {
        let batch = Batch::parse(&idempotent_batch(7, 0, sequence, 1)).unwrap();
        partition.append(batch, None, &mut { usize::MAX }).map(drop).map_err(|failure| failure.code)
    };
    assert_eq!([0, 1].map(append), [Ok(()); 2]);
    let segment = disk.open(Path::new("/data/t-0/00000000000000000000.log"), OpenMode::ReadWrite).unwrap();
    segment.write_all_at(&mut [std::io::IoSlice::new(b"damaged")], 30).unwrap();
    partition.log().verify(0, u64::MAX).unwrap();
    elect(&partition, 2, 1, &[1, 2]);
    elect(&partition, 1, 2, &[1, 2]);
    assert_eq!(append(2), Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    assert!(partition.append(record(), None, &mut { usize::MAX }).is_ok());
}

/// Appends one record of an idempotent producer, and returns its offset.
fn append_sequence(partition: &Partition, producer_id: i64, sequence: i32) -> Result<i64, ErrorCode> {
    let batch = Batch::parse(&idempotent_batch(producer_id, 0, sequence, 1)).unwrap();
    partition
        .append(batch, None, &mut { usize::MAX })
        .map(|it| it.base_offset)
        .map_err(|failure| failure.code)
}

/// The replica was added after DeleteRecords, or has replaced a lost one.
#[test]
fn a_producer_whose_records_were_deleted_continues_at_a_new_leader_with_its_retry() {
    let partition = partition();
    elect(&partition, 2, 1, &[1, 2]);
    partition.continue_in_range(&partition.fetch_position().unwrap(), 1000, 1000).unwrap();
    elect(&partition, 1, 2, &[1, 2]);
    let append = |sequence| append_sequence(&partition, 7, sequence);
    let refused = Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    assert_eq!([1001, 1002, 1002].map(append), [refused; 3], "only the earliest batch may be the first");
    assert_eq!([1000, 1001].map(append), [refused; 2], "this one was in flight to the old leader");
    assert_eq!([1000, 1001, 1002].map(append), [Ok(1000), Ok(1001), Ok(1002)]);
}

// Unlike in Kafka: For a minute after an election, Millrace refuses the first attempt of a batch whose predecessors are missing,
// with an error that producers retry. Assumption: The predecessors may be in flight to the old leader. The retry is treated as in
// Kafka. A producer repeats a batch only after all earlier ones are complete. See also `whose_records_were_deleted`,
// `an_expired_producer_continues`.
#[test]
fn a_new_leader_waits_for_missing_batches_until_the_producer_has_none_left() {
    let partition = partition();
    let append = |sequence| append_sequence(&partition, 7, sequence);
    let refused = Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    elect(&partition, 2, 1, &[1, 2]);
    elect(&partition, 1, 2, &[1, 2]);
    assert_eq!([1, 0, 1, 3].map(append), [refused, Ok(0), Ok(1), refused]);
    elect(&partition, 2, 3, &[1, 2]);
    elect(&partition, 1, 4, &[1, 2]);
    assert_eq!(append(3), refused, "the producer may have sent the missing batch to the other leader");
    assert_eq!(append(3), Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER), "an acknowledged batch is lost");
}

/// KIP-207: the high watermark of a new leader is that of the last response of the earlier one.
#[test]
fn a_new_leader_does_not_know_the_latest_offset() {
    let partition = partition();
    elect(&partition, 1, 1, &[1, 2]);
    append(&partition);
    elect(&partition, 1, 2, &[1, 2]);
    let latest = || partition.latest_offset(FetchIsolation::HighWatermark);
    assert_eq!(latest(), Err(ErrorCode::OFFSET_NOT_AVAILABLE));
    // Consumers that have read the record before do not reset their position.
    assert_eq!(partition.read(1, 1 << 20, true, FetchIsolation::HighWatermark).unwrap().map(drop), None);
    replica_fetched(&partition, 2, 1);
    assert_eq!(latest(), Ok(1));
}

#[tokio::test(start_paused = true)]
async fn deleted_records_wait_for_the_followers() {
    let partition = partition();
    elect(&partition, 1, 1, &[1, 2]);
    partition.isr_manager.set_active_brokers([(1, 1), (2, 2)].into());
    append(&partition);
    replica_fetched(&partition, 1, 1);
    assert_eq!(partition.delete_records(1).unwrap(), 1);
    let deadline = || tokio::time::Instant::now() + Duration::from_secs(5);
    assert_eq!(partition.deleted_before(1, deadline()).await, Err(ErrorCode::REQUEST_TIMED_OUT));
    let fetch = ReplicaFetch {
        leader_epoch: 1,
        replica_id: 2,
        broker_epoch: -1,
        fetch_offset: 1,
        log_start_offset: 1,
    };
    partition.replica_fetched(&fetch, None).unwrap();
    assert_eq!(partition.deleted_before(1, deadline()).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn an_append_waits_for_followers_until_a_deadline() {
    let partition = partition();
    elect(&partition, 1, 1, &[1, 2]);
    let end = append(&partition);
    let deadline = tokio::time::Instant::now() + Duration::from_secs(5);
    let failure = partition.committed_before(end, deadline).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::REQUEST_TIMED_OUT);
}

/// Otherwise the producer would wait for its timeout, and with it all later responses on its connection.
#[tokio::test]
async fn an_append_ends_when_its_topic_is_deleted() {
    let partition = partition();
    elect(&partition, 1, 1, &[1, 2]);
    let end = append(&partition);
    let mut committed = Box::pin(partition.committed(end));
    assert!((&mut committed).now_or_never().is_none());
    partition.end_requests(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    assert_eq!(committed.await.unwrap_err().code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    let failure = partition.committed(end).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "a request that begins to wait later");
}

#[tokio::test]
async fn appends_need_min_insync_replicas() {
    let partition = partition();
    partition.set_min_insync_replicas(2);
    assert_eq!(partition.check_insync_replicas(), Ok(()), "the partition has one replica");
    elect(&partition, 1, 1, &[1, 2]);
    let end = append(&partition);
    let mut committed = Box::pin(partition.committed(end));
    assert!((&mut committed).now_or_never().is_none());
    let leadership = partition.leadership();
    let state = PartitionState { leader_epoch: 1, partition_epoch: 9, replicas: vec![1, 2], isr: vec![1] };
    partition.apply_leadership(leadership, &state);
    assert_eq!(committed.await.unwrap_err().code, ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND);
    assert_eq!(partition.check_insync_replicas(), Err(ErrorCode::NOT_ENOUGH_REPLICAS));
}

/// KIP-320: without this error, the reader would get empty responses forever.
#[test]
fn readers_from_an_unknown_epoch_are_out_of_range() {
    let partition = partition();
    become_leader(&partition, 3);
    partition.append(record(), None, &mut { usize::MAX }).unwrap();
    assert_eq!(partition.diverging_epoch(3, 1), Ok(None));
    assert_eq!(partition.diverging_epoch(3, 2).unwrap().map(|end| (end.epoch, end.end_offset)), Some((3, 1)));
    assert_eq!(partition.diverging_epoch(4, 1), Err(ErrorCode::OFFSET_OUT_OF_RANGE));
}

/// KAFKA-14704: the high watermark in the response belongs to the leader's log.
#[test]
fn a_follower_truncates_before_it_advances_the_high_watermark() {
    let partition = partition();
    elect(&partition, 1, 1, &[1, 2]);
    for _ in 0..3 {
        append(&partition);
    }
    elect(&partition, 2, 2, &[1, 2]);
    let sent = partition.fetch_position().unwrap();
    let diverging_epoch = EpochEndOffset { epoch: 1, end_offset: 1 };
    let data = PartitionData { diverging_epoch, high_watermark: 3, ..PartitionData::default() };
    partition.handle_fetched(&sent, &data, Bytes::new()).unwrap();
    assert_eq!((partition.log().end_offset(), partition.high_watermark()), (1, 0));
}

/// KAFKA-9491, KAFKA-6975.
#[test]
fn a_follower_behind_the_log_start_of_its_leader_begins_there() {
    let partition = partition();
    elect(&partition, 2, 1, &[1, 2]);
    partition.continue_in_range(&partition.fetch_position().unwrap(), 4, 7).unwrap();
    let log = partition.log();
    assert_eq!((log.start_offset(), log.high_watermark(), log.latest_epoch()), (4, 4, -1));
    // The leader's log starts inside of this batch.
    let options = BatchOptions { base_offset: 2, leader_epoch: 1, ..BatchOptions::default() };
    let mut builder = BatchBuilder::new(options);
    for _ in 0..5 {
        builder.append(0, None, Some(b"x"), &[]);
    }
    let data = PartitionData { high_watermark: 9, log_start_offset: 4, ..PartitionData::default() };
    let sent = partition.fetch_position().unwrap();
    partition.handle_fetched(&sent, &data, builder.build().unwrap()).unwrap();
    assert_eq!((log.start_offset(), log.end_offset(), partition.replica_lag()), (4, 7, 2));
}

#[test]
fn a_follower_does_not_skip_the_records_that_kafka_has_tiered() {
    let partition = partition();
    append(&partition);
    elect(&partition, 2, 1, &[2]);
    let sent = partition.fetch_position().unwrap();
    let error_code = ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE;
    let data = PartitionData { error_code, high_watermark: 9, ..PartitionData::default() };
    let failure = partition.handle_fetched(&sent, &data, Bytes::new()).err().unwrap();
    assert!(failure.message.unwrap().contains("millrace migrate check"));
    assert_eq!((partition.log_start_offset(), partition.fetch_position()), (0, Some(sent)));
}

/// Starts a transaction of producer `id`, in the first protocol. The result appends its batch.
fn verify(partition: &Partition, id: i64) -> impl Fn() -> Result<AppendResult, ErrorCode> {
    let producer = millrace_protocol::records::ProducerState { id, epoch: 0, base_sequence: 0 };
    let guard = partition.start_verification(producer, false).unwrap();
    move || {
        let options = BatchOptions { producer: Some(producer), transactional: true, ..Default::default() };
        let batch = Batch::parse(&millrace_tests::records::build(options, &[b"x", b"y"])).unwrap();
        partition.append(batch, Some(guard), &mut { usize::MAX }).map_err(|failure| failure.code)
    }
}

fn end_transaction(
    partition: &Partition,
    producer_id: i64,
    is_commit: bool,
) -> Result<OffsetAndEpoch, ErrorCode> {
    let marker = TransactionMarker { is_commit, coordinator_epoch: 0 };
    let end = EndTransaction { producer_id, producer_epoch: 0, marker, transaction_version: 1 };
    partition.append_marker(&end).map_err(|failure| failure.code)
}

#[test]
fn a_verification_is_void_after_another_leader() {
    let partition = partition();
    elect(&partition, 1, 1, &[1, 2]);
    let (early, late) = (verify(&partition, 1), verify(&partition, 2));
    elect(&partition, 1, 2, &[1, 2]);
    early().unwrap();
    elect(&partition, 2, 3, &[1, 2]);
    assert_eq!(end_transaction(&partition, 1, true), Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    elect(&partition, 1, 4, &[1, 2]);
    assert_eq!(late().unwrap_err(), ErrorCode::NOT_LEADER_OR_FOLLOWER);
}

#[test]
fn consumers_wait_until_a_marker_is_replicated() {
    let partition = partition();
    elect(&partition, 1, 1, &[1, 2]);
    verify(&partition, 1)().unwrap();
    replica_fetched(&partition, 1, 2);
    let fetch = FetchWaiter::with_isolation(1, true);
    partition.waiters().register(partition.log(), &fetch);
    let end = end_transaction(&partition, 1, true).unwrap();
    assert!(!partition.is_committed(end) && fetch.woken().now_or_never().is_none());
    assert_eq!(partition.upper_bound(FetchIsolation::LastStable), 0);
    replica_fetched(&partition, 1, 3);
    assert!(partition.is_committed(end) && fetch.woken().now_or_never().is_some());
    assert_eq!(partition.upper_bound(FetchIsolation::LastStable), 3);
}

/// As Kafka's `UnifiedLog.truncateTo`, which rebuilds the producers. The coordinator repeats the marker after this error.
#[tokio::test]
async fn a_marker_that_the_next_leader_lacks_leaves_its_transaction_open() {
    let partition = partition();
    let stable = || partition.upper_bound(FetchIsolation::LastStable);
    elect(&partition, 1, 1, &[1, 2]);
    verify(&partition, 1)().unwrap();
    replica_fetched(&partition, 1, 2);
    let end = end_transaction(&partition, 1, false).unwrap();
    assert_eq!((stable(), partition.oldest_open_transaction()), (0, None));

    elect(&partition, 2, 2, &[1, 2]);
    assert_eq!(partition.committed(end).await.unwrap_err().code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    let diverging_epoch = EpochEndOffset { epoch: 1, end_offset: 2 };
    let data = PartitionData { diverging_epoch, high_watermark: 2, ..PartitionData::default() };
    partition.handle_fetched(&partition.fetch_position().unwrap(), &data, Bytes::new()).unwrap();
    assert_eq!((stable(), partition.oldest_open_transaction().map(|it| it.first_offset)), (0, Some(0)));

    elect(&partition, 1, 3, &[1, 2]);
    end_transaction(&partition, 1, false).unwrap();
    assert_eq!(stable(), 0);
    replica_fetched(&partition, 3, 3);
    let (_, aborted) = partition.read_committed(0, 1 << 20, true).unwrap().unwrap();
    assert_eq!((stable(), aborted.len()), (3, 1));
}

#[test]
fn markers_and_aborted_batches_are_no_lag() {
    let partition = partition();
    let skipped =
        || (0..=partition.high_watermark()).map(|it| partition.skip_markers(it)).collect::<Vec<_>>();
    verify(&partition, 1)().unwrap();
    verify(&partition, 2)().unwrap();
    end_transaction(&partition, 2, false).unwrap();
    assert_eq!(skipped(), [0, 1, 2, 3, 4, 5], "a consumer does not get past an open transaction");
    end_transaction(&partition, 1, true).unwrap();
    assert_eq!(skipped(), [0, 1, 6, 6, 6, 6, 6]);
    append(&partition);
    assert_eq!(skipped(), [0, 1, 6, 6, 6, 6, 6, 7]);
}

/// The records are read after the response has begun, so only the next Fetch can report it (KAFKA-16304).
#[test]
fn records_that_cannot_be_sent_are_a_disk_error() {
    let disk = SimDisk::new();
    let partition = partition_on(disk.clone());
    append(&partition);
    let read = || partition.read(0, 1000, true, FetchIsolation::HighWatermark);
    let range = read().unwrap().unwrap();
    disk.fail(Call::Read, "0.log", 5, 0, 1);
    assert!(range.read_at(&mut [0; 10], 0).is_err());
    assert_eq!(read().unwrap_err().code, ErrorCode::KAFKA_STORAGE_ERROR);
    assert!(partition.data_dir().error().unwrap().to_string().contains("0.log"));
    assert!(read().is_ok(), "the disk may work again");
}

/// A new leadership waits for a slow append, and all other requests to the partition wait behind it.
#[test]
fn waiting_for_the_leadership_does_not_delay_other_tasks() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
    let partition = partition();
    let changing = partition.leadership.write();
    let (sender, started) = std::sync::mpsc::channel();
    let shared = Arc::clone(&partition);
    let waiting = runtime.spawn(async move {
        tokio::spawn(async move { sender.send(()) });
        shared.leader_epoch()
    });
    started.recv_timeout(Duration::from_secs(30)).expect("the other task waits too");
    drop(changing);
    assert_eq!(runtime.block_on(waiting).unwrap(), 0);
}

/// A broker has both for each replica, in an `Arc`. The allocator's next sizes are 384 and 1,024 bytes.
#[test]
fn a_partition_and_its_log_fit_their_size_classes() {
    let [partition, log] =
        [size_of::<Partition>(), size_of::<Log>()].map(|size| size + 2 * size_of::<usize>());
    assert!(partition <= 320 && log <= 896, "{partition} and {log} bytes");
}
