//! Reconciles Topics.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::runtime::controller::Action;
use millrace_client::{Admin, ClientError};
use millrace_crds::{DeletionPolicy, Topic, TopicOrigin, TopicStatus};
use millrace_metadata::acls::ResourceKind;
use tokio::sync::Semaphore;

use super::apply::apply;
use super::ownership::{self, Observed, creator};
use super::report::{Report, report};
use super::status::StatusInput;
use super::validate::{ValidatedTopic, topic_name, validate};
use crate::kafka::monitor::ClusterMonitor;
use crate::kafka::topics::{self, TopicObservation};
use crate::kubernetes::error::ReconcileError;
use crate::model::problem::Problem;
use crate::model::resource::{ObjectKey, is_deleted};
use crate::model::scope::NOT_ALLOWED;
use crate::runtime::creators;
use crate::runtime::entity::{EntityReconciler, EntityResource};
use crate::runtime::index::{Claims, KafkaEntity, ReconcileQueue, ResourceIndex};
use crate::scaling::topic::autoscale::Demand;

/// How long to wait until a change is visible in the brokers' metadata.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(2);

impl EntityResource for Topic {
    type Validated = ValidatedTopic;
    type Scaling = Demand;
    const ACL_KIND: ResourceKind = ResourceKind::TOPIC;

    fn entity(&self) -> KafkaEntity {
        let key = ObjectKey::of(self);
        let cluster = ObjectKey::of_cluster(&self.spec.cluster_ref, &key.namespace);
        KafkaEntity { cluster, name: topic_name(&key.name, &self.spec).to_owned() }
    }

    fn claims(index: &ResourceIndex) -> &Claims<KafkaEntity> {
        &index.topics
    }

    fn queue(index: &ResourceIndex) -> &ReconcileQueue {
        &index.topic_queue
    }

    fn permits(monitor: &ClusterMonitor) -> &Semaphore {
        &monitor.topic_permits
    }

    fn validate(&self) -> Result<ValidatedTopic, Problem> {
        let cluster = self.spec.cluster_ref.namespace.as_ref();
        let is_elsewhere = cluster.zip(self.metadata.namespace.as_ref()).is_some_and(|(one, own)| one != own);
        if is_elsewhere && self.spec.restore_from.is_some() {
            let message = "restoreFrom can read every topic in the backup, so only Topics in the cluster's namespace may use it; let an administrator restore the topic, and then remove restoreFrom here";
            return Err(Problem::new(NOT_ALLOWED, message));
        }
        validate(&self.name_any(), &self.spec)
    }

    fn update_references(key: &ObjectKey, topic: Option<&Self>, index: &ResourceIndex) {
        let has_created = topic.filter(|topic| !is_deleted(*topic)).is_some_and(|topic| {
            topic.status.as_ref().is_some_and(|status| topic.has_created(status) && status.topic_id.is_some())
        });
        index.set_topic_creator(key, has_created);
    }

    fn is_established(status: &TopicStatus) -> bool {
        status.origin.is_some()
    }

    fn is_creator(status: &TopicStatus) -> bool {
        status.origin == Some(TopicOrigin::Created) && status.origin_namespace.is_none()
    }

    fn has_created(&self, status: &TopicStatus) -> bool {
        let namespace = self.metadata.namespace.as_deref().unwrap_or_default();
        creator(status, namespace) == Some(namespace)
    }

    async fn apply(
        reconciler: &mut EntityReconciler<'_, Self>,
        monitor: &ClusterMonitor,
        topic: &ValidatedTopic,
    ) -> Result<Action, ReconcileError> {
        let current = monitor.topic(&topic.name).await?;
        let Some(origin) = reconciler.claim(monitor.admin(), topic, current.as_deref()).await? else {
            return Ok(Action::await_change());
        };

        let defaults = monitor.topic_defaults();
        let topic = &ValidatedTopic {
            default_replication_factor: defaults.map(|defaults| defaults.replication_factor),
            is_of_tenant: reconciler.restricting_cluster().is_some(),
            ..topic.clone()
        };
        let growth = reconciler.prepare_growth(monitor, topic, current.as_deref()).await?;
        let demanded = growth.expansion.as_ref().map(|expansion| expansion.partitions);
        let outcome = apply(monitor, topic, current, origin, demanded, VISIBLE_TIMEOUT).await;
        if outcome.applied.iter().any(|change| growth.cause_of(change).is_some()) {
            reconciler.controller.scaling.lock().entry(reconciler.key.clone()).and_modify(Demand::reset);
        }

        monitor.set_growth_limit(&topic.name, growth.limit(topic, outcome.refusal.is_some()));

        let hanging = monitor.hanging_transactions(&topic.name);
        let input = StatusInput {
            name: &topic.name,
            generation: reconciler.generation(),
            stats: monitor.topic_stats(&topic.name),
            outcome: &outcome,
            has_source: topic.restore_from.is_some(),
            min_insync_replicas: defaults.map(|defaults| defaults.min_insync_replicas),
            hanging: hanging.as_deref(),
            blocked: growth.blocked.as_ref(),
            planned: growth.planned.as_ref().map(|(expansion, due)| (expansion.partitions, *due)),
        };
        let Report { status, events, next_check } =
            report(&reconciler.status, topic, &growth, &input, Timestamp::now());
        reconciler.publish(events).await;
        // First, because a Topic without a finalizer can be deleted as soon as it is Ready.
        if reconciler.object.has_created(&status) {
            reconciler.record_creator(&status, Some(&reconciler.key.namespace)).await;
            reconciler.back_up_creator(monitor.admin(), outcome.topic.as_deref()).await;
        }
        let wait = reconciler.update_status_rate_limited(status).await?;
        let requeue = Action::requeue(wait.map_or(next_check, |wait| wait.min(next_check)));
        outcome.error.map_or(Ok(requeue), |error| Err(error.into()))
    }

