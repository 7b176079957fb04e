//! Addresses of listeners.

use serde_json::{Value, json};

use super::*;
use crate::controllers::broker_cluster::build::addresses::count_changes;
use crate::controllers::broker_cluster::build::listener_services;
use crate::controllers::broker_cluster::build::stateful_set::of_nodes;
use crate::controllers::broker_cluster::observe::tests::cluster;

/// The advertised addresses if the load balancer has the address `ingress`, and the status contained
/// `before`.
fn advertised(yaml: &str, ingress: Option<&str>, before: (&str, &str)) -> Vec<String> {
    let ingress: Vec<Value> = ingress.iter().map(|ip| json!({ "ip": ip })).collect();
    let service = json!({
        "metadata": { "name": "main-cloud-0" },
        "status": { "loadBalancer": { "ingress": ingress } },
    });
    let listener_services = vec![serde_json::from_value(service).unwrap()];
    let children = Children { listener_services, ..Children::default() };
    let before =
        ListenerStatus { name: before.0.into(), bootstrap: before.1.into(), ..ListenerStatus::default() };
    children.advertised(&cluster(yaml), &[before]).values().map(ToString::to_string).collect()
}

const CLOUD: &str = "listeners: [{name: cloud, type: LoadBalancer, port: 9095, insecure: true}]";

#[test]
fn a_load_balancer_without_an_address_keeps_the_last_one() {
    assert_eq!(advertised(CLOUD, None, ("cloud", "")), [""; 0]);
    for (ingress, before, expected) in [
        (Some("192.0.2.1"), "", "192.0.2.1:9095"),
        (None, "192.0.2.1:9095", "192.0.2.1:9095"),
        (Some("192.0.2.2"), "192.0.2.1:9095", "192.0.2.2:9095"),
        (Some("2001:db8::1"), "", "[2001:db8::1]:9095"),
        (None, "[2001:db8::1]:9095", "[2001:db8::1]:9095"),
    ] {
        assert_eq!(advertised(CLOUD, ingress, ("cloud", before)), [expected]);
    }
}

#[test]
fn the_last_address_of_a_different_listener_is_not_used() {
    assert_eq!(advertised(CLOUD, None, ("other", "192.0.2.1:9095")), [""; 0]);
    assert_eq!(advertised(CLOUD, None, ("cloud", "node.example:30092")), [""; 0], "a NodePort");
    let named = "listeners: [{name: cloud, type: LoadBalancer, port: 9095, advertisedHost: mq.example, insecure: true}]";
    assert_eq!(advertised(named, None, ("cloud", "192.0.2.1:9095")), ["mq.example:9095"]);
}

#[test]
fn the_status_has_the_addresses_of_brokers_and_bootstrap_services() {
    let cluster = cluster(
        "listeners:
- {name: nodes, type: NodePort, port: 9094, advertisedHost: 'n{broker}', insecure: true, bootstrap: {}}
- {name: cloud, type: LoadBalancer, port: 9095, advertisedHost: b, insecure: true, bootstrap: {}}
- {name: inside, type: ClusterIP, port: 9096, insecure: true, bootstrap: {}}
- {name: proxied, type: ClusterIP, port: 9097, advertisedHost: proxy, advertisedPort: 443, insecure: true}",
    );
    let assign = |(mut service, node_port): (Value, i32)| {
        service["spec"]["ports"][0]["nodePort"] = json!(node_port);
        service["status"] = json!({ "loadBalancer": { "ingress": [{ "ip": "192.0.2.1" }] } });
        serde_json::from_value(service).unwrap()
    };
    let listener_services = listener_services(&cluster).into_iter().zip(30000..).map(assign).collect();
    let children = Children { listener_services, ..Children::default() };
    let namespace = &cluster.key.namespace;
    assert_eq!(
        json!(statuses(&cluster, &children, &children.advertised(&cluster, &[]))),
        json!([
            { "name": "nodes", "bootstrap": "n0:30000", "bootstrapService": "n0:30004" },
            { "name": "cloud", "bootstrap": "b:9095", "bootstrapService": "192.0.2.1:9095" },
            {
                "name": "inside",
                "bootstrap": format!("main-inside-0.{namespace}.svc:9096"),
                "bootstrapService": format!("main-inside-bootstrap.{namespace}.svc:9096"),
            },
            { "name": "proxied", "bootstrap": "proxy:443" },
        ])
    );
}

#[test]
fn only_another_node_port_of_an_existing_broker_restarts_the_brokers() {
    let mut children = Children::default();
    // Applies the StatefulSet for brokers with these node ports, and returns whether its pods change.
    let mut restarts = |node_ports: &[i32]| {
        let listener = "{name: out, type: NodePort, port: 9094, advertisedHost: h, insecure: true}";
        let replicas = node_ports.len();
        let cluster =
            cluster(&format!("{{replicas: {replicas}, storage: {{size: 1Gi}}, listeners: [{listener}]}}"));
        let assign = |(mut service, node_port): (Value, &i32)| {
            service["spec"]["ports"][0]["nodePort"] = json!(node_port);
            serde_json::from_value(service).unwrap()
        };
        children.listener_services =
            listener_services(&cluster).into_iter().zip(node_ports).map(assign).collect();
        let advertised = children.advertised(&cluster, &[]);
        let mut set = of_nodes(cluster.main_set(), &advertised, cluster.replicas, None);
        if let Some(existing) = &children.stateful_set {
            count_changes(cluster.main_set(), &advertised, existing, &mut set);
        }
        let before = children.stateful_set.replace(serde_json::from_value(set).unwrap());
        let after = children.stateful_set.clone();
        before.and_then(|set| set.spec).map(|spec| spec.template)
            != after.and_then(|set| set.spec).map(|spec| spec.template)
    };
    restarts(&[1, 2, 3]);
    assert!(!restarts(&[1, 2, 3, 4, 5]), "brokers are added");
    assert!(!restarts(&[1, 2, 3, 4]), "a broker is removed");
    assert!(!restarts(&[1, 2, 3, 4, 6]), "it returns with another port");
    assert!(restarts(&[1, 2, 3, 7, 6]), "the port of an added broker changes");
    assert!(!restarts(&[1, 2, 3, 7, 6]), "the brokers restart once");
    assert!(restarts(&[1, 2, 3, 4, 6]), "the port changes back");
    assert!(restarts(&[1, 8, 3]), "a port changes while brokers are removed");
    assert!(restarts(&[9, 8, 3]), "the port of the first broker changes");
}
