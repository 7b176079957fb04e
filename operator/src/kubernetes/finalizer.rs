//! The operator's finalizer on Topics, ConsumerGroups and Users.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use kube::api::{Patch, PatchParams};
use kube::core::PartialObjectMeta;
use kube::{Api, Client, Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::error::ignore_not_found;
use crate::model::resource::{FIELD_MANAGER, FINALIZER};

pub(crate) fn is_set<K: ResourceExt>(object: &K) -> bool {
    object.finalizers().iter().any(|finalizer| finalizer == FINALIZER)
}

/// Adds or removes the finalizer. Returns `false` if the object does not exist any more. Fails with code 422
/// if the finalizers were changed since `object` was read.
pub(crate) async fn set<K>(client: &Client, object: &impl ResourceExt, wanted: bool) -> kube::Result<bool>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + DeserializeOwned + Debug,
{
    let current = object.finalizers();
    let mut finalizers = others(object);
    finalizers.extend(wanted.then_some(FINALIZER));
    let known = if current.is_empty() { json!(null) } else { json!(current) };
    let operations = json!([
        { "op": "test", "path": "/metadata/finalizers", "value": known },
        { "op": "add", "path": "/metadata/finalizers", "value": finalizers },
    ]);
    let patch = Patch::Json::<()>(serde_json::from_value(operations).map_err(kube::Error::SerdeError)?);
    patch_metadata::<K, _>(client, object, &patch).await
}

/// Removes the finalizer of a deleted resource that does not match its schema. Also removes `spec.partitions`: if its
/// type is wrong, the API server cannot evaluate the rule that it must not decrease, and rejects every other change.
pub(crate) async fn remove_from_invalid<K>(client: &Client, object: &impl ResourceExt) -> kube::Result<bool>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + DeserializeOwned + Debug,
{
    let patch = json!({
        "metadata": { "resourceVersion": object.resource_version(), "finalizers": others(object) },
        "spec": { "partitions": null },
    });
    patch_metadata::<K, _>(client, object, &Patch::Merge(patch)).await
}

/// The finalizers of other controllers.
fn others(object: &impl ResourceExt) -> Vec<&str> {
    object.finalizers().iter().map(String::as_str).filter(|finalizer| *finalizer != FINALIZER).collect()
}

async fn patch_metadata<K, P>(
    client: &Client,
    object: &impl ResourceExt,
    patch: &Patch<P>,
) -> kube::Result<bool>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + DeserializeOwned + Debug,
    P: Serialize + Debug,
{
    let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
    let api: Api<K> = Api::namespaced(client.clone(), &object.namespace().unwrap_or_default());
    let patched: Option<PartialObjectMeta<K>> =
        ignore_not_found(api.patch_metadata(&object.name_any(), &params, patch).await)?;
    Ok(patched.is_some())
}
