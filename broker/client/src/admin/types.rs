//! Arguments and results of admin calls.

use std::collections::BTreeMap;

use millrace_protocol::groups::GroupKind;
use millrace_protocol::{ErrorCode, Uuid};

use crate::cluster::BrokerNode;
use crate::error::ClientError;
use crate::topic_partition::{CommittedOffset, TopicPartition};

/// One result for each item, in the order of the request.
pub type ResultsByKey<K, T> = Vec<(K, Result<T, ClientError>)>;

/// A topic to create.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewTopic {
    /// Its name.
    pub name: String,
    /// Number of partitions; `None` means the broker's default (KIP-464).
    pub num_partitions: Option<i32>,
    /// Replication factor; `None` means the broker's default.
    pub replication_factor: Option<i16>,
    /// Broker ids for each partition's replicas, instead of the two counts.
    pub assignments: Vec<Vec<i32>>,
    /// Topic settings.
    pub configs: Vec<(String, String)>,
}

/// A created or validated topic.
#[derive(Debug, Clone, PartialEq)]
pub struct CreatedTopic {
    /// Its id; zero if the broker does not support ids.
    pub id: Uuid,
    /// Number of partitions; -1 if the broker does not return it.
    pub num_partitions: i32,
    /// Replication factor; -1 if the broker does not return it.
    pub replication_factor: i16,
    /// The cluster's `min.insync.replicas`. `None` if the topic has a value of its own, or the broker does not return it.
    pub inherited_min_insync_replicas: Option<usize>,
}

/// A topic in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicListing {
    /// Its name.
    pub name: String,
    /// Its id; zero if the broker does not support ids.
    pub id: Uuid,
    /// Whether it is an internal topic.
    pub is_internal: bool,
}

/// A request to add partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewPartitions {
    /// The topic.
    pub topic: String,
    /// The new total number of partitions.
    pub total_count: i32,
    /// Broker ids for the replicas of each new partition; `None` means automatic assignment.
    pub assignments: Option<Vec<Vec<i32>>>,
}

/// The type of a configuration resource (`org.apache.kafka.common.config.ConfigResource.Type`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ResourceKind {
    /// A topic.
    Topic,
    /// A broker; the empty name means the defaults of all brokers.
    Broker,
    /// The loggers of a broker.
    BrokerLogger,
    /// A metrics subscription.
    ClientMetrics,
    /// A group.
    Group,
}

impl ResourceKind {
    pub(crate) fn code(self) -> i8 {
        match self {
            Self::Topic => 2,
            Self::Broker => 4,
            Self::BrokerLogger => 8,
            Self::ClientMetrics => 16,
            Self::Group => 32,
        }
    }
}

/// A resource with settings.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ConfigResource {
    /// Its type.
    pub kind: ResourceKind,
    /// Its name; for a broker its id.
    pub name: String,
}

/// The source of a setting's value (`ConfigEntry.ConfigSource`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ConfigSource {
    /// Unknown.
    Unknown,
    /// Set for the topic.
    DynamicTopic,
    /// Set for the broker.
    DynamicBroker,
    /// Set for all brokers.
    DynamicDefaultBroker,
    /// Set in the broker's property file.
    StaticBroker,
    /// The default value.
    Default,
    /// Set for the broker's logger.
    DynamicBrokerLogger,
    /// Set for the metrics subscription.
    ClientMetrics,
    /// Set for the group.
    DynamicGroup,
}

impl ConfigSource {
    pub(crate) fn from_code(number: i8) -> Self {
        match number {
            1 => Self::DynamicTopic,
            2 => Self::DynamicBroker,
            3 => Self::DynamicDefaultBroker,
            4 => Self::StaticBroker,
            5 => Self::Default,
            6 => Self::DynamicBrokerLogger,
            7 => Self::ClientMetrics,
            8 => Self::DynamicGroup,
            _ => Self::Unknown,
        }
    }
}

/// A setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigEntry {
    /// Its name.
    pub name: String,
    /// Its value; `None` if it is null or sensitive.
    pub value: Option<String>,
    /// Whether it cannot be changed.
    pub read_only: bool,
    /// The source of the value.
    pub source: ConfigSource,
    /// Whether the value is hidden.
    pub sensitive: bool,
    /// All sources of the setting by precedence, if requested.
    pub synonyms: Vec<ConfigSynonym>,
    /// Its type by Kafka's number (`DescribeConfigsResponse.ConfigType`); 0 if unknown.
    pub kind: i8,
    /// Its documentation, if requested.
    pub documentation: Option<String>,
}

