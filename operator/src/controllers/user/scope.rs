//! Limits a User to what its namespace may grant. Has no side effects.

use std::collections::BTreeSet;

use millrace_metadata::acls::{Acl, PermissionType};

use super::validate::{Quotas, ValidatedUser};
use crate::model::problem::Problem;
use crate::model::scope::{NOT_ALLOWED, Scope};

impl Scope<'_> {
    /// Removes what the user may not have, and returns why. If anything is refused, the user gains only denials.
    /// `defaults` are the cluster's quotas for all users.
    pub(crate) fn restrict(
        &self,
        user: &mut ValidatedUser,
        existing: &BTreeSet<Acl>,
        defaults: &Quotas,
    ) -> Option<Problem> {
        let mut reasons: BTreeSet<String> = user.acls.iter().filter_map(|acl| self.refusal(acl)).collect();
        let hint =
            if reasons.is_empty() { "" } else { "; the cluster assigns prefixes in spec.security.users" };
        if !reasons.is_empty() {
            user.acls.retain(|acl| {
                acl.permission == PermissionType::DENY
                    || (existing.contains(acl) && self.refusal(acl).is_none())
            });
        }
        user.quotas.retain(|key, value| {
            let exceeded = defaults.get(key).filter(|default| *value > **default);
            reasons
                .extend(exceeded.map(|it| format!("the quota {key} exceeds the cluster's default of {it}")));
            exceeded.is_none()
        });
        let message = Vec::from_iter(reasons).join("; ");
        (!message.is_empty()).then(|| Problem::new(NOT_ALLOWED, message + hint))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::user::validate::tests::user;

    /// The namespace shop has the prefix `shop-`, and has created `visits`, `bank-early` and `_schemas`.
    fn restricted(spec: &str, existing: &str) -> (ValidatedUser, Option<String>) {
        let prefixes = [("shop", "shop-"), ("shop", "*"), ("bank", "bank-")];
        let has_created = |topic: &str| ["visits", "bank-early", "_schemas"].contains(&topic);
        let scope = Scope { namespace: "shop", prefixes: &prefixes, has_created: &has_created };
        let (mut user, existing) = (user("shop", spec).unwrap(), user("shop", existing).unwrap().acls);
        let problem =
            scope.restrict(&mut user, &existing, &[("producer_byte_rate".to_owned(), 1000.0)].into());
        (user, problem.map(|problem| problem.message))
    }

    #[test]
    fn a_namespace_grants_its_own_topics_groups_and_prefixes() {
        let spec = "consume: [{topic: visits, group: shop/a}, {topicPrefix: shop-, groupPrefix: shop-x}], \
                    produce: [{topic: shop-1, transactionalIdPrefix: shop/}], \
                    quotas: {produceBytesPerSecond: 1000, consumeBytesPerSecond: 1Gi}";
        assert_eq!(restricted(spec, ""), (user("shop", spec).unwrap(), None));
    }

    #[test]
    fn a_namespace_grants_nothing_else() {
        for (spec, reason) in [
            ("consume: [{topic: '*'}]", "topic * is allowed only in the namespace of the cluster"),
            ("consume: [{topic: orders}]", "topic \"orders\" was not created by a Topic in namespace shop"),
            ("consume: [{topic: bank-early}]", "has a prefix of another namespace"),
            ("produce: [{topic: _schemas}]", "belongs to the cluster's schema registry"),
            ("consume: [{topicPrefix: visits}]", "topic prefix \"visits\" does not start with a prefix"),
            ("consume: [{topicPrefix: shop}]", "does not start with a prefix"),
            ("consume: [{topic: visits, group: '*'}]", "group * is allowed only"),
            ("consume: [{topic: visits, group: visits}]", "group \"visits\" does not start with shop/"),
            ("consume: [{topic: visits, groupPrefix: shop}]", "does not start with shop/"),
            ("produce: [{topic: visits, transactionalId: shopping/a}]", "transactional id \"shopping/a\""),
            ("acls: [{resource: Cluster, operations: [Describe]}]", "ACLs for the cluster"),
            (
                "quotas: {produceBytesPerSecond: 1001}",
                "producer_byte_rate exceeds the cluster's default of 1000",
            ),
        ] {
            let (user, message) = restricted(spec, "");
            assert!(message.as_ref().is_some_and(|it| it.contains(reason)), "{spec}: {message:?}");
            assert!(user.acls.is_empty() && user.quotas.is_empty(), "{spec}: {user:?}");
        }
    }

    #[test]
    fn a_refused_user_gains_its_denials() {
        let has_created = |_: &str| false;
        let scope = Scope { namespace: "shop", prefixes: &[], has_created: &has_created };
        let mut refused = user("shop", "consume: [{topic: orders}]").unwrap();
        let denial = Acl { permission: PermissionType::DENY, ..refused.acls.first().unwrap().clone() };
        refused.acls.insert(denial.clone());
        assert_eq!(scope.refusal(&denial), None);
        assert!(scope.restrict(&mut refused, &BTreeSet::new(), &Quotas::new()).is_some());
        assert_eq!(refused.acls, BTreeSet::from([denial]));
    }

    #[test]
    fn a_refused_user_keeps_only_the_allowed_acls_that_it_has() {
        let spec = "consume: [{topic: visits}, {topic: orders}, {topic: shop-new}]";
        let (kept, _) = restricted(spec, "consume: [{topic: visits}, {topic: orders}]");
        assert_eq!(kept.acls, user("shop", "consume: [{topic: visits}]").unwrap().acls);
    }
}
