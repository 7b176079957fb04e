//! Compares the positions of this broker's groups and queues with retention: which unread records will soon be deleted, and which
//! are gone. A partition is read once in a check, and only if a group or a queue is behind. The leaders count the losses of queues.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use millrace_client::DEFAULT_RETENTION_MS;
use millrace_client::net::ConnectionKind;
use millrace_metadata::config::{BacklogConfig, RetentionConfig, TopicConfig};
use millrace_metadata::image::{ClusterImage, ResourceType};
use millrace_partitions::Partition;
use millrace_protocol::Uuid;
use millrace_protocol::messages::describe_log_dirs::{DescribableLogDirTopic, DescribeLogDirsRequest};
use millrace_protocol::messages::describe_replicas::{
    DescribeReplicasRequest, DescribeReplicasRequestReplica,
};
use millrace_protocol::messages::group_topics::GroupTopic;
use millrace_runtime::blocking;
use millrace_runtime::clock::now_ms;

use super::queues::{self, Queue};
use super::{FETCHES_MAX, LATEST, RemoteSearches, TIMEOUT, has_transactions};
use crate::node::coordinators::{Findings, PartitionId, Risks};
use crate::service::Service;

/// The checks follow `log.retention.check.interval.ms` within these limits.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(30);
/// How long other brokers have to search their logs by time.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// A record is at risk when it has used this part of `retention.ms` or `retention.bytes`.
const AT_RISK_FROM: f64 = 0.8;
/// Under the default retention, the age also counts from a record's arrival.
const DEFAULT_RISK_MS: i64 = (DEFAULT_RETENTION_MS as f64 * AT_RISK_FROM) as i64;
/// A larger lag is searched for transaction markers only when it is at risk.
const MARKERS_MAX: i64 = 100;

/// A partition in which some group is behind.
#[derive(Debug, Clone, Copy)]
struct Log {
    start: i64,
    end: i64,
    /// The records before this offset are at risk.
    safe_from: i64,
    /// Those before this one are at risk even for the queue in `retention.queue`.
    within_size_from: i64,
}

/// Checks all groups of this broker regularly, until it is cancelled.
pub async fn watch_retention(service: Arc<Service>) {
    let mut searches = RemoteSearches::default();
    loop {
        let interval = service.config.load().log.retention_check_interval.clamp(INTERVAL_MIN, INTERVAL_MAX);
        tokio::time::sleep(interval).await;
        let image = service.metadata.load();
        let check = Check { service: &service, image: &image, now_ms: now_ms() };
        let queues = queues::read(&service).await;
        let logs = check.read_logs(&queues).await;
        service.groups.set_queue_risks(check.compare_queues(&queues, &logs));
        let risks =
            if logs.is_empty() { Risks::new() } else { check.compare(&logs, interval, &mut searches).await };
        service.groups.set_risks(risks);
    }
}

struct Check<'a> {
    service: &'a Service,
    image: &'a ClusterImage,
    now_ms: i64,
}

