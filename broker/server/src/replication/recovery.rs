//! On the active controller: finds the partitions without an eligible replica, and elects their longest logs when enough
//! replicas have answered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::controller::{Recovery, needs_recovery};
use millrace_protocol::Uuid;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::elections::with_settings;
use crate::rate_limit::RateLimited;
use crate::requests::Services;

/// Minimum time between two checks of all partitions.
const PAUSE: Duration = Duration::from_millis(250);
/// How long the controller waits before it logs for which brokers. They usually start together.
const SILENCE: Duration = Duration::from_secs(5);

/// Runs until it is cancelled.
pub(super) async fn run(services: Arc<Services>) {
    let mut metadata = services.metadata.subscribe();
    let log_limit = RateLimited::new(Duration::from_secs(30));
    // By topic id, partition and leader epoch.
    let mut waiting_since: BTreeMap<(Uuid, i32, i32), Instant> = BTreeMap::new();
    loop {
        metadata.mark_unchanged();
        let since = |key| (key, waiting_since.get(&key).copied().unwrap_or_else(Instant::now));
        waiting_since = leaderless(&services).into_iter().map(since).collect();
        if waiting_since.is_empty() {
            if metadata.changed().await.is_err() {
                return;
            }
        } else if services.controller.is_active() {
            let is_overdue = waiting_since.values().any(|since| since.elapsed() >= SILENCE);
            let timeout = services.config.load().replication.recovery_timeout;
            let partitions = waiting_since
                .iter()
                .map(|((id, index, _), since)| ((*id, *index), since.elapsed() >= timeout));
            match services.controller.recover(&partitions.collect()).await {
                Ok(decisions) => log(&services, &decisions, || is_overdue && log_limit.admit().is_some()),
                Err(error) => debug!("cannot elect leaders: {error}"),
            }
        } else {
            // A new controller waits as long as the first one, because it may follow a restart of all nodes.
            waiting_since.clear();
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn leaderless(services: &Services) -> Vec<(Uuid, i32, i32)> {
    let image = services.metadata.load();
    with_settings(services, |settings| {
        let found = image.topics.iter().flat_map(|topic| {
            let found = topic.partitions.iter().filter(|(_, it)| needs_recovery(&image, settings, topic, it));
            found.map(|(index, partition)| (topic.id, *index, partition.leader_epoch))
        });
        found.collect()
    })
}

fn log(services: &Services, decisions: &[((Uuid, i32), Recovery)], is_due: impl FnOnce() -> bool) {
    let waiting = decisions.iter().filter_map(|(key, recovery)| match recovery {
        Recovery::WaitFor(brokers) => Some((key, brokers)),
        Recovery::Elect(_) => None,
    });
    let waiting: Vec<_> = waiting.collect();
    if waiting.len() < decisions.len() {
        let partitions = decisions.len() - waiting.len();
        warn!(
            partitions,
            "elected the longest logs, because no replica was known to have all committed records"
        );
    }
    let image = services.metadata.load();
    if let Some(((topic_id, index), _)) = waiting.first()
        && let Some(topic) = image.topics.by_id(*topic_id)
        && is_due()
    {
        let brokers: BTreeSet<_> = waiting.iter().flat_map(|(_, brokers)| *brokers).collect();
        warn!(
            "{} partitions, such as {}-{index}, have no leader until the brokers {brokers:?} answer, which may have more \
             records than the others; to continue without those records, run: millrace kafka-leader-election \
             --bootstrap-server HOST:PORT --election-type unclean --all-topic-partitions",
            waiting.len(),
            topic.name
        );
    }
}
