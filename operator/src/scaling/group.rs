//! Decides how many members a group needs, in the same way as a HorizontalPodAutoscaler: more at once, fewer
//! after a stabilization window. Has no side effects.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use millrace_crds::{ConsumerGroupStatus, GroupAutoscaling, NoGain, ScalingStatus};
use millrace_protocol::groups::GroupVerdict;

use crate::kafka::groups::{GroupObservation, STABLE};
use crate::kafka::monitor::{GroupLoad, Slowdown};
use crate::kubernetes::pods::Pods;
use crate::kubernetes::scale::Size;
use crate::model::conditions::{SCALING_LIMITED, find};
use crate::model::problem::Problem;

mod by_rate;
mod capacity;
mod gain;
mod limit;
mod measure;
mod members;
#[cfg(test)]
mod rules;

use by_rate::{Advice, Cause, RateRule, Sizing};
use capacity::Capacity;
use gain::Gain;
use limit::Limit;
use measure::Measurements;
use members::MembersPerPod;

const STABILIZATION_SECONDS: i32 = 300;

/// What autoscaling remembers about a group.
#[derive(Debug, Clone, Default)]
pub(crate) struct Recommendations {
    /// The recommendations of the stabilization window that are not followed by a larger one. The first is the largest.
    window: VecDeque<(Instant, i32)>,
    /// The last result.
    decided: Option<i32>,
    /// The last recommendation, before the limits and the window.
    wanted: i32,
    measurements: Measurements,
    gain: Gain,
    for_target: ForTarget,
    /// Whether [`Self::hold`] has overruled the last result.
    pub(crate) is_held: bool,
    /// How the last reconcile left the workload; `None` if that is uncertain.
    pub(crate) applied: Option<Size>,
}

/// The state that is used only with `targetSeconds`.
#[derive(Debug, Clone, Default)]
struct ForTarget {
    rule: RateRule,
    cause: Cause,
    capacity: Capacity,
    /// The hash of the pod template that was measured.
    template: Option<String>,
    per_pod: MembersPerPod,
    limit: Limit,
}

impl Recommendations {
    /// Restores the measurements that are stored in the status.
    pub(crate) fn resume(status: &ConsumerGroupStatus, now: Instant) -> Self {
        let scaling = status.scaling.clone().unwrap_or_default();
        let limited = find(&status.conditions, SCALING_LIMITED);
        let for_target = ForTarget {
            capacity: Capacity::resume(status.member_capacity, &scaling, now),
            template: scaling.pod_template_hash,
            per_pod: MembersPerPod::resume(scaling.members_per_pod),
            limit: limited
                .map(|limited| Limit::resume(&limited.reason, &limited.message, now))
                .unwrap_or_default(),
            ..ForTarget::default()
        };
        Self {
            gain: Gain::resume(scaling.no_gain, scaling.last_backlog.as_ref(), now),
            for_target,
            ..Self::default()
        }
    }

    /// The member capacity for the status. `shown` is the value that the status has now.
    pub(crate) fn capacity(&self, shown: Option<f64>) -> Option<f64> {
        self.for_target.capacity.latest().map(|capacity| to_show(capacity, shown))
    }

    /// The new `status.scaling`. `shown` is its current value.
    pub(crate) fn status(&self, shown: Option<&ScalingStatus>) -> Option<ScalingStatus> {
        let ForTarget { capacity, template, per_pod, .. } = &self.for_target;
        let shown = shown.cloned().unwrap_or_default();

        let status = ScalingStatus {
            pod_template_hash: template.clone(),
            members_per_pod: per_pod.confirmed,
            highest_capacity: capacity
                .highest_since_rollout()
                .map(|capacity| to_show(capacity, shown.highest_capacity)),
            highest_sustained_rate: capacity
                .kept_up()
                .map(|rate| to_show(rate, shown.highest_sustained_rate)),
            capacity_before_rollout: capacity.before_rollout().map(rounded),
            last_backlog: self.gain.last_backlog(shown.last_backlog.as_ref()),
            no_gain: self.gain.missing.clone(),
        };
        (status != ScalingStatus::default()).then_some(status)
    }

    /// Why the group does not get the members that `targetSeconds` needs.
    pub(crate) fn limit(&self) -> Option<&Problem> {
        self.for_target.limit.get()
    }

