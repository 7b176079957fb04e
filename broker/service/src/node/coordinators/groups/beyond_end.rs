//! Finds commits beyond the end of their partition, as after an unclean election. Their lag is 0 although records arrive.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use millrace_coordinator::TopicPositions;
use millrace_metadata::image::ClusterImage;
use millrace_runtime::blocking;
use tracing::warn;

use super::{Groups, PartitionId};

const TIMEOUT: Duration = Duration::from_secs(1);
/// Further commits are found when these are corrected.
const COMMITS_MAX: usize = 10_000;
/// The most commits that one check logs.
const LOGGED_MAX: usize = 100;

/// The offsets that were beyond the end in the last check, by group and partition.
pub(super) type Commits = HashMap<Arc<str>, BTreeMap<PartitionId, i64>>;

impl Groups {
    /// Replaces the commits beyond the end. `suspects` has the ends that some group seems to have passed. They can be outdated,
    /// so the leaders are asked again after the commits are read.
    pub(crate) async fn find_beyond_end(&self, image: &ClusterImage, suspects: BTreeMap<PartitionId, i64>) {
        let mut found = Commits::new();
        if !suspects.is_empty() {
            let mut commits = Vec::new();
            blocking::in_place(|| {
                self.for_each_topic(image, |group, topic| {
                    for (index, position) in topic.positions() {
                        let id = (topic.topic.id, index);
                        if commits.len() < COMMITS_MAX
                            && suspects.get(&id).is_some_and(|end| position.offset > *end)
                        {
                            commits.push((Arc::clone(group), id, position.offset));
                        }
                    }
                })
            });
            let ids = Vec::from_iter(suspects.into_keys());
            let ends = self.leaders().ends(image, &ids, TIMEOUT).await;
            let (known, mut logged) = (self.beyond_end.load_full(), 0);
            for (group, id, offset) in commits {
                if let Some(&Ok(end)) = ends.get(&id)
                    && (0..offset).contains(&end)
                {
                    let is_known = known.get(&group).is_some_and(|offsets| offsets.contains_key(&id));
                    if !is_known && logged < LOGGED_MAX {
                        logged += 1;
                        warn!(
                            ?group,
                            topic = image.topics.by_id(id.0).map(|topic| &*topic.name),
                            partition = id.1,
                            offset,
                            end,
                            "a group has committed beyond the end of a partition, and can skip new records"
                        );
                    }
                    found.entry(group).or_default().insert(id, offset);
                }
            }
        }
        self.beyond_end.store(Arc::new(found));
    }

    /// The partitions in which a group still has the commit that the last check has found.
    pub(super) fn partitions_beyond_end(&self, group: &str, topic: &TopicPositions<'_>) -> Vec<i32> {
        let found = self.beyond_end.load();
        let Some(offsets) = found.get(group) else { return Vec::new() };
        let unchanged = topic
            .positions()
            .filter(|(index, position)| offsets.get(&(topic.topic.id, *index)) == Some(&position.offset));
        unchanged.map(|(index, _)| index).collect()
    }
}
