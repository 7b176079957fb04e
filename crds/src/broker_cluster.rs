//! The resource `BrokerCluster`.

use std::collections::BTreeMap;

use kube::{CustomResource, KubeSchema};
use serde::{Deserialize, Serialize};

use crate::{
    Condition, HttpSpec, InheritedSpec, Listener, ListenerStatus, MigrationSpec, MigrationStatus,
    ObjectStorageSpec, PodTemplateSpec, PoolSpec, PoolStatus, RebalanceSpec, Scalar, SecuritySpec,
    SecurityStatus,
};

const NEEDS_SECURITY: &str = "without spec.security, connections are neither encrypted nor authenticated, so anyone who can \
                              reach a listener can read, write and delete all topics; add security: {plaintext: false}, or \
                              set insecure: true to accept that";
/// Why a new cluster with neither `storage` nor `temporary` is refused.
pub const NEEDS_STORAGE: &str = "a new cluster must say where its records are: add storage: {size: 10Gi} to the spec, or \
                                 temporary: true to lose all records at each restart and upgrade";
/// Why new security without `plaintext` is refused.
pub const NEEDS_PLAINTEXT: &str = "security must say whether port 9092 stays open: set plaintext: false to close it, or \
                                   plaintext: true to let clients without a login use all topics there";

