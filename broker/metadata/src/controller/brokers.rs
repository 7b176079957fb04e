//! Bootstrap of a cluster, and registration of brokers (Kafka's `ClusterControlManager`, KIP-631, KIP-858).

use std::collections::BTreeSet;

use millrace_protocol::messages::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsRequestTopic, AssignReplicasToDirsResponse,
    AssignReplicasToDirsResponseDirectory, AssignReplicasToDirsResponsePartition,
    AssignReplicasToDirsResponseTopic,
};
use millrace_protocol::messages::broker_registration::{
    BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use millrace_protocol::messages::metadata_records as r;
use millrace_protocol::{ErrorCode, Uuid};

use super::assignment::default_directory;
use super::liveness::change_dirs;
use super::partition_change::{PartitionChange, can_lead};
use super::replication_defaults::{note_default_minimum, settle_default_minimum};
use super::{ControllerSettings, Decision};
use crate::config::MIN_INSYNC_REPLICAS;
use crate::image::{
    BrokerImage, ClusterImage, ELR_LEVEL, ELR_VERSION, EndpointImage, GROUP_VERSION, METADATA_VERSION,
    METADATA_VERSION_LEVEL, NO_LEADER, NO_LEADER_CHANGE, PartitionImage, ResourceType, SHARE_VERSION,
    SupportedFeature, TRANSACTION_VERSION, TopicImage, register_broker_record, registered_features,
};
use crate::record::MetadataRecord;

/// The registration of a broker that has started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Registration {
    /// Node id.
    pub node_id: i32,
    /// Random id of this run of the process.
    pub incarnation_id: Uuid,
    /// Advertised listeners.
    pub endpoints: Vec<EndpointImage>,
    /// Supported features.
    pub features: Vec<SupportedFeature>,
    /// Rack or zone.
    pub rack: Option<String>,
    /// Ids of the online data directories.
    pub log_dirs: Vec<Uuid>,
    /// Whether some data directories are offline and may come back.
    pub has_offline_dirs: bool,
    /// The epoch of the broker's previous registration if it has kept all records since then, otherwise -1
    /// (`PreviousBrokerEpoch` in KIP-966).
    pub previous_epoch: i64,
    /// Whether the broker has closed all logs before it stopped.
    pub was_closed: bool,
    /// Whether the broker is not ready yet. The controller registers itself when it is ready; other brokers are unfenced by
    /// their heartbeats.
    pub fenced: bool,
}

