//! Message sets, the record formats v0 and v1 of Produce 0-2 and Fetch 0-3 (KIP-31, KIP-32). They are converted to
//! batches and back, and never stored.

use std::borrow::Cow;

use bytes::{Buf, Bytes};

use super::codec::{Stream, set_v0_header_checksum, set_v1_header_checksum};
use super::crc::crc32;
use super::{
    Batch, BatchBuilder, BatchHeader, BatchOptions, Batches, Compression, LOG_OVERHEAD_BYTES, MAGIC_OFFSET,
    NO_TIMESTAMP, RecordRef, RecordsError, TimestampType, compress,
};

/// Converts a message set to a batch with offsets from 0. The batch has the codec of the last compressed message. Returns
/// `None` for an empty set. The size of decompressed messages is subtracted from `budget_bytes`.
///
/// Messages of format v0 have no timestamp, so the records have -1, as in Kafka
/// (`LogValidator.convertAndAssignOffsetsNonCompressed`).
///
/// # Errors
/// [`RecordsError::TooLarge`] if the budget is exhausted; all other errors if a message is invalid.
pub fn to_batch(set: &[u8], budget_bytes: &mut usize) -> Result<Option<Batch>, RecordsError> {
    let mut converter = Converter { budget_bytes, codec: Compression::None, records: Vec::new() };
    for message in Messages::new(set) {
        converter.take(&message?)?;
    }
    converter.finish()
}

/// A copy of a message's fields.
struct CopiedMessage {
    timestamp_ms: i64,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
}

/// Collects the messages until the codec of the batch is known.
struct Converter<'a> {
    budget_bytes: &'a mut usize,
    codec: Compression,
    records: Vec<CopiedMessage>,
}

impl Converter<'_> {
    fn take(&mut self, message: &Message<'_>) -> Result<(), RecordsError> {
        message.check_crc()?;
        let codec = message.compression()?;
        if codec == Compression::None {
            return self.push(message, message.timestamp_ms);
        }
        self.codec = codec;

        let inner = decompress_wrapper(message, codec, self.budget_bytes)?;
        for nested in Messages::new(&inner) {
            let nested = nested?;
            nested.check_crc()?;
            if nested.compression()? != Compression::None {
                return Err(RecordsError::InvalidRecord("compressed message inside a compressed message"));
            }
            if nested.magic != message.magic {
                return Err(RecordsError::InvalidRecord("inner message of another format than its wrapper"));
            }
            // With LogAppendTime the timestamp of the wrapper applies to all messages in it.
            let uses_append_time = message.timestamp_type() == TimestampType::LogAppendTime;
            self.push(&nested, if uses_append_time { message.timestamp_ms } else { nested.timestamp_ms })?;
        }
        Ok(())
    }

    fn push(&mut self, message: &Message<'_>, timestamp_ms: i64) -> Result<(), RecordsError> {
        if i32::try_from(self.records.len()).is_err() {
            return Err(RecordsError::InvalidBatch("too many messages"));
        }
        self.records.push(CopiedMessage {
            timestamp_ms,
            key: message.key.map(<[u8]>::to_vec),
            value: message.value.map(<[u8]>::to_vec),
        });
        Ok(())
    }

    fn finish(self) -> Result<Option<Batch>, RecordsError> {
        let Some(last_offset) = self.records.len().checked_sub(1) else { return Ok(None) };
        let options = BatchOptions { compression: self.codec, ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        for (offset, message) in self.records.iter().enumerate() {
            builder.append_ref(&RecordRef {
                offset: offset as i64,
                timestamp_ms: message.timestamp_ms,
                key: message.key.as_deref(),
                value: message.value.as_deref(),
                raw_headers: &[0],
            })?;
        }
        builder.build_with_last_offset_delta(last_offset as i32).map(Some)
    }
}

fn decompress_wrapper(
    message: &Message<'_>,
    codec: Compression,
    budget_bytes: &mut usize,
) -> Result<Vec<u8>, RecordsError> {
    if codec == Compression::Zstd {
        return Err(RecordsError::UnsupportedCodec(codec));
    }
    let mut compressed =
        Cow::Borrowed(message.value.ok_or(RecordsError::InvalidRecord("compressed message without value"))?);
    if codec == Compression::Lz4 && message.magic == 0 {
        set_v1_header_checksum(compressed.to_mut());
    }
    Stream::read_all(codec, &compressed, budget_bytes)
}

/// Start of the checksummed part of a message.
const CRC_START: usize = MAGIC_OFFSET;
/// Size of checksum, magic, attributes, and the lengths of key and value.
const V0_FIXED_BYTES: usize = 4 + 1 + 1 + 4 + 4;
const V1_FIXED_BYTES: usize = V0_FIXED_BYTES + 8;

