//! The schema registry of the brokers, or a copy in memory on which changes can be tried.

use std::collections::HashSet;

use futures_util::future::try_join_all;
use millrace_client::{Admin, ClientError, RegistryRefusal, subject_in_path};
use millrace_schemas::Request;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::validate::ValidatedSchema;
use crate::model::problem::Problem;

pub(crate) const INCOMPATIBLE: &str = "Incompatible";
pub(crate) const INVALID_SCHEMA: &str = "InvalidSchema";
/// Subjects whose requests are in flight together. A broker answers them in order, so each waits for the syncs of the others.
pub(crate) const CONCURRENT_MAX: usize = 50;
/// The type of the record and the route of each setting.
const SETTINGS: [(&str, &str); 2] = [("CONFIG", "config"), ("MODE", "mode")];

#[derive(Debug)]
pub(crate) enum RegistryError {
    /// A retry does not help until the spec or the registry changes.
    Refused(Problem),
    Kafka(ClientError),
}

impl From<ClientError> for RegistryError {
    fn from(error: ClientError) -> Self {
        if matches!(error, ClientError::Unsupported { .. }) {
            let message = "the brokers have no schema registry: they are Apache Kafka, or an earlier version";
            return Self::Refused(Problem::new("RegistryUnsupported", message));
        }
        Problem::from_rejection(error).map_or_else(Self::Kafka, Self::Refused)
    }
}

pub(crate) enum Registry<'a> {
    Brokers(&'a Admin),
    Copy(Box<Mutex<millrace_schemas::Registry>>),
}

impl Registry<'_> {
    pub(crate) fn empty() -> Self {
        Self::Copy(Box::default())
    }

    /// Sends a request of the REST API. Returns `None` if what it names does not exist.
    pub(crate) async fn call(
        &self,
        method: &str,
        target: &str,
        body: Option<&Value>,
    ) -> Result<Option<Value>, RegistryError> {
        let reply = match self {
            Self::Brokers(admin) => admin.registry(method, target, body).await?,
            Self::Copy(copy) => handle(&mut copy.lock(), method, target, body),
        };
        let RegistryRefusal { code, message } = match reply {
            Ok(reply) => return Ok(Some(reply)),
            Err(refusal) => refusal,
        };
        let reason = match code {
            40400..40500 => return Ok(None),
            409 => INCOMPATIBLE,
            42201 => INVALID_SCHEMA,
            _ => "Rejected",
        };
        Err(RegistryError::Refused(Problem::new(reason, message)))
    }

    pub(crate) async fn get(&self, target: &str) -> Result<Option<Value>, RegistryError> {
        self.call("GET", target, None).await
    }

    /// A copy of the subjects of `schemas`, of those that they refer to, and of their settings.
    pub(crate) async fn copy(&self, schemas: &[ValidatedSchema]) -> Result<Registry<'static>, RegistryError> {
        let mut records = Vec::new();
        for (keytype, route) in SETTINGS {
            records.extend(
                self.get(&format!("/{route}")).await?.map(|value| (json!({"keytype": keytype}), value)),
            );
        }

        let own: HashSet<&String> = schemas.iter().map(|schema| &schema.subject).collect();
        let referenced = schemas.iter().flat_map(|schema| &schema.references).map(|it| &it.subject);
        let mut pending: Vec<String> = own.iter().copied().chain(referenced).cloned().collect();
        let mut seen = HashSet::new();
        while !pending.is_empty() {
            let mut subjects = pending.split_off(pending.len().saturating_sub(CONCURRENT_MAX));
            subjects.retain(|subject| seen.insert(subject.clone()));
            let reads = Vec::from_iter(
                subjects.iter().map(|subject| self.records_of(subject, own.contains(subject))),
            );
            for (key, value) in try_join_all(reads).await?.into_iter().flatten() {
                let references = value["references"].as_array().into_iter().flatten();
                pending.extend(references.filter_map(|it| it["subject"].as_str().map(str::to_owned)));
                records.push((key, value));
            }
        }

        let mut copy = millrace_schemas::Registry::default();
        for (key, value) in records {
            let replayed = copy.replay(key.to_string().as_bytes(), Some(value.to_string().as_bytes()));
            replayed.map_err(|reason| unexpected(&reason))?;
        }
        Ok(Registry::Copy(Box::new(Mutex::new(copy))))
    }

    /// The keys and values that `_schemas` has for the versions of a subject, and perhaps for its settings.
    async fn records_of(
        &self,
        subject: &str,
        with_settings: bool,
    ) -> Result<Vec<(Value, Value)>, RegistryError> {
        let mut records = Vec::new();
        if with_settings {
            for (keytype, route) in SETTINGS {
                let setting = self.get(&format!("/{route}/{}", subject_in_path(subject))).await?;
                records.extend(setting.map(|value| (json!({"keytype": keytype, "subject": subject}), value)));
            }
        }

        let path = format!("/subjects/{}/versions", subject_in_path(subject));
        let numbers = |reply: Option<Value>| reply.and_then(|it| it.as_array().cloned()).unwrap_or_default();
        let visible = numbers(self.get(&path).await?);
        for number in numbers(self.get(&format!("{path}?deleted=true")).await?) {
            let Some(mut version) = self.get(&format!("{path}/{number}?deleted=true")).await? else {
                continue;
            };
            if let Some(fields) = version.as_object_mut() {
                fields.insert("deleted".to_owned(), json!(!visible.contains(&number)));
            }
            records.push((json!({"keytype": "SCHEMA", "subject": subject, "version": number}), version));
        }
        Ok(records)
    }
}

pub(crate) fn unexpected(reason: &str) -> RegistryError {
    RegistryError::Refused(Problem::new("Rejected", format!("the registry's reply is malformed: {reason}")))
}

fn handle(
    copy: &mut millrace_schemas::Registry,
    method: &str,
    target: &str,
    body: Option<&Value>,
) -> Result<Value, RegistryRefusal> {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let (method, path, query) = (method.to_owned(), path.to_owned(), query.to_owned());
    let body = body.map(Value::to_string).unwrap_or_default().into();
    let request = Request { method, path, query, body, accepts_new_fields: true };
    let outcome = copy.handle(&request, &|_| true);
    let outcome =
        outcome.map_err(|it| RegistryRefusal { code: it.code.cast_signed(), message: it.message })?;
    let failed = |message| RegistryRefusal { code: 500, message };
    for record in outcome.records {
        copy.replay(&record.key, record.value.as_deref()).map_err(failed)?;
    }
    serde_json::from_str(&outcome.reply).map_err(|error| failed(error.to_string()))
}
