//! Turns the spec of a Schema into the terms of the registry, and orders Schemas by their references.

use std::collections::HashSet;

use millrace_crds::{Compatibility, SchemaReference, SchemaSpec, SchemaType};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ValidatedSchema {
    pub subject: String,
    pub format: &'static str,
    pub text: String,
    pub references: Vec<SchemaReference>,
    pub level: Option<&'static str>,
}

pub(crate) fn subject<'a>(object_name: &'a str, spec: &'a SchemaSpec) -> &'a str {
    spec.subject.as_deref().unwrap_or(object_name)
}

/// The registry checks the text, because only it knows the references.
pub(crate) fn validate(object_name: &str, spec: &SchemaSpec) -> ValidatedSchema {
    ValidatedSchema {
        subject: subject(object_name, spec).to_owned(),
        format: match spec.type_ {
            None | Some(SchemaType::Avro) => "AVRO",
            Some(SchemaType::Protobuf) => "PROTOBUF",
            Some(SchemaType::Json) => "JSON",
        },
        text: spec.schema.clone(),
        references: spec.references.clone().unwrap_or_default(),
        level: spec.compatibility.map(|level| match level {
            Compatibility::Backward => "BACKWARD",
            Compatibility::BackwardTransitive => "BACKWARD_TRANSITIVE",
            Compatibility::Forward => "FORWARD",
            Compatibility::ForwardTransitive => "FORWARD_TRANSITIVE",
            Compatibility::Full => "FULL",
            Compatibility::FullTransitive => "FULL_TRANSITIVE",
            Compatibility::None => "NONE",
        }),
    }
}

/// Each schema comes after those that it refers to. Those in a cycle are last.
pub(crate) fn in_order<'a>(
    schemas: impl IntoIterator<Item = &'a ValidatedSchema>,
) -> Vec<&'a ValidatedSchema> {
    let (mut pending, mut ordered) = (Vec::from_iter(schemas), Vec::new());
    loop {
        let waiting: HashSet<&str> = pending.iter().map(|schema| schema.subject.as_str()).collect();
        let is_ready = |schema: &mut &ValidatedSchema| {
            schema.references.iter().all(|it| it.subject == schema.subject || !waiting.contains(&*it.subject))
        };
        let before = ordered.len();
        ordered.extend(pending.extract_if(.., is_ready));
        if ordered.len() == before {
            ordered.extend(pending);
            return ordered;
        }
    }
}
