//! Reads and changes the settings that make a topic a mirror.

use std::collections::BTreeMap;

use millrace_client::search::{is_pattern, topic_matches};
use millrace_client::{Admin, AlterConfigOp, AlterOp, ClientError, ConfigResource, ResourceKind, TopicView};
use millrace_metadata::config::{MIRROR_SOURCE, MIRROR_STATE, MirrorState};
use serde::de::DeserializeOwned;

use super::requests::{self, Settings, Side};
use crate::commands::failure::Failure;
use crate::commands::session::Session;

const FEATURE: &str = "topic.mirror.version";
pub(super) const KEYS: [&str; 2] = [MIRROR_SOURCE, MIRROR_STATE];

/// A key of [`MirrorState::details`]: when the mirror was created.
pub(super) const CREATED_MS: &str = "created_ms";
/// The values that the process has set. It leaves other values alone.
pub(super) const COPIED_VALUES: &str = "settings";
/// Whether the schema ids in the records belong to another registry than the target's.
pub(super) const IGNORE_SCHEMAS: &str = "ignore_schemas";
/// For each partition, the first offset of the source that was not copied.
pub(super) const COPIED_OFFSETS: &str = "copied_offsets";
/// For each partition, the first offset of the target's producers. It follows the markers of a forced promotion.
pub(super) const FINAL_OFFSETS: &str = "final_offsets";

pub(super) fn detail<T: DeserializeOwned>(state: &MirrorState, key: &str) -> Option<T> {
    serde_json::from_value(state.details.get(key)?.clone()).ok()
}

/// The name of the process and the state, unless the topic has never been a mirror or is no longer watched.
pub(super) fn parse(settings: &Settings) -> Option<(String, MirrorState)> {
    Some((settings.own.get(MIRROR_SOURCE)?.clone(), MirrorState::parse(settings.own.get(MIRROR_STATE)?)?))
}

/// Stores the state and `values` together. The controller refuses both unless the state has the next revision.
pub(super) async fn store(
    admin: &Admin,
    topic: &str,
    state: &MirrorState,
    mut values: BTreeMap<String, String>,
) -> Result<(), ClientError> {
    values.insert(MIRROR_STATE.to_owned(), state.to_string());
    let changes =
        values.into_iter().map(|(name, value)| AlterConfigOp { name, op: AlterOp::Set, value: Some(value) });
    let resource = ConfigResource { kind: ResourceKind::Topic, name: topic.to_owned() };
    let results = admin.incremental_alter_configs(vec![(resource, changes.collect())], false).await?;
    results.into_iter().try_for_each(|(_, result)| result)
}

/// Whether the topic is known to have been mirrored with `--ignore-schemas`.
pub(crate) async fn has_foreign_schemas(admin: &Admin, topic: &str) -> bool {
    // In a cluster without mirrors, a reader without DescribeConfigs causes no denial in the audit log.
    let (features, _) = admin.describe_features().await.unwrap_or_default();
    if !features.iter().any(|feature| feature.name == FEATURE) {
        return false;
    }

    let described = requests::settings(admin, &[topic.to_owned()], &KEYS).await.unwrap_or_default();
    let state =
        described.values().flatten().find_map(|settings| MirrorState::parse(settings.own.get(MIRROR_STATE)?));
    state.is_some_and(|state| state.ignores_schemas())
}

/// A mirror on the target.
#[derive(Debug, Clone)]
pub(super) struct MirrorTopic {
    pub(super) topic: TopicView,
    /// The name of its process.
    pub(super) source: String,
    pub(super) state: MirrorState,
}

/// The mirrors that `patterns` select, and the others. Without patterns, all are selected.
pub(super) async fn select(
    session: &Session,
    patterns: &[String],
) -> Result<(Vec<MirrorTopic>, Vec<MirrorTopic>), Failure> {
    let cluster = session.cluster().await?;
    let names = Vec::from_iter(cluster.topics.keys().map(ToString::to_string));
    let mut mirrors = Vec::new();
    for (name, settings) in requests::settings(session.admin(), &names, &KEYS).await? {
        let parsed = match settings {
            Err(error) if patterns.contains(&name) => return Err(Side::Target.failure(&name, error)),
            settings => settings.ok().as_ref().and_then(parse),
        };
        if let (Some((source, state)), Some(topic)) = (parsed, cluster.topic(&name)) {
            mirrors.push(MirrorTopic { topic: TopicView::clone(topic), source, state });
        }
    }

    for pattern in patterns {
        if !mirrors.iter().any(|mirror| topic_matches(pattern, &mirror.topic.name)) {
            let problem = if is_pattern(pattern) { "matches no mirror" } else { "is not a mirror" };
            return Err(Failure::new(format!("'{pattern}' {problem}"))
                .hint("`millrace mirror status` lists the mirrored topics")
                .suggest(pattern, mirrors.iter().map(|mirror| &*mirror.topic.name)));
        }
    }
    Ok(mirrors.into_iter().partition(|mirror| {
        patterns.is_empty() || patterns.iter().any(|pattern| topic_matches(pattern, &mirror.topic.name))
    }))
}
