//! Applies metadata records to an image. A record that does not match the image, such as a partition of an unknown topic,
//! is an error: the log and the image do not belong together.

use std::sync::Arc;

use millrace_protocol::Uuid;
use millrace_protocol::messages::metadata_records as r;

use super::restores::topic_of;
use super::{
    BrokerImage, ClusterImage, DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, EndpointImage, ImageDelta,
    KRAFT_VERSION, NO_LEADER, PartitionImage, ResourceType, SupportedFeature, TopicImage,
};
use crate::record::MetadataRecord;

/// A record does not match the image.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// The topic does not exist.
    #[error("the record refers to topic id {0}, which does not exist")]
    UnknownTopic(Uuid),
    /// The partition does not exist.
    #[error("the record names partition {partition} of topic id {topic}, which does not exist")]
    UnknownPartition {
        /// Topic id.
        topic: Uuid,
        /// Partition number.
        partition: i32,
    },
    /// The topic exists already.
    #[error("the record creates topic {0}, which exists")]
    TopicExists(String),
    /// The broker is not registered, or has another epoch.
    #[error("the record names broker {id} at epoch {epoch}, which is not registered")]
    UnknownBroker {
        /// Node id.
        id: i32,
        /// Broker epoch in the record.
        epoch: i64,
    },
    /// The type of the resource is unknown.
    #[error("the record configures a resource of unknown type {0}")]
    UnknownResourceType(i8),
}

/// `PartitionChangeRecord.leader` if the leader does not change.
pub(crate) const NO_LEADER_CHANGE: i32 = -2;

