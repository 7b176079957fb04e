//! A node writes to the backup only if it has recently read a token there that its own metadata has. A copy of the cluster's
//! disks has the token too, so a process must also have seen that its own controller has written one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_runtime::blocking;
use millrace_storage::cluster::Cluster;
use millrace_storage::owner::{Note, Ownership};
use millrace_storage::{Store, StoreError, layout};
use tokio::time::{Instant, sleep, timeout};

use super::BackupWriter;

/// With short intervals, a lease must still outlast a slow request.
const LEASE_MIN: Duration = Duration::from_secs(5);
/// The shortest time between two reads of the token.
const READ_PAUSE: Duration = Duration::from_millis(25);

/// The right to write to a backup for a limited time.
pub(super) struct Lease {
    /// The name of the backup.
    pub(super) backup: String,
    /// Its directory.
    pub(super) store: Store,
    pub(super) cluster: Cluster,
    ends: Instant,
}

impl Lease {
    /// Whether `other` is for the same backup, and no take-over lies between them.
    pub(super) fn continues(&self, other: &Self) -> bool {
        self.backup == other.backup && self.cluster.takeovers == other.cluster.takeovers
    }
}

/// What a node has read in the store.
enum Token {
    Own(Arc<Lease>),
    /// The metadata has it, but may have been copied with it.
    Inherited(Box<Cluster>),
    Foreign,
    /// The backup does not exist, or not yet.
    None,
}

impl BackupWriter {
    /// The lease, unless it has ended.
    pub(super) fn lease(&self) -> Option<Arc<Lease>> {
        self.lease.lock().clone().filter(|lease| Instant::now() < lease.ends)
    }

    /// Whether work that began with `lease` may still write.
    pub(super) fn may_write(&self, lease: &Lease) -> bool {
        self.lease().is_some_and(|current| current.continues(lease))
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(Ordering::Relaxed)
    }

    /// Notes that this node's cluster has renewed the token.
    pub(super) async fn confirm(&self) {
        if !self.is_confirmed.swap(true, Ordering::Relaxed)
            && let Some(origin) = self.origin.clone()
            && let Err(error) = blocking::run(move || origin.write()).await
        {
            tracing::debug!("the backup may pause after the next start: {error}");
        }
    }

    pub(super) fn revoke_confirmation(&self) {
        self.is_confirmed.store(false, Ordering::Relaxed);
    }

    /// Runs until it is cancelled.
    pub(super) async fn renew_leases(self: Arc<Self>) {
        let (status, quorum) = (&self.service.backup, &self.service.quorum);
        let (inherited, mut foreign_since) = (Ownership::of(&self.service.metadata.load()), None);
        loop {
            let token = self.read_token(inherited.as_ref()).await;
            let url = self.root.url_of("");
            *self.lease_error.lock() = match &token {
                Ok(Token::Own(_)) => None,
                Ok(Token::Foreign | Token::Inherited(_)) => {
                    Some(format!("{url}: cannot confirm that this cluster owns the backup"))
                }
                Ok(Token::None) => Some(format!("{url} lacks the backup; all nodes need the same store")),
                Err(error) => Some(error.to_string()),
            };
            let error = match token {
                Ok(token) => {
                    let is_foreign = matches!(token, Token::Foreign);
                    foreign_since = foreign_since.or(Some(Instant::now())).filter(|_| is_foreign);
                    *self.lease.lock() = match token {
                        Token::Own(lease) => {
                            status.observe(&lease.cluster);
                            Some(lease)
                        }
                        Token::Inherited(cluster) => {
                            status.observe(&cluster);
                            None
                        }
                        Token::Foreign | Token::None => None,
                    };
                    None
                }
                Err(error) => Some(error.to_string()),
            };
            if !quorum.is_active() {
                // A node whose metadata is behind lacks the token too.
                let is_fenced = foreign_since.is_some_and(|since| since.elapsed() >= self.interval)
                    && quorum.status().leader.is_some();
                status.update(|state| (state.is_fenced, state.last_error) = (is_fenced, error));
            }
            sleep(READ_PAUSE).await;
            let _elapsed = timeout(self.interval / 4, self.needs_lease.notified()).await;
        }
    }

    /// `inherited` is what the metadata had when this process started.
    async fn read_token(&self, inherited: Option<&Ownership>) -> Result<Token, StoreError> {
        let ownership = || Ownership::of(&self.service.metadata.load());
        let Some(before) = ownership() else { return Ok(Token::None) };
        // From before the request, because its response can be late.
        let ends = Instant::now() + LEASE_MIN.max(self.interval.saturating_mul(3));
        let store = self.root.child(&before.backup);
        let Some((cluster, _)) = store.read::<Cluster>(layout::CLUSTER).await? else {
            return Ok(Token::None);
        };
        let is_own = before.owns(&cluster) || ownership().is_some_and(|after| after.owns(&cluster));
        // A cluster that starts anew has a new epoch. Earlier versions note none, but their tokens change too.
        let image = self.service.metadata.load();
        let is_from_this_epoch = Note::Epoch.of(&image) == Some(self.service.quorum.status().epoch);
        if Ownership::of(&image)
            .is_some_and(|now| now.has_renewed(&cluster) && (is_from_this_epoch || inherited != Some(&now)))
        {
            self.confirm().await;
        }
        Ok(if is_own && !self.is_confirmed() {
            Token::Inherited(Box::new(cluster))
        } else if is_own {
            Token::Own(Arc::new(Lease { backup: before.backup, store, cluster, ends }))
        } else {
            Token::Foreign
        })
    }
}
