//! Builds the Kubernetes objects of a cluster as JSON for server-side apply, which removes fields that are
//! missing. Has no side effects.

pub(super) mod addresses;
mod disruption;
mod listener_services;
pub(super) mod migration;
mod object_storage;
mod pod_additions;
pub(crate) mod properties;
pub(crate) mod security;
pub(crate) mod stateful_set;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use millrace_crds::ListenerKind;
use serde_json::{Map, Value, json};

use super::ValidatedCluster;
use super::validate::{container_ports, pods_of};
use crate::model::names::{
    self, BROKERS_PORT, HTTP_PORT, KAFKA_PORT, OPERATOR_PORT, bootstrap_service, headless_service, labels,
    selector,
};
use crate::model::resource::ObjectKey;
pub(crate) use disruption::*;
pub(crate) use listener_services::{listener_services, tls_routes};
use properties::{Advertised, properties};

/// An object of the cluster with these fields. Fields with the value null are removed.
fn object(cluster: &ValidatedCluster, api_version: &str, kind: &str, name: String, fields: Value) -> Value {
    owned(&cluster.key, &cluster.owner, api_version, kind, name, fields)
}

/// Like [`object`], for a cluster whose spec may be invalid.
fn owned(
    cluster: &ObjectKey,
    owner: &OwnerReference,
    api_version: &str,
    kind: &str,
    name: String,
    fields: Value,
) -> Value {
    let metadata = json!({
        "name": name,
        "namespace": cluster.namespace,
        "labels": labels(&cluster.name),
        "ownerReferences": [owner],
    });
    let mut object = Map::new();
    object.insert("apiVersion".to_owned(), json!(api_version));
    object.insert("kind".to_owned(), json!(kind));
    object.insert("metadata".to_owned(), metadata);
    if let Value::Object(fields) = fields {
        object.extend(fields);
    }
    without_nulls(Value::Object(object))
}

fn without_nulls(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
            Value::Object(fields.map(|(name, value)| (name, without_nulls(value))).collect())
        }
        Value::Array(items) => Value::Array(items.into_iter().map(without_nulls).collect()),
        value => value,
    }
}

/// It has no permissions. Brokers get a token only to read the keys with which the API server signs tokens.
pub(crate) fn service_account(cluster: &ValidatedCluster) -> Value {
    let fields = json!({ "automountServiceAccountToken": false });
    let mut account = object(cluster, "v1", "ServiceAccount", names::broker(&cluster.key.name), fields);
    if let Some(all) = cluster.object_storage.as_ref().and_then(|it| it.service_account_annotations.as_ref())
    {
        account["metadata"]["annotations"] = json!(all);
    }
    account
}

/// Contains a properties file for each node.
pub(crate) fn config_map(cluster: &ValidatedCluster, advertised: &Advertised) -> Value {
    let files = cluster
        .nodes()
        .map(|broker| (file_name(&broker.to_string()), json!(properties(cluster, broker, advertised))));
    let fields = json!({ "data": files.collect::<Map<_, _>>() });
    object(cluster, "v1", "ConfigMap", names::broker(&cluster.key.name), fields)
}

fn file_name(broker: &str) -> String {
    format!("broker-{broker}.properties")
}

/// Gives each pod a DNS name.
pub(crate) fn headless(cluster: &ValidatedCluster) -> Value {
    let mut ports = client_ports(cluster);
    ports.push(service_port("metrics", HTTP_PORT));
    ports.extend(cluster.has_several_nodes().then(|| service_port("brokers", BROKERS_PORT)));
    let spec = json!({
        "clusterIP": "None",
        "publishNotReadyAddresses": publishes_unready(cluster),
        "selector": cluster.node_selector(),
        "ports": ports,
    });
    object(cluster, "v1", "Service", headless_service(&cluster.key.name), json!({ "spec": spec }))
}

pub(crate) fn bootstrap(cluster: &ValidatedCluster) -> Value {
    let mut ports = client_ports(cluster);
    ports.extend(cluster.open_http().map(|http| service_port(http.scheme(), http.port)));
    let spec = json!({
        "type": "ClusterIP",
        "selector": selector(&cluster.key.name),
        "ports": ports,
    });
    object(cluster, "v1", "Service", bootstrap_service(&cluster.key.name), json!({ "spec": spec }))
}