/// The desired cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "millrace.dev",
    version = "v1alpha1",
    kind = "BrokerCluster",
    plural = "brokerclusters",
    singular = "brokercluster",
    shortname = "bc",
    category = "millrace",
    namespaced,
    status = "BrokerClusterStatus",
    scale(
        spec_replicas_path = ".spec.replicas",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    derive = "PartialEq",
    derive = "Default",
    doc = "A cluster of Millrace brokers, which are compatible with Kafka. Clients connect to the Service NAME-bootstrap on port 9092.",
    validation = Rule::new("size(self.metadata.name) <= 40")
        .message("the name must have at most 40 characters, so that it fits into the names of pods and Services"),
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')")
        .message("the name must consist of lower-case letters, digits and hyphens and start with a letter, as names of Services do"),
    // While an increase has not happened yet, the size can be reduced to status.volumeSize.
    validation = Rule::new("!has(self.spec.storage) || !has(oldSelf.spec.storage) || !isQuantity(self.spec.storage.size) || !isQuantity(oldSelf.spec.storage.size) || quantity(self.spec.storage.size).compareTo(quantity(oldSelf.spec.storage.size)) >= 0 || (has(oldSelf.status) && has(oldSelf.status.volumeSize) && quantity(self.spec.storage.size).compareTo(quantity(oldSelf.status.volumeSize)) >= 0)")
        .message("volumes can grow, not shrink").field_path(".spec.storage.size"),
    validation = Rule::new("!has(self.spec.pools) || !has(oldSelf.spec.pools) || self.spec.pools.all(one, !has(one.storage) || !isQuantity(one.storage.size) || oldSelf.spec.pools.all(old, old.name != one.name || !has(old.storage) || !isQuantity(old.storage.size) || quantity(one.storage.size).compareTo(quantity(old.storage.size)) >= 0) || (has(oldSelf.status) && has(oldSelf.status.pools) && oldSelf.status.pools.exists(old, old.name == one.name && quantity(one.storage.size).compareTo(quantity(old.volumeSize)) >= 0)))")
        .message("volumes can grow, not shrink").field_path(".spec.pools"),
    // Brokers that have never joined have no data, so an increase can be taken back.
    validation = Rule::new("(has(self.spec.replicas) ? self.spec.replicas : 1) + (has(self.spec.pools) ? self.spec.pools.map(one, !has(one.roles) || 'Broker' in one.roles ? one.replicas : 0).sum() : 0) >= [3, (has(oldSelf.spec.replicas) ? oldSelf.spec.replicas : 1) + (has(oldSelf.spec.pools) ? oldSelf.spec.pools.map(one, !has(one.roles) || 'Broker' in one.roles ? one.replicas : 0).sum() : 0), has(oldSelf.status) && has(oldSelf.status.joinedReplicas) ? oldSelf.status.joinedReplicas : 3].min()")
        .message("brokers can be removed only down to three, which the replicas of topics need").field_path(".spec.replicas"),
    // These three are for a new resource, which has no status. Rules of the spec apply to changes.
    validation = Rule::new("has(self.spec.storage) || (has(self.spec.temporary) && self.spec.temporary) || (has(self.status) && has(self.status.conditions))")
        .message(NEEDS_STORAGE).field_path(".spec.storage"),
    validation = Rule::new("!has(self.spec.security) || has(self.spec.security.plaintext) || (has(self.status) && has(self.status.conditions))")
        .message(NEEDS_PLAINTEXT).field_path(".spec.security.plaintext"),
    validation = Rule::new("has(self.spec.security) || !has(self.spec.listeners) || self.spec.listeners.all(one, has(one.insecure) && one.insecure) || (has(self.status) && (has(self.status.conditions) || has(self.status.listeners)))")
        .message(NEEDS_SECURITY).field_path(".spec.listeners"),
    validation = Rule::new("has(self.spec.security) || !has(oldSelf.spec.security) || !has(oldSelf.status) || !has(oldSelf.status.security) || oldSelf.status.security.phase in ['Preparing', 'AcceptingTls']")
        .message("security cannot be removed, because that would open all topics; for clients without a login, use plaintext and anonymous").field_path(".spec.security"),
    validation = Rule::new("!has(self.spec.migration) || !has(oldSelf.status) || !has(oldSelf.status.migration) || !(oldSelf.status.migration.phase in ['Finishing', 'Completed']) || !has(self.spec.migration.step) || self.spec.migration.step != 'Back'")
        .message("the migration was confirmed with Finish, so there is no way back").field_path(".spec.migration.step"),
    validation = Rule::new("!has(self.spec.inherited) || !has(oldSelf.spec.migration) || (has(oldSelf.status) && has(oldSelf.status.migration) && oldSelf.status.migration.phase == 'Completed' && has(self.spec.inherited.authorization) == has(oldSelf.spec.migration.authorization))")
        .message("inherited can replace migration only when that is complete, and must keep its authorization").field_path(".spec.inherited"),
    printcolumn(name = "Brokers", type_ = "integer", json_path = ".status.replicas"),
    printcolumn(name = "Up", type_ = "integer", json_path = ".status.readyReplicas"),
    printcolumn(name = "Quorum", type_ = "string", json_path = ".status.quorum"),
    printcolumn(
        name = "Under-replicated",
        type_ = "integer",
        json_path = ".status.underReplicatedPartitions"
    ),
    printcolumn(name = "Bootstrap", type_ = "string", json_path = ".status.bootstrap"),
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
    printcolumn(name = "Image", type_ = "string", json_path = ".status.image", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[x_kube(validation = Rule::new("has(oldSelf.storage) == has(self.storage)")
    .message("storage cannot be added or removed; create a new BrokerCluster instead").field_path(".storage"))]
#[x_kube(validation = Rule::new("!has(self.storage) || !has(self.temporary) || !self.temporary")
    .message("set storage or temporary, not both").field_path(".temporary"))]
#[x_kube(validation = Rule::new("!has(self.security) || has(self.security.plaintext) || has(oldSelf.security)")
    .message(NEEDS_PLAINTEXT).field_path(".security.plaintext"))]
#[x_kube(validation = Rule::new("(has(oldSelf.migration) || has(oldSelf.inherited)) == (has(self.migration) || has(self.inherited))")
    .message("migration cannot be added or removed, and neither can inherited, because they name the listeners between the nodes; inherited can replace a complete migration").field_path(".migration"))]
#[x_kube(validation = Rule::new("!has(oldSelf.inherited) || !has(oldSelf.inherited.authorization) || (has(self.inherited) && has(self.inherited.authorization)) || (has(self.migration) && has(self.migration.authorization))")
    .message("authorization cannot be removed, because every client could then do everything").field_path(".inherited"))]
