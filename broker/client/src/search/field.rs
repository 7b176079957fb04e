//! Conditions on a field of a JSON value, such as `customer.id>=7`.

use std::cmp::Ordering;
use std::fmt;

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use serde::de::{Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// The most names in the path of a JSON field. A value is parsed once for each of them.
const PATH_NAMES_MAX: usize = 16;

#[derive(Debug, Clone, Copy)]
enum Operator {
    Equal,
    NotEqual,
    Order(fn(Ordering) -> bool),
}

#[derive(Debug, Clone)]
pub(super) struct FieldTest {
    path: String,
    operator: Operator,
    expected: String,
    /// The content of `expected` if that is a JSON string.
    unquoted: Option<String>,
    number: Option<Number>,
    time: Option<Moment>,
}

impl FieldTest {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let usage = "expected PATH=VALUE, such as customer.id=7, or one of the operators != < <= > >=";
        let sign = text.find('=').or_else(|| text.find(['<', '>'])).ok_or(usage)?;
        let (start, expected) = text.split_at(sign + 1);
        let (operator, length) = match start.as_bytes() {
            [.., b'!', b'='] => (Operator::NotEqual, 2),
            [.., b'<', b'='] => (Operator::Order(Ordering::is_le), 2),
            [.., b'>', b'='] => (Operator::Order(Ordering::is_ge), 2),
            [.., b'<'] => (Operator::Order(Ordering::is_lt), 1),
            [.., b'>'] => (Operator::Order(Ordering::is_gt), 1),
            _ => (Operator::Equal, 1),
        };
        let path = &start[..start.len() - length];
        let is_mistyped = !matches!(operator, Operator::Equal) && expected.starts_with(['<', '>', '=', ' ']);
        if path.is_empty() || is_mistyped {
            return Err(usage.to_owned());
        }
        if path.split('.').count() > PATH_NAMES_MAX {
            return Err(format!("the path has more than {PATH_NAMES_MAX} names"));
        }
        // Users of jq and JSONPath would silently find nothing.
        if path.starts_with('.') || path.starts_with("$.") || path.ends_with(' ') || path.contains('[') {
            return Err("write the path as names with dots, such as items.sku=7".to_owned());
        }
        let (unquoted, number) = (string_of(expected), Number::parse(expected));
        let time = Moment::parse(unquoted.as_deref().unwrap_or(expected));
        Ok(Self { path: path.to_owned(), operator, expected: expected.to_owned(), unquoted, number, time })
    }

    pub(super) fn matches(&self, forms: &[&RawValue]) -> bool {
        let any = |accepts: &dyn Fn(&str) -> bool| {
            forms.iter().any(|json| Field { path: Some(&self.path), accepts }.is_in(json))
        };
        match self.operator {
            Operator::Equal => any(&|value| self.equals(value)),
            Operator::NotEqual => any(&|_| true) && !any(&|value| self.equals(value)),
            Operator::Order(accepts) => any(&|value| self.compare(value).is_some_and(accepts)),
        }
    }

    fn equals(&self, json: &str) -> bool {
        match string_of(json) {
            Some(text) if let Some(unquoted) = &self.unquoted => text == self.expected || text == *unquoted,
            Some(text) => {
                text == self.expected
                    || self
                        .time
                        .is_some_and(|time| Moment::parse(&text).is_some_and(|found| found.is_same(time)))
            }
            None => json == self.expected || self.compare(json) == Some(Ordering::Equal),
        }
    }

    fn compare(&self, json: &str) -> Option<Ordering> {
        let text = string_of(json);
        match &self.number {
            // Protobuf's numbers of 64 bits are strings.
            Some(number) => Some(Number::parse(text.as_deref().unwrap_or(json))?.compare(number)),
            None => Some(self.compare_text(&text?)),
        }
    }

    fn compare_text(&self, text: &str) -> Ordering {
        let expected = self.unquoted.as_deref().unwrap_or(&self.expected);
        // Protobuf's durations, such as `1.5s`.
        let seconds = |text: &str| Number::parse(text.strip_suffix('s')?);
        self.time
            .and_then(|time| Moment::parse(text)?.compare(time))
            .or_else(|| Some(seconds(text)?.compare(&seconds(expected)?)))
            .unwrap_or_else(|| text.cmp(expected))
    }
}

