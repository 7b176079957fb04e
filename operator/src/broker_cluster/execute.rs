//! Makes the planned changes to the Kubernetes objects of a cluster.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::{Api, Resource, ResourceExt};
use millrace_crds::{BrokerClusterSpec, Condition};
use serde_json::json;

use super::observe::Children;
use super::plan::objects::{Change, Kind};
use super::reconcile::BrokerClusterController;
use super::status::storage_resized;
use super::validate::validate;
use super::{ValidatedCluster, build, names, volumes};
use crate::api::apply::{Child, apply, delete_own};
use crate::api::error::{ReconcileError, has_code};
use crate::conditions::EVICTABLE;
use crate::controller::Reconciler;
use crate::resource::{FIELD_MANAGER, ObjectKey};

impl Reconciler<'_, BrokerClusterController> {
    /// Allows evictions again in a cluster that the operator no longer reconciles. Otherwise they would be refused for good. A
    /// reconcile that failed may have refused them without a condition, so only the budget shows it.
    pub(super) async fn allow_evictions(&mut self) -> Result<(), ReconcileError> {
        let api: Api<PodDisruptionBudget> = Api::namespaced(self.context.client.clone(), &self.key.namespace);
        let current = api.get_opt(&names::broker(&self.key.name)).await?.and_then(|budget| budget.spec);
        if let Some(current) = current.filter(|current| current.max_unavailable == Some(IntOrString::Int(0)))
        {
            // The spec may be invalid.
            let owner = self.object.controller_owner_ref(&()).unwrap_or_default();
            let cluster = validate(self.key.clone(), owner, &BrokerClusterSpec::default(), "")?;
            let mut budget = build::pod_disruption_budget(&cluster);
            budget["spec"]["unhealthyPodEvictionPolicy"] = json!(current.unhealthy_pod_eviction_policy);
            self.execute(vec![Change::Apply(Kind::PodDisruptionBudget, budget)]).await?;
        }
        let mut status = self.status.clone();
        status.conditions.retain(|condition| condition.type_ != EVICTABLE);
        self.update_status(status).await
    }

    /// Returns whether any object changed.
    pub(super) async fn execute(&self, changes: Vec<Change>) -> Result<bool, ReconcileError> {
        let mut changed = false;
        for change in &changes {
            changed |= match change {
                Change::Apply(kind, _) | Change::Delete(kind, _) => match kind {
                    Kind::ServiceAccount => self.write::<ServiceAccount>(change).await?,
                    Kind::Service => self.write::<Service>(change).await?,
                    Kind::PodDisruptionBudget => self.write::<PodDisruptionBudget>(change).await?,
                    Kind::NetworkPolicy => self.write::<NetworkPolicy>(change).await?,
                    Kind::ConfigMap => self.write::<ConfigMap>(change).await?,
                    Kind::StatefulSet => self.write::<StatefulSet>(change).await?,
                },
                Change::Event(reason, note) => {
                    self.event(reason, note.clone()).await;
                    false
                }
            };
        }
        Ok(changed)
    }

    async fn write<K: Child>(&self, change: &Change) -> Result<bool, ReconcileError> {
        let client = &self.context.client;
        match change {
            Change::Apply(_, object) => apply::<K>(client, &self.controller.applied, object).await,
            Change::Delete(_, name) => {
                let key = ObjectKey::new(&self.key.namespace, name);
                delete_own::<K>(client, &key, &self.object.uid().unwrap_or_default()).await
            }
            Change::Event(..) => Ok(false),
        }
    }

    /// Deletes the pod of a broker, so that the StatefulSet replaces it. Returns `false` if it has been
    /// replaced already. `unavailable` partitions have no other replica.
    pub(super) async fn restart(
        &self,
        children: &Children,
        broker: i32,
        unavailable: usize,
    ) -> Result<bool, ReconcileError> {
        let Some(pod) = children.pods.iter().find(|pod| pod.state.broker == broker) else { return Ok(false) };
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), &self.key.namespace);
        let preconditions = Preconditions { uid: Some(pod.uid.clone()), ..Preconditions::default() };
        let params = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
        match api.delete(&pod.name, &params).await {
            Err(error) if has_code(&error, 404) || has_code(&error, 409) => return Ok(false),
            deleted => drop(deleted?),
        }
        let cost = match unavailable {
            0 => String::new(),
            _ if children.pods.len() == 1 => String::new(),
            count => format!("; {count} partitions without another replica are unavailable meanwhile"),
        };
        self.event("Restarting", format!("broker {broker} restarts with the current spec{cost}")).await;
        Ok(true)
    }

    pub(super) async fn resize_volumes(
        &self,
        cluster: &ValidatedCluster,
        children: &Children,
    ) -> Result<Option<Condition>, ReconcileError> {
        let Some(storage) = &cluster.storage else { return Ok(None) };
        let mut plan = volumes::plan(&storage.size, &children.volumes);
        let client = self.context.client.clone();
        let api: Api<PersistentVolumeClaim> = Api::namespaced(client, &self.key.namespace);
        let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        let patch =
            Patch::Merge(json!({ "spec": { "resources": { "requests": { "storage": storage.size } } } }));
        let mut rejection = None;
        for name in plan.resize {
            match api.patch(&name, &params, &patch).await {
                Ok(_) => {
                    self.event("VolumeGrowing", format!("requested {} for volume {name}", storage.size))
                        .await;
                    plan.resizing.push(name);
                }
                // The storage class or a quota does not allow it, or the claim was deleted.
                Err(kube::Error::Api(status)) if [403, 404, 422].contains(&status.code) => {
                    rejection = Some(status.message);
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Some(storage_resized(&plan.resizing, rejection.as_deref())))
    }
}
