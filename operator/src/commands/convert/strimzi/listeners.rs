//! Converts the listeners of a Kafka. Internal ones become the fixed ports of a BrokerCluster, and the others its listeners. Where
//! the two differ, the result admits fewer clients if it can.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::Difference::{Logins, Network};
use super::Severity::{Differs, Note};
use super::source::Source;
use super::unless_empty;
use crate::model::names::{
    BROKERS_PORT, CERTIFICATES_PORT, HTTP_PORT, KAFKA_PORT, OPERATOR_PORT, PASSWORDS_PORT, for_bootstrap,
};

const PATH: &str = "spec.kafka.listeners";
const RESERVED_PORTS: [i32; 6] =
    [BROKERS_PORT, KAFKA_PORT, PASSWORDS_PORT, OPERATOR_PORT, CERTIFICATES_PORT, HTTP_PORT];
const RESERVED_NAMES: [&str; 8] =
    ["internal", "controller", "replication", "plaintext", "brokers", "bootstrap", "kafka", "metrics"];
/// The first port that is tried instead of a reserved one.
const SPARE_PORT: i64 = 9200;

/// What the Services of all listeners have in common.
pub(super) struct Services<'a> {
    pub(super) replicas: u64,
    pub(super) node_host: Option<&'a str>,
    /// Annotations.
    pub(super) of_brokers: Value,
    /// Annotations.
    pub(super) of_bootstrap: Value,
}

#[derive(Default)]
pub(super) struct Listeners {
    /// `spec.listeners`.
    pub(super) outside: Vec<Value>,
    /// `networkPolicy.clients`; null if no port depends on it.
    pub(super) clients: Value,
    pub(super) alternative_names: BTreeSet<String>,
    /// Whether port 9092 is used.
    pub(super) have_plaintext: bool,
    /// Whether any port needs no login.
    pub(super) have_anonymous: bool,
    pub(super) need_security: bool,
    /// Whether clients see certificates of the cluster CA.
    pub(super) show_cluster_ca: bool,
}

/// A listener in either of Strimzi's forms.
struct Listener<'a> {
    path: String,
    name: &'a str,
    port: i64,
    kind: &'a str,
    /// As in our listeners; `None` for plaintext without a login.
    login: Option<&'static str>,
}

pub(super) fn convert(kafka: &mut Source<'_>, services: &Services<'_>) -> Listeners {
    let (all, mut result) = (read(kafka), Listeners::default());
    if all.is_empty() {
        kafka.fail(PATH, "the Kafka has no listeners");
    }
    // Of the listeners to which networkPolicy.clients applies.
    let mut peers: Vec<(String, Value)> = Vec::new();
    for (spare_port, listener) in (SPARE_PORT..).zip(&all) {
        let converted = if listener.kind == "internal" {
            internal(kafka, listener);
            result.have_plaintext |= listener.login.is_none();
            Value::Null
        } else {
            let Some(converted) = outside(kafka, listener, services, spare_port) else { continue };
            converted
        };
        result.need_security |= listener.login.is_some();
        result.have_anonymous |= listener.login.is_none();
        if listener.login.is_some() && converted["certificateSecret"].is_null() {
            result.show_cluster_ca = true;
            let names = kafka.items(&format!("{}.configuration.bootstrap.alternativeNames", listener.path));
            result
                .alternative_names
                .extend(names.iter().filter_map(|path| kafka.text(path)).map(str::to_owned));
        }
        result.outside.extend(Some(converted).filter(|it| !it.is_null()));
        let path = format!("{}.networkPolicyPeers", listener.path);
        let own = unless_empty(kafka.take(&path));
        if listener.kind == "cluster-ip" || listener.kind == "internal" && listener.login.is_none() {
            peers.push((path, own));
        } else if !own.is_null() {
            kafka.differs(Network, &path, "Millrace's NetworkPolicy admits all pods to this listener");
        }
    }
    let restricted = peers.iter().map(|(_, own)| own).find(|own| !own.is_null()).cloned().unwrap_or_default();
    for (path, _) in peers.iter().filter(|(_, own)| *own != restricted) {
        kafka.differs(
            Network,
            path,
            "the listener gets the peers of another one, because networkPolicy.clients applies to both",
        );
    }
    // Without peers, Strimzi admits all pods.
    let is_open = restricted.is_null() && !peers.is_empty();
    result.clients = if is_open { json!([{ "namespaceSelector": {} }]) } else { restricted };
    result
}

