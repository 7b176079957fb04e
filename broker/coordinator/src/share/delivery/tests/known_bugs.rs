//! Situations that Kafka or its clients have handled wrongly.

use super::*;

#[test]
fn holes_between_loaded_ranges_are_available_kafka_18494() {
    let mut queue = Queue::new(&[40]);
    queue.load(10, vec![stored(15, 19, 2, 1), stored(25, 29, 0, 1), stored(30, 34, 4, 1)]);
    assert_eq!((queue.delivery.progress(), queue.lag()), ((10, 10), 20));
    assert_eq!(queue.fetch(A, 100), [(10, 14, 1), (20, 24, 1), (25, 29, 2), (35, 39, 1)]);
    queue.ack(A, 10, 14, Accept).unwrap();
    assert_eq!(queue.delivery.start_offset(), 20);
}

#[test]
fn a_batch_that_overlaps_loaded_ranges_or_the_start_offset_is_acquired_once_kafka_19632_19954() {
    let mut queue = Queue::new(&[21, 10]);
    queue.load(5, vec![stored(15, 25, 0, 1), stored(3, 6, 2, 1), stored(24, 27, 0, 1)]);
    assert_eq!(queue.fetch_exactly(A, 1), [(7, 7, 1)]);
    assert_eq!(queue.fetch(B, 100), [(8, 14, 1), (15, 27, 2), (28, 30, 1)]);
    // Another fetch has read the same batches meanwhile.
    assert_eq!(
        queue.fetch_at(7, &FetchLimits { member: A, records_max: 100, is_strict: false, is_first: true }),
        []
    );
}

#[test]
fn released_records_are_delivered_at_the_lock_limit_kafka_19808() {
    let mut queue = Queue::new(&[60, 60, 60]);
    queue.settings.locks_max = 100;
    assert_eq!((queue.fetch(A, 500), queue.fetch(B, 500)), (vec![(0, 99, 1)], Vec::new()));
    queue.ack(A, 20, 20, Release).unwrap();
    queue.ack(A, 70, 71, Release).unwrap();
    // The response has room for the first batch only.
    let later = queue.log.split_off(1);
    assert_eq!(queue.fetch(B, 500), [(20, 20, 2)]);
    queue.log.extend(later);
    assert_eq!((queue.fetch(B, 500), queue.delivery.acquired()), (vec![(70, 71, 2)], 100));
}

#[test]
fn a_hole_does_not_hide_released_records_at_the_lock_limit() {
    let mut queue = Queue::new(&[200]);
    queue.settings.locks_max = 100;
    queue.load(0, vec![stored(5, 54, 0, 1), stored(60, 109, 0, 1)]);
    assert_eq!(queue.fetch(A, 500), [(5, 54, 2), (60, 109, 2)]);
    queue.ack(A, 5, 11, Accept).unwrap();
    assert_eq!(queue.fetch(A, 500), [(0, 4, 1), (55, 56, 1)]);
}

#[test]
fn released_records_that_compaction_has_removed_are_finished_kafka_17351() {
    let mut queue = Queue::new(&[5, 5, 5]);
    queue.fetch(A, 10);
    queue.leave(A);
    queue.log.remove(0);
    assert_eq!(queue.fetch(B, 100), [(5, 9, 2), (10, 14, 1)]);
    assert_eq!(queue.write().start_offset, 5);
}

#[test]
fn a_member_that_leaves_releases_only_its_part_of_a_batch_kafka_19953() {
    let mut queue = Queue::new(&[9]);
    for member in [A, B, A] {
        queue.fetch_exactly(member, 3);
    }
    queue.leave(A);
    assert_eq!(queue.fetch(MemberNumber(3), 100), [(0, 2, 2), (6, 8, 2)]);
    queue.ack(B, 3, 5, Accept).unwrap();
}

#[test]
fn a_record_that_crashes_members_is_given_up_alone_kafka_19972_17541() {
    let mut queue = Queue::new(&[8]);
    queue.settings.has_dead_letters = true;
    let mut fetched = Vec::new();
    while let [(first, last, count)] = queue.fetch(A, 500)[..] {
        fetched.push((first, last, count));
        if (first..=last).contains(&2) {
            queue.leave(A);
        } else {
            queue.ack(A, first, last, Accept).unwrap();
        }
    }
    assert_eq!(fetched[..4], [(0, 7, 1), (0, 7, 2), (0, 7, 3), (0, 3, 4)]);
    assert_eq!(fetched[4..], [(0, 0, 5), (1, 1, 5), (2, 2, 5), (3, 3, 5), (4, 7, 4)]);
    queue.write();
    assert_eq!((queue.dead_letters(), queue.lag()), (vec![(2, 5, false)], 1));
}

