//! The status and conditions of a cluster with `spec.security`. Has no side effects.

use k8s_openapi::jiff::Timestamp;
use millrace_crds::{CertificateStatus, Condition, ConditionStatus, SecurityPhase, SecurityStatus};

use super::secrets::Certificates;
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::model::conditions::{NAMESPACES_ISOLATED, SECURED, is_false, is_true};
use crate::model::names::{self, CERTIFICATES_PORT, PASSWORDS_PORT};

/// The reason of the condition Secured while clients need no login.
const ANONYMOUS_ALLOWED: &str = "AnonymousAllowed";
/// The reason of the condition while the replacement waits for brokers.
pub(super) const WAITING_FOR_BROKERS: &str = "WaitingForBrokers";

/// Seconds since 1970, as in RFC 3339.
pub(super) fn time(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    time.unwrap_or(Timestamp::MAX).to_string()
}

/// The security's part of the status of a cluster.
#[derive(Debug, Default)]
pub(crate) struct SecurityReport {
    pub(crate) status: Option<SecurityStatus>,
    pub(crate) conditions: Vec<Condition>,
}

impl SecurityReport {
    /// `previous` is the last condition Secured while the brokers do not follow the spec yet; a port may still be open.
    pub(crate) fn new(
        cluster: &ValidatedCluster,
        certificates: &Certificates,
        previous: Option<&Condition>,
    ) -> Self {
        let address = |port| cluster.has_logins().then(|| names::address(&cluster.key, port));
        let expiries = certificates.expiries().into_iter();
        let status = SecurityStatus {
            phase: cluster.phase,
            bootstrap: address(PASSWORDS_PORT),
            certificate_bootstrap: address(CERTIFICATES_PORT),
            ca_config_map: Some(names::ca_config_map(&cluster.key.name)),
            certificates: expiries
                .map(|(name, end)| CertificateStatus { name, not_after: time(end) })
                .collect(),
        };
        let previous = previous.filter(|_| certificates.phase == SecurityPhase::Secured).cloned();
        let secured = previous.unwrap_or_else(|| secured(cluster, certificates.phase));
        Self {
            status: Some(status),
            conditions: [secured].into_iter().chain(certificates.condition.clone()).collect(),
        }
    }

    /// Adds the condition NamespacesIsolated to a secured cluster that other namespaces than `own` may use.
    pub(crate) fn add_isolation(&mut self, own: &str, allowed: &[String]) {
        let secured =
            self.conditions.iter().find(|it| it.type_ == SECURED && it.status == ConditionStatus::True);
        let Some(secured) = secured.filter(|_| allowed.iter().any(|namespace| namespace != own)) else {
            return;
        };
        let isolated = if secured.reason == ANONYMOUS_ALLOWED {
            let message = "clients without a login can read, write and delete the topics of all namespaces, for example on port \
                           9092; when all clients have a User, set spec.security.anonymous to None";
            is_false(NAMESPACES_ISOLATED, ANONYMOUS_ALLOWED, message)
        } else {
            is_true(
                NAMESPACES_ISOLATED,
                "LoginRequired",
                "other namespaces can use only their own topics and groups",
            )
        };
        self.conditions.push(isolated);
    }

    /// What has to happen until the cluster is secured.
    pub(crate) fn pending(&self) -> Option<&String> {
        let secured = self.conditions.iter().find(|condition| condition.type_ == SECURED)?;
        (secured.status != ConditionStatus::True).then_some(&secured.message)
    }

    /// Whether something is about to change that no event reports.
    pub(crate) fn is_waiting(&self) -> bool {
        self.pending().is_some()
            || self.conditions.iter().any(|condition| condition.reason == WAITING_FOR_BROKERS)
    }
}

/// The cluster is secured when a reconcile has begun in the last phase: only then Users can be created.
fn secured(cluster: &ValidatedCluster, observed: SecurityPhase) -> Condition {
    let phase = if cluster.phase == SecurityPhase::Secured { observed } else { cluster.phase };
    let message = match phase {
        SecurityPhase::Preparing => "securing begins when all brokers are ready and have the current spec",
        SecurityPhase::AcceptingTls => "first restart: the brokers accept TLS from each other",
        SecurityPhase::ConnectingTls => {
            "second restart: the brokers connect to each other with TLS, and enforce ACLs"
        }
        SecurityPhase::RemovingUsers => {
            "the brokers accept only TLS from each other; users and ACLs from the time without security are deleted"
        }
        SecurityPhase::RequiringTls => {
            "last restart: the brokers accept only TLS from each other, and clients can log in"
        }
        SecurityPhase::Secured => {
            let is_open = cluster.has_plaintext()
                || cluster.migration.is_some()
                || cluster.listeners.iter().any(|one| cluster.login_of(one).is_none());
            return match is_open && cluster.allows_anonymous() {
                true => is_true(
                    SECURED,
                    ANONYMOUS_ALLOWED,
                    "clients can log in; those without a login can still use all topics",
                ),
                false => is_true(SECURED, "LoginRequired", "clients need a login and permissions"),
            };
        }
    };
    is_false(SECURED, &format!("{phase:?}"), message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::broker_cluster::observe::tests::cluster;

    #[test]
    fn namespaces_are_isolated_only_if_clients_need_a_login() {
        let isolated = |spec: &str, allowed: &str| {
            let conditions = vec![secured(&cluster(spec), SecurityPhase::Secured)];
            let mut report = SecurityReport { status: None, conditions };
            report.add_isolation("shop", &[allowed.to_owned()]);
            report.conditions.get(1).map(|it| it.status == ConditionStatus::True)
        };
        let open = "listeners: [{name: open, port: 9094, type: ClusterIP, insecure: true}]";
        assert_eq!([isolated("security: {}", "*"), isolated("security: {}", "shop")], [Some(false), None]);
        assert_eq!(isolated("security: {plaintext: false}", "bank"), Some(true));
        assert_eq!(isolated(&format!("{{security: {{plaintext: false}}, {open}}}"), "bank"), Some(false));
        assert_eq!(isolated(&format!("{{security: {{anonymous: None}}, {open}}}"), "bank"), Some(true));
    }
}
