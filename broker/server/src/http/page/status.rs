//! What the status page shows first: whether the broker works, and if not, why; which groups are behind, and why; and the
//! topics.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use millrace_coordinator::{GroupState, GroupSummary};
use millrace_metadata::image::{ClusterImage, PartitionImage, TopicImage, is_internal_topic};
use serde_json::{Value, json};

use super::brokers::{self, Disks};
use super::sample::{self, GroupTotals, History, Sample};
use super::{ROWS_MAX, StatusQuery};
use crate::clock::now_ms;
use crate::config::ServerConfig;
use crate::http::metrics::{Lookup, min_insync};
use crate::partitions::{DiskError, Partition, Partitions};
use crate::requests::Services;

/// A data directory with less free space is a problem.
const FREE_SPACE_MIN: f64 = 0.1;
/// Consumers commit every 5 seconds by default, so a younger lag is normal.
const LAG_SECONDS_NORMAL: f64 = 15.0;
/// The offsets of a group that has not advanced for this long should have.
const STALLED_AFTER_SECONDS: f64 = 60.0;
/// A group without members is no longer used if its last commit is older.
const UNUSED_AFTER_MS: i64 = 24 * 3600 * 1000;

/// Topics in the row of a group, the ones with the largest lag first.
const TOPICS_SHOWN: usize = 2;

/// The state at one point in time.
pub(super) struct Status {
    /// Everything except topics and groups.
    broker: Value,
    topics: Vec<TopicRow>,
    groups: Vec<GroupRow>,
}

#[derive(Debug, Default)]
struct TopicRow {
    name: Arc<str>,
    partitions: i32,
    /// Whether this broker has no replica of some partitions, so that records and size are not known.
    is_partial: bool,
    records: i64,
    bytes: u64,
    offline: usize,
    /// Partitions with fewer in-sync replicas than replicas.
    under_replicated: usize,
    /// Partitions with fewer in-sync replicas than `min.insync.replicas`.
    under_min_isr: usize,
    /// Per second.
    records_in: f64,
    bytes_in: f64,
    bytes_out: f64,
}

/// A consumer group.
#[derive(Debug, Clone)]
pub(super) struct GroupRow {
    name: Arc<str>,
    state: GroupState,
    members: usize,
    /// Topics with committed offsets, and the lag in each.
    topics: Vec<(Arc<str>, i64)>,
    /// Records; `None` without committed offsets.
    lag: Option<i64>,
    /// Age of the first record that is not committed, if it is known.
    seconds: Option<f64>,
    last_commit_ms: Option<i64>,
    /// Records per second that the group has committed, and that producers have written to the same partitions.
    rates: Option<(f64, f64)>,
}

/// Why a group has this lag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    CaughtUp,
    NoOffsets,
    /// The lag is normal: consumers do not commit after each record.
    KeepingUp,
    /// The group or the broker started a moment ago, so that the rates are unknown.
    NotMeasured,
    CatchingUp,
    FallingBehind,
    /// There are members, but the offsets do not advance.
    Stalled,
    Rebalancing,
    NoMembers,
    /// No members, and no commit for a day.
    Unused,
}

impl Cause {
    const fn name(self) -> &'static str {
        match self {
            Self::CaughtUp => "caught-up",
            Self::NoOffsets => "no-offsets",
            Self::KeepingUp => "keeping-up",
            Self::NotMeasured => "not-measured",
            Self::CatchingUp => "catching-up",
            Self::FallingBehind => "falling-behind",
            Self::Stalled => "stalled",
            Self::Rebalancing => "rebalancing",
            Self::NoMembers => "no-members",
            Self::Unused => "unused",
        }
    }

    /// Whether the group needs attention.
    const fn is_problem(self) -> bool {
        matches!(self, Self::FallingBehind | Self::Stalled | Self::NoMembers)
    }
}

/// The order of the topics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum TopicOrder {
    /// The largest write rate first.
    #[default]
    Rate,
    Name,
    Size,
}

