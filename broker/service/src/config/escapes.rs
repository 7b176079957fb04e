//! Backslashes in environment variables. Kafka's images copy each value into a properties file, where `\\` is one backslash and
//! a backslash at the end of a line joins it with the next. Other values are written for a program that reads them as they are,
//! and have backslashes that such a file would drop. The backslashes of a value show which kind it is.

use millrace_client::config::file::unescape;
use millrace_metadata::config::{ConfigDef, broker_def};
use millrace_security::sasl::jaas::Modules;

use super::environment::CREDENTIALS;
use super::sasl::INITIAL_USERS;

/// The meaning of a variable's value.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reading {
    /// The only meaning that makes sense.
    Clear(String),
    /// The value as it is written. Kafka's image would use this other one, which makes sense too.
    Ambiguous(String),
}

/// Whether the setting is the password of a keystore, a truststore or a key, so that it can be tried.
pub(super) fn opens_file(key: &str) -> bool {
    key == "certificate.password" || (key.contains("ssl.") && key.ends_with(".password"))
}

/// Reads the value of the variable for `key`.
pub(super) fn read(key: &str, value: &str) -> Reading {
    let as_written = || Reading::Clear(value.to_owned());
    // Kafka's image has no such variables, and Bitnami's passes their passwords as arguments.
    if !value.contains('\\') || CREDENTIALS.contains(&key) || key == INITIAL_USERS {
        return as_written();
    }
    let Some(in_image) = unescape(value) else { return as_written() };
    let escaped = || escaped_letters(value).map(|(_, letter)| letter);
    let has_pair = escaped().any(|letter| letter == '\\');
    if key.ends_with("sasl.jaas.config") {
        let has_lines = escaped().any(|letter| "\r\n".contains(letter)) || value.contains("\"\\n");
        return match (Modules::parse(value), Modules::parse(&in_image)) {
            (Ok(own), Ok(other)) if !has_lines && own != other => Reading::Ambiguous(in_image),
            (Ok(_), other) if !has_lines || other.is_err() => as_written(),
            _ => Reading::Clear(in_image),
        };
    }
    if value.contains("-----BEGIN ") {
        return Reading::Clear(in_image);
    }
    if opens_file(key) || broker_def(key).is_some_and(ConfigDef::is_sensitive) {
        return Reading::Ambiguous(in_image);
    }
    // In a properties file, `\w` would be a needless way to write `w`.
    let is_verbatim = escaped().any(|letter| letter.is_ascii_alphanumeric() && !"tnrfu".contains(letter));
    match (has_pair, is_verbatim) {
        (true, false) => Reading::Clear(in_image),
        (true, true) => Reading::Ambiguous(in_image),
        (false, _) => Reading::Clear(with_single_backslashes(value)),
    }
}

/// The position of each backslash that starts an escape, and the character after it.
fn escaped_letters(value: &str) -> impl Iterator<Item = (usize, char)> {
    let mut letters = value.char_indices();
    std::iter::from_fn(move || {
        let (at, _) = letters.find(|(_, letter)| *letter == '\\')?;
        Some((at, letters.next()?.1))
    })
}

/// Replaces only the escapes that mean nothing else in a pattern or a name: `\.` and `CN=Doe\, Jane` stay as they are.
fn with_single_backslashes(value: &str) -> String {
    let mut doubled = value.to_owned();
    for (at, letter) in escaped_letters(value).collect::<Vec<_>>().into_iter().rev() {
        // In `CN=a\=b`, it belongs to the name.
        let is_separator = letter == '=' && !value.replace("\\=", "").contains('=');
        if !is_separator && !"\r\n:u".contains(letter) {
            doubled.insert(at, '\\');
        }
    }
    unescape(&doubled).unwrap_or_else(|| value.to_owned())
}

#[cfg(test)]
mod tests {
    use super::Reading::{Ambiguous, Clear};
    use super::*;

    #[test]
    fn values_mean_what_their_backslashes_show() {
        let rules = "ssl.principal.mapping.rules";
        for (key, value, meant) in [
            (rules, r"RULE:^CN=(\\w+),.*$/$1/,DEFAULT", r"RULE:^CN=(\w+),.*$/$1/,DEFAULT"),
            (rules, r"RULE:^CN\=(\\w+)\\.a\,.*$/\$1/", r"RULE:^CN=(\w+)\.a,.*$/$1/"),
            (rules, r"RULE:^CN=(\w+)\.a\/b/$1/", r"RULE:^CN=(\w+)\.a\/b/$1/"),
            (rules, "RULE:^CN=(\\w+)/$1/,\\\r\n  DEFAULT", r"RULE:^CN=(\w+)/$1/,DEFAULT"),
            ("super.users", r"User:CN=Doe\\, Jane", r"User:CN=Doe\, Jane"),
            ("super.users", r"User:CN=Doe\, a\=b;User:shop\tom", r"User:CN=Doe\, a\=b;User:shop\tom"),
            ("super.users", r"User\:CN\=J\u00fcrgen;User:shop\ute", r"User\:CN\=J\u00fcrgen;User:shop\ute"),
            ("super.users", r"User\:CN\=J\u00fcrgen", "User:CN=Jürgen"),
            ("listeners", "A://:1,\\\n  B://:2", "A://:1,B://:2"),
            ("ssl.keystore.key", "-----BEGIN A-----\\nb\\n\\\n  c", "-----BEGIN A-----\nb\nc"),
            ("ssl.keystore.key", "-----BEGIN A-----\nb\n", "-----BEGIN A-----\nb\n"),
            ("client.passwords", r"a\\b\n", r"a\\b\n"),
            ("ssl.key.password", r"end\", r"end\"),
        ] {
            assert_eq!(read(key, value), Clear(meant.to_owned()), "{value}");
        }
        assert_eq!(read(rules, r"(\w+)\\, (\w+)"), Ambiguous(r"(w+)\, (w+)".to_owned()));
        assert_eq!(read("ssl.key.password", r"a\\b"), Ambiguous(r"a\b".to_owned()));
    }
}
