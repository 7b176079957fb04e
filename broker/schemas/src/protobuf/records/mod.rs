//! Converts Protobuf messages to JSON and back, with the JSON mapping of Protobuf's specification.

mod decode;
mod encode;

use std::collections::HashMap;

use super::features::Presence;
use super::wire::{END_GROUP, START_GROUP, read_group};
use super::{Constant, Kind, Label, Message, Schema, camel_case};
use crate::binary::{read_signed, write_signed};
use crate::limits::{Checked, short};

/// The wire types.
const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const SIZED: u64 = 2;
const FIXED_32: u64 = 5;

/// A position in [`Messages::all`].
type MessageId = usize;

/// The messages of a schema and its imports, arranged for lookups.
pub(crate) struct Messages {
    all: Vec<MessageType>,
    enums: Vec<EnumType>,
    /// Those at the top of the schema's own file.
    top: Vec<MessageId>,
    by_name: HashMap<String, MessageId>,
}

struct MessageType {
    /// Without the first dot.
    name: String,
    /// Ordered by number.
    fields: Vec<FieldType>,
    /// Positions in `fields`, by the name in the schema and that in JSON.
    by_name: HashMap<String, usize>,
    required: Vec<usize>,
    /// The numbers of the fields that have a value although a record lacks them.
    implicit: Vec<u64>,
    nested: Vec<MessageId>,
    form: Form,
}

/// How a message appears in JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Object,
    MapEntry,
    Timestamp,
    Duration,
    Any,
    FieldMask,
    /// As its only field: the wrappers, `Struct` and `ListValue`.
    Wrapper,
    /// `google.protobuf.Value`.
    AnyJson,
}

struct FieldType {
    name: String,
    json_name: String,
    number: u64,
    kind: ValueType,
    is_repeated: bool,
    is_packed: bool,
    is_delimited: bool,
    /// Otherwise its default value is not written.
    has_presence: bool,
    oneof: Option<usize>,
}

#[derive(Clone, Copy)]
enum ValueType {
    Scalar(&'static str),
    Enum(usize),
    Message(MessageId),
}

struct EnumType {
    names: HashMap<i32, String>,
    numbers: HashMap<String, i32>,
    /// `google.protobuf.NullValue`.
    is_null: bool,
    /// Only in editions. The released JSON of proto2 has unknown numbers in their field.
    is_closed: bool,
}

impl EnumType {
    fn check(&self, number: i32) -> Checked {
        if self.is_closed && !self.names.contains_key(&number) {
            return Err(format!("its enum has no value {number}, and its features.enum_type is CLOSED"));
        }
        Ok(())
    }
}

impl FieldType {
    fn wire_type(&self) -> u64 {
        if self.is_delimited { START_GROUP } else { self.kind.wire_type() }
    }
}

impl ValueType {
    fn wire_type(self) -> u64 {
        match self {
            Self::Scalar("double" | "fixed64" | "sfixed64") => FIXED_64,
            Self::Scalar("float" | "fixed32" | "sfixed32") => FIXED_32,
            Self::Scalar("string" | "bytes") | Self::Message(_) => SIZED,
            _ => VARINT,
        }
    }
}

/// A schema can define its own types with Google's names, so the fields must fit too.
fn form(message: &Message) -> Form {
    let shape: Vec<_> =
        message.fields.iter().map(|it| (it.number, it.kind.name(), it.label == Label::Repeated)).collect();
    let name = message.full_name.strip_prefix(".google.protobuf.").unwrap_or_default();
    let is_time = shape == [(1, "int64", false), (2, "int32", false)];
    match (name, &shape[..]) {
        (_, [_, _]) if message.is_map_entry => Form::MapEntry,
        ("Timestamp", _) if is_time => Form::Timestamp,
        ("Duration", _) if is_time => Form::Duration,
        ("Any", [(1, "string", false), (2, "bytes", false)]) => Form::Any,
        ("FieldMask", [(1, "string", true)]) => Form::FieldMask,
        ("Struct" | "ListValue", [(_, _, true)]) => Form::Wrapper,
        (
            "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value" | "Int32Value" | "UInt32Value"
            | "BoolValue" | "StringValue" | "BytesValue",
            [(_, kind, false)],
        ) if !kind.starts_with('.') => Form::Wrapper,
        (
            "Value",
            [
                (1, ".google.protobuf.NullValue", false),
                (2, "double", false),
                (3, "string", false),
                (4, "bool", false),
                (5, ".google.protobuf.Struct", false),
                (6, ".google.protobuf.ListValue", false),
            ],
        ) => Form::AnyJson,
        _ => Form::Object,
    }
}

/// A path of a `FieldMask` as it is stored.
fn snake_case(path: &str) -> String {
    let letters = path
        .chars()
        .flat_map(|letter| [letter.is_ascii_uppercase().then_some('_'), Some(letter.to_ascii_lowercase())]);
    letters.flatten().collect()
}

impl Messages {
    pub(crate) fn of(schema: &Schema) -> Checked<Self> {
        let files = || schema.imports.iter().chain([&schema.file]);
        let (mut found, mut enums) = (Vec::new(), Vec::new());
        let mut pending: Vec<_> = files().map(|file| (&file.top, file.syntax)).collect();
        while let Some((scope, syntax)) = pending.pop() {
            enums.extend(scope.enums.iter().map(|enumeration| (enumeration, syntax)));
            found.extend(&scope.messages);
            pending.extend(scope.messages.iter().map(|it| (it, syntax)));
        }
        let names = found
            .iter()
            .map(|message| &message.full_name)
            .zip(0..)
            .chain(enums.iter().map(|(enumeration, _)| &enumeration.full_name).zip(0..));
        let positions: HashMap<&String, usize> = names.collect();
        let position =
            |name: &String| positions.get(name).copied().ok_or_else(|| format!("{name} is not defined"));
        let nested = |scope: &Message| {
            scope.messages.iter().map(|it| position(&it.full_name)).collect::<Checked<Vec<_>>>()
        };
        let mut all = Vec::new();
        for &message in &found {
            let mut sorted: Vec<_> = message.fields.iter().collect();
            sorted.sort_by_key(|field| field.number);
            let (mut fields, mut by_name) = (Vec::new(), HashMap::new());
            for (index, field) in sorted.iter().enumerate() {
                let option = |name: &str| field.options.iter().find(|it| it.0 == name).map(|it| &it.1);
                let json_name = match option("json_name") {
                    Some(Constant::Bytes(name)) => String::from_utf8_lossy(name).into_owned(),
                    _ => camel_case(&field.name),
                };
                let kind = match &field.kind {
                    Kind::Scalar(name) => ValueType::Scalar(name),
                    Kind::Enum(name) => ValueType::Enum(position(name)?),
                    Kind::Message(name) => ValueType::Message(position(name)?),
                };
                by_name.entry(field.name.clone()).or_insert(index);
                by_name.insert(json_name.clone(), index);
                fields.push(FieldType {
                    name: field.name.clone(),
                    json_name,
                    number: field.number.unsigned_abs().into(),
                    kind,
                    is_repeated: field.label == Label::Repeated,
                    is_packed: field.features.is_packed,
                    is_delimited: field.features.is_delimited,
                    has_presence: field.features.presence != Presence::Implicit,
                    oneof: field.oneof,
                });
            }
            all.push(MessageType {
                name: message.full_name.trim_start_matches('.').to_owned(),
                required: (0..sorted.len()).filter(|index| sorted[*index].is_required()).collect(),
                implicit: fields
                    .iter()
                    .filter(|field| field.is_repeated || !field.has_presence)
                    .map(|field| field.number)
                    .collect(),
                fields,
                by_name,
                nested: nested(message)?,
                form: form(message),
            });
        }
        let enums = enums.iter().map(|(it, syntax)| EnumType {
            is_closed: it.is_closed && syntax.is_edition(),
            // The first of several names counts.
            names: it.values.iter().rev().map(|value| (value.1, value.0.clone())).collect(),
            numbers: it.values.iter().map(|value| (value.0.clone(), value.1)).collect(),
            is_null: it.full_name == ".google.protobuf.NullValue",
        });
        let by_name = all.iter().map(|message| message.name.clone()).zip(0..).collect();
        Ok(Self { all, by_name, enums: enums.collect(), top: nested(&schema.file.top)? })
    }

