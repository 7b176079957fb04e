//! Resets the offsets of a group, once for each id, even if the operator crashes during the reset.
//!
//! The id is committed as metadata of each offset. Before that, the status records that the reset was
//! started, with a checksum of the committed offsets. After a crash,
//!
//! - the metadata in one partition proves that the reset was applied, because all partitions are in the same
//!   request;
//! - without metadata and with the same checksum, it was not applied, and is started again;
//! - otherwise, members have committed offsets since. Then it is unknown whether the reset was applied
//!   before, and the status asks for a new id: a reset that is applied twice would skip or repeat records.
//!
//! Share groups have no metadata, so only the last two cases apply to them.

use std::collections::{BTreeMap, BTreeSet};

use crc_fast::CrcAlgorithm;
use k8s_openapi::jiff::Timestamp;
use millrace_client::{Admin, ClientError, OffsetSpec, TopicPartition};
use millrace_crds::{ConsumerGroupStatus, OffsetResetHistory, OffsetResetStart, OffsetResetStatus};

use super::validate::{ResetTarget, ValidatedGroup, ValidatedReset};
use crate::kafka::groups::{self, GroupObservation, Position, list_offsets};
use crate::model::conditions::rfc3339;

/// Maximum number of ids that the schema allows.
const HISTORY_MAX: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ResetState {
    /// The status contains the id.
    Done,
    /// The offsets of this number of partitions were committed, but the status does not contain the id yet.
    Committed(usize),
    /// It is unknown whether the offsets were committed.
    Interrupted,
    /// This number of consumers could overwrite the offsets: the members, or else the [`committers`].
    WaitingForMembers(i32),
    /// A partition cannot be observed because of this error.
    WaitingForPartitions(String),
    /// The topics do not exist, the group has no offsets, or it is not at an offset that the reset requires.
    NothingToReset,
    Ready(BTreeSet<TopicPartition>),
}

pub(crate) fn state(
    reset: &ValidatedReset,
    status: &ConsumerGroupStatus,
    group: &GroupObservation,
) -> ResetState {
    let started = started(status, &reset.id);
    if is_known(status, &reset.id) {
        return if started.is_some() { ResetState::Interrupted } else { ResetState::Done };
    }
    let partitions: Vec<(&TopicPartition, &Position)> = positions(reset, group).collect();
    let metadata = metadata(&reset.id);
    let committed = partitions.iter().filter(|(_, position)| position.metadata == metadata).count();
    if committed > 0 {
        return ResetState::Committed(committed);
    }
    let is_absent = |&(topic, number): &(&str, i32)| {
        !group.errors.contains_key(topic)
            && !group.positions.contains_key(&TopicPartition::new(topic, number))
    };
    let mut named = reset.entries().filter_map(|(topic, number)| Some((topic, number?)));
    if let Some((topic, number)) = named.find(is_absent) {
        return ResetState::WaitingForPartitions(format!("the group has no partition {topic}:{number}"));
    }
    if started.is_none() && unmet_offset(reset, group).is_some() {
        return ResetState::NothingToReset;
    }
    let consumers = if group.members > 0 { group.members } else { committers(reset, group).len() as i32 };
    if started.is_none() && consumers > 0 {
        return ResetState::WaitingForMembers(consumers);
    }
    if let Some((_, error)) = group.errors.iter().find(|(topic, _)| reset.includes(topic)) {
        return ResetState::WaitingForPartitions(error.to_string());
    }
    if started.is_some_and(|started| consumers > 0 || started.committed != checksum(reset, group)) {
        return ResetState::Interrupted;
    }
    if partitions.is_empty() || unmet_offset(reset, group).is_some() {
        return ResetState::NothingToReset;
    }
    ResetState::Ready(partitions.into_iter().map(|(partition, _)| partition.clone()).collect())
}

