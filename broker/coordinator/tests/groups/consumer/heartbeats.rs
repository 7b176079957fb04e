//! Epochs, reconciliation, static members and timeouts.

use super::*;

#[test]
fn a_partition_moves_only_after_its_owner_has_released_it() {
    let mut shard = shard();
    assert_eq!(shard.ask(joining("a", "t")), "2: t0 t1 t2 t3");
    assert_eq!(shard.ask(joining("b", "t")), "3: ");
    assert_eq!(shard.described().group_state, "Reconciling");
    assert_eq!(shard.ask(beat("a", 2)), "2: t0 t1");
    assert_eq!(shard.ask(beat("b", 3)), "3", "KAFKA-16147: a is still revoking them");
    assert_eq!(shard.ask(beat("a", 2)), "2");
    assert_eq!(shard.ask(owning("a", 2, "t0 t1 t2")), "2");
    assert_eq!(shard.ask(beat("b", 3)), "3");
    assert_eq!(shard.ask(owning("a", 2, "t0 t1")), "3");
    assert_eq!(shard.ask(beat("b", 3)), "3: t2 t3");
}

#[test]
fn heartbeats_of_a_stable_group_write_nothing() {
    let mut shard = stable_pair();
    let records = shard.log.len();
    shard.set_partitions('v', 1);
    assert_eq!([shard.ask(beat("a", 3)), shard.ask(owning("b", 3, "t2 t3"))], ["3", "3"]);
    assert_eq!(shard.log.len(), records);
}

/// KAFKA-19449.
#[test]
fn a_partition_returns_to_the_member_that_is_revoking_it() {
    let mut shard = shard();
    shard.ask(joining("a", "t"));
    shard.ask(joining("b", "t"));
    assert_eq!(shard.ask(beat("a", 2)), "2: t0 t1");
    assert_eq!(shard.ask(beat("b", -1)), "-1");
    assert_eq!(shard.ask(owning("a", 2, "t0 t1")), "4: t0 t1 t2 t3");
    assert_eq!(shard.described().group_state, "Stable");
}

#[test]
fn the_previous_epoch_is_accepted_after_a_lost_response() {
    let mut shard = stable_pair();
    shard.ask(beat("b", -1));
    assert_eq!(shard.ask(beat("a", 3)), "4: t0 t1 t2 t3");
    for fenced in [beat("a", 3), owning("a", 3, "t0 u0"), owning("a", 2, "t0"), owning("a", 5, "t0")] {
        assert_eq!(shard.ask(fenced), "FENCED_MEMBER_EPOCH");
    }
    let full = Request { member_epoch: 3, topic_partitions: owned(&parse("t0 t1")), ..joining("a", "t") };
    assert_eq!(shard.ask(full), "4: t0 t1 t2 t3", "a full request gets a full response");
    assert_eq!(shard.ask(joining("a", "t")), "4: t0 t1 t2 t3", "a fenced member starts again");
    assert_eq!(shard.ask(beat("b", 3)), "UNKNOWN_MEMBER_ID");
}

#[test]
fn a_static_member_returns_to_its_partitions_without_a_rebalance() {
    let mut shard = shard();
    assert_eq!(shard.ask(instance("i", joining("a", "t"))), "2: t0 t1 t2 t3");
    assert_eq!(shard.ask(instance("i", joining("b", "t"))), "UNRELEASED_INSTANCE_ID");
    assert_eq!(shard.ask(instance("i", beat("a", -2))), "-2");
    shard.restart();
    assert_eq!(shard.ask(instance("i", joining("b", "t"))), "2: t0 t1 t2 t3");
    assert_eq!(shard.ask(instance("i", beat("a", 2))), "FENCED_INSTANCE_ID");
    assert_eq!(shard.ask(instance("j", beat("b", 2))), "UNKNOWN_MEMBER_ID");
    assert_eq!(shard.ask(instance("i", beat("b", -1))), "-1");
    assert_eq!(shard.described().group_state, "Empty");
}

#[test]
fn a_static_member_can_repeat_its_first_heartbeat_but_no_other_member_can() {
    let mut shard = shard();
    for _ in 0..2 {
        assert_eq!(shard.ask(instance("i", joining("a", "t"))), "2: t0 t1 t2 t3");
        assert_eq!(shard.ask(instance("i", joining("b", "t"))), "UNRELEASED_INSTANCE_ID");
    }
    shard.advance(SESSION_MS);
    assert_eq!(shard.described().group_state, "Empty");
}

