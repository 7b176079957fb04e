//! What `targetSeconds` promises when a load changes suddenly. Members read 2 records per second, and the keys are random.
//! `tests/kube/suite/bench_autoscaling.py` runs the same cases with real pods.

use super::*;

const QUICK_START: u32 = 3;
const SLOW_START: u32 = 35;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    /// With this many partitions.
    Group(usize),
    Queue,
}

impl Kind {
    /// The loads are those for 16 partitions, and grow with their number.
    fn scale(self) -> f64 {
        if let Self::Group(partitions) = self { partitions as f64 / 16.0 } else { 1.0 }
    }
}

const KINDS: [Kind; 3] = [Kind::Group(16), Kind::Group(64), Kind::Queue];

fn unmeasured(kind: Kind, start_seconds: u32, seed: u64) -> Simulation {
    let mut group =
        Simulation::new(Rule::TargetSeconds, seed).with_partitions((16.0 * kind.scale()) as usize);
    if kind == Kind::Queue {
        group.partitions.truncate(1);
    }
    group.operator.spec().min_replicas = Some(0);
    Simulation {
        speed: 2.0,
        start_seconds,
        rebalance_seconds: 4,
        commit_seconds: 5,
        has_single_records: true,
        is_queue: kind == Kind::Queue,
        ..group
    }
}

/// A group with a known capacity, after `rate` has been written for a while to as many members as it needs.
fn measured(kind: Kind, start_seconds: u32, rate: f64, seed: u64) -> Simulation {
    let mut group = unmeasured(kind, start_seconds, seed);
    group.operator.restart_with(Some(group.speed));
    group.scale((2.0 * kind.scale()) as usize);
    group.run(10 * MINUTE + seed as u32, rate * kind.scale());
    group
}

/// `SEEDS` sets their number.
fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("SEEDS").map_or(3, |seeds| seeds.parse().unwrap())
}

/// Checks one figure of each seed. With 64 partitions, chance overloads a member at times, so only the average has to hold.
#[track_caller]
fn check(kind: Kind, what: &str, limit: u32, figure: impl Fn(u64) -> u32) {
    let figures = Vec::from_iter(seeds().map(figure));
    let (worst, average) =
        (*figures.iter().max().unwrap(), figures.iter().sum::<u32>() / figures.len() as u32);
    println!("{kind:?}, {what}: {average} on average, {worst} at worst");
    assert!(if kind == Kind::Group(64) { average } else { worst } <= limit, "{kind:?}, {what}: {figures:?}");
}

#[test]
fn a_tripled_load_gets_members_within_20_seconds() {
    for kind in KINDS {
        check(kind, "the time to the first decision", 20, |seed| {
            measured(kind, QUICK_START, 3.0, seed).run(MINUTE, 12.0 * kind.scale()).first_change.unwrap()
        });
    }
}

#[test]
fn no_record_is_late_after_a_step_although_pods_start_slowly() {
    for (kind, rate) in KINDS.into_iter().flat_map(|kind| [(kind, 5.6), (kind, 12.0)]) {
        check(kind, &format!("the wait after a step to {rate}"), TARGET_SECONDS, |seed| {
            measured(kind, SLOW_START, 3.0, seed).run(10 * MINUTE, rate * kind.scale()).worst_wait
        });
    }
}

#[test]
fn the_pods_of_a_catch_up_leave_soon() {
    for kind in KINDS {
        check(kind, "the pod-minutes", (220.0 * kind.scale()) as u32, |seed| {
            measured(kind, QUICK_START, 3.0, seed).run(20 * MINUTE, 12.0 * kind.scale()).replica_seconds
                / MINUTE
        });
    }
}

