//! Validates manifests offline as the API server would, with the schema and the CEL rules of each kind, and
//! as the operator would.

use std::collections::BTreeMap;

use jsonschema::error::ValidationErrorKind;
use jsonschema::{ValidationError, Validator as SchemaValidator};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::core::cel::{CompiledSchema, Validator as CelValidator, compile_schema};
use millrace_crds::{API_VERSION, BrokerCluster, ConsumerGroup, Schema, Topic, User};
use millrace_metadata::config::{
    BrokerKey, ConfigError, ConfigMap, GroupKey, classify_broker_key, group_def, is_disabled,
    validate_topic_configs,
};
use millrace_metadata::controller::PARTITIONS_PER_REQUEST_MAX;
use serde_json::{Map, Value, json};

use crate::controllers::{broker_cluster, user};
use crate::manifests::Manifest;
use crate::model::problem::Problem;
use crate::model::resource::ObjectKey;
use crate::runtime::entity::EntityResource;
use crate::runtime::index::KafkaEntity;

mod notes;
mod schemas;

pub(crate) use notes::notes;

/// An error in a manifest, or a note about it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    /// The file.
    pub source: String,
    /// `Kind namespace/name`; empty if the manifest has neither.
    pub object: String,
    /// Such as `spec.partitions`; empty for the whole resource.
    pub field: String,
    pub message: String,
}

impl Finding {
    pub(crate) fn new(manifest: &Manifest, field: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            source: manifest.source.clone(),
            object: format!("{} {}", manifest.kind(), manifest.key()).trim().to_owned(),
            field: field.into(),
            message: message.into(),
        }
    }
}

/// The resource in a manifest.
#[derive(Debug, Clone)]
pub(crate) enum Resource {
    Cluster(Box<BrokerCluster>),
    Topic(Box<Topic>),
    Group(Box<ConsumerGroup>),
    User(Box<User>),
    Schema(Box<Schema>),
}

impl Resource {
    pub(crate) fn parse(manifest: &Manifest) -> Result<Self, String> {
        let value = without_nulls(&manifest.value);
        let parsed = match manifest.kind() {
            "BrokerCluster" => serde_json::from_value(value).map(Self::Cluster),
            "Topic" => serde_json::from_value(value).map(Self::Topic),
            "User" => serde_json::from_value(value).map(Self::User),
            "Schema" => serde_json::from_value(value).map(Self::Schema),
            _ => serde_json::from_value(value).map(Self::Group),
        };
        parsed.map_err(|error| format!("invalid resource: {error}"))
    }

    /// The topic, group, user or subject that the resource describes.
    pub(crate) fn entity(&self) -> Option<KafkaEntity> {
        match self {
            Self::Cluster(_) => None,
            Self::Topic(topic) => Some(topic.entity()),
            Self::Group(group) => Some(group.entity()),
            Self::User(user) => user::validate::entity(user).ok(),
            Self::Schema(schema) => Some(schema.entity()),
        }
    }

    /// Validates the spec as the operator does.
    fn validate(&self) -> Result<(), Problem> {
        match self {
            Self::Cluster(cluster) => {
                let (key, owner) = (ObjectKey::of(&**cluster), OwnerReference::default());
                broker_cluster::validate::validate(key, owner, &cluster.spec, "").map(|_| ())
            }
            Self::Topic(topic) => topic.validate().map(|_| ()),
            Self::Group(group) => group.validate().map(|_| ()),
            Self::User(user) => user::validate::validate(&ObjectKey::of(&**user), &user.spec).map(|_| ()),
            Self::Schema(schema) => schema.validate().map(|_| ()),
        }
    }
}

pub(crate) struct Checker {
    kinds: BTreeMap<String, KindChecker>,
}

struct KindChecker {
    /// As in the CustomResourceDefinition.
    schema: Value,
    structure: SchemaValidator,
    rules: CompiledSchema,
}

impl Checker {
    pub(crate) fn new() -> anyhow::Result<Self> {
        let mut kinds = BTreeMap::new();
        for crd in millrace_crds::all()? {
            let crd = millrace_crds::to_json(&crd)?;
            let schema = crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"].clone();
            let structure =
                jsonschema::options().should_validate_formats(true).build(&resource_schema(&schema))?;
            let rules = compile_schema(&schema);
            if let Some(error) = rules.compilation_errors().first() {
                anyhow::bail!("invalid validation rule: {error}");
            }
            let kind = crd["spec"]["names"]["kind"].as_str().unwrap_or_default().to_owned();
            kinds.insert(kind, KindChecker { schema, structure, rules });
        }
        Ok(Self { kinds })
    }

