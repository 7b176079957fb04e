//! Fetch and ShareFetch. The service reads the records, except those of the metadata log.

use std::sync::Arc;
use std::time::Instant;

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::fetch::{FetchRequest, FetchResponse};
use millrace_protocol::messages::share_fetch::{ShareFetchRequest, ShareFetchResponse};
use millrace_quorum::Quorum;
use millrace_service::{Handled, HandlerResult, Read, ReadSource};

use super::context::RequestContext;
use super::{Services, current_leader};

const FIRST_WITH_NODE_ENDPOINTS: i16 = 16;

pub(super) fn fetch(
    s: Arc<Services>,
    context: RequestContext,
    request: FetchRequest,
) -> Handled<FetchResponse> {
    let is_for_controller = context.session.is_for_controller;
    let reads_metadata = is_for_controller && millrace_quorum::reads_metadata(&request);
    if reads_metadata || !context.is_for_broker {
        let allowed = context.access.check_node(request.replica_state.replica_id.max(request.replica_id));
        return match allowed.and(reads_metadata.then_some(()).ok_or(ErrorCode::INVALID_REQUEST)) {
            Ok(()) => fetch_metadata(Arc::clone(&s.quorum), context.api_version, request),
            Err(error_code) => Handled::done(FetchResponse { error_code, ..FetchResponse::default() }),
        };
    }
    let source = ReadSource {
        version: context.api_version,
        correlation_id: context.correlation_id,
        bytes: context.body_bytes,
        is_on_broker_listener: *context.session.listener == *s.config.load().cluster.inter_broker_listener,
    };
    let handled = s.service.read(context.principal(), Read { request, source });
    if is_for_controller {
        return handled;
    }
    handled.map(move |response| current_leader::add_to_fetch(&s.quorum, &s.metadata, &context, response))
}

/// Fetch of the metadata log.
fn fetch_metadata(quorum: Arc<Quorum>, version: i16, request: FetchRequest) -> Handled<FetchResponse> {
    let result = Box::pin(async move {
        let started = Instant::now();
        let mut response = quorum.fetch(&request).await;
        if version < FIRST_WITH_NODE_ENDPOINTS {
            response.node_endpoints.clear();
        }
        HandlerResult::WithFiles { response, files: Vec::new(), waited: started.elapsed() }
    });
    Handled::Pending { result, pipelined: true }
}

pub(super) fn share_fetch(
    s: Arc<Services>,
    context: RequestContext,
    request: ShareFetchRequest,
) -> Handled<ShareFetchResponse> {
    let handled =
        s.service.receive(context.principal(), &context.session.closed, context.body_bytes, request);
    handled
        .map(move |response| current_leader::add_to_share_fetch(&s.quorum, &s.metadata, &context, response))
}
