//! Reconciles BrokerClusters: for each stage of `plan`, observes what it needs and executes its actions.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::core::PartialObjectMeta;
use kube::runtime::controller::{Action, Controller as Runner};
use kube::runtime::reflector::ObjectRef;
use millrace_crds::{BrokerCluster, ConditionStatus, NEEDS_PLAINTEXT, SecurityPhase};

use super::ValidatedCluster;
use super::children::Children;
use super::claims::Claim;
use super::execute::Executor;
use super::execute::volumes::ClaimDeleter;
use super::migration::{self, Migration};
use super::observe::comparisons::Comparisons;
use super::observe::formats::RecordFormats;
use super::observe::{self, Observer};
use super::plan::action::{self, Outcome};
use super::plan::observed::{ClusterResource, Observed, Responses};
use super::plan::pass::Pass;
use super::plan::secrets::Certificates;
use super::plan::volumes::UnboundClaims;
use super::plan::{certificates, phase, pools, stages, support};
use super::upgrades::Upgrades;
use super::validate::{validate_existing, validate_new};
use crate::certificates::now;
use crate::kafka::monitor::{ClusterMonitor, Health};
use crate::kafka::throughput::MetricsClient;
use crate::kubernetes::apply::{AppliedObjects, Child};
use crate::kubernetes::error::ReconcileError;
use crate::kubernetes::stored::Stored;
use crate::kubernetes::{namespaced, watches};
use crate::model::conditions::{READY, UPGRADING, find, has};
use crate::model::names::{self, bootstrap};
use crate::model::resource::{MANAGED_BY, ObjectKey, is_deleted};
use crate::runtime::context::Context;
use crate::runtime::controller::{Controller, Reconciler, warn_once};
use crate::runtime::index::{ClusterEntry, ReconcileQueue};

/// The DNS servers of GKE and AKS let clients cache the address of a pod for 30 seconds.
pub(crate) const RESTART_PAUSE: Duration = Duration::from_secs(35);

pub(crate) struct BrokerClusterController {
    context: Arc<Context>,
    /// The default image of brokers.
    image: String,
    /// The namespace of the operator, which may always connect to brokers.
    operator_namespace: String,
    scrape_namespaces: Vec<String>,
    restart_pause: Duration,
    applied: AppliedObjects,
    metrics: MetricsClient,
    comparisons: Comparisons,
    formats: RecordFormats,
    pub upgrades: Upgrades,
}

impl BrokerClusterController {
    pub(crate) fn new(context: Arc<Context>, image: String, operator_namespace: String) -> Self {
        let (applied, upgrades) = (AppliedObjects::default(), Upgrades::default());
        let (metrics, comparisons) = (MetricsClient::default(), Comparisons::default());
        let (formats, restart_pause) = (RecordFormats::default(), RESTART_PAUSE);
        Self {
            context,
            image,
            operator_namespace,
            scrape_namespaces: Vec::new(),
            restart_pause,
            applied,
            metrics,
            comparisons,
            formats,
            upgrades,
        }
    }

    /// Sets the namespaces whose pods may read the metrics of brokers.
    pub(crate) fn with_scrape_namespaces(self, mut scrape_namespaces: Vec<String>) -> Self {
        scrape_namespaces.retain(|namespace| !namespace.is_empty());
        Self { scrape_namespaces, ..self }
    }

    /// Sets for how long a broker must have been ready before another one may stop.
    pub(crate) fn with_restart_pause(self, restart_pause: Duration) -> Self {
        Self { restart_pause, ..self }
    }
}

impl Controller for BrokerClusterController {
    type Resource = BrokerCluster;
    const CONCURRENCY: u16 = 16;

    fn context(&self) -> &Context {
        &self.context
    }

    fn queue(&self) -> &ReconcileQueue {
        &self.context.index.cluster_queue
    }

    fn changed(&self, key: &ObjectKey, cluster: Option<&BrokerCluster>) {
        let upgrading = cluster.and_then(|cluster| find(&cluster.status.as_ref()?.conditions, UPGRADING));
        if upgrading.is_some_and(|upgrading| upgrading.reason == "InProgress") {
            self.upgrades.resume(key);
        }
        self.context.index.set_cluster(key, cluster.map(|cluster| entry(key, cluster)));
    }

    fn deleted(&self, key: &ObjectKey, cluster: Option<&BrokerCluster>) {
        self.context.index.remove_cluster(key);
        self.context.monitors.remove(key);
        self.context.certificates.remove(key);
        self.applied.forget(key);
        self.comparisons.stop(key);
        self.formats.forget(key);
        self.queue().add(self.upgrades.finish(key));
        let (context, key, cluster) = (Arc::clone(&self.context), key.clone(), cluster.cloned());
        tokio::spawn(async move {
            let uid = cluster.as_ref().and_then(ResourceExt::uid);
            let claims = ClaimDeleter { context: &context, cluster: &key, uid };
            let mut result = claims.delete_unbound(&UnboundClaims::All).await;
            if let Some(cluster) = &cluster {
                result = result.and(claims.delete_with(cluster).await);
            }
            if let Err(error) = result {
                tracing::warn!(cluster = %key, %error, "volume claims of the deleted cluster may remain");
            }
        });
    }

