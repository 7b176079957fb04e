//! Applies Topic, ConsumerGroup and Schema manifests to a Kafka cluster without Kubernetes, in the same way as the
//! controllers.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fmt::Write;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use k8s_openapi::jiff::Timestamp;
use millrace_client::ClientError;
use millrace_crds::{ConditionStatus, ConsumerGroupStatus, PAUSE_ANNOTATION, TopicOrigin, TopicStatus};
use millrace_metadata::config::DEAD_LETTER_ENABLE;

use crate::commands::check::checker::{Checker, Finding, Resource, notes, partition_limit_error};
use crate::controllers::consumer_group::prepare::Preparation;
use crate::controllers::consumer_group::queue::{QueueContext, QueueOutcome};
use crate::controllers::consumer_group::reset::{self, ResetState, target_offsets};
use crate::controllers::consumer_group::status::unmanageable;
use crate::controllers::consumer_group::{self, ValidatedGroup, start, warnings};
use crate::controllers::schema::validate::ValidatedSchema;
use crate::controllers::topic::apply::{ApplyOutcome, apply, rejections};
use crate::controllers::topic::plan::{TopicChange, TopicPlan, plan};
use crate::controllers::topic::status::StatusInput;
use crate::controllers::topic::{self, ValidatedTopic};
use crate::kafka::groups::{DeadLetterTopic, GroupObservation};
use crate::kafka::monitor::{BATCH_MAX, ClusterMonitor, now_ms};
use crate::kafka::topics::TopicObservation;
use crate::manifests;
use crate::model::conditions::{LAGGING, READY, RESTORED, find, has};
use crate::model::problem::Problem;
use crate::model::resource::{ObjectKey, is_paused};
use crate::runtime::entity::EntityResource;

mod diff;
mod groups;
mod schemas;

/// How long to wait for the brokers to return a changed topic.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(5);
/// The reason of a topic that differs from its manifest in a dry run.
pub(crate) const WOULD_CHANGE: &str = "WouldChange";
pub(crate) const PAUSED: &str = "Paused";
const USER_SKIPPED: &str =
    "skipped: its Secret needs Kubernetes; use millrace users create and millrace users grant instead";
const NO_AUTOSCALING: &str = "; autoscaling needs Kubernetes";

/// The resources of one cluster, in the order of their manifests.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ResourceSet {
    pub topics: Vec<ValidatedTopic>,
    pub groups: Vec<ValidatedGroup>,
    pub schemas: Vec<ValidatedSchema>,
    /// `topic`, `group` or `schema`, and the name in Kafka.
    pub paused: Vec<(&'static str, String)>,
    /// The number of resources of other clusters.
    pub others: usize,
    /// The documents and fields that have no effect.
    pub notes: Vec<Finding>,
}

/// `[NAMESPACE/]NAME`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClusterName {
    namespace: Option<String>,
    name: String,
}

impl FromStr for ClusterName {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        let (namespace, name) =
            text.split_once('/').map_or((None, text), |(namespace, name)| (Some(namespace), name));
        Ok(Self { namespace: namespace.map(str::to_owned), name: name.to_owned() })
    }
}

impl ClusterName {
    fn matches(&self, cluster: &ObjectKey) -> bool {
        self.name == cluster.name && self.namespace.as_ref().is_none_or(|name| *name == cluster.namespace)
    }
}

