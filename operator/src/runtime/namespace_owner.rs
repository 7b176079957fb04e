//! Decides which release manages a namespace that several releases watch: the one that holds the Lease
//! `millrace-namespace-owner` there. The others leave the namespace alone until the Lease expires or is
//! deleted.
//!
//! The owner renews the Lease when it reconciles a resource and the last renewal is older than
//! [`RENEW_AFTER`]. Each resource is reconciled at least every ten minutes.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::{Api, Client};
use tokio::sync::Mutex;

use crate::kubernetes::error::has_code;
use crate::kubernetes::lease;

/// The Lease in each managed namespace.
pub(crate) const LEASE_NAME: &str = "millrace-namespace-owner";
/// How long other releases leave the namespace alone after the last renewal.
const DURATION: Duration = Duration::from_secs(20 * 60);
const RENEW_AFTER: Duration = Duration::from_secs(4 * 60);
/// How often the other releases read the Lease.
pub(crate) const CHECK_PERIOD: Duration = Duration::from_secs(30);

pub(crate) struct NamespaceOwners {
    client: Client,
    release: String,
    /// The other release that manages a namespace, or `None` for this one; and when the Lease was read.
    owners: Mutex<HashMap<String, (Option<String>, Instant)>>,
}

/// The name of a release in Leases, from the Lease with which its replicas elect their leader.
pub(crate) fn release_name(namespace: &str, lease_name: &str) -> String {
    format!("{namespace}/{lease_name}")
}

impl NamespaceOwners {
    pub(crate) fn new(client: Client, release: String) -> Self {
        Self { client, release, owners: Mutex::default() }
    }

    /// The other release that manages `namespace`, or `None` if this one does. A namespace without an owner
    /// is claimed.
    pub(crate) async fn other(&self, namespace: &str) -> kube::Result<Option<String>> {
        let mut owners = self.owners.lock().await;
        if let Some((other, read_at)) = owners.get(namespace)
            && read_at.elapsed() < if other.is_some() { CHECK_PERIOD } else { RENEW_AFTER }
        {
            return Ok(other.clone());
        }
        let other = match self.claim(namespace).await {
            // The namespace is being deleted, or the chart does not manage the permissions.
            Err(error) if has_code(&error, 403) => {
                tracing::info!(namespace, %error, "cannot claim the namespace; managing it anyway");
                None
            }
            claimed => claimed?,
        };
        if let Some(other) = &other {
            tracing::warn!(namespace, "another release manages this namespace: {other}");
        }
        owners.insert(namespace.to_owned(), (other.clone(), Instant::now()));
        Ok(other)
    }

    /// The text of the Event on resources that this release does not manage.
    pub(crate) fn explain(&self, namespace: &str, other: &str) -> String {
        format!(
            "namespace {namespace} is managed by the operator {other}; the operator {} leaves it alone. If {other} does not \
             exist any more, delete Lease {namespace}/{LEASE_NAME}",
            self.release
        )
    }

    async fn claim(&self, namespace: &str) -> kube::Result<Option<String>> {
        let leases: Api<Lease> = Api::namespaced(self.client.clone(), namespace);
        let (lease, now) = (leases.get_opt(LEASE_NAME).await?, Timestamp::now());
        let spec = lease.as_ref().and_then(|lease| lease.spec.as_ref());
        if let Some(other) = spec.and_then(|spec| other_holder(spec, &self.release, now)) {
            return Ok(Some(other));
        }
        let spec = LeaseSpec {
            holder_identity: Some(self.release.clone()),
            lease_duration_seconds: i32::try_from(DURATION.as_secs()).ok(),
            renew_time: Some(MicroTime(now)),
            ..LeaseSpec::default()
        };
        lease::write(&leases, LEASE_NAME, lease.as_ref(), &spec).await?;
        Ok(None)
    }
}

/// The holder of a Lease that has not expired, unless it is `release`.
fn other_holder(lease: &LeaseSpec, release: &str, now: Timestamp) -> Option<String> {
    let holder = lease.holder_identity.clone().filter(|holder| !holder.is_empty() && holder != release)?;
    let renewed = lease.renew_time.as_ref()?.0;
    let age = Duration::try_from(now.duration_since(renewed)).unwrap_or_default();
    (age < DURATION).then_some(holder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_belongs_to_the_holder_until_its_lease_expires() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let lease = LeaseSpec {
            holder_identity: Some("ops/millrace-operator".to_owned()),
            renew_time: Some(MicroTime(at(1000))),
            ..LeaseSpec::default()
        };
        let other = |release, second| other_holder(&lease, release, at(second));
        assert_eq!(other("team/millrace-operator", 1000 + 1199).as_deref(), Some("ops/millrace-operator"));
        assert_eq!(other("team/millrace-operator", 1000 + 1200), None, "expired");
        assert_eq!(other("ops/millrace-operator", 1001), None, "its own");
        assert_eq!(other_holder(&LeaseSpec::default(), "ops/millrace-operator", at(0)), None, "never held");
    }
}
