//! Tests of each rule.

use millrace_protocol::records::ProducerState;

use super::*;
use crate::config::CleanupPolicy;

const NOW_MS: i64 = 1_700_000_000_000;
const CLIENT: AppendOptions = AppendOptions { origin: AppendOrigin::Client, leader_epoch: 3, now_ms: NOW_MS };

fn validated(bytes: &Bytes, config: &LogConfig) -> Result<ValidatedBatch, LogError> {
    within_budget(bytes, config, &mut DecompressionBudget::new(usize::MAX, usize::MAX))
}

fn within_budget(
    bytes: &Bytes,
    config: &LogConfig,
    budget: &mut DecompressionBudget,
) -> Result<ValidatedBatch, LogError> {
    validate(Batch::parse(bytes)?, &CLIENT, config, budget, None)
}

fn batch_of(options: BatchOptions, records: &[(i64, Option<&str>)]) -> Bytes {
    let mut builder = BatchBuilder::new(options);
    for (timestamp_ms, key) in records {
        builder.append(*timestamp_ms, key.map(str::as_bytes), Some(b"some value"), &[]);
    }
    builder.build().unwrap()
}

fn good() -> Bytes {
    batch_of(BatchOptions::default(), &[(NOW_MS - 5, Some("a")), (NOW_MS, Some("b"))])
}

fn with_header(change: impl Fn(&mut BatchHeader)) -> Bytes {
    let bytes = good();
    let mut header = BatchHeader::parse(&bytes).unwrap();
    change(&mut header);
    Bytes::from([&header.with_crc(&bytes[61..]).to_bytes()[..], &bytes[61..]].concat())
}

#[test]
fn a_valid_batch_is_not_copied_or_changed() {
    let bytes = good();
    let batch = validated(&bytes, &LogConfig::default()).unwrap();
    assert_eq!(batch.records.as_ptr(), bytes[BATCH_HEADER_BYTES..].as_ptr());
    assert_eq!(batch.header, BatchHeader::parse(&bytes).unwrap());
}

#[test]
fn invalid_headers_of_clients_are_rejected() {
    let config = LogConfig::default();
    for bytes in [
        with_header(|header| header.attributes = header.attributes.with_control(true)),
        with_header(|header| header.base_offset = 1),
        with_header(|header| header.record_count = 1),
        with_header(|header| (header.record_count, header.last_offset_delta) = (0, 0)),
        with_header(|header| (header.producer_id, header.producer_epoch) = (1, 0)),
    ] {
        let error = validated(&bytes, &config).unwrap_err();
        assert!(matches!(error, LogError::InvalidRecord(_)), "{error}");
    }
    let control = with_header(|header| header.attributes = header.attributes.with_control(true));
    let coordinator = AppendOptions { origin: AppendOrigin::Coordinator, ..CLIENT };
    validate(
        Batch::parse(&control).unwrap(),
        &coordinator,
        &config,
        &mut DecompressionBudget::new(0, 0),
        None,
    )
    .unwrap();
    let mut corrupt = good().to_vec();
    corrupt[80] ^= 1;
    assert!(matches!(validated(&corrupt.into(), &config), Err(LogError::CorruptMessage(_))));
    assert!(matches!(validated(&good().slice(..40), &config), Err(LogError::CorruptMessage(_))));
}

#[test]
fn large_batches_are_rejected() {
    let mut config = LogConfig::default();
    config.message.max_bytes = 50;
    let error = validated(&good(), &config).unwrap_err();
    assert!(matches!(error, LogError::RecordTooLarge { max_bytes: 50, .. }));
}

#[test]
fn timestamps_of_producers_must_be_in_range() {
    let mut config = LogConfig::default();
    config.message.timestamp_before_max_ms = 1_000;
    config.message.timestamp_after_max_ms = 10;
    let at = |timestamp_ms| batch_of(BatchOptions::default(), &[(timestamp_ms, None), (NOW_MS, None)]);
    for (timestamp_ms, accepted) in [
        (NOW_MS - 1_000, true),
        (NOW_MS - 1_001, false),
        (NOW_MS + 10, true),
        (NOW_MS + 11, false),
        (-1, true),
    ] {
        assert_eq!(validated(&at(timestamp_ms), &config).is_ok(), accepted, "{}", timestamp_ms - NOW_MS);
    }
    let stamped_by_the_client =
        batch_of(BatchOptions { log_append_time_ms: Some(NOW_MS), ..BatchOptions::default() }, &[(0, None)]);
    let batch = validated(&stamped_by_the_client, &config).unwrap();
    assert_eq!(batch.header.attributes.timestamp_type(), TimestampType::CreateTime);
    config.message.timestamp_type = TimestampType::LogAppendTime;
    assert!(matches!(
        validated(&stamped_by_the_client, &config),
        Err(LogError::RejectedRecords { timestamps: true, .. })
    ));
    validated(&at(5), &config).unwrap();
}

#[test]
fn log_append_time_sets_the_timestamp() {
    let mut config = LogConfig::default();
    config.message.timestamp_type = TimestampType::LogAppendTime;
    let batch = validated(&batch_of(BatchOptions::default(), &[(5, None)]), &config).unwrap();
    assert_eq!(batch.header.max_timestamp, NOW_MS);
    assert_eq!(batch.header.attributes.timestamp_type(), TimestampType::LogAppendTime);
    assert_eq!(batch.header, batch.header.with_crc(&batch.records));

    let later = batch.appended_at(NOW_MS + 9);
    assert_eq!(later.header.max_timestamp, NOW_MS + 9);
    assert_eq!(later.header, later.header.with_crc(&later.records));
}

