//! The controller of Topics, ConsumerGroups and Schemas. Each resource manages an entity of a Kafka cluster: a topic,
//! a group or a subject.

mod cleanup;
mod tenants;

use std::collections::{HashMap, HashSet};
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::ObjectReference;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use millrace_client::{Admin, ClientError};
use millrace_crds::{BrokerCluster, DeletionPolicy};
use millrace_metadata::acls::ResourceKind;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};

use crate::kafka::monitor::ClusterMonitor;
use crate::kubernetes::error::ReconcileError;
use crate::model::conditions::{READY, RESOURCE_CONFLICT, find};
use crate::model::problem::Problem;
use crate::model::resource::{ManagedResource, ManagedStatus, ObjectKey, is_deleted};
use crate::model::scope::NOT_ALLOWED;
use crate::runtime::context::Context;
use crate::runtime::controller::{Controller, Reconciler, reference};
use crate::runtime::index::{Claim, Claims, KafkaEntity, ReconcileQueue, ResourceIndex};
use crate::runtime::status_rate_limit::{Figures, RateLimiter, can_wait};

/// Requeue delay of a refused resource while another one has its name. No event reports that the other is refused too.
const RIVAL_WAIT: Duration = Duration::from_secs(15);
/// Events on retained entities that wait to be published. Further ones are dropped.
const RETAINED_EVENTS_MAX: usize = 1024;

pub(crate) type EntityReconciler<'a, E> = Reconciler<'a, EntityController<E>>;

/// A Topic, a ConsumerGroup or a Schema.
pub(crate) trait EntityResource: ManagedResource {
    type Validated: Send + Sync;
    /// The autoscaling state of a resource.
    type Scaling: Default + Send;
    const ACL_KIND: ResourceKind;

    fn entity(&self) -> KafkaEntity;
    fn claims(index: &ResourceIndex) -> &Claims<KafkaEntity>;
    fn queue(index: &ResourceIndex) -> &ReconcileQueue;
    fn permits(monitor: &ClusterMonitor) -> &Semaphore;
    fn validate(&self) -> Result<Self::Validated, Problem>;

    /// The topic whose permissions apply to the entity, if it has none of its own.
    fn governing_topic(&self) -> Option<String> {
        None
    }

    /// Updates the index of other objects that the resource refers to.
    fn update_references(_key: &ObjectKey, _resource: Option<&Self>, _index: &ResourceIndex) {}

    /// Whether the status says that the resource manages its entity.
    fn is_established(status: &Self::Status) -> bool;

    /// Whether the status says that the resource has created the entity.
    fn is_creator(_status: &Self::Status) -> bool {
        false
    }

    /// Whether the status says that the resource, or an earlier one in its namespace, has created the entity.
    fn has_created(&self, status: &Self::Status) -> bool {
        Self::is_creator(status)
    }

    /// Makes the entity match the resource, after `check_scope`.
    fn apply(
        reconciler: &mut EntityReconciler<'_, Self>,
        monitor: &ClusterMonitor,
        resource: &Self::Validated,
    ) -> impl Future<Output = Result<Action, ReconcileError>> + Send;

    /// As in the spec.
    fn deletion_policy(&self) -> Option<DeletionPolicy>;

    /// Whether the entity is deleted together with the resource.
    fn deletes_entity(&self) -> bool {
        self.deletion_policy() == Some(DeletionPolicy::Delete)
    }

    /// The note of the Event on the cluster when the entity outlives the resource.
    fn note_if_retained(&self) -> Option<String> {
        None
    }

    /// Whether the name belongs to an entity that the resource does not manage, and so must not delete.
    fn is_foreign(
        &self,
        _status: &Self::Status,
        _admin: &Admin,
    ) -> impl Future<Output = Result<bool, ClientError>> + Send {
        std::future::ready(Ok(false))
    }

    fn delete(admin: &Admin, name: &str) -> impl Future<Output = Result<(), ClientError>> + Send;

    /// Called after the entity was deleted together with the resource.
    fn after_deletion(_: &EntityReconciler<'_, Self>) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Called before the finalizer of a deleted resource is removed.
    fn before_removal(
        _: &EntityReconciler<'_, Self>,
    ) -> impl Future<Output = Result<(), ReconcileError>> + Send {
        std::future::ready(Ok(()))
    }

    /// Called instead of `apply` while the resource is paused.
    fn while_paused(_: &EntityReconciler<'_, Self>) {}

    /// See [`Controller::expire`].
    fn expire(_: &mut Self::Status) {}

    /// Stops monitoring the entity.
    fn forget(monitor: &ClusterMonitor, name: &str);
}

pub(crate) struct EntityController<E: EntityResource> {
    context: Arc<Context>,
    pub scaling: Mutex<HashMap<ObjectKey, E::Scaling>>,
    /// The last deleted resource of each entity, and its status. A new resource takes over from it.
    predecessors: Mutex<HashMap<KafkaEntity, (ObjectKey, E::Status)>>,
    status_limiter: Mutex<RateLimiter>,
    /// The resources whose entity was deleted, until they are gone too.
    cleaned: Mutex<HashSet<ObjectKey>>,
    /// Events with their cluster. A resource that keeps its entity has no finalizer, and so no last reconcile.
    retained: mpsc::Sender<(ObjectReference, String)>,
}

impl<E: EntityResource> EntityController<E> {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        let (retained, mut notes) = mpsc::channel::<(ObjectReference, String)>(RETAINED_EVENTS_MAX);
        let publishing = Arc::clone(&context);
        tokio::spawn(async move {
            while let Some((cluster, note)) = notes.recv().await {
                publishing.events.publish(EventType::Normal, &cluster, "Retained", note).await;
            }
        });
        Self {
            context,
            retained,
            cleaned: Mutex::default(),
            scaling: Mutex::default(),
            predecessors: Mutex::default(),
            status_limiter: Mutex::default(),
        }
    }

    /// The deleted resource from which a new one takes over the entity.
    pub(crate) fn predecessor(&self, entity: &KafkaEntity) -> Option<(ObjectKey, E::Status)> {
        self.predecessors.lock().get(entity).cloned()
    }

    fn report_retained(&self, resource: &E) {
        let key = resource.entity().cluster;
        let cluster = self.context.index.cluster(&key).filter(|cluster| !cluster.is_deleted);
        if let (Some(cluster), Some(note)) = (cluster, resource.note_if_retained()) {
            let _ = self.retained.try_send((reference(BrokerCluster::KIND, &key, Some(cluster.uid)), note));
        }
    }

    fn set_predecessor(&self, key: &ObjectKey, resource: &E) {
        if let Some(status) = resource.status().filter(|status| E::is_established(status)) {
            self.predecessors.lock().insert(resource.entity(), (key.clone(), status.clone()));
        }
    }
}

impl<E: EntityResource> Controller for EntityController<E> {
    type Resource = E;
    const CONCURRENCY: u16 = 64;

