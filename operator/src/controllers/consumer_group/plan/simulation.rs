//! Runs the plan of a ConsumerGroup against a simulated group in steps of one second. The same seed gives each rule the same load.

use std::collections::VecDeque;
use std::f64::consts::TAU;
use std::time::{Duration, Instant};

use fastrand::Rng;
use millrace_client::TopicPartition;
use millrace_crds::GroupAutoscaling;

use super::tests::Operator;
use crate::kafka::groups::{GroupObservation, Position, STABLE, ShareState, ShareSupport, StartedJobs};

const MINUTE: u32 = 60;
const HOUR: u32 = 3600;
const TARGET_SECONDS: u32 = 60;
const LAG_PER_REPLICA: i64 = 2000;
const POLL_SECONDS: u32 = 5;
/// A member reads this many records of one partition before it turns to the next.
const FETCH_RECORDS: f64 = 1000.0;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Rule {
    LagPerReplica,
    TargetSeconds,
}

#[derive(Clone, Default)]
struct Partition {
    /// Its part of the load, relative to the other partitions.
    weight: f64,
    end: f64,
    read: f64,
    committed: i64,
    is_stuck: bool,
    /// The seconds in which the unread records were written, each with the end after it.
    waiting: VecDeque<(u32, f64)>,
}

struct Member {
    joins_at: u32,
    /// Its speed relative to the average.
    pace: f64,
    /// It reads the first of them.
    partitions: VecDeque<usize>,
    fetched_to: f64,
    /// In a queue, the part of its job that is left.
    job: Option<f64>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Outcome {
    changes: u32,
    replica_seconds: u32,
    /// The seconds in which an unread record was older than the target.
    late_seconds: u32,
    /// The highest age of an unread record, in seconds.
    worst_wait: u32,
    /// The seconds until the first change.
    first_change: Option<u32>,
}

struct Simulation {
    operator: Operator,
    start: Instant,
    second: u32,
    /// The second at which the outcome begins.
    began_at: u32,
    next_poll: u32,
    load_random: Rng,
    random: Rng,
    /// The deviation of the load from its average. It changes over about a minute.
    drift: f64,
    partitions: Vec<Partition>,
    members: Vec<Member>,
    /// The numbers of members and partitions at the last rebalance.
    assigned: (usize, usize),
    stable_at: u32,
    start_seconds: u32,
    rebalance_seconds: u32,
    is_range: bool,
    /// Whether whole records arrive at random times and with random keys. Otherwise the load is a noisy flow.
    has_single_records: bool,
    is_queue: bool,
    /// False for consumers that choose their partitions themselves.
    shows_assignments: bool,
    commit_seconds: u32,
    /// The records per second of an average member.
    speed: f64,
    /// The records per second that the database takes from all members together.
    database_speed: f64,
    outcome: Outcome,
}

/// A random factor within `spread` of 1.
fn noise(random: &mut Rng, spread: f64) -> f64 {
    1.0 + spread * (2.0 * random.f64() - 1.0)
}

/// How many random events happen in a time in which `average` are expected.
fn poisson(random: &mut Rng, average: f64) -> f64 {
    let times = std::iter::successors(Some(0.0), |time| Some(time - (1.0 - random.f64()).ln()));
    times.skip(1).take_while(|time| *time < average).count() as f64
}

impl Simulation {
    fn new(rule: Rule, seed: u64) -> Self {
        let mut spec = GroupAutoscaling { max_replicas: 12, ..GroupAutoscaling::default() };
        match rule {
            Rule::TargetSeconds => spec.target_seconds = Some(TARGET_SECONDS as i32),
            Rule::LagPerReplica => spec.lag_per_replica = LAG_PER_REPLICA,
        }

        let mut random = Rng::with_seed(seed);
        Self {
            operator: Operator::new(spec),
            start: Instant::now(),
            second: 0,
            began_at: 0,
            next_poll: 0,
            load_random: random.fork(),
            random,
            drift: 0.0,
            partitions: vec![Partition { weight: 1.0, ..Partition::default() }; 12],
            members: Vec::new(),
            assigned: (0, 0),
            stable_at: 0,
            start_seconds: 30,
            rebalance_seconds: 10,
            has_single_records: false,
            is_queue: false,
            is_range: seed.is_multiple_of(2),
            shows_assignments: true,
            commit_seconds: [5, 5, 5, 1, 15][(seed % 5) as usize],
            speed: 100.0,
            database_speed: f64::INFINITY,
            outcome: Outcome::default(),
        }
    }

