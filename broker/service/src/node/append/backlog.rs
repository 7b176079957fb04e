//! Refuses records for the partitions that have reached `backlog.max.bytes`.

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::ArcSwap;
use millrace_partitions::Failure;
use millrace_protocol::{ErrorCode, Uuid};

use super::{Records, TopicAppends};

/// The full partitions that this broker leads, by topic id and index.
#[derive(Default)]
pub(crate) struct FullPartitions(ArcSwap<BTreeSet<(Uuid, i32)>>);

impl FullPartitions {
    pub(crate) fn get(&self) -> Arc<BTreeSet<(Uuid, i32)>> {
        self.0.load_full()
    }

    pub(crate) fn set(&self, partitions: BTreeSet<(Uuid, i32)>) {
        self.0.store(Arc::new(partitions));
    }

    pub(super) fn refuse(&self, topics: &mut [TopicAppends]) {
        let full = self.0.load();
        for append in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            if let Ok((partition, records)) = &append.input
                && full.contains(&(partition.topic_id(), append.index))
                && !matches!(records, Records::Mirror(write) if write.batches.is_empty())
            {
                let message = Self::describe(partition.topic(), append.index);
                append.input = Err(Failure::new(ErrorCode::THROTTLING_QUOTA_EXCEEDED, message));
            }
        }
    }

    pub(crate) fn describe(topic: &str, index: i32) -> String {
        format!(
            "{topic}-{index} has reached backlog.max.bytes and refuses new records; finish or trim its oldest records, or raise \
             that setting of the topic"
        )
    }
}
