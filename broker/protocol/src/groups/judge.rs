//! Decides whether a group keeps up. It uses no clock, no I/O and no timestamps of records.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use super::track::{MemberKey, NONE, PATIENCE_MS, PAUSE_MIN_MS, Step, Track};
use super::trend::{Chart, Rates, Trend};
use super::{MemberSample, PartitionSample, Progress, Sample, TopicSample, Verdict, lag};
use crate::messages::group_topics::{GroupVerdict, LagPoint, OffsetRange, StoredVerdict, TopicVerdict};

/// A longer time between two samples means an outage, in which members may have been unable to commit.
const INTERVAL_MAX_MS: i64 = 35_000;
const CATCH_UP_MAX_MS: i64 = 3_600_000;
const UNUSED_AFTER_MS: i64 = 24 * 3_600_000;
/// A group whose members have had records for this long without any commit does not commit at all.
const UNCOMMITTED_MAX_MS: u32 = 3_600_000;
/// How far the stored time of the last crash may be off.
const DEPARTURE_ERROR_MAX_MS: u64 = 30_000;
/// By default, clients look for added partitions every five minutes.
const ASSIGNMENT_MAX_MS: u32 = 360_000;
const FNV_PRIME: u64 = 0x100_0000_01b3;

/// What [`judge`] remembers of one group. Its size follows the last sample.
#[derive(Debug, Clone, Default)]
pub struct History {
    sampled_ms: Option<i64>,
    /// Sorted by name.
    topics: Vec<TopicHistory>,
    /// Only members that are behind have one. The key is a hash of the assignment, so a restart keeps the trend.
    trends: Box<[(u64, Trend)]>,
    chart: Chart,
}

#[derive(Debug, Clone, Default)]
struct TopicHistory {
    name: Box<str>,
    /// Sorted by partition.
    tracks: Vec<Track>,
    rates: Rates,
    /// When a sample last had members, and when one last had a higher commit.
    members_ms: Option<i64>,
    advanced_ms: Option<i64>,
    /// For how long members have had records without any commit.
    uncommitted_ms: u32,
    /// Whether the group seems to read the records before the marks. This affects only trends.
    reads_history: bool,
    /// Whether that is so clear that these records can be late.
    reads_from_start: bool,
}

/// Adds a sample to the history, and returns the verdict on each of its topics, without a group id.
///
/// Call it at least every 30 seconds. `patience` is the group's `consumer.patience.ms`: how long records may wait for their
/// commit. Without it, the patience is a minute, or longer for a group that pauses regularly.
pub fn judge(history: &mut History, sample: &Sample, patience: Option<Duration>) -> GroupVerdict {
    let elapsed_ms = history.sampled_ms.map_or(0, |sampled_ms| sample.now_ms.saturating_sub(sampled_ms));
    if elapsed_ms < 0 {
        // A later sample has overtaken this one, whose commits would look like a rewind.
        return judge(&mut History { sampled_ms: None, ..history.clone() }, sample, patience);
    }
    history.sampled_ms = Some(sample.now_ms);

    // ACLs can hide a chart only because of the topics that the group still reads.
    if sample.topics.iter().filter(|topic| history.find(&topic.name).is_ok()).count() < history.topics.len() {
        history.chart = Chart::default();
    }

    let mut round = Round {
        sample,
        elapsed_ms: elapsed_ms.min(INTERVAL_MAX_MS) as u32,
        patience_ms: patience.map(|patience| u32::try_from(patience.as_millis()).unwrap_or(u32::MAX)),
        members: sample.members.iter().map(|member| (key(member), member)).collect(),
        owners: assignments(&sample.members),
        departed: assignments(&sample.departed),
        loads: BTreeMap::new(),
        chart: std::mem::take(&mut history.chart),
        lag: Some(0),
    };
    let mut measured: Vec<_> =
        sample.topics.iter().map(|topic| round.measure(history.take(&topic.name), topic)).collect();
    history.trends = round.follow_trends(std::mem::take(&mut history.trends));
    let topics = measured.iter_mut().map(|topic| round.judge_topic(topic)).collect();

    round.chart.finish(round.lag, round.elapsed_ms);
    history.chart = round.chart;
    history.topics.clear();
    history.topics.reserve_exact(measured.len());
    history.topics.extend(measured.into_iter().map(|topic| topic.history));
    history.topics.shrink_to_fit();
    history.topics.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    GroupVerdict { has_members: !sample.members.is_empty(), topics, ..GroupVerdict::default() }
}

