//! Distributes partitions over the brokers.

use millrace_client::{Admin, BrokerNode, ClientError};
use millrace_crds::{Condition, ConditionStatus};

use super::ValidatedCluster;
use super::build::properties::offsets_replicas;
use super::plan::replicas::Replicas;
use super::reconcile::BrokerClusterController;
use crate::api::error::ReconcileError;
use crate::conditions::{REBALANCING, has, is_true};
use crate::controller::Reconciler;
use crate::kafka::cluster::{OFFSETS_TOPIC, replica_sets};
use crate::kafka::monitor::ClusterMonitor;
use crate::kafka::topics::count;

pub(super) async fn all_replicas(admin: &Admin) -> Result<Replicas, ClientError> {
    let reassignments = admin.list_partition_reassignments(None).await?;
    Ok(Replicas::new(replica_sets(admin).await?, &reassignments))
}

impl Reconciler<'_, BrokerClusterController> {
    /// After brokers were added, moves partitions to them, and adds replicas to `__consumer_offsets` if there were too few
    /// brokers before. Also distributes partitions again after a cancelled removal. Returns the condition Rebalancing while
    /// partitions move. `is_ready` is true if all brokers run with the current spec.
    pub(super) async fn rebalance(
        &self,
        cluster: &ValidatedCluster,
        monitor: &ClusterMonitor,
        is_ready: bool,
    ) -> Result<Option<Condition>, ReconcileError> {
        let has_grown = self.status.replicas.is_some_and(|before| before < cluster.replicas);
        let is_rebalancing = cluster.rebalances
            && (has_grown || has(&self.status.conditions, REBALANCING, ConditionStatus::True));
        let waiting = is_rebalancing
            .then(|| is_true(REBALANCING, "BrokersStarting", "waiting until all brokers are ready"));
        let Some(observation) = monitor.cluster().filter(|_| is_ready) else { return Ok(waiting) };
        // The observation may still have removed brokers.
        let brokers = observation.brokers.iter().filter(|broker| broker.id < cluster.replicas);
        let brokers: Vec<BrokerNode> = brokers.cloned().collect();
        if count(brokers.len()) < cluster.replicas {
            return Ok(waiting);
        }
        let wanted = offsets_replicas(cluster);
        let has_too_few = observation.replication.offsets_replicas.is_some_and(|replicas| replicas < wanted);
        if !is_rebalancing && !has_too_few {
            return Ok(None);
        }
        let admin = monitor.admin();
        let replicas = all_replicas(admin).await?;
        let mut moves = replicas.replicate_offsets(&brokers, wanted);
        if !moves.next.is_empty() {
            monitor.reassign(moves.next, true).await?;
            self.event("ReplicasChanged", format!("{OFFSETS_TOPIC} gets {wanted} replicas")).await;
        } else if is_rebalancing {
            moves = replicas.rebalance(&brokers);
            monitor.reassign(moves.next, false).await?;
        }
        let message = format!("moving {} partitions to other brokers", moves.left);
        let are_moving = is_rebalancing && moves.left > 0;
        Ok(are_moving.then(|| is_true(REBALANCING, "PartitionsMoving", message)))
    }
}
