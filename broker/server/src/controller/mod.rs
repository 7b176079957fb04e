//! Changes of the cluster's metadata. While this node leads the quorum, its [`ActiveController`] decides them and appends their
//! records. The [`ControllerChannel`] takes a request to the active controller, whichever node that is.

mod active;
mod channel;
mod elections;
mod fetching;
mod recovery;
mod replicas;
mod sessions;
mod voters;

use std::sync::Arc;

pub(crate) use self::active::ActiveController;
pub(crate) use self::channel::{ControllerChannel, Origin, RETRY_PAUSE};
pub(crate) use self::fetching::Fetching;
pub(crate) use self::voters::Wait;

/// The endpoint type of controllers in DescribeCluster.
pub(crate) const CONTROLLER_ENDPOINTS: i8 = 2;

/// Starts elections while this node is the active controller. Runs until it is cancelled.
pub(crate) async fn run_elections(controller: Arc<ActiveController>) {
    tokio::join!(biased; elections::run(&controller), recovery::run(&controller));
}
