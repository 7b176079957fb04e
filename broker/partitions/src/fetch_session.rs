//! Incremental fetch sessions (KIP-227). A session stores the partitions that a client fetches, so that requests and
//! responses contain only changes.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::controller::TOPIC_NAME_LENGTH_MAX;
use millrace_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use millrace_protocol::{ErrorCode, Uuid};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::changed_partitions::{ChangedPartitions, SessionEntry};

/// Maximum number of partitions in all sessions together. Further fetches are served without a session.
const PARTITIONS_MAX: usize = 1_000_000;
/// Up to this number of partitions, duplicates are found without a map.
const FEW_PARTITIONS: usize = 64;
/// The epoch of a request that closes its session, if it has one, and does not create another.
const FINAL_EPOCH: i32 = -1;
/// The epoch of a request for a new session.
const INITIAL_EPOCH: i32 = 0;

/// Identifies a topic by name (before Fetch version 13) or by id. The other field is empty.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct TopicKey {
    pub(crate) name: Arc<str>,
    pub(crate) id: Uuid,
}

/// A partition in a session, with the state that was last sent to the client.
#[derive(Debug, Clone)]
pub(crate) struct SessionPartition {
    pub(crate) topic: TopicKey,
    pub(crate) request: FetchPartition,
    /// -1 if the client has not received it yet.
    sent_high_watermark: i64,
    sent_log_start_offset: i64,
    sent_error: bool,
    /// `None` for clients.
    pub(crate) entry: Option<Arc<SessionEntry>>,
}

impl SessionPartition {
    fn new(topic: &TopicKey, request: FetchPartition) -> Self {
        Self {
            topic: topic.clone(),
            request,
            sent_high_watermark: -1,
            sent_log_start_offset: -1,
            sent_error: false,
            entry: None,
        }
    }

    /// The next response must contain the partition again, if it belongs to a follower.
    pub(crate) fn keep_change(&self) {
        if let Some(entry) = &self.entry {
            entry.add_change(false);
        }
    }

    /// Records the state that a response is about to send. Returns whether an incremental response must contain the
    /// partition (`CachedPartition.maybeUpdateResponseData`).
    pub(crate) fn update(&mut self, data: &PartitionData, has_records: bool) -> bool {
        let is_error = data.error_code.is_err();
        let is_changed = has_records
            || is_error
            || data.preferred_read_replica >= 0
            || self.sent_error
            || self.sent_high_watermark != data.high_watermark
            || self.sent_log_start_offset != data.log_start_offset;
        self.sent_error = is_error;
        self.sent_high_watermark = data.high_watermark;
        self.sent_log_start_offset = data.log_start_offset;
        is_changed
    }
}

/// The session of one client.
#[derive(Debug, Default)]
pub(crate) struct Session {
    pub(crate) id: i32,
    epoch: i32,
    uses_topic_ids: bool,
    /// Of the follower's last request.
    broker_epoch: i64,
    pub(crate) partitions: Vec<SessionPartition>,
    /// Positions in `partitions`.
    index: HashMap<(TopicKey, i32), usize>,
    /// Position of the partition that the next response starts with, so that the first partitions cannot starve the
    /// others.
    start: usize,
    /// The partitions that the next response must contain, if the session belongs to a follower. `None` for clients, whose
    /// sessions are small.
    changed: Option<Arc<ChangedPartitions>>,
}

/// The partitions of a request, and how to respond (Kafka's `FetchContext`).
#[derive(Debug)]
pub(crate) enum FetchContext {
    /// Respond with all partitions. There is no session.
    Sessionless(Vec<SessionPartition>),
    /// Respond with all partitions of a new session.
    Full(Arc<Mutex<Session>>),
    /// Respond with the partitions that have changed.
    Incremental(Arc<Mutex<Session>>),
}

/// All sessions, at most `max.incremental.fetch.session.cache.slots`.
#[derive(Debug)]
pub struct FetchSessions {
    slots_max: usize,
    partitions_max: usize,
    eviction_age: Duration,
    cache: Mutex<Cache>,
}

#[derive(Debug, Default)]
struct Cache {
    sessions: HashMap<i32, Slot>,
    partitions: usize,
}

#[derive(Debug)]
struct Slot {
    session: Arc<Mutex<Session>>,
    /// The client that has created it. `None` without an authorizer.
    owner: Option<Arc<str>>,
    /// The broker that has created it. `None` for clients.
    follower_id: Option<i32>,
    partitions: usize,
    last_used: Instant,
}

