//! Makes a subject match a Schema. If it matches already, nothing is written.

use millrace_client::subject_in_path;
use serde::Deserialize;
use serde_json::{Value, json};

use super::registry::{Registry, RegistryError, unexpected};
use super::validate::ValidatedSchema;
use crate::model::problem::Problem;

pub(crate) const REFERENCE_NOT_FOUND: &str = "ReferenceNotFound";

/// A version of a subject.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct Version {
    pub id: i32,
    pub version: i32,
    pub schema: String,
    #[serde(default)]
    pub references: Vec<Value>,
}

#[derive(Debug)]
pub(crate) struct Applied {
    /// The version with the schema.
    pub current: Version,
    /// The latest version before the change.
    pub latest: Option<Version>,
    pub is_new: bool,
    /// The subject's own level before, if it has changed.
    pub replaced_level: Option<Option<String>>,
}

impl Applied {
    pub(crate) fn describe(&self) -> String {
        let Version { id, version, .. } = self.current;
        match self.latest.as_ref().filter(|latest| latest.version > version) {
            Some(latest) => format!("version {version}, id {id}; the latest version is {}", latest.version),
            None => format!("version {version}, id {id}"),
        }
    }
}

fn version(reply: Option<Value>) -> Result<Option<Version>, RegistryError> {
    reply.map(serde_json::from_value).transpose().map_err(|error| unexpected(&error.to_string()))
}

/// `resets_level` removes the subject's own level if the schema has none.
pub(crate) async fn apply(
    registry: &Registry<'_>,
    schema: &ValidatedSchema,
    resets_level: bool,
) -> Result<Applied, RegistryError> {
    let mut references = Vec::new();
    for reference in &schema.references {
        let number = reference.version.map_or("latest".to_owned(), |number| number.to_string());
        let path = format!("/subjects/{}/versions/{number}", subject_in_path(&reference.subject));
        let Some(found) = version(registry.get(&path).await?)? else {
            let which = reference.version.map(|number| format!("version {number} of ")).unwrap_or_default();
            let message = format!("{which}the subject {:?} does not exist yet", reference.subject);
            return Err(RegistryError::Refused(Problem::new(REFERENCE_NOT_FOUND, message)));
        };
        references
            .push(json!({"name": reference.name, "subject": reference.subject, "version": found.version}));
    }
    let replaced_level = apply_level(registry, schema, resets_level).await?;
    let path = format!("/subjects/{}", subject_in_path(&schema.subject));
    let latest = version(registry.get(&format!("{path}/versions/latest")).await?)?;
    let body = json!({"schemaType": schema.format, "schema": schema.text, "references": references});
    let known = version(registry.call("POST", &path, Some(&body)).await?)?;
    let is_new = known.is_none();
    let current = match known {
        Some(known) => known,
        None => version(registry.call("POST", &format!("{path}/versions"), Some(&body)).await?)?
            .ok_or_else(|| unexpected("it has no version"))?,
    };
    Ok(Applied { current, latest, is_new, replaced_level })
}

/// Comes before the registration, so that one change can allow an incompatible version and add it.
async fn apply_level(
    registry: &Registry<'_>,
    schema: &ValidatedSchema,
    resets_level: bool,
) -> Result<Option<Option<String>>, RegistryError> {
    if schema.level.is_none() && !resets_level {
        return Ok(None);
    }
    let path = format!("/config/{}", subject_in_path(&schema.subject));
    let own = registry.get(&path).await?.and_then(|it| it["compatibilityLevel"].as_str().map(str::to_owned));
    if own.as_deref() == schema.level {
        return Ok(None);
    }
    match schema.level {
        Some(level) => registry.call("PUT", &path, Some(&json!({"compatibility": level}))).await?,
        None => registry.call("DELETE", &path, None).await?,
    };
    Ok(Some(own))
}
