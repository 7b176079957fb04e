//! Tracks when a consumer group has advanced in each partition, which shows whether more partitions would help.

use std::collections::BTreeMap;
use std::time::Instant;

use millrace_client::TopicPartition;

use crate::kafka::groups::GroupObservation;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PartitionProgress {
    pub(crate) committed: Option<i64>,
    pub(crate) lag: i64,
    /// When the committed offset was last seen to grow.
    pub(crate) advanced_at: Option<Instant>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct GroupProgress {
    /// Without partitions whose start is unknown, because members may have started at their end.
    pub(crate) partitions: BTreeMap<TopicPartition, PartitionProgress>,
}

impl GroupProgress {
    pub(crate) fn sample(&mut self, group: &GroupObservation, now: Instant) {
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
            }
            (partition.clone(), after)
        });
        self.partitions = sampled.collect();
    }
}
