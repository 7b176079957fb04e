//! The state of the registry, and its records in `_schemas`. They are Confluent's JSON, which Karapace shares.

use std::collections::{BTreeSet, HashSet};
use std::sync::{Arc, Mutex, OnceLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use md5::Md5;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};

use super::index::Index;
use super::metadata;
use super::names::{GLOBAL_CONTEXT, split_context};
use super::register::IMPORTED_ID_MAX;
use super::validate::CompiledSchemas;
use crate::codec::SchemaId;
use crate::limits::{Budget, Checked, REFERENCED_BYTES_MAX, REFERENCES_MAX, short};
use crate::schema::{AVRO, Identity, Schema};

/// The subject of the `NOOP` record with the highest id. Other registries skip that type.
const HIGHEST_ID: &str = "millrace-highest-id";
/// The subject of the `NOOP` record which says that another registry has begun the topic.
const TAKEN_OVER: &str = "millrace-taken-over";
/// The minimum number of ids that a restore skips. It equals the number of versions in a full registry.
const SKIPPED_IDS_MIN: i32 = 100_000;
/// The start of 2026, in seconds since 1970. A restore also skips an id for each second since then, or since the last restore.
const ID_CLOCK_START_S: i64 = 1_767_225_600;
/// A wrong clock must not use up the ids.
const ID_CLOCK_MAX: i32 = 1 << 30;

/// A record of `_schemas`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// JSON.
    pub key: Bytes,
    /// JSON, or `None` for a tombstone.
    pub value: Option<Bytes>,
}

/// All subjects and settings. Each change is applied to a clone, so a clone must share all collections.
#[derive(Debug, Clone, Default)]
pub struct Registry {
    /// No subject is empty.
    pub(super) subjects: OrdMap<Arc<str>, OrdMap<i32, Arc<Version>>>,
    pub(super) ids: Uses,
    /// The number of `SCHEMA` records that were replayed.
    sequence: u64,
    /// For each version, those that refer to it. No set is empty.
    referrers: OrdMap<VersionKey, OrdSet<VersionKey>>,
    /// The id, subject and number of each version that is not deleted.
    pub(super) visible: OrdSet<(i32, Arc<str>, i32)>,
    pub(super) guids: OrdMap<Arc<str>, BTreeSet<i32>>,
    /// By the type of the key, `CONFIG` or `MODE`, and by subject. The empty subject has the global settings.
    pub(super) settings: OrdMap<(&'static str, String), Arc<Setting>>,
    /// The target and the name of each alias in the settings.
    pub(super) aliases: OrdSet<(String, String)>,
    /// The contexts of Confluent's registry other than the default one, by their names without the dot.
    pub(super) contexts: OrdMap<String, Arc<Self>>,
    /// The number of versions with [`Version::is_foreign`].
    foreign_count: usize,
    /// Whether the record [`TAKEN_OVER`] exists.
    is_taken_over: bool,
    /// Including schemas that were deleted permanently.
    pub(super) highest_id: i32,
    /// The value of the record [`HIGHEST_ID`].
    stored_highest_id: i32,
    /// The last restore whose lost ids were skipped.
    restore: Option<String>,
    /// The seconds after [`ID_CLOCK_START_S`] for which ids were skipped.
    clock: i32,
    /// The sum of [`Stored::bytes`], and the metadata in settings.
    pub(super) text_bytes: usize,
    pub(super) compiled: Arc<Mutex<CompiledSchemas>>,
    pub(super) index: Arc<Mutex<Index>>,
}

/// A subject and the number of a version.
type VersionKey = (Arc<str>, i32);

/// All versions, by their id and then by [`Version::sequence`].
pub(super) type Uses = OrdMap<(i32, u64), Use>;

/// A version that has an id.
#[derive(Debug, Clone)]
pub(super) struct Use {
    version: VersionKey,
    stored: Arc<Stored>,
}

impl PartialEq for Use {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.stored, &other.stored)
    }
}

#[derive(Debug, Clone)]
pub(super) struct Version {
    pub(super) stored: Arc<Stored>,
    pub(super) is_deleted: bool,
    /// Whether another registry has written the record. Only Millrace stores a GUID.
    pub(super) is_foreign: bool,
    /// Orders the versions with one id by age.
    sequence: u64,
    keys: Keys,
}

