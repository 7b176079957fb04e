//! Decides whether more partitions would reduce a lag, because partitions can never be removed. Has no side effects.

use std::time::{Duration, Instant};

use millrace_crds::TopicAutoscaling;
use millrace_protocol::groups::Verdict;

use super::autoscale::STABILIZATION_SECONDS;
use crate::kafka::monitor::{GroupLag, Subscriber};
use crate::kafka::topics::count;
use crate::problem::Problem;

/// Several commit intervals and polls.
const PROGRESS_WINDOW_MIN: Duration = Duration::from_secs(20);

/// The largest lag above the limit that more partitions would reduce. If there are only others, the error says why not.
pub(super) fn reducible_lag(
    spec: &TopicAutoscaling,
    partitions: i32,
    subscribers: &[Subscriber],
    now: Instant,
) -> Result<Option<GroupLag>, Problem> {
    let Some(limit) = spec.lag_per_partition else { return Ok(None) };
    let seconds = spec.stabilization_seconds.unwrap_or(STABILIZATION_SECONDS).unsigned_abs();
    let window = Duration::from_secs(seconds.into()).max(PROGRESS_WINDOW_MIN);
    let (mut lags, mut problem) = (Vec::new(), None);
    for subscriber in subscribers {
        let records: i64 = subscriber.partitions.iter().map(|(_, progress)| progress.lag).sum();
        let needs_no_help = subscriber.verdict.is_good() || subscriber.verdict == Verdict::CatchingUp;
        if needs_no_help || records <= limit.saturating_mul(partitions.into()) {
            continue;
        }
        match obstacle(subscriber, partitions, limit, |time| now.saturating_duration_since(time) < window) {
            Some(obstacle) => problem = problem.or(Some(obstacle)),
            None if subscriber.verdict == Verdict::FallingBehind => {
                lags.push(GroupLag { group: subscriber.group.clone(), records })
            }
            None => {}
        }
    }
    match (lags.into_iter().max_by_key(|lag| lag.records), problem) {
        (None, Some(problem)) => Err(problem),
        (lag, _) => Ok(lag),
    }
}

fn obstacle(
    subscriber: &Subscriber,
    partitions: i32,
    limit: i64,
    is_recent: impl Fn(Instant) -> bool,
) -> Option<Problem> {
    let Subscriber { group, members, .. } = subscriber;
    if *members < partitions {
        let message = format!(
            "group {group} lags, but has only {members} members for {partitions} partitions; add members first"
        );
        return Some(Problem::new("TooFewMembers", message));
    }
    // Half of the limit, because the partitions of an overloaded group lie on both sides of it.
    let lagging = || subscriber.partitions.iter().filter(|(_, progress)| progress.lag > limit / 2);
    if let Some((number, _)) = lagging().find(|(_, progress)| !progress.advanced_at.is_some_and(&is_recent)) {
        let message = format!(
            "group {group} lags, but has not been seen to advance in partition {number}; check its member"
        );
        return Some(Problem::new("NoProgress", message));
    }
    (count(lagging().count()) <= partitions / 2).then(|| {
        let message = format!(
            "group {group} lags in at most half of the partitions, and more partitions divide neither a frequent key nor an \
             existing backlog"
        );
        Problem::new("UnevenLag", message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::monitor::PartitionProgress;

    /// Each group has its members, and for each of four partitions the lag and the seconds since it has advanced.
    fn lag_under(verdict: Verdict, groups: &[(i32, [(i64, u64); 4])]) -> Result<Option<i64>, &'static str> {
        let now = Instant::now() + Duration::from_secs(1000);
        let subscribers = Vec::from_iter(groups.iter().map(|(members, partitions)| {
            let partitions = partitions.map(|(lag, seconds)| PartitionProgress {
                lag,
                advanced_at: now.checked_sub(Duration::from_secs(seconds)),
                ..Default::default()
            });
            Subscriber {
                members: *members,
                verdict,
                partitions: (0..).zip(partitions).collect(),
                ..Subscriber::default()
            }
        }));
        let spec =
            TopicAutoscaling { max_partitions: 64, lag_per_partition: Some(100), ..Default::default() };
        reducible_lag(&spec, 4, &subscribers, now)
            .map(|lag| lag.map(|lag| lag.records))
            .map_err(|problem| problem.reason)
    }

    #[test]
    fn only_a_group_that_is_busy_in_most_partitions_needs_more() {
        let lag = |groups: &[_]| lag_under(Verdict::FallingBehind, groups);
        let busy = [(300, 1), (90, 1), (200, 1), (0, 900)];
        let hot_key = [(9000, 1), (5, 1), (5, 1), (5, 1)];
        assert_eq!(lag(&[(4, busy)]), Ok(Some(590)));
        assert_eq!(lag(&[(3, busy)]), Err("TooFewMembers"));
        assert_eq!(lag(&[(4, hot_key)]), Err("UnevenLag"));
        assert_eq!(lag(&[(4, [(9000, 300), (90, 1), (90, 1), (90, 1)])]), Err("NoProgress"));
        assert_eq!(lag(&[(4, hot_key), (4, busy)]), Ok(Some(590)), "another group does not prevent it");
        assert_eq!(lag(&[(1, [(100, 900); 4])]), Ok(None), "within the limit");
        for verdict in [Verdict::CatchingUp, Verdict::KeepingUp, Verdict::NotMeasured, Verdict::Blocked] {
            assert_eq!(lag_under(verdict, &[(4, busy)]), Ok(None), "{verdict:?}");
        }
    }
}