    /// Returns all errors. Rules about changes apply to resources that are in `before` as well. Manifests of
    /// other API groups are ignored.
    pub(crate) fn check(&self, manifests: &[Manifest], before: &[Manifest]) -> Vec<Finding> {
        let old: BTreeMap<(&str, ObjectKey), &Value> =
            before.iter().map(|manifest| ((manifest.kind(), manifest.key()), &manifest.value)).collect();
        let ours = manifests.iter().filter(|manifest| manifest.is_ours());
        let mut findings: Vec<Finding> = ours
            .flat_map(|manifest| {
                self.check_one(manifest, old.get(&(manifest.kind(), manifest.key())).copied())
            })
            .collect();
        findings.extend(conflicts(manifests));
        findings.extend(schemas::findings(manifests, before));
        findings
    }

    fn check_one(&self, manifest: &Manifest, old: Option<&Value>) -> Vec<Finding> {
        if manifest.api_version() != API_VERSION {
            let message = format!("unknown version {}; use {API_VERSION}", manifest.api_version());
            return vec![Finding::new(manifest, "apiVersion", message)];
        }
        let Some(kind) = self.kinds.get(manifest.kind()) else {
            let kinds = Vec::from_iter(self.kinds.keys().map(String::as_str)).join(", ");
            let message = format!("unknown kind {:?}; use one of {kinds}", manifest.kind());
            return vec![Finding::new(manifest, "kind", message)];
        };
        let value = without_nulls(&manifest.value);
        let errors = kind.structure.iter_errors(&value);
        let mut findings: Vec<Finding> = errors.map(|error| schema_finding(manifest, &error)).collect();
        if findings.is_empty() {
            let mut duplicates = Vec::new();
            find_duplicates(&kind.schema, &value, "", &mut duplicates);
            findings.extend(
                duplicates.into_iter().map(|(field, message)| Finding::new(manifest, field, message)),
            );
            let (old, mut value) = (old.map(without_nulls), value);
            // The rules for new resources know them by their missing conditions.
            if old.is_some() && value["status"].is_null() {
                value["status"] = json!({ "conditions": [] });
            }
            let result = CelValidator::new().validate_compiled(&kind.rules, &value, old.as_ref());
            let errors = result.err().into_iter().flat_map(|errors| errors.into_vec());
            findings.extend(errors.map(|error| {
                Finding::new(manifest, error.field_path.trim_start_matches('.'), error.message)
            }));
        }
        if findings.is_empty() {
            let result = Resource::parse(manifest);
            let result = result.and_then(|resource| resource.validate().map_err(|problem| problem.message));
            findings.extend(result.err().map(|message| Finding::new(manifest, "spec", message)));
        }
        findings.sort();
        findings
    }
}

fn schema_finding(manifest: &Manifest, error: &ValidationError) -> Finding {
    let mut pointer = error.instance_path().to_string();
    let message = match (error.kind(), &**error.instance()) {
        (ValidationErrorKind::Required { property: Value::String(name) }, _)
            if manifest.value.pointer(&format!("{pointer}/{name}")).is_some() =>
        {
            pointer = format!("{pointer}/{name}");
            "the field is empty, but requires a value".to_owned()
        }
        (ValidationErrorKind::Type { .. }, Value::Null) => "the item is empty".to_owned(),
        (ValidationErrorKind::Type { .. }, Value::Bool(_) | Value::Number(_))
            if error.to_string().ends_with("type \"string\"") =>
        {
            format!("{error}; put the value in quotes")
        }
        _ => error.to_string(),
    };
    let field = pointer.trim_start_matches('/').replace('/', ".").replace("~1", "/").replace("~0", "~");
    Finding::new(manifest, field, message)
}