#[derive(Debug, Clone)]
pub(super) struct Setting {
    pub(super) value: Map<String, Value>,
    keys: Keys,
}

impl Setting {
    fn metadata_bytes(&self) -> usize {
        self.value.values().filter(|field| field.is_object()).map(metadata::bytes).sum()
    }
}

/// The spellings of one key, with the newest last. Older versions of Karapace ordered its fields differently, and compaction
/// compares bytes.
#[derive(Debug, Clone, Default)]
struct Keys(Vec<Bytes>);

impl Keys {
    fn with(mut self, key: &[u8]) -> Self {
        self.0.retain(|known| known != key);
        self.0.push(Bytes::copy_from_slice(key));
        self
    }

    fn tombstones(&self) -> impl Iterator<Item = Record> {
        self.0.iter().map(|key| Record { key: key.clone(), value: None })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Reference {
    pub(super) name: String,
    pub(super) subject: String,
    pub(super) version: i32,
}

impl Reference {
    fn target(&self) -> VersionKey {
        (self.subject.as_str().into(), self.version)
    }
}

/// What gets an id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Content {
    pub(super) format: String,
    pub(super) text: String,
    pub(super) references: Vec<Reference>,
}

impl Content {
    /// About its size in memory.
    pub(super) fn bytes(&self) -> usize {
        let of_reference = |it: &Reference| size_of::<Reference>() + it.name.len() + it.subject.len();
        self.text.len() + self.references.iter().map(of_reference).sum::<usize>()
    }

    /// The GUID that Confluent's registry gives to this schema. That registry computes it again at each start, so records name
    /// GUIDs that `_schemas` does not have.
    pub(super) fn guid(&self, metadata: &Value) -> String {
        let mut hash = Md5::new_with_prefix(&self.text);
        for Reference { name, subject, version } in &self.references {
            hash.update([name.as_bytes(), subject.as_bytes(), &version.to_be_bytes()].concat());
        }
        if !metadata.is_null() {
            hash.update([1]);
            ["tags", "properties", "sensitive"]
                .iter()
                .for_each(|part| hash_strings(&metadata[*part], &mut hash));
        }
        guid_of(&hash.finalize()).unwrap_or_default()
    }

    /// A GUID that no other schema has. Confluent's is the same for one text in two formats.
    pub(super) fn unique_guid(&self, id: i32) -> String {
        guid_of(&Sha256::digest(json!([id, self.format, self.text, self.references]).to_string()))
            .unwrap_or_default()
    }
}

fn hash_strings(value: &Value, hash: &mut Md5) {
    match value {
        Value::Object(fields) => fields.iter().for_each(|(name, field)| {
            hash.update(name);
            hash_strings(field, hash);
        }),
        Value::Array(items) => items.iter().for_each(|item| hash_strings(item, hash)),
        other => hash.update(other.as_str().unwrap_or_default()),
    }
}

fn guid_of(hash: &[u8]) -> Option<String> {
    Some(SchemaId::Guid(u128::from_be_bytes(*hash.first_chunk()?)).to_string())
}

/// The value of a `SCHEMA` record.
#[derive(Debug)]
pub(super) struct Stored {
    pub(super) id: i32,
    pub(super) guid: Arc<str>,
    pub(super) content: Content,
    /// The remaining fields, such as `metadata` and `ruleSet`.
    pub(super) others: Map<String, Value>,
    /// Computed at the first need, so that loading parses no schema. `None` if it cannot be parsed.
    identity: OnceLock<Option<Identity>>,
}

impl Stored {
    pub(super) fn new(id: i32, guid: &str, content: Content, others: Map<String, Value>) -> Self {
        Self { id, guid: guid.into(), content, others, identity: OnceLock::new() }
    }

    pub(super) fn has(&self, field: &str) -> bool {
        self.others.get(field).is_some_and(|value| !is_blank(value))
    }

    /// About its size in memory.
    pub(super) fn bytes(&self) -> usize {
        self.content.bytes() + metadata::bytes(self.metadata())
    }

    /// Null if it has none.
    pub(super) fn metadata(&self) -> &Value {
        self.others.get("metadata").filter(|metadata| !is_blank(metadata)).unwrap_or(&Value::Null)
    }

