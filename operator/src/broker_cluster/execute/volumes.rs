//! Changes and deletes the volume claims of a cluster.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::{Api, Client, ResourceExt};
use serde_json::Value;

use crate::api::apply::list;
use crate::api::error::ReconcileError;
use crate::broker_cluster::ValidatedCluster;
use crate::broker_cluster::children::{Children, is_unbound};
use crate::broker_cluster::names::label_query;
use crate::broker_cluster::plan::volumes::{UnboundClaims, unused_claims};
use crate::resource::{FIELD_MANAGER, ObjectKey};

/// Deletes claims of a cluster that were never bound. They contain no data, and a new cluster with the same
/// name would use them with their old size and storage class.
pub async fn delete_unbound(client: &Client, cluster: &ObjectKey) -> Result<(), ReconcileError> {
    delete(client, cluster, &UnboundClaims::All).await
}

/// Deletes unbound claims that remain of an earlier cluster, or of brokers that were removed before they were scheduled.
pub async fn delete_unused(
    client: &Client,
    cluster: &ValidatedCluster,
    children: &Children,
) -> Result<(), ReconcileError> {
    let Some(unused) = unused_claims(children) else { return Ok(()) };
    delete(client, &cluster.key, &unused).await
}

pub(super) async fn delete(
    client: &Client,
    cluster: &ObjectKey,
    unused: &UnboundClaims,
) -> Result<(), ReconcileError> {
    let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &cluster.namespace);
    let mut claims: Vec<PersistentVolumeClaim> =
        list(client, &cluster.namespace, &label_query(&cluster.name)).await?;
    claims.retain(is_unbound);
    if let UnboundClaims::Named(names) = unused {
        claims.retain(|claim| names.contains(&claim.name_any()));
    }
    for claim in claims {
        let unchanged = Preconditions { uid: claim.uid(), resource_version: claim.resource_version() };
        let params = DeleteParams { preconditions: Some(unchanged), ..DeleteParams::default() };
        match api.delete(&claim.name_any(), &params).await {
            Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => {}
            deleted => drop(deleted?),
        }
    }
    Ok(())
}

pub(super) async fn patch(
    client: &Client,
    cluster: &ObjectKey,
    name: &str,
    patch: Value,
) -> kube::Result<()> {
    let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &cluster.namespace);
    let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
    api.patch(name, &params, &Patch::Merge(patch)).await.map(drop)
}
