//! Errors of a reconcile.

use std::time::Duration;

use millrace_client::ClientError;
use thiserror::Error;

use crate::model::conditions::BROKER_ERROR;
use crate::model::problem::{Problem, error_text};

#[derive(Debug, Error)]
pub(crate) enum ReconcileError {
    #[error("Kubernetes: {0}")]
    Kubernetes(#[source] Box<kube::Error>),
    #[error("Kafka: {0}")]
    Kafka(#[from] ClientError),
    /// Another object has the name of an object that the operator creates.
    #[error("{0}")]
    NameConflict(String),
    /// Not possible until a resource changes. Not counted as a failure.
    #[error("{}", .0.message)]
    Rejected(Problem),
    /// Something else has to happen first, and no event reports it.
    #[error("waiting: {0}")]
    Waiting(String),
    /// To be tried again after this time. Neither a success nor a failure.
    #[error("postponed")]
    Postponed(Duration),
    #[error("timed out")]
    TimedOut,
}

impl From<kube::Error> for ReconcileError {
    fn from(error: kube::Error) -> Self {
        Self::Kubernetes(Box::new(error))
    }
}

impl From<Problem> for ReconcileError {
    fn from(problem: Problem) -> Self {
        Self::Rejected(problem)
    }
}

impl ReconcileError {
    /// All values of [`Self::class`].
    pub(crate) const CLASSES: [&'static str; 4] = ["kubernetes", "kafka", "waiting", "timeout"];

    /// The label of the error metric.
    pub(crate) fn class(&self) -> &'static str {
        match self {
            Self::Kubernetes(_) | Self::NameConflict(_) => "kubernetes",
            Self::Kafka(_) => "kafka",
            Self::Rejected(_) | Self::Waiting(_) | Self::Postponed(_) => "waiting",
            Self::TimedOut => "timeout",
        }
    }

    /// To be tried again in about a second. Random, so that postponed resources do not come at the same time.
    pub(crate) fn busy() -> Self {
        Self::Postponed(Duration::from_millis(fastrand::u64(500..1500)))
    }

    /// What to report in the status; `None` for errors that pass by themselves: a conflict, or an API server
    /// that is busy.
    pub(crate) fn problem(&self) -> Option<Problem> {
        match self {
            Self::Rejected(problem) => Some(problem.clone()),
            Self::Kafka(error) => Some(Problem::new(BROKER_ERROR, error_text(error))),
            Self::NameConflict(message) => Some(Problem::new("ApplyFailed", message)),
            Self::Kubernetes(error) => match error.as_ref() {
                kube::Error::Api(status)
                    if ![409, 429, 503, 504].contains(&status.code) && !is_namespace_terminating(error) =>
                {
                    Some(Problem::new("ApplyFailed", format!("Kubernetes refuses: {}", status.message)))
                }
                _ => None,
            },
            _ => None,
        }
    }
}

pub(crate) fn has_code(error: &kube::Error, code: u16) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == code)
}

/// `None` instead of an error if the object or its kind does not exist.
pub(crate) fn ignore_not_found<T>(result: kube::Result<T>) -> kube::Result<Option<T>> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if has_code(&error, 404) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The namespace is being deleted, so that nothing can be created in it.
pub(crate) fn is_namespace_terminating(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else { return false };
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    status.code == 403 && causes.any(|cause| cause.reason == "NamespaceTerminating")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_that_last_are_reported() {
        let problem = |code: u16, message: &str| {
            let status = kube::core::Status::failure(message, "Reason").with_code(code);
            ReconcileError::from(kube::Error::Api(Box::new(status))).problem()
        };
        let quota = problem(403, "exceeded quota: services").unwrap();
        assert_eq!(quota, Problem::new("ApplyFailed", "Kubernetes refuses: exceeded quota: services"));
        assert!(problem(422, "nodePort: Invalid value").is_some() && problem(500, "webhook").is_some());
        assert!(problem(409, "the object has been modified").is_none() && problem(429, "busy").is_none());
    }
}
