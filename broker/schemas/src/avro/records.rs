//! Converts Avro's binary encoding to JSON and back. The JSON is that of Avro's specification, except that a union of null and
//! one other type has no object around its value.

use serde_json::{Map, Number, Value};

use super::decimal::{WrittenNumbers, significant};
use super::logical::Logical;
use super::{Field, Schema, Type, TypeId};
use crate::binary::{read_signed, take, take_array, utf8, write_signed};
use crate::json_writer::{JsonWriter, Style, deeper, double_of, expected, float_of, within};
use crate::limits::{Budget, Checked, short};

impl Type {
    /// The key of a union's value.
    fn branch_name(&self) -> &str {
        self.name().map_or_else(|| self.kind(), |name| &name.full)
    }

    fn fixed_size(&self) -> Option<u64> {
        if let Self::Fixed(_, size) = self { Some(*size) } else { None }
    }

    fn is_null(&self) -> bool {
        matches!(self, Self::Primitive("null"))
    }
}

fn pick<'a, T>(items: &'a [T], bytes: &mut &[u8], what: &str) -> Checked<&'a T> {
    let index = read_signed(bytes)?;
    let item = usize::try_from(index).ok().and_then(|index| items.get(index));
    item.ok_or_else(|| format!("the {what} {index} does not exist"))
}

fn sized<'a>(bytes: &mut &'a [u8]) -> Checked<&'a [u8]> {
    let length = read_signed(bytes)?;
    take(bytes, length)
}

fn write_sized(out: &mut Vec<u8>, bytes: &[u8]) {
    write_signed(out, bytes.len() as i64);
    out.extend(bytes);
}

/// Calls `item` for each item in the blocks of an array or a map.
fn blocks(bytes: &mut &[u8], mut item: impl FnMut(&mut &[u8]) -> Checked) -> Checked {
    loop {
        let count = read_signed(bytes)?;
        if count == 0 {
            return Ok(());
        }
        if count < 0 {
            // The size of the block.
            read_signed(bytes)?;
        }
        (0..count.unsigned_abs()).try_for_each(|_| item(bytes))?;
    }
}

