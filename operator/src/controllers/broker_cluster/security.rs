//! What `spec.security` means in each phase in which a cluster is secured.

use millrace_crds::{AnonymousAccess, Listener, ListenerLogin, SecurityPhase};

use super::ValidatedCluster;

/// The annotation of the StatefulSet with the phase, and of volume claims whose cluster was secured.
pub(super) const PHASE_ANNOTATION: &str = "millrace.dev/security";

impl ValidatedCluster {
    /// Whether the brokers have certificates and an authorizer.
    pub(crate) fn has_tls(&self) -> bool {
        self.phase > SecurityPhase::Preparing
    }

    /// Whether clients can log in.
    pub(crate) fn has_logins(&self) -> bool {
        self.phase >= SecurityPhase::RequiringTls
    }

    pub(crate) fn has_tokens(&self) -> bool {
        self.has_logins() && self.security.as_ref().is_some_and(|it| it.service_account_tokens != Some(false))
    }

    /// Whether port 9092 is open. It stays open while the brokers accept plaintext from each other.
    pub(crate) fn has_plaintext(&self) -> bool {
        self.phase < SecurityPhase::RemovingUsers
            || self.security.as_ref().is_none_or(|security| security.plaintext != Some(false))
    }

    /// Whether port 9092 bypasses the logins only because the spec is older than the rule that it must say so.
    pub(super) fn is_open_by_default(&self) -> bool {
        self.security.as_ref().is_some_and(|security| security.plaintext.is_none()) && self.allows_anonymous()
    }

    /// Whether clients without a login may use topics.
    pub(crate) fn allows_anonymous(&self) -> bool {
        if let Some(migration) = &self.migration {
            return migration.spec.authorization.is_none();
        }
        self.phase < SecurityPhase::RemovingUsers
            || self.security.as_ref().is_none_or(|security| security.anonymous != Some(AnonymousAccess::None))
    }

    /// `None` for a listener without TLS.
    pub(crate) fn login_of(&self, listener: &Listener) -> Option<ListenerLogin> {
        (self.security.is_some() && listener.insecure != Some(true))
            .then(|| listener.login.unwrap_or(ListenerLogin::Password))
    }

    /// The time for clients while a CA is replaced, in seconds.
    pub(super) fn ca_grace(&self) -> u64 {
        let seconds = self.security.as_ref().and_then(|security| security.ca_grace_period_seconds);
        seconds.map_or(30 * crate::certificates::DAY, u64::from)
    }
}

/// Kafka's `security.protocol`.
pub(super) fn protocol(login: ListenerLogin) -> &'static str {
    match login {
        ListenerLogin::Password => "SASL_SSL",
        ListenerLogin::Certificate => "SSL",
    }
}

#[cfg(test)]
mod tests {
    use crate::controllers::broker_cluster::observe::tests::cluster;

    #[test]
    fn only_security_that_does_not_state_plaintext_is_open_by_default() {
        for (spec, is_open) in [
            ("security: {}", true),
            ("security: {plaintext: true}", false),
            ("security: {plaintext: false}", false),
            ("{}", false),
        ] {
            assert_eq!(cluster(spec).is_open_by_default(), is_open, "{spec}");
        }
    }
}
