//! Counts what each client writes and reads. A connection caches the entries of `table.rs` that it uses, so that a request does
//! not take the lock that all clients share.

mod folding;
mod series;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::image::QuotaKind;
use millrace_monitoring::traffic::Counter;
use millrace_network::Identity;
use millrace_protocol::messages::describe_clients::{ClientKey, DescribeClientsResponse};
use millrace_runtime::clock::now_ms;
use parking_lot::Mutex;
use rustc_hash::{FxBuildHasher, FxHashMap};
use tokio::time::Instant;

use self::folding::{cut, fold};
pub use self::series::ClientSeries;
use self::series::Series;
use self::table::{Entry, FoldedId, SharedEntry, Table, USER_ENTRIES_MAX};

/// The library of the clients of the HTTP API.
const HTTP_LIBRARY: &str = "HTTP";
/// A connection is notable once it has transferred this many bytes for one topic with one client id, or has been throttled. It
/// may then use the reserved capacity of the table. A producer with a new id for each request never qualifies.
const NOTABLE_BYTES: usize = 64 << 10;
/// A connection that counts as `other` tries again to get its own entry after this time, or as soon as it is notable.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The counters of all clients of this broker.
#[derive(Debug)]
pub struct Traffic {
    table: Mutex<Table>,
    series: Mutex<Series>,
    /// The number of open connections by library.
    libraries: Mutex<BTreeMap<String, usize>>,
}

impl Traffic {
    /// `started_ms` is when the broker has started, in milliseconds since 1970.
    pub fn new(started_ms: i64) -> Self {
        Self {
            table: Mutex::new(Table::new(started_ms)),
            series: Mutex::default(),
            libraries: Mutex::default(),
        }
    }

    /// Removes the entries of idle clients and deleted topics, evicts entries where a limit is reached, and records the time of
    /// each entry's last use. Call it every 30 seconds.
    pub fn sweep(&self, topic_exists: impl Fn(&str) -> bool) {
        self.table.lock().sweep(now_ms(), topic_exists);
    }

    /// The entries of the user of `only`, or all entries if `only` is `None`.
    pub(crate) fn describe(&self, only: Option<&Identity>) -> DescribeClientsResponse {
        let table = self.table.lock();
        DescribeClientsResponse {
            is_restricted: only.is_some(),
            entries: table.describe(only.map(user_of).as_deref(), now_ms()),
            recent_ms: table.recent_ms(),
            ..Default::default()
        }
    }

    /// The values for a scrape, in bytes or milliseconds.
    pub fn series(&self, has_users: bool) -> Vec<(ClientSeries, i64)> {
        self.series.lock().update(&self.table.lock(), has_users, Instant::now())
    }

    /// The number of open connections of each library. A key is the library's name and version, or empty if they are unknown.
    pub fn libraries(&self) -> BTreeMap<String, usize> {
        self.libraries.lock().clone()
    }
}

/// The name under which the entries of a client are stored.
fn user_of(Identity { principal, .. }: &Identity) -> String {
    match principal.kind.as_str() {
        "User" => principal.name.clone(),
        kind => format!("{kind}:{}", principal.name),
    }
}

/// The library and the clients of one connection.
#[derive(Debug, Default)]
pub struct ConnectionTraffic(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    library: String,
    /// The client of the last request.
    client: Client,
    open: Option<OpenConnection>,
}

/// A client id on one connection, which counts what it writes and reads. The default has no id, and counts nothing.
#[derive(Debug, Clone, Default)]
pub struct Client(Option<Arc<Identified>>);

#[derive(Debug)]
struct Identified {
    id: Box<str>,
    /// `None` for other brokers.
    cache: Option<Mutex<EntryCache>>,
}

#[derive(Debug)]
struct EntryCache {
    traffic: Arc<Traffic>,
    /// The topic of this key is empty.
    key: ClientKey,
    folded_id: Option<FoldedId>,
    /// By topic.
    entries: FxHashMap<Box<str>, CachedEntry>,
}

#[derive(Debug)]
struct CachedEntry {
    entry: SharedEntry,
    /// The bytes that were counted since the connection last asked for a reserved entry.
    bytes: usize,
    /// When the connection tries again to get its own entry. `None` if it already has one.
    retry_at: Option<Instant>,
}

impl EntryCache {
    fn new(traffic: &Arc<Traffic>, identity: &Identity, library: &str, client_id: &str) -> Self {
        let key = ClientKey {
            user: user_of(identity),
            address: identity.address.to_canonical().to_string(),
            library: library.to_owned(),
            client: fold(client_id),
            ..Default::default()
        };
        let name = cut(client_id);
        let folded_id =
            (key.client != name).then(|| FoldedId { hash: FxBuildHasher.hash_one(client_id) as i32, name });
        Self { traffic: Arc::clone(traffic), key, folded_id, entries: FxHashMap::default() }
    }

