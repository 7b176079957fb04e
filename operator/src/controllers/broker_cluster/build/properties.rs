//! The properties file of each broker.

use std::collections::BTreeMap;
use std::fmt;

use millrace_crds::{HttpLogin, ListenerLogin};

use super::super::migration::{CONTROLLER_LISTENER, CONTROLLER_PORT, REPLICATION_LISTENER};
use super::super::pools::NodeSet;
use super::super::{ValidatedCluster, http};
use super::security::{self, Peer};
use super::{migration, object_storage};
use crate::certificates::files::of_listener;
use crate::model::names::{
    BROKERS_LISTENER, BROKERS_PORT, CERTIFICATES_PORT, HTTP_PORT, KAFKA_PORT, OPERATOR_PORT, PASSWORDS_PORT,
    broker_host,
};

/// Where the data volume is mounted.
const DATA_MOUNT: &str = "/var/lib/millrace";
/// Like the names of the other listeners of security, it is longer than a name in the spec can be.
const OPERATOR_LISTENER: &str = "INTERNAL_OPERATOR";
const PLAINTEXT_LISTENER: &str = "INTERNAL";
const PASSWORDS_LISTENER: &str = "INTERNAL_PASSWORDS";
const CERTIFICATES_LISTENER: &str = "INTERNAL_CERTIFICATES";
const OFFSETS_REPLICATION: &str = "offsets.topic.replication.factor";
const TRANSACTIONS_REPLICATION: &str = "transaction.state.log.replication.factor";
const TRANSACTIONS_MIN_ISR: &str = "transaction.state.log.min.isr";
const SHARE_STATE_REPLICATION: &str = "share.coordinator.state.topic.replication.factor";
const SHARE_STATE_MIN_ISR: &str = "share.coordinator.state.topic.min.isr";
/// Of internal topics.
const REPLICATION_MAX: usize = 3;

/// The addresses for clients outside Kubernetes, by listener and broker. Addresses that are not known yet are
/// missing.
pub(crate) type Advertised = BTreeMap<(String, i32), Address>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Address {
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
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (host, port) = text.rsplit_once(':')?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        (!host.is_empty()).then_some(Self { host: host.to_owned(), port: port.parse().ok()? })
    }
}

/// Where one of a pod's data volumes is mounted.
pub(super) fn data_mount(disk: &str) -> String {
    if disk == "data" { DATA_MOUNT.to_owned() } else { format!("{DATA_MOUNT}-{disk}") }
}

/// The entry of `log.dirs` on that volume.
pub(crate) fn log_dir(disk: &str) -> String {
    format!("{}/data", data_mount(disk))
}

/// A listener of a node.
struct Endpoint {
    name: String,
    port: i32,
    address: String,
    /// `None` for plaintext without a login.
    peer: Option<Peer>,
    /// If not, the node only connects to this listener of other nodes.
    is_bound: bool,
}

