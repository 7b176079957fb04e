//! Reads the Secrets of a cluster, always by name.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client, Resource, ResourceExt};
use millrace_crds::SecurityPhase;

use crate::certificates::authority::Ca;
use crate::certificates::{Files, files, now, pem};
use crate::controllers::broker_cluster::migration::Migration;
use crate::controllers::broker_cluster::plan::observed::ClusterResource;
use crate::controllers::broker_cluster::plan::secrets::{Certificates, files_of};
use crate::kubernetes::apply::ownership_conflict;
use crate::kubernetes::error::ReconcileError;
use crate::model::names;
use crate::model::problem::Problem;
use crate::model::resource::ObjectKey;

pub(super) async fn secret(
    client: &Client,
    cluster: &ObjectKey,
    name: &str,
) -> Result<Option<Secret>, ReconcileError> {
    let api: Api<Secret> = Api::namespaced(client.clone(), &cluster.namespace);
    Ok(api.get_opt(name).await?)
}

/// `strimzi` is the migration whose CAs replace the cluster's own.
pub(crate) async fn certificates(
    client: &Client,
    resource: ClusterResource<'_>,
    phase: SecurityPhase,
    strimzi: Option<&Migration>,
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
        // A Secret gets or loses its owner when it is written.
        let (has_owner, files) = (!secret.owner_references().is_empty(), files_of(secret));
        stored.extend((has_owner != resource.retains_secret(&name)).then(|| (name.clone(), files.clone())));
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
    let (mut cluster_ca, mut users_ca) = (ca("cluster")?, ca("users")?);
    let cas = ["cluster", "users"].map(|of| names::ca_secret(cluster, of));
    let missing = cas.iter().filter(|name| !found.contains_key(*name)).cloned().collect();
    let is_valid = |name: &String| found.get(name).is_some_and(|ca| files::has_valid(ca, "ca.crt", now()));
    let (security, mut unusable) = (resource.object.spec.security.clone().unwrap_or_default(), Vec::new());
    let supplied = [(&mut cluster_ca, security.cluster_ca_secret), (&mut users_ca, security.users_ca_secret)];
    let mut keys = Vec::new();
    for (((ca, source), own), of) in supplied.into_iter().zip(&cas).zip(["cluster", "clients"]) {
        if let Some([certificate, key]) = strimzi.map(|migration| migration.ca_secrets(of)) {
            let mut files = Files::new();
            for (name, from, to) in [(&certificate, "ca.crt", "tls.crt"), (&key, "ca.key", "tls.key")] {
                let text = secret(client, resource.key, name).await?.and_then(|it| files_of(it).remove(from));
                files.extend(text.map(|text| (to.to_owned(), text)));
            }
            if let Err(error) = ca.supply(Some(&files).filter(|files| files.len() == 2), true, now()) {
                let message = format!("Strimzi's Secrets {certificate} and {key} have no usable CA: {error}");
                unusable.push((own.clone(), format!("{message}; check spec.migration.strimzi")));
            }
        } else if let Some(source) = source {
            let files = secret(client, resource.key, &source).await?.map(files_of);
            let key = files.as_ref().and_then(|files| pem::key_of_ca(files.get("tls.crt")?));
            let error = match &key {
                // Anyone who gets the certificate of a user signed could ask for the operator's subject.
                Some(key) if keys.contains(key) => Some("brokers and users need different CAs".to_owned()),
                _ => ca.supply(files.as_ref(), !is_valid(own), now()).err(),
            };
            keys.extend(key);
            unusable.extend(
                error.map(|error| (own.clone(), format!("Secret {source} has no usable CA: {error}"))),
            );
        } else {
            ca.withdraw_supplied();
        }
    }
    let replaced = cas.into_iter().filter(|name| !is_valid(name)).collect();
    let files = found.remove(&names::tls_secret(cluster)).unwrap_or_default();
    Ok(Certificates {
        phase,
        cluster_ca,
        users_ca,
        files,
        stored,
        missing,
        replaced,
        unusable,
        condition: None,
    })
}
