//! What a shard stores about each topic of a group, besides the offsets. The partition count is stored when the group begins to
//! read the topic. A growth therefore writes nothing, and a coordinator cannot miss it. A subscribed topic that does not exist
//! yet has a record without a topic id, and without partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use millrace_metadata::config::earliest_topics;
use millrace_metadata::controller::validate_topic_name;
use millrace_metadata::image::{ClusterImage, ResourceType, TopicImage};
use millrace_protocol::groups::Verdict;
use millrace_protocol::messages::group_topics::{GroupTopicKey, GroupTopicValue};
use millrace_protocol::wire::{EncodeError, Reader};
use millrace_protocol::{LogRecord, Message};

use crate::any_group::{AnyGroup, GroupState};
use crate::consumer::ConsumerRecord;
use crate::marks::lasting_marks;
use crate::record::{GroupRecord, KEY_VERSION, RecordDecodeError, decode_value, encode_key, encode_value};
use crate::shard::{Now, Shard};

/// Maximum number of groups in one call of [`Shard::update_topics`].
const UPDATED_GROUPS_MAX: usize = 1000;
/// How long a record outlasts the last member of a group without commits, which may only be restarting.
const DORMANT_MS: i64 = 3_600_000;
/// A shard keeps no further dormant records once they need this much memory. Each pod may have a group of its own.
const DORMANT_BYTES_MAX: usize = 512 << 10;
/// Maximum number of records in a shard whose topics do not exist. A client can subscribe to any names.
const AWAITED_MAX: usize = 1000;

/// A record about one topic of a group. Apache Kafka and earlier versions skip it.
#[derive(Debug, Clone, PartialEq)]
pub struct GroupTopicRecord(GroupTopicKey, Option<GroupTopicValue>);

impl GroupTopicRecord {
    pub(crate) fn new(group: &str, topic: &str, value: Option<GroupTopicValue>) -> Self {
        Self(GroupTopicKey { group_id: group.to_owned(), topic: topic.to_owned() }, value)
    }

    /// Key and value of the log record.
    ///
    /// # Errors
    /// [`EncodeError`] if a string is too long for the format.
    pub fn encode(&self) -> Result<(Bytes, Option<Bytes>), EncodeError> {
        Ok((encode_key(&self.0)?, encode_value(self.1.as_ref(), 0)?))
    }

    /// Decodes a record; `None` for another type.
    ///
    /// # Errors
    /// [`RecordDecodeError`] if the fields are invalid.
    pub fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Option<Self>, RecordDecodeError> {
        let Some(fields) = key.strip_prefix(&GroupTopicKey::RECORD_TYPE.to_be_bytes()) else {
            return Ok(None);
        };
        let key = GroupTopicKey::decode(&mut Reader::new(key.slice_ref(fields)), KEY_VERSION);
        Ok(Some(Self(key.map_err(RecordDecodeError::Key)?, decode_value(value.cloned())?)))
    }
}

/// The replayed records, and the groups whose records may be outdated.
#[derive(Debug, Default)]
pub(crate) struct StoredTopics {
    /// Sorted by topic. Most groups have one topic, for which a map would need ten times the memory.
    groups: BTreeMap<Arc<str>, Vec<(Box<str>, GroupTopicValue)>>,
    outdated: BTreeMap<Arc<str>, Changes>,
    dormant_bytes: usize,
    /// The number of records whose topics do not exist yet.
    awaited: usize,
}

/// What has happened to an outdated group, as far as its state does not show it.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// Whether DeleteGroups has removed it. Its records look like those of a group that has expired.
    is_deleted: bool,
    /// The topics in which offsets were deleted.
    deletions: BTreeSet<String>,
    /// The topics in which a first commit was below its mark.
    pub(crate) read_histories: BTreeSet<String>,
}

impl StoredTopics {
    fn of(&self, group: &str) -> &[(Box<str>, GroupTopicValue)] {
        self.groups.get(group).map_or(&[], Vec::as_slice)
    }

