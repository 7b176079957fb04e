//! The result of a call: records to append, replies to send afterwards, and events for the log.

use std::fmt;
use std::sync::Arc;

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::alter_share_group_offsets::AlterShareGroupOffsetsResponse;
use millrace_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatResponse;
use millrace_protocol::messages::delete_groups::DeletableGroupResult;
use millrace_protocol::messages::delete_share_group_offsets::DeleteShareGroupOffsetsResponse;
use millrace_protocol::messages::heartbeat::HeartbeatResponse;
use millrace_protocol::messages::join_group::JoinGroupResponse;
use millrace_protocol::messages::leave_group::LeaveGroupResponse;
use millrace_protocol::messages::offset_commit::OffsetCommitResponse;
use millrace_protocol::messages::offset_delete::OffsetDeleteResponse;
use millrace_protocol::messages::share_group_heartbeat::ShareGroupHeartbeatResponse;
use millrace_protocol::messages::sync_group::SyncGroupResponse;

use crate::record::GroupRecord;
use crate::share::members::ShareCommand;

/// The maximum length of the reasons that Kafka's clients send.
const PRINTABLE_CHARS_MAX: usize = 255;

/// Identifies a pending request. The caller chooses a unique token for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Token(pub u64);

/// The response to a request.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    /// To JoinGroup.
    Join(JoinGroupResponse),
    /// To SyncGroup.
    Sync(SyncGroupResponse),
    /// To Heartbeat.
    Heartbeat(HeartbeatResponse),
    /// To ConsumerGroupHeartbeat.
    ConsumerHeartbeat(ConsumerGroupHeartbeatResponse),
    /// To LeaveGroup.
    Leave(LeaveGroupResponse),
    /// To OffsetCommit.
    Commit(OffsetCommitResponse),
    /// To OffsetDelete.
    DeleteOffsets(OffsetDeleteResponse),
    /// To DeleteGroups, for the groups of one shard.
    DeleteGroups(Vec<DeletableGroupResult>),
    /// To ShareGroupHeartbeat.
    ShareHeartbeat(ShareGroupHeartbeatResponse),
    /// To AlterShareGroupOffsets.
    AlterShareOffsets(AlterShareGroupOffsetsResponse),
    /// To DeleteShareGroupOffsets.
    DeleteShareOffsets(DeleteShareGroupOffsetsResponse),
    /// To the result of a [`ShareCommand`].
    Executed,
}

impl Reply {
    pub(crate) fn join_error(error_code: ErrorCode, member_id: &str) -> Self {
        let member_id = member_id.to_owned();
        Self::Join(JoinGroupResponse { error_code, member_id, ..JoinGroupResponse::default() })
    }

    pub(crate) fn sync_error(error_code: ErrorCode) -> Self {
        Self::Sync(SyncGroupResponse { error_code, ..SyncGroupResponse::default() })
    }

    pub(crate) fn heartbeat(error_code: ErrorCode) -> Self {
        Self::Heartbeat(HeartbeatResponse { error_code, ..HeartbeatResponse::default() })
    }

    /// Turns the reply into an error, because its records could not be appended.
    pub fn set_error(&mut self, code: ErrorCode) {
        match self {
            Self::Join(response) => {
                let member_id = std::mem::take(&mut response.member_id);
                *response = JoinGroupResponse { error_code: code, member_id, ..JoinGroupResponse::default() };
            }
            Self::Sync(response) => {
                *response = SyncGroupResponse { error_code: code, ..SyncGroupResponse::default() };
            }
            Self::Heartbeat(response) => response.error_code = code,
            Self::ConsumerHeartbeat(response) => {
                *response = ConsumerGroupHeartbeatResponse { error_code: code, ..Default::default() };
            }
            Self::Leave(response) => {
                *response = LeaveGroupResponse { error_code: code, ..LeaveGroupResponse::default() };
            }
            Self::Commit(response) => {
                let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
                partitions.for_each(|partition| partition.error_code = code);
            }
            Self::DeleteOffsets(response) => {
                *response = OffsetDeleteResponse { error_code: code, ..OffsetDeleteResponse::default() };
            }
            Self::DeleteGroups(results) => results.iter_mut().for_each(|result| result.error_code = code),
            Self::ShareHeartbeat(_) | Self::AlterShareOffsets(_) | Self::DeleteShareOffsets(_) => {
                self.set_share_error(code, None);
            }
            Self::Executed => {}
        }
    }

    pub(crate) fn set_share_error(&mut self, error_code: ErrorCode, error_message: Option<String>) {
        match self {
            Self::ShareHeartbeat(response) => {
                *response = ShareGroupHeartbeatResponse { error_code, error_message, ..Default::default() };
            }
            Self::AlterShareOffsets(response) => {
                *response =
                    AlterShareGroupOffsetsResponse { error_code, error_message, ..Default::default() };
            }
            Self::DeleteShareOffsets(response) => {
                *response =
                    DeleteShareGroupOffsetsResponse { error_code, error_message, ..Default::default() };
            }
            _ => {}
        }
    }
}

