//! Additional containers in the pods of brokers. The operator creates these pods with its own permissions, so
//! the types have only those fields of Kubernetes' containers that give no access to the node.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use crate::schema::DNS_LABEL;
use crate::{Scalar, VolumeMount};

/// A container, as in Pod.spec.containers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Container {
    /// Name of the container; not `broker`.
    #[schemars(length(min = 1, max = 63), regex(pattern = DNS_LABEL))]
    #[x_kube(validation = Rule::new("self != 'broker'").message("the operator's own container has the name broker"))]
    pub name: String,
    /// Image of the container.
    #[schemars(length(min = 1, max = 512))]
    pub image: String,
    /// Image pull policy: Always, IfNotPresent or Never.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^(Always|IfNotPresent|Never)$"))]
    pub image_pull_policy: Option<String>,
    /// Program and its first arguments (default: the image's entrypoint).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub command: Option<Vec<String>>,
    /// Arguments (default: the image's command).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub args: Option<Vec<String>>,
    /// Working directory (default: that of the image).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub working_dir: Option<String>,
    /// Environment variables.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub env: Option<Vec<ContainerVariable>>,
    /// Secrets and ConfigMaps whose keys all become environment variables.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    pub env_from: Option<Vec<EnvironmentSource>>,
    /// Ports on which the container listens. The NetworkPolicy admits the same clients as to port 9092.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["containerPort".into()]))]
    pub ports: Option<Vec<ContainerPort>>,
    /// Resource requests and limits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resources: Option<ContainerResources>,
    /// Mounts of podTemplate.volumes, or of the broker's volumes `data` and `config`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["mountPath".into()]))]
    pub volume_mounts: Option<Vec<VolumeMount>>,
    /// Check that must succeed once before the other probes begin.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub startup_probe: Option<Probe>,
    /// Check whose failure restarts the container.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub liveness_probe: Option<Probe>,
    /// Check whose failure makes the whole pod, and so the broker, not ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub readiness_probe: Option<Probe>,
    /// User and file system of the container. The operator forbids root and privilege escalation, and drops
    /// all capabilities.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub security_context: Option<ContainerSecurityContext>,
    /// With Always, an init container keeps running until the broker has stopped. Only for initContainers.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^Always$"))]
    pub restart_policy: Option<String>,
}

/// An environment variable of an additional container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.value) || !has(self.valueFrom)")
    .message("set value or valueFrom, not both").field_path(".valueFrom"))]
pub struct ContainerVariable {
    /// Name of the variable.
    #[schemars(length(min = 1, max = 256), regex(pattern = "^[ -<>-~]+$"))]
    pub name: String,
    /// Value of the variable.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32_768))]
    pub value: Option<String>,
    /// Source of the value, which is read when the container starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_from: Option<VariableSource>,
}

/// The source of a variable's value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("[has(self.secretKeyRef), has(self.configMapKeyRef), has(self.fieldRef)].exists_one(given, given)")
    .message("exactly one of secretKeyRef, configMapKeyRef and fieldRef is required"))]
pub struct VariableSource {
    /// A key of a Secret in the cluster's namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_key_ref: Option<KeySelector>,
    /// A key of a ConfigMap in the cluster's namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config_map_key_ref: Option<KeySelector>,
    /// A field of the pod.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub field_ref: Option<FieldSelector>,
}

/// A key of a Secret or ConfigMap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct KeySelector {
    /// Name of the Secret or ConfigMap.
    #[schemars(length(min = 1, max = 253), regex(pattern = crate::schema::OBJECT_NAME))]
    pub name: String,
    /// The key.
    #[schemars(length(min = 1, max = 253), regex(pattern = "^[-._a-zA-Z0-9]+$"))]
    pub key: String,
    /// Whether the container starts although the key is missing (default: false).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub optional: Option<bool>,
}

/// A field of the pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct FieldSelector {
    /// Path of the field, such as metadata.name, spec.nodeName or status.podIP.
    #[schemars(regex(
        pattern = r"^(metadata\.(name|namespace|uid|(labels|annotations)\['[^']+'\])|spec\.(nodeName|serviceAccountName)|status\.(host|pod)IPs?)$"
    ))]
    pub field_path: String,
}

