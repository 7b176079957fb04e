//! Observes many groups with few requests, and changes single groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_client::{
    Admin, ClientError, CommittedOffset, GroupDescription, GroupOffsets, IsolationLevel, OffsetSpec,
    TopicPartition,
};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::group_topics::GroupTopic;

use super::record_times::RecordTimes;
use super::topics::{self, count, ignore_unknown_topic, single_result};
use crate::model::problem::stable_text;

mod configs;
mod mirrors;
mod observation;
mod share;

pub(crate) use configs::{alter_configs, configs};
#[cfg(test)]
pub(crate) use observation::ShareSupport;
pub(crate) use observation::{
    DEAD, DeadLetterTopic, GroupObservation, GroupQuery, NextRecord, Position, STABLE, ShareState,
    StartedJobs,
};
use share::ShareGroups;
pub(crate) use share::set_start_offsets;

/// Observes groups. `times` keeps timestamps between calls. Partitions that do not answer within the time
/// limit of `admin` are missing only in the groups that read them.
pub(crate) async fn observe(
    admin: &Admin,
    queries: &[GroupQuery],
    times: &mut RecordTimes,
) -> Vec<Result<GroupObservation, ClientError>> {
    let responses = async {
        let ids = ids(queries, |query| !query.is_share);
        tokio::try_join!(
            describe(admin, ids.clone()),
            admin.list_offsets_of_groups(ids.clone()),
            admin.list_group_topics(ids),
            admin.describe_features(),
            partition_counts(admin, queries.iter().flat_map(GroupQuery::named_topics).cloned().collect())
        )
    };
    let (responses, share_groups, configs) = tokio::join!(
        responses,
        ShareGroups::read(admin, queries),
        configs(admin, ids(queries, |query| query.has_configs))
    );
    let (groups, offsets, topics, features, mut counts) = match responses {
        Ok((groups, offsets, topics, (features, _), counts)) => {
            (groups, BTreeMap::from_iter(offsets), BTreeMap::from_iter(topics), features, counts)
        }
        Err(error) => return queries.iter().map(|_| Err(error.clone())).collect(),
    };
    let mut read_topics = BTreeSet::new();
    for query in queries.iter().filter(|query| query.topics.is_none()) {
        let group = groups.get(&query.group).and_then(|group| group.as_ref().ok()?.description());
        let offsets = offsets.get(&query.group).and_then(|offsets| offsets.as_ref().ok());
        read_topics.extend(topics_read(group, offsets).iter().map(ToString::to_string));
    }
    read_topics.retain(|topic| !counts.contains_key(topic));
    // Without these counts, only the limit for autoscaling is unknown.
    counts.extend(partition_counts(admin, read_topics).await.unwrap_or_default());
    let mut observations: Vec<Result<GroupObservation, ClientError>> = queries
        .iter()
        .map(|query| {
            let mut seen = if query.is_share {
                share_groups.as_ref().map_err(Clone::clone)?.observation(query, &counts)?
            } else {
                match result_of(&groups, &query.group)? {
                    // Brokers may refuse to return its offsets.
                    Found::OtherType => observation(query, Found::OtherType, GroupOffsets::new(), &counts),
                    group => {
                        let seen = observation(query, group, result_of(&offsets, &query.group)?, &counts);
                        with_topics(seen, query, result_of(&topics, &query.group)?)
                    }
                }
            };
            // Brokers without share groups may have no configs of groups either.
            if query.has_configs && seen.share.as_ref().is_none_or(|share| share.is_enabled) {
                seen.configs = result_of(&configs, &query.group)?;
            }
            Ok(seen)
        })
        .collect();
    if let Err(error) = mirrors::add(admin, &features, &mut observations).await {
        observations.fill(Err(error));
    }
    add_log_offsets(admin, &mut observations).await;
    add_next_records(admin, &mut observations, times).await;
    observations
}

/// The ids of the selected queries, without duplicates.
fn ids(queries: &[GroupQuery], is_selected: fn(&GroupQuery) -> bool) -> Vec<String> {
    let ids = queries.iter().filter(|query| is_selected(query)).map(|query| query.group.clone());
    Vec::from_iter(BTreeSet::from_iter(ids))
}

fn result_of<T: Clone>(
    results: &BTreeMap<String, Result<T, ClientError>>,
    name: &str,
) -> Result<T, ClientError> {
    results
        .get(name)
        .cloned()
        .unwrap_or_else(|| Err(ClientError::Unknown { what: format!("the state of {name}") }))
}