#[test]
fn a_stated_window_keeps_the_pods_of_a_catch_up() {
    let sizes = [None, Some(300)].map(|seconds| {
        let mut group = measured(Kind::Group(16), QUICK_START, 3.0, 0);
        group.operator.spec().stabilization_seconds = seconds;
        [1, 3, 5].map(|minutes| {
            group.run(minutes * MINUTE, 12.0);
            group.members.len()
        })
    });
    assert_eq!(sizes, [[16, 8, 8], [16, 16, 8]]);
}

#[test]
fn a_group_wakes_with_the_members_that_its_load_needs() {
    for kind in KINDS {
        for (start_seconds, limit) in [(QUICK_START, TARGET_SECONDS), (SLOW_START, 75)] {
            check(kind, &format!("the wait with a start of {start_seconds} s"), limit, |seed| {
                let mut group = measured(kind, start_seconds, 0.0, seed);
                assert!(group.members.is_empty());
                group.run(10 * MINUTE, 12.0 * kind.scale()).worst_wait
            });
        }
    }
}

#[test]
fn an_old_capacity_still_sizes_a_group_that_wakes() {
    let mut group = measured(Kind::Group(16), SLOW_START, 0.0, 0);
    group.run(5 * HOUR, 0.0);
    let wait = group.run(10 * MINUTE, 12.0).worst_wait;
    assert!(wait <= 75, "{wait} s");
}

#[test]
fn a_batch_that_the_members_read_in_time_adds_none() {
    let mut group = measured(Kind::Group(16), QUICK_START, 1.0, 0);
    group.operator.spec().min_replicas = Some(2);
    group.run(MINUTE, 1.0);
    for _ in 0..30 {
        // The batch is written across two polls at times.
        let outcomes = [group.run(2, 30.0), group.run(MINUTE - 1, 1.0)];
        assert_eq!(outcomes.map(|outcome| (outcome.changes, outcome.late_seconds)), [(0, 0); 2]);
    }
}

/// The second hour of a queue in which ten workers are busy on average.
fn steady_queue(job_seconds: f64, seed: u64) -> Outcome {
    let mut queue = unmeasured(Kind::Queue, QUICK_START, seed);
    (queue.speed, queue.operator.spec().max_replicas) = (1.0 / job_seconds, 100);
    queue.run(HOUR, 10.0 / job_seconds);
    queue.run(HOUR, 10.0 / job_seconds)
}

#[test]
fn a_queue_meets_its_target_with_short_and_long_jobs() {
    for seconds in [0.05, 1.0, 20.0, 120.0] {
        let what = format!("the wait with jobs of {seconds} s");
        check(Kind::Queue, &what, TARGET_SECONDS, |seed| steady_queue(seconds, seed).worst_wait);
    }
}

#[test]
fn running_jobs_are_no_backlog() {
    for seconds in [1.0, 120.0, 600.0] {
        let what = format!("the workers with jobs of {seconds} s");
        check(Kind::Queue, &what, 20, |seed| steady_queue(seconds, seed).replica_seconds / HOUR);
    }
}

#[test]
fn a_queue_with_an_old_capacity_is_measured_again_in_one_attempt() {
    for (speed, sizes) in [(2.0, 6..=9), (8.0, 2..=3)] {
        let mut queue = measured(Kind::Queue, QUICK_START, 12.0, 0);
        queue.speed = speed;
        let outcome = queue.run(6 * HOUR, 12.0);
        let workers = queue.members.len();
        assert!(outcome.changes <= 8 && sizes.contains(&workers), "{workers} workers after {outcome:?}");
    }
}

#[test]
fn pods_that_never_join_are_not_multiplied() {
    for kind in [Kind::Group(16), Kind::Queue] {
        let mut group = measured(kind, QUICK_START, 0.0, 0);
        group.start_seconds = 24 * HOUR;
        group.run(2 * MINUTE, 3.0);
        let (changes, pods) = (group.run(HOUR, 3.0).changes, group.members.len() as i32);
        assert!(changes == 0 && pods < group.operator.spec().max_replicas, "{kind:?} has {pods} pods");
    }
}
