//! `millrace-operator apply`.

use std::io::Write;
use std::process::{Command, Stdio};

use millrace_client::{CommittedOffset, TopicPartition};
use millrace_tests::{Millrace, Process, paths, until};

use super::fixture::{Fixture, Output, binary, group, output, program, topic};

/// The row of a resource in the table at the end.
pub(crate) fn row<'a>(output: &'a Output, name: &str) -> &'a str {
    let mut rows = output.out.lines().filter(|line| line.split_whitespace().nth(1) == Some(name));
    rows.next_back().unwrap_or_else(|| panic!("no row of {name}:\n{}{}", output.out, output.err))
}

pub(crate) fn a_topic_is_created_and_changed(cluster: &Fixture) {
    cluster.write(&topic("orders", "partitions: 2, config: {retention.ms: 60000, cleanup.policy: compact}"));
    let dry = cluster.dry_run(&[]);
    assert_eq!(dry.code, 1, "{}{}", dry.out, dry.err);
    assert!(dry.out.contains("topic orders (new)") && dry.out.contains("+ partitions: 2"), "{}", dry.out);
    assert_eq!(cluster.partitions("orders"), 0, "a dry run changes nothing");

    let made = cluster.apply(&[]);
    assert_eq!(made.code, 0, "{}{}", made.out, made.err);
    assert!(row(&made, "orders").contains("Ready"), "{}", made.out);
    assert_eq!(cluster.partitions("orders"), 2);
    assert_eq!(cluster.configs("orders"), ["cleanup.policy=compact", "retention.ms=60000"]);
    let again = cluster.dry_run(&[]);
    assert!(
        again.code == 0 && !again.out.contains("topic orders\n"),
        "nothing changes the second time:\n{}",
        again.out
    );

    cluster.set_config("orders", "retention.ms", "1");
    cluster.set_config("orders", "segment.bytes", "1048576");
    cluster.write(&topic("orders", "partitions: 4, config: {retention.ms: 60000}"));
    let changed = cluster.apply(&[]);
    for line in ["- partitions: 2", "+ partitions: 4", "- retention.ms: 1", "+ retention.ms: 60000"] {
        assert_eq!(changed.out.matches(line).count(), 1, "{line} is not shown once:\n{}", changed.out);
    }
    assert_eq!(cluster.partitions("orders"), 4);
    assert_eq!(
        cluster.configs("orders"),
        ["cleanup.policy=compact", "retention.ms=60000", "segment.bytes=1048576"],
        "configs that the manifest does not name remain"
    );
}

pub(crate) fn a_change_that_deletes_records_waits_for_its_confirmation(cluster: &Fixture) {
    cluster.write(&topic("precious", "partitions: 2, config: {retention.ms: -1}"));
    assert_eq!(cluster.apply(&[]).code, 0);
    cluster.produce("precious", 0, 3);
    cluster.produce("precious", 1, 4);

    for config in ["retention.ms: 0", "retention.bytes: 0", "cleanup.policy: compact"] {
        let spec = format!(
            "confirmDeletion: retention.ms=1 until 2999-01-01, config: {{{config}, segment.ms: 9000000}}"
        );
        cluster.write(&topic("precious", &spec));
        for refused in [cluster.dry_run(&[]), cluster.apply(&[])] {
            let expected = format!("{} would delete up to 7 records of precious", config.replace(": ", "="));
            assert!(refused.code != 0 && row(&refused, "precious").contains(&expected), "{}", refused.out);
        }
        assert_eq!(cluster.configs("precious"), ["retention.ms=-1", "segment.ms=9000000"]);
    }

    cluster.write(&topic("precious", "config: {retention.ms: 9000000000000, retention.bytes: 1000000}"));
    assert_eq!(cluster.apply(&[]).code, 0, "no record is beyond these limits");
    let confirm = |value: &str| {
        cluster.write(&topic("precious", &format!("confirmDeletion: {value}, config: {{retention.ms: 0}}")));
        cluster.apply(&[])
    };
    let expired = confirm("retention.ms=0 until 2026-01-01");
    let suggested = expired.out.split('"').nth(1).expect(&expired.out);
    assert_eq!(confirm(suggested).code, 0);
    assert!(cluster.configs("precious").contains(&"retention.ms=0".to_owned()));
}

