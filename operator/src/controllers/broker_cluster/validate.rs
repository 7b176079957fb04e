//! Validates the spec of a BrokerCluster. This repeats the rules of the schema: resources that are older than
//! a rule do not follow it.

mod object_storage;
pub(super) mod pools;
mod security;
mod storage;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{
    LabelSelector, LabelSelectorRequirement, OwnerReference,
};
use millrace_client::{DEFAULT_RETENTION_MS, retention_in_ms};
use millrace_crds::{
    BrokerClusterSpec, Container, ContainerPort, Listener, ListenerKind, ListenerStatus, NEEDS_PLAINTEXT,
    NEEDS_STORAGE, NodeRole, ObjectStorageSpec, PodTemplateSpec, ResourcesSpec, SecurityPhase, SecuritySpec,
    StorageSpec,
};
use millrace_metadata::config::{MIN_INSYNC_REPLICAS, UpdateMode, broker_def};

pub(crate) use self::pools::Pool;
use super::http::HttpApi;
use super::migration::Migration;
use crate::kafka::monitor::TopicDefaults;
use crate::model::names::{BROKERS_PORT, HTTP_PORT, KAFKA_PORT};
use crate::model::problem::Problem;
use crate::model::resource::ObjectKey;

const BROKERS_MAX: i32 = 1000;
/// Only the first brokers can be voters.
pub(crate) const VOTERS_MAX: i32 = 5;
const NAME_CHARS_MAX: usize = 40;
const REPLICATION_FACTOR: &str = "default.replication.factor";
pub(super) const RETENTION_MS: &str = "log.retention.ms";
/// Clusters with fewer brokers have Kafka's defaults, which is a single replica.
const REPLICATED_BROKERS_MIN: i32 = 3;
/// With several replicas, an acknowledged record must not be on one disk only.
const REPLICATED_DEFAULTS: [(&str, &str); 2] = [(REPLICATION_FACTOR, "3"), (MIN_INSYNC_REPLICAS, "2")];
/// The label of the nodes with their zone.
const ZONE: &str = "topology.kubernetes.io/zone";

/// Configs that only the operator sets. The schema cannot reject them, because the API server does not expose
/// maps with values of different types to CEL.
const RESERVED: &[&str] = &[
    "advertised.listeners",
    "broker.id",
    "broker.rack",
    "cluster.id",
    "controller.listener.names",
    "controller.quorum.auto.join.enable",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "existing.cluster.id",
    "follower.replication.throttled.rate",
    "http.api.listen",
    "http.api.listener.name",
    "http.listen",
    "inter.broker.listener.name",
    "leader.replication.throttled.rate",
    "listener.security.protocol.map",
    "listeners",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "node.id",
    "object.storage.backup.enable",
    "object.storage.endpoint",
    "object.storage.region",
    "object.storage.restore.brokers",
    "object.storage.restore.endpoint",
    "object.storage.restore.from",
    "object.storage.restore.region",
    "object.storage.restore.time",
    "object.storage.restore.url",
    "object.storage.restore.window.ms",
    "object.storage.upload.interval.ms",
    "object.storage.url",
    "process.roles",
];

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ValidatedCluster {
    pub key: ObjectKey,
    /// The BrokerCluster, as owner of other objects.
    pub owner: OwnerReference,
    /// The number of brokers outside pools.
    pub replicas: i32,
    /// In the order of their ids.
    pub pools: Vec<Pool>,
    pub migration: Option<Migration>,
    /// Whether the brokers have created the Kafka cluster. Only the status shows it.
    pub is_created: bool,
    /// Whether partitions move to new brokers.
    pub rebalances: bool,
    pub image: String,
    /// `None` if the data is deleted together with the pod.
    pub storage: Option<StorageSpec>,
    pub listeners: Vec<Listener>,
    pub security: Option<SecuritySpec>,
    pub http: Option<HttpApi>,
    pub object_storage: Option<ObjectStorageSpec>,
    /// The last phase if there is security. Only the StatefulSet shows an earlier one.
    pub phase: SecurityPhase,
    /// In the brokers' properties files.
    pub static_configs: BTreeMap<String, String>,
    pub dynamic_configs: BTreeMap<String, String>,
    pub resources: ResourcesSpec,
    /// The node label with the rack.
    pub rack_key: Option<String>,
    /// Whether the spec has the label. Otherwise nodes may lack it.
    pub needs_rack: bool,
    pub scrape_annotations: bool,
    /// The peers that may connect to [`KAFKA_PORT`]; `None` without a NetworkPolicy.
    pub clients: Option<Vec<NetworkPolicyPeer>>,
    pub pod: PodTemplateSpec,
    /// Whether a pod can be unready while its broker serves clients. Only the pods show sidecars that a webhook adds.
    pub has_sidecars: bool,
}

