//! A simulated quorum: the state machines with a network that delays, loses and cuts, and disks that lose unsynced
//! writes. After each step the simulation checks that each epoch has one leader and that no committed record changes. When
//! the faults end, all replicas must agree again.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use millrace_protocol::Uuid;

use super::*;

const REQUEST_TIMEOUT_MS: u64 = 500;

/// Rules for the caller of the state machine that a test can break.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CallerFault {
    /// A vote is not synced before the response.
    UnsyncedVote,
    /// Records are not synced before the next Fetch.
    UnsyncedRecords,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Value {
    LeaderChange(i32),
    Number(u32),
    Voters(Vec<ReplicaKey>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) epoch: i32,
    pub(super) value: Value,
}

/// A metadata log. Records before `start` are only in the snapshot.
#[derive(Debug, Clone, Default)]
pub(super) struct Log {
    start: OffsetAndEpoch,
    start_voters: (i64, Vec<ReplicaKey>),
    records: Vec<Record>,
    voters: (i64, Vec<ReplicaKey>),
    previous_voters: Vec<ReplicaKey>,
    configured_voters: Vec<ReplicaKey>,
    synced_offset: i64,
}

impl Log {
    fn new(configured: Vec<ReplicaKey>) -> Self {
        let voters = (-1, configured.clone());
        Self { start_voters: voters.clone(), voters, configured_voters: configured, ..Self::default() }
    }

    fn index(&self, offset: i64) -> usize {
        usize::try_from(offset - self.start.offset).unwrap_or_default().min(self.records.len())
    }

    fn append(&mut self, record: Record) {
        if let Value::Voters(voters) = &record.value {
            let offset = self.end().offset;
            let previous = std::mem::replace(&mut self.voters, (offset, voters.clone()));
            self.previous_voters = previous.1;
        }
        self.records.push(record);
    }

    fn truncate(&mut self, offset: i64) {
        self.records.truncate(self.index(offset));
        self.synced_offset = self.synced_offset.min(offset);
        self.voters = self.voters_before(offset);
        self.previous_voters = self.voters_before(self.voters.0).1;
    }

    fn voters_before(&self, offset: i64) -> (i64, Vec<ReplicaKey>) {
        let found =
            self.records[..self.index(offset)].iter().enumerate().rev().find_map(|(index, record)| {
                match &record.value {
                    Value::Voters(voters) => Some((self.start.offset + index as i64, voters.clone())),
                    _ => None,
                }
            });
        found.unwrap_or_else(|| self.start_voters.clone())
    }

    /// Deletes the records that a snapshot at this offset contains.
    fn delete_before(&mut self, offset: i64) {
        let epoch = self.records[self.index(offset) - 1].epoch;
        self.start_voters = self.voters_before(offset);
        self.records.drain(..self.index(offset));
        self.start = OffsetAndEpoch { offset, epoch };
    }
}

impl LogView for Log {
    fn start_offset(&self) -> i64 {
        self.start.offset
    }

    fn end(&self) -> OffsetAndEpoch {
        let epoch = self.records.last().map_or(self.start.epoch, |record| record.epoch);
        OffsetAndEpoch { offset: self.start.offset + self.records.len() as i64, epoch }
    }

    fn end_of_epoch(&self, epoch: i32) -> OffsetAndEpoch {
        let count = self.records.partition_point(|record| record.epoch <= epoch);
        let offset = self.start.offset + count as i64;
        let found = if count > 0 { self.records[count - 1].epoch } else { self.start.epoch };
        OffsetAndEpoch { offset, epoch: if found <= epoch { found } else { 0 } }
    }

    fn snapshot(&self) -> Option<OffsetAndEpoch> {
        Some(self.start).filter(|start| start.offset > 0)
    }

    fn voters(&self) -> &[ReplicaKey] {
        &self.voters.1
    }

    fn voters_offset(&self) -> i64 {
        self.voters.0
    }

    fn previous_voters(&self) -> &[ReplicaKey] {
        &self.previous_voters
    }

    fn configured_voters(&self) -> &[ReplicaKey] {
        &self.configured_voters
    }
}

#[derive(Debug)]
pub(super) struct Node {
    pub(super) key: ReplicaKey,
    /// `None` while the process is dead.
    pub(super) raft: Option<Raft>,
    pub(super) log: Log,
    pub(super) state: QuorumState,
    synced_state: QuorumState,
    incarnation: u64,
    /// The epoch that the node leads.
    pub(super) leads: Option<i32>,
    pub(super) committed: i64,
    paused_until: u64,
    tick_at: u64,
}

