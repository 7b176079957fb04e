//! Output of commands: results on standard output, as tables or JSON; errors, notes and progress on standard
//! error.

use std::fmt;
use std::io::{BufRead, IsTerminal, Write};
use std::time::Duration;

use clap::{Args, ColorChoice, ValueEnum};
use indicatif::{HumanCount, ProgressBar, ProgressDrawTarget, ProgressState, ProgressStyle};
use millrace_client::{escape, units};
use serde::Serialize;
use serde_json::{Value, json};

use super::failure::Failure;
use super::io::Io;
use super::style::{Tone, styled};
use super::table::Table;

/// The target of notes and warnings in a log.
const LOG_TARGET: &str = "millrace";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum Format {
    /// Aligned columns
    #[default]
    #[value(alias = "text")]
    Table,
    /// JSON
    Json,
}

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct OutputArgs {
    /// Output format
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value = "table", global = true)]
    #[arg(hide_short_help = true, hide_long_help = true)]
    pub(crate) output: Format,
    /// When to use colors; auto means on a terminal, unless NO_COLOR is set
    #[arg(long, value_name = "WHEN", value_enum, default_value = "auto", global = true)]
    #[arg(hide_short_help = true, hide_long_help = true)]
    pub(crate) color: ColorChoice,
}

/// Prints results, notes and errors.
#[derive(Debug)]
pub(crate) struct Screen<'a> {
    io: &'a mut Io,
    format: Format,
    use_colors: bool,
    use_error_colors: bool,
    error_is_terminal: bool,
    /// The name and the brokers of the saved connection that the command uses.
    profile: Option<String>,
}

impl<'a> Screen<'a> {
    /// Writes to `io` in the format of `args`.
    pub(crate) fn new(io: &'a mut Io, args: &OutputArgs) -> Self {
        // In-memory streams (tests) do not take signals and are not a terminal.
        let error_is_terminal = io.takes_signals && std::io::stderr().is_terminal();
        let use_colors = |is_terminal: bool| match args.color {
            ColorChoice::Always => true,
            ColorChoice::Never => false,
            ColorChoice::Auto => is_terminal && environment_allows_colors(),
        };
        Self {
            format: args.output,
            use_colors: use_colors(io.is_terminal),
            use_error_colors: use_colors(error_is_terminal),
            error_is_terminal,
            profile: None,
            io,
        }
    }

    /// Whether results are printed as JSON.
    pub(crate) fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Whether a person reads the results, not a program.
    pub(crate) fn is_terminal(&self) -> bool {
        self.io.is_terminal
    }

    /// The text in the color of its tone, for [`Screen::styled_line`].
    pub(crate) fn styled(&self, text: impl AsRef<str>, tone: Tone) -> String {
        styled(self.use_colors, text.as_ref(), tone)
    }

    pub(crate) fn io(&mut self) -> &mut Io {
        self.io
    }

    /// Prints a result as JSON, or as the table that `table` builds from it.
    pub(crate) fn show<T: Serialize + ?Sized>(&mut self, value: &T, table: impl FnOnce(&T) -> Table) {
        if self.is_json() {
            self.json(value);
        } else {
            self.table(&table(value));
        }
    }

    /// The number of columns of the terminal; unlimited for other outputs.
    pub(crate) fn width(&self) -> usize {
        if self.is_terminal() {
            terminal_size::terminal_size().map_or(80, |(width, _)| usize::from(width.0))
        } else {
            usize::MAX
        }
    }

    pub(crate) fn table(&mut self, table: &Table) {
        let text = table.clone().fit(self.width()).render(self.use_colors);
        self.io.print(text);
    }

    /// Prints a value as indented JSON.
    pub(crate) fn json<T: Serialize + ?Sized>(&mut self, value: &T) {
        let json = serde_json::to_string_pretty(value).unwrap_or_else(|error| error.to_string());
        self.io.raw_line(escape::json(&json).as_bytes());
    }

    /// Prints a value as one line of JSON.
    pub(crate) fn json_line<T: Serialize + ?Sized>(&mut self, value: &T) {
        let json = serde_json::to_string(value).unwrap_or_else(|error| error.to_string());
        self.io.raw_line(escape::json(&json).as_bytes());
    }

