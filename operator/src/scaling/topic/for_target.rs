//! The rule of a Topic with only `maxPartitions`: it grows when a group with `targetSeconds` needs more members than it has
//! partitions. Only rates count, because unread records stay in their partitions. Has no side effects.

use std::time::{Duration, Instant};

use super::autoscale::{Demand, Expansion, stabilization};
use super::decide::{Observed, Step, step_size};
use super::evidence::{Evidence, recent_load};
use super::guards::check_members;
use crate::kafka::monitor::{GroupLoad, Subscriber, WriteRates};
use crate::model::problem::Problem;
use crate::scaling::group::{explain_slowdown, per_second};

/// A topic grows when its write rate exceeds this fraction of what the members can read. The margin leaves time for producers,
/// which notice added partitions only after five minutes.
const UTILIZATION: f64 = 0.8;
/// A write rate is an average of about a minute, so it shows a burst for this much longer than the burst lasts.
const RATE_DELAY: Duration = Duration::from_secs(75);

/// What a group with `targetSeconds` needs of the topic.
struct Need<'a> {
    rates: &'a WriteRates,
    /// The records per second of this topic that one member can read.
    capacity: f64,
    members_max: i32,
}

impl<'a> Need<'a> {
    /// `None` unless members with this `capacity` need more partitions.
    fn of(load: &'a GroupLoad, capacity: f64, observed: &Observed<'_>) -> Option<Self> {
        let rates = load.write_rates.get(observed.name).filter(|rates| rates.len() == observed.partitions)?;

        // With the range assignor, a member also has a partition of each other topic. Those may need to grow instead.
        let others =
            load.write_rates.iter().filter(|(name, _)| load.assigns_by_topic && ***name != *observed.name);
        let taken: f64 = others.clone().map(|(_, rates)| rates.average() / UTILIZATION).sum();
        let (left, share) = (capacity - taken, capacity / (others.clone().count() + 1) as f64);
        let is_quiet = others.clone().any(|(_, other)| other.average() > 2.0 * rates.average());
        let capacity = (left >= share || !is_quiet).then_some(left.max(share))?;
        Some(Self { rates, capacity, members_max: load.members_max? })
            .filter(|need| need.partitions() > observed.partitions)
    }

    /// The number of partitions that the topic needs if each of its current partitions gets `rate` records per second.
    fn partitions_for(&self, rate: f64) -> i32 {
        (f64::from(self.rates.len()) * rate / (self.capacity * UTILIZATION)).ceil() as i32
    }

    /// The number of partitions that the group needs. With few keys, the busiest partition can exceed a member's capacity before
    /// the average does, even if the load counts as even.
    fn partitions(&self) -> i32 {
        let fullest = if self.rates.is_even() { self.rates.highest() * UTILIZATION } else { 0.0 };
        self.partitions_for(self.rates.average().max(fullest))
    }
}

/// The next step that a group needs and may have; of those that are due, the largest. If no group may have its step, the error
/// says why.
pub(super) fn step(
    observed: &Observed<'_>,
    evidence: &mut Evidence<'_>,
    demand: &mut Demand,
    now: Instant,
) -> Result<Option<Step>, Problem> {
    let (mut steps, mut problem) = (Vec::new(), None);
    let mut before = std::mem::take(&mut demand.of_groups);
    for subscriber in observed.subscribers {
        let Some(load) = recent_load(subscriber, now) else { continue };
        let Some(need) = load.capacity.and_then(|capacity| Need::of(load, capacity, observed)) else {
            problem = problem.or_else(|| slower_since_rollout(observed, subscriber, load));
            continue;
        };

        let key = (subscriber.group.clone(), observed.partitions);
        let since = before.remove(&key).unwrap_or(now);
        demand.of_groups.insert(key, since);
        let request =
            Request { observed, subscriber, need, due: since + stabilization(observed.spec) + RATE_DELAY };
        if now < request.due {
            steps.extend(request.planned(evidence).filter(|_| !evidence.shows_no_gain(subscriber)));
            continue;
        }
        match request.step(evidence) {
            Ok(step) => steps.push(step),
            Err(obstacle) => problem = problem.or(Some(obstacle)),
        }
    }

    let next = steps.into_iter().min_by_key(|step| (step.expansion.due.max(now), -step.expansion.partitions));
    problem.filter(|_| next.is_none()).map_or(Ok(next), Err)
}

/// The problem of a group that needs more partitions only because a rollout has made its members slower.
fn slower_since_rollout(
    observed: &Observed<'_>,
    subscriber: &Subscriber,
    load: &GroupLoad,
) -> Option<Problem> {
    let slowdown = load.slowdown?;
    Need::of(load, slowdown.capacity, observed)?;
    let message = format!(
        "in group {}, {}; the topic grows for them only a day after the rollout, or set spec.partitions",
        subscriber.group,
        explain_slowdown(slowdown)
    );
    Some(Problem::new("SlowerSinceRollout", message))
}

/// A group that needs more partitions.
struct Request<'a> {
    observed: &'a Observed<'a>,
    subscriber: &'a Subscriber,
    need: Need<'a>,
    due: Instant,
}

impl Request<'_> {
    /// The step before it is due. The members may start and be measured in the meantime.
    fn planned(&self, evidence: &Evidence<'_>) -> Option<Step> {
        let expansion = self.within_limits(self.needed(evidence).ok()?).ok()?;
        Some(Step { expansion, baseline: None })
    }

    fn step(&self, evidence: &mut Evidence<'_>) -> Result<Step, Problem> {
        let needed = self.needed(evidence)?;
        evidence.check(self.subscriber)?;
        let expansion = self.within_limits(needed)?;
        check_members(self.subscriber, self.observed.partitions)?;
        Ok(Step { expansion, baseline: Some(evidence.baseline(self.subscriber)?) })
    }

    fn limited(&self, reason: &'static str, limit: &str) -> Problem {
        Problem::new(reason, format!("group {} needs more partitions, but {limit}", self.subscriber.group))
    }

    /// The number of partitions, if more of them would divide the load.
    fn needed(&self, evidence: &Evidence<'_>) -> Result<i32, Problem> {
        let (need, rates) = (&self.need, self.need.rates);
        if evidence.awaits_producers(self.subscriber, rates) || rates.used_of_more(false).is_some() {
            return Err(self.limited("WaitingForProducers", "the producers do not use the added partitions"));
        }

        let needed = if rates.is_even() { need.partitions() } else { need.partitions_for(rates.median()) };
        if needed <= self.observed.partitions {
            let limit = format!(
                "they would not divide the frequent key in partition {}; choose a key with more values",
                rates.hottest()
            );
            return Err(self.limited("UnevenLoad", &limit));
        }
        Ok(needed)
    }

    fn within_limits(&self, needed: i32) -> Result<Expansion, Problem> {
        let (partitions, max, need) =
            (self.observed.partitions, self.observed.spec.max_partitions, &self.need);
        if max <= partitions {
            return Err(self.limited("MaxPartitions", &format!("maxPartitions is {max}")));
        }
        if need.members_max <= partitions {
            let limit = format!("its maxReplicas allows only {} members", need.members_max);
            return Err(self.limited("MaxReplicas", &limit));
        }

        let reason = format!(
            "{} are written, and a member of group {} reads {}",
            per_second(need.rates.total()),
            self.subscriber.group,
            per_second(need.capacity)
        );
        let partitions = step_size(partitions, needed).min(max).min(need.members_max);
        Ok(Expansion { partitions, reason, due: self.due })
    }
}
