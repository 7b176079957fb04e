//! What a shard receives and returns.

use std::fmt;
use std::sync::Arc;

use millrace_protocol::ErrorCode;

use super::metadata::{Producer, TopicPartitions};
use super::record::TransactionRecord;
use crate::outcome::{Token, printable};

/// A request about one transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The id.
    pub transactional_id: Arc<str>,
    /// What to do.
    pub operation: Operation,
    /// The number of the client's connection, which is higher for a later one. Only for requests of the old protocol.
    pub connection: Option<u64>,
    /// An unused producer id, after [`Refusal::NeedsProducerId`].
    pub new_producer_id: Option<i64>,
}

impl Request {
    /// A request without a connection and a new producer id.
    #[must_use]
    pub fn new(transactional_id: &str, operation: Operation) -> Self {
        Self { transactional_id: transactional_id.into(), operation, connection: None, new_producer_id: None }
    }
}

/// What a [`Request`] asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// InitProducerId.
    Init {
        /// The producer's `transaction.timeout.ms`.
        timeout_ms: i32,
        /// Set by a producer that continues after an error (KIP-360).
        current: Option<Producer>,
    },
    /// AddPartitionsToTxn or AddOffsetsToTxn.
    Add {
        /// The sender.
        producer: Producer,
        /// What to add.
        partitions: TopicPartitions,
        /// The transaction version of the request.
        version: i16,
    },
    /// AddPartitionsToTxn with `verify_only`.
    Verify {
        /// The sender of a batch.
        producer: Producer,
        /// Where it writes.
        partitions: TopicPartitions,
    },
    /// EndTxn.
    End {
        /// The sender.
        producer: Producer,
        /// Commit or abort.
        is_commit: bool,
        /// The transaction version of the request.
        version: i16,
    },
    /// All markers of a [`Command::WriteMarkers`] are committed.
    Complete(Decision),
    /// Aborts the transaction that started at this time, because its timeout has passed.
    TimeOut {
        /// Milliseconds since 1970.
        start_timestamp_ms: i64,
    },
}

/// The id and epoch with which the producer continues.
pub type Reply = Result<Producer, Refusal>;

/// Why a request was not carried out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// Kafka's error.
    Error(ErrorCode),
    /// These partitions of an [`Operation::Verify`] are not in the transaction.
    NotAdded(TopicPartitions),
    /// Repeat the request with [`Request::new_producer_id`].
    NeedsProducerId,
    /// The producer has used a newer connection since, so it may have given up on this request. Close the connection.
    OlderConnection,
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self::Error(code)
    }
}

/// Identifies one commit or abort. In the old protocol, consecutive transactions have the same producer id and epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Decision {
    /// The leader epoch of the shard.
    pub coordinator_epoch: i32,
    pub(super) number: u64,
}

/// The markers that end a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Markers {
    /// For [`Operation::Complete`].
    pub decision: Decision,
    /// Id and epoch of the markers.
    pub producer: Producer,
    /// Commit or abort.
    pub is_commit: bool,
    /// The transaction version with which the transaction was ended.
    pub version: i16,
    /// Where to write them.
    pub partitions: TopicPartitions,
}

/// Work for the caller, after the records of this and all earlier outcomes are committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Write the markers of this transactional id, and then send [`Operation::Complete`].
    WriteMarkers(Arc<str>, Markers),
    /// Send this request, which will need a producer id.
    Send(Request),
}

/// An event for the broker's log and metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A commit was decided.
    Committed,
    /// An abort was decided, for the producer or its successor.
    Aborted,
    /// The transaction of this id was aborted. The number is its timeout in milliseconds.
    TimedOut(Arc<str>, i32),
    /// A request of this id was rejected because of a limit, which the text names.
    Limited(Arc<str>, String),
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Committed => f.write_str("transaction committed"),
            Self::Aborted => f.write_str("transaction aborted"),
            Self::TimedOut(id, timeout_ms) => write!(
                f,
                "aborting the transaction of {}: it is open for longer than its transaction.timeout.ms, {timeout_ms}",
                printable(id)
            ),
            Self::Limited(id, limit) => write!(f, "rejecting transactional id {}: {limit}", printable(id)),
        }
    }
}

/// The result of a call.
#[derive(Debug, Default, PartialEq)]
pub struct Outcome {
    /// To be appended and replayed before the next call. If that fails, drop the shard.
    pub records: Vec<TransactionRecord>,
    /// To be sent when these and all earlier records are committed.
    pub replies: Vec<(Token, Reply)>,
    /// To be executed at the same time.
    pub commands: Vec<Command>,
    /// For the log and metrics.
    pub events: Vec<Event>,
}
