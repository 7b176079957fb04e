//! Broker settings of share groups, dead letters and `__share_group_state`, with the names and bounds of Kafka 4.4.

use super::super::def::ConfigType::{Boolean, Int, Long, Short, String};
use super::super::def::Validator::{Any, AtLeast, Between};
use super::super::def::{ConfigDef, UpdateMode, broker};

pub(super) static SHARE_GROUPS: &[ConfigDef] = &[
    broker(
        "group.share.session.timeout.ms",
        Int,
        Some("45000"),
        AtLeast(1),
        "A member of a share group is removed after this time without a heartbeat.",
    ),
    broker(
        "group.share.min.session.timeout.ms",
        Int,
        Some("45000"),
        AtLeast(1),
        "Smallest share.session.timeout.ms that a group may have.",
    ),
    broker(
        "group.share.max.session.timeout.ms",
        Int,
        Some("60000"),
        AtLeast(1),
        "Largest share.session.timeout.ms that a group may have.",
    ),
    broker(
        "group.share.heartbeat.interval.ms",
        Int,
        Some("5000"),
        AtLeast(1),
        "Time between the heartbeats of a member of a share group.",
    ),
    broker(
        "group.share.min.heartbeat.interval.ms",
        Int,
        Some("5000"),
        AtLeast(1),
        "Smallest share.heartbeat.interval.ms that a group may have.",
    ),
    broker(
        "group.share.max.heartbeat.interval.ms",
        Int,
        Some("15000"),
        AtLeast(1),
        "Largest share.heartbeat.interval.ms that a group may have.",
    ),
    broker(
        "group.share.assignment.interval.ms",
        Int,
        Some("1000"),
        AtLeast(0),
        "Least time between two computations of the assignment of a share group.",
    )
    .dynamic(UpdateMode::ClusterWide),
    broker(
        "group.share.min.assignment.interval.ms",
        Int,
        Some("0"),
        AtLeast(0),
        "Smallest share.assignment.interval.ms that a group may have.",
    ),
    broker(
        "group.share.max.assignment.interval.ms",
        Int,
        Some("15000"),
        AtLeast(0),
        "Largest share.assignment.interval.ms that a group may have.",
    ),
    broker(
        "group.share.record.lock.duration.ms",
        Int,
        Some("30000"),
        Between(1000, 3_600_000),
        "How long a member of a share group may hold a record before it is delivered again.",
    ),
    broker(
        "group.share.min.record.lock.duration.ms",
        Int,
        Some("15000"),
        Between(1000, 30_000),
        "Smallest share.record.lock.duration.ms that a group may have.",
    ),
    broker(
        "group.share.max.record.lock.duration.ms",
        Int,
        Some("60000"),
        Between(30_000, 3_600_000),
        "Largest share.record.lock.duration.ms that a group may have.",
    ),
    broker(
        "group.share.delivery.count.limit",
        Int,
        Some("5"),
        Between(2, 10),
        "How often a share group delivers a record at most.",
    ),
    broker(
        "group.share.min.delivery.count.limit",
        Int,
        Some("2"),
        Between(2, 5),
        "Smallest share.delivery.count.limit that a group may have.",
    ),
    broker(
        "group.share.max.delivery.count.limit",
        Int,
        Some("10"),
        Between(5, 25),
        "Largest share.delivery.count.limit that a group may have.",
    ),
    broker(
        "group.share.partition.max.record.locks",
        Int,
        Some("2000"),
        Between(100, 10_000),
        "Maximum number of delivered and unfinished records of a share group in one partition.",
    ),
    broker(
        "group.share.min.partition.max.record.locks",
        Int,
        Some("100"),
        Between(100, 2000),
        "Smallest share.partition.max.record.locks that a group may have.",
    ),
    broker(
        "group.share.max.partition.max.record.locks",
        Int,
        Some("4000"),
        Between(2000, 10_000),
        "Largest share.partition.max.record.locks that a group may have.",
    ),
    broker(
        "group.share.max.size",
        Int,
        Some("200"),
        Between(1, 1000),
        "Maximum number of members of a share group.",
    ),
    broker(
        "group.share.max.share.sessions",
        Int,
        Some("2000"),
        AtLeast(1),
        "Maximum number of members of all share groups that fetch from this broker.",
    ),
    broker(
        "errors.deadletterqueue.topic.name.prefix",
        String,
        Some("dlq."),
        Any,
        "The names of dead-letter topics must start with this. Empty allows all names.",
    )
    .dynamic(UpdateMode::ClusterWide),
    broker(
        "errors.deadletterqueue.auto.create.topics.enable",
        Boolean,
        Some("false"),
        Any,
        "Whether a missing dead-letter topic is created when a share group needs it.",
    )
    .dynamic(UpdateMode::ClusterWide),
    broker(
        "share.coordinator.state.topic.num.partitions",
        Int,
        Some("50"),
        AtLeast(1),
        "Number of partitions of __share_group_state when it is created. Never change it afterwards: it \
         decides which partition stores the state of a share group.",
    ),
    broker(
        "share.coordinator.state.topic.replication.factor",
        Short,
        Some("3"),
        AtLeast(1),
        "Replication factor of __share_group_state when it is created. The default is lowered to the number \
         of brokers, and the topic grows when there are three. A value that you set is not lowered.",
    ),
    broker(
        "share.coordinator.state.topic.min.isr",
        Short,
        Some("2"),
        AtLeast(1),
        "min.insync.replicas of __share_group_state when it is created. If you do not set it, a topic with \
         fewer than three replicas uses the brokers' min.insync.replicas.",
    ),
    broker(
        "share.coordinator.state.topic.segment.bytes",
        Int,
        Some("104857600"),
        AtLeast(1),
        "Segment size of __share_group_state.",
    ),
    broker(
        "share.coordinator.state.topic.compression.codec",
        Int,
        Some("0"),
        Between(0, 4),
        "Compression of batches in __share_group_state: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd.",
    ),
    broker(
        "share.coordinator.state.topic.prune.interval.ms",
        Int,
        Some("300000"),
        AtLeast(1),
        "How often the records of __share_group_state that newer snapshots replace are deleted.",
    ),
    broker(
        "share.coordinator.cold.partition.snapshot.interval.ms",
        Int,
        Some("300000"),
        AtLeast(1),
        "A snapshot of this age is written again if it keeps __share_group_state from being pruned.",
    ),
    broker(
        "share.coordinator.snapshot.update.records.per.snapshot",
        Int,
        Some("500"),
        Between(0, 500),
        "Number of updates of a share group in one partition after which its whole state is written.",
    ),
    broker(
        "share.coordinator.load.buffer.size",
        Int,
        Some("5242880"),
        AtLeast(1),
        "Bytes read at a time when a partition of __share_group_state is loaded.",
    ),
    broker(
        "share.coordinator.write.timeout.ms",
        Int,
        Some("5000"),
        AtLeast(1),
        "How long a change waits until the in-sync replicas of __share_group_state have it.",
    ),
    broker(
        "scheduled.jobs.max.per.topic",
        Int,
        Some("1000000"),
        AtLeast(0),
        "Millrace only: the most delayed and periodic jobs that wait for one topic. Each needs about 100 bytes of \
         memory on one broker. 0 refuses all new ones.",
    )
    .dynamic(UpdateMode::ClusterWide),
    broker(
        "scheduled.jobs.max.bytes.per.topic",
        Long,
        Some("1073741824"),
        AtLeast(0),
        "Millrace only: the most bytes of delayed and periodic jobs that wait for one topic.",
    )
    .dynamic(UpdateMode::ClusterWide),
];
