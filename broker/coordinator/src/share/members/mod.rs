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
//! | `describe.rs` | ShareGroupDescribe |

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
pub(crate) use self::describe::describe;
pub(crate) use self::group::ShareGroup;
pub use self::group::ShareGroupRecord;
use self::partitions::Running;
pub use self::partitions::ShareCommand;
pub(crate) use self::partitions::forget_deleted_topics;
use crate::any_group::{AllGroups, Client};
use crate::classic::ClassicGroups;
use crate::committed_state::CommittedState;
use crate::metadata::Metadata;
use crate::outcome::{Outcome, Rejection, Reply, Token};
use crate::shard::{Now, Settings};
use crate::timers::{TimerKey, Timers};
use crate::undelete::KeptPositions;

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
struct Activity {
    /// A group has one command at a time, because no epoch protects new state from an earlier deletion.
    running: Option<Running>,
    /// The number of commands that have failed in a row.
    failures: u32,
    /// The version of the metadata with which the group was compared after its last change.
    checked_version: Option<u64>,
}

/// The activity of each share group of a shard.
#[derive(Debug, Default)]
pub(crate) struct Activities(BTreeMap<Arc<str>, Activity>);

impl Activities {
    fn has_running_command(&self, id: &str) -> bool {
        self.0.get(id).is_some_and(|activity| activity.running.is_some())
    }

    /// Whether a share group cannot be deleted yet, because state would be left behind.
    pub(crate) fn has_state(&self, group: &ShareGroup) -> bool {
        self.has_running_command(&group.id) || !group.topics.ids().is_empty()
    }
}

/// Handles one request or timer of a share group, with the parts of the shard that it needs.
pub(crate) struct ShareGroupManager<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) committed: &'a CommittedState,
    pub(crate) metadata: &'a Metadata,
    /// A share group cannot have the id of one of them.
    pub(crate) classic_groups: &'a ClassicGroups,
    pub(crate) deleted: &'a DeletedGroups,
    pub(crate) kept: &'a KeptPositions,
    pub(crate) activities: &'a mut Activities,
    pub(crate) timers: &'a mut Timers,
}

impl ShareGroupManager<'_> {
    /// Returns `None` if the reply waits for a command.
    pub(crate) fn handle(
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
    pub(crate) fn load(&mut self, now: Now) {
        for group in self.committed.share_groups.values() {
            group.members.keys().for_each(|member| self.keep_share_member(&group.id, member, now));
            if !group.topics.initializing.is_empty() || !group.topics.deleting.is_empty() {
                self.timers.schedule(TimerKey::ShareCommand(Arc::clone(&group.id)), now.steady_ms);
            }
        }
    }

    /// Updates what the shard has in memory about a group after one of its records.
    pub(crate) fn after_record(&mut self, record: &ShareGroupRecord) {
        let id = record.group_id();
        // The comparison reads all members. It does not depend on their current assignments, which each rebalance changes.
        if !matches!(record, ShareGroupRecord::Assignment(..))
            && let Some(activity) = self.activities.0.get_mut(id)
        {
            activity.checked_version = None;
        }
        match record {
            ShareGroupRecord::Member(key, None) => {
                self.timers.cancel(&TimerKey::ShareSession(id.into(), key.member_id.as_str().into()));
            }
            ShareGroupRecord::Group(_, None) => {
                self.activities.0.remove(id);
                self.timers.cancel(&TimerKey::ShareCommand(id.into()));
            }
            _ => {}
        }
    }

    fn groups(&self) -> AllGroups<'_> {
        AllGroups { classic: self.classic_groups, committed: self.committed }
    }

    fn share_config(&self, id: &str) -> ShareGroupConfig {
        self.settings.share.of(&self.metadata.image, id)
    }

    fn activity(&mut self, id: &Arc<str>) -> &mut Activity {
        self.activities.0.entry(Arc::clone(id)).or_default()
    }
}
