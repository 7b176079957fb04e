//! Detaches the objects that clients use from Strimzi's Kafka resource.

use k8s_openapi::api::core::v1::{Secret, Service};
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};

use crate::certificates::pem;
use crate::controllers::broker_cluster::plan::secrets::files_of;
use crate::model::names::INSTANCE_LABEL;
use crate::model::resource::{FIELD_MANAGER, MANAGED_BY, ObjectKey};

fn params() -> PatchParams {
    PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() }
}

/// Clients mount this Secret, so it gets each new CA. It is created only together with the bootstrap `service`, as after a
/// restore, so that a user can delete it.
pub(super) async fn release_secret(
    client: &Client,
    cluster: &ObjectKey,
    name: &str,
    trusted: &str,
    service: &Value,
) -> kube::Result<()> {
    let api: Api<Secret> = Api::namespaced(client.clone(), &cluster.namespace);
    let Some(secret) = api.get_opt(name).await? else {
        let services: Api<Service> = Api::namespaced(client.clone(), &cluster.namespace);
        if services
            .get_metadata_opt(service["metadata"]["name"].as_str().unwrap_or_default())
            .await?
            .is_none()
        {
            let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "stringData": { "ca.crt": trusted } });
            api.patch(name, &params(), &Patch::Apply(secret)).await?;
        }
        return Ok(());
    };
    let mut patch = json!({});
    if !secret.owner_references().is_empty() {
        // Argo CD prunes an object without an owner if it has one of these labels.
        patch["metadata"] = json!({ "ownerReferences": null, "labels": { INSTANCE_LABEL: null, "argocd.argoproj.io/instance": null } });
    }
    let current = pem::blocks(&files_of(secret).remove("ca.crt").unwrap_or_default());
    if pem::blocks(trusted).iter().any(|(_, wanted)| current.iter().all(|(_, text)| text != wanted)) {
        patch["stringData"] = json!({ "ca.crt": trusted });
    }
    if patch != json!({}) {
        api.patch_metadata(name, &params(), &Patch::Merge(patch)).await?;
    }
    Ok(())
}

/// Afterwards the operator can apply the `wanted` Service. That alone would not remove a port that Strimzi has written.
pub(super) async fn release_service(
    client: &Client,
    cluster: &ObjectKey,
    wanted: &Value,
) -> kube::Result<()> {
    let (api, name) =
        (Api::<Service>::namespaced(client.clone(), &cluster.namespace), wanted["metadata"]["name"].as_str());
    let Some(service) = api.get_opt(name.unwrap_or_default()).await? else { return Ok(()) };
    let is_released = service.labels().get(MANAGED_BY.0).is_some_and(|manager| manager == MANAGED_BY.1);
    if !is_released || json!(service.spec.as_ref().map(|spec| &spec.ports)) != wanted["spec"]["ports"] {
        let mut patch = json!({ "spec": wanted["spec"] });
        // In the same request, because the new ports do not lead to Kafka's pods.
        for label in
            service.spec.iter().flat_map(|spec| spec.selector.iter().flatten()).map(|(label, _)| label)
        {
            patch["spec"]["selector"][label] = wanted["spec"]["selector"][label].clone();
        }
        if !is_released {
            patch["metadata"] = json!({ "ownerReferences": null, "labels": { MANAGED_BY.0: MANAGED_BY.1 } });
        }
        api.patch_metadata(&service.name_any(), &params(), &Patch::Merge(patch)).await?;
    }
    Ok(())
}
