//! Committed offsets of consumer groups: commit, fetch and delete.

pub(super) mod transactional;

use std::collections::{HashMap, HashSet};

use millrace_coordinator::{Commit, Input, Reply};
use millrace_metadata::acls::{Operation, Resource};
use millrace_metadata::image::ClusterImage;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestTopic, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
};
use millrace_protocol::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use millrace_protocol::messages::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponse,
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};

use super::context::RequestContext;
use super::groups::coordinate;
use crate::authorization::Access;
use crate::coordinators::Groups;
use crate::metadata::MetadataView;

/// The first version of OffsetFetch with an error code for the whole response.
const FIRST_WITH_ERROR: i16 = 2;
/// The first version of OffsetFetch with several groups (KIP-709).
const FIRST_WITH_GROUPS: i16 = 8;

/// OffsetCommit (`KafkaApis.handleOffsetCommitRequest`).
pub(super) async fn offset_commit(
    groups: &Groups,
    metadata: &MetadataView,
    context: &RequestContext,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let group = request.group_id.clone();
    commit_known(metadata, context, request, |commit| groups.handle(&group, Input::Commit(commit))).await
}

/// Rejects the partitions that do not exist or that the client may not read. `send` takes the others to the coordinator.
async fn commit_known<F: Future<Output = Result<Reply, ErrorCode>>>(
    metadata: &MetadataView,
    context: &RequestContext,
    mut request: OffsetCommitRequest,
    send: impl FnOnce(Commit) -> F,
) -> OffsetCommitResponse {
    let image = metadata.load();
    let (mut known, mut topic_ids, mut topics) = (Vec::new(), Vec::new(), Vec::new());
    for OffsetCommitRequestTopic { name, partitions } in std::mem::take(&mut request.topics) {
        let allowed = context.access.check_topic(Operation::READ, &name);
        let (partitions, unknown): (Vec<_>, Vec<_>) = partitions.into_iter().partition(|partition| {
            allowed.is_ok() && partition_exists(&image, &name, partition.partition_index)
        });
        if !unknown.is_empty() {
            let partitions = unknown.iter().map(|partition| OffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: allowed.err().unwrap_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            });
            let partitions = partitions.collect();
            topics.push(OffsetCommitResponseTopic { name: name.clone(), partitions });
        }
        if !partitions.is_empty() {
            topic_ids.push(image.topics.by_name(&name).map(|topic| topic.id).unwrap_or_default());
            known.push(OffsetCommitRequestTopic { name, partitions });
        }
    }
    if !known.is_empty() {
        request.topics = known;
        let mut failed = commit_response(&request, ErrorCode::NONE);
        let commit = Commit { api_version: context.api_version, request, topic_ids };
        let committed = match send(commit).await {
            Ok(Reply::Commit(response)) => response.topics,
            other => {
                let code = other.err().unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR);
                let partitions = failed.iter_mut().flat_map(|topic| &mut topic.partitions);
                partitions.for_each(|partition| partition.error_code = code);
                failed
            }
        };
        merge(&mut topics, committed, |topic| (&topic.name, &mut topic.partitions));
    }
    OffsetCommitResponse { topics, ..OffsetCommitResponse::default() }
}

/// The topics of a response with the same code for all partitions.
pub(super) fn commit_response(
    request: &OffsetCommitRequest,
    error_code: ErrorCode,
) -> Vec<OffsetCommitResponseTopic> {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| OffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code,
        });
        OffsetCommitResponseTopic { name: topic.name.clone(), partitions: partitions.collect() }
    });
    topics.collect()
}

/// OffsetDelete: deletes committed offsets of topics that the group does not subscribe to (KIP-496).
pub(super) async fn offset_delete(
    groups: &Groups,
    metadata: &MetadataView,
    access: &Access,
    mut request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let image = metadata.load();
    let mut unknown = Vec::new();
    for topic in &mut request.topics {
        let allowed = access.check_topic(Operation::READ, &topic.name);
        let partitions = std::mem::take(&mut topic.partitions);
        let (known, unknown_partitions): (Vec<_>, Vec<_>) = partitions.into_iter().partition(|partition| {
            allowed.is_ok() && partition_exists(&image, &topic.name, partition.partition_index)
        });
        topic.partitions = known;
        if !unknown_partitions.is_empty() {
            let partitions = unknown_partitions.iter().map(|partition| OffsetDeleteResponsePartition {
                partition_index: partition.partition_index,
                error_code: allowed.err().unwrap_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            });
            let partitions = partitions.collect();
            unknown.push(OffsetDeleteResponseTopic { name: topic.name.clone(), partitions });
        }
    }
    request.topics.retain(|topic| !topic.partitions.is_empty());
    let group = request.group_id.clone();
    match coordinate!(groups, &group, Input::DeleteOffsets(request), DeleteOffsets) {
        Ok(mut response) if response.error_code.is_ok() => {
            merge(&mut response.topics, unknown, |topic| (&topic.name, &mut topic.partitions));
            response
        }
        Ok(response) => response,
        Err(error_code) => OffsetDeleteResponse { error_code, ..OffsetDeleteResponse::default() },
    }
}

