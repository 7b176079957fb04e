//! Reads and writes the Secrets of a cluster, always by name, and gives the operator its certificate.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::{Api, Resource, ResourceExt};
use millrace_client::net::Tls;
use millrace_crds::{Condition, REPLACE_CA_ANNOTATION, SecurityPhase};

use crate::api::apply::{apply, ownership_conflict};
use crate::api::error::ReconcileError;
use crate::broker_cluster::build::properties::Advertised;
use crate::broker_cluster::build::security::OPERATOR;
use crate::broker_cluster::names::{self, CERTIFICATES_PORT, OPERATOR_PORT, PASSWORDS_PORT};
use crate::broker_cluster::observe::Children;
use crate::broker_cluster::reconcile::BrokerClusterController;
use crate::broker_cluster::{ValidatedCluster, build};
use crate::certificates::authority::Ca;
use crate::certificates::files::{self, CLUSTER_CA, ISSUED, Source, USERS_CA};
use crate::certificates::{ClientAccess, Expiries, Files, now, pem};
use crate::conditions::{CERTIFICATES_READY, READY, is_false, is_true};
use crate::controller::Reconciler;
use crate::kafka::connect::connect_with;
use crate::problem::Problem;

/// cert-manager sets it on the Secrets that it writes.
const CERTIFICATE_ANNOTATION: &str = "cert-manager.io/certificate-name";

/// The content of a cluster's Secrets. It has keys, so it cannot be printed.
pub(crate) struct Certificates {
    /// In which the brokers were when the reconcile began.
    pub(crate) phase: SecurityPhase,
    pub(super) cluster_ca: Ca,
    pub(super) users_ca: Ca,
    /// The Secret that the brokers mount.
    files: Files,
    /// What Kubernetes has, by the name of the Secret.
    stored: BTreeMap<String, Files>,
    /// The Secrets of CAs that do not exist.
    missing: Vec<String>,
    /// The Secrets of CAs that are missing or have expired. Their successors are not stored yet.
    replaced: Vec<String>,
    /// CertificatesReady.
    pub(super) condition: Option<Condition>,
}

impl Certificates {
    pub(super) fn expiries(&self) -> Expiries {
        let cas = [("cluster-ca", &self.cluster_ca), ("users-ca", &self.users_ca)];
        let cas = cas.map(|(name, ca)| (name.to_owned(), ca.active.certificate().not_after));
        files::expiries(&self.files).into_iter().chain(cas).collect()
    }
}

pub(super) fn invalid(error: impl Display) -> Problem {
    Problem::new("InvalidCertificate", format!("cannot create a certificate: {error}"))
}

fn files_of(secret: Secret) -> Files {
    let data = secret.data.into_iter().flatten();
    data.map(|(name, bytes)| (name, String::from_utf8_lossy(&bytes.0).into_owned())).collect()
}

