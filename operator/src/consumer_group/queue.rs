//! Fills in the configs of a share group that neither its spec nor another client has set, and creates its dead-letter topic.
//! The operator does not set these configs back, because they are defaults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_client::{Admin, ClientError, ConfigResource, DescribeConfigsOptions, NewTopic, ResourceKind};
use millrace_metadata::config::{
    DEAD_LETTER_ENABLE, DEAD_LETTER_PREFIX, DEAD_LETTER_TOPIC, DeadLetterSupport, QueueTopic,
    SHARE_OFFSET_RESET, queue_defaults, suits_kafka,
};
use millrace_metadata::image::SHARE_VERSION;
use millrace_protocol::ErrorCode;

use super::start::START_UNKNOWN;
use super::status::DEAD_LETTERS_NOT_READY;
use super::{ValidatedGroup, config, initialize};
use crate::kafka::configs::{ConfigChange, Configs};
use crate::kafka::groups::{self, DeadLetterTopic, GroupObservation, ShareState};
use crate::kafka::monitor::ClusterMonitor;
use crate::kafka::topics::{self, single_result};
use crate::problem::Problem;

/// What is known about a queue besides its spec.
pub(crate) struct QueueContext<'a> {
    /// The creation time of the resource. Later records are its jobs. Without it, all records count as older.
    pub created_ms: Option<i64>,
    /// Topics that were applied together with the resource may not be known yet.
    pub is_young: bool,
    /// The queue starts at the promotion of its mirror.
    pub awaits_promotion: bool,
    /// Whether a Topic describes this topic, or why the queue may not use it.
    pub is_described: &'a (dyn Fn(&String) -> Result<bool, Problem> + Sync),
    pub dry_run: bool,
}

#[derive(Debug, Default)]
pub(crate) struct QueueOutcome {
    pub changes: Vec<ConfigChange>,
    /// The dead-letter topic, if it was created.
    pub created: Option<String>,
    /// The topics that must not get start offsets now.
    pub undecided: BTreeSet<Arc<str>>,
    /// Those of them with records that are older than the resource.
    older: BTreeSet<Arc<str>>,
    pub problem: Option<Problem>,
}

impl QueueOutcome {
    /// Exists until a reset or a member has started the queue in its topics with older records.
    pub(crate) fn unknown_start(&self, seen: &GroupObservation) -> Option<Problem> {
        let missing = seen.counted().filter(|(_, position)| position.share == Some(ShareState::Missing));
        let topics =
            missing.map(|(partition, _)| &*partition.topic).filter(|topic| self.older.contains(*topic));
        let topics = Vec::from_iter(BTreeSet::from_iter(topics));

        let message = format!(
            "{} has records that are older than the queue, so the queue is not started; set {SHARE_OFFSET_RESET} in spec.config \
             to earliest to run them or to latest to skip them, or choose the start with offsetReset",
            topics.join(", ")
        );
        (!topics.is_empty()).then(|| Problem::new(START_UNKNOWN, message))
    }
}

/// Updates the observation. Does nothing for a consumer group.
pub(crate) async fn set_up(
    monitor: &ClusterMonitor,
    group: &ValidatedGroup,
    observation: &mut Arc<GroupObservation>,
    context: &QueueContext<'_>,
) -> Result<QueueOutcome, ClientError> {
    let (admin, mut outcome) = (monitor.admin(), QueueOutcome::default());
    if !group.is_share {
        return Ok(outcome);
    }
    let mut unset = unset(admin, group, observation).await?;

    // The operator and the workers store `earliest` by themselves, so that value is a choice only in the spec.
    let stored = observation.configs.get(SHARE_OFFSET_RESET).and_then(|config| config.value.as_deref());
    if !group.configs.contains_key(SHARE_OFFSET_RESET) && stored.is_none_or(|start| start == "earliest") {
        if !context.awaits_promotion {
            outcome.older =
                initialize::with_older_records(monitor, group, observation, context.created_ms).await?;
        }
        let unobserved = observation.errors.keys().chain(&observation.mirrors);
        outcome.undecided = unobserved.chain(&outcome.older).cloned().collect();
        if context.awaits_promotion || !outcome.undecided.is_empty() {
            unset.remove(SHARE_OFFSET_RESET);
        }
    }

    let state = observation.share.as_ref().and_then(|share| share.dead_letters.as_ref());
    let stated = group.dead_letter_topic.clone().filter(|_| state == Some(&DeadLetterTopic::NotFound));
    // A Topic may describe the dead letters, or give the jobs the size that the dead letters need.
    if context.is_young && (stated.is_some() || !observation.missing_topics.is_empty()) {
        unset.remove(DEAD_LETTER_TOPIC);
    } else if let Some(name) = stated.or_else(|| unset.get(DEAD_LETTER_TOPIC).cloned()) {
        match provide_dead_letters(monitor, group, &name, context).await? {
            Ok(is_created) => outcome.created = is_created.then_some(name),
            Err(cause) => {
                unset.remove(DEAD_LETTER_TOPIC);
                let message = format!(
                    "cannot use {name} for dead letters: {}; or name another topic in deadLetterTopic",
                    cause.message
                );
                outcome.problem = Some(Problem::new(DEAD_LETTERS_NOT_READY, message));
            }
        }
    }
    if outcome.created.is_some()
        && let Some(state) =
            Arc::make_mut(observation).share.as_mut().and_then(|share| share.dead_letters.as_mut())
    {
        *state = DeadLetterTopic::Ready;
    }

    let mut changes = Vec::from_iter(unset.into_iter().map(|(name, value)| ConfigChange {
        name,
        from: None,
        to: Some(value),
    }));
    let mut rejection = None;
    // Apache Kafka rejects the first attempt.
    for for_kafka in [false, true] {
        changes.retain(|change| !for_kafka || suits_kafka(&change.name));
        rejection = match changes.as_slice() {
            [] => None,
            changes => config::apply(monitor, group, changes, observation, context.dry_run).await?,
        };
        if rejection.is_none() {
            outcome.changes = changes;
            break;
        }
    }
    outcome.problem = rejection.or(outcome.problem);
    Ok(outcome)
}

