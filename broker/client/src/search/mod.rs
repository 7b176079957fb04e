//! Selects topics by a pattern and records by their content and position. The command line and the status page share these rules.

/// The groups of a regular expression, which is compiled once, if it matches the text.
macro_rules! captures {
    ($pattern:literal, $text:expr) => {{
        static REGEX: std::sync::LazyLock<Option<regex::Regex>> =
            std::sync::LazyLock::new(|| regex::Regex::new($pattern).ok());
        REGEX.as_ref().and_then(|regex| regex.captures($text))
    }};
}

mod dates;
mod field;
mod habits;
mod position;

use std::fmt;

use regex::bytes::Regex;
use serde_json::value::RawValue;

use self::field::FieldTest;
pub use self::position::{LocalTime, Parsed, Position, offset_doubt, unix_time_ms};

/// The longest text of a condition.
const CONDITION_BYTES_MAX: usize = 4096;

/// Whether a name is a pattern. No topic has `*` or `?` in its name.
#[must_use]
pub fn is_pattern(name: &str) -> bool {
    name.contains(['*', '?'])
}

/// A name in which `*` means any text and `?` one character.
#[derive(Debug, Clone)]
pub struct Pattern {
    /// As the user has typed it.
    pub text: String,
    regex: Option<Regex>,
}

impl From<&str> for Pattern {
    fn from(text: &str) -> Self {
        let expression = regex::escape(text).replace(r"\*", ".*").replace(r"\?", ".");
        let regex = is_pattern(text).then(|| Regex::new(&format!("^(?s:{expression})$")).ok());
        Self { text: text.to_owned(), regex: regex.flatten() }
    }
}

impl Pattern {
    /// A pattern that matches only this name.
    #[must_use]
    pub fn literal(name: &str) -> Self {
        Self { text: name.to_owned(), regex: None }
    }

    /// Whether the whole name matches.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        name == self.text || self.regex.as_ref().is_some_and(|regex| regex.is_match(name.as_bytes()))
    }

    /// Topics with two leading underscores are internal, and match only patterns that begin in the same way.
    #[must_use]
    pub fn matches_topic(&self, topic: &str) -> bool {
        (self.text.starts_with("__") || !topic.starts_with("__")) && self.matches(topic)
    }
}

/// Selects the records that meet all conditions and are in a range of time.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    /// Without any, the content does not matter.
    pub conditions: Vec<Condition>,
    /// The earliest timestamp.
    pub from_ms: Option<i64>,
    /// The first timestamp after the range.
    pub to_ms: Option<i64>,
}

impl Filter {
    /// Whether a record is selected. Its key and its value can have several forms, such as their bytes and their JSON. A
    /// condition is met if one form meets it, but `!=` only if no form is equal.
    pub fn matches<'a>(
        &self,
        timestamp_ms: i64,
        keys: &[impl AsRef<[u8]>],
        values: &[impl AsRef<[u8]>],
        headers: &(impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone),
    ) -> bool {
        let is_met = |condition: &Condition| match &condition.test {
            Test::Key(expected) => keys.iter().any(|key| expected.equals(Some(key.as_ref()))),
            Test::Header(name, expected) => headers.clone().any(|(key, value)| {
                key == name.as_bytes() && expected.as_ref().is_none_or(|it| it.equals(value))
            }),
            Test::Contains(regex) => {
                let contains = |bytes: Option<&[u8]>| {
                    bytes.is_some_and(|bytes| {
                        regex.is_match(bytes) || (bytes.contains(&b'\\') && regex.is_match(&unescaped(bytes)))
                    })
                };
                keys.iter().any(|key| contains(Some(key.as_ref())))
                    || values.iter().any(|value| contains(Some(value.as_ref())))
                    || headers.clone().any(|(_, value)| contains(value))
            }
            Test::Field(test) => {
                let forms = values.iter().filter_map(|value| {
                    let value: &[u8] = value.as_ref();
                    serde_json::from_slice::<&RawValue>(
                        value.strip_prefix("\u{feff}".as_bytes()).unwrap_or(value),
                    )
                    .ok()
                });
                test.matches(&Vec::from_iter(forms))
            }
        };
        self.from_ms.is_none_or(|from| timestamp_ms >= from)
            && self.to_ms.is_none_or(|to| timestamp_ms < to)
            && self.conditions.iter().all(is_met)
    }
}