/// A source that defines a setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The name there.
    pub name: String,
    /// The value there.
    pub value: Option<String>,
    /// The source.
    pub source: ConfigSource,
}

/// Additional information to request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DescribeConfigsOptions {
    /// All sources of each setting.
    pub synonyms: bool,
    /// The documentation of each setting.
    pub documentation: bool,
}

/// How to change a setting (KIP-339).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlterOp {
    /// Set the value.
    Set,
    /// Reset to the default.
    Delete,
    /// Add entries to a list.
    Append,
    /// Remove entries from a list.
    Subtract,
}

impl AlterOp {
    pub(crate) fn code(self) -> i8 {
        match self {
            Self::Set => 0,
            Self::Delete => 1,
            Self::Append => 2,
            Self::Subtract => 3,
        }
    }
}

/// A change to a setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterConfigOp {
    /// The name of the setting.
    pub name: String,
    /// The operation.
    pub op: AlterOp,
    /// The value, if the operation needs one.
    pub value: Option<String>,
}

/// A reassignment in progress (KIP-455).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reassignment {
    /// All current replicas, including those that are added or removed.
    pub replicas: Vec<i32>,
    /// Replicas that are being copied.
    pub adding: Vec<i32>,
    /// Replicas that are removed when the others are in sync.
    pub removing: Vec<i32>,
}

impl Reassignment {
    /// The replicas after the reassignment.
    #[must_use]
    pub fn target(&self) -> Vec<i32> {
        self.replicas.iter().copied().filter(|id| !self.removing.contains(id)).collect()
    }
}

/// The leader to elect (KIP-460).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElectionType {
    /// The first replica, if it is in sync.
    Preferred,
    /// For partitions without a leader: any available replica. Records that it does not have are lost.
    Unclean,
}

/// Filters for groups. Empty lists mean all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListGroupsOptions {
    /// States by Kafka's name (`Stable`, `Empty` ...).
    pub states: Vec<String>,
    /// Types by Kafka's name (`classic`, `consumer` ...).
    pub types: Vec<String>,
}

/// A group in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupListing {
    /// Its id.
    pub group: String,
    /// `consumer` for consumer groups; empty if offsets were committed without group management.
    pub protocol_type: String,
    /// Its state; empty if the broker does not return it.
    pub state: String,
    /// Its type; empty if the broker does not return it.
    pub kind: String,
}

impl GroupListing {
    /// Its kind; `None` for a Streams group, and if the broker does not return the type.
    #[must_use]
    pub fn group_kind(&self) -> Option<GroupKind> {
        GroupKind::from_name(&self.kind)
    }

    /// Whether it is a share group. Those have calls of their own, such as [`crate::Admin::describe_share_groups`].
    #[must_use]
    pub fn is_share(&self) -> bool {
        self.group_kind() == Some(GroupKind::Share)
    }
}

/// Groups, and errors of brokers that failed.
#[derive(Debug, Clone, Default)]
pub struct GroupListings {
    /// Groups, ordered by id.
    pub groups: Vec<GroupListing>,
    /// One error for each broker that failed.
    pub errors: Vec<ClientError>,
}

/// A group with its members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupDescription {
    /// Its id.
    pub group: String,
    /// Its state by Kafka's name; `Dead` for an unknown group.
    pub state: String,
    /// The protocol type, such as `consumer` or `connect`.
    pub protocol_type: String,
    /// The assignor in use.
    pub protocol: String,
    /// The coordinator.
    pub coordinator: BrokerNode,
    /// Its members.
    pub members: Vec<GroupMember>,
}

/// A group with what only the consumer protocol (KIP-848) and share groups have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupDetails {
    /// What both protocols have.
    pub description: GroupDescription,
    /// `None` for a classic group.
    pub epochs: Option<GroupEpochs>,
}

impl GroupDetails {
    /// The kind of the group.
    #[must_use]
    pub fn group_kind(&self) -> GroupKind {
        match self.epochs {
            None => GroupKind::Classic,
            Some(_) if self.description.protocol_type == GroupKind::Share.name() => GroupKind::Share,
            Some(_) => GroupKind::Consumer,
        }
    }
}

/// The epochs of a group with the consumer protocol. They are all equal in a stable group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupEpochs {
    /// Increases when members or subscriptions change.
    pub group: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment: i32,
    /// The members by id.
    pub members: BTreeMap<String, MemberEpoch>,
}

