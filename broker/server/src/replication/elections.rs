//! Elections that the controller starts itself: preferred leaders return when they are in sync again (Kafka's
//! `QuorumController`).

use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::controller::{ControllerSettings, leader_balance_interval, preferred_elections};
use millrace_protocol::messages::elect_leaders::ElectLeadersRequest;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::requests::Services;

/// Minimum time between two checks of all partitions.
const PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of leaders that change at a time, because clients notice each change.
const ELECTIONS_MAX: usize = 100;

/// Runs until it is cancelled.
pub(super) async fn run(services: Arc<Services>) {
    let mut metadata = services.metadata.subscribe();
    let mut balanced_at = Instant::now();
    loop {
        let interval =
            with_settings(&services, |settings| leader_balance_interval(&services.metadata.load(), settings));
        let is_due = async {
            match interval {
                Some(interval) => tokio::time::sleep_until(balanced_at + interval).await,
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
        if services.controller.is_active() && !services.controller.has_recent_handover() {
            let image = services.metadata.load();
            let preferred = if is_balancing { preferred_elections(&image, ELECTIONS_MAX) } else { None };
            if let Some(request) = preferred {
                let partitions = elect(&services, &request).await;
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

pub(super) fn with_settings<T>(services: &Services, decide: impl FnOnce(&ControllerSettings<'_>) -> T) -> T {
    let config = services.config.load();
    decide(&ControllerSettings { node_id: config.node_id, static_configs: &config.properties })
}

/// Returns the number of new leaders.
async fn elect(services: &Services, request: &ElectLeadersRequest) -> usize {
    match services.controller.request(request).await {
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
