//! The resource `Schema`, which manages a subject of the schema registry.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ClusterRef, Condition, DeletionPolicy};

/// The desired schema.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "millrace.dev",
    version = "v1alpha1",
    kind = "Schema",
    plural = "schemas",
    singular = "schema",
    category = "millrace",
    namespaced,
    status = "SchemaStatus",
    derive = "PartialEq",
    derive = "Default",
    doc = "A schema in the registry of a BrokerCluster. The operator registers each change as a new version of the subject, unless it is incompatible.",
    validation = Rule::new(
        "(has(self.spec.subject) ? self.spec.subject : self.metadata.name) == \
         (has(oldSelf.spec.subject) ? oldSelf.spec.subject : oldSelf.metadata.name)"
    )
    .message("the subject cannot change; create a new Schema instead"),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Version", type_ = "integer", json_path = ".status.version"),
    printcolumn(name = "Id", type_ = "integer", json_path = ".status.id"),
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
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
pub struct SchemaSpec {
    /// BrokerCluster whose registry has the schema. Cannot change.
    #[x_kube(validation = Rule::new("self == oldSelf")
        .message("clusterRef cannot change; create a new Schema instead"))]
    #[serde(default = "ClusterRef::main")]
    pub cluster_ref: ClusterRef,
    /// Subject in the registry (default: the name of this resource). Serializers use TOPIC-value and TOPIC-key.
    /// Cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512), regex(pattern = r"^[^:]"))]
    pub subject: Option<String>,
    /// Format of the schema: Avro, Protobuf or Json (default: Avro).
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub type_: Option<SchemaType>,
    /// Text of the schema.
    #[schemars(length(min = 1, max = 1_048_576))]
    pub schema: String,
    /// Schemas that this one imports. The resource waits until they exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 200))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub references: Option<Vec<SchemaReference>>,
    /// Rule for new versions of the subject: Backward, Forward, Full, each also with the suffix Transitive, or None
    /// (default: the level in the registry, which is Backward unless it was changed).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility: Option<Compatibility>,
    /// Policy for the subject when this resource is deleted: Retain keeps it, Delete hides all its versions (default:
    /// Retain). Records with a deleted schema can still be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deletion_policy: Option<DeletionPolicy>,
}

/// The format of a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::schema::without_description)]
pub enum SchemaType {
    /// Apache Avro.
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

/// Which changes of a schema the registry accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::schema::without_description)]
pub enum Compatibility {
    /// The new version reads the records of the latest.
    Backward,
    /// The new version reads the records of all versions.
    BackwardTransitive,
    /// The latest version reads the records of the new one.
    Forward,
    /// All versions read the records of the new one.
    ForwardTransitive,
    /// Backward and Forward.
    Full,
    /// BackwardTransitive and ForwardTransitive.
    FullTransitive,
    /// Every change.
    None,
}

/// A schema that another imports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct SchemaReference {
    /// Name under which the schema is imported: the full name of an Avro type, the path of a Protobuf import, or a $ref.
    #[schemars(length(min = 1, max = 512))]
    pub name: String,
    /// Subject of the imported schema.
    #[schemars(length(min = 1, max = 512), regex(pattern = r"^[^:]"))]
    pub subject: String,
    /// Version of that subject (default: the latest, so that each new version there adds one here).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub version: Option<i32>,
}

/// The observed schema.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct SchemaStatus {
    /// The metadata.generation that the operator last processed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Id of the schema that was last accepted, as it appears in records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<i32>,
    /// Version of that schema in the subject.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<i32>,
    /// Level that this resource has set. The operator removes it from the subject when spec.compatibility is removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compatibility: Option<Compatibility>,
    /// Conditions. Ready: the subject has this schema; otherwise the reason is, for example, Incompatible,
    /// InvalidSchema or ReferenceNotFound. Paused: the annotation millrace.dev/pause: "true" stops the operator for
    /// this resource.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}
