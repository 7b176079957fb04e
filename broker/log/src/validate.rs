//! Validates a record batch against the topic's settings before it is appended (Kafka's `LogValidator`): checksum,
//! sizes, timestamps, keys on compacted topics, `compression.type`. Needs no state of the log.
//!
//! Kafka decodes every record of every batch. Here records are decoded only if a setting of the topic requires
//! it, or if the fields of the batch header contradict each other. A header that is wrong but consistent is
//! accepted. The test `kafka/headers.rs` compares both. Kafka rejects or corrects these batches, and Millrace does not:
//! - a `maxTimestamp` that is not the largest timestamp of several records; it is stored as it is,
//! - records beyond `message.timestamp.after.max.ms` in a batch whose (wrong) `maxTimestamp` is within it,
//! - a record count that is wrong but possible for the size of the batch, and a codec that does not match the
//!   records. Consumers cannot read such a batch.

use bytes::Bytes;
use millrace_protocol::records::{
    BATCH_HEADER_BYTES, Batch, BatchBuilder, BatchHeader, BatchOptions, Body, Compression, NO_TIMESTAMP,
    RecordsError, TimestampType,
};

use crate::LogError;
use crate::config::{CompressionPolicy, LogConfig};

/// An error lists at most this many records. Kafka lists all of them.
const RECORD_ERRORS_MAX: usize = 1000;
/// If the header is enough to reject a batch, at most this many bytes are decompressed to list the invalid records.
const ERROR_DETAIL_BYTES_MAX: usize = 8 << 20;
/// Length, attributes, timestamp and offset deltas, key and value lengths, and header count take at least one
/// byte each.
const RECORD_BYTES_MIN: usize = 7;

/// The source of the records (Kafka's `AppendOrigin`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AppendOrigin {
    /// A client.
    Client,
    /// A coordinator or the controller of this broker, which may write control records.
    Coordinator,
}

/// Parameters of an append by the leader.
#[derive(Debug, Clone, Copy)]
pub struct AppendOptions {
    /// The source of the records.
    pub origin: AppendOrigin,
    /// The leader epoch to store in the batch.
    pub leader_epoch: i32,
    /// The current time in milliseconds since 1970.
    pub now_ms: i64,
}

/// A batch that passed [`Log::validate`](crate::Log::validate) and can be appended.
#[derive(Debug, Clone)]
pub struct ValidatedBatch {
    /// The header to store, with its checksum. The append sets base offset and leader epoch, which the
    /// checksum does not cover.
    pub(crate) header: BatchHeader,
    /// The bytes after the header.
    pub(crate) records: Bytes,
}

impl From<Batch> for ValidatedBatch {
    fn from(batch: Batch) -> Self {
        Self { header: batch.header, records: batch.bytes.slice(BATCH_HEADER_BYTES..) }
    }
}

/// Whether [`validate`] has to decompress or compress a batch with this header.
pub(crate) fn needs_decoding(header: &BatchHeader, now_ms: i64, config: &LogConfig) -> bool {
    let Ok(codec) = header.attributes.compression() else { return false };
    let reads_records =
        requires_records(header, config) || check_timestamp(header.max_timestamp, now_ms, config).is_err();
    (reads_records && codec != Compression::None) || stored_codec(codec, config) != codec
}

/// Validates a batch and applies the topic's timestamp type and codec. Decompressed bytes are subtracted from
/// `budget_bytes`.
pub(crate) fn validate(
    batch: Batch,
    options: &AppendOptions,
    config: &LogConfig,
    budget_bytes: &mut usize,
) -> Result<ValidatedBatch, LogError> {
    batch.validate()?;
    check_size(&batch, config)?;
    if options.origin == AppendOrigin::Client {
        check_client_header(&batch, config)?;
    }
    let max_timestamp_ms = check_records(&batch, options.now_ms, config, budget_bytes)?;
    let timestamp_type = config.message.timestamp_type;
    let header = BatchHeader {
        attributes: batch.header.attributes.with_timestamp_type(timestamp_type),
        max_timestamp: match timestamp_type {
            TimestampType::LogAppendTime => options.now_ms,
            TimestampType::CreateTime => max_timestamp_ms,
        },
        ..batch.header
    };
    let codec = header.attributes.compression()?;
    if stored_codec(codec, config) != codec {
        let recompressed = recompress(&batch, &header, stored_codec(codec, config), config, budget_bytes)?;
        check_size(&recompressed, config)?;
        return Ok(recompressed.into());
    }
    let is_unchanged = header == batch.header;
    let mut validated = ValidatedBatch::from(batch);
    if !is_unchanged {
        validated.header = header.with_crc(&validated.records);
    }
    Ok(validated)
}

