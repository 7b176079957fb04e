//! Gives scalars without quotes the type that kubectl gives them. It reads YAML 1.1, and serde_yaml reads YAML 1.2.

use serde_json::Value;

/// The value of `scalar`, which is a part of `document` as the parser returned it.
pub(super) fn resolve(document: &str, scalar: &str) -> Value {
    let resolved = boolean(scalar).or_else(|| number(scalar));
    resolved.filter(|_| is_plain(document, scalar)).unwrap_or_else(|| scalar.into())
}

/// Whether a scalar has neither quotes nor the tag `!!str`. The parser does not tell, but its position does.
pub(super) fn is_plain(document: &str, scalar: &str) -> bool {
    let Some(start) = scalar.as_ptr().addr().checked_sub(document.as_ptr().addr()) else { return false };
    let (Some(before), Some(after)) = (document.get(..start), document.get(start + scalar.len()..)) else {
        return false;
    };
    !after.starts_with(['"', '\'']) && !before.ends_with("!!str ")
}

fn boolean(text: &str) -> Option<Value> {
    match text {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "true" | "True" | "TRUE" => {
            Some(true.into())
        }
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "false" | "False" | "FALSE" => {
            Some(false.into())
        }
        _ => None,
    }
}

/// Underscores are ignored, and a leading zero means octal.
fn number(text: &str) -> Option<Value> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if !unsigned.starts_with(|letter: char| letter.is_ascii_digit() || letter == '.') {
        return None;
    }
    let sign = if text.starts_with('-') { "-" } else { "" };
    let unsigned = unsigned.replace('_', "").to_ascii_lowercase();
    let (radix, digits) = [(16, "0x"), (8, "0o"), (2, "0b"), (8, "0")]
        .into_iter()
        .find_map(|(radix, prefix)| Some((radix, unsigned.strip_prefix(prefix)?)))
        .unwrap_or((10, &unsigned));
    match i64::from_str_radix(&format!("{sign}{digits}"), radix) {
        Ok(integer) if !digits.starts_with(['+', '-']) => Some(integer.into()),
        _ => float(format!("{sign}{unsigned}").parse().ok()?),
    }
}

/// kubectl sends `3.0` and `6e4` as integers. JSON has no value for infinity and NaN.
pub(super) fn float(number: f64) -> Option<Value> {
    let is_integer = number.fract() == 0.0 && number.abs() < i64::MAX as f64;
    if is_integer {
        Some((number as i64).into())
    } else {
        serde_json::Number::from_f64(number).map(Value::Number)
    }
}
