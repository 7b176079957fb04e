//! Parses `.properties` files, for the command line and the broker.

use super::{check_key_length, secrets};
use crate::escape::is_invisible;

/// White space within a line, as Java defines it.
const BLANKS: [char; 3] = [' ', '\t', '\u{c}'];
/// Maximum number of properties in a file. Kafka has about 400 settings.
const PROPERTIES_MAX: usize = 2000;

/// Parses a `.properties` file as `java.util.Properties.load` does. Returns the line number, the key and the value of each
/// property. Unlike Java, this drops invisible characters around keys and values. `text` is from [`crate::text::read_lossy`].
///
/// # Errors
/// `LINE: REASON`, to follow `FILE:`, for invalid bytes outside comments, a malformed `\u` escape, a key that is too long or
/// not ASCII, a value that has swallowed a secret setting, and too many properties.
pub fn parse(text: &str) -> Result<Vec<(usize, String, String)>, String> {
    let mut lines = (1..).zip(text.lines().map(|line| line.trim_start_matches(is_blank)));
    let mut properties = Vec::new();
    while let Some((number, mut part)) = lines.next() {
        if part.is_empty() || part.starts_with(['#', '!']) {
            continue;
        }
        if properties.len() == PROPERTIES_MAX {
            return Err(format!("{number}: the file has more than the limit of {PROPERTIES_MAX} properties"));
        }
        let mut line = String::new();
        while ends_with_escape(part) {
            line.push_str(&part[..part.len() - 1]);
            part = lines.next().map_or("", |(_, next)| next);
        }
        line.push_str(part);
        let (key, value) = property(&line).map_err(|reason| format!("{number}: {reason}"))?;
        properties.push((number, key, value));
    }
    Ok(properties)
}

fn is_blank(letter: char) -> bool {
    BLANKS.contains(&letter) || is_invisible(letter)
}

