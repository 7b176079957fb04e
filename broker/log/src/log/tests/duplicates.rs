//! Batches that repeat sequence numbers, with the same records or with others.

use bytes::Bytes;
use millrace_protocol::records::{BatchBuilder, BatchOptions, Compression, ProducerState, TimestampType};

use crate::config::CompressionPolicy;
use crate::tests::*;
use crate::{AppendOptions, Log, LogConfig, LogError};

/// Two records of producer 7.
fn records(base_sequence: i32, value: &str, timestamp_ms: i64, compression: Compression) -> Bytes {
    let producer = Some(ProducerState { id: 7, epoch: 0, base_sequence });
    let mut builder = BatchBuilder::new(BatchOptions { producer, compression, ..BatchOptions::default() });
    builder.append(timestamp_ms, None, Some(b"first"), &[]);
    builder.append(timestamp_ms, None, Some(value.as_bytes()), &[]);
    builder.build().unwrap()
}

/// The offset of the first append, or `None` if the batch is out of order.
fn repeat(log: &Log, batch: Bytes) -> Option<i64> {
    let end_offset = log.end_offset();
    let result = log.append(batch, &AppendOptions { now_ms: NOW_MS + 5, ..CLIENT });
    assert_eq!(log.end_offset(), end_offset);
    match result {
        Err(LogError::OutOfOrderSequence { .. }) => None,
        result => Some(result.unwrap().base_offset),
    }
}

#[test]
fn a_restarted_sequence_with_other_records_is_no_duplicate() {
    let settings: [fn(&mut LogConfig); 3] = [
        |_| {},
        |config| config.message.timestamp_type = TimestampType::LogAppendTime,
        |config| config.message.compression = CompressionPolicy::Codec(Compression::Gzip),
    ];
    for (change, codec) in
        settings.into_iter().flat_map(|it| [(it, Compression::None), (it, Compression::Lz4)])
    {
        let log = Fixture::with(change).open();
        for n in 0..20 {
            log.append(records(n * 2, "old", NOW_MS, codec), &CLIENT).unwrap();
        }
        for n in 0..20 {
            let offset = Some(i64::from(n) * 2);
            assert_eq!(repeat(&log, records(n * 2, "new", NOW_MS, codec)), None, "batch {n}");
            assert_eq!(repeat(&log, records(n * 2, "old", NOW_MS, codec)), offset);
            // Sarama's retry can have a new timestamp, and is one of the last five batches.
            assert_eq!(repeat(&log, records(n * 2, "old", NOW_MS + 1, codec)), offset.filter(|_| n >= 15));
        }
        assert_eq!(repeat(&log, producer_batch(7, 0, &["first"])), None, "a part of a batch");
    }
}

#[test]
fn a_repeated_batch_is_found_behind_many_records_of_several_producers() {
    let log = Fixture::with(|config| config.segment.bytes = 4 << 20).open();
    let value = "x".repeat(4000);
    // More than a search reads.
    for sequence in 0..2000 {
        for id in 0..3 {
            log.append(producer_batch(id, sequence, &[&value]), &CLIENT).unwrap();
        }
    }
    for sequence in [0, 1, 999, 1994] {
        assert_eq!(repeat(&log, producer_batch(1, sequence, &[&value])), Some(i64::from(sequence) * 3 + 1));
        assert_eq!(repeat(&log, producer_batch(1, sequence, &["other"])), None);
    }
}

#[test]
fn a_batch_that_is_not_found_is_a_duplicate_only_among_the_last_five() {
    let log = Fixture::new().open();
    log.append(producer_batch(7, 0, &["x"]), &CLIENT).unwrap();
    let value = "x".repeat(100_000);
    for _ in 0..300 {
        log.put(&[&value]);
    }
    for sequence in 1..10 {
        log.append(producer_batch(7, sequence, &["x"]), &CLIENT).unwrap();
    }
    assert_eq!(repeat(&log, producer_batch(7, 0, &["x"])), None, "the search has a limit");
    assert_eq!(repeat(&log, producer_batch(7, 4, &["x"])), Some(304));

    log.roll(NOW_MS).unwrap();
    log.advance_high_watermark(log.end_offset());
    log.delete_records(log.end_offset()).unwrap();
    assert_eq!(log.apply_retention(NOW_MS).unwrap(), 1);
    assert_eq!(repeat(&log, producer_batch(7, 4, &["x"])), None);
    assert_eq!(repeat(&log, producer_batch(7, 5, &["x"])), Some(305));
}
