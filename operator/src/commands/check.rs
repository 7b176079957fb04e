//! `millrace-operator check`: validates manifests without Kubernetes.

pub(crate) mod checker;

use std::fmt::Write;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use millrace_client::escape;
use owo_colors::OwoColorize;

use self::checker::{Checker, Finding, invalid_configs, notes, too_many_partitions};
use super::print;
use crate::manifests;

/// Of each part of a finding. Messages quote values, which can be as large as the file.
const LETTERS_MAX: usize = 1000;

#[derive(Debug, Args)]
pub(super) struct CheckArgs {
    /// Files or directories with manifests; - for standard input
    #[arg(short, long = "filename", required = true)]
    filename: Vec<PathBuf>,
    /// The current manifests, to validate changes as well, such as fewer partitions
    #[arg(long)]
    against: Vec<PathBuf>,
}

/// The exit code is 1 if a manifest is invalid, or if there is none.
pub(super) fn run(args: &CheckArgs) -> anyhow::Result<ExitCode> {
    let manifests = manifests::read(&args.filename)?;
    let before = manifests::read(&args.against)?;
    let mut findings = Checker::new()?.check(&manifests, &before);
    if findings.is_empty() {
        findings = invalid_configs(&manifests);
        findings.extend(too_many_partitions(&manifests, &before));
    }
    print_findings(&findings)?;
    if !findings.is_empty() {
        return Ok(ExitCode::FAILURE);
    }
    print_findings(&notes(&manifests))?;
    let ours = manifests.iter().filter(|manifest| manifest.is_ours()).count();
    // In a pipeline, the previous command may have failed.
    anyhow::ensure!(ours > 0, "found no resources of millrace.dev; nothing was checked");
    let others = manifests.len() - ours;
    let skipped = if others > 0 { format!(", {others} of other kinds skipped") } else { String::new() };
    let are = if ours == 1 { "resource is" } else { "resources are" };
    print(std::io::stdout(), &format!("{ours} {are} valid{skipped}\n"))?;
    Ok(ExitCode::SUCCESS)
}

/// Prints one line for each finding to standard error.
pub(super) fn print_findings(findings: &[Finding]) -> std::io::Result<()> {
    let (color, mut lines) = (std::io::stderr().is_terminal(), String::new());
    for Finding { source, object, field, message } in findings {
        let [source, object, field, message] = [source, object, field, message].map(|text| shortened(text));
        let [object, field] =
            [object, field].map(|text| if text.is_empty() { text } else { format!(" {text}:") });
        let _ = if color {
            writeln!(lines, "{source}:{}{} {message}", object.bold(), field.cyan())
        } else {
            writeln!(lines, "{source}:{object}{field} {message}")
        };
    }
    print(std::io::stderr(), &lines)
}

/// Printable, and without the middle if it is too long.
fn shortened(text: &str) -> String {
    let head = text.char_indices().nth(LETTERS_MAX / 2);
    match head.zip(text.char_indices().nth_back(LETTERS_MAX / 2)) {
        Some(((head, _), (tail, _))) if head < tail => {
            escape::visible(&format!("{}...{}", &text[..head], &text[tail..])).into_owned()
        }
        _ => escape::visible(text).into_owned(),
    }
}
