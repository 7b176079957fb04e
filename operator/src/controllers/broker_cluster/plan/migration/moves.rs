//! Moves partitions between the two kinds of brokers, some at a time. A partition gets its new replicas beside the old ones, and
//! loses the old ones only when a comparison has found the same records on both.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::{Assignment, BrokerNode, Reassignment, TopicPartition, plan_migration};

use crate::controllers::broker_cluster::migration::StoredMove;
use crate::controllers::broker_cluster::plan::action::{Action, Request};
use crate::controllers::broker_cluster::plan::observed::{Observed, Read};
use crate::controllers::broker_cluster::plan::survey::{CopiedPartition, MixedCluster};
use crate::kafka::cluster::ReplicaSet;
use crate::model::problem::error_text;

/// Maximum number of partitions that move at the same time. More are planned when half of them have moved.
const MOVES_MAX: usize = 50;

fn is_same(replicas: &[i32], others: &[i32]) -> bool {
    replicas.len() == others.len() && replicas.iter().all(|id| others.contains(id))
}

fn are_on(replicas: &[i32], targets: &BTreeSet<i32>) -> bool {
    replicas.iter().all(|id| targets.contains(id))
}

/// The number of partitions that have a replica on another broker than the `targets`.
pub(super) fn left(mixed: &MixedCluster, targets: &BTreeSet<i32>) -> usize {
    mixed.partitions.iter().filter(|one| !are_on(&one.replicas, targets)).count()
}

/// The first replica that a move waits for.
pub(super) fn awaited(moves: &[StoredMove], mixed: &MixedCluster) -> Option<(TopicPartition, i32)> {
    let moving = BTreeSet::from_iter(moves.iter().map(StoredMove::partition));
    let mut partitions = mixed.partitions.iter().filter(|one| moving.contains(&one.partition));
    partitions
        .find_map(|one| Some((one.partition.clone(), *one.replicas.iter().find(|id| !one.isr.contains(id))?)))
}

/// The replicas with which a move begins. The controller refuses a broker that has left the cluster, and the other replicas of such
/// a partition are on the targets already.
fn first_step(one: &StoredMove, mixed: &MixedCluster) -> Assignment {
    let is_registered = |id: &i32| mixed.brokers.iter().any(|broker| broker.node.id == *id);
    let has_only_left = one.from.iter().all(|id| one.to.contains(id) || !is_registered(id));
    (one.partition(), if has_only_left { one.to.clone() } else { one.both() })
}

