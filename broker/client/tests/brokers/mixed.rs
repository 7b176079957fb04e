//! Groups with members of this client and of Kafka's Java client. Each of them is the leader in turn.

use std::collections::BTreeSet;
use std::process::Command;

use millrace_client::config::AssignorKind;
use millrace_tests::{Process, paths};

use crate::consuming::send_numbers;
use crate::groups::{BackgroundConsumer, assignors, wait_until};
use crate::support::TestBroker;

/// The numbers that the console consumer has printed. Its log is in the same file.
fn printed(java: &Process) -> Vec<i64> {
    java.output().lines().filter_map(|line| line.parse().ok()).collect()
}

fn java_member(
    broker: &TestBroker,
    topic: &str,
    assignor: &str,
    directory: &std::path::Path,
) -> Option<Process> {
    let libs = paths::kafka_libs()?;
    let mut command = Command::new("java");
    command.args(["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp"]).arg(libs.join("*"));
    command.arg("org.apache.kafka.tools.consumer.ConsoleConsumer");
    command.args(["--bootstrap-server", &broker.address, "--topic", topic, "--group", topic]);
    for property in [
        "auto.offset.reset=earliest",
        "heartbeat.interval.ms=100",
        "auto.commit.interval.ms=50",
        &format!("partition.assignment.strategy=org.apache.kafka.clients.consumer.{assignor}"),
    ] {
        command.args(["--consumer-property", property]);
    }
    Some(Process::start(command, &directory.join(format!("{assignor}.log"))))
}

/// Our member leads and a Java member joins; ours leaves, so the Java member leads; ours returns.
pub(crate) async fn java_members_share_partitions_with_ours(broker: TestBroker) {
    let directory = tempfile::tempdir().unwrap();
    for (kind, assignor) in [
        (AssignorKind::Range, "RangeAssignor"),
        (AssignorKind::Sticky, "StickyAssignor"),
        (AssignorKind::CooperativeSticky, "CooperativeStickyAssignor"),
    ] {
        let topic = format!("mixed-{}", kind.name());
        broker.create(&topic, 4, &[]).await;
        let ours = BackgroundConsumer::start(&broker, &topic, &[&topic], assignors(&[kind])).await;
        wait_until("our member has all partitions", || ours.state.lock().assignment.len() == 4).await;
        let Some(java) = java_member(&broker, &topic, assignor, directory.path()) else {
            ours.stop().await;
            return paths::missing_tool("Kafka");
        };
        wait_until("the Java member has half", || ours.state.lock().assignment.len() == 2).await;
        send_numbers(&broker, &topic, 4, 0..400, |_| {}).await;
        let count = || ours.state.lock().numbers.len() + printed(&java).len();
        wait_until("all records are consumed", || count() == 400).await;
        let mut consumed = ours.stop().await.numbers;
        send_numbers(&broker, &topic, 4, 400..800, |_| {}).await;
        // The Java member may consume its last uncommitted records again after a rebalance, but not ours.
        let of_java = || BTreeSet::from_iter(printed(&java));
        wait_until("the Java member consumes the rest", || consumed.len() + of_java().len() >= 800).await;
        assert_eq!(Vec::from_iter(of_java().intersection(&consumed.iter().copied().collect())), [&0; 0]);

        let ours = BackgroundConsumer::start(&broker, &topic, &[&topic], assignors(&[kind])).await;
        wait_until("our member has half", || ours.state.lock().assignment.len() == 2).await;
        send_numbers(&broker, &topic, 4, 800..1_200, |_| {}).await;
        let count = || {
            ours.state.lock().numbers.iter().chain(&consumed).chain(&of_java()).collect::<BTreeSet<_>>().len()
        };
        wait_until("all records are consumed", || count() >= 1_200).await;
        consumed.extend(printed(&java));
        consumed.extend(ours.stop().await.numbers);
        consumed.sort_unstable();
        consumed.dedup();
        assert_eq!(consumed, (0..1_200).collect::<Vec<i64>>(), "{kind:?}");
    }
}