/// A condition on the content of a record. Text such as `0xff00` matches both itself and these bytes.
#[derive(Debug, Clone)]
pub struct Condition {
    test: Test,
    description: String,
}

#[derive(Debug, Clone)]
enum Test {
    Key(Literal),
    Header(String, Option<Literal>),
    Contains(Regex),
    Field(FieldTest),
}

impl Condition {
    /// The key is exactly this text.
    ///
    /// # Errors
    /// The text is too long.
    pub fn key(text: &str) -> Result<Self, String> {
        Self::new("key", text, || Ok(Test::Key(Literal::new(text))))
    }

    /// The record has the header `NAME`, or `NAME=VALUE`.
    ///
    /// # Errors
    /// The name is missing, or the text is too long.
    pub fn header(text: &str) -> Result<Self, String> {
        let (name, value) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
        Self::new("header", text, || match name {
            "" => Err("expected NAME or NAME=VALUE".to_owned()),
            _ => Ok(Test::Header(name.to_owned(), value.map(Literal::new))),
        })
    }

    /// The key, the value or the value of a header contains this text, in upper or lower case, also with JSON's escapes.
    ///
    /// # Errors
    /// The text is empty or too long.
    pub fn contains(text: &str) -> Result<Self, String> {
        Self::new("contains", text, || {
            if text.is_empty() {
                return Err("the text is empty".to_owned());
            }
            let mut pattern = format!("(?i:{})", regex::escape(text));
            if let Some(bytes) = Literal::new(text).bytes {
                let escapes: String = bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect();
                pattern = format!("{pattern}|(?-u:{escapes})");
            }
            Regex::new(&pattern).map(Test::Contains).map_err(|error| error.to_string())
        })
    }

    /// The value is JSON with this field, given as `PATH=VALUE`. Dots separate the names of the path. An array matches if one of
    /// its elements does. The other operators are `!=`, `<`, `<=`, `>` and `>=`. Text that is not valid in this form can be one
    /// comparison of jq or SQL.
    ///
    /// # Errors
    /// The path or the operator is missing, or the text is too long.
    pub fn field(text: &str) -> Result<Self, String> {
        Self::new("field", text, || {
            let test = FieldTest::parse(text).or_else(|error| {
                let translated = habits::translate(text).and_then(|text| FieldTest::parse(&text).ok());
                translated
                    .ok_or_else(|| habits::advice(&format!("field {text}")).map_or(error, str::to_owned))
            });
            test.map(Test::Field)
        })
    }

    /// A warning if the condition looks like one of another tool or language, in which it would select other records.
    #[must_use]
    pub fn doubt(&self, local: &LocalTime) -> Option<String> {
        habits::doubt(&self.description, local)
    }

    fn new(kind: &str, text: &str, test: impl FnOnce() -> Result<Test, String>) -> Result<Self, String> {
        if text.len() > CONDITION_BYTES_MAX {
            return Err(format!("the text is longer than {CONDITION_BYTES_MAX} bytes"));
        }
        Ok(Self { test: test()?, description: format!("{kind} {text}") })
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.description)
    }
}

#[derive(Debug, Clone)]
struct Literal {
    text: String,
    /// The bytes that the text means if it is hexadecimal.
    bytes: Option<Vec<u8>>,
}

impl Literal {
    fn new(text: &str) -> Self {
        let bytes = text
            .strip_prefix("0x")
            .and_then(|digits| hex::decode(digits).ok())
            .filter(|bytes| !bytes.is_empty());
        Self { text: text.to_owned(), bytes }
    }

    fn equals(&self, bytes: Option<&[u8]>) -> bool {
        bytes.is_some_and(|bytes| bytes == self.text.as_bytes() || Some(bytes) == self.bytes.as_deref())
    }
}

/// Replaces JSON's escapes with their characters. The rest need not be JSON, because log lines often only contain some.
fn unescaped(mut rest: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(rest.len());
    while let Some(&byte) = rest.first() {
        if let Some((character, length)) = escape_at(rest) {
            text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            rest = &rest[length..];
        } else {
            text.push(byte);
            rest = &rest[1..];
        }
    }
    text
}

