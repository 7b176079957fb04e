//! Translates a regular expression of Java (`java.util.regex.Pattern`) for the crate regex. The same text often has another
//! meaning there, so nothing is passed on unparsed: each character becomes an explicit set, and flags are applied here.

use std::sync::LazyLock;

use regex::{Captures, Regex};

/// Maximum nesting of groups and classes.
const DEPTH_MAX: usize = 50;
const LINE_ENDS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];
const VERTICAL_SPACE: &str = r"\n\x0b\x0c\r\x{85}\x{2028}\x{2029}";
const HORIZONTAL_SPACE: &str = r"\x20\t\x{a0}\x{1680}\x{180e}\x{2000}-\x{200a}\x{202f}\x{205f}\x{3000}";
const POSIX_CLASSES: [&str; 13] = [
    "ASCII", "Alnum", "Alpha", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct", "Space",
    "Upper", "XDigit",
];
/// Unicode's general categories, except for those with surrogates or unassigned characters.
const CATEGORIES: &str =
    "L Lu Ll Lt Lm Lo M Mn Mc Me N Nd Nl No P Pc Pd Ps Pe Pi Pf Po S Sm Sc Sk So Z Zs Zl Zp Cc Cf Co";
/// The start of the name of the group around a possessive repetition. Java allows no underscore in a name.
const POSSESSIVE: &str = "_possessive";

/// A compiled expression.
#[derive(Debug, Clone)]
pub(super) struct Pattern {
    /// For `Matcher.find`.
    pub(super) anywhere: Regex,
    /// For `Matcher.matches`.
    whole: Regex,
    /// The groups inside a repetition that can match the empty text. Java repeats it once more, and captures other text.
    /// Also those inside a possessive repetition, where Java keeps the text of attempts that have failed.
    pub(super) unreliable_groups: Vec<usize>,
    /// Each possessive repetition on its own. The translation has a greedy one in its place.
    possessive: Vec<Regex>,
    anchors: Anchors,
}

/// The line ends at which an anchor can match in Java. The translation has anchors only for the ends of the text.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Anchors {
    #[default]
    None,
    LastLine,
    EveryLine,
}

impl Pattern {
    /// The error says what Java would refuse, or what has no translation.
    pub(super) fn new(java: &str) -> Result<Self, String> {
        let unquoted = without_quotes(java);
        let mut parser = Parser { rest: &unquoted, ..Parser::default() };
        let text = parser.alternatives()?.text;
        if !parser.rest.is_empty() {
            return Err("a ) closes no group".to_owned());
        }
        let compile = |text: &str| {
            Regex::new(text).map_err(|error| {
                error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
            })
        };
        Ok(Self {
            anywhere: compile(&text)?,
            whole: compile(&format!(r"\A(?:{text})\z"))?,
            unreliable_groups: parser.unreliable_groups,
            possessive: parser.possessive.iter().map(|text| compile(text)).collect::<Result<_, _>>()?,
            anchors: parser.anchors,
        })
    }

    /// Whether it matches all of `text`. `None` if line breaks or a possessive repetition could give another result in Java.
    pub(super) fn matches(&self, text: &str) -> Option<bool> {
        let is_certain = match self.anchors {
            Anchors::None => true,
            Anchors::LastLine => !text.ends_with(LINE_ENDS),
            Anchors::EveryLine => !text.contains(LINE_ENDS) && !text.is_empty(),
        };
        match self.whole.captures(text) {
            Some(groups) => (is_certain && self.is_match_in_java(text, &groups)).then_some(true),
            None => is_certain.then_some(false),
        }
    }

    /// Whether no possessive repetition has given back characters for this match. Java then finds the same one, because it
    /// tries a subset of the same possibilities in the same order.
    pub(super) fn is_match_in_java(&self, text: &str, groups: &Captures<'_>) -> bool {
        self.possessive.iter().enumerate().all(|(number, alone)| {
            groups.name(&format!("{POSSESSIVE}{number}")).is_none_or(|found| {
                alone.find_at(text, found.start()).is_some_and(|first| first.range() == found.range())
            })
        })
    }

