//! Batches that repeat sequence numbers, with the same records or with others.

use bytes::Bytes;
use millrace_protocol::records::{
    BatchBuilder, BatchOptions, Compression, Header, ProducerState, TimestampType,
};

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

// Unlike in Kafka: Millrace refuses one of the last five batches as out of order if it differs from the stored one. Assumption:
// The producer has started its sequence again. Kafka acknowledges and drops the batch. A retry keeps its keys, values and
// headers, except those of tracing. If it gets new timestamps, it arrives before the stored batch is deleted. See also
// `a_reused_sequence`.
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

/// A batch of producer 7 with one record for each character, built `later_ms` after [`NOW_MS`].
fn letters(base_sequence: i32, values: &str, later_ms: i64, compression: Compression) -> Bytes {
    let producer = Some(ProducerState { id: 7, epoch: 0, base_sequence });
    let mut builder = BatchBuilder::new(BatchOptions { producer, compression, ..BatchOptions::default() });
    for value in values.bytes() {
        builder.append(NOW_MS + later_ms, None, Some(&[value]), &[]);
    }
    builder.build().unwrap()
}

// Unlike in Kafka: Millrace stores new records that reuse the sequence number of their producer's latest batch, as KafkaJS sends
// them after a lost response. Assumption: A retry that gets new timestamps keeps its first key and value. Otherwise it is stored
// twice. So is a batch that KafkaJS repeats with other sequence numbers, as in Kafka. See also
// `test_kafkajs_continues_after_a_lost_response`.
#[test]
fn a_reused_sequence_stores_new_records_and_no_retry() {
    let settings: [fn(&mut LogConfig); 3] = [
        |_| {},
        |config| config.message.timestamp_type = TimestampType::LogAppendTime,
        |config| config.message.compression = CompressionPolicy::Codec(Compression::Gzip),
    ];
    for (change, new) in settings.into_iter().flat_map(|change| ["x", "xy", "xyz"].map(|new| (change, new))) {
        let log = Fixture::with(change).open();
        log.append(letters(0, "ab", 0, Compression::Lz4), &CLIENT).unwrap();
        for codec in Compression::ALL {
            assert_eq!(repeat(&log, letters(0, "ab", 1, codec)), Some(0), "a retry that was built again");
            assert_eq!(repeat(&log, letters(0, "a", 1, codec)), None, "a retry that was split");
            assert_eq!(repeat(&log, letters(0, "abc", 1, codec)), None, "a retry that has grown");
            assert_eq!(repeat(&log, letters(0, "b", 0, codec)), None, "a retry without its first record");
            assert_eq!(repeat(&log, letters(0, "cd", -1, codec)), None, "a delayed request");
        }

        assert_eq!(log.append(letters(0, new, 2, Compression::Lz4), &CLIENT).unwrap().base_offset, 2);
        assert_eq!(repeat(&log, letters(0, new, 3, Compression::None)), Some(2));
        assert_eq!(repeat(&log, letters(0, "ab", 0, Compression::Lz4)), (new.len() != 2).then_some(0));
        log.append(letters(new.len() as i32, "!", 4, Compression::Lz4), &CLIENT).unwrap();
        assert_eq!(log.values().concat(), format!("ab{new}!"));
    }
}

#[test]
fn a_reused_sequence_is_stored_once_across_leader_changes_and_restarts() {
    let batches = [(0, "abc", 0), (0, "x", 1), (1, "y", 2)]
        .map(|(at, values, ms)| letters(at, values, ms, Compression::None));
    let leader = Fixture::new().open();
    let offsets = batches.clone().map(|batch| leader.append(batch, &CLIENT).unwrap().base_offset);

    for (upper_bound, restarts) in [3, 4, 5].into_iter().flat_map(|end| [(end, false), (end, true)]) {
        let mut fixture = Fixture::new();
        let mut follower = fixture.open();
        let request = crate::ReadRequest { offset: 0, max_bytes: 1000, upper_bound, min_one_batch: true };
        follower.append_as_follower(leader.read_bytes(&request), NOW_MS).unwrap();
        if restarts {
            follower.close().unwrap();
            fixture.restart();
            follower = fixture.open_clean();
        }
        assert_eq!(follower.end_offset(), upper_bound);

        let elected = AppendOptions { leader_epoch: 1, ..CLIENT };
        for (batch, offset) in batches.iter().zip(offsets).skip(1) {
            assert_eq!(follower.append(batch.clone(), &elected).unwrap().base_offset, offset);
        }
        assert_eq!(follower.values().concat(), "abcxy");
    }
}

