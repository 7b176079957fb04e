//! Adds replicas to internal topics that were created before the cluster had three brokers.

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_metadata::controller::{Decision, grow_internal_topics, growing_topics};
use tracing::info;

use super::ActiveController;
use super::elections::running_brokers;

/// Minimum time between two looks at the metadata.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs until it is cancelled. It acts only after a broker has started or an internal topic was created, so that an
/// administrator can move the replicas away from a broker before it is removed.
pub(super) async fn run(controller: &ActiveController) {
    let mut metadata = controller.metadata.subscribe();
    let (mut running, mut topics) = (BTreeSet::new(), BTreeSet::new());
    let mut is_due = false;
    loop {
        let (image, config) = (controller.metadata.load(), controller.config.load());
        let ids = growing_topics(&image, &config.controller_settings()).map(|topic| topic.id).collect();
        let earlier_topics = std::mem::replace(&mut topics, ids);
        let earlier_running = std::mem::replace(&mut running, running_brokers(&image));
        is_due |= !running.is_subset(&earlier_running) || !topics.is_subset(&earlier_topics);
        let can_grow = !topics.is_empty() && !image.is_restoring_cluster() && controller.quorum.is_active();
        drop((image, config));

        if is_due && can_grow {
            is_due = !grow(controller).await;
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
