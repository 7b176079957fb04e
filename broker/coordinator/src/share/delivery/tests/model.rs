//! Random members, failures of writes and leaders, retention and compaction. A record has one owner, no confirmed accept returns,
//! and every record finishes.

use std::collections::BTreeSet;

use fastrand::Rng;

use super::*;

const MEMBERS: u64 = 4;

struct Model {
    queue: Queue,
    random: Rng,
    log_start: i64,
    /// The member and the end of each lock.
    locks: BTreeMap<i64, (MemberNumber, i64)>,
    /// Acknowledgements for the next write.
    applied: Vec<(i64, AcknowledgeType)>,
    in_flight: Option<(Changes, Vec<(i64, AcknowledgeType)>)>,
    /// Writes that have timed out, and may still arrive.
    late: Vec<Changes>,
    has_late_writes: bool,
    /// Offsets that were accepted or rejected, with a confirmation.
    confirmed: BTreeMap<i64, AcknowledgeType>,
    /// With or without a confirmation.
    accepted: BTreeSet<i64>,
    dead_letters: BTreeSet<i64>,
    /// Where an earlier fetch has read the log.
    read_at: i64,
}

impl Model {
    fn new(seed: u64) -> Self {
        let (mut random, mut queue) = (Rng::with_seed(seed), Queue::new(&[]));
        queue.settings = DeliverySettings {
            delivery_count_limit: random.i16(2..=5),
            locks_max: random.usize(3..30),
            backoff_ms: random.i64(0..2) * 5000,
            has_dead_letters: true,
            ..DEFAULTS
        };
        Self {
            queue,
            random,
            log_start: 0,
            locks: BTreeMap::new(),
            applied: Vec::new(),
            in_flight: None,
            late: Vec::new(),
            has_late_writes: false,
            confirmed: BTreeMap::new(),
            accepted: BTreeSet::new(),
            dead_letters: BTreeSet::new(),
            read_at: 0,
        }
    }

    fn step(&mut self) {
        let member = MemberNumber(self.random.u64(..MEMBERS));
        match self.random.u8(..100) {
            0..10 => self.queue.append(self.random.i64(1..8), self.random.u8(..5) > 0),
            10..35 => self.fetch(member),
            35..65 => self.acknowledge(member),
            65..80 => self.write(),
            80..85 => self.send_dead_letters(),
            85..90 => {
                let ms = self.random.i64(0..20_000);
                self.pass(ms);
            }
            90..93 => {
                self.queue.leave(member);
                self.locks.retain(|_, (holder, _)| *holder != member);
            }
            93..95 => self.fail(),
            95..97 => self.write_late(),
            97 => self.log_start = (self.log_start + self.random.i64(0..10)).min(self.queue.end()),
            _ if self.queue.log.len() > 1 => {
                _ = self.queue.log.remove(self.random.usize(..self.queue.log.len() - 1))
            }
            _ => {}
        }
        let delivery = &self.queue.delivery;
        assert_eq!(delivery.acquired(), self.locks.len());
        assert!(delivery.unfinished.is_sorted_by(|one, next| one.offset < next.offset));
        assert!(delivery.unseen.is_sorted_by(|one, next| one.end < next.start));
    }

    fn fetch(&mut self, member: MemberNumber) {
        let queue = &mut self.queue;
        queue.delivery.skip(0..self.log_start);
        let Some(next) = queue.delivery.next_offset(&queue.settings) else { return };
        let earlier = std::mem::replace(&mut self.read_at, next).max(self.log_start);
        let from = if self.random.u8(..5) == 0 { earlier } else { next };
        let (records_max, is_strict) = (self.random.usize(1..10), self.random.bool());
        let (before, mut count) = (queue.delivery.unfinished.len(), 0);
        for (first, last, _) in
            queue.fetch_at(from, &FetchLimits { member, records_max, is_strict, is_first: true })
        {
            for offset in first..=last {
                count += 1;
                assert!(queue.log.iter().any(|it| it.is_deliverable && it.offsets.contains(&offset)));
                assert_eq!(self.confirmed.get(&offset), None, "{offset} has returned");
                let lock = (member, queue.now_ms + queue.settings.lock_duration_ms);
                assert_eq!(self.locks.insert(offset, lock), None, "{offset} has two owners");
            }
        }
        assert!(count <= records_max * if is_strict { 1 } else { 2 });
        assert!(self.locks.len() <= queue.settings.locks_max);
        // Records that wait for a retry hold no lock.
        assert!(
            queue.delivery.unfinished.len()
                <= before.max(queue.settings.locks_max + queue.delivery.delayed())
        );
    }

