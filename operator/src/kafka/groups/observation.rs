//! The state of a consumer group or share group, and its lag.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_client::{ClientError, TopicPartition};
use millrace_protocol::groups::{Progress, lag, record_age_ms};
use millrace_protocol::messages::group_topics::GroupTopic;

use crate::kafka::configs::Configs;

/// The state of a group that does not exist (`ClassicGroupState.DEAD`).
pub(crate) const DEAD: &str = "Dead";
/// The state of a group whose members have their partitions (`ClassicGroupState.STABLE`).
pub(crate) const STABLE: &str = "Stable";

/// Which partitions of a group to observe.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct GroupQuery {
    pub group: String,
    /// The topics whose lag counts; `None` for all that the group has committed offsets for.
    pub topics: Option<BTreeSet<String>>,
    /// Other topics whose offsets are to be reset. Their lag does not count.
    pub reset_topics: BTreeSet<String>,
    pub is_share: bool,
    /// Whether to read the group's configs.
    pub has_configs: bool,
    pub dead_letter_topic: Option<String>,
}

impl GroupQuery {
    pub(super) fn named_topics(&self) -> impl Iterator<Item = &String> {
        self.topics.iter().flatten().chain(&self.reset_topics)
    }

    pub(crate) fn includes(&self, topic: &str) -> bool {
        self.topics.as_ref().is_none_or(|topics| topics.contains(topic)) || self.reset_topics.contains(topic)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct GroupObservation {
    /// By Kafka's name; [`DEAD`] if the group does not exist.
    pub state: String,
    pub assignor: String,
    pub members: i32,
    /// Topics that members subscribed to or have partitions of.
    pub subscribed: BTreeSet<Arc<str>>,
    /// The sorted partitions of each member of a consumer group.
    pub assignments: BTreeSet<Vec<TopicPartition>>,
    pub positions: BTreeMap<TopicPartition, Position>,
    /// Partitions of the topics whose lag counts and, if the query names none, of those that the group
    /// subscribed to; `None` if unknown.
    pub partitions: Option<i32>,
    /// Topics of the query that do not exist.
    pub missing_topics: BTreeSet<String>,
    /// Topics with partitions that could not be observed, for example without a leader; with one of the
    /// errors.
    pub errors: BTreeMap<Arc<str>, ClientError>,
    /// The id belongs to a group of another type than that of the query.
    pub has_other_type: bool,
    /// The configs that are set for the group, if the query asks for them.
    pub configs: Configs,
    /// `Some` for the query of a share group.
    pub share: Option<ShareSupport>,
    /// What the coordinator of a consumer group knows about its topics; `None` from Kafka and earlier versions.
    pub topics: Option<Vec<GroupTopic>>,
    /// The topics whose lag counts, and that are mirrors before their promotion.
    pub mirrors: BTreeSet<Arc<str>>,
    /// Whether one of these mirrors has stopped.
    pub reads_stopped: bool,
    /// Whether one of the other topics is a promoted mirror.
    pub reads_promoted: bool,
}

/// What the cluster allows a share group, and what its workers do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ShareSupport {
    /// Whether `share.version` is on.
    pub is_enabled: bool,
    /// `group.share.max.size`; `None` without the permission to read it.
    pub members_max: Option<i32>,
    /// Whether `share.version` has dead letters.
    pub has_dead_letters: bool,
    /// `errors.deadletterqueue.topic.name.prefix`; empty without the permission to read it.
    pub dead_letter_prefix: String,
    /// `None` if the query names no dead-letter topic.
    pub dead_letters: Option<DeadLetterTopic>,
    /// `None` unless all brokers report them.
    pub started_jobs: Option<StartedJobs>,
    /// Such workers are no members. Each broker joins once for all of them.
    pub has_http_workers: bool,
}

/// The unfinished jobs of a queue that were delivered at least once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct StartedJobs {
    pub running: i64,
    /// They wait for a further attempt, with or without a pause.
    pub retrying: i64,
}

/// Whether the brokers can write dead letters to a topic (KIP-1191).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DeadLetterTopic {
    Ready,
    /// `share.version` is too low.
    Unsupported,
    /// Its name does not start with this prefix of the brokers.
    WrongPrefix(String),
    NotFound,
    /// It does not accept dead letters.
    NotEnabled,
}

