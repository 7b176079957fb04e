//! What `spec.migration` adds to the nodes, and its own objects.

use millrace_crds::MigrationListener;
use serde_json::{Value, json};

use super::security::Peer;
use super::{object, operator_peer};
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::migration::{
    CONTROLLER_PORT, Migration, State, object_name, pod_port,
};
use crate::model::names::{BROKERS_PORT, INSTANCE_LABEL, selector};

/// The key of the [`State`] in its ConfigMap.
pub(crate) const STATE_KEY: &str = "state.json";
/// That ConfigMap has this key while the cluster has Kafka's authorization.
pub(crate) const AUTHORIZATION_KEY: &str = "authorization";

fn of_kafka(cluster: &ValidatedCluster) -> impl Iterator<Item = &MigrationListener> {
    cluster.migration.iter().flat_map(Migration::listeners)
}

/// Kafka's listeners for clients. A client gets the addresses of the listeners that have the same name as its own.
pub(super) fn listeners(cluster: &ValidatedCluster) -> impl Iterator<Item = (String, i32, Peer)> {
    of_kafka(cluster).map(|one| {
        let name = format!("{}-{}", one.name.to_uppercase(), one.port);
        (name, pod_port(one), Peer::KafkaClient { tls: one.tls, login: one.login })
    })
}

/// The further ports of the pods.
pub(super) fn ports(cluster: &ValidatedCluster) -> impl Iterator<Item = i32> {
    of_kafka(cluster).map(pod_port).chain(cluster.migration.as_ref().map(|_| CONTROLLER_PORT))
}

fn rule(from: impl serde::Serialize, port: i32) -> Value {
    json!({ "from": from, "ports": [{ "port": port, "protocol": "TCP" }] })
}

/// The further rules of the NetworkPolicy. Kafka's pods are admitted only until the migration is complete.
pub(super) fn ingress(cluster: &ValidatedCluster, operator_namespace: &str) -> Vec<Value> {
    let Some(migration) = &cluster.migration else { return Vec::new() };
    let mut rules =
        Vec::from_iter(of_kafka(cluster).map(|one| rule(&one.network_policy_peers, pod_port(one))));
    rules.push(rule([json!({ "podSelector": { "matchLabels": cluster.node_selector() } })], CONTROLLER_PORT));
    if cluster.is_migrating() {
        let pods = |component| json!({ "podSelector": { "matchLabels": migration.selector(component) } });
        rules.push(rule([pods("kafka")], CONTROLLER_PORT));
        rules.push(rule(
            [pods("kafka"), pods("kafka-exporter"), operator_peer(operator_namespace)],
            BROKERS_PORT,
        ));
    }
    rules
}

/// Admits the nodes and the operator to Kafka's pods, in addition to Strimzi's own NetworkPolicy. Without that one, it would
/// lock all clients out.
pub(crate) fn network_policy(
    cluster: &ValidatedCluster,
    migration: &Migration,
    operator_namespace: &str,
) -> Value {
    let nodes = json!({ "podSelector": { "matchLabels": cluster.node_selector() } });
    let spec = json!({
        "podSelector": { "matchLabels": migration.selector("kafka") },
        "ingress": [rule([&nodes], CONTROLLER_PORT), rule([&nodes, &operator_peer(operator_namespace)], BROKERS_PORT)],
        "policyTypes": ["Ingress"],
    });
    object(
        cluster,
        "networking.k8s.io/v1",
        "NetworkPolicy",
        object_name(&cluster.key.name),
        json!({ "spec": spec }),
    )
}

/// Strimzi's bootstrap Service with Millrace's brokers.
pub(crate) fn bootstrap(cluster: &ValidatedCluster, migration: &Migration) -> Value {
    let port = |name: &str, port: i32, target: i32| json!({ "name": format!("tcp-{name}"), "port": port, "targetPort": target, "protocol": "TCP" });
    let of_clients = migration.listeners().map(|one| port(&one.name, one.port, pod_port(one)));
    let ports =
        Vec::from_iter(std::iter::once(port("replication", BROKERS_PORT, BROKERS_PORT)).chain(of_clients));
    let spec = json!({ "selector": selector(&cluster.key.name), "ports": ports });
    object(cluster, "v1", "Service", migration.bootstrap_service(), json!({ "spec": spec }))
}

/// If `is_retained`, it outlives the BrokerCluster as the volumes do.
pub(crate) fn state(cluster: &ValidatedCluster, state: &State, is_retained: bool) -> Value {
    let mut fields = json!({ "data": { STATE_KEY: json!(state).to_string() } });
    if !cluster.allows_anonymous() {
        fields["data"][AUTHORIZATION_KEY] = json!("true");
    }
    let mut map = object(cluster, "v1", "ConfigMap", object_name(&cluster.key.name), fields);
    if let Some(metadata) = map["metadata"].as_object_mut().filter(|_| is_retained) {
        metadata.remove("ownerReferences");
        // Argo CD prunes an object without an owner if this label has the name of an Application.
        metadata.get_mut("labels").and_then(Value::as_object_mut).map(|labels| labels.remove(INSTANCE_LABEL));
    }
    map
}
