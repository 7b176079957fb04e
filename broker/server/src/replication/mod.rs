//! Replication between brokers: copies the partitions that other brokers lead, reports changes of in-sync replicas to the
//! controller, and starts elections if this node is the controller. A broker without other brokers starts none of these tasks.

mod elections;
mod fetcher;
mod isolation;
mod isr;
mod recovery;

use std::collections::HashSet;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::requests::Services;

/// Starts elections while this node is the active controller.
pub(crate) async fn run_elections(services: Arc<Services>) {
    tokio::join!(biased; elections::run(Arc::clone(&services)), recovery::run(services));
}

/// Starts a fetcher for each other broker of the cluster, when it is registered.
pub(crate) async fn run(services: Arc<Services>, tasks: TaskTracker, shutdown: CancellationToken) {
    // Until this process is registered, the broker epoch in the metadata belongs to an earlier process with the same id,
    // which may still run. Leaders would count the records copied here as records of that process.
    services.controller.wait_until_unfenced().await;
    let mut metadata = services.metadata.subscribe();
    let node_id = services.config.load().node_id;
    let mut leaders = HashSet::new();
    loop {
        metadata.borrow_and_update();
        for broker in services.metadata.load().brokers.values().filter(|broker| broker.id != node_id) {
            if leaders.is_empty() {
                let isr = isr::run(Arc::clone(&services));
                tasks.spawn(shutdown.clone().run_until_cancelled_owned(isr));
                let elections = run_elections(Arc::clone(&services));
                tasks.spawn(shutdown.clone().run_until_cancelled_owned(elections));
                let isolation = isolation::run(Arc::clone(&services));
                tasks.spawn(shutdown.clone().run_until_cancelled_owned(isolation));
                crate::watchdog::start(&services);
            }
            if leaders.insert(broker.id) {
                let fetcher = fetcher::run(broker.id, Arc::clone(&services));
                tasks.spawn(shutdown.clone().run_until_cancelled_owned(fetcher));
            }
        }
        if metadata.changed().await.is_err() {
            return;
        }
    }
}