/// The clients that commit in the topics of a reset without being members, as consumers with `assign()` do.
pub(super) fn committers<'a>(reset: &ValidatedReset, group: &'a GroupObservation) -> BTreeSet<&'a str> {
    let topics = group.topics.iter().flatten().filter(|topic| reset.includes(&topic.name));
    topics.flat_map(|topic| &topic.committers).map(String::as_str).collect()
}

/// An offset that the reset requires, and at which the group is not.
pub(super) fn unmet_offset(
    reset: &ValidatedReset,
    group: &GroupObservation,
) -> Option<(TopicPartition, i64)> {
    reset.required_offsets().find(|(partition, offset)| {
        let position = group.positions.get(partition);
        position.is_some_and(|position| position.committed.unwrap_or(0).max(position.start) != *offset)
    })
}

/// Whether the group has moved beyond an offset that the reset requires.
pub(super) fn is_outdated(reset: &ValidatedReset, group: &GroupObservation) -> bool {
    reset.required_offsets().any(|(partition, offset)| {
        group.positions.get(&partition).is_some_and(|position| position.committed > Some(offset))
    })
}

/// Whether the reset could be applied if the group had no members. Otherwise, stopping them would only cause an outage.
/// Clients that commit beside the members are probably no part of their workload.
pub(super) fn needs_only_stop(reset: &ValidatedReset, group: &GroupObservation) -> bool {
    (group.members == 0 || committers(reset, group).is_empty())
        && positions(reset, group).next().is_some()
        && !group.errors.keys().any(|topic| reset.includes(topic))
}

/// Whether a reset with this id was applied or interrupted.
pub(crate) fn is_known(status: &ConsumerGroupStatus, id: &str) -> bool {
    status.offset_reset_history.iter().flat_map(|history| &history.ids).any(|known| known == id)
}

fn started<'a>(status: &'a ConsumerGroupStatus, id: &str) -> Option<&'a OffsetResetStart> {
    status.offset_reset_history.as_ref()?.begun.as_ref().filter(|begun| begun.id == id)
}

/// The metadata that is committed with each offset of a reset.
pub(crate) fn metadata(id: &str) -> String {
    format!("millrace offset reset {id}")
}

fn positions<'a>(
    reset: &'a ValidatedReset,
    group: &'a GroupObservation,
) -> impl Iterator<Item = (&'a TopicPartition, &'a Position)> {
    // A shift from the first record would replay history, or drop the first record of an added partition.
    let lacks_origin = move |partition: &TopicPartition| {
        let topic = group.topics.iter().flatten().find(|topic| *topic.name == *partition.topic);
        matches!(reset.to, ResetTarget::ShiftBy(_))
            && topic.is_some_and(|topic| topic.uncommitted().any(|number| number == partition.partition))
            && !reset.entries().any(|entry| entry == (&*partition.topic, Some(partition.partition)))
    };
    group
        .positions
        .iter()
        .filter(move |(partition, _)| reset.includes_partition(partition) && !lacks_origin(partition))
}

/// A checksum of the committed offsets.
fn checksum(reset: &ValidatedReset, group: &GroupObservation) -> String {
    let offsets: String = positions(reset, group)
        .filter_map(|(partition, position)| Some(format!("{partition}={}\n", position.committed?)))
        .collect();
    format!("{:08x}", crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, offsets.as_bytes()))
}

/// The offsets to commit, limited to the range of each partition.
pub(crate) async fn target_offsets(
    admin: &Admin,
    reset: &ValidatedReset,
    partitions: &BTreeSet<TopicPartition>,
    group: &GroupObservation,
) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
    let mut at_time = BTreeMap::new();
    if let ResetTarget::Timestamp(ms) = reset.to {
        for (partition, offset) in list_offsets(admin, partitions, OffsetSpec::Timestamp(ms)).await {
            at_time.insert(partition, offset?);
        }
    }
    let positions = partitions.iter().filter_map(|one| Some((one, group.positions.get(one)?)));
    let offsets = positions
        .map(|(one, position)| (one.clone(), target_offset(reset.to, position, at_time.get(one).copied())));
    Ok(offsets.collect())
}

