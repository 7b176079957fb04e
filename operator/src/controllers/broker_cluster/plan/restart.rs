//! The stages of upgrades and of the rolling restart.

use kube::ResourceExt;

use super::action::Action;
use super::evictions::Evictions;
use super::observed::{Observed, Read};
use super::pass::{Pass, Planned};
use super::pause::Pause;
use super::roll::{Step, Upgrade, needs_cluster_state, next, unavailable_without};
use super::status::upgrade_in_progress;
use super::{objects, volumes};
use crate::controllers::broker_cluster::children::PodState;
use crate::model::conditions::UPGRADING;
use crate::model::names;

/// Asks for the cluster's turn if a new release of the operator changes the pods, and not only the spec.
pub(super) fn begin_upgrade(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let (resource, has_own_image) = (seen.resource, seen.resource.object.spec.image.is_some());
    let is_upgrade =
        |generation| objects::is_upgrade(&pass.cluster, &pass.children, generation, has_own_image);
    if resource.generation().is_some_and(is_upgrade) {
        return Ok(vec![Action::BeginUpgrade { is_ready: pass.children.are_ready(&pass.cluster) }]);
    }
    let was_blocked = resource.condition(UPGRADING).is_some_and(|one| one.reason == "Blocked");
    pass.upgrade =
        seen.is_upgrading.then_some(Upgrade::InProgress).or(was_blocked.then_some(Upgrade::Blocked));
    Ok(Vec::new())
}

/// While the upgrade waits, the image remains the old one.
pub(super) fn record_upgrade(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let Some(upgrade) = &seen.outcome.upgrade else { return Ok(Vec::new()) };
    pass.upgrade = Some(upgrade.clone());
    match (upgrade, pass.children.image()) {
        // Written before the restart: another operator that takes over must not restart another cluster.
        (Upgrade::InProgress, _) => return Ok(vec![Action::SetConditions(vec![upgrade_in_progress()])]),
        (Upgrade::WaitingFor(_), Some(image)) if seen.resource.object.spec.image.is_none() => {
            pass.cluster.image.clone_from(image)
        }
        _ => {}
    }
    Ok(Vec::new())
}

/// Proposes the next step of the rolling restart.
pub(super) fn choose_broker(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let children = &pass.children;
    let incomplete = children.missing_pod().and_then(|id| children.stateful_set_of(pass.cluster.set_of(id)));
    let pod_rejection = match incomplete {
        Some(set) => seen.pod_rejection(set)?.clone(),
        None => None,
    };
    let (pods, mut actions) = (children.pod_states(), Vec::new());
    if !children.is_stateful_set_observed() {
        pass.roll = Step::Wait("Kubernetes has not processed the change of the StatefulSet yet".to_owned());
    } else if let Some(broker) = children.missing_pod()
        && pod_rejection.is_none()
        && pods.iter().any(|pod| !pod.is_current)
    {
        pass.roll = Step::Wait(format!("broker {broker} has no pod yet"));
    } else {
        let state = if needs_cluster_state(&pods) && seen.is_reachable() {
            Some(seen.cluster_state()?)
        } else {
            None
        };
        // Without a majority, a controller with the new spec never becomes ready, although the brokers stay ready.
        let is_down =
            |pod: &&PodState| !pod.is_current && !pod.is_ready && !pod.waits_for_sidecar && !pod.is_deleted;
        let controller =
            pods.iter().filter(is_down).find(|pod| !pass.cluster.set_of(pod.broker).are_brokers());
        let repair = controller
            .filter(|_| !seen.has_controller() || !seen.is_reachable())
            .map(|pod| Step::Restart(pod.broker));
        let mut step = volumes::protect(repair.unwrap_or_else(|| next(&pods, state)), children);
        if let Step::Restart(broker) = step
            && children.is_ready(broker)
            && pod_rejection.is_none()
        {
            // The restart of a broker that is out of sync may repair it.
            let is_needed = !seen.faults.lagging.contains(&broker);
            let pause = Pause::new(children, seen.restart_pause, seen.now);
            if let Some(reason) = lasting_refusal(pass, seen, broker)? {
                step = Step::Blocked(format!("broker {broker} cannot be evicted, because {reason}"));
            } else if let Some(reason) = pause.reason_to_keep(broker).filter(|_| is_needed) {
                step = Step::Wait(reason);
            }
        }
        if let (Step::Restart(broker), Some(state)) = (&step, state) {
            pass.unavailable = unavailable_without(*broker, &state.partitions);
        }
        actions.push(Action::FollowRoll {
            upgrade: pass.upgrade.clone(),
            step,
            is_ready: children.are_ready(&pass.cluster),
        });
    }
    pass.pod_rejection = pod_rejection;
    Ok(actions)
}

