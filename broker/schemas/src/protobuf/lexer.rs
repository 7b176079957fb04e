//! Splits Protobuf text into tokens, and converts its strings and numbers.

use crate::limits::{Checked, short};

/// A position in the text. A token is a name with its dots, a number without a sign, a string with its quotes, or one character.
#[derive(Clone)]
pub(super) struct Lexer<'a> {
    text: &'a str,
    /// Empty at the end of the text.
    pub(super) token: &'a str,
    rest: &'a str,
}

impl<'a> Lexer<'a> {
    /// Call [`Lexer::advance`] for the first token.
    pub(super) fn new(text: &'a str) -> Self {
        Self { text, token: "", rest: text }
    }

    pub(super) fn error(&self, reason: &str) -> String {
        let line = 1 + self.text[..self.text.len() - self.rest.len()].matches('\n').count();
        format!("line {line}: {reason}")
    }

    pub(super) fn expected(&self, what: &str) -> String {
        let found =
            if self.token.is_empty() { "the end".to_owned() } else { format!("'{}'", short(self.token)) };
        self.error(&format!("expected {what}, but found {found}"))
    }

    /// Returns the current token, and moves to the next.
    pub(super) fn advance(&mut self) -> Checked<&'a str> {
        loop {
            self.rest = self.rest.trim_start();
            self.rest = if let Some(comment) = self.rest.strip_prefix("//") {
                comment.split_once('\n').unwrap_or_default().1
            } else if let Some(comment) = self.rest.strip_prefix("/*") {
                comment.split_once("*/").ok_or_else(|| self.error("a comment has no end"))?.1
            } else {
                break;
            };
        }
        let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'.';
        let bytes = self.rest.as_bytes();
        let length = match bytes {
            [quote @ (b'"' | b'\''), ..] => {
                let mut is_escaped = true;
                let end = bytes.iter().position(|byte| {
                    let is_end = byte == quote && !is_escaped || *byte == b'\n';
                    is_escaped = *byte == b'\\' && !is_escaped;
                    is_end
                });
                1 + end
                    .filter(|end| bytes[*end] == *quote)
                    .ok_or_else(|| self.error("a string has no end"))?
            }
            [first, ..] if is_word(*first) => {
                let is_number = matches!(bytes, [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..]);
                let is_sign =
                    |at: usize| is_number && matches!(bytes[at - 1..=at], [b'e' | b'E', b'+' | b'-']);
                (1..bytes.len()).find(|at| !is_word(bytes[*at]) && !is_sign(*at)).unwrap_or(bytes.len())
            }
            _ => self.rest.chars().next().map_or(0, char::len_utf8),
        };
        let next;
        (next, self.rest) = self.rest.split_at(length);
        Ok(std::mem::replace(&mut self.token, next))
    }

    /// The token after the current one.
    pub(super) fn peek(&self) -> Checked<&'a str> {
        let mut ahead = self.clone();
        ahead.advance()?;
        Ok(ahead.token)
    }

    /// Skips `token` if it is the current one.
    pub(super) fn take(&mut self, token: &str) -> Checked<bool> {
        let is_there = self.token == token;
        if is_there {
            self.advance()?;
        }
        Ok(is_there)
    }

    pub(super) fn expect(&mut self, token: &str) -> Checked {
        if self.take(token)? { Ok(()) } else { Err(self.expected(&format!("'{token}'"))) }
    }

    pub(super) fn is_at_string(&self) -> bool {
        self.token.starts_with(['"', '\''])
    }

    /// Adjacent strings are joined.
    pub(super) fn bytes(&mut self) -> Checked<Vec<u8>> {
        if !self.is_at_string() {
            return Err(self.expected("a string"));
        }
        let mut bytes = Vec::new();
        while self.is_at_string() {
            let content = unescape(&self.token[1..self.token.len() - 1]);
            bytes.extend(content.ok_or_else(|| self.error("a string has an invalid escape"))?);
            self.advance()?;
        }
        Ok(bytes)
    }
}

/// A decimal, octal or hexadecimal number without a sign.
pub(super) fn integer(token: &str) -> Option<u64> {
    match token.strip_prefix("0x").or_else(|| token.strip_prefix("0X")) {
        Some(digits) => u64::from_str_radix(digits, 16).ok(),
        None => u64::from_str_radix(token, if token.starts_with('0') { 8 } else { 10 }).ok(),
    }
}

/// One spelling for each number. Other words stay as they are.
pub(super) fn plain_number(word: &str) -> String {
    let (sign, digits) = word.strip_prefix('-').map_or(("", word), |digits| ("-", digits));
    let is_number = digits.starts_with(|first: char| first.is_ascii_digit() || first == '.');
    match (integer(digits), digits.trim_end_matches(['f', 'F']).parse::<f64>()) {
        (Some(number), _) => format!("{sign}{number}"),
        (None, Ok(number)) if is_number => format!("{sign}{number:?}").trim_end_matches(".0").to_owned(),
        _ => word.to_owned(),
    }
}

pub(super) fn unescape(mut text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some((plain, escape)) = text.split_once('\\') {
        bytes.extend(plain.bytes());
        let letter = escape.chars().next()?;
        let (digits, radix, digits_max) = match letter {
            '0'..='7' => (escape, 8, 3),
            'x' | 'X' => (&escape[1..], 16, 2),
            'u' => (&escape[1..], 16, 4),
            'U' => (&escape[1..], 16, 8),
            _ => {
                bytes.push(b"\x07\x08\x0c\n\r\t\x0b\\'\"?"[r#"abfnrtv\'"?"#.find(letter)?]);
                text = &escape[1..];
                continue;
            }
        };
        let length = digits.chars().take(digits_max).take_while(|digit| digit.is_digit(radix)).count();
        let code = u32::from_str_radix(&digits[..length], radix).ok()?;
        if digits_max < 4 {
            bytes.push(u8::try_from(code).ok()?);
        } else {
            bytes.extend(char::from_u32(code)?.to_string().bytes());
        }
        text = &digits[length..];
    }
    bytes.extend(text.bytes());
    Some(bytes)
}

/// The content of a string in ASCII.
pub(super) fn escape(bytes: &[u8]) -> String {
    let mut text = String::new();
    for &byte in bytes {
        match byte {
            b'"' | b'\\' => text.extend(['\\', char::from(byte)]),
            b' '..=b'~' => text.push(char::from(byte)),
            _ => text += &format!("\\{byte:03o}"),
        }
    }
    text
}
