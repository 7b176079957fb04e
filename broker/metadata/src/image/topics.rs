//! Topics and partitions (Kafka's `TopicsImage`, `PartitionRegistration`).

use std::sync::Arc;

use imbl::ordmap::DiffItem;
use millrace_protocol::Uuid;

use super::ReplayError;

/// `PartitionImage::leader` if the partition has no leader.
pub const NO_LEADER: i32 = -1;

/// The data directory of the replica is unknown, because the record is older than directory ids (Kafka's
/// `DirectoryId.MIGRATING`). Early versions of this broker also wrote it for [`DIRECTORY_UNASSIGNED`]: in both cases the
/// replica may be in any directory.
pub const DIRECTORY_MIGRATING: Uuid = directory(0);
/// The broker has not assigned a data directory to the replica yet (`DirectoryId.UNASSIGNED`).
pub const DIRECTORY_UNASSIGNED: Uuid = directory(1);
/// The data directory of the replica is offline (`DirectoryId.LOST`).
pub const DIRECTORY_LOST: Uuid = directory(2);

const fn directory(number: u8) -> Uuid {
    let mut bytes = [0; 16];
    bytes[15] = number;
    Uuid(bytes)
}

/// See [`PartitionImage::leader_recovery_state`].
pub(crate) const RECOVERING: i8 = 1;

/// A partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionImage {
    /// Brokers with a replica, the preferred leader first.
    pub replicas: Vec<i32>,
    /// The data directory of each replica, or one of the `DIRECTORY_` constants.
    pub directories: Box<[Uuid]>,
    /// In-sync replicas.
    pub isr: Vec<i32>,
    /// Eligible leader replicas: they are not in sync, but have all committed records (KIP-966).
    pub elr: Vec<i32>,
    /// The last leader of a partition without one. It leads again if no other replica has all committed records.
    pub last_known_elr: Vec<i32>,
    /// Replicas that a reassignment removes.
    pub removing_replicas: Vec<i32>,
    /// Replicas that a reassignment adds.
    pub adding_replicas: Vec<i32>,
    /// The leader, or [`NO_LEADER`].
    pub leader: i32,
    /// 0, or 1 during the recovery from an unclean election (Kafka's `LeaderRecoveryState`). It has other
    /// values [during a restore](PartitionImage::is_restoring).
    pub leader_recovery_state: i8,
    /// Incremented by each election.
    pub leader_epoch: i32,
    /// Incremented by each change.
    pub partition_epoch: i32,
}

impl PartitionImage {
    /// The data directory of the replica on `broker`.
    #[must_use]
    pub fn directory(&self, broker: i32) -> Option<Uuid> {
        let position = self.replicas.iter().position(|replica| *replica == broker)?;
        self.directories.get(position).copied()
    }

    /// The number of replicas without those that a reassignment adds (Kafka's `AssignmentState.replicationFactor`).
    #[must_use]
    pub fn replication_factor(&self) -> usize {
        self.replicas.len() - self.adding_replicas.len()
    }

    /// The replicas that have all committed records: those in sync, or, if there are none, the eligible ones.
    #[must_use]
    pub fn isr_or_elr(&self) -> &[i32] {
        if self.isr.is_empty() { &self.elr } else { &self.isr }
    }

    /// Whether the leader was elected after `before`, and may lack committed records.
    #[must_use]
    pub fn is_unclean_election(&self, before: &Self) -> bool {
        self.leader != before.leader
            && self.leader_recovery_state == RECOVERING
            && !before.is_in_isr_or_elr(self.leader)
    }

    /// Whether a broker's replica has all committed records.
    #[must_use]
    fn is_in_isr_or_elr(&self, broker: i32) -> bool {
        self.isr.contains(&broker) || self.elr.contains(&broker)
    }

    /// Whether a broker leads the partition or can be elected without `unclean.leader.election.enable`. It must not start with an
    /// empty log.
    #[must_use]
    pub fn is_leader_candidate(&self, broker: i32) -> bool {
        self.is_in_isr_or_elr(broker) || self.last_known_elr.contains(&broker)
    }

    /// Whether a reassignment is in progress (KIP-455).
    #[must_use]
    pub fn is_reassigning(&self) -> bool {
        !self.adding_replicas.is_empty() || !self.removing_replicas.is_empty()
    }
}

/// A topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicImage {
    /// Name.
    pub name: Arc<str>,
    /// Id. A recreated topic has a new id.
    pub id: Uuid,
    /// Partitions, numbered from 0 without gaps.
    pub partitions: imbl::OrdMap<i32, Arc<PartitionImage>>,
}

impl TopicImage {
    /// Number of partitions.
    #[must_use]
    pub fn partition_count(&self) -> i32 {
        i32::try_from(self.partitions.len()).unwrap_or(i32::MAX)
    }

