//! Compares a user with what the brokers have, and returns the changes. Has no side effects.

use std::collections::BTreeSet;
use std::fmt;

use millrace_crds::UserLogin;
use millrace_metadata::acls::{Acl, PermissionType};
use millrace_security::sasl::ScramHash;

use super::validate::{Quotas, ValidatedUser};

/// What the brokers have for a principal.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct UserObservation {
    /// The mechanisms with a password.
    pub passwords: BTreeSet<ScramHash>,
    /// Those of them that reject the password in the Secret.
    pub wrong_passwords: BTreeSet<ScramHash>,
    pub acls: BTreeSet<Acl>,
    pub quotas: Quotas,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum UserChange {
    SetPassword(ScramHash),
    DeletePassword(ScramHash),
    CreateAcls(Vec<Acl>),
    DeleteAcls(Vec<Acl>),
    /// `None` removes a quota.
    AlterQuotas(Vec<(String, Option<f64>)>),
}

/// Passwords come first, so that one that the operator has not set never has the user's rights. New ACLs are created
/// before old ones are deleted, so that a client whose ACL is replaced is not refused in between.
pub(crate) fn plan(user: &ValidatedUser, observed: &UserObservation) -> Vec<UserChange> {
    let password = |hash| match (user.login == UserLogin::Password, observed.passwords.contains(&hash)) {
        (true, true) if !observed.wrong_passwords.contains(&hash) => None,
        (true, _) => Some(UserChange::SetPassword(hash)),
        (false, exists) => exists.then_some(UserChange::DeletePassword(hash)),
    };
    let mut changes = Vec::from_iter(ScramHash::ALL.into_iter().filter_map(password));
    let keys: BTreeSet<&String> = user.quotas.keys().chain(observed.quotas.keys()).collect();
    let differing = keys.into_iter().filter(|key| user.quotas.get(*key) != observed.quotas.get(*key));
    let quotas = Vec::from_iter(differing.map(|key| (key.clone(), user.quotas.get(key).copied())));
    changes.extend((!quotas.is_empty()).then_some(UserChange::AlterQuotas(quotas)));
    let missing = Vec::from_iter(user.acls.difference(&observed.acls).cloned());
    changes.extend((!missing.is_empty()).then_some(UserChange::CreateAcls(missing)));
    let unlisted = Vec::from_iter(observed.acls.difference(&user.acls).cloned());
    changes.extend((!unlisted.is_empty()).then_some(UserChange::DeleteAcls(unlisted)));
    changes
}

/// Only the changes of ACLs that take rights away.
pub(crate) fn restrictions(wanted: &BTreeSet<Acl>, existing: &BTreeSet<Acl>) -> Vec<UserChange> {
    let denials = Vec::from_iter(
        wanted.difference(existing).filter(|acl| acl.permission == PermissionType::DENY).cloned(),
    );
    let grants = Vec::from_iter(
        existing.difference(wanted).filter(|acl| acl.permission != PermissionType::DENY).cloned(),
    );
    let mut changes = Vec::new();
    changes.extend((!denials.is_empty()).then_some(UserChange::CreateAcls(denials)));
    changes.extend((!grants.is_empty()).then_some(UserChange::DeleteAcls(grants)));
    changes
}

impl UserChange {
    /// The reason of its Event.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::SetPassword(_) => "PasswordSet",
            Self::DeletePassword(_) => "PasswordDeleted",
            Self::CreateAcls(_) => "AclsCreated",
            Self::DeleteAcls(_) => "AclsDeleted",
            Self::AlterQuotas(_) => "QuotasChanged",
        }
    }
}

impl fmt::Display for UserChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |acls: &[Acl]| {
            let one = |it: &Acl| {
                format!("{} {} on {}:{}:{}", it.permission, it.operation, it.kind, it.pattern, it.name)
            };
            Vec::from_iter(acls.iter().map(one)).join(", ")
        };
        match self {
            Self::SetPassword(hash) => write!(f, "set the password for {}", hash.name()),
            Self::DeletePassword(hash) => write!(f, "deleted the password for {}", hash.name()),
            Self::CreateAcls(acls) => write!(f, "created {}", list(acls)),
            Self::DeleteAcls(acls) => write!(f, "deleted {}", list(acls)),
            Self::AlterQuotas(quotas) => {
                let one = |(key, value): &(String, Option<f64>)| match value {
                    Some(value) => format!("set {key} to {value}"),
                    None => format!("removed {key}"),
                };
                f.write_str(&Vec::from_iter(quotas.iter().map(one)).join(", "))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::user::validate::tests::user;

    const BEFORE: &str =
        "consume: [{topic: a, group: g}], quotas: {produceBytesPerSecond: 1k, requestPercentage: 9}";

    fn settled() -> UserObservation {
        let ValidatedUser { acls, quotas, .. } = user("infra", BEFORE).unwrap();
        UserObservation { passwords: ScramHash::ALL.into(), acls, quotas, ..UserObservation::default() }
    }

    #[test]
    fn only_a_missing_or_wrong_password_is_set() {
        let user = user("infra", BEFORE).unwrap();
        assert_eq!(plan(&user, &settled()), []);
        let missing = UserObservation { passwords: [ScramHash::Sha512].into(), ..settled() };
        let wrong = UserObservation { wrong_passwords: [ScramHash::Sha256].into(), ..settled() };
        for observed in [missing, wrong] {
            assert_eq!(plan(&user, &observed), [UserChange::SetPassword(ScramHash::Sha256)]);
        }
    }

    #[test]
    fn restrictions_create_only_denials_and_delete_only_grants() {
        let grant = |name: &str| Acl { name: name.into(), ..settled().acls.first().unwrap().clone() };
        let denial = |name: &str| Acl { permission: PermissionType::DENY, ..grant(name) };
        let wanted = BTreeSet::from([grant("kept"), grant("new"), denial("new")]);
        let existing = BTreeSet::from([grant("kept"), grant("old"), denial("old")]);
        let expected =
            [UserChange::CreateAcls(vec![denial("new")]), UserChange::DeleteAcls(vec![grant("old")])];
        assert_eq!(restrictions(&wanted, &existing), expected);
    }

    #[test]
    fn what_is_not_listed_is_removed() {
        let after =
            "login: Certificate, consume: [{topic: a, group: h}], quotas: {produceBytesPerSecond: 2k}";
        let changes = plan(&user("infra", after).unwrap(), &settled());
        expect_test::expect![[r#"
            deleted the password for SCRAM-SHA-256
            deleted the password for SCRAM-SHA-512
            set producer_byte_rate to 2000, removed request_percentage
            created ALLOW READ on GROUP:LITERAL:h
            deleted ALLOW READ on GROUP:LITERAL:g"#]]
        .assert_eq(&Vec::from_iter(changes.iter().map(ToString::to_string)).join("\n"));
    }
}
