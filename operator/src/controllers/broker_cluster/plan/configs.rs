//! Decides which dynamic configs are set now. They need an active controller, but not all brokers. Has no side effects.

use std::collections::BTreeMap;

use millrace_client::{AlterConfigOp, DEFAULT_RETENTION_MS, retention_setting};
use millrace_crds::Condition;
use millrace_metadata::config::MIN_INSYNC_REPLICAS;

use crate::controllers::broker_cluster::validate::RETENTION_MS;
use crate::kafka::configs::{ConfigChange, Configs, diff, operation};
use crate::kafka::throttle;
use crate::model::conditions::{CONFIG_APPLIED, is_false};

/// The brokers set it when they store the first schema. Without it, they refuse further schemas.
const REGISTRY_MODE: &str = "schema.registry.mode";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ConfigPlan {
    /// The configs that the brokers get now; `None` if nothing changes.
    pub set: Option<BTreeMap<String, String>>,
    /// The condition ConfigApplied, if some changes have to wait.
    pub pending: Option<Condition>,
}

/// The changes from the `current` dynamic configs to the `wanted` ones. The limits of reassignments remain, and so does
/// the mode of the schema registry unless another is wanted.
pub(crate) fn changes(wanted: &BTreeMap<String, String>, current: &Configs) -> Vec<ConfigChange> {
    let wanted = wanted.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect();
    let mut changes = diff(&wanted, current);
    changes.retain(|change| !throttle::RATES.contains(&change.name.as_str()));
    changes.retain(|change| change.name != REGISTRY_MODE || change.to.is_some());
    changes
}

/// The changes of retention and compaction. Without `log.retention.ms`, the brokers' files will have no retention either.
pub(super) fn retention_changes(wanted: &BTreeMap<String, String>, current: &Configs) -> Vec<AlterConfigOp> {
    let changes =
        changes(wanted, current).into_iter().filter(|change| retention_setting(&change.name).is_some());
    let default = |name: &str| (name == RETENTION_MS).then(|| DEFAULT_RETENTION_MS.to_string());
    changes.map(|ConfigChange { name, to, .. }| operation(&name, to.or_else(|| default(&name)))).collect()
}

/// Replaces the `wanted` retention and compaction with the `current` ones.
pub(super) fn keep_retention(wanted: &mut BTreeMap<String, String>, current: &Configs) {
    wanted.retain(|name, _| retention_setting(name).is_none());
    let kept = current.iter().filter(|(name, _)| retention_setting(name).is_some());
    wanted.extend(kept.filter_map(|(name, config)| Some((name.clone(), config.value.clone()?))));
}

/// `are_all_running` is true if all brokers are ready, and none has to restart.
pub(crate) fn plan(
    wanted: &BTreeMap<String, String>,
    current: &Configs,
    has_controller: bool,
    are_all_running: bool,
) -> ConfigPlan {
    let names: Vec<String> = changes(wanted, current).into_iter().map(|change| change.name).collect();
    if !names.is_empty() && !has_controller && !are_all_running {
        let message = format!("these configs change when a controller is active: {}", names.join(", "));
        return ConfigPlan { set: None, pending: Some(is_false(CONFIG_APPLIED, "NoController", message)) };
    }
    let (mut wanted, mut pending) = (wanted.clone(), None);
    let minimum = current.get(MIN_INSYNC_REPLICAS).and_then(|config| config.value.as_ref()?.parse().ok());
    let minimum: i64 = minimum.unwrap_or(1);
    if let Some(value) = wanted.get_mut(MIN_INSYNC_REPLICAS).filter(|_| !are_all_running)
        && value.parse().is_ok_and(|value: i64| value > minimum)
    {
        let message = format!(
            "{MIN_INSYNC_REPLICAS} rises to {value} when all brokers run with the current spec, because it could stop writes now"
        );
        (*value, pending) = (minimum.to_string(), Some(is_false(CONFIG_APPLIED, "BrokersStarting", message)));
        if !current.contains_key(MIN_INSYNC_REPLICAS) {
            wanted.remove(MIN_INSYNC_REPLICAS);
        }
    }
    ConfigPlan { set: (!changes(&wanted, current).is_empty()).then_some(wanted), pending }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::configs::{Config, ConfigType};

    fn configs(minimum: u8, retention_ms: u32) -> BTreeMap<String, String> {
        let retention = ("log.retention.ms".to_owned(), retention_ms.to_string());
        [(MIN_INSYNC_REPLICAS.to_owned(), minimum.to_string()), retention].into()
    }

    /// While a broker is down.
    fn change_to(wanted: &BTreeMap<String, String>, has_controller: bool) -> ConfigPlan {
        plan(wanted, &current(), has_controller, false)
    }

    fn current() -> Configs {
        let config = |(name, value)| (name, Config { value: Some(value), kind: ConfigType::Number });
        configs(2, 1000).into_iter().map(config).collect()
    }

    #[test]
    fn a_config_changes_while_a_controller_is_active() {
        let wanted = configs(1, 2000);
        assert_eq!(change_to(&wanted, true), ConfigPlan { set: Some(wanted.clone()), pending: None });
        let ConfigPlan { set: None, pending: Some(pending) } = change_to(&wanted, false) else {
            panic!("set")
        };
        assert!(pending.message.ends_with("active: log.retention.ms, min.insync.replicas"), "{pending:?}");
        assert_eq!(change_to(&configs(2, 1000), false), ConfigPlan::default());
    }

    #[test]
    fn other_configs_change_while_the_retention_is_held_back() {
        let mut wanted = configs(1, 30);
        wanted.insert("log.retention.bytes".to_owned(), "0".to_owned());
        keep_retention(&mut wanted, &current());
        assert_eq!(wanted, configs(1, 1000));
    }

    #[test]
    fn the_mode_of_the_registry_changes_only_if_the_spec_has_it() {
        let name = millrace_metadata::config::broker_def(REGISTRY_MODE).unwrap().name.to_owned();
        let current = [(name.clone(), Config { value: Some("write".to_owned()), kind: ConfigType::Text })];
        assert_eq!(changes(&BTreeMap::new(), &current.clone().into()), []);
        let changed = changes(&[(name, "follow".to_owned())].into(), &current.into());
        assert_eq!(changed[0].to_string(), "schema.registry.mode set from write to follow");
    }

    #[test]
    fn min_insync_replicas_rises_only_while_all_brokers_run() {
        let held = change_to(&configs(3, 2000), true);
        assert_eq!(
            (held.set, held.pending.unwrap().reason.as_str()),
            (Some(configs(2, 2000)), "BrokersStarting")
        );
        assert_eq!(change_to(&configs(3, 1000), true).set, None);
        assert_eq!(plan(&configs(3, 1000), &current(), true, true).set, Some(configs(3, 1000)));
    }
}
