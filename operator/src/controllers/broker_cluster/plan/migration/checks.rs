//! What stands in the way of a migration. Each finding has its remedy.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::Timestamp;
use millrace_crds::{BrokerClusterSpec, MigrationAuthorization, MigrationSpec};
use millrace_metadata::config::{ConfigDef, broker_def};
use millrace_metadata::image::METADATA_VERSION;
use millrace_metadata::migration::{COORDINATOR_SETTINGS, record_settings};
use serde_json::{Value, json};

use crate::certificates::DAY;
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::children::Children;
use crate::controllers::broker_cluster::migration::{KAFKA_TOO_OLD, Migration, StoredMove, adopted};
use crate::controllers::broker_cluster::plan::configs;
use crate::controllers::broker_cluster::plan::secrets::Certificates;
use crate::controllers::broker_cluster::plan::survey::{MixedCluster, Survey};
use crate::controllers::broker_cluster::validate::is_dynamic;

/// The last `metadata.version` of Kafka 4.1, which is the first release that can make a static quorum dynamic.
const KAFKA_4_1: i16 = 27;
/// In seconds.
const CA_VALIDITY_MIN: u64 = 14 * DAY;
/// Broker configs that decide which topics are created. `millrace migrate` copies them instead.
const OF_NEW_TOPICS: [&str; 6] = [
    "auto.create.topics.enable",
    "default.replication.factor",
    "delete.topic.enable",
    "num.partitions",
    "offsets.topic.num.partitions",
    "transaction.state.log.num.partitions",
];
const PAUSE_ANNOTATION: &str = "strimzi.io/pause-reconciliation";

/// Where the spec would give clients other rights than Kafka does, or keep other records.
pub(super) fn differences(
    cluster: &ValidatedCluster,
    spec: &BrokerClusterSpec,
    migration: &Migration,
    survey: &Survey,
) -> Vec<String> {
    let Some(kafka) = &survey.kafka else {
        return vec![format!(
            "this namespace has no Kafka {}; correct spec.migration.strimzi",
            migration.spec.strimzi
        )];
    };
    let mut findings = resource(migration, kafka);
    let has_peers = migration.listeners().any(|listener| listener.network_policy_peers.is_some());
    if survey.has_network_policy != cluster.clients.is_some() {
        let (has, enabled) = if survey.has_network_policy { ("has", true) } else { ("has not", false) };
        findings.push(format!(
            "Strimzi {has} created a NetworkPolicy; set spec.networkPolicy.enabled to {enabled}"
        ));
    } else if survey.has_network_policy
        && has_peers
        && spec.network_policy.as_ref().is_none_or(|it| it.clients.is_none())
    {
        findings.push("Kafka's users could log in on Millrace's own ports from other pods; set spec.networkPolicy.clients".to_owned());
    }
    findings.extend(survey.cluster.iter().flat_map(|mixed| settings(cluster, mixed)));
    findings
}

/// Neither operator renews a CA during the migration.
pub(super) fn expiry(certificates: &Certificates, now: u64) -> Option<String> {
    let cas = [&certificates.cluster_ca, &certificates.users_ca].map(|ca| ca.active.certificate());
    let ca = cas.into_iter().find(|ca| ca.not_after < now + CA_VALIDITY_MIN)?;
    Some(format!(
        "the CA {} expires within two weeks; let Strimzi renew it before the brokers join",
        ca.subject
    ))
}

/// What else has to change first.
pub(super) fn obstacles(
    cluster: &ValidatedCluster,
    children: &Children,
    migration: &Migration,
    survey: &Survey,
) -> Vec<String> {
    let name = &migration.spec.strimzi;
    let mut findings =
        Vec::from_iter(survey.kafka.as_ref().and_then(|kafka| pause(name, kafka, migration.has_joined())));
    if survey.has_entity_operator {
        findings.push(format!(
            "Strimzi's Topic and User Operators would remove throttles and change replicas; when the Kafka is paused, run \
             kubectl scale deployment {name}-entity-operator --replicas=0"
        ));
    }
    if let Ok(mixed) = &survey.cluster {
        findings.extend(node_ids(cluster, children, migration, mixed));
        findings.extend(unsupported(mixed));
        findings.extend(partitions(cluster, &migration.state.moves, mixed));
    }
    findings
}

