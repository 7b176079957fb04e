//! Translates the label selectors that a conversion has copied. Millrace's pods have other labels than Strimzi's, so a copied rule
//! would silently select no pod. A selector is evaluated on Strimzi's pods, and replaced by one for the same pools.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::core::{Expression, Selector, SelectorExt as _};
use serde_json::{Value, json};

use super::Severity;
use super::source::Source;
use crate::model::names::{self, COMPONENT_LABEL, INSTANCE_LABEL, POOL_LABEL};

const STRIMZI_DOMAIN: &str = "strimzi.io/";
const NAME_LABEL: &str = "app.kubernetes.io/name";
/// Strimzi's pool of a Kafka without KafkaNodePools.
const VIRTUAL_POOL: &str = "kafka";

type Labels = BTreeMap<String, String>;

/// The pods of one of Strimzi's pools, before and after the conversion.
struct Pool {
    theirs: Labels,
    /// The labels that Strimzi gives such pods in any other cluster.
    in_other_cluster: Labels,
    ours: Labels,
}

/// The pods of a Kafka.
struct Pods {
    pools: Vec<Pool>,
    zookeeper: Labels,
}

enum Translation {
    Unchanged,
    Replaced(Value),
    /// It depends on Strimzi's labels, and selects other pods than the nodes of whole pools.
    Impossible,
}

/// Adapts the placement rules and the peers in `spec`, which is that of the BrokerCluster `name`.
pub(super) fn translate(kafka: &mut Source<'_>, pools: &[Source<'_>], name: &str, spec: &mut Value) {
    let pods = Pods::new(kafka, pools, name, spec);

    translate_placement(kafka, &pods, &mut spec["podTemplate"]);
    for pool in spec["pools"].as_array_mut().into_iter().flatten() {
        translate_placement(kafka, &pods, pool);
    }

    // A peer also stays as it is, because Kafka Connect and Strimzi's other clients keep their labels.
    if let Some(peers) = spec.pointer_mut("/networkPolicy/clients").and_then(Value::as_array_mut) {
        for mut peer in peers.clone() {
            if let Translation::Replaced(selector) = pods.translate(&peer["podSelector"]) {
                peer["podSelector"] = selector;
                peers.push(peer);
            }
        }
    }

    for variable in spec["podTemplate"]["env"].as_array().into_iter().flatten() {
        let field = variable["valueFrom"]["fieldRef"]["fieldPath"].as_str();
        if let Some(field) = field.filter(|field| field.contains(STRIMZI_DOMAIN)) {
            let message =
                format!("Millrace's pods have no {field}; remove the variable {}", variable["name"]);
            kafka.remark(Severity::Error, "template: env", message);
        }
    }
}

/// `placement` is a pod template or a pool.
fn translate_placement(kafka: &mut Source<'_>, pods: &Pods, placement: &mut Value) {
    for field in ["affinity", "topologySpreadConstraints"] {
        let path = format!("template: {field}");
        for rule in placement.get_mut(field).map(rules).unwrap_or_default() {
            let keys = ["matchLabelKeys", "mismatchLabelKeys"].map(|name| rule[name].to_string()).concat();
            let original = rule["labelSelector"].clone();
            match pods.translate(&original) {
                _ if keys.contains(STRIMZI_DOMAIN) => {
                    let message = "Millrace's pods lack the labels of Strimzi in matchLabelKeys or mismatchLabelKeys; \
                                   name the pools in labelSelector instead";
                    kafka.remark(Severity::Error, &path, message);
                }
                Translation::Unchanged => {}
                Translation::Replaced(selector) => {
                    kafka.note(&path, format!("the selector {original} becomes {selector}"));
                    rule["labelSelector"] = selector;
                }
                Translation::Impossible => {
                    let message = format!(
                        "the selector {original} depends on Strimzi's labels, and selects other pods than the nodes of this \
                         Kafka; remove the rule, and add it to the result if you still need it"
                    );
                    kafka.remark(Severity::Error, &path, message);
                }
            }
        }
    }
}

/// The affinity terms and spread constraints in `value` that select pods.
fn rules(value: &mut Value) -> Vec<&mut Value> {
    if !value["labelSelector"].is_null() {
        return vec![value];
    }
    match value {
        Value::Object(fields) => fields.values_mut().flat_map(rules).collect(),
        Value::Array(items) => items.iter_mut().flat_map(rules).collect(),
        _ => Vec::new(),
    }
}

fn labels_in(mapping: &Value) -> impl Iterator<Item = (String, String)> {
    let entries = mapping.as_object().into_iter().flatten();
    entries.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())))
}

/// What Strimzi puts on all pods of a component, which is `kafka` or `zookeeper`.
fn component_labels(cluster: &str, component: &str) -> Labels {
    let labels = json!({
        NAME_LABEL: component,
        INSTANCE_LABEL: cluster,
        "app.kubernetes.io/part-of": format!("strimzi-{cluster}"),
        "app.kubernetes.io/managed-by": "strimzi-cluster-operator",
        "strimzi.io/cluster": cluster,
        "strimzi.io/kind": "Kafka",
        "strimzi.io/name": format!("{cluster}-{component}"),
        "strimzi.io/component-type": component,
        "strimzi.io/controller": "strimzipodset",
    });
    labels_in(&labels).collect()
}

