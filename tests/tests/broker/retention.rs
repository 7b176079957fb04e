//! Retention while clients produce and consume.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use millrace_protocol::records::{BATCH_HEADER_BYTES, BatchBuilder, BatchHeader, BatchOptions};
use millrace_tests::records::{batch, fetch, produce, values};
use millrace_tests::{Connection, DEADLINE, Millrace, until};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

const MIB: usize = 1 << 20;
const SEGMENT: (&str, &str) = ("segment.bytes", "1048576");
const RECORD_BYTES: usize = 64 << 10;
const RECORDS: i64 = 600;
/// The producer waits for retention at this number of records, so that the log start offset moves repeatedly.
const RECORDS_AT_ONCE: i64 = (16 * MIB / RECORD_BYTES) as i64;

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64
}

fn broker() -> Millrace {
    Millrace::start(&["log.retention.check.interval.ms=100"])
}

fn offset_of(connection: &mut Connection, topic: &str, timestamp: i64) -> i64 {
    let partition = ListOffsetsPartition { timestamp, ..Default::default() };
    let topic = ListOffsetsTopic { name: topic.to_owned(), partitions: vec![partition] };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
    let found = connection.request(&request, 7).topics.remove(0).partitions.remove(0);
    assert_eq!(found.error_code, ErrorCode::NONE);
    found.offset
}

/// A large record that begins with its offset.
fn value(offset: i64) -> Vec<u8> {
    let mut value = offset.to_string().into_bytes();
    value.resize(RECORD_BYTES, b' ');
    value
}

fn check(offset: i64, read: &[u8]) {
    assert!(read == value(offset), "offset {offset} holds {}", String::from_utf8_lossy(&read[..8]));
}

/// Consumes from the log start offset, and restarts there only after the next offset was deleted. Returns the
/// number of records and of restarts.
fn follow(mut connection: Connection, topic: &str, done: &AtomicBool) -> (usize, usize) {
    let (mut seen, mut passed, mut next) = (0, 0, 0);
    let deadline = Instant::now() + 4 * DEADLINE;
    loop {
        assert!(Instant::now() < deadline, "the producer is not done, at offset {next}");
        let last_look = done.load(Ordering::Acquire);
        let response = fetch(&mut connection, topic, next, 4 * RECORD_BYTES as i32);
        if response.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
            let earliest = offset_of(&mut connection, topic, EARLIEST);
            assert!(earliest > next, "offset {next} is out of range, but the log start offset is {earliest}");
            (passed, next) = (passed + 1, earliest);
            continue;
        }
        let records = values(&response);
        for (offset, record) in &records {
            assert_eq!(*offset, next, "a record was skipped");
            check(*offset, record);
            next += 1;
        }
        seen += records.len();
        if last_look && records.is_empty() {
            assert_eq!(next, offset_of(&mut connection, topic, LATEST), "the end was not reached");
            return (seen, passed);
        }
    }
}

/// Signals the end to the consumer, also if the producer panics.
struct Done<'a>(&'a AtomicBool);

impl Drop for Done<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

/// Produces while a consumer follows. `watch` checks each new log start offset, given the time at which each
/// record was produced. Returns how often the log start offset moved.
fn grow(broker: &Millrace, topic: &str, watch: impl Fn(i64, &[i64])) -> usize {
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        let reading = scope.spawn(|| follow(broker.connect(), topic, &done));
        let writing = Done(&done);
        let (mut writer, mut written_ms) = (broker.connect(), Vec::new());
        let (mut start, mut moves) = (0, 0);
        for offset in 0..RECORDS {
            // Taken before the record is created, so that the record is never older.
            written_ms.push(now_ms());
            let written = produce(&mut writer, topic, batch(&[&value(offset)]));
            assert_eq!((written.error_code, written.base_offset), (ErrorCode::NONE, offset));
            start = until("retention deletes records", || {
                let found = offset_of(&mut writer, topic, EARLIEST);
                if found != start {
                    assert!(found > start && found <= offset + 1, "from {start} to {found}");
                    watch(found, &written_ms);
                    moves += 1;
                    start = found;
                }
                (offset + 1 - found < RECORDS_AT_ONCE).then_some(found)
            });
        }
        drop(writing);
        let (seen, passed) = reading.join().unwrap();
        assert!(seen as i64 >= RECORDS_AT_ONCE, "{seen} records, {passed} restarts");
        moves
    })
}

