//! The TLS settings of each listener, and the protocols with which this node connects to others.

use millrace_metadata::config::{listener_key, misspelled_broker_key};
use millrace_network::{Listener, NodeAccess, TlsConfig, TlsMigration};
use millrace_security::SecurityProtocol;
use millrace_security::tls::{ClientAuth, TlsSettings};

use super::quorum::ClusterConfig;
use super::server::{InvalidSetting, ServerConfig, Values, simplified};

const CLIENT_AUTH: &str = "ssl.client.auth";
const NODE_PRINCIPAL: &str = "node.principal";
const MIGRATION: &str = "inter.broker.tls.migration";

/// One entry for each listener with TLS that this node has or connects to.
pub(super) fn read(
    values: &Values<'_>,
    node_id: i32,
    listeners: &[Listener],
    cluster: &ClusterConfig,
) -> Result<Vec<TlsConfig>, InvalidSetting> {
    let outgoing = [
        (&cluster.inter_broker_listener, cluster.inter_broker_protocol),
        (&cluster.controller_listener, cluster.controller_protocol),
    ];
    let has_other_nodes = !cluster.quorum.is_only_voter();
    let nodes = node_access(values, cluster)?;
    let mut configs: Vec<TlsConfig> = Vec::new();
    for (name, protocol) in listeners.iter().map(|it| (&it.name, it.protocol)).chain(outgoing) {
        if !protocol.has_tls() || configs.iter().any(|config| config.listener == *name) {
            continue;
        }
        let listener = listeners.iter().find(|listener| listener.name == *name);
        let host = listener.and_then(|listener| match listener.is_for_controller {
            false => Some(listener.advertised_host.clone()),
            true if !has_other_nodes => None,
            true => {
                let voter = cluster.quorum.voters.iter().find(|voter| voter.id == Some(node_id));
                Some(voter.map_or(&*listener.advertised_host, |voter| &*voter.host).to_owned())
            }
        });
        let settings = settings(values, name, protocol)?;
        // A client must not become a node on another listener for controllers, which may trust other CAs.
        let is_of_nodes = outgoing.iter().any(|(other, _)| *other == name);
        if is_of_nodes
            && listener.is_some()
            && nodes.principal.is_some()
            && settings.client_auth == ClientAuth::None
        {
            return Err((NODE_PRINCIPAL, format!("listener {name} needs {CLIENT_AUTH}=required")));
        }
        configs.push(TlsConfig {
            node_id,
            listener: name.clone(),
            settings,
            is_served: listener.is_some(),
            host,
            is_for_nodes: has_other_nodes && is_of_nodes,
            nodes: if is_of_nodes { nodes.clone() } else { NodeAccess::default() },
        });
    }
    if !configs.is_empty() {
        check_ignored(values)?;
    }
    Ok(configs)
}

/// The settings with which listeners recognise nodes.
pub(super) fn node_access(
    values: &Values<'_>,
    cluster: &ClusterConfig,
) -> Result<NodeAccess, InvalidSetting> {
    let get = |key: &'static str| {
        let listeners = [
            (&cluster.inter_broker_listener, cluster.inter_broker_protocol, cluster.is_broker),
            (
                &cluster.controller_listener,
                cluster.controller_protocol,
                !cluster.controller_listener.is_empty(),
            ),
        ];
        let other = listeners
            .into_iter()
            .find(|(_, protocol, is_used)| *is_used && *protocol != SecurityProtocol::Ssl);
        match (values.text(key).filter(|text| key != MIGRATION || text != "none"), other) {
            (Some(_), Some((name, protocol, _))) => Err((
                key,
                format!("nodes use the listener {name}, whose protocol must be SSL and not {protocol}"),
            )),
            (text, _) => Ok(text),
        }
    };
    let principal = get(NODE_PRINCIPAL)?.map(|text| text.parse()).transpose();
    let migration = get(MIGRATION)?.map(|step| match step == "accept" {
        true => TlsMigration::Accept,
        false => TlsMigration::Connect,
    });
    Ok(NodeAccess { principal: principal.map_err(|reason| (NODE_PRINCIPAL, reason))?, migration })
}

