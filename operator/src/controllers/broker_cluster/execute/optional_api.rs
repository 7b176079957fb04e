//! Objects whose API may not be installed: Certificates of cert-manager, and TLSRoutes of the Gateway API.

use crc_fast::CrcAlgorithm;
use kube::api::{DeleteParams, DynamicObject, ListParams, Patch, PatchParams};
use kube::error::DiscoveryError;
use kube::{Api, Client, Resource, ResourceExt};
use serde_json::{Value, json};

use crate::kubernetes::apply::{check_adoption, ownership_conflict};
use crate::kubernetes::error::{ReconcileError, ignore_not_found};
use crate::model::names::label_query;
use crate::model::resource::{FIELD_MANAGER, ObjectKey};

/// The annotation with a hash of the applied spec.
const HASH_ANNOTATION: &str = "millrace.dev/spec-hash";

/// Makes `wanted` the cluster's objects of a kind, in its most stable version. Returns them with their status, or `None` if
/// the API does not exist.
pub(super) async fn apply_all(
    client: &Client,
    cluster: &ObjectKey,
    owner: &str,
    group: &str,
    kind: &str,
    wanted: Vec<Value>,
) -> Result<Option<Vec<DynamicObject>>, ReconcileError> {
    let resources = match kube::discovery::group(client, group).await {
        Err(kube::Error::Discovery(DiscoveryError::MissingApiGroup(_))) => return Ok(None),
        found => found?.resources_by_stability(),
    };
    let Some((resource, _)) = resources.into_iter().find(|(resource, _)| resource.kind == kind) else {
        return Ok(None);
    };
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), &cluster.namespace, &resource);
    let mut existing = api.list(&ListParams::default().labels(&label_query(&cluster.name))).await?.items;
    let mut applied = Vec::new();
    for mut object in wanted {
        let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let hash = crc_fast::checksum(CrcAlgorithm::Crc64Nvme, object["spec"].to_string().as_bytes());
        let hash = format!("{hash:016x}");
        let current = match existing.iter().position(|one| one.name_any() == name) {
            Some(index) => Some(existing.swap_remove(index)),
            None => api.get_opt(&name).await?,
        };
        if let Some(reason) = current.as_ref().and_then(|one| ownership_conflict(one.meta(), owner)) {
            return Err(ReconcileError::NameConflict(format!("{kind} {name} exists already: {reason}")));
        }
        check_adoption(client, current.as_ref().map(Resource::meta), &object).await?;
        let is_current = |one: &DynamicObject| {
            one.annotations().get(HASH_ANNOTATION) == Some(&hash)
                && !one.owner_references().is_empty()
                && contains(&one.data["spec"], &object["spec"])
        };
        applied.push(match current.filter(is_current) {
            Some(current) => current,
            None => {
                object["apiVersion"] = json!(resource.api_version);
                object["metadata"]["annotations"][HASH_ANNOTATION] = json!(hash);
                api.patch(&name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(&object)).await?
            }
        });
    }
    for unused in existing.iter().filter(|one| ownership_conflict(one.meta(), owner).is_none()) {
        ignore_not_found(api.delete(&unused.name_any(), &DeleteParams::default()).await)?;
    }
    Ok(Some(applied))
}

/// Whether `stored` equals `wanted`, except for defaults that the API server has added.
fn contains(stored: &Value, wanted: &Value) -> bool {
    match (stored, wanted) {
        (_, Value::Object(fields)) => fields.iter().all(|(name, value)| contains(&stored[name], value)),
        (Value::Array(stored), Value::Array(wanted)) => {
            stored.len() == wanted.len() && stored.iter().zip(wanted).all(|(one, other)| contains(one, other))
        }
        _ => stored == wanted,
    }
}
