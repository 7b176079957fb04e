//! Measures how fast a group's partitions are written, and how fast its members read while they have a backlog. Only offsets
//! count, and the timestamps of records play no part.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use millrace_client::TopicPartition;

use crate::kafka::groups::{GroupObservation, Position, STABLE, StartedJobs};
use crate::kafka::monitor::WriteRates;
use crate::kafka::topics::count;

/// The time over which a write rate is measured.
const WRITE_WINDOW: Duration = Duration::from_secs(60);
/// A rise of the write rate must last for three polls, so that a single batch does not look like one.
const RISE_WINDOW: Duration = Duration::from_secs(14);
/// A shorter interval follows a late reconcile, and has the records of a whole poll.
const RISE_INTERVAL_MIN: Duration = Duration::from_secs(4);
/// A write rate has risen if it is this multiple of its average.
const RISE_MIN: f64 = 1.25;
/// The time over which a member's speed is measured. A commit is seen up to one poll late, so a short time is inexact.
const SPEED_WINDOW: Duration = Duration::from_secs(120);
const SPEED_WINDOW_MIN: Duration = Duration::from_secs(30);
/// Two polls give a first guess of a member's speed.
const GUESS_WINDOW_MIN: Duration = Duration::from_secs(10);
/// Long jobs are measured for up to this time.
const JOB_WINDOW_MAX: Duration = Duration::from_secs(3600);
/// A read rate must be measured for at least this long before it is used to add partitions.
pub(super) const RATE_WINDOW_MIN: Duration = Duration::from_secs(60);
/// The time between two polls of the monitor.
const POLL_SECONDS: f64 = 5.0;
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

    fn growth(&self) -> f64 {
        self.0.front().zip(self.last()).map_or(0, |((_, first), last)| last - first) as f64
    }

    fn per_second(&self) -> f64 {
        self.growth() / self.span().max(SAMPLE_INTERVAL_MIN).as_secs_f64()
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
    /// The jobs of a queue that run, or pause before a retry. They do not wait for a worker.
    started: i64,
    /// The records that were committed since the previous sample.
    advance: i64,
    /// When the oldest of these records was first seen.
    advance_seen_at: Option<Instant>,
    /// An end offset that the group has yet to reach, and when it was seen.
    awaited: (Instant, i64),
    /// How long the previous such offset has waited.
    last_wait: Duration,
}

impl PartitionLoad {
    /// In records per second.
    pub(super) fn write_rate(&self) -> f64 {
        self.ends.per_second()
    }

    /// The topic's `average` if the write rate is within four standard deviations of it, for records with random keys.
    pub(super) fn write_rate_without_chance(&self, average: f64) -> f64 {
        let deviation = (average / WRITE_WINDOW.as_secs_f64()).sqrt();
        if (self.write_rate() - average).abs() <= 4.0 * deviation { average } else { self.write_rate() }
    }

    pub(super) fn lag(&self) -> f64 {
        self.ends.last().map_or(0, |end| (end - self.next - self.started).max(0)) as f64
    }

    /// The oldest record without a commit has waited at least this long.
    pub(super) fn wait(&self, now: Instant) -> Duration {
        now - self.awaited.0
    }

    /// The longer of the current and the previous wait. Unlike [`Self::wait`], it does not keep returning to zero during a
    /// backlog.
    fn recent_wait(&self, now: Instant) -> Duration {
        self.wait(now).max(self.last_wait)
    }

    pub(super) fn is_late_in_backlog(&self, target: Duration, now: Instant) -> bool {
        self.advances_in_backlog(now) && self.wait(now) > target
    }

    /// A partition that does not advance may be stalled, and its member idle.
    pub(super) fn advances_in_backlog(&self, now: Instant) -> bool {
        self.advance > 0 && self.has_backlog(now)
    }

    fn has_backlog(&self, now: Instant) -> bool {
        self.ends.0.iter().any(|(at, end)| *end > self.next + self.started && now - *at >= BACKLOG_AGE)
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
    /// The time over which the speed is measured.
    pub(super) span: Duration,
}

impl BusyMember {
    /// The speed if the first commit was seen a whole poll late.
    pub(super) fn speed_min(&self) -> f64 {
        self.speed * self.span.as_secs_f64() / (self.span.as_secs_f64() + POLL_SECONDS)
    }

