//! A queue with a log and a coordinator, and stories about it.

mod differences;
mod known_bugs;
mod model;

use std::collections::BTreeMap;

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::read_share_group_state::StateBatch;

use super::AcknowledgeType::{Accept, Gap, Reject, Release, Renew};
use super::*;

const A: MemberNumber = MemberNumber(1);
const B: MemberNumber = MemberNumber(2);
const DEFAULTS: DeliverySettings = DeliverySettings {
    lock_duration_ms: 30_000,
    delivery_count_limit: 5,
    locks_max: 2000,
    backoff_ms: 0,
    allows_renewal: true,
    has_dead_letters: false,
};
const NOT_HELD: Result<(), ErrorCode> = Err(ErrorCode::INVALID_RECORD_STATE);

/// What a share coordinator stores. As in Kafka, the highest delivery count of an offset wins, and then the highest state.
#[derive(Debug, Default)]
struct Stored {
    start_offset: i64,
    /// Delivery count and state.
    offsets: BTreeMap<i64, (i16, i8)>,
}

impl Stored {
    fn write(&mut self, changes: &Changes) {
        self.start_offset = self.start_offset.max(changes.start_offset);
        for batch in &changes.state_batches {
            for offset in batch.first_offset..=batch.last_offset {
                let stored = self.offsets.entry(offset).or_default();
                *stored = (*stored).max((batch.delivery_count, batch.delivery_state));
            }
        }
        self.offsets = self.offsets.split_off(&self.start_offset);
    }

    fn batches(&self) -> Vec<StateBatch> {
        let mut batches: Vec<StateBatch> = Vec::new();
        for (&offset, &(count, state)) in &self.offsets {
            match batches.last_mut() {
                Some(last)
                    if (last.last_offset + 1, last.delivery_count, last.delivery_state)
                        == (offset, count, state) =>
                {
                    last.last_offset = offset;
                }
                _ => batches.push(stored(offset, offset, state, count)),
            }
        }
        batches
    }
}

fn stored(first_offset: i64, last_offset: i64, delivery_state: i8, delivery_count: i16) -> StateBatch {
    StateBatch { first_offset, last_offset, delivery_state, delivery_count }
}

struct Queue {
    delivery: Delivery,
    settings: DeliverySettings,
    log: Vec<LogBatch>,
    stored: Stored,
    now_ms: i64,
}

impl Queue {
    /// A log with batches of these sizes.
    fn new(sizes: &[i64]) -> Self {
        let delivery = Delivery::load(0, Vec::new(), &DEFAULTS);
        let mut queue =
            Self { delivery, settings: DEFAULTS, log: Vec::new(), stored: Stored::default(), now_ms: 0 };
        sizes.iter().for_each(|size| queue.append(*size, true));
        queue
    }

    fn end(&self) -> i64 {
        self.log.last().map_or(0, |batch| batch.offsets.end)
    }

    fn append(&mut self, size: i64, is_deliverable: bool) {
        self.log.push(LogBatch { offsets: self.end()..self.end() + size, is_deliverable, has_gaps: false });
    }

    /// The first offset, last offset and delivery count of each acquired range.
    fn fetch(&mut self, member: MemberNumber, records_max: usize) -> Vec<(i64, i64, i16)> {
        self.fetch_with(&FetchLimits { member, records_max, is_strict: false, is_first: true })
    }

    fn fetch_exactly(&mut self, member: MemberNumber, records_max: usize) -> Vec<(i64, i64, i16)> {
        self.fetch_with(&FetchLimits { member, records_max, is_strict: true, is_first: true })
    }

    fn fetch_with(&mut self, limits: &FetchLimits) -> Vec<(i64, i64, i16)> {
        self.delivery.next_offset(&self.settings).map(|from| self.fetch_at(from, limits)).unwrap_or_default()
    }

    fn fetch_at(&mut self, from: i64, limits: &FetchLimits) -> Vec<(i64, i64, i16)> {
        let batches = self.log[self.log.partition_point(|batch| batch.offsets.end <= from)..].iter().cloned();
        let acquired = self.delivery.acquire(from, batches, limits, &self.settings, self.now_ms);
        acquired.ranges.iter().map(|it| (it.first_offset, it.last_offset, it.delivery_count)).collect()
    }

