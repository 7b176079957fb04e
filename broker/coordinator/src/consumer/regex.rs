//! Subscriptions by regular expression (Kafka's `TopicRegexResolver`).

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use millrace_metadata::image::TopicsImage;
use millrace_protocol::ErrorCode;
use regex::bytes::{Regex, RegexBuilder};

use crate::outcome::{Rejection, printable};

/// Limits for an expression, because it is compiled and matched while the shard is locked.
const PATTERN_BYTES_MAX: usize = 10_000;
const COMPILED_BYTES_MAX: usize = 1 << 20;

/// Says whether a client may describe a topic.
#[derive(Clone)]
pub struct TopicFilter(Arc<dyn Fn(&str) -> bool + Send + Sync>);

impl TopicFilter {
    /// `allows` receives the name of a topic. It runs while the shard is locked.
    pub fn new(allows: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(allows))
    }
}

impl fmt::Debug for TopicFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TopicFilter")
    }
}

impl PartialEq for TopicFilter {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// The allowed topics whose whole name matches `pattern`.
pub(super) fn matching_topics(
    pattern: &str,
    topics: &TopicsImage,
    filter: &TopicFilter,
) -> Result<BTreeSet<String>, Rejection> {
    let regex = compile(pattern).map_err(|reason| {
        let pattern = printable(pattern);
        let message =
            format!("SubscribedTopicRegex `{pattern}` is not a valid regular expression: {reason}.");
        Rejection::new(ErrorCode::INVALID_REGULAR_EXPRESSION, message)
    })?;
    let names = topics.iter().map(|topic| &*topic.name);
    Ok(names.filter(|name| regex.is_match(name.as_bytes()) && filter.0(name)).map(str::to_owned).collect())
}

fn compile(pattern: &str) -> Result<Regex, String> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(format!("it is longer than {PATTERN_BYTES_MAX} bytes"));
    }
    let build = |pattern: &str| {
        // Topic names are ASCII, as are the classes of RE2.
        let built =
            RegexBuilder::new(pattern).unicode(false).octal(true).size_limit(COMPILED_BYTES_MAX).build();
        built.map_err(|error| {
            let text = error.to_string();
            text.lines()
                .last()
                .unwrap_or_default()
                .trim_start_matches("error: ")
                .trim_end_matches('.')
                .to_owned()
        })
    };
    let pattern = without_quotes(pattern);
    // `a)|(b` is valid only inside parentheses.
    build(&pattern)?;
    build(&format!(r"\A(?:{pattern})\z"))
}

/// Replaces RE2's `\Q...\E`, which Java's `Pattern.quote` produces, by escaped characters.
fn without_quotes(mut pattern: &str) -> String {
    let mut result = String::new();
    while let Some((before, after)) = pattern.split_once('\\') {
        result.push_str(before);
        if let Some(quoted) = after.strip_prefix('Q') {
            let (literal, rest) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            result.push_str(&regex::escape(literal));
            pattern = rest;
        } else {
            let mut rest = after.chars();
            result.push('\\');
            result.extend(rest.next());
            pattern = rest.as_str();
        }
    }
    result + pattern
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_whole_names_with_the_syntax_of_re2() {
        for (pattern, matching, other) in [
            ("orders", "orders", "orders-eu"),
            ("a|ab", "ab", "abc"),
            (r"^logs\.\w+$", "logs.app_1", "logs-app"),
            ("(?i)eu-[[:digit:]]{2}", "EU-12", "eu-123"),
            (r"\Qa.b\E-.*", "a.b-1", "axb-1"),
            (r"x\Q.y", "x.y", "xzy"),
            (r"a\\Q|b", "b", "aQ"),
            ("(^a.*)|(^b)", "a1", "b1"),
        ] {
            let regex = compile(pattern).unwrap();
            assert!(regex.is_match(matching.as_bytes()) && !regex.is_match(other.as_bytes()), "{pattern}");
        }
    }

    #[test]
    fn rejects_invalid_and_huge_expressions() {
        for (pattern, reason) in [
            ("[", "unclosed character class"),
            ("a)|(b", "unopened group"),
            ("(?!a).*", "look-around"),
            ("a\\", "incomplete escape"),
            ("((a{100}){100}){100}", "size limit"),
            (&"a".repeat(10_001), "longer than 10000 bytes"),
        ] {
            let error = compile(pattern).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }
}
