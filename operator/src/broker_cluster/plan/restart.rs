//! The stages of upgrades and of the rolling restart.

use super::action::Action;
use super::objects;
use super::observed::Observed;
use super::pass::{Pass, Planned};
use super::roll::{Step, Upgrade, needs_cluster_state, next, unavailable_without};
use super::status::upgrade_in_progress;
use crate::conditions::UPGRADING;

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
    let pod_rejection = match &children.stateful_set {
        Some(set) if children.missing_pod().is_some() => seen.pod_rejection(set)?.clone(),
        _ => None,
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
        let step = next(&pods, state);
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
    Ok(vec![Action::Restart { pod: pod.name.clone(), uid: pod.uid.clone(), note }])
}

pub(super) fn confirm_restart(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    if let Step::Restart(broker) = pass.roll
        && seen.outcome.was_pod_replaced
    {
        pass.roll = replaced(broker);
    }
    Ok(Vec::new())
}

fn replaced(broker: i32) -> Step {
    Step::Wait(format!("the pod of broker {broker} was replaced in the meantime"))
}
