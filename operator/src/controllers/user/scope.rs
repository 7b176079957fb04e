//! What a namespace may grant and manage in a secured cluster of another. Has no side effects.

use std::collections::BTreeSet;

use millrace_crds::SecuritySpec;
use millrace_metadata::acls::{Acl, PatternType, PermissionType, ResourceKind, WILDCARD};

use super::validate::{Quotas, ValidatedUser};
use crate::model::problem::Problem;

pub(crate) const NOT_ALLOWED: &str = "NotAllowed";

/// The value of [`Scope::prefixes`].
pub(crate) fn prefixes(security: &SecuritySpec) -> Vec<(&str, &str)> {
    let assigned = security.users.iter().flatten();
    assigned
        .flat_map(|it| it.prefixes.iter().map(move |prefix| (it.namespace.as_str(), prefix.as_str())))
        .collect()
}

/// The resources of one namespace in a cluster of another.
pub(crate) struct Scope<'a> {
    pub namespace: &'a str,
    /// Each prefix in the cluster's `spec.security.users`, after its namespace.
    pub prefixes: &'a [(&'a str, &'a str)],
    /// Whether a Topic in the namespace has created this topic. It is not enough that one names it.
    pub has_created: &'a dyn Fn(&str) -> bool,
}

impl Scope<'_> {
    /// Why the namespace may not have this ACL. A denial only restricts its own user, so it is never refused.
    pub(crate) fn refusal(&self, acl: &Acl) -> Option<String> {
        if acl.permission == PermissionType::DENY {
            return None;
        }
        self.refusal_of_name(acl.kind, &acl.name, acl.pattern == PatternType::LITERAL)
    }

    /// Why a name or prefix does not belong to the namespace. If assigned prefixes overlap, the longest decides.
    pub(crate) fn refusal_of_name(&self, kind: ResourceKind, name: &str, is_literal: bool) -> Option<String> {
        let namespace = self.namespace;
        let noun = match kind {
            ResourceKind::TOPIC => "topic",
            ResourceKind::GROUP => "group",
            ResourceKind::TRANSACTIONAL_ID => "transactional id",
            _ => return Some("ACLs for the cluster are allowed only in its namespace".to_owned()),
        };
        if name == WILDCARD {
            return Some(format!("{noun} * is allowed only in the namespace of the cluster"));
        }
        let assigned = || self.prefixes.iter().map(|it| it.1);
        let is_own = |prefix: &str| self.prefixes.iter().any(|it| it.0 == namespace && it.1 == prefix);
        let longest = assigned().filter(|it| name.starts_with(*it)).max_by_key(|it| it.len());
        let includes_foreign = !is_literal && assigned().any(|it| it.starts_with(name) && !is_own(it));
        let reason = match kind {
            _ if includes_foreign => "includes a prefix of another namespace".to_owned(),
            _ if longest.is_some_and(is_own) => return None,
            _ if longest.is_some() => "has a prefix of another namespace".to_owned(),
            // Its owner could change or delete the schemas of all namespaces.
            ResourceKind::TOPIC if name == millrace_schemas::TOPIC => {
                "belongs to the cluster's schema registry".to_owned()
            }
            ResourceKind::TOPIC if name == millrace_protocol::mirror::REPORTS_TOPIC => {
                "belongs to the cluster's mirrors".to_owned()
            }
            ResourceKind::TOPIC if is_literal && (self.has_created)(name) => return None,
            ResourceKind::TOPIC if is_literal => {
                format!("was not created by a Topic in namespace {namespace}")
            }
            ResourceKind::TOPIC => format!("does not start with a prefix of namespace {namespace}"),
            _ if name.starts_with(&format!("{namespace}/")) => return None,
            _ => format!("does not start with {namespace}/"),
        };
        Some(format!("{noun}{} {name:?} {reason}", if is_literal { "" } else { " prefix" }))
    }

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
    fn the_longest_prefix_decides_who_has_a_name() {
        let prefixes = [("shop", "shop-"), ("eu", "shop-eu-"), ("shop", "both-"), ("eu", "both-")];
        let has_created = |_: &str| false;
        let allows = |namespace: &'static str, name: &str, is_literal: bool| {
            let scope = Scope { namespace, prefixes: &prefixes, has_created: &has_created };
            scope.refusal_of_name(ResourceKind::TOPIC, name, is_literal).is_none()
        };
        assert!(allows("shop", "shop-e", true) && allows("shop", "shop-us-", false));
        assert!(!allows("shop", "shop-eu-1", true) && !allows("shop", "shop-", false));
        assert!(allows("eu", "shop-eu-", false) && !allows("eu", "shop-1", true));
        assert!(allows("shop", "both-", false) && allows("eu", "both-", false));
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
