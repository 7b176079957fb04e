//! The command line of the operator.

pub(crate) mod apply;
pub(crate) mod check;
mod convert;
mod run;
mod uninstall;

use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand, ValueEnum};
use tracing_subscriber::EnvFilter;

use crate::model::printable::PrintableFields;

/// Runs Millrace clusters, topics and consumer groups on Kubernetes.
#[derive(Debug, Parser)]
#[command(
    name = "millrace-operator",
    version,
    max_term_width = 100,
    after_help = "Examples:\n  millrace-operator check -f manifests/\n  millrace-operator apply -f manifests/ --dry-run"
)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    logging: Logging,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the controllers until stopped
    #[command(after_help = "Examples:\n  millrace-operator run --watch-namespaces=shop --log-level=debug")]
    Run(run::RunArgs),
    /// Apply Topic and ConsumerGroup manifests to any Kafka cluster, without Kubernetes
    #[command(
        after_help = "Examples:\n  millrace apply -f manifests/ --dry-run\n  millrace apply -f orders.yaml -b kafka-1,kafka-2"
    )]
    Apply(apply::ApplyArgs),
    /// Like apply, for scripts: does not ask, and --dry-run exits with 0 if there are changes
    #[command(after_help = "Examples:\n  millrace-operator local -f manifests/ -b kafka-1:9092")]
    Local(apply::LocalArgs),
    /// Validate manifests offline, as the Kubernetes API server and the brokers would
    #[command(after_help = "Examples:\n  millrace-operator check -f manifests/")]
    Check(check::CheckArgs),
    /// Convert Strimzi's Kafka, KafkaNodePool, KafkaTopic and KafkaUser resources
    #[command(after_help = "Examples:\n  millrace-operator convert -f strimzi/ --rename my-cluster=main")]
    Convert(convert::ConvertArgs),
    /// Print the CustomResourceDefinitions as YAML
    #[command(after_help = "Examples:\n  millrace-operator crds | kubectl apply --server-side -f -")]
    Crds,
    /// Delete resources by label, and wait until the operator has finalized them
    #[command(after_help = "Examples:\n  millrace-operator delete --namespace shop --selector app=orders")]
    Delete(uninstall::DeleteArgs),
    /// Remove the finalizers and Leases of an operator that was uninstalled
    #[command(after_help = "Examples:\n  millrace-operator clean-up --keep-lease --watch-namespaces=shop")]
    CleanUp(uninstall::CleanUpArgs),
}

#[derive(Debug, Args)]
struct Logging {
    /// Log filter, such as info or millrace_operator=debug
    #[arg(long, global = true, env = "RUST_LOG", default_value = "info,kube_runtime=warn")]
    log_level: String,
    /// Log format
    #[arg(long, global = true, env = "MILLRACE_LOG_FORMAT", value_enum, default_value = "auto")]
    log_format: LogFormat,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum LogFormat {
    /// Text on a terminal, JSON otherwise.
    Auto,
    /// Text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Runs a command and prints its error. Returns the exit status.
pub fn run(cli: Cli) -> ExitCode {
    let failure = match &cli.command {
        Command::Apply(args) => args.failure(),
        _ => ExitCode::FAILURE,
    };
    cli.logging.start().and_then(|()| run_command(cli.command)).unwrap_or_else(|error| {
        print_error(&format!("millrace-operator: {error:#}"));
        failure
    })
}

fn run_command(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Run(args) => block_on(run::run(args)),
        Command::Apply(args) => block_on(apply::run(args.into())),
        Command::Local(args) => block_on(apply::run(args.into())),
        Command::Check(args) => check::run(&args),
        Command::Convert(args) => convert::run(args),
        Command::Crds => print_crds(),
        Command::Delete(args) => block_on(uninstall::delete(args)),
        Command::CleanUp(args) => block_on(uninstall::clean_up(args)),
    }
}

fn block_on(command: impl Future<Output = anyhow::Result<ExitCode>>) -> anyhow::Result<ExitCode> {
    // Each thread costs memory, and the operator mostly waits.
    // Without optimisation, as in the quick build, a reconcile needs more than the default stack. Unused pages cost no memory.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_stack_size(16 << 20)
        .enable_all()
        .build()?;
    runtime.block_on(command)
}

fn print_crds() -> anyhow::Result<ExitCode> {
    for crd in millrace_crds::all()? {
        print(io::stdout(), &format!("---\n{}", millrace_crds::to_yaml(&crd)?))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints a text. It is not an error if the reader has closed the pipe, as `head` does.
fn print(mut out: impl Write, text: &str) -> io::Result<()> {
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

/// Prints one line to standard error.
fn print_error(text: &str) {
    let _ = print(io::stderr(), &format!("{}\n", millrace_client::escape::visible(text)));
}

impl Logging {
    fn start(&self) -> anyhow::Result<()> {
        let filter = EnvFilter::try_new(&self.log_level)?;
        let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
        let is_terminal = std::io::stderr().is_terminal();
        let is_json = match self.log_format {
            LogFormat::Auto => !is_terminal,
            LogFormat::Text => false,
            LogFormat::Json => true,
        };
        if is_json {
            // The same fields as in the brokers' logs.
            builder.json().flatten_event(true).with_current_span(false).with_span_list(false).init()
        } else {
            builder.with_ansi(is_terminal).fmt_fields(PrintableFields).init()
        }
        Ok(())
    }
}
