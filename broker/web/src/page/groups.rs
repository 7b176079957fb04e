//! The consumer groups and share groups of the cluster: how far each is behind, and why.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::sync::Arc;

use millrace_metadata::acls::{Operation, Resource};
use millrace_monitoring::groups::Explain;
use millrace_protocol::groups::{GroupKind, GroupVerdict, Verdict};
use millrace_protocol::messages::group_topics::GroupTopic;
use millrace_service::Service;
use millrace_service::groups::lag::Lookup;
use millrace_service::node::authorization::Access;
use serde_json::{Value, json};

use super::may_describe_topic;
use super::queues::Jobs;
use super::view::{Group, View};

/// Topics in the row of a group, the ones with the largest lag first.
const TOPICS_SHOWN: usize = 2;

/// The order of the groups. Large numbers come first.
#[derive(Debug, Clone, Copy, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum GroupOrder {
    Attention,
    Name,
    Seconds,
    Lag,
    Members,
    Waiting,
    Scheduled,
    Running,
    Retrying,
    Failed,
}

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
    /// Records of a share group whose dead letters are not stored yet.
    dead_letters: i64,
    has_stuck_dead_letters: bool,
    /// The jobs of a queue, if the user may describe all of its topics.
    pub(super) jobs: Option<Arc<Jobs>>,
    /// The topics with records at risk or with a recent loss.
    losses: Vec<GroupTopic>,
    last_commit_ms: Option<i64>,
    verdict: GroupVerdict,
}

/// All groups of a view, first those that need attention and then those furthest behind. May read from the disk.
pub(super) fn rows(service: &Service, view: &View, lookup: &mut Lookup<'_>, now_ms: i64) -> Vec<GroupRow> {
    let rows = view.groups.values().map(|group| GroupRow::read(group, service, view, lookup, now_ms));
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by_key(|group| {
        let tenths = group.seconds.map_or(0, |seconds| (seconds * 10.0) as i64);
        let is_unused = group.verdict.verdict() == Verdict::Unused;
        (!group.is_problem(), is_unused, Reverse(tenths), Reverse(group.lag))
    });
    rows
}

impl GroupRow {
    fn read(group: &Group, service: &Service, view: &View, lookup: &mut Lookup<'_>, now_ms: i64) -> Self {
        let losses = group.topics.iter().filter(|topic| topic.has_recent_loss(now_ms) || topic.has_risk());
        let mut row = Self {
            losses: losses.cloned().collect(),
            name: Arc::clone(&group.name),
            kind: group.kind,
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
            verdict: view.verdicts.get(&group.name).cloned().unwrap_or_default(),
        };
        for commits in group.commits.chunk_by(|commit, next| commit.topic == next.topic) {
            let mut topic_lag = 0;
            for commit in commits {
                let Some(lag) = view.lag_of(service, lookup, &group.name, commit, now_ms) else {
                    if view.partition(&commit.topic, commit.index).is_some() {
                        row.unknown_partitions += 1;
                        row.verdict.doubt(&commit.topic, commit.index);
                    }
                    continue;
                };
                topic_lag += lag.records;
                row.lag = Some(row.lag.unwrap_or(0) + lag.records);
                if let Some(seconds) = lag.seconds.filter(|_| lag.records > 0) {
                    row.seconds = Some(row.seconds.unwrap_or(0.0).max(seconds));
                }
            }
            if topic_lag > 0 {
                row.verdict.note_lag(&commits[0].topic);
            }
            row.topics.push((Arc::clone(&commits[0].topic), topic_lag));
        }
        if row.lag == Some(0) {
            row.seconds = Some(0.0);
        }
        row
    }

