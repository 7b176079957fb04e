//! Names with control characters, which any client can choose.

use std::time::Duration;

use millrace_client::{Consumer, ConsumerConfig};
use serde_json::json;

use crate::support::{CommandResult, each_broker, on_terminal};

const NAME: &str = "odd\u{1b}[2J\u{9b}\u{202e}\r\nname";
const ESCAPED: &str = r"odd\u{1b}[2J\u{9b}\u{202e}\r\nname";

/// Standard output and error, which must have no control characters.
fn text(CommandResult { out, err, .. }: CommandResult) -> String {
    let text = out + &err;
    assert!(!text.contains(['\u{1b}', '\u{9b}', '\u{202e}', '\r']) && !text.contains("\nname"), "{text:?}");
    text
}

#[test]
fn control_characters_are_escaped_and_json_is_exact() {
    each_broker(|broker| {
        broker.run("topics create escapes -p 1").ok();
        let record = json!({ "value": "v", "headers": { NAME: "h" } }).to_string();
        broker.run_with("produce escapes --format json", record.as_bytes()).ok();
        // The client's own tasks keep the member in its group.
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let group = "odd\u{1b}[2J\u{202e}";
        let consumer = runtime.block_on(async {
            let properties =
                [("bootstrap.servers", broker.address()), ("group.id", group), ("client.id", NAME)];
            let mut consumer =
                Consumer::new(ConsumerConfig::from_properties(properties).unwrap()).await.unwrap();
            consumer.subscribe(["escapes"]).unwrap();
            let join = async {
                while consumer.assignment().is_empty() {
                    consumer.poll(Duration::from_millis(100)).await.unwrap();
                }
            };
            tokio::time::timeout(Duration::from_secs(120), join).await.unwrap();
            consumer
        });
        let terminal = |line: &str| on_terminal(&format!("{line} --color never -b {}", broker.address()));
        for result in [
            broker.run(&format!("groups describe {group} --members")),
            broker.run(&format!("groups reset {group} --to earliest --yes")),
            broker.run("consume escapes --from-beginning -n 1 --verbose"),
            on_terminal(&format!("logs dump --color never --records {}/escapes-0", broker.data_dir())),
            broker.tool("kafka-consumer-groups", &format!("--describe --members --group {group}")),
            terminal("consume escapes --from-beginning -n 1 -f %h"),
        ] {
            let text = text(result);
            assert!(text.contains(ESCAPED), "{text}");
        }
        for result in [
            broker.run("groups list odd"),
            broker.run("groups list odd -q"),
            broker.tool("kafka-consumer-groups", "--list"),
            // The broker's error message repeats the value.
            broker.run(&format!("config set topic escapes cleanup.policy={group}")),
        ] {
            let text = text(result);
            assert!(text.contains(r"odd\u{1b}[2J\u{202e}"), "{text}");
        }
        let described = broker.run(&format!("groups describe {group} -o json"));
        text(described.clone());
        assert_eq!(described.json()[0]["group"], group);
        let consumed = broker.run("consume escapes --from-beginning -n 1 -o json");
        text(consumed.clone());
        assert_eq!(consumed.json()["headers"][0]["key"], NAME);
        assert_eq!(broker.run("consume escapes --from-beginning -n 1 -f %h").ok(), format!("{NAME}=h"));
        runtime.block_on(consumer.close(Duration::from_secs(60))).unwrap();
    });
}