impl Pool {
    /// `pool` is `None` for a Kafka without KafkaNodePools.
    fn new(kafka: &Source<'_>, pool: Option<&Source<'_>>, name: &str, spec: &Value) -> Self {
        let pool_name = pool.map_or_else(|| VIRTUAL_POOL.to_owned(), |pool| pool.manifest.key().name);
        let has_role = |role: &str| match pool {
            Some(pool) => pool.get("spec.roles").as_array().is_some_and(|roles| roles.contains(&json!(role))),
            None => role == "broker",
        };
        let generated = |cluster: &str| {
            let of_pool = json!({
                "strimzi.io/pool-name": pool_name,
                "strimzi.io/controller-name": format!("{cluster}-{pool_name}"),
                "strimzi.io/broker-role": has_role("broker").to_string(),
                "strimzi.io/controller-role": has_role("controller").to_string(),
            });
            Labels::from_iter(component_labels(cluster, "kafka").into_iter().chain(labels_in(&of_pool)))
        };

        // Strimzi passes the labels of its resources on to the pods.
        let mut theirs = Labels::new();
        for source in [Some(kafka), pool].into_iter().flatten() {
            theirs.extend(labels_in(source.get("metadata.labels")));
        }
        let template =
            pool.map(|pool| pool.get("spec.template.pod.metadata.labels")).filter(|own| !own.is_null());
        theirs.extend(labels_in(template.unwrap_or(kafka.get("spec.kafka.template.pod.metadata.labels"))));
        theirs.extend(generated(&kafka.manifest.key().name));

        let mut ours =
            Labels::from_iter(labels_in(&spec["podTemplate"]["labels"]).chain(names::labels(name)));
        if !has_role("broker") {
            ours.insert(COMPONENT_LABEL.to_owned(), "controller".to_owned());
        }
        // The nodes of `spec.replicas` have no pool.
        if spec["pools"].as_array().into_iter().flatten().any(|converted| converted["name"] == pool_name) {
            ours.insert(POOL_LABEL.to_owned(), pool_name.clone());
        }
        Self { theirs, in_other_cluster: generated(""), ours }
    }
}

impl Pods {
    fn new(kafka: &Source<'_>, pools: &[Source<'_>], name: &str, spec: &Value) -> Self {
        let mut pools = Vec::from_iter(pools.iter().map(|pool| Pool::new(kafka, Some(pool), name, spec)));
        if pools.is_empty() {
            pools.push(Pool::new(kafka, None, name, spec));
        }
        Self { pools, zookeeper: component_labels(&kafka.manifest.key().name, "zookeeper") }
    }

    fn translate(&self, original: &Value) -> Translation {
        // The check of the result reports an invalid selector.
        let parsed = serde_json::from_value::<LabelSelector>(original.clone()).ok();
        let Some(selector) = parsed.and_then(|parsed| Selector::try_from(parsed).ok()) else {
            return Translation::Unchanged;
        };
        let (selected, others): (Vec<&Pool>, Vec<&Pool>) =
            self.pools.iter().partition(|pool| selector.matches(&pool.theirs));
        let keeps_pools =
            self.pools.iter().all(|pool| selector.matches(&pool.theirs) == selector.matches(&pool.ours));

        if selected.is_empty() {
            let names_strimzi =
                original.to_string().contains(STRIMZI_DOMAIN) || selector.matches(&self.zookeeper);
            return if keeps_pools && !names_strimzi {
                Translation::Unchanged
            } else {
                Translation::Impossible
            };
        }
        if keeps_pools {
            return Translation::Unchanged;
        }
        if !selector.clone().into_iter().any(|requirement| self.excludes_applications(&requirement)) {
            return Translation::Impossible;
        }

        let ours = &selected[0].ours;
        let mut translated = json!({ "matchLabels": { NAME_LABEL: ours.get(NAME_LABEL) } });
        if !self.pools.iter().all(|pool| selector.matches(&pool.in_other_cluster)) {
            translated["matchLabels"][INSTANCE_LABEL] = json!(ours.get(INSTANCE_LABEL));
        }
        if !others.is_empty() {
            let (operator, pools) = match pool_names(&selected) {
                Some(pools) => ("In", Some(pools)),
                None => ("NotIn", pool_names(&others)),
            };
            translated["matchExpressions"] =
                json!([{ "key": POOL_LABEL, "operator": operator, "values": pools }]);
        }
        Translation::Replaced(translated)
    }

    /// Whether a requirement accepts only values that the Kafka's pods have. Otherwise it also names other applications, which a
    /// translation would drop.
    fn excludes_applications(&self, requirement: &Expression) -> bool {
        let is_of_kafka = |key: &String, value: &String| {
            let mut pods = self.pools.iter().map(|pool| &pool.theirs).chain([&self.zookeeper]);
            pods.any(|labels| labels.get(key) == Some(value))
        };
        match requirement {
            Expression::Equal(key, value) => is_of_kafka(key, value),
            Expression::In(key, values) => values.iter().all(|value| is_of_kafka(key, value)),
            Expression::Exists(key) => key.starts_with(STRIMZI_DOMAIN),
            _ => false,
        }
    }
}

/// `None` if one of them has become `spec.replicas`.
fn pool_names<'a>(pools: &[&'a Pool]) -> Option<Vec<&'a String>> {
    pools.iter().map(|pool| pool.ours.get(POOL_LABEL)).collect()
}