impl ValidatedCluster {
    /// The default for all topics in the spec.
    pub(super) fn min_insync_replicas(&self) -> usize {
        self.dynamic_configs.get(MIN_INSYNC_REPLICAS).and_then(|value| value.parse().ok()).unwrap_or(1)
    }

    pub(super) fn topic_defaults(&self) -> TopicDefaults {
        let factor =
            self.static_configs.get(REPLICATION_FACTOR).or(self.dynamic_configs.get(REPLICATION_FACTOR));
        TopicDefaults {
            replication_factor: factor.and_then(|value| value.parse().ok()).unwrap_or(1),
            min_insync_replicas: self.min_insync_replicas(),
        }
    }
}

/// The rules for a cluster that has never run. Helm creates it before the operator has updated an older definition.
pub(super) fn validate_new(spec: &BrokerClusterSpec) -> Result<(), Problem> {
    if spec.storage.is_none() && spec.temporary != Some(true) {
        let message =
            format!("{NEEDS_STORAGE}. Delete the BrokerCluster first, because storage cannot be added");
        return Err(Problem::new("InvalidStorage", message));
    }
    match &spec.security {
        Some(SecuritySpec { plaintext: None, .. }) => Err(Problem::new("InvalidSecurity", NEEDS_PLAINTEXT)),
        _ => Ok(()),
    }
}

/// `image` is the default image.
pub(crate) fn validate(
    key: ObjectKey,
    owner: OwnerReference,
    spec: &BrokerClusterSpec,
    image: &str,
) -> Result<ValidatedCluster, Problem> {
    validate_existing(key, owner, spec, image, &[])
}

/// As a dynamic config, the retention changes only after the operator has checked what it deletes. The brokers' files have it too if it
/// is longer than the default, because they apply before a restored cluster has its dynamic configs.
fn make_retention_dynamic(configs: &mut BTreeMap<String, String>) {
    for name in ["log.retention.minutes", "log.retention.hours"] {
        let Some(ms) = configs.get(name).and_then(|value| retention_in_ms(name, value)) else { continue };
        configs.entry(RETENTION_MS.to_owned()).or_insert_with(|| ms.to_string());
        if (0..=DEFAULT_RETENTION_MS).contains(&ms) {
            configs.remove(name);
        }
    }
}

