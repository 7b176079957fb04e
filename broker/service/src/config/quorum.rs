//! The metadata quorum: its voters, and how this node reaches them.

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_client::net::NodeAddress;
use millrace_network::Listener;
use millrace_quorum::QuorumConfig;
use millrace_security::SecurityProtocol;

use super::listeners::protocol_of;
use super::server::{InvalidSetting, Values};

const ROLES: &str = "process.roles";
const VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP: &str = "controller.quorum.bootstrap.servers";
const AUTO_JOIN: &str = "controller.quorum.auto.join.enable";
const INTER_BROKER_PROTOCOL: &str = "security.inter.broker.protocol";
const CONTROLLER_LISTENERS: &str = "controller.listener.names";

/// The warning for [`ClusterConfig::ignores_zookeeper`], and what to do.
pub const OWN_CLUSTER: &str = "this broker is a cluster of its own";
/// How to form one cluster, for a node that has become a cluster of its own.
pub const OWN_CLUSTER_HELP: &str = "Brokers with the same ZooKeeper do not find each other, so records would be \
    scattered over separate clusters. For a single broker, remove the ZooKeeper settings. For several, give each a \
    different node.id or broker.id, start all but one with empty data directories, without their records, \
    and set process.roles=broker,controller \
    controller.quorum.bootstrap.servers=HOST1:9091,HOST2:9091,HOST3:9091 controller.listener.names=CONTROLLER \
    listeners=PLAINTEXT://:9092,CONTROLLER://:9091 advertised.listeners=PLAINTEXT://HOST:9092,CONTROLLER://HOST:9091";

/// The roles of this node, and its connections to the other nodes of the cluster.
#[derive(Debug, Clone)]
pub struct ClusterConfig {
    /// Whether this node has partitions and serves clients. If not, it is only a controller.
    pub is_broker: bool,
    /// The voters and timeouts of the metadata quorum.
    pub quorum: QuorumConfig,
    /// Whether the configuration names ZooKeeper instead of a quorum, and may expect to find other brokers there.
    pub ignores_zookeeper: bool,
    /// Name of the listener on which brokers reach each other, in upper case.
    pub inter_broker_listener: String,
    pub(crate) inter_broker_protocol: SecurityProtocol,
    /// Name of the listener on which this node reaches controllers, in upper case.
    pub controller_listener: String,
    /// The security protocol of the controllers' listener.
    pub controller_protocol: SecurityProtocol,
    /// `broker.heartbeat.interval.ms`.
    pub heartbeat_interval: Duration,
    /// `broker.session.timeout.ms`.
    pub session_timeout: Duration,
}

impl ClusterConfig {
    pub(super) fn read(
        values: &Values<'_>,
        node_id: i32,
        listeners: &[Listener],
    ) -> Result<Self, InvalidSetting> {
        let (mut voters, is_voter) = voters(values, node_id)?;
        let is_own = |server: &NodeAddress| {
            let is_at = |listener: &Listener| {
                listener.is_for_controller
                    && listener.advertised_port == server.port
                    && [&*listener.advertised_host, "localhost", "127.0.0.1"].contains(&&*server.host)
            };
            server.id < Some(0) && listeners.iter().any(is_at)
        };
        let has_servers = voters.iter().any(|server| server.id < Some(0));
        if has_servers && values.settings.get(ROLES).is_none() && !voters.iter().any(is_own) {
            let reason = format!(
                "names no controller listener of this node, so it needs {ROLES}: broker,controller if this node is a controller, \
                 and broker if not. For a single broker, remove this setting"
            );
            return Err((BOOTSTRAP, reason));
        }
        // Kafka's example configuration names only the node itself.
        if matches!(&voters[..], [server] if is_voter && is_own(server)) {
            voters = this_node(node_id);
        }
        let fetch_timeout = values.duration("controller.quorum.fetch.timeout.ms")?;
        let election_timeout = values.duration("controller.quorum.election.timeout.ms")?;
        let auto_join = values.bool(AUTO_JOIN)?;
        let quorum = QuorumConfig { voters, is_voter, auto_join, fetch_timeout, election_timeout };
        let has_listener = listeners.iter().any(|listener| listener.is_for_controller);
        if is_voter && !quorum.is_only_voter() && !has_listener {
            let reason =
                format!("has other controllers, so {CONTROLLER_LISTENERS} must name a listener for them");
            return Err((values.first_set([VOTERS, BOOTSTRAP]), reason));
        }
        let inter_broker_listener = inter_broker_listener(values, listeners);
        let controller_listener = values.list(CONTROLLER_LISTENERS).first().map(|name| name.to_uppercase());
        let controller_listener = controller_listener.unwrap_or_default();
        Ok(Self {
            is_broker: is_broker(values),
            quorum,
            ignores_zookeeper: values.settings.names_zookeeper
                && !has_servers
                && values.list(VOTERS).is_empty(),
            inter_broker_protocol: inter_broker_protocol(values, &inter_broker_listener)?,
            inter_broker_listener,
            controller_protocol: protocol_of(values, &controller_listener)?,
            controller_listener,
            heartbeat_interval: values.duration("broker.heartbeat.interval.ms")?,
            session_timeout: values.duration("broker.session.timeout.ms")?,
        })
    }
}

/// Kafka's default is the listener for `security.inter.broker.protocol`, which has the name of that protocol.
fn inter_broker_listener(values: &Values<'_>, listeners: &[Listener]) -> String {
    let default = || {
        let for_clients = || listeners.iter().filter(|listener| !listener.is_for_controller);
        let name = values.text(INTER_BROKER_PROTOCOL).map_or("PLAINTEXT".to_owned(), |it| it.to_uppercase());
        let named = for_clients().find(|listener| listener.name == name);
        let named = named.or_else(|| for_clients().find(|listener| listener.protocol.name() == name));
        named.or_else(|| for_clients().next()).map_or(name, |listener| listener.name.clone())
    };
    values.text("inter.broker.listener.name").map_or_else(default, |name| name.to_uppercase())
}

