//! The ACLs of a cluster, with indexes by resource and by principal.

use std::sync::Arc;

use imbl::OrdMap;
use millrace_protocol::Uuid;

use super::{Acl, AclFilter, PatternType, Resource, ResourceKind, WILDCARD};

/// The ACLs of one resource pattern, by principal and id. No map is empty.
pub(super) type ByPrincipal = OrdMap<String, Vec<(Uuid, Arc<Acl>)>>;

/// The ACLs of a cluster. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AclsImage {
    by_id: OrdMap<Uuid, Arc<Acl>>,
    by_pattern: OrdMap<(ResourceKind, PatternType), OrdMap<String, ByPrincipal>>,
    /// No inner map is empty.
    by_principal: OrdMap<String, OrdMap<Uuid, Arc<Acl>>>,
}

impl AclsImage {
    /// All ACLs with their ids.
    pub fn iter(&self) -> impl Iterator<Item = (Uuid, &Acl)> {
        self.by_id.iter().map(|(id, acl)| (*id, &**acl))
    }

    /// The ACLs that name exactly this principal, with their ids.
    pub(super) fn of_principal<'a>(&'a self, principal: &str) -> impl Iterator<Item = (Uuid, &'a Acl)> {
        self.by_principal.get(principal).into_iter().flatten().map(|(id, acl)| (*id, &**acl))
    }

    /// The ACLs that a filter selects, with their ids. A filter for one resource pattern or one principal uses an index.
    pub fn matching<'a>(&'a self, filter: &AclFilter) -> impl Iterator<Item = (Uuid, &'a Acl)> {
        let is_exact = filter.kind != ResourceKind::ANY
            && ![PatternType::ANY, PatternType::MATCH].contains(&filter.pattern);
        let name = filter.name.as_ref().filter(|_| is_exact);
        let principals = name.and_then(|name| self.by_pattern.get(&(filter.kind, filter.pattern))?.get(name));
        let indexed =
            principals.into_iter().flat_map(OrdMap::values).flatten().map(|(id, acl)| (*id, &**acl));
        let principal = filter.principal.as_deref().filter(|_| name.is_none());
        let own = principal.map(|principal| self.of_principal(principal)).into_iter().flatten();
        let all = (name.is_none() && principal.is_none()).then(|| self.iter()).into_iter().flatten();
        indexed.chain(own).chain(all).filter(|(_, acl)| filter.matches(acl))
    }

    /// Whether there are no ACLs.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(crate) fn contains(&self, acl: &Acl) -> bool {
        let names = self.by_pattern.get(&(acl.kind, acl.pattern));
        let entries = names.and_then(|names| names.get(&acl.name)?.get(&acl.principal));
        entries.is_some_and(|entries| entries.iter().any(|(_, other)| **other == *acl))
    }

    /// Adds an ACL, or replaces the one with this id.
    pub fn insert(&mut self, id: Uuid, acl: Acl) {
        self.remove(id);
        let acl = Arc::new(acl);
        let names = self.by_pattern.entry((acl.kind, acl.pattern)).or_default();
        let entries = names.entry(acl.name.clone()).or_default().entry(acl.principal.clone()).or_default();
        // Sorted, so that an image equals the one that is read from its snapshot.
        entries.insert(entries.partition_point(|(other, _)| *other < id), (id, Arc::clone(&acl)));
        self.by_principal.entry(acl.principal.clone()).or_default().insert(id, Arc::clone(&acl));
        self.by_id.insert(id, acl);
    }

    pub(crate) fn remove(&mut self, id: Uuid) {
        let Some(acl) = self.by_id.remove(&id) else { return };
        let own = self.by_principal.entry(acl.principal.clone()).or_default();
        own.remove(&id);
        if own.is_empty() {
            self.by_principal.remove(&acl.principal);
        }
        let key = (acl.kind, acl.pattern);
        let names = self.by_pattern.entry(key).or_default();
        let principals = names.entry(acl.name.clone()).or_default();
        let entries = principals.entry(acl.principal.clone()).or_default();
        entries.retain(|(other, _)| *other != id);
        if entries.is_empty() {
            principals.remove(&acl.principal);
        }
        if principals.is_empty() {
            names.remove(&acl.name);
        }
        if names.is_empty() {
            self.by_pattern.remove(&key);
        }
    }

    /// The ACLs of each pattern that includes a resource.
    pub(super) fn covering<'a>(&'a self, resource: Resource<'_>) -> impl Iterator<Item = &'a ByPrincipal> {
        let literal = self.by_pattern.get(&(resource.kind, PatternType::LITERAL));
        let prefixes = self.by_pattern.get(&(resource.kind, PatternType::PREFIXED));
        let mut rest = Some(resource.name);
        let prefixed = std::iter::from_fn(move || {
            loop {
                // The longest prefix of a name is not greater than the name, and is a prefix of everything in between.
                let name = rest?;
                let (nearest, acls) = prefixes?.get_prev(name)?;
                if name.starts_with(nearest) {
                    rest = nearest.char_indices().next_back().map(|(last, _)| &name[..last]);
                    return Some(acls);
                }
                let common = name.chars().zip(nearest.chars()).take_while(|(a, b)| a == b);
                rest = Some(&name[..common.map(|(a, _)| a.len_utf8()).sum()]);
            }
        });
        [resource.name, WILDCARD].into_iter().filter_map(move |name| literal?.get(name)).chain(prefixed)
    }
}
