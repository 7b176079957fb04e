//! Renews the certificates of a cluster, and decides which Secrets are written.

use std::collections::{BTreeMap, BTreeSet};

use kube::ResourceExt;
use millrace_crds::{Listener, SecurityPhase};
use millrace_security::tls::{Authority, AuthorityError};

use super::action::Action;
use super::objects::{Change, Kind};
use super::observed::{ClusterResource, Observed};
use super::pass::{Pass, Planned};
use super::secrets::{Certificates, Confidential, files_of, invalid};
use crate::certificates::Files;
use crate::certificates::files::{self, CLUSTER_CA, CLUSTER_CA_ISSUERS, ISSUED, Source, USERS_CA};
use crate::controllers::broker_cluster::migration;
use crate::controllers::broker_cluster::{ValidatedCluster, build};
use crate::kubernetes::error::ReconcileError;
use crate::model::conditions::{CERTIFICATES_READY, READY, is_false, is_true};
use crate::model::names;
use crate::model::problem::Problem;

/// cert-manager sets it on the Secrets that it writes.
const CERTIFICATE_ANNOTATION: &str = "cert-manager.io/certificate-name";

pub(crate) fn are_needed(resource: ClusterResource<'_>, phase: SecurityPhase) -> bool {
    resource.object.spec.security.is_some() || phase > SecurityPhase::AcceptingTls
}

/// Renews the certificates, and connects the operator with one. Does not need a valid spec, nor brokers that respond.
pub(crate) fn keep(resource: ClusterResource<'_>, certificates: &mut Certificates, now: u64) -> Vec<Action> {
    let cluster = &resource.key.name;
    for (of, file) in [("cluster", CLUSTER_CA), ("users", USERS_CA)] {
        let name = names::ca_secret(cluster, of);
        // Brokers get a new CA at different times, and would refuse each other and their clients meanwhile.
        if certificates.missing.contains(&name) && files::has_valid(&certificates.files, file, now) {
            let message = format!(
                "Secret {name} is missing, but the brokers trust its CA; restore it, or delete Secret {} \
                     too, which interrupts brokers and clients",
                names::tls_secret(cluster)
            );
            // Secrets are not watched.
            let problem = Problem::new("CaMissing", message.clone());
            return vec![Action::Report(problem), Action::Fail(ReconcileError::Waiting(message))];
        }
    }
    // A generated CA would sign until its replacement has ended.
    if let Some((_, message)) =
        certificates.unusable.iter().find(|(own, _)| certificates.missing.contains(own))
    {
        let problem = Problem::new("CaMissing", message.clone());
        return vec![Action::Report(problem), Action::Fail(ReconcileError::Waiting(message.clone()))];
    }
    let mut actions = renew(resource, certificates, now);
    if resource.status.security.is_some() && certificates.phase > SecurityPhase::Preparing {
        for name in &certificates.replaced {
            actions.push(Action::warning(
                "CaRecreated",
                format!("Secret {name} had no valid CA, and has a new one"),
            ));
        }
    }
    actions
}

/// Changes no Secret. Topics, groups and users of a paused cluster are still managed.
pub(crate) fn use_while_paused(certificates: Certificates) -> Action {
    // No broker trusts a CA that is stored nowhere.
    if certificates.replaced.is_empty() && certificates.files.contains_key(CLUSTER_CA) {
        return Action::PublishCertificates(Confidential(Box::new(certificates)));
    }
    let note = "a Secret is missing or its CA has expired; it is not replaced while the cluster is paused";
    Action::warning("CaMissing", note.to_owned())
}