/// Sorted. The partition precedes its topic, so that a search compares few names.
type Assignments<'a> = Vec<(i32, &'a str, MemberKey)>;

fn hash(text: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(text)
}

fn key(member: &MemberSample) -> MemberKey {
    (hash(&member.id) as MemberKey).max(1)
}

fn assignments(members: &[MemberSample]) -> Assignments<'_> {
    let mut all = Assignments::new();
    for member in members {
        let key = key(member);
        for (topic, indexes) in &member.partitions {
            all.extend(indexes.iter().map(|index| (*index, topic.as_str(), key)));
        }
    }
    all.sort_unstable();
    all
}

fn assignees(all: &[(i32, &str, MemberKey)], topic: &str, index: i32) -> impl Iterator<Item = MemberKey> {
    let first = all.partition_point(|assigned| (assigned.0, assigned.1) < (index, topic));
    let found = all[first..].iter().take_while(move |assigned| assigned.0 == index && assigned.1 == topic);
    found.map(|assigned| assigned.2)
}

/// One call of [`judge`].
struct Round<'a> {
    sample: &'a Sample,
    elapsed_ms: u32,
    patience_ms: Option<u32>,
    members: BTreeMap<MemberKey, &'a MemberSample>,
    owners: Assignments<'a>,
    departed: Assignments<'a>,
    loads: BTreeMap<MemberKey, Load>,
    chart: Chart,
    /// The sum over all topics, if it is known.
    lag: Option<i64>,
}

/// The partitions of one member together, or all those without an owner.
#[derive(Default)]
struct Load {
    /// A hash of the partitions.
    assignment: u64,
    lag: i64,
    read: i64,
    patience_ms: u32,
    /// Whether its records could soon be late, so that a trend is needed.
    is_slow: bool,
    has_advanced: bool,
    /// Whether it has just committed late records. Many clients read a backlog one partition after another.
    is_draining: bool,
    catch_up_ms: Option<i64>,
}

struct MeasuredTopic<'a> {
    sample: &'a TopicSample,
    history: TopicHistory,
    has_offsets: bool,
    /// In the order of the tracks.
    steps: Vec<(&'a PartitionSample, Step)>,
}

impl MeasuredTopic<'_> {
    /// Whether the members have not noticed an added partition.
    fn is_unassigned(&self, partition: &PartitionSample, track: &Track) -> bool {
        let is_unread = partition.committed.is_none() && partition.reads_from_start;
        is_unread
            && track.owners.current == 0
            && self.history.tracks.first().is_some_and(|first| first.owners.current != 0)
    }
}

