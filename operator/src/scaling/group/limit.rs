//! Names what keeps a group from meeting `targetSeconds`, for the condition ScalingLimited.

use std::time::{Duration, Instant};

use super::by_rate::{Sizing, UTILIZATION};
use super::measure::{BusyMember, PartitionLoad};
use super::{explain_slowdown, per_second};
use crate::kafka::monitor::WriteRates;
use crate::model::problem::Problem;

const MEMBERS_MISSING: &str = "MembersMissing";
const NO_GAIN: &str = "NoGain";
const HOT_PARTITION: &str = "HotPartition";
const MAX_REPLICAS: &str = "MaxReplicas";
const PARTITIONS: &str = "Partitions";
const BACKLOG: &str = "Backlog";
const SLOWER_SINCE_ROLLOUT: &str = "SlowerSinceRollout";
const UNUSED_PARTITIONS: &str = "UnusedPartitions";
const REASONS: [&str; 8] = [
    MEMBERS_MISSING,
    NO_GAIN,
    SLOWER_SINCE_ROLLOUT,
    UNUSED_PARTITIONS,
    HOT_PARTITION,
    MAX_REPLICAS,
    PARTITIONS,
    BACKLOG,
];
const UNMEASURED: &str = "records are late, and the members' speed is not known";

/// The time for pods to be scheduled, pull their image and join.
const JOIN_TIMEOUT: Duration = Duration::from_secs(180);
/// How far a backlog is projected to see whether it will miss the target.
const WARNING_SECONDS: f64 = 300.0;
/// A backlog that ends within this time needs no attention.
const RECOVERY_SECONDS: f64 = 1800.0;
/// How long a limit is reported without being confirmed. This covers a rebalance or a restart of the operator, after which the
/// members are measured again.
const LIFETIME: Duration = Duration::from_secs(120);
/// How long a message is kept. Otherwise its figures would change the status at each poll.
const MESSAGE_LIFETIME: Duration = Duration::from_secs(120);
/// Twice the time in which producers with default settings notice added partitions.
const PRODUCER_REFRESH: Duration = Duration::from_secs(600);

#[derive(Debug, Clone)]
struct Shown {
    problem: Problem,
    written_at: Instant,
    confirmed_at: Instant,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Limit {
    shown: Option<Shown>,
    /// Since when the group has had fewer members than its replicas should have.
    short_since: Option<Instant>,
}

impl Limit {
    pub(super) fn resume(reason: &str, message: &str, now: Instant) -> Self {
        let problem =
            REASONS.into_iter().find(|known| *known == reason).map(|reason| Problem::new(reason, message));
        let shown = problem.map(|problem| Shown { problem, written_at: now, confirmed_at: now });
        Self { shown, short_since: now.checked_sub(JOIN_TIMEOUT).filter(|_| reason == MEMBERS_MISSING) }
    }

    pub(super) fn get(&self) -> Option<&Problem> {
        self.shown.as_ref().map(|shown| &shown.problem)
    }

    pub(super) fn forget(&mut self) {
        self.shown = None;
    }

    /// `replicas` is the size of the workload.
    pub(super) fn update(&mut self, sizing: &Sizing<'_>, replicas: i32, max_replicas: i32) {
        let Sizing { group, measurements, now, .. } = *sizing;

        // Consumers that choose their partitions themselves commit without being members.
        let is_unlisted = group.members == 0 && measurements.has_recent_commit(now);
        let is_short = group.members < replicas.saturating_mul(sizing.per_pod) && !is_unlisted;
        self.short_since = self.short_since.or(Some(now)).filter(|_| is_short);

        // The message has the old number of partitions, and the rebalance delays the next measurement.
        if measurements.grown_at == Some(now) {
            self.shown.take_if(|shown| [MAX_REPLICAS, UNUSED_PARTITIONS].contains(&shown.problem.reason));
            if let Some(shown) = self.shown.as_mut().filter(|shown| shown.problem.reason == PARTITIONS) {
                let partitions = group.partitions.unwrap_or(0);
                shown.problem.message =
                    format!("the group has {partitions} partitions now, and is measured again");
                shown.written_at = now;
                return;
            }
        }

        let wait = measurements.longest_recent_wait(now);
        let Some(problem) = self.find(sizing, wait > sizing.target, replicas, max_replicas) else {
            let is_in_time = measurements.knows_write_rates() && wait < sizing.target / 2;
            self.shown.take_if(|shown| is_in_time || now - shown.confirmed_at >= LIFETIME);
            return;
        };

        self.shown.take_if(|shown| {
            let is_first_number =
                shown.problem.message.starts_with(UNMEASURED) && sizing.capacity.latest().is_some();
            shown.problem.reason != problem.reason
                || is_first_number
                || now - shown.written_at >= MESSAGE_LIFETIME
        });
        self.shown.get_or_insert(Shown { problem, written_at: now, confirmed_at: now }).confirmed_at = now;
    }

