//! The pods of the model: how a consumer polls, processes and commits.

use std::collections::VecDeque;

use super::{MINUTE, PartitionId, Topic};

/// The default `auto.commit.interval.ms`.
const AUTO_COMMIT_SECONDS: u32 = 5;
/// The default `max.poll.records`.
const POLL_RECORDS: i64 = 500;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Commits {
    /// At this interval in seconds, as librdkafka and Flink do. The application takes a few records at a time.
    Every(u32),
    /// Between two polls of up to 500 records, as Java and kafka-python do.
    AfterPoll,
    /// After all records that were there when it began.
    AfterBatch,
}

/// The program in a pod.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Consumer {
    /// Records per second.
    pub(crate) speed: f64,
    pub(crate) commits: Commits,
    /// Whether it finishes the backlog of a partition before it turns to the next.
    pub(crate) reads_in_order: bool,
    pub(crate) is_range: bool,
    /// The consumer subscribes to this many topics, starting with the first.
    pub(crate) topics: usize,
    pub(crate) start_seconds: u32,
    /// Its `max.poll.interval.ms`.
    pub(crate) poll_seconds: u32,
    /// Whether every tenth record takes longer than that.
    pub(crate) has_slow_records: bool,
}

impl Default for Consumer {
    fn default() -> Self {
        Self {
            speed: 100.0,
            commits: Commits::Every(AUTO_COMMIT_SECONDS),
            reads_in_order: false,
            is_range: true,
            topics: 1,
            start_seconds: 30,
            poll_seconds: 5 * MINUTE,
            has_slow_records: false,
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Pod {
    pub(crate) consumer: Consumer,
    /// Its speed relative to the average.
    pub(crate) pace: f64,
    /// `None` while it is not in the group.
    pub(crate) member_id: Option<u32>,
    /// The assigned partitions. The pod reads the first one next.
    pub(crate) partitions: VecDeque<PartitionId>,
    pub(super) stops_at: Option<u32>,
    pub(super) is_killed: bool,
    /// Whether it has last left the group because it had missed a poll.
    pub(crate) is_expelled: bool,
    /// The second until which the pod is starting, or is processing a slow record.
    busy_until: u32,
    /// The unprocessed records of its poll.
    polled: VecDeque<(PartitionId, i64)>,
    polled_at: u32,
    /// The offset up to which the pod reads its first partition before it turns to the next.
    turn_end: i64,
    /// The part of a record that it has processed.
    effort: f64,
    processed: i64,
    committed_at: u32,
}

impl Pod {
    pub(super) const fn new(consumer: Consumer, pace: f64, joins_at: u32) -> Self {
        Self {
            consumer,
            pace,
            member_id: None,
            partitions: VecDeque::new(),
            stops_at: None,
            is_killed: false,
            is_expelled: false,
            busy_until: joins_at,
            polled: VecDeque::new(),
            polled_at: 0,
            turn_end: 0,
            effort: 0.0,
            processed: 0,
            committed_at: 0,
        }
    }

    pub(super) fn is_working(&self) -> bool {
        !self.polled.is_empty() || self.busy_until > self.polled_at && self.member_id.is_some()
    }

    pub(super) const fn may_join(&self, now: u32) -> bool {
        now >= self.busy_until
    }

    pub(super) const fn has_missed_poll(&self, now: u32) -> bool {
        !self.is_killed && now > self.polled_at + self.consumer.poll_seconds
    }

    pub(super) const fn join(&mut self, id: u32, now: u32) {
        (self.member_id, self.polled_at, self.committed_at) = (Some(id), now, now);
    }

    pub(super) fn leave(&mut self) {
        self.member_id = None;
        self.partitions.clear();
        self.polled.clear();
    }

    pub(super) fn commit(&mut self, topics: &mut [Topic], now: u32) {
        self.committed_at = now;
        for &(topic, number) in &self.partitions {
            let has_commits = topics[topic].has_commits;
            let partition = &mut topics[topic].partitions[number];
            // Like librdkafka, it commits only where it has processed a record.
            if has_commits && partition.position > partition.committed.or(partition.mark).unwrap_or(0) {
                (partition.committed, partition.committed_at) = (Some(partition.position), now);
                partition.finish(partition.position);
            }
        }
    }

    /// Runs for a second, in which it can process this many records.
    pub(super) fn work(&mut self, topics: &mut [Topic], records: f64, may_poll: bool, now: u32) {
        self.effort = self.effort.min(1.0) + records;
        while self.member_id.is_some() && now >= self.busy_until {
            if self.polled.is_empty() {
                self.polled_at = now;
                let is_due = now >= self.committed_at + AUTO_COMMIT_SECONDS;
                if is_due && !matches!(self.consumer.commits, Commits::Every(_)) {
                    self.commit(topics, now);
                }
                if may_poll {
                    self.poll(topics);
                }
            }
            if !self.process(topics, now) {
                break;
            }
        }

        if matches!(self.consumer.commits, Commits::Every(seconds) if now >= self.committed_at + seconds) {
            self.commit(topics, now);
        }
    }

    fn poll(&mut self, topics: &[Topic]) {
        let mut remaining = match self.consumer.commits {
            Commits::Every(_) => self.consumer.speed.ceil() as i64,
            Commits::AfterPoll => POLL_RECORDS,
            Commits::AfterBatch => i64::MAX,
        };
        let share = (remaining / self.partitions.len().max(1) as i64).max(1);

        for _ in 0..self.partitions.len() {
            let id @ (topic, number) = self.partitions[0];
            let partition = &topics[topic].partitions[number];
            if self.turn_end <= partition.position {
                let turn = if self.consumer.reads_in_order { i64::MAX } else { share };
                self.turn_end = partition.end.min(partition.position.saturating_add(turn));
            }

            let wanted =
                if partition.is_stuck { 0 } else { self.turn_end.min(partition.end) - partition.position };
            let taken = wanted.min(remaining);
            self.polled.extend((taken > 0).then_some((id, taken)));
            remaining -= taken;
            if taken < wanted {
                break;
            }
            self.partitions.rotate_left(1);
            self.turn_end = 0;
        }
    }

    /// Processes the next records of the poll, and returns whether there were any.
    fn process(&mut self, topics: &mut [Topic], now: u32) -> bool {
        let Some(((topic, number), left)) = self.polled.front_mut() else { return false };
        let records = (self.effort as i64).min(if self.consumer.has_slow_records { 1 } else { *left });
        let topic = &mut topics[*topic];
        let partition = &mut topic.partitions[*number];
        partition.position += records;
        if !topic.has_commits {
            partition.finish(partition.position);
        }

        *left -= records;
        if *left == 0 {
            self.polled.pop_front();
        }
        self.effort -= records as f64;
        self.processed += records;
        if self.consumer.has_slow_records && records > 0 && self.processed % 10 == 0 {
            self.busy_until = now + self.consumer.poll_seconds + 5;
        }
        records > 0
    }
}
