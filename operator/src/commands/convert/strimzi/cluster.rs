//! Converts a Kafka and its KafkaNodePools to a BrokerCluster.

use std::collections::BTreeSet;

use millrace_metadata::config::MIN_INSYNC_REPLICAS;
use millrace_metadata::migration::{Check, KafkaCluster};
use serde_json::{Value, json};

use super::Difference::{Logins, Network, Permissions};
use super::Severity::{self, Differs, Note};
use super::listeners::{self, Listeners, Services};
use super::nodes::Nodes;
use super::source::Source;
use super::{Input, configs, selectors, unless_empty, user, watched_namespace};
use crate::controllers::broker_cluster::migration;
use crate::model::names;

const REPLICATION_FACTOR: &str = "default.replication.factor";

pub(super) fn convert<'a>(kafka: &mut Source<'a>, pools: &mut [Source<'a>], input: &Input<'_>) -> Value {
    let (old_name, is_takeover) = (kafka.manifest.key().name, input.options.is_takeover);
    let name = input.new_name(&old_name);
    let mut nodes = Nodes::read(kafka, pools, name == old_name);
    let (resources, pod_template) = (nodes.shared("resources", Note), nodes.pod_template());
    // They may make a load balancer internal.
    let of_brokers = nodes.shared("template.perPodService.metadata.annotations", Differs(Network));
    let (mut spec, replicas) = nodes.into_shape(is_takeover);
    (spec["resources"], spec["podTemplate"]) = (unless_empty(resources), unless_empty(pod_template));
    if is_takeover {
        take_over(kafka, &mut spec);
    } else {
        let of_bootstrap = kafka.take("spec.kafka.template.externalBootstrapService.metadata.annotations");
        let services =
            Services { replicas, node_host: input.options.node_host.as_deref(), of_brokers, of_bootstrap };
        add_listeners(kafka, &mut spec, &services, input, name == old_name);
        let service = names::bootstrap_service(&name);
        kafka.note(
            "metadata.name",
            format!("clients connect to the Service {service} instead of {old_name}-kafka-bootstrap"),
        );
    }
    selectors::translate(kafka, pools, &name, &mut spec);
    let has_security = !spec["security"].is_null();
    spec["config"] = configs::of_brokers(kafka, has_security, is_takeover);
    if replicas >= 3 {
        // Strimzi's default. With ours, a topic with two replicas would stop while a broker restarts.
        if spec["config"][MIN_INSYNC_REPLICAS].is_null() {
            spec["config"][MIN_INSYNC_REPLICAS] = json!(1);
        }
        if spec["config"][REPLICATION_FACTOR].is_null() && is_takeover {
            spec["config"][REPLICATION_FACTOR] = json!(1);
        } else if spec["config"][REPLICATION_FACTOR].is_null() {
            kafka.note("spec.kafka.config", "default.replication.factor is 3 instead of 1");
        }
    }
    configs::note_lost_protections(
        kafka,
        "spec.kafka.config",
        &spec["config"],
        replicas.try_into().unwrap_or(0),
    );
    spec["config"] = unless_empty(spec["config"].take());
    spec["allowedNamespaces"] = allowed_namespaces(kafka, has_security);
    kafka.take_as("spec.kafka.rack.type", |it| (it == "topology-label").then_some(()));
    spec["rack"] = unless_empty(json!({ "topologyKey": kafka.take("spec.kafka.rack.topologyKey") }));
    let mut cluster = kafka.resource("BrokerCluster", spec);
    cluster["metadata"]["name"] = json!(name);
    if let Some(annotations) = cluster["metadata"]["annotations"].as_object_mut().filter(|_| is_takeover) {
        // The Kafka is paused so that the operator can work.
        annotations.remove(millrace_crds::PAUSE_ANNOTATION);
        cluster["metadata"]["annotations"] = unless_empty(cluster["metadata"]["annotations"].take());
    }
    cluster
}

