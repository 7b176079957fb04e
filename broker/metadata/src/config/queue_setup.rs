//! Plans the settings and topics with which a queue loses no job. The commands, the HTTP API and the operator read a
//! [`QueueState`], and make the changes of [`plan_queue`]. A group that only Kafka's share consumers make keeps Kafka's defaults.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use millrace_protocol::ErrorCode;

use super::backlog::{BACKLOG_MAX_BYTES, QueueTopic, RETENTION_QUEUE};
use super::mirror::MIRROR_STATE;
use super::share_config::{
    DEAD_LETTER_COPY, DEAD_LETTER_ENABLE, DEAD_LETTER_TOPIC, SHARE_ISOLATION_LEVEL, SHARE_OFFSET_RESET,
    SHARE_RETRY_BACKOFF,
};

#[cfg(test)]
mod tests;

/// The default of `errors.deadletterqueue.topic.name.prefix`.
const DEFAULT_PREFIX: &str = "dlq.";
/// A topic's name has at most 249 characters, and the journal of retried dead letters adds `.retried`.
const DEAD_LETTER_NAME_MAX: usize = 241;
/// The safe settings of a group, and what a queue does with another value.
const SAFE_SETTINGS: [(&str, &str, Option<&str>); 4] = [
    (SHARE_OFFSET_RESET, "earliest", Some("can miss existing jobs")),
    (SHARE_ISOLATION_LEVEL, "read_committed", Some("runs the jobs of aborted transactions")),
    (SHARE_RETRY_BACKOFF, "1000", None),
    (DEAD_LETTER_COPY, "true", Some("copies no jobs into its dead letters")),
];

/// The settings of a group or a topic, by name.
pub type Settings = BTreeMap<String, String>;

/// Who sets a queue up. All interfaces refuse a new queue on a compacted topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Interface {
    /// `consume --queue`, or a receive over HTTP. An existing queue keeps working, whatever it lacks.
    #[default]
    Worker,
    /// `PUT /queues/NAME`. It also refuses a dead-letter topic that the request or the group names, and that cannot work.
    Put,
    /// `millrace queues create`. It changes existing topics, and every obstacle is a refusal.
    Command,
    /// A ConsumerGroup. It starts without dead letters, because its status reports them.
    Resource,
}

/// What a queue should have.
#[derive(Debug, Clone, Default)]
pub struct QueueRequest<'a> {
    /// Decides which obstacles are refusals.
    pub interface: Interface,
    /// The id of its group.
    pub queue: &'a str,
    /// The topics with its jobs.
    pub topics: Vec<&'a str>,
    /// Settings that replace those of the group.
    pub config: Settings,
    /// Settings that apply only if the group has no value.
    pub defaults: Settings,
    /// The safe settings that must stay unset.
    pub skipped: Vec<&'a str>,
    /// `backlog.max.bytes` for its topics.
    pub backlog_bytes: Option<u64>,
}

/// What exists of a queue.
#[derive(Debug, Clone, Default)]
pub struct QueueState {
    /// Whether `share.version` is at least 2.
    pub has_dead_letters: bool,
    /// The brokers' `errors.deadletterqueue.topic.name.prefix`, or empty if it is not known.
    pub dead_letter_prefix: String,
    /// Whether the share group exists.
    pub exists: bool,
    /// The group's own settings.
    pub settings: Settings,
    /// The topics in which the group has a start offset. They matter only after [`Obstacle::Mirrored`].
    pub started: BTreeSet<String>,
    /// The settings of its topics with their effective `cleanup.policy`, or `None` for a missing topic. The plan leaves a topic
    /// without an entry alone.
    pub topics: BTreeMap<String, Option<Settings>>,
}

/// What a [`QueueChange`] does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueAction {
    /// CreateTopics.
    CreateTopic,
    /// IncrementalAlterConfigs for a topic.
    AlterTopic,
    /// IncrementalAlterConfigs for the group.
    AlterGroup,
}

/// One request to the controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueChange {
    /// The kind of request.
    pub action: QueueAction,
    /// The topic or the group.
    pub name: String,
    /// The values to set.
    pub settings: Vec<(String, String)>,
}