    /// Prints one line, with control characters escaped.
    pub(crate) fn line(&mut self, text: impl AsRef<str>) {
        self.io.line(text.as_ref());
    }

    /// Prints a line with colors. All names in it must come from [`Screen::styled`].
    pub(crate) fn styled_line(&mut self, text: impl AsRef<str>) {
        self.io.raw_line(text.as_ref());
    }

    /// Prints `name   value` lines with aligned values.
    pub(crate) fn fields(&mut self, fields: &[(&str, String)]) {
        let width = fields.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
        for (name, value) in fields {
            let name = self.styled(format!("{name:width$}"), Tone::Heading);
            self.styled_line(format!("{name}  {}", escape::text(value)).trim_end());
        }
    }

    /// Prints information that is not part of the result.
    pub(crate) fn note(&mut self, text: impl AsRef<str>) {
        if self.io.uses_log {
            tracing::info!(target: LOG_TARGET, "{}", text.as_ref());
            return;
        }
        let line = match self.format {
            Format::Json => json_message("note", text.as_ref()),
            Format::Table => styled(self.use_error_colors, text.as_ref(), Tone::Faint),
        };
        self.io.error(line + "\n");
    }

    /// Explains a table to a person at a terminal.
    pub(crate) fn footnote(&mut self, text: &str) {
        if self.error_is_terminal && !self.is_json() {
            self.io.flush();
            self.note(text);
        }
    }

    pub(crate) fn warn(&mut self, text: impl AsRef<str>) {
        if self.io.uses_log {
            tracing::warn!(target: LOG_TARGET, "{}", text.as_ref());
            return;
        }
        self.io.error(warning(self.format, self.use_error_colors, text.as_ref()) + "\n");
    }

    /// Prints warnings from other tasks, above the progress bar.
    pub(crate) fn background_warnings(&self) -> impl Fn(&str) + Send + Sync + 'static {
        let (format, use_colors, uses_log) = (self.format, self.use_error_colors, self.io.uses_log);
        let clear_line = if self.error_is_terminal { "\r\x1b[2K" } else { "" };
        move |text| {
            if uses_log {
                let _written = write!(std::io::stderr(), "{clear_line}").is_ok();
                tracing::warn!(target: LOG_TARGET, "{text}");
                return;
            }
            let warning = warning(format, use_colors, text);
            let _written = writeln!(std::io::stderr(), "{clear_line}{warning}").is_ok();
        }
    }

    /// Prints a failure with its hint.
    pub(crate) fn fail(&mut self, failure: &Failure) {
        if self.is_json() {
            return self.io.error_line(failure.json());
        }
        let line = |label, tone, text| {
            format!("{} {}\n", styled(self.use_error_colors, label, tone), escape::visible(text))
        };
        let hint = failure
            .hint
            .as_deref()
            .map_or(String::new(), |hint| format!(" {}", line("hint:", Tone::Name, hint)));
        self.io.error(line("error:", Tone::Bad, &failure.message) + &hint);
    }

    /// Names the saved connection now and in each question, because the command line need not show the cluster.
    pub(crate) fn announce_profile(&mut self, profile: String) {
        self.note(format!("Using the {profile}."));
        self.profile = Some(profile);
    }

    /// Asks for confirmation, unless `yes` is set.
    pub(crate) fn confirm(&mut self, question: &str, yes: bool) -> Result<(), Failure> {
        if yes {
            return Ok(());
        }
        let question = self
            .profile
            .as_ref()
            .map_or_else(|| question.to_owned(), |profile| format!("{profile}: {question}"));
        if !self.io.is_interactive {
            return Err(Failure::usage(format!("refusing to run without confirmation: {question}"))
                .hint("not a terminal, so there is no prompt; pass --yes to confirm"));
        }
        self.io.error(format!("{} [y/N] ", styled(self.use_error_colors, &question, Tone::Heading)));
        let mut answer = String::new();
        let read = self.io.take_input().read_line(&mut answer);
        match answer.trim().to_ascii_lowercase().as_str() {
            "y" | "yes" if read.is_ok() => Ok(()),
            _ => {
                self.note("Cancelled. Nothing was changed.");
                Err(Failure::silent(1))
            }
        }
    }

    /// A progress bar on standard error. Without a total it only counts. Hidden without a terminal.
    pub(crate) fn progress(&self, total: Option<u64>, unit: Unit) -> ProgressBar {
        if !self.error_is_terminal {
            return ProgressBar::hidden();
        }
        let template = match (total, unit) {
            (None, _) => "{spinner} {human_pos}  {rate}  {elapsed}",
            (_, Unit::Bytes) => {
                "{bar:30.cyan/dim} {percent:>3}%  {bytes} of {total_bytes}  {bytes_per_sec}  {eta} left"
            }
            (_, Unit::Records) => {
                "{bar:30.cyan/dim} {percent:>3}%  {human_pos} of {human_len}  {rate}  {eta} left"
            }
        };
        let bar = ProgressBar::with_draw_target(total, ProgressDrawTarget::stderr_with_hz(8));
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style.with_key("rate", rate).progress_chars("━╸ "));
        }
        bar.enable_steady_tick(Duration::from_millis(250));
        bar
    }
}

