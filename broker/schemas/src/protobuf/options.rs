//! Converts options to and from the wire format. They are the fields and extensions of messages such as `FieldOptions`.

use super::features::FEATURE_SET;
use super::lexer::plain_number;
use super::link::Definitions;
use super::wire::{Fields, Raw, Writer, read_varint};
use super::{Constant, DEPTH_MAX, Field, Kind, Options};
use crate::binary::zigzag;
use crate::limits::{Budget, Checked};

/// The numbers of extensions begin here.
const FIRST_CUSTOM_OPTION: i32 = 1000;

/// The full name and the declaration of a field or extension of `message`.
pub(super) fn declaration<'a>(
    name: &str,
    message: &'a str,
    scope: &str,
    all: &'a Definitions<'a>,
    budget: &mut Budget,
) -> Checked<Option<(String, &'a Field)>> {
    budget.read(message)?;
    let field = match name.strip_prefix('(').and_then(|name| name.strip_suffix(')')) {
        Some(name) => match all.extension(scope, name, budget)?.filter(|field| field.extendee == message) {
            None => all.extension(message, name, budget)?.filter(|field| field.extendee == message),
            found => found,
        },
        None => all.by_name.get(&(message, name)).copied(),
    };
    let Some(field) = field else { return Ok(None) };
    // Two imports can use one number. A descriptor cannot tell them apart, unless their types differ.
    let numbered = all.by_number.get(&(message, field.number)).filter(|other| other.1.kind == field.kind);
    let name = numbered.map_or(name, |other| &other.0);
    budget.spend(name.len() / 2)?;
    Ok(Some((name.to_owned(), field)))
}

/// Encodes `options` as a `message`. It leaves out those that no import declares, and the invalid ones of a stored schema.
pub(super) fn encode(
    options: &Options,
    message: &str,
    scope: &str,
    all: &Definitions<'_>,
    budget: &mut Budget,
) -> Checked<Vec<u8>> {
    let mut writer = Writer::default();
    for (name, value) in options {
        let Some((_, field)) = declaration(name, message, scope, all, budget)? else { continue };
        let number = u64::from(field.number.unsigned_abs());
        match (&field.kind, value) {
            (Kind::Message(message), Constant::Message(fields)) => {
                let bytes = encode(fields, message, scope, all, budget)?;
                if field.features.is_delimited {
                    writer.group(number, &bytes)
                } else {
                    writer.bytes(number, bytes)
                }
            }
            (Kind::Scalar("string" | "bytes"), Constant::Bytes(bytes)) => writer.bytes(number, bytes),
            (kind, Constant::Word(word)) if let Some(bits) = bits(kind, word, all) => match kind.name() {
                "double" | "fixed64" | "sfixed64" => writer.fixed(number, &bits.to_le_bytes()),
                "float" | "fixed32" | "sfixed32" => writer.fixed(number, &bits.to_le_bytes()[..4]),
                _ => writer.number(number, bits),
            },
            _ => {}
        }
    }
    Ok(writer.0)
}

/// The number on the wire, unless the word is no value of this type. It is the opposite of [`word`].
pub(super) fn bits(kind: &Kind, word: &str, all: &Definitions<'_>) -> Option<u64> {
    let small = || word.parse::<i32>().ok().map(i64::from);
    Some(match kind {
        Kind::Enum(name) => {
            let number = all.value_numbers.get(&(name.as_str(), word)).copied();
            number.map(i64::from).or_else(small)?.cast_unsigned()
        }
        Kind::Scalar("bool") if matches!(word, "true" | "True" | "t" | "1") => 1,
        Kind::Scalar("bool") if matches!(word, "false" | "False" | "f" | "0") => 0,
        Kind::Scalar("double") => word.parse::<f64>().ok()?.to_bits(),
        Kind::Scalar("float") => (word.parse::<f64>().ok()? as f32).to_bits().into(),
        Kind::Scalar("int32" | "sfixed32") => small()?.cast_unsigned(),
        Kind::Scalar("int64" | "sfixed64") => word.parse::<i64>().ok()?.cast_unsigned(),
        Kind::Scalar("sint32") => zigzag(small()?),
        Kind::Scalar("sint64") => zigzag(word.parse().ok()?),
        Kind::Scalar("uint32" | "fixed32") => word.parse::<u32>().ok()?.into(),
        Kind::Scalar("uint64" | "fixed64") => word.parse().ok()?,
        _ => return None,
    })
}

