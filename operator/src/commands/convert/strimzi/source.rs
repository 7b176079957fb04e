//! A resource of Strimzi whose fields are taken one by one, and the reasons for those that remain.

use millrace_crds::{API_VERSION, PAUSE_ANNOTATION};
use serde_json::{Map, Value, json};

use super::Difference::{self, Deletion, Logins, Network, Permissions};
use super::Severity::{self, Differs, Note};
use super::{CLUSTER_LABEL, Remark, unless_empty};
use crate::commands::check::checker::Finding;
use crate::manifests::Manifest;

/// What Kubernetes and Strimzi write themselves.
const GENERATED: &str = "apiVersion kind status metadata.uid metadata.resourceVersion metadata.generation \
                         metadata.creationTimestamp metadata.managedFields metadata.selfLink";

/// Parts of the labels and annotations by which Argo CD, Flux and Helm find the objects that they may prune.
const TRACKING: &str = "app.kubernetes.io/instance app.kubernetes.io/managed-by argocd.argoproj.io/instance \
                        argocd.argoproj.io/tracking-id meta.helm.sh/ toolkit.fluxcd.io/name";

/// Why fields remain, by their names.
const REASONS: &[(&str, Severity, &str)] = &[
    (
        "version metadataVersion image brokerRackInitImage",
        Note,
        "the brokers run the image of Millrace's operator",
    ),
    ("jvmOptions jmxOptions jmxTrans jmxSecret", Note, "Millrace has no JVM"),
    ("zookeeper tlsSidecar", Note, "Millrace needs no ZooKeeper"),
    ("metrics metricsConfig kafkaExporter", Note, "the brokers always serve metrics and lag on port 9644"),
    ("logging", Note, "set MILLRACE_LOG_LEVEL in podTemplate.env instead"),
    ("livenessProbe readinessProbe", Note, "the operator sets the probes"),
    ("entityOperator topicOperator", Note, "one operator manages the topics and users of all clusters"),
    ("cruiseControl", Note, "the operator moves partitions itself; see spec.rebalance"),
    (
        "clusterCa clientsCa maintenanceTimeWindows",
        Note,
        "the operator renews certificates after 60 days, without a restart",
    ),
    ("podDisruptionBudget", Note, "the operator's budget follows the replicas that are in sync"),
    ("validityDays renewalDays", Note, "certificates are valid for 90 days, and renewed after 60"),
    ("useServiceDnsDomain", Note, "the addresses of brokers end with .svc"),
    ("maxConnections maxConnectionCreationRate", Note, "set the limits of listeners in spec.config"),
    (
        "labels perBrokerLabelsTemplate finalizers ownerReferences publishNotReadyAddresses",
        Note,
        "Millrace has no such field",
    ),
    (
        "tieredStorage",
        Differs(Deletion),
        "Millrace cannot read the records in Kafka's remote storage; its own tiered topics need spec.objectStorage",
    ),
    ("loadBalancerSourceRanges", Differs(Network), "it is not converted here; set it in the listener"),
];

/// How much a field without a reason matters, by a part of its path. Later versions of Strimzi may add such fields.
const SENSITIVE: [(&str, Difference); 4] = [
    ("authentication", Logins),
    ("authorization", Permissions),
    ("listeners", Network),
    ("deleteClaim", Deletion),
];

pub(super) struct Source<'a> {
    pub(super) manifest: &'a Manifest,
    /// The fields that were taken are null.
    rest: Value,
    remarks: Vec<Remark>,
}

/// Paths look like `spec.kafka.listeners.0.port`.
fn pointer(path: &str) -> String {
    format!("/{}", path.replace('.', "/"))
}

impl<'a> Source<'a> {
    pub(super) fn new(manifest: &'a Manifest) -> Self {
        let mut source = Self { manifest, rest: manifest.value.clone(), remarks: Vec::new() };
        for path in GENERATED.split_whitespace() {
            source.take(path);
        }
        source
    }

