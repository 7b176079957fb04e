//! The content of the Secrets of a cluster.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use k8s_openapi::api::core::v1::Secret;
use millrace_crds::{Condition, SecurityPhase};

use crate::certificates::authority::Ca;
use crate::certificates::{Expiries, Files, files};
use crate::model::problem::Problem;

/// The content of a cluster's Secrets. It has keys, so it cannot be printed.
#[derive(Clone)]
pub(crate) struct Certificates {
    /// In which the brokers were when the reconcile began.
    pub(crate) phase: SecurityPhase,
    pub(crate) cluster_ca: Ca,
    pub(crate) users_ca: Ca,
    /// The Secret that the brokers mount.
    pub(crate) files: Files,
    /// What Kubernetes has, by the name of the Secret.
    pub(crate) stored: BTreeMap<String, Files>,
    /// The Secrets of CAs that do not exist.
    pub(crate) missing: Vec<String>,
    /// The Secrets of CAs that are missing or have expired. Their successors are not stored yet.
    pub(crate) replaced: Vec<String>,
    /// Why CAs that the spec supplies cannot be used, each after the name of the operator's own Secret for it.
    pub(crate) unusable: Vec<(String, String)>,
    /// CertificatesReady.
    pub(crate) condition: Option<Condition>,
}

impl Certificates {
    pub(crate) fn expiries(&self) -> Expiries {
        let cas = [("cluster-ca", &self.cluster_ca), ("users-ca", &self.users_ca)];
        let cas = cas.map(|(name, ca)| (name.to_owned(), ca.active.certificate().not_after));
        files::expiries(&self.files).into_iter().chain(cas).collect()
    }
}

pub(crate) fn invalid(error: impl Display) -> Problem {
    Problem::new("InvalidCertificate", format!("cannot create a certificate: {error}"))
}

pub(crate) fn files_of(secret: Secret) -> Files {
    let data = secret.data.into_iter().flatten();
    data.map(|(name, bytes)| (name, String::from_utf8_lossy(&bytes.0).into_owned())).collect()
}

/// A value with keys, which is not printed.
pub(crate) struct Confidential<T>(pub(crate) T);

impl<T> fmt::Debug for Confidential<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}
