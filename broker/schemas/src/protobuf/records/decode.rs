//! Protobuf's wire format to JSON. A field that the schema lacks appears under its number, so that nothing is hidden.

use std::collections::{BTreeMap, HashMap};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{
    FIXED_32, FIXED_64, FieldType, Form, MessageId, MessageType, Messages, SIZED, START_GROUP, VARINT,
    ValueType, camel_case, read_group, snake_case,
};
use crate::binary::{read_varint, take, take_array, unzigzag, utf8};
use crate::json_writer::{JsonWriter, Style, deeper, within};
use crate::limits::Checked;
use crate::times::{SECOND_NS, TimeKind, fraction};

/// The values of one message. Each needs more memory than its bytes.
const VALUES_MAX: usize = 1_000_000;

#[derive(Clone, Copy)]
struct Raw<'a> {
    wire_type: u64,
    number: u64,
    /// Only for [`SIZED`] and [`START_GROUP`].
    bytes: &'a [u8],
}

/// The values of each field, by its number.
type Values<'a> = BTreeMap<u64, Vec<Raw<'a>>>;

fn read_raw<'a>(wire_type: u64, from: &mut &'a [u8]) -> Checked<Raw<'a>> {
    let number = match wire_type {
        VARINT | SIZED => read_varint(from)?,
        FIXED_64 => u64::from_le_bytes(take_array(from)?),
        FIXED_32 => u32::from_le_bytes(take_array(from)?).into(),
        other => return Err(format!("it has the wire type {other}")),
    };
    let bytes = if wire_type == SIZED { take(from, number)? } else { &[] };
    Ok(Raw { wire_type, number, bytes })
}

impl MessageType {
    fn field(&self, number: u64) -> Option<&FieldType> {
        self.fields.get(self.fields.binary_search_by_key(&number, |field| field.number).ok()?)
    }

    /// Several parts are merged, and the last field of a oneof replaces the others.
    fn split<'a>(&self, parts: &[Raw<'a>]) -> Checked<Values<'a>> {
        let (mut values, mut chosen, mut count) = (Values::new(), HashMap::new(), 0);
        for Raw { mut bytes, .. } in parts.iter().copied() {
            while !bytes.is_empty() {
                let tag = read_varint(&mut bytes)?;
                let (number, wire_type) = (tag >> 3, tag & 7);
                let raw = match wire_type {
                    START_GROUP => Raw { wire_type, number: 0, bytes: read_group(number, &mut bytes)? },
                    _ => read_raw(wire_type, &mut bytes)?,
                };
                count += 1;
                if count > VALUES_MAX {
                    return Err(format!("a message has more than {VALUES_MAX} values"));
                }
                match self.field(number) {
                    None if number == 0 => return Err("a field has the number 0".to_owned()),
                    None => {}
                    Some(field) => {
                        if raw.wire_type != field.wire_type()
                            && !(field.is_repeated && !field.is_delimited && raw.wire_type == SIZED)
                        {
                            return Err(within(
                                &field.json_name,
                                format!("it has the wire type {}", raw.wire_type),
                            ));
                        }
                        let replaced = field.oneof.and_then(|oneof| chosen.insert(oneof, number));
                        if let Some(replaced) = replaced.filter(|replaced| *replaced != number) {
                            values.remove(&replaced);
                        }
                    }
                }
                values.entry(number).or_default().push(raw);
            }
        }
        match self
            .required
            .iter()
            .map(|index| &self.fields[*index])
            .find(|it| !values.contains_key(&it.number))
        {
            Some(missing) => Err(within(&missing.json_name, "it is required, but missing".to_owned())),
            None => Ok(values),
        }
    }
}

fn of<'a, 'b>(values: &'b Values<'a>, number: u64) -> &'b [Raw<'a>] {
    values.get(&number).map_or(&[], Vec::as_slice)
}

