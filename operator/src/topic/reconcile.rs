//! Reconciles Topics.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::runtime::controller::Action;
use millrace_client::{Admin, ClientError};
use millrace_crds::{DeletionPolicy, Topic, TopicOrigin, TopicSpec, TopicStatus};
use millrace_metadata::acls::ResourceKind;
use millrace_metadata::config::MIRROR_STATE;
use tokio::sync::Semaphore;

use super::apply::{ApplyOutcome, Creation, apply_with_warnings};
use super::autoscale::{Demand, Expansion};
use super::growth::Growth;
use super::plan::{TOO_FEW_BROKERS, TopicChange};
use super::status::{
    REASSIGNING, StatusInput, TOPIC_EXISTS, add_restore_warnings, before_creation, creator,
    origin_of_existing, set_fault_tolerance, set_hanging_transactions, set_not_enough_replicas, set_restored,
    status, with_creator,
};
use super::validate::{ValidatedTopic, topic_name, validate};
use super::{creators, mirror};
use crate::api::error::ReconcileError;
use crate::conditions::{
    AUTOSCALING_BLOCKED, FAULT_TOLERANT, HANGING_TRANSACTION, MIRRORING, READY, RESTORED, RESTORING, find,
    has_new_reason, is_true, replace_condition,
};
use crate::controller::RESYNC_PERIOD;
use crate::entity::{EntityReconciler, EntityResource};
use crate::index::{Claims, KafkaEntity, ReconcileQueue, ResourceIndex};
use crate::kafka::monitor::ClusterMonitor;
use crate::kafka::topics::{self, TopicObservation};
use crate::problem::Problem;
use crate::resource::{ObjectKey, is_deleted};
use crate::user::scope::NOT_ALLOWED;

