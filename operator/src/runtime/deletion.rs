//! Decides whether a deleted resource takes its topic, group, subject or user with it. A resource also goes with its definition
//! or its cluster, and neither is an order to delete what the brokers have.

use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::jiff::Timestamp;
use kube::{Api, Resource, ResourceExt};
use millrace_crds::BrokerCluster;

use crate::kubernetes::crds;
use crate::kubernetes::error::{ReconcileError, has_code};
use crate::model::resource::{ManagedResource, ObjectKey, is_deleted};
use crate::runtime::controller::{Controller, Reconciler};

/// How long data is kept after its resource was deleted. Argo CD, for example, deletes a renamed object moments before it creates
/// the new one, which then takes over. In this time, all API servers also learn that a definition is being deleted.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(3);
/// How long a cleanup that fails may delay the deletion of its namespace. The operator or a broker restarts in this time.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Why the brokers keep what a deleted resource describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Kept {
    #[error("the resource definition is being deleted")]
    DefinitionDeleted,
    #[error("the BrokerCluster is deleted or cannot be read")]
    ClusterDeleted,
    #[error("the BrokerCluster is younger than the deletion")]
    ClusterYounger,
}

/// `cluster_created` is `None` for a cluster that is gone or going. Both times are the API server's, in whole seconds.
fn why_kept(
    deleted: Timestamp,
    is_definition_deleted: bool,
    cluster_created: Option<Timestamp>,
) -> Option<Kept> {
    match cluster_created {
        _ if is_definition_deleted => Some(Kept::DefinitionDeleted),
        None => Some(Kept::ClusterDeleted),
        Some(created) => (created >= deleted).then_some(Kept::ClusterYounger),
    }
}

impl<C: Controller> Reconciler<'_, C> {
    /// `None` if the deletion of this resource may delete its entity now. Postpones the reconcile during [`SUCCESSOR_WAIT`].
    pub(crate) async fn why_kept(&self, cluster: &ObjectKey) -> Result<Option<Kept>, ReconcileError> {
        let Some(deleted) = &self.object.meta().deletion_timestamp else { return Ok(None) };
        let wait = SUCCESSOR_WAIT.checked_sub(self.time_in_cleanup());
        let is_definition_deleted = crds::is_being_deleted(&self.context.client, C::Resource::KIND).await?;
        match (why_kept(deleted.0, is_definition_deleted, self.creation_of(cluster).await?), wait) {
            (kept, Some(wait)) if kept != Some(Kept::DefinitionDeleted) => {
                Err(ReconcileError::Postponed(wait))
            }
            (kept, _) => Ok(kept),
        }
    }

    /// `None` if the cluster is gone or going. Kubernetes may delete it last in its namespace, and its volumes and its newest
    /// restore point must not lack the topics that went before it.
    async fn creation_of(&self, key: &ObjectKey) -> Result<Option<Timestamp>, ReconcileError> {
        if key.namespace == self.key.namespace && self.is_namespace_deleted().await? {
            return Ok(None);
        }
        let clusters: Api<BrokerCluster> = Api::namespaced(self.context.client.clone(), &key.namespace);
        let cluster = match clusters.get_metadata_opt(&key.name).await {
            // Without the definition, the response is not a Status.
            Err(error) if has_code(&error, 403) || has_code(&error, 404) => None,
            cluster => cluster?,
        };
        Ok(cluster
            .filter(|cluster| !is_deleted(cluster))
            .and_then(|cluster| Some(cluster.creation_timestamp()?.0)))
    }

    fn time_in_cleanup(&self) -> Duration {
        let (uid, now) = (self.object.uid(), Instant::now());
        self.context.objects.update(C::Resource::KIND, &self.key, |state| state.time_in_cleanup(uid, now))
    }

    /// Whether a cleanup that has failed is not tried again, so that the namespace can be deleted.
    pub(crate) async fn abandons_cleanup(&self) -> Result<bool, ReconcileError> {
        Ok(self.time_in_cleanup() >= CLEANUP_TIMEOUT && self.is_namespace_deleted().await?)
    }

    pub(crate) async fn is_namespace_deleted(&self) -> Result<bool, ReconcileError> {
        let namespaces: Api<Namespace> = Api::all(self.context.client.clone());
        match namespaces.get_metadata_opt(&self.key.namespace).await {
            Ok(namespace) => Ok(namespace.is_none_or(|namespace| is_deleted(&namespace))),
            Err(error) if has_code(&error, 403) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_deletion_of_the_resource_alone_deletes_anything() {
        let at = |second| Timestamp::from_second(second).unwrap();
        assert_eq!(why_kept(at(100), false, Some(at(99))), None);
        assert_eq!(why_kept(at(100), true, Some(at(99))), Some(Kept::DefinitionDeleted));
        assert_eq!(why_kept(at(100), false, None), Some(Kept::ClusterDeleted));
        assert_eq!(why_kept(at(100), false, Some(at(100))), Some(Kept::ClusterYounger));
    }
}
