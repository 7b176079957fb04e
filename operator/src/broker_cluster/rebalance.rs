//! Distributes partitions over the brokers: after brokers were added, and on request. A rebalance is planned once and then
//! executed, so that it ends although sizes keep changing.

mod state;

use std::collections::BTreeSet;
use std::time::Duration;

use kube::ResourceExt;
use millrace_client::{Admin, BrokerNode, ClientError, ElectionType, Move, Reassignment, TopicPartition};
use millrace_crds::{Condition, ConditionStatus, REBALANCE_ANNOTATION, REBALANCE_STOP};

use super::ValidatedCluster;
use super::build::properties::{
    offsets_replicas, share_state_min_insync_replicas, share_state_replicas,
    transactions_min_insync_replicas, transactions_replicas,
};
use super::config::set_min_insync_replicas;
use super::plan::replicas::Replicas;
use super::reconcile::BrokerClusterController;
use crate::api::error::ReconcileError;
use crate::conditions::{REBALANCING, find, is_true};
use crate::controller::Reconciler;
use crate::kafka::cluster::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, replica_sets};
use crate::kafka::monitor::{ClusterMonitor, Health};
use crate::kafka::topics::count;
use state::State;

/// The reason of the condition Rebalancing while a plan is executed. With any other, the brokers may have changed.
const PARTITIONS_MOVING: &str = "PartitionsMoving";
/// For the sizes of all partitions, and for elections.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn all_replicas(admin: &Admin) -> Result<Replicas, ClientError> {
    let reassignments = admin.list_partition_reassignments(None).await?;
    Ok(Replicas::new(replica_sets(admin).await?, &reassignments))
}

