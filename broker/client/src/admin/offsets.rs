//! Offsets of partitions (list, delete records) and committed offsets of groups (fetch, commit, delete).

use std::collections::BTreeSet;

use futures_util::StreamExt;
use millrace_protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsTopic,
};
use millrace_protocol::messages::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};
use millrace_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use millrace_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    OffsetCommitResponsePartition,
};
use millrace_protocol::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
    OffsetDeleteResponsePartition,
};
use millrace_protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use millrace_protocol::{ApiKey, ErrorCode, Request};

use super::stalled::StalledLeaders;
use super::types::{GroupOffsets, ListedOffset, OffsetSpec, ResultsByKey};
use super::{Admin, check_and_sort, missing_result};
use crate::client::{CoordinatorType, Target, leader_in};
use crate::cluster::{LAST_WITH_NAMES, TopicScope};
use crate::consumer::completed_fetch::CompletedFetch;
use crate::error::ClientError;
use crate::group_protocol::numbers_by_topic;
use crate::topic_partition::{CommittedOffset, IsolationLevel, TopicPartition, by_partition, by_topic};

/// The first OffsetFetch version with several groups per request (KIP-709).
pub(super) const FIRST_WITH_SEVERAL_GROUPS: i16 = 8;
/// Maximum number of concurrent requests if each group or partition needs its own.
pub(super) const CONCURRENT_REQUESTS: usize = 8;

impl Admin {
    /// Looks up offsets. With [`IsolationLevel::ReadCommitted`] the latest offset is the last stable offset.
    ///
    /// # Errors
    /// [`ClientError::Unsupported`] if a broker does not support the lookup. Other errors of a partition are
    /// in its result.
    pub async fn list_offsets(
        &self,
        partitions: Vec<(TopicPartition, OffsetSpec)>,
        isolation: IsolationLevel,
    ) -> Result<ResultsByKey<TopicPartition, ListedOffset>, ClientError> {
        let version_min = partitions.iter().map(|(_, spec)| spec.since_version()).max().unwrap_or(0);
        let build_request = |partitions: &[(TopicPartition, OffsetSpec)], version| {
            let entry = |partition_index, timestamp| ListOffsetsPartition {
                partition_index,
                timestamp,
                ..Default::default()
            };
            let topics = by_topic(partitions.iter().map(|(name, spec)| (name, spec.code())), entry);
            ListOffsetsRequest {
                replica_id: -1,
                isolation_level: if version >= 2 { isolation.code() } else { 0 },
                topics: topics
                    .into_iter()
                    .map(|(name, partitions)| ListOffsetsTopic { name, partitions })
                    .collect(),
                timeout_ms: self.timeout_ms(),
            }
        };
        let results = self.send_to_leaders(partitions, version_min, build_request, |response| {
            let topics = response.topics.into_iter().map(|topic| (topic.name, topic.partitions));
            partition_results(ApiKey::ListOffsets, topics, |partition| {
                let listed = ListedOffset {
                    offset: partition.offset,
                    timestamp_ms: partition.timestamp,
                    leader_epoch: Some(partition.leader_epoch).filter(|epoch| *epoch >= 0),
                };
                (partition.partition_index, partition.error_code, listed)
            })
        });
        let results = results.await;
        let mut errors = results.iter().filter_map(|(_, result)| result.as_ref().err());
        match errors.find(|error| matches!(error, ClientError::Unsupported { .. })) {
            Some(error) => Err(error.clone()),
            None => Ok(results),
        }
    }

    /// The timestamp of the first record at or after each offset, in milliseconds since 1970; `None` if there is no
    /// such record yet. A group's lag in time is the age of the record at its committed offset. The time limit
    /// applies to each offset, but a leader that has exceeded it is not asked again.
    pub async fn record_timestamps(
        &self,
        offsets: Vec<(TopicPartition, i64)>,
    ) -> ResultsByKey<TopicPartition, Option<i64>> {
        let stalled = &StalledLeaders::default();
        let timestamps = futures_util::stream::iter(offsets).map(|(partition, offset)| async move {
            let (call, leader) = (self.with_deadline(), self.client.cluster().leader(&partition));
            let timestamp = stalled.guard(leader, call.record_timestamp(&partition, offset)).await;
            (partition, timestamp)
        });
        timestamps.buffered(CONCURRENT_REQUESTS).collect().await
    }

