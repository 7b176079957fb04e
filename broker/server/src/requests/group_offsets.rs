//! Committed offsets of consumer groups: commit, fetch and delete.

pub(super) mod transactional;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use millrace_coordinator::{Commit, Input, Reply, Shard};
use millrace_metadata::acls::{Operation, Resource};
use millrace_metadata::image::ClusterImage;
use millrace_protocol::messages::group_topics::GroupTopics;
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
use millrace_protocol::{ErrorCode, Uuid};
use millrace_service::Service;
use millrace_service::node::authorization::Access;
use millrace_service::node::coordinators::{CommitSender, Groups};
use millrace_service::node::metadata::MetadataView;

use super::context::RequestContext;
use super::groups::coordinate;

/// The first version of OffsetFetch with an error code for the whole response.
const FIRST_WITH_ERROR: i16 = 2;
/// The first version of OffsetFetch with several groups (KIP-709).
const FIRST_WITH_GROUPS: i16 = 8;
/// The first version of OffsetCommit and OffsetFetch with topic ids instead of names (KIP-848).
const FIRST_WITH_TOPIC_IDS: i16 = 10;
/// librdkafka's `OFFSET_STORED`. If its assignment has changed during the request, it uses the offset of an unstable partition
/// despite the error, and -1 would make it jump to the end.
const ASK_AGAIN: i64 = -1000;

/// OffsetCommit (`KafkaApis.handleOffsetCommitRequest`).
pub(super) async fn offset_commit(
    groups: &Groups,
    metadata: &MetadataView,
    context: &RequestContext,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    context.session.state.rejoin.on_offsets();
    let (group, has_ids) = (request.group_id.clone(), context.api_version >= FIRST_WITH_TOPIC_IDS);
    let send = |commit| groups.handle(&group, Input::Commit(commit));
    commit_known(groups, metadata, context, request, has_ids, send).await
}

/// Rejects the partitions that do not exist or that the client may not read. `send` takes the others to the coordinator.
/// `has_ids` is whether the request has topic ids instead of names.
async fn commit_known<F: Future<Output = Result<Reply, ErrorCode>>>(
    groups: &Groups,
    metadata: &MetadataView,
    context: &RequestContext,
    request: OffsetCommitRequest,
    has_ids: bool,
    send: impl FnOnce(Commit) -> F,
) -> OffsetCommitResponse {
    let image = metadata.load();
    let (mut known, mut topics) = (Vec::new(), Vec::new());
    for OffsetCommitRequestTopic { mut name, mut topic_id, partitions } in request.topics {
        let allowed = resolve(&image, &context.access, has_ids, &mut name, &mut topic_id)
            .and_then(|()| context.access.check_topic(Operation::READ, &name));
        let (partitions, unknown): (Vec<_>, Vec<_>) = partitions.into_iter().partition(|partition| {
            allowed.is_ok() && partition_exists(&image, &name, partition.partition_index)
        });
        if !unknown.is_empty() {
            let topic = OffsetCommitRequestTopic { name: name.clone(), topic_id, partitions: unknown };
            let code = allowed.err().unwrap_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
            topics.extend(commit_response(&[topic], code));
        }
        if !partitions.is_empty() {
            known.push(OffsetCommitRequestTopic { name, topic_id, partitions });
        }
    }
    if !known.is_empty() {
        let mut committed = commit_response(&known, ErrorCode::NONE);
        let request = OffsetCommitRequest { topics: known, ..request };
        let sender = CommitSender {
            connection: context.session.state.number.0,
            closed: &context.session.closed,
            client_id: context.client_id.as_deref().unwrap_or_default(),
            address: context.client().address,
        };
        groups.note_committer(&request, sender);
        match send(Commit { api_version: context.api_version, request }).await {
            Ok(Reply::Commit(response)) => committed = response.topics,
            other => {
                let code = other.err().unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR);
                let partitions = committed.iter_mut().flat_map(|topic| &mut topic.partitions);
                partitions.for_each(|partition| partition.error_code = code);
            }
        }
        merge(&mut topics, committed, |topic| (&topic.name, &mut topic.partitions));
    }
    OffsetCommitResponse { topics, ..OffsetCommitResponse::default() }
}

/// Sets the name of a topic that a request names by id, or the reverse. An unknown name keeps the zero id.
fn resolve(
    image: &ClusterImage,
    access: &Access,
    has_ids: bool,
    name: &mut String,
    id: &mut Uuid,
) -> Result<(), ErrorCode> {
    if has_ids {
        *name = image.topics.by_id(*id).ok_or_else(|| access.unknown_topic_id())?.name.to_string();
    } else {
        *id = topic_id(image, name);
    }
    Ok(())
}

fn topic_id(image: &ClusterImage, name: &str) -> Uuid {
    image.topics.by_name(name).map(|topic| topic.id).unwrap_or_default()
}

