//! The listeners of a `BrokerCluster`.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A listener for clients outside Kubernetes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self.type != 'NodePort' || has(self.advertisedHost)")
    .message("type NodePort requires advertisedHost, a name or address of the nodes that clients can reach"))]
#[x_kube(validation = Rule::new("has(self.insecure) && self.insecure")
    .message("connections are neither encrypted nor authenticated, so anyone who can reach the listener can read, write and delete all topics; set insecure: true to accept that").field_path(".insecure"))]
#[x_kube(validation = Rule::new("!has(self.nodePort) || self.type == 'NodePort'")
    .message("nodePort requires type NodePort").field_path(".nodePort"))]
#[x_kube(validation = Rule::new("!has(self.advertisedPort) || self.type == 'LoadBalancer' || has(self.nodePort)")
    .message("advertisedPort requires type LoadBalancer, or type NodePort with nodePort").field_path(".advertisedPort"))]
pub struct Listener {
    /// Name of the listener: lower-case letters, digits and single hyphens.
    #[schemars(length(min = 1, max = 15), regex(pattern = r"^[a-z][a-z0-9]*(-[a-z0-9]+)*$"))]
    #[x_kube(validation = Rule::new("!(self in ['internal', 'controller', 'replication', 'plaintext', 'brokers', 'bootstrap', 'kafka', 'metrics'])")
        .message("this name is reserved"))]
    pub name: String,
    /// Port of the listener in the brokers' pods.
    #[schemars(range(min = 1024, max = 65_535))]
    #[x_kube(validation = Rule::new("!(self in [9091, 9092, 9093, 9644])")
        .message("ports 9091, 9092, 9093 and 9644 are already in use"))]
    pub port: i32,
    /// Type of the Services: NodePort or LoadBalancer. Each broker has its own Service, because Kafka
    /// clients connect to each broker.
    #[serde(rename = "type")]
    pub kind: ListenerKind,
    /// Confirmation that connections are neither encrypted nor authenticated; must be true. Anyone who can
    /// reach the listener can read, write and delete all topics. Restrict the access, for example with a
    /// firewall or an internal load balancer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub insecure: Option<bool>,
    /// Host name or address for clients. `{broker}` is replaced by the broker's id. Required for NodePort
    /// (default for LoadBalancer: the address of the load balancer).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub advertised_host: Option<String>,
    /// Port for clients of broker 0; each further broker has the next port (default: the node port, or the
    /// port of the load balancer).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub advertised_port: Option<i32>,
    /// Port on the nodes for broker 0; each further broker has the next port (default: assigned by
    /// Kubernetes).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub node_port: Option<i32>,
    /// Annotations of the Services, for example to choose the type of a load balancer.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("maxProperties" = 64))]
    pub annotations: Option<BTreeMap<String, String>>,
}

/// The type of a Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::schema::without_description)]
pub enum ListenerKind {
    /// A port on every node.
    NodePort,
    /// A load balancer of the cloud provider.
    LoadBalancer,
}

/// A listener for clients outside Kubernetes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenerStatus {
    /// Name of the listener.
    pub name: String,
    /// Bootstrap servers of the listener; absent until all addresses are known.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub bootstrap: String,
}