    fn context(&self) -> &Context {
        &self.context
    }

    fn queue(&self) -> &ReconcileQueue {
        E::queue(&self.context.index)
    }

    fn changed(&self, key: &ObjectKey, resource: Option<&E>) {
        // An invalid resource keeps its last claim.
        let Some(resource) = resource else { return };
        if is_deleted(resource) {
            self.set_predecessor(key, resource);
        }
        let is_established = resource.status().is_some_and(E::is_established);
        let claim = Claim::new(resource.entity(), resource, is_established);
        let claims = E::claims(&self.context.index);
        let is_new = !claims.contains(key);
        claims.set(key, claim);
        // Otherwise, a restart of the operator would give the name back to a refused resource.
        let ready = resource.status().and_then(|status| find(status.conditions(), READY));
        if is_new && ready.is_some_and(|ready| ready.reason == NOT_ALLOWED) {
            claims.refuse(key);
        }
        E::update_references(key, Some(resource), &self.context.index);
    }

    fn deleted(&self, key: &ObjectKey, resource: Option<&E>) {
        self.scaling.lock().remove(key);
        self.status_limiter.lock().forget(key);
        E::update_references(key, None, &self.context.index);
        let claims = E::claims(&self.context.index);
        let removed = claims.remove(key);
        let is_retained = !self.cleaned.lock().remove(key) && removed.is_some();
        let Some(entity) = removed.or_else(|| resource.map(E::entity)) else { return };
        if claims.is_claimed(&entity) {
            resource.into_iter().for_each(|resource| self.set_predecessor(key, resource));
        } else {
            resource.into_iter().filter(|_| is_retained).for_each(|resource| self.report_retained(resource));
            self.predecessors.lock().remove(&entity);
            if let Some(monitor) = self.context.monitors.existing(&entity.cluster) {
                E::forget(&monitor, &entity.name);
            }
        }
    }

    async fn reconcile(reconciler: &mut Reconciler<'_, Self>) -> Result<Action, ReconcileError> {
        let (claims, entity) = (E::claims(&reconciler.context.index), reconciler.object.entity());
        let resource = reconciler.object.validate().inspect_err(|_| claims.refuse(&reconciler.key))?;
        let is_refused = !claims.readmit(&reconciler.key);
        let cluster = match reconciler.cluster_of_owner(claims, &entity) {
            Err(conflict) if is_refused && conflict.reason == RESOURCE_CONFLICT => {
                let refusal = reconciler.check_scope(reconciler.object.has_created(&reconciler.status)).err();
                reconciler.report(refusal.unwrap_or(conflict)).await?;
                return Ok(Action::requeue(RIVAL_WAIT));
            }
            cluster => cluster?,
        };
        let monitor = reconciler.reachable(&entity.cluster, &cluster)?;
        let _permit = E::permits(&monitor).try_acquire().map_err(|_| ReconcileError::busy())?;
        let result = monitor.while_open(E::apply(reconciler, &monitor, &resource)).await;
        if matches!(&result, Err(ReconcileError::Rejected(problem)) if problem.reason == NOT_ALLOWED) {
            claims.refuse(&reconciler.key);
        }
        result
    }

    fn expire(status: &mut E::Status) {
        E::expire(status);
    }

    /// A resource that is paused from its start is never checked, so it must not hold a name.
    async fn pause(reconciler: &mut Reconciler<'_, Self>) -> Result<(), ReconcileError> {
        E::claims(&reconciler.context.index).refuse(&reconciler.key);
        E::while_paused(reconciler);
        Ok(())
    }

    async fn cleanup(reconciler: &mut Reconciler<'_, Self>) -> Result<Action, ReconcileError> {
        reconciler.clean_up().await
    }
}

impl<E: EntityResource> EntityReconciler<'_, E> {
    /// Writes the status, unless only its figures have changed and the rate limit is reached. In that case, returns the time
    /// after which to reconcile it again.
    pub(crate) async fn update_status_rate_limited(
        &mut self,
        status: E::Status,
    ) -> Result<Option<Duration>, ReconcileError>
    where
        E::Status: Figures,
    {
        let wait = if can_wait(&self.status, &status) {
            self.controller.status_limiter.lock().take_or_wait(&self.key, Instant::now())
        } else {
            self.controller.status_limiter.lock().skip(&self.key, Instant::now());
            None
        };
        // An unchanged status is not written, but the metrics get its conditions.
        self.update_status(if wait.is_some() { self.status.clone() } else { status }).await?;
        Ok(wait)
    }
}