    /// What a user may see of this group. As in OffsetFetch, the offsets of topics that it may not describe are missing.
    pub(super) fn visible(&self, access: &Access) -> Option<Cow<'_, Self>> {
        if !access.allows(Operation::DESCRIBE, Resource::group(&self.name)) {
            return None;
        }
        let is_visible = |(topic, _): &(Arc<str>, i64)| may_describe_topic(access, topic);
        if self.topics.iter().all(is_visible)
            && self.verdict.topics.iter().all(|topic| may_describe_topic(access, &topic.name))
        {
            return Some(Cow::Borrowed(self));
        }
        let topics: Vec<_> = self.topics.iter().filter(|topic| is_visible(topic)).cloned().collect();
        let lag = self.lag.and(topics.iter().map(|(_, lag)| *lag).reduce(i64::saturating_add));
        let mut verdict = self.verdict.clone();
        verdict.retain_topics(|topic| may_describe_topic(access, topic));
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
            dead_letters: 0,
            has_stuck_dead_letters: false,
            jobs: None,
            last_commit_ms: None,
            verdict,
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
        self.is_queue() && self.jobs.as_ref().is_none_or(|jobs| jobs.failed_unknown().is_some())
    }

    /// Whether the group needs attention.
    pub(super) fn is_problem(&self) -> bool {
        self.has_stuck_dead_letters || self.verdict.verdict().is_problem()
    }

    /// Also if it keeps up, but misses records or has trouble with its jobs.
    pub(super) fn needs_attention(&self) -> bool {
        self.is_problem()
            || !self.losses.is_empty()
            || self.jobs.as_ref().is_some_and(|jobs| jobs.needs_attention())
    }

    pub(super) fn is_queue(&self) -> bool {
        self.kind == GroupKind::Share
    }

    /// The key to sort by. Equal keys keep the order of [`rows`].
    pub(super) fn rank(&self, order: GroupOrder) -> (Reverse<Option<i64>>, Option<Arc<str>>) {
        let jobs = |field: &str| self.jobs.as_ref()?.to_json(self.complete_lag()).pointer(field)?.as_i64();
        let number = match order {
            GroupOrder::Attention if self.failed_jobs() > 0 => return (Reverse(Some(3)), None),
            GroupOrder::Attention if self.needs_attention() => return (Reverse(Some(2)), None),
            // Healthy groups are in the order of their names, so that their rows stay in place.
            GroupOrder::Attention => Some(i64::from(self.is_catching_up() || self.is_unknown())),
            GroupOrder::Name => None,
            GroupOrder::Seconds => self.seconds.map(|seconds| seconds as i64),
            GroupOrder::Lag => self.lag,
            GroupOrder::Members => Some(self.members as i64),
            GroupOrder::Waiting => jobs("/waiting"),
            GroupOrder::Scheduled => jobs("/scheduled/jobs"),
            GroupOrder::Running => jobs("/running"),
            GroupOrder::Retrying => jobs("/retrying"),
            GroupOrder::Failed => jobs("/failed"),
        };
        (Reverse(number), Some(Arc::clone(&self.name)))
    }

    pub(super) fn is_catching_up(&self) -> bool {
        self.verdict.verdict() == Verdict::CatchingUp
    }

    /// Whether it is not known if the group needs attention. The page can miss a leader before the coordinator does.
    pub(super) fn is_unknown(&self) -> bool {
        match self.verdict.verdict() {
            _ if self.is_problem() => false,
            Verdict::NotMeasured | Verdict::Unknown => true,
            Verdict::NoOffsets => !self.verdict.topics.is_empty(),
            _ => self.unknown_partitions > 0,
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
            "read": self.verdict.rates().map(|(read, _)| read),
            "written": self.verdict.rates().map(|(_, written)| written),
            "cause": if self.has_stuck_dead_letters { "dead-letters" } else { self.verdict.verdict().name() },
            "why": self.verdict.explain(),
            "notes": self.verdict.notes(),
            "endangered": self.verdict.explain_endangered(),
            "is_upper_bound": self.verdict.topics.iter().any(|topic| !topic.before_marks.is_empty()),
            "wait_seconds": self.verdict.wait_seconds(),
            "record_command": self.verdict.record_command(),
            "problem": self.is_problem(),
            "unknown": self.is_unknown(),
        })
    }
}
