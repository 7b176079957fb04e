//! What the controllers run on: the controller loop, the state that they share, leader election and metrics.

pub(crate) mod cluster_access;
pub(crate) mod context;
pub(crate) mod controller;
pub(crate) mod creators;
pub(crate) mod deletion;
pub(crate) mod entity;
pub(crate) mod http;
pub(crate) mod index;
pub(crate) mod leader_election;
pub(crate) mod metrics;
pub(crate) mod monitors;
pub(crate) mod namespace_owner;
pub(crate) mod objects;
pub(crate) mod status;
pub(crate) mod status_rate_limit;
pub(crate) mod workloads;
