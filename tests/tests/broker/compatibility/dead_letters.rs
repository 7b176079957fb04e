//! The settings and contents of dead letters (KIP-1191). `queues/dead_letters.rs` has the intended differences.

use millrace_tests::{Connection, until};

use super::Case;
use super::configs::{alter, describe};
use super::share_fetches::{ACCEPT, REJECT, RELEASE, members};
use super::topics::create_configured;
use crate::queues::dead_letters::{ENABLE, headers, letters};

const GROUP: i8 = 32;
const SET: i8 = 0;
const TOPIC_NAME: &str = "errors.deadletterqueue.topic.name";
const COPY: &str = "errors.deadletterqueue.copy.record.enable";

pub(super) const CASES: &[Case] = &[
    ("dead letters: settings", |c| {
        let defaults = [TOPIC_NAME, COPY].map(|key| describe(c, GROUP, "1191-settings", &[key]));
        let values =
            [(TOPIC_NAME, "__internal"), (TOPIC_NAME, "no-prefix"), (TOPIC_NAME, ""), (COPY, "maybe")];
        let results = values.map(|(key, value)| alter(c, GROUP, "1191-settings", &[(key, SET, Some(value))]));
        [&defaults[..], &results].concat().join("; ")
    }),
    ("dead letters: with copies", |c| give_up(c, "1191-copies", "true")),
    ("dead letters: without copies", |c| give_up(c, "1191-headers", "false")),
];

/// Rejects two records, and releases a third one until it has no attempts left.
fn give_up(connection: &mut Connection, group: &'static str, copies: &str) -> String {
    let topic = format!("dlq.{group}");
    create_configured(connection, &topic, &[ENABLE]);
    let changes = [(TOPIC_NAME, topic.as_str()), (COPY, copies), ("share.delivery.count.limit", "2")];
    assert_eq!(alter(connection, GROUP, group, &changes.map(|(key, value)| (key, SET, Some(value)))), "NONE");
    until("the settings are visible", || {
        describe(connection, GROUP, group, &[TOPIC_NAME]).contains(&topic).then_some(())
    });
    let [mut member] = members(connection, group);
    // The ranges are not compared, because other cases append records.
    member.fetch(500);
    let mut steps = vec![member.ack(&[(0, 3, &[ACCEPT]), (4, 5, &[REJECT]), (6, 6, &[RELEASE])])];
    member.fetch(500);
    steps.push(member.ack(&[(6, 6, &[RELEASE])]));
    let mut letters = letters(connection.stream().peer_addr().unwrap(), &topic, 3);
    // Kafka sends the ranges of one request in any order.
    letters.sort_by_key(headers);
    steps.extend(letters.iter().map(|it| format!("{:?} {:?} {}", it.key, it.value, headers(it).join(" "))));
    steps.join("; ")
}
