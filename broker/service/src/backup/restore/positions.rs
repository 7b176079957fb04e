//! Finds the positions of groups that lie beyond the restored end of their partitions, as after a partial restore point. New
//! records get these offsets, and the groups would skip them.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use millrace_coordinator::GroupRecord;
use millrace_coordinator::share::state::{Key, Operation, Shard, StateRecord};
use millrace_log::TransactionMarker;
use millrace_metadata::image::{ClusterImage, GROUP_METADATA_TOPIC, SHARE_GROUP_STATE_TOPIC};
use millrace_protocol::messages::group_records::{OffsetCommitKey, OffsetCommitValue};
use millrace_protocol::records::{Batch, Batches, RecordsError};
use millrace_protocol::wire::EncodeError;
use millrace_storage::point::{Point, PointTopic};
use tracing::warn;

/// Maximum size of a decompressed batch, as when a coordinator loads its partition.
const BATCH_BYTES_MAX: usize = 256 << 20;

/// A group, a topic and a partition.
type OffsetKey = (String, String, i32);
/// The offset of a record in `__consumer_offsets`, and what it commits or deletes.
type Commit = (i64, Option<OffsetCommitValue>);

/// The positions in one partition of a coordinator's topic.
pub(super) enum Positions {
    /// The topic has none.
    None,
    Offsets {
        committed: BTreeMap<OffsetKey, Commit>,
        /// The commits in open transactions, by producer id.
        pending: HashMap<i64, Vec<(OffsetKey, Commit)>>,
    },
    Queues(Shard, BTreeSet<Key>),
}

impl Positions {
    pub(super) fn of(topic: &str) -> Self {
        match topic {
            GROUP_METADATA_TOPIC => Self::Offsets { committed: BTreeMap::new(), pending: HashMap::new() },
            SHARE_GROUP_STATE_TOPIC => Self::Queues(Shard::new(usize::MAX), BTreeSet::new()),
            _ => Self::None,
        }
    }

    /// Applies the next batches of the partition. The coordinator will report and skip the records that cannot be decoded.
    pub(super) fn replay(&mut self, batches: Bytes) -> Result<(), RecordsError> {
        if matches!(self, Self::None) {
            return Ok(());
        }
        Batches::new(batches).try_for_each(|batch| self.replay_batch(&batch?))
    }

    /// Forgets the commits in open transactions, which a gap has aborted.
    pub(super) fn abort_transactions(&mut self) {
        if let Self::Offsets { pending, .. } = self {
            pending.clear();
        }
    }

    fn replay_batch(&mut self, batch: &Batch) -> Result<(), RecordsError> {
        let (attributes, producer) = (batch.header.attributes, batch.header.producer_id);
        if attributes.is_control() {
            if let (Self::Offsets { committed, pending }, Some(marker)) =
                (self, TransactionMarker::parse(batch))
            {
                let commits = pending.remove(&producer).filter(|_| marker.is_commit).unwrap_or_default();
                for (key, commit) in commits {
                    // The later record wins, not the later marker.
                    if committed.get(&key).is_none_or(|(offset, _)| *offset < commit.0) {
                        committed.insert(key, commit);
                    }
                }
            }
            return Ok(());
        }
        for record in batch.records(BATCH_BYTES_MAX)? {
            let record = record?;
            let (offset, key, value) = (record.offset, record.key.unwrap_or_default(), record.value);
            match self {
                Self::None => {}
                Self::Offsets { committed, pending } => {
                    if let Ok(Some(GroupRecord::OffsetCommit(key, value))) = GroupRecord::decode(key, value) {
                        let (key, commit) = ((key.group, key.topic, key.partition), (offset, value));
                        if attributes.is_transactional() {
                            pending.entry(producer).or_default().push((key, commit));
                        } else {
                            committed.insert(key, commit);
                        }
                    }
                }
                Self::Queues(shard, keys) => {
                    if let Ok(Some(record)) = StateRecord::decode(key, value) {
                        let (StateRecord::Snapshot(key, _) | StateRecord::Update(key, _)) = &record;
                        keys.insert(key.clone());
                        shard.replay(offset, &record);
                    }
                }
            }
        }
        Ok(())
    }

    /// The keys and values of the records that move each position back to the end of its partition in `point`.
    pub(super) fn lowered(
        self,
        point: &Point,
        image: &ClusterImage,
    ) -> Result<Vec<(Bytes, Option<Bytes>)>, EncodeError> {
        if matches!(self, Self::None) {
            return Ok(Vec::new());
        }
        let topics: HashMap<_, _> = point.topics.iter().map(|topic| (topic.name.as_str(), topic)).collect();
        // The coordinator deletes the positions in topics that do not exist.
        let end_of = |topic: &str, index: i32| {
            image.topics.by_name(topic)?;
            let end = |topic: &&PointTopic| Some(topic.partitions.get(usize::try_from(index).ok()?)?.end);
            Some(topics.get(topic).and_then(end).unwrap_or(0))
        };
        let report = |group: &str, topic: &str, partition: i32, position: i64, end: i64| {
            warn!(
                group,
                topic,
                partition,
                "the group had reached offset {position}, but the backup ends at {end}; it continues there"
            );
        };
        let mut records = Vec::new();
        match self {
            Self::None => {}
            Self::Offsets { committed, .. } => {
                for ((group, topic, partition), (_, value)) in committed {
                    let Some((value, end)) = value.zip(end_of(&topic, partition)) else { continue };
                    if value.offset > end {
                        report(&group, &topic, partition, value.offset, end);
                        let value = OffsetCommitValue { offset: end, leader_epoch: -1, ..value };
                        let key = OffsetCommitKey { group, topic, partition };
                        records.push(GroupRecord::OffsetCommit(key, Some(value)).encode()?);
                    }
                }
            }
            Self::Queues(mut shard, keys) => {
                for key in keys {
                    let (_, state) =
                        shard.handle(image, key.clone(), Operation::Read { leader_epoch: -1 }, 0);
                    let (Ok(mut state), Some(topic)) = (state, image.topics.by_id(key.topic_id)) else {
                        continue;
                    };
                    let end = end_of(&topic.name, key.partition).unwrap_or(0);
                    let batch_ends =
                        state.state_batches.iter().map(|batch| batch.last_offset.saturating_add(1));
                    let position = batch_ends.fold(state.start_offset, i64::max);
                    if position > end {
                        report(&key.group_id, &topic.name, key.partition, position, end);
                        state.state_batches.retain_mut(|batch| {
                            batch.last_offset = batch.last_offset.min(end - 1);
                            batch.first_offset <= batch.last_offset
                        });
                        // The partition's leader counts the finished records again.
                        (state.start_offset, state.delivery_complete_count) =
                            (state.start_offset.min(end), 0);
                        state.snapshot_epoch = state.snapshot_epoch.wrapping_add(1);
                        records.push(StateRecord::Snapshot(key, Some(state)).encode()?);
                    }
                }
            }
        }
        Ok(records)
    }
}
