//! Reads everything that the plan needs: here the Kubernetes objects of a cluster, and in the submodules its brokers and Secrets.

pub(crate) mod brokers;
pub(super) mod comparisons;
pub(super) mod formats;
pub(super) mod migration;
mod probe;
pub(super) mod secrets;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, ContainerStatus, PersistentVolumeClaim, Pod, PodCondition};
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::api::ListParams;
use kube::core::{Selector, SelectorExt};
use kube::{Api, Client, ResourceExt};
use millrace_client::{ConfigResource, ResourceKind};

use super::ValidatedCluster;
use super::children::{BrokerPod, Children, PodState, STUCK, Volume, ordinals};
use super::claims::{Claim, is_unbound, may_have_data};
use super::plan::observed::{Read, Responses};
use super::plan::rebalance_state::{self, State};
use super::security::PHASE_ANNOTATION;
use crate::kafka::cluster::{configs, quorum};
use crate::kafka::confirm_deletion;
use crate::kafka::monitor::ClusterMonitor;
use crate::kafka::throughput::MetricsClient;
use crate::kafka::topics;
use crate::kubernetes::apply::{list, ownership_conflict};
use crate::kubernetes::error::ReconcileError;
use crate::model::names::{self, LISTENER_LABEL, POOL_LABEL, label_query};
use crate::model::resource::{ObjectKey, is_deleted};
use brokers::{REQUEST_TIMEOUT, VOTERS_TIMEOUT};

/// How long a pod can be unscheduled, or run after it should have stopped, before this is reported. Pods often wait some seconds
/// for their volume.
const POD_GRACE: SignedDuration = SignedDuration::from_secs(60);
/// How long a pod can wait for its volumes, its network and its image before this is reported. Clouds can need a minute or two to attach a volume.
const CREATION_GRACE: SignedDuration = SignedDuration::from_secs(180);
/// The name of the broker's container.
const BROKER: &str = "broker";
const EVENTS_MAX: u32 = 500;

pub(super) struct Observer<'a> {
    pub(super) client: &'a Client,
    pub(super) monitor: &'a ClusterMonitor,
    pub(super) metrics: &'a MetricsClient,
    pub(super) comparisons: &'a comparisons::Comparisons,
    pub(super) formats: &'a formats::RecordFormats,
}

