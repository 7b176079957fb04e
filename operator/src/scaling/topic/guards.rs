//! Decides whether more partitions would reduce a lag or a load, because they can never be removed. Has no side effects.

use std::time::{Duration, Instant};

use millrace_crds::TopicAutoscaling;
use millrace_protocol::groups::Verdict;

use super::autoscale::stabilization;
use super::decide::Observed;
use crate::kafka::monitor::{GroupLag, Subscriber};
use crate::kafka::topics::count;
use crate::model::problem::Problem;

/// Several commit intervals and polls.
const PROGRESS_WINDOW_MIN: Duration = Duration::from_secs(20);

/// The lag of a group, if it is above the limit and more partitions would reduce it. If they would not, the error says why.
pub(super) fn reducible_lag(
    spec: &TopicAutoscaling,
    partitions: i32,
    subscriber: &Subscriber,
    now: Instant,
) -> Result<Option<GroupLag>, Problem> {
    let Some(limit) = spec.lag_per_partition else { return Ok(None) };
    let records: i64 = subscriber.partitions.iter().map(|(_, progress)| progress.lag).sum();
    let needs_no_help = subscriber.verdict.is_good() || subscriber.verdict == Verdict::CatchingUp;
    if needs_no_help || records <= limit.saturating_mul(partitions.into()) {
        return Ok(None);
    }

    check_members(subscriber, partitions)?;
    let window = stabilization(spec).max(PROGRESS_WINDOW_MIN);
    if let Some(obstacle) =
        obstacle(subscriber, partitions, limit, |time| now.saturating_duration_since(time) < window)
    {
        return Err(obstacle);
    }
    Ok((subscriber.verdict == Verdict::FallingBehind)
        .then(|| GroupLag { group: subscriber.group.clone(), records }))
}

/// The bytes per second that are written, unless they exceed the limit only because of a frequent key.
pub(super) fn reducible_bytes(observed: &Observed<'_>) -> Result<Option<f64>, Problem> {
    let Observed { spec, partitions, shares, .. } = *observed;
    let (Some(limit), Some(rate)) = (spec.bytes_in_per_partition, observed.bytes_in_per_second) else {
        return Ok(observed.bytes_in_per_second);
    };
    if partitions == 1 || rate <= limit as f64 * f64::from(partitions) {
        return Ok(Some(rate));
    }
    if count(shares.len()) != partitions {
        return Ok(None);
    }

    let busy = count(shares.iter().filter(|share| *share * rate > limit as f64 / 2.0).count());
    if busy <= partitions / 2 {
        let message = "at most half of the partitions get more than half of bytesInPerPartition, and more partitions do not \
                       divide a frequent key; after a growth, producers need some minutes to use all partitions";
        return Err(Problem::new("UnevenLoad", message));
    }
    Ok(Some(rate))
}

pub(super) fn check_members(subscriber: &Subscriber, partitions: i32) -> Result<(), Problem> {
    let Subscriber { group, members, .. } = subscriber;
    if *members < partitions {
        let message = format!(
            "group {group} has only {members} members for {partitions} partitions; add members first"
        );
        return Err(Problem::new("TooFewMembers", message));
    }
    Ok(())
}

fn obstacle(
    subscriber: &Subscriber,
    partitions: i32,
    limit: i64,
    is_recent: impl Fn(Instant) -> bool,
) -> Option<Problem> {
    let group = &subscriber.group;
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

    /// `partitions` has the lag of each of four partitions, and the seconds since its committed offset last advanced.
    fn lag_under(
        verdict: Verdict,
        members: i32,
        partitions: [(i64, u64); 4],
    ) -> Result<Option<i64>, &'static str> {
        let now = Instant::now() + Duration::from_secs(1000);
        let partitions = partitions.map(|(lag, seconds)| PartitionProgress {
            lag,
            advanced_at: now.checked_sub(Duration::from_secs(seconds)),
            ..Default::default()
        });
        let subscriber = Subscriber {
            members,
            verdict,
            partitions: (0..).zip(partitions).collect(),
            ..Subscriber::default()
        };
        let spec =
            TopicAutoscaling { max_partitions: 64, lag_per_partition: Some(100), ..Default::default() };
        reducible_lag(&spec, 4, &subscriber, now)
            .map(|lag| lag.map(|lag| lag.records))
            .map_err(|problem| problem.reason)
    }

    #[test]
    fn only_a_group_that_is_busy_in_most_partitions_needs_more() {
        let lag = |members, partitions| lag_under(Verdict::FallingBehind, members, partitions);
        let busy = [(300, 1), (90, 1), (200, 1), (0, 900)];
        let hot_key = [(9000, 1), (5, 1), (5, 1), (5, 1)];
        assert_eq!(lag(4, busy), Ok(Some(590)));
        assert_eq!(lag(3, busy), Err("TooFewMembers"));
        assert_eq!(lag(4, hot_key), Err("UnevenLag"));
        assert_eq!(lag(4, [(9000, 300), (90, 1), (90, 1), (90, 1)]), Err("NoProgress"));
        assert_eq!(lag(1, [(100, 900); 4]), Ok(None), "within the limit");
        for verdict in [Verdict::CatchingUp, Verdict::KeepingUp, Verdict::NotMeasured, Verdict::Blocked] {
            assert_eq!(lag_under(verdict, 4, busy), Ok(None), "{verdict:?}");
        }
    }
}
