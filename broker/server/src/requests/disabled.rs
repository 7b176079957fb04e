//! APIs of features that Millrace does not have yet: delegation tokens and
//! client telemetry. The responses are those of an Apache Kafka in which these features are not configured (`KafkaApis`).

use millrace_protocol::ErrorCode;
use millrace_protocol::Uuid;
use millrace_protocol::messages::create_delegation_token::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use millrace_protocol::messages::describe_delegation_token::{
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
};
use millrace_protocol::messages::expire_delegation_token::{
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
};
use millrace_protocol::messages::get_telemetry_subscriptions::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
};
use millrace_protocol::messages::push_telemetry::{PushTelemetryRequest, PushTelemetryResponse};
use millrace_protocol::messages::renew_delegation_token::{
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use millrace_protocol::messages::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use millrace_protocol::messages::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};

use super::context::RequestContext;

/// Kafka allows delegation tokens only for authenticated clients.
const TOKENS_NOT_ALLOWED: ErrorCode = ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED;
const NO_TIMESTAMP: i64 = -1;
/// The first version of CreateDelegationToken with the requester (KIP-373).
const FIRST_WITH_REQUESTER: i16 = 3;

/// Connections handle their logins themselves. This request arrives after the login, or on a listener without SASL.
pub(super) fn sasl_handshake(_: &SaslHandshakeRequest) -> SaslHandshakeResponse {
    SaslHandshakeResponse { error_code: ErrorCode::ILLEGAL_SASL_STATE, mechanisms: Vec::new() }
}

pub(super) fn sasl_authenticate(_: &SaslAuthenticateRequest) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: ErrorCode::ILLEGAL_SASL_STATE,
        error_message: Some("SaslAuthenticate request received after successful authentication".to_owned()),
        ..SaslAuthenticateResponse::default()
    }
}

pub(super) fn create_delegation_token(
    context: &RequestContext,
    request: CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    let if_supported = |part: &str| {
        if context.api_version >= FIRST_WITH_REQUESTER { part.to_owned() } else { String::new() }
    };
    let requester = &context.client().principal;
    let owner = request.owner_principal_name.filter(|name| !name.is_empty());
    let (principal_type, principal_name) = match owner {
        Some(name) => (request.owner_principal_type.unwrap_or_default(), name),
        None => (requester.kind.clone(), requester.name.clone()),
    };
    CreateDelegationTokenResponse {
        error_code: TOKENS_NOT_ALLOWED,
        principal_type,
        principal_name,
        token_requester_principal_type: if_supported(&requester.kind),
        token_requester_principal_name: if_supported(&requester.name),
        issue_timestamp_ms: NO_TIMESTAMP,
        expiry_timestamp_ms: NO_TIMESTAMP,
        max_timestamp_ms: NO_TIMESTAMP,
        ..CreateDelegationTokenResponse::default()
    }
}

pub(super) fn renew_delegation_token(_: &RenewDelegationTokenRequest) -> RenewDelegationTokenResponse {
    RenewDelegationTokenResponse {
        error_code: TOKENS_NOT_ALLOWED,
        expiry_timestamp_ms: NO_TIMESTAMP,
        ..RenewDelegationTokenResponse::default()
    }
}

pub(super) fn expire_delegation_token(_: &ExpireDelegationTokenRequest) -> ExpireDelegationTokenResponse {
    ExpireDelegationTokenResponse {
        error_code: TOKENS_NOT_ALLOWED,
        expiry_timestamp_ms: NO_TIMESTAMP,
        ..ExpireDelegationTokenResponse::default()
    }
}

pub(super) fn describe_delegation_token(
    _: &DescribeDelegationTokenRequest,
) -> DescribeDelegationTokenResponse {
    DescribeDelegationTokenResponse {
        error_code: TOKENS_NOT_ALLOWED,
        ..DescribeDelegationTokenResponse::default()
    }
}

/// Java clients repeat this request after the interval (KIP-714; default of `ClientMetricsConfigs`).
const TELEMETRY_INTERVAL_MS: i32 = 5 * 60 * 1000;
const TELEMETRY_BYTES_MAX: i32 = 1024 * 1024;

/// An empty subscription. Java clients log an error if this API is missing.
pub(super) fn get_telemetry_subscriptions(
    request: &GetTelemetrySubscriptionsRequest,
) -> GetTelemetrySubscriptionsResponse {
    let id = request.client_instance_id;
    GetTelemetrySubscriptionsResponse {
        client_instance_id: if id.is_zero() { Uuid::from_random(fastrand::u128(..)) } else { id },
        push_interval_ms: TELEMETRY_INTERVAL_MS,
        telemetry_max_bytes: TELEMETRY_BYTES_MAX,
        delta_temporality: true,
        ..GetTelemetrySubscriptionsResponse::default()
    }
}

pub(super) fn push_telemetry(_: &PushTelemetryRequest) -> PushTelemetryResponse {
    PushTelemetryResponse {
        error_code: ErrorCode::UNKNOWN_SUBSCRIPTION_ID,
        ..PushTelemetryResponse::default()
    }
}
