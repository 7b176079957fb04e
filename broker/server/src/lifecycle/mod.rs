//! How this node becomes and stays a member of the cluster: it finds the cluster, checks that it may join, and becomes a voter
//! and a broker.

mod bootstrap;
mod broker;
mod features;
mod join;
mod unsupported;

use std::time::Duration;

use millrace_quorum::{ControllerError, Quorum, QuorumStatus};
use millrace_service::metadata::MetadataView;
use tracing::warn;

pub(crate) use self::bootstrap::find_cluster_id;
pub(crate) use self::broker::{BrokerLifecycle, previous_epoch};
pub(crate) use self::features::report_disabled_features;
pub(crate) use self::join::join_voters;
pub(crate) use self::unsupported::{check_cluster, report_unsupported};

/// How often a node logs that it waits for the other controllers.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Waits until this node has the cluster's metadata.
///
/// # Errors
/// The metadata log cannot be written.
pub(crate) async fn wait_until_caught_up(
    quorum: &Quorum,
    metadata: &MetadataView,
) -> Result<(), ControllerError> {
    let status = wait_for_majority(quorum, |status| status.has_caught_up).await?;
    metadata.wait_until_applied(status.high_watermark).await;
    Ok(())
}

/// Waits for a condition that needs an active controller.
async fn wait_for_majority(
    quorum: &Quorum,
    condition: impl Fn(&QuorumStatus) -> bool,
) -> Result<QuorumStatus, ControllerError> {
    loop {
        match tokio::time::timeout(REPORT_INTERVAL, quorum.wait_for(&condition)).await {
            Ok(status) => return status,
            Err(_) => warn!(
                "waiting for the active controller: a majority of the nodes {} must be running; if they have lost their \
                 data for good, see millrace recover-quorum --help",
                quorum.voters().ids()
            ),
        }
    }
}
