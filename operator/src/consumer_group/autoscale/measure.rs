//! Measures how fast a group's partitions are written, and how fast its members read while they have a backlog. Only offsets
//! count, and the timestamps of records play no part.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use millrace_client::TopicPartition;

use crate::kafka::groups::{GroupObservation, STABLE};

/// The time over which a write rate is measured.
const WRITE_WINDOW: Duration = Duration::from_secs(60);
/// The time over which a member's speed is measured. A commit is seen up to one poll late, so a short time is inexact.
const SPEED_WINDOW: Duration = Duration::from_secs(120);
const SPEED_WINDOW_MIN: Duration = Duration::from_secs(30);
/// A commit that leaves out records of this age proves a backlog. The time is longer than a poll, so these records were there
/// before the commit, however rarely the member commits.
const BACKLOG_AGE: Duration = Duration::from_secs(8);
/// Limits the number of samples, because a resource can be reconciled many times between two polls.
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_secs(2);

/// The recent values of a counter.
#[derive(Debug, Clone, Default)]
struct Samples(VecDeque<(Instant, i64)>);

impl Samples {
    fn push(&mut self, now: Instant, value: i64, window: Duration) {
        self.0.push_back((now, value));
        while self.0.get(1).is_some_and(|(at, _)| now - *at >= window) {
            self.0.pop_front();
        }
    }

    fn last(&self) -> Option<i64> {
        self.0.back().map(|(_, value)| *value)
    }

    fn span(&self) -> Duration {
        self.0.front().zip(self.0.back()).map_or(Duration::ZERO, |((first, _), (last, _))| *last - *first)
    }

    fn per_second(&self) -> f64 {
        let growth = self.0.front().zip(self.last()).map_or(0, |((_, first), last)| last - first);
        growth as f64 / self.span().max(SAMPLE_INTERVAL_MIN).as_secs_f64()
    }

    /// Whether the next sample is much later than the earlier ones were.
    fn is_overdue(&self, now: Instant) -> bool {
        let Some((last, _)) = self.0.back() else { return false };
        let interval = self.span().checked_div(self.0.len() as u32 - 1);
        interval.is_some_and(|interval| now - *last > SPEED_WINDOW_MIN.max(interval * 3))
    }
}

#[derive(Debug, Clone)]
pub(super) struct PartitionLoad {
    ends: Samples,
    /// The first offset that the group has not committed.
    next: i64,
    /// The records that were committed since the previous sample.
    advance: i64,
    /// An end offset that the group has yet to reach, and when it was seen.
    awaited: (Instant, i64),
}

impl PartitionLoad {
    /// In records per second.
    pub(super) fn write_rate(&self) -> f64 {
        self.ends.per_second()
    }

    pub(super) fn lag(&self) -> f64 {
        self.ends.last().map_or(0, |end| end - self.next) as f64
    }

    /// The oldest record without a commit has waited at least this long.
    pub(super) fn wait(&self, now: Instant) -> Duration {
        now - self.awaited.0
    }

    /// A partition that does not advance may be stalled, and its member idle.
    pub(super) fn advances_in_backlog(&self, now: Instant) -> bool {
        self.advance > 0 && self.ends.0.iter().any(|(at, end)| *end > self.next && now - *at >= BACKLOG_AGE)
    }
}

/// A member that reads as fast as it can.
#[derive(Debug, Clone, Copy)]
pub(super) struct BusyMember {
    /// In records per second.
    pub(super) speed: f64,
    /// In records per second, in all its partitions.
    pub(super) write_rate: f64,
    pub(super) lag: f64,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Measurements {
    sampled_at: Option<Instant>,
    pub(super) partitions: BTreeMap<TopicPartition, PartitionLoad>,
    /// The records that each member has committed since its backlog began, by its assignment.
    commits: BTreeMap<Vec<TopicPartition>, Samples>,
}

impl Measurements {
    pub(super) fn sample(&mut self, group: &GroupObservation, now: Instant) {
        match self.sampled_at.map(|before| now - before) {
            Some(interval) if interval < SAMPLE_INTERVAL_MIN => return,
            // The brokers were unreachable, probably also for the members.
            Some(interval) if interval > WRITE_WINDOW => *self = Self::default(),
            _ => {}
        }

        self.sampled_at = Some(now);
        self.sample_partitions(group, now);
        self.sample_members(group, now);
    }

    fn sample_partitions(&mut self, group: &GroupObservation, now: Instant) {
        let mut before = std::mem::take(&mut self.partitions);
        for (partition, position) in group.counted() {
            let end = position.end;
            // A smaller end means that the log was truncated or created again.
            let known = before.remove(partition).filter(|load| load.ends.last() <= Some(end));
            let new = PartitionLoad { ends: Samples::default(), next: end, advance: 0, awaited: (now, end) };
            let mut load = known.unwrap_or(new);

            // Where the start is unknown, the members may never read the records from before the first sample.
            let next =
                if group.knows_start(partition, position) { end - position.unread() } else { load.next };
            load.advance = (next - load.next).max(0);
            load.next = next;

            load.ends.push(now, end, WRITE_WINDOW);
            if next >= load.awaited.1 {
                load.awaited = (now, end);
            }
            self.partitions.insert(partition.clone(), load);
        }
    }

    fn sample_members(&mut self, group: &GroupObservation, now: Instant) {
        if group.state != STABLE {
            return self.commits.clear();
        }
        self.commits
            .retain(|assignment, commits| group.assignments.contains(assignment) && !commits.is_overdue(now));

        for assignment in &group.assignments {
            let loads = assignment.iter().filter_map(|partition| self.partitions.get(partition));
            let records: i64 = loads.clone().map(|load| load.advance).sum();
            if !group.is_complete() && loads.clone().count() < assignment.len() {
                // The member may be reading a partition that cannot be observed.
                self.commits.remove(assignment);
            } else if loads.clone().any(|load| load.advances_in_backlog(now)) {
                let commits = self.commits.entry(assignment.clone()).or_default();
                commits.push(now, commits.last().unwrap_or(0).saturating_add(records), SPEED_WINDOW);
            } else if records > 0 {
                self.commits.remove(assignment);
            }
        }
    }

    /// The members that have worked on a backlog for long enough to know their speed.
    pub(super) fn busy_members(&self) -> impl Iterator<Item = BusyMember> {
        let measured = self.commits.iter().filter(|(_, commits)| commits.span() >= SPEED_WINDOW_MIN);
        measured.map(|(assignment, commits)| {
            let loads = assignment.iter().filter_map(|partition| self.partitions.get(partition));
            BusyMember {
                speed: commits.per_second(),
                write_rate: loads.clone().map(PartitionLoad::write_rate).sum(),
                lag: loads.map(PartitionLoad::lag).sum(),
            }
        })
    }

    /// The records per second that were both written and committed in the window of the write rates.
    pub(super) fn kept_up_rate(&self) -> f64 {
        let rates =
            self.partitions.values().map(|load| load.write_rate() - load.lag() / WRITE_WINDOW.as_secs_f64());
        rates.map(|rate| rate.max(0.0)).sum()
    }

    /// Whether the write rates cover their whole window.
    pub(super) fn knows_write_rates(&self) -> bool {
        self.partitions.values().all(|load| load.ends.span() >= WRITE_WINDOW)
    }
}
