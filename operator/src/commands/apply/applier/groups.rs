//! Applies many ConsumerGroups concurrently, so that they share their requests and round trips.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use millrace_client::ClientError;
use millrace_metadata::config::queue_setup::{dead_letter_prefix_or_default, default_dead_letter_topic};

use super::{Applier, ResourceSet, Row};
use crate::controllers::consumer_group::ValidatedGroup;
use crate::kafka::groups::{DeadLetterTopic, GroupObservation};

/// Each group has writes of its own. Observations share the connection with them, and time out behind too many.
const CONCURRENT_GROUPS: usize = 32;

impl Applier<'_> {
    /// The rows are in the order of `groups`.
    pub(super) async fn apply_groups(
        &self,
        groups: &[ValidatedGroup],
        set: &ResourceSet,
    ) -> Result<Vec<Row>, ClientError> {
        let (mut rows, mut pending) = (BTreeMap::new(), Vec::from_iter(0..groups.len()));
        while !pending.is_empty() {
            let observations = pending.iter().map(|index| self.monitor.group(groups[*index].query(), true));
            let observations = join_all(observations).await;

            let (mut ready, mut waiting) = (Vec::new(), Vec::new());
            for (position, (index, observation)) in pending.iter().copied().zip(observations).enumerate() {
                let waits = |seen: &GroupObservation| {
                    pending[..position].iter().any(|earlier| needs(&groups[index], seen, &groups[*earlier]))
                };
                if !self.dry_run && observation.as_deref().is_ok_and(waits) {
                    waiting.push(index);
                } else {
                    ready.push((index, observation));
                }
            }
            pending = waiting;

            for batch in ready.chunks(CONCURRENT_GROUPS) {
                let applied = batch.iter().cloned().map(|(index, observation)| async move {
                    let mut diffs = String::new();
                    let row = match observation {
                        Ok(observation) => {
                            self.apply_group(&groups[index], set, observation, &mut diffs).await
                        }
                        Err(error) => Err(error),
                    };
                    (index, diffs, row)
                });
                let applied = join_all(applied).await;
                // The other groups have changed even if one has failed.
                for (_, diffs, _) in &applied {
                    (self.show)(diffs);
                }
                for (index, _, row) in applied {
                    rows.insert(index, row?);
                }
            }
        }
        Ok(rows.into_values().collect())
    }
}

/// Whether `group` lacks a topic that `other` may create for its dead letters.
fn needs(group: &ValidatedGroup, seen: &GroupObservation, other: &ValidatedGroup) -> bool {
    let state = seen.share.as_ref().and_then(|share| share.dead_letters.as_ref());
    let dead_letters = group.dead_letter_topic.as_ref().filter(|_| state == Some(&DeadLetterTopic::NotFound));
    let is_created = |name: &String| match &other.dead_letter_topic {
        Some(stated) => name == stated,
        // The brokers can have any prefix.
        None => {
            let default = default_dead_letter_topic(&other.id, "");
            name.ends_with(default.trim_start_matches(dead_letter_prefix_or_default("")))
        }
    };
    other.is_share && seen.missing_topics.iter().chain(dead_letters).any(is_created)
}
