//! [`ClusterImage`]: the cluster metadata as an immutable value (Kafka's `MetadataImage`). Replaying records creates the
//! next image.

mod brokers;
mod configs;
mod features;
mod quotas;
mod replay;
pub(crate) mod restores;
mod snapshot;
mod topics;
mod transaction;
mod undeletes;
mod unsupported;
mod unused;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_protocol::Uuid;
use millrace_protocol::messages::metadata_records::RegisterControllerRecord;

pub use self::brokers::{BrokerImage, EndpointImage, SupportedFeature};
pub use self::configs::{ConfigsImage, ResourceType};
pub(crate) use self::features::HOLD_VERSION;
pub use self::features::{
    CORDONED_DIRS_LEVEL, ELR_LEVEL, ELR_VERSION, GROUP_VERSION, KRAFT_VERSION, METADATA_VERSION,
    METADATA_VERSION_LEVEL, METADATA_VERSION_MAX, METADATA_VERSION_MIN, MIRROR_VERSION, SCHEDULE_VERSION,
    SHARE_VERSION, STREAMS_VERSION, SUBNET_ACLS_LEVEL, SUPPORTED_FEATURES, TIERING_VERSION,
    TRANSACTION_VERSION, UNREGISTER_CONTROLLER_LEVEL, is_millrace, registered_features, supported_levels,
};
pub use self::quotas::{ClientQuota, QuotaEntity, QuotaKind, QuotasImage};
pub(crate) use self::replay::NO_LEADER_CHANGE;
pub use self::replay::ReplayError;
pub use self::restores::{COPYING, ClusterRestore, TopicRestore};
pub(crate) use self::snapshot::{cordon_record, partition_record, register_broker_record};
pub use self::topics::{
    DIRECTORY_LOST, DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, NO_LEADER, PartitionImage, TopicImage,
    TopicsImage,
};
pub(crate) use self::topics::{RECOVERING, metric_name};
pub use self::transaction::MetadataTransaction;
pub use self::unsupported::Unsupported;
use self::unused::UnusedRecords;
pub use self::users::{UsersImage, credential_record};
use crate::acls::AclsImage;

/// Topic with the members and offsets of consumer groups.
pub const GROUP_METADATA_TOPIC: &str = "__consumer_offsets";
/// Topic with the state of transactions.
pub const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";
/// Topic with the state of share groups.
pub const SHARE_GROUP_STATE_TOPIC: &str = "__share_group_state";
/// Topic with delayed and periodic jobs. Only Millrace has it.
pub const SCHEDULED_JOBS_TOPIC: &str = "__scheduled_jobs";
/// The number of partitions of [`SCHEDULED_JOBS_TOPIC`] that are used.
pub const SCHEDULED_JOBS_PARTITIONS: u8 = 6;
/// The metadata log. Clients do not see it.
pub const CLUSTER_METADATA_TOPIC: &str = "__cluster_metadata";
/// The id of the metadata log in Fetch requests (Kafka's `Uuid.METADATA_TOPIC_ID`).
pub const CLUSTER_METADATA_TOPIC_ID: Uuid = Uuid(1_u128.to_be_bytes());

/// Whether a topic is internal (Kafka's `Topic.isInternal`).
#[must_use]
pub fn is_internal_topic(name: &str) -> bool {
    matches!(
        name,
        GROUP_METADATA_TOPIC | TRANSACTION_STATE_TOPIC | SHARE_GROUP_STATE_TOPIC | SCHEDULED_JOBS_TOPIC
    )
}

/// The metadata of a cluster. Cheap to clone.
#[derive(Debug, Clone, PartialEq)]
pub struct ClusterImage {
    /// Id of the cluster.
    pub cluster_id: Arc<str>,
    /// Topics and their partitions.
    pub topics: TopicsImage,
    /// Registered brokers, by node id.
    pub brokers: imbl::OrdMap<i32, Arc<BrokerImage>>,
    /// Settings that were changed at run time.
    pub configs: ConfigsImage,
    /// Access control lists.
    pub acls: AclsImage,
    /// The passwords of users.
    pub users: UsersImage,
    /// The quotas of users, client ids and addresses.
    pub quotas: QuotasImage,
    /// Finalized levels of features.
    pub features: imbl::OrdMap<String, i16>,
    /// The first producer id that is not assigned to a broker.
    pub next_producer_id: i64,
    cordoned_dirs: imbl::OrdMap<i32, Vec<Uuid>>,
    unused: UnusedRecords,
}

