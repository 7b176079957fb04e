//! The table of all APIs. The compiler rejects an `ApiKey` without a row, and a row without a permission.

use std::sync::Arc;

use millrace_metadata::acls::Operation;
use millrace_metadata::controller::{
    describe_client_quotas, describe_user_scram_credentials, list_partition_reassignments,
};
use millrace_network::Dispatched;
use millrace_protocol::ApiKey;
use millrace_protocol::messages::fetch::{FetchRequest, FetchResponse};
use millrace_protocol::wire::{DecodeError, Reader};

use super::context::{RequestContext, Session};
use super::execute::{Handled as H, execute};
use super::{
    Services, acls, api_versions, cluster, configs, consumer_groups, controller, coordinators,
    current_leader, disabled, envelope, fetch, group_offsets, groups, log_dirs, markers, metadata,
    partitions, permissions, produce, quotas, replicas, share_fetch, share_groups, share_offsets,
    share_states, streams_groups, throttling, topics, transactions, users, voters,
};

/// A row of the table.
pub(super) struct Api {
    listeners: Listeners,
    pub(super) forwarding: Forwarding,
    /// Decodes the body of a request, and starts its handler.
    pub(super) start: fn(&Arc<Services>, RequestContext, Reader) -> Result<Dispatched, DecodeError>,
}

/// The listeners that serve an API, and list it in ApiVersions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Listeners {
    All,
    /// Those in `controller.listener.names`.
    Controller,
}

/// Whether a request can arrive at the controller in an Envelope (`ApiKeys.forwardable`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Forwarding {
    Never,
    Allowed,
    /// It changes the metadata, so only the active controller answers it.
    Required,
}

impl Api {
    pub(super) fn is_served(&self, session: &Session) -> bool {
        self.listeners == Listeners::All || session.is_for_controller
    }
}

macro_rules! apis {
    ($($key:ident: $listeners:ident, $forwarding:ident, $permission:ident $(($operation:ident))?, $handler:expr;)*) => {
        pub(super) const fn api(key: ApiKey) -> Api {
            match key {
                $(ApiKey::$key => Api {
                    listeners: Listeners::$listeners,
                    forwarding: Forwarding::$forwarding,
                    start: |services, context, body| {
                        execute(services, context, body, $handler, permissions::$permission $((Operation::$operation))?)
                    },
                },)*
            }
        }
    };
}

