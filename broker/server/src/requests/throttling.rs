//! Where quotas meet requests: who is exempt, and what each API counts (`KafkaApis`, `RequestHandlerHelper`).

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_metadata::image::QuotaKind;
use millrace_network::{Dispatched, Mute};
use millrace_protocol::messages::fetch::{FetchRequest, FetchResponse};
use millrace_protocol::messages::produce::{ProduceRequest, ProduceResponse};
use millrace_protocol::messages::share_fetch::{ShareFetchRequest, ShareFetchResponse};
use millrace_protocol::wire::{Reader, RecordSet};
use millrace_protocol::{ApiKey, ErrorCode};
use millrace_runtime::blocking::measure;
use millrace_service::quotas::{Caller, FirstWait, Meter};

use super::apis::{Throttle, api};
use super::context::RequestContext;
use super::execute::{Handled, HandlerResult};
use super::{Services, fetch, run};

/// The first version of Fetch that returns a batch although it exceeds the limit (KIP-74).
const FIRST_WITH_SOFT_LIMIT: i16 = 3;

/// Starts a request in a cluster that has quotas.
pub(super) fn start(services: &Arc<Services>, mut context: RequestContext, body: Reader) -> Dispatched {
    let Some(meter) = meter(services, &context).map(Arc::new) else { return run(services, context, body) };
    context.meter = Some(Arc::clone(&meter));
    let (throttle, has_heartbeats) = (api(context.api_key).throttle, &context.session.state.has_heartbeats);
    if throttle == Throttle::Session {
        has_heartbeats.store(true, Ordering::Relaxed);
    }
    if throttle != Throttle::Debt || has_heartbeats.load(Ordering::Relaxed) {
        meter.set_urgent();
        return run_timed(services, context, body, meter);
    }
    let FirstWait::Until(wait) =
        meter.first_wait(&context.session.state.quotas, QuotaKind::Request, context.body_bytes)
    else {
        return run_timed(services, context, body, meter);
    };
    let services = Arc::clone(services);
    let response = Box::pin(async move {
        wait.await;
        match run_timed(&services, context, body, meter) {
            Dispatched::Done(result) => result,
            Dispatched::Close(reason) => Err(reason),
            Dispatched::Pending { response, .. } => response.await,
        }
    });
    Dispatched::Pending { response, pipelined: false, uncommitted_bytes: 0 }
}

fn meter(services: &Services, context: &RequestContext) -> Option<Meter> {
    let (session, client_id) = (&context.session, context.client_id.as_deref().unwrap_or_default());
    let caller = if session.state.is_forwarded() {
        Caller::Forwarded
    } else if session.is_for_controller && context.is_from_node() {
        return None;
    } else if is_id_of_broker(client_id) && may_be_broker(services, context) {
        Caller::Broker
    } else {
        Caller::Client
    };
    // It precedes the login, so its user is not known yet.
    let is_handshake = context.api_key == ApiKey::ApiVersions && !session.state.quotas.is_used();
    let user = &context.client().principal.name;
    session.state.quotas.meter(&services.quotas, user, client_id, caller).filter(|_| !is_handshake)
}

/// Administrators can have the same listener and permission. Their client ids tell them from brokers.
fn may_be_broker(services: &Services, context: &RequestContext) -> bool {
    *context.session.listener == *services.config.load().cluster.inter_broker_listener
        && context.is_from_node()
}

/// Such as `broker-1`, and Kafka's `broker-1-fetcher-0`.
fn is_id_of_broker(client_id: &str) -> bool {
    let node_id = client_id.strip_prefix("broker-").and_then(|rest| rest.split('-').next());
    node_id.is_some_and(|id| id.parse::<u32>().is_ok())
}

/// Runs a request, and measures the time in which it keeps a thread busy.
fn run_timed(
    services: &Arc<Services>,
    context: RequestContext,
    body: Reader,
    meter: Arc<Meter>,
) -> Dispatched {
    if !meter.applies(QuotaKind::Request) {
        return run(services, context, body);
    }
    let (dispatched, busy) = measure(|| run(services, context, body));
    meter.add_busy(busy);
    let Dispatched::Pending { mut response, pipelined, uncommitted_bytes } = dispatched else {
        return dispatched;
    };
    let response = Box::pin(poll_fn(move |task| {
        let (result, busy) = measure(|| response.as_mut().poll(task));
        meter.add_busy(busy);
        result
    }));
    Dispatched::Pending { response, pipelined, uncommitted_bytes }
}

