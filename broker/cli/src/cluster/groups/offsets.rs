//! Reads and sets the offsets of groups of any type.

use std::collections::BTreeMap;
use std::ops::Range;

use millrace_client::{ClientError, CommittedOffset, TopicPartition, units};
use millrace_protocol::groups::GroupKind;
use millrace_protocol::messages::group_topics::GroupTopic;

use crate::records::position::Selection;
use crate::session::Session;
use crate::terminal::failure::Failure;

/// An offset for each partition.
pub(crate) type Offsets = BTreeMap<TopicPartition, i64>;

/// The offsets that each group has committed, or the start offsets of share groups, in the same order.
pub(crate) async fn committed(
    session: &Session,
    kind: GroupKind,
    groups: &[String],
) -> Result<Vec<Offsets>, Failure> {
    let mut committed = Vec::with_capacity(groups.len());
    if kind == GroupKind::Share {
        for (_, offsets) in session.admin().describe_share_group_offsets(groups.to_vec()).await {
            committed.push(existing(offsets?, |offset| offset.start_offset)?);
        }
    } else {
        for (_, offsets) in session.admin().list_offsets_of_groups(groups.to_vec()).await? {
            committed.push(existing(offsets?, |commit| commit.map(|commit| commit.offset))?);
        }
    }
    Ok(committed)
}

/// What the coordinators know about the topics of each group, in the same order. Empty for share groups and with Apache Kafka.
pub(crate) async fn group_topics(
    session: &Session,
    kind: GroupKind,
    groups: &[String],
) -> Result<Vec<Vec<GroupTopic>>, Failure> {
    if kind == GroupKind::Share {
        return Ok(vec![Vec::new(); groups.len()]);
    }
    let listed = session.admin().list_group_topics(groups.to_vec()).await?;
    listed.into_iter().map(|(_, topics)| Ok(topics?.unwrap_or_default())).collect()
}

/// The partitions without a commit that a group would read from their first record, such as added ones.
pub(crate) fn read_from_start(topic: &GroupTopic) -> impl Iterator<Item = TopicPartition> {
    topic.from_start.iter().map(|index| TopicPartition::new(topic.name.as_str(), *index))
}

/// What a reset of all topics changes: the commits, and the partitions that the group would read from their first record. It leaves
/// out an unlisted topic without any commit, because a group that never commits there would return to the new offsets at each start.
pub(crate) fn positioned(committed: &Offsets, topics: &[GroupTopic]) -> Vec<TopicPartition> {
    let has_commits = |topic: &GroupTopic| committed.keys().any(|partition| *partition.topic == *topic.name);
    let topics = topics.iter().filter(|topic| topic.is_listed || has_commits(topic));
    committed.keys().cloned().chain(topics.flat_map(read_from_start)).collect()
}

/// Whether a shift leaves a partition alone. Without a commit it would count from the first record, and so replay history or drop
/// the first records of an added partition. That is done only for a partition that is named by its number.
pub(crate) fn lacks_origin(
    topics: &[GroupTopic],
    selections: &[Selection],
    partition: &TopicPartition,
) -> bool {
    let is_uncommitted = |topic: &GroupTopic| {
        *topic.name == *partition.topic && topic.uncommitted().any(|index| index == partition.partition)
    };
    let is_named = |selection: &Selection| {
        *selection.topic == *partition.topic
            && selection.partitions.iter().flatten().any(|index| *index == partition.partition)
    };
    topics.iter().any(is_uncommitted) && !selections.iter().any(is_named)
}

/// Leaves out the partitions without an offset. Fails if one has an error.
fn existing<T>(
    results: impl IntoIterator<Item = (TopicPartition, Result<T, ClientError>)>,
    offset: impl Fn(T) -> Option<i64>,
) -> Result<Offsets, ClientError> {
    let mut offsets = Offsets::new();
    for (partition, result) in results {
        offsets.extend(offset(result?).map(|offset| (partition, offset)));
    }
    Ok(offsets)
}

