//! Random histories of one group. Clients of both protocols lose responses, revoke slowly, crash, and restart with the other
//! protocol; topics grow; the coordinator loads its compacted log. No partition ever has two owners, and when the faults end, every
//! partition gets one.

use std::collections::VecDeque;

use fastrand::Rng;
use millrace_coordinator::Token;
use millrace_protocol::messages::join_group::JoinGroupResponse;
use millrace_protocol::messages::sync_group::SyncGroupRequestAssignment;

use super::*;
use crate::support::{Join, sync_request};

const SUBSCRIPTIONS: [&str; 4] = ["t", "tu", "tu", "uv"];

#[derive(Debug, Default)]
struct Consumer {
    is_running: bool,
    is_classic: bool,
    instance: Option<String>,
    topics: &'static str,
    uses_regex: bool,
    id: String,
    epoch: i32,
    /// What it reads, and what it was told to read.
    owned: Partitions,
    assigned: Partitions,
    /// What the coordinator knows to be owned. `None` asks for a full heartbeat.
    reported: Option<Partitions>,
    must_rejoin: bool,
    /// A JoinGroup or SyncGroup without a response yet.
    waiting: Option<Token>,
}

struct World {
    shard: TestShard,
    consumers: Vec<Consumer>,
    rng: Rng,
    /// Whether classic members keep their partitions during a rebalance.
    is_cooperative: bool,
    has_faults: bool,
    /// The last events, for the report of a failure.
    history: VecDeque<String>,
}

impl Drop for World {
    fn drop(&mut self) {
        self.history.iter().filter(|_| std::thread::panicking()).for_each(|event| println!("{event}"));
    }
}

impl World {
    fn note(&mut self, event: String) {
        if self.history.len() == 100 {
            self.history.pop_front();
        }
        self.history.push_back(event);
    }

    fn is_faulty(&mut self, one_in: u8) -> bool {
        self.has_faults && self.rng.u8(..one_in) == 0
    }

    fn step(&mut self, number: usize) {
        let mut consumer = std::mem::take(&mut self.consumers[number]);
        if !self.is_faulty(2) {
            consumer.owned.retain(|partition| consumer.assigned.contains(partition));
        }
        match (consumer.is_running, consumer.is_classic) {
            (true, true) => self.step_classic(&mut consumer),
            (true, false) => self.heartbeat(&mut consumer),
            (false, _) => {}
        }
        let Consumer { id, epoch, owned, waiting, .. } = &consumer;
        if consumer.is_running {
            let groups: Vec<_> =
                self.shard.inner.summaries().map(|group| (group.kind, group.state)).collect();
            self.note(format!(
                "{groups:?}: {number} is {id} in {epoch}, reads {}, waits for {waiting:?}",
                text(owned)
            ));
        }
        self.consumers[number] = consumer;
        self.check();
    }

    fn heartbeat(&mut self, it: &mut Consumer) {
        let mut request = beat(&it.id, it.epoch);
        if it.reported.is_none() {
            request = Request {
                member_epoch: it.epoch,
                ..joining(&it.id, if it.uses_regex { "" } else { it.topics })
            };
            request.subscribed_topic_regex = it.uses_regex.then(|| format!("[{}]", it.topics));
        }
        request.instance_id = it.instance.clone();
        request.topic_partitions = owned(&it.owned).filter(|_| it.reported.as_ref() != Some(&it.owned));
        let response = self.shard.consumer_heartbeat(request);
        it.reported = None;
        match response.error_code {
            _ if self.is_faulty(5) => {}
            ErrorCode::NONE => {
                (it.epoch, it.reported) = (response.member_epoch, Some(it.owned.clone()));
                it.assigned = assignment(&response).unwrap_or(it.assigned.clone());
                it.owned.extend(&it.assigned);
            }
            ErrorCode::FENCED_MEMBER_EPOCH
            | ErrorCode::UNKNOWN_MEMBER_ID
            | ErrorCode::GROUP_ID_NOT_FOUND
            | ErrorCode::UNRELEASED_INSTANCE_ID => (it.epoch, it.owned, it.assigned) = Default::default(),
            _ => panic!("{response:?}"),
        }
    }

