//! Decides how many members a group needs, in the same way as a HorizontalPodAutoscaler: more at once, fewer
//! after a stabilization window. Has no side effects.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use millrace_crds::GroupAutoscaling;

use crate::kafka::groups::{GroupObservation, STABLE};

const STABILIZATION_SECONDS: i32 = 300;

/// The recommendations of the stabilization window that are not followed by a larger one. The first is the
/// largest.
#[derive(Debug, Clone, Default)]
pub struct Recommendations(VecDeque<(Instant, i32)>);

impl Recommendations {
    /// Returns how many replicas the Deployment should have. `current` is the first recommendation, so that a
    /// restart of the operator does not remove members at once.
    pub fn update(
        &mut self,
        spec: &GroupAutoscaling,
        group: &GroupObservation,
        current: i32,
        now: Instant,
    ) -> i32 {
        let (min, max) = (spec.min_replicas.unwrap_or(1), spec.max_replicas);
        if self.0.is_empty() {
            self.0.push_back((now, current.clamp(min, max)));
        }
        // Outside share groups, only one member can read a partition, however large its lag is.
        let limit = if group.share.is_some() { i64::MAX } else { spec.lag_per_replica };
        let members =
            group.unread_records_up_to(limit).unsigned_abs().div_ceil(spec.lag_per_replica.unsigned_abs());
        let wanted = i32::try_from(members).unwrap_or(i32::MAX).clamp(min, max);
        while self.0.back().is_some_and(|(_, last)| *last <= wanted) {
            self.0.pop_back();
        }
        self.0.push_back((now, wanted));
        let seconds = spec.stabilization_seconds.unwrap_or(STABILIZATION_SECONDS).unsigned_abs();
        let window = Duration::from_secs(seconds.into());
        while self.0.front().is_some_and(|(at, _)| now.duration_since(*at) > window) {
            self.0.pop_front();
        }
        let largest = self.0.front().map_or(wanted, |(_, largest)| *largest);
        let replicas = largest.min(useful_members(spec, group, current));
        // The lag of a partition that cannot be observed is unknown, so that no member is removed.
        if group.is_complete() { replicas } else { replicas.max(current.min(max)) }
    }
}

/// Keeps only the fullest of the partitions whose start is unknown, so that together they need one member. The members may have
/// started at their end, and then never read these records.
pub(super) fn limit_unknown_starts(group: &mut Cow<'_, GroupObservation>) {
    let unknown = group.counted().filter(|(partition, position)| {
        position.share.is_none() && position.committed.is_none() && !group.starts_at_beginning(partition)
    });
    let mut unknown =
        Vec::from_iter(unknown.map(|(partition, position)| (position.unread(), partition.clone())));
    unknown.sort();
    for (_, partition) in unknown.iter().rev().skip(1) {
        group.to_mut().positions.remove(partition);
    }
}