/// Sets the offsets of a reset in a group of either type.
pub(crate) async fn apply(
    admin: &Admin,
    group: &ValidatedGroup,
    reset: &ValidatedReset,
    offsets: &BTreeMap<TopicPartition, i64>,
) -> Result<(), ClientError> {
    if group.is_share {
        groups::set_start_offsets(admin, &group.id, offsets).await
    } else {
        groups::commit(admin, &group.id, offsets, &metadata(&reset.id)).await
    }
}

/// `at_time` is the first offset at or after the timestamp, or -1 if there is none.
fn target_offset(target: ResetTarget, position: &Position, at_time: Option<i64>) -> i64 {
    let offset = match target {
        ResetTarget::Earliest => position.start,
        ResetTarget::Latest => position.end,
        ResetTarget::Offset(offset) => offset,
        ResetTarget::ShiftBy(records) => position.committed.unwrap_or(position.start).saturating_add(records),
        ResetTarget::Timestamp(_) => at_time.filter(|offset| *offset >= 0).unwrap_or(position.end),
    };
    offset.clamp(position.start, position.end.max(position.start))
}

/// The status to write before the offsets are committed.
pub(crate) fn status_before(
    before: &ConsumerGroupStatus,
    reset: &ValidatedReset,
    group: &GroupObservation,
    now: Timestamp,
) -> ConsumerGroupStatus {
    let committed = checksum(reset, group);
    if started(before, &reset.id).is_some_and(|started| started.committed == committed) {
        return before.clone();
    }
    let mut history = before.offset_reset_history.clone().unwrap_or_default();
    if let Some(other) = history.begun.take().filter(|other| other.id != reset.id) {
        remember(&mut history, &other.id);
    }
    history.begun = Some(OffsetResetStart { id: reset.id.clone(), started_at: rfc3339(now), committed });
    ConsumerGroupStatus { offset_reset_history: Some(history), ..before.clone() }
}

/// The status after the brokers rejected the offsets. If nothing was committed since the start, the reset can
/// start again.
pub(crate) fn status_after_rejection(
    before: &ConsumerGroupStatus,
    reset: &ValidatedReset,
    group: &GroupObservation,
) -> ConsumerGroupStatus {
    let is_observed = !group.errors.keys().any(|topic| reset.includes(topic));
    let started = started(before, &reset.id);
    if !is_observed || started.is_none_or(|started| started.committed != checksum(reset, group)) {
        return before.clone();
    }
    let history = before.offset_reset_history.clone();
    let history = history.map(|history| OffsetResetHistory { begun: None, ..history });
    let offset_reset_history = history.filter(|history| !history.ids.is_empty());
    ConsumerGroupStatus { offset_reset_history, ..before.clone() }
}

/// The status after the reset was applied or interrupted.
pub(crate) fn status_after(
    before: &ConsumerGroupStatus,
    reset: &ValidatedReset,
    state: &ResetState,
    now: Timestamp,
) -> ConsumerGroupStatus {
    let mut after = before.clone();
    let mut history = after.offset_reset_history.take().unwrap_or_default();
    match state {
        ResetState::Committed(partitions) => {
            history.begun = None;
            after.offset_reset = Some(OffsetResetStatus {
                id: reset.id.clone(),
                partitions: i32::try_from(*partitions).unwrap_or(i32::MAX),
                completed_at: rfc3339(now),
            });
        }
        ResetState::Interrupted => {}
        _ => return before.clone(),
    }
    remember(&mut history, &reset.id);
    after.offset_reset_history = Some(history);
    after
}

/// The status in which a reset counts as done, although this resource has not applied it.
pub(crate) fn status_without(before: &ConsumerGroupStatus, reset: &ValidatedReset) -> ConsumerGroupStatus {
    let mut history = before.offset_reset_history.clone().unwrap_or_default();
    remember(&mut history, &reset.id);
    ConsumerGroupStatus { offset_reset_history: Some(history), ..before.clone() }
}