impl<'a> Round<'a> {
    fn measure(&mut self, known: Option<TopicHistory>, topic: &'a TopicSample) -> MeasuredTopic<'a> {
        let elapsed_ms = if known.is_some() { self.elapsed_ms } else { 0 };
        let mut history = known.unwrap_or_else(|| TopicHistory::new(&topic.name));
        let has_offsets =
            topic.is_listed || topic.partitions.iter().any(|partition| partition.committed.is_some());
        let mut steps: Vec<_> =
            topic.partitions.iter().map(|partition| (partition, Step::default())).collect();
        steps.sort_unstable_by_key(|(partition, _)| partition.index);
        if !history
            .tracks
            .iter()
            .map(|track| track.index)
            .eq(steps.iter().map(|(partition, _)| partition.index))
        {
            let tracks = steps
                .iter()
                .map(|(partition, _)| history.track(partition.index).unwrap_or(Track::new(partition)));
            history.tracks = tracks.collect();
        }

        history.reads_from_start = topic.reads_history.unwrap_or(history.reads_from_start);
        history.reads_history |= history.reads_from_start;
        let topic_hash = hash(&topic.name);
        let has_commits =
            history.advanced_ms.is_some_and(|at_ms| self.sample.now_ms - at_ms < PAUSE_MIN_MS.into());
        for (track, (partition, step)) in history.tracks.iter_mut().zip(&mut steps) {
            let Some(readable) = partition.readable.clone() else {
                self.lag = None;
                continue;
            };
            self.follow_owner(track, &topic.name);
            if let Some(offset) = history.reads_from_start.then_some(0).or(partition.counted_from) {
                track.count_from(offset.min(readable.end));
            }
            *step = track.measure(partition, readable.clone(), has_offsets, elapsed_ms);
            if partition.is_part_of_queue() {
                continue;
            }
            let has_reader = track.owners.current != 0
                || if partition.is_queue { topic.has_members } else { has_commits && !topic.has_members };
            if has_reader && !track.is_waiting() && step.read == 0 {
                track.pauses.add_steady(elapsed_ms);
            }

            history.rates.count(step.read, step.written);
            self.chart.rates.count(step.read, step.written);
            history.reads_from_start |= step.reads_from_start && topic.reads_history.is_none();
            history.reads_history |= step.reads_history;
            history.advanced_ms = step.advanced_after_ms.map(|_| self.sample.now_ms).or(history.advanced_ms);

            let records = lag(Progress::Committed(partition.committed.unwrap_or(readable.start)), readable);
            self.lag = self.lag.map(|total| total.saturating_add(records));
            if has_offsets {
                let counts_all = track.mark == NONE || history.reads_history;
                let unread = if counts_all { records } else { (track.end - step.next).max(0) };
                let load = self.loads.entry(track.owners.current).or_default();
                let partition_hash = topic_hash ^ ((track.index as u64) << 1) ^ u64::from(counts_all);
                load.assignment = (load.assignment ^ partition_hash).wrapping_mul(FNV_PRIME);
                load.add(track, step, unread, track.patience_ms(self.patience_ms));
            }
        }

        if has_offsets {
            history.uncommitted_ms = 0;
        } else if topic.has_members && history.tracks.iter().any(Track::is_waiting) {
            history.uncommitted_ms = history.uncommitted_ms.saturating_add(elapsed_ms);
        }
        history.rates.finish(elapsed_ms);
        history.members_ms = topic.has_members.then_some(self.sample.now_ms).or(history.members_ms);
        MeasuredTopic { sample: topic, history, has_offsets, steps }
    }

    fn follow_owner(&self, track: &mut Track, topic: &'a str) {
        let previous = track.owners.current;
        let owner = assignees(&self.owners, topic, track.index).next().unwrap_or(0);
        track.owners.follow(owner, self.elapsed_ms, track.patience_ms(self.patience_ms));

        for member in assignees(&self.departed, topic, track.index).filter(|member| *member != previous) {
            track.owners.depart(member);
        }
        if previous != 0 && previous != owner && !self.members.contains_key(&previous) {
            track.owners.depart(previous);
        }

        track.grace_ms = track.grace_ms.saturating_sub(self.elapsed_ms);
        if owner != 0 && owner != previous {
            track.await_first_commit();
        }
    }

    fn follow_trends(&mut self, known: Box<[(u64, Trend)]>) -> Box<[(u64, Trend)]> {
        let mut known = BTreeMap::from_iter(known);
        let trends = self.loads.values_mut().filter(|load| load.is_slow).filter_map(|load| {
            let period_ms = load.patience_ms.max(PATIENCE_MS).into();
            let key = load.assignment;
            let mut trend = known.remove(&key).or_else(|| load.has_advanced.then(Trend::default))?;
            if load.has_advanced {
                trend.add(load.lag, load.read, self.sample.now_ms, period_ms);
            }
            load.catch_up_ms = trend.catch_up_ms(self.sample.now_ms, period_ms);
            Some((key, trend))
        });
        trends.collect()
    }

    fn judge_topic(&self, topic: &mut MeasuredTopic<'_>) -> TopicVerdict {
        let mut judged = TopicVerdict {
            name: topic.sample.name.clone(),
            code: Verdict::Unused as i8,
            ..TopicVerdict::default()
        };
        if let Some(rates) = topic.history.rates.per_second() {
            judged.has_rates = true;
            (judged.read_per_second, judged.written_per_second) = rates;
        }

        for (at, (partition, step)) in topic.steps.iter().enumerate() {
            let mut track = topic.history.tracks[at];
            if partition.is_part_of_queue() {
                // The first track is that of the whole queue.
                track.pauses = topic.history.tracks[0].pauses;
            }
            let load = self.loads.get(&track.owners.current);
            if load.is_some_and(|load| load.is_draining) {
                track.grace_ms = track.patience_ms(self.patience_ms);
            }
            let is_joining = track.verdict == Verdict::NoMembers && topic.sample.has_members;
            if is_joining || partition.is_blocked || partition.is_held {
                track.await_first_commit();
            }
            let catch_up_ms = load.and_then(|load| load.catch_up_ms);
            let verdict = self.decide(topic, partition, &track, catch_up_ms);
            if partition.readable.is_some() {
                track.verdict = verdict;
                topic.history.tracks[at] = track;
            }
            if partition.is_part_of_queue() && !matches!(verdict, Verdict::Stalled | Verdict::Blocked) {
                continue;
            }

            if verdict != Verdict::Unused {
                judged.wait_ms = judged.wait_ms.max(track.wait_ms().into());
                let has_start = partition.committed.is_some() || partition.reads_from_start;
                // A guess from the samples does not end the risk after a stored mark.
                let reads_history = topic
                    .sample
                    .reads_history
                    .unwrap_or(topic.history.reads_from_start && partition.mark.is_none());
                if !has_start && !reads_history {
                    let range = |offsets| OffsetRange::new(track.index, offsets);
                    judged.endangered.extend(track.endangered(partition).map(range));
                    judged.before_marks.extend(track.before_mark(partition).map(range));
                }
            }
            let code = verdict as i8;
            judged.partitions =
                if code > judged.code { 1 } else { judged.partitions + i32::from(code == judged.code) };
            let catch_up_ms = catch_up_ms.filter(|_| verdict == Verdict::CatchingUp).unwrap_or(-1);
            let rank = (code, catch_up_ms, i64::from(track.still_ms));
            if rank > (judged.code, judged.catch_up_ms, judged.still_ms) {
                (judged.code, judged.catch_up_ms, judged.still_ms) = rank;
                (judged.partition, judged.offset, judged.is_held) =
                    (track.index, step.next, partition.is_held);
                judged.is_unassigned = topic.is_unassigned(partition, &track);
                judged.is_beyond_end = partition.is_beyond_end;
                judged.client = self
                    .members
                    .get(&track.owners.current)
                    .map(|owner| owner.client.clone())
                    .unwrap_or_default();
            }
        }
        judged
    }

    /// The verdict on one partition. The first match decides.
    fn decide(
        &self,
        topic: &MeasuredTopic<'_>,
        partition: &PartitionSample,
        track: &Track,
        catch_up_ms: Option<i64>,
    ) -> Verdict {
        let Some(readable) = &partition.readable else { return Verdict::Unknown };
        let patience_ms = track.patience_ms(self.patience_ms);
        let has_members = topic.sample.has_members;
        let is_crashing = track.owners.are_crashing();
        let age_ms = |at_ms: Option<i64>| at_ms.map_or(i64::MAX, |at_ms| self.sample.now_ms - at_ms);

        let idle_ms = topic.sample.commit_age_ms.unwrap_or(0).min(age_ms(topic.history.members_ms));
        let is_idle = !topic.has_offsets || idle_ms > UNUSED_AFTER_MS.max(2 * i64::from(patience_ms));
        if is_idle && !has_members && !is_crashing && !topic.sample.is_listed {
            return Verdict::Unused;
        }
        if partition.is_beyond_end {
            return Verdict::Unknown;
        }
        if !track.is_waiting() {
            // The records before a mark count as lag, and so do running jobs.
            let has_lag = match partition.committed {
                Some(finished) => partition.is_queue && finished < readable.end,
                None => !readable.is_empty(),
            };
            return match (has_lag, track.is_mark_provisional) {
                (false, _) => Verdict::CaughtUp,
                (true, false) => Verdict::KeepingUp,
                (true, true) => Verdict::NotMeasured,
            };
        }
        if !topic.has_offsets {
            return if is_crashing { Verdict::Crashing } else { Verdict::NoOffsets };
        }

        if track.wait_ms() <= patience_ms {
            let may_have_committed = !partition.is_queue
                && topic
                    .sample
                    .commit_age_ms
                    .map_or(partition.committed.is_some(), |age_ms| age_ms <= patience_ms.into());
            let may_be_read = may_have_committed
                || topic.history.members_ms.is_some()
                || track.has_advanced
                || patience_ms > PATIENCE_MS;
            return if self.sample.is_rebalancing {
                Verdict::Rebalancing
            } else if track.is_measured {
                Verdict::KeepingUp
            } else if may_be_read {
                Verdict::NotMeasured
            } else {
                Verdict::NoMembers
            };
        }
        if partition.is_blocked || partition.is_held {
            return Verdict::Blocked;
        }
        if !is_crashing && track.still_ms <= ASSIGNMENT_MAX_MS && topic.is_unassigned(partition, track) {
            return Verdict::Rebalancing;
        }

        // Members that crash on one partition can advance in the others.
        let keeps_crashing = is_crashing && (!has_members || track.verdict == Verdict::Crashing);
        if !keeps_crashing && (track.still_ms <= patience_ms || track.grace_ms > 0) {
            return match (catch_up_ms, track.verdict) {
                _ if track.is_replaying() => Verdict::FallingBehind,
                (Some(..=CATCH_UP_MAX_MS), _) | (None, Verdict::CatchingUp) => Verdict::CatchingUp,
                (Some(_), _) | (None, Verdict::FallingBehind) => Verdict::FallingBehind,
                (None, _) => Verdict::NotMeasured,
            };
        }

        // Consumers that assign partitions by hand are no members, but they commit in the other partitions.
        let has_readers =
            has_members || age_ms(topic.history.advanced_ms) < patience_ms.min(track.still_ms / 2).into();
        match (is_crashing, has_readers) {
            (true, _) => Verdict::Crashing,
            (false, true) => Verdict::Stalled,
            (false, false) => Verdict::NoMembers,
        }
    }
}

impl Load {
    fn add(&mut self, track: &Track, step: &Step, unread: i64, patience_ms: u32) {
        // A partition that ends just before it is late counts too, because the next one has no commit yet.
        let is_draining =
            step.advanced_after_ms.is_some_and(|wait_ms| wait_ms.max(track.wait_ms()) > patience_ms / 4 * 3);
        self.lag = self.lag.saturating_add(unread);
        self.read = self.read.saturating_add(step.read);
        self.patience_ms = self.patience_ms.max(patience_ms);
        self.is_slow |= is_draining || track.wait_ms() >= patience_ms / 5;
        self.has_advanced |= step.advanced_after_ms.is_some();
        self.is_draining |= is_draining;
    }
}

impl TopicHistory {
    fn new(name: &str) -> Self {
        Self { name: name.into(), ..Self::default() }
    }

