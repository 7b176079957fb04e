//! Decides whether a User may take its password from the Secret in `passwordFrom`. The operator can read all Secrets, but
//! the author of a User may not, so the Secret must consent with a label. Has no side effects.

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use millrace_crds::{PasswordSource, UserStatus};

use crate::model::problem::Problem;

/// With the value `true`, all Users in the namespace may read the Secret.
pub(crate) const CONSENT_LABEL: &str = "millrace.dev/password-source";

#[derive(Debug)]
pub(super) struct SuppliedPassword {
    pub(super) password: millrace_security::Secret,
    /// The value of `status.unlabelledPasswordSource`.
    pub(super) unlabelled: String,
}

/// `current` is the password in the User's own Secret.
pub(super) fn password(
    source: &PasswordSource,
    secret: Option<&Secret>,
    status: &UserStatus,
    current: Option<&millrace_security::Secret>,
) -> Result<SuppliedPassword, Problem> {
    let (name, key) = (&source.name, source.key.as_deref().unwrap_or("password"));
    let missing =
        |reason: &str| Problem::new("PasswordMissing", format!("Secret {name} of passwordFrom {reason}"));
    let secret = secret.ok_or_else(|| missing("does not exist"))?;
    let bytes = secret.data.as_ref().and_then(|data| data.get(key));
    let password = bytes.map(|bytes| millrace_security::Secret::new(String::from_utf8_lossy(&bytes.0)));
    let reference = format!("{name}/{key}");
    let is_older_than_label = match &status.unlabelled_password_source {
        Some(recorded) => *recorded == reference,
        // Only a version without the label has left a principal without that field.
        None => status.principal.is_some() && current.is_some() && current == password.as_ref(),
    };
    let unlabelled = match secret.labels().get(CONSENT_LABEL).map(String::as_str) {
        Some("true") => String::new(),
        None if is_older_than_label => reference,
        _ => {
            let message = format!(
                "Secret {name} of passwordFrom is not labelled for this use; if all Users of the namespace may read all its \
                 keys, run: kubectl -n {} label --overwrite secret {name} {CONSENT_LABEL}=true",
                secret.namespace().unwrap_or_default()
            );
            return Err(Problem::new("PasswordNotAllowed", message));
        }
    };
    Ok(SuppliedPassword {
        password: password.ok_or_else(|| missing(&format!("has no key {key}")))?,
        unlabelled,
    })
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;

    use super::*;

    /// The Secret `vault` has the password `s3cret`, and the User has a principal.
    fn decide(label: Option<&str>, recorded: Option<&str>, current: &str) -> Result<String, &'static str> {
        let data = [("password".to_owned(), ByteString(b"s3cret".to_vec()))];
        let mut secret = Secret { data: Some(data.into()), ..Secret::default() };
        secret.labels_mut().extend(label.map(|value| (CONSENT_LABEL.to_owned(), value.to_owned())));
        let status = UserStatus {
            principal: Some("User:app".to_owned()),
            unlabelled_password_source: recorded.map(str::to_owned),
            ..UserStatus::default()
        };
        let source = PasswordSource { name: "vault".to_owned(), key: None };
        let supplied =
            password(&source, Some(&secret), &status, Some(&millrace_security::Secret::new(current)));
        supplied.map(|supplied| supplied.unlabelled).map_err(|problem| problem.reason)
    }

    #[test]
    fn only_a_reference_that_an_earlier_version_has_used_needs_no_label() {
        let (kept, refused) = (Ok("vault/password".to_owned()), Err("PasswordNotAllowed"));
        assert_eq!(decide(None, None, "s3cret"), kept);
        assert_eq!(decide(None, Some("vault/password"), "before the rotation"), kept);
        assert_eq!(decide(None, None, "generated"), refused);
        assert_eq!(decide(None, Some(""), "s3cret"), refused, "the label was removed");
        assert_eq!(decide(None, Some("vault/other"), "s3cret"), refused);
        assert_eq!(decide(Some("false"), Some("vault/password"), "s3cret"), refused);
        assert_eq!(decide(Some("true"), Some("vault/password"), "s3cret"), Ok(String::new()));
    }
}
