//! Applies Schemas. A dry run applies them to a copy of their subjects, so it also judges changes that depend on each other.

use std::fmt::Write as _;

use futures_util::future::join_all;
use millrace_client::ClientError;
use serde_json::Value;

use super::{Applier, Row, WOULD_CHANGE, diff};
use crate::controllers::schema::apply::{Applied, Version, apply};
use crate::controllers::schema::registry::{CONCURRENT_MAX, Registry, RegistryError};
use crate::controllers::schema::validate::{ValidatedSchema, in_order};
use crate::model::problem::Problem;

fn row(schema: &ValidatedSchema, is_ready: bool, reason: &str, detail: String) -> Row {
    let (name, would_change) = (schema.subject.clone(), reason == WOULD_CHANGE);
    Row { kind: "schema", name, is_ready, reason: reason.to_owned(), detail, would_change }
}

fn refused(schema: &ValidatedSchema, problem: &Problem) -> Row {
    row(schema, false, problem.reason, problem.message.clone())
}

/// The registry stores JSON in one line.
fn lines(level: Option<&str>, version: Option<&Version>) -> String {
    let mut text = level.map(|level| format!("compatibility: {level}\n")).unwrap_or_default();
    if let Some(Version { schema, references, .. }) = version {
        for reference in references {
            let _ = writeln!(text, "reference: {reference}");
        }
        let formatted = serde_json::from_str::<Value>(schema).map(|value| format!("{value:#}"));
        let _ = writeln!(text, "{}", formatted.as_deref().unwrap_or(schema).trim_end());
    }
    text
}

/// Splits ordered schemas so that none has or refers to the subject of another in its batch.
fn independent_batches(ordered: Vec<&ValidatedSchema>) -> Vec<Vec<&ValidatedSchema>> {
    let needs = |schema: &ValidatedSchema, other: &ValidatedSchema| {
        schema.subject == other.subject
            || schema.references.iter().any(|reference| reference.subject == other.subject)
    };
    let mut batches: Vec<Vec<&ValidatedSchema>> = Vec::new();
    for schema in ordered {
        match batches.last_mut() {
            Some(batch)
                if batch.len() < CONCURRENT_MAX && !batch.iter().any(|other| needs(schema, other)) =>
            {
                batch.push(schema)
            }
            _ => batches.push(vec![schema]),
        }
    }
    batches
}

impl Applier<'_> {
    pub(super) async fn apply_schemas(&self, schemas: &[ValidatedSchema]) -> Result<Vec<Row>, ClientError> {
        let mut registry = Registry::Brokers(self.monitor.admin());
        if self.dry_run && !schemas.is_empty() {
            registry = match registry.copy(schemas).await {
                Ok(copy) => copy,
                Err(RegistryError::Kafka(error)) => return Err(error),
                Err(RegistryError::Refused(problem)) => {
                    return Ok(schemas.iter().map(|schema| refused(schema, &problem)).collect());
                }
            };
        }
        let mut rows = Vec::new();
        for batch in independent_batches(in_order(schemas)) {
            // Without Kubernetes, it is unknown whether an earlier manifest has set the level.
            let results = join_all(batch.iter().map(|schema| apply(&registry, schema, false))).await;
            let mut failure = None;
            for (schema, result) in batch.into_iter().zip(results) {
                match result {
                    Ok(applied) => rows.push(self.report(schema, &applied)),
                    Err(RegistryError::Refused(problem)) => rows.push(refused(schema, &problem)),
                    Err(RegistryError::Kafka(error)) => failure = Some(error),
                }
            }
            failure.map_or(Ok(()), Err)?;
        }
        Ok(rows)
    }

    fn report(&self, schema: &ValidatedSchema, applied: &Applied) -> Row {
        let Applied { current, latest, is_new, replaced_level } = applied;
        if *is_new || replaced_level.is_some() {
            let level = replaced_level.as_ref().map_or(schema.level, Option::as_deref);
            let before = lines(level, latest.as_ref().filter(|_| *is_new));
            let after = lines(schema.level, is_new.then_some(current));
            let title = format!("schema {}{}", schema.subject, if latest.is_none() { " (new)" } else { "" });
            (self.show)(&diff::render(&title, &before, &after, self.color));
            if self.dry_run {
                return row(schema, false, WOULD_CHANGE, format!("version {}", current.version));
            }
        }
        row(schema, true, "Registered", applied.describe())
    }
}
