//! The condition Spread: whether the quorum survives the loss of any one node or zone of Kubernetes.

use std::collections::BTreeSet;

use millrace_crds::Condition;

use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::children::{BrokerPod, Children};
use crate::model::conditions::{SPREAD, find, is_false, is_true, is_unknown};

/// The reasons for which other nodes or zones are known to exist.
pub(super) const REPAIRABLE: [&str; 2] = ["MajorityOnOneNode", "MajorityInOneZone"];

/// `None` with a single voter. While a voter has no node, the condition in `before` remains.
pub(super) fn condition(
    before: &[Condition],
    cluster: &ValidatedCluster,
    children: &Children,
) -> Option<Condition> {
    let voters = cluster.voters();
    if voters.len() < 3 || cluster.is_migrating() {
        return None;
    }
    let scheduled = Vec::from_iter(children.pods.iter().filter(|pod| pod.node.is_some()));
    if !voters.iter().all(|voter| scheduled.iter().any(|pod| pod.state.broker == *voter)) {
        return find(before, SPREAD).cloned();
    }

    let node: Place = |pod| pod.node.as_deref();
    let zone: Place = |pod| pod.rack.as_deref();
    let places = [("node", node, "SingleNode", REPAIRABLE[0]), ("zone", zone, "SingleZone", REPAIRABLE[1])];
    for (kind, place, single, repairable) in places {
        let names = BTreeSet::from_iter(scheduled.iter().filter_map(|pod| place(pod)));
        for name in &names {
            let pods =
                scheduled.iter().filter(|pod| voters.contains(&pod.state.broker) && place(pod) == Some(name));
            let pods = Vec::from_iter(pods.map(|pod| pod.name.as_str()));
            if 2 * pods.len() <= voters.len() {
                continue;
            }

            let message = format!(
                "{kind} {name} has {} of the {} controllers ({}), so the cluster stops if that {kind} fails. If Kubernetes has \
                 three {kind}s, move a controller as the runbook describes for MillraceControllersNotSpread",
                pods.len(),
                voters.len(),
                pods.join(", "),
            );
            return Some(is_false(SPREAD, if names.len() == 1 { single } else { repairable }, message));
        }
    }

    if scheduled.iter().any(|pod| pod.rack.is_none()) {
        let message = "no node has a majority of the controllers, but their zones are not known. Kubernetes copies the zone of a \
                       node to its pods since 1.35";
        return Some(is_unknown(SPREAD, "ZonesUnknown", message));
    }
    Some(is_true(SPREAD, "Spread", "no node or zone has a majority of the controllers"))
}

/// The node or the zone of a pod.
type Place = fn(&BrokerPod) -> Option<&str>;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::broker_cluster::observe::tests::cluster;
    use crate::controllers::broker_cluster::plan::stages::tests::running;

    /// Each letter is the node or zone of one broker, and `-` is none.
    fn placed(before: &[Condition], nodes: &str, zones: &str) -> Option<Condition> {
        let cluster = cluster(&format!("{{replicas: {}, storage: {{size: 1Gi}}}}", nodes.len()));
        let mut children = running(&cluster);
        let name = |letter: char| (letter != '-').then(|| letter.to_string());
        for (pod, (node, zone)) in children.pods.iter_mut().zip(nodes.chars().zip(zones.chars())) {
            (pod.node, pod.rack) = (name(node), name(zone));
        }
        condition(before, &cluster, &children)
    }

    #[test]
    fn a_majority_in_one_place_is_repairable_only_if_another_place_is_known() {
        for (nodes, zones, reason) in [
            ("abc", "xyz", "Spread"),
            ("abc", "---", "ZonesUnknown"),
            ("aabbc", "xxyyz", "Spread"),
            ("aaa", "xxx", "SingleNode"),
            ("abc", "xxx", "SingleZone"),
            ("aba", "---", "MajorityOnOneNode"),
            // The fourth broker is no controller.
            ("aaab", "xxxx", "MajorityOnOneNode"),
            ("abc", "xyy", "MajorityInOneZone"),
            ("abcde", "xyzxx", "MajorityInOneZone"),
        ] {
            assert_eq!(placed(&[], nodes, zones).unwrap().reason, reason, "{nodes} {zones}");
        }
        assert_eq!(placed(&[], "aa", "xx"), None, "it has a single controller");
    }

    #[test]
    fn the_condition_names_the_pods_and_outlasts_a_restart() {
        let found = placed(&[], "abc", "xyy").unwrap();
        assert!(
            found.message.starts_with("zone y has 2 of the 3 controllers (main-broker-1, main-broker-2)")
        );
        assert_eq!(placed(std::slice::from_ref(&found), "a-c", "x-y"), Some(found));
        assert_eq!(placed(&[], "a-c", "x-y"), None);
    }
}