/// Reads and validates the resources of `cluster`. Without it, all have to belong to the same cluster.
pub(crate) fn load(
    checker: &Checker,
    paths: &[PathBuf],
    cluster: Option<&ClusterName>,
) -> anyhow::Result<Result<ResourceSet, Vec<Finding>>> {
    let manifests = manifests::read(paths)?;
    // BrokerClusters are not applied, and those of earlier versions may break newer rules. Users are not applied either.
    let is_applied = |kind: &str| !["BrokerCluster", "User"].contains(&kind);
    let applied = Vec::from_iter(manifests.iter().filter(|it| is_applied(it.kind())).cloned());
    let findings = checker.check(&applied, &[]);
    if !findings.is_empty() {
        return Ok(Err(findings));
    }
    let (users, ours): (Vec<_>, Vec<_>) = manifests
        .iter()
        .filter(|manifest| manifest.is_ours())
        .partition(|manifest| manifest.kind() == "User");
    let resources = Vec::from_iter(
        ours.into_iter().filter_map(|manifest| Some((manifest, Resource::parse(manifest).ok()?))),
    );
    let matches = |key: &ObjectKey| cluster.is_none_or(|cluster| cluster.matches(key));
    let clusters: BTreeSet<ObjectKey> =
        resources.iter().filter_map(|(_, resource)| Some(resource.entity()?.cluster)).collect();
    let matching = clusters.iter().filter(|key| matches(key)).count();
    if matching > 1 || (matching == 0 && !clusters.is_empty()) {
        let names: Vec<String> = clusters.iter().map(ToString::to_string).collect();
        anyhow::bail!("the manifests belong to the clusters {}; choose one with --cluster", names.join(", "));
    }
    let mut set = ResourceSet { notes: notes(&manifests), ..ResourceSet::default() };
    set.notes.extend(users.into_iter().map(|manifest| Finding::new(manifest, "", USER_SKIPPED)));
    for (manifest, resource) in resources {
        if resource.entity().is_some_and(|entity| !matches(&entity.cluster)) {
            set.others += 1;
            set.notes.push(Finding::new(manifest, "", "skipped: it belongs to another cluster"));
            continue;
        }
        let problem = |problem: Problem| anyhow::anyhow!(problem.message);
        match resource {
            Resource::Cluster(_) | Resource::User(_) => {
                set.notes.push(Finding::new(manifest, "", "skipped: it needs Kubernetes"))
            }
            Resource::Topic(topic) if is_paused(&*topic) => set.paused.push(("topic", topic.entity().name)),
            Resource::Group(group) if is_paused(&*group) => set.paused.push(("group", group.entity().name)),
            Resource::Schema(it) if is_paused(&*it) => set.paused.push(("schema", it.entity().name)),
            Resource::Schema(schema) => set.schemas.push(schema.validate().map_err(problem)?),
            Resource::Topic(topic) => set.topics.push(topic.validate().map_err(problem)?),
            Resource::Group(group) => set.groups.push(group.validate().map_err(problem)?),
        }
    }
    Ok(Ok(set))
}

/// The state of a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Row {
    /// `topic`, `group` or `schema`.
    pub kind: &'static str,
    /// In Kafka.
    pub name: String,
    pub is_ready: bool,
    pub reason: String,
    pub detail: String,
    /// Whether this was a dry run that found changes.
    pub would_change: bool,
}

/// A topic with its state and the changes that it needs.
struct PlannedTopic<'a> {
    topic: &'a ValidatedTopic,
    current: Option<Arc<TopicObservation>>,
    origin: TopicOrigin,
    plan: TopicPlan,
}

impl PlannedTopic<'_> {
    /// Whether the changes can share requests with other topics. The other kinds copy records, one topic at a time.
    fn can_share_requests(&self) -> bool {
        self.plan.changes.iter().all(|change| match change {
            TopicChange::Create(_) => self.topic.restore_from.is_none(),
            TopicChange::Config(_) | TopicChange::AddPartitions { .. } => true,
            TopicChange::Reassign { .. } => false,
        })
    }
}

/// Applies resources to a cluster.
pub(crate) struct Applier<'a> {
    pub monitor: &'a ClusterMonitor,
    /// Changes nothing.
    pub dry_run: bool,
    /// Without Kubernetes, only the metadata of the offsets shows that they were reset. So users have to
    /// allow it each time.
    pub reset_offsets: bool,
    pub color: bool,
    /// Receives the differences of each resource. Those of topics and of resets come before the change.
    pub show: &'a (dyn Fn(&str) + Sync),
}

