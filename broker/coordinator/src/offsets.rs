//! OffsetCommit, TxnOffsetCommit, OffsetFetch, OffsetDelete, and the expiry of offsets (Kafka's `OffsetMetadataManager`).

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use millrace_metadata::image::ClusterImage;
use millrace_protocol::messages::group_records::{OffsetCommitKey, OffsetCommitValue};
use millrace_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
};
use millrace_protocol::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use millrace_protocol::messages::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchResponseGroup, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
};
use millrace_protocol::{ErrorCode, Uuid};

use crate::any_group::{AnyGroup, CONSUMER_PROTOCOL_TYPE, Committer};
use crate::committed_state::Offsets;
use crate::group_topics::listed_topics;
use crate::outcome::{Outcome, Reply, Token};
use crate::record::GroupRecord;
use crate::shard::{Now, Shard};
use crate::start::Start;

/// The protocol's value for "no committed offset".
const NO_OFFSET: i64 = -1;
/// Maximum size of an offset record without its strings.
const OFFSET_RECORD_BYTES: usize = 72;

/// An OffsetCommit request for partitions that exist.
#[derive(Debug, Clone, PartialEq)]
pub struct Commit {
    /// Version of the request.
    pub api_version: i16,
    /// The request, with the name and the id of each topic. An unknown id is zero.
    pub request: OffsetCommitRequest,
}

/// When a commit expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expiry {
    Later,
    /// As soon as the log start offset of its partition has passed it. The topic has this id.
    WithRecord(Uuid),
    Now,
}

impl Shard {
    pub(crate) fn commit(&mut self, commit: Commit, now: Now, outcome: &mut Outcome) -> OffsetCommitResponse {
        let checked =
            self.check_commit(&commit, false).and_then(|()| self.check_commit_size(&commit.request));
        if let Err(code) = checked {
            return commit_error(commit.request, code);
        }
        self.classic().keep_committer_alive(
            &commit.request.group_id,
            &commit.request.member_id,
            now,
            outcome,
        );
        self.write_offsets(commit, now, outcome)
    }

    /// TxnOffsetCommit. Append the records in the transaction, and pass them to [`Shard::replay_transactional`]. Changes nothing,
    /// because the append may be rejected.
    #[must_use]
    pub fn commit_transactional(&self, token: Token, commit: Commit, now: Now) -> Outcome {
        let mut outcome = Outcome::default();
        let response =
            match self.check_commit(&commit, true).and_then(|()| self.check_commit_size(&commit.request)) {
                Ok(()) => self.write_offsets(commit, now, &mut outcome),
                Err(code) => commit_error(commit.request, code),
            };
        outcome.reply(token, Reply::Commit(response));
        outcome
    }

    fn write_offsets(&self, commit: Commit, now: Now, outcome: &mut Outcome) -> OffsetCommitResponse {
        let request = commit.request;
        let expire_timestamp = if request.retention_time_ms < 0 {
            -1
        } else {
            now.wall_ms.saturating_add(request.retention_time_ms)
        };
        let mut topics = Vec::with_capacity(request.topics.len());
        for topic in request.topics {
            let topic_id = topic.topic_id;
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in topic.partitions {
                let partition_index = partition.partition_index;
                let metadata = partition.committed_metadata.as_deref().unwrap_or_default();
                let fits = metadata.encode_utf16().count() <= self.settings.offset_metadata_max;
                let error_code = if fits { ErrorCode::NONE } else { ErrorCode::OFFSET_METADATA_TOO_LARGE };
                partitions.push(OffsetCommitResponsePartition { partition_index, error_code });
                if fits {
                    let (group, topic) = (request.group_id.clone(), topic.name.clone());
                    let key = OffsetCommitKey { group, topic, partition: partition_index };
                    let value = OffsetCommitValue {
                        offset: partition.committed_offset,
                        leader_epoch: partition.committed_leader_epoch,
                        metadata: partition.committed_metadata.unwrap_or_default(),
                        commit_timestamp: now.wall_ms,
                        expire_timestamp,
                        topic_id,
                    };
                    outcome.records.push(GroupRecord::OffsetCommit(key, Some(value)));
                }
            }
            topics.push(OffsetCommitResponseTopic { name: topic.name, topic_id, partitions });
        }
        OffsetCommitResponse { topics, ..OffsetCommitResponse::default() }
    }

