//! The number of a command's requests follows the brokers, not the topics or groups.

use std::iter::repeat_with;
use std::net::SocketAddr;

use millrace_client::{Admin, Client, ClientConfig, CommittedOffset, TopicPartition};
use millrace_tests::{Millrace, free_port, requests_during};

use crate::support::{CommandResult, kafka_tool, millrace};

const ITEMS: usize = 40;

/// A broker with the topics `topic-N`, which have two records. The group `group-N` has read the first one.
struct Filled {
    broker: Millrace,
    http: SocketAddr,
    topics: Vec<String>,
}

impl Filled {
    fn start() -> Self {
        let http = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let broker = Millrace::start(&[&format!("http.listen={http}")]);
        let topics = Vec::from_iter((0..ITEMS).map(|number| format!("topic-{number}")));
        for topic in &topics {
            broker.create_topic(topic, &[("max.message.bytes", "50000")]);
            // The batch of one topic is too large for a request that several partitions share.
            let length = if topic == "topic-7" { 40_000 } else { 1 };
            let lines =
                format!("needle\n{}\n", String::from_iter(repeat_with(fastrand::alphanumeric).take(length)));
            millrace(&format!("produce {topic} -b {}", broker.address), lines.as_bytes()).ok();
        }

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let properties = [("bootstrap.servers".to_owned(), broker.address.to_string())];
            let admin = Admin::new(Client::new(ClientConfig::from_properties(properties).unwrap()).unwrap());
            for topic in &topics {
                let offset = CommittedOffset { offset: 1, leader_epoch: None, metadata: String::new() };
                let offsets = vec![(TopicPartition::new(topic.as_str(), 0), offset)];
                let results = admin.alter_group_offsets(&topic.replace("topic", "group"), offsets).await;
                assert!(results.unwrap().iter().all(|(_, result)| result.is_ok()));
            }
        });
        Self { broker, http, topics }
    }

    /// Runs a command of `millrace`, or one of Kafka's tools, and checks the number of its requests.
    fn run(&self, line: &str) -> CommandResult {
        let address = self.broker.address;
        let (result, sent) = requests_during(self.http, || match line.split_once(' ') {
            Some((tool, options)) if tool.starts_with("kafka-") => {
                kafka_tool(tool, &format!("--bootstrap-server {address} {options}"))
            }
            _ => millrace(&format!("{line} -b {address}"), b""),
        });
        assert!(sent.values().sum::<u64>() > 0, "{line}: no request was counted");
        // The protocol has no commit for several groups.
        let is_reset = line.contains("--reset-offsets");
        let mut shared = sent.iter().filter(|(api, _)| !is_reset || *api != "OffsetCommit");
        assert!(shared.all(|(_, count)| *count < ITEMS as u64 / 2), "{line}: {sent:?}");
        result
    }
}

#[test]
fn many_topics_and_groups_need_few_requests() {
    let filled = Filled::start();
    let topics = filled.topics.join(" ");

    let described = filled.run(&format!("topics describe {topics} topic-0 -o json")).json();
    assert_eq!(described.as_array().unwrap().len(), ITEMS + 1);
    for (topic, name) in described.as_array().unwrap().iter().zip(filled.topics.iter().cycle()) {
        assert_eq!(topic["topic"], name.as_str());
        assert_eq!(topic["configs"]["max.message.bytes"], "50000", "{topic}");
        assert_eq!(topic["partitions"][0]["end_offset"], 2, "{topic}");
    }
    let unknown = filled.run(&format!("offsets {topics} missing")).failed(1);
    assert!(unknown.contains("there is no topic 'missing'"), "{unknown}");
    assert_eq!(filled.run(&format!("offsets {topics} -o json")).json().as_array().unwrap().len(), ITEMS);
    assert_eq!(filled.run("consume topic-* --contains needle -f %v").ok(), "needle".repeat(ITEMS));
    let configs = filled.run("kafka-configs --describe --entity-type topics").ok();
    assert_eq!(configs.matches("  max.message.bytes=50000 ").count(), ITEMS, "{configs}");

    let groups = filled.run("groups list -o json").json();
    assert_eq!(groups.as_array().unwrap().len(), ITEMS);
    for group in groups.as_array().unwrap() {
        assert!(group["lag"] == 1 && group["max_lag_seconds"].is_number(), "{group}");
    }
    let table = filled.run("kafka-consumer-groups --describe --all-groups").ok();
    assert_eq!(table.matches(" topic-").count(), ITEMS, "{table}");

    for (target, lag) in [("--shift-by 1", 0), ("--to-current", 0), ("--to-earliest", 2)] {
        let reset =
            format!("kafka-consumer-groups --reset-offsets --all-groups --all-topics {target} --execute");
        let table = filled.run(&reset).ok();
        assert_eq!(table.matches(" topic-").count(), ITEMS, "{table}");
        let groups = filled.run("groups list -o json").json();
        assert!(groups.as_array().unwrap().iter().all(|group| group["lag"] == lag), "{target}: {groups}");
    }
}
