//! Cluster metadata: settings, records, the immutable image, and the controller's decisions. The controller turns an image
//! and a request into records, and replaying them creates the next image. There is no I/O, clock or randomness here.

pub mod acls;
pub mod config;
pub mod controller;
pub mod image;
pub mod migration;
mod record;

pub use record::{MetadataRecord, RecordDecodeError};