impl Session {
    fn with(partitions: Vec<SessionPartition>, is_follower: bool) -> Self {
        let mut session = Self {
            partitions: Vec::with_capacity(partitions.len()),
            index: HashMap::with_capacity(partitions.len()),
            changed: is_follower.then(Arc::default),
            ..Self::default()
        };
        partitions.into_iter().for_each(|partition| session.upsert(&partition.topic, partition.request));
        session
    }

    fn upsert(&mut self, topic: &TopicKey, request: FetchPartition) {
        let index = request.partition;
        let key = (topic.clone(), index);
        let position = match self.index.get(&key) {
            Some(position) => {
                self.partitions[*position].request = request;
                *position
            }
            None => {
                self.index.insert(key, self.partitions.len());
                self.partitions.push(SessionPartition::new(topic, request));
                self.partitions.len() - 1
            }
        };
        if let Some(changed) = &self.changed {
            let new = || SessionEntry::new(topic.clone(), index, changed);
            self.partitions[position].entry.get_or_insert_with(new).add_position();
        }
    }

    /// The changes of a follower's partitions.
    pub(crate) fn changes(&self) -> Option<&Arc<ChangedPartitions>> {
        self.changed.as_ref()
    }

    /// Removes the changed partitions of a follower from the list. Returns their positions, and whether the follower has sent
    /// a new position in the log.
    pub(crate) fn take_changed(&mut self) -> Vec<(usize, bool)> {
        let changed = self.changed.as_ref().map(|changed| changed.take()).unwrap_or_default();
        let known = changed.into_iter().filter_map(|entry| {
            // The follower may have removed the partition from the session.
            let position = *self.index.get(&(entry.topic.clone(), entry.index))?;
            Some((position, self.partitions[position].entry.as_ref()?.take_position()))
        });
        known.collect()
    }

    fn forget(&mut self, topic: &TopicKey, partition: i32) {
        let Some(position) = self.index.remove(&(topic.clone(), partition)) else { return };
        self.partitions.swap_remove(position);
        if let Some(moved) = self.partitions.get(position) {
            self.index.insert((moved.topic.clone(), moved.request.partition), position);
        }
    }

    /// Whether this session has one of the first partitions of `other`.
    fn overlaps(&self, other: &Self) -> bool {
        let mut first = other.partitions.iter().take(FEW_PARTITIONS);
        first.any(|it| self.index.contains_key(&(it.topic.clone(), it.request.partition)))
    }

    /// The order in which the next response reads the partitions.
    pub(crate) fn order(&self) -> impl Iterator<Item = usize> + use<> {
        let (count, start) = (self.partitions.len(), self.start);
        (0..count).map(move |step| (start + step) % count)
    }

    /// The partition at `position`. `None` if another request has moved or removed the expected partition.
    pub(crate) fn get_at(
        &mut self,
        position: usize,
        topic: &TopicKey,
        partition: i32,
    ) -> Option<&mut SessionPartition> {
        let found = self.partitions.get_mut(position)?;
        (found.topic == *topic && found.request.partition == partition).then_some(found)
    }

    /// Makes the next response start with `position`. Only the first batch of a response can exceed the limits.
    pub(crate) fn start_at(&mut self, position: usize) {
        self.start = position;
    }
}

impl FetchSessions {
    /// Keeps `slots_max` sessions. One that is unused for `eviction_age` can be replaced.
    pub fn new(slots_max: usize, eviction_age: Duration) -> Self {
        Self { slots_max, partitions_max: PARTITIONS_MAX, eviction_age, cache: Mutex::default() }
    }

    /// Number of sessions.
    pub fn count(&self) -> usize {
        self.cache.lock().sessions.len()
    }

    /// Finds or creates the session of a request (`FetchManager.newContext`).
    pub(crate) fn context(
        &self,
        request: &FetchRequest,
        uses_topic_ids: bool,
        follower_id: Option<i32>,
        owner: Option<&Arc<str>>,
    ) -> Result<FetchContext, ErrorCode> {
        let key = |topic: &str, id: &Uuid| {
            if uses_topic_ids {
                TopicKey { name: Arc::default(), id: *id }
            } else {
                TopicKey { name: topic.into(), id: Uuid::ZERO }
            }
        };
        if request.session_epoch == FINAL_EPOCH || request.session_epoch == INITIAL_EPOCH {
            if request.session_id != 0 {
                self.close(request.session_id, owner);
            }
            return Ok(self.create(request, uses_topic_ids, follower_id, owner, &key));
        }
        self.resume(request, uses_topic_ids, owner, &key)
    }

