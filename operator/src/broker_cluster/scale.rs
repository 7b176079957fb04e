//! Removes brokers, and changes the voters of the metadata quorum.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Api;
use kube::api::DeleteParams;
use millrace_client::{Admin, BrokerNode, ClientError};
use millrace_protocol::messages::add_raft_voter::Listener;

use super::ValidatedCluster;
use super::names;
use super::observe::Children;
use super::plan::quorum::{VOTERS_MAX, VoterChange, next_change, voter_count};
use super::plan::roll::Step;
use super::rebalance::{REQUEST_TIMEOUT, all_replicas};
use super::reconcile::BrokerClusterController;
use crate::api::error::{ReconcileError, ignore_not_found};
use crate::controller::Reconciler;
use crate::kafka::cluster::{self, Quorum};
use crate::kafka::connect::error_text;
use crate::kafka::monitor::{ClusterMonitor, Health};

/// For a change of the voters. A new one may have to copy the last metadata.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the `missing` brokers are not controllers yet.
fn reason_to_wait(mut missing: Vec<i32>, is_ready: impl Fn(i32) -> bool) -> String {
    missing.retain(|broker| !is_ready(*broker));
    if missing.is_empty() {
        return "waiting until the new controllers have copied the metadata".to_owned();
    }
    let missing: Vec<String> = missing.iter().map(ToString::to_string).collect();
    format!("waiting until these brokers are ready to become controllers: {}", missing.join(", "))
}

