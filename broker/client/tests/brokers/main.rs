//! The client against real brokers: Millrace and Apache Kafka. The same scenarios
//! run against both, several at a time, each with its own topics and groups.
#![allow(clippy::unwrap_used, clippy::panic, clippy::expect_used, reason = "a test fails by panicking")]

mod clients;
mod consuming;
mod crash;
mod groups;
mod limits;
mod mixed;
mod producing;
mod sharing;
mod support;
mod transactions;

use support::{Cluster, Scenario, run_all};

/// The path of a scenario as its name, and how to run it.
macro_rules! scenarios {
    ($($module:ident::$name:ident),* $(,)?) => {
        &[$((
            concat!(stringify!($module), "::", stringify!($name)),
            |broker| Box::pin($module::$name(broker)),
        )),*]
    };
}

const SCENARIOS: &[Scenario] = scenarios![
    clients::a_suspended_call_does_not_block_others,
    clients::a_connection_pipelines_requests,
    clients::connection_errors_are_retried_or_returned,
    producing::records_arrive_unchanged,
    producing::partitions_are_selected_as_in_java,
    producing::round_robin_fills_partitions_evenly,
    producing::invalid_records_are_rejected,
    producing::memory_is_limited,
    producing::batches_that_are_too_large_are_split,
    producing::disconnects_neither_lose_nor_duplicate_records,
    producing::offsets_are_unknown_without_acks,
    producing::new_partitions_are_used,
    producing::records_are_written_after_the_topic_was_idle,
    consuming::records_arrive_once_and_in_order,
    consuming::positions_can_be_changed,
    consuming::timestamps_of_records_can_be_looked_up,
    consuming::auto_offset_reset_selects_the_position,
    consuming::a_consumer_with_manual_assignment_commits,
    consuming::disconnects_neither_lose_nor_duplicate_records,
    groups::members_take_over_from_each_other,
    groups::new_topics_and_partitions_are_assigned,
    groups::members_with_prefetched_records_rebalance,
    groups::commits_keep_their_order,
    groups::the_leader_watches_the_topics_of_all_members,
    groups::a_static_member_returns_without_a_rebalance,
    groups::members_that_do_not_poll_are_removed,
    groups::disconnects_do_not_end_the_membership,
    sharing::each_acknowledgement_has_a_result,
    sharing::members_share_a_partition,
    sharing::markers_of_transactions_are_finished,
    sharing::the_id_of_a_consumer_group_is_an_error,
    mixed::java_members_share_partitions_with_ours,
];

/// Other scenarios close the connections of the proxy, which would use up the deliveries of a record.
const ALONE: &[Scenario] = scenarios![sharing::records_of_a_lost_session_are_delivered_again];

const TRANSACTIONS: &[Scenario] = scenarios![
    transactions::records_and_offsets_are_committed_or_aborted_together,
    transactions::a_failed_record_prevents_the_commit,
    transactions::a_new_producer_fences_the_old_one,
    transactions::disconnects_neither_lose_nor_duplicate_records,
    transactions::markers_and_aborted_records_are_no_lag,
    transactions::open_transactions_are_found,
];

#[test]
fn against_millrace() {
    let cluster = Cluster::millrace();
    run_all(&[SCENARIOS, TRANSACTIONS].concat(), &cluster.broker);
    run_all(ALONE, &cluster.broker);
}

#[test]
fn against_kafka() {
    let Some(cluster) = Cluster::kafka() else {
        return millrace_tests::paths::missing_tool("Kafka");
    };
    run_all(&[SCENARIOS, TRANSACTIONS].concat(), &cluster.broker);
    run_all(ALONE, &cluster.broker);
}

#[test]
fn older_transaction_protocol_against_millrace() {
    let cluster = Cluster::millrace();
    transactions::use_older_protocol(&cluster.broker);
    run_all(TRANSACTIONS, &cluster.broker);
}

mod long {
    use super::*;

    #[test]
    fn older_transaction_protocol_against_kafka() {
        let cluster = Cluster::kafka().expect("Kafka's jars are not there; run tests/setup");
        transactions::use_older_protocol(&cluster.broker);
        run_all(TRANSACTIONS, &cluster.broker);
    }
}

#[test]
fn through_crashes() {
    let cluster = Cluster::millrace();
    let broker = cluster.broker.clone();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(crash::crashes_neither_lose_nor_duplicate_records(broker, cluster.into_millrace()));
}
