//! Appends batches with one or two wrong header fields to Kafka's log and to Millrace's, and compares the errors and the
//! stored headers.

use std::fmt::Write as _;

use bytes::Bytes;
use millrace_log::config::{CleanupPolicy, CompressionPolicy};
use millrace_log::{AppendOptions, AppendOrigin, Log, LogConfig, LogError, ReadRequest};
use millrace_protocol::records::{
    BATCH_HEADER_BYTES, Batch, BatchBuilder, BatchHeader, BatchOptions, Compression, TimestampType,
};

use crate::java::Java;
use crate::logs::{Fixture, NOW_MS};

/// A header field with wrong values.
type Field = (&'static str, fn(&mut BatchHeader, i64), &'static [i64]);

const FIELDS: &[Field] = &[
    ("baseOffset", |header, value| header.base_offset = value, &[-1, 1]),
    ("leaderEpoch", |header, value| header.leader_epoch = value as i32, &[7]),
    // LogAppendTime, a transaction, a control batch, a delete horizon.
    ("attributes", |header, value| header.attributes.0 |= value as i16, &[0x08, 0x10, 0x20, 0x40]),
    ("lastOffsetDelta", |header, value| header.last_offset_delta = value as i32, &[-1, 0, 2, INT_MAX - 1]),
    ("baseTimestamp", |header, value| header.base_timestamp = value, &[-5, -1, 0, NOW_MS - 6, NOW_MS + 1]),
    (
        "maxTimestamp",
        |header, value| header.max_timestamp = value,
        &[-5, -1, 0, NOW_MS - 1, NOW_MS + 1, NOW_MS + DAY_MS],
    ),
    ("producerId", |header, value| header.producer_id = value, &[-2, 7]),
    ("producerEpoch", |header, value| header.producer_epoch = value as i16, &[-2, 0]),
    ("baseSequence", |header, value| header.base_sequence = value as i32, &[-2, 0, INT_MAX]),
    ("recordCount", |header, value| header.record_count = value as i32, &[-1, 0, 1, 3, INT_MAX]),
];
const INT_MAX: i64 = i32::MAX as i64;
const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// The stored header, or the error.
type Answer = Result<BatchHeader, String>;