impl Registration {
    /// The registration of another broker (Kafka's `ClusterControlManager.registerBroker`). The broker is fenced.
    ///
    /// # Errors
    /// `INCONSISTENT_CLUSTER_ID`; `UNSUPPORTED_VERSION` if the broker cannot read the metadata; `INVALID_REGISTRATION`.
    pub fn from_request(
        image: &ClusterImage,
        request: &BrokerRegistrationRequest,
    ) -> Result<Self, ErrorCode> {
        if request.cluster_id != *image.cluster_id {
            return Err(ErrorCode::INCONSISTENT_CLUSTER_ID);
        }
        let supports = |(name, level): (&String, &i16)| {
            request.features.iter().any(|feature| {
                let versions = feature.min_supported_version..=feature.max_supported_version;
                feature.name == *name && versions.contains(level)
            })
        };
        if !image.features.iter().all(supports) {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        let distinct: BTreeSet<_> = request.log_dirs.iter().collect();
        if request.log_dirs.is_empty() || distinct.len() < request.log_dirs.len() {
            return Err(ErrorCode::INVALID_REGISTRATION);
        }
        // A controller of Kafka fails when it replays a directory that two brokers have. A broker that is registered with such
        // a directory can still restart.
        let is_taken = |directory: &Uuid| {
            image.broker(request.broker_id).is_none_or(|own| !own.log_dirs.contains(directory))
                && image.brokers.values().any(|other| other.log_dirs.contains(directory))
        };
        if request.log_dirs.iter().any(is_taken) {
            return Err(ErrorCode::INVALID_REGISTRATION);
        }
        let endpoints = request.listeners.iter().map(|listener| EndpointImage {
            name: listener.name.clone(),
            host: listener.host.clone(),
            port: listener.port,
            security_protocol: listener.security_protocol,
        });
        Ok(Self {
            node_id: request.broker_id,
            incarnation_id: request.incarnation_id,
            endpoints: endpoints.collect(),
            features: features_of(request),
            rack: request.rack.clone(),
            log_dirs: request.log_dirs.clone(),
            // The request does not contain it, so a missing directory may come back.
            has_offline_dirs: true,
            previous_epoch: request.previous_broker_epoch,
            was_closed: false,
            fenced: true,
        })
    }
}

fn features_of(request: &BrokerRegistrationRequest) -> Vec<SupportedFeature> {
    let features = request.features.iter().map(|feature| SupportedFeature {
        name: feature.name.clone(),
        min_version: feature.min_supported_version,
        max_version: feature.max_supported_version,
    });
    features.collect()
}

/// The features that this version registers.
#[must_use]
pub fn supported_features() -> Vec<SupportedFeature> {
    let features = registered_features().map(|(name, min_version, max_version)| SupportedFeature {
        name: name.to_owned(),
        min_version,
        max_version,
    });
    features.collect()
}

/// The first records of a new cluster; empty if the cluster exists.
#[must_use]
pub fn bootstrap_records(image: &ClusterImage, settings: &ControllerSettings<'_>) -> Vec<MetadataRecord> {
    if image.features.contains_key(METADATA_VERSION) {
        return Vec::new();
    }
    let features = [
        (METADATA_VERSION, METADATA_VERSION_LEVEL),
        (ELR_VERSION, 1),
        (GROUP_VERSION, 1),
        (SHARE_VERSION, 2),
        (TRANSACTION_VERSION, 2),
    ];
    let levels = features
        .map(|(name, feature_level)| r::FeatureLevelRecord { name: name.to_owned(), feature_level }.into());
    let minimum = min_insync_replicas_records(image, settings);
    levels.into_iter().chain(minimum).chain(note_default_minimum(settings)).collect()
}

/// Sets `min.insync.replicas` for the cluster and removes the values of single brokers, so that leaders and the controller use the
/// same value (`ConfigurationControlManager.maybeGenerateElrSafetyRecords`). The records must be in the batch that turns eligible
/// leader replicas on.
pub(super) fn min_insync_replicas_records(
    image: &ClusterImage,
    settings: &ControllerSettings<'_>,
) -> Vec<MetadataRecord> {
    let record = |resource_name: &str, value: Option<String>| {
        let (resource_type, name) = (ResourceType::Broker.wire_id(), MIN_INSYNC_REPLICAS.to_owned());
        r::ConfigRecord { resource_type, resource_name: resource_name.to_owned(), name, value }.into()
    };
    let mut records = Vec::new();
    if !image.configs.of(ResourceType::Broker, "").contains_key(MIN_INSYNC_REPLICAS) {
        let without_changes = ClusterImage::new("");
        records.push(record("", Some(settings.number(&without_changes, MIN_INSYNC_REPLICAS).to_string())));
    }
    let of_one_broker = image.configs.iter().filter(|(kind, name, configs)| {
        *kind == ResourceType::Broker && !name.is_empty() && configs.contains_key(MIN_INSYNC_REPLICAS)
    });
    records.extend(of_one_broker.map(|(_, name, _)| record(name, None)));
    records
}

/// Registers a broker and updates its partitions. The reply is the broker epoch: `next_offset`, the offset of the
/// first record.
///
/// Partitions that the broker leads get a new leader epoch, because the last records of the previous one may be missing (KIP-101).
/// Only a single broker that was shut down cleanly continues in the same epoch. A fenced broker leaves the ISR. If it may lack
/// records, or if the data directory of a replica is not online, its replicas are not eligible to lead either (KIP-966). If there is no
/// other replica, the broker becomes leader again with an empty log only if all directories are online (the missing one was
/// replaced) and the topic allows unclean elections.
#[must_use]
pub fn register_broker(
    image: &ClusterImage,
    registration: &Registration,
    settings: &ControllerSettings<'_>,
    next_offset: i64,
) -> Decision<i64> {
    let id = registration.node_id;
    let has_all_records = image.broker(id).is_some_and(|broker| {
        broker.epoch == registration.previous_epoch || broker.incarnation_id == registration.incarnation_id
    });
    let broker = BrokerImage {
        id,
        epoch: next_offset,
        incarnation_id: registration.incarnation_id,
        endpoints: registration.endpoints.clone(),
        features: registration.features.clone(),
        rack: registration.rack.clone(),
        fenced: registration.fenced,
        in_controlled_shutdown: false,
        log_dirs: registration.log_dirs.clone(),
    };
    let mut records = vec![register_broker_record(&broker).into()];
    let registered = image.with_broker(broker);
    for (topic, partition_id, partition) in image.topics.on_broker(id) {
        let allows_unclean =
            || !registration.has_offline_dirs && settings.allows_unclean_election(&registered, &topic.name);
        // A disk that has failed may have lost records that were only in the page cache.
        let was_online = image.broker(id).is_some_and(|before| {
            partition.directory(id).is_none_or(|directory| before.has_online_dir(directory))
        });
        let has_all_records = has_all_records && was_online;
        let is_leader = partition.leader == id && can_lead(&registered, partition, id);
        if registration.was_closed && has_all_records && is_leader {
            continue;
        }
        if let Some(change) =
            partition_change(&registered, id, has_all_records, topic, partition, allows_unclean)
        {
            records.push(r::PartitionChangeRecord { partition_id, topic_id: topic.id, ..change }.into());
        }
    }
    records.extend(settle_default_minimum(&registered, settings));
    Decision { records, reply: next_offset }
}

/// Handles a BrokerRegistration request. The caller checks that no other process uses the id.
pub(super) fn register(
    image: &ClusterImage,
    request: &BrokerRegistrationRequest,
    settings: &ControllerSettings<'_>,
    next_offset: i64,
) -> Decision<BrokerRegistrationResponse> {
    let response = BrokerRegistrationResponse::default();
    if let Some(broker) = image.broker(request.broker_id)
        && broker.incarnation_id == request.incarnation_id
    {
        // The response to an earlier request was lost, a data directory works again, or the controller was upgraded.
        let mut records = change_dirs(image, broker.id, &request.log_dirs);
        let features = features_of(request);
        if broker.features != features {
            records.insert(0, register_broker_record(&BrokerImage { features, ..broker.clone() }).into());
        }
        return Decision {
            records,
            reply: BrokerRegistrationResponse { broker_epoch: broker.epoch, ..response },
        };
    }
    match Registration::from_request(image, request) {
        Ok(registration) => register_broker(image, &registration, settings, next_offset)
            .map(|broker_epoch| BrokerRegistrationResponse { broker_epoch, ..response }),
        Err(error_code) => Decision::unchanged(BrokerRegistrationResponse { error_code, ..response }),
    }
}

/// Handles an AssignReplicasToDirs request.
pub(super) fn assign_replicas(
    image: &ClusterImage,
    request: &AssignReplicasToDirsRequest,
) -> Decision<AssignReplicasToDirsResponse> {
    if image.broker(request.broker_id).is_none_or(|broker| broker.epoch != request.broker_epoch) {
        let error_code = ErrorCode::STALE_BROKER_EPOCH;
        return Decision::unchanged(AssignReplicasToDirsResponse { error_code, ..Default::default() });
    }
    let replicas = request.directories.iter().flat_map(|directory| {
        directory.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| ReplicaDirectory {
                topic_id: topic.topic_id,
                partition: partition.partition_index,
                directory: directory.id,
            })
        })
    });
    let records = assign_replicas_to_dirs(image, request.broker_id, &replicas.collect::<Vec<_>>());
    // Kafka's brokers repeat the request for partitions that the response omits, so the response lists deleted ones, too.
    let partitions = |topic: &AssignReplicasToDirsRequestTopic| {
        let partitions = topic.partitions.iter().map(|partition| AssignReplicasToDirsResponsePartition {
            partition_index: partition.partition_index,
            error_code: ErrorCode::NONE,
        });
        AssignReplicasToDirsResponseTopic { topic_id: topic.topic_id, partitions: partitions.collect() }
    };
    let directories = request.directories.iter().map(|directory| AssignReplicasToDirsResponseDirectory {
        id: directory.id,
        topics: directory.topics.iter().map(partitions).collect(),
    });
    let directories = directories.collect();
    Decision { records, reply: AssignReplicasToDirsResponse { directories, ..Default::default() } }
}

