//! Requests that list and show subjects and schemas.

use std::collections::{BTreeSet, HashSet};

use serde_json::{Value, json};

use super::state::{Stored, Version};
use super::{Call, Error, Permission, Result, error, request};
use crate::avro;
use crate::schema::{AVRO, PROTOBUF};

/// As in Confluent's registry.
const LISTED_SCHEMAS_MAX: usize = 1000;
/// A reply is in memory several times while it is built.
const LISTED_BYTES_MAX: usize = 64 * 1024 * 1024;

impl<'a> Call<'a> {
    /// Whether one of these versions is in a subject that the client may describe, or is referred to from there.
    pub(super) fn may_read(&self, versions: &[(&str, i32)]) -> bool {
        if versions.iter().any(|(subject, _)| self.may_describe(subject)) {
            return true;
        }
        let (mut pending, mut reached) = (versions.to_vec(), HashSet::new());
        while let Some((subject, number)) = pending.pop() {
            for referrer in
                self.registry.referrers_of(subject, number).filter(|referrer| reached.insert(*referrer))
            {
                if self.may_describe(referrer.0) {
                    return true;
                }
                pending.push(referrer);
            }
        }
        false
    }

    /// A version of a subject, or its latest.
    pub(super) fn find(
        &self,
        subject: &str,
        number: Option<i32>,
        with_deleted: bool,
    ) -> Result<(i32, &'a Version)> {
        let mut versions = self.registry.versions_of(subject, with_deleted).rev().peekable();
        let latest = *versions.peek().ok_or_else(|| self.registry.no_subject(subject))?;
        number.map_or(Ok(latest), |number| {
            versions.find(|it| it.0 == number).ok_or_else(|| Error::no_version(number))
        })
    }

    fn show(&mut self, stored: &Stored) -> Result<Value> {
        let content = &stored.content;
        let mut shown = json!({"schema": content.text});
        if content.format == PROTOBUF && self.query.get("format") == Some("serialized") {
            let descriptor =
                self.registry.parse(content, &mut self.budget).and_then(|it| it.serialized(&mut self.budget));
            shown["schema"] = descriptor.map_err(Error::invalid_schema)?.into();
        }
        if content.format == AVRO
            && !content.references.is_empty()
            && self.query.get("format") == Some("resolved")
        {
            // Parsing applies the limits.
            let imports =
                self.registry.parse(content, &mut self.budget).and_then(|_| self.registry.imports(content));
            let resolved = imports.and_then(|imports| avro::resolve(&content.text, &imports));
            shown["schema"] = resolved.map_err(Error::invalid_schema)?.into();
        }
        if content.format != AVRO || self.request.accepts_new_fields {
            shown["schemaType"] = json!(content.format);
        }
        if !content.references.is_empty() {
            shown["references"] = json!(content.references);
        }
        if self.request.accepts_new_fields {
            shown["guid"] = json!(&*stored.guid);
        }
        for field in ["metadata", "ruleSet"].into_iter().filter(|field| stored.has(field)) {
            shown[field] = stored.others[field].clone();
        }
        Ok(shown)
    }

    pub(super) fn show_in(&mut self, subject: &str, number: i32, stored: &Stored) -> Result<Value> {
        let mut shown = self.show(stored)?;
        (shown["subject"], shown["version"], shown["id"]) = (json!(subject), json!(number), json!(stored.id));
        Ok(shown)
    }

