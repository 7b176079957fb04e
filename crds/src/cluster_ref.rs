//! References to clusters.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// A reference to a BrokerCluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterRef {
    /// Name of the BrokerCluster.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Namespace of the BrokerCluster (default: the namespace of this resource). The cluster must allow
    /// other namespaces in its spec.allowedNamespaces, and the operator must watch both.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub namespace: Option<String>,
}

impl ClusterRef {
    /// The cluster of a resource that names none. The chart gives its cluster this name too.
    pub(crate) fn main() -> Self {
        Self { name: "main".to_owned(), namespace: None }
    }
}
