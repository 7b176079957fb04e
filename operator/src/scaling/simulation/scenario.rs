//! Generates a group and its faults from a seed.

use fastrand::Rng;

use super::{Commits, Consumer, Group, HOUR, Load, MINUTE, Topic};

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Event {
    /// The load of all topics changes by this factor.
    Step(f64),
    /// The first topic gets the records of this many seconds at once.
    Backlog(u32),
    /// A rolling deployment changes the speed by this factor.
    Deploy(f64),
    /// A rolling deployment leaves out the last topic.
    Unsubscribe,
    /// After a rolling deployment, every tenth record exceeds `max.poll.interval.ms` (`true`), or no longer does (`false`).
    SlowRecords(bool),
    /// The first partition gets stuck, or moves again.
    Stuck(bool),
    /// The first member becomes ten times slower, until it is replaced.
    SlowMember,
    Kill,
    Scale(usize),
    /// The partitions of the first topic double.
    Grow,
    /// The coordinator moves. The model itself does not change.
    Move,
}

impl Group {
    pub(crate) fn apply(&mut self, event: Event) {
        let first = &mut self.topics[0];
        match event {
            Event::Step(factor) => self.topics.iter_mut().for_each(|topic| topic.rate *= factor),
            Event::Backlog(seconds) => first.write(first.rate * f64::from(seconds), self.second),
            Event::Deploy(factor) => self.consumer.speed *= factor,
            Event::Unsubscribe => self.consumer.topics = (self.consumer.topics - 1).max(1),
            Event::SlowRecords(are_slow) => self.consumer.has_slow_records = are_slow,
            Event::Stuck(is_stuck) => first.partitions[0].is_stuck = is_stuck,
            Event::SlowMember => self.pods.iter_mut().take(1).for_each(|pod| pod.pace /= 10.0),
            Event::Kill => self.kill(),
            Event::Scale(replicas) => self.scale(replicas),
            Event::Grow => first.grow(2 * first.partitions.len(), self.second),
            Event::Move => {}
        }
        if matches!(event, Event::Deploy(_) | Event::Unsubscribe | Event::SlowRecords(_)) {
            self.deploy();
        }
    }
}

/// A running group, and what happens to it in which second.
pub(crate) struct Scenario {
    pub(crate) group: Group,
    pub(crate) events: Vec<(u32, Event)>,
}

fn pick<T: Copy>(random: &mut Rng, choices: &[T]) -> T {
    choices[random.usize(..choices.len())]
}

impl Scenario {
    pub(crate) const SECONDS: u32 = 3 * HOUR;

    pub(crate) fn new(seed: u64) -> Self {
        let random = &mut Rng::with_seed(seed);
        let members = random.usize(1..=4);
        let consumer = consumer(random);

        // The members can read between a tenth of the load and ten times the load, and most often about as much as the load.
        let speedup =
            pick(random, &[0.1, 0.5, 0.7, 0.8, 0.9, 0.95, 1.0, 1.1, 1.25, 1.5, 2.0, 2.0, 4.0, 10.0, 10.0]);
        let rate = consumer.speed * members as f64 / speedup;
        let topics =
            (0..consumer.topics).map(|at| topic(random, at, rate / consumer.topics as f64)).collect();

        let mut group = Group::new(random.u64(..), topics, consumer);
        group.scale(members);
        if random.u8(..8) == 0 {
            group.database_speed = consumer.speed * 1.5;
        }
        let mut events = Vec::from_iter((0..random.u8(..6)).flat_map(|_| events(random, members)));
        events.sort_by_key(|(second, _)| *second);
        Self { group, events }
    }
}

fn consumer(random: &mut Rng) -> Consumer {
    let rare = Commits::Every(random.u32(2 * MINUTE..=5 * MINUTE));
    let usual = Consumer::default().commits;
    Consumer {
        speed: pick(random, &[2.5, 3.3, 10.0, 30.0, 100.0]),
        commits: pick(random, &[usual, usual, usual, Commits::AfterPoll, Commits::AfterPoll, rare]),
        reads_in_order: random.bool(),
        is_range: random.bool(),
        topics: pick(random, &[1, 1, 2, 3]),
        start_seconds: random.u32(5..=90),
        poll_seconds: pick(random, &[5 * MINUTE, 5 * MINUTE, 5 * MINUTE, 10 * MINUTE]),
        has_slow_records: false,
    }
}

fn topic(random: &mut Rng, at: usize, rate: f64) -> Topic {
    let wave = Load::Wave(random.u32(20 * MINUTE..=2 * HOUR));
    let bursts = Load::Bursts(random.u32(2 * MINUTE..=30 * MINUTE));
    let frequent = Load::Bursts(random.u32(30..2 * MINUTE));
    let load = pick(random, &[Load::Steady, Load::Steady, wave, bursts, bursts, frequent]);
    let mut topic = Topic::new(pick(random, &[1, 4, 6, 12]), load, rate);
    topic.frequent_key = pick(random, &[0.0, 0.0, 0.0, 0.5]);

    // Further topics can be quiet, have old records, or get no commits.
    let kind = if at == 0 { random.u8(..30) } else { random.u8(..8) };
    topic.rate = if kind == 1 || kind == 2 { 0.0 } else { rate };
    topic.has_commits = kind != 0;
    if kind == 0 || kind == 2 { topic.with_old_records(1000) } else { topic }
}

/// An event, and its end if it has one.
fn events(random: &mut Rng, members: usize) -> Vec<(u32, Event)> {
    let at = random.u32(5 * MINUTE..2 * HOUR);
    let until = at + pick(random, &[30, 2 * MINUTE, 10 * MINUTE, 20 * MINUTE, HOUR, Scenario::SECONDS]);
    match random.u8(..15) {
        0 => vec![(at, Event::Step(pick(random, &[0.25, 0.5, 2.0, 4.0])))],
        1 => vec![(at, Event::Backlog(random.u32(MINUTE..HOUR)))],
        2 => vec![(at, Event::Deploy(pick(random, &[0.8, 1.0, 1.0, 5.0])))],
        3 => vec![(at, Event::Unsubscribe)],
        4 => vec![(at, Event::SlowRecords(true)), (until, Event::SlowRecords(false))],
        5 => vec![(at, Event::Stuck(true)), (until, Event::Stuck(false))],
        6 => vec![(at, Event::SlowMember)],
        7 => vec![(at, Event::Kill)],
        8 => vec![(at, Event::Scale(0)), (until, Event::Scale(members))],
        9 => vec![(at, Event::Scale(random.usize(1..=8)))],
        10 => vec![(at, Event::Grow)],
        // As in a rolling restart of the brokers.
        11 => Vec::from_iter((0..3).map(|turn| (at + HOUR + turn * 2 * MINUTE, Event::Move))),
        _ => vec![(random.u32(..Scenario::SECONDS), Event::Move)],
    }
}
