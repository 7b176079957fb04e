//! Builds a JSON value from the events of the YAML or JSON parser. Applies merge keys, finds duplicate keys, and limits
//! memory, nesting and the length of keys.

use std::cell::Cell;
use std::collections::HashSet;
use std::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error, IgnoredAny, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};
use serde_json::{Map, Value};

use super::scalar;

pub(super) const DEPTH_MAX: usize = 100;
const KEY_BYTES_MAX: usize = 1024;
/// For the values of one file.
const MEMORY_BYTES_MAX: usize = 128 << 20;
/// The memory of a value or key without its text, and of a mapping without its entries.
const VALUE_BYTES: usize = 64;
const MAPPING_BYTES: usize = 640;

/// What the documents of a file may still use.
#[derive(Clone)]
pub(super) struct Limits {
    memory_bytes_max: usize,
    pub(super) memory_bytes: Cell<usize>,
    /// A duplicate key is always an error at the top level; with this, at all levels.
    is_strict: bool,
    has_duplicates: Cell<bool>,
}

impl Limits {
    /// Only aliases can make a small file exceed its limit.
    pub(super) fn for_file(bytes: usize) -> Self {
        let memory_bytes_max = bytes.saturating_mul(256).saturating_add(8 << 20).min(MEMORY_BYTES_MAX);
        Self {
            memory_bytes_max,
            memory_bytes: Cell::new(0),
            is_strict: false,
            has_duplicates: Cell::new(false),
        }
    }

    pub(super) fn strict(self) -> Self {
        Self { is_strict: true, ..self }
    }

    /// Whether a key was repeated since the last call.
    pub(super) fn take_has_duplicates(&self) -> bool {
        self.has_duplicates.take()
    }

    fn reserve<E: Error>(&self, bytes: usize) -> Result<(), E> {
        self.memory_bytes.set(self.memory_bytes.get() + bytes);
        if self.memory_bytes.get() <= self.memory_bytes_max {
            return Ok(());
        }
        Err(E::custom(format_args!(
            "the values exceed the limit of {} MiB of memory; use fewer aliases or split the file",
            self.memory_bytes_max >> 20
        )))
    }
}

/// Reads a value of `document`.
#[derive(Clone, Copy)]
pub(super) struct ValueSeed<'a> {
    document: &'a str,
    limits: &'a Limits,
    depth: usize,
}

impl<'a> ValueSeed<'a> {
    pub(super) fn new(document: &'a str, limits: &'a Limits) -> Self {
        Self { document, limits, depth: 0 }
    }

    fn nested<E: Error>(self) -> Result<Self, E> {
        if self.depth == DEPTH_MAX {
            return Err(E::custom(format_args!("the nesting exceeds the limit of {DEPTH_MAX} levels")));
        }
        Ok(Self { depth: self.depth + 1, ..self })
    }

    fn scalar<E: Error>(self, value: impl Into<Value>) -> Result<Value, E> {
        self.limits.reserve(VALUE_BYTES).map(|()| value.into())
    }
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_> {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("a value that JSON can represent")
    }

    fn visit_none<E: Error>(self) -> Result<Value, E> {
        self.scalar(())
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        self.scalar(())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        self.scalar(value)
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Value, E> {
        self.scalar(value)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Value, E> {
        self.scalar(value)
    }

    fn visit_i128<E: Error>(self, value: i128) -> Result<Value, E> {
        self.visit_f64(value as f64)
    }

    fn visit_u128<E: Error>(self, value: u128) -> Result<Value, E> {
        self.visit_f64(value as f64)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        self.scalar(scalar::float(value).ok_or_else(|| E::custom("the number is not finite"))?)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Value, E> {
        self.limits.reserve(text.len())?;
        self.scalar(scalar::resolve(self.document, text))
    }

    /// A value with a tag such as `!Ref`. kubectl ignores the tag.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Value, A::Error> {
        Ok(match tagged.variant::<IgnoredAny>()?.1.newtype_variant_seed(self)? {
            value @ (Value::Bool(_) | Value::Number(_)) => value.to_string().into(),
            value => value,
        })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Value, A::Error> {
        let (nested, mut items) = (self.nested()?, Vec::new());
        while let Some(item) = sequence.next_element_seed(nested)? {
            items.push(item);
        }
        items.shrink_to_fit();
        self.scalar(items)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut mapping: A) -> Result<Value, A::Error> {
        self.limits.reserve(MAPPING_BYTES)?;
        let (nested, mut fields, mut seen) = (self.nested()?, Map::new(), HashSet::new());
        while let Some(key) = mapping.next_key_seed(KeySeed { mapping: self, seen: &mut seen })? {
            match (key, mapping.next_value_seed(nested)?) {
                (Key::Name(name), value) => _ = fields.insert(name, value),
                // As in kubectl, merged keys replace those above `<<`, and the first of several mappings wins.
                (Key::Merge, Value::Array(merged)) => {
                    merged.into_iter().rev().try_for_each(|value| merge(&mut fields, value))?;
                }
                (Key::Merge, value) => merge(&mut fields, value)?,
            }
        }
        Ok(fields.into())
    }
}

fn merge<E: Error>(fields: &mut Map<String, Value>, value: Value) -> Result<(), E> {
    let Value::Object(merged) = value else {
        return Err(E::custom("<< needs a mapping or a list of mappings"));
    };
    fields.extend(merged);
    Ok(())
}

enum Key {
    Name(String),
    Merge,
}

/// Reads a key. Errors that are raised here have the line of the key.
struct KeySeed<'a> {
    mapping: ValueSeed<'a>,
    seen: &'a mut HashSet<String>,
}

impl<'de> DeserializeSeed<'de> for KeySeed<'_> {
    type Value = Key;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Key, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for KeySeed<'_> {
    type Value = Key;

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("a key; is a {{ template }} not rendered?")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Key, E> {
        let ValueSeed { document, limits, depth } = self.mapping;
        if text.len() > KEY_BYTES_MAX {
            let bytes = text.len();
            return Err(E::custom(format_args!(
                "a key of {bytes} bytes exceeds the limit of {KEY_BYTES_MAX}"
            )));
        }
        if text == "<<" && scalar::is_plain(document, text) {
            return Ok(Key::Merge);
        }
        limits.reserve(VALUE_BYTES + text.len())?;
        let name = match scalar::resolve(document, text) {
            Value::String(name) => name,
            other => other.to_string(),
        };
        if !self.seen.insert(name.clone()) {
            if depth == 0 || limits.is_strict {
                let hint = if depth == 0 { " (is --- missing between two resources?)" } else { "" };
                return Err(E::custom(format_args!("duplicate key {name:?}{hint}")));
            }
            limits.has_duplicates.set(true);
        }
        Ok(Key::Name(name))
    }
}
