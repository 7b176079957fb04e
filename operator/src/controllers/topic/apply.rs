//! Sends the planned changes of a topic to the brokers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use millrace_client::{BrokerNode, ClientError, GrowthError, NewTopic, Target, retention_setting};
use millrace_crds::TopicOrigin;
use millrace_metadata::config::fault_tolerance_warning;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};

use super::ValidatedTopic;
use super::plan::{TopicChange, TopicPlan, plan};
use super::validate::{SIZE_LIMITS, explain_refusal, is_size_limit};
use crate::kafka::configs::ConfigChange;
use crate::kafka::confirm_deletion;
use crate::kafka::monitor::ClusterMonitor;
use crate::kafka::topics::{self, TopicObservation};
use crate::model::conditions::BROKER_ERROR;
use crate::model::problem::{Problem, error_text};

const POLL_PERIOD: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(crate) struct ApplyOutcome {
    /// The last observation of the topic.
    pub topic: Option<Arc<TopicObservation>>,
    /// Changes that the brokers made, even if an error followed.
    pub applied: Vec<TopicChange>,
    /// Why the topic does not match its spec.
    pub problems: Vec<Problem>,
    /// Why the topic may not grow to the partitions of its spec.
    pub refusal: Option<Problem>,
    pub creation: Creation,
    /// The controller's warnings about a restore, such as the records that it lacks.
    pub warnings: Vec<String>,
    /// Why the created topic stops with one broker. A controller has the condition FaultTolerant instead.
    pub fault_tolerance: Option<String>,
    /// An error that may be temporary, such as a timeout.
    pub error: Option<ClientError>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Creation {
    /// The topic existed already.
    #[default]
    NotNeeded,
    /// With the topic's id, which is empty if the brokers do not support ids.
    Created(String),
    /// Like `Created`, but with the records and configs of a backup. The topic counts as adopted, so that it keeps these configs.
    Restored(String),
    Rejected,
    /// Another client, such as a producer, created the topic at the same time.
    AlreadyExists,
    /// There was no response, so the topic may have been created.
    Unknown,
}

/// Applies the plan and waits up to `timeout` until the brokers return the changed topic. `current`, `origin`
/// and `demanded` are passed to [`plan`].
pub(crate) async fn apply(
    monitor: &ClusterMonitor,
    topic: &ValidatedTopic,
    current: Option<Arc<TopicObservation>>,
    origin: TopicOrigin,
    demanded: Option<i32>,
    timeout: Duration,
) -> ApplyOutcome {
    let outcome = ApplyOutcome { topic: current, ..ApplyOutcome::default() };
    let mut attempt = Attempt { monitor, topic, origin, demanded, brokers: Vec::new(), timeout, outcome };
    let result = attempt.run().await;
    let mut outcome = attempt.outcome;
    if let Err(error) = result {
        outcome.problems = vec![Problem::new(BROKER_ERROR, error_text(&error))];
        outcome.error = Some(error);
    }
    outcome
}

struct Attempt<'a> {
    monitor: &'a ClusterMonitor,
    topic: &'a ValidatedTopic,
    origin: TopicOrigin,
    demanded: Option<i32>,
    brokers: Vec<BrokerNode>,
    timeout: Duration,
    outcome: ApplyOutcome,
}