    /// Gives the topic this many partitions, and allows a member for each.
    fn with_partitions(mut self, partitions: usize) -> Self {
        self.partitions.resize(partitions, self.partitions[0].clone());
        self.operator.spec().max_replicas = partitions as i32;
        self
    }

    /// Writes `rate` records per second for some time, and returns the outcome of that time.
    fn run(&mut self, seconds: u32, rate: f64) -> Outcome {
        (self.outcome, self.began_at) = (Outcome::default(), self.second);
        for _ in 0..seconds {
            self.step(rate);
        }
        self.outcome
    }

    fn step(&mut self, rate: f64) {
        self.second += 1;
        self.produce(rate);
        if self.is_queue {
            self.work();
        } else {
            self.rebalance();
            if self.second >= self.stable_at {
                self.consume();
            }
        }
        if self.second >= self.next_poll {
            // Some polls are late.
            self.next_poll = self.second + POLL_SECONDS + u32::from(self.random.f64() < 0.1);
            self.poll();
        }

        let waits = self.partitions.iter_mut().filter_map(|partition| {
            while partition.waiting.pop_front_if(|(_, end)| *end <= partition.read).is_some() {}
            partition.waiting.front().map(|(written_at, _)| self.second - written_at)
        });
        let wait = waits.max().unwrap_or(0);
        self.outcome.late_seconds += u32::from(wait >= TARGET_SECONDS);
        self.outcome.worst_wait = self.outcome.worst_wait.max(wait);
        self.outcome.replica_seconds += self.members.len() as u32;
    }

    fn produce(&mut self, rate: f64) {
        // The standard deviation is 5 %.
        self.drift += noise(&mut self.load_random, 0.016) - 1.0 - self.drift / 60.0;
        let weights: f64 = self.partitions.iter().map(|partition| partition.weight).sum();
        for partition in &mut self.partitions {
            let average = rate * partition.weight / weights;
            partition.end += if self.has_single_records {
                poisson(&mut self.load_random, average)
            } else {
                average * (1.0 + self.drift) * noise(&mut self.load_random, 0.5)
            };
            partition.waiting.push_back((self.second, partition.end.floor()));
        }
    }

    /// The workers of a queue take one job after another from its only partition, and need no rebalance.
    fn work(&mut self) {
        self.assigned.0 = self.members.partition_point(|member| member.joins_at <= self.second);
        let (jobs, workers) = (&mut self.partitions[0], &mut self.members[..self.assigned.0]);
        let speed = self.speed.min(self.database_speed / workers.len() as f64);

        for worker in workers.iter_mut() {
            let mut budget = speed * worker.pace * noise(&mut self.random, 0.3);
            while budget > 0.0 && (worker.job.is_some() || jobs.read < jobs.end.floor()) {
                jobs.read += f64::from(u8::from(worker.job.is_none()));
                let left = worker.job.unwrap_or(1.0);
                (worker.job, budget) = ((left > budget).then_some(left - budget), budget - left);
            }
        }
        jobs.committed =
            jobs.read as i64 - workers.iter().filter(|worker| worker.job.is_some()).count() as i64;
    }

    fn rebalance(&mut self) {
        let members = self.members.partition_point(|member| member.joins_at <= self.second);
        let partitions = self.partitions.len();
        if self.assigned == (members, partitions) {
            return;
        }
        self.assigned = (members, partitions);
        self.stable_at = self.second + self.rebalance_seconds;

        for partition in &mut self.partitions {
            partition.committed = partition.read as i64;
        }
        let first = |index: usize| index * (partitions / members) + index.min(partitions % members);
        for (index, member) in self.members[..members].iter_mut().enumerate() {
            member.fetched_to = 0.0;
            member.partitions = if self.is_range {
                (first(index)..first(index + 1)).collect()
            } else {
                (index..partitions).step_by(members).collect()
            };
        }
    }