    fn acknowledge(&mut self, member: MemberNumber) {
        let start = self.queue.delivery.start_offset();
        let held: Vec<_> =
            self.locks.iter().filter(|(_, lock)| lock.0 == member).map(|(offset, _)| *offset).collect();
        let first = self.random.choice(held).unwrap_or(start);
        let kinds = [Accept, Accept, Accept, Release, Release, Reject, Renew];
        let kinds: Vec<_> =
            (0..self.random.usize(1..4)).map(|_| kinds[self.random.usize(..kinds.len())]).collect();
        let last = first + kinds.len() as i64 - 1;
        let holds_all =
            (first..=last).all(|offset| self.locks.get(&offset).is_some_and(|lock| lock.0 == member));
        let types: Vec<_> = kinds.iter().map(|kind| *kind as i8).collect();
        assert_eq!(self.queue.ack_each(member, first, last, &types).is_ok(), holds_all);
        for (offset, kind) in (first..).zip(kinds).filter(|_| holds_all) {
            self.locks.remove(&offset);
            match kind {
                Renew => {
                    _ = self.locks.insert(offset, (member, self.queue.now_ms + DEFAULTS.lock_duration_ms))
                }
                Accept | Reject => self.applied.push((offset, kind)),
                Release | Gap => {}
            }
            self.accepted.extend((kind == Accept).then_some(offset));
        }
    }

    /// Starts a write, or commits the one in flight.
    fn write(&mut self) {
        if let Some((changes, applied)) = self.in_flight.take() {
            self.queue.stored.write(&changes);
            self.queue.delivery.committed();
            self.confirmed
                .extend(applied.into_iter().filter(|(_, kind)| *kind == Accept || !self.has_late_writes));
        } else if let Some(changes) = self.queue.delivery.take_changes() {
            assert!(changes.state_batches.is_sorted_by(|one, next| one.last_offset < next.first_offset));
            self.in_flight = Some((changes, std::mem::take(&mut self.applied)));
        }
    }

    fn write_late(&mut self) {
        if let Some(changes) = self.late.pop() {
            self.queue.stored.write(&changes);
            // A higher delivery count can override a reject, as in Kafka. The record is delivered again.
            self.confirmed.retain(|_, kind| *kind == Accept);
            self.has_late_writes = true;
        }
    }

    fn fail(&mut self) {
        self.late.extend(self.in_flight.take().map(|(changes, _)| changes));
        self.applied.clear();
        self.locks.clear();
        self.queue.change_leader();
    }

    fn send_dead_letters(&mut self) {
        let sent: Vec<_> = self.queue.delivery.dead_letters().take(self.random.usize(1..5)).collect();
        self.dead_letters.extend(sent.iter().map(|record| record.offset));
        self.queue.delivery.archived(&sent);
    }

    fn pass(&mut self, ms: i64) {
        let (before, expired) = (self.locks.len(), self.queue.pass(ms));
        self.locks.retain(|_, (_, until_ms)| *until_ms > self.queue.now_ms);
        assert_eq!(expired, before - self.locks.len());
    }

    /// Without further failures, members finish all records.
    fn finish(&mut self) {
        for _ in 0..10_000 {
            if self.queue.lag() == 0 && self.queue.delivery.is_idle() {
                break;
            }
            self.fetch(A);
            self.acknowledge(A);
            self.write();
            self.send_dead_letters();
            self.pass(5000);
        }
        self.queue.change_leader();
        assert_eq!(self.queue.lag(), 0);
        let records = self.queue.log.iter().filter(|it| it.is_deliverable).flat_map(|it| it.offsets.clone());
        for offset in records.filter(|offset| *offset >= self.log_start) {
            assert!(
                self.accepted.contains(&offset) || self.dead_letters.contains(&offset),
                "{offset} is lost"
            );
        }
    }
}

#[test]
fn records_have_one_owner_never_return_after_an_accept_and_all_finish() {
    for seed in 0..300 {
        println!("seed {seed}");
        let mut model = Model::new(seed);
        (0..500).for_each(|_| model.step());
        model.finish();
        assert!(model.confirmed.len() + model.dead_letters.len() > 10);
    }
}
