//! Produce (`KafkaApis.handleProduceRequest`). The service appends the batches.

use std::sync::Arc;
use std::time::Duration;

use millrace_log::REUSED_SEQUENCE;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::produce::{PartitionProduceResponse, ProduceRequest, ProduceResponse};
use millrace_runtime::rate_limit::RateLimited;
use millrace_service::{Append, Handled, HandlerResult, STRANDED};
use tokio::time::{Instant, sleep_until};
use tracing::warn;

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
    let append = Append { request, version: context.api_version, bytes: context.body_bytes, is_admin };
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
            warn_of_refusals(services, context, response);
            current_leader::add_to_produce(&services.quorum, &services.metadata, context, response);
        }
        HandlerResult::Close(_, reason) if reason == STRANDED => services.turned_away.insert(context),
        _ => {}
    }
    result
}

/// Clients such as librdkafka do not show why a batch is refused.
fn warn_of_refusals(services: &Services, context: &RequestContext, response: &ProduceResponse) {
    for topic in &response.responses {
        for partition in &topic.partition_responses {
            if let Some((warnings, reason, advice)) = refusal(partition)
                && let Some(suppressed) = warnings.admit()
            {
                let image = services.metadata.load();
                let name =
                    image.topics.by_id(topic.topic_id).map_or(topic.name.as_str(), |found| &*found.name);
                warn!(
                    client_id = context.client_id.as_deref(),
                    address = %context.client().address,
                    topic = name,
                    partition = partition.index,
                    suppressed,
                    "batch refused: {reason}{advice}"
                );
            }
        }
    }
}

/// The rate limit, the reason and the advice of a warning. There is no warning for errors that healthy producers get, such
/// as `MESSAGE_TOO_LARGE`, after which they split the batch.
fn refusal(partition: &PartitionProduceResponse) -> Option<(&'static RateLimited, &str, &'static str)> {
    static SEQUENCES: RateLimited = RateLimited::new(Duration::from_secs(10));
    static RECORDS: RateLimited = RateLimited::new(Duration::from_secs(10));

    let reason = partition.error_message.as_deref()?;
    match partition.error_code {
        // The reason can quote the record, which does not belong in the log.
        ErrorCode::INVALID_RECORD if reason.contains(" is refused: ") => {
            Some((&RECORDS, "a record does not match the topic's schema", ""))
        }
        ErrorCode::INVALID_RECORD | ErrorCode::INVALID_TIMESTAMP | ErrorCode::CORRUPT_MESSAGE => {
            Some((&RECORDS, reason, ""))
        }
        _ if reason.ends_with(REUSED_SEQUENCE) => Some((
            &SEQUENCES,
            reason,
            ". If its sends keep failing, restart the producer. With KafkaJS, give each message a key or a partition, and \
             wait for each send before the next",
        )),
        _ => None,
    }
}
