//! Requests of the Kafka protocol: decoding, the router, and one file for each family of APIs. To add an API, declare its
//! messages in `millrace-protocol`, write a handler in one of the files below, and add a line to `route`.
//!
//! A handler receives the few services that it uses, and returns a response. Errors are codes in the response. Modules
//! for sockets and frames call this module, never the reverse.

mod admission;
mod api_versions;
mod cluster;
mod configs;
mod context;
mod controller;
mod current_leader;
mod disabled;
mod envelope;
mod execute;
mod fetch;
mod group_offsets;
mod groups;
mod header;
mod listener_view;
mod loggers;
mod metadata;
mod partitions;
mod produce;
mod refused_batches;
mod replicas;
mod services;
mod topics;
mod turned_away;
mod voters;

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use millrace_metadata::controller::list_partition_reassignments;
use millrace_protocol::ApiKey;
use millrace_protocol::wire::{DecodeError, Reader};

pub(crate) use self::cluster::dispatch_without_cluster;
pub(crate) use self::context::Peer;
use self::context::RequestContext;
use self::execute::{Encoder, Handled, execute};
use self::header::HeaderError;
pub(crate) use self::services::Services;
pub(crate) use self::topics::create_configured_topics;
pub(crate) use self::turned_away::TurnedAway;
use crate::controller::changes_cluster;
use crate::net::Response;

/// The state of a request after [`dispatch`].
pub(crate) enum Dispatched {
    Done(ResponseResult),
    Pending {
        response: PendingResponse,
        /// Whether the next request of the connection may start before this one has finished.
        pipelined: bool,
    },
}

pub(crate) type PendingResponse = Pin<Box<dyn Future<Output = ResponseResult> + Send>>;

/// The encoded response; `None` if the client expects none. An error is the reason to close the connection.
pub(crate) type ResponseResult = Result<Option<Response>, String>;

/// Decodes a request and starts its handler. Never waits.
pub(crate) fn dispatch(services: &Arc<Services>, peer: &Arc<Peer>, frame: Bytes) -> Dispatched {
    match header::decode(peer, frame) {
        Ok((context, body)) => {
            let api_key = context.api_key;
            route(services, context, body)
                .unwrap_or_else(|error| Dispatched::Done(Err(admission::invalid_request(api_key, &error))))
        }
        Err(HeaderError::UnsupportedApiVersions(context)) => Dispatched::Done(
            Encoder::new(services, &context).encode_api_versions_error(api_versions::unsupported_version()),
        ),
        Err(HeaderError::Invalid(reason)) => Dispatched::Done(Err(reason)),
    }
}

/// Whether the listener of a connection serves an API. Other APIs are declared, but ApiVersions does not list them.
fn is_served(api_key: ApiKey, peer: &Peer) -> bool {
    match api_key {
        ApiKey::AllocateProducerIds
        | ApiKey::AlterPartition
        | ApiKey::AssignReplicasToDirs
        | ApiKey::BeginQuorumEpoch
        | ApiKey::BrokerHeartbeat
        | ApiKey::BrokerRegistration
        | ApiKey::ControllerRegistration
        | ApiKey::EndQuorumEpoch
        | ApiKey::Envelope
        | ApiKey::FetchSnapshot
        | ApiKey::ResignReplicas
        | ApiKey::UpdateRaftVoter
        | ApiKey::Vote => peer.is_for_controller,
        _ => true,
    }
}

