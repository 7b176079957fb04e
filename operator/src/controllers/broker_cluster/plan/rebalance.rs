//! Distributes partitions over the brokers: after brokers were added, and on request. A rebalance is planned once and then
//! executed, so that it ends although sizes keep changing.

use std::collections::BTreeSet;

use kube::ResourceExt;
use millrace_client::{BrokerNode, ClientError, Move, TopicPartition};
use millrace_crds::{Condition, ConditionStatus, REBALANCE_ANNOTATION, REBALANCE_STOP};
use millrace_metadata::image::SCHEDULED_JOBS_TOPIC;

use super::action::{Action, Request};
use super::observed::{Observed, Read};
use super::pass::{Pass, Planned, Rebalance};
use super::rebalance_state::State;
use super::roll::Step;
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::build::properties::{
    offsets_replicas, share_state_min_insync_replicas, share_state_replicas,
    transactions_min_insync_replicas, transactions_replicas,
};
use crate::kafka::cluster::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use crate::kafka::topics::count;
use crate::model::conditions::{REBALANCING, is_true};

/// The reason of the condition Rebalancing while a plan is executed. With any other, the brokers may have changed.
const PARTITIONS_MOVING: &str = "PartitionsMoving";

/// Reads the state of the rebalance, and cancels moves to disks that reject writes. Such a copy cannot end, and it takes the space
/// that the broker's other replicas need.
pub(super) fn cancel_stuck_moves(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let has_grown = seen.resource.status.replicas.is_some_and(|before| before < pass.cluster.broker_count());
    let before = seen.resource.condition(REBALANCING).filter(|it| it.status == ConditionStatus::True);
    let has_request = seen.resource.object.annotations().contains_key(REBALANCE_ANNOTATION);
    let is_due = has_grown || before.is_some();
    let stored = if is_due || has_request { seen.rebalance_state()?.clone() } else { State::default() };
    let mut state = stored.clone();
    if has_grown || before.is_none_or(|condition| condition.reason != PARTITIONS_MOVING) {
        state.plan.clear();
    }
    pass.rebalance = Rebalance { stored, state, is_due, ..Rebalance::default() };
    let brokers: BTreeSet<i32> = seen.faults.disks.keys().copied().collect();
    Ok(Vec::from_iter((!brokers.is_empty()).then_some(Action::Brokers(Request::CancelMovesTo(brokers)))))
}

/// Starts or stops a rebalance when the annotation has a new value.
pub(super) fn follow_request(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let (cluster, Rebalance { stored, state, is_stopped, .. }) = (&pass.cluster, &mut pass.rebalance);
    let request = seen.resource.object.annotations().get(REBALANCE_ANNOTATION);
    let (stuck, mut actions) = (seen.outcome.canceled_moves, Vec::new());
    if stuck > 0 {
        let note = format!("canceled the moves of {stuck} partitions to disks that reject writes");
        actions.push(Action::warning("MovesCanceled", note));
        // The next plan considers the free space.
        state.plan.clear();
    }
    if request.is_none() {
        // The same value can then be set again.
        state.request = None;
    }
    if stuck > 0 || state.request != stored.request {
        actions.extend(store_if_changed(state, stored, cluster));
    }
    if let Some(request) = request.filter(|request| state.request.as_ref() != Some(*request)) {
        let is_requested = !request.starts_with(REBALANCE_STOP);
        let planned: BTreeSet<TopicPartition> = state.plan.iter().map(|one| one.partition.clone()).collect();
        *state = State { request: Some(request.clone()), is_requested, ..State::default() };
        if !is_requested {
            *is_stopped = true;
            actions.extend([store(state, cluster), Action::Brokers(Request::CancelMovesOf(planned))]);
            return Ok(actions);
        }
    }
    // Also before the brokers are ready, because a value that is too high blocks their restarts.
    actions.extend(keep_min_insync_replicas(cluster, seen));
    Ok(actions)
}

/// After brokers were added and on request, balances the brokers. Adds replicas to the internal topics if there were too few
/// brokers before. Also distributes partitions again after a cancelled removal.
pub(super) fn move_partitions(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    if pass.rebalance.is_stopped {
        let canceled = seen.outcome.canceled_moves;
        let note = format!("no more partitions start to move; canceled the moves of {canceled} partitions");
        return Ok(vec![Action::Event("RebalanceStopped", note)]);
    }
    let mut actions = Vec::new();
    pass.rebalance.condition = next_moves(pass, seen, &mut actions)?;
    Ok(actions)
}

