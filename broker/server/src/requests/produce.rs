//! Produce (`KafkaApis.handleProduceRequest`). The service appends the batches.

use std::sync::Arc;

use millrace_protocol::messages::produce::{ProduceRequest, ProduceResponse};
use millrace_service::{Append, Handled, HandlerResult, STRANDED};

use super::context::RequestContext;
use super::{Services, current_leader};

/// In Kafka, clients with this id can write to internal topics. Any client can choose this id, so it also needs ALTER on
/// the cluster or, without an authorizer, a connection from the broker's own machine.
const ADMIN_CLIENT: &str = "__admin_client";

pub(super) fn produce(
    services: Arc<Services>,
    context: RequestContext,
    request: ProduceRequest,
) -> Handled<ProduceResponse> {
    let is_admin = context.client_id.as_deref() == Some(ADMIN_CLIENT)
        && (context.access.is_enforced() || context.client().is_local());
    let append = Append { request, version: context.api_version, bytes: context.body_bytes, is_admin };
    services.append(context.principal(), append).map_result(move |result| match result {
        HandlerResult::Response(response) => {
            current_leader::add_to_produce(&services.quorum, &services.metadata, &context, response);
        }
        HandlerResult::Close(_, reason) if reason == STRANDED => services.turned_away.insert(&context),
        _ => {}
    })
}
