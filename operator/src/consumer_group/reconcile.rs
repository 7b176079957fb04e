//! Reconciles ConsumerGroups.

use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::runtime::controller::Action;
use millrace_client::{Admin, ClientError};
use millrace_crds::{
    Condition, ConditionStatus, ConsumerGroup, ConsumerGroupStatus, DeletionPolicy, GroupType,
    PAUSE_ANNOTATION,
};
use millrace_metadata::acls::ResourceKind;
use millrace_metadata::config::PATIENCE;
use tokio::sync::Semaphore;

use super::autoscale::{Recommendations, count_from_marks, limit_unknown_starts};
use super::reset::{self, ResetState};
use super::scale::{Size, set_replicas, size};
use super::start::{self, START_UNKNOWN};
use super::status::{
    DEAD_LETTERS_NOT_READY, INTERRUPTED, StatusInput, TOPIC_NOT_FOUND, is_lagging, status, unmanageable,
};
use super::validate::{ValidatedGroup, ValidatedReset, group_id, stops_members, validate};
use super::{busy_workers, config, initialize, mirror, verdict, warnings};
use crate::api::error::ReconcileError;
use crate::api::finalizer;
use crate::conditions::{
    AUTOSCALING_BLOCKED, CONSUMER_REFUSED, DEAD_LETTERS_READY, LAGGING, MOVED, OFFSETS_RESET, READY,
    RECORDS_AT_RISK, RECORDS_LOST, STALLED, START_KNOWN, find, find_warning, has, is_true, replace_condition,
};
use crate::controller::RESYNC_PERIOD;
use crate::entity::{EntityReconciler, EntityResource};
use crate::index::{Claim, Claims, KafkaEntity, ReconcileQueue, ResourceIndex};
use crate::kafka::configs::ConfigChange;
use crate::kafka::groups::{self, GroupObservation, GroupQuery};
use crate::kafka::monitor::{ClusterMonitor, Judgement, now_ms};
use crate::problem::Problem;
use crate::resource::{ObjectKey, is_deleted};

