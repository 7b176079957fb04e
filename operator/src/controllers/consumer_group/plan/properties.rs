//! Runs the plans of a ConsumerGroup and its Topic together against the model of a group, and checks their decisions against the
//! model's real waits and backlogs.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use expect_test::expect;
use fastrand::Rng;
use millrace_client::TopicPartition;
use millrace_crds::{Condition, GroupAutoscaling, GrowthBaseline, ScaleTarget, TopicAutoscaling};
use millrace_protocol::groups::{TopicVerdict, Verdict};

use super::tests::Operator;
use crate::kafka::groups::{GroupObservation, Position, STABLE};
use crate::kafka::monitor::{GroupLoad, GroupProgress, Judgement, Subscriber};
use crate::kubernetes::pods::Pods;
use crate::model::conditions::{SCALING_LIMITED, find};
use crate::scaling::simulation::{Commits, Consumer, Group, HOUR, Load, MINUTE, Pod, Topic};
use crate::scaling::topic::autoscale::Demand;
use crate::scaling::topic::{decide, evidence};

const TARGET_SECONDS: u32 = 60;
const POLL_SECONDS: u32 = 5;

/// A group with `targetSeconds` that reads one topic, and their operator.
struct Cluster {
    model: Group,
    operator: Operator,
    /// A pod of the model is one member.
    per_pod: usize,
    start: Instant,
    /// The seconds at which the operator restarts.
    restarts: Vec<u32>,
    progress: GroupProgress,
    topic: Option<TopicAutoscaling>,
    demand: Demand,
    baselines: Vec<GrowthBaseline>,
    /// The reason of the Topic's AutoscalingBlocked.
    blocked: Option<&'static str>,
    /// When the last announced growth is due.
    announced: Option<Instant>,
    /// The second of each growth, and how long records waited then.
    steps: Vec<(u32, u32)>,
    /// When a record last waited for more than half of the target, or the load exceeded what the members can read.
    strained_at: Option<u32>,
    /// The Events of both resources.
    log: Vec<String>,
}

impl Cluster {
    fn new(seed: u64, partitions: usize, consumer: Consumer) -> Self {
        let spec = GroupAutoscaling {
            target_ref: ScaleTarget { kind: None, name: "app".into() },
            max_replicas: 64,
            target_seconds: Some(TARGET_SECONDS as i32),
            ..GroupAutoscaling::default()
        };
        Self {
            model: Group::new(seed, vec![Topic::new(partitions, Load::Steady, 0.0)], consumer),
            operator: Operator::new(spec),
            per_pod: 1,
            start: Instant::now(),
            restarts: Vec::new(),
            progress: GroupProgress::default(),
            topic: None,
            demand: Demand::default(),
            baselines: Vec::new(),
            blocked: None,
            announced: None,
            steps: Vec::new(),
            strained_at: None,
            log: vec![format!("seed {seed}, {partitions} partitions, {consumer:?}")],
        }
    }

    /// A group with one of these numbers of partitions, whose members commit well within the target.
    fn seeded(seed: u64, partitions: &[usize]) -> (Self, Rng) {
        let mut random = Rng::with_seed(seed);
        let speed = random.choice([5.0, 10.0, 30.0, 100.0]).unwrap();
        let by_poll = if speed >= 30.0 { Commits::AfterPoll } else { Commits::Every(15) };
        let consumer = Consumer {
            speed,
            commits: random
                .choice([Commits::Every(5), Commits::Every(5), Commits::Every(1), by_poll])
                .unwrap(),
            reads_in_order: random.bool(),
            is_range: random.bool(),
            start_seconds: random.u32(5..=90),
            ..Consumer::default()
        };
        (Self::new(seed, *random.choice(partitions).unwrap(), consumer), random)
    }

    fn grows_to(&mut self, max_partitions: usize) -> &mut TopicAutoscaling {
        self.topic
            .insert(TopicAutoscaling { max_partitions: max_partitions as i32, ..TopicAutoscaling::default() })
    }

