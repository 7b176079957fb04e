//! Clusters of brokers: observe, validate, plan, apply, restart, move partitions, report.

pub mod build;
pub mod config;
mod execute;
pub mod features;
mod listeners;
pub mod names;
pub mod observe;
pub mod plan;
mod probe;
mod rebalance;
pub mod reconcile;
mod scale;
mod security;
pub mod status;
pub mod upgrades;
pub mod validate;
pub mod volumes;

pub use validate::ValidatedCluster;