    /// All records, with their groups and topics.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, &str, &GroupTopicValue)> {
        self.groups
            .iter()
            .flat_map(|(group, topics)| topics.iter().map(move |(name, stored)| (&**group, &**name, stored)))
    }

    pub(crate) fn named(&self, group: &str, topic: &str) -> Option<&GroupTopicValue> {
        let topics = self.of(group);
        topics.binary_search_by(|(name, _)| (**name).cmp(topic)).ok().map(|at| &topics[at].1)
    }

    /// Ignores the record of an earlier topic with the same name.
    pub(crate) fn get(&self, group: &str, topic: &TopicImage) -> Option<&GroupTopicValue> {
        self.named(group, &topic.name).filter(|stored| stored.topic_id == topic.id)
    }

    /// Whether a group without commits has left a topic in the last hour.
    pub(crate) fn has_dormant(&self, group: &str) -> bool {
        self.of(group).iter().any(|(_, stored)| stored.is_dormant)
    }

    /// What remains of a topic that a group without commits has left.
    fn dormant_value(
        &self,
        topic: &TopicImage,
        stored: &GroupTopicValue,
        now: Now,
    ) -> Option<GroupTopicValue> {
        if stored.is_dormant {
            return (now.wall_ms.saturating_sub(stored.unsubscribed_timestamp_ms) < DORMANT_MS)
                .then(|| stored.clone());
        }
        let mut value = lasting_value(topic, stored);
        (value.is_dormant, value.unsubscribed_timestamp_ms) = (true, now.wall_ms);
        (self.dormant_bytes < DORMANT_BYTES_MAX).then_some(value)
    }

    pub(crate) fn notice_deletion(&mut self, group: &str) {
        self.changes_of(group).is_deleted = true;
    }

    /// Makes the group outdated.
    pub(crate) fn changes_of(&mut self, group: &str) -> &mut Changes {
        self.outdated.entry(group.into()).or_default()
    }

    /// Notes that a record may have changed the topics of its group.
    pub(crate) fn notice(&mut self, record: &GroupRecord) {
        let group: &str = match record {
            GroupRecord::OffsetCommit(key, None) => {
                self.changes_of(&key.group).deletions.insert(key.topic.clone());
                return;
            }
            GroupRecord::OffsetCommit(key, _)
                if self
                    .named(&key.group, &key.topic)
                    .is_none_or(|stored| stored.is_group_deleted || stored.is_dormant) =>
            {
                &key.group
            }
            GroupRecord::GroupMetadata(key, _) => &key.group,
            GroupRecord::Consumer(
                record @ (ConsumerRecord::Group(..) | ConsumerRecord::Member(..) | ConsumerRecord::Regex(..)),
            ) => record.group_id(),
            _ => return,
        };
        self.outdated.entry(group.into()).or_default();
    }
}

/// A coordinator of Kafka would not keep the records current, and would never delete them.
pub(crate) fn has_kafka_brokers(image: &ClusterImage) -> bool {
    image.brokers.values().any(|broker| !broker.fenced && !image.has_millrace_broker(broker.id))
}

/// The `consumer.earliest.topics` of a group.
pub(crate) fn listed_topics<'a>(
    image: &'a ClusterImage,
    group: &str,
) -> impl Iterator<Item = &'a str> + use<'a> {
    earliest_topics(image.configs.of(ResourceType::Group, group))
}

/// The value for a group that begins to read a topic.
pub(crate) fn initial_value(topic: &TopicImage) -> GroupTopicValue {
    GroupTopicValue { topic_id: topic.id, initial_partitions: topic.partition_count(), ..Default::default() }
}

/// Whether a restore or a mirror has made a topic. Its records are older than the topic, so a waiting group must not replay them.
pub(crate) fn is_copy(image: &ClusterImage, topic: &TopicImage) -> bool {
    image.configs.mirror_phase(&topic.name).is_some()
        || image.topic_restore(topic.id).is_some()
        || image.undeleted_from(topic.id).is_some()
}

fn is_awaited(stored: &GroupTopicValue) -> bool {
    stored.topic_id.is_zero()
}

fn is_crashing(stored: &GroupTopicValue) -> bool {
    stored.verdict.code == Verdict::Crashing as i8
}

/// A new value with what outlasts members that have committed nothing.
fn lasting_value(topic: &TopicImage, stored: &GroupTopicValue) -> GroupTopicValue {
    let mut value = initial_value(topic);
    if stored.initial_partitions == 0 {
        // The group is older than the topic, and may have crashed on its first records.
        value.initial_partitions = 0;
    }
    value.marks = lasting_marks(&stored.marks);
    if is_crashing(stored) {
        value.verdict = stored.verdict.clone();
    }
    value
}

