//! Records of a decompressed batch, either borrowed or as reference-counted slices of its buffer.

use bytes::Bytes;

use super::batch::Body;
use super::varint::{read_i32, read_i64};
use super::{BatchHeader, RecordsError, TimestampType};

/// The encoded headers of most records: a count of 0.
const NO_HEADERS: [u8; 1] = [0];

/// A header of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// The key, usually UTF-8.
    pub key: Bytes,
    /// The value.
    pub value: Option<Bytes>,
}

/// A record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// Offset in the partition.
    pub offset: i64,
    /// Timestamp in milliseconds since 1970.
    pub timestamp_ms: i64,
    /// The key.
    pub key: Option<Bytes>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The headers. Keys may repeat.
    pub headers: Vec<Header>,
}

/// A borrowed record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordRef<'a> {
    /// Offset in the partition.
    pub offset: i64,
    /// Timestamp in milliseconds since 1970.
    pub timestamp_ms: i64,
    /// The key.
    pub key: Option<&'a [u8]>,
    /// The value, or `None` for a tombstone.
    pub value: Option<&'a [u8]>,
    /// The encoded headers.
    pub raw_headers: &'a [u8],
}

impl<'a> RecordRef<'a> {
    /// Iterates over the headers.
    #[inline]
    #[must_use]
    pub fn headers(&self) -> Headers<'a> {
        Headers::new(self.raw_headers)
    }
}

/// Iterates over the keys and values of headers.
#[derive(Debug, Clone)]
pub struct Headers<'a> {
    rest: &'a [u8],
    remaining: i32,
}

impl<'a> Headers<'a> {
    #[inline]
    fn new(raw: &'a [u8]) -> Self {
        let mut rest = raw;
        let remaining = if raw == NO_HEADERS { 0 } else { read_i32(&mut rest).unwrap_or(0).max(0) };
        Self { rest, remaining }
    }
}

impl<'a> Iterator for Headers<'a> {
    type Item = (&'a [u8], Option<&'a [u8]>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.remaining == 0 {
            return None;
        }
        self.remaining -= 1;
        let key = take_nullable(&mut self.rest).ok()??;
        let value = take_nullable(&mut self.rest).ok()?;
        Some((key, value))
    }
}

/// Iterates over borrowed records, up to the first error. Bytes after the last record are an error.
#[derive(Debug, Clone)]
pub struct RecordRefs<'a> {
    rest: &'a [u8],
    remaining: i32,
    base_offset: i64,
    last_offset_delta: i32,
    checks_offsets: bool,
    base_timestamp: i64,
    append_time: Option<i64>,
}

impl<'a> RecordRefs<'a> {
    #[inline]
    pub(super) fn new(header: &BatchHeader, data: &'a [u8]) -> Self {
        let append_time = (header.attributes.timestamp_type() == TimestampType::LogAppendTime)
            .then_some(header.max_timestamp);
        Self {
            rest: data,
            remaining: header.record_count.max(0),
            base_offset: header.base_offset,
            last_offset_delta: header.last_offset_delta,
            checks_offsets: true,
            base_timestamp: header.base_timestamp,
            append_time,
        }
    }

    pub(super) fn with_any_offsets(self) -> Self {
        Self { checks_offsets: false, ..self }
    }

