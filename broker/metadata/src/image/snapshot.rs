//! Converts an image to the records of a snapshot, which replaces the start of the metadata log.

use millrace_protocol::Uuid;
use millrace_protocol::messages::metadata_records as r;

use super::{BrokerImage, ClusterImage, PartitionImage, TopicImage, credential_record};
use crate::record::MetadataRecord;

impl ClusterImage {
    /// The records that create this image from an empty one, in Kafka's order (`MetadataImage.write`): features first,
    /// because they determine how later records are read. The iterator is lazy, so that a large image is not copied.
    pub fn snapshot_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let features = self
            .features
            .iter()
            .map(|(name, level)| r::FeatureLevelRecord { name: name.clone(), feature_level: *level }.into());
        let brokers = self.brokers.values().flat_map(|broker| {
            let cordoned =
                self.cordoned_dirs(broker.id).map(|directories| cordon_record(broker, directories));
            std::iter::once(MetadataRecord::from(register_broker_record(broker))).chain(cordoned)
        });
        let topics = self.topics.iter().flat_map(|topic| topic_records(topic));
        let configs = self.configs.iter().flat_map(|(kind, resource, configs)| {
            configs.iter().map(move |(name, value)| {
                r::ConfigRecord {
                    resource_type: kind.wire_id(),
                    resource_name: resource.to_owned(),
                    name: name.clone(),
                    value: Some(value.clone()),
                }
                .into()
            })
        });
        let producer_ids = (self.next_producer_id != 0).then(|| {
            let next_producer_id = self.next_producer_id;
            r::ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id }.into()
        });
        let users = self.users.iter().map(|(id, name, credential)| credential_record(id, name, credential));
        let acls = self.acls.iter().map(|(id, acl)| r::AccessControlEntryRecord { id, ..acl.into() }.into());
        let unused = self.unused.iter().cloned();
        features
            .chain(brokers)
            .chain(topics)
            .chain(configs)
            .chain(self.quotas.records().map(MetadataRecord::from))
            .chain(producer_ids)
            .chain(users)
            .chain(acls)
            .chain(unused)
    }
}

/// The `RegisterBrokerRecord` with the complete state of a broker.
pub(crate) fn register_broker_record(broker: &BrokerImage) -> r::RegisterBrokerRecord {
    r::RegisterBrokerRecord {
        broker_id: broker.id,
        is_migrating_zk_broker: false,
        incarnation_id: broker.incarnation_id,
        broker_epoch: broker.epoch,
        end_points: broker
            .endpoints
            .iter()
            .map(|endpoint| r::BrokerEndpoint {
                name: endpoint.name.clone(),
                host: endpoint.host.clone(),
                port: endpoint.port,
                security_protocol: endpoint.security_protocol,
            })
            .collect(),
        features: broker
            .features
            .iter()
            .map(|feature| r::BrokerFeature {
                name: feature.name.clone(),
                min_supported_version: feature.min_version,
                max_supported_version: feature.max_version,
            })
            .collect(),
        rack: broker.rack.clone(),
        fenced: broker.fenced,
        in_controlled_shutdown: broker.in_controlled_shutdown,
        log_dirs: broker.log_dirs.clone(),
        ..Default::default()
    }
}

/// The record that replaces the cordoned directories of a broker.
pub(crate) fn cordon_record(broker: &BrokerImage, directories: &[Uuid]) -> MetadataRecord {
    let record = r::BrokerRegistrationChangeRecord {
        broker_id: broker.id,
        broker_epoch: broker.epoch,
        cordoned_log_dirs: Some(directories.to_vec()),
        ..Default::default()
    };
    record.into()
}

fn topic_records(topic: &TopicImage) -> impl Iterator<Item = MetadataRecord> {
    let record = r::TopicRecord { name: topic.name.to_string(), topic_id: topic.id };
    let partitions = topic
        .partitions
        .iter()
        .map(|(index, partition)| partition_record(topic.id, *index, partition).into());
    std::iter::once(record.into()).chain(partitions)
}

/// The `PartitionRecord` with the complete state of a partition. As in Kafka, it contains no empty lists of eligible replicas.
pub(crate) fn partition_record(
    topic_id: Uuid,
    partition_id: i32,
    partition: &PartitionImage,
) -> r::PartitionRecord {
    let unless_empty = |replicas: &Vec<i32>| (!replicas.is_empty()).then(|| replicas.clone());
    r::PartitionRecord {
        partition_id,
        topic_id,
        replicas: partition.replicas.clone(),
        isr: partition.isr.clone(),
        removing_replicas: partition.removing_replicas.clone(),
        adding_replicas: partition.adding_replicas.clone(),
        leader: partition.leader,
        leader_recovery_state: partition.leader_recovery_state,
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        directories: partition.directories.to_vec(),
        eligible_leader_replicas: unless_empty(&partition.elr),
        last_known_elr: unless_empty(&partition.last_known_elr),
    }
}
