//! Starts the parts of the broker in the order of their dependencies, and stops them in the reverse order.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context as _;
use axum::serve::Listener as _;
use millrace_client::net::{Connector, Security};
use millrace_http::LimitedListener;
use millrace_log::LogManager;
use millrace_log::disk::{Disk, OsDisk};
use millrace_network::{Acceptor, BoundListener, Listener, PeerSecurity, Peers};
use millrace_partitions::Partition;
use millrace_quorum::ControllerError;
use millrace_runtime::{Tasks, blocking};
use millrace_service::Service;
use millrace_service::backup::{BackupWriter, Stores};
use millrace_service::config::{LiveConfig, ServerConfig};
use millrace_service::logging::LogLevels;
use millrace_service::metrics::Metrics;
use millrace_service::node::metadata::wait_until_caught_up;
use millrace_storage::Store;
use millrace_web::HttpState;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tracing::{error, info, warn};

use self::directories::{check_dirs, check_new_cluster, lacks_cluster};
use self::greeting::{log_controller_address, log_ready, log_syncs};
use self::services::open_services;
use self::tls::Certificates;
use crate::requests::{Services, answer_without_cluster, create_configured_topics};
use crate::watchdog::WatchedDisk;
use crate::{descriptors, lifecycle};

pub(crate) mod directories;
mod greeting;
pub(crate) mod maintenance;
mod services;
#[cfg(test)]
mod tests;
pub(crate) mod threads;
mod tls;
mod tokens;
mod users;

/// How long requests in progress can take after the broker was asked to stop.
const DRAIN_MAX: Duration = Duration::from_secs(5);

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
