//! Converts the keys and values of records to JSON and back. They name their schema as Confluent's serializers do: at their
//! start, or in a header.

use std::fmt;
use std::sync::OnceLock;

use serde_json::Value;
use serde_json::value::RawValue;

use crate::json_writer::Style;
use crate::limits::{Budget, Checked};
use crate::schema::{Schema, Types};
use crate::{avro, json, json_text, protobuf};

/// The header that can name the schema of a record's key.
pub const KEY_HEADER: &str = "__key_schema_id";
/// The header that can name the schema of a record's value.
pub const VALUE_HEADER: &str = "__value_schema_id";

/// How a record names its schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SchemaId {
    /// After a zero byte.
    Id(i32),
    /// After a byte 1.
    Guid(u128),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => write!(formatter, "{id}"),
            Self::Guid(guid) => {
                let hex = format!("{guid:032x}");
                formatter
                    .write_str(&[&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-"))
            }
        }
    }
}

/// A key or a value that names a schema.
#[derive(Debug, Clone, Copy)]
pub struct Framed<'a> {
    /// The schema.
    pub id: SchemaId,
    /// What follows the id in the header, if it is there: the indexes of a Protobuf message.
    in_header: Option<&'a [u8]>,
    pub(crate) payload: &'a [u8],
}

impl<'a> Framed<'a> {
    /// `header` is the value of the last [`KEY_HEADER`] or [`VALUE_HEADER`]. `None` if no schema is named.
    #[inline]
    pub fn of(bytes: &'a [u8], header: Option<&'a [u8]>) -> Option<Self> {
        let (id, rest) = match header.unwrap_or(bytes).split_first()? {
            (0, rest) => {
                rest.split_first_chunk().map(|(id, rest)| (SchemaId::Id(i32::from_be_bytes(*id)), rest))?
            }
            (1, rest) => {
                rest.split_first_chunk().map(|(id, rest)| (SchemaId::Guid(u128::from_be_bytes(*id)), rest))?
            }
            _ => return None,
        };
        Some(Self {
            id,
            in_header: header.map(|_| rest),
            payload: if header.is_some() { bytes } else { rest },
        })
    }
}

enum Model {
    Avro(avro::Schema),
    /// Only encoding needs the validator, which some schemas cannot have.
    Json(json::Schema, OnceLock<Checked<json::Validator>>),
    Protobuf(protobuf::Messages),
}

/// A schema that is ready for records.
pub struct Codec(Model);

impl fmt::Debug for Codec {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Codec").finish_non_exhaustive()
    }
}

impl Codec {
    /// `format` is `AVRO`, `JSON` or `PROTOBUF`. `imports` has the name and the text of each schema that this one refers to,
    /// each after those that it refers to.
    ///
    /// # Errors
    /// Why the schema is invalid.
    pub fn new(format: &str, text: &str, imports: &[(&str, &str)]) -> Result<Self, String> {
        Self::of(Schema::parse(format, text, imports, &mut Budget::new())?)
    }

    pub(crate) fn of(schema: Schema) -> Checked<Self> {
        Ok(Self(match schema.types {
            Types::Avro(schema) => Model::Avro(schema),
            Types::Json(schema) => Model::Json(schema, OnceLock::new()),
            Types::Protobuf(schema) => Model::Protobuf(protobuf::Messages::of(&schema)?),
        }))
    }

    /// The JSON, in one line, of the bytes after a schema's id.
    ///
    /// # Errors
    /// Why the bytes do not fit the schema or the limits, with the field.
    pub fn decode(&self, payload: &[u8]) -> Result<String, String> {
        self.decode_parts(None, payload, Style::Standard)
    }

    /// As [`Codec::decode`].
    ///
    /// # Errors
    /// As [`Codec::decode`].
    pub fn decode_framed(&self, framed: &Framed<'_>) -> Result<String, String> {
        self.decode_with(framed, Style::Standard)
    }

    pub(crate) fn decode_with(&self, framed: &Framed<'_>, style: Style) -> Checked<String> {
        self.decode_parts(framed.in_header, framed.payload, style)
    }

