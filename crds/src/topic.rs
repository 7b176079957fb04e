//! The resource `Topic`.

use std::collections::BTreeMap;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ClusterRef, Condition, Scalar, TopicRestore};

/// The desired topic.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "millrace.dev",
    version = "v1alpha1",
    kind = "Topic",
    plural = "topics",
    singular = "topic",
    shortname = "tp",
    category = "millrace",
    namespaced,
    status = "TopicStatus",
    derive = "PartialEq",
    derive = "Default",
    doc = "A topic of a BrokerCluster. The operator creates or adopts the topic, and keeps its partitions and configs as specified. The records outlive this resource unless deletionPolicy is Delete.",
    validation = Rule::new(
        "(has(self.spec.topicName) ? self.spec.topicName : self.metadata.name) == \
         (has(oldSelf.spec.topicName) ? oldSelf.spec.topicName : oldSelf.metadata.name)"
    )
    .message("the name of the topic cannot change; create a new Topic instead"),
    validation = Rule::new(
        "!has(oldSelf.spec.partitions) || !has(self.spec.partitions) || self.spec.partitions >= oldSelf.spec.partitions || \
         has(self.spec.autoscaling) || \
         has(oldSelf.status) && has(oldSelf.status.partitions) && self.spec.partitions >= oldSelf.status.partitions"
    )
    .message("partitions can be added, not removed; use at least status.partitions, or create a new topic")
    .field_path(".spec.partitions"),
    validation = Rule::new("has(self.spec.topicName) || size(self.metadata.name) <= 249")
        .message("the name is longer than 249 characters, which is Kafka's limit; set spec.topicName"),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Partitions", type_ = "integer", json_path = ".status.partitions"),
    printcolumn(name = "Replicas", type_ = "integer", json_path = ".status.replicationFactor"),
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
    printcolumn(
        name = "Bytes/s in",
        type_ = "integer",
        json_path = ".status.bytesInPerSecond",
        priority = 1
    ),
    printcolumn(name = "Size", type_ = "integer", json_path = ".status.sizeBytes", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[x_kube(validation = Rule::new(
    "!has(self.autoscaling) || !has(self.partitions) || self.autoscaling.maxPartitions >= self.partitions"
).message("autoscaling.maxPartitions must not be less than partitions").field_path(".autoscaling"))]
pub struct TopicSpec {
    /// BrokerCluster that the topic belongs to. Cannot change.
    #[x_kube(validation = Rule::new("self == oldSelf")
        .message("clusterRef cannot change; create a new Topic instead"))]
    #[serde(default = "ClusterRef::main")]
    pub cluster_ref: ClusterRef,
    /// Name of the topic in Kafka: letters, digits, '.', '_' and '-' (default: the name of this resource).
    /// Cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249), regex(pattern = r"^[a-zA-Z0-9._-]+$"))]
    #[x_kube(validation = Rule::new(
        "!(self in ['.', '..', '__consumer_offsets', '__transaction_state', '__cluster_metadata', '__share_group_state'])"
    ).message("this is an internal topic"))]
    pub topic_name: Option<String>,
    /// Number of partitions (default: the broker's num.partitions, but see autoscaling.maxPartitions). Cannot be reduced below
    /// status.partitions. With autoscaling, it is the minimum. If the topic has more partitions, it is left alone and reported
    /// as not Ready. A topic with keys grows only with allowReordering.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100_000))]
    pub partitions: Option<i32>,
    /// Number of replicas of each partition (default: the broker's default.replication.factor). Cannot
    /// exceed the number of brokers. If it changes, replicas are added to existing partitions or removed; the
    /// topic is not Ready until new replicas are copied. Replicas of adopted topics (see status.origin) are
    /// added, but never removed. Without it, a topic that the operator created rises to the cluster's default,
    /// and loses no replica.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 32_767))]
    pub replication_factor: Option<i32>,
    /// Topic configs by Kafka's names, such as retention.ms or cleanup.policy. The operator sets a config
    /// back when another client changes it. Configs that are not listed return to the broker's default,
    /// except in adopted topics (see status.origin), and except for those that protect the jobs of a queue.
    /// Configs with the value null, and those in unmanagedConfig, are left alone. Use kubectl apply --server-side for null, because kubectl apply
    /// removes it otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::nullable_configs")]
    pub config: Option<BTreeMap<String, Option<Scalar>>>,
    /// Names of configs that the operator leaves alone, so that other clients can change them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 249)))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub unmanaged_config: Option<Vec<String>>,
    /// Confirms a change of retention or compaction that deletes records at once, such as "retention.ms=86400000 until 2027-01-12".
    /// Without it, the topic keeps these configs, and the condition Ready has the value to set.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub confirm_deletion: Option<String>,
    /// Policy for the topic when this resource is deleted: Retain keeps it, Delete deletes it with all records
    /// (default: Retain). The topic is also kept if another Topic with the same topicName exists or is created
    /// within 3 seconds, and if the resource is deleted with its definition or its cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletion_policy: Option<DeletionPolicy>,
    /// Limits for adding partitions automatically (default: disabled). Partitions are never removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autoscaling: Option<TopicAutoscaling>,
    /// Whether a topic with keys grows to spec.partitions, although the records of a key can then be read out of order, or miss
    /// their partner in a join (default: false). It covers neither autoscaling, nor a compacted topic, nor Kafka Streams.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_reordering: Option<bool>,
    /// With this field, the topic counts as one with keys even while it is empty, or its newest records have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_key_order: Option<KeepKeyOrder>,
    /// Restores the topic from the cluster's backup instead of creating it empty; `restoreFrom: {}` brings a
    /// deleted topic back. It acts only while the topic is missing, and only for a Topic in the cluster's
    /// namespace. The restored topic counts as adopted (see status.origin), so it keeps its old configs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_from: Option<TopicRestore>,
}

