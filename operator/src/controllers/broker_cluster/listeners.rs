//! The addresses and the status of listeners for clients outside Kubernetes. Has no side effects.

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use millrace_crds::{Condition, Listener, ListenerKind, ListenerStatus};

use super::ValidatedCluster;
use super::build::properties::{Address, Advertised};
use super::children::Children;
use super::security::protocol;
use crate::model::conditions::{INSECURE_LISTENERS, is_true};
use crate::model::names::{for_bootstrap, for_broker, listener_bootstrap_service, listener_service};

/// The default port of a Gateway's listener for TLS.
const GATEWAY_PORT: i32 = 443;

impl Children {
    /// The addresses for clients outside Kubernetes. `before` are the addresses of the last status.
    pub(crate) fn advertised(&self, cluster: &ValidatedCluster, before: &[ListenerStatus]) -> Advertised {
        let mut advertised = Advertised::new();
        for listener in &cluster.listeners {
            for broker in cluster.brokers() {
                let address = self.broker_address(cluster, listener, broker);
                if let Some(address) = address.or_else(|| last_address(cluster, listener, broker, before)) {
                    advertised.insert((listener.name.clone(), broker), address);
                }
            }
        }
        advertised
    }

    /// The known hosts under which the clients of a listener reach a broker.
    pub(super) fn hosts(
        &self,
        cluster: &ValidatedCluster,
        listener: &Listener,
        advertised: &Advertised,
        broker: i32,
    ) -> Vec<String> {
        let own = advertised.get(&(listener.name.clone(), broker)).cloned();
        own.into_iter().chain(self.bootstrap_address(cluster, listener)).map(|address| address.host).collect()
    }

    /// `None` until Kubernetes has assigned the port or address.
    fn broker_address(
        &self,
        cluster: &ValidatedCluster,
        listener: &Listener,
        broker: i32,
    ) -> Option<Address> {
        let service = listener_service(&cluster.key.name, &listener.name, broker);
        let host = listener.advertised_host.as_ref().map(|host| for_broker(host, broker));
        let first = listener
            .advertised_port
            .or(listener.node_port)
            .filter(|_| listener.kind != ListenerKind::TLSRoute);
        let port = first.map(|first| first + broker);
        Some(Address {
            host: host.or_else(|| self.host(cluster, listener, &service))?,
            port: port.or_else(|| self.port(listener, &service))?,
        })
    }

    fn bootstrap_address(&self, cluster: &ValidatedCluster, listener: &Listener) -> Option<Address> {
        listener.bootstrap.as_ref()?;
        let service = listener_bootstrap_service(&cluster.key.name, &listener.name);
        Some(Address { host: self.host(cluster, listener, &service)?, port: self.port(listener, &service)? })
    }

    /// The host at which a Service is reached.
    fn host(&self, cluster: &ValidatedCluster, listener: &Listener, service: &str) -> Option<String> {
        match listener.kind {
            // Every node forwards every node port.
            ListenerKind::NodePort => listener.advertised_host.as_ref().map(|host| for_broker(host, 0)),
            ListenerKind::LoadBalancer => {
                let balancer = self.listener_service(service)?.status.as_ref()?.load_balancer.as_ref()?;
                let ingress = balancer.ingress.as_ref()?.first()?;
                ingress.hostname.clone().or_else(|| ingress.ip.clone())
            }
            ListenerKind::ClusterIP => Some(format!("{service}.{}.svc", cluster.key.namespace)),
            ListenerKind::TLSRoute => listener.advertised_host.as_deref().map(for_bootstrap),
        }
    }

    /// The port at which a Service is reached.
    fn port(&self, listener: &Listener, service: &str) -> Option<i32> {
        match listener.kind {
            ListenerKind::NodePort => {
                self.listener_service(service)?.spec.as_ref()?.ports.as_ref()?.first()?.node_port
            }
            ListenerKind::LoadBalancer | ListenerKind::ClusterIP => Some(listener.port),
            ListenerKind::TLSRoute => Some(listener.advertised_port.unwrap_or(GATEWAY_PORT)),
        }
    }

    fn listener_service(&self, name: &str) -> Option<&Service> {
        self.listener_services.iter().find(|service| service.name_any() == name)
    }
}

/// The previous address of a load balancer that has none at the moment. Without it, the brokers would restart
/// when the address disappears and when it returns.
fn last_address(
    cluster: &ValidatedCluster,
    listener: &Listener,
    broker: i32,
    before: &[ListenerStatus],
) -> Option<Address> {
    if listener.kind != ListenerKind::LoadBalancer || listener.advertised_host.is_some() {
        return None;
    }
    let status = before.iter().find(|status| status.name == listener.name)?;
    let addresses = Vec::from_iter(status.bootstrap.split(','));
    // When a pool changes its size, the brokers of later pools get other positions.
    if broker >= cluster.replicas && addresses.len() != cluster.brokers().count() {
        return None;
    }
    let address = Address::parse(addresses.get(cluster.brokers().position(|id| id == broker)?)?)?;
    // If the port has changed, the address belongs to an earlier listener.
    let port = listener.advertised_port.map_or(listener.port, |first| first + broker);
    (address.port == port).then_some(address)
}

/// The bootstrap of a listener is empty until the addresses of all brokers are known.
pub(super) fn statuses(
    cluster: &ValidatedCluster,
    children: &Children,
    advertised: &Advertised,
) -> Vec<ListenerStatus> {
    let status = |listener: &Listener| {
        let address = |broker| advertised.get(&(listener.name.clone(), broker)).map(ToString::to_string);
        let addresses: Option<Vec<String>> = cluster.brokers().map(address).collect();
        ListenerStatus {
            name: listener.name.clone(),
            bootstrap: addresses.unwrap_or_default().join(","),
            bootstrap_service: children
                .bootstrap_address(cluster, listener)
                .map(|address| address.to_string()),
            security_protocol: cluster.login_of(listener).map(|login| protocol(login).to_owned()),
        }
    };
    cluster.listeners.iter().map(status).collect()
}

/// The warning about listeners without authentication.
pub(super) fn insecure(cluster: &ValidatedCluster) -> Option<Condition> {
    let open = || {
        cluster
            .listeners
            .iter()
            .filter(|listener| cluster.allows_anonymous() && cluster.login_of(listener).is_none())
    };
    let names: Vec<&str> = open().map(|listener| listener.name.as_str()).collect();
    let mut message = format!(
        "anyone who can reach {} can read, write and delete all topics, because connections are neither encrypted nor \
         authenticated",
        names.join(", ")
    );
    for listener in open().filter(|listener| listener.insecure.is_none()) {
        message += &format!("; set insecure: true in listener {} to accept that", listener.name);
    }
    (!names.is_empty()).then(|| is_true(INSECURE_LISTENERS, "NoAuthentication", message))
}

#[cfg(test)]
mod tests;
