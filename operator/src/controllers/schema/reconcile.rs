//! Reconciles Schemas.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::runtime::controller::Action;
use millrace_client::{Admin, ClientError, subject_in_path};
use millrace_crds::{DeletionPolicy, Schema, SchemaStatus};
use millrace_metadata::acls::ResourceKind;
use millrace_schemas::topic_of;
use tokio::sync::Semaphore;

use super::apply::{REFERENCE_NOT_FOUND, apply};
use super::registry::{Registry, RegistryError};
use super::validate::{ValidatedSchema, subject, validate};
use crate::kafka::monitor::ClusterMonitor;
use crate::kubernetes::error::ReconcileError;
use crate::model::conditions::{READY, is_true, update_conditions};
use crate::model::problem::Problem;
use crate::model::resource::ObjectKey;
use crate::runtime::controller::RESYNC_PERIOD;
use crate::runtime::entity::{EntityReconciler, EntityResource};
use crate::runtime::index::{Claims, KafkaEntity, ReconcileQueue, ResourceIndex};

/// Requeue delay after a refusal, and for references to a latest version. No event reports a change in the registry.
const REGISTRY_PERIOD: Duration = Duration::from_secs(30);

impl EntityResource for Schema {
    type Validated = ValidatedSchema;
    type Scaling = ();
    const ACL_KIND: ResourceKind = ResourceKind::TOPIC;

    fn entity(&self) -> KafkaEntity {
        let key = ObjectKey::of(self);
        let cluster = ObjectKey::of_cluster(&self.spec.cluster_ref, &key.namespace);
        KafkaEntity { cluster, name: subject(&key.name, &self.spec).to_owned() }
    }

    fn governing_topic(&self) -> Option<String> {
        Some(topic_of(&self.entity().name).to_owned())
    }

    fn claims(index: &ResourceIndex) -> &Claims<KafkaEntity> {
        &index.schemas
    }

    fn queue(index: &ResourceIndex) -> &ReconcileQueue {
        &index.schema_queue
    }

    fn permits(monitor: &ClusterMonitor) -> &Semaphore {
        &monitor.schema_permits
    }

    fn validate(&self) -> Result<ValidatedSchema, Problem> {
        Ok(validate(&self.name_any(), &self.spec))
    }

    fn is_established(status: &SchemaStatus) -> bool {
        status.id.is_some()
    }

    async fn apply(
        reconciler: &mut EntityReconciler<'_, Self>,
        monitor: &ClusterMonitor,
        schema: &ValidatedSchema,
    ) -> Result<Action, ReconcileError> {
        reconciler.check_scope(false)?;
        // A reference makes its target readable.
        let referenced: Vec<String> =
            schema.references.iter().map(|it| topic_of(&it.subject).to_owned()).collect();
        reconciler.check_topics_in_scope(referenced.iter())?;
        let spec = &reconciler.object.spec;
        if !reconciler.set_finalizer(reconciler.object.deletes_entity()).await? {
            return Ok(Action::await_change());
        }
        let compatibility = spec.compatibility;
        // The status has the level before the registry does, so that it is never left behind.
        if compatibility.is_some() {
            reconciler.update_status(SchemaStatus { compatibility, ..reconciler.status.clone() }).await?;
        }
        let resets_level = reconciler.status.compatibility.is_some();
        let applied = match apply(&Registry::Brokers(monitor.admin()), schema, resets_level).await {
            Ok(applied) => applied,
            Err(RegistryError::Kafka(error)) => return Err(error.into()),
            Err(RegistryError::Refused(problem)) => {
                let waiting = (problem.reason == REFERENCE_NOT_FOUND).then(|| problem.message.clone());
                reconciler.report(problem).await?;
                return waiting
                    .map_or(Ok(Action::requeue(REGISTRY_PERIOD)), |it| Err(ReconcileError::Waiting(it)));
            }
        };
        if applied.replaced_level.is_some() {
            let level = schema.level.unwrap_or("the registry's");
            reconciler
                .event("ConfigChanged", format!("subject {}: the level is {level}", schema.subject))
                .await;
        }
        if applied.is_new {
            reconciler
                .event("Registered", format!("subject {}: {}", schema.subject, applied.describe()))
                .await;
        }
        let (id, version) = (Some(applied.current.id), Some(applied.current.version));
        let status = SchemaStatus { id, version, compatibility, ..reconciler.status.clone() };
        let ready = vec![is_true(READY, "Registered", applied.describe())];
        reconciler
            .update_status(update_conditions(&status, ready, reconciler.generation(), Timestamp::now()))
            .await?;
        let follows = schema.references.iter().any(|reference| reference.version.is_none());
        Ok(Action::requeue(if follows { REGISTRY_PERIOD } else { RESYNC_PERIOD }))
    }

    fn deletion_policy(&self) -> Option<DeletionPolicy> {
        self.spec.deletion_policy
    }

    async fn is_foreign(&self, status: &SchemaStatus, _: &Admin) -> Result<bool, ClientError> {
        Ok(!Self::is_established(status))
    }

    /// The deletion is soft, because old records need their schemas.
    async fn delete(admin: &Admin, name: &str) -> Result<(), ClientError> {
        let path = format!("/subjects/{}", subject_in_path(name));
        match Registry::Brokers(admin).call("DELETE", &path, None).await {
            Ok(_) => Ok(()),
            Err(RegistryError::Kafka(error)) => Err(error),
            Err(RegistryError::Refused(problem)) => Err(ClientError::Usage(problem.message)),
        }
    }

    fn forget(_: &ClusterMonitor, _: &str) {}
}