#[derive(Debug)]
enum Step {
    Tick { node: usize },
    Request { to: usize, call: u64 },
    Response { call: u64, response: Response, records: Vec<Record> },
    Failure { call: u64, refused: bool },
    Synced { node: usize, incarnation: u64, end_offset: i64 },
    Snapshot { node: usize, incarnation: u64, leader: usize },
    Restart { node: usize },
    Reconnect { from: usize, to: usize },
}

#[derive(Debug)]
struct Call {
    from: usize,
    to: usize,
    incarnation: u64,
    request: Request,
}

pub(super) struct Simulation {
    pub(super) now: u64,
    pub(super) nodes: Vec<Node>,
    pub(super) random: fastrand::Rng,
    pub(super) caller_fault: Option<CallerFault>,
    /// Milliseconds that a message travels.
    pub(super) delays: std::ops::RangeInclusive<u64>,
    /// Of 100 messages.
    pub(super) lost_percent: u32,
    /// Records in the response to a Fetch.
    pub(super) fetch_records_max: usize,
    /// Of 10,000 actions, how many end with a crash.
    crashes: u32,
    /// All committed records.
    pub(super) committed: Vec<Record>,
    /// The leader of each epoch.
    pub(super) leaders: BTreeMap<i32, i32>,
    /// The voters that each node knows at its first start.
    configured: Vec<ReplicaKey>,
    /// See [`Simulation::start_second_cluster`].
    second_cluster: Option<usize>,
    cuts: Vec<(usize, usize)>,
    steps: BTreeMap<(u64, u64), Step>,
    calls: BTreeMap<u64, Call>,
    counter: u64,
    /// Hash of the times and numbers of all steps.
    trace: DefaultHasher,
}

type Checked = Result<(), String>;

impl Simulation {
    /// Starts voters with the ids 0, 1, .. and then observers, at the same time.
    pub(super) fn new(seed: u64, voters: usize, observers: usize) -> Self {
        let key = |index: usize| ReplicaKey { id: index as i32, directory_id: Uuid([index as u8 + 1; 16]) };
        Self::with_voters(seed, (0..voters).map(key).collect(), observers)
    }

    pub(super) fn with_voters(seed: u64, configured: Vec<ReplicaKey>, observers: usize) -> Self {
        let mut simulation = Self {
            now: 0,
            nodes: Vec::new(),
            random: fastrand::Rng::with_seed(seed),
            caller_fault: None,
            delays: 1..=5,
            lost_percent: 0,
            fetch_records_max: 50,
            crashes: 0,
            committed: Vec::new(),
            leaders: BTreeMap::new(),
            configured: configured.clone(),
            second_cluster: None,
            cuts: Vec::new(),
            steps: BTreeMap::new(),
            calls: BTreeMap::new(),
            counter: 0,
            trace: DefaultHasher::new(),
        };
        for index in 0..configured.len() + observers {
            simulation.nodes.push(Node {
                key: ReplicaKey { id: index as i32, directory_id: Uuid([index as u8 + 1; 16]) },
                raft: None,
                log: Log::new(configured.clone()),
                state: QuorumState::default(),
                synced_state: QuorumState::default(),
                incarnation: 0,
                leads: None,
                committed: 0,
                paused_until: 0,
                tick_at: 0,
            });
            simulation.start(index);
        }
        simulation
    }

