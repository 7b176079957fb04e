//! Makes text safe for terminals. Clients choose the names of groups, members and headers, so these can contain anything.

use std::borrow::Cow;
use std::fmt::Write;

/// Whether a character moves the cursor, starts an escape sequence or changes the direction of text. Tabs are harmless.
#[must_use]
pub fn is_unsafe(letter: char) -> bool {
    let is_layout = matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    is_layout || (letter.is_control() && letter != '\t')
}

/// The text with unsafe characters as Rust writes them: `\n`, `\u{1b}`.
#[must_use]
pub fn text(text: &str) -> Cow<'_, str> {
    replace(text, is_unsafe, |out, letter| out.extend(letter.escape_default()))
}

/// JSON of the same value, without unsafe characters. `serde_json` escapes only those below the space.
#[must_use]
pub fn json(json: &str) -> Cow<'_, str> {
    replace(
        json,
        |letter| letter > ' ' && is_unsafe(letter),
        |out, letter| {
            let _written = write!(out, "\\u{:04x}", u32::from(letter)).is_ok();
        },
    )
}

fn replace(text: &str, matches: fn(char) -> bool, write: fn(&mut String, char)) -> Cow<'_, str> {
    // Without an early exit, the loop checks many bytes at once.
    let has_others = text.bytes().fold(false, |found, byte| found | !matches!(byte, b' '..=b'~'));
    if !has_others || !text.contains(matches) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len() + 8);
    for letter in text.chars() {
        if matches(letter) { write(&mut out, letter) } else { out.push(letter) }
    }
    Cow::Owned(out)
}

/// Whether a key or value is better shown in hexadecimal: it is not UTF-8, or has control characters that text does not have.
/// Log lines with colors count as text.
#[must_use]
pub fn is_binary(bytes: &[u8]) -> bool {
    let is_control = |letter: char| letter.is_control() && !matches!(letter, '\t' | '\n' | '\r' | '\u{1b}');
    !std::str::from_utf8(bytes).is_ok_and(|text| !text.contains(is_control))
}

/// Any text as one word of a suggested command.
#[must_use]
pub fn shell_word(text: &str) -> Cow<'_, str> {
    // Only a zero byte is an error.
    shlex::Quoter::new().allow_nul(true).quote(text).unwrap_or_default()
}

/// An option of a suggested command with its value, which must not look like another option.
#[must_use]
pub fn shell_option(option: &str, value: &str) -> String {
    format!("{option}{}{}", if value.starts_with('-') { '=' } else { ' ' }, shell_word(value))
}

/// The start of a text from a file, for an error message.
#[must_use]
pub fn excerpt(text: &str) -> String {
    const LETTERS_MAX: usize = 60;
    match text.char_indices().nth(LETTERS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn an_option_is_joined_to_a_value_with_a_leading_hyphen() {
        assert_eq!(shell_option("--group", "-x"), "--group=-x");
        assert_eq!(shell_option("--group", "a b"), "--group 'a b'");
    }

    #[test]
    fn escapes_only_unsafe_characters() {
        assert_eq!(text("a\u{1b}[2J\r\n\u{9b}\u{202e}\u{7f}"), r"a\u{1b}[2J\r\n\u{9b}\u{202e}\u{7f}");
        let harmless = "订单\tgröße 👩\u{200d}🔬 C:\\new";
        assert_eq!(text(harmless), harmless);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn json_keeps_its_value(name in "[\\x00-\\xff\u{2020}-\u{2070}]{0,20}") {
            let written = serde_json::to_string_pretty(&[&name]).unwrap();
            let escaped = json(&written);
            prop_assert_eq!(serde_json::from_str::<Vec<String>>(&escaped).unwrap(), [name.clone()]);
            prop_assert_eq!(escaped.matches(is_unsafe).collect::<String>(), "\n\n");
            prop_assert!(!text(&name).contains(is_unsafe));
        }
    }
}
