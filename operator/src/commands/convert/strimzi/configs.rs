//! Converts the configs of brokers and topics, and leaves those out that Millrace would reject or ignore.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use millrace_crds::{BrokerClusterSpec, Scalar};
use millrace_metadata::config::{
    BrokerKey, ConfigMap, classify_broker_key, is_disabled, is_mirror_key, lost_protection, topic_def,
    validate_topic_configs,
};
use serde_json::{Map, Value, json};

use super::Difference::{Deletion, Permissions};
use super::Severity::{Differs, Note};
use super::source::Source;
use crate::commands::check::checker::broker_config_error;
use crate::controllers::broker_cluster::migration::ALLOW_EVERYONE;
use crate::controllers::broker_cluster::validate::validate;
use crate::model::resource::ObjectKey;

/// Prefixes of the configs that Strimzi ignores (`KafkaClusterSpec.FORBIDDEN_PREFIXES`). They must not take effect now.
const FORBIDDEN: &str = "listener advertised. broker. host.name port inter.broker.listener.name sasl. ssl. security. \
                         password. log.dir authorizer. super.user node.id process.roles controller. metadata.log.dir";
/// The ends of the exceptions.
const ALLOWED: [&str; 4] =
    [".ms", "ssl.cipher.suites", "ssl.enabled.protocols", "sasl.server.max.receive.size"];

pub(super) fn of_brokers(kafka: &mut Source<'_>, has_security: bool, is_takeover: bool) -> Value {
    let mut configs = convert(kafka, "spec.kafka.config", |name, value| {
        if is_takeover && name == ALLOW_EVERYONE {
            return None;
        }
        let is_forbidden = FORBIDDEN.split_whitespace().any(|prefix| name.starts_with(prefix));
        if name.starts_with("listener") || is_forbidden && !ALLOWED.iter().any(|end| name.ends_with(end)) {
            return Some("the operator configures listeners, logins and controllers itself".to_owned());
        }
        if let Ok(BrokerKey::Ignored { reason } | BrokerKey::Unsupported { reason, .. }) =
            classify_broker_key(name)
        {
            return Some(reason.to_owned());
        }
        let spec = BrokerClusterSpec {
            config: Some([(name.to_owned(), value.into())].into()),
            security: has_security.then(Default::default),
            ..BrokerClusterSpec::default()
        };
        let problem = validate(ObjectKey::new("", "main"), OwnerReference::default(), &spec, "").err();
        problem
            .map(|it| it.message)
            .or_else(|| broker_config_error(name, value).map(|error| error.to_string()))
    });
    // It is a part of `spec.migration`.
    configs.as_object_mut().filter(|_| is_takeover).map(|configs| configs.remove(ALLOW_EVERYONE));
    configs
}

/// Notes each converted config that gives up a protection of Millrace's defaults.
pub(super) fn note_lost_protections(source: &mut Source<'_>, path: &str, configs: &Value, brokers: usize) {
    for (name, value) in configs.as_object().into_iter().flatten() {
        // A topic's config gives up the same as its default on the brokers.
        let key = topic_def(name)
            .and_then(|def| def.synonyms.first())
            .map_or(name.as_str(), |synonym| synonym.name);
        if let Some(loss) = lost_protection(key, &text(value), brokers) {
            source.note(&format!("{path}.{name}"), format!("the value {} {loss}", text(value)));
        }
    }
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

pub(super) fn of_topic(topic: &mut Source<'_>, replicas: usize) -> Value {
    let configs = convert(topic, "spec.config", |name, value| {
        if is_mirror_key(name) {
            return Some("only millrace mirror sets it".to_owned());
        }
        validate_topic_configs(&ConfigMap::unit(name.to_owned(), value.to_owned()))
            .err()
            .map(|error| error.to_string())
    });
    note_lost_protections(topic, "spec.config", &configs, replicas);
    configs
}

/// `refusal` says why a config with this name and value is left out.
fn convert(source: &mut Source<'_>, path: &str, refusal: impl Fn(&str, &str) -> Option<String>) -> Value {
    let mut configs = Map::new();
    for (name, value) in source.take_as(path, Value::as_object).into_iter().flatten() {
        let value = match value {
            Value::Null => continue,
            Value::Array(items) => json!(Vec::from_iter(items.iter().map(text)).join(",")),
            // Helm writes large numbers as 6.048e+08, and rounds the largest one.
            Value::Number(number) if !number.is_i64() => {
                let whole =
                    number.as_f64().and_then(|float| Scalar::Float(float).to_string().parse::<i64>().ok());
                whole.map_or_else(|| value.clone(), |whole| json!(whole))
            }
            other => other.clone(),
        };
        let Some(reason) = refusal(name, &text(&value)) else {
            configs.insert(name.clone(), value);
            continue;
        };
        let has = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
        let severity = if has(&["retention", "cleanup", "compaction", "delete"]) {
            Differs(Deletion)
        } else if is_disabled(&text(&value)) {
            Note
        } else if has(&["remote.storage.enable", "remote.log.storage.system.enable"]) {
            Differs(Deletion)
        } else if has(&["principal", "no.acl.found", "policy.class"]) {
            Differs(Permissions)
        } else {
            Note
        };
        source.remark(severity, &format!("{path}.{name}"), format!("left out: {reason}"));
    }
    Value::Object(configs)
}