    fn consume(&mut self) {
        let speed = self.speed.min(self.database_speed / self.assigned.0 as f64);
        for (index, member) in (0..).zip(&mut self.members) {
            let mut budget = speed * member.pace * noise(&mut self.random, 0.3);
            for turn in 0..=member.partitions.len() {
                if turn > 0 {
                    member.partitions.rotate_left(1);
                    let next = &self.partitions[member.partitions[0]];
                    member.fetched_to =
                        if next.is_stuck { 0.0 } else { next.end.min(next.read + FETCH_RECORDS) };
                }
                let Some(number) = member.partitions.front() else { break };
                let partition = &mut self.partitions[*number];
                let read = member.fetched_to.clamp(partition.read, partition.read + budget);
                budget = (budget - (read - partition.read)).max(0.0);
                partition.read = read;
                if read < member.fetched_to {
                    break;
                }
            }

            if (self.second + index).is_multiple_of(self.commit_seconds) {
                for number in &member.partitions {
                    self.partitions[*number].committed = self.partitions[*number].read as i64;
                }
            }
        }
    }

    fn observe(&self) -> GroupObservation {
        let name = |number: usize| TopicPartition::new("t", number as i32);
        let positions = self.partitions.iter().enumerate().map(|(number, partition)| {
            let committed = Some(partition.committed);
            (name(number), Position { committed, end: partition.end as i64, ..Position::default() })
        });
        let mut group = GroupObservation {
            state: "PreparingRebalance".into(),
            members: self.assigned.0 as i32,
            positions: positions.collect(),
            partitions: Some(self.partitions.len() as i32),
            ..GroupObservation::default()
        };

        if self.is_queue {
            let jobs = &self.partitions[0];
            let unfinished = ShareState::Exists(Some(jobs.end as i64 - jobs.committed));
            group.positions.values_mut().for_each(|position| position.share = Some(unfinished));
            let started_jobs = Some(StartedJobs { running: jobs.read as i64 - jobs.committed, retrying: 0 });
            group.share = Some(ShareSupport { started_jobs, ..ShareSupport::default() });
            group.state = STABLE.into();
        } else if self.second >= self.stable_at && self.shows_assignments {
            group.state = STABLE.into();
            group.assignor = if self.is_range { "range" } else { "roundrobin" }.into();
            for member in &self.members {
                let mut assignment = Vec::from_iter(member.partitions.iter().copied().map(name));
                assignment.sort();
                group.assignments.insert(assignment);
            }
        }
        group
    }

    fn poll(&mut self) {
        let group = self.observe();
        let now = self.start + Duration::from_secs(self.second.into());
        let current = self.members.len() as i32;
        // The operator keeps the workers that hold a job.
        self.members.sort_by_key(|member| member.job.is_none());
        let busy = self.members.partition_point(|member| member.job.is_some()) as i32;
        let replicas = self.operator.decide(&group, current, now).replicas.unwrap().max(busy);

        if replicas != current {
            self.outcome.changes += 1;
            self.outcome.first_change.get_or_insert(self.second - self.began_at);
        }
        self.scale(replicas as usize);
    }

    fn scale(&mut self, replicas: usize) {
        self.members.resize_with(replicas, || Member {
            joins_at: self.second + self.start_seconds,
            pace: noise(&mut self.random, 0.1),
            partitions: VecDeque::new(),
            fetched_to: 0.0,
            job: None,
        });
    }