/// Decodes a `message`. Unknown standard options are left out, because each release of `protoc` adds some.
pub(super) fn decode(
    bytes: &[u8],
    message: &str,
    depth: usize,
    all: &Definitions<'_>,
    budget: &mut Budget,
) -> Checked<Options> {
    if depth > DEPTH_MAX {
        return Err(format!("an option is nested more than {DEPTH_MAX} levels deep"));
    }
    let mut options = Options::new();
    for (number, raw) in Fields::read(bytes)?.0 {
        budget.read(message)?;
        let number = i32::try_from(number).unwrap_or(i32::MAX);
        let Some((name, field)) = all.by_number.get(&(message, number)) else {
            if number < FIRST_CUSTOM_OPTION && message == FEATURE_SET {
                return Err(format!("the feature with the number {number} is not supported"));
            }
            if number < FIRST_CUSTOM_OPTION || all.ignores_unknown_extensions_of(message) {
                continue;
            }
            return Err(format!("no import declares the extension {number} of {}", &message[1..]));
        };
        let mut add = |value: Constant, budget: &mut Budget| {
            let length = if let Constant::Word(word) = &value { word.len() } else { 0 };
            options.push((name.clone(), value));
            budget.spend(8 + depth + name.len() + length)
        };
        let invalid = || format!("the option {name} is not of the type {}", field.kind.name());
        match (&field.kind, raw) {
            (Kind::Message(message), Raw::Bytes(bytes)) => {
                add(Constant::Message(decode(bytes, message, depth + 1, all, budget)?), budget)?;
            }
            (Kind::Scalar("string" | "bytes"), Raw::Bytes(bytes)) => {
                add(Constant::Bytes(bytes.to_vec()), budget)?
            }
            (Kind::Message(_) | Kind::Scalar("string" | "bytes"), _) => return Err(invalid()),
            (kind, Raw::Varint(value)) => add(word(kind, value, all), budget)?,
            // One value of a fixed size, or a packed list.
            (kind, Raw::Bytes(mut bytes)) => {
                while !bytes.is_empty() {
                    let mut fixed = |size| {
                        let bytes = bytes.split_off(..size).ok_or_else(invalid)?;
                        Ok::<_, String>(bytes.iter().rfold(0, |value, byte| value << 8 | u64::from(*byte)))
                    };
                    let value = match kind {
                        Kind::Scalar("double" | "fixed64" | "sfixed64") => fixed(8_usize)?,
                        Kind::Scalar("float" | "fixed32" | "sfixed32") => fixed(4)?,
                        _ => read_varint(&mut bytes)?,
                    };
                    add(word(kind, value, all), budget)?;
                }
            }
        }
    }
    Ok(options)
}

pub(super) fn word(kind: &Kind, bits: u64, all: &Definitions<'_>) -> Constant {
    Constant::Word(match kind {
        Kind::Enum(it) => match all.value_names.get(&(it.as_str(), bits as i32)) {
            Some(name) => (*name).to_owned(),
            None => (bits as i32).to_string(),
        },
        Kind::Scalar("bool") => (bits != 0).to_string(),
        Kind::Scalar("double") => plain_number(&format!("{:?}", f64::from_bits(bits)).to_lowercase()),
        Kind::Scalar("float") => plain_number(&format!("{:?}", f32::from_bits(bits as u32)).to_lowercase()),
        Kind::Scalar("int32" | "sfixed32") => (bits as i32).to_string(),
        Kind::Scalar("int64" | "sfixed64") => (bits as i64).to_string(),
        Kind::Scalar("sint32" | "sint64") => ((bits >> 1) as i64 ^ -((bits & 1) as i64)).to_string(),
        _ => bits.to_string(),
    })
}