    /// The speed if the last commit was seen a whole poll late.
    pub(super) fn speed_max(&self) -> f64 {
        self.speed * self.span.as_secs_f64() / (self.span.as_secs_f64() - POLL_SECONDS)
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Measurements {
    sampled_at: Option<Instant>,
    /// The sum of all offsets in the last sample.
    offsets: i128,
    pub(super) partitions: BTreeMap<TopicPartition, PartitionLoad>,
    /// The records that were written to all partitions since the first sample.
    written: i64,
    recent_writes: Samples,
    /// The workers of a queue, which share one assignment.
    workers: Option<i32>,
    /// The last report of all brokers. One that fails must not turn running jobs into a backlog.
    started_jobs: Option<StartedJobs>,
    /// The first unfinished job in each partition of a queue.
    start_offsets: BTreeMap<TopicPartition, i64>,
    /// The records that each member has committed since its backlog began, by its assignment.
    commits: BTreeMap<Vec<TopicPartition>, Samples>,
    /// The records that each member has committed in each of its topics, with or without a backlog.
    reads: BTreeMap<Vec<TopicPartition>, BTreeMap<Arc<str>, Samples>>,
    committed_at: Option<Instant>,
    /// The last known number of partitions, and when that number last rose.
    partition_count: Option<i32>,
    pub(super) grown_at: Option<Instant>,
    /// Since when the group has had members and no rebalance.
    stable_since: Option<Instant>,
}

impl Measurements {
    pub(super) fn sample(&mut self, group: &GroupObservation, now: Instant) {
        let positions = group.positions.values();
        let offsets = positions.flat_map(|it| [it.end, it.committed.unwrap_or(0)]).map(i128::from).sum();
        match self.sampled_at.map(|before| now - before) {
            Some(interval) if interval < SAMPLE_INTERVAL_MIN => return,
            // A reconcile between two polls repeats the last observation, which would look like a pause of the producers.
            Some(interval) if offsets == self.offsets && interval.as_secs_f64() < POLL_SECONDS => return,
            // The brokers were unreachable, probably also for the members.
            Some(interval) if interval > WRITE_WINDOW => *self = Self::default(),
            _ => {}
        }

        (self.sampled_at, self.offsets) = (Some(now), offsets);
        if let Some(count) = group.partitions
            && self.partition_count.replace(count).is_some_and(|before| (1..count).contains(&before))
        {
            self.grown_at = Some(now);
        }

        self.sample_queue(group);
        let group = &*pooled(group);
        self.sample_partitions(group, now);
        if self.recent_writes.0.back().is_none_or(|(at, _)| now - *at >= RISE_INTERVAL_MIN) {
            self.recent_writes.push(now, self.written, RISE_WINDOW);
        }
        self.sample_members(group, now);
        self.sample_reads(group, now);
    }

    /// Discards the measurements of the members, for example because they run a new version of the application.
    pub(super) fn forget_members(&mut self) {
        self.commits.clear();
        self.reads.clear();
    }

    fn sample_queue(&mut self, group: &GroupObservation) {
        let Some(share) = &group.share else { return };
        self.started_jobs = share.started_jobs.or(self.started_jobs);

        // Jobs that retention has deleted look finished.
        let was_overtaken = group.counted().any(|(partition, position)| {
            self.start_offsets.get(partition).is_some_and(|offset| *offset < position.start)
        });
        let offsets = group
            .counted()
            .filter_map(|(partition, position)| Some((partition.clone(), position.committed?)));
        self.start_offsets = offsets.collect();
        if self.workers.replace(group.members) != Some(group.members) || was_overtaken {
            self.forget_members();
        }
    }

    /// The unfinished jobs that do not wait for a worker. Apache Kafka reports none, so each worker counts as having one.
    fn jobs_not_waiting(&self) -> i64 {
        let Some(workers) = self.workers.map(i64::from) else { return 0 };
        let StartedJobs { running, retrying } =
            self.started_jobs.unwrap_or(StartedJobs { running: workers, retrying: 0 });
        // The brokers do not say which retries pause, but an idle worker would have taken the others.
        if running < workers.max(1) { running + retrying } else { running }
    }

    fn sample_partitions(&mut self, group: &GroupObservation, now: Instant) {
        let mut before = std::mem::take(&mut self.partitions);
        for (partition, position) in group.counted() {
            let end = position.end;
            // A smaller end means that the log was truncated or created again.
            let known = before.remove(partition).filter(|load| load.ends.last() <= Some(end));
            let new = PartitionLoad {
                ends: Samples::default(),
                next: end,
                started: 0,
                advance: 0,
                advance_seen_at: None,
                awaited: (now, end),
                last_wait: Duration::ZERO,
            };
            let mut load = known.unwrap_or(new);

            // Where the start is unknown, the members may never read the records from before the first sample.
            let next =
                if group.knows_start(partition, position) { end - position.unread() } else { load.next };
            // If retention has deleted a member's next records, its offset jumps ahead although it has read nothing.
            let was_overtaken = group.knows_start(partition, position) && load.next < position.start;
            load.advance = if was_overtaken { 0 } else { (next - load.next).max(0) };
            let oldest = load.ends.0.iter().find(|(_, end)| load.advance > 0 && *end > load.next);
            (load.advance_seen_at, load.next) = (oldest.map(|(at, _)| *at), next);
            if load.advance > 0 {
                self.committed_at = Some(now);
            }

            load.started = self.jobs_not_waiting();
            self.written = self.written.saturating_add(end - load.ends.last().unwrap_or(end));
            load.ends.push(now, end, WRITE_WINDOW);
            if next + load.started >= load.awaited.1 {
                (load.last_wait, load.awaited) = (load.wait(now), (now, end));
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

            // A member that empties one partition after another has its backlog where it does not advance, as with a stalled
            // partition. But it now commits records that its previous commit had left out.
            let previous =
                self.commits.get(assignment).and_then(|commits| commits.0.back()).map(|(at, _)| *at);
            let seen_at = loads.clone().filter_map(|load| load.advance_seen_at).min();
            let is_in_turn =
                previous.zip(seen_at).is_some_and(|(previous, seen_at)| seen_at + BACKLOG_AGE <= previous)
                    && loads.clone().any(|load| load.has_backlog(now));

            if let Some(workers) = self.workers.filter(|_| loads.clone().any(|load| load.has_backlog(now))) {
                // Workers that began together also finish together, so the window covers two jobs of each.
                let finished = self.commits.entry(assignment.clone()).or_default();
                let seconds =
                    (2.0 * f64::from(workers) / finished.per_second()).min(JOB_WINDOW_MAX.as_secs_f64());
                let window = Duration::from_secs_f64(seconds).max(SPEED_WINDOW);
                finished.push(now, finished.last().unwrap_or(0).saturating_add(records), window);
            } else if !group.is_complete() && loads.clone().count() < assignment.len() {
                // The member may be reading a partition that cannot be observed.
                self.commits.remove(assignment);
            } else if is_in_turn || loads.clone().any(|load| load.advances_in_backlog(now)) {
                let commits = self.commits.entry(assignment.clone()).or_default();
                commits.push(now, commits.last().unwrap_or(0).saturating_add(records), SPEED_WINDOW);
            } else if records > 0 || self.workers.is_some() {
                self.commits.remove(assignment);
            }
        }
    }

    /// Samples a member only when it has committed or has nothing to read, so that rare commits give an exact rate too.
    fn sample_reads(&mut self, group: &GroupObservation, now: Instant) {
        let is_stable = group.state == STABLE && group.members > 0;
        self.stable_since = self.stable_since.or(Some(now)).filter(|_| is_stable);
        self.reads.retain(|assignment, _| is_stable && group.assignments.contains(assignment));

        for assignment in group.assignments.iter().filter(|_| is_stable) {
            let known = |partition| Some((partition, self.partitions.get(partition)?));
            let loads: Vec<(&TopicPartition, &PartitionLoad)> = assignment.iter().filter_map(known).collect();
            if loads.is_empty() {
                continue;
            }
            let is_exact = loads.iter().any(|(_, load)| load.advance > 0)
                || loads.iter().all(|(_, load)| load.lag() == 0.0);

            let topics = self.reads.entry(assignment.clone()).or_default();
            for loads in loads.chunk_by(|(one, _), (next, _)| one.topic == next.topic) {
                let reads = topics.entry(Arc::clone(&loads[0].0.topic)).or_default();
                let records: i64 = loads.iter().map(|(_, load)| load.advance).sum();
                if is_exact {
                    reads.push(now, reads.last().unwrap_or(0).saturating_add(records), SPEED_WINDOW);
                }
            }
        }
    }

    /// The members that have partitions.
    pub(super) fn working_members(&self) -> i32 {
        self.workers.unwrap_or_else(|| count(self.reads.len()))
    }

    /// The time that the samples in `reads` cover, or zero if the next sample is overdue.
    fn current_span(&self, reads: &Samples) -> Duration {
        if self.sampled_at.is_some_and(|now| reads.is_overdue(now)) { Duration::ZERO } else { reads.span() }
    }

    /// The shortest time over which a member's commits are measured.
    pub(super) fn read_span(&self) -> Duration {
        self.reads
            .values()
            .flat_map(BTreeMap::values)
            .map(|reads| self.current_span(reads))
            .min()
            .unwrap_or_default()
    }

    /// The records per second that all members read together. A member with a backlog is measured only from the start of that
    /// backlog.
    pub(super) fn total_read_rate(&self) -> Option<f64> {
        let rates = self.reads.iter().map(|(assignment, topics)| {
            let busy = self.commits.get(assignment).filter(|commits| commits.span() >= SPEED_WINDOW_MIN);
            busy.map_or_else(|| topics.values().map(Samples::per_second).sum(), Samples::per_second)
        });
        (self.read_span() >= SPEED_WINDOW_MIN).then(|| rates.sum())
    }

    /// The records per second that are read of each topic whose members are all measured.
    pub(super) fn read_rates(&self) -> BTreeMap<Arc<str>, f64> {
        let mut rates = BTreeMap::<&Arc<str>, Option<f64>>::new();
        for (topic, reads) in self.reads.values().flatten() {
            let sum = rates.entry(topic).or_insert(Some(0.0));
            *sum = sum
                .filter(|_| self.current_span(reads) >= RATE_WINDOW_MIN)
                .map(|sum| sum + reads.per_second());
        }
        rates.into_iter().filter_map(|(topic, rate)| Some((Arc::clone(topic), rate?))).collect()
    }

    /// Whether all members have had a backlog for the whole time over which they are measured.
    pub(super) fn is_saturated(&self) -> bool {
        let saturated = self.commits.values().filter(|commits| commits.span() >= SPEED_WINDOW).count();
        saturated > 0 && saturated == self.reads.len()
    }

    /// The members that have worked on a backlog for long enough to know their speed.
    pub(super) fn busy_members(&self) -> impl Iterator<Item = BusyMember> {
        self.members_measured_within(Duration::ZERO)
    }

    /// The members that will be among [`Self::busy_members`] within `time`, with their speed so far.
    pub(super) fn members_measured_within(&self, time: Duration) -> impl Iterator<Item = BusyMember> {
        let span_min = SPEED_WINDOW_MIN.saturating_sub(time).max(GUESS_WINDOW_MIN);
        let members = self.workers.unwrap_or(1);
        let (copies, members) = (members.unsigned_abs() as usize, f64::from(members));
        let measured = self
            .commits
            .iter()
            .filter(move |(_, commits)| commits.span() >= span_min && commits.growth() >= members);
        measured.flat_map(move |(assignment, commits)| {
            let loads = assignment.iter().filter_map(|partition| self.partitions.get(partition));
            let member = BusyMember {
                speed: commits.per_second() / members,
                write_rate: loads.clone().map(PartitionLoad::write_rate).sum::<f64>() / members,
                lag: loads.map(PartitionLoad::lag).sum::<f64>() / members,
                span: commits.span(),
            };
            std::iter::repeat_n(member, copies)
        })
    }

    /// The records per second that an average member can read at least, because it has done so. Its first commit may have been
    /// seen a poll late, and its first record may have begun earlier.
    pub(super) fn proven_speed(&self) -> Option<f64> {
        let begun = f64::from(self.workers.unwrap_or(1));
        let reads = self.reads.values().flat_map(BTreeMap::values);
        let total: f64 = reads
            .map(|reads| (reads.growth() - begun).max(0.0) / (reads.span().as_secs_f64() + POLL_SECONDS))
            .sum();
        (self.read_span() >= SPEED_WINDOW_MIN).then(|| total / f64::from(self.working_members()))
    }

    pub(super) fn write_rate(&self) -> f64 {
        self.partitions.values().map(PartitionLoad::write_rate).sum()
    }

    /// The write rate of the last polls, if it was clearly above [`Self::write_rate`] in each of them.
    pub(super) fn risen_write_rate(&self) -> Option<f64> {
        let samples = &self.recent_writes.0;
        let intervals = samples.iter().zip(samples.iter().skip(1));
        let mut rates = Vec::from_iter(
            intervals
                .map(|((from, before), (to, after))| (after - before) as f64 / (*to - *from).as_secs_f64()),
        );
        rates.sort_by(f64::total_cmp);

        // The rise may have begun within the first poll, so the result leaves out the lowest rate.
        let (lowest, others) = rates.split_first().filter(|(_, others)| others.len() >= 2)?;
        (*lowest > self.write_rate() * RISE_MIN).then(|| others.iter().sum::<f64>() / others.len() as f64)
    }

    pub(super) fn lag(&self) -> f64 {
        self.partitions.values().map(PartitionLoad::lag).sum()
    }

    pub(super) fn write_rates(&self) -> BTreeMap<Arc<str>, WriteRates> {
        let mut topics = BTreeMap::<Arc<str>, WriteRates>::new();
        for (partition, load) in &self.partitions {
            topics.entry(Arc::clone(&partition.topic)).or_default().0.push(load.write_rate());
        }
        topics
    }

    pub(super) fn longest_wait(&self, now: Instant) -> Duration {
        self.partitions.values().map(|load| load.wait(now)).max().unwrap_or_default()
    }

    pub(super) fn longest_recent_wait(&self, now: Instant) -> Duration {
        self.partitions.values().map(|load| load.recent_wait(now)).max().unwrap_or_default()
    }

    /// The time for which the members have had their partitions without a commit from any of them.
    pub(super) fn silence(&self, now: Instant) -> Duration {
        self.stable_since.map_or(Duration::ZERO, |since| now - self.committed_at.unwrap_or(since).max(since))
    }

    pub(super) fn has_recent_commit(&self, now: Instant) -> bool {
        self.committed_at.is_some_and(|at| now - at < SPEED_WINDOW)
    }

    /// Whether the write rates cover their whole window.
    pub(super) fn knows_write_rates(&self) -> bool {
        self.partitions.values().all(|load| load.ends.span() >= WRITE_WINDOW)
    }
}

/// Turns a queue into one partition with one assignment, because any worker takes any job. A consumer group stays as it is.
fn pooled(group: &GroupObservation) -> Cow<'_, GroupObservation> {
    if group.share.is_none() {
        return Cow::Borrowed(group);
    }

    // The sum of the offsets jumps when a partition appears or is missing. Another number then starts a new measurement.
    let pool = TopicPartition::new("", count(group.counted().count()));
    let end = group.counted().map(|(_, position)| position.end).sum();
    let position = Position { committed: Some(end - group.unread_records()), end, ..Position::default() };
    Cow::Owned(GroupObservation {
        state: if group.members > 0 { STABLE.to_owned() } else { String::new() },
        members: group.members,
        assignments: [vec![pool.clone()]].into(),
        positions: [(pool, position)].into(),
        share: group.share.clone(),
        ..GroupObservation::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_that_retention_has_deleted_do_not_count_as_read() {
        let advance = |start: i64| {
            let (mut measurements, began) = (Measurements::default(), Instant::now());
            for (second, start, committed) in [(0, 0, 100), (5, start, 5000)] {
                let position =
                    Position { start, committed: Some(committed), end: 9000, ..Position::default() };
                let positions = [(TopicPartition::new("t", 0), position)].into();
                let group = GroupObservation { positions, ..GroupObservation::default() };
                measurements.sample(&group, began + Duration::from_secs(second));
            }
            measurements.partitions.values().map(|load| load.advance).sum::<i64>()
        };
        assert_eq!((advance(0), advance(4990)), (4900, 0));
    }

    #[test]
    fn a_reconcile_between_two_polls_does_not_hide_a_rise() {
        let (mut measurements, began) = (Measurements::default(), Instant::now());
        for second in (0..=75_i64).filter(|second| second % 5 == 0 || *second == 69) {
            // The rate rises from 3 to 12 records per second after a minute.
            let polled = second / 5 * 5;
            let position = Position { end: 3 * polled + 9 * (polled - 60).max(0), ..Position::default() };
            let positions = [(TopicPartition::new("t", 0), position)].into();
            let group = GroupObservation { positions, ..GroupObservation::default() };
            measurements.sample(&group, began + Duration::from_secs(second.unsigned_abs()));
        }
        assert_eq!(measurements.risen_write_rate(), Some(12.0));
    }
}
