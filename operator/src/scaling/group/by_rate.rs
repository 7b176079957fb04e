//! The rule of `targetSeconds`. A group grows only if a member is about to miss the target, and shrinks only if fewer members
//! would have time to spare. Between these two, its size stays. A queue is a group whose members share all partitions.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use millrace_client::TopicPartition;
use millrace_crds::NoGain;

use super::capacity::Capacity;
use super::measure::{BusyMember, Measurements, PartitionLoad};
use crate::kafka::groups::GroupObservation;

/// The part of a member's capacity that new records may take.
pub(super) const UTILIZATION: f64 = 0.9;
/// The time in which fewer members must be able to work off a backlog, unless the target allows more.
const CATCH_UP_SECONDS: f64 = 300.0;
/// The minimum time that added members get to work off a backlog.
const CATCH_UP_MIN: Duration = Duration::from_secs(30);
/// How far a backlog is projected, because new members need time to start.
const LEAD_SECONDS: f64 = 60.0;
/// A group grows if a backlog is about to take this part of the target.
const ALARM: f64 = 1.0 / 3.0;
/// The time for new members to start, rebalance and warm up.
const SETTLING: Duration = Duration::from_secs(105);
/// Pods can start this much faster than the previous ones. Their rebalance would then end a measurement before it is complete.
const START_MARGIN: Duration = Duration::from_secs(10);
/// Jobs that have waited for this long without a measurement are too long to give one soon.
const MEASURING: Duration = Duration::from_secs(45);
/// More members are not worth it if they relieve the busiest member by less than this part of its capacity.
const RELIEF_MIN: f64 = 0.1;

/// Why the rule recommends a size.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) enum Cause {
    #[default]
    Unchanged,
    /// There are records but no members, or members but no records.
    Records,
    /// With the capacity of a member.
    Rates(f64),
    /// Records are late, and the members cannot be measured.
    Unmeasured,
    /// No member has committed for longer than the target.
    LongPoll,
    /// The group tries fewer members, because only a backlog can show their capacity.
    Probe,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Advice {
    pub(super) replicas: i32,
    /// The part of the replicas that the load still needs when the backlog has gone.
    pub(super) lasting: i32,
    pub(super) cause: Cause,
}

/// What is known about a group at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sizing<'a> {
    pub(super) target: Duration,
    pub(super) group: &'a GroupObservation,
    pub(super) measurements: &'a Measurements,
    pub(super) busy: &'a [BusyMember],
    pub(super) capacity: &'a Capacity,
    pub(super) no_gain: Option<&'a NoGain>,
    /// How long ago one of the topics has grown.
    pub(super) since_growth: Option<Duration>,
    /// The members in one pod.
    pub(super) per_pod: i32,
    pub(super) now: Instant,
}

#[derive(Debug, Clone, Default)]
pub(super) struct RateRule {
    /// The number of replicas at the last call.
    replicas: i32,
    changed_at: Option<Instant>,
    has_grown: bool,
    /// When the replicas were requested that have yet to join, and how long the previous ones have taken.
    requested_at: Option<Instant>,
    start_time: Duration,
    /// Since when replicas have been missing, across all requests.
    short_since: Option<Instant>,
    /// Whether a replica was added because of a long poll. A member that hangs or commits rarely looks the same, so only a commit
    /// during a backlog resets this flag.
    has_grown_for_poll: bool,
}

impl RateRule {
    /// Records the size that autoscaling last chose, and how many of these replicas have joined.
    pub(super) fn resize(&mut self, replicas: i32, joined: i32, now: Instant) {
        if replicas != self.replicas {
            self.requested_at = (replicas > joined).then_some(now);
            self.has_grown = (1..replicas).contains(&self.replicas);
            self.changed_at = Some(now);
            self.replicas = replicas;
        }
        self.short_since = self.short_since.or(Some(now)).filter(|_| joined < replicas);
        if let Some(requested_at) = self.requested_at.take_if(|_| joined >= replicas) {
            self.start_time = now - requested_at;
        }
    }