    fn track(&self, index: i32) -> Option<Track> {
        self.tracks.binary_search_by_key(&index, |track| track.index).ok().map(|at| self.tracks[at])
    }
}

impl History {
    fn find(&self, name: &str) -> Result<usize, usize> {
        self.topics.binary_search_by(|topic| (*topic.name).cmp(name))
    }

    fn take(&mut self, name: &str) -> Option<TopicHistory> {
        let at = self.find(name).ok()?;
        Some(std::mem::replace(&mut self.topics[at], TopicHistory::new(name)))
    }

    /// The topics that members have recently left without any commit. Keep them in the samples, because nothing else shows
    /// that the group reads them.
    pub fn abandoned_topics(&self) -> impl Iterator<Item = &str> {
        let abandoned = self.topics.iter().filter(|topic| {
            topic.tracks.iter().all(|track| track.committed == NONE)
                && topic.tracks.iter().any(|track| track.owners.departures > 0 || track.owners.current != 0)
        });
        abandoned.map(|topic| &*topic.name)
    }

    /// Sets [`PartitionSample::after_mark`].
    pub fn add_marks(&self, topic: &mut TopicSample) {
        let known = self.find(&topic.name).ok().map(|at| &self.topics[at]);
        if topic.reads_history.unwrap_or(known.is_some_and(|known| known.reads_from_start)) {
            return;
        }
        for partition in topic.partitions.iter_mut().filter(|partition| partition.committed.is_none()) {
            let mark = partition.counted_from.or_else(|| Some(known?.track(partition.index)?.mark));
            partition.after_mark = mark.filter(|mark| *mark > 0);
        }
    }

