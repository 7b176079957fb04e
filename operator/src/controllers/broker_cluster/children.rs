//! The Kubernetes objects of a cluster, as they were observed.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::ops::Range;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Service};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;

use super::ValidatedCluster;
use super::build::stateful_set::{REVISION_ANNOTATION, has_same_template};
use super::pools::NodeSet;

/// The Kubernetes objects of a BrokerCluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Children {
    /// Of `spec.replicas`. It also exists without pods, and has the phase of security.
    pub stateful_set: Option<StatefulSet>,
    pub pool_sets: Vec<StatefulSet>,
    /// Sorted by broker id.
    pub pods: Vec<BrokerPod>,
    pub volumes: Vec<Volume>,
    /// The number of brokers outside pools that have data, including removed brokers whose volumes remain.
    pub brokers_with_data: i32,
    /// Of all nodes, also of removed ones.
    pub claims_with_data: BTreeSet<String>,
    /// Claims of removed brokers that were never bound.
    pub unused_claims: Vec<String>,
    /// Claims whose cluster was secured.
    pub secured_volumes: Vec<String>,
    pub listener_services: Vec<Service>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BrokerPod {
    pub state: PodState,
    pub name: String,
    pub uid: String,
    pub node: Option<String>,
    pub ip: Option<IpAddr>,
    /// From the pod's labels.
    pub rack: Option<String>,
    /// `None` if the pod is not ready.
    pub ready_since: Option<Timestamp>,
    /// Why the pod is not ready, if Kubernetes reports a reason.
    pub problem: Option<String>,
}

/// The start of [`BrokerPod::problem`] for a deleted pod on a dead Kubernetes node.
pub(super) const STUCK: &str = "the pod does not stop";
const PODS_NAMED_MAX: usize = 3;

/// A broker has to accept requests of this size, which is the default `batch.size` of Kafka's producer.
pub(crate) const PROBE_BYTES: usize = 16 << 10;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PodState {
    pub broker: i32,
    /// The pod matches the StatefulSet.
    pub is_current: bool,
    pub is_ready: bool,
    /// The broker is ready, but a sidecar is not, and so the pod is not either.
    pub waits_for_sidecar: bool,
    pub is_deleted: bool,
    /// The pod was created within the last minute.
    pub is_new: bool,
    /// `None` if the pod is not ready, was not probed, or has responded.
    pub fault: Option<Fault>,
}

impl PodState {
    pub(crate) fn is_serving(&self) -> bool {
        self.is_ready && !self.is_deleted && self.fault.is_none()
    }
}

/// Why a ready broker does not serve the operator's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The broker itself is the cause.
    RejectsRequests,
    /// The cause may also be the operator's network, or a busy node.
    NoResponse,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RejectsRequests => write!(
                f,
                "closes the connection after a request of {} KiB; check its log and socket.request.max.bytes",
                PROBE_BYTES >> 10
            ),
            Self::NoResponse => f.write_str("is ready, but does not respond to the operator; check its log"),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Volume {
    /// Of the PersistentVolumeClaim.
    pub name: String,
    pub requested: String,
    /// `None` until the claim is bound.
    pub capacity: Option<String>,
    /// The message of the claim's condition, for example that the pod has to be restarted.
    pub message: Option<String>,
    /// The storage cannot provide the requested size.
    pub is_infeasible: bool,
    /// The VolumeAttributesClass that the claim requests.
    pub attributes_class: Option<String>,
    /// The one that the storage driver has confirmed.
    pub current_attributes_class: Option<String>,
    /// `Pending`, `InProgress` or `Infeasible`, if the driver has seen the requested class.
    pub modification: Option<String>,
    /// The name of the PersistentVolume if the claim was deleted. The claim remains as long as a pod uses it.
    pub released_with_pod: Option<String>,
}

impl Children {
    pub(crate) fn stateful_sets(&self) -> impl Iterator<Item = &StatefulSet> {
        self.stateful_set.iter().chain(&self.pool_sets)
    }

    pub(crate) fn stateful_set_of(&self, nodes: NodeSet<'_>) -> Option<&StatefulSet> {
        match nodes.pool {
            None => self.stateful_set.as_ref(),
            Some(_) => self.pool_sets.iter().find(|set| set.name_any() == nodes.name()),
        }
    }

    /// The number of pods in the StatefulSet of these nodes.
    pub(crate) fn pod_count_of(&self, nodes: NodeSet<'_>) -> Option<i32> {
        self.stateful_set_of(nodes)?.spec.as_ref()?.replicas
    }

