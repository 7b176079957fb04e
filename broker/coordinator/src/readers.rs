//! Which groups and queues are in use. The default retention waits for the others too, but they give way first.
//! Also describes the groups that the growth of a topic may break.

use millrace_metadata::config::patience;
use millrace_metadata::image::{ClusterImage, ResourceType};
use millrace_monitoring::groups::unused_after_ms;
use millrace_protocol::messages::describe_growth::GrowthReader;

use crate::any_group::AnyGroup;
use crate::positions::TopicPositions;
use crate::shard::Shard;

/// How long a queue without settings stays in use after its last member has left.
const QUEUE_IDLE_MAX_MS: i64 = 14 * 24 * 3_600_000;

/// Whether a group uses the assignor of Kafka Streams. Without members it has no assignor, but its stores keep their topics.
fn is_streams(image: &ClusterImage, id: &str, group: Option<AnyGroup<'_>>) -> bool {
    if let Some(AnyGroup::Classic(group)) = group
        && let Some(assignor) = &group.generation.protocol
    {
        return assignor == "stream";
    }
    let prefix = format!("{id}-");
    let mut own = image.topics.iter_from(&prefix).map_while(|topic| topic.name.strip_prefix(&prefix));
    group.is_some_and(|group| group.is_empty()) && own.any(|store| store.ends_with("-changelog"))
}

impl Shard {
    /// Whether a share group was declared, or has had members within 14 days. It is declared if it has settings, or if it has got
    /// its start without any member. Otherwise a share consumer that a user has tried once would keep a topic from expiring.
    #[must_use]
    pub fn is_queue_in_use(&self, image: &ClusterImage, id: &str, wall_ms: i64) -> bool {
        let left_ms = self.committed.share_groups.get(id).and_then(|group| group.empty_since_ms());
        !image.configs.of(ResourceType::Group, id).is_empty()
            || left_ms.is_none_or(|left_ms| wall_ms.saturating_sub(left_ms) <= QUEUE_IDLE_MAX_MS)
    }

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

    /// A group as a reader of a topic that is about to grow, however long it has been away. Any client can list a topic or
    /// subscribe to it, but only a commit needs the right to read it, so a group without one cannot prevent a growth.
    #[must_use]
    pub fn describe_reader(&self, image: &ClusterImage, id: &str, name: &str) -> Option<GrowthReader> {
        let reads = |topic: &TopicPositions<'_>| !topic.is_group_deleted && !topic.is_dropped();
        self.positions_in(image, id, name).filter(|topic| reads(topic) && topic.offsets.is_some())?;

        let others = self.positions(image, id).filter(|other| *other.topic.name != *name && reads(other));
        Some(GrowthReader {
            group_id: id.to_owned(),
            is_streams: is_streams(image, id, self.groups().get(id)),
            other_topics: others.map(|other| other.topic.name.to_string()).collect(),
            ..GrowthReader::default()
        })
    }
}
