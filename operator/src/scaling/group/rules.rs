//! Tests of single rules whose effect is too small for the simulations to notice. The group keeps its size.

use millrace_client::TopicPartition;

use super::*;
use crate::kafka::groups::{Position, ShareSupport, StartedJobs};

const STEP_SECONDS: i64 = 10;
const REBALANCING: &str = "PreparingRebalance";

struct Run {
    memory: Recommendations,
    spec: GroupAutoscaling,
    group: GroupObservation,
    replicas: i32,
    now: Instant,
}

impl Run {
    /// Each partition begins with `lag`. The target is a minute.
    fn new(replicas: i32, partitions: i32, lag: i64) -> Self {
        let id = |number| TopicPartition::new("t", number);
        let position = Position { committed: Some(0), end: lag, ..Position::default() };
        let assigned = |member| (member..partitions).step_by(replicas as usize).map(id).collect();
        let group = GroupObservation {
            state: STABLE.into(),
            members: replicas,
            positions: (0..partitions).map(|number| (id(number), position.clone())).collect(),
            partitions: Some(partitions),
            assignments: (0..replicas).map(assigned).collect(),
            ..GroupObservation::default()
        };
        let spec =
            GroupAutoscaling { target_seconds: Some(60), max_replicas: 8, ..GroupAutoscaling::default() };
        Self { memory: Recommendations::default(), spec, group, replicas, now: Instant::now() }
    }

    /// A queue whose workers are known to finish 2 jobs per second each. It may have 100.
    fn queue(workers: i32, unfinished: i64, running: i64, retrying: i64) -> Self {
        let mut run = Self::new(workers, 1, unfinished);
        run.share().started_jobs = Some(StartedJobs { running, retrying });
        run.memory.for_target.capacity = Capacity::resume(Some(2.0), &ScalingStatus::default(), run.now);
        run.spec.max_replicas = 100;
        run
    }

    fn share(&mut self) -> &mut ShareSupport {
        self.group.share.get_or_insert_default()
    }

    /// The rates are records per second in each partition.
    fn pass(&mut self, seconds: i64, written: i64, read: i64) -> &mut Self {
        for _ in 0..seconds / STEP_SECONDS {
            self.now += Duration::from_secs(STEP_SECONDS as u64);
            for position in self.group.positions.values_mut() {
                position.end += written * STEP_SECONDS;
                position.committed =
                    position.committed.map(|next| (next + read * STEP_SECONDS).min(position.end));
            }
            self.memory.decided = Some(self.replicas);
            self.memory.update(&self.spec, &self.group, self.replicas, self.now);
        }
        self
    }

    fn state(&mut self, state: &str) -> &mut Self {
        self.group.state = state.into();
        self
    }

    fn reason(&self) -> Option<&'static str> {
        self.memory.limit().map(|limit| limit.reason)
    }

    fn message(&self) -> String {
        self.memory.limit().unwrap().message.clone()
    }
}

fn overloaded() -> Run {
    let mut run = Run::new(2, 2, 0);
    assert_eq!(run.pass(300, 20, 10).reason(), Some("Partitions"));
    run
}

#[test]
fn a_limit_ends_as_soon_as_records_are_in_time() {
    assert_eq!(overloaded().pass(30, 20, 1000).reason(), None);
}

#[test]
fn a_limit_outlasts_only_a_short_time_without_a_measurement() {
    let mut run = overloaded();
    assert_eq!(run.state(REBALANCING).pass(100, 20, 0).reason(), Some("Partitions"));
    assert_eq!(run.pass(30, 20, 0).reason(), None);
}

#[test]
fn the_figures_of_a_limit_change_every_two_minutes() {
    let mut run = overloaded();
    let mut messages = Vec::from_iter((0..25).map(|step| run.pass(10, 20 + step, 10).message()));
    messages.dedup();
    assert_eq!(messages.len(), 3, "{messages:?}");
}

#[test]
fn a_limit_gets_its_number_with_the_first_measurement() {
    let mut run = Run::new(2, 2, 5000);
    assert!(run.state(REBALANCING).pass(100, 20, 10).message().ends_with("partitions has a member"));
    assert!(run.state(STABLE).pass(40, 20, 10).message().starts_with("needs 5 members"));
}

#[test]
fn an_unmeasured_group_is_limited_only_if_it_cannot_grow() {
    let reasons = [8, 1].map(|max_replicas| {
        let mut run = Run::new(1, 2, 5000);
        run.spec.max_replicas = max_replicas;
        run.state(REBALANCING).pass(100, 20, 10).reason()
    });
    assert_eq!(reasons, [None, Some("MaxReplicas")]);
}

#[test]
fn members_are_missing_only_if_records_are_late_and_no_consumer_commits() {
    let reason = |members, read| {
        let mut run = Run::new(2, 2, 0);
        run.group.members = members;
        run.state("Empty").pass(400, 20, read).reason()
    };
    assert_eq!(reason(0, 0), Some("MembersMissing"));
    assert_eq!(reason(0, 10), Some("Partitions"), "consumers with assign() are no members");
    assert_eq!(reason(1, 20), None);
}

#[test]
fn a_missing_gain_says_nothing_about_a_smaller_group() {
    let reasons = [2, 4].map(|fewer_members| {
        let (mut run, mut missing) = (overloaded(), NoGain::default());
        (missing.fewer_members, missing.members, missing.records_per_second) = (fewer_members, 8, 20.0);
        run.memory.gain.missing = Some(missing);
        run.pass(10, 20, 10).reason()
    });
    assert_eq!(reasons, [Some("NoGain"), Some("Partitions")]);
}