    /// The ids for which the StatefulSets create pods.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = i32> {
        self.stateful_sets().flat_map(ordinals)
    }

    /// Whether a volume of this node is bound.
    pub(crate) fn has_data(&self, cluster: &ValidatedCluster, id: i32) -> bool {
        cluster.claims(id).any(|claim| self.claims_with_data.contains(&claim))
    }

    /// The brokers that lose their volume when their pod stops, because its claim was deleted.
    pub(crate) fn deleted_claims(&self) -> Vec<(i32, &Volume)> {
        let running = self.pods.iter().filter(|pod| pod.node.is_some() && !pod.state.is_deleted);
        let deleted = running.flat_map(|pod| {
            let volumes = self.volumes.iter().filter(|volume| volume.released_with_pod.is_some());
            let own = volumes.filter(|it| it.name.split_once('-').is_some_and(|(_, of)| of == pod.name));
            own.map(|volume| (pod.state.broker, volume))
        });
        deleted.collect()
    }

    /// The image in the StatefulSet.
    pub(crate) fn image(&self) -> Option<&String> {
        let template = &self.stateful_set.as_ref()?.spec.as_ref()?.template;
        template.spec.as_ref()?.containers.first()?.image.as_ref()
    }

    pub(crate) fn pod_states(&self) -> Vec<PodState> {
        self.pods.iter().map(|pod| pod.state.clone()).collect()
    }

    /// Whether all StatefulSets have the pod templates of this revision, and Kubernetes has processed them.
    pub(crate) fn has_template(&self, revision: &str) -> bool {
        let mut applied = self.stateful_sets().map(|set| set.annotations().get(REVISION_ANNOTATION));
        self.is_stateful_set_observed()
            && applied.all(|it| it.is_some_and(|it| has_same_template(it, revision)))
    }

    /// The revision with which the StatefulSet was applied.
    pub(crate) fn revision(&self) -> Option<&str> {
        self.stateful_set.as_ref()?.annotations().get(REVISION_ANNOTATION).map(String::as_str)
    }

    /// The first node of the StatefulSets that has no pod.
    pub(crate) fn missing_pod(&self) -> Option<i32> {
        self.nodes().find(|broker| !self.pods.iter().any(|pod| pod.state.broker == *broker))
    }

    /// Whether the broker has a pod that is ready, not being deleted, and without a fault.
    pub(crate) fn is_ready(&self, broker: i32) -> bool {
        let mut pods = self.pods.iter().map(|pod| &pod.state);
        pods.any(|pod| pod.broker == broker && pod.is_serving())
    }

    /// Describes the pods that only a user can remove.
    pub(super) fn stuck_pods(&self) -> Option<String> {
        let stuck = self.pods.iter().filter_map(|pod| {
            let problem = pod.problem.as_ref().filter(|problem| problem.starts_with(STUCK))?;
            Some(format!("broker {} ({}): {problem}", pod.state.broker, pod.name))
        });
        stuck.take(PODS_NAMED_MAX).reduce(|earlier, next| format!("{earlier}; {next}"))
    }

    pub(super) fn is_any_ready(&self) -> bool {
        self.pods.iter().any(|pod| self.is_ready(pod.state.broker))
    }

    /// Whether all nodes are ready.
    pub(crate) fn are_ready(&self, cluster: &ValidatedCluster) -> bool {
        cluster.nodes().all(|node| self.is_ready(node))
    }

    /// Whether Kubernetes has processed the last change of each StatefulSet.
    pub(crate) fn is_stateful_set_observed(&self) -> bool {
        self.stateful_set.is_some()
            && self.stateful_sets().all(|set| {
                set.status.as_ref().and_then(|status| status.observed_generation) == set.metadata.generation
            })
    }
}

/// The first volume claim in a StatefulSet.
pub(super) fn claim_of(set: &StatefulSet) -> Option<&PersistentVolumeClaim> {
    set.spec.as_ref()?.volume_claim_templates.as_ref()?.first()
}

/// The node ids of a StatefulSet.
pub(super) fn ordinals(set: &StatefulSet) -> Range<i32> {
    let spec = set.spec.as_ref();
    let first = spec.and_then(|spec| spec.ordinals.as_ref()?.start).unwrap_or(0);
    first..first + spec.and_then(|spec| spec.replicas).unwrap_or(0)
}