/// Topics with more new partitions than brokers create at once. All are new unless the Topic is in `before`.
pub(crate) fn too_many_partitions(manifests: &[Manifest], before: &[Manifest]) -> Vec<Finding> {
    let is_topic = |manifest: &&Manifest| manifest.is_ours() && manifest.kind() == "Topic";
    let partitions =
        |manifest: &Manifest| manifest.value["spec"]["partitions"].as_u64().unwrap_or(0) as usize;
    let old: BTreeMap<ObjectKey, usize> =
        before.iter().filter(is_topic).map(|manifest| (manifest.key(), partitions(manifest))).collect();
    let findings = manifests.iter().filter(is_topic).filter_map(|manifest| {
        let added = partitions(manifest).saturating_sub(old.get(&manifest.key()).copied().unwrap_or(0));
        let message =
            format!("{}, and pass the current manifest with --against", partition_limit_error(added)?);
        Some(Finding::new(manifest, "spec.partitions", message))
    });
    findings.collect()
}

/// Why brokers refuse to create this many partitions at once, if they do.
pub(crate) fn partition_limit_error(added: usize) -> Option<String> {
    (added > PARTITIONS_PER_REQUEST_MAX).then(|| {
        format!("{added} new partitions exceed the limit of {PARTITIONS_PER_REQUEST_MAX} at a time; add them in steps")
    })
}

/// Topic, group and broker configs that Millrace rejects: misspelled names, invalid values and contradictions.
pub(crate) fn invalid_configs(manifests: &[Manifest]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for manifest in manifests.iter().filter(|manifest| manifest.is_ours()) {
        let errors = match Resource::parse(manifest) {
            Ok(Resource::Topic(topic)) => topic.validate().map(|topic| topic_config_errors(topic.configs)),
            Ok(Resource::Group(group)) => group.validate().map(|group| {
                let configs = group.configs.iter();
                configs.filter_map(|(name, value)| group_config_error(name, value.as_ref()?)).collect()
            }),
            Ok(Resource::Cluster(cluster)) => {
                let configs = cluster.spec.config.iter().flatten();
                Ok(configs
                    .filter_map(|(name, value)| broker_config_error(name, &value.to_string()))
                    .collect())
            }
            _ => continue,
        };
        findings.extend(errors.into_iter().flatten().map(|error| {
            let hint = error.hint().map(|hint| format!("; {hint}")).unwrap_or_default();
            Finding::new(manifest, "spec.config", format!("{error}{hint}"))
        }));
    }
    findings
}

fn topic_config_errors(configs: BTreeMap<String, Option<String>>) -> Vec<ConfigError> {
    let configs: ConfigMap = configs.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    let each = configs.iter().map(|(name, value)| ConfigMap::unit(name.clone(), value.clone()));
    let errors: Vec<ConfigError> = each.filter_map(|config| validate_topic_configs(&config).err()).collect();
    if errors.is_empty() { validate_topic_configs(&configs).err().into_iter().collect() } else { errors }
}

/// The limits of numbers are not checked, because they are configs of the brokers.
fn group_config_error(name: &str, value: &str) -> Option<ConfigError> {
    if let Some(def) = group_def(name) {
        return def.parse(value).err();
    }
    let is_number = value.trim().parse::<i32>().is_ok();
    let invalid = || (!is_number).then(|| format!("{name} must be a whole number, not {value:?}"));
    GroupKey::find(name).err().or_else(invalid).map(ConfigError::Conflict)
}

pub(crate) fn broker_config_error(name: &str, value: &str) -> Option<ConfigError> {
    match classify_broker_key(name) {
        Ok(BrokerKey::Known(def)) => def.parse(value).err(),
        Ok(BrokerKey::Unsupported { name, reason }) if !is_disabled(value) => {
            Some(ConfigError::Unsupported { name, reason })
        }
        Ok(_) => None,
        Err(error) => Some(error),
    }
}

