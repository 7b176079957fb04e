//! Reconciles ConsumerGroups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::runtime::controller::Action;
use millrace_client::{Admin, ClientError};
use millrace_crds::{
    Condition, ConditionStatus, ConsumerGroup, ConsumerGroupStatus, DeletionPolicy, GroupType,
};
use millrace_metadata::acls::ResourceKind;
use millrace_metadata::config::LAST_RESET;
use tokio::sync::Semaphore;

use super::plan::{self, Now, Observed, Outcome, Report, Target};
use super::prepare::Preparation;
use super::queue::QueueContext;
use super::reset::{self, ResetState};
use super::start::{self, START_UNKNOWN};
use super::status::unmanageable;
use super::validate::{ValidatedGroup, ValidatedReset, group_id, validate};
use super::{busy_workers, config, restart, verdict, warnings};
use crate::kafka::configs::operation;
use crate::kafka::groups::{self, GroupObservation, GroupQuery};
use crate::kafka::monitor::{ClusterMonitor, GrowthLimit, now_ms};
use crate::kubernetes::error::ReconcileError;
use crate::kubernetes::finalizer;
use crate::kubernetes::scale::{Workload, set_replicas};
use crate::model::conditions::{MOVED, SCALING_LIMITED, START_KNOWN, TARGET_POLLED, has, is_false};
use crate::model::problem::Problem;
use crate::model::resource::{ManagedResource, ObjectKey, is_deleted};
use crate::runtime::entity::{EntityReconciler, EntityResource};
use crate::runtime::index::{Claim, Claims, KafkaEntity, ReconcileQueue, ResourceIndex};
use crate::runtime::objects::GroupScaling;
use crate::scaling::group::Recommendations;

/// How long a new queue waits for the Topics that are applied together with it.
const COMPANIONS_WAIT: Duration = Duration::from_secs(5);
/// When a queue whose setup has failed tries again. The monitor does not watch the configs of its topics.
const SETUP_RETRY: Duration = Duration::from_secs(30);

impl EntityResource for ConsumerGroup {
    type Validated = ValidatedGroup;
    type Scaling = Recommendations;
    const ACL_KIND: ResourceKind = ResourceKind::GROUP;

    fn entity(&self) -> KafkaEntity {
        let key = ObjectKey::of(self);
        let cluster = ObjectKey::of_cluster(&self.spec.cluster_ref, &key.namespace);
        KafkaEntity { cluster, name: group_id(&key.name, &self.spec).to_owned() }
    }

    fn claims(index: &ResourceIndex) -> &Claims<KafkaEntity> {
        &index.groups
    }

    fn queue(index: &ResourceIndex) -> &ReconcileQueue {
        &index.group_queue
    }

    fn permits(monitor: &ClusterMonitor) -> &Semaphore {
        &monitor.group_permits
    }

    fn validate(&self) -> Result<ValidatedGroup, Problem> {
        validate(&self.name_any(), &self.spec)
    }

    fn update_references(key: &ObjectKey, group: Option<&Self>, index: &ResourceIndex) {
        let group = group.filter(|group| !is_deleted(*group));
        match group.and_then(|group| Some((group, group.spec.autoscaling.as_ref()?))) {
            Some((group, scaling)) => {
                let target = Workload::new(&key.namespace, &scaling.target_ref);
                let is_scaled = group.status.as_ref().is_some_and(|status| status.desired_replicas.is_some());
                index.scale_targets.set(key, Claim::new(target, group, is_scaled));
            }
            None => {
                index.scale_targets.remove(key);
            }
        }
    }

    fn is_established(status: &ConsumerGroupStatus) -> bool {
        status.group_id.is_some()
    }

