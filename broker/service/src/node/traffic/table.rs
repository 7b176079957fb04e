//! The counters of this broker's clients. At a limit, new clients count as `other`, and the next sweep merges the least active
//! entries into `other`. The last eighth of each limit is reserved for notable (large or throttled) clients. So a flood of new
//! client ids uses bounded memory, cannot displace a large writer, and still shows its user and address.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use millrace_monitoring::traffic::{Counter, Counters, FOLDED_IDS_MAX, OTHER, fallback_keys};
use millrace_protocol::messages::describe_clients::{ClientEntry, ClientKey};
use parking_lot::Mutex;
use tokio::time::Instant;

pub(super) const ENTRIES_MAX: usize = 5_000;
pub(super) const USER_ENTRIES_MAX: usize = 1_000;
/// The maximum number of client ids with the same user, address, library and topic.
pub(super) const IDS_MAX: usize = 64;
/// An entry is removed after this time without use.
const IDLE_MAX_MS: i64 = 24 * 60 * 60 * 1000;
/// An entry counts as throttled for this time after its last throttle has ended.
const THROTTLE_MEMORY: Duration = Duration::from_secs(60);
/// All clients without a login share this user, so `USER_ENTRIES_MAX` does not apply to it.
const ANONYMOUS: &str = "ANONYMOUS";

/// Connections cache the entries that they use, and update them without locking the table.
pub(super) type SharedEntry = Arc<Mutex<Entry>>;

/// A client id whose key has `*` in place of a part of it.
#[derive(Debug)]
pub(super) struct FoldedId {
    pub(super) hash: i32,
    pub(super) name: String,
}

#[derive(Debug, Default)]
pub(super) struct Entry {
    id: i64,
    /// The whole time of a throttle is added when the throttle starts.
    counters: Counters,
    /// The counters at the last two sweeps, the older first.
    swept: [Counters; 2],
    /// The hash and the weight of each client id that is folded into the key.
    folded_ids: Vec<(i32, i64)>,
    /// The position of the heaviest of them, and its name.
    largest: (usize, String),
    /// In the order of [`Counter::THROTTLES`].
    throttled_until: [Option<Instant>; 4],
    /// The part of the counters that has already been added to the metrics.
    pub(super) exported: Counters,
    /// Recent traffic. It halves with each sweep.
    weight: i64,
    /// Each use sets this flag instead of reading the clock.
    is_used: bool,
    last_used_ms: i64,
    /// Whether the entry has left the table. A connection that has cached it must look up its key again.
    pub(super) is_removed: bool,
}

impl Entry {
    pub(super) fn add(&mut self, counter: Counter, amount: i64) {
        self.counters[counter] += amount;
        self.weight += amount;
        self.is_used = true;
    }

    /// Attributes bytes to one of the folded ids. At the limit, a new id replaces the lightest one.
    pub(super) fn add_to_folded_id(&mut self, FoldedId { hash, name }: &FoldedId, bytes: usize) {
        let ids = &mut self.folded_ids;
        let known = ids.iter().position(|(known, _)| known == hash);
        let at = known.unwrap_or_else(|| {
            let lightest = (0..ids.len()).filter(|_| ids.len() == FOLDED_IDS_MAX).min_by_key(|at| ids[*at].1);
            lightest.unwrap_or(ids.len())
        });
        ids.resize(ids.len().max(at + 1), (*hash, 0));
        ids[at] = (*hash, known.map_or(0, |at| ids[at].1) + bytes as i64);

        let has_replaced_largest = known.is_none() && at == self.largest.0;
        if has_replaced_largest || ids[at].1 > ids[self.largest.0].1 {
            self.largest.0 = at;
            self.largest.1.clone_from(name);
        }
    }

    /// Adds the time of a throttle. If the throttles of several requests or connections overlap, that time counts once.
    pub(super) fn throttle(&mut self, quota: usize, now: Instant, until: Instant) {
        let start = self.throttled_until[quota].map_or(now, |earlier| earlier.max(now));
        self.throttled_until[quota] = Some(until.max(start));
        self.add(Counter::THROTTLES[quota].0, millis_between(start, until));
    }

    /// The counters without the throttle time that is still to come. A client can be muted for minutes, and sends nothing then.
    pub(super) fn counters_at(&self, now: Instant) -> Counters {
        let mut remaining = Counters::default();
        for ((counter, _), until) in Counter::THROTTLES.into_iter().zip(self.throttled_until) {
            remaining[counter] = until.map_or(0, |until| millis_between(now, until));
        }
        self.counters.since(&remaining)
    }

