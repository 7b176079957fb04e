//! Offsets, and the administration of consumer groups.

use millrace_coordinator::{Commit, GroupKind, GroupState, Token};
use millrace_protocol::messages::list_groups::ListGroupsRequest;
use millrace_protocol::messages::offset_fetch::OffsetFetchRequestGroup;

use super::*;
use crate::support::commit;

const RETENTION_MS: i64 = 7 * 24 * 3_600_000;

fn commit_of(member: &str, epoch: i32, topic: char, index: i32) -> Commit {
    Commit {
        api_version: 9,
        topic_ids: vec![topic_id(topic)],
        ..commit("g", member, epoch, &[(&topic.to_string(), index, 7)])
    }
}

#[test]
fn an_old_epoch_commits_only_partitions_that_the_member_has_had_since_then() {
    let mut shard = stable_pair();
    for (member, epoch, index, expected) in [
        ("a", 3, 0, ErrorCode::NONE),
        ("a", 2, 0, ErrorCode::NONE),
        ("a", 1, 0, ErrorCode::STALE_MEMBER_EPOCH),
        ("a", 2, 3, ErrorCode::STALE_MEMBER_EPOCH),
        ("b", 2, 3, ErrorCode::STALE_MEMBER_EPOCH),
        ("a", 4, 0, ErrorCode::STALE_MEMBER_EPOCH),
        ("c", 3, 0, ErrorCode::UNKNOWN_MEMBER_ID),
        ("", -1, 0, ErrorCode::UNKNOWN_MEMBER_ID),
    ] {
        assert_eq!(
            shard.commit_request(commit_of(member, epoch, 't', index)),
            [expected],
            "{member} {epoch} {index}"
        );
        shard.restart();
    }
    let old = Commit { api_version: 8, ..commit_of("a", 3, 't', 0) };
    assert_eq!(shard.commit_request(old), [ErrorCode::UNSUPPORTED_VERSION]);
}

#[test]
fn a_transaction_cannot_commit_a_partition_that_its_member_has_lost() {
    let shard = stable_pair();
    let records = |member, epoch, index| {
        let outcome =
            shard.inner.commit_transactional(Token(0), commit_of(member, epoch, 't', index), shard.now());
        let Reply::Commit(response) = &outcome.replies[0].1 else { panic!("another reply") };
        (response.topics[0].partitions[0].error_code, outcome.records.len())
    };
    assert_eq!(records("a", 2, 0), (ErrorCode::NONE, 1));
    assert_eq!(records("", -1, 0), (ErrorCode::NONE, 1));
    assert_eq!(records("a", 2, 3), (ErrorCode::ILLEGAL_GENERATION, 0));
    assert_eq!(records("c", 3, 0), (ErrorCode::UNKNOWN_MEMBER_ID, 0));
}

