//! Keeps the configs of a group as specified. Only configs that the operator has set return to their defaults,
//! because a group usually exists before its resource.

use std::sync::Arc;

use millrace_client::ClientError;
use millrace_metadata::config::DEAD_LETTER_TOPIC;

use super::ValidatedGroup;
use crate::kafka::configs::{Config, ConfigChange, ConfigType, Configs, diff};
use crate::kafka::groups::{GroupObservation, alter_configs};
use crate::kafka::monitor::ClusterMonitor;
use crate::model::problem::Problem;

/// `managed` has the names of the configs that the operator has set before.
pub(crate) fn changes(group: &ValidatedGroup, managed: &[String], actual: &Configs) -> Vec<ConfigChange> {
    let mut changes = diff(&group.configs, actual);
    changes.retain(|change| change.to.is_some() || managed.contains(&change.name));
    changes
}

/// The configs that have a value in the spec, and those of `before` that still have to return to their defaults.
pub(crate) fn managed(group: &ValidatedGroup, before: &[String], actual: &Configs) -> Vec<String> {
    let wanted = group.configs.iter().filter(|(_, value)| value.is_some()).map(|(name, _)| name);
    let removed =
        before.iter().filter(|name| !group.configs.contains_key(*name) && actual.contains_key(*name));
    wanted.chain(removed).cloned().collect()
}

/// Adds to a refusal that the group keeps its dead-letter topic. Without that config, the brokers would drop failed jobs.
pub(super) fn mention_dead_letters(mut refusal: Problem, managed: &[String]) -> Problem {
    if managed.iter().any(|name| name == DEAD_LETTER_TOPIC) {
        refusal.message += ". Dead letters still go to the topic that was last accepted, even if another namespace has it now";
    }
    refusal
}

/// Makes the changes, and adds them to the observation. Returns the problem if the brokers reject them.
pub(crate) async fn apply(
    monitor: &ClusterMonitor,
    group: &ValidatedGroup,
    changes: &[ConfigChange],
    observation: &mut Arc<GroupObservation>,
    validate_only: bool,
) -> Result<Option<Problem>, ClientError> {
    let operations = changes.iter().map(ConfigChange::operation).collect();
    if let Err(error) = alter_configs(monitor.admin(), &group.id, operations, validate_only).await {
        return Problem::from_rejection(error).map(Some);
    }
    if !validate_only {
        *observation = monitor.group(group.query(), true).await?;
    }
    // The broker that responds may not know the change yet.
    let configs = &mut Arc::make_mut(observation).configs;
    for ConfigChange { name, to, .. } in changes {
        match to {
            Some(_) => configs.insert(name.clone(), Config { value: to.clone(), kind: ConfigType::Text }),
            None => configs.remove(name),
        };
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::consumer_group::validate::validate;

    #[test]
    fn a_refusal_mentions_dead_letters_only_if_their_topic_was_set() {
        let message =
            |name: &str| mention_dead_letters(Problem::new("NotAllowed", "no"), &[name.to_owned()]).message;
        assert_eq!(message("share.isolation.level"), "no");
        assert!(message(DEAD_LETTER_TOPIC).starts_with("no. Dead letters still go"));
    }

    #[test]
    fn only_configs_that_the_operator_has_set_return_to_their_defaults() {
        let spec = "{clusterRef: {name: main}, config: {new: 1, same: 1, released: null}}";
        let group = validate("readers", &serde_yaml::from_str(spec).unwrap()).unwrap();
        let set =
            |name: &str| (name.to_owned(), Config { value: Some("1".into()), kind: ConfigType::Number });
        let actual = Configs::from(["same", "released", "removed", "foreign"].map(set));
        let before = ["same", "released", "removed", "gone"].map(str::to_owned);
        let changes = Vec::from_iter(changes(&group, &before, &actual).iter().map(ToString::to_string));
        assert_eq!(changes, ["new set from the default to 1", "removed set from 1 to the default"]);
        assert_eq!(managed(&group, &before, &actual), ["new", "same", "removed"]);
    }
}