    /// Reads the positions of a message and of those around it. An empty list means the first message.
    pub(crate) fn read_indexes(&self, bytes: &mut &[u8], counts_entries: bool) -> Checked<MessageId> {
        let is_entry = |id: MessageId| self.all[id].form == Form::MapEntry;
        let (count, mut candidates, mut found) = (read_signed(bytes)?, &self.top, None);
        for _ in 0..count.max(1) {
            let index = if count == 0 { 0 } else { read_signed(bytes)? };
            let mut counted = candidates.iter().copied().filter(|id| counts_entries || !is_entry(*id));
            let id = usize::try_from(index).ok().and_then(|at| counted.nth(at)).filter(|id| !is_entry(*id));
            let id = id.ok_or_else(|| format!("the schema has no message at the position {index}"))?;
            (candidates, found) = (&self.all[id].nested, Some(id));
        }
        found.filter(|_| count >= 0).ok_or_else(|| "its message indexes are malformed".to_owned())
    }

    /// Writes the positions of the message with this name, or of the first. The name can lack its package.
    pub(crate) fn write_indexes(&self, name: Option<&str>, out: &mut Vec<u8>) -> Checked<MessageId> {
        let mut pending: std::collections::VecDeque<_> =
            self.top.iter().zip(0..).map(|(id, index)| (*id, vec![index])).collect();
        let suffix = name.map(|name| format!(".{name}"));
        while let Some((id, path)) = pending.pop_front() {
            let message = &self.all[id];
            if suffix
                .as_ref()
                .is_none_or(|suffix| message.name.ends_with(suffix) || message.name == suffix[1..])
            {
                let path = if path == [0] { &[] } else { &path[..] };
                write_signed(out, path.len() as i64);
                path.iter().for_each(|index| write_signed(out, *index));
                return Ok(id);
            }
            pending.extend(
                message.nested.iter().zip(0..).map(|(id, index)| (*id, [&path[..], &[index]].concat())),
            );
        }
        Err(format!("the schema has no message {}", short(name.unwrap_or_default())).trim_end().to_owned())
    }

    pub(crate) fn has_json_names(&self) -> bool {
        self.all.iter().flat_map(|message| &message.fields).any(|field| field.name != field.json_name)
    }

    pub(crate) fn has_any_or_mask(&self) -> bool {
        ["google.protobuf.Any", "google.protobuf.FieldMask"]
            .iter()
            .any(|name| self.by_name.contains_key(*name))
    }

    /// The message that the URL in an `Any` names.
    fn of_type_url(&self, url: &str) -> Option<MessageId> {
        self.by_name.get(url.rsplit_once('/')?.1).copied()
    }

    /// The key and the value, if the field is a map.
    fn map_entry(&self, field: &FieldType) -> Option<(&FieldType, &FieldType)> {
        let ValueType::Message(id) = field.kind else { return None };
        match (self.all[id].form, &self.all[id].fields[..]) {
            (Form::MapEntry, [key, value]) if field.is_repeated => Some((key, value)),
            _ => None,
        }
    }
}