impl Status {
    /// May read from the disk to determine the lag in seconds.
    pub(super) fn read(
        services: &Services,
        history: &History,
        remote_disks: &HashMap<i32, Disks>,
        lookup: &mut Lookup<'_>,
    ) -> Self {
        let (image, settings) = (services.metadata.load(), services.config.load());
        let summaries = services.groups.snapshot();
        let sample = Sample::take(services, &summaries);
        let base = history.base();
        let rates = base.as_deref().map(|base| Rates { sample: &sample, base });
        let topics = image.topics.iter();
        let topics: Vec<_> = topics
            .map(|topic| TopicRow::read(topic, &image, &services.partitions, &settings, rates))
            .collect();
        let now_ms = now_ms();
        let groups = summaries.iter();
        let mut groups: Vec<_> =
            groups.map(|group| GroupRow::read(group, &services.partitions, lookup, rates, now_ms)).collect();
        groups.sort_by_key(|group| {
            let tenths = group.seconds.map_or(0, |seconds| (seconds * 10.0) as i64);
            let is_unused = group.cause(now_ms) == Cause::Unused;
            (is_unused, Reverse(tenths), Reverse(group.lag), Arc::clone(&group.name))
        });
        let mut broker = broker(services, &image, &settings, &topics, history, rates);
        broker["brokers"] = brokers::rows(services, &image, remote_disks).into();
        Self { broker, topics, groups }
    }

    /// The topics and groups that match the query.
    pub(super) fn to_json(&self, query: &StatusQuery) -> Value {
        let filter = query.find.to_lowercase();
        let matches = |name: &str| name.to_lowercase().contains(&filter);
        let mut topics: Vec<_> = self.topics.iter().filter(|topic| matches(&topic.name)).collect();
        topics.sort_by_key(|topic| {
            let size = match query.order {
                TopicOrder::Rate => topic.bytes_in as u64,
                TopicOrder::Name => 0,
                TopicOrder::Size => topic.bytes,
            };
            (is_internal_topic(&topic.name), Reverse(size))
        });
        let group_matches =
            |group: &&GroupRow| matches(&group.name) || group.topics.iter().any(|(topic, _)| matches(topic));
        let groups: Vec<_> = self.groups.iter().filter(group_matches).collect();
        let now_ms = now_ms();
        let behind = self.groups.iter().filter(|group| group.cause(now_ms).is_problem()).count();
        let mut status = self.broker.clone();
        status["topics"] = json!({
            "found": topics.len(),
            "rows": topics.iter().take(query.topics.min(ROWS_MAX)).map(|topic| topic.to_json()).collect::<Vec<_>>(),
        });
        status["groups"] = json!({
            "total": self.groups.len(),
            "found": groups.len(),
            "behind": behind,
            "rows": groups.iter().take(query.groups.min(ROWS_MAX)).map(|group| group.to_json(now_ms)).collect::<Vec<_>>(),
        });
        status
    }

    /// A group, if this broker coordinates it.
    pub(super) fn group(&self, name: &str) -> Option<Value> {
        self.groups.iter().find(|group| &*group.name == name).map(|group| group.to_json(now_ms()))
    }

    /// The groups that have committed offsets of a topic.
    pub(super) fn groups_of(&self, topic: &str) -> Vec<Value> {
        let now_ms = now_ms();
        let groups = self.groups.iter().filter(|group| group.topics.iter().any(|(name, _)| &**name == topic));
        groups.map(|group| group.to_json(now_ms)).collect()
    }
}

/// Computes rates from the current counters and older ones.
#[derive(Clone, Copy)]
struct Rates<'a> {
    sample: &'a Sample,
    base: &'a Sample,
}

