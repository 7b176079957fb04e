//! The CAs and certificates of clusters with `spec.security`. `broker_cluster` reads and writes their Secrets.

pub(crate) mod authority;
pub(crate) mod files;
pub(crate) mod pem;
pub(crate) mod reports;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use millrace_security::tls::Authority;
use parking_lot::Mutex;

use crate::model::resource::ObjectKey;

/// In seconds.
pub(crate) const DAY: u64 = 24 * 3600;
/// Certificates are valid from this many seconds before they are issued, because clocks differ.
const BACKDATING: u64 = 3600;

/// The content of a Secret, by key.
pub(crate) type Files = BTreeMap<String, String>;

/// In seconds since 1970.
pub(crate) fn now() -> u64 {
    rustls::pki_types::UnixTime::now().as_secs()
}

/// What the Users of a secured cluster need.
#[derive(Debug)]
pub(crate) struct ClientAccess {
    /// `host:port` with the protocol SASL_SSL, for passwords and tokens.
    pub password_bootstrap: String,
    /// `host:port` with the protocol SSL, for certificates.
    pub certificate_bootstrap: String,
    /// The CAs that clients must trust, as PEM. Changes while a CA is replaced.
    pub ca_crt: String,
    /// Signs the certificates of users, whose subject is `CN=NAME` without an organization. A certificate whose issuer is not
    /// the subject of this CA has to be issued again.
    pub users_ca: Arc<Authority>,
}

/// What the last reconcile of each cluster has found. Reading it costs no request.
#[derive(Debug, Default)]
pub(crate) struct ClusterCertificates {
    /// With the uid of the BrokerCluster.
    access: Mutex<HashMap<ObjectKey, (String, Arc<ClientAccess>)>>,
    expiries: Mutex<HashMap<ObjectKey, Expiries>>,
}

/// By the names in `status.security.certificates`, in seconds since 1970.
pub(crate) type Expiries = BTreeMap<String, u64>;

impl ClusterCertificates {
    /// `None` until the cluster with this uid is secured: users and ACLs that are created earlier are deleted. Also `None`
    /// until its first reconcile after the operator has started. After each change, the dependents of the cluster are queued.
    pub(crate) fn client_access(&self, cluster: &ObjectKey, uid: &str) -> Option<Arc<ClientAccess>> {
        self.access.lock().get(cluster).filter(|(of, _)| of == uid).map(|(_, access)| Arc::clone(access))
    }

    /// Returns whether it has changed.
    pub(crate) fn set_client_access(&self, cluster: &ObjectKey, uid: &str, access: ClientAccess) -> bool {
        let is_same = self.client_access(cluster, uid).is_some_and(|before| {
            before.ca_crt == access.ca_crt && before.users_ca.pem() == access.users_ca.pem()
        });
        self.access.lock().insert(cluster.clone(), (uid.to_owned(), Arc::new(access)));
        !is_same
    }

    pub(crate) fn expiries(&self) -> HashMap<ObjectKey, Expiries> {
        self.expiries.lock().clone()
    }

    pub(crate) fn set_expiries(&self, cluster: &ObjectKey, expiries: Expiries) {
        self.expiries.lock().insert(cluster.clone(), expiries);
    }

    pub(crate) fn remove(&self, cluster: &ObjectKey) {
        self.access.lock().remove(cluster);
        self.expiries.lock().remove(cluster);
    }
}
