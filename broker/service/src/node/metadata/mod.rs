//! This node's copy of the cluster's metadata. The [`MetadataLoader`] replays the committed records to an image, and hands each
//! change to the [`MetadataPublisher`]s, which apply it to the parts of this broker. Everything else reads a [`MetadataView`].

mod config;
mod loader;
mod partitions;
mod waiting;

pub use loader::{MetadataLoader, MetadataPublisher, MetadataView};
pub use partitions::PartitionPublisher;
pub use waiting::{wait_for_majority, wait_until_caught_up};