/// The character and the length of the escape at the start of `bytes`.
fn escape_at(bytes: &[u8]) -> Option<(char, usize)> {
    let unit = |start: usize| {
        let digits = bytes.get(start..start + 6)?.strip_prefix(b"\\u")?;
        u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
    };
    let [b'\\', letter, ..] = bytes else { return None };
    if let Some(index) = br#""\/bfnrt"#.iter().position(|known| known == letter) {
        return Some((b"\"\\/\x08\x0c\n\r\t"[index].into(), 2));
    }
    let character = char::decode_utf16([0, 6].into_iter().map_while(unit)).next()?.ok()?;
    Some((character, 6 * character.len_utf16()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selects(condition: Result<Condition, String>, key: Option<&[u8]>, value: Option<&[u8]>) -> bool {
        let headers: [(&[u8], Option<&[u8]>); 3] =
            [(b"trace", Some(b"first")), (b"trace", Some(b"a=\xff")), (b"flag", None)];
        let filter = Filter { conditions: vec![condition.unwrap()], ..Filter::default() };
        filter.matches(0, key.as_slice(), value.as_slice(), &headers.into_iter())
    }

    #[test]
    fn patterns_match_whole_names() {
        for (pattern, topic) in
            [("*", "a"), ("a*", "a"), ("*-eu", "o-eu-eu"), ("a?c*d", "abcdd"), ("__c*", "__co")]
        {
            assert!(Pattern::from(pattern).matches_topic(topic), "{pattern} {topic}");
        }
        for (pattern, topic) in [("*", "__co"), ("a.*", "ab"), ("*-eu", "o-eu2"), ("a?", "a"), ("b*", "ab")] {
            assert!(!Pattern::from(pattern).matches_topic(topic), "{pattern} {topic}");
        }
    }

    #[test]
    fn patterns_match_groups_with_any_name() {
        for (pattern, group) in [("*", "__a"), ("pr?fung", "prüfung"), (r"(a)\*", "(a)\\\nb")] {
            assert!(Pattern::from(pattern).matches(group), "{pattern} {group}");
        }
    }

    #[test]
    fn keys_and_headers_are_compared_whole() {
        assert!(selects(Condition::key("k1"), Some(b"k1"), None));
        assert!(!selects(Condition::key("k1"), Some(b"k12"), Some(b"k1")));
        assert!(selects(Condition::key(""), Some(b""), None) && !selects(Condition::key(""), None, None));
        assert!(selects(Condition::key("0xFF00"), Some(b"\xff\0"), None));
        assert!(selects(Condition::key("0xff00"), Some(b"0xff00"), None));
        for header in ["flag", "trace", "trace=first", "trace=0x613dff"] {
            assert!(selects(Condition::header(header), None, None), "{header}");
        }
        for header in ["flag=", "flag=null", "tra", "trace=fir"] {
            assert!(!selects(Condition::header(header), None, None), "{header}");
        }
    }

    #[test]
    fn text_is_found_anywhere_and_in_any_case() {
        let value = [&b"\xff\x00"[..], "Größe (1+1)".as_bytes()].concat();
        for text in ["GRÖ", "(1+1)", "0xff00", "FIRST", "key"] {
            assert!(selects(Condition::contains(text), Some(b"a-key"), Some(&value)), "{text}");
        }
        for text in [".*", "0x00ff", "trace"] {
            assert!(!selects(Condition::contains(text), None, Some(&value)), "{text}");
        }
    }

    #[test]
    fn json_fields_are_compared_exactly() {
        let json = br#" {"id": 9007199254740993, "price": 19.90, "n": 100, "who": {"name": "J\u00f6", "zip": "01"},
            "log.level": "warn", "items": [{"sku": 1}, {"sku": 2}], "tags": ["a", "b"], "gone": null, "ok": true} "#;
        let found = "id=9007199254740993 price=19.9 n=100.0 who.name=Jö who.zip=01 who.zip=\"01\" log.level=warn \
                     items.sku=2 tags=b gone=null ok=true";
        for field in found.split(' ') {
            assert!(selects(Condition::field(field), None, Some(json)), "{field}");
        }
        for field in
            "id=9007199254740992 n=1 who.zip=1 name=Jö who=Jö items.sku=3 missing=null i=1".split(' ')
        {
            assert!(!selects(Condition::field(field), None, Some(json)), "{field}");
        }
        let deep = format!("{{\"a\":{}1{}}}", "[".repeat(100_000), "]".repeat(100_000));
        for value in [None, Some(&b"\xff"[..]), Some(b"{\"a\": 1"), Some(b"a=1"), Some(deep.as_bytes())] {
            assert!(!selects(Condition::field("a=1"), None, value));
        }
        for field in ["id", "=1", "items[0].sku=1"] {
            assert!(Condition::field(field).is_err(), "{field}");
        }
    }
}
