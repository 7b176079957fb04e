//! Broker settings of the log.

use super::super::def::ConfigType::{Boolean, Int, List, Long, String};
use super::super::def::UpdateMode::{ClusterWide, PerBroker};
use super::super::def::Validator::{Any, AtLeast};
use super::super::def::{ConfigDef, broker};
use super::topic::{FLUSH_SYNONYMS, RETENTION_SYNONYMS, RETENTION_TIME, ROLL_JITTER_SYNONYMS, ROLL_SYNONYMS};

pub(super) static LOG: &[ConfigDef] = &[
    broker(
        "log.dir",
        String,
        Some("./millrace-data"),
        Any,
        "Data directory, used if log.dirs is not set. Kafka's default is /tmp/kafka-logs, which many \
         systems empty at a reboot; Millrace uses a directory below the working directory.",
    ),
    broker(
        "log.dirs",
        List,
        None,
        Any,
        "Data directories, separated by commas. A new partition goes to the directory with the fewest \
         partitions. If not set, log.dir is used.",
    ),
    broker(
        "cordoned.log.dirs",
        List,
        Some(""),
        Any,
        "Entries of log.dirs that get no new partitions, or * for all. From metadata.version 30 on, it can be \
         changed at run time, and the controller places no new replicas on a broker without another directory.",
    )
    .dynamic(PerBroker),
    broker(
        "format.new.log.dirs",
        Boolean,
        Some("false"),
        Any,
        "Millrace only: accept directories in log.dirs that have no meta.properties file although others \
         have one. Needed once after a disk was added or replaced. Otherwise the broker assumes that a \
         disk is not mounted, and does not start.",
    ),
    broker(
        "log.roll.ms",
        Long,
        None,
        AtLeast(1),
        "Default of segment.ms: age at which a new segment is started. If not set, log.roll.hours is \
         used.",
    )
    .dynamic(ClusterWide)
    .units(ROLL_SYNONYMS),
    broker(
        "log.roll.hours",
        Int,
        Some("168"),
        AtLeast(1),
        "log.roll.ms in hours; ignored if log.roll.ms is set.",
    )
    .units(ROLL_SYNONYMS),
    broker(
        "log.roll.jitter.ms",
        Long,
        None,
        AtLeast(0),
        "Default of segment.jitter.ms. If not set, log.roll.jitter.hours is used.",
    )
    .dynamic(ClusterWide)
    .units(ROLL_JITTER_SYNONYMS),
    broker(
        "log.roll.jitter.hours",
        Int,
        Some("0"),
        AtLeast(0),
        "log.roll.jitter.ms in hours; ignored if log.roll.jitter.ms is set.",
    )
    .units(ROLL_JITTER_SYNONYMS),
    broker(
        "log.retention.ms",
        Long,
        None,
        RETENTION_TIME,
        "Default of retention.ms: how long records are kept; -1 means forever. If not set, \
         log.retention.minutes is used, then log.retention.hours.",
    )
    .dynamic(ClusterWide)
    .units(RETENTION_SYNONYMS),
    broker(
        "log.retention.minutes",
        Int,
        None,
        RETENTION_TIME,
        "log.retention.ms in minutes; ignored if log.retention.ms is set.",
    )
    .units(RETENTION_SYNONYMS),
    broker(
        "log.retention.hours",
        Int,
        Some("168"),
        RETENTION_TIME,
        "log.retention.ms in hours; ignored if log.retention.ms or log.retention.minutes is set.",
    )
    .units(RETENTION_SYNONYMS),
    broker(
        "log.retention.check.interval.ms",
        Long,
        Some("300000"),
        AtLeast(1),
        "How often the broker looks for segments to delete.",
    ),
    broker(
        "log.cleaner.enable",
        Boolean,
        Some("true"),
        Any,
        "Compact topics with cleanup.policy=compact. If false, __consumer_offsets grows without limit.",
    ),
    broker(
        "log.cleaner.backoff.ms",
        Long,
        Some("15000"),
        AtLeast(0),
        "How long the log cleaner waits when no log needs compaction.",
    )
    .dynamic(ClusterWide),
    broker(
        "log.cleaner.dedupe.buffer.size",
        Long,
        Some("134217728"),
        AtLeast(1_048_576),
        "Memory for the keys of a log during compaction, in bytes. A log with more keys is compacted in \
         several passes. The default is at most an eighth of the container's memory limit.",
    )
    .dynamic(ClusterWide),
    broker(
        "log.flush.interval.ms",
        Long,
        None,
        Any,
        "Default of flush.ms: flush to disk when the oldest unflushed record is this old. If not set, \
         log.flush.scheduler.interval.ms is used.",
    )
    .dynamic(ClusterWide)
    .units(FLUSH_SYNONYMS),
    broker(
        "log.flush.scheduler.interval.ms",
        Long,
        Some("9223372036854775807"),
        Any,
        "Used if log.flush.interval.ms is not set.",
    ),
    broker(
        "log.flush.offset.checkpoint.interval.ms",
        Int,
        Some("60000"),
        AtLeast(0),
        "How often the broker saves up to which offset each log is on disk. Recovery after a crash starts \
         there.",
    ),
    broker(
        "log.flush.start.offset.checkpoint.interval.ms",
        Int,
        Some("60000"),
        AtLeast(0),
        "How often the broker saves the first offset of each log.",
    ),
    broker(
        "log.max.open.files",
        Int,
        Some("0"),
        AtLeast(0),
        "Millrace only: maximum number of segment files open at the same time. The least recently used \
         files are closed first. 0 means a quarter of the files that the process may open.",
    ),
    broker(
        "producer.id.expiration.ms",
        Int,
        Some("86400000"),
        AtLeast(1),
        "How long the broker remembers a producer that no longer writes to a partition.",
    )
    .dynamic(ClusterWide),
    broker(
        "producer.id.expiration.check.interval.ms",
        Int,
        Some("600000"),
        AtLeast(1),
        "How often the broker looks for expired producer ids.",
    ),
    broker(
        "replica.high.watermark.checkpoint.interval.ms",
        Long,
        Some("5000"),
        AtLeast(1),
        "How often the broker saves high watermarks to disk.",
    ),
    broker(
        "num.recovery.threads.per.data.dir",
        Int,
        Some("2"),
        AtLeast(1),
        "Number of logs per data directory that are recovered in parallel after a crash.",
    )
    .dynamic(ClusterWide),
];
