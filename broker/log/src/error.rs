//! The errors of a log. The server maps them to Kafka's error codes, which the variants name.

use std::io;
use std::path::{Path, PathBuf};

use millrace_protocol::records::{RecordsError, UnreadableBatch};
use rustix::io::Errno;

use crate::producers::DISTANCE_MAX;

/// An error of a log or a data directory.
#[derive(Debug, Clone, thiserror::Error)]
pub enum LogError {
    /// A wrong checksum or length. CORRUPT_MESSAGE.
    #[error("corrupt message: {0}")]
    CorruptMessage(RecordsError),
    /// A batch is intact but invalid. INVALID_RECORD.
    #[error("invalid record: {0}")]
    InvalidRecord(String),
    /// Some records of a batch are invalid (Kafka's `RecordValidationException`, KIP-467). INVALID_TIMESTAMP or
    /// INVALID_RECORD.
    #[error("{}", record_errors(*timestamps, *count, records))]
    RejectedRecords {
        /// At least one timestamp is out of range.
        timestamps: bool,
        /// Number of invalid records.
        count: usize,
        /// The first of them: index in the batch and error message.
        records: Vec<(i32, String)>,
    },
    /// An unknown codec. UNSUPPORTED_COMPRESSION_TYPE.
    #[error("unsupported compression: {0}")]
    UnsupportedCompression(String),
    /// A message format other than v2. UNSUPPORTED_FOR_MESSAGE_FORMAT.
    #[error("unsupported message format: magic {0}")]
    UnsupportedFormat(i8),
    /// A timestamp is out of range. INVALID_TIMESTAMP.
    #[error("timestamp {timestamp_ms} is outside [{earliest_ms}, {latest_ms}]")]
    InvalidTimestamp {
        /// The timestamp.
        timestamp_ms: i64,
        /// The earliest valid timestamp.
        earliest_ms: i64,
        /// The latest valid timestamp.
        latest_ms: i64,
    },
    /// A batch exceeds `max.message.bytes`. MESSAGE_TOO_LARGE.
    #[error("a batch of {size_bytes} bytes exceeds max.message.bytes ({max_bytes})")]
    RecordTooLarge {
        /// Size of the batch.
        size_bytes: usize,
        /// The topic's limit.
        max_bytes: usize,
    },
    /// Decompressed records exceed the limit. Kafka has no such limit. MESSAGE_TOO_LARGE, so that producers send smaller
    /// batches.
    #[error("records of a batch are larger when decompressed than the {0} bytes that remain of the limit")]
    DecompressedTooLarge(usize),
    /// An append exceeds `segment.bytes`. RECORD_LIST_TOO_LARGE.
    #[error("an append of {size_bytes} bytes exceeds segment.bytes ({segment_bytes})")]
    RecordListTooLarge {
        /// Size of the append.
        size_bytes: usize,
        /// The topic's segment size.
        segment_bytes: usize,
    },
    /// An offset is outside the log. OFFSET_OUT_OF_RANGE.
    #[error("offset {requested} is outside [{log_start}, {log_end}]")]
    OffsetOutOfRange {
        /// The requested offset.
        requested: i64,
        /// First offset of the log.
        log_start: i64,
        /// End of the log.
        log_end: i64,
    },
    /// A follower's batch starts before the end of the log (Kafka's `UnexpectedAppendOffsetException`).
    #[error("the batch at offset {base_offset} starts before the end of the log ({log_end})")]
    UnexpectedOffset {
        /// First offset of the batch.
        base_offset: i64,
        /// End of the log.
        log_end: i64,
    },
    /// A batch does not continue its producer's sequence. OUT_OF_ORDER_SEQUENCE_NUMBER.
    #[error("producer {producer_id}: sequence {found} does not follow {last}{}", sequence_note(*last, *found))]
    OutOfOrderSequence {
        /// Producer id.
        producer_id: i64,
        /// Last sequence number of the producer epoch, or -1.
        last: i32,
        /// First sequence number of the batch.
        found: i32,
    },
    /// A batch has an older producer epoch than the log. INVALID_PRODUCER_EPOCH.
    #[error("producer {producer_id}: epoch {found} is older than {current}")]
    InvalidProducerEpoch {
        /// Producer id.
        producer_id: i64,
        /// Latest producer epoch.
        current: i16,
        /// Producer epoch of the batch.
        found: i16,
    },
    /// A transactional batch was not verified, or its transaction has ended since. INVALID_TXN_STATE.
    #[error("producer {producer_id}: the batch is not part of an ongoing transaction")]
    NotInTransaction {
        /// Producer id.
        producer_id: i64,
    },
    /// The log cannot tell whether a transaction has ended since its verification. NOT_LEADER_OR_FOLLOWER, which producers retry.
    #[error("producer {producer_id}: the batch must be verified again, because idle producers were removed")]
    VerificationOutdated {
        /// Producer id.
        producer_id: i64,
    },
    /// A batch is not transactional, but its producer has an ongoing transaction. INVALID_TXN_STATE.
    #[error("producer {producer_id}: expected a transactional batch, because a transaction is ongoing")]
    ExpectedTransactional {
        /// Producer id.
        producer_id: i64,
    },
    /// A marker has an older coordinator epoch than the log. TRANSACTION_COORDINATOR_FENCED.
    #[error("producer {producer_id}: coordinator epoch {found} is older than {current}")]
    CoordinatorFenced {
        /// Producer id.
        producer_id: i64,
        /// Coordinator epoch of the producer's last marker.
        current: i32,
        /// Coordinator epoch of this marker.
        found: i32,
    },
    /// A file system operation failed. KAFKA_STORAGE_ERROR.
    #[error("cannot {action} {}: {reason}", path.display())]
    Storage {
        /// The file or directory.
        path: PathBuf,
        /// The operation, such as `write`.
        action: &'static str,
        /// Kind of the system's error.
        kind: io::ErrorKind,
        /// Message of the system's error.
        reason: String,
    },
    /// The log accepts no appends, because an earlier error left its files in an unknown state. KAFKA_STORAGE_ERROR.
    #[error("log is offline: {0}")]
    Offline(String),
    /// The log is closed or deleted.
    #[error("log is closed")]
    Closed,
    /// The broker was stopped while the log was being opened. The next start recovers it.
    #[error("the log was not opened, because the broker is stopping")]
    Interrupted,
    /// A file is damaged or does not belong to this broker.
    #[error("{}: {reason}", path.display())]
    BadFile {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// Another process uses the data directory.
    #[error("{} is in use by another process", .0.display())]
    Locked(PathBuf),
}

impl LogError {
    /// Whether a batch is out of order because its sequence number is too low.
    #[must_use]
    pub fn is_reused_sequence(&self) -> bool {
        matches!(*self, Self::OutOfOrderSequence { last, found, .. } if is_reused(last, found))
    }
}

fn is_reused(last: i32, found: i32) -> bool {
    last >= 0 && last.wrapping_sub(found) & i32::MAX < DISTANCE_MAX
}

fn sequence_note(last: i32, found: i32) -> &'static str {
    if is_reused(last, found) { "; the producer has used this sequence number before" } else { "" }
}

