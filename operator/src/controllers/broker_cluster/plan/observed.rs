//! What a stage knows. Requests are expensive and a settled cluster needs few, so a stage asks for each: it returns a [`Read`], and
//! runs again with the response.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use k8s_openapi::jiff::Timestamp;
use kube::{Resource, ResourceExt};
use millrace_client::{
    AlterConfigOp, BrokerNode, ClientError, Feature, LogDir, Move, RegisteredBroker, Sizes,
};
use millrace_crds::{
    BrokerCluster, BrokerClusterStatus, Condition, ConditionStatus, MigrationPhase, REPLACE_CA_ANNOTATION,
    SecurityPhase,
};

use super::action::Outcome;
use super::rebalance_state::State;
use super::replicas::Replicas;
use super::roll::ClusterState;
use super::secrets::Confidential;
use super::survey::{CopiedPartition, Survey, Verdicts};
use crate::certificates::authority::Ca;
use crate::controllers::broker_cluster::children::{BrokerPod, Children};
use crate::kafka::cluster::{ClusterObservation, Quorum};
use crate::kafka::configs::Configs;
use crate::kafka::monitor::{BrokerFaults, Health};
use crate::model::conditions::{READY, find};
use crate::model::names;
use crate::model::problem::Problem;
use crate::model::resource::ObjectKey;

/// The BrokerCluster, whose spec may be invalid.
#[derive(Clone, Copy)]
pub(crate) struct ClusterResource<'a> {
    pub(crate) key: &'a ObjectKey,
    pub(crate) object: &'a BrokerCluster,
    /// As last written.
    pub(crate) status: &'a BrokerClusterStatus,
}

impl<'a> ClusterResource<'a> {
    pub(crate) fn owner(self) -> OwnerReference {
        self.object.controller_owner_ref(&()).unwrap_or_default()
    }

    /// Whether the Secret with this name outlives the cluster. Clients that trust a CA need it as long as the volumes exist.
    pub(crate) fn retains_secret(self, name: &str) -> bool {
        self.retains_volumes() && name != names::tls_secret(&self.key.name)
    }

    pub(super) fn retains_volumes(self) -> bool {
        let spec = &self.object.spec;
        let of_pools = spec.pools.iter().flatten().filter_map(|pool| pool.storage.as_ref());
        self.is_migrating()
            || spec.storage.iter().chain(of_pools).any(|it| it.retain_on_delete != Some(false))
    }

    pub(crate) fn is_migrating(self) -> bool {
        self.object.spec.migration.is_some()
            && self.status.migration.as_ref().is_none_or(|it| it.phase != MigrationPhase::Completed)
    }

    pub(crate) fn last_phase(self) -> Option<SecurityPhase> {
        self.status.security.as_ref().map(|security| security.phase)
    }

    pub(crate) fn replace_request(self) -> &'a str {
        self.object.annotations().get(REPLACE_CA_ANNOTATION).map_or("", String::as_str)
    }

    pub(super) fn generation(self) -> Option<i64> {
        self.object.metadata.generation
    }

    pub(super) fn condition(self, type_: &str) -> Option<&'a Condition> {
        find(&self.status.conditions, type_)
    }

    /// Whether the cluster was ready with this spec.
    pub(super) fn is_settled(self) -> bool {
        let ready = self.condition(READY).filter(|ready| ready.status == ConditionStatus::True);
        ready.is_some_and(|ready| ready.observed_generation == self.generation())
    }
}

/// Observed anew for each stage.
pub(crate) struct Observed<'a> {
    pub(crate) resource: ClusterResource<'a>,
    /// The namespace of the operator, which may always connect to brokers.
    pub(crate) operator_namespace: &'a str,
    /// The namespaces whose pods may read the metrics of brokers.
    pub(crate) scrape_namespaces: &'a [String],
    /// For how long a broker must have been ready before another one may stop.
    pub(crate) restart_pause: Duration,
    pub(crate) now: Timestamp,
    pub(crate) health: Health,
    /// As of the monitor's last poll.
    pub(crate) cluster: Option<Arc<ClusterObservation>>,
    pub(crate) faults: BrokerFaults,
    /// Whether the operator connects with a certificate.
    pub(crate) uses_tls: bool,
    /// Whether other clusters wait for the upgrade of this one.
    pub(crate) is_upgrading: bool,
    /// Of the previous stage.
    pub(crate) outcome: Outcome,
    pub(crate) responses: Responses,
}

