//! Maps errors of the log to Kafka's error codes.

use millrace_log::LogError;
use millrace_protocol::ErrorCode;
use millrace_protocol::records::{RecordsError, UnreadableBatch};
use millrace_storage::remote::RemoteError;

/// An error code with details for the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// For the response.
    pub code: ErrorCode,
    /// For the response, in versions that have one.
    pub message: Option<String>,
    /// Invalid records: position in the batch, and reason (KIP-467).
    pub records: Vec<(i32, String)>,
    /// For the broker's log.
    pub detail: Option<FailureDetail>,
}

/// A cause that has no error code of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureDetail {
    /// A record does not match the topic's schema. The message can quote the record.
    Schema,
    /// The producer has used the sequence number before.
    ReusedSequence,
}

impl Failure {
    /// A failure with a message.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { message: Some(message.into()), ..code.into() }
    }

    /// The refusal of a producer by a mirror.
    pub fn read_only_mirror(topic: &str) -> Self {
        let message = format!(
            "The topic {topic} is a read-only mirror. Write to its source until `millrace mirror promote` makes it writable."
        );
        Self::new(ErrorCode::POLICY_VIOLATION, message)
    }

    /// Whether a read has failed only because its records have not arrived from the object store yet.
    pub fn is_pending(&self) -> bool {
        self.code == ErrorCode::REQUEST_TIMED_OUT
    }

    /// The failure for invalid records.
    pub fn from_records(error: &RecordsError) -> Self {
        Self::from(LogError::from(error.clone()))
    }
}

impl From<UnreadableBatch> for Failure {
    fn from(batch: UnreadableBatch) -> Self {
        Self::new(Self::from_records(&batch.cause).code, batch.to_string())
    }
}

impl From<ErrorCode> for Failure {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None, records: Vec::new(), detail: None }
    }
}

impl From<LogError> for Failure {
    fn from(error: LogError) -> Self {
        let detail = error.is_reused_sequence().then_some(FailureDetail::ReusedSequence);
        let failure = Self { detail, ..Self::new(error_code(&error), error.to_string()) };
        match error {
            LogError::RejectedRecords { records, .. } => Self { records, ..failure },
            _ => failure,
        }
    }
}

/// A missing object is never `OFFSET_OUT_OF_RANGE`, after which consumers would skip its records.
impl From<RemoteError> for Failure {
    fn from(error: RemoteError) -> Self {
        match &error {
            RemoteError::Pending => Self::new(ErrorCode::REQUEST_TIMED_OUT, error.to_string()),
            RemoteError::Store(_) => Self::new(ErrorCode::KAFKA_STORAGE_ERROR, error.to_string()),
            RemoteError::Records(error) => Self::from_records(error),
        }
    }
}

fn error_code(error: &LogError) -> ErrorCode {
    match error {
        LogError::CorruptMessage(_) => ErrorCode::CORRUPT_MESSAGE,
        LogError::InvalidRecord(_) | LogError::RejectedRecords { timestamps: false, .. } => {
            ErrorCode::INVALID_RECORD
        }
        LogError::UnsupportedCompression(_) => ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
        LogError::UnsupportedFormat(_) => ErrorCode::UNSUPPORTED_FOR_MESSAGE_FORMAT,
        LogError::InvalidTimestamp { .. } | LogError::RejectedRecords { timestamps: true, .. } => {
            ErrorCode::INVALID_TIMESTAMP
        }
        LogError::RecordTooLarge { .. } | LogError::DecompressedTooLarge { .. } => {
            ErrorCode::MESSAGE_TOO_LARGE
        }
        LogError::RecordListTooLarge { .. } => ErrorCode::RECORD_LIST_TOO_LARGE,
        LogError::OffsetOutOfRange { .. } => ErrorCode::OFFSET_OUT_OF_RANGE,
        LogError::OutOfOrderSequence { .. } => ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
        LogError::InvalidProducerEpoch { .. } => ErrorCode::INVALID_PRODUCER_EPOCH,
        LogError::NotInTransaction { .. } | LogError::ExpectedTransactional { .. } => {
            ErrorCode::INVALID_TXN_STATE
        }
        // As for a verification from before a change of the leader.
        LogError::VerificationOutdated { .. } => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        LogError::CoordinatorFenced { .. } => ErrorCode::TRANSACTION_COORDINATOR_FENCED,
        LogError::Storage { .. }
        | LogError::Offline(_)
        | LogError::BadFile { .. }
        | LogError::Locked { .. } => ErrorCode::KAFKA_STORAGE_ERROR,
        // The partition was deleted or the broker is stopping. The client refreshes its metadata.
        LogError::Closed | LogError::Interrupted => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        LogError::UnexpectedOffset { .. } => ErrorCode::UNKNOWN_SERVER_ERROR,
    }
}
