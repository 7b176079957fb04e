//! Parses JSON Schemas of the drafts 4 to 2020-12, and resolves `$ref` within a schema and its references. Nothing is fetched.

mod compatibility;
mod validator;
mod values;

use std::collections::{HashMap, HashSet};

use percent_encoding::percent_decode_str;
use serde_json::Value;

pub(crate) use self::compatibility::{compare, lenient_problems};
pub(crate) use self::validator::Validator;
use crate::json_text;
use crate::limits::{Budget, Checked, short};
use crate::schema::Imports;

pub(crate) struct Schema {
    pub(crate) root: Value,
    imports: Vec<(String, Value)>,
}

/// The target of each `$ref`, by the [`address`] of the schema that has it.
type Links<'a> = HashMap<usize, &'a Value>;

/// Tells a part of a document from equal parts elsewhere.
fn address(value: &Value) -> usize {
    std::ptr::from_ref(value).addr()
}

/// What the value of a keyword is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    /// One schema or an array of them.
    Schemas,
    /// An object whose values are schemas.
    NamedSchemas,
    /// It restricts values, and contains no schema.
    Plain,
}

/// `None` for annotations and unknown keywords, which do not restrict values.
fn shape(keyword: &str) -> Option<Shape> {
    Some(match keyword {
        "allOf"
        | "anyOf"
        | "oneOf"
        | "not"
        | "if"
        | "then"
        | "else"
        | "items"
        | "prefixItems"
        | "additionalItems"
        | "contains"
        | "additionalProperties"
        | "propertyNames"
        | "unevaluatedItems"
        | "unevaluatedProperties" => Shape::Schemas,
        "properties" | "patternProperties" | "dependencies" | "dependentSchemas" => Shape::NamedSchemas,
        "type" | "enum" | "const" | "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum"
        | "multipleOf" | "minLength" | "maxLength" | "pattern" | "format" | "minItems" | "maxItems"
        | "uniqueItems" | "minContains" | "maxContains" | "required" | "minProperties" | "maxProperties"
        | "dependentRequired" | "$ref" | "$dynamicRef" | "$recursiveRef" => Shape::Plain,
        _ => return None,
    })
}

/// The elements of an array, or else the value itself.
fn elements(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

impl Schema {
    /// Also returns the text to store.
    pub(crate) fn parse(text: &str, imports: &Imports<'_>, budget: &mut Budget) -> Checked<(Self, String)> {
        let import = |(name, text): &(&str, &str)| match json_text::parse(text) {
            Ok((value, _)) => Ok(((*name).to_owned(), value)),
            Err(reason) => Err(format!("reference '{}': {reason}", short(name))),
        };
        let (root, text) = json_text::parse(text)?;
        let schema = Self { root, imports: imports.iter().map(import).collect::<Checked<_>>()? };
        schema.link(budget)?;
        Ok((schema, text))
    }

    /// Checks all keywords, and finds the target of each `$ref`.
    fn link(&self, budget: &mut Budget) -> Checked<Links<'_>> {
        let mut linker = Linker::default();
        for (name, document) in &self.imports {
            linker.resources.insert(name, (document, document));
            linker.visit(document, (document, document), short(name), budget)?;
        }
        linker.visit(&self.root, (&self.root, &self.root), "#".to_owned(), budget)?;
        let mut links = Links::new();
        while let Some((source, target, scope)) = linker.unresolved.pop() {
            budget.read(target)?;
            let (found, scope) = linker.resolve(target, scope).ok_or_else(|| {
                format!(
                    "the $ref '{}' is not in the schema or its references, and is never fetched",
                    short(target)
                )
            })?;
            links.insert(address(source), found);
            linker.visit(found, scope, short(target), budget)?;
        }
        Ok(links)
    }
}

/// The nearest enclosing schema with an `$id`, and the whole document.
type Scope<'a> = (&'a Value, &'a Value);

