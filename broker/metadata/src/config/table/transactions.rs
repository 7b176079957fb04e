//! Broker settings of transactions and of `__transaction_state`.

use super::super::def::ConfigType::{Boolean, Int, Short};
use super::super::def::Validator::{Any, AtLeast};
use super::super::def::{ConfigDef, UpdateMode, broker};

pub(super) static TRANSACTIONS: &[ConfigDef] = &[
    broker(
        "transaction.max.timeout.ms",
        Int,
        Some("900000"),
        AtLeast(1),
        "The largest transaction.timeout.ms that a producer may have. An open transaction blocks read_committed \
         consumers for up to that long.",
    ),
    broker(
        "transaction.partition.verification.enable",
        Boolean,
        Some("true"),
        Any,
        "Whether a leader asks the coordinator before it accepts the first batch of a transaction of the old \
         protocol. Without that, a late batch can start a transaction that never ends.",
    )
    .dynamic(UpdateMode::ClusterWide),
    broker(
        "transactional.id.expiration.ms",
        Int,
        Some("604800000"),
        AtLeast(1),
        "How long a transactional id is kept after its last transaction has ended.",
    ),
    broker(
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        Int,
        Some("3600000"),
        AtLeast(1),
        "How often the broker looks for expired transactional ids.",
    ),
    broker(
        "transaction.state.log.load.buffer.size",
        Int,
        Some("5242880"),
        AtLeast(1),
        "Size of one read from __transaction_state while a coordinator loads it.",
    ),
    broker(
        "transaction.state.log.min.isr",
        Int,
        Some("2"),
        AtLeast(1),
        "min.insync.replicas of __transaction_state when it is created. If you do not set it, a topic with fewer \
         than three replicas uses the brokers' min.insync.replicas.",
    ),
    broker(
        "transaction.state.log.num.partitions",
        Int,
        Some("50"),
        AtLeast(1),
        "Number of partitions of __transaction_state when it is created. Never change it afterwards: it decides \
         which partition stores a transactional id.",
    ),
    broker(
        "transaction.state.log.replication.factor",
        Short,
        Some("3"),
        AtLeast(1),
        "Replication factor of __transaction_state when it is created. The default is lowered to the number of \
         brokers, and the topic grows when there are three. A value that you set is not lowered.",
    ),
    broker(
        "transaction.state.log.segment.bytes",
        Int,
        Some("104857600"),
        AtLeast(1),
        "Segment size of __transaction_state. Small segments make loading and compaction faster.",
    ),
];
