//! What the plain keywords of JSON Schema say about values: their kinds, their enumeration and their bounds.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::io;

use serde::Serialize as _;
use serde_json::ser::{CompactFormatter, Formatter, Serializer};
use serde_json::{Number, Value};

use super::elements;
use crate::limits::{Budget, Checked};

/// A set of kinds of values, as bits.
pub(super) type Kinds = u8;
const NULL: Kinds = 1;
const BOOLEAN: Kinds = 2;
pub(super) const INTEGER: Kinds = 4;
/// The numbers that are not integers.
const FRACTION: Kinds = 8;
pub(super) const NUMBER: Kinds = INTEGER | FRACTION;
pub(super) const STRING: Kinds = 16;
pub(super) const ARRAY: Kinds = 32;
pub(super) const OBJECT: Kinds = 64;
pub(super) const ANY: Kinds = 127;

const TYPES: [(&str, Kinds); 7] = [
    ("null", NULL),
    ("boolean", BOOLEAN),
    ("number", NUMBER),
    ("integer", INTEGER),
    ("string", STRING),
    ("array", ARRAY),
    ("object", OBJECT),
];

pub(super) fn kinds_of_type(name: &Value) -> Kinds {
    TYPES.iter().find(|(known, _)| name == known).map_or(0, |(_, kinds)| *kinds)
}

pub(super) fn describe(mut kinds: Kinds) -> String {
    let mut names = Vec::new();
    for (name, named) in TYPES {
        if kinds & named != 0 && (named != NUMBER || kinds & FRACTION != 0) {
            names.push(name);
            kinds &= !named;
        }
    }
    names.join(" or ")
}

pub(super) fn kind(value: &Value) -> Kinds {
    match value {
        Value::Null => NULL,
        Value::Bool(_) => BOOLEAN,
        Value::Number(number) if number.as_f64().is_some_and(|it| it.fract() == 0.0) => INTEGER,
        Value::Number(_) => FRACTION,
        Value::String(_) => STRING,
        Value::Array(_) => ARRAY,
        Value::Object(_) => OBJECT,
    }
}

/// The lists of `enum` and `const`.
fn lists(schema: &Value) -> impl Iterator<Item = &[Value]> {
    schema.get("enum").map(elements).into_iter().chain(schema.get("const").map(std::slice::from_ref))
}

/// The kinds that the schema's own `type`, `enum` and `const` allow.
pub(super) fn kinds(schema: &Value, budget: &mut Budget) -> Checked<Kinds> {
    let mut kinds = if *schema == false { 0 } else { ANY };
    if let Some(names) = schema.get("type").map(elements) {
        budget.spend(names.len())?;
        kinds &= names.iter().fold(0, |kinds, name| kinds | kinds_of_type(name));
    }
    for list in lists(schema) {
        budget.spend(list.len())?;
        kinds &= list.iter().fold(0, |kinds, value| kinds | kind(value));
    }
    Ok(kinds)
}

/// Writes 1.0 as 1.
struct WholeNumbers;

impl Formatter for WholeNumbers {
    fn write_f64<W: ?Sized + io::Write>(&mut self, writer: &mut W, number: f64) -> io::Result<()> {
        match whole(number) {
            Some(whole) => self.write_i128(writer, whole),
            None => CompactFormatter.write_f64(writer, number),
        }
    }
}

/// `None` also beyond the integers that the parser keeps exact.
fn whole(number: f64) -> Option<i128> {
    (number.fract() == 0.0 && number.abs() < 1e20).then_some(number as i128)
}

fn integer(number: &Number) -> Option<i128> {
    number.as_i128().or_else(|| whole(number.as_f64()?))
}

/// A value as JSON, which is the same for equal values.
pub(super) fn text(value: &Value, budget: &mut Budget) -> Checked<String> {
    let mut text = Vec::new();
    value
        .serialize(&mut Serializer::with_formatter(&mut text, WholeNumbers))
        .map_err(|error| error.to_string())?;
    budget.spend(2 + text.len() / 8)?;
    String::from_utf8(text).map_err(|error| error.to_string())
}

