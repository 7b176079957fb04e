//! Envelope: a broker sends a client's request to the active controller, with the client's identity (KIP-590).

use std::sync::Arc;

use bytes::Bytes;
use millrace_network::{Dispatched, Handler as _, Identity};
use millrace_protocol::messages::envelope::{EnvelopeRequest, EnvelopeResponse};
use millrace_protocol::{ApiKey, ErrorCode};

use super::apis::{Forwarding, api};
use super::context::Session;
use super::services::Services;

pub(super) async fn envelope(
    services: &Arc<Services>,
    session: &Session,
    request: EnvelopeRequest,
) -> EnvelopeResponse {
    let error = |error_code| EnvelopeResponse { response_data: None, error_code };
    let session = match Identity::from_envelope(&request) {
        Ok(client) => Arc::new(session.forwarded(client)),
        Err(code) => return error(code),
    };
    session.state.set_forwarded();
    let Some(key) = api_of(&request.request_data).filter(|key| api(*key).forwarding != Forwarding::Never)
    else {
        return error(ErrorCode::INVALID_REQUEST);
    };
    let not_active = if key == ApiKey::DescribeQuorum {
        ErrorCode::NOT_LEADER_OR_FOLLOWER
    } else {
        ErrorCode::NOT_CONTROLLER
    };
    let result = match services.handle(&session, request.request_data) {
        Dispatched::Done(result) => result,
        Dispatched::Close(reason) => Err(reason),
        Dispatched::Pending { response, .. } => response.await,
    };
    match result {
        Ok(Some(response)) if !response.errors.contains(&not_active) => {
            EnvelopeResponse { response_data: Some(response.into_body()), error_code: ErrorCode::NONE }
        }
        // The sender asks for the supported versions again.
        Err(_) if services.quorum.is_active() => error(ErrorCode::UNSUPPORTED_VERSION),
        // The sender looks for the active controller, and tries again.
        _ => error(ErrorCode::NOT_CONTROLLER),
    }
}

fn api_of(request: &Bytes) -> Option<ApiKey> {
    ApiKey::from_number(i16::from_be_bytes(*request.first_chunk()?))
}