/// Like [`validate`], but the listeners in the status, `existing`, keep working if they are older than two rules: they need no
/// `insecure`, and that of a single broker may have [`BROKERS_PORT`].
pub(crate) fn validate_existing(
    key: ObjectKey,
    owner: OwnerReference,
    spec: &BrokerClusterSpec,
    image: &str,
    existing: &[ListenerStatus],
) -> Result<ValidatedCluster, Problem> {
    if !is_service_name(&key.name) {
        let message =
            "the name must have at most 40 lower-case letters, digits and hyphens, and start with a letter";
        return Err(Problem::new("InvalidName", message));
    }
    let (pools, replicas) = (pools::validate(&key.name, spec)?, spec.replicas.unwrap_or(1));
    let nodes = pools::node_count(spec);
    if let Some(message) = spec.storage.as_ref().and_then(storage::why_invalid) {
        return Err(Problem::new("InvalidStorage", message));
    }
    if replicas > 1 && spec.storage.is_none() {
        let message = "several brokers need storage: without it, a broker that restarts has lost its records";
        return Err(Problem::new("InvalidStorage", message));
    }
    security::validate(spec)?;
    let mut listeners = spec.listeners.clone().unwrap_or_default();
    for route in listeners.iter_mut().filter(|listener| listener.kind == ListenerKind::TLSRoute) {
        route.bootstrap.get_or_insert_default();
    }
    validate_listeners(&listeners, nodes, existing, spec.security.is_some())
        .map_err(|message| Problem::new("InvalidListener", message))?;
    let of_pools = pools.iter().filter(|pool| pool.spec.has_role(NodeRole::Broker)).map(|pool| &pool.spec);
    let brokers = (0..replicas).chain(of_pools.flat_map(|pool| pool.first_id..pool.first_id + pool.replicas));
    validate_node_ports(&listeners, &Vec::from_iter(brokers))
        .map_err(|message| Problem::new("InvalidListener", message))?;
    let pod = spec.pod_template.clone().unwrap_or_default();
    validate_container_ports(&pod, &listeners)
        .map_err(|message| Problem::new("InvalidContainer", message))?;
    validate_environment(&pod).map_err(|message| Problem::new("InvalidEnvironment", message))?;
    object_storage::validate(spec)?;
    let of_containers = container_ports(&pod).map(|(_, port)| port.container_port);
    let mut ports = Vec::from_iter(listeners.iter().map(|listener| listener.port).chain(of_containers));
    let http = HttpApi::validate(spec, ports.iter().copied())?;
    ports.extend(http.map(|http| http.port));
    let migration = Migration::validate(&key.name, spec, ports)?;
    let mut configs =
        configs(spec).map_err(|message| Problem::new("InvalidConfig", format!("config: {message}")))?;
    if pools::broker_count(spec) >= REPLICATED_BROKERS_MIN {
        for (name, value) in REPLICATED_DEFAULTS {
            configs.entry(name.to_owned()).or_insert_with(|| value.to_owned());
        }
    }
    // Brokers reject the removal of this config (KIP-966).
    configs.entry(MIN_INSYNC_REPLICAS.to_owned()).or_insert_with(|| "1".to_owned());
    make_retention_dynamic(&mut configs);
    let (dynamic_configs, static_configs) = configs.into_iter().partition(|(name, _)| is_dynamic(name));
    Ok(ValidatedCluster {
        clients: clients(&key.namespace, spec),
        key,
        owner,
        replicas,
        pools,
        migration,
        is_created: false,
        rebalances: spec.rebalance.as_ref().and_then(|rebalance| rebalance.enabled) != Some(false),
        image: spec.image.clone().unwrap_or_else(|| image.to_owned()),
        storage: spec.storage.clone(),
        listeners,
        security: spec.security.clone(),
        http,
        object_storage: spec.object_storage.clone(),
        phase: if spec.security.is_some() { SecurityPhase::Secured } else { SecurityPhase::Preparing },
        static_configs,
        dynamic_configs,
        resources: spec.resources.clone().unwrap_or_default(),
        rack_key: match &spec.rack {
            Some(rack) => Some(rack.topology_key.clone()),
            None => (nodes > 1).then(|| ZONE.to_owned()),
        },
        needs_rack: spec.rack.is_some(),
        scrape_annotations: spec.metrics.as_ref().and_then(|metrics| metrics.scrape_annotations)
            == Some(true),
        has_sidecars: pod.sidecars.iter().flatten().next().is_some()
            || pod.init_containers.iter().flatten().any(|container| container.restart_policy.is_some()),
        pod,
    })
}

/// Whether Services can have names that start with this one (RFC 1035).
fn is_service_name(name: &str) -> bool {
    let is_valid = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '-';
    (1..=NAME_CHARS_MAX).contains(&name.len())
        && name.chars().all(is_valid)
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && !name.ends_with('-')
}

/// By default, the pods of all namespaces whose Topics and ConsumerGroups may use the cluster.
fn clients(namespace: &str, spec: &BrokerClusterSpec) -> Option<Vec<NetworkPolicyPeer>> {
    let policy = spec.network_policy.clone().unwrap_or_default();
    if policy.enabled == Some(false) {
        return None;
    }
    Some(policy.clients.unwrap_or_else(|| {
        let mut namespaces = vec![namespace.to_owned()];
        namespaces.extend(spec.allowed_namespaces.iter().flatten().cloned());
        vec![pods_of(namespaces)]
    }))
}

