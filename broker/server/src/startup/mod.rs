//! Starts the parts of the broker in the order of their dependencies, and stops them in the reverse order.

use std::io::IsTerminal as _;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use axum::serve::Listener as _;
use millrace_client::net::{Connector, Security};
use millrace_http::LimitedListener;
use millrace_log::disk::{Disk, OsDisk};
use millrace_log::{CheckedDirs, Intervals, LogManager, ManagerConfig};
use millrace_metadata::config::TopicConfig;
use millrace_metadata::controller::{Registration, replication_features, supported_features};
use millrace_metadata::image::{ClusterImage, EndpointImage};
use millrace_network::{Acceptor, BoundListener, Connections, Listener, PeerSecurity, Peers};
use millrace_partitions::{FetchSessions, Fetchers, Partition, Partitions};
use millrace_protocol::Uuid;
use millrace_protocol::messages::control_records::{Endpoint, VotersRecordVoter};
use millrace_quorum::{ControllerError, Quorum};
use millrace_runtime::Tasks;
use millrace_runtime::blocking::{self, CpuPool};
use millrace_runtime::clock::now_ms;
use millrace_service::backup::progress::RestoreProgress;
use millrace_service::backup::{BackupStatus, BackupWriter, Stores};
use millrace_service::config::{LiveConfig, ServerConfig};
use millrace_service::logging::LogLevels;
use millrace_service::metrics::Metrics;
use millrace_service::node::authorization::Authorization;
use millrace_service::node::controller::{ActiveController, ControllerChannel};
use millrace_service::node::coordinators::{Groups, ShareStates, Transactions};
use millrace_service::node::metadata::{MetadataLoader, PartitionPublisher, wait_until_caught_up};
use millrace_service::node::quotas::Quotas;
use millrace_service::node::share::{DeadLetters, Queues};
use millrace_service::node::traffic::Traffic;
use millrace_service::{Appender, Service};
use millrace_storage::Store;
use millrace_web::HttpState;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tracing::{error, info, warn};

use self::tls::Certificates;
use crate::descriptors;
use crate::lifecycle::{self, BrokerLifecycle};
use crate::requests::{
    Handovers, Reconnections, Services, TurnedAway, answer_without_cluster, create_configured_topics,
};
use crate::watchdog::WatchedDisk;

pub(crate) mod maintenance;
#[cfg(test)]
mod tests;
pub(crate) mod threads;
mod tls;
mod tokens;
mod users;

/// How long requests in progress can take after the broker was asked to stop.
const DRAIN_MAX: Duration = Duration::from_secs(5);
const CANNOT_OPEN_DIRS: &str = "cannot open the data directories (log.dirs)";

pub(crate) struct Sockets {
    pub(crate) listeners: Vec<BoundListener>,
    pub(crate) http: Option<LimitedListener>,
    pub(crate) api: Option<BoundListener>,
}

/// The disk and the network of a broker.
pub(crate) struct Environment {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) sockets: Sockets,
    /// Opens the connections to other brokers instead of TCP.
    pub(crate) connector: Option<Arc<dyn Connector>>,
    /// Replaces the configured object stores.
    pub(crate) store: Option<Store>,
}

/// The requests to stop a broker.
#[derive(Debug, Clone, Default)]
pub(crate) struct Signals {
    pub(crate) shutdown: CancellationToken,
    /// Once this is cancelled, the broker stops redirecting clients after it has handed over its partitions.
    pub(crate) hurry: CancellationToken,
}

/// Runs the broker until [`Signals::shutdown`] is cancelled, then closes all logs.
///
/// # Errors
/// The broker cannot start (data directory or port in use, damaged metadata log), or cannot close its logs.
pub(crate) async fn run(config: Arc<LiveConfig>, levels: LogLevels, signals: Signals) -> anyhow::Result<()> {
    // Before the logs: a port in use is a common error, and early connections wait in the backlog.
    let sockets = bind_all(&config.load()).await?;
    let settings = Arc::clone(&config.load());
    let disk =
        WatchedDisk::new(OsDisk, settings.log_dirs.iter().chain([&settings.log.metadata.dir]).cloned());
    let environment = Environment { disk: Arc::new(disk), sockets, connector: None, store: None };
    run_in(environment, config, levels, signals).await
}