impl Check<'_> {
    fn replica(&self, (topic_id, index): PartitionId) -> Option<Arc<Partition>> {
        self.service.partitions.replica(topic_id, index).ok()
    }

    /// `None` for a topic that is only compacted.
    fn retention(&self, topic_id: Uuid) -> Option<RetentionConfig> {
        let (name, settings) = (&self.image.topics.by_id(topic_id)?.name, self.service.config.load());
        let layers =
            self.image.configs.topic_layers(name, &settings.node_id.to_string(), &settings.properties);
        let mut config = TopicConfig::resolve(&layers);
        config.retention.is_default &= self.image.has_safe_defaults();
        config.cleanup.delete.then_some(config.retention)
    }

    /// Also has the coordinator examine the partitions in which a group seems to be beyond the end.
    async fn read_logs(&self, queues: &[Queue]) -> HashMap<PartitionId, Log> {
        let groups = &self.service.groups;
        let mut positions: BTreeMap<PartitionId, (i64, i64)> = BTreeMap::new();
        blocking::in_place(|| {
            groups.for_each_topic(self.image, |_, topic| {
                for (index, position) in topic.positions() {
                    let (slowest, fastest) =
                        positions.entry((topic.topic.id, index)).or_insert((i64::MAX, 0));
                    (*slowest, *fastest) = (position.offset.min(*slowest), position.offset.max(*fastest));
                }
            })
        });
        for (id, offset) in queues.iter().flat_map(|queue| self.unfinished(queue)) {
            let (slowest, _) = positions.entry(id).or_insert((i64::MAX, 0));
            *slowest = offset.min(*slowest);
        }
        let remote =
            positions.keys().filter(|id| self.replica(**id).is_none()).map(|id| (*id, LATEST)).collect();
        let remote_ends = self.service.leaders().remote_offsets(self.image, remote, TIMEOUT).await;
        let (mut behind, mut retentions) = (Vec::new(), HashMap::new());
        let (mut remote_times, mut remote_ages, mut remote_sizes) = (BTreeMap::new(), Vec::new(), Vec::new());
        let mut passed_ends = BTreeMap::new();
        for (id, (offset, fastest)) in positions {
            let replica = self.replica(id);
            let end = replica
                .as_ref()
                .map(|replica| replica.high_watermark())
                .or_else(|| remote_ends.get(&id)?.ok());
            // The high watermark of a follower or of a new leader can be behind a correct commit.
            let log_end = replica.as_ref().map(|replica| replica.log().end_offset()).or(end);
            passed_ends.extend(log_end.filter(|end| fastest > *end).map(|end| (id, end)));
            let Some(end) = end.filter(|end| offset < *end) else { continue };
            let Some(retention) = retentions.entry(id.0).or_insert_with(|| self.retention(id.0)) else {
                continue;
            };
            let safe_ms =
                retention.ms.map(|ms| self.now_ms - (ms as f64 * AT_RISK_FROM) as i64).filter(|ms| *ms > 0);
            if replica.is_none() {
                // In a tiered topic, each search would download records.
                let is_tiered =
                    self.image.topics.by_id(id.0).is_some_and(|topic| self.image.is_tiered(&topic.name));
                if retention.is_default && !is_tiered {
                    remote_ages.push(id);
                } else {
                    remote_times.extend(safe_ms.filter(|_| !is_tiered).map(|ms| (id, ms)));
                }
                remote_sizes.extend(retention.bytes.map(|_| id));
            }
            behind.push((id, offset..end, safe_ms, retention.is_default, retention.bytes));
        }
        groups.find_beyond_end(self.image, passed_ends).await;
        if behind.is_empty() {
            return HashMap::new();
        }
        let ids = behind.iter().map(|(id, ..)| *id).collect();
        let starts = groups.log_starts(self.image, ids).await;
        let mut remote_times =
            self.service.leaders().remote_offsets(self.image, remote_times, SEARCH_TIMEOUT).await;
        remote_times
            .extend(self.remote_ages(remote_ages).await.into_iter().map(|(id, offset)| (id, Ok(offset))));
        let remote_sizes = self.remote_sizes(remote_sizes).await;
        let logs = behind.into_iter().filter_map(|(id, unread, safe_ms, is_default, bytes_max)| {
            let (start, end) = (*starts.get(&id)?, unread.end);
            let (by_time, bytes, local_start) = match self.replica(id) {
                Some(replica) => {
                    let local_start =
                        replica.log().remote_range().map_or(start, |remote| remote.end_offset.max(start));
                    let is_remote = unread.start < local_start;
                    let by_time = if is_default && !is_remote {
                        replica.log().offset_older_than(DEFAULT_RISK_MS, self.now_ms).ok()
                    } else {
                        safe_ms.and_then(|ms| first_since(&replica, ms, is_remote))
                    };
                    (by_time, Some(replica.size_bytes()), local_start)
                }
                None => (
                    remote_times.get(&id).and_then(|found| found.ok()),
                    remote_sizes.get(&id).copied(),
                    start,
                ),
            };
            let by_time = by_time.map(|offset| if offset < 0 { end } else { offset });
            // The estimate assumes that all records have the same size.
            let by_size = bytes.filter(|bytes| *bytes > 0 && local_start < end).zip(bytes_max).map(
                |(bytes, bytes_max)| {
                    end.saturating_sub(
                        (bytes_max as f64 * AT_RISK_FROM / bytes as f64 * (end - local_start) as f64) as i64,
                    )
                },
            );
            let [safe_from, within_size_from] =
                [by_time.max(by_size), by_size].map(|offset| offset.unwrap_or(start).min(end));
            Some((id, Log { start, end, safe_from, within_size_from }))
        });
        blocking::in_place(|| logs.collect())
    }

    /// The offsets before which the default retention puts the records of partitions at risk, according to their leaders.
    async fn remote_ages(&self, ids: Vec<PartitionId>) -> Vec<(PartitionId, i64)> {
        let mut by_leader: BTreeMap<i32, Vec<PartitionId>> = BTreeMap::new();
        for id in ids {
            let Some(partition) = self.image.topics.by_id(id.0).and_then(|topic| topic.partition(id.1))
            else {
                continue;
            };
            by_leader.entry(partition.leader).or_default().push(id);
        }
        let (peers, mut offsets) = (&self.service.peers, Vec::new());
        for (leader, ids) in by_leader {
            let Some(address) = peers.address(self.image, leader) else { continue };
            let replicas = ids.iter().map(|&(topic_id, partition_index)| DescribeReplicasRequestReplica {
                topic_id,
                partition_index,
                flush_offset: -1,
            });
            let request = DescribeReplicasRequest {
                replicas: replicas.collect(),
                age_ms: DEFAULT_RISK_MS,
                ..Default::default()
            };
            let Ok(response) = peers.call(&address, ConnectionKind::Shared, request, SEARCH_TIMEOUT).await
            else {
                continue;
            };
            let found =
                ids.into_iter().zip(response.replicas).map(|(id, replica)| (id, replica.older_offset));
            offsets.extend(found.filter(|(_, offset)| *offset >= 0));
        }
        offsets
    }

    /// The sizes of partitions on their leaders.
    async fn remote_sizes(&self, ids: Vec<PartitionId>) -> HashMap<PartitionId, u64> {
        let mut by_leader: BTreeMap<i32, BTreeMap<String, Vec<i32>>> = BTreeMap::new();
        for (topic_id, index) in ids {
            let Some(topic) = self.image.topics.by_id(topic_id) else { continue };
            let Some(partition) = topic.partition(index) else { continue };
            by_leader
                .entry(partition.leader)
                .or_default()
                .entry(topic.name.to_string())
                .or_default()
                .push(index);
        }
        let (peers, mut sizes) = (&self.service.peers, HashMap::new());
        for (leader, topics) in by_leader {
            let Some(address) = peers.address(self.image, leader) else { continue };
            let topics =
                topics.into_iter().map(|(topic, partitions)| DescribableLogDirTopic { topic, partitions });
            let request = DescribeLogDirsRequest { topics: Some(topics.collect()) };
            let Ok(response) = peers.call(&address, ConnectionKind::Shared, request, TIMEOUT).await else {
                continue;
            };
            for topic in response.results.into_iter().flat_map(|directory| directory.topics) {
                let Some(id) = self.image.topics.by_name(&topic.name).map(|topic| topic.id) else { continue };
                let logs = topic.partitions.iter().filter(|log| !log.is_future_key);
                sizes.extend(
                    logs.map(|log| {
                        ((id, log.partition_index), u64::try_from(log.partition_size).unwrap_or(0))
                    }),
                );
            }
        }
        sizes
    }

    /// The partitions in which a queue has unfinished jobs, each with the first of them.
    fn unfinished(&self, queue: &Queue) -> impl Iterator<Item = (PartitionId, i64)> {
        let behind = queue.positions.iter().filter(|position| position.start_offset >= 0 && position.lag > 0);
        behind.filter_map(|position| {
            Some(((self.image.topics.by_name(&position.topic)?.id, position.index), position.start_offset))
        })
    }

    /// By queue: the topics with partitions at risk.
    fn compare_queues(
        &self,
        queues: &[Queue],
        logs: &HashMap<PartitionId, Log>,
    ) -> BTreeMap<Arc<str>, Vec<GroupTopic>> {
        let mut risks: BTreeMap<_, Vec<GroupTopic>> = BTreeMap::new();
        for queue in queues {
            for (id, offset) in self.unfinished(queue) {
                let (Some(log), Some(topic)) = (logs.get(&id), self.image.topics.by_id(id.0)) else {
                    continue;
                };
                let awaited =
                    BacklogConfig::of(self.image.configs.of(ResourceType::Topic, &topic.name)).queue;
                let safe_from =
                    if awaited == Some(&*queue.name) { log.within_size_from } else { log.safe_from };
                if offset.max(log.start) >= safe_from {
                    continue;
                }

                let topics = risks.entry(Arc::clone(&queue.name)).or_default();
                match topics.last_mut().filter(|last| *last.name == *topic.name) {
                    Some(last) => last.at_risk.push(id.1),
                    None => topics.push(GroupTopic {
                        name: topic.name.to_string(),
                        at_risk: vec![id.1],
                        ..GroupTopic::default()
                    }),
                }
            }
        }
        risks
    }

    /// Stores the losses, and returns the risks.
    async fn compare(
        &self,
        logs: &HashMap<PartitionId, Log>,
        interval: Duration,
        searches: &mut RemoteSearches,
    ) -> Risks {
        let has_markers = has_transactions(self.image);
        let idle_before_ms = self.now_ms - interval.as_millis() as i64;
        let (mut affected, mut risks) = (Vec::new(), Risks::new());
        blocking::in_place(|| {
            self.service.groups.for_each_topic(self.image, |group, topic| {
                for (index, position) in topic.positions() {
                    let id = (topic.topic.id, index);
                    let Some(log) = logs.get(&id).filter(|log| position.offset < log.end) else { continue };
                    // Once markers are deleted, they cannot be told from records.
                    let may_rest_at_markers = has_markers
                        && position.commit_timestamp_ms < idle_before_ms
                        && log.end - position.offset <= MARKERS_MAX;
                    let is_at_risk = position.offset < log.safe_from;
                    if position.offset < log.start || may_rest_at_markers || (has_markers && is_at_risk) {
                        affected.push((Arc::clone(group), id, position.offset, *log));
                    } else if is_at_risk {
                        risks.insert(id, log.safe_from);
                    }
                }
            })
        });
        let remote = affected.iter().filter(|(_, id, ..)| has_markers && self.replica(*id).is_none());
        let unread =
            remote.map(|(_, id, offset, log)| (id.0, id.1, log.start.max(*offset)..log.end)).collect();
        *searches = searches.resume(self.service, self.image, unread, FETCHES_MAX).await;
        blocking::in_place(|| {
            let mut topics: BTreeMap<(Arc<str>, Uuid), Findings> = BTreeMap::new();
            for (group, id, offset, log) in affected {
                let first = offset.max(log.start);
                let next = match self.replica(id) {
                    Some(replica) if has_markers => {
                        let next = replica.skip_markers(first);
                        // The search also skips records that this replica has deleted before the leader. They are no markers.
                        if replica.log_start_offset() > first { first } else { next }
                    }
                    _ => searches.get(id.0, id.1, first).offset,
                };
                if next < log.safe_from {
                    risks.insert(id, log.safe_from);
                }
                if next > offset {
                    let findings = topics.entry((group, id.0)).or_default();
                    findings.starts.insert(id.1, log.start);
                    findings.markers.insert(id.1, first..next);
                }
            }
            for ((group, topic_id), findings) in topics {
                self.service.groups.settle(&group, topic_id, &findings);
            }
        });
        risks
    }
}

/// The first offset with this timestamp or a later one, or -1 as in ListOffsets. `None` after an error.
fn first_since(replica: &Partition, timestamp_ms: i64, includes_tiered: bool) -> Option<i64> {
    let found = if includes_tiered {
        replica.offset_at(timestamp_ms).ok()?
    } else {
        replica.log().offset_for_timestamp(timestamp_ms).ok()?
    };
    Some(found.map_or(-1, |found| found.offset))
}
