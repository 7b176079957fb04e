//! Followers that fetch while the leader deletes the segments that are in the object store.

use std::sync::Barrier;

use millrace_log::config::TieringConfig;

use super::*;

const RECORDS: i64 = 500;

/// A new follower fetches while another thread deletes all local records. Returns the errors in its next response.
fn errors_of_a_new_follower() -> Vec<ErrorCode> {
    let fixture = Fixture::new();
    fixture.partitions.remote_cache().enable(1 << 26);
    let mut tiered = replica(Uuid([1; 16]), 0);
    tiered.leadership.is_replicated = true;
    tiered.state = PartitionState { replicas: vec![1, 2], isr: vec![1], ..PartitionState::default() };
    Arc::make_mut(&mut tiered.config).tiering = Some(TieringConfig { local_ms: 0, local_bytes: 0 });
    assert!(fixture.partitions.apply(&[tiered]).is_empty());
    (0..RECORDS).for_each(|_| append(&fixture, 0));
    let partition = fixture.partitions.leader("t", 0).unwrap();
    partition.log().roll(0).unwrap();

    let fetch = |request| fixture.fetch_of(Some(FOLLOWER), BY_NAME, &request).read_again().response;
    let (session_id, mut epochs) = (fetch(request(Uuid::ZERO, 0, &[0])).session_id, 1..);
    let mut fetch_again =
        || fetch(FetchRequest { session_id, ..request(Uuid::ZERO, epochs.next().unwrap(), &[]) });
    let started = Barrier::new(2);
    std::thread::scope(|scope| {
        let deletion = scope.spawn(|| {
            started.wait();
            assert!(partition.log().delete_tiered(0..RECORDS, 0, 0).unwrap());
        });
        started.wait();
        while !deletion.is_finished() {
            fetch_again();
        }
    });
    fetch_again().responses.iter().flat_map(|topic| &topic.partitions).map(|data| data.error_code).collect()
}

/// The leader verifies the records after it has checked that they are local, so most deletions come between that check and the read.
#[test]
fn a_follower_of_an_idle_partition_learns_that_its_records_have_moved() {
    for _ in 0..20 {
        assert_eq!(errors_of_a_new_follower(), [ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE]);
    }
}
