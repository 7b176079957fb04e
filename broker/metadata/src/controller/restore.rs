//! The controller's part of restores from a backup. A cluster is restored in three steps, and a new controller continues with
//! the step that the metadata names:
//!
//! 1. [`restore_cluster`] replaces the first records of a new cluster, so that the cluster never exists without its ACLs.
//! 2. [`restore_topics`] creates the topics when the brokers have registered. Their leaders then download the records.
//! 3. [`finish_restores`] notes when all partitions are restored, and lets their records expire again some time later.

use fastrand::Rng;
use millrace_protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfig, CreatableTopicResult, CreateTopicsRequest,
};
use millrace_protocol::messages::metadata_records as r;
use millrace_protocol::{ErrorCode, Uuid};

use super::assignment::new_placed_partition;
use super::counters::{SKIPPED_EPOCHS, SKIPPED_PRODUCER_IDS};
use super::create_topics::{create_topics, failed};
use super::mirrors::{detach_copy, stop_restored};
use super::placement::ReplicaPlacer;
use super::{ApiError, ControllerSettings, Decision, PARTITIONS_PER_REQUEST_MAX};
use crate::config::{ConfigMap, RESTORE_FROM, RESTORE_SKIP_DAMAGED, topic_def};
use crate::image::restores::{
    BACKUP, CREATING_TOPICS, DOWNLOADING, FILLING_TOPICS, FINISHED_MS, LOSS, POINT, POINT_MS, RESOURCE,
    RUNNING, SKIPS_DAMAGED, TOPIC, note, resource_of,
};
use crate::image::{
    ClusterImage, ClusterRestore, ResourceType, TRANSACTION_STATE_TOPIC, TopicImage, TopicRestore,
    is_internal_topic, partition_record,
};
use crate::record::MetadataRecord;

/// It may have been lowered to end the pause after an earlier restore.
const RETENTION_PAUSE: &str = "object.storage.restore.retention.pause.ms";

/// The first records of a cluster that is restored from the metadata `old`: its features, users, ACLs and quotas, and the
/// settings of its groups and of all its brokers. Brokers and their own settings are left out.
#[must_use]
pub fn restore_cluster(old: &ClusterImage, origin: &ClusterRestore) -> Vec<MetadataRecord> {
    let is_kept = |record: &MetadataRecord| match record {
        MetadataRecord::Config(config) => match ResourceType::from_wire(config.resource_type) {
            Some(ResourceType::Broker) => config.resource_name.is_empty() && config.name != RETENTION_PAUSE,
            kind => matches!(kind, Some(ResourceType::Group | ResourceType::ClientMetrics)),
        },
        MetadataRecord::FeatureLevel(_)
        | MetadataRecord::UserScramCredential(_)
        | MetadataRecord::AccessControlEntry(_)
        | MetadataRecord::ClientQuota(_) => true,
        _ => false,
    };
    // The old cluster has assigned more ids after the restore point, and those producers may still run.
    let next_producer_id = old.next_producer_id.saturating_add(SKIPPED_PRODUCER_IDS);
    let mut records: Vec<_> = old.snapshot_records().filter(is_kept).collect();
    records.extend([
        r::ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id }.into(),
        note(RESOURCE, BACKUP, Some(origin.backup.clone())),
        note(RESOURCE, POINT, Some(origin.point.to_string())),
        note(RESOURCE, POINT_MS, Some(origin.point_ms.to_string())),
        note(RESOURCE, RUNNING, Some(CREATING_TOPICS.to_owned())),
    ]);
    records
}

/// The topics that the restore of a cluster creates. Coordinators delete the positions of groups in unknown topics, so their own
/// topics come last.
pub fn restorable_topics(old: &ClusterImage) -> impl Iterator<Item = &TopicImage> {
    let topics = |is_internal| old.topics.iter().filter(move |it| is_internal_topic(&it.name) == is_internal);
    let all = topics(false).chain(topics(true)).map(|topic| &**topic);
    all.filter(|topic| &*topic.name != TRANSACTION_STATE_TOPIC && !topic.is_restoring())
}

/// The number of replicas that a topic has once its reassignments are complete.
#[must_use]
pub fn intended_replicas(topic: &TopicImage) -> usize {
    let counts = topic.partitions.values().map(|it| it.replicas.len() - it.removing_replicas.len());
    counts.max().unwrap_or(1)
}

