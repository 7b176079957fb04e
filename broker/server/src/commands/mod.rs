//! The command line of the `millrace` program.

mod certs;
mod dev;
mod recover_quorum;
mod serve;

use std::ffi::OsString;
use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand};
use millrace_cli::{CliCommand, CompleteEnv, Io, Tool, usage_error_text, without_secrets};
use millrace_service::logging::{self, LogFormat};

const VERSION: &str = if cfg!(quick_build) {
    concat!(env!("CARGO_PKG_VERSION"), " (quick build)")
} else {
    env!("CARGO_PKG_VERSION")
};

/// A message log that speaks the Kafka wire protocol
#[derive(Debug, Parser)]
#[command(name = "millrace", version = VERSION, max_term_width = 100)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process has only one")]
enum Command {
    /// Run a broker
    #[command(
        after_help = "Examples:\n  millrace serve --data-dir /var/lib/millrace\n  millrace serve --port 9093 --http-port 9645 --data-dir data\n  millrace serve server.properties --override num.partitions=6"
    )]
    Serve(serve::Serve),
    /// Run several brokers on this machine, to try out a cluster
    #[command(
        after_help = "Examples:\n  millrace dev\n  millrace dev --secure\n  millrace dev --brokers 5 --override num.partitions=10"
    )]
    Dev(dev::Dev),
    #[command(flatten)]
    Cli(CliCommand),
    /// Check certificates
    #[command(subcommand, after_help = "Examples:\n  millrace certs check server.properties")]
    Certs(certs::Certs),
    /// Continue with the metadata of this node after a majority of the controllers was lost for good
    #[command(
        after_help = "Examples:\n  millrace recover-quorum server.properties\n  millrace recover-quorum --data-dir /var/lib/millrace --yes"
    )]
    RecoverQuorum(recover_quorum::RecoverQuorum),
}

/// The arguments of `millrace serve` alone. The descriptions of all commands would delay each start of a broker.
#[derive(Debug, Parser)]
struct ServeArguments {
    #[command(flatten)]
    serve: serve::Serve,
}

/// Runs the program. The first argument is its name: as `kafka-topics` it is that tool of Kafka.
///
/// The exit status is 0 for success, 1 for a failure, and 2 for invalid arguments or an invalid configuration. Kafka's
/// tools have Kafka's exit status.
pub fn run(arguments: Vec<OsString>) -> ExitCode {
    // `kafka-topics --list` or `millrace kafka-topics --list`.
    for (position, name) in arguments.iter().take(2).enumerate() {
        if let Some(tool) = Tool::from_program(&name.to_string_lossy()) {
            return run_tool(tool, &arguments[position + 1..]);
        }
    }
    // Ends the process if the shell asks for completions.
    CompleteEnv::with_factory(Arguments::command).complete();
    if arguments.get(1).is_some_and(|command| command == "serve")
        && let Ok(ServeArguments { serve }) = ServeArguments::try_parse_from(&arguments[1..])
    {
        return serve.run();
    }
    match Arguments::try_parse_from(&arguments) {
        Ok(Arguments { command: Command::Serve(serve) }) => serve.run(),
        Ok(Arguments { command: Command::Dev(dev) }) => dev.run(),
        Ok(Arguments { command: Command::RecoverQuorum(recover) }) => recover.run(),
        Ok(Arguments { command: Command::Certs(certs) }) => certs.run(),
        Ok(Arguments { command: Command::Cli(command) }) => run_command(command),
        Err(error) => {
            let error = without_secrets(error, arguments.get(1..).unwrap_or_default());
            // The exit status is the same if the output is closed.
            let _written = match usage_error_text(&error, &arguments) {
                Some(line) => writeln!(std::io::stderr(), "{line}"),
                None => error.print(),
            };
            ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2))
        }
    }
}

fn run_tool(tool: Tool, arguments: &[OsString]) -> ExitCode {
    let arguments: Vec<_> =
        arguments.iter().map(|argument| argument.to_string_lossy().into_owned()).collect();
    // Two threads, so that a tool that generates records does not block the client's own tasks.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("cannot start the async runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    let mut io = Io::standard();
    let status = runtime.block_on(millrace_cli::run_tool(tool, &arguments, &mut io));
    io.flush();
    status.into()
}

/// The environment variables. Those that are not UTF-8 cannot be settings.
fn environment() -> Vec<(String, String)> {
    let variables = std::env::vars_os();
    variables
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

/// `mirror run` is a service, and logs as a broker does.
fn run_command(command: CliCommand) -> ExitCode {
    let mut io = Io::standard();
    if let Some((levels, is_json)) = command.log() {
        let format = if is_json { LogFormat::Json } else { LogFormat::Text };
        if let Err(reason) = logging::start(format, levels) {
            return usage_error(&format!("--log-level: {reason}"));
        }
        io.uses_log = true;
        io.before_exit = logging::drain;
    }
    let _queue = io.uses_log.then(logging::start_queue);
    command.run(&mut io).into()
}

/// Prints each line of `errors` as an error.
fn usage_error(errors: &str) -> ExitCode {
    let (bold, plain) = if std::io::stderr().is_terminal() { ("\x1b[1;31m", "\x1b[0m") } else { ("", "") };
    for error in errors.lines() {
        eprintln!("{bold}error:{plain} {}", millrace_client::escape::text(error));
    }
    ExitCode::from(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The words of a command line; text in single quotes is one word.
    fn words(line: &str) -> Vec<String> {
        let parts = line.split('\'').enumerate();
        parts
            .flat_map(|(at, part)| match at % 2 {
                0 => part.split_whitespace().map(str::to_owned).collect(),
                _ => vec![part.to_owned()],
            })
            .collect()
    }

    fn check_examples(command: &clap::Command, path: &str) {
        let examples = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        assert!(examples.starts_with("Examples:\n"), "{path} has no examples");
        for line in examples.lines().skip(1) {
            let start = line.find("millrace ").unwrap();
            let line = line[start..].trim_end_matches(')');
            Arguments::try_parse_from(words(line)).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
        for subcommand in command.get_subcommands() {
            check_examples(subcommand, &format!("{path} {}", subcommand.get_name()));
        }
    }

    #[test]
    fn every_command_has_valid_examples() {
        for command in Arguments::command().get_subcommands() {
            check_examples(command, command.get_name());
        }
    }
}