#[x_kube(validation = Rule::new("!has(self.migration) || !has(self.inherited)")
    .message("set migration or inherited, not both").field_path(".inherited"))]
#[x_kube(validation = Rule::new("(!has(self.inherited) || !has(oldSelf.inherited) || self.inherited.strimzi == oldSelf.inherited.strimzi) && (!has(self.inherited) || !has(oldSelf.migration) || self.inherited.strimzi == oldSelf.migration.strimzi) && (!has(self.migration) || !has(oldSelf.inherited) || self.migration.strimzi == oldSelf.inherited.strimzi)")
    .message("the name in strimzi cannot change").field_path(".inherited"))]
#[x_kube(validation = Rule::new("!has(self.replicas) || self.replicas > 0 || (has(self.pools) && self.pools.exists(one, one.replicas > 0 && has(one.roles) && 'Controller' in one.roles))")
    .message("replicas should be greater than or equal to 1, unless a pool has nodes with the role Controller").field_path(".replicas"))]
#[x_kube(validation = Rule::new("!has(self.pools) || (has(self.replicas) ? self.replicas : 1) + self.pools.map(one, !has(one.roles) || 'Broker' in one.roles ? one.replicas : 0).sum() < 3 || (self.pools.exists(one, one.replicas > 0 && has(one.roles) && 'Controller' in one.roles) ? self.pools.map(one, has(one.roles) && 'Controller' in one.roles ? one.replicas : 0).sum() : (has(self.replicas) ? self.replicas : 1)) >= 3")
    .message("three or more brokers need three controllers: three nodes in pools with the role Controller, or without such a pool replicas of at least 3").field_path(".pools"))]
#[x_kube(validation = Rule::new("!has(self.pools) || has(self.storage)")
    .message("pools need spec.storage, which is the default for their volumes").field_path(".storage"))]
#[x_kube(validation = Rule::new("!has(self.pools) || self.pools.all(one, one.firstId >= (has(self.replicas) ? self.replicas : 1) && self.pools.all(other, other.name == one.name || other.firstId < one.firstId || (other.firstId > one.firstId && other.firstId >= one.firstId + one.replicas)))")
    .message("the node ids of two pools, or of a pool and spec.replicas, overlap").field_path(".pools"))]
#[x_kube(validation = Rule::new("!has(self.replicas) || self.replicas <= 1 || has(self.storage)")
    .message("several brokers need storage: without it, a broker that restarts has lost its records").field_path(".storage"))]
// The rule of the listener's port does not apply to a listener that is older than that rule, and unchanged.
#[x_kube(validation = Rule::new("!has(self.replicas) || self.replicas == 1 || !has(self.listeners) || self.listeners.all(one, one.port != 9091)")
    .message("several brokers need port 9091 themselves; give the listener another port").field_path(".listeners"))]
#[x_kube(validation = Rule::new("!has(self.listeners) || !has(self.podTemplate) || !has(self.podTemplate.sidecars) || self.podTemplate.sidecars.all(one, !has(one.ports) || one.ports.all(own, self.listeners.all(listener, listener.port != own.containerPort)))")
    .message("a container cannot have the port of a listener").field_path(".podTemplate.sidecars"))]
#[x_kube(validation = Rule::new("!has(self.listeners) || !has(self.podTemplate) || !has(self.podTemplate.initContainers) || self.podTemplate.initContainers.all(one, !has(one.ports) || one.ports.all(own, self.listeners.all(listener, listener.port != own.containerPort)))")
    .message("a container cannot have the port of a listener").field_path(".podTemplate.initContainers"))]
#[x_kube(validation = Rule::new("!has(self.listeners) || self.listeners.all(one, !has(one.nodePort) || self.listeners.all(other, other.name == one.name || !has(other.nodePort) || one.nodePort < other.nodePort || one.nodePort >= other.nodePort + (has(self.replicas) ? self.replicas : 1)))")
    .message("the node ports of two listeners overlap: each one needs a port for each broker, from nodePort upwards").field_path(".listeners"))]
