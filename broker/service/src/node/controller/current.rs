//! Metadata that is known to be current: the read index of Raft, with requests that Apache Kafka answers too.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use millrace_client::net::ConnectionKind;
use millrace_metadata::image::{CLUSTER_METADATA_TOPIC, CLUSTER_METADATA_TOPIC_ID, ClusterImage};
use millrace_partitions::Failure;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, ReplicaState};
use tokio::time::timeout;

use super::{ActiveController, ControllerChannel, Fetching, Origin};

const WAIT_MAX: Duration = Duration::from_secs(3);
/// Longer than [`WAIT_MAX`], because it closes a connection that the requests of clients share.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

impl ControllerChannel {
    /// An image with all changes that were committed when this was called. A replaced controller cannot answer for it.
    pub(crate) async fn current_image(&self) -> Result<Arc<ClusterImage>, Failure> {
        let current = async {
            let (epoch, high_watermark) = self.committed().await?;
            self.confirm_epoch(epoch).await?;
            self.local.metadata.wait_until_applied(high_watermark).await;
            Some(self.local.metadata.load())
        };
        let current = timeout(WAIT_MAX, current).await.ok().flatten();
        current.ok_or_else(|| Failure::new(ErrorCode::LEADER_NOT_AVAILABLE, "no controller answers"))
    }

    /// The epoch and the high watermark of the node that believes to be the active controller.
    async fn committed(&self) -> Option<(i32, i64)> {
        let status = self.local.quorum.status();
        if status.leader == Some(self.local.quorum.node_id()) {
            return status.has_caught_up.then_some((status.epoch, status.high_watermark));
        }
        let mut response =
            self.send(Origin::Broker, ConnectionKind::Shared, &Fetching::request()).await.ok()?;
        let quorum = response.topics.pop()?.partitions.pop()?;
        (quorum.error_code.is_ok() && quorum.high_watermark >= 0)
            .then_some((quorum.leader_epoch, quorum.high_watermark))
    }

    /// No later controller is elected while a majority of the voters is in this epoch.
    async fn confirm_epoch(&self, epoch: i32) -> Option<()> {
        let voters = self.local.quorum.voters();
        let mut epochs: FuturesUnordered<_> =
            voters.keys.iter().map(|voter| self.epoch_of(voter.id)).collect();
        let mut confirmations = 0;
        while 2 * confirmations <= voters.keys.len() {
            confirmations += usize::from(epochs.next().await? == Some(epoch));
        }
        Some(())
    }

    /// A voter refuses a Fetch in epoch 0 at once, and names its own epoch.
    async fn epoch_of(&self, voter: i32) -> Option<i32> {
        let ActiveController { quorum, peers, .. } = &*self.local;
        let topic = FetchTopic {
            topic: CLUSTER_METADATA_TOPIC.to_owned(),
            topic_id: CLUSTER_METADATA_TOPIC_ID,
            partitions: vec![FetchPartition {
                current_leader_epoch: 0,
                last_fetched_epoch: 0,
                ..Default::default()
            }],
        };
        let replica_state = ReplicaState { replica_id: quorum.node_id(), replica_epoch: -1 };
        let request = FetchRequest { replica_state, topics: vec![topic], ..Default::default() };
        let mut response = if voter == quorum.node_id() {
            quorum.fetch(&request).await
        } else {
            let address = quorum.address(voter)?;
            peers.call_controller(&address, ConnectionKind::Shared, request, CALL_TIMEOUT).await.ok()?
        };
        Some(response.responses.pop()?.partitions.pop()?.current_leader.leader_epoch)
    }
}
