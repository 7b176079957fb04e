//! Finds out which new locks are stored, when their leader could not tell because it or its coordinator has moved. A job without a
//! stored lock would run twice, and a job with one that reaches no worker would lose an attempt.

use std::time::Duration;

use millrace_client::net::ConnectionKind;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::jobs::{AcknowledgeJobsRequest, AcquiredJob, JobAcknowledgement, JobResult};
use tokio::time::{sleep, timeout};

use super::{AcknowledgeType, Received, ask};
use crate::service::Service;

/// With the waits before it, this is less than the 12 seconds after which a Python worker gives up its request.
const CONFIRMATION_MAX: Duration = Duration::from_secs(8);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Keeps the jobs whose locks can be renewed. A leader confirms a renewal only when all its changes are stored.
pub(super) async fn keep_stored(service: &Service, group: &str, received: &mut Received) {
    let unknown = std::mem::take(&mut received.jobs);
    let confirm = async {
        for jobs in unknown.chunk_by(|job, next| job.partition_index == next.partition_index) {
            let results = loop {
                match renew(service, group, received, jobs).await {
                    Some(results) => break results,
                    None => sleep(RETRY_PAUSE).await,
                }
            };
            let stored = jobs.iter().zip(results).filter(|(_, result)| result.error_code.is_ok());
            received.jobs.extend(stored.map(|(job, _)| job.clone()));
        }
    };
    // The other jobs return when their locks expire.
    let _ = timeout(CONFIRMATION_MAX, confirm).await;
}

/// The results for jobs of one partition; `None` while they are unknown.
async fn renew(
    service: &Service,
    group: &str,
    received: &Received,
    jobs: &[AcquiredJob],
) -> Option<Vec<JobResult>> {
    let (&Received { topic_id, holder, .. }, partition_index) = (received, jobs.first()?.partition_index);
    let leader = service.metadata.load().topics.by_id(topic_id)?.partition(partition_index)?.leader;
    let renewals = jobs.iter().map(|job| JobAcknowledgement {
        topic_id,
        partition_index,
        offset: job.record.offset,
        holder,
        acknowledge_type: AcknowledgeType::Renew as i8,
        ..JobAcknowledgement::default()
    });
    let request = AcknowledgeJobsRequest { group_id: group.to_owned(), acknowledgements: renewals.collect() };
    let here = |request: &AcknowledgeJobsRequest| service.queues.acknowledge_jobs(request);
    let results = ask(service, leader, ConnectionKind::Acknowledge, request, here).await.ok()?.results;
    let is_final =
        |result: &JobResult| matches!(result.error_code, ErrorCode::NONE | ErrorCode::INVALID_RECORD_STATE);
    results.iter().all(is_final).then_some(results)
}
