//! The operation `set_up`: the settings and topics of a queue, for applications without a Kafka client.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::acls::{Operation, Resource};
use millrace_metadata::config::{DEAD_LETTER_ENABLE, DEAD_LETTER_TOPIC, QueueTopic, accepts_dead_letters};
use millrace_metadata::image::{QuotaKind, ResourceType};
use millrace_partitions::Failure;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use tokio::time::timeout;
use tracing::warn;

use super::backlog::{compaction_warning, retention_ms, retention_warning, topic_config};
use super::line::Line;
use super::{Jobs, LINES_MAX, membership};
use crate::sender::{AVAILABLE_MAX, Sender};

/// The operation of IncrementalAlterConfigs that replaces a value.
const SET: i8 = 0;
/// Every worker learns its value with its jobs.
const DELIVERY_LIMIT: &str = "share.delivery.count.limit";
/// An application that enqueues a job waits for this, so a slower initialization continues after the response.
const INITIALIZATION_WAIT_MAX: Duration = Duration::from_secs(1);

type Settings = BTreeMap<String, String>;

/// What a queue should have.
#[derive(Debug)]
pub struct Setup {
    /// The topic with its jobs.
    pub topic: String,
    /// Settings of the group.
    pub config: Settings,
    /// Settings that apply only if the group has no value, so that a worker does not undo an administrator's change.
    pub defaults: Settings,
}

impl Jobs {
    /// Creates the group, topic and dead-letter topic of a queue, and changes its settings. It needs READ on the group and the topic,
    /// and for what it changes the permissions of a Kafka client. With DESCRIBE_CONFIGS, it returns the group's own settings.
    ///
    /// # Errors
    /// A permission is missing, or a setting is invalid: nothing is changed. Or the controller is not available.
    pub async fn set_up(
        &self,
        sender: &Sender,
        group: &str,
        setup: Setup,
    ) -> Result<Option<Settings>, Failure> {
        let (service, Setup { topic, config, defaults }) = (&self.service, setup);
        self.check_group(sender, Operation::READ, group)?;
        sender.check_topic(Operation::READ, &topic)?;
        service.throttle(sender, QuotaKind::Request).await?;
        let may_describe =
            sender.principal.access.allows(Operation::DESCRIBE_CONFIGS, Resource::group(group));
        // A success would confirm a guess of the value.
        let could_guess = !may_describe && config.keys().any(|key| key != DELIVERY_LIMIT);
        let named = config.get(DEAD_LETTER_TOPIC).or(defaults.get(DEAD_LETTER_TOPIC)).cloned();
        let stored = || -> Settings {
            let image = service.metadata.load();
            image
                .configs
                .of(ResourceType::Group, group)
                .iter()
                .map(|(key, value)| (key.clone(), value.clone()))
                .collect()
        };
        let before = stored();
        let wanted: Settings = defaults.into_iter().chain(before.clone()).chain(config).collect();
        let changes: Settings =
            wanted.clone().into_iter().filter(|(key, value)| before.get(key) != Some(value)).collect();
        if !changes.is_empty() || could_guess {
            self.check_group(sender, Operation::ALTER_CONFIGS, group)?;
        }
        // Errors must not reveal the name of a dead-letter topic either.
        let is_secret = !may_describe && wanted.get(DEAD_LETTER_TOPIC) != named.as_ref();
        let hide = |name: &str, failure: Failure| {
            if !is_secret || name == topic {
                return failure;
            }
            let message = format!(
                "The dead-letter topic of {group} is missing or does not accept dead letters. A user with the permission \
                 DescribeConfigs on the group gets the details."
            );
            Failure::new(failure.code, message)
        };

        let job_bytes_max =
            service.metadata.load().configs.of(ResourceType::Topic, &topic).get("max.message.bytes").cloned();
        let mut topics = vec![(topic.as_str(), QueueTopic::Jobs(group))];
        if let Some(name) =
            wanted.get(DEAD_LETTER_TOPIC).map(|name| name.trim()).filter(|name| !name.is_empty())
        {
            // Brokers write dead letters with their own permissions.
            if changes.contains_key(DEAD_LETTER_TOPIC) {
                sender.check_topic(Operation::WRITE, name)?;
            }
            self.check_dead_letter_topic(name, &topic).map_err(|failure| hide(name, failure))?;
            topics.push((name, QueueTopic::DeadLetters(job_bytes_max.as_deref())));
        }
        topics.retain(|(name, _)| service.topic(name).is_err());
        for (name, _) in &topics {
            service.check_creation(sender, name).map_err(|failure| hide(name, failure))?;
        }
        self.alter(sender, group, &changes, true).await?;
        for (name, kind) in topics {
            let settings = kind.initial_settings(None);
            self.create_topic(sender, name, settings).await.map_err(|failure| hide(name, failure))?;
        }
        self.alter(sender, group, &changes, false).await?;
        let is_applied = || {
            let now = stored();
            changes.is_empty()
                || now != before
                || changes.iter().all(|(key, value)| now.get(key) == Some(value))
        };
        timeout(AVAILABLE_MAX, service.metadata.wait_until(is_applied))
            .await
            .map_err(|_| ErrorCode::REQUEST_TIMED_OUT)?;
        if let Some(jobs) = self.this.upgrade() {
            let _ = timeout(INITIALIZATION_WAIT_MAX, tokio::spawn(jobs.initialize(group.to_owned(), topic)))
                .await;
        }
        Ok(may_describe.then(stored))
    }