fn read<'a>(kafka: &mut Source<'a>) -> Vec<Listener<'a>> {
    let mut all = Vec::new();
    for path in kafka.items(PATH) {
        let field = |name: &str| format!("{path}.{name}");
        let (name, kind) = (kafka.text(&field("name")), kafka.text(&field("type")));
        let (port, has_tls) =
            (kafka.take_as(&field("port"), Value::as_i64), kafka.take_as(&field("tls"), Value::as_bool));
        let (Some(name), Some(kind), Some(port), Some(has_tls)) = (name, kind, port, has_tls) else {
            kafka.fail(&path, "a listener needs name, type, a number as port, and true or false as tls");
            continue;
        };
        all.push(Listener { login: login(kafka, &path, has_tls), path, name, port, kind });
    }
    // Before v1beta2.
    for (name, port) in [("plain", 9092), ("tls", 9093), ("external", 9094)] {
        let path = format!("{PATH}.{name}");
        let Some(fields) = kafka.get(&path).as_object() else { continue };
        if fields.is_empty() {
            kafka.take(&path);
        }
        let (kind, has_tls) = match name {
            "external" => (
                kafka.text(&format!("{path}.type")).unwrap_or_default(),
                kafka.take_as(&format!("{path}.tls"), Value::as_bool).unwrap_or(true),
            ),
            _ => ("internal", name == "tls"),
        };
        all.push(Listener { login: login(kafka, &path, has_tls), path, name, port, kind });
    }
    all
}

