//! Reads the state of a queue, and makes the changes of its plan.

use std::collections::BTreeSet;

use millrace_client::{
    AlterConfigOp, AlterOp, ClientError, ConfigResource, ConfigSource, NewTopic, ResourceKind, has_leaders,
    partitions_of, wait_until,
};
use millrace_metadata::config::DEAD_LETTER_TOPIC;
use millrace_metadata::config::queue_setup::{
    Interface, Obstacle, QueueAction, QueueChange, QueuePlan, QueueRequest, QueueState, Settings, plan_queue,
};
use millrace_metadata::image::SHARE_VERSION;
use millrace_protocol::ErrorCode;
use millrace_protocol::groups::GroupKind;

use super::groups::offsets::{check_members, commit};
use super::groups::share::{dead_letter_prefix, start_offsets};
use crate::cluster::replication::fault_tolerance;
use crate::records::position::Position;
use crate::records::target::find;
use crate::session::Session;
use crate::terminal::failure::Failure;

pub(crate) async fn share_version(session: &Session) -> Result<i16, Failure> {
    let (features, _) = session.admin().describe_features().await?;
    Ok(features.iter().find(|feature| feature.name == SHARE_VERSION).map_or(0, |feature| feature.level))
}

/// Fails for a consumer group. Only the message tells it from an unknown group (KIP-1043).
pub(crate) async fn exists(session: &Session, queue: &str) -> Result<bool, Failure> {
    match session.admin().describe_share_groups(vec![queue.to_owned()]).await.pop() {
        Some((_, Err(ClientError::Api { code: ErrorCode::GROUP_ID_NOT_FOUND, message, .. }))) => {
            let refusal = Failure::new(format!("'{queue}' is a consumer group, not a share group"));
            let is_taken = message.is_some_and(|text| text.ends_with(" is not a share group."));
            if is_taken { Err(refusal.hint("choose another name for the queue")) } else { Ok(false) }
        }
        described => Ok(described.map(|(_, group)| group).transpose()?.is_some()),
    }
}

pub(crate) async fn known_prefix(session: &Session) -> Option<String> {
    if session.may_describe_cluster() { dead_letter_prefix(session).await } else { None }
}

/// The effective settings of a topic, or the own settings of a group.
pub(crate) async fn settings(session: &Session, kind: ResourceKind, name: &str) -> Result<Settings, Failure> {
    let context = |error| {
        Failure::with_context(format!("cannot read the settings of '{name}' (DescribeConfigs)"), error)
    };
    let mut entries = session.settings(kind, name).await.map_err(context)?;
    entries.retain(|entry| kind == ResourceKind::Topic || entry.source == ConfigSource::DynamicGroup);
    Ok(entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect())
}

/// Adds the topics to `state`, and plans. A worker leaves the topics alone that it may not see.
pub(crate) async fn plan(
    session: &Session,
    request: &QueueRequest<'_>,
    state: &mut QueueState,
) -> Result<QueuePlan, Failure> {
    let dead_letters = request.dead_letter_topic(state);
    for name in request.topics.iter().copied().chain(dead_letters.as_deref()) {
        let found = match find(session, name).await {
            Ok(Some(_)) => settings(session, ResourceKind::Topic, name).await.map(Some),
            // The group must not name a topic that may be missing. Creating it reports the missing permission.
            Err(_) if !state.settings.contains_key(DEAD_LETTER_TOPIC) && !request.topics.contains(&name) => {
                Ok(None)
            }
            missing => missing.map(|_| None),
        };
        if found.is_ok() || request.interface == Interface::Command {
            state.topics.insert(name.to_owned(), found?);
        }
    }

    if let Err(Obstacle::Mirrored(..)) = plan_queue(request, state) {
        state.started = started_topics(session, request.queue).await?;
    }
    plan_queue(request, state).map_err(|obstacle| match obstacle {
        Obstacle::DeadLetterName(..) => Failure::usage(obstacle.to_string()),
        _ => Failure::new(obstacle.to_string()),
    })
}

/// A new topic gets the partitions and replicas of `layout`. Returns a warning about them.
pub(crate) async fn send(
    session: &Session,
    change: &QueueChange,
    layout: &NewTopic,
    validate_only: bool,
) -> Result<Option<String>, ClientError> {
    let (admin, name, settings) = (session.admin(), change.name.clone(), change.settings.clone());
    if change.action == QueueAction::CreateTopic {
        let topic = NewTopic { name, configs: settings, ..layout.clone() };
        let mut results = admin.create_topics(vec![topic], validate_only).await?.into_iter();
        return results.try_fold(None, |_, (name, created)| Ok(fault_tolerance(&name, &created?)));
    }

    let set = |(name, value)| AlterConfigOp { name, op: AlterOp::Set, value: Some(value) };
    let request =
        vec![(ConfigResource { kind: kind(change), name }, settings.into_iter().map(set).collect())];
    let results = admin.incremental_alter_configs(request, validate_only).await?;
    results.into_iter().try_for_each(|(_, result)| result).map(|()| None)
}

pub(crate) fn failure(change: &QueueChange, error: ClientError) -> Failure {
    Failure::with_context(format!("cannot {change}"), error)
}

pub(crate) async fn wait_until_visible(session: &Session, change: &QueueChange) {
    if change.action == QueueAction::CreateTopic {
        return session.admin().wait_until_visible(std::slice::from_ref(&change.name), has_leaders).await;
    }
    wait_until(async || {
        let now = settings(session, kind(change), &change.name).await.unwrap_or_default();
        change.settings.iter().all(|(key, wanted)| now.get(key) == Some(wanted))
    })
    .await;
}

fn kind(change: &QueueChange) -> ResourceKind {
    if change.action == QueueAction::AlterGroup { ResourceKind::Group } else { ResourceKind::Topic }
}

/// Gives a queue its start offsets, so that it has a lag before its first worker. A queue that knows the topic keeps its own.
pub(crate) async fn set_start(
    session: &Session,
    queue: &str,
    topic: &str,
    start: Position,
) -> Result<(), Failure> {
    let partitions = partitions_of(&session.topic(topic).await?);
    let starts = start.offsets(session, &partitions).await?;
    let has_members = check_members(session, GroupKind::Share, vec![queue.to_owned()]).await.is_err();
    if has_members || started_topics(session, queue).await?.contains(topic) {
        return Ok(());
    }
    commit(session, GroupKind::Share, queue, starts).await
}

/// The topics in which a queue has a start offset.
pub(crate) async fn started_topics(session: &Session, queue: &str) -> Result<BTreeSet<String>, Failure> {
    Ok(start_offsets(session, queue).await?.keys().map(|partition| partition.topic.to_string()).collect())
}