/// Active members would overwrite the new offsets with their next commit, so the coordinator rejects them.
pub(crate) async fn check_members(
    session: &Session,
    kind: GroupKind,
    groups: Vec<String>,
) -> Result<(), Failure> {
    let described = match kind {
        GroupKind::Classic | GroupKind::Consumer => session.admin().describe_group_details(groups).await,
        GroupKind::Share => session.admin().describe_share_groups(groups).await,
    };
    let mut described =
        described.into_iter().filter_map(|(name, group)| Some((name, group.ok()?.description.members)));
    let Some((group, members)) = described.find(|(_, members)| !members.is_empty()) else { return Ok(()) };

    let mut clients: Vec<String> = members
        .iter()
        .map(|member| format!("{} at {}", member.client_id, member.host.trim_start_matches('/')))
        .collect();
    clients.sort();
    Err(Failure::new(format!("group '{group}' has {}", units::plural(clients.len() as i64, "member")))
        .hint(format!("stop them first: {}", clients.join(", "))))
}

/// The committed offsets, shifted, but not beyond the log. Leaves out the partitions that `ranges` lacks.
pub(crate) fn shifted(
    ranges: &BTreeMap<TopicPartition, Range<i64>>,
    partitions: &[TopicPartition],
    committed: &Offsets,
    by: i64,
) -> Offsets {
    let shifted = partitions.iter().filter_map(|partition| {
        let range = ranges.get(partition)?;
        // Without a committed offset, shift from the beginning.
        let from = committed.get(partition).copied().unwrap_or(range.start);
        Some((partition.clone(), from.saturating_add(by).clamp(range.start, range.end)))
    });
    shifted.collect()
}

/// Commits offsets for a group without members.
pub(crate) async fn commit(
    session: &Session,
    kind: GroupKind,
    group: &str,
    offsets: Offsets,
) -> Result<(), Failure> {
    let results = match kind {
        GroupKind::Classic | GroupKind::Consumer => {
            let offsets =
                offsets.into_iter().map(|(partition, offset)| (partition, CommittedOffset::at(offset)));
            session.admin().alter_group_offsets(group, offsets.collect()).await?
        }
        // An empty request would create the group.
        GroupKind::Share if offsets.is_empty() => return Ok(()),
        GroupKind::Share => session.admin().alter_share_group_offsets(group, Vec::from_iter(offsets)).await?,
    };
    check_results(results)
}

/// The coordinator decides for each partition, so a failure says what has changed nevertheless.
fn check_results(results: Vec<(TopicPartition, Result<(), ClientError>)>) -> Result<(), Failure> {
    let changed = results.iter().filter(|(_, result)| result.is_ok()).count();
    let mut failures = results.into_iter().filter_map(|(partition, result)| Some((partition, result.err()?)));
    let Some((partition, error)) = failures.next() else { return Ok(()) };
    let others = match failures.count() {
        0 => String::new(),
        count => format!(" and {}", units::plural(count as i64, "other partition")),
    };
    let mut failure = Failure::with_context(format!("cannot set the offset of {partition}{others}"), error);
    if changed > 0 {
        failure.message +=
            &format!("; the reset was applied to {}", units::plural(changed as i64, "partition"));
    }
    Err(failure)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_of_all_topics_leaves_out_an_unlisted_topic_without_commits() {
        let topic = |name: &str, is_listed| GroupTopic {
            name: name.into(),
            is_listed,
            from_start: vec![1],
            ..GroupTopic::default()
        };
        let topics = [topic("read", false), topic("awaited", false), topic("listed", true)];
        let committed = Offsets::from([(TopicPartition::new("read", 0), 5)]);
        let partitions = positioned(&committed, &topics);
        assert_eq!(
            Vec::from_iter(partitions.iter().map(ToString::to_string)),
            ["read-0", "read-1", "listed-1"]
        );

        let shifted = partitions.iter().filter(|partition| !lacks_origin(&topics, &[], partition));
        assert_eq!(Vec::from_iter(shifted.map(ToString::to_string)), ["read-0"]);
    }

    #[test]
    fn a_reset_that_fails_in_part_says_what_has_changed() {
        let message = |outcomes: &[bool]| {
            let result = |(index, is_set): (i32, &bool)| {
                (TopicPartition::new("t", index), is_set.then_some(()).ok_or(ClientError::Closed))
            };
            check_results((0..).zip(outcomes).map(result).collect()).err().map(|failure| failure.message)
        };
        assert_eq!(message(&[true, true]), None);
        assert!(!message(&[false]).unwrap().contains("applied"));
        let partly = message(&[true, false, false]).unwrap();
        assert!(partly.starts_with("cannot set the offset of t-1 and 1 other partition: "), "{partly}");
        assert!(partly.ends_with("; the reset was applied to 1 partition"), "{partly}");
    }
}
