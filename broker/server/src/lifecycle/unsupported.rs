//! Keeps new nodes out of a cluster that uses something that they lack, such as ACLs without an authorizer. Members only
//! report it, because their partitions and votes are needed.

use std::time::Duration;

use millrace_metadata::image::{ClusterImage, Unsupported};
use millrace_quorum::{ControllerError, Quorum, QuorumStatus};
use millrace_runtime::blocking;
use millrace_service::config::ServerConfig;
use millrace_service::node::metadata::{MetadataView, wait_until_caught_up};
use tracing::{error, info};

/// How long a starting node waits for the metadata before it checks that it can decode it.
const DECODE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Waits for the cluster's metadata, and checks that this node may join. The metadata shows whether it is a member: a node
/// that was refused has files, too.
///
/// # Errors
/// This node is no member, and the cluster uses something that Millrace lacks. Or the metadata log has failed.
pub(crate) async fn check_cluster(
    config: &ServerConfig,
    quorum: &Quorum,
    metadata: &MetadataView,
) -> anyhow::Result<()> {
    if !config.cluster.quorum.is_only_voter() {
        tokio::select! {
            biased;
            decoded = wait_until_decoded(quorum, metadata) => decoded?,
            // This reports if no controller is active.
            caught_up = wait_until_caught_up(quorum, metadata) => caught_up?,
        }
        let image = metadata.load();
        let reasons: Vec<_> =
            image.unsupported(config.authorizer.is_some()).iter().map(Unsupported::to_string).collect();
        if !reasons.is_empty() && !is_member(config, quorum, &image) {
            anyhow::bail!("this node cannot join the cluster: {}", reasons.join("; also, "));
        }
    }
    Ok(())
}

/// Waits until the records that are committed now are applied here. Later records are not awaited, because the log can
/// grow faster than this node reads it.
async fn wait_until_decoded(quorum: &Quorum, metadata: &MetadataView) -> anyhow::Result<()> {
    let end_offset = quorum.wait_for(QuorumStatus::follows_controller).await?.leader_high_watermark;
    let mut offset = metadata.end_offset();
    loop {
        let is_applied = metadata.wait_until_applied(end_offset);
        if tokio::time::timeout(DECODE_CHECK_INTERVAL, is_applied).await.is_ok() {
            return Ok(());
        }
        if std::mem::replace(&mut offset, metadata.end_offset()) != offset {
            continue;
        }
        let (storage, committed) = (quorum.storage(), quorum.status().high_watermark);
        let read = blocking::in_place(|| {
            if offset < storage.start_offset() {
                storage.read_snapshot().map(drop)
            } else {
                storage.read_records(offset, committed).map(drop)
            }
        });
        if let Err(error @ ControllerError::Record { .. }) = read {
            anyhow::bail!(
                "this node cannot join the cluster: {error}; the cluster's metadata.version needs a newer Millrace"
            );
        }
    }
}

/// Whether a node of Millrace with this id has joined before, in all roles that this node has. Its disk may have been
/// replaced since then.
fn is_member(config: &ServerConfig, quorum: &Quorum, image: &ClusterImage) -> bool {
    let id = config.node_id;
    let is_controller = image.has_millrace_controller(id) || quorum.voters().keys.contains(&quorum.replica());
    (image.has_millrace_broker(id) || !config.cluster.is_broker)
        && (is_controller || !config.cluster.quorum.is_voter)
}

/// Logs when the cluster begins or ceases to use something that Millrace lacks.
pub(crate) async fn report_unsupported(metadata: MetadataView, has_authorizer: bool) {
    let (mut applied, mut reported) = (metadata.subscribe(), Vec::new());
    loop {
        let current = metadata.load().unsupported(has_authorizer);
        current.iter().filter(|found| !reported.contains(*found)).for_each(|found| error!("{found}"));
        if current.is_empty() && !reported.is_empty() {
            info!("the cluster no longer uses anything that Millrace lacks");
        }
        reported = current;
        if applied.changed().await.is_err() {
            return;
        }
    }
}