    fn is_throttled(&self, now: Instant) -> bool {
        self.throttled_until.iter().flatten().any(|until| *until + THROTTLE_MEMORY > now)
    }

    fn last_used_ms(&mut self, now_ms: i64) -> i64 {
        if std::mem::take(&mut self.is_used) {
            self.last_used_ms = now_ms;
        }
        self.last_used_ms
    }
}

fn millis_between(start: Instant, end: Instant) -> i64 {
    i64::try_from(end.saturating_duration_since(start).as_millis()).unwrap_or(i64::MAX)
}

/// The part of a limit that is open to all clients. The rest is reserved for notable clients.
fn unreserved(max: usize) -> usize {
    max - max / 8
}

/// Whether two keys differ at most in the client id.
fn are_siblings(one: &ClientKey, other: &ClientKey) -> bool {
    (&one.topic, &one.address, &one.user, &one.library)
        == (&other.topic, &other.address, &other.user, &other.library)
}

#[derive(Debug)]
pub(super) struct Table {
    entries: BTreeMap<ClientKey, SharedEntry>,
    /// The number of `entries` of each user.
    users: HashMap<String, usize>,
    /// The traffic of clients without their own entry. This map has at most one entry for each existing topic.
    others: BTreeMap<ClientKey, SharedEntry>,
    last_id: i64,
    /// The times of the last two sweeps, the older first. The start takes the place of those that have not happened yet.
    swept_at: [Instant; 2],
}

impl Table {
    /// Entry ids are derived from the start time, so that they differ from the ids before a restart.
    pub(super) fn new(started_ms: i64) -> Self {
        let (entries, users, others) = Default::default();
        Self { entries, users, others, last_id: started_ms << 20, swept_at: [Instant::now(); 2] }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&ClientKey, &SharedEntry)> {
        self.entries.iter().chain(&self.others)
    }

    /// Finds or creates the entry of a key, and returns it with `true`. If a limit is reached, it returns an `other` entry with
    /// `false`. Requests wait for this function, so it leaves eviction to the sweep.
    pub(super) fn entry(&mut self, key: &ClientKey, is_notable: bool) -> (SharedEntry, bool) {
        if let Some(entry) = self.entries.get(key) {
            return (Arc::clone(entry), true);
        }

        let limit = |max: usize| if is_notable { max } else { unreserved(max) };
        let of_user = self.users.get(&key.user).copied().unwrap_or(0);
        let has_capacity = self.entries.len() < limit(ENTRIES_MAX)
            && (key.user == ANONYMOUS || of_user < limit(USER_ENTRIES_MAX));
        if has_capacity && self.count_siblings(key) < limit(IDS_MAX) {
            return (self.insert(key), true);
        }

        let [sibling, of_topic] = fallback_keys(key);
        if has_capacity || self.entries.contains_key(&sibling) {
            return (self.insert(&sibling), false);
        }
        let fallback = self.others.entry(of_topic).or_insert_with(|| Self::new_entry(&mut self.last_id));
        (Arc::clone(fallback), false)
    }

    fn count_siblings(&self, key: &ClientKey) -> usize {
        let first = ClientKey { client: String::new(), ..key.clone() };
        self.entries.range(&first..).take_while(|(other, _)| are_siblings(key, other)).count()
    }

    fn new_entry(last_id: &mut i64) -> SharedEntry {
        *last_id += 1;
        Arc::new(Mutex::new(Entry { id: *last_id, ..Entry::default() }))
    }

    fn insert(&mut self, key: &ClientKey) -> SharedEntry {
        Arc::clone(self.entries.entry(key.clone()).or_insert_with(|| {
            *self.users.entry(key.user.clone()).or_default() += 1;
            Self::new_entry(&mut self.last_id)
        }))
    }

    /// Evicts half of the entries under each limit whose unreserved capacity is used up.
    fn evict_at_limits(&mut self) {
        let keys: Vec<ClientKey> = self.entries.keys().cloned().collect();
        for siblings in keys.chunk_by(are_siblings) {
            if siblings.len() >= unreserved(IDS_MAX) && siblings.iter().any(|key| key.client == OTHER) {
                self.evict_less_active_half(
                    siblings.iter().filter(|key| key.client != OTHER).cloned().collect(),
                );
            }
        }

        let mut full_users = self.users.clone();
        full_users.retain(|user, count| user.as_str() != ANONYMOUS && *count >= unreserved(USER_ENTRIES_MAX));
        for user in full_users.into_keys() {
            self.evict_less_active_half(
                self.entries.keys().filter(|key| key.user == user).cloned().collect(),
            );
        }

        if self.entries.len() >= unreserved(ENTRIES_MAX) {
            self.evict_less_active_half(self.entries.keys().cloned().collect());
        }
    }

