//! Broker settings for copying partitions between brokers.

use super::super::def::ConfigType::{Int, Long, String};
use super::super::def::UpdateMode::ClusterWide;
use super::super::def::Validator::{Any, AtLeast, OneOf};
use super::super::def::{ConfigDef, broker};

pub(super) static REPLICATION: &[ConfigDef] = &[
    broker(
        "replica.lag.time.max.ms",
        Long,
        Some("10000"),
        AtLeast(1),
        "How long a follower may lack records of the leader before it is removed from the in-sync replicas. \
         Producers with acks=all wait for it until then. Kafka's default is 30000.",
    ),
    broker(
        "num.replica.fetchers",
        Int,
        Some("1"),
        Any,
        "Number of fetchers that copy the partitions of each other broker. Each has its own connection, and can use one \
         core. They share replica.fetch.response.max.bytes. The nearest value from 1 to 32 is used.",
    )
    .dynamic(ClusterWide),
    broker(
        "replica.fetch.wait.max.ms",
        Int,
        Some("500"),
        AtLeast(0),
        "How long a leader waits for records before it answers a follower.",
    ),
    broker(
        "replica.fetch.min.bytes",
        Int,
        Some("1"),
        AtLeast(0),
        "Bytes for which a leader waits before it answers a follower. With more than 1, producers with acks=all \
         may wait for replica.fetch.wait.max.ms.",
    ),
    broker(
        "replica.fetch.max.bytes",
        Int,
        Some("1048576"),
        AtLeast(0),
        "Bytes that a follower copies from one partition at a time. The first batch is copied even if it is \
         larger.",
    ),
    broker(
        "replica.fetch.response.max.bytes",
        Int,
        Some("10485760"),
        AtLeast(0),
        "Bytes that a follower copies from all partitions of one leader at a time. The first batch is copied even \
         if it is larger.",
    ),
    broker(
        "replica.fetch.backoff.ms",
        Int,
        Some("1000"),
        AtLeast(0),
        "Longest time that a follower waits after an error before it fetches again. It begins with 20 ms, and \
         doubles the time with each further error.",
    ),
    broker(
        "unclean.recovery.timeout.ms",
        Long,
        Some("300000"),
        AtLeast(0),
        "Millrace only: if no replica of a partition is known to have all committed records, how long the controller \
         waits for all replicas before it elects the longest log of those that have answered.",
    ),
    broker(
        "log.scan.interval.ms",
        Long,
        Some("86400000"),
        AtLeast(1),
        "Millrace only: the pause between two scans that verify the checksums of all replicated partitions.",
    ),
    broker(
        "log.scan.bytes.per.second",
        Long,
        Some("4194304"),
        AtLeast(0),
        "Millrace only: how fast the scan reads. 0 turns it off.",
    ),
    broker(
        "replica.selector.class",
        String,
        None,
        OneOf(&["org.apache.kafka.common.replica.RackAwareReplicaSelector"]),
        "Where consumers read from. If not set, they read from the leader. With RackAwareReplicaSelector, consumers \
         with a client.rack read from the in-sync replica whose broker.rack is the same.",
    ),
    broker(
        "leader.replication.throttled.rate",
        Long,
        Some("9223372036854775807"),
        AtLeast(0),
        "Bytes per second that this broker sends to the replicas in leader.replication.throttled.replicas. In-sync \
         replicas are not throttled. kafka-reassign-partitions sets it with --throttle and removes it with --verify.",
    )
    .dynamic(ClusterWide),
    broker(
        "follower.replication.throttled.rate",
        Long,
        Some("9223372036854775807"),
        AtLeast(0),
        "Bytes per second that this broker copies for its replicas in follower.replication.throttled.replicas. \
         In-sync replicas are not throttled. kafka-reassign-partitions sets it with --throttle and removes it with \
         --verify.",
    )
    .dynamic(ClusterWide),
    broker(
        "replica.alter.log.dirs.io.max.bytes.per.second",
        Long,
        Some("9223372036854775807"),
        AtLeast(0),
        "Bytes per second that this broker copies between its data directories. kafka-reassign-partitions sets it \
         with --replica-alter-log-dirs-throttle and removes it with --verify.",
    )
    .dynamic(ClusterWide),
];
