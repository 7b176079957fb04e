//! The members of share groups, as in Kafka 4.4's `GroupMetadataManager`. Members share partitions, so nothing is revoked.
//!
//! | file | content |
//! |---|---|
//! | `group.rs` | the records and the replayed state |
//! | `draft.rs` | the changes of one request |
//! | `assignor.rs` | the target assignment |
//! | `heartbeat.rs` | ShareGroupHeartbeat and session timeouts |
//! | `partitions.rs` | commands that initialize and delete the state of partitions; the requests that change offsets |
//! | `deleted.rs` | the epochs of deleted groups |
//! | `describe.rs` | ShareGroupDescribe, and what offsets and metrics need |

mod assignor;
mod deleted;
mod describe;
mod draft;
mod group;
mod heartbeat;
mod partitions;

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_metadata::config::ShareGroupConfig;
use millrace_protocol::messages::alter_share_group_offsets::AlterShareGroupOffsetsRequest;
use millrace_protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;
use millrace_protocol::{ErrorCode, Uuid};

pub(crate) use self::deleted::DeletedGroups;
pub(crate) use self::group::ShareGroup;
pub use self::group::ShareGroupRecord;
use self::partitions::Running;
pub use self::partitions::ShareCommand;
use crate::consumer::Rejection;
use crate::member::Client;
use crate::outcome::{Outcome, Reply, Token};
use crate::shard::{Now, Shard};
use crate::timers::TimerKey;

/// A request for a share group.
#[derive(Debug, Clone, PartialEq)]
pub enum ShareInput {
    /// ShareGroupHeartbeat.
    Heartbeat(Client, ShareGroupHeartbeatRequest),
    /// AlterShareGroupOffsets. The reply waits for a [`ShareCommand`].
    AlterOffsets(AlterShareGroupOffsetsRequest),
    /// DeleteShareGroupOffsets. The reply waits for a [`ShareCommand`].
    DeleteOffsets {
        /// The group.
        group_id: String,
        /// The names of the topics. `None` means all, and must precede DeleteGroups.
        topics: Option<Vec<String>>,
    },
    /// The result of the group's [`ShareCommand`].
    Executed {
        /// The group.
        group_id: String,
        /// The results by topic id and partition. A partition without one has failed.
        results: BTreeMap<(Uuid, i32), ErrorCode>,
    },
}

/// What a shard has in memory only about a share group.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// A group has one command at a time, because no epoch protects new state from an earlier deletion.
    running: Option<Running>,
    /// The number of commands that have failed in a row.
    failures: u32,
    /// The version of the metadata with which the group was compared after its last record.
    checked_version: Option<u64>,
}

impl Shard {
    /// Returns `None` if the reply waits for a command.
    pub(crate) fn handle_share(
        &mut self,
        token: Token,
        input: ShareInput,
        now: Now,
        outcome: &mut Outcome,
    ) -> Option<Reply> {
        let (mut failed, result) = match input {
            ShareInput::Heartbeat(client, request) => (
                Reply::ShareHeartbeat(Default::default()),
                self.share_heartbeat(client, request, now, outcome).map(|it| Some(Reply::ShareHeartbeat(it))),
            ),
            ShareInput::AlterOffsets(request) => (
                Reply::AlterShareOffsets(Default::default()),
                self.alter_share_offsets(token, request, outcome),
            ),
            ShareInput::DeleteOffsets { group_id, topics } => (
                Reply::DeleteShareOffsets(Default::default()),
                self.delete_share_offsets(token, &group_id, topics, outcome),
            ),
            ShareInput::Executed { group_id, results } => {
                self.finish_command(&group_id, &results, now, outcome);
                return Some(Reply::Executed);
            }
        };
        result.unwrap_or_else(|Rejection { code, message }| {
            failed.set_share_error(code, Some(message).filter(|message| !message.is_empty()));
            Some(failed)
        })
    }

    /// Starts the session timeouts of all members, and repeats the commands that the previous coordinator has not finished.
    pub(crate) fn start_share_groups(&mut self, now: Now) {
        for group in self.committed.share_groups.clone().values() {
            group.members.keys().for_each(|member| self.keep_share_member(&group.id, member, now));
            if !group.topics.initializing.is_empty() || !group.topics.deleting.is_empty() {
                self.timers.schedule(TimerKey::ShareCommand(Arc::clone(&group.id)), now.steady_ms);
            }
        }
    }

    /// Updates what the shard has in memory about a group after one of its records.
    pub(crate) fn after_share_record(&mut self, record: &ShareGroupRecord) {
        let id = record.group_id();
        if let Some(activity) = self.share_activities.get_mut(id) {
            activity.checked_version = None;
        }
        match record {
            ShareGroupRecord::Member(key, None) => {
                self.timers.cancel(&TimerKey::ShareSession(id.into(), key.member_id.as_str().into()));
            }
            ShareGroupRecord::Group(_, None) => {
                self.share_activities.remove(id);
                self.timers.cancel(&TimerKey::ShareCommand(id.into()));
            }
            _ => {}
        }
    }

    fn share_group(&self, id: &str) -> Result<&ShareGroup, Rejection> {
        self.committed.share_groups.get(id).ok_or_else(|| {
            let problem = if self.any_group(id).is_some() { "is not a share group" } else { "not found" };
            Rejection::new(ErrorCode::GROUP_ID_NOT_FOUND, format!("Group {id} {problem}."))
        })
    }

    fn share_config(&self, id: &str) -> ShareGroupConfig {
        self.settings.share.of(&self.metadata.image, id)
    }

    fn activity(&mut self, id: &Arc<str>) -> &mut Activity {
        self.share_activities.entry(Arc::clone(id)).or_default()
    }
}
