//! `millrace groups wait`: waits until groups have caught up. The exit status is the answer.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use clap::Args;
use millrace_client::units;
use serde_json::{Value, json};

use super::describe::find;
use super::verdict::Histories;
use crate::cluster::groups::lag::{GroupLag, PartitionLag, read_lags};
use crate::session::{Session, completion};
use crate::terminal::failure::Failure;
use crate::terminal::screen::Screen;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Args)]
pub(super) struct WaitArgs {
    /// Names of the groups or queues
    #[arg(add = completion::groups(), value_name = "GROUP", required = true)]
    groups: Vec<String>,
    /// Wait only for this topic; can be repeated
    #[arg(add = completion::topics(), short, long = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
    /// Wait at most this long
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = units::parse_duration)]
    timeout: Duration,
}

/// The best first. A known lag outranks what is unknown.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    CaughtUp,
    /// With the reason.
    Unknown(String),
    /// With the number of unread records.
    Behind(i64),
}

impl Progress {
    fn status(&self) -> u8 {
        match self {
            Self::CaughtUp => 0,
            Self::Unknown(_) => 1,
            Self::Behind(_) => 3,
        }
    }

    fn line(&self, group: &str) -> String {
        match self {
            Self::CaughtUp => format!("group '{group}' has caught up"),
            Self::Unknown(reason) => format!("it is unknown whether group '{group}' has caught up: {reason}"),
            Self::Behind(records) => {
                format!("group '{group}' is {} behind", units::plural(*records, "record"))
            }
        }
    }

    fn json(&self, group: &str) -> Value {
        match self {
            Self::CaughtUp => json!({ "group": group, "caught_up": true, "lag": 0 }),
            Self::Unknown(reason) => json!({ "group": group, "caught_up": null, "lag": null, "why": reason }),
            Self::Behind(records) => json!({ "group": group, "caught_up": false, "lag": records }),
        }
    }
}

pub(super) async fn run(session: &Session, args: &WaitArgs, screen: &mut Screen<'_>) -> Result<(), Failure> {
    // A request may name a group only once.
    let (mut args, mut seen) = (args.clone(), HashSet::new());
    args.groups.retain(|name| seen.insert(name.clone()));

    let started = Instant::now();
    let mut newest = None;
    let mut has_explained = false;
    let results = loop {
        let current = newest.as_ref().unwrap_or(session);
        let results = check(current, &args).await;
        // A misspelled name looks like a group whose first member has not joined yet.
        let is_unknown = |result: &Progress| matches!(result, Progress::Unknown(_));
        let pending = args.groups.iter().zip(&results).filter(|(_, result)| **result != Progress::CaughtUp);
        let Some((group, pending)) = pending.min_by_key(|(_, result)| !is_unknown(result)) else {
            break results;
        };
        if started.elapsed() >= args.timeout {
            break results;
        }

        if !has_explained && (is_unknown(pending) || screen.is_terminal()) {
            has_explained = true;
            screen.note(format!("waiting; {}", pending.line(group)));
            screen.io().flush();
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
        if results.iter().any(is_unknown) {
            newest = current.reconnect().await.ok().or(newest);
        }
    };

    let rows = args.groups.iter().zip(&results);
    if screen.is_json() {
        screen.json(&rows.map(|(group, result)| result.json(group)).collect::<Value>());
    } else {
        rows.for_each(|(group, result)| screen.line(result.line(group)));
    }
    match results.iter().max().map_or(0, Progress::status) {
        0 => Ok(()),
        status => Err(Failure::silent(status)),
    }
}

async fn check(session: &Session, args: &WaitArgs) -> Vec<Progress> {
    let mut groups = Vec::from_iter(find(session, &args.groups).await.into_iter().map(Result::flatten));
    if let Err(failure) = read_lags(session, &mut groups).await {
        groups.fill(Err(failure));
    }
    Histories::new().judge(session, groups.iter_mut().flatten().collect()).await;

    let results = groups.into_iter().map(|group| match group {
        Ok(group) => progress(&group, &args.topics),
        Err(failure) => Progress::Unknown(failure.message),
    });
    results.collect()
}

/// The progress in `topics`, or else in all topics that the members have not dropped.
fn progress(group: &GroupLag, topics: &[String]) -> Progress {
    let counts = |partition: &&PartitionLag| match topics {
        [] => !group.topics.iter().flatten().any(|topic| topic.is_dropped && topic.name == partition.topic),
        topics => topics.contains(&partition.topic),
    };
    let partitions = Vec::from_iter(group.partitions.iter().filter(counts));

    let behind: i64 = partitions.iter().filter_map(|partition| unread(group, partition)).sum();
    let is_read = |topic: &&String| partitions.iter().any(|partition| partition.topic == **topic);
    if behind > 0 {
        Progress::Behind(behind)
    } else if let Some(topic) = topics.iter().find(|topic| !is_read(topic)) {
        Progress::Unknown(format!("it does not read '{topic}'"))
    } else if let Some(partition) = partitions.iter().find(|partition| unread(group, partition).is_none()) {
        let cause = if partition.committed.is_none() { ", because it has no commit there" } else { "" };
        Progress::Unknown(format!("its lag in {} is not known{cause}", partition.name()))
    } else if partitions.is_empty() {
        Progress::Unknown("it reads no topic".to_owned())
    } else {
        Progress::CaughtUp
    }
}

/// A running group that commits in a topic may have skipped the records before its marks, or a member may still work on them.
fn unread(group: &GroupLag, partition: &PartitionLag) -> Option<i64> {
    let records = partition.records().or(partition.end.filter(|end| *end == 0))?;
    let has_commits =
        || group.partitions.iter().any(|other| other.topic == partition.topic && other.committed.is_some());
    let after_mark = group.mark(partition).filter(|_| has_commits()).zip(partition.end);
    let Some((mark, end)) = after_mark.filter(|_| records > 0) else { return Some(records) };
    (end > mark).then(|| records.min(end - mark))
}