/// What has the id of a group.
#[derive(Debug, Clone, Default)]
enum Found {
    #[default]
    Nothing,
    OtherType,
    Group(GroupDescription),
}

impl Found {
    fn description(&self) -> Option<&GroupDescription> {
        if let Self::Group(group) = self { Some(group) } else { None }
    }
}

type Descriptions = BTreeMap<String, Result<Found, ClientError>>;

async fn describe(admin: &Admin, groups: Vec<String>) -> Result<Descriptions, ClientError> {
    let described = admin.describe_groups(groups).await?;
    Ok(described.into_iter().map(|(group, result)| (group, found(result))).collect())
}

/// Only the message tells a group of another type from an unknown one (KIP-1043).
fn found(described: Result<GroupDescription, ClientError>) -> Result<Found, ClientError> {
    match described {
        Ok(group) if group.state == DEAD => Ok(Found::Nothing),
        Ok(group) => Ok(Found::Group(group)),
        Err(ClientError::Api { code: ErrorCode::GROUP_ID_NOT_FOUND, message, .. }) => {
            let endings = [" is not a classic group.", " is not a share group."];
            let is_other = message.is_some_and(|text| endings.iter().any(|ending| text.ends_with(ending)));
            Ok(if is_other { Found::OtherType } else { Found::Nothing })
        }
        Err(error) => Err(error),
    }
}

/// Partitions of each topic; `None` for a topic that does not exist.
type PartitionCounts = BTreeMap<String, Result<Option<i32>, ClientError>>;

async fn partition_counts(admin: &Admin, topics: BTreeSet<String>) -> Result<PartitionCounts, ClientError> {
    if topics.is_empty() {
        return Ok(PartitionCounts::new());
    }
    let described = topics::describe(admin, topics.into_iter().collect()).await?;
    let counted = described.into_iter().map(|(name, view)| {
        let partitions = view.map(|view| view.map(|view| count(view.partitions.len())));
        (name, partitions)
    });
    Ok(counted.collect())
}

/// Topics that the group committed offsets for, or that its members subscribed to or have partitions of.
fn topics_read(group: Option<&GroupDescription>, offsets: Option<&GroupOffsets>) -> BTreeSet<Arc<str>> {
    let committed = offsets.into_iter().flatten().filter(|(_, offset)| matches!(offset, Ok(Some(_))));
    let mut topics = group.map(subscribed).unwrap_or_default();
    topics.extend(committed.map(|(partition, _)| Arc::clone(&partition.topic)));
    topics
}

fn subscribed(group: &GroupDescription) -> BTreeSet<Arc<str>> {
    let subscribed = group.members.iter().flat_map(|member| &member.subscription);
    let assigned = group.members.iter().flat_map(|member| &member.assignment);
    let subscribed = subscribed.map(|topic| Arc::from(topic.as_str()));
    subscribed.chain(assigned.map(|partition| Arc::clone(&partition.topic))).collect()
}

fn observation(
    query: &GroupQuery,
    group: Found,
    offsets: GroupOffsets,
    counts: &PartitionCounts,
) -> GroupObservation {
    let mut seen = GroupObservation { state: DEAD.to_owned(), ..GroupObservation::default() };
    let topics: BTreeSet<Arc<str>> = match &query.topics {
        Some(topics) => topics.iter().map(|topic| Arc::from(topic.as_str())).collect(),
        None => topics_read(group.description(), Some(&offsets)),
    };
    let partitions_of = |topic: &Arc<str>| Some(counts.get(&**topic)?.as_ref().ok()?.unwrap_or(0));
    seen.partitions = topics.iter().map(partitions_of).sum();
    for topic in query.named_topics() {
        let name: Arc<str> = Arc::from(topic.as_str());
        match counts.get(topic) {
            Some(Ok(Some(count))) => {
                let partitions = (0..*count).map(|number| TopicPartition::new(Arc::clone(&name), number));
                seen.positions.extend(partitions.map(|partition| (partition, Position::default())));
            }
            Some(Ok(None)) if !query.reset_topics.contains(topic) => {
                seen.missing_topics.insert(topic.clone());
            }
            Some(Err(error)) => {
                seen.errors.insert(name, error.clone());
            }
            _ => {}
        }
    }
    for (partition, offset) in offsets.into_iter().filter(|(one, _)| query.includes(&one.topic)) {
        match ignore_unknown_topic(offset).map(Option::flatten) {
            Ok(Some(CommittedOffset { offset, metadata, .. })) => {
                let position = Position { committed: Some(offset), metadata, ..Position::default() };
                seen.positions.insert(partition, position);
            }
            Ok(None) => {}
            Err(error) => {
                seen.positions.remove(&partition);
                seen.errors.entry(partition.topic).or_insert(error);
            }
        }
    }
    for (partition, position) in &mut seen.positions {
        position.is_reset_only = query.reset_topics.contains(&*partition.topic);
    }
    seen.has_other_type = matches!(group, Found::OtherType);
    if let Found::Group(group) = group {
        seen.members = count(group.members.len());
        seen.subscribed = subscribed(&group);
        for mut member in group.members.into_iter().filter(|_| !query.is_share) {
            member.assignment.sort();
            seen.assignments.insert(member.assignment);
        }
        (seen.state, seen.assignor) = (group.state, group.protocol);
    }
    seen
}

