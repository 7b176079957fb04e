//! Replays the committed records of the metadata log, and writes its snapshots (Kafka's `MetadataLoader` and
//! `SnapshotGenerator`).

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use millrace_metadata::image::{ClusterImage, ImageDelta, MetadataTransaction};
use millrace_quorum::{ControllerError, Quorum};
use millrace_runtime::clock::now_ms;
use millrace_runtime::rate_limit::RateLimited;
use millrace_runtime::{Tasks, blocking};
use tokio::sync::{Mutex, MutexGuard, watch};
use tracing::error;

/// A replica that lags by more records than this reads the next snapshot.
const REPLICA_LAG_MAX: i64 = 1_000;
/// The number of records that are read without moving the other tasks to another thread, which would take longer.
const SHORT_RECORDS_MAX: i64 = 100;
/// How long to wait if the metadata cannot be read or applied.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

static NOT_APPLIED: RateLimited = RateLimited::new(Duration::from_secs(10));

/// A part of the broker that follows the metadata. Its methods may block on the disk. They return before the image is visible in
/// a [`MetadataView`], except in `start`.
pub trait MetadataPublisher: Debug + Send + Sync {
    /// Applies all of the first image.
    fn start(&self, image: &ClusterImage);

    /// Applies the changes from the previous image to `image`.
    fn publish(&self, image: &ClusterImage, delta: &ImageDelta);
}

type Publishers = Vec<Arc<dyn MetadataPublisher>>;

/// Gives access to the newest image without a lock.
#[derive(Debug, Clone)]
pub struct MetadataView {
    image: Arc<ArcSwap<ClusterImage>>,
    has_quotas: Arc<AtomicBool>,
    has_validation: Arc<AtomicBool>,
    end_offset: watch::Receiver<i64>,
}

impl MetadataView {
    /// The newest image. Load it once per request.
    pub fn load(&self) -> Arc<ClusterImage> {
        self.image.load_full()
    }

    /// Whether the image has quotas. Cheaper than [`MetadataView::load`].
    pub fn has_quotas(&self) -> bool {
        self.has_quotas.load(Ordering::Acquire)
    }

    /// Whether any topic checks records against schemas. Cheaper than [`MetadataView::load`].
    pub fn has_validation(&self) -> bool {
        self.has_validation.load(Ordering::Acquire)
    }

    /// The offset of the next metadata record.
    pub fn end_offset(&self) -> i64 {
        *self.end_offset.borrow()
    }

    /// A receiver that is notified of every new image.
    pub fn subscribe(&self) -> watch::Receiver<i64> {
        self.end_offset.clone()
    }

    /// Waits until the records before `offset` are applied.
    pub async fn wait_until_applied(&self, offset: i64) {
        self.wait_until(|| self.end_offset() >= offset).await;
    }

    /// Waits for a condition, which is checked after each new image.
    pub async fn wait_until(&self, condition: impl Fn() -> bool) {
        let mut changed = self.subscribe();
        changed.mark_unchanged();
        while !condition() {
            if changed.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}

/// Replays the committed records of the metadata log, and hands each change to the publishers.
#[derive(Debug)]
pub struct MetadataLoader {
    quorum: Arc<Quorum>,
    image: Arc<ArcSwap<ClusterImage>>,
    has_quotas: Arc<AtomicBool>,
    has_validation: Arc<AtomicBool>,
    /// The image contains the records before this offset.
    end_offset: watch::Sender<i64>,
    /// The records of an open transaction (KIP-868), which take effect when it ends.
    transaction: parking_lot::Mutex<MetadataTransaction>,
    /// Locked while they apply a change.
    publishers: Mutex<Publishers>,
    /// Whether the publishers have started. Until then, changes are applied to the image only, so that the recovery of logs on
    /// the active controller's node does not delay the cluster.
    has_publishers: parking_lot::Mutex<bool>,
}

/// While it exists, the publishers receive no change.
pub struct Paused<'a>(MutexGuard<'a, Publishers>);

impl MetadataLoader {
    /// Starts to follow the metadata log, in one of `tasks`.
    pub fn start(quorum: Arc<Quorum>, cluster_id: &str, tasks: &Tasks) -> Arc<Self> {
        let loader = Arc::new(Self {
            quorum,
            image: Arc::new(ArcSwap::from_pointee(ClusterImage::new(cluster_id))),
            has_quotas: Arc::default(),
            has_validation: Arc::default(),
            end_offset: watch::Sender::new(0),
            transaction: parking_lot::Mutex::default(),
            publishers: Mutex::default(),
            has_publishers: parking_lot::Mutex::new(false),
        });
        tasks.spawn(Arc::clone(&loader).apply_commits());
        loader
    }

