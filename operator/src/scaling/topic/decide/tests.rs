//! When a Topic gets more partitions, and why not.

use std::sync::Arc;
use std::time::Duration;

use millrace_crds::NoGain;
use millrace_protocol::groups::Verdict;

use super::*;
use crate::kafka::monitor::{GroupLoad, PartitionProgress, WriteRates};
use crate::scaling::topic::evidence::store;

/// A Topic whose load lasts. Its members read 100 records per second.
struct Case {
    spec: TopicAutoscaling,
    generation: i64,
    /// The records, and the bytes, per second in each partition.
    rates: Vec<f64>,
    subscribers: Vec<Subscriber>,
    baselines: Vec<GrowthBaseline>,
}

/// A group with a member for each partition.
fn subscriber(name: &str, rates: &[f64]) -> Subscriber {
    let load = GroupLoad {
        measured_at: Instant::now() + Duration::from_secs(3600),
        write_rates: [("t".into(), WriteRates(rates.to_vec()))].into(),
        read_rates: [("t".into(), rates.iter().map(|rate| rate.min(100.0)).sum())].into(),
        capacity: Some(100.0),
        slowdown: None,
        members_max: Some(64),
        assigns_by_topic: true,
        is_saturated: false,
        no_gain: None,
    };
    let progress = PartitionProgress { lag: 1000, advanced_at: Some(load.measured_at), ..Default::default() };
    Subscriber {
        group: name.into(),
        members: rates.len() as i32,
        verdict: Verdict::FallingBehind,
        may_skip: false,
        reads_added_partitions: true,
        partitions: (0..).zip(rates).map(|(number, _)| (number, progress)).collect(),
        load: Some(Arc::new(load)),
    }
}

fn case(rates: &[f64]) -> Case {
    Case {
        spec: TopicAutoscaling { max_partitions: 64, ..TopicAutoscaling::default() },
        generation: 1,
        rates: rates.to_vec(),
        subscribers: vec![subscriber("readers", rates)],
        baselines: Vec::new(),
    }
}

impl Case {
    fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    fn load(&mut self) -> &mut GroupLoad {
        Arc::make_mut(self.subscribers[0].load.as_mut().unwrap())
    }

    /// The same Topic with another load, and a group that reads `read` records per second.
    fn then(self, rates: &[f64], read: f64) -> Self {
        let next = Self { rates: rates.to_vec(), subscribers: case(rates).subscribers, ..self };
        next.with(|next| next.load().read_rates = [("t".into(), read)].into())
    }

    /// The partitions after ten minutes, or why the topic does not grow.
    fn outcome(&mut self) -> Result<i32, &'static str> {
        let total: f64 = self.rates.iter().sum();
        let observed = Observed {
            name: "t",
            spec: &self.spec,
            generation: self.generation,
            partitions: self.rates.len() as i32,
            bytes_in_per_second: Some(total),
            shares: &Vec::from_iter(self.rates.iter().map(|rate| rate / total)),
            subscribers: &self.subscribers,
        };
        let (mut demand, start) = (Demand::default(), Instant::now());
        let planned = decide(&observed, &mut self.baselines, &mut demand, start).ok().flatten();
        assert!(planned.as_ref().is_none_or(|step| step.expansion.due > start && step.baseline.is_none()));

        let step = decide(&observed, &mut self.baselines, &mut demand, start + Duration::from_secs(600));
        let Some(step) = step.map_err(|problem| problem.reason)? else { return Ok(observed.partitions) };
        assert_eq!(planned.map(|step| step.expansion).as_ref(), Some(&step.expansion), "it was announced");
        if let Some(baseline) = step.baseline {
            store(&mut self.baselines, baseline);
        }
        Ok(step.expansion.partitions)
    }
}

#[test]
fn a_step_for_a_target_begins_at_four_fifths_and_multiplies_by_one_and_a_half_to_two() {
    let outcomes = [79.0, 81.0, 130.0, 900.0].map(|rate| case(&[rate; 4]).outcome());
    assert_eq!(outcomes, [Ok(4), Ok(6), Ok(7), Ok(8)]);
    assert_eq!(case(&[110.0, 60.0, 60.0, 60.0]).outcome(), Ok(6), "few keys fill one partition first");
}

