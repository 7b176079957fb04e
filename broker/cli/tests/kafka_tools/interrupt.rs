//! SIGINT while `kafka-console-consumer` waits for records.

use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use millrace_cli::{Io, Tool, run_tool};
use millrace_tests::paths;
use rustix::process::{Pid, Signal, getpid, kill_process};

use crate::java_tools;
use crate::support::{Brokers, Output, admin, create, until, with_brokers};

const RECORDS: &str = "one\ntwo\nthree\n";

#[test]
fn an_interrupt_closes_the_console_consumer() {
    with_brokers(|brokers| {
        for (name, address) in brokers.addresses() {
            let topic = format!("interrupted-{}", name.to_lowercase());
            brokers.runtime.block_on(create(&admin(&address), &topic, 1));
            let arguments = |more: &str| -> Vec<String> {
                let line = format!("--bootstrap-server {address} --topic {topic} {more}");
                line.split_whitespace().map(str::to_owned).collect()
            };
            brokers.java.run(Tool::ConsoleProducer, &arguments(""), RECORDS.as_bytes());
            let reading = arguments("--from-beginning --enable-systest-events");
            let expected = interrupted_java(&paths::kafka_4_1_libs().unwrap(), &reading);
            let found = interrupted_millrace(brokers, &reading);
            assert_eq!((found.status, &found.out), (expected.status, &expected.out), "at {name}");
            assert_eq!(found.err, "Processed a total of 3 messages\n");
            assert_eq!(found.status, 130);
        }
    });
}

/// Runs Kafka's tool in a process of its own, interrupts it when it has printed the records.
fn interrupted_java(libs: &Path, arguments: &[String]) -> Output {
    let classes = java_tools::compiled(libs);
    let java = java_tools::java(libs, classes);
    // Java ignores SIGINT if its parent ignored it, as shells do for background jobs.
    let mut command = Command::new("env");
    command.arg("--default-signal=INT").arg(java.get_program()).args(java.get_args());
    command.arg(java_tools::class(Tool::ConsoleConsumer)).args(arguments);
    let mut child: Child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut reader = BufReader::new(child.stdout.take().unwrap());
    let mut out = String::new();
    while out.len() < RECORDS.len() {
        assert_ne!(reader.read_line(&mut out).unwrap(), 0, "the consumer stopped early: {out}");
    }
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    reader.read_to_string(&mut out).unwrap();
    let mut err = String::new();
    child.stderr.take().unwrap().read_to_string(&mut err).unwrap();
    let status = child.wait().unwrap();
    let status = status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap();
    Output { status, out, err }
}

/// Runs Millrace's tool in this process, and interrupts this process.
fn interrupted_millrace(brokers: &Brokers, arguments: &[String]) -> Output {
    let (mut io, captured) = Io::captured(b"");
    io.takes_signals = true;
    brokers.runtime.block_on(async {
        let interrupt = async {
            until("the records are printed", async || captured.out() == RECORDS).await;
            kill_process(getpid(), Signal::INT).unwrap();
        };
        let (status, ()) = tokio::join!(run_tool(Tool::ConsoleConsumer, arguments, &mut io), interrupt);
        Output { status: i32::from(status), out: captured.out(), err: captured.err() }
    })
}