/// Creates topics of the metadata `old` that `image` lacks, on the active brokers. Call it until the image no longer
/// [lacks any](ClusterImage::lacks_restored_topics). `is_empty` says which partitions never had a record, and need no download.
///
/// # Errors
/// A sentence that names a topic that cannot be created.
pub fn restore_topics(
    image: &ClusterImage,
    old: &ClusterImage,
    is_empty: impl Fn(&TopicImage, i32) -> bool,
    rng: &mut Rng,
) -> Result<Vec<MetadataRecord>, String> {
    let Some(origin) = image.cluster_restore().filter(|_| image.lacks_restored_topics()) else {
        return Ok(Vec::new());
    };
    let (mut records, mut partitions) = (Vec::new(), 0);
    for topic in restorable_topics(old).filter(|topic| image.topics.by_id(topic.id).is_none()) {
        if partitions >= PARTITIONS_PER_REQUEST_MAX {
            return Ok(records);
        }
        partitions += topic.partitions.len();
        let (name, topic_id) = (&*topic.name, topic.id);
        if image.topics.by_name(name).is_some() {
            return Err(format!("another topic with the name {name} was created meanwhile; delete it"));
        }
        let cannot_place = |reason: String| format!("cannot place the replicas of {name}: {reason}");
        let replicas = intended_replicas(topic).min(usable_brokers(image));
        let mut placer = ReplicaPlacer::new(image, replicas, rng).map_err(cannot_place)?;
        records.push(r::TopicRecord { name: name.to_owned(), topic_id }.into());
        records.extend(kept_configs(old, name).into_iter().map(|(key, value)| {
            let (resource_type, resource_name) = (ResourceType::Topic.wire_id(), name.to_owned());
            let (name, value) = (key, Some(value));
            MetadataRecord::from(r::ConfigRecord { resource_type, resource_name, name, value })
        }));
        let source =
            TopicRestore { backup: origin.backup.clone(), topic_id, point: Some(origin.point), loss: None };
        records.extend(topic_notes(topic_id, &source));
        for index in topic.partitions.keys() {
            let partition = new_placed_partition(image, placer.place(replicas, rng));
            let partition = partition.map_err(|error| cannot_place(error.to_string()))?;
            let mut record = partition_record(topic_id, *index, &partition);
            continue_partition(&mut record, topic, !is_empty(topic, *index));
            records.push(record.into());
        }
    }
    records.push(note(RESOURCE, RUNNING, Some(FILLING_TOPICS.to_owned())));
    Ok(records)
}

/// Creates the topic `requested` with the records of `source`, which is a topic of the metadata `old`. The number of partitions,
/// the replication factor and the settings are the old ones, unless the request has its own.
pub fn restore_topic(
    image: &ClusterImage,
    requested: &CreatableTopic,
    (old, source): (&ClusterImage, &TopicRestore),
    settings: &ControllerSettings<'_>,
    rng: &mut Rng,
) -> Decision<CreatableTopicResult> {
    let refuse =
        |code, message: String| Decision::unchanged(failed(&requested.name, ApiError::new(code, message)));
    let Some(topic) = old.topics.by_id(source.topic_id) else {
        return refuse(ErrorCode::INVALID_CONFIG, "The backup does not have the topic.".to_owned());
    };
    if is_internal_topic(&requested.name) {
        let message = "An internal topic is restored only with the whole cluster.";
        return refuse(ErrorCode::INVALID_REQUEST, message.to_owned());
    }
    let mut new = requested.clone();
    new.configs.retain(|config| config.name != RESTORE_FROM && config.name != RESTORE_SKIP_DAMAGED);
    // A topic from Apache Kafka can have settings that no longer exist, and with which no topic can be created.
    let is_inherited =
        |key: &String| topic_def(key).is_some() && requested.configs.iter().all(|config| config.name != *key);
    let mut kept = kept_configs(old, &topic.name);
    if *requested.name != *topic.name {
        detach_copy(&mut kept);
    }
    let inherited = kept.into_iter().filter(|(key, _)| is_inherited(key));
    new.configs.extend(inherited.map(|(name, value)| CreatableTopicConfig { name, value: Some(value) }));
    if new.assignments.is_empty() && new.num_partitions == -1 {
        new.num_partitions = topic.partition_count();
    }
    if new.assignments.is_empty() && new.replication_factor == -1 {
        new.replication_factor = i16::try_from(intended_replicas(topic)).unwrap_or(i16::MAX);
    }
    let request = CreateTopicsRequest { topics: vec![new], ..CreateTopicsRequest::default() };
    let Decision { mut records, mut reply } = create_topics(image, &request, settings, rng);
    let reply = reply.topics.pop().unwrap_or_default();
    if reply.error_code.is_err() {
        return Decision::unchanged(reply);
    }
    if reply.num_partitions < topic.partition_count() {
        let (name, count) = (&topic.name, topic.partition_count());
        let message =
            format!("The backup of {name} has {count} partitions, so the topic needs at least as many.");
        return refuse(ErrorCode::INVALID_PARTITIONS, message);
    }
    for record in &mut records {
        if let MetadataRecord::Partition(record) = record {
            let has_records = topic.partition(record.partition_id).is_some();
            continue_partition(record, topic, has_records);
        }
    }
    records.extend(topic_notes(reply.topic_id, source));
    if skips_damaged(requested) {
        records.push(note(&resource_of(reply.topic_id), SKIPS_DAMAGED, Some(true.to_string())));
    }
    // A pause of 0 has ended those of earlier restores. This restore gets its own.
    for broker in image.configs.resources(ResourceType::Broker) {
        let pause = image.configs.of(ResourceType::Broker, broker).get(RETENTION_PAUSE);
        if pause.is_some_and(|pause| pause.trim().parse() == Ok(0_i64)) {
            let (resource_type, resource_name) = (ResourceType::Broker.wire_id(), broker.to_owned());
            let name = RETENTION_PAUSE.to_owned();
            records.push(r::ConfigRecord { resource_type, resource_name, name, value: None }.into());
        }
    }
    Decision { records, reply }
}

