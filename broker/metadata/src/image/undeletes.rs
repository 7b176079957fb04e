//! Which deleted topics were restored under their own names, so that coordinators bring back the positions of their groups. Unlike
//! the note of the restore, this one stays as long as the new topic, because a coordinator can be away for any time.

use millrace_protocol::Uuid;

use super::restores::note;
use super::{ClusterImage, ResourceType, TopicImage};
use crate::record::MetadataRecord;

/// The name of the resource continues with the id of the deleted topic.
const PREFIX: &str = "object.storage.undelete/";
const TOPIC: &str = "topic";
/// The value of a setting must stay below 32 KiB.
const ENDS_PER_KEY: usize = 100;

impl ClusterImage {
    /// The topic that continues the one with the id `deleted`.
    #[must_use]
    pub fn undeleted(&self, deleted: Uuid) -> Option<&TopicImage> {
        let id: Uuid = self.restore_note(&resource_of(deleted), TOPIC)?.parse().ok()?;
        self.topics.by_id(id).map(|topic| &**topic)
    }

    /// The reverse of [`ClusterImage::undeleted`].
    #[must_use]
    pub fn undeleted_from(&self, topic_id: Uuid) -> Option<Uuid> {
        self.noted_deletions()
            .find(|deleted| self.undeleted(*deleted).is_some_and(|topic| topic.id == topic_id))
    }

    /// The highest position that a group may get back in a partition of the topic `deleted`. New records get the offsets after it.
    #[must_use]
    pub fn undeleted_end(&self, deleted: Uuid, partition: i32) -> i64 {
        let index = partition.unsigned_abs() as usize;
        let ends = self.restore_note(&resource_of(deleted), &ends_key(index / ENDS_PER_KEY));
        ends.and_then(|ends| ends.split(',').nth(index % ENDS_PER_KEY)?.parse().ok()).unwrap_or(0)
    }

    /// Whether a topic was undeleted after the image `older`.
    #[must_use]
    pub fn has_undeleted_since(&self, older: &Self) -> bool {
        let mut topics = self.noted_deletions().filter_map(|deleted| self.undeleted(deleted));
        topics.any(|topic| older.topics.by_id(topic.id).is_none())
    }

    /// The records that let `topic_id` continue the topic `deleted`. `ends` has the [`ClusterImage::undeleted_end`] of each partition.
    #[must_use]
    pub fn note_undelete(&self, deleted: Uuid, topic_id: Uuid, ends: &[i64]) -> Vec<MetadataRecord> {
        let resource = resource_of(deleted);
        let mut records = self.forget_undeletes();
        records.push(note(&resource, TOPIC, Some(topic_id.to_string())));
        for (number, ends) in ends.chunks(ENDS_PER_KEY).enumerate() {
            let ends = Vec::from_iter(ends.iter().map(i64::to_string));
            records.push(note(&resource, &ends_key(number), Some(ends.join(","))));
        }
        records
    }

    /// The records that remove the notes whose new topics were deleted too.
    fn forget_undeletes(&self) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for resource in
            self.noted_deletions().filter(|deleted| self.undeleted(*deleted).is_none()).map(resource_of)
        {
            let keys = self.configs.of(ResourceType::BrokerLogger, &resource).keys();
            records.extend(keys.map(|key| note(&resource, key, None)));
        }
        records
    }

    fn noted_deletions(&self) -> impl Iterator<Item = Uuid> {
        let resources = self.configs.resources(ResourceType::BrokerLogger);
        resources.filter_map(|resource| resource.strip_prefix(PREFIX)?.parse::<Uuid>().ok())
    }
}

fn resource_of(deleted: Uuid) -> String {
    format!("{PREFIX}{deleted}")
}

fn ends_key(number: usize) -> String {
    format!("ends.{number}")
}