    fn records_read(&self) -> f64 {
        self.partitions.iter().map(|partition| partition.read).sum()
    }
}

/// A group with `targetSeconds` that has found its six members for 450 records per second.
fn settled() -> Simulation {
    let mut group = Simulation::new(Rule::TargetSeconds, 0);
    group.run(HOUR / 2, 450.0);
    assert_eq!(group.members.len(), 6);
    group
}

#[test]
fn a_steady_group_keeps_its_size_across_a_restart_of_the_operator() {
    let mut group = settled();
    let capacity = group.operator.capacity();
    assert!((80.0..120.0).contains(&capacity.unwrap()), "{capacity:?}");

    group.operator.restart_with(capacity);
    let outcome = group.run(HOUR / 2, 450.0);
    assert_eq!((outcome.changes, outcome.late_seconds), (0, 0));
}

#[test]
fn a_lagging_group_keeps_its_speed_when_its_topic_grows() {
    let speedup = |rule| {
        let mut group = Simulation::new(rule, 0);
        group.partitions.truncate(4);
        group.partitions.iter_mut().for_each(|partition| partition.end = 1e6);
        let speed = |group: &mut Simulation| {
            let before = group.records_read();
            group.run(120, 0.0);
            group.records_read() - before
        };

        group.run(300, 0.0);
        let before = speed(&mut group);
        group.partitions.resize(8, Partition::default());
        group.run(POLL_SECONDS + group.start_seconds + group.rebalance_seconds, 0.0);
        speed(&mut group) / before
    };
    assert!(speedup(Rule::LagPerReplica) > 0.95);
    assert!(speedup(Rule::TargetSeconds) > 0.95);
}

#[test]
fn stalled_partitions_change_no_capacity_and_add_one_member_only_if_all_are_silent() {
    for (stuck, members) in [(1, 6), (12, 7)] {
        let mut group = settled();
        let capacity = group.operator.capacity();
        group.partitions[..stuck].iter_mut().for_each(|partition| partition.is_stuck = true);
        let changes = group.run(HOUR / 2, 450.0).changes as usize;
        assert_eq!((changes, group.members.len()), (members - 6, members), "{stuck} partitions");
        assert_eq!(group.operator.capacity(), capacity, "{stuck} partitions");
    }
}

#[test]
fn rare_commits_are_no_backlog() {
    let mut group = Simulation::new(Rule::TargetSeconds, 0);
    group.commit_seconds = 120;
    group.run(HOUR / 2, 30.0);
    assert!(group.members.len() <= 2, "the first pause looks like a long poll");
    assert_eq!(group.run(HOUR / 2, 30.0).changes, 0);
    assert_eq!(group.operator.capacity(), None);
}

#[test]
fn a_frequent_key_adds_no_members_that_cannot_help() {
    let mut group = Simulation::new(Rule::TargetSeconds, 0);
    group.partitions[0].weight = 1000.0;
    group.run(HOUR / 4, 150.0);
    assert_eq!(group.members.len(), 1);
}

#[test]
fn a_group_without_a_backlog_shrinks_by_one_step_in_each_window() {
    let mut group = Simulation::new(Rule::TargetSeconds, 0);
    group.scale(12);
    let sizes = [(); 6].map(|()| {
        group.run(420, 10.0);
        group.members.len()
    });
    assert_eq!(sizes, [6, 4, 3, 2, 1, 1]);
}

#[test]
fn an_idle_group_stops_and_one_record_starts_a_member() {
    let mut group = settled();
    group.operator.spec().min_replicas = Some(0);
    group.run(HOUR / 4, 0.0);
    assert_eq!(group.members.len(), 0);

    group.partitions[3].end += 1.0;
    group.run(POLL_SECONDS + 1, 0.0);
    assert_eq!(group.members.len(), 1);
}

#[test]
fn a_size_that_another_client_has_set_is_not_adopted() {
    let mut group = settled();
    for replicas in [12, 0] {
        group.scale(replicas);
        group.run(POLL_SECONDS + 1, 450.0);
        assert_eq!(group.members.len(), 6);
    }
}

#[test]
fn a_late_group_grows_although_its_members_cannot_be_measured() {
    for (rate, sizes) in [(30.0, 1..=1), (450.0, 6..=12)] {
        let mut group = Simulation::new(Rule::TargetSeconds, 0);
        group.shows_assignments = false;
        group.run(HOUR / 3, rate);
        assert!(sizes.contains(&group.members.len()), "{} members for {rate}", group.members.len());
    }
}

#[test]
fn a_group_does_not_shrink_while_its_database_is_down() {
    let mut group = Simulation::new(Rule::TargetSeconds, 0);
    group.operator.spec().max_replicas = 10;
    group.operator.restart_with(Some(100.0));
    group.scale(10);
    group.database_speed = 0.0;
    assert_eq!(group.run(HOUR / 2, 450.0).changes, 0);
}

#[test]
fn a_capacity_that_the_members_exceed_is_forgotten() {
    let mut group = Simulation::new(Rule::TargetSeconds, 0);
    group.operator.restart_with(Some(5.0));
    group.scale(12);
    group.run(HOUR / 4, 250.0);
    assert!(group.members.len() <= 6, "{} members", group.members.len());
}

mod targets;

mod long {
    use super::*;

    #[derive(Debug, Clone, Copy, PartialEq)]
    enum Load {
        Steady,
        Steps,
        Bursts,
        Wave,
        Skew,
        Database,
    }

    const LOADS: [Load; 6] =
        [Load::Steady, Load::Steps, Load::Bursts, Load::Wave, Load::Skew, Load::Database];

