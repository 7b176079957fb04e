//! All settings of brokers and topics. Loading, validation, DescribeConfigs, AlterConfigs and `millrace config` use the
//! same definitions.

mod backlog;
mod def;
mod group_config;
mod lookup;
mod mirror;
mod protections;
pub mod queue_setup;
#[cfg(test)]
mod reference;
mod resolve;
mod share_config;
mod table;
mod tiering;
mod topic_config;
mod unused;
mod validation;
mod value;

/// The number of in-sync replicas that a partition needs so that producers with `acks=all` can write to it.
pub const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

pub use backlog::{BACKLOG_MAX_BYTES, BacklogConfig, QueueTopic, RETENTION_QUEUE};
pub use def::{ConfigDef, ConfigType, Scope, Synonym, Unit, UpdateMode, Validator};
pub use group_config::{
    EARLIEST_TOPICS, GROUP_KEYS, GroupConfig, GroupDefaults, GroupKey, LAST_RESET, PATIENCE, earliest_topics,
    patience,
};
pub use lookup::{
    BrokerKey, KEY_BYTES_MAX, broker_def, broker_defs, check_key_length, classify_broker_key, is_disabled,
    listener_key, misspelled_broker_key, nearest_name, own_topic_defs, topic_def, topic_defs,
};
pub use mirror::{MIRROR_SOURCE, MIRROR_STATE, MirrorPhase, MirrorState, is_mirror_key};
pub use protections::{fault_tolerance_warning, lost_protection, needs_all_replicas};
pub use resolve::{ConfigLayers, ConfigMap, ConfigSource, Resolved, SynonymValue, effective, resolve};
pub use share_config::{
    DEAD_LETTER_COPY, DEAD_LETTER_ENABLE, DEAD_LETTER_TOPIC, SHARE_GROUP_KEYS, SHARE_ISOLATION_LEVEL,
    SHARE_OFFSET_RESET, SHARE_RETRY_BACKOFF, ShareGroupConfig, ShareGroupDefaults, ShareOffsetReset,
    accepts_dead_letters, group_def, group_defs,
};
pub use table::{BACKUP_ENABLE, CREATOR_NAMESPACE, RESTORE_FROM, RESTORE_SKIP_DAMAGED, sasl_key};
pub use tiering::Tiering;
pub use topic_config::{
    CleanupConfig, CompressionType, FlushConfig, MessageConfig, RetentionConfig, SegmentConfig,
    ThrottledReplicas, TimestampType, TopicConfig, validate_topic_configs,
};
pub use unused::{NO_EFFECT, may_be_secret, why_stored_is_unused, why_value_is_unused};
pub use validation::{SchemaCheck, Validation};
pub use value::{ConfigError, ConfigValue};
