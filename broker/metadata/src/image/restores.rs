//! What the metadata says about restores from a backup. It is stored as settings of resources that no request reads or changes,
//! and that Apache Kafka and earlier versions ignore.

use millrace_protocol::Uuid;
use millrace_protocol::messages::metadata_records::ConfigRecord;

use super::{ClusterImage, PartitionImage, ResourceType, TopicImage};
use crate::record::MetadataRecord;

/// [`PartitionImage::leader_recovery_state`] while the leader downloads the records. No replica serves clients or followers.
pub(crate) const DOWNLOADING: i8 = 2;
/// [`PartitionImage::leader_recovery_state`] while only the leader has the restored records. It commits no new ones, so
/// another replica can start the download again without losing any. A leader proposes this state after its download.
pub const COPYING: i8 = 3;

/// The resource for the restore of the cluster. That of a topic adds a slash and the topic's id.
pub(crate) const RESOURCE: &str = "object.storage.restore";
pub(crate) const BACKUP: &str = "origin.backup";
pub(crate) const POINT: &str = "origin.point";
pub(crate) const POINT_MS: &str = "origin.point.ms";
pub(crate) const TOPIC: &str = "origin.topic";
pub(crate) const LOSS: &str = "origin.loss";
pub(crate) const SKIPS_DAMAGED: &str = "skips.damaged";
/// The disk space that the restore of the cluster needs on each broker.
pub(crate) const BROKER_BYTES: &str = "broker.bytes";
/// Its value is [`CREATING_TOPICS`] or [`FILLING_TOPICS`].
pub(crate) const RUNNING: &str = "running";
pub(crate) const CREATING_TOPICS: &str = "topics";
pub(crate) const FILLING_TOPICS: &str = "records";
pub(crate) const FINISHED_MS: &str = "finished.ms";

/// The restore from which a cluster was created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterRestore {
    /// The name of the backup.
    pub backup: String,
    /// The number of the restore point.
    pub point: u64,
    /// The time of the restore point, in milliseconds since 1970.
    pub point_ms: i64,
}

/// Where the records of a restored topic come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicRestore {
    /// The name of the backup.
    pub backup: String,
    /// The id of the topic in the backup. Only the restore of a cluster keeps it.
    pub topic_id: Uuid,
    /// The number of the restore point, or `None` for all records that were uploaded.
    pub point: Option<u64>,
    /// Without a point, selects the records that partitions have lost: 1 is the last loss of each, and 2 the one before it.
    pub loss: Option<usize>,
}

impl PartitionImage {
    /// Whether the leader downloads the records from a backup. Until then, no broker serves the partition.
    #[must_use]
    pub fn is_downloading(&self) -> bool {
        self.leader_recovery_state == DOWNLOADING
    }

    /// Whether the records are being downloaded from a backup, or copied to a second replica.
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        matches!(self.leader_recovery_state, DOWNLOADING | COPYING)
    }
}

impl TopicImage {
    /// Whether [`PartitionImage::is_restoring`] holds for any partition.
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.partitions.values().any(|partition| partition.is_restoring())
    }
}

impl ClusterImage {
    /// The restore from which this cluster was created, if any. It stays in the metadata for good.
    #[must_use]
    pub fn cluster_restore(&self) -> Option<ClusterRestore> {
        Some(ClusterRestore {
            backup: self.restore_note(RESOURCE, BACKUP)?.to_owned(),
            point: self.restore_note(RESOURCE, POINT)?.parse().ok()?,
            point_ms: self.restore_note(RESOURCE, POINT_MS)?.parse().ok()?,
        })
    }

    /// Whether the restore of the cluster is running.
    #[must_use]
    pub fn is_restoring_cluster(&self) -> bool {
        self.restore_note(RESOURCE, RUNNING).is_some()
    }

    /// Whether the restore of the cluster has not created all topics yet. A client could create an empty one instead.
    #[must_use]
    pub fn lacks_restored_topics(&self) -> bool {
        self.restore_note(RESOURCE, RUNNING) == Some(CREATING_TOPICS)
    }

    /// Whether the offsets of groups must not expire, because the cluster is being restored or was restored recently.
    #[must_use]
    pub fn keeps_restored_offsets(&self) -> bool {
        self.is_restoring_cluster() || self.restore_note(RESOURCE, FINISHED_MS).is_some()
    }

    /// The restore of a topic, while it runs and for `object.storage.restore.retention.pause.ms` afterwards. None of the
    /// topic's records expire by age during this time.
    #[must_use]
    pub fn topic_restore(&self, topic_id: Uuid) -> Option<TopicRestore> {
        if !self.has_recent_restores() {
            return None;
        }
        let resource = resource_of(topic_id);
        Some(TopicRestore {
            backup: self.restore_note(&resource, BACKUP)?.to_owned(),
            topic_id: self.restore_note(&resource, TOPIC)?.parse().ok()?,
            point: self.restore_note(&resource, POINT).map(str::parse).transpose().ok()?,
            loss: self.restore_note(&resource, LOSS).map(str::parse).transpose().ok()?,
        })
    }

    /// Whether the request for the restore of a topic has asked to leave out the records of unusable objects.
    #[must_use]
    pub fn restore_skips_damaged(&self, topic_id: Uuid) -> bool {
        self.restore_note(&resource_of(topic_id), SKIPS_DAMAGED).is_some()
    }

    /// Whether a restore is running, or still keeps records or offsets from expiring.
    #[must_use]
    pub fn has_recent_restores(&self) -> bool {
        self.keeps_restored_offsets() || self.restored_topics().next().is_some()
    }

    /// The ids of the topics that have a [`ClusterImage::topic_restore`]. They may have been deleted since.
    pub fn restored_topics(&self) -> impl Iterator<Item = Uuid> {
        self.configs.resources(ResourceType::BrokerLogger).filter_map(topic_of)
    }

    pub(crate) fn restore_note(&self, resource: &str, key: &str) -> Option<&str> {
        self.configs.of(ResourceType::BrokerLogger, resource).get(key).map(String::as_str)
    }
}

/// The resource for the restore of a topic.
pub(crate) fn resource_of(topic_id: Uuid) -> String {
    format!("{RESOURCE}/{topic_id}")
}

/// The reverse of [`resource_of`].
pub(crate) fn topic_of(resource: &str) -> Option<Uuid> {
    resource.strip_prefix(RESOURCE)?.strip_prefix('/')?.parse().ok()
}

/// The record that sets or removes a key.
pub(crate) fn note(resource: &str, key: &str, value: Option<String>) -> MetadataRecord {
    let resource_type = ResourceType::BrokerLogger.wire_id();
    ConfigRecord { resource_type, resource_name: resource.to_owned(), name: key.to_owned(), value }.into()
}
