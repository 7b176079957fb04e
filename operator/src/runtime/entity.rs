//! The controller of Topics, ConsumerGroups and Schemas. Each resource manages an entity of a Kafka cluster: a topic,
//! a group or a subject. The deletion policy decides whether the entity is deleted together with the resource.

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

use crate::kafka::cluster::ClusterObservation;
use crate::kafka::monitor::{ClusterMonitor, Health};
use crate::kubernetes::error::ReconcileError;
use crate::kubernetes::finalizer;
use crate::model::conditions::{
    CLUSTER_NOT_READY, CLUSTER_RESTORING, READY, RESOURCE_CONFLICT, find, is_false,
};
use crate::model::problem::Problem;
use crate::model::resource::{ManagedResource, ManagedStatus, ObjectKey, is_deleted, is_paused};
use crate::model::scope::{NOT_ALLOWED, Scope, prefixes};
use crate::runtime::context::Context;
use crate::runtime::controller::{Controller, Reconciler, reference};
use crate::runtime::index::{Claim, Claims, ClusterEntry, KafkaEntity, ReconcileQueue, ResourceIndex};
use crate::runtime::status_rate_limit::{Figures, RateLimiter, can_wait};

/// Requeue delay while a cluster has not responded yet. Its first response queues the resource earlier.
const FIRST_RESPONSE_WAIT: Duration = Duration::from_secs(60);
/// Requeue delay while it is unknown whether a cluster is being restored.
const BACKUP_WAIT: Duration = Duration::from_secs(5);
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

    /// A resource that is paused from its start is never checked, so it must not hold a name.
    fn expire(status: &mut E::Status) {
        E::expire(status);
    }

    async fn pause(reconciler: &mut Reconciler<'_, Self>) -> Result<(), ReconcileError> {
        E::claims(&reconciler.context.index).refuse(&reconciler.key);
        E::while_paused(reconciler);
        Ok(())
    }

    async fn cleanup(reconciler: &mut Reconciler<'_, Self>) -> Result<Action, ReconcileError> {
        if !finalizer::is_set(reconciler.object) {
            return Ok(Action::await_change());
        }
        let entity = reconciler.object.entity();
        if reconciler.deletes(&entity) {
            match reconciler.why_kept(&entity.cluster).await? {
                Some(reason) => {
                    let note = format!("{} {} was not deleted, because {reason}", E::NOUN, entity.name);
                    reconciler.warn("Retained", note).await;
                }
                None => reconciler.delete(&entity).await?,
            }
        }
        E::before_removal(reconciler).await?;
        reconciler.set_finalizer(false).await?;
        Ok(Action::await_change())
    }
}

