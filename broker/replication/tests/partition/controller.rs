//! The active controller in the simulation: its decisions are those of `millrace-metadata`.

use millrace_metadata::MetadataRecord;
use millrace_metadata::config::ConfigMap;
use millrace_metadata::controller::{
    ControllerSettings, Recovery, Registration, ReplicaDirectory, ReplicaLog, alter_partition,
    alter_partition_reassignments, assign_replicas_to_dirs, bootstrap_records, broker_heartbeat,
    create_topics, elect_leaders, fence_broker, preferred_elections, recover_partition, register_broker,
    supported_features,
};
use millrace_metadata::image::{ClusterImage, PartitionImage, TopicImage};
use millrace_protocol::Uuid;
use millrace_protocol::messages::alter_partition::{
    AlterPartitionRequest, AlterPartitionRequestPartition, AlterPartitionRequestTopic,
};
use millrace_protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use millrace_protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;
use millrace_protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest,
};
use millrace_replication::leader::IsrResponse;

const TOPIC: &str = "t";

/// The only topic.
pub(crate) fn topic(image: &ClusterImage) -> &TopicImage {
    image.topics.by_name(TOPIC).unwrap()
}

/// The only partition.
pub(crate) fn partition(image: &ClusterImage) -> &PartitionImage {
    topic(image).partition(0).unwrap()
}

/// The controller, with all versions of the metadata since the partition exists.
pub(crate) struct Controller {
    configs: ConfigMap,
    versions: Vec<ClusterImage>,
    next_offset: i64,
}

impl Controller {
    /// A cluster with one partition on these brokers. The first one is the leader.
    pub(crate) fn new(brokers: &[i32], min_insync_replicas: usize, allows_unclean_election: bool) -> Self {
        let configs = [
            ("min.insync.replicas", min_insync_replicas.to_string()),
            ("unclean.leader.election.enable", allows_unclean_election.to_string()),
        ];
        let configs = configs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        let versions = vec![ClusterImage::new("simulation")];
        let mut controller = Self { configs, versions, next_offset: 0 };
        controller.commit(&bootstrap_records(controller.image(), &controller.settings()));
        for id in brokers {
            controller.register(*id, directory(*id, 0), -1, false);
        }
        let assignment = CreatableReplicaAssignment { partition_index: 0, broker_ids: brokers.to_vec() };
        let created = CreatableTopic {
            name: TOPIC.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![assignment],
            ..CreatableTopic::default()
        };
        let request = CreateTopicsRequest { topics: vec![created], ..CreateTopicsRequest::default() };
        let mut random = fastrand::Rng::with_seed(0);
        let decision = create_topics(controller.image(), &request, &controller.settings(), &mut random);
        controller.commit(&decision.records);
        controller.versions.drain(..controller.newest());
        controller
    }

    fn settings(&self) -> ControllerSettings<'_> {
        ControllerSettings { node_id: 1, static_configs: &self.configs }
    }

    /// The number of the newest version.
    pub(crate) fn newest(&self) -> usize {
        self.versions.len() - 1
    }

    pub(crate) fn version(&self, number: usize) -> &ClusterImage {
        &self.versions[number]
    }

    pub(crate) fn image(&self) -> &ClusterImage {
        self.version(self.newest())
    }

    fn commit(&mut self, records: &[MetadataRecord]) {
        if !records.is_empty() {
            let (next, _) = self.image().apply(records).unwrap();
            self.versions.push(next);
            self.next_offset += records.len() as i64;
        }
    }

    /// Elects the longest of these logs, if no replica is known to have all committed records.
    pub(crate) fn recover(&mut self, logs: &[ReplicaLog]) {
        let recovery = recover_partition(self.image(), &self.settings(), topic(self.image()), 0, logs, false);
        if let Some(Recovery::Elect(record)) = recovery {
            self.commit(&[record.into()]);
        }
    }

    /// Registers a broker. Returns its epoch.
    pub(crate) fn register(&mut self, id: i32, directory: Uuid, previous_epoch: i64, fenced: bool) -> i64 {
        let registration = Registration {
            node_id: id,
            incarnation_id: Uuid(u128::to_be_bytes(self.next_offset as u128)),
            endpoints: Vec::new(),
            features: supported_features(),
            rack: None,
            log_dirs: vec![directory],
            has_offline_dirs: true,
            previous_epoch,
            was_closed: false,
            fenced,
        };
        let decision = register_broker(self.image(), &registration, &self.settings(), self.next_offset);
        self.commit(&decision.records);
        decision.reply
    }

    /// A broker reports that it has applied its own registration.
    pub(crate) fn heartbeat(&mut self, broker_id: i32, broker_epoch: i64) {
        let request = BrokerHeartbeatRequest {
            broker_id,
            broker_epoch,
            current_metadata_offset: broker_epoch,
            ..BrokerHeartbeatRequest::default()
        };
        self.commit(&broker_heartbeat(self.image(), &request).records);
    }

    /// The session of a broker has ended.
    pub(crate) fn fence(&mut self, id: i32, broker_epoch: i64) {
        if self.image().broker(id).is_some_and(|broker| broker.epoch == broker_epoch) {
            self.commit(&fence_broker(self.image(), id));
        }
    }

    /// A broker has created its replica in this directory.
    pub(crate) fn assign(&mut self, id: i32, directory: Uuid) {
        let replica = ReplicaDirectory { topic_id: topic(self.image()).id, partition: 0, directory };
        self.commit(&assign_replicas_to_dirs(self.image(), id, &[replica]));
    }

    pub(crate) fn alter_partition(
        &mut self,
        broker_id: i32,
        broker_epoch: i64,
        proposal: AlterPartitionRequestPartition,
    ) -> Option<IsrResponse> {
        let topic_id = topic(self.image()).id;
        let topics = vec![AlterPartitionRequestTopic { topic_id, partitions: vec![proposal] }];
        let request = AlterPartitionRequest { broker_id, broker_epoch, topics };
        let mut decision = alter_partition(self.image(), &request);
        self.commit(&decision.records);
        IsrResponse::from_response(decision.reply.topics.pop()?.partitions.pop()?)
    }

    /// Makes the next replica the preferred leader, and elects it if possible.
    pub(crate) fn move_leader(&mut self) {
        let mut replicas = partition(self.image()).replicas.clone();
        replicas.rotate_left(1);
        let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(replicas) }];
        let topics = vec![ReassignableTopic { name: TOPIC.to_owned(), partitions }];
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        let decision = alter_partition_reassignments(self.image(), &request, &self.settings());
        self.commit(&decision.records);
        if let Some(request) = preferred_elections(self.image(), 1) {
            self.commit(&elect_leaders(self.image(), &request).records);
        }
    }
}

/// The data directory of a broker after `replaced` new disks.
pub(crate) fn directory(broker: i32, replaced: u32) -> Uuid {
    Uuid(u128::to_be_bytes(1 << 64 | (broker as u128) << 32 | u128::from(replaced)))
}