const AUTOSCALING_PERIOD: Duration = Duration::from_secs(10);
/// Requeue delay while partitions are held, or wait for a hold.
const HOLD_PERIOD: Duration = Duration::from_secs(3);
/// Requeue delay while the cluster has too few brokers. No event reports a new one.
const BROKERS_PERIOD: Duration = Duration::from_secs(15);
/// Requeue delay of a mirror. Its phase is in a config, which the monitor reads only once a minute.
const MIRROR_PERIOD: Duration = Duration::from_secs(10);
/// How long to wait until a change is visible in the brokers' metadata.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Requeue delay while a created topic is not visible yet.
const CREATING_PERIOD: Duration = Duration::from_millis(500);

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
        if let Some(current) = &current {
            reconciler.take_over(current).await?;
            reconciler.recall_creator(monitor.admin(), current).await?;
            reconciler.status.origin = origin_of_existing(&reconciler.status, &current.id);
            mirror::adopt(&mut reconciler.status, current, &reconciler.key.namespace);
        } else if topic.restore_from.is_none() {
            mirror::check_creation(&reconciler.status)?;
        }
        reconciler.check_scope(current.is_none() || reconciler.object.has_created(&reconciler.status))?;
        let origin = match &current {
            Some(_) => reconciler.status.origin.unwrap_or(TopicOrigin::Adopted),
            None if topic.restore_from.is_some() => TopicOrigin::Adopted,
            None => TopicOrigin::Created,
        };
        let needs_finalizer = deletion_policy(&reconciler.object.spec, origin) == DeletionPolicy::Delete;
        if !reconciler.set_finalizer(needs_finalizer).await? {
            return Ok(Action::await_change());
        }
        if current.is_none() {
            let mut status = before_creation(&reconciler.status, &topic.name);
            status.origin.take_if(|_| origin == TopicOrigin::Adopted);
            reconciler.update_status(status).await?;
        }
        let Growth { expansion, blocked, refused } =
            reconciler.prepare_growth(monitor, topic, current.as_deref()).await?;
        let allowed =
            ValidatedTopic { partitions: topic.partitions.filter(|_| refused.is_none()), ..topic.clone() };
        let demanded = expansion.as_ref().map(|expansion| expansion.partitions);
        let (mut outcome, restore_warnings) =
            apply_with_warnings(monitor, &allowed, current, origin, demanded, VISIBLE_TIMEOUT).await;
        let is_held = refused.is_some()
            || outcome.topic.as_ref().is_some_and(|topic| topic.hold().is_some())
            || topic.keeps_key_order() && !outcome.applied.is_empty();
        outcome.problems.extend(refused);
        if let Some(observed) = &outcome.topic {
            reconciler.advance_hold(monitor, &topic.name, observed).await?;
        }
        let (generation, stats) = (reconciler.generation(), monitor.topic_stats(&topic.name));
        let input = StatusInput { name: &topic.name, generation, stats, outcome: &outcome };
        let mut status = status(&reconciler.status, &input, Timestamp::now());
        if let (Some(topic), Some(default)) = (&outcome.topic, monitor.min_insync_replicas()) {
            set_not_enough_replicas(&mut status, &reconciler.status, topic, default, Timestamp::now());
            set_fault_tolerance(&mut status, topic, default, Timestamp::now());
        }
        let hanging = monitor.hanging_transactions(&topic.name);
        if let Some(hanging) = &hanging {
            set_hanging_transactions(&mut status, hanging, Timestamp::now());
        }
        set_restored(
            &mut status,
            &reconciler.status,
            topic.restore_from.is_some(),
            &outcome,
            Timestamp::now(),
        );
        add_restore_warnings(&mut status, &restore_warnings);
        for warning in restore_warnings {
            reconciler.warn(RESTORED, warning).await;
        }
        let blocked = blocked.map(|problem| is_true(AUTOSCALING_BLOCKED, problem.reason, problem.message));
        replace_condition(
            &mut status.conditions,
            &reconciler.status.conditions,
            AUTOSCALING_BLOCKED,
            blocked,
            generation,
        );
        let mirroring = outcome.topic.as_deref().and_then(mirror::condition);
        replace_condition(
            &mut status.conditions,
            &reconciler.status.conditions,
            MIRRORING,
            mirroring,
            generation,
        );
        // The monitor does not report the end of a transaction that only an earlier operator has seen.
        let is_unconfirmed = hanging.is_none() && find(&status.conditions, HANGING_TRANSACTION).is_some();
        reconciler.publish_events(&topic.name, &outcome, expansion.as_ref(), &status).await;
        // First, because a Topic with Retain can be deleted as soon as it is Ready.
        if reconciler.object.has_created(&status) {
            reconciler.record_creator(&status, Some(&reconciler.key.namespace)).await;
            reconciler.back_up_creator(monitor.admin(), outcome.topic.as_deref()).await;
        }
        let wait = reconciler.update_status_rate_limited(status).await?;
        if let Some(error) = outcome.error {
            return Err(error.into());
        }
        let period = match outcome.topic {
            None if outcome.problems.is_empty() => CREATING_PERIOD,
            _ if is_held => HOLD_PERIOD,
            Some(ref observed) if observed.is_mirror() => MIRROR_PERIOD,
            _ if is_unconfirmed || outcome.problems.iter().any(needs_brokers) => BROKERS_PERIOD,
            _ if topic.autoscaling.is_some() => AUTOSCALING_PERIOD,
            _ => RESYNC_PERIOD,
        };
        Ok(Action::requeue(wait.map_or(period, |wait| wait.min(period))))
    }

    fn deletes_entity(&self, status: &TopicStatus) -> bool {
        status.origin.is_some_and(|origin| deletion_policy(&self.spec, origin) == DeletionPolicy::Delete)
    }

    /// The topic may have become a mirror since the last reconcile, and then counts as adopted.
    async fn is_foreign(&self, admin: &Admin) -> Result<bool, ClientError> {
        if self.spec.deletion_policy.is_some() {
            return Ok(false);
        }
        Ok(!admin.topic_setting(vec![self.entity().name], MIRROR_STATE).await?.is_empty())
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

/// The brokers reject a new topic with the second reason.
fn needs_brokers(problem: &Problem) -> bool {
    [TOO_FEW_BROKERS, "InvalidReplicationFactor"].contains(&problem.reason)
}

/// By default, only topics that the operator created are deleted.
fn deletion_policy(spec: &TopicSpec, origin: TopicOrigin) -> DeletionPolicy {
    spec.deletion_policy.unwrap_or(match origin {
        TopicOrigin::Created => DeletionPolicy::Delete,
        TopicOrigin::Adopted => DeletionPolicy::Retain,
    })
}

impl EntityReconciler<'_, Topic> {
    /// Copies the origin from a deleted Topic that managed the same Kafka topic.
    async fn take_over(&mut self, current: &TopicObservation) -> Result<(), ReconcileError> {
        if self.status.origin.is_none()
            && let Some((predecessor, status)) = self.controller.predecessor(&self.object.entity())
            && status.topic_id.as_ref() == Some(&current.id)
        {
            let TopicStatus { topic_name, topic_id, origin, origin_namespace, .. } = status;
            let creator = origin_namespace.unwrap_or_else(|| predecessor.namespace.clone());
            let origin_namespace = (creator != self.key.namespace).then_some(creator);
            let note = format!(
                "topic {} was taken over from Topic {predecessor}, which was deleted",
                topic_name.as_deref().unwrap_or_default()
            );
            let status =
                TopicStatus { topic_name, topic_id, origin, origin_namespace, ..self.status.clone() };
            self.update_status(status).await?;
            self.event("TakenOver", note).await;
        }
        Ok(())
    }

    /// The cluster, if it is secured and in another namespace.
    fn restricting_cluster(&self) -> Option<ObjectKey> {
        let cluster = self.object.entity().cluster;
        let is_secured = self.context.index.cluster(&cluster).is_some_and(|it| it.security.is_some());
        (is_secured && cluster.namespace != self.key.namespace).then_some(cluster)
    }

    /// Notes in the status whether an earlier Topic of this namespace has created the topic.
    async fn recall_creator(
        &mut self,
        admin: &Admin,
        current: &TopicObservation,
    ) -> Result<(), ReconcileError> {
        let (context, namespace) = (self.context, self.key.namespace.clone());
        let is_same_topic = self.status.topic_id.as_ref() == Some(&current.id);
        if is_same_topic && self.object.has_created(&self.status) {
            return Ok(());
        }
        let recorded = match self.restricting_cluster() {
            Some(cluster) => {
                match context.topic_creators.get(&context.client, &cluster, &current.id).await? {
                    None => creators::of_restored(admin, &self.object.entity().name, current).await?,
                    recorded => recorded,
                }
            }
            None => None,
        };
        let status = with_creator(&self.status, &current.id, &namespace, recorded.as_deref());
        self.update_status(status).await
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

    async fn publish_events(
        &self,
        name: &str,
        outcome: &ApplyOutcome,
        expansion: Option<&Expansion>,
        status: &TopicStatus,
    ) {
        let is_adopted = |status: &TopicStatus| status.origin == Some(TopicOrigin::Adopted);
        let is_created = matches!(outcome.creation, Creation::Created(_) | Creation::Restored(_));
        if is_adopted(status) && !is_adopted(&self.status) && !is_created {
            self.event("Adopted", format!("topic {name} existed and is managed from now on")).await;
        }
        if let (Some(before), Some(after)) = (&self.status.topic_id, &status.topic_id)
            && before != after
            && !is_created
        {
            let note = format!(
                "topic {name} was deleted and created again: its id changed from {before} to {after}"
            );
            self.warn("Replaced", note).await;
        }
        for change in &outcome.applied {
            let (reason, cause) = match (change, expansion) {
                (TopicChange::Create(_), _) => ("Created", String::new()),
                (TopicChange::AddPartitions { to, .. }, Some(expansion)) if expansion.partitions == *to => {
                    if let Some(demand) = self.controller.scaling.lock().get_mut(&self.key) {
                        demand.reset();
                    }
                    ("Autoscaled", format!(": {}", expansion.reason))
                }
                (TopicChange::AddPartitions { .. }, _) => ("PartitionsAdded", String::new()),
                (TopicChange::Reassign { .. }, _) => ("ReplicasChanged", String::new()),
                (TopicChange::Config(_), _) => ("ConfigChanged", String::new()),
            };
            self.event(reason, format!("topic {name}: {change}{cause}")).await;
        }
        self.warn_if_new(find(&status.conditions, FAULT_TOLERANT)).await;
        self.warn_if_new(find(&status.conditions, RESTORED).filter(|it| it.reason == TOPIC_EXISTS)).await;
        if let Some(hanging) = find(&status.conditions, HANGING_TRANSACTION)
            && has_new_reason(&self.status.conditions, hanging)
        {
            self.warn(HANGING_TRANSACTION, hanging.message.clone()).await;
        }
        if let Some(stopped) =
            find(&status.conditions, MIRRORING).filter(|mirroring| mirroring.reason == mirror::STOPPED)
            && has_new_reason(&self.status.conditions, stopped)
        {
            self.warn("MirrorStopped", stopped.message.clone()).await;
        }
        if outcome.error.is_none() {
            let ready = find(&status.conditions, READY)
                .filter(|ready| ![REASSIGNING, RESTORING].contains(&ready.reason.as_str()));
            self.warn_if_new(ready).await;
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

    #[test]
    fn an_adopted_topic_is_deleted_only_if_the_spec_says_so() {
        use DeletionPolicy::{Delete, Retain};
        let policy = |deletion_policy, origin| {
            super::deletion_policy(&TopicSpec { deletion_policy, ..TopicSpec::default() }, origin)
        };
        assert_eq!(policy(None, TopicOrigin::Created), Delete);
        assert_eq!(policy(None, TopicOrigin::Adopted), Retain);
        assert_eq!(policy(Some(Delete), TopicOrigin::Adopted), Delete);
        assert_eq!(policy(Some(Retain), TopicOrigin::Created), Retain);
    }
}