#[derive(Debug)]
struct Message<'a> {
    magic: i8,
    attributes: u8,
    /// -1 in format v0.
    timestamp_ms: i64,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    crc: u32,
    checksummed: &'a [u8],
}

impl<'a> Message<'a> {
    /// Parses the first message and removes it from `rest`.
    fn take(rest: &mut &'a [u8]) -> Result<Self, RecordsError> {
        let short = |needed: usize| RecordsError::Short { needed, available: rest.len() };
        if rest.len() <= MAGIC_OFFSET {
            return Err(short(MAGIC_OFFSET + 1));
        }
        let mut head = &rest[..];
        // The log assigns the offset.
        head.advance(8);
        let size = head.get_i32();
        let magic = rest[MAGIC_OFFSET] as i8;
        let fixed = match magic {
            0 => V0_FIXED_BYTES,
            1 => V1_FIXED_BYTES,
            other => return Err(RecordsError::Magic(other)),
        };
        let size =
            usize::try_from(size).ok().filter(|&size| size >= fixed).ok_or(RecordsError::Length(size))?;
        let end = LOG_OVERHEAD_BYTES + size;
        let message: &'a [u8] = rest.get(..end).ok_or_else(|| short(end))?;
        *rest = &rest[end..];
        Self::parse(magic, message)
    }

    fn parse(magic: i8, message: &'a [u8]) -> Result<Self, RecordsError> {
        let mut fields = &message[LOG_OVERHEAD_BYTES..];
        let crc = fields.get_u32();
        fields.advance(1);
        let attributes = fields.get_u8();
        let timestamp_ms = if magic == 0 { NO_TIMESTAMP } else { fields.get_i64() };
        let key = take_nullable(&mut fields)?;
        let value = take_nullable(&mut fields)?;
        if !fields.is_empty() {
            return Err(RecordsError::InvalidRecord("bytes after the message's value"));
        }
        Ok(Self { magic, attributes, timestamp_ms, key, value, crc, checksummed: &message[CRC_START..] })
    }

    fn check_crc(&self) -> Result<(), RecordsError> {
        let computed = crc32(self.checksummed);
        if computed == self.crc { Ok(()) } else { Err(RecordsError::Crc { stored: self.crc, computed }) }
    }

    fn compression(&self) -> Result<Compression, RecordsError> {
        Compression::from_bits(self.attributes & 0x07)
    }

    fn timestamp_type(&self) -> TimestampType {
        if self.magic > 0 && self.attributes & 0x08 != 0 {
            TimestampType::LogAppendTime
        } else {
            TimestampType::CreateTime
        }
    }
}

fn take_nullable<'a>(rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, RecordsError> {
    let Some((length, after)) = rest.split_first_chunk::<4>() else {
        return Err(RecordsError::InvalidRecord("missing field length"));
    };
    let length = i32::from_be_bytes(*length);
    *rest = after;
    let Ok(length) = usize::try_from(length) else {
        return if length == -1 {
            Ok(None)
        } else {
            Err(RecordsError::InvalidRecord("negative field length"))
        };
    };
    let field = after.get(..length).ok_or(RecordsError::InvalidRecord("field longer than the message"))?;
    *rest = &after[length..];
    Ok(Some(field))
}

/// Iterates over the messages of a set, up to the first error.
struct Messages<'a> {
    rest: &'a [u8],
}

impl<'a> Messages<'a> {
    fn new(set: &'a [u8]) -> Self {
        Self { rest: set }
    }
}

impl<'a> Iterator for Messages<'a> {
    type Item = Result<Message<'a>, RecordsError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let message = Message::take(&mut self.rest);
        if message.is_err() {
            self.rest = &[];
        }
        Some(message)
    }
}

struct MessageFields<'a> {
    offset: i64,
    magic: i8,
    attributes: u8,
    timestamp_ms: i64,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

/// Appends a message to `out`.
fn write_message(out: &mut Vec<u8>, fields: &MessageFields<'_>) {
    let start = out.len();
    out.extend_from_slice(&fields.offset.to_be_bytes());
    out.extend_from_slice(&[0; 8]);
    out.push(fields.magic as u8);
    out.push(fields.attributes);
    if fields.magic > 0 {
        out.extend_from_slice(&fields.timestamp_ms.to_be_bytes());
    }
    for field in [fields.key, fields.value] {
        let length = field.map_or(-1, |field| field.len() as i32);
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(field.unwrap_or_default());
    }
    let size = (out.len() - start - LOG_OVERHEAD_BYTES) as i32;
    let crc = crc32(&out[start + CRC_START..]);
    out[start + 8..start + 12].copy_from_slice(&size.to_be_bytes());
    out[start + 12..start + 16].copy_from_slice(&crc.to_be_bytes());
}

/// Limits the size of converted records in a fetch response. The first batch may be larger than the others, because a
/// client that does not receive it cannot continue.
#[derive(Debug, Clone, Copy)]
pub struct ConversionBudget {
    /// For the first batch; 0 after it was converted or rejected.
    pub first_bytes: usize,
    /// For all other batches.
    pub rest_bytes: usize,
}