    fn partitions(&self) -> usize {
        self.model.topics[0].partitions.len()
    }

    fn replicas(&self) -> usize {
        self.model.replicas() / self.per_pod
    }

    fn limit(&self) -> Option<&Condition> {
        find(&self.operator.status.conditions, SCALING_LIMITED)
    }

    fn reason(&self) -> &str {
        self.limit().map_or("", |limit| &limit.reason)
    }

    /// Sets the write rate to what this many members can read.
    fn load(&mut self, members: f64) {
        self.model.topics[0].rate = members * self.model.consumer.speed;
        self.log.push(format!("{} s: the load needs {members:.2} members", self.model.second));
    }

    #[track_caller]
    fn check(&self, holds: bool, what: &str) {
        let (second, wait, log) = (self.model.second, self.model.wait_seconds(), self.log.join("\n"));
        assert!(holds, "{what}, at {second} s with a wait of {wait} s and {:?}\n{log}", self.limit());
    }

    /// Returns the longest wait of a record in that time.
    fn run(&mut self, seconds: u32) -> u32 {
        (0..seconds).map(|_| self.step()).max().unwrap_or(0)
    }

    fn step(&mut self) -> u32 {
        self.model.step();
        self.model.departed.clear();
        let (second, wait) = (self.model.second, self.model.wait_seconds());
        if wait > TARGET_SECONDS / 2 || self.is_overloaded() {
            self.strained_at = Some(second);
        }
        if self.restarts.contains(&second) {
            (self.operator.memory, self.demand, self.progress) = Default::default();
            self.log.push(format!("{second} s: the operator restarts"));
        }

        if second.is_multiple_of(POLL_SECONDS) {
            self.poll();
            let is_strained = self.strained_at.is_some_and(|at| second - at < 3 * MINUTE);
            if self.limit().is_some() && !is_strained {
                self.check(false, "a group with spare capacity is limited");
            }
        }
        wait
    }

    /// Whether a member gets more records than it can read.
    fn is_overloaded(&self) -> bool {
        let topic = &self.model.topics[0];
        let exceeds = |member: &Pod| {
            let written =
                member.partitions.iter().filter(|(_, number)| *number < topic.written_partitions).count();
            topic.rate * written as f64 / topic.written_partitions as f64
                > member.consumer.speed * member.pace
        };
        topic.rate > self.model.database_speed || self.model.members().any(exceeds)
    }

    fn observe(&self) -> GroupObservation {
        let topic: Arc<str> = "t".into();
        let name = |number: usize| TopicPartition::new(Arc::clone(&topic), number as i32);
        let positions = self.model.topics[0].partitions.iter().enumerate().map(|(number, partition)| {
            // The coordinator answers with the start of an added partition.
            let committed = partition.committed.or(Some(0));
            (name(number), Position { committed, end: partition.end, ..Position::default() })
        });
        let mut seen = GroupObservation {
            state: "PreparingRebalance".into(),
            members: self.model.members().count() as i32,
            subscribed: [Arc::clone(&topic)].into(),
            positions: positions.collect(),
            partitions: Some(self.partitions() as i32),
            ..GroupObservation::default()
        };

        if !self.model.is_rebalancing() {
            seen.state = if seen.members > 0 { STABLE } else { "Empty" }.into();
            seen.assignor = if self.model.consumer.is_range { "range" } else { "roundrobin" }.into();
            for member in self.model.members() {
                let mut assignment =
                    Vec::from_iter(member.partitions.iter().map(|(_, number)| name(*number)));
                assignment.sort();
                seen.assignments.insert(assignment);
            }
        }
        seen
    }

    /// Uses the consumer's speed as the hash of the pod template, so that a new speed is a new version of the program.
    fn pods(&self) -> Pods {
        let speed = self.model.consumer.speed;
        let is_rolled_out = self.model.pods.iter().all(|pod| pod.consumer.speed.total_cmp(&speed).is_eq());
        let running = self.model.pods.len().min(self.model.pods_max) / self.per_pod;
        Pods { template: is_rolled_out.then(|| speed.to_string()), running: running as i32 }
    }

