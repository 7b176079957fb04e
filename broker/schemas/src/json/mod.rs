//! Parses JSON Schemas of the drafts 4 to 2020-12.

mod compatibility;
mod draft;
mod link;
mod pattern;
mod rules;
mod validator;
mod values;

use std::collections::HashMap;

use serde_json::Value;

pub(crate) use self::compatibility::{compare, lenient_problems};
use self::link::Linker;
pub(crate) use self::rules::Validator;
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
        Ok(Linker::of(self, budget)?.links)
    }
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
