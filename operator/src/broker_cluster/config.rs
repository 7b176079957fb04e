//! Broker configs. Configs that Kafka can change for all brokers at run time (KIP-226) are set through the
//! brokers. The others are in the brokers' properties files, and a change restarts the brokers.

use std::collections::BTreeMap;

use millrace_client::{Admin, AlterConfigOp, AlterOp, ClientError};
pub use millrace_metadata::config::MIN_INSYNC_REPLICAS;
use millrace_metadata::config::{UpdateMode, broker_def};
use millrace_protocol::ErrorCode;

use super::plan::roll::{MinInsyncReplicas, replicated_topics};
use crate::kafka::cluster::{ReplicaSet, TRANSACTIONS_TOPIC, alter_configs, configs};
use crate::kafka::configs::{ConfigChange, Configs, diff};
use crate::kafka::{throttle, topics};
use crate::problem::Problem;

/// Configs that only the operator sets. The schema cannot reject them, because the API server does not expose
/// maps with values of different types to CEL.
pub const RESERVED: &[&str] = &[
    "advertised.listeners",
    "broker.id",
    "broker.rack",
    "cluster.id",
    "controller.listener.names",
    "controller.quorum.auto.join.enable",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "follower.replication.throttled.rate",
    "http.listen",
    "inter.broker.listener.name",
    "leader.replication.throttled.rate",
    "listener.security.protocol.map",
    "listeners",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "node.id",
    "process.roles",
];

/// Whether a config can be changed for all brokers at run time.
pub fn is_dynamic(name: &str) -> bool {
    broker_def(name).is_some_and(|def| def.update == UpdateMode::ClusterWide)
}

/// The changes from the `current` dynamic configs to the `wanted` ones. The limits of reassignments remain.
pub fn changes(wanted: &BTreeMap<String, String>, current: &Configs) -> Vec<ConfigChange> {
    let wanted = wanted.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect();
    let mut changes = diff(&wanted, current);
    changes.retain(|change| !throttle::RATES.contains(&change.name.as_str()));
    changes
}

/// Sets the dynamic configs of all brokers. Returns the changes, or the problem if the brokers reject them.
pub async fn apply(
    admin: &Admin,
    wanted: &BTreeMap<String, String>,
) -> Result<Result<Vec<ConfigChange>, Problem>, ClientError> {
    let changes = changes(wanted, &configs(admin).await?);
    if changes.is_empty() {
        return Ok(Ok(changes));
    }
    match alter_configs(admin, changes.iter().map(ConfigChange::operation).collect(), false).await {
        Ok(()) => Ok(Ok(changes)),
        Err(error) => {
            // Kafka's error for an invalid broker config.
            let is_invalid = error.code() == Some(ErrorCode::INVALID_REQUEST);
            let problem = Problem::from_rejection(error)?;
            Ok(Err(if is_invalid { Problem::new("InvalidConfig", problem.message) } else { problem }))
        }
    }
}

/// Returns the problem if the brokers do not know one of these static configs. Brokers would not start with
/// it.
pub async fn unknown_config(
    admin: &Admin,
    configs: &BTreeMap<String, String>,
) -> Result<Option<Problem>, ClientError> {
    let operations = configs.iter().map(|(name, value)| AlterConfigOp {
        name: name.clone(),
        op: AlterOp::Set,
        value: Some(value.clone()),
    });
    // All static configs are rejected, but unknown ones with this error.
    match alter_configs(admin, operations.collect(), true).await {
        Err(error) if error.code() == Some(ErrorCode::INVALID_CONFIG) => {
            Problem::from_rejection(error).map(Some)
        }
        Err(error) if error.code().is_none() => Err(error),
        _ => Ok(None),
    }
}

/// `min.insync.replicas` of all topics with several replicas. `wanted` is the brokers' default in the spec, which they get after
/// the restart.
pub async fn min_insync_replicas(
    admin: &Admin,
    partitions: &[ReplicaSet],
    wanted: usize,
) -> Result<MinInsyncReplicas, ClientError> {
    let default =
        configs(admin).await?.remove(MIN_INSYNC_REPLICAS).and_then(|config| config.value?.parse().ok());
    let default = wanted.min(default.unwrap_or(1));
    let names: Vec<String> = replicated_topics(partitions).into_iter().map(str::to_owned).collect();
    let mut by_topic = BTreeMap::new();
    for (topic, configs) in topics::configs(admin, names).await {
        let own = configs?.and_then(|mut configs| configs.remove(MIN_INSYNC_REPLICAS)?.value?.parse().ok());
        by_topic.extend(own.map(|own| (topic, own)));
    }
    Ok(MinInsyncReplicas { default, by_topic })
}

/// [`set_min_insync_replicas`] of `__transaction_state`.
pub async fn set_transactions_min_insync_replicas(
    admin: &Admin,
    wanted: usize,
) -> Result<Option<ConfigChange>, ClientError> {
    set_min_insync_replicas(admin, TRANSACTIONS_TOPIC, wanted).await
}

/// Sets `min.insync.replicas` of an internal topic, which the brokers set only when they create the topic. Waits until each
/// partition has that many replicas in sync, because its coordinator would stop otherwise.
pub async fn set_min_insync_replicas(
    admin: &Admin,
    name: &str,
    wanted: usize,
) -> Result<Option<ConfigChange>, ClientError> {
    let names = || vec![name.to_owned()];
    let configs = topics::configs(admin, names()).await.remove(name).transpose()?.flatten();
    let Some(mut configs) = configs else { return Ok(None) };
    let from = configs.remove(MIN_INSYNC_REPLICAS).and_then(|config| config.value);
    let change = ConfigChange { name: MIN_INSYNC_REPLICAS.to_owned(), from, to: Some(wanted.to_string()) };
    if change.from == change.to {
        return Ok(None);
    }
    let topic = topics::describe(admin, names()).await?.remove(name).transpose()?.flatten();
    if topic.is_none_or(|topic| topic.partitions.iter().any(|partition| partition.isr.len() < wanted)) {
        return Ok(None);
    }
    topics::alter_configs(admin, name, vec![change.operation()], false).await?;
    Ok(Some(change))
}
