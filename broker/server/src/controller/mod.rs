//! The cluster's metadata. Each node has a replica of the metadata log; the voters of the quorum elect one of them as the active
//! controller. It decides the requests that change the metadata, and appends their records. Every node applies the
//! committed records to its [`ClusterImage`] and to its partitions.

mod active;
mod apply;
mod bootstrap;
mod broker;
mod join;
mod producer_ids;
mod quorum;
mod recovery;
mod replicas;
mod rpc;
mod sessions;
mod storage;
mod voters;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64};
use std::time::Duration;

use arc_swap::ArcSwap;
use millrace_client::ClientError;
use millrace_client::net::NodeAddress;
use millrace_log::LogError;
use millrace_log::disk::Disk;
use millrace_metadata::RecordDecodeError;
use millrace_metadata::controller::{ControllerApi, Registration};
use millrace_metadata::image::{ClusterImage, ImageDelta, MetadataTransaction, ReplayError};
use millrace_protocol::messages::control_records::VotersRecordVoter;
use millrace_protocol::records::RecordsError;
use millrace_protocol::wire::EncodeError;
use millrace_protocol::{ErrorCode, Request, Uuid};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, error, warn};

use self::active::Written;
pub(crate) use self::active::changes_cluster;
pub(crate) use self::apply::MetadataApplier;
pub(crate) use self::bootstrap::find_cluster_id;
pub(crate) use self::broker::{previous_epoch, send_heartbeats};
pub(crate) use self::producer_ids::ProducerIds;
pub(crate) use self::quorum::Quorum;
pub(crate) use self::recovery::{RecoveryReport, recover_quorum};
use self::sessions::Sessions;
use self::storage::Storage;
#[cfg(test)]
pub(crate) use self::storage::voters_in;
use self::voters::VoterSet;
use crate::blocking;
use crate::clock::now_ms;
use crate::config::LiveConfig;
use crate::peers::Peers;
use crate::rate_limit::RateLimited;

/// Kafka's id of the security protocol PLAINTEXT.
pub(crate) const PLAINTEXT: i16 = 0;
/// Timeout for clients' requests, including the time for the election of a new controller.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// How long to wait before a request is sent again to the same controller.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// How long a response of the previous controller can still arrive after the election of another one.
const LATE_RESPONSE_MAX: Duration = Duration::from_millis(100);
/// A replica that lags by more records than this reads the next snapshot.
const REPLICA_LAG_MAX: i64 = 1_000;
/// The number of records that are read without moving the other tasks to another thread, which would take longer.
const SHORT_RECORDS_MAX: i64 = 100;
/// How long to wait if the metadata cannot be read or applied.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

static NOT_APPLIED: RateLimited = RateLimited::new(Duration::from_secs(10));

