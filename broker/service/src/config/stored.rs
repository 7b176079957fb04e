//! Warnings about settings that have no effect because the cluster has stored something else.

use millrace_metadata::config::{ConfigMap, broker_def};
use millrace_metadata::image::{
    ClusterImage, GROUP_METADATA_TOPIC, ResourceType, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC,
};
use millrace_quorum::VoterSet;
use millrace_security::sasl::missing_initial_users;

use super::inputs::Settings;
use super::sasl::INITIAL_USERS;
use super::server::ServerConfig;

/// The internal topics, and the start of the settings with which they are created.
const INTERNAL_TOPICS: [(&str, &str); 3] = [
    (GROUP_METADATA_TOPIC, "offsets.topic"),
    (TRANSACTION_STATE_TOPIC, "transaction.state.log"),
    (SHARE_GROUP_STATE_TOPIC, "share.coordinator.state.topic"),
];

/// A warning if a dynamic setting of this broker or of all brokers takes precedence over the static setting `key`.
pub(super) fn overridden(settings: &Settings, key: &str, dynamic: [&ConfigMap; 2]) -> Option<String> {
    let (def, value) = (broker_def(key)?, settings.values.get(key)?);
    // Of a setting in several units, only the first can be dynamic.
    let name = def.synonyms.first().map_or(key, |synonym| synonym.name);
    let (stored, whose) = dynamic
        .into_iter()
        .zip(["ID", "default"])
        .find_map(|(layer, whose)| Some((layer.get(name)?, whose)))?;
    let own = def.synonyms.iter().find(|it| it.name == key).map(|it| it.unit.convert(value));
    let parse = |text: &str| broker_def(name)?.parse(text).ok();
    (parse(own.as_ref().unwrap_or(value)) != parse(stored)).then(|| {
        format!(
            "ignoring {}: the cluster has stored {name}={stored}; change it with millrace config set broker {whose}",
            settings.shown(key)
        )
    })
}

/// Warnings about the settings that apply only when the cluster or a topic is created. Derives keys of passwords.
pub(super) fn initial(
    settings: &Settings,
    config: &ServerConfig,
    image: &ClusterImage,
    voters: &VoterSet,
) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut ignore =
        |key: &str, reason: String| warnings.push(format!("ignoring {}: {reason}", settings.shown(key)));

    let missing = settings.get(INITIAL_USERS).and_then(|text| missing_initial_users(text, image).ok());
    if let Some(names) = missing.filter(|names| !names.is_empty()) {
        let names = Vec::from_iter(names).join(", ");
        let reason = "this setting and --add-scram apply only to a new cluster";
        ignore(
            INITIAL_USERS,
            format!("{reason}; to set the password of {names}, run millrace users create --replace"),
        );
    }

    let (key, quorum) = ("controller.quorum.voters", &config.cluster.quorum);
    // This node may be about to join.
    let is_settled = |id: &i32| *id != config.node_id || !quorum.is_voter;
    let mut listed: Vec<_> = quorum.voters.iter().filter_map(|voter| voter.id).filter(is_settled).collect();
    let mut stored: Vec<_> = voters.keys.iter().map(|voter| voter.id).filter(is_settled).collect();
    listed.sort_unstable();
    stored.sort_unstable();
    if settings.get(key).is_some() && listed != stored {
        let remedy = "controllers join when they start, and millrace kafka-metadata-quorum removes them";
        ignore(key, format!("the cluster has stored the voters {}; {remedy}", voters.ids()));
    }

    for (name, prefix) in INTERNAL_TOPICS {
        let Some(topic) = image.topics.by_name(name) else { continue };
        let configs = image.configs.of(ResourceType::Topic, name);
        for (suffix, stored) in [
            ("num.partitions", Some(topic.partition_count().to_string())),
            ("replication.factor", topic.partition(0).map(|it| it.replication_factor().to_string())),
            ("segment.bytes", configs.get("segment.bytes").cloned()),
            ("min.isr", configs.get("min.insync.replicas").cloned()),
        ] {
            let key = format!("{prefix}.{suffix}");
            if settings.get(&key).is_some_and(|value| Some(value) != stored.as_deref()) {
                ignore(
                    &key,
                    format!("{name} already exists with {}", stored.as_deref().unwrap_or("the default")),
                );
            }
        }
    }

    for wanted in &settings.topics {
        let Some(topic) = image.topics.by_name(&wanted.name) else { continue };
        let (partitions, configs) =
            (topic.partition_count(), image.configs.of(ResourceType::Topic, &wanted.name));
        let replicas = topic.partition(0).map_or(0, |it| it.replication_factor());
        // -1 means the broker's default.
        if ![-1, partitions].contains(&wanted.num_partitions)
            || usize::try_from(wanted.replication_factor).is_ok_and(|wanted| wanted != replicas)
            || wanted.configs.iter().any(|it| configs.get(&it.name) != it.value.as_ref())
        {
            let name = &wanted.name;
            ignore(
                &format!("{name} in KAFKA_CREATE_TOPICS"),
                "the topic already exists with other settings".to_owned(),
            );
        }
    }
    warnings
}