fn inter_broker_protocol(values: &Values<'_>, listener: &str) -> Result<SecurityProtocol, InvalidSetting> {
    let protocol = match protocol_of(values, listener) {
        // A node that is only a controller need not know the listener of brokers.
        Err(_) if !is_broker(values) => return Ok(SecurityProtocol::Plaintext),
        protocol => protocol?,
    };
    match values.text(INTER_BROKER_PROTOCOL) {
        Some(wanted) if !wanted.eq_ignore_ascii_case(protocol.name()) => {
            let reason =
                format!("is {wanted}, and the listener between brokers, {listener}, uses {protocol}");
            Err((INTER_BROKER_PROTOCOL, reason))
        }
        _ => Ok(protocol),
    }
}

/// Whether `process.roles` contains `broker`.
pub(super) fn is_broker(values: &Values<'_>) -> bool {
    values.list(ROLES).iter().any(|role| role == "broker")
}

/// The voters as in [`QuorumConfig`], and whether this node is one of them.
pub(super) fn voters(values: &Values<'_>, node_id: i32) -> Result<(Vec<NodeAddress>, bool), InvalidSetting> {
    let roles = values.list(ROLES);
    let has_role = |name: &str| roles.iter().any(|role| role == name);
    // The default has both roles.
    let has_explicit_roles = values.settings.get(ROLES).is_some();
    let listed = values.list(VOTERS);
    if !listed.is_empty() {
        let voters = listed.iter().map(|voter| {
            let address =
                voter.split_once('@').and_then(|(id, address)| parse(Some(id.trim().parse().ok()?), address));
            address.ok_or_else(|| (VOTERS, format!("expected ID@HOST:PORT, found {voter}")))
        });
        let voters = voters.collect::<Result<Vec<_>, _>>()?;
        let ids: BTreeSet<_> = voters.iter().map(|voter| voter.id).collect();
        if ids.len() < voters.len() {
            return Err((VOTERS, "each voter must have a different id".to_owned()));
        }
        let is_voter = ids.contains(&Some(node_id));
        if has_explicit_roles && has_role("controller") != is_voter {
            let reason = if is_voter {
                format!("{VOTERS} lists this node, {node_id}: add the role controller")
            } else {
                let listed = listed.join(", ");
                format!("{VOTERS} lists {listed}, and this is node {node_id}: remove the role controller")
            };
            return Err((ROLES, reason));
        }
        return Ok((voters, is_voter));
    }
    let servers = values.list(BOOTSTRAP);
    if servers.is_empty() {
        return Ok((this_node(node_id), true));
    }
    // Kafka uses the same ids, from -2 on.
    let addresses = servers.iter().zip(2..).map(|(server, number)| {
        parse(Some(-number), server).ok_or_else(|| (BOOTSTRAP, format!("expected HOST:PORT, found {server}")))
    });
    Ok((addresses.collect::<Result<_, _>>()?, has_role("controller")))
}

fn this_node(node_id: i32) -> Vec<NodeAddress> {
    vec![NodeAddress { id: Some(node_id), host: "".into(), port: 0 }]
}

fn parse(id: Option<i32>, address: &str) -> Option<NodeAddress> {
    let (host, port) = address.trim().rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    (!host.is_empty()).then_some(NodeAddress { id, host: host.into(), port: port.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use crate::config::{Inputs, LiveConfig};

    #[test]
    fn a_controller_needs_no_other_if_it_lists_only_itself() {
        let is_only_voter = |servers: &str| {
            let settings = [
                "process.roles=broker,controller",
                "listeners=PLAINTEXT://:9092,CONTROLLER://:9093",
                "advertised.listeners=PLAINTEXT://kafka:9092,CONTROLLER://kafka:9093",
                "controller.listener.names=CONTROLLER",
                &format!("controller.quorum.bootstrap.servers={servers}"),
            ];
            let overrides = settings.iter().map(|setting| (*setting).to_owned()).collect();
            let (config, _) = LiveConfig::load_from(Inputs { overrides, ..Inputs::default() }).unwrap();
            config.load().cluster.quorum.is_only_voter()
        };
        assert!(is_only_voter("localhost:9093") && is_only_voter("kafka:9093"));
        assert!(!is_only_voter("other:9093") && !is_only_voter("kafka:9093,other:9093"));
    }

    #[test]
    fn a_node_without_roles_is_a_controller_if_the_bootstrap_servers_name_it() {
        let read = |servers: &str| {
            let settings = [
                "advertised.listeners=PLAINTEXT://kafka:9092,CONTROLLER://kafka:9093",
                "controller.listener.names=CONTROLLER",
                &format!("controller.quorum.bootstrap.servers={servers}"),
            ];
            let overrides = settings.iter().map(|setting| (*setting).to_owned()).collect();
            let (config, _) = LiveConfig::load_from(Inputs { overrides, ..Inputs::default() })?;
            let cluster = &config.load().cluster;
            Ok::<_, String>((cluster.is_broker, cluster.quorum.is_voter, cluster.quorum.is_only_voter()))
        };
        assert_eq!(read("localhost:9093"), Ok((true, true, true)));
        assert_eq!(read("other:9093,kafka:9093"), Ok((true, true, false)));
        for others in ["other:9093", "kafka:9092", "localhost:9094"] {
            assert!(read(others).unwrap_err().contains("needs process.roles"), "{others}");
        }
    }
}