#[test]
fn a_reused_sequence_does_not_overtake_a_refused_batch() {
    let log = Fixture::new().open();
    log.append(producer_batch(7, 0, &["a"]), &CLIENT).unwrap();
    log.append(producer_batch(7, 1, &["b"]), &CLIENT).unwrap();
    assert_eq!(repeat(&log, letters(0, "x", 1, Compression::None)), None);
    assert_eq!(repeat(&log, letters(1, "y", 1, Compression::None)), None);

    for (sequence, is_reused) in [(1, true), (5, false)] {
        let error = log.append(producer_batch(7, sequence, &["z"]), &CLIENT).unwrap_err();
        assert_eq!(error.is_reused_sequence(), is_reused, "{error}");
    }
}

#[test]
fn a_reused_sequence_is_refused_in_a_transaction() {
    let log = Fixture::new().open();
    let producer = ProducerState { id: 7, epoch: 0, base_sequence: 0 };
    let send = |timestamp_ms, value: &str| {
        let options =
            BatchOptions { producer: Some(producer), transactional: true, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        builder.append(timestamp_ms, None, Some(value.as_bytes()), &[]);
        let guard = log.start_verification(producer, false, 0).unwrap();
        log.append_with_guard(builder.build_batch().unwrap().into(), &CLIENT, Some(guard))
    };
    send(NOW_MS, "a").unwrap();
    assert!(matches!(send(NOW_MS + 1, "b"), Err(LogError::OutOfOrderSequence { .. })));
    assert_eq!(repeat(&log, letters(0, "b", 1, Compression::None)), None);
}

#[test]
fn a_reused_sequence_is_not_acknowledged_with_other_headers_or_after_a_deletion() {
    let with_ids = |timestamp_ms, ids: &[&'static str]| {
        let producer = Some(ProducerState { id: 7, epoch: 0, base_sequence: 0 });
        let mut builder = BatchBuilder::new(BatchOptions { producer, ..BatchOptions::default() });
        let mut headers: Vec<_> =
            ids.iter().map(|id| Header { key: "id".into(), value: Some((*id).into()) }).collect();
        headers.push(Header { key: "traceparent".into(), value: Some(format!("{timestamp_ms}").into()) });
        builder.append(timestamp_ms, None, Some(b"value"), &headers);
        builder.build().unwrap()
    };
    let log = Fixture::new().open();
    log.append(with_ids(NOW_MS, &["1"]), &CLIENT).unwrap();
    assert_eq!(repeat(&log, with_ids(NOW_MS + 1, &["2"])), None);
    assert_eq!(repeat(&log, with_ids(NOW_MS + 1, &["1", "2"])), Some(0), "an interceptor has run again");

    log.roll(NOW_MS).unwrap();
    log.advance_high_watermark(1);
    log.delete_records(1).unwrap();
    assert_eq!(log.apply_retention(NOW_MS).unwrap(), 1);
    assert_eq!(repeat(&log, letters(0, "x", 1, Compression::None)), None);
    assert_eq!(repeat(&log, with_ids(NOW_MS, &["1"])), Some(0));
}

#[test]
fn a_reused_sequence_is_refused_if_records_would_be_stored_twice_in_the_partition() {
    let batch = |key: Option<&str>, records: &[(i64, &str)]| {
        let producer = Some(ProducerState { id: 7, epoch: 0, base_sequence: 0 });
        let mut builder = BatchBuilder::new(BatchOptions { producer, ..BatchOptions::default() });
        for (later_ms, value) in records {
            builder.append(NOW_MS + later_ms, key.map(str::as_bytes), Some(value.as_bytes()), &[]);
        }
        builder.build().unwrap()
    };

    // Another send of KafkaJS comes between a request and its retry.
    let log = Fixture::new().open();
    log.append(batch(Some("key"), &[(0, "a")]), &CLIENT).unwrap();
    assert_eq!(repeat(&log, batch(Some("key"), &[(1, "b")])), None);
    assert_eq!(repeat(&log, batch(Some("key"), &[(2, "a")])), Some(0));

    // The source of a continued copy has lost its first record, and gained one.
    let log = Fixture::new().open();
    log.append(batch(None, &[(0, "a"), (1, "b")]), &CLIENT).unwrap();
    assert_eq!(repeat(&log, batch(None, &[(1, "b"), (2, "c")])), None);
    assert_eq!(log.append(batch(None, &[(-9, "x"), (2, "y")]), &CLIENT).unwrap().base_offset, 2);
}
