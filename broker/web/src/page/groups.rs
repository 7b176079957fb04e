//! The consumer groups and share groups of the cluster: how far each is behind, and why.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

use millrace_coordinator::GroupState;
use millrace_metadata::acls::{Operation, Resource};
use millrace_protocol::groups::GroupKind;
use millrace_protocol::messages::group_topics::GroupTopic;
use millrace_service::Service;
use millrace_service::authorization::Access;
use millrace_service::lag::Lookup;
use serde_json::{Value, json};

use super::may_describe_topic;
use super::queues::Jobs;
use super::sample::Rates;
use super::view::{Group, View};

/// Consumers commit every 5 seconds by default, so a younger lag is normal.
const LAG_SECONDS_NORMAL: f64 = 15.0;
/// The offsets of a group that has not advanced for this long should have.
const STALLED_AFTER_SECONDS: f64 = 60.0;
/// A group without members is no longer used if its last commit is older.
const UNUSED_AFTER_MS: i64 = 24 * 3600 * 1000;

/// Topics in the row of a group, the ones with the largest lag first.
const TOPICS_SHOWN: usize = 2;

/// A group.
#[derive(Debug, Clone)]
pub(super) struct GroupRow {
    pub(super) name: Arc<str>,
    kind: GroupKind,
    state: String,
    members: usize,
    /// The topics that it reads, and the lag in each.
    pub(super) topics: Vec<(Arc<str>, i64)>,
    /// Records in the partitions whose end is known; `None` if there is no such partition.
    lag: Option<i64>,
    /// Partitions whose end is not known.
    unknown_partitions: usize,
    /// Age of the first record that is not committed, if it is known.
    seconds: Option<f64>,
    /// Whether its next record in some partition belongs to a transaction that has been open for too long.
    is_blocked: bool,
    /// Records of a share group whose dead letters are not stored yet.
    dead_letters: i64,
    has_stuck_dead_letters: bool,
    /// The jobs of a queue, if the user may describe all of its topics.
    pub(super) jobs: Option<Arc<Jobs>>,
    /// The topics with records at risk or with a recent loss.
    losses: Vec<GroupTopic>,
    /// Known only if this broker is the coordinator.
    last_commit_ms: Option<i64>,
    /// Records per second that the group has committed, and that producers have written to the same partitions.
    rates: Option<(f64, f64)>,
}

/// Why a group has this lag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    CaughtUp,
    NoOffsets,
    /// The lag is normal: consumers do not commit after each record.
    KeepingUp,
    /// The group or the measurement started a moment ago, so that the rates are unknown.
    NotMeasured,
    CatchingUp,
    FallingBehind,
    /// There are members, but the offsets do not advance.
    Stalled,
    /// The members wait for an open transaction.
    Blocked,
    /// Dead letters cannot be stored.
    DeadLetters,
    Rebalancing,
    NoMembers,
    /// No members, and no commit for a day.
    Unused,
    /// The leaders of some partitions have not reported their ends.
    Unknown,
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
            Self::Blocked => "blocked",
            Self::DeadLetters => "dead-letters",
            Self::Rebalancing => "rebalancing",
            Self::NoMembers => "no-members",
            Self::Unused => "unused",
            Self::Unknown => "unknown",
        }
    }

    /// Whether the group needs attention.
    pub(super) const fn is_problem(self) -> bool {
        matches!(
            self,
            Self::FallingBehind | Self::Stalled | Self::Blocked | Self::DeadLetters | Self::NoMembers
        )
    }

    /// Whether it is not known if the group needs attention.
    pub(super) const fn is_unknown(self) -> bool {
        matches!(self, Self::NotMeasured | Self::Unknown)
    }
}

/// Topic, partition and offset at which consumers have had to wait for too long.
type Blocked<'a> = HashSet<(&'a str, i32, i64)>;