/// Kafka's message (`LogValidator.processRecordErrors`).
fn record_errors(timestamps: bool, count: usize, records: &[(i32, String)]) -> String {
    if timestamps {
        return "One or more records have been rejected due to invalid timestamp".to_owned();
    }
    let first = records.iter().take(3);
    let shown: Vec<_> =
        first.map(|(index, text)| format!("RecordError(batchIndex={index}, message='{text}')")).collect();
    format!(
        "One or more records have been rejected due to {count} record errors in total, and only showing the \
         first three errors at most: [{}]",
        shown.join(", ")
    )
}

/// The `action` of a failed sync in [`LogError::Storage`].
pub(crate) const SYNC: &str = "sync";

impl LogError {
    /// Creates a [`LogError::Storage`], for `map_err`.
    pub(crate) fn storage(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        // A directory must be opened for its sync. A lack of descriptors has dropped no data.
        let lacks_descriptors =
            |error: &io::Error| matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE));
        move |error| Self::Storage {
            path: path.to_owned(),
            action: if lacks_descriptors(&error) { "open" } else { action },
            kind: error.kind(),
            reason: error.to_string(),
        }
    }

    /// The error for a data directory of Apache Kafka.
    pub(crate) fn written_by_kafka(path: &Path) -> Self {
        let reason = "written by Apache Kafka, whose data directories are not supported: start with an empty \
                      directory and copy the topics with MirrorMaker 2";
        Self::BadFile { path: path.to_owned(), reason: reason.to_owned() }
    }

    /// Whether a sync failed. The system may have dropped the data, and the next sync would succeed without it.
    pub(crate) fn is_failed_sync(&self) -> bool {
        matches!(self, Self::Storage { action: SYNC, .. })
    }

    /// The file, if reading it has failed.
    pub(crate) fn failed_read(&self) -> Option<&Path> {
        match self {
            Self::Storage { action: "read", path, .. } => Some(path),
            _ => None,
        }
    }

    /// Whether the disk caused the error, not the request.
    #[must_use]
    pub fn is_storage(&self) -> bool {
        matches!(self, Self::Storage { .. } | Self::Offline(_))
    }

    /// Whether the disk, or this user's quota on it, is full.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Storage { kind: io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded, .. })
    }
}

impl From<RecordsError> for LogError {
    fn from(error: RecordsError) -> Self {
        match error {
            RecordsError::Magic(magic) => Self::UnsupportedFormat(magic),
            RecordsError::UnsupportedCodec(_) | RecordsError::UnknownCodec(_) => {
                Self::UnsupportedCompression(error.to_string())
            }
            RecordsError::InvalidBatch(_) | RecordsError::InvalidRecord(_) => {
                Self::InvalidRecord(error.to_string())
            }
            RecordsError::TooLarge { limit_bytes } => Self::DecompressedTooLarge(limit_bytes),
            error => Self::CorruptMessage(error),
        }
    }
}

impl From<UnreadableBatch> for LogError {
    fn from(batch: UnreadableBatch) -> Self {
        Self::InvalidRecord(batch.to_string())
    }
}
