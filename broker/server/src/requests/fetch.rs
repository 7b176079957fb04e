//! Fetch: who reads, and in which format (`KafkaApis.handleFetchRequest`). `millrace_partitions::fetch` reads the records.

use std::sync::Arc;
use std::time::{Duration, Instant};

use millrace_metadata::acls::{Operation, Resource};
use millrace_partitions::fetch::{FetchParams, FetchReply, FirstRead, Follower, Reader, start};
use millrace_partitions::{FetchSessions, Partitions, REPAIRING_REPLICA_ID};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::fetch::{FetchRequest, FetchResponse, ReplicaState};
use millrace_quorum::Quorum;
use millrace_runtime::blocking::CpuPool;
use millrace_service::config::LiveConfig;

use super::context::RequestContext;
use super::execute::{Handled, HandlerResult};

/// The first version with `replica_state` instead of `replica_id` (KIP-903).
const FIRST_WITH_REPLICA_STATE: i16 = 15;
const FIRST_WITH_NODE_ENDPOINTS: i16 = 16;

pub(super) fn fetch(
    partitions: &Arc<Partitions>,
    sessions: &FetchSessions,
    config: &LiveConfig,
    cpu_pool: &CpuPool,
    context: &RequestContext,
    mut request: FetchRequest,
) -> Handled<FetchResponse> {
    let version = context.api_version;
    let config = config.load();
    let bytes_max = config.limits.fetch_bytes_max;
    // On other listeners, a client could pretend to be a follower, and records would count as replicated.
    let is_broker = *context.session.listener == *config.cluster.inter_broker_listener;
    let mut follower = if is_broker { follower(version, &request) } else { None };
    if !is_broker {
        request.replica_state = ReplicaState::default();
    }
    let reader = context.access.requester().map(|requester| {
        let owner = format!("{} {}", requester.host, requester.principal).into();
        let access = context.access.clone();
        if follower.is_none() && request.replica_state.replica_id != REPAIRING_REPLICA_ID {
            return Reader {
                owner,
                check: Box::new(move |topic| access.check_topic(Operation::READ, topic)),
            };
        }
        // Other brokers read all topics, and records that are not committed.
        let allowed = access.check_node(follower.map_or(-1, |follower| follower.node_id));
        follower = follower.filter(|_| allowed.is_ok());
        let check = move || allowed.is_ok() && access.allows(Operation::CLUSTER_ACTION, Resource::CLUSTER);
        Reader {
            owner,
            check: Box::new(move |_| check().then_some(()).ok_or(ErrorCode::TOPIC_AUTHORIZATION_FAILED)),
        }
    });
    let params = FetchParams { version, correlation_id: context.correlation_id, follower, bytes_max, reader };
    match start(partitions, sessions, &config.replication, params, request) {
        FirstRead::Complete(reply) if !reply.needs_conversion(version) => {
            Handled::Done(into_result(reply, Duration::ZERO))
        }
        first_read => {
            let cpu_pool = cpu_pool.clone();
            let result = Box::pin(async move {
                let (mut reply, waited) = match first_read {
                    FirstRead::Complete(reply) => (reply, Duration::ZERO),
                    FirstRead::Delayed(delayed) => delayed.wait().await,
                };
                if reply.needs_conversion(version) {
                    reply = cpu_pool.run(move || reply.convert(version)).await;
                }
                into_result(reply, waited)
            });
            Handled::Pending { result, pipelined: true }
        }
    }
}

/// Whether the sender says that it is a broker that copies or repairs its replicas.
pub(super) fn claims_replica(version: i16, request: &FetchRequest) -> bool {
    follower(version, request).is_some() || request.replica_state.replica_id == REPAIRING_REPLICA_ID
}

/// The broker that sent the request.
fn follower(version: i16, request: &FetchRequest) -> Option<Follower> {
    let follower = if version >= FIRST_WITH_REPLICA_STATE {
        let state = &request.replica_state;
        Follower { node_id: state.replica_id, broker_epoch: state.replica_epoch }
    } else {
        Follower { node_id: request.replica_id, broker_epoch: -1 }
    };
    (follower.node_id >= 0).then_some(follower)
}

fn into_result(reply: FetchReply, waited: Duration) -> HandlerResult<FetchResponse> {
    HandlerResult::WithFiles { response: reply.response, files: reply.files, waited }
}

/// Fetch of the metadata log.
pub(super) fn fetch_metadata(
    quorum: Arc<Quorum>,
    version: i16,
    request: FetchRequest,
) -> Handled<FetchResponse> {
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