    /// Number of remaining records.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.remaining as usize
    }

    #[inline]
    fn parse_next(&mut self) -> Result<RecordRef<'a>, RecordsError> {
        let Some(length) = read_i32(&mut self.rest) else {
            return Err(RecordsError::InvalidRecord("bad length"));
        };
        let length = usize::try_from(length).map_err(|_| RecordsError::InvalidRecord("negative length"))?;
        let Some(record) = self.rest.get(..length) else {
            return Err(RecordsError::Short { needed: length, available: self.rest.len() });
        };
        self.rest = &self.rest[length..];
        self.parse_fields(record).map_err(RecordsError::InvalidRecord)
    }

    /// The error is only a text, because dropping an unused [`RecordsError`] costs a call.
    #[inline]
    fn parse_fields(&self, record: &'a [u8]) -> Result<RecordRef<'a>, &'static str> {
        // The first byte contains the record attributes, which Kafka does not use.
        let mut rest = record.get(1..).ok_or("empty record")?;
        let timestamp_delta = read_i64(&mut rest).ok_or("bad timestamp delta")?;
        let offset_delta = read_i32(&mut rest).ok_or("bad offset delta")?;
        if (offset_delta < 0 || offset_delta > self.last_offset_delta) && self.checks_offsets {
            return Err("offset delta outside the batch");
        }
        let key = take_nullable(&mut rest)?;
        let value = take_nullable(&mut rest)?;
        if rest != NO_HEADERS {
            check_headers(rest)?;
        }
        Ok(RecordRef {
            offset: self.base_offset.wrapping_add(i64::from(offset_delta)),
            timestamp_ms: self.append_time.unwrap_or(self.base_timestamp.wrapping_add(timestamp_delta)),
            key,
            value,
            raw_headers: rest,
        })
    }
}

impl<'a> Iterator for RecordRefs<'a> {
    type Item = Result<RecordRef<'a>, RecordsError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.remaining == 0 {
            if self.rest.is_empty() {
                return None;
            }
            self.rest = &[];
            return Some(Err(RecordsError::InvalidBatch("bytes after the last record")));
        }
        self.remaining -= 1;
        let record = self.parse_next();
        if record.is_err() {
            self.remaining = 0;
            self.rest = &[];
        }
        Some(record)
    }
}

/// Parses a field with a varint length; -1 means null.
#[inline(always)]
fn take_nullable<'a>(rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, &'static str> {
    let length = read_i32(rest).ok_or("bad field length")?;
    let Ok(length) = usize::try_from(length) else {
        return if length == -1 { Ok(None) } else { Err("negative field length") };
    };
    let Some(field) = rest.get(..length) else {
        return Err("field longer than the record");
    };
    *rest = &rest[length..];
    Ok(Some(field))
}

/// Validates encoded headers, so that iterating over [`Headers`] cannot fail.
fn check_headers(raw: &[u8]) -> Result<(), &'static str> {
    let mut rest = raw;
    let count = read_i32(&mut rest).ok_or("bad header count")?;
    // A header has at least two bytes.
    if count < 0 || count as usize > rest.len() / 2 {
        return Err("impossible header count");
    }
    for _ in 0..count {
        take_nullable(&mut rest)?.ok_or("header without key")?;
        take_nullable(&mut rest)?;
    }
    if rest.is_empty() { Ok(()) } else { Err("bytes after the last header") }
}

/// Iterates over owned records, up to the first error.
#[derive(Debug, Clone)]
pub struct Records {
    body: Body,
    position: usize,
    remaining: i32,
}

impl Records {
    pub(super) fn new(body: Body) -> Self {
        let remaining = body.header.record_count.max(0);
        Self { body, position: 0, remaining }
    }

    fn own(&self, record: &RecordRef<'_>) -> Record {
        let own = |slice: &[u8]| self.body.data.slice_ref(slice);
        Record {
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            key: record.key.map(own),
            value: record.value.map(own),
            headers: record
                .headers()
                .map(|(key, value)| Header { key: own(key), value: value.map(own) })
                .collect(),
        }
    }
}

impl Iterator for Records {
    type Item = Result<Record, RecordsError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut refs = RecordRefs::new(&self.body.header, &self.body.data[self.position..]);
        refs.remaining = self.remaining;
        let item = refs.next()?;
        let position = self.body.data.len() - refs.rest.len();
        let item = item.map(|record| self.own(&record));
        (self.position, self.remaining) = (position, refs.remaining);
        if item.is_err() {
            (self.position, self.remaining) = (self.body.data.len(), 0);
        }
        Some(item)
    }
}
