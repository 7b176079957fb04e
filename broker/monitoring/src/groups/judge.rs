//! Decides whether a group keeps up. It uses no clock, no I/O and no timestamps of records.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use millrace_protocol::messages::group_topics::{GroupVerdict, OffsetRange, TopicVerdict};

use super::history::{History, TopicHistory};
use super::rates::{Chart, is_slow};
use super::track::{Commits, MemberKey, NONE, PATIENCE_MS, PAUSE_MIN_MS, Step, Track};
use super::trend::Trend;
use super::{MemberSample, PartitionSample, Progress, Sample, TopicSample, Verdict, lag};

/// A longer time between two samples means an outage, in which members may have been unable to commit.
const INTERVAL_MAX_MS: i64 = 35_000;
const UNUSED_AFTER_MS: i64 = 24 * 3_600_000;
/// By default, clients look for added partitions every five minutes.
const ASSIGNMENT_MAX_MS: u32 = 360_000;
/// The limit for the `max.poll.interval.ms` that a verdict allows for. A longer interval would hide a member that hangs.
const POLL_MAX_MS: u32 = 600_000;
/// The period of the trend equals the patience, up to this limit. Otherwise a patience of hours would delay the verdict by
/// further hours.
const PERIOD_MAX_MS: u32 = 300_000;

/// How long a group with this patience can be without members and commits before it is `unused`.
#[must_use]
pub fn unused_after_ms(patience_ms: i64) -> i64 {
    UNUSED_AFTER_MS.max(patience_ms.saturating_mul(2))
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
    let is_first = history.sampled_ms.replace(sample.now_ms).is_none();

    // ACLs can hide a chart only because of the topics that the group still reads.
    if sample.topics.iter().filter(|topic| history.find(&topic.name).is_ok()).count() < history.topics.len() {
        history.chart = Chart::default();
    }

    let mut round = Round {
        sample,
        elapsed_ms: elapsed_ms.min(INTERVAL_MAX_MS) as u32,
        patience_ms: patience.map(|patience| u32::try_from(patience.as_millis()).unwrap_or(u32::MAX)),
        poll_ms: sample.members.iter().map(|member| member.poll_interval_ms).max().unwrap_or(0),
        ages_ms: std::mem::take(&mut history.ages_ms),
        was_late: history.trend.is_some(),
        has_offsets: sample.topics.iter().any(TopicSample::has_offsets),
        members: sample.members.iter().map(|member| (key(member), member)).collect(),
        owners: assignments(&sample.members),
        departed: assignments(&sample.departed),
        busy_ms: BTreeMap::new(),
        chart: std::mem::take(&mut history.chart),
        lag: Some(0),
    };
    let mut measured: Vec<_> =
        sample.topics.iter().map(|topic| round.measure(history.take(&topic.name), topic)).collect();
    measured.iter_mut().for_each(|topic| round.follow_commits(topic));
    history.trend = round.follow_trend(history.trend.take(), &mut measured);
    let topics =
        measured.iter_mut().map(|topic| round.judge_topic(topic, history.trend.as_deref())).collect();

    // The members in the first sample may have joined long ago, unless other members have just left.
    let new_age_ms = if is_first && sample.departed.is_empty() { u32::MAX } else { 0 };
    let age_ms = |member| round.age_ms(member).map_or(new_age_ms, |ms| ms.saturating_add(round.elapsed_ms));
    let ages_ms = round.members.keys().map(|member| (*member, age_ms(*member)));
    history.ages_ms = ages_ms.collect();
    round.chart.finish(round.lag, round.elapsed_ms);
    history.chart = round.chart;
    history.topics.clear();
    history.topics.reserve_exact(measured.len());
    history.topics.extend(measured.into_iter().map(|topic| topic.history));
    history.topics.shrink_to_fit();
    history.topics.sort_unstable_by(|one, other| one.name.cmp(&other.name));

    let has_enough_partitions =
        |topic: &TopicSample| topic.has_members && topic.partitions.len() >= sample.members.len();
    let are_too_many = !sample.is_rebalancing && !sample.topics.iter().any(has_enough_partitions);
    let idle_members =
        if are_too_many { sample.members.iter().filter(|member| member.is_idle()).count() as i32 } else { 0 };
    GroupVerdict { has_members: !sample.members.is_empty(), topics, idle_members, ..GroupVerdict::default() }
}

/// Sorted. The partition precedes its topic, so that a search compares few names.
type Assignments<'a> = Vec<(i32, &'a str, MemberKey)>;

