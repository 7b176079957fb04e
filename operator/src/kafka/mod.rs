//! Requests to brokers: observes topics, groups and clusters in batches, and changes them.

pub(crate) mod acls;
pub(crate) mod backup;
pub(crate) mod batch;
pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod confirm_deletion;
pub(crate) mod connect;
pub(crate) mod groups;
pub(crate) mod hanging;
pub(crate) mod monitor;
pub(crate) mod rates;
pub(crate) mod record_times;
pub(crate) mod throttle;
pub(crate) mod throughput;
pub(crate) mod topics;
