//! Addresses of listeners.

use serde_json::{Value, json};

use super::*;
use crate::broker_cluster::observe::tests::cluster;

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
    let before = ListenerStatus { name: before.0.into(), bootstrap: before.1.into() };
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
