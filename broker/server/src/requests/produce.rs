//! Produce (`KafkaApis.handleProduceRequest`). The service appends the batches.

use std::sync::Arc;

use millrace_protocol::messages::produce::{ProduceRequest, ProduceResponse};
use millrace_service::{Append, Handled, HandlerResult, STRANDED};
use tokio::time::{Instant, sleep_until};

use super::context::RequestContext;
use super::{Services, current_leader, handovers};

/// In Kafka, clients with this id can write to internal topics. Any client can choose this id, so it also needs ALTER on
/// the cluster or, without an authorizer, a connection from the broker's own machine.
const ADMIN_CLIENT: &str = "__admin_client";

type ProduceResult = HandlerResult<ProduceResponse>;

pub(super) fn produce(
    services: Arc<Services>,
    context: RequestContext,
    request: ProduceRequest,
) -> Handled<ProduceResponse> {
    let is_admin = context.client_id.as_deref() == Some(ADMIN_CLIENT)
        && (context.access.is_enforced() || context.client().is_local());
    let limit = handovers::delay_limit(&context, &request);
    let append = Append {
        request,
        version: context.api_version,
        bytes: context.body_bytes,
        is_admin,
        address: Some(context.client().address),
    };
    let handled = services.append(context.principal(), append);
    let pipelined = !matches!(handled, Handled::Pending { pipelined: false, .. });
    match handled {
        Handled::Done(result) if send_time(&services, &result, limit).is_none() => {
            Handled::Done(finish(&services, &context, result))
        }
        handled => {
            let result = Box::pin(async move {
                let result = handled.wait().await;
                if let Some(time) = send_time(&services, &result, limit) {
                    sleep_until(time).await;
                }
                finish(&services, &context, result)
            });
            Handled::Pending { result, pipelined }
        }
    }
}

fn send_time(services: &Services, result: &ProduceResult, limit: Option<Instant>) -> Option<Instant> {
    let HandlerResult::Response(response) = result else { return None };
    services.handovers.send_time(response, limit?)
}

fn finish(services: &Services, context: &RequestContext, mut result: ProduceResult) -> ProduceResult {
    match &mut result {
        HandlerResult::Response(response) => {
            current_leader::add_to_produce(&services.quorum, &services.metadata, context, response);
        }
        HandlerResult::Close(_, reason) if reason == STRANDED => services.turned_away.insert(context),
        _ => {}
    }
    result
}
