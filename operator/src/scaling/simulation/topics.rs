//! The topics of the model: how records are written, and which of them wait.

use std::collections::VecDeque;
use std::f64::consts::TAU;

use fastrand::Rng;

use super::{MINUTE, noise};

/// By default, clients look for added partitions every five minutes.
const METADATA_SECONDS: u32 = 5 * MINUTE;

/// How [`Topic::rate`] is spread over time.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Load {
    Steady,
    /// Between a quarter and seven quarters of the rate, with this period in seconds.
    Wave(u32),
    /// All records of this many seconds at once.
    Bursts(u32),
}

#[derive(Debug, Clone)]
pub(crate) struct Topic {
    pub(crate) load: Load,
    /// The average records per second.
    pub(crate) rate: f64,
    /// The part of the records that have one key, and so go to partition 0.
    pub(crate) frequent_key: f64,
    /// Whether the application commits in this topic.
    pub(crate) has_commits: bool,
    /// Whether the producers ignore added partitions.
    pub(crate) has_fixed_producers: bool,
    pub(crate) partitions: Vec<Partition>,
    /// How many partitions the members and the producers know.
    pub(crate) known_partitions: usize,
    pub(crate) written_partitions: usize,
    grown_at: u32,
    /// The deviation of the load from its average. It changes over about a minute.
    drift: f64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Partition {
    written: f64,
    pub(crate) end: i64,
    /// The next record that its owner processes.
    pub(crate) position: i64,
    pub(crate) committed: Option<i64>,
    pub(crate) committed_at: u32,
    /// The end offset when the partition first had an owner without a commit.
    pub(crate) mark: Option<i64>,
    pub(crate) is_added: bool,
    /// No member gets past its next record.
    pub(crate) is_stuck: bool,
    /// Each second in which waiting records were written, with the end offset after that second.
    waiting: VecDeque<(u32, i64)>,
}

impl Partition {
    /// Writes records at once.
    pub(crate) fn write(&mut self, records: f64, now: u32) {
        self.written += records;
        if self.written as i64 > self.end {
            self.end = self.written as i64;
            self.waiting.push_back((now, self.end));
        }
    }

    /// The records before this offset do not wait any more.
    pub(super) fn finish(&mut self, offset: i64) {
        while self.waiting.front().is_some_and(|(_, end)| *end <= offset) {
            self.waiting.pop_front();
        }
    }

    /// A new owner starts at the commit, or else as with `auto.offset.reset=latest`.
    pub(super) fn assign(&mut self) {
        let start = if self.is_added { 0 } else { self.end };
        self.position = self.committed.unwrap_or(start);
        if self.committed.is_none() && !self.is_added {
            self.mark.get_or_insert(start);
            self.finish(start);
        }
    }

    pub(crate) fn wait_seconds(&self, now: u32) -> u32 {
        self.waiting.front().map_or(0, |(written_at, _)| now - written_at)
    }
}

impl Topic {
    /// An empty topic with a commit in each partition.
    pub(crate) fn new(partitions: usize, load: Load, rate: f64) -> Self {
        Self {
            load,
            rate,
            frequent_key: 0.0,
            has_commits: true,
            has_fixed_producers: false,
            partitions: vec![Partition { committed: Some(0), ..Partition::default() }; partitions],
            known_partitions: partitions,
            written_partitions: partitions,
            grown_at: 0,
            drift: 0.0,
        }
    }

    /// Removes the commits, and adds records that are older than the group to each partition.
    pub(crate) fn with_old_records(mut self, records: i64) -> Self {
        let old =
            Partition { written: records as f64, end: records, position: records, ..Partition::default() };
        self.partitions.fill(old);
        self
    }

    /// Adds partitions. The members notice them after half of the time that the producers need.
    pub(crate) fn grow(&mut self, partitions: usize, now: u32) {
        self.partitions.resize(partitions, Partition { is_added: true, ..Partition::default() });
        self.grown_at = now;
    }

    /// Returns whether the members have just noticed added partitions.
    pub(super) fn notice_growth(&mut self, now: u32) -> bool {
        if now >= self.grown_at + METADATA_SECONDS && !self.has_fixed_producers {
            self.written_partitions = self.partitions.len();
        }
        let is_new =
            now >= self.grown_at + METADATA_SECONDS / 2 && self.known_partitions < self.partitions.len();
        if is_new {
            self.known_partitions = self.partitions.len();
        }
        is_new
    }

    pub(super) fn produce(&mut self, now: u32, random: &mut Rng) {
        // The standard deviation is 5 %.
        self.drift += noise(random, 0.016) - 1.0 - self.drift / 60.0;
        let seconds = match self.load {
            Load::Steady => 1.0,
            Load::Wave(period) => 1.0 - 0.75 * (TAU * f64::from(now) / f64::from(period)).cos(),
            Load::Bursts(period) if now % period == MINUTE % period => f64::from(period),
            Load::Bursts(_) => return,
        };
        self.write(self.rate * seconds * (1.0 + self.drift), now);
    }

    /// Spreads records over the partitions that the producers know.
    pub(crate) fn write(&mut self, records: f64, now: u32) {
        let even = records * (1.0 - self.frequent_key) / self.written_partitions as f64;
        for partition in &mut self.partitions[..self.written_partitions] {
            partition.write(even, now);
        }
        self.partitions[0].write(records * self.frequent_key, now);
    }

    pub(crate) fn backlog(&self) -> f64 {
        self.partitions.iter().map(|partition| (partition.end - partition.position) as f64).sum()
    }

    pub(crate) fn wait_seconds(&self, now: u32) -> u32 {
        self.partitions.iter().map(|partition| partition.wait_seconds(now)).max().unwrap_or(0)
    }
}
