//! The objects that readers of tiered partitions need. A lookup never waits: a miss asks for a download, which all readers share.
//!
//! Data objects reserve their memory before their download, in the order of their arrival, and release it when neither the cache
//! nor a response has them. One stays for a short time after it has arrived, so every reader advances however many there are.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use millrace_runtime::blocking;
use millrace_runtime::rate_limit::RateLimited;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::RemoteError;
use super::batches::IndexedBatches;
use crate::backup::missing;
use crate::manifest::{AbortedPage, Entry, Manifest, Page};
use crate::{DataObject, ErrorKind, FormatError, Store, StoreError, envelope};

/// The requests that run at the same time, for data objects and again for documents.
const DOWNLOADS_MAX: usize = 16;
/// The objects that are being downloaded or wait for that. Further readers ask again.
const LOADS_MAX: usize = 4096;
/// The stored size of the cached manifests and pages.
const DOCUMENT_BYTES_MAX: usize = 32 << 20;
/// What an object counts as at least, which also limits their number.
const DOCUMENT_BYTES_MIN: usize = 8 << 10;
const OBJECT_KIB_MIN: u64 = 64;
/// How long a data object is not evicted after its download, and how long at most between two reads in that time.
const PROTECTED_MAX: Duration = Duration::from_secs(5);
const PROTECTED_IDLE: Duration = Duration::from_secs(1);
/// When an object that no reader uses is dropped.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The least time between two attempts to load an object.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often the first download in line checks whether memory has become free.
const MEMORY_CHECK: Duration = Duration::from_millis(5);
/// The longest [`RemoteCache::progress`].
const PROGRESS_WAIT_MAX: Duration = Duration::from_millis(100);
/// The errors that are remembered for one manifest.
const ERRORS_MAX: usize = 16;

static FAILURES: RateLimited = RateLimited::new(Duration::from_secs(30));

/// How an object is loaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A manifest counts only for the remote range that the replica had before the download. Beyond that range, it can list
    /// the records of a copy of the cluster, with the same offsets and leader epochs.
    Manifest {
        remote_end: i64,
    },
    Page,
    Aborted,
    Records {
        bytes: u64,
        checksum: u32,
        is_ahead: bool,
    },
}

impl Kind {
    pub(super) fn records(entry: &Entry, is_ahead: bool) -> Self {
        Self::Records { bytes: entry.bytes, checksum: entry.checksum, is_ahead }
    }
}

#[derive(Debug, Clone)]
pub(super) enum Content {
    Manifest(Arc<Manifest>),
    Page(Arc<Page>),
    Aborted(Arc<AbortedPage>),
    Records(Arc<IndexedBatches>),
}

#[derive(Debug)]
struct Slot {
    kind: Kind,
    /// `None` while it is loaded.
    content: Option<Result<Content, StoreError>>,
    /// What it counts for [`DOCUMENT_BYTES_MAX`]. Errors count too.
    document_bytes: usize,
    loaded_at: Instant,
    used_at: Instant,
    protected_until: Instant,
    /// Whether a reader has got an error since the object was loaded.
    is_reported: bool,
    /// The errors because of which this manifest was loaded again.
    reloaded_for: Vec<StoreError>,
}

impl Slot {
    /// Whether an error that depends on this object is worth another download. Each is reported first.
    fn is_retry_due(&mut self) -> bool {
        std::mem::replace(&mut self.is_reported, true) && self.loaded_at.elapsed() >= RETRY_PAUSE
    }
}

#[derive(Debug, Default)]
struct State {
    /// By key in the backup. Their order breaks ties between evictions, so that a simulation can be repeated.
    slots: BTreeMap<String, Slot>,
    requested: Vec<(String, Kind)>,
    loads: usize,
    /// The data objects that a reader waits for, and that have no memory yet.
    in_line: usize,
    document_bytes: usize,
}

impl State {
    fn request(&mut self, key: &str, kind: Kind, reloaded_for: Vec<StoreError>) {
        self.remove(key);
        if self.loads < LOADS_MAX {
            let now = Instant::now();
            let slot = Slot {
                kind,
                content: None,
                document_bytes: 0,
                loaded_at: now,
                used_at: now,
                protected_until: now,
                is_reported: false,
                reloaded_for,
            };
            self.loads += 1;
            self.in_line += usize::from(matches!(kind, Kind::Records { is_ahead: false, .. }));
            self.slots.insert(key.to_owned(), slot);
            self.requested.push((key.to_owned(), kind));
        }
    }

    fn remove(&mut self, key: &str) {
        self.document_bytes -= self.slots.remove(key).map_or(0, |slot| slot.document_bytes);
    }

    /// Removes the matching object that has been unused longest. Returns whether there was one.
    fn evict(&mut self, matches: impl Fn(&Slot) -> bool) -> bool {
        let oldest = self.slots.iter().filter(|(_, slot)| matches(slot)).min_by_key(|(_, slot)| slot.used_at);
        let Some(key) = oldest.map(|(key, _)| key.clone()) else { return false };
        self.remove(&key);
        true
    }
}