impl TopicRow {
    fn read(
        topic: &TopicImage,
        image: &ClusterImage,
        partitions: &Partitions,
        settings: &ServerConfig,
        rates: Option<Rates<'_>>,
    ) -> Self {
        let mut row =
            Self { name: Arc::clone(&topic.name), partitions: topic.partition_count(), ..Self::default() };
        for (index, partition) in &topic.partitions {
            let replica = partitions.replica(&*topic.name, *index).ok();
            if let Some(replica) = &replica {
                row.records += replica.high_watermark() - replica.log_start_offset();
                row.bytes += replica.size_bytes();
            }
            row.is_partial |= replica.is_none();
            row.offline += usize::from(is_offline(partition, replica.as_deref(), settings.node_id));
            let in_sync = partition.isr.len();
            if in_sync < partition.replication_factor() {
                row.under_replicated += 1;
                row.under_min_isr += usize::from(in_sync < min_insync(image, &topic.name, settings));
            }
        }
        if let Some(Rates { sample, base }) = rates
            && let Some(now) = sample.topics.get(&topic.name)
        {
            let before = base.topics.get(&topic.name).copied().unwrap_or_default();
            row.records_in = sample.rate(base, now.messages_in, before.messages_in);
            row.bytes_in = sample.rate(base, now.bytes_in, before.bytes_in);
            row.bytes_out = sample.rate(base, now.bytes_out, before.bytes_out);
        }
        row
    }

    fn to_json(&self) -> Value {
        json!({
            "name": &*self.name,
            "internal": is_internal_topic(&self.name),
            "partitions": self.partitions,
            "records": (!self.is_partial).then_some(self.records),
            "bytes": (!self.is_partial).then_some(self.bytes),
            "offline": self.offline,
            "under_replicated": self.under_replicated,
            "records_in": self.records_in.round(),
            "bytes_in": self.bytes_in.round(),
            "bytes_out": self.bytes_out.round(),
        })
    }
}

impl GroupRow {
    fn read(
        group: &GroupSummary,
        partitions: &Partitions,
        lookup: &mut Lookup<'_>,
        rates: Option<Rates<'_>>,
        now_ms: i64,
    ) -> Self {
        let mut row = Self {
            name: Arc::clone(&group.group),
            state: group.state,
            members: group.members,
            topics: Vec::new(),
            lag: None,
            seconds: None,
            last_commit_ms: None,
            rates: None,
        };
        for (topic, offsets) in &group.offsets {
            let mut topic_lag = 0;
            for (index, offset) in offsets {
                row.last_commit_ms = row.last_commit_ms.max(Some(offset.commit_timestamp));
                let lag = lookup.lag(partitions, (topic, *index), offset.offset, now_ms);
                let Some(lag) = lag else { continue };
                topic_lag += lag.records;
                row.seconds =
                    lag.seconds.map(|seconds| row.seconds.unwrap_or(0.0).max(seconds)).or(row.seconds);
            }
            row.lag = Some(row.lag.unwrap_or(0) + topic_lag);
            row.topics.push((Arc::clone(topic), topic_lag));
        }
        row.rates = rates.and_then(|Rates { sample, base }| {
            let (now, before): (&GroupTotals, _) =
                (sample.groups.get(&group.group)?, base.groups.get(&group.group)?);
            let rate = |now: i64, before: i64| sample.rate(base, now.max(0) as u64, before.max(0) as u64);
            Some((rate(now.committed, before.committed), rate(now.end, before.end)))
        });
        row
    }

    fn cause(&self, now_ms: i64) -> Cause {
        let seconds = self.seconds.unwrap_or(f64::INFINITY);
        let is_unused = self.last_commit_ms.is_none_or(|commit_ms| now_ms - commit_ms > UNUSED_AFTER_MS);
        match (self.lag, self.rates) {
            _ if self.members == 0 && is_unused => Cause::Unused,
            (None, _) => Cause::NoOffsets,
            (Some(0), _) => Cause::CaughtUp,
            _ if self.members == 0 => Cause::NoMembers,
            _ if self.state != GroupState::Stable => Cause::Rebalancing,
            _ if seconds < LAG_SECONDS_NORMAL => Cause::KeepingUp,
            (_, Some((0.0, _))) if seconds > STALLED_AFTER_SECONDS => Cause::Stalled,
            (_, Some((read, written))) if read > written => Cause::CatchingUp,
            (_, Some(_)) => Cause::FallingBehind,
            (_, None) => Cause::NotMeasured,
        }
    }

