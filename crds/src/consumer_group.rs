//! The resource `ConsumerGroup`.

use std::collections::BTreeMap;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ClusterRef, Condition, DeletionPolicy, Scalar};

/// The expected group.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "millrace.dev",
    version = "v1alpha1",
    kind = "ConsumerGroup",
    plural = "consumergroups",
    singular = "consumergroup",
    shortname = "cg",
    category = "millrace",
    namespaced,
    status = "ConsumerGroupStatus",
    derive = "PartialEq",
    derive = "Default",
    doc = "A consumer group or share group of a BrokerCluster. The operator monitors its lag, and can set its configs, reset its offsets and scale its members.",
    validation = Rule::new(
        "(has(self.spec.groupId) ? self.spec.groupId : self.metadata.name) == \
         (has(oldSelf.spec.groupId) ? oldSelf.spec.groupId : oldSelf.metadata.name)"
    )
    .message("the id of the group cannot change; create a new ConsumerGroup instead"),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "State", type_ = "string", json_path = ".status.state"),
    printcolumn(name = "Members", type_ = "integer", json_path = ".status.members"),
    printcolumn(name = "Lag", type_ = "integer", json_path = ".status.lagRecords"),
    printcolumn(name = "Seconds", type_ = "integer", json_path = ".status.lagSeconds"),
    printcolumn(
        name = "Lagging",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Lagging\")].status"
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(name = "Type", type_ = "string", json_path = ".spec.type", priority = 1),
    printcolumn(name = "Assignor", type_ = "string", json_path = ".status.assignor", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Verdict", type_ = "string", json_path = ".status.verdict")
)]
#[x_kube(validation = Rule::new(
    "(has(self.type) && self.type == 'Share') == (has(oldSelf.type) && oldSelf.type == 'Share')"
).message("the type of the group cannot change; create a ConsumerGroup with another id instead"))]
#[x_kube(validation = Rule::new(
    "!has(self.type) || self.type != 'Share' || (has(self.topics) && size(self.topics) > 0)"
).message("type: Share needs topics"))]
#[x_kube(validation = Rule::new("!has(self.deadLetterTopic) || (has(self.type) && self.type == 'Share')")
    .message("deadLetterTopic needs type: Share"))]
#[x_kube(validation = Rule::new(
    "!has(self.offsetReset) || !has(self.offsetReset.stopMembers) || !self.offsetReset.stopMembers || has(self.autoscaling)"
).message("offsetReset.stopMembers needs autoscaling.targetRef"))]
pub struct ConsumerGroupSpec {
    /// BrokerCluster that the group belongs to. Cannot change.
    #[x_kube(validation = Rule::new("self == oldSelf")
        .message("clusterRef cannot change; create a new ConsumerGroup instead"))]
    #[serde(default = "ClusterRef::main")]
    pub cluster_ref: ClusterRef,
    /// Id of the group in Kafka, group.id (default: the name of this resource). Cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1000))]
    pub group_id: Option<String>,
    /// Type of the group (default: Consumer). Consumer: each partition has one member, with either group
    /// protocol. Share: a queue, whose members share partitions and acknowledge single records; needs topics.
    /// Cannot change.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub type_: Option<GroupType>,
    /// Names of the topics that the group is expected to read (default: all topics for which it committed
    /// offsets). Only these topics count for the lag. If the members do not read all of them, the group is
    /// reported as not Ready. A consumer group reads all new records of these topics, whatever its
    /// auto.offset.reset is; see the condition StartKnown. For consumers that never commit, turn that off with
    /// the config consumer.earliest.topics: "".
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 249), regex(pattern = r"^[a-zA-Z0-9._-]+$")))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub topics: Option<Vec<String>>,
    /// Group configs by Kafka's names, such as share.auto.offset.reset or consumer.session.timeout.ms. The
    /// operator sets a config back when another client changes it. A config that is removed here returns to
    /// the broker's default. Other configs, and those with the value null, are left alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::nullable_configs")]
    pub config: Option<BTreeMap<String, Option<Scalar>>>,
    /// Topic that receives a copy of each record that a member of a share group rejects, or that reaches
    /// share.delivery.count.limit (default: dlq.GROUP). By default, its name must start with "dlq.". The
    /// operator creates it unless a Topic describes it. An existing topic needs the config
    /// errors.deadletterqueue.group.enable: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249), regex(pattern = r"^[a-zA-Z0-9._-]+$"))]
    pub dead_letter_topic: Option<String>,
    /// Limits for the lag. If one is exceeded, the condition Lagging is True, and the operator emits an
    /// Event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_lag: Option<LagLimits>,
    /// Seconds for which the members of a consumer group may leave a partition with unread records without a
    /// new commit, before the condition Stalled appears (default: 120). 0 turns the condition off. Another
    /// value also sets how long records or jobs may wait before the group no longer keeps up (consumer.patience.ms).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 604_800))]
    pub stalled_after_seconds: Option<i32>,
    /// Reset of the committed offsets, or of the start offsets of a share group. It is applied once for each
    /// id, when the group has no members. Until then, the condition OffsetsReset contains the reason, and autoscaling adds no members.
    /// In a cluster that was restored from a backup, a new resource for an existing group does not apply its first id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset_reset: Option<OffsetReset>,
    /// Limits for scaling the group's members by lag (default: disabled).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autoscaling: Option<GroupAutoscaling>,
    /// Policy for the group when this resource is deleted: Retain keeps its offsets and configs, Delete
    /// deletes the group with both as soon as it has no members (default: Retain).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletion_policy: Option<DeletionPolicy>,
}