/// What happens to a topic or group when its resource is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::schema::without_description)]
pub enum DeletionPolicy {
    /// Delete it.
    Delete,
    /// Keep it.
    Retain,
}

/// When to add partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicAutoscaling {
    /// Maximum number of partitions. Without bytesInPerPartition and lagPerPartition, the topic grows when a
    /// ConsumerGroup with autoscaling.targetSeconds is running out of partitions: its members would be more than 80 %
    /// busy even with one partition each. Without spec.partitions, a new topic starts with this many partitions, up to 16,
    /// unless it has restoreFrom or a retention.bytes.
    #[schemars(range(min = 1, max = 100_000))]
    pub max_partitions: i32,
    /// Bytes per second that producers may write to each partition before partitions are added. More than half
    /// of the partitions must get more than half of it, because partitions do not divide a frequent key.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub bytes_in_per_partition: Option<i64>,
    /// Records of lag for each partition before partitions are added. The lag is that of the group that is
    /// furthest behind in the topic, among groups with members and a ConsumerGroup resource. Share groups do
    /// not count, because they need no more partitions to grow. The group must have a member for each
    /// partition, lag in most partitions, advance in them, and still fall behind. One step multiplies the partitions by 1.5
    /// to 2, and the next one follows only if the group has become faster.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub lag_per_partition: Option<i64>,
    /// Seconds for which a limit must be exceeded before partitions are added (default: 300). With only maxPartitions,
    /// the topic waits 75 seconds longer.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 10, max = 86_400))]
    pub stabilization_seconds: Option<i32>,
    /// Whether autoscaling also grows a topic with keys, although the records of a key can then be read out of order (default:
    /// false). It never grows a topic that is compacted, or that a group may join or keep state for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_reordering: Option<bool>,
}

/// Marks a topic as one with keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeepKeyOrder {
    /// Ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 86_400))]
    pub producer_refresh_seconds: Option<i32>,
    /// Ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 86_400))]
    pub timeout_seconds: Option<i32>,
}

/// What a group read before the topic grew for it, or when more members had failed to help.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct GrowthBaseline {
    /// Id of the group.
    pub group: String,
    /// Number of its members.
    pub members: i32,
    /// Records per second that they read of the topic.
    pub records_per_second: f64,
    /// Number of partitions before the growth; absent if more members had failed to help.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<i32>,
    /// The metadata.generation of the Topic. A change of the spec allows one more step.
    pub generation: i64,
}

/// The observed topic.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicStatus {
    /// The metadata.generation that the operator last processed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Name of the topic in Kafka.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_name: Option<String>,
    /// Id of the topic in Kafka. It changes when the topic is deleted and created again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<String>,
    /// Created if the operator created the topic, Adopted if it existed before, was restored or has become a mirror. A
    /// resource that takes over the topic of a deleted resource has the same origin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<TopicOrigin>,
    /// Namespace of the deleted Topic that created the topic. If that is another namespace, Users in the namespace of this
    /// resource need a prefix in the cluster's spec.security.users.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin_namespace: Option<String>,
    /// Number of partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<i32>,
    /// Number of replicas of the partition with the fewest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replication_factor: Option<i32>,
    /// Number of partitions with replicas that are not in sync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub under_replicated_partitions: Option<i32>,
    /// Approximate bytes per second written by producers. Exact values are in the metrics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_in_per_second: Option<i64>,
    /// Approximate bytes per second read by consumers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_out_per_second: Option<i64>,
    /// Approximate size in bytes on the disks of the partitions' leaders.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<i64>,
    /// Read rates that groups have to exceed by a quarter before autoscaling adds partitions for them again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub growth_baselines: Vec<GrowthBaseline>,
    /// Conditions. Ready: the topic matches the spec, and each partition has a leader and min.insync.replicas.
    /// GrowthPlanned: exists before autoscaling adds partitions, and says how many and when.
    /// AutoscalingBlocked: exists while more partitions would not help or not be safe, and says why.
    /// GrowthRefused: exists while an adopted topic has too few partitions and may not grow, and says why.
    /// FaultTolerant: False if the topic has several replicas,
    /// but not more than min.insync.replicas: writes then stop while a broker is down, and the operator does
    /// not restart the brokers. HangingTransaction: exists while a transaction blocks consumers with
    /// isolation.level=read_committed, and names it, its partition and its start. Restored: whether
    /// the topic came from spec.restoreFrom. Mirroring: True while the topic is a read-only mirror, and False after its
    /// promotion. Paused: the annotation millrace.dev/pause: "true"
    /// stops the operator for this resource; if it is deleted meanwhile, the topic is kept.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

/// Whether the operator created a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::schema::without_description)]
pub enum TopicOrigin {
    /// The operator created it.
    Created,
    /// It existed before.
    Adopted,
}