fn stored_codec(codec: Compression, config: &LogConfig) -> Compression {
    match config.message.compression {
        CompressionPolicy::Producer => codec,
        CompressionPolicy::Codec(codec) => codec,
    }
}

fn check_size(batch: &Batch, config: &LogConfig) -> Result<(), LogError> {
    let (size_bytes, max_bytes) = (batch.bytes.len(), config.message.max_bytes as usize);
    if size_bytes > max_bytes { Err(LogError::RecordTooLarge { size_bytes, max_bytes }) } else { Ok(()) }
}

/// Checks the rules for batches of clients.
fn check_client_header(batch: &Batch, config: &LogConfig) -> Result<(), LogError> {
    let header = &batch.header;
    let invalid = |reason: &str| Err(LogError::InvalidRecord(reason.to_owned()));
    if header.attributes.is_control() {
        return invalid("clients are not allowed to write control records");
    }
    if header.base_offset != 0 {
        return invalid("the base offset of a batch to be appended should be 0");
    }
    if header.record_count < 1 || header.record_count - 1 != header.last_offset_delta {
        return invalid("record count does not match the offsets of the batch");
    }
    let records_max = (batch.bytes.len() - BATCH_HEADER_BYTES) / RECORD_BYTES_MIN;
    if header.attributes.compression()? == Compression::None && header.record_count as usize > records_max {
        return invalid("record count does not match the size of the batch");
    }
    if header.has_producer_id() && header.base_sequence < 0 {
        return invalid("idempotent batch without a sequence number");
    }
    // A topic with CreateTime accepts such a batch if it has a timestamp.
    if header.attributes.timestamp_type() == TimestampType::LogAppendTime
        && (config.message.timestamp_type == TimestampType::LogAppendTime
            || header.max_timestamp == NO_TIMESTAMP)
    {
        let text =
            "Invalid timestamp type in message: Producer should not set timestamp type to LogAppendTime.";
        let records = vec![(0, text.to_owned())];
        return Err(LogError::RejectedRecords { timestamps: true, count: 1, records });
    }
    Ok(())
}

/// Checks timestamps and keys. Returns the largest timestamp, or -1 if no record has one.
fn check_records(
    batch: &Batch,
    now_ms: i64,
    config: &LogConfig,
    budget_bytes: &mut usize,
) -> Result<i64, LogError> {
    let header = &batch.header;
    if requires_records(header, config) {
        return decode_and_check_records(batch, now_ms, config, budget_bytes);
    }
    let Err(out_of_range) = check_timestamp(header.max_timestamp, now_ms, config) else {
        return Ok(header.max_timestamp);
    };
    // Decode the records to list the invalid ones. If there are none, only the header is wrong.
    let mut detail_bytes = ERROR_DETAIL_BYTES_MAX.min(*budget_bytes);
    *budget_bytes -= detail_bytes;
    let checked = decode_and_check_records(batch, now_ms, config, &mut detail_bytes);
    *budget_bytes += detail_bytes;
    match checked {
        Err(LogError::DecompressedTooLarge { .. }) => Err(out_of_range),
        checked => checked,
    }
}

/// Whether the header is not enough to validate the batch.
fn requires_records(header: &BatchHeader, config: &LogConfig) -> bool {
    let message = &config.message;
    (config.retention.policy.compact && !header.attributes.is_control())
        || record_bytes_max(header, config).is_some()
        || (message.timestamp_type == TimestampType::CreateTime
            && (message.timestamp_before_max_ms != i64::MAX || !header.has_consistent_timestamps()))
}

/// `max.decompressed.message.bytes`, if it applies. As in Kafka, only `max.message.bytes` limits uncompressed records.
fn record_bytes_max(header: &BatchHeader, config: &LogConfig) -> Option<usize> {
    let bytes_max = config.message.decompressed_record_max_bytes?;
    (header.attributes.compression() != Ok(Compression::None)).then_some(bytes_max as usize)
}