/// The addresses of Kafka's controllers.
pub(super) fn controllers(mixed: &MixedCluster) -> Vec<String> {
    let names = ["controller.quorum.voters", "controller.quorum.bootstrap.servers"];
    let lists = mixed
        .configs
        .values()
        .take(1)
        .flat_map(|configs| names.into_iter().filter_map(|name| configs.get(name)));
    let entries = lists.flat_map(|list| list.split(',')).filter_map(|entry| entry.rsplit('@').next());
    entries.map(str::trim).filter(|address| !address.is_empty()).map(str::to_owned).collect()
}

/// The condition shows that Strimzi's last reconciliation has ended, but only if it is not older than the annotation. That of an
/// earlier pause remains during the whole reconciliation that follows it.
fn pause(name: &str, kafka: &Value, has_joined: bool) -> Option<String> {
    let (metadata, mut conditions) =
        (&kafka["metadata"], kafka["status"]["conditions"].as_array().into_iter().flatten());
    let namespace = metadata["namespace"].as_str().unwrap_or_default();
    let paused = conditions
        .find(|condition| condition["type"] == "ReconciliationPaused" && condition["status"] == "True");
    let Some(paused) = paused.filter(|_| metadata["annotations"][PAUSE_ANNOTATION] == "true") else {
        return Some(format!(
            "Strimzi would unregister Millrace's brokers; pause it, also in Git, and wait until it confirms that: \
             kubectl -n {namespace} annotate --overwrite kafka {name} {PAUSE_ANNOTATION}=true"
        ));
    };
    let time = |value: &Value| value.as_str()?.parse::<Timestamp>().ok();
    // The annotation has had its value at least since the last change by each of its managers.
    let (field, managers) =
        (format!("f:{PAUSE_ANNOTATION}"), metadata["managedFields"].as_array().into_iter().flatten());
    let managers =
        managers.filter(|manager| manager["fieldsV1"]["f:metadata"]["f:annotations"][&field].is_object());
    let annotated = managers.filter_map(|manager| time(&manager["time"])).min();
    // Any other change by a manager moves its time too, which must not stop the moves.
    (!has_joined && time(&paused["lastTransitionTime"]) < annotated).then(|| {
        format!(
            "the condition ReconciliationPaused may be from an earlier pause, so Strimzi may still be reconciling; to let it \
             confirm the pause again within minutes, keep its operator running, and run: kubectl -n {namespace} patch kafka {name} --subresource=status \
             --type=merge -p '{}'",
            json!({ "status": { "conditions": [] } })
        )
    })
}

fn resource(migration: &Migration, kafka: &Value) -> Vec<String> {
    let (spec, (theirs, mut findings)) = (&migration.spec, adopted(kafka));
    // Later, the pause must not end, and a change that is taken back raises the generation again.
    if !migration.has_joined() && kafka["status"]["observedGeneration"] != kafka["metadata"]["generation"] {
        findings.push(
            "Strimzi has not applied the spec of the Kafka; it does so only while it is not paused"
                .to_owned(),
        );
    }
    let listeners = |spec: &MigrationSpec| {
        BTreeMap::from_iter(spec.listeners.iter().flatten().map(|it| (it.name.clone(), it.clone())))
    };
    if listeners(spec) != listeners(&theirs) {
        findings.push(format!(
            "the listeners must be Kafka's; set spec.migration.listeners to {}",
            json!(theirs.listeners)
        ));
    }
    let rules = |it: &MigrationAuthorization| {
        (
            BTreeSet::from_iter(it.super_users.iter().flatten().cloned()),
            it.allow_everyone_if_no_acl_found == Some(true),
        )
    };
    if spec.authorization.as_ref().map(rules) != theirs.authorization.as_ref().map(rules) {
        let wanted = json!(theirs.authorization);
        findings
            .push(format!("the authorization must be Kafka's; set spec.migration.authorization to {wanted}"));
    }
    findings
}