    /// The partition with this number.
    #[must_use]
    pub fn partition(&self, index: i32) -> Option<&PartitionImage> {
        self.partitions.get(&index).map(Arc::as_ref)
    }
}

/// All topics.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TopicsImage {
    by_name: imbl::OrdMap<Arc<str>, Arc<TopicImage>>,
    names_by_id: imbl::HashMap<Uuid, Arc<str>>,
    /// Names that contain `.` or `_`, keyed by the name with `.` replaced by `_`. Kafka's metrics use the replaced
    /// names, so these must be unique.
    names_by_metric_name: imbl::OrdMap<String, Arc<str>>,
    /// The partitions with a replica on each broker, as one bit each. The key is the topic id and the number of the first bit.
    by_broker: imbl::OrdMap<i32, imbl::OrdMap<(Uuid, i32), u64>>,
}

const WORD_BITS: i32 = u64::BITS as i32;

impl TopicsImage {
    /// The topic with this name.
    #[must_use]
    pub fn by_name(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.by_name.get(name)
    }

    /// The topic with this id.
    #[must_use]
    pub fn by_id(&self, id: Uuid) -> Option<&Arc<TopicImage>> {
        self.names_by_id.get(&id).and_then(|name| self.by_name.get(name))
    }

    /// All topics, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_name.values()
    }

    /// The topics whose names are not less than `first`, sorted by name.
    pub fn iter_from<'a>(&'a self, first: &str) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        let first: Arc<str> = first.into();
        self.by_name.range(first..).map(|(_, topic)| topic)
    }

    /// The partitions with a replica on a broker, with their topics and numbers. The cost does not depend on other
    /// partitions.
    pub fn on_broker(&self, broker: i32) -> impl Iterator<Item = (&TopicImage, i32, &PartitionImage)> {
        let words = self.by_broker.get(&broker).into_iter().flatten();
        let words = words.filter_map(|((topic, first), bits)| Some((self.by_id(*topic)?, *first, *bits)));
        words.flat_map(|(topic, first, bits)| {
            let indexes = (0..WORD_BITS).filter(move |bit| bits >> bit & 1 == 1).map(move |bit| first + bit);
            indexes.filter_map(move |index| Some((&**topic, index, topic.partition(index)?)))
        })
    }

    /// Whether a topic of `older` was deleted or recreated. The cost depends only on the number of changed topics.
    #[must_use]
    pub fn has_deleted_topics_since(&self, older: &Self) -> bool {
        older.by_name.diff(&self.by_name).any(|change| match change {
            DiffItem::Add(..) => false,
            DiffItem::Update { old: (_, old), new: (_, new) } => old.id != new.id,
            DiffItem::Remove(..) => true,
        })
    }

    /// Number of topics.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Whether there are no topics.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// The name of a topic that is equal to `name` if `.` is replaced by `_` in both.
    #[must_use]
    pub(crate) fn colliding(&self, name: &str) -> Option<&Arc<str>> {
        self.names_by_metric_name.get(&metric_name(name))
    }

    pub(super) fn insert(&mut self, topic: TopicImage) {
        self.names_by_id.insert(topic.id, Arc::clone(&topic.name));
        if has_collision_chars(&topic.name) {
            self.names_by_metric_name.insert(metric_name(&topic.name), Arc::clone(&topic.name));
        }
        self.by_name.insert(Arc::clone(&topic.name), Arc::new(topic));
    }

    pub(super) fn remove(&mut self, id: Uuid) -> Option<Arc<TopicImage>> {
        let name = self.names_by_id.remove(&id)?;
        let metric_name = metric_name(&name);
        if self.names_by_metric_name.get(&metric_name) == Some(&name) {
            self.names_by_metric_name.remove(&metric_name);
        }
        let topic = self.by_name.remove(&name)?;
        for (index, partition) in &topic.partitions {
            self.move_replicas(id, *index, &partition.replicas, &[]);
        }
        Some(topic)
    }

    /// Adds or replaces a partition.
    pub(super) fn set_partition(
        &mut self,
        id: Uuid,
        index: i32,
        partition: PartitionImage,
    ) -> Result<(), ReplayError> {
        let topic = self.get_mut(id).ok_or(ReplayError::UnknownTopic(id))?;
        let replicas = partition.replicas.clone();
        let previous = topic.partitions.insert(index, Arc::new(partition));
        let previous = previous.as_ref().map_or(&[][..], |previous| &previous.replicas);
        self.move_replicas(id, index, previous, &replicas);
        Ok(())
    }

    /// Changes a partition.
    pub(super) fn change_partition(
        &mut self,
        id: Uuid,
        index: i32,
        change: impl FnOnce(&mut PartitionImage),
    ) -> Result<(), ReplayError> {
        let topic = self.get_mut(id).ok_or(ReplayError::UnknownTopic(id))?;
        let partition = topic.partitions.get_mut(&index);
        let partition = partition.ok_or(ReplayError::UnknownPartition { topic: id, partition: index })?;
        let partition = Arc::make_mut(partition);
        let previous = partition.replicas.clone();
        change(partition);
        if partition.replicas != previous {
            let replicas = partition.replicas.clone();
            self.move_replicas(id, index, &previous, &replicas);
        }
        Ok(())
    }

    fn get_mut(&mut self, id: Uuid) -> Option<&mut TopicImage> {
        let name = self.names_by_id.get(&id)?;
        self.by_name.get_mut(name).map(Arc::make_mut)
    }

    /// Updates `by_broker` when the replicas of a partition change.
    fn move_replicas(&mut self, topic: Uuid, index: i32, from: &[i32], to: &[i32]) {
        let bit = index.rem_euclid(WORD_BITS);
        let key = (topic, index - bit);
        for broker in from.iter().chain(to).filter(|broker| from.contains(broker) != to.contains(broker)) {
            let words = self.by_broker.entry(*broker).or_default();
            let word = words.entry(key).or_default();
            *word = *word & !(1 << bit) | u64::from(to.contains(broker)) << bit;
            if *word == 0 {
                words.remove(&key);
            }
            if words.is_empty() {
                self.by_broker.remove(broker);
            }
        }
    }
}

