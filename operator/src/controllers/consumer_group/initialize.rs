//! Gives a share group without members its start offsets. Brokers do that only for members, so the group would have no
//! lag and never get any, or its first member would skip the records that wait.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_client::{ClientError, TopicPartition};
use millrace_metadata::config::{MIRROR_STATE, MirrorState, SHARE_OFFSET_RESET, ShareOffsetReset};
use millrace_protocol::ErrorCode;

use super::reset::target_offsets;
use super::validate::{ResetTarget, ValidatedGroup, ValidatedReset};
use crate::kafka::groups::{GroupObservation, ShareState, set_start_offsets};
use crate::kafka::monitor::{ClusterMonitor, now_ms};
use crate::model::problem::Problem;

/// The detail of a promoted mirror's state that has the first offset of its producers in each partition.
const FINAL_OFFSETS: &str = "final_offsets";

/// The partitions that need a start offset now. A topic waits until all its partitions can be observed, and a
/// mirror until its promotion.
fn without_state(group: &GroupObservation) -> impl Iterator<Item = &TopicPartition> {
    let missing = group.counted().filter(|(partition, position)| {
        position.share == Some(ShareState::Missing)
            && !group.errors.contains_key(&partition.topic)
            && !group.mirrors.contains(&partition.topic)
    });
    missing.filter(|_| group.members == 0).map(|(partition, _)| partition)
}

pub(crate) fn is_due(group: &GroupObservation) -> bool {
    without_state(group).next().is_some()
}

/// Splits the partitions that need a start offset into those that are younger than the group, and the others.
fn added_and_first(
    monitor: &ClusterMonitor,
    group: &ValidatedGroup,
    observation: &GroupObservation,
) -> (BTreeSet<TopicPartition>, BTreeSet<TopicPartition>) {
    let with_state =
        observation.counted().filter(|(_, position)| position.share != Some(ShareState::Missing));
    let known = BTreeSet::from_iter(with_state.map(|(partition, _)| &partition.topic));
    without_state(observation)
        .cloned()
        .partition(|one| known.contains(&one.topic) || monitor.has_awaited(&group.id, &one.topic))
}

/// The topics in which the queue has yet to start, and that have records from before `created_ms`, or any without that time.
pub(super) async fn with_older_records(
    monitor: &ClusterMonitor,
    group: &ValidatedGroup,
    observation: &GroupObservation,
    created_ms: Option<i64>,
) -> Result<BTreeSet<Arc<str>>, ClientError> {
    let (_, first) = added_and_first(monitor, group, observation);
    let to = created_ms.map_or(ResetTarget::Latest, ResetTarget::Timestamp);
    let reset = ValidatedReset { id: String::new(), to, topics: None };
    let first_jobs = target_offsets(monitor.admin(), &reset, &first, observation).await?;

    let older = first_jobs.into_iter().filter(|(partition, offset)| {
        observation.positions.get(partition).is_some_and(|position| position.start < *offset)
    });
    Ok(older.map(|(partition, _)| partition.topic).collect())
}

/// The offsets by `share.auto.offset.reset`. Without it, and in partitions and topics that are younger than the group, the queue
/// starts at the first record.
pub(crate) async fn start_offsets(
    monitor: &ClusterMonitor,
    group: &ValidatedGroup,
    observation: &GroupObservation,
) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
    let (added, first) = added_and_first(monitor, group, observation);
    let actual = || observation.configs.get(SHARE_OFFSET_RESET)?.value.as_ref();
    let configured = group.configs.get(SHARE_OFFSET_RESET).and_then(Option::as_ref).or_else(actual);
    let target = match configured.and_then(|text| ShareOffsetReset::parse(text.trim())) {
        Some(ShareOffsetReset::ByDuration(ms)) => ResetTarget::Timestamp(now_ms().saturating_sub(ms).max(0)),
        Some(ShareOffsetReset::Latest) => ResetTarget::Latest,
        None if group.configs.contains_key(SHARE_OFFSET_RESET) => ResetTarget::Latest,
        Some(ShareOffsetReset::Earliest) | None => ResetTarget::Earliest,
    };
    let mut offsets = BTreeMap::new();
    for (partitions, to) in [(added, ResetTarget::Earliest), (first, target)] {
        let reset = ValidatedReset { id: String::new(), to, topics: None };
        offsets.extend(target_offsets(monitor.admin(), &reset, &partitions, observation).await?);
    }
    Ok(offsets)
}

/// Starts a queue that has waited for a promotion at that moment. Earlier jobs were done at the source, and later ones can
/// arrive before the operator notices.
pub(super) async fn start_at_promotion(
    monitor: &ClusterMonitor,
    observation: &GroupObservation,
    offsets: &mut BTreeMap<TopicPartition, i64>,
) -> Result<(), ClientError> {
    let topics = BTreeSet::from_iter(offsets.keys().map(|partition| partition.topic.to_string()));
    let states = monitor.admin().topic_setting(Vec::from_iter(topics), MIRROR_STATE).await?;

    for (topic, state) in states {
        let state = MirrorState::parse(&state).filter(|state| !state.is_read_only());
        let state =
            state.ok_or_else(|| ClientError::Unknown { what: format!("the promotion of {topic}") })?;
        let Some(ends) = state.details.get(FINAL_OFFSETS) else { continue };

        for (partition, offset) in offsets.iter_mut().filter(|(partition, _)| *partition.topic == *topic) {
            let promoted_at = ends[partition.partition as usize].as_i64().unwrap_or(0);
            let first = observation.positions.get(partition).map_or(0, |position| position.start);
            *offset = promoted_at.max(first);
        }
    }
    Ok(())
}

/// Sets the offsets, and updates the observation. Returns the problem if the brokers reject them.
pub(crate) async fn apply(
    monitor: &ClusterMonitor,
    group: &ValidatedGroup,
    offsets: &BTreeMap<TopicPartition, i64>,
    observation: &mut Arc<GroupObservation>,
) -> Result<Option<Problem>, ClientError> {
    match set_start_offsets(monitor.admin(), &group.id, offsets).await {
        // If a member has joined meanwhile, the brokers initialize the partitions.
        Err(error) if error.code() != Some(ErrorCode::NON_EMPTY_GROUP) => {
            Problem::from_rejection(error).map(Some)
        }
        _ => {
            *observation = monitor.group(group.query(), true).await?;
            Ok(None)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::groups::Position;

    fn group(state: ShareState) -> GroupObservation {
        let position = Position { share: Some(state), ..Position::default() };
        let positions = [(TopicPartition::new("jobs", 0), position)].into();
        GroupObservation { positions, ..GroupObservation::default() }
    }

    #[test]
    fn a_partition_that_may_have_a_start_offset_is_left_alone() {
        assert!(is_due(&group(ShareState::Missing)));
        assert!(!is_due(&group(ShareState::Exists(None))), "Kafka may have failed to read it");
        assert!(!is_due(&GroupObservation { members: 1, ..group(ShareState::Missing) }));
        let errors = [(Arc::from("jobs"), ClientError::Usage("jobs-1 has no leader".into()))].into();
        assert!(!is_due(&GroupObservation { errors, ..group(ShareState::Missing) }));
    }
}