fn remember(history: &mut OffsetResetHistory, id: &str) {
    if !history.ids.iter().any(|known| known == id) {
        history.ids.insert(0, id.to_owned());
        history.ids.truncate(HISTORY_MAX);
    }
}

#[cfg(test)]
mod tests {
    use millrace_protocol::messages::group_topics::GroupTopic;

    use super::*;

    fn group(members: i32) -> GroupObservation {
        let position = |committed, start, end| Position { committed, start, end, ..Position::default() };
        let positions = [
            (TopicPartition::new("a", 0), position(Some(50), 10, 100)),
            (TopicPartition::new("a", 1), position(None, 0, 7)),
            (TopicPartition::new("b", 0), position(Some(5), 0, 9)),
        ];
        GroupObservation { members, positions: positions.into(), ..GroupObservation::default() }
    }

    fn committed(group: &GroupObservation, offset: i64, metadata: &str) -> GroupObservation {
        let mut group = group.clone();
        let position = group.positions.get_mut(&TopicPartition::new("a", 0)).unwrap();
        (position.committed, position.metadata) = (Some(offset), metadata.to_owned());
        group
    }

    fn reset(id: &str, topics: Option<&[&str]>) -> ValidatedReset {
        let topics = topics.map(|topics| topics.iter().map(|&topic| topic.to_owned()).collect());
        ValidatedReset { id: id.into(), to: ResetTarget::Earliest, topics }
    }

    fn ready(partitions: &[(&str, i32)]) -> ResetState {
        let partitions = partitions.iter().map(|(topic, number)| TopicPartition::new(*topic, *number));
        ResetState::Ready(partitions.collect())
    }

    /// The status after these resets.
    fn after(ids: &[&str]) -> ConsumerGroupStatus {
        let complete = |before, id: &&str| {
            status_after(&before, &reset(id, None), &ResetState::Committed(1), Timestamp::UNIX_EPOCH)
        };
        ids.iter().fold(ConsumerGroupStatus::default(), complete)
    }

    #[test]
    fn a_reset_is_applied_once_and_only_while_the_group_has_no_members() {
        let (all, new) = (reset("again", None), ConsumerGroupStatus::default());
        assert_eq!(state(&all, &after(&["again", "other"]), &group(0)), ResetState::Done);
        assert_eq!(state(&all, &after(&["other"]), &group(2)), ResetState::WaitingForMembers(2));
        assert_eq!(state(&all, &new, &group(0)), ready(&[("a", 0), ("a", 1), ("b", 0)]));
        assert_eq!(state(&reset("again", Some(&["b"])), &new, &group(0)), ready(&[("b", 0)]));
        assert_eq!(state(&reset("again", Some(&["c"])), &new, &group(0)), ResetState::NothingToReset);
    }

    #[test]
    fn members_need_not_stop_for_a_reset_whose_offset_they_have_left() {
        let (skip, new) = (reset("skip", Some(&["a:0@50", "a:1@0"])), ConsumerGroupStatus::default());
        assert_eq!(state(&skip, &new, &group(2)), ResetState::WaitingForMembers(2));
        assert_eq!(state(&skip, &new, &group(0)), ready(&[("a", 0), ("a", 1)]));
        assert_eq!(state(&skip, &new, &committed(&group(2), 51, "")), ResetState::NothingToReset);
        assert_eq!(
            state(&skip, &new, &committed(&group(2), 51, &metadata("skip"))),
            ResetState::Committed(1)
        );
    }

    #[test]
    fn members_do_not_stop_while_another_client_would_still_delay_the_reset() {
        let with_committer = |members| {
            let topic = GroupTopic {
                name: "a".into(),
                committers: vec!["export at ::1".into()],
                ..GroupTopic::default()
            };
            GroupObservation { topics: Some(vec![topic]), ..group(members) }
        };
        let (all, other) = (reset("again", None), reset("again", Some(&["b"])));
        assert!(!needs_only_stop(&all, &with_committer(2)));
        assert!(needs_only_stop(&other, &with_committer(2)) && needs_only_stop(&all, &with_committer(0)));
        assert_eq!(
            state(&all, &ConsumerGroupStatus::default(), &with_committer(0)),
            ResetState::WaitingForMembers(1)
        );
    }

