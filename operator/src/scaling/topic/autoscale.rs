//! Decides when a topic gets more partitions. Has no side effects. Partitions are never removed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use millrace_crds::TopicAutoscaling;

use crate::kafka::monitor::GroupLag;
use crate::model::problem::Problem;

const STABILIZATION_SECONDS: i32 = 300;
/// If the throughput is unknown for longer, the load counts as over.
const UNKNOWN_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Load {
    pub bytes_in_per_second: Option<f64>,
    /// The group that is furthest behind in the topic.
    pub lag: Option<GroupLag>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Expansion {
    pub partitions: i32,
    pub reason: String,
    /// When the partitions are added, if the load lasts.
    pub due: Instant,
}

/// The demand for partitions over time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Demand {
    /// Since when more partitions have been needed, and the smallest number since then.
    needed: Option<(Instant, i32)>,
    /// Since when the throughput has been unknown.
    unknown_since: Option<Instant>,
    /// Since when a group with `targetSeconds` has needed more than a number of partitions.
    pub(crate) of_groups: BTreeMap<(String, i32), Instant>,
    pub(crate) permission: Option<Permission>,
}

/// The last answer to whether autoscaling may grow the topic.
#[derive(Debug, Clone)]
pub(crate) struct Permission {
    pub(crate) checked_at: Instant,
    pub(crate) generation: Option<i64>,
    pub(crate) refusal: Option<Problem>,
}

impl Demand {
    /// Returns an expansion while more partitions are needed: to the smallest number that was needed so far. It is due when
    /// they have been needed for the whole stabilization period, and remains so until [`Self::reset`] is called.
    pub(crate) fn update(
        &mut self,
        spec: &TopicAutoscaling,
        partitions: i32,
        load: &Load,
        now: Instant,
    ) -> Option<Expansion> {
        let wanted = by_bytes(spec, load).max(by_lag(spec, load)).min(spec.max_partitions);
        if wanted > partitions || spec.bytes_in_per_partition.is_none() || load.bytes_in_per_second.is_some()
        {
            self.unknown_since = None;
        } else if now.duration_since(*self.unknown_since.get_or_insert(now)) < UNKNOWN_MAX {
            return None;
        }
        if wanted <= partitions {
            self.needed = None;
            return None;
        }
        let (since, smallest) = match self.needed {
            Some((since, smallest)) if smallest > partitions => (since, smallest.min(wanted)),
            _ => (now, wanted),
        };
        self.needed = Some((since, smallest));
        Some(Expansion {
            partitions: smallest,
            reason: reason(spec, partitions, load),
            due: since + stabilization(spec),
        })
    }

    /// Partitions were added.
    pub(crate) fn reset(&mut self) {
        self.of_groups.clear();
        self.needed = None;
    }
}

pub(super) fn stabilization(spec: &TopicAutoscaling) -> Duration {
    Duration::from_secs(spec.stabilization_seconds.unwrap_or(STABILIZATION_SECONDS).unsigned_abs().into())
}

pub(super) fn by_bytes(spec: &TopicAutoscaling, load: &Load) -> i32 {
    match (spec.bytes_in_per_partition, load.bytes_in_per_second) {
        (Some(limit), Some(rate)) => (rate / limit as f64).ceil() as i32,
        _ => 0,
    }
}

/// Uses the lag of all partitions: unread records stay in their partition when others are added, so that the
/// partition with the largest lag would require more and more.
pub(super) fn by_lag(spec: &TopicAutoscaling, load: &Load) -> i32 {
    match (spec.lag_per_partition, &load.lag) {
        (Some(limit), Some(lag)) => (lag.records as f64 / limit as f64).ceil() as i32,
        _ => 0,
    }
}

