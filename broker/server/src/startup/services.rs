//! Creates the parts of a node, and connects them.

use std::sync::Arc;

use anyhow::Context as _;
use millrace_log::{CheckedDirs, LogManager};
use millrace_metadata::controller::{Registration, replication_features, supported_features};
use millrace_metadata::image::EndpointImage;
use millrace_network::{BoundListener, Connections, Listener, Peers};
use millrace_partitions::{FetchSessions, Fetchers, Partitions};
use millrace_protocol::Uuid;
use millrace_protocol::messages::control_records::{Endpoint, VotersRecordVoter};
use millrace_quorum::Quorum;
use millrace_runtime::Tasks;
use millrace_runtime::blocking::CpuPool;
use millrace_service::backup::progress::RestoreProgress;
use millrace_service::backup::{BackupStatus, BackupWriter, Stores};
use millrace_service::config::{LiveConfig, ServerConfig};
use millrace_service::logging::LogLevels;
use millrace_service::metrics::Metrics;
use millrace_service::node::authorization::Authorization;
use millrace_service::node::controller::{ActiveController, ControllerChannel};
use millrace_service::node::coordinators::{Groups, ShareStates, Transactions};
use millrace_service::node::metadata::{MetadataLoader, MetadataView, PartitionPublisher};
use millrace_service::node::quotas::Quotas;
use millrace_service::node::share::{DeadLetters, Queues};
use millrace_service::node::traffic::Traffic;
use millrace_service::{Appender, Service};
use tokio::runtime::Handle;

use super::directories;
use crate::lifecycle::{self, BrokerLifecycle};
use crate::requests::{Handovers, Reconnections, Services, TurnedAway};

/// Opens the data directories and the metadata log, and starts to take part in the quorum. Opens no partition. Blocks on the
/// disk.
pub(super) fn open_services(
    checked: CheckedDirs,
    config: &Arc<LiveConfig>,
    listeners: &[BoundListener],
    (peers, stores): (Arc<Peers>, Stores),
    levels: LogLevels,
    metrics: Arc<Metrics>,
    connections_max: usize,
) -> anyhow::Result<Arc<Services>> {
    let settings = Arc::clone(&config.load());
    let logs = directories::open(checked, &settings)?;
    let partitions = Partitions::new(
        Arc::clone(&logs),
        Arc::clone(&metrics.partitions),
        settings.limits.parked_requests_max,
        settings.replication.lag_time_max,
    );
    let registration = registration(&settings, listeners, &logs);

    let (metadata_tasks, cluster_id) = (Tasks::default(), logs.cluster_id());
    peers.set_cluster_id(cluster_id);
    let quorum = open_quorum(&settings, listeners, &logs, &peers, &metadata_tasks)?;
    let loader = MetadataLoader::start(Arc::clone(&quorum), cluster_id, &metadata_tasks);
    let metadata = loader.view();
    let local = ActiveController::start(
        Arc::clone(config),
        Arc::clone(&quorum),
        Arc::clone(&peers),
        Arc::clone(&loader),
        &metadata_tasks,
    );
    let controller = Arc::new(ControllerChannel { local });

    let publisher =
        Arc::new(PartitionPublisher::new(Arc::clone(&partitions), Arc::clone(config), Arc::clone(&metrics)));
    let lifecycle = BrokerLifecycle::new(
        Arc::clone(config),
        Arc::clone(&controller),
        Arc::clone(&quorum),
        Arc::clone(&peers),
        Arc::clone(&loader),
        publisher,
        registration,
    );
    let (view, live) = (metadata.clone(), Arc::clone(config));
    let fetchers = Fetchers::new(
        settings.node_id,
        Arc::clone(&partitions),
        Arc::clone(&peers),
        move || view.load(),
        move || live.load().replication,
    );

    let node = Node { partitions, peers, quorum, metadata, controller: Arc::clone(&controller), metrics };
    let service = Arc::new(new_service(node, config, &stores, connections_max));
    Ok(Arc::new(Services {
        turned_away: TurnedAway::default(),
        reconnections: Reconnections::default(),
        handovers: Arc::new(Handovers::new(service.quorum.node_id(), service.metadata.clone())),
        backup_writer: BackupWriter::new(&service, &stores),
        stores,
        lifecycle: Arc::new(lifecycle),
        fetchers: Arc::new(fetchers),
        service,
        loader,
        metadata_tasks,
        controller,
        levels,
    }))
}

fn registration(settings: &ServerConfig, listeners: &[BoundListener], logs: &LogManager) -> Registration {
    Registration {
        node_id: settings.node_id,
        incarnation_id: Uuid::from_random(fastrand::u128(..)),
        endpoints: endpoints(settings, listeners),
        features: [supported_features(), replication_features(&settings.controller_settings())].concat(),
        rack: settings.rack.clone(),
        log_dirs: logs.dir_ids(),
        has_offline_dirs: logs.dir_ids().len() < logs.dirs().len(),
        previous_epoch: lifecycle::previous_epoch(logs, &settings.log.metadata.dir),
        was_closed: logs.was_closed(),
        fenced: true,
    }
}

