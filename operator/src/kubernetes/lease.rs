//! Writes Leases.

use k8s_openapi::api::coordination::v1::Lease;
use kube::Api;
use kube::api::{ObjectMeta, Patch, PatchParams, PostParams};
use serde::Serialize;
use serde_json::json;

/// Writes the spec of a Lease, or creates it. `read` is the Lease as it was read before. If it was changed
/// since, the API server returns a conflict.
pub(crate) async fn write(
    leases: &Api<Lease>,
    name: &str,
    read: Option<&Lease>,
    spec: &(impl Serialize + Sync),
) -> kube::Result<Lease> {
    let Some(read) = read else {
        let metadata = ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() };
        let spec = serde_json::to_value(spec).and_then(serde_json::from_value);
        let lease = Lease { metadata, spec: spec.map_err(kube::Error::SerdeError)? };
        return leases.create(&PostParams::default(), &lease).await;
    };
    let patch = json!({ "metadata": { "resourceVersion": read.metadata.resource_version }, "spec": spec });
    leases.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await
}
