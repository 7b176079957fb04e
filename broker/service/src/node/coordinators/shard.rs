//! What the runtime requires of a coordinator (Kafka's `CoordinatorShard` and `CoordinatorResult`).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_coordinator::{Now, Token};
use millrace_log::VerificationGuard;
use millrace_metadata::image::ClusterImage;
use millrace_protocol::ErrorCode;
use millrace_protocol::records::Compression;
use millrace_protocol::wire::EncodeError;

/// The state machine of one partition of an internal topic. It belongs to one leader epoch. All methods with `self` run under the
/// shard's lock, and must not block.
pub(super) trait CoordinatorShard: Sized + Send + 'static {
    const TOPIC: &'static str;
    /// What the shard contains, for the log: "consumer groups".
    const CONTENT: &'static str;
    /// Whether a shard that has failed is loaded again without a request. A shard with commands needs this, to issue those again
    /// that were dropped.
    const RELOADS_EAGERLY: bool;
    /// Records that are not atomic are split into batches of this size.
    const BATCH_BYTES_MAX: usize = usize::MAX;

    /// Shared by all shards of the topic: the configuration, and whatever executes commands.
    type Context: Send + Sync + 'static;
    type Input;
    type Reply: Send + 'static;
    type Record;
    /// Work outside the shard, such as writing transaction markers.
    type Command: Send + 'static;

    fn settings(context: &Self::Context) -> RuntimeSettings;

    /// An empty shard. The runtime replays the log and then calls [`Self::on_loaded`].
    fn new(context: &Self::Context, partition: i32, leader_epoch: i32) -> Self;

    /// The key and value of a record.
    fn encode(record: &Self::Record) -> Result<(Bytes, Option<Bytes>), EncodeError>;

    /// `None` for a type of record that the shard ignores.
    fn decode(key: Bytes, value: Option<Bytes>) -> anyhow::Result<Option<Self::Record>>;

    /// Applies a record: those of the log while loading, later those of each result. `producer` is set for a record of a
    /// transaction.
    fn replay(&mut self, offset: i64, producer: Option<Producer>, record: &Self::Record);

    /// Applies a transaction marker: those of the log while loading, later each one that is appended.
    fn replay_end_transaction(&mut self, producer: Producer, is_commit: bool);

    /// All `records` of the log were replayed and are committed.
    fn on_loaded(&mut self, records: usize, now: Now) -> CoordinatorResult<Self>;

    /// Topics may have been deleted, also before the shard was loaded. The image is never older than the shard's election.
    fn on_topics_deleted(&mut self, _image: &ClusterImage) -> CoordinatorResult<Self> {
        CoordinatorResult::default()
    }

    /// Sets the maximum size of the keys and values in one batch, which can change at any time.
    fn set_record_bytes_max(&mut self, _bytes: usize) {}

    /// Sets how far [`Now::wall_ms`] may be ahead of the right time, before every call that receives it. A shard that deletes
    /// anything by its age must subtract this. It is `i64::MAX` while the time is unknown.
    fn set_clock_uncertainty_ms(&mut self, _uncertainty_ms: i64) {}

    /// Sets the newest metadata, before every call that can change the shard.
    fn set_image(&mut self, _image: Arc<ClusterImage>) {}

    /// Handles a request. The reply with this `token` is in this result or in a later one.
    fn handle(&mut self, token: Token, input: Self::Input, now: Now) -> CoordinatorResult<Self>;

    /// When to call [`Self::tick`], on the steady clock.
    fn next_deadline_ms(&self) -> Option<i64>;

    /// Whether [`Self::tick`] must precede any other change, because the shard has not followed its newest image yet.
    fn must_tick(&self) -> bool {
        false
    }

    /// Handles the first timer that is due.
    fn tick(&mut self, now: Now) -> CoordinatorResult<Self>;

    /// The shard will be dropped. Returns replies to waiting requests; the other ones end with `NOT_COORDINATOR`.
    fn unload(&mut self) -> Vec<(Token, Self::Reply)> {
        Vec::new()
    }

    /// Turns a reply into an error, because records could not be appended or committed.
    fn set_error(reply: &mut Self::Reply, code: ErrorCode);

    /// Whether the call that gave this reply has changed nothing but its records. If not, a rejected batch unloads the shard.
    fn survives_rejection(_reply: &Self::Reply) -> bool {
        true
    }

    /// Whether a reply waits for earlier appends if its result has no records. It must if it depends on replayed state, which
    /// the next coordinator may not have.
    fn waits_for_earlier_appends(_reply: &Self::Reply) -> bool {
        true
    }

    /// Starts a command, without the shard's lock. The commands of a shard start in order. Must not block.
    fn execute(context: &Self::Context, command: Self::Command);
}

/// What the runtime does after a call of the shard.
pub(super) struct CoordinatorResult<S: CoordinatorShard> {
    /// Appended, and replayed before the next call.
    pub(super) records: Vec<S::Record>,
    /// Whether the records must be in one batch. If they do not fit, the replies become errors and the shard stays loaded, so the
    /// call must change nothing that depends on them. Without a reply, the shard is unloaded.
    pub(super) is_atomic: bool,
    /// Sent when these and all earlier records are committed.
    pub(super) replies: Vec<(Token, S::Reply)>,
    /// Executed when these and all earlier records are committed, however long that takes. They are dropped if the shard is
    /// unloaded first, so [`CoordinatorShard::on_loaded`] must issue unfinished ones again.
    pub(super) commands: Vec<S::Command>,
}

impl<S: CoordinatorShard> Default for CoordinatorResult<S> {
    /// Nothing to do. As in Kafka, records are atomic by default.
    fn default() -> Self {
        Self { records: Vec::new(), is_atomic: true, replies: Vec::new(), commands: Vec::new() }
    }
}

/// A transactional producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Producer {
    pub(super) id: i64,
    pub(super) epoch: i16,
}

/// The transaction to which the records of a result belong.
#[derive(Debug, Clone, Copy)]
pub(super) struct VerifiedTransaction {
    pub(super) producer: Producer,
    pub(super) guard: VerificationGuard,
}

/// The settings that Kafka has for each kind of coordinator.
pub(super) struct RuntimeSettings {
    /// How long a reply waits for the commit.
    pub(super) commit_timeout: Duration,
    /// Size of one read while loading.
    pub(super) load_buffer_bytes: usize,
    pub(super) compression: Compression,
}