/// Adds the coordinator's topics. If the query names no topics, only they show which partitions without a commit count.
fn with_topics(
    mut seen: GroupObservation,
    query: &GroupQuery,
    topics: Option<Vec<GroupTopic>>,
) -> GroupObservation {
    for topic in topics.iter().flatten().filter(|_| query.topics.is_none()) {
        let name: Arc<str> = Arc::from(topic.name.as_str());
        for number in topic.from_start.iter().chain(&topic.start_unknown) {
            seen.positions.entry(TopicPartition::new(Arc::clone(&name), *number)).or_default();
        }
        if topic.is_dropped {
            let positions = seen.positions.iter_mut().filter(|(partition, _)| partition.topic == name);
            positions.for_each(|(_, position)| position.is_reset_only = true);
        }
    }
    GroupObservation { topics, ..seen }
}

/// Adds the first and last offsets of all partitions. Removes partitions that no longer exist.
async fn add_log_offsets(admin: &Admin, observations: &mut [Result<GroupObservation, ClientError>]) {
    let partitions: BTreeSet<TopicPartition> =
        observations.iter().flatten().flat_map(|group| group.positions.keys().cloned()).collect();
    let (starts, ends) = tokio::join!(
        list_offsets(admin, &partitions, OffsetSpec::Earliest),
        list_offsets(admin, &partitions, OffsetSpec::Latest)
    );
    for group in observations.iter_mut().flatten() {
        set_log_offsets(group, &starts, &ends);
    }
}

fn set_log_offsets(group: &mut GroupObservation, starts: &Offsets, ends: &Offsets) {
    let errors = &mut group.errors;
    group.positions.retain(|partition, position| match (starts.get(partition), ends.get(partition)) {
        (Some(Ok(start)), Some(Ok(end))) => {
            (position.start, position.end) = (*start, *end);
            true
        }
        (Some(Err(error)), _) | (_, Some(Err(error))) => {
            if error.code() != Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) {
                errors.entry(Arc::clone(&partition.topic)).or_insert_with(|| error.clone());
            }
            false
        }
        _ => false,
    });
}

pub(crate) type Offsets = BTreeMap<TopicPartition, Result<i64, ClientError>>;

/// Offsets of partitions. Every error names its partition.
pub(crate) async fn list_offsets(
    admin: &Admin,
    partitions: &BTreeSet<TopicPartition>,
    spec: OffsetSpec,
) -> Offsets {
    list_offsets_with(admin, partitions, spec, IsolationLevel::ReadUncommitted).await
}

pub(super) async fn list_offsets_with(
    admin: &Admin,
    partitions: &BTreeSet<TopicPartition>,
    spec: OffsetSpec,
    isolation: IsolationLevel,
) -> Offsets {
    if partitions.is_empty() {
        return Offsets::new();
    }
    let wanted = partitions.iter().map(|partition| (partition.clone(), spec)).collect();
    let with_partition = |partition: &TopicPartition, error: ClientError| match error {
        ClientError::Api { .. } => error,
        // The error must not depend on whether the time ran out during an attempt or between two.
        ClientError::TimedOut { last: Some(last), .. } if matches!(*last, ClientError::Api { .. }) => *last,
        error => ClientError::Usage(format!("cannot read offsets of {partition}: {}", stable_text(&error))),
    };
    match admin.list_offsets(wanted, isolation).await {
        Ok(listed) => listed
            .into_iter()
            .map(|(partition, result)| {
                let offset = result.map(|listed| listed.offset);
                let offset = offset.map_err(|error| with_partition(&partition, error));
                (partition, offset)
            })
            .collect(),
        Err(error) => {
            let failed = |partition: &TopicPartition| Err(with_partition(partition, error.clone()));
            partitions.iter().map(|partition| (partition.clone(), failed(partition))).collect()
        }
    }
}