    fn unique(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    fn schedule(&mut self, after_ms: u64, step: Step) {
        let order = self.unique();
        self.steps.insert((self.now + after_ms, order), step);
    }

    // Faults

    pub(super) fn start(&mut self, index: usize) {
        let (seed, now) = (self.random.u64(..), self.now);
        let node = &mut self.nodes[index];
        if node.raft.is_some() {
            return;
        }
        node.committed = node.log.start_offset();
        node.raft = Some(Raft::new(node.key, node.state, &node.log, Timeouts::default(), seed, now));
        node.tick_at = 0;
        self.schedule(0, Step::Tick { node: index });
    }

    /// Kills the process. Writes that are not synced are lost from a random record on.
    pub(super) fn crash(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.raft = None;
        node.leads = None;
        node.incarnation += 1;
        node.state = node.synced_state;
        let kept = self.random.i64(node.log.synced_offset..=node.log.end().offset);
        node.log.truncate(kept);
        node.log.synced_offset = kept;
        // Its connections close.
        let calls = self.calls.iter().filter(|(_, call)| call.to == index).map(|(id, _)| *id);
        for call in calls.collect::<Vec<_>>() {
            self.schedule(1, Step::Failure { call, refused: false });
        }
    }

    pub(super) fn restart_after(&mut self, index: usize, after_ms: u64) {
        self.schedule(after_ms, Step::Restart { node: index });
    }

    /// Replaces the disk of a dead node.
    pub(super) fn replace_disk(&mut self, index: usize) {
        let configured = self.configured.clone();
        let directory_id = Uuid([self.random.u8(100..); 16]);
        let node = &mut self.nodes[index];
        node.key.directory_id = directory_id;
        node.log = Log::new(configured);
        (node.state, node.synced_state) = Default::default();
        node.committed = 0;
        self.second_cluster.take_if(|second| *second == index);
    }

    /// Restarts a node with an empty disk, as the only voter. Its epochs and records are not checked.
    pub(super) fn start_second_cluster(&mut self, index: usize) {
        self.crash(index);
        self.replace_disk(index);
        self.nodes[index].log = Log::new(vec![self.nodes[index].key]);
        self.second_cluster = Some(index);
        self.start(index);
    }

    pub(super) fn cut(&mut self, from: usize, to: usize) {
        self.cuts.push((from, to));
    }

    pub(super) fn isolate(&mut self, index: usize) {
        for other in (0..self.nodes.len()).filter(|other| *other != index) {
            self.cuts.extend([(index, other), (other, index)]);
        }
    }

    pub(super) fn reconnect_all(&mut self) {
        self.cuts.clear();
    }

    fn is_lost(&mut self, from: usize, to: usize) -> bool {
        self.cuts.contains(&(from, to)) || self.random.u32(..100) < self.lost_percent
    }

    // Steps

    pub(super) fn run_for(&mut self, ms: u64) -> Checked {
        let end = self.now + ms;
        while let Some(entry) = self.steps.first_entry().filter(|entry| entry.key().0 <= end) {
            let ((at, number), step) = entry.remove_entry();
            (at, number).hash(&mut self.trace);
            self.now = at;
            self.step(step)?;
        }
        self.now = end;
        Ok(())
    }

    /// Runs until the condition is true, for at most `ms`.
    pub(super) fn run_until(&mut self, ms: u64, what: &str, condition: impl Fn(&Self) -> bool) -> Checked {
        let end = self.now + ms;
        while !condition(self) {
            if self.now >= end {
                return Err(format!("not within {ms} ms: {what}: {}", self.describe()));
            }
            self.run_for(1)?;
        }
        Ok(())
    }

    fn step(&mut self, step: Step) -> Checked {
        let node = match &step {
            Step::Tick { node } | Step::Synced { node, .. } | Step::Snapshot { node, .. } => Some(*node),
            Step::Request { to, .. } => Some(*to),
            Step::Response { call, .. } | Step::Failure { call, .. } => {
                self.calls.get(call).map(|call| call.from)
            }
            Step::Restart { .. } | Step::Reconnect { .. } => None,
        };
        if let Some(paused) = node.map(|node| self.nodes[node].paused_until).filter(|until| *until > self.now)
        {
            self.schedule(paused - self.now, step);
            return Ok(());
        }
        match step {
            Step::Tick { node } => self.handle(node, Event::Tick, Vec::new()),
            Step::Request { to, call } => {
                let Some(known) = self.calls.get(&call) else { return Ok(()) };
                if self.nodes[to].raft.is_none() {
                    self.schedule(1, Step::Failure { call, refused: true });
                    return Ok(());
                }
                let request = known.request.clone();
                self.handle(to, Event::Request { id: call, request }, Vec::new())
            }
            Step::Response { call, response, records } => {
                let Some(Call { from, incarnation, request, .. }) = self.calls.remove(&call) else {
                    return Ok(());
                };
                if self.nodes[from].incarnation != incarnation {
                    return Ok(());
                }
                self.handle(from, Event::Response { request, response }, records)
            }
            Step::Failure { call, refused } => {
                let Some(Call { from, incarnation, request, .. }) = self.calls.remove(&call) else {
                    return Ok(());
                };
                if self.nodes[from].incarnation != incarnation {
                    return Ok(());
                }
                self.handle(from, Event::Failed { request, refused }, Vec::new())
            }
            Step::Synced { node, incarnation, end_offset } => {
                let known = &mut self.nodes[node];
                if known.incarnation != incarnation || known.leads.is_none() {
                    return Ok(());
                }
                known.log.synced_offset = known.log.synced_offset.max(end_offset);
                self.handle(node, Event::Synced { end_offset }, Vec::new())
            }
            Step::Snapshot { node, incarnation, leader } => self.install_snapshot(node, incarnation, leader),
            Step::Restart { node } => {
                self.start(node);
                Ok(())
            }
            Step::Reconnect { from, to } => {
                self.cuts.retain(|cut| *cut != (from, to));
                Ok(())
            }
        }
    }

    fn install_snapshot(&mut self, index: usize, incarnation: u64, leader: usize) -> Checked {
        let source = self.nodes[leader].log.clone();
        let node = &mut self.nodes[index];
        if node.incarnation != incarnation
            || node.raft.is_none()
            || node.log.start.offset >= source.start.offset
        {
            return Ok(());
        }
        let voters = source.start_voters;
        let synced_offset = source.start.offset;
        node.log = Log {
            start: source.start,
            start_voters: voters.clone(),
            previous_voters: voters.1.clone(),
            configured_voters: std::mem::take(&mut node.log.configured_voters),
            voters,
            records: Vec::new(),
            synced_offset,
        };
        node.committed = node.committed.max(synced_offset);
        self.handle(index, Event::Synced { end_offset: synced_offset }, Vec::new())
    }

    /// Passes an event to a node and carries out its actions.
    fn handle(&mut self, index: usize, event: Event, records: Vec<Record>) -> Checked {
        let mut next = Some(event);
        while let Some(event) = next.take() {
            let (now, node) = (self.now, &mut self.nodes[index]);
            let Some(raft) = &mut node.raft else { return Ok(()) };
            for action in raft.handle(event, &node.log, now) {
                if self.random.u32(..10_000) < self.crashes {
                    self.crash(index);
                    let after_ms = self.random.u64(10..1000);
                    self.restart_after(index, after_ms);
                    return Ok(());
                }
                if self.act(index, action, &records)? {
                    let end_offset = self.nodes[index].log.end().offset;
                    next = Some(Event::Synced { end_offset });
                }
            }
        }
        let node = &mut self.nodes[index];
        let deadline = node.raft.as_ref().and_then(Raft::deadline);
        if let Some(deadline) = deadline.filter(|at| node.tick_at <= self.now || *at < node.tick_at) {
            node.tick_at = deadline.max(self.now + 1);
            let after_ms = node.tick_at - self.now;
            self.schedule(after_ms, Step::Tick { node: index });
        }
        Ok(())
    }

    /// Returns whether the log has changed.
    fn act(&mut self, index: usize, action: Action, records: &[Record]) -> Result<bool, String> {
        let node = &mut self.nodes[index];
        match action {
            Action::Store(state) => {
                node.state = state;
                if self.caller_fault != Some(CallerFault::UnsyncedVote) {
                    node.synced_state = state;
                }
            }
            Action::Send { to, request } => {
                let (from, to, incarnation) = (index, to as usize, node.incarnation);
                let call = self.unique();
                self.calls.insert(call, Call { from, to, incarnation, request });
                self.schedule(REQUEST_TIMEOUT_MS, Step::Failure { call, refused: false });
                if !self.is_lost(from, to) {
                    let delay = self.random.u64(self.delays.clone());
                    self.schedule(delay, Step::Request { to, call });
                }
            }
            Action::Respond { id: call, response } => {
                let Some(Call { from: to, request, .. }) = self.calls.get(&call) else { return Ok(false) };
                let records = match (request, response.content) {
                    (Request::Fetch(fetch), Content::Fetched { result: Fetched::Records, .. }) => {
                        let records = &node.log.records[node.log.index(fetch.log_end.offset)..];
                        records[..records.len().min(self.fetch_records_max)].to_vec()
                    }
                    _ => Vec::new(),
                };
                if !self.is_lost(index, *to) {
                    let delay = self.random.u64(self.delays.clone());
                    self.schedule(delay, Step::Response { call, response, records });
                }
            }
            Action::Append => {
                records.iter().for_each(|record| node.log.append(record.clone()));
                if self.caller_fault != Some(CallerFault::UnsyncedRecords) {
                    node.log.synced_offset = node.log.end().offset;
                }
                return Ok(true);
            }
            Action::Truncate(offset) => {
                node.log.truncate(offset);
                return Ok(true);
            }
            Action::FetchSnapshot { leader, .. } => {
                let (incarnation, leader) = (node.incarnation, leader as usize);
                self.schedule(20, Step::Snapshot { node: index, incarnation, leader });
            }
            Action::Lead { epoch, .. } => {
                let id = node.key.id;
                node.leads = Some(epoch);
                node.log.append(Record { epoch, value: Value::LeaderChange(id) });
                node.log.synced_offset = node.log.end().offset;
                if self.second_cluster != Some(index)
                    && let Some(other) = self.leaders.insert(epoch, id)
                {
                    return Err(format!("epoch {epoch} has two leaders: {other}, then {id}"));
                }
                return Ok(true);
            }
            Action::Follow { .. } => node.leads = None,
            Action::Commit(offset) if self.second_cluster == Some(index) => node.committed = offset,
            Action::Commit(offset) => {
                let (first, last) = (node.log.index(node.committed), node.log.index(offset));
                if node.log.end().offset < offset {
                    return Err(format!("node {index} has committed {offset} without the records"));
                }
                for (record, at) in node.log.records[first..last].iter().zip(node.committed as usize..) {
                    match self.committed.get(at) {
                        Some(known) if known != record => {
                            return Err(format!(
                                "offset {at} was {known:?}, and is {record:?} on node {index}"
                            ));
                        }
                        Some(_) => {}
                        None => self.committed.push(record.clone()),
                    }
                }
                node.committed = offset;
            }
            Action::ReportDataLoss { .. } if self.second_cluster.is_some() => {}
            Action::ReportDataLoss { offset } => {
                return Err(format!("node {index} must delete committed records from {offset} on"));
            }
        }
        Ok(false)
    }

    // The controller

    /// The node that leads the newest epoch, if it still does.
    pub(super) fn leader(&self) -> Option<usize> {
        let leading = self.nodes.iter().enumerate().filter_map(|(index, node)| Some((node.leads?, index)));
        leading.max().map(|(_, index)| index)
    }

    /// Appends a record on a leader, which syncs it later.
    pub(super) fn write(&mut self, index: usize, value: Value) -> Checked {
        let node = &mut self.nodes[index];
        let (Some(epoch), incarnation) = (node.leads, node.incarnation) else { return Ok(()) };
        if node.paused_until > self.now {
            return Ok(());
        }
        node.log.append(Record { epoch, value });
        let end_offset = node.log.end().offset;
        let after_ms = self.random.u64(0..4);
        self.schedule(after_ms, Step::Synced { node: index, incarnation, end_offset });
        self.handle(index, Event::Tick, Vec::new())
    }

    pub(super) fn resign(&mut self, index: usize) -> Checked {
        self.handle(index, Event::Resign, Vec::new())
    }

    pub(super) fn change_voters(
        &mut self,
        index: usize,
        change: VoterChange,
    ) -> Result<(), VoterChangeError> {
        let node = &self.nodes[index];
        let raft = node.raft.as_ref().ok_or(VoterChangeError::NotLeader)?;
        let voters = raft.change_voters(change, &node.log, self.now)?;
        self.write(index, Value::Voters(voters)).map_err(|_| VoterChangeError::NotLeader)
    }

    fn describe(&self) -> String {
        let nodes = self.nodes.iter().map(|node| {
            let (end, voters) = (node.log.end(), &node.log.voters);
            format!("\n{:?} committed {} of {end:?}, {voters:?}, {:?}", node.key, node.committed, node.raft)
        });
        format!("cut {:?}{}", self.cuts, nodes.collect::<String>())
    }

    /// Writes a number and waits until all running nodes have committed it.
    pub(super) fn commit_everywhere(&mut self, ms: u64) -> Checked {
        let value = Value::Number(u32::MAX - self.committed.len() as u32);
        let end = self.now + ms;
        loop {
            if let Some(leader) = self.leader() {
                self.write(leader, value.clone())?;
            }
            self.run_for(100)?;
            let at = self.committed.iter().position(|record| record.value == value);
            let is_running = |node: &&Node| node.raft.is_some();
            if at
                .is_some_and(|at| self.nodes.iter().filter(is_running).all(|node| node.committed > at as i64))
            {
                return Ok(());
            }
            if self.now >= end {
                return Err(format!("no progress in {ms} ms: {}", self.describe()));
            }
        }
    }
}

/// Runs a quorum with random faults for some seconds, then without faults. Returns a hash of all steps.
pub(super) fn simulate(seed: u64, caller_fault: Option<CallerFault>) -> Result<u64, String> {
    let mut random = fastrand::Rng::with_seed(seed);
    let voters = [1, 3, 3, 5][random.usize(..4)];
    let mut simulation = if random.bool() {
        Simulation::new(random.u64(..), voters, 1)
    } else {
        // The first change of the voters adds the directory ids.
        let static_list = (0..voters as i32).map(|id| ReplicaKey { id, directory_id: Uuid::ZERO });
        Simulation::with_voters(random.u64(..), static_list.collect(), 1)
    };
    simulation.caller_fault = caller_fault;
    simulation.run_for(1500)?;
    simulation.lost_percent = [0, 0, 2, 20][random.usize(..4)];
    simulation.delays = 1..=[5, 50, 400][random.usize(..3)];
    simulation.fetch_records_max = [1, 3, 50][random.usize(..3)];
    simulation.crashes = [0, 5, 50][random.usize(..3)];
    let changes_voters = random.bool();
    for number in 0..random.u32(20..80) {
        simulation.inject_fault(&mut random, voters, changes_voters);
        // A deposed leader that does not know it yet writes as well.
        for index in 0..simulation.nodes.len() {
            if random.u8(..4) > 0 {
                simulation.write(index, Value::Number(number))?;
            }
        }
        simulation.run_for(random.u64(1..150))?;
    }

    (simulation.lost_percent, simulation.crashes, simulation.delays) = (0, 0, 1..=5);
    simulation.reconnect_all();
    for index in 0..simulation.nodes.len() {
        simulation.nodes[index].paused_until = 0;
        simulation.start(index);
    }
    simulation.commit_everywhere(10_000)?;
    // A leader whose removal was committed only now resigns.
    simulation.run_for(2000)?;
    simulation.commit_everywhere(1000)?;
    let epochs = simulation.leaders.len();
    simulation.run_for(2000)?;
    if simulation.leaders.len() > epochs {
        return Err("an election without a fault".to_owned());
    }
    simulation.commit_everywhere(1000)?;
    Ok(simulation.trace.finish())
}

impl Simulation {
    fn inject_fault(&mut self, random: &mut fastrand::Rng, voters: usize, changes_voters: bool) {
        let (index, other) = (random.usize(..self.nodes.len()), random.usize(..self.nodes.len()));
        let ms = random.u64(10..2000);
        match random.u8(..20) {
            0 | 1 => {
                self.crash(index);
                self.restart_after(index, ms);
            }
            2 => {
                self.cut(index, other);
                self.schedule(ms, Step::Reconnect { from: index, to: other });
            }
            3 => {
                self.isolate(index);
                for other in 0..self.nodes.len() {
                    self.schedule(ms, Step::Reconnect { from: index, to: other });
                    self.schedule(ms, Step::Reconnect { from: other, to: index });
                }
            }
            4 => self.nodes[index].paused_until = self.now + ms,
            5 => {
                let node = &mut self.nodes[index];
                if node.committed > node.log.start.offset + 5 {
                    node.log.delete_before(node.committed - 2);
                }
            }
            6 => {
                // One disk at a time: its node must be a voter again before the next one fails. A voter change that is
                // not committed can need the lost disk.
                let keys: Vec<_> = self.nodes[..voters].iter().map(|node| node.key).collect();
                let has_all = |node: &Node| keys.iter().all(|key| node.log.voters().contains(key));
                let has_copies = voters >= 3 && !self.committed.is_empty() && self.nodes.iter().all(has_all);
                if has_copies {
                    self.crash(index);
                    self.replace_disk(index);
                    self.restart_after(index, ms);
                }
            }
            _ => {}
        }
        // An operator replaces the voter of a lost disk, and sometimes removes a voter for a while.
        let Some(leader) = self.leader() else { return };
        let current = self.nodes[leader].log.voters().to_vec();
        let is_lost = |voter: &&ReplicaKey| !self.nodes[voter.id as usize].key.matches(voter);
        let is_voter = |node: &&Node| current.iter().any(|voter| voter.matches(&node.key));
        let change = if let Some(lost) = current.iter().find(is_lost) {
            VoterChange::Remove(*lost)
        } else if changes_voters && random.u8(..10) == 0 {
            VoterChange::Remove(current[random.usize(..current.len())])
        } else if let Some(node) = self.nodes[..voters].iter().find(|node| !is_voter(node)) {
            VoterChange::Add(node.key)
        } else {
            return;
        };
        // The leader may reject it for now.
        let _ = self.change_voters(leader, change);
    }
}
