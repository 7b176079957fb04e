//! Secures a running cluster in phases. Each phase is one rolling restart, in which brokers of that phase and the previous one
//! work together. The StatefulSet has the phase, written together with its pod template, so another operator continues there.

use std::collections::BTreeMap;

use kube::ResourceExt;
use millrace_crds::SecurityPhase::{self, *};
use serde_json::json;

use super::action::{Action, Request};
use super::observed::Observed;
use super::pass::{Pass, Planned};
use super::roll::Upgrade;
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::build::security::{NODE_PRINCIPAL, node_principal};
use crate::controllers::broker_cluster::build::stateful_set::revision;
use crate::controllers::broker_cluster::children::Children;
use crate::controllers::broker_cluster::security::PHASE_ANNOTATION;
use crate::model::problem::Problem;

/// The chart sets it on a BrokerCluster with `spec.security`, which an older resource definition drops without an error.
const REQUIRED_ANNOTATION: &str = "millrace.dev/requires-security";

/// Refuses a BrokerCluster with these annotations that has lost its `spec.security`.
pub(crate) fn check_required(
    annotations: &BTreeMap<String, String>,
    has_security: bool,
) -> Result<(), Problem> {
    if has_security || !annotations.contains_key(REQUIRED_ANNOTATION) {
        return Ok(());
    }
    let message = format!(
        "the annotation {REQUIRED_ANNOTATION} is set, but spec.security is missing; update the resource \
         definitions, and add security to the spec again"
    );
    Err(Problem::new("SecurityMissing", message))
}

/// The phase in which the brokers are, or in which new ones start. `last` is the phase in the status.
pub(crate) fn current(
    cluster: &ValidatedCluster,
    children: &Children,
    last: Option<SecurityPhase>,
) -> Result<SecurityPhase, Problem> {
    // Kafka's users and ACLs stay.
    if cluster.migration.is_some() {
        return Ok(Secured);
    }
    let has_data = children.brokers_with_data > 0 || !children.claims_with_data.is_empty();
    let applied = match &children.stateful_set {
        Some(set) => Some(match set.annotations().get(PHASE_ANNOTATION) {
            None => Preparing,
            // An unknown value must not open the cluster.
            Some(name) => serde_json::from_value(json!(name)).unwrap_or(Secured),
        }),
        None => last,
    };
    match (&cluster.security, applied) {
        (None, Some(phase)) if phase > AcceptingTls => Err(Problem::new(
            "SecurityRemoved",
            "security cannot be removed, because that would open all topics; add it to the spec again",
        )),
        (None, None) if !children.secured_volumes.is_empty() => Err(Problem::new(
            "SecurityRemoved",
            format!(
                "the volumes belong to a secured cluster; add security to the spec, or open all topics by \
                 removing the annotation {PHASE_ANNOTATION} from the volume claims"
            ),
        )),
        (None, _) => Ok(Preparing),
        (Some(_), Some(phase)) => Ok(phase),
        (Some(_), None) if has_data && children.secured_volumes.is_empty() => Ok(RemovingUsers),
        (Some(_), None) => Ok(Secured),
    }
}

/// The phase after the current one.
fn following(cluster: &ValidatedCluster) -> Option<SecurityPhase> {
    Some(match cluster.phase {
        // The restart loses all users and ACLs anyway.
        Preparing if cluster.storage.is_none() => Secured,
        Preparing => AcceptingTls,
        AcceptingTls => ConnectingTls,
        // A user that was created on the brokers' plaintext port must be gone before anyone can log in: its
        // connections would outlive its password.
        ConnectingTls if cluster.has_several_nodes() => RemovingUsers,
        ConnectingTls | RemovingUsers => RequiringTls,
        RequiringTls => Secured,
        Secured => return None,
    })
}