    fn update(&mut self, topic: &str, bytes: usize, change: impl FnOnce(&mut Entry)) {
        let mut earlier_bytes: usize = 0;
        if let Some(cached) = self.entries.get_mut(topic) {
            earlier_bytes = cached.bytes;
            cached.bytes = earlier_bytes.saturating_add(bytes);
            let asks_again =
                cached.retry_at.is_some_and(|at| earlier_bytes >= NOTABLE_BYTES || Instant::now() >= at);
            let mut entry = cached.entry.lock();
            if !entry.is_removed && !asks_again {
                if let Some(id) = self.folded_id.as_ref().filter(|_| cached.retry_at.is_none()) {
                    entry.add_to_folded_id(id, bytes);
                }
                return change(&mut entry);
            }
        }

        if self.entries.len() >= USER_ENTRIES_MAX {
            self.entries.clear();
        }
        let key = ClientKey { topic: topic.to_owned(), ..self.key.clone() };
        let is_notable = earlier_bytes >= NOTABLE_BYTES;
        // The table stays locked, so that a sweep cannot remove the new entry before it is updated.
        let mut table = self.traffic.table.lock();
        let (entry, is_own) = table.entry(&key, is_notable);
        change(&mut entry.lock());
        if let Some(id) = self.folded_id.as_ref().filter(|_| is_own) {
            entry.lock().add_to_folded_id(id, bytes);
        }
        drop(table);

        let bytes = if is_notable { bytes } else { earlier_bytes + bytes };
        let retry_at = (!is_own).then(|| Instant::now() + RETRY_INTERVAL);
        self.entries.insert(topic.into(), CachedEntry { entry, bytes, retry_at });
    }
}

/// Counts a connection in [`Traffic::libraries`] until this value is dropped.
#[derive(Debug)]
struct OpenConnection {
    traffic: Arc<Traffic>,
    library: String,
}

impl OpenConnection {
    fn new(traffic: &Arc<Traffic>, library: &str) -> Self {
        *traffic.libraries.lock().entry(library.to_owned()).or_default() += 1;
        Self { traffic: Arc::clone(traffic), library: library.to_owned() }
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        let mut libraries = self.traffic.libraries.lock();
        if let Some((library, count)) = libraries.remove_entry(&self.library).filter(|(_, count)| *count > 1)
        {
            libraries.insert(library, count - 1);
        }
    }
}

impl ConnectionTraffic {
    /// Records the software name and version that the client has sent in ApiVersions.
    pub fn set_library(&self, name: &str, version: &str) {
        if !name.is_empty() {
            self.0.lock().library = cut(&format!("{name} {version}"));
        }
    }

    /// The client of a request. Call it for each request after the login. The requests of other brokers
    /// do not count, because they replicate partitions, or forward traffic that those brokers have already counted.
    pub fn identify(
        &self,
        traffic: &Arc<Traffic>,
        identity: &Identity,
        client_id: &str,
        is_broker: impl FnOnce() -> bool,
    ) -> Client {
        let state = &mut *self.0.lock();
        if state.client.id() != Some(client_id) {
            let cache = (!is_broker()).then(|| EntryCache::new(traffic, identity, &state.library, client_id));
            let is_first = cache.is_some() && state.open.is_none();
            state.client = Client::new(client_id, cache);
            if is_first {
                state.client.update("", 0, |entry| entry.add(Counter::Connections, 1));
                state.open = Some(OpenConnection::new(traffic, &state.library));
            }
        }
        state.client.clone()
    }
}

impl Client {
    fn new(id: &str, cache: Option<EntryCache>) -> Self {
        Self(Some(Arc::new(Identified { id: id.into(), cache: cache.map(Mutex::new) })))
    }

    /// The client of a request of the HTTP API. Such a request does not count as a connection.
    pub(crate) fn of_http(traffic: &Arc<Traffic>, identity: &Identity, id: &str) -> Self {
        Self::new(id, Some(EntryCache::new(traffic, identity, HTTP_LIBRARY, id)))
    }

    pub(crate) fn id(&self) -> Option<&str> {
        self.0.as_ref().map(|client| &*client.id)
    }

    fn update(&self, topic: &str, bytes: usize, change: impl FnOnce(&mut Entry)) {
        if let Some(cache) = self.0.as_ref().and_then(|client| client.cache.as_ref()) {
            cache.lock().update(topic, bytes, change);
        }
    }

    /// Counts a batch that a topic has accepted. `records` is 0 for the batches of a mirror, whose records are not counted.
    pub(crate) fn count_write(&self, topic: &str, bytes: usize, records: i32) {
        if bytes > 0 {
            self.update(topic, bytes, |entry| {
                entry.add(Counter::BytesIn, bytes as i64);
                entry.add(Counter::RecordsIn, records.into());
                entry.add(Counter::BatchesIn, (records > 0).into());
            });
        }
    }

    pub(crate) fn count_read(&self, topic: &str, bytes: usize) {
        if bytes > 0 {
            self.update(topic, bytes, |entry| entry.add(Counter::BytesOut, bytes as i64));
        }
    }

    pub(crate) fn count_throttle(&self, kind: QuotaKind, until: Instant) {
        if let Some(quota) = Counter::THROTTLES.iter().position(|(_, key)| *key == kind.key()) {
            self.update("", NOTABLE_BYTES, |entry| entry.throttle(quota, Instant::now(), until));
        }
    }
}