/// As [`run`], in an environment that may be simulated.
pub(crate) async fn run_in(
    environment: Environment,
    config: Arc<LiveConfig>,
    levels: LogLevels,
    Signals { shutdown, hurry }: Signals,
) -> anyhow::Result<()> {
    let Environment { disk, sockets: Sockets { mut listeners, http, mut api }, connector, store } =
        environment;
    let settings = Arc::clone(&config.load());
    let stores = blocking::in_place(|| Stores::open(&settings.object_storage, store.as_ref()))?;
    let certificates = blocking::in_place(|| Certificates::load(&settings))?;
    for listener in listeners.iter_mut().chain(&mut api) {
        listener.tls = certificates.of(&listener.name);
    }
    // Also while the node waits for the controllers, which it may reach only with new certificates.
    let _follows_files = AbortOnDropHandle::new(tokio::spawn(certificates.clone().follow_files()));
    let _follows_keys = tokens::follow_keys(&config.sasl)?;
    let open_files_max = descriptors::raise();
    let metrics = Arc::new(Metrics::new()?);
    let ready_service = Arc::new(OnceLock::new());
    let http_address = http.as_ref().and_then(|listener| listener.local_addr().ok());
    let http_state = HttpState::new(
        &settings,
        Arc::clone(&metrics),
        levels.clone(),
        &certificates.0,
        Arc::clone(&ready_service),
    )?;
    let http_task = http.map(|listener| tokio::spawn(millrace_web::serve(listener, http_state.clone())));

    let secured =
        |listener: &str, sasl| Security { tls: certificates.of(listener).and_then(|tls| tls.client()), sasl };
    let inter_broker_listener = settings.cluster.inter_broker_listener.clone();
    let security = PeerSecurity {
        brokers: secured(&inter_broker_listener, config.sasl.at_brokers.clone()),
        controllers: secured(&settings.cluster.controller_listener, config.sasl.at_controllers.clone()),
    };
    let peers = Arc::new(Peers::new(settings.node_id, inter_broker_listener, connector, security));
    let shares = descriptors::share(open_files_max, settings.log.open_files_max);
    let mut checked = blocking::in_place(|| check_dirs(disk, &settings, shares.log_files))?;
    let quorum = &settings.cluster.quorum;
    let mut creates_quorum = false;
    if !quorum.is_only_voter() && lacks_cluster(&checked, &settings)? {
        let finding = async {
            tokio::select! {
                id = lifecycle::find_cluster_id(&settings, &peers) => id,
                never = answer_without_cluster(settings.node_id, &listeners, Arc::clone(&config.sasl)) => match never {},
            }
        };
        match shutdown.run_until_cancelled(finding).await {
            Some(Some(id)) if checked.cluster_id().is_none() => checked.set_cluster_id(id),
            Some(Some(_)) => {}
            Some(None) => {
                check_new_cluster(&settings, &checked)?;
                creates_quorum = quorum.has_bootstrap_servers();
            }
            None => return Ok(()),
        }
    }
    let services = blocking::in_place(|| {
        open_services(checked, &config, &listeners, (peers, stores), levels, metrics, shares.connections)
    })?;
    if creates_quorum {
        services.quorum.create().await;
    }
    services.metadata_tasks.spawn(revoke_logins(Arc::clone(&services.service)));
    // Recovery may take minutes, so it must be possible to interrupt it.
    let logs = Arc::clone(services.partitions.logs());
    let interrupt = tokio::spawn(interrupt_recovery(logs, shutdown.clone()));
    let connection_tasks = TaskTracker::new();
    let maintenance = Tasks::default();
    // Cancelled when other brokers lead the partitions of this one.
    let stopping = CancellationToken::new();
    let acceptor = || Acceptor {
        handler: Arc::clone(&services),
        connections: Arc::clone(&services.connections),
        tasks: connection_tasks.clone(),
        shutdown: stopping.clone(),
    };
    let accept = |listener: BoundListener| {
        let acceptor = acceptor();
        connection_tasks.spawn(async move { acceptor.run(&listener).await });
    };
    log_controller_address(&settings, &listeners);
    // The controllers need each other to elect the active one, without which no broker can start.
    let (for_controllers, for_clients): (Vec<_>, Vec<_>) =
        listeners.into_iter().partition(|listener| listener.is_for_controller);
    for_controllers.into_iter().for_each(accept);
    let start = async {
        tokio::select! {
            started = start_broker(&services, &maintenance) => started,
            error = services.quorum.failed() => Err(error.into()),
        }
    };
    let mut started = shutdown.run_until_cancelled(start).await;
    interrupt.abort();
    let is_interrupted = services.partitions.logs().has_stopped_opening();
    if let Some(Ok(())) = started
        && !is_interrupted
    {
        if settings.cluster.is_broker {
            // Before clients can create the same topics with other settings.
            create_configured_topics(&services.controller, &services.config).await;
        }
        log_ready(&settings, &for_clients, http_address);
        services.metrics.set_ready(true);
        ready_service.get_or_init(|| Arc::clone(&services.service));
        for_clients.into_iter().for_each(accept);
        if let Some(listener) = api {
            let scheme = if listener.protocol.has_tls() { "https" } else { "http" };
            info!(
                "the HTTP API is at {scheme}://{}, with the logins of the listener {}",
                listener.address, listener.name
            );
            let service = Arc::clone(&services.service);
            connection_tasks.spawn(millrace_web::serve_api(acceptor(), listener, service, http_state));
        }
        tokio::select! {
            () = shutdown.cancelled() => services.lifecycle.leave(&hurry).await,
            error = services.quorum.failed() => started = Some(Err(error.into())),
        }
    } else if is_interrupted {
        info!("stopped during start-up; logs will be recovered at the next start");
    }
    stopping.cancel();
    maintenance.cancel();
    let stopped = stop(&services, connection_tasks, maintenance).await;
    if let Some(http_task) = http_task {
        http_task.abort();
    }
    started.transpose()?;
    stopped
}

