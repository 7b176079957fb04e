//! The rule of `targetSeconds`. A group grows only if a member is about to miss the target, and shrinks only if fewer members
//! would have time to spare. Between these two, its size stays.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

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
/// The time for new members to start, rebalance and warm up.
const SETTLING: Duration = Duration::from_secs(105);
/// More members are not worth it if they relieve the busiest member by less than this part of its capacity.
const RELIEF_MIN: f64 = 0.1;

/// Why the rule recommends a size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Cause {
    #[default]
    Unchanged,
    /// There are records but no members, or members but no records.
    Records,
    Rates,
    /// Records are late, and the members cannot be measured.
    Unmeasured,
    /// No member has committed for longer than the target.
    LongPoll,
    /// The group tries fewer members, because only a backlog can show their capacity.
    Probe,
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
    /// Whether a replica was added because of a long poll. A member that hangs or commits rarely looks the same, so only a commit
    /// during a backlog resets this flag.
    has_grown_for_poll: bool,
}

impl RateRule {
    /// Records the size that autoscaling last chose.
    pub(super) fn resize(&mut self, replicas: i32, now: Instant) {
        if replicas != self.replicas {
            self.has_grown = (1..replicas).contains(&self.replicas);
            self.changed_at = Some(now);
            self.replicas = replicas;
        }
    }

    pub(super) fn replicas(&self) -> i32 {
        self.replicas
    }

    pub(super) fn is_settling(&self, now: Instant) -> bool {
        self.changed_at.is_some_and(|changed_at| now - changed_at < SETTLING)
    }

    /// How many replicas the group should have. It does not grow beyond `max`.
    pub(super) fn recommend(&mut self, sizing: &Sizing<'_>, max: i32) -> (i32, Cause) {
        let Sizing { target, group, measurements, now, .. } = *sizing;
        let (current, is_settling) = (self.replicas, self.is_settling(now));
        let awaits_members = is_settling && self.has_grown;

        // After partitions are added, one member can get two busy partitions, so the group may grow before it has a backlog.
        let may_grow = sizing.since_growth.is_some_and(|time| time < SETTLING)
            || !awaits_members && sizing.busy.iter().any(|member| may_miss(target, member));

        let loads = || measurements.partitions.values();
        let is_late = measurements.longest_wait(now) > target;
        // The group does not grow if only one member stops committing, because a rebalance would make the others wait for that
        // member.
        let is_in_long_poll = is_late && measurements.silence(now) > target && !awaits_members;
        self.has_grown_for_poll &= !loads().any(|load| load.advances_in_backlog(now));

        // Consumers that choose their partitions themselves, or keep rebalancing, give no measurement.
        let is_measured = sizing.capacity.age(now).is_some_and(|age| age < SETTLING);
        let is_too_slow = loads().any(|load| load.is_late_in_backlog(target, now));

        let time_left =
            |load: &PartitionLoad| target.saturating_sub(load.wait(now)).max(CATCH_UP_MIN).as_secs_f64();
        match sizing.capacity.latest() {
            _ if current == 0 => (i32::from(group.unread_records() > 0), Cause::Records),
            Some(capacity) if may_grow => {
                (sizing.replicas_needed(capacity, max, time_left).max(current), Cause::Rates)
            }
            _ if is_in_long_poll && !self.has_grown_for_poll && current < max => {
                self.has_grown_for_poll = true;
                (current + 1, Cause::LongPoll)
            }
            _ if is_settling || !measurements.knows_write_rates() => (current, Cause::Unchanged),
            _ if is_too_slow && !is_measured => ((current * 2).min(max).max(current), Cause::Unmeasured),
            _ if is_late => (current, Cause::Unchanged),
            _ if group.unread_records() == 0 && measurements.write_rate() == 0.0 => (0, Cause::Records),
            Some(capacity) => (sizing.replicas_to_keep(capacity, max).min(current), Cause::Rates),
            None => (next_smaller(current, sizing.replicas_for(group.partitions.unwrap_or(0))), Cause::Probe),
        }
    }
}

impl Sizing<'_> {
    pub(super) fn replicas_for(&self, members: i32) -> i32 {
        super::replicas_for(members, self.per_pod)
    }

    /// `seconds` is the time that is allowed for a partition's backlog.
    pub(super) fn replicas_needed(
        &self,
        capacity: f64,
        max: i32,
        seconds: impl Fn(&PartitionLoad) -> f64,
    ) -> i32 {
        self.fewest_replicas(capacity, max, |_, load| {
            speed_needed(self.target, load.lag(), load.write_rate(), seconds(load))
        })
    }

    /// The size of a group whose records are in time. With few records, some partitions always look busier by chance, and would
    /// keep the members that a backlog has brought.
    fn replicas_to_keep(&self, capacity: f64, max: i32) -> i32 {
        let seconds = CATCH_UP_SECONDS.max(self.target.as_secs_f64() / 2.0);
        let topics = self.measurements.write_rates();
        let averages = BTreeMap::from_iter(topics.iter().map(|(topic, rates)| (&**topic, rates.average())));
        self.fewest_replicas(capacity, max, |topic, load| {
            speed_needed(self.target, load.lag(), load.write_rate_without_chance(averages[topic]), seconds)
        })
    }

    /// The fewest replicas with which one member could read its share of the busiest partitions, because any member may get those
    /// partitions. If no number suffices, it is the smallest number that helps most.
    fn fewest_replicas(&self, capacity: f64, max: i32, speed: impl Fn(&str, &PartitionLoad) -> f64) -> i32 {
        let is_by_topic = self.group.assigns_by_topic();
        let mut pools = BTreeMap::<Option<&str>, Vec<f64>>::new();
        for (partition, load) in &self.measurements.partitions {
            let pool = pools.entry(is_by_topic.then_some(&partition.topic)).or_default();
            pool.push((speed(&partition.topic, load) / capacity).min(1.0));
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

/// Whether a member's backlog will take more than half of the target by the time that new members could help.
fn may_miss(target: Duration, member: &BusyMember) -> bool {
    let lag = member.lag + (member.write_rate - member.speed) * LEAD_SECONDS;
    lag > member.speed * target.as_secs_f64() / 2.0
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