/// Each byte is the character with its number.
fn as_characters(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

fn bytes_of(value: &Value) -> Checked<Vec<u8>> {
    let bytes = value.as_str().and_then(|text| text.chars().map(|it| u8::try_from(it).ok()).collect());
    bytes.ok_or_else(|| expected("bytes, as a string of the characters U+0000 to U+00FF", value))
}

impl Schema {
    pub(crate) fn decode(&self, mut bytes: &[u8], style: Style) -> Checked<String> {
        let mut out = JsonWriter::for_record(bytes, style);
        self.read(self.root, &mut bytes, &mut out)?;
        if !bytes.is_empty() {
            return Err(format!("{} bytes follow its last field", bytes.len()));
        }
        Ok(out.finish())
    }

    /// `value` was parsed from `json`. Returns a warning about the first value that is probably not meant as it is stored.
    pub(crate) fn encode(
        &self,
        value: &Value,
        json: &[u8],
        style: Style,
        out: &mut Vec<u8>,
    ) -> Checked<Option<String>> {
        let mut numbers = WrittenNumbers::default();
        if !self.decimals.is_empty() {
            serde_json::from_slice(json)
                .and_then(|json| numbers.collect(value, json))
                .map_err(|error| error.to_string())?;
        }
        let mut encoder = Encoder {
            schema: self,
            style,
            out,
            budget: Budget::new(),
            numbers,
            warning: None,
            rounding: 0,
            is_default: false,
        };
        encoder.write(self.root, value, 0)?;
        Ok(encoder.warning)
    }

    pub(crate) fn has_times(&self) -> bool {
        self.logical.values().any(|logical| matches!(logical, Logical::Time { .. }))
    }

    pub(crate) fn has_named_branches(&self) -> bool {
        self.types.iter().any(|found| matches!(found, Type::Union(branches) if !self.is_plain(branches)))
    }

    /// Whether the value alone tells the branch of a union.
    fn is_plain(&self, branches: &[TypeId]) -> bool {
        branches.len() < 2 || branches.len() == 2 && branches.iter().any(|id| self.types[*id].is_null())
    }

    fn read(&self, id: TypeId, bytes: &mut &[u8], out: &mut JsonWriter) -> Checked {
        if let Some((text, rest)) = self.logical.get(&id).and_then(|logical| logical.read(bytes, out.style)) {
            *bytes = rest;
            return out.string(&text);
        }
        if out.style != Style::Standard
            && let Some(decimal) = self.decimals.get(&id)
        {
            let bytes = match self.types[id].fixed_size() {
                Some(size) => take(bytes, size)?,
                None => sized(bytes)?,
            };
            return match decimal.text(bytes) {
                Some(number) => out.plain(number),
                None => out.string(&as_characters(bytes)),
            };
        }
        match &self.types[id] {
            Type::Primitive(name) => read_primitive(name, bytes, out),
            Type::Fixed(_, size) => out.string(&as_characters(take(bytes, *size)?)),
            Type::Enum { ordered, .. } => out.string(pick(ordered, bytes, "symbol")?),
            Type::Array(items) => out.array(|out| blocks(bytes, |bytes| self.read(*items, bytes, out))),
            Type::Map(values) => out.object(|out| {
                blocks(bytes, |bytes| {
                    out.key(utf8(sized(bytes)?)?)?;
                    self.read(*values, bytes, out)
                })
            }),
            Type::Record(_, fields) => out.object(|out| {
                fields.iter().try_for_each(|field| {
                    out.key(&field.name)?;
                    self.read(field.type_id, bytes, out).map_err(|error| within(&field.name, error))
                })
            }),
            Type::Union(branches) => {
                let branch = *pick(branches, bytes, "branch")?;
                if self.is_plain(branches) || self.types[branch].is_null() || out.style == Style::ProgramPaths
                {
                    return self.read(branch, bytes, out);
                }
                out.object(|out| {
                    out.key(self.types[branch].branch_name())?;
                    self.read(branch, bytes, out)
                })
            }
        }
    }
}

fn read_primitive(name: &str, bytes: &mut &[u8], out: &mut JsonWriter) -> Checked {
    match name {
        "null" => out.plain("null"),
        "boolean" => match take_array(bytes)? {
            [byte @ (0 | 1)] => out.plain(byte == 1),
            [byte] => Err(format!("{byte} is not a boolean")),
        },
        "int" => out.plain(i32::try_from(read_signed(bytes)?).map_err(|_| "an int has more than 32 bits")?),
        "long" => out.plain(read_signed(bytes)?),
        "float" => out.float(f32::from_le_bytes(take_array(bytes)?)),
        "double" => out.float(f64::from_le_bytes(take_array(bytes)?)),
        "bytes" => out.string(&as_characters(sized(bytes)?)),
        _ => out.string(utf8(sized(bytes)?)?),
    }
}

struct Encoder<'a> {
    schema: &'a Schema,
    style: Style,
    out: &'a mut Vec<u8>,
    /// Defaults can contain defaults, and each branch of a union is tried.
    budget: Budget,
    numbers: WrittenNumbers<'a>,
    warning: Option<String>,
    /// The worst [`Self::rank`] of the numbers in the current branch of a union.
    rounding: u8,
    /// A schema has its defaults in Avro's own JSON, and they take the first branch that fits.
    is_default: bool,
}