/// A topic that keeps a queue from being safe. The first field is its name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// A queue cannot tell compacted jobs from finished ones.
    #[error(
        "'{0}' is compacted, so a job would replace earlier ones with its key; use a topic with cleanup.policy=delete"
    )]
    Compacted(String),
    /// With the queue. A mirror copies no state of queues, so only the user knows which of its jobs are finished.
    #[error(
        "'{0}' has mirrored records, so queue '{1}' would repeat the jobs that were finished at the source; skip all present jobs \
         with `{reset}`; if producers have added jobs since the promotion, pass its time instead",
        reset = millrace_protocol::shell::command("groups reset", .1, &[("--queue", ""), ("--topic", .0), ("--to", "latest")])
    )]
    Mirrored(String, String),
    /// With the queue for which its retention waits.
    #[error(
        "'{0}' keeps the unfinished jobs of '{1}', and can wait for only one queue; choose another topic, or keep all records \
         with `millrace config set topic {0} retention.ms=-1`"
    )]
    OtherQueue(String, String),
    /// With the prefix that the brokers require.
    #[error(
        "'{0}' cannot be the dead-letter topic; choose a name that starts with '{1}' and differs from the topic of the jobs"
    )]
    DeadLetterName(String, String),
    /// It may belong to another application.
    #[error(
        "'{0}' exists, and does not accept dead letters; set {DEAD_LETTER_ENABLE}=true on it, or name another topic"
    )]
    DeadLettersOff(String),
}

/// The result of [`plan_queue`].
#[derive(Debug, Clone, Default)]
pub struct QueuePlan {
    /// The group comes last, so that running workers never lack their dead-letter topic.
    pub changes: VecDeque<QueueChange>,
    /// The safe settings that the change of the group fills in.
    pub filled: Vec<&'static str>,
    /// The obstacles that do not stop this queue.
    pub obstacles: Vec<Obstacle>,
    /// The risks of values that the plan keeps.
    pub warnings: Vec<String>,
}

/// The changes that make a queue safe. A second plan after them has none.
///
/// # Errors
/// The obstacle for which this [`Interface`] refuses the queue.
pub fn plan_queue(request: &QueueRequest<'_>, state: &QueueState) -> Result<QueuePlan, Obstacle> {
    let (queue, is_command) = (request.queue, request.interface == Interface::Command);
    let (mut plan, mut unset) = (QueuePlan::default(), request.unset(state));
    let existing = |topic: &str| state.topics.get(topic)?.as_ref();

    for &topic in &request.topics {
        let setting = |key| value(existing(topic)?, key);
        if existing(topic).is_some_and(is_compacted) {
            plan.add_obstacle(Obstacle::Compacted(topic.into()), is_command || !state.exists)?;
        }
        let starts_now = unset.contains_key(SHARE_OFFSET_RESET) && !state.started.contains(topic);
        if starts_now && setting(MIRROR_STATE).is_some() {
            return Err(Obstacle::Mirrored(topic.into(), queue.into()));
        }
        let other = setting(RETENTION_QUEUE).filter(|other| is_command && *other != queue);
        if let Some(other) = other.filter(|_| setting("retention.ms") != Some("-1")) {
            return Err(Obstacle::OtherQueue(topic.into(), other.into()));
        }
        plan.add_topic(request, state, topic, QueueTopic::Jobs(queue));
    }

    if let Some(name) = request.dead_letter_topic(state) {
        let prefix = &state.dead_letter_prefix;
        let accepts =
            |topic| value(topic, DEAD_LETTER_ENABLE).is_some_and(|on| on.eq_ignore_ascii_case("true"));
        let obstacle = match existing(&name) {
            _ if !name.starts_with(prefix) || name.starts_with("__") || request.topics.contains(&&*name) => {
                Some(Obstacle::DeadLetterName(name.clone(), dead_letter_prefix_or_default(prefix).into()))
            }
            Some(topic) if is_command && is_compacted(topic) => Some(Obstacle::Compacted(name.clone())),
            Some(topic) if !is_command && !accepts(topic) => Some(Obstacle::DeadLettersOff(name.clone())),
            _ => None,
        };
        let is_default = unset.contains_key(DEAD_LETTER_TOPIC);
        let refuses = match request.interface {
            Interface::Worker => is_default && !state.exists,
            Interface::Put => !is_default || !state.exists,
            Interface::Command => true,
            Interface::Resource => false,
        };

        if let Some(obstacle) = obstacle {
            unset.remove(DEAD_LETTER_TOPIC);
            plan.add_obstacle(obstacle, refuses)?;
        } else {
            let limits =
                request.topics.iter().filter_map(|topic| value(existing(topic)?, "max.message.bytes"));
            let largest = limits.max_by_key(|bytes| bytes.parse::<u64>().ok());
            plan.add_topic(request, state, &name, QueueTopic::DeadLetters(largest));
        }
    }

    let stated = [&request.defaults, &state.settings, &request.config].into_iter().flatten();
    let mut wanted = BTreeMap::from_iter(unset.iter().map(|(key, value)| (*key, value.as_str())));
    wanted.extend(stated.map(|(key, value)| (key.as_str(), value.as_str())));
    for (key, safe, risk) in SAFE_SETTINGS {
        if let Some((chosen, risk)) = wanted.get(key).filter(|chosen| **chosen != safe).zip(risk) {
            plan.warnings.push(format!("'{queue}' keeps its {key}={chosen}, so it {risk}"));
        }
    }
    plan.filled.extend(unset.keys());
    plan.add(QueueAction::AlterGroup, queue, &state.settings, Vec::from_iter(wanted));
    Ok(plan)
}

