//! Encodes a JSON key as Strimzi's Bridge does, which parses it with Jackson and writes it again. The bytes of a key select its
//! partition.

use std::collections::HashMap;
use std::fmt::{self, Write as _};

use serde::Deserializer as _;
use serde::de::{Error as _, MapAccess, Visitor};
use serde_json::Error;
use serde_json::value::RawValue;

/// The parts of a key need several times its size in memory.
const KEY_BYTES_MAX: usize = 64 * 1024;
/// Each level parses its part of the key again.
const DEPTH_MAX: usize = 16;

/// Fails for half of a surrogate pair, and for a key that is too large or nested too deeply.
pub(super) fn normalize(key: &[u8]) -> Result<Vec<u8>, Error> {
    if key.len() > KEY_BYTES_MAX {
        return Err(Error::custom(format!("it has more than {KEY_BYTES_MAX} bytes")));
    }
    encode(serde_json::from_slice(key)?, 0).map(String::into_bytes)
}

fn encode(json: &RawValue, depth: usize) -> Result<String, Error> {
    if depth > DEPTH_MAX {
        return Err(Error::custom(format!("it has more than {DEPTH_MAX} levels")));
    }
    let text = json.get();
    Ok(match text.as_bytes().first() {
        Some(b'"') => string(&serde_json::from_str::<String>(text)?),
        Some(b'[') => {
            let items =
                serde_json::from_str::<Vec<&RawValue>>(text)?.into_iter().map(|item| encode(item, depth + 1));
            format!("[{}]", items.collect::<Result<Vec<_>, _>>()?.join(","))
        }
        Some(b'{') => {
            let members = serde_json::Deserializer::from_str(text).deserialize_map(Members)?.into_iter();
            let members =
                members.map(|(name, value)| Ok(format!("{}:{}", string(&name), encode(value, depth + 1)?)));
            format!("{{{}}}", members.collect::<Result<Vec<_>, Error>>()?.join(","))
        }
        Some(b'-' | b'0'..=b'9') if text.contains(['.', 'e', 'E']) => {
            double(text.parse().map_err(Error::custom)?)
        }
        _ if text == "-0" => "0".to_owned(),
        _ => text.to_owned(),
    })
}

/// The members of an object in their order. A repeated name keeps its first place and its last value.
struct Members;

impl<'de> Visitor<'de> for Members {
    type Value = Vec<(String, &'de RawValue)>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let (mut members, mut places) = (Vec::new(), HashMap::new());
        while let Some(member) = map.next_entry::<String, &RawValue>()? {
            let place = *places.entry(member.0.clone()).or_insert(members.len());
            match members.get_mut(place) {
                Some(earlier) => *earlier = member,
                None => members.push(member),
            }
        }
        Ok(members)
    }
}

fn string(text: &str) -> String {
    let mut out = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => out.extend(['\\', character]),
            '\u{8}' => out.push_str("\\b"),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\u{c}' => out.push_str("\\f"),
            '\r' => out.push_str("\\r"),
            ' '..='\u{ffff}' => out.push(character),
            _ => character.encode_utf16(&mut [0; 2]).iter().for_each(|unit| _ = write!(out, "\\u{unit:04X}")),
        }
    }
    out + "\""
}

/// Java's `Double.toString`.
fn double(number: f64) -> String {
    if number.is_infinite() {
        return string(if number > 0.0 { "Infinity" } else { "-Infinity" });
    }
    if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        return format!("{number:?}");
    }
    let text = format!("{number:E}");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}
