//! Writes the backup of the cluster. The active controller takes restore points (`points.rs`) by leading all brokers through
//! their steps (`steps.rs`), and the leader of each partition uploads its records (`uploads.rs`). No node writes without a
//! lease (`lease.rs`). No request of a producer or consumer, and no election, waits for any of these tasks. The
//! replicas of a tiered topic delete segments that are in the backup (`tiering.rs`). `restore/` reads a backup.

mod claim;
mod cut;
mod deletions;
mod describe;
mod health;
mod lease;
mod origin;
mod points;
pub mod progress;
mod restore;
pub(crate) mod status;
mod steps;
mod tiering;
mod uploads;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64};
use std::time::Duration;

use anyhow::Context as _;
use millrace_log::disk::OsDisk;
use millrace_runtime::Tasks;
// For `millrace-web`, which does not depend on the storage.
pub use millrace_storage::owner::Note;
use millrace_storage::{Store, StoreConfig};
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::deletions::Deletions;
use self::lease::Lease;
use self::origin::OriginFile;
pub use self::restore::{Restorer, is_restore};
pub use self::status::{BackupState, BackupStatus};
use self::uploads::Uploads;
use crate::config::ObjectStorageConfig;
use crate::service::Service;

/// The object stores of a node.
#[derive(Debug, Clone, Default)]
pub struct Stores {
    /// The one at `object.storage.url`.
    pub own: Option<Store>,
    /// The one from which the cluster is restored.
    pub source: Option<Store>,
    /// The data directories are then simulated too.
    is_simulated: bool,
}

impl Stores {
    /// Sends no request, but blocks on the disk. A `simulated` store replaces all configured ones.
    pub fn open(config: &ObjectStorageConfig, simulated: Option<&Store>) -> anyhow::Result<Self> {
        let open = |config: &StoreConfig| match simulated {
            Some(store) => Ok(store.clone()),
            // Not the disk of the logs, because a store that hangs must not count as a data directory that hangs.
            None => Store::open(config, Arc::new(OsDisk)).context("cannot use the object store"),
        };
        Ok(Self {
            is_simulated: simulated.is_some(),
            own: config.store.as_ref().map(open).transpose()?,
            source: config.restore.as_ref().map(|restore| open(&restore.store)).transpose()?,
        })
    }
}

/// This node's part in the backup.
pub struct BackupWriter {
    service: Arc<Service>,
    /// The store at `object.storage.url`.
    root: Store,
    interval: Duration,
    window: Duration,
    lease: Mutex<Option<Arc<Lease>>>,
    /// Why the last attempt to renew the lease has failed.
    lease_error: Mutex<Option<String>>,
    /// Wakes the task that renews the lease.
    needs_lease: Notify,
    /// Wakes the task that takes restore points.
    needs_point: Notify,
    /// When the last attempt at a restore point began.
    point_began_ms: AtomicI64,
    /// Rises whenever a broker reports a loss to this controller.
    losses_noted: AtomicU64,
    /// Whether this process is known to belong to the cluster that has renewed the token, and not to a copy of its disks.
    is_confirmed: AtomicBool,
    origin: Option<OriginFile>,
    /// Locked while this controller holds commits, because a second hold would end the first.
    hold: tokio::sync::Mutex<()>,
    deletions: Deletions,
    uploads: Uploads,
}

impl BackupWriter {
    /// `None` if the cluster writes no backup.
    pub fn new(service: &Arc<Service>, stores: &Stores) -> Option<Arc<Self>> {
        let config = &service.config.load().object_storage;
        let root = stores.own.clone().filter(|_| config.has_backup)?;
        service.partitions.remote_cache().enable(config.read_cache_bytes);
        let origin =
            (!stores.is_simulated).then(|| OriginFile::in_directory(&service.config.load().log.metadata.dir));
        Some(Arc::new(Self {
            root,
            service: Arc::clone(service),
            interval: config.interval,
            window: config.window,
            lease: Mutex::default(),
            lease_error: Mutex::default(),
            needs_lease: Notify::new(),
            needs_point: Notify::new(),
            point_began_ms: AtomicI64::new(0),
            losses_noted: AtomicU64::new(0),
            is_confirmed: AtomicBool::new(origin.as_ref().is_some_and(OriginFile::is_original)),
            origin,
            hold: tokio::sync::Mutex::default(),
            deletions: Deletions::default(),
            uploads: Uploads::default(),
        }))
    }

    /// Starts the tasks that write the backup.
    pub fn spawn(self: &Arc<Self>, tasks: &Tasks) {
        tasks.spawn(Arc::clone(self).renew_leases());
        tasks.spawn(Arc::clone(self).take_points());
        tasks.spawn(Arc::clone(self).upload_tails());
        if self.service.config.load().cluster.is_broker {
            tasks.spawn(Arc::clone(self).upload_partitions());
            tasks.spawn(Arc::clone(self).verify_partitions());
            tasks.spawn(Arc::clone(self).tier_partitions());
            let (cache, writer) = (Arc::clone(self.service.partitions.remote_cache()), Arc::clone(self));
            tasks.spawn(cache.run(move || writer.directory()));
        }
    }

    /// The time between two cleanups of the same objects. Expired objects stay for about an eighth of the window.
    fn cleanup_period(&self, longest: Duration) -> Duration {
        (self.window / 8).min(longest).max(self.interval)
    }

    /// The time between a failure and the next attempt.
    fn retry_pause(&self) -> Duration {
        (self.interval / 8).clamp(Duration::from_millis(50), Duration::from_secs(10))
    }
}