    /// A handle that always has the newest image.
    pub fn view(&self) -> MetadataView {
        MetadataView {
            image: Arc::clone(&self.image),
            has_quotas: Arc::clone(&self.has_quotas),
            has_validation: Arc::clone(&self.has_validation),
            end_offset: self.end_offset.subscribe(),
        }
    }

    /// The records before this offset are applied here.
    fn applied_offset(&self) -> i64 {
        *self.end_offset.borrow()
    }

    pub(crate) fn has_open_transaction(&self) -> bool {
        self.transaction.lock().is_open()
    }

    /// Whether changes are applied to the parts of this broker yet.
    pub fn has_publishers(&self) -> bool {
        *self.has_publishers.lock()
    }

    /// Brings the publishers up to the newest image. They receive each change in this order. Call it once.
    pub async fn install(&self, publishers: Publishers) -> Paused<'_> {
        let mut paused = self.pause().await;
        *paused.0 = publishers;
        blocking::in_place(|| {
            let image = self.image.load_full();
            paused.0.iter().for_each(|publisher| publisher.start(&image));
            let mut has_publishers = self.has_publishers.lock();
            let newest = self.image.load_full();
            if !Arc::ptr_eq(&image, &newest) {
                paused.publish(&newest, &ImageDelta::between(&image, &newest));
            }
            *has_publishers = true;
        });
        paused
    }

    /// Waits until the publishers have applied the current image, and keeps it current.
    pub async fn pause(&self) -> Paused<'_> {
        Paused(self.publishers.lock().await)
    }

    /// Publishes the broker settings again, after their static values were reloaded.
    pub async fn publish_configs(&self) {
        let paused = self.pause().await;
        let delta = ImageDelta { broker_configs: true, ..ImageDelta::default() };
        blocking::in_place(|| paused.publish(&self.image.load(), &delta));
    }

    /// Applies committed records to the image, and publishes them.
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
    async fn apply_next(&self, committed: i64) -> Result<(), ControllerError> {
        let store = |has_publishers: parking_lot::MutexGuard<'_, bool>| {
            if !*has_publishers {
                let (next, _, end_offset) = self.read_next(committed)?;
                self.store(next, end_offset);
            }
            Ok::<_, ControllerError>(!*has_publishers)
        };
        let offset = self.applied_offset();
        let is_short =
            offset >= self.quorum.storage().start_offset() && committed - offset <= SHORT_RECORDS_MAX;
        let is_applied = match self.has_publishers.try_lock().filter(|_| is_short) {
            Some(guard) => store(guard),
            None => blocking::in_place(|| store(self.has_publishers.lock())),
        }?;
        if is_applied {
            return Ok(());
        }
        let paused = self.pause().await;
        blocking::in_place(|| {
            let (next, delta, end_offset) = self.read_next(committed)?;
            paused.publish(&next, &delta);
            self.store(next, end_offset);
            Ok(())
        })
    }

    /// The image after some of the records before `committed`, the changes, and the offset after the last of the records.
    fn read_next(&self, committed: i64) -> Result<(ClusterImage, ImageDelta, i64), ControllerError> {
        let (storage, offset, image) = (self.quorum.storage(), self.applied_offset(), self.image.load());
        if offset < storage.start_offset() {
            let (records, position) = storage.read_snapshot()?;
            let (mut next, _) = ClusterImage::new(&image.cluster_id).apply(&records)?;
            next.users.continue_from(&image.users);
            let delta = ImageDelta::between(&image, &next);
            *self.transaction.lock() = MetadataTransaction::default();
            return Ok((next, delta, position.offset));
        }
        let (records, end_offset) = storage.read_records(offset, committed)?;
        let (next, delta) = image.apply(&self.transaction.lock().filter(records))?;
        Ok((next, delta, end_offset))
    }

    fn store(&self, image: ClusterImage, end_offset: i64) {
        self.has_quotas.store(!image.quotas.is_empty(), Ordering::Release);
        self.has_validation.store(image.configs.has_validation(), Ordering::Release);
        self.image.store(Arc::new(image));
        self.end_offset.send_replace(end_offset);
    }

    /// Writes a snapshot if the metadata log has more than `snapshot_bytes`, and deletes obsolete files.
    pub async fn maintain_log(&self, snapshot_bytes: u64) -> Result<(), ControllerError> {
        let storage = self.quorum.storage();
        if storage.size_bytes() > snapshot_bytes && !self.has_open_transaction() {
            let replicas = self.quorum.progress().await;
            let _paused = self.pause().await;
            let (image, end_offset) = {
                // Without publishers, the image changes during a pause.
                let _unchanged = self.has_publishers.lock();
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
}

impl Paused<'_> {
    fn publish(&self, image: &ClusterImage, delta: &ImageDelta) {
        self.0.iter().for_each(|publisher| publisher.publish(image, delta));
    }
}