/// The topics of a response with the same code for all partitions.
pub(super) fn commit_response(
    topics: &[OffsetCommitRequestTopic],
    error_code: ErrorCode,
) -> Vec<OffsetCommitResponseTopic> {
    let topics = topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| OffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code,
        });
        let (name, topic_id) = (topic.name.clone(), topic.topic_id);
        OffsetCommitResponseTopic { name, topic_id, partitions: partitions.collect() }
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
    service: &Service,
    context: &RequestContext,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    context.session.state.rejoin.on_offsets();
    let Service { groups, metadata, .. } = service;
    let options = FetchOptions {
        require_stable: request.require_stable,
        only_commits: request.only_commits,
        include_commit_times: request.include_commit_times,
    };
    let mut response = OffsetFetchResponse::default();
    if context.api_version >= FIRST_WITH_GROUPS {
        let mut described = HashSet::new();
        for group in distinct(request.groups) {
            let mut fetched = fetch_group(groups, metadata, context, &group, options).await;
            if request.include_group_topics
                && fetched.error_code.is_ok()
                && described.insert(group.group_id.clone())
            {
                match group_topics(groups, &context.access, group.group_id).await {
                    Ok(topics) => response.group_topics.push(topics),
                    Err(code) => fetched.error_code = code,
                }
            }
            response.groups.push(fetched);
        }
        if request.include_verdicts {
            let ids = response
                .groups
                .iter()
                .filter(|group| group.error_code.is_ok())
                .map(|group| group.group_id.as_str())
                .collect();
            // The future is large, and consumers do not need it.
            response.verdicts =
                Box::pin(service.verdicts(&context.access, ids, request.include_charts)).await;
        }
        return response;
    }
    let topics = request.topics.map(|topics| {
        let topics = topics.into_iter().map(|topic| OffsetFetchRequestTopics {
            name: topic.name,
            topic_id: Uuid::ZERO,
            partition_indexes: topic.partition_indexes,
        });
        topics.collect()
    });
    let group =
        OffsetFetchRequestGroup { group_id: request.group_id, topics, ..OffsetFetchRequestGroup::default() };
    let group = distinct(vec![group]).pop().unwrap_or_default();
    let mut fetched = fetch_group(groups, metadata, context, &group, options).await;
    // aiokafka reads only the errors of partitions. Without them, it finds no commit and resets its position.
    let must_retry =
        matches!(fetched.error_code, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS | ErrorCode::NOT_COORDINATOR);
    if must_retry || (fetched.error_code.is_err() && context.api_version < FIRST_WITH_ERROR) {
        let topics = group.topics.iter().flatten();
        fetched.topics = topics.map(|topic| partition_errors(topic, fetched.error_code)).collect();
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
    (response.topics, response.error_code) = (topics.collect(), fetched.error_code);
    response
}

/// The topics of a group that the client may describe.
async fn group_topics(groups: &Groups, access: &Access, id: String) -> Result<GroupTopics, ErrorCode> {
    let mut topics = groups.topics_of(&id).await?;
    topics.retain(|topic| access.allows(Operation::DESCRIBE, Resource::topic(&topic.name)));
    Ok(GroupTopics { group_id: id, topics })
}

/// The fields of an [`OffsetFetchRequest`] that apply to each of its groups.
#[derive(Debug, Clone, Copy)]
struct FetchOptions {
    require_stable: bool,
    only_commits: bool,
    include_commit_times: bool,
}