async fn add_next_records(
    admin: &Admin,
    observations: &mut [Result<GroupObservation, ClientError>],
    times: &mut RecordTimes,
) {
    let positions = observations.iter().flatten().flat_map(|group| &group.positions);
    let ends: BTreeMap<(TopicPartition, i64), i64> = positions
        .filter_map(|(partition, position)| {
            Some(((partition.clone(), position.next_offset()?), position.end))
        })
        .collect();
    times.update(admin, &ends.keys().cloned().collect()).await;
    let searched = times.search_transactions(admin, &ends).await;
    for (partition, position) in observations.iter_mut().flatten().flat_map(|group| &mut group.positions) {
        let Some(offset) = position.next_offset() else { continue };
        let next = searched.get(&(partition.clone(), offset)).copied();
        position.next = next.unwrap_or_else(|| times.get(partition, offset));
    }
}

/// Commits offsets for a group without members, with `metadata` beside each. Returns the first error.
pub(crate) async fn commit(
    admin: &Admin,
    group: &str,
    offsets: &BTreeMap<TopicPartition, i64>,
    metadata: &str,
) -> Result<(), ClientError> {
    let offsets = offsets.iter().map(|(partition, offset)| {
        let offset = CommittedOffset { metadata: metadata.to_owned(), ..CommittedOffset::at(*offset) };
        (partition.clone(), offset)
    });
    let results = admin.alter_group_offsets(group, offsets.collect()).await?;
    results.into_iter().try_for_each(|(_, result)| result)
}

/// Whether the id belongs to a group of another type. For a share group, that is unknown while `share.version` is off.
pub(crate) async fn may_have_other_type(
    admin: &Admin,
    group: String,
    is_share: bool,
) -> Result<bool, ClientError> {
    let queries = [GroupQuery { group, is_share, topics: Some(BTreeSet::new()), ..GroupQuery::default() }];
    let seen = observe(admin, &queries, &mut RecordTimes::default()).await.pop().transpose()?;
    Ok(seen.is_none_or(|seen| seen.has_other_type || seen.share.is_some_and(|share| !share.is_enabled)))
}

/// Deletes a group without members, if it exists, and its configs.
pub(crate) async fn delete(admin: &Admin, group: &str) -> Result<(), ClientError> {
    match single_result(admin.delete_groups(vec![group.to_owned()]).await?) {
        Err(error) if error.code() != Some(ErrorCode::GROUP_ID_NOT_FOUND) => Err(error),
        _ => configs::delete_configs(admin, group).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaderless(partition: &str) -> ClientError {
        ClientError::Usage(format!("{partition} has no leader"))
    }

    fn partition(number: i32) -> TopicPartition {
        TopicPartition::new("t", number)
    }

    #[test]
    fn a_partition_without_offsets_makes_the_observation_incomplete() {
        let committed = Position { committed: Some(5), ..Position::default() };
        let positions = (0..3).map(|number| (partition(number), committed.clone())).collect();
        let mut group = GroupObservation { positions, ..GroupObservation::default() };
        let starts = (0..3).map(|number| (partition(number), Ok(0))).collect();
        let ends = [(partition(0), Ok(9)), (partition(1), Err(leaderless("t-1"))), (partition(2), Ok(5))];
        set_log_offsets(&mut group, &starts, &ends.into());
        assert_eq!(group.errors, BTreeMap::from([(Arc::from("t"), leaderless("t-1"))]));
        assert_eq!((group.lag_records(), group.lag_records_min(), group.lag_ms(0)), (None, Some(4), None));
    }

    #[test]
    fn offsets_that_cannot_be_read_are_reported_as_errors() {
        let topics = Some(["t".to_owned()].into());
        let query = GroupQuery { group: "g".into(), topics, ..GroupQuery::default() };
        let observe = |offsets: GroupOffsets, count: Result<Option<i32>, ClientError>| {
            observation(&query, Found::Nothing, offsets, &[("t".to_owned(), count)].into())
        };
        let group = observe([(partition(1), Err(leaderless("t-1")))].into(), Ok(Some(2)));
        assert_eq!(group.positions.keys().cloned().collect::<Vec<_>>(), [partition(0)]);
        assert!(group.errors.contains_key("t"));
        assert!(!observe(GroupOffsets::new(), Err(leaderless("t"))).is_complete());
        let group = observe(GroupOffsets::new(), Ok(None));
        assert!(group.is_complete() && group.missing_topics.contains("t"), "{group:?}");
    }
}
