//! `millrace dev --secure`, and the commands of a user with few permissions.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use millrace_tests::{Process, free_ports, paths, until};

use super::{assert_fails, millrace, outcome};

/// Shells, Java and kcat each have their own rules for such a path.
const DATA: &str = "it's dätä";

fn dev(directory: &Path, options: &str) -> (Command, SocketAddr) {
    let (port, http_port) = (free_ports(6), free_ports(3));
    let mut command = Command::new(paths::millrace());
    command.args(format!("dev --port {port} --http-port {http_port} {options}").split_whitespace());
    command.args(["--data-dir", DATA]).current_dir(directory);
    (command, (Ipv4Addr::LOCALHOST, port).into())
}

fn start(directory: &Path, log: &str) -> (Process, SocketAddr) {
    let (command, address) = dev(directory, "--secure --log-level info");
    let mut process = Process::start(command, &directory.join(log));
    until("the cluster is ready", || {
        assert!(process.exit_status().is_none(), "{}", process.output());
        process.output().contains("Ctrl-C stops all brokers").then_some(())
    });
    (process, address)
}

fn assert_private(path: &Path) {
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077, 0, "{}", path.display());
    path.read_dir().into_iter().flatten().for_each(|entry| assert_private(&entry.unwrap().path()));
}

/// Runs the printed commands in another directory.
fn assert_commands_work(output: &str) {
    let (_, printed) = output.split_once("type in another terminal:\n").unwrap();
    let mut commands: Vec<_> = printed.lines().filter(|line| line.starts_with("  ")).collect();
    let (bin, mut expected) = (tempfile::tempdir().unwrap(), "hello\norders\nhello\n");
    match paths::kafka_libs().filter(|_| Command::new("kcat").arg("-V").output().is_ok()) {
        Some(libs) => {
            let (script, libs) = (bin.path().join("kafka-topics.sh"), libs.display());
            let java = "java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC";
            let text =
                format!("#!/bin/sh\nexec {java} -cp '{libs}/*' org.apache.kafka.tools.TopicCommand \"$@\"\n");
            std::fs::write(&script, text).unwrap();
            std::fs::set_permissions(script, std::fs::Permissions::from_mode(0o755)).unwrap();
        }
        None => {
            paths::missing_tool("Kafka and kcat");
            commands.truncate(commands.len() - 2);
            expected = "hello\n";
        }
    }
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("PATH=$PWD:$PATH\n{}", commands.join("\n"))]).current_dir(bin.path());
    let output = outcome(shell.env("LC_ALL", "C.UTF-8")).unwrap();
    assert!(output.ends_with(expected), "{output}");
}

#[test]
fn a_secured_cluster_admits_its_users_and_keeps_them() {
    let directory = tempfile::tempdir().unwrap();
    let (directory, data) = (directory.path(), directory.path().join(DATA));
    let read = |name| std::fs::read_to_string(data.join("security").join(name)).unwrap();
    let (mut cluster, address) = start(directory, "first.log");
    assert_commands_work(&cluster.output());
    let (admin, password) = ([read("client.properties")], read("password"));
    assert_fails(millrace("topics list", address, &[]), "if the listener uses TLS");
    assert_fails(
        millrace("topics list", address, &[admin[0].replace(&password, "wrong")]),
        "SASL_AUTHENTICATION_FAILED",
    );
    let own = millrace("users create billing", address, &admin).unwrap();
    let billing = [admin[0].replace(&password, own.trim()).replace("\"admin\"", "\"billing\"")];
    millrace("users grant billing --produce orders", address, &admin).unwrap();
    assert_eq!(cluster.terminate(), Some(0));
    assert!(!cluster.output().contains(&password));
    assert_private(&data);
    assert_fails(outcome(&mut dev(directory, "").0), "has the data of a secured cluster; add --secure");

    let (mut cluster, address) = start(directory, "second.log");
    assert!(
        millrace("consume orders --from-beginning --until-end", address, &admin).unwrap().contains("hello")
    );
    for command in ["produce orders", "topics list", "topics describe orders"] {
        millrace(command, address, &billing).unwrap();
    }
    let denied = millrace("produce secrets", address, &billing).unwrap_err();
    assert!(
        denied.starts_with("error: cannot write to 'secrets'") && denied.contains("users grant"),
        "{denied}"
    );
    until("the denial is logged", || cluster.output().contains("TOPIC:secrets").then_some(()));
    assert_eq!(cluster.terminate(), Some(0));
    assert!(!cluster.output().contains("DescribeLogDirs"), "{}", cluster.output());

    std::fs::remove_dir_all(data.join("security")).unwrap();
    assert_fails(outcome(&mut dev(directory, "--secure").0), "a cluster without security; remove --secure");
}