const AUTOSCALING_PERIOD: Duration = Duration::from_secs(10);
const STALL_CHECK_MIN: Duration = Duration::from_secs(5);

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
                let target = ObjectKey::new(&key.namespace, &scaling.target_ref.name);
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
        let needs_finalizer = is_own && reconciler.object.deletes_entity(&reconciler.status);
        if !reconciler.set_finalizer(needs_finalizer).await? {
            return Ok(Action::await_change());
        }
        if let Some(problem) = unmanageable {
            return Err(problem.into());
        }
        let (mut observation, mut reset) = (observation?, None);
        reconciler.keep_restored_offsets(monitor, group, &observation).await?;
        let mut problem = reconciler.set_configs(monitor, group, &mut observation).await?;
        // The start depends on the configs, and members should not work without them.
        if problem.is_none()
            && initialize::is_due(&observation)
            && !mirror::has_lost_mirror(&reconciler.status, &observation)
        {
            problem = reconciler.initialize(monitor, group, &mut observation).await?;
        }
        if let Some(spec) = &group.reset {
            let (state, rejection) = reconciler.reset_offsets(monitor, group, spec, &mut observation).await?;
            (reset, problem) = (Some(state), problem.or(rejection));
        }
        let start = reconciler.protect_start(monitor, group, &mut observation).await?;
        let start_known = start.as_ref().map(|start| start.status);
        let mut readable = monitor.readable(&observation);
        if let Some(judgement) = &judgement {
            count_from_marks(&mut readable, &judgement.verdict);
        }
        let scales_by_lag = group.autoscaling.as_ref().is_some_and(|spec| spec.target_seconds.is_none());
        if scales_by_lag && group.topics.is_none() {
            limit_unknown_starts(&mut readable);
        }
        // The status shows the lag even if the Deployment cannot be scaled.
        let (mut desired_replicas, mut failure) = (reconciler.status.desired_replicas, None);
        match reconciler.scale(monitor, group, &readable, reset.as_ref(), start_known).await {
            Ok((desired, rejection)) => (desired_replicas, problem) = (desired, problem.or(rejection)),
            Err(error) => failure = Some(error),
        }
        let input = StatusInput {
            group,
            generation: reconciler.generation(),
            observation: &observation,
            is_lag_constant: monitor.is_lag_constant(&group.id),
            reset: reset.as_ref(),
            desired_replicas,
            has_refused_consumer: monitor.has_refused_consumer(&group.id),
            problem: problem.as_ref(),
        };
        let mut status = status(&reconciler.status, &input, Timestamp::now());
        status.member_capacity = reconciler.member_capacity(group);
        replace_condition(
            &mut status.conditions,
            &reconciler.status.conditions,
            START_KNOWN,
            start,
            input.generation,
        );
        let blocked = judgement.as_ref().and_then(|judgement| reconciler.autoscaling_blocked(judgement));
        replace_condition(
            &mut status.conditions,
            &reconciler.status.conditions,
            AUTOSCALING_BLOCKED,
            blocked,
            input.generation,
        );
        verdict::add(&mut status, &reconciler.status, judgement.as_ref());
        let stalled_after = warnings::stalled_after(&reconciler.object.spec).filter(|_| !group.is_share);
        let stalled_type = warnings::stalled_type(reconciler.object);
        warnings::add(
            &mut status,
            &reconciler.status,
            monitor,
            group,
            &observation,
            stalled_after,
            stalled_type,
        )
        .await;
        // The monitor reports changes, and a partition that stalls has none.
        let may_stall = judgement.as_ref().is_some_and(warnings::may_stall)
            && find_warning(&status.conditions, STALLED).is_none();
        let mut next_check = stalled_after
            .filter(|_| may_stall)
            .map_or(RESYNC_PERIOD, |limit| (limit / 4).max(STALL_CHECK_MIN));
        if start_known == Some(ConditionStatus::Unknown) {
            next_check = next_check.min(AUTOSCALING_PERIOD);
        }
        reconciler.publish_events(group, &status, &observation, reset.as_ref()).await;
        if let Some(wait) = reconciler.update_status_rate_limited(status).await? {
            next_check = next_check.min(wait);
        }
        failure.map_or_else(
            || Ok(Action::requeue(requeue_after(group, &observation, now_ms()).min(next_check))),
            Err,
        )
    }

    fn deletes_entity(&self, _: &ConsumerGroupStatus) -> bool {
        self.spec.deletion_policy == Some(DeletionPolicy::Delete)
    }

    /// DeleteGroups deletes groups of all types, and a group may have been created since the last reconcile.
    async fn is_foreign(&self, admin: &Admin) -> Result<bool, ClientError> {
        let (id, is_share) = (self.entity().name, self.spec.type_ == Some(GroupType::Share));
        groups::may_have_other_type(admin, id, is_share).await
    }

    async fn delete(admin: &Admin, name: &str) -> Result<(), ClientError> {
        groups::delete(admin, name).await
    }

    /// The user may scale the Deployment now, and autoscaling continues from that size.
    fn while_paused(reconciler: &EntityReconciler<'_, Self>) {
        reconciler.controller.scaling.lock().remove(&reconciler.key);
    }

    fn expire(status: &mut ConsumerGroupStatus) {
        verdict::expire(status);
    }

    fn forget(monitor: &ClusterMonitor, name: &str) {
        monitor.forget_group(name);
    }
}