    fn value(&self, subject: &str, version: i32, is_deleted: bool) -> Bytes {
        let mut value = json!({
            "subject": subject, "version": version, "id": self.id, "guid": &*self.guid, "schema": self.content.text,
            "deleted": is_deleted,
        });
        if self.content.format != AVRO {
            value["schemaType"] = json!(self.content.format);
        }
        if !self.content.references.is_empty() {
            value["references"] = json!(self.content.references);
        }
        self.others.iter().for_each(|(name, other)| value[name] = other.clone());
        value.to_string().into()
    }
}

/// Whether a field of a request or record says nothing.
pub(super) fn is_blank(value: &Value) -> bool {
    match value {
        Value::Array(list) => list.is_empty(),
        Value::Object(fields) => fields.values().all(is_blank),
        other => other.is_null(),
    }
}

/// The fields are in Confluent's order.
fn key(keytype: &str, subject: &str, version: Option<i32>) -> Bytes {
    let subject = json!(Some(subject).filter(|subject| !subject.is_empty()));
    let rest =
        version.map_or("\"magic\":0".to_owned(), |version| format!("\"version\":{version},\"magic\":1"));
    format!("{{\"keytype\":\"{keytype}\",\"subject\":{subject},{rest}}}").into()
}

fn number(value: Option<&Value>, name: &str) -> Checked<i32> {
    value.and_then(|value| i32::try_from(value.as_i64()?).ok()).ok_or_else(|| format!("it has no {name}"))
}

impl Registry {
    /// Applies a committed record. Those of other types are skipped.
    ///
    /// # Errors
    /// What is wrong with the record, for the log. Go on with the next one.
    pub fn replay(&mut self, key_bytes: &[u8], value: Option<&[u8]>) -> Result<(), String> {
        let key: Value =
            serde_json::from_slice(key_bytes).map_err(|error| format!("its key is not JSON: {error}"))?;
        let subject = key["subject"].as_str().unwrap_or_default();
        let is_global =
            subject == GLOBAL_CONTEXT && matches!(key["keytype"].as_str(), Some("CONFIG" | "MODE"));
        let Some((name, subject)) = split_context(subject).filter(|_| !is_global) else {
            return self.replay_in(subject, &key, key_bytes, value);
        };
        let context = Arc::make_mut(self.contexts.entry(name.to_owned()).or_default());
        let replayed = context.replay_in(subject, &key, key_bytes, value);
        // A topic whose producers leave a context still has records with the ids of that context.
        self.highest_id = self.highest_id.max(context.highest_id.min(IMPORTED_ID_MAX));
        replayed
    }

    fn replay_in(&mut self, subject: &str, key: &Value, key_bytes: &[u8], value: Option<&[u8]>) -> Checked {
        let value = || match value
            .filter(|value| !value.is_empty())
            .map(serde_json::from_slice::<Map<String, Value>>)
        {
            Some(Err(error)) => Err(format!("its value is not a JSON object: {error}")),
            value => Ok(value.and_then(Result::ok)),
        };
        match key["keytype"].as_str().ok_or("its key has no keytype")? {
            "SCHEMA" => {
                let version = number(key.get("version"), "version")?;
                match value()? {
                    Some(value) => return self.replay_schema(key_bytes, subject, version, value),
                    None => drop(self.remove(subject, version)),
                }
            }
            keytype @ ("CONFIG" | "MODE") => {
                let (name, value) =
                    ((if keytype == "MODE" { "MODE" } else { "CONFIG" }, subject.to_owned()), value()?);
                let old = self.settings.remove(&name);
                let alias_in =
                    |setting: &Setting| Some((setting.alias_target()?.to_owned(), subject.to_owned()));
                if let Some(alias) = old.as_deref().and_then(alias_in) {
                    self.aliases.remove(&alias);
                }
                self.text_bytes -= old.as_deref().map_or(0, Setting::metadata_bytes);
                let keys = old.map(|old| old.keys.clone()).unwrap_or_default().with(key_bytes);
                if let Some(setting) = value.map(|value| Setting { value, keys }) {
                    self.text_bytes += setting.metadata_bytes();
                    self.aliases.extend(alias_in(&setting));
                    self.settings.insert(name, Arc::new(setting));
                }
            }
            "DELETE_SUBJECT" => {
                if let Some((value, versions)) = value()?.zip(self.subjects.get_mut(subject)) {
                    let last = number(value.get("version"), "version")?;
                    let subject: Arc<str> = subject.into();
                    for (number, version) in versions.clone().range(..=last) {
                        versions.insert(
                            *number,
                            Arc::new(Version { is_deleted: true, ..Version::clone(version) }),
                        );
                        self.visible.remove(&(version.stored.id, Arc::clone(&subject), *number));
                    }
                }
            }
            "CLEAR_SUBJECT" if value()?.is_some() => {
                let cleared =
                    self.versions().filter(|it| it.2.is_deleted && (subject.is_empty() || it.0 == subject));
                for (subject, version) in cleared.map(|it| (it.0.to_owned(), it.1)).collect::<Vec<_>>() {
                    self.remove(&subject, version);
                }
            }
            "NOOP" if subject == TAKEN_OVER => self.is_taken_over = value()?.is_some(),
            "NOOP" if subject == HIGHEST_ID => {
                let value = value()?.unwrap_or_default();
                self.stored_highest_id = number(value.get("highestId"), "highestId")?;
                self.restore = value.get("restore").and_then(Value::as_str).map(str::to_owned);
                self.clock = number(value.get("clock"), "clock").unwrap_or(0).clamp(0, ID_CLOCK_MAX);
                self.highest_id = self.highest_id.max(self.stored_highest_id);
            }
            _ => {}
        }
        Ok(())
    }

