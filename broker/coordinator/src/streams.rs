//! Streams groups (KIP-1071) that Apache Kafka has written. They are not served, but stay as they are until Kafka coordinates them
//! again. To clients, such a group is a classic one that only has offsets.

use std::collections::{BTreeMap, BTreeSet};

use millrace_protocol::StreamsKey;

use crate::outcome::Outcome;
use crate::record::GroupRecord;

/// The ids of the members of each group. No session expires here, so that Kafka finds the group as it left it.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct StreamsGroups(BTreeMap<String, BTreeSet<String>>);

impl StreamsGroups {
    /// The number of members, if this is a Streams group.
    pub(crate) fn member_count(&self, id: &str) -> Option<usize> {
        self.0.get(id).map(BTreeSet::len)
    }

    pub(crate) fn replay(&mut self, key: &StreamsKey, is_tombstone: bool) {
        let member = key.member_id.as_ref().filter(|_| key.record_type == StreamsKey::MEMBER);
        if !is_tombstone {
            self.0.entry(key.group_id.clone()).or_default().extend(member.cloned());
        } else if key.record_type == StreamsKey::GROUP {
            self.0.remove(&key.group_id);
        } else if let (Some(members), Some(member)) = (self.0.get_mut(&key.group_id), member) {
            members.remove(member);
        }
    }

    /// The records that delete a group, in the order that Kafka requires (`StreamsGroup.createGroupTombstoneRecords`).
    fn tombstones(&self, id: &str) -> Vec<GroupRecord> {
        let Some(members) = self.0.get(id) else { return Vec::new() };
        let tombstone = |record_type, member_id: Option<&String>| {
            let key = StreamsKey { record_type, group_id: id.to_owned(), member_id: member_id.cloned() };
            GroupRecord::Streams(key, None)
        };
        let of_members = |record_type| members.iter().map(move |member| tombstone(record_type, Some(member)));
        of_members(StreamsKey::CURRENT_ASSIGNMENT)
            .chain(of_members(StreamsKey::TARGET_ASSIGNMENT))
            .chain([tombstone(StreamsKey::TARGET_EPOCH, None)])
            .chain(of_members(StreamsKey::MEMBER))
            .chain([tombstone(StreamsKey::GROUP, None), tombstone(StreamsKey::TOPOLOGY, None)])
            .collect()
    }

    /// Deletes a Streams group before any record that deletes its id, or gives it to another kind of group. Kafka cannot load a
    /// partition in which one id has two kinds.
    pub(crate) fn end_replaced(&self, mut outcome: Outcome) -> Outcome {
        if self.0.is_empty() {
            return outcome;
        }
        let ids = outcome.records.iter().filter_map(|record| match record {
            GroupRecord::GroupMetadata(key, _) => Some(key.group.as_str()),
            GroupRecord::Consumer(record) => Some(record.group_id()),
            GroupRecord::Share(record) => Some(record.group_id()),
            GroupRecord::OffsetCommit(..) | GroupRecord::Streams(..) => None,
        });
        let ids: BTreeSet<_> = ids.collect();
        let tombstones: Vec<_> = ids.into_iter().flat_map(|id| self.tombstones(id)).collect();
        outcome.records.splice(0..0, tombstones);
        outcome
    }
}
