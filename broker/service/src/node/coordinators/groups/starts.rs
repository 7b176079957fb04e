//! Answers OffsetFetch with the log start offset where a group must not skip records. The client then does not use its
//! `auto.offset.reset`.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures_util::future::join_all;
use millrace_client::net::ConnectionKind;
use millrace_coordinator::Shard;
use millrace_metadata::config::earliest_topics;
use millrace_metadata::image::{ClusterImage, ResourceType};
use millrace_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use millrace_protocol::messages::offset_fetch_v10::OffsetFetchResponseTopics;
use millrace_protocol::{ErrorCode, Uuid};
use millrace_runtime::rate_limit::RateLimited;
use tokio::time::Instant;
use tracing::warn;

use super::Groups;

/// The timestamp of ListOffsets that asks for the start of a partition.
const EARLIEST: i64 = -2;
/// How long a request waits for leaders. The heartbeats of its connection wait as long.
const TIMEOUT: Duration = Duration::from_secs(1);
/// After this time without a response, the connection to a leader is closed.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(100);

static NO_START_LOG_LIMIT: RateLimited = RateLimited::new(Duration::from_secs(10));

/// A topic id and the number of a partition.
pub(crate) type PartitionId = (Uuid, i32);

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
                match id.and_then(|id| starts.get(&id)) {
                    Some(&start) if start > committed => {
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

    /// The log start offsets on the leaders that answer. A follower applies retention at other times than its leader.
    pub(crate) async fn log_starts(
        &self,
        image: &ClusterImage,
        ids: Vec<PartitionId>,
    ) -> HashMap<PartitionId, i64> {
        let (mut starts, mut remote) = (HashMap::new(), BTreeMap::new());
        for id in ids {
            if let Ok(partition) = self.partitions.leader(id.0, id.1) {
                starts.insert(id, partition.log_start_offset());
            } else {
                remote.insert(id, EARLIEST);
            }
        }
        for (id, listed) in self.remote_offsets(image, remote, TIMEOUT).await {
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

    /// Asks other brokers for the offsets at these timestamps. The partitions of a leader that does not answer are missing.
    pub(crate) async fn remote_offsets(
        &self,
        image: &ClusterImage,
        timestamps: BTreeMap<PartitionId, i64>,
        timeout: Duration,
    ) -> HashMap<PartitionId, Result<i64, ErrorCode>> {
        let is_search = timestamps.values().any(|timestamp| *timestamp >= 0);
        let mut by_leader: BTreeMap<i32, BTreeMap<String, Vec<ListOffsetsPartition>>> = BTreeMap::new();
        for ((id, partition_index), timestamp) in timestamps {
            let Some(topic) = image.topics.by_id(id) else { continue };
            let Some(partition) = topic.partition(partition_index) else { continue };
            let partitions =
                by_leader.entry(partition.leader).or_default().entry(topic.name.to_string()).or_default();
            partitions.push(ListOffsetsPartition { partition_index, timestamp, ..Default::default() });
        }
        by_leader.remove(&self.config.load().node_id);
        let requests = by_leader.into_iter().map(|(leader, topics)| async move {
            let topics = topics.into_iter().map(|(name, partitions)| ListOffsetsTopic { name, partitions });
            let request =
                ListOffsetsRequest { replica_id: -1, topics: topics.collect(), ..Default::default() };
            if is_search {
                // A search reads from the disk, and would delay the other requests on a shared connection.
                let search = async { self.peers.connect(image, leader).await?.send(request).await };
                return tokio::time::timeout(timeout, search).await.ok()?.ok();
            }
            let address = self.peers.address(image, leader)?;
            let call = self.peers.call(&address, ConnectionKind::Shared, request, CALL_TIMEOUT);
            tokio::time::timeout(timeout, call).await.ok()?.ok()
        });
        let mut offsets = HashMap::new();
        for topic in join_all(requests).await.into_iter().flatten().flat_map(|response| response.topics) {
            let Some(id) = image.topics.by_name(&topic.name).map(|topic| topic.id) else { continue };
            offsets.extend(topic.partitions.into_iter().map(|listed| {
                let offset =
                    if listed.error_code.is_ok() { Ok(listed.offset) } else { Err(listed.error_code) };
                ((id, listed.partition_index), offset)
            }));
        }
        offsets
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
                && positions.is_some_and(|positions| positions.reads_from_start(index));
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