#[x_kube(validation = Rule::new("!has(self.listeners) || self.listeners.all(one, !has(one.bootstrap) || !has(one.bootstrap.nodePort) || self.listeners.all(other, other.name == one.name || ((!has(other.nodePort) || one.bootstrap.nodePort < other.nodePort || one.bootstrap.nodePort >= other.nodePort + (has(self.replicas) ? self.replicas : 1)) && (!has(other.bootstrap) || !has(other.bootstrap.nodePort) || other.bootstrap.nodePort != one.bootstrap.nodePort))))")
    .message("bootstrap.nodePort is also a node port of another listener").field_path(".listeners"))]
// A listener that is older than the field insecure keeps working, and does not get TLS unnoticed.
#[x_kube(validation = Rule::new("has(self.security) || !has(self.listeners) || self.listeners.all(one, has(one.insecure) ? one.insecure : !has(oldSelf.security) && has(oldSelf.listeners) && oldSelf.listeners.exists(old, old.name == one.name && old.port == one.port && !has(old.insecure)))")
    .message(NEEDS_SECURITY).field_path(".listeners"))]
#[x_kube(validation = Rule::new("!has(self.security) || has(oldSelf.security) || !has(self.listeners) || !has(oldSelf.listeners) || self.listeners.all(one, has(one.insecure) || !oldSelf.listeners.exists(old, old.name == one.name && !has(old.insecure)))")
    .message("an existing listener would require TLS and a login; set insecure: true to keep it as it is, or insecure: false").field_path(".listeners"))]
#[x_kube(validation = Rule::new("!has(self.http) || !has(self.http.login) || self.http.login == 'None' || has(self.security)")
    .message("a login needs spec.security").field_path(".http.login"))]
#[x_kube(validation = Rule::new("!has(self.http) || !has(self.http.login) || self.http.login != 'None' || !has(self.security) || !has(self.security.plaintext) || self.security.plaintext")
    .message("login None needs port 9092, which security.plaintext: false closes").field_path(".http.login"))]
#[x_kube(validation = Rule::new("!has(self.http) || has(self.http.login) || !has(self.security) || has(oldSelf.security) || !has(oldSelf.http)")
    .message("the HTTP API would require TLS and a login; set login: None to keep it as it is, or login: Password").field_path(".http"))]