impl Attempt<'_> {
    fn plan(&self) -> TopicPlan {
        plan(self.topic, self.outcome.topic.as_deref(), self.origin, self.demanded, &self.brokers)
    }

    async fn run(&mut self) -> Result<(), ClientError> {
        self.brokers = self.monitor.brokers().await?;
        let planned = self.apply_plan().await?;
        if self.outcome.creation == Creation::AlreadyExists {
            self.wait_until_visible().await?;
            let Some(existing) = self.outcome.topic.clone() else { return Ok(()) };
            // Nothing shows whether an existing topic has the records of a backup.
            if self.plan() == TopicPlan::default() && self.topic.restore_from.is_none() {
                // The client retries a request if its response is lost, so the first attempt may have created
                // the topic.
                self.outcome.creation = Creation::Created(existing.id.clone());
                self.outcome.applied = planned;
                return Ok(());
            }
            self.origin = TopicOrigin::Adopted;
            self.apply_plan().await?;
        }
        if !self.outcome.applied.is_empty() {
            self.wait_until_visible().await?;
        }
        Ok(())
    }

    /// Whether the replicas are not those of the last observation. Topics and reassignments are read one after the other, so a
    /// replica that was removed meanwhile looks like an additional one.
    async fn have_replicas_changed(&self) -> Result<bool, ClientError> {
        let now = topics::observe(self.monitor.admin(), vec![self.topic.name.clone()]).await.pop();
        let now = now.transpose()?.flatten();
        let replicas = |topic: Option<&TopicObservation>| -> Option<Vec<Vec<i32>>> {
            Some(topic?.partitions.iter().map(|partition| partition.replicas.clone()).collect())
        };
        Ok(replicas(now.as_deref()) != replicas(self.outcome.topic.as_deref()))
    }

    /// Applies the plan and returns its changes. If one is rejected, the others are applied nevertheless.
    async fn apply_plan(&mut self) -> Result<Vec<TopicChange>, ClientError> {
        let plan = self.plan();
        self.outcome.problems.extend(plan.problems);
        let (mut configs, mut growth) = (Vec::new(), None);
        for change in &plan.changes {
            match change {
                TopicChange::Create(topic) => self.create(topic).await?,
                TopicChange::Reassign { .. } if self.have_replicas_changed().await? => {}
                TopicChange::Reassign { assignments, .. } => {
                    let result = self.monitor.reassign(assignments.clone(), true).await;
                    self.record(result, vec![change.clone()])?;
                }
                TopicChange::AddPartitions { from, to } => growth = Some((*from, *to, change)),
                TopicChange::Config(change) => configs.push(change.clone()),
            }
        }
        self.outcome.problems.extend(withhold_deletion(self.monitor, self.topic, &mut configs).await);
        if !configs.is_empty() {
            let operations = configs.iter().map(ConfigChange::operation).collect();
            let result = self.monitor.alter_topic(&self.topic.name, operations, false).await;
            self.record(result, configs.into_iter().map(TopicChange::Config).collect())?;
        }
        // After the configs, because a new cleanup.policy decides whether the topic may grow.
        let is_policy = |change: &&TopicChange| matches!(change, TopicChange::Config(config) if config.name == "cleanup.policy");
        let has_policy =
            plan.changes.iter().filter(is_policy).all(|change| self.outcome.applied.contains(change));
        if let Some((from, to, change)) = growth.filter(|_| has_policy) {
            match self.monitor.grow_topic(&self.topic.growth_to(to), false).await {
                Ok(_) => self.outcome.applied.push(change.clone()),
                Err(GrowthError::Client(error)) => {
                    self.outcome.problems.push(Problem::from_rejection(error)?)
                }
                // The next reconcile reports a refusal of autoscaling.
                Err(GrowthError::Refused(_)) if self.demanded == Some(to) => {}
                Err(GrowthError::Refused(refusal)) => {
                    self.outcome.refusal = Some(explain_refusal(&refusal, from))
                }
            }
        }
        Ok(plan.changes)
    }

    fn record(
        &mut self,
        result: Result<(), ClientError>,
        changes: Vec<TopicChange>,
    ) -> Result<(), ClientError> {
        match result {
            Ok(()) => self.outcome.applied.extend(changes),
            Err(error) => self.outcome.problems.push(Problem::from_rejection(error)?),
        }
        Ok(())
    }

    async fn create(&mut self, topic: &NewTopic) -> Result<(), ClientError> {
        let is_widened = topic.num_partitions != self.topic.partitions;
        let keeps_default = is_widened && prefers_default(self.monitor, topic).await?;
        let topic =
            &NewTopic { num_partitions: topic.num_partitions.filter(|_| !keeps_default), ..topic.clone() };

        self.outcome.creation = Creation::Unknown;
        let result = if self.topic.restore_from.is_some() {
            // In a request of its own, because a search in the backup would delay other topics.
            let results = self.monitor.admin().create_topics_with_warnings(vec![topic.clone()], false).await;
            results.and_then(topics::single_result)
        } else {
            self.monitor.create_topic(topic.clone(), false).await.map(|created| (created, Vec::new()))
        };
        match result {
            Ok((created, warnings)) => {
                self.outcome.warnings = warnings;
                self.outcome.fault_tolerance = created.inherited_min_insync_replicas.and_then(|minimum| {
                    fault_tolerance_warning(created.replication_factor.try_into().ok()?, minimum)
                });
                let id = if created.id.is_zero() { String::new() } else { created.id.to_string() };
                (self.outcome.creation, self.origin) = match self.topic.restore_from {
                    Some(_) => (Creation::Restored(id), TopicOrigin::Adopted),
                    None => (Creation::Created(id), self.origin),
                };
                self.outcome.applied.push(TopicChange::Create(topic.clone()));
            }
            Err(error) if error.code() == Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {
                self.outcome.creation = Creation::AlreadyExists;
            }
            Err(error) => {
                self.outcome.problems.push(Problem::from_rejection(error)?);
                self.outcome.creation = Creation::Rejected;
            }
        }
        Ok(())
    }

    /// Waits until the brokers return the topic with all applied changes.
    async fn wait_until_visible(&mut self) -> Result<(), ClientError> {
        let deadline = Instant::now() + self.timeout;
        loop {
            self.outcome.topic = self.monitor.topic(&self.topic.name).await?;
            let invisible = match &self.outcome.topic {
                Some(_) => invisible_changes(&self.plan(), &self.outcome.applied),
                None => None,
            };
            if self.outcome.topic.is_some() && invisible.is_none() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                self.outcome.problems.extend(invisible);
                return Ok(());
            }
            tokio::time::sleep(POLL_PERIOD).await;
        }
    }
}