    fn create(
        &self,
        request: &FetchRequest,
        uses_topic_ids: bool,
        follower_id: Option<i32>,
        owner: Option<&Arc<str>>,
        key: &impl Fn(&str, &Uuid) -> TopicKey,
    ) -> FetchContext {
        let is_follower = follower_id.is_some();
        let partitions = request.topics.iter().flat_map(|topic| {
            let key = key(&topic.topic, &topic.topic_id);
            topic.partitions.iter().map(move |partition| SessionPartition::new(&key, partition.clone()))
        });
        let partitions: Vec<_> = partitions.collect();
        let needs_session = request.session_epoch != FINAL_EPOCH
            && !partitions.is_empty()
            && !request.topics.iter().any(has_long_name);
        if needs_session {
            let mut cache = self.cache.lock();
            if cache.make_space(partitions.len(), self, is_follower) {
                let broker_epoch = request.replica_state.replica_epoch;
                let session = Session {
                    epoch: 1,
                    uses_topic_ids,
                    broker_epoch,
                    ..Session::with(partitions, is_follower)
                };
                return FetchContext::Full(cache.insert(session, follower_id, owner));
            }
        }
        if is_follower {
            // The session ends with the response, which tells the follower that there is none (id 0).
            return FetchContext::Full(Arc::new(Mutex::new(Session::with(partitions, true))));
        }
        FetchContext::Sessionless(without_duplicates(partitions))
    }

    fn resume(
        &self,
        request: &FetchRequest,
        uses_topic_ids: bool,
        owner: Option<&Arc<str>>,
        key: &impl Fn(&str, &Uuid) -> TopicKey,
    ) -> Result<FetchContext, ErrorCode> {
        let session = {
            let mut cache = self.cache.lock();
            let slot = cache.owned(request.session_id, owner).ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
            slot.last_used = Instant::now();
            Arc::clone(&slot.session)
        };
        let partitions = {
            let mut locked = session.lock();
            if locked.uses_topic_ids != uses_topic_ids {
                return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
            }
            if locked.epoch != request.session_epoch {
                return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
            }
            locked.epoch = locked.epoch.checked_add(1).unwrap_or(1);
            for topic in &request.topics {
                let key = key(&topic.topic, &topic.topic_id);
                topic.partitions.iter().for_each(|partition| locked.upsert(&key, partition.clone()));
            }
            for topic in &request.forgotten_topics_data {
                let key = key(&topic.topic, &topic.topic_id);
                topic.partitions.iter().for_each(|partition| locked.forget(&key, *partition));
            }
            // A follower joins an ISR only with its current epoch. Kafka's can fetch before they have one.
            let broker_epoch = request.replica_state.replica_epoch;
            if std::mem::replace(&mut locked.broker_epoch, broker_epoch) != broker_epoch {
                locked.partitions.iter().flat_map(|it| &it.entry).for_each(SessionEntry::add_position);
            }
            locked.partitions.len()
        };
        let has_long_names = request.topics.iter().any(has_long_name);
        let mut cache = self.cache.lock();
        cache.resize(request.session_id, partitions);
        if cache.partitions > self.partitions_max || has_long_names {
            // The client then asks for a new session.
            cache.remove(request.session_id);
            return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        }
        if request.session_epoch == 1 {
            cache.remove_superseded(request.session_id, 0);
        }
        Ok(FetchContext::Incremental(session))
    }

    fn close(&self, id: i32, owner: Option<&Arc<str>>) {
        let mut cache = self.cache.lock();
        if cache.owned(id, owner).is_some() {
            cache.remove(id);
        }
    }
}

/// Removes duplicate partitions: the last entry replaces the first one in place (`FetchRequest.fetchData`).
fn without_duplicates(partitions: Vec<SessionPartition>) -> Vec<SessionPartition> {
    let is_duplicate = |(position, later): (usize, &SessionPartition)| {
        let mut before = partitions[..position].iter();
        before.any(|first| first.request.partition == later.request.partition && first.topic == later.topic)
    };
    if partitions.len() <= FEW_PARTITIONS && !partitions.iter().enumerate().any(is_duplicate) {
        return partitions;
    }
    Session::with(partitions, false).partitions
}