impl ClusterImage {
    /// Returns the image after `records`, and the changes.
    ///
    /// # Errors
    /// [`ReplayError`] of the first record that does not match.
    pub fn apply<'a>(
        &self,
        records: impl IntoIterator<Item = &'a MetadataRecord>,
    ) -> Result<(Self, ImageDelta), ReplayError> {
        let mut next = self.clone();
        let mut delta = ImageDelta::default();
        for record in records {
            next.replay(record, &mut delta)?;
        }
        Ok((next, delta))
    }

    /// Applies a record and adds its changes to `delta`.
    ///
    /// # Errors
    /// [`ReplayError`]. The image is unchanged then.
    pub fn replay(&mut self, record: &MetadataRecord, delta: &mut ImageDelta) -> Result<(), ReplayError> {
        match record {
            MetadataRecord::Topic(record) => self.replay_topic(record, delta),
            MetadataRecord::RemoveTopic(record) => self.replay_remove_topic(record, delta),
            MetadataRecord::Partition(record) => self.replay_partition(record, delta),
            MetadataRecord::PartitionChange(record) => self.replay_partition_change(record, delta),
            MetadataRecord::Config(record) => self.replay_config(record, delta),
            MetadataRecord::RegisterBroker(record) => {
                self.replay_register_broker(record, delta);
                self.set_cordoned_dirs(record.broker_id, record.cordoned_log_dirs.as_deref());
                Ok(())
            }
            MetadataRecord::UnregisterBroker(record) => {
                self.registered_broker(record.broker_id, record.broker_epoch)?;
                self.brokers.remove(&record.broker_id);
                self.cordoned_dirs.remove(&record.broker_id);
                delta.brokers.insert(record.broker_id);
                Ok(())
            }
            MetadataRecord::FenceBroker(record) => {
                self.change_broker(record.id, record.epoch, delta, |broker| broker.fenced = true)
            }
            MetadataRecord::UnfenceBroker(record) => {
                self.change_broker(record.id, record.epoch, delta, |broker| broker.fenced = false)
            }
            MetadataRecord::BrokerRegistrationChange(record) => {
                self.change_broker(record.broker_id, record.broker_epoch, delta, |broker| {
                    apply_registration_change(
                        broker,
                        record.fenced,
                        record.in_controlled_shutdown,
                        &record.log_dirs,
                    );
                })?;
                self.set_cordoned_dirs(record.broker_id, record.cordoned_log_dirs.as_deref());
                Ok(())
            }
            // Its level is in a control record. Kafka 3.9 and 4.0 also write this one, by mistake (KAFKA-18979).
            MetadataRecord::FeatureLevel(record) if record.name == KRAFT_VERSION => Ok(()),
            MetadataRecord::FeatureLevel(record) => {
                match record.feature_level {
                    // Level 0 turns a feature off.
                    0 => self.features.remove(&record.name),
                    level => self.features.insert(record.name.clone(), level),
                };
                Ok(())
            }
            MetadataRecord::ProducerIds(record) => {
                self.next_producer_id = record.next_producer_id;
                Ok(())
            }
            MetadataRecord::AccessControlEntry(record) => {
                self.acls.insert(record.id, record.into());
                Ok(())
            }
            MetadataRecord::RemoveAccessControlEntry(record) => {
                self.acls.remove(record.id);
                Ok(())
            }
            MetadataRecord::UserScramCredential(record) => {
                self.users.insert(record);
                Ok(())
            }
            MetadataRecord::RemoveUserScramCredential(record) => {
                self.users.remove(record);
                Ok(())
            }
            MetadataRecord::ClientQuota(record) => {
                self.quotas.replay(record);
                Ok(())
            }
            MetadataRecord::ClearElr(record) => self.replay_clear_elr(record, delta),
            MetadataRecord::NoOp(_)
            | MetadataRecord::ZkMigrationState(_)
            | MetadataRecord::BeginTransaction(_)
            | MetadataRecord::EndTransaction(_)
            | MetadataRecord::AbortTransaction(_) => Ok(()),
            MetadataRecord::DelegationToken(_)
            | MetadataRecord::RemoveDelegationToken(_)
            | MetadataRecord::RegisterController(_)
            | MetadataRecord::UnregisterController(_) => {
                self.unused.replay(record);
                Ok(())
            }
        }
    }

    fn replay_topic(&mut self, record: &r::TopicRecord, delta: &mut ImageDelta) -> Result<(), ReplayError> {
        if self.topics.by_name(&record.name).is_some() || self.topics.by_id(record.topic_id).is_some() {
            return Err(ReplayError::TopicExists(record.name.clone()));
        }
        let (name, partitions) = (record.name.as_str().into(), imbl::OrdMap::new());
        self.topics.insert(TopicImage { name, id: record.topic_id, partitions });
        delta.topics.entry(record.topic_id).or_default().created = true;
        Ok(())
    }

    fn replay_remove_topic(
        &mut self,
        record: &r::RemoveTopicRecord,
        delta: &mut ImageDelta,
    ) -> Result<(), ReplayError> {
        let removed =
            self.topics.remove(record.topic_id).ok_or(ReplayError::UnknownTopic(record.topic_id))?;
        self.configs.remove_resource(ResourceType::Topic, &removed.name);
        delta.topic_configs.remove(&*removed.name);
        let created_in_this_delta = delta.topics.remove(&record.topic_id).is_some_and(|topic| topic.created);
        if !created_in_this_delta {
            delta.deleted_topics.push(removed);
        }
        Ok(())
    }

    fn replay_partition(
        &mut self,
        record: &r::PartitionRecord,
        delta: &mut ImageDelta,
    ) -> Result<(), ReplayError> {
        let partition = PartitionImage {
            replicas: record.replicas.clone(),
            directories: directories(&record.directories, record.replicas.len()),
            isr: record.isr.clone(),
            elr: record.eligible_leader_replicas.clone().unwrap_or_default(),
            last_known_elr: record.last_known_elr.clone().unwrap_or_default(),
            removing_replicas: record.removing_replicas.clone(),
            adding_replicas: record.adding_replicas.clone(),
            leader: record.leader,
            leader_recovery_state: record.leader_recovery_state,
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
        };
        self.topics.set_partition(record.topic_id, record.partition_id, partition)?;
        delta.topics.entry(record.topic_id).or_default().partitions.insert(record.partition_id);
        Ok(())
    }

    fn replay_partition_change(
        &mut self,
        record: &r::PartitionChangeRecord,
        delta: &mut ImageDelta,
    ) -> Result<(), ReplayError> {
        let (topic, partition) = (record.topic_id, record.partition_id);
        self.topics.change_partition(topic, partition, |image| image.apply(record))?;
        delta.topics.entry(topic).or_default().partitions.insert(partition);
        Ok(())
    }

    /// Without a name, the record applies to all topics.
    fn replay_clear_elr(
        &mut self,
        record: &r::ClearElrRecord,
        delta: &mut ImageDelta,
    ) -> Result<(), ReplayError> {
        let topics: Vec<_> = match record.topic_name.as_str() {
            "" => self.topics.iter().cloned().collect(),
            name => self.topics.by_name(name).cloned().into_iter().collect(),
        };
        for topic in topics {
            for (index, partition) in &topic.partitions {
                if partition.elr.is_empty() && partition.last_known_elr.is_empty() {
                    continue;
                }
                let cleared = r::PartitionChangeRecord {
                    topic_id: topic.id,
                    partition_id: *index,
                    eligible_leader_replicas: Some(Vec::new()),
                    last_known_elr: Some(Vec::new()),
                    ..Default::default()
                };
                self.replay_partition_change(&cleared, delta)?;
            }
        }
        Ok(())
    }

    fn replay_config(&mut self, record: &r::ConfigRecord, delta: &mut ImageDelta) -> Result<(), ReplayError> {
        let kind = ResourceType::from_wire(record.resource_type)
            .ok_or(ReplayError::UnknownResourceType(record.resource_type))?;
        self.configs.set(kind, &record.resource_name, &record.name, record.value.as_deref());
        match kind {
            ResourceType::Topic => {
                delta.topic_configs.insert(record.resource_name.clone());
            }
            ResourceType::Broker => delta.broker_configs = true,
            ResourceType::BrokerLogger => {
                // The restore of a topic pauses its retention.
                let topic = topic_of(&record.resource_name).and_then(|id| self.topics.by_id(id));
                delta.topic_configs.extend(topic.map(|topic| topic.name.to_string()));
            }
            ResourceType::ClientMetrics | ResourceType::Group => {}
        }
        Ok(())
    }

    fn replay_register_broker(&mut self, record: &r::RegisterBrokerRecord, delta: &mut ImageDelta) {
        let broker = BrokerImage {
            id: record.broker_id,
            epoch: record.broker_epoch,
            incarnation_id: record.incarnation_id,
            endpoints: record.end_points.iter().map(endpoint).collect(),
            features: record.features.iter().map(feature).collect(),
            rack: record.rack.clone(),
            fenced: record.fenced,
            in_controlled_shutdown: record.in_controlled_shutdown,
            log_dirs: record.log_dirs.clone(),
        };
        self.brokers.insert(record.broker_id, Arc::new(broker));
        self.cordoned_dirs.remove(&record.broker_id);
        delta.brokers.insert(record.broker_id);
    }

    /// `None` changes nothing.
    fn set_cordoned_dirs(&mut self, broker: i32, directories: Option<&[Uuid]>) {
        if let Some(directories) = directories {
            self.cordoned_dirs.insert(broker, directories.to_vec());
        }
    }

    fn registered_broker(&mut self, id: i32, epoch: i64) -> Result<&mut BrokerImage, ReplayError> {
        self.brokers
            .get_mut(&id)
            .filter(|broker| broker.epoch == epoch)
            .map(Arc::make_mut)
            .ok_or(ReplayError::UnknownBroker { id, epoch })
    }

    fn change_broker(
        &mut self,
        id: i32,
        epoch: i64,
        delta: &mut ImageDelta,
        change: impl FnOnce(&mut BrokerImage),
    ) -> Result<(), ReplayError> {
        change(self.registered_broker(id, epoch)?);
        delta.brokers.insert(id);
        Ok(())
    }
}