    #[test]
    fn the_last_16_ids_are_remembered() {
        let ids: Vec<String> = (0..17).map(|number| number.to_string()).collect();
        let status = after(&ids.iter().map(String::as_str).collect::<Vec<_>>());
        assert!(!is_known(&status, "0") && is_known(&status, "1") && is_known(&status, "16"));
        assert_eq!(status.offset_reset.unwrap().id, "16");
    }

    #[test]
    fn a_reset_that_was_started_before_a_crash_is_never_applied_twice() {
        let (reset, new) = (reset("again", Some(&["a"])), ConsumerGroupStatus::default());
        let started = status_before(&new, &reset, &group(0), Timestamp::UNIX_EPOCH);
        assert_eq!(status_before(&started, &reset, &group(0), Timestamp::now()), started);
        assert_eq!(state(&reset, &started, &group(0)), ready(&[("a", 0), ("a", 1)]), "not applied");

        let applied = committed(&group(3), 10, "millrace offset reset again");
        assert_eq!(state(&reset, &started, &applied), ResetState::Committed(1), "members have joined again");

        let read_on = committed(&group(0), 60, "");
        assert_eq!(state(&reset, &started, &read_on), ResetState::Interrupted);
        assert_eq!(state(&reset, &started, &group(1)), ResetState::Interrupted);
        let interrupted = status_after(&started, &reset, &ResetState::Interrupted, Timestamp::now());
        assert_eq!(
            state(&reset, &interrupted, &group(0)),
            ResetState::Interrupted,
            "until there is a new id"
        );
    }

    #[test]
    fn a_rejected_reset_starts_again_only_if_nothing_was_committed() {
        let (reset, new) = (reset("again", None), ConsumerGroupStatus::default());
        let started = status_before(&new, &reset, &group(0), Timestamp::UNIX_EPOCH);
        assert_eq!(status_after_rejection(&started, &reset, &group(2)), new, "a member had joined");
        assert_eq!(status_after_rejection(&started, &reset, &committed(&group(2), 60, "")), started);
        let mut incomplete = group(0);
        incomplete.errors.insert("a".into(), ClientError::Usage("a-2 has no leader".into()));
        assert_eq!(status_after_rejection(&started, &reset, &incomplete), started);
    }

    #[test]
    fn a_reset_waits_until_all_partitions_of_its_topics_are_observed() {
        let (mut group, new) = (group(0), ConsumerGroupStatus::default());
        group.errors.insert("a".into(), ClientError::Usage("a-2 has no leader".into()));
        let waiting = ResetState::WaitingForPartitions("a-2 has no leader".into());
        assert_eq!(state(&reset("again", None), &new, &group), waiting);
        assert_eq!(state(&reset("again", Some(&["b"])), &new, &group), ready(&[("b", 0)]));
    }

    #[test]
    fn offsets_stay_within_the_range_of_the_partition() {
        let group = group(0);
        let offsets = |target, at_time: [Option<i64>; 3]| -> Vec<i64> {
            let positions = group.positions.values().zip(at_time);
            positions.map(|(position, at_time)| target_offset(target, position, at_time)).collect()
        };
        assert_eq!(offsets(ResetTarget::Earliest, [None; 3]), [10, 0, 0]);
        assert_eq!(offsets(ResetTarget::Latest, [None; 3]), [100, 7, 9]);
        assert_eq!(offsets(ResetTarget::Offset(8), [None; 3]), [10, 7, 8]);
        assert_eq!(offsets(ResetTarget::ShiftBy(-3), [None; 3]), [47, 0, 2]);
        assert_eq!(offsets(ResetTarget::ShiftBy(i64::MAX), [None; 3]), [100, 7, 9]);
        assert_eq!(offsets(ResetTarget::Timestamp(0), [Some(42), Some(-1), None]), [42, 7, 9]);
    }
}
