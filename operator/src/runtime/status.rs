//! Writes a status, if it has changed.

use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use serde_json::json;

use crate::kubernetes::error::ignore_not_found;
use crate::kubernetes::stored::Stored;
use crate::model::resource::{FIELD_MANAGER, ManagedResource, ObjectKey};
use crate::runtime::objects::{ObjectStates, Source};

/// Applies `after` unless it equals `before`. Does nothing if the resource does not exist any more.
pub(crate) async fn apply<K: ManagedResource>(
    client: &Client,
    objects: &ObjectStates,
    key: &ObjectKey,
    before: &K::Status,
    after: &K::Status,
) -> kube::Result<()> {
    if before == after {
        return Ok(());
    }
    let patch = json!({
        "apiVersion": K::api_version(&()),
        "kind": K::KIND,
        "metadata": { "name": key.name },
        "status": after,
    });
    let api: Api<Stored<K>> = Api::namespaced(client.clone(), &key.namespace);
    let params = PatchParams::apply(FIELD_MANAGER).force();
    if let Some(written) =
        ignore_not_found(api.patch_status(&key.name, &params, &Patch::Apply(&patch)).await)?
    {
        objects.received(&written, Source::Write);
    }
    Ok(())
}