fn reason(spec: &TopicAutoscaling, partitions: i32, load: &Load) -> String {
    let limit = |limit: Option<i64>, unit: &str| {
        format!("more than {} {unit} for each of {partitions} partitions", limit.unwrap_or(0))
    };
    match &load.lag {
        Some(lag) if by_lag(spec, load) >= by_bytes(spec, load) => {
            let limit = limit(spec.lag_per_partition, "records");
            format!("group {} is {} records behind, {limit}", lag.group, lag.records)
        }
        _ => {
            let limit = limit(spec.bytes_in_per_partition, "bytes per second");
            format!("{:.0} bytes per second are written, {limit}", load.bytes_in_per_second.unwrap_or(0.0))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(bytes: Option<i64>, lag: Option<i64>) -> TopicAutoscaling {
        TopicAutoscaling {
            allow_reordering: None,
            max_partitions: 10,
            bytes_in_per_partition: bytes,
            lag_per_partition: lag,
            stabilization_seconds: Some(60),
        }
    }

    fn bytes(per_second: f64) -> Load {
        Load { bytes_in_per_second: Some(per_second), lag: None }
    }

    fn lag(records: i64) -> Load {
        Load { bytes_in_per_second: None, lag: Some(GroupLag { group: "readers".into(), records }) }
    }

    /// A [`Demand`] that is updated with the load at some seconds after `start`.
    struct TestDemand {
        spec: TopicAutoscaling,
        demand: Demand,
        start: Instant,
    }

    impl TestDemand {
        fn new(spec: TopicAutoscaling) -> Self {
            Self { spec, demand: Demand::default(), start: Instant::now() }
        }

        fn at(&mut self, second: u64, partitions: i32, load: &Load) -> Option<i32> {
            let now = self.start + Duration::from_secs(second);
            self.demand
                .update(&self.spec, partitions, load, now)
                .filter(|expansion| expansion.due <= now)
                .map(|expansion| expansion.partitions)
        }
    }

    #[test]
    fn partitions_are_added_after_the_stabilization_period_up_to_the_smallest_demand() {
        let mut topic = TestDemand::new(spec(Some(1000), None));
        for (second, rate) in [(0, 4500.0), (30, 2900.0), (59, 4500.0)] {
            assert_eq!(topic.at(second, 2, &bytes(rate)), None);
        }
        assert_eq!(topic.at(60, 2, &bytes(4500.0)), Some(3));
        assert_eq!(topic.at(70, 2, &bytes(4500.0)), Some(3), "again, because it failed");
        topic.demand.reset();
        assert_eq!(topic.at(71, 3, &bytes(4500.0)), None, "a new period");
    }

    #[test]
    fn partitions_that_were_added_by_others_start_a_new_period() {
        let mut topic = TestDemand::new(spec(Some(1000), None));
        topic.at(0, 2, &bytes(2900.0));
        assert_eq!(topic.at(60, 2, &bytes(2900.0)), Some(3));
        assert_eq!(topic.at(90, 3, &bytes(5900.0)), None);
        assert_eq!(topic.at(150, 3, &bytes(5900.0)), Some(6));
    }

    #[test]
    fn a_throughput_that_is_unknown_for_a_moment_does_not_interrupt_the_period() {
        let mut topic = TestDemand::new(spec(Some(1000), None));
        for (second, load) in [(0, bytes(2900.0)), (20, Load::default()), (40, Load::default())] {
            assert_eq!(topic.at(second, 2, &load), None);
        }
        assert_eq!(topic.at(60, 2, &bytes(2900.0)), Some(3));
        assert_eq!((topic.at(61, 2, &Load::default()), topic.at(91, 2, &Load::default())), (None, None));
        assert_eq!(topic.at(92, 2, &bytes(2900.0)), None, "a new period");
    }

    #[test]
    fn a_load_within_the_limit_starts_a_new_period() {
        let mut topic = TestDemand::new(spec(None, Some(100)));
        for (second, records) in [(0, 300), (50, 200), (60, 300)] {
            assert_eq!(topic.at(second, 2, &lag(records)), None);
        }
        assert_eq!(topic.at(120, 2, &lag(300)), Some(3));
    }

    #[test]
    fn a_constant_lag_adds_partitions_only_once() {
        let mut topic = TestDemand::new(spec(None, Some(100)));
        topic.at(0, 1, &lag(350));
        assert_eq!(topic.at(60, 1, &lag(350)), Some(4));
        topic.demand.reset();
        assert!((70..1000).step_by(10).all(|second| topic.at(second, 4, &lag(350)).is_none()));
    }

    #[test]
    fn there_is_a_maximum() {
        let mut topic = TestDemand::new(spec(Some(1), Some(1)));
        assert_eq!(topic.at(0, 9, &bytes(1e300)), None);
        assert_eq!(topic.at(100, 9, &bytes(1e300)), Some(10));
        assert_eq!(topic.at(200, 10, &bytes(1e300)), None);
    }

    #[test]
    fn the_reason_names_the_limit() {
        let spec = spec(Some(1000), Some(100));
        assert_eq!(
            reason(&spec, 1, &lag(350)),
            "group readers is 350 records behind, more than 100 records for each of 1 partitions"
        );
        assert_eq!(
            reason(&spec, 2, &bytes(4500.0)),
            "4500 bytes per second are written, more than 1000 bytes per second for each of 2 partitions"
        );
    }
}
