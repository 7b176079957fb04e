//! Splits a file at `---`, and parses each part as JSON or YAML.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{anyhow, bail, ensure};
use serde::Deserialize;
use serde::de::{DeserializeSeed, IgnoredAny};
use serde_json::Value;

use super::value::{DEPTH_MAX, Limits, ValueSeed};

/// In one YAML document.
const VALUES_MAX: usize = 500_000;
/// More than [`DEPTH_MAX`], because brackets in strings and comments count as well.
const OPEN_BRACKETS_MAX: usize = 1000;
/// How often a document is parsed to tell anchors from text that looks like them.
const ANCHOR_PROBES_MAX: usize = 20;

/// A YAML document, or JSON objects.
pub(super) struct Document<'a> {
    lines_before: usize,
    text: &'a str,
}

pub(super) fn split(text: &str) -> impl Iterator<Item = Document<'_>> {
    let (mut lines, mut start, mut lines_before) = (text.split_inclusive('\n').peekable(), 0, 0);
    std::iter::from_fn(move || {
        lines.peek()?;
        let (mut end, mut count, mut has_begun) = (start, 0, false);
        while let Some(line) = lines.next_if(|line| !has_begun || after_separator(line).is_none()) {
            // Comments and directives at the top belong to the first document.
            has_begun |= line.trim_start().starts_with(|letter| letter != '#' && letter != '%');
            (end, count) = (end + line.len(), count + 1);
        }
        let document = Document { lines_before, text: &text[start..end] };
        (start, lines_before) = (end, lines_before + count);
        Some(document)
    })
}

fn after_separator(text: &str) -> Option<&str> {
    text.strip_prefix("---").filter(|rest| rest.is_empty() || rest.starts_with([' ', '\t', '\n']))
}

impl Document<'_> {
    pub(super) fn parse(&self, limits: &Limits) -> anyhow::Result<Vec<Value>> {
        let before = limits.clone();
        parse(self.text, limits).map_err(|_| self.error(&before))
    }

    /// Parses an invalid document again after empty lines, so that the error has the line in the file.
    pub(super) fn error(&self, limits: &Limits) -> anyhow::Error {
        let text = "\n".repeat(self.lines_before) + self.text;
        parse(&text, limits).err().unwrap_or_else(|| anyhow!("invalid document"))
    }
}

fn parse(text: &str, limits: &Limits) -> anyhow::Result<Vec<Value>> {
    let (blank, rest) = text.split_at(text.len() - text.trim_start_matches('\n').len());
    let body = after_separator(rest).unwrap_or(rest);
    let Some(fields) = body.trim_start().strip_prefix('{') else { return yaml(text, limits) };
    let memory_bytes = limits.memory_bytes.get();
    match json(&[blank, body].concat(), limits) {
        Ok(values) => Ok(values),
        Err(error) if error.is_data() => Err(error.into()),
        Err(error) => {
            limits.memory_bytes.set(memory_bytes);
            let looks_like_json = fields.trim_start().starts_with('"');
            yaml(text, limits).map_err(|yaml_error| if looks_like_json { error.into() } else { yaml_error })
        }
    }
}

fn json(text: &str, limits: &Limits) -> serde_json::Result<Vec<Value>> {
    let (mut parser, mut values) = (serde_json::Deserializer::from_str(text), Vec::new());
    // serde_json's stream does not take a seed, so it only tells whether another value follows.
    for value in serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>() {
        values.push(ValueSeed::new(text, limits).deserialize(&mut parser)?);
        value?;
    }
    Ok(values)
}

fn yaml(text: &str, limits: &Limits) -> anyhow::Result<Vec<Value>> {
    check_size(text)?;
    let documents = serde_yaml::Deserializer::from_str(text);
    let values = documents.map(|document| ValueSeed::new(text, limits).deserialize(document));
    let values = values.collect::<Result<_, _>>().map_err(|error| with_hint(text, &error))?;
    // Other documents are skipped.
    if text.contains("millrace.dev/") {
        check_anchors(text)?;
    }
    Ok(values)
}

/// Names the characters that look like spaces in the line of an error, or in the line above.
fn with_hint(text: &str, error: &serde_yaml::Error) -> anyhow::Error {
    let line = error.location().map_or(0, |location| location.line());
    let mut lines = (1..).zip(text.lines()).take(line).skip(line.saturating_sub(2));
    let found = lines.find_map(|(number, line)| {
        let indentation = &line[..line.len() - line.trim_start().len()];
        let is_odd = |letter: &char| letter.is_whitespace() && !letter.is_ascii();
        Some((number, indentation.chars().find(|letter| *letter != ' ').or(line.chars().find(is_odd))?))
    });
    match found {
        Some((number, '\t')) => anyhow!("{error}; line {number} is indented with a tab, use spaces"),
        Some((number, letter)) => {
            anyhow!("{error}; line {number} has U+{:04X} in place of a space", u32::from(letter))
        }
        None => anyhow!("{error}"),
    }
}

/// serde_yaml stores all events of a document before it returns the first, and its time grows with the square of the
/// nesting. So both are estimated from the punctuation.
fn check_size(text: &str) -> anyhow::Result<()> {
    let (mut values, mut open) = (0_usize, 0_usize);
    for (at, pair) in text.as_bytes().windows(2).enumerate() {
        match pair {
            [b'[' | b'{', _] => (values, open) = (values + 1, open + 1),
            [b']' | b'}', _] => open = open.saturating_sub(1),
            [b',', _] | [b':' | b'-' | b'?', b' ' | b'\t' | b'\n'] => values += 1,
            _ => continue,
        }
        ensure!(
            open <= OPEN_BRACKETS_MAX,
            "the nesting exceeds the limit of {DEPTH_MAX} levels at line {}",
            line_at(text, at)
        );
        ensure!(
            values <= VALUES_MAX,
            "the document exceeds the limit of {VALUES_MAX} values at line {}; split it with ---",
            line_at(text, at)
        );
    }
    Ok(())
}

/// serde_yaml can resolve an alias to another anchor if its own is defined twice, so that is an error.
fn check_anchors(text: &str) -> anyhow::Result<()> {
    let names = |sign: char| {
        text.match_indices(sign).filter_map(|(at, _)| {
            let mut words =
                text[at + 1..].split(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_');
            Some((at, words.next().filter(|name| !name.is_empty())?))
        })
    };
    let aliases: BTreeSet<&str> = names('*').map(|(_, name)| name).collect();
    let mut anchors: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (at, name) in names('&').filter(|(_, name)| aliases.contains(name)) {
        anchors.entry(name).or_default().push(at);
    }
    let mut probes = 0;
    // No token can start with `@`, but strings and comments can contain it.
    let mut is_anchor = |at: &usize| {
        probes += 1;
        let probe = [&text[..*at], "@", &text[at + 1..]].concat();
        probes > ANCHOR_PROBES_MAX
            || IgnoredAny::deserialize(serde_yaml::Deserializer::from_str(&probe)).is_err()
    };
    for (name, places) in anchors.into_iter().filter(|(_, places)| places.len() > 1) {
        if let Some(second) = places.into_iter().filter(&mut is_anchor).nth(1) {
            bail!(
                "the anchor &{name} is defined again at line {}; give it another name",
                line_at(text, second)
            );
        }
    }
    Ok(())
}

fn line_at(text: &str, at: usize) -> usize {
    text.bytes().take(at).filter(|byte| *byte == b'\n').count() + 1
}
