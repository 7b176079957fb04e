//! Prepares the growth of a Topic in this reconcile: observes what `decide` needs, and asks the brokers whether they
//! would allow it.

use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use millrace_client::{GrowthError, Refusal, RefusalReason};
use millrace_crds::{GrowthBaseline, Topic, TopicAutoscaling, TopicStatus};
use tokio::time::timeout;

use super::plan::TopicChange;
use super::{ValidatedTopic, mirror};
use crate::kafka::monitor::{ClusterMonitor, GrowthLimit};
use crate::kafka::topics::TopicObservation;
use crate::kubernetes::error::ReconcileError;
use crate::model::problem::Problem;
use crate::runtime::entity::EntityReconciler;
use crate::scaling::topic::autoscale::{Expansion, Permission};
use crate::scaling::topic::decide::{Observed, Step, decide};
use crate::scaling::topic::evidence::store;

/// How often an autoscaled topic is checked for keys. The check reads records, and asks all coordinators.
const CHECK_PERIOD: Duration = Duration::from_secs(30);
/// A broker that is down must not delay the status for long.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Growth {
    /// What autoscaling adds now.
    pub(super) expansion: Option<Expansion>,
    /// What autoscaling adds later, and when.
    pub(super) planned: Option<(Expansion, Timestamp)>,
    /// Why autoscaling adds no partitions.
    pub(super) blocked: Option<Problem>,
    /// Whether autoscaling adds no partitions, whatever the load.
    is_refused: bool,
}

impl Growth {
    /// Autoscaling begins only at `partitions`, so it also stands still if the growth to that count `is_minimum_refused`.
    pub(super) fn limit(&self, topic: &ValidatedTopic, is_minimum_refused: bool) -> GrowthLimit {
        let spec = topic.autoscaling.as_ref().filter(|_| !self.is_refused && !is_minimum_refused);
        GrowthLimit {
            partitions: spec.map_or(0, |spec| spec.max_partitions),
            needs_target: spec
                .is_some_and(|spec| spec.bytes_in_per_partition.or(spec.lag_per_partition).is_none()),
        }
    }

    /// Why autoscaling has asked for this change, if it has.
    pub(super) fn cause_of(&self, change: &TopicChange) -> Option<&str> {
        let expansion = self.expansion.as_ref()?;
        let is_demanded =
            matches!(change, TopicChange::AddPartitions { to, .. } if *to == expansion.partitions);
        is_demanded.then_some(&expansion.reason)
    }
}