impl QueuePlan {
    /// Adapts the remaining changes after the brokers have refused `change` with `code`. Returns false if that is a failure.
    /// A cluster with nodes of Apache Kafka goes without Millrace's own settings, unless the request has named them.
    pub fn recovers(&mut self, change: &QueueChange, code: Option<ErrorCode>) -> bool {
        let is_group = change.action == QueueAction::AlterGroup;
        let mut retry = change.clone();
        retry
            .settings
            .retain(|(key, _)| suits_kafka(key) || is_group && !self.filled.contains(&key.as_str()));
        match code {
            // Another worker has created it.
            Some(ErrorCode::TOPIC_ALREADY_EXISTS) => return true,
            Some(ErrorCode::INVALID_CONFIG) if retry != *change => {
                if !retry.settings.is_empty() {
                    self.changes.push_front(retry);
                }
                return true;
            }
            _ => {}
        }

        // The group must not name a topic that was not created.
        self.changes.retain_mut(|later| {
            later.settings.retain(|(key, _)| key != DEAD_LETTER_TOPIC);
            !later.settings.is_empty()
        });
        false
    }

    fn add_obstacle(&mut self, obstacle: Obstacle, refuses: bool) -> Result<(), Obstacle> {
        self.obstacles.push(obstacle.clone());
        if refuses { Err(obstacle) } else { Ok(()) }
    }

    fn add_topic(
        &mut self,
        request: &QueueRequest<'_>,
        state: &QueueState,
        name: &str,
        kind: QueueTopic<'_>,
    ) {
        let limit = request.backlog_bytes.map(|bytes| bytes.to_string());
        let existing = match state.topics.get(name) {
            Some(Some(existing)) if request.interface == Interface::Command => existing,
            Some(None) => {
                let settings = kind.initial_settings(limit.as_deref());
                return self.add(QueueAction::CreateTopic, name, &Settings::new(), settings);
            }
            _ => return,
        };

        let mut wanted = kind.retention();
        if let Some(other) = value(existing, RETENTION_QUEUE).filter(|other| *other != request.queue) {
            self.warnings
                .push(format!("'{name}' keeps its limit, which counts the unfinished jobs of '{other}'"));
            wanted.retain(|(key, _)| *key != RETENTION_QUEUE);
        } else if let Some(limit) = &limit {
            wanted.push((BACKLOG_MAX_BYTES, limit));
        } else if value(existing, BACKLOG_MAX_BYTES).is_none_or(|limit| limit == "-1") {
            // An existing topic may be larger than the default limit, and would refuse its producers at once.
            self.warnings
                .push(format!("nothing limits the size of '{name}'; to set a limit, pass --backlog"));
        }
        self.add(QueueAction::AlterTopic, name, existing, wanted);
    }