    async fn record_timestamp(
        &self,
        partition: &TopicPartition,
        mut offset: i64,
    ) -> Result<Option<i64>, ClientError> {
        loop {
            let fetched = self.fetch_at(partition, offset, IsolationLevel::ReadUncommitted, 1).await;
            let fetched = fetched.map(|data| data.records.and_then(|records| records.in_memory().cloned()));
            let bytes = match fetched.map(Option::unwrap_or_default) {
                Ok(bytes) if bytes.is_empty() => return Ok(None),
                Err(error) if error.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) => {
                    let first = self.earliest_offset(partition).await?;
                    if first <= offset {
                        return Ok(None);
                    }
                    // The record was deleted.
                    offset = first;
                    continue;
                }
                fetched => fetched?,
            };
            let failed = |error| ClientError::Records { partition: partition.clone(), error };
            let mut fetch = CompletedFetch::new(partition.clone(), 0, bytes, Vec::new(), true);
            while let Some(batch) = fetch.next_batch(&mut offset).map_err(failed)? {
                if let Some(record) = batch.records().next() {
                    return Ok(Some(record.map_err(failed)?.timestamp_ms));
                }
                offset = batch.next_offset();
            }
        }
    }

    /// Reads from the leader without waiting. The response contains the first batch, whatever its size is (KIP-74).
    pub(super) async fn fetch_at(
        &self,
        partition: &TopicPartition,
        fetch_offset: i64,
        isolation: IsolationLevel,
        partition_max_bytes: i32,
    ) -> Result<PartitionData, ClientError> {
        let mut call = self.client.call(Target::Leader(partition.clone()));
        call.options.version_max = LAST_WITH_NAMES;
        let build_request = |_| fetch_request([(partition, fetch_offset)], isolation, partition_max_bytes);
        let read = |response: FetchResponse| {
            let mut partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
            let data = partitions.next().unwrap_or_default();
            ClientError::check(ApiKey::Fetch, data.error_code, partition.to_string())?;
            Ok(data)
        };
        self.send_call(&call, build_request, read).await
    }

    pub(super) async fn earliest_offset(&self, partition: &TopicPartition) -> Result<i64, ClientError> {
        let partitions = vec![(partition.clone(), OffsetSpec::Earliest)];
        let listed = self.list_offsets(partitions, IsolationLevel::ReadUncommitted).await?;
        let listed = listed.into_iter().next().map(|(_, listed)| listed);
        listed.unwrap_or_else(missing_result).map(|listed| listed.offset)
    }

    /// Deletes the records before each offset; -1 means the high watermark. Returns the new first offset.
    ///
    /// # Errors
    /// None. Errors of a partition are in its result.
    pub async fn delete_records(
        &self,
        before: Vec<(TopicPartition, i64)>,
    ) -> Result<ResultsByKey<TopicPartition, i64>, ClientError> {
        let build_request = |partitions: &[(TopicPartition, i64)], _| {
            let entry = |partition_index, offset| DeleteRecordsPartition { partition_index, offset };
            let topics = by_topic(partitions.iter().map(|(name, offset)| (name, *offset)), entry);
            let topic = |(name, partitions)| DeleteRecordsTopic { name, partitions };
            DeleteRecordsRequest {
                topics: topics.into_iter().map(topic).collect(),
                timeout_ms: self.timeout_ms(),
            }
        };
        let deleted = self.send_to_leaders(before, 0, build_request, |response| {
            let topics = response.topics.into_iter().map(|topic| (topic.name, topic.partitions));
            let read = |partition: DeleteRecordsPartitionResult| {
                (partition.partition_index, partition.error_code, partition.low_watermark)
            };
            partition_results(ApiKey::DeleteRecords, topics, read)
        });
        Ok(deleted.await)
    }

    /// Sends requests about partitions to their leaders.
    pub(super) async fn send_to_leaders<I: Clone, R: Request, T>(
        &self,
        partitions: Vec<(TopicPartition, I)>,
        version_min: i16,
        build_request: impl Fn(&[(TopicPartition, I)], i16) -> R,
        read: impl Fn(R::Response) -> ResultsByKey<TopicPartition, T>,
    ) -> ResultsByKey<TopicPartition, T> {
        let locate = async |partitions: Vec<TopicPartition>, is_retry: bool| {
            let mut cluster = self.client.cluster();
            let mut failure = None;
            if is_retry || partitions.iter().any(|partition| cluster.leader(partition).is_none()) {
                let topics: BTreeSet<String> =
                    partitions.iter().map(|partition| partition.topic.to_string()).collect();
                match self.client.metadata(TopicScope::Named(topics.into_iter().collect())).await {
                    Ok(view) => cluster = view,
                    Err(error) => failure = Some(error),
                }
            }
            let leaders = partitions.into_iter().map(|partition| {
                let leader = leader_in(&cluster, &partition);
                (partition, leader.map_err(|error| failure.clone().unwrap_or(error)))
            });
            leaders.collect()
        };
        self.send_to_brokers(partitions, version_min, locate, build_request, |_, response| read(response))
            .await
    }

    /// The committed offsets of a group, for these partitions or for all.
    ///
    /// # Errors
    /// If the coordinator is unreachable, and errors of the group.
    pub async fn list_group_offsets(
        &self,
        group: &str,
        partitions: Option<Vec<TopicPartition>>,
    ) -> Result<GroupOffsets, ClientError> {
        self.fetch_offsets(group, partitions, false).await
    }

    /// Like [`Admin::list_group_offsets`]; `require_stable` returns a retriable error for partitions
    /// with pending transactions (KIP-447).
    pub(crate) async fn fetch_offsets(
        &self,
        group: &str,
        partitions: Option<Vec<TopicPartition>>,
        require_stable: bool,
    ) -> Result<GroupOffsets, ClientError> {
        let build_request =
            |version| offset_fetch_request(group, partitions.as_deref(), require_stable, version);
        let target = Target::Coordinator(group.to_owned());
        self.send(target, build_request, |response| group_offsets(only_group(group, response))).await
    }

    /// The committed offsets of several groups, with one request per coordinator if it supports that
    /// (KIP-709).
    ///
    /// # Errors
    /// None. Errors of a group are in its result.
    pub async fn list_offsets_of_groups(
        &self,
        groups: Vec<String>,
    ) -> Result<ResultsByKey<String, GroupOffsets>, ClientError> {
        let all_offsets_of = |(group, ()): &(String, ())| OffsetFetchRequestGroup {
            group_id: group.clone(),
            ..Default::default()
        };
        let build_request = |groups: &[(String, ())], _| OffsetFetchRequest {
            groups: groups.iter().map(all_offsets_of).collect(),
            only_commits: true,
            ..Default::default()
        };
        let read = |_, response: OffsetFetchResponse| {
            response.groups.into_iter().map(|group| (group.group_id.clone(), group_offsets(group))).collect()
        };
        let call = &self.with_deadline();
        let fetched = call
            .send_to_coordinators(
                CoordinatorType::Group,
                groups,
                FIRST_WITH_SEVERAL_GROUPS,
                build_request,
                read,
            )
            .await;
        let one_by_one = futures_util::stream::iter(fetched).map(|(group, result)| async move {
            let result = match result {
                Err(ClientError::Unsupported { .. }) => call.list_group_offsets(&group, None).await,
                result => result,
            };
            (group, result)
        });
        Ok(one_by_one.buffered(CONCURRENT_REQUESTS).collect().await)
    }

    /// Commits offsets for an empty group.
    ///
    /// # Errors
    /// If the coordinator is unreachable. Errors of a partition are in its result.
    pub async fn alter_group_offsets(
        &self,
        group: &str,
        offsets: Vec<(TopicPartition, CommittedOffset)>,
    ) -> Result<ResultsByKey<TopicPartition, ()>, ClientError> {
        let request = OffsetCommitRequest { group_id: group.to_owned(), ..Default::default() };
        self.commit_offsets(request, &offsets).await
    }

    /// Commits offsets for the group and member in `request`.
    pub(crate) async fn commit_offsets(
        &self,
        request: OffsetCommitRequest,
        offsets: &[(TopicPartition, CommittedOffset)],
    ) -> Result<ResultsByKey<TopicPartition, ()>, ClientError> {
        let entry = |partition_index, offset: &CommittedOffset| OffsetCommitRequestPartition {
            partition_index,
            committed_offset: offset.offset,
            committed_leader_epoch: offset.leader_epoch.unwrap_or(-1),
            committed_metadata: Some(offset.metadata.clone()),
        };
        let topics = by_topic(offsets.iter().map(|(name, offset)| (name, offset)), entry).into_iter();
        let topics = topics.map(|(name, partitions)| OffsetCommitRequestTopic {
            name,
            partitions,
            ..Default::default()
        });
        let target = Target::Coordinator(request.group_id.clone());
        let request = OffsetCommitRequest { topics: topics.collect(), ..request };
        let build_request = |version| OffsetCommitRequest {
            group_instance_id: request.group_instance_id.clone().filter(|_| version >= 7),
            ..request.clone()
        };
        self.send(target, build_request, |response| {
            let topics = response.topics.into_iter().map(|topic| (topic.name, topic.partitions));
            let read = |partition: OffsetCommitResponsePartition| {
                (partition.partition_index, partition.error_code, ())
            };
            let results = partition_results(ApiKey::OffsetCommit, topics, read);
            check_and_sort(offsets.iter().map(|(name, _)| name.clone()), results)
        })
        .await
    }

    /// Deletes committed offsets. The group must not be subscribed to the topics.
    ///
    /// # Errors
    /// If the coordinator is unreachable, and errors of the group. Errors of a partition are in its result.
    pub async fn delete_group_offsets(
        &self,
        group: &str,
        partitions: Vec<TopicPartition>,
    ) -> Result<ResultsByKey<TopicPartition, ()>, ClientError> {
        let entry = |partition_index, ()| OffsetDeleteRequestPartition { partition_index };
        let topics = by_topic(partitions.iter().map(|name| (name, ())), entry).into_iter();
        let topics = topics.map(|(name, partitions)| OffsetDeleteRequestTopic { name, partitions });
        let request = OffsetDeleteRequest { group_id: group.to_owned(), topics: topics.collect() };
        let api = ApiKey::OffsetDelete;
        self.send(
            Target::Coordinator(group.to_owned()),
            |_| request.clone(),
            |response| {
                ClientError::check(api, response.error_code, format!("group {group}"))?;
                let topics = response.topics.into_iter().map(|topic| (topic.name, topic.partitions));
                let read = |partition: OffsetDeleteResponsePartition| {
                    (partition.partition_index, partition.error_code, ())
                };
                check_and_sort(partitions.iter().cloned(), partition_results(api, topics, read))
            },
        )
        .await
    }
}

