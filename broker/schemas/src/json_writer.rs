//! Writes the JSON of a decoded record within limits, and keeps the path to a field for errors.

use std::fmt::{Display, Write as _};

use serde_json::Value;

use crate::limits::{Checked, short};

/// How deep the arrays and objects of a record can be nested. Parsers of JSON have limits too.
const DEPTH_MAX: usize = 100;
/// The JSON of a record can have this size, plus [`GROWTH_MAX`] bytes for each byte of the record, up to [`BYTES_MAX`].
const BYTES_MIN: usize = 64 * 1024;
const GROWTH_MAX: usize = 256;
/// The readable format also has the default values that Protobuf does not store.
const READABLE_GROWTH_MAX: usize = 4096;
const BYTES_MAX: usize = 32 * 1024 * 1024;
const PLACE: &str = "field '";

/// How Avro's logical types and Protobuf's well-known types appear in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Style {
    /// Logical types are their underlying types, and `Any` and `FieldMask` are ordinary messages.
    #[default]
    Standard,
    /// As people write them.
    Readable,
    /// What filters match besides `Readable`. It is `Standard`, except that no logical type appears as bytes: the bytes of a
    /// decimal can look like another number.
    Alternative,
    /// Filters also match this: `Readable` with the paths that programs use. A union does not name its branch, and a field of
    /// Protobuf has its name in the schema.
    ProgramPaths,
}

impl Style {
    pub(crate) fn is_readable(self) -> bool {
        matches!(self, Self::Readable | Self::ProgramPaths)
    }
}

/// Each value adds a byte or more, so the limit of the size also limits values that take no bytes in a record.
pub(crate) struct JsonWriter {
    text: String,
    bytes_max: usize,
    depth: usize,
    pub(crate) style: Style,
}

impl JsonWriter {
    pub(crate) fn for_record(bytes: &[u8], style: Style) -> Self {
        let growth = if style.is_readable() { READABLE_GROWTH_MAX } else { GROWTH_MAX };
        let bytes_max = bytes.len().saturating_mul(growth).saturating_add(BYTES_MIN).min(BYTES_MAX);
        Self { text: String::new(), bytes_max, depth: 0, style }
    }

    pub(crate) fn finish(self) -> String {
        self.text
    }

    /// Writes a number or a literal, after a comma if one is needed.
    pub(crate) fn plain(&mut self, value: impl Display) -> Checked {
        if !matches!(self.text.as_bytes().last(), None | Some(b'[' | b'{' | b':')) {
            self.text.push(',');
        }
        let _ = write!(self.text, "{value}");
        if self.text.len() > self.bytes_max {
            return Err(format!("its JSON is larger than {} bytes", self.bytes_max));
        }
        Ok(())
    }

    pub(crate) fn string(&mut self, text: &str) -> Checked {
        self.plain(serde_json::to_string(text).map_err(|error| error.to_string())?)
    }

    /// JSON has no numbers for NaN and infinity, so they are strings.
    pub(crate) fn float(&mut self, value: impl Into<f64> + std::fmt::Debug + Copy) -> Checked {
        match value.into() {
            f64::INFINITY => self.string("Infinity"),
            f64::NEG_INFINITY => self.string("-Infinity"),
            number if number.is_nan() => self.string("NaN"),
            _ => self.plain(format_args!("{value:?}")),
        }
    }

    pub(crate) fn key(&mut self, name: &str) -> Checked {
        self.string(name)?;
        self.text.push(':');
        Ok(())
    }

    pub(crate) fn array(&mut self, items: impl FnOnce(&mut Self) -> Checked) -> Checked {
        self.nested(('[', ']'), items)
    }

    pub(crate) fn object(&mut self, fields: impl FnOnce(&mut Self) -> Checked) -> Checked {
        self.nested(('{', '}'), fields)
    }

    /// As [`Self::object`], but after an error it has written nothing and returns false. The dropped text counts for the limit.
    pub(crate) fn try_object(&mut self, fields: impl FnOnce(&mut Self) -> Checked) -> Checked<bool> {
        let (length, depth) = (self.text.len(), self.depth);
        match self.object(fields) {
            Err(_) if self.text.len() <= self.bytes_max => {
                self.bytes_max -= self.text.len() - length;
                self.text.truncate(length);
                self.depth = depth;
                Ok(false)
            }
            written => written.map(|()| true),
        }
    }

    fn nested(&mut self, (open, close): (char, char), content: impl FnOnce(&mut Self) -> Checked) -> Checked {
        self.depth = deeper(self.depth)?;
        self.plain(open)?;
        content(self)?;
        self.text.push(close);
        self.depth -= 1;
        Ok(())
    }
}

pub(crate) fn deeper(depth: usize) -> Checked<usize> {
    if depth < DEPTH_MAX {
        Ok(depth + 1)
    } else {
        Err(format!("it is nested more than {DEPTH_MAX} levels deep"))
    }
}

/// Puts a field or a position before the path in an error.
pub(crate) fn within(name: impl Display, error: String) -> String {
    let name = short(&name.to_string());
    match error.strip_prefix(PLACE) {
        Some(_) if error.len() > 1000 => error,
        Some(rest) => format!("{PLACE}{name}.{rest}"),
        None => format!("{PLACE}{name}': {error}"),
    }
}

/// The error for a value of the wrong kind.
pub(crate) fn expected(what: &str, found: &Value) -> String {
    let found = match found {
        Value::Array(_) => "an array".to_owned(),
        Value::Object(_) => "an object".to_owned(),
        Value::String(text) => Value::from(short(text)).to_string(),
        other => other.to_string(),
    };
    format!("expected {what}, but found {found}")
}

/// A number, or one of the strings of [`JsonWriter::float`].
pub(crate) fn double_of(value: &Value) -> Checked<f64> {
    match value.as_str() {
        Some("NaN") => Ok(f64::NAN),
        Some("Infinity") => Ok(f64::INFINITY),
        Some("-Infinity") => Ok(f64::NEG_INFINITY),
        _ => value.as_f64().ok_or_else(|| expected("a number", value)),
    }
}

pub(crate) fn float_of(value: &Value) -> Checked<f32> {
    let double = double_of(value)?;
    let float = double as f32;
    if float.is_finite() == double.is_finite() {
        Ok(float)
    } else {
        Err(expected("a float of 32 bits", value))
    }
}
