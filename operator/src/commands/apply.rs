//! `millrace-operator apply` and `local`: apply manifests to a Kafka cluster without Kubernetes.

pub(crate) mod applier;

use std::convert::Infallible;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{bail, ensure};
use clap::Args;
use comfy_table::{Cell, Color, ContentArrangement, Table, presets};
use millrace_client::check_one_cluster;
use millrace_client::config::with_default_ports;
use tokio::signal::unix::{SignalKind, signal};

use self::applier::{Applier, ClusterName, PAUSED, ResourceSet, Row, WOULD_CHANGE, load};
use super::check::print_findings;
use super::{print, print_error};
use crate::commands::check::checker::Checker;
use crate::controllers::topic::status::REASSIGNING;
use crate::kafka::connect::connect;
use crate::kafka::monitor::ClusterMonitor;
use crate::model::conditions::RESTORING;
use crate::model::problem::error_text;

const SERVERS_VARIABLE: &str = "MILLRACE_BOOTSTRAP_SERVER";
const DEFAULT_SERVER: &str = "127.0.0.1";

#[derive(Debug, Args)]
#[command(mut_arg("dry_run", |flag| flag.help(
    "Show the changes without applying them; exit with 1 if there are any, and with 2 after an error"
)))]
pub(super) struct ApplyArgs {
    /// Brokers to connect to first
    #[arg(short, long, env = SERVERS_VARIABLE, default_value = DEFAULT_SERVER, value_name = "HOST:PORT,...")]
    bootstrap_server: String,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
pub(super) struct LocalArgs {
    /// Brokers to connect to first (default: MILLRACE_BOOTSTRAP_SERVER, or 127.0.0.1 after confirmation)
    #[arg(short, long, env = "BOOTSTRAP_SERVER", value_name = "HOST:PORT,...")]
    bootstrap_server: Option<String>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
struct CommonArgs {
    /// Files or directories with manifests; - for standard input
    #[arg(short, long = "filename", required = true)]
    filename: Vec<PathBuf>,
    /// Apply only the manifests of this cluster, [NAMESPACE/]NAME; required if there are several
    #[arg(long)]
    cluster: Option<ClusterName>,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
    /// Show the changes without applying them
    #[arg(long)]
    dry_run: bool,
    /// Read and apply the manifests again and again without asking, until stopped
    #[arg(long, conflicts_with = "dry_run")]
    watch: bool,
    /// Seconds between two rounds of --watch
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    interval: u64,
    /// Reset the offsets of groups with spec.offsetReset
    #[arg(long, conflicts_with = "watch")]
    reset_offsets: bool,
}

/// What `apply` or `local` is asked to do.
pub(super) struct Request {
    servers: String,
    args: CommonArgs,
    /// The exit status is 1 after any error, and otherwise 0: also without resources, and if a dry run finds changes.
    is_local: bool,
}

impl From<ApplyArgs> for Request {
    fn from(args: ApplyArgs) -> Self {
        Self { servers: args.bootstrap_server, args: args.common, is_local: false }
    }
}

impl From<LocalArgs> for Request {
    fn from(LocalArgs { bootstrap_server, common: mut args }: LocalArgs) -> Self {
        let servers = bootstrap_server.or_else(|| std::env::var(SERVERS_VARIABLE).ok());
        // A cluster that the user has not named does not change without a question.
        args.yes |= servers.is_some();
        Self { servers: servers.unwrap_or_else(|| DEFAULT_SERVER.to_owned()), args, is_local: true }
    }
}

impl ApplyArgs {
    /// The exit status after an error.
    pub(super) fn failure(&self) -> ExitCode {
        failure(self.common.dry_run)
    }
}

/// If 1 means that something would change, as for `kubectl diff`, an error needs another exit status.
fn failure(reports_changes: bool) -> ExitCode {
    ExitCode::from(if reports_changes { 2 } else { 1 })
}

/// Shows the changes, asks for confirmation and applies them.
pub(super) async fn run(Request { servers, args, is_local }: Request) -> anyhow::Result<ExitCode> {
    let checker = Checker::new()?;
    let set = match load(&checker, &args.filename, args.cluster.as_ref())? {
        Ok(set) => set,
        Err(findings) => {
            print_findings(&findings)?;
            bail!("the manifests are invalid; nothing was changed");
        }
    };
    print_findings(&set.notes)?;
    if set.others > 0 {
        print_error(&format!("skipping {} resources of other clusters", set.others));
    }
    if !args.watch
        && set.topics.is_empty()
        && set.groups.is_empty()
        && set.schemas.is_empty()
        && set.paused.is_empty()
    {
        let message = "found no Topics, ConsumerGroups or Schemas of millrace.dev; nothing was changed";
        ensure!(is_local, message);
        print_error(message);
        return Ok(ExitCode::SUCCESS);
    }
    let servers = with_default_ports(&servers);
    let admin = connect(&servers)?;
    check_one_cluster(admin.client().config()).await?;
    let monitor = ClusterMonitor::start(admin, None, Arc::new(|_| {}));
    let needs_confirmation = !(args.yes || args.watch || args.dry_run);
    let mut applier = Applier {
        monitor: &monitor,
        dry_run: args.dry_run || needs_confirmation,
        reset_offsets: args.reset_offsets,
        // https://no-color.org
        color: std::io::stdout().is_terminal()
            && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty()),
        show: &show,
    };
    if args.watch {
        let (mut interrupt, mut terminate) =
            (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        return tokio::select! {
            result = watch(&args, &checker, set, &applier) => result.map(|never| match never {}),
            _ = interrupt.recv() => Ok(ExitCode::SUCCESS),
            _ = terminate.recv() => Ok(ExitCode::SUCCESS),
        };
    }
    let mut rows = apply(&applier, &set).await?;
    if needs_confirmation && rows.iter().any(|row| row.would_change) {
        show(&table(&rows, applier.color));
        if !confirm("Apply these changes?")? {
            eprintln!("Cancelled. Nothing was changed.");
            return Ok(ExitCode::FAILURE);
        }
        applier.dry_run = false;
        // The differences are already on the screen.
        applier.show = &|_| {};
        rows = apply(&applier, &set).await?;
    }
    show(&table(&rows, applier.color));
    let is_expected =
        |row: &Row| row.is_ready || [WOULD_CHANGE, PAUSED, REASSIGNING, RESTORING].contains(&&*row.reason);
    let reports_changes = args.dry_run && !is_local;
    if !rows.iter().all(is_expected) {
        return Ok(failure(reports_changes));
    }
    Ok(ExitCode::from(u8::from(reports_changes && rows.iter().any(|row| row.would_change))))
}

async fn apply(applier: &Applier<'_>, set: &ResourceSet) -> anyhow::Result<Vec<Row>> {
    applier.apply(set).await.map_err(|error| anyhow::anyhow!(error_text(&error)))
}

/// Asks on the terminal.
fn confirm(question: &str) -> anyhow::Result<bool> {
    if !std::io::stdin().is_terminal() {
        bail!("not a terminal, so there is no prompt; pass --yes to confirm");
    }
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    Ok(["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str()))
}

/// Prints the table when a resource has a new reason. Invalid manifests do not replace the last valid ones.
async fn watch(
    args: &CommonArgs,
    checker: &Checker,
    mut set: ResourceSet,
    applier: &Applier<'_>,
) -> anyhow::Result<Infallible> {
    let mut printed = Vec::new();
    loop {
        match applier.apply(&set).await {
            Ok(rows) => {
                let reasons = rows.iter().map(|row| (row.name.clone(), row.reason.clone()));
                let reasons: Vec<(String, String)> = reasons.collect();
                if reasons != printed {
                    show(&table(&rows, applier.color));
                    printed = reasons;
                }
            }
            Err(error) => print_error(&error_text(&error)),
        }
        tokio::time::sleep(Duration::from_secs(args.interval)).await;
        match load(checker, &args.filename, args.cluster.as_ref()) {
            Ok(Ok(valid)) => {
                if valid.notes != set.notes {
                    print_findings(&valid.notes)?;
                }
                set = valid;
            }
            Ok(Err(findings)) => print_findings(&findings)?,
            Err(error) => print_error(&format!("{error:#}")),
        }
    }
}

/// An output that fails must not interrupt the changes.
fn show(text: &str) {
    let _ = print(std::io::stdout(), text);
}

fn table(rows: &[Row], color: bool) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(["KIND", "NAME", "READY", "REASON", "DETAIL"]);
    if color {
        table.enforce_styling();
    }
    for row in rows {
        let (text, foreground) = if row.is_ready { ("yes", Color::Green) } else { ("no", Color::Yellow) };
        let ready = if color { Cell::new(text).fg(foreground) } else { Cell::new(text) };
        let [kind, name, reason, detail] = [row.kind, &row.name, &row.reason, &row.detail]
            .map(|text| Cell::new(millrace_client::escape::visible(text)));
        table.add_row([kind, name, ready, reason, detail]);
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.lines().map(|line| format!("{}\n", line.trim_end())).collect()
}
