//! Decides which brokers may be evicted. Kubernetes counts a ready pod as available, although its replicas may have fallen behind.
//! Has no side effects.

use std::collections::BTreeSet;

use millrace_crds::Condition;

use super::objects::{Change, Kind};
use crate::controllers::broker_cluster::children::{Fault, PodState};
use crate::controllers::broker_cluster::{ValidatedCluster, build};
use crate::model::conditions::{CLAIM_DELETED, EVICTABLE, is_false};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Evictions {
    /// While all other pods are ready.
    OneAtATime,
    /// The partitions need all other brokers while these are `behind`. If the broker `except` is the only one, it may be evicted:
    /// otherwise a node that slows it down could never be drained.
    Refused { behind: Vec<i32>, except: Option<i32> },
    /// Kubernetes refuses them, because several pods are not ready. In these pods, only a sidecar fails.
    SidecarsFail(Vec<i32>),
    /// A broker would lose its volume with its pod, whether that is ready or not.
    ClaimDeleted,
    /// An earlier operator has refused them, and this one has not seen the replicas yet.
    Unchanged(Condition),
}

/// The pods of `nodes` should exist. `lagging` are the brokers with replicas that are not in sync.
pub(crate) fn plan(nodes: &BTreeSet<i32>, pods: &[PodState], lagging: &BTreeSet<i32>) -> Evictions {
    let ready = || pods.iter().filter(|pod| pod.is_ready && !pod.is_deleted && nodes.contains(&pod.broker));
    let behind =
        ready().filter(|pod| lagging.contains(&pod.broker) || pod.fault == Some(Fault::RejectsRequests));
    let behind: Vec<i32> = behind.map(|pod| pod.broker).collect();
    if nodes.len() <= 1 || behind.is_empty() {
        let failing: Vec<i32> = pods
            .iter()
            .filter(|pod| pod.waits_for_sidecar && !pod.is_deleted)
            .map(|pod| pod.broker)
            .collect();
        return if failing.len() > 1 { Evictions::SidecarsFail(failing) } else { Evictions::OneAtATime };
    }
    let are_all_ready = nodes.len() == ready().count();
    let except = behind.first().copied().filter(|_| behind.len() == 1 && are_all_ready);
    Evictions::Refused { behind, except }
}

impl Evictions {
    /// The change to the PodDisruptionBudget.
    pub(crate) fn change(&self, cluster: &ValidatedCluster) -> Option<Change> {
        let budget = match self {
            Self::OneAtATime | Self::SidecarsFail(_) => build::pod_disruption_budget(cluster),
            Self::Refused { except, .. } => build::exhausted_disruption_budget(cluster, *except),
            Self::ClaimDeleted => {
                let mut budget = build::exhausted_disruption_budget(cluster, None);
                budget["spec"]["unhealthyPodEvictionPolicy"] = "IfHealthyBudget".into();
                budget
            }
            Self::Unchanged(_) => return None,
        };
        Some(Change::Apply(Kind::PodDisruptionBudget, budget))
    }