#[test]
fn each_limit_and_guard_applies_to_a_target() {
    let outcome = |change: fn(&mut Case)| case(&[130.0; 4]).with(change).outcome();
    assert_eq!(outcome(|case| case.spec.max_partitions = 5), Ok(5));
    assert_eq!(outcome(|case| case.spec.max_partitions = 4), Err("MaxPartitions"));
    assert_eq!(outcome(|case| case.load().members_max = Some(5)), Ok(5));
    assert_eq!(outcome(|case| case.load().members_max = Some(4)), Err("MaxReplicas"));
    assert_eq!(outcome(|case| case.subscribers[0].members = 3), Err("TooFewMembers"));
    assert_eq!(outcome(|case| case.load().read_rates.clear()), Err("NotMeasured"));
    assert_eq!(outcome(|case| case.subscribers[0].may_skip = true), Err("StartUnknown"));
    assert_eq!(outcome(|case| case.subscribers.push(Subscriber::default())), Err("StartUnknown"));
    assert_eq!(outcome(|case| case.load().members_max = None), Ok(4), "the group has no target");
    assert_eq!(outcome(|case| case.load().measured_at = Instant::now()), Ok(4), "the group is paused");
    assert_eq!(outcome(|case| case.spec.bytes_in_per_partition = Some(1000)), Ok(4), "another rule");
}

#[test]
fn other_topics_take_their_part_of_a_member() {
    let outcome = |own: f64, other: f64| {
        let mut case = case(&[own; 2]);
        case.load().write_rates.insert("other".into(), WriteRates(vec![other; 2]));
        case.outcome()
    };
    assert_eq!([outcome(50.0, 50.0), outcome(50.0, 10.0), outcome(10.0, 150.0)], [Ok(3), Ok(2), Ok(2)]);
    assert_eq!(outcome(45.0, 150.0), Ok(2), "the much busier topic has to grow, not this one");
}

#[test]
fn a_frequent_key_adds_no_partitions() {
    let by_bytes = |rates| case(rates).with(|case| case.spec.bytes_in_per_partition = Some(100)).outcome();
    assert_eq!(by_bytes(&[900.0, 40.0, 40.0, 40.0]), Err("UnevenLoad"));
    assert_eq!(by_bytes(&[900.0, 60.0, 60.0, 0.0]), Ok(11));
    assert_eq!(by_bytes(&[300.0, 0.0, 0.0, 0.0]), Ok(4), "within the limit");
    assert_eq!(by_bytes(&[900.0]), Ok(9));

    assert_eq!(case(&[900.0, 70.0, 70.0, 70.0]).outcome(), Err("UnevenLoad"));
    assert_eq!(case(&[900.0, 90.0, 90.0, 90.0]).outcome(), Ok(6), "the other keys need them");
}

#[test]
fn producers_that_leave_out_the_added_partitions_are_no_frequent_key() {
    assert_eq!(case(&[400.0, 400.0, 0.0, 0.0]).outcome(), Err("WaitingForProducers"));
    assert_eq!(case(&[400.0, 0.0, 0.0, 0.0]).outcome(), Err("UnevenLoad"));
}

#[test]
fn the_next_step_needs_a_gain_from_the_last_one() {
    for lag_per_partition in [None, Some(100)] {
        let grown = || {
            let mut first = case(&[400.0; 2]).with(|case| case.spec.lag_per_partition = lag_per_partition);
            assert_eq!(first.outcome(), Ok(4));
            first
        };
        assert_eq!(grown().outcome(), Ok(4), "again, because it has failed");
        assert_eq!(grown().then(&[200.0; 4], 260.0).outcome(), Ok(8));

        let mut same = grown().then(&[200.0; 4], 240.0);
        assert_eq!(same.outcome(), Err("NotMeasured"));
        same.load().is_saturated = true;
        assert_eq!(same.outcome(), Err("NoGain"));
        same.generation += 1;
        assert_eq!(same.outcome(), Ok(8));
    }

    let mut first = case(&[400.0; 2]);
    first.outcome().unwrap();
    assert_eq!(first.then(&[400.0, 400.0, 0.0, 0.0], 200.0).outcome(), Err("WaitingForProducers"));
}

#[test]
fn members_that_have_not_helped_are_remembered_until_the_group_is_faster_or_the_spec_changes() {
    let blocked = || {
        let mut case = case(&[400.0; 2]).with(|case| case.load().no_gain = Some(NoGain::new(1, 2, 200.0)));
        assert_eq!(case.outcome(), Err("NoGain"));
        case
    };
    assert_eq!(blocked().then(&[400.0; 2], 240.0).outcome(), Err("NoGain"), "the group has forgotten it");
    assert_eq!(blocked().then(&[400.0; 2], 260.0).outcome(), Ok(4));
    assert_eq!(blocked().with(|case| case.generation += 1).outcome(), Ok(4));
}

#[test]
fn one_group_that_cannot_be_helped_does_not_block_another() {
    for lag_per_partition in [None, Some(100)] {
        let mut case = case(&[400.0; 2]).with(|case| case.load().no_gain = Some(NoGain::new(1, 2, 200.0)));
        case.spec.lag_per_partition = lag_per_partition;
        case.subscribers.push(subscriber("others", &[400.0; 2]));
        assert_eq!(case.outcome(), Ok(4));
    }
}
