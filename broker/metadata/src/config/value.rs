//! Parsed values of settings, and errors with Kafka's messages (`ConfigDef.parseType`, `ConfigException`).

use std::fmt;

use super::def::{ConfigType, Scope};
use super::lookup::KEY_BYTES_MAX;

/// A parsed value.
#[derive(Debug, Clone, PartialEq)]
pub enum ConfigValue {
    /// A boolean.
    Boolean(bool),
    /// An int, short or long.
    Integer(i64),
    /// A fraction.
    Double(f64),
    /// Text, or a password.
    Text(String),
    /// A list of texts.
    List(Vec<String>),
}

impl ConfigValue {
    /// Parses `text`. The error is Kafka's message.
    pub(super) fn parse(kind: ConfigType, text: &str) -> Result<Self, String> {
        let trimmed = text.trim();
        let not_a_number = || format!("Not a number of type {}", kind.name());
        let integer = |min: i64, max: i64| match trimmed.parse::<i64>() {
            Ok(number) if (min..=max).contains(&number) => Ok(Self::Integer(number)),
            _ => Err(not_a_number()),
        };
        match kind {
            ConfigType::Boolean if trimmed.eq_ignore_ascii_case("true") => Ok(Self::Boolean(true)),
            ConfigType::Boolean if trimmed.eq_ignore_ascii_case("false") => Ok(Self::Boolean(false)),
            ConfigType::Boolean => Err("Expected value to be either true or false".to_owned()),
            ConfigType::Int => integer(i64::from(i32::MIN), i64::from(i32::MAX)),
            ConfigType::Short => integer(i64::from(i16::MIN), i64::from(i16::MAX)),
            ConfigType::Long => integer(i64::MIN, i64::MAX),
            ConfigType::Double => match trimmed.parse::<f64>() {
                Ok(number) if number.is_finite() => Ok(Self::Double(number)),
                _ => Err(not_a_number()),
            },
            ConfigType::String | ConfigType::Password => Ok(Self::Text(trimmed.to_owned())),
            ConfigType::List if trimmed.is_empty() => Ok(Self::List(Vec::new())),
            ConfigType::List => {
                Ok(Self::List(trimmed.split(',').map(|element| element.trim().to_owned()).collect()))
            }
        }
    }

    /// The value, if it is a boolean.
    #[must_use]
    pub fn as_bool(&self) -> Option<bool> {
        match self {
            Self::Boolean(value) => Some(*value),
            _ => None,
        }
    }

    /// The value, if it is an integer.
    #[must_use]
    pub fn as_i64(&self) -> Option<i64> {
        match self {
            Self::Integer(value) => Some(*value),
            _ => None,
        }
    }

    /// The value, if it is a fraction.
    #[must_use]
    pub fn as_f64(&self) -> Option<f64> {
        match self {
            Self::Double(value) => Some(*value),
            _ => None,
        }
    }

    /// The value, if it is a text.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::Text(value) => Some(value),
            _ => None,
        }
    }

    /// The elements of a list, or the text.
    pub fn elements(&self) -> impl Iterator<Item = &str> {
        let elements = match self {
            Self::List(list) => &list[..],
            Self::Text(text) => std::slice::from_ref(text),
            _ => &[],
        };
        elements.iter().map(String::as_str)
    }
}

/// Formats the value as Kafka's `ConfigDef.convertToString`.
impl fmt::Display for ConfigValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Boolean(value) => write!(f, "{value}"),
            Self::Integer(value) => write!(f, "{value}"),
            Self::Double(value) => write!(f, "{value:?}"),
            Self::Text(value) => f.write_str(value),
            Self::List(value) => f.write_str(&value.join(",")),
        }
    }
}

/// An invalid setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The value has the wrong type or violates the setting's rule.
    #[error("Invalid value {value} for configuration {name}: {rule}")]
    Invalid {
        /// Name of the setting.
        name: &'static str,
        /// The value, or the invalid element of a list. Passwords are hidden.
        value: String,
        /// The violated rule.
        rule: String,
    },
    /// The setting does not exist.
    #[error("Unknown {} config name: {name}", match scope { Scope::Topic => "topic", Scope::Broker => "broker" })]
    Unknown {
        /// The unknown name.
        name: String,
        /// The resource on which it is set.
        scope: Scope,
        /// The most similar name, if any.
        nearest: Option<&'static str>,
    },
    /// A setting of Kafka that is not supported and cannot be ignored safely.
    #[error("Configuration {name} is not supported: {reason}")]
    Unsupported {
        /// Name of the setting.
        name: &'static str,
        /// Why it cannot be ignored.
        reason: &'static str,
    },
    /// Two values contradict each other.
    #[error("{0}")]
    Conflict(String),
    /// The name has more than [`KEY_BYTES_MAX`] bytes.
    #[error("The config name {start}... has {bytes} bytes; the limit is {KEY_BYTES_MAX}")]
    NameTooLong {
        /// Its first characters.
        start: String,
        /// Its length.
        bytes: usize,
    },
}

impl ConfigError {
    /// A suggestion for the user.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Unknown { nearest: Some(nearest), .. } => Some(format!("did you mean {nearest}?")),
            _ => None,
        }
    }
}