    fn step_classic(&mut self, it: &mut Consumer) {
        let code = match it.waiting {
            Some(token) if self.shard.is_waiting(token) => return,
            Some(token) => {
                it.waiting = None;
                match self.shard.reply(token) {
                    _ if self.is_faulty(8) => ErrorCode::NOT_COORDINATOR,
                    Reply::Join(response) => self.joined(it, response),
                    Reply::Sync(response) if response.error_code.is_ok() => {
                        it.assigned = parse_classic_assignment(&response.assignment);
                        it.must_rejoin |= !it.owned.is_subset(&it.assigned);
                        it.owned.extend(&it.assigned);
                        ErrorCode::NONE
                    }
                    Reply::Sync(response) => response.error_code,
                    other => panic!("{other:?}"),
                }
            }
            // A member revokes before it joins again.
            None if it.must_rejoin && it.owned.is_subset(&it.assigned) => {
                if !self.is_cooperative {
                    (it.owned, it.assigned) = Default::default();
                }
                let mut join =
                    Join::new().version(9).member(&it.id).protocols(classic_protocol(it.topics, &it.owned));
                join.request.group_instance_id = it.instance.clone();
                (join.request.session_timeout_ms, join.request.rebalance_timeout_ms) = (45_000, 300_000);
                (it.waiting, it.must_rejoin) = (Some(self.shard.join(join)), false);
                ErrorCode::NONE
            }
            None => self.shard.heartbeat_as(&it.id, it.instance.as_deref(), it.epoch),
        };
        it.must_rejoin |= code.is_err();
        match code {
            ErrorCode::NONE
            | ErrorCode::REBALANCE_IN_PROGRESS
            | ErrorCode::NOT_COORDINATOR
            | ErrorCode::MEMBER_ID_REQUIRED => {}
            ErrorCode::ILLEGAL_GENERATION => (it.owned, it.assigned) = Default::default(),
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_INSTANCE_ID => {
                (it.id, it.owned, it.assigned) = Default::default()
            }
            _ => panic!("{code:?} for {it:?}"),
        }
    }

    fn joined(&mut self, it: &mut Consumer, response: JoinGroupResponse) -> ErrorCode {
        if response.error_code == ErrorCode::MEMBER_ID_REQUIRED {
            it.id.clone_from(&response.member_id);
        }
        if response.error_code.is_ok() {
            (it.id, it.epoch) = (response.member_id.clone(), response.generation_id);
            // A leader that has restarted may have missed new partitions.
            it.must_rejoin |= response.skip_assignment;
            let mut request = sync_request(&it.id, it.epoch, &[]);
            request.group_instance_id = it.instance.clone();
            request.assignments = self.assign(&response);
            it.waiting = Some(self.shard.sync_request(3, request));
        }
        response.error_code
    }

    /// The assignor of a classic leader. It withholds the partitions that another member still owns.
    fn assign(&self, response: &JoinGroupResponse) -> Vec<SyncGroupRequestAssignment> {
        let decode = |metadata: &Bytes| {
            decode_from_bytes::<ConsumerProtocolSubscription>(metadata.slice(2..), metadata[1].into())
                .unwrap()
        };
        let members: Vec<_> = response.members.iter().map(|member| decode(&member.metadata)).collect();
        let mut assigned = vec![Partitions::new(); members.len()];
        for topic in "tuv".chars() {
            let name = topic.to_string();
            let subscribers = (0..members.len()).filter(|number| members[*number].topics.contains(&name));
            for (index, number) in (0..self.shard.partition_count(topic)).zip(subscribers.cycle()) {
                let owns = |other: usize| {
                    members[other]
                        .owned_partitions
                        .iter()
                        .any(|it| it.topic == name && it.partitions.contains(&index))
                };
                if !(0..members.len()).any(|other| other != number && owns(other)) {
                    assigned[number].insert((topic, index));
                }
            }
        }
        let members = response.members.iter().zip(&assigned);
        members
            .map(|(member, it)| SyncGroupRequestAssignment {
                member_id: member.member_id.clone(),
                assignment: classic_assignment(it),
            })
            .collect()
    }

    /// Stops a consumer, cleanly or not, and mostly starts it again with any protocol.
    fn restart_consumer(&mut self, number: usize) {
        let old = std::mem::take(&mut self.consumers[number]);
        if old.is_running && self.rng.u8(..3) > 0 {
            match (old.is_classic, &old.instance) {
                (true, None) => drop(self.shard.leave(&[(&old.id, None)])),
                (true, Some(_)) => {}
                (false, None) => drop(self.shard.consumer_heartbeat(beat(&old.id, -1))),
                (false, Some(id)) => drop(self.shard.consumer_heartbeat(instance(id, beat(&old.id, -2)))),
            }
        }
        let is_classic = self.rng.u8(..3) > 0;
        self.consumers[number] = Consumer {
            is_running: self.rng.u8(..4) > 0,
            is_classic,
            instance: (number < 2).then(|| number.to_string()),
            topics: SUBSCRIPTIONS[number],
            uses_regex: self.rng.bool(),
            id: if is_classic { String::new() } else { format!("m{}", self.rng.u32(..)) },
            must_rejoin: true,
            ..Consumer::default()
        };
    }