    fn add(&mut self, action: QueueAction, name: &str, existing: &Settings, mut wanted: Vec<(&str, &str)>) {
        wanted.retain(|(key, value)| existing.get(*key).is_none_or(|before| before != value));
        let settings =
            Vec::from_iter(wanted.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())));
        if !settings.is_empty() {
            self.changes.push_back(QueueChange { action, name: name.to_owned(), settings });
        }
    }
}

impl<'a> QueueRequest<'a> {
    /// A request for the safe settings alone.
    #[must_use]
    pub fn new(interface: Interface, queue: &'a str, topics: &[&'a str]) -> Self {
        Self { interface, queue, topics: topics.to_vec(), ..Self::default() }
    }

    /// The dead-letter topic that the queue is to have. [`plan_queue`] needs its entry in [`QueueState::topics`].
    #[must_use]
    pub fn dead_letter_topic(&self, state: &QueueState) -> Option<String> {
        match self.stated(state, DEAD_LETTER_TOPIC).map(|name| name.trim()) {
            Some(name) => (!name.is_empty()).then(|| name.to_owned()),
            None => self.unset(state).remove(DEAD_LETTER_TOPIC),
        }
    }

    fn stated<'s>(&'s self, state: &'s QueueState, key: &str) -> Option<&'s String> {
        [&self.config, &state.settings, &self.defaults].into_iter().find_map(|settings| settings.get(key))
    }

    /// The safe settings for which neither the group nor the request has a value.
    fn unset(&self, state: &QueueState) -> BTreeMap<&'static str, String> {
        let mut safe = BTreeMap::from(SAFE_SETTINGS.map(|(key, value, _)| (key, value.to_owned())));
        let prefix = dead_letter_prefix_or_default(&state.dead_letter_prefix);
        let name = default_dead_letter_topic(self.queue, prefix);
        // A queue that reads only dead letters gets no topic for its own, because its failed jobs stay where they are.
        let reads_jobs = self.topics.iter().any(|topic| !topic.starts_with(prefix));
        if !state.has_dead_letters {
            safe.remove(DEAD_LETTER_COPY);
        } else if reads_jobs && !self.topics.contains(&name.as_str()) {
            safe.insert(DEAD_LETTER_TOPIC, name);
        }

        safe.retain(|key, _| self.stated(state, key).is_none() && !self.skipped.contains(key));
        safe
    }
}

impl fmt::Display for QueueChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings =
            Vec::from_iter(self.settings.iter().map(|(key, value)| format!("{key}={value}"))).join(" ");
        match self.action {
            QueueAction::CreateTopic => write!(f, "create topic '{}' with {settings}", self.name),
            QueueAction::AlterTopic => write!(f, "set {settings} on topic '{}'", self.name),
            QueueAction::AlterGroup => write!(f, "set {settings} on group '{}'", self.name),
        }
    }
}

fn value<'a>(settings: &'a Settings, key: &str) -> Option<&'a str> {
    settings.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
}

fn is_compacted(topic: &Settings) -> bool {
    value(topic, "cleanup.policy").is_some_and(|policy| policy.contains("compact"))
}

/// `dlq.QUEUE`, with a dash for each character that a topic's name cannot have. Queues can share the topic, because each dead
/// letter names its group.
#[must_use]
pub fn default_dead_letter_topic(queue: &str, prefix: &str) -> String {
    let is_legal = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    let name = queue.chars().map(|letter| if is_legal(letter) { letter } else { '-' });
    dead_letter_prefix_or_default(prefix).chars().chain(name).take(DEAD_LETTER_NAME_MAX).collect()
}

/// The text with which Millrace begins the name of a dead-letter topic.
#[must_use]
pub fn dead_letter_prefix_or_default(prefix: &str) -> &str {
    if prefix.is_empty() { DEFAULT_PREFIX } else { prefix }
}

/// Whether a queue's group or topic keeps this setting in a cluster with nodes of Apache Kafka, which refuses Millrace's own.
/// Without a limit for the backlog, only retention keeps the disks from filling.
#[must_use]
pub fn suits_kafka(key: &str) -> bool {
    ![SHARE_RETRY_BACKOFF, RETENTION_QUEUE, BACKLOG_MAX_BYTES, "retention.ms", "retention.bytes"]
        .contains(&key)
}