/// Calls the handler of an API.
#[rustfmt::skip]
fn route(services: &Arc<Services>, context: RequestContext, body: Reader) -> Result<Dispatched, DecodeError> {
    use Handled as H;
    if context.peer.is_for_controller && changes_cluster(context.api_key) && !services.controller.is_active() {
        // The sender looks for the active controller and tries again. If this node sent the request on, it could circulate.
        return Ok(Dispatched::Done(Err("this node is not the active controller".to_owned())));
    }
    if matches!(context.api_key, ApiKey::ApiVersions | ApiKey::Metadata) && services.partitions.is_impaired() && services.turned_away.contains(&context) {
        return Ok(Dispatched::Done(Err(turned_away::REASON.to_owned())));
    }
    match context.api_key {
        ApiKey::Produce => execute(services, context, body, |s, c, r| produce::produce(&s.partitions, &s.cpu_pool, &s.turned_away, s.config.load().limits.decompressed_bytes_max, &c, r).map(move |r| current_leader::add_to_produce(&s.controller, &c, r))),
        ApiKey::Fetch if context.peer.is_for_controller => execute(services, context, body, |s, c, r| {
            if controller::reads_metadata(&r) { controller::fetch_metadata(Arc::clone(&s.controller), r) } else { fetch::fetch(&s.partitions, &s.fetch_sessions, &s.config, &s.cpu_pool, &c, r) }
        }),
        ApiKey::Fetch => execute(services, context, body, |s, c, r| fetch::fetch(&s.partitions, &s.fetch_sessions, &s.config, &s.cpu_pool, &c, r).map(move |r| current_leader::add_to_fetch(&s.controller, &c, r))),
        ApiKey::InitProducerId => execute(services, context, body, |s, _, r| H::pending(async move { produce::init_producer_id(&s.producer_ids, &s.controller, r).await })),

        ApiKey::ListOffsets => execute(services, context, body, |s, c, r| partitions::list_offsets(&s.partitions, &s.cpu_pool, c, r)),
        ApiKey::OffsetForLeaderEpoch => execute(services, context, body, |s, _, r| H::done(partitions::offset_for_leader_epoch(&s.partitions, r))),
        ApiKey::DeleteRecords => execute(services, context, body, |s, _, r| H::pending(async move { partitions::delete_records(&s.partitions, r).await })),
        ApiKey::DescribeLogDirs => execute(services, context, body, |s, _, r| H::done(partitions::describe_log_dirs(&s.partitions, &r))),
        ApiKey::DescribeReplicas => execute(services, context, body, |s, c, r| H::pending(async move { replicas::describe_replicas(&s, &c, r).await })),
        ApiKey::DescribeProducers => execute(services, context, body, |s, _, r| H::done(partitions::describe_producers(&s.partitions, r))),

        ApiKey::ApiVersions => execute(services, context, body, |s, c, r| H::done(api_versions::api_versions(&s.metadata.load(), s.metadata.end_offset(), s.controller.quorum().kraft_version(), &c, &r))),
        ApiKey::Metadata => execute(services, context, body, metadata::metadata),
        ApiKey::DescribeTopicPartitions => execute(services, context, body, |s, c, r| H::done(metadata::describe_topic_partitions(&s.metadata, &s.config, &c, &r))),
        ApiKey::DescribeCluster => execute(services, context, body, |s, c, r| H::done(cluster::describe_cluster(&s.controller, &c, &r))),
        ApiKey::DescribeQuorum => execute(services, context, body, |s, c, r| H::pending(async move { cluster::describe_quorum(&s.controller, &c, r).await })),

        ApiKey::AddRaftVoter => execute(services, context, body, |s, c, r| H::pending(async move { voters::add_raft_voter(&s.controller, &c, r).await })),
        ApiKey::RemoveRaftVoter => execute(services, context, body, |s, c, r| H::pending(async move { voters::remove_raft_voter(&s.controller, &c, r).await })),
        ApiKey::UpdateRaftVoter => execute(services, context, body, |s, c, r| H::pending(async move { voters::update_raft_voter(&s.controller, &c, r).await })),

        ApiKey::CreateTopics => execute(services, context, body, |s, _, r| H::pending(async move { topics::create_topics(&s.controller, &r).await })),
        ApiKey::DeleteTopics => execute(services, context, body, |s, c, r| H::pending(async move { topics::delete_topics(&s.controller, &s.config, &c, r).await })),
        ApiKey::CreatePartitions => execute(services, context, body, |s, _, r| H::pending(async move { topics::create_partitions(&s.controller, &r).await })),
        ApiKey::ElectLeaders => execute(services, context, body, |s, _, r| H::pending(async move { topics::elect_leaders(&s.controller, &r).await })),
        ApiKey::AlterPartitionReassignments => execute(services, context, body, |s, _, r| H::pending(async move { topics::alter_partition_reassignments(&s.controller, &r).await })),
        ApiKey::ListPartitionReassignments => execute(services, context, body, |s, _, r| H::done(list_partition_reassignments(&s.metadata.load(), &r))),
        ApiKey::UnregisterBroker => execute(services, context, body, |s, _, r| H::pending(async move { topics::unregister_broker(&s.controller, &r).await })),
        ApiKey::UpdateFeatures => execute(services, context, body, |s, _, r| H::pending(async move { topics::update_features(&s.controller, &r).await })),

        ApiKey::DescribeConfigs => execute(services, context, body, |s, _, r| H::done(configs::describe_configs(&s.metadata, &s.config, &s.levels, r))),
        ApiKey::ListConfigResources => execute(services, context, body, |s, c, r| H::done(configs::list_config_resources(&s.metadata, &c, r))),
        ApiKey::AlterConfigs => execute(services, context, body, |s, _, r| H::pending(async move { configs::alter_configs(&s.controller, &r).await })),
        ApiKey::IncrementalAlterConfigs => execute(services, context, body, |s, _, r| H::pending(async move { configs::incremental_alter_configs(&s.controller, &s.config, &s.levels, &r).await })),

        ApiKey::FindCoordinator => execute(services, context, body, |s, c, r| H::pending(async move { groups::find_coordinator(&s.groups, &s.metadata, &s.peers, &c, r).await })),
        ApiKey::JoinGroup => execute(services, context, body, |s, c, r| H::pending(async move { groups::join_group(&s.groups, &c, r).await })),
        ApiKey::SyncGroup => execute(services, context, body, |s, c, r| H::pending(async move { groups::sync_group(&s.groups, &c, r).await })),
        ApiKey::Heartbeat => execute(services, context, body, |s, _, r| H::pending(async move { groups::heartbeat(&s.groups, r).await })),
        ApiKey::LeaveGroup => execute(services, context, body, |s, c, r| H::pending(async move { groups::leave_group(&s.groups, &c, r).await })),
        ApiKey::ListGroups => execute(services, context, body, |s, _, r| H::done(groups::list_groups(&s.groups, &r))),
        ApiKey::DescribeGroups => execute(services, context, body, |s, c, r| H::done(groups::describe_groups(&s.groups, &c, r))),
        ApiKey::DeleteGroups => execute(services, context, body, |s, _, r| H::pending(async move { groups::delete_groups(&s.groups, r).await })),
        ApiKey::OffsetCommit => execute(services, context, body, |s, c, r| H::pending(async move { group_offsets::offset_commit(&s.groups, &s.metadata, &c, r).await })),
        ApiKey::OffsetFetch => execute(services, context, body, |s, c, r| H::pending(async move { group_offsets::offset_fetch(&s.groups, &c, r).await })),
        ApiKey::OffsetDelete => execute(services, context, body, |s, _, r| H::pending(async move { group_offsets::offset_delete(&s.groups, &s.metadata, r).await })),

        ApiKey::SaslHandshake => execute(services, context, body, |_, _, r| H::done(disabled::sasl_handshake(&r))),
        ApiKey::SaslAuthenticate => execute(services, context, body, |_, _, r| H::done(disabled::sasl_authenticate(&r))),
        ApiKey::DescribeAcls => execute(services, context, body, |_, _, r| H::done(disabled::describe_acls(&r))),
        ApiKey::CreateAcls => execute(services, context, body, |_, _, r| H::done(disabled::create_acls(&r))),
        ApiKey::DeleteAcls => execute(services, context, body, |_, _, r| H::done(disabled::delete_acls(&r))),
        ApiKey::CreateDelegationToken => execute(services, context, body, |_, c, r| H::done(disabled::create_delegation_token(&c, r))),
        ApiKey::RenewDelegationToken => execute(services, context, body, |_, _, r| H::done(disabled::renew_delegation_token(&r))),
        ApiKey::ExpireDelegationToken => execute(services, context, body, |_, _, r| H::done(disabled::expire_delegation_token(&r))),
        ApiKey::DescribeDelegationToken => execute(services, context, body, |_, _, r| H::done(disabled::describe_delegation_token(&r))),
        ApiKey::DescribeClientQuotas => execute(services, context, body, |_, _, r| H::done(disabled::describe_client_quotas(&r))),
        ApiKey::DescribeUserScramCredentials => execute(services, context, body, |_, _, r| H::done(disabled::describe_user_scram_credentials(r))),
        ApiKey::ListTransactions => execute(services, context, body, |_, _, r| H::done(disabled::list_transactions(r))),
        ApiKey::GetTelemetrySubscriptions => execute(services, context, body, |_, _, r| H::done(disabled::get_telemetry_subscriptions(&r))),
        ApiKey::PushTelemetry => execute(services, context, body, |_, _, r| H::done(disabled::push_telemetry(&r))),

        ApiKey::AllocateProducerIds => execute(services, context, body, |s, _, r| H::pending(async move { controller::allocate_producer_ids(&s.controller, &r).await })),
        ApiKey::AlterPartition => execute(services, context, body, |s, _, r| H::pending(async move { controller::alter_partition(&s.controller, &r).await })),
        ApiKey::AssignReplicasToDirs => execute(services, context, body, |s, _, r| H::pending(async move { controller::assign_replicas_to_dirs(&s.controller, &r).await })),
        ApiKey::BeginQuorumEpoch => execute(services, context, body, |s, _, r| H::pending(async move { controller::begin_quorum_epoch(&s.controller, r).await })),
        ApiKey::BrokerHeartbeat => execute(services, context, body, |s, c, r| H::pending(async move { s.controller.heartbeat(Some(&c.peer), &r).await })),
        ApiKey::BrokerRegistration => execute(services, context, body, |s, c, r| H::pending(async move { s.controller.register_broker(&c.peer, &r).await })),
        ApiKey::ControllerRegistration => execute(services, context, body, |s, _, r| H::pending(async move { controller::controller_registration(&s.controller, &r).await })),
        ApiKey::EndQuorumEpoch => execute(services, context, body, |s, _, r| H::pending(async move { controller::end_quorum_epoch(&s.controller, r).await })),
        ApiKey::Envelope => execute(services, context, body, |s, c, r| H::pending(async move { envelope::envelope(&s, &c.peer, r).await })),
        ApiKey::FetchSnapshot => execute(services, context, body, |s, _, r| H::pending(async move { controller::fetch_snapshot(&s.controller, r).await })),
        ApiKey::ResignReplicas => execute(services, context, body, |s, _, r| H::pending(async move { s.controller.handle_resignation(&r).await })),
        ApiKey::Vote => execute(services, context, body, |s, _, r| H::pending(async move { controller::vote(&s.controller, r).await })),
    }
}
