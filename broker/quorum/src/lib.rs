//! This node's replica of the metadata log, and its part in the quorum (Kafka's `KafkaRaftClient`). The protocol is the state
//! machine in `millrace-replication`; this crate gives it a disk, a clock and the network. It stores records and says which are
//! committed. The server decides which to write, and applies them.

mod config;
mod driver;
mod error;
mod other_cluster;
mod recovery;
mod rpc;
mod serve;
mod storage;
mod voters;

pub use config::{MetadataLogConfig, QuorumConfig};
pub use driver::{Quorum, QuorumStatus};
pub use error::ControllerError;
pub use recovery::{RecoveryReport, recover_quorum};
pub use serve::reads_metadata;
pub use storage::{CheckedLog, Storage, check_log, has_records, voters_in};
pub use voters::{VoterSet, key_of};