impl Observer<'_> {
    /// Adds the response to `found`.
    pub(super) async fn read(
        &self,
        read: Read,
        cluster: &ValidatedCluster,
        found: &mut Responses,
    ) -> Result<(), ReconcileError> {
        let (client, admin) = (self.client, self.monitor.admin());
        match read {
            Read::Children => found.children = Some(observe(client, cluster).await?),
            Read::ProbedPods(mut pods) => {
                probe::probe(cluster, &mut pods, self.monitor.tls()).await;
                found.probed_pods = Some(pods);
            }
            Read::ClusterIds(pods) => {
                found.cluster_ids = Some(probe::cluster_ids(cluster, &pods, self.monitor.tls()).await)
            }
            Read::Disks => found.disks = Some(brokers::disks(admin).await),
            Read::PodRejection(set) => found.pod_rejection = Some(pod_rejection(client, &set).await?),
            Read::Budgets(pod) => found.budgets = Some(budgets_of(client, &cluster.key, &pod).await?),
            Read::RebalanceState => {
                let api: Api<ConfigMap> = Api::namespaced(client.clone(), &cluster.key.namespace);
                let map = api.get_opt(&rebalance_state::name(cluster)).await?;
                found.rebalance_state = Some(State::from_config_map(map, cluster));
            }
            Read::Properties => {
                let api: Api<ConfigMap> = Api::namespaced(client.clone(), &cluster.key.namespace);
                let map = api.get_opt(&names::broker(&cluster.key.name)).await?;
                found.properties =
                    Some(map.and_then(|map| map.data?.into_values().next()).unwrap_or_default());
            }
            Read::Secret(name) => {
                let secret = secrets::secret(client, &cluster.key, &name).await?;
                found.secrets.insert(name, secret);
            }
            Read::Survey => {
                found.survey = Some(migration::survey(client, cluster, admin, self.formats).await)
            }
            Read::Comparisons(copies) => {
                let rate = self.monitor.reassignment_limit();
                found.comparisons = Some(self.comparisons.follow(&cluster.key, admin, copies, rate));
            }
            Read::Features => {
                let described = admin.within(REQUEST_TIMEOUT).describe_features().await;
                found.features = Some(described.map(|(features, _)| features));
            }
            Read::RegisteredBrokers => found.registered_brokers = Some(admin.registered_brokers().await?),
            Read::Replicas => found.replicas = Some(brokers::all_replicas(admin).await?),
            Read::Sizes(nodes) => found.sizes = Some(admin.within(REQUEST_TIMEOUT).sizes(&nodes).await),
            Read::BalancingMoves(replicas, nodes) => {
                found.balancing_moves = Some(match admin.within(REQUEST_TIMEOUT).sizes(&nodes).await {
                    Err(error) if error.is_retriable() => None,
                    sizes => Some(brokers::balancing_moves(replicas, nodes, sizes?).await),
                });
            }
            Read::Quorum => found.quorum = Some(quorum(&admin.within(VOTERS_TIMEOUT)).await),
            Read::ClusterState => found.cluster_state = Some(brokers::cluster_state(cluster, admin).await?),
            Read::TieredTopics => found.tiered_topics = Some(topics::tiered(admin).await?),
            Read::Configs { are_all_running } => {
                found.configs = Some(configs(&brokers::for_configs(admin, are_all_running)).await)
            }
            Read::UnknownConfig(configs) => {
                found.unknown_config = Some(brokers::unknown_config(admin, &configs).await?)
            }
            Read::Deletion(changes, confirmed) => {
                let all_brokers = ConfigResource { kind: ResourceKind::Broker, name: String::new() };
                let at_risk = admin.records_at_risk(&all_brokers, &changes);
                found.deletion = Some(confirm_deletion::check(at_risk, &changes, confirmed.as_deref()).await);
            }
            Read::LateBrokers(cas, pods) => {
                let mut late = [None, None];
                for (index, ca) in cas.0.iter().enumerate() {
                    let Some(ca) = ca else { continue };
                    late[index] = brokers::late_broker(self.metrics, cluster, &pods, ca, index == 1).await;
                }
                found.late_brokers = Some(late);
            }
        }
        Ok(())
    }
}

pub(super) async fn disruption_budget(
    client: &Client,
    cluster: &ObjectKey,
) -> Result<Option<PodDisruptionBudgetSpec>, ReconcileError> {
    let api: Api<PodDisruptionBudget> = Api::namespaced(client.clone(), &cluster.namespace);
    Ok(api.get_opt(&names::broker(&cluster.name)).await?.and_then(|budget| budget.spec))
}

/// All disruption budgets that select a pod.
pub(super) async fn budgets_of(
    client: &Client,
    cluster: &ObjectKey,
    pod: &str,
) -> kube::Result<Vec<PodDisruptionBudget>> {
    // The operator has no permission for `get`.
    let by_name = ListParams::default().fields(&format!("metadata.name={pod}"));
    let pods: Api<Pod> = Api::namespaced(client.clone(), &cluster.namespace);
    let Some(pod) = pods.list_metadata(&by_name).await?.items.pop() else { return Ok(Vec::new()) };
    let api: Api<PodDisruptionBudget> = Api::namespaced(client.clone(), &cluster.namespace);
    let mut budgets = api.list(&ListParams::default()).await?.items;
    budgets.retain(|budget| {
        let selector = budget.spec.as_ref().and_then(|spec| Selector::try_from(spec.selector.clone()?).ok());
        selector.is_some_and(|selector| selector.matches(pod.labels()))
    });
    Ok(budgets)
}

pub(crate) async fn observe(client: &Client, cluster: &ValidatedCluster) -> Result<Children, ReconcileError> {
    Ok(with_claims(client, cluster).await?.0)
}

