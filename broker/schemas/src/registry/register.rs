//! Requests that contain a schema: registration, lookup and the check of compatibility.

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::metadata::{self, RequestedMetadata};
use super::settings::{
    GROUP_FIELD, IMPORT, LENIENT, POLICY_FIELD, RULE_FIELDS, VALIDATE_FIELD, check_subject,
};
use super::state::{Content, Reference, Stored, Version, is_blank};
use super::{Call, Error, Permission, Result, error, request};
use crate::json::lenient_problems;
use crate::limits::{REFERENCES_MAX, check_length, short};
use crate::schema::{self, AVRO, Identity, PROTOBUF, Schema, Types};

/// The limits of the whole registry, which each broker keeps in memory. Soft-deleted versions count.
const VERSIONS_MAX: usize = 100_000;
const TEXT_BYTES_MAX: usize = 256 * 1024 * 1024;
/// New ids follow the highest one, even after its deletion, so a higher import would leave too few.
pub(super) const IMPORTED_ID_MAX: i32 = 2_140_000_000;
const UNKNOWN_LEVEL: &str = "The strictest level applies, because the previous registry has stored no global level. Set the \
                             level of its configuration (schema.compatibility.level, by default BACKWARD) with PUT /config";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Body {
    schema: Option<String>,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    id: Option<i32>,
    version: Option<i32>,
    #[serde(default)]
    metadata: Value,
    #[serde(default)]
    rule_set: Value,
}

/// The schema in a request.
struct Candidate {
    /// As the client has sent it.
    content: Content,
    /// An error matters only if no stored schema has exactly this text.
    parsed: Result<(Schema, Identity)>,
    metadata: RequestedMetadata,
    normalize: bool,
    id: Option<i32>,
    version: Option<i32>,
}

impl Candidate {
    fn schema(&self) -> Result<&Schema> {
        self.parsed.as_ref().map(|parsed| &parsed.0).map_err(Error::clone)
    }

    /// Two spellings of one schema can have been stored with different ids. Each keeps its id.
    fn is_spelled_as(&self, stored: &Stored) -> bool {
        let text = &stored.content.text;
        self.content.text == *text || self.schema().is_ok_and(|schema| schema.text == *text)
    }
}

impl<'a> Call<'a> {
    fn candidate(&mut self, subject: &str) -> Result<Candidate> {
        let body: Body = self.request.body()?;
        if !is_blank(&body.rule_set) {
            return Err(Error::invalid_schema("ruleSet is not supported"));
        }
        let metadata = self.requested_metadata(subject, &body.metadata, self.mode(subject) == IMPORT)?;
        let mut references = body.references.unwrap_or_default();
        if references.len() > REFERENCES_MAX {
            return Err(Error::invalid_schema(format!("it has more than {REFERENCES_MAX} references")));
        }
        for Reference { name, subject, version } in &mut references {
            check_length(name).map_err(Error::invalid_schema)?;
            // A reference makes its target readable.
            if !self.may_read(&[(subject, *version)]) {
                self.require(Permission::Describe, Some(subject))?;
            }
            if *version == -1 {
                *version = self.find(subject, None, false).map_or(-1, |latest| latest.0);
            }
        }
        let format = body.schema_type.filter(|it| !it.is_empty()).unwrap_or_else(|| AVRO.to_owned());
        let mut content = Content { format, text: body.schema.unwrap_or_default(), references };
        // A request can change only the metadata.
        if content.text.is_empty()
            && !is_blank(&body.metadata)
            && let Ok((_, latest)) = self.find(subject, None, false)
        {
            content.clone_from(&latest.stored.content);
        }
        let mut parsed = self.registry.parse(&content, &mut self.budget);
        // Java's serializer sends the entries of maps as messages, but does not count them if it asks for normalization. Its
        // deserializer counts those that the stored text has.
        if self.query.flag("normalize")
            && content.text.contains("map_entry")
            && let Ok(Schema { types: Types::Protobuf(schema), .. }) = &parsed
            && let Some(text) = schema.print_with_entries_last()
        {
            content.text = text;
            parsed = self.registry.parse(&content, &mut self.budget);
        }
        let parsed = parsed.map_err(Error::invalid_schema).map(|schema| {
            let identity = schema.identity();
            (schema, identity)
        });
        let normalize = self.query.flag("normalize")
            || self.setting("CONFIG", subject, "normalize").is_some_and(|it| *it == true);
        let [id, version] = [body.id, body.version].map(|number| number.filter(|number| *number > 0));
        Ok(Candidate { content, parsed, metadata, normalize, id, version })
    }

