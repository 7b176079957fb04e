//! How the partitions of a `BrokerCluster` move between brokers.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// Each new value of this annotation starts one rebalance of a `BrokerCluster`.
pub const REBALANCE_ANNOTATION: &str = "millrace.dev/rebalance";
/// A new value of [`REBALANCE_ANNOTATION`] that starts with this text ends the current rebalance instead.
pub const REBALANCE_STOP: &str = "stop";

/// How existing partitions move to other brokers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RebalanceSpec {
    /// Whether existing partitions move to new brokers, until all brokers have about the same number of
    /// replicas, bytes and preferred leaders (default: true). At most 50 partitions move at the same time. If
    /// false, new brokers have only partitions of new topics, until the annotation millrace.dev/rebalance gets
    /// a new value, such as the time. A new value that starts with stop ends a rebalance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// Limit for copying new replicas: the bytes per second that each broker sends, and that it receives
    /// (default: no limit). Applies when partitions move because brokers are added, removed or balanced, and when
    /// replicas are added because a Topic's replicationFactor changes. Must exceed what producers write to
    /// these partitions; otherwise the new replicas never catch up.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub bytes_per_second: Option<i64>,
}