    /// The styles that can have values or paths that [`Style::Readable`] lacks.
    pub(crate) fn alternatives(&self) -> Vec<Style> {
        let (has_values, has_paths) = match &self.0 {
            Model::Avro(schema) => (schema.has_times(), schema.has_named_branches()),
            Model::Json(..) => (false, false),
            Model::Protobuf(messages) => (messages.has_any_or_mask(), messages.has_json_names()),
        };
        has_values
            .then_some(Style::Alternative)
            .into_iter()
            .chain(has_paths.then_some(Style::ProgramPaths))
            .collect()
    }

    fn decode_parts(&self, in_header: Option<&[u8]>, payload: &[u8], style: Style) -> Checked<String> {
        match &self.0 {
            Model::Avro(schema) => schema.decode(payload, style),
            Model::Json(..) => {
                let json: &RawValue = serde_json::from_slice(payload).map_err(not_json)?;
                Ok(json_text::compact(json.get()))
            }
            Model::Protobuf(messages) => {
                // Python's serializer counts the entries of maps as nested messages, and Java's often does not.
                let [counting, skipping] = [true, false].map(|counts_entries| {
                    let mut rest = in_header.unwrap_or(payload);
                    let id = messages.read_indexes(&mut rest, counts_entries)?;
                    Checked::Ok((id, if in_header.is_some() { payload } else { rest }))
                });
                let (id, bytes) = counting.or_else(|_| skipping.clone())?;
                messages.decode(id, bytes, style).or_else(|reason| match skipping {
                    Ok((other, _)) if other != id => messages.decode(other, bytes, style).map_err(|_| reason),
                    _ => Err(reason),
                })
            }
        }
    }

    /// A key or a value that begins with `id`. For Protobuf, `message` selects another message than the first.
    ///
    /// # Errors
    /// Why the JSON does not fit the schema, with the field.
    pub fn encode(&self, id: i32, message: Option<&str>, json: &[u8]) -> Result<Vec<u8>, String> {
        self.encode_and_warn(id, message, json, drop)
    }

    /// As [`Codec::encode`]. Calls `warn` if a value is probably not meant as it is stored.
    ///
    /// # Errors
    /// As [`Codec::encode`].
    pub fn encode_and_warn(
        &self,
        id: i32,
        message: Option<&str>,
        json: &[u8],
        warn: impl FnMut(String),
    ) -> Result<Vec<u8>, String> {
        self.encode_with(id, message, json, Style::Standard, warn)
    }

    /// As [`Codec::encode_and_warn`], for the JSON of [`Decoder::for_people`](crate::Decoder::for_people).
    ///
    /// # Errors
    /// As [`Codec::encode`].
    pub fn encode_readable(
        &self,
        id: i32,
        message: Option<&str>,
        json: &[u8],
        warn: impl FnMut(String),
    ) -> Result<Vec<u8>, String> {
        self.encode_with(id, message, json, Style::Readable, warn)
    }

    fn encode_with(
        &self,
        id: i32,
        message: Option<&str>,
        json: &[u8],
        style: Style,
        warn: impl FnMut(String),
    ) -> Checked<Vec<u8>> {
        let value: Value = serde_json::from_slice(json).map_err(not_json)?;
        let mut out = [&[0][..], &id.to_be_bytes()].concat();
        match &self.0 {
            Model::Protobuf(messages) => {
                let id = messages.write_indexes(message, &mut out)?;
                messages.encode(id, &value, &mut out)?;
            }
            _ if message.is_some() => return Err("only a Protobuf schema has messages".to_owned()),
            Model::Avro(schema) => schema.encode(&value, json, style, &mut out)?.into_iter().for_each(warn),
            Model::Json(schema, validator) => {
                let validator = validator.get_or_init(|| json::Validator::new(schema, &mut Budget::new()));
                validator.as_ref().map_err(String::clone)?.check(&value, &mut Budget::for_record(json))?;
                out.extend(json.trim_ascii());
            }
        }
        Ok(out)
    }
}

fn not_json(error: serde_json::Error) -> String {
    format!("it is not JSON: {error}")
}