#[test]
fn a_member_fetches_offsets_in_its_current_epoch() {
    let shard = stable_pair();
    let fetch = |member: Option<&str>, member_epoch| {
        let request = OffsetFetchRequestGroup {
            group_id: "g".into(),
            member_id: member.map(Into::into),
            member_epoch,
            topics: None,
        };
        shard.inner.fetch_offsets(&request).error_code
    };
    assert_eq!([fetch(None, -1), fetch(Some("a"), 3)], [ErrorCode::NONE; 2]);
    assert_eq!(fetch(Some("a"), 2), ErrorCode::STALE_MEMBER_EPOCH);
    assert_eq!(fetch(Some("c"), 3), ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn offsets_expire_unless_subscribed_and_then_the_empty_group() {
    let mut shard = stable_pair();
    for topic in ['t', 'u'] {
        shard.commit_request(commit_of("a", 3, topic, 0));
    }
    shard.wall_clock_offset_ms = RETENTION_MS;
    for _ in 0..30 {
        shard.advance(20_000);
        assert_eq!([shard.ask(beat("a", 3)), shard.ask(beat("b", 3))], ["3", "3"]);
    }
    let [group] = &shard.inner.summaries().collect::<Vec<_>>()[..] else { panic!("not one group") };
    assert_eq!((group.kind, group.state, group.members), (GroupKind::Consumer, GroupState::Stable, 2));
    assert_eq!(group.offsets.keys().map(|topic| &**topic).collect::<Vec<_>>(), ["t"]);
    shard.advance(600_000);
    shard.restart();
    assert_eq!(shard.inner.summaries().count(), 0);
    shard.compact(false);
    assert_eq!(shard.log, []);
}

#[test]
fn only_an_empty_group_is_deleted_and_nothing_of_it_remains() {
    let mut shard = shard();
    shard.ask(Request { subscribed_topic_regex: Some("t".into()), ..joining("a", "") });
    shard.commit_request(commit_of("a", 2, 't', 0));
    let delete = |shard: &mut TestShard| {
        let token = shard.send(Input::DeleteGroups(vec!["g".into()]));
        let Reply::DeleteGroups(results) = shard.reply(token) else { panic!("another reply") };
        results[0].error_code
    };
    let list = |shard: &TestShard, kind: &str, state: &str| {
        shard
            .inner
            .list_groups(&ListGroupsRequest {
                types_filter: vec![kind.into()],
                states_filter: vec![state.into()],
            })
            .len()
    };
    assert_eq!(
        [
            list(&shard, "Consumer", "stable"),
            list(&shard, "classic", "stable"),
            list(&shard, "consumer", "empty")
        ],
        [1, 0, 0]
    );
    assert_eq!(delete(&mut shard), ErrorCode::NON_EMPTY_GROUP);
    shard.ask(beat("a", -1));
    assert_eq!(shard.commit_request(commit_of("", -1, 't', 1)), [ErrorCode::NONE]);
    assert_eq!([list(&shard, "consumer", "empty"), list(&shard, "classic", "empty")], [1, 0]);
    assert_eq!([delete(&mut shard), delete(&mut shard)], [ErrorCode::NONE, ErrorCode::GROUP_ID_NOT_FOUND]);
    shard.compact(false);
    assert_eq!(shard.log, []);
    shard.restart();
}

/// Keeps member `a` in the group, and stores the topics of the group as the server does.
fn run_member(shard: &mut TestShard, epoch: &mut i32, minutes: i32) {
    for _ in 0..minutes * 6 {
        shard.advance(10_000);
        *epoch = shard.consumer_heartbeat(beat("a", *epoch)).member_epoch;
        for record in shard.inner.update_topics(shard.now()) {
            shard.inner.replay_topic(&record);
        }
    }
    assert!(*epoch > 0);
}

#[test]
fn only_a_group_without_commits_forgets_added_partitions_an_hour_after_the_last_growth() {
    for commits in [false, true] {
        let mut shard = shard();
        let mut epoch = shard.consumer_heartbeat(joining("a", "t")).member_epoch;
        if commits {
            assert_eq!(shard.commit_request(commit_of("a", epoch, 't', 0)), [ErrorCode::NONE]);
        }
        let mut added_after = |partitions, minutes| {
            shard.set_partitions('t', partitions);
            run_member(&mut shard, &mut epoch, minutes);
            shard.inner.positions_in(&shard.image, "g", "t").unwrap().describe().from_start
        };
        assert_eq!(added_after(4, 1), [0; 0]);
        assert_eq!(added_after(5, 59), [4]);
        assert_eq!(added_after(6, 59), [4, 5]);
        assert_eq!(added_after(6, 15), if commits { vec![4, 5] } else { vec![] });
        assert!(added_after(7, 59).contains(&6));
    }
}

#[test]
fn a_running_group_keeps_a_topic_without_commits_and_subscribers_for_the_retention_time() {
    let mut shard = TestShard::with(Settings { offsets_retention_ms: 3_600_000, ..Settings::default() });
    shard.set_partitions('t', 1);
    shard.set_partitions('u', 1);
    shard.ask(joining("b", "u"));
    let mut epoch = shard.consumer_heartbeat(joining("a", "t")).member_epoch;
    assert_eq!(shard.commit_request(commit_of("a", epoch, 't', 0)), [ErrorCode::NONE]);
    // The session of `b` ends.
    run_member(&mut shard, &mut epoch, 1);
    shard.set_partitions('u', 2);
    for (minutes, is_kept) in [(55, true), (20, false)] {
        run_member(&mut shard, &mut epoch, minutes);
        assert_eq!(shard.described().group_state, "Stable");
        assert_eq!(shard.inner.positions_in(&shard.image, "g", "u").unwrap().reads_from_start(1), is_kept);
    }
}