/// A request that changes nothing. An error ends the pass, unless its field in [`Responses`] has room for it.
#[derive(Debug)]
pub(crate) enum Read {
    Children,
    /// These pods with their faults.
    ProbedPods(Vec<BrokerPod>),
    /// The cluster that each of these brokers is in.
    ClusterIds(Vec<BrokerPod>),
    /// The size and the free space of the brokers' data directories.
    Disks,
    /// Why Kubernetes does not create the pods.
    PodRejection(Box<StatefulSet>),
    /// The disruption budgets that select the pod with this name.
    Budgets(String),
    RebalanceState,
    /// The properties file of one node in the existing ConfigMap; empty if there is none.
    Properties,
    /// By name.
    Secret(String),
    /// The cluster that is taken over.
    Survey,
    /// Compares these partitions in the background, and no others. The response has the results so far.
    Comparisons(Vec<CopiedPartition>),
    Features,
    RegisteredBrokers,
    Replicas,
    Sizes(Vec<BrokerNode>),
    /// The moves that balance the current sizes; `None` while the brokers do not report sizes.
    BalancingMoves(Replicas, Vec<BrokerNode>),
    Quorum,
    ClusterState,
    TieredTopics,
    /// The dynamic configs.
    Configs {
        are_all_running: bool,
    },
    /// Whether the brokers do not know one of these static configs.
    UnknownConfig(BTreeMap<String, String>),
    /// Whether these changes of all brokers would delete records that this `confirmDeletion` does not allow.
    Deletion(Vec<AlterConfigOp>, Option<String>),
    /// For each CA, the first broker that is not ready for the next step of its replacement.
    LateBrokers(Confidential<Box<[Option<Ca>; 2]>>, Vec<BrokerPod>),
}

/// The response to each [`Read`] of the stage; `None` until it has asked.
#[derive(Default)]
pub(crate) struct Responses {
    pub(crate) children: Option<Children>,
    pub(crate) probed_pods: Option<Vec<BrokerPod>>,
    pub(crate) cluster_ids: Option<BTreeMap<i32, String>>,
    pub(crate) disks: Option<BTreeMap<i32, Vec<LogDir>>>,
    pub(crate) pod_rejection: Option<Option<String>>,
    pub(crate) budgets: Option<Vec<PodDisruptionBudget>>,
    pub(crate) rebalance_state: Option<State>,
    pub(crate) properties: Option<String>,
    pub(crate) survey: Option<Result<Survey, String>>,
    pub(crate) comparisons: Option<Verdicts>,
    pub(crate) features: Option<Result<Vec<Feature>, ClientError>>,
    pub(crate) registered_brokers: Option<Vec<RegisteredBroker>>,
    pub(crate) replicas: Option<Replicas>,
    pub(crate) sizes: Option<Result<Sizes, ClientError>>,
    pub(crate) balancing_moves: Option<Option<Result<Vec<Move>, ClientError>>>,
    pub(crate) quorum: Option<Result<Quorum, ClientError>>,
    pub(crate) cluster_state: Option<ClusterState>,
    pub(crate) tiered_topics: Option<Vec<String>>,
    pub(crate) configs: Option<Result<Configs, ClientError>>,
    pub(crate) unknown_config: Option<Option<Problem>>,
    pub(crate) deletion: Option<Option<Problem>>,
    pub(crate) late_brokers: Option<[Option<i32>; 2]>,
    pub(crate) secrets: BTreeMap<String, Option<Secret>>,
}