    fn replay_schema(
        &mut self,
        key: &[u8],
        subject: &str,
        version: i32,
        mut value: Map<String, Value>,
    ) -> Checked {
        let id = number(value.remove("id").as_ref(), "id")?;
        // Even if the rest is damaged, records may have this id.
        self.highest_id = self.highest_id.max(id);
        let mut take = |name: &str| value.remove(name).unwrap_or_default();
        let Value::String(text) = take("schema") else { return Err("it has no schema".to_owned()) };
        let references: Option<_> = serde_json::from_value(take("references"))
            .map_err(|error| format!("its references are malformed: {error}"))?;
        let format = take("schemaType").as_str().unwrap_or(AVRO).to_owned();
        let content = Content { format, text, references: references.unwrap_or_default() };
        let (guid, is_deleted) = (take("guid").as_str().map(str::to_lowercase), take("deleted") == true);
        let is_foreign = guid.is_none();
        let other = |name: &str| value.get(name).unwrap_or(&Value::Null);
        // Confluent's registry stores the hash if it has encrypted a part of the metadata.
        let guid = guid.or_else(|| guid_of(&STANDARD.decode(other("md5").as_str()?).ok()?));
        let guid = guid.unwrap_or_else(|| match other("ruleSet") {
            Value::Null => content.guid(other("metadata")),
            _ => content.unique_guid(id),
        });
        value.retain(|name, _| name != "subject" && name != "version");

        let stored = Arc::new(Stored::new(id, &guid, content, value));
        let old = self.remove(subject, version);
        self.sequence += 1;
        let sequence =
            old.as_ref().filter(|old| old.stored.id == id).map_or(self.sequence, |old| old.sequence);
        let keys = old.map(|old| old.keys.clone()).unwrap_or_default().with(key);
        let subject: Arc<str> = subject.into();
        let own = (Arc::clone(&subject), version);
        for reference in &stored.content.references {
            self.referrers.entry(reference.target()).or_default().insert(own.clone());
        }
        self.ids.insert((id, sequence), Use { version: own, stored: Arc::clone(&stored) });
        self.guids.entry(Arc::clone(&stored.guid)).or_default().insert(id);
        self.visible.extend((!is_deleted).then(|| (id, Arc::clone(&subject), version)));
        self.text_bytes += stored.bytes();
        self.foreign_count += usize::from(is_foreign);
        self.subjects
            .entry(subject)
            .or_default()
            .insert(version, Arc::new(Version { stored, is_deleted, is_foreign, sequence, keys }));
        Ok(())
    }

