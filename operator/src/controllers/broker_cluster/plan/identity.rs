//! Keeps the nodes in one cluster. Each volume claim notes the cluster of its data, and while any claim does, all nodes get that id.
//! The nodes enforce it themselves, because Kubernetes also replaces pods and claims while the operator is down.

use std::collections::BTreeSet;

use millrace_crds::BrokerClusterStatus;

use super::action::Action;
use super::observed::Observed;
use super::pass::{Pass, Planned};
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::claims::Claim;
use crate::controllers::broker_cluster::pools::NodeSet;
use crate::controllers::broker_cluster::validate::VOTERS_MAX;
use crate::model::conditions::{READY, is_false, set_conditions};
use crate::model::names::label_query;
use crate::model::problem::Problem;

/// The config with which a node neither creates a cluster nor starts in another one.
pub(super) const EXISTING_CLUSTER_ID: &str = "existing.cluster.id";
/// The note of an Event has at most 1 KiB.
const CLAIMS_NAMED_MAX: usize = 6;

/// Refuses a new BrokerCluster that would start without records that its claims have.
pub(super) fn check_claims(pass: &mut Pass, _: &Observed<'_>) -> Planned {
    let (cluster, is_new) = (&pass.cluster, pass.children.stateful_set.is_none());
    if cluster.storage.is_none() {
        // No node mounts them, so the later stages must not see them.
        let mut kept = std::mem::take(&mut pass.claims);
        kept.retain(|claim| is_new && !claim.is_deleted);
        return Ok(refuse(kept.iter().collect()));
    }
    // The StatefulSet may still be that of a deleted BrokerCluster.
    if cluster.is_created && !is_new {
        return Ok(Vec::new());
    }
    let kept = || pass.claims.iter().filter(|claim| !claim.is_deleted);
    // A claim without an id may have been drained by an earlier release, so it counts only if an empty one takes its place.
    let is_kept = |name: String| kept().any(|claim| claim.name == name);
    let has_empty_claim = is_new && !cluster.nodes().flat_map(|id| cluster.claims(id)).all(is_kept);
    let mut left_out = Vec::from_iter(kept().filter(|claim| {
        !claim.is_drained && !fits(cluster, claim) && (claim.cluster_id.is_some() || has_empty_claim)
    }));
    if is_new
        && kept().all(|claim| {
            claim.cluster_id.is_none() && !(is_of_controller(cluster, claim) && is_used(pass, claim))
        })
    {
        // Without an id, the empty controllers would create a cluster.
        left_out = kept().collect();
    }
    Ok(refuse(left_out))
}

fn refuse(left_out: Vec<&Claim>) -> Vec<Action> {
    if left_out.is_empty() {
        return Vec::new();
    }
    let message = format!(
        "nothing starts, because the cluster would lack the records of the volume claims {}. Delete the BrokerCluster, which keeps \
         these claims, and apply it with storage and its earlier pools (name, firstId, disks); you can replace pools when it is ready. \
         To give the records up instead, delete the claims",
        names(left_out)
    );
    vec![Action::fail(Problem::new("UnusedVolumes", message))]
}

/// Notes on the claims of ready nodes which cluster they are in.
pub(super) fn annotate_members(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let Some(observed) = seen.cluster.as_ref().filter(|_| seen.is_reachable()) else { return Ok(Vec::new()) };
    let serving = || pass.children.pods.iter().filter(|pod| pod.state.is_serving());
    let is_due =
        |claim: &Claim| claim.needs_annotations(&observed.id) && serving().any(|pod| pod.name == claim.pod);
    if !pass.claims.iter().any(is_due) {
        return Ok(Vec::new());
    }
    let is_broker = |node: i32| pass.cluster.set_of(node).are_brokers();
    let ids = seen.cluster_ids(serving().filter(|pod| is_broker(pod.state.broker)).cloned().collect())?;
    // The operator cannot connect to nodes that are only controllers, but the brokers list them.
    let is_confirmed = ids.values().any(|id| *id == observed.id);
    let is_listed =
        |node: i32| is_confirmed && !is_broker(node) && observed.quorum.directories.contains_key(&node);
    let mut actions = Vec::new();
    for claim in pass.claims.iter_mut().filter(|claim| is_due(claim)) {
        let Some(id) = ids.get(&claim.node).or(is_listed(claim.node).then_some(&observed.id)) else {
            continue;
        };
        if claim.needs_annotations(id) {
            (claim.cluster_id, claim.is_drained) = (Some(id.clone()), false);
            actions.push(Action::AnnotateClaim(claim.clone()));
        }
    }
    Ok(actions)
}