fn partition_exists(image: &ClusterImage, topic: &str, index: i32) -> bool {
    image.topics.by_name(topic).is_some_and(|topic| topic.partition(index).is_some())
}

/// Appends `more` to `topics`, so that each topic occurs once. `name_and_partitions` returns a topic's name and partitions.
fn merge<T, P>(
    topics: &mut Vec<T>,
    more: Vec<T>,
    name_and_partitions: impl Fn(&mut T) -> (&String, &mut Vec<P>),
) {
    let positions: HashMap<String, usize> = topics
        .iter_mut()
        .enumerate()
        .map(|(position, topic)| (name_and_partitions(topic).0.clone(), position))
        .collect();
    for mut topic in more {
        let (name, partitions) = name_and_partitions(&mut topic);
        match positions.get(name) {
            Some(position) => name_and_partitions(&mut topics[*position]).1.append(partitions),
            None => topics.push(topic),
        }
    }
}

/// OffsetFetch. With `require_stable`, an offset that an open transaction will change is an error (KIP-447).
pub(super) async fn offset_fetch(
    groups: &Groups,
    context: &RequestContext,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    if context.api_version >= FIRST_WITH_GROUPS {
        let mut fetched = Vec::new();
        for group in distinct(request.groups) {
            fetched.push(fetch_group(groups, &context.access, &group, request.require_stable).await);
        }
        return OffsetFetchResponse { groups: fetched, ..OffsetFetchResponse::default() };
    }
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| OffsetFetchRequestTopics {
            name: topic.name,
            partition_indexes: topic.partition_indexes,
        });
        topics.collect()
    });
    let group =
        OffsetFetchRequestGroup { group_id: request.group_id, topics, ..OffsetFetchRequestGroup::default() };
    let group = distinct(vec![group]).pop().unwrap_or_default();
    let mut fetched = fetch_group(groups, &context.access, &group, request.require_stable).await;
    if fetched.error_code.is_err() && context.api_version < FIRST_WITH_ERROR {
        fetched.topics = partition_errors(group.topics.iter().flatten(), fetched.error_code);
    }
    let topics = fetched.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| OffsetFetchResponsePartition {
            partition_index: partition.partition_index,
            committed_offset: partition.committed_offset,
            committed_leader_epoch: partition.committed_leader_epoch,
            metadata: partition.metadata,
            error_code: partition.error_code,
        });
        OffsetFetchResponseTopic { name: topic.name, partitions: partitions.collect() }
    });
    OffsetFetchResponse {
        topics: topics.collect(),
        error_code: fetched.error_code,
        ..OffsetFetchResponse::default()
    }
}

/// Topics that the client may not describe get an error if it has named them, and are omitted otherwise.
async fn fetch_group(
    groups: &Groups,
    access: &Access,
    group: &OffsetFetchRequestGroup,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let failed = |error_code| OffsetFetchResponseGroup {
        group_id: group.group_id.clone(),
        error_code,
        ..OffsetFetchResponseGroup::default()
    };
    if let Err(code) = access.check(Operation::DESCRIBE, Resource::group(&group.group_id)) {
        return failed(code);
    }
    let fetched = groups
        .read_committed(&group.group_id, |shard| {
            if require_stable { shard.fetch_stable_offsets(group) } else { shard.fetch_offsets(group) }
        })
        .await;
    let mut fetched = fetched.unwrap_or_else(failed);
    if fetched.error_code.is_ok() {
        fetched.topics.retain(|topic| access.allows(Operation::DESCRIBE, Resource::topic(&topic.name)));
        let named = group.topics.iter().flatten();
        let denied = named.filter(|topic| access.check_topic(Operation::DESCRIBE, &topic.name).is_err());
        fetched.topics.extend(partition_errors(denied, ErrorCode::TOPIC_AUTHORIZATION_FAILED));
    }
    fetched
}

/// Removes duplicates, which could make a response much larger than its request.
fn distinct(mut groups: Vec<OffsetFetchRequestGroup>) -> Vec<OffsetFetchRequestGroup> {
    let mut with_all_topics = HashSet::new();
    groups.retain(|group| group.topics.is_some() || with_all_topics.insert(group.group_id.clone()));
    let mut seen = HashMap::<(String, String), HashSet<i32>>::new();
    for group in &mut groups {
        for topic in group.topics.iter_mut().flatten() {
            let seen = seen.entry((group.group_id.clone(), topic.name.clone())).or_default();
            topic.partition_indexes.retain(|index| seen.insert(*index));
        }
    }
    groups
}

/// An error for each partition.
fn partition_errors<'a>(
    topics: impl Iterator<Item = &'a OffsetFetchRequestTopics>,
    error_code: ErrorCode,
) -> Vec<OffsetFetchResponseTopics> {
    let topics = topics.map(|topic| {
        let partitions = topic.partition_indexes.iter().map(|index| OffsetFetchResponsePartitions {
            partition_index: *index,
            committed_offset: -1,
            metadata: Some(String::new()),
            error_code,
            ..OffsetFetchResponsePartitions::default()
        });
        OffsetFetchResponseTopics { name: topic.name.clone(), partitions: partitions.collect() }
    });
    topics.collect()
}