    async fn reconcile(reconciler: &mut Reconciler<'_, Self>) -> Result<Action, ReconcileError> {
        let (object, key) = (reconciler.object, reconciler.key.clone());
        let observed = reconciler.validate_and_observe().await;
        let phase = match &observed {
            Ok((cluster, ..)) => cluster.phase,
            Err(_) => reconciler.resource().last_phase().unwrap_or_default(),
        };
        let strimzi = observed.as_ref().ok().and_then(|(cluster, ..)| cluster.migration.as_ref());
        let certificates = reconciler.keep_certificates(phase, strimzi.filter(|it| !it.has_joined())).await;
        if certificates.is_err() || matches!(observed, Err(ReconcileError::Rejected(_))) {
            reconciler.allow_evictions().await?;
        }
        let certificates = certificates?;
        // The status in the watch may be older than the phase.
        let entry =
            ClusterEntry { needs_certificate: phase > SecurityPhase::AcceptingTls, ..entry(&key, object) };
        let monitor = reconciler.context.monitors.get(&key, &entry)?;
        monitor.set_reassignment_limit(entry.reassignment_limit);
        let (cluster, children, claims) = observed?;
        // Topics wait for the first response anyway.
        if monitor.set_topic_defaults(cluster.topic_defaults()) && monitor.health() != Health::Unknown {
            reconciler.context.index.enqueue_dependents(&key);
        }
        // A restarted operator would otherwise clear the quorum and the replicas in the status, and set them again.
        if let Some(wait) = monitor.first_poll_wait()
            && has(&reconciler.status.conditions, READY, ConditionStatus::True)
        {
            return Err(ReconcileError::Postponed(wait));
        }
        if cluster.is_open_by_default() {
            let note = format!("any admitted pod can use all topics without a login; {NEEDS_PLAINTEXT}");
            warn_once::<Self>(reconciler.context, &key, &object.metadata, "PlaintextOpen", note).await;
        }
        let mut pass = Pass::new(cluster, children, certificates);
        pass.claims = claims;
        let result = monitor.while_open(reconciler.run_stages(&mut pass, &monitor)).await;
        if let Some(rest) = pass.rest_of_pause() {
            reconciler.controller.queue().add_after(key, rest);
        }
        result
    }

    async fn pause(reconciler: &mut Reconciler<'_, Self>) -> Result<(), ReconcileError> {
        reconciler.allow_evictions().await?;
        let phase = reconciler.resource().last_phase().unwrap_or_default();
        if phase > SecurityPhase::AcceptingTls {
            let found = observe::secrets::certificates(
                &reconciler.context.client,
                reconciler.resource(),
                phase,
                None,
            )
            .await?;
            reconciler.execute(vec![certificates::use_while_paused(found)], None).await?;
        }
        Ok(())
    }

    /// Kubernetes deletes the objects of the cluster.
    async fn cleanup(_: &mut Reconciler<'_, Self>) -> Result<Action, ReconcileError> {
        Ok(Action::await_change())
    }

    fn watch_children(&self, runner: Runner<Stored<BrokerCluster>>) -> Runner<Stored<BrokerCluster>> {
        let runner = self.watch::<StatefulSet>(runner);
        let runner = self.watch::<Pod>(runner);
        let runner = self.watch::<Service>(runner);
        let runner = self.watch::<PartialObjectMeta<PersistentVolumeClaim>>(runner);
        let runner = self.watch::<PartialObjectMeta<ConfigMap>>(runner);
        let runner = self.watch::<PartialObjectMeta<ServiceAccount>>(runner);
        let runner = self.watch::<PartialObjectMeta<PodDisruptionBudget>>(runner);
        self.watch::<PartialObjectMeta<NetworkPolicy>>(runner)
    }
}

impl BrokerClusterController {
    /// Reconciles the cluster when one of its objects changes.
    fn watch<K: Child + Send + Sync + 'static>(
        &self,
        runner: Runner<Stored<BrokerCluster>>,
    ) -> Runner<Stored<BrokerCluster>> {
        let apis = namespaced::<K>(&self.context.client, &self.context.namespaces);
        let children = watches::children(apis, &format!("{}={}", MANAGED_BY.0, MANAGED_BY.1));
        runner.watches_stream(children, |child| {
            let cluster = child.labels().get(names::INSTANCE_LABEL)?;
            Some(ObjectRef::new(cluster).within(&child.namespace()?))
        })
    }
}

