//! Translates the regular expressions of ECMA 262 for `regex-syntax`. What only other languages have, such as `(?i)`, `\A` and
//! `[[:alpha:]]`, passes through, because models in Python and Java put it into their schemas.

use regex_syntax::ast::parse::Parser;
use regex_syntax::hir::Hir;

use crate::limits::{Budget, Checked};

/// Parsing a class takes quadratic time.
const BYTES_MAX: usize = 40_000;
const STEPS_PER_BYTE: usize = 10;
/// A Unicode property has up to a thousand ranges.
const PROPERTY_STEPS: usize = 2_000;
/// To ignore case, the parser visits each character of a class.
const FOLDING_STEPS: usize = 20_000;

/// A look-ahead or look-behind. The parser has neither, so each becomes a group with a name that ECMA 262 does not allow.
#[derive(Clone, Copy)]
pub(super) struct LookAround {
    opening: &'static str,
    name: &'static str,
    pub(super) is_behind: bool,
    pub(super) is_negated: bool,
}

static LOOK_AROUNDS: [LookAround; 4] = [
    LookAround { opening: "?=", name: "ahead.", is_behind: false, is_negated: false },
    LookAround { opening: "?!", name: "not.ahead.", is_behind: false, is_negated: true },
    LookAround { opening: "?<=", name: "behind.", is_behind: true, is_negated: false },
    LookAround { opening: "?<!", name: "not.behind.", is_behind: true, is_negated: true },
];

impl LookAround {
    pub(super) fn of_group(name: &str) -> Option<&'static Self> {
        LOOK_AROUNDS.iter().find(|look| name.starts_with(look.name))
    }
}

pub(super) fn parse(pattern: &str, budget: &mut Budget) -> Checked<Hir> {
    if pattern.len() > BYTES_MAX {
        return Err(format!("it has more than {BYTES_MAX} bytes"));
    }
    let may_nest = Parser::new().parse(pattern).is_ok();
    let mut translator = Translator { rest: pattern, may_nest, out: String::new() };
    match translator.pattern().and_then(|()| parse_rust(&translator.out, budget)) {
        // The translation does not know the flags that change Rust's syntax, such as `(?x)`.
        Err(_) if may_nest => parse_rust(pattern, budget),
        parsed => parsed,
    }
}

fn parse_rust(text: &str, budget: &mut Budget) -> Checked<Hir> {
    let properties = text.matches(r"\p").count() + text.matches(r"\P").count();
    budget.spend(STEPS_PER_BYTE * text.len() + PROPERTY_STEPS * properties)?;
    let has_flag = |group: &str| group.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'i');
    if text.split("(?").skip(1).any(has_flag) {
        budget.spend(FOLDING_STEPS * (properties + text.matches('[').count()))?;
    }
    regex_syntax::parse(text)
        .map_err(|error| error.to_string().lines().last().unwrap_or_default().replace("error: ", ""))
}

/// Whether the text begins with an escape for several characters, which cannot be the end of a range.
fn starts_with_set(text: &str) -> bool {
    text.strip_prefix('\\').is_some_and(|rest| rest.starts_with(['d', 'D', 'w', 'W', 's', 'S', 'p', 'P']))
}

/// The character at the start of `D83D\uDE00`.
fn surrogate_pair(text: &str) -> Option<char> {
    let (high, low) = text.get(..10)?.split_once(r"\u")?;
    let units = [u16::from_str_radix(high, 16).ok()?, u16::from_str_radix(low, 16).ok()?];
    char::decode_utf16(units).next()?.ok().filter(|char| char.len_utf16() == 2)
}

struct Translator<'a> {
    rest: &'a str,
    /// Whether the brackets are balanced if classes contain classes, as in Java and Rust. Otherwise `[` is a member.
    may_nest: bool,
    out: String,
}