    fn to_json(&self, now_ms: i64) -> Value {
        let mut topics: Vec<_> = self.topics.iter().collect();
        topics.sort_by_key(|(_, lag)| Reverse(*lag));
        json!({
            "name": &*self.name,
            "state": self.state.name(),
            "members": self.members,
            "topics": topics.iter().take(TOPICS_SHOWN).map(|(name, _)| &**name).collect::<Vec<_>>(),
            "topic_count": topics.len(),
            "lag": self.lag,
            "seconds": self.seconds,
            "last_commit_ms": self.last_commit_ms,
            "read": self.rates.map(|(read, _)| read),
            "written": self.rates.map(|(_, written)| written),
            "cause": self.cause(now_ms).name(),
            "problem": self.cause(now_ms).is_problem(),
        })
    }
}

/// Whether a partition has no leader, or this broker leads it but cannot serve it because of a disk error. `replica` is
/// the one on this broker.
pub(super) fn is_offline(image: &PartitionImage, replica: Option<&Partition>, node_id: i32) -> bool {
    image.leader < 0 || (image.leader == node_id && replica.is_none_or(Partition::is_offline))
}

fn broker(
    services: &Services,
    image: &ClusterImage,
    settings: &ServerConfig,
    topics: &[TopicRow],
    history: &History,
    rates: Option<Rates<'_>>,
) -> Value {
    let sampled = rates.map(|rates| rates.sample.process).unwrap_or_default();
    let cpu = rates.map(|Rates { sample, base }| {
        let seconds = (sample.at - base.at).as_secs_f64().max(0.001);
        (sampled.cpu_seconds - base.process.cpu_seconds) / seconds
    });
    let throughput = rates.map(|Rates { sample, base }| sample.throughput_since(base)).unwrap_or_default();
    let disks = services.partitions.data_dirs().iter().map(|data_dir| {
        let space = data_dir.space();
        json!({
            "path": data_dir.path().display().to_string(),
            "size": space.map(|space| space.size_bytes),
            "free": space.map(|space| space.free_bytes),
        })
    });
    let process = json!({
        "version": env!("CARGO_PKG_VERSION"),
        "started_ms": sampled.start_seconds * 1000.0,
        "memory": sampled.memory_bytes,
        "cpu": cpu,
        "connections": services.connections.open(),
        "disks": disks.collect::<Vec<_>>(),
    });
    json!({
        "cluster": &*image.cluster_id,
        "node": settings.node_id,
        "now_ms": now_ms(),
        "problems": problems(services, image, topics),
        "process": process,
        "controller": services.controller.quorum().status().leader,
        "bytes_in": throughput.bytes_in.round(),
        "bytes_out": throughput.bytes_out.round(),
        "records_in": topics.iter().fold(0.0, |sum, topic| sum + topic.records_in).round(),
        "produce_p99": rates.and_then(|Rates { sample, base }| sample.produce_p99(base)),
        "history": {
            "interval_s": sample::INTERVAL.as_secs(),
            "bytes_in": history.throughput.iter().map(|rate| rate.bytes_in.round()).collect::<Vec<_>>(),
            "bytes_out": history.throughput.iter().map(|rate| rate.bytes_out.round()).collect::<Vec<_>>(),
        },
    })
}

