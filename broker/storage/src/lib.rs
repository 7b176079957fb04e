//! Backups and tiered topics in an object store: the store, its formats and its rules.

mod backup;
mod data_object;
pub mod envelope;
mod error;
mod store;

pub use backup::{Backup, Download, Downloads, Gap, LATEST, PartitionBackup, StoredTopic, encode_metadata};
pub use data_object::{DataObject, TRAILER_BYTES_MAX, Trailer};
pub use envelope::Document;
pub use error::{ErrorKind, FormatError, StoreError};
#[cfg(any(test, feature = "simulation"))]
pub use store::sim;
pub use store::{Credentials, ETag, Listed, Object, REQUEST_TIMEOUT, RequestCount, Store, StoreConfig};

pub mod cluster;
pub mod layout;
pub mod manifest;
pub mod owner;
mod pieces;
pub mod point;
pub mod remote;
pub mod tail;
pub mod tiering;
pub mod upload;