/// A replica and its data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaDirectory {
    /// The topic.
    pub topic_id: Uuid,
    /// The partition.
    pub partition: i32,
    /// Id of the directory.
    pub directory: Uuid,
}

/// Records the data directories of a broker's replicas (Kafka's `handleAssignReplicasToDirs`). If a partition had no
/// leader because its recorded directory is offline, the broker becomes its leader again.
#[must_use]
pub fn assign_replicas_to_dirs(
    image: &ClusterImage,
    broker: i32,
    replicas: &[ReplicaDirectory],
) -> Vec<MetadataRecord> {
    let records = replicas.iter().filter_map(|replica| {
        let topic = image.topics.by_id(replica.topic_id)?;
        let mut partition = topic.partition(replica.partition)?.clone();
        let position = partition.replicas.iter().position(|held| *held == broker)?;
        *partition.directories.get_mut(position)? = replica.directory;
        let elected = (partition.leader == NO_LEADER).then(|| PartitionChange::of(image, topic, &partition));
        let change = elected.and_then(PartitionChange::record).unwrap_or_default();
        let record = r::PartitionChangeRecord {
            partition_id: replica.partition,
            topic_id: replica.topic_id,
            directories: change.directories.or(Some(partition.directories.into())),
            ..change
        };
        Some(record.into())
    });
    records.collect()
}

