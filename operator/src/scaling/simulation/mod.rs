//! Simulates a consumer group in steps of one second, for tests. The model knows when each record was written and committed, so
//! it knows how long records really wait. `scenario` generates loads and faults from a seed.

mod members;
pub(crate) mod scenario;
mod topics;
mod verdicts;

use fastrand::Rng;

pub(crate) use self::members::{Commits, Consumer, Pod};
pub(crate) use self::topics::{Load, Topic};

pub(crate) const MINUTE: u32 = 60;
pub(crate) const HOUR: u32 = 3600;
/// The default `session.timeout.ms`, for which a killed member keeps its partitions.
const SESSION_SECONDS: u32 = 45;
/// The shortest rebalance. It also waits until each member has finished its poll.
const REBALANCE_SECONDS: u32 = 3;

/// The index of a topic in [`Group::topics`], and the number of a partition.
pub(crate) type PartitionId = (usize, usize);

/// An application with its topics.
pub(crate) struct Group {
    pub(crate) second: u32,
    pub(crate) topics: Vec<Topic>,
    /// The program of the pods that start from now on.
    pub(crate) consumer: Consumer,
    pub(crate) pods: Vec<Pod>,
    /// The records per second that a database takes from all members together.
    pub(crate) database_speed: f64,
    /// Further pods never start, as under a quota.
    pub(crate) pods_max: usize,
    /// The members that have left, as they were then. The user of the model empties the list.
    pub(crate) departed: Vec<Pod>,
    rebalancing_since: Option<u32>,
    last_id: u32,
    /// The load has its own random number generator, so that it does not depend on the members.
    load_random: Rng,
    random: Rng,
}

/// A random factor within `spread` of 1.
pub(crate) fn noise(random: &mut Rng, spread: f64) -> f64 {
    1.0 + spread * (2.0 * random.f64() - 1.0)
}

impl Group {
    /// A group without pods.
    pub(crate) fn new(seed: u64, topics: Vec<Topic>, consumer: Consumer) -> Self {
        let mut random = Rng::with_seed(seed);
        Self {
            second: 0,
            topics,
            consumer,
            pods: Vec::new(),
            database_speed: f64::INFINITY,
            pods_max: usize::MAX,
            departed: Vec::new(),
            rebalancing_since: None,
            last_id: 0,
            load_random: random.fork(),
            random,
        }
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().filter(|pod| pod.member_id.is_some())
    }

    pub(crate) const fn is_rebalancing(&self) -> bool {
        self.rebalancing_since.is_some()
    }

    /// The replicas of the Deployment.
    pub(crate) fn replicas(&self) -> usize {
        self.pods.iter().filter(|pod| pod.stops_at.is_none()).count()
    }

    pub(crate) fn scale(&mut self, replicas: usize) {
        let now = self.second;
        for pod in self.pods.iter_mut().filter(|pod| pod.stops_at.is_none()).skip(replicas) {
            pod.stops_at = Some(now);
        }
        for _ in self.replicas()..replicas {
            self.start_pod(now + self.consumer.start_seconds);
        }
    }

    /// Replaces one pod after another by a pod that runs the current [`Group::consumer`].
    pub(crate) fn deploy(&mut self) {
        let old = Vec::from_iter((0..self.pods.len()).filter(|at| self.pods[*at].stops_at.is_none()));
        for (turn, at) in (1..).zip(old) {
            let ready_at = self.second + turn * self.consumer.start_seconds;
            self.pods[at].stops_at = Some(ready_at + 1);
            self.start_pod(ready_at);
        }
    }

    /// Kills a member, whose container then starts again.
    pub(crate) fn kill(&mut self) {
        let Some(pod) = self.pods.iter_mut().find(|pod| pod.member_id.is_some() && pod.stops_at.is_none())
        else {
            return;
        };
        (pod.is_killed, pod.stops_at) = (true, Some(self.second + SESSION_SECONDS));
        self.start_pod(self.second + self.consumer.start_seconds);
    }

