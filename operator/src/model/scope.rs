//! What a namespace may grant and manage in a secured cluster of another. Has no side effects.

use millrace_crds::SecuritySpec;
use millrace_metadata::acls::{Acl, PatternType, PermissionType, ResourceKind, WILDCARD};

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
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
