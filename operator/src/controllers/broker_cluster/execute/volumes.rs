//! Changes and deletes the volume claims of a cluster.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::runtime::events::EventType;
use kube::{Api, Client, ResourceExt};
use millrace_crds::BrokerCluster;
use serde_json::{Value, json};

use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::claims::is_unbound;
use crate::controllers::broker_cluster::plan::observed::ClusterResource;
use crate::controllers::broker_cluster::plan::volumes::UnboundClaims;
use crate::controllers::broker_cluster::validate::validate_existing;
use crate::kubernetes::apply::list;
use crate::kubernetes::crds;
use crate::kubernetes::error::ReconcileError;
use crate::model::names::label_query;
use crate::model::resource::{FIELD_MANAGER, ManagedResource, ObjectKey, is_deleted};
use crate::runtime::context::Context;
use crate::runtime::controller::reference;

/// Deletes the claims of a cluster with this uid, each with an Event.
pub(in crate::controllers::broker_cluster) struct ClaimDeleter<'a> {
    pub(in crate::controllers::broker_cluster) context: &'a Context,
    pub(in crate::controllers::broker_cluster) cluster: &'a ObjectKey,
    pub(in crate::controllers::broker_cluster) uid: Option<String>,
}

impl ClaimDeleter<'_> {
    /// Deletes claims that were never bound. A new broker with their name would use them with their old size and storage class.
    pub(in crate::controllers::broker_cluster) async fn delete_unbound(
        &self,
        unused: &UnboundClaims,
    ) -> Result<(), ReconcileError> {
        let is_unused = |claim: &PersistentVolumeClaim| match unused {
            UnboundClaims::All => true,
            UnboundClaims::Named(names) => names.contains(&claim.name_any()),
        };
        self.delete(|claim| is_unbound(claim) && is_unused(claim), "it never had a volume").await
    }

    /// Deletes the claim of a node that has left the cluster.
    pub(super) async fn delete_drained(&self, name: &str) -> Result<(), ReconcileError> {
        self.delete(
            |claim| claim.name_any() == name,
            "its node was removed, and storage.retainOnDelete is false",
        )
        .await
    }

    /// Deletes the claims that a deleted cluster does not retain. A StatefulSet could do that too, but it would also do so when only
    /// the StatefulSet or the resource definition is deleted.
    pub(in crate::controllers::broker_cluster) async fn delete_with(
        &self,
        deleted: &BrokerCluster,
    ) -> Result<(), ReconcileError> {
        let (client, key) = (&self.context.client, self.cluster);
        let Some(cluster) = to_erase(key, deleted) else { return Ok(()) };
        let clusters: Api<BrokerCluster> = Api::namespaced(client.clone(), &key.namespace);
        let sets: Vec<StatefulSet> = list(client, &key.namespace, &label_query(&key.name)).await?;
        let are_orphans = sets.iter().any(|set| set.owner_references().is_empty());
        if are_orphans
            || crds::is_being_deleted(client, BrokerCluster::KIND).await?
            || clusters.get_metadata_opt(&key.name).await?.is_some()
        {
            return Ok(());
        }
        let is_erased = |claim: &PersistentVolumeClaim| {
            cluster.node_sets().any(|nodes| !nodes.retains_volumes() && nodes.has_claim(&claim.name_any()))
        };
        self.delete(is_erased, "its cluster was deleted, and storage.retainOnDelete is false").await
    }

    async fn delete(
        &self,
        is_selected: impl Fn(&PersistentVolumeClaim) -> bool,
        cause: &str,
    ) -> Result<(), ReconcileError> {
        let (client, cluster) = (&self.context.client, self.cluster);
        let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &cluster.namespace);
        let mut claims: Vec<PersistentVolumeClaim> =
            list(client, &cluster.namespace, &label_query(&cluster.name)).await?;
        claims.retain(|claim| !is_deleted(claim) && is_selected(claim));
        let regarding = reference(BrokerCluster::KIND, cluster, self.uid.clone());
        for claim in claims {
            // An unbound claim must not have got a volume meanwhile.
            let resource_version = claim.resource_version().filter(|_| is_unbound(&claim));
            let unchanged = Preconditions { uid: claim.uid(), resource_version };
            let params = DeleteParams { preconditions: Some(unchanged), ..DeleteParams::default() };
            match api.delete(&claim.name_any(), &params).await {
                Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => continue,
                deleted => drop(deleted?),
            }
            let note = format!("deleted the volume claim {}, because {cause}", claim.name_any());
            self.context.events.publish(EventType::Normal, &regarding, "ClaimDeleted", note).await;
        }
        Ok(())
    }
}

/// `None` if a deleted cluster keeps all claims: one that never ran on them, one whose deletion the watch has missed, and one that
/// migrates. On the way back to Kafka, a broker may have got a new topic just before it stopped.
fn to_erase(key: &ObjectKey, deleted: &BrokerCluster) -> Option<ValidatedCluster> {
    deleted.resource_version().and(deleted.status.as_ref()?.cluster_id.as_ref())?;
    let resource = ClusterResource { key, object: deleted, status: deleted.status.as_ref()? };
    let cluster =
        validate_existing(key.clone(), resource.owner(), &deleted.spec, "", &resource.status.listeners)
            .ok()?;
    (!resource.is_migrating() && cluster.node_sets().any(|nodes| !nodes.retains_volumes())).then_some(cluster)
}

pub(super) async fn patch(
    client: &Client,
    cluster: &ObjectKey,
    name: &str,
    patch: Value,
) -> kube::Result<PersistentVolumeClaim> {
    let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &cluster.namespace);
    let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
    api.patch(name, &params, &Patch::Merge(patch)).await
}

/// The inner error says why Kubernetes has not accepted the class.
pub(super) async fn set_attributes_class(
    client: &Client,
    cluster: &ObjectKey,
    name: &str,
    class: &str,
) -> kube::Result<Result<(), String>> {
    match patch(client, cluster, name, json!({ "spec": { "volumeAttributesClassName": class } })).await {
        // An API server without this feature drops the field.
        Ok(claim) => Ok(claim
            .spec
            .and_then(|spec| spec.volume_attributes_class_name)
            .map(drop)
            .ok_or_else(|| "that needs Kubernetes 1.34".to_owned())),
        Err(kube::Error::Api(status)) if [403, 404, 422].contains(&status.code) => Ok(Err(status.message)),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_go_only_with_a_cluster_that_has_used_them_and_was_seen_to_ask_for_it() {
        let is_erased = |retains: Option<bool>, cluster_id: Option<&str>, version: Option<&str>| {
            let cluster = json!({
                "apiVersion": millrace_crds::API_VERSION,
                "kind": BrokerCluster::KIND,
                "metadata": { "name": "main", "uid": "u", "resourceVersion": version },
                "spec": { "storage": { "size": "1Gi", "retainOnDelete": retains } },
                "status": { "clusterId": cluster_id },
            });
            to_erase(&ObjectKey::new("shop", "main"), &serde_json::from_value(cluster).unwrap()).is_some()
        };
        assert!(is_erased(Some(false), Some("id"), Some("7")));
        assert!(!is_erased(None, Some("id"), Some("7")));
        assert!(!is_erased(Some(false), None, Some("7")));
        assert!(!is_erased(Some(false), Some("id"), None));
    }
}