    fn start_pod(&mut self, joins_at: u32) {
        let pace = noise(&mut self.random, 0.1);
        self.pods.push(Pod::new(self.consumer, pace, joins_at));
    }

    /// The topics that some pod subscribes to, or that the next one will.
    pub(crate) fn needed_topics(&self) -> &[Topic] {
        &self.topics[..self.pods.iter().map(|pod| pod.consumer.topics).fold(self.consumer.topics, usize::max)]
    }

    /// The records that no member has processed.
    pub(crate) fn backlog(&self) -> f64 {
        self.needed_topics().iter().map(Topic::backlog).sum()
    }

    /// The age of the oldest record that waits for its commit, or for its reader in a topic without commits.
    pub(crate) fn wait_seconds(&self) -> u32 {
        let waits = self.needed_topics().iter().map(|topic| topic.wait_seconds(self.second));
        waits.max().unwrap_or(0)
    }

    pub(crate) fn step(&mut self) {
        self.second += 1;
        for topic in &mut self.topics {
            topic.produce(self.second, &mut self.load_random);
        }

        self.join_and_leave();
        self.finish_rebalance();

        let working = self.pods.iter().filter(|pod| pod.is_working()).count().max(1);
        let share = self.database_speed / working as f64;
        let may_poll = !self.is_rebalancing();
        for pod in self.pods.iter_mut().filter(|pod| !pod.is_killed) {
            let records = (pod.consumer.speed * pod.pace).min(share) * noise(&mut self.random, 0.2);
            pod.work(&mut self.topics, records, may_poll, self.second);
        }
    }

    fn join_and_leave(&mut self) {
        let now = self.second;
        let mut has_changed = false;
        for topic in &mut self.topics {
            has_changed |= topic.notice_growth(now);
        }

        for (at, pod) in self.pods.iter_mut().enumerate() {
            let stops = pod.stops_at.is_some_and(|stops_at| stops_at <= now);
            if pod.member_id.is_some() && (stops || pod.has_missed_poll(now)) {
                if stops && !pod.is_killed {
                    pod.commit(&mut self.topics, now);
                }
                pod.is_expelled = !stops;
                self.departed.push(pod.clone());
                pod.leave();
                has_changed = true;
            } else if pod.member_id.is_none() && !stops && at < self.pods_max && pod.may_join(now) {
                self.last_id += 1;
                pod.join(self.last_id, now);
                has_changed = true;
            }
        }
        self.pods.retain(|pod| pod.stops_at.is_none_or(|stops_at| stops_at > now));

        if has_changed {
            self.rebalancing_since.get_or_insert(now);
        }
    }

    fn finish_rebalance(&mut self) {
        let is_due = self.rebalancing_since.is_some_and(|since| self.second >= since + REBALANCE_SECONDS);
        if !is_due || self.members().any(|member| member.is_killed || member.is_working()) {
            return;
        }
        self.rebalancing_since = None;

        for pod in &mut self.pods {
            pod.commit(&mut self.topics, self.second);
            pod.partitions.clear();
        }
        for (at, topic) in self.topics.iter_mut().enumerate() {
            let readers =
                self.pods.iter_mut().filter(|pod| pod.member_id.is_some() && at < pod.consumer.topics);
            let mut readers = Vec::from_iter(readers);
            let (count, known) = (readers.len(), topic.known_partitions);
            for number in (0..known).filter(|_| count > 0) {
                let reader =
                    if self.consumer.is_range { range_owner(number, known, count) } else { number % count };
                readers[reader].partitions.push_back((at, number));
                topic.partitions[number].assign();
            }
        }
    }
}

/// As in Kafka's range assignor, the first members get one partition more.
fn range_owner(number: usize, partitions: usize, members: usize) -> usize {
    let first = |member: usize| member * (partitions / members) + member.min(partitions % members);
    (0..members).rfind(|member| first(*member) <= number).unwrap()
}