/// The state of a share group in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ShareState {
    /// The group has never been in the partition.
    Missing,
    /// With the number of unfinished records, if the brokers return it.
    Exists(Option<i64>),
}

/// A group's position in a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Position {
    /// In a share group, the start offset: all records before it are finished.
    pub committed: Option<i64>,
    /// The text that was committed with the offset.
    pub metadata: String,
    /// The first offset in the log.
    pub start: i64,
    /// The offset after the last record.
    pub end: i64,
    pub next: NextRecord,
    /// The offset may be reset, but the lag does not count.
    pub is_reset_only: bool,
    /// `Some` in a share group.
    pub share: Option<ShareState>,
}

/// The next record that a group reads in a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum NextRecord {
    /// The group has read everything.
    #[default]
    None,
    /// The record's timestamp in milliseconds since 1970.
    Timestamp(i64),
    /// The timestamp could not be read.
    Failed,
    /// The timestamp is read in a later poll, because there are too many large batches.
    Pending,
    /// Only markers of transactions and aborted records follow. Consumers need not commit past them.
    OnlyMarkers,
}

impl Position {
    /// Records between the committed offset and the end, as Kafka's tools count them, but 0 if none can be read.
    pub(crate) fn lag(&self) -> Option<i64> {
        self.committed.map(|committed| self.records_from(committed))
    }

    /// Records that a member would read: the lag, or the whole partition if nothing was committed.
    pub(crate) fn unread(&self) -> i64 {
        match (self.share, self.committed) {
            (Some(ShareState::Missing), _) => 0,
            // Only a member can determine the start offset, and it would skip the records before.
            (Some(_), None) => 1,
            _ => self.records_from(self.committed.unwrap_or(self.start)),
        }
    }

    fn records_from(&self, offset: i64) -> i64 {
        let progress = match self.share {
            Some(ShareState::Exists(Some(unfinished))) => Progress::Unfinished(unfinished),
            _ => Progress::Committed(offset),
        };
        let first = if self.next == NextRecord::OnlyMarkers { self.end } else { self.start };
        lag(progress, first..self.end)
    }

    /// The offset of the next record, if there is one.
    pub(crate) fn next_offset(&self) -> Option<i64> {
        let next = self.committed.unwrap_or(self.start).max(self.start);
        (next < self.end && self.share != Some(ShareState::Exists(Some(0)))).then_some(next)
    }
}

impl GroupObservation {
    /// Whether a member has joined or committed offsets exist.
    pub(crate) fn exists(&self) -> bool {
        self.state != DEAD || self.positions.values().any(|position| position.committed.is_some())
    }

    /// The positions whose lag counts.
    pub(crate) fn counted(&self) -> impl Iterator<Item = (&TopicPartition, &Position)> {
        self.positions.iter().filter(|(_, position)| !position.is_reset_only)
    }

    /// The topics in which the coordinator starts the group at the first record (`consumer.earliest.topics`).
    pub(crate) fn listed_topics(&self) -> impl Iterator<Item = &str> {
        self.topics.iter().flatten().filter(|topic| topic.is_listed).map(|topic| topic.name.as_str())
    }

    /// Whether the coordinator starts the group at the first record of a partition without a commit.
    pub(crate) fn starts_at_beginning(&self, partition: &TopicPartition) -> bool {
        let topic = self.topics.iter().flatten().find(|topic| *topic.name == *partition.topic);
        topic.is_some_and(|topic| topic.is_listed || topic.from_start.contains(&partition.partition))
    }

    /// Whether it is known where a member starts to read a partition.
    pub(crate) fn knows_start(&self, partition: &TopicPartition, position: &Position) -> bool {
        position.committed.is_some() || self.starts_at_beginning(partition)
    }

    /// Whether a group has commits, but none in this topic. It probably keeps these offsets elsewhere.
    pub(crate) fn commits_elsewhere(&self) -> impl Fn(&str) -> bool {
        let commits = self.positions.iter().filter(|(_, position)| position.committed.is_some());
        let topics = BTreeSet::from_iter(commits.map(|(partition, _)| &*partition.topic));
        move |topic| self.members > 0 && !topics.is_empty() && !topics.contains(topic)
    }

