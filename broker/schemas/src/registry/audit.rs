//! Finds what another registry has stored in `_schemas`, and Millrace would not serve or apply.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::Registry;
use super::names::{ALIAS_FIELD, GLOBAL_CONTEXT, split_context};
use super::register::IMPORTED_ID_MAX;
use super::settings::{APPLIED_FIELDS, POLICIES, POLICY_FIELD, RULE_FIELDS};
use super::state::is_blank;
use crate::limits::{Budget, short};

/// The types of records that hold nothing, or that [`Registry::replay`] applies. A `CONTEXT` record only lists a context.
const KNOWN_TYPES: [&str; 7] =
    ["SCHEMA", "CONFIG", "MODE", "DELETE_SUBJECT", "CLEAR_SUBJECT", "NOOP", "CONTEXT"];

/// A kind of content that Millrace does not support.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unsupported {
    /// Subjects in a context are not served.
    Contexts,
    /// Subjects with rules take no new version.
    Rules,
    /// Sensitive properties of the metadata are neither encrypted nor decrypted.
    Metadata,
    /// Settings such as `validateFields` have no effect.
    Settings,
    /// Versions that cannot be parsed are only served.
    Schemas,
    /// Malformed records, and those of unknown types, are skipped.
    Records,
    /// Few ids are left for new schemas.
    Ids,
}

/// Reads the records of `_schemas`, oldest first.
#[derive(Debug, Default)]
pub struct Audit {
    registry: Registry,
    /// The subject, type and version in the key of each schema and setting in a context.
    in_contexts: BTreeSet<(String, String, Option<i64>)>,
    /// The offset of each key's last record, if that is skipped, and the reason.
    skipped: BTreeMap<Vec<u8>, (i64, String)>,
}

impl Audit {
    /// Whether a record with this key shows that its topic belongs to a registry.
    pub fn is_registry_key(key: &[u8]) -> bool {
        #[derive(serde::Deserialize)]
        struct Key {
            keytype: String,
            magic: Option<u8>,
        }
        key.starts_with(b"{")
            && serde_json::from_slice::<Key>(key)
                .is_ok_and(|key| key.magic.is_some() && KNOWN_TYPES.contains(&key.keytype.as_str()))
    }

    /// Whether the other registry has its global compatibility level only in its configuration file.
    pub fn lacks_level(&self) -> bool {
        self.registry.lacks_level()
    }

    /// Takes the next record.
    pub fn replay(&mut self, offset: i64, key: &[u8], value: Option<&[u8]>) {
        let fields: Value = serde_json::from_slice(key).unwrap_or_default();
        let [keytype, subject] = ["keytype", "subject"].map(|name| fields[name].as_str().unwrap_or_default());
        let is_tombstone = value.is_none_or(<[u8]>::is_empty);
        if matches!(keytype, "SCHEMA" | "CONFIG" | "MODE")
            && split_context(subject).is_some()
            && subject != GLOBAL_CONTEXT
        {
            let entry = (subject.to_owned(), keytype.to_owned(), fields["version"].as_i64());
            if is_tombstone {
                self.in_contexts.remove(&entry);
            } else {
                self.in_contexts.insert(entry);
            }
        }
        let unknown = || (!KNOWN_TYPES.contains(&keytype)).then(|| format!("its type is {}", short(keytype)));
        match self.registry.replay(key, value).err().or_else(unknown).filter(|_| !is_tombstone) {
            Some(reason) => self.skipped.insert(key.to_vec(), (offset, reason)),
            None => self.skipped.remove(key),
        };
    }

    /// Names the subjects, versions or records of each kind that has any. This parses all schemas.
    pub fn findings(&self) -> BTreeMap<Unsupported, Vec<String>> {
        let (registry, mut found) = (&self.registry, BTreeMap::<_, Vec<_>>::new());
        let mut add = |kind: Unsupported, name: String| {
            let names = found.entry(kind).or_default();
            if names.last() != Some(&name) {
                names.push(name);
            }
        };
        self.in_contexts.iter().for_each(|(subject, ..)| add(Unsupported::Contexts, short(subject)));
        for subject in registry.subjects.keys() {
            let Some((_, latest)) = registry.versions_of(subject, false).next_back() else { continue };
            if latest.stored.has("ruleSet") {
                add(Unsupported::Rules, short(subject));
            }
            if !is_blank(&latest.stored.metadata()["sensitive"]) {
                add(Unsupported::Metadata, short(subject));
            }
        }
        for ((_, subject), setting) in
            registry.settings.iter().filter(|((keytype, _), _)| *keytype == "CONFIG")
        {
            let owner = if subject.is_empty() { "all subjects".to_owned() } else { short(subject) };
            for (field, value) in
                setting.value.iter().filter(|(_, value)| !is_blank(value) && **value != false)
            {
                let is_applied = match field.as_str() {
                    ALIAS_FIELD => *value == "" || registry.resolve_alias(subject) != subject,
                    POLICY_FIELD => POLICIES.iter().any(|policy| value == policy),
                    other => APPLIED_FIELDS.contains(&other),
                };
                if RULE_FIELDS.contains(&field.as_str()) {
                    add(Unsupported::Rules, format!("{owner} ({field})"));
                } else if !is_applied {
                    add(Unsupported::Settings, format!("{} of {owner}", short(field)));
                }
            }
        }
        // Records can still have the id of a soft-deleted version.
        for (subject, number, version) in registry.versions() {
            if let Err(reason) = registry.parse(&version.stored.content, &mut Budget::new()) {
                add(Unsupported::Schemas, format!("version {number} of {} ({reason})", short(subject)));
            }
        }
        for (offset, reason) in BTreeSet::from_iter(self.skipped.values()) {
            add(Unsupported::Records, format!("offset {offset} ({reason})"));
        }
        if registry.highest_id > IMPORTED_ID_MAX {
            add(Unsupported::Ids, registry.highest_id.to_string());
        }
        found
    }
}