/// Our listeners have both TLS and a login, or neither.
fn login(kafka: &mut Source<'_>, listener: &str, has_tls: bool) -> Option<&'static str> {
    let path = format!("{listener}.authentication");
    let is_absent = kafka.get(&path).is_null();
    let reason = match (kafka.text(&format!("{path}.type")), has_tls) {
        (None, false) if is_absent => return None,
        (Some("scram-sha-512"), true) => return Some("Password"),
        (Some("tls"), true) => return Some("Certificate"),
        (None, true) if is_absent => {
            "Millrace has no TLS without a login, so these clients need a User with a password"
        }
        (Some("scram-sha-512"), false) => {
            "Millrace takes passwords only over TLS, so these clients need SASL_SSL"
        }
        _ => "the operator does not support this type, so these clients need a User with a password",
    };
    kafka.reject(Differs(Logins), &path, reason);
    Some("Password")
}

fn internal(kafka: &mut Source<'_>, listener: &Listener<'_>) {
    let port = match listener.login {
        None => KAFKA_PORT,
        Some("Password") => PASSWORDS_PORT,
        Some(_) => CERTIFICATES_PORT,
    };
    if listener.port != i64::from(port) {
        kafka
            .note(&listener.path, format!("its clients connect to port {port} instead of {}", listener.port));
    }
    let path = format!("{}.configuration.brokerCertChainAndKey", listener.path);
    if !kafka.get(&path).is_null() {
        kafka.reject(
            Differs(Logins),
            &path,
            "internal ports have a certificate of the cluster CA, or of security.issuerRef",
        );
    }
}

/// `None` if the listener is left out.
fn outside(
    kafka: &mut Source<'_>,
    listener: &Listener<'_>,
    services: &Services<'_>,
    spare_port: i64,
) -> Option<Value> {
    let path = &listener.path;
    let leave_out = |kafka: &mut Source<'_>, reason: &str| {
        kafka.reject(Differs(Network), path, format!("the listener is left out: {reason}"));
    };
    let kind = match listener.kind {
        "nodeport" => "NodePort",
        "loadbalancer" => "LoadBalancer",
        "cluster-ip" => "ClusterIP",
        "tlsroute" if listener.login.is_some() => "TLSRoute",
        other => {
            leave_out(
                kafka,
                &format!(
                    "Millrace has no type {other:?}; use TLSRoute with a Gateway, or ClusterIP with a proxy"
                ),
            );
            return None;
        }
    };
    let config = |name: &str| format!("{path}.configuration.{name}");
    // Before v1beta2, the settings of Services are in another field.
    let base = if kafka.get(&format!("{path}.overrides")).is_null() { "configuration" } else { "overrides" };
    let bootstrap = |name: &str| format!("{path}.{base}.bootstrap.{name}");
    let brokers = PerBroker::read(kafka, &format!("{path}.{base}.brokers"), services.replicas);

    let mut host =
        template(kafka, &config("advertisedHostTemplate")).or_else(|| brokers.host(kafka, "advertisedHost"));
    if kind == "TLSRoute" && host.is_none() {
        host = template(kafka, &config("hostTemplate")).or_else(|| brokers.host(kafka, "host"));
    }
    if kind == "NodePort" && host.is_none() {
        let Some(given) = services.node_host else {
            leave_out(kafka, "Millrace does not look up the addresses of nodes; pass --node-host");
            return None;
        };
        host = Some(given.to_owned());
    }
    let is_reserved =
        RESERVED_NAMES.contains(&listener.name) || listener.name.starts_with(|it: char| it.is_ascii_digit());
    let name = format!("{}{}", if is_reserved { "ext-" } else { "" }, listener.name);
    if is_reserved {
        kafka.note(path, format!("the listener is named {name}, because its name is reserved"));
    }
    let mut port = listener.port;
    if RESERVED_PORTS.map(i64::from).contains(&port) {
        let severity = if matches!(kind, "NodePort" | "TLSRoute") { Note } else { Differs(Network) };
        kafka.remark(
            severity,
            path,
            format!("the listener has port {spare_port}, because {port} is reserved"),
        );
        port = spare_port;
    }
    let mut converted = json!({
        "name": name,
        "port": port,
        "type": kind,
        "insecure": listener.login.is_none().then_some(true),
        "login": listener.login,
        "advertisedHost": host,
        "certificateSecret": listener.login.and_then(|_| certificate(kafka, &config("brokerCertChainAndKey"))),
        "brokers": brokers.annotations(kafka),
    });
    let mut annotations = services.of_brokers.clone();
    add_all(&mut annotations, kafka.take(&config("perBrokerAnnotationsTemplate")));
    for value in annotations.as_object_mut().into_iter().flat_map(|all| all.values_mut()) {
        if let Value::String(text) = value {
            *text = with_broker(kafka, path, text);
        }
    }
    converted["perBrokerAnnotationsTemplate"] = unless_empty(annotations);
    let mut annotations = services.of_bootstrap.clone();
    for name in ["dnsAnnotations", "annotations"] {
        add_all(&mut annotations, kafka.take(&bootstrap(name)));
    }
    if kafka.take_as(&config("createBootstrapService"), Value::as_bool) != Some(false) {
        converted["bootstrap"] = json!({ "annotations": unless_empty(annotations) });
    }

    match kind {
        "NodePort" => {
            let has_service = converted["bootstrap"].is_object();
            let own = kafka.take_as(&bootstrap("nodePort"), |port| port.as_i64().filter(|_| has_service));
            if has_service {
                converted["bootstrap"]["nodePort"] = json!(own);
            }
            let first = brokers.first_port(kafka, "nodePort", 1);
            if has_service && first.is_some() && own.is_none() {
                converted["bootstrap"] = Value::Null;
                kafka.differs(
                    Network,
                    path,
                    "without a bootstrap.nodePort, clients bootstrap from the node ports of the brokers",
                );
            }
            if first.is_some() && own >= first {
                kafka.differs(Network, path, "Kubernetes assigns the brokers' node ports, because they are not above bootstrap.nodePort");
            } else if first.is_some() {
                converted["nodePort"] = json!(first);
                converted["advertisedPort"] = json!(brokers.first_port(kafka, "advertisedPort", 1));
            }
        }
        "TLSRoute" => {
            let [name, namespace, section] = ["name", "namespace", "sectionName"]
                .map(|it| kafka.text(&config(&format!("parentRefs.0.{it}"))));
            let Some(host) = host.filter(|host| host.contains("{broker}") && name.is_some()) else {
                leave_out(
                    kafka,
                    "a TLSRoute needs a Gateway, and host names that differ only in the broker's id",
                );
                return None;
            };
            for (field, usual) in [("kind", "Gateway"), ("group", "gateway.networking.k8s.io")] {
                kafka.take_as(&config(&format!("parentRefs.0.{field}")), |it| (it == usual).then_some(()));
            }
            converted["gateway"] = json!({ "name": name, "namespace": namespace, "sectionName": section });
            converted["advertisedPort"] = json!(brokers.first_port(kafka, "advertisedPort", 0));
            let new = for_bootstrap(&host);
            if kafka.text(&bootstrap("host")) != Some(new.as_str()) {
                kafka.differs(Network, &bootstrap("host"), format!("the bootstrap host is {new}"));
            }
        }
        "LoadBalancer" => {
            converted["loadBalancerSourceRanges"] =
                unless_empty(kafka.take(&config("loadBalancerSourceRanges")));
            converted["advertisedPort"] = json!(brokers.first_port(kafka, "advertisedPort", 1));
        }
        _ if host.is_some() => {
            converted["advertisedPort"] = json!(brokers.first_port(kafka, "advertisedPort", 1))
        }
        _ => {}
    }
    Some(converted)
}

