//! The metadata of the cluster as a shard knows it. Kept in memory only.

use std::sync::Arc;

use millrace_metadata::image::ClusterImage;

use crate::group_topics::has_kafka_brokers;

/// The newest image, and counters with which a group notices that it has changed.
#[derive(Debug)]
pub(crate) struct Metadata {
    pub(crate) image: Arc<ClusterImage>,
    pub(crate) versions: Versions,
    pub(crate) has_kafka_brokers: bool,
}

/// Counts the changes of the metadata.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Versions {
    pub(crate) image: u64,
    pub(crate) topic_names: u64,
}

impl Metadata {
    pub(crate) fn set_image(&mut self, image: Arc<ClusterImage>) {
        let Self { image: known, versions, .. } = self;
        if Arc::ptr_eq(known, &image) {
            return;
        }
        versions.image += 1;
        if image.topics.len() != known.topics.len() || image.topics.has_deleted_topics_since(&known.topics) {
            versions.topic_names += 1;
        }
        *known = image;
        self.has_kafka_brokers = has_kafka_brokers(&self.image);
    }
}

impl Default for Metadata {
    fn default() -> Self {
        Self {
            image: Arc::new(ClusterImage::new("")),
            versions: Versions::default(),
            has_kafka_brokers: false,
        }
    }
}
