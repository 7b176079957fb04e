//! Errors of the metadata log and of requests to the controller.

use std::path::Path;

use millrace_client::ClientError;
use millrace_log::LogError;
use millrace_metadata::RecordDecodeError;
use millrace_metadata::image::ReplayError;
use millrace_protocol::ErrorCode;
use millrace_protocol::records::RecordsError;
use millrace_protocol::wire::EncodeError;
use millrace_replication::raft::VoterChangeError;
use tracing::{debug, error};

/// The controller cannot be reached, or cannot read or write the metadata log.
#[derive(Debug, Clone, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ControllerError {
    #[error("metadata log: {0}")]
    Log(#[from] LogError),
    #[error("metadata log: {0}")]
    Batch(#[from] RecordsError),
    #[error("metadata log, offset {offset}: {reason}")]
    Record { offset: i64, reason: RecordDecodeError },
    #[error("metadata log: {0}")]
    Replay(#[from] ReplayError),
    #[error("metadata log: cannot encode a record: {0}")]
    Encode(#[from] EncodeError),
    #[error("{path} is damaged at offset {offset}, and intact records follow: restore it from a backup")]
    Damaged { path: String, offset: i64 },
    #[error("{path}: {reason}")]
    File { path: String, reason: String },
    #[error("unexpected reply from the controller")]
    UnexpectedReply,
    #[error("no controller is active: a majority of the controllers must be running")]
    NotController,
    #[error("controller: {0}")]
    Unreachable(#[from] ClientError),
    #[error("controller: {}", .0.message())]
    Rejected(ErrorCode),
    #[error("{message}")]
    VotersNotChanged { code: ErrorCode, message: String },
    #[error("recover-quorum has replaced the cluster's metadata while this node was running: start it again")]
    Recovered,
}

impl ControllerError {
    /// The error code for the client whose request failed.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Log(_) | Self::Damaged { .. } | Self::File { .. } => ErrorCode::KAFKA_STORAGE_ERROR,
            Self::Batch(_)
            | Self::Record { .. }
            | Self::Replay(_)
            | Self::Encode(_)
            | Self::UnexpectedReply => ErrorCode::UNKNOWN_SERVER_ERROR,
            // Clients retry after this error.
            Self::NotController | Self::Unreachable(_) | Self::Recovered => ErrorCode::NOT_CONTROLLER,
            Self::Rejected(code) | Self::VotersNotChanged { code, .. } => *code,
        }
    }

    /// Turns the error code in a response of the controller into an error.
    ///
    /// # Errors
    /// [`ControllerError::Rejected`].
    pub fn check(code: ErrorCode) -> Result<(), Self> {
        if code.is_ok() { Ok(()) } else { Err(Self::Rejected(code)) }
    }

    /// Whether the active controller lacks an API: it is Apache Kafka, or an earlier version.
    pub fn is_unsupported(&self) -> bool {
        matches!(self, Self::Unreachable(ClientError::Unsupported { .. }))
    }

    pub(crate) fn file(path: &Path, error: &std::io::Error) -> Self {
        Self::File { path: path.display().to_string(), reason: error.to_string() }
    }

    /// Logs the error, unless another node has become the active controller.
    pub fn log(&self, what: &str) {
        match self {
            Self::NotController => debug!("{what}: another node is the active controller"),
            _ => error!("{what}: {self}"),
        }
    }
}

impl From<VoterChangeError> for ControllerError {
    fn from(error: VoterChangeError) -> Self {
        match error {
            VoterChangeError::NotLeader => Self::NotController,
            _ => Self::VotersNotChanged { code: error.code(), message: error.to_string() },
        }
    }
}
