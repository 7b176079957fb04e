//! Share sessions (Kafka's `ShareSessionCache`). A session has the partitions of one member, and orders its requests by an
//! epoch. When it is closed, or the connection that has opened it, the member's records are released. Stored locks outlast
//! the connection, which also ends when this broker stops.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_client::ShareConsumer;
use millrace_coordinator::share::delivery::MemberNumber;
use millrace_partitions::Failure;
use millrace_protocol::ErrorCode;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::queue::Subscription;
use super::{PartitionKey, Queues};

/// The epoch of the request that opens a session.
pub(crate) const OPENING_EPOCH: i32 = 0;
/// The epoch of the request that closes a session.
pub(crate) const CLOSING_EPOCH: i32 = -1;

/// A session keeps partitions that do not exist, because this broker's metadata may be behind.
const UNKNOWN_PARTITIONS_MAX: usize = 1000;

/// The open sessions by group and member id.
#[derive(Default)]
pub(super) struct Sessions {
    open: BTreeMap<(String, String), Arc<ShareSession>>,
    members: u64,
}

impl Sessions {
    /// The ids and numbers of a group's members.
    pub(super) fn members_of<'a>(&'a self, group: &'a str) -> impl Iterator<Item = (&'a str, MemberNumber)> {
        let sessions = self.open.values().filter(move |session| &*session.group == group);
        sessions.map(|session| (session.member_id.as_str(), session.member))
    }
}

/// The partitions that a member reads from this broker.
pub(crate) struct ShareSession {
    /// The id of the member's group.
    pub(crate) group: Arc<str>,
    member_id: String,
    pub(super) member: MemberNumber,
    /// Cancelled before the member's records are released, so that a waiting fetch acquires no more.
    pub(super) closed: CancellationToken,
    pub(super) state: Mutex<SessionState>,
}

pub(super) struct SessionState {
    next_epoch: i32,
    /// Each fetch starts with another partition. The epoch would not do, because acknowledgements also use it.
    pub(super) fetches: usize,
    /// Whether a partition has failed in the last fetch.
    pub(super) has_failed: bool,
    pub(super) partitions: BTreeMap<PartitionKey, SessionPartition>,
}

pub(super) struct SessionPartition {
    pub(super) subscription: Option<Arc<Subscription>>,
    /// Whether the next response lists the partition even without records: at first, and after an error.
    pub(super) is_due: bool,
}

impl Queues {
    /// Opens a session, which replaces an earlier one of the member. As in Kafka, the member keeps its locks.
    pub(crate) fn open_session(
        self: &Arc<Self>,
        group: &str,
        member_id: &str,
        connection: &CancellationToken,
    ) -> Result<Arc<ShareSession>, ErrorCode> {
        let key = (group.to_owned(), member_id.to_owned());
        let mut sessions = self.sessions.lock();
        let member = if let Some(replaced) = sessions.open.get(&key) {
            replaced.closed.cancel();
            replaced.member
        } else if sessions.open.len() < self.config.load().groups.share.defaults.sessions_max {
            sessions.members += 1;
            ShareConsumer::holder_of_stored_locks(member_id)
                .map_or(MemberNumber(sessions.members), MemberNumber::without_session)
        } else {
            return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        };
        let session = Arc::new(ShareSession {
            group: group.into(),
            member_id: member_id.to_owned(),
            member,
            closed: connection.child_token(),
            state: Mutex::new(SessionState {
                next_epoch: 1,
                fetches: 0,
                has_failed: false,
                partitions: BTreeMap::new(),
            }),
        });
        sessions.open.insert(key, Arc::clone(&session));
        let (queues, watched) = (Arc::clone(self), Arc::clone(&session));
        self.tasks.spawn(async move {
            watched.closed.cancelled().await;
            queues.close_session(&watched);
        });
        Ok(session)
    }

    /// The session of a request that does not open one.
    pub(crate) fn continue_session(
        &self,
        group: &str,
        member_id: &str,
        epoch: i32,
    ) -> Result<Arc<ShareSession>, ErrorCode> {
        let session = self.sessions.lock().open.get(&(group.to_owned(), member_id.to_owned())).cloned();
        let session = session.ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND)?;
        if epoch != CLOSING_EPOCH {
            let mut state = session.state.lock();
            if epoch != state.next_epoch {
                return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH);
            }
            state.next_epoch = epoch.checked_add(1).unwrap_or(1);
        }
        Ok(session)
    }

    /// Adds and then removes partitions.
    pub(crate) fn update_session(
        &self,
        session: &Arc<ShareSession>,
        added: impl Iterator<Item = PartitionKey>,
        forgotten: impl Iterator<Item = PartitionKey>,
    ) -> Result<(), Failure> {
        let mut state = session.state.lock();
        let (partitions, mut has_grown) = (&mut state.partitions, false);
        for key in added {
            partitions.entry(key).or_insert_with(|| {
                has_grown = true;
                SessionPartition { subscription: None, is_due: true }
            });
        }
        forgotten.for_each(|key| drop(partitions.remove(&key)));
        if !has_grown || partitions.len() <= UNKNOWN_PARTITIONS_MAX {
            return Ok(());
        }
        let image = self.metadata.load();
        let is_unknown =
            |key: &&PartitionKey| image.topics.by_id(key.0).and_then(|it| it.partition(key.1)).is_none();
        if partitions.keys().filter(is_unknown).count() <= UNKNOWN_PARTITIONS_MAX {
            return Ok(());
        }
        drop(state);
        self.close_session(session);
        let message =
            format!("The session has more than {UNKNOWN_PARTITIONS_MAX} partitions that do not exist.");
        Err(Failure::new(ErrorCode::INVALID_REQUEST, message))
    }

    /// Forgets a session, and releases the records of its member.
    pub(crate) fn close_session(&self, session: &Arc<ShareSession>) {
        let key = (session.group.to_string(), session.member_id.clone());
        let mut sessions = self.sessions.lock();
        if sessions.open.get(&key).is_some_and(|open| Arc::ptr_eq(open, session)) {
            sessions.open.remove(&key);
            drop(sessions);
            let is_disconnected = session.closed.is_cancelled();
            session.closed.cancel();
            if session.member.has_session() || !is_disconnected {
                self.release(&session.group, session.member);
            }
        }
    }
}