fn key(member: &MemberSample) -> MemberKey {
    (BuildHasherDefault::<DefaultHasher>::default().hash_one(&member.id) as MemberKey).max(1)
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

/// Whether a commit without a member is a reset. Consumers with `assign()` send the same request, but they repeat it.
fn is_stopped(history: &TopicHistory, has_recent_commits: bool) -> bool {
    let is_unread = |track: &Track| matches!(track.verdict, Verdict::NoMembers | Verdict::Unused);
    let is_read_by_hand = history.commits_by_hand > u8::from(!has_recent_commits);
    !is_read_by_hand && (history.members_ms.is_some() || history.tracks.iter().any(is_unread))
}

/// One call of [`judge`].
struct Round<'a> {
    sample: &'a Sample,
    elapsed_ms: u32,
    patience_ms: Option<u32>,
    /// The longest `max.poll.interval.ms` of the members.
    poll_ms: u32,
    /// The age of each member at the last sample.
    ages_ms: Vec<(MemberKey, u32)>,
    /// Whether the last sample had late records.
    was_late: bool,
    /// Whether the group has commits in any topic.
    has_offsets: bool,
    members: BTreeMap<MemberKey, &'a MemberSample>,
    owners: Assignments<'a>,
    departed: Assignments<'a>,
    /// The greatest [`Step::busy_ms`] of each member that has committed. All partitions without an owner count as one member.
    busy_ms: BTreeMap<MemberKey, u32>,
    chart: Chart,
    /// The sum over all topics, if it is known.
    lag: Option<i64>,
}

struct MeasuredTopic<'a> {
    sample: &'a TopicSample,
    history: TopicHistory,
    commits: Commits,
    /// 0 for the first sample of the topic.
    elapsed_ms: u32,
    begins_history: bool,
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

    /// The tracks that make up the lag of the group.
    fn counted(&self) -> impl Iterator<Item = &Track> + Clone {
        let counts = self.commits == Commits::Here && !self.sample.is_dropped;
        let tracks = self.history.tracks.iter().zip(&self.steps);
        tracks
            .filter(move |(_, (partition, _))| counts && !partition.is_part_of_queue())
            .map(|(track, _)| track)
    }

    /// Whether a new member may skip records of a partition.
    fn may_skip(&self, partition: &PartitionSample) -> bool {
        // A guess from the samples does not end the risk after a stored mark.
        let guess = self.history.reads_from_start && partition.mark.is_none();
        partition.committed.is_none()
            && !partition.reads_from_start
            && !self.sample.reads_history.unwrap_or(guess)
    }
}