fn settings(
    values: &Values<'_>,
    listener: &str,
    protocol: SecurityProtocol,
) -> Result<TlsSettings, InvalidSetting> {
    let all = &values.settings.values;
    let get = |key: &str| {
        let is_own = |name: &str| {
            listener_key(name).is_some_and(|(of, own)| own == key && simplified(of) == simplified(listener))
        };
        let own = all.iter().find(|(name, _)| is_own(name)).map(|(_, value)| value);
        // KIP-684.
        let is_inherited = !(protocol.has_sasl() && key == CLIENT_AUTH);
        own.or_else(|| all.get(key).filter(|_| is_inherited)).map(String::as_str)
    };
    TlsSettings::new(get).map_err(|error| (error.key, format!("listener {listener}: {}", error.reason)))
}

/// Names a migration that leaves a listener open, and `ssl.*` settings that do not apply.
pub(super) fn warnings(config: &ServerConfig) -> impl Iterator<Item = String> {
    let is_open = config.tls.iter().any(|tls| tls.nodes.migration.is_some());
    let open =
        format!("anyone who reaches a listener for nodes has all permissions until {MIGRATION} is removed");
    is_open.then_some(open).into_iter().chain(without_effect(config))
}

fn without_effect(config: &ServerConfig) -> Option<String> {
    let has_own = |listener: &str| {
        let mut keys = config.properties.keys().filter_map(|name| listener_key(name));
        keys.any(|(of, key)| key == CLIENT_AUTH && simplified(of) == simplified(listener))
    };
    if config.properties.get(CLIENT_AUTH).is_some_and(|value| !value.trim().eq_ignore_ascii_case("none"))
        && let Some(listener) =
            config.listeners.iter().find(|it| it.protocol == SecurityProtocol::SaslSsl && !has_own(&it.name))
    {
        let name = listener.name.to_lowercase();
        return Some(format!(
            "{CLIENT_AUTH} does not apply to listeners with SASL; set listener.name.{name}.{CLIENT_AUTH}"
        ));
    }
    let is_of_tls = |name: &&str| listener_key(name).map_or(*name, |(_, key)| key).starts_with("ssl.");
    let names: Vec<_> = config.properties.keys().map(String::as_str).filter(is_of_tls).collect();
    (config.tls.is_empty() && !names.is_empty())
        .then(|| format!("ignoring {}: no listener uses TLS", names.join(", ")))
}

/// Rejects ignored settings that were meant to restrict access.
fn check_ignored(values: &Values<'_>) -> Result<(), InvalidSetting> {
    for (name, value) in &values.settings.ignored {
        let is_default_builder =
            value.trim().is_empty() || value.trim().ends_with(".DefaultKafkaPrincipalBuilder");
        if name.ends_with("principal.builder.class") && !is_default_builder {
            let reason = "Millrace cannot run Java classes; use ssl.principal.mapping.rules";
            return Err(("principal.builder.class", reason.to_owned()));
        }
        let key = name.rfind("ssl.").map_or("", |start| &name[start..]);
        let is_of_kafka = [".type", ".algorithm", "ssl.protocol"].iter().any(|end| key.ends_with(end));
        if let Some(meant) =
            misspelled_broker_key(key).filter(|meant| meant.starts_with("ssl.") && !is_of_kafka)
            && (name.starts_with("ssl.") || name.starts_with("listener.name."))
        {
            return Err((meant, format!("{name} is not a setting; did you mean {meant}?")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::config::{Inputs, LiveConfig};

    #[test]
    fn settings_without_a_listener_for_them_have_a_warning() {
        let warnings = |listeners: &str| {
            let overrides = vec![listeners.to_owned(), "ssl.client.auth=required".to_owned()];
            LiveConfig::load_from(Inputs { overrides, ..Inputs::default() }).unwrap().1
        };
        assert_eq!(
            warnings("listeners=PLAINTEXT://127.0.0.1:1"),
            ["ignoring ssl.client.auth: no listener uses TLS"]
        );
        assert!(warnings("listeners=SSL://127.0.0.1:1").is_empty());
    }
}