/// The error for clients when appending records failed with `code` (Kafka's
/// `CoordinatorOperationExceptionHelper`).
#[must_use]
pub fn append_error(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        | ErrorCode::NOT_ENOUGH_REPLICAS
        | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
        | ErrorCode::REQUEST_TIMED_OUT => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::KAFKA_STORAGE_ERROR => ErrorCode::NOT_COORDINATOR,
        ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE | ErrorCode::INVALID_FETCH_SIZE => {
            ErrorCode::UNKNOWN_SERVER_ERROR
        }
        other => other,
    }
}

/// An event for the broker's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupEvent {
    /// A rebalance has started.
    Rebalancing {
        /// The group.
        group: Arc<str>,
        /// What started it.
        reason: String,
    },
    /// All members have joined a new generation, or a consumer or share group has a new target assignment.
    Joined {
        /// The group.
        group: Arc<str>,
        /// The new generation.
        generation: i32,
        /// The number of members; 0 if the group is empty now.
        members: usize,
    },
    /// A member was removed after a timeout.
    MemberLost {
        /// The group.
        group: Arc<str>,
        /// The member.
        member: Arc<str>,
        /// The timeout.
        reason: &'static str,
    },
    /// A group with members has changed its protocol.
    Converted {
        /// The group.
        group: Arc<str>,
        /// `classic` or `consumer`.
        protocol: &'static str,
    },
    /// A command of a share group has failed.
    StateFailed {
        /// The group.
        group: Arc<str>,
        /// One of the errors.
        code: ErrorCode,
    },
    /// The group's metadata is larger than the maximum record size.
    TooLarge {
        /// The group.
        group: Arc<str>,
    },
}

impl fmt::Display for GroupEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rebalancing { group, reason } => {
                write!(f, "group {} is rebalancing: {reason}", printable(group))
            }
            Self::Joined { group, generation, members: 0 } => {
                write!(f, "group {} is empty in generation {generation}", printable(group))
            }
            Self::Joined { group, generation, members } => {
                write!(f, "group {} has {members} members in generation {generation}", printable(group))
            }
            Self::MemberLost { group, member, reason } => {
                write!(f, "group {} removed member {}: {reason}", printable(group), printable(member))
            }
            Self::Converted { group, protocol } => {
                write!(f, "group {} has changed to the {protocol} protocol", printable(group))
            }
            Self::StateFailed { group, code } => {
                write!(
                    f,
                    "cannot change the state of share group {} in __share_group_state: {code}",
                    printable(group)
                )
            }
            Self::TooLarge { group } => {
                write!(
                    f,
                    "the metadata of group {} does not fit into one record; raise max.message.bytes of \
                     __consumer_offsets",
                    printable(group)
                )
            }
        }
    }
}

/// A client's text for the log: limited in length and without control characters.
pub(crate) fn printable(text: &str) -> String {
    text.chars().take(PRINTABLE_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// The result of a call. The caller appends the records, replays them, and then sends the replies.
#[derive(Debug, Default, PartialEq)]
pub struct Outcome {
    /// To be appended in one batch.
    pub records: Vec<GroupRecord>,
    /// To be sent after the records are committed.
    pub replies: Vec<(Token, Reply)>,
    /// To be executed after the records are committed.
    pub commands: Vec<ShareCommand>,
    /// For the log of the broker.
    pub events: Vec<GroupEvent>,
}

impl Outcome {
    /// Whether the records change a consumer or share group, and must therefore be in one batch. Those that only delete may be
    /// split.
    #[must_use]
    pub fn changes_consumer_group(&self) -> bool {
        let has_value = |record: &GroupRecord| match record {
            GroupRecord::Consumer(record) => !record.is_tombstone(),
            GroupRecord::Share(record) => !record.is_tombstone(),
            GroupRecord::GroupMetadata(_, value) => value.is_some(),
            GroupRecord::OffsetCommit(..) | GroupRecord::Streams(..) => false,
        };
        self.records.iter().any(|record| matches!(record, GroupRecord::Consumer(_) | GroupRecord::Share(_)))
            && self.records.iter().any(has_value)
    }

    pub(crate) fn reply(&mut self, token: Token, reply: Reply) {
        self.replies.push((token, reply));
    }
}

/// Why a request is rejected.
#[derive(Debug)]
pub(crate) struct Rejection {
    pub(crate) code: ErrorCode,
    pub(crate) message: String,
}

impl Rejection {
    pub(crate) fn too_large() -> Self {
        let message = "The change of the group is larger than max.message.bytes of __consumer_offsets.";
        Self::new(ErrorCode::UNKNOWN_SERVER_ERROR, message)
    }

    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}