/// Runs the command on a pseudo-terminal, which `script` (util-linux) creates, and types `answer`.
fn apply_on_terminal(cluster: &Fixture, answer: &str) -> Option<Output> {
    let (program, manifests) = (program(), cluster.manifests.display());
    let line = format!("{} apply --bootstrap-server {} -f {manifests}", program.display(), cluster.servers);
    let mut command = Command::new("script");
    command.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().ok()?;
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(answer.as_bytes()).unwrap();
    // Without it, `script` would end the input before the question.
    let finished = output(&child.wait_with_output().unwrap());
    drop(stdin);
    Some(finished)
}

pub(crate) fn changes_need_confirmation(cluster: &Fixture) {
    cluster.write(&topic("confirmed", "partitions: 2"));
    let piped = cluster.apply_command(&[]);
    assert_eq!(piped.code, 1, "{}", piped.out);
    assert!(
        piped.out.contains("+ partitions: 2") && piped.err.contains("pass --yes to confirm"),
        "{}",
        piped.err
    );
    let Some(cancelled) = apply_on_terminal(cluster, "n\n") else {
        return paths::missing_tool("script (Debian: bsdutils)");
    };
    assert!(cancelled.code == 1 && cancelled.out.contains("Nothing was changed"), "{}", cancelled.out);
    assert_eq!(cluster.partitions("confirmed"), 0);
    let confirmed = apply_on_terminal(cluster, "y\n").unwrap();
    assert_eq!(confirmed.code, 0, "{}", confirmed.out);
    assert_eq!(confirmed.out.matches("+ partitions: 2").count(), 1, "{}", confirmed.out);
    assert_eq!(cluster.partitions("confirmed"), 2);
    assert_eq!(cluster.apply_command(&[]).code, 0, "no question without changes");
}

pub(crate) fn local_does_not_ask(cluster: &Fixture) {
    let local = |variables: &[(&str, &str)], flags: &[&str]| {
        let mut command = binary();
        command.args(["local", "-f"]).arg(&cluster.manifests).args(flags).envs(variables.iter().copied());
        output(&command.output().unwrap())
    };
    let variables =
        [("BOOTSTRAP_SERVER", &*cluster.servers), ("MILLRACE_BOOTSTRAP_SERVER", "not an address")];
    cluster.write(&topic("scripted", "partitions: 2"));
    let dry = local(&variables, &["--dry-run"]);
    assert!(dry.code == 0 && dry.out.contains("+ partitions: 2"), "{}{}", dry.out, dry.err);
    assert_eq!(cluster.partitions("scripted"), 0);
    assert_eq!(local(&variables, &[]).code, 0);
    assert_eq!(cluster.partitions("scripted"), 2);

    cluster.write(&topic("scripted", "partitions: 3"));
    assert_eq!(local(&[("MILLRACE_BOOTSTRAP_SERVER", &cluster.servers)], &["--yes"]).code, 0);
    assert_eq!(cluster.partitions("scripted"), 3);
    for invalid in ["partitions: 0", "config: {retention.mss: 1}"] {
        cluster.write(&topic("scripted", invalid));
        assert_eq!(local(&variables, &["--dry-run"]).code, 1, "{invalid}");
    }
}

#[test]
fn servers_of_different_clusters_are_refused() {
    let brokers = [Millrace::start(&[]), Millrace::start(&[])];
    let clusters = brokers.each_ref().map(|broker| Fixture::new(&broker.address.to_string()));
    let run = |command, second: &str| {
        let servers = format!("{},{second}", clusters[0].servers);
        output(
            &binary()
                .args([command, "--yes", "-b", &servers, "-f"])
                .arg(&clusters[0].manifests)
                .output()
                .unwrap(),
        )
    };
    clusters[0].write(&topic("orders", "partitions: 1"));
    for command in ["apply", "local"] {
        let refused = run(command, &clusters[1].servers);
        assert!(refused.code == 1 && refused.err.contains("belong to different clusters"), "{}", refused.err);
    }
    assert_eq!(clusters.each_ref().map(|cluster| cluster.partitions("orders")), [0, 0]);
    let applied = run("apply", &format!("localhost:{}", brokers[0].address.port()));
    assert_eq!((applied.code, clusters[0].partitions("orders")), (0, 1), "{}", applied.err);
}

