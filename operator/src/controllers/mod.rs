//! One controller for each kind of resource. None imports another.

pub(crate) mod broker_cluster;
pub(crate) mod consumer_group;
pub(crate) mod schema;
pub(crate) mod topic;
pub(crate) mod user;
