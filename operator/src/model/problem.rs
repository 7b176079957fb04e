//! Why a resource does not match its spec.

use millrace_client::ClientError;
use millrace_protocol::ErrorCode;

use crate::kafka::connect::error_text;

/// Reason and message of a condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    pub reason: &'static str,
    pub message: String,
}

impl Problem {
    pub(crate) fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }

    /// The broker's rejection of a request, if a retry does not help until the spec or the broker changes.
    /// Otherwise the error.
    pub(crate) fn from_rejection(error: ClientError) -> Result<Self, ClientError> {
        let reason = match error.code() {
            Some(ErrorCode::INVALID_CONFIG) => "InvalidConfig",
            Some(ErrorCode::INVALID_PARTITIONS) => "InvalidPartitions",
            Some(ErrorCode::INVALID_REPLICATION_FACTOR) => "InvalidReplicationFactor",
            Some(ErrorCode::INVALID_TOPIC_EXCEPTION) => "InvalidName",
            Some(ErrorCode::POLICY_VIOLATION) => "PolicyViolation",
            Some(
                ErrorCode::TOPIC_AUTHORIZATION_FAILED
                | ErrorCode::CLUSTER_AUTHORIZATION_FAILED
                | ErrorCode::GROUP_AUTHORIZATION_FAILED,
            ) => "NotAuthorized",
            Some(ErrorCode::INVALID_REQUEST | ErrorCode::TOPIC_DELETION_DISABLED) => "Rejected",
            _ => return Err(error),
        };
        Ok(Self::new(reason, error_text(&error)))
    }

    /// One problem with the first reason and all messages.
    pub(crate) fn combined(problems: &[Self]) -> Option<Self> {
        let messages: Vec<&str> = problems.iter().map(|problem| problem.message.as_str()).collect();
        Some(Self::new(problems.first()?.reason, messages.join("; ")))
    }
}