/// Whether the name is too long for a topic. Sessions with such names could use a lot of memory.
fn has_long_name(topic: &FetchTopic) -> bool {
    topic.topic.len() > TOPIC_NAME_LENGTH_MAX
}

impl Cache {
    fn owned(&mut self, id: i32, owner: Option<&Arc<str>>) -> Option<&mut Slot> {
        self.sessions.get_mut(&id).filter(|slot| slot.owner.as_ref() == owner)
    }

    /// Removes the least recently used sessions until there is space for one with `partitions`. Returns false if they were
    /// used too recently, or if the new session alone exceeds the limit. For a follower, their age does not matter, because
    /// a Fetch without a session is expensive.
    fn make_space(&mut self, partitions: usize, limits: &FetchSessions, is_follower: bool) -> bool {
        if partitions > limits.partitions_max {
            return false;
        }
        while self.sessions.len() >= limits.slots_max || self.partitions + partitions > limits.partitions_max
        {
            let oldest = self.sessions.iter().min_by_key(|(_, slot)| slot.last_used);
            let may_remove = |slot: &Slot| is_follower || slot.last_used.elapsed() >= limits.eviction_age;
            let Some((&id, _)) = oldest.filter(|(_, slot)| may_remove(slot)) else {
                return false;
            };
            self.remove(id);
        }
        true
    }

    /// Removes the other sessions in which the follower of session `id` fetches the same partitions, except for the `spared` most
    /// recently used ones. A follower cannot close a session if it has restarted, or has abandoned the first Fetch. Sessions
    /// with other partitions belong to its other fetchers (`num.replica.fetchers`).
    fn remove_superseded(&mut self, id: i32, spared: usize) {
        let Some(slot) = self.sessions.get(&id).filter(|slot| slot.follower_id.is_some()) else { return };
        // A session is locked while its logs are read, which must not block the cache.
        let Some(session) = slot.session.try_lock() else { return };
        let superseded = self.sessions.iter().filter(|(other_id, other)| {
            **other_id != id
                && (other.follower_id, &other.owner) == (slot.follower_id, &slot.owner)
                && other.session.try_lock().is_some_and(|other| session.overlaps(&other))
        });
        let mut superseded: Vec<_> = superseded.map(|(id, other)| (other.last_used, *id)).collect();
        drop(session);
        superseded.sort_unstable();
        superseded.into_iter().rev().skip(spared).for_each(|(_, id)| self.remove(id));
    }

    fn insert(
        &mut self,
        mut session: Session,
        follower_id: Option<i32>,
        owner: Option<&Arc<str>>,
    ) -> Arc<Mutex<Session>> {
        // Random, so that a client with an outdated id does not use another client's session by accident.
        let id = std::iter::repeat_with(|| fastrand::i32(1..))
            .find(|id| !self.sessions.contains_key(id))
            .unwrap_or(1);
        session.id = id;
        let partitions = session.partitions.len();
        let session = Arc::new(Mutex::new(session));
        self.sessions.insert(
            id,
            Slot {
                session: Arc::clone(&session),
                owner: owner.cloned(),
                follower_id,
                partitions,
                last_used: Instant::now(),
            },
        );
        self.partitions += partitions;
        // This Fetch may be a late one of a closed connection. Then the follower still uses the previous session.
        self.remove_superseded(id, 1);
        session
    }

    fn resize(&mut self, id: i32, partitions: usize) {
        if let Some(slot) = self.sessions.get_mut(&id) {
            self.partitions = self.partitions + partitions - slot.partitions;
            slot.partitions = partitions;
        }
    }

