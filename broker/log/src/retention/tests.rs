//! A row for each mechanism of retention.

use super::Age::{SinceArrival, SinceTimestamp};
use super::RetentionMode::{DefaultWithQueue, Forever, Restored, Stated, StatedWithQueue};
use super::*;

const NONE: i64 = i64::MAX;

#[test]
fn settings_decide_who_deletes_which_records() {
    let stated = RetentionSettings { ms: Some(5), is_default: false, has_queue: false, is_restored: false };
    let default = RetentionSettings { ms: Some(DEFAULT_MS), is_default: true, ..stated };
    let endless = |settings| RetentionSettings { ms: None, ..settings };
    let queue = |settings| RetentionSettings { has_queue: true, ..settings };
    let restored = |settings| RetentionSettings { is_restored: true, ..settings };
    let (short, week) = (Some(SinceTimestamp(5)), Some(SinceArrival(DEFAULT_MS)));

    // The ages are those for any replica, for one on a full disk, and for the leader. The queue starts at offset 3.
    for (settings, mode, ages, protected_from) in [
        (stated, Stated(5), [short, short, None], NONE),
        (queue(stated), StatedWithQueue(5), [None, None, short], 3),
        (default, RetentionMode::Default, [None, week, week], NONE),
        (queue(default), DefaultWithQueue, [None, None, week], 3),
        (endless(stated), Forever, [None; 3], 0),
        (endless(queue(stated)), Forever, [None; 3], 0),
        (endless(default), Forever, [None; 3], 0),
        (restored(stated), Restored(Some(5)), [None; 3], 0),
        (restored(queue(default)), Restored(Some(DEFAULT_MS)), [None; 3], 0),
        (restored(endless(stated)), Restored(None), [None; 3], 0),
    ] {
        assert_eq!(RetentionMode::resolve(settings), mode);
        assert_eq!([mode.replica_age(false), mode.replica_age(true), mode.leader_age()], ages, "{mode:?}");
        assert_eq!((mode.ms(), mode.protected_from(Some(3))), (settings.ms, protected_from), "{mode:?}");
    }
    let modes = [Stated(5), RetentionMode::Default, DefaultWithQueue, Restored(Some(5))];
    assert_eq!(modes.map(RetentionMode::unwatched_ms), [Some(5), Some(GROUPS_WAIT_MAX_MS), None, None]);
    assert_eq!([None, Some(-1)].map(|start| DefaultWithQueue.protected_from(start)), [0, 0]);
}

fn present(offset: i64) -> Readers {
    Readers { present_from: offset, ..Readers::NONE }
}

fn absent(offset: i64) -> Readers {
    Readers { absent_from: offset, ..Readers::NONE }
}

#[test]
fn the_leader_waits_for_groups_within_a_limit_and_for_queues_without() {
    let queue = |offset| Readers { queues_from: offset, ..present(offset) };
    for (readers, start) in [
        (Readers::NONE, 20),
        (present(25), 20),
        (present(15), 15),
        (present(5), 10),
        (absent(15), 15),
        (absent(5), 10),
        (queue(15), 15),
        (queue(5), 5),
        (Readers { absent_from: 12, ..queue(15) }, 12),
        (Readers { present_from: 2, ..queue(5) }, 5),
    ] {
        assert_eq!(Expired { due: 20, overdue: 10 }.unneeded_before(readers), start, "{readers:?}");
    }
}

/// A log with one record in each segment. The first `due` segments have expired.
fn log(readers: Readers, due: i64, first_ms: i64, sizes: &[i64]) -> OldRecords {
    let segments = (1..).zip(sizes).map(|(end_offset, bytes)| OldSegment {
        end_offset,
        bytes: *bytes,
        timestamp_ms: first_ms + 10 * end_offset,
        is_due: end_offset <= due,
    });
    OldRecords { segments: segments.collect(), readers }
}

#[test]
fn a_filling_disk_takes_only_what_it_needs() {
    let waiting = |readers, sizes: &[i64]| log(readers, NONE, 0, sizes);
    let arrived = |readers, first_ms, sizes: &[i64]| log(readers, 0, first_ms, sizes);
    let (jobs, backlog) = (waiting(present(0), &[1]), waiting(present(0), &[20; 10]));
    let (unread, unneeded) = (present(0), Readers::NONE);

    // The disk has 1,000 bytes, and is full at 999. The result is the number of segments that each log loses.
    for (case, used_bytes, logs, lost) in [
        ("not above 80%", 800, vec![backlog.clone()], vec![0]),
        ("others fill the disk", 950, vec![jobs.clone(), waiting(unread, &[11])], vec![0, 0]),
        ("down to 80%", 830, vec![backlog.clone()], vec![2]),
        ("down to a quarter of the free space", 950, vec![waiting(unread, &[10; 5])], vec![3]),
        ("the largest backlog first", 900, vec![jobs.clone(), backlog.clone()], vec![0, 5]),
        ("absent readers first", 830, vec![backlog.clone(), waiting(absent(0), &[20; 3])], vec![0, 2]),
        (
            "read records first",
            830,
            vec![waiting(absent(0), &[50]), waiting(present(2), &[20; 3])],
            vec![0, 2],
        ),
        ("a full disk takes all", 999, vec![jobs.clone(), backlog.clone()], vec![1, 10]),
        ("an arrival counts up to 90%", 900, vec![arrived(unneeded, 0, &[100; 5])], vec![0]),
        ("a small backfill stays", 960, vec![arrived(unneeded, 0, &[10])], vec![0]),
        (
            "oldest first",
            950,
            vec![arrived(unneeded, 15, &[20; 5]), arrived(unneeded, 0, &[20; 5])],
            vec![1, 2],
        ),
        (
            "unread records last",
            950,
            vec![arrived(unneeded, 15, &[20; 5]), arrived(unread, 0, &[20; 5])],
            vec![3, 0],
        ),
        (
            "expired records before those",
            920,
            vec![arrived(unneeded, 0, &[100]), backlog.clone()],
            vec![0, 6],
        ),
        ("both in one log", 950, vec![log(unread, 1, 0, &[1, 30, 30, 30]), jobs.clone()], vec![3, 0]),
        ("a full disk keeps most of a restore", 999, vec![arrived(unneeded, 0, &[50; 10])], vec![2]),
    ] {
        let disk = DiskUsage { size_bytes: 1000, free_bytes: 1000 - used_bytes, is_full: used_bytes == 999 };
        let starts = give_way(disk, &logs).into_iter().map(|start| start.unwrap_or(0));
        assert_eq!(Vec::from_iter(starts), lost, "{case}");
    }
}
