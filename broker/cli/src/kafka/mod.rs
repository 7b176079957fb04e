//! Kafka's command line tools under their own names, with the options, output and exit status of Kafka 4.1; those
//! for share groups follow 4.4. Errors are one line on standard error.

mod acls;
mod api_versions;
mod cluster;
mod configs;
mod console_consumer;
mod console_producer;
mod features;
mod groups;
mod leader_election;
mod log_dirs;
mod metadata_quorum;
mod offsets;
mod perf;
mod reassign_partitions;
mod reset_offsets;
mod share_groups;
mod syntax;
mod topics;
mod transactions;

use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{Args, Command, Parser};
use millrace_client::{Client, TopicScope, check_one_cluster};
use regex::Regex;

use crate::session::Session;
use crate::session::properties::{self, Properties, key_value};
use crate::terminal::failure::{Failure, USAGE_ERROR, usage_failure};
use crate::terminal::io::Io;

/// The version of Kafka that a tool corresponds to, for `--version`.
fn kafka_version(tool: &str) -> &'static str {
    if tool.contains("share") { "4.4.0" } else { "4.1.1" }
}

/// A tool that Kafka ships.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Tool {
    /// `kafka-topics`
    Topics,
    /// `kafka-console-producer`
    ConsoleProducer,
    /// `kafka-console-consumer`
    ConsoleConsumer,
    /// `kafka-consumer-groups`
    ConsumerGroups,
    /// `kafka-configs`
    Configs,
    /// `kafka-get-offsets`
    GetOffsets,
    /// `kafka-delete-records`
    DeleteRecords,
    /// `kafka-broker-api-versions`
    BrokerApiVersions,
    /// `kafka-producer-perf-test`
    ProducerPerf,
    /// `kafka-consumer-perf-test`
    ConsumerPerf,
    /// `kafka-reassign-partitions`
    ReassignPartitions,
    /// `kafka-leader-election`
    LeaderElection,
    /// `kafka-metadata-quorum`
    MetadataQuorum,
    /// `kafka-cluster`
    Cluster,
    /// `kafka-features`
    Features,
    /// `kafka-acls`
    Acls,
    /// `kafka-transactions`
    Transactions,
    /// `kafka-share-groups`
    ShareGroups,
    /// `kafka-console-share-consumer`
    ConsoleShareConsumer,
    /// `kafka-log-dirs`
    LogDirs,
}

impl Tool {
    /// The tool for the path that a program was started with; a suffix `.sh` is ignored.
    #[must_use]
    pub fn from_program(argv0: &str) -> Option<Self> {
        let name = argv0.rsplit('/').next().unwrap_or(argv0);
        Some(match name.strip_suffix(".sh").unwrap_or(name) {
            "kafka-topics" => Self::Topics,
            "kafka-console-producer" => Self::ConsoleProducer,
            "kafka-console-consumer" => Self::ConsoleConsumer,
            "kafka-consumer-groups" => Self::ConsumerGroups,
            "kafka-configs" => Self::Configs,
            "kafka-get-offsets" => Self::GetOffsets,
            "kafka-delete-records" => Self::DeleteRecords,
            "kafka-broker-api-versions" => Self::BrokerApiVersions,
            "kafka-producer-perf-test" => Self::ProducerPerf,
            "kafka-consumer-perf-test" => Self::ConsumerPerf,
            "kafka-reassign-partitions" => Self::ReassignPartitions,
            "kafka-leader-election" => Self::LeaderElection,
            "kafka-metadata-quorum" => Self::MetadataQuorum,
            "kafka-cluster" => Self::Cluster,
            "kafka-features" => Self::Features,
            "kafka-acls" => Self::Acls,
            "kafka-transactions" => Self::Transactions,
            "kafka-share-groups" => Self::ShareGroups,
            "kafka-console-share-consumer" => Self::ConsoleShareConsumer,
            "kafka-log-dirs" => Self::LogDirs,
            _ => return None,
        })
    }
}

