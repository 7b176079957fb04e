//! Finds the ids that may have a schema, in a time that does not depend on the number of schemas.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::PoisonError;

use imbl::ordmap::DiffItem;
use serde_json::Value;

use super::Registry;
use super::state::{Content, Uses};
use crate::schema::Identity;

/// The clones of a registry share it. Each search first applies the difference to the clone that has searched last, so
/// that replaying neither parses a schema nor waits for a search.
#[derive(Debug, Default)]
pub(super) struct Index {
    indexed: Uses,
    ids_by_hash: BTreeSet<(u64, i32)>,
    hashes_by_id: BTreeSet<(i32, u64)>,
    hasher: RandomState,
}

impl Index {
    /// Two schemas that are the same have one of these in common.
    fn hashes(&self, content: &Content, metadata: &Value, identity: Option<&Identity>) -> BTreeSet<u64> {
        let rest =
            self.hasher.hash_one((&content.format, BTreeSet::from_iter(&content.references), metadata));
        let forms = identity.into_iter().flat_map(Identity::hashes).chain([content.text.as_bytes()]);
        forms.map(|form| self.hasher.hash_one((rest, form))).collect()
    }

    fn update(&mut self, registry: &Registry) {
        let previous = std::mem::replace(&mut self.indexed, registry.ids.clone());
        let changed = previous.diff(&registry.ids).map(|change| match change {
            DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. } => {
                key.0
            }
        });
        for id in changed.collect::<BTreeSet<_>>() {
            for (_, hash) in self.hashes_by_id.extract_if((id, 0)..=(id, u64::MAX), |_| true) {
                self.ids_by_hash.remove(&(hash, id));
            }
            let Some(stored) = registry.by_id(id) else { continue };
            for hash in self.hashes(&stored.content, stored.metadata(), registry.identity(stored)) {
                self.ids_by_hash.insert((hash, id));
                self.hashes_by_id.insert((id, hash));
            }
        }
    }
}

impl Registry {
    /// The ids of all schemas that are the same as this one, and perhaps of a few others. The first call parses all schemas.
    pub(super) fn similar_ids(
        &self,
        content: &Content,
        metadata: &Value,
        identity: Option<&Identity>,
    ) -> BTreeSet<i32> {
        let mut index = self.index.lock().unwrap_or_else(PoisonError::into_inner);
        index.update(self);
        let hashes = index.hashes(content, metadata, identity).into_iter();
        hashes
            .flat_map(|hash| index.ids_by_hash.range((hash, i32::MIN)..=(hash, i32::MAX)))
            .map(|(_, id)| *id)
            .collect()
    }
}
