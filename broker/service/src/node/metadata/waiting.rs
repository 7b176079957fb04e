//! Waits for the active controller while a node starts.

use std::time::Duration;

use millrace_quorum::{ControllerError, Quorum, QuorumStatus};
use tracing::warn;

use super::MetadataView;

/// How often a node logs that it waits for the other controllers.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Waits until this node has the cluster's metadata.
///
/// # Errors
/// The metadata log cannot be written.
pub async fn wait_until_caught_up(quorum: &Quorum, metadata: &MetadataView) -> Result<(), ControllerError> {
    let status = wait_for_majority(quorum, |status| status.has_caught_up).await?;
    metadata.wait_until_applied(status.high_watermark).await;
    Ok(())
}

/// Waits for a condition that needs an active controller.
pub async fn wait_for_majority(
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
