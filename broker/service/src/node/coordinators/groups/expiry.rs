//! Expires the commits that have outlasted the default retention of offsets, once their records are deleted. A shard cannot do
//! that alone, because only the leader of a partition knows its log start offset.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_coordinator::{GroupRecord, Now, Reply};
use millrace_runtime::blocking;
use millrace_runtime::clock::{now_ms, steady_ms};
use tracing::warn;

use super::{Groups, PartitionId, Record};

/// Logs the offsets that these records of a timer or an expiry delete. There is no rate limit, because many groups
/// expire at once, and nothing else remains of them.
pub(super) fn log_expired_offsets(records: &[Record]) {
    let expired = records.iter().filter_map(|record| match record {
        Record::Group(GroupRecord::OffsetCommit(key, None)) => Some((&key.group, &key.topic)),
        _ => None,
    });
    for (group, topic) in BTreeSet::from_iter(expired) {
        warn!(
            ?group,
            ?topic,
            "committed offsets have expired; if the group reads the topic again, auto.offset.reset decides where it starts"
        );
    }
}

impl Groups {
    /// Runs until it is cancelled.
    pub(super) async fn watch_overdue_commits(&self) {
        loop {
            let interval = self.config.load().groups.offsets_retention_check_interval;
            tokio::time::sleep(interval).await;
            self.expire_overdue_commits().await;
        }
    }

    async fn expire_overdue_commits(&self) {
        let overdue = blocking::in_place(|| self.overdue_commits());
        if overdue.is_empty() {
            return;
        }
        let image = self.metadata.load();
        let ids = BTreeSet::from_iter(overdue.values().flatten().map(|(id, _)| *id));
        let starts = self.log_starts(&image, Vec::from_iter(ids)).await;

        for (group, mut commits) in overdue {
            commits.retain(|(id, offset)| starts.get(id).is_some_and(|start| offset < start));
            if commits.is_empty() {
                continue;
            }
            // Without the commits, the regular check would not find this loss.
            self.count_losses(&image, &group, commits.into_iter().map(|(id, _)| id).collect()).await;
            // After an error, the next coordinator finds the same commits.
            drop(self.runtime.start_with(&group, |shard, token, now| {
                let mut result = shard.call(|groups| groups.expire_overdue(&group, &starts, now));
                log_expired_offsets(&result.records);
                result.replies.push((token, Reply::Executed));
                result
            }));
        }
    }

    /// The partitions and offsets of the overdue commits, by group.
    fn overdue_commits(&self) -> BTreeMap<Arc<str>, Vec<(PartitionId, i64)>> {
        let now = Now { wall_ms: now_ms(), steady_ms: steady_ms() };
        let mut overdue: BTreeMap<Arc<str>, Vec<_>> = BTreeMap::new();
        let shards = self.runtime.read_all(|shard| {
            for group in shard.groups.group_ids() {
                for (_, id, offset) in shard.groups.overdue_commits(group, now) {
                    overdue.entry(Arc::clone(group)).or_default().push((id, offset));
                }
            }
        });
        shards.for_each(drop);
        overdue
    }
}
