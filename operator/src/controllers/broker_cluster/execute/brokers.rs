//! Requests that change the brokers: their configs, features, voters, partitions and ACLs.

use std::collections::BTreeMap;

use millrace_client::{Admin, ClientError, ElectionType, FeatureChange, Reassignment, TopicPartition};
use millrace_metadata::config::MIN_INSYNC_REPLICAS;
use millrace_metadata::image::KRAFT_VERSION;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::add_raft_voter::Listener;

use super::acls;
use crate::controllers::broker_cluster::observe::brokers::{REQUEST_TIMEOUT, VOTERS_TIMEOUT, for_configs};
use crate::controllers::broker_cluster::plan::action::{Outcome, Request};
use crate::controllers::broker_cluster::plan::configs::changes;
use crate::controllers::broker_cluster::plan::quorum::VoterChange;
use crate::kafka::cluster::{alter_configs, configs};
use crate::kafka::configs::ConfigChange;
use crate::kafka::monitor::ClusterMonitor;
use crate::kafka::topics;
use crate::model::problem::Problem;
use crate::model::resource::ObjectKey;

/// Returns the reasons and notes of the Events that report what has changed.
pub(super) async fn send(
    monitor: &ClusterMonitor,
    cluster: &ObjectKey,
    request: Request,
    outcome: &mut Outcome,
) -> Result<Vec<(&'static str, String)>, ClientError> {
    let (admin, mut events) = (monitor.admin(), Vec::new());
    match request {
        Request::PollNow => monitor.poll_now(),
        Request::SetConfigs { wanted, are_all_running } => {
            match set_configs(&for_configs(admin, are_all_running), &wanted).await {
                Ok(Ok(changes)) => {
                    events.extend(changes.iter().map(|change| ("ConfigChanged", change.to_string())))
                }
                Ok(Err(problem)) => outcome.config_rejection = Some(problem),
                Err(error) => outcome.error = Some(error),
            }
        }
        Request::SetMinInsyncReplicas { topic, wanted } => {
            match set_min_insync_replicas(&admin.within(REQUEST_TIMEOUT), topic, wanted).await {
                Ok(Some(change)) => events.push(("ConfigChanged", format!("topic {topic}: {change}"))),
                Ok(None) => {}
                Err(error) => tracing::warn!(%cluster, %error, "cannot configure {topic}"),
            }
        }
        Request::EnableFeatures(levels) => match raise(&admin.within(REQUEST_TIMEOUT), &levels).await {
            Ok(levels) if levels.is_empty() => {}
            Ok(levels) => {
                let note = format!(
                    "enabled {}; images without these features cannot join any more",
                    levels.join(", ")
                );
                events.push(("FeaturesEnabled", note));
            }
            Err(error) => tracing::warn!(%cluster, %error, "cannot enable the features"),
        },
        Request::MakeQuorumDynamic => {
            let (admin, level) = (admin.within(REQUEST_TIMEOUT), [(KRAFT_VERSION.to_owned(), 1)]);
            match admin.update_features(&level, FeatureChange::Upgrade, false).await {
                Ok(()) => events.push(("FeaturesEnabled", format!("enabled {KRAFT_VERSION}=1"))),
                Err(error) => outcome.error = Some(error),
            }
        }
        Request::ChangeVoter(change, listener) => {
            match change_voter(&admin.within(VOTERS_TIMEOUT), change, listener).await {
                Ok(()) => events.push(("ControllersChanged", change.to_string())),
                Err(error) => outcome.error = Some(error),
            }
        }
        Request::Unregister(broker) => admin.unregister_broker(broker).await?,
        Request::Reassign { next, may_resize } => monitor.reassign(next, may_resize).await?,
        Request::CancelMovesTo(brokers) => {
            let is_stuck = |_: &TopicPartition, one: &Reassignment| {
                !one.removing.is_empty() && one.adding.iter().any(|broker| brokers.contains(broker))
            };
            outcome.canceled_moves = cancel(monitor, is_stuck).await;
        }
        Request::CancelMovesOf(partitions) => {
            outcome.canceled_moves = cancel(monitor, |partition, _| partitions.contains(partition)).await;
        }
        Request::ElectLeaders(partitions) => {
            let admin = admin.within(REQUEST_TIMEOUT);
            // If this fails, the controller elects them within minutes.
            if let Err(error) = admin.elect_leaders(ElectionType::Preferred, Some(&partitions)).await {
                tracing::warn!(%error, "cannot elect the preferred leaders after a rebalance");
            }
        }
        Request::Throttle => {
            outcome.is_throttled = monitor.throttle().await.unwrap_or_else(|error| {
                tracing::warn!(%cluster, %error, "cannot limit the reassignments");
                true
            });
        }
        Request::RemoveUsers => outcome.removed_users = acls::remove_users(admin).await?,
        Request::SetAnonymousAcls { is_allowed, is_required } => {
            match acls::set_anonymous(admin, is_allowed).await {
                Err(error) if is_required => return Err(error),
                result => outcome.has_anonymous_acls = result.is_ok(),
            }
        }
    }
    Ok(events)
}

/// Sets the dynamic configs of all brokers. Returns the changes, or the problem if the brokers reject them.
async fn set_configs(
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

/// Sets `min.insync.replicas` of an internal topic, which the brokers set only when they create the topic. Waits until each
/// partition has that many replicas in sync, because its coordinator would stop otherwise.
pub(crate) async fn set_min_insync_replicas(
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

/// Raises the levels of features, and returns them as `NAME=LEVEL`. Changes nothing while a registered
/// broker does not support them.
pub(crate) async fn raise(admin: &Admin, levels: &[(String, i16)]) -> Result<Vec<String>, ClientError> {
    match admin.update_features(levels, FeatureChange::Upgrade, false).await {
        Ok(()) => Ok(levels.iter().map(|(name, level)| format!("{name}={level}")).collect()),
        Err(error) if error.code() == Some(ErrorCode::INVALID_UPDATE_VERSION) => {
            tracing::info!(%error, "the features remain off");
            Ok(Vec::new())
        }
        Err(error) => Err(error),
    }
}

async fn change_voter(admin: &Admin, change: VoterChange, listener: Listener) -> Result<(), ClientError> {
    match change {
        VoterChange::Add(broker, directory) => admin.add_voter(broker, directory, vec![listener]).await,
        VoterChange::Remove(broker, directory) => admin.remove_voter(broker, directory).await,
    }
}

/// Cancels some of the reassignments in progress, and returns how many.
async fn cancel(
    monitor: &ClusterMonitor,
    is_canceled: impl Fn(&TopicPartition, &Reassignment) -> bool,
) -> usize {
    let admin = monitor.admin().within(REQUEST_TIMEOUT);
    let results = match admin.list_partition_reassignments(None).await {
        Ok(mut moving) => {
            moving.retain(|partition, one| is_canceled(partition, one));
            let changes = moving.into_keys().map(|partition| (partition, None)).collect();
            admin.alter_partition_reassignments(changes, true).await
        }
        Err(error) => Err(error),
    };
    match results {
        // The others have ended, or their earlier replicas are not in sync.
        Ok(results) => results.iter().filter(|(_, result)| result.is_ok()).count(),
        Err(error) => {
            tracing::warn!(%error, "cannot cancel reassignments");
            0
        }
    }
}