    fn remove(&mut self, subject: &str, number: i32) -> Option<Arc<Version>> {
        let versions = self.subjects.get_mut(subject)?;
        let version = versions.remove(&number)?;
        if versions.is_empty() {
            self.subjects.remove(subject);
        }
        let Stored { id, guid, content, .. } = &*version.stored;
        self.text_bytes -= version.stored.bytes();
        self.foreign_count -= usize::from(version.is_foreign);
        self.visible.remove(&(*id, subject.into(), number));
        for target in content.references.iter().map(Reference::target) {
            if let Some(referrers) = self.referrers.get_mut(&target) {
                referrers.remove(&(subject.into(), number));
                if referrers.is_empty() {
                    self.referrers.remove(&target);
                }
            }
        }
        self.ids.remove(&(*id, version.sequence));
        if self.by_id(*id).is_none() {
            let ids = self.guids.get_mut(guid)?;
            ids.remove(id);
            if ids.is_empty() {
                self.guids.remove(guid);
            }
        }
        Some(version)
    }

    /// Each version with its subject and number, also the soft-deleted ones.
    pub(super) fn versions(&self) -> impl Iterator<Item = (&str, i32, &Version)> {
        let subjects = self.subjects.iter();
        subjects.flat_map(|(subject, versions)| {
            versions.iter().map(move |(number, version)| (&**subject, *number, &**version))
        })
    }

    pub(super) fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        self.subjects.get(subject)?.get(&number).map(Arc::as_ref)
    }