/// The phase that can begin, because all brokers run in the current one.
fn next(cluster: &ValidatedCluster, children: &Children) -> Option<SecurityPhase> {
    let next = following(cluster)?;
    let is_complete = cluster.security.is_some()
        && children.has_template(&revision(cluster, 0))
        && children.are_ready(cluster)
        && children.pods.iter().all(|pod| pod.state.is_current);
    is_complete.then_some(next)
}

/// Ends the current phase if it can. Anyone could have created the users and ACLs that exist until the last phase, so a phase
/// ends only when none is left.
pub(super) fn end_phase(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    if matches!(pass.upgrade, Some(Upgrade::WaitingFor(_))) {
        return Ok(Vec::new());
    }
    let Some(next) = next(&pass.cluster, &pass.children).filter(|_| seen.is_reachable()) else {
        return Ok(Vec::new());
    };
    if pass.cluster.has_tls() {
        pass.next_phase = Some(next);
        return Ok(vec![Action::Brokers(Request::RemoveUsers)]);
    }
    let needed = BTreeMap::from([(NODE_PRINCIPAL.to_owned(), node_principal())]);
    if seen.unknown_config(&needed)?.is_some() {
        let message = format!("the image {} does not support security; use a newer one", pass.cluster.image);
        return Ok(vec![Action::fail(Problem::new("ImageTooOld", message))]);
    }
    pass.cluster.phase = next;
    Ok(Vec::new())
}

/// Begins the next phase if there were no users or ACLs to remove.
pub(super) fn begin_phase(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let Some(next) = pass.next_phase else { return Ok(Vec::new()) };
    let (users, acls) = seen.outcome.removed_users;
    if users + acls > 0 {
        let note = format!("deleted {users} users and {acls} ACLs from the time without security");
        return Ok(vec![Action::warning("UsersRemoved", note)]);
    }
    let is_allowed = pass.cluster.allows_anonymous();
    pass.cluster.phase = next;
    Ok(vec![Action::Brokers(Request::SetAnonymousAcls { is_allowed, is_required: true })])
}

/// Keeps the ACLs of clients without a login. In a cluster that was Kafka's, they remain as they were.
pub(super) fn keep_anonymous_acls(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let can_write =
        seen.uses_tls && seen.is_reachable() && pass.children.is_any_ready() && seen.has_controller();
    if pass.certificates.is_none() || pass.cluster.migration.is_some() || !can_write {
        return Ok(Vec::new());
    }
    // While brokers are missing, the status has to name the cause, which is not the error of this request.
    let (is_allowed, is_required) = (pass.cluster.allows_anonymous(), pass.children.are_ready(&pass.cluster));
    Ok(vec![Action::Brokers(Request::SetAnonymousAcls { is_allowed, is_required })])
}