/// A copy of `batch` with another maximum timestamp in its header.
fn with_max_timestamp(batch: &[u8], max_timestamp: i64) -> Bytes {
    let header = BatchHeader { max_timestamp, ..BatchHeader::parse(batch).unwrap() };
    let records = &batch[BATCH_HEADER_BYTES..];
    [&header.with_crc(records).to_bytes()[..], records].concat().into()
}

fn one_record(timestamp_ms: i64) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(timestamp_ms, None, Some(b"value"), &[]);
    builder.build().unwrap()
}

#[test]
fn records_with_wrong_batch_timestamps_are_kept() {
    let broker = broker();
    let mut connection = broker.connect();
    let written_ms = now_ms();
    for topic in ["librdkafka", "sarama", "expired"] {
        broker.create_topic(topic, &[("retention.ms", "604800000")]);
    }
    // librdkafka with `timestamp=-1`, and Sarama before 1.45.1.
    for (topic, batch) in [
        ("librdkafka", with_max_timestamp(&one_record(-1), 0)),
        ("sarama", with_max_timestamp(&one_record(written_ms), -1)),
    ] {
        assert_eq!(produce(&mut connection, topic, batch).error_code, ErrorCode::NONE);
    }
    // When the second expired record is deleted, retention has checked every partition.
    for end in 1..=2 {
        assert_eq!(produce(&mut connection, "expired", one_record(1)).error_code, ErrorCode::NONE);
        until("the expired record is deleted", || {
            (offset_of(&mut connection, "expired", EARLIEST) == end).then_some(())
        });
    }
    for topic in ["librdkafka", "sarama"] {
        let watermarks = [EARLIEST, LATEST].map(|at| offset_of(&mut connection, topic, at));
        assert_eq!(watermarks, [0, 1], "{topic}");
    }
    assert_eq!(offset_of(&mut connection, "sarama", written_ms), 0, "not found by its timestamp");
    assert_eq!(offset_of(&mut connection, "sarama", written_ms + 1), -1);
}

#[test]
fn retention_bytes_deletes_only_the_excess() {
    const RETENTION_BYTES: usize = 3 * MIB;
    let broker = broker();
    let limit = RETENTION_BYTES.to_string();
    broker.create_topic("by-size", &[SEGMENT, ("retention.bytes", &limit), ("retention.ms", "-1")]);
    let kept_bytes = |start: i64, end: usize| (end - start as usize) * (RECORD_BYTES + 100);
    let moves = grow(&broker, "by-size", |start, written_ms| {
        assert!(
            kept_bytes(start, written_ms.len()) >= RETENTION_BYTES,
            "too many records were deleted, up to {start}"
        );
    });
    assert!(moves >= 2, "the start moved {moves} times");
    let mut connection = broker.connect();
    until("the log is within its limit", || {
        let start = offset_of(&mut connection, "by-size", EARLIEST);
        (kept_bytes(start, RECORDS as usize) < RETENTION_BYTES + 2 * MIB).then_some(())
    });
    assert_eq!(offset_of(&mut connection, "by-size", LATEST), RECORDS);
}

#[test]
fn retention_ms_deletes_only_expired_records() {
    const RETENTION_MS: i64 = 1_500;
    let mut broker = broker();
    let limit = RETENTION_MS.to_string();
    broker.create_topic("by-time", &[SEGMENT, ("retention.ms", &limit), ("file.delete.delay.ms", "0")]);
    let moves = grow(&broker, "by-time", |start, written_ms| {
        let youngest_ms = now_ms() - written_ms[start as usize - 1];
        assert!(youngest_ms > RETENTION_MS, "offset {} was {youngest_ms} ms old", start - 1);
    });
    assert!(moves >= 2, "the start moved {moves} times");
    let mut connection = broker.connect();
    until("all records are deleted", || {
        (offset_of(&mut connection, "by-time", EARLIEST) == RECORDS).then_some(())
    });
    // The files are deleted, except for an empty segment.
    until("the files are deleted", || {
        let files = std::fs::read_dir(broker.data.join("by-time-0")).unwrap();
        let bytes: u64 = files.filter_map(|file| file.ok()?.metadata().ok()).map(|about| about.len()).sum();
        (bytes < RECORD_BYTES as u64).then_some(())
    });
    broker.process.kill();
    broker.restart();
    let mut connection = broker.connect();
    assert_eq!(offset_of(&mut connection, "by-time", EARLIEST), RECORDS, "deleted records are back");
    assert_eq!(produce(&mut connection, "by-time", batch(&[b"on"])).base_offset, RECORDS);
}
