//! Writes the types of a schema's references into the schema, each at its first use (`format=resolved`).

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use super::{PRIMITIVES, Schema, qualify, split};
use crate::json_text;
use crate::limits::Checked;
use crate::schema::Imports;

/// A chain of references can be deeper than each of its texts.
const DEPTH_MAX: usize = 127;

pub(crate) fn resolve(text: &str, imports: &Imports<'_>) -> Checked<String> {
    let (mut definitions, mut root) = (Definitions::default(), Value::Null);
    for text in imports.iter().map(|(_, text)| *text).chain([text]) {
        root = json_text::parse(text)?.0;
        definitions.take_from(&mut root, "");
    }
    definitions.put_into(&mut root, 0)?;
    let resolved = root.to_string();
    if Schema::parse(&resolved, &[])?.0.identity != Schema::parse(text, imports)?.0.identity {
        return Err("it cannot be resolved, because it uses two definitions of one name".to_owned());
    }
    Ok(resolved)
}

#[derive(Default)]
struct Definitions {
    names: HashSet<String>,
    /// The named types that are not written yet. They refer to each other by full names.
    unwritten: HashMap<String, Value>,
}

impl Definitions {
    /// Replaces each named type with its full name.
    fn take_from(&mut self, value: &mut Value, namespace: &str) {
        if let Value::String(name) = value {
            let full = qualify(name, namespace);
            if self.names.contains(&full) && !PRIMITIVES.contains(&name.as_str()) {
                *name = full;
            }
        } else if let Some("record" | "error" | "enum" | "fixed") = value["type"].as_str() {
            let full = qualify(
                value["name"].as_str().unwrap_or_default(),
                value["namespace"].as_str().unwrap_or(namespace),
            );
            let (namespace, simple) = split(&full);
            (value["name"], value["namespace"]) = (simple.into(), namespace.into());
            self.names.insert(full.clone());
            parts(value).into_iter().for_each(|part| self.take_from(part, namespace));
            self.unwritten.insert(full.clone(), std::mem::replace(value, full.into()));
        } else {
            parts(value).into_iter().for_each(|part| self.take_from(part, namespace));
        }
    }

    fn put_into(&mut self, value: &mut Value, depth: usize) -> Checked {
        if depth > DEPTH_MAX {
            return Err(format!("with its references, it is nested more than {DEPTH_MAX} levels deep"));
        }
        let name = value.as_str().or_else(|| value["type"].as_str());
        if let Some(definition) = name.and_then(|name| self.unwritten.remove(name)) {
            *value = definition;
        }
        parts(value).into_iter().try_for_each(|part| self.put_into(part, depth + 1))
    }
}

/// The types directly within a type.
fn parts(value: &mut Value) -> Vec<&mut Value> {
    fn of_object(object: &mut Map<String, Value>) -> Option<Vec<&mut Value>> {
        let key = match object.get("type")?.as_str()? {
            "record" | "error" => {
                return object
                    .get_mut("fields")?
                    .as_array_mut()?
                    .iter_mut()
                    .map(|field| field.get_mut("type"))
                    .collect();
            }
            "enum" | "fixed" => return None,
            "array" => "items",
            "map" => "values",
            _ => "type",
        };
        Some(vec![object.get_mut(key)?])
    }
    match value {
        Value::Array(branches) => branches.iter_mut().collect(),
        Value::Object(object) => of_object(object).unwrap_or_default(),
        _ => Vec::new(),
    }
}