    fn deletion_policy(&self) -> Option<DeletionPolicy> {
        self.spec.deletion_policy
    }

    fn note_if_retained(&self) -> Option<String> {
        let name = self.status.as_ref().filter(|status| status.topic_id.is_some())?.topic_name.as_ref()?;
        Some(format!(
            "Topic {} was deleted, and its topic keeps its records. To delete them, run millrace topics delete {name}, or apply \
             the Topic with deletionPolicy: Delete, and delete it when it is Ready",
            ObjectKey::of(self)
        ))
    }

    /// Another client may have replaced the topic since the last reconcile.
    async fn is_foreign(&self, status: &TopicStatus, admin: &Admin) -> Result<bool, ClientError> {
        let name = self.entity().name;
        let current = topics::describe(admin, vec![name.clone()]).await?.remove(&name).transpose()?.flatten();
        let is_replaced =
            current.zip(status.topic_id.as_ref()).is_some_and(|(view, id)| view.id.to_string() != *id);
        Ok(is_replaced || !Self::is_established(status))
    }

    async fn delete(admin: &Admin, name: &str) -> Result<(), ClientError> {
        topics::delete(admin, name).await
    }

    async fn after_deletion(reconciler: &EntityReconciler<'_, Self>) {
        reconciler.record_creator(&reconciler.status, None).await;
    }

    fn forget(monitor: &ClusterMonitor, name: &str) {
        monitor.forget_topic(name);
    }
}

impl EntityReconciler<'_, Topic> {
    /// Stores who has created the topic, checks that the namespace may manage it, and sets the finalizer. Returns `None` if the
    /// resource does not exist any more.
    async fn claim(
        &mut self,
        admin: &Admin,
        topic: &ValidatedTopic,
        current: Option<&TopicObservation>,
    ) -> Result<Option<TopicOrigin>, ReconcileError> {
        let predecessor = self.controller.predecessor(&self.object.entity());
        let observed = Observed {
            name: &topic.name,
            namespace: &self.key.namespace,
            has_source: topic.restore_from.is_some(),
            status: &self.status,
            current,
            predecessor: predecessor.as_ref(),
            recorded: None,
        };
        let recorded = self.recorded_creator(admin, &observed).await?;
        let ownership = ownership::plan(&Observed { recorded: recorded.as_deref(), ..observed })?;

        self.update_status(ownership.status).await?;
        if let Some(note) = ownership.taken_over {
            self.event("TakenOver", note).await;
        }
        self.check_scope(ownership.is_creator)?;
        if !self.set_finalizer(self.object.deletes_entity()).await? {
            return Ok(None);
        }
        if let Some(status) = ownership.before_creation {
            self.update_status(status).await?;
        }
        Ok(Some(ownership.origin))
    }

    /// The cluster, if it is secured and in another namespace.
    fn restricting_cluster(&self) -> Option<ObjectKey> {
        let cluster = self.object.entity().cluster;
        let is_secured = self.context.index.cluster(&cluster).is_some_and(|it| it.security.is_some());
        (is_secured && cluster.namespace != self.key.namespace).then_some(cluster)
    }

    /// The namespace that has created the topic according to the cluster's records, if the plan needs it.
    async fn recorded_creator(
        &self,
        admin: &Admin,
        observed: &Observed<'_>,
    ) -> Result<Option<String>, ReconcileError> {
        let current = observed.current.filter(|_| ownership::needs_record(observed));
        let (Some(current), Some(cluster)) = (current, self.restricting_cluster()) else { return Ok(None) };
        match self.context.topic_creators.get(&self.context.client, &cluster, &current.id).await? {
            None => Ok(creators::of_restored(admin, observed.name, current).await?),
            recorded => Ok(recorded),
        }
    }

    /// Brokers of an earlier version reject the config, which must not stop the Topic. The next reconcile tries again.
    async fn back_up_creator(&self, admin: &Admin, topic: Option<&TopicObservation>) {
        let cluster = self.restricting_cluster().and_then(|cluster| self.context.index.cluster(&cluster));
        let has_backup = cluster.is_some_and(|cluster| cluster.has_object_storage);
        let Some(topic) = topic.filter(|_| has_backup) else { return };
        let name = self.object.entity().name;
        if let Err(error) = creators::store_in_topic(admin, &name, topic, &self.key.namespace).await {
            tracing::warn!(topic = %self.key, %error, "a restore would not return the topic to its namespace yet");
        }
    }

    /// An error does not stop the Topic, whose status has the same information. The next reconcile tries again.
    async fn record_creator(&self, status: &TopicStatus, namespace: Option<&str>) {
        let (Some(cluster), Some(id)) = (self.restricting_cluster(), &status.topic_id) else { return };
        if let Err(error) =
            self.context.topic_creators.set(&self.context.client, &cluster, id, namespace).await
        {
            let note =
                format!("cannot update the record of the namespace that has created the topic: {error}");
            self.warn("CreatorNotRecorded", note).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_that_was_adopted_or_came_from_another_namespace_has_another_creator() {
        let created = TopicStatus { origin: Some(TopicOrigin::Created), ..TopicStatus::default() };
        let adopted = TopicStatus { origin: Some(TopicOrigin::Adopted), ..TopicStatus::default() };
        let moved = TopicStatus { origin_namespace: Some("bank".to_owned()), ..created.clone() };
        let statuses = [created, adopted, moved, TopicStatus::default()];
        let mut topic = Topic::default();
        topic.metadata.namespace = Some("own".to_owned());
        assert_eq!(statuses.map(|status| topic.has_created(&status)), [true, false, false, false]);
    }
}
