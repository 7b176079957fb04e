//! The share coordinator: runs the state machine of `millrace-coordinator` on the partitions of `__share_group_state`, and takes
//! the requests of this broker to the coordinator of each key (Kafka's `ShareCoordinatorService` and `PersisterStateManager`).

mod messages;
mod shard;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use millrace_client::net::ConnectionKind;
use millrace_client::{Backoff, ClientError};
use millrace_coordinator::share::state::{Key, Refusal, uninitialized};
use millrace_metadata::image::{ClusterImage, SHARE_GROUP_STATE_TOPIC};
use millrace_network::Peers;
use millrace_partitions::Partitions;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::delete_share_group_state::{
    DeleteShareGroupStateRequest, DeleteShareGroupStateResponse,
};
use millrace_protocol::messages::initialize_share_group_state::{
    InitializeShareGroupStateRequest, InitializeShareGroupStateResponse,
};
use millrace_protocol::messages::read_share_group_state::{
    ReadShareGroupStateRequest, ReadShareGroupStateResponse,
};
use millrace_protocol::messages::read_share_group_state_summary::{
    ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse,
};
use millrace_runtime::rate_limit::RateLimited;
use tokio::time::Instant;
use tracing::warn;

use self::messages::PartitionId;
pub use self::messages::StateRequest;
use self::shard::{Context, StateShard};
use super::internal_topic;
use super::runtime::Runtime;
use crate::config::LiveConfig;
use crate::node::controller::ControllerChannel;
use crate::node::metadata::MetadataView;

/// No attempt starts after this time. With the last attempt, it is within the 30 s for which clients wait.
const RETRY_MAX: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::from_ms(10, 100);
/// How much longer than `share.coordinator.write.timeout.ms` another broker has to answer.
const NETWORK_TIME: Duration = Duration::from_secs(2);

static REFUSALS: RateLimited = RateLimited::new(Duration::from_secs(10));

/// The stored state of share groups. The response of each call has one result for each partition of the request, in any order.
/// Temporary errors are retried for [`RETRY_MAX`]. After an error, a change may still be stored.
pub struct ShareStates {
    runtime: Runtime<StateShard>,
    peers: Arc<Peers>,
    controller: Arc<ControllerChannel>,
    metadata: MetadataView,
    config: Arc<LiveConfig>,
}

impl ShareStates {
    /// No state is loaded before [`ShareStates::load`].
    pub fn new(
        partitions: Arc<Partitions>,
        peers: Arc<Peers>,
        metadata: MetadataView,
        controller: Arc<ControllerChannel>,
        config: Arc<LiveConfig>,
    ) -> Arc<Self> {
        let view = metadata.clone();
        let context = Context {
            config: Arc::clone(&config),
            metadata: view.clone(),
            partitions: Arc::clone(&partitions),
        };
        let runtime = Runtime::new(partitions, move || view.load(), context);
        Arc::new(Self { runtime, peers, controller, metadata, config })
    }

    /// Starts to load the states, if the topic exists.
    pub fn load(&self) {
        self.runtime.update_table();
    }

    /// Runs the timers and follows the metadata, until it is cancelled.
    pub async fn run_timers(self: Arc<Self>) {
        self.runtime.run(self.metadata.subscribe()).await;
    }

    /// Ends all pending requests, and rejects new ones.
    pub fn close(&self) {
        self.runtime.close();
    }

    /// Creates `__share_group_state` if necessary. See [`internal_topic::ensure`].
    pub async fn ensure_topic(&self) -> Arc<ClusterImage> {
        internal_topic::ensure(&self.runtime, &self.metadata, &self.controller, &self.config).await
    }

    /// The partition of `__share_group_state` that contains a key. `None` if the topic does not exist.
    pub fn partition_of(&self, key: &Key) -> Option<i32> {
        self.runtime.partition_of(&key.to_string())
    }

    /// Creates states, or resets them.
    pub(crate) async fn initialize(
        &self,
        request: InitializeShareGroupStateRequest,
    ) -> InitializeShareGroupStateResponse {
        self.call(request).await
    }

    /// Reads states. A leader epoch other than -1 fences earlier leaders. `INVALID_REQUEST` means that there is no state.
    pub async fn read(&self, request: ReadShareGroupStateRequest) -> ReadShareGroupStateResponse {
        self.call(request).await
    }

    pub(crate) async fn delete(
        &self,
        request: DeleteShareGroupStateRequest,
    ) -> DeleteShareGroupStateResponse {
        self.call(request).await
    }

    /// Reads start offsets, which are -1 without state. Does not create the topic.
    pub(crate) async fn summary(
        &self,
        request: ReadShareGroupStateSummaryRequest,
    ) -> ReadShareGroupStateSummaryResponse {
        // Coordinators return no results for an empty group id, which would be retried.
        if request.group_id.is_empty()
            || self.metadata.load().topics.by_name(SHARE_GROUP_STATE_TOPIC).is_none()
        {
            return request.answer_all(&Ok(uninitialized()));
        }
        self.call(request).await
    }

