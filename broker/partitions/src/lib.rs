//! The partitions of this broker (Kafka's `ReplicaManager`): appends, reads for fetches, and copying from leaders. Metadata
//! arrives through [`Partitions::apply`], and proposed changes of in-sync replicas leave as [`IsrProposals`].

mod changed_partitions;
mod clock;
mod config;
mod data_dir;
mod failure;
pub mod fetch;
mod fetch_session;
mod fetcher;
mod flusher;
mod isr;
mod metrics;
mod moves;
mod partition;
mod table;
mod waiters;

pub(crate) use changed_partitions::ChangedPartitions;
pub use clock::ClusterClock;
pub use config::ReplicationConfig;
pub use data_dir::{DataDir, DiskError, Space};
pub use failure::{Failure, FailureDetail};
pub use fetch_session::FetchSessions;
pub(crate) use fetch_session::{FetchContext, Session, SessionPartition, TopicKey};
pub use fetcher::Fetchers;
pub use isr::{IsrProposals, Racks};
pub use metrics::{PartitionMetrics, TopicMetrics};
pub(crate) use partition::FetchOutcome;
pub use partition::{
    AppendResult, FetchIsolation, FoundBatch, HeadersRequest, Leadership, MirrorProgress, Partition,
    Throttled,
};
pub(crate) use table::FetchRegistration;
pub use table::{Partitions, Replica, TopicRef};
pub(crate) use waiters::FetchWaiter;

/// The replica id in a Fetch request for a repair, which reads any replica up to its end. Apache Kafka and earlier versions treat
/// it like that of a consumer.
pub const REPAIRING_REPLICA_ID: i32 = -2;