impl EntityReconciler<'_, Topic> {
    pub(super) async fn prepare_growth(
        &mut self,
        monitor: &ClusterMonitor,
        topic: &ValidatedTopic,
        current: Option<&TopicObservation>,
    ) -> Result<Growth, ReconcileError> {
        let mut growth = Growth::default();
        if topic.autoscaling.is_none() || current.is_none() {
            self.controller.scaling.lock().remove(&self.key);
            self.set_baselines(Vec::new()).await?;
        }
        let Some(current) = current else { return Ok(growth) };
        let Some(spec) = &topic.autoscaling else { return Ok(growth) };
        if current.is_mirror() {
            growth.blocked = Some(mirror::cannot_grow(current));
        } else if current.partition_count() < spec.max_partitions {
            growth.blocked = self.refusal(monitor, topic).await;
        }
        growth.is_refused = growth.blocked.is_some();

        if !growth.is_refused && topic.partitions <= Some(current.partition_count()) {
            let (now, time) = (Instant::now(), Timestamp::now());
            match problem_of(self.autoscale(monitor, topic, spec, current, now).await)? {
                Ok(Some(expansion)) if now < expansion.due => {
                    let due = time + (expansion.due - now);
                    growth.planned = Some((expansion, due));
                }
                Ok(expansion) => growth.expansion = expansion,
                Err(problem) => growth.blocked = Some(problem),
            }
        }
        Ok(growth)
    }

    /// Why autoscaling may not grow the topic, whatever the load.
    async fn refusal(&self, monitor: &ClusterMonitor, topic: &ValidatedTopic) -> Option<Problem> {
        let (checked_at, generation) = (Instant::now(), self.generation());
        let last = self.controller.scaling.lock().get(&self.key).and_then(|demand| demand.permission.clone());
        let last = last.filter(|last| last.generation == generation);
        if let Some(last) = last.as_ref().filter(|last| checked_at - last.checked_at < CHECK_PERIOD) {
            return last.refusal.clone();
        }

        let answer = timeout(CHECK_TIMEOUT, monitor.admin().check_growth(&topic.growth_to(0))).await;
        let refusal = standing_refusal(answer.ok(), last.and_then(|last| last.refusal));
        // A load from before a refusal is no reason to grow after it.
        let mut demands = self.controller.scaling.lock();
        let demand = demands.entry(self.key.clone()).or_default();
        if refusal.is_some() {
            demand.reset();
        }
        demand.permission = Some(Permission { checked_at, generation, refusal: refusal.clone() });
        refusal
    }

    async fn autoscale(
        &mut self,
        monitor: &ClusterMonitor,
        topic: &ValidatedTopic,
        spec: &TopicAutoscaling,
        current: &TopicObservation,
        now: Instant,
    ) -> Result<Option<Expansion>, ReconcileError> {
        let (subscribers, shares) = (monitor.subscribers(&topic.name), monitor.partition_shares(&topic.name));
        let observed = Observed {
            name: &topic.name,
            spec,
            generation: self.generation().unwrap_or(0),
            partitions: current.partition_count(),
            bytes_in_per_second: monitor.topic_stats(&topic.name).bytes_in_per_second,
            shares: &shares,
            subscribers: &subscribers,
        };
        let mut baselines = self.status.growth_baselines.clone();
        let step = {
            let mut demands = self.controller.scaling.lock();
            decide(&observed, &mut baselines, demands.entry(self.key.clone()).or_default(), now)
        };

        let expansion = match step {
            Ok(Some(Step { expansion, baseline })) => {
                let allowed = allowed(monitor, topic, expansion, now).await;
                if let (Ok(_), Some(baseline)) = (&allowed, baseline) {
                    store(&mut baselines, baseline);
                }
                allowed.map(Some)
            }
            Ok(None) => Ok(None),
            Err(problem) => Err(problem.into()),
        };
        // The baseline is stored before the step. Otherwise an operator that restarts right after the step would make another
        // one.
        self.set_baselines(baselines).await?;
        expansion
    }

    async fn set_baselines(&mut self, growth_baselines: Vec<GrowthBaseline>) -> Result<(), ReconcileError> {
        if growth_baselines == self.status.growth_baselines {
            return Ok(());
        }
        self.update_status(TopicStatus { growth_baselines, ..self.status.clone() }).await
    }
}

/// The expansion, unless it is due and the brokers would not allow it.
async fn allowed(
    monitor: &ClusterMonitor,
    topic: &ValidatedTopic,
    expansion: Expansion,
    now: Instant,
) -> Result<Expansion, ReconcileError> {
    if now < expansion.due {
        return Ok(expansion);
    }
    match monitor.admin().grow_topic(&topic.growth_to(expansion.partitions), true).await {
        Ok(_) => Ok(expansion),
        Err(GrowthError::Refused(refusal)) => Err(explain(&refusal).into()),
        Err(GrowthError::Client(error)) => {
            let Problem { reason, message } = Problem::from_rejection(error)?;
            let message = format!("autoscaling asks for {} partitions, but {message}", expansion.partitions);
            Err(Problem::new(reason, message).into())
        }
    }
}

/// While the brokers cannot tell, as for a topic that retention has emptied, their `last` answer holds.
pub(crate) fn standing_refusal(
    answer: Option<Result<Option<Refusal>, GrowthError>>,
    last: Option<Problem>,
) -> Option<Problem> {
    match answer {
        Some(Ok(_)) => None,
        Some(Err(GrowthError::Refused(refusal))) if !refusal.is_guess => Some(explain(&refusal)),
        Some(Err(_)) | None => last,
    }
}

fn explain(refusal: &Refusal) -> Problem {
    let by_hand = refusal.reason.advice("raise partitions and set allowReordering: true");
    let waiver = match refusal.reason {
        RefusalReason::HasKeys | RefusalReason::KeysUnknown => {
            "Set autoscaling.allowReordering: true, or remove autoscaling"
        }
        _ => "Remove autoscaling",
    };
    let message = format!(
        "autoscaling will not grow the topic, because {refusal}. {waiver}. To grow it by hand, {by_hand}"
    );
    Problem::new(refusal.reason.name(), message)
}

/// Separates a problem, which only prevents the growth, from an error, which ends the reconcile.
fn problem_of<T>(result: Result<T, ReconcileError>) -> Result<Result<T, Problem>, ReconcileError> {
    match result {
        Err(ReconcileError::Rejected(problem)) => Ok(Err(problem)),
        result => result.map(Ok),
    }
}
