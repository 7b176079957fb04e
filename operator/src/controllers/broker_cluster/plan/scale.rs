//! Removes brokers, and changes the voters of the metadata quorum.

use std::collections::BTreeSet;

use millrace_client::BrokerNode;
use millrace_protocol::messages::add_raft_voter::Listener;

use super::action::{Action, Request};
use super::objects::{Change, Kind};
use super::observed::{Observed, Read};
use super::pass::{Pass, Planned};
use super::quorum::{VoterChange, next_change};
use super::roll::Step;
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::build::properties::node_listeners;
use crate::controllers::broker_cluster::children::Children;
use crate::controllers::broker_cluster::validate::VOTERS_MAX;
use crate::kafka::cluster::Quorum;
use crate::model::names;
use crate::model::problem::error_text;

/// Why the `missing` brokers are not controllers yet.
fn reason_to_wait(mut missing: Vec<i32>, is_ready: impl Fn(i32) -> bool) -> String {
    missing.retain(|broker| !is_ready(*broker));
    if missing.is_empty() {
        return "waiting until the new controllers have copied the metadata".to_owned();
    }
    let missing: Vec<String> = missing.iter().map(ToString::to_string).collect();
    format!("waiting until these brokers are ready to become controllers: {}", missing.join(", "))
}

/// For each set of nodes, the number in the spec, or that in its StatefulSet if it is larger.
fn with_removed(cluster: &ValidatedCluster, children: &Children) -> Vec<i32> {
    cluster.node_sets().map(|set| set.replicas.max(children.pod_count_of(set).unwrap_or(0))).collect()
}

fn is_shrinking(cluster: &ValidatedCluster, children: &Children) -> bool {
    children.nodes().any(|id| !cluster.has_node(id))
}

/// Removes the brokers that are no longer in the spec: moves their replicas to the others, stops them, and unregisters them.
/// The cluster includes them until they have no replicas.
pub(super) fn remove_brokers(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let mut actions = Vec::new();
    let running;
    (running, pass.removal) = removal(&pass.cluster, &pass.children, seen, &mut actions)?;
    if let Some(running) = running {
        pass.cluster.resize(running);
    }
    let is_deleted = |set: String| {
        actions.iter().any(|it| matches!(it, Action::Object(Change::Delete(_, name)) if *name == set))
    };
    let cluster = pass.cluster.key.name.clone();
    pass.cluster.pools.retain(|pool| !is_deleted(names::pool(&cluster, &pool.spec.name)));
    Ok(actions)
}

/// Returns the numbers of nodes that have to run, unless they are those of the spec, and the progress.
fn removal(
    cluster: &ValidatedCluster,
    children: &Children,
    seen: &Observed<'_>,
    actions: &mut Vec<Action>,
) -> Result<(Option<Vec<i32>>, Step), Read> {
    let is_shrinking = is_shrinking(cluster, children);
    // A broker of Kafka can register again until its pod is deleted.
    let has_kafka = cluster.migration.is_some()
        && seen.cluster.iter().flat_map(|it| &it.brokers).any(|broker| !cluster.has_broker(broker.id));
    let has_removed_pool = cluster.pools.iter().any(|pool| pool.is_removed);
    if !is_shrinking && !has_removed_pool && !has_kafka && seen.resource.is_settled() {
        return Ok((None, Step::Done));
    }
    let mut running = with_removed(cluster, children);
    let is_restoring = seen.cluster.as_ref().is_some_and(|it| it.is_restoring());
    if cluster.is_migrating() || !children.are_ready(cluster) || !seen.is_reachable() || is_restoring {
        let awaited = if cluster.is_migrating() {
            "the migration is complete"
        } else {
            "the remaining brokers are ready"
        };
        let step = if is_shrinking { Step::Wait(format!("waiting until {awaited}")) } else { Step::Done };
        return Ok((Some(running), step));
    }
    let registered = seen.registered_brokers()?;
    let removed: BTreeSet<i32> =
        registered.iter().map(|broker| broker.node.id).filter(|id| !cluster.has_broker(*id)).collect();
    let is_stopping = children.pods.iter().any(|pod| !cluster.has_node(pod.state.broker));
    if removed.is_empty() && !is_stopping {
        actions.extend(forget(cluster, children, &removed).into_iter().filter(|_| !is_shrinking));
        return Ok((None, Step::Done));
    }
    let brokers: Vec<BrokerNode> = registered.iter().map(|broker| broker.node.clone()).collect();
    let replicas = seen.replicas()?;
    let moves = match replicas.drain(&brokers, &removed) {
        Ok(moves) => moves,
        Err(error) => return Ok((Some(running), Step::Blocked(error.to_string()))),
    };
    if moves.left > 0 {
        // A broker that has stopped may have got a partition shortly before.
        for id in replicas.brokers.iter().filter(|id| children.has_data(cluster, **id)) {
            let first = cluster.set_of(*id).first_id();
            let sets = cluster.node_sets().zip(&mut running).filter(|(set, _)| set.first_id() == first);
            sets.for_each(|(_, count)| *count = (id - first + 1).max(*count));
        }
        let running = Some(running);
        if !moves.next.is_empty() {
            // A removed broker may be gone for good.
            let active =
                registered.iter().filter(|broker| !broker.is_fenced).map(|broker| broker.node.clone());
            let active: Vec<BrokerNode> = active.collect();
            let sizes = match seen.sizes(&active)? {
                Ok(sizes) => sizes,
                Err(error) => {
                    let reason = format!("cannot read the free space of the brokers: {}", error_text(error));
                    return Ok((running, Step::Wait(reason)));
                }
            };
            if let Err(error) = replicas.check_drain(&brokers, &removed, sizes) {
                return Ok((running, Step::Blocked(error.to_string())));
            }
        }
        actions.push(Action::Brokers(Request::Reassign { next: moves.next, may_resize: false }));
        return Ok((
            running,
            Step::Wait(format!("moving {} partitions to the remaining brokers", moves.left)),
        ));
    }
    let active = registered.iter().find(|broker| removed.contains(&broker.node.id) && !broker.is_fenced);
    if active.is_some() || is_stopping || is_shrinking {
        if let Some(stuck) = children.stuck_pods() {
            return Ok((None, Step::Blocked(stuck)));
        }
        let reason = match active.filter(|_| has_kafka && !is_stopping) {
            Some(broker) => {
                format!("broker {} is not in the spec; if it is Kafka's, delete its pool", broker.node.id)
            }
            None => "removed brokers are stopping".to_owned(),
        };
        return Ok((None, Step::Wait(reason)));
    }
    actions.extend(forget(cluster, children, &removed));
    Ok((None, Step::Done))
}