    /// The rates are those for 12 partitions, and grow with their number.
    fn simulate(rule: Rule, partitions: usize, load: Load, seed: u64) -> Outcome {
        let mut group = Simulation::new(rule, seed).with_partitions(partitions);
        // Some seeds put the load just above or below what a number of members can read.
        let mut level = noise(&mut group.load_random, 0.25) * partitions as f64 / 12.0;
        if load == Load::Skew {
            for (rank, partition) in (1..).zip(&mut group.partitions) {
                partition.weight = f64::from(rank).powf(-0.7);
            }
            // The heaviest partition gets the same rate with any number of partitions.
            let weights = |count| {
                group.partitions[..count].iter().map(|partition| partition.weight).sum::<f64>() / count as f64
            };
            level *= weights(partitions) / weights(12);
            group.load_random.shuffle(&mut group.partitions);
        }

        let hours = if load == Load::Wave { 24 } else { 6 };
        for second in 0..hours * HOUR {
            let hour = second / HOUR;
            let rate = match load {
                Load::Steady | Load::Database => 500.0,
                Load::Steps => [200.0, 800.0, 400.0][hour as usize / 2],
                Load::Bursts if (1800..2100).contains(&(second % HOUR)) => 800.0,
                Load::Bursts => 150.0,
                Load::Wave => 450.0 - 350.0 * (TAU * f64::from(second) / f64::from(24 * HOUR)).cos(),
                Load::Skew => 280.0,
            };
            let is_saturated = load == Load::Database && hour == 2;
            group.database_speed = if is_saturated { 0.8 * rate * level } else { f64::INFINITY };
            group.step(rate * level);
        }
        group.outcome
    }

    /// The sum of each of the `LOADS` over some seeds. `FIRST_SEED` chooses other seeds.
    fn outcomes(rule: Rule, partitions: usize, seeds: u64) -> [Outcome; 6] {
        let first = std::env::var("FIRST_SEED").map_or(0, |seed| seed.parse().unwrap());
        LOADS.map(|load| {
            let outcome = sum((first..first + seeds).map(|seed| simulate(rule, partitions, load, seed)));
            let (hours, minutes) = (outcome.replica_seconds / HOUR, outcome.late_seconds / MINUTE);
            println!(
                "{rule:?}, {partitions} partitions, {seeds} seeds from {first}, {load:?}: {} changes, {hours} replica-hours, \
                 {minutes} late minutes",
                outcome.changes
            );
            outcome
        })
    }

    fn sum(outcomes: impl IntoIterator<Item = Outcome>) -> Outcome {
        outcomes.into_iter().fold(Outcome::default(), |sum, outcome| Outcome {
            changes: sum.changes + outcome.changes,
            replica_seconds: sum.replica_seconds + outcome.replica_seconds,
            late_seconds: sum.late_seconds + outcome.late_seconds,
            ..sum
        })
    }

    /// No number of members is in time while the database is too slow.
    fn avoidable_late_minutes(outcomes: [Outcome; 6]) -> u32 {
        let others = LOADS.into_iter().zip(outcomes).filter(|(load, _)| *load != Load::Database);
        sum(others.map(|(_, outcome)| outcome)).late_seconds / MINUTE
    }

    #[test]
    fn target_seconds_is_calm_and_in_time_with_12_partitions() {
        let (by_lag, by_rate) =
            (sum(outcomes(Rule::LagPerReplica, 12, 20)), outcomes(Rule::TargetSeconds, 12, 20));
        let total = sum(by_rate);
        assert!(total.changes <= 1460 && avoidable_late_minutes(by_rate) <= 137);
        assert!(total.late_seconds / MINUTE <= 1700 && total.replica_seconds / HOUR <= 8750);
        assert!(by_lag.late_seconds / MINUTE <= 9000 && total.changes * 5 <= by_lag.changes);
    }

    #[test]
    fn target_seconds_is_calm_and_in_time_with_more_partitions() {
        for partitions in [16, 64] {
            // These are the bounds for 12 partitions, for three seeds instead of twenty.
            let by_rate = outcomes(Rule::TargetSeconds, partitions, 3);
            assert!(sum(by_rate).changes <= 219 && avoidable_late_minutes(by_rate) <= 20);
        }
    }

    #[test]
    fn members_that_have_become_faster_are_measured_again() {
        let mut group = settled();
        group.speed = 300.0;
        group.run(5 * HOUR, 450.0);
        assert_eq!(group.members.len(), 2);
    }
}