/// Chooses the id for the nodes.
pub(super) fn pin(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let ids_of = |is_wanted: &dyn Fn(&Claim) -> bool| {
        BTreeSet::from_iter(
            pass.claims.iter().filter(|claim| is_wanted(claim)).filter_map(|claim| claim.cluster_id.clone()),
        )
    };
    let mut in_use = ids_of(&|claim| !claim.is_drained && is_used(pass, claim));
    if in_use.len() > 1 {
        let clusters = in_use.iter().map(|id| {
            format!(
                "{id} has {}",
                names(pass.claims.iter().filter(|claim| claim.cluster_id.as_ref() == Some(id)))
            )
        });
        let message = format!(
            "the volume claims belong to different clusters, and clients may reach either: {}. Save the records that you need, \
             and delete the claims and pods of all clusters but one",
            Vec::from_iter(clusters).join("; ")
        );
        return Ok(vec![Action::fail(Problem::new("SeveralClusters", message))]);
    }
    let id = in_use.pop_first().or_else(|| ids_of(&|_| true).pop_first());
    if !(seen.is_reachable() && seen.has_controller()) {
        pass.identity.problem = id.as_ref().and_then(|id| controllers_lost(pass, id));
    }
    pass.identity.cluster_id = id;
    Ok(Vec::new())
}

fn controllers_lost(pass: &Pass, id: &str) -> Option<Problem> {
    let with_data = || pass.claims.iter().filter(|claim| claim.cluster_id.as_deref() == Some(id));
    let has_controller =
        with_data().any(|claim| is_used(pass, claim) && is_of_controller(&pass.cluster, claim));
    // A volume can also lose its files and keep its claim.
    let refusal = format!("{id} ({EXISTING_CLUSTER_ID})");
    let has_refused = pass
        .children
        .pods
        .iter()
        .filter_map(|pod| pod.problem.as_ref())
        .any(|problem| problem.contains(&refusal));
    if has_controller && !has_refused || with_data().all(|claim| claim.is_deleted) {
        return None;
    }
    let key = &pass.cluster.key;
    let message = format!(
        "no controller has the metadata of cluster {id}, and no new cluster is created, because these volume claims belong to it: \
         {}. To keep their records, follow \"The controllers have lost their volumes\" in the runbook. To delete all records, and \
         start empty or from objectStorage.restore, run kubectl -n {} delete pvc,pod -l {}",
        names(with_data()),
        key.namespace,
        label_query(&key.name)
    );
    Some(Problem::new("ControllersLost", message))
}

/// Notes on the claims of nodes that have left the cluster that a later BrokerCluster does not need them.
pub(super) fn annotate_drained(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let observed = seen.cluster.as_ref().filter(|_| seen.is_reachable() && seen.has_controller());
    let Some(observed) = observed.filter(|_| pass.children.are_ready(&pass.cluster)) else {
        return Ok(Vec::new());
    };
    let mut actions = Vec::new();
    for claim in
        unused(pass).filter(|claim| !claim.is_drained && claim.cluster_id.as_ref() == Some(&observed.id))
    {
        let is_registered = seen.registered_brokers()?.iter().any(|broker| broker.node.id == claim.node);
        if !is_registered && !observed.quorum.voters.contains_key(&claim.node) {
            actions.push(Action::AnnotateClaim(Claim { is_drained: true, ..claim.clone() }));
        }
    }
    Ok(actions)
}

pub(super) fn report(pass: &Pass, seen: &Observed<'_>, status: &mut BrokerClusterStatus) {
    status.unused_claims = unused(pass).map(|claim| claim.name.clone()).collect();
    if let Some(problem) = &pass.identity.problem {
        let (before, ready) =
            (&seen.resource.status.conditions, is_false(READY, problem.reason, &problem.message));
        status.conditions.retain(|condition| condition.type_ != READY);
        status
            .conditions
            .splice(..0, set_conditions(before, vec![ready], seen.resource.generation(), seen.now));
    }
}

/// Whether a set of nodes mounts the claim, or would if it were large enough. It grows as long as such a node has replicas.
fn fits(cluster: &ValidatedCluster, claim: &Claim) -> bool {
    cluster.claims(claim.node).any(|name| name == claim.name)
}

fn is_of_controller(cluster: &ValidatedCluster, claim: &Claim) -> bool {
    fits(cluster, claim)
        && NodeSet { replicas: VOTERS_MAX, ..cluster.set_of(claim.node) }.controllers().contains(&claim.node)
}

fn is_used(pass: &Pass, claim: &Claim) -> bool {
    fits(&pass.cluster, claim)
        && (pass.cluster.has_node(claim.node) || pass.children.nodes().any(|node| node == claim.node))
        || pass.children.pods.iter().any(|pod| pod.name == claim.pod)
}

fn unused(pass: &Pass) -> impl Iterator<Item = &Claim> {
    pass.claims.iter().filter(|claim| !claim.is_deleted && !is_used(pass, claim))
}

fn names<'a>(claims: impl IntoIterator<Item = &'a Claim>) -> String {
    let mut names = claims.into_iter().map(|claim| claim.name.as_str());
    let first = Vec::from_iter(names.by_ref().take(CLAIMS_NAMED_MAX)).join(", ");
    match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