/// The safe configs that the queue lacks. Sends no request if it has them all.
async fn unset(
    admin: &Admin,
    group: &ValidatedGroup,
    observation: &GroupObservation,
) -> Result<BTreeMap<String, String>, ClientError> {
    let topics = Vec::from_iter(group.topics.iter().flatten().map(String::as_str));
    let unset = |actual: &Configs, dead_letters: DeadLetterSupport<'_>| {
        let is_set = |name: &str| group.configs.contains_key(name) || actual.contains_key(name);
        queue_defaults(&group.id, &topics, dead_letters, is_set)
    };
    if unset(&observation.configs, DeadLetterSupport::On("")).is_empty() {
        return Ok(BTreeMap::new());
    }

    let (features, _) = admin.describe_features().await?;
    let has_dead_letters = features.iter().any(|feature| feature.name == SHARE_VERSION && feature.level >= 2);
    let prefix = dead_letter_prefix(admin).await?;
    let dead_letters = if has_dead_letters { DeadLetterSupport::On(&prefix) } else { DeadLetterSupport::Off };
    // Another client may have set a config since the last poll.
    let actual = groups::configs(admin, vec![group.id.clone()]).await.remove(&group.id).transpose()?;
    Ok(unset(&actual.unwrap_or_default(), dead_letters))
}

/// Empty without the permission to read it.
async fn dead_letter_prefix(admin: &Admin) -> Result<String, ClientError> {
    let Some(broker) = fastrand::choice(admin.describe_cluster().await?.brokers) else {
        return Ok(String::new());
    };
    let resource = ConfigResource { kind: ResourceKind::Broker, name: broker.id.to_string() };
    let entries =
        match single_result(admin.describe_configs(vec![resource], DescribeConfigsOptions::default()).await?)
        {
            Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => Vec::new(),
            entries => entries?,
        };
    Ok(entries
        .into_iter()
        .find(|entry| entry.name == DEAD_LETTER_PREFIX)
        .and_then(|entry| entry.value)
        .unwrap_or_default())
}

/// Returns whether the topic was created. If a Topic describes it, dead letters wait for that.
async fn provide_dead_letters(
    monitor: &ClusterMonitor,
    group: &ValidatedGroup,
    name: &String,
    context: &QueueContext<'_>,
) -> Result<Result<bool, Problem>, ClientError> {
    let is_described = match (context.is_described)(name) {
        Ok(is_described) => is_described,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let value = |configs: &Configs, key: &str| configs.get(key)?.value.clone();
    let mut configs =
        topics::configs(monitor.admin(), group.topics.iter().flatten().chain([name]).cloned().collect())
            .await;
    match configs.remove(name).transpose()?.flatten() {
        Some(own)
            if !value(&own, DEAD_LETTER_ENABLE).is_some_and(|on| on.trim().eq_ignore_ascii_case("true")) =>
        {
            let message = format!("set its config {DEAD_LETTER_ENABLE}: true");
            return Ok(Err(Problem::new(DEAD_LETTERS_NOT_READY, message)));
        }
        None if !is_described => {}
        _ => return Ok(Ok(false)),
    }

    let limits = configs.values().flatten().flatten().filter_map(|own| value(own, "max.message.bytes"));
    let largest = limits.max_by_key(|bytes| bytes.parse::<u64>().ok());
    let settings = QueueTopic::DeadLetters(largest.as_deref()).initial_settings(None);
    let configs = Vec::from_iter(settings.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())));
    // A Topic that adopts it later can have any number of partitions.
    let mut topic = NewTopic { name: name.clone(), num_partitions: Some(1), configs, ..NewTopic::default() };

    let mut created = monitor.create_topic(topic.clone(), context.dry_run).await;
    if created.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::INVALID_CONFIG)) {
        topic.configs.retain(|(key, _)| suits_kafka(key));
        created = monitor.create_topic(topic, context.dry_run).await;
    }
    match created {
        Ok(_) => Ok(Ok(true)),
        Err(error) if error.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => Ok(Ok(false)),
        Err(error) => Problem::from_rejection(error).map(Err),
    }
}