/// Topics that the client may not describe get an error if it has named them, and are omitted otherwise.
async fn fetch_group(
    groups: &Arc<Groups>,
    metadata: &MetadataView,
    context: &RequestContext,
    group: &OffsetFetchRequestGroup,
    FetchOptions { require_stable, only_commits, include_commit_times }: FetchOptions,
) -> OffsetFetchResponseGroup {
    let response = |error_code, topics| OffsetFetchResponseGroup {
        group_id: group.group_id.clone(),
        topics,
        error_code,
    };
    let (access, has_ids) = (&context.access, context.api_version >= FIRST_WITH_TOPIC_IDS);
    if let Err(code) = access.check(Operation::DESCRIBE, Resource::group(&group.group_id)) {
        return response(code, Vec::new());
    }
    let image = metadata.load();
    let (mut allowed, mut failed) = (Vec::new(), Vec::new());
    for topic in group.topics.iter().flatten() {
        let (mut name, mut id) = (topic.name.clone(), topic.topic_id);
        let checked = resolve(&image, access, has_ids, &mut name, &mut id);
        match checked.and_then(|()| access.check_topic(Operation::DESCRIBE, &name)) {
            Ok(()) => {
                let partition_indexes = topic.partition_indexes.clone();
                allowed.push(OffsetFetchRequestTopics { name, topic_id: id, partition_indexes });
            }
            Err(code) => failed.push(partition_errors(topic, code)),
        }
    }
    let request = OffsetFetchRequestGroup {
        group_id: group.group_id.clone(),
        member_id: group.member_id.clone(),
        member_epoch: group.member_epoch,
        topics: group.topics.is_some().then_some(allowed),
    };
    if let Err(code) = groups.await_undeletes(&request).await {
        return response(code, Vec::new());
    }
    let mut added = Vec::new();
    let read = |shard: &Shard| {
        let mut fetched =
            if require_stable { shard.fetch_stable_offsets(&request) } else { shard.fetch_offsets(&request) };
        if request.topics.is_none() && !only_commits {
            added = shard.add_empty_partitions(&image, &mut fetched);
        }
        if include_commit_times {
            shard.add_commit_times(&mut fetched);
        }
        if has_ids {
            for topic in &mut fetched.topics {
                topic.topic_id = topic_id(&image, &topic.name);
                hide_earlier_topic(shard, &group.group_id, topic);
            }
        }
        fetched
    };
    let fetched = groups.read_committed(&group.group_id, read).await;
    let mut fetched = fetched.unwrap_or_else(|code| response(code, Vec::new()));
    if fetched.error_code.is_ok() {
        fetched.topics.retain(|topic| {
            let is_deleted = has_ids && topic.topic_id.is_zero();
            !is_deleted && access.allows(Operation::DESCRIBE, Resource::topic(&topic.name))
        });
        if group.topics.is_some() {
            groups
                .protect_new_topics(
                    &group.group_id,
                    &fetched.topics,
                    context.session.state.connected_since.ms(),
                )
                .await;
            match groups.add_start_offsets(&group.group_id, &mut fetched.topics).await {
                Ok(()) => groups.mark_partitions(&group.group_id, &fetched.topics).await,
                Err(code) => ask_to_retry(&mut fetched, code, require_stable),
            }
        } else if !added.is_empty() {
            groups.raise_to_log_starts(&image, added, &mut fetched.topics).await;
        }
        fetched.topics.extend(failed);
    }
    fetched
}

/// Answers a request whose start offsets have failed with `code`. Some clients give up on a coordinator that keeps loading, but
/// wait for a stable offset without a limit.
fn ask_to_retry(fetched: &mut OffsetFetchResponseGroup, code: ErrorCode, require_stable: bool) {
    let mut partitions = fetched.topics.iter().flat_map(|topic| &topic.partitions);
    let is_unstable = require_stable && partitions.any(|partition| partition.error_code == code);
    if !is_unstable {
        fetched.error_code = code;
    }
    for partition in fetched.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if !is_unstable {
            *partition = no_offset(partition.partition_index, code);
        } else if partition.error_code == code {
            *partition = no_offset(partition.partition_index, ErrorCode::UNSTABLE_OFFSET_COMMIT);
            partition.committed_offset = ASK_AGAIN;
        }
    }
}

/// Hides the offsets of a deleted topic that had the same name. The coordinator removes them a moment later.
fn hide_earlier_topic(shard: &Shard, group: &str, topic: &mut OffsetFetchResponseTopics) {
    if topic.topic_id.is_zero() {
        return;
    }
    for partition in &mut topic.partitions {
        let committed = shard.committed_state().offset(group, &topic.name, partition.partition_index);
        if committed.is_some_and(|committed| ![Uuid::ZERO, topic.topic_id].contains(&committed.topic_id)) {
            *partition = no_offset(partition.partition_index, partition.error_code);
        }
    }
}

/// Removes duplicates, which could make a response much larger than its request.
fn distinct(mut groups: Vec<OffsetFetchRequestGroup>) -> Vec<OffsetFetchRequestGroup> {
    let mut with_all_topics = HashSet::new();
    groups.retain(|group| group.topics.is_some() || with_all_topics.insert(group.group_id.clone()));
    let mut seen = HashMap::<(String, String, Uuid), HashSet<i32>>::new();
    for group in &mut groups {
        for topic in group.topics.iter_mut().flatten() {
            let seen = seen.entry((group.group_id.clone(), topic.name.clone(), topic.topic_id)).or_default();
            topic.partition_indexes.retain(|index| seen.insert(*index));
        }
    }
    groups
}

/// An error for each partition.
fn partition_errors(topic: &OffsetFetchRequestTopics, error_code: ErrorCode) -> OffsetFetchResponseTopics {
    let partitions = topic.partition_indexes.iter().map(|index| no_offset(*index, error_code)).collect();
    OffsetFetchResponseTopics { name: topic.name.clone(), topic_id: topic.topic_id, partitions }
}

fn no_offset(partition_index: i32, error_code: ErrorCode) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        metadata: Some(String::new()),
        error_code,
        ..OffsetFetchResponsePartitions::default()
    }
}