pub struct BrokerClusterSpec {
    /// Number of brokers outside pools (default: 1). Several brokers need storage. Brokers can be added, and removed down to
    /// three: their replicas first move to the others. Brokers that have never joined the cluster can always be
    /// removed (see status.joinedReplicas). In a cluster of three or more brokers, new topics have
    /// three replicas, and records are acknowledged when two replicas have them (default.replication.factor
    /// and min.insync.replicas), unless config has other values. Existing topics keep their number of
    /// replicas, unless a Topic without replicationFactor has created them. The first brokers are also the controllers: one, three
    /// in a cluster of three or four brokers, and five in a larger one. With a pool that has the role Controller,
    /// it can be 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    // Without a default, reading the scale subresource fails.
    #[schemars(range(min = 0, max = 1000), extend("default" = 1))]
    pub replicas: Option<i32>,
    /// Further nodes, each pool with its own roles, size, placement and storage. A pool that is removed from the list runs
    /// until its replicas and votes have moved to other nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub pools: Option<Vec<PoolSpec>>,
    /// Joins a running cluster of Strimzi and takes it over, instead of creating an empty cluster. It needs security, and
    /// pools with ids that Kafka does not use. See the condition Migrated. Cannot be added or removed, but inherited can
    /// replace it when it is complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub migration: Option<MigrationSpec>,
    /// Keeps the bootstrap Service, the listeners and the principals (User:CN=NAME) of a cluster of Strimzi that no longer
    /// exists. It replaces a complete migration, and also works in a new or restored cluster. Cannot be added or removed otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inherited: Option<InheritedSpec>,
    /// Image of the brokers (default: the image of the operator's release, so that an upgrade of the
    /// operator upgrades the brokers).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// Volumes of the brokers. Required unless the cluster is temporary, and cannot be added later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage: Option<StorageSpec>,
    /// Whether a single broker runs without volumes (default: false). All records are then lost when its pod is replaced:
    /// after an upgrade, a config change, or when its node is drained.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub temporary: Option<bool>,
    /// Listeners for clients outside Kubernetes. Clients inside connect to
    /// NAME-bootstrap.NAMESPACE.svc. With security, a listener requires TLS and a login; without, it needs
    /// insecure: true.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    #[x_kube(validation = Rule::new("self.all(one, self.exists_one(other, other.port == one.port))")
        .message("the ports of listeners must be different"))]
    pub listeners: Option<Vec<Listener>>,
    /// Encryption, logins and permissions; `security: {plaintext: false}` is enough (default: none). Clients then log in over
    /// TLS, on port 9093 with a password or token and on port 9193 with a certificate: see the resource User.
    /// Adding it to a running cluster restarts the brokers three or four times, and deletes the
    /// existing users and ACLs. Cannot be removed afterwards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub security: Option<SecuritySpec>,
    /// The HTTP API for records and queues, on the bootstrap Service; `http: {}` is enough (default: none). See
    /// status.httpUrl. The NetworkPolicy admits only networkPolicy.clients to it, also if it needs a login. A
    /// change restarts the brokers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpSpec>,
    /// An object store for a continuous backup of records, offsets, topics, users and ACLs, and for restores (default:
    /// none). See the conditions BackedUp and Restored. A change restarts the brokers. The backup remains when the
    /// BrokerCluster is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object_storage: Option<ObjectStorageSpec>,
    /// Broker configs by Kafka's names, such as log.retention.hours. Configs that Kafka can change at run
    /// time are changed without a restart; the operator sets them back when another client changes them for
    /// all brokers, and configs that are not listed, except for schema.registry.mode, return to their default. All other changes restart the
    /// brokers. If a value prevents a broker from starting, the status contains the error; correct it in the
    /// spec. Only the operator sets node.id, broker.id, cluster.id, process.roles, the listeners, the log
    /// directories, http.listen, broker.rack, the controllers and the rates of throttled replication (see
    /// rebalance), and the configs that http and objectStorage have fields for; with security, also the configs of TLS, logins and the authorizer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::configs")]
    pub config: Option<BTreeMap<String, Scalar>>,
    /// Confirms a change of the default retention or compaction that deletes records at once, such as "log.retention.ms=86400000
    /// until 2027-01-12". Without it, the brokers keep these configs, and the condition Ready has the value to set.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub confirm_deletion: Option<String>,
    /// Resource requests and limits of each broker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourcesSpec>,
    /// Racks (zones) of the brokers (default for several brokers: topology.kubernetes.io/zone, if the nodes
    /// have this label). Brokers prefer different racks; see the condition Spread. Since Kubernetes 1.35, they also get their
    /// rack as broker.rack, so that the replicas of a partition are in as many of their racks as possible, and consumers with
    /// client.rack read within their rack.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rack: Option<RackSpec>,
    /// How existing partitions move to other brokers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebalance: Option<RebalanceSpec>,
    /// Settings for the brokers' metrics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics: Option<MetricsSpec>,
    /// NetworkPolicy of the brokers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network_policy: Option<NetworkPolicySpec>,
    /// Changes to the pods of brokers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod_template: Option<PodTemplateSpec>,
    /// Other namespaces whose Topics and ConsumerGroups may belong to this cluster; `*` for all. The
    /// operator must watch these namespaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 63)))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub allowed_namespaces: Option<Vec<String>>,
}