/// Until the nodes join, all ids in the cluster are Kafka's, except those for which this cluster has a volume.
fn node_ids(
    cluster: &ValidatedCluster,
    children: &Children,
    migration: &Migration,
    mixed: &MixedCluster,
) -> Option<String> {
    let used = mixed.brokers.iter().map(|it| it.node.id).chain(mixed.quorum.voters.keys().copied());
    let is_new = |id: &i32| {
        cluster.has_node(*id) && !children.has_data(cluster, *id) && !children.nodes().any(|it| it == *id)
    };
    let id = used.filter(is_new).min().filter(|_| !migration.has_joined())?;
    Some(format!(
        "Kafka has a node with the id {id}; set replicas to 0, and use only pools with other ids. A firstId cannot \
         change, so give such a pool a new name too"
    ))
}

fn unsupported(mixed: &MixedCluster) -> Vec<String> {
    let mut findings = Vec::new();
    if mixed
        .features
        .iter()
        .any(|feature| feature.name == METADATA_VERSION && *feature.supported.end() < KAFKA_4_1)
    {
        findings.push(KAFKA_TOO_OLD.to_owned());
    }
    let obstacles = mixed.kafka.obstacles().into_iter();
    findings.extend(obstacles.map(|obstacle| format!("{}; {}", obstacle.problem, obstacle.remedy)));
    findings.extend(mixed.unread_formats.clone());
    findings
}

/// The first of these configs that has a value, and that value in the unit of `def`.
fn effective<'a>(
    def: &ConfigDef,
    value_of: impl Fn(&str) -> Option<&'a String>,
) -> Option<(&'static str, &'a String, String)> {
    let names = def.synonyms.iter().map(|it| (it.name, Some(it.unit))).chain([(def.name, None)]);
    names.into_iter().find_map(|(name, unit)| {
        let value = value_of(name).filter(|value| !value.is_empty())?;
        let text = unit.map_or_else(|| value.clone(), |unit| unit.convert(value));
        Some((name, value, def.parse(&text).map_or(text, |parsed| parsed.to_string())))
    })
}

/// Millrace's brokers must accept and keep the same records as Kafka's.
fn settings(cluster: &ValidatedCluster, mixed: &MixedCluster) -> BTreeSet<String> {
    let of_brokers = OF_NEW_TOPICS.into_iter().chain(COORDINATOR_SETTINGS).filter_map(broker_def);
    let (mut findings, own) = (BTreeSet::new(), |name: &str| {
        cluster.static_configs.get(name).or(cluster.dynamic_configs.get(name))
    });
    let remedy = |name: &str, value: &str| format!("Kafka has {name}={value}; set that in spec.config");
    for def in record_settings().chain(of_brokers) {
        let ours =
            effective(def, own).map(|(.., value)| value).or_else(|| Some(def.default_value()?.to_string()));
        let theirs = mixed.configs.values().filter_map(|configs| effective(def, |name| configs.get(name)));
        findings.extend(
            theirs
                .filter(|(.., value)| Some(value) != ours.as_ref())
                .map(|(name, value, _)| remedy(name, value)),
        );
    }
    // The operator would change these when the migration is complete.
    let mut changes = configs::changes(&cluster.dynamic_configs, &mixed.dynamic_configs);
    changes.retain(|change| is_dynamic(&change.name));
    findings.extend(changes.iter().filter_map(|change| Some(remedy(&change.name, change.from.as_ref()?))));
    findings
}

/// Replicas on Millrace's brokers are left out, because the moves wait for those.
fn partitions(cluster: &ValidatedCluster, moves: &[StoredMove], mixed: &MixedCluster) -> Vec<String> {
    let own = BTreeSet::from_iter(moves.iter().map(StoredMove::partition));
    let is_down = |id: &i32| mixed.brokers.iter().all(|it| it.node.id != *id || it.is_fenced);
    let behind = mixed.partitions.iter().filter(|one| !own.contains(&one.partition)).find_map(|one| {
        let mut of_kafka = one.replicas.iter().filter(|id| !cluster.has_node(**id));
        let broker = of_kafka.find(|id| !one.isr.contains(id) || is_down(id))?;
        Some(format!(
            "the replica of {} on broker {broker} is not in sync; start that broker, and wait",
            one.partition
        ))
    });
    let moving = mixed.moving.keys().find(|partition| !own.contains(partition));
    let moving =
        moving.map(|partition| format!("another client is moving {partition}; wait until it has moved"));
    behind.into_iter().chain(moving).collect()
}
