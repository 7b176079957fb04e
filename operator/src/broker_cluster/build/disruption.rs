//! Builds the PodDisruptionBudget.

use serde_json::{Value, json};

use super::object;
use crate::broker_cluster::ValidatedCluster;
use crate::broker_cluster::names::{self, selector};

/// Allows to evict one broker at a time, which leaves a majority of the controllers. This is allowed even if there is only one
/// broker: otherwise its node could never be drained.
pub fn pod_disruption_budget(cluster: &ValidatedCluster) -> Value {
    let name = &cluster.key.name;
    let spec = json!({
        "maxUnavailable": 1,
        "selector": { "matchLabels": selector(name) },
        "unhealthyPodEvictionPolicy": "AlwaysAllow",
    });
    object(cluster, "policy/v1", "PodDisruptionBudget", names::broker(name), json!({ "spec": spec }))
}