    /// Removes the half of `keys` with the least recent traffic. Entries without a topic count no bytes, so they are ranked
    /// separately. Throttled entries are removed last.
    fn evict_less_active_half(&mut self, keys: Vec<ClientKey>) {
        let now = Instant::now();
        let (of_clients, of_topics): (Vec<ClientKey>, Vec<ClientKey>) =
            keys.into_iter().partition(|key| key.topic.is_empty());
        for mut keys in [of_clients, of_topics] {
            keys.sort_by_cached_key(|key| {
                let entry = self.entries[key].lock();
                (entry.is_throttled(now), entry.weight, entry.last_used_ms)
            });
            keys[..keys.len() / 2].iter().for_each(|key| self.remove(key));
        }
    }

    /// Removes an entry and adds its counters to an `other` entry, so that the sum of all entries does not change.
    fn remove(&mut self, key: &ClientKey) {
        let Some(entry) = self.entries.remove(key) else { return };
        if let Some(count) = self.users.remove(&key.user).filter(|count| *count > 1) {
            self.users.insert(key.user.clone(), count - 1);
        }
        let removed = std::mem::replace(&mut *entry.lock(), Entry { is_removed: true, ..Entry::default() });

        let [sibling, of_topic] = fallback_keys(key);
        let mut fallback = match self.entries.get(&sibling) {
            Some(fallback) => fallback.lock(),
            None => self.others.entry(of_topic).or_insert_with(|| Self::new_entry(&mut self.last_id)).lock(),
        };
        fallback.counters = fallback.counters.plus(&removed.counters_at(Instant::now()));
        fallback.exported = fallback.exported.plus(&removed.exported);
        fallback.swept = [0, 1].map(|at| fallback.swept[at].plus(&removed.swept[at]));
        fallback.weight += removed.weight;
        fallback.is_used |= removed.is_used;
        fallback.last_used_ms = fallback.last_used_ms.max(removed.last_used_ms);
    }

    /// Removes idle entries and the entries of deleted topics, and evicts entries where a limit is reached.
    pub(super) fn sweep(&mut self, now_ms: i64, topic_exists: impl Fn(&str) -> bool) {
        let is_current = |key: &ClientKey| key.topic.is_empty() || topic_exists(&key.topic);
        let (mut ended, now) = (Vec::new(), Instant::now());
        self.swept_at = [self.swept_at[1], now];
        for (key, entry) in self.iter() {
            let mut entry = entry.lock();
            entry.weight /= 2;
            entry.folded_ids.iter_mut().for_each(|(_, weight)| *weight /= 2);
            entry.swept = [entry.swept[1], entry.counters_at(now)];
            if now_ms - entry.last_used_ms(now_ms) > IDLE_MAX_MS || !is_current(key) {
                ended.push(key.clone());
            }
        }

        ended.iter().for_each(|key| self.remove(key));
        self.others.retain(|key, entry| {
            entry.lock().is_removed = !is_current(key);
            is_current(key)
        });
        self.evict_at_limits();
    }

    /// The time that [`ClientEntry::recent`] covers.
    pub(super) fn recent_ms(&self) -> i32 {
        i32::try_from(self.swept_at[0].elapsed().as_millis()).unwrap_or(i32::MAX).max(1)
    }

    /// The entries of `user`, or all entries if `user` is `None`.
    pub(super) fn describe(&self, user: Option<&str>, now_ms: i64) -> Vec<ClientEntry> {
        let now = Instant::now();
        let others = self.others.iter().filter(|_| user.is_none());
        let visible = self.entries.iter().filter(|(key, _)| user.is_none_or(|user| key.user == user));
        let describe = |(key, entry): (&ClientKey, &SharedEntry)| {
            let mut entry = entry.lock();
            ClientEntry {
                id: entry.id,
                key: key.clone(),
                counters: entry.counters_at(now).to_vec(),
                last_used_ms: entry.last_used_ms(now_ms),
                recent: entry.counters_at(now).since(&entry.swept[0]).to_vec(),
                folded_ids: entry.folded_ids.iter().map(|(hash, _)| *hash).collect(),
                largest_id: entry.largest.1.clone(),
                largest_weight: entry.folded_ids.get(entry.largest.0).map_or(0, |(_, weight)| *weight),
            }
        };
        visible.chain(others).map(describe).collect()
    }
}