#[derive(Debug)]
struct Memory {
    kibibytes: Arc<Semaphore>,
    total: u32,
}

/// The cache of one broker.
#[derive(Debug)]
pub struct RemoteCache {
    state: Mutex<State>,
    memory: OnceLock<Memory>,
    /// Its holder is the next to get memory.
    line: tokio::sync::Mutex<()>,
    documents: Semaphore,
    objects: Semaphore,
    requested: Notify,
    loaded: Notify,
}

impl Default for RemoteCache {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            memory: OnceLock::new(),
            line: tokio::sync::Mutex::default(),
            documents: Semaphore::new(DOWNLOADS_MAX),
            objects: Semaphore::new(DOWNLOADS_MAX),
            requested: Notify::new(),
            loaded: Notify::new(),
        }
    }
}

/// The batches of a data object with their reservation.
struct Reserved {
    records: Bytes,
    _memory: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.records
    }
}

impl RemoteCache {
    /// Sets the memory for data objects. A larger object is loaded alone. Until then every read fails, as on a broker without a
    /// store. [`RemoteCache::run`] must follow.
    pub fn enable(&self, bytes: u64) {
        let total = (bytes >> 10).clamp(OBJECT_KIB_MIN, 1 << 30) as u32;
        self.memory.get_or_init(|| Memory { kibibytes: Arc::new(Semaphore::new(total as usize)), total });
    }

    /// The memory that data objects have reserved.
    pub fn used_bytes(&self) -> u64 {
        self.memory
            .get()
            .map_or(0, |it| (u64::from(it.total) - it.kibibytes.available_permits() as u64) << 10)
    }

    /// Waits until a read that was [pending](RemoteError::Pending) is worth another attempt.
    pub async fn progress(&self) {
        let _elapsed = timeout(PROGRESS_WAIT_MAX, self.loaded.notified()).await;
    }

    /// The object with this key in the backup.
    pub(super) fn get(&self, key: &str, kind: Kind) -> Result<Content, RemoteError> {
        if self.memory.get().is_none() {
            let reason = "this broker has no backup, so it cannot read the remote records of a tiered topic";
            return Err(StoreError::new(ErrorKind::Unusable, "object.storage.url", reason).into());
        }
        let (mut state, now) = (self.state.lock(), Instant::now());
        let mut reloaded_for = Vec::new();
        if let Some(slot) = state.slots.get_mut(key) {
            (slot.used_at, slot.protected_until) =
                (now, (slot.loaded_at + PROTECTED_MAX).min(now + PROTECTED_IDLE));
            match slot.content.clone() {
                None => return Err(RemoteError::Pending),
                Some(Ok(Content::Manifest(_))) if slot.kind != kind => {}
                Some(Ok(content)) => return Ok(content),
                Some(Err(_)) if slot.is_retry_due() => reloaded_for = std::mem::take(&mut slot.reloaded_for),
                Some(Err(error)) if error.kind == ErrorKind::Unavailable => return Err(RemoteError::Pending),
                Some(Err(error)) => return Err(error.into()),
            }
        }
        state.request(key, kind, reloaded_for);
        self.requested.notify_one();
        Err(RemoteError::Pending)
    }

    /// Loads a data object that a reader will need soon, unless other readers wait for memory.
    pub(super) fn read_ahead(&self, key: &str, entry: &Entry) {
        let mut state = self.state.lock();
        if state.in_line == 0 && !state.slots.contains_key(key) {
            state.request(key, Kind::records(entry, true), Vec::new());
            self.requested.notify_one();
        }
    }

    /// Notes that a reader has finished a data object.
    pub(super) fn release(&self, key: &str) {
        if let Some(slot) = self.state.lock().slots.get_mut(key) {
            slot.protected_until = slot.loaded_at;
        }
    }

    /// Decides about an error that an outdated manifest can cause, because the leader extends it and replaces small objects. The
    /// error counts only if it recurs after the manifest was loaded again.
    pub(super) fn doubt_manifest(&self, key: &str, error: StoreError) -> RemoteError {
        let mut state = self.state.lock();
        let Some(slot) = state.slots.get_mut(key).filter(|slot| slot.content.is_some()) else {
            return RemoteError::Pending;
        };
        if !slot.reloaded_for.contains(&error) {
            slot.reloaded_for.insert(0, error);
            slot.reloaded_for.truncate(ERRORS_MAX);
        } else if !slot.is_retry_due() {
            return error.into();
        }
        let reloaded_for = std::mem::take(&mut slot.reloaded_for);
        let kind = slot.kind;
        state.request(key, kind, reloaded_for);
        self.requested.notify_one();
        RemoteError::Pending
    }

