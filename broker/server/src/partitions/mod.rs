//! The partitions of this broker, the fetches that wait for records, and the fetch sessions. This module does not know
//! requests; handlers find partitions by topic and number.

mod changed_partitions;
mod data_dir;
mod failure;
mod fetch_session;
mod flushes;
mod isr;
mod partition;
mod table;
mod waiters;

pub(crate) use changed_partitions::ChangedPartitions;
pub(crate) use data_dir::{DiskError, Space};
pub(crate) use failure::Failure;
pub(crate) use fetch_session::{FetchContext, FetchSessions, Session, SessionPartition, TopicKey};
pub(crate) use isr::{IsrProposals, Racks};
pub(crate) use partition::{
    AppendResult, FetchIsolation, FetchOutcome, Leadership, OffsetAndEpoch, Partition, Throttled,
};
pub(crate) use table::{FetchRegistration, Partitions, Replica, TopicRef};
pub(crate) use waiters::FetchWaiter;

/// The replica id in a Fetch request for a repair, which reads any replica up to its end. Apache Kafka and earlier versions treat
/// it like that of a consumer.
pub(crate) const REPAIRING_REPLICA_ID: i32 = -2;