impl EntityReconciler<'_, ConsumerGroup> {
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

    /// A manifest that is applied again after a restore or beside a mirror may still have an old reset, and the status that
    /// recorded it is lost. Repeating the reset would skip or repeat records.
    async fn keep_restored_offsets(
        &mut self,
        monitor: &ClusterMonitor,
        group: &ValidatedGroup,
        observation: &GroupObservation,
    ) -> Result<(), ReconcileError> {
        let is_new = self.status.group_id.is_none() && self.status.offset_reset_history.is_none();
        let backup = monitor.cluster().and_then(|cluster| cluster.backup.as_ref()?.restored_from.clone());
        let cause = match backup {
            _ if !observation.mirrors.is_empty() => "the group reads a mirror",
            _ if !observation.exists() => return Ok(()),
            Some(_) => "the cluster was restored from a backup",
            None if observation.reads_promoted => "the group reads a former mirror",
            None => return Ok(()),
        };

        if let Some(spec) = group.reset.as_ref().filter(|_| is_new) {
            self.update_status(reset::status_without(&self.status, spec)).await?;
            let note = format!(
                "{cause}, so the reset {} may have been applied before; to reset the offsets, set a new id",
                spec.id
            );
            self.warn("ResetSkipped", note).await;
        }
        Ok(())
    }

    /// Updates the observation, and returns the problem if the brokers reject the configs.
    async fn set_configs(
        &mut self,
        monitor: &ClusterMonitor,
        group: &ValidatedGroup,
        observation: &mut Arc<GroupObservation>,
    ) -> Result<Option<Problem>, ReconcileError> {
        let changes = config::changes(group, &self.status.managed_config, &observation.configs);
        // First, so that the configs can be removed even if the operator stops.
        self.record_configs(group, observation).await?;
        if changes.is_empty() {
            return Ok(None);
        }
        let problem = config::apply(monitor, group, &changes, observation, false).await?;
        if problem.is_none() {
            self.event("ConfigChanged", Vec::from_iter(changes.iter().map(ToString::to_string)).join(", "))
                .await;
            self.record_configs(group, observation).await?;
        }

        // During an upgrade, the controller can be older than the coordinator.
        let is_implied = |change: &ConfigChange| {
            change.name == PATIENCE
                && !self.object.spec.config.iter().any(|config| config.contains_key(PATIENCE))
        };
        Ok(problem.filter(|_| !changes.iter().all(is_implied)))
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
        let created =
            self.object.creation_timestamp().filter(|_| self.status.group_id.is_none() || is_undecided);
        let created_ms = created.map(|created| created.0.as_millisecond());
        let outcome = start::protect(monitor, group, observation, created_ms, false).await?;
        self.warn_if_new(outcome.condition.as_ref().filter(|start| start.reason == START_UNKNOWN)).await;
        Ok(outcome.condition)
    }

    /// Sets the missing start offsets of a share group. Updates the observation, and returns the problem if the brokers
    /// reject them.
    async fn initialize(
        &self,
        monitor: &ClusterMonitor,
        group: &ValidatedGroup,
        observation: &mut Arc<GroupObservation>,
    ) -> Result<Option<Problem>, ReconcileError> {
        // Members may have come and gone since the last poll.
        *observation = monitor.group(group.query(), true).await?;
        let mut offsets = initialize::start_offsets(monitor, group, observation).await?;
        if offsets.is_empty() {
            return Ok(None);
        }
        if has(&self.status.conditions, MOVED, ConditionStatus::False) {
            initialize::start_at_promotion(monitor, observation, &mut offsets).await?;
        }

        let problem = initialize::apply(monitor, group, &offsets, observation).await?;
        if problem.is_none() {
            self.event("Initialized", format!("the group has started in {} partitions", offsets.len())).await;
        }
        Ok(problem)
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

    fn with_scaling<T>(&self, access: impl FnOnce(&mut Recommendations) -> T) -> T {
        let resume = || Recommendations::resume(self.status.member_capacity, Instant::now());
        access(self.controller.scaling.lock().entry(self.key.clone()).or_insert_with(resume))
    }

    fn member_capacity(&self, group: &ValidatedGroup) -> Option<f64> {
        group.autoscaling.as_ref()?.target_seconds?;
        self.with_scaling(|scaling| scaling.capacity(self.status.member_capacity))
    }

    fn autoscaling_blocked(&self, judgement: &Judgement) -> Option<Condition> {
        let is_held = self.controller.scaling.lock().get(&self.key)?.is_held;
        let (topic, partition, offsets) = judgement.verdict.endangered().next().filter(|_| is_held)?;
        let message = format!(
            "the group has no commit in {topic}:{partition}, so a rebalance could skip its records from offset {}; wait for the \
             commit, or choose the start with offsetReset",
            offsets.start
        );
        Some(is_true(AUTOSCALING_BLOCKED, START_UNKNOWN, message))
    }

    /// Warns if the size that the operator has just replaced came from another client.
    async fn warn_if_overridden(&self, deployment: &str, applied: Option<Size>, found: &Size) {
        let has_changed =
            applied.is_some_and(|applied| applied.uid == found.uid && applied.replicas != found.replicas);
        // Another operator may have managed the namespace in the meantime.
        if has_changed && self.status.desired_replicas != Some(found.replicas) {
            let note = format!(
                "another client, such as kubectl or a HorizontalPodAutoscaler, scaled Deployment {deployment} to {}, and \
                 autoscaling has overridden that; to choose the replicas yourself, annotate this ConsumerGroup with \
                 {PAUSE_ANNOTATION}=true, or remove spec.autoscaling",
                found.replicas
            );
            self.warn("ReplicasOverridden", note).await;
        }
    }

    /// Scales the Deployment. Returns the desired number of replicas, and the problem if it cannot be scaled.
    async fn scale(
        &self,
        monitor: &ClusterMonitor,
        group: &ValidatedGroup,
        observation: &GroupObservation,
        reset: Option<&ResetState>,
        start_known: Option<ConditionStatus>,
    ) -> Result<(Option<i32>, Option<Problem>), ReconcileError> {
        let Some(spec) =
            group.autoscaling.as_ref().filter(|_| !mirror::awaits_move(&self.status, observation))
        else {
            self.controller.scaling.lock().remove(&self.key);
            return Ok((None, None));
        };
        let deployment = ObjectKey::new(&self.key.namespace, &spec.target_ref.name);
        let owner = self.context.index.scale_targets.owner(&deployment, |_| true);
        if let Some(owner) = owner.filter(|owner| *owner != self.key) {
            self.controller.scaling.lock().remove(&self.key);
            let message = format!("Deployment {} is scaled by ConsumerGroup {}", deployment.name, owner.name);
            return Ok((None, Some(Problem::new("ScaleTargetTaken", message))));
        }

        let client = &self.context.client;
        let found = match size(client, &deployment).await {
            Ok(found) => found,
            Err(ReconcileError::Rejected(problem)) => {
                let desired = Recommendations::default().update(spec, observation, 0, Instant::now());
                return Ok((Some(desired), Some(problem)));
            }
            Err(error) => return Err(error),
        };
        let current = found.replicas;

        // Before the first commit, it is unknown whether the group reads the records that are older than itself.
        let judgement = monitor.judgement(&group.id);
        let has_commit = observation.counted().any(|(_, position)| position.committed.is_some());
        let is_lag_unknown =
            start_known == Some(ConditionStatus::False) && (judgement.is_none() || !has_commit);
        let may_skip = start_known != Some(ConditionStatus::True)
            && judgement.is_some_and(|judgement| judgement.verdict.endangered().next().is_some());
        let mut desired = self.with_scaling(|scaling| {
            let wanted =
                (!is_lag_unknown).then(|| scaling.update(spec, observation, current, Instant::now()));
            wanted.filter(|_| !may_skip).unwrap_or_else(|| scaling.hold(spec, current))
        });
        match start_known {
            // The first member waits for the decision, because it could skip records.
            Some(ConditionStatus::Unknown) if !observation.exists() => desired = desired.min(current),
            // Records that arrive while there is no member could be skipped.
            Some(ConditionStatus::Unknown | ConditionStatus::False) => desired = desired.max(1),
            _ => {}
        }
        // New members would delay a reset that waits until all members have stopped.
        if let Some(
            ResetState::WaitingForMembers(_) | ResetState::WaitingForPartitions(_) | ResetState::Ready(_),
        ) = reset
        {
            desired = desired.min(current);
        }
        let stop = group.reset.as_ref().filter(|spec| {
            stops_members(&self.object.spec)
                && matches!(reset, Some(ResetState::WaitingForMembers(_)))
                && reset::needs_only_stop(spec, observation)
        });
        if stop.is_some() {
            desired = 0;
        } else if group.is_share && desired < current {
            let busy = busy_workers::protect(client, monitor.admin(), &group.id, &deployment).await;
            desired = desired.max(busy.unwrap_or(current).min(current).min(spec.max_replicas));
        }

        if desired == current {
            self.with_scaling(|scaling| scaling.applied = Some(found));
            return Ok((Some(desired), None));
        }
        // A request that fails may still have changed the Deployment.
        let applied = self.with_scaling(|scaling| scaling.applied.take());
        match set_replicas(client, &deployment, desired).await {
            Ok(()) => {}
            Err(ReconcileError::Rejected(problem)) => return Ok((Some(desired), Some(problem))),
            Err(error) => return Err(error),
        }
        // Without stopMembers, the user has to scale the Deployment to zero for a reset.
        if stop.is_none() && !matches!(reset, Some(ResetState::Committed(_))) {
            self.warn_if_overridden(&deployment.name, applied, &found).await;
        }
        self.with_scaling(|scaling| scaling.applied = Some(Size { replicas: desired, ..found }));

        let (records, partitions) = (observation.unread_records(), observation.counted().count());
        let cause = match stop {
            Some(reset) => format!("the members stop for the reset {}", reset.id),
            None => format!("{records} records wait in {partitions} partitions"),
        };
        let note = format!("Deployment {} was scaled from {current} to {desired}: {cause}", deployment.name);
        self.event("Scaled", note).await;
        Ok((Some(desired), None))
    }

    async fn publish_events(
        &self,
        group: &ValidatedGroup,
        status: &ConsumerGroupStatus,
        observation: &GroupObservation,
        reset: Option<&ResetState>,
    ) {
        if let (Some(ResetState::Committed(_)), Some(reset)) = (reset, &status.offset_reset) {
            let note = format!("the offsets of {} partitions were reset ({})", reset.partitions, reset.id);
            self.event("OffsetsReset", note).await;
        }
        let lag = status.lag_records.unwrap_or(0);
        if is_lagging(status) && !is_lagging(&self.status) {
            let worst = status.worst_partition.as_ref().map_or_else(String::new, |worst| {
                format!(", {} of them in {}-{}", worst.lag_records, worst.topic, worst.partition)
            });
            self.warn("Lagging", format!("the group is {lag} records behind{worst}")).await;
        }
        let is_within = |condition: &Condition| condition.status == ConditionStatus::False;
        if is_lagging(&self.status) && find(&status.conditions, LAGGING).is_some_and(is_within) {
            self.event("CaughtUp", format!("the group is {lag} records behind")).await;
        }
        for type_ in [AUTOSCALING_BLOCKED, CONSUMER_REFUSED, STALLED, RECORDS_AT_RISK, RECORDS_LOST] {
            if let Some(warning) = find_warning(&status.conditions, type_)
                && find_warning(&self.status.conditions, type_).is_none()
            {
                self.warn(type_, warning.message.clone()).await;
            }
        }
        let reset = find(&status.conditions, OFFSETS_RESET);
        self.warn_if_new(reset.filter(|reset| reset.reason == INTERRUPTED)).await;
        // A missing topic that a Topic describes is usually created at the same time as the ConsumerGroup.
        let (index, cluster) = (&self.context.index, self.object.entity().cluster);
        let is_described = |topic: &String| {
            index.topics.is_claimed(&KafkaEntity { cluster: cluster.clone(), name: topic.clone() })
        };
        let is_expected = |ready: &&Condition| match ready.reason.as_str() {
            TOPIC_NOT_FOUND => observation.missing_topics.iter().all(is_described),
            DEAD_LETTERS_NOT_READY => {
                find(&status.conditions, DEAD_LETTERS_READY).is_some_and(|it| it.reason == TOPIC_NOT_FOUND)
                    && group.dead_letter_topic.iter().all(is_described)
            }
            _ => false,
        };
        self.warn_if_new(find(&status.conditions, READY).filter(|ready| !is_expected(ready))).await;
    }
}

/// The monitor does not report a constant lag, which autoscaling needs as well, nor that a record has become
/// too old.
fn requeue_after(group: &ValidatedGroup, observation: &GroupObservation, now_ms: i64) -> Duration {
    if group.autoscaling.is_some() {
        return AUTOSCALING_PERIOD;
    }
    let lag_ms = observation.lag_ms_min(now_ms).filter(|ms| *ms > 0);
    let too_old_in = group.max_lag.seconds.zip(lag_ms).and_then(|(max, lag_ms)| {
        let left_ms = max.saturating_add(1).saturating_mul(1000) - lag_ms;
        u64::try_from(left_ms).ok().map(Duration::from_millis)
    });
    too_old_in.map_or(RESYNC_PERIOD, |left| left.min(RESYNC_PERIOD))
}