/// In a consumer group, more members than partitions would be idle. During a rebalance, brokers do not return
/// the subscribed topics, so that there may be more partitions than observed.
fn useful_members(spec: &GroupAutoscaling, group: &GroupObservation, current: i32) -> i32 {
    let (max, current) = (spec.max_replicas, current.min(spec.max_replicas));
    if let Some(share) = &group.share {
        // The brokers would refuse further members.
        return share.members_max.unwrap_or(max).min(max);
    }
    match group.partitions {
        None => current,
        Some(0) => max,
        Some(partitions) if group.state == STABLE => partitions.min(max),
        Some(partitions) => partitions.min(max).max(current),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::groups::{Position, ShareSupport};
    use millrace_client::TopicPartition;

    fn spec(min: i32, max: i32) -> GroupAutoscaling {
        GroupAutoscaling {
            min_replicas: Some(min),
            max_replicas: max,
            lag_per_replica: 100,
            stabilization_seconds: Some(60),
            ..GroupAutoscaling::default()
        }
    }

    fn group(lags: &[i64]) -> GroupObservation {
        let positions = (0..).zip(lags).map(|(number, lag)| {
            let position = Position { committed: Some(0), end: *lag, ..Position::default() };
            (TopicPartition::new("t", number), position)
        });
        let partitions = i32::try_from(lags.len()).ok();
        let (positions, state) = (positions.collect(), STABLE.to_owned());
        GroupObservation { state, positions, partitions, ..GroupObservation::default() }
    }

    fn first(spec: &GroupAutoscaling, group: &GroupObservation, current: i32) -> i32 {
        Recommendations::default().update(spec, group, current, Instant::now())
    }

    #[test]
    fn members_are_added_at_once_and_removed_after_the_window() {
        let (spec, start) = (spec(1, 10), Instant::now());
        let mut recommendations = Recommendations::default();
        let mut at = |second: u64, lags: &[i64]| {
            recommendations.update(&spec, &group(lags), 0, start + Duration::from_secs(second))
        };
        assert_eq!((at(0, &[0, 0, 0, 0]), at(5, &[100, 100, 1, 0])), (1, 3));
        assert_eq!((at(30, &[10, 0, 0, 0]), at(50, &[100, 50, 0, 0])), (3, 3));
        assert_eq!(at(66, &[0, 0, 0, 0]), 2, "the 3 of second 5 left the window");
        assert_eq!(at(111, &[0, 0, 0, 0]), 1);
    }

    #[test]
    fn partitions_with_an_unknown_start_need_one_member_together() {
        let mut seen = group(&[500, 0, 500, 500, 0]);
        seen.positions.values_mut().skip(1).for_each(|position| position.committed = None);
        let mut limited = Cow::Borrowed(&seen);
        limit_unknown_starts(&mut limited);
        assert_eq!((first(&spec(0, 10), &seen, 0), first(&spec(0, 10), &limited, 0)), (3, 2));
    }

    #[test]
    fn existing_members_remain_for_the_first_window() {
        let (spec, start) = (spec(1, 10), Instant::now());
        let mut recommendations = Recommendations::default();
        let mut at = |second: u64| {
            recommendations.update(&spec, &group(&[0; 12]), 10, start + Duration::from_secs(second))
        };
        assert_eq!((at(0), at(60), at(61)), (10, 10, 1));
        assert_eq!((first(&spec, &group(&[0; 12]), 50), first(&spec, &group(&[900; 12]), 2)), (10, 10));
    }

    #[test]
    fn no_member_is_removed_while_a_partition_cannot_be_observed() {
        let (spec, start, mut group) = (spec(0, 10), Instant::now(), group(&[0, 0]));
        let mut recommendations = Recommendations::default();
        recommendations.update(&spec, &group, 0, start);
        let error = millrace_client::ClientError::Usage("t-2 has no leader".into());
        group.errors.insert("t".into(), error);
        assert_eq!(recommendations.update(&spec, &group, 3, start + Duration::from_secs(100)), 3);
        group.errors.clear();
        assert_eq!(recommendations.update(&spec, &group, 3, start + Duration::from_secs(200)), 0);
    }

    #[test]
    fn there_are_never_more_members_than_partitions() {
        assert_eq!(first(&spec(1, 10), &group(&[5000, 5000]), 0), 2);
        assert_eq!(first(&spec(1, 3), &group(&[5000; 8]), 0), 3);
        assert_eq!(first(&spec(4, 10), &group(&[0, 0]), 0), 2, "less than minReplicas");
        let no_partitions = GroupObservation { partitions: Some(0), ..GroupObservation::default() };
        assert_eq!(first(&spec(4, 10), &no_partitions, 0), 4, "the topics do not exist yet");
        let unknown = GroupObservation { partitions: None, ..group(&[5000, 5000]) };
        assert_eq!((first(&spec(1, 10), &unknown, 2), first(&spec(4, 10), &unknown, 2)), (2, 2));
        let one = GroupObservation { partitions: Some(1), ..group(&[5000]) };
        assert_eq!(first(&spec(1, 10), &one, 2), 1);
        let rebalancing = GroupObservation { state: "PreparingRebalance".into(), ..one };
        assert_eq!((first(&spec(1, 10), &rebalancing, 2), first(&spec(0, 10), &rebalancing, 0)), (2, 1));
    }

    #[test]
    fn a_share_group_has_as_many_members_as_the_brokers_allow() {
        let queue = |members_max| {
            let share = Some(ShareSupport { members_max, ..ShareSupport::default() });
            GroupObservation { share, ..group(&[50_000]) }
        };
        assert_eq!(first(&spec(0, 20), &queue(Some(200)), 0), 20);
        assert_eq!(first(&spec(0, 300), &queue(Some(200)), 0), 200);
        assert_eq!(first(&spec(0, 300), &queue(None), 0), 300);
    }

    #[test]
    fn one_unread_record_needs_a_member_even_if_nothing_was_committed() {
        assert_eq!(first(&spec(0, 3), &group(&[0; 4]), 0), 0);
        assert_eq!(first(&spec(0, 3), &group(&[1, 0, 0]), 0), 1);
        let mut group = group(&[0]);
        group.positions.values_mut().for_each(|one| (one.committed, one.end) = (None, 250));
        assert_eq!(first(&spec(0, 1), &group, 0), 1);
    }

    #[test]
    fn a_partition_keeps_only_one_member_busy() {
        assert_eq!(first(&spec(0, 10), &group(&[5000, 0, 0, 0]), 0), 1);
        assert_eq!(first(&spec(0, 10), &group(&[5000, 3, 1, 2]), 0), 2);
        assert_eq!(first(&spec(0, 10), &group(&[5000, 900, 100, 70]), 0), 4);
    }
}