/// Why a broker cannot be evicted until a user changes something. The upgrades of other clusters do not wait for that.
fn lasting_refusal(pass: &Pass, seen: &Observed<'_>, broker: i32) -> Result<Option<String>, Read> {
    if pass.evictions == Evictions::ClaimDeleted {
        return Ok(Some("a volume claim was deleted; see the condition PersistentStorage".to_owned()));
    }
    let cluster = &pass.cluster.key.name;
    let mut others = seen
        .budgets(&pass.cluster.pod_name(broker))?
        .iter()
        .filter(|it| it.name_any() != names::broker(cluster));
    let frozen = others.find(|budget| {
        let status = budget.status.as_ref().filter(|it| it.observed_generation == budget.metadata.generation);
        status.is_some_and(|it| it.disruptions_allowed < 1 && it.current_healthy >= it.expected_pods)
    });
    Ok(frozen.map(|it| {
        format!("the disruption budget {} allows no disruption; change or delete it", it.name_any())
    }))
}

/// Accepts the step that the upgrades of other clusters allow.
pub(super) fn follow_upgrade(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let (Some(step), upgrade) = (&seen.outcome.step, &seen.outcome.upgrade) else { return Ok(Vec::new()) };
    let has_resumed = *upgrade != pass.upgrade && *upgrade == Some(Upgrade::InProgress);
    (pass.roll, pass.upgrade) = (step.clone(), upgrade.clone());
    Ok(Vec::from_iter(has_resumed.then(|| Action::SetConditions(vec![upgrade_in_progress()]))))
}

pub(super) fn restart_broker(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let Step::Restart(broker) = pass.roll else { return Ok(Vec::new()) };
    // The probes may have taken seconds, in which a drain can evict another broker.
    if let Some(other) = seen.children()?.pods.iter().find(|pod| pod.state.is_deleted) {
        pass.roll = Step::Wait(format!("broker {} is stopping", other.state.broker));
        return Ok(Vec::new());
    }
    // Its claim may have been deleted meanwhile as well.
    if let blocked @ Step::Blocked(_) = volumes::protect(Step::Restart(broker), seen.children()?) {
        pass.roll = blocked;
        return Ok(Vec::new());
    }
    let Some(pod) = pass.children.pods.iter().find(|pod| pod.state.broker == broker) else {
        pass.roll = replaced(broker);
        return Ok(Vec::new());
    };
    let cost = match pass.unavailable {
        0 => String::new(),
        _ if pass.children.pods.len() == 1 => String::new(),
        count => format!("; {count} partitions without another replica are unavailable meanwhile"),
    };
    let note = format!("broker {broker} restarts with the current spec{cost}");
    // The new spec may be the remedy for a broker that fails or a pod that is rejected, and these have used up the budget.
    let is_repair = !pod.state.is_serving() || pass.pod_rejection.is_some();
    Ok(vec![Action::Restart { pod: pod.name.clone(), uid: pod.uid.clone(), note, is_repair }])
}

pub(super) fn confirm_restart(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let Step::Restart(broker) = pass.roll else { return Ok(Vec::new()) };
    if seen.outcome.was_pod_replaced {
        pass.roll = replaced(broker);
    } else if let Some(reason) = &seen.outcome.eviction_refusal {
        pass.roll = Step::Wait(format!("broker {broker} cannot be evicted yet: {reason}"));
    }
    Ok(Vec::new())
}

fn replaced(broker: i32) -> Step {
    Step::Wait(format!("the pod of broker {broker} was replaced in the meantime"))
}
