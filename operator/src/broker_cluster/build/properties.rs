//! The properties file of each broker.

use std::collections::BTreeMap;
use std::fmt;

use super::super::ValidatedCluster;
use super::super::names::{BROKERS_LISTENER, BROKERS_PORT, HTTP_PORT, KAFKA_PORT, broker_host};
use super::super::plan::quorum::VOTERS_MAX;

/// Where the data volume is mounted.
pub const DATA_MOUNT: &str = "/var/lib/millrace";
const OFFSETS_REPLICATION: &str = "offsets.topic.replication.factor";
const OFFSETS_REPLICATION_MAX: usize = 3;

/// The addresses for clients outside Kubernetes, by listener and broker. Addresses that are not known yet are
/// missing.
pub type Advertised = BTreeMap<(String, i32), Address>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    pub host: String,
    pub port: i32,
}

/// As in `bootstrap.servers`, with brackets around an IPv6 address.
impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

impl Address {
    pub fn parse(text: &str) -> Option<Self> {
        let (host, port) = text.rsplit_once(':')?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        (!host.is_empty()).then_some(Self { host: host.to_owned(), port: port.parse().ok()? })
    }
}

pub fn properties(cluster: &ValidatedCluster, broker: i32, advertised: &Advertised) -> String {
    let mut listeners = vec![format!("INTERNAL://:{KAFKA_PORT}")];
    let mut addresses = vec![format!("INTERNAL://{}:{KAFKA_PORT}", broker_host(&cluster.key, broker))];
    let mut protocols = vec!["INTERNAL:PLAINTEXT".to_owned()];
    let has_others = cluster.replicas > 1;
    if has_others {
        listeners.push(format!("{BROKERS_LISTENER}://:{BROKERS_PORT}"));
        addresses.push(format!("{BROKERS_LISTENER}://{}", server(cluster, broker)));
        protocols.push(format!("{BROKERS_LISTENER}:PLAINTEXT"));
    }
    for listener in &cluster.listeners {
        // Without an address, clients could not connect after the first response.
        let Some(address) = advertised.get(&(listener.name.clone(), broker)) else { continue };
        let name = listener.name.to_uppercase();
        listeners.push(format!("{name}://:{}", listener.port));
        addresses.push(format!("{name}://{address}"));
        protocols.push(format!("{name}:PLAINTEXT"));
    }
    let mut properties = vec![
        ("node.id", broker.to_string()),
        ("listeners", listeners.join(",")),
        ("advertised.listeners", addresses.join(",")),
        ("listener.security.protocol.map", protocols.join(",")),
        ("inter.broker.listener.name", if has_others { BROKERS_LISTENER } else { "INTERNAL" }.to_owned()),
        ("log.dirs", format!("{DATA_MOUNT}/data")),
        ("http.listen", format!(":{HTTP_PORT}")),
    ];
    if has_others {
        let roles = if broker < VOTERS_MAX { "broker,controller" } else { "broker" };
        // A new cluster is created only if all of these brokers respond and have no data.
        let servers = (0..cluster.replicas.min(VOTERS_MAX)).map(|broker| server(cluster, broker));
        // A new cluster starts without a fourth and fifth broker, because Kubernetes may be unable to schedule them.
        let servers = servers.take(if cluster.is_created { 5 } else { 3 });
        properties.extend([
            ("process.roles", roles.to_owned()),
            ("controller.listener.names", BROKERS_LISTENER.to_owned()),
            ("controller.quorum.bootstrap.servers", servers.collect::<Vec<_>>().join(",")),
            // The operator adds and removes the voters.
            ("controller.quorum.auto.join.enable", "false".to_owned()),
        ]);
    }
    if !cluster.static_configs.contains_key(OFFSETS_REPLICATION) {
        properties.push((OFFSETS_REPLICATION, offsets_replicas(cluster).to_string()));
    }
    let own = cluster.static_configs.iter().map(|(name, value)| (name.as_str(), escaped(value)));
    let lines = properties.into_iter().chain(own).map(|(name, value)| format!("{name}={value}\n"));
    std::iter::once("# Written by millrace-operator from the BrokerCluster's spec.\n".to_owned())
        .chain(lines)
        .collect()
}

/// The number of replicas that the partitions of `__consumer_offsets` should have.
pub fn offsets_replicas(cluster: &ValidatedCluster) -> usize {
    let own = cluster.static_configs.get(OFFSETS_REPLICATION).and_then(|value| value.parse().ok());
    own.unwrap_or_else(|| usize::try_from(cluster.replicas).unwrap_or(1).min(OFFSETS_REPLICATION_MAX))
}

/// The address of a broker for the others.
fn server(cluster: &ValidatedCluster, broker: i32) -> String {
    format!("{}:{BROKERS_PORT}", broker_host(&cluster.key, broker))
}

/// For `java.util.Properties`, where a backslash escapes and leading blanks are ignored.
fn escaped(value: &str) -> String {
    let value = value.replace('\\', "\\\\");
    if value.starts_with([' ', '\t']) { format!("\\{value}") } else { value }
}