/// Runs one of Kafka's tools and returns its exit status.
pub async fn run_tool(tool: Tool, arguments: &[String], io: &mut Io) -> u8 {
    let result = dispatch(tool, arguments, io).await;
    if let Some(warning) = crate::records::handover::unread_warning(io) {
        io.error_line(format!("warning: {warning}"));
    }
    match io.finish(result) {
        Ok(()) => 0,
        Err(failure) => {
            report(&failure, io);
            // Kafka's tools have no separate status for usage errors.
            if failure.status == USAGE_ERROR { 1 } else { failure.status }
        }
    }
}

async fn dispatch(tool: Tool, arguments: &[String], io: &mut Io) -> Result<(), Failure> {
    match tool {
        Tool::Topics => topics::run(parse(arguments, io)?, io).await,
        Tool::ConsoleProducer => console_producer::run(parse(arguments, io)?, io).await,
        Tool::ConsoleConsumer => console_consumer::run(parse(arguments, io)?, io).await,
        Tool::ConsumerGroups => groups::run(parse(arguments, io)?, io).await,
        Tool::Configs => {
            configs::run(parse_expanded(arguments, configs::expand_default_options, io)?, io).await
        }
        Tool::GetOffsets => offsets::get(parse(arguments, io)?, io).await,
        Tool::DeleteRecords => offsets::delete_records(parse(arguments, io)?, io).await,
        Tool::BrokerApiVersions => api_versions::run(parse(arguments, io)?, io).await,
        Tool::ProducerPerf => perf::produce(parse_abbreviated(arguments, io)?, io).await,
        Tool::ConsumerPerf => perf::consume(parse(arguments, io)?, io).await,
        Tool::ReassignPartitions => reassign_partitions::run(parse(arguments, io)?, io).await,
        Tool::LeaderElection => leader_election::run(parse(arguments, io)?, io).await,
        Tool::MetadataQuorum => metadata_quorum::run(parse_abbreviated(arguments, io)?, io).await,
        Tool::Cluster => cluster::run(parse_abbreviated(arguments, io)?, io).await,
        Tool::Acls => acls::run(parse(arguments, io)?, io).await,
        Tool::Transactions => transactions::run(parse_abbreviated(arguments, io)?, io).await,
        Tool::ShareGroups => share_groups::run(parse(arguments, io)?, io).await,
        Tool::ConsoleShareConsumer => console_consumer::share::run(parse(arguments, io)?, io).await,
        Tool::Features => features::run(parse_abbreviated(arguments, io)?, io).await,
        Tool::LogDirs => log_dirs::run(parse(arguments, io)?, io).await,
    }
}

/// Parses a command line as jopt-simple does.
fn parse<T: Parser>(arguments: &[String], io: &mut Io) -> Result<T, Failure> {
    parse_expanded(arguments, <[String]>::to_vec, io)
}

/// As [`parse`]. `expand` replaces the options that `T` lacks.
fn parse_expanded<T: Parser>(
    arguments: &[String],
    expand: fn(&[String]) -> Vec<String>,
    io: &mut Io,
) -> Result<T, Failure> {
    let (rewritten, has_ignored) = syntax::for_clap(T::command(), arguments);
    let parsed = parse_with(T::command(), &expand(&rewritten), io)?;
    if has_ignored {
        io.error_line(
            "warning: words that belong to no option are ignored, such as true or false after a flag",
        );
    }
    Ok(parsed)
}

/// Parses a command line as argparse4j does: names can be abbreviated, and the last value of a repeated option counts.
fn parse_abbreviated<T: Parser>(arguments: &[String], io: &mut Io) -> Result<T, Failure> {
    parse_with(
        T::command().infer_long_args(true).infer_subcommands(true).args_override_self(true),
        arguments,
        io,
    )
}

/// Prints the help or the version if requested.
fn parse_with<T: Parser>(command: Command, arguments: &[String], io: &mut Io) -> Result<T, Failure> {
    let name = command.get_name().to_owned();
    let matches = command.try_get_matches_from(std::iter::once(&name).chain(arguments));
    matches.and_then(|matches| T::from_arg_matches(&matches)).map_err(|error| match error.kind() {
        ErrorKind::DisplayVersion => {
            io.line(kafka_version(&name));
            Failure::silent(0)
        }
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            io.print(error.render().to_string());
            Failure::silent(1)
        }
        _ => usage_failure(&crate::without_secrets(error, arguments)),
    })
}

