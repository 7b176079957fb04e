//! `millrace-operator run`: runs the controllers while this replica is the leader.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use kube::{Client, Config};
use millrace_crds::{ConsumerGroup, Schema, Topic};
use millrace_http::LimitedListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::controllers::broker_cluster::reconcile::{BrokerClusterController, RESTART_PAUSE};
use crate::controllers::user::reconcile::UserController;
use crate::kubernetes::crds;
use crate::kubernetes::events::EventPublisher;
use crate::model::resource::ManagedResource;
use crate::runtime::context::Context;
use crate::runtime::controller::{Controller, Running, start};
use crate::runtime::entity::EntityController;
use crate::runtime::http;
use crate::runtime::index::ResourceIndex;
use crate::runtime::leader_election::{LeaderElector, SHUTDOWN_TIMEOUT};
use crate::runtime::metrics::Metrics;
use crate::runtime::monitors::ClusterMonitors;
use crate::runtime::namespace_owner::{NamespaceOwners, release_name};
use crate::runtime::workloads::Workloads;

#[derive(Debug, Args)]
pub(super) struct RunArgs {
    /// Namespaces to watch, comma-separated (default: all)
    #[arg(long, env = "WATCH_NAMESPACES", value_delimiter = ',')]
    watch_namespaces: Vec<String>,
    /// Apply the CustomResourceDefinitions at start; if false, wait until they exist
    #[arg(long, env = "INSTALL_CRDS", default_value = "true", action = clap::ArgAction::Set)]
    install_crds: bool,
    /// Image of the brokers of BrokerClusters without spec.image
    #[arg(long, env = "MILLRACE_IMAGE", default_value = concat!("millrace:", env!("CARGO_PKG_VERSION")))]
    image: String,
    /// Seconds for which a broker must be ready before another one restarts or is evicted; more than DNS caches keep an address
    #[arg(long, env = "RESTART_PAUSE_SECONDS", default_value_t = RESTART_PAUSE.as_secs())]
    restart_pause_seconds: u64,
    /// Namespaces whose pods may read the brokers' metrics, besides their clients; comma-separated, or * for all
    #[arg(long, env = "SCRAPE_NAMESPACES", value_delimiter = ',', default_value = "monitoring")]
    scrape_namespaces: Vec<String>,
    /// Address of the HTTP server with /metrics, /livez and /readyz
    #[arg(long, env = "HTTP_LISTEN", default_value = "[::]:8080")]
    http_listen: SocketAddr,
    /// Elect a leader, so that only one of several replicas is active
    #[arg(long, env = "LEADER_ELECTION", default_value = "true", action = clap::ArgAction::Set)]
    leader_election: bool,
    /// Name of the Lease for the leader election
    #[arg(long, env = "LEASE_NAME", default_value = "millrace-operator")]
    lease_name: String,
    /// Namespace of the operator and its Lease
    #[arg(long, env = "POD_NAMESPACE", default_value = "default")]
    namespace: String,
    /// Name of this replica (default: random)
    #[arg(long, env = "POD_NAME")]
    identity: Option<String>,
}

