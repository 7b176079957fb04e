//! The epochs of deleted share groups. A group's epoch is the state epoch of its partitions, and a leader's write for a deleted group
//! can arrive late. In Kafka, a new group with the same id has the same epochs again, so it accepts that write and skips records.

use std::collections::VecDeque;
use std::sync::Arc;

use super::ShareGroupRecord;
use crate::committed_state::CommittedState;
use crate::record::GroupRecord;

/// The deleted groups that a shard remembers. Leaders notice a deletion within about a minute.
const DELETED_MAX: usize = 1000;

/// Ids and last epochs, oldest first. A new coordinator finds those in the log that compaction has not removed.
#[derive(Debug, Default)]
pub(crate) struct DeletedGroups(VecDeque<(Arc<str>, i32)>);

impl DeletedGroups {
    pub(super) fn last_epoch(&self, id: &str) -> Option<i32> {
        self.0.iter().rev().find(|(deleted, _)| **deleted == *id).map(|(_, epoch)| *epoch)
    }

    /// Remembers the group that a record deletes. Call it before the record is applied to `committed`.
    pub(crate) fn remember(&mut self, record: &GroupRecord, committed: &CommittedState) {
        if let GroupRecord::Share(ShareGroupRecord::Group(key, None)) = record
            && let Some(group) = committed.share_groups.get(key.group_id.as_str())
        {
            let deleted = &mut self.0;
            if deleted.len() == DELETED_MAX {
                deleted.pop_front();
            }
            deleted.push_back((Arc::clone(&group.id), group.epoch));
        }
    }
}