/// All pods of these namespaces, or with `*` of all.
pub(super) fn pods_of(namespaces: Vec<String>) -> NetworkPolicyPeer {
    let selector = match namespaces.iter().any(|name| name == "*") {
        true => LabelSelector::default(),
        false => LabelSelector {
            match_expressions: Some(vec![LabelSelectorRequirement {
                key: "kubernetes.io/metadata.name".to_owned(),
                operator: "In".to_owned(),
                values: Some(namespaces),
            }]),
            ..LabelSelector::default()
        },
    };
    NetworkPolicyPeer { namespace_selector: Some(selector), ..NetworkPolicyPeer::default() }
}

fn validate_environment(pod: &PodTemplateSpec) -> Result<(), String> {
    let mut names = BTreeSet::new();
    for variable in pod.env.iter().flatten() {
        let reason = match variable.name.as_str() {
            "POD_INDEX" => "the operator sets this variable",
            name if name.starts_with("KAFKA_") || name == "CLUSTER_ID" => "set broker configs in spec.config",
            name if !names.insert(name) => "the variable is listed twice",
            _ => continue,
        };
        return Err(format!("podTemplate.env: {}: {reason}", variable.name));
    }
    Ok(())
}

fn configs(spec: &BrokerClusterSpec) -> Result<BTreeMap<String, String>, String> {
    let is_valid = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    let mut configs = BTreeMap::new();
    for (name, value) in spec.config.iter().flatten() {
        let value = value.config_value(name)?;
        if RESERVED.contains(&name.as_str()) {
            let field = match name.split_once('.') {
                Some(("http", rest)) if rest.starts_with("api.") => "; use spec.http",
                Some(("object", _)) => "; use spec.objectStorage",
                _ => "",
            };
            return Err(format!("{name} is set by the operator{field}"));
        }
        if name.is_empty() || !name.chars().all(is_valid) {
            return Err(format!("{name:?} is not a valid name"));
        }
        if value.contains(['\n', '\r']) {
            return Err(format!("the value of {name} has several lines"));
        }
        configs.insert(name.clone(), value);
    }
    Ok(configs)
}

fn validate_listeners(
    listeners: &[Listener],
    nodes: i32,
    existing: &[ListenerStatus],
    has_security: bool,
) -> Result<(), String> {
    for (index, listener) in listeners.iter().enumerate() {
        let others = &listeners[..index];
        let exists =
            existing.iter().any(|status| status.name == listener.name && status.security_protocol.is_none());
        let reason = if [KAFKA_PORT, HTTP_PORT].contains(&listener.port)
            || listener.port == BROKERS_PORT && (nodes > 1 || !exists)
            || others.iter().any(|other| other.port == listener.port)
        {
            "the port is already in use"
        } else if ["internal", "brokers"].contains(&listener.name.as_str())
            || others.iter().any(|other| other.name == listener.name)
        {
            "the name is already in use"
        } else if listener.kind == ListenerKind::NodePort && listener.advertised_host.is_none() {
            "type NodePort needs advertisedHost"
        } else if !has_security && !listener.insecure.unwrap_or(exists) {
            "connections are neither encrypted nor authenticated, so anyone who can reach the listener can read, write \
             and delete all topics; add security: {plaintext: false}, or set insecure: true to accept that"
        } else {
            continue;
        };
        return Err(format!("listener {}: {reason}", listener.name));
    }
    Ok(())
}

/// The node port of a Service must not be that of another one.
fn validate_node_ports(listeners: &[Listener], brokers: &[i32]) -> Result<(), String> {
    let mut of_brokers = BTreeMap::new();
    for listener in listeners {
        for port in listener.node_port.iter().flat_map(|first| brokers.iter().map(move |id| first + id)) {
            if let Some(other) = of_brokers.insert(port, &listener.name) {
                return Err(format!(
                    "listener {}: node port {port} is also one of listener {other}",
                    listener.name
                ));
            }
        }
    }
    let of_bootstrap = |listener: &Listener| listener.bootstrap.as_ref()?.node_port;
    for listener in listeners {
        let Some(port) = of_bootstrap(listener) else { continue };
        let uses_port = |other: &&Listener| {
            of_brokers.get(&port) == Some(&&other.name)
                || other.name != listener.name && of_bootstrap(other) == Some(port)
        };
        if let Some(other) = listeners.iter().find(uses_port) {
            return Err(format!(
                "listener {}: bootstrap.nodePort {port} is also a node port of listener {}",
                listener.name, other.name
            ));
        }
    }
    Ok(())
}