    pub(super) fn replicas(&self) -> i32 {
        self.replicas
    }

    fn is_settling(&self, now: Instant) -> bool {
        self.changed_at.is_some_and(|changed_at| now - changed_at < SETTLING)
    }

    fn awaits_members(&self, now: Instant) -> bool {
        self.is_settling(now) && self.has_grown
    }

    /// How many replicas the group should have. It does not grow beyond `max`.
    pub(super) fn recommend(&mut self, sizing: &Sizing<'_>, max: i32) -> Advice {
        let lasting = sizing.replicas_to_keep(max);
        let (replicas, cause) = self.choose(sizing, lasting, max);
        Advice { replicas, lasting: lasting.unwrap_or(replicas).min(replicas), cause }
    }

    fn choose(&mut self, sizing: &Sizing<'_>, lasting: Option<i32>, max: i32) -> (i32, Cause) {
        let Sizing { target, group, measurements, capacity, now, .. } = *sizing;
        let (current, is_queue) = (self.replicas, group.share.is_some());
        self.has_grown_for_poll &=
            !measurements.partitions.values().any(|load| load.advances_in_backlog(now));

        // A worker needs a job of its own. A queue keeps its busy workers, also beyond the chosen size.
        let jobs = i32::try_from(group.unread_records()).ok().filter(|_| is_queue);
        let most = jobs.map_or(max, |jobs| sizing.replicas_for(jobs).min(max));
        let grown = |replicas: i32| replicas.min(most).max(current);
        let running = if is_queue { sizing.replicas_for(group.members).max(current) } else { current };

        // A measurement continues while new pods start, so slow pods are requested before it is complete.
        let busy = Vec::from_iter(
            measurements.members_measured_within(self.start_time.saturating_sub(START_MARGIN)),
        );
        let guess = busy.iter().map(BusyMember::speed_min).sum::<f64>() / busy.len() as f64;
        let expected = capacity.expected().or((!busy.is_empty()).then_some(guess));

        match expected {
            _ if current == 0 && group.unread_records() == 0 => (0, Cause::Records),
            Some(capacity) if self.may_grow(sizing, &busy, capacity) => {
                (grown(sizing.replicas_to_grow(capacity, max)), Cause::Rates(capacity))
            }
            _ if current == 0 => (1, Cause::Records),
            _ if self.is_in_long_poll(sizing) && !self.has_grown_for_poll && current < max => {
                self.has_grown_for_poll = true;
                (current + 1, Cause::LongPoll)
            }
            _ if self.is_late_unmeasured(sizing) => (grown(running * 2), Cause::Unmeasured),
            _ if self.is_settling(now) || !measurements.knows_write_rates() => (current, Cause::Unchanged),
            _ if measurements.longest_recent_wait(now) > target => (current, Cause::Unchanged),
            _ => match (lasting, expected) {
                (Some(0), _) => (0, Cause::Records),
                (Some(lasting), Some(capacity)) => (lasting.min(current), Cause::Rates(capacity)),
                _ => {
                    let partitions = group.partitions.filter(|_| !is_queue).unwrap_or(0);
                    (next_smaller(current, sizing.replicas_for(partitions)), Cause::Probe)
                }
            },
        }
    }

    fn may_grow(&self, sizing: &Sizing<'_>, busy: &[BusyMember], capacity: f64) -> bool {
        let Sizing { target, measurements, now, .. } = *sizing;
        let is_behind = |member: &BusyMember| may_miss(target, member.lag, member.write_rate, member.speed);
        let has_waiting_job = sizing.is_measured_queue()
            && self.requested_at.is_none()
            && measurements.longest_wait(now) > target / 2;
        // After partitions are added, one member can get two busy partitions, so the group may grow before it has a backlog.
        let has_new_partitions = sizing.since_growth.is_some_and(|time| time < SETTLING);

        has_waiting_job
            || has_new_partitions
            || self.is_outrun(sizing, capacity)
            || !self.awaits_members(now) && busy.iter().any(is_behind)
    }