    /// The condition Evictable, while evictions are refused.
    pub(crate) fn condition(&self) -> Option<Condition> {
        let list = |brokers: &[i32]| Vec::from_iter(brokers.iter().map(ToString::to_string)).join(", ");
        let message = match self {
            Self::OneAtATime => return None,
            Self::Unchanged(condition) => return Some(condition.clone()),
            Self::ClaimDeleted => {
                let message = "no pod can be evicted while a broker would lose its volume; see the condition PersistentStorage";
                return Some(is_false(EVICTABLE, CLAIM_DELETED, message));
            }
            Self::SidecarsFail(brokers) => {
                let message = format!(
                    "no pod can be evicted while the sidecars of these brokers are not ready: {}",
                    list(brokers)
                );
                return Some(is_false(EVICTABLE, "SidecarNotReady", message));
            }
            Self::Refused { except: Some(broker), .. } => {
                format!(
                    "broker {broker} is out of sync; until it has caught up, only its own pod can be evicted"
                )
            }
            Self::Refused { behind, except: None } => {
                format!("no ready pod can be evicted while these brokers are out of sync: {}", list(behind))
            }
        };
        Some(is_false(EVICTABLE, "ReplicasOutOfSync", message))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::controllers::broker_cluster::observe::tests::cluster;

    fn nodes(count: i32) -> BTreeSet<i32> {
        (0..count).collect()
    }

    fn ready(count: i32) -> Vec<PodState> {
        (0..count).map(|broker| PodState { broker, is_ready: true, ..PodState::default() }).collect()
    }

    fn refused(behind: &[i32], except: Option<i32>) -> Evictions {
        Evictions::Refused { behind: behind.to_vec(), except }
    }

    #[test]
    fn only_the_broker_that_is_behind_can_be_evicted() {
        assert_eq!(plan(&nodes(3), &ready(3), &[].into()), Evictions::OneAtATime);
        let evictions = plan(&nodes(3), &ready(3), &[1].into());
        assert_eq!(evictions, refused(&[1], Some(1)));
        let Some(Change::Apply(_, budget)) = evictions.change(&cluster("{}")) else { panic!("no budget") };
        assert_eq!(budget["spec"]["maxUnavailable"], 0);
        assert_eq!(budget["spec"]["selector"]["matchExpressions"][0]["values"], json!(["main-broker-1"]));
        let mut pods = ready(3);
        pods[2].fault = Some(Fault::RejectsRequests);
        assert_eq!(plan(&nodes(3), &pods, &[].into()), refused(&[2], Some(2)));
    }

    #[test]
    fn no_broker_can_be_evicted_while_two_are_missing_or_behind() {
        assert_eq!(plan(&nodes(3), &ready(3), &[0, 1].into()), refused(&[0, 1], None));
        assert_eq!(plan(&nodes(3), &ready(2), &[1].into()), refused(&[1], None), "the quorum needs broker 1");
    }

    #[test]
    fn kubernetes_itself_counts_pods_that_are_not_ready() {
        let mut pods = ready(3);
        pods[1].is_ready = false;
        assert_eq!(plan(&nodes(3), &pods, &[1].into()), Evictions::OneAtATime);
    }

    #[test]
    fn a_broker_with_a_failing_sidecar_is_protected_although_its_pod_is_not_ready() {
        let policy = |spec: &str, pods: &[PodState]| {
            let cluster = cluster(&format!("{{storage: {{size: 1Gi}}, {spec}}}"));
            let change = plan(&nodes(cluster.replicas), pods, &[].into()).change(&cluster);
            let Some(Change::Apply(_, budget)) = change else { panic!("no budget") };
            budget["spec"]["unhealthyPodEvictionPolicy"].clone()
        };
        let sidecar = "podTemplate: {sidecars: [{name: s, image: i}]}";
        assert_eq!(
            policy(&format!("replicas: 3, {sidecar}"), &ready(3)),
            "IfHealthyBudget",
            "before it fails"
        );
        let native = "podTemplate: {initContainers: [{name: s, image: i, restartPolicy: Always}]}";
        assert_eq!(policy(&format!("replicas: 3, {native}"), &ready(3)), "IfHealthyBudget");
        let once = "podTemplate: {initContainers: [{name: s, image: i}]}";
        assert_eq!(policy(&format!("replicas: 3, {once}"), &ready(3)), "AlwaysAllow");
        let failing = |broker| PodState { broker, waits_for_sidecar: true, ..PodState::default() };
        assert_eq!(policy(sidecar, &[failing(0)]), "AlwaysAllow", "its node could never be drained");

        let condition =
            |pods: &[PodState]| plan(&nodes(3), pods, &[].into()).condition().map(|one| one.reason);
        assert_eq!(condition(&[failing(0), failing(1), failing(2)]).unwrap(), "SidecarNotReady");
        assert_eq!(condition(&[ready(2), vec![failing(2)]].concat()), None, "that pod can be evicted");
    }

    #[test]
    fn a_single_broker_can_always_be_evicted() {
        assert_eq!(plan(&nodes(1), &ready(1), &[0].into()), Evictions::OneAtATime);
    }
}