/// Whether the text ends with an odd number of backslashes.
fn ends_with_escape(text: &str) -> bool {
    text.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

/// Splits a line at the first `=`, `:` or blank that is not escaped.
fn property(line: &str) -> Result<(String, String), String> {
    if line.contains('\0') {
        return Err("the property is not UTF-8; save the file as UTF-8".to_owned());
    }
    let mut escaped = false;
    let end = line.find(|letter| {
        let is_separator = !escaped && (BLANKS.contains(&letter) || letter == '=' || letter == ':');
        escaped = !escaped && letter == '\\';
        is_separator
    });
    let (key, value) = line.split_at(end.unwrap_or(line.len()));
    let key = without_invisible_end(key);
    check_key_length(key)?;
    // Such a key would be ignored as unknown, although it looks right, or is a line that was appended to UTF-16.
    if let Some(code) = key.chars().find(|letter| !letter.is_ascii()).map(u32::from) {
        return Err(format!(
            "the key contains U+{code:04X}; save the file as UTF-8, and type the key in ASCII"
        ));
    }
    let value = value.trim_start_matches(is_blank);
    let value = value.strip_prefix(['=', ':']).unwrap_or(value).trim_start_matches(is_blank);
    let (key, value) =
        unescape(key).zip(unescape(without_invisible_end(value))).ok_or("malformed \\uxxxx escape")?;
    secrets::check_value(&key, &value)?;
    Ok((key, value))
}

/// Removes the blanks at the end if one of them is invisible. Java keeps spaces, and separators need them.
fn without_invisible_end(text: &str) -> &str {
    let trimmed = text.trim_end_matches(is_blank);
    if text[trimmed.len()..].contains(is_invisible) && !ends_with_escape(trimmed) { trimmed } else { text }
}

/// Replaces the escapes of a `.properties` file, and joins a line that ends with a backslash with the next one. `None` if an
/// escape is malformed.
#[must_use]
pub fn unescape(text: &str) -> Option<String> {
    // UTF-16, because a character above U+FFFF is written as two escapes.
    let mut units = Vec::with_capacity(text.len());
    let mut letters = text.chars().peekable();
    while let Some(mut letter) = letters.next() {
        if letter == '\\' {
            letter = match letters.next()? {
                't' => '\t',
                'n' => '\n',
                'r' => '\r',
                'f' => '\u{c}',
                end @ ('\r' | '\n') => {
                    letters.next_if(|next| (end, *next) == ('\r', '\n'));
                    while letters.next_if(|next| BLANKS.contains(next)).is_some() {}
                    continue;
                }
                'u' => {
                    let code =
                        (0..4).try_fold(0, |code, _| Some(code * 16 + letters.next()?.to_digit(16)?))?;
                    units.push(code as u16);
                    continue;
                }
                other => other,
            };
        }
        units.extend_from_slice(letter.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn parse_properties(bytes: &[u8]) -> Result<Vec<(usize, String, String)>, String> {
        parse(&crate::text::decode(bytes).map_err(|error| error.to_string())?)
    }

    #[test]
    fn reads_what_java_reads() {
        type Case = (&'static str, &'static [(usize, &'static str, &'static str)]);
        let cases: &[Case] = &[
            ("# one\n! two\n\n  a = b \n", &[(4, "a", "b ")]),
            ("a:b\nc d\ne\tf\ng\n", &[(1, "a", "b"), (2, "c", "d"), (3, "e", "f"), (4, "g", "")]),
            ("a==b\r\nc: =d\ne = : f", &[(1, "a", "=b"), (2, "c", "=d"), (3, "e", ": f")]),
            ("a\\=b\\ c=d", &[(1, "a=b c", "d")]),
            ("a=1,\\\n   2,\\\r\n\t3\nb=4", &[(1, "a", "1,2,3"), (4, "b", "4")]),
            ("a=x\\\n# no comment\nb=y", &[(1, "a", "x# no comment"), (3, "b", "y")]),
            ("a=x\\\\\nb=y", &[(1, "a", "x\\"), (2, "b", "y")]),
            ("a=\\u0041\\t\\q", &[(1, "a", "A\tq")]),
            ("a=\\uD83D\\ude00\rb=\\u3000", &[(1, "a", "😀"), (2, "b", "\u{3000}")]),
            ("a=end\\", &[(1, "a", "end")]),
            ("listeners=PLAINTEXT://:9092", &[(1, "listeners", "PLAINTEXT://:9092")]),
        ];
        for (text, expected) in cases {
            let found = parse_properties(text.as_bytes()).unwrap();
            let found: Vec<_> =
                found.iter().map(|(line, key, value)| (*line, key.as_str(), value.as_str())).collect();
            assert_eq!(&found, expected, "{text:?}");
        }
    }

    #[test]
    fn only_comments_can_have_invalid_bytes() {
        assert_eq!(
            parse_properties(b"# gr\xfc\xdfe\xe4\na=\xc3\xa4").unwrap(),
            [(2, "a".into(), "ä".into())]
        );
        for bytes in [&b"# \xe4\na=\xe4"[..], b"\n\xe4=b", b"\na=b\\\n#\xe4"] {
            assert_eq!(
                parse_properties(bytes).unwrap_err(),
                "2: the property is not UTF-8; save the file as UTF-8"
            );
        }
    }

    #[test]
    fn a_line_that_was_appended_to_utf_16_is_not_ignored() {
        for start in ["\u{feff}\n", "\u{feff}\n# comment", "\u{feff}\nsasl.password=a"] {
            for line in ["security.protocol=SSL\n", "security.protocol=SSL\r\n", "security.protocol=SSL"] {
                let bytes: Vec<u8> =
                    start.encode_utf16().flat_map(u16::to_le_bytes).chain(line.bytes()).collect();
                let error = parse_properties(&bytes).unwrap_err();
                assert!(error.starts_with("line 2 is not UTF-16"), "{error}");
            }
        }
    }

    #[test]
    fn a_replacement_character_in_a_valid_file_is_text() {
        assert_eq!(parse_properties("a=\u{fffd}".as_bytes()).unwrap(), [(1, "a".into(), "\u{fffd}".into())]);
    }

    #[test]
    fn a_malformed_escape_names_its_line() {
        assert_eq!(parse_properties(b"a=1\nb=\\u00g0").unwrap_err(), "2: malformed \\uxxxx escape");
        assert_eq!(parse_properties(b"b=\\u12").unwrap_err(), "1: malformed \\uxxxx escape");
    }

    #[test]
    fn names_what_cannot_be_read() {
        for (text, error) in [
            ("a=\\ud83d", "1: malformed"),
            ("a=\\u+123", "1: malformed"),
            ("\nsecurity.\u{200b}protocol=SSL", "2: the key contains U+200B"),
            ("security.protocol＝SSL", "1: the key contains U+FF1D"),
            (&"k".repeat(1025), "1: the key that starts with 'kkk"),
            (&"k\n".repeat(2001), "2001: the file has more than the limit of 2000 properties"),
            ("a=1\nb\0=\0", "line 2 contains a zero byte"),
        ] {
            let found = parse_properties(text.as_bytes()).unwrap_err();
            assert!(found.starts_with(error), "{found}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn reads_the_same_however_it_is_typed_and_saved(
            written in prop::collection::vec(
                ("[a-z.]{1,9}", "[a-z订😀=:#]{1,9}", prop::array::uniform4("([ \t]?[\u{3000}\u{a0}\u{200b}] ?)?")),
                1..5,
            ),
            end in "\n|\r\n|\r",
            is_utf_16: bool,
        ) {
            let (mut text, mut expected) = (format!("\u{feff}# comment{end}"), Vec::new());
            for (line, (key, value, [first, second, third, fourth])) in (2..).zip(written) {
                text += &format!("{first}{key}{second}={third}{value}{fourth}{end}");
                expected.push((line, key, value));
            }
            let bytes = if is_utf_16 { text.encode_utf16().flat_map(u16::to_le_bytes).collect() } else { text.into_bytes() };
            prop_assert_eq!(parse_properties(&bytes), Ok(expected));
        }

        #[test]
        fn escaped_text_reads_back(key in "(?s).{1,9}", value in "(?s).{0,9}") {
            let escaped = |text: &str| text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect::<String>();
            let line = format!("{}={}", escaped(&key), escaped(&value));
            prop_assert_eq!(parse_properties(line.as_bytes()), Ok(vec![(1, key, value)]));
        }

        #[test]
        fn only_escapes_and_keys_can_be_wrong(text in "[\\\\u0d8=: #\n\r\u{3000}]{0,20}") {
            if let Err(error) = parse(&text) {
                prop_assert!(error.contains("U+") || text.contains('u'), "{error}");
            }
        }
    }
}
