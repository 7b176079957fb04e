//! The resource `User`.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ClusterRef, Condition, Scalar};

const TOPIC: &str = r"^([a-zA-Z0-9._-]+|\*)$";
const TOPIC_PREFIX: &str = r"^[a-zA-Z0-9._-]+$";

/// The desired user.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "millrace.dev",
    version = "v1alpha1",
    kind = "User",
    plural = "users",
    singular = "user",
    shortname = "mu",
    category = "millrace",
    namespaced,
    status = "UserStatus",
    derive = "PartialEq",
    derive = "Default",
    doc = "An application that logs in to a BrokerCluster with spec.security. The operator creates its credential, ACLs and quotas, and the Secret NAME-kafka with the settings for its client. It removes all other passwords, ACLs and quotas of the user's principal, and all of them when this resource is deleted.",
    validation = Rule::new("size(self.metadata.name) <= 247")
        .message("the name is longer than 247 characters, so that of its Secret would be too long"),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Principal", type_ = "string", json_path = ".status.principal"),
    printcolumn(name = "Secret", type_ = "string", json_path = ".status.secretName"),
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
#[x_kube(validation = Rule::new(
    "has(self.serviceAccountName) == (has(self.login) && self.login == 'ServiceAccount')"
).message("login: ServiceAccount and serviceAccountName need each other"))]
#[x_kube(validation = Rule::new("!has(self.externalName) || (has(self.login) && self.login == 'External')")
    .message("externalName needs login: External"))]
#[x_kube(validation = Rule::new(
    "(has(self.serviceAccountName) ? self.serviceAccountName : \"\") == \
     (has(oldSelf.serviceAccountName) ? oldSelf.serviceAccountName : \"\") && \
     (has(self.externalName) ? self.externalName : \"\") == (has(oldSelf.externalName) ? oldSelf.externalName : \"\")"
).message("serviceAccountName and externalName cannot change; create a new User instead"))]
#[x_kube(validation = Rule::new("!has(self.passwordFrom) || !has(self.login) || self.login == 'Password'")
    .message("passwordFrom needs login: Password").field_path(".passwordFrom"))]
#[x_kube(validation = Rule::new(
    "(has(self.secretName) ? self.secretName : \"\") == (has(oldSelf.secretName) ? oldSelf.secretName : \"\")"
).message("secretName cannot change; create a new User instead").field_path(".secretName"))]
pub struct UserSpec {
    /// BrokerCluster that the user logs in to. Cannot change.
    #[x_kube(validation = Rule::new("self == oldSelf")
        .message("clusterRef cannot change; create a new User instead"))]
    #[serde(default = "ClusterRef::main")]
    pub cluster_ref: ClusterRef,
    /// How the user logs in (default: Password). Password: SCRAM with a generated password. Certificate: a client
    /// certificate that the operator issues and renews. ServiceAccount: a token of serviceAccountName for the
    /// audience millrace. External: a certificate that someone else signs with the cluster's CA for users.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login: Option<UserLogin>,
    /// A Secret in the namespace of this resource with the password, for example from External Secrets or Sealed Secrets
    /// (default: a generated password). It must have the label millrace.dev/password-source=true. The operator only reads
    /// it, and follows its changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_from: Option<PasswordSource>,
    /// Whether a new password closes the connections that have logged in with an earlier one (default: true for a
    /// generated password, and false with passwordFrom). Set it before you replace a password of passwordFrom that has leaked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub close_connections_on_rotation: Option<bool>,
    /// Name of the Secret that the operator writes for clients (default: NAME-kafka). Cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = crate::schema::OBJECT_NAME))]
    pub secret_name: Option<String>,
    /// ServiceAccount in the namespace of this resource, for login: ServiceAccount. Cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = crate::schema::OBJECT_NAME))]
    pub service_account_name: Option<String>,
    /// Common name in the certificate, for login: External (default: as in status.principal). Only in the namespace of the
    /// cluster, and not a name that another User could have. Cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub external_name: Option<String>,
    /// Topics that the user may read, with the ACLs of kafka-acls --consumer.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub consume: Option<Vec<ConsumeGrant>>,
    /// Topics that the user may write and create, with the ACLs of kafka-acls --producer.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub produce: Option<Vec<ProduceGrant>>,
    /// Further ACLs of the user.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub acls: Option<Vec<AclRule>>,
    /// Limits on each broker for all clients of the user together (default: the cluster's default quotas, if any).
    /// Brokers delay clients that exceed them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quotas: Option<UserQuotas>,
}

/// A password in a Secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct PasswordSource {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253), regex(pattern = crate::schema::OBJECT_NAME))]
    pub name: String,
    /// Key of the password in the Secret (default: password).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub key: Option<String>,
}

