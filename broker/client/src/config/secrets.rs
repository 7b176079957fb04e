//! Keeps secrets out of messages about malformed settings. A typing mistake can move a password into a key, or into the value
//! of another setting, where its type no longer hides it.

use std::borrow::Cow;

/// The ends of the keys of brokers and clients whose values are secret.
const KEYS: [&str; 17] = [
    "ssl.keystore.password",
    "ssl.truststore.password",
    "ssl.key.password",
    "ssl.keystore.key",
    "ssl.key.pem",
    "sasl.password",
    "sasl.jaas.config",
    "sasl.scram.initial.users",
    "credentials.client.secret",
    "oauthbearer.client.secret",
    "private.key.passphrase",
    "token.secret.key",
    "basic.auth.user.info",
    // The variables of Bitnami's image.
    "client.passwords",
    "inter.broker.password",
    "controller.password",
    "certificate.password",
];

/// Other text after which a secret may follow.
const WORDS: [&str; 4] = ["password", "secret", "scram-sha", "jaas"];

/// The text with the same positions, in the spelling of keys also where it has that of environment variables.
fn normalized(text: &str) -> String {
    text.to_ascii_lowercase().replace('_', ".")
}

fn is_of_key(letter: char) -> bool {
    letter.is_alphanumeric() || ".-_".contains(letter)
}

/// Whether a secret may be in `text`, or follow it.
#[must_use]
pub fn is_mentioned(text: &str) -> bool {
    let text = normalized(text);
    KEYS.iter().chain(&WORDS).any(|word| text.contains(word))
}

/// The key at the start of a malformed `KEY=VALUE`, with `...` instead of the rest.
#[must_use]
pub fn only_key(text: &str) -> Cow<'_, str> {
    let lower = normalized(text);
    let ends = KEYS.iter().filter_map(|key| Some(lower.find(key)? + key.len()));
    let ends = ends.filter(|end| !text[*end..].starts_with('.'));
    match ends.chain(text.find(|letter| !is_of_key(letter))).min() {
        Some(end) if end < text.len() => format!("{}...", &text[..end]).into(),
        _ => text.into(),
    }
}

/// As [`only_key`] if the text may contain a secret, and otherwise the whole text.
#[must_use]
pub fn hidden(text: &str) -> Cow<'_, str> {
    if is_mentioned(text) { only_key(text) } else { text.into() }
}

/// Rejects a value that has swallowed a secret setting, as after a stray backslash at the end of a line.
///
/// # Errors
/// A message without the value.
pub fn check_value(key: &str, value: &str) -> Result<(), String> {
    // The options of a JAAS configuration have such names.
    if normalized(key).contains("jaas") {
        return Ok(());
    }
    let value = normalized(value);
    let is_set = |secret: &&str| {
        let mut rests = value.trim_end().split(*secret).skip(1);
        rests.any(|rest| rest.starts_with(['=', ':', ' ', '\t']))
    };
    KEYS.into_iter().find(is_set).map_or(Ok(()), |secret| {
        Err(format!(
            "the value of {} contains the setting {secret}; remove the backslash before it, or set it separately",
            only_key(key)
        ))
    })
}