#[test]
fn a_last_attempt_is_not_mixed_with_other_records_or_partitions() {
    let mut queue = Queue::new(&[3]);
    queue.load(0, vec![stored(1, 1, 0, 4)]);
    assert_eq!(queue.fetch(A, 500), [(0, 0, 1)]);
    assert_eq!(
        queue.fetch_with(&FetchLimits { member: A, records_max: 9, is_strict: false, is_first: false }),
        []
    );
    assert_eq!((queue.fetch(A, 500), queue.fetch(A, 500)), (vec![(1, 1, 5)], vec![(2, 2, 1)]));
}

#[test]
fn an_acknowledgement_after_the_end_of_its_lock_is_refused_librdkafka_5393() {
    let mut queue = Queue::new(&[2]);
    queue.fetch(A, 2);
    assert_eq!((queue.pass(30_000), queue.ack(A, 0, 1, Accept)), (2, NOT_HELD));
    assert_eq!((queue.fetch(B, 2), queue.ack(A, 0, 1, Accept)), (vec![(0, 1, 2)], NOT_HELD));
    queue.ack(B, 0, 1, Accept).unwrap();
}

#[test]
fn a_new_leader_sends_the_dead_letters_of_the_old_one_kafka_20672() {
    let mut queue = Queue::new(&[6]);
    queue.load(0, vec![stored(1, 1, 3, 1), stored(3, 3, 3, 5)]);
    assert_eq!(queue.dead_letters(), [(1, 1, true), (3, 5, false)]);
    assert!(!queue.delivery.is_idle());
    assert_eq!(queue.fetch(A, 10), [(0, 0, 1), (2, 2, 1), (4, 5, 1)]);
}

#[test]
fn acknowledgements_of_deleted_records_do_not_move_the_start_offset_back_kafka_19859() {
    let mut queue = Queue::new(&[10]);
    queue.fetch_exactly(A, 4);
    queue.delivery.skip(0..7);
    queue.ack(A, 0, 1, Accept).unwrap();
    assert_eq!(queue.write().start_offset, 2);
    queue.ack(A, 2, 3, Accept).unwrap();
    assert_eq!(queue.write().start_offset, 7);
    queue.ack(A, 0, 3, Release).unwrap();
    assert_eq!((queue.delivery.start_offset(), queue.fetch(B, 10)), (7, vec![(7, 9, 1)]));
}

#[test]
fn expiry_and_retention_during_a_write_bring_no_record_back_kafka_19476() {
    let mut queue = Queue::new(&[3]);
    queue.fetch(A, 3);
    queue.ack(A, 0, 0, Release).unwrap();
    queue.ack(A, 2, 2, Accept).unwrap();
    let in_flight = queue.delivery.take_changes().unwrap();
    queue.delivery.skip(0..1);
    assert_eq!(queue.pass(30_000), 1);
    queue.stored.write(&in_flight);
    queue.delivery.committed();
    assert_eq!(queue.fetch(B, 10), [(1, 1, 2)]);
    queue.write();
    queue.change_leader();
    assert_eq!(queue.fetch(B, 10), [(1, 1, 2)]);
}

#[test]
fn records_without_attempts_take_no_locks_from_a_new_leader_nats_4427_kafka_17210() {
    let mut queue = Queue::new(&[1, 99, 200]);
    queue.settings = DeliverySettings { locks_max: 100, delivery_count_limit: 2, ..DEFAULTS };
    queue.fetch(A, 1);
    for count in 1..=2 {
        assert_eq!(queue.fetch(B, 500), [(1, 99, count)]);
        queue.leave(B);
    }
    queue.write();
    queue.change_leader();
    assert_eq!(queue.fetch(B, 500), [(0, 0, 1), (100, 198, 1)]);
}

#[test]
fn delivery_continues_with_more_unfinished_records_than_locks_nats_4112_6093() {
    let mut queue = Queue::new(&[200, 200]);
    queue.fetch(A, 200);
    queue.settings.locks_max = 100;
    assert_eq!((queue.pass(30_000), queue.delivery.acquired()), (200, 0));
    assert_eq!(queue.fetch(B, 500), [(0, 99, 2)]);
    queue.ack(B, 0, 99, Accept).unwrap();
    assert_eq!(queue.fetch(B, 500), [(100, 199, 2)]);
    queue.ack(B, 100, 100, Accept).unwrap();
    assert_eq!(queue.fetch(B, 500), [(200, 200, 1)]);
}
