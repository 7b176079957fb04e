//! Keeps a consumer group from skipping records in partitions without a commit, through `consumer.earliest.topics`.
//!
//! A topic is listed once each partition has a commit or is empty. `earliest` and `latest` agree at that moment, so that
//! listing it replays no history. The config outlives a resource with `Retain`, so that deleting and applying the resource opens no
//! gap and needs no finalizer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use millrace_client::ClientError;
use millrace_crds::{Condition, ConsumerGroupStatus};
use millrace_metadata::config::EARLIEST_TOPICS;
use millrace_protocol::messages::group_topics::GroupTopic;

use super::{ValidatedGroup, mirror};
use crate::kafka::configs::{ConfigChange, diff};
use crate::kafka::groups::{self, GroupObservation, NextRecord, STABLE};
use crate::kafka::monitor::ClusterMonitor;
use crate::model::conditions::{MOVED, START_KNOWN, find, is_false, is_true, is_unknown};
use crate::model::problem::{Problem, error_text};

/// How long to wait until the coordinator has the config.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_PERIOD: Duration = Duration::from_millis(50);
pub(crate) const START_UNKNOWN: &str = "StartUnknown";

#[derive(Debug, Default)]
pub(crate) struct StartOutcome {
    pub(crate) change: Option<ConfigChange>,
    /// StartKnown; `None` if the operator does not manage the start, or if the brokers cannot and no partition needs it.
    pub(crate) condition: Option<Condition>,
}

/// Whether the operator manages the config. A consumer that never commits would replay its topics at each start, so a
/// resource of an earlier version is included only if its group commits or is scaled.
pub(crate) fn is_managed(
    group: &ValidatedGroup,
    status: &ConsumerGroupStatus,
    seen: &GroupObservation,
) -> bool {
    if group.is_share || group.configs.contains_key(EARLIEST_TOPICS) || mirror::awaits_move(status, seen) {
        return false;
    }
    let is_included = status.group_id.is_none()
        || find(&status.conditions, START_KNOWN).is_some()
        || find(&status.conditions, MOVED).is_some()
        || seen.listed_topics().next().is_some()
        || seen.counted().any(|(_, position)| position.committed.is_some());
    group.autoscaling.is_some() || group.topics.is_some() && is_included
}

/// Lists the topics that can be listed, and returns when the coordinator knows them. Updates the observation.
/// `created_ms` is the creation time of a new resource. Later records are no history, even if they precede the first reconcile.
pub(crate) async fn protect(
    monitor: &ClusterMonitor,
    group: &ValidatedGroup,
    observation: &mut Arc<GroupObservation>,
    created_ms: Option<i64>,
    dry_run: bool,
) -> Result<StartOutcome, ClientError> {
    let unprotected = |reason, cause: &str| {
        let message =
            format!("partitions without a commit start by the consumers' auto.offset.reset: {cause}");
        StartOutcome { change: None, condition: Some(is_false(START_KNOWN, reason, message)) }
    };
    if observation.topics.is_none() {
        let has_all_commits = !observation.positions.is_empty()
            && observation.counted().all(|(_, position)| position.committed.is_some());
        let cause = format!("the brokers do not have {EARLIEST_TOPICS}");
        return Ok(if has_all_commits {
            StartOutcome::default()
        } else {
            unprotected("BrokersTooOld", &cause)
        });
    }
    let (wanted, unknown) = classify(group, observation, created_ms);
    let mut change = None;
    if BTreeSet::from_iter(observation.listed_topics().map(str::to_owned)) != wanted {
        change = match set_config(monitor, &group.id, &wanted, dry_run).await {
            Ok(change) => change,
            Err(error) => {
                let cause = format!("cannot set {EARLIEST_TOPICS}: {}", error_text(&error));
                return Ok(unprotected(Problem::from_rejection(error)?.reason, &cause));
            }
        };
    }
    let deadline = Instant::now() + VISIBLE_TIMEOUT;
    while !dry_run && !has_listed(observation, &wanted) {
        if Instant::now() >= deadline {
            return Err(ClientError::Usage(format!(
                "the coordinator of group {} has not applied {EARLIEST_TOPICS}",
                group.id
            )));
        }
        tokio::time::sleep(POLL_PERIOD).await;
        *observation = monitor.group(group.query(), true).await?;
    }
    let undecided = created_ms.and_then(|_| undecided(&unknown, observation));
    let condition = undecided.unwrap_or_else(|| condition(&wanted, &unknown, observation));
    Ok(StartOutcome { change, condition: Some(condition) })
}

/// StartKnown of a new group, while it is not known whether the records of a topic are younger than the resource.
fn undecided(topics: &BTreeSet<String>, seen: &GroupObservation) -> Option<Condition> {
    let (partition, _) = seen.counted().find(|(partition, position)| {
        topics.contains(&*partition.topic)
            && matches!(position.next, NextRecord::Pending | NextRecord::Failed)
    })?;
    let message = format!(
        "cannot read the time of the first record of {partition}; if that lasts, choose the start with offsetReset"
    );
    (!seen.exists()).then(|| is_unknown(START_KNOWN, "PartitionsUnknown", message))
}

