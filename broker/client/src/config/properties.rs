//! Property pairs as the user gave them. Each method reads a key, checks its value and stores it in a field
//! that already contains the default.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::sasl::LIBRDKAFKA_KEYS;
use super::secrets;
use crate::error::ClientError;

/// All properties of Kafka's producers, consumers and admin clients.
const KAFKA_KEYS: &str = include_str!("kafka-keys.txt");

/// An unknown key that is at least this similar to a known one is a misspelling.
const SIMILARITY_MIN: f64 = 0.8;

/// Maximum length of the key of a setting.
const KEY_BYTES_MAX: usize = 1024;

/// Checks that a key of a client's or broker's setting has at most 1,024 bytes.
///
/// # Errors
/// A message with the start of the key and the limit.
pub fn check_key_length(key: &str) -> Result<(), String> {
    if key.len() <= KEY_BYTES_MAX {
        return Ok(());
    }
    let key = secrets::hidden(key);
    Err(format!("the key that starts with '{key:.40}' is longer than the limit of {KEY_BYTES_MAX} bytes"))
}

/// Whether a key is for a client inside another program, as in the files of Kafka Connect and Kafka Streams.
#[must_use]
pub fn is_for_other_client(key: &str) -> bool {
    key.rsplit('.').skip(1).any(|word| matches!(word, "consumer" | "producer" | "admin"))
}

pub(super) struct Properties(BTreeMap<String, String>);

impl Properties {
    pub(super) fn new<K: Into<String>, V: Into<String>>(pairs: impl IntoIterator<Item = (K, V)>) -> Self {
        Self(pairs.into_iter().map(|(key, value)| (key.into(), value.into().trim().to_owned())).collect())
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// The entries of a comma-separated list.
    pub(super) fn list(&self, key: &str) -> Vec<String> {
        let entries = self.get(key).unwrap_or_default().split(',').map(str::trim);
        entries.filter(|entry| !entry.is_empty()).map(str::to_owned).collect()
    }

    pub(super) fn number<T: TryFrom<i64>>(
        &self,
        key: &str,
        range: RangeInclusive<i64>,
        field: &mut T,
    ) -> Result<(), ClientError> {
        let Some(text) = self.get(key) else { return Ok(()) };
        let number = text.parse().ok().filter(|number| range.contains(number));
        *field = number.and_then(|number| T::try_from(number).ok()).ok_or_else(|| {
            let (min, max) = range.into_inner();
            invalid(key, text, &format!("expected a whole number from {min} to {max}"))
        })?;
        Ok(())
    }

    /// A non-negative 32-bit number.
    pub(super) fn int<T: TryFrom<i64>>(&self, key: &str, field: &mut T) -> Result<(), ClientError> {
        self.number(key, 0..=i64::from(i32::MAX), field)
    }

    /// A duration in milliseconds.
    pub(super) fn millis(&self, key: &str, field: &mut Duration) -> Result<(), ClientError> {
        let mut ms = u64::try_from(field.as_millis()).unwrap_or(u64::MAX);
        self.number(key, 0..=i64::MAX, &mut ms)?;
        *field = Duration::from_millis(ms);
        Ok(())
    }

    pub(super) fn choice<T: Copy>(
        &self,
        key: &str,
        choices: &[(&str, T)],
        field: &mut T,
    ) -> Result<(), ClientError> {
        let Some(text) = self.get(key) else { return Ok(()) };
        let chosen = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
        *field = chosen.map(|(_, value)| *value).ok_or_else(|| {
            let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
            invalid(key, text, &format!("expected one of {}", names.join(", ")))
        })?;
        Ok(())
    }

    pub(super) fn flag(&self, key: &str, field: &mut bool) -> Result<(), ClientError> {
        self.choice(key, &[("true", true), ("false", false)], field)
    }

    /// The first property of TLS or SASL that is not empty.
    pub(super) fn security_key(&self) -> Option<&str> {
        let is_security = |key: &str| key.starts_with("ssl.") || key.starts_with("sasl.");
        self.0.iter().find(|(key, value)| is_security(key) && !value.is_empty()).map(|(key, _)| key.as_str())
    }

    /// The keys that Kafka's clients do not know.
    ///
    /// # Errors
    /// A key that is misspelled or too long.
    pub(super) fn unknown(&self) -> Result<Vec<String>, ClientError> {
        let mut unknown = Vec::new();
        let is_known = |key: &str| {
            KAFKA_KEYS.lines().chain(LIBRDKAFKA_KEYS).chain(["partitioner"]).any(|known| known == key)
        };
        let has_secrets = self.0.keys().any(|key| secrets::is_mentioned(key));
        for (key, value) in &self.0 {
            secrets::check_value(key, value).map_err(|message| rejected(&secrets::hidden(key), message))?;
            if is_known(key) {
                continue;
            }
            let (whole_key, key) = (key, &*secrets::hidden(key));
            check_key_length(whole_key).map_err(|message| rejected(key, message))?;
            // The difference of the lengths is a lower bound of the distance, which takes much longer to compute.
            let length = key.chars().count();
            let can_be_similar = |known: &&str| {
                known.len().min(length) as f64 >= (known.len().max(length) as f64 * SIMILARITY_MIN).floor()
            };
            let similarity = |known| (strsim::normalized_damerau_levenshtein(key, known), known);
            let nearest = KAFKA_KEYS
                .lines()
                .filter(can_be_similar)
                .map(similarity)
                .max_by(|left, right| left.0.total_cmp(&right.0));
            match nearest {
                Some((similarity, known)) if similarity >= SIMILARITY_MIN && !is_for_other_client(key) => {
                    return Err(rejected(key, format!("Unknown property {key}: did you mean {known}?")));
                }
                // It may be the next line of a private key or password, after a missing backslash.
                _ if has_secrets && (value.is_empty() || !whole_key.contains('.')) => {
                    unknown.push("a line".to_owned());
                }
                _ => unknown.push(key.to_owned()),
            }
        }
        unknown.dedup();
        Ok(unknown)
    }
}

/// The error for a value that is invalid by itself.
pub(super) fn invalid(key: &str, value: &str, reason: &str) -> ClientError {
    rejected(key, format!("Invalid value '{value}' for {key}: {reason}"))
}

/// The error for a property that cannot be used.
pub(super) fn rejected(key: &str, message: impl Into<String>) -> ClientError {
    ClientError::Config { key: key.to_owned(), message: message.into() }
}