fn last_number(raws: &[Raw<'_>]) -> u64 {
    raws.last().map_or(0, |raw| raw.number)
}

/// `None` if the text would mean other paths.
fn field_mask(values: &Values<'_>) -> Option<String> {
    let paths = of(values, 1).iter().map(|raw| {
        let path = utf8(raw.bytes).ok().filter(|path| !path.is_empty() && !path.contains(','))?;
        Some(camel_case(path)).filter(|shown| snake_case(shown) == path)
    });
    let paths: Vec<_> = paths.collect::<Option<_>>()?;
    values.keys().all(|number| *number == 1).then(|| paths.join(","))
}

/// `None` if it is out of range.
fn time(form: Form, values: &Values<'_>) -> Option<String> {
    let (seconds, nanos) = (last_number(of(values, 1)).cast_signed(), last_number(of(values, 2)) as i32);
    if nanos.unsigned_abs() > 999_999_999 || values.keys().any(|number| *number > 2) {
        return None;
    }
    let fraction = fraction(nanos.unsigned_abs());
    if form == Form::Duration {
        let sign = if seconds < 0 || nanos < 0 { "-" } else { "" };
        let is_consistent = seconds.signum() * i64::from(nanos.signum()) >= 0;
        return is_consistent.then(|| format!("{sign}{}{fraction}s", seconds.unsigned_abs()));
    }
    TimeKind::Timestamp.text(i128::from(seconds) * SECOND_NS + i128::from(nanos)).filter(|_| nanos >= 0)
}

/// The text of a whole number or a boolean.
fn whole(kind: &str, number: u64) -> String {
    match kind {
        "bool" => (number != 0).to_string(),
        "int32" | "sfixed32" => (number as i32).to_string(),
        "uint32" | "fixed32" => (number as u32).to_string(),
        "sint32" => unzigzag((number as u32).into()).to_string(),
        "sint64" => unzigzag(number).to_string(),
        "int64" | "sfixed64" => number.cast_signed().to_string(),
        _ => number.to_string(),
    }
}

impl Messages {
    pub(crate) fn decode(&self, id: MessageId, bytes: &[u8], style: Style) -> Checked<String> {
        let mut out = JsonWriter::for_record(bytes, style);
        self.read_message(id, &[Raw { wire_type: SIZED, number: 0, bytes }], &mut out, 0)?;
        Ok(out.finish())
    }

    fn read_message(&self, id: MessageId, parts: &[Raw<'_>], out: &mut JsonWriter, depth: usize) -> Checked {
        let (message, depth) = (&self.all[id], deeper(depth)?);
        let values = message.split(parts)?;
        let is_readable = out.style.is_readable();
        let only = match message.form {
            Form::FieldMask if is_readable && let Some(paths) = field_mask(&values) => {
                return out.string(&paths);
            }
            Form::Any if is_readable && let Some((url, id)) = self.type_of_any(&values) => {
                let content = of(&values, 2).last().copied();
                // The content may be of another version than the schema's message.
                let fits = out.try_object(|out| {
                    out.key("@type")?;
                    out.string(url)?;
                    let inner = &self.all[id];
                    if inner.form == Form::Object {
                        return self.read_fields(inner, inner.split(content.as_slice())?, out, depth);
                    }
                    out.key("value")?;
                    self.read_message(id, content.as_slice(), out, depth)
                })?;
                if fits {
                    return Ok(());
                }
                None
            }
            Form::Timestamp | Form::Duration => match time(message.form, &values) {
                Some(text) => return out.string(&text),
                None => None,
            },
            Form::Wrapper => message.fields.first(),
            Form::AnyJson => message.field(values.keys().next().copied().unwrap_or(1)),
            Form::Object | Form::MapEntry | Form::Any | Form::FieldMask => None,
        };
        if let Some(field) = only.filter(|field| values.keys().all(|number| *number == field.number)) {
            return self.read_field(field, of(&values, field.number), out, depth);
        }
        out.object(|out| self.read_fields(message, values, out, depth))
    }

    /// The URL and its message, if the schema has that message.
    fn type_of_any<'a>(&self, values: &Values<'a>) -> Option<(&'a str, MessageId)> {
        let url = utf8(of(values, 1).last()?.bytes).ok()?;
        values.keys().all(|number| *number <= 2).then_some((url, self.of_type_url(url)?))
    }

    fn read_fields(
        &self,
        message: &MessageType,
        mut values: Values<'_>,
        out: &mut JsonWriter,
        depth: usize,
    ) -> Checked {
        // Otherwise a filter such as `count<5` would miss the count 0.
        if out.style.is_readable() && message.form == Form::Object {
            for number in &message.implicit {
                values.entry(*number).or_default();
            }
        }
        values.iter().try_for_each(|(number, raws)| match message.field(*number) {
            Some(field) => {
                out.key(if out.style == Style::ProgramPaths { &field.name } else { &field.json_name })?;
                self.read_field(field, raws, out, depth).map_err(|error| within(&field.json_name, error))
            }
            None => {
                out.key(&number.to_string())?;
                out.array(|out| {
                    raws.iter().try_for_each(|raw| match raw.wire_type {
                        SIZED | START_GROUP => out.string(&STANDARD.encode(raw.bytes)),
                        _ => out.plain(raw.number),
                    })
                })
            }
        })
    }

    fn read_field(&self, field: &FieldType, raws: &[Raw<'_>], out: &mut JsonWriter, depth: usize) -> Checked {
        if let (Some((key, value)), ValueType::Message(entry)) = (self.map_entry(field), field.kind) {
            // The last entry with a key counts.
            let mut entries = BTreeMap::new();
            for raw in raws {
                let mut values = self.all[entry].split(&[*raw])?;
                let keys = of(&values, key.number);
                let name = match key.kind {
                    ValueType::Scalar("string") => utf8(keys.last().map_or(&[], |raw| raw.bytes))?.to_owned(),
                    ValueType::Scalar(kind) if key.kind.wire_type() != SIZED => {
                        whole(kind, last_number(keys))
                    }
                    _ => return Err("its keys are neither numbers nor strings".to_owned()),
                };
                entries.insert(name, values.remove(&value.number).unwrap_or_default());
            }
            return out.object(|out| {
                entries.iter().try_for_each(|(name, raws)| {
                    out.key(name)?;
                    self.read_value(value.kind, raws, out, depth)
                })
            });
        }
        if !field.is_repeated {
            return self.read_value(field.kind, raws, out, depth);
        }
        let wire_type = field.wire_type();
        out.array(|out| {
            for raw in raws {
                if raw.wire_type == wire_type {
                    self.read_value(field.kind, &[*raw], out, depth)?;
                    continue;
                }
                let mut packed = raw.bytes;
                while !packed.is_empty() {
                    self.read_value(field.kind, &[read_raw(wire_type, &mut packed)?], out, depth)?;
                }
            }
            Ok(())
        })
    }

    /// Without any of `raws`, the value is the default of its type.
    fn read_value(&self, kind: ValueType, raws: &[Raw<'_>], out: &mut JsonWriter, depth: usize) -> Checked {
        let (number, bytes) = (last_number(raws), raws.last().map_or(&[][..], |raw| raw.bytes));
        match kind {
            ValueType::Message(id) => self.read_message(id, raws, out, depth),
            ValueType::Enum(id) if self.enums[id].is_null => out.plain("null"),
            ValueType::Enum(id) => match self.enums[id].names.get(&(number as i32)) {
                Some(name) => out.string(name),
                None => self.enums[id].check(number as i32).and_then(|()| out.plain(number as i32)),
            },
            ValueType::Scalar("string") => out.string(utf8(bytes)?),
            ValueType::Scalar("bytes") => out.string(&STANDARD.encode(bytes)),
            ValueType::Scalar("double") => out.float(f64::from_bits(number)),
            ValueType::Scalar("float") => out.float(f32::from_bits(number as u32)),
            // JavaScript's numbers have only 53 bits.
            ValueType::Scalar(kind) if kind.ends_with("64") => out.string(&whole(kind, number)),
            ValueType::Scalar(kind) => out.plain(whole(kind, number)),
        }
    }
}