impl ClusterImage {
    /// The image of an empty cluster.
    #[must_use]
    pub fn new(cluster_id: &str) -> Self {
        Self {
            cluster_id: cluster_id.into(),
            topics: TopicsImage::default(),
            brokers: imbl::OrdMap::new(),
            configs: ConfigsImage::default(),
            acls: AclsImage::default(),
            users: UsersImage::default(),
            quotas: QuotasImage::default(),
            features: imbl::OrdMap::new(),
            next_producer_id: 0,
            cordoned_dirs: imbl::OrdMap::new(),
            unused: UnusedRecords::default(),
        }
    }

    /// The broker with this node id.
    #[must_use]
    pub fn broker(&self, node_id: i32) -> Option<&BrokerImage> {
        self.brokers.get(&node_id).map(Arc::as_ref)
    }

    /// The last registration of the controller with this node id.
    #[must_use]
    pub fn controller(&self, node_id: i32) -> Option<&RegisterControllerRecord> {
        self.unused.controller(node_id)
    }

    /// All registrations of controllers, including those that have left the quorum.
    pub(crate) fn controllers(&self) -> impl Iterator<Item = &RegisterControllerRecord> {
        self.unused.controllers()
    }

    /// The image with a new or changed broker. Its partitions are the same.
    pub(crate) fn with_broker(&self, broker: BrokerImage) -> Self {
        let mut image = self.clone();
        image.brokers.insert(broker.id, Arc::new(broker));
        image
    }

    /// The data directories of a broker that get no new replicas (KIP-1066). `None` until the broker has reported them.
    #[must_use]
    pub fn cordoned_dirs(&self, node_id: i32) -> Option<&[Uuid]> {
        self.cordoned_dirs.get(&node_id).map(Vec::as_slice)
    }

    /// Whether all data directories of a broker are cordoned, so that the controller places no new replicas on it.
    #[must_use]
    pub fn is_cordoned(&self, node_id: i32) -> bool {
        let (Some(broker), Some(cordoned)) = (self.broker(node_id), self.cordoned_dirs(node_id)) else {
            return false;
        };
        !broker.log_dirs.is_empty() && broker.log_dirs.iter().all(|directory| cordoned.contains(directory))
    }

    /// Whether a broker is registered, not fenced and not stopping (Kafka's `ClusterControlManager.isActive`). Only its
    /// replicas can be in sync.
    #[must_use]
    pub fn is_active(&self, node_id: i32) -> bool {
        self.broker(node_id).is_some_and(BrokerImage::is_active)
    }
}

/// The changes of a topic in an [`ImageDelta`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicDelta {
    /// The topic is new.
    pub created: bool,
    /// Partitions that are new or have changed.
    pub partitions: BTreeSet<i32>,
}

/// The changes between two images.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImageDelta {
    /// New topics and topics with changed partitions, by id.
    pub topics: BTreeMap<Uuid, TopicDelta>,
    /// Deleted topics.
    pub deleted_topics: Vec<Arc<TopicImage>>,
    /// Names of topics whose settings have changed.
    pub topic_configs: BTreeSet<String>,
    /// Settings of a broker have changed. They may be the defaults of topic settings.
    pub broker_configs: bool,
    /// Brokers that were registered, changed or removed.
    pub brokers: BTreeSet<i32>,
}

impl ImageDelta {
    /// The changes from `old` to `new`, where `new` was read from a snapshot. All settings count as changed.
    #[must_use]
    pub fn between(old: &ClusterImage, new: &ClusterImage) -> Self {
        let is_deleted = |topic: &&Arc<TopicImage>| new.topics.by_id(topic.id).is_none();
        let mut delta = Self {
            deleted_topics: old.topics.iter().filter(is_deleted).cloned().collect(),
            topic_configs: new.topics.iter().map(|topic| topic.name.to_string()).collect(),
            broker_configs: true,
            brokers: old.brokers.keys().chain(new.brokers.keys()).copied().collect(),
            ..Self::default()
        };
        for topic in new.topics.iter() {
            let before = old.topics.by_id(topic.id);
            let is_changed =
                |index: &i32| before.and_then(|before| before.partition(*index)) != topic.partition(*index);
            let partitions: BTreeSet<i32> = topic.partitions.keys().copied().filter(is_changed).collect();
            if before.is_none() || !partitions.is_empty() {
                delta.topics.insert(topic.id, TopicDelta { created: before.is_none(), partitions });
            }
        }
        delta
    }
}