    /// Forgets the reported limit, because the user may have raised it.
    pub(crate) fn spec_changed(&mut self) {
        self.for_target.limit.forget();
    }

    /// The measurements from which the group's Topics decide whether to grow.
    pub(crate) fn load(
        &self,
        spec: Option<&GroupAutoscaling>,
        group: &GroupObservation,
        now: Instant,
    ) -> GroupLoad {
        let (measurements, spec) = (&self.measurements, spec.filter(|spec| spec.target_seconds.is_some()));
        GroupLoad {
            measured_at: now,
            write_rates: if measurements.knows_write_rates() {
                measurements.write_rates()
            } else {
                BTreeMap::new()
            },
            read_rates: measurements.read_rates(),
            capacity: self.for_target.capacity.highest(),
            slowdown: self.for_target.capacity.slowdown(),
            members_max: spec.map(|spec| spec.max_replicas.saturating_mul(self.for_target.per_pod.get())),
            assigns_by_topic: group.assigns_by_topic(),
            is_saturated: measurements.is_saturated(),
            no_gain: self.gain.missing.clone(),
        }
    }

    /// Records the pods of a group with `targetSeconds`. A new pod template discards the measurements of the earlier members.
    pub(crate) fn observe_pods(&mut self, pods: &Pods, group: &GroupObservation, now: Instant) {
        let ForTarget { capacity, template, per_pod, .. } = &mut self.for_target;
        if let Some(hash) = &pods.template
            && template.replace(hash.clone()).is_some_and(|before| before != *hash)
        {
            capacity.roll_out(now);
            self.gain = Gain::default();
            self.measurements.forget_members();
            per_pod.change_template();
        }

        per_pod.sample(group, pods.running, now);
    }

    /// Measures a group without `targetSeconds` while it is behind, because `lagPerPartition` needs evidence.
    pub(crate) fn watch(&mut self, behind: Option<&GroupObservation>, now: Instant) {
        let Some(group) = behind else {
            (self.measurements, self.gain) = (Measurements::default(), Gain::default());
            return;
        };
        self.measurements.sample(group, now);
        self.gain.measure(&self.measurements, &Vec::from_iter(self.measurements.busy_members()), now);
    }

    /// Forgets everything except what [`Self::watch`] has measured.
    pub(crate) fn stop_scaling(&mut self) {
        let Self { measurements, gain, .. } = std::mem::take(self);
        *self = Self { measurements, gain, ..Self::default() };
    }

    /// Returns how many replicas the workload should have. `current` is the first recommendation, so that a
    /// restart of the operator does not remove members at once.
    pub(crate) fn update(
        &mut self,
        spec: &GroupAutoscaling,
        group: &GroupObservation,
        current: i32,
        now: Instant,
    ) -> i32 {
        let Advice { replicas: wanted, lasting, cause } = if let Some(seconds) = spec.target_seconds {
            self.advice_for_target(
                spec,
                Duration::from_secs(seconds.unsigned_abs().into()),
                group,
                current,
                now,
            )
        } else {
            self.for_target = ForTarget::default();
            let replicas = members_for_lag(spec.lag_per_replica, group);
            Advice { replicas, lasting: replicas, cause: Cause::Records }
        };
        (self.wanted, self.for_target.cause) = (wanted, cause);

        // By default, the members of a catch-up leave without waiting for the window.
        let remembered = if spec.stabilization_seconds.is_some() { wanted } else { lasting };
        let largest = self.stabilize(spec, current, remembered, now).max(wanted);
        let replicas = largest.min(self.useful_replicas(spec, group, current));
        // The lag of a partition that cannot be observed is unknown, so that no member is removed.
        let replicas =
            if group.is_complete() { replicas } else { replicas.max(current.min(spec.max_replicas)) };

        self.is_held = false;
        *self.decided.insert(replicas)
    }