fn add_all(mapping: &mut Value, more: Value) {
    match (mapping, more) {
        (Value::Object(fields), Value::Object(more)) => fields.extend(more),
        (_, Value::Null) => {}
        (mapping, more) => *mapping = more,
    }
}

/// A host name with our placeholder.
fn template(kafka: &mut Source<'_>, path: &str) -> Option<String> {
    let text = kafka.text(path)?;
    Some(with_broker(kafka, path, text))
}

fn with_broker(kafka: &mut Source<'_>, path: &str, text: &str) -> String {
    let converted = text.replace("{nodeId}", "{broker}").replace("{nodePodName}", "broker-{broker}");
    if converted != text {
        kafka.note(
            path,
            format!("{text} becomes {converted}, and the ids of brokers start at 0; check your DNS names"),
        );
    }
    converted
}

/// The name of the Secret with a listener's own certificate.
fn certificate<'a>(kafka: &mut Source<'a>, path: &str) -> Option<&'a str> {
    let [name, certificate, key] =
        ["secretName", "certificate", "key"].map(|it| kafka.text(&format!("{path}.{it}")));
    if name.is_some() && (certificate, key) != (Some("tls.crt"), Some("tls.key")) {
        kafka.note(path, "the Secret needs the certificate in tls.crt, and the key in tls.key");
    }
    name
}

/// The settings of single brokers. Those that no field can express stay in the source.
struct PerBroker {
    /// Strimzi's node id and the path of its settings, by our broker id. Empty unless each broker has settings.
    entries: Vec<(u64, String)>,
}

impl PerBroker {
    fn read(kafka: &mut Source<'_>, path: &str, replicas: u64) -> Self {
        let mut entries = Vec::new();
        for path in kafka.items(path) {
            entries.extend(kafka.take_as(&format!("{path}.broker"), Value::as_u64).map(|id| (id, path)));
        }
        entries.sort();
        // Manifests often list brokers that may be added later.
        let are_first = (0..).zip(&entries).all(|(ours, (theirs, _))| ours == *theirs);
        let count = usize::try_from(replicas).unwrap_or(usize::MAX);
        if entries.len() < count || entries.len() > count && !are_first {
            entries.clear();
        } else if !are_first {
            kafka.differs(Network, path, "the ids of brokers start at 0, also in their host names");
        }
        Self { entries }
    }

    fn take_all(&self, kafka: &mut Source<'_>, field: &str) {
        for (_, path) in &self.entries {
            kafka.take(&format!("{path}.{field}"));
        }
    }

    /// The pattern of hosts that are equal, or differ only in the broker's id.
    fn host(&self, kafka: &mut Source<'_>, field: &str) -> Option<String> {
        let hosts = self
            .entries
            .iter()
            .map(|(id, path)| Some((id.to_string(), kafka.get(&format!("{path}.{field}")).as_str()?)));
        let hosts = hosts.collect::<Option<Vec<_>>>()?;
        let (id, first) = hosts.first()?;
        let with_id = first
            .match_indices(id.as_str())
            .map(|(at, _)| format!("{}{{broker}}{}", &first[..at], &first[at + id.len()..]));
        let pattern = [(*first).to_owned()]
            .into_iter()
            .chain(with_id)
            .find(|pattern| hosts.iter().all(|(id, host)| pattern.replace("{broker}", id) == *host))?;
        self.take_all(kafka, field);
        Some(pattern)
    }

    /// The port of the first broker, if that of each further one is higher by `step`.
    fn first_port(&self, kafka: &mut Source<'_>, field: &str, step: i64) -> Option<i64> {
        let ports = self.entries.iter().map(|(_, path)| kafka.get(&format!("{path}.{field}")).as_i64());
        let ports = ports.collect::<Option<Vec<_>>>()?;
        let first = *ports
            .first()
            .filter(|_| ports.windows(2).all(|pair| pair[1].checked_sub(pair[0]) == Some(step)))?;
        self.take_all(kafka, field);
        Some(first)
    }

    fn annotations(&self, kafka: &mut Source<'_>) -> Value {
        let mut brokers = Vec::new();
        for (broker, (_, path)) in self.entries.iter().enumerate() {
            let mut annotations = kafka.take(&format!("{path}.dnsAnnotations"));
            add_all(&mut annotations, kafka.take(&format!("{path}.annotations")));
            brokers.extend(
                (!annotations.is_null()).then(|| json!({ "broker": broker, "annotations": annotations })),
            );
        }
        unless_empty(Value::Array(brokers))
    }
}
