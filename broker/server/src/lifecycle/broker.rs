//! This node as a broker of the cluster: registers with the active controller, and sends heartbeats (Kafka's
//! `BrokerLifecycleManager`). A broker on the active controller's node needs no network and no regular heartbeats.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use millrace_log::LogManager;
use millrace_log::disk::read_file;
use millrace_metadata::config::MIN_INSYNC_REPLICAS;
use millrace_metadata::controller::Registration;
use millrace_metadata::image::{CORDONED_DIRS_LEVEL, ResourceType};
use millrace_network::Peers;
use millrace_protocol::messages::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsRequestDirectory, AssignReplicasToDirsRequestPartition,
    AssignReplicasToDirsRequestTopic,
};
use millrace_protocol::messages::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use millrace_protocol::messages::broker_registration::{BrokerRegistrationRequest, Feature, Listener};
use millrace_protocol::messages::resign_replicas::{ResignReplicasRequest, ResignReplicasRequestReplica};
use millrace_protocol::{ErrorCode, Uuid};
use millrace_quorum::{ControllerError, Quorum, QuorumStatus};
use millrace_runtime::clock::next_tick;
use millrace_runtime::rate_limit::RateLimited;
use millrace_runtime::{Tasks, blocking};
use millrace_service::config::LiveConfig;
use millrace_service::node::controller::{ControllerChannel, RETRY_PAUSE};
use millrace_service::node::metadata::{MetadataLoader, MetadataPublisher, MetadataView, PartitionPublisher};
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::wait_for_majority;

/// Timeout for heartbeats, which the controller answers at once. A stopping broker waits equally long for an active controller.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a stopping broker waits until the controller has moved its leaderships.
const SHUTDOWN_MAX: Duration = Duration::from_secs(15);

/// How long a broker tells clients the new leaders before it closes its ports, about as long as Kafka. Some clients give up
/// if their known leader refuses connections.
const REDIRECT_TIME: Duration = Duration::from_secs(2);

/// Earlier versions saved the broker epoch in the first line of this file in `metadata.log.dir`.
const EARLIER_EPOCH_FILE: &str = ".boot_id";
/// A longer time without an active controller is logged.
const ELECTION_MAX: Duration = Duration::from_secs(10);

static UNREACHABLE: RateLimited = RateLimited::new(Duration::from_secs(10));

/// The epoch of the last registration if the broker has closed all logs in it, otherwise -1. Nothing else proves that it has
/// kept its records: a volume can fail or be restored while the machine keeps running.
pub(crate) fn previous_epoch(logs: &LogManager, metadata_dir: &Path) -> i64 {
    let earlier = || {
        let saved = read_file(logs.pool().disk(), &metadata_dir.join(EARLIER_EPOCH_FILE)).ok()?;
        String::from_utf8_lossy(&saved).lines().next()?.parse().ok()
    };
    match logs.previous_broker_epoch() {
        -1 if logs.was_closed() => earlier().unwrap_or(-1),
        epoch => epoch,
    }
}

#[derive(Debug)]
pub(crate) struct BrokerLifecycle {
    config: Arc<LiveConfig>,
    controller: Arc<ControllerChannel>,
    quorum: Arc<Quorum>,
    peers: Arc<Peers>,
    loader: Arc<MetadataLoader>,
    metadata: MetadataView,
    partitions: Arc<PartitionPublisher>,
    pub(crate) registration: Registration,
    /// Replaces that of `registration`, because a broker may have to register as a new process.
    incarnation_id: parking_lot::Mutex<Uuid>,
    /// Whether the controller knows which replicas had lost records when they were opened.
    has_checked_logs: AtomicBool,
    /// It ends the regular heartbeats, which could unfence a stopping broker or register it again.
    is_leaving: AtomicBool,
    /// The epoch of this broker's registration. Until it registers, that of the previous one, or -1 ([`previous_epoch`]).
    broker_epoch: AtomicI64,
    /// The ids of the data directories that have failed or are full.
    offline_dirs: watch::Receiver<Vec<Uuid>>,
    /// Locked while the directories of replicas are reported.
    reporting: Mutex<()>,
}