/// Checks the length in front of each record, which does not count itself (Kafka's `DefaultRecord.readFrom`). Malformed
/// lengths are found when the records are decoded.
fn check_record_sizes(mut records: &[u8], bytes_max: usize) -> Result<(), LogError> {
    while records.len() > bytes_max {
        let Some(last) = records.iter().take(5).position(|byte| *byte < 0x80) else { break };
        let zigzag = records[..=last].iter().rfold(0, |high, byte| (high << 7) | usize::from(byte & 0x7f));
        let size_bytes = zigzag >> 1;
        if size_bytes > bytes_max {
            return Err(LogError::InvalidRecord(format!(
                "a decompressed record has {size_bytes} bytes, and max.decompressed.message.bytes is {bytes_max}"
            )));
        }
        records = records.get(last + 1 + size_bytes..).unwrap_or_default();
    }
    Ok(())
}

fn check_timestamp(timestamp_ms: i64, now_ms: i64, config: &LogConfig) -> Result<(), LogError> {
    let message = &config.message;
    let earliest_ms = now_ms.saturating_sub(message.timestamp_before_max_ms);
    let latest_ms = now_ms.saturating_add(message.timestamp_after_max_ms);
    if message.timestamp_type == TimestampType::LogAppendTime
        || timestamp_ms == NO_TIMESTAMP
        || (earliest_ms..=latest_ms).contains(&timestamp_ms)
    {
        return Ok(());
    }
    Err(LogError::InvalidTimestamp { timestamp_ms, earliest_ms, latest_ms })
}

fn decode_and_check_records(
    batch: &Batch,
    now_ms: i64,
    config: &LogConfig,
    budget_bytes: &mut usize,
) -> Result<i64, LogError> {
    let requires_key = config.retention.policy.compact && !batch.header.attributes.is_control();
    let body = decompress(batch, config, budget_bytes)?;
    if let Some(bytes_max) = record_bytes_max(&batch.header, config) {
        check_record_sizes(&body.data, bytes_max)?;
    }
    let (mut timestamps, mut count, mut records) = (false, 0, Vec::new());
    let mut max_timestamp_ms = NO_TIMESTAMP;
    for (index, record) in (0..).zip(body.refs()) {
        let record = record?;
        max_timestamp_ms = max_timestamp_ms.max(record.timestamp_ms);
        let text = if requires_key && record.key.is_none() {
            "Compacted topic cannot accept message without key".to_owned()
        } else if let Err(LogError::InvalidTimestamp { timestamp_ms, earliest_ms, latest_ms }) =
            check_timestamp(record.timestamp_ms, now_ms, config)
        {
            timestamps = true;
            format!(
                "Timestamp {timestamp_ms} of message with offset {} is out of range. The timestamp should be \
                 within [{earliest_ms}, {latest_ms}]",
                record.offset
            )
        } else {
            continue;
        };
        count += 1;
        if records.len() < RECORD_ERRORS_MAX {
            records.push((index, text));
        }
    }
    if count > 0 {
        return Err(LogError::RejectedRecords { timestamps, count, records });
    }
    Ok(max_timestamp_ms)
}

/// Decompresses the records, within the topic's limit and the budget.
fn decompress(batch: &Batch, config: &LogConfig, budget_bytes: &mut usize) -> Result<Body, LogError> {
    let limit_bytes = (*budget_bytes).min(config.message.decompressed_max_bytes as usize);
    let body = batch.body(limit_bytes);
    let cost_bytes = match &body {
        Ok(_) if batch.header.attributes.compression() == Ok(Compression::None) => 0,
        Ok(body) => body.data.len(),
        Err(RecordsError::TooLarge { .. }) => limit_bytes,
        Err(_) => 0,
    };
    *budget_bytes = budget_bytes.saturating_sub(cost_bytes);
    Ok(body?)
}

/// Rebuilds the batch with another codec and the timestamps of `header`.
fn recompress(
    batch: &Batch,
    header: &BatchHeader,
    codec: Compression,
    config: &LogConfig,
    budget_bytes: &mut usize,
) -> Result<Batch, LogError> {
    let options = BatchOptions {
        compression: codec,
        compression_level: config.message.compression_level,
        delete_horizon_ms: None,
        ..BatchOptions::of(header)?
    };
    let body = decompress(batch, config, budget_bytes)?;
    let mut builder = BatchBuilder::with_capacity(options, body.data.len());
    for record in body.refs() {
        builder.append_ref(&record?)?;
    }
    Ok(builder.build_with_last_offset_delta(header.last_offset_delta)?)
}

#[cfg(test)]
mod tests;