pub(super) async fn with_claims(
    client: &Client,
    cluster: &ValidatedCluster,
) -> Result<(Children, Vec<Claim>), ReconcileError> {
    let (namespace, name) = (&cluster.key.namespace, &cluster.key.name);
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), namespace);
    let stateful_set = sets.get_opt(&names::broker(name)).await?;
    // The StatefulSet of a deleted predecessor can vanish during this pass, which would have skipped the checks of a new cluster.
    if let Some(set) = &stateful_set
        && let Some(reason) = ownership_conflict(&set.metadata, &cluster.owner.uid)
    {
        let message = format!("StatefulSet {} exists already: {reason}", set.name_any());
        return Err(ReconcileError::NameConflict(message));
    }
    let labels = label_query(name);
    let mut pool_sets: Vec<StatefulSet> = list(client, namespace, &format!("{labels},{POOL_LABEL}")).await?;
    pool_sets
        .retain(|set| !is_deleted(set) && ownership_conflict(&set.metadata, &cluster.owner.uid).is_none());
    let pods: Vec<Pod> = list(client, namespace, &labels).await?;
    let mut claims: Vec<PersistentVolumeClaim> = list(client, namespace, &labels).await?;
    let bound = claims.iter().filter_map(Claim::new).collect();
    claims.retain(|_| cluster.storage.is_some());
    let listener_services = list(client, namespace, &format!("{labels},{LISTENER_LABEL}")).await?;
    let mut children = Children { stateful_set, pool_sets, listener_services, ..Children::default() };
    let revision = |pod: &Pod| {
        let name = pod.name_any();
        let parent = name.rsplit_once('-')?.0;
        let set = children.stateful_sets().find(|set| set.name_any() == parent)?;
        set.status.as_ref()?.update_revision.as_deref()
    };
    let now = Timestamp::now();
    let pods = pods.iter().filter_map(|pod| broker_pod(cluster, pod, revision(pod), now));
    let mut pods: Vec<BrokerPod> = pods.collect();
    pods.sort_by_key(|pod| pod.state.broker);
    children.pods = pods;
    children.claims_with_data = claims.iter().filter(has_data).map(ResourceExt::name_any).collect();
    let outside_pools = claims.iter().filter(|claim| cluster.main_set().has_claim(&claim.name_any()));
    children.brokers_with_data = brokers_with_data(&Vec::from_iter(outside_pools.cloned()));
    // Volumes of removed brokers may remain.
    let existing =
        children.stateful_sets().flat_map(|set| ordinals(set).map(|id| format!("{}-{id}", set.name_any())));
    let used = BTreeSet::from_iter(existing.chain(cluster.nodes().map(|id| cluster.pod_name(id))));
    let is_used = |claim: &&PersistentVolumeClaim| {
        claim.name_any().split_once('-').is_some_and(|(_, pod)| used.contains(pod))
    };
    children.volumes = claims.iter().filter(is_used).map(volume).collect();
    let unused = claims.iter().filter(|claim| !is_used(claim) && is_unbound(claim));
    let unused = unused.filter(|claim| claim.metadata.deletion_timestamp.is_none());
    children.unused_claims = unused.map(ResourceExt::name_any).collect();
    let secured = claims.iter().filter(|claim| claim.annotations().contains_key(PHASE_ANNOTATION));
    children.secured_volumes = secured.map(ResourceExt::name_any).collect();
    Ok((children, bound))
}

/// Why the pods of a StatefulSet cannot be created, such as a quota. Kubernetes reports that only in Events.
pub(crate) async fn pod_rejection(
    client: &Client,
    set: &StatefulSet,
) -> Result<Option<String>, ReconcileError> {
    let api: Api<Event> = Api::namespaced(client.clone(), &set.namespace().unwrap_or_default());
    let regarding = format!("regarding.uid={}", set.uid().unwrap_or_default());
    let events = api.list(&ListParams::default().fields(&regarding).limit(EVENTS_MAX)).await?.items;
    Ok(first_rejection(&events, &set.name_any(), ordinals(set).end))
}

/// The error of the first of the StatefulSet's pods that was not created.
fn first_rejection(events: &[Event], set: &str, pods: i32) -> Option<String> {
    let (prefix, mut by_pod) = (format!("Pod {set}-"), BTreeMap::<i32, Vec<Event>>::new());
    for event in events {
        let pod = || event.note.as_ref()?.split_once(&prefix)?.1.split(' ').next()?.parse().ok();
        if let Some(pod) = pod().filter(|pod: &i32| *pod < pods) {
            by_pod.entry(pod).or_default().push(event.clone());
        }
    }
    by_pod.values().find_map(|events| last_rejection(events))
}

