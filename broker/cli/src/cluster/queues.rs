//! Reads and changes the settings, topics and start offsets of a queue.

use std::collections::BTreeMap;

use millrace_client::{
    AlterConfigOp, AlterOp, ClientError, ConfigEntry, ConfigResource, ConfigSource, NewTopic, ResourceKind,
    has_leaders, partitions_of, wait_until,
};
use millrace_metadata::config::{MIRROR_STATE, unknown_start};
use millrace_metadata::image::SHARE_VERSION;
use millrace_protocol::groups::GroupKind;

use super::groups::offsets::{check_members, commit};
use super::groups::share::{dead_letter_prefix, start_offsets};
use crate::records::position::Position;
use crate::records::target::value;
use crate::session::Session;
use crate::terminal::failure::Failure;

pub(crate) type Settings = Vec<(String, String)>;

pub(crate) enum Change {
    Create(NewTopic),
    Alter(ConfigResource, Settings),
}

impl Change {
    pub(crate) fn alter(
        resource: ConfigResource,
        existing: &[ConfigEntry],
        wanted: &[(&str, &str)],
    ) -> Option<Self> {
        let settings = missing(existing, wanted);
        (!settings.is_empty()).then_some(Self::Alter(resource, settings))
    }

    pub(crate) fn alters_topic(&self) -> bool {
        matches!(self, Self::Alter(resource, _) if resource.kind == ResourceKind::Topic)
    }

    pub(crate) fn text(&self) -> String {
        let list = |settings: &Settings| {
            Vec::from_iter(settings.iter().map(|(key, value)| format!("{key}={value}"))).join(" ")
        };
        match self {
            Self::Create(topic) => format!("create topic '{}' with {}", topic.name, list(&topic.configs)),
            Self::Alter(resource, settings) => {
                let kind = if self.alters_topic() { "topic" } else { "group" };
                format!("set {} on {kind} '{}'", list(settings), resource.name)
            }
        }
    }

    pub(crate) async fn send(&self, session: &Session, validate_only: bool) -> Result<(), Failure> {
        self.refusal(session, validate_only).await?.map_or(Ok(()), |error| Err(self.failure(error)))
    }

    pub(crate) fn failure(&self, error: ClientError) -> Failure {
        Failure::with_context(format!("cannot {}", self.text()), error)
    }

    /// Sends the change, and returns the brokers' error for it.
    pub(crate) async fn refusal(
        &self,
        session: &Session,
        validate_only: bool,
    ) -> Result<Option<ClientError>, Failure> {
        Ok(match self {
            Self::Create(topic) => {
                let results = session.admin().create_topics(vec![topic.clone()], validate_only).await?;
                results.into_iter().find_map(|(_, result)| result.err())
            }
            Self::Alter(resource, settings) => {
                let set = |(name, value)| AlterConfigOp { name, op: AlterOp::Set, value: Some(value) };
                let request = vec![(resource.clone(), settings.iter().cloned().map(set).collect())];
                let results = session.admin().incremental_alter_configs(request, validate_only).await?;
                results.into_iter().find_map(|(_, result)| result.err())
            }
        })
    }

    pub(crate) async fn wait_until_visible(&self, session: &Session) {
        match self {
            Self::Create(topic) => {
                session.admin().wait_until_visible(std::slice::from_ref(&topic.name), has_leaders).await
            }
            Self::Alter(resource, settings) => {
                wait_until(async || {
                    let entries = describe(session, resource).await.unwrap_or_default();
                    settings.iter().all(|(key, wanted)| value(&entries, key) == Some(wanted.as_str()))
                })
                .await;
            }
        }
    }
}

pub(crate) async fn share_version(session: &Session) -> Result<i16, Failure> {
    let (features, _) = session.admin().describe_features().await?;
    Ok(features.iter().find(|feature| feature.name == SHARE_VERSION).map_or(0, |feature| feature.level))
}

/// The group's own settings, without the brokers' defaults.
pub(crate) async fn own_settings(session: &Session, queue: &str) -> Result<Vec<ConfigEntry>, Failure> {
    let mut own = describe(session, &group_resource(queue)).await?;
    own.retain(|entry| entry.source == ConfigSource::DynamicGroup);
    Ok(own)
}

pub(crate) async fn known_prefix(session: &Session) -> Option<String> {
    if session.may_describe_cluster() { dead_letter_prefix(session).await } else { None }
}

/// Fails if `unset` would start the queue at jobs that may be finished. `settings` are those of the topic.
pub(crate) async fn check_start(
    session: &Session,
    queue: &str,
    topic: &str,
    unset: &BTreeMap<String, String>,
    settings: &[ConfigEntry],
) -> Result<(), Failure> {
    match unknown_start(queue, topic, unset, value(settings, MIRROR_STATE)) {
        Some((reason, advice)) if !has_started(session, queue, topic).await? => {
            Err(Failure::new(reason).hint(advice))
        }
        _ => Ok(()),
    }
}

pub(crate) fn refuse_compacted(name: &str, settings: &[ConfigEntry]) -> Result<(), Failure> {
    if value(settings, "cleanup.policy").is_some_and(|policy| policy.contains("compact")) {
        return Err(Failure::new(format!(
            "'{name}' is compacted, so a job would replace earlier ones with its key"
        ))
        .hint("choose another topic"));
    }
    Ok(())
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
    if has_members || has_started(session, queue, topic).await? {
        return Ok(());
    }
    commit(session, GroupKind::Share, queue, starts).await
}

async fn has_started(session: &Session, queue: &str, topic: &str) -> Result<bool, Failure> {
    Ok(start_offsets(session, queue).await?.keys().any(|partition| *partition.topic == *topic))
}

pub(crate) fn missing(existing: &[ConfigEntry], wanted: &[(&str, &str)]) -> Settings {
    let missing = wanted.iter().filter(|(key, wanted)| value(existing, key) != Some(*wanted));
    missing.map(|&(key, wanted)| (key.to_owned(), wanted.to_owned())).collect()
}

pub(crate) fn group_resource(name: &str) -> ConfigResource {
    ConfigResource { kind: ResourceKind::Group, name: name.to_owned() }
}

pub(crate) fn topic_resource(name: &str) -> ConfigResource {
    ConfigResource { kind: ResourceKind::Topic, name: name.to_owned() }
}

pub(crate) async fn describe(
    session: &Session,
    resource: &ConfigResource,
) -> Result<Vec<ConfigEntry>, Failure> {
    session.settings(resource.kind, &resource.name).await.map_err(|error| {
        Failure::with_context(
            format!("cannot read the settings of '{}' (DescribeConfigs)", resource.name),
            error,
        )
    })
}