/// The volume of each broker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new(
    "has(oldSelf.className) == has(self.className) && (!has(self.className) || self.className == oldSelf.className)"
).message("the StorageClass cannot change; create a new BrokerCluster instead").field_path(".className"))]
#[x_kube(validation = Rule::new(
    "!has(self.maxSize) || !isQuantity(self.size) || (isQuantity(self.maxSize) && quantity(self.maxSize).compareTo(quantity(self.size)) >= 0)"
).message("maxSize must be a quantity such as 100Gi, and at least size").field_path(".maxSize"))]
pub struct StorageSpec {
    /// Size of each broker's volume, such as 10Gi. Can be increased if the StorageClass supports it, and
    /// reduced only while an increase has not happened yet.
    #[schemars(length(min = 1, max = 32))]
    #[x_kube(validation = Rule::new("isQuantity(self) && quantity(self).isGreaterThan(quantity('0'))")
        .message("the size must be a quantity such as 10Gi"))]
    pub size: String,
    /// Size up to which the volumes grow by themselves, such as 100Gi (default: they do not). When one is three quarters
    /// full, all volumes of spec.replicas or of the pool grow by half. The StorageClass must allow expansion. Volumes
    /// of nodes that are only controllers do not grow by themselves.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 32))]
    pub max_size: Option<String>,
    /// Name of the StorageClass (default: Kubernetes' default). Cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub class_name: Option<String>,
    /// Name of a VolumeAttributesClass, which sets the speed of the volumes. Can change while the brokers run. Needs
    /// Kubernetes 1.34 and a storage driver that supports it (default: the operator does not change the volumes' class).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub volume_attributes_class_name: Option<String>,
    /// Whether to keep the volumes when the BrokerCluster is deleted or a broker is removed (default: true).
    /// A new BrokerCluster with the same name, or a new broker with the same id, uses them. The Secrets with the CAs of
    /// spec.security are kept as well.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retain_on_delete: Option<bool>,
}

/// Resource requests and limits of a container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
pub struct ResourcesSpec {
    /// Requested resources (default: cpu: 100m and memory: 128Mi, or the limits).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::quantities")]
    pub requests: Option<BTreeMap<String, Scalar>>,
    /// Maximum resources. A broker that exceeds the memory limit is killed (OOMKilled).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::quantities")]
    pub limits: Option<BTreeMap<String, Scalar>>,
}

/// The racks of brokers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RackSpec {
    /// Label of the nodes with their rack, usually topology.kubernetes.io/zone. Kubernetes copies only this
    /// label and topology.kubernetes.io/region to pods, since 1.35. For other labels, broker.rack is empty,
    /// and the condition RackKnown is False.
    #[schemars(length(min = 1, max = 317))]
    pub topology_key: String,
}

/// Settings for the brokers' metrics.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct MetricsSpec {
    /// Whether pods have the annotations prometheus.io/scrape, port and path (default: false). The metrics
    /// are always on port 9644 at /metrics; for the Prometheus operator, use the chart's PodMonitor.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scrape_annotations: Option<bool>,
}

/// The NetworkPolicy of brokers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct NetworkPolicySpec {
    /// Whether to create a NetworkPolicy that allows only connections to the brokers' ports (default:
    /// true). Only the brokers of the cluster can then connect to port 9091, where they copy records and
    /// change metadata; without security, that needs no certificate. Some networks ignore NetworkPolicies: there, every pod can
    /// connect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// Peers that may connect to port 9092, to the metrics, to the HTTP API and to listeners of type ClusterIP, as in NetworkPolicy.spec.ingress.from (default: all pods of the
    /// cluster's namespace and of allowedNamespaces). The brokers and the operator can always connect. The
    /// ports of other listeners are open to all, and ports 9093 and 9193 to all pods. The metrics are also open to the
    /// namespaces in the chart's value metrics.scrapeNamespaces.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "crate::strict::deserialize"
    )]
    #[schemars(schema_with = "crate::schema::kubernetes_list")]
    pub clients: Option<Vec<k8s_openapi::api::networking::v1::NetworkPolicyPeer>>,
}

