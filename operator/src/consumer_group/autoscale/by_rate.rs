//! The rule of `targetSeconds`. A group grows only if a member is about to miss the target, and shrinks only if fewer members
//! would have time to spare. Between these two, its size stays.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::measure::{BusyMember, Measurements, PartitionLoad};
use crate::kafka::groups::GroupObservation;

/// The part of a member's capacity that new records may take.
const UTILIZATION: f64 = 0.9;
/// The time in which members should work off a backlog, unless the target allows more.
const CATCH_UP_SECONDS: f64 = 300.0;
/// How far a backlog is projected, because new members need time to start.
const LEAD_SECONDS: f64 = 60.0;
/// The time for new members to start, rebalance and warm up.
const SETTLING: Duration = Duration::from_secs(105);
/// Members that have become faster have no backlog, so only an attempt with fewer members can show their capacity.
const CAPACITY_LIFETIME: Duration = Duration::from_secs(4 * 3600);
/// More members are not worth it if they relieve the busiest member by less than this part of its capacity.
const RELIEF_MIN: f64 = 0.1;
/// A capacity is out of date if the members keep up with this multiple of it.
const OUTDATED_CAPACITY: f64 = 1.5;

#[derive(Debug, Clone, Default)]
pub(super) struct RateRule {
    measurements: Measurements,
    /// The records per second that one member can read, and when that was measured.
    pub(super) capacity: Option<(f64, Instant)>,
    /// The number of members at the last call.
    members: i32,
    changed_at: Option<Instant>,
    has_grown: bool,
    /// When a member was last about to miss the target, and the number of partitions at that time.
    last_risk: Option<(Instant, i32)>,
}

impl RateRule {
    /// How many members a group of `current` members should have. It does not grow beyond `max`.
    pub(super) fn recommend(
        &mut self,
        target: Duration,
        group: &GroupObservation,
        current: i32,
        max: i32,
        now: Instant,
    ) -> i32 {
        self.measurements.sample(group, now);
        let busy = Vec::from_iter(self.measurements.busy_members());
        self.capacity.take_if(|(_, measured_at)| now - *measured_at > CAPACITY_LIFETIME);
        if !busy.is_empty() {
            let total: f64 = busy.iter().map(|member| member.speed).sum();
            self.capacity = Some((total / busy.len() as f64, now));
        }

        if current != self.members {
            self.has_grown = (1..current).contains(&self.members);
            self.changed_at = Some(now);
            self.members = current;
        }
        let is_settling = self.changed_at.is_some_and(|changed_at| now - changed_at < SETTLING);

        // Added partitions can put two backlogs into one member, so a group that was at risk does not wait for a measurement.
        let partitions = group.partitions.unwrap_or(0);
        let mut may_grow =
            self.last_risk.is_some_and(|(at, before)| now - at < SETTLING && partitions > before);
        if busy.iter().any(|member| may_miss(target, member)) {
            self.last_risk = Some((now, partitions));
            may_grow |= !(is_settling && self.has_grown);
        }

        let loads = || self.measurements.partitions.values();
        let write_rate: f64 = loads().map(PartitionLoad::write_rate).sum();
        let longest_wait = loads().map(|load| load.wait(now)).max().unwrap_or_default();
        let is_steady = !is_settling && self.measurements.knows_write_rates();
        if is_steady && current > 0 && busy.is_empty() && longest_wait < target / 2 {
            let read_rate = self.measurements.kept_up_rate() / f64::from(current);
            self.capacity.take_if(|(capacity, _)| read_rate > *capacity * OUTDATED_CAPACITY);
        }

        // Consumers that choose their partitions themselves, or keep rebalancing, give no measurement.
        let is_measured = self.capacity.is_some_and(|(_, measured_at)| now - measured_at < SETTLING);
        let is_too_slow = loads().any(|load| load.advances_in_backlog(now) && load.wait(now) > target);

        match self.capacity {
            _ if current == 0 => i32::from(group.unread_records() > 0),
            Some((capacity, _)) if may_grow => self.members_needed(target, group, capacity, max).max(current),
            _ if !is_steady => current,
            _ if is_too_slow && !is_measured => (current * 2).min(max).max(current),
            _ if longest_wait > target => current,
            _ if group.unread_records() == 0 && write_rate == 0.0 => 0,
            Some((capacity, _)) => self.members_needed(target, group, capacity, max).min(current),
            None => next_smaller(current, partitions),
        }
    }

    /// The fewest members of which one could carry its share of the heaviest partitions, because any of them may get those.
    /// If no number suffices, it is the smallest that helps most.
    fn members_needed(&self, target: Duration, group: &GroupObservation, capacity: f64, max: i32) -> i32 {
        // The range assignor divides each topic by itself. During a rebalance, the assignor is unknown.
        let is_by_topic = matches!(group.assignor.as_str(), "range" | "");
        let mut pools = BTreeMap::<Option<&str>, Vec<f64>>::new();
        for (partition, load) in &self.measurements.partitions {
            let pool = pools.entry(is_by_topic.then_some(&partition.topic)).or_default();
            pool.push((speed_needed(target, load) / capacity).min(1.0));
        }
        for pool in pools.values_mut() {
            pool.sort_by(|one, other| other.total_cmp(one));
        }

        // Held partitions have no load, but members get them like any other.
        let partitions = group.partitions.unwrap_or(0).unsigned_abs() as usize;
        let held = partitions.saturating_sub(self.measurements.partitions.len());
        let busiest = |members: i32| -> f64 {
            let share = |pool: &[f64]| (pool.len() + held).div_ceil(members.unsigned_abs() as usize);
            pools.values().flat_map(|pool| pool.iter().take(share(pool))).sum()
        };

        let least = busiest(max.max(1));
        let limit = if least < 1.0 { 1.0 } else { least + RELIEF_MIN };
        (1..max).find(|members| busiest(*members) <= limit).unwrap_or(max)
    }
}

/// Whether a member's backlog will take more than half of the target by the time that new members could help.
fn may_miss(target: Duration, member: &BusyMember) -> bool {
    let lag = member.lag + (member.write_rate - member.speed) * LEAD_SECONDS;
    lag > member.speed * target.as_secs_f64() / 2.0
}

/// The records per second at which a partition has to be read.
fn speed_needed(target: Duration, load: &PartitionLoad) -> f64 {
    let allowed_seconds = target.as_secs_f64() / 2.0;
    let excess = (load.lag() - load.write_rate() * allowed_seconds).max(0.0);
    load.write_rate() / UTILIZATION + excess / CATCH_UP_SECONDS.max(allowed_seconds)
}

/// One member less, and without those that would not relieve the member with the most partitions.
fn next_smaller(members: i32, partitions: i32) -> i32 {
    let partitions = partitions.max(members).unsigned_abs();
    let share = partitions.div_ceil((members - 1).max(1).unsigned_abs());
    partitions.div_ceil(share).cast_signed()
}