/// The topics to list, and those whose start is unknown. A missing topic has no history, so it is listed before its first record.
fn classify(
    group: &ValidatedGroup,
    seen: &GroupObservation,
    created_ms: Option<i64>,
) -> (BTreeSet<String>, BTreeSet<String>) {
    // A topic leaves the list only when its offsets are deleted, because its members may just be away.
    let has_commit = |topic: &str| {
        seen.counted().any(|(partition, position)| *partition.topic == *topic && position.committed.is_some())
    };
    let is_read = |topic: &&GroupTopic| match seen.state.as_str() {
        STABLE => seen.subscribed.contains(topic.name.as_str()) || topic.is_listed && has_commit(&topic.name),
        _ => topic.is_listed || seen.listed_topics().next().is_none(),
    };
    let read = || seen.topics.iter().flatten().filter(is_read).map(|topic| topic.name.clone()).collect();
    let is_new = |next| matches!((next, created_ms), (NextRecord::Timestamp(time_ms), Some(created_ms)) if time_ms > created_ms);
    let with_history = seen.counted().filter(|(_, position)| {
        position.committed.is_none() && position.unread() > 0 && !is_new(position.next)
    });
    let with_history =
        with_history.map(|(partition, _)| partition).filter(|partition| !seen.starts_at_beginning(partition));
    let unknown = BTreeSet::from_iter(
        with_history.map(|partition| &partition.topic).chain(seen.errors.keys()).map(|topic| &**topic),
    );
    let topics: BTreeSet<String> = group.topics.clone().unwrap_or_else(read);
    topics.into_iter().partition(|topic| {
        !unknown.contains(topic.as_str()) || seen.listed_topics().any(|listed| listed == topic)
    })
}

/// The coordinator reports only topics that exist.
fn has_listed(seen: &GroupObservation, topics: &BTreeSet<String>) -> bool {
    topics.difference(&seen.missing_topics).all(|topic| seen.listed_topics().any(|listed| listed == topic))
}

async fn set_config(
    monitor: &ClusterMonitor,
    group: &str,
    topics: &BTreeSet<String>,
    dry_run: bool,
) -> Result<Option<ConfigChange>, ClientError> {
    let actual = groups::configs(monitor.admin(), vec![group.to_owned()]).await.remove(group).transpose()?;
    let wanted = BTreeMap::from([(EARLIEST_TOPICS.to_owned(), Some(joined(topics, ",")))]);
    let change =
        diff(&wanted, &actual.unwrap_or_default()).into_iter().find(|change| change.name == EARLIEST_TOPICS);
    if let Some(change) = &change {
        groups::alter_configs(monitor.admin(), group, vec![change.operation()], dry_run).await?;
    }
    Ok(change)
}

fn condition(listed: &BTreeSet<String>, unknown: &BTreeSet<String>, seen: &GroupObservation) -> Condition {
    if let Some(topic) = unknown.iter().find(|topic| seen.errors.contains_key(topic.as_str())) {
        return is_unknown(
            START_KNOWN,
            "PartitionsUnknown",
            format!("cannot read the offsets of all partitions of {topic}"),
        );
    }
    if !unknown.is_empty() {
        let message = format!(
            "{} has records in partitions without a commit, and the consumers' auto.offset.reset decides whether they are \
             skipped; choose the start with offsetReset, or list the topics in the config {EARLIEST_TOPICS} to read them all",
            joined(unknown, ", ")
        );
        return is_false(START_KNOWN, START_UNKNOWN, message);
    }
    if listed.is_empty() {
        return is_false(
            START_KNOWN,
            "TopicsUnknown",
            "the group reads no topic yet; name its topics in spec.topics",
        );
    }
    is_true(START_KNOWN, "FirstRecord", "partitions without a commit are read from their first record")
}

fn joined(topics: &BTreeSet<String>, separator: &str) -> String {
    Vec::from_iter(topics.iter().map(String::as_str)).join(separator)
}

#[cfg(test)]
mod tests {
    use millrace_client::TopicPartition;

    use super::*;
    use crate::kafka::groups::{DEAD, Position};

    #[test]
    fn a_record_whose_time_cannot_be_read_is_not_taken_for_history() {
        let is_undecided = |next| {
            let position = Position { end: 1, next, ..Position::default() };
            let positions = [(TopicPartition::new("orders", 0), position)].into();
            let seen = GroupObservation { state: DEAD.to_owned(), positions, ..GroupObservation::default() };
            undecided(&["orders".to_owned()].into(), &seen).is_some()
        };
        let records = [NextRecord::Pending, NextRecord::Failed, NextRecord::Timestamp(1)];
        assert_eq!(records.map(is_undecided), [true, true, false]);
    }
}
