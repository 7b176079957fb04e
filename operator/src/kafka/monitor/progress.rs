//! Tracks whether a consumer group advances in each of its partitions.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use millrace_client::TopicPartition;

use crate::kafka::groups::GroupObservation;

/// A longer time between two samples means that polls have failed, and members may have been unable to commit.
const INTERVAL_MAX: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PartitionProgress {
    pub(crate) committed: Option<i64>,
    pub(crate) lag: i64,
    /// When the committed offset was last seen to grow.
    pub(crate) advanced_at: Option<Instant>,
    /// For how long the group has had members and a lag at this offset. The time adds up over members that crash.
    pub(crate) waited: Duration,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct GroupProgress {
    sampled_at: Option<Instant>,
    /// Without partitions whose start is unknown, because members may have started at their end.
    pub(crate) partitions: BTreeMap<TopicPartition, PartitionProgress>,
}

impl GroupProgress {
    pub(crate) fn sample(&mut self, group: &GroupObservation, now: Instant) {
        let interval =
            self.sampled_at.replace(now).map(|before| now.duration_since(before).min(INTERVAL_MAX));
        let interval = interval.filter(|_| group.members > 0).unwrap_or_default();
        let known = group.counted().filter(|(partition, position)| {
            position.share.is_none() && group.knows_start(partition, position)
        });
        let sampled = known.map(|(partition, position)| {
            let mut after = PartitionProgress {
                committed: position.committed,
                lag: position.unread(),
                ..Default::default()
            };
            if let Some(before) = self.partitions.get(partition) {
                let has_advanced = after.committed > before.committed.or(Some(position.start));
                after.advanced_at = if has_advanced { Some(now) } else { before.advanced_at };
                if after.committed == before.committed && after.lag > 0 && before.lag > 0 {
                    after.waited = before.waited + interval;
                }
            }
            (partition.clone(), after)
        });
        self.partitions = sampled.collect();
    }

    /// The time that a partition has waited, unless the group has committed another offset since the last sample.
    pub(crate) fn waited(&self, partition: &TopicPartition, committed: Option<i64>) -> Duration {
        let same = self.partitions.get(partition).filter(|progress| progress.committed == committed);
        same.map_or(Duration::ZERO, |progress| progress.waited)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::groups::Position;

    #[test]
    fn only_time_with_members_and_unread_records_counts() {
        let (start, partition) = (Instant::now(), TopicPartition::new("t", 0));
        let mut progress = GroupProgress::default();
        let mut waited = |second, members, committed, end| {
            let positions = [(partition.clone(), Position { committed, end, ..Position::default() })].into();
            let group = GroupObservation { members, positions, ..GroupObservation::default() };
            progress.sample(&group, start + Duration::from_secs(second));
            progress.waited(&partition, committed).as_secs()
        };
        assert_eq!((waited(0, 1, None, 3), waited(5, 1, None, 3)), (0, 0), "it may have started at the end");
        assert_eq!(
            (waited(10, 1, Some(3), 3), waited(15, 1, Some(3), 9), waited(20, 1, Some(3), 9)),
            (0, 0, 5)
        );
        assert_eq!((waited(25, 0, Some(3), 9), waited(30, 1, Some(3), 9)), (5, 10), "the member crashes");
        assert_eq!(waited(3600, 1, Some(3), 9), 25, "the brokers were down");
        assert_eq!(waited(3605, 1, Some(4), 9), 0);
    }
}
