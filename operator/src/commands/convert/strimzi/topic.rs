//! Converts a KafkaTopic to a Topic.

use serde_json::{Value, json};

use super::source::Source;
use super::{Input, Severity, configs, unless_empty};

/// Prefixes of the topics of Kafka and Strimzi themselves, for which older versions of Strimzi create resources.
const INTERNAL: &str = "__consumer_offsets __transaction_state __share_group_state __cluster_metadata __remote_log_metadata \
                        __strimzi strimzi.cruisecontrol.";

/// `None` for an internal topic.
pub(super) fn convert(topic: &mut Source<'_>, input: &Input<'_>) -> Option<Value> {
    let name = topic.get("spec.topicName").as_str().unwrap_or_default();
    if INTERNAL
        .split_whitespace()
        .any(|prefix| name.starts_with(prefix) || topic.manifest.key().name.starts_with(prefix))
    {
        topic.take("metadata");
        topic.reject(Severity::Note, "spec", "skipped: the topic belongs to Kafka or Strimzi itself");
        return None;
    }
    let replicas = topic.take("spec.replicas");
    let configs = configs::of_topic(topic, replicas.as_u64().unwrap_or(0) as usize);
    let spec = json!({
        "clusterRef": input.cluster_ref(topic),
        "topicName": topic.take("spec.topicName"),
        "partitions": topic.take("spec.partitions"),
        "replicationFactor": replicas,
        "config": unless_empty(configs),
    });
    Some(topic.resource("Topic", spec))
}