pub(super) async fn run(args: RunArgs) -> anyhow::Result<ExitCode> {
    let stop = CancellationToken::new();
    stop_on_signals(stop.clone())?;
    let listener = LimitedListener::bind(args.http_listen)
        .await
        .with_context(|| format!("cannot listen on {}", args.http_listen))?;
    let mut config = Config::infer().await.context("cannot connect to the Kubernetes API")?;
    let retrying = Client::try_from(config.clone())?;
    // Watches, reconciles and the leader election retry by themselves, and log the errors.
    config.default_retry = false;
    let client = Client::try_from(config)?;
    let identity = args.identity.clone().unwrap_or_else(|| format!("{:016x}", fastrand::u64(..)));
    let index = Arc::new(ResourceIndex::default());
    let release = release_name(&args.namespace, &args.lease_name);
    let context = Arc::new(Context {
        client: client.clone(),
        monitors: ClusterMonitors::new(Arc::clone(&index)),
        workloads: Workloads::new(client.clone(), Arc::clone(&index), &args.watch_namespaces),
        index,
        certificates: Default::default(),
        objects: Default::default(),
        events: EventPublisher::new(retrying.clone(), identity.clone()),
        metrics: Metrics::new()?,
        namespace_owners: NamespaceOwners::new(client.clone(), release),
        topic_creators: Default::default(),
        namespaces: args.watch_namespaces.clone(),
    });
    let is_ready = Arc::new(AtomicBool::new(false));
    let server =
        tokio::spawn(http::serve(listener, Arc::clone(&context), Arc::clone(&is_ready), stop.clone()));
    let crds = async {
        if args.install_crds {
            return crds::apply(&retrying).await;
        }
        crds::wait_until_served(&retrying).await;
        Ok(())
    };
    tokio::select! {
        result = crds => result?,
        () = stop.cancelled() => return Ok(ExitCode::SUCCESS),
    }
    let clusters = BrokerClusterController::new(Arc::clone(&context), args.image, args.namespace.clone())
        .with_scrape_namespaces(args.scrape_namespaces)
        .with_restart_pause(Duration::from_secs(args.restart_pause_seconds));
    let controllers = run_controllers(context, Arc::new(clusters), is_ready.clone(), stop.clone());
    if args.leader_election {
        let elector = LeaderElector::new(client, &args.namespace, &args.lease_name, &identity);
        run_as_leader(elector, controllers, &is_ready, &stop).await?;
    } else {
        controllers.await;
    }
    stop.cancel();
    server.await?.context("the HTTP server failed")?;
    tracing::info!("stopped");
    Ok(ExitCode::SUCCESS)
}

/// Runs the controllers while this replica is the leader. Without the Lease, the process ends.
async fn run_as_leader(
    mut elector: LeaderElector,
    controllers: impl Future<Output = ()> + Send + 'static,
    is_ready: &AtomicBool,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    is_ready.store(true, Ordering::Release);
    tracing::info!("on standby");
    tokio::select! {
        () = elector.acquire() => {
            tracing::info!("acquired the Lease");
            is_ready.store(false, Ordering::Release);
            let mut controllers = tokio::spawn(controllers);
            tokio::select! {
                result = &mut controllers => result?,
                reason = elector.renew_until_lost() => {
                    tracing::error!("the Lease was lost: {reason}");
                    stop.cancel();
                    let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, controllers).await;
                    anyhow::bail!("stopped, because another operator may be the leader");
                }
            }
        }
        () = stop.cancelled() => {}
    }
    elector.release().await;
    Ok(())
}

/// Runs until `stop`. Topics come after the BrokerClusters, which they refer to. The other kinds come last,
/// because their rights depend on Topics.
async fn run_controllers(
    context: Arc<Context>,
    controller: Arc<BrokerClusterController>,
    is_ready: Arc<AtomicBool>,
    stop: CancellationToken,
) {
    let mut clusters = start(&controller, &stop);
    clusters.listed().await;
    controller.upgrades.start();
    let mut topics = start(&Arc::new(EntityController::<Topic>::new(Arc::clone(&context))), &stop);
    topics.listed().await;
    let mut groups = start(&Arc::new(EntityController::<ConsumerGroup>::new(Arc::clone(&context))), &stop);
    groups.listed().await;
    is_ready.store(true, Ordering::Release);
    tracing::info!("watching all resources");
    let users = start_when_served(UserController::new, &context, &stop);
    let schemas = start_when_served(EntityController::<Schema>::new, &context, &stop);
    let (users, schemas) = tokio::join!(users, schemas);
    for controller in [clusters, topics, groups].into_iter().chain(users).chain(schemas) {
        if let Err(error) = controller.task.await {
            tracing::error!(%error, "a controller failed");
        }
    }
}

/// Starts the controller of a kind whose definition may be installed later. Returns `None` if `stop` comes first.
async fn start_when_served<C: Controller>(
    new: fn(Arc<Context>) -> C,
    context: &Arc<Context>,
    stop: &CancellationToken,
) -> Option<Running> {
    stop.run_until_cancelled(crds::wait_for_kinds(&context.client, &[C::Resource::KIND])).await?;
    let mut running = start(&Arc::new(new(Arc::clone(context))), stop);
    stop.run_until_cancelled(running.listed()).await;
    Some(running)
}

fn stop_on_signals(stop: CancellationToken) -> std::io::Result<()> {
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        tracing::info!("stopping");
        stop.cancel();
    });
    Ok(())
}