/// Whether the topic's metric names may collide with those of another topic (Kafka's `Topic.hasCollisionChars`).
fn has_collision_chars(name: &str) -> bool {
    name.contains(['.', '_'])
}

/// The topic's name in metrics (Kafka's `Topic.unifyCollisionChars`).
pub(crate) fn metric_name(name: &str) -> String {
    name.replace('.', "_")
}

#[cfg(test)]
mod tests {
    use millrace_protocol::messages::metadata_records::{
        PartitionChangeRecord, PartitionRecord, RemoveTopicRecord, TopicRecord,
    };

    use super::*;
    use crate::image::ClusterImage;
    use crate::record::MetadataRecord;

    /// Early versions wrote directory 0 for replicas without an assigned directory. In Kafka 4.1 this is `MIGRATING`:
    /// the replica may be in any directory, and is not lost.
    #[test]
    fn old_unassigned_replicas_may_be_in_any_directory() {
        let [migrating, unassigned, lost] = [0, 1, 2].map(|number| Uuid(u128::to_be_bytes(number)));
        assert_eq!(
            (DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, DIRECTORY_LOST),
            (migrating, unassigned, lost)
        );
        let (topic_id, replicas, directories) = (Uuid([7; 16]), vec![1], vec![Uuid([0; 16])]);
        let partition = PartitionRecord { topic_id, replicas, directories, ..Default::default() };
        let records = [TopicRecord { name: "t".to_owned(), topic_id }.into(), partition.into()];
        let (image, _) = ClusterImage::new("c").apply(&records).unwrap();
        let partition = image.topics.by_id(topic_id).unwrap().partitions.values().next().unwrap();
        assert_eq!(partition.directory(1), Some(DIRECTORY_MIGRATING));
    }

    /// Fencing a broker reads only these.
    #[test]
    fn partitions_are_found_by_broker() {
        let topics = [1, 2].map(|id| Uuid([id; 16]));
        let mut records: Vec<MetadataRecord> = Vec::new();
        for (topic_id, replicas) in topics.into_iter().zip([vec![1, 2], vec![2, 3]]) {
            records.push(TopicRecord { name: format!("t{}", topic_id.0[0]), topic_id }.into());
            records.extend((0..100).map(|partition_id| {
                let replicas = replicas.clone();
                PartitionRecord { topic_id, partition_id, replicas, ..Default::default() }.into()
            }));
        }
        let (image, _) = ClusterImage::new("c").apply(&records).unwrap();
        let counts = |image: &ClusterImage| [1, 2, 3, 4].map(|id| image.topics.on_broker(id).count());
        assert_eq!(counts(&image), [100, 200, 100, 0]);
        let moved = PartitionChangeRecord {
            topic_id: topics[0],
            partition_id: 71,
            replicas: Some(vec![2, 4]),
            ..Default::default()
        };
        let (image, _) = image.apply(&[moved.into()]).unwrap();
        assert_eq!(counts(&image), [99, 200, 100, 1]);
        let (topic, index, partition) = image.topics.on_broker(4).next().unwrap();
        assert_eq!((&*topic.name, index, &partition.replicas), ("t1", 71, &vec![2, 4]));
        let (image, _) = image.apply(&[RemoveTopicRecord { topic_id: topics[0] }.into()]).unwrap();
        assert_eq!(counts(&image), [0, 100, 100, 0]);
    }
}