#[test]
fn a_backlog_is_the_limit_only_if_more_members_would_not_help() {
    let reason = |replicas| Run::new(replicas, 2, 1_000_000).pass(100, 1, 5).reason();
    assert_eq!((reason(1), reason(2)), (None, Some("Backlog")));
}

#[test]
fn a_backlog_that_ends_within_half_an_hour_is_no_limit() {
    let reasons = [1500, 5000].map(|lag| {
        let mut run = Run::new(1, 2, lag);
        run.spec.max_replicas = 1;
        run.pass(60, 14, 15).reason()
    });
    assert_eq!(reasons, [None, Some("MaxReplicas")]);
}

#[test]
fn added_members_get_time_for_their_first_commit() {
    let mut run = Run::new(1, 4, 5000);
    run.pass(10, 1, 0).replicas = 2;
    assert_eq!(run.pass(100, 1, 0).memory.wanted, 2);
    assert_eq!(run.pass(20, 1, 0).memory.wanted, 3);
}

#[test]
fn a_late_group_doubles_only_without_a_recent_measurement() {
    let mut run = Run::new(2, 8, 5000);
    assert_eq!(run.pass(200, 20, 10).state(REBALANCING).pass(20, 20, 10).memory.wanted, 2);
    assert_eq!(run.pass(100, 20, 10).memory.wanted, 4);
}

#[test]
fn rates_are_measured_again_after_an_outage() {
    let mut run = Run::new(2, 2, 0);
    assert_eq!(run.pass(200, 5, 5).memory.wanted, 1);

    run.now += Duration::from_secs(600);
    assert_eq!(run.pass(10, 5, 5).memory.wanted, 2);
}

#[test]
fn a_capacity_is_outdated_by_what_members_have_read_and_not_by_what_is_written() {
    let capacity = |seconds, read| {
        let mut run = Run::new(2, 2, 0);
        run.memory.for_target.capacity = Capacity::resume(Some(1.0), &ScalingStatus::default(), run.now);
        run.pass(seconds, 10, read).memory.capacity(None)
    };
    assert_eq!([capacity(30, 10), capacity(40, 10), capacity(200, 0)], [Some(1.0), None, Some(1.0)]);
}

#[test]
fn a_queue_names_the_setting_that_limits_its_workers() {
    let message = |members_max| {
        let mut run = Run::queue(8, 0, 8, 0);
        run.share().members_max = members_max;
        run.spec.max_replicas = if members_max.is_some() { 50 } else { 8 };
        run.pass(170, 40, 16).message()
    };
    // The new jobs need 22.2 workers at 90 %, and the backlog adds little if it may take half an hour.
    let load = "needs 23 replicas for 40 records/s at 2 records/s each";
    let messages = [message(None), message(Some(8))];
    assert!(messages.iter().all(|message| message.starts_with(load)), "{messages:?}");
    assert!(messages[0].ends_with("maxReplicas is 8") && messages[1].ends_with("group.share.max.size is 8"));
}

#[test]
fn retries_add_workers_only_if_all_workers_are_busy() {
    let wanted = |running| Run::queue(2, 600 + running, running, 600).pass(10, 0, 0).memory.wanted;
    assert_eq!((wanted(1), wanted(2)), (2, 5));
}

#[test]
fn running_jobs_become_no_backlog_when_a_broker_gives_no_report() {
    let mut run = Run::queue(2, 600, 600, 0);
    run.pass(10, 0, 0).share().started_jobs = None;
    assert_eq!(run.pass(100, 0, 0).memory.wanted, 2);
}

#[test]
fn deleted_jobs_do_not_raise_the_capacity() {
    let mut run = Run::queue(2, 100_000, 2, 0);
    for position in run.pass(60, 0, 4).group.positions.values_mut() {
        (position.start, position.committed) = (50_000, Some(50_000));
    }
    assert_eq!(run.pass(60, 0, 4).memory.capacity(None), Some(2.0));
}

#[test]
fn a_pause_between_commits_lowers_no_rate_and_a_long_one_ends_the_measurement() {
    let mut run = overloaded();
    assert_eq!(run.pass(20, 20, 0).memory.measurements.read_rates()["t"], 20.0);
    assert_eq!(run.memory.measurements.busy_members().count(), 2);
    assert_eq!(run.pass(20, 20, 0).memory.measurements.busy_members().count(), 0);
}

#[test]
fn chance_differences_between_partitions_keep_no_spare_members() {
    let replicas = |seed, frequent_key: f64| {
        let (mut run, mut random) = (Run::new(12, 12, 0), fastrand::Rng::with_seed(seed));
        run.spec.max_replicas = 12;
        run.memory.for_target.capacity = Capacity::resume(Some(8.75), &ScalingStatus::default(), run.now);

        let decisions = (0..90).map(|_| {
            for _ in 0..45 * STEP_SECONDS {
                let number = if random.f64() < frequent_key { 0 } else { random.i32(0..12) };
                run.group.positions.get_mut(&TopicPartition::new("t", number)).unwrap().end += 1;
            }
            run.pass(STEP_SECONDS, 0, 1000).memory.decided
        });
        decisions.flatten().min()
    };
    let count =
        |frequent_key, size| (0..20).filter(|seed| replicas(*seed, frequent_key) == Some(size)).count();
    assert_eq!((count(0.0, 6), count(0.04, 12)), (20, 20));
}

#[test]
fn a_late_group_that_returns_to_an_earlier_size_is_not_said_to_keep_up() {
    let mut run = Run::new(1, 4, 5000);
    run.spec.max_replicas = 4;
    assert_eq!(run.pass(100, 20, 10).memory.decided, Some(4));

    run.state(REBALANCING).pass(10, 20, 0);
    let reason = run.memory.explain(&run.spec, &run.group, 1);
    assert!(reason.contains("stabilizationSeconds"), "{reason}");
}