    /// Java's groups in their order, each with its number in the translation and its name.
    pub(super) fn groups(&self) -> impl Iterator<Item = (usize, Option<&str>)> {
        let all = self.anywhere.capture_names().enumerate();
        all.filter(|(_, name)| !name.is_some_and(|name| name.starts_with(POSSESSIVE)))
    }
}

/// Replaces the characters between `\Q` and `\E` with escapes. Java also does this first.
fn without_quotes(mut rest: &str) -> String {
    let mut result = String::new();
    while let Some((before, after)) = rest.split_once('\\') {
        result += before;
        if let Some(after) = after.strip_prefix('Q') {
            let quoted;
            (quoted, rest) = after.split_once(r"\E").unwrap_or((after, ""));
            result.extend(quoted.chars().map(escaped));
        } else {
            let mut letters = after.chars();
            result.extend(['\\'].into_iter().chain(letters.next()));
            rest = letters.as_str();
        }
    }
    result + rest
}

fn escaped(letter: char) -> String {
    format!(r"\x{{{:x}}}", u32::from(letter))
}

/// A translated part of the expression.
struct Node {
    text: String,
    can_be_empty: bool,
}

/// The meaning of an escape.
enum Item {
    Letter(char),
    /// A class in brackets.
    Set(String),
}

#[derive(Default)]
struct Parser<'a> {
    rest: &'a str,
    /// The letters of the flags that are on.
    flags: String,
    depth: usize,
    groups: usize,
    unreliable_groups: Vec<usize>,
    possessive: Vec<String>,
    anchors: Anchors,
}

impl<'a> Parser<'a> {
    fn has(&self, flag: char) -> bool {
        self.flags.contains(flag)
    }

    fn eat(&mut self, start: &str) -> bool {
        self.rest.strip_prefix(start).map(|rest| self.rest = rest).is_some()
    }

    fn letter(&mut self) -> Result<char, String> {
        let mut letters = self.rest.chars();
        let letter = letters.next().ok_or("it ends inside a group, a class or an escape")?;
        self.rest = letters.as_str();
        Ok(letter)
    }

