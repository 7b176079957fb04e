//! Restarts the brokers when Kubernetes assigns another address to one of them, but not when a broker is added
//! or removed. The StatefulSet has a label with a hash of each broker's addresses, and its pod template counts
//! how often one of these has changed. Both are written in one request, so no change is missed.

use std::collections::BTreeMap;

use crc_fast::CrcAlgorithm;
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt;
use millrace_crds::{Listener, ListenerKind};
use serde_json::{Value, json};

use super::properties::Advertised;
use crate::controllers::broker_cluster::pools::NodeSet;

/// The annotation of the pods with the number of changes. It is absent before the first one.
const CHANGES_ANNOTATION: &str = "millrace.dev/address-changes";

/// Whether Kubernetes or the cloud provider chooses a part of the listener's addresses.
pub(super) fn is_assigned(listener: &Listener) -> bool {
    match listener.kind {
        ListenerKind::NodePort => listener.advertised_port.or(listener.node_port).is_none(),
        ListenerKind::LoadBalancer => listener.advertised_host.is_none(),
        ListenerKind::ClusterIP | ListenerKind::TLSRoute => false,
    }
}

/// The listener and the broker whose address is missing before brokers are added to the existing `pods` of a set: if it came later,
/// all brokers of the set would restart. A listener without an address for the cluster's first broker delays nothing, because there
/// may be no cloud provider.
pub(crate) fn awaited<'a>(
    nodes: NodeSet<'a>,
    advertised: &Advertised,
    pods: i32,
) -> Option<(&'a Listener, i32)> {
    let has_address = |listener: &Listener, broker| advertised.contains_key(&(listener.name.clone(), broker));
    let first = nodes.cluster.brokers().next().filter(|_| nodes.are_brokers())?;
    let new = nodes.first_id() + pods..nodes.ids().end;
    let mut working =
        nodes.cluster.listeners.iter().filter(|it| new.start != first && has_address(it, first));
    working.find_map(|listener| Some((listener, new.clone().find(|broker| !has_address(listener, *broker))?)))
}

/// The labels of a StatefulSet with this number of pods. Its first broker needs none: the pod template has a hash of
/// its whole file.
pub(super) fn labels(nodes: NodeSet<'_>, advertised: &Advertised, pods: i32) -> BTreeMap<String, String> {
    let (cluster, first) = (nodes.cluster, nodes.first_id());
    let assigned: Vec<&Listener> =
        cluster.listeners.iter().filter(|listener| is_assigned(listener)).collect();
    let label = |broker: i32| {
        let addresses = assigned.iter().filter_map(|listener| {
            Some(format!("{} {}\n", listener.name, advertised.get(&(listener.name.clone(), broker))?))
        });
        let hash = crc_fast::checksum(CrcAlgorithm::Crc64Nvme, addresses.collect::<String>().as_bytes());
        (format!("millrace.dev/addresses-{broker}"), format!("{hash:016x}"))
    };
    if assigned.is_empty() { BTreeMap::new() } else { (first + 1..first + pods).map(label).collect() }
}

/// Writes the number of changes to the pod template of `new`, including one from the addresses in `set` to `advertised`.
pub(crate) fn count_changes(nodes: NodeSet<'_>, advertised: &Advertised, set: &StatefulSet, new: &mut Value) {
    let annotations = || set.spec.as_ref()?.template.metadata.as_ref()?.annotations.as_ref();
    let before = annotations().and_then(|all| all.get(CHANGES_ANNOTATION)?.parse::<u64>().ok());
    let has_changed = labels(nodes, advertised, nodes.replicas)
        .iter()
        .any(|(label, hash)| set.labels().get(label).is_some_and(|applied| applied != hash));
    let changes = before.unwrap_or(0).wrapping_add(has_changed.into());
    if changes > 0 {
        new["spec"]["template"]["metadata"]["annotations"][CHANGES_ANNOTATION] = json!(changes.to_string());
    }
}