    /// It is not enough that one member stops committing, because a rebalance would make the others wait for that member.
    fn is_in_long_poll(&self, sizing: &Sizing<'_>) -> bool {
        let Sizing { target, group, measurements, now, .. } = *sizing;
        let is_silent = measurements.longest_wait(now) > target && measurements.silence(now) > target;
        is_silent && group.share.is_none() && !self.awaits_members(now)
    }

    /// Long jobs give no measurement, and neither do consumers that choose their partitions themselves or keep rebalancing.
    fn is_late_unmeasured(&self, sizing: &Sizing<'_>) -> bool {
        let Sizing { target, group, measurements, capacity, now, .. } = *sizing;
        let is_late = if group.share.is_some() {
            let has_workers = self.requested_at.is_none() && !self.awaits_members(now);
            has_workers && measurements.longest_wait(now) > target.max(MEASURING)
        } else {
            let mut loads = measurements.partitions.values();
            !self.is_settling(now) && loads.any(|load| load.is_late_in_backlog(target, now))
        };
        is_late && capacity.age(now).is_none_or(|age| age >= SETTLING)
    }

    /// Whether the requested replicas are about to miss the target together, although no member has shown a backlog yet.
    fn is_outrun(&self, sizing: &Sizing<'_>, capacity: f64) -> bool {
        let Sizing { target, group, measurements, now, .. } = *sizing;
        // Otherwise a lag can also mean that the members commit rarely, or that a partition has stalled.
        let is_waking = self.replicas == 0 || group.members == 0 && self.is_settling(now);
        // If pods crash or cannot be scheduled, more of them would not reduce the lag either.
        let do_pods_start = self.short_since.is_none_or(|since| now - since < SETTLING);
        let lag = (do_pods_start && (is_waking || sizing.is_measured_queue())).then(|| measurements.lag());
        let risen = measurements.risen_write_rate();

        let speed = capacity * f64::from(self.replicas.saturating_mul(sizing.per_pod));
        lag.or(risen).is_some()
            && may_miss(target, lag.unwrap_or(0.0), risen.unwrap_or_else(|| measurements.write_rate()), speed)
    }
}