    /// The versions of a subject, oldest first.
    pub(super) fn versions_of<'a>(
        &'a self,
        subject: &str,
        with_deleted: bool,
    ) -> impl DoubleEndedIterator<Item = (i32, &'a Version)> + use<'a> {
        let versions = self.subjects.get(subject).into_iter().flatten();
        versions
            .filter(move |it| with_deleted || !it.1.is_deleted)
            .map(|(number, version)| (*number, &**version))
    }

    /// The schema with an id. If another registry has given the id to several, it is the first.
    pub(super) fn by_id(&self, id: i32) -> Option<&Stored> {
        Some(&self.ids.range((id, 0)..=(id, u64::MAX)).next()?.1.stored)
    }

    /// The subjects and versions with an id, oldest first.
    pub(super) fn uses(&self, id: i32) -> impl Iterator<Item = (&str, i32)> {
        self.ids.range((id, 0)..=(id, u64::MAX)).map(|(_, Use { version, .. })| (&*version.0, version.1))
    }

    /// The subjects and versions that refer to this version.
    pub(super) fn referrers_of<'a>(
        &'a self,
        subject: &str,
        number: i32,
    ) -> impl Iterator<Item = (&'a str, i32)> + use<'a> {
        let referrers = self.referrers.get(&(subject.into(), number)).into_iter().flatten();
        referrers.map(|(subject, number)| (&**subject, *number))
    }

    /// The versions that refer to one of these versions of a subject, with its number.
    pub(super) fn referrers<'a>(
        &'a self,
        subject: &'a str,
        numbers: &'a BTreeSet<i32>,
    ) -> impl Iterator<Item = ((&'a str, i32, &'a Version), i32)> {
        numbers.iter().flat_map(move |target| {
            self.referrers_of(subject, *target).filter_map(move |(from, number)| {
                Some(((from, number, self.version(from, number)?), *target))
            })
        })
    }

    /// Parses a schema with those that it refers to.
    pub(super) fn parse(&self, content: &Content, budget: &mut Budget) -> Checked<Schema> {
        Schema::parse(&content.format, &content.text, &self.imports(content)?, budget)
    }

    /// The names and texts of the schemas that one refers to, directly or not.
    pub(super) fn imports<'a>(&'a self, content: &'a Content) -> Checked<Vec<(&'a str, &'a str)>> {
        let mut imports = Vec::new();
        self.collect_imports(content, &mut HashSet::new(), &mut imports)?;
        if imports.iter().map(|import| import.1.len()).sum::<usize>() > REFERENCED_BYTES_MAX {
            return Err(format!("its references have more than {REFERENCED_BYTES_MAX} bytes together"));
        }
        Ok(imports)
    }

    fn collect_imports<'a>(
        &'a self,
        content: &'a Content,
        seen: &mut HashSet<(&'a str, &'a str, i32)>,
        imports: &mut Vec<(&'a str, &'a str)>,
    ) -> Checked {
        for Reference { name, subject, version } in &content.references {
            if !seen.insert((name, subject, *version)) {
                continue;
            }
            if seen.len() > REFERENCES_MAX {
                return Err(format!("it refers to more than {REFERENCES_MAX} schemas, directly or not"));
            }
            let place =
                || format!("the reference '{}' to version {version} of '{}'", short(name), short(subject));
            let target = &self
                .version(subject, *version)
                .ok_or_else(|| format!("{} is missing", place()))?
                .stored
                .content;
            if target.format != content.format {
                return Err(format!("{} has the type {}", place(), short(&target.format)));
            }
            self.collect_imports(target, seen, imports)?;
            imports.push((name, &target.text));
        }
        Ok(())
    }

    pub(super) fn identity<'a>(&self, stored: &'a Stored) -> Option<&'a Identity> {
        stored
            .identity
            .get_or_init(|| Some(self.parse(&stored.content, &mut Budget::new()).ok()?.identity()))
            .as_ref()
    }

    /// The record that adds or replaces a version.
    pub(super) fn schema_record(
        &self,
        subject: &str,
        number: i32,
        stored: &Stored,
        is_deleted: bool,
    ) -> Record {
        let known = self.version(subject, number).and_then(|version| version.keys.0.last().cloned());
        let key = known.unwrap_or_else(|| key("SCHEMA", subject, Some(number)));
        Record { key, value: Some(stored.value(subject, number, is_deleted)) }
    }

    /// The record that soft-deletes the versions up to `last`.
    pub(super) fn delete_subject_record(subject: &str, last: i32) -> Record {
        let value = json!({"subject": subject, "version": last}).to_string();
        Record { key: key("DELETE_SUBJECT", subject, None), value: Some(value.into()) }
    }

    pub(super) fn version_tombstones(&self, subject: &str, number: i32) -> Vec<Record> {
        self.version(subject, number).into_iter().flat_map(|version| version.keys.tombstones()).collect()
    }

    /// The records that replace a setting, or remove it.
    pub(super) fn setting_records(
        &self,
        keytype: &'static str,
        subject: &str,
        value: Option<Value>,
    ) -> Vec<Record> {
        let keys = self.settings.get(&(keytype, subject.to_owned())).map(|setting| &setting.keys);
        let Some(value) = value else { return keys.into_iter().flat_map(Keys::tombstones).collect() };
        let key = keys.and_then(|keys| keys.0.last().cloned()).unwrap_or_else(|| key(keytype, subject, None));
        vec![Record { key, value: Some(value.to_string().into()) }]
    }

    /// Whether another registry has begun the topic. A topic to which an earlier release has added a schema does not count,
    /// so that an upgrade keeps its level.
    pub(super) fn is_inherited(&self) -> bool {
        self.is_taken_over || self.foreign_count > 0 && self.foreign_count == self.ids.len()
    }

    /// The record that keeps [`Self::is_inherited`] true after the first change of a version.
    pub(super) fn takeover_record(&self) -> Option<Record> {
        (!self.is_taken_over && self.is_inherited())
            .then(|| Record { key: key("NOOP", TAKEN_OVER, None), value: Some("{}".into()) })
    }

    /// Stores the highest id before compaction can remove the last record that has it.
    pub(super) fn keeping_highest_id(&self, mut records: Vec<Record>) -> Vec<Record> {
        let is_at_risk = |record: &Record| record.value.is_none() || self.by_id(self.highest_id).is_none();
        if self.stored_highest_id < self.highest_id && records.iter().any(is_at_risk) {
            records.insert(0, highest_id_record(self.highest_id, self.restore.as_deref(), self.clock));
        }
        records
    }

    /// The record that must precede the first change after the restore with this name, unless it has been replayed.
    ///
    /// It skips the ids that were given out after the restore point, because clients and copies of records still have them. The
    /// clock separates two restores of one point, if the first has given out fewer ids than seconds have passed.
    pub fn skip_lost_ids(&self, restore: &str, now_ms: i64) -> Option<Record> {
        let seconds = (now_ms / 1000 - ID_CLOCK_START_S).clamp(0, ID_CLOCK_MAX.into());
        let clock = self.clock.max(i32::try_from(seconds).ok()?);
        let highest = self.highest_id.saturating_add(SKIPPED_IDS_MIN + clock - self.clock);
        (self.restore.as_deref() != Some(restore)).then(|| highest_id_record(highest, Some(restore), clock))
    }
}

fn highest_id_record(id: i32, restore: Option<&str>, clock: i32) -> Record {
    let value = json!({"highestId": id, "restore": restore, "clock": clock}).to_string();
    Record { key: key("NOOP", HIGHEST_ID, None), value: Some(value.into()) }
}