#[test]
fn the_partitions_of_an_absent_static_member_wait_for_its_session_timeout() {
    let mut shard = shard();
    shard.ask(instance("i", joining("a", "t")));
    shard.ask(instance("i", beat("a", -2)));
    assert_eq!(shard.ask(joining("b", "t")), "3: ");
    shard.advance(SESSION_MS - 4000);
    assert_eq!(shard.ask(beat("b", 3)), "3");
    assert_eq!(shard.ask(beat("b", 3)), "4: t0 t1 t2 t3");
}

#[test]
fn a_member_that_keeps_revoked_partitions_is_removed_also_after_a_restart() {
    for restarts in [false, true] {
        let mut shard = shard();
        shard.ask(joining("a", "t"));
        shard.ask(joining("b", "t"));
        assert_eq!(shard.ask(beat("a", 2)), "2: t0 t1");
        if restarts {
            shard.restart();
        }
        shard.advance(i64::from(REBALANCE_MS) - 2000);
        assert_eq!(shard.ask(beat("a", 2)), "2");
        assert_eq!(shard.ask(beat("a", 2)), "UNKNOWN_MEMBER_ID");
        assert_eq!(shard.ask(beat("b", 3)), "4: t0 t1 t2 t3");
    }
}

#[test]
fn a_group_has_its_own_session_timeout_and_intervals() {
    let mut shard = shard();
    assert_eq!(shard.consumer_heartbeat(joining("a", "t")).heartbeat_interval_ms, 5000);
    assert_eq!(
        summary(&shard.consumer_heartbeat(joining("b", "t"))),
        "2: ",
        "the last assignment is too recent"
    );
    assert_eq!(shard.described().group_state, "Assigning");
    shard.configure_group("consumer.assignment.interval.ms", "0");
    shard.configure_group("consumer.heartbeat.interval.ms", "7000");
    shard.configure_group("consumer.session.timeout.ms", "60000");
    let response = shard.consumer_heartbeat(beat("b", 2));
    assert_eq!((response.member_epoch, response.heartbeat_interval_ms), (3, 7000));
    shard.advance(59_999);
    assert_eq!(shard.targets().into_keys().collect::<Vec<_>>(), ["b"]);
    shard.advance(1);
    assert_eq!(shard.described().group_state, "Empty");
}

#[test]
fn the_first_member_of_an_empty_group_does_not_wait_for_the_assignment_interval() {
    let mut shard = shard();
    let responses = [joining("a", "t"), beat("a", -1), joining("b", "t")]
        .map(|it| summary(&shard.consumer_heartbeat(it)));
    assert_eq!(responses, ["2: t0 t1 t2 t3", "-1", "4: t0 t1 t2 t3"]);
}

#[test]
fn a_clock_that_is_set_back_does_not_delay_assignments() {
    let mut shard = stable_pair();
    shard.wall_clock_offset_ms = -500_000;
    assert_eq!(shard.ask(joining("c", "u")), "4: u0 u1 u2 u3");
}

#[test]
fn rejected_heartbeats_change_nothing() {
    let mut shard = shard_with(ConsumerSettings { size_max: 1, ..ConsumerSettings::default() });
    let huge = Request {
        subscribed_topic_names: Some((0..5000).map(|n| format!("{n:0249}")).collect()),
        ..joining("a", "")
    };
    assert_eq!(shard.ask(huge), "UNKNOWN_SERVER_ERROR");
    assert_eq!(shard.ask(joining(&"m".repeat(40_000), "t")), "UNKNOWN_SERVER_ERROR");
    assert_eq!(
        shard.ask(Request { server_assignor: Some("odd".into()), ..joining("a", "t") }),
        "UNSUPPORTED_ASSIGNOR"
    );
    assert_eq!(shard.ask(beat("a", 1)), "GROUP_ID_NOT_FOUND");
    assert_eq!((shard.log.len(), shard.described().error_code), (0, ErrorCode::GROUP_ID_NOT_FOUND));

    shard.ask(instance("i", joining("a", "t")));
    assert_eq!(shard.ask(joining("b", "t")), "GROUP_MAX_SIZE_REACHED");
    shard.ask(instance("i", beat("a", -2)));
    assert_eq!(shard.ask(instance("i", joining("b", "t"))), "2: t0 t1 t2 t3", "a successor needs no room");
}
