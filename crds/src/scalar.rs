//! Values that YAML may contain without quotes: `retention.ms: 60000`, `cpu: 2`, `preallocate: true`.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A string, number or boolean. The schema of configs cannot exclude other values; see
/// [`Scalar::config_value`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Scalar {
    /// A boolean.
    Bool(bool),
    /// A whole number.
    Int(i64),
    /// Any other number.
    Float(f64),
    /// Text.
    Text(String),
    /// A list, a mapping or null.
    Other(Value),
}

impl Scalar {
    /// The value of a Kafka config as text. Returns a message for a list, a mapping or null, and for a number with a unit.
    pub fn config_value(&self, name: &str) -> Result<String, String> {
        match self {
            Self::Other(Value::Array(items)) => {
                let text = |item: &Value| item.as_str().map_or_else(|| item.to_string(), str::to_owned);
                let joined = items.iter().map(text).collect::<Vec<_>>().join(",");
                Err(format!("{name} is a list; use a string instead: \"{joined}\""))
            }
            Self::Other(value) => Err(format!("{name} must be a string, a number or a boolean, not {value}")),
            scalar => {
                let text = scalar.to_string();
                match number_without_unit(name, &text) {
                    Some(number) => {
                        Err(format!("{name} is a number without a unit; use {number} instead of {text}"))
                    }
                    None => Ok(text),
                }
            }
        }
    }
}

/// The number for a text with a unit, such as `7d` for `retention.ms` and `1GiB` for `segment.bytes`.
fn number_without_unit(name: &str, text: &str) -> Option<u64> {
    let unit_at = text.find(|letter: char| !letter.is_ascii_digit())?;
    let (number, unit) = (text[..unit_at].parse::<u64>().ok()?, text[unit_at..].trim().to_lowercase());
    let size = if name.ends_with(".ms") {
        match unit.as_str() {
            "ms" => 1,
            "s" => 1000,
            "m" | "min" => 60_000,
            "h" => 3_600_000,
            "d" => 86_400_000,
            "w" => 604_800_000,
            _ => return None,
        }
    } else if name.ends_with(".bytes") {
        match unit.trim_end_matches('b').trim_end_matches('i') {
            "k" => 1 << 10,
            "m" => 1 << 20,
            "g" => 1 << 30,
            "t" => 1 << 40,
            _ => return None,
        }
    } else {
        return None;
    };
    number.checked_mul(size)
}

impl fmt::Display for Scalar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(value) => write!(f, "{value}"),
            Self::Int(value) => write!(f, "{value}"),
            // Helm and JavaScript round the largest number, which is Kafka's "never", to the next float.
            Self::Float(value) if value.to_bits() == (i64::MAX as f64).to_bits() => write!(f, "{}", i64::MAX),
            Self::Float(value) => write!(f, "{value}"),
            Self::Text(value) => f.write_str(value),
            Self::Other(value) => write!(f, "{value}"),
        }
    }
}

impl From<&str> for Scalar {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<i64> for Scalar {
    fn from(number: i64) -> Self {
        Self::Int(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scalars_become_text() {
        let values: Vec<Scalar> = serde_yaml::from_str("[60000, 0.5, true, 'compact', -1]").unwrap();
        let texts: Vec<String> = values.iter().map(Scalar::to_string).collect();
        assert_eq!(texts, ["60000", "0.5", "true", "compact", "-1"]);
    }

    #[test]
    fn the_largest_number_survives_a_float() {
        for rounded in ["9223372036854776000", "9223372036854775808", "9.223372036854776e+18"] {
            assert_eq!(serde_yaml::from_str::<Scalar>(rounded).unwrap().to_string(), "9223372036854775807");
        }
        assert_eq!(Scalar::Float(1e19).to_string(), "10000000000000000000");
    }

    #[test]
    fn lists_and_mappings_are_not_config_values() {
        let value = |yaml: &str| serde_yaml::from_str::<Scalar>(yaml).unwrap().config_value("cleanup.policy");
        assert_eq!(value("compact"), Ok("compact".to_owned()));
        assert_eq!(
            value("[compact, delete]"),
            Err("cleanup.policy is a list; use a string instead: \"compact,delete\"".to_owned())
        );
        for (other, shown) in [("{a: 1}", r#"{"a":1}"#), ("null", "null")] {
            let expected = format!("cleanup.policy must be a string, a number or a boolean, not {shown}");
            assert_eq!(value(other), Err(expected));
        }
    }

    #[test]
    fn numbers_have_no_units() {
        let message = |name, text: &str| Scalar::from(text).config_value(name).unwrap_err();
        let expected = "retention.ms is a number without a unit; use 604800000 instead of 7d";
        assert_eq!(message("retention.ms", "7d"), expected);
        assert!(message("segment.bytes", "1 GiB").contains("use 1073741824 "));
        for (name, text) in [("retention.ms", "604800000"), ("retention.ms", "-1"), ("cleanup.policy", "7d")]
        {
            assert_eq!(Scalar::from(text).config_value(name).as_deref(), Ok(text));
        }
    }
}
