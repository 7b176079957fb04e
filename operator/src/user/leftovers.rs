//! Warnings about the access that the operator cannot take away from a User.

use millrace_crds::UserStatus;

use crate::problem::Problem;
use crate::resource::ObjectKey;

/// For a User that is deleted while its cluster is gone. `None` if it never had rights.
pub(super) fn rights(status: &UserStatus, cluster: &ObjectKey) -> Option<Problem> {
    let principal = status.principal.as_ref()?;
    let message = format!(
        "BrokerCluster {cluster} is deleted or cannot be read, so the password and ACLs of {principal} stay on its brokers and \
         volumes. When the cluster is back, apply this User and delete it again"
    );
    Some(Problem::new("RightsRemain", message))
}

/// For a User that is deleted, or has got another login. `None` if `before` has no certificate.
pub(super) fn certificate(before: &UserStatus) -> Option<Problem> {
    let (principal, expiry) = (before.principal.as_ref()?, before.certificate_expiry.as_ref()?);
    let message = format!(
        "the certificate of {principal} cannot be revoked, and has all permissions of that name until {expiry}. If its key has \
         leaked, use only Users with other names"
    );
    Some(Problem::new("CertificateStillValid", message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_access_that_a_user_has_had_causes_a_warning() {
        let (mut status, cluster) = (UserStatus::default(), ObjectKey::new("kafka", "main"));
        assert!(rights(&status, &cluster).is_none());
        status.principal = Some("User:billing".to_owned());
        assert!(rights(&status, &cluster).unwrap().message.contains("ACLs of User:billing stay"));
        assert!(certificate(&status).is_none());
        status.certificate_expiry = Some("2030-01-31T12:00:00Z".to_owned());
        assert!(certificate(&status).unwrap().message.contains("until 2030-01-31T12:00:00Z"));
    }
}