    fn poll(&mut self) {
        let (seen, second) = (self.observe(), self.model.second);
        let now = self.start + Duration::from_secs(second.into());
        // The verdict that permits the most growth.
        let verdict = if self.model.wait_seconds() > TARGET_SECONDS {
            Verdict::FallingBehind
        } else {
            Verdict::KeepingUp
        };
        let (mut judgement, mut judged) = (Judgement::default(), TopicVerdict::default());
        judged.code = verdict as i8;
        judgement.verdict.topics.push(judged);

        let report = self.operator.reconcile(&seen, &judgement, self.replicas() as i32, self.pods(), now);
        self.log.extend(report.events.iter().map(|event| format!("{second} s: {}", event.note)));
        self.model.scale(report.status.desired_replicas.unwrap() as usize * self.per_pod);

        self.progress.sample(&seen, now);
        self.grow(seen.members, verdict, report.load, now);
    }

    fn grow(&mut self, members: i32, verdict: Verdict, load: Option<GroupLoad>, now: Instant) {
        let Some(spec) = &self.topic else { return };
        let partitions =
            self.progress.partitions.iter().map(|(partition, progress)| (partition.partition, *progress));
        let subscriber = Subscriber {
            group: "readers".into(),
            members,
            verdict,
            may_skip: false,
            reads_added_partitions: true,
            partitions: partitions.collect(),
            load: load.map(Arc::new),
        };

        // A record has one byte.
        let (topic, second) = (&self.model.topics[0], self.model.second);
        let mut shares = vec![0.0; topic.partitions.len()];
        shares[..topic.written_partitions].fill((1.0 - topic.frequent_key) / topic.written_partitions as f64);
        shares[0] += topic.frequent_key;
        let observed = decide::Observed {
            name: "t",
            spec,
            generation: 1,
            partitions: shares.len() as i32,
            bytes_in_per_second: Some(topic.rate),
            shares: &shares,
            subscribers: &[subscriber],
        };

        let decided = decide::decide(&observed, &mut self.baselines, &mut self.demand, now);
        let blocked = decided.as_ref().err().map(|problem| problem.reason);
        match decided {
            Ok(Some(decide::Step { expansion, .. })) if now < expansion.due => {
                let previous = self.announced.replace(expansion.due);
                if previous != Some(expansion.due) {
                    let due = (expansion.due - self.start).as_secs();
                    self.log.push(format!(
                        "{second} s: {} partitions are planned for {due} s",
                        expansion.partitions
                    ));
                }
            }
            Ok(Some(decide::Step { expansion, baseline })) => {
                if let Some(baseline) = baseline {
                    evidence::store(&mut self.baselines, baseline);
                }
                self.demand.reset();
                self.model.topics[0].grow(expansion.partitions as usize, second);
                self.steps.push((second, self.model.wait_seconds()));
                self.log
                    .push(format!("{second} s: {} partitions: {}", expansion.partitions, expansion.reason));
            }
            Err(problem) if blocked != self.blocked => {
                self.log.push(format!("{second} s: {}", problem.message))
            }
            _ => {}
        }
        self.blocked = blocked;
    }

    /// The Events since the first one with this text.
    fn log_from(&self, text: &str) -> String {
        Vec::from_iter(self.log.iter().skip_while(|line| !line.contains(text)).cloned()).join("\n")
    }
}

fn slow() -> Consumer {
    Consumer { speed: 5.0, ..Consumer::default() }
}

