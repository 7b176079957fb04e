//! What `check` and `apply` say about manifests that are skipped, incomplete or too large.

use std::process::Command;

use expect_test::expect;

use super::fixture::{Output, group, output, program, topic};

/// Runs a command on `m.yaml` with 512 MiB of memory and 20 s of CPU time. None of them gets to connect to a broker.
fn run(command: &str, text: &str) -> Output {
    let scratch = tempfile::tempdir().unwrap();
    std::fs::write(scratch.path().join("m.yaml"), text).unwrap();
    let script = format!("ulimit -d 524288 && ulimit -t 20 && exec \"$0\" {command} -f m.yaml");
    let mut shell = Command::new("sh");
    shell.args(["-c", &script]).arg(program()).current_dir(&scratch);
    output(&shell.output().unwrap())
}

#[test]
fn skipped_documents_are_named() {
    let misspelled = topic("orders", "").replace("millrace.dev", "millrace.io");
    let text =
        misspelled + "---\napiVersion: v1\nkind: Service\nmetadata: {name: \"a\\nb\\e[2J\"}\n---\n- a\n";
    let checked = run("check", &text);
    assert_eq!(checked.code, 1);
    let conclusion = "millrace-operator: found no resources of millrace.dev; nothing was checked\n";
    let skipped = checked.err.strip_suffix(conclusion).expect(&checked.err);
    expect![[r#"
        m.yaml#1: Topic orders: skipped: its apiVersion is millrace.io/v1alpha1; did you mean millrace.dev/v1alpha1?
        m.yaml#2: Service a\nb\u{1b}[2J: skipped: its apiVersion is v1
        m.yaml#3: skipped: it is a list; separate resources with --- or use kind: List
    "#]]
    .assert_eq(skipped);
    for (command, code) in [("apply", 1), ("local", 0)] {
        let applied = run(command, &text);
        assert!(applied.code == code && applied.err.starts_with(skipped), "{}", applied.err);
    }
}

#[test]
fn empty_fields_are_named() {
    let optional = topic("a", "partitions: , deletionPolicy: , config: {retention.ms: }");
    let checked = run("check", &optional.replace("{name: a}", "{name: a, labels: {team: }}"));
    assert_eq!(checked.code, 0, "{}", checked.err);
    expect![[r#"
        m.yaml: Topic a: metadata.labels.team: the field is empty, so it is ignored
        m.yaml: Topic a: spec.config.retention.ms: the field is empty, so the topic keeps its value
        m.yaml: Topic a: spec.deletionPolicy: the field is empty, so it is ignored
        m.yaml: Topic a: spec.partitions: the field is empty, so it is ignored
    "#]]
    .assert_eq(&checked.err);

    let text =
        [topic("a", "").replace("main", ""), group("b", "topics: [null]"), topic("c", "topicName: no")];
    let checked = run("check", &text.concat());
    assert_eq!(checked.code, 1);
    expect![[r#"
        m.yaml#1: Topic a: spec.clusterRef.name: the field is empty, but requires a value
        m.yaml#2: ConsumerGroup b: spec.topics.0: the item is empty
        m.yaml#3: Topic c: spec.topicName: false is not of type "string"; put the value in quotes
    "#]]
    .assert_eq(&checked.err);
}

#[test]
fn limits_are_named_within_little_memory_and_time() {
    let list = |item: &str, count| format!("[{}]", vec![item; count].join(","));
    let long = "k".repeat(100_000);
    for (text, limit) in [
        (format!("a: &a {}\nb: {}", list("x", 4000), list("*a", 4000)), "MiB of memory"),
        (format!("a: &a {long}\nb: {}", list("*a", 10_000)), "MiB of memory"),
        (format!("{{\"a\": {}}}", list("{\"a\":1}", 1_000_000)), "limit of 128 MiB of memory"),
        ("a: &a [*a]".to_owned(), "limit of 100 levels"),
        ("[".repeat(1_000_000), "limit of 100 levels"),
        ("{\"a\":".repeat(1_000_000), "limit of 100 levels"),
        ("- ".repeat(100_000), "limit of 100 levels"),
        (list("x", 5_000_000), "limit of 500000 values"),
        (topic("a", &format!("config: {{? {long} : 1}}")), "100000 bytes exceeds the limit of 1024"),
        (topic("a", &format!("topicName: {long}")), "longer than 249"),
        (topic("a", "partitions: 10001"), "10001 new partitions exceed the limit of 10000"),
    ] {
        let checked = run("check", &text);
        assert!(checked.code == 1 && checked.err.contains(limit), "{limit}: {}", checked.err);
        assert!(checked.err.len() < 2000, "{}", checked.err);
    }
    for command in ["check -f /dev/zero", "check -f - </dev/zero"] {
        let checked = run(command, "");
        assert!(checked.code == 1 && checked.err.contains("limit of 32 MiB"), "{}", checked.err);
    }
}

#[test]
fn only_new_partitions_count_for_the_limit() {
    assert_eq!(run("check", &topic("a", "partitions: 10000")).code, 0);
    assert_eq!(run("check --against m.yaml", &topic("a", "partitions: 15000")).code, 0);
}
