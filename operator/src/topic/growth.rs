//! Decides whether a Topic gets more partitions in this reconcile, from its spec, its load and the guards.

use std::time::Instant;

use millrace_crds::{Topic, TopicAutoscaling};

use super::autoscale::{Expansion, Load, by_bytes};
use super::guards::reducible_lag;
use super::{ValidatedTopic, mirror};
use crate::api::error::ReconcileError;
use crate::entity::EntityReconciler;
use crate::kafka::monitor::ClusterMonitor;
use crate::kafka::topics::{TopicObservation, effective_config};
use crate::problem::Problem;

const CLEANUP_POLICY: &str = "cleanup.policy";

#[derive(Debug, Default)]
pub(super) struct Growth {
    pub(super) expansion: Option<Expansion>,
    /// Why autoscaling adds no partitions.
    pub(super) blocked: Option<Problem>,
    /// Why the topic does not get the partitions of its spec.
    pub(super) refused: Option<Problem>,
}

impl EntityReconciler<'_, Topic> {
    /// With `keepKeyOrder`, the partitions that the result allows are held.
    pub(super) async fn prepare_growth(
        &self,
        monitor: &ClusterMonitor,
        topic: &ValidatedTopic,
        current: Option<&TopicObservation>,
    ) -> Result<Growth, ReconcileError> {
        let mut growth = Growth::default();
        if topic.autoscaling.is_none() || current.is_none() {
            self.controller.scaling.lock().remove(&self.key);
        }
        let Some(current) = current else { return Ok(growth) };
        if current.is_mirror() {
            growth.blocked = topic.autoscaling.as_ref().map(|_| mirror::cannot_grow(current));
        } else if let Some(to) = topic.partitions.filter(|to| *to > current.partition_count()) {
            growth.refused = problem_of(self.hold_partitions(monitor, &topic.name, current, to).await)?.err();
        } else if let Some(spec) = &topic.autoscaling {
            match problem_of(self.autoscale(monitor, topic, spec, current).await)? {
                Ok(expansion) => growth.expansion = expansion,
                Err(problem) => growth.blocked = Some(problem),
            }
        }
        Ok(growth)
    }

    async fn autoscale(
        &self,
        monitor: &ClusterMonitor,
        topic: &ValidatedTopic,
        spec: &TopicAutoscaling,
        current: &TopicObservation,
    ) -> Result<Option<Expansion>, ReconcileError> {
        let (partitions, now) = (current.partition_count(), Instant::now());
        let subscribers = monitor.subscribers(&topic.name);
        let lag = reducible_lag(spec, partitions, &subscribers, now);
        let bytes_in_per_second = monitor.topic_stats(&topic.name).bytes_in_per_second;
        let load = Load { bytes_in_per_second, lag: lag.clone().unwrap_or_default() };
        let expansion = self
            .controller
            .scaling
            .lock()
            .entry(self.key.clone())
            .or_default()
            .update(spec, partitions, &load, now);
        check_policy(topic.configs.get(CLEANUP_POLICY).cloned().flatten())?;
        let Some(mut expansion) = expansion else { return Ok(lag.map(|_| None)?) };
        check_policy(effective_config(monitor.admin(), &topic.name, CLEANUP_POLICY).await?)?;
        if let Some(subscriber) = subscribers.iter().find(|subscriber| !subscriber.reads_added_partitions) {
            let message = format!(
                "group {} could skip records in added partitions; see its condition StartKnown, or upgrade the brokers",
                subscriber.group
            );
            return Err(Problem::new("StartUnknown", message).into());
        }
        if let Some(subscriber) =
            subscribers.iter().find(|subscriber| subscriber.may_skip && subscriber.members > 0)
        {
            let message = format!(
                "a rebalance of group {} could skip records in partitions without a commit; see its condition StartKnown",
                subscriber.group
            );
            return Err(Problem::new("StartUnknown", message).into());
        }

        // Only the next measurement shows whether the step has helped: with one partition, a frequent key looks like any lag.
        expansion.partitions =
            expansion.partitions.min(by_bytes(spec, &load).max(partitions.saturating_mul(2)));
        if topic.keeps_key_order() && partitions > 0 {
            let factor = ((expansion.partitions - 1) / partitions + 1).min(spec.max_partitions / partitions);
            if factor > 1 {
                expansion.partitions = factor * partitions;
            }
        }
        self.hold_partitions(monitor, &topic.name, current, expansion.partitions).await?;
        Ok(Some(expansion))
    }
}

fn check_policy(policy: Option<String>) -> Result<(), Problem> {
    if policy.is_some_and(|policy| policy.contains("compact")) {
        let message = "the topic is compacted, and a key that moves would keep its old value in the old partition; remove autoscaling";
        return Err(Problem::new("Compacted", message));
    }
    Ok(())
}

/// Separates a problem, which only prevents the growth, from an error, which ends the reconcile.
fn problem_of<T>(result: Result<T, ReconcileError>) -> Result<Result<T, Problem>, ReconcileError> {
    match result {
        Err(ReconcileError::Rejected(problem)) => Ok(Err(problem)),
        result => result.map(Ok),
    }
}