    fn check_commit(&self, commit: &Commit, is_transactional: bool) -> Result<(), ErrorCode> {
        let request = &commit.request;
        let committer = Committer {
            group_id: &request.group_id,
            member_id: &request.member_id,
            instance_id: request.group_instance_id.as_deref(),
            epoch: request.generation_id_or_member_epoch,
            api_version: commit.api_version,
            is_transactional,
        };
        let partitions = request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |partition| (topic.topic_id, partition.partition_index))
        });
        self.groups().check_committer(committer, partitions)
    }

    /// The offsets of one request are committed atomically, so they must fit into one batch.
    fn check_commit_size(&self, request: &OffsetCommitRequest) -> Result<(), ErrorCode> {
        let partition_bytes = |partition: &OffsetCommitRequestPartition| {
            let metadata = partition.committed_metadata.as_ref().map_or(0, String::len);
            // Longer metadata is rejected per partition and not written.
            metadata.min(4 * self.settings.offset_metadata_max)
        };
        let topic_bytes = |name: &str, partitions: &[OffsetCommitRequestPartition]| {
            let fixed = partitions.len() * (OFFSET_RECORD_BYTES + request.group_id.len() + name.len());
            fixed + partitions.iter().map(partition_bytes).sum::<usize>()
        };
        let bytes: usize =
            request.topics.iter().map(|topic| topic_bytes(&topic.name, &topic.partitions)).sum();
        if bytes <= self.settings.record_bytes_max { Ok(()) } else { Err(ErrorCode::UNKNOWN_SERVER_ERROR) }
    }

    /// The committed offsets of a group, for the requested topics or for all. An unknown group has no
    /// offsets; this is not an error.
    #[must_use]
    pub fn fetch_offsets(&self, request: &OffsetFetchRequestGroup) -> OffsetFetchResponseGroup {
        if let Err(error_code) =
            self.groups().check_fetcher(&request.group_id, request.member_id.as_deref(), request.member_epoch)
        {
            return OffsetFetchResponseGroup {
                group_id: request.group_id.clone(),
                error_code,
                ..Default::default()
            };
        }
        let none = Offsets::new();
        let offsets = self.committed.offsets(&request.group_id).unwrap_or(&none);
        let topics = match &request.topics {
            None => offsets
                .iter()
                .map(|(topic, partitions)| {
                    let partitions = partitions
                        .iter()
                        .map(|(index, committed)| fetched_partition(*index, Some(committed)));
                    OffsetFetchResponseTopics {
                        name: topic.to_string(),
                        partitions: partitions.collect(),
                        ..Default::default()
                    }
                })
                .collect(),
            Some(topics) => topics
                .iter()
                .map(|topic| {
                    let known = offsets.get(topic.name.as_str());
                    let partition =
                        |index: &i32| fetched_partition(*index, known.and_then(|known| known.get(index)));
                    let partitions = topic.partition_indexes.iter().map(partition).collect();
                    OffsetFetchResponseTopics { name: topic.name.clone(), partitions, ..Default::default() }
                })
                .collect(),
        };
        OffsetFetchResponseGroup { group_id: request.group_id.clone(), topics, ..Default::default() }
    }

    /// As [`Shard::fetch_offsets`], with UNSTABLE_OFFSET_COMMIT for partitions in which an open transaction has committed
    /// an offset (KIP-447).
    #[must_use]
    pub fn fetch_stable_offsets(&self, request: &OffsetFetchRequestGroup) -> OffsetFetchResponseGroup {
        let mut response = self.fetch_offsets(request);
        for topic in &mut response.topics {
            for partition in &mut topic.partitions {
                let index = partition.partition_index;
                if self.committed.pending.contains(&request.group_id, &topic.name, index) {
                    *partition = fetched_partition(index, None);
                    partition.error_code = ErrorCode::UNSTABLE_OFFSET_COMMIT;
                }
            }
        }
        response
    }

    /// Adds the partitions that a group without members reads from their start because they were empty, with the offsets that a
    /// Java consumer would have committed there. Kafka's tools reset only what a request for all offsets returns, so
    /// `--to-latest --all-topics` would otherwise leave their records to the group. Returns their topic ids and numbers.
    pub fn add_empty_partitions(
        &self,
        image: &ClusterImage,
        response: &mut OffsetFetchResponseGroup,
    ) -> Vec<(Uuid, i32)> {
        let (id, mut added) = (&response.group_id, Vec::new());
        if !self.groups().get(id).is_some_and(AnyGroup::is_empty) {
            return added;
        }

        for topic in &mut response.topics {
            let Some(positions) = self.positions_in(image, id, &topic.name) else { continue };
            for mark in positions.stored.iter().flat_map(|stored| &stored.marks) {
                let index = mark.partition;
                if let Start::WasEmpty(committed_offset) = positions.start(index)
                    && self.committed.offset(id, &topic.name, index).is_none()
                    && !self.committed.pending.contains(id, &topic.name, index)
                {
                    let partition = fetched_partition(index, None);
                    topic.partitions.push(OffsetFetchResponsePartitions { committed_offset, ..partition });
                    added.push((positions.topic.id, index));
                }
            }
            topic.partitions.sort_by_key(|partition| partition.partition_index);
        }
        added
    }

    /// Adds the time of each commit, which Kafka's response lacks.
    pub fn add_commit_times(&self, response: &mut OffsetFetchResponseGroup) {
        for topic in &mut response.topics {
            for partition in &mut topic.partitions {
                let committed =
                    self.committed.offset(&response.group_id, &topic.name, partition.partition_index);
                partition.commit_timestamp = committed.map_or(0, |committed| committed.commit_timestamp);
            }
        }
    }

    pub(crate) fn delete_offsets(
        &self,
        request: OffsetDeleteRequest,
        outcome: &mut Outcome,
    ) -> OffsetDeleteResponse {
        if let Err(error_code) = self.check_delete_offsets(&request.group_id) {
            return OffsetDeleteResponse { error_code, ..OffsetDeleteResponse::default() };
        }
        let mut topics = Vec::with_capacity(request.topics.len());
        for topic in request.topics {
            let subscribed = self.groups().is_subscribed_to(&request.group_id, &topic.name);
            let error_code = if subscribed { ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC } else { ErrorCode::NONE };
            let mut partitions = Vec::with_capacity(topic.partitions.len());
            for partition in topic.partitions {
                let partition_index = partition.partition_index;
                let known = self.committed.offset(&request.group_id, &topic.name, partition_index).is_some()
                    || self.committed.pending.contains(&request.group_id, &topic.name, partition_index);
                if known && !subscribed {
                    let group = &request.group_id;
                    outcome.records.push(GroupRecord::offset_tombstone(group, &topic.name, partition_index));
                }
                partitions.push(OffsetDeleteResponsePartition { partition_index, error_code });
            }
            topics.push(OffsetDeleteResponseTopic { name: topic.name, partitions });
        }
        OffsetDeleteResponse { topics, ..OffsetDeleteResponse::default() }
    }

    fn check_delete_offsets(&self, group_id: &str) -> Result<(), ErrorCode> {
        if group_id.is_empty() {
            return Err(ErrorCode::INVALID_GROUP_ID);
        }
        let group = self.groups().get(group_id).filter(|group| !matches!(group, AnyGroup::Share(_)));
        let group = group.ok_or(ErrorCode::GROUP_ID_NOT_FOUND)?;
        // Subscriptions are only known for consumers.
        if group.is_empty() || group.protocol_type() == CONSUMER_PROTOCOL_TYPE {
            Ok(())
        } else {
            Err(ErrorCode::NON_EMPTY_GROUP)
        }
    }

    /// Deletes the offsets of topics that no longer exist. `exists` receives the topic's name, and its id at the
    /// time of the commit (zero if unknown).
    pub fn delete_topic_offsets(&self, exists: impl Fn(&str, Uuid) -> bool) -> Outcome {
        let mut outcome = Outcome::default();
        for (id, group) in self.committed.iter() {
            for (topic, partitions) in &group.offsets {
                for (partition, committed) in partitions {
                    if !exists(topic, committed.topic_id) {
                        outcome.records.push(GroupRecord::offset_tombstone(id, topic, *partition));
                    }
                }
            }
            for (topic, partition) in self.committed.only_pending(id) {
                if !exists(topic, self.committed.pending.topic_id(id, topic, partition)) {
                    outcome.records.push(GroupRecord::offset_tombstone(id, topic, partition));
                }
            }
        }
        outcome
    }

    /// Deletes expired offsets, and empty groups without offsets. As in Kafka, share groups never expire.
    pub(crate) fn expire_offsets(&self, wall_ms: i64, outcome: &mut Outcome) {
        let none = Offsets::new();
        for group in self.groups().iter().filter(|group| !matches!(group, AnyGroup::Share(_))) {
            let id = group.id();
            if self.committed.streams_groups.member_count(id).is_some_and(|members| members > 0) {
                continue;
            }
            let offsets = self.committed.offsets(id).unwrap_or(&none);
            let mut remaining = self.committed.only_pending(id).count();
            for (topic, partitions) in offsets {
                for (partition, committed) in partitions {
                    if self.expiry(group, (topic, *partition), committed, wall_ms) == Expiry::Now {
                        outcome.records.push(GroupRecord::offset_tombstone(id, topic, *partition));
                    } else {
                        remaining += 1;
                    }
                }
            }
            // A group that crashes or hangs before its first commit is kept, so that lists of groups show it and its unread
            // records.
            if remaining == 0 && group.is_empty() && !self.stored_topics.has_dormant(id) {
                outcome.records.extend(group.tombstones());
            }
        }
    }

    /// The commits of a group that stay only until their records are deleted: their topic names, partitions and offsets.
    pub fn overdue_commits<'a>(
        &'a self,
        id: &str,
        now: Now,
    ) -> impl Iterator<Item = (&'a str, (Uuid, i32), i64)> + use<'a> {
        let (group, wall_ms) = (self.groups().get(id), now.wall_ms.saturating_sub(self.clock_uncertainty_ms));
        self.committed.offsets(id).into_iter().flatten().flat_map(move |(topic, partitions)| {
            partitions.iter().filter_map(move |(&index, commit)| {
                match self.expiry(group?, (topic, index), commit, wall_ms) {
                    Expiry::WithRecord(topic_id) => Some((&**topic, (topic_id, index), commit.offset)),
                    Expiry::Later | Expiry::Now => None,
                }
            })
        })
    }

    /// Deletes the commits of each topic in which all are [overdue](Shard::overdue_commits) and below their offsets in `starts`.
    /// They expire together, because the first deletion ends the protection of the topic's added and empty partitions.
    #[must_use]
    pub fn expire_overdue(&self, id: &str, starts: &HashMap<(Uuid, i32), i64>, now: Now) -> Outcome {
        let mut outcome = Outcome::default();
        let overtaken: HashSet<_> = self
            .overdue_commits(id, now)
            .filter(|(_, partition, offset)| starts.get(partition).is_some_and(|start| offset < start))
            .map(|(topic, (_, index), _)| (topic, index))
            .collect();
        for (topic, partitions) in self.committed.offsets(id).into_iter().flatten() {
            if partitions.keys().all(|index| overtaken.contains(&(&**topic, *index))) {
                let tombstones =
                    partitions.keys().map(|index| GroupRecord::offset_tombstone(id, topic, *index));
                outcome.records.extend(tombstones);
            }
        }
        outcome
    }

    fn expiry(
        &self,
        group: AnyGroup<'_>,
        (topic, partition): (&Arc<str>, i32),
        offset: &OffsetCommitValue,
        wall_ms: i64,
    ) -> Expiry {
        let Some(start_ms) = group.retention_start_ms(offset.commit_timestamp) else { return Expiry::Later };
        if group.is_subscribed_to(topic)
            || listed_topics(&self.metadata.image, group.id()).any(|listed| listed == &**topic)
            || self.committed.pending.contains(group.id(), topic, partition)
            || self.committed.streams_groups.member_count(group.id()).is_some_and(|members| members > 0)
        {
            return Expiry::Later;
        }

        // Kafka counts from the commit with the consumer protocol, so a quiet group can lose its offsets during a restart.
        let stored = self.stored_topics.named(group.id(), topic);
        let start_ms = stored.map_or(start_ms, |stored| stored.unsubscribed_timestamp_ms.max(start_ms));
        let age_ms = wall_ms.saturating_sub(start_ms.max(offset.commit_timestamp));
        let (retention_ms, unread_retention_ms) = match offset.expire_timestamp {
            // The consumer did not request a retention time.
            ..0 => (self.settings.offsets_retention_ms, self.settings.unread_offsets_retention_ms),
            expire_ms => (expire_ms.saturating_sub(offset.commit_timestamp), 0),
        };

        match self.metadata.image.topics.by_name(topic) {
            _ if age_ms < retention_ms => Expiry::Later,
            Some(topic) if age_ms < unread_retention_ms && offset.offset >= 0 => Expiry::WithRecord(topic.id),
            _ => Expiry::Now,
        }
    }
}

/// The response if all partitions fail with the same error.
fn commit_error(request: OffsetCommitRequest, error_code: ErrorCode) -> OffsetCommitResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| OffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code,
        });
        OffsetCommitResponseTopic {
            partitions: partitions.collect(),
            name: topic.name,
            topic_id: topic.topic_id,
        }
    });
    OffsetCommitResponse { topics: topics.collect(), ..OffsetCommitResponse::default() }
}

fn fetched_partition(
    partition_index: i32,
    committed: Option<&OffsetCommitValue>,
) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: committed.map_or(NO_OFFSET, |committed| committed.offset),
        committed_leader_epoch: committed.map_or(-1, |committed| committed.leader_epoch),
        metadata: Some(committed.map(|committed| committed.metadata.clone()).unwrap_or_default()),
        ..OffsetFetchResponsePartitions::default()
    }
}
