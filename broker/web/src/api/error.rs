//! Errors in the format of Strimzi's Bridge, and the status for each of Kafka's error codes.

use axum::Json;
use axum::extract::rejection::{JsonRejection, PathRejection, QueryRejection};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use millrace_partitions::Failure;
use millrace_protocol::ErrorCode;
use serde::Serialize;

/// A longer message is cut, because it can quote the request.
const MESSAGE_BYTES_MAX: usize = 1000;

/// A response that is not a success.
#[derive(Debug, Clone, Serialize)]
pub(super) struct ApiError {
    /// The HTTP status.
    pub(super) error_code: u16,
    pub(super) message: String,
}

impl ApiError {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        Self { error_code: status.as_u16(), message }
    }

    /// `message` starts with the name of the field.
    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, message)
    }

    pub(super) fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.error_code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.status(), Json(self)).into_response()
    }
}

impl From<Failure> for ApiError {
    fn from(Failure { code, message, .. }: Failure) -> Self {
        let status = match code {
            ErrorCode::TOPIC_AUTHORIZATION_FAILED
            | ErrorCode::GROUP_AUTHORIZATION_FAILED
            | ErrorCode::CLUSTER_AUTHORIZATION_FAILED => StatusCode::FORBIDDEN,
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::UNKNOWN_TOPIC_ID
            | ErrorCode::RESOURCE_NOT_FOUND => StatusCode::NOT_FOUND,
            ErrorCode::INVALID_RECORD_STATE
            | ErrorCode::INCONSISTENT_GROUP_PROTOCOL
            | ErrorCode::TOPIC_ALREADY_EXISTS => StatusCode::CONFLICT,
            ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE => StatusCode::PAYLOAD_TOO_LARGE,
            ErrorCode::OFFSET_OUT_OF_RANGE => StatusCode::RANGE_NOT_SATISFIABLE,
            ErrorCode::INVALID_CONFIG
            | ErrorCode::INVALID_GROUP_ID
            | ErrorCode::INVALID_RECORD
            | ErrorCode::INVALID_REQUEST
            | ErrorCode::INVALID_TIMESTAMP
            | ErrorCode::INVALID_TOPIC_EXCEPTION
            | ErrorCode::POLICY_VIOLATION => StatusCode::UNPROCESSABLE_ENTITY,
            ErrorCode::THROTTLING_QUOTA_EXCEEDED => StatusCode::TOO_MANY_REQUESTS,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, message.unwrap_or_else(|| code.message().to_owned()))
    }
}

impl From<JsonRejection> for ApiError {
    fn from(rejection: JsonRejection) -> Self {
        // Without axum's introduction, it starts with the path of the field.
        let text = rejection.body_text();
        Self::new(rejection.status(), text.split_once(": ").map_or(&*text, |(_, cause)| cause))
    }
}

impl From<PathRejection> for ApiError {
    fn from(rejection: PathRejection) -> Self {
        Self::new(StatusCode::BAD_REQUEST, rejection.body_text())
    }
}

impl From<QueryRejection> for ApiError {
    fn from(rejection: QueryRejection) -> Self {
        Self::new(StatusCode::BAD_REQUEST, rejection.body_text())
    }
}