/// The digits of a number without its sign, and the power of ten by which they are multiplied.
fn decimal(number: &Number) -> Option<(u128, i32)> {
    let text = match number.as_i128() {
        Some(integer) => format!("{:e}", integer.unsigned_abs()),
        None => format!("{:e}", number.as_f64()?.abs()),
    };
    let (digits, exponent) = text.split_once('e')?;
    let digits = digits.replace('.', "");
    Some((digits.parse().ok()?, exponent.parse::<i32>().ok()? + 1 - digits.len() as i32))
}

pub(super) fn is_multiple(number: &Number, divisor: &Number) -> bool {
    if let Some((number, divisor)) = number.as_i128().zip(divisor.as_i128()) {
        return number.checked_rem(divisor) == Some(0);
    }
    // 19.99 / 0.01 is not whole in binary. For a large quotient, the allowance for that would accept every number.
    let quotient = number.as_f64().unwrap_or_default() / divisor.as_f64().unwrap_or(1.0);
    if quotient.abs() < 1e12 {
        return (quotient - quotient.round()).abs() <= quotient.abs() * 4.0 * f64::EPSILON;
    }
    let Some(((digits, exponent), (divisor @ 1.., scale))) = decimal(number).zip(decimal(divisor)) else {
        return false;
    };
    // The divisor has at most 64 factors 2 or 5, so further zeros change nothing.
    exponent >= scale && (scale..exponent).take(64).fold(digits % divisor, |rest, _| rest * 10 % divisor) == 0
}

/// The values of these kinds that all `schemas` list. `None` if they allow unlisted values.
pub(super) fn listed(
    schemas: &[&Value],
    kinds: Kinds,
    budget: &mut Budget,
) -> Checked<Option<BTreeSet<String>>> {
    let few = [Value::Null, true.into(), false.into()];
    let few = (kinds & !(NULL | BOOLEAN) == 0).then_some(&few[..]);
    let mut common: Option<BTreeSet<String>> = None;
    for list in schemas.iter().flat_map(|schema| lists(schema)).chain(few) {
        budget.spend(list.len())?;
        let texts = list.iter().filter(|value| kind(value) & kinds != 0).map(|value| text(value, budget));
        let mut texts = texts.collect::<Checked<BTreeSet<_>>>()?;
        texts.retain(|text| common.as_ref().is_none_or(|common| common.contains(text)));
        common = Some(texts);
    }
    Ok(common)
}

/// The keywords that bound a value or its size: the kinds that they apply to, and on which side the values are.
pub(super) const BOUNDS: [(&str, Option<&str>, Kinds, Ordering); 8] = [
    ("minimum", Some("exclusiveMinimum"), NUMBER, Ordering::Greater),
    ("maximum", Some("exclusiveMaximum"), NUMBER, Ordering::Less),
    ("minLength", None, STRING, Ordering::Greater),
    ("maxLength", None, STRING, Ordering::Less),
    ("minItems", None, ARRAY, Ordering::Greater),
    ("maxItems", None, ARRAY, Ordering::Less),
    ("minProperties", None, OBJECT, Ordering::Greater),
    ("maxProperties", None, OBJECT, Ordering::Less),
];

/// The bounds of a schema on one side, and whether each is exclusive. In draft 4, the exclusive keyword is a flag.
pub(super) fn bounds<'a>(
    schema: &'a Value,
    keyword: &str,
    exclusive: Option<&str>,
) -> impl Iterator<Item = (&'a Number, bool)> + use<'a> {
    let exclusive = exclusive.and_then(|keyword| schema.get(keyword));
    let plain = schema
        .get(keyword)
        .and_then(Value::as_number)
        .map(|it| (it, exclusive.is_some_and(|it| *it == true)));
    plain.into_iter().chain(exclusive.and_then(Value::as_number).map(|it| (it, true)))
}

pub(super) fn order(left: &Number, right: &Number) -> Option<Ordering> {
    match integer(left).zip(integer(right)) {
        Some((left, right)) => Some(left.cmp(&right)),
        None => left.as_f64().partial_cmp(&right.as_f64()),
    }
}
