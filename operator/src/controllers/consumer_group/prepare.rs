//! Prepares a group for its members: sets its configs, and for a queue also its defaults and start offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_client::{ClientError, TopicPartition};
use millrace_crds::ConsumerGroupStatus;

use super::queue::{self, QueueContext, QueueOutcome};
use super::{ValidatedGroup, config, initialize, mirror};
use crate::kafka::configs::ConfigChange;
use crate::kafka::groups::GroupObservation;
use crate::kafka::monitor::ClusterMonitor;
use crate::model::problem::Problem;

/// The changes that were tried. They remain known after an error, so that the caller can report them.
#[derive(Debug, Default)]
pub(crate) struct Preparation {
    pub configs: Vec<ConfigChange>,
    /// The group after the brokers have accepted `configs`, and before a queue's defaults were added.
    pub configured: Option<Arc<GroupObservation>>,
    pub queue: QueueOutcome,
    /// The missing start offsets of a queue, and the group without them.
    pub start: Option<(BTreeMap<TopicPartition, i64>, Arc<GroupObservation>)>,
    /// Why the brokers have rejected the configs or the start offsets.
    pub rejection: Option<Problem>,
}

impl Preparation {
    /// Updates the observation. Stops at a rejection, because the start depends on the configs, and members should not work
    /// without them.
    pub(crate) async fn run(
        &mut self,
        monitor: &ClusterMonitor,
        group: &ValidatedGroup,
        status: &ConsumerGroupStatus,
        context: &QueueContext<'_>,
        observation: &mut Arc<GroupObservation>,
    ) -> Result<(), ClientError> {
        self.configs = config::changes(group, &status.managed_config, &observation.configs);
        if !self.configs.is_empty() {
            self.rejection =
                config::apply(monitor, group, &self.configs, observation, context.dry_run).await?;
            self.configured = self.rejection.is_none().then(|| Arc::clone(observation));
        }
        if self.rejection.is_some() {
            return Ok(());
        }

        self.queue = queue::set_up(monitor, group, observation, context).await?;
        if self.queue.is_refused
            || !initialize::is_due(observation)
            || mirror::has_lost_mirror(status, observation)
        {
            return Ok(());
        }

        if !context.dry_run {
            // Members may have come and gone since the last poll.
            *observation = monitor.group(group.query(), true).await?;
        }
        let mut offsets = initialize::start_offsets(monitor, group, observation).await?;
        offsets.retain(|partition, _| !self.queue.undecided.contains(&partition.topic));
        if offsets.is_empty() {
            return Ok(());
        }
        if context.awaits_promotion {
            initialize::start_at_promotion(monitor, observation, &mut offsets).await?;
        }

        let (offsets, _) = self.start.insert((offsets, Arc::clone(observation)));
        if !context.dry_run {
            self.rejection = initialize::apply(monitor, group, offsets, observation).await?;
        }
        Ok(())
    }
}
