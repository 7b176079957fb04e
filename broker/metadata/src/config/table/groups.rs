//! Broker settings of consumer groups and of `__consumer_offsets`.

use super::super::def::ConfigType::{Boolean, Int, List, Long, Short, String};
use super::super::def::Validator::{Any, AtLeast, Between, Custom};
use super::super::def::{ConfigDef, UpdateMode, broker};
use super::super::value::ConfigValue;

fn is_one_of(value: &ConfigValue, allowed: &[&str]) -> bool {
    value.elements().all(|element| allowed.iter().any(|name| name.eq_ignore_ascii_case(element)))
}

pub(super) static GROUPS: &[ConfigDef] = &[
    broker(
        "group.initial.rebalance.delay.ms",
        Int,
        Some("500"),
        AtLeast(0),
        "How long an empty group waits for more members before its first rebalance. Kafka's default is 3000. \
         Raise it if dozens of consumers start at once. With 0, a consumer of kafka-python 3.0 can hang at its start.",
    ),
    broker(
        "group.added.partitions.earliest",
        Boolean,
        Some("true"),
        Any,
        "Millrace only: whether a consumer group reads a partition from its first record if it was added after the \
         group began to read the topic, or was empty then. With false, auto.offset.reset decides as in Kafka, and \
         can skip records.",
    ),
    broker(
        "group.min.session.timeout.ms",
        Int,
        Some("6000"),
        Any,
        "Shortest session timeout that a consumer may request.",
    ),
    broker(
        "group.max.session.timeout.ms",
        Int,
        Some("1800000"),
        Any,
        "Longest session timeout that a consumer may request.",
    ),
    broker(
        "group.max.size",
        Int,
        Some("2147483647"),
        AtLeast(1),
        "Maximum number of members of a classic group. Further members are rejected with GROUP_MAX_SIZE_REACHED.",
    ),
    broker(
        "group.coordinator.rebalance.protocols",
        List,
        Some("classic,consumer,streams"),
        Custom {
            rule: "{name} must be classic, and any of consumer, share and streams",
            check: |value| {
                is_one_of(value, &["classic", "consumer", "share", "streams"])
                    && value.elements().any(|name| name.eq_ignore_ascii_case("classic"))
            },
        },
        "The protocols that groups may use. Millrace ignores share, which the feature share.version \
         enables, and streams.",
    ),
    broker(
        "group.consumer.session.timeout.ms",
        Int,
        Some("45000"),
        AtLeast(1),
        "A member of a group with the consumer protocol is removed after this time without a heartbeat.",
    ),
    broker(
        "group.consumer.min.session.timeout.ms",
        Int,
        Some("45000"),
        AtLeast(1),
        "Smallest consumer.session.timeout.ms that a group may have.",
    ),
    broker(
        "group.consumer.max.session.timeout.ms",
        Int,
        Some("60000"),
        AtLeast(1),
        "Largest consumer.session.timeout.ms that a group may have.",
    ),
    broker(
        "group.consumer.heartbeat.interval.ms",
        Int,
        Some("5000"),
        AtLeast(1),
        "Time between the heartbeats of a member of a group with the consumer protocol.",
    ),
    broker(
        "group.consumer.min.heartbeat.interval.ms",
        Int,
        Some("5000"),
        AtLeast(1),
        "Smallest consumer.heartbeat.interval.ms that a group may have.",
    ),
    broker(
        "group.consumer.max.heartbeat.interval.ms",
        Int,
        Some("15000"),
        AtLeast(1),
        "Largest consumer.heartbeat.interval.ms that a group may have.",
    ),
    broker(
        "group.consumer.assignment.interval.ms",
        Int,
        Some("1000"),
        AtLeast(0),
        "Least time between two computations of the assignment of a group with the consumer protocol.",
    )
    .dynamic(UpdateMode::ClusterWide),
    broker(
        "group.consumer.min.assignment.interval.ms",
        Int,
        Some("0"),
        AtLeast(0),
        "Smallest consumer.assignment.interval.ms that a group may have.",
    ),
    broker(
        "group.consumer.max.assignment.interval.ms",
        Int,
        Some("15000"),
        AtLeast(0),
        "Largest consumer.assignment.interval.ms that a group may have.",
    ),
    broker(
        "group.consumer.max.size",
        Int,
        Some("2147483647"),
        AtLeast(1),
        "Maximum number of members of a group with the consumer protocol.",
    ),
    broker(
        "group.consumer.assignors",
        List,
        Some("uniform,range"),
        Any,
        "The assignors that members may select with group.remote.assignor: uniform, range or both. The first \
         is the default.",
    ),
    broker(
        "group.consumer.migration.policy",
        String,
        Some("bidirectional"),
        Custom {
            rule: "{name} must be bidirectional, upgrade, downgrade or disabled",
            check: |value| is_one_of(value, &["bidirectional", "upgrade", "downgrade", "disabled"]),
        },
        "Whether a group with members may change from the classic protocol to the consumer protocol (upgrade), \
         and back (downgrade).",
    ),
    broker(
        "group.consumer.regex.refresh.interval.ms",
        Int,
        Some("600000"),
        AtLeast(10_000),
        "How often the regular expressions of subscriptions are matched again, so that changed ACLs apply.",
    ),
    broker(
        "offsets.commit.timeout.ms",
        Int,
        Some("5000"),
        AtLeast(1),
        "How long commits and changes of groups wait until the in-sync replicas of __consumer_offsets have them.",
    ),
    broker(
        "offset.metadata.max.bytes",
        Int,
        Some("4096"),
        AtLeast(0),
        "Maximum size of the metadata text that a consumer commits with an offset.",
    ),
    broker(
        "offsets.load.buffer.size",
        Int,
        Some("5242880"),
        AtLeast(1),
        "Bytes read at a time when a partition of __consumer_offsets is loaded.",
    ),
    broker(
        "offsets.retention.minutes",
        Int,
        Some("10080"),
        AtLeast(1),
        "How long committed offsets are kept after a group has lost its last member. For consumers that \
         assign partitions themselves, the time counts from the last commit. If you do not set it, a commit also \
         stays until the record at its offset is deleted, for at most 90 days.",
    ),
    broker(
        "offsets.retention.check.interval.ms",
        Long,
        Some("600000"),
        AtLeast(1),
        "How often the broker looks for expired offsets.",
    ),
    broker(
        "offsets.topic.compression.codec",
        Int,
        Some("0"),
        Between(0, 4),
        "Compression of batches in __consumer_offsets: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd.",
    ),
    broker(
        "offsets.topic.num.partitions",
        Int,
        Some("50"),
        AtLeast(1),
        "Number of partitions of __consumer_offsets when it is created. Never change it afterwards: it \
         decides which partition stores a group's offsets. 50 is enough for a large cluster.",
    ),
    broker(
        "offsets.topic.replication.factor",
        Short,
        Some("3"),
        AtLeast(1),
        "Replication factor of __consumer_offsets when it is created. The default is lowered to the \
         number of brokers, and the topic grows when there are three. A value that you set is not lowered.",
    ),
    broker(
        "offsets.topic.segment.bytes",
        Int,
        Some("104857600"),
        AtLeast(1),
        "Segment size of __consumer_offsets. Small segments make loading and compaction faster.",
    ),
];