/// Whether the request for a restore has [`RESTORE_SKIP_DAMAGED`].
#[must_use]
pub fn skips_damaged(requested: &CreatableTopic) -> bool {
    let config = requested.configs.iter().rfind(|config| config.name == RESTORE_SKIP_DAMAGED);
    config
        .and_then(|config| config.value.as_deref())
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Notes which restores have finished, and removes the notes of deleted topics and those that are older than `pause_ms`.
#[must_use]
pub fn finish_restores(image: &ClusterImage, now_ms: i64, pause_ms: i64) -> Vec<MetadataRecord> {
    let finished_ms = |resource: &str| image.restore_note(resource, FINISHED_MS)?.parse::<i64>().ok();
    let is_over =
        |resource: &str| finished_ms(resource).is_some_and(|ms| now_ms.saturating_sub(ms) >= pause_ms);
    let mut records = Vec::new();
    // The pause of a cluster's topics begins when clients can use all of them.
    let is_cluster_running = image.lacks_restored_topics()
        || image.is_restoring_cluster()
            && image.restored_topics().any(|id| {
                image.topic_restore(id).is_some_and(|source| source.topic_id == id)
                    && image.topics.by_id(id).is_some_and(|topic| topic.is_restoring())
            });
    if image.is_restoring_cluster() && !is_cluster_running {
        records
            .extend([note(RESOURCE, RUNNING, None), note(RESOURCE, FINISHED_MS, Some(now_ms.to_string()))]);
    } else if is_over(RESOURCE) {
        records.push(note(RESOURCE, FINISHED_MS, None));
    }
    for id in image.restored_topics() {
        let resource = resource_of(id);
        match image.topics.by_id(id) {
            Some(topic) if !is_over(&resource) => {
                if finished_ms(&resource).is_none() && !is_cluster_running && !topic.is_restoring() {
                    records.push(note(&resource, FINISHED_MS, Some(now_ms.to_string())));
                }
            }
            _ => {
                let keys = image.configs.of(ResourceType::BrokerLogger, &resource).keys();
                records.extend(keys.map(|key| note(&resource, key, None)));
            }
        }
    }
    records
}

/// The number of brokers that can get replicas and lead them now.
#[must_use]
pub fn usable_brokers(image: &ClusterImage) -> usize {
    image.brokers.values().filter(|broker| broker.is_active() && !image.is_cordoned(broker.id)).count()
}

/// The settings of a topic, without those that name its old replicas. A mirror is stopped.
fn kept_configs(old: &ClusterImage, topic: &str) -> ConfigMap {
    let all = old.configs.of(ResourceType::Topic, topic).clone().into_iter();
    let mut kept: ConfigMap =
        all.filter(|(key, _)| !key.ends_with(".replication.throttled.replicas")).collect();
    stop_restored(&mut kept);
    kept
}

fn topic_notes(topic_id: Uuid, source: &TopicRestore) -> Vec<MetadataRecord> {
    let resource = resource_of(topic_id);
    let mut records = vec![
        note(&resource, BACKUP, Some(source.backup.clone())),
        note(&resource, TOPIC, Some(source.topic_id.to_string())),
    ];
    records.extend(source.point.map(|point| note(&resource, POINT, Some(point.to_string()))));
    records.extend(source.loss.map(|loss| note(&resource, LOSS, Some(loss.to_string()))));
    records
}

/// Makes a new partition the successor of the one in `old`. Logs, clients and share groups reject a leader epoch below one that
/// they know.
fn continue_partition(record: &mut r::PartitionRecord, old: &TopicImage, has_records: bool) {
    if let Some(partition) = old.partition(record.partition_id) {
        record.leader_epoch = partition.leader_epoch.saturating_add(SKIPPED_EPOCHS);
    }
    if has_records {
        (record.isr, record.leader_recovery_state) = (vec![record.leader], DOWNLOADING);
    }
}