/// Writes what has changed. The CAs come first, so that no broker gets a certificate whose CA is lost.
pub(super) fn renew(resource: ClusterResource<'_>, certificates: &mut Certificates, now: u64) -> Vec<Action> {
    let Certificates { cluster_ca, users_ca, files, stored, .. } = certificates;
    files.extend([(CLUSTER_CA.to_owned(), cluster_ca.trusted()), (USERS_CA.to_owned(), users_ca.trusted())]);
    files.remove(CLUSTER_CA_ISSUERS);
    files.extend(Some((CLUSTER_CA_ISSUERS.to_owned(), cluster_ca.issuers())).filter(|it| !it.1.is_empty()));
    let renewed =
        renew_nodes(resource, files, &files::node_hosts(files), &cluster_ca.active, now).map_err(invalid);
    if let Err(problem) =
        renewed.and_then(|_| files::replace_expired(files, &cluster_ca.active, now).map_err(invalid))
    {
        return vec![Action::fail(problem)];
    }
    let (key, cluster, owner) = (resource.key, &resource.key.name, resource.owner());
    let mut secrets = vec![
        (names::ca_secret(cluster, "cluster"), cluster_ca.files()),
        (names::ca_secret(cluster, "users"), users_ca.files()),
    ];
    // Pods keep the files of a deleted Secret, but would lose their keys to one that has none.
    if files::has_broker_key(files) {
        secrets.push((names::tls_secret(cluster), files.clone()));
    }
    let mut actions = Vec::new();
    for (name, files) in secrets {
        if stored.get(&name) != Some(&files) {
            let mut secret = build::security::secret(key, &owner, &name, &files);
            if let Some(metadata) =
                secret["metadata"].as_object_mut().filter(|_| resource.retains_secret(&name))
            {
                metadata.remove("ownerReferences");
                // Argo CD prunes an object without an owner if this label has the name of an Application.
                if let Some(labels) = metadata.get_mut("labels").and_then(|labels| labels.as_object_mut()) {
                    labels.remove(names::INSTANCE_LABEL);
                }
            }
            actions.push(Action::ApplySecret(Confidential(secret)));
            stored.insert(name, files);
        }
    }
    let public = build::security::ca_config_map(key, &owner, &files::trusted_by_clients(files));
    actions.push(Action::Object(Change::Apply(Kind::ConfigMap, public)));
    actions.push(Action::PublishCertificates(Confidential(Box::new(certificates.clone()))));
    actions
}

/// In a migration, all nodes have the subject of Kafka's, which accept no other.
fn renew_nodes(
    resource: ClusterResource<'_>,
    files: &mut Files,
    hosts: &BTreeMap<i32, Vec<String>>,
    ca: &Authority,
    now: u64,
) -> Result<(), AuthorityError> {
    let name = migration::effective_spec(&resource.object.spec).as_ref().map(migration::node_name);
    files::renew(files, hosts, name.as_deref().map(|name| (name, migration::ORGANIZATION)), ca, now)
}

fn tls_listeners(cluster: &ValidatedCluster) -> impl Iterator<Item = &Listener> {
    cluster.listeners.iter().filter(|listener| cluster.login_of(listener).is_some())
}

/// The names in the certificate of each node.
fn broker_hosts(pass: &Pass) -> BTreeMap<i32, Vec<String>> {
    let (cluster, children) = (&pass.cluster, pass.newer_children.as_ref().unwrap_or(&pass.children));
    let hosts_of = |broker: i32| {
        let own = tls_listeners(cluster).filter(|listener| listener.certificate_secret.is_none());
        let outside = own.flat_map(|listener| children.hosts(cluster, listener, &pass.advertised, broker));
        let further = cluster.security.iter().flat_map(|it| it.alternative_names.iter().flatten().cloned());
        let services = cluster.migration.iter().map(|migration| migration.bootstrap_service());
        let services = services.chain([names::bootstrap_service(&cluster.key.name)]);
        let inside = services.flat_map(|service| names::service_hosts(service, &cluster.key.namespace));
        let all = inside.chain([cluster.host(broker)]).chain(outside).chain(further);
        (broker, Vec::from_iter(all.collect::<BTreeSet<_>>()))
    };
    cluster.nodes().map(hosts_of).collect()
}

fn all_hosts(hosts: &BTreeMap<i32, Vec<String>>) -> Vec<String> {
    Vec::from_iter(hosts.values().flatten().cloned().collect::<BTreeSet<_>>())
}

