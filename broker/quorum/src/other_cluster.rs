//! Notices that a node of another cluster takes this node for a member, or has the address of a member. Anyone who reaches the
//! listener for controllers can claim that, so it is only reported, and changes nothing.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Nodes repeat their requests to a voter at least every few seconds.
const REMEMBERED_FOR: Duration = Duration::from_secs(10);

/// The time of the last request or response from another cluster.
#[derive(Debug, Default)]
pub(crate) struct OtherCluster(Mutex<Option<Instant>>);

impl OtherCluster {
    pub(crate) fn record_contact(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    pub(crate) fn is_in_contact(&self) -> bool {
        self.0.lock().is_some_and(|last| last.elapsed() < REMEMBERED_FOR)
    }
}
