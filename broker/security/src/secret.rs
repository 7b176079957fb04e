//! Text that must not appear in logs or messages.

use std::fmt;

/// A password, key or token. It prints as `[hidden]`. `==` is for settings: it does not take constant time.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Hides `text`.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The text itself.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// What a password from a file may contain by accident, as text that continues "the password".
    pub fn oddity(&self) -> Option<&'static str> {
        let text = self.expose();
        let is_quoted = |quote| text.strip_prefix(quote).is_some_and(|rest| rest.ends_with(quote));
        if text.is_empty() {
            Some("is empty")
        } else if text.contains('\n') {
            Some("has several lines")
        } else if text.ends_with(char::is_whitespace) {
            Some("ends with white space")
        } else if text.starts_with(char::is_whitespace) {
            Some("starts with white space")
        } else if text
            .contains(|it: char| it.is_control() || has_no_width(it) || (it.is_whitespace() && it != ' '))
        {
            Some("contains an invisible character")
        } else {
            (is_quoted('"') || is_quoted('\'')).then_some("is in quotes")
        }
    }
}

/// Web pages and chat programs add these characters to text that is copied from them.
pub(crate) fn has_no_width(letter: char) -> bool {
    matches!(
        letter,
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}'
    )
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