/// Number of affected partitions of a topic; level, problem and consequence.
type PartitionProblem = (fn(&TopicRow) -> usize, &'static str, &'static str, &'static str);

const PARTITION_PROBLEMS: [PartitionProblem; 3] = [
    (
        |topic| topic.offline,
        "error",
        "offline partitions",
        "Clients cannot use them. The broker that leads them is down, or its disk has failed.",
    ),
    (
        |topic| topic.under_min_isr,
        "error",
        "partitions below min.insync.replicas",
        "Producers with acks=all fail until enough replicas are in sync.",
    ),
    (
        |topic| topic.under_replicated,
        "warning",
        "under-replicated partitions",
        "Clients are not affected, but the failure of another broker may be.",
    ),
];

/// What is wrong, the worst first. `error` means that requests of clients fail.
fn problems(services: &Services, image: &ClusterImage, topics: &[TopicRow]) -> Vec<Value> {
    let mut problems = Vec::new();
    let mut add = |level: &str, what: String, help: &str| {
        problems.push(json!({ "level": level, "what": what, "help": help }));
    };
    let partitions = &services.partitions;
    if !services.metrics.is_ready() {
        add("error", "The broker is stopping".to_owned(), "Clients connect again when it has started.");
    }
    for data_dir in partitions.data_dirs() {
        match partitions.disk_error(data_dir) {
            Some(error @ DiskError::Full { .. }) => add(
                "error",
                error.to_string(),
                "Producers fail with KAFKA_STORAGE_ERROR; consumers can still read. Delete topics, shorten \
                 their retention, or enlarge the disk.",
            ),
            Some(error @ DiskError::Failing { .. }) => add(
                "error",
                error.to_string(),
                "Clients fail with KAFKA_STORAGE_ERROR. Repair or replace the disk, then restart the broker.",
            ),
            None => {
                let Some(space) = data_dir.space() else { continue };
                let free = space.usable_bytes() as f64 / space.size_bytes.max(1) as f64;
                if free < FREE_SPACE_MIN {
                    let what = format!("disk almost full: {}", data_dir.path().display());
                    add(
                        "warning",
                        what,
                        "Producers fail when it is full. Shorten the retention of topics, or enlarge the disk.",
                    );
                }
            }
        }
    }
    for (count, level, what, help) in PARTITION_PROBLEMS {
        let affected: Vec<_> = topics.iter().filter(|topic| count(topic) > 0).collect();
        let total: usize = affected.iter().map(|topic| count(topic)).sum();
        if let Some(first) = affected.first() {
            let others = match affected.len() - 1 {
                0 => String::new(),
                others => format!(" and {others} other topics"),
            };
            add(level, format!("{what}: {total} of {}{others}", first.name), help);
        }
    }
    let damaged: Vec<_> = partitions.all().into_iter().filter(|it| it.log().needs_repair()).collect();
    if let Some(first) = damaged.iter().map(|it| it.log().partition()).min() {
        add(
            "error",
            format!("replicas with damaged or missing records: {}, such as {first}", damaged.len()),
            "The broker copies them from other replicas, which must be running. Until then, consumers may wait there.",
        );
    }
    if services.controller.quorum().status().leader.is_none() {
        add(
            "error",
            "no controller is active".to_owned(),
            "Topics, settings and leaders cannot change until a majority of the controllers runs.",
        );
    }
    for broker in image.brokers.values().filter(|broker| broker.fenced) {
        add(
            "warning",
            format!("broker {} is offline", broker.id),
            "Other brokers lead its partitions if they have replicas.",
        );
    }
    problems.sort_by_key(|problem| problem["level"] != "error");
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_000 * 24 * 3600 * 1000;

    /// A group with three members that commits and is 100 seconds behind.
    fn group() -> GroupRow {
        GroupRow {
            name: "g".into(),
            state: GroupState::Stable,
            members: 3,
            topics: Vec::new(),
            lag: Some(1000),
            seconds: Some(100.0),
            last_commit_ms: Some(NOW_MS - 5_000),
            rates: Some((10.0, 20.0)),
        }
    }

    #[test]
    fn a_lag_has_a_cause() {
        let day_ago = Some(NOW_MS - UNUSED_AFTER_MS - 1);
        let cases = [
            (group(), Cause::FallingBehind),
            (GroupRow { rates: Some((20.0, 10.0)), ..group() }, Cause::CatchingUp),
            (GroupRow { rates: Some((0.0, 10.0)), ..group() }, Cause::Stalled),
            (GroupRow { rates: Some((0.0, 10.0)), seconds: Some(3.0), ..group() }, Cause::KeepingUp),
            (GroupRow { rates: None, ..group() }, Cause::NotMeasured),
            (GroupRow { state: GroupState::PreparingRebalance, ..group() }, Cause::Rebalancing),
            (GroupRow { members: 0, state: GroupState::Empty, ..group() }, Cause::NoMembers),
            (GroupRow { members: 0, lag: Some(0), ..group() }, Cause::CaughtUp),
            (GroupRow { members: 0, last_commit_ms: day_ago, ..group() }, Cause::Unused),
            (GroupRow { last_commit_ms: day_ago, lag: Some(0), ..group() }, Cause::CaughtUp),
            (GroupRow { lag: None, seconds: None, last_commit_ms: None, ..group() }, Cause::NoOffsets),
        ];
        for (group, cause) in cases {
            assert_eq!(group.cause(NOW_MS), cause, "{group:?}");
        }
    }
}