    /// Answers a request with the shards of this broker. The records are appended before this returns.
    pub fn handle<R: StateRequest>(&self, request: R) -> impl Future<Output = R::Response> + Send + use<R> {
        let (group_id, partitions) = request.split();
        let group_id = Arc::<str>::from(group_id);
        let start = |(id @ (topic_id, partition), mut data): (PartitionId, R::Data)| {
            let key = Key { group_id: Arc::clone(&group_id), topic_id, partition };
            let details = R::take_details(&mut data);
            (id, self.runtime.start(&key.to_string(), (key, R::operation(data), details)))
        };
        // As in Kafka, the response to an empty group id is empty.
        let started: Vec<_> = partitions.into_iter().filter(|_| !group_id.is_empty()).map(start).collect();
        async move {
            let mut results = Vec::with_capacity(started.len());
            for (id, receiver) in started {
                let reply = match receiver {
                    Ok(receiver) => receiver.await.map_err(|_| ErrorCode::NOT_COORDINATOR),
                    Err(code) => Err(code),
                };
                let result = match reply {
                    Ok((Ok(state), details)) => R::with_details(R::result(id.1, Ok(state)), details),
                    Ok((refusal, _)) => R::result(id.1, refusal),
                    Err(code) => R::result(id.1, Err(code.into())),
                };
                results.push((id, result));
            }
            R::join_response(results)
        }
    }

    /// Takes any request to the coordinators of its partitions.
    pub(crate) async fn call<R: StateRequest>(&self, request: R) -> R::Response {
        let (group_id, partitions) = request.split();
        let mut pending = BTreeMap::from_iter(partitions);
        let mut results = Vec::with_capacity(pending.len());
        let (deadline, mut failures) = (Instant::now() + RETRY_MAX, 0);
        loop {
            let is_last = Instant::now() >= deadline || self.runtime.is_closed();
            let image = self.ensure_topic().await;
            let mut by_coordinator = BTreeMap::<_, Vec<_>>::new();
            for (id, data) in &pending {
                let coordinator = self.coordinator(&image, &group_id, *id);
                by_coordinator.entry(coordinator).or_default().push((*id, data.clone()));
            }
            let attempts = by_coordinator
                .into_iter()
                .map(|(to, partitions)| self.attempt::<R>(to, &group_id, partitions));
            for (id, code, result) in join_all(attempts).await.into_iter().flatten() {
                let is_temporary = match code {
                    ErrorCode::NOT_COORDINATOR
                    | ErrorCode::COORDINATOR_NOT_AVAILABLE
                    | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => true,
                    // The coordinator may not know a new partition yet.
                    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                        image.topics.by_id(id.0).is_some_and(|topic| topic.partition(id.1).is_some())
                    }
                    _ => false,
                };
                if !is_temporary && pending.remove(&id).is_some() {
                    results.push((id, result));
                }
            }
            if pending.is_empty() || is_last {
                let unavailable =
                    |id: PartitionId| (id, R::result(id.1, Err(ErrorCode::COORDINATOR_NOT_AVAILABLE.into())));
                results.extend(pending.into_keys().map(unavailable));
                results.sort_by_key(|(id, _)| *id);
                return R::join_response(results);
            }
            failures += 1;
            tokio::time::sleep(BACKOFF.exact_wait(failures)).await;
        }
    }

    /// `None` while there is none.
    fn coordinator(
        &self,
        image: &ClusterImage,
        group_id: &str,
        (topic_id, partition): PartitionId,
    ) -> Option<i32> {
        let index = self.partition_of(&Key { group_id: group_id.into(), topic_id, partition })?;
        let leader = image.topics.by_name(SHARE_GROUP_STATE_TOPIC)?.partition(index)?.leader;
        (leader >= 0).then_some(leader)
    }

    /// Sends one request to a coordinator. Returns no results if it does not answer.
    async fn attempt<R: StateRequest>(
        &self,
        coordinator: Option<i32>,
        group_id: &str,
        partitions: Vec<(PartitionId, R::Data)>,
    ) -> Vec<(PartitionId, ErrorCode, R::Result)> {
        let (Some(node_id), Some(&(first, _))) = (coordinator, partitions.first()) else { return Vec::new() };
        if node_id == self.config.load().node_id {
            return R::split_response(self.handle(R::join(group_id.to_owned(), partitions)).await);
        }
        let Some(address) = self.peers.address(&self.metadata.load(), node_id) else { return Vec::new() };
        let ids: Vec<_> = partitions.iter().map(|(id, _)| *id).collect();
        let request = R::join(group_id.to_owned(), partitions);
        let timeout = self.config.load().groups.share.write_timeout + NETWORK_TIME;
        let has_moved = || self.coordinator(&self.metadata.load(), group_id, first) != coordinator;
        let response = tokio::select! {
            biased;
            response = self.peers.call(&address, ConnectionKind::ShareState, request, timeout) => response,
            () = self.metadata.wait_until(has_moved) => return Vec::new(),
        };
        let results = match response {
            Ok(response) => R::split_response(response),
            Err(ClientError::Unsupported { .. }) => {
                let code = ErrorCode::UNKNOWN_SERVER_ERROR;
                let refusal =
                    Refusal { code, message: "The share coordinator's version has no share groups." };
                return ids.into_iter().map(|id| (id, code, R::result(id.1, Err(refusal)))).collect();
            }
            Err(_) => Vec::new(),
        };
        if results.iter().any(|(_, code, _)| *code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
            && let Some(suppressed) = REFUSALS.admit()
        {
            warn!(
                suppressed,
                "share groups are not available: broker {node_id} denies this broker CLUSTER_ACTION"
            );
        }
        results
    }
}