/// For all resources that belong to a cluster.
impl<C: Controller> Reconciler<'_, C> {
    /// The cluster, if the resource may use it and owns its entity.
    pub(crate) fn cluster_of_owner(
        &self,
        claims: &Claims<KafkaEntity>,
        entity: &KafkaEntity,
    ) -> Result<ClusterEntry, Problem> {
        let (index, key) = (&self.context.index, &entity.cluster);
        if index.is_invalid_cluster(key) {
            return Err(Problem::new("ClusterUnreadable", invalid_cluster(key)));
        }
        let cluster = accessible(index.cluster(key), key, &self.key.namespace)?;
        if let Some(owner) = index.owner(claims, entity).filter(|owner| *owner != self.key) {
            let message = format!(
                "{} {owner} already manages {:?}; delete one of the two resources",
                C::Resource::KIND,
                entity.name
            );
            return Err(Problem::new(RESOURCE_CONFLICT, message));
        }
        Ok(cluster)
    }

    /// The monitor of the cluster, if the brokers respond and the cluster is not being restored.
    pub(crate) fn reachable(
        &self,
        key: &ObjectKey,
        cluster: &ClusterEntry,
    ) -> Result<Arc<ClusterMonitor>, ReconcileError> {
        let monitor = self.context.monitors.get(key, cluster)?;
        match monitor.health() {
            Health::Reachable => check_restore(key, cluster, monitor.cluster().as_deref()).map(|()| monitor),
            // The status stays as it is: otherwise, a restart of the operator would change every status
            // twice.
            Health::Unknown => Err(ReconcileError::Postponed(FIRST_RESPONSE_WAIT)),
            Health::Unreachable(reason) => Err(Problem::new(CLUSTER_NOT_READY, reason).into()),
        }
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

    /// In a secured cluster of another namespace, a resource manages only what a User next to it may name.
    pub(crate) fn check_scope(&self, is_creator: bool) -> Result<(), Problem> {
        match self.object.governing_topic() {
            Some(topic) => self.check_topics_in_scope([topic].iter()),
            None => self.check_name(E::ACL_KIND, &self.object.entity().name, is_creator),
        }
    }

    /// Like [`Self::check_scope`], for topics that the resource refers to.
    pub(crate) fn check_topics_in_scope<'t>(
        &self,
        mut topics: impl Iterator<Item = &'t String>,
    ) -> Result<(), Problem> {
        topics.try_for_each(|name| {
            let topic = KafkaEntity { name: name.clone(), ..self.object.entity() };
            self.check_name(
                ResourceKind::TOPIC,
                name,
                self.context.index.has_created(&self.key.namespace, &topic),
            )
        })
    }

    /// A resource in the namespace of a secured cluster may name any topic. This check is for a name that the operator chooses
    /// for it, because another namespace can read the topics that it owns.
    pub(crate) fn check_no_tenant_has(&self, name: &str) -> Result<(), Problem> {
        let topic = KafkaEntity { name: name.to_owned(), ..self.object.entity() };
        let (index, home) = (&self.context.index, topic.cluster.namespace.as_str());
        let security = index.cluster(&topic.cluster).and_then(|cluster| cluster.security);
        let Some(security) = security.filter(|_| self.key.namespace == home) else { return Ok(()) };

        let owner = index.owner(&index.topics, &topic);
        let owner = owner.as_ref().map(|owner| owner.namespace.as_str());
        tenant_of(name, home, owner, &prefixes(&security)).map_or(Ok(()), |tenant| {
            Err(Problem::new(NOT_ALLOWED, format!("it belongs to namespace {tenant}; free that name")))
        })
    }

    fn check_name(&self, kind: ResourceKind, name: &str, is_creator: bool) -> Result<(), Problem> {
        let (cluster, namespace) = (self.object.entity().cluster, self.key.namespace.as_str());
        let security = self.context.index.cluster(&cluster).and_then(|cluster| cluster.security);
        let Some(security) = security.filter(|_| namespace != cluster.namespace) else {
            return Ok(());
        };
        let (assigned, has_created) = (prefixes(&security), |_: &str| is_creator);
        let scope = Scope { namespace, prefixes: &assigned, has_created: &has_created };
        let Some(reason) = scope.refusal_of_name(kind, name, true) else { return Ok(()) };
        Err(Problem::new(
            NOT_ALLOWED,
            format!("{reason}; the cluster assigns prefixes in spec.security.users"),
        ))
    }

    /// Whether the resource asks for the deletion of its entity, and is entitled to it.
    fn deletes(&self, entity: &KafkaEntity) -> bool {
        let index = &self.context.index;
        self.object.deletes_entity()
            && !is_paused(self.object)
            && self.check_scope(self.object.has_created(&self.status)).is_ok()
            && index.owner(E::claims(index), entity).as_ref() == Some(&self.key)
    }

    /// Deletes the entity. If that fails, the resource remains until another attempt succeeds, unless its
    /// namespace is being deleted.
    async fn delete(&mut self, entity: &KafkaEntity) -> Result<(), ReconcileError> {
        let deleted = match self.context.index.cluster(&entity.cluster) {
            Some(cluster) => {
                let monitor = match self.context.monitors.get(&entity.cluster, &cluster) {
                    // The operator has no certificate for a secured cluster.
                    Err(ClientError::Closed) if self.abandons_cleanup().await? => return Ok(()),
                    monitor => monitor?,
                };
                if monitor.health() == Health::Unknown {
                    return Err(ReconcileError::Postponed(FIRST_RESPONSE_WAIT));
                }
                let _permit = E::permits(&monitor).try_acquire().map_err(|_| ReconcileError::busy())?;
                let is_foreign = match check_restore(&entity.cluster, &cluster, monitor.cluster().as_deref())
                {
                    Err(error) if monitor.health() == Health::Reachable => Err(error.to_string()),
                    _ => monitor.if_reachable(self.object.is_foreign(&self.status, monitor.admin())).await,
                };
                match is_foreign {
                    Ok(true) => return Ok(()),
                    Ok(false) => monitor.if_reachable(E::delete(monitor.admin(), &entity.name)).await,
                    Err(reason) => Err(reason),
                }
            }
            None => Err(invalid_cluster(&entity.cluster)),
        };
        let Err(reason) = deleted else {
            self.event("Deleted", format!("{} {} was deleted", E::NOUN, entity.name)).await;
            self.controller.cleaned.lock().insert(self.key.clone());
            E::after_deletion(self).await;
            return Ok(());
        };
        if self.is_namespace_deleted().await? {
            return Ok(());
        }
        let message = format!(
            "the {noun} cannot be deleted: {reason}; to delete only the resource and keep the {noun}, set \
             spec.deletionPolicy to Retain",
            noun = E::NOUN
        );
        self.update_conditions(vec![is_false(READY, "DeletionBlocked", &message)]).await?;
        Err(ReconcileError::Waiting(message))
    }
}

