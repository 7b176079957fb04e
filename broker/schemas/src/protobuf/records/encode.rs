//! JSON to Protobuf's wire format. A field can have its name in the schema or its JSON name.

use std::collections::{BTreeMap, HashMap};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use serde_json::{Map, Value, json};

use super::{
    END_GROUP, FIXED_32, FIXED_64, FieldType, Form, MessageId, MessageType, Messages, SIZED, ValueType,
    snake_case,
};
use crate::binary::{write_varint, zigzag};
use crate::json_writer::{deeper, double_of, expected, float_of, within};
use crate::limits::Checked;
use crate::times::TimeKind;

fn write_sized(out: &mut Vec<u8>, bytes: &[u8]) {
    write_varint(out, bytes.len() as u64);
    out.extend(bytes);
}

/// The seconds and nanoseconds of `-1.5s`.
fn duration(text: &str) -> Option<(i64, i32)> {
    let text = text.strip_suffix('s')?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if fraction.len() > 9 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let nanos: i32 = format!("{fraction:0<9}").parse().ok()?;
    Some((whole.parse().ok()?, if whole.starts_with('-') { -nanos } else { nanos }))
}

fn timestamp(text: &str) -> Option<(i64, i32)> {
    let nanos = TimeKind::Timestamp.nanos(text)?;
    Some((nanos.div_euclid(1_000_000_000).try_into().ok()?, nanos.rem_euclid(1_000_000_000).try_into().ok()?))
}

/// The bits of a whole number, which can be in quotes.
fn whole(kind: &str, value: &Value) -> Checked<u64> {
    let exact = |float: f64| (float.fract() == 0.0 && float.abs() < 9e15).then_some(float as i128);
    let number = match value {
        Value::String(text) => text.parse().ok(),
        Value::Number(number) => number.as_i128().or_else(|| exact(number.as_f64()?)),
        _ => None,
    };
    let (first, last): (i128, i128) = match kind {
        "uint32" | "fixed32" => (0, u32::MAX.into()),
        "uint64" | "fixed64" => (0, u64::MAX.into()),
        "int32" | "sint32" | "sfixed32" => (i32::MIN.into(), i32::MAX.into()),
        _ => (i64::MIN.into(), i64::MAX.into()),
    };
    let number = number.filter(|number| (first..=last).contains(number));
    let number = number.ok_or_else(|| expected(&format!("a whole number that fits {kind}"), value))?;
    Ok(if kind.starts_with("sint") { zigzag(number as i64) } else { number as u64 })
}

fn write_scalar(kind: &'static str, value: &Value, out: &mut Vec<u8>) -> Checked {
    let number = match kind {
        "string" => {
            write_sized(out, value.as_str().ok_or_else(|| expected("a string", value))?.as_bytes());
            return Ok(());
        }
        "bytes" => {
            let text = value.as_str().map(|text| text.trim_end_matches('='));
            let bytes =
                text.and_then(|it| STANDARD_NO_PAD.decode(it).or_else(|_| URL_SAFE_NO_PAD.decode(it)).ok());
            write_sized(out, &bytes.ok_or_else(|| expected("bytes in base64", value))?);
            return Ok(());
        }
        "bool" => value.as_bool().ok_or_else(|| expected("true or false", value))?.into(),
        "double" => double_of(value)?.to_bits(),
        "float" => float_of(value)?.to_bits().into(),
        _ => whole(kind, value)?,
    };
    match ValueType::Scalar(kind).wire_type() {
        FIXED_64 => out.extend(number.to_le_bytes()),
        FIXED_32 => out.extend((number as u32).to_le_bytes()),
        _ => write_varint(out, number),
    }
    Ok(())
}

impl Messages {
    pub(crate) fn encode(&self, id: MessageId, value: &Value, out: &mut Vec<u8>) -> Checked {
        self.write_message(id, value, out, 0)
    }

    fn write_message(&self, id: MessageId, value: &Value, out: &mut Vec<u8>, depth: usize) -> Checked {
        let (message, depth) = (&self.all[id], deeper(depth)?);
        let mut write =
            |index: usize, value: &Value| self.write_field(&message.fields[index], value, out, depth);
        match (message.form, value) {
            (Form::Timestamp | Form::Duration, Value::String(text)) => {
                let (seconds, nanos) = match message.form {
                    Form::Duration => {
                        duration(text).ok_or_else(|| expected("a duration such as \"1.5s\"", value))?
                    }
                    _ => timestamp(text)
                        .ok_or_else(|| expected("a time such as \"2026-01-31T12:00:00Z\"", value))?,
                };
                write(0, &json!(seconds))?;
                write(1, &json!(nanos))
            }
            (Form::FieldMask, Value::String(paths)) => {
                write(0, &paths.split_terminator(',').map(|path| snake_case(path.trim())).collect())
            }
            (Form::Any, Value::Object(object)) if let Some(url) = object.get("@type") => {
                let content = self.content_of_any(url, object, depth)?;
                write(0, url)?;
                write(1, &STANDARD_NO_PAD.encode(content).into())
            }
            (Form::Wrapper, _) | (Form::AnyJson, Value::Null) => write(0, value),
            (Form::AnyJson, Value::Number(_)) => write(1, value),
            (Form::AnyJson, Value::String(_)) => write(2, value),
            (Form::AnyJson, Value::Bool(_)) => write(3, value),
            (Form::AnyJson, Value::Object(_)) => write(4, value),
            (Form::AnyJson, Value::Array(_)) => write(5, value),
            (_, Value::Object(object)) => {
                self.given(message, object)?.into_iter().try_for_each(|(index, (name, value))| {
                    write(index, value).map_err(|error| within(name, error))
                })
            }
            _ => Err(expected("an object", value)),
        }
    }