impl<'a> Round<'a> {
    fn measure(&mut self, known: Option<TopicHistory>, topic: &'a TopicSample) -> MeasuredTopic<'a> {
        let elapsed_ms = if known.is_some() { self.elapsed_ms } else { 0 };
        let mut history = known.unwrap_or_else(|| TopicHistory::new(&topic.name));
        let commits = match (topic.has_offsets(), self.has_offsets) {
            (true, _) => Commits::Here,
            (false, true) => Commits::InOtherTopics,
            (false, false) => Commits::Nowhere,
        };

        let mut steps = Vec::from_iter(topic.partitions.iter().map(|partition| (partition, Step::default())));
        steps.sort_unstable_by_key(|(partition, _)| partition.index);
        let partitions = || steps.iter().map(|(partition, _)| *partition);
        if !history.tracks.iter().map(|track| track.index).eq(partitions().map(|partition| partition.index)) {
            let tracks =
                partitions().map(|partition| history.track(partition.index).unwrap_or(Track::new(partition)));
            (history.tracks, history.uncommitted_ms) = (tracks.collect(), 0);
        }

        let now_ms = self.sample.now_ms;
        history.reads_from_start = topic.reads_history.unwrap_or(history.reads_from_start);
        history.reads_history |= history.reads_from_start;
        let has_commits = history.advanced_ms.is_some_and(|at_ms| now_ms - at_ms < PAUSE_MIN_MS.into());
        let has_moved = history.tracks.iter().zip(&steps).any(|(track, (partition, _))| {
            let is_comparable =
                track.committed != NONE && !partition.is_queue && partition.readable.is_some();
            is_comparable && partition.committed.is_some_and(|committed| committed != track.committed)
        });
        history.is_reset = (has_moved || history.is_reset)
            && self.is_without_members(topic, &history)
            && (!has_moved || is_stopped(&history, has_commits));
        let has_lost = history.losses.have_grown(topic);
        for (track, (partition, step)) in history.tracks.iter_mut().zip(&mut steps) {
            let Some(readable) = partition.readable.clone() else {
                self.lag = None;
                continue;
            };
            self.follow_owner(track, &topic.name, commits);
            if let Some(offset) = history.reads_from_start.then_some(0).or(partition.counted_from) {
                track.count_from(offset.min(readable.end));
            }
            let has_jumped = track.follow_deletion(partition.committed, readable.start, has_lost);
            *step = track.measure(partition, readable.clone(), commits, elapsed_ms);
            if partition.is_part_of_queue() {
                continue;
            }

            let has_reader = track.owners.current != 0
                || if partition.is_queue { topic.has_members } else { has_commits && !topic.has_members };
            if has_reader && !track.is_waiting() && step.read == 0 {
                track.pauses.add_steady(elapsed_ms);
            }
            if let Some(busy_ms) = step.busy_ms {
                let greatest = self.busy_ms.entry(track.owners.current).or_default();
                (*greatest, history.advanced_ms) = (busy_ms.max(*greatest), Some(now_ms));
            }
            history.reads_from_start |= step.reads_from_start && topic.reads_history.is_none();

            let read = if history.is_reset || has_jumped { 0 } else { step.read };
            history.rates.count(read, step.written);
            if !topic.is_dropped {
                let records =
                    lag(Progress::Committed(partition.committed.unwrap_or(readable.start)), readable);
                self.lag = self.lag.map(|total| total.saturating_add(records));
                self.chart.rates.count(read, step.written);
            }
        }

        let is_blocked = topic.partitions.iter().any(|partition| partition.is_blocked);
        if commits == Commits::Here {
            history.uncommitted_ms = 0;
        } else if topic.has_members
            && !is_blocked
            && !self.was_late
            && history.tracks.iter().any(Track::is_waiting)
        {
            // Members with a backlog in another topic may not have started to read this topic yet.
            history.uncommitted_ms = history.uncommitted_ms.saturating_add(elapsed_ms);
        }
        let commits_by_hand =
            history.commits_by_hand.saturating_add((history.advanced_ms == Some(now_ms)).into());
        history.commits_by_hand =
            if topic.has_members || !self.departed.is_empty() { 0 } else { commits_by_hand };
        history.rates.finish(elapsed_ms);
        history.losses.follow(topic, history.rates.per_second().is_some_and(is_slow), now_ms);
        history.members_ms = topic.has_members.then_some(now_ms).or(history.members_ms);
        let begins_history = !history.reads_history && steps.iter().any(|(_, step)| step.reads_history);
        history.reads_history |= begins_history;
        MeasuredTopic { sample: topic, history, commits, elapsed_ms, begins_history, steps }
    }

    /// Whether no member can have committed since the last sample.
    fn is_without_members(&self, topic: &TopicSample, history: &TopicHistory) -> bool {
        let last_sample_ms = self.sample.now_ms - i64::from(self.elapsed_ms);
        !topic.has_members
            && self.departed.is_empty()
            && history.members_ms.is_none_or(|at_ms| at_ms < last_sample_ms)
    }

    fn age_ms(&self, member: MemberKey) -> Option<u32> {
        self.ages_ms.binary_search_by_key(&member, |(member, _)| *member).ok().map(|at| self.ages_ms[at].1)
    }

    fn follow_owner(&self, track: &mut Track, topic: &'a str, commits: Commits) {
        let previous = track.owners.current;
        let owner = assignees(&self.owners, topic, track.index).next().unwrap_or(0);
        track.owners.since_departure_ms = track.owners.since_departure_ms.saturating_add(self.elapsed_ms);

        // The previous owner comes first, because it may be old, and an old member counts only as the first to leave.
        let gone = (previous != 0 && !self.members.contains_key(&previous)).then_some(previous);
        let seen = [previous, track.owners.last_departed];
        let unseen = assignees(&self.departed, topic, track.index).filter(|member| !seen.contains(member));
        for member in gone.into_iter().chain(unseen) {
            track.owners.depart(member, self.age_ms(member).unwrap_or(0));
        }
        // The coordinator has reported the others, and may report this one only with the next sample.
        track.owners.last_departed = gone.unwrap_or(track.owners.last_departed);

        track.owners.follow(owner, commits, self.elapsed_ms, track.patience_ms(self.patience_ms));
        if track.owners.is_new() {
            track.await_first_commit();
        }
    }

    /// Updates each partition's track with the commits that its owner has made in all topics.
    fn follow_commits(&self, topic: &mut MeasuredTopic<'_>) {
        let reads_history = topic.history.reads_history;
        for (track, (partition, step)) in topic.history.tracks.iter_mut().zip(&topic.steps) {
            let Some(readable) = &partition.readable else { continue };
            let busy_ms = self.busy_ms.get(&track.owners.current).copied();
            track.follow_commits(busy_ms, topic.elapsed_ms, track.patience_ms(self.patience_ms));
            let is_joining = track.verdict == Verdict::NoMembers && topic.sample.has_members;
            // Without members, the commits in other partitions may be those of other consumers.
            if partition.is_blocked || !topic.sample.has_members {
                track.idle_ms = track.still_ms;
            }
            if is_joining || partition.is_blocked {
                track.await_first_commit();
            }

            if track.silent_ms == 0 || track.owners.is_new() {
                let next = if track.mark != NONE && reads_history { readable.start } else { step.next };
                track.settled_lag = (readable.end - next).max(0);
            }
        }
    }

    /// The trend of the lag in the topics that have had late records since it began. `None` if no record is late.
    fn follow_trend(
        &self,
        known: Option<Box<Trend>>,
        topics: &mut [MeasuredTopic<'_>],
    ) -> Option<Box<Trend>> {
        let is_late = |track: &Track| track.wait_ms() > track.patience_ms(self.patience_ms);
        for topic in &mut *topics {
            topic.history.is_in_trend =
                topic.history.is_in_trend && self.was_late || topic.counted().any(is_late);
        }
        let mut tracks =
            topics.iter().filter(|topic| topic.history.is_in_trend).flat_map(MeasuredTopic::counted);
        let late = tracks.clone().filter(|track| is_late(track));
        let period_ms =
            late.map(|track| track.patience_ms(self.patience_ms)).max()?.clamp(PATIENCE_MS, PERIOD_MAX_MS);

        // When the group is first seen to read older records, they are added to its lag. The trend starts again, because this
        // rise does not mean that the group falls behind.
        let mut trend =
            known.filter(|_| !topics.iter().any(|topic| topic.begins_history)).unwrap_or_default();
        let members = self.sample.members.iter().filter(|member| !member.is_idle()).count() as u32;
        trend.await_commits(self.elapsed_ms, period_ms);
        trend.follow_members(members, self.elapsed_ms, period_ms);
        let late_member = self.sample.departed.iter().find(|member| member.has_missed_poll);
        let missed_ms = late_member.map(|member| member.poll_interval_ms);
        trend.follow_polls(missed_ms, if members > 0 { self.elapsed_ms } else { 0 });

        let lag = tracks.clone().map(|track| track.settled_lag).fold(0, i64::saturating_add);
        let worst = tracks.clone().map(|track| track.verdict).max();
        if missed_ms.is_some() || worst > Some(Verdict::FallingBehind) {
            trend.interrupt(missed_ms.is_none() && worst == Some(Verdict::NoMembers));
        } else if tracks.all(|track| track.silent_ms < trend.round_ms) {
            trend.add(lag, members, self.sample.now_ms, period_ms);
        }
        Some(trend)
    }

    fn judge_topic(&self, topic: &mut MeasuredTopic<'_>, trend: Option<&Trend>) -> TopicVerdict {
        let rates = topic.history.rates.per_second();
        let (read_per_second, written_per_second) = rates.unwrap_or_default();
        let mut judged = TopicVerdict {
            name: topic.sample.name.clone(),
            code: Verdict::Unused as i8,
            has_rates: rates.is_some(),
            read_per_second,
            written_per_second,
            is_dropped: topic.sample.is_dropped,
            missed_poll_ms: trend.map_or(0, |trend| trend.missed_poll_ms),
            partition_count: topic.steps.len() as i32,
            ..TopicVerdict::default()
        };
        // A consumer that commits only in its other topics keeps these offsets elsewhere.
        let has_risk = !(topic.commits == Commits::InOtherTopics && topic.history.never_commits());

        let mut worst = (Verdict::Unused, 0, 0);
        for (at, (partition, step)) in topic.steps.iter().enumerate() {
            let mut track = topic.history.tracks[at];
            if partition.is_part_of_queue() {
                // The first track is that of the whole queue.
                track.pauses = topic.history.tracks[0].pauses;
            }
            let verdict =
                self.decide(topic, partition, &track, trend.map(|trend| trend.verdict).unwrap_or_default());
            if partition.readable.is_some() {
                track.verdict = verdict;
                topic.history.tracks[at] = track;
            }
            let is_hidden =
                partition.is_part_of_queue() && !matches!(verdict, Verdict::Stalled | Verdict::Blocked);
            if is_hidden || verdict == Verdict::Unused {
                judged.partitions += i32::from(!is_hidden && worst.0 == Verdict::Unused);
                continue;
            }

            judged.wait_ms = judged.wait_ms.max(track.wait_ms().into());
            if topic.may_skip(partition) {
                let range = |offsets| OffsetRange::new(track.index, offsets);
                judged.endangered.extend(track.endangered(partition).filter(|_| has_risk).map(range));
                judged.before_marks.extend(track.before_mark(partition).map(range));
            }

            let patience_ms = track.patience_ms(self.patience_ms);
            judged.partitions =
                if verdict > worst.0 { 1 } else { judged.partitions + i32::from(verdict == worst.0) };
            judged.is_assigned_by_hand |= topic.history.commits_by_hand > 1
                && !partition.is_queue
                && topic
                    .history
                    .advanced_ms
                    .is_some_and(|at_ms| self.sample.now_ms - at_ms <= patience_ms.into());
            let rank =
                (verdict, if verdict > Verdict::FallingBehind { 0 } else { track.wait_ms() }, track.still_ms);
            if rank > worst {
                worst = rank;
                (judged.code, judged.partition, judged.offset) = (verdict as i8, track.index, step.next);
                judged.is_beyond_end = partition.is_beyond_end;
                (judged.still_ms, judged.is_in_poll) = (track.still_ms.into(), track.silent_ms > patience_ms);
                judged.is_unassigned = topic.is_unassigned(partition, &track);
                let owner = self.members.get(&track.owners.current);
                judged.client = owner.map(|owner| owner.client.clone()).unwrap_or_default();
            }
        }
        judged.catch_up_ms =
            trend.filter(|_| worst.0 == Verdict::CatchingUp).and_then(Trend::catch_up_ms).unwrap_or(-1);
        judged.is_resuming =
            worst.0 == Verdict::FallingBehind && trend.is_some_and(|trend| trend.is_resuming);

        judged.is_overtaken = worst.0 <= Verdict::CatchingUp && topic.history.losses.is_overtaken;
        if judged.is_overtaken {
            (judged.code, judged.catch_up_ms) = (Verdict::FallingBehind as i8, -1);
        }
        judged
    }

    /// The verdict on one partition. The first match decides.
    fn decide(
        &self,
        topic: &MeasuredTopic<'_>,
        partition: &PartitionSample,
        track: &Track,
        trend: Verdict,
    ) -> Verdict {
        let Some(readable) = &partition.readable else { return Verdict::Unknown };
        let patience_ms = track.patience_ms(self.patience_ms);
        let has_members = topic.sample.has_members;
        let is_crashing = track.owners.are_crashing();
        let age_ms = |at_ms: Option<i64>| at_ms.map_or(i64::MAX, |at_ms| self.sample.now_ms - at_ms);

        let idle_ms = topic.sample.commit_age_ms.unwrap_or(0).min(age_ms(topic.history.members_ms));
        let is_idle = match topic.commits {
            Commits::Here => idle_ms > unused_after_ms(patience_ms.into()),
            _ => !(topic.sample.is_dormant && track.is_waiting()),
        };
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
        if topic.commits != Commits::Here {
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
        if partition.is_blocked {
            return Verdict::Blocked;
        }
        if topic.history.is_reset {
            return Verdict::NoMembers;
        }
        if !is_crashing && track.still_ms <= ASSIGNMENT_MAX_MS && topic.is_unassigned(partition, track) {
            return Verdict::Rebalancing;
        }

        // A member may be working on one poll. Members that crash on one partition can advance in the others.
        let may_poll =
            has_members && !is_crashing && self.patience_ms.is_none() && track.skipped_ms <= patience_ms / 2;
        let is_polling = may_poll && track.silent_ms <= self.poll_ms.min(POLL_MAX_MS);
        let keeps_crashing = is_crashing && (!has_members || track.verdict == Verdict::Crashing);
        if !keeps_crashing && (is_polling || track.skipped_ms.saturating_add(track.silent_ms) <= patience_ms)
        {
            return trend;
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