impl Reconciler<'_, BrokerClusterController> {
    /// Renews the certificates, and connects the operator with one. Does not need a valid spec, nor brokers that respond.
    /// `None` for a cluster without security.
    pub(crate) async fn keep_certificates(
        &mut self,
        phase: SecurityPhase,
    ) -> Result<Option<Certificates>, ReconcileError> {
        if self.object.spec.security.is_none() && phase <= SecurityPhase::AcceptingTls {
            self.context.certificates.remove(&self.key);
            return Ok(None);
        }
        let mut certificates = self.read_certificates(phase).await?;
        let cluster = &self.key.name.clone();
        for (of, file) in [("cluster", CLUSTER_CA), ("users", USERS_CA)] {
            let name = names::ca_secret(cluster, of);
            // Brokers get a new CA at different times, and would refuse each other and their clients meanwhile.
            if certificates.missing.contains(&name) && files::has_valid(&certificates.files, file, now()) {
                let message = format!(
                    "Secret {name} is missing, but the brokers trust its CA; restore it, or delete Secret {} \
                     too, which interrupts brokers and clients",
                    names::tls_secret(cluster)
                );
                // Secrets are not watched.
                self.report(Problem::new("CaMissing", message.clone())).await?;
                return Err(ReconcileError::Waiting(message));
            }
        }
        self.renew_and_write(&mut certificates).await?;
        if self.status.security.is_some() && phase > SecurityPhase::Preparing {
            for name in &certificates.replaced {
                self.warn("CaRecreated", format!("Secret {name} had no valid CA, and has a new one")).await;
            }
        }
        Ok(Some(certificates))
    }

    /// Changes no Secret. Topics, groups and users of a paused cluster are still managed.
    pub(crate) async fn use_certificates(&self, phase: SecurityPhase) -> Result<(), ReconcileError> {
        if phase > SecurityPhase::AcceptingTls {
            let certificates = self.read_certificates(phase).await?;
            // No broker trusts a CA that is stored nowhere.
            if certificates.replaced.is_empty() && certificates.files.contains_key(CLUSTER_CA) {
                self.publish(&certificates)?;
            } else {
                let note = "a Secret is missing or its CA has expired; it is not replaced while the cluster is paused";
                self.warn("CaMissing", note.to_owned()).await;
            }
        }
        Ok(())
    }

    pub(super) fn replace_request(&self) -> &str {
        self.object.annotations().get(REPLACE_CA_ANNOTATION).map_or("", String::as_str)
    }

    async fn secret(&self, name: &str) -> Result<Option<Secret>, ReconcileError> {
        let api: Api<Secret> = Api::namespaced(self.context.client.clone(), &self.key.namespace);
        Ok(api.get_opt(name).await?)
    }

    async fn read_certificates(&self, phase: SecurityPhase) -> Result<Certificates, ReconcileError> {
        let (cluster, owner) = (&self.key.name, self.object.uid().unwrap_or_default());
        let (mut found, mut stored) = (BTreeMap::new(), BTreeMap::new());
        let all = [
            names::ca_secret(cluster, "cluster"),
            names::ca_secret(cluster, "users"),
            names::tls_secret(cluster),
        ];
        for name in all {
            let Some(secret) = self.secret(&name).await? else { continue };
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
            Ca::load(format!("{cluster} {of} CA"), found.get(&name), self.replace_request(), now()).map_err(
                |error| {
                    let message = format!("Secret {name}: {error}; restore it");
                    Problem::new("InvalidCertificate", message)
                },
            )
        };
        let (cluster_ca, users_ca) = (ca("cluster")?, ca("users")?);
        let cas = ["cluster", "users"].map(|of| names::ca_secret(cluster, of));
        let missing = cas.iter().filter(|name| !found.contains_key(*name)).cloned().collect();
        let is_valid =
            |name: &String| found.get(name).is_some_and(|ca| files::has_valid(ca, "ca.crt", now()));
        let replaced = cas.into_iter().filter(|name| !is_valid(name)).collect();
        let files = found.remove(&names::tls_secret(cluster)).unwrap_or_default();
        Ok(Certificates { phase, cluster_ca, users_ca, files, stored, missing, replaced, condition: None })
    }

    /// Writes what has changed. The CAs come first, so that no broker gets a certificate whose CA is lost.
    pub(super) async fn renew_and_write(
        &self,
        certificates: &mut Certificates,
    ) -> Result<(), ReconcileError> {
        let Certificates { cluster_ca, users_ca, files, stored, .. } = certificates;
        files.extend([
            (CLUSTER_CA.to_owned(), cluster_ca.trusted()),
            (USERS_CA.to_owned(), users_ca.trusted()),
        ]);
        let hosts = files::broker_hosts(files);
        files::renew(files, &hosts, &cluster_ca.active, now()).map_err(invalid)?;
        files::replace_expired(files, &cluster_ca.active, now()).map_err(invalid)?;
        let (client, applied, cluster) = (&self.context.client, &self.controller.applied, &self.key.name);
        let owner = self.object.controller_owner_ref(&()).unwrap_or_default();
        let mut secrets = vec![
            (names::ca_secret(cluster, "cluster"), cluster_ca.files()),
            (names::ca_secret(cluster, "users"), users_ca.files()),
        ];
        // Pods keep the files of a deleted Secret, but would lose their keys to one that has none.
        if files::has_broker_key(files) {
            secrets.push((names::tls_secret(cluster), files.clone()));
        }
        for (name, files) in secrets {
            if stored.get(&name) != Some(&files) {
                apply::<Secret>(client, applied, &build::security::secret(&self.key, &owner, &name, &files))
                    .await?;
                stored.insert(name, files);
            }
        }
        let public = build::security::ca_config_map(&self.key, &owner, &files::trusted_by_clients(files));
        apply::<ConfigMap>(client, applied, &public).await?;
        self.publish(certificates)
    }

    /// Passes the certificates to the monitor, the Users and the metrics. The operator's key is only in its memory.
    fn publish(&self, certificates: &Certificates) -> Result<(), ReconcileError> {
        let (context, key, uid) = (self.context, &self.key, self.object.uid().unwrap_or_default());
        context.certificates.set_expiries(key, certificates.expiries());
        if certificates.phase > SecurityPhase::AcceptingTls {
            let ca = &certificates.cluster_ca;
            let own = files::issue(&ca.active, OPERATOR, &[], now()).map_err(invalid)?;
            let config = pem::client_config(&own, &ca.trusted(), now()).map_err(invalid)?;
            match context.monitors.of(key, &uid).as_ref().and_then(|monitor| monitor.tls()) {
                Some(tls) => tls.replace(config),
                None => {
                    let admin =
                        connect_with(&names::address(key, OPERATOR_PORT), Some(Arc::new(Tls::new(config))))?;
                    context.monitors.replace(key, &uid, admin)?;
                }
            }
        }
        let access = ClientAccess {
            password_bootstrap: names::address(key, PASSWORDS_PORT),
            certificate_bootstrap: names::address(key, CERTIFICATES_PORT),
            ca_crt: files::trusted_by_clients(&certificates.files),
            users_ca: Arc::clone(&certificates.users_ca.active),
        };
        if certificates.phase == SecurityPhase::Secured
            && context.certificates.set_client_access(key, &uid, access)
        {
            context.index.enqueue_dependents(key);
        }
        Ok(())
    }

    /// Provides all certificates that the brokers need for this spec, before they get it. Fails while one is missing.
    pub(crate) async fn provide_certificates(
        &mut self,
        cluster: &ValidatedCluster,
        children: &Children,
        advertised: &Advertised,
        certificates: &mut Certificates,
    ) -> Result<(), ReconcileError> {
        let (now, files) = (now(), &mut certificates.files);
        let listeners = || cluster.listeners.iter().filter(|listener| cluster.login_of(listener).is_some());
        let hosts_of = |broker: i32| {
            let own = listeners().filter(|listener| listener.certificate_secret.is_none());
            let outside = own.flat_map(|listener| children.hosts(cluster, listener, advertised, broker));
            Vec::from_iter(
                names::hosts(&cluster.key, broker).into_iter().chain(outside).collect::<BTreeSet<_>>(),
            )
        };
        let hosts: Vec<Vec<String>> = (0..cluster.replicas).map(hosts_of).collect();
        files::renew(files, &hosts, &certificates.cluster_ca.active, now).map_err(invalid)?;
        // Removed brokers need their certificates until they have stopped.
        let pods = children.pods.iter().map(|pod| pod.state.broker);
        let mut used: Vec<String> = (0..cluster.replicas).chain(pods).map(files::of_broker).collect();
        // Each with whether an earlier copy is good enough.
        let mut problems: Vec<(String, bool)> = Vec::new();

        let all = Vec::from_iter(hosts.into_iter().flatten().collect::<BTreeSet<_>>());
        if let Some(issued) = self.request_certificate(cluster, &all).await? {
            let name = format!("Secret {} of cert-manager", names::issued(&cluster.key.name));
            let source = Source { name, files: issued.clone().ok().flatten(), hosts: &all };
            let copied = issued.and_then(|_| source.copy_issued(files, cluster.ca_grace(), now));
            problems.extend(copied.err().map(|problem| (problem, source.has_copy(files, ISSUED, now))));
            used.push(ISSUED.to_owned());
        }
        for listener in listeners() {
            let Some(name) = &listener.certificate_secret else { continue };
            let hosts = (0..cluster.replicas)
                .flat_map(|broker| children.hosts(cluster, listener, advertised, broker));
            let (hosts, file) = (Vec::from_iter(hosts), files::of_listener(&listener.name));
            let source = Source {
                name: format!("Secret {name}"),
                files: self.secret(name).await?.map(files_of),
                hosts: &hosts,
            };
            let copied = source.copy(files, &file, now);
            problems.extend(copied.err().map(|problem| (problem, source.has_copy(files, &file, now))));
            used.push(file);
        }
        files::retain(files, &used);
        self.renew_and_write(certificates).await?;

        let condition = match problems.into_iter().min_by_key(|(_, has_copy)| *has_copy) {
            None => is_true(CERTIFICATES_READY, "Valid", "all certificates are valid"),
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
                    self.warn_if_new(Some(&missing)).await;
                    self.update_conditions(vec![is_false(READY, &missing.reason, &problem), missing]).await?;
                    return Err(ReconcileError::Waiting(problem));
                }
                missing
            }
        };
        certificates.condition = Some(condition);
        Ok(())
    }

    /// Applies the Certificate for cert-manager. Returns the files of its Secret if that exists, or why there will be none; `None`
    /// without an issuer.
    async fn request_certificate(
        &self,
        cluster: &ValidatedCluster,
        hosts: &[String],
    ) -> Result<Option<Result<Option<Files>, String>>, ReconcileError> {
        let (group, kind, name) = ("cert-manager.io", "Certificate", names::issued(&cluster.key.name));
        let Some(wanted) = build::security::certificate(cluster, hosts) else {
            let mut known = self.status.security.iter().flat_map(|security| &security.certificates);
            let was_missing = self.status.conditions.iter().any(|one| one.reason == "CertificateMissing");
            if was_missing || known.any(|one| one.name == "issued") {
                self.apply_all(group, kind, Vec::new()).await?;
            }
            return Ok(None);
        };
        let secret = self.secret(&name).await?;
        if secret
            .as_ref()
            .is_some_and(|secret| secret.annotations().get(CERTIFICATE_ANNOTATION) != Some(&name))
        {
            return Ok(Some(Err(format!(
                "Secret {name} exists already, and cert-manager would overwrite it"
            ))));
        }
        Ok(Some(match self.apply_all(group, kind, vec![wanted]).await? {
            Some(_) => Ok(secret.map(files_of)),
            None => Err("Kubernetes has no resource Certificate; install cert-manager, or remove issuerRef"
                .to_owned()),
        }))
    }
}
