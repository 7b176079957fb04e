//! Validates `spec.security`, and what else in the spec depends on it.

use millrace_crds::{BrokerClusterSpec, Listener, ListenerKind};
use rustls::pki_types::ServerName;

use super::container_ports;
use crate::model::names::{BROKERS_PORT, CERTIFICATES_PORT, OPERATOR_PORT, PASSWORDS_PORT};
use crate::model::problem::Problem;

/// The certificates of all brokers have to fit into one Secret of 1 MiB.
const BROKERS_MAX: i32 = 500;
/// Parts of the names of configs that decide who gets in, also with the prefix of a listener.
const RESERVED: [&str; 10] = [
    "http.api.listen",
    "ssl.",
    "sasl.",
    "authorizer.",
    "super.users",
    "allow.everyone.if.no.acl.found",
    "principal",
    "security.",
    "inter.broker.tls.",
    "early.start.listeners",
];
/// These only restrict clients.
const ALLOWED: [&str; 3] = ["ssl.enabled.protocols", "ssl.cipher.suites", "sasl.server.max.receive.size"];

pub(crate) fn validate(spec: &BrokerClusterSpec) -> Result<(), Problem> {
    let listeners = || spec.listeners.iter().flatten();
    for listener in listeners() {
        if let Some(reason) = listener_error(listener, spec.security.is_some()) {
            return Err(Problem::new("InvalidListener", format!("listener {}: {reason}", listener.name)));
        }
    }
    let Some(security) = &spec.security else { return Ok(()) };
    let mut names = security.alternative_names.iter().flatten();
    if let Some(name) = names.find(|name| ServerName::try_from(name.as_str()).is_err() || name.ends_with('.'))
    {
        let message = format!("security.alternativeNames: {name:?} is neither a host name nor an IP address");
        return Err(Problem::new("InvalidCertificate", message));
    }
    if super::pools::node_count(spec) > BROKERS_MAX {
        return Err(Problem::new(
            "InvalidReplicas",
            format!("with security, replicas must be at most {BROKERS_MAX}"),
        ));
    }
    if let Some(name) = spec.config.iter().flatten().map(|(name, _)| name).find(|name| is_reserved(name)) {
        return Err(Problem::new(
            "InvalidConfig",
            format!("config: {name} cannot be set together with security"),
        ));
    }
    let is_used =
        |port: &i32| [BROKERS_PORT, PASSWORDS_PORT, OPERATOR_PORT, CERTIFICATES_PORT].contains(port);
    if let Some(Listener { name, port, .. }) = listeners().find(|listener| is_used(&listener.port)) {
        let message = format!("listener {name}: security needs port {port}; choose another one");
        return Err(Problem::new("InvalidListener", message));
    }
    let mut ports = spec.pod_template.iter().flat_map(container_ports);
    if let Some((container, port)) = ports.find(|(_, port)| is_used(&port.container_port)) {
        let (name, port) = (&container.name, port.container_port);
        let message = format!("podTemplate: security needs port {port}; give container {name} another one");
        return Err(Problem::new("InvalidContainer", message));
    }
    Ok(())
}

fn listener_error(listener: &Listener, has_security: bool) -> Option<&'static str> {
    let is_route = listener.kind == ListenerKind::TLSRoute;
    let needs_tls = is_route || listener.login.is_some() || listener.certificate_secret.is_some();
    let has_own_hosts = listener.advertised_host.as_ref().is_some_and(|host| host.contains("{broker}"));
    if needs_tls && (!has_security || listener.insecure == Some(true)) {
        Some("login, certificateSecret and type TLSRoute need spec.security, and no insecure")
    } else if is_route && (listener.gateway.is_none() || !has_own_hosts) {
        Some("type TLSRoute needs gateway, and an advertisedHost with {broker}")
    } else {
        None
    }
}

fn is_reserved(config: &str) -> bool {
    // The brokers read other spellings too.
    let words: Vec<&str> = config.split(['.', '_', '-']).filter(|word| !word.is_empty()).collect();
    let name = words.join(".").to_lowercase();
    // The name of a listener is no part of the config's own name.
    let own = name
        .strip_prefix("listener.name.")
        .map_or(&*name, |rest| rest.split_once('.').map_or(rest, |it| it.1));
    RESERVED.iter().any(|part| own.contains(part))
        && !ALLOWED.iter().chain(&["max.connections"]).any(|allowed| own.ends_with(allowed))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reason(yaml: &str) -> Option<&'static str> {
        validate(&serde_yaml::from_str(yaml).unwrap()).err().map(|problem| problem.reason)
    }

    #[test]
    fn configs_cannot_undo_security() {
        for name in [
            "authorizer.class.name",
            "super.users",
            "Super_Users",
            "allow.everyone.if.no.acl.found",
            "node.principal",
            "inter.broker.tls.migration",
            "security.inter.broker.protocol",
            "ssl.client.auth",
            "ssl.principal.mapping.rules",
            "listener.name.brokers.ssl.truststore.location",
            "listener.name.my-listener.plain.sasl.jaas.config",
            "sasl.scram.initial.users",
            "sasl.oauthbearer.jwks.endpoint.url",
            "listener.name.passwords.oauthbearer.sasl.oauthbearer.jwks.endpoint.url",
        ] {
            assert_eq!(
                reason(&format!("{{security: {{}}, config: {{{name}: x}}}}")),
                Some("InvalidConfig"),
                "{name}"
            );
            assert_eq!(reason(&format!("config: {{{name}: x}}")), None, "{name}");
        }
        for name in
            ["ssl.enabled.protocols", "connections.max.reauth.ms", "listener.name.my-ssl.max.connections"]
        {
            assert_eq!(reason(&format!("{{security: {{}}, config: {{{name}: x}}}}")), None, "{name}");
        }
    }

    #[test]
    fn listeners_must_fit_the_security() {
        let with = |security: &str, fields: &str| {
            reason(&format!("{{{security} listeners: [{{name: a, {fields}}}]}}"))
        };
        let route = "type: TLSRoute, port: 9094, gateway: {name: g}, advertisedHost: 'b{broker}.example.com'";
        assert_eq!(with("security: {},", route), None);
        assert_eq!(with("", "type: ClusterIP, port: 9193, insecure: true"), None);
        for (security, fields) in [
            ("", route),
            ("", "type: ClusterIP, port: 9094, certificateSecret: s"),
            ("security: {},", "type: ClusterIP, port: 9094, login: Certificate, insecure: true"),
            ("security: {},", "type: ClusterIP, port: 9193"),
            ("security: {},", "type: TLSRoute, port: 9094, gateway: {name: g}, advertisedHost: example.com"),
        ] {
            assert_eq!(with(security, fields), Some("InvalidListener"), "{fields}");
        }
    }

    #[test]
    fn alternative_names_are_hosts() {
        let is_valid = |name: &str| {
            validate(&serde_yaml::from_str(&format!("security: {{alternativeNames: [{name:?}]}}")).unwrap())
                .is_ok()
        };
        assert!(["kafka", "kafka.example.com", "192.0.2.1", "2001:db8::1"].into_iter().all(is_valid));
        assert!(!["*.example.com", "kafka:9093", "a b", "example.com."].into_iter().any(is_valid));
    }
}