impl Sizing<'_> {
    pub(super) fn replicas_for(&self, members: i32) -> i32 {
        super::replicas_for(members, self.per_pod)
    }

    /// A queue without a recent capacity tries fewer workers, and must keep them until they are measured.
    fn is_measured_queue(&self) -> bool {
        self.group.share.is_some() && self.capacity.recent(self.now).is_some()
    }

    /// The size that works off the backlog in `seconds`.
    pub(super) fn replicas_needed(&self, capacity: f64, max: i32, seconds: f64) -> i32 {
        self.fewest_replicas(capacity, max, |load, rate| speed_needed(self.target, load.lag(), rate, seconds))
    }

    /// The size that reads each record within the target, although the backlog grows until the new members have started.
    fn replicas_to_grow(&self, capacity: f64, max: i32) -> i32 {
        let total = self.measurements.risen_write_rate().unwrap_or_else(|| self.measurements.write_rate());
        let unread_part = (1.0 - capacity * f64::from(self.group.members) / total).max(0.0);
        self.fewest_replicas(capacity, max, |load, rate| {
            let time_left = self.target.saturating_sub(load.wait(self.now)).max(CATCH_UP_MIN);
            let lag = load.lag() + rate * unread_part * LEAD_SECONDS;
            speed_needed(self.target, lag, rate, time_left.as_secs_f64())
        })
    }

    /// The size of a group whose records are in time; `None` until the load and the capacity are measured.
    fn replicas_to_keep(&self, max: i32) -> Option<i32> {
        if !self.measurements.knows_write_rates() {
            return None;
        }
        if self.group.unread_records() == 0 && self.measurements.write_rate() == 0.0 {
            return Some(0);
        }
        let seconds = CATCH_UP_SECONDS.max(self.target.as_secs_f64() / 2.0);
        Some(self.replicas_needed(self.capacity.recent(self.now)?, max, seconds))
    }

    /// Each partition with its current write rate. With few records, some partitions always look busier by chance, which must
    /// not add or keep members.
    fn write_rates(&self) -> impl Iterator<Item = (&TopicPartition, &PartitionLoad, f64)> {
        let measurements = self.measurements;
        let rise = measurements.risen_write_rate().map_or(1.0, |rate| rate / measurements.write_rate());
        let topics = measurements.write_rates().into_iter();
        let averages = BTreeMap::from_iter(topics.map(|(topic, rates)| (topic, rates.average())));
        measurements.partitions.iter().map(move |(partition, load)| {
            (partition, load, load.write_rate_without_chance(averages[&partition.topic]) * rise)
        })
    }

    /// The fewest replicas with which one member could read its share of the busiest partitions, because any member may get those
    /// partitions. If no number suffices, it is the smallest number that helps most. `speed` gets a partition and its write rate.
    fn fewest_replicas(&self, capacity: f64, max: i32, speed: impl Fn(&PartitionLoad, f64) -> f64) -> i32 {
        let needs =
            self.write_rates().map(|(partition, load, rate)| (partition, speed(load, rate) / capacity));
        if self.group.share.is_some() {
            let workers = needs.map(|(_, workers)| workers).sum::<f64>().ceil() as i32;
            return self.replicas_for(workers).min(max).max(1);
        }

        let is_by_topic = self.group.assigns_by_topic();
        let mut pools = BTreeMap::<Option<&str>, Vec<f64>>::new();
        for (partition, members) in needs {
            pools.entry(is_by_topic.then_some(&partition.topic)).or_default().push(members.min(1.0));
        }
        for pool in pools.values_mut() {
            pool.sort_by(|one, other| other.total_cmp(one));
        }

        // Members also get the partitions that are not observed.
        let partitions = self.group.partitions.unwrap_or(0).unsigned_abs() as usize;
        let unobserved = partitions.saturating_sub(self.measurements.partitions.len());
        let busiest = |replicas: i32| -> f64 {
            let members = replicas.saturating_mul(self.per_pod).unsigned_abs() as usize;
            pools
                .values()
                .flat_map(|pool| pool.iter().take((pool.len() + unobserved).div_ceil(members)))
                .sum()
        };

        let least = busiest(max.max(1));
        let limit = if least < 1.0 { 1.0 } else { least + RELIEF_MIN };
        (1..max).find(|replicas| busiest(*replicas) <= limit).unwrap_or(max)
    }
}

/// Whether a backlog will take too much of the target by the time that new members could help.
fn may_miss(target: Duration, lag: f64, write_rate: f64, speed: f64) -> bool {
    lag + (write_rate - speed) * LEAD_SECONDS > speed * target.as_secs_f64() * ALARM
}

/// The records per second at which a partition has to be read, to work off its backlog in `seconds`.
fn speed_needed(target: Duration, lag: f64, write_rate: f64, seconds: f64) -> f64 {
    let excess = (lag - write_rate * target.as_secs_f64() / 2.0).max(0.0);
    write_rate / UTILIZATION + excess / seconds
}

/// The next smaller size to try: one replica less, and fewer still if the busiest member gets no more partitions that way. With
/// `useful` replicas, each partition has its own member.
fn next_smaller(replicas: i32, useful: i32) -> i32 {
    let useful = useful.max(replicas).unsigned_abs();
    let share = useful.div_ceil((replicas - 1).max(1).unsigned_abs());
    useful.div_ceil(share).cast_signed()
}