/// The observed cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct BrokerClusterStatus {
    /// The metadata.generation that the operator last processed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Desired number of brokers, including those of pools.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<i32>,
    /// Number of brokers that are ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready_replicas: Option<i32>,
    /// Number of brokers up to the last one that has ever joined the cluster, including those of pools. The
    /// cluster can be reduced to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub joined_replicas: Option<i32>,
    /// Label selector of the brokers' pods, for the scale subresource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// Controllers that are running, and all controllers, such as 3/3, or ?/3 if no controller is active. They
    /// are the voters of the metadata quorum: without a majority of them, topics, configs and leaders cannot
    /// change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quorum: Option<String>,
    /// Number of partitions with replicas that are not in sync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub under_replicated_partitions: Option<i32>,
    /// Id of the Kafka cluster. It changes only after all volume claims were deleted, or without storage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// Bootstrap server for clients in Kubernetes (bootstrap.servers): port 9092, or 9093 if that is closed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<String>,
    /// URL of the HTTP API for clients in Kubernetes; absent without spec.http.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http_url: Option<String>,
    /// URL of this cluster's backup, below spec.objectStorage.url. The command millrace backup list shows its
    /// restore points.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_url: Option<String>,
    /// Image of the brokers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// Size of the smallest volume. spec.storage.size can be reduced to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub volume_size: Option<String>,
    /// The volumes of pools that have their own storage.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub pools: Vec<PoolStatus>,
    /// Volume claims that remain of removed nodes and pools. They take storage until you delete them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unused_claims: Vec<String>,
    /// Listeners for clients outside Kubernetes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub listeners: Vec<ListenerStatus>,
    /// Addresses with TLS, and certificates; absent without spec.security.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub security: Option<SecurityStatus>,
    /// Progress of spec.migration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub migration: Option<MigrationStatus>,
    /// Brokers and controllers by id.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["id".into()]))]
    pub brokers: Vec<BrokerStatus>,
    /// Conditions. Ready: all brokers run with the current spec. Progressing: a change is in progress.
    /// Replicated: all topics have several replicas, so that they remain available while a broker restarts.
    /// Rebalancing: partitions move, because brokers were added or removed, or on request.
    /// StorageResized: the volumes have the size and the attributes of the spec. RackKnown: all brokers have a rack.
    /// Spread: no node or zone has a majority of the controllers.
    /// StorageWritable: False while disks are full or have failed. ConfigApplied: False while a config that needs
    /// no restart is not set. Evictable: False while evictions are refused, because a broker is out of sync or has just started, sidecars fail,
    /// or a volume claim was deleted.
    /// Upgrading: a new release of the operator restarts the brokers, or will do so when another cluster is
    /// ready. PersistentStorage: False if records are lost with a pod, because there are no volumes or a
    /// volume claim was deleted. InsecureListeners: anyone who can
    /// reach these listeners needs no login. Secured: spec.security is in effect. NamespacesIsolated: False while
    /// allowedNamespaces can use all topics without a login. CertificatesReady: False if a
    /// Secret with a certificate cannot be used. ReplacingCA: a CA is being replaced. RoutesAccepted: the
    /// Gateways have accepted all TLSRoutes. BackedUp: the newest complete restore point is at most three intervals
    /// old. Restored: the cluster was restored from a backup; only with objectStorage.restore. Migrated:
    /// False until the cluster of spec.migration is taken over; the message says what happens next. Paused: the annotation millrace.dev/pause: "true" stops the
    /// operator for this resource.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

/// A broker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct BrokerStatus {
    /// Node id.
    pub id: i32,
    /// Name of the pod.
    pub pod: String,
    /// Whether the pod is ready.
    pub ready: bool,
    /// Whether the broker is registered in the Kafka cluster; false for a node that is only a controller.
    pub registered: bool,
    /// Id of the data directory. If it changes, the broker has lost its data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory_id: Option<String>,
    /// Name of the Kubernetes node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Reason why the broker is not ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}