/// Issues the brokers' certificates for their current addresses, and applies the Certificate for cert-manager.
pub(super) fn request(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    if pass.certificates.is_none() {
        return Ok(Vec::new());
    }
    let (hosts, name) = (broker_hosts(pass), names::issued(&pass.cluster.key.name));
    let wanted = build::security::certificate(&pass.cluster, &all_hosts(&hosts));
    let secret = if wanted.is_some() { seen.secret(&name)? } else { None };
    if let Some(Certificates { files, cluster_ca, .. }) = &mut pass.certificates
        && let Err(error) = renew_nodes(seen.resource, files, &hosts, &cluster_ca.active, seen.now_seconds())
    {
        return Ok(vec![Action::fail(invalid(error))]);
    }
    let apply = |wanted| Action::ApplyOptional { group: "cert-manager.io", kind: "Certificate", wanted };
    let Some(wanted) = wanted else {
        let status = seen.resource.status;
        let mut known = status.security.iter().flat_map(|security| &security.certificates);
        let was_missing = status.conditions.iter().any(|one| one.reason == "CertificateMissing");
        let may_exist = was_missing || known.any(|one| one.name == "issued");
        return Ok(Vec::from_iter(may_exist.then(|| apply(Vec::new()))));
    };
    if secret.is_some_and(|secret| secret.annotations().get(CERTIFICATE_ANNOTATION) != Some(&name)) {
        pass.issued = Some(Err(format!("Secret {name} exists already, and cert-manager would overwrite it")));
        return Ok(Vec::new());
    }
    pass.issued = Some(Ok(secret.cloned().map(files_of)));
    Ok(vec![apply(vec![wanted])])
}

/// Provides all certificates that the brokers need for this spec, before they get it. Fails while one is missing.
pub(super) fn provide(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let all = if pass.issued.is_some() { all_hosts(&broker_hosts(pass)) } else { Vec::new() };
    let Some(certificates) = &mut pass.certificates else { return Ok(Vec::new()) };
    let (cluster, advertised) = (&pass.cluster, &pass.advertised);
    let children = pass.newer_children.as_ref().unwrap_or(&pass.children);
    let mut own_secrets = Vec::new();
    for listener in tls_listeners(cluster) {
        let Some(name) = &listener.certificate_secret else { continue };
        own_secrets.push((listener, name, seen.secret(name)?));
    }
    let (now, files) = (seen.now_seconds(), &mut certificates.files);
    // Removed brokers need their certificates until they have stopped.
    let pods = children.pods.iter().map(|pod| pod.state.broker);
    let mut used: Vec<String> = cluster.nodes().chain(pods).map(files::of_broker).collect();
    // Each with whether an earlier copy is good enough.
    let mut problems: Vec<(String, bool)> = Vec::new();

    if let Some(mut issued) = pass.issued.take() {
        if issued.is_ok() && seen.outcome.optional_objects.is_none() {
            issued = Err("Kubernetes has no resource Certificate; install cert-manager, or remove issuerRef"
                .to_owned());
        }
        let name = format!("Secret {} of cert-manager", names::issued(&cluster.key.name));
        let source = Source { name, files: issued.clone().ok().flatten(), hosts: &all };
        let copied = issued.and_then(|_| source.copy_issued(files, cluster.ca_grace(), now));
        problems.extend(copied.err().map(|problem| (problem, source.has_copy(files, ISSUED, now))));
        used.push(ISSUED.to_owned());
    }
    for (listener, name, secret) in own_secrets {
        let hosts =
            cluster.brokers().flat_map(|broker| children.hosts(cluster, listener, advertised, broker));
        let (hosts, file) = (Vec::from_iter(hosts), files::of_listener(&listener.name));
        let source =
            Source { name: format!("Secret {name}"), files: secret.cloned().map(files_of), hosts: &hosts };
        let copied = source.copy(files, &file, now);
        problems.extend(copied.err().map(|problem| (problem, source.has_copy(files, &file, now))));
        used.push(file);
    }
    files::retain(files, &used);
    let mut actions = renew(seen.resource, certificates, now);

    let condition = match problems.into_iter().min_by_key(|(_, has_copy)| *has_copy) {
        None => match certificates.unusable.first() {
            Some((_, problem)) => {
                is_false(CERTIFICATES_READY, "KeepingPrevious", format!("{problem}; the previous CA remains"))
            }
            None => is_true(CERTIFICATES_READY, "Valid", "all certificates are valid"),
        },
        Some((problem, true)) => is_false(
            CERTIFICATES_READY,
            "KeepingPrevious",
            format!(
                "{problem}; the brokers keep the previous certificate, or use one of the cluster CA once it has expired"
            ),
        ),
        Some((problem, false)) => {
            let missing = is_false(CERTIFICATES_READY, "CertificateMissing", &problem);
            if cluster.has_logins() {
                actions.extend(Action::warning_if_new(&seen.resource.status.conditions, Some(&missing)));
                actions
                    .push(Action::SetConditions(vec![is_false(READY, &missing.reason, &problem), missing]));
                actions.push(Action::Fail(ReconcileError::Waiting(problem)));
                return Ok(actions);
            }
            missing
        }
    };
    certificates.condition = Some(condition);
    Ok(actions)
}