    /// Whether a partition has had its owner for long enough that it has applied its `auto.offset.reset`.
    #[must_use]
    pub fn has_started(&self, topic: &str, index: i32) -> bool {
        self.find(topic).is_ok_and(|at| self.topics[at].track(index).is_some_and(|track| track.has_started()))
    }

    /// Whether members have had records of this topic for an hour, and have committed none.
    #[must_use]
    pub fn never_commits(&self, topic: &str) -> bool {
        self.find(topic).is_ok_and(|at| self.topics[at].uncommitted_ms >= UNCOMMITTED_MAX_MS)
    }

    /// The lag and the rates in all topics together for each of the last 60 minutes, the oldest first.
    #[must_use]
    pub fn chart(&self) -> Vec<LagPoint> {
        self.chart.points()
    }

    /// What another coordinator needs to continue with a topic. `None` if `stored` is close enough, as it always is for a
    /// healthy group with steady commits.
    #[must_use]
    pub fn to_store(&self, topic: &str, stored: &StoredVerdict, wall_ms: i64) -> Option<StoredVerdict> {
        let tracks = &self.topics[self.find(topic).ok()?].tracks;
        let mut next = StoredVerdict {
            pause_ms: tracks
                .iter()
                .map(|track| track.pauses.last_ms)
                .filter(|ms| *ms > PATIENCE_MS)
                .max()
                .unwrap_or(0),
            learned_patience_ms: tracks.iter().map(|track| track.pauses.learned_ms).max().unwrap_or(0),
            ..StoredVerdict::default()
        };
        // A group that was never seen to read has no members before any record is late.
        let is_late = |track: &&Track| track.verdict != Verdict::NoMembers || track.wait_ms() > PATIENCE_MS;
        let bad = tracks.iter().filter(|track| track.verdict.is_problem()).filter(is_late);
        if let Some(worst) = bad.rev().max_by_key(|track| (track.verdict, track.wait_ms())) {
            (next.code, next.partition, next.committed) = (worst.verdict as i8, worst.index, worst.committed);
            (next.mark, next.is_mark_provisional) = (worst.mark, worst.is_mark_provisional);
            (next.wait_ms, next.departures, next.timestamp_ms) =
                (worst.wait_ms(), worst.owners.departures.into(), wall_ms);
            if worst.verdict == Verdict::Crashing {
                next.departure_timestamp_ms = wall_ms - i64::from(worst.owners.since_departure_ms);
            }
        }

        let is_close = |one: u32, other: u32| one.abs_diff(other) <= one.max(other) / 4;
        let is_same_problem = match Verdict::from_code(next.code) {
            Verdict::FallingBehind => is_close(next.wait_ms, stored.wait_ms),
            _ => {
                (next.partition, next.committed, next.mark)
                    == (stored.partition, stored.committed, stored.mark)
            }
        };
        let is_current = next.code == stored.code
            && is_same_problem
            && next.departure_timestamp_ms.abs_diff(stored.departure_timestamp_ms) <= DEPARTURE_ERROR_MAX_MS
            && is_close(next.pause_ms, stored.pause_ms)
            && is_close(next.learned_patience_ms, stored.learned_patience_ms);
        (!is_current).then_some(next)
    }

