//! Fills in the configs of a share group that neither its spec nor another client has set, and creates its dead-letter topic.
//! The operator does not set these configs back, because they are defaults.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_client::{Admin, ClientError, ConfigSource, DescribeConfigsOptions, NewTopic};
use millrace_metadata::config::queue_setup::{
    Interface, Obstacle, QueueAction, QueueRequest, QueueState, Settings, plan_queue,
};
use millrace_metadata::config::{DEAD_LETTER_TOPIC, SHARE_OFFSET_RESET};
use millrace_protocol::ErrorCode;

use super::start::START_UNKNOWN;
use super::status::DEAD_LETTERS_NOT_READY;
use super::{ValidatedGroup, config, initialize};
use crate::kafka::configs::{ConfigChange, Configs};
use crate::kafka::groups::{self, DeadLetterTopic, GroupObservation, ShareState};
use crate::kafka::monitor::ClusterMonitor;
use crate::kafka::topics::topic_resource;
use crate::model::problem::Problem;

const TOPIC_COMPACTED: &str = "TopicCompacted";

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
    /// The problem keeps the queue from being created.
    pub is_refused: bool,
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
    let topics = Vec::from_iter(group.topics.iter().flatten().map(String::as_str));
    let mut request = QueueRequest::new(Interface::Resource, &group.id, &topics);
    request.skipped.extend(group.configs.keys().map(String::as_str));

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
            request.skipped.push(SHARE_OFFSET_RESET);
        }
    }

    let mut state = observe(admin, group, &request, observation).await?;
    let is_stated = group.dead_letter_topic.is_some();
    if let Some(name) = request.dead_letter_topic(&state) {
        let is_missing = state.topics.get(&name) == Some(&None);
        let is_new = is_missing || !state.settings.contains_key(DEAD_LETTER_TOPIC);
        // A Topic may describe the dead letters, or give the jobs the size that the dead letters need.
        let awaits_topics = context.is_young && (is_stated || !observation.missing_topics.is_empty());
        let is_described = if is_new && !awaits_topics { (context.is_described)(&name) } else { Ok(false) };

        if awaits_topics || is_described.is_err() {
            request.skipped.push(DEAD_LETTER_TOPIC);
        }
        if is_missing && (awaits_topics || is_described != Ok(false)) {
            state.topics.remove(&name);
        }
        outcome.problem = is_described.err().map(|cause| unusable(&name, &cause));
    }

    let mut plan = match plan_queue(&request, &state) {
        Ok(plan) => plan,
        Err(obstacle) => {
            (outcome.problem, outcome.is_refused) = (Some(problem(&obstacle)), true);
            return Ok(outcome);
        }
    };
    while let Some(change) = plan.changes.pop_front() {
        let (name, configs) = (change.name.clone(), change.settings.clone());
        if change.action == QueueAction::CreateTopic {
            // A Topic that adopts it later can have any number of partitions.
            let topic = NewTopic { name, num_partitions: Some(1), configs, ..NewTopic::default() };
            match monitor.create_topic(topic, context.dry_run).await {
                Ok(_) => outcome.created = Some(change.name),
                Err(error) if plan.recovers(&change, error.code()) => {}
                Err(error) => {
                    outcome.problem = Some(unusable(&change.name, &Problem::from_rejection(error)?))
                }
            }
            continue;
        }

        let set = |(name, value)| ConfigChange { name, from: None, to: Some(value) };
        let changes = Vec::from_iter(configs.into_iter().map(set));
        match config::apply(monitor, group, &changes, observation, context.dry_run).await? {
            None => outcome.changes = changes,
            Some(_) if plan.recovers(&change, Some(ErrorCode::INVALID_CONFIG)) => {}
            rejection => outcome.problem = rejection,
        }
    }

    if outcome.created.is_some()
        && let Some(state @ DeadLetterTopic::NotFound) =
            Arc::make_mut(observation).share.as_mut().and_then(|share| share.dead_letters.as_mut())
    {
        *state = DeadLetterTopic::Ready;
    }
    // The condition DeadLettersReady judges the topic that the spec names.
    let mut problems = plan.obstacles.iter().map(problem);
    outcome.problem =
        problems.find(|found| !is_stated || found.reason == TOPIC_COMPACTED).or(outcome.problem);
    Ok(outcome)
}

fn problem(obstacle: &Obstacle) -> Problem {
    let is_compacted = matches!(obstacle, Obstacle::Compacted(_));
    Problem::new(if is_compacted { TOPIC_COMPACTED } else { DEAD_LETTERS_NOT_READY }, obstacle.to_string())
}

fn unusable(topic: &str, cause: &Problem) -> Problem {
    let message = format!(
        "cannot use {topic} for dead letters: {}; or name another topic in deadLetterTopic",
        cause.message
    );
    Problem::new(DEAD_LETTERS_NOT_READY, message)
}

/// Sends one request for a queue that has all its configs.
async fn observe(
    admin: &Admin,
    group: &ValidatedGroup,
    request: &QueueRequest<'_>,
    observation: &GroupObservation,
) -> Result<QueueState, ClientError> {
    // A dry run has not stored the configs of the spec.
    let with_spec = |actual: &Configs| -> Settings {
        let actual = actual.iter().map(|(name, config)| (name, &config.value));
        actual
            .chain(&group.configs)
            .filter_map(|(name, value)| Some((name.clone(), value.clone()?)))
            .collect()
    };
    let share = observation.share.clone().unwrap_or_default();
    let mut state = QueueState {
        has_dead_letters: share.has_dead_letters,
        dead_letter_prefix: share.dead_letter_prefix,
        exists: observation.exists(),
        settings: with_spec(&observation.configs),
        // The operator has chosen the start by the age of the records.
        started: group.topics.clone().unwrap_or_default(),
        ..QueueState::default()
    };
    if plan_queue(request, &state).is_ok_and(|plan| !plan.filled.is_empty()) {
        // Another client may have set a config since the last poll.
        let actual = groups::configs(admin, vec![group.id.clone()]).await.remove(&group.id).transpose()?;
        state.settings = with_spec(&actual.unwrap_or_default());
    }

    let dead_letters =
        request.dead_letter_topic(&state).filter(|name| !request.topics.contains(&name.as_str()));
    let resources =
        request.topics.iter().copied().chain(dead_letters.as_deref()).map(topic_resource).collect();
    for (topic, described) in admin.describe_configs(resources, DescribeConfigsOptions::default()).await? {
        let is_for_jobs = request.topics.contains(&topic.name.as_str());
        let settings = match described {
            Ok(mut entries) => {
                entries.retain(|entry| {
                    entry.source == ConfigSource::DynamicTopic || entry.name == "cleanup.policy"
                });
                Some(entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect())
            }
            // The operator creates no topic for jobs.
            Err(_) if is_for_jobs => continue,
            Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => None,
            Err(_) if state.settings.contains_key(DEAD_LETTER_TOPIC) => continue,
            Err(error) => return Err(error),
        };
        state.topics.insert(topic.name, settings);
    }
    Ok(state)
}