/// Requests the offsets of one group. Old versions have another format for the same content.
fn offset_fetch_request(
    group: &str,
    partitions: Option<&[TopicPartition]>,
    require_stable: bool,
    version: i16,
) -> OffsetFetchRequest {
    let topics = partitions.map(numbers_by_topic);
    let require_stable = require_stable && version >= 7;
    if version < FIRST_WITH_SEVERAL_GROUPS {
        let topic = |(name, partition_indexes)| OffsetFetchRequestTopic { name, partition_indexes };
        let topics = topics.map(|topics| topics.into_iter().map(topic).collect());
        return OffsetFetchRequest {
            group_id: group.to_owned(),
            topics,
            require_stable,
            ..Default::default()
        };
    }
    let topic = |(name, partition_indexes)| OffsetFetchRequestTopics {
        name,
        partition_indexes,
        ..Default::default()
    };
    let topics = topics.map(|topics| topics.into_iter().map(topic).collect());
    let group = OffsetFetchRequestGroup { group_id: group.to_owned(), topics, ..Default::default() };
    let only_commits = partitions.is_none();
    OffsetFetchRequest { groups: vec![group], require_stable, only_commits, ..Default::default() }
}

/// The only group in a response, converted from the old format if necessary.
fn only_group(group: &str, mut response: OffsetFetchResponse) -> OffsetFetchResponseGroup {
    response.groups.pop().unwrap_or_else(|| {
        let topics = response.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|partition| OffsetFetchResponsePartitions {
                partition_index: partition.partition_index,
                committed_offset: partition.committed_offset,
                committed_leader_epoch: partition.committed_leader_epoch,
                metadata: partition.metadata,
                error_code: partition.error_code,
                ..Default::default()
            });
            OffsetFetchResponseTopics {
                name: topic.name,
                partitions: partitions.collect(),
                ..Default::default()
            }
        });
        OffsetFetchResponseGroup {
            group_id: group.to_owned(),
            topics: topics.collect(),
            error_code: response.error_code,
        }
    })
}