/// Registers the broker, opens its partitions, and starts the background tasks. Waits for the controllers. A node that is only
/// a controller has nothing to register or open.
async fn start_broker(services: &Arc<Services>, maintenance: &Tasks) -> anyhow::Result<()> {
    let Service { quorum, metadata, .. } = &*services.service;
    let settings = Arc::clone(&services.config.load());
    let restorer = services.restorer();
    restorer.create_cluster().await?;
    lifecycle::check_cluster(&settings, quorum, metadata).await?;
    if let Some(authorization) = &services.authorization {
        wait_until_caught_up(quorum, metadata).await?;
        authorization.set_loaded();
    }
    services
        .metadata_tasks
        .spawn(lifecycle::report_unsupported(metadata.clone(), settings.authorizer.is_some()));
    if settings.cluster.is_broker {
        open_partitions(services).await?;
        log_syncs(&settings, &metadata.load());
        // A broker without `object.storage.restore.from` learns of a restore only now.
        restorer.check_broker(&metadata.load()).context("cannot restore the cluster")?;
        services.metadata_tasks.spawn(lifecycle::report_disabled_features(metadata.clone()));
        services.share_states.load();
        services.groups.load();
        services.transactions.load();
    } else {
        wait_until_caught_up(quorum, metadata).await?;
    }
    users::follow_variables(services).await?;
    for warning in blocking::in_place(|| services.config.ignored_by(&metadata.load(), &quorum.voters())) {
        warn!("{warning}");
    }
    // After the registration, which fails if another process has the same node id.
    maintenance.spawn(lifecycle::join_voters(
        settings.cluster.quorum.clone(),
        Arc::clone(quorum),
        Arc::clone(&services.controller),
        services.lifecycle.registration.incarnation_id,
        settings.cluster.controller_protocol,
    ));
    maintenance::spawn(maintenance, services);
    restorer.spawn(maintenance);
    if let Some(writer) = &services.backup_writer {
        writer.spawn(maintenance);
    }
    if settings.cluster.is_broker {
        services.lifecycle.wait_until_unfenced().await;
        restorer.wait_for_topics().await;
    }
    Ok(())
}

/// Runs until it is cancelled.
async fn revoke_logins(service: Arc<Service>) {
    let mut changes = service.metadata.subscribe();
    while changes.changed().await.is_ok() {
        service.connections.follow_users(&service.metadata.load().users);
    }
}

async fn interrupt_recovery(logs: Arc<LogManager>, shutdown: CancellationToken) {
    shutdown.cancelled().await;
    logs.stop_opening();
}