fn entry(key: &ObjectKey, cluster: &BrokerCluster) -> ClusterEntry {
    let security = cluster.status.as_ref().and_then(|status| status.security.as_ref());
    ClusterEntry {
        uid: cluster.uid().unwrap_or_default(),
        is_deleted: is_deleted(cluster),
        bootstrap: bootstrap(key),
        reassignment_limit: cluster.spec.rebalance.as_ref().and_then(|rebalance| rebalance.bytes_per_second),
        allowed_namespaces: cluster.spec.allowed_namespaces.clone().unwrap_or_default(),
        security: cluster.spec.security.clone(),
        has_object_storage: cluster.spec.object_storage.is_some(),
        is_migrating: migration::operator_address(key, cluster).is_some(),
        keeps_subjects: migration::effective_spec(&cluster.spec).is_some(),
        needs_certificate: security.is_some_and(|security| security.phase > SecurityPhase::AcceptingTls),
    }
}

impl Reconciler<'_, BrokerClusterController> {
    async fn run_stages(
        &mut self,
        pass: &mut Pass,
        monitor: &ClusterMonitor,
    ) -> Result<Action, ReconcileError> {
        let (context, controller) = (self.context, self.controller);
        let (metrics, comparisons) = (&controller.metrics, &controller.comparisons);
        let observer =
            Observer { client: &context.client, monitor, metrics, comparisons, formats: &controller.formats };
        let mut outcome = Outcome::default();
        while let Some(stage) = stages::next(pass) {
            let mut seen = self.observed(monitor, outcome);
            let actions = loop {
                match stage(pass, &seen) {
                    Ok(actions) => break actions,
                    Err(read) => observer.read(read, &pass.cluster, &mut seen.responses).await?,
                }
            };
            drop(seen);
            outcome = self.execute(actions, Some(monitor)).await?;
        }
        Ok(Action::requeue(pass.requeue))
    }

    async fn validate_and_observe(&self) -> Result<(ValidatedCluster, Children, Vec<Claim>), ReconcileError> {
        let (owner, spec) = (self.resource().owner(), &self.object.spec);
        phase::check_required(self.object.annotations(), spec.security.is_some())?;
        support::check_required(self.object)?;
        let mut cluster =
            validate_existing(self.key.clone(), owner, spec, &self.controller.image, &self.status.listeners)?;
        let (children, claims) = observe::with_claims(&self.context.client, &cluster).await?;
        if children.stateful_set.is_none() && self.status.cluster_id.is_none() {
            validate_new(spec)?;
        }
        pools::add_removed(&mut cluster, &children)?;
        observe::migration::load_state(&self.context.client, &mut cluster, &children, self.resource())
            .await?;
        cluster.phase = phase::current(&cluster, &children, self.resource().last_phase())?;
        Ok((cluster, children, claims))
    }

    /// `None` for a cluster without security. `strimzi` is the migration whose CAs replace the cluster's own.
    async fn keep_certificates(
        &mut self,
        phase: SecurityPhase,
        strimzi: Option<&Migration>,
    ) -> Result<Option<Certificates>, ReconcileError> {
        if !certificates::are_needed(self.resource(), phase) {
            self.execute(vec![action::Action::ForgetCertificates], None).await?;
            return Ok(None);
        }
        let mut found =
            observe::secrets::certificates(&self.context.client, self.resource(), phase, strimzi).await?;
        let actions = certificates::keep(self.resource(), &mut found, now());
        self.execute(actions, None).await?;
        Ok(Some(found))
    }

    async fn allow_evictions(&mut self) -> Result<(), ReconcileError> {
        let budget = observe::disruption_budget(&self.context.client, &self.key).await?;
        let actions = stages::allow_evictions(self.resource(), budget)?;
        self.execute(actions, None).await.map(drop)
    }

    fn resource(&self) -> ClusterResource<'_> {
        ClusterResource { key: &self.key, object: self.object, status: &self.status }
    }

    /// What is known without a request.
    fn observed(&self, monitor: &ClusterMonitor, outcome: Outcome) -> Observed<'_> {
        Observed {
            resource: self.resource(),
            operator_namespace: &self.controller.operator_namespace,
            scrape_namespaces: &self.controller.scrape_namespaces,
            restart_pause: self.controller.restart_pause,
            now: Timestamp::now(),
            health: monitor.health(),
            cluster: monitor.cluster(),
            faults: monitor.faults(),
            uses_tls: monitor.tls().is_some(),
            is_upgrading: self.controller.upgrades.is_in_progress(&self.key),
            outcome,
            responses: Responses::default(),
        }
    }

    async fn execute(
        &mut self,
        actions: Vec<action::Action>,
        monitor: Option<&ClusterMonitor>,
    ) -> Result<Outcome, ReconcileError> {
        let BrokerClusterController { applied, upgrades, .. } = self.controller;
        Executor { reconciler: self, applied, upgrades, monitor }.execute(actions).await
    }
}