/// The namespace other than `home` that owns the Topic of this name, or has its longest prefix.
fn tenant_of<'a>(
    topic: &str,
    home: &str,
    owner: Option<&'a str>,
    prefixes: &[(&'a str, &str)],
) -> Option<&'a str> {
    let matching = || prefixes.iter().filter(|(_, prefix)| topic.starts_with(prefix));
    let longest = matching().map(|(_, prefix)| prefix.len()).max();
    let assigned = matching().filter(|(_, prefix)| Some(prefix.len()) == longest);
    owner.into_iter().chain(assigned.map(|(namespace, _)| *namespace)).find(|namespace| *namespace != home)
}

/// Topics, groups and users do not change while their cluster is being migrated or restored, or while it may be.
fn check_restore(
    key: &ObjectKey,
    cluster: &ClusterEntry,
    seen: Option<&ClusterObservation>,
) -> Result<(), ReconcileError> {
    if cluster.is_migrating {
        let message = format!("BrokerCluster {key} has not taken Kafka over yet; see its condition Migrated");
        return Err(Problem::new(CLUSTER_NOT_READY, message).into());
    }
    match seen.and_then(|seen| seen.backup.as_ref()) {
        Some(backup) if backup.restore.is_some() => {
            let message =
                format!("BrokerCluster {key} is being restored from a backup; see its condition Restored");
            Err(Problem::new(CLUSTER_RESTORING, message).into())
        }
        None if cluster.has_object_storage => Err(ReconcileError::Postponed(BACKUP_WAIT)),
        _ => Ok(()),
    }
}

pub(crate) fn invalid_cluster(cluster: &ObjectKey) -> String {
    format!("BrokerCluster {cluster} is invalid; its status contains the error")
}

/// The cluster, if resources of `namespace` may use it.
fn accessible(
    cluster: Option<ClusterEntry>,
    key: &ObjectKey,
    namespace: &str,
) -> Result<ClusterEntry, Problem> {
    let problem = |reason, message| Err(Problem::new(reason, format!("BrokerCluster {key} {message}")));
    match cluster {
        None => problem(
            "ClusterNotFound",
            "does not exist in the namespaces that the operator watches".to_owned(),
        ),
        Some(cluster) if !cluster.allows(key, namespace) => problem(
            "NamespaceNotAllowed",
            format!("does not allow namespace {namespace}; add it to the cluster's spec.allowedNamespaces"),
        ),
        Some(cluster) if cluster.is_deleted => problem("ClusterDeleting", "is being deleted".to_owned()),
        Some(cluster) => Ok(cluster),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_can_use_a_cluster_that_exists_allows_its_namespace_and_is_not_deleted() {
        let key = ObjectKey::new("infra", "main");
        let cluster = |is_deleted, allowed: &str| {
            let allowed_namespaces = vec![allowed.to_owned()];
            Some(ClusterEntry { is_deleted, allowed_namespaces, ..ClusterEntry::default() })
        };
        let reason = |cluster| accessible(cluster, &key, "shop").map_err(|problem| problem.reason).err();
        assert_eq!(reason(None), Some("ClusterNotFound"));
        assert_eq!(reason(cluster(false, "billing")), Some("NamespaceNotAllowed"));
        assert_eq!(reason(cluster(true, "shop")), Some("ClusterDeleting"));
        assert_eq!(reason(cluster(false, "shop")), None);
    }

    #[test]
    fn nothing_changes_while_a_cluster_is_or_may_be_restored() {
        use crate::kafka::backup::{BackupObservation, RestoreProgress};
        let check = |has_object_storage, backup| {
            let (quorum, replication) = Default::default();
            let seen =
                ClusterObservation { id: "id".into(), brokers: Vec::new(), quorum, replication, backup };
            let cluster = ClusterEntry { has_object_storage, ..ClusterEntry::default() };
            check_restore(&ObjectKey::new("shop", "main"), &cluster, Some(&seen))
        };
        let restoring = BackupObservation { restore: Some(RestoreProgress::default()), ..Default::default() };
        assert_eq!(check(true, Some(restoring)).unwrap_err().problem().unwrap().reason, CLUSTER_RESTORING);
        assert!(matches!(check(true, None), Err(ReconcileError::Postponed(_))));
        assert!(check(true, Some(BackupObservation::default())).is_ok() && check(false, None).is_ok());
    }

    #[test]
    fn a_topic_belongs_to_the_tenant_that_claims_it_or_has_its_prefix() {
        let prefixes = [("shop", "dlq.shop"), ("kafka", "dlq.shop-audit")];
        let tenant = |topic, owner| tenant_of(topic, "kafka", owner, &prefixes);
        assert_eq!(tenant("dlq.payments", Some("bank")), Some("bank"));
        assert_eq!(tenant("dlq.shopping", None), Some("shop"));
        assert_eq!(tenant("dlq.shopping", Some("kafka")), Some("shop"));
        assert_eq!(tenant("dlq.payments", None), None);
        assert_eq!(tenant("dlq.payments", Some("kafka")), None);
        assert_eq!(tenant("dlq.shop-audit", None), None);
    }
}