async fn bind_all(settings: &ServerConfig) -> anyhow::Result<Sockets> {
    let bound = settings.listeners.iter().map(|listener| {
        let Listener { name, bind: address, .. } = listener;
        // `--port` replaces all listeners with one that has no security.
        let is_simple = settings.listeners.len() == 1 && name == "PLAINTEXT";
        let advice = if is_simple { "use --port or set listeners" } else { "change it in listeners" };
        BoundListener::bind(listener, &settings.socket)
            .with_context(|| format!("cannot listen on {name}://{address}; {advice}"))
    });
    let listeners = bound.collect::<anyhow::Result<_>>()?;
    let http = match settings.http_listen {
        Some(address) => {
            let bound = LimitedListener::bind(address).await;
            Some(bound.with_context(|| {
                format!("cannot listen on http://{address}; use --http-port or set http.listen")
            })?)
        }
        None => None,
    };
    let api = settings.http_api.as_ref().map(|listener| {
        BoundListener::bind(listener, &settings.socket).with_context(|| {
            format!("cannot listen on {} for the HTTP API; set http.api.listen", listener.bind)
        })
    });
    Ok(Sockets { listeners, http, api: api.transpose()? })
}

/// Opens the data directories and the metadata log, and starts to take part in the quorum. Opens no partition. Blocks on the
/// disk.
fn open_services(
    checked: CheckedDirs,
    config: &Arc<LiveConfig>,
    listeners: &[BoundListener],
    (peers, stores): (Arc<Peers>, Stores),
    levels: LogLevels,
    metrics: Arc<Metrics>,
    connections_max: usize,
) -> anyhow::Result<Arc<Services>> {
    let settings = Arc::clone(&config.load());
    let metadata_dir = settings.log.metadata.dir.display();
    let metadata_log = millrace_quorum::check_log(
        checked.disk(),
        &settings.log.metadata.dir,
        &settings.cluster.quorum,
        settings.node_id,
    )
    .with_context(|| format!("cannot read the cluster's metadata in {metadata_dir}"))?;
    // An image without features is empty.
    if metadata_log.image.features.is_empty() && settings.cluster.quorum.is_only_voter() {
        check_new_cluster(&settings, &checked)?;
    }
    let topic_id = |name: &str| metadata_log.image.topics.by_name(name).map(|topic| topic.id);
    // All checks have passed. No file is changed before this point.
    let logs = LogManager::open(checked, topic_id, now_ms()).context(CANNOT_OPEN_DIRS)?;
    let logs = Arc::new(logs);
    metadata_log
        .repair(logs.pool().disk())
        .with_context(|| format!("cannot repair the cluster's metadata in {metadata_dir}"))?;
    let limits = &settings.limits;
    let lag_time_max = settings.replication.lag_time_max;
    let partitions = Partitions::new(
        Arc::clone(&logs),
        Arc::clone(&metrics.partitions),
        limits.parked_requests_max,
        lag_time_max,
    );
    let registration = Registration {
        node_id: settings.node_id,
        incarnation_id: Uuid::from_random(fastrand::u128(..)),
        endpoints: endpoints(&settings, listeners),
        features: [supported_features(), replication_features(&settings.controller_settings())].concat(),
        rack: settings.rack.clone(),
        log_dirs: logs.dir_ids(),
        has_offline_dirs: logs.dir_ids().len() < logs.dirs().len(),
        previous_epoch: lifecycle::previous_epoch(&logs, &settings.log.metadata.dir),
        was_closed: logs.was_closed(),
        fenced: true,
    };
    let own = VotersRecordVoter {
        voter_id: settings.node_id,
        voter_directory_id: logs.metadata_dir_id().unwrap_or(Uuid::ZERO),
        endpoints: controller_endpoint(&settings, listeners).into_iter().collect(),
        ..VotersRecordVoter::default()
    };
    let (metadata_tasks, cluster_id) = (Tasks::default(), logs.cluster_id());
    peers.set_cluster_id(cluster_id);
    let quorum = Quorum::open(
        &settings.cluster.quorum,
        &settings.log.metadata,
        logs.pool().shared_disk(),
        own,
        Arc::clone(&peers),
        cluster_id,
        &metadata_tasks,
    );
    let quorum =
        Arc::new(quorum.with_context(|| format!("cannot open the cluster's metadata in {metadata_dir}"))?);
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
    let service = Arc::new(Service {
        fetch_sessions: FetchSessions::new(limits.fetch_sessions_max, limits.fetch_session_eviction_min),
        connections: Arc::new(Connections::new(connections_max, limits.queued_request_bytes_max)),
        authorization: (settings.authorizer.clone())
            .map(|authorizer| Arc::new(Authorization::new(authorizer, metadata.clone()))),
        quotas: Arc::new(Quotas::new(&settings, metadata.clone(), Arc::clone(&metrics))),
        schemas,
        config: Arc::clone(config),
        controller: Arc::clone(&controller),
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
    });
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

/// Registers the broker with the controller, and opens its partitions.
async fn open_partitions(services: &Services) -> anyhow::Result<()> {
    let dir = &services.config.load().log.metadata.dir.clone();
    let deletions = services.backup_writer.as_ref().map(BackupWriter::deletion_publisher);
    let others = [Arc::clone(&services.handovers) as _, services.groups.creation_publisher()];
    let publishers = deletions.into_iter().chain(others).collect();
    let opened = services.lifecycle.start(&services.metadata_tasks, publishers).await;
    opened.with_context(|| format!("cannot write the cluster's metadata in {}", dir.display()))?;
    let image = services.metadata.load();
    services.partitions.logs().rename_stray_logs(|topic| image.topics.by_name(topic).is_some());
    // Nothing would read or expire the remote records, and local ones do not expire before them. Kafka refuses this too.
    let has_remote = |it: &Partition| it.log().remote_range().is_some_and(|range| !range.is_unconfirmed());
    if services.backup_writer.is_none()
        && let Some(tiered) = services.partitions.matching(has_remote).first()
    {
        anyhow::bail!(
            "topic {} has records that are only in the backup, but this broker has no backup: set object.storage.url, and \
             do not set object.storage.backup.enable=false before you have turned off tiering for all topics",
            tiered.topic()
        );
    }
    Ok(())
}

pub(crate) fn check_dirs(
    disk: Arc<dyn Disk>,
    settings: &ServerConfig,
    open_files_max: usize,
) -> anyhow::Result<CheckedDirs> {
    let log = &settings.log;
    let ms = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    let manager = ManagerConfig {
        dirs: settings.log_dirs.clone(),
        metadata_dir: log.metadata.dir.clone(),
        format_new_dirs: log.format_new_dirs,
        node_id: settings.node_id,
        cluster_id: settings.cluster_id.clone(),
        open_files_max,
        threads_per_dir: log.recovery_threads_per_dir,
        dedupe_bytes_max: log.cleaner.dedupe_bytes_max,
        intervals: Intervals {
            retention_ms: ms(log.retention_check_interval),
            recovery_checkpoint_ms: ms(log.recovery_checkpoint_interval),
            start_checkpoint_ms: ms(log.start_checkpoint_interval),
            high_watermark_checkpoint_ms: ms(log.high_watermark_checkpoint_interval),
            producer_expiry_ms: ms(log.producer_id_check_interval),
        },
    };
    LogManager::check(disk, manager).context(CANNOT_OPEN_DIRS)
}

/// Rejects a node of an existing cluster, and partitions on disk, which would belong to no topic of a new cluster.
fn check_new_cluster(settings: &ServerConfig, checked: &CheckedDirs) -> anyhow::Result<()> {
    if let Some(id) = settings.existing_cluster_id() {
        anyhow::bail!(
            "neither {} nor a configured controller has the metadata of cluster {id} (existing.cluster.id): mount the disk, list \
             all controllers, or see millrace recover-quorum --help. For a new, empty cluster, remove the setting",
            settings.log.metadata.dir.display()
        );
    }
    if let Some(partition) = checked.any_partition() {
        anyhow::bail!(
            "{}: no metadata found, although there is {}: set metadata.log.dir to the directory that has \
             __cluster_metadata-0, or, if Apache Kafka wrote this data, start with empty directories and copy the \
             topics with MirrorMaker 2",
            settings.log.metadata.dir.display(),
            partition.display()
        );
    }
    Ok(())
}

/// Whether this node has to ask the controllers for their cluster. If its configuration names no voters, or an existing cluster,
/// it also does so until it has metadata, because `cluster.id` may be configured.
fn lacks_cluster(checked: &CheckedDirs, settings: &ServerConfig) -> anyhow::Result<bool> {
    let must_ask =
        settings.cluster.quorum.has_bootstrap_servers() || settings.existing_cluster_id().is_some();
    Ok(checked.cluster_id().is_none()
        || must_ask && !millrace_quorum::has_records(checked.disk(), &settings.log.metadata.dir)?)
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

fn show(listener: &BoundListener) -> String {
    format!("{}://{}", listener.name, listener.address)
}

/// Logs the address through which other nodes join.
fn log_controller_address(settings: &ServerConfig, listeners: &[BoundListener]) {
    if settings.cluster.quorum.is_voter
        && let Some(listener) = listeners.iter().find(|listener| listener.is_for_controller)
    {
        info!("other nodes can join through {}", show(listener));
    }
}

/// Logs the choice for the topics that do not set `flush.messages`.
fn log_syncs(settings: &ServerConfig, image: &ClusterImage) {
    let node = settings.node_id.to_string();
    match TopicConfig::resolve(&image.configs.topic_layers("", &node, &settings.properties)).flush.messages {
        1 => info!("records are synced to disk before they are acknowledged"),
        messages => info!(
            "records are acknowledged without a sync, as in Kafka, because log.flush.interval.messages is {messages}; a power \
             cut of all replicas can lose them"
        ),
    }
}

fn log_ready(settings: &ServerConfig, for_clients: &[BoundListener], http: Option<SocketAddr>) {
    let mut addresses: Vec<_> = for_clients.iter().map(show).collect();
    addresses.extend(http.map(|address| format!("http://{address}")));
    let dirs: Vec<_> = settings.log_dirs.iter().map(|dir| dir.display().to_string()).collect();
    let version = env!("CARGO_PKG_VERSION");
    if cfg!(quick_build) {
        info!("this is a quick build; for production and benchmarks, use that of `make build`");
    }
    if settings.cluster.is_broker {
        info!("millrace {version} listens on {}, data in {}", addresses.join(", "), dirs.join(", "));
    } else {
        info!("millrace {version} is a controller, data in {}", dirs.join(", "));
    }
    if std::io::stdout().is_terminal()
        && let Some(listener) = for_clients.first()
    {
        println!(
            "\nReady. To write your first records, type in another terminal:\n\n  {}\n",
            millrace_web::creating_topic(first_command(&millrace_web::program(), listener.address), settings)
        );
        if let Some(address) = http {
            println!("Status page: http://{}/\n", browser_address(address));
        }
    }
}

/// The address to type in a browser on this machine.
fn browser_address(address: SocketAddr) -> String {
    if address.ip().is_unspecified() { format!("localhost:{}", address.port()) } else { address.to_string() }
}

/// The command that writes records to a broker. Without the address, it would go to the current profile.
fn first_command(program: &str, address: SocketAddr) -> String {
    let produce = format!("{program} produce greetings");
    match (address.ip().is_unspecified(), address.port()) {
        (true, port) => format!("{produce} -b localhost:{port}"),
        // Shells expand brackets.
        _ if address.is_ipv6() => format!("{produce} -b '{address}'"),
        _ => format!("{produce} -b {address}"),
    }
}

/// Completes the requests in progress, then closes all logs.
async fn stop(services: &Services, tasks: TaskTracker, maintenance: Tasks) -> anyhow::Result<()> {
    info!("stopping");
    services.metrics.set_ready(false);
    services.partitions.wake_all();
    services.queues.close();
    services.groups.close();
    services.transactions.close();
    services.share_states.close();
    services.quotas.close();
    tasks.close();
    if tokio::time::timeout(DRAIN_MAX, tasks.wait()).await.is_err() {
        warn!(connections = tasks.len(), "stopping although some connections have requests in progress");
    }
    maintenance.stop().await;
    let metadata = close_metadata_log(services).await.inspect_err(|error| error!("{error}"));
    let broker_epoch = services.lifecycle.epoch_for_restart();
    let logs = blocking::in_place(|| services.partitions.logs().close(broker_epoch));
    metadata.context("cannot close the metadata log")?;
    logs.context("cannot close all logs; they will be recovered at the next start")?;
    info!("stopped");
    Ok(())
}

async fn close_metadata_log(services: &Services) -> Result<(), ControllerError> {
    services.quorum.finish_requests().await;
    services.metadata_tasks.stop().await;
    blocking::in_place(|| services.quorum.storage().close())
}