    async fn apply(
        reconciler: &mut EntityReconciler<'_, Self>,
        monitor: &ClusterMonitor,
        group: &ValidatedGroup,
    ) -> Result<Action, ReconcileError> {
        let explain = |refusal| config::mention_dead_letters(refusal, &reconciler.status.managed_config);
        reconciler.check_scope(false).map_err(explain)?;
        if group.is_share {
            // The brokers write dead letters without asking for permissions.
            let GroupQuery { topics, reset_topics, dead_letter_topic, .. } = group.query();
            let named = topics.iter().flatten().chain(&reset_topics).chain(&dead_letter_topic);
            reconciler.check_topics_in_scope(named).map_err(explain)?;
        }
        reconciler.take_over().await?;

        let patience = verdict::patience(&reconciler.object.spec);
        let judgement = monitor.judgement(&group.id);
        let group = &*verdict::with_patience(group, patience, &reconciler.status, judgement.as_ref());
        let mut query = group.query();
        query.has_configs |= !reconciler.status.managed_config.is_empty();
        let observation = monitor.group(query, false).await;
        monitor.set_patience(&group.id, patience);

        let unmanageable = observation.as_ref().ok().and_then(|seen| unmanageable(group, seen));
        // A group of another type is not deleted with this resource. After an error, its type is unknown.
        let is_own =
            if observation.is_ok() { unmanageable.is_none() } else { finalizer::is_set(reconciler.object) };
        let needs_finalizer = is_own && reconciler.object.deletes_entity()
            || restart::needs_finalizer(reconciler.object, &reconciler.status);
        if !reconciler.set_finalizer(needs_finalizer).await? {
            return Ok(Action::await_change());
        }
        if let Some(problem) = unmanageable {
            return Err(problem.into());
        }
        let (mut observation, mut reset) = (observation?, None);
        reconciler.skip_old_reset(monitor, group, &observation).await?;
        let is_young = group.is_share
            && reconciler.created_ms().is_some_and(|ms| now_ms() - ms < COMPANIONS_WAIT.as_millis() as i64);
        let Preparation { queue, rejection: mut problem, .. } =
            reconciler.prepare(monitor, group, is_young, &mut observation).await?;
        if let Some(refusal) = queue.problem.clone().filter(|_| queue.is_refused) {
            // A worker or a reset would create the queue.
            reconciler.report(refusal).await?;
            return Ok(Action::requeue(SETUP_RETRY));
        }
        if let Some(spec) = &group.reset {
            let (state, rejection) = reconciler.reset_offsets(monitor, group, spec, &mut observation).await?;
            if matches!(state, ResetState::Committed(_)) {
                record_reset(monitor.admin(), &group.id, &spec.id).await?;
            }
            (reset, problem) = (Some(state), problem.or(rejection));
        }
        let unknown_start = queue.unknown_start(&observation);
        let start = match &unknown_start {
            Some(unknown) => Some(is_false(START_KNOWN, unknown.reason, &unknown.message)),
            None => reconciler.protect_start(monitor, group, &mut observation).await?,
        };
        let setup_check =
            if is_young { Some(COMPANIONS_WAIT) } else { queue.problem.as_ref().map(|_| SETUP_RETRY) };
        let problem = problem.or(unknown_start).or(queue.problem);

        let judgement = monitor.judgement(&group.id);
        let observed = Observed {
            judgement: judgement.as_ref(),
            reset,
            start,
            problem,
            is_lag_constant: monitor.is_lag_constant(&group.id),
            has_refused_consumer: monitor.has_refused_consumer(&group.id),
            described_topics: reconciler.described_topics(group, is_young, &observation),
            growth_limits: reconciler.growth_limits(monitor, &observation),
            ..Observed::new(reconciler.object, group, &reconciler.status, &observation)
        };
        let (Report { mut status, events, next_check, load }, failure) =
            reconciler.scale(monitor, observed).await;
        monitor.set_load(&group.id, load);
        let failure = failure.or(restart::start_if_due(reconciler, &mut status).await.err());

        reconciler.publish(events).await;
        let wait = reconciler.update_status_rate_limited(status).await?;
        let next_check = wait.into_iter().chain(setup_check).fold(next_check, Duration::min);
        failure.map_or_else(|| Ok(Action::requeue(next_check)), Err)
    }

    fn deletion_policy(&self) -> Option<DeletionPolicy> {
        self.spec.deletion_policy
    }

    /// DeleteGroups deletes groups of all types, and a group may have been created since the last reconcile.
    async fn is_foreign(&self, _: &ConsumerGroupStatus, admin: &Admin) -> Result<bool, ClientError> {
        let (id, is_share) = (self.entity().name, self.spec.type_ == Some(GroupType::Share));
        groups::may_have_other_type(admin, id, is_share).await
    }

    async fn delete(admin: &Admin, name: &str) -> Result<(), ClientError> {
        groups::delete(admin, name).await
    }

    async fn before_removal(reconciler: &EntityReconciler<'_, Self>) -> Result<(), ReconcileError> {
        restart::start_if_due(reconciler, &mut reconciler.status.clone()).await
    }

    /// The user may scale the workload now, and autoscaling continues from that size.
    fn while_paused(reconciler: &EntityReconciler<'_, Self>) {
        reconciler.controller.scaling.lock().remove(&reconciler.key);
        reconciler.context.objects.update(Self::KIND, &reconciler.key, |state| state.scaling = None);
    }

