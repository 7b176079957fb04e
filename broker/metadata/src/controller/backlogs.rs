//! The rules for `retention.queue` and `backlog.max.bytes`.

use millrace_protocol::ErrorCode;

use super::ApiError;
use crate::config::{BACKLOG_MAX_BYTES, BacklogConfig, ConfigMap, RETENTION_QUEUE};
use crate::image::{ClusterImage, HOLD_VERSION, ResourceType, is_internal_topic};

/// Checks the settings `next` of a new or existing topic.
pub(super) fn check_backlog(image: &ClusterImage, name: &str, next: &ConfigMap) -> Result<(), ApiError> {
    let is_set = |configs: &ConfigMap| BacklogConfig::of(configs) != BacklogConfig::default();
    if !is_set(next) || is_set(image.configs.of(ResourceType::Topic, name)) {
        return Ok(());
    }
    let reason = if is_internal_topic(name) {
        "the topic is internal"
    } else if image.highest_common_level(HOLD_VERSION) == 0 {
        "some brokers would ignore it. Upgrade all brokers to this version of Millrace"
    } else {
        return Ok(());
    };
    let message = format!("Cannot set {RETENTION_QUEUE} or {BACKLOG_MAX_BYTES}: {reason}.");
    Err(ApiError::new(ErrorCode::INVALID_CONFIG, message))
}
