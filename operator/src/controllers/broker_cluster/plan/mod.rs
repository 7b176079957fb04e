//! Decides what to do with the objects and the brokers of a cluster. Has no side effects.
//!
//! A pass is the list of stages in `stages.rs`. Each stage turns what was observed (`observed.rs`) into actions (`action.rs`), and
//! leaves its decisions for later stages in `pass.rs`.

pub(super) mod action;
mod backup;
pub(super) mod certificates;
pub(crate) mod configs;
pub(crate) mod evictions;
pub(crate) mod features;
mod identity;
pub(super) mod migration;
pub(crate) mod objects;
pub(super) mod observed;
pub(super) mod pass;
mod pause;
pub(super) mod phase;
pub(super) mod pools;
pub(crate) mod quorum;
mod rebalance;
pub(super) mod rebalance_state;
mod replace_ca;
pub(crate) mod replicas;
mod report;
mod resize;
mod restart;
pub(crate) mod roll;
mod routes;
mod scale;
pub(super) mod secrets;
mod security_status;
mod spread;
pub(super) mod stages;
pub(crate) mod status;
mod store_change;
pub(super) mod support;
pub(super) mod survey;
pub(super) mod volumes;
