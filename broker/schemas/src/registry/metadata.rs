//! The tags and properties of a schema, as in Confluent's data contracts. One text with two sets of metadata has two ids.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::state::{Stored, is_blank};
use super::{Call, Error, Permission, Result};
use crate::limits::short;

/// The settings whose metadata a new version gets, before and after its own.
pub(super) const DEFAULT_FIELD: &str = "defaultMetadata";
pub(super) const OVERRIDE_FIELD: &str = "overrideMetadata";
/// The registry sets this property to the number of the version.
const VERSION_PROPERTY: &str = "confluent:version";
const BYTES_MAX: usize = 256 * 1024;
/// What each name and value needs in memory besides its text.
const ENTRY_BYTES: usize = 64;

/// Sorted and without empty parts, as Confluent's registry stores and hashes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Metadata {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    properties: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    sensitive: BTreeSet<String>,
}

/// About the size of metadata in memory.
pub(super) fn bytes(metadata: &Value) -> usize {
    match metadata {
        Value::Null => 0,
        Value::Object(fields) => {
            fields.iter().map(|(name, field)| ENTRY_BYTES + name.len() + bytes(field)).sum()
        }
        Value::Array(items) => items.iter().map(bytes).sum(),
        other => ENTRY_BYTES + other.as_str().map_or(0, str::len),
    }
}

fn invalid(reason: &str) -> Error {
    Error::new(422, format!("The metadata is not valid: {}", short(reason)))
}

impl Metadata {
    /// Stored metadata can be larger, because it includes that of the settings.
    pub(super) fn of_request(value: &Value) -> Result<Self> {
        if bytes(value) > BYTES_MAX {
            return Err(invalid(&format!("it has more than {BYTES_MAX} bytes")));
        }
        Self::parse(value)
    }

    fn parse(value: &Value) -> Result<Self> {
        let mut parts = match value {
            Value::Null => return Ok(Self::default()),
            Value::Object(parts) => parts.clone(),
            _ => return Err(invalid("it is not an object")),
        };
        parts.retain(|_, part| !part.is_null());
        for (_, property) in parts.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten()
        {
            if property.is_number() || property.is_boolean() {
                *property = property.to_string().into();
            }
        }
        serde_json::from_value(parts.into()).map_err(|error| invalid(&error.to_string()))
    }

    /// Null if it is empty.
    pub(super) fn to_json(&self) -> Value {
        Some(json!(self)).filter(|metadata| !is_blank(metadata)).unwrap_or_default()
    }

    fn merge(mut self, later: Self) -> Self {
        self.tags.extend(later.tags);
        self.properties.extend(later.properties);
        self.sensitive.extend(later.sensitive);
        self
    }

    fn without_version(mut self) -> Self {
        self.properties.remove(VERSION_PROPERTY);
        self
    }
}

/// The metadata of the schema in a request.
pub(super) struct RequestedMetadata {
    /// What a new version gets.
    pub(super) effective: Value,
    /// What a stored version must have to be the same: the metadata as it was sent, or with the settings. `None` accepts
    /// any, because serializers send no metadata.
    accepted: Option<Vec<Metadata>>,
}

impl RequestedMetadata {
    pub(super) fn matches(&self, stored: &Stored) -> bool {
        self.accepted.as_ref().is_none_or(|accepted| {
            Metadata::parse(stored.metadata())
                .is_ok_and(|stored| accepted.contains(&stored.without_version()))
        })
    }
}

impl Call<'_> {
    /// Without metadata in the request, a new version has that of the latest one. An import is stored as it is sent.
    pub(super) fn requested_metadata(
        &self,
        subject: &str,
        sent: &Value,
        is_import: bool,
    ) -> Result<RequestedMetadata> {
        let own = Metadata::of_request(sent)?;
        let mut effective = own.clone();
        let last = self.registry.versions_of(subject, true).next_back().map_or(0, |(number, _)| number);
        let next = last.saturating_add(1).to_string();
        if !is_import {
            if sent.is_null()
                && let Some((_, latest)) = self.registry.versions_of(subject, false).next_back()
            {
                effective = Metadata::parse(latest.stored.metadata())?;
            }
            let [default, overriding] = [DEFAULT_FIELD, OVERRIDE_FIELD]
                .map(|field| Metadata::parse(self.setting("CONFIG", subject, field).unwrap_or(&Value::Null)));
            effective = default?.merge(effective).merge(overriding?);
            if let Some(version) = effective.properties.get_mut(VERSION_PROPERTY) {
                version.clone_from(&next);
            }
        }
        // Naming the next version is how a client makes an earlier schema the latest again.
        let accepted = if !is_import && own.properties.get(VERSION_PROPERTY) == Some(&next) {
            Some(Vec::new())
        } else {
            (!own.to_json().is_null())
                .then(|| vec![own.without_version(), effective.clone().without_version()])
        };
        Ok(RequestedMetadata { effective: effective.to_json(), accepted })
    }

    /// The latest version that has each `key` of the query as a property with the corresponding `value`.
    pub(super) fn latest_with_metadata(&mut self, subject: &str) -> Result<Value> {
        self.require(Permission::Describe, Some(subject))?;
        let with_deleted = self.query.flag("deleted");
        self.find(subject, None, with_deleted)?;
        if self.query.all("key").count() != self.query.all("value").count() {
            return Err(Error::new(400, "Each parameter key needs one parameter value"));
        }
        let wanted: BTreeMap<_, _> = self.query.all("key").zip(self.query.all("value")).collect();
        let found = self.registry.versions_of(subject, with_deleted).rfind(|(_, version)| {
            let metadata = version.stored.metadata();
            !metadata.is_null() && wanted.iter().all(|(key, value)| metadata["properties"][key] == *value)
        });
        let (number, version) = found.ok_or_else(|| Error::no_schema(None))?;
        self.show_in(subject, number, &version.stored)
    }
}