impl Shard {
    /// The groups whose stored verdict is `crashing`. They may have expired just before it was stored.
    pub fn crashing_groups(&self) -> impl Iterator<Item = &Arc<str>> {
        let groups = self.stored_topics.groups.iter();
        groups.filter(|(_, topics)| topics.iter().any(|(_, stored)| is_crashing(stored))).map(|(id, _)| id)
    }

    /// Applies a record: all of them while loading, later those that this shard has returned.
    pub fn replay_topic(&mut self, GroupTopicRecord(key, value): &GroupTopicRecord) {
        let dormant_bytes = |value: Option<&GroupTopicValue>| {
            value.filter(|value| value.is_dormant).map_or(0, |value| {
                key.group_id.len() + key.topic.len() + size_of_val(value) + size_of_val(&value.marks[..])
            })
        };
        let old = self.stored_topics.named(&key.group_id, &key.topic);
        let (old_bytes, was_awaited) = (dormant_bytes(old), old.is_some_and(is_awaited));
        self.stored_topics.dormant_bytes -= old_bytes;
        self.stored_topics.dormant_bytes += dormant_bytes(value.as_ref());
        self.stored_topics.awaited -= usize::from(was_awaited);
        self.stored_topics.awaited += usize::from(value.as_ref().is_some_and(is_awaited));

        let groups = &mut self.stored_topics.groups;
        let topics = groups.entry(key.group_id.as_str().into()).or_insert_with(|| Vec::with_capacity(1));
        match (topics.binary_search_by(|(name, _)| (**name).cmp(key.topic.as_str())), value) {
            (Ok(at), Some(value)) => topics[at].1 = value.clone(),
            (Err(at), Some(value)) => topics.insert(at, (key.topic.as_str().into(), value.clone())),
            (Ok(at), None) => drop(topics.remove(at)),
            (Err(_), None) => {}
        }
        if topics.is_empty() {
            groups.remove(key.group_id.as_str());
        }
    }

    /// Whether some group subscribes to a topic that does not exist.
    #[must_use]
    pub const fn awaits_topics(&self) -> bool {
        self.stored_topics.awaited > 0
    }

    /// Whether [`Shard::update_topics`] must be called before the next request or timer.
    #[must_use]
    pub fn has_outdated_topics(&self) -> bool {
        !self.stored_topics.outdated.is_empty()
    }

    /// Makes [`Shard::update_topics`] check the records whose topic ids are not in `image`.
    pub(crate) fn invalidate_deleted_topics(&mut self, image: &ClusterImage) {
        for (id, topics) in &self.stored_topics.groups {
            if topics.iter().any(|(_, stored)| image.topics.by_id(stored.topic_id).is_none()) {
                self.stored_topics.outdated.entry(Arc::clone(id)).or_default();
            }
        }
    }

    /// Makes [`Shard::update_topics`] check all groups.
    pub(crate) fn invalidate_topics(&mut self) {
        let ids = self.groups().iter().map(AnyGroup::id).chain(self.stored_topics.groups.keys());
        for id in ids.cloned().collect::<Vec<_>>() {
            self.stored_topics.outdated.entry(id).or_default();
        }
    }

    /// Includes those of open transactions.
    pub(crate) fn has_commits(&self, id: &str) -> bool {
        self.committed.offsets(id).is_some_and(|offsets| !offsets.is_empty())
            || self.committed.pending.of_group(id).next().is_some()
    }

    /// The records that follow from earlier changes of groups. Pass them to [`Shard::replay_topic`].
    pub fn update_topics(&mut self, now: Now) -> Vec<GroupTopicRecord> {
        let (mut records, mut awaited) = (Vec::new(), self.stored_topics.awaited);
        for _ in 0..UPDATED_GROUPS_MAX {
            let Some((id, changes)) = self.stored_topics.outdated.pop_first() else { break };
            let subscriptions = self.subscriptions(&id);
            for name in self.topic_names(&self.metadata.image, &id) {
                let stored = self.stored_topics.named(&id, name);
                let mut value = self.next_value(&id, name, &changes, now);
                if value.as_ref().is_some_and(is_awaited) && !stored.is_some_and(is_awaited) {
                    value = value.filter(|_| awaited < AWAITED_MAX);
                    awaited += 1;
                }
                if let Some(value) = &mut value {
                    subscriptions.iter().for_each(|subscriptions| subscriptions.update(name, value));
                    // `max.message.bytes` may have been lowered, and a rejected record would unload the shard.
                    value.marks.truncate(self.entries_max(&id).saturating_sub(value.settled.len()));
                }
                if value.as_ref() != stored {
                    records.push(GroupTopicRecord::new(&id, name, value));
                }
            }
        }
        records
    }

