//! Clusters of brokers. `observe` reads, `plan` decides without side effects, `execute` writes, and `reconcile` connects
//! the three.

pub(crate) mod build;
mod children;
mod claims;
pub(crate) mod execute;
mod http;
mod listeners;
pub(crate) mod migration;
pub(crate) mod observe;
pub(crate) mod plan;
pub(crate) mod pools;
pub(crate) mod reconcile;
mod security;
pub(crate) mod upgrades;
pub(crate) mod validate;

pub(crate) use validate::ValidatedCluster;