/// All containers of a pod share its ports.
fn validate_container_ports(pod: &PodTemplateSpec, listeners: &[Listener]) -> Result<(), String> {
    for (container, port) in container_ports(pod) {
        if let Some(listener) = listeners.iter().find(|listener| listener.port == port.container_port) {
            return Err(format!(
                "podTemplate: port {} of container {} is also the port of listener {}",
                listener.port, container.name, listener.name
            ));
        }
    }
    Ok(())
}

/// Whether a config can be changed for all brokers at run time.
pub(crate) fn is_dynamic(name: &str) -> bool {
    broker_def(name).is_some_and(|def| def.update == UpdateMode::ClusterWide)
}

/// The ports of all additional containers, each with its container.
pub(super) fn container_ports(pod: &PodTemplateSpec) -> impl Iterator<Item = (&Container, &ContainerPort)> {
    let containers = pod.sidecars.iter().chain(&pod.init_containers).flatten();
    containers.flat_map(|container| container.ports.iter().flatten().map(move |port| (container, port)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(yaml: &str) -> Result<ValidatedCluster, &'static str> {
        let (key, spec) = (ObjectKey::new("shop", "main"), serde_yaml::from_str(yaml).unwrap());
        validate(key, OwnerReference::default(), &spec, "default:1").map_err(|problem| problem.reason)
    }

    #[test]
    fn configs_are_static_or_dynamic() {
        let cluster = check("config: {log.retention.ms: 1000, num.partitions: 4}").unwrap();
        let dynamic = [("log.retention.ms", "1000"), (MIN_INSYNC_REPLICAS, "1")];
        assert_eq!(cluster.dynamic_configs, dynamic.map(|(name, value)| (name.into(), value.into())).into());
        assert_eq!(cluster.static_configs, BTreeMap::from([("num.partitions".into(), "4".into())]));
        assert_eq!(cluster.image, "default:1");
    }

    #[test]
    fn a_retention_in_any_unit_is_also_dynamic() {
        let ms = |config: &str| {
            check(&format!("config: {{{config}}}")).unwrap().dynamic_configs.remove(RETENTION_MS)
        };
        assert_eq!(ms("log.retention.hours: 2").as_deref(), Some("7200000"));
        assert_eq!(ms("log.retention.hours: 2, log.retention.minutes: -1").as_deref(), Some("-1"));
        assert_eq!(ms("log.retention.hours: 2, log.retention.ms: 5").as_deref(), Some("5"));
        assert_eq!(ms(""), None);
        let is_in_files = |hours| {
            !check(&format!("config: {{log.retention.hours: {hours}}}")).unwrap().static_configs.is_empty()
        };
        assert_eq!([0, 168, 720, -1].map(is_in_files), [false, false, true, true]);
    }

    #[test]
    fn three_brokers_replicate_by_default() {
        let replication = |yaml: &str| {
            let cluster = check(&format!("storage: {{size: 1Gi}}\n{yaml}")).unwrap();
            let static_config = cluster.static_configs.get("default.replication.factor").cloned();
            (static_config, cluster.dynamic_configs.get(MIN_INSYNC_REPLICAS).cloned())
        };
        let values = |factor: &str, min: &str| (Some(factor.to_owned()), Some(min.to_owned()));
        assert_eq!(replication("replicas: 2"), (None, Some("1".to_owned())));
        assert_eq!(replication("replicas: 3"), values("3", "2"));
        let own = "replicas: 5\nconfig: {default.replication.factor: 5, min.insync.replicas: 3}";
        assert_eq!(replication(own), values("5", "3"));
    }

    #[test]
    fn specs_that_do_not_follow_the_schema_are_rejected() {
        let listener = |fields: &str| format!("listeners: [{{name: out, type: NodePort, {fields}}}]");
        let env = |names: &str| format!("podTemplate: {{env: [{names}]}}");
        for (yaml, reason) in [
            ("replicas: 0".to_owned(), "InvalidReplicas"),
            ("storage: {size: large}".to_owned(), "InvalidStorage"),
            ("replicas: 2".to_owned(), "InvalidStorage"),
            ("config: {log.dirs: /tmp}".to_owned(), "InvalidConfig"),
            ("config: {a: \"b\\nlog.dirs=/tmp\"}".to_owned(), "InvalidConfig"),
            (listener("port: 9094, insecure: true"), "InvalidListener"),
            (listener("port: 9091, advertisedHost: h, insecure: true"), "InvalidListener"),
            (listener("port: 9094, advertisedHost: h"), "InvalidListener"),
            (env("{name: A}, {name: A}"), "InvalidEnvironment"),
            (env("{name: POD_INDEX}"), "InvalidEnvironment"),
            (env("{name: KAFKA_NUM_PARTITIONS}"), "InvalidEnvironment"),
        ] {
            assert_eq!(check(&yaml).err(), Some(reason), "{yaml}");
        }
        assert!(check(&listener("port: 9094, advertisedHost: h, insecure: true")).is_ok());
        assert!(check(&env("{name: A}, {name: B}")).is_ok());
    }

    #[test]
    fn existing_listeners_need_no_insecure_and_may_have_the_port_of_several_brokers() {
        let is_valid = |replicas: i32, fields: &str| {
            let listener = format!("{{type: LoadBalancer, {fields}}}");
            let spec = format!("{{replicas: {replicas}, storage: {{size: 1Gi}}, listeners: [{listener}]}}");
            let (key, spec) = (ObjectKey::new("shop", "main"), serde_yaml::from_str(&spec).unwrap());
            let existing = [ListenerStatus { name: "old".into(), ..ListenerStatus::default() }];
            validate_existing(key, OwnerReference::default(), &spec, "", &existing).is_ok()
        };
        assert!(is_valid(1, "name: old, port: 9091") && is_valid(3, "name: old, port: 9094"));
        assert!(!is_valid(3, "name: old, port: 9091, insecure: true"));
        assert!(!is_valid(1, "name: old, port: 9094, insecure: false"));
        assert!(
            !is_valid(1, "name: new, port: 9094") && !is_valid(1, "name: new, port: 9091, insecure: true")
        );
    }

    #[test]
    fn ports_are_used_once() {
        let spec = |replicas: i32, bootstrap: i32, sidecar: i32| {
            let common = "type: NodePort, advertisedHost: h, insecure: true";
            format!(
                "{{replicas: {replicas}, storage: {{size: 1Gi}}, listeners: [
                    {{name: a, port: 9094, {common}, nodePort: 30001, bootstrap: {{nodePort: 30000}}}},
                    {{name: b, port: 9095, {common}, bootstrap: {{nodePort: {bootstrap}}}}}],
                  podTemplate: {{sidecars: [{{name: s, image: i, ports: [{{containerPort: {sidecar}}}]}}]}}}}"
            )
        };
        assert_eq!(check(&spec(3, 30004, 8080)).err(), None);
        assert_eq!(check(&spec(4, 30004, 8080)).err(), Some("InvalidListener"));
        assert_eq!(check(&spec(3, 30000, 8080)).err(), Some("InvalidListener"));
        assert_eq!(check(&spec(3, 30004, 9095)).err(), Some("InvalidContainer"));
    }

    #[test]
    fn clients_are_by_default_the_pods_of_allowed_namespaces() {
        let clients = |yaml: &str| check(yaml).unwrap().clients.map(|clients| json!(clients));
        let named = |names: &[&str]| {
            let name = json!({ "key": "kubernetes.io/metadata.name", "operator": "In", "values": names });
            Some(json!([{ "namespaceSelector": { "matchExpressions": [name] } }]))
        };
        assert_eq!(clients("{}"), named(&["shop"]));
        assert_eq!(clients("allowedNamespaces: [billing]"), named(&["shop", "billing"]));
        assert_eq!(clients("allowedNamespaces: [billing, '*']"), Some(json!([{ "namespaceSelector": {} }])));
        let own = "networkPolicy: {clients: [{ipBlock: {cidr: 10.0.0.0/8}}]}";
        assert_eq!(clients(own), Some(json!([{ "ipBlock": { "cidr": "10.0.0.0/8" } }])));
        assert_eq!(clients("networkPolicy: {enabled: false}"), None);
    }

    #[test]
    fn names_are_those_of_services() {
        let is_valid = is_service_name;
        assert!(is_valid("main") && is_valid("m-2") && is_valid(&"m".repeat(40)));
        for name in ["main.v2", "2main", "main-", "Main", "", &"m".repeat(41)] {
            assert!(!is_valid(name), "{name}");
        }
    }
}
