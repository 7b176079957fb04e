//! Names and labels of the Kubernetes objects of a cluster.

use std::collections::BTreeMap;

use crate::model::resource::{MANAGED_BY, ObjectKey};

/// For the brokers of the cluster, if there are several.
pub(crate) const BROKERS_PORT: i32 = 9091;
/// The Kafka listener on that port.
pub(crate) const BROKERS_LISTENER: &str = "BROKERS";
/// For clients in Kubernetes.
pub(crate) const KAFKA_PORT: i32 = 9092;
/// For clients in Kubernetes with a password or token.
pub(crate) const PASSWORDS_PORT: i32 = 9093;
/// For the operator in a secured cluster. [`BROKERS_PORT`] is also the listener of controllers, which forward no requests.
pub(crate) const OPERATOR_PORT: i32 = 9191;
/// For clients in Kubernetes with a certificate. Listeners of the spec often have the ports after 9093.
pub(crate) const CERTIFICATES_PORT: i32 = 9193;
/// For the HTTP API, unless the spec has another port.
pub(crate) const API_PORT: i32 = 8081;
/// For metrics and probes.
pub(crate) const HTTP_PORT: i32 = 9644;
/// The label of a listener's Services; its value is the listener's name.
pub(crate) const LISTENER_LABEL: &str = "millrace.dev/listener";
pub(crate) const INSTANCE_LABEL: &str = "app.kubernetes.io/instance";
pub(crate) const COMPONENT_LABEL: &str = "app.kubernetes.io/component";
/// The label of a pool's StatefulSet, pods and volume claims; its value is the pool's name.
pub(crate) const POOL_LABEL: &str = "millrace.dev/pool";
/// The volume with the CA of the object store.
pub(crate) const CA_VOLUME: &str = "millrace-store-ca";
/// The variable with the path of that CA.
pub(crate) const CA_VARIABLE: &str = "SSL_CERT_FILE";
const SERVICE_NAME_CHARS_MAX: usize = 63;

/// The StatefulSet, ConfigMap, ServiceAccount, PodDisruptionBudget and NetworkPolicy.
pub(crate) fn broker(cluster: &str) -> String {
    format!("{cluster}-broker")
}

/// The StatefulSet of a pool.
pub(crate) fn pool(cluster: &str, pool: &str) -> String {
    format!("{cluster}-pool-{pool}")
}

/// The pod of a broker outside pools.
pub(crate) fn pod(cluster: &str, broker: i32) -> String {
    format!("{cluster}-broker-{broker}")
}

pub(crate) fn headless_service(cluster: &str) -> String {
    format!("{cluster}-brokers")
}

pub(crate) fn bootstrap_service(cluster: &str) -> String {
    format!("{cluster}-bootstrap")
}

pub(crate) fn listener_service(cluster: &str, listener: &str, broker: i32) -> String {
    format!("{cluster}-{listener}-{broker}")
}

/// With the longest names of cluster and listener, the last three letters do not fit.
pub(crate) fn listener_bootstrap_service(cluster: &str, listener: &str) -> String {
    format!("{cluster}-{listener}-bootstrap").chars().take(SERVICE_NAME_CHARS_MAX).collect()
}

/// Replaces the placeholder in a host name or annotation of the spec.
pub(crate) fn for_broker(template: &str, broker: i32) -> String {
    template.replace("{broker}", &broker.to_string())
}

/// The bootstrap server for clients in Kubernetes.
pub(crate) fn bootstrap(cluster: &ObjectKey) -> String {
    address(cluster, KAFKA_PORT)
}

/// A port of the bootstrap Service.
pub(crate) fn address(cluster: &ObjectKey, port: i32) -> String {
    service_address(&bootstrap_service(&cluster.name), &cluster.namespace, port)
}

pub(crate) fn service_address(service: &str, namespace: &str, port: i32) -> String {
    format!("{service}.{namespace}.svc:{port}")
}

/// The names under which clients in Kubernetes reach a Service.
pub(crate) fn service_hosts(service: String, namespace: &str) -> impl Iterator<Item = String> + use<> {
    let longer = ["", ".svc", ".svc.cluster.local"].map(|domain| format!("{service}.{namespace}{domain}"));
    longer.into_iter().chain([service])
}

/// The Secret with the key of a CA, which no broker mounts. `of` is `cluster` or `users`.
pub(crate) fn ca_secret(cluster: &str, of: &str) -> String {
    format!("{cluster}-{of}-ca")
}

/// The Secret that the brokers mount.
pub(crate) fn tls_secret(cluster: &str) -> String {
    format!("{cluster}-broker-tls")
}

/// The Certificate for cert-manager, and its Secret.
pub(crate) fn issued(cluster: &str) -> String {
    format!("{cluster}-issued-tls")
}

/// The ConfigMap with the CAs that clients trust.
pub(crate) fn ca_config_map(cluster: &str) -> String {
    format!("{cluster}-ca")
}

/// The host of the bootstrap route, from the host name in the spec.
pub(crate) fn for_bootstrap(template: &str) -> String {
    template.replace("{broker}", "bootstrap")
}

pub(crate) fn broker_host(cluster: &ObjectKey, broker: i32) -> String {
    pod_host(cluster, &pod(&cluster.name, broker))
}

pub(crate) fn pod_host(cluster: &ObjectKey, pod: &str) -> String {
    format!("{pod}.{}.{}.svc", headless_service(&cluster.name), cluster.namespace)
}

/// Selects the pods of brokers. Cannot change.
pub(crate) fn selector(cluster: &str) -> BTreeMap<String, String> {
    [("app.kubernetes.io/name", "millrace"), (INSTANCE_LABEL, cluster), (COMPONENT_LABEL, "broker")]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into()
}

pub(crate) fn labels(cluster: &str) -> BTreeMap<String, String> {
    let mut labels = selector(cluster);
    labels.insert(MANAGED_BY.0.to_owned(), MANAGED_BY.1.to_owned());
    labels
}

/// Whether an object with these labels belongs to any cluster.
pub(crate) fn is_of_cluster(labels: &BTreeMap<String, String>) -> bool {
    selector("").iter().all(|(name, value)| name == INSTANCE_LABEL || labels.get(name) == Some(value))
}

/// Selects all objects of a cluster.
pub(crate) fn label_query(cluster: &str) -> String {
    format!("{}={},{INSTANCE_LABEL}={cluster}", MANAGED_BY.0, MANAGED_BY.1)
}
