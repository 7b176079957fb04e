//! Warnings about the access that the operator cannot take away from a User.

use millrace_crds::UserStatus;

use crate::model::problem::Problem;
use crate::runtime::deletion::Kept;

/// For a User that is deleted and stays on the brokers. `None` if it never had rights.
pub(super) fn rights(status: &UserStatus, reason: Kept) -> Option<Problem> {
    let principal = status.principal.as_ref()?;
    let message = format!(
        "the password and ACLs of {principal} stay on the brokers and their volumes, because {reason}. To remove them, apply this \
         User and delete it again while its cluster runs"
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
        let mut status = UserStatus::default();
        assert!(rights(&status, Kept::ClusterDeleted).is_none());
        status.principal = Some("User:billing".to_owned());
        assert!(rights(&status, Kept::ClusterDeleted).unwrap().message.contains("ACLs of User:billing stay"));
        assert!(certificate(&status).is_none());
        status.certificate_expiry = Some("2030-01-31T12:00:00Z".to_owned());
        assert!(certificate(&status).unwrap().message.contains("until 2030-01-31T12:00:00Z"));
    }
}
