//! Creates and updates the objects of a cluster with server-side apply: whole objects with one field manager.

use std::collections::HashMap;
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::{Api, Client, Resource, ResourceExt};
use millrace_crds::BrokerCluster;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::error::{ReconcileError, ignore_not_found};
use crate::model::resource::{FIELD_MANAGER, MANAGED_BY, ObjectKey, is_deleted};

/// Any kind of object in a namespace.
pub(crate) trait Child:
    Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + DeserializeOwned + Debug
{
}

impl<K> Child for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + DeserializeOwned + Debug
{
}

/// The objects that were applied. They are applied again only if they have to change, or were changed by another
/// client.
#[derive(Debug, Default)]
pub(crate) struct AppliedObjects(Mutex<HashMap<(String, ObjectKey), Applied>>);

/// The hash of the applied fields, and the resource version afterwards.
type Applied = (u64, Option<String>);

impl AppliedObjects {
    /// Forgets the objects of a deleted cluster.
    pub(crate) fn forget(&self, cluster: &ObjectKey) {
        let belongs =
            |key: &ObjectKey| key.namespace == cluster.namespace && key.name.starts_with(&cluster.name);
        self.0.lock().retain(|(_, key), _| !belongs(key));
    }
}

/// Applies an object of the cluster with the uid `owner`, unless it is up to date. Returns whether it changed.
pub(crate) async fn apply<K: Child>(
    client: &Client,
    applied: &AppliedObjects,
    owner: &str,
    object: &Value,
) -> Result<bool, ReconcileError> {
    let field = |name: &str| object["metadata"][name].as_str().unwrap_or_default();
    let key = ObjectKey::new(field("namespace"), field("name"));
    let api: Api<K> = Api::namespaced(client.clone(), &key.namespace);
    let current = api.get_metadata_opt(&key.name).await?;
    let version = current.as_ref().and_then(ResourceExt::resource_version);
    let mut hasher = DefaultHasher::new();
    object.hash(&mut hasher);
    let (hash, kind) = (hasher.finish(), K::kind(&()).into_owned());
    if version.is_some()
        && applied.0.lock().get(&(kind.clone(), key.clone())) == Some(&(hash, version.clone()))
    {
        return Ok(false);
    }
    if let Some(reason) = current.as_ref().and_then(|current| ownership_conflict(current.meta(), owner)) {
        return Err(ReconcileError::NameConflict(format!("{kind} {} exists already: {reason}", key.name)));
    }
    check_adoption(client, current.as_ref().map(Resource::meta), object).await?;
    let params = PatchParams::apply(FIELD_MANAGER).force();
    let new_version = api.patch(&key.name, &params, &Patch::Apply(object)).await?.resource_version();
    let changed = new_version != version;
    applied.0.lock().insert((kind, key), (hash, new_version));
    Ok(changed)
}

/// Before `current` gets the owner of `wanted`, reads that BrokerCluster again, as Kubernetes' own controllers do. The watch
/// may not have reported `kubectl delete --cascade=orphan` yet, and the object would be deleted with the cluster after all.
pub(crate) async fn check_adoption(
    client: &Client,
    current: Option<&ObjectMeta>,
    wanted: &Value,
) -> Result<(), ReconcileError> {
    let owner = &wanted["metadata"]["ownerReferences"][0];
    let orphan = current.filter(|it| it.owner_references.iter().flatten().all(|it| owner["uid"] != it.uid));
    let (Some(orphan), Some(name)) = (orphan, owner["name"].as_str()) else { return Ok(()) };
    let clusters: Api<BrokerCluster> =
        Api::namespaced(client.clone(), orphan.namespace.as_deref().unwrap_or_default());
    match clusters.get_metadata_opt(name).await? {
        Some(cluster) if cluster.uid().as_deref() == owner["uid"].as_str() && !is_deleted(&cluster) => Ok(()),
        _ => Err(ReconcileError::busy()),
    }
}

/// Deletes an object if it belongs to `owner`. Returns whether it existed.
pub(crate) async fn delete_own<K: Child>(
    client: &Client,
    key: &ObjectKey,
    owner: &str,
) -> Result<bool, ReconcileError> {
    let api: Api<K> = Api::namespaced(client.clone(), &key.namespace);
    match api.get_metadata_opt(&key.name).await? {
        Some(current) if ownership_conflict(current.meta(), owner).is_none() => {
            Ok(ignore_not_found(api.delete(&key.name, &DeleteParams::default()).await)?.is_some())
        }
        _ => Ok(false),
    }
}

/// Why an object does not belong to the owner with this uid.
pub(crate) fn ownership_conflict(current: &ObjectMeta, owner: &str) -> Option<String> {
    let controller = current.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
    let is_managed =
        current.labels.iter().flatten().any(|(name, value)| (name.as_str(), value.as_str()) == MANAGED_BY);
    match controller {
        Some(other) if other.uid != owner => Some(format!("it belongs to {} {}", other.kind, other.name)),
        None if !is_managed => {
            Some("the operator did not create it; delete it, or give the cluster another name".to_owned())
        }
        _ => None,
    }
}

/// Objects with these labels, by name.
pub(crate) async fn list<K: Child>(
    client: &Client,
    namespace: &str,
    labels: &str,
) -> Result<Vec<K>, ReconcileError> {
    let api: Api<K> = Api::namespaced(client.clone(), namespace);
    let mut found = api.list(&ListParams::default().labels(labels)).await?.items;
    found.sort_by_key(ResourceExt::name_any);
    Ok(found)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn objects_of_others_are_not_changed() {
        let check = |owner: Option<&str>, manager: &str| {
            let owner = owner.map(|uid| {
                json!([{ "apiVersion": "v1", "kind": "BrokerCluster", "name": "main", "uid": uid, "controller": true }])
            });
            let meta = json!({ "ownerReferences": owner, "labels": { MANAGED_BY.0: manager } });
            ownership_conflict(&serde_json::from_value(meta).unwrap(), "a")
        };
        assert_eq!(check(Some("a"), MANAGED_BY.1), None);
        assert_eq!(check(Some("a"), "changed"), None);
        assert_eq!(check(None, MANAGED_BY.1), None, "its cluster was deleted without it");
        assert_eq!(check(Some("b"), MANAGED_BY.1).unwrap(), "it belongs to BrokerCluster main");
        assert!(check(None, "Helm").is_some());
    }
}