    /// The original value, which does not count as converted.
    pub(super) fn get(&self, path: &str) -> &'a Value {
        self.manifest.value.pointer(&pointer(path)).unwrap_or(&Value::Null)
    }

    /// The paths of the items of a list.
    pub(super) fn items(&mut self, path: &str) -> Vec<String> {
        let count = self.get(path).as_array().map(Vec::len);
        if count == Some(0) {
            self.take(path);
        }
        (0..count.unwrap_or(0)).map(|index| format!("{path}.{index}")).collect()
    }

    pub(super) fn take(&mut self, path: &str) -> Value {
        self.rest.pointer_mut(&pointer(path)).map(Value::take).unwrap_or_default()
    }

    /// Takes a value only if `read` understands it.
    pub(super) fn take_as<T>(&mut self, path: &str, read: impl FnOnce(&'a Value) -> Option<T>) -> Option<T> {
        let value = read(self.get(path))?;
        self.take(path);
        Some(value)
    }

    pub(super) fn text(&mut self, path: &str) -> Option<&'a str> {
        self.take_as(path, Value::as_str)
    }

    pub(super) fn remark(&mut self, severity: Severity, path: &str, message: impl Into<String>) {
        self.remarks.push((severity, Finding::new(self.manifest, path, message)));
    }

    pub(super) fn note(&mut self, path: &str, message: impl Into<String>) {
        self.remark(Note, path, message);
    }

    pub(super) fn differs(&mut self, difference: Difference, path: &str, message: impl Into<String>) {
        self.remark(Differs(difference), path, message);
    }

    /// Takes a field that is not converted, with one reason for all its content.
    pub(super) fn reject(&mut self, severity: Severity, path: &str, message: impl Into<String>) {
        self.take(path);
        self.remark(severity, path, message);
    }

    pub(super) fn fail(&mut self, path: &str, message: impl Into<String>) {
        self.reject(Severity::Error, path, message);
    }

    /// A resource of Millrace with the metadata of this one.
    pub(super) fn resource(&mut self, kind: &str, spec: Value) -> Value {
        let mut metadata =
            json!({ "name": self.take("metadata.name"), "namespace": self.take("metadata.namespace") });
        let is_live = !self.get("metadata.uid").is_null();
        for part in ["labels", "annotations"] {
            let (path, mut kept) = (format!("metadata.{part}"), Map::new());
            for (name, value) in self.take_as(&path, Value::as_object).into_iter().flatten() {
                match (name.as_str(), value.as_str()) {
                    ("strimzi.io/pause-reconciliation", Some("true"))
                    | ("strimzi.io/managed", Some("false")) => {
                        kept.insert(PAUSE_ANNOTATION.to_owned(), json!("true"));
                    }
                    (CLUSTER_LABEL | "kubectl.kubernetes.io/last-applied-configuration", _) => {}
                    _ if name.starts_with("strimzi.io/") => {
                        self.note(&format!("{path}.{name}"), "only Strimzi reads it")
                    }
                    _ if is_live && TRACKING.split_whitespace().any(|part| name.contains(part)) => {
                        self.note(
                            &format!("{path}.{name}"),
                            "left out: the tool that has set it could prune the new resource",
                        );
                    }
                    _ => drop(kept.insert(name.clone(), value.clone())),
                }
            }
            metadata[part] = unless_empty(Value::Object(kept));
        }
        json!({ "apiVersion": API_VERSION, "kind": kind, "metadata": metadata, "spec": spec })
    }

    /// All remarks, and one for each field that was not taken.
    pub(super) fn finish(mut self) -> Vec<Remark> {
        let rest = self.rest.take();
        for (name, value) in rest.as_object().into_iter().flatten() {
            self.report_rest(name, name, value);
        }
        self.remarks
    }

    fn report_rest(&mut self, path: &str, name: &str, value: &Value) {
        if !has_content(value) || (name == "spec" && value.as_object().is_some_and(Map::is_empty)) {
            return;
        }
        if let Some((_, severity, reason)) =
            REASONS.iter().find(|(names, ..)| names.split(' ').any(|it| it == name))
        {
            return self.remark(*severity, path, *reason);
        }
        match value {
            Value::Object(fields) if !fields.is_empty() => {
                fields
                    .iter()
                    .for_each(|(name, field)| self.report_rest(&format!("{path}.{name}"), name, field));
            }
            Value::Array(items) if items.iter().any(Value::is_object) => {
                items
                    .iter()
                    .enumerate()
                    .for_each(|(at, item)| self.report_rest(&format!("{path}.{at}"), "", item));
            }
            _ => {
                let difference = SENSITIVE.iter().find(|(part, _)| path.split('.').any(|it| it == *part));
                let severity = difference.map_or(Note, |(_, difference)| Differs(*difference));
                self.remark(severity, path, "Millrace has no equivalent for this field or value");
            }
        }
    }
}

/// An empty mapping has content, because it turns a feature on.
fn has_content(value: &Value) -> bool {
    match value {
        Value::Object(fields) => fields.is_empty() || fields.values().any(has_content),
        Value::Array(items) => items.iter().any(has_content),
        other => !other.is_null(),
    }
}