impl Applier<'_> {
    /// Returns the state of all resources. An error means that the brokers do not respond.
    pub(crate) async fn apply(&self, set: &ResourceSet) -> Result<Vec<Row>, ClientError> {
        let paused = set.paused.iter().map(|(kind, name)| Row {
            kind,
            name: name.clone(),
            is_ready: false,
            reason: PAUSED.to_owned(),
            detail: format!("the resource has the annotation {PAUSE_ANNOTATION}"),
            would_change: false,
        });
        let mut rows: Vec<Row> = paused.collect();
        for topics in set.topics.chunks(BATCH_MAX) {
            rows.extend(self.apply_topics(topics).await?);
        }
        rows.extend(self.apply_schemas(&set.schemas).await?);

        // A reset needs a current observation, and must not start after another group has failed.
        let is_reset = |group: &ValidatedGroup| self.reset_offsets && !self.dry_run && group.reset.is_some();
        let runs = set.groups.chunk_by(|one, next| !is_reset(one) && !is_reset(next));
        let batches = Vec::from_iter(runs.flat_map(|groups| groups.chunks(BATCH_MAX)));
        for groups in batches {
            rows.extend(self.apply_groups(groups, set).await?);
        }
        Ok(rows)
    }

    /// The monitor combines the requests of topics that are applied concurrently.
    async fn apply_topics(&self, topics: &[ValidatedTopic]) -> Result<Vec<Row>, ClientError> {
        let plans = join_all(topics.iter().map(|topic| self.plan_topic(topic))).await;
        // The topics before one that cannot be observed are applied nevertheless.
        let mut planned = Vec::with_capacity(topics.len());
        let observed = plans.into_iter().try_for_each(|plan| plan.map(|plan| planned.push(plan)));
        let batches = Vec::from_iter(
            planned.chunk_by(|one, next| one.can_share_requests() && next.can_share_requests()),
        );

        let mut rows = Vec::with_capacity(topics.len());
        for batch in batches {
            for PlannedTopic { topic, current, plan, .. } in batch {
                (self.show)(&diff::topic(&topic.name, current.as_deref(), &plan.changes, self.color));
            }
            for row in join_all(batch.iter().map(|planned| self.apply_topic(planned))).await {
                rows.push(row?);
            }
        }
        observed.map(|()| rows)
    }

    async fn plan_topic<'t>(&self, topic: &'t ValidatedTopic) -> Result<PlannedTopic<'t>, ClientError> {
        let current = self.monitor.topic(&topic.name).await?;
        // Without Kubernetes, it is unknown who created the topic.
        let origin = if current.is_some() { TopicOrigin::Adopted } else { TopicOrigin::Created };
        let brokers = self.monitor.brokers().await?;
        let plan = plan(topic, current.as_deref(), origin, None, &brokers);
        Ok(PlannedTopic { topic, current, origin, plan })
    }

    async fn apply_topic(&self, planned: &PlannedTopic<'_>) -> Result<Row, ClientError> {
        let (topic, current, origin, plan) =
            (planned.topic, planned.current.clone(), planned.origin, &planned.plan);
        // The brokers' error does not name their limit.
        let limit = plan.changes.iter().find_map(|change| partition_limit_error(added_partitions(change)?));
        let row = |is_ready: bool, reason: &str, detail: String| Row {
            kind: "topic",
            name: topic.name.clone(),
            is_ready,
            reason: reason.to_owned(),
            detail: match &limit {
                Some(limit) if !is_ready => format!("{detail} {limit}").trim_start().to_owned(),
                _ => detail,
            },
            would_change: self.dry_run && !plan.changes.is_empty(),
        };
        if self.dry_run && !plan.changes.is_empty() {
            let mut problems = rejections(self.monitor, topic, plan).await?;
            problems.extend_from_slice(&plan.problems);
            return Ok(match Problem::combined(&problems) {
                Some(problem) => row(false, problem.reason, problem.message),
                None => row(false, WOULD_CHANGE, String::new()),
            });
        }
        let mut outcome = match self.dry_run {
            true => {
                ApplyOutcome { topic: current, problems: plan.problems.clone(), ..ApplyOutcome::default() }
            }
            false => apply(self.monitor, topic, current, origin, None, VISIBLE_TIMEOUT).await,
        };
        if let Some(error) = outcome.error.take() {
            return Err(error);
        }
        // Unlike a controller, a command has no other way to show a refusal than to fail.
        outcome.problems.extend(outcome.refusal.take());
        let input = StatusInput {
            has_source: topic.restore_from.is_some(),
            ..StatusInput::new(&topic.name, &outcome)
        };
        let status = topic::status::status(&TopicStatus::default(), &input, Timestamp::now());
        let is_ready = has(&status.conditions, READY, ConditionStatus::True);
        let (reason, message) = find(&status.conditions, READY)
            .map_or(("", ""), |ready| (ready.reason.as_str(), ready.message.as_str()));
        let (partitions, replicas) = (status.partitions.unwrap_or(0), status.replication_factor.unwrap_or(0));
        let mut detail = match is_ready {
            true => format!("{partitions} partitions, {replicas} replicas"),
            false => message.to_owned(),
        };
        if find(&status.conditions, RESTORED).is_some_and(|it| it.reason == topic::status::TOPIC_EXISTS) {
            detail.push_str("; restoreFrom has no effect, because the topic exists");
        }
        let warnings = outcome.warnings.iter().chain(&outcome.fault_tolerance);
        detail.extend(warnings.flat_map(|warning| [topic::status::WARNING, warning.as_str()]));
        if let Some(mirroring) =
            outcome.topic.as_deref().filter(|topic| topic.is_mirror()).and_then(topic::mirror::condition)
        {
            let _ = write!(detail, "; {}", mirroring.message);
        }
        if topic.autoscaling.is_some() {
            detail.push_str(NO_AUTOSCALING);
        }
        Ok(row(is_ready, reason, detail))
    }

    /// Sets the configs of a group. A share group also gets its dead-letter topic and its missing start offsets. Returns whether
    /// there are changes, and the outcome with the problem if the brokers reject them.
    async fn prepare_group(
        &self,
        group: &ValidatedGroup,
        set: &ResourceSet,
        observation: &mut Arc<GroupObservation>,
        diffs: &mut String,
    ) -> Result<(bool, QueueOutcome), ClientError> {
        let context = QueueContext {
            created_ms: None,
            is_young: false,
            awaits_promotion: false,
            is_described: &|name| Ok(set.topics.iter().any(|topic| topic.name == *name)),
            dry_run: self.dry_run,
        };
        // Without Kubernetes, it is unknown which configs earlier manifests have set.
        let (mut prepared, status) = (Preparation::default(), ConsumerGroupStatus::default());
        let result = prepared.run(self.monitor, group, &status, &context, observation).await;
        let Preparation { configs, mut queue, start, rejection, .. } = prepared;

        if !configs.is_empty() {
            diffs.push_str(&diff::group_configs(&group.id, &configs, self.color));
        }
        if let Some(name) = &queue.created {
            let _ = writeln!(diffs, "topic {name}, for the dead letters of group {}", group.id);
        }
        if !queue.changes.is_empty() {
            diffs.push_str(&diff::group_configs(&group.id, &queue.changes, self.color));
        }
        if let Some((offsets, before)) = &start {
            diffs.push_str(&diff::offsets(&group.id, before, offsets, self.color));
        }

        let is_set_up = queue.created.is_some() || !queue.changes.is_empty();
        queue.problem = rejection.or(queue.problem);
        result.map(|()| (!configs.is_empty() || is_set_up || start.is_some(), queue))
    }

    /// Adds the differences to `diffs`, so that those of concurrent groups do not mix.
    async fn apply_group(
        &self,
        group: &ValidatedGroup,
        set: &ResourceSet,
        mut observation: Arc<GroupObservation>,
        diffs: &mut String,
    ) -> Result<Row, ClientError> {
        if let Some(Problem { reason, message }) = unmanageable(group, &observation) {
            let (name, reason) = (group.id.clone(), reason.to_owned());
            return Ok(Row {
                kind: "group",
                name,
                is_ready: false,
                reason,
                detail: message,
                would_change: false,
            });
        }
        if self.dry_run {
            assume_topics(Arc::make_mut(&mut observation), group, &set.topics);
        }
        let (mut has_changes, prepared) = self.prepare_group(group, set, &mut observation, diffs).await?;
        let state = |observation: &GroupObservation| {
            group
                .reset
                .as_ref()
                .map(|reset| reset::state(reset, &ConsumerGroupStatus::default(), observation))
        };
        let mut reset = state(&observation);
        if let (Some(spec), Some(ResetState::Ready(partitions))) = (&group.reset, &reset)
            && self.reset_offsets
        {
            has_changes = true;
            let admin = self.monitor.admin();
            let offsets = target_offsets(admin, spec, partitions, &observation).await?;
            diffs.push_str(&diff::offsets(&group.id, &observation, &offsets, self.color));
            if !self.dry_run {
                // Only the output keeps the old offsets, so it must survive an interruption.
                (self.show)(&std::mem::take(diffs));
                reset::apply(admin, group, spec, &offsets).await?;
                observation = self.monitor.group(group.query(), true).await?;
                reset = if group.is_share {
                    Some(ResetState::Committed(offsets.len()))
                } else {
                    state(&observation)
                };
            }
        }
        let mut outcome = start::StartOutcome::default();
        if start::is_managed(group, &ConsumerGroupStatus::default(), &observation) {
            outcome = start::protect(self.monitor, group, &mut observation, None, self.dry_run).await?;
        }
        if let Some(change) = outcome.change {
            has_changes = true;
            diffs.push_str(&diff::group_configs(&group.id, &[change], self.color));
        }
        let problem = prepared.unknown_start(&observation).or(prepared.problem);
        let input = consumer_group::status::StatusInput {
            group,
            generation: None,
            observation: &observation,
            is_lag_constant: true,
            reset: reset.as_ref(),
            desired_replicas: None,
            has_refused_consumer: None,
            problem: problem.as_ref(),
        };
        let status =
            consumer_group::status::status(&ConsumerGroupStatus::default(), &input, Timestamp::now());
        let (mut reasons, mut detail) = (Vec::new(), format!("{} members", observation.members));
        if let (Some(lag), Some(seconds)) = (status.lag_records, status.lag_seconds) {
            let _ = write!(detail, ", {lag} records and {seconds} s behind");
        }
        for condition in &status.conditions {
            let good =
                if condition.type_ == LAGGING { ConditionStatus::False } else { ConditionStatus::True };
            let is_good = condition.status == good;
            if condition.type_ == READY || !is_good {
                reasons.push(condition.reason.as_str());
            }
            // Ready repeats the message about dead letters.
            if !is_good && !detail.contains(&condition.message) {
                let _ = write!(detail, "; {}", condition.message);
            }
        }
        let unknown_start = outcome.condition.filter(|start| start.status != ConditionStatus::True);
        for warning in unknown_start.into_iter().chain(warnings::retention(group, &observation, now_ms())) {
            let _ = write!(detail, "; {}", warning.message);
        }
        if reset.is_some() && !self.reset_offsets {
            detail.push_str("; offsets are only reset with --reset-offsets");
        }
        if group.autoscaling.is_some() {
            detail.push_str(NO_AUTOSCALING);
        }
        Ok(Row {
            kind: "group",
            name: group.id.clone(),
            is_ready: has(&status.conditions, READY, ConditionStatus::True),
            reason: reasons.join(","),
            detail,
            would_change: self.dry_run && has_changes,
        })
    }
}

