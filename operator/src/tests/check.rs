//! `millrace-operator check` and `crds`.

use std::io::Write;
use std::process::Stdio;

use super::fixture::{binary, check, output, topic};

#[test]
fn valid_manifests_are_counted_and_errors_name_the_field() {
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("topics.yaml");
    std::fs::write(&file, topic("a", "partitions: 1") + &topic("b", "partitions: 2") + "---\nkind: Other\n")
        .unwrap();
    let good = check(scratch.path(), &[]);
    assert_eq!(
        (good.code, good.out.trim()),
        (0, "2 resources are valid, 1 of other kinds skipped"),
        "{}",
        good.err
    );

    std::fs::write(&file, topic("a", "partitions: 0")).unwrap();
    let bad = check(&file, &[]);
    assert_eq!(bad.code, 1);
    assert!(
        bad.err.contains("topics.yaml: Topic a: spec.partitions: 0 is less than the minimum"),
        "{}",
        bad.err
    );
}

#[test]
fn without_resources_there_is_nothing_to_apply_or_check() {
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("topic.yaml");
    std::fs::write(&file, "apiVersion: kafka.strimzi.io/v1\nkind: KafkaTopic\nmetadata: {name: a}\n")
        .unwrap();
    let applied = output(&binary().args(["apply", "-f"]).arg(&file).output().unwrap());
    assert_eq!(applied.code, 1, "{}", applied.out);
    assert!(
        applied.err.contains("found no Topics, ConsumerGroups or Schemas of millrace.dev"),
        "{}",
        applied.err
    );

    std::fs::write(&file, "").unwrap();
    let checked = check(&file, &[]);
    assert!(
        checked.code == 1 && checked.err.contains("found no resources"),
        "{}{}",
        checked.out,
        checked.err
    );
}

#[test]
fn the_largest_number_survives_helm_and_an_error_names_an_invisible_character() {
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("topic.yaml");
    let checked = |config: &str| {
        std::fs::write(&file, topic("a", &format!("partitions: 1, config: {{{config}}}"))).unwrap();
        check(&file, &[])
    };
    assert_eq!(checked("flush.messages: 9223372036854776000").out, "1 resource is valid\n");
    let refused = checked("cleanup.policy: compact\u{200b}");
    assert!(refused.code == 1 && refused.err.contains(r"compact\u{200b}"), "{}", refused.err);
}

#[test]
fn changes_are_validated_with_against() {
    let scratch = tempfile::tempdir().unwrap();
    let [old, new] = ["old.yaml", "new.yaml"].map(|name| scratch.path().join(name));
    std::fs::write(&old, topic("a", "partitions: 4")).unwrap();
    std::fs::write(&new, topic("a", "partitions: 2")).unwrap();
    assert_eq!(check(&new, &[]).code, 0);
    let shrunk = check(&new, &["--against", old.to_str().unwrap()]);
    assert_eq!(shrunk.code, 1);
    assert!(shrunk.err.contains("partitions can be added, not removed"), "{}", shrunk.err);
}

#[test]
fn standard_input_is_read_and_a_missing_file_is_an_error() {
    let mut child = binary()
        .args(["check", "-f", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(topic("a", "partitions: 1").as_bytes()).unwrap();
    let piped = output(&child.wait_with_output().unwrap());
    assert_eq!((piped.code, piped.out.trim()), (0, "1 resource is valid"), "{}", piped.err);
    let missing = check(std::path::Path::new("/does/not/exist.yaml"), &[]);
    assert_eq!(missing.code, 1);
    assert!(missing.err.contains("/does/not/exist.yaml"), "{}", missing.err);
}

#[test]
fn misspelled_configs_are_found() {
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("topics.yaml");
    std::fs::write(&file, topic("a", "config: {retention.mss: 1}")).unwrap();
    let found = check(&file, &[]);
    assert_eq!(found.code, 1);
    assert!(found.err.contains("did you mean retention.ms?"), "{}", found.err);
}

/// As in `millrace-operator crds | head -1`.
#[test]
fn a_closed_pipe_is_not_an_error() {
    let mut child = binary().arg("crds").stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(child.stdout.take());
    let ended = output(&child.wait_with_output().unwrap());
    assert_eq!((ended.code, ended.err.as_str()), (0, ""));
}

#[test]
fn crds_prints_the_committed_files() {
    let printed = output(&binary().arg("crds").output().unwrap());
    let crds = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../crds");
    let committed: Vec<String> = ["brokerclusters", "topics", "consumergroups", "users", "schemas"]
        .iter()
        .map(|name| format!("---\n{}", std::fs::read_to_string(crds.join(format!("{name}.yaml"))).unwrap()))
        .collect();
    assert!(printed.out == committed.concat());
}
