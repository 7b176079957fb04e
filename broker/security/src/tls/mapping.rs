//! `ssl.principal.mapping.rules` (KIP-371): from the subject of a certificate to the name of a user.

use regex::Regex;

use super::pattern::Pattern;

/// One rule and the comma after it. The rule may be empty.
const RULE: &str = r"^\s*(?:(DEFAULT)|RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?)|)\s*(?:,|$)";

/// Kafka's `SslPrincipalMapper`.
#[derive(Debug, Clone)]
pub struct PrincipalMapper(Vec<Rule>);

#[derive(Debug, Clone)]
enum Rule {
    Default,
    Replace { pattern: Pattern, replacement: Vec<Piece>, case: Option<char> },
}

/// A part of a replacement.
#[derive(Debug, Clone)]
enum Piece {
    Letter(char),
    Group(usize),
}

impl PrincipalMapper {
    /// Parses rules such as `RULE:^CN=(.*?),.*$/$1/L,DEFAULT`.
    ///
    /// # Errors
    /// A rule is malformed, or its pattern uses a feature of Java's regular expressions that is not supported.
    pub fn parse(mut text: &str) -> Result<Self, String> {
        let syntax = Regex::new(RULE).map_err(|error| error.to_string())?;
        let mut rules = Vec::new();
        while !text.is_empty() {
            let invalid = || format!("expected DEFAULT or RULE:PATTERN/REPLACEMENT/[LU], found {text}");
            let rule = syntax.captures(text).ok_or_else(invalid)?;
            if let Some(pattern) = rule.get(2).map(|pattern| pattern.as_str()) {
                let parsed = Rule::new(pattern, &rule[3], rule[4].chars().next());
                rules.push(parsed.map_err(|reason| format!("cannot use the pattern {pattern}: {reason}"))?);
            } else if rule.get(1).is_some() {
                rules.push(Rule::Default);
            }
            text = &text[rule[0].len()..];
        }
        Ok(Self(rules))
    }

    /// The result of the first rule that matches. `None` also if a line break in the subject or a possessive
    /// quantifier could give it another name than in Kafka.
    pub fn name(&self, subject: &str) -> Option<String> {
        for rule in &self.0 {
            let Rule::Replace { pattern, replacement, case } = rule else { return Some(subject.to_owned()) };
            if pattern.matches(subject)? {
                let name = replace_all(pattern, subject, replacement)?;
                return Some(match case {
                    Some('L') => name.to_lowercase(),
                    Some(_) => name.to_uppercase(),
                    None => name,
                });
            }
        }
        None
    }
}

impl Rule {
    fn new(pattern: &str, mut text: &str, case: Option<char>) -> Result<Self, String> {
        let (pattern, mut replacement) = (Pattern::new(pattern)?, Vec::new());
        while !text.is_empty() {
            if let Some((group, rest)) = reference(&pattern, text) {
                if pattern.unreliable_groups.contains(&group) {
                    return Err(format!(
                        "group {group} is in a repetition that can match the empty text, or in a possessive one"
                    ));
                }
                replacement.extend(pattern.groups().nth(group).map(|(number, _)| Piece::Group(number)));
                text = rest;
            } else {
                let mut letters = text.strip_prefix('\\').unwrap_or(text).chars();
                replacement.extend(letters.next().map(Piece::Letter));
                text = letters.as_str();
            }
        }
        Ok(Self::Replace { pattern, replacement, case })
    }
}

/// The group that the start of `text` refers to, and the rest. `$12` is group 12 if that exists, or else group 1 and a
/// digit. A reference to no group is literal text.
fn reference<'a>(pattern: &Pattern, text: &'a str) -> Option<(usize, &'a str)> {
    let text = text.strip_prefix('$')?;
    if let Some(text) = text.strip_prefix('{') {
        let (name, rest) = text.split_once('}')?;
        return Some((pattern.groups().position(|(_, other)| other == Some(name))?, rest));
    }
    let numbers = text.bytes().take_while(u8::is_ascii_digit).scan(0, |number, digit| {
        *number = *number * 10 + usize::from(digit - b'0');
        (*number < pattern.groups().count()).then_some(*number)
    });
    let (position, number) = numbers.enumerate().last()?;
    Some((number, &text[position + 1..]))
}

/// Java's `String.replaceAll`, which also replaces an empty match directly after another match. `None` if Java could
/// find other matches.
fn replace_all(pattern: &Pattern, subject: &str, replacement: &[Piece]) -> Option<String> {
    let (mut result, mut copied, mut from) = (String::new(), 0, 0);
    while from <= subject.len()
        && let Some(groups) = pattern.anywhere.captures_at(subject, from)
        && let Some(found) = groups.get(0)
    {
        if !pattern.is_match_in_java(subject, &groups) {
            return None;
        }
        result += &subject[copied..found.start()];
        for piece in replacement {
            match piece {
                Piece::Letter(letter) => result.push(*letter),
                Piece::Group(number) => result.extend(groups.get(*number).map(|group| group.as_str())),
            }
        }
        let next_bytes = subject[found.end()..].chars().next().map_or(1, char::len_utf8);
        (copied, from) = (found.end(), found.end() + if found.is_empty() { next_bytes } else { 0 });
    }
    Some(result + &subject[copied..])
}