    fn content_of_any(&self, url: &Value, object: &Map<String, Value>, depth: usize) -> Checked<Vec<u8>> {
        let id = url.as_str().and_then(|url| self.of_type_url(url));
        let id = id.ok_or_else(|| {
            within("@type", expected("the URL of a message in the schema or its imports", url))
        })?;
        let mut content = Vec::new();
        match object.get("value") {
            _ if self.all[id].form == Form::Object => {
                let mut fields = object.clone();
                fields.remove("@type");
                self.write_message(id, &fields.into(), &mut content, depth)?;
            }
            Some(value) if object.len() == 2 => self.write_message(id, value, &mut content, depth)?,
            _ => return Err("expected only the fields '@type' and 'value'".to_owned()),
        }
        Ok(content)
    }

    /// The keys and values of an object, by the position of their field. Null means that a field is not set.
    fn given<'a>(
        &self,
        message: &MessageType,
        object: &'a Map<String, Value>,
    ) -> Checked<BTreeMap<usize, (&'a String, &'a Value)>> {
        let (mut given, mut chosen) = (BTreeMap::new(), HashMap::new());
        for (name, value) in object {
            let index = message.by_name.get(name);
            let index = *index.ok_or_else(|| within(name, format!("{} has no such field", message.name)))?;
            let field = &message.fields[index];
            let takes_null = match field.kind {
                ValueType::Message(id) => self.all[id].form == Form::AnyJson,
                ValueType::Enum(id) => self.enums[id].is_null,
                ValueType::Scalar(_) => false,
            };
            if value.is_null() && (field.is_repeated || !takes_null) {
                continue;
            }
            let twice = given.insert(index, (name, value)).map(|other| other.0);
            if let Some(other) = twice.or_else(|| chosen.insert(field.oneof?, name)) {
                return Err(within(name, format!("it cannot be set together with {other}")));
            }
        }
        match message.required.iter().find(|index| !given.contains_key(*index)) {
            Some(index) => {
                Err(within(&message.fields[*index].json_name, "it is required, but missing".to_owned()))
            }
            None => Ok(given),
        }
    }

    fn write_field(&self, field: &FieldType, value: &Value, out: &mut Vec<u8>, depth: usize) -> Checked {
        if let Some((key_field, value_field)) = self.map_entry(field) {
            for (name, value) in value.as_object().ok_or_else(|| expected("an object", value))? {
                let key = match (key_field.kind, name.parse::<bool>()) {
                    (ValueType::Scalar("bool"), Ok(key)) => json!(key),
                    _ => json!(name),
                };
                let mut entry = Vec::new();
                self.write_tagged(key_field, &key, &mut entry, depth)
                    .and_then(|()| self.write_tagged(value_field, value, &mut entry, depth))
                    .map_err(|error| within(name, error))?;
                write_varint(out, field.number << 3 | SIZED);
                write_sized(out, &entry);
            }
            return Ok(());
        }
        if !field.is_repeated {
            return self.write_tagged(field, value, out, depth);
        }
        let mut packed = Vec::new();
        for (index, item) in value.as_array().ok_or_else(|| expected("an array", value))?.iter().enumerate() {
            let written = match field.is_packed {
                true => self.write_value(field.kind, item, &mut packed, depth),
                false => self.write_tagged(field, item, out, depth),
            };
            written.map_err(|error| within(index, error))?;
        }
        if !packed.is_empty() {
            write_varint(out, field.number << 3 | SIZED);
            write_sized(out, &packed);
        }
        Ok(())
    }

    fn write_tagged(&self, field: &FieldType, value: &Value, out: &mut Vec<u8>, depth: usize) -> Checked {
        let start = out.len();
        write_varint(out, field.number << 3 | field.wire_type());
        if let (true, ValueType::Message(id)) = (field.is_delimited, field.kind) {
            self.write_message(id, value, out, depth)?;
            write_varint(out, field.number << 3 | END_GROUP);
            return Ok(());
        }
        let tagged = out.len();
        self.write_value(field.kind, value, out, depth)?;
        if !field.has_presence && out[tagged..].iter().all(|byte| *byte == 0) {
            out.truncate(start);
        }
        Ok(())
    }

    fn write_value(&self, kind: ValueType, value: &Value, out: &mut Vec<u8>, depth: usize) -> Checked {
        match (kind, value) {
            (ValueType::Scalar(kind), _) => write_scalar(kind, value, out)?,
            (ValueType::Message(id), _) => {
                let mut message = Vec::new();
                self.write_message(id, value, &mut message, depth)?;
                write_sized(out, &message);
            }
            (ValueType::Enum(id), Value::Null) if self.enums[id].is_null => out.push(0),
            (ValueType::Enum(id), Value::String(name)) => {
                let number =
                    self.enums[id].numbers.get(name).ok_or_else(|| expected("a value of the enum", value))?;
                write_varint(out, i64::from(*number).cast_unsigned());
            }
            (ValueType::Enum(id), _) => {
                let number = whole("int32", value)?;
                self.enums[id].check(number as i32)?;
                write_varint(out, number);
            }
        }
        Ok(())
    }
}