/// How the members of a group divide the records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::schema::without_description)]
pub enum GroupType {
    /// By partition.
    Consumer,
    /// By record (KIP-932).
    Share,
}

/// How far a group may be behind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.records) || has(self.seconds)")
    .message("at least one of records and seconds is required"))]
pub struct LagLimits {
    /// Maximum lag in records, for all partitions together.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub records: Option<i64>,
    /// Maximum age of the oldest unread record, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub seconds: Option<i64>,
}

/// A reset of committed offsets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct OffsetReset {
    /// Id of this reset. To reset the offsets again, set a new id. The group keeps the last id, so a
    /// ConsumerGroup that is created again does not repeat the reset.
    #[schemars(length(min = 1, max = 128), regex(pattern = r"^[a-zA-Z0-9._:-]+$"))]
    pub id: String,
    /// Target position: exactly one of position, timestamp, offset and shiftBy.
    pub to: OffsetTarget,
    /// Names of the topics to reset (default: spec.topics, or without it, all topics for which the group
    /// committed offsets). An entry such as "orders:3" resets only that partition. With "orders:3@1207", the
    /// reset is applied only while the group is at offset 1207 there.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256), inner(length(min = 1, max = 280)))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub topics: Option<Vec<String>>,
    /// Whether the operator scales autoscaling.targetRef to zero for the reset, and starts it again afterwards
    /// (default: false). It stays at zero while the group has other members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_members: Option<bool>,
}

/// Target position of a reset: exactly one of the fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new(
    "[has(self.position), has(self.timestamp), has(self.offset), has(self.shiftBy)].exists_one(isSet, isSet)"
).message("exactly one of position, timestamp, offset and shiftBy is required"))]
pub struct OffsetTarget {
    /// Earliest for the first record, or Latest for the end of each partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<OffsetPosition>,
    /// Time such as 2026-07-01T06:00:00Z: the first record at or after it, or the end if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    pub timestamp: Option<String>,
    /// Offset in each partition, limited to existing records.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub offset: Option<i64>,
    /// Number of records to move forward, or backward if negative, limited to existing records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shift_by: Option<i64>,
}

/// An end of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::schema::without_description)]
pub enum OffsetPosition {
    /// The first record.
    Earliest,
    /// After the last record.
    Latest,
}

/// How to scale the members of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self.maxReplicas >= (has(self.minReplicas) ? self.minReplicas : 1)")
    .message("maxReplicas must not be below minReplicas").field_path(".maxReplicas"))]
#[x_kube(validation = Rule::new("has(self.targetSeconds) != has(self.lagPerReplica)")
    .message("exactly one of targetSeconds and lagPerReplica is required"))]