impl Reconciler<'_, BrokerClusterController> {
    /// After brokers were added and on request, balances the brokers. Adds replicas to the internal topics if there were too few
    /// brokers before. Also distributes partitions again after a cancelled removal. Returns the condition Rebalancing while
    /// partitions move. `is_ready` is true if all brokers run with the current spec.
    pub(super) async fn rebalance(
        &self,
        cluster: &ValidatedCluster,
        monitor: &ClusterMonitor,
        is_ready: bool,
    ) -> Result<Option<Condition>, ReconcileError> {
        let has_grown = self.status.replicas.is_some_and(|before| before < cluster.replicas);
        let before =
            find(&self.status.conditions, REBALANCING).filter(|it| it.status == ConditionStatus::True);
        let request = self.object.annotations().get(REBALANCE_ANNOTATION);
        let is_due = has_grown || before.is_some();
        let client = &self.context.client;
        let stored =
            if is_due || request.is_some() { State::read(client, cluster).await? } else { State::default() };
        let mut state = stored.clone();
        if has_grown || before.is_none_or(|condition| condition.reason != PARTITIONS_MOVING) {
            state.plan.clear();
        }
        // Such a copy cannot end, and it takes the space that the broker's other replicas need.
        let disks = monitor.faults().disks;
        let is_stuck = |_: &TopicPartition, one: &Reassignment| {
            !one.removing.is_empty() && one.adding.iter().any(|broker| disks.contains_key(broker))
        };
        let stuck = if disks.is_empty() { 0 } else { cancel(monitor, is_stuck).await };
        if stuck > 0 {
            let note = format!("canceled the moves of {stuck} partitions to disks that reject writes");
            self.warn("MovesCanceled", note).await;
            // The next plan considers the free space.
            state.plan.clear();
        }
        if request.is_none() {
            // The same value can then be set again.
            state.request = None;
        }
        if stuck > 0 || state.request != stored.request {
            state.write_if_changed(&stored, client, cluster).await?;
        }
        if let Some(request) = request.filter(|request| state.request.as_ref() != Some(*request)) {
            let is_requested = !request.starts_with(REBALANCE_STOP);
            let planned: BTreeSet<TopicPartition> =
                state.plan.iter().map(|one| one.partition.clone()).collect();
            state = State { request: Some(request.clone()), is_requested, ..State::default() };
            if !is_requested {
                state.write(client, cluster).await?;
                let canceled = cancel(monitor, |partition, _| planned.contains(partition)).await;
                let note =
                    format!("no more partitions start to move; canceled the moves of {canceled} partitions");
                self.event("RebalanceStopped", note).await;
                return Ok(None);
            }
        }
        let is_rebalancing = state.is_requested || (cluster.rebalances && is_due);
        let waiting = is_rebalancing
            .then(|| is_true(REBALANCING, "BrokersStarting", "waiting until all brokers are ready"));
        // Also before the brokers are ready, because a value that is too high blocks their restarts.
        self.keep_min_insync_replicas(cluster, monitor).await;
        let Some(observation) = monitor.cluster().filter(|_| is_ready) else { return Ok(waiting) };
        // The observation may still have removed brokers.
        let brokers = observation.brokers.iter().filter(|broker| broker.id < cluster.replicas);
        let brokers: Vec<BrokerNode> = brokers.cloned().collect();
        if count(brokers.len()) < cluster.replicas {
            return Ok(waiting);
        }
        let replication = &observation.replication;
        let internal = [
            (OFFSETS_TOPIC, replication.offsets_replicas, offsets_replicas(cluster)),
            (TRANSACTIONS_TOPIC, replication.transactions_replicas, transactions_replicas(cluster)),
            (SHARE_STATE_TOPIC, replication.share_state_replicas, share_state_replicas(cluster)),
        ];
        let has_too_few = internal.iter().any(|(_, current, wanted)| current.is_some_and(|it| it < *wanted));
        if !is_rebalancing && !has_too_few {
            return Ok(None);
        }
        let replicas = all_replicas(monitor.admin()).await?;
        for (topic, _, wanted) in internal {
            let moves = replicas.replicate(topic, &brokers, wanted);
            if !moves.next.is_empty() {
                monitor.reassign(moves.next, true).await?;
                self.event("ReplicasChanged", format!("{topic} gets {wanted} replicas")).await;
                state.plan.clear();
                state.write_if_changed(&stored, client, cluster).await?;
                return Ok(is_rebalancing.then(|| moving(moves.left)));
            }
        }
        if !is_rebalancing {
            return Ok(None);
        }
        let admin = monitor.admin().within(REQUEST_TIMEOUT);
        if state.plan.is_empty() {
            let sizes = match admin.sizes(&brokers).await {
                Err(error) if error.is_retriable() => return Ok(waiting),
                sizes => sizes?,
            };
            let planned = replicas.clone();
            // A plan for many partitions takes long.
            let plan = tokio::task::spawn_blocking(move || planned.plan(&brokers, &sizes)).await;
            match plan.unwrap_or(Err(ClientError::Closed)) {
                Ok(plan) => state.set_plan(plan),
                Err(ClientError::Usage(reason)) => {
                    state.finished().write_if_changed(&stored, client, cluster).await?;
                    self.warn("RebalanceRefused", reason).await;
                    return Ok(None);
                }
                Err(error) => return Err(error.into()),
            }
            if !state.plan.is_empty() {
                let mib = state.plan.iter().map(Move::copied_bytes).sum::<i64>() >> 20;
                let note = format!("{} partitions change, which copies {mib} MiB", state.plan.len());
                self.event("RebalancePlanned", note).await;
            }
        }
        let moves = replicas.follow(&state.plan);
        if moves.left > 0 {
            state.write_if_changed(&stored, client, cluster).await?;
            monitor.reassign(moves.next, false).await?;
            return Ok(Some(moving(moves.left)));
        }
        elect_leaders(&admin, &state.plan).await;
        if state.is_partial {
            State { plan: Vec::new(), is_partial: false, ..state }.write(client, cluster).await?;
            return Ok(Some(is_true(REBALANCING, PARTITIONS_MOVING, "planning the next moves")));
        }
        state.finished().write_if_changed(&stored, client, cluster).await?;
        let note = match state.plan.len() {
            0 => "the brokers are balanced already".to_owned(),
            changed => format!("the plan for {changed} partitions is complete"),
        };
        self.event("Rebalanced", note).await;
        Ok(None)
    }

    /// Of the internal topics. After an error, the status is written nevertheless.
    async fn keep_min_insync_replicas(&self, cluster: &ValidatedCluster, monitor: &ClusterMonitor) {
        let Some(observation) = monitor.cluster().filter(|_| monitor.health() == Health::Reachable) else {
            return;
        };
        let (admin, replication) = (monitor.admin().within(REQUEST_TIMEOUT), &observation.replication);
        for (topic, replicas, wanted) in [
            (
                TRANSACTIONS_TOPIC,
                replication.transactions_replicas,
                transactions_min_insync_replicas(cluster),
            ),
            (SHARE_STATE_TOPIC, replication.share_state_replicas, share_state_min_insync_replicas(cluster)),
        ] {
            if replicas.is_none() {
                continue;
            }
            match set_min_insync_replicas(&admin, topic, wanted).await {
                Ok(Some(change)) => self.event("ConfigChanged", format!("topic {topic}: {change}")).await,
                Ok(None) => {}
                Err(error) => tracing::warn!(cluster = %self.key, %error, "cannot configure {topic}"),
            }
        }
    }
}

/// Cancels some of the reassignments in progress, and returns how many. After an error, the status is written nevertheless.
async fn cancel(
    monitor: &ClusterMonitor,
    is_canceled: impl Fn(&TopicPartition, &Reassignment) -> bool,
) -> usize {
    let admin = monitor.admin().within(REQUEST_TIMEOUT);
    let results = match admin.list_partition_reassignments(None).await {
        Ok(mut moving) => {
            moving.retain(|partition, one| is_canceled(partition, one));
            let changes = moving.into_keys().map(|partition| (partition, None)).collect();
            admin.alter_partition_reassignments(changes, true).await
        }
        Err(error) => Err(error),
    };
    match results {
        // The others have ended, or their earlier replicas are not in sync.
        Ok(results) => results.iter().filter(|(_, result)| result.is_ok()).count(),
        Err(error) => {
            tracing::warn!(%error, "cannot cancel reassignments");
            0
        }
    }
}

fn moving(partitions: usize) -> Condition {
    is_true(REBALANCING, PARTITIONS_MOVING, format!("moving {partitions} partitions to other brokers"))
}

/// Lets the new preferred leaders lead at once. If that fails, the controller elects them within minutes.
async fn elect_leaders(admin: &Admin, plan: &[Move]) {
    let partitions: Vec<_> = plan.iter().map(|one| one.partition.clone()).collect();
    if !partitions.is_empty()
        && let Err(error) = admin.elect_leaders(ElectionType::Preferred, Some(&partitions)).await
    {
        tracing::warn!(%error, "cannot elect the preferred leaders after a rebalance");
    }
}
