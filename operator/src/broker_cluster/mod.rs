//! Clusters of brokers. `observe` reads, `plan` decides without side effects, `execute` writes, and `reconcile` connects
//! the three.

pub mod build;
mod children;
mod claims;
mod execute;
mod http;
mod listeners;
pub mod migration;
pub mod names;
pub mod observe;
pub mod plan;
pub mod pools;
pub mod reconcile;
mod security;
pub mod upgrades;
pub mod validate;

pub use plan::status;
pub use validate::ValidatedCluster;

/// Broker configs. Configs that Kafka can change for all brokers at run time (KIP-226) are set through the
/// brokers. The others are in the brokers' properties files, and a change restarts the brokers.
pub mod config {
    pub use millrace_metadata::config::MIN_INSYNC_REPLICAS;

    pub use super::execute::brokers::{apply, set_min_insync_replicas, set_transactions_min_insync_replicas};
    pub use super::observe::brokers::{min_insync_replicas, unknown_config};
    pub use super::plan::configs::changes;
    pub use super::validate::{RESERVED, is_dynamic};
}

/// The features that the operator enables (KIP-584).
pub mod features {
    pub use super::execute::brokers::enable;
    pub use super::plan::features::{ANNOTATION, are_supported, check_downgrade};
}

/// The brokers' volumes.
pub mod volumes {
    pub use super::children::Volume;
    pub use super::plan::volumes::{VolumePlan, plan, smallest_size};
    pub use super::validate::bytes;
}
