//! Builds the PodDisruptionBudget.

use serde_json::{Value, json};

use super::object;
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::model::names;

/// Allows to evict one broker at a time, which leaves a majority of the controllers. This is allowed even if there is only one
/// broker: otherwise its node could never be drained.
pub(crate) fn pod_disruption_budget(cluster: &ValidatedCluster) -> Value {
    budget(cluster, 1, None)
}

/// Refuses the eviction of all ready brokers, except for this one.
pub(crate) fn exhausted_disruption_budget(cluster: &ValidatedCluster, except: Option<i32>) -> Value {
    budget(cluster, 0, except)
}

fn budget(cluster: &ValidatedCluster, unavailable_max: i32, except: Option<i32>) -> Value {
    let name = &cluster.key.name;
    let others = except.map(|broker| {
        let pod = cluster.pod_name(broker);
        json!([{ "key": "statefulset.kubernetes.io/pod-name", "operator": "NotIn", "values": [pod] }])
    });
    // Kubernetes does not count the evictions of pods that are not ready, although only their sidecars may fail.
    let are_unready_needed = cluster.has_sidecars && cluster.has_several_nodes();
    let spec = json!({
        "maxUnavailable": unavailable_max,
        "selector": { "matchLabels": cluster.node_selector(), "matchExpressions": others },
        "unhealthyPodEvictionPolicy": if are_unready_needed { "IfHealthyBudget" } else { "AlwaysAllow" },
    });
    object(cluster, "policy/v1", "PodDisruptionBudget", names::broker(name), json!({ "spec": spec }))
}