    fn ack(
        &mut self,
        member: MemberNumber,
        first: i64,
        last: i64,
        kind: AcknowledgeType,
    ) -> Result<(), ErrorCode> {
        self.ack_each(member, first, last, &[kind as i8])
    }

    fn ack_each(
        &mut self,
        member: MemberNumber,
        first: i64,
        last: i64,
        types: &[i8],
    ) -> Result<(), ErrorCode> {
        let mut parsed = Acknowledgements::default();
        let added = parsed.add(first, last, types, true);
        let applied =
            added.and_then(|()| self.delivery.acknowledge(member, &parsed, &self.settings, self.now_ms));
        applied.map(drop).map_err(|error| error.code)
    }

    fn leave(&mut self, member: MemberNumber) {
        self.delivery.release_member(member, &self.settings, self.now_ms);
    }

    /// Returns the number of expired locks.
    fn pass(&mut self, ms: i64) -> usize {
        self.now_ms += ms;
        self.delivery.expire(&self.settings, self.now_ms)
    }

    fn write(&mut self) -> Changes {
        let changes = self.delivery.take_changes().unwrap();
        self.stored.write(&changes);
        self.delivery.committed();
        changes
    }

    fn load(&mut self, start_offset: i64, batches: Vec<StateBatch>) {
        self.delivery = Delivery::load(start_offset, batches, &self.settings);
    }

    fn change_leader(&mut self) {
        self.load(self.stored.start_offset, self.stored.batches());
    }

    fn lag(&self) -> i64 {
        self.delivery.lag(self.end())
    }

    fn dead_letters(&self) -> Vec<(i64, i16, bool)> {
        self.delivery.dead_letters().map(|it| (it.offset, it.delivery_count, it.is_rejected)).collect()
    }
}

#[test]
fn members_share_a_partition_and_the_start_offset_follows_the_slowest() {
    let mut queue = Queue::new(&[5, 5, 5]);
    assert_eq!((queue.fetch(A, 5), queue.fetch(B, 5)), (vec![(0, 4, 1)], vec![(5, 9, 1)]));
    assert_eq!((queue.delivery.has_changes(), queue.delivery.acquired(), queue.lag()), (false, 10, 15));
    queue.ack(B, 5, 9, Accept).unwrap();
    let changes = queue.write();
    assert_eq!((changes.start_offset, changes.delivery_complete_count, queue.lag()), (0, 5, 10));
    queue.ack(A, 0, 4, Accept).unwrap();
    assert_eq!(
        queue.write(),
        Changes { start_offset: 10, delivery_complete_count: 0, state_batches: Vec::new() }
    );
    assert!(queue.delivery.is_idle());
}

#[test]
fn released_records_come_before_new_ones_and_keep_their_count_after_a_failover() {
    let mut queue = Queue::new(&[4, 2]);
    queue.fetch(A, 4);
    queue.ack_each(A, 0, 3, &[Accept, Release, Reject, Gap].map(|kind| kind as i8)).unwrap();
    assert_eq!(queue.fetch(B, 10), [(1, 1, 2), (4, 5, 1)]);
    queue.write();
    queue.change_leader();
    assert_eq!(queue.fetch(A, 10), [(1, 1, 2), (4, 5, 1)]);
}

#[test]
fn acknowledgements_with_a_record_of_another_member_change_nothing() {
    let mut queue = Queue::new(&[2, 2, 2]);
    assert_eq!(queue.ack(A, 0, 0, Accept), NOT_HELD);
    queue.fetch(A, 2);
    queue.fetch(B, 2);
    assert_eq!(queue.ack(A, 0, 2, Accept), NOT_HELD);
    assert_eq!(queue.ack(B, 2, i64::MAX - 1, Accept), Err(ErrorCode::INVALID_REQUEST));
    assert_eq!((queue.delivery.acquired(), queue.delivery.has_changes()), (4, false));
    queue.ack(B, 2, 3, Accept).unwrap();
    assert_eq!(queue.ack(B, 2, 3, Accept), NOT_HELD);
    queue.ack(A, 0, 1, Accept).unwrap();
    assert_eq!(queue.ack(A, 0, 3, Release), Ok(()), "offsets before the start offset are ignored");
    assert_eq!(queue.fetch(A, 10), [(4, 5, 1)]);
}