    /// The topics that a group subscribes to, has offsets in, lists, or has a record for.
    pub(crate) fn topic_names<'a>(&'a self, image: &'a ClusterImage, id: &'a str) -> BTreeSet<&'a str> {
        let mut names = self.groups().get(id).map(AnyGroup::subscribed_topics).unwrap_or_default();
        names.extend(self.committed.offsets(id).into_iter().flatten().map(|(name, _)| &**name));
        names.extend(listed_topics(image, id));
        names.extend(self.stored_topics.of(id).iter().map(|(name, _)| &**name));
        names
    }

    fn next_value(&self, id: &str, name: &str, changes: &Changes, now: Now) -> Option<GroupTopicValue> {
        let image = &self.metadata.image;
        if self.metadata.has_kafka_brokers {
            return None;
        }
        let group = self.groups().get(id);
        let is_subscribed = group.is_some_and(|group| !group.is_empty() && group.is_subscribed_to(name));
        let Some(topic) = image.topics.by_name(name) else {
            return (is_subscribed && validate_topic_name(name).is_ok()).then(GroupTopicValue::default);
        };

        let has_deletions = changes.deletions.contains(name);
        let (offsets, has_offsets) = (self.committed.offsets(id), self.has_commits(id));
        // Some clients commit nothing in a topic without records, so a group that is stopped keeps all its topics. One that
        // runs keeps a topic without subscribers as long as it would keep an offset.
        let stored = self.stored_topics.get(id, topic);
        let expired_ms = 0..=now.wall_ms.saturating_sub(self.settings.offsets_retention_ms);
        let is_abandoned =
            stored.is_some_and(|stored| expired_ms.contains(&stored.unsubscribed_timestamp_ms));
        let may_return = has_offsets
            && !has_deletions
            && group.is_some_and(|group| group.state() != GroupState::Stable || !is_abandoned);
        let is_listed = listed_topics(image, id).any(|listed| listed == name);
        let is_read = is_subscribed || offsets.is_some_and(|offsets| offsets.contains_key(name)) || is_listed;
        let may_restart = !has_offsets && !changes.is_deleted && changes.deletions.is_empty();
        let mut value = match stored {
            Some(stored) if !stored.is_dormant && (is_read || may_return) => stored.clone(),
            Some(stored) if is_read => lasting_value(topic, stored),
            Some(stored) if may_restart && (group.is_some() || stored.is_dormant) => {
                return self.stored_topics.dormant_value(topic, stored, now);
            }
            None if is_read => {
                let mut value = initial_value(topic);
                if self.stored_topics.named(id, name).is_some_and(is_awaited) && !is_copy(image, topic) {
                    value.initial_partitions = 0;
                }
                value
            }
            _ => return None,
        };
        if group.is_some() {
            value.is_group_deleted = false;
        } else if changes.is_deleted {
            value = initial_value(topic);
            value.is_group_deleted = true;
        }
        if has_deletions {
            // A partition whose offset was deleted is not one that the group has never read.
            value.initial_partitions = topic.partition_count();
            value.marks.clear();
            value.reads_history = false;
        }
        value.reads_history |= changes.read_histories.contains(name);
        self.update_marks(id, name, is_subscribed, &mut value);
        // The record of a classic group has the time at which it became empty.
        let has_own_time =
            group.is_none_or(|group| matches!(group, AnyGroup::Classic(_)) && group.is_empty());
        if is_subscribed {
            value.unsubscribed_timestamp_ms = -1;
        } else if !has_own_time && value.unsubscribed_timestamp_ms < 0 {
            value.unsubscribed_timestamp_ms = now.wall_ms;
        }
        Some(value)
    }
}
