//! Keeps new nodes out of a cluster that uses something that Millrace lacks, such as ACLs. Members only report it, because
//! their partitions and votes are needed.

use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::image::{ClusterImage, Unsupported};
use tracing::{error, info};

use crate::blocking;
use crate::controller::quorum::QuorumStatus;
use crate::controller::{Controller, ControllerError};

/// How long a starting node waits for the metadata before it checks that it can decode it.
const DECODE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Controller {
    /// Waits for the cluster's metadata, and checks that this node may join. The metadata shows whether it is a member: a node
    /// that was refused has files, too.
    ///
    /// # Errors
    /// This node is no member, and the cluster uses something that Millrace lacks. Or the metadata log has failed.
    pub(crate) async fn check_cluster(self: &Arc<Self>) -> anyhow::Result<()> {
        if !self.config.load().cluster.quorum.is_only_voter() {
            tokio::select! {
                biased;
                decoded = self.wait_until_decoded() => decoded?,
                // This reports if no controller is active.
                caught_up = self.wait_until_caught_up() => caught_up?,
            }
            let image = self.image();
            let reasons: Vec<_> = image.unsupported().iter().map(Unsupported::to_string).collect();
            if !reasons.is_empty() && !self.is_member(&image) {
                anyhow::bail!("this node cannot join the cluster: {}", reasons.join("; also, "));
            }
        }
        self.spawn(Arc::clone(self).report_unsupported());
        Ok(())
    }

    /// Waits until the records that are committed now are applied here. Later records are not awaited, because the log can
    /// grow faster than this node reads it.
    async fn wait_until_decoded(&self) -> anyhow::Result<()> {
        let end_offset = self.quorum.wait_for(QuorumStatus::follows_controller).await?.leader_high_watermark;
        let mut applied = self.end_offset.subscribe();
        let mut offset = self.applied_offset();
        loop {
            let is_applied = applied.wait_for(|applied| *applied >= end_offset);
            if tokio::time::timeout(DECODE_CHECK_INTERVAL, is_applied).await.is_ok() {
                return Ok(());
            }
            if std::mem::replace(&mut offset, self.applied_offset()) != offset {
                continue;
            }
            let (storage, committed) = (self.quorum.storage(), self.quorum.status().high_watermark);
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
    fn is_member(&self, image: &ClusterImage) -> bool {
        let (config, id) = (self.config.load(), self.node_id());
        let is_controller =
            image.has_millrace_controller(id) || self.quorum.voters().keys.contains(&self.quorum.replica());
        (image.has_millrace_broker(id) || !config.cluster.is_broker)
            && (is_controller || !config.cluster.quorum.is_voter)
    }

    /// Logs when the cluster begins or ceases to use something that Millrace lacks.
    async fn report_unsupported(self: Arc<Self>) {
        let (mut applied, mut reported) = (self.end_offset.subscribe(), Vec::new());
        loop {
            let current = self.image().unsupported();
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
}