    /// Downloads what readers ask for, until it is cancelled. `backup` returns the directory of the cluster's backup.
    pub async fn run(self: Arc<Self>, backup: impl Fn() -> Result<Store, StoreError>) {
        let (mut loads, mut swept_at) = (JoinSet::new(), Instant::now());
        loop {
            let requested = std::mem::take(&mut self.state.lock().requested);
            for (key, kind) in requested {
                loads.spawn(Arc::clone(&self).load(backup(), key, kind));
            }
            let _elapsed = timeout(IDLE_MAX, self.requested.notified()).await;
            while loads.try_join_next().is_some() {}
            if swept_at.elapsed() >= IDLE_MAX {
                let mut state = self.state.lock();
                state.slots.retain(|_, slot| slot.content.is_none() || slot.used_at > swept_at);
                state.document_bytes = state.slots.values().map(|slot| slot.document_bytes).sum();
                swept_at = Instant::now();
            }
        }
    }

    async fn load(self: Arc<Self>, store: Result<Store, StoreError>, key: String, kind: Kind) {
        let (turns, memory) = match kind {
            Kind::Records { bytes, is_ahead, .. } => {
                (&self.objects, self.reserve(&key, bytes, is_ahead).await)
            }
            _ => (&self.documents, None),
        };
        if matches!(kind, Kind::Records { .. }) && memory.is_none() {
            let mut state = self.state.lock();
            state.loads -= 1;
            state.remove(&key);
            return self.loaded.notify_waiters();
        }
        let _turn = turns.acquire().await;
        let result = async { Box::pin(download(&store?, &key, kind, memory)).await }.await;
        if let Err(error) = &result
            && let Some(suppressed) = FAILURES.admit()
        {
            tracing::warn!(suppressed, "cannot read the remote records of a tiered topic: {error}");
        }
        let (mut state, now) = (self.state.lock(), Instant::now());
        let document_bytes = result.as_ref().map_or(DOCUMENT_BYTES_MIN, |(_, bytes)| *bytes);
        while state.document_bytes + document_bytes > DOCUMENT_BYTES_MAX
            && state.evict(|it| it.document_bytes > 0)
        {}
        state.loads -= 1;
        if let Some(slot) = state.slots.get_mut(&key) {
            (slot.content, slot.document_bytes) = (Some(result.map(|(content, _)| content)), document_bytes);
            (slot.loaded_at, slot.used_at, slot.protected_until) = (now, now, now + PROTECTED_MAX);
            state.document_bytes += document_bytes;
        }
        self.loaded.notify_waiters();
    }

    /// Waits for the memory of a data object. `None` if its readers have left, or if it is only read ahead and would have to wait.
    async fn reserve(&self, key: &str, bytes: u64, is_ahead: bool) -> Option<OwnedSemaphorePermit> {
        let memory = self.memory.get()?;
        let needed = bytes.div_ceil(1 << 10).clamp(OBJECT_KIB_MIN, memory.total.into()) as u32;
        let attempt = || loop {
            let now = Instant::now();
            let is_free =
                |it: &Slot| matches!(it.content, Some(Ok(Content::Records(_)))) && it.protected_until <= now;
            let permit = Arc::clone(&memory.kibibytes).try_acquire_many_owned(needed).ok();
            if permit.is_some() || !self.state.lock().evict(is_free) {
                return permit;
            }
        };
        if is_ahead {
            let is_alone = self.state.lock().in_line == 0;
            return if is_alone { attempt() } else { None };
        }
        let (_first, mut permit) = (self.line.lock().await, None);
        let is_wanted = || self.state.lock().slots.get(key).is_some_and(|it| it.used_at.elapsed() < IDLE_MAX);
        while permit.is_none() && is_wanted() {
            permit = attempt();
            if permit.is_none() {
                sleep(MEMORY_CHECK).await;
            }
        }
        self.state.lock().in_line -= 1;
        permit
    }
}

/// The verified object, and what it counts for [`DOCUMENT_BYTES_MAX`].
async fn download(
    store: &Store,
    key: &str,
    kind: Kind,
    memory: Option<OwnedSemaphorePermit>,
) -> Result<(Content, usize), StoreError> {
    if let (Kind::Records { checksum, .. }, Some(memory)) = (kind, memory) {
        // Checksums of megabytes would delay the other tasks of this thread.
        let parse = |bytes| match blocking::in_place(|| DataObject::parse(bytes))? {
            object if object.trailer().checksum == checksum => Ok(object),
            _ => Err(FormatError::Damaged("it has other records than its manifest says".to_owned())),
        };
        let (object, _) = store.read_with(key, parse).await?.ok_or_else(|| missing(store, key))?;
        let records = Bytes::from_owner(Reserved { records: object.records(), _memory: memory });
        return Ok((Content::Records(Arc::new(blocking::in_place(|| IndexedBatches::new(records)))), 0));
    }
    let parse = |bytes: Bytes| {
        let content = match kind {
            Kind::Manifest { .. } => Content::Manifest(Arc::new(envelope::decode(&bytes)?)),
            Kind::Aborted => Content::Aborted(Arc::new(envelope::decode(&bytes)?)),
            Kind::Page | Kind::Records { .. } => Content::Page(Arc::new(envelope::decode(&bytes)?)),
        };
        Ok((content, bytes.len().max(DOCUMENT_BYTES_MIN)))
    };
    Ok(store.read_with(key, parse).await?.ok_or_else(|| missing(store, key))?.0)
}
