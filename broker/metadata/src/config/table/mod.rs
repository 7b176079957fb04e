//! The tables of settings. Names, types, defaults and validators are those of Kafka 4.4 (`KafkaConfig` and
//! `LogConfig`), unless an entry says why its default differs.

mod acls;
mod groups;
mod ignored;
mod log;
mod network;
mod node;
mod object_storage;
mod quotas;
mod replication;
mod sasl;
mod share_groups;
mod tls;
mod topic;
mod transactions;

use super::def::ConfigDef;

pub(super) use self::ignored::{IGNORED, ONLY_DEFAULT, REFUSED};
pub(super) use self::object_storage::OF_TOPICS;
pub use self::object_storage::{BACKUP_ENABLE, CREATOR_NAMESPACE, RESTORE_FROM, RESTORE_SKIP_DAMAGED};
pub use self::sasl::sasl_key;
pub(super) use self::tls::TLS;
pub(super) use self::topic::TOPIC;

/// Kafka settings that this broker does not use.
#[derive(Debug, Clone, Copy)]
pub(super) struct UnusedKeys {
    pub(super) reason: &'static str,
    pub(super) names: &'static [&'static str],
}

/// Broker settings that have an effect.
pub(super) static BROKER: &[&[ConfigDef]] = &[
    node::NODE,
    network::NETWORK,
    tls::TLS,
    acls::ACLS,
    sasl::SASL,
    quotas::QUOTAS,
    log::LOG,
    topic::TOPIC_DEFAULTS,
    groups::GROUPS,
    share_groups::SHARE_GROUPS,
    transactions::TRANSACTIONS,
    replication::REPLICATION,
    object_storage::OBJECT_STORAGE,
];