impl ConversionBudget {
    fn bytes(&self) -> usize {
        self.first_bytes.max(self.rest_bytes)
    }

    fn take(&mut self, bytes: usize) {
        self.first_bytes = 0;
        self.rest_bytes = self.rest_bytes.saturating_sub(bytes);
    }
}

/// Converts batches to a message set of format `magic` (0 or 1), starting with the record at `from_offset` (Kafka's
/// `RecordsUtil.downConvert`). Headers, producer ids and control records are dropped. The result ends before a batch that
/// is incomplete, exceeds the budget or cannot be converted; the next fetch starts there.
///
/// # Errors
/// Those of the first batch: [`RecordsError::UnsupportedCodec`] for zstd, [`RecordsError::TooLarge`], and errors of invalid
/// batches. [`RecordsError::Magic`] for another format.
pub fn from_batches(
    batches: Bytes,
    magic: i8,
    from_offset: i64,
    budget: &mut ConversionBudget,
) -> Result<Bytes, RecordsError> {
    if !(0..=1).contains(&magic) {
        return Err(RecordsError::Magic(magic));
    }
    let mut out = Vec::new();
    for batch in Batches::new(batches).complete() {
        let is_first = budget.first_bytes > 0;
        if budget.bytes() == 0 {
            break;
        }
        let before = out.len();
        match batch.and_then(|batch| convert(&mut out, &batch, magic, from_offset, budget.bytes())) {
            Ok(0) => {}
            Ok(bytes) => budget.take(bytes),
            Err(error) => {
                let too_large = matches!(error, RecordsError::TooLarge { .. });
                budget.take(if too_large { budget.rest_bytes } else { 0 });
                out.truncate(before);
                if before > 0 || (too_large && !is_first) {
                    break;
                }
                return Err(error);
            }
        }
    }
    Ok(Bytes::from(out))
}

/// Returns the size of the converted records.
fn convert(
    out: &mut Vec<u8>,
    batch: &Batch,
    magic: i8,
    from_offset: i64,
    limit_bytes: usize,
) -> Result<usize, RecordsError> {
    if batch.header.attributes.is_control() {
        return Ok(0);
    }
    let codec = batch.header.attributes.compression()?;
    if codec == Compression::Zstd {
        return Err(RecordsError::UnsupportedCodec(codec));
    }
    let body = batch.body(limit_bytes)?;
    if codec == Compression::None {
        let before = out.len();
        for record in body.refs() {
            let record = record?;
            if record.offset >= from_offset {
                write_message(out, &message_fields(&batch.header, magic, record.offset, &record));
            }
        }
        return Ok(out.len() - before);
    }
    let mut inner = Vec::with_capacity(body.data.len());
    let mut last_offset = None;
    for record in body.refs() {
        let record = record?;
        // In format v1, offsets in a wrapper are relative (KIP-31).
        let offset =
            if magic == 0 { record.offset } else { record.offset.wrapping_sub(batch.header.base_offset) };
        write_message(&mut inner, &message_fields(&batch.header, magic, offset, &record));
        if inner.len() > limit_bytes {
            return Err(RecordsError::TooLarge { limit_bytes });
        }
        last_offset = Some(record.offset);
    }
    if let Some(last_offset) = last_offset {
        wrap(out, &batch.header, magic, last_offset, codec, &inner)?;
    }
    Ok(inner.len())
}

fn message_fields<'a>(
    header: &BatchHeader,
    magic: i8,
    offset: i64,
    record: &RecordRef<'a>,
) -> MessageFields<'a> {
    MessageFields {
        offset,
        magic,
        attributes: timestamp_bit(header, magic),
        timestamp_ms: record.timestamp_ms,
        key: record.key,
        value: record.value,
    }
}

fn timestamp_bit(header: &BatchHeader, magic: i8) -> u8 {
    let uses_append_time = header.attributes.timestamp_type() == TimestampType::LogAppendTime;
    if magic > 0 && uses_append_time { 0x08 } else { 0 }
}

fn wrap(
    out: &mut Vec<u8>,
    header: &BatchHeader,
    magic: i8,
    last_offset: i64,
    codec: Compression,
    inner: &[u8],
) -> Result<(), RecordsError> {
    let mut compressed = compress(codec, None, inner)?;
    if codec == Compression::Lz4 && magic == 0 {
        set_v0_header_checksum(&mut compressed);
    }
    write_message(
        out,
        &MessageFields {
            offset: last_offset,
            magic,
            attributes: codec.bits() | timestamp_bit(header, magic),
            timestamp_ms: header.max_timestamp,
            key: None,
            value: Some(&compressed),
        },
    );
    Ok(())
}

#[cfg(test)]
mod tests;
