//! Elections that the controller starts itself: preferred leaders return when they are in sync again (Kafka's
//! `QuorumController`).

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_metadata::controller::{leader_balance_interval, preferred_elections};
use millrace_metadata::image::ClusterImage;
use millrace_protocol::messages::elect_leaders::ElectLeadersRequest;
use tokio::time::Instant;
use tracing::{info, warn};

use super::ActiveController;

/// Minimum time between two checks of all partitions.
const PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of leaders that change at a time, because clients notice each change.
const ELECTIONS_MAX: usize = 100;
/// Preferred leaders are elected only when no broker has started for this long, or for the check interval if that is shorter. On
/// Kubernetes, a broker restarts with a new address. DNS servers cache the old address for 30 seconds, and Java for 30 more.
const NEW_ADDRESS_TIME: Duration = Duration::from_secs(65);

/// Runs until it is cancelled.
pub(super) async fn run(controller: &ActiveController) {
    let mut metadata = controller.metadata.subscribe();
    let mut balanced_at = Instant::now();
    let (mut running, mut started_at) = (BTreeSet::new(), balanced_at);
    loop {
        let earlier = std::mem::replace(&mut running, running_brokers(&controller.metadata.load()));
        if !running.is_subset(&earlier) {
            started_at = Instant::now();
        }

        let interval = leader_balance_interval(
            &controller.metadata.load(),
            &controller.config.load().controller_settings(),
        );
        let is_due = async {
            match interval {
                Some(interval) => {
                    let reachable_at = started_at + interval.min(NEW_ADDRESS_TIME);
                    tokio::time::sleep_until(reachable_at.max(balanced_at + interval)).await;
                }
                None => std::future::pending().await,
            }
        };
        let is_balancing = tokio::select! {
            changed = metadata.changed() => {
                if changed.is_err() {
                    return;
                }
                false
            }
            () = is_due => true,
        };
        if controller.quorum.is_active() && !controller.has_recent_handover() {
            let image = controller.metadata.load();
            let preferred = if is_balancing { preferred_elections(&image, ELECTIONS_MAX) } else { None };
            if let Some(request) = preferred {
                let partitions = elect(controller, &request).await;
                info!(partitions, "preferred replicas lead their partitions again");
            } else if is_balancing {
                balanced_at = Instant::now();
            }
        } else if is_balancing {
            balanced_at = Instant::now();
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// The id and the epoch of each broker that is not fenced.
pub(super) fn running_brokers(image: &ClusterImage) -> BTreeSet<(i32, i64)> {
    image.brokers.values().filter(|broker| !broker.fenced).map(|broker| (broker.id, broker.epoch)).collect()
}

/// Returns the number of new leaders.
async fn elect(controller: &ActiveController, request: &ElectLeadersRequest) -> usize {
    match controller.handle_for_clients(request, None).await {
        Ok(response) => {
            let results = response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
            results.filter(|result| result.error_code.is_ok()).count()
        }
        Err(error) => {
            warn!("cannot elect leaders: {error}");
            0
        }
    }
}