impl Observed<'_> {
    pub(super) fn is_reachable(&self) -> bool {
        self.health == Health::Reachable
    }

    pub(super) fn has_controller(&self) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| cluster.quorum.leader.is_some())
    }

    /// In seconds since 1970.
    pub(super) fn now_seconds(&self) -> u64 {
        u64::try_from(self.now.as_second()).unwrap_or(0)
    }

    pub(super) fn secret(&self, name: &str) -> Result<Option<&Secret>, Read> {
        self.responses.secrets.get(name).map(Option::as_ref).ok_or_else(|| Read::Secret(name.to_owned()))
    }

    pub(super) fn children(&self) -> Result<&Children, Read> {
        self.responses.children.as_ref().ok_or(Read::Children)
    }

    pub(super) fn probed_pods(&self, pods: &[BrokerPod]) -> Result<&Vec<BrokerPod>, Read> {
        self.responses.probed_pods.as_ref().ok_or_else(|| Read::ProbedPods(pods.to_vec()))
    }

    pub(super) fn cluster_ids(&self, pods: Vec<BrokerPod>) -> Result<&BTreeMap<i32, String>, Read> {
        self.responses.cluster_ids.as_ref().ok_or(Read::ClusterIds(pods))
    }

    pub(super) fn disks(&self) -> Result<&BTreeMap<i32, Vec<LogDir>>, Read> {
        self.responses.disks.as_ref().ok_or(Read::Disks)
    }

    pub(super) fn pod_rejection(&self, set: &StatefulSet) -> Result<&Option<String>, Read> {
        self.responses.pod_rejection.as_ref().ok_or_else(|| Read::PodRejection(Box::new(set.clone())))
    }

    pub(super) fn budgets(&self, pod: &str) -> Result<&Vec<PodDisruptionBudget>, Read> {
        self.responses.budgets.as_ref().ok_or_else(|| Read::Budgets(pod.to_owned()))
    }

    pub(super) fn rebalance_state(&self) -> Result<&State, Read> {
        self.responses.rebalance_state.as_ref().ok_or(Read::RebalanceState)
    }

    pub(super) fn properties(&self) -> Result<&str, Read> {
        self.responses.properties.as_deref().ok_or(Read::Properties)
    }

    pub(super) fn survey(&self) -> Result<&Result<Survey, String>, Read> {
        self.responses.survey.as_ref().ok_or(Read::Survey)
    }

    pub(super) fn comparisons(&self, copies: Vec<CopiedPartition>) -> Result<&Verdicts, Read> {
        self.responses.comparisons.as_ref().ok_or(Read::Comparisons(copies))
    }

    pub(super) fn features(&self) -> Result<&Result<Vec<Feature>, ClientError>, Read> {
        self.responses.features.as_ref().ok_or(Read::Features)
    }

    pub(super) fn registered_brokers(&self) -> Result<&Vec<RegisteredBroker>, Read> {
        self.responses.registered_brokers.as_ref().ok_or(Read::RegisteredBrokers)
    }

    pub(super) fn replicas(&self) -> Result<&Replicas, Read> {
        self.responses.replicas.as_ref().ok_or(Read::Replicas)
    }

    pub(super) fn sizes(&self, brokers: &[BrokerNode]) -> Result<&Result<Sizes, ClientError>, Read> {
        self.responses.sizes.as_ref().ok_or_else(|| Read::Sizes(brokers.to_vec()))
    }

    pub(super) fn balancing_moves(
        &self,
        replicas: &Replicas,
        brokers: &[BrokerNode],
    ) -> Result<&Option<Result<Vec<Move>, ClientError>>, Read> {
        self.responses
            .balancing_moves
            .as_ref()
            .ok_or_else(|| Read::BalancingMoves(replicas.clone(), brokers.to_vec()))
    }

    pub(super) fn quorum(&self) -> Result<&Result<Quorum, ClientError>, Read> {
        self.responses.quorum.as_ref().ok_or(Read::Quorum)
    }

    pub(super) fn cluster_state(&self) -> Result<&ClusterState, Read> {
        self.responses.cluster_state.as_ref().ok_or(Read::ClusterState)
    }

    pub(super) fn tiered_topics(&self) -> Result<&Vec<String>, Read> {
        self.responses.tiered_topics.as_ref().ok_or(Read::TieredTopics)
    }

    pub(super) fn configs(&self, are_all_running: bool) -> Result<&Result<Configs, ClientError>, Read> {
        self.responses.configs.as_ref().ok_or(Read::Configs { are_all_running })
    }

    pub(super) fn unknown_config(
        &self,
        configs: &BTreeMap<String, String>,
    ) -> Result<&Option<Problem>, Read> {
        self.responses.unknown_config.as_ref().ok_or_else(|| Read::UnknownConfig(configs.clone()))
    }

    pub(super) fn deletion(&self, changes: Vec<AlterConfigOp>) -> Result<&Option<Problem>, Read> {
        let confirmed = &self.resource.object.spec.confirm_deletion;
        self.responses.deletion.as_ref().ok_or_else(|| Read::Deletion(changes, confirmed.clone()))
    }

    pub(super) fn late_brokers(
        &self,
        cas: [Option<&Ca>; 2],
        pods: &[BrokerPod],
    ) -> Result<&[Option<i32>; 2], Read> {
        self.responses.late_brokers.as_ref().ok_or_else(|| {
            Read::LateBrokers(Confidential(Box::new(cas.map(|ca| ca.cloned()))), pods.to_vec())
        })
    }
}