    fn has_identity(&self, candidate: &Candidate, stored: &Stored) -> bool {
        candidate.parsed.as_ref().is_ok_and(|(_, identity)| {
            self.registry.identity(stored).is_some_and(|it| it.matches(identity, candidate.normalize))
        })
    }

    fn is_same(&self, candidate: &Candidate, stored: &Stored) -> bool {
        let (new, old) = (&candidate.content, &stored.content);
        let includes = |all: &[Reference], some: &[Reference]| some.iter().all(|it| all.contains(it));
        new.format == old.format
            && new.references.len() == old.references.len()
            && includes(&old.references, &new.references)
            && includes(&new.references, &old.references)
            && (new.text == old.text || self.has_identity(candidate, stored))
    }

    /// Whether the candidate is a stored schema with the types of its references written out, as Avro's generated classes have it.
    fn is_resolved(&self, candidate: &Candidate, stored: &Stored) -> bool {
        let (new, old) = (&candidate.content, &stored.content);
        new.format == AVRO
            && old.format == AVRO
            && new.references.is_empty()
            && !old.references.is_empty()
            && self.has_identity(candidate, stored)
    }

    /// The newest of the versions with this schema that `is_wanted` selects.
    fn find_same(
        &self,
        subject: &str,
        candidate: &Candidate,
        is_wanted: impl Fn(i32, &Version) -> bool,
    ) -> Option<(i32, &'a Version)> {
        let versions = || {
            self.registry.versions_of(subject, true).filter(|(number, version)| {
                is_wanted(*number, version) && candidate.metadata.matches(&version.stored)
            })
        };
        let mut same = versions().filter(|(_, version)| self.is_same(candidate, &version.stored));
        let mut spelled = versions().filter(|(_, version)| candidate.is_spelled_as(&version.stored));
        let same = spelled
            .rfind(|(_, version)| self.is_same(candidate, &version.stored))
            .or_else(|| same.next_back());
        same.or_else(|| versions().rfind(|it| self.is_resolved(candidate, &it.1.stored)))
    }

    pub(super) fn look_up(&mut self, subject: &str) -> Result<Value> {
        self.require(Permission::Describe, Some(subject))?;
        let with_deleted = self.query.flag("deleted");
        self.find(subject, None, with_deleted)?;
        let candidate = self.candidate(subject)?;
        let find =
            |is_deleted: bool| self.find_same(subject, &candidate, |_, it| it.is_deleted == is_deleted);
        match find(false).or_else(|| with_deleted.then(|| find(true))?) {
            Some((number, version)) => self.found(&candidate, subject, number, &version.stored),
            None => candidate.schema().and(Err(Error::no_schema(None))),
        }
    }

    pub(super) fn check(&mut self, subject: &str, version: Option<&str>) -> Result<Value> {
        self.require(Permission::Describe, Some(subject))?;
        let versions = match version.map(request::version).transpose()? {
            None => self.registry.versions_of(subject, false).rev().collect(),
            // The first schema of a subject is compatible.
            Some(None) => self.find(subject, None, false).into_iter().collect(),
            Some(Some(number)) => {
                vec![self.find(subject, Some(number), false).map_err(|_| Error::no_version(number))?]
            }
        };
        let candidate = self.candidate(subject)?;
        self.check_names(subject, &candidate)?;
        self.check_usable(subject, &candidate.content)?;
        let problems = self.problems(subject, &candidate, versions)?;
        let mut reply = json!({"is_compatible": problems.is_empty()});
        if self.query.flag("verbose") {
            reply["messages"] = problems.into();
        }
        Ok(reply)
    }