fn client_ports(cluster: &ValidatedCluster) -> Vec<Value> {
    let plaintext = cluster.has_plaintext().then_some(("kafka", KAFKA_PORT));
    plaintext
        .into_iter()
        .chain(security::ports(cluster))
        .map(|(name, port)| service_port(name, port))
        .collect()
}

/// Several brokers have to find each other before they are ready. A single broker does not: its address is
/// removed as soon as the pod is deleted, while the broker still responds. So no client connects to the
/// address of a pod that does not exist any more.
fn publishes_unready(cluster: &ValidatedCluster) -> Option<bool> {
    cluster.has_several_nodes().then_some(true)
}

fn service_port(name: &str, port: i32) -> Value {
    json!({ "name": name, "port": port, "targetPort": port, "protocol": "TCP" })
}

fn operator_peer(namespace: &str) -> Value {
    json!({
        "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": namespace } },
        "podSelector": { "matchLabels": { "app.kubernetes.io/name": "millrace-operator" } },
    })
}

/// `None` if the spec disables it. The brokers and the operator can always connect.
pub(crate) fn network_policy(
    cluster: &ValidatedCluster,
    operator_namespace: &str,
    scrape_namespaces: &[String],
) -> Option<Value> {
    let name = &cluster.key.name;
    let brokers = json!({ "matchLabels": cluster.node_selector() });
    let mut clients: Vec<Value> = cluster.clients.as_ref()?.iter().map(|peer| json!(peer)).collect();
    clients.push(json!({ "podSelector": brokers }));
    let operator = operator_peer(operator_namespace);
    clients.push(operator.clone());
    let port = |port: i32| json!([{ "port": port, "protocol": "TCP" }]);
    let mut ingress = Vec::from_iter(
        cluster.has_plaintext().then(|| json!({ "from": clients, "ports": port(KAFKA_PORT) })),
    );
    // Not for all pods, even with a login: until they restart, brokers may serve this port without one.
    ingress.extend(cluster.open_http().map(|http| json!({ "from": clients, "ports": port(http.port) })));
    // Kafka's users may have been limited to some pods.
    let others = cluster.migration.is_none().then(|| json!({ "namespaceSelector": {} }));
    let all_pods = [&clients[..], others.as_slice()].concat();
    let logins = security::login_ports(cluster).into_iter();
    ingress.extend(logins.map(|(_, number)| json!({ "from": all_pods, "ports": port(number) })));
    ingress.extend(cluster.has_tls().then(|| json!({ "from": [operator], "ports": port(OPERATOR_PORT) })));
    for (_, own) in container_ports(&cluster.pod) {
        let ports =
            json!([{ "port": own.container_port, "protocol": own.protocol.as_deref().unwrap_or("TCP") }]);
        ingress.push(json!({ "from": clients, "ports": ports }));
    }
    ingress.extend(migration::ingress(cluster, operator_namespace));
    if cluster.has_several_nodes() {
        ingress.push(json!({ "from": [{ "podSelector": brokers }], "ports": port(BROKERS_PORT) }));
    }
    // No selector matches clients outside Kubernetes.
    ingress.extend(cluster.listeners.iter().map(|listener| match listener.kind {
        ListenerKind::ClusterIP => json!({ "from": clients, "ports": port(listener.port) }),
        ListenerKind::NodePort | ListenerKind::LoadBalancer | ListenerKind::TLSRoute => {
            json!({ "ports": port(listener.port) })
        }
    }));
    // The kubelet's probes need no rule: a pod always accepts connections from its node.
    clients.extend((!scrape_namespaces.is_empty()).then(|| json!(pods_of(scrape_namespaces.to_vec()))));
    ingress.push(json!({ "from": clients, "ports": port(HTTP_PORT) }));
    let spec = json!({ "podSelector": brokers, "ingress": ingress, "policyTypes": ["Ingress"] });
    let fields = json!({ "spec": spec });
    Some(object(cluster, "networking.k8s.io/v1", "NetworkPolicy", names::broker(name), fields))
}

#[cfg(test)]
mod tests;
