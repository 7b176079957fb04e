//! What the state machine of the quorum receives and returns. The caller converts requests and responses to Kafka's RPCs.

use millrace_protocol::{ErrorCode, Uuid};

/// A replica of the metadata log: a node and the directory that has its log (KIP-853). A node whose disk was replaced is
/// another replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ReplicaKey {
    /// `node.id`.
    pub id: i32,
    /// Id of the directory, or [`Uuid::ZERO`] in a static list of voters (`controller.quorum.voters`), which names none.
    pub directory_id: Uuid,
}

impl ReplicaKey {
    /// Whether both keys name the same replica. An absent directory id matches all.
    #[must_use]
    pub fn matches(&self, other: &Self) -> bool {
        let same_directory = self.directory_id == other.directory_id
            || self.directory_id.is_zero()
            || other.directory_id.is_zero();
        self.id == other.id && same_directory
    }
}

/// The end of a log or of an epoch, or the position of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OffsetAndEpoch {
    /// The offset after the last record.
    pub offset: i64,
    /// The epoch of the last record, 0 without records.
    pub epoch: i32,
}

/// The state machine's view of the metadata log.
pub trait LogView {
    /// The first offset. Earlier records are only in the snapshot.
    fn start_offset(&self) -> i64;

    /// The offset after the last written record and its epoch. If all records are in the snapshot, its position.
    fn end(&self) -> OffsetAndEpoch;

    /// The largest epoch up to `epoch` in the log, with the snapshot at its start, and where that epoch ends. Without one,
    /// epoch 0 and the start offset.
    fn end_of_epoch(&self, epoch: i32) -> OffsetAndEpoch;

    /// The position of the newest snapshot.
    fn snapshot(&self) -> Option<OffsetAndEpoch>;

    /// The voters that the last written VotersRecord lists, committed or not. Without one, the configured voters.
    fn voters(&self) -> &[ReplicaKey];

    /// The offset of the last written VotersRecord, -1 without one.
    fn voters_offset(&self) -> i64;

    /// The voters before the last written VotersRecord.
    fn previous_voters(&self) -> &[ReplicaKey];

    /// The configured voters. An observer asks them for the leader, too, because its log may be old.
    fn configured_voters(&self) -> &[ReplicaKey];
}

/// The state that a replica keeps on disk (Kafka's file `quorum-state`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QuorumState {
    /// The newest known epoch.
    pub epoch: i32,
    /// The candidate that got this replica's vote in the epoch.
    pub voted: Option<ReplicaKey>,
}

/// A request between replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// A candidate asks for a vote.
    Vote {
        /// The replica that the request is for.
        voter: ReplicaKey,
        /// The epoch of the candidate; for a pre-vote, its current epoch.
        epoch: i32,
        /// The replica that wants to lead.
        candidate: ReplicaKey,
        /// The end of the candidate's log.
        log_end: OffsetAndEpoch,
        /// Whether the candidate only asks if it would get the vote (KIP-996).
        pre_vote: bool,
    },
    /// A new leader announces its epoch.
    BeginQuorumEpoch {
        /// The replica that the request is for.
        voter: ReplicaKey,
        /// The epoch of the leader.
        epoch: i32,
        /// Node id of the leader.
        leader: i32,
    },
    /// A leader resigns.
    EndQuorumEpoch {
        /// The epoch of the leader.
        epoch: i32,
        /// Node id of the leader.
        leader: i32,
        /// The other voters, the most complete log first.
        successors: Vec<ReplicaKey>,
    },
    /// A replica reads the leader's log. This also acknowledges all records below `log_end`.
    Fetch(Fetch),
}

/// See [`Request::Fetch`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetch {
    /// The replica that reads.
    pub replica: ReplicaKey,
    /// The newest epoch that the replica knows.
    pub epoch: i32,
    /// The end of its log, which is where it reads.
    pub log_end: OffsetAndEpoch,
    /// The high watermark that it knows (KIP-1166).
    pub high_watermark: i64,
}

/// The response to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// Whether the request was handled.
    pub error: ErrorCode,
    /// The newest epoch that the responding replica knows.
    pub epoch: i32,
    /// Node id of the leader of that epoch, if known.
    pub leader: Option<i32>,
    /// The part that depends on the API.
    pub content: Content,
}

/// The part of a response that depends on the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// The response to BeginQuorumEpoch or EndQuorumEpoch, or an error.
    Empty,
    /// Whether the vote was granted.
    Vote(bool),
    /// What a Fetch returns.
    Fetched {
        /// The leader's high watermark, which it knows once a record of its own epoch is committed.
        high_watermark: Option<i64>,
        /// What the replica does next.
        result: Fetched,
    },
}

