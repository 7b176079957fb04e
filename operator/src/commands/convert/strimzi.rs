//! Converts Strimzi's Kafka, KafkaNodePool, KafkaTopic and KafkaUser resources, in all their API versions. Each conversion takes
//! the fields that it understands out of its source, and all that remain are reported. Has no side effects.

mod cluster;
mod configs;
mod listeners;
mod nodes;
mod selectors;
mod source;
#[cfg(test)]
mod tests;
mod topic;
mod user;

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use serde_json::{Value, json};

use self::source::Source;
use crate::commands::check::checker::Finding;
use crate::manifests::{self, Manifest};

const KINDS: [&str; 4] = ["Kafka", "KafkaNodePool", "KafkaTopic", "KafkaUser"];
const VERSIONS: [&str; 4] = ["v1alpha1", "v1beta1", "v1beta2", "v1"];
const CLUSTER_LABEL: &str = "strimzi.io/cluster";

/// A difference in who may connect or what is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Difference {
    /// Clients need other credentials, CAs or protocols
    Logins,
    /// Other clients can reach a listener, or its addresses change
    Network,
    /// Clients may do more or less than before
    Permissions,
    /// Other records or volumes are deleted or kept
    Deletion,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Severity {
    Note,
    /// An error until the user accepts it.
    Differs(Difference),
    Error,
}

/// A field that is not converted as it is, with the reason.
pub(crate) type Remark = (Severity, Finding);

#[derive(Debug, Default)]
pub(crate) struct Options {
    /// New names of clusters, by their old ones.
    pub names: BTreeMap<String, String>,
    /// The host at which clients reach node ports.
    pub node_host: Option<String>,
    /// Whether the BrokerCluster joins the running Kafka.
    pub is_takeover: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Conversion {
    /// Each with the source of its original.
    pub manifests: Vec<Manifest>,
    pub remarks: Vec<Remark>,
}

/// All resources that can be converted.
struct Input<'a> {
    resources: Vec<&'a Manifest>,
    options: &'a Options,
}

pub(crate) fn convert(manifests: &[Manifest], options: &Options) -> Conversion {
    let (mut result, mut resources, mut seen) = (Conversion::default(), Vec::new(), BTreeSet::new());
    for manifest in manifests {
        let version = manifest.api_version().strip_prefix("kafka.strimzi.io/");
        let (severity, message) = match version.filter(|_| KINDS.contains(&manifest.kind())) {
            None => (Severity::Note, format!("skipped: only Strimzi's {} are converted", KINDS.join(", "))),
            Some(version) if !VERSIONS.contains(&version) => {
                (Severity::Error, format!("unknown version {version}; use one of {}", VERSIONS.join(", ")))
            }
            Some(_) if !seen.insert((manifest.kind(), manifest.key())) => {
                (Severity::Error, "the resource is defined twice".to_owned())
            }
            Some(_) if manifest.kind() != "Kafka" && cluster_name(manifest).is_empty() => {
                (Severity::Error, format!("the label {CLUSTER_LABEL} is missing, so its cluster is unknown"))
            }
            Some(_) => {
                resources.push(manifest);
                continue;
            }
        };
        result.remarks.push((severity, Finding::new(manifest, "", message)));
    }
    let input = Input { resources, options };
    for &manifest in &input.resources {
        let (mut source, mut pools) = (Source::new(manifest), Vec::new());
        let converted = match manifest.kind() {
            "Kafka" => {
                pools.extend(input.members(manifest, "KafkaNodePool").into_iter().map(Source::new));
                Some(cluster::convert(&mut source, &mut pools, &input))
            }
            _ if input.candidates(manifest).len() > 1 => {
                source.fail(
                    "spec",
                    "the input has several Kafkas with its cluster's name; convert one namespace at a time",
                );
                None
            }
            "KafkaTopic" => topic::convert(&mut source, &input),
            "KafkaUser" => Some(user::convert(&mut source, &input)),
            _ if input.kafka_of(manifest).is_some() => continue,
            _ => {
                source.fail("spec", format!("Kafka {} is not in the input; add it", cluster_name(manifest)));
                None
            }
        };
        let converted =
            converted.map(|value| Manifest { source: manifest.source.clone(), value: pruned(value) });
        result.manifests.extend(converted);
        result.remarks.extend([source].into_iter().chain(pools).flat_map(Source::finish));
    }
    result
}