#[test]
fn compacted_topics_require_keys() {
    let mut config = LogConfig::default();
    config.retention.policy = CleanupPolicy { delete: false, compact: true };
    for codec in Compression::ALL {
        let options = || BatchOptions { compression: codec, ..BatchOptions::default() };
        validated(&batch_of(options(), &[(NOW_MS, Some("k"))]), &config).unwrap();
        let error =
            validated(&batch_of(options(), &[(NOW_MS, Some("k")), (NOW_MS, None)]), &config).unwrap_err();
        assert!(matches!(&error, LogError::RejectedRecords { records, .. } if records[0].0 == 1), "{error}");
    }
}

#[test]
fn compression_type_does_not_change_records() {
    for from in Compression::ALL {
        for to in Compression::ALL {
            let mut config = LogConfig::default();
            config.message.compression = CompressionPolicy::Codec(to);
            let producer = Some(ProducerState { id: 4, epoch: 1, base_sequence: 7 });
            let options = BatchOptions { compression: from, producer, ..BatchOptions::default() };
            let bytes = batch_of(options, &[(NOW_MS, Some("a")), (NOW_MS - 3, None)]);
            let ValidatedBatch { header, records } = validated(&bytes, &config).unwrap();
            let stored = [&header.to_bytes()[..], &records].concat();
            let batch = Batch::parse(&stored.into()).unwrap();
            batch.validate().unwrap();
            assert_eq!(batch.header.attributes.compression().unwrap(), to);
            assert_eq!((batch.header.producer_id, batch.header.base_sequence), (4, 7));
            let before: Vec<_> = Batch::parse(&bytes).unwrap().records(1000).unwrap().collect();
            assert_eq!(batch.records(1000).unwrap().collect::<Vec<_>>(), before, "{from} to {to}");
        }
    }
}

#[test]
fn batches_are_compressed_at_the_topics_level() {
    let text: String = (0..20_000).map(|n| format!("customer-{} ", n * n % 10_007 % 100)).collect();
    let batch = batch_of(BatchOptions::default(), &[(NOW_MS, Some(&text))]);
    for (codec, low, high) in [(Compression::Gzip, 1, 9), (Compression::Zstd, 1, 19)] {
        let [low, high] = [low, high].map(|level| {
            let mut config = LogConfig::default();
            config.message.compression = CompressionPolicy::Codec(codec);
            config.message.compression_level = Some(level);
            validated(&batch, &config).unwrap().records.len()
        });
        assert!(high < low, "{codec}: {high}, {low}");
    }
}

#[test]
fn records_are_read_with_every_codec_and_timestamp_type() {
    for compression in Compression::ALL {
        let bytes =
            batch_of(BatchOptions { compression, ..BatchOptions::default() }, &[(5, None), (NOW_MS, None)]);
        let Batch { header, .. } = Batch::parse(&bytes).unwrap();
        let records = &bytes[BATCH_HEADER_BYTES..];
        let with =
            |header: BatchHeader| Bytes::from([&header.with_crc(records).to_bytes()[..], records].concat());

        let mut config = LogConfig::default();
        assert_eq!(
            validated(&with(BatchHeader { max_timestamp: 5, ..header }), &config).unwrap().header,
            header
        );

        for timestamp_type in [TimestampType::CreateTime, TimestampType::LogAppendTime] {
            config.message.timestamp_type = timestamp_type;
            let short = with(BatchHeader { record_count: 3, last_offset_delta: 2, ..header });
            assert_eq!(
                validated(&short, &config).unwrap_err().to_string(),
                "invalid record: the batch ends before its records do (record 2 of the batch)"
            );
        }
    }
}

fn zeros(compression: Compression, size_bytes: usize) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
    builder.append(NOW_MS, Some(b"k"), Some(&vec![0; size_bytes]), &[]);
    builder.build().unwrap()
}

#[test]
fn decompression_uses_the_budget() {
    let mut compacted = LogConfig::default();
    compacted.retention.policy = CleanupPolicy { delete: false, compact: true };
    let mut converted = LogConfig::default();
    converted.message.compression = CompressionPolicy::Codec(Compression::None);
    for (config, accepted) in [(compacted, 1), (converted, 1), (LogConfig::default(), 3)] {
        for codec in &Compression::ALL[1..] {
            let mut budget = DecompressionBudget::new(200_000, 100_000);
            for _ in 0..accepted {
                within_budget(&zeros(*codec, 60_000), &config, &mut budget).unwrap();
            }
            let error = within_budget(&zeros(*codec, 60_000), &config, &mut budget).unwrap_err();
            assert!(matches!(error, LogError::DecompressedTooLarge { .. }), "{codec}: {error}");
            within_budget(&zeros(Compression::None, 60_000), &config, &mut budget).unwrap();
        }
    }
}

#[test]
fn the_window_of_a_codec_counts_as_memory() {
    let config = LogConfig::default();
    let batch = zeros(Compression::Zstd, 8 << 20);
    within_budget(&batch, &config, &mut DecompressionBudget::new(usize::MAX, 4 << 20)).unwrap();
    let error =
        within_budget(&batch, &config, &mut DecompressionBudget::new(usize::MAX, 1 << 20)).unwrap_err();
    assert!(matches!(error, LogError::DecompressedTooLarge { .. }), "{error}");
}
