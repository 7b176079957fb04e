//! Decides whether a topic may be tiered. The first such topic raises [`TIERING_VERSION`], which keeps out brokers that would
//! take the start of their local log for the start of the partition.

use millrace_protocol::ErrorCode;

use super::features::raise_feature;
use super::{ApiError, ControllerSettings};
use crate::config::{BACKUP_ENABLE, ConfigLayers, ConfigMap, Tiering, is_disabled};
use crate::image::{ClusterImage, ResourceType, TIERING_VERSION, is_internal_topic};
use crate::record::MetadataRecord;

/// Checks the settings `next` of a new or existing topic. Returns the record that must accompany them, if there is one.
pub(super) fn check_tiering(
    image: &ClusterImage,
    topic: &str,
    next: &ConfigMap,
    settings: &ControllerSettings<'_>,
) -> Result<Option<MetadataRecord>, ApiError> {
    let refuse = |reason: String| Err(ApiError::new(ErrorCode::INVALID_CONFIG, reason));
    // Also without the feature, because Kafka may have tiered the topic.
    let was_tiered = Tiering::is_enabled(image.configs.of(ResourceType::Topic, topic));
    if was_tiered && let Some(reason) = Tiering::why_not_disabled(next) {
        return refuse(reason);
    }
    if !Tiering::is_enabled(next) {
        return Ok(None);
    }
    let own = settings.static_configs;
    let has_backup = own.get("object.storage.url").is_some_and(|url| !url.trim().is_empty())
        && own.get(BACKUP_ENABLE).is_none_or(|value| !is_disabled(value));
    if !was_tiered && !has_backup {
        return refuse(
            "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log storage. \
             It needs a backup: set object.storage.url on all nodes."
                .to_owned(),
        );
    }
    if is_internal_topic(topic) {
        return refuse(format!("The internal topic {topic} cannot use remote log storage."));
    }
    let broker = image.configs.broker_layers(&settings.node_id.to_string(), own);
    if let Some(reason) = Tiering::conflict(&ConfigLayers { topic: Some(next), ..broker }) {
        return refuse(reason);
    }
    // A topic of Kafka must not raise the feature, because its remote records are not in the backup.
    if was_tiered || image.feature_level(TIERING_VERSION) > 0 {
        return Ok(None);
    }
    if let Err(reason) = check_topics_of_kafka(image, topic) {
        return refuse(reason);
    }
    raise_feature(image, TIERING_VERSION, "tiered topics").or_else(refuse)
}

/// Refuses to raise the feature while a topic other than `checked` would become tiered by that, without [`check_tiering`].
pub(super) fn check_topics_of_kafka(image: &ClusterImage, checked: &str) -> Result<(), String> {
    let is_marked =
        |name: &str| name != checked && Tiering::is_enabled(image.configs.of(ResourceType::Topic, name));
    image.topics.iter().find(|it| is_marked(&it.name)).map_or(Ok(()), |topic| {
        Err(format!(
            "The topic {} has remote.storage.enable=true from Kafka. Turn that off first.",
            topic.name
        ))
    })
}