/// The change to a partition when one of its brokers registers. `image` contains the registration.
fn partition_change(
    image: &ClusterImage,
    broker: i32,
    has_all_records: bool,
    topic: &TopicImage,
    partition: &PartitionImage,
    allows_unclean: impl FnOnce() -> bool,
) -> Option<r::PartitionChangeRecord> {
    let is_dir_offline = is_dir_offline(image, broker, partition);
    let mut change = PartitionChange::of(image, topic, partition);
    if is_dir_offline || !has_all_records {
        change.remove_from_isr_and_elr(broker);
    } else if !image.is_active(broker) {
        change.isr.retain(|replica| *replica != broker);
    }
    let mut record = change.record().unwrap_or_default();
    let mut changed = partition.clone();
    changed.apply(&record);
    if changed.leader == broker && is_dir_offline {
        // The broker has no log of this partition.
        (record.leader, changed.leader) = (NO_LEADER, NO_LEADER);
    } else if changed.leader == broker && record.leader == NO_LEADER_CHANGE {
        // A record with a leader increments the leader epoch, even if the leader stays the same.
        record.leader = broker;
    }
    // An empty log replaces the one on the missing disk, unless another replica may have records.
    let has_other = changed.replicas.iter().any(|replica| *replica != broker);
    if is_dir_offline && changed.leader == NO_LEADER && !has_other && allows_unclean() {
        let position = changed.replicas.iter().position(|replica| *replica == broker)?;
        *changed.directories.get_mut(position)? = default_directory(image, broker);
        return Some(r::PartitionChangeRecord {
            isr: Some(vec![broker]),
            last_known_elr: (image.metadata_version() >= ELR_LEVEL).then(Vec::new),
            leader: broker,
            directories: Some(changed.directories.into()),
            ..record
        });
    }
    (record != r::PartitionChangeRecord::default()).then_some(record)
}

/// Whether the directory that is recorded for the replica is not online.
fn is_dir_offline(image: &ClusterImage, broker: i32, partition: &PartitionImage) -> bool {
    let (Some(directory), Some(broker)) = (partition.directory(broker), image.broker(broker)) else {
        return false;
    };
    !broker.has_online_dir(directory)
}
