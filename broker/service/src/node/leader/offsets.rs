//! The offsets of partitions on their leaders. A leader that was replaced may still answer; `confirm.rs` rules that out.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures_util::future::join_all;
use millrace_client::net::ConnectionKind;
use millrace_metadata::image::ClusterImage;
use millrace_partitions::{Failure, FetchIsolation};
use millrace_protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsTopic,
};
use millrace_protocol::{ErrorCode, Uuid};
use millrace_runtime::blocking;

use super::{CALL_TIMEOUT, Leaders, Link, isolation_level, unavailable};

/// The timestamps that ask for the end and the start of a partition.
pub(crate) const LATEST: i64 = -1;
pub(crate) const EARLIEST: i64 = -2;
/// Asks for the record with the largest timestamp (KIP-734).
pub(crate) const MAX_TIMESTAMP: i64 = -3;

/// A topic id and the number of a partition.
pub(crate) type PartitionId = (Uuid, i32);

/// An offset is -1 if all records are older than its timestamp. The partitions of a leader that does not answer are missing.
pub(crate) type Offsets = HashMap<PartitionId, Result<i64, ErrorCode>>;

/// What to ask one leader.
pub(crate) struct OffsetQuery {
    pub(crate) timestamps: BTreeMap<PartitionId, i64>,
    pub(crate) isolation: FetchIsolation,
    /// Whether the leader must be in the epoch that the image names.
    pub(crate) checks_epoch: bool,
}

impl OffsetQuery {
    pub(crate) fn new(timestamps: BTreeMap<PartitionId, i64>) -> Self {
        Self { timestamps, isolation: FetchIsolation::HighWatermark, checks_epoch: false }
    }
}

impl Leaders<'_> {
    /// The log start offsets. A follower applies retention at other times than its leader.
    pub(crate) async fn starts(
        self,
        image: &ClusterImage,
        ids: &[PartitionId],
        timeout: Duration,
    ) -> Offsets {
        self.offsets(image, ids, EARLIEST, FetchIsolation::HighWatermark, timeout).await
    }

    /// The high watermarks. A new leader has an error until it knows which records are committed (KIP-207).
    pub(crate) async fn ends(self, image: &ClusterImage, ids: &[PartitionId], timeout: Duration) -> Offsets {
        self.offsets(image, ids, LATEST, FetchIsolation::HighWatermark, timeout).await
    }

    /// The offsets at [`EARLIEST`], [`LATEST`] or a time.
    pub(crate) async fn offsets(
        self,
        image: &ClusterImage,
        ids: &[PartitionId],
        timestamp: i64,
        isolation: FetchIsolation,
        timeout: Duration,
    ) -> Offsets {
        let (mut offsets, mut remote) = (Offsets::new(), BTreeMap::new());
        for &id in ids {
            if let Ok(partition) = self.partitions.leader(id.0, id.1) {
                let offset = match timestamp {
                    EARLIEST => Ok(partition.log_start_offset()),
                    0.. => blocking::in_place(|| partition.offset_at(timestamp))
                        .map(|found| found.map_or(-1, |found| found.offset))
                        .map_err(|failure| failure.code),
                    _ => partition.latest_offset(isolation),
                };
                offsets.insert(id, offset);
            } else {
                remote.insert(id, timestamp);
            }
        }
        offsets.extend(self.isolated_offsets(image, remote, isolation, timeout).await);
        offsets
    }

    /// Asks other brokers for the offsets at these timestamps, all at the same time.
    pub(crate) async fn remote_offsets(
        self,
        image: &ClusterImage,
        timestamps: BTreeMap<PartitionId, i64>,
        timeout: Duration,
    ) -> Offsets {
        self.isolated_offsets(image, timestamps, FetchIsolation::HighWatermark, timeout).await
    }

    /// As [`Leaders::remote_offsets`], up to the end that `isolation` allows.
    pub(crate) async fn isolated_offsets(
        self,
        image: &ClusterImage,
        timestamps: BTreeMap<PartitionId, i64>,
        isolation: FetchIsolation,
        timeout: Duration,
    ) -> Offsets {
        let mut by_leader: BTreeMap<i32, BTreeMap<PartitionId, i64>> = BTreeMap::new();
        for (id, timestamp) in timestamps {
            if let Some(partition) = image.topics.by_id(id.0).and_then(|topic| topic.partition(id.1)) {
                by_leader.entry(partition.leader).or_default().insert(id, timestamp);
            }
        }
        by_leader.remove(&self.node_id);
        let requests = by_leader.into_iter().map(|(leader, timestamps)| {
            let is_search = timestamps.values().any(|timestamp| *timestamp >= 0);
            let query = OffsetQuery { isolation, ..OffsetQuery::new(timestamps) };
            tokio::time::timeout(timeout, async move {
                if is_search {
                    let connection = self.connect(image, leader).await?;
                    Link::Own(&connection).offsets(image, query, timeout).await
                } else {
                    self.link(image, leader, ConnectionKind::Shared)?
                        .offsets(image, query, CALL_TIMEOUT)
                        .await
                }
            })
        });
        join_all(requests).await.into_iter().filter_map(|response| response.ok()?.ok()).flatten().collect()
    }
}

impl Link<'_> {
    pub(crate) async fn offsets(
        &self,
        image: &ClusterImage,
        query: OffsetQuery,
        timeout: Duration,
    ) -> Result<Offsets, Failure> {
        self.list(image, query, timeout, |listed| listed.offset).await
    }

    /// As [`Link::offsets`], with the timestamps of the found records in place of their offsets.
    pub(crate) async fn timestamps(
        &self,
        image: &ClusterImage,
        query: OffsetQuery,
        timeout: Duration,
    ) -> Result<Offsets, Failure> {
        self.list(image, query, timeout, |listed| listed.timestamp).await
    }

    async fn list(
        &self,
        image: &ClusterImage,
        query: OffsetQuery,
        timeout: Duration,
        value: fn(&ListOffsetsPartitionResponse) -> i64,
    ) -> Result<Offsets, Failure> {
        let mut by_topic: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
        for ((id, partition_index), timestamp) in query.timestamps {
            let Some(topic) = image.topics.by_id(id) else { continue };
            let Some(partition) = topic.partition(partition_index) else { continue };
            let current_leader_epoch = if query.checks_epoch { partition.leader_epoch } else { -1 };
            let partition = ListOffsetsPartition { partition_index, current_leader_epoch, timestamp };
            by_topic.entry(&topic.name).or_default().push(partition);
        }
        let topics = by_topic
            .into_iter()
            .map(|(name, partitions)| ListOffsetsTopic { name: name.to_owned(), partitions })
            .collect();
        let isolation_level = isolation_level(query.isolation);
        let request = ListOffsetsRequest { replica_id: -1, isolation_level, topics, ..Default::default() };
        let mut offsets = Offsets::new();
        for topic in self.send(request, timeout).await.map_err(unavailable)?.topics {
            let Some(id) = image.topics.by_name(&topic.name).map(|topic| topic.id) else { continue };
            offsets.extend(topic.partitions.into_iter().map(|listed| {
                let offset =
                    if listed.error_code.is_ok() { Ok(value(&listed)) } else { Err(listed.error_code) };
                ((id, listed.partition_index), offset)
            }));
        }
        Ok(offsets)
    }
}