    /// The stored schema whose id the candidate gets in any subject.
    fn find_known(&self, candidate: &Candidate) -> Option<&'a Stored> {
        let registry = self.registry;
        let identity = candidate.parsed.as_ref().ok().map(|(_, identity)| identity);
        let ids = registry.similar_ids(&candidate.content, &candidate.metadata.effective, identity);
        let similar = ids.into_iter().filter_map(|id| registry.by_id(id));
        similar
            .filter(|stored| {
                self.is_same(candidate, stored)
                    && *stored.metadata() == candidate.metadata.effective
                    && !stored.has("ruleSet")
            })
            .min_by_key(|stored| !candidate.is_spelled_as(stored))
    }

    /// Refuses invalid names, defaults and options, unless the schema is stored already, or continues a subject that has them.
    fn check_names(&mut self, subject: &str, candidate: &Candidate) -> Result<()> {
        let schema = candidate.schema()?;
        if self.mode(subject) == IMPORT
            || self.setting("CONFIG", subject, VALIDATE_FIELD).is_some_and(|value| *value == false)
        {
            return Ok(());
        }
        let flaws = schema.flaws(&mut self.budget);
        if schema.invalid_name().is_none() && flaws.is_empty() || self.find_known(candidate).is_some() {
            return Ok(());
        }
        let latest = self.registry.versions_of(subject, false).next_back();
        let latest = latest.and_then(|it| self.registry.parse(&it.1.stored.content, &mut self.budget).ok());
        let inherited = latest.as_ref().map(|latest| latest.flaws(&mut self.budget)).unwrap_or_default();
        let name = schema.invalid_name().filter(|_| latest.as_ref().and_then(Schema::invalid_name).is_none());
        let problem = match (name, flaws.added_since(&inherited)) {
            (Some(name), _) => format!("{name}: use letters, digits and _, and no digit first"),
            (None, Some(flaw)) => format!("{flaw}; correct it"),
            (None, None) => return Ok(()),
        };
        Err(Error::invalid_schema(format!("{problem}, or set {VALIDATE_FIELD} to false in /config")))
    }

    /// The problems with the first of `versions` that has any. They are newest first, and the settings select among them.
    fn problems(
        &mut self,
        subject: &str,
        candidate: &Candidate,
        versions: impl IntoIterator<Item = (i32, &'a Version)>,
    ) -> Result<Vec<String>> {
        let (new, level) = (candidate.schema()?, self.level(subject));
        let count = if level.ends_with("_TRANSITIVE") { usize::MAX } else { usize::from(level != "NONE") };
        let [group, policy] = [GROUP_FIELD, POLICY_FIELD]
            .map(|field| self.setting("CONFIG", subject, field).and_then(Value::as_str));
        let compare = if policy == Some(LENIENT) { lenient_problems } else { schema::problems };
        let versions = versions.into_iter().filter(|(_, version)| {
            let [old, new] = [version.stored.metadata(), &candidate.metadata.effective];
            group.is_none_or(|property| old["properties"][property] == new["properties"][property])
        });
        for (number, version) in versions.take(count) {
            let name = format!("version {number}");
            let old = match self.registry.parse(&version.stored.content, &mut self.budget) {
                Ok(old) => old,
                Err(reason) => {
                    return Ok(vec![format!(
                        "{name} cannot be compared, so only the level NONE allows a change: {reason}"
                    )]);
                }
            };
            let (new, old) = ((new, "the new schema"), (&old, name.as_str()));
            let mut problems = Vec::new();
            for (reader, writer, unless) in [(new, old, "FORWARD"), (old, new, "BACKWARD")] {
                if !level.starts_with(unless) {
                    problems
                        .extend(compare(reader, writer, &mut self.budget).map_err(Error::invalid_schema)?);
                }
            }
            if !problems.is_empty() {
                problems.extend(self.registry.lacks_level_of(subject).then(|| UNKNOWN_LEVEL.to_owned()));
                return Ok(problems);
            }
        }
        Ok(Vec::new())
    }

    pub(super) fn check_room(&self, versions: usize, bytes: usize) -> Result<()> {
        if self.registry.ids.len() + versions > VERSIONS_MAX
            || self.registry.text_bytes + bytes > TEXT_BYTES_MAX
        {
            return Err(Error::not_permitted(format!(
                "The registry is full: it holds {VERSIONS_MAX} versions or {TEXT_BYTES_MAX} bytes. Delete some permanently."
            )));
        }
        Ok(())
    }

    pub(super) fn register(&mut self, subject: &str) -> Result<Value> {
        self.require(Permission::Write, Some(subject))?;
        let candidate = self.candidate(subject)?;
        let is_requested = |number: i32, version: &Version| {
            !version.is_deleted
                && candidate.id.is_none_or(|id| id == version.stored.id)
                && candidate.version.is_none_or(|it| it == number)
        };
        if let Some((number, version)) = self.find_same(subject, &candidate, is_requested) {
            return self.registered(&candidate, subject, number, &version.stored);
        }
        check_subject(subject)?;
        self.check_writable(Some(subject))?;
        let content = Content { text: candidate.schema()?.text.clone(), ..candidate.content.clone() };
        self.check_usable(subject, &content)?;
        let registry = self.registry;
        self.check_room(1, content.bytes() + metadata::bytes(&candidate.metadata.effective))?;
        let last = registry.versions_of(subject, true).next_back().map_or(0, |last| last.0);
        let next = |what: &str, last: i32| {
            last.checked_add(1).ok_or_else(|| {
                Error::not_permitted(format!(
                    "No {what} is left, because the highest possible one, {last}, has been used. \
                     Set the mode IMPORT, and give the schema an unused {what}."
                ))
            })
        };
        let number = candidate.version.map_or_else(|| next("version", last), Ok)?;
        let known = if self.mode(subject) == IMPORT {
            self.check_import(subject, number, &candidate)?
        } else {
            self.check_evolution(subject, &candidate, next("version", last)?)?;
            self.find_known(&candidate)
        };
        let metadata = known.map_or(&candidate.metadata.effective, Stored::metadata);
        let others = Map::from_iter((!metadata.is_null()).then(|| ("metadata".to_owned(), metadata.clone())));
        let stored = match known {
            Some(known) => Stored::new(known.id, &known.guid, known.content.clone(), others),
            None => {
                let id = candidate.id.map_or_else(|| next("id", registry.highest_id), Ok)?;
                let guid =
                    Some(content.guid(metadata)).filter(|it| !registry.guids.contains_key(it.as_str()));
                Stored::new(id, &guid.unwrap_or_else(|| content.unique_guid(id)), content, others)
            }
        };
        self.records.push(registry.schema_record(subject, number, &stored, false));
        self.registered(&candidate, subject, number, &stored)
    }

    /// A client that has sent a descriptor gets it back. Python's client caches the reply, and cannot parse Protobuf's text.
    fn found(&mut self, candidate: &Candidate, subject: &str, number: i32, stored: &Stored) -> Result<Value> {
        let (mut shown, Content { format, text, .. }) =
            (self.show_in(subject, number, stored)?, &candidate.content);
        if format == PROTOBUF && !text.contains([';', '{']) {
            shown["schema"] = json!(text);
        }
        Ok(shown)
    }

    fn registered(
        &mut self,
        candidate: &Candidate,
        subject: &str,
        number: i32,
        stored: &Stored,
    ) -> Result<Value> {
        if self.request.accepts_new_fields {
            self.found(candidate, subject, number, stored)
        } else {
            Ok(json!({"id": stored.id}))
        }
    }

    /// Returns the schema that already has the requested id.
    fn check_import(&self, subject: &str, number: i32, candidate: &Candidate) -> Result<Option<&'a Stored>> {
        let id = candidate
            .id
            .ok_or_else(|| Error::not_permitted("In the mode IMPORT, each schema needs its id"))?;
        // Only an administrator can know that no record has this id with another schema.
        self.require(Permission::AlterConfigs, None)?;
        if id > IMPORTED_ID_MAX.max(self.registry.highest_id) && !self.query.flag("force") {
            return Err(Error::not_permitted(format!(
                "The id {id} would leave only {} ids for new schemas, because they follow the highest id, even after \
                 its deletion. Set force=true to import it anyway.",
                i32::MAX - id
            )));
        }
        let known = self.registry.by_id(id);
        if known.is_some_and(|known| !self.is_same(candidate, known) || !candidate.metadata.matches(known)) {
            return Err(Error::not_permitted(format!("The id {id} belongs to another schema")));
        }
        if self.registry.version(subject, number).is_some() {
            return Err(Error::not_permitted(format!("Subject '{subject}' already has a version {number}")));
        }
        Ok(known)
    }

    fn check_evolution(&mut self, subject: &str, candidate: &Candidate, next: i32) -> Result<()> {
        if candidate.id.is_some() {
            return Err(Error::not_permitted(format!(
                "Subject '{subject}' is not in the mode IMPORT, so it takes no id"
            )));
        }
        if let Some(number) = candidate.version.filter(|number| *number != next) {
            return Err(Error::invalid_schema(format!("the next version is {next}, not {number}")));
        }
        for Reference { name, subject, version } in &candidate.content.references {
            if self.registry.version(subject, *version).is_some_and(|it| it.is_deleted) {
                return Err(Error::invalid_schema(format!(
                    "the reference '{}' is to a deleted version",
                    short(name)
                )));
            }
        }
        self.check_names(subject, candidate)?;
        let mut versions = self.registry.versions_of(subject, false).rev().peekable();
        // Confluent's registry would pass the rules on, and they may be what encrypts a field.
        if versions.peek().is_some_and(|latest| latest.1.stored.has("ruleSet"))
            || RULE_FIELDS.iter().any(|it| self.setting("CONFIG", subject, it).is_some())
        {
            return Err(Error::not_permitted(format!(
                "Subject '{subject}' has rules, which a new version would lose"
            )));
        }
        let problems = self.problems(subject, candidate, versions)?;
        if problems.is_empty() {
            return Ok(());
        }
        let (level, problems) = (self.level(subject), problems.join(". "));
        let message = format!(
            "Schema being registered is incompatible with an earlier schema for subject \"{subject}\" at the level {level}: {problems}"
        );
        Err(Error::new(error::INCOMPATIBLE, message))
    }
}
