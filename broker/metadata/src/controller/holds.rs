//! The rules for `held.partitions`. A hold keeps the order of keys only if it precedes a single growth to a multiple of the
//! partition count, because only then do all moved keys go to held partitions.

use millrace_protocol::ErrorCode;

use super::ApiError;
use crate::config::{ConfigMap, HELD_PARTITIONS, Hold};
use crate::image::{ClusterImage, HOLD_VERSION, ResourceType, TopicImage, is_internal_topic};

/// Checks the settings `next` of a new or existing topic. The deadline of a hold can always change. A new topic can
/// have any hold, because it may be restored from one that was growing.
pub(super) fn check_hold(image: &ClusterImage, name: &str, next: &ConfigMap) -> Result<(), ApiError> {
    let Some(Hold { first_partition, .. }) = Hold::of(next) else { return Ok(()) };
    let current = Hold::of(image.configs.of(ResourceType::Topic, name));
    let reason = match (current, image.topics.by_name(name).map(|topic| topic.partition_count())) {
        (Some(current), _) if current.first_partition == first_partition => return Ok(()),
        (Some(current), _) => {
            format!("the topic still has the value {current} of an earlier growth. Remove it first")
        }
        _ if is_internal_topic(name) => format!("{name} is an internal topic"),
        (_, Some(count)) if count != first_partition => {
            format!(
                "it must begin with the current number of partitions, which is {count}. Set it before you add partitions"
            )
        }
        _ if image.highest_common_level(HOLD_VERSION) == 0 => {
            "some brokers would ignore it. Upgrade all brokers to this version of Millrace".to_owned()
        }
        _ => return Ok(()),
    };
    Err(ApiError::new(ErrorCode::INVALID_CONFIG, format!("Cannot set {HELD_PARTITIONS}: {reason}.")))
}

/// Checks that a topic may grow to `count` partitions.
pub(super) fn check_growth(image: &ClusterImage, topic: &TopicImage, count: i32) -> Result<(), ApiError> {
    let Some(hold) = Hold::of(image.configs.of(ResourceType::Topic, &topic.name)) else { return Ok(()) };
    let reason = if topic.partition_count() != hold.first_partition {
        "It has already grown. Remove the setting once the consumers have caught up".to_owned()
    } else if count % hold.first_partition != 0 {
        format!(
            "Keys keep their order only with a multiple of {} partitions, not with {count}",
            hold.first_partition
        )
    } else {
        return Ok(());
    };
    let message = format!("The topic {} has {HELD_PARTITIONS}={hold}. {reason}.", topic.name);
    Err(ApiError::new(ErrorCode::INVALID_PARTITIONS, message))
}