/// The name of the Kafka that a pool, topic or user belongs to.
pub(crate) fn cluster_name(member: &Manifest) -> &str {
    member.value["metadata"]["labels"][CLUSTER_LABEL].as_str().unwrap_or_default()
}

/// The other namespace in which Strimzi looks for the resources of this kind.
fn watched_namespace<'a>(kafka: &'a Manifest, kind: &str) -> Option<&'a str> {
    let operator = match kind {
        "KafkaTopic" => "topicOperator",
        "KafkaUser" => "userOperator",
        _ => return None,
    };
    let watched = kafka.value["spec"]["entityOperator"][operator]["watchedNamespace"].as_str();
    watched.filter(|watched| *watched != kafka.key().namespace)
}

impl<'a> Input<'a> {
    /// The Kafkas that a pool, topic or user may belong to. A manifest without a namespace may be applied to any.
    fn candidates(&self, member: &Manifest) -> Vec<&'a Manifest> {
        let own = member.key().namespace;
        let namespace = |kafka: &Manifest| {
            watched_namespace(kafka, member.kind()).map_or_else(|| kafka.key().namespace, str::to_owned)
        };
        let named = self
            .resources
            .iter()
            .copied()
            .filter(|it| it.kind() == "Kafka" && it.key().name == cluster_name(member));
        let (exact, mut others): (Vec<&Manifest>, Vec<_>) = named.partition(|kafka| namespace(kafka) == own);
        others.retain(|kafka| own.is_empty() || namespace(kafka).is_empty());
        if exact.is_empty() { others } else { exact }
    }

    fn kafka_of(&self, member: &Manifest) -> Option<&'a Manifest> {
        self.candidates(member).pop()
    }

    fn members(&self, kafka: &Manifest, kind: &str) -> Vec<&'a Manifest> {
        let belongs = |it: &&Manifest| {
            it.kind() == kind && self.kafka_of(it).is_some_and(|own| own.key() == kafka.key())
        };
        self.resources.iter().copied().filter(belongs).collect()
    }

    fn new_name(&self, cluster: &str) -> String {
        self.options.names.get(cluster).map_or(cluster, String::as_str).to_owned()
    }

    fn cluster_ref(&self, member: &mut Source<'_>) -> Value {
        let manifest = member.manifest;
        let elsewhere =
            self.kafka_of(manifest).filter(|kafka| watched_namespace(kafka, manifest.kind()).is_some());
        let namespace = elsewhere.map(|kafka| kafka.key().namespace);
        if namespace.as_deref() == Some("") {
            member.note(
                "metadata",
                "its Kafka has no namespace; add clusterRef.namespace if that is another one",
            );
        }
        json!({ "name": self.new_name(cluster_name(manifest)), "namespace": namespace.filter(|it| !it.is_empty()) })
    }
}

/// Without the fields that are null.
fn pruned(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
            Value::Object(fields.map(|(name, value)| (name, pruned(value))).collect())
        }
        Value::Array(items) => items.into_iter().map(pruned).collect(),
        other => other,
    }
}

/// Null instead of a mapping or list without content.
fn unless_empty(value: Value) -> Value {
    match pruned(value) {
        Value::Object(fields) if fields.is_empty() => Value::Null,
        Value::Array(items) if items.is_empty() => Value::Null,
        other => other,
    }
}

/// One YAML document. It has the syntax of JSON if kubectl would misread it otherwise, as it does a text `no` without quotes.
pub(crate) fn to_yaml(resource: &Value) -> String {
    let is_read_back = |text: &String| {
        manifests::parse("", text).is_ok_and(|read| read.first().is_some_and(|it| it.value == *resource))
    };
    let text = serde_yaml::to_string(resource).ok().filter(is_read_back);
    format!("---\n{}", text.unwrap_or_else(|| format!("# JSON keeps the quotes.\n{resource:#}\n")))
}