    /// Continues from [`History::to_store`] of another coordinator. Does nothing if the topic has been judged here.
    pub fn resume(&mut self, topic: &TopicSample, stored: &StoredVerdict, wall_ms: i64) {
        let Err(at) = self.find(&topic.name) else { return };
        let mut tracks: Vec<_> = topic.partitions.iter().map(Track::new).collect();
        tracks.sort_unstable_by_key(|track| track.index);
        for track in &mut tracks {
            (track.pauses.last_ms, track.pauses.learned_ms) = (stored.pause_ms, stored.learned_patience_ms);
        }

        let verdict = Verdict::from_code(stored.code);
        match tracks.iter_mut().find(|track| verdict.is_problem() && track.index == stored.partition) {
            Some(track) if verdict == Verdict::FallingBehind => {
                (track.verdict, track.previous_ms) = (verdict, stored.wait_ms)
            }
            Some(track) if track.committed == stored.committed => {
                let since_ms = |at_ms: i64| wall_ms.saturating_sub(at_ms).clamp(0, u32::MAX.into()) as u32;
                let wait_ms = stored.wait_ms.saturating_add(since_ms(stored.timestamp_ms));
                (track.verdict, track.noted, track.running_ms, track.still_ms) =
                    (verdict, i64::MAX, wait_ms, wait_ms);
                (track.mark, track.is_mark_provisional) = (stored.mark, stored.is_mark_provisional);
                track.owners.departures = stored.departures.try_into().unwrap_or(0);
                if stored.departure_timestamp_ms > 0 {
                    track.owners.since_departure_ms = since_ms(stored.departure_timestamp_ms);
                }
            }
            _ => {}
        }
        self.topics.reserve_exact(1);
        self.topics.insert(at, TopicHistory { tracks, ..TopicHistory::new(&topic.name) });
    }
}