impl BrokerLifecycle {
    pub(crate) fn new(
        config: Arc<LiveConfig>,
        controller: Arc<ControllerChannel>,
        quorum: Arc<Quorum>,
        peers: Arc<Peers>,
        loader: Arc<MetadataLoader>,
        partitions: Arc<PartitionPublisher>,
        registration: Registration,
    ) -> Self {
        Self {
            metadata: loader.view(),
            incarnation_id: parking_lot::Mutex::new(registration.incarnation_id),
            has_checked_logs: AtomicBool::new(false),
            is_leaving: AtomicBool::new(false),
            broker_epoch: AtomicI64::new(registration.previous_epoch),
            offline_dirs: partitions.offline_dirs(),
            reporting: Mutex::default(),
            config,
            controller,
            quorum,
            peers,
            loader,
            partitions,
            registration,
        }
    }

    /// Waits until this node has the cluster's metadata, registers the broker, and opens its partitions. One of `tasks` then
    /// reports the directories of new replicas.
    ///
    /// # Errors
    /// The metadata log cannot be written.
    pub(crate) async fn start(
        self: &Arc<Self>,
        tasks: &Tasks,
        before_partitions: Vec<Arc<dyn MetadataPublisher>>,
    ) -> Result<(), ControllerError> {
        // The log can grow faster than this node reads it, so the broker waits only for its own registration (KAFKA-13959).
        wait_for_majority(&self.quorum, QuorumStatus::follows_controller).await?;
        self.register().await?;
        // The settings come first, because topics inherit them.
        let mut publishers = vec![Arc::clone(&self.config) as _];
        publishers.extend(before_partitions);
        publishers.push(Arc::clone(&self.partitions) as _);
        let paused = self.loader.install(publishers).await;
        let incomplete = self.partitions.incomplete_replicas(&self.metadata.load());
        drop(paused);
        self.report_incomplete_replicas(incomplete).await?;
        self.has_checked_logs.store(true, Ordering::Release);
        self.report_directories().await;
        let lifecycle = Arc::clone(self);
        tasks.spawn(async move {
            loop {
                lifecycle.partitions.moved().await;
                lifecycle.report_directories().await;
            }
        });
        tasks.spawn(Arc::clone(&self.partitions).move_replicas(self.metadata.clone()));
        self.check_min_insync_replicas();
        Ok(())
    }

    /// Opens offline partitions if their disks work again.
    pub(crate) async fn retry_offline_partitions(&self) {
        let paused = self.loader.pause().await;
        let has_reopened = blocking::in_place(|| self.partitions.retry_offline(&self.metadata.load()));
        drop(paused);
        if has_reopened {
            self.report_directories().await;
        }
    }

    /// Asks the active controller to elect other leaders. Returns for each replica whether it has resigned.
    ///
    /// # Errors
    /// No controller is active, or it does not have the API ([`ControllerError::is_unsupported`]).
    pub(crate) async fn resign(
        &self,
        replicas: Vec<ResignReplicasRequestReplica>,
        has_lost_records: bool,
    ) -> Result<Vec<bool>, ControllerError> {
        let (broker_id, broker_epoch) = (self.registration.node_id, self.broker_epoch());
        let request = ResignReplicasRequest { broker_id, broker_epoch, has_lost_records, replicas };
        let response = self.controller.resign(&request).await?;
        ControllerError::check(response.error_code).map(|()| response.has_resigned)
    }

