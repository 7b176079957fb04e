//! The addresses and the status of listeners for clients outside Kubernetes. Has no side effects.

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use millrace_crds::{Condition, Listener, ListenerKind, ListenerStatus};

use super::ValidatedCluster;
use super::build::properties::{Address, Advertised};
use super::names::listener_service;
use super::observe::Children;
use crate::conditions::{INSECURE_LISTENERS, is_true};

impl Children {
    /// The addresses for clients outside Kubernetes. `before` are the addresses of the last status.
    pub fn advertised(&self, cluster: &ValidatedCluster, before: &[ListenerStatus]) -> Advertised {
        let mut advertised = Advertised::new();
        for listener in &cluster.listeners {
            for broker in 0..cluster.replicas {
                let name = listener_service(&cluster.key.name, &listener.name, broker);
                let service = self.listener_services.iter().find(|service| service.name_any() == name);
                let address = address(listener, broker, service);
                if let Some(address) = address.or_else(|| last_address(listener, broker, before)) {
                    advertised.insert((listener.name.clone(), broker), address);
                }
            }
        }
        advertised
    }
}

/// `None` until Kubernetes has assigned the port or address.
fn address(listener: &Listener, broker: i32, service: Option<&Service>) -> Option<Address> {
    let host = listener.advertised_host.as_ref();
    let host = host.map(|host| host.replace("{broker}", &broker.to_string()));
    let port = listener.advertised_port.map(|first| first + broker);
    match listener.kind {
        ListenerKind::NodePort => {
            let assigned = || service?.spec.as_ref()?.ports.as_ref()?.first()?.node_port;
            let node_port = listener.node_port.map(|first| first + broker).or_else(assigned);
            Some(Address { host: host?, port: port.or(node_port)? })
        }
        ListenerKind::LoadBalancer => {
            let ingress = || service?.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref()?.first();
            let assigned =
                || ingress().and_then(|ingress| ingress.hostname.clone().or_else(|| ingress.ip.clone()));
            Some(Address { host: host.or_else(assigned)?, port: port.unwrap_or(listener.port) })
        }
    }
}

/// The previous address of a load balancer that has none at the moment. Without it, the brokers would restart
/// when the address disappears and when it returns.
fn last_address(listener: &Listener, broker: i32, before: &[ListenerStatus]) -> Option<Address> {
    if listener.kind != ListenerKind::LoadBalancer || listener.advertised_host.is_some() {
        return None;
    }
    let status = before.iter().find(|status| status.name == listener.name)?;
    let address = status.bootstrap.split(',').nth(usize::try_from(broker).ok()?).and_then(Address::parse)?;
    // If the port has changed, the address belongs to an earlier listener.
    let port = listener.advertised_port.map_or(listener.port, |first| first + broker);
    (address.port == port).then_some(address)
}

/// The bootstrap of a listener is empty until the addresses of all brokers are known.
pub(super) fn statuses(cluster: &ValidatedCluster, advertised: &Advertised) -> Vec<ListenerStatus> {
    let status = |listener: &Listener| {
        let address = |broker| advertised.get(&(listener.name.clone(), broker)).map(ToString::to_string);
        let addresses: Option<Vec<String>> = (0..cluster.replicas).map(address).collect();
        ListenerStatus { name: listener.name.clone(), bootstrap: addresses.unwrap_or_default().join(",") }
    };
    cluster.listeners.iter().map(status).collect()
}

/// The warning about listeners without authentication.
pub(super) fn insecure(cluster: &ValidatedCluster) -> Option<Condition> {
    let names: Vec<&str> = cluster.listeners.iter().map(|listener| listener.name.as_str()).collect();
    let message = format!(
        "anyone who can reach {} can read, write and delete all topics, because connections are neither encrypted nor \
         authenticated",
        names.join(", ")
    );
    (!names.is_empty()).then(|| is_true(INSECURE_LISTENERS, "NoAuthentication", message))
}

#[cfg(test)]
mod tests;