#[derive(Default)]
struct Linker<'a> {
    /// By `$id`, and by the name of a reference.
    resources: HashMap<&'a str, Scope<'a>>,
    /// By the address of the resource and the name.
    anchors: HashMap<(usize, &'a str), &'a Value>,
    visited: HashSet<usize>,
    unresolved: Vec<(&'a Value, &'a str, Scope<'a>)>,
}

fn id(schema: &Value) -> Option<&str> {
    schema.get("$id").or_else(|| schema.get("id"))?.as_str()
}

impl<'a> Linker<'a> {
    fn visit(
        &mut self,
        schema: &'a Value,
        mut scope: Scope<'a>,
        path: String,
        budget: &mut Budget,
    ) -> Checked {
        budget.read(&path)?;
        let keywords = match schema {
            Value::Object(keywords) if self.visited.insert(address(schema)) => keywords,
            Value::Object(_) | Value::Bool(_) => return Ok(()),
            _ => return Err(format!("{path} must be an object, true or false")),
        };
        if let Some(id) = id(schema).filter(|id| !id.is_empty() && !id.starts_with('#')) {
            scope.0 = schema;
            self.resources.insert(id.trim_end_matches('#'), scope);
        }
        let anchors = ["$anchor", "$dynamicAnchor"].map(|key| schema.get(key).and_then(Value::as_str));
        for anchor in anchors.into_iter().chain([id(schema).and_then(|id| id.strip_prefix('#'))]).flatten() {
            self.anchors.insert((address(scope.0), anchor), schema);
        }
        for (keyword, value) in keywords {
            check(keyword, value).map_err(|expected| format!("{path}/{keyword} must be {expected}"))?;
            let is_definitions = keyword == "definitions" || keyword == "$defs";
            match (if is_definitions { Some(Shape::NamedSchemas) } else { shape(keyword) }, value) {
                (Some(Shape::Schemas), _) => {
                    for element in elements(value) {
                        self.visit(element, scope, format!("{path}/{keyword}"), budget)?;
                    }
                }
                (Some(Shape::NamedSchemas), Value::Object(named)) => {
                    for (name, value) in
                        named.iter().filter(|it| !(keyword == "dependencies" && it.1.is_array()))
                    {
                        self.visit(value, scope, format!("{path}/{keyword}/{}", short(name)), budget)?;
                    }
                }
                (_, Value::String(target)) if keyword == "$ref" => {
                    self.unresolved.push((schema, target, scope))
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn resolve(&self, target: &str, mut scope: Scope<'a>) -> Option<(&'a Value, Scope<'a>)> {
        let (name, fragment) = target.split_once('#').unwrap_or((target, ""));
        if !name.is_empty() {
            let absolute = id(scope.0).and_then(|base| join(base, name));
            let names = [absolute.as_deref(), Some(name), name.strip_prefix("./")];
            scope = *names.into_iter().flatten().find_map(|name| self.resources.get(name))?;
        }
        let fragment = percent_decode_str(fragment).decode_utf8().ok()?;
        let found = if fragment.is_empty() || fragment.starts_with('/') {
            // Generators give each property an `$id`, and still point from the top of the document.
            scope.0.pointer(&fragment).or_else(|| scope.1.pointer(&fragment))
        } else {
            self.anchors.get(&(address(scope.0), &*fragment)).copied()
        };
        Some((found?, scope))
    }
}

/// Resolves a relative path against the URL `base`.
fn join(base: &str, mut path: &str) -> Option<String> {
    if path.contains(':') || base.len() > 2048 {
        return None;
    }
    if path.starts_with('/') {
        let origin: Vec<_> = base.split('/').take(3).collect();
        return Some(origin.join("/") + path);
    }
    let mut directory = base.rsplit_once('/')?.0;
    while let Some(rest) = path.strip_prefix("../") {
        (directory, path) = (directory.rsplit_once('/')?.0, rest);
    }
    Some(format!("{directory}/{}", path.trim_start_matches("./")))
}

/// Fails with what the keyword needs.
fn check(keyword: &str, value: &Value) -> Result<(), &'static str> {
    let (is_valid, expected) = match keyword {
        "type" => (
            elements(value).iter().all(|name| values::kinds_of_type(name) != 0),
            "null, boolean, integer, number, string, array or object, or an array of these",
        ),
        "properties" | "patternProperties" | "dependencies" | "dependentSchemas" | "dependentRequired"
        | "definitions" | "$defs" => (value.is_object(), "an object"),
        "allOf" | "anyOf" | "oneOf" | "prefixItems" | "enum" => (value.is_array(), "an array"),
        "not"
        | "if"
        | "then"
        | "else"
        | "additionalItems"
        | "contains"
        | "additionalProperties"
        | "propertyNames" => (!value.is_array(), "an object, true or false"),
        "required" => {
            (value.as_array().is_some_and(|it| it.iter().all(Value::is_string)), "an array of strings")
        }
        "minimum" | "maximum" => (value.is_number(), "a number"),
        "exclusiveMinimum" | "exclusiveMaximum" => (value.is_number() || value.is_boolean(), "a number"),
        "multipleOf" => (value.as_f64().is_some_and(|it| it > 0.0), "a number above 0"),
        "minLength" | "maxLength" | "minItems" | "maxItems" | "minProperties" | "maxProperties" => (
            value.as_f64().is_some_and(|it| it >= 0.0 && it.fract() == 0.0),
            "a whole number that is not negative",
        ),
        "pattern" | "format" | "$ref" | "$schema" => (value.is_string(), "a string"),
        "uniqueItems" => (value.is_boolean(), "true or false"),
        _ => return Ok(()),
    };
    if is_valid { Ok(()) } else { Err(expected) }
}