    /// The schema that has these ids, and its subjects and versions. `name` is what the client has asked for.
    fn readable(
        &self,
        ids: impl IntoIterator<Item = i32>,
        name: &str,
    ) -> Result<(&'a Stored, Vec<(&'a str, i32)>)> {
        let uses: Vec<_> = ids.into_iter().flat_map(|id| self.registry.uses(id)).collect();
        let first = uses.first().and_then(|(subject, number)| self.registry.version(subject, *number));
        let stored = &first.ok_or_else(|| Error::no_schema(Some(name)))?.stored;
        if !self.may_read(&uses) && self.require(Permission::Describe, Some(uses[0].0)).is_err() {
            return Err(Error::new(
                error::FORBIDDEN,
                "This needs the permission Describe on a topic that has the schema",
            ));
        }
        Ok((stored, uses))
    }

    pub(super) fn schema_by_id(&mut self, id: &str) -> Result<Value> {
        self.check_context_of(request::id(id)?)?;
        let mut shown = self.show(self.readable([request::id(id)?], id)?.0)?;
        // Karapace's REST proxy needs this to produce with an id.
        if self.query.flag("includeSubjects") {
            shown["subjects"] = self.uses_of_id(id, false)?;
        }
        if self.query.flag("fetchMaxId") {
            shown["maxId"] = json!(self.registry.highest_id);
        }
        Ok(shown)
    }

    pub(super) fn schema_by_guid(&mut self, guid: &str) -> Result<Value> {
        let ids = self.registry.guids.get(guid.to_lowercase().as_str()).into_iter().flatten().copied();
        self.show(self.readable(ids, guid)?.0)
    }

    pub(super) fn uses_of_id(&self, id: &str, with_versions: bool) -> Result<Value> {
        self.check_context_of(request::id(id)?)?;
        let with_deleted = self.query.flag("deleted");
        let uses = self.readable([request::id(id)?], id)?.1.into_iter().filter(|(subject, number)| {
            self.may_describe(subject)
                && self.registry.version(subject, *number).is_some_and(|it| with_deleted || !it.is_deleted)
        });
        let uses: BTreeSet<_> = uses.collect();
        Ok(if with_versions {
            self.query.page(uses.iter().map(|it| json!({"subject": it.0, "version": it.1})))?.into()
        } else {
            self.query.page(uses.iter().map(|it| it.0).collect::<BTreeSet<_>>())?.into()
        })
    }

    /// The subjects with the prefix in the query that the client may describe.
    fn subjects(&self) -> impl Iterator<Item = &'a str> {
        let prefix = self.query.get("subjectPrefix").unwrap_or_default();
        let prefix = prefix.strip_prefix(":*:").or_else(|| prefix.strip_prefix(":.:")).unwrap_or(prefix);
        self.registry
            .subjects
            .keys()
            .map(|it| &**it)
            .filter(move |it| it.starts_with(prefix) && self.may_describe(it))
    }

    /// Applies the parameters `deleted` and `deletedOnly`.
    fn is_listed(&self, is_deleted: bool) -> bool {
        if self.query.flag("deletedOnly") { is_deleted } else { !is_deleted || self.query.flag("deleted") }
    }

    pub(super) fn list_subjects(&self) -> Result<Value> {
        let listed = self
            .subjects()
            .filter(|it| self.is_listed(self.registry.versions_of(it, false).next().is_none()));
        Ok(self.query.page(listed)?.into())
    }

    pub(super) fn list_schemas(&mut self) -> Result<Value> {
        let (registry, with_deleted) = (self.registry, self.query.flag("deleted"));
        let latest_only = self.query.flag("latestOnly");
        let versions = self.subjects().flat_map(|subject| {
            let skipped = if latest_only {
                registry.versions_of(subject, with_deleted).count().saturating_sub(1)
            } else {
                0
            };
            registry.versions_of(subject, with_deleted).skip(skipped).map(move |it| (subject, it))
        });
        let mut page = self.query.page(versions)?;
        page.truncate(LISTED_SCHEMAS_MAX);
        if page.iter().map(|(_, (_, it))| it.stored.bytes()).sum::<usize>() > LISTED_BYTES_MAX {
            let advice = "Ask for fewer with offset and limit.";
            return Err(Error::new(
                422,
                format!("These schemas have more than {LISTED_BYTES_MAX} bytes. {advice}"),
            ));
        }
        page.into_iter()
            .map(|(subject, (number, version))| self.show_in(subject, number, &version.stored))
            .collect()
    }

    pub(super) fn list_versions(&self, subject: &str) -> Result<Value> {
        self.require(Permission::Describe, Some(subject))?;
        self.find(subject, None, self.is_listed(true))?;
        let listed = self.registry.versions_of(subject, true).filter(|it| self.is_listed(it.1.is_deleted));
        Ok(self.query.page(listed.map(|it| it.0))?.into())
    }

    pub(super) fn show_version(&mut self, subject: &str, version: &str) -> Result<Value> {
        let number = request::version(version)?;
        if !number.is_some_and(|number| self.may_read(&[(subject, number)])) {
            self.require(Permission::Describe, Some(subject))?;
        }
        // The latest version is a deleted one only if there is no other.
        let found = self
            .find(subject, number, false)
            .or_else(|_| self.find(subject, number, self.query.flag("deleted")))?;
        self.show_in(subject, found.0, &found.1.stored)
    }

    pub(super) fn referenced_by(&self, subject: &str, version: &str) -> Result<Value> {
        self.require(Permission::Describe, Some(subject))?;
        let number = request::version(version)?;
        let numbers = BTreeSet::from([self.find(subject, number, number.is_some())?.0]);
        let referrers =
            self.registry.referrers(subject, &numbers).map(|it| it.0.2).filter(|it| !it.is_deleted);
        Ok(self.query.page(referrers.map(|it| it.stored.id).collect::<BTreeSet<_>>())?.into())
    }
}