/// A Secret or ConfigMap whose keys become environment variables.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.secretRef) != has(self.configMapRef)")
    .message("exactly one of secretRef and configMapRef is required"))]
pub struct EnvironmentSource {
    /// A Secret in the cluster's namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_ref: Option<ObjectSelector>,
    /// A ConfigMap in the cluster's namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config_map_ref: Option<ObjectSelector>,
    /// Prefix for the names of the variables.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[ -<>-~]+$"))]
    pub prefix: Option<String>,
}

/// A Secret or ConfigMap.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct ObjectSelector {
    /// Name of the Secret or ConfigMap.
    #[schemars(length(min = 1, max = 253), regex(pattern = crate::schema::OBJECT_NAME))]
    pub name: String,
    /// Whether the container starts although the object is missing (default: false).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub optional: Option<bool>,
}

/// A port of an additional container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ContainerPort {
    /// Name of the port; not kafka, brokers or metrics.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 15), regex(pattern = r"^[a-z][a-z0-9]*(-[a-z0-9]+)*$"))]
    #[x_kube(validation = Rule::new("!(self in ['kafka', 'brokers', 'metrics'])")
        .message("the broker's own ports have the names kafka, brokers and metrics"))]
    pub name: Option<String>,
    /// Number of the port in the pod.
    #[schemars(range(min = 1, max = 65_535))]
    #[x_kube(validation = Rule::new("!(self in [9091, 9092, 9093, 9644])")
        .message("ports 9091, 9092, 9093 and 9644 are already in use"))]
    pub container_port: i32,
    /// Protocol: TCP, UDP or SCTP (default: TCP).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^(TCP|UDP|SCTP)$"))]
    pub protocol: Option<String>,
}

/// Resource requests and limits of an additional container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
pub struct ContainerResources {
    /// Requested resources (default: the limits).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::checked_quantities")]
    pub requests: Option<BTreeMap<String, Scalar>>,
    /// Maximum resources.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::checked_quantities")]
    pub limits: Option<BTreeMap<String, Scalar>>,
}

/// The user and the file system of an additional container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ContainerSecurityContext {
    /// User id; not 0 (default: that of the pod).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 2_147_483_647))]
    pub run_as_user: Option<i32>,
    /// Group id (default: that of the pod).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 2_147_483_647))]
    pub run_as_group: Option<i32>,
    /// Whether the container can write only to volumes (default: true).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_only_root_filesystem: Option<bool>,
}

/// A periodic check of a container. It has no `host`, with which the kubelet would connect to any address.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("[has(self.exec), has(self.httpGet), has(self.tcpSocket)].exists_one(given, given)")
    .message("exactly one of exec, httpGet and tcpSocket is required"))]
pub struct Probe {
    /// Runs a command in the container.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exec: Option<ExecProbe>,
    /// Sends an HTTP request to the pod.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http_get: Option<HttpProbe>,
    /// Connects to the pod.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tcp_socket: Option<TcpProbe>,
    /// Seconds before the first check (default: 0).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 86_400))]
    pub initial_delay_seconds: Option<i32>,
    /// Seconds between checks (default: 10).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 86_400))]
    pub period_seconds: Option<i32>,
    /// Seconds that a check may take (default: 1).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 86_400))]
    pub timeout_seconds: Option<i32>,
    /// Number of failed checks in a row after which the probe fails (default: 3).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 86_400))]
    pub failure_threshold: Option<i32>,
}

/// A probe that runs a command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct ExecProbe {
    /// Program and arguments. The exit code 0 is a success.
    #[schemars(length(min = 1, max = 256))]
    pub command: Vec<String>,
}

/// A probe that sends an HTTP request.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
pub struct HttpProbe {
    /// Path of the request (default: /).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Number or name of the port.
    #[schemars(schema_with = "crate::schema::port")]
    pub port: IntOrString,
    /// Scheme: HTTP or HTTPS (default: HTTP).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^HTTPS?$"))]
    pub scheme: Option<String>,
}

/// A probe that opens a connection.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
pub struct TcpProbe {
    /// Number or name of the port.
    #[schemars(schema_with = "crate::schema::port")]
    pub port: IntOrString,
}