    fn find(&self, sizing: &Sizing<'_>, is_late: bool, replicas: i32, max_replicas: i32) -> Option<Problem> {
        let Sizing { group, target, now, .. } = *sizing;
        // A short measurement can make a member look too slow, so records must also have been seen to wait.
        let is_overloaded = sizing.measurements.longest_recent_wait(now) > target / 2
            && sizing.busy.iter().any(|member| stays_late(target, member));

        if (is_late || is_overloaded) && self.short_since.is_some_and(|since| now - since >= JOIN_TIMEOUT) {
            let message = format!(
                "{replicas} replicas were requested, but only {} have joined the group; see the Events of the workload and \
                 its pods",
                group.members / sizing.per_pod
            );
            return Some(Problem::new(MEMBERS_MISSING, message));
        }
        let Some(capacity) = sizing.capacity.latest() else {
            return unmeasured(sizing, replicas, max_replicas);
        };
        if !is_overloaded {
            return None;
        }

        if let Some(missing) = sizing.no_gain.filter(|missing| group.members >= missing.fewer_members) {
            return Some(Problem::new(NO_GAIN, super::explain_no_gain(missing)));
        }
        if group.share.is_some() {
            return overloaded_queue(sizing, capacity, max_replicas);
        }
        overload(sizing, capacity, replicas, max_replicas)
    }
}

/// The highest number of replicas, and the setting that decides it.
fn replicas_max(sizing: &Sizing<'_>, max_replicas: i32) -> (i32, String) {
    match sizing.group.share.as_ref().and_then(|share| share.members_max) {
        Some(members) if members / sizing.per_pod < max_replicas => {
            (members / sizing.per_pod, format!("the brokers' group.share.max.size is {members}"))
        }
        _ => (max_replicas, format!("maxReplicas is {max_replicas}")),
    }
}

/// The partitions of a queue do not limit its workers.
fn overloaded_queue(sizing: &Sizing<'_>, capacity: f64, max_replicas: i32) -> Option<Problem> {
    let (needed, (max, setting)) =
        (sizing.replicas_needed(capacity, i32::MAX, RECOVERY_SECONDS), replicas_max(sizing, max_replicas));
    let (load, each, backlog) =
        (per_second(sizing.measurements.write_rate()), per_second(capacity), sizing.measurements.lag());
    let message =
        format!("needs {needed} replicas for {load} at {each} each, with {backlog} waiting; {setting}");
    (needed > max).then(|| Problem::new(MAX_REPLICAS, message))
}

/// The limit of a group whose members are each as fast as they can be.
fn overload(sizing: &Sizing<'_>, capacity: f64, replicas: i32, max_replicas: i32) -> Option<Problem> {
    let topics = sizing.measurements.write_rates();
    let (topic, rates) =
        topics.iter().max_by(|(_, one), (_, other)| one.highest().total_cmp(&other.highest()))?;
    let (usable, each) = (capacity * UTILIZATION, per_second(capacity));
    let (partitions, is_overloaded) = (rates.len(), rates.highest() > usable);

    // The members before the rollout could read this load.
    if let Some(slowdown) = sizing.capacity.slowdown()
        && is_overloaded
        && rates.highest() <= slowdown.before * UTILIZATION
    {
        return Some(Problem::new(SLOWER_SINCE_ROLLOUT, explain_slowdown(slowdown)));
    }
    let used = rates.used_of_more(sizing.since_growth.is_some());
    let is_new = sizing.since_growth.is_some_and(|time| time < PRODUCER_REFRESH);
    if is_overloaded && is_new && (used.is_some() || !rates.is_even()) {
        let message =
            format!("{topic} has grown, and its producers do not use all {partitions} partitions yet");
        return Some(Problem::new(PARTITIONS, message));
    }
    if let Some(used) = used.filter(|_| is_overloaded) {
        let message = format!(
            "the producers of {topic} do not use the added partitions, but only {used} of {partitions}; check whether they \
             choose partitions themselves, or have only a few keys"
        );
        return Some(Problem::new(UNUSED_PARTITIONS, message));
    }
    if is_overloaded && !rates.is_even() {
        let (number, rate) = (rates.hottest(), per_second(rates.highest()));
        let message =
            format!("{topic}-{number} gets {rate}, and a member reads {each}; choose a key with more values");
        return Some(Problem::new(HOT_PARTITION, message));
    }

    // With the range assignor, a member has a partition of each topic, however many members there are.
    let neighbours = topics.iter().filter(|(name, _)| sizing.group.assigns_by_topic() && *name != topic);
    let others: f64 = neighbours.map(|(_, rates)| rates.average()).sum();
    let lacks_partitions = rates.highest() + others > usable;
    let members =
        ((f64::from(partitions) * (rates.average() + others) / usable).ceil() as i32).max(partitions + 1);
    let load = format!("{} at {each} each", per_second(topics.values().map(WriteRates::total).sum()));

    let useful =
        sizing.replicas_needed(capacity, sizing.replicas_for(sizing.group.partitions?), RECOVERY_SECONDS);
    if useful > max_replicas {
        let (needed, more) = if lacks_partitions {
            (sizing.replicas_for(members).max(useful), format!(", and {topic} has {partitions} partitions"))
        } else {
            (useful, String::new())
        };
        let backlog = sizing.group.unread_records();
        let message = format!(
            "needs {needed} replicas for {load}, with {backlog} waiting; maxReplicas is {max_replicas}{more}"
        );
        return Some(Problem::new(MAX_REPLICAS, message));
    }
    if lacks_partitions {
        let mut message =
            format!("needs {members} members for {load}, but {topic} has {partitions} partitions");
        if sizing.replicas_for(members) > max_replicas {
            message += &format!(", and maxReplicas is {max_replicas}");
        }
        if let Some(highest) = sizing.capacity.highest().filter(|highest| *highest > capacity * 1.25) {
            message += &format!(
                "; the members have been faster within the last day, at about {}",
                per_second(highest)
            );
        }
        return Some(Problem::new(PARTITIONS, message));
    }

    let loads = sizing.measurements.partitions.iter();
    let (partition, load) = loads.max_by(|(_, one), (_, other)| one.lag().total_cmp(&other.lag()))?;
    let has_own_member = replicas >= useful && load.lag() > (capacity - load.write_rate()) * RECOVERY_SECONDS;
    has_own_member.then(|| {
        let message = format!(
            "{partition} has a backlog of {} records, and only one member can read it, at {each}",
            load.lag()
        );
        Problem::new(BACKLOG, message)
    })
}

/// Whether a member is late or about to be, and does not recover by itself.
fn stays_late(target: Duration, member: &BusyMember) -> bool {
    let wait_in = |seconds: f64| (member.lag + (member.write_rate - member.speed) * seconds) / member.speed;
    let target = target.as_secs_f64();
    wait_in(0.0) > target / 2.0 && wait_in(WARNING_SECONDS) > target && wait_in(RECOVERY_SECONDS) > target
}

/// The limit of a group whose member capacity is unknown. The message cannot say how many replicas the group needs.
fn unmeasured(sizing: &Sizing<'_>, replicas: i32, max_replicas: i32) -> Option<Problem> {
    // Further members are starting. Consumers that choose their partitions themselves never join.
    if (1..replicas.saturating_mul(sizing.per_pod)).contains(&sizing.group.members) {
        return None;
    }

    let is_late = |load: &PartitionLoad| load.is_late_in_backlog(sizing.target, sizing.now);
    let partitions =
        sizing.group.partitions.filter(|_| sizing.measurements.partitions.values().any(is_late))?;
    if sizing.group.share.is_none() && replicas >= sizing.replicas_for(partitions) {
        return Some(Problem::new(
            PARTITIONS,
            format!("{UNMEASURED}; each of the {partitions} partitions has a member"),
        ));
    }
    let (max, setting) = replicas_max(sizing, max_replicas);
    (replicas >= max).then(|| Problem::new(MAX_REPLICAS, format!("{UNMEASURED}; {setting}")))
}
