//! Why a resource does not match its spec, and the brokers' errors as text for conditions.

use millrace_client::ClientError;
use millrace_protocol::ErrorCode;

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

/// The error and what to do about it. The text is the same whenever the error occurs, so that a condition
/// with it does not change.
pub(crate) fn error_text(error: &ClientError) -> String {
    match error.hint() {
        Some(hint) => format!("{}; {hint}", stable_text(error)),
        None => stable_text(error),
    }
}

/// The error without durations and without the order in which brokers were tried.
pub(crate) fn stable_text(error: &ClientError) -> String {
    match error {
        ClientError::TimedOut { last: Some(last), .. } => stable_text(last),
        ClientError::TimedOut { what, last: None, .. } => format!("{what} timed out"),
        ClientError::NoBrokers { tried } => {
            let mut tried = tried.clone();
            tried.sort_unstable();
            ClientError::NoBrokers { tried }.to_string()
        }
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_error_has_the_same_text() {
        let tried = |lines: [&str; 2]| ClientError::NoBrokers { tried: lines.map(str::to_owned).into() };
        let timeout = |after_ms, last| ClientError::TimedOut { what: "Metadata".into(), after_ms, last };
        let first = timeout(14_213, Some(Box::new(tried(["a: refused", "b: refused"]))));
        let second = timeout(15_001, Some(Box::new(tried(["b: refused", "a: refused"]))));
        assert_eq!(error_text(&first), error_text(&second));
        assert!(error_text(&first).contains("a: refused"), "{}", error_text(&first));
        assert_eq!(error_text(&timeout(1, None)), error_text(&timeout(2, None)));
    }
}