pub struct GroupAutoscaling {
    /// Workload of the members, in the namespace of this resource. Remove spec.replicas from its
    /// manifest, and do not use it with a HorizontalPodAutoscaler. If several ConsumerGroups have the same
    /// target, the oldest one scales it.
    pub target_ref: ScaleTarget,
    /// Minimum number of replicas (default: 1). 0 allows scaling to zero when there is no lag. One member
    /// remains while the condition StartKnown is False.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 10_000))]
    pub min_replicas: Option<i32>,
    /// Maximum number of replicas. There are never more than partitions, because further members would be
    /// idle. A share group has at most the brokers' group.share.max.size instead, by default 200.
    #[schemars(range(min = 1, max = 10_000))]
    pub max_replicas: i32,
    /// Seconds for which a record may wait, or a job for its worker. The operator measures the write rates and the
    /// members' speed, and chooses the number of members from them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 10, max = 86_400))]
    pub target_seconds: Option<i32>,
    /// Records of lag for each member, as an alternative to targetSeconds. Except in a share group, a single
    /// lagging partition counts for one member, and the result is rounded up to divide the partitions evenly.
    #[serde(default, skip_serializing_if = "is_unset")]
    #[schemars(range(min = 1))]
    pub lag_per_replica: i64,
    /// Seconds for which fewer members must be sufficient before some are removed (default: 300). Without
    /// this field, the members that targetSeconds has added only for a backlog leave after about two minutes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 86_400))]
    pub stabilization_seconds: Option<i32>,
}

/// In Rust, a `lag_per_replica` of 0 means that the field is absent.
fn is_unset(records: &i64) -> bool {
    *records == 0
}

/// An object to scale.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ScaleTarget {
    /// Kind of the object (default: Deployment). Rollout is the kind of Argo Rollouts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<ScaleTargetKind>,
    /// Name of the object.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// The kinds that can be scaled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::schema::without_description)]
pub enum ScaleTargetKind {
    /// A Deployment of apps/v1.
    #[default]
    Deployment,
    /// A StatefulSet of apps/v1.
    StatefulSet,
    /// A Rollout of argoproj.io/v1alpha1.
    Rollout,
}

/// The observed group.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerGroupStatus {
    /// The metadata.generation that the operator last processed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Id of the group in Kafka.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_id: Option<String>,
    /// State of the group by Kafka's name: Stable, Empty, PreparingRebalance or CompletingRebalance, and with
    /// group.protocol=consumer Assigning or Reconciling. Absent if the group does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// Number of members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members: Option<i32>,
    /// Assignment strategy of the members (partition.assignment.strategy), or with group.protocol=consumer the brokers'
    /// assignor (group.remote.assignor).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub assignor: Option<String>,
    /// Approximate number of records between the committed offsets and the ends of the partitions; exact
    /// when it does not change. A partition without a committed offset counts from its first record. A partition in which only markers of transactions and aborted records follow has no lag.
    /// In a share group, the records that are not finished yet, including those that members work on.
    /// Exact values are in the metrics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_records: Option<i64>,
    /// Approximate age of the oldest unread record, in seconds; 0 if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_seconds: Option<i64>,
    /// Whether the group keeps up, as millrace groups list shows it: for example caught-up, keeping-up,
    /// catching-up, falling-behind, stalled, crashing or no-members.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verdict: Option<String>,
    /// Partition with the largest lag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worst_partition: Option<WorstPartition>,
    /// Partition that the condition Stalled names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stalled_partition: Option<StalledPartition>,
    /// Number of records that were deleted before the group had committed them; absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_records: Option<i64>,
    /// Names of the group configs that the operator has set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub managed_config: Vec<String>,
    /// Last reset of offsets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset_reset: Option<OffsetResetStatus>,
    /// Ids of earlier resets, which are not applied again, and the reset in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset_reset_history: Option<OffsetResetHistory>,
    /// Number of replicas that the load requires, within the limits of spec.autoscaling.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub desired_replicas: Option<i32>,
    /// The workload that the operator has scaled to zero. It gets one replica when autoscaling or this resource is removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stopped_target: Option<ScaleTarget>,
    /// Approximate records per second that one member can read, for autoscaling.targetSeconds. It is measured
    /// while members have a backlog, and expires with a new pod template.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member_capacity: Option<f64>,
    /// Further measurements for autoscaling.targetSeconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scaling: Option<ScalingStatus>,
    /// Conditions. Ready: the group matches the spec, or has no members yet. Lagging: the group exceeds
    /// spec.maxLag. Both are Unknown while a partition cannot be read, for example without a leader.
    /// KeepingUp: records are committed in time; its reason is the verdict.
    /// StartKnown: partitions without a commit are read from their first record.
    /// AutoscalingBlocked: exists while the replicas stay as they are, because a rebalance could skip records.
    /// ScalingLimited: exists while the group misses autoscaling.targetSeconds or is about to, and more replicas
    /// will not come or not help; it names the limit.
    /// TooFewPartitions: exists while the topics keep the group below autoscaling.maxReplicas, and cannot grow.
    /// TargetPolled: exists while the operator may not watch the scaled workload or its pods.
    /// Stalled: exists while a partition does not advance; it is named PartitionStalled if Helm or Flux manages
    /// the resource. RecordsAtRisk: exists while retention is about to
    /// delete unread records, or a commit is beyond the end of its partition.
    /// RecordsLost: exists for a day after unread records were deleted.
    /// Moved: exists while the group reads a mirror; until its first member makes it True, nothing is scaled.
    /// DeadLettersReady: the brokers can write to spec.deadLetterTopic.
    /// ConsumerRefused: exists for some minutes after a Kafka consumer has tried to join a share group.
    /// OffsetsReset: the state of spec.offsetReset. Paused: the annotation millrace.dev/pause: "true" stops
    /// the operator for this resource.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

