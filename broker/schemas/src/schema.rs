//! A parsed schema of any format, with its identity.

use sha2::{Digest as _, Sha256};

use crate::comparison::Comparison;
use crate::flaws::Flaws;
use crate::limits::{BRACES_MAX, Budget, Checked, TEXT_BYTES_MAX, braces, weight};
use crate::{avro, json, protobuf};

pub(crate) const AVRO: &str = "AVRO";
pub(crate) const JSON: &str = "JSON";
pub(crate) const PROTOBUF: &str = "PROTOBUF";

/// The name and text of each schema that another refers to. Each comes after those that it refers to.
pub(crate) type Imports<'a> = [(&'a str, &'a str)];

/// Hashes that are equal for schemas that differ only in their formatting.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Identity {
    exact: [u8; 32],
    /// Also ignores the order of Protobuf's fields.
    normalized: [u8; 32],
    /// As `normalized`, with the positions that Java's clients give to nested messages.
    for_java: [u8; 32],
    /// Only for Protobuf text with options that generated code lacks. The other hashes ignore those options.
    source: Option<[u8; 32]>,
}

impl Identity {
    /// Identities that match have one of these in common.
    pub(crate) fn hashes(&self) -> [&[u8]; 3] {
        [&self.exact, &self.normalized, &self.for_java]
    }

    /// Whether a request with the schema `other` means this stored one.
    pub(crate) fn matches(&self, other: &Self, normalize: bool) -> bool {
        if other.source.is_some() && other.source != self.source {
            false
        } else if normalize {
            self.normalized == other.normalized || self.for_java == other.for_java
        } else {
            self.exact == other.exact
        }
    }
}

pub(crate) enum Types {
    Avro(avro::Schema),
    Json(json::Schema),
    Protobuf(Box<protobuf::Schema>),
}

pub(crate) struct Schema {
    /// The form that is stored and served.
    pub(crate) text: String,
    pub(crate) types: Types,
}

impl Schema {
    pub(crate) fn parse(
        format: &str,
        text: &str,
        imports: &Imports<'_>,
        budget: &mut Budget,
    ) -> Checked<Self> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("it has {} bytes, and the limit is {TEXT_BYTES_MAX}", text.len()));
        }
        let text = text.trim_start_matches('\u{feff}');
        if text.trim().is_empty() {
            return Err("it is empty".to_owned());
        }
        let texts = || imports.iter().map(|import| import.1).chain([text]);
        if texts().map(braces).sum::<usize>() > BRACES_MAX {
            return Err(format!("with its references, it has more than {BRACES_MAX} opening braces"));
        }
        budget.spend(texts().map(weight).sum::<usize>() / 8)?;
        let (types, text) = match format {
            AVRO => avro::Schema::parse(text, imports).map(|(it, text)| (Types::Avro(it), text))?,
            JSON => json::Schema::parse(text, imports, budget).map(|(it, text)| (Types::Json(it), text))?,
            PROTOBUF => protobuf::Schema::parse(text, imports, budget)
                .map(|(it, text)| (Types::Protobuf(Box::new(it)), text))?,
            _ => return Err(format!("its schemaType is not {AVRO}, {JSON} or {PROTOBUF}")),
        };
        Ok(Self { text, types })
    }

    pub(crate) fn identity(&self) -> Identity {
        let hash = |text: String| -> [u8; 32] { Sha256::digest(text).into() };
        let exact = match &self.types {
            Types::Avro(schema) => schema.identity,
            Types::Json(schema) => hash(schema.root.to_string()),
            Types::Protobuf(schema) => hash(schema.print()),
        };
        let [normalized, for_java] = [false, true].map(|for_java| match &self.types {
            Types::Protobuf(schema) => hash(schema.print_normalized(for_java)),
            _ => exact,
        });
        let source = match &self.types {
            Types::Protobuf(schema) => schema.print_source().map(hash),
            _ => None,
        };
        Identity { exact, normalized, for_java, source }
    }

    /// Describes a name that only a stored schema may have.
    pub(crate) fn invalid_name(&self) -> Option<&str> {
        match &self.types {
            Types::Avro(schema) => schema.invalid_name.as_deref(),
            _ => None,
        }
    }

    pub(crate) fn flaws(&self, budget: &mut Budget) -> Flaws {
        match &self.types {
            Types::Avro(schema) => schema.flaws(budget),
            Types::Protobuf(schema) => schema.flaws.clone(),
            Types::Json(_) => Flaws::default(),
        }
    }

    /// For Protobuf a `FileDescriptorProto` in base64, and otherwise the text.
    pub(crate) fn serialized(self, budget: &mut Budget) -> Checked<String> {
        match &self.types {
            Types::Protobuf(schema) => schema.descriptor(budget),
            _ => Ok(self.text),
        }
    }
}

/// Why `reader` cannot read all data of `writer`. Each comes with its name for the messages.
pub(crate) fn problems(
    reader: (&Schema, &str),
    writer: (&Schema, &str),
    budget: &mut Budget,
) -> Checked<Vec<String>> {
    let mut comparison = Comparison::new(budget, reader.1, writer.1);
    match (&reader.0.types, &writer.0.types) {
        (Types::Avro(reader), Types::Avro(writer)) => avro::compare(reader, writer, &mut comparison)?,
        (Types::Json(reader), Types::Json(writer)) => json::compare(reader, writer, &mut comparison)?,
        (Types::Protobuf(reader), Types::Protobuf(writer)) => {
            protobuf::compare(reader, writer, &mut comparison)?
        }
        _ => comparison.refuse(&format!("{} and {} have different schema types", reader.1, writer.1))?,
    }
    Ok(comparison.into_problems())
}