    fn advice_for_target(
        &mut self,
        spec: &GroupAutoscaling,
        target: Duration,
        group: &GroupObservation,
        current: i32,
        now: Instant,
    ) -> Advice {
        let max = self.useful_replicas(spec, group, current);
        let ForTarget { rule, capacity, per_pod, limit, .. } = &mut self.for_target;
        // The workload has another size if it was stopped for a reset, or scaled by another client.
        let (replicas, per_pod) = (self.decided.unwrap_or(current), per_pod.get());
        rule.resize(replicas, group.members / per_pod, now);

        self.measurements.sample(group, now);
        let (measurements, busy) = (&self.measurements, Vec::from_iter(self.measurements.busy_members()));
        self.gain.measure(measurements, &busy, now);
        capacity.measure(&busy, now);
        if let Some(speed) = measurements.proven_speed().filter(|_| busy.is_empty()) {
            capacity.keep_up(speed, now);
        }

        let (no_gain, since_growth) = (self.gain.missing.as_ref(), measurements.grown_at.map(|at| now - at));
        let sizing = Sizing {
            target,
            group,
            measurements,
            busy: &busy,
            capacity,
            no_gain,
            since_growth,
            per_pod,
            now,
        };
        limit.update(&sizing, current, spec.max_replicas);
        rule.recommend(&sizing, max)
    }

    /// Why the last result differs from `current`.
    pub(crate) fn explain(&self, spec: &GroupAutoscaling, group: &GroupObservation, current: i32) -> String {
        let (min, max) = (spec.min_replicas.unwrap_or(1), spec.max_replicas);
        let ForTarget { rule, cause, per_pod, .. } = &self.for_target;
        let written = self.measurements.risen_write_rate().unwrap_or_else(|| self.measurements.write_rate());
        let (records, written) = (group.unread_records(), per_second(written));
        let useful = self.useful_replicas(spec, group, current);

        match (spec.target_seconds, *cause) {
            _ if current < min && self.wanted < min => format!("minReplicas is {min}"),
            _ if current > max && useful == max => format!("maxReplicas is {max}"),
            _ if current > useful && per_pod.get() > 1 && group.share.is_none() => {
                format!("each pod has {} members, and further members would get no partition", per_pod.get())
            }
            _ if current > useful && group.share.is_none() => {
                "further members would get no partition".to_owned()
            }
            (None, _) | (_, Cause::Records) => {
                format!("{records} records wait in {} partitions", group.counted().count())
            }
            _ if self.decided == Some(rule.replicas()) => {
                "that is the size that autoscaling had chosen".to_owned()
            }
            (_, Cause::Rates(capacity)) => {
                format!(
                    "{written} are written, a member reads {}, and {records} records wait",
                    per_second(capacity)
                )
            }
            (Some(seconds), Cause::LongPoll) => {
                format!("{records} records wait, and no member has committed for more than {seconds} seconds")
            }
            (Some(seconds), Cause::Unmeasured) => {
                format!("records wait for more than {seconds} seconds, and the members' speed is not known")
            }
            (_, Cause::Probe) => format!(
                "the members keep up with {written}, and only a backlog can show how much more they could read"
            ),
            _ => "a measurement within the last stabilizationSeconds has asked for this size".to_owned(),
        }
    }

    /// In a consumer group, more members than partitions would be idle. During a rebalance, brokers do not return
    /// the subscribed topics, so that there may be more partitions than observed.
    fn useful_replicas(&self, spec: &GroupAutoscaling, group: &GroupObservation, current: i32) -> i32 {
        let (max, current) = (spec.max_replicas, current.min(spec.max_replicas));
        if let Some(share) = &group.share {
            // The brokers would refuse further members.
            return share
                .members_max
                .map_or(max, |members| (members / self.for_target.per_pod.get()).max(1).min(max));
        }
        let (min, per_pod) = (spec.min_replicas.unwrap_or(1), self.for_target.per_pod.get());
        match group.partitions.map(|partitions| replicas_for(partitions, per_pod).max(min.min(partitions))) {
            None => current,
            Some(0) => max,
            Some(useful) if group.state == STABLE => useful.min(max),
            Some(useful) => useful.min(max).max(current),
        }
    }

    /// Replaces the last result by the current size, because a rebalance could skip records. The limits and the first member
    /// still apply.
    pub(crate) fn hold(&mut self, spec: &GroupAutoscaling, current: i32) -> i32 {
        let replicas = current.clamp(spec.min_replicas.unwrap_or(1).max(1), spec.max_replicas);
        self.is_held = self.decided.replace(replicas).is_some_and(|wanted| wanted.max(1) != replicas);
        replicas
    }

