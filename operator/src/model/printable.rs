//! Keeps text from manifests and brokers from starting a line or controlling the terminal.

use std::fmt;

use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};

/// Escapes control characters, line separators and marks that change the direction of text.
pub(crate) fn printable(text: &str) -> String {
    millrace_client::escape::text(text).into_owned()
}

/// The value of a label in Prometheus' text format.
pub(crate) fn escape_label(value: &str) -> String {
    value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")
}

/// Formats the message and the fields of a log event as one [`printable`] line.
pub(crate) struct PrintableFields;

impl<'writer> FormatFields<'writer> for PrintableFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&printable(&text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_event_is_one_line() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let builder = tracing_subscriber::fmt().with_ansi(false).without_time().with_target(false);
        let subscriber = builder.fmt_fields(PrintableFields).with_writer(log.reopen().unwrap()).finish();
        let group = "订单\nERROR \u{1b}[2J";
        tracing::subscriber::with_default(subscriber, || {
            let _span = tracing::info_span!("reconcile", %group).entered();
            tracing::warn!(%group, "a\r\nb");
        });
        let group = r"group=订单\nERROR \u{1b}[2J";
        let expected = format!(" WARN reconcile{{{group}}}: a\\r\\nb {group}\n");
        assert_eq!(std::fs::read_to_string(log.path()).unwrap(), expected);
    }
}