/// The controller cannot be reached, or cannot read or write the metadata log.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum ControllerError {
    #[error("metadata log: {0}")]
    Log(#[from] LogError),
    #[error("metadata log: {0}")]
    Batch(#[from] RecordsError),
    #[error("metadata log, offset {offset}: {reason}")]
    Record { offset: i64, reason: RecordDecodeError },
    #[error("metadata log: {0}")]
    Replay(#[from] ReplayError),
    #[error("metadata log: cannot encode a record: {0}")]
    Encode(#[from] EncodeError),
    #[error("{path} is damaged at offset {offset}, and intact records follow: restore it from a backup")]
    Damaged { path: String, offset: i64 },
    #[error("{path}: {reason}")]
    File { path: String, reason: String },
    #[error("unexpected reply from the controller")]
    UnexpectedReply,
    #[error("no controller is active: a majority of the controllers must be running")]
    NotController,
    #[error("controller: {0}")]
    Unreachable(#[from] ClientError),
    #[error("controller: {}", .0.message())]
    Rejected(ErrorCode),
    #[error("{message}")]
    VotersNotChanged { code: ErrorCode, message: String },
}

impl ControllerError {
    /// The error code for the client whose request failed.
    pub(crate) fn code(&self) -> ErrorCode {
        match self {
            Self::Log(_) | Self::Damaged { .. } | Self::File { .. } => ErrorCode::KAFKA_STORAGE_ERROR,
            Self::Batch(_)
            | Self::Record { .. }
            | Self::Replay(_)
            | Self::Encode(_)
            | Self::UnexpectedReply => ErrorCode::UNKNOWN_SERVER_ERROR,
            // Clients retry after this error.
            Self::NotController | Self::Unreachable(_) => ErrorCode::NOT_CONTROLLER,
            Self::Rejected(code) | Self::VotersNotChanged { code, .. } => *code,
        }
    }

    /// Whether the active controller lacks an API: it is Apache Kafka, or an earlier version.
    pub(crate) fn is_unsupported(&self) -> bool {
        matches!(self, Self::Unreachable(ClientError::Unsupported { .. }))
    }

    fn file(path: &Path, error: &std::io::Error) -> Self {
        Self::File { path: path.display().to_string(), reason: error.to_string() }
    }

    /// Logs the error, unless another node has become the active controller.
    fn log(&self, what: &str) {
        match self {
            Self::NotController => debug!("{what}: another node is the active controller"),
            _ => error!("{what}: {self}"),
        }
    }
}

/// Gives access to the newest image without a lock.
#[derive(Debug, Clone)]
pub(crate) struct MetadataView {
    image: Arc<ArcSwap<ClusterImage>>,
    end_offset: watch::Receiver<i64>,
}

impl MetadataView {
    /// The newest image. Load it once per request.
    pub(crate) fn load(&self) -> Arc<ClusterImage> {
        self.image.load_full()
    }

    /// The offset of the next metadata record.
    pub(crate) fn end_offset(&self) -> i64 {
        *self.end_offset.borrow()
    }

    /// A receiver that is notified of every new image.
    pub(crate) fn subscribe(&self) -> watch::Receiver<i64> {
        self.end_offset.clone()
    }
}

/// Reads the metadata in `metadata.log.dir`, committed or not. Changes nothing on disk.
pub(crate) fn read_image(disk: &dyn Disk, metadata_dir: &Path) -> Result<ClusterImage, ControllerError> {
    let records = MetadataTransaction::default().filter(storage::read(disk, metadata_dir)?);
    Ok(ClusterImage::new("").apply(&records)?.0)
}

/// Whether this node has any record of the metadata log.
pub(crate) fn has_metadata(disk: &dyn Disk, metadata_dir: &Path) -> Result<bool, ControllerError> {
    storage::has_records(disk, metadata_dir)
}

/// This node's image of the metadata, and its replica of the quorum. If this node is the active controller, it handles changes
/// itself. Otherwise, it sends them to the active controller.
#[derive(Debug)]
pub(crate) struct Controller {
    config: Arc<LiveConfig>,
    peers: Arc<Peers>,
    quorum: Quorum,
    image: Arc<ArcSwap<ClusterImage>>,
    /// The image contains the records before this offset.
    end_offset: watch::Sender<i64>,
    /// The records of an open transaction (KIP-868), which take effect when it ends.
    transaction: parking_lot::Mutex<MetadataTransaction>,
    /// Locked while the metadata is applied to this broker's partitions.
    applier: Mutex<MetadataApplier>,
    /// Whether this broker's partitions are open. Until then, changes are applied to the image only, so that the recovery of logs
    /// on the active controller's node does not delay the cluster.
    are_partitions_open: parking_lot::Mutex<bool>,
    /// Locked while this node handles a request as the active controller.
    written: Mutex<Written>,
    sessions: Sessions,
    registration: Registration,
    /// Replaces that of `registration`, because a broker may have to register as a new process.
    incarnation_id: parking_lot::Mutex<Uuid>,
    /// Whether the controller knows which replicas had lost records when they were opened.
    has_checked_logs: AtomicBool,
    /// The epoch of this broker's registration. Until it registers, that of the previous one, or -1 ([`previous_epoch`]).
    broker_epoch: AtomicI64,
    /// When a leader has last handed over a partition through this controller.
    handed_over_at: parking_lot::Mutex<Option<Instant>>,
    /// The epoch of the controller to which this broker has sent its features again.
    features_sent_to: AtomicI32,
    /// The ids of the data directories that have failed or are full.
    offline_dirs: watch::Receiver<Vec<Uuid>>,
    tasks: TaskTracker,
    stopping: CancellationToken,
}

impl Controller {
    /// Opens this node's replica of the metadata log, and starts to take part in the quorum. `own` describes this node as a
    /// voter, with its addresses for other controllers. Blocks on the disk.
    pub(crate) fn open(
        config: &Arc<LiveConfig>,
        cluster_id: &str,
        own: VotersRecordVoter,
        registration: Registration,
        applier: MetadataApplier,
        peers: Arc<Peers>,
    ) -> Result<Arc<Self>, ControllerError> {
        let settings = Arc::clone(&config.load());
        let quorum_config = &settings.cluster.quorum;
        let configured = VoterSet::configured(quorum_config, &own);
        let storage = Arc::new(Storage::open(applier.disk(), &settings.log.metadata, configured, now_ms())?);
        let (tasks, stopping) = (TaskTracker::new(), CancellationToken::new());
        let run = |driver: quorum::Driver| {
            tasks.spawn(stopping.clone().run_until_cancelled_owned(driver.run()));
        };
        let quorum = Quorum::start(quorum_config, own, storage, Arc::clone(&peers), cluster_id, run)?;
        let image = ClusterImage::new(cluster_id);
        let controller = Arc::new(Self {
            config: Arc::clone(config),
            peers,
            quorum,
            image: Arc::new(ArcSwap::from_pointee(image.clone())),
            end_offset: watch::Sender::new(0),
            transaction: parking_lot::Mutex::default(),
            offline_dirs: applier.offline_dirs(),
            applier: Mutex::new(applier),
            are_partitions_open: parking_lot::Mutex::new(false),
            written: Mutex::new(Written::new(image)),
            sessions: Sessions::new(settings.cluster.session_timeout),
            broker_epoch: AtomicI64::new(registration.previous_epoch),
            handed_over_at: parking_lot::Mutex::default(),
            features_sent_to: AtomicI32::new(-1),
            incarnation_id: parking_lot::Mutex::new(registration.incarnation_id),
            has_checked_logs: AtomicBool::new(false),
            registration,
            tasks,
            stopping,
        });
        controller.spawn(Arc::clone(&controller).apply_commits());
        controller.spawn(active::watch_sessions(Arc::clone(&controller)));
        Ok(controller)
    }

    /// Runs a task until the controller is closed.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.stopping.clone().run_until_cancelled_owned(task));
    }

    pub(crate) fn view(&self) -> MetadataView {
        MetadataView { image: Arc::clone(&self.image), end_offset: self.end_offset.subscribe() }
    }

    /// The records before this offset are applied here.
    fn applied_offset(&self) -> i64 {
        *self.end_offset.borrow()
    }

    /// The newest image.
    pub(crate) fn image(&self) -> Arc<ClusterImage> {
        self.image.load_full()
    }

    pub(crate) fn node_id(&self) -> i32 {
        self.config.load().node_id
    }

    /// Makes this node the first voter of a new cluster.
    pub(crate) async fn create_quorum(&self) {
        self.quorum.create().await;
    }

    pub(crate) fn quorum(&self) -> &Quorum {
        &self.quorum
    }

    /// Whether this node is the active controller.
    pub(crate) fn is_active(&self) -> bool {
        self.quorum.is_active()
    }

    /// Handles a request as the active controller, or sends it to the active controller. Waits if there is none, and tries
    /// again if it is replaced. When this returns, the change is applied: a new topic has leaders, and a deleted one is gone.
    ///
    /// # Errors
    /// The records cannot be written: the metadata is unchanged. Or no controller can be reached: the change may be made
    /// nevertheless.
    pub(crate) async fn request<R: ControllerApi>(
        &self,
        request: &R,
    ) -> Result<R::Response, ControllerError> {
        self.request_with(request, || self.handle(request)).await
    }

    /// As [`Controller::request`], with the function that handles the request if this node is the active controller.
    async fn request_with<R: ControllerApi, F: Future<Output = Result<R::Response, ControllerError>>>(
        &self,
        request: &R,
        handle: impl Fn() -> F,
    ) -> Result<R::Response, ControllerError> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let mut last = ControllerError::NotController;
        loop {
            let known = self.quorum.wait_for(|status| status.leader.is_some());
            let Ok(status) = timeout_at(deadline, known).await else { return Err(last) };
            let status = status?;
            let result = match status.leader {
                Some(id) if id == self.node_id() => handle().await,
                Some(id) => self.call(id, request.clone(), deadline - Instant::now()).await,
                None => continue,
            };
            match result {
                Err(error @ (ControllerError::NotController | ControllerError::Unreachable(_))) => {
                    last = error
                }
                result => return result,
            }
            if Instant::now() + RETRY_PAUSE >= deadline {
                return Err(last);
            }
            let is_replaced = self.quorum.wait_for(|other| {
                (other.epoch, other.leader, other.has_caught_up)
                    != (status.epoch, status.leader, status.has_caught_up)
            });
            if let Ok(replaced) = tokio::time::timeout(RETRY_PAUSE, is_replaced).await {
                replaced?;
            }
        }
    }

    /// Sends a request to the active controller, which is another node.
    ///
    /// # Errors
    /// No controller is active, or it cannot be reached.
    pub(crate) async fn send_to_active_controller<R: Request>(
        &self,
        request: R,
    ) -> Result<R::Response, ControllerError> {
        let leader = self.quorum.status().leader.filter(|id| *id != self.node_id());
        self.call(leader.ok_or(ControllerError::NotController)?, request, REQUEST_TIMEOUT).await
    }

    /// Sends a request to another controller. Gives up when another controller is elected, because the old one may not respond.
    async fn call<R: Request>(
        &self,
        controller: i32,
        request: R,
        timeout: Duration,
    ) -> Result<R::Response, ControllerError> {
        let address = self.quorum.address(controller).ok_or(ControllerError::NotController)?;
        // Without the id, these connections are separate from those for the partitions of the same node.
        let address = NodeAddress { id: None, ..address };
        let is_replaced = async {
            let _ = self.quorum.wait_for(|status| status.leader != Some(controller)).await;
            tokio::time::sleep(LATE_RESPONSE_MAX).await;
        };
        tokio::select! {
            response = self.peers.call(&address, request, timeout) => Ok(response?),
            () = is_replaced => Err(ControllerError::NotController),
        }
    }

    /// Applies committed records to the image and to this broker's partitions.
    async fn apply_commits(self: Arc<Self>) {
        let mut status = self.quorum.subscribe();
        loop {
            let committed = status.borrow_and_update().high_watermark;
            while self.applied_offset() < committed {
                if let Err(error) = self.apply_next(committed).await {
                    if NOT_APPLIED.admit().is_some() {
                        error!("cannot apply the cluster's metadata: {error}");
                    }
                    tokio::time::sleep(FAILURE_PAUSE).await;
                }
            }
            if status.changed().await.is_err() {
                return;
            }
        }
    }

    /// Applies some of the records before `committed`.
    async fn apply_next(self: &Arc<Self>, committed: i64) -> Result<(), ControllerError> {
        let publish = |are_partitions_open: parking_lot::MutexGuard<'_, bool>| {
            if !*are_partitions_open {
                let (next, _, end_offset) = self.read_next(committed)?;
                self.publish(next, end_offset);
            }
            Ok::<_, ControllerError>(!*are_partitions_open)
        };
        let offset = self.applied_offset();
        let is_short =
            offset >= self.quorum.storage().start_offset() && committed - offset <= SHORT_RECORDS_MAX;
        let is_applied = match self.are_partitions_open.try_lock().filter(|_| is_short) {
            Some(guard) => publish(guard),
            None => blocking::in_place(|| publish(self.are_partitions_open.lock())),
        }?;
        if is_applied {
            return Ok(());
        }
        let applier = self.applier.lock().await;
        let moved = blocking::in_place(|| {
            let (next, delta, end_offset) = self.read_next(committed)?;
            applier.apply(&next, &delta);
            let moved = applier.moved_replicas(&next, &delta.topics.keys().copied().collect::<Vec<_>>());
            self.publish(next, end_offset);
            Ok::<_, ControllerError>(moved)
        })?;
        if !moved.is_empty() {
            let controller = Arc::clone(self);
            self.spawn(async move { controller.report_directories(&moved).await });
        }
        Ok(())
    }

    /// The image after some of the records before `committed`, the changes, and the offset after the last of the records.
    fn read_next(&self, committed: i64) -> Result<(ClusterImage, ImageDelta, i64), ControllerError> {
        let (storage, offset, image) = (self.quorum.storage(), self.applied_offset(), self.image.load());
        if offset < storage.start_offset() {
            let (records, position) = storage.read_snapshot()?;
            let (next, _) = ClusterImage::new(&image.cluster_id).apply(&records)?;
            let delta = ImageDelta::between(&image, &next);
            *self.transaction.lock() = MetadataTransaction::default();
            return Ok((next, delta, position.offset));
        }
        let (records, end_offset) = storage.read_records(offset, committed)?;
        let (next, delta) = image.apply(&self.transaction.lock().filter(records))?;
        Ok((next, delta, end_offset))
    }

    fn publish(&self, image: ClusterImage, end_offset: i64) {
        self.image.store(Arc::new(image));
        self.end_offset.send_replace(end_offset);
    }

    /// Updates the configuration of all logs after the broker's settings were reloaded.
    pub(crate) async fn reload_configs(&self) {
        let applier = self.applier.lock().await;
        let delta = ImageDelta { broker_configs: true, ..ImageDelta::default() };
        blocking::in_place(|| applier.apply(&self.image.load(), &delta));
    }

    /// Reopens offline partitions if possible, writes a snapshot if the metadata log has grown enough, and deletes obsolete
    /// files.
    pub(crate) async fn maintain(&self) {
        self.peers.retain(&self.image.load());
        let moved = {
            let applier = self.applier.lock().await;
            let image = self.image.load();
            let offline = applier.offline_topics(&image);
            blocking::in_place(|| applier.retry_offline(&image));
            applier.moved_replicas(&image, &offline)
        };
        self.report_directories(&moved).await;
        if let Err(error) = self.maintain_log().await {
            warn!("{error}");
        }
    }

    async fn maintain_log(&self) -> Result<(), ControllerError> {
        let storage = self.quorum.storage();
        let is_large = storage.size_bytes() > self.config.load().log.metadata.snapshot_bytes;
        if is_large && !self.transaction.lock().is_open() {
            let replicas = self.quorum.progress().await;
            // The lock prevents changes of the image.
            let _applier = self.applier.lock().await;
            let (image, end_offset) = {
                // Until the partitions are open, a new image does not lock the applier.
                let _unchanged = self.are_partitions_open.lock();
                (self.image.load_full(), self.applied_offset())
            };
            let replicated = replicas.iter().map(|replica| replica.end_offset);
            let replicated = replicated.filter(|end| *end + REPLICA_LAG_MAX > end_offset).min();
            blocking::in_place(|| {
                let records: Vec<_> = image.snapshot_records().collect();
                storage.write_snapshot(&records, end_offset, replicated.unwrap_or(end_offset), now_ms())
            })?;
        }
        blocking::in_place(|| storage.delete_obsolete(now_ms()))
    }

    /// Waits until this node cannot take part in the quorum any more, because its disk has failed.
    pub(crate) async fn failed(&self) -> ControllerError {
        match self.quorum.wait_for(|_| false).await {
            Err(error) => error,
            Ok(_) => std::future::pending().await,
        }
    }

    /// Stops taking part in the quorum, and closes the metadata log.
    pub(crate) async fn close(&self) -> Result<(), ControllerError> {
        self.quorum.finish_requests().await;
        self.stopping.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        blocking::in_place(|| self.quorum.storage().close())
    }
}
