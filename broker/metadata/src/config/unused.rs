//! Broker settings that are accepted without having an effect. The metadata log keeps them, because Kafka's brokers in the
//! same cluster may use them.

use super::def::{ConfigDef, UpdateMode};
use super::lookup::{BrokerKey, broker_def, classify_broker_key, ignored_names};
use super::table;

/// In DescribeConfigs, the documentation of a stored setting without effect is this text, followed by the reason.
pub const NO_EFFECT: &str = "Has no effect: ";

/// The reason if a valid value of a setting with a definition has no effect.
#[must_use]
pub fn why_value_is_unused(def: &ConfigDef, value: &str) -> Option<&'static str> {
    let keys = table::ONLY_DEFAULT.iter().find(|keys| keys.names.contains(&def.name))?;
    (def.parse(value).ok() != def.default_value()).then_some(keys.reason)
}

/// The reason if a broker setting in the metadata log has no effect. Kafka's controller stores settings that Millrace's refuses.
#[must_use]
pub fn why_stored_is_unused(name: &str, value: &str) -> Option<String> {
    let reason = match classify_broker_key(name) {
        Ok(BrokerKey::Known(def)) if def.update == UpdateMode::ReadOnly => {
            "Millrace reads it only from the properties file, the environment and the command line"
        }
        Ok(BrokerKey::Known(def)) => match def.parse(value) {
            Ok(_) => why_value_is_unused(def, value)?,
            Err(error) => return Some(error.to_string()),
        },
        Ok(BrokerKey::Ignored { reason } | BrokerKey::Unsupported { reason, .. }) => reason,
        Err(_) => "Millrace has no such setting",
    };
    Some(reason.to_owned())
}

/// Whether the value of a broker setting must be hidden. As in Kafka, that includes all settings of an unknown type, such as
/// those that are ignored by their prefix (`KafkaConfig.maybeSensitive`).
#[must_use]
pub fn may_be_secret(name: &str) -> bool {
    broker_def(name).map_or_else(|| ignored_names().all(|(known, _)| known != name), ConfigDef::is_sensitive)
}