fn string_of(json: &str) -> Option<String> {
    json.starts_with('"').then(|| serde_json::from_str(json).ok())?
}

/// A date, a time of day or both, in ISO 8601.
#[derive(Debug, Clone, Copy)]
struct Moment {
    date: Option<Date>,
    time: Option<Time>,
    offset: Option<Offset>,
}

impl Moment {
    fn parse(text: &str) -> Option<Self> {
        match text.as_bytes() {
            [_, _, _, _, b'-', ..] => {
                let pieces = Pieces::parse(text).ok()?;
                Some(Self {
                    date: Some(pieces.date()),
                    time: pieces.time(),
                    offset: pieces.to_numeric_offset(),
                })
            }
            [_, _, b':', ..] if !text.contains(['+', '-', '[']) => {
                Some(Self { date: None, time: Some(text.parse().ok()?), offset: None })
            }
            _ => None,
        }
    }

    /// Unless both have an offset, they are compared as they are written.
    fn compare(self, other: Self) -> Option<Ordering> {
        let civil = |moment: Self| {
            DateTime::from_parts(moment.date.unwrap_or(Date::ZERO), moment.time.unwrap_or(Time::MIN))
        };
        let shift =
            self.offset.zip(other.offset).map(|(own, other)| own.duration_since(other)).unwrap_or_default();
        (self.date.is_some() == other.date.is_some())
            .then(|| civil(self).duration_since(civil(other)).cmp(&shift))
    }

    fn is_same(self, other: Self) -> bool {
        self.time.is_some() == other.time.is_some() && self.compare(other) == Some(Ordering::Equal)
    }
}

/// A number with all its digits, because floating point would confuse large ids.
#[derive(Debug, Clone)]
struct Number {
    sign: i8,
    /// The power of ten of the first digit, and the digits without outer zeros.
    magnitude: (i64, String),
}

impl Number {
    fn parse(text: &str) -> Option<Self> {
        let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = [whole, fraction].concat();
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let digits = digits.trim_start_matches('0');
        let power =
            i64::from(exponent.parse::<i32>().ok()?) + digits.len() as i64 - fraction.len() as i64 - 1;
        let sign = if digits.is_empty() { 0 } else { sign };
        Some(Self { sign, magnitude: (power, digits.trim_end_matches('0').to_owned()) })
    }

    fn compare(&self, other: &Self) -> Ordering {
        match (self.sign, other.sign) {
            (1, 1) => self.magnitude.cmp(&other.magnitude),
            (-1, -1) => other.magnitude.cmp(&self.magnitude),
            _ => self.sign.cmp(&other.sign),
        }
    }
}

/// Looks for a field without building a tree, which would take many times the memory of the record.
#[derive(Clone, Copy)]
struct Field<'a> {
    /// The rest of the path; `None` at the field itself.
    path: Option<&'a str>,
    accepts: &'a dyn Fn(&str) -> bool,
}

impl Field<'_> {
    fn is_in(self, json: &RawValue) -> bool {
        let text = json.get();
        match (text.as_bytes().first(), self.path) {
            (_, None) if (self.accepts)(text) => true,
            (Some(b'['), _) | (Some(b'{'), Some(_)) => {
                serde_json::Deserializer::from_str(text).deserialize_any(self).unwrap_or(false)
            }
            _ => false,
        }
    }
}

impl<'de> Visitor<'de> for Field<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<bool, A::Error> {
        let mut is_found = false;
        while let Some((name, value)) = fields.next_entry::<String, &RawValue>()? {
            // A name may contain dots itself.
            let path = match self.path.and_then(|path| path.strip_prefix(name.as_str())) {
                Some("") => None,
                Some(rest) if rest.starts_with('.') => Some(&rest[1..]),
                _ => continue,
            };
            is_found = is_found || Self { path, ..self }.is_in(value);
        }
        Ok(is_found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<bool, A::Error> {
        let mut is_found = false;
        while let Some(element) = elements.next_element::<&RawValue>()? {
            // Arrays in arrays are left out, so that the path limits the recursion.
            is_found = is_found || (!element.get().starts_with('[') && self.is_in(element));
        }
        Ok(is_found)
    }
}
