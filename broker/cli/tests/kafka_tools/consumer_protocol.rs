//! The commands for groups on a group with the consumer protocol (KIP-848).

use std::time::Duration;

use clap::Parser;
use millrace_cli::{CliCommand, Io};
use millrace_client::{Admin, Target};
use millrace_protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::support::{admin, create, until, with_brokers};

const GROUP: &str = "modern";

const SCRIPT: &str = "
kafka-consumer-groups --list --state --type
kafka-consumer-groups --list --type consumer
kafka-consumer-groups --list --type classic
kafka-consumer-groups --describe --group modern --verbose
kafka-consumer-groups --describe --group modern --members --verbose
kafka-consumer-groups --describe --group modern --state --verbose
kafka-consumer-groups --reset-offsets --group modern --topic t --to-earliest --execute
kafka-consumer-groups --delete --group modern
kafka-configs --describe --entity-type groups
";

#[derive(Debug, Parser)]
struct Root {
    #[command(subcommand)]
    command: CliCommand,
}

/// Runs a command of `millrace` and returns its exit status and output.
async fn millrace(line: String) -> (u8, String) {
    let run = move || {
        let (mut io, captured) = Io::captured(b"");
        let status = Root::parse_from(format!("millrace {line}").split(' ')).command.run(&mut io);
        (status, captured.out() + &captured.err())
    };
    tokio::task::spawn_blocking(run).await.unwrap()
}

async fn json(line: String) -> Value {
    let (status, output) = millrace(format!("{line} -o json")).await;
    assert_eq!(status, 0, "{output}");
    serde_json::from_str(&output).unwrap()
}

async fn heartbeat(admin: &Admin, member_epoch: i32) -> ConsumerGroupHeartbeatResponse {
    let is_joining = member_epoch == 0;
    let request = ConsumerGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: "only-member".to_owned(),
        member_epoch,
        rebalance_timeout_ms: if is_joining { 60_000 } else { -1 },
        subscribed_topic_names: is_joining.then(|| vec!["t".to_owned()]),
        topic_partitions: is_joining.then(Vec::new),
        ..Default::default()
    };
    admin.client().send(Target::Coordinator(GROUP.to_owned()), request).await.unwrap()
}

/// Stays in the group until `stop` is dropped.
async fn be_member(admin: Admin, mut stop: oneshot::Receiver<()>) {
    let mut epoch = 0;
    while tokio::time::timeout(Duration::from_millis(100), &mut stop).await.is_err() {
        let response = heartbeat(&admin, epoch).await;
        assert!(response.error_code.is_ok() || response.error_code.is_retriable(), "{response:?}");
        epoch = epoch.max(response.member_epoch);
    }
    assert!(heartbeat(&admin, -1).await.error_code.is_ok());
}

#[test]
fn describes_and_resets_groups() {
    with_brokers(|brokers| {
        brokers.compare_in_place(
            async |address| {
                let admin = admin(address);
                create(&admin, "t", 3).await;
                let (stop, stopped) = oneshot::channel();
                let member = tokio::spawn(be_member(admin.clone(), stopped));
                until("the member has all partitions", async || {
                    let described = admin.describe_groups(vec![GROUP.to_owned()]).await.unwrap().remove(0).1;
                    described.is_ok_and(|it| it.state == "Stable" && it.members[0].assignment.len() == 3)
                })
                .await;
                (address.to_owned(), stop, member)
            },
            |_| SCRIPT.to_owned(),
            async |(address, stop, member)| {
                let group = json(format!("groups describe {GROUP} -b {address}")).await[0].clone();
                assert_eq!((&group["type"], &group["assignor"]), (&json!("consumer"), &json!("uniform")));
                assert!(group["group_epoch"].as_i64() > Some(0), "{group}");
                assert_eq!(group["members"][0]["epoch"], group["assignment_epoch"]);
                assert_eq!(group["members"][0]["target_partitions"], 3);
                let reset = format!("groups reset {GROUP} --topic t --to earliest --yes -b {address}");
                let (status, refused) = millrace(reset.clone()).await;
                assert!(status == 1 && refused.contains("has 1 member"), "{refused}");
                drop(stop);
                member.await.unwrap();
                json(reset).await;
                let listed = json(format!("groups list {GROUP} -b {address}")).await;
                let fields = ["type", "state", "topics", "lag"].map(|name| &listed[0][name]);
                assert_eq!(json!(fields), json!(["consumer", "Empty", 1, 0]));

                let directory = json(format!("cluster log-dirs -b {address}")).await[0]["path"].clone();
                let paths = std::fs::read_dir(directory.as_str().unwrap()).unwrap();
                let paths = paths.map(|entry| entry.unwrap().path().display().to_string());
                let paths =
                    Vec::from_iter(paths.filter(|path| path.contains("__consumer_offsets"))).join(" ");
                let (_, dump) = millrace(format!("logs dump --records {paths}")).await;
                assert!(!dump.contains("undecodable"), "{dump}");
                for text in [
                    r#"ConsumerGroupMetadata {"group_id":"modern"} {"epoch":"#,
                    r#""subscribed_topic_names":["t"]"#,
                    r#""partitions_pending_revocation":[]"#,
                ] {
                    assert!(dump.contains(text), "{text} is not in {dump}");
                }
            },
        );
    });
}
