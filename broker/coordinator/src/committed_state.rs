//! The state that the records of a shard define: groups and their committed offsets. Only
//! replayed records change it.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_protocol::StreamsKey;
use millrace_protocol::messages::group_records::{GroupMetadataValue, OffsetCommitKey, OffsetCommitValue};

use crate::consumer::{ConsumerGroup, ConsumerRecord};
use crate::pending_offsets::PendingOffsets;
use crate::record::GroupRecord;
use crate::share::members::{ShareGroup, ShareGroupRecord};
use crate::streams::StreamsGroups;

/// Committed offsets of one group, by topic and partition.
pub type Offsets = BTreeMap<Arc<str>, BTreeMap<i32, OffsetCommitValue>>;

/// A group.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CommittedGroup {
    /// The last GroupMetadata record; `None` for a consumer group, and for one that only commits offsets.
    pub metadata: Option<GroupMetadataValue>,
    /// The committed offsets.
    pub offsets: Offsets,
}

/// All groups of a shard.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct CommittedState {
    groups: BTreeMap<Arc<str>, CommittedGroup>,
    /// Their offsets are in `groups`.
    pub(crate) consumer_groups: BTreeMap<Arc<str>, ConsumerGroup>,
    /// They have no committed offsets.
    pub(crate) share_groups: BTreeMap<Arc<str>, ShareGroup>,
    /// Their offsets are in `groups`.
    pub(crate) streams_groups: StreamsGroups,
    pub(crate) pending: PendingOffsets,
}

impl CommittedState {
    /// The group with this id.
    #[must_use]
    pub fn group(&self, id: &str) -> Option<&CommittedGroup> {
        self.groups.get(id)
    }

    /// The group's offsets, if it has any.
    #[must_use]
    pub fn offsets(&self, id: &str) -> Option<&Offsets> {
        self.groups.get(id).map(|group| &group.offsets)
    }

    /// The group's offset of one partition.
    #[must_use]
    pub fn offset(&self, id: &str, topic: &str, partition: i32) -> Option<&OffsetCommitValue> {
        self.offsets(id)?.get(topic)?.get(&partition)
    }

    /// All groups, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &CommittedGroup)> {
        self.groups.iter()
    }

    /// Applies a record.
    pub fn replay(&mut self, record: &GroupRecord) {
        if let GroupRecord::OffsetCommit(key, value) = record {
            self.pending.supersede(key, value.is_none());
        }
        match record {
            GroupRecord::OffsetCommit(key, Some(value)) => self.put_offset(key, value),
            GroupRecord::OffsetCommit(key, None) => self.remove_offset(key),
            GroupRecord::GroupMetadata(key, Some(value)) => {
                self.group_mut(&key.group).metadata = Some(value.clone());
                self.consumer_groups.remove(key.group.as_str());
            }
            GroupRecord::GroupMetadata(key, None) => self.remove_metadata(&key.group),
            GroupRecord::Consumer(record) => self.replay_consumer(record),
            GroupRecord::Share(record) => self.replay_share(record),
            GroupRecord::Streams(key, value) => self.replay_streams(key, value.is_none()),
        }
    }

    /// Offsets have their own tombstones, and stay when a group changes its protocol.
    fn remove_metadata(&mut self, id: &str) {
        let has_pending = self.pending.of_group(id).next().is_some();
        match self.groups.get_mut(id) {
            Some(group) if has_pending || !group.offsets.is_empty() => group.metadata = None,
            _ => drop(self.groups.remove(id)),
        }
    }

    fn replay_consumer(&mut self, record: &ConsumerRecord) {
        let id = record.group_id();
        match (self.consumer_groups.get_mut(id), record) {
            (Some(_), ConsumerRecord::Group(_, None)) => {
                self.consumer_groups.remove(id);
                self.remove_metadata(id);
            }
            (Some(group), _) => group.replay(record),
            // Compaction has removed the earlier records.
            (None, _) if record.is_tombstone() => {}
            (None, _) => {
                self.remove_metadata(id);
                let mut group = ConsumerGroup::new(id.into());
                group.replay(record);
                self.consumer_groups.insert(Arc::clone(&group.id), group);
            }
        }
    }

    fn replay_share(&mut self, record: &ShareGroupRecord) {
        let id = record.group_id();
        match (self.share_groups.get_mut(id), record) {
            (Some(_), ShareGroupRecord::Group(_, None)) => drop(self.share_groups.remove(id)),
            (Some(group), _) => group.replay(record),
            // Compaction has removed the earlier records.
            (None, _) if record.is_tombstone() => {}
            (None, _) => {
                self.remove_metadata(id);
                let mut group = ShareGroup::new(id.into());
                group.replay(record);
                self.share_groups.insert(Arc::clone(&group.id), group);
            }
        }
    }

    fn replay_streams(&mut self, key: &StreamsKey, is_tombstone: bool) {
        let existed = self.streams_groups.member_count(&key.group_id).is_some();
        self.streams_groups.replay(key, is_tombstone);
        if !is_tombstone {
            self.group_mut(&key.group_id);
        } else if existed && key.record_type == StreamsKey::GROUP {
            self.remove_metadata(&key.group_id);
        }
    }

    pub(crate) fn replay_transactional(&mut self, producer_id: i64, record: &GroupRecord) {
        let GroupRecord::OffsetCommit(key, Some(value)) = record else { return self.replay(record) };
        self.group_mut(&key.group);
        self.pending.add(producer_id, key, value);
    }

    pub(crate) fn replay_end_transaction(&mut self, producer_id: i64, is_commit: bool) {
        for (key, value) in self.pending.end(producer_id, is_commit) {
            self.put_offset(&key, &value);
        }
    }

    /// The topics and partitions in which a group has a pending offset, but no committed one.
    pub(crate) fn only_pending<'a>(&'a self, id: &'a str) -> impl Iterator<Item = (&'a str, i32)> {
        self.pending
            .of_group(id)
            .filter(move |(topic, partition)| self.offset(id, topic, *partition).is_none())
    }

    fn group_mut(&mut self, id: &str) -> &mut CommittedGroup {
        let id = match self.groups.get_key_value(id) {
            Some((id, _)) => Arc::clone(id),
            None => id.into(),
        };
        self.groups.entry(id).or_default()
    }

    fn put_offset(&mut self, key: &OffsetCommitKey, value: &OffsetCommitValue) {
        let group = self.groups.get_mut(key.group.as_str());
        let partitions = match group.and_then(|group| group.offsets.get_mut(key.topic.as_str())) {
            Some(partitions) => partitions,
            None => self.group_mut(&key.group).offsets.entry(key.topic.as_str().into()).or_default(),
        };
        partitions.insert(key.partition, value.clone());
    }

    fn remove_offset(&mut self, key: &OffsetCommitKey) {
        let Some(group) = self.groups.get_mut(key.group.as_str()) else { return };
        let Some(partitions) = group.offsets.get_mut(key.topic.as_str()) else { return };
        partitions.remove(&key.partition);
        if partitions.is_empty() {
            group.offsets.remove(key.topic.as_str());
        }
    }
}
