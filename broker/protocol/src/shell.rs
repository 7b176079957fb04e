//! Builds the commands that messages suggest. Clients choose the names of groups and queues, so these can be any text.

use std::borrow::Cow;

/// Any text as one word of a shell.
#[must_use]
pub fn word(text: &str) -> Cow<'_, str> {
    // Only a zero byte is an error.
    shlex::Quoter::new().allow_nul(true).quote(text).unwrap_or_default()
}

/// An option with its value, which must not look like another option.
#[must_use]
pub fn option(option: &str, value: &str) -> String {
    format!("{option}{}{}", if value.starts_with('-') { '=' } else { ' ' }, word(value))
}

/// `millrace SUBCOMMAND NAME OPTIONS`. A name that looks like an option comes last, after `--`.
#[must_use]
pub fn command(subcommand: &str, name: &str, options: &[(&str, &str)]) -> String {
    let options = options.iter().map(|&(key, value)| match value {
        "" => format!(" {key}"),
        value => format!(" {}", option(key, value)),
    });
    let options = String::from_iter(options);
    if name.starts_with('-') {
        format!("millrace {subcommand}{options} -- {}", word(name))
    } else {
        format!("millrace {subcommand} {}{options}", word(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_keeps_each_name_in_one_word() {
        let reset = |name, topic| command("groups reset", name, &[("--queue", ""), ("--topic", topic)]);
        assert_eq!(reset("mail", "jobs"), "millrace groups reset mail --queue --topic jobs");
        assert_eq!(
            reset("mail workers", "jobs"),
            "millrace groups reset 'mail workers' --queue --topic jobs"
        );
        assert_eq!(reset("-x", "-y"), "millrace groups reset --queue --topic=-y -- -x");
        assert_eq!(word("a\0b"), "'a\0b'");
    }
}