/// Whether the brokers' defaults give a new topic more partitions, or limit the size of each one (KIP-525).
async fn prefers_default(monitor: &ClusterMonitor, wide: &NewTopic) -> Result<bool, ClientError> {
    let replication_factor = wide.replication_factor.unwrap_or(-1);
    let topic = CreatableTopic {
        name: wide.name.clone(),
        num_partitions: -1,
        replication_factor,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], validate_only: true, ..Default::default() };
    let Some(default) = monitor.admin().client().send(Target::Controller, request).await?.topics.pop() else {
        return Ok(false);
    };

    let mut inherited = default
        .configs
        .iter()
        .flatten()
        .filter(|config| wide.configs.iter().all(|(own, _)| *own != config.name));
    let is_limited = inherited
        .any(|config| SIZE_LIMITS.contains(&config.name.as_str()) && is_size_limit(config.value.as_deref()));
    Ok(is_limited || Some(default.num_partitions) > wide.num_partitions)
}

/// Takes the changes of retention and compaction out of `configs` if they need a confirmation, and says so.
async fn withhold_deletion(
    monitor: &ClusterMonitor,
    topic: &ValidatedTopic,
    configs: &mut Vec<ConfigChange>,
) -> Option<Problem> {
    if configs.iter().all(|change| retention_setting(&change.name).is_none()) {
        return None;
    }
    let operations = Vec::from_iter(configs.iter().map(ConfigChange::operation));
    let at_risk = monitor.records_at_risk(&topic.name, operations.clone());
    let problem = confirm_deletion::check(at_risk, &operations, topic.confirm_deletion.as_deref()).await?;
    configs.retain(|change| retention_setting(&change.name).is_none());
    Some(problem)
}

/// Reports changes that the brokers accepted, but that are still planned, instead of repeating them forever.
fn invisible_changes(plan: &TopicPlan, applied: &[TopicChange]) -> Option<Problem> {
    let repeated = plan.changes.iter().filter(|change| applied.contains(change));
    let repeated: Vec<String> = repeated.map(ToString::to_string).collect();
    let message = format!("the brokers accepted a change without effect: {}", repeated.join(", "));
    (!repeated.is_empty()).then(|| Problem::new("NotSettled", message))
}

/// Validates a plan without applying it. Returns the reasons for which the brokers would reject it.
pub(crate) async fn rejections(
    monitor: &ClusterMonitor,
    wanted: &ValidatedTopic,
    plan: &TopicPlan,
) -> Result<Vec<Problem>, ClientError> {
    let (mut results, mut configs, mut refusal) = (Vec::new(), Vec::new(), None);
    for change in &plan.changes {
        match change {
            TopicChange::Create(new) => {
                results.push(monitor.create_topic(new.clone(), true).await.map(|_| ()))
            }
            TopicChange::AddPartitions { from, to } => match monitor
                .grow_topic(&wanted.growth_to(*to), true)
                .await
            {
                Ok(_) => {}
                Err(GrowthError::Client(error)) => results.push(Err(error)),
                Err(GrowthError::Refused(refused)) => refusal = Some(Ok(explain_refusal(&refused, *from))),
            },
            // Kafka has no validation for it.
            TopicChange::Reassign { .. } => {}
            TopicChange::Config(change) => configs.push(change.clone()),
        }
    }
    let withheld = withhold_deletion(monitor, wanted, &mut configs).await;
    if !configs.is_empty() {
        let operations = configs.iter().map(ConfigChange::operation).collect();
        results.push(monitor.alter_topic(&wanted.name, operations, true).await);
    }
    results
        .into_iter()
        .filter_map(Result::err)
        .map(Problem::from_rejection)
        .chain(refusal)
        .chain(withheld.map(Ok))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_that_has_no_effect_is_a_problem() {
        let added = |from, to| TopicChange::AddPartitions { from, to };
        let plan = TopicPlan { changes: vec![added(1, 3)], problems: Vec::new() };
        let problem = invisible_changes(&plan, &[added(1, 3)]).unwrap();
        assert_eq!(problem.reason, "NotSettled");
        assert!(problem.message.ends_with(": partitions increased from 1 to 3"), "{}", problem.message);
        assert_eq!(invisible_changes(&plan, &[added(1, 2)]), None, "a new change");
        assert_eq!(invisible_changes(&TopicPlan::default(), &[added(1, 3)]), None);
    }
}