    fn remove(&mut self, id: i32) {
        if let Some(slot) = self.sessions.remove(&id) {
            self.partitions -= slot.partitions;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(session_id: i32, session_epoch: i32, partitions: &[i32]) -> FetchRequest {
        let partitions = partitions
            .iter()
            .map(|&partition| FetchPartition { partition, ..FetchPartition::default() })
            .collect();
        let topics = vec![FetchTopic { topic: "logs".into(), partitions, ..FetchTopic::default() }];
        FetchRequest { session_id, session_epoch, topics, ..FetchRequest::default() }
    }

    fn open(sessions: &FetchSessions, request: &FetchRequest) -> Result<FetchContext, ErrorCode> {
        sessions.context(request, false, None, None)
    }

    fn id_of(context: &FetchContext) -> i32 {
        match context {
            FetchContext::Full(session) | FetchContext::Incremental(session) => session.lock().id,
            FetchContext::Sessionless(_) => 0,
        }
    }

    /// A request of another connection removes a partition while a response about it is created.
    #[test]
    fn a_partition_that_has_moved_is_not_found_at_its_old_position() {
        let mut session = Session::default();
        let keys: Vec<_> = ["first", "second", "third"]
            .map(|name| TopicKey { name: name.into(), id: Uuid::ZERO })
            .into_iter()
            .collect();
        for key in &keys {
            session.upsert(key, FetchPartition { partition: 4, ..FetchPartition::default() });
        }
        assert!(session.get_at(0, &keys[0], 4).is_some());
        session.forget(&keys[0], 4);
        assert!(session.get_at(0, &keys[0], 4).is_none(), "forgotten");
        assert!(session.get_at(0, &keys[2], 4).is_some(), "moved here");
        assert!(session.get_at(0, &keys[2], 5).is_none(), "another partition");
        assert!(session.get_at(2, &keys[2], 4).is_none(), "moved away");
    }

    #[test]
    fn a_session_keeps_partitions_and_increments_its_epoch() {
        let sessions = FetchSessions::new(10, Duration::ZERO);
        let id = id_of(&open(&sessions, &request(0, 0, &[0, 1])).unwrap());
        assert!(id > 0);
        let mut next = request(id, 1, &[2]);
        next.forgotten_topics_data = vec![millrace_protocol::messages::fetch::ForgottenTopic {
            topic: "logs".into(),
            partitions: vec![0],
            ..Default::default()
        }];
        let FetchContext::Incremental(session) = open(&sessions, &next).unwrap() else {
            panic!("incremental")
        };
        let mut partitions: Vec<_> =
            session.lock().partitions.iter().map(|partition| partition.request.partition).collect();
        partitions.sort_unstable();
        assert_eq!(partitions, [1, 2]);
        assert_eq!(
            open(&sessions, &request(id, 1, &[])).unwrap_err(),
            ErrorCode::INVALID_FETCH_SESSION_EPOCH
        );
        assert_eq!(
            open(&sessions, &request(id + 1, 1, &[])).unwrap_err(),
            ErrorCode::FETCH_SESSION_ID_NOT_FOUND
        );
    }

    #[test]
    fn the_number_of_sessions_is_limited() {
        let sessions = FetchSessions::new(3, Duration::ZERO);
        for _ in 0..100 {
            assert!(id_of(&open(&sessions, &request(0, 0, &[0])).unwrap()) > 0);
        }
        assert_eq!(sessions.count(), 3);
        let long_lived = FetchSessions::new(1, Duration::from_secs(120));
        assert!(id_of(&open(&long_lived, &request(0, 0, &[0])).unwrap()) > 0);
        assert_eq!(
            id_of(&open(&long_lived, &request(0, 0, &[0])).unwrap()),
            0,
            "the first session is too new to be removed"
        );
    }

    /// A follower abandons its Fetch whenever the leader gets another partition, and never learns the id of that session.
    #[test]
    fn a_follower_leaves_no_abandoned_sessions() {
        let sessions = FetchSessions::new(1000, Duration::from_secs(120));
        let open = |follower_id, request: FetchRequest| {
            id_of(&sessions.context(&request, false, follower_id, None).unwrap())
        };
        let others = [(None, 0), (None, 0), (None, 0), (Some(3), 0), (Some(2), 1000)]
            .map(|(follower_id, index)| (follower_id, open(follower_id, request(0, 0, &[index]))));
        let mut latest = 0;
        for count in 1..=100 {
            latest = open(Some(2), request(0, 0, &Vec::from_iter(0..count)));
            assert!(sessions.count() <= others.len() + 2, "{} sessions", sessions.count());
        }
        assert_eq!(open(Some(2), request(latest, 1, &[])), latest);
        assert_eq!((sessions.count(), sessions.cache.lock().partitions), (6, 105));
        for (follower_id, id) in others {
            assert_eq!(
                open(follower_id, request(id, 1, &[])),
                id,
                "a client, follower or fetcher of its own"
            );
        }
    }

    #[test]
    fn the_number_of_partitions_in_sessions_is_limited() {
        let sessions =
            FetchSessions { partitions_max: 10, ..FetchSessions::new(10, Duration::from_secs(120)) };
        let large = id_of(&open(&sessions, &request(0, 0, &[0, 1])).unwrap());
        let small = id_of(&open(&sessions, &request(0, 0, &[0])).unwrap());
        let partitions: Vec<_> = (0..9).collect();
        let grown = open(&sessions, &request(large, 1, &partitions)).unwrap();
        assert_eq!((id_of(&grown), sessions.cache.lock().partitions), (large, 10));
        // Partitions that are already in the session do not count again.
        assert_eq!(id_of(&open(&sessions, &request(large, 2, &partitions)).unwrap()), large);
        let one_more = open(&sessions, &request(large, 3, &[9])).unwrap_err();
        assert_eq!(one_more, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        assert_eq!((sessions.count(), sessions.cache.lock().partitions), (1, 1), "the session was removed");
        let gone = open(&sessions, &request(large, 4, &[])).unwrap_err();
        assert_eq!(gone, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        assert_eq!(
            id_of(&open(&sessions, &request(small, 1, &[1])).unwrap()),
            small,
            "other sessions are not affected"
        );
        assert_eq!(
            id_of(&open(&sessions, &request(0, 0, &partitions)).unwrap()),
            0,
            "served without a session"
        );
    }

    #[test]
    fn unused_sessions_make_space_for_new_partitions() {
        let sessions = FetchSessions { partitions_max: 10, ..FetchSessions::new(10, Duration::ZERO) };
        let unused = id_of(&open(&sessions, &request(0, 0, &[0, 1, 2, 3, 4, 5, 6, 7, 8, 9])).unwrap());
        let new = id_of(&open(&sessions, &request(0, 0, &[0])).unwrap());
        assert!(unused > 0 && new > 0);
        assert_eq!((sessions.count(), sessions.cache.lock().partitions), (1, 1));
    }

    #[test]
    fn a_request_that_exceeds_the_limit_alone_removes_no_session() {
        let sessions = FetchSessions { partitions_max: 10, ..FetchSessions::new(10, Duration::ZERO) };
        let unused = id_of(&open(&sessions, &request(0, 0, &[0])).unwrap());
        let partitions: Vec<_> = (0..11).collect();
        assert_eq!(
            id_of(&open(&sessions, &request(0, 0, &partitions)).unwrap()),
            0,
            "served without a session"
        );
        assert_eq!(id_of(&open(&sessions, &request(unused, 1, &[])).unwrap()), unused);
    }

    #[test]
    fn overlong_topic_names_are_not_stored() {
        let sessions = FetchSessions::new(10, Duration::ZERO);
        let named = |session_id, session_epoch| {
            let mut request = request(session_id, session_epoch, &[0]);
            request.topics[0].topic = "t".repeat(TOPIC_NAME_LENGTH_MAX + 1);
            request
        };
        assert_eq!(id_of(&open(&sessions, &named(0, 0)).unwrap()), 0);
        let id = id_of(&open(&sessions, &request(0, 0, &[0])).unwrap());
        assert_eq!(open(&sessions, &named(id, 1)).unwrap_err(), ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        assert_eq!(sessions.count(), 0);
    }

    #[test]
    fn the_last_entry_of_a_duplicate_partition_counts() {
        let sessions = FetchSessions::new(0, Duration::ZERO);
        for (length, session_epoch) in [(20, -1), (20, 0), (1_000, -1), (1_000, 0)] {
            let partitions: Vec<_> = (0..length / 2).chain(0..length / 2).collect();
            let mut request = request(0, session_epoch, &partitions);
            let named = &mut request.topics[0].partitions;
            (0..).zip(named).for_each(|(at, partition)| partition.fetch_offset = at);
            let FetchContext::Sessionless(partitions) = open(&sessions, &request).unwrap() else {
                panic!("no sessions are allowed")
            };
            let seen: Vec<_> =
                partitions.iter().map(|each| (each.request.partition, each.request.fetch_offset)).collect();
            let expected: Vec<_> = (0..length / 2).map(|at| (at, i64::from(length / 2 + at))).collect();
            assert_eq!(seen, expected);
        }
    }

    #[test]
    fn responses_start_with_different_partitions() {
        let mut session = Session::default();
        let key = TopicKey { name: "logs".into(), id: Uuid::ZERO };
        for partition in 0..3 {
            session.upsert(&key, FetchPartition { partition, ..FetchPartition::default() });
        }
        assert_eq!(session.order().collect::<Vec<_>>(), [0, 1, 2]);
        session.start_at(1);
        assert_eq!(session.order().collect::<Vec<_>>(), [1, 2, 0]);
    }
}