pub(crate) fn names_stay_text(cluster: &Fixture) {
    let manifests = [
        group("wide", "groupId: 订单"),
        group("lines", r#"groupId: "a\nb\e[2J""#),
        topic("escapes", r#"config: {"c\nd": "\e[2J"}"#),
    ];
    cluster.write(&manifests.concat());
    let shown = cluster.dry_run(&[]);
    assert!(!shown.out.contains('\u{1b}') && !shown.err.contains('\u{1b}'), "{:?}{:?}", shown.out, shown.err);
    assert!(shown.out.contains(r"+ c\nd: \u{1b}[2J"), "{}", shown.out);
    // Each of these letters takes two columns.
    let ready_column = |name| row(&shown, name).replace("订单", "1234").find("  yes ").unwrap();
    assert_eq!(ready_column("订单"), ready_column(r"a\nb\u{1b}[2J"), "{}", shown.out);
}

pub(crate) fn the_limit_of_partitions_is_named(cluster: &Fixture) {
    cluster.write(&topic("huge", "partitions: 10001"));
    let refused = cluster.apply(&[]);
    assert!(refused.code == 1 && row(&refused, "huge").contains("limit of 10000"), "{}", refused.out);
}

/// `millrace apply` runs the operator that is in the same directory.
pub(crate) fn millrace_apply_runs_the_operator(cluster: &Fixture) {
    let installed = tempfile::tempdir_in(program().parent().unwrap()).unwrap();
    let [millrace, operator] = ["millrace", "millrace-operator"].map(|name| installed.path().join(name));
    std::fs::hard_link(paths::millrace(), &millrace).unwrap();
    std::fs::hard_link(program(), operator).unwrap();
    cluster.write(&topic("by-millrace", "partitions: 1"));
    let mut command = Command::new(millrace);
    command.args(["apply", "--yes", "-f"]).arg(&cluster.manifests);
    let applied = output(&command.env("MILLRACE_BOOTSTRAP_SERVER", &cluster.servers).output().unwrap());
    assert_eq!(applied.code, 0, "{}{}", applied.out, applied.err);
    assert_eq!(cluster.partitions("by-millrace"), 1);
}

pub(crate) fn rejected_configs_are_reported(cluster: &Fixture) {
    let wrong = [topic("misspelt", "config: {retention.mss: 1}"), topic("fine", "partitions: 1")];
    cluster.write(&wrong.concat());
    for (output, code) in [(cluster.dry_run(&[]), 2), (cluster.apply(&[]), 1)] {
        assert_eq!(output.code, code, "{}", output.out);
        let row = row(&output, "misspelt");
        assert!(row.contains("InvalidConfig") && row.contains("retention.mss"), "{row}");
    }
    assert_eq!(
        (cluster.partitions("misspelt"), cluster.partitions("fine")),
        (0, 1),
        "other topics are created"
    );
    cluster.write(&topic("many-replicas", "replicationFactor: 3"));
    assert!(row(&cluster.apply(&[]), "many-replicas").contains("InvalidReplicationFactor"));
}

pub(crate) fn partitions_are_not_removed(cluster: &Fixture) {
    cluster.create("wide", 3);
    cluster.write(&topic("wide", "partitions: 2, config: {retention.ms: 5000}"));
    let output = cluster.apply(&[]);
    assert_eq!(output.code, 1);
    assert!(row(&output, "wide").contains("TooManyPartitions"), "{}", output.out);
    assert_eq!(cluster.partitions("wide"), 3);
    assert_eq!(cluster.configs("wide"), ["retention.ms=5000"], "other changes are applied");
}

pub(crate) fn autoscaling_needs_kubernetes(cluster: &Fixture) {
    let topic = topic("grows", "partitions: 1, autoscaling: {maxPartitions: 4, lagPerPartition: 10}");
    cluster.write(&topic);
    assert!(row(&cluster.apply(&[]), "grows").contains("autoscaling needs Kubernetes"));
    assert_eq!(cluster.partitions("grows"), 1);
}

pub(crate) fn only_one_cluster_is_applied(cluster: &Fixture) {
    let of_another = topic("of-another", "partitions: 2").replace("{name: main}", "{name: other}");
    cluster.write(&[topic("of-this", "partitions: 1"), of_another].concat());
    let both = cluster.apply(&[]);
    assert_eq!(both.code, 1, "{}", both.out);
    assert!(
        both.err.contains("the manifests belong to the clusters main, other; choose one with --cluster"),
        "{}",
        both.err
    );
    let none = cluster.apply(&["--cluster", "mian"]);
    assert!(none.code == 1 && none.err.contains("clusters main, other"), "{}", none.err);
    let one = cluster.apply(&["--cluster", "other"]);
    assert_eq!(one.code, 0, "{}{}", one.out, one.err);
    assert!(one.err.contains("skipping 1 resources of other clusters"), "{}", one.err);
    assert_eq!((cluster.partitions("of-another"), cluster.partitions("of-this")), (2, 0));
}

pub(crate) fn users_are_skipped(cluster: &Fixture) {
    let user = topic("app", "login: Password").replace("kind: Topic", "kind: User");
    cluster.write(&[user, topic("beside-a-user", "partitions: 1")].concat());
    let applied = cluster.apply(&[]);
    assert!(applied.err.contains("User app: skipped: its Secret needs Kubernetes"), "{}", applied.err);
    assert_eq!((applied.code, cluster.partitions("beside-a-user")), (0, 1), "{}", applied.out);
}

pub(crate) fn paused_resources_do_not_change(cluster: &Fixture) {
    let paused = |manifest: String, name: &str| {
        let annotated = format!("{{name: {name}, annotations: {{millrace.dev/pause: 'true'}}}}");
        manifest.replace(&format!("{{name: {name}}}"), &annotated)
    };
    cluster.create("rested", 1);
    cluster.commit("resters", "rested", 0, 0);
    let reset = "offsetReset: {id: a, to: {position: Earliest}}";
    cluster.write(
        &[paused(topic("rested", "partitions: 3"), "rested"), paused(group("resters", reset), "resters")]
            .concat(),
    );
    for output in [cluster.dry_run(&["--reset-offsets"]), cluster.apply(&["--reset-offsets"])] {
        assert_eq!(output.code, 0, "{}{}", output.out, output.err);
        assert!(!output.out.contains("+ "), "nothing is planned:\n{}", output.out);
        for name in ["rested", "resters"] {
            assert!(row(&output, name).contains("Paused"), "{}", output.out);
        }
    }
    assert_eq!(cluster.partitions("rested"), 1);
}

pub(crate) fn configs_that_are_null_do_not_change(cluster: &Fixture) {
    cluster.create("shared", 1);
    cluster.set_config("shared", "retention.ms", "7000");
    cluster.set_config("shared", "max.message.bytes", "2000");
    cluster.write(&topic(
        "shared",
        "config: {retention.ms: null, preallocate: 'TRUE', cleanup.policy: 'compact , delete'}",
    ));
    assert_eq!(cluster.apply(&[]).code, 0);
    let configs = cluster.configs("shared");
    assert!(configs.contains(&"retention.ms=7000".to_owned()), "{configs:?}");
    assert!(configs.contains(&"max.message.bytes=2000".to_owned()), "{configs:?}");
    let again = cluster.dry_run(&[]);
    assert!(!again.out.contains("preallocate"), "an equal value does not change:\n{}", again.out);
}

pub(crate) fn the_lag_of_groups_is_shown(cluster: &Fixture) {
    cluster.create("read", 2);
    cluster.produce("read", 0, 10);
    cluster.produce("read", 1, 5);
    cluster.commit("readers", "read", 0, 4);
    cluster.commit("readers", "read", 1, 5);
    let manifests = [group("readers", "maxLag: {records: 5}"), group("nobody", "topics: [read]")];
    cluster.write(&manifests.concat());
    let output = cluster.apply(&[]);
    assert_eq!(output.code, 0, "a lag is not an error: {}{}", output.out, output.err);
    let readers = row(&output, "readers");
    assert!(readers.contains("Inactive,RecordsBehind") && readers.contains(" 6 records and "), "{readers}");
    assert!(row(&output, "nobody").contains("NotJoined"), "{}", output.out);
}

pub(crate) fn offsets_are_reset_once(cluster: &Fixture) {
    cluster.create("moved", 1);
    cluster.produce("moved", 0, 10);
    cluster.commit("movers", "moved", 0, 8);
    cluster.write(&group("movers", "offsetReset: {id: back-three, to: {shiftBy: -3}}"));
    let without_flag = cluster.apply(&[]);
    assert!(row(&without_flag, "movers").contains("--reset-offsets"), "{}", without_flag.out);
    let dry = cluster.dry_run(&["--reset-offsets"]);
    assert!(dry.out.contains("- moved-0: 8") && dry.out.contains("+ moved-0: 5"), "{}", dry.out);
    assert_eq!(cluster.committed("movers", "moved"), [8]);
    for _ in 0..2 {
        let output = cluster.apply(&["--reset-offsets"]);
        assert_eq!(output.code, 0, "{}{}", output.out, output.err);
        assert_eq!(cluster.committed("movers", "moved"), [5], "the same id is applied once");
    }
    cluster.write(&group("movers", "offsetReset: {id: once-more, to: {shiftBy: -3}}"));
    cluster.apply(&["--reset-offsets"]);
    assert_eq!(cluster.committed("movers", "moved"), [2]);
}

#[test]
fn a_reset_waits_for_a_consumer_with_assign() {
    let broker = Millrace::start(&[]);
    let cluster = Fixture::new(&broker.address.to_string());
    cluster.create("assigned", 1);
    cluster.produce("assigned", 0, 10);
    let consumer = Fixture::new(&cluster.servers);
    let commit = CommittedOffset { leader_epoch: Some(0), ..CommittedOffset::at(8) };
    let offsets = vec![(TopicPartition::new("assigned", 0), commit)];
    consumer.wait(consumer.admin.alter_group_offsets("assigners", offsets)).unwrap().remove(0).1.unwrap();

    cluster.write(&group("assigners", "offsetReset: {id: again, to: {position: Earliest}}"));
    let waiting = cluster.apply(&["--reset-offsets"]);
    assert!(row(&waiting, "assigners").contains("commit without being members"), "{}", waiting.out);
    assert_eq!(cluster.committed("assigners", "assigned"), [8]);

    drop(consumer);
    until("the offsets are reset", || {
        cluster.apply(&["--reset-offsets"]);
        (cluster.committed("assigners", "assigned") == [0]).then_some(())
    });
}

pub(crate) fn offsets_are_reset_to_all_targets(cluster: &Fixture) {
    cluster.create("targets", 2);
    cluster.produce("targets", 0, 10);
    let targets = [
        ("position: Latest", [10, 0]),
        ("position: Earliest", [0, 0]),
        ("offset: 7", [7, 0]),
        ("timestamp: '2020-01-01T00:00:00Z'", [0, 0]),
        ("timestamp: '2120-01-01T00:00:00Z'", [10, 0]),
    ];
    for (number, (target, expected)) in targets.into_iter().enumerate() {
        cluster.write(&group(
            "resetters",
            &format!("topics: [targets], offsetReset: {{id: n{number}, to: {{{target}}}}}"),
        ));
        let output = cluster.apply(&["--reset-offsets"]);
        assert_eq!(output.code, 0, "{target}: {}{}", output.out, output.err);
        assert_eq!(cluster.committed("resetters", "targets"), expected, "{target}");
    }
}

pub(crate) fn many_topics_are_created(cluster: &Fixture) {
    let names: Vec<String> = (0..150).map(|number| format!("many-{number}")).collect();
    let manifests: Vec<String> = names.iter().map(|name| topic(name, "partitions: 1")).collect();
    cluster.write(&manifests.concat());
    let output = cluster.apply(&[]);
    assert_eq!(output.code, 0, "{}{}", output.out, output.err);
    assert!(names.iter().all(|name| row(&output, name).contains("Ready")), "{}", output.out);
    for name in &names {
        cluster.delete(name);
    }
}

pub(crate) fn watch_reverts_changes(cluster: &Fixture) {
    cluster.write(&topic("watched", "partitions: 1, config: {retention.ms: 60000}"));
    let mut command = binary();
    command.args(["apply", "--watch", "--interval", "1", "--bootstrap-server", &cluster.servers, "-f"]);
    command.arg(&cluster.manifests).stdin(Stdio::null());
    let log = cluster.manifests.join("watch.log");
    let mut process = Process::start(command, &log);
    until("the topic exists", || (cluster.partitions("watched") == 1).then_some(()));
    cluster.set_config("watched", "retention.ms", "1");
    until("the config is set back", || (cluster.configs("watched") == ["retention.ms=60000"]).then_some(()));
    cluster.delete("watched");
    until("the topic is created again", || (cluster.partitions("watched") == 1).then_some(()));
    cluster.write(&topic("watched", "partitions: 3, config: {retention.ms: 60000}"));
    until("a changed manifest is applied", || (cluster.partitions("watched") == 3).then_some(()));
    cluster.write("kind: Topic\napiVersion: millrace.dev/v1alpha1\n");
    until("the error is printed", || process.output().contains("is a required property").then_some(()));
    assert!(process.exit_status().is_none(), "the command ended:\n{}", process.output());
    process.signal(rustix::process::Signal::INT);
    assert_eq!(process.wait(), Some(0), "{}", process.output());
}
