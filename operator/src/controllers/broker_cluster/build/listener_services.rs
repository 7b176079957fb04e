//! The Services and routes of the listeners in the spec.

use std::collections::BTreeMap;

use millrace_crds::{Listener, ListenerBootstrap, ListenerKind};
use serde_json::{Value, json};

use super::{object, publishes_unready, service_port};
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::model::names::{self, LISTENER_LABEL, selector};

/// One Service for each listener and broker, because Kafka clients connect to each broker. The bootstrap
/// Services come last, so that Kubernetes cannot assign them a node port that a broker needs.
pub(crate) fn listener_services(cluster: &ValidatedCluster) -> Vec<Value> {
    let listeners = || cluster.listeners.iter();
    let of_brokers = listeners()
        .flat_map(|listener| cluster.brokers().map(move |broker| of_broker(cluster, listener, broker)));
    let for_bootstrap =
        listeners().filter_map(|listener| Some(bootstrap(cluster, listener, listener.bootstrap.as_ref()?)));
    of_brokers.chain(for_bootstrap).collect()
}

/// One route to each Service of the listeners of type TLSRoute. The Gateway chooses it by the name in the TLS handshake.
pub(crate) fn tls_routes(cluster: &ValidatedCluster) -> Vec<Value> {
    let (name, mut routes) = (&cluster.key.name, Vec::new());
    for listener in cluster.listeners.iter().filter(|listener| listener.kind == ListenerKind::TLSRoute) {
        let host = listener.advertised_host.as_deref().unwrap_or_default();
        let of_broker = |id| (names::listener_service(name, &listener.name, id), names::for_broker(host, id));
        let bootstrap = (names::listener_bootstrap_service(name, &listener.name), names::for_bootstrap(host));
        routes.extend(cluster.brokers().map(of_broker).chain([bootstrap]).map(|(service, host)| {
            let rule = json!({ "backendRefs": [{ "name": service, "port": listener.port }] });
            let spec = json!({ "parentRefs": [listener.gateway], "hostnames": [host], "rules": [rule] });
            object(cluster, "gateway.networking.k8s.io/v1", "TLSRoute", service, json!({ "spec": spec }))
        }));
    }
    routes
}

fn of_broker(cluster: &ValidatedCluster, listener: &Listener, broker: i32) -> Value {
    let template = listener.per_broker_annotations_template.iter().flatten();
    let mut annotations: BTreeMap<String, String> =
        template.map(|(name, value)| (name.clone(), names::for_broker(value, broker))).collect();
    let own = listener.brokers.iter().flatten().find(|own| own.broker == broker);
    annotations.extend(own.and_then(|own| own.annotations.clone()).unwrap_or_default());
    let name = names::listener_service(&cluster.key.name, &listener.name, broker);
    let node_port = listener.node_port.map(|first| first + broker);
    let mut service = service(cluster, listener, name, node_port, annotations);
    let spec = &mut service["spec"];
    spec["selector"]["statefulset.kubernetes.io/pod-name"] = json!(cluster.pod_name(broker));
    if let Some(publishes) = publishes_unready(cluster) {
        spec["publishNotReadyAddresses"] = json!(publishes);
    }
    service
}

/// Leads to any broker that is ready.
fn bootstrap(cluster: &ValidatedCluster, listener: &Listener, bootstrap: &ListenerBootstrap) -> Value {
    let name = names::listener_bootstrap_service(&cluster.key.name, &listener.name);
    service(cluster, listener, name, bootstrap.node_port, bootstrap.annotations.clone().unwrap_or_default())
}

/// `own_annotations` take precedence over those of the listener.
fn service(
    cluster: &ValidatedCluster,
    listener: &Listener,
    name: String,
    node_port: Option<i32>,
    own_annotations: BTreeMap<String, String>,
) -> Value {
    let mut port = service_port("kafka", listener.port);
    port["nodePort"] = json!(node_port);
    let spec = json!({
        "type": if listener.kind == ListenerKind::TLSRoute { ListenerKind::ClusterIP } else { listener.kind },
        "selector": selector(&cluster.key.name),
        "ports": [port],
        "loadBalancerSourceRanges": listener.load_balancer_source_ranges,
    });
    let mut service = object(cluster, "v1", "Service", name, json!({ "spec": spec }));
    service["metadata"]["labels"][LISTENER_LABEL] = json!(listener.name);
    let mut annotations = listener.annotations.clone().unwrap_or_default();
    annotations.extend(own_annotations);
    if !annotations.is_empty() {
        service["metadata"]["annotations"] = json!(annotations);
    }
    service
}