/// How a user logs in.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::schema::without_description)]
pub enum UserLogin {
    /// With SCRAM or PLAIN.
    #[default]
    Password,
    /// With a certificate of the cluster's CA for users.
    Certificate,
    /// With the token of a ServiceAccount.
    ServiceAccount,
    /// With a certificate that the operator does not issue.
    External,
}

/// Topics to read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.topic) != has(self.topicPrefix)")
    .message("set either topic or topicPrefix"))]
#[x_kube(validation = Rule::new("!has(self.group) || !has(self.groupPrefix)")
    .message("set group or groupPrefix, not both"))]
pub struct ConsumeGrant {
    /// Name of a topic in Kafka, or * for all.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249), regex(pattern = TOPIC))]
    pub topic: Option<String>,
    /// Start of the names of topics.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249), regex(pattern = TOPIC_PREFIX))]
    pub topic_prefix: Option<String>,
    /// Id of a consumer group, or * for all. Without a group, a consumer cannot subscribe or commit offsets.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249))]
    pub group: Option<String>,
    /// Start of the ids of consumer groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249))]
    pub group_prefix: Option<String>,
}

/// Topics to write.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.topic) != has(self.topicPrefix)")
    .message("set either topic or topicPrefix"))]
#[x_kube(validation = Rule::new("!has(self.transactionalId) || !has(self.transactionalIdPrefix)")
    .message("set transactionalId or transactionalIdPrefix, not both"))]
pub struct ProduceGrant {
    /// Name of a topic in Kafka, or * for all.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249), regex(pattern = TOPIC))]
    pub topic: Option<String>,
    /// Start of the names of topics.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249), regex(pattern = TOPIC_PREFIX))]
    pub topic_prefix: Option<String>,
    /// Transactional id of the producer, or * for all.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249))]
    pub transactional_id: Option<String>,
    /// Start of transactional ids.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249))]
    pub transactional_id_prefix: Option<String>,
}

/// ACLs for some resources.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new(
    "self.resource == 'Cluster' ? (!has(self.name) && !has(self.prefix)) : (has(self.name) != has(self.prefix))"
).message("set either name or prefix, and neither for resource: Cluster"))]
pub struct AclRule {
    /// Type of the resources.
    pub resource: AclResource,
    /// Name of the resource, or * for all.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249))]
    pub name: Option<String>,
    /// Start of the names of the resources.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 249))]
    pub prefix: Option<String>,
    /// Operations, as in kafka-acls.
    #[schemars(length(min = 1, max = 12))]
    pub operations: Vec<AclOperation>,
    /// Whether the operations are denied instead of allowed (default: false). A denial takes precedence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deny: Option<bool>,
    /// IP address of the client as the brokers see it (default: all).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 45))]
    pub host: Option<String>,
}

/// The type of a resource in an ACL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::schema::without_description)]
#[allow(missing_docs, reason = "the names are Kafka's")]
pub enum AclResource {
    Topic,
    Group,
    TransactionalId,
    Cluster,
}

/// An operation in an ACL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::schema::without_description)]
#[allow(missing_docs, reason = "the names are Kafka's")]
pub enum AclOperation {
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    ClusterAction,
    DescribeConfigs,
    AlterConfigs,
    IdempotentWrite,
    TwoPhaseCommit,
    All,
}

/// The quotas of a user.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserQuotas {
    /// Bytes per second that the user may write, such as 10Mi (producer_byte_rate).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::positive_quantity")]
    pub produce_bytes_per_second: Option<Scalar>,
    /// Bytes per second that the user may read, such as 10Mi (consumer_byte_rate).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::positive_quantity")]
    pub consume_bytes_per_second: Option<Scalar>,
    /// Time that a broker may spend on the user's requests, in percent of one thread (request_percentage).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub request_percentage: Option<i32>,
    /// Partitions per second that the user may create or delete (controller_mutation_rate).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub partition_changes_per_second: Option<i32>,
}

/// The observed user.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserStatus {
    /// The metadata.generation that the operator last processed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The user in ACLs and logs: User:NAME in the namespace of the cluster, User:NAMESPACE/NAME in others, and
    /// User:system:serviceaccount:NAMESPACE:NAME for a ServiceAccount.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// Name of the Secret with the settings for clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_name: Option<String>,
    /// Time when the certificate in the Secret expires. It is renewed after two thirds of its validity.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    pub certificate_expiry: Option<String>,
    /// The SECRET/KEY of passwordFrom if it works without the label millrace.dev/password-source, because it was in use
    /// before an upgrade. Otherwise it is empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unlabelled_password_source: Option<String>,
    /// Conditions. Ready: the ACLs and quotas match the spec, and the operator could log in with the password or
    /// certificate in the Secret. Paused: the annotation millrace.dev/pause: "true" stops the operator for this
    /// resource; it still removes ACLs that the namespace may not grant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}