fn endpoint(record: &r::BrokerEndpoint) -> EndpointImage {
    EndpointImage {
        name: record.name.clone(),
        host: record.host.clone(),
        port: record.port,
        security_protocol: record.security_protocol,
    }
}

fn feature(record: &r::BrokerFeature) -> SupportedFeature {
    SupportedFeature {
        name: record.name.clone(),
        min_version: record.min_supported_version,
        max_version: record.max_supported_version,
    }
}

/// The data directory of each replica. Older records have none.
fn directories(recorded: &[Uuid], replicas: usize) -> Box<[Uuid]> {
    let mut directories = recorded.to_vec();
    directories.resize(replicas, DIRECTORY_MIGRATING);
    directories.into()
}

/// In Kafka's `BrokerRegistrationChange`, -1 means off, 0 unchanged and 1 on.
fn apply_registration_change(
    broker: &mut BrokerImage,
    fenced: i8,
    in_controlled_shutdown: i8,
    log_dirs: &[Uuid],
) {
    let next_state = |change: i8, now: bool| if change == 0 { now } else { change > 0 };
    broker.fenced = next_state(fenced, broker.fenced);
    broker.in_controlled_shutdown = next_state(in_controlled_shutdown, broker.in_controlled_shutdown);
    if !log_dirs.is_empty() {
        broker.log_dirs = log_dirs.to_vec();
    }
}

impl PartitionImage {
    /// Kafka's `PartitionRegistration.merge`: a leader in the record starts a new leader epoch, even if it is the same one.
    /// Every record starts a new partition epoch.
    pub(crate) fn apply(&mut self, record: &r::PartitionChangeRecord) {
        if let Some(replicas) = &record.replicas {
            self.directories = match &record.directories {
                Some(recorded) => directories(recorded, replicas.len()),
                None => {
                    let kept = |replica: &i32| self.directory(*replica).unwrap_or(DIRECTORY_UNASSIGNED);
                    replicas.iter().map(kept).collect()
                }
            };
            self.replicas.clone_from(replicas);
        } else if let Some(recorded) = &record.directories {
            self.directories = directories(recorded, self.replicas.len());
        }
        if let Some(isr) = &record.isr {
            self.isr.clone_from(isr);
        }
        if let Some(elr) = &record.eligible_leader_replicas {
            self.elr.clone_from(elr);
        }
        if let Some(last_known_elr) = &record.last_known_elr {
            self.last_known_elr.clone_from(last_known_elr);
        }
        if let Some(removing) = &record.removing_replicas {
            self.removing_replicas.clone_from(removing);
        }
        if let Some(adding) = &record.adding_replicas {
            self.adding_replicas.clone_from(adding);
        }
        if record.leader != NO_LEADER_CHANGE {
            self.leader = record.leader.max(NO_LEADER);
            self.leader_epoch += 1;
        }
        if record.leader_recovery_state >= 0 {
            self.leader_recovery_state = record.leader_recovery_state;
        }
        self.partition_epoch += 1;
    }
}