/// Notes on the volumes whether their users and ACLs can be trusted, for a later cluster with the same name.
pub(super) fn mark_volumes(pass: &mut Pass, _: &Observed<'_>) -> Planned {
    let (children, is_secured) = (&pass.children, pass.cluster.phase == Secured);
    let unmarked = children.volumes.iter().map(|volume| &volume.name);
    let wrong: Vec<&String> = match is_secured {
        true => unmarked.filter(|name| !children.secured_volumes.contains(name)).collect(),
        false => children.secured_volumes.iter().collect(),
    };
    Ok(wrong.into_iter().map(|name| Action::MarkClaim { name: name.clone(), is_secured }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::broker_cluster::build::properties::Advertised;
    use crate::controllers::broker_cluster::children::{BrokerPod, PodState};
    use crate::controllers::broker_cluster::observe::tests::cluster;
    use crate::controllers::broker_cluster::plan::objects::{Change, brokers, is_upgrade};

    const OPEN: &str = "{storage: {size: 1Gi}}";
    const SECURE: &str = "{storage: {size: 1Gi}, security: {}}";

    fn in_phase(phase: SecurityPhase) -> ValidatedCluster {
        ValidatedCluster { phase, ..cluster(SECURE) }
    }

    fn running(cluster: &ValidatedCluster, is_current: bool) -> Children {
        let changes = brokers(cluster, &Children::default(), &Advertised::new(), 1, None);
        let Some(Change::Apply(_, set)) = changes.last() else { panic!("{changes:?}") };
        let pod = BrokerPod {
            state: PodState { is_current, is_ready: true, ..PodState::default() },
            name: String::new(),
            uid: String::new(),
            node: None,
            ip: None,
            rack: None,
            ready_since: None,
            problem: None,
        };
        let stateful_set = serde_json::from_value(set.clone()).unwrap();
        Children { stateful_set, pods: vec![pod], ..Children::default() }
    }

    #[test]
    fn a_running_cluster_passes_all_phases_one_restart_after_another() {
        let (mut children, mut phases) = (running(&cluster(OPEN), true), Vec::new());
        loop {
            let observed = in_phase(current(&cluster(SECURE), &children, None).unwrap());
            assert!(!is_upgrade(&observed, &children, 1, false));
            assert_eq!(next(&observed, &running(&observed, false)), None, "a pod is outdated");
            let Some(phase) = next(&observed, &children) else { break };
            phases.push(phase);
            children = running(&in_phase(phase), true);
        }
        assert_eq!(phases, [AcceptingTls, ConnectingTls, RequiringTls, Secured]);
    }

    #[test]
    fn several_brokers_refuse_plaintext_from_each_other_before_anyone_can_log_in() {
        let after = |phase| {
            let three = ValidatedCluster { phase, replicas: 3, ..cluster(SECURE) };
            following(&three).map(|phase| (phase, ValidatedCluster { phase, ..three.clone() }.has_logins()))
        };
        assert_eq!(after(ConnectingTls), Some((RemovingUsers, false)));
        assert_eq!(after(RemovingUsers), Some((RequiringTls, true)));
    }

    #[test]
    fn secured_volumes_are_not_opened_by_a_new_cluster() {
        let children = Children { secured_volumes: vec!["a".into()], ..Children::default() };
        assert_eq!(current(&cluster(OPEN), &children, None).unwrap_err().reason, "SecurityRemoved");
        assert_eq!(current(&cluster(OPEN), &Children::default(), None), Ok(Preparing));
    }

    #[test]
    fn a_cluster_that_has_lost_its_security_is_refused() {
        let annotations = BTreeMap::from([(REQUIRED_ANNOTATION.to_owned(), "true".to_owned())]);
        assert_eq!(check_required(&annotations, false).unwrap_err().reason, "SecurityMissing");
        assert_eq!(check_required(&annotations, true), Ok(()));
        assert_eq!(check_required(&BTreeMap::new(), false), Ok(()));
    }

    #[test]
    fn a_new_image_comes_before_the_first_phase() {
        let old = running(&ValidatedCluster { image: "old".to_owned(), ..cluster(OPEN) }, true);
        assert_eq!(next(&in_phase(Preparing), &old), None);
        assert_eq!(next(&cluster(OPEN), &running(&cluster(OPEN), true)), None);
    }

    #[test]
    fn a_new_cluster_is_secured_at_once_unless_its_volumes_were_open() {
        let phase = |brokers_with_data, secured_volumes| {
            let children = Children { brokers_with_data, secured_volumes, ..Children::default() };
            current(&cluster(SECURE), &children, None).unwrap()
        };
        assert_eq!(
            [phase(0, vec![]), phase(3, vec!["a".into()]), phase(3, vec![])],
            [Secured, Secured, RemovingUsers]
        );
    }

    #[test]
    fn security_can_be_removed_only_until_acls_are_enforced() {
        let removed = |phase| current(&cluster(OPEN), &running(&in_phase(phase), true), None);
        assert_eq!(removed(AcceptingTls), Ok(Preparing));
        assert_eq!(removed(ConnectingTls).unwrap_err().reason, "SecurityRemoved");
        assert!(current(&cluster(OPEN), &Children::default(), Some(Secured)).is_err());
    }
}