/// Selects topics by a comma-separated list of regular expressions, such as `orders,log.*`. One of them must
/// match the whole name.
fn topic_pattern(text: &str) -> Result<Regex, String> {
    let alternatives = text.replace(',', "|").replace([' ', '"', '\''], "");
    Regex::new(&format!("^(?:{alternatives})$"))
        .map_err(|_| format!("'{text}' is not a valid regular expression"))
}

/// Prints an error and its hint in one line.
fn report(failure: &Failure, io: &mut Io) {
    let hint = failure.hint.as_ref().map_or(String::new(), |hint| format!(" ({hint})"));
    if !failure.message.is_empty() {
        io.error_line(format!("error: {}{hint}", millrace_client::escape::visible(&failure.message)));
    }
}

/// Connection options of all tools.
#[derive(Debug, Clone, Args)]
struct ClientArgs {
    /// Bootstrap brokers
    #[arg(long, value_name = "HOST:PORT,...", required = true, alias = "bootstrap-controller")]
    bootstrap_server: Option<String>,
    /// Properties file with Kafka client settings
    #[arg(long, value_name = "FILE", aliases = ["consumer.config", "producer.config", "admin.config"])]
    command_config: Option<PathBuf>,
    /// Kafka client setting; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    #[arg(aliases = ["consumer-property", "producer-property"])]
    command_property: Vec<(String, String)>,
}

impl ClientArgs {
    /// The client settings: the file, then `--command-property`, then `--bootstrap-server`.
    fn properties(&self) -> Result<Properties, Failure> {
        let mut properties = properties::load_for_client(self.command_config.as_deref())?;
        properties.extend(self.command_property.iter().cloned());
        let servers = self.bootstrap_server.clone();
        properties.extend(servers.map(|servers| ("bootstrap.servers".to_owned(), servers)));
        properties::without_placeholders(properties)
    }

    /// Connects. Scripts that start a broker and a tool together expect that the tool waits for the broker,
    /// so requests are retried until `default.api.timeout.ms`.
    async fn connect(&self, io: &mut Io) -> Result<Session, Failure> {
        let session = Session::retrying(self.properties()?)?;
        check_connection(session.client(), io).await?;
        Ok(session)
    }

    /// Like [`ClientArgs::connect`], for a tool with `--timeout`.
    async fn connect_within(&self, timeout_ms: u64, io: &mut Io) -> Result<Session, Failure> {
        let mut client = self.clone();
        for (key, ms) in
            [("default.api.timeout.ms", timeout_ms), ("request.timeout.ms", timeout_ms.min(30_000))]
        {
            client.command_property.push((key.to_owned(), ms.to_string()));
        }
        client.connect(io).await
    }
}

/// Prints a warning for unknown settings, and if no broker answers, so that a wrong address is noticed before
/// the retries end. Fails if the bootstrap servers belong to different clusters.
async fn check_connection(client: &Client, io: &mut Io) -> Result<(), Failure> {
    let one_cluster = check_one_cluster(client.config());
    let unknown = client.config().unknown.join(", ");
    if !unknown.is_empty() {
        io.error_line(format!("warning: unknown properties have no effect: {unknown}"));
    }
    for warning in client.config().security.tls.iter().flat_map(|tls| tls.warnings()) {
        io.error_line(format!("warning: {warning}"));
    }
    if let Err(error) = client.metadata(TopicScope::None).await
        && error.is_retriable()
    {
        let hint = error.hint().map_or(String::new(), |hint| format!(" ({hint})"));
        io.error_line(format!("warning: {error}{hint}; trying again"));
    }
    Ok(one_cluster.await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_names() {
        let pattern = topic_pattern("\"log.*, audit\"").unwrap();
        for (name, matches) in [("logs", true), ("audit", true), ("audits", false), ("my-log", false)] {
            assert_eq!(pattern.is_match(name), matches, "{name}");
        }
        assert!(topic_pattern("a(").is_err());
    }
}
