//! Replication between brokers: copies the partitions that other brokers lead, reports changes of in-sync replicas to the
//! controller, repairs replicas, and starts elections if this node is the controller. A broker without other brokers starts none
//! of these tasks.

mod elections;
mod fetcher;
mod isolation;
mod isr;
mod recovery;
mod repair;
mod scan;
mod tombstones;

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
                spawn(&tasks, &shutdown, isr::run(Arc::clone(&services)));
                spawn(&tasks, &shutdown, run_elections(Arc::clone(&services)));
                spawn(&tasks, &shutdown, isolation::run(Arc::clone(&services)));
                spawn(&tasks, &shutdown, repair::run(Arc::clone(&services)));
                spawn(&tasks, &shutdown, scan::run(Arc::clone(&services)));
                spawn(&tasks, &shutdown, tombstones::run(Arc::clone(&services)));
                crate::watchdog::start(&services);
            }
            if leaders.insert(broker.id) {
                spawn(&tasks, &shutdown, fetcher::run(broker.id, Arc::clone(&services)));
            }
        }
        if metadata.changed().await.is_err() {
            return;
        }
    }
}

fn spawn(tasks: &TaskTracker, shutdown: &CancellationToken, task: impl Future<Output = ()> + Send + 'static) {
    tasks.spawn(shutdown.clone().run_until_cancelled_owned(task));
}