/// Continues the `moves`, removes those that have ended, and adds new ones. Returns why partitions cannot move.
pub(super) fn advance(
    moves: &mut Vec<StoredMove>,
    mixed: &MixedCluster,
    targets: &BTreeSet<i32>,
    seen: &Observed<'_>,
    actions: &mut Vec<Action>,
) -> Result<Vec<String>, Read> {
    let partitions = BTreeMap::from_iter(mixed.partitions.iter().map(|one| (&one.partition, one)));
    let (mut next, mut copied, mut arrived) = (Vec::new(), Vec::new(), Vec::new());
    let (mut touched, mut canceled) = (BTreeSet::new(), BTreeSet::new());
    moves.retain(|one| {
        let partition = one.partition();
        let Some(ReplicaSet { replicas, isr, .. }) = partitions.get(&partition) else { return false };
        touched.insert(partition.clone());
        let reassignment = mixed.moving.get(&partition);
        let wanted = reassignment.map_or_else(|| replicas.clone(), Reassignment::target);
        let is_undone = !are_on(&one.to, targets);
        if is_same(&wanted, &one.both()) {
            let original = one.from.iter().copied().find(|id| isr.contains(id));
            if is_undone && reassignment.is_some() {
                // With another target, Kafka would wait for the new replicas for good. Without an old replica in sync, the
                // cancellation would be an unclean election.
                canceled.extend(original.map(|_| partition));
            } else if is_undone {
                // The controller removes the new replicas only when the old ones are in sync.
                next.push((partition, one.from.clone()));
            } else if let Some(original) = original.filter(|_| one.to.iter().all(|id| isr.contains(id))) {
                let copies = one.to.iter().copied().filter(|id| !one.from.contains(id)).collect();
                copied.push((CopiedPartition { partition, original, copies }, one.to.clone()));
            }
            true
        } else if reassignment.is_some() {
            true
        } else if is_same(&wanted, &one.from) && !is_undone {
            // The operator has stopped before the request, or this broker's metadata is older than it.
            next.push(first_step(one, mixed));
            true
        } else {
            arrived.push(partition);
            false
        }
    });
    let mut findings = Vec::new();
    let verdicts = seen.comparisons(copied.iter().map(|(copy, _)| copy.clone()).collect())?;
    for (CopiedPartition { partition, .. }, to) in copied {
        match verdicts.get(&partition) {
            Some(Ok(())) => next.push((partition, to)),
            Some(Err(reason)) => findings.push(format!("{partition} keeps its old replicas: {reason}")),
            None => {}
        }
    }
    if findings.is_empty() && moves.len() <= MOVES_MAX / 2 {
        match plan(moves, mixed, targets, &touched, seen)? {
            Ok(planned) => {
                next.extend(planned.iter().map(|one| first_step(one, mixed)));
                moves.extend(planned);
            }
            Err(reason) => findings.push(reason),
        }
    }
    actions
        .extend((!next.is_empty()).then_some(Action::Brokers(Request::Reassign { next, may_resize: true })));
    actions.extend((!canceled.is_empty()).then_some(Action::Brokers(Request::CancelMovesOf(canceled))));
    actions.extend((!arrived.is_empty()).then_some(Action::Brokers(Request::ElectLeaders(arrived))));
    Ok(findings)
}

/// The next moves, of other partitions than those `touched` in this pass. They consider the replicas that the targets already have.
fn plan(
    moves: &[StoredMove],
    mixed: &MixedCluster,
    targets: &BTreeSet<i32>,
    touched: &BTreeSet<TopicPartition>,
    seen: &Observed<'_>,
) -> Result<Result<Vec<StoredMove>, String>, Read> {
    let others = mixed
        .partitions
        .iter()
        .filter(|one| !touched.contains(&one.partition) && !mixed.moving.contains_key(&one.partition));
    let others = others.map(|one| (one.partition.clone(), one.replicas.clone()));
    let (mut placed, mut waiting): (Vec<Assignment>, Vec<_>) =
        others.partition(|(_, replicas)| are_on(replicas, targets));
    waiting.truncate(MOVES_MAX - moves.len());
    if waiting.is_empty() {
        return Ok(Ok(Vec::new()));
    }
    let running = Vec::from_iter(mixed.brokers.iter().filter(|it| !it.is_fenced).map(|it| it.node.clone()));
    let is_down = |id: &&i32| running.iter().all(|broker: &BrokerNode| broker.id != **id);
    if let Some((partition, _)) = waiting.iter().find(|(_, replicas)| replicas.iter().all(|id| is_down(&id)))
    {
        return Ok(Err(format!(
            "{partition} has no replica on a running broker; start or restart its brokers"
        )));
    }
    let sizes = match seen.sizes(&running)? {
        Ok(sizes) => sizes,
        Err(error) => {
            return Ok(Err(format!("cannot read the sizes of the partitions: {}", error_text(error))));
        }
    };
    placed.extend(
        moves.iter().filter(|one| are_on(&one.to, targets)).map(|one| (one.partition(), one.to.clone())),
    );
    placed.extend(waiting);
    let planned = plan_migration(&placed, &sizes.partitions, &running, targets).and_then(|planned| {
        let next = Vec::from_iter(planned.iter().map(|one| (one.partition.clone(), one.to.clone())));
        sizes.check_space(&placed, &next).map(|()| planned)
    });
    Ok(planned
        .map(|planned| planned.into_iter().map(StoredMove::from).collect())
        .map_err(|error| error.to_string()))
}