impl Encoder<'_> {
    fn write(&mut self, id: TypeId, value: &Value, depth: usize) -> Checked {
        self.budget.read(value.as_str().unwrap_or_default())?;
        let schema = self.schema;
        let (decimal, is_readable) =
            (schema.decimals.get(&id), self.style == Style::Readable && !self.is_default);
        if let (Some(decimal), Value::String(text), None) = (decimal, value, &self.warning)
            && !is_readable
            && text.parse::<f64>().is_ok_and(f64::is_finite)
            && let Some(number) = decimal.text(text.as_bytes())
        {
            self.warning = Some(format!(
                "the string {value} is stored as the bytes of a decimal, which mean {number}; write a number without quotes"
            ));
        }
        match (&schema.types[id], value) {
            (_, Value::String(text)) if is_readable && let Some(logical) = schema.logical.get(&id) => {
                let warning = logical.write(text, self.out)?;
                self.warning = self.warning.take().or(warning);
            }
            (_, Value::String(_)) if let Some(Logical::Time { .. }) = schema.logical.get(&id) => {
                return Err(
                    expected("a whole number", value) + "; only the readable format takes a time as text"
                );
            }
            (underlying, _)
                if (is_readable || value.is_number())
                    && let Some(decimal) = decimal =>
            {
                let number = match value {
                    Value::Number(_) => self.numbers.text(value),
                    Value::String(text) if text.parse::<Number>().is_ok() => text.clone(),
                    _ => return Err(expected("a decimal such as 12.34", value)),
                };
                self.budget.read(&number)?;
                let bytes = decimal.bytes(&number, underlying.fixed_size())?;
                match underlying {
                    Type::Fixed(..) => self.out.extend(bytes),
                    _ => write_sized(self.out, &bytes),
                }
            }
            (Type::Primitive(name), _) => {
                self.primitive(name, value)?;
                if value.is_number() && !self.is_default {
                    self.rounding = self.rounding.max(self.rank(id, value));
                    self.warning = self
                        .warning
                        .take()
                        .or_else(|| schema.logical.get(&id)?.range_warning(value.as_i64()?));
                }
            }
            (Type::Union(branches), _) => self.union(branches, value, depth)?,
            (Type::Record(_, fields), Value::Object(object)) => {
                self.record(fields, object, deeper(depth)?)?
            }
            (Type::Fixed(_, size), _) => match bytes_of(value)? {
                bytes if bytes.len() as u64 == *size => self.out.extend(bytes),
                bytes => return Err(format!("expected {size} bytes, but found {}", bytes.len())),
            },
            (Type::Enum { ordered, .. }, _) => {
                self.budget.spend(ordered.len() / 16)?;
                let index = ordered.iter().position(|symbol| value == symbol);
                let first = || ordered.iter().take(10).map(String::as_str).collect::<Vec<_>>().join(", ");
                let index = index.ok_or_else(|| expected(&format!("a symbol such as {}", first()), value))?;
                write_signed(self.out, index as i64);
            }
            (Type::Array(items), Value::Array(list)) => {
                self.start_block(list.len());
                for (index, item) in list.iter().enumerate() {
                    self.write(*items, item, deeper(depth)?).map_err(|error| within(index, error))?;
                }
                self.out.push(0);
            }
            (Type::Map(values), Value::Object(object)) => {
                self.start_block(object.len());
                for (key, item) in object {
                    self.budget.read(key)?;
                    write_sized(self.out, key.as_bytes());
                    self.write(*values, item, deeper(depth)?).map_err(|error| within(key, error))?;
                }
                self.out.push(0);
            }
            (Type::Array(_), _) => return Err(expected("an array", value)),
            _ => return Err(expected("an object", value)),
        }
        Ok(())
    }

    fn start_block(&mut self, count: usize) {
        if count > 0 {
            write_signed(self.out, count as i64);
        }
    }

    fn primitive(&mut self, name: &str, value: &Value) -> Checked {
        let wrong = |what| expected(what, value);
        match name {
            "null" => value.as_null().ok_or_else(|| wrong("null"))?,
            "boolean" => self.out.push(value.as_bool().ok_or_else(|| wrong("true or false"))?.into()),
            "int" => {
                let number = value.as_i64().filter(|number| i32::try_from(*number).is_ok());
                write_signed(self.out, number.ok_or_else(|| wrong("a whole number of 32 bits"))?);
            }
            "long" => {
                write_signed(self.out, value.as_i64().ok_or_else(|| wrong("a whole number of 64 bits"))?)
            }
            "float" => self.out.extend(float_of(value)?.to_le_bytes()),
            "double" => self.out.extend(double_of(value)?.to_le_bytes()),
            "bytes" => write_sized(self.out, &bytes_of(value)?),
            _ => write_sized(self.out, value.as_str().ok_or_else(|| wrong("a string"))?.as_bytes()),
        }
        Ok(())
    }

    fn record(&mut self, fields: &[Field], object: &Map<String, Value>, depth: usize) -> Checked {
        self.budget.spend(fields.len())?;
        if fields.iter().filter(|field| object.contains_key(&field.name)).count() < object.len() {
            for key in object.keys() {
                self.budget.spend(fields.len())?;
                if fields.iter().all(|field| field.name != *key) {
                    return Err(within(key, "the schema has no such field".to_owned()));
                }
            }
        }
        for field in fields {
            let written = match (object.get(&field.name), &field.default) {
                (Some(value), _) => self.write(field.type_id, value, depth),
                (None, Some(default)) => {
                    let was_default = std::mem::replace(&mut self.is_default, true);
                    let written = self.write(field.type_id, default, depth);
                    self.is_default = was_default;
                    written
                }
                (None, None) => Err("it is missing, and has no default".to_owned()),
            };
            written.map_err(|error| within(&field.name, error))?;
        }
        Ok(())
    }

    /// Orders the branches of a union for a number: those that would round it come last.
    fn rank(&self, id: TypeId, number: &Value) -> u8 {
        let double = number.as_f64().unwrap_or_default();
        let fits_double = || match number.as_number().and_then(Number::as_i128) {
            Some(whole) => double as i128 == whole,
            None => significant(&self.numbers.text(number)) == significant(&format!("{double:e}")),
        };
        match self.schema.types[id] {
            Type::Primitive("float") if f64::from(double as f32) != double || !fits_double() => 3,
            Type::Primitive("double") if !fits_double() => 2,
            _ => self.schema.decimals.contains_key(&id).into(),
        }
    }

    /// Takes the branch that an object names, or else the first that fits, if possible without rounding.
    fn union(&mut self, branches: &[TypeId], value: &Value, depth: usize) -> Checked {
        let (schema, start) = (self.schema, self.out.len());
        self.budget.spend(branches.len())?;
        let all = || branches.iter().copied().enumerate();
        let named = value.as_object().filter(|object| object.len() == 1).and_then(|object| {
            all().find_map(|(index, id)| Some((index, id, object.get(schema.types[id].branch_name())?)))
        });
        let fitting = all().filter(|(_, id)| schema.types[*id].is_null() == value.is_null());
        let mut attempts: Vec<_> = fitting.map(|(index, id)| (index, id, value)).collect();
        if value.is_number() && !self.is_default {
            attempts.sort_by_cached_key(|(_, id, _)| self.rank(*id, value));
        } else if value.is_string() && self.style.is_readable() && !self.is_default {
            // As bytes, text would be stored in Latin-1.
            attempts.sort_by_key(|(_, id, _)| {
                matches!(schema.types[*id], Type::Primitive("bytes") | Type::Fixed(..))
                    && !schema.decimals.contains_key(id)
                    && !schema.logical.contains_key(id)
            });
        }
        let is_plain = schema.is_plain(branches);
        if let Some(named) = named {
            // What decoding writes comes first.
            attempts.insert(if is_plain { attempts.len() } else { 0 }, named);
        }
        let (mut first_error, had_warning, outer_rounding) = (None, self.warning.is_some(), self.rounding);
        let mut least_rounded: Option<(u8, Vec<u8>, Option<String>)> = None;
        for (index, id, value) in attempts {
            self.rounding = 0;
            write_signed(self.out, index as i64);
            let written = self.write(id, value, depth);
            if written.is_ok() && (self.rounding == 0 || is_plain || named.is_some()) {
                self.rounding = self.rounding.max(outer_rounding);
                return Ok(());
            }
            let attempt = (self.rounding, self.out.split_off(start), self.warning.take_if(|_| !had_warning));
            if let Err(error) = written {
                self.budget.read(&error)?;
                first_error.get_or_insert(error);
            } else if least_rounded.as_ref().is_none_or(|(rounding, ..)| self.rounding < *rounding) {
                least_rounded = Some(attempt);
            }
        }
        if let Some((rounding, bytes, warning)) = least_rounded {
            self.out.extend(bytes);
            (self.rounding, self.warning) = (rounding.max(outer_rounding), self.warning.take().or(warning));
            return Ok(());
        }
        Err(first_error.filter(|_| is_plain || named.is_some()).unwrap_or_else(|| {
            let names: Vec<_> = branches.iter().take(10).map(|id| schema.types[*id].branch_name()).collect();
            expected(&short(&names.join(" or ")), value)
        }))
    }
}