/// What autoscaling has measured of the members.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ScalingStatus {
    /// The hash of the template of the pods that were measured, from their label.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod_template_hash: Option<String>,
    /// Number of members in each pod.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members_per_pod: Option<i32>,
    /// Approximate highest memberCapacity of the last day. It decides whether a Topic needs more partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub highest_capacity: Option<f64>,
    /// Approximate highest records per second of the last day that each member has read without a backlog.
    /// A lower memberCapacity is a slowdown, and adds no partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub highest_sustained_rate: Option<f64>,
    /// Approximate capacity of the members that a rollout has replaced in the last day. Slower members add no partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capacity_before_rollout: Option<f64>,
    /// Approximate rates of a backlog in the last half hour. The next increase of the members is judged by them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backlog: Option<BacklogRates>,
    /// An increase of the members that has not helped. It is removed when the group reads a quarter more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_gain: Option<NoGain>,
}

/// How fast a group read while some of its members had a backlog.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct BacklogRates {
    /// Number of members with partitions.
    pub members: i32,
    /// Records per second that all members read.
    pub records_per_second: f64,
    /// Records per second that one member with a backlog read.
    pub member_capacity: f64,
}

/// An increase of the members that has raised the read rate by less than half of what it should have.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NoGain {
    /// Number of members before the increase.
    pub fewer_members: i32,
    /// Number of members after the increase.
    pub members: i32,
    /// Records per second that all members read after the increase.
    pub records_per_second: f64,
}

impl NoGain {
    /// An increase from `fewer_members` to `members`.
    #[must_use]
    pub const fn new(fewer_members: i32, members: i32, records_per_second: f64) -> Self {
        Self { fewer_members, members, records_per_second }
    }
}

/// The partition with the largest lag.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct WorstPartition {
    /// Name of the topic.
    pub topic: String,
    /// Number of the partition.
    pub partition: i32,
    /// Lag in records.
    pub lag_records: i64,
}

/// A partition that does not advance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct StalledPartition {
    /// Name of the topic.
    pub topic: String,
    /// Number of the partition.
    pub partition: i32,
    /// Offset of the first record that the group has not committed.
    pub offset: i64,
    /// Client id and address of the last member that had the partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
}

/// A completed reset of offsets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct OffsetResetStatus {
    /// Id of the reset.
    pub id: String,
    /// Number of partitions.
    pub partitions: i32,
    /// Time of the reset.
    #[schemars(extend("format" = "date-time"))]
    pub completed_at: String,
}

/// Earlier resets of offsets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct OffsetResetHistory {
    /// Ids of the last 16 resets, the latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 128)))]
    pub ids: Vec<String>,
    /// Reset in progress. It is written before the offsets, so that a reset is not applied twice if the
    /// operator stops.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub begun: Option<OffsetResetStart>,
}

/// A reset of offsets in progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct OffsetResetStart {
    /// Id of the reset.
    pub id: String,
    /// Time when the reset started.
    #[schemars(extend("format" = "date-time"))]
    pub started_at: String,
    /// Checksum of the committed offsets before the reset. Another checksum means that members have
    /// committed offsets since.
    pub committed: String,
}