fn group_offsets(group: OffsetFetchResponseGroup) -> Result<GroupOffsets, ClientError> {
    let api = ApiKey::OffsetFetch;
    ClientError::check(api, group.error_code, format!("group {}", group.group_id))?;
    let topics = group.topics.into_iter().map(|topic| (topic.name, topic.partitions));
    let offsets = partition_results(api, topics, |partition| {
        let committed = CommittedOffset {
            offset: partition.committed_offset,
            leader_epoch: Some(partition.committed_leader_epoch).filter(|epoch| *epoch >= 0),
            metadata: partition.metadata.unwrap_or_default(),
        };
        let committed = Some(committed).filter(|committed| committed.offset >= 0);
        (partition.partition_index, partition.error_code, committed)
    });
    Ok(offsets.into_iter().collect())
}

/// A request that reads each partition from an offset, and does not wait.
pub(super) fn fetch_request<'a>(
    offsets: impl IntoIterator<Item = (&'a TopicPartition, i64)>,
    isolation: IsolationLevel,
    partition_max_bytes: i32,
) -> FetchRequest {
    let entry = |partition, fetch_offset| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes,
        ..Default::default()
    };
    let topics = by_topic(offsets, entry).into_iter();
    let topics = topics.map(|(topic, partitions)| FetchTopic { topic, partitions, ..Default::default() });
    FetchRequest { isolation_level: isolation.code(), topics: topics.collect(), ..Default::default() }
}