/// Calls `handler` within `producer_byte_rate`. The whole request counts, also if it fails.
pub(super) fn produce(
    context: RequestContext,
    request: ProduceRequest,
    handler: impl FnOnce(RequestContext, ProduceRequest) -> Handled<ProduceResponse> + Send + 'static,
) -> Handled<ProduceResponse> {
    let Some(meter) = context.meter.clone() else { return handler(context, request) };
    if request.acks == 0 {
        meter.exempt();
    }
    let wait = match meter.first_wait(&context.session.state.quotas, QuotaKind::Produce, context.body_bytes) {
        FirstWait::Until(wait) => Some(wait),
        // With acks=0, the client would not notice that its records were dropped.
        FirstWait::NoRoom if request.acks != 0 => {
            let user = &context.client().principal.name;
            let reason =
                format!("user {user:?} exceeds producer_byte_rate, and too many requests wait for it");
            // After the responses to earlier requests, which their producer would send again.
            let close = HandlerResult::Close(ErrorCode::THROTTLING_QUOTA_EXCEEDED, reason);
            return Handled::Pending { result: Box::pin(std::future::ready(close)), pipelined: false };
        }
        FirstWait::NoRoom | FirstWait::None => None,
    };
    after(wait, move || {
        meter.count(&context.session.state.quotas, QuotaKind::Produce, context.body_bytes);
        handler(context, request)
    })
}

/// Calls `handler` within `consumer_byte_rate`. A throttled response has its records, so a consumer makes progress even if a
/// batch exceeds the whole quota. Kafka sends an empty response.
pub(super) fn fetch(
    services: Arc<Services>,
    context: RequestContext,
    mut request: FetchRequest,
    handler: fn(Arc<Services>, RequestContext, FetchRequest) -> Handled<FetchResponse>,
) -> Handled<FetchResponse> {
    let Some(meter) = context.meter.clone() else { return handler(services, context, request) };
    if fetch::claims_replica(context.api_version, &request) && may_be_broker(&services, &context) {
        meter.exempt();
        return handler(services, context, request);
    }
    let session = Arc::clone(&context.session);
    let (is_empty, wait) = match meter.first_wait(&session.state.quotas, QuotaKind::Fetch, context.body_bytes)
    {
        FirstWait::None => (false, None),
        FirstWait::Until(wait) if !meter.is_overdrawn(QuotaKind::Fetch) => (false, Some(wait)),
        FirstWait::Until(_) | FirstWait::NoRoom => (true, None),
    };
    if is_empty {
        // As in Kafka. The connection is muted, and its next request has its turn.
        meter.count(&session.state.quotas, QuotaKind::Fetch, 0);
        return Handled::done(FetchResponse::default());
    }
    after(wait, move || {
        if context.api_version >= FIRST_WITH_SOFT_LIMIT {
            request.max_bytes = request.max_bytes.min(meter.fetch_bytes_max());
        }
        handler(services, context, request).map(move |response| {
            let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
            let bytes =
                partitions.filter_map(|partition| partition.records.as_ref()).map(RecordSet::len).sum();
            meter.count(&session.state.quotas, QuotaKind::Fetch, bytes);
        })
    })
}

/// As [`fetch`]. A request that gets no records still reaches `handler`, because of its session and its acknowledgements.
pub(super) fn share_fetch(
    context: RequestContext,
    mut request: ShareFetchRequest,
    handler: impl FnOnce(RequestContext, ShareFetchRequest) -> Handled<ShareFetchResponse> + Send + 'static,
) -> Handled<ShareFetchResponse> {
    let Some(meter) = context.meter.clone() else { return handler(context, request) };
    let session = Arc::clone(&context.session);
    let wait = match meter.first_wait(&session.state.quotas, QuotaKind::Fetch, context.body_bytes) {
        FirstWait::None => None,
        FirstWait::Until(wait) if !meter.is_overdrawn(QuotaKind::Fetch) => Some(wait),
        FirstWait::Until(_) | FirstWait::NoRoom => {
            request.max_records = 0;
            None
        }
    };
    after(wait, move || {
        request.max_bytes = request.max_bytes.min(meter.fetch_bytes_max().max(1));
        handler(context, request).map(move |response| {
            let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
            let bytes = partitions.map(|partition| partition.records.len()).sum();
            meter.count(&session.state.quotas, QuotaKind::Fetch, bytes);
        })
    })
}

/// Calls `handler` after the wait, if there is one.
fn after<T: Send + 'static>(
    wait: Option<Mute>,
    handler: impl FnOnce() -> Handled<T> + Send + 'static,
) -> Handled<T> {
    let Some(wait) = wait else { return handler() };
    let result = Box::pin(async move {
        wait.await;
        match handler() {
            Handled::Done(result) => result,
            Handled::Pending { result, .. } => result.await,
        }
    });
    Handled::Pending { result, pipelined: false }
}