/// The same topic settings for Kafka and for Millrace.
type Topic = (&'static str, fn(&mut LogConfig));

const TOPICS: &[Topic] = &[
    ("", |_| {}),
    ("cleanup.policy=compact", |config| {
        config.retention.policy = CleanupPolicy { delete: false, compact: true };
    }),
    ("message.timestamp.type=LogAppendTime", |config| {
        config.message.timestamp_type = TimestampType::LogAppendTime;
    }),
    ("message.timestamp.before.max.ms=1000", |config| config.message.timestamp_before_max_ms = 1000),
    ("compression.type=lz4", |config| {
        config.message.compression = CompressionPolicy::Codec(Compression::Lz4);
    }),
];

/// A header field with a wrong value.
#[derive(Clone, Copy)]
struct Wrong {
    field: &'static str,
    set: fn(&mut BatchHeader, i64),
    value: i64,
}

fn wrong_fields() -> impl Iterator<Item = Wrong> {
    FIELDS
        .iter()
        .flat_map(|&(field, set, values)| values.iter().map(move |&value| Wrong { field, set, value }))
}

/// A valid batch and its name.
fn good(compression: Compression, timestamps_ms: &[i64]) -> (String, Bytes) {
    let mut builder = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
    for timestamp_ms in timestamps_ms {
        builder.append(*timestamp_ms, Some(b"key"), Some(b"value"), &[]);
    }
    (format!("{compression} {}", timestamps_ms.len()), builder.build().unwrap())
}

/// The batch with these fields and a valid checksum.
fn changed((name, batch): &(String, Bytes), fields: &[Wrong]) -> (String, Bytes) {
    let mut header = BatchHeader::parse(batch).unwrap();
    let mut name = name.clone();
    for Wrong { field, set, value } in fields {
        set(&mut header, *value);
        write!(name, " {field}={value}").unwrap();
    }
    let records = &batch[BATCH_HEADER_BYTES..];
    (name, Bytes::from([&header.with_crc(records).to_bytes()[..], records].concat()))
}

/// Batches with at most one wrong field.
fn singles() -> Vec<(String, Bytes)> {
    let batches = [
        good(Compression::None, &[NOW_MS - 5, NOW_MS]),
        good(Compression::None, &[NOW_MS]),
        good(Compression::Gzip, &[NOW_MS - 5, NOW_MS]),
    ];
    let wrong = batches.iter().flat_map(|batch| wrong_fields().map(|field| changed(batch, &[field])));
    batches.iter().cloned().chain(wrong).collect()
}

/// Batches with two wrong fields.
fn pairs() -> Vec<(String, Bytes)> {
    let batch = good(Compression::None, &[NOW_MS - 5, NOW_MS]);
    let pairs = wrong_fields().enumerate().flat_map(|(at, first)| {
        let seconds = wrong_fields().skip(at + 1).filter(move |second| second.field != first.field);
        seconds.map(move |second| [first, second])
    });
    pairs.map(|fields| changed(&batch, &fields)).collect()
}

/// Parses a result of `LogOracle.java`.
fn by_kafka(line: &str) -> Answer {
    let digits = |at: usize| u8::from_str_radix(line.get(at..at + 2)?, 16).ok();
    let batch: Option<Vec<u8>> = (0..line.len()).step_by(2).map(digits).collect();
    batch.map(|batch| stored(batch.into())).ok_or_else(|| line.to_owned())
}

/// Appends a batch to Millrace's log.
fn by_millrace(log: &Log, batch: Bytes) -> Answer {
    let options = AppendOptions { origin: AppendOrigin::Client, leader_epoch: 3, now_ms: NOW_MS };
    match log.append(batch, &options) {
        Ok(appended) => {
            let offset = appended.base_offset;
            let request = ReadRequest { offset, max_bytes: 1, upper_bound: i64::MAX, min_one_batch: true };
            Ok(stored(log.read(&request).unwrap().unwrap().read_to_bytes().unwrap()))
        }
        // The broker's error codes.
        Err(LogError::InvalidRecord(_) | LogError::RejectedRecords { timestamps: false, .. }) => {
            Err("INVALID_RECORD".to_owned())
        }
        Err(LogError::InvalidTimestamp { .. } | LogError::RejectedRecords { timestamps: true, .. }) => {
            Err("INVALID_TIMESTAMP".to_owned())
        }
        Err(other) => Err(format!("{other:?}")),
    }
}

/// The header without fields that depend on earlier batches or the codec.
fn stored(batch: Bytes) -> BatchHeader {
    let batch = Batch::parse(&batch).unwrap();
    batch.check_crc().unwrap();
    BatchHeader { base_offset: 0, length: 0, crc: 0, ..batch.header }
}

#[test]
fn invalid_headers_are_corrected_or_rejected_as_in_kafka() {
    let java = Java::find();
    let mut cases: Vec<_> = TOPICS.iter().map(|topic| (topic, singles())).collect();
    cases[0].1.extend(pairs());
    let mut input = String::new();
    for ((settings, _), batches) in &cases {
        writeln!(input, "topic {settings}").unwrap();
        for (_, batch) in batches {
            batch.iter().for_each(|byte| write!(input, "{byte:02x}").unwrap());
            input.push('\n');
        }
    }
    let fixture = Fixture::new();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), input).unwrap();
    let output = java.oracle(&["append", &fixture.dir_text(), file.path().to_str().unwrap()]);
    let mut answers = output.lines();
    let mut differences = Vec::new();
    for ((settings, change), batches) in cases {
        let fixture = Fixture::new();
        let log = fixture.open_with(false, |config| {
            config.segment.bytes = 1 << 20;
            change(config);
        });
        for (name, batch) in batches {
            let sent = BatchHeader::parse(&batch).unwrap();
            let (kafka, millrace) = (by_kafka(answers.next().unwrap()), by_millrace(&log, batch));
            // An unexpected exception in Kafka cannot be compared.
            let is_known = kafka != Err("UNKNOWN_SERVER_ERROR".to_owned());
            if sent.attributes.is_transactional() && sent.producer_id < 0 && kafka.is_ok() {
                // No coordinator could end such a transaction.
                assert_eq!(millrace, Err("INVALID_RECORD".to_owned()), "[{settings}] {name}");
            } else if is_known && kafka != millrace {
                differences.push(format!("[{settings}] {name}\nKafka    {kafka:?}\nMillrace {millrace:?}\n"));
            }
        }
    }
    assert_eq!(answers.next(), None);
    assert!(differences.is_empty(), "{} differences\n{}", differences.len(), differences.concat());
}