    /// Adds a recommendation to the stabilization window, and returns the window's largest one within the limits.
    fn stabilize(&mut self, spec: &GroupAutoscaling, current: i32, wanted: i32, now: Instant) -> i32 {
        let (min, max) = (spec.min_replicas.unwrap_or(1), spec.max_replicas);
        if self.window.is_empty() {
            self.window.push_back((now, current.clamp(min, max)));
        }
        let wanted = wanted.clamp(min, max);
        while self.window.back().is_some_and(|(_, last)| *last <= wanted) {
            self.window.pop_back();
        }
        self.window.push_back((now, wanted));

        let seconds = spec.stabilization_seconds.unwrap_or(STABILIZATION_SECONDS).unsigned_abs();
        let window = Duration::from_secs(seconds.into());
        while self.window.front().is_some_and(|(at, _)| now.duration_since(*at) > window) {
            self.window.pop_front();
        }

        self.window.front().map_or(wanted, |(_, largest)| *largest)
    }
}

/// The rule of `lagPerReplica`.
fn members_for_lag(lag_per_replica: i64, group: &GroupObservation) -> i32 {
    // Only one member can read a partition, however large its lag is. With several lagging partitions, it can take more
    // members than that to separate them, because the range assignor puts neighbours together.
    let known = group.counted().filter(|(partition, position)| group.knows_start(partition, position));
    let excesses = known.map(|(_, position)| position.unread() - lag_per_replica);
    let excesses = Vec::from_iter(excesses.filter(|excess| *excess > 0));
    let records = match excesses.len() {
        _ if group.share.is_some() => group.unread_records(),
        0 | 1 => group.unread_records_up_to(lag_per_replica),
        _ => group.unread_records_up_to(lag_per_replica) + excesses.iter().sum::<i64>(),
    };
    let mut members = records.unsigned_abs().div_ceil(lag_per_replica.unsigned_abs());

    // With 7 to 11 members for 12 partitions, one member still has two partitions, as with 6 members.
    let partitions = u64::from(group.partitions.unwrap_or(0).unsigned_abs());
    if group.share.is_none() && members > 0 && partitions > 0 {
        members = partitions.div_ceil(partitions / members.min(partitions));
    }
    i32::try_from(members).unwrap_or(i32::MAX)
}

/// Leaves out the records that a partition without a commit already had when the group began to read it.
pub(crate) fn count_from_marks(group: &mut Cow<'_, GroupObservation>, verdict: &GroupVerdict) {
    for topic in verdict.topics.iter().filter(|topic| !topic.before_marks.is_empty()) {
        let positions =
            group.to_mut().positions.iter_mut().filter(|(partition, _)| *partition.topic == *topic.name);
        for (partition, position) in positions.filter(|(_, position)| position.committed.is_none()) {
            position.start =
                topic.mark(partition.partition).unwrap_or(0).max(position.start).min(position.end);
        }
    }
}

/// Keeps only the fullest of the partitions whose start is unknown, so that together they need one member. The members may have
/// started at their end, and then never read these records.
pub(crate) fn limit_unknown_starts(group: &mut Cow<'_, GroupObservation>) {
    let unknown = group
        .counted()
        .filter(|(partition, position)| position.share.is_none() && !group.knows_start(partition, position));
    let mut unknown =
        Vec::from_iter(unknown.map(|(partition, position)| (position.unread(), partition.clone())));
    unknown.sort();
    for (_, partition) in unknown.iter().rev().skip(1) {
        group.to_mut().positions.remove(partition);
    }
}

pub(crate) fn replicas_for(members: i32, per_pod: i32) -> i32 {
    members.unsigned_abs().div_ceil(per_pod.unsigned_abs()).cast_signed()
}

/// Rounds a rate to three significant digits.
pub(crate) fn rounded(rate: f64) -> f64 {
    format!("{rate:.2e}").parse().unwrap_or(rate)
}

/// A rate for the status. Returns `shown`, the current value, if the new rate differs from it by at most a tenth.
fn to_show(rate: f64, shown: Option<f64>) -> f64 {
    shown.filter(|shown| (rate - shown).abs() <= shown / 10.0).unwrap_or_else(|| rounded(rate))
}

pub(crate) fn per_second(records: f64) -> String {
    format!("{} records/s", rounded(records))
}

