//! Reads the Secrets of a cluster, always by name.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client, Resource, ResourceExt};
use millrace_crds::SecurityPhase;

use crate::api::apply::ownership_conflict;
use crate::api::error::ReconcileError;
use crate::broker_cluster::names;
use crate::broker_cluster::plan::observed::ClusterResource;
use crate::broker_cluster::plan::secrets::{Certificates, files_of};
use crate::certificates::authority::Ca;
use crate::certificates::{files, now};
use crate::problem::Problem;
use crate::resource::ObjectKey;

pub(super) async fn secret(
    client: &Client,
    cluster: &ObjectKey,
    name: &str,
) -> Result<Option<Secret>, ReconcileError> {
    let api: Api<Secret> = Api::namespaced(client.clone(), &cluster.namespace);
    Ok(api.get_opt(name).await?)
}

pub(crate) async fn certificates(
    client: &Client,
    resource: ClusterResource<'_>,
    phase: SecurityPhase,
) -> Result<Certificates, ReconcileError> {
    let (cluster, owner) = (&resource.key.name, resource.object.uid().unwrap_or_default());
    let (mut found, mut stored) = (BTreeMap::new(), BTreeMap::new());
    let all = [
        names::ca_secret(cluster, "cluster"),
        names::ca_secret(cluster, "users"),
        names::tls_secret(cluster),
    ];
    for name in all {
        let Some(secret) = secret(client, resource.key, &name).await? else { continue };
        if let Some(reason) = ownership_conflict(secret.meta(), &owner) {
            return Err(ReconcileError::NameConflict(format!("Secret {name} exists already: {reason}")));
        }
        // A Secret from a backup has no owner, and gets one when it is written.
        let (has_owner, files) = (!secret.owner_references().is_empty(), files_of(secret));
        stored.extend(has_owner.then(|| (name.clone(), files.clone())));
        found.insert(name, files);
    }
    let ca = |of: &str| {
        let name = names::ca_secret(cluster, of);
        Ca::load(format!("{cluster} {of} CA"), found.get(&name), resource.replace_request(), now()).map_err(
            |error| {
                let message = format!("Secret {name}: {error}; restore it");
                Problem::new("InvalidCertificate", message)
            },
        )
    };
    let (cluster_ca, users_ca) = (ca("cluster")?, ca("users")?);
    let cas = ["cluster", "users"].map(|of| names::ca_secret(cluster, of));
    let missing = cas.iter().filter(|name| !found.contains_key(*name)).cloned().collect();
    let is_valid = |name: &String| found.get(name).is_some_and(|ca| files::has_valid(ca, "ca.crt", now()));
    let replaced = cas.into_iter().filter(|name| !is_valid(name)).collect();
    let files = found.remove(&names::tls_secret(cluster)).unwrap_or_default();
    Ok(Certificates { phase, cluster_ca, users_ca, files, stored, missing, replaced, condition: None })
}