    /// Takes back the claim of the registration that these replicas have all records. The broker is still fenced.
    async fn report_incomplete_replicas(
        &self,
        replicas: Vec<ResignReplicasRequestReplica>,
    ) -> Result<(), ControllerError> {
        while !replicas.is_empty() {
            match self.resign(replicas.clone(), true).await {
                Ok(_) => break,
                Err(error) if error.is_unsupported() => {
                    // Such a controller distrusts all replicas of a new process without a previous epoch.
                    *self.incarnation_id.lock() = Uuid::from_random(fastrand::u128(..));
                    self.broker_epoch.store(-1, Ordering::Release);
                    return self.register().await;
                }
                Err(ControllerError::Rejected(ErrorCode::STALE_BROKER_EPOCH)) => self.register().await?,
                Err(error) => {
                    if let Some(suppressed) = UNREACHABLE.admit() {
                        warn!(suppressed, "cannot report incomplete replicas to the controller: {error}");
                    }
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
        Ok(())
    }

    /// The epoch of this broker's registration.
    pub(crate) fn broker_epoch(&self) -> i64 {
        self.broker_epoch.load(Ordering::Acquire)
    }

    /// The epoch with which the next process may claim that it has all records; -1 if the controller may not know about
    /// missing ones.
    pub(crate) fn epoch_for_restart(&self) -> i64 {
        let is_unchanged =
            self.broker_epoch() == self.registration.previous_epoch && !self.loader.has_publishers();
        if is_unchanged || self.has_checked_logs.load(Ordering::Acquire) { self.broker_epoch() } else { -1 }
    }

    /// Warns if the configured `min.insync.replicas` has no effect: it is the value of new clusters only.
    fn check_min_insync_replicas(&self) {
        let (image, config) = (self.metadata.load(), self.config.load());
        let current = image.configs.of(ResourceType::Broker, "").get(MIN_INSYNC_REPLICAS);
        if let (Some(configured), Some(current)) = (config.properties.get(MIN_INSYNC_REPLICAS), current)
            && image.is_elr_enabled()
            && configured != current
        {
            warn!(
                "{MIN_INSYNC_REPLICAS}={configured} is ignored: the value of the cluster is {current}; to change it, run: \
                 millrace config set broker default {MIN_INSYNC_REPLICAS}={configured}"
            );
        }
    }

    /// Registers this broker, and waits until its registration is applied here.
    async fn register(&self) -> Result<(), ControllerError> {
        loop {
            match self.try_register().await {
                Ok(epoch) => {
                    self.broker_epoch.store(epoch, Ordering::Release);
                    self.metadata.wait_until_applied(epoch + 1).await;
                    return Ok(());
                }
                // If the disk of the only controller fails, trying again does not help, unless it is only full.
                Err(error)
                    if self.quorum.voters().keys.len() == 1
                        && self.quorum.is_active()
                        && !error.is_disk_full() =>
                {
                    return Err(error);
                }
                Err(error) => {
                    if let Some(suppressed) = UNREACHABLE.admit() {
                        warn!(suppressed, "cannot register with the controller: {error}");
                    }
                }
            }
            tokio::time::sleep(self.config.load().cluster.heartbeat_interval).await;
        }
    }

    /// Returns the epoch of the registration.
    async fn try_register(&self) -> Result<i64, ControllerError> {
        if self.quorum.is_active() {
            let (previous_epoch, incarnation_id) = (self.broker_epoch(), *self.incarnation_id.lock());
            let registration = Registration { previous_epoch, incarnation_id, ..self.registration.clone() };
            return self.controller.local.register_own_broker(registration).await;
        }
        let response =
            self.controller.request(&self.registration_request(self.registration.log_dirs.clone())).await?;
        ControllerError::check(response.error_code)?;
        info!(epoch = response.broker_epoch, "registered with the controller");
        Ok(response.broker_epoch)
    }

    fn registration_request(&self, log_dirs: Vec<Uuid>) -> BrokerRegistrationRequest {
        let Registration { node_id, endpoints, features, rack, .. } = &self.registration;
        let listeners = endpoints.iter().map(|endpoint| Listener {
            name: endpoint.name.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
            security_protocol: endpoint.security_protocol,
        });
        let features = features.iter().map(|feature| Feature {
            name: feature.name.clone(),
            min_supported_version: feature.min_version,
            max_supported_version: feature.max_version,
        });
        BrokerRegistrationRequest {
            broker_id: *node_id,
            cluster_id: self.metadata.load().cluster_id.to_string(),
            incarnation_id: *self.incarnation_id.lock(),
            listeners: listeners.collect(),
            features: features.collect(),
            rack: rack.clone(),
            log_dirs,
            previous_broker_epoch: self.broker_epoch.load(Ordering::Acquire),
            ..BrokerRegistrationRequest::default()
        }
    }

    /// The data directories that the controller must not use (KIP-858). A full disk is reported like a failed one: in Kafka's
    /// protocol, a leader cannot request its replacement in another way. In Kafka, a directory stays offline until the broker
    /// restarts; here it returns when it works again ([`BrokerLifecycle::update_registration`]).
    ///
    /// Empty if there is no other broker.
    fn offline_dirs(&self) -> Vec<Uuid> {
        let has_others = self.metadata.load().brokers.len() > 1;
        if has_others { self.offline_dirs.borrow().clone() } else { Vec::new() }
    }

    /// Registers the data directories that work again; the broker then copies what it has missed, and can be elected.
    async fn update_registration(&self) -> Result<(), ControllerError> {
        let mut log_dirs = self.registration.log_dirs.clone();
        log_dirs.retain(|directory| !self.offline_dirs.borrow().contains(directory));
        let image = self.metadata.load();
        let Some(broker) = image.broker(self.registration.node_id) else { return Ok(()) };
        if log_dirs.iter().all(|directory| broker.log_dirs.contains(directory)) {
            return Ok(());
        }
        // With the same incarnation id, this changes the registration and not the broker epoch.
        let response = self.controller.request(&self.registration_request(log_dirs)).await?;
        ControllerError::check(response.error_code)
    }

    /// Waits until this broker is registered and unfenced.
    pub(crate) async fn wait_until_unfenced(&self) {
        let is_unfenced = || {
            let image = self.metadata.load();
            let broker = image.broker(self.registration.node_id);
            let epoch = self.broker_epoch.load(Ordering::Acquire);
            broker.is_some_and(|broker| !broker.fenced && broker.epoch == epoch)
        };
        self.metadata.wait_until(is_unfenced).await;
    }

    fn reports_cordoned_dirs(&self) -> bool {
        self.metadata.load().metadata_version() >= CORDONED_DIRS_LEVEL
    }

    async fn send_heartbeat(&self, want_shut_down: bool) -> Result<BrokerHeartbeatResponse, ControllerError> {
        let request = BrokerHeartbeatRequest {
            broker_id: self.registration.node_id,
            broker_epoch: self.broker_epoch.load(Ordering::Acquire),
            current_metadata_offset: self.metadata.end_offset() - 1,
            want_shut_down,
            offline_log_dirs: self.offline_dirs(),
            cordoned_log_dirs: self.reports_cordoned_dirs().then(|| self.partitions.cordoned_dirs()),
            ..BrokerHeartbeatRequest::default()
        };
        self.controller.heartbeat(&request, HEARTBEAT_TIMEOUT).await
    }

    /// Reports in which data directories new or moved replicas are.
    async fn report_directories(&self) {
        let _reporting = self.reporting.lock().await;
        let moved = self.partitions.take_moved();
        if moved.is_empty() {
            return;
        }
        let mut directories: BTreeMap<Uuid, BTreeMap<Uuid, Vec<_>>> = BTreeMap::new();
        for ((topic_id, partition_index), directory) in moved {
            let topics = directories.entry(directory).or_default();
            topics
                .entry(topic_id)
                .or_default()
                .push(AssignReplicasToDirsRequestPartition { partition_index });
        }
        let directories = directories.into_iter().map(|(id, topics)| {
            let topics = topics
                .into_iter()
                .map(|(topic_id, partitions)| AssignReplicasToDirsRequestTopic { topic_id, partitions });
            AssignReplicasToDirsRequestDirectory { id, topics: topics.collect() }
        });
        let request = AssignReplicasToDirsRequest {
            broker_id: self.registration.node_id,
            broker_epoch: self.broker_epoch.load(Ordering::Acquire),
            directories: directories.collect(),
        };
        if let Err(error) = self
            .controller
            .request(&request)
            .await
            .and_then(|response| ControllerError::check(response.error_code))
        {
            warn!("cannot report the data directories of partitions: {error}");
        }
    }

    /// Moves the leaderships of this broker to others, and resigns as the active controller, before the node stops. Then leaves
    /// clients the time to learn the new leaders, unless `hurry` is cancelled.
    pub(crate) async fn leave(&self, hurry: &CancellationToken) {
        self.is_leaving.store(true, Ordering::Release);
        let id = self.quorum.node_id();
        let image = self.metadata.load();
        let has_successors = image.broker(id).is_some()
            && image.brokers.values().any(|broker| broker.id != id && !broker.fenced);
        let has_handed_over = has_successors
            && tokio::select! {
                has_handed_over = self.begin_shutdown() => has_handed_over,
                () = self.wait_until_majority_is_lost() => false,
            };
        self.quorum.resign().await;

        if has_handed_over {
            info!("directing clients to the new leaders for two seconds");
            if hurry.run_until_cancelled(tokio::time::sleep(REDIRECT_TIME)).await.is_none() {
                info!("a second signal has ended that");
            }
            // This node may have been elected as the active controller during the wait.
            self.quorum.resign().await;
        }
    }

    /// Waits until the controllers that still run are no majority.
    async fn wait_until_majority_is_lost(&self) {
        loop {
            let voters = self.quorum.voters();
            let mut running = 0;
            for id in voters.keys.iter().map(|voter| voter.id) {
                let address = self.quorum.address(id).filter(|_| id != self.quorum.node_id());
                let has_ended = match address {
                    Some(address) => self.peers.refuses_connections(&address).await,
                    None => false,
                };
                running += usize::from(!has_ended);
            }
            if 2 * running <= voters.keys.len() {
                return;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Asks the controller to move the leaderships of this broker, and waits until it has. Returns `false` if it gives up.
    async fn begin_shutdown(&self) -> bool {
        let started = Instant::now();
        loop {
            let reason = match self.send_heartbeat(true).await {
                Ok(response) if response.error_code.is_err() || response.should_shut_down => break,
                Ok(_) if started.elapsed() < SHUTDOWN_MAX => None,
                Ok(_) => Some("the controller has not moved them in time".to_owned()),
                Err(error) => (started.elapsed() >= HEARTBEAT_TIMEOUT).then(|| error.to_string()),
            };
            if let Some(reason) = reason {
                warn!("stopping although this broker still leads partitions: {reason}");
                return false;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        if self.quorum.is_active() {
            self.controller.local.wait_for_brokers().await;
        }
        true
    }

    /// Sends heartbeats to the active controller: regularly, when this node has applied more metadata, when another controller is
    /// elected, and when a disk fails or works again. Registers again if the controller does not know this broker any more.
    pub(crate) async fn send_heartbeats(self: Arc<Self>) {
        let interval = self.config.load().cluster.heartbeat_interval;
        let mut applied = self.metadata.subscribe();
        let mut offline_dirs = self.offline_dirs.clone();
        let mut failing_since: Option<Instant> = None;
        let is_fenced =
            || self.metadata.load().broker(self.registration.node_id).is_some_and(|own| own.fenced);
        while !self.is_leaving.load(Ordering::Acquire) {
            applied.mark_unchanged();
            offline_dirs.mark_unchanged();
            let known = self.quorum.status();
            let reports_cordoned_dirs = self.reports_cordoned_dirs();
            let result = self.send_heartbeat(false).await;
            failing_since = result.is_err().then(|| failing_since.unwrap_or_else(Instant::now));
            let needs_heartbeats = match result {
                Ok(BrokerHeartbeatResponse {
                    error_code: ErrorCode::STALE_BROKER_EPOCH | ErrorCode::BROKER_ID_NOT_REGISTERED,
                    ..
                }) => {
                    if let Err(error) = self.register().await {
                        warn!("cannot register this broker again: {error}");
                    }
                    continue;
                }
                Ok(response) => {
                    if let Err(error) = self.update_registration().await {
                        warn!("cannot update the registration of this broker: {error}");
                    }
                    response.is_fenced
                        || !self.quorum.is_active()
                        || !offline_dirs.borrow().is_empty()
                        || reports_cordoned_dirs
                }
                Err(error) => {
                    let is_election = matches!(error, ControllerError::NotController)
                        && failing_since.is_some_and(|since| since.elapsed() < ELECTION_MAX);
                    if !is_election && let Some(suppressed) = UNREACHABLE.admit() {
                        warn!(suppressed, "cannot send a heartbeat to the controller: {error}");
                    }
                    true
                }
            };
            let has_other_leader =
                self.quorum.wait_for(|status| (status.epoch, status.leader) != (known.epoch, known.leader));
            tokio::select! {
                changed = has_other_leader => {
                    if changed.is_err() {
                        return;
                    }
                }
                _ = offline_dirs.changed() => {}
                () = self.metadata.wait_until(|| self.reports_cordoned_dirs()), if !reports_cordoned_dirs => {}
                // A new controller may have answered before it has applied the last records of its predecessor.
                () = self.metadata.wait_until(is_fenced), if !needs_heartbeats => {}
                _ = applied.changed(), if needs_heartbeats => {}
                () = next_tick(interval), if needs_heartbeats => {}
            }
        }
    }
}