#[test]
fn a_backlog_from_before_the_first_member_gets_members_as_soon_as_that_is_measured() {
    let mut cluster = Cluster::new(0, 6, slow());
    cluster.operator.spec().max_replicas = 6;
    cluster.model.topics[0].write(1350.0, 0);
    let wait = cluster.run(8 * MINUTE);
    cluster.check(wait <= 180, &format!("records waited for {wait} s"));
    expect![[r#"
        60 s: Deployment app was scaled from 1 to 6: 0 records/s are written, a member reads 3.35 records/s, and 1255 records wait
        375 s: Deployment app was scaled from 6 to 1: 0 records wait in 6 partitions"#]].assert_eq(&cluster.log_from("from 1 to"));
}

#[test]
fn a_poll_that_outlasts_the_target_gets_a_second_member() {
    let mut cluster = Cluster::new(0, 6, Consumer { commits: Commits::AfterPoll, ..slow() });
    cluster.model.topics[0].write(3000.0, 0);
    cluster.run(cluster.model.consumer.start_seconds + TARGET_SECONDS + 4 * POLL_SECONDS);
    expect!["105 s: Deployment app was scaled from 1 to 2: 3000 records wait, and no member has committed for more than 60 seconds"].assert_eq(&cluster.log_from("from 1 to"));
}

#[test]
fn a_faster_version_gets_its_size_within_half_an_hour() {
    let mut cluster = Cluster::new(0, 6, slow());
    cluster.load(4.0);
    cluster.run(HOUR / 3);
    cluster.check(cluster.replicas() == 6, "the slow version needs six replicas");

    cluster.model.consumer.speed *= 5.0;
    cluster.model.deploy();
    cluster.run(HOUR / 2);
    cluster.check(cluster.replicas() == 1, "one replica suffices");
}

#[test]
fn pods_with_three_members_are_not_started_for_each_partition() {
    let mut cluster = Cluster::new(0, 6, slow());
    (cluster.per_pod, cluster.restarts) = (3, vec![10 * MINUTE]);
    cluster.load(5.0);
    for _ in 0..HOUR / 2 {
        cluster.step();
        assert!(cluster.replicas() <= 2, "{:#?}", cluster.log);
    }
    let wait = cluster.run(MINUTE);
    cluster.check(cluster.replicas() == 2 && wait <= TARGET_SECONDS, "six members keep up");
}

#[test]
fn a_topic_grows_for_its_group_and_both_say_why() {
    let mut cluster = Cluster::new(0, 2, slow());
    cluster.grows_to(8);
    cluster.load(3.0);
    cluster.run(HOUR / 2);
    expect![[r#"
        60 s: Deployment app was scaled from 1 to 2: 15.1 records/s are written, a member reads 3.35 records/s, and 807 records wait
        75 s: needs 4 members for 14.9 records/s at 4.53 records/s each, but t has 2 partitions
        90 s: 4 partitions are planned for 465 s
        465 s: 4 partitions: 14.1 records/s are written, and a member of group readers reads 4.74 records/s
        470 s: Deployment app was scaled from 2 to 4: 14.2 records/s are written, a member reads 4.92 records/s, and 3056 records wait
        810 s: 6 partitions are planned for 1110 s
        820 s: t-0 has a backlog of 2560 records, and only one member can read it, at 4.91 records/s
        1075 s: 6 partitions are planned for 1450 s
        1345 s: 6 partitions are planned for 1720 s
        1610 s: t-0 has a backlog of 2020 records, and only one member can read it, at 4.9 records/s
        1615 s: 6 partitions are planned for 1990 s"#]].assert_eq(&cluster.log_from("from 1 to"));
}

#[test]
fn the_limit_of_a_group_follows_a_growth_at_once() {
    let mut cluster = Cluster::new(0, 2, slow());
    cluster.grows_to(4);
    cluster.load(3.0);
    while cluster.steps.is_empty() {
        cluster.step();
    }
    let names_old_count =
        |cluster: &Cluster| cluster.limit().is_some_and(|limit| limit.message.contains("has 2 partitions"));
    cluster.check(names_old_count(&cluster), "the partitions are the limit");
    for _ in 0..60 {
        cluster.run(POLL_SECONDS);
        cluster.check(!names_old_count(&cluster), "the condition is out of date");
    }
}

#[test]
fn producers_that_keep_to_the_old_partitions_are_named() {
    for partitions in [3, 4] {
        let mut cluster = Cluster::new(0, 2, slow());
        cluster.grows_to(partitions);
        cluster.model.topics[0].has_fixed_producers = true;
        cluster.restarts = vec![25 * MINUTE];
        cluster.load(3.0);
        cluster.run(HOUR / 2);
        cluster.check(
            cluster.steps.len() == 1 && cluster.reason() == "UnusedPartitions",
            "the reason is another one",
        );
    }
}

/// A group that has kept up with a steady load for some time, and then becomes twelve times slower.
fn after_a_slow_release(seed: u64, seconds: u32) -> Cluster {
    let (mut cluster, mut random) = Cluster::seeded(seed, &[2, 4]);
    let partitions = cluster.partitions();
    cluster.grows_to(16);
    // Members that have never had a backlog are first measured after the rollout.
    cluster.operator.spec().min_replicas = random.bool().then_some(partitions as i32);
    cluster.run(2 * MINUTE);
    cluster.load(partitions as f64 * (0.3 + 0.3 * random.f64()));
    cluster.run(seconds);

    cluster.model.consumer.speed /= 12.0;
    cluster.model.consumer.commits = Commits::Every(5);
    cluster.model.deploy();
    cluster.restarts = vec![cluster.model.second + random.u32(1..15 * MINUTE)];
    cluster
}

fn a_slow_release_adds_no_partitions(seed: u64) {
    let mut cluster = after_a_slow_release(seed, 20 * MINUTE);
    cluster.run(25 * MINUTE);
    let is_named = cluster.limit().is_some_and(|limit| limit.message.contains("slower since the rollout"));
    cluster.check(is_named && cluster.blocked == Some("SlowerSinceRollout"), "the rollout is not named");

    cluster.model.consumer.speed *= 12.0;
    cluster.model.deploy();
    cluster.run(20 * MINUTE);
    cluster
        .check(cluster.steps.is_empty() && cluster.blocked.is_none(), "the topic has grown, or is blocked");
}

fn a_slow_release_of_a_young_group_adds_no_partitions(seed: u64) {
    let mut cluster = after_a_slow_release(seed, (2 + seed as u32 % 4) * MINUTE);
    cluster.run(25 * MINUTE);
    cluster.check(cluster.steps.is_empty(), "the topic has grown");
}

#[test]
fn a_slow_release_that_stays_gets_partitions_after_a_day() {
    let mut cluster = after_a_slow_release(0, 20 * MINUTE);
    cluster.run(24 * HOUR);
    cluster.check(cluster.steps.is_empty(), "the topic has grown");
    cluster.run(HOUR / 2);
    cluster.check(!cluster.steps.is_empty(), "the topic has not grown");
}

fn the_lag_falls_soon_after_a_step(seed: u64) {
    let (mut cluster, mut random) = Cluster::seeded(seed, &[1, 2, 4, 6]);
    let before = cluster.partitions();
    let load = before as f64 * (0.6 + 2.4 * random.f64());
    let allowed = ((load * 1.3).ceil() as usize).max(before);
    cluster.grows_to(allowed);
    cluster.operator.spec().max_replicas = allowed as i32;
    cluster.restarts = vec![random.u32(..10 * MINUTE)];

    cluster.load(0.3 * before as f64);
    cluster.run(10 * MINUTE);
    cluster.load(load);
    let doublings = (allowed as f64 / before as f64).log2().ceil() as u32;
    cluster.run(10 * MINUTE + doublings * 12 * MINUTE);

    let backlog = cluster.model.backlog();
    let wait = cluster.run(3 * MINUTE);
    cluster.check(wait <= TARGET_SECONDS || cluster.model.backlog() < backlog, "the lag does not fall");
}

fn a_limit_is_named_within_five_minutes(seed: u64) {
    let (mut cluster, mut random) = Cluster::seeded(seed, &[4, 6]);
    let (partitions, overload) = (cluster.partitions() as f64, 1.4 + random.f64());
    cluster.load(0.5);
    cluster.run(5 * MINUTE);

    let reason = ["MaxReplicas", "Partitions", "MembersMissing", "HotPartition", "NoGain"][seed as usize % 5];
    let load = match reason {
        "MaxReplicas" => {
            cluster.operator.spec().max_replicas = 2;
            2.0 * overload
        }
        "Partitions" => partitions * overload,
        "MembersMissing" => {
            cluster.model.pods_max = 1;
            overload
        }
        "HotPartition" => {
            cluster.model.topics[0].frequent_key = overload / (overload + 0.5);
            overload + 0.5
        }
        _ => {
            cluster.model.database_speed = cluster.model.consumer.speed;
            2.0 * overload
        }
    };
    cluster.load(load);
    cluster.run(5 * MINUTE);

    // An alert needs the condition without a gap.
    cluster.restarts = vec![cluster.model.second + random.u32(1..10 * MINUTE)];
    for _ in 0..15 * MINUTE {
        if cluster.reason() != reason {
            cluster.check(false, &format!("the reason is not {reason}"));
        }
        cluster.step();
    }
}

fn no_limit_is_named_for_a_group_with_spare_capacity(seed: u64) {
    let (mut cluster, mut random) = Cluster::seeded(seed, &[1, 2, 4, 6]);
    let partitions = cluster.partitions();
    cluster.operator.spec().max_replicas = partitions as i32;
    cluster.operator.spec().min_replicas = Some(partitions as i32);
    cluster.model.topics[0].load =
        random.choice([Load::Steady, Load::Wave(HOUR / 3), Load::Bursts(90)]).unwrap();
    let is_steady = cluster.model.topics[0].load == Load::Steady;
    cluster.run(2 * MINUTE);

    cluster.load(partitions as f64 * if is_steady { 0.75 } else { 0.4 });
    for _ in 0..HOUR / 2 {
        cluster.step();
        if cluster.limit().is_some() {
            cluster.check(false, "the group is limited");
        }
    }
}

/// Selects one of the Topic's three autoscaling rules, and sets its limit.
fn choose_rule(cluster: &mut Cluster, rule: u64) {
    let speed = cluster.model.consumer.speed as i64;
    let spec = cluster.grows_to(64);
    spec.lag_per_partition = (rule == 1).then_some(30 * speed);
    spec.bytes_in_per_partition = (rule == 2).then_some(speed);
}

fn a_shared_database_gets_one_step_and_none_once_more_members_have_failed(seed: u64) {
    let (mut cluster, mut random) = Cluster::seeded(seed, &[2, 4]);
    let (partitions, has_evidence) = (cluster.partitions(), random.bool());
    choose_rule(&mut cluster, seed % 2);
    cluster.operator.spec().min_replicas = Some(if has_evidence { 1 } else { partitions as i32 });
    cluster.model.database_speed = cluster.model.consumer.speed;
    cluster.restarts = vec![random.u32(10 * MINUTE..HOUR)];

    cluster.load(partitions as f64 * (1.2 + random.f64()));
    cluster.run(HOUR + 10 * MINUTE);
    cluster.check(cluster.steps.len() <= usize::from(!has_evidence), "the topic has grown");
    cluster
        .check(cluster.blocked == Some("NoGain") && cluster.reason() == "NoGain", "the reason is not NoGain");
}

fn a_frequent_key_gets_at_most_one_step(seed: u64) {
    let (mut cluster, mut random) = Cluster::seeded(seed, &[1, 2, 4]);
    let partitions = cluster.partitions();
    choose_rule(&mut cluster, seed % 3);
    let (key, others) =
        (partitions as f64 * (1.2 + 2.0 * random.f64()), 0.4 * partitions as f64 * random.f64());
    cluster.model.topics[0].frequent_key = key / (key + others);

    cluster.load(key + others);
    cluster.run(40 * MINUTE);
    // With one partition, a frequent key looks like any load.
    cluster.check(cluster.steps.len() <= usize::from(partitions == 1), "the topic has grown");
    cluster.check(cluster.reason() == "HotPartition", "the reason is not HotPartition");
}

fn neither_a_slowdown_nor_a_burst_adds_partitions(seed: u64) {
    let (mut cluster, mut random) = Cluster::seeded(seed, &[1, 2, 4, 6]);
    let partitions = cluster.partitions();
    cluster.grows_to(64);
    // Members that have never had a backlog are first measured while they are slow.
    cluster.operator.spec().min_replicas = random.bool().then_some(partitions as i32);
    let load = partitions as f64 * (0.3 + 0.3 * random.f64());
    cluster.run(2 * MINUTE);
    cluster.load(load);
    cluster.run(15 * MINUTE);

    if seed.is_multiple_of(2) {
        cluster.model.database_speed = cluster.model.topics[0].rate * (0.1 + 0.8 * random.f64());
        // The model divides the database only among members that have work.
        let (rate, second) = (cluster.model.topics[0].rate, cluster.model.second);
        cluster.model.topics[0].write(5.0 * rate, second);
        cluster.restarts = vec![second + random.u32(1..10 * MINUTE)];
        cluster.run(30 * MINUTE);
        cluster.model.database_speed = f64::INFINITY;
    } else {
        cluster.load(load * (2.0 + 20.0 * random.f64()));
        cluster.run(random.u32(4 * MINUTE..5 * MINUTE));
        cluster.load(load);
    }
    cluster.run(15 * MINUTE);
    cluster.check(cluster.steps.is_empty(), "the topic has grown");
}

fn with_a_gradual_rise_the_topic_grows_before_records_are_late(seed: u64) {
    let (mut cluster, _) = Cluster::seeded(seed, &[2, 4]);
    let partitions = cluster.partitions() as f64;
    cluster.grows_to(64);
    // After two hours, the load needs a member for each partition.
    for minute in 0..130 {
        cluster.model.topics[0].rate =
            cluster.model.consumer.speed * partitions * (0.3 + f64::from(minute) / 180.0);
        cluster.run(MINUTE);
    }
    let is_in_time = cluster.steps.first().is_some_and(|(_, wait)| *wait <= TARGET_SECONDS);
    cluster.check(is_in_time, "the topic has grown too late");
}

const PROPERTIES: [fn(u64); 9] = [
    the_lag_falls_soon_after_a_step,
    a_limit_is_named_within_five_minutes,
    no_limit_is_named_for_a_group_with_spare_capacity,
    a_shared_database_gets_one_step_and_none_once_more_members_have_failed,
    a_frequent_key_gets_at_most_one_step,
    neither_a_slowdown_nor_a_burst_adds_partitions,
    with_a_gradual_rise_the_topic_grows_before_records_are_late,
    a_slow_release_adds_no_partitions,
    a_slow_release_of_a_young_group_adds_no_partitions,
];

/// Reports all seeds that fail, not only the first.
fn check_seeds(seeds: &Range<u64>) {
    let cases =
        (0..).zip(PROPERTIES).flat_map(|(at, property)| seeds.clone().map(move |seed| (at, property, seed)));
    let failed = cases.filter(|(_, property, seed)| std::panic::catch_unwind(|| property(*seed)).is_err());
    let failed = Vec::from_iter(failed.map(|(at, _, seed)| (at, seed)));
    assert!(failed.is_empty(), "these properties and seeds fail: {failed:?}");
}

#[test]
fn the_properties_hold_for_five_seeds() {
    check_seeds(&(0..5));
}

mod long {
    /// `FIRST_SEED` chooses other seeds.
    #[test]
    fn the_properties_hold_for_forty_seeds() {
        let first = std::env::var("FIRST_SEED").map_or(5, |seed| seed.parse().unwrap());
        super::check_seeds(&(first..first + 40));
    }
}
