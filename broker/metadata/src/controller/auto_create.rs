//! Settings of topics that are created on first use (Kafka's `AutoTopicCreationManager`).

use millrace_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};

use super::ControllerSettings;
use crate::image::{
    ClusterImage, GROUP_METADATA_TOPIC, SCHEDULED_JOBS_PARTITIONS, SCHEDULED_JOBS_TOPIC,
    SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC,
};

/// The CreateTopics entry for a topic that does not exist yet: the broker's defaults, the `offsets.topic.*` settings for
/// `__consumer_offsets`, the `transaction.state.log.*` settings for `__transaction_state`, or the
/// `share.coordinator.state.topic.*` settings for `__share_group_state`.
#[must_use]
pub fn auto_created_topic(
    image: &ClusterImage,
    name: &str,
    settings: &ControllerSettings<'_>,
) -> CreatableTopic {
    let (partitions_key, replication_key, segment_key, compression) = match name {
        GROUP_METADATA_TOPIC => (
            "offsets.topic.num.partitions",
            "offsets.topic.replication.factor",
            "offsets.topic.segment.bytes",
            "producer",
        ),
        TRANSACTION_STATE_TOPIC => (
            "transaction.state.log.num.partitions",
            "transaction.state.log.replication.factor",
            "transaction.state.log.segment.bytes",
            "uncompressed",
        ),
        SHARE_GROUP_STATE_TOPIC => (
            "share.coordinator.state.topic.num.partitions",
            "share.coordinator.state.topic.replication.factor",
            "share.coordinator.state.topic.segment.bytes",
            "producer",
        ),
        SCHEDULED_JOBS_TOPIC => return scheduled_jobs_topic(image, settings),
        _ => {
            let name = name.to_owned();
            return CreatableTopic {
                name,
                num_partitions: -1,
                replication_factor: -1,
                ..CreatableTopic::default()
            };
        }
    };
    let number = |key: &str| settings.number(image, key);
    let wanted = number(replication_key);
    // The default is 3. A cluster with fewer brokers uses fewer replicas, unless the setting is explicit.
    let replication_factor = if settings.is_set(replication_key) {
        wanted
    } else {
        wanted.min(i64::try_from(image.brokers.len()).unwrap_or(i64::MAX)).max(1)
    };
    let config =
        |name: &str, value: String| CreatableTopicConfig { name: name.to_owned(), value: Some(value) };
    // A topic's segment.bytes has a minimum that the broker setting lacks.
    let segment_bytes = number(segment_key).max(1_048_576);
    // The share coordinator needs all updates after a snapshot, and deletes older records by itself.
    let policy = if name == SHARE_GROUP_STATE_TOPIC { "delete" } else { "compact" };
    let mut configs = vec![
        config("cleanup.policy", policy.to_owned()),
        config("compression.type", compression.to_owned()),
        config("segment.bytes", segment_bytes.to_string()),
    ];
    let min_isr_key = match name {
        TRANSACTION_STATE_TOPIC => {
            configs.push(config("unclean.leader.election.enable", "false".to_owned()));
            Some("transaction.state.log.min.isr")
        }
        SHARE_GROUP_STATE_TOPIC => {
            configs.extend(["retention.ms", "retention.bytes"].map(|key| config(key, "-1".to_owned())));
            Some("share.coordinator.state.topic.min.isr")
        }
        _ => None,
    };
    // With fewer replicas, the default would stop the coordinator whenever a broker restarts.
    if let Some(key) = min_isr_key.filter(|key| settings.is_set(key) || replication_factor > number(key)) {
        configs.push(config("min.insync.replicas", number(key).to_string()));
    }
    CreatableTopic {
        name: name.to_owned(),
        num_partitions: i32::try_from(number(partitions_key)).unwrap_or(i32::MAX),
        replication_factor: i16::try_from(replication_factor).unwrap_or(i16::MAX),
        assignments: Vec::new(),
        configs,
    }
}

/// `__scheduled_jobs` is replicated like the state of the queues that receive its jobs.
fn scheduled_jobs_topic(image: &ClusterImage, settings: &ControllerSettings<'_>) -> CreatableTopic {
    let mut topic = auto_created_topic(image, SHARE_GROUP_STATE_TOPIC, settings);
    (topic.name, topic.num_partitions) = (SCHEDULED_JOBS_TOPIC.to_owned(), SCHEDULED_JOBS_PARTITIONS.into());
    for (name, value) in [
        ("cleanup.policy", "compact"),
        ("unclean.leader.election.enable", "false"),
        // The limit of a job is that of its own topic.
        ("max.message.bytes", "16777216"),
        ("segment.bytes", "33554432"),
    ] {
        topic.configs.retain(|config| config.name != name);
        topic.configs.push(CreatableTopicConfig { name: name.to_owned(), value: Some(value.to_owned()) });
    }
    topic
}