/// The nodes serve Kafka's own listeners, with its CAs and ACLs.
fn take_over(kafka: &mut Source<'_>, spec: &mut Value) {
    report_obstacles(kafka);
    let (adopted, findings) = migration::adopted(&kafka.manifest.value);
    findings.into_iter().for_each(|finding| kafka.remark(Severity::Error, "spec.kafka", finding));
    for path in ["listeners", "authorization"] {
        kafka.take(&format!("spec.kafka.{path}"));
    }
    let has_peers =
        adopted.listeners.iter().flatten().any(|listener| listener.network_policy_peers.is_some());
    if has_peers {
        kafka.note(
            "spec.kafka.listeners",
            "no client can connect to Millrace's own ports until you set networkPolicy.clients",
        );
    }
    spec["networkPolicy"] =
        json!({ "clients": if has_peers { json!([]) } else { json!([{ "namespaceSelector": {} }]) } });
    spec["security"] = json!({ "plaintext": false, "serviceAccountTokens": false });
    spec["migration"] = json!(adopted);
    spec["migration"]["step"] = json!("Check");
}

/// Reports what would block the operator, as far as the resource shows it.
fn report_obstacles(kafka: &mut Source<'_>) {
    // Strimzi ignores a spec.zookeeper that is left after its own migration.
    let uses_zookeeper = match kafka.get("status.kafkaMetadataState").as_str() {
        Some(state) => state != "KRaft",
        None => {
            !kafka.get("spec.zookeeper").is_null()
                && kafka.get("metadata.annotations")["strimzi.io/kraft"] != "enabled"
        }
    };
    if uses_zookeeper {
        kafka.fail(
            "spec.zookeeper",
            "a cluster that uses ZooKeeper cannot be taken over; let Strimzi migrate it to KRaft first",
        );
    }
    let old_metadata = "Millrace needs the metadata version 3.9 or later; raise spec.kafka.metadataVersion";
    for (paths, oldest, message) in [
        (["spec.kafka.version", "status.kafkaVersion"], (4, 1), migration::KAFKA_TOO_OLD),
        (["spec.kafka.metadataVersion", "status.kafkaMetadataVersion"], (3, 9), old_metadata),
    ] {
        let is_old = |path: &&str| release(kafka.get(path)).is_some_and(|release| release < oldest);
        if let Some(path) = paths.into_iter().find(is_old) {
            kafka.fail(path, message);
        }
    }
    let mut cluster = KafkaCluster::default();
    let configs = kafka.get("spec.kafka.config").as_object().into_iter().flatten();
    cluster
        .settings
        .extend(configs.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))));
    // Plug-ins are reported together with those in Strimzi's own fields.
    for obstacle in cluster.obstacles().into_iter().filter(|obstacle| obstacle.check != Check::PlugIns) {
        kafka.remark(
            Severity::Error,
            "spec.kafka.config",
            format!("{}; {}", obstacle.problem, obstacle.remedy),
        );
    }
}

/// The major and minor number of a version such as `4.0.1` or `3.9-IV0`. YAML reads `4.0` as a number.
fn release(version: &Value) -> Option<(u32, u32)> {
    let text = version.as_str().map_or_else(|| version.to_string(), str::to_owned);
    let mut numbers = text.split(['.', '-']);
    Some((numbers.next()?.parse().ok()?, numbers.next().unwrap_or("0").parse().ok()?))
}

fn add_listeners(
    kafka: &mut Source<'_>,
    spec: &mut Value,
    services: &Services<'_>,
    input: &Input<'_>,
    keeps_name: bool,
) {
    let listeners = listeners::convert(kafka, services);
    let security = security(kafka, &listeners, input, keeps_name);
    let uses_ids = |listener: &Value| {
        ["nodePort", "advertisedPort", "brokers"].iter().any(|field| !listener[*field].is_null())
            || listener.to_string().contains("{broker}")
    };
    if spec["replicas"] != services.replicas && listeners.outside.iter().any(uses_ids) {
        let message = "the brokers of pools have other ids than in Strimzi, and so other host names, ports and annotations";
        kafka.differs(Network, "spec.kafka.listeners", message);
    }
    // Without security, only the NetworkPolicy can close port 9092.
    let clients =
        if listeners.clients.is_null() && security.is_null() { json!([]) } else { listeners.clients };
    spec["security"] = security;
    spec["listeners"] = unless_empty(Value::Array(listeners.outside));
    spec["networkPolicy"] = unless_empty(json!({ "clients": clients }));
}

