//! Groups of the consumer protocol (KIP-848), as in Kafka 4.3's `GroupMetadataManager`. The coordinator computes a target
//! assignment, and moves each member to its part of it, one heartbeat at a time. A partition gets its new owner only after the
//! old one has released it.
//!
//! | file | content |
//! |---|---|
//! | `group.rs`, `record.rs` | the replayed state; the records |
//! | `draft.rs` | the changes of one request: subscriptions, the group epoch and the target assignment |
//! | `assignor.rs`, `reconcile.rs` | the target assignment; a member's next step towards it |
//! | `regex.rs` | subscriptions by regular expression |
//! | `heartbeat.rs`, `timeouts.rs` | ConsumerGroupHeartbeat; the removal of members |
//! | `classic.rs`, `convert.rs` | members of the classic protocol; upgrade and downgrade of a running group |
//! | `describe.rs` | ConsumerGroupDescribe |

mod assignor;
mod classic;
mod convert;
mod describe;
mod draft;
mod group;
mod heartbeat;
mod reconcile;
mod record;
mod regex;
mod timeouts;

use std::collections::HashMap;
use std::sync::Arc;

use millrace_metadata::config::{ConfigLayers, ConfigMap, GroupConfig, GroupDefaults};
use millrace_metadata::image::{ClusterImage, ResourceType};
use millrace_protocol::ErrorCode;

pub use self::assignor::Assignor;
use self::draft::Refreshed;
pub(crate) use self::draft::metadata_hash;
pub(crate) use self::group::{ConsumerGroup, LEAVE_EPOCH, Partition, Partitions, by_topic, of_topic};
pub use self::heartbeat::ConsumerHeartbeat;
pub use self::record::ConsumerRecord;
pub use self::regex::TopicFilter;
pub(crate) use self::timeouts::Timeout;
use crate::shard::Shard;

/// The broker's `group.consumer.*` settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerSettings {
    /// `group.consumer.max.size`.
    pub size_max: usize,
    /// `group.consumer.assignors`. The first is the default.
    pub assignors: Vec<Assignor>,
    /// Whether `group.consumer.migration.policy` lets a classic group with members become a consumer group.
    pub allows_upgrade: bool,
    /// Whether it allows the way back.
    pub allows_downgrade: bool,
    /// `group.consumer.regex.refresh.interval.ms`.
    pub regex_refresh_interval_ms: i32,
    /// The settings that a group can override.
    pub defaults: GroupDefaults,
}

impl Default for ConsumerSettings {
    /// Kafka's defaults.
    fn default() -> Self {
        let none = &ConfigMap::default();
        let layers = ConfigLayers { topic: None, broker: none, default_broker: none, static_configs: none };
        Self {
            size_max: i32::MAX as usize,
            assignors: vec![Assignor::Uniform, Assignor::Range],
            allows_upgrade: true,
            allows_downgrade: true,
            regex_refresh_interval_ms: 600_000,
            defaults: GroupDefaults::resolve(&layers),
        }
    }
}

/// The metadata of the cluster, and how much of it each group has seen. Kept in memory only.
#[derive(Debug)]
pub(crate) struct Metadata {
    pub(crate) image: Arc<ClusterImage>,
    versions: Versions,
    refreshed: HashMap<Arc<str>, Refreshed>,
}

/// Counts the changes of the metadata.
#[derive(Debug, Clone, Copy, Default)]
struct Versions {
    image: u64,
    topic_names: u64,
}

impl Metadata {
    /// Changes with each new image.
    pub(crate) const fn version(&self) -> u64 {
        self.versions.image
    }
}

impl Default for Metadata {
    fn default() -> Self {
        let image = Arc::new(ClusterImage::new(""));
        Self { image, versions: Versions::default(), refreshed: HashMap::new() }
    }
}

/// Why a request is rejected.
#[derive(Debug)]
pub(crate) struct Rejection {
    pub(crate) code: ErrorCode,
    pub(crate) message: String,
}

impl Rejection {
    pub(crate) fn too_large() -> Self {
        let message = "The change of the group is larger than max.message.bytes of __consumer_offsets.";
        Self::new(ErrorCode::UNKNOWN_SERVER_ERROR, message)
    }

    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

impl Shard {
    /// Sets the newest metadata. A consumer group notices changes of its topics at its next heartbeat.
    pub fn set_image(&mut self, image: Arc<ClusterImage>) {
        let Metadata { image: known, versions, .. } = &mut self.metadata;
        if Arc::ptr_eq(known, &image) {
            return;
        }
        versions.image += 1;
        if image.topics.len() != known.topics.len() || image.topics.has_deleted_topics_since(&known.topics) {
            versions.topic_names += 1;
        }
        *known = image;
    }

    fn group_config(&self, group_id: &str) -> GroupConfig {
        self.settings.consumer.defaults.with(self.metadata.image.configs.of(ResourceType::Group, group_id))
    }

    /// Drops what the shard has in memory about a member or group that a record has deleted.
    pub(crate) fn forget_deleted(&mut self, record: &ConsumerRecord) {
        match record {
            ConsumerRecord::Member(key, None) => self.cancel_timeouts(&key.group_id, &key.member_id),
            ConsumerRecord::Group(key, None) => drop(self.metadata.refreshed.remove(key.group_id.as_str())),
            _ => {}
        }
    }
}