    fn expire(status: &mut ConsumerGroupStatus) {
        verdict::expire(status);
        status
            .conditions
            .retain(|condition| ![SCALING_LIMITED, TARGET_POLLED].contains(&condition.type_.as_str()));
    }

    fn forget(monitor: &ClusterMonitor, name: &str) {
        monitor.forget_group(name);
    }
}

/// Stores the id of a reset with the group, where it outlives the resource. Kafka's brokers reject the config.
async fn record_reset(admin: &Admin, group: &str, id: &str) -> Result<(), ClientError> {
    let stored = groups::alter_configs(admin, group, vec![operation(LAST_RESET, Some(id.to_owned()))], false);
    stored.await.or_else(|error| Problem::from_rejection(error).map(drop))
}

async fn last_reset(admin: &Admin, group: &str) -> Result<Option<String>, ClientError> {
    let configs = groups::configs(admin, vec![group.to_owned()]).await.remove(group).transpose()?;
    Ok(configs.and_then(|mut configs| configs.remove(LAST_RESET)?.value))
}

impl EntityReconciler<'_, ConsumerGroup> {
    fn growth_limits(
        &self,
        monitor: &ClusterMonitor,
        seen: &GroupObservation,
    ) -> BTreeMap<String, Option<GrowthLimit>> {
        let cluster = self.object.entity().cluster;
        let topics = BTreeSet::from_iter(seen.counted().map(|(partition, _)| &*partition.topic));
        let has_topic = |name: &&str| {
            self.context
                .index
                .topics
                .is_claimed(&KafkaEntity { cluster: cluster.clone(), name: (*name).to_owned() })
        };
        topics
            .into_iter()
            .filter(has_topic)
            .map(|name| (name.to_owned(), monitor.growth_limit(name)))
            .collect()
    }

    /// If the group belonged to a ConsumerGroup that was deleted, its offset resets are not repeated.
    async fn take_over(&mut self) -> Result<(), ReconcileError> {
        if self.status.group_id.is_none()
            && let Some((_, status)) = self.controller.predecessor(&self.object.entity())
        {
            let ConsumerGroupStatus { group_id, managed_config, offset_reset, offset_reset_history, .. } =
                status;
            let before = self.status.clone();
            let status = ConsumerGroupStatus {
                group_id,
                managed_config,
                offset_reset,
                offset_reset_history,
                ..before
            };
            self.update_status(status).await?;
        }
        Ok(())
    }

    /// A manifest that is applied again may still have an old reset, and the status that recorded it is lost. Repeating the reset
    /// would skip or repeat records.
    async fn skip_old_reset(
        &mut self,
        monitor: &ClusterMonitor,
        group: &ValidatedGroup,
        observation: &GroupObservation,
    ) -> Result<(), ReconcileError> {
        let is_new = self.status.group_id.is_none() && self.status.offset_reset_history.is_none();
        let Some(spec) = group.reset.as_ref().filter(|_| is_new) else { return Ok(()) };
        let backup = monitor.cluster().and_then(|cluster| cluster.backup.as_ref()?.restored_from.clone());
        let cause = match backup {
            _ if !observation.mirrors.is_empty() => "the group reads a mirror",
            _ if !observation.exists() => return Ok(()),
            Some(_) => "the cluster was restored from a backup",
            None if observation.reads_promoted => "the group reads a former mirror",
            None if last_reset(monitor.admin(), &group.id).await?.as_ref() == Some(&spec.id) => {
                "an earlier ConsumerGroup had the same id"
            }
            None => return Ok(()),
        };

        self.update_status(reset::status_without(&self.status, spec)).await?;
        let note = format!(
            "{cause}, so the reset {} may have been applied before; to reset the offsets, set a new id",
            spec.id
        );
        self.warn("ResetSkipped", note).await;
        Ok(())
    }

    /// Updates the observation, and publishes an Event for each change.
    async fn prepare(
        &mut self,
        monitor: &ClusterMonitor,
        group: &ValidatedGroup,
        is_young: bool,
        observation: &mut Arc<GroupObservation>,
    ) -> Result<Preparation, ReconcileError> {
        let before = self.status.clone();
        // First, so that the configs can be removed even if the operator stops.
        self.record_configs(group, observation).await?;

        // A change may have added a topic whose records are younger than the resource, but were not meant for it.
        let is_changed = observation.exists() && self.object.metadata.generation > Some(1);
        let context = QueueContext {
            created_ms: self.created_ms().filter(|_| !is_changed),
            is_young,
            awaits_promotion: has(&self.status.conditions, MOVED, ConditionStatus::False),
            is_described: &|name| {
                if group.dead_letter_topic.is_none() {
                    self.check_no_tenant_has(name)?;
                }
                self.check_topics_in_scope([name].into_iter()).map(|()| self.is_described(name))
            },
            dry_run: false,
        };
        let mut prepared = Preparation::default();
        let result = prepared.run(monitor, group, &before, &context, observation).await;

        if let Some(configured) = &prepared.configured {
            let changes = Vec::from_iter(prepared.configs.iter().map(ToString::to_string));
            self.event("ConfigChanged", changes.join(", ")).await;
            self.record_configs(group, configured).await?;
        }
        let created = prepared.queue.created.iter().map(|name| format!("topic {name} created"));
        let changes = Vec::from_iter(created.chain(prepared.queue.changes.iter().map(ToString::to_string)));
        if !changes.is_empty() {
            self.event("SetUp", changes.join(", ")).await;
        }
        result?;
        if let (Some((offsets, _)), None) = (&prepared.start, &prepared.rejection) {
            self.event("Initialized", format!("the group has started in {} partitions", offsets.len())).await;
        }
        Ok(prepared)
    }

    async fn record_configs(
        &mut self,
        group: &ValidatedGroup,
        observation: &GroupObservation,
    ) -> Result<(), ReconcileError> {
        let managed_config = config::managed(group, &self.status.managed_config, &observation.configs);
        if managed_config == self.status.managed_config {
            return Ok(());
        }
        self.update_status(ConsumerGroupStatus { managed_config, ..self.status.clone() }).await
    }

    /// Updates the observation, and returns the condition StartKnown.
    async fn protect_start(
        &self,
        monitor: &ClusterMonitor,
        group: &ValidatedGroup,
        observation: &mut Arc<GroupObservation>,
    ) -> Result<Option<Condition>, ReconcileError> {
        if !start::is_managed(group, &self.status, observation) {
            return Ok(None);
        }
        let is_undecided =
            has(&self.status.conditions, START_KNOWN, ConditionStatus::Unknown) && !observation.exists();
        let created_ms = self.created_ms().filter(|_| self.status.group_id.is_none() || is_undecided);
        let outcome = start::protect(monitor, group, observation, created_ms, false).await?;
        self.warn_if_new(outcome.condition.as_ref().filter(|start| start.reason == START_UNKNOWN)).await;
        Ok(outcome.condition)
    }

    fn created_ms(&self) -> Option<i64> {
        self.object.creation_timestamp().map(|created| created.0.as_millisecond())
    }

    /// Resets the offsets if that is possible now. Updates the observation, and returns the problem if the
    /// brokers rejected the reset.
    async fn reset_offsets(
        &mut self,
        monitor: &ClusterMonitor,
        group: &ValidatedGroup,
        reset: &ValidatedReset,
        observation: &mut Arc<GroupObservation>,
    ) -> Result<(ResetState, Option<Problem>), ReconcileError> {
        let mut state = reset::state(reset, &self.status, observation);
        let may_change = matches!(state, ResetState::Ready(_) | ResetState::Interrupted);
        if may_change && !reset::is_known(&self.status, &reset.id) {
            // Members may have joined since the last poll.
            *observation = monitor.group(group.query(), true).await?;
            state = reset::state(reset, &self.status, observation);
        }
        let ResetState::Ready(partitions) = &state else { return Ok((state, None)) };
        let offsets = match reset::target_offsets(monitor.admin(), reset, partitions, observation).await {
            Ok(offsets) => offsets,
            Err(error) => return Ok((state, Some(Problem::from_rejection(error)?))),
        };
        let started = reset::status_before(&self.status, reset, observation, Timestamp::now());
        self.update_status(started).await?;
        let result = reset::apply(monitor.admin(), group, reset, &offsets).await;
        if group.is_share && result.is_ok() {
            // Only the status can record this reset, so it is written before anything else can fail.
            let state = ResetState::Committed(offsets.len());
            self.update_status(reset::status_after(&self.status, reset, &state, Timestamp::now())).await?;
            *observation = monitor.group(group.query(), true).await?;
            return Ok((state, None));
        }
        if let Err(error @ ClientError::Api { .. }) = &result {
            tracing::info!(group = group.id, %error, "the offset reset was rejected");
        } else {
            // Without a response, the offsets may have been committed.
            result.clone()?;
        }
        // The brokers may have rejected only some of the partitions.
        *observation = monitor.group(group.query(), true).await?;
        if result.is_err() {
            self.update_status(reset::status_after_rejection(&self.status, reset, observation)).await?;
        }
        let state = reset::state(reset, &self.status, observation);
        match result {
            Err(error) if matches!(state, ResetState::Ready(_)) => {
                Ok((state, Some(Problem::from_rejection(error)?)))
            }
            _ => Ok((state, None)),
        }
    }

    /// The missing topics that will soon exist. The operator creates the dead-letter topic of a young queue.
    fn described_topics(
        &self,
        group: &ValidatedGroup,
        is_young: bool,
        observation: &GroupObservation,
    ) -> Vec<String> {
        let missing = observation.missing_topics.iter().filter(|name| self.is_described(name));
        let dead_letters = group.dead_letter_topic.iter().filter(|name| is_young || self.is_described(name));
        missing.chain(dead_letters).cloned().collect()
    }

    fn is_described(&self, topic: &str) -> bool {
        self.context.index.topics.is_claimed(&KafkaEntity { name: topic.to_owned(), ..self.object.entity() })
    }

    fn with_memory<T>(&self, access: impl FnOnce(&mut Option<Recommendations>) -> T) -> T {
        let mut memories = self.controller.scaling.lock();
        let mut memory = memories.remove(&self.key);
        let result = access(&mut memory);
        memories.extend(memory.map(|memory| (self.key.clone(), memory)));
        result
    }

    /// Adds the workload and its pods to the observation. Returns the error if its size is unknown.
    async fn observe_target(
        &self,
        workload: &Workload,
        observed: &mut Observed<'_>,
    ) -> Option<ReconcileError> {
        let owner = self.context.index.scale_targets.owner(workload, |_| true);
        if let Some(owner) = owner.filter(|owner| *owner != self.key) {
            observed.target = Target::Taken(owner.name);
            return None;
        }

        let (client, with_pods) = (&self.context.client, observed.has_target());
        let (snapshot, refusal) = self.context.workloads.snapshot(workload, with_pods);
        let (target, failure) = match snapshot.size(client, workload).await {
            Ok(size) => (Target::Found(size), None),
            Err(ReconcileError::Rejected(problem)) => (Target::Rejected(problem), None),
            Err(error) => (Target::Unknown, Some(error)),
        };
        observed.pods = match &target {
            Target::Found(size) if with_pods => snapshot.pods(client, workload, size).await,
            _ => None,
        };
        (observed.target, observed.watch_refusal) = (target, refusal);
        failure
    }

    /// Completes the observation, and scales the workload as planned. An error does not prevent the report.
    async fn scale(
        &self,
        monitor: &ClusterMonitor,
        mut observed: Observed<'_>,
    ) -> (Report, Option<ReconcileError>) {
        let (client, id, mut failure) = (&self.context.client, &observed.group.id, None);
        let workload = observed.workload();
        let now = Now { instant: Instant::now(), time: Timestamp::now() };

        if let Some(stalled) = observed.stalled_partition(now).filter(|_| observed.seen.members > 0) {
            observed.stalled_client = warnings::client_of(monitor, id, &stalled).await;
        }
        if let Some(workload) = &workload {
            failure = self.observe_target(workload, &mut observed).await;
            // A watch can lag, so only a new reading may change the replicas.
            let mut trial = self.with_memory(|memory| memory.clone());
            if plan::decide(&observed, &mut trial, now).change().is_some()
                && !self.context.workloads.was_read_since(workload, now.instant)
            {
                self.context.workloads.forget(workload);
                failure = self.observe_target(workload, &mut observed).await;
            }
        }

        let mut decision = self.with_memory(|memory| plan::decide(&observed, memory, now));
        let mut outcome = Outcome::Done;
        if let Some(workload) = &workload {
            if let (Target::Found(size), true) = (&observed.target, decision.removes_workers()) {
                decision.keep_busy_workers(
                    busy_workers::protect(client, monitor.admin(), id, workload, size).await,
                );
            }
            if let Some(replicas) = decision.change() {
                match set_replicas(client, workload, replicas).await {
                    Ok(()) => {}
                    Err(ReconcileError::Rejected(problem)) => outcome = Outcome::Rejected(problem),
                    Err(error) => (outcome, failure) = (Outcome::Unknown, Some(error)),
                }
                self.context.workloads.forget(workload);
            }
        }

        let report = self.with_memory(|memory| plan::report(&observed, &decision, &outcome, memory, now));
        let scaling = observed.group.autoscaling.as_ref().map(|spec| GroupScaling {
            desired_replicas: report.status.desired_replicas,
            max_replicas: spec.max_replicas,
            member_capacity: report.status.member_capacity,
            target_seconds: spec.target_seconds,
        });
        self.context.objects.update(ConsumerGroup::KIND, &self.key, |state| state.scaling = scaling);
        (report, failure)
    }
}
