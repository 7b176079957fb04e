//! What `spec.migration` and `spec.inherited` mean: Strimzi's names, what the nodes adopt from its Kafka, and the state of the migration.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::{Move, TopicPartition};
use millrace_crds::{
    BrokerCluster, BrokerClusterSpec, ListenerLogin, MigrationAuthorization, MigrationListener,
    MigrationPhase, MigrationSpec, MigrationStep,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::ValidatedCluster;
use crate::model::names::{self, BROKERS_PORT};
use crate::model::problem::Problem;
use crate::model::resource::ObjectKey;

/// Nodes find each other's listeners by name, so these names remain after the migration.
pub(crate) const REPLICATION_LISTENER: &str = "REPLICATION-9091";
pub(crate) const CONTROLLER_LISTENER: &str = "CONTROLPLANE-9090";
pub(crate) const CONTROLLER_PORT: i32 = 9090;
/// Of all certificates of Strimzi's cluster CA.
pub(crate) const ORGANIZATION: &str = "io.strimzi";
/// The common name and the organization of the operator's certificate, which is a super user on Kafka's nodes.
pub(crate) const OPERATOR: (&str, &str) = ("cluster-operator", ORGANIZATION);
pub(crate) const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
pub(crate) const KAFKA_TOO_OLD: &str =
    "the controllers of Kafka before 4.1 cannot be replaced; upgrade to Kafka 4.1 or later";
/// Kafka's listeners usually have the ports of Millrace's own, so they get higher ones in the pods.
const PORT_OFFSET: i32 = 10_000;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Migration {
    pub spec: MigrationSpec,
    pub state: State,
}

/// In the ConfigMap `CLUSTER-migration`, which is written before the changes that it describes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct State {
    /// The name of the Kafka.
    pub strimzi: String,
    pub phase: MigrationPhase,
    /// The addresses of Kafka's controllers, until they have left the quorum.
    pub controllers: Vec<String>,
    /// The ids of Kafka's nodes, until they have left the cluster.
    pub kafka_nodes: BTreeSet<i32>,
    /// The moves in progress. These partitions have their old and their new replicas, and only this list says which are which.
    pub moves: Vec<StoredMove>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredMove {
    pub topic: String,
    pub partition: i32,
    pub from: Vec<i32>,
    pub to: Vec<i32>,
}

impl StoredMove {
    pub(crate) fn partition(&self) -> TopicPartition {
        TopicPartition::new(self.topic.as_str(), self.partition)
    }

    /// The replicas while the partition is copied. The preferred leader does not change yet.
    pub(crate) fn both(&self) -> Vec<i32> {
        self.from.iter().chain(self.to.iter().filter(|id| !self.from.contains(id))).copied().collect()
    }
}

impl From<Move> for StoredMove {
    fn from(Move { partition, from, to, .. }: Move) -> Self {
        Self { topic: partition.topic.to_string(), partition: partition.partition, from, to }
    }
}

impl Migration {
    /// `used_ports` are those of the listeners, containers and HTTP API of the spec.
    pub(super) fn validate(
        cluster: &str,
        spec: &BrokerClusterSpec,
        mut used_ports: Vec<i32>,
    ) -> Result<Option<Self>, Problem> {
        let Some(migration) = &effective_spec(spec) else { return Ok(None) };
        let listeners = || migration.listeners.iter().flatten();
        used_ports.extend(listeners().map(pod_port).chain([CONTROLLER_PORT]));
        let mut distinct = BTreeSet::new();
        let security = spec.security.as_ref();
        let reason = if migration.strimzi == cluster {
            "the BrokerCluster needs another name than the Kafka, because their Secrets would have the same names".to_owned()
        } else if spec.storage.is_none() {
            "it needs spec.storage".to_owned()
        } else if security.is_none_or(|it| it.plaintext.is_none() || it.service_account_tokens.is_none()) {
            "set security.plaintext and security.serviceAccountTokens; with false, no other clients can connect than to Kafka"
                .to_owned()
        } else if security.is_some_and(|it| it.anonymous.is_some()) {
            "remove security.anonymous, because Kafka's ACLs decide what clients without a login may do"
                .to_owned()
        } else if let Some(one) =
            listeners().find(|it| it.login == Some(ListenerLogin::Certificate) && !it.tls)
        {
            format!("listener {}: login Certificate needs tls", one.name)
        } else if let Some(port) = used_ports.iter().find(|port| !distinct.insert(**port)) {
            format!(
                "the pods need port {port} twice; Kafka's listeners get a port that is {PORT_OFFSET} higher"
            )
        } else {
            return Ok(Some(Self { spec: migration.clone(), state: State::default() }));
        };
        let field = if spec.inherited.is_some() { "inherited" } else { "migration" };
        Err(Problem::new("InvalidMigration", format!("{field}: {reason}")))
    }

    /// Whether Millrace's nodes may have joined. Before that, the CAs follow Strimzi's Secrets.
    pub(crate) fn has_joined(&self) -> bool {
        !matches!(self.state.phase, MigrationPhase::Checking | MigrationPhase::Returned)
    }

    /// Whether the user has confirmed the last step.
    pub(crate) fn is_confirmed(&self) -> bool {
        matches!(self.state.phase, MigrationPhase::Finishing | MigrationPhase::Completed)
    }

    pub(crate) fn listeners(&self) -> impl Iterator<Item = &MigrationListener> {
        self.spec.listeners.iter().flatten()
    }

    pub(crate) fn bootstrap_service(&self) -> String {
        bootstrap_service(&self.spec)
    }

    /// The Secrets with the certificate and the key of a CA. `of` is `cluster` or `clients`.
    pub(crate) fn ca_secrets(&self, of: &str) -> [String; 2] {
        ["-cert", ""].map(|suffix| format!("{}-{of}-ca{suffix}", self.spec.strimzi))
    }

    /// Selects the pods of one of Strimzi's components: `kafka` or `entity-operator`.
    pub(crate) fn selector(&self, component: &str) -> BTreeMap<String, String> {
        let name = &self.spec.strimzi;
        [("cluster", name.clone()), ("kind", "Kafka".to_owned()), ("name", format!("{name}-{component}"))]
            .map(|(label, value)| (format!("strimzi.io/{label}"), value))
            .into()
    }

    /// The value of `super.users`; `None` without authorization. Strimzi's Topic and User Operators are not among them.
    pub(crate) fn super_users(&self) -> Option<String> {
        let own = self.spec.authorization.as_ref()?.super_users.iter().flatten().cloned();
        let components =
            ["kafka", "kafka-exporter", "cruise-control"].map(|it| format!("{}-{it}", self.spec.strimzi));
        let components = components.into_iter().chain([OPERATOR.0.to_owned()]);
        let all = components.map(|name| format!("CN={name},O={ORGANIZATION}")).chain(own);
        Some(Vec::from_iter(all.map(|name| format!("User:{name}"))).join(";"))
    }
}

impl ValidatedCluster {
    /// Whether the cluster of `spec.migration` may still have nodes of Kafka.
    pub(crate) fn is_migrating(&self) -> bool {
        self.migration.as_ref().is_some_and(|migration| migration.state.phase != MigrationPhase::Completed)
    }
}

/// `spec.migration`, or `spec.inherited` as a finished migration, which gives the nodes the same settings.
pub(crate) fn effective_spec(spec: &BrokerClusterSpec) -> Option<MigrationSpec> {
    let inherited = spec.inherited.clone().map(|inherited| MigrationSpec {
        strimzi: inherited.strimzi,
        step: Some(MigrationStep::Finish),
        listeners: inherited.listeners,
        authorization: inherited.authorization,
    });
    spec.migration.clone().or(inherited)
}

/// Whether a cluster that has not joined Kafka starts on its own. A takeover cannot begin with a backup, so a manifest with
/// Finish and a restore is that of a complete one.
pub(super) fn starts_without_kafka(spec: &BrokerClusterSpec) -> bool {
    let is_finished =
        spec.migration.as_ref().is_some_and(|migration| migration.step == Some(MigrationStep::Finish));
    spec.inherited.is_some()
        || is_finished && spec.object_storage.as_ref().is_some_and(|store| store.restore.is_some())
}

/// The ConfigMap with the [`State`], and the NetworkPolicy for Kafka's pods.
pub(crate) fn object_name(cluster: &str) -> String {
    format!("{cluster}-migration")
}

/// The common name in the certificates of all nodes.
pub(crate) fn node_name(spec: &MigrationSpec) -> String {
    format!("{}-kafka", spec.strimzi)
}

fn bootstrap_service(spec: &MigrationSpec) -> String {
    format!("{}-kafka-bootstrap", spec.strimzi)
}

/// The port of one of Kafka's listeners in Millrace's pods.
pub(crate) fn pod_port(listener: &MigrationListener) -> i32 {
    listener.port + PORT_OFFSET
}

/// Where the operator reaches the brokers of both kinds; `None` unless the status shows a migration that is not complete.
pub(crate) fn operator_address(key: &ObjectKey, cluster: &BrokerCluster) -> Option<String> {
    let status = cluster.status.as_ref().and_then(|status| status.migration.as_ref());
    let spec = cluster
        .spec
        .migration
        .as_ref()
        .filter(|_| status.is_none_or(|it| it.phase != MigrationPhase::Completed))?;
    Some(names::service_address(&bootstrap_service(spec), &key.namespace, BROKERS_PORT))
}

/// The listeners and the authorization of a Kafka resource, and a finding for each thing that Millrace's nodes cannot adopt.
pub(crate) fn adopted(kafka: &Value) -> (MigrationSpec, Vec<String>) {
    let (spec, mut findings) = (&kafka["spec"]["kafka"], Vec::new());
    let mut listeners = Vec::new();
    for listener in spec["listeners"].as_array().into_iter().flatten() {
        match adopted_listener(listener) {
            Ok(adopted) => listeners.push(adopted),
            Err(reason) => findings.push(format!(
                "Millrace's brokers cannot serve Kafka's listener {}, because {reason}; move its clients to another listener, \
                 and remove it",
                listener["name"].as_str().unwrap_or_default()
            )),
        }
    }
    let config = spec["config"].as_object().into_iter().flatten().map(|(name, _)| name);
    let is_class = |name: &&String| name.ends_with(".class") || name.ends_with(".class.name");
    let classes = config
        .filter(is_class)
        .filter(|it| *it != "replica.selector.class" && !it.starts_with("config.providers."));
    let plug_ins = ["tieredStorage", "quotas"].into_iter().filter(|field| !spec[*field].is_null());
    let authorizer =
        spec["authorization"]["type"].as_str().filter(|kind| *kind != "simple").map(|_| "authorization");
    for field in
        classes.map(|name| format!("config: {name}")).chain(plug_ins.chain(authorizer).map(str::to_owned))
    {
        findings
            .push(format!("Millrace cannot run the plug-in of Kafka's spec.kafka.{field}; remove it first"));
    }
    let allows_everyone = &spec["config"][ALLOW_EVERYONE];
    let allows_everyone = *allows_everyone == true
        || allows_everyone.as_str().is_some_and(|it| it.eq_ignore_ascii_case("true"));
    let authorization = spec["authorization"].as_object().map(|_| MigrationAuthorization {
        super_users: serde_json::from_value(spec["authorization"]["superUsers"].clone()).unwrap_or_default(),
        allow_everyone_if_no_acl_found: allows_everyone.then_some(true),
    });
    let strimzi = kafka["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    (MigrationSpec { strimzi, step: None, listeners: Some(listeners), authorization }, findings)
}

fn adopted_listener(listener: &Value) -> Result<MigrationListener, String> {
    if listener["type"] != "internal" {
        return Err(format!("it has the type {}", listener["type"]));
    }
    let mut configuration = listener["configuration"].as_object().into_iter().flatten();
    if let Some((field, _)) = configuration.find(|(field, _)| *field != "useServiceDnsDomain") {
        return Err(format!("it has configuration.{field}"));
    }
    let login = match listener["authentication"]["type"].as_str() {
        None => None,
        Some("scram-sha-512") => Some(ListenerLogin::Password),
        Some("tls") => Some(ListenerLogin::Certificate),
        Some(other) => return Err(format!("its authentication has the type {other}")),
    };
    let mut fields = listener.as_object().cloned().unwrap_or_default();
    fields.retain(|field, _| ["name", "port", "tls", "networkPolicyPeers"].contains(&field.as_str()));
    let adopted: MigrationListener =
        serde_json::from_value(fields.into()).map_err(|error| format!("it is invalid: {error}"))?;
    let network_policy_peers = adopted.network_policy_peers.filter(|peers| !peers.is_empty());
    Ok(MigrationListener { login, network_policy_peers, ..adopted })
}
