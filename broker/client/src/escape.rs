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

/// White space other than ASCII's, and characters without width. Input methods and web pages add them.
pub(crate) fn is_invisible(letter: char) -> bool {
    let has_no_width = matches!(
        letter,
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}'
    );
    has_no_width || (letter.is_whitespace() && !matches!(letter, ' ' | '\t' | '\u{c}'))
}

/// As [`text`], and with invisible characters, because they can be the cause of an error that quotes them.
#[must_use]
pub fn visible(text: &str) -> Cow<'_, str> {
    replace(
        text,
        |letter| is_unsafe(letter) || is_invisible(letter),
        |out, letter| out.extend(letter.escape_default()),
    )
}

/// The text without the sequences that color it in a terminal.
#[must_use]
pub fn without_colors(text: &str) -> String {
    const START: &str = "\u{1b}[";
    let mut parts = text.split(START);
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let command = part.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == ';');
        match command.strip_prefix(['m', 'K']) {
            Some(rest) => plain.push_str(rest),
            None => plain.extend([START, part]),
        }
    }
    plain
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
    fn errors_name_invisible_characters() {
        assert_eq!(visible("orders\u{200b}\u{a0}\n größe"), r"orders\u{200b}\u{a0}\n größe");
    }

    #[test]
    fn colors_are_removed() {
        assert_eq!(without_colors("\u{1b}[1;31mError\u{1b}[0m: disk\u{1b}[m\u{1b}[K [1m"), "Error: disk [1m");
        assert_eq!(without_colors("a\u{1b}[2J\u{1b}["), "a\u{1b}[2J\u{1b}[");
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
