//! Marks: where the partitions without a commit ended when a group began to read them. librdkafka commits nothing where it has
//! processed nothing, so without them each rebalance would skip the records that wait there.

use std::collections::BTreeMap;
use std::ops::Range;

use millrace_protocol::messages::group_topics::{GroupTopicValue, PartitionMark};

use crate::group_topics::GroupTopicRecord;
use crate::positions::TopicPositions;
use crate::record::GroupRecord;
use crate::shard::Shard;
use crate::start::Start;

/// When the offsets for a mark are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MarkTime {
    /// Before a member learns that it has no offset.
    BeforeAnswer,
    /// After the members have applied their `auto.offset.reset`.
    AfterStart,
}

fn find(marks: &[PartitionMark], index: i32) -> Option<&PartitionMark> {
    marks.binary_search_by_key(&index, |mark| mark.partition).ok().map(|at| &marks[at])
}

impl TopicPositions<'_> {
    fn has_commit(&self, index: i32) -> bool {
        self.commit(index).is_some_and(|commit| commit.offset >= 0)
    }

    pub(crate) fn mark(&self, index: i32) -> Option<&PartitionMark> {
        find(&self.stored?.marks, index).filter(|_| !self.has_commit(index))
    }

    /// The offset from which the verdict and the lag in seconds count in a partition without a commit, if it is stored.
    #[must_use]
    pub fn counted_from(&self, index: i32) -> Option<i64> {
        self.mark(index).map(|mark| mark.counted_from).filter(|offset| *offset >= 0)
    }

    /// Whether [`TopicPositions::store_marks`] needs the offsets of this partition.
    #[must_use]
    pub fn lacks_mark(&self, index: i32, time: MarkTime) -> bool {
        let Some(stored) = self.stored.filter(|stored| self.is_subscribed && !stored.reads_history) else {
            return false;
        };
        if !matches!(self.start(index), Start::WasEmpty(_) | Start::OffsetReset) || self.has_commit(index) {
            return false;
        }

        match self.mark(index) {
            Some(mark) => time == MarkTime::AfterStart && mark.counted_from < 0,
            None => {
                let unmarked = (self.topic.partition_count() as usize).saturating_sub(stored.marks.len());
                self.topic.partition(index).is_some()
                    && Some(stored.settled.len() + unmarked) < self.settled_max
            }
        }
    }

    /// The record that adds the lacking marks. `logs` has the start and the end of partitions.
    #[must_use]
    pub fn store_marks(&self, logs: &BTreeMap<i32, Range<i64>>, time: MarkTime) -> Option<GroupTopicRecord> {
        let stored = self.stored?;
        let has_started = self.offsets.is_some() || stored.marks.iter().any(|mark| mark.counted_from >= 0);
        let is_late = time == MarkTime::AfterStart || has_started;

        let mut value = stored.clone();
        for (&index, log) in logs.iter().filter(|(index, _)| self.lacks_mark(**index, time)) {
            let at = value.marks.binary_search_by_key(&index, |mark| mark.partition).unwrap_or_else(|at| {
                let mark = PartitionMark {
                    partition: index,
                    offset: log.end,
                    was_empty: log.is_empty(),
                    is_late,
                    ..Default::default()
                };
                value.marks.insert(at, mark);
                at
            });
            if time == MarkTime::AfterStart {
                value.marks[at].counted_from = log.end;
            }
        }
        (value != *stored).then(|| GroupTopicRecord::new(self.group_id, &self.topic.name, Some(value)))
    }

    /// The record that ends the protection of a group that never commits in this topic. Otherwise the group would read the added
    /// partitions again after each rebalance, and a first commit after weeks would make it read the other partitions again.
    #[must_use]
    pub fn end_protection(&self) -> Option<GroupTopicRecord> {
        let partitions = self.topic.partition_count();
        let is_protected = |stored: &&GroupTopicValue| {
            stored.initial_partitions < partitions || stored.marks.iter().any(|mark| mark.was_empty)
        };
        let mut value = self.stored.filter(is_protected)?.clone();
        value.initial_partitions = value.initial_partitions.max(partitions);
        value.marks.iter_mut().for_each(|mark| (mark.was_empty, mark.is_late) = (false, true));
        Some(GroupTopicRecord::new(self.group_id, &self.topic.name, Some(value)))
    }
}

/// The marks that outlast members without a commit. The next ones apply their `auto.offset.reset` again.
pub(crate) fn lasting_marks(marks: &[PartitionMark]) -> Vec<PartitionMark> {
    let mut marks = Vec::from_iter(marks.iter().filter(|mark| mark.was_empty).cloned());
    marks.iter_mut().for_each(|mark| (mark.counted_from, mark.is_late) = (-1, true));
    marks
}

impl Shard {
    /// Compares the first commit in a partition with its mark. Call it before the record is replayed.
    pub(crate) fn notice_first_commit(&mut self, record: &GroupRecord) {
        let GroupRecord::OffsetCommit(key, Some(commit)) = record else { return };
        let Some(stored) = self.stored_topics.named(&key.group, &key.topic) else { return };
        let Some(mark) = find(&stored.marks, key.partition) else { return };
        if self.committed.offset(&key.group, &key.topic, key.partition).is_some() {
            return;
        }

        // An administrator's reset says nothing about the `auto.offset.reset` of the members.
        let has_members = self.groups().get(&key.group).is_some_and(|group| !group.is_empty());
        let reads_history =
            has_members && !mark.is_late && !mark.was_empty && (0..mark.offset).contains(&commit.offset);
        let changes = self.stored_topics.changes_of(&key.group);
        changes.read_histories.extend(reads_history.then(|| key.topic.clone()));
    }

    /// Brings the marks in line with the commits.
    pub(crate) fn update_marks(
        &self,
        id: &str,
        topic: &str,
        is_subscribed: bool,
        value: &mut GroupTopicValue,
    ) {
        let offsets = self.committed.offsets(id).and_then(|offsets| offsets.get(topic));
        let commit =
            |mark: &PartitionMark| Some(offsets?.get(&mark.partition)?.offset).filter(|offset| *offset >= 0);
        let has_started_early = value.marks.iter().filter(|mark| !mark.is_late).any(|mark| {
            commit(mark).is_some_and(|offset| mark.offset < offset && offset < mark.counted_from)
        });
        if has_started_early && is_subscribed {
            value
                .marks
                .iter_mut()
                .filter(|mark| !mark.is_late)
                .for_each(|mark| mark.counted_from = mark.offset);
        } else if offsets.is_none() && !is_subscribed {
            value.marks = lasting_marks(&value.marks);
        }

        // Otherwise each first commit would write the marks of all other partitions again.
        if 2 * value.marks.iter().filter_map(commit).count() >= value.marks.len() {
            value.marks.retain(|mark| commit(mark).is_none());
        }
    }
}