/// The name and port of the listener between brokers, and of that for controllers. Those of a migration have Kafka's names.
pub(crate) fn node_listeners(cluster: &ValidatedCluster) -> [(&'static str, i32); 2] {
    match cluster.migration {
        Some(_) => [(REPLICATION_LISTENER, BROKERS_PORT), (CONTROLLER_LISTENER, CONTROLLER_PORT)],
        None => [(BROKERS_LISTENER, BROKERS_PORT); 2],
    }
}

fn endpoints(nodes: NodeSet<'_>, broker: i32, advertised: &Advertised) -> Vec<Endpoint> {
    let (cluster, is_broker) = (nodes.cluster, nodes.are_brokers());
    let host = cluster.host(broker);
    let inside = |name: &str, port: i32, peer: Option<Peer>| Endpoint {
        name: name.to_owned(),
        port,
        address: format!("{host}:{port}"),
        peer,
        is_bound: true,
    };
    let [(for_brokers, brokers_port), (for_controllers, controllers_port)] = node_listeners(cluster);
    let node = || cluster.has_tls().then_some(Peer::Cluster);
    let mut all = Vec::from_iter(
        (is_broker && cluster.has_plaintext()).then(|| inside(PLAINTEXT_LISTENER, KAFKA_PORT, None)),
    );
    if for_controllers != for_brokers {
        let is_controller = nodes.controllers().contains(&broker);
        all.push(Endpoint { is_bound: is_controller, ..inside(for_controllers, controllers_port, node()) });
        all.push(Endpoint { is_bound: is_broker, ..inside(for_brokers, brokers_port, node()) });
    } else if cluster.has_several_nodes() {
        all.push(inside(for_brokers, brokers_port, node()));
    }
    if !is_broker {
        return all;
    }
    all.extend(cluster.has_tls().then(|| inside(OPERATOR_LISTENER, OPERATOR_PORT, node())));
    if cluster.has_logins() {
        let client = |login| Some(Peer::Client(login, None));
        all.push(inside(PASSWORDS_LISTENER, PASSWORDS_PORT, client(ListenerLogin::Password)));
        all.push(inside(CERTIFICATES_LISTENER, CERTIFICATES_PORT, client(ListenerLogin::Certificate)));
    }
    all.extend(migration::listeners(cluster).map(|(name, port, peer)| inside(&name, port, Some(peer))));
    all.extend(cluster.listeners.iter().filter_map(|listener| {
        // Without an address, clients could not connect after the first response.
        let address = advertised.get(&(listener.name.clone(), broker))?.to_string();
        let keystore = listener.certificate_secret.as_ref().map(|_| of_listener(&listener.name));
        let peer = cluster.login_of(listener).map(|login| Peer::Client(login, keystore));
        let is_open = peer.is_none() || cluster.has_logins();
        is_open.then(|| Endpoint { address, ..inside(&listener.name.to_uppercase(), listener.port, peer) })
    }));
    all
}

pub(crate) fn properties(cluster: &ValidatedCluster, broker: i32, advertised: &Advertised) -> String {
    // A new cluster starts without a fourth and fifth controller, because Kubernetes may be unable to schedule them.
    let count = if cluster.is_created { 5 } else { 3 };
    // A new cluster is created only if all of these nodes respond and have no data, so a new pool never creates one.
    let controllers = cluster.node_sets().flat_map(|set| set.controllers().take(count));
    let [_, (_, port)] = node_listeners(cluster);
    let of_kafka = cluster.migration.iter().flat_map(|migration| migration.state.controllers.iter().cloned());
    let servers = of_kafka.chain(controllers.map(|id| format!("{}:{port}", cluster.host(id))));
    let mut file = restarting_properties(cluster.set_of(broker), broker, advertised, servers.collect());
    for (name, value) in [
        (TRANSACTIONS_REPLICATION, transactions_replicas(cluster)),
        (TRANSACTIONS_MIN_ISR, transactions_min_insync_replicas(cluster)),
        (SHARE_STATE_REPLICATION, share_state_replicas(cluster)),
        (SHARE_STATE_MIN_ISR, share_state_min_insync_replicas(cluster)),
    ] {
        if !cluster.static_configs.contains_key(name) {
            file.extend([name, "=", &value.to_string(), "\n"]);
        }
    }
    if cluster.object_storage.as_ref().is_some_and(|store| store.restore.is_some()) {
        // Only a new cluster reads it, so adding a broker restarts nothing.
        file.extend(["object.storage.restore.brokers=", &cluster.broker_count().to_string(), "\n"]);
    }
    // The configs for all brokers are Kafka's until then, and the default retention must not apply to its records.
    for (name, value) in cluster.dynamic_configs.iter().filter(|_| cluster.is_migrating()) {
        file.extend([name, "=", &escaped(value), "\n"]);
    }
    file
}

/// The text whose change restarts a set of nodes. Running nodes learn of other controllers from the metadata, so it always has the
/// same ones.
pub(super) fn hashed_properties(nodes: NodeSet<'_>, advertised: &Advertised) -> String {
    let cluster = nodes.cluster;
    let first = 0..cluster.broker_count().min(3);
    let servers = first.map(|broker| format!("{}:{BROKERS_PORT}", broker_host(&cluster.key, broker)));
    restarting_properties(NodeSet { replicas: 1, ..nodes }, nodes.first_id(), advertised, servers.collect())
}

/// The part of the file whose change restarts the brokers. The defaults for `__transaction_state` and `__share_group_state` need
/// no restart, because the operator also applies them to the existing topics.
fn restarting_properties(
    nodes: NodeSet<'_>,
    broker: i32,
    advertised: &Advertised,
    servers: Vec<String>,
) -> String {
    let cluster = nodes.cluster;
    let (endpoints, has_others) = (endpoints(nodes, broker, advertised), cluster.has_several_nodes());
    let bound = |entry: fn(&Endpoint) -> String| {
        Vec::from_iter(endpoints.iter().filter(|one| one.is_bound).map(entry)).join(",")
    };
    let protocol =
        |one: &Endpoint| format!("{}:{}", one.name, one.peer.as_ref().map_or("PLAINTEXT", Peer::protocol));
    let [(for_brokers, _), (for_controllers, _)] = node_listeners(cluster);
    let inter_broker = match (has_others, cluster.has_tls()) {
        (true, _) => for_brokers,
        (false, true) => OPERATOR_LISTENER,
        (false, false) => PLAINTEXT_LISTENER,
    };
    let directories = nodes.disks().map(|disk| log_dir(&disk));
    let mut properties = vec![
        ("node.id", broker.to_string()),
        ("listeners", bound(|Endpoint { name, port, .. }| format!("{name}://:{port}"))),
        ("advertised.listeners", bound(|Endpoint { name, address, .. }| format!("{name}://{address}"))),
        ("listener.security.protocol.map", Vec::from_iter(endpoints.iter().map(protocol)).join(",")),
        ("inter.broker.listener.name", inter_broker.to_owned()),
        ("log.dirs", Vec::from_iter(directories).join(",")),
        ("http.listen", format!(":{HTTP_PORT}")),
    ];
    // A pod never starts without one of its volumes, so an empty one has replaced a lost one.
    properties.extend(nodes.disks().nth(1).map(|_| ("format.new.log.dirs", "true".to_owned())));
    if has_others {
        let roles = match (nodes.are_brokers(), nodes.controllers().contains(&broker)) {
            (true, true) => "broker,controller",
            (true, false) => "broker",
            (false, _) => "controller",
        };
        properties.extend([
            ("process.roles", roles.to_owned()),
            ("controller.listener.names", for_controllers.to_owned()),
            ("controller.quorum.bootstrap.servers", servers.join(",")),
            // The operator adds and removes the voters.
            ("controller.quorum.auto.join.enable", "false".to_owned()),
        ]);
    }
    if !cluster.static_configs.contains_key(OFFSETS_REPLICATION) {
        properties.push((OFFSETS_REPLICATION, offsets_replicas(cluster).to_string()));
    }
    if let Some(api) = cluster.open_http().filter(|_| nodes.are_brokers()) {
        let listener = match api.login {
            HttpLogin::None => PLAINTEXT_LISTENER,
            HttpLogin::Password => PASSWORDS_LISTENER,
            HttpLogin::Certificate => CERTIFICATES_LISTENER,
        };
        properties.push((http::LISTEN, format!(":{}", api.port)));
        properties.push(("http.api.listener.name", listener.to_owned()));
    }
    let of_store = cluster.object_storage.iter().flat_map(object_storage::properties);
    properties.extend(of_store.map(|(name, value)| (name, escaped(&value))));
    let peers = Vec::from_iter(endpoints.iter().filter_map(|one| Some((&*one.name, one.peer.as_ref()?))));
    let security = security::properties(cluster, broker, &peers);
    properties.extend(security.iter().map(|(name, value)| (name.as_str(), escaped(value))));
    let own = cluster.static_configs.iter().map(|(name, value)| (name.as_str(), escaped(value)));
    let lines = properties.into_iter().chain(own).map(|(name, value)| format!("{name}={value}\n"));
    std::iter::once("# Written by millrace-operator from the BrokerCluster's spec.\n".to_owned())
        .chain(lines)
        .collect()
}

/// The number of replicas that the partitions of `__consumer_offsets` should have.
pub(crate) fn offsets_replicas(cluster: &ValidatedCluster) -> usize {
    own_number(cluster, OFFSETS_REPLICATION).unwrap_or_else(|| default_replicas(cluster))
}

/// The number of replicas that the partitions of `__transaction_state` should have.
pub(crate) fn transactions_replicas(cluster: &ValidatedCluster) -> usize {
    own_number(cluster, TRANSACTIONS_REPLICATION).unwrap_or_else(|| default_replicas(cluster))
}

/// `min.insync.replicas` of `__transaction_state`.
pub(crate) fn transactions_min_insync_replicas(cluster: &ValidatedCluster) -> usize {
    own_number(cluster, TRANSACTIONS_MIN_ISR).unwrap_or(default_min_insync(transactions_replicas(cluster)))
}

/// The number of replicas that the partitions of `__share_group_state` should have.
pub(crate) fn share_state_replicas(cluster: &ValidatedCluster) -> usize {
    own_number(cluster, SHARE_STATE_REPLICATION).unwrap_or_else(|| default_replicas(cluster))
}

/// `min.insync.replicas` of `__share_group_state`.
pub(crate) fn share_state_min_insync_replicas(cluster: &ValidatedCluster) -> usize {
    own_number(cluster, SHARE_STATE_MIN_ISR).unwrap_or(default_min_insync(share_state_replicas(cluster)))
}

/// With two replicas, Kafka's default of 2 would allow no broker to restart.
fn default_min_insync(replicas: usize) -> usize {
    if replicas > 2 { 2 } else { 1 }
}

fn own_number(cluster: &ValidatedCluster, name: &str) -> Option<usize> {
    cluster.static_configs.get(name)?.parse().ok()
}

fn default_replicas(cluster: &ValidatedCluster) -> usize {
    usize::try_from(cluster.broker_count()).unwrap_or(1).min(REPLICATION_MAX)
}

/// For `java.util.Properties`, where a backslash escapes and leading blanks are ignored.
fn escaped(value: &str) -> String {
    let value = value.replace('\\', "\\\\");
    if value.starts_with([' ', '\t']) { format!("\\{value}") } else { value }
}
