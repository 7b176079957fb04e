//! The log of a partition in Kafka's file formats, and the data directories that contain many of them.

mod changes;
mod checkpoint;
mod compaction;
pub mod config;
pub mod disk;
mod epochs;
mod error;
mod files;
mod identity;
mod index;
mod journal;
mod latest;
mod log;
mod manager;
mod names;
mod new_dirs;
mod producers;
pub mod retention;
mod scan;
mod segment;
#[cfg(test)]
mod tests;
mod transactions;
mod validate;
mod verify;

pub use compaction::OffsetMap;
pub use config::LogConfig;
pub use epochs::EpochEnd;
pub use error::LogError;
pub use files::FilePool;
pub use identity::MetaProperties;
pub use journal::{Journal, Route};
pub use latest::Latest;
pub use log::{
    AppendInfo, CleanableRange, CompactionPause, CompactionResult, Copied, FileRange, Log,
    OffsetAndTimestamp, OpenLog, ReadRequest, RemoteRange, Repair, ScanProgress, epoch_span,
};
pub use manager::{
    CheckedDirs, Intervals, LogDir, LogManager, LogMove, LogSpec, ManagerConfig, MoveError, MoveStep,
    Replication,
};
pub use names::TopicPartition;
pub use producers::ProducerSummary;
pub use transactions::{
    AbortedTransaction, EndTransaction, OpenTransaction, TransactionMarker, VerificationGuard,
};
pub use validate::{AppendOptions, AppendOrigin, DecompressionBudget, ValidatedBatch};