/// The error of the last creation; `None` if it succeeded.
fn last_rejection(events: &[Event]) -> Option<String> {
    let creations = events.iter().filter_map(|event| {
        let failed = match event.reason.as_deref()? {
            "FailedCreate" => true,
            "SuccessfulCreate" => false,
            _ => return None,
        };
        let series = event.series.as_ref().map(|series| series.last_observed_time.0);
        let last = series.or(event.deprecated_last_timestamp.as_ref().map(|time| time.0));
        // At equal times, a failure counts as the last event: the volume claim is created before the pod.
        Some((last.or(event.event_time.as_ref().map(|time| time.0)), failed, event.note.as_deref()?))
    });
    let (_, failed, note) = creations.max()?;
    // "create Pod main-broker-0 in StatefulSet main-broker failed error: pods ... is forbidden: ..."
    failed.then(|| note.split_once(" failed error: ").map_or(note, |(_, error)| error).to_owned())
}

/// `None` for a pod that is not a node of the cluster.
fn broker_pod(
    cluster: &ValidatedCluster,
    pod: &Pod,
    revision: Option<&str>,
    now: Timestamp,
) -> Option<BrokerPod> {
    let (name, labels) = (pod.name_any(), pod.labels());
    let (own, (set, broker)) = (&cluster.key.name, name.rsplit_once('-')?);
    let expected = labels.get(POOL_LABEL).map_or_else(|| names::broker(own), |pool| names::pool(own, pool));
    let broker = broker.parse().ok().filter(|_| set == expected)?;
    let ready = condition(pod, "Ready", "True");
    let is_current =
        revision.is_none() || labels.get("controller-revision-hash").map(String::as_str) == revision;
    let rack = cluster.rack_key.as_ref().and_then(|key| labels.get(key));
    Some(BrokerPod {
        state: PodState {
            broker,
            is_current,
            is_ready: ready.is_some(),
            waits_for_sidecar: containers(pod).any(|one| one.name == BROKER && one.ready)
                && containers(pod).any(|one| !one.ready),
            is_deleted: pod.metadata.deletion_timestamp.is_some(),
            is_new: pod
                .metadata
                .creation_timestamp
                .as_ref()
                .is_some_and(|at| now.duration_since(at.0) < POD_GRACE),
            fault: None,
        },
        ip: pod.status.as_ref().and_then(|status| status.pod_ip.as_ref()?.parse().ok()),
        rack: rack.filter(|rack| !rack.is_empty()).cloned(),
        uid: pod.uid().unwrap_or_default(),
        node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
        ready_since: ready.and_then(since),
        problem: if ready.is_some() { None } else { pod_problem(pod, now) },
        name,
    })
}

fn has_data(claim: &&PersistentVolumeClaim) -> bool {
    !is_deleted(*claim) && may_have_data(claim)
}

fn brokers_with_data(claims: &[PersistentVolumeClaim]) -> i32 {
    claims
        .iter()
        .filter(has_data)
        .filter_map(|claim| broker_of(&claim.name_any()))
        .max()
        .map_or(0, |id| id + 1)
}

/// The broker that uses a volume claim.
fn broker_of(claim: &str) -> Option<i32> {
    claim.rsplit_once('-')?.1.parse().ok()
}

fn condition<'a>(pod: &'a Pod, type_: &str, status: &str) -> Option<&'a PodCondition> {
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|one| one.type_ == type_ && one.status == status)
}

fn since(condition: &PodCondition) -> Option<Timestamp> {
    condition.last_transition_time.as_ref().map(|time| time.0)
}

