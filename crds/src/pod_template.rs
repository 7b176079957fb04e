//! Changes to the pods of brokers.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, LocalObjectReference, PodSecurityContext, Toleration, TopologySpreadConstraint,
};
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use crate::{Container, VariableSource, Volume, VolumeMount};

/// Changes to the pods of brokers. Every change restarts the brokers, one after the other.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.sidecars) || !has(self.initContainers) || self.sidecars.all(one, self.initContainers.all(other, other.name != one.name))")
    .message("sidecars and initContainers must have different names").field_path(".sidecars"))]
#[x_kube(validation = Rule::new("!has(self.volumeMounts) || self.volumeMounts.all(mount, has(self.volumes) && self.volumes.exists(volume, volume.name == mount.name))")
    .message("volumeMounts can name only podTemplate.volumes").field_path(".volumeMounts"))]
#[x_kube(validation = Rule::new("!has(self.sidecars) || self.sidecars.all(one, !has(one.volumeMounts) || one.volumeMounts.all(mount, mount.name in ['data', 'config'] || (has(self.volumes) && self.volumes.exists(volume, volume.name == mount.name))))")
    .message("volumeMounts can name only data, config and podTemplate.volumes").field_path(".sidecars"))]
#[x_kube(validation = Rule::new("!has(self.initContainers) || self.initContainers.all(one, !has(one.volumeMounts) || one.volumeMounts.all(mount, mount.name in ['data', 'config'] || (has(self.volumes) && self.volumes.exists(volume, volume.name == mount.name))))")
    .message("volumeMounts can name only data, config and podTemplate.volumes").field_path(".initContainers"))]
pub struct PodTemplateSpec {
    /// Additional labels.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("maxProperties" = 64))]
    pub labels: Option<BTreeMap<String, String>>,
    /// Additional annotations.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("maxProperties" = 64))]
    pub annotations: Option<BTreeMap<String, String>>,
    /// Labels that nodes must have.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("maxProperties" = 64))]
    pub node_selector: Option<BTreeMap<String, String>>,
    /// Tolerations, as in Pod.spec.tolerations.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "crate::strict::deserialize"
    )]
    #[schemars(schema_with = "crate::schema::kubernetes_list")]
    pub tolerations: Option<Vec<Toleration>>,
    /// Affinity, as in Pod.spec.affinity (default: brokers of a cluster prefer different nodes).
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "crate::strict::deserialize"
    )]
    #[schemars(schema_with = "crate::schema::kubernetes_object")]
    pub affinity: Option<Affinity>,
    /// Topology spread constraints, as in Pod.spec.topologySpreadConstraints.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "crate::strict::deserialize"
    )]
    #[schemars(schema_with = "crate::schema::kubernetes_list")]
    pub topology_spread_constraints: Option<Vec<TopologySpreadConstraint>>,
    /// Name of the PriorityClass.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub priority_class_name: Option<String>,
    /// Image pull policy: Always, IfNotPresent or Never.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^(Always|IfNotPresent|Never)$"))]
    pub image_pull_policy: Option<String>,
    /// Secrets to pull the image with, as in Pod.spec.imagePullSecrets.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "crate::strict::deserialize"
    )]
    #[schemars(schema_with = "crate::schema::kubernetes_list")]
    pub image_pull_secrets: Option<Vec<LocalObjectReference>>,
    /// Security context of the broker pods, as in Pod.spec.securityContext (default: user, group and
    /// fsGroup 1000). If it is empty, Kubernetes assigns the ids, for example on OpenShift. Brokers never
    /// run as root, and use the seccomp profile RuntimeDefault unless another one is set.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "crate::strict::deserialize"
    )]
    #[schemars(schema_with = "crate::schema::kubernetes_object")]
    pub security_context: Option<PodSecurityContext>,
    /// Environment variables, such as MILLRACE_LOG_LEVEL. Set broker configs in spec.config.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub env: Option<Vec<EnvironmentVariable>>,
    /// Seconds that a broker may take to stop (default: 60).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 3600))]
    pub termination_grace_period_seconds: Option<i64>,
    /// Containers that run beside the broker, never as root or with privileges. While one of them is not
    /// ready, the broker's pod is not ready. They are stopped at the same time as the broker; for one that
    /// has to run longer, use initContainers with restartPolicy: Always.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    #[x_kube(validation = Rule::new("self.all(one, !has(one.restartPolicy))")
        .message("restartPolicy is only for initContainers"))]
    pub sidecars: Option<Vec<Container>>,
    /// Containers that run one after the other before the broker starts, never as root or with privileges.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    #[x_kube(validation = Rule::new("self.all(one, has(one.restartPolicy) || !(has(one.startupProbe) || has(one.livenessProbe) || has(one.readinessProbe)))")
        .message("the probes of an init container require restartPolicy: Always"))]
    pub init_containers: Option<Vec<Container>>,
    /// Additional volumes. With these and with valueFrom, a user who may edit a BrokerCluster can read all
    /// Secrets, ConfigMaps and volume claims of its namespace. Volumes of the node (hostPath) are not allowed.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub volumes: Option<Vec<Volume>>,
    /// Mounts of podTemplate.volumes in the broker's container, outside /var/lib/millrace and /etc/millrace.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["mountPath".into()]))]
    #[x_kube(validation = Rule::new("self.all(mount, !mount.mountPath.matches('^/(var|var/lib|etc|(var/lib|etc)/millrace(/.*)?)$'))")
        .message("mountPath must not overlap the operator's own mounts, /var/lib/millrace and /etc/millrace"))]
    pub volume_mounts: Option<Vec<VolumeMount>>,
}

/// An environment variable.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.value) || !has(self.valueFrom)")
    .message("set value or valueFrom, not both").field_path(".valueFrom"))]
pub struct EnvironmentVariable {
    /// Name of the variable.
    #[schemars(length(min = 1, max = 256))]
    #[x_kube(validation = Rule::new("!self.startsWith('KAFKA_') && !(self in ['CLUSTER_ID'])")
        .message("set broker configs in spec.config"))]
    #[x_kube(validation = Rule::new("self != 'POD_INDEX'").message("the operator sets POD_INDEX itself"))]
    pub name: String,
    /// Value of the variable.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 32_768))]
    pub value: String,
    /// Source of the value, which is read when the broker starts. A changed Secret restarts no broker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_from: Option<VariableSource>,
}