impl Translator<'_> {
    fn next(&mut self) -> Option<char> {
        let char = self.rest.chars().next()?;
        self.rest = &self.rest[char.len_utf8()..];
        Some(char)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn copy(&mut self, bytes: usize) {
        let (copied, rest) = self.rest.split_at_checked(bytes).unwrap_or((self.rest, ""));
        self.out.push_str(copied);
        self.rest = rest;
    }

    fn literal(&mut self, char: char) {
        regex_syntax::escape_into(char.encode_utf8(&mut [0; 4]), &mut self.out);
    }

    fn pattern(&mut self) -> Checked {
        while let Some(char) = self.next() {
            match char {
                '\\' => self.escape()?,
                '[' => self.class()?,
                '(' if let Some(look) = LOOK_AROUNDS.iter().find(|look| self.skip(look.opening)) => {
                    self.out += &format!("(?<{}{}>", look.name, self.rest.len());
                }
                '{' => {
                    let after = self.rest.trim_start_matches(|char| matches!(char, '0'..='9' | ',' | ' '));
                    let is_count = after.len() < self.rest.len() && after.starts_with('}');
                    self.out += if is_count { "{" } else { r"\{" };
                }
                _ => self.out.push(char),
            }
        }
        Ok(())
    }

    /// Translates what follows a backslash.
    fn escape(&mut self) -> Checked {
        match self.next().ok_or("it ends with a backslash")? {
            'd' => self.out += "[0-9]",
            'D' => self.out += "[^0-9]",
            'w' => self.out += "[0-9A-Za-z_]",
            'W' => self.out += "[^0-9A-Za-z_]",
            's' => self.out += r"[\s\uFEFF--\x85]",
            'S' => self.out += r"[^\s\uFEFF--\x85]",
            'Z' => self.out += r"\z",
            '0' if !self.rest.starts_with(|next: char| next.is_ascii_digit()) => self.literal('\0'),
            '1'..='9' | 'k' => return Err("it has a backreference".to_owned()),
            'c' => {
                let letter = self.next().filter(char::is_ascii_alphabetic).ok_or(r"\c needs a letter")?;
                self.literal(char::from(letter as u8 % 32));
            }
            'u' if let Some(char) = surrogate_pair(self.rest) => {
                self.rest = &self.rest[10..];
                self.literal(char);
            }
            letter if letter.is_ascii_alphanumeric() || letter == ' ' => {
                self.out.extend(['\\', letter]);
                self.copy(match letter {
                    'p' | 'P' | 'u' | 'x' if self.rest.starts_with('{') => {
                        self.rest.find('}').ok_or("an escape has no end")? + 1
                    }
                    'p' | 'P' => 1,
                    'x' => 2,
                    'u' => 4,
                    _ => 0,
                });
            }
            other => self.literal(other),
        }
        Ok(())
    }

    /// Translates what follows an opening bracket.
    fn class(&mut self) -> Checked {
        let is_negated = self.skip("^");
        // `[]` and `[^]` are complete, unless a bracket would be left over, as in Python's `[^]]`, or nothing could match.
        let has_member = |after: &str| {
            let is_unmatchable = after.strip_prefix("[]").is_some_and(|rest| !rest.starts_with('?'));
            self.may_nest || is_unmatchable || after.matches(['[', ']']).next() == Some("]")
        };
        if self.rest.strip_prefix(']').is_some_and(|after| !has_member(after)) {
            self.skip("]");
            self.out += if is_negated { "(?s:.)" } else { "[a&&b]" };
            return Ok(());
        }
        self.out += if is_negated { "[^" } else { "[" };
        if self.skip("]") {
            self.literal(']');
        }
        let mut open = 1;
        while open > 0 {
            let name = self.rest.strip_prefix("[:").unwrap_or_default();
            let after_name = name.trim_start_matches(|char: char| char.is_ascii_lowercase());
            if after_name.starts_with(":]") {
                self.copy(self.rest.len() - after_name.len() + 2);
            } else if let Some(opening) = self.inner_class() {
                self.copy(opening.len());
                open += 1;
            } else if self.may_nest && self.rest.starts_with("&&") {
                self.copy(2);
            } else if self.rest.starts_with(']') {
                self.copy(1);
                open -= 1;
            } else {
                let is_set = starts_with_set(self.rest);
                self.member()?;
                if let Some(end) = self
                    .rest
                    .strip_prefix('-')
                    .filter(|end| !end.starts_with(']') && self.inner_class().is_none())
                {
                    self.out += if is_set || starts_with_set(end) { r"\-" } else { "-" };
                    self.rest = end;
                    self.member()?;
                }
            }
        }
        Ok(())
    }

    /// The opening of a class within a class, if one follows.
    fn inner_class(&self) -> Option<&'static str> {
        let opening = ["&&[^", "&&[", "--[^", "--[", "[^", "["]
            .into_iter()
            .find(|opening| self.rest.starts_with(opening))?;
        (opening.starts_with('&') || self.may_nest && !self.rest[opening.len()..].starts_with(']'))
            .then_some(opening)
    }

    fn member(&mut self) -> Checked {
        match self.next().ok_or("a class has no end")? {
            '\\' if self.skip("b") => self.literal('\u{8}'),
            '\\' => self.escape()?,
            char => self.literal(char),
        }
        Ok(())
    }
}
