//! The group coordinator as an event-sourced state machine: groups of both protocols, their members and their
//! committed offsets. One [`Shard`] holds the groups of one partition of `__consumer_offsets`. The crate has
//! no clock, files or sockets. Each call takes the time and returns an [`Outcome`] with records and replies.
//! The caller appends the records, passes each to [`Shard::replay`], and then sends the replies. The rules
//! follow Kafka 4.1's `org.apache.kafka.coordinator.group`.
//!
//! | file | content |
//! |---|---|
//! | `shard.rs` | entry points and configuration; passes each request to the manager of its kind of group |
//! | `classic/` | groups of the classic protocol |
//! | `consumer/` | groups of the consumer protocol (KIP-848), and the conversion of groups |
//! | `share/members/` | the members of share groups (KIP-932) |
//! | `share/state.rs` | the share coordinator, which stores what share groups have finished |
//! | `streams.rs` | Streams groups (KIP-1071), which are kept but not served |
//! | `any_group.rs` | what all kinds of group have in common |
//! | `offsets.rs` | commit, fetch, delete, expire |
//! | `group_topics.rs`, `positions.rs` | what is stored about the topics of a group; added partitions and lost records |
//! | `start.rs` | where a group starts in a partition without a commit, and why |
//! | `marks.rs` | where the partitions without a commit ended when a group began to read them |
//! | `readers.rs` | the groups and queues that are in use |
//! | `samples.rs` | the input of the verdict on a group's lag |
//! | `undelete.rs` | positions in deleted and undeleted topics |
//! | `describe.rs` | list, describe, delete groups; metrics |
//! | `committed_state.rs`, `record.rs` | the replayed state; the records |
//! | `timers.rs`, `metadata.rs` | deadlines; the metadata of the cluster |
//! | `outcome.rs` | results of a call |

mod any_group;
mod classic;
mod committed_state;
mod consumer;
mod describe;
mod group_topics;
mod marks;
mod metadata;
mod offsets;
mod outcome;
mod pending_offsets;
mod positions;
mod readers;
mod record;
mod samples;
mod shard;
pub mod share;
mod start;
mod streams;
mod subscriptions;
mod timers;
pub mod transactions;
mod undelete;

pub use self::any_group::{Client, GroupState};
pub use self::committed_state::{CommittedGroup, CommittedState, Offsets};
pub use self::consumer::{Assignor, ConsumerHeartbeat, ConsumerRecord, ConsumerSettings, TopicFilter};
pub use self::describe::GroupSummary;
pub use self::group_topics::GroupTopicRecord;
pub use self::marks::MarkTime;
pub use self::offsets::Commit;
pub use self::outcome::{GroupEvent, Outcome, Reply, Token, append_error};
pub use self::positions::{Position, TopicPositions};
pub use self::record::{GroupRecord, RecordDecodeError};
pub use self::shard::{Input, Now, Settings, Shard};
pub use self::share::members::{ShareCommand, ShareGroupRecord, ShareInput};
pub use self::start::Start;
pub use self::undelete::{DroppedPositions, KeptRecord, TopicChanges};