/// Converts the partitions of a response. `read` returns the number, error code and value of each.
pub(super) fn partition_results<E, T>(
    api: ApiKey,
    topics: impl Iterator<Item = (String, Vec<E>)>,
    read: impl Fn(E) -> (i32, ErrorCode, T),
) -> ResultsByKey<TopicPartition, T> {
    let entries = by_partition(topics, |entry| {
        let (number, code, value) = read(entry);
        (number, (code, value))
    });
    let result = |(name, (code, value)): (TopicPartition, (ErrorCode, T))| {
        let checked = ClientError::check(api, code, name.to_string());
        (name, checked.map(|()| value))
    };
    entries.into_iter().map(result).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_protocol::{Message, encode_to_bytes};

    #[test]
    fn all_versions_can_request_partitions_and_since_2_whole_groups() {
        let some = [TopicPartition::new("t", 0), TopicPartition::new("t", 1)];
        for version in OffsetFetchRequest::VERSIONS.iter() {
            let request = offset_fetch_request("g", Some(&some), true, version);
            encode_to_bytes(&request, version).unwrap();
            if version >= 2 {
                encode_to_bytes(&offset_fetch_request("g", None, false, version), version).unwrap();
            }
        }
    }

    #[test]
    fn a_group_has_offsets_or_an_error() {
        let partition = |partition_index, committed_offset| OffsetFetchResponsePartitions {
            partition_index,
            committed_offset,
            ..Default::default()
        };
        let partitions = vec![partition(0, 5), partition(1, -1)];
        let topics = vec![OffsetFetchResponseTopics { name: "t".into(), partitions, ..Default::default() }];
        let group = |error_code| OffsetFetchResponseGroup {
            group_id: "g".into(),
            topics: topics.clone(),
            error_code,
        };
        let offsets = group_offsets(group(ErrorCode::NONE)).unwrap();
        assert_eq!(offsets[&TopicPartition::new("t", 0)], Ok(Some(CommittedOffset::at(5))));
        assert_eq!(offsets[&TopicPartition::new("t", 1)], Ok(None));
        let error = group_offsets(group(ErrorCode::NOT_COORDINATOR)).unwrap_err();
        assert_eq!(error.code(), Some(ErrorCode::NOT_COORDINATOR));
    }
}
