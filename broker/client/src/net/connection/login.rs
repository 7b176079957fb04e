//! Logs in, and again before the session expires (KIP-368). This runs in the task that writes requests, so that no other
//! request comes in between.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_protocol::header::{RequestHeader, request_header_version};
use millrace_protocol::messages::sasl_authenticate::SaslAuthenticateRequest;
use millrace_protocol::messages::sasl_handshake::SaslHandshakeRequest;
use millrace_protocol::{ApiKey, ErrorCode, Request};
use millrace_security::sasl::Login;
use tokio::time::Instant;

use super::{decode_response, encode_frame};
use crate::error::ClientError;
use crate::net::issuer;

/// A session is renewed after this part of its lifetime, as in Java's client.
const RENEW_AFTER: f64 = 0.85;
/// The version of SaslHandshake after which tokens are sent in SaslAuthenticate (Kafka 1.0).
pub(super) const HANDSHAKE_VERSION: i16 = 1;

/// Carries the requests of a login.
pub(super) trait Transport {
    /// Writes a frame, and returns the response without its length.
    fn exchange(
        &mut self,
        correlation_id: i32,
        frame: &[u8],
    ) -> impl Future<Output = io::Result<Bytes>> + Send;
}

/// The login of a connection.
pub(super) struct SaslSession {
    pub(super) login: Arc<Login>,
    pub(super) broker: String,
    pub(super) client_id: String,
    pub(super) authenticate_version: i16,
    pub(super) renew_at: Option<Instant>,
}

impl SaslSession {
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.renew_at.is_some_and(|time| now >= time)
    }

    /// The timeout of the request that waits limits the time.
    pub(super) async fn log_in(&mut self, transport: &mut impl Transport) -> Result<(), ClientError> {
        let (login, api) = (Arc::clone(&self.login), ApiKey::SaslAuthenticate);
        let subject = format!("login of {} at {}", login.user(), self.broker);
        let failed = |message| ClientError::Api {
            api,
            code: ErrorCode::SASL_AUTHENTICATION_FAILED,
            message: Some(message),
            subject: subject.clone(),
        };
        let login = match login.tokens() {
            None => login,
            // Boxed, so that it needs no memory in other connections.
            Some(source) => match Box::pin(issuer::token(source)).await {
                Ok(token) => Arc::new(login.with_token(token)),
                Err(error) if error.is_temporary => {
                    let (address, reason) = (error.location, error.reason);
                    return Err(ClientError::Unreachable { address, reason, refused: false });
                }
                Err(error) => return Err(failed(format!("cannot get a token from {error}"))),
            },
        };
        let mechanism = login.mechanism();
        let request = SaslHandshakeRequest { mechanism: mechanism.name().to_owned() };
        let response = self.call(transport, &request, HANDSHAKE_VERSION).await?;
        let message = match response.error_code {
            ErrorCode::UNSUPPORTED_SASL_MECHANISM => {
                Some(format!("the listener offers {}, not {mechanism}", response.mechanisms.join(", ")))
            }
            ErrorCode::ILLEGAL_SASL_STATE => {
                Some("the listener does not use SASL; check security.protocol".to_owned())
            }
            _ => None,
        };
        ClientError::check_with(ApiKey::SaslHandshake, response.error_code, message, &subject)?;
        let (mut exchange, mut token) = login.start().map_err(failed)?;
        loop {
            let (request, sent) = (SaslAuthenticateRequest { auth_bytes: token.into() }, Instant::now());
            let response = self.call(transport, &request, self.authenticate_version).await?;
            if let Some(source) = login.tokens().filter(|_| response.error_code.is_err()) {
                issuer::distrust_token(source).await;
            }
            ClientError::check_with(api, response.error_code, response.error_message, &subject)?;
            let Some(next) = exchange.step(&response.auth_bytes).map_err(failed)? else {
                let ms = u64::try_from(response.session_lifetime_ms).ok().filter(|ms| *ms > 0);
                self.renew_at =
                    ms.and_then(|ms| sent.checked_add(Duration::from_millis(ms).mul_f64(RENEW_AFTER)));
                return Ok(());
            };
            token = next;
        }
    }

    async fn call<R: Request>(
        &self,
        transport: &mut impl Transport,
        request: &R,
        version: i16,
    ) -> Result<R::Response, ClientError> {
        let (api, correlation_id) = (R::API_KEY, i32::MAX);
        let header = RequestHeader {
            request_api_key: api.number(),
            request_api_version: version,
            correlation_id,
            client_id: Some(self.client_id.clone()),
        };
        let frame = encode_frame(&header, request_header_version(api, version), request, 256)
            .map_err(|error| ClientError::Usage(format!("cannot encode {}: {error}", api.name())))?;
        let response = transport.exchange(correlation_id, &frame).await;
        let response =
            response.map_err(|_| ClientError::Disconnected { broker: self.broker.clone(), api })?;
        decode_response(&self.broker, api, version, response)
    }
}
