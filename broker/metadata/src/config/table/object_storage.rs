//! Settings for backups in an object store and for restores. Kafka has none of them.

use super::super::def::ConfigType::{Boolean, Int, Long, String};
use super::super::def::UpdateMode::ClusterWide;
use super::super::def::Validator::{Any, AtLeast, OneOf};
use super::super::def::{ConfigDef, broker, topic};

/// The setting of brokers that turns the backup off, and that of a topic that opts out.
pub const BACKUP_ENABLE: &str = "object.storage.backup.enable";
/// The setting of a topic with which the operator returns it to its namespace after a restore.
pub const CREATOR_NAMESPACE: &str = "creator.namespace";
/// The setting of brokers that restores a cluster, and the one in CreateTopics that restores a topic.
pub const RESTORE_FROM: &str = "object.storage.restore.from";
/// The setting of brokers, and in CreateTopics, with which a restore leaves out the offsets of unusable objects.
pub const RESTORE_SKIP_DAMAGED: &str = "object.storage.restore.skip.damaged";

pub(super) static OBJECT_STORAGE: &[ConfigDef] = &[
    broker(
        "object.storage.url",
        String,
        None,
        Any,
        "Millrace only: where the cluster writes its backup, as s3://BUCKET/PATH, gs://BUCKET/PATH, \
         az://CONTAINER/PATH or file:///PATH. All nodes need the same value, including controllers.",
    ),
    broker(
        "object.storage.endpoint",
        String,
        None,
        Any,
        "Millrace only: the URL of the object store's service, if it is not that of the cloud.",
    ),
    broker("object.storage.region", String, None, Any, "Millrace only: the region of an S3 bucket."),
    broker(
        "object.storage.credentials",
        String,
        Some("environment"),
        OneOf(&["environment", "instance"]),
        "Millrace only: with environment, the environment variables have keys or a workload identity. With instance, \
         the node may also ask the cloud's metadata service.",
    ),
    broker(
        BACKUP_ENABLE,
        Boolean,
        Some("true"),
        Any,
        "Millrace only: whether the cluster writes a backup to object.storage.url. With false, it only restores from there.",
    ),
    broker(
        "object.storage.upload.interval.ms",
        Long,
        Some("300000"),
        AtLeast(100),
        "Millrace only: the time between two restore points. A disaster loses up to this time, plus that of the upload.",
    ),
    broker(
        "object.storage.restore.window.ms",
        Long,
        Some("604800000"),
        AtLeast(0),
        "Millrace only: how long restore points are kept, with the records and topics that were deleted after them.",
    ),
    broker(
        "object.storage.verify.bytes.per.second",
        Long,
        Some("1048576"),
        AtLeast(0),
        "Millrace only: how fast each broker reads its part of the backup back to verify it. With 0, it only looks for \
         missing objects.",
    )
    .dynamic(ClusterWide),
    broker(
        "object.storage.read.cache.bytes",
        Long,
        Some("134217728"),
        AtLeast(1 << 20),
        "Millrace only: the memory for the records that clients of tiered topics read from the object store.",
    ),
    broker(
        RESTORE_FROM,
        String,
        None,
        Any,
        "Millrace only: restores a new cluster from the backup of the cluster with this id. With latest, it takes the \
         most recent cluster's backup, and starts empty only if there is none. A cluster that has data ignores it.",
    ),
    broker(
        "object.storage.restore.time",
        String,
        None,
        Any,
        "Millrace only: restores the last restore point up to this time, such as 2027-01-05T09:00Z, instead of the newest.",
    ),
    broker(
        "object.storage.restore.url",
        String,
        None,
        Any,
        "Millrace only: where the backup to restore is, if not at object.storage.url.",
    ),
    broker(
        "object.storage.restore.endpoint",
        String,
        None,
        Any,
        "Millrace only: the service that has the backup to restore, if it is not object.storage.endpoint.",
    ),
    broker(
        "object.storage.restore.region",
        String,
        None,
        Any,
        "Millrace only: the region of the backup to restore, if it is not object.storage.region.",
    ),
    broker(
        "object.storage.restore.brokers",
        Int,
        None,
        AtLeast(1),
        "Millrace only: the number of brokers for which the restore of a cluster waits before it places the replicas.",
    ),
    broker(
        "object.storage.restore.allow.damaged",
        Boolean,
        Some("false"),
        Any,
        "Millrace only: restores a cluster although objects of some partitions are missing or damaged. These partitions \
         stay unavailable until the objects are back, or you delete their topics.",
    ),
    broker(
        RESTORE_SKIP_DAMAGED,
        Boolean,
        Some("false"),
        Any,
        "Millrace only: restores a cluster without the records of missing or damaged objects. The brokers log their offsets.",
    ),
    broker(
        "object.storage.restore.retention.pause.ms",
        Long,
        Some("86400000"),
        AtLeast(0),
        "Millrace only: how long after a restore neither its records nor its group offsets expire by age.",
    )
    .dynamic(ClusterWide),
];

/// A topic has these only if they are set, so that tools that copy or compare all settings work with Kafka.
pub(in crate::config) static OF_TOPICS: &[ConfigDef] = &[
    topic(
        BACKUP_ENABLE,
        Boolean,
        "true",
        Any,
        &[],
        "Millrace only: with false, the backup has the topic and its settings, but not its records.",
    ),
    topic(
        CREATOR_NAMESPACE,
        String,
        "",
        Any,
        &[],
        "Millrace only: the Kubernetes namespace that gets the topic back after a restore. The operator sets it.",
    ),
];
