//! Runs command lines in this process.

use std::ffi::OsString;

use clap::Parser;
use millrace_cli::{CliCommand, Io, Tool, run_tool, usage_error_text};
use millrace_tests::Millrace;
use serde_json::Value;

/// For a topic whose records have timestamps in the past. Without it, the broker's next check of the retention deletes them.
pub(crate) const KEEP_OLD_RECORDS: &str = "-c retention.ms=-1";

/// The command tree of the program, without the server's commands.
#[derive(Debug, Parser)]
#[command(name = "millrace")]
struct Root {
    #[command(subcommand)]
    command: CliCommand,
}

/// Output and exit status of a command.
#[derive(Debug, Clone)]
pub(crate) struct CommandResult {
    pub(crate) status: u8,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl CommandResult {
    /// Standard output; the command must succeed.
    pub(crate) fn ok(self) -> String {
        assert_eq!(self.status, 0, "{self:?}");
        self.out
    }

    /// Standard output as JSON.
    pub(crate) fn json(self) -> Value {
        serde_json::from_str(&self.ok()).unwrap()
    }

    /// Standard output as JSON lines.
    pub(crate) fn json_lines(self) -> Vec<Value> {
        self.ok().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Standard error; the command must fail with this status.
    pub(crate) fn failed(self, status: u8) -> String {
        assert_eq!(self.status, status, "{self:?}");
        self.err
    }
}

/// Runs a command line. Arguments are separated by spaces; `~` is a space within an argument.
pub(crate) fn millrace(line: &str, stdin: &[u8]) -> CommandResult {
    run_on(line, stdin, false)
}

/// Like [`millrace`], with a terminal as standard output.
pub(crate) fn on_terminal(line: &str) -> CommandResult {
    run_on(line, b"", true)
}

fn run_on(line: &str, stdin: &[u8], is_terminal: bool) -> CommandResult {
    let words = line.split_whitespace().map(|word| word.replace('~', " "));
    let words: Vec<_> = std::iter::once("millrace".to_owned()).chain(words).map(OsString::from).collect();
    let root = match Root::try_parse_from(&words) {
        Ok(root) => root,
        Err(error) => {
            let status = u8::try_from(error.exit_code()).unwrap();
            let err = usage_error_text(&error, &words).unwrap_or_else(|| error.to_string());
            return CommandResult { status, out: String::new(), err };
        }
    };
    let (mut io, captured) = Io::captured(stdin);
    io.is_terminal = is_terminal;
    let status = root.command.run(&mut io);
    CommandResult { status, out: captured.out(), err: captured.err() }
}

/// Runs one of Kafka's tools. Arguments are separated by spaces.
pub(crate) fn kafka_tool(name: &str, line: &str) -> CommandResult {
    let words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
    let (mut io, captured) = Io::captured(b"");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let status = runtime.block_on(run_tool(Tool::from_program(name).unwrap(), &words, &mut io));
    CommandResult { status, out: captured.out(), err: captured.err() }
}

/// A running broker.
#[derive(Debug, Clone)]
pub(crate) struct Broker {
    pub(crate) name: &'static str,
    address: String,
}

impl Broker {
    /// Runs a command on this broker.
    pub(crate) fn run(&self, line: &str) -> CommandResult {
        self.run_with(line, b"")
    }

    /// Runs a command on this broker, with standard input.
    pub(crate) fn run_with(&self, line: &str, stdin: &[u8]) -> CommandResult {
        millrace(&format!("{line} -b {}", self.address), stdin)
    }

    /// Runs one of Kafka's tools on this broker.
    pub(crate) fn tool(&self, name: &str, line: &str) -> CommandResult {
        kafka_tool(name, &format!("--bootstrap-server {} {line}", self.address))
    }

    /// Its address.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Its data directory.
    pub(crate) fn data_dir(&self) -> String {
        let dirs = self.run("cluster log-dirs -o json").json();
        dirs[0]["path"].as_str().unwrap().to_owned()
    }
}

/// Calls `test` with a new Millrace, and with the Kafka that the tests of nextest's profile `all` share.
pub(crate) fn each_broker(test: impl Fn(&Broker)) {
    let millrace = Millrace::start(&[]);
    test(&Broker { name: "Millrace", address: millrace.address.to_string() });

    if let Ok(address) = std::env::var("MILLRACE_SHARED_KAFKA") {
        println!("on Kafka");
        test(&Broker { name: "Kafka", address });
    }
}