/// Resources that are defined twice, or describe the same topic, group or user.
fn conflicts(manifests: &[Manifest]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut objects: BTreeMap<(&str, ObjectKey), &Manifest> = BTreeMap::new();
    let mut entities: BTreeMap<(&str, KafkaEntity), (ObjectKey, String)> = BTreeMap::new();
    for manifest in manifests.iter().filter(|manifest| manifest.is_ours()) {
        let (kind, key) = (manifest.kind(), manifest.key());
        if let Some(first) = objects.insert((kind, key.clone()), manifest) {
            let message = format!("the resource is also defined in {}", first.source);
            findings.push(Finding::new(manifest, "metadata.name", message));
            continue;
        }
        let Some(entity) = Resource::parse(manifest).ok().and_then(|resource| resource.entity()) else {
            continue;
        };
        // Kafka rejects a topic whose name differs from another one only in dots and underscores.
        let name = entity.name.clone();
        let unified = if kind == "Topic" { name.replace('.', "_") } else { name.clone() };
        let unified = KafkaEntity { name: unified, ..entity.clone() };
        if let Some((first, other)) = entities.insert((kind, unified), (key, name.clone())) {
            let message = if name == other {
                format!("{first} also describes {name:?} of cluster {}", entity.cluster)
            } else {
                format!(
                    "topic {name:?} collides with {other:?} of {first}: they differ only in dots and underscores"
                )
            };
            findings.push(Finding::new(manifest, "spec", message));
        }
    }
    findings
}

/// Adds the fields that all resources have.
fn resource_schema(schema: &Value) -> Value {
    let mut schema = json_schema(schema);
    schema["properties"]["apiVersion"] = json!({ "type": "string" });
    schema["properties"]["kind"] = json!({ "type": "string" });
    schema["properties"]["metadata"] = json!({
        "type": "object",
        "required": ["name"],
        "properties": {
            "name": {
                "type": "string",
                "maxLength": 253,
                "pattern": "^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$",
            },
            "namespace": { "type": "string" },
            "labels": { "type": "object", "additionalProperties": { "type": "string" } },
            "annotations": { "type": "object", "additionalProperties": { "type": "string" } },
        },
    });
    if let Some(required) = schema["required"].as_array_mut() {
        required.push(json!("metadata"));
    }
    schema
}

/// Converts a structural schema of Kubernetes to JSON Schema. Unknown fields are errors.
fn json_schema(schema: &Value) -> Value {
    let Some(fields) = schema.as_object() else { return schema.clone() };
    let is = |name: &str| fields.get(name) == Some(&Value::Bool(true));
    let mut converted = Map::new();
    for (name, value) in fields {
        let value = match name.as_str() {
            "properties" => {
                let properties = value.as_object().into_iter().flatten();
                properties.map(|(name, schema)| (name.clone(), json_schema(schema))).collect()
            }
            "items" | "additionalProperties" => json_schema(value),
            "nullable" | "description" => continue,
            other if other.starts_with("x-kubernetes-") => continue,
            // JSON Schema has no formats for int32 and int64.
            "format" if value != "date-time" => continue,
            _ => value.clone(),
        };
        converted.insert(name.clone(), value);
    }
    if is("x-kubernetes-int-or-string") {
        converted.insert("type".to_owned(), json!(["integer", "string"]));
    }
    if fields.contains_key("properties") && !is("x-kubernetes-preserve-unknown-fields") {
        converted.insert("additionalProperties".to_owned(), json!(false));
    }
    Value::Object(converted)
}

/// Like the API server, removes fields that are null, except in a config.
fn without_nulls(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.iter().filter(|(_, value)| !value.is_null()).map(|(name, value)| {
                let value = if name == "config" { value.clone() } else { without_nulls(value) };
                (name.clone(), value)
            });
            fields.collect()
        }
        Value::Array(items) => items.iter().map(without_nulls).collect(),
        other => other.clone(),
    }
}

/// Finds items that are not unique in lists of type `set` and `map`.
fn find_duplicates(schema: &Value, value: &Value, path: &str, found: &mut Vec<(String, String)>) {
    for (name, field) in value.as_object().into_iter().flatten() {
        let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        find_duplicates(&schema["properties"][name], field, &path, found);
    }
    let mut seen: Vec<Value> = Vec::new();
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        let path = format!("{path}[{index}]");
        find_duplicates(&schema["items"], item, &path, found);
        let identity = match schema["x-kubernetes-list-type"].as_str() {
            Some("set") => item.clone(),
            Some("map") => {
                let keys = schema["x-kubernetes-list-map-keys"].as_array().into_iter().flatten();
                keys.filter_map(Value::as_str).map(|key| (key.to_owned(), item[key].clone())).collect()
            }
            _ => continue,
        };
        if seen.contains(&identity) {
            found.push((path, format!("Duplicate value: {identity}")));
        }
        seen.push(identity);
    }
}

#[cfg(test)]
mod tests;
