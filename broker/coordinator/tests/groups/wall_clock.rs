//! Changes of the wall clock: they affect timestamps in records but no deadlines.

use millrace_coordinator::{GroupRecord, Settings};
use millrace_protocol::ErrorCode;

use super::support::{Join, TestShard};

const DAY_MS: i64 = 24 * 3_600_000;

#[test]
fn session_timeouts_ignore_the_wall_clock() {
    for jump_ms in [DAY_MS, -DAY_MS] {
        let mut shard = TestShard::new();
        let (leader, follower) = shard.stable_pair(&Join::new());
        shard.wall_clock_offset_ms = jump_ms;
        shard.advance(9_999);
        assert_eq!(shard.members(), 2, "after a jump of {jump_ms} ms");
        assert_eq!(shard.heartbeat(&leader, 2), ErrorCode::NONE);
        shard.wall_clock_offset_ms = 0;
        shard.advance(1);
        // The silent member is removed, and the other one has to rejoin.
        assert_eq!(shard.heartbeat(&follower, 2), ErrorCode::UNKNOWN_MEMBER_ID);
        assert_eq!(shard.heartbeat(&leader, 2), ErrorCode::REBALANCE_IN_PROGRESS);
    }
}

#[test]
fn rebalance_timeouts_ignore_the_wall_clock() {
    for jump_ms in [DAY_MS, -DAY_MS] {
        let mut shard = TestShard::new();
        // The session timeout is longer than the rebalance timeout of 30 seconds.
        let (leader, _) = shard.stable_pair(&Join::new().session_timeout(60_000));
        let waiting = shard.join(Join::new().session_timeout(60_000).member(&leader));
        shard.join(Join::new().session_timeout(60_000));
        shard.wall_clock_offset_ms = jump_ms;
        shard.advance(29_999);
        assert!(shard.is_waiting(waiting), "after a jump of {jump_ms} ms");
        shard.advance(1);
        assert_eq!(shard.join_response(waiting).generation_id, 3);
        assert_eq!(shard.members(), 2, "the late member was removed");
    }
}

#[test]
fn expiry_checks_ignore_the_wall_clock() {
    let settings = Settings { offsets_retention_check_interval_ms: 60_000, ..Settings::default() };
    let mut shard = TestShard::with(settings);
    assert_eq!(shard.commit_offset("alone", "", -1, 1), ErrorCode::NONE);
    // Set back: commits with a future timestamp do not expire.
    shard.wall_clock_offset_ms = -DAY_MS;
    let due_ms = shard.inner.next_deadline_ms().unwrap();
    assert_eq!(due_ms, shard.now_ms + 60_000);
    shard.advance(60_000);
    assert_eq!(shard.inner.next_deadline_ms(), Some(due_ms + 60_000));
    assert!(shard.inner.committed_state().offsets("alone").is_some());
}

#[test]
fn offsets_expire_by_the_earliest_time_that_may_be_right() {
    let settings = Settings { offsets_retention_check_interval_ms: 60_000, ..Settings::default() };
    let mut shard = TestShard::with(settings);
    assert_eq!(shard.commit_offset("alone", "", -1, 1), ErrorCode::NONE);
    shard.wall_clock_offset_ms = 30 * DAY_MS;
    for (uncertainty_ms, is_kept) in [(i64::MAX, true), (30 * DAY_MS, true), (0, false)] {
        shard.inner.set_clock_uncertainty_ms(uncertainty_ms);
        shard.advance(60_000);
        let offsets = shard.inner.committed_state().offsets("alone");
        assert_eq!(offsets.is_some(), is_kept, "with an uncertainty of {uncertainty_ms} ms");
    }
}

#[test]
fn record_timestamps_use_the_wall_clock() {
    let mut shard = TestShard::new();
    shard.wall_clock_offset_ms = DAY_MS;
    assert_eq!(shard.commit_offset("alone", "", -1, 1), ErrorCode::NONE);
    let Some(GroupRecord::OffsetCommit(_, Some(value))) = shard.log.last() else { panic!("{:?}", shard.log) };
    assert_eq!(value.commit_timestamp, shard.now_ms + DAY_MS);
    shard.stable_pair(&Join::new());
    assert_eq!(shard.last_metadata().current_state_timestamp, shard.now_ms + DAY_MS);
}