fn open_quorum(
    settings: &ServerConfig,
    listeners: &[BoundListener],
    logs: &LogManager,
    peers: &Arc<Peers>,
    tasks: &Tasks,
) -> anyhow::Result<Arc<Quorum>> {
    let own = VotersRecordVoter {
        voter_id: settings.node_id,
        voter_directory_id: logs.metadata_dir_id().unwrap_or(Uuid::ZERO),
        endpoints: controller_endpoint(settings, listeners).into_iter().collect(),
        ..VotersRecordVoter::default()
    };

    let (log, disk) = (&settings.log.metadata, logs.pool().shared_disk());
    Quorum::open(&settings.cluster.quorum, log, disk, own, Arc::clone(peers), logs.cluster_id(), tasks)
        .map(Arc::new)
        .with_context(|| format!("cannot open the cluster's metadata in {}", log.dir.display()))
}

/// The parts on which the coordinators and the operations of the service are built.
struct Node {
    partitions: Arc<Partitions>,
    peers: Arc<Peers>,
    quorum: Arc<Quorum>,
    metadata: MetadataView,
    controller: Arc<ControllerChannel>,
    metrics: Arc<Metrics>,
}

fn new_service(node: Node, config: &Arc<LiveConfig>, stores: &Stores, connections_max: usize) -> Service {
    let Node { partitions, peers, quorum, metadata, controller, metrics } = node;
    let settings = Arc::clone(&config.load());
    let limits = &settings.limits;

    let share_states = ShareStates::new(
        Arc::clone(&partitions),
        Arc::clone(&peers),
        metadata.clone(),
        Arc::clone(&controller),
        Arc::clone(config),
    );
    let groups = Groups::new(
        Arc::clone(&partitions),
        Arc::clone(&share_states),
        Arc::clone(&peers),
        metadata.clone(),
        Arc::clone(&controller),
        Arc::clone(config),
    );
    let transactions = Transactions::new(
        Arc::clone(&partitions),
        Arc::clone(&groups),
        Arc::clone(&peers),
        metadata.clone(),
        Arc::clone(&controller),
        Arc::clone(config),
    );

    // Leave one thread for small requests.
    let cpu_threads = Handle::current().metrics().num_workers().saturating_sub(1).max(1);
    let cpu_pool = CpuPool::new(cpu_threads);
    let schemas = millrace_service::Schemas::new(
        Arc::clone(&partitions),
        Arc::clone(&peers),
        metadata.clone(),
        Arc::clone(&controller),
        Arc::clone(config),
    );
    let appender = Appender::new(
        Arc::clone(&schemas),
        Arc::clone(&partitions),
        Arc::clone(&transactions),
        Arc::clone(&peers),
        metadata.clone(),
        Arc::clone(config),
        cpu_pool.clone(),
    );
    let dead_letters = DeadLetters::new(
        Arc::clone(&partitions),
        Arc::clone(&appender),
        metadata.clone(),
        Arc::clone(&controller),
        Arc::clone(config),
        cpu_pool.clone(),
    );
    let queues = Queues::new(
        Arc::clone(&partitions),
        Arc::clone(&share_states),
        dead_letters,
        metadata.clone(),
        Arc::clone(config),
    );

    Service {
        fetch_sessions: FetchSessions::new(limits.fetch_sessions_max, limits.fetch_session_eviction_min),
        connections: Arc::new(Connections::new(connections_max, limits.queued_request_bytes_max)),
        authorization: (settings.authorizer.clone())
            .map(|authorizer| Arc::new(Authorization::new(authorizer, metadata.clone()))),
        quotas: Arc::new(Quotas::new(&settings, metadata.clone(), Arc::clone(&metrics))),
        schemas,
        config: Arc::clone(config),
        controller,
        backup: BackupStatus::new(stores.own.iter().chain(&stores.source).cloned().collect()),
        restores: RestoreProgress::default(),
        traffic: Arc::new(Traffic::new(metrics.started_ms)),
        appender,
        cpu_pool,
        queues,
        quorum,
        metadata,
        peers,
        partitions,
        groups,
        share_states,
        transactions,
        metrics,
    }
}

/// The address of this node for other controllers: the one in `controller.quorum.voters`, or that of its listener.
fn controller_endpoint(settings: &ServerConfig, listeners: &[BoundListener]) -> Option<Endpoint> {
    let mut pairs = settings.listeners.iter().zip(listeners);
    let (listener, bound) = pairs.find(|(listener, _)| listener.is_for_controller)?;
    let mut voters = settings.cluster.quorum.voters.iter();
    let configured = voters.find(|voter| voter.id == Some(settings.node_id) && voter.port > 0);
    let (host, port) = match configured {
        Some(voter) => (&*voter.host, voter.port),
        None if listener.advertised_port == 0 => (&*listener.advertised_host, bound.address.port()),
        None => (&*listener.advertised_host, listener.advertised_port),
    };
    Some(Endpoint { name: listener.name.clone(), host: host.to_owned(), port })
}

/// The advertised address of each listener for clients or brokers. Port 0 is replaced by the actual port.
fn endpoints(settings: &ServerConfig, listeners: &[BoundListener]) -> Vec<EndpointImage> {
    let is_registered = |listener: &Listener| {
        !listener.is_for_controller || listener.name == settings.cluster.inter_broker_listener
    };
    let pairs = settings.listeners.iter().zip(listeners).filter(|(listener, _)| is_registered(listener));
    let endpoints = pairs.map(|(listener, bound)| EndpointImage {
        name: listener.name.clone(),
        host: listener.advertised_host.clone(),
        port: if listener.advertised_port == 0 { bound.address.port() } else { listener.advertised_port },
        security_protocol: listener.protocol.id(),
    });
    endpoints.collect()
}
