//! `kafka-acls`, and `millrace users grant` and `explain`.

use std::process::Command;

use millrace_tests::{Millrace, paths};

use super::{AUTHORIZER, GUEST, OPEN_AT_FIRST, connect, restrict};

/// Whether a program succeeds, and its standard output or, after a failure, its error.
fn run(program: &mut Command, arguments: &str, broker: &Millrace) -> (bool, String) {
    program.args(arguments.split(' ')).args(["--bootstrap-server", &broker.address.to_string()]);
    let output = program.output().unwrap();
    let text = if output.status.success() { output.stdout } else { output.stderr };
    (output.status.success(), String::from_utf8(text).unwrap())
}

fn millrace(arguments: &str, broker: &Millrace) -> (bool, String) {
    run(&mut Command::new(paths::millrace()), arguments, broker)
}

#[test]
fn kafka_acls_has_the_output_and_the_effect_of_kafkas_tool() {
    let Some(libs) = paths::kafka_libs() else {
        return paths::missing_tool("Kafka");
    };
    let [ours, theirs] = [(); 2].map(|()| Millrace::start(&[AUTHORIZER, "super.users=User:ANONYMOUS"]));
    // The order of Kafka's tool is that of hash sets, and its first entry has a space more.
    let sorted = |(is_ok, text): (bool, String)| {
        assert!(is_ok, "{text}");
        let mut lines: Vec<_> = text.lines().map(|line| line.trim_start_matches(' ').to_owned()).collect();
        lines.sort();
        lines
    };
    for arguments in [
        "--add --allow-principal User:a --producer --idempotent --consumer --topic t --group g --transactional-id x",
        "--add --deny-principal User:b --deny-host 192.0.2.1 --allow-principal User:* --operation read --operation DescribeConfigs --topic t --resource-pattern-type prefixed",
        "--remove --force --allow-principal User:a --operation Create --topic t",
        "--list --topic t --resource-pattern-type match --principal User:a --principal User:b",
        "--list --topic t --topic u --group g",
        "--list --topic tt --transactional-id x --resource-pattern-type match",
    ] {
        let mut java = Command::new("java");
        java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp"]).arg(libs.join("*"));
        let expected = run(java.arg("org.apache.kafka.tools.AclCommand"), arguments, &theirs);
        assert_eq!(
            sorted(millrace(&format!("kafka-acls {arguments}"), &ours)),
            sorted(expected),
            "{arguments}"
        );
        assert_eq!(
            millrace("kafka-acls --list", &ours),
            millrace("kafka-acls --list", &theirs),
            "{arguments}"
        );
    }

    let before = millrace("kafka-acls --list", &ours);
    for (arguments, reason) in [
        ("--remove --topic t", "--force"),
        ("--add --topic t", "--allow-principal"),
        ("--add --allow-principal a --topic t", "User:a"),
        ("--add --allow-principal User:a", "no resource"),
        ("--add --allow-principal User:a --group g --operation Write", "only supports"),
    ] {
        let (is_ok, error) = millrace(&format!("kafka-acls {arguments}"), &ours);
        assert!(!is_ok && error.contains(reason), "{arguments}: {error}");
    }
    assert_eq!(millrace("kafka-acls --list", &ours), before);
    assert!(millrace("kafka-acls --remove --force --topic t --resource-pattern-type any", &ours).0);
    assert!(!millrace("kafka-acls --list", &ours).1.contains("TOPIC"));
}

#[test]
fn grant_allows_what_explain_shows() {
    let broker = Millrace::start(&[AUTHORIZER, OPEN_AT_FIRST, "super.users=User:root"]);
    let explain = |question: &str| millrace(&format!("users explain {question}"), &broker).1;
    assert!(explain("a read topic:t").starts_with("allowed: the resource has no ACLs"));
    restrict(&mut broker.connect());
    let write = |topic| {
        broker.create_topic(topic, &[]);
        let batch = millrace_tests::records::batch(&[b"x"]);
        millrace_tests::records::produce(&mut connect(GUEST, broker.address), topic, batch).error_code.is_ok()
    };
    assert!(millrace("users grant ANONYMOUS --produce logs-* --consume orders --group billing", &broker).0);
    assert_eq!(["logs-1", "orders"].map(write), [true, false]);
    assert_eq!(
        explain("ANONYMOUS write topic:logs-1"),
        "allowed: the ACL ALLOW User:ANONYMOUS from * WRITE on TOPIC:PREFIXED:logs-\n"
    );
    assert_eq!(explain("ANONYMOUS write topic:orders"), "denied: no ACL of the resource allows it\n");
    assert!(explain("ANONYMOUS write topic:orders --host 127.0.0.1").starts_with("allowed"));
    assert!(explain("User:ANONYMOUS read group:billing").starts_with("allowed"));
    assert_eq!(explain("root alter cluster"), "allowed: the principal is in super.users\n");
}

#[test]
fn names_that_would_never_match_are_reported() {
    let broker = Millrace::start(&[AUTHORIZER, "super.users=User:ANONYMOUS"]);
    for (arguments, message) in [
        ("kafka-acls --add --deny-principal User:a --topic logs-*", "--resource-pattern-type prefixed"),
        ("kafka-acls --add --deny-principal User:a --topic t --deny-host localhost", "not an IP address"),
        ("kafka-acls --add --deny-principal user:a --topic t", "the principal is User:a"),
        ("users create User:a", "the name of its user is a"),
    ] {
        let mut command = Command::new(paths::millrace());
        command.args(arguments.split(' ')).args(["--bootstrap-server", &broker.address.to_string()]);
        let errors = String::from_utf8(command.output().unwrap().stderr).unwrap();
        assert!(errors.contains(message), "{arguments}: {errors}");
    }
}