/// Returns the condition Rebalancing while partitions move.
fn next_moves(
    pass: &Pass,
    seen: &Observed<'_>,
    actions: &mut Vec<Action>,
) -> Result<Option<Condition>, Read> {
    let (cluster, stored, mut state) = (&pass.cluster, &pass.rebalance.stored, pass.rebalance.state.clone());
    let (is_due, is_ready) = (pass.rebalance.is_due, pass.is_ready() && pass.removal == Step::Done);
    let is_rebalancing = state.is_requested || (cluster.rebalances && is_due);
    let waiting = is_rebalancing
        .then(|| is_true(REBALANCING, "BrokersStarting", "waiting until all brokers are ready"));
    let Some(observation) = seen.cluster.as_ref().filter(|_| is_ready) else { return Ok(waiting) };
    // The observation may still have removed brokers.
    let brokers = observation.brokers.iter().filter(|broker| cluster.has_broker(broker.id));
    let brokers: Vec<BrokerNode> = brokers.cloned().collect();
    if count(brokers.len()) < cluster.broker_count() {
        return Ok(waiting);
    }
    let replication = &observation.replication;
    let internal = [
        (OFFSETS_TOPIC, replication.offsets_replicas, offsets_replicas(cluster)),
        (TRANSACTIONS_TOPIC, replication.transactions_replicas, transactions_replicas(cluster)),
        (SHARE_STATE_TOPIC, replication.share_state_replicas, share_state_replicas(cluster)),
        (SCHEDULED_JOBS_TOPIC, replication.share_state_replicas, share_state_replicas(cluster)),
    ];
    let has_too_few = internal.iter().any(|(_, current, wanted)| current.is_some_and(|it| it < *wanted));
    if !is_rebalancing && !has_too_few {
        return Ok(None);
    }
    let replicas = seen.replicas()?;
    for (topic, _, wanted) in internal {
        let moves = replicas.replicate(topic, &brokers, wanted);
        if !moves.next.is_empty() {
            actions.push(Action::Brokers(Request::Reassign { next: moves.next, may_resize: true }));
            actions.push(Action::Event("ReplicasChanged", format!("{topic} gets {wanted} replicas")));
            state.plan.clear();
            actions.extend(store_if_changed(&state, stored, cluster));
            return Ok(is_rebalancing.then(|| moving(moves.left)));
        }
    }
    if !is_rebalancing {
        return Ok(None);
    }
    if state.plan.is_empty() {
        let Some(plan) = seen.balancing_moves(replicas, &brokers)? else { return Ok(waiting) };
        match plan.clone() {
            Ok(plan) => state.set_plan(plan),
            Err(ClientError::Usage(reason)) => {
                actions.extend(store_if_changed(&state.finished(), stored, cluster));
                actions.push(Action::warning("RebalanceRefused", reason));
                return Ok(None);
            }
            Err(error) => {
                actions.push(Action::fail(error));
                return Ok(None);
            }
        }
        if !state.plan.is_empty() {
            let mib = state.plan.iter().map(Move::copied_bytes).sum::<i64>() >> 20;
            let note = format!("{} partitions change, which copies {mib} MiB", state.plan.len());
            actions.push(Action::Event("RebalancePlanned", note));
        }
    }
    let moves = replicas.follow(&state.plan);
    if moves.left > 0 {
        actions.extend(store_if_changed(&state, stored, cluster));
        actions.push(Action::Brokers(Request::Reassign { next: moves.next, may_resize: false }));
        return Ok(Some(moving(moves.left)));
    }
    if !state.plan.is_empty() {
        let partitions = state.plan.iter().map(|one| one.partition.clone()).collect();
        actions.push(Action::Brokers(Request::ElectLeaders(partitions)));
    }
    if state.is_partial {
        actions.push(store(&State { plan: Vec::new(), is_partial: false, ..state }, cluster));
        return Ok(Some(is_true(REBALANCING, PARTITIONS_MOVING, "planning the next moves")));
    }
    actions.extend(store_if_changed(&state.finished(), stored, cluster));
    let note = match state.plan.len() {
        0 => "the brokers are balanced already".to_owned(),
        changed => format!("the plan for {changed} partitions is complete"),
    };
    actions.push(Action::Event("Rebalanced", note));
    Ok(None)
}

/// Of the internal topics that may exist. The request skips a missing topic.
fn keep_min_insync_replicas(cluster: &ValidatedCluster, seen: &Observed<'_>) -> Vec<Action> {
    let Some(observation) = seen.cluster.as_ref().filter(|it| seen.is_reachable() && !it.is_restoring())
    else {
        return Vec::new();
    };
    let replication = &observation.replication;
    let topics = [
        (TRANSACTIONS_TOPIC, replication.transactions_replicas, transactions_min_insync_replicas(cluster)),
        (SHARE_STATE_TOPIC, replication.share_state_replicas, share_state_min_insync_replicas(cluster)),
        (SCHEDULED_JOBS_TOPIC, replication.share_state_replicas, share_state_min_insync_replicas(cluster)),
    ];
    let existing = topics.into_iter().filter(|(_, replicas, _)| replicas.is_some());
    existing
        .map(|(topic, _, wanted)| Action::Brokers(Request::SetMinInsyncReplicas { topic, wanted }))
        .collect()
}

fn store(state: &State, cluster: &ValidatedCluster) -> Action {
    Action::StoreState(state.to_config_map(cluster))
}

fn store_if_changed(state: &State, stored: &State, cluster: &ValidatedCluster) -> Option<Action> {
    (state != stored).then(|| store(state, cluster))
}

fn moving(partitions: usize) -> Condition {
    is_true(REBALANCING, PARTITIONS_MOVING, format!("moving {partitions} partitions to other brokers"))
}
