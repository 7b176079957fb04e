//! The transaction coordinator as an event-sourced state machine (KIP-98, KIP-890). One [`Shard`] holds the transactional ids of
//! one partition of `__transaction_state`. The caller appends the records of an [`Outcome`] and passes each to
//! [`Shard::replay`]. When they are committed, it sends the replies and executes the commands.
//!
//! | file | content |
//! |---|---|
//! | `metadata.rs` | the state of one transactional id, and the rules for its epochs |
//! | `shard.rs` | entry points, deadlines, held requests, limits |
//! | `messages.rs` | requests, replies, commands and events |
//! | `record.rs` | the records |

mod messages;
mod metadata;
mod record;
mod shard;

pub use self::messages::{Command, Decision, Event, Markers, Operation, Outcome, Refusal, Reply, Request};
pub use self::metadata::{
    EPOCH_BUMP_VERSION, Producer, TopicPartitions, TransactionMetadata, TransactionState, group_by_topic,
};
pub use self::record::{TransactionRecord, TransactionRecordError};
pub use self::shard::{Settings, Shard};
