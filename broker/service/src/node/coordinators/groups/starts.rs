//! Answers OffsetFetch with the log start offset where a group must not skip records. The client then does not use its
//! `auto.offset.reset`.

use std::collections::HashMap;
use std::time::Duration;

use millrace_coordinator::Shard;
use millrace_metadata::config::earliest_topics;
use millrace_metadata::image::{ClusterImage, ResourceType};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::offset_fetch::OffsetFetchResponseTopics;
use millrace_runtime::rate_limit::RateLimited;
use tokio::time::Instant;
use tracing::warn;

use super::Groups;
use crate::node::leader::{Leaders, PartitionId};

/// How long a request waits for leaders. The heartbeats of its connection wait as long.
const TIMEOUT: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(100);

static NO_START_LOG_LIMIT: RateLimited = RateLimited::new(Duration::from_secs(10));

impl Groups {
    /// Completes the response to an OffsetFetch that has named its partitions. Errors of partitions stay. Commits stay too,
    /// unless their topic is in `consumer.earliest.topics` and their record is deleted.
    ///
    /// # Errors
    /// As [`Groups::read`]. `COORDINATOR_LOAD_IN_PROGRESS` while a start is not known; these partitions then have that error too.
    pub async fn add_start_offsets(
        &self,
        group: &str,
        topics: &mut [OffsetFetchResponseTopics],
    ) -> Result<(), ErrorCode> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let image = self.metadata.load();
            let wanted = self.read(group, |shard| needing_start(shard, &image, group, topics))?;
            if wanted.is_empty() {
                return Ok(());
            }
            let id = |topic: &OffsetFetchResponseTopics, at: usize| {
                Some((image.topics.by_name(&topic.name)?.id, topic.partitions[at].partition_index))
            };
            let ids = wanted.iter().filter_map(|(topic, at)| id(&topics[*topic], *at)).collect();
            let starts = self.log_starts(&image, ids).await;
            let (mut missing, is_last) = (None, Instant::now() >= deadline);
            for (topic, at) in wanted {
                let topic = &mut topics[topic];
                let id = id(topic, at);
                let partition = &mut topic.partitions[at];
                let committed = partition.committed_offset;
                let start = id.and_then(|id| {
                    starts
                        .get(&id)
                        .copied()
                        .or_else(|| is_last.then(|| self.first_start(&image, group, id))?)
                });
                match start {
                    Some(start) if start > committed => {
                        (partition.committed_offset, partition.committed_leader_epoch) = (start, -1);
                    }
                    None if committed < 0 || id.is_some_and(|id| self.has_deleted(id, committed)) => {
                        missing = Some(format!("{}-{}", topic.name, partition.partition_index));
                        if is_last {
                            partition.error_code = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
                        }
                    }
                    _ => {}
                }
            }
            let Some(partition) = missing else { return Ok(()) };
            if is_last {
                if let Some(suppressed) = NO_START_LOG_LIMIT.admit() {
                    warn!(
                        ?group,
                        suppressed,
                        "a consumer waits until the leader of {partition} reports its first offset"
                    );
                }
                return Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Raises the offsets of [`Shard::add_empty_partitions`] to the log start offsets, as far as their leaders answer. A tool may
    /// commit them, and an offset before the start would leave the remaining records to `auto.offset.reset`.
    pub async fn raise_to_log_starts(
        &self,
        image: &ClusterImage,
        added: Vec<PartitionId>,
        topics: &mut [OffsetFetchResponseTopics],
    ) {
        let starts = self.log_starts(image, added).await;
        for topic in topics {
            let Some(id) = image.topics.by_name(&topic.name).map(|topic| topic.id) else { continue };
            for partition in &mut topic.partitions {
                if let Some(start) = starts.get(&(id, partition.partition_index)) {
                    partition.committed_offset = partition.committed_offset.max(*start);
                }
            }
        }
    }

    /// The log start offset of a partition that was empty when the group subscribed, unless it is known to have moved. Many groups have such
    /// a partition, and its absent leader must not keep them from the others.
    fn first_start(&self, image: &ClusterImage, group: &str, id: PartitionId) -> Option<i64> {
        let name = &image.topics.by_id(id.0)?.name;
        let start =
            self.read(group, |shard| shard.positions_in(image, group, name)?.start(id.1).first_log_start());
        start.ok()?.filter(|start| !self.has_deleted(id, *start))
    }

    /// The log start offsets on the leaders that answer.
    pub(crate) async fn log_starts(
        &self,
        image: &ClusterImage,
        ids: Vec<PartitionId>,
    ) -> HashMap<PartitionId, i64> {
        let mut starts = HashMap::new();
        for (id, listed) in self.leaders().starts(image, &ids, TIMEOUT).await {
            let start = match listed {
                // With ACLs, a broker may have the permission to copy a topic but not to describe it.
                Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
                    self.partitions.replica(id.0, id.1).map(|replica| replica.log_start_offset())
                }
                listed => listed,
            };
            starts.extend(start.ok().filter(|start| *start >= 0).map(|start| (id, start)));
        }
        starts
    }

    pub(super) fn leaders(&self) -> Leaders<'_> {
        Leaders::new(&self.partitions, &self.peers, self.config.load().node_id)
    }
}

/// The positions in `topics`, and in their partitions, of the answers that depend on the log start offset.
fn needing_start(
    shard: &Shard,
    image: &ClusterImage,
    group: &str,
    topics: &[OffsetFetchResponseTopics],
) -> Vec<(usize, usize)> {
    let (mut wanted, mut assigned) = (Vec::new(), HashMap::new());
    for (topic_at, topic) in topics.iter().enumerate() {
        let positions = shard.positions_in(image, group, &topic.name);
        let is_listed =
            earliest_topics(image.configs.of(ResourceType::Group, group)).any(|name| name == topic.name);
        for (at, partition) in topic.partitions.iter().enumerate() {
            let index = partition.partition_index;
            let is_added = partition.committed_offset < 0
                && positions.is_some_and(|positions| positions.start(index).is_first_record());
            if partition.error_code.is_err() || !(is_listed || is_added) {
                continue;
            }
            // A member can learn of a new partition before its coordinator does.
            let exists = positions.is_some_and(|positions| positions.topic.partition(index).is_some())
                || assigned
                    .entry(&topic.name)
                    .or_insert_with(|| shard.assigned_partitions(group, &topic.name))
                    .contains(&index);
            wanted.extend(exists.then_some((topic_at, at)));
        }
    }
    wanted
}