    /// The partitions that have a lag. Without a commit, all records count, unless the start is unknown and the group does not
    /// exist or commits only in other topics.
    fn lags(&self) -> impl Iterator<Item = (&TopicPartition, &Position, i64)> {
        let (exists, commits_elsewhere) = (self.exists(), self.commits_elsewhere());
        self.counted().filter_map(move |(partition, position)| {
            let counts = position.committed.is_some()
                || position.share.is_none()
                    && (exists && !commits_elsewhere(&partition.topic)
                        || self.starts_at_beginning(partition));
            counts.then(|| (partition, position, position.unread()))
        })
    }

    /// Whether the assignor divides each topic by itself, as the range assignor does. During a rebalance, it is unknown.
    pub(crate) fn assigns_by_topic(&self) -> bool {
        matches!(self.assignor.as_str(), "range" | "")
    }

    /// Whether all partitions were observed.
    pub(crate) fn is_complete(&self) -> bool {
        self.errors.is_empty()
    }

    /// The lag in records; `None` if no partition has a lag, or not all partitions were observed.
    pub(crate) fn lag_records(&self) -> Option<i64> {
        self.lag_records_min().filter(|_| self.is_complete())
    }

    /// The lag in the observed partitions.
    pub(crate) fn lag_records_min(&self) -> Option<i64> {
        self.lags().map(|(_, _, lag)| lag).reduce(|sum, lag| sum + lag)
    }

    pub(crate) fn lag_by_topic(&self) -> BTreeMap<&Arc<str>, i64> {
        let mut lags = BTreeMap::new();
        for (partition, _, lag) in self.lags() {
            *lags.entry(&partition.topic).or_default() += lag;
        }
        lags
    }

    /// Records that members would read in all partitions.
    pub(crate) fn unread_records(&self) -> i64 {
        self.counted().map(|(_, position)| position.unread()).sum()
    }

    /// Like [`Self::unread_records`], but each partition counts with at most `limit` records.
    pub(crate) fn unread_records_up_to(&self, limit: i64) -> i64 {
        self.counted().map(|(_, position)| position.unread().min(limit)).sum()
    }

    /// Whether the age of the oldest unread record is unknown. Pending partitions do not matter if others are
    /// known.
    pub(crate) fn is_age_unknown(&self) -> bool {
        let has =
            |wanted: fn(&NextRecord) -> bool| self.lags().any(|(_, position, _)| wanted(&position.next));
        let is_pending = has(|next| *next == NextRecord::Pending);
        has(|next| *next == NextRecord::Failed)
            || (is_pending && !has(|next| matches!(next, NextRecord::Timestamp(_))))
    }

    /// The age of the oldest unread record in milliseconds, 0 if there is none; `None` if it is uncertain.
    pub(crate) fn lag_ms(&self, now_ms: i64) -> Option<i64> {
        self.lag_ms_min(now_ms).filter(|_| self.is_complete() && !self.is_age_unknown())
    }

    /// The age of the oldest unread record with a known timestamp.
    pub(crate) fn lag_ms_min(&self, now_ms: i64) -> Option<i64> {
        self.lag_records_min()?;
        let ages = self.lags().filter_map(|(_, position, _)| match position.next {
            NextRecord::Timestamp(time_ms) => record_age_ms(time_ms, now_ms),
            _ => None,
        });
        Some(ages.max().unwrap_or(0))
    }