/// The progress of a member towards its target assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberEpoch {
    /// The member epoch.
    pub epoch: i32,
    /// The partitions that the member has after the rebalance.
    pub target_assignment: Vec<TopicPartition>,
    /// False if the member still uses the classic protocol; `None` if the broker does not say (KIP-1099).
    pub is_upgraded: Option<bool>,
    /// The regular expression for the topics of the member.
    pub subscribed_regex: Option<String>,
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMember {
    /// Its id.
    pub member_id: String,
    /// `group.instance.id` of a static member.
    pub group_instance_id: Option<String>,
    /// `client.id`.
    pub client_id: String,
    /// The client's address as reported by the broker.
    pub host: String,
    /// Assigned partitions; empty for other protocols than `consumer`.
    pub assignment: Vec<TopicPartition>,
    /// Subscribed topics; empty if unknown.
    pub subscription: Vec<String>,
}

/// Committed offsets by partition; `None` if there is none.
pub type GroupOffsets = BTreeMap<TopicPartition, Result<Option<CommittedOffset>, ClientError>>;

/// The offset to look up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The first offset.
    Earliest,
    /// The end offset.
    Latest,
    /// The record with the largest timestamp (KIP-734).
    MaxTimestamp,
    /// The first record at or after this time, in milliseconds since 1970.
    Timestamp(i64),
    /// The first offset on the broker's local disk (KIP-405).
    EarliestLocal,
    /// The last offset in tiered storage (KIP-1005).
    LatestTiered,
}

impl OffsetSpec {
    pub(crate) fn code(self) -> i64 {
        match self {
            Self::Latest => -1,
            Self::Earliest => -2,
            Self::MaxTimestamp => -3,
            Self::EarliestLocal => -4,
            Self::LatestTiered => -5,
            Self::Timestamp(ms) => ms,
        }
    }

    /// The first ListOffsets version that supports it.
    pub(crate) fn since_version(self) -> i16 {
        match self {
            Self::Latest | Self::Earliest | Self::Timestamp(_) => 1,
            Self::MaxTimestamp => 7,
            Self::EarliestLocal => 8,
            Self::LatestTiered => 9,
        }
    }
}

/// The result of an offset lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListedOffset {
    /// The offset; -1 if no record matches.
    pub offset: i64,
    /// The timestamp of the record in milliseconds since 1970; -1 if the lookup was not by time.
    pub timestamp_ms: i64,
    /// The leader epoch of the record, if known.
    pub leader_epoch: Option<i32>,
}

/// A cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterDescription {
    /// Its id.
    pub cluster_id: String,
    /// The id of the controller, if there is one.
    pub controller: Option<i32>,
    /// Brokers, ordered by id.
    pub brokers: Vec<BrokerNode>,
}

/// A registered broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegisteredBroker {
    /// Its id, address and rack.
    pub node: BrokerNode,
    /// Whether the broker is down or starting, so that it does not serve clients.
    pub is_fenced: bool,
}

/// The metadata quorum (KIP-595).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumDescription {
    /// The id of the leader, if there is one.
    pub leader: Option<i32>,
    /// Its epoch.
    pub leader_epoch: i32,
    /// The high watermark of the metadata log.
    pub high_watermark: i64,
    /// The voters.
    pub voters: Vec<QuorumReplica>,
    /// The observers.
    pub observers: Vec<QuorumReplica>,
    /// The listeners of the voters by id, each as `NAME://HOST:PORT`; empty before Kafka 3.9.
    pub endpoints: BTreeMap<i32, Vec<String>>,
}

/// A replica of the metadata log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumReplica {
    /// The node's id.
    pub id: i32,
    /// The id of its data directory; `None` if unknown (KIP-853). It changes when a node loses its data.
    pub directory_id: Option<Uuid>,
    /// The end offset of its log; -1 if unknown.
    pub log_end_offset: i64,
    /// Time of its last fetch, in milliseconds since 1970.
    pub last_fetch_ms: Option<i64>,
    /// The last time when it had all records of the leader, in milliseconds since 1970.
    pub last_caught_up_ms: Option<i64>,
}

/// A log directory of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDir {
    /// Its path.
    pub path: String,
    /// The error of the directory.
    pub error: ErrorCode,
    /// Size of the file system in bytes, if known.
    pub total_bytes: Option<i64>,
    /// Free space of the file system in bytes, if known.
    pub usable_bytes: Option<i64>,
    /// The replicas in the directory.
    pub replicas: Vec<LogDirReplica>,
}

/// A replica in a log directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDirReplica {
    /// The partition.
    pub partition: TopicPartition,
    /// Its size in bytes.
    pub size_bytes: i64,
    /// How many records it is behind.
    pub offset_lag: i64,
    /// Whether it is being moved to this directory.
    pub is_future: bool,
}
