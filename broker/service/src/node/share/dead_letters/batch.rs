//! Builds a batch of dead letters, with copies of the records that the log still has.

use std::sync::Arc;

use bytes::Bytes;
use millrace_partitions::{Failure, FetchIsolation, Partition};
use millrace_protocol::ErrorCode;
use millrace_protocol::records::{Batch, BatchBuilder, BatchOptions, Compression, Header, RecordRef};

use super::{Copied, DeadLetter, warn_without};

const HEADER_PREFIX: &str = "__dlq.errors.";
/// A batch of several dead letters is at most this large.
const BATCH_BYTES: usize = 1024 * 1024;
/// An upper bound for the size of a dead letter without its record, topic and group.
const OVERHEAD_BYTES: usize = 320;
const REASON_OVERHEAD_BYTES: usize = 32;
/// An encoded list of headers starts with their number.
const NO_HEADERS: &[u8] = &[0];

/// What a batch is built from.
pub(super) struct Draft {
    pub(super) group_id: String,
    pub(super) source: Arc<Partition>,
    /// At least one, sorted by offset.
    pub(super) letters: Vec<DeadLetter>,
    pub(super) copied: Copied,
    /// The cluster's time. With that of a clock that is behind, all replicas would delete the dead letters early.
    pub(super) timestamp_ms: i64,
    pub(super) bytes_max: usize,
    pub(super) decompressed_bytes_max: usize,
}

impl Draft {
    /// Returns a batch with the first dead letters. It exceeds `bytes_max` only if it has a single one. Blocks on the disk.
    pub(super) fn build(&self) -> Result<Batch, Failure> {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        let (mut letters, copies) = (self.letters.iter().peekable(), self.copied != Copied::Nothing);
        'full: while let Some(&first) = letters.peek() {
            let stored = if copies { self.read(first.offset)? } else { None };
            let last_offset =
                stored.as_ref().map_or(first.offset, |it| it.header.next_offset() - 1).max(first.offset);
            // A record that cannot be decoded may be the very reason for its dead letter, which must not wait for it.
            let body = stored.and_then(|it| it.body(self.decompressed_bytes_max).ok());
            let mut records = body.iter().flat_map(|body| body.refs()).map_while(Result::ok).peekable();
            while let Some(letter) = letters.next_if(|letter| letter.offset <= last_offset) {
                while records.next_if(|record| record.offset < letter.offset).is_some() {}
                let record = records.next_if(|it| it.offset == letter.offset).map(|it| self.copy(letter, it));
                if copies && record.is_none() {
                    warn_without("record", &self.source, letter, "it is deleted or cannot be decoded");
                }
                let own_bytes = self.size_bytes(record.as_ref());
                // The reason must not displace the record.
                let reason = letter
                    .reason
                    .as_deref()
                    .filter(|it| own_bytes + it.len() + OVERHEAD_BYTES <= self.bytes_max);
                let bytes = builder.size_bytes()
                    + own_bytes
                    + reason.map_or(0, |it| it.len() + REASON_OVERHEAD_BYTES);
                let is_full = bytes > self.bytes_max.min(BATCH_BYTES);
                if is_full && !builder.is_empty() {
                    break 'full;
                }
                if bytes > self.bytes_max && record.is_some() {
                    // The record may fit into its own topic only because it is compressed.
                    let options = BatchOptions { compression: Compression::Zstd, ..BatchOptions::default() };
                    builder = BatchBuilder::new(options);
                }
                self.append(&mut builder, letter, record.as_ref(), reason);
                if is_full {
                    break 'full;
                }
            }
        }
        builder.build_batch().map_err(|error| Failure::from_records(&error))
    }

    /// The parts of a record that its dead letter has.
    fn copy<'a>(&self, letter: &DeadLetter, record: RecordRef<'a>) -> RecordRef<'a> {
        if self.copied == Copied::Everything {
            // Decoded headers take many times the memory of encoded ones.
            if record.raw_headers.len() <= BATCH_BYTES {
                return record;
            }
            warn_without("record's headers", &self.source, letter, "they have more than 1 MiB");
        }
        RecordRef { raw_headers: NO_HEADERS, ..record }
    }

    /// The batch with `offset`, or the next one if compaction has removed it. `None` if retention has. A damaged batch is an
    /// error if another replica may repair it.
    fn read(&self, offset: i64) -> Result<Option<Batch>, Failure> {
        let range = match self.source.read(offset, 1, true, FetchIsolation::LogEnd) {
            Err(failure) if failure.code == ErrorCode::OFFSET_OUT_OF_RANGE => None,
            range => range?,
        };
        let Some(range) = range else { return Ok(None) };
        let batch = Batch::parse(&range.read_to_bytes()?).and_then(|batch| batch.check_crc().map(|()| batch));
        if batch.is_err() {
            if !self.source.log().is_replicated() {
                return Ok(None);
            }
            // Starts the repair.
            self.source.verify(offset, 1);
        }
        batch.map(Some).map_err(|error| Failure::from_records(&error))
    }

    /// An upper bound for the size of a dead letter.
    fn size_bytes(&self, record: Option<&RecordRef<'_>>) -> usize {
        let parts = record.iter().flat_map(|it| [it.key, it.value, Some(it.raw_headers)]).flatten();
        OVERHEAD_BYTES
            + self.source.topic().len()
            + self.group_id.len()
            + parts.map(<[u8]>::len).sum::<usize>()
    }

    fn append(
        &self,
        builder: &mut BatchBuilder,
        letter: &DeadLetter,
        record: Option<&RecordRef<'_>>,
        reason: Option<&str>,
    ) {
        // The record may be a dead letter that was sent back, and its old reason would hide the new one.
        let own = record.into_iter().flat_map(RecordRef::headers);
        let own = own.filter(|(key, _)| !key.starts_with(HEADER_PREFIX.as_bytes())).map(|(key, value)| {
            Header { key: Bytes::copy_from_slice(key), value: value.map(Bytes::copy_from_slice) }
        });
        let message = if letter.is_rejected {
            "Offset rejected by client."
        } else {
            "Offset delivery count exceeded the threshold."
        };
        let errors = [
            ("topic", self.source.topic().to_owned()),
            ("partition", self.source.index().to_string()),
            ("offset", letter.offset.to_string()),
            ("group", self.group_id.clone()),
            ("delivery.count", letter.delivery_count.to_string()),
            ("message", message.to_owned()),
        ];
        let errors = errors.into_iter().chain(reason.map(|reason| ("reason", reason.to_owned())));
        let errors = errors.map(|(key, value)| Header {
            key: format!("{HEADER_PREFIX}{key}").into(),
            value: Some(value.into()),
        });
        let headers: Vec<_> = own.chain(errors).collect();
        // With the record's own timestamp, retention could delete the dead letter at once.
        builder.append(
            self.timestamp_ms,
            record.and_then(|it| it.key),
            record.and_then(|it| it.value),
            &headers,
        );
    }
}
