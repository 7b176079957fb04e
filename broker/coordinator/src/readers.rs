//! Which groups are readers of a topic: those that are not `unused` in it. The default retention waits for them.

use millrace_metadata::config::patience;
use millrace_metadata::image::{ClusterImage, ResourceType};
use millrace_protocol::groups::unused_after_ms;

use crate::positions::TopicPositions;
use crate::shard::Shard;

impl Shard {
    /// Whether a group lists a topic, has members that subscribe to it, or has had those or a commit within a day. Only stored
    /// times count, so a new coordinator comes to the same result.
    #[must_use]
    pub fn is_reader(&self, image: &ClusterImage, topic: &TopicPositions<'_>, wall_ms: i64) -> bool {
        if topic.is_listed || topic.is_subscribed {
            return !topic.is_group_deleted;
        }

        let commits = topic.offsets.into_iter().flatten().map(|(_, commit)| commit.commit_timestamp);
        let Some(commit_ms) = commits.max() else { return false };
        // A member that hangs commits nothing, and its restart must not end the wait.
        let unsubscribed_ms =
            topic.stored.map(|stored| stored.unsubscribed_timestamp_ms).filter(|ms| *ms >= 0);
        let left_ms =
            unsubscribed_ms.or_else(|| self.groups().get(topic.group_id)?.retention_start_ms(commit_ms));
        let idle_ms = wall_ms.saturating_sub(left_ms.unwrap_or(commit_ms).max(commit_ms));

        let patience = patience(image.configs.of(ResourceType::Group, topic.group_id)).unwrap_or_default();
        idle_ms <= unused_after_ms(i64::try_from(patience.as_millis()).unwrap_or(i64::MAX))
    }
}