/// Null if nothing needs it.
fn security(kafka: &mut Source<'_>, listeners: &Listeners, input: &Input<'_>, keeps_name: bool) -> Value {
    const PATH: &str = "spec.kafka.authorization";
    let users =
        Vec::from_iter(input.members(kafka.manifest, "KafkaUser").into_iter().map(user::strimzi_name));
    let has_authorization = !kafka.get(PATH).is_null();
    if !has_authorization && !listeners.need_security && users.is_empty() {
        return Value::Null;
    }
    let mut allows_anonymous = !has_authorization;
    if !has_authorization && listeners.have_anonymous {
        kafka.differs(Permissions, PATH, "clients without a login can still use topics and groups, but cannot change users, ACLs or brokers");
    } else if kafka.take_as("spec.kafka.authorization.type", |it| (it == "simple").then_some(())).is_some() {
        for path in kafka.items("spec.kafka.authorization.superUsers") {
            match kafka.text(&path) {
                Some("ANONYMOUS") => {
                    allows_anonymous = true;
                    kafka.differs(Permissions, &path, "clients without a login can use topics and groups, but cannot change users, ACLs or brokers");
                }
                Some(name) if !users.iter().any(|user| user == name) => {
                    kafka.differs(
                        Permissions,
                        &path,
                        format!("there are no super users; give {name} a User with ACLs"),
                    );
                }
                _ => {}
            }
        }
    } else if has_authorization {
        kafka.reject(
            Differs(Permissions),
            PATH,
            "Millrace has only Kafka's ACLs, so users may do only what their Users list",
        );
    }
    let mut security = json!({
        "anonymous": (!allows_anonymous).then_some("None"),
        "plaintext": listeners.have_plaintext,
        "serviceAccountTokens": false,
        "alternativeNames": unless_empty(json!(listeners.alternative_names)),
    });
    let name = kafka.manifest.key().name;
    for (theirs, ours, of) in
        [("clusterCa", "clusterCaSecret", "cluster"), ("clientsCa", "usersCaSecret", "clients")]
    {
        let path = format!("spec.{theirs}.generateCertificateAuthority");
        if kafka.take_as(&path, Value::as_bool) == Some(false) {
            let secret = format!("{name}-own-{of}-ca");
            kafka.note(&path, format!("create the Secret {secret} with your CA in tls.crt and tls.key"));
            security[ours] = json!(secret);
        }
    }
    if listeners.show_cluster_ca && security["clusterCaSecret"].is_null() {
        kafka.differs(
            Logins,
            "spec.clusterCa",
            "clients must trust a new CA, unless you put Strimzi's into security.clusterCaSecret",
        );
    }
    if keeps_name {
        let secret = names::ca_secret(&name, "cluster");
        kafka.note(
            "metadata.name",
            format!("Strimzi also has a Secret {secret}; use --rename to run both in one namespace"),
        );
    }
    security
}

fn allowed_namespaces(kafka: &mut Source<'_>, has_security: bool) -> Value {
    let (manifest, mut allowed) = (kafka.manifest, BTreeSet::new());
    kafka.take("spec.entityOperator.userOperator.secretPrefix");
    for (kind, operator) in [("KafkaTopic", "topicOperator"), ("KafkaUser", "userOperator")] {
        let path = format!("spec.entityOperator.{operator}.watchedNamespace");
        kafka.take(&path);
        let Some(namespace) = watched_namespace(manifest, kind) else { continue };
        allowed.insert(namespace);
        if has_security {
            let message = format!(
                "namespace {namespace} can use only its own topics and groups; assign prefixes in security.users"
            );
            kafka.differs(Permissions, &path, message);
        }
    }
    unless_empty(json!(allowed))
}