/// All groups of a view, the one that is furthest behind first. May read from the disk.
pub(super) fn rows(
    service: &Service,
    view: &View,
    lookup: &mut Lookup<'_>,
    [consumer_rates, queue_rates]: [Option<Rates<'_>>; 2],
    now_ms: i64,
) -> Vec<GroupRow> {
    let blocking = view.transactions.iter().filter(|transaction| transaction.is_problem(now_ms));
    let blocked: Blocked<'_> = blocking.map(|it| (&*it.topic, it.index, it.first_offset)).collect();
    let rows = view.groups.values().map(|group| {
        let rates = if group.is_queue() { queue_rates } else { consumer_rates };
        GroupRow::read(group, service, view, &blocked, lookup, rates, now_ms)
    });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by_key(|group| {
        let tenths = group.seconds.map_or(0, |seconds| (seconds * 10.0) as i64);
        let is_unused = group.cause(now_ms) == Cause::Unused;
        (is_unused, Reverse(tenths), Reverse(group.lag))
    });
    rows
}

impl GroupRow {
    fn read(
        group: &Group,
        service: &Service,
        view: &View,
        blocked: &Blocked<'_>,
        lookup: &mut Lookup<'_>,
        rates: Option<Rates<'_>>,
        now_ms: i64,
    ) -> Self {
        let losses = group.topics.iter().filter(|topic| topic.has_recent_loss(now_ms) || topic.has_risk());
        let mut row = Self {
            losses: losses.cloned().collect(),
            name: Arc::clone(&group.name),
            kind: group.kind,
            is_blocked: false,
            dead_letters: group.dead_letters.iter().map(|waiting| waiting.records).sum(),
            has_stuck_dead_letters: group.dead_letters.iter().any(|waiting| waiting.is_stuck),
            jobs: view.jobs.get(&group.name).cloned(),
            state: group.state.clone(),
            members: group.members,
            topics: Vec::new(),
            lag: None,
            unknown_partitions: 0,
            seconds: None,
            last_commit_ms: group.commits.iter().filter_map(|commit| commit.time_ms).max(),
            rates: None,
        };
        for commits in group.commits.chunk_by(|commit, next| commit.topic == next.topic) {
            let mut topic_lag = 0;
            for commit in commits {
                let Some((lag, next)) = view.lag(service, lookup, commit, now_ms) else {
                    row.unknown_partitions +=
                        usize::from(view.partition(&commit.topic, commit.index).is_some());
                    continue;
                };
                row.is_blocked |= blocked.contains(&(&*commit.topic, commit.index, next));
                topic_lag += lag.records;
                row.lag = Some(row.lag.unwrap_or(0) + lag.records);
                if let Some(seconds) = lag.seconds.filter(|_| lag.records > 0) {
                    row.seconds = Some(row.seconds.unwrap_or(0.0).max(seconds));
                }
            }
            row.topics.push((Arc::clone(&commits[0].topic), topic_lag));
        }
        if row.lag == Some(0) {
            row.seconds = Some(0.0);
        }
        row.rates = rates.and_then(|Rates { sample, base }| {
            let (now, before) = (sample.groups.get(&group.name)?, base.groups.get(&group.name)?);
            let rate = |now: i64, before: i64| sample.rate(base, now.max(0) as u64, before.max(0) as u64);
            (now.partitions == before.partitions)
                .then(|| (rate(now.committed, before.committed), rate(now.end, before.end)))
        });
        row
    }

    /// What a user may see of this group. As in OffsetFetch, the offsets of topics that it may not describe are missing.
    pub(super) fn visible(&self, access: &Access) -> Option<Cow<'_, Self>> {
        if !access.allows(Operation::DESCRIBE, Resource::group(&self.name)) {
            return None;
        }
        let is_visible = |(topic, _): &(Arc<str>, i64)| may_describe_topic(access, topic);
        if self.topics.iter().all(is_visible) {
            return Some(Cow::Borrowed(self));
        }
        let topics: Vec<_> = self.topics.iter().filter(|topic| is_visible(topic)).cloned().collect();
        let lag = self.lag.and(topics.iter().map(|(_, lag)| *lag).reduce(i64::saturating_add));
        Some(Cow::Owned(Self {
            topics,
            lag,
            losses: self
                .losses
                .iter()
                .filter(|topic| may_describe_topic(access, &topic.name))
                .cloned()
                .collect(),
            seconds: None,
            is_blocked: false,
            dead_letters: 0,
            has_stuck_dead_letters: false,
            jobs: None,
            last_commit_ms: None,
            rates: None,
            ..self.clone()
        }))
    }

    /// The lag, if it is known in all partitions.
    pub(super) fn complete_lag(&self) -> Option<i64> {
        self.lag.filter(|_| self.unknown_partitions == 0)
    }

    pub(super) fn failed_jobs(&self) -> i64 {
        self.jobs.as_ref().map_or(0, |jobs| jobs.failed())
    }

    pub(super) fn has_unknown_failures(&self) -> bool {
        self.kind == GroupKind::Share && self.jobs.as_ref().is_none_or(|jobs| jobs.failed_unknown().is_some())
    }

    pub(super) fn cause(&self, now_ms: i64) -> Cause {
        // Without a timestamp: the time in which producers write as many records.
        let estimate = self.lag.zip(self.rates).map(|(lag, (_, written))| lag as f64 / written);
        let seconds = self.seconds.or(estimate).unwrap_or(f64::INFINITY);
        let is_unused = match self.last_commit_ms {
            Some(commit_ms) => now_ms - commit_ms > UNUSED_AFTER_MS,
            None => self.topics.is_empty(),
        };
        match (self.lag, self.rates) {
            _ if self.has_stuck_dead_letters => Cause::DeadLetters,
            _ if self.members == 0 && is_unused => Cause::Unused,
            (Some(1..), _) if self.members == 0 => Cause::NoMembers,
            _ if self.unknown_partitions > 0 => Cause::Unknown,
            (None, _) => Cause::NoOffsets,
            (Some(0), _) => Cause::CaughtUp,
            _ if self.state != GroupState::Stable.name() => Cause::Rebalancing,
            _ if self.is_blocked => Cause::Blocked,
            _ if seconds < LAG_SECONDS_NORMAL => Cause::KeepingUp,
            (_, Some((0.0, _))) if seconds > STALLED_AFTER_SECONDS => Cause::Stalled,
            (_, Some((read, written))) if read > written => Cause::CatchingUp,
            (_, Some(_)) => Cause::FallingBehind,
            (_, None) => Cause::NotMeasured,
        }
    }

    pub(super) fn to_json(&self, now_ms: i64) -> Value {
        let mut topics: Vec<_> = self.topics.iter().collect();
        topics.sort_by_key(|(_, lag)| Reverse(*lag));
        json!({
            "name": &*self.name,
            "type": self.kind.name(),
            "state": self.state,
            "members": self.members,
            "topics": topics.iter().take(TOPICS_SHOWN).map(|(name, _)| &**name).collect::<Vec<_>>(),
            "topic_count": topics.len(),
            "lag": self.lag,
            "unknown_partitions": self.unknown_partitions,
            "seconds": self.seconds,
            "dead_letters": self.dead_letters,
            "jobs": self.jobs.as_ref().map(|jobs| jobs.to_json(self.complete_lag())),
            "lost_records": self.losses.iter().filter(|topic| topic.has_recent_loss(now_ms)).map(|topic| topic.lost_records).sum::<i64>(),
            "partitions_at_risk": self.losses.iter().map(|topic| topic.at_risk.len()).sum::<usize>(),
            "partitions_beyond_end": self.losses.iter().map(|topic| topic.beyond_end.len()).sum::<usize>(),
            "last_commit_ms": self.last_commit_ms,
            "read": self.rates.map(|(read, _)| read),
            "written": self.rates.map(|(_, written)| written),
            "cause": self.cause(now_ms).name(),
            "problem": self.cause(now_ms).is_problem(),
            "unknown": self.cause(now_ms).is_unknown(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_000 * 24 * 3600 * 1000;

    /// A group with three members that commits and is 100 seconds behind.
    fn group() -> GroupRow {
        GroupRow {
            name: "g".into(),
            kind: GroupKind::Classic,
            is_blocked: false,
            dead_letters: 0,
            has_stuck_dead_letters: false,
            jobs: None,
            losses: Vec::new(),
            state: "Stable".to_owned(),
            members: 3,
            topics: vec![("t".into(), 1000)],
            lag: Some(1000),
            unknown_partitions: 0,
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
            (GroupRow { rates: Some((0.0, 10.0)), is_blocked: true, ..group() }, Cause::Blocked),
            (GroupRow { dead_letters: 1, ..group() }, Cause::FallingBehind),
            (GroupRow { has_stuck_dead_letters: true, members: 0, ..group() }, Cause::DeadLetters),
            (GroupRow { rates: None, ..group() }, Cause::NotMeasured),
            (GroupRow { state: "PreparingRebalance".to_owned(), ..group() }, Cause::Rebalancing),
            (GroupRow { members: 0, state: "Empty".to_owned(), ..group() }, Cause::NoMembers),
            (GroupRow { members: 0, lag: Some(0), ..group() }, Cause::CaughtUp),
            (GroupRow { members: 0, last_commit_ms: day_ago, ..group() }, Cause::Unused),
            (GroupRow { last_commit_ms: day_ago, lag: Some(0), ..group() }, Cause::CaughtUp),
            (GroupRow { lag: None, seconds: None, last_commit_ms: None, ..group() }, Cause::NoOffsets),
            (GroupRow { lag: Some(0), unknown_partitions: 1, ..group() }, Cause::Unknown),
            // Groups of other brokers, and records that this broker does not have.
            (GroupRow { members: 0, last_commit_ms: None, ..group() }, Cause::NoMembers),
            (GroupRow { seconds: None, lag: Some(60), ..group() }, Cause::KeepingUp),
            (GroupRow { seconds: None, ..group() }, Cause::FallingBehind),
        ];
        for (group, cause) in cases {
            assert_eq!(group.cause(NOW_MS), cause, "{group:?}");
        }
    }
}