    fn inject_fault(&mut self) {
        let number = self.rng.usize(..self.consumers.len());
        let fault = self.rng.u8(..10);
        self.note(format!("fault {fault} for {number}"));
        match fault {
            0..5 => self.restart_consumer(number),
            5 => {
                let replies = self.shard.inner.unload();
                self.shard.log.clone().iter().for_each(|record| self.shard.inner.replay(record));
                self.shard.commit(millrace_coordinator::Outcome { replies, ..Default::default() });
                if self.rng.bool() {
                    self.shard.compact(self.rng.bool());
                }
                self.shard.restart();
            }
            6 => {
                let topic = self.rng.choice(['t', 'u', 'v']).unwrap();
                self.shard.set_partitions(topic, self.shard.partition_count(topic) + 1);
                self.consumers.iter_mut().for_each(|consumer| consumer.must_rejoin = true);
            }
            // A classic group ignores the new subscription of a static member that restarts.
            7 if self.consumers[number].instance.is_none() => {
                let consumer = &mut self.consumers[number];
                (consumer.topics, consumer.reported, consumer.must_rejoin) =
                    (self.rng.choice(SUBSCRIPTIONS).unwrap(), None, true);
            }
            _ => self.shard.advance(self.rng.i64(0..20_000)),
        }
        self.check();
    }

    fn check(&mut self) {
        let described = self.shard.described();
        let topics = described.members.iter().flat_map(|member| &member.assignment.topic_partitions);
        let mut taken = BTreeSet::new();
        for partition in
            topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)))
        {
            assert!(taken.insert(partition), "the group has two owners of {partition:?}: {described:?}");
        }
        let classic =
            self.shard.inner.describe_group("g", 5).members.into_iter().map(|member| member.member_id);
        let members: BTreeSet<_> =
            described.members.into_iter().map(|member| member.member_id).chain(classic).collect();
        // A consumer stops reading by itself when its session or rebalance timeout ends.
        for consumer in self.consumers.iter_mut().filter(|consumer| !members.contains(&consumer.id)) {
            (consumer.owned, consumer.assigned) = Default::default();
        }
        let mut taken = BTreeSet::new();
        for partition in self.consumers.iter().flat_map(|consumer| &consumer.owned) {
            assert!(taken.insert(partition), "two consumers read {partition:?}: {:?}", self.consumers);
        }
    }

    fn check_converged(&self) {
        let running = || self.consumers.iter().filter(|consumer| consumer.is_running);
        let partitions = |topic| (0..self.shard.partition_count(topic)).map(move |index| (topic, index));
        let subscribed: Partitions =
            running().flat_map(|it| it.topics.chars()).flat_map(partitions).collect();
        let read: Partitions = running().flat_map(|it| it.owned.clone()).collect();
        assert_eq!(text(&read), text(&subscribed), "{:?}", self.consumers);
        assert!(running().all(|it| it.owned.iter().all(|(topic, _)| it.topics.contains(*topic))));
        let groups: Vec<_> = self.shard.inner.summaries().filter(|group| group.members > 0).collect();
        let groups: Vec<_> =
            groups.iter().map(|group| (group.kind.name(), group.state.name(), group.members)).collect();
        let kind = if running().all(|it| it.is_classic) { "classic" } else { "consumer" };
        assert_eq!(groups, Vec::from_iter(running().next().map(|_| (kind, "Stable", running().count()))));
    }
}

fn run(seed: u64) {
    println!("seed {seed}");
    let mut rng = Rng::with_seed(seed);
    let consumers = SUBSCRIPTIONS.map(|_| Consumer::default()).into();
    let mut world = World {
        shard: shard(),
        consumers,
        is_cooperative: rng.bool(),
        rng,
        has_faults: true,
        history: VecDeque::new(),
    };
    (0..SUBSCRIPTIONS.len()).for_each(|number| world.restart_consumer(number));
    for _ in 0..world.rng.usize(20..400) {
        world.shard.advance(100);
        world.check();
        if world.is_faulty(8) {
            world.inject_fault();
        }
        let number = world.rng.usize(..SUBSCRIPTIONS.len());
        world.step(number);
    }
    world.has_faults = false;
    // Crashed members time out, and a rebalance may wait for one of them.
    for _ in 0..50 {
        world.shard.advance(3000);
        world.check();
        (0..SUBSCRIPTIONS.len()).for_each(|number| world.step(number));
    }
    world.check_converged();
}

fn run_all(seeds: std::ops::Range<u64>) {
    let failed: Vec<_> =
        seeds.filter(|seed| std::panic::catch_unwind(|| run(*seed)).is_err()).take(5).collect();
    assert_eq!(failed, [0; 0], "these seeds have failed");
}

#[test]
fn no_partition_has_two_owners_and_the_group_converges() {
    run_all(0..100);
}

mod long {
    #[test]
    fn no_partition_has_two_owners_and_the_group_converges() {
        super::run_all(100..3000);
    }
}