    /// The text before `end`. Both are consumed.
    fn until(&mut self, end: char) -> Result<&'a str, String> {
        let (text, rest) = self.rest.split_once(end).ok_or_else(|| format!("a {end} is missing"))?;
        self.rest = rest;
        Ok(text)
    }

    /// Skips what the flag `x` ignores.
    fn skip_comments(&mut self) {
        while self.has('x') {
            self.rest = self.rest.trim_start_matches([' ', '\t', '\n', '\x0b', '\x0c', '\r']);
            if !self.eat("#") {
                break;
            }
            let ends = if self.has('d') { &LINE_ENDS[..1] } else { &LINE_ENDS[..] };
            self.rest = self.rest.trim_start_matches(|letter| !ends.contains(&letter));
        }
    }

    fn nested<T>(&mut self, parse: fn(&mut Self) -> Result<T, String>) -> Result<T, String> {
        if self.depth == DEPTH_MAX {
            return Err(format!("it has more than {DEPTH_MAX} levels of brackets"));
        }
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    /// Parses up to a `)` or the end.
    fn alternatives(&mut self) -> Result<Node, String> {
        let (mut text, mut earlier_can_be_empty, mut can_be_empty) = (String::new(), false, true);
        loop {
            self.skip_comments();
            let (groups_before, possessive_before) = (self.groups, self.possessive.len());
            if self.rest.is_empty() || self.rest.starts_with(')') {
                return Ok(Node { text, can_be_empty: can_be_empty || earlier_can_be_empty });
            } else if self.eat("|") {
                text.push('|');
                earlier_can_be_empty |= std::mem::replace(&mut can_be_empty, true);
            } else if let Some(atom) = self.atom()? {
                let node = self.repeated(atom, groups_before, possessive_before)?;
                text += &node.text;
                can_be_empty &= node.can_be_empty;
            }
        }
    }

    /// `None` for flags without a group.
    fn atom(&mut self) -> Result<Option<Node>, String> {
        if let Some(anchor) = self.anchor() {
            return Ok(Some(Node { text: anchor.to_owned(), can_be_empty: true }));
        }
        let text = match self.letter()? {
            '(' => return self.nested(Self::group),
            '[' => self.nested(Self::class)?,
            '.' if self.has('s') => "(?s:.)".to_owned(),
            '.' if self.has('d') => r"[^\n]".to_owned(),
            '.' => format!("[^{}]", LINE_ENDS.map(escaped).concat()),
            '\\' if self.eat("R") => format!(r"(?:\r\n|[{VERTICAL_SPACE}])"),
            '\\' => match self.escape()? {
                Item::Letter(letter) => self.range(letter, None),
                Item::Set(set) => set,
            },
            letter @ ('*' | '+' | '?' | '{') => return Err(format!("a {letter} has nothing to repeat")),
            letter => self.range(letter, None),
        };
        Ok(Some(Node { text, can_be_empty: false }))
    }

    fn anchor(&mut self) -> Option<&'static str> {
        let (is_multiline, is_unicode) = (self.has('m'), self.has('U'));
        let lines = |otherwise| if is_multiline { Anchors::EveryLine } else { otherwise };
        let anchors = [
            ("^", r"\A", lines(Anchors::None)),
            ("$", r"\z", lines(Anchors::LastLine)),
            (r"\A", r"\A", Anchors::None),
            (r"\z", r"\z", Anchors::None),
            (r"\Z", r"\z", Anchors::LastLine),
            (r"\b", if is_unicode { r"\b" } else { r"(?-u:\b)" }, Anchors::None),
            (r"\B", if is_unicode { r"\B" } else { r"(?-u:\B)" }, Anchors::None),
        ];
        let (_, text, anchors) = anchors.into_iter().find(|(java, ..)| self.eat(java))?;
        self.anchors = self.anchors.max(anchors);
        Some(text)
    }

    /// Applies the quantifier after `atom`, if there is one.
    fn repeated(
        &mut self,
        atom: Node,
        groups_before: usize,
        possessive_before: usize,
    ) -> Result<Node, String> {
        self.skip_comments();
        let (min, max) = if self.eat("?") {
            (0, "1")
        } else if self.eat("*") {
            (0, "")
        } else if self.eat("+") {
            (1, "")
        } else if self.eat("{") {
            let range = self.until('}')?;
            let (min, max) = range.split_once(',').unwrap_or((range, range));
            let is_valid = [min, max].concat().bytes().all(|byte| byte.is_ascii_digit());
            let min = min.parse::<u32>().ok().filter(|_| is_valid);
            (min.ok_or_else(|| format!("{{{range}}} is not a number of repetitions"))?, max)
        } else {
            return Ok(atom);
        };
        self.skip_comments();
        let (is_possessive, repeats_empty) = (self.eat("+"), atom.can_be_empty && max != "1");
        // A match shows only the last round of a repetition, so the earlier ones cannot be checked.
        if max != "1" && self.possessive.len() > possessive_before {
            return Err("possessive quantifiers such as *+ are not supported inside a repetition".to_owned());
        }
        if is_possessive && repeats_empty {
            return Err("possessive quantifiers such as *+ cannot repeat the empty text".to_owned());
        }
        if is_possessive || repeats_empty {
            self.unreliable_groups.extend(groups_before + 1..=self.groups);
        }
        let lazy = if !is_possessive && self.eat("?") { "?" } else { "" };
        let mut text = format!("(?:{}){{{min},{max}}}{lazy}", atom.text);
        if is_possessive {
            let group = format!("(?<{POSSESSIVE}{}>{text})", self.possessive.len());
            self.possessive.push(std::mem::replace(&mut text, group));
        }
        Ok(Node { text, can_be_empty: atom.can_be_empty || min == 0 })
    }

    /// Parses what follows a `(`.
    fn group(&mut self) -> Result<Option<Node>, String> {
        if ["?=", "?!", "?<=", "?<!", "?>"].iter().any(|start| self.rest.starts_with(start)) {
            return Err("look-around and atomic groups are not supported".to_owned());
        }
        let outer_flags = self.flags.clone();
        // Java refuses the form with P, so it can have no other meaning.
        let start = if self.eat("?<") || self.eat("?P<") {
            self.groups += 1;
            format!("(?<{}>", self.until('>')?)
        } else if self.eat("?") {
            if self.set_flags()? == ')' {
                return Ok(None);
            }
            "(?:".to_owned()
        } else {
            self.groups += 1;
            "(".to_owned()
        };
        let inner = self.alternatives()?;
        self.until(')')?;
        self.flags = outer_flags;
        Ok(Some(Node { text: format!("{start}{})", inner.text), can_be_empty: inner.can_be_empty }))
    }

    /// Returns the character after the flags.
    fn set_flags(&mut self) -> Result<char, String> {
        let mut is_on = true;
        loop {
            match self.letter()? {
                end @ (')' | ':') => return Ok(end),
                '-' if is_on => is_on = false,
                flag @ ('i' | 'm' | 's' | 'd' | 'u' | 'x' | 'U') => {
                    // U implies u.
                    let flags = [flag, if flag == 'U' { 'u' } else { flag }];
                    self.flags.retain(|other| !flags.contains(&other));
                    self.flags.extend(flags.into_iter().filter(|_| is_on));
                }
                other => return Err(format!("the flag {other} is not supported")),
            }
        }
    }

    /// Parses what follows a `[`.
    fn class(&mut self) -> Result<String, String> {
        let mut text = if self.eat("^") { "[^" } else { "[" }.to_owned();
        let (mut is_empty, mut is_intersection) = (true, false);
        loop {
            self.skip_comments();
            // What these mean in Java depends on its version.
            let is_odd = match self.rest.as_bytes() {
                [b'&', b'&', b'&' | b']', ..] => true,
                [b'&', b'&', ..] => is_empty,
                [b'&', ..] => is_intersection,
                [b']', ..] => is_intersection && is_empty,
                _ => false,
            };
            if is_odd {
                return Err(r"&& needs a set on both sides; write \& for the character".to_owned());
            } else if !is_empty && self.eat("]") {
                return Ok(text + "]");
            } else if self.eat("&&") {
                text += "&&";
                (is_empty, is_intersection) = (true, true);
            } else {
                text += &if self.eat("[") { self.nested(Self::class)? } else { self.member()? };
                is_empty = false;
            }
        }
    }

    /// A character, a range or an escape in a class. After a set such as `\w`, a `-` is a character.
    fn member(&mut self) -> Result<String, String> {
        let first = match self.letter()? {
            '\\' if self.rest.starts_with("v-") => return Err(r"\v cannot start a range".to_owned()),
            '\\' => match self.escape()? {
                Item::Letter(letter) => letter,
                Item::Set(set) => return Ok(set),
            },
            letter => letter,
        };
        self.skip_comments();
        if self.rest.starts_with("-]") || self.rest.starts_with("-[") || !self.eat("-") {
            return Ok(self.range(first, None));
        }
        self.skip_comments();
        let last = match self.letter()? {
            '\\' => self.escape()?,
            letter => Item::Letter(letter),
        };
        match last {
            Item::Letter(last) if first <= last => Ok(self.range(first, Some(last))),
            _ => Err(format!("the range that starts with {first} has no valid end")),
        }
    }

    /// Parses what follows a `\`, except for anchors.
    fn escape(&mut self) -> Result<Item, String> {
        let letter = self.letter()?;
        let set = match letter.to_ascii_lowercase() {
            class @ ('d' | 's' | 'w') if self.has('U') => format!(r"\{class}"),
            'd' => "0-9".to_owned(),
            's' => "[:space:]".to_owned(),
            'w' => "[:word:]".to_owned(),
            'h' => HORIZONTAL_SPACE.to_owned(),
            'v' => VERTICAL_SPACE.to_owned(),
            'p' => self.property()?,
            _ => return self.escaped_letter(letter).map(Item::Letter),
        };
        Ok(Item::Set(format!("[{}{set}]", if letter.is_ascii_uppercase() { "^" } else { "" })))
    }

    /// The program has no tables of Unicode's scripts and blocks.
    fn property(&mut self) -> Result<String, String> {
        let name = if self.eat("{") { self.until('}')?.to_owned() } else { self.letter()?.to_string() };
        match name.as_str() {
            "Lu" | "Ll" | "Lt" if self.has('i') => Ok(r"\p{gc=Lu}\p{gc=Ll}\p{gc=Lt}".to_owned()),
            name if CATEGORIES.split(' ').any(|it| it == name) => Ok(format!(r"\p{{gc={name}}}")),
            _ if self.has('U') => Err(format!(r"\p{{{name}}} is not supported with the flag U")),
            "Lower" | "Upper" if self.has('i') => Ok("[:alpha:]".to_owned()),
            name if POSIX_CLASSES.contains(&name) => Ok(format!("[:{}:]", name.to_lowercase())),
            _ => Err(format!(
                r"\p{{{name}}} is not supported; use a class such as \p{{L}} or \p{{Alpha}}, a range, or [^,]"
            )),
        }
    }

    fn escaped_letter(&mut self, letter: char) -> Result<char, String> {
        let code = match letter {
            'a' => Some(0x07),
            'e' => Some(0x1b),
            'f' => Some(0x0c),
            'n' => Some(0x0a),
            'r' => Some(0x0d),
            't' => Some(0x09),
            'c' => Some(u32::from(self.letter()?) ^ 64),
            '0' => self.number(8, 3).or_else(|| self.number(8, 2)).or_else(|| self.number(8, 1)),
            'x' if self.eat("{") => {
                let digits = self.rest.find('}').unwrap_or(0);
                self.number(16, digits).filter(|_| self.eat("}"))
            }
            'x' => self.number(16, 2),
            'u' => match self.number(16, 4) {
                Some(high @ 0xd800..0xdc00) if self.eat(r"\u") => {
                    let low = self.number(16, 4).filter(|low| (0xdc00..0xe000).contains(low));
                    low.map(|low| 0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00))
                }
                code => code,
            },
            '1'..='9' | 'k' => return Err("back references are not supported".to_owned()),
            _ if letter.is_ascii_alphabetic() => return Err(format!(r"\{letter} is not supported here")),
            _ => Some(u32::from(letter)),
        };
        code.and_then(char::from_u32).ok_or_else(|| format!(r"\{letter} lacks the code of a character"))
    }

    /// Consumes a number of exactly this many digits. An octal one must fit into a byte.
    fn number(&mut self, radix: u32, digits: usize) -> Option<u32> {
        let (text, rest) = self.rest.split_at_checked(digits).filter(|(text, _)| !text.starts_with('+'))?;
        let number = u32::from_str_radix(text, radix).ok().filter(|number| radix != 8 || *number <= 0xff)?;
        self.rest = rest;
        Some(number)
    }

    /// A class for one character or a range, in the other case too if the flags say so. Without `u`, only ASCII has cases.
    fn range(&self, first: char, last: Option<char>) -> String {
        static WITH_CASE: LazyLock<Vec<char>> = LazyLock::new(|| {
            ('A'..'\u{20000}').filter(|it| upper(*it) != *it || lower(*it) != *it).collect()
        });
        let range = first..=last.unwrap_or(first);
        let mut text = format!("[{}-{}", escaped(first), escaped(*range.end()));
        if self.has('i') && self.has('u') {
            let is_other_case = |it: &char| match last {
                Some(_) => range.contains(&upper(*it)) || range.contains(&lower(upper(*it))),
                None => lower(upper(*it)) == lower(upper(first)),
            };
            text.extend(WITH_CASE.iter().copied().filter(is_other_case).map(escaped));
        } else if self.has('i') {
            let is_other_case = |it: &char| {
                range.contains(&it.to_ascii_lowercase()) || range.contains(&it.to_ascii_uppercase())
            };
            text.extend(('A'..='Z').chain('a'..='z').filter(is_other_case));
        }
        text + "]"
    }
}

/// `Character.toUpperCase`, which never makes several characters of one.
fn upper(letter: char) -> char {
    let mut letters = letter.to_uppercase();
    letters.next().filter(|_| letters.len() == 0).unwrap_or(letter)
}

fn lower(letter: char) -> char {
    letter.to_lowercase().next().unwrap_or(letter)
}