impl Reconciler<'_, BrokerClusterController> {
    /// Removes the brokers that are no longer in the spec: moves their replicas to the others, stops them, and unregisters them.
    /// `cluster.replicas` includes them until they have no replicas.
    pub(super) async fn remove_brokers(
        &self,
        cluster: &mut ValidatedCluster,
        children: &Children,
        monitor: &ClusterMonitor,
    ) -> Result<Step, ReconcileError> {
        let wanted = cluster.replicas;
        let existing = children.pod_count().unwrap_or(wanted);
        if existing <= wanted && self.is_settled() {
            return Ok(Step::Done);
        }
        cluster.replicas = existing.max(wanted);
        let are_ready = (0..wanted.min(existing)).all(|broker| children.is_ready(broker));
        if !are_ready || monitor.health() != Health::Reachable {
            let waiting = || Step::Wait("waiting until the remaining brokers are ready".to_owned());
            return Ok(if existing > wanted { waiting() } else { Step::Done });
        }
        let admin = monitor.admin();
        let registered = admin.registered_brokers().await?;
        let removed: BTreeSet<i32> =
            registered.iter().map(|broker| broker.node.id).filter(|id| *id >= wanted).collect();
        let stopping = children.pods.iter().find(|pod| pod.state.broker >= wanted);
        if removed.is_empty() && stopping.is_none() {
            cluster.replicas = wanted;
            return Ok(Step::Done);
        }
        let brokers: Vec<BrokerNode> = registered.iter().map(|broker| broker.node.clone()).collect();
        let replicas = all_replicas(admin).await?;
        let moves = match replicas.drain(&brokers, &removed) {
            Ok(moves) => moves,
            Err(error) => return Ok(Step::Blocked(error.to_string())),
        };
        if moves.left > 0 {
            // A broker that has stopped may have got a partition shortly before.
            cluster.replicas = cluster.replicas.max(replicas.last_broker + 1);
            if !moves.next.is_empty() {
                // A removed broker may be gone for good.
                let active =
                    registered.iter().filter(|broker| !broker.is_fenced).map(|broker| broker.node.clone());
                let active: Vec<BrokerNode> = active.collect();
                let sizes = match admin.within(REQUEST_TIMEOUT).sizes(&active).await {
                    Ok(sizes) => sizes,
                    Err(error) => {
                        return Ok(Step::Wait(format!(
                            "cannot read the free space of the brokers: {}",
                            error_text(&error)
                        )));
                    }
                };
                if let Err(error) = replicas.check_drain(&brokers, &removed, &sizes) {
                    return Ok(Step::Blocked(error.to_string()));
                }
            }
            monitor.reassign(moves.next, false).await?;
            return Ok(Step::Wait(format!("moving {} partitions to the remaining brokers", moves.left)));
        }
        cluster.replicas = wanted;
        let is_active = registered.iter().any(|broker| broker.node.id >= wanted && !broker.is_fenced);
        if is_active || stopping.is_some() || existing > wanted {
            return Ok(Step::Wait("removed brokers are stopping".to_owned()));
        }
        for broker in removed {
            self.unregister_broker(cluster, admin, broker).await?;
        }
        Ok(Step::Done)
    }

    /// Deletes the volume of a removed broker unless volumes are retained, and unregisters the broker.
    async fn unregister_broker(
        &self,
        cluster: &ValidatedCluster,
        admin: &Admin,
        broker: i32,
    ) -> Result<(), ReconcileError> {
        if cluster.storage.as_ref().and_then(|storage| storage.retain_on_delete) == Some(false) {
            let client = self.context.client.clone();
            let claims: Api<PersistentVolumeClaim> = Api::namespaced(client, &self.key.namespace);
            let claim = names::volume_claim(&self.key.name, broker);
            ignore_not_found(claims.delete(&claim, &DeleteParams::default()).await)?;
        }
        Ok(admin.unregister_broker(broker).await?)
    }

    /// Makes the first brokers the voters of the metadata quorum. Returns [`Step::Done`] when the brokers report them.
    pub(super) async fn change_voters(
        &self,
        cluster: &ValidatedCluster,
        children: &Children,
        monitor: &ClusterMonitor,
    ) -> Step {
        let count = voter_count(cluster.replicas);
        let is_stopping = children.pod_count() > Some(cluster.replicas);
        let observation = monitor.cluster().filter(|_| monitor.health() == Health::Reachable);
        let known = observation.as_ref().map(|seen| &seen.quorum).filter(|quorum| !quorum.voters.is_empty());
        if !is_stopping && known.is_none_or(|quorum| quorum.is_complete(count)) {
            return Step::Done;
        }
        let result = self.try_to_change_voters(cluster, children, monitor, count).await;
        monitor.poll_now();
        Step::Wait(match result.map(|quorum| (quorum.is_complete(count), quorum.missing(count))) {
            Ok((true, _)) if is_stopping => return Step::Done,
            Ok((true, _)) => "waiting until the brokers report the new controllers".to_owned(),
            Ok((false, missing)) => {
                let is_ready = |broker| children.is_ready(broker);
                reason_to_wait(missing, is_ready)
            }
            Err(error) => format!("cannot change the controllers yet: {}", error_text(&error)),
        })
    }

    /// Returns the quorum after the changes that are possible now.
    async fn try_to_change_voters(
        &self,
        cluster: &ValidatedCluster,
        children: &Children,
        monitor: &ClusterMonitor,
        count: i32,
    ) -> Result<Quorum, ClientError> {
        let admin = monitor.admin().within(VOTERS_TIMEOUT);
        let mut quorum = cluster::quorum(&admin).await?;
        for _ in 0..2 * VOTERS_MAX {
            let Some(change) = next_change(&quorum, count, |broker| children.is_ready(broker)) else { break };
            match change {
                VoterChange::Add(broker, directory) => {
                    let listener = Listener {
                        name: names::BROKERS_LISTENER.to_owned(),
                        host: names::broker_host(&cluster.key, broker),
                        port: u16::try_from(names::BROKERS_PORT).unwrap_or_default(),
                    };
                    admin.add_voter(broker, directory, vec![listener]).await?;
                }
                VoterChange::Remove(broker, directory) => admin.remove_voter(broker, directory).await?,
            }
            self.event("ControllersChanged", change.to_string()).await;
            quorum = cluster::quorum(&admin).await?;
        }
        Ok(quorum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_brokers_that_are_not_ready_delay_the_controllers() {
        let starting = reason_to_wait(vec![3, 4], |broker| broker == 3);
        assert_eq!(starting, "waiting until these brokers are ready to become controllers: 4");
        let ready = reason_to_wait(vec![3, 4], |_| true);
        assert_eq!(ready, "waiting until the new controllers have copied the metadata");
    }
}