    /// The ways in which existing topics can lose a queue's jobs or dead letters, because [`Jobs::set_up`] does not change them.
    /// Call it after that has succeeded. The texts contain no value of a setting.
    pub fn retention_warnings(&self, group: &str, topic: &str) -> Vec<String> {
        let mut warnings = Vec::from_iter(retention_warning(&self.service, group, topic));
        warnings.extend(compaction_warning(&self.service, group, topic));
        let dead_letters = self.service.queues.config(group).dead_letter_topic;
        if dead_letters.as_ref().is_some_and(|name| topic_config(&self.service, name).cleanup.compact) {
            warnings.push(format!(
                "the dead letters of queue {group} replace earlier ones with the same key; to keep them, set \
                 cleanup.policy=delete and retention.ms=-1 on its dead-letter topic"
            ));
        }
        if dead_letters.is_some_and(|name| retention_ms(&self.service, &name).is_some()) {
            warnings.push(format!(
                "the dead letters of queue {group} expire; to keep them, set retention.ms=-1 on its dead-letter topic"
            ));
        }
        warnings
    }

    async fn create_topic(
        &self,
        sender: &Sender,
        name: &str,
        mut settings: Vec<(&str, &str)>,
    ) -> Result<(), Failure> {
        match self.service.create_topic(sender, name, &settings).await {
            // The cluster has nodes of Apache Kafka or of an earlier version.
            Err(Failure { code: ErrorCode::INVALID_CONFIG, message, .. }) => {
                warn!(
                    topic = name,
                    reason = message,
                    "creating the topic of a queue with the default retention, which can delete jobs"
                );
                // Without a limit for the backlog, only retention keeps the disks from filling.
                settings.retain(|(key, _)| {
                    [DEAD_LETTER_ENABLE, "cleanup.policy", "max.message.bytes"].contains(key)
                });
                self.service.create_topic(sender, name, &settings).await
            }
            result => result,
        }
    }

    /// Gives the group its start offsets, so that it has a lag before its first worker.
    async fn initialize(self: Arc<Self>, group: String, topic: String) {
        let (line, key) = (Line::new(&group, &topic, Arc::clone(&self.budget)), (group, topic));
        {
            let mut initializing = self.initializing.lock();
            if initializing.len() >= LINES_MAX || !initializing.insert(key.clone()) {
                return;
            }
        }
        let service = &self.service;
        let initialize = async {
            let Ok(topic) = service.topic(&line.topic) else { return };
            if service.groups.lacks_start_offsets(&line.group, &topic).await
                && !membership::initialize(service, &line).await
            {
                warn!(
                    group = line.group,
                    topic = line.topic,
                    "cannot initialize a queue; it shows no lag until a worker runs"
                );
            }
        };
        self.stopping.run_until_cancelled(initialize).await;
        self.initializing.lock().remove(&key);
    }

    /// Dead letters for a topic that breaks these rules would wait, and stop the queue.
    fn check_dead_letter_topic(&self, name: &str, source: &str) -> Result<(), Failure> {
        let (image, settings) = (self.service.metadata.load(), self.service.config.load());
        let prefix = &settings.groups.share.dead_letter_prefix;
        if !name.starts_with(prefix) || name.starts_with("__") || name == source {
            let message = format!(
                "{DEAD_LETTER_TOPIC}: the name must start with {prefix:?}, and differ from the queue's topic"
            );
            return Err(Failure::new(ErrorCode::INVALID_CONFIG, message));
        }
        if image.topics.by_name(name).is_some()
            && !accepts_dead_letters(image.configs.of(ResourceType::Topic, name))
        {
            let message =
                format!("{DEAD_LETTER_TOPIC}: the topic {name} exists; set {DEAD_LETTER_ENABLE}=true on it");
            return Err(Failure::new(ErrorCode::TOPIC_ALREADY_EXISTS, message));
        }
        Ok(())
    }

    async fn alter(
        &self,
        sender: &Sender,
        group: &str,
        changes: &Settings,
        validate_only: bool,
    ) -> Result<(), Failure> {
        if changes.is_empty() {
            return Ok(());
        }
        let set = |(name, value): (&String, &String)| AlterableConfig {
            name: name.clone(),
            config_operation: SET,
            value: Some(value.clone()),
        };
        let resource = AlterConfigsResource {
            resource_type: ResourceType::Group.wire_id(),
            resource_name: group.to_owned(),
            configs: changes.iter().map(set).collect(),
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only };
        let response = self.service.controller.forward(sender.origin(), &request).await;
        let response =
            response.map_err(|error| Failure::new(ErrorCode::NOT_CONTROLLER, error.to_string()))?;
        match response.responses.into_iter().find(|result| result.error_code.is_err()) {
            Some(result) => Err(Failure { message: result.error_message, ..result.error_code.into() }),
            None => Ok(()),
        }
    }
}