fn pod_problem(pod: &Pod, now: Timestamp) -> Option<String> {
    if let Some(end) = &pod.metadata.deletion_timestamp
        && now.duration_since(end.0) >= POD_GRACE
    {
        let node = pod.spec.as_ref()?.node_name.as_deref().unwrap_or_default();
        return Some(format!(
            "{STUCK}, because node {node} does not respond. If the node is off for good, run kubectl -n {} delete pod {} --force",
            pod.namespace().unwrap_or_default(),
            pod.name_any()
        ));
    }
    if let Some(unscheduled) = condition(pod, "PodScheduled", "False") {
        let lasts = since(unscheduled).is_none_or(|since| now.duration_since(since) >= POD_GRACE);
        return lasts
            .then(|| format!("not scheduled: {}", unscheduled.message.as_deref().unwrap_or_default()));
    }
    if let Some(since) = condition(pod, "PodReadyToStartContainers", "False").and_then(since)
        && now.duration_since(since) >= CREATION_GRACE
    {
        return Some(format!(
            "it has waited for its volumes, its network or its image for three minutes. Run kubectl -n {} events --for pod/{}",
            pod.namespace().unwrap_or_default(),
            pod.name_any()
        ));
    }
    let limits =
        pod.spec.as_ref()?.containers.first()?.resources.as_ref().and_then(|all| all.limits.as_ref());
    let memory_limit = limits.and_then(|limits| limits.get("memory")).map(|limit| limit.0.as_str());
    containers(pod).find_map(|one| match one.name.as_str() {
        BROKER => container_problem(one, memory_limit),
        _ if one.ready => None,
        name => Some(format!("container {name}: {}", container_problem(one, None)?)),
    })
}

/// Init containers first.
fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status.iter().flat_map(|it| it.init_container_statuses.iter().chain(&it.container_statuses).flatten())
}

/// How the container exited, with the last line of its termination message, and why it is waiting.
fn container_problem(status: &ContainerStatus, memory_limit: Option<&str>) -> Option<String> {
    let current = status.state.as_ref();
    let last = status.last_state.as_ref().and_then(|state| state.terminated.as_ref());
    let exit = current.and_then(|state| state.terminated.as_ref()).or(last).and_then(|exit| {
        if exit.reason.as_deref() == Some("OOMKilled") {
            return Some(match memory_limit {
                Some(limit) => format!(
                    "OOMKilled: the broker exceeded its memory limit of {limit} (spec.resources.limits.memory)"
                ),
                None if status.name != BROKER => "OOMKilled".to_owned(),
                None => "OOMKilled: the node ran out of memory".to_owned(),
            });
        }
        let message = exit.message.as_deref()?.trim().lines().last()?;
        Some(format!("exit code {}: {message}", exit.exit_code))
    });
    let waiting = current.and_then(|state| state.waiting.as_ref()).and_then(|waiting| {
        let reason = waiting.reason.as_ref()?;
        let is_usual = ["ContainerCreating", "PodInitializing"].contains(&reason.as_str());
        let message = waiting.message.as_ref().map(|message| format!(": {message}")).unwrap_or_default();
        (!is_usual).then(|| format!("{reason}{message}"))
    });
    exit.into_iter().chain(waiting).reduce(|exit, waiting| format!("{exit}; {waiting}"))
}

/// The conditions of a volume claim that describe its expansion, the most telling first.
const RESIZE_CONDITIONS: [&str; 4] =
    ["ControllerResizeError", "NodeResizeError", "FileSystemResizePending", "Resizing"];

fn volume(claim: &PersistentVolumeClaim) -> Volume {
    let requests = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
    let status = claim.status.clone().unwrap_or_default();
    let resizing = status.allocated_resource_statuses.as_ref().and_then(|statuses| statuses.get("storage"));
    let condition = RESIZE_CONDITIONS.into_iter().find_map(|type_| {
        status
            .conditions
            .iter()
            .flatten()
            .find(|condition| condition.type_ == type_ && condition.status == "True")
            .cloned()
    });
    let attributes_class = claim.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.clone());
    Volume {
        name: claim.name_any(),
        requested: requests.and_then(|requests| requests.get("storage")).cloned().unwrap_or_default().0,
        capacity: status.capacity.and_then(|capacity| capacity.get("storage").map(|size| size.0.clone())),
        message: condition
            .map(|condition| condition.message.filter(|text| !text.is_empty()).unwrap_or(condition.type_)),
        // ControllerResizeInfeasible or NodeResizeInfeasible.
        is_infeasible: resizing.is_some_and(|resizing| resizing.ends_with("Infeasible")),
        modification: status
            .modify_volume_status
            .filter(|modification| modification.target_volume_attributes_class_name == attributes_class)
            .map(|modification| modification.status),
        attributes_class,
        current_attributes_class: status.current_volume_attributes_class_name,
        released_with_pod: claim
            .metadata
            .deletion_timestamp
            .as_ref()
            .and_then(|_| claim.spec.as_ref()?.volume_name.clone()),
    }
}

#[cfg(test)]
pub(super) mod tests;