// The columns: listeners, forwarding, permission (see `permissions.rs`), handler.
// A handler receives the services, the context and the request, and passes on the few services that it uses.
apis! {
    Produce:                     All,        Never,    PerResource,               |s, c, r| throttling::produce(c, r, move |c, r| produce::produce(&s.partitions, &s.transactions, &s.cpu_pool, &s.turned_away, s.config.load().limits.decompressed_bytes_max, &c, r).map(move |r| current_leader::add_to_produce(&s.quorum, &s.metadata, &c, r)));
    Fetch:                       All,        Never,    PerResource,               |s, c, r| throttling::fetch(s, c, r, route_fetch);

    ListOffsets:                 All,        Never,    PerResource,               |s, c, r| partitions::list_offsets(&s.partitions, &s.cpu_pool, c, r);
    OffsetForLeaderEpoch:        All,        Never,    PerResource,               |s, c, r| H::done(partitions::offset_for_leader_epoch(&s.partitions, &c.access, r));
    DeleteRecords:               All,        Never,    PerResource,               |s, c, r| H::pending(async move { partitions::delete_records(&s.partitions, &c.access, r).await });
    DescribeLogDirs:             All,        Never,    Cluster(DESCRIBE),         |s, _, r| H::done(log_dirs::describe_log_dirs(&s.partitions, &s.metadata.load(), &r));
    AlterReplicaLogDirs:         All,        Never,    Cluster(ALTER),            |s, _, r| H::done(log_dirs::alter_replica_log_dirs(&s.partitions, &r));
    DescribeReplicas:            All,        Never,    NodeOr(DESCRIBE),          |s, c, r| H::pending(async move { replicas::describe_replicas(&s, &c, r).await });
    WriteTxnMarkers:             All,        Never,    NodeOr(ALTER),             |s, _, r| markers::write_txn_markers(&s.partitions, &s.groups, r);
    DescribeProducers:           All,        Never,    PerResource,               |s, c, r| H::done(partitions::describe_producers(&s.partitions, &c.access, r));

    ApiVersions:                 All,        Never,    Anyone,                    |s, c, r| H::done(api_versions::api_versions(&s.metadata.load(), s.metadata.end_offset(), s.quorum.kraft_version(), s.quorum.node_id(), &c, &r));
    Metadata:                    All,        Never,    PerResource,               metadata::metadata;
    DescribeTopicPartitions:     All,        Never,    PerResource,               |s, c, r| H::done(metadata::describe_topic_partitions(&s.metadata, &s.config, &c, &r));
    DescribeCluster:             All,        Never,    PerResource,               |s, c, r| H::done(cluster::describe_cluster(&s.quorum, &s.metadata.load(), &c, &r));
    DescribeQuorum:              All,        Allowed,  Cluster(DESCRIBE),         |s, c, r| H::pending(async move { cluster::describe_quorum(&s.quorum, &s.controller, &c, r).await });

    AddRaftVoter:                All,        Allowed,  Cluster(ALTER),            |s, c, r| H::pending(async move { voters::add_raft_voter(&s.quorum, &s.controller, &c, r).await });
    RemoveRaftVoter:             All,        Allowed,  Cluster(ALTER),            |s, c, r| H::pending(async move { voters::remove_raft_voter(&s.quorum, &s.controller, &c, r).await });
    UpdateRaftVoter:             Controller, Never,    Node,                      |s, c, r| H::pending(async move { voters::update_raft_voter(&s.quorum, &s.controller, &c, r).await });

    CreateTopics:                All,        Required, PerResource,               |s, c, r| H::pending(async move { topics::create_topics(&s.controller, &c, r).await });
    DeleteTopics:                All,        Required, PerResource,               |s, c, r| H::pending(async move { topics::delete_topics(&s.controller, &s.metadata, &s.config, &c, r).await });
    CreatePartitions:            All,        Required, PerResource,               |s, c, r| H::pending(async move { topics::create_partitions(&s.controller, &c, r).await });
    ElectLeaders:                All,        Required, Cluster(ALTER),            |s, c, r| H::pending(async move { topics::elect_leaders(&s.controller, &c, &r).await });
    AlterPartitionReassignments: All,        Required, Cluster(ALTER),            |s, c, r| H::pending(async move { topics::alter_partition_reassignments(&s.controller, &c, &r).await });
    ListPartitionReassignments:  All,        Allowed,  Cluster(DESCRIBE),         |s, _, r| H::done(list_partition_reassignments(&s.metadata.load(), &r));
    UnregisterBroker:            All,        Required, Cluster(ALTER),            |s, c, r| H::pending(async move { topics::unregister_broker(&s.controller, &c, &r).await });
    UnregisterController:        All,        Required, Cluster(ALTER),            |s, c, r| H::pending(async move { topics::unregister_controller(&s.controller, &c, &r).await });
    UpdateFeatures:              All,        Required, Cluster(ALTER),            |s, c, r| H::pending(async move { topics::update_features(&s.controller, &c, &r).await });

    DescribeConfigs:             All,        Never,    PerResource,               |s, c, r| H::done(configs::describe_configs(&s.metadata, &s.config, &s.levels, &c.access, r));
    ListConfigResources:         All,        Never,    Cluster(DESCRIBE_CONFIGS), |s, c, r| H::done(configs::list_config_resources(&s.metadata, &c, r));
    AlterConfigs:                All,        Required, PerResource,               |s, c, r| H::pending(async move { configs::alter_configs(&s.controller, &c, r).await });
    IncrementalAlterConfigs:     All,        Required, PerResource,               |s, c, r| H::pending(async move { configs::incremental_alter_configs(&s.controller, &s.config, &s.levels, &c, r).await });

    FindCoordinator:             All,        Never,    PerResource,               |s, c, r| H::pending(async move { coordinators::find_coordinator(&s.groups, &s.transactions, &s.share_states, &s.metadata, &s.fetchers, &c, r).await });
    JoinGroup:                   All,        Never,    Group(READ),               |s, c, r| H::pending(async move { groups::join_group(&s.groups, &c, r).await });
    SyncGroup:                   All,        Never,    Group(READ),               |s, c, r| H::pending(async move { groups::sync_group(&s.groups, &c, r).await });
    Heartbeat:                   All,        Never,    Group(READ),               |s, _, r| H::pending(async move { groups::heartbeat(&s.groups, r).await });
    LeaveGroup:                  All,        Never,    Group(READ),               |s, c, r| H::pending(async move { groups::leave_group(&s.groups, &c, r).await });
    ListGroups:                  All,        Never,    PerResource,               |s, c, r| H::done(groups::list_groups(&s.groups, &c.access, &r));
    DescribeGroups:              All,        Never,    PerResource,               |s, c, r| H::done(groups::describe_groups(&s.groups, &c, r));
    DeleteGroups:                All,        Never,    PerResource,               |s, c, r| H::pending(async move { groups::delete_groups(&s.groups, &c.access, r).await });
    ConsumerGroupHeartbeat:      All,        Never,    PerResource,               |s, c, r| H::pending(async move { consumer_groups::heartbeat(&s.groups, &c, r).await });
    ConsumerGroupDescribe:       All,        Never,    PerResource,               |s, c, r| H::done(consumer_groups::describe(&s.groups, &c.access, r));
    ShareGroupHeartbeat:         All,        Never,    PerResource,               |s, c, r| H::pending(async move { share_groups::heartbeat(&s.groups, &c, r).await });
    ShareGroupDescribe:          All,        Never,    PerResource,               |s, c, r| H::done(share_groups::describe(&s.groups, &c.access, r));
    ShareFetch:                  All,        Never,    PerResource,               |s, c, r| throttling::share_fetch(c, r, move |c, r| share_fetch::share_fetch(&s.queues, s.config.load().limits.fetch_bytes_max, &c, r).map(move |r| current_leader::add_to_share_fetch(&s.quorum, &s.metadata, &c, r)));
    ShareAcknowledge:            All,        Never,    PerResource,               |s, c, r| share_fetch::share_acknowledge(&s.queues, &c.access, &r).map(move |r| current_leader::add_to_share_acknowledge(&s.quorum, &s.metadata, &c, r));
    DescribeShareGroupOffsets:   All,        Never,    PerResource,               |s, c, r| H::pending(async move { share_offsets::describe(&s.groups, &c.access, r).await });
    AlterShareGroupOffsets:      All,        Never,    PerResource,               |s, c, r| H::pending(async move { share_offsets::alter(&s.groups, &c.access, r).await });
    DeleteShareGroupOffsets:     All,        Never,    PerResource,               |s, c, r| H::pending(async move { share_offsets::delete(&s.groups, &c.access, r).await });
    OffsetCommit:                All,        Never,    Group(READ),               |s, c, r| H::pending(async move { group_offsets::offset_commit(&s.groups, &s.metadata, &c, r).await });
    TxnOffsetCommit:             All,        Never,    PerResource,               |s, c, r| H::pending(async move { group_offsets::transactional::txn_offset_commit(&s.groups, &s.transactions, &s.partitions, &s.metadata, &c, r).await });
    OffsetFetch:                 All,        Never,    PerResource,               |s, c, r| H::pending(async move { group_offsets::offset_fetch(&s.groups, &s.metadata, &c, r).await });
    OffsetDelete:                All,        Never,    Group(DELETE),             |s, c, r| H::pending(async move { group_offsets::offset_delete(&s.groups, &s.metadata, &c.access, r).await });

    InitializeShareGroupState:   All,        Never,    Cluster(CLUSTER_ACTION),   |s, _, r| share_states::handle::<share_states::InitializeShareGroupStateRequest>(&s.share_states, r);
    ReadShareGroupState:         All,        Never,    Cluster(CLUSTER_ACTION),   |s, _, r| share_states::handle::<share_states::ReadShareGroupStateRequest>(&s.share_states, r);
    WriteShareGroupState:        All,        Never,    Cluster(CLUSTER_ACTION),   |s, _, r| share_states::handle::<share_states::WriteShareGroupStateRequest>(&s.share_states, r);
    DeleteShareGroupState:       All,        Never,    Cluster(CLUSTER_ACTION),   |s, _, r| share_states::handle::<share_states::DeleteShareGroupStateRequest>(&s.share_states, r);
    ReadShareGroupStateSummary:  All,        Never,    Cluster(CLUSTER_ACTION),   |s, _, r| share_states::handle::<share_states::ReadShareGroupStateSummaryRequest>(&s.share_states, r);

    InitProducerId:              All,        Never,    PerResource,               |s, c, r| H::pending(async move { transactions::init_producer_id(&s.transactions, &s.metadata.load(), &c, r).await });
    AddPartitionsToTxn:          All,        Never,    PerResource,               |s, c, r| transactions::add_partitions_to_txn(Arc::clone(&s.transactions), s.metadata.load(), c, r);
    AddOffsetsToTxn:             All,        Never,    PerResource,               |s, c, r| transactions::add_offsets_to_txn(Arc::clone(&s.transactions), Arc::clone(&s.groups), c, r);
    EndTxn:                      All,        Never,    PerResource,               |s, c, r| transactions::end_txn(Arc::clone(&s.transactions), c, r);
    DescribeTransactions:        All,        Never,    PerResource,               |s, c, r| H::done(transactions::describe_transactions(&s.transactions, &c.access, r));
    ListTransactions:            All,        Never,    PerResource,               |s, c, r| H::pending(async move { s.cpu_pool.clone().run(move || transactions::list_transactions(&s.transactions, &c.access, r)).await });

    StreamsGroupHeartbeat:       All,        Never,    Group(READ),               |_, _, r| H::done(streams_groups::heartbeat(&r));
    StreamsGroupDescribe:        All,        Never,    PerResource,               |_, c, r| H::done(streams_groups::describe(&c.access, r));
    StreamsGroupTopologyDescriptionUpdate: All, Never, Group(READ),               |_, _, r| H::done(streams_groups::update_topology_description(&r));

    SaslHandshake:               All,        Never,    Anyone,                    |_, _, r| H::done(disabled::sasl_handshake(&r));
    SaslAuthenticate:            All,        Never,    Anyone,                    |_, _, r| H::done(disabled::sasl_authenticate(&r));
    DescribeAcls:                All,        Never,    Cluster(DESCRIBE),         |s, c, r| H::done(acls::describe_acls(&s.metadata, &c, &r));
    CreateAcls:                  All,        Required, Cluster(ALTER),            |s, c, r| H::pending(async move { acls::create_acls(&s.controller, &c, &r).await });
    DeleteAcls:                  All,        Required, Cluster(ALTER),            |s, c, r| H::pending(async move { acls::delete_acls(&s.controller, &c, &r).await });
    CreateDelegationToken:       All,        Allowed,  Anyone,                    |_, c, r| H::done(disabled::create_delegation_token(&c, r));
    RenewDelegationToken:        All,        Allowed,  Anyone,                    |_, _, r| H::done(disabled::renew_delegation_token(&r));
    ExpireDelegationToken:       All,        Allowed,  Anyone,                    |_, _, r| H::done(disabled::expire_delegation_token(&r));
    DescribeDelegationToken:     All,        Never,    Anyone,                    |_, _, r| H::done(disabled::describe_delegation_token(&r));
    DescribeClientQuotas:        All,        Never,    Cluster(DESCRIBE_CONFIGS), |s, _, r| H::done(describe_client_quotas(&s.metadata.load(), &r));
    DescribeUserScramCredentials:All,        Never,    Cluster(DESCRIBE),         |s, _, r| H::done(describe_user_scram_credentials(&s.metadata.load(), &r));
    AlterClientQuotas:           All,        Required, Cluster(ALTER_CONFIGS),    |s, c, r| H::pending(async move { quotas::alter_client_quotas(&s.controller, &c, &r).await });
    AlterUserScramCredentials:   All,        Required, Passwords,                 |s, c, r| H::pending(async move { users::alter_user_scram_credentials(&s.controller, &c, &r).await });
    GetTelemetrySubscriptions:   All,        Never,    Anyone,                    |_, _, r| H::done(disabled::get_telemetry_subscriptions(&r));
    PushTelemetry:               All,        Never,    Anyone,                    |_, _, r| H::done(disabled::push_telemetry(&r));

    AllocateProducerIds:         Controller, Never,    Node,                      |s, _, r| H::pending(async move { controller::allocate_producer_ids(&s.quorum, &s.controller, &r).await });
    AlterPartition:              Controller, Never,    Node,                      |s, _, r| H::pending(async move { controller::alter_partition(&s.quorum, &s.controller, &r).await });
    AssignReplicasToDirs:        Controller, Never,    Node,                      |s, _, r| H::pending(async move { controller::assign_replicas_to_dirs(&s.quorum, &s.controller, &r).await });
    BeginQuorumEpoch:            Controller, Never,    Node,                      |s, _, r| H::pending(async move { s.quorum.begin_quorum_epoch(r).await });
    BrokerHeartbeat:             Controller, Never,    Node,                      |s, c, r| H::pending(async move { s.controller.local.heartbeat(Some(&c.session.closed), &r).await });
    BrokerRegistration:          Controller, Never,    Node,                      |s, c, r| H::pending(async move { s.controller.local.register_broker(&c.session.closed, &r).await });
    ControllerRegistration:      Controller, Never,    Node,                      |s, _, r| H::pending(async move { controller::controller_registration(&s.quorum, &s.controller, &r).await });
    EndQuorumEpoch:              Controller, Never,    Node,                      |s, _, r| H::pending(async move { s.quorum.end_quorum_epoch(r).await });
    Envelope:                    Controller, Never,    Node,                      |s, c, r| H::pending(async move { envelope::envelope(&s, &c.session, r).await });
    FetchSnapshot:               Controller, Never,    Node,                      |s, _, r| H::pending(async move { s.quorum.fetch_snapshot(r).await });
    ResignReplicas:              Controller, Never,    Node,                      |s, _, r| H::pending(async move { s.controller.local.handle_resignation(&r).await });
    Vote:                        Controller, Never,    Node,                      |s, _, r| H::pending(async move { s.quorum.vote(r).await });
}

fn route_fetch(s: Arc<Services>, context: RequestContext, request: FetchRequest) -> H<FetchResponse> {
    let is_for_controller = context.session.is_for_controller;
    if is_for_controller && millrace_quorum::reads_metadata(&request) {
        return match context.access.check_node(request.replica_state.replica_id.max(request.replica_id)) {
            Ok(()) => fetch::fetch_metadata(Arc::clone(&s.quorum), context.api_version, request),
            Err(error_code) => H::done(FetchResponse { error_code, ..FetchResponse::default() }),
        };
    }
    let handled = fetch::fetch(&s.partitions, &s.fetch_sessions, &s.config, &s.cpu_pool, &context, request);
    if is_for_controller {
        return handled;
    }
    handled.map(move |response| current_leader::add_to_fetch(&s.quorum, &s.metadata, &context, response))
}