pub(crate) fn explain_slowdown(slowdown: Slowdown) -> String {
    let (now, before) = (per_second(slowdown.capacity), per_second(slowdown.before));
    format!("the members are slower since the rollout: each reads {now} instead of about {before}")
}

pub(crate) fn explain_no_gain(no_gain: &NoGain) -> String {
    let NoGain { members, fewer_members, records_per_second, .. } = no_gain;
    let rate = per_second(*records_per_second);
    format!(
        "{members} members read {rate}, little more than {fewer_members} did; something that they share is the limit"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::groups::{Position, ShareSupport};
    use millrace_client::TopicPartition;

    fn spec(min: i32, max: i32) -> GroupAutoscaling {
        GroupAutoscaling {
            min_replicas: Some(min),
            max_replicas: max,
            lag_per_replica: 100,
            stabilization_seconds: Some(60),
            ..GroupAutoscaling::default()
        }
    }

    fn group(lags: &[i64]) -> GroupObservation {
        let positions = (0..).zip(lags).map(|(number, lag)| {
            let position = Position { committed: Some(0), end: *lag, ..Position::default() };
            (TopicPartition::new("t", number), position)
        });
        let partitions = i32::try_from(lags.len()).ok();
        let (positions, state) = (positions.collect(), STABLE.to_owned());
        GroupObservation { state, positions, partitions, ..GroupObservation::default() }
    }

    fn first(spec: &GroupAutoscaling, group: &GroupObservation, current: i32) -> i32 {
        Recommendations::default().update(spec, group, current, Instant::now())
    }

    #[test]
    fn members_are_added_at_once_and_removed_after_the_window() {
        let (spec, start) = (spec(1, 10), Instant::now());
        let mut recommendations = Recommendations::default();
        let mut at = |second: u64, lags: &[i64]| {
            recommendations.update(&spec, &group(lags), 0, start + Duration::from_secs(second))
        };
        assert_eq!((at(0, &[0, 0, 0, 0]), at(5, &[100, 100, 1, 0])), (1, 4));
        assert_eq!((at(30, &[10, 0, 0, 0]), at(50, &[100, 50, 0, 0])), (4, 4));
        assert_eq!(at(66, &[0, 0, 0, 0]), 2, "the 4 of second 5 left the window");
        assert_eq!(at(111, &[0, 0, 0, 0]), 1);
    }

    #[test]
    fn partitions_with_an_unknown_start_need_one_member_together() {
        let mut seen = group(&[500, 0, 500, 500, 0, 0]);
        seen.positions.values_mut().skip(1).for_each(|position| position.committed = None);
        let mut limited = Cow::Borrowed(&seen);
        limit_unknown_starts(&mut limited);
        assert_eq!((first(&spec(0, 10), &seen, 0), first(&spec(0, 10), &limited, 0)), (3, 2));
    }

    #[test]
    fn existing_members_remain_for_the_first_window() {
        let (spec, start) = (spec(1, 10), Instant::now());
        let mut recommendations = Recommendations::default();
        let mut at = |second: u64| {
            recommendations.update(&spec, &group(&[0; 12]), 10, start + Duration::from_secs(second))
        };
        assert_eq!((at(0), at(60), at(61)), (10, 10, 1));
        assert_eq!((first(&spec, &group(&[0; 12]), 50), first(&spec, &group(&[900; 12]), 2)), (10, 10));
    }

    #[test]
    fn no_member_is_removed_while_a_partition_cannot_be_observed() {
        let (spec, start, mut group) = (spec(0, 10), Instant::now(), group(&[0, 0]));
        let mut recommendations = Recommendations::default();
        recommendations.update(&spec, &group, 0, start);
        let error = millrace_client::ClientError::Usage("t-2 has no leader".into());
        group.errors.insert("t".into(), error);
        assert_eq!(recommendations.update(&spec, &group, 3, start + Duration::from_secs(100)), 3);
        group.errors.clear();
        assert_eq!(recommendations.update(&spec, &group, 3, start + Duration::from_secs(200)), 0);
    }

    #[test]
    fn there_are_never_more_members_than_partitions() {
        assert_eq!(first(&spec(1, 10), &group(&[5000, 5000]), 0), 2);
        assert_eq!(first(&spec(1, 3), &group(&[5000; 8]), 0), 3);
        assert_eq!(first(&spec(4, 10), &group(&[0, 0]), 0), 2, "less than minReplicas");
        let no_partitions = GroupObservation { partitions: Some(0), ..GroupObservation::default() };
        assert_eq!(first(&spec(4, 10), &no_partitions, 0), 4, "the topics do not exist yet");
        let unknown = GroupObservation { partitions: None, ..group(&[5000, 5000]) };
        assert_eq!((first(&spec(1, 10), &unknown, 2), first(&spec(4, 10), &unknown, 2)), (2, 2));
        let one = GroupObservation { partitions: Some(1), ..group(&[5000]) };
        assert_eq!(first(&spec(1, 10), &one, 2), 1);
        let rebalancing = GroupObservation { state: "PreparingRebalance".into(), ..one };
        assert_eq!((first(&spec(1, 10), &rebalancing, 2), first(&spec(0, 10), &rebalancing, 0)), (2, 1));
    }

    #[test]
    fn a_share_group_has_as_many_members_as_the_brokers_allow() {
        let queue = |members_max| {
            let share = Some(ShareSupport { members_max, ..ShareSupport::default() });
            GroupObservation { share, ..group(&[50_000]) }
        };
        assert_eq!(first(&spec(0, 20), &queue(Some(200)), 0), 20);
        assert_eq!(first(&spec(0, 300), &queue(Some(200)), 0), 200);
        assert_eq!(first(&spec(0, 300), &queue(None), 0), 300);
    }

    #[test]
    fn one_unread_record_needs_a_member_even_if_nothing_was_committed() {
        assert_eq!(first(&spec(0, 3), &group(&[0; 4]), 0), 0);
        assert_eq!(first(&spec(0, 3), &group(&[1, 0, 0]), 0), 1);
        let mut group = group(&[0]);
        group.positions.values_mut().for_each(|one| (one.committed, one.end) = (None, 250));
        assert_eq!(first(&spec(0, 1), &group, 0), 1);
    }

    #[test]
    fn members_are_rounded_up_to_a_number_that_helps() {
        let members = |max, lag| first(&spec(0, max), &group(&[lag; 12]), 0);
        assert_eq!(
            [0, 8, 16, 25, 33, 41, 50, 58, 900].map(|lag| members(20, lag)),
            [0, 1, 2, 3, 4, 6, 6, 12, 12]
        );
        assert_eq!(members(9, 58), 9);

        let queue = GroupObservation { share: Some(ShareSupport::default()), ..group(&[58; 12]) };
        assert_eq!(first(&spec(0, 20), &queue, 0), 7);
    }

    #[test]
    fn target_seconds_allows_for_the_assignor_and_for_unobserved_partitions() {
        // A member can read three of these partitions.
        let members = |assignor: &str, topics: &[&str], partitions| {
            let spec = GroupAutoscaling { target_seconds: Some(60), lag_per_replica: 0, ..spec(1, 12) };
            let start = Instant::now();
            let status = ConsumerGroupStatus { member_capacity: Some(100.0), ..Default::default() };
            let mut recommendations = Recommendations::resume(&status, start);
            let mut seen =
                GroupObservation { assignor: assignor.into(), partitions: Some(partitions), ..group(&[]) };

            (0..300_u32).step_by(5).fold(partitions, |current, second| {
                let end = i64::from(second) * 28;
                let position = Position { committed: Some(end), end, ..Position::default() };
                for topic in topics {
                    seen.positions
                        .extend((0..6).map(|number| (TopicPartition::new(*topic, number), position.clone())));
                }
                recommendations.update(&spec, &seen, current, start + Duration::from_secs(second.into()))
            })
        };
        assert_eq!((members("roundrobin", &["a", "b"], 12), members("range", &["a", "b"], 12)), (4, 6));
        assert_eq!((members("range", &["a"], 6), members("range", &["a"], 12)), (2, 4));
    }

    #[test]
    fn a_partition_keeps_only_one_member_busy() {
        assert_eq!(first(&spec(0, 10), &group(&[5000, 0, 0, 0]), 0), 1);
        assert_eq!(first(&spec(0, 10), &group(&[5000, 3, 1, 2]), 0), 2);
        assert_eq!(first(&spec(0, 10), &group(&[5000, 900, 100, 70]), 0), 4);
    }
}