/// The result of a Fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fetched {
    /// There are no new records.
    UpToDate,
    /// The response has records from the requested offset on. The caller of the leader adds them.
    Records,
    /// The logs differ after this position of the leader's log.
    Diverging(OffsetAndEpoch),
    /// The leader's log starts later. The replica reads this snapshot first.
    Snapshot(OffsetAndEpoch),
}

/// An input of the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The time of [`Raft::deadline`](super::Raft::deadline) is reached, or the leader's log has new records.
    Tick,
    /// Another replica sent a request.
    Request {
        /// Returned with [`Action::Respond`], possibly later.
        id: u64,
        /// The request.
        request: Request,
    },
    /// Another replica responded.
    Response {
        /// The request, as it was sent.
        request: Request,
        /// Its response.
        response: Response,
    },
    /// A request got no response.
    Failed {
        /// The request, as it was sent.
        request: Request,
        /// Whether the connection was refused, so that the process is dead.
        refused: bool,
    },
    /// Records of the log are on disk.
    Synced {
        /// The offset after the last of them.
        end_offset: i64,
    },
    /// A part of a snapshot arrived.
    SnapshotProgress,
    /// The replica must not lead: the process stops, or its log failed.
    Resign,
}

/// What the caller does, in this order, before it passes the next event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Write the state to disk and sync it before the next action.
    Store(QuorumState),
    /// Send a request. [`Event::Response`] or [`Event::Failed`] follows.
    Send {
        /// Node id of the receiver.
        to: i32,
        /// The request.
        request: Request,
    },
    /// Respond to a request. If the result is [`Fetched::Records`], add records from the requested offset on.
    Respond {
        /// The id of the request.
        id: u64,
        /// The response.
        response: Response,
    },
    /// Append the records of the response that the event contained, sync them, and pass [`Event::Synced`] next.
    Append,
    /// Delete the records from this offset on, and pass [`Event::Synced`] next.
    Truncate(i64),
    /// Read a snapshot from the leader, continue the log at its position, and pass [`Event::Synced`].
    FetchSnapshot {
        /// Node id of the leader.
        leader: i32,
        /// Position of the snapshot.
        snapshot: OffsetAndEpoch,
    },
    /// Append a LeaderChangeMessage with this epoch. This replica leads from now on.
    Lead {
        /// The new epoch.
        epoch: i32,
        /// Node ids of the replicas that voted for this one.
        granted: Vec<i32>,
    },
    /// Another replica leads, or none. Decisions that are not committed are void if this replica was the leader.
    Follow {
        /// The epoch.
        epoch: i32,
        /// Node id of the leader, if known.
        leader: Option<i32>,
    },
    /// Records below this offset are committed.
    Commit(i64),
    /// The leader's log lacks committed records, because the data of a majority was lost. The replica does not follow it.
    ReportDataLoss {
        /// Where the logs begin to differ.
        offset: i64,
    },
}

/// A change of the voters. There is never more than one that is not committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoterChange {
    /// Adds a replica that has caught up with the leader.
    Add(ReplicaKey),
    /// Removes a voter. The leader can remove itself.
    Remove(ReplicaKey),
    /// Changes the addresses of a voter, which this state machine does not know.
    Update(ReplicaKey),
}

/// Why the voters are not changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum VoterChangeError {
    /// This replica does not lead, or no record of its epoch is committed.
    #[error("this node is not the active controller")]
    NotLeader,
    /// Only one change can be in progress.
    #[error("the last change of the voters is not committed")]
    InProgress,
    /// The new voter would delay commits.
    #[error("controller {0} does not have all metadata yet")]
    NotCaughtUp(i32),
    /// The voter is in a static list, which does not contain its directory id, and does not run.
    #[error("the directory id of controller {0} is not known until it runs")]
    UnknownDirectory(i32),
    /// The change could not be committed.
    #[error("a majority of the voters would not be running")]
    NoMajority,
    /// There is a voter with this node id.
    #[error("controller {0} is a voter")]
    Duplicate(i32),
    /// No voter has this node id and directory id.
    #[error("controller {0} with this directory id is not a voter")]
    NotFound(i32),
    /// The voter fetches, and so does another directory with its node id, which would replace it.
    #[error("controller {0} is still running, and a second process has the same node id: stop one of them")]
    StillRunning(i32),
}

impl VoterChangeError {
    /// The error code of AddRaftVoter, RemoveRaftVoter and UpdateRaftVoter.
    #[must_use]
    pub fn code(self) -> ErrorCode {
        match self {
            Self::NotLeader => ErrorCode::NOT_LEADER_OR_FOLLOWER,
            Self::InProgress
            | Self::NotCaughtUp(_)
            | Self::UnknownDirectory(_)
            | Self::NoMajority
            | Self::StillRunning(_) => ErrorCode::REQUEST_TIMED_OUT,
            Self::Duplicate(_) => ErrorCode::DUPLICATE_VOTER,
            Self::NotFound(_) => ErrorCode::VOTER_NOT_FOUND,
        }
    }
}
