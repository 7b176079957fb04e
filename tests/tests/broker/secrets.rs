//! Messages about malformed settings and arguments contain no secret.

use std::process::Command;

use millrace_tests::{Process, local_address, paths, until};

/// Runs `millrace` with arguments separated by `|` and the file `f`, until it fails or has started. Returns its output.
fn output(arguments: &str, file: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("f"), file).unwrap();
    let address = local_address();
    let mut command = Command::new(paths::millrace());
    command.args(arguments.split('|')).current_dir(directory.path());
    if arguments.starts_with("serve") {
        command.args(["--override", "http.listen=", "--port", &address.port().to_string()]);
    } else {
        command.args(["--bootstrap-server", &address.to_string()]);
    }
    let mut process = Process::start(command, &directory.path().join("log"));
    until("the program fails or warns", || {
        (process.exit_status().is_some() || process.output().contains("listens on")).then(|| process.output())
    })
}

#[test]
fn malformed_secrets_are_not_printed() {
    let swallowed = "contains the setting ssl.keystore.password";
    let (user, client) = ("kafka-configs|--alter|--user|a|--add-config", "topics|list|--command-config|f");
    let mut failures = Vec::new();
    for (arguments, file, expected) in [
        ("serve|f", "num.partitions=1\\\nssl.keystore.password=hunter2", swallowed),
        ("serve|f", "ssl.keystore.location=/a.jks\\\n  ssl.keystore.password : hunter2", swallowed),
        ("serve|f", "ssl.keystore.password\\=hunter2", "ignoring ssl.keystore.password..."),
        ("serve|f", "ssl.keystore.passwordhunter2", "ignoring ssl.keystore.password..."),
        ("serve|f", "ssl.keystore.password＝hunter2", "U+FF1D"),
        ("serve|f", "ssl.keystore.key=-----BEGIN\nhunter2+a==", "ignoring a line"),
        ("serve|--override|key:hunter2", "", "[hidden]: expected KEY=VALUE"),
        ("serve|--override|hunter2", "", "[hidden]: expected KEY=VALUE"),
        ("serve|--override|ssl.key.password:hunter2=", "", "ignoring ssl.key.password..."),
        ("serve|--override|ssl.key.password|hunter2", "", "ssl.key.password: expected KEY=VALUE"),
        ("serve|--override|num.partitions=1 ssl.keystore.password=hunter2", "", swallowed),
        ("serve|--override|num.partitions=1 KAFKA_CLIENT_PASSWORDS=hunter2", "", "setting client.passwords"),
        ("serve|--add-scram|SCRAM-SHA-512=[name=a,|password=hunter2]", "", "put it in quotes"),
        ("serve|f|--add-scram|SCRAM-SHA-512=[name=a,password=a|hunter2]", "", "unexpected argument"),
        ("serve|--add-scram|SCRAM-SHA-512=[name=a,hunter2]", "", "expected SCRAM-SHA-256="),
        ("serve|--add-scram SCRAM-SHA-512[hunter2]", "", "unexpected argument '--add-scram..."),
        (&format!("{user}|SCRAM-SHA-512=password=hunter2"), "", "use key=value"),
        (&format!("{user}|SCRAM-SHA-512=[password=hunter2"), "", "use key=value"),
        (&format!("{user}|SCRAM-SHA-512:hunter2=a"), "", "expected an equals sign"),
        (&format!("{user}|SCRAM-SHA-512=[password=a]|hunter2"), "", "unexpected argument"),
        (&format!("{user}|SCRAM-SHA-512=[password=a],hunter2=b]"), "", "the text after a password"),
        ("kafka-configs|--alter|--broker|1|--add-config|ssl.key.password=a,hunter2=", "", "after a password"),
        (&format!("{user}-file|f"), "SCRAM-SHA-512[hunter2]", "is not a setting of users"),
        ("kafka-topics|--list|--command-property|key:hunter2", "", "'key...'"),
        ("config|set|broker|1|ssl.key.password:hunter2", "", "expected KEY=VALUE"),
        ("config|set|broker|1|ssl.key.password=a|hunter2", "", "expected KEY=VALUE"),
        ("users|create|a|hunter2", "", "unexpected argument"),
        ("users|create|a|hunter2|-o|json", "", "unexpected argument"),
        (client, "security.protocol=SSL\\\nssl.keystore.password=hunter2", swallowed),
        (client, "ssl.keystore.password\\=hunter2", "did you mean ssl.keystore.password?"),
        (
            client,
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=a\nsasl.password=a\nhunter2",
            "a line",
        ),
    ] {
        let output = output(arguments, file);
        if output.contains("hunter2") || !output.contains(expected) {
            failures.push(format!("{arguments} {file:?}\n{output}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