    /// The partition with the largest lag, if there is any.
    pub(crate) fn worst(&self) -> Option<(&TopicPartition, i64)> {
        let lags = self.lags().map(|(partition, _, lag)| (partition, lag));
        lags.filter(|(_, lag)| *lag > 0).max_by_key(|(_, lag)| *lag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(committed: Option<i64>, start: i64, end: i64, next: NextRecord) -> Position {
        Position { committed, start, end, next, ..Position::default() }
    }

    fn group(positions: Vec<Position>) -> GroupObservation {
        let positions = (0..).zip(positions).map(|(number, one)| (TopicPartition::new("t", number), one));
        GroupObservation { positions: positions.collect(), ..GroupObservation::default() }
    }

    fn worst(group: &GroupObservation) -> Option<(i32, i64)> {
        group.worst().map(|(partition, lag)| (partition.partition, lag))
    }

    #[test]
    fn all_unread_records_are_lag() {
        let group = group(vec![
            position(Some(90), 0, 100, NextRecord::Timestamp(5_000)),
            position(Some(40), 0, 40, NextRecord::None),
            position(None, 10, 25, NextRecord::None),
            position(Some(5), 20, 30, NextRecord::Timestamp(9_000)),
        ]);
        assert_eq!(group.lag_by_topic(), BTreeMap::from([(&Arc::from("t"), 50)]));
        assert_eq!(
            group.lag_records(),
            Some(10 + 15 + 25),
            "records that retention deleted count, as in Kafka"
        );
        assert_eq!(group.unread_records(), 10 + 15 + 25, "without a committed offset all records count");
        assert_eq!((group.lag_ms(10_000), worst(&group)), (Some(5_000), Some((3, 25))));
    }

    #[test]
    fn only_unfinished_records_of_a_share_group_are_lag() {
        let lags = |state, committed| {
            let share = Position { share: Some(state), ..position(committed, 0, 100, NextRecord::None) };
            (share.lag(), share.unread())
        };
        assert_eq!(lags(ShareState::Exists(Some(3)), Some(10)), (Some(3), 3));
        assert_eq!(lags(ShareState::Exists(Some(900)), Some(10)), (Some(100), 100), "at most the log");
        assert_eq!(lags(ShareState::Exists(None), Some(10)), (Some(90), 90), "Kafka 4.1 returns no lag");
        assert_eq!(lags(ShareState::Exists(None), None), (None, 1), "one member determines the start");
        assert_eq!(lags(ShareState::Missing, None), (None, 0));
    }

    #[test]
    fn topics_that_are_only_reset_do_not_count() {
        let reset_only = Position { is_reset_only: true, ..position(Some(0), 0, 500, NextRecord::Failed) };
        let group = group(vec![position(Some(3), 0, 10, NextRecord::Timestamp(9_000)), reset_only]);
        assert_eq!((group.lag_records(), group.unread_records(), group.counted().count()), (Some(7), 7, 1));
        assert_eq!((group.lag_ms(10_000), worst(&group)), (Some(1_000), Some((0, 7))));
    }

    #[test]
    fn an_unknown_age_is_not_zero() {
        let behind = |next| position(Some(5), 0, 9, next);
        let known = || behind(NextRecord::Timestamp(5_000));
        let failed = group(vec![known(), behind(NextRecord::Failed)]);
        assert_eq!((failed.lag_ms(10_000), failed.lag_ms_min(10_000)), (None, Some(5_000)));
        let pending = group(vec![known(), behind(NextRecord::Pending)]);
        assert_eq!(pending.lag_ms(10_000), Some(5_000));
        assert_eq!(group(vec![behind(NextRecord::Pending)]).lag_ms(10_000), None);
    }

    #[test]
    fn the_lag_is_unknown_without_a_group_and_zero_at_the_end() {
        let joined = group(vec![position(None, 0, 10, NextRecord::None)]);
        assert_eq!(joined.lag_records(), Some(10));
        assert_eq!(GroupObservation { state: DEAD.into(), ..joined }.lag_records(), None);
        let done = group(vec![position(Some(10), 0, 10, NextRecord::None)]);
        assert_eq!((done.lag_records(), done.lag_ms(99), done.worst()), (Some(0), Some(0), None));
        let emptied = group(vec![position(Some(3), 10, 10, NextRecord::None)]);
        assert_eq!((emptied.lag_records(), emptied.unread_records()), (Some(0), 0), "no record is left");
    }

    #[test]
    fn the_next_record_is_the_first_that_still_exists() {
        let next = |committed| position(committed, 7, 10, NextRecord::None).next_offset();
        assert_eq!((next(Some(3)), next(Some(10)), next(None)), (Some(7), None, Some(7)));
    }
}
