//! The verdicts on a group's lag, as coordinators send and store them.

use std::ops::Range;

use crate::messages::group_topics::{GroupVerdict, OffsetRange, TopicVerdict};

/// Whether a group keeps up, and why not. A worse verdict is greater. The numbers are sent and stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Verdict {
    /// The group has had neither members nor commits for a day.
    Unused = 5,
    /// Nothing is left to read.
    CaughtUp = 10,
    /// Records are committed within the patience.
    KeepingUp = 15,
    /// The first measurement has not ended.
    #[default]
    NotMeasured = 20,
    /// Partitions move between members, and no record is late.
    Rebalancing = 25,
    /// Records are late, but the backlog ends within an hour.
    CatchingUp = 30,
    /// The end of a partition is not known, or the commit is beyond it.
    Unknown = 35,
    /// A topic has records, but the group has no commit in it.
    NoOffsets = 40,
    /// Records are late, and the backlog does not end within an hour.
    FallingBehind = 45,
    /// An open transaction withholds the next record.
    Blocked = 50,
    /// Records wait, and no member reads their topic.
    NoMembers = 55,
    /// A partition has a reader, but its commit does not advance.
    Stalled = 60,
    /// One member after another leaves at the same offset.
    Crashing = 65,
}

const NAMES: [(Verdict, &str); 13] = [
    (Verdict::Unused, "unused"),
    (Verdict::CaughtUp, "caught-up"),
    (Verdict::KeepingUp, "keeping-up"),
    (Verdict::NotMeasured, "not-measured"),
    (Verdict::Rebalancing, "rebalancing"),
    (Verdict::CatchingUp, "catching-up"),
    (Verdict::Unknown, "unknown"),
    (Verdict::NoOffsets, "no-offsets"),
    (Verdict::FallingBehind, "falling-behind"),
    (Verdict::Blocked, "blocked"),
    (Verdict::NoMembers, "no-members"),
    (Verdict::Stalled, "stalled"),
    (Verdict::Crashing, "crashing"),
];

impl Verdict {
    /// The name in tables, JSON and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        NAMES.iter().find(|(verdict, _)| *verdict == self).map_or("unknown", |(_, name)| name)
    }

    /// A verdict that a later version has added is unknown.
    #[must_use]
    pub fn from_code(code: i8) -> Self {
        NAMES
            .iter()
            .map(|(verdict, _)| *verdict)
            .find(|verdict| *verdict as i8 == code)
            .unwrap_or(Self::Unknown)
    }

    /// Whether the group needs attention.
    #[must_use]
    pub fn is_problem(self) -> bool {
        self >= Self::FallingBehind
    }

    /// Whether the group is known to be in time.
    #[must_use]
    pub const fn is_good(self) -> bool {
        matches!(self, Self::CaughtUp | Self::KeepingUp)
    }
}

impl OffsetRange {
    /// These offsets of a partition.
    #[must_use]
    pub const fn new(partition: i32, offsets: Range<i64>) -> Self {
        Self { partition, start_offset: offsets.start, end_offset: offsets.end }
    }
}

impl TopicVerdict {
    /// The offset from which seconds and scaling count in a partition without a commit. `None` if all its records count.
    #[must_use]
    pub fn mark(&self, partition: i32) -> Option<i64> {
        let at = self.before_marks.binary_search_by_key(&partition, |range| range.partition).ok()?;
        Some(self.before_marks[at].end_offset)
    }

    /// The verdict on the topic's worst partition.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        Verdict::from_code(self.code)
    }

    /// The records per second that the group commits, and that producers write.
    #[must_use]
    pub fn rates(&self) -> Option<(f64, f64)> {
        self.has_rates.then_some((self.read_per_second, self.written_per_second))
    }
}

impl GroupVerdict {
    /// The topic that decides the group's verdict.
    #[must_use]
    pub fn worst(&self) -> Option<&TopicVerdict> {
        self.counted().max_by_key(|topic| (topic.verdict(), topic.wait_ms, topic.still_ms))
    }

    /// The topics that the members have not dropped.
    pub fn counted(&self) -> impl Iterator<Item = &TopicVerdict> {
        self.topics.iter().filter(|topic| !topic.is_dropped)
    }

    /// The verdict on the group's worst partition.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        let without_topics = if self.has_members { Verdict::NoOffsets } else { Verdict::Unused };
        self.worst().map_or(without_topics, TopicVerdict::verdict)
    }

    /// The longest time for which records wait for their commit.
    #[must_use]
    pub fn wait_seconds(&self) -> f64 {
        self.counted().map(|topic| topic.wait_ms).max().unwrap_or(0) as f64 / 1000.0
    }

    /// The sums of [`TopicVerdict::rates`], if all are known.
    #[must_use]
    pub fn rates(&self) -> Option<(f64, f64)> {
        let rates = self.counted().map(TopicVerdict::rates);
        rates.reduce(|sum, topic| sum.zip(topic).map(|(sum, topic)| (sum.0 + topic.0, sum.1 + topic.1)))?
    }

    /// Changes a good verdict on `topic` to `Unknown`, because the caller knows that `partition` has no leader. The coordinator
    /// may notice that only later.
    pub fn doubt(&mut self, topic: &str, partition: i32) {
        let is_green = |judged: &&mut TopicVerdict| judged.name == topic && judged.verdict().is_good();
        if let Some(judged) = self.topics.iter_mut().find(is_green) {
            (judged.code, judged.partition, judged.partitions) = (Verdict::Unknown as i8, partition, 1);
        }
    }

    /// Changes `CaughtUp` in `topic` to `KeepingUp`, because the caller shows records that were written after the coordinator's
    /// sample.
    pub fn note_lag(&mut self, topic: &str) {
        let is_caught_up =
            |judged: &&mut TopicVerdict| judged.name == topic && judged.verdict() == Verdict::CaughtUp;
        if let Some(judged) = self.topics.iter_mut().find(is_caught_up) {
            judged.code = Verdict::KeepingUp as i8;
        }
    }

    /// Removes the topics that a user may not describe. As in ConsumerGroupDescribe, such a user sees no clients either.
    /// The chart and the estimates include the hidden backlog, so they are removed too.
    pub fn retain_topics(&mut self, is_visible: impl Fn(&str) -> bool) {
        let count = self.topics.len();
        self.topics.retain(|topic| is_visible(&topic.name));
        if self.topics.len() < count {
            (self.chart, self.idle_members) = (Vec::new(), 0);
            for topic in &mut self.topics {
                topic.client.clear();
                topic.catch_up_ms = -1;
            }
        }
    }

    /// Whether the problem of the group comes from members that exceed their `max.poll.interval.ms`.
    #[must_use]
    pub fn misses_polls(&self) -> bool {
        let is_explained = |verdict: Verdict| verdict.is_problem() && verdict != Verdict::Blocked;
        self.worst().is_some_and(|worst| worst.missed_poll_ms > 0 && is_explained(worst.verdict()))
    }

    /// The offsets that a change of members or partitions can skip, with their topic and partition.
    pub fn endangered(&self) -> impl Iterator<Item = (&str, i32, Range<i64>)> {
        self.counted().flat_map(|topic| {
            let ranges = topic.endangered.iter();
            ranges.map(|range| (topic.name.as_str(), range.partition, range.start_offset..range.end_offset))
        })
    }
}