impl AsMut<Io> for Screen<'_> {
    fn as_mut(&mut self) -> &mut Io {
        self.io
    }
}

fn warning(format: Format, use_colors: bool, text: &str) -> String {
    match format {
        Format::Json => json_message("warning", text),
        Format::Table => format!("{} {}", styled(use_colors, "warning:", Tone::Warn), escape::text(text)),
    }
}

fn json_message(kind: &str, text: &str) -> String {
    escape::json(&json!({ kind: text }).to_string()).into_owned()
}

/// The unit of a progress bar.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    Bytes,
    Records,
}

/// Steps per second, as a whole number.
fn rate(state: &ProgressState, out: &mut dyn fmt::Write) {
    let _written = write!(out, "{}/s", HumanCount(state.per_sec() as u64)).is_ok();
}

/// See <https://no-color.org>.
fn environment_allows_colors() -> bool {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    !is_set("NO_COLOR") && std::env::var_os("TERM").is_none_or(|terminal| terminal != "dumb")
}

/// Prints the result for each changed object, as JSON or as a line, and all failures but the last. That one is
/// returned, so that it sets the exit status.
pub(crate) fn show_changes(
    results: impl IntoIterator<Item = Result<(Value, String), Failure>>,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let (mut changes, mut last) = (Vec::new(), Ok(()));
    for result in results {
        match result {
            Ok(change) => changes.push(change),
            Err(failure) => {
                if let Err(earlier) = std::mem::replace(&mut last, Err(failure)) {
                    screen.fail(&earlier);
                }
            }
        }
    }
    if screen.is_json() {
        screen.json(&changes.iter().map(|(json, _)| json).collect::<Vec<_>>());
    } else {
        changes.iter().for_each(|(_, line)| screen.line(line));
    }
    last
}

/// The value; on a terminal also in a larger unit, such as `604800000 (7 days)`.
pub(crate) fn readable(key: &str, value: &str, screen: &Screen<'_>) -> String {
    match units::setting_in_words(key, value) {
        Some(words) if screen.is_terminal() => format!("{value} ({words})"),
        _ => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn prints_aligned_fields_and_failures_with_hints() {
        let (mut io, captured) = Io::captured(b"");
        let mut screen = Screen::new(&mut io, &OutputArgs::default());
        screen.fields(&[("topic", "orders".to_owned()), ("partitions", "4".to_owned())]);
        screen.fail(&Failure::new("there is no topic 'ordesr'").hint("did you mean 'orders'?"));
        expect![[r#"
            topic       orders
            partitions  4
        "#]]
        .assert_eq(&captured.out());
        expect![[r#"
            error: there is no topic 'ordesr'
             hint: did you mean 'orders'?
        "#]]
        .assert_eq(&captured.err());
    }

    #[test]
    fn confirmation_needs_a_terminal_or_yes() {
        let (mut io, _) = Io::captured(b"y\n");
        let mut screen = Screen::new(&mut io, &OutputArgs::default());
        assert_eq!(screen.confirm("delete 'orders'?", false).unwrap_err().status, 2);
        assert!(screen.confirm("delete 'orders'?", true).is_ok());
        screen.io().is_interactive = true;
        assert!(screen.confirm("delete 'orders'?", false).is_ok());
        assert!(screen.confirm("delete 'orders'?", false).is_err(), "the input is used up");
    }
}