/// Deletes what remains of nodes that have stopped. `brokers` are those that are still registered.
fn forget(cluster: &ValidatedCluster, children: &Children, brokers: &BTreeSet<i32>) -> Vec<Action> {
    let controllers = cluster.node_sets().filter(|set| !set.are_brokers());
    let controllers = controllers.flat_map(|set| set.ids().end..set.first_id() + VOTERS_MAX);
    let controllers = controllers.filter(|id| !cluster.set_of(*id).are_brokers() && !cluster.has_node(*id));
    let is_deleted = |id: &i32| !cluster.set_of(*id).retains_volumes();
    let nodes = brokers.iter().copied().chain(controllers.filter(|id| children.has_data(cluster, *id)));
    let mut actions =
        Vec::from_iter(nodes.filter(is_deleted).flat_map(|id| cluster.claims(id)).map(Action::DeleteClaim));
    actions.extend(brokers.iter().map(|broker| Action::Brokers(Request::Unregister(*broker))));
    for pool in cluster.pools.iter().filter(|pool| pool.is_removed) {
        let name = names::pool(&cluster.key.name, &pool.spec.name);
        actions.push(Action::Object(Change::Delete(Kind::StatefulSet, name)));
    }
    actions
}

/// Makes the controllers of the spec the voters of the metadata quorum, one change at a time. That is done when the brokers report
/// them.
pub(super) fn change_voters(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    if pass.cluster.is_migrating() && !pass.migration.may_change_voters {
        return Ok(Vec::new());
    }
    let (wanted, children) = (pass.cluster.voters(), &pass.children);
    let is_stopping = is_shrinking(&pass.cluster, children);
    let observation = seen.cluster.as_ref().filter(|_| seen.is_reachable());
    let known = observation.map(|cluster| &cluster.quorum).filter(|quorum| !quorum.voters.is_empty());
    if pass.voter_changes == 0 && !is_stopping && known.is_none_or(|quorum| quorum.has_voters(&wanted)) {
        return Ok(Vec::new());
    }
    let quorum = match &seen.outcome.error {
        Some(error) => Err(error),
        None => seen.quorum()?.as_ref(),
    };
    let is_ready = |broker| children.is_ready(broker);
    if let Ok(quorum) = quorum
        && pass.voter_changes < 2 * VOTERS_MAX
        && let Some(change) = next_change(quorum, &wanted, is_ready)
    {
        pass.voter_changes += 1;
        pass.repeat_stage();
        let (VoterChange::Add(node, _) | VoterChange::Remove(node, _)) = change;
        let [_, (name, port)] = node_listeners(&pass.cluster);
        let (name, port) = (name.to_owned(), u16::try_from(port).unwrap_or_default());
        let listener = Listener { name, host: pass.cluster.host(node), port };
        return Ok(vec![Action::Brokers(Request::ChangeVoter(change, listener))]);
    }
    let missing = |quorum: &Quorum| Vec::from_iter(wanted.iter().copied().filter(|id| !quorum.can_vote(*id)));
    pass.voters = match quorum.map(|quorum| (quorum.has_voters(&wanted), missing(quorum))) {
        Ok((true, _)) if is_stopping => Step::Done,
        Ok((true, _)) => Step::Wait("waiting until the brokers report the new controllers".to_owned()),
        Ok((false, missing)) => Step::Wait(reason_to_wait(missing, is_ready)),
        Err(error) => Step::Wait(format!("cannot change the controllers yet: {}", error_text(error))),
    };
    if pass.voters != Step::Done && is_stopping {
        // Removed brokers run as long as they are voters.
        pass.cluster.resize(with_removed(&pass.cluster, children));
        pass.removal = pass.voters.clone();
    }
    Ok(vec![Action::Brokers(Request::PollNow)])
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