/// Changes the observation of a dry run as if these topics had been applied.
fn assume_topics(observation: &mut GroupObservation, group: &ValidatedGroup, topics: &[ValidatedTopic]) {
    let planned = |name: &String| topics.iter().find(|topic| topic.name == *name);
    observation.missing_topics.retain(|missing| planned(missing).is_none());
    if let Some(state) = observation.share.as_mut().and_then(|share| share.dead_letters.as_mut())
        && matches!(state, DeadLetterTopic::NotFound | DeadLetterTopic::NotEnabled)
        && let Some(topic) = group.dead_letter_topic.as_ref().and_then(planned)
    {
        let value = topic.configs.get(DEAD_LETTER_ENABLE).and_then(Option::as_ref);
        let is_enabled = value.is_some_and(|value| value.eq_ignore_ascii_case("true"));
        *state = if is_enabled { DeadLetterTopic::Ready } else { DeadLetterTopic::NotEnabled };
    }
}

fn added_partitions(change: &TopicChange) -> Option<usize> {
    match change {
        TopicChange::Create(new) => new.num_partitions?.try_into().ok(),
        TopicChange::AddPartitions { from, to } => (to - from).try_into().ok(),
        TopicChange::Reassign { .. } | TopicChange::Config(_) => None,
    }
}
