//! `millrace cluster drain`: moves all replicas of a broker to the others, so that it can be removed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use millrace_client::{Assignment, ClusterView, TopicPartition, plan_drain};
use serde_json::json;

use super::failure::Failure;
use super::screen::{Screen, Unit};
use super::session::Session;
use super::units;

/// Maximum number of partitions that move at the same time, so that clients notice little of it.
pub(super) const MOVES_MAX: usize = 50;
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Args)]
pub(super) struct DrainArgs {
    /// Id of the broker
    broker: i32,
    /// Stop a drain: partitions that have not moved yet stay on the broker
    #[arg(long)]
    cancel: bool,
}

pub(super) async fn run(session: &Session, args: DrainArgs, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let DrainArgs { broker, cancel: is_canceled } = args;
    if is_canceled { cancel(session, broker, screen).await } else { drain(session, broker, screen).await }
}

/// All partitions with their replicas.
pub(super) fn replicas(cluster: &ClusterView) -> Vec<Assignment> {
    let partitions = cluster.topics.values().flat_map(|topic| {
        topic.partitions.iter().map(|partition| {
            let name = TopicPartition::new(Arc::clone(&topic.name), partition.partition);
            (name, partition.replicas.clone())
        })
    });
    partitions.collect()
}

async fn drain(session: &Session, broker: i32, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let removed = BTreeSet::from([broker]);
    let mut total = 0;
    let mut bar = screen.progress(None, Unit::Records);
    loop {
        let cluster = session.cluster().await?;
        let brokers: Vec<_> = cluster.brokers.values().cloned().collect();
        // Topics that are created meanwhile can have replicas on the broker, too.
        let plan = plan_drain(&replicas(&cluster), &brokers, &removed)?;
        let remaining = plan.len();
        if remaining == 0 {
            break;
        }
        if total < remaining {
            total = remaining;
            bar.finish_and_clear();
            bar = screen.progress(Some(total as u64), Unit::Records);
        }
        bar.set_position((total - remaining) as u64);
        let moving = session.admin().list_partition_reassignments(None).await?;
        let is_leaving = |partition: &TopicPartition| {
            moving.get(partition).is_some_and(|reassignment| reassignment.removing.contains(&broker))
        };
        let waiting = plan.into_iter().filter(|(partition, _)| !is_leaving(partition));
        session
            .admin()
            .move_partitions(waiting.take(MOVES_MAX.saturating_sub(moving.len())).collect())
            .await?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    bar.finish_and_clear();
    if screen.is_json() {
        screen.json(&json!({ "broker": broker, "moved": total }));
        return Ok(());
    }
    let moved = units::plural(i64::try_from(total).unwrap_or(i64::MAX), "partition");
    screen.line(format!("broker {broker} has no replicas; {moved} moved to other brokers"));
    screen.note(format!(
        "After you have stopped it, `millrace kafka-cluster unregister --id {broker}` removes it."
    ));
    Ok(())
}

async fn cancel(session: &Session, broker: i32, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let moving = session.admin().list_partition_reassignments(None).await?;
    let leaving = moving.into_iter().filter(|(_, reassignment)| reassignment.removing.contains(&broker));
    let changes: Vec<_> = leaving.map(|(partition, _)| (partition, None)).collect();
    let count = changes.len();
    for (partition, result) in session.admin().alter_partition_reassignments(changes, true).await? {
        result.map_err(|error| Failure::with_context(format!("cannot keep {partition}"), error))?;
    }
    if screen.is_json() {
        screen.json(&json!({ "broker": broker, "canceled": count }));
    } else {
        let partitions = units::plural(i64::try_from(count).unwrap_or(i64::MAX), "partition");
        screen.line(format!("{partitions} stay on broker {broker}"));
    }
    Ok(())
}