#[test]
fn malformed_acknowledgements_are_invalid_requests() {
    let alternating = [1, 2].repeat(50_001);
    let cases: [(i64, i64, &[i8]); 10] = [
        (9, 9, &[1]),
        (11, 10, &[1]),
        (i64::MIN, 10, &[1]),
        (10, i64::MAX, &[1]),
        (10, 10, &[]),
        (10, 12, &[1, 1]),
        (10, 10, &[5]),
        (10, 10, &[-1]),
        (10, 10, &[4]),
        (10, 100_011, &alternating),
    ];
    for (first, last, types) in cases {
        let mut parsed = Acknowledgements::default();
        parsed.add(0, 9, &[1], false).unwrap();
        let code = parsed.add(first, last, types, false).map_err(|error| error.code);
        assert_eq!(code, Err(ErrorCode::INVALID_REQUEST), "{first} {last}");
    }
}

#[test]
fn a_renewal_extends_one_lock_and_is_not_stored() {
    let mut queue = Queue::new(&[2]);
    queue.fetch(A, 2);
    assert_eq!(queue.pass(29_999), 0);
    queue.ack(A, 1, 1, Renew).unwrap();
    assert!(!queue.delivery.has_changes());
    assert_eq!((queue.pass(1), queue.delivery.next_deadline_ms()), (1, 59_999));
    assert_eq!(queue.fetch(B, 2), [(0, 0, 2)]);
    queue.settings.allows_renewal = false;
    assert_eq!(queue.ack(A, 1, 1, Renew), NOT_HELD);
    queue.ack(A, 1, 1, Accept).unwrap();
}

#[test]
fn a_dead_letter_follows_the_write_of_its_state_and_holds_back_the_start_offset() {
    let mut queue = Queue::new(&[2]);
    queue.settings = DeliverySettings { has_dead_letters: true, delivery_count_limit: 2, ..DEFAULTS };
    queue.fetch(A, 2);
    queue.ack_each(A, 0, 1, &[Reject as i8, Release as i8]).unwrap();
    let in_flight = queue.delivery.take_changes().unwrap();
    assert_eq!(queue.fetch(A, 2), [(1, 1, 2)]);
    assert_eq!((queue.pass(30_000), queue.dead_letters()), (1, Vec::new()));
    queue.stored.write(&in_flight);
    queue.delivery.committed();
    assert_eq!(queue.dead_letters(), [(0, 1, true)]);
    assert_eq!(queue.write().start_offset, 0);
    assert_eq!(queue.dead_letters(), [(0, 1, true), (1, 2, false)]);
    let sent: Vec<_> = queue.delivery.dead_letters().collect();
    queue.delivery.archived(&sent);
    assert_eq!((queue.write().start_offset, queue.lag()), (2, 0));
}

#[test]
fn markers_and_aborted_batches_finish_without_a_member() {
    let mut queue = Queue::new(&[]);
    [(3, false), (1, false), (2, true), (1, false)]
        .into_iter()
        .for_each(|(size, is_data)| queue.append(size, is_data));
    assert_eq!(queue.fetch(A, 2), [(4, 5, 1)]);
    assert_eq!((queue.write().start_offset, queue.lag()), (4, 2));
    queue.ack_each(A, 3, 6, &[0, 1, 1, 0]).unwrap();
    assert_eq!((queue.write().start_offset, queue.lag()), (7, 0));
}

#[test]
fn a_record_that_retention_deletes_can_still_be_rejected_but_is_not_delivered_again() {
    let mut queue = Queue::new(&[3, 3, 3]);
    queue.settings.has_dead_letters = true;
    queue.fetch(A, 3);
    queue.ack(A, 0, 0, Release).unwrap();
    queue.delivery.skip(0..7);
    queue.ack_each(A, 1, 2, &[Reject as i8, Release as i8]).unwrap();
    queue.delivery.skip(0..7);
    assert_eq!(queue.fetch(B, 10), [(7, 8, 1)]);
    queue.write();
    assert_eq!((queue.dead_letters(), queue.lag()), (vec![(1, 1, true)], 3));
}
