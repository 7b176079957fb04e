//! Adds replicas to internal topics that were created before the cluster had three brokers.

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_metadata::controller::{Decision, grow_internal_topics, growing_topics};
use millrace_protocol::Uuid;
use tracing::info;

use super::ActiveController;
use super::elections::running_brokers;

/// Minimum time between two looks at the metadata.
const PAUSE: Duration = Duration::from_secs(1);

/// Growth is due only after a broker has started or an internal topic was created, so that an administrator can move the
/// replicas away from a broker before it is removed.
#[derive(Default)]
struct Trigger {
    running: BTreeSet<(i32, i64)>,
    topics: BTreeSet<Uuid>,
    is_due: bool,
}

impl Trigger {
    /// A standby controller leaves each change to the active one, and does not repeat its work after a failover.
    fn notice(&mut self, running: BTreeSet<(i32, i64)>, topics: BTreeSet<Uuid>, is_active: bool) {
        let has_changed = !running.is_subset(&self.running) || !topics.is_subset(&self.topics);
        *self = Self { running, topics, is_due: is_active && (self.is_due || has_changed) };
    }
}

/// Runs until it is cancelled.
pub(super) async fn run(controller: &ActiveController) {
    let mut metadata = controller.metadata.subscribe();
    let mut trigger = Trigger::default();
    loop {
        let (image, config) = (controller.metadata.load(), controller.config.load());
        let ids = growing_topics(&image, &config.controller_settings()).map(|topic| topic.id).collect();
        trigger.notice(running_brokers(&image), ids, controller.quorum.is_active());
        let can_grow = !trigger.topics.is_empty() && !image.is_restoring_cluster();
        drop((image, config));

        if trigger.is_due && can_grow {
            trigger.is_due = !grow(controller).await;
        }
        tokio::time::sleep(PAUSE).await;
        if metadata.changed().await.is_err() {
            return;
        }
    }
}

/// Returns whether the decision is committed.
async fn grow(controller: &ActiveController) -> bool {
    let decided = controller.decide(|image, _| {
        let records = grow_internal_topics(image, &controller.config.load().controller_settings());
        Decision { reply: records.len(), records }
    });
    match decided.await {
        Ok((0, _)) => {}
        Ok((partitions, _)) => info!(partitions, "internal topics grow to three replicas"),
        Err(failure) => {
            failure.log("cannot add replicas to internal topics");
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_of_a_broker_makes_growth_due_but_a_failover_does_not() {
        let mut trigger = Trigger::default();
        for (epoch, is_active, is_due) in
            [(1, false, false), (1, true, false), (2, true, true), (2, true, true)]
        {
            trigger.notice([(3, epoch)].into(), [Uuid::ZERO].into(), is_active);
            assert_eq!(trigger.is_due, is_due, "{epoch} {is_active}");
        }
    }
}
