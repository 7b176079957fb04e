//! Transactions and the consumer group protocol: lag, hanging transactions, features and `__transaction_state`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use millrace_client::{
    FeatureChange, OffsetSpec, ProducerConfig, Record, Target, TopicPartition, TransactionalProducer,
};
use millrace_crds::{ConsumerGroupStatus, GroupAutoscaling};
use millrace_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use millrace_protocol::records::{BatchOptions, ProducerState};
use millrace_tests::{Cluster, Millrace, free_port, records, requests, until};

use super::fixture::Fixture;
use crate::controllers::broker_cluster::execute::brokers::{raise, set_min_insync_replicas};
use crate::controllers::broker_cluster::plan::features::missing_levels;
use crate::controllers::broker_cluster::plan::replicas::Replicas;
use crate::controllers::consumer_group::reset::{self, ResetState};
use crate::controllers::consumer_group::validate::{ResetTarget, ValidatedReset};
use crate::kafka::cluster::{TRANSACTIONS_TOPIC, reassign, replica_sets};
use crate::kafka::connect::connect;
use crate::kafka::groups::{self, GroupObservation, GroupQuery};
use crate::kafka::hanging::Detector;
use crate::kafka::monitor::{Change, ClusterMonitor, now_ms};
use crate::kafka::record_times::RecordTimes;
use crate::scaling::group::Recommendations;

const TIMEOUT: Duration = Duration::from_secs(600);
const SMALL: [&str; 2] = ["offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1"];

fn producer(cluster: &Fixture, id: &str) -> TransactionalProducer {
    cluster.wait(TransactionalProducer::init(ProducerConfig::new(&cluster.servers), id, TIMEOUT)).unwrap()
}

/// Starts a transaction with one record, whose timestamp is 1000.
fn begin(cluster: &Fixture, producer: &mut TransactionalProducer, topic: &str, partition: i32) {
    producer.begin().unwrap();
    let record = Record { partition: Some(partition), timestamp_ms: Some(1000), ..Record::to(topic) };
    cluster.wait(async { producer.send(record).await.unwrap().await.unwrap() });
}

/// Waits until the markers are written, so that the partitions end at `ends`.
fn observe(
    cluster: &Fixture,
    times: &mut RecordTimes,
    group: &str,
    topic: &str,
    ends: &[i64],
) -> GroupObservation {
    let queries = [GroupQuery {
        group: group.to_owned(),
        topics: Some([topic.to_owned()].into()),
        ..GroupQuery::default()
    }];
    until("the partitions have all markers", || {
        let seen = cluster.wait(groups::observe(&cluster.admin, &queries, times)).remove(0).unwrap();
        seen.positions.values().map(|position| &position.end).eq(ends).then_some(seen)
    })
}

#[test]
fn with_one_broker() {
    let http = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let unverified = "transaction.partition.verification.enable=false";
    let broker = Millrace::start(&[SMALL[0], SMALL[1], unverified, &format!("http.listen={http}")]);
    let cluster = Fixture::new(&broker.address.to_string());
    features_are_enabled_once(&cluster);
    markers_are_not_read_again_while_nothing_changes(&cluster, http);
    a_hanging_transaction_is_reported_until_it_is_aborted(&cluster, &broker);
    an_open_transaction_hangs_only_after_its_timeout(&cluster);
}

pub(crate) fn markers_and_aborted_records_are_no_lag(cluster: &Fixture) {
    cluster.create("paid", 2);
    let (mut producer, mut times) = (producer(cluster, "paying"), RecordTimes::default());
    let mut observe = |ends: [i64; 2]| observe(cluster, &mut times, "payers", "paid", &ends);
    let lag = |group: GroupObservation| (group.lag_records(), group.lag_ms(3000), group.unread_records());
    begin(cluster, &mut producer, "paid", 0);
    cluster.wait(producer.commit()).unwrap();
    cluster.commit("payers", "paid", 0, 0);
    assert_eq!(lag(observe([2, 0])), (Some(2), Some(2000), 2));
    cluster.commit("payers", "paid", 0, 1);
    assert_eq!(lag(observe([2, 0])), (Some(0), Some(0), 0), "only a marker follows");

    begin(cluster, &mut producer, "paid", 0);
    assert_eq!(lag(observe([3, 0])), (Some(2), Some(2000), 2), "an open transaction may commit");
    cluster.wait(producer.abort()).unwrap();
    // The group has no offset in this partition.
    begin(cluster, &mut producer, "paid", 1);
    cluster.wait(producer.abort()).unwrap();
    let idle = observe([4, 2]);
    let scaling =
        GroupAutoscaling { min_replicas: Some(0), max_replicas: 2, lag_per_replica: 1, ..Default::default() };
    assert_eq!(Recommendations::default().update(&scaling, &idle, 0, std::time::Instant::now()), 0);
    assert_eq!(lag(idle), (Some(0), Some(0), 0));

    begin(cluster, &mut producer, "paid", 0);
    cluster.wait(producer.commit()).unwrap();
    assert_eq!(lag(observe([6, 2])), (Some(5), Some(2000), 5), "a record follows the markers");
}

pub(crate) fn a_group_with_the_consumer_protocol_is_observed_and_reset(cluster: &Fixture) {
    cluster.create("modern", 2);
    cluster.produce("modern", 0, 5);
    cluster.commit("moderns", "modern", 0, 2);
    let heartbeat = |member_epoch| {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "moderns".into(),
            member_id: "the-member".into(),
            member_epoch,
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec!["modern".into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        let response = cluster.wait(cluster.admin.client().send(Target::Any, request)).unwrap();
        assert!(response.error_code.is_ok(), "{response:?}");
        response.member_epoch
    };
    let observe = || observe(cluster, &mut RecordTimes::default(), "moderns", "modern", &[5, 0]);
    let mut epoch = 0;
    let group = until("the group is stable", || {
        epoch = heartbeat(epoch);
        Some(observe()).filter(|group| group.state == "Stable")
    });
    assert_eq!((group.members, &*group.assignor, group.lag_records()), (1, "uniform", Some(3)));
    assert_eq!((&group.subscribed, group.partitions), (&[Arc::from("modern")].into(), Some(2)));

    let reset = ValidatedReset { id: "end".into(), to: ResetTarget::Latest, topics: None };
    let state = |group: &GroupObservation| reset::state(&reset, &ConsumerGroupStatus::default(), group);
    assert_eq!(state(&group), ResetState::WaitingForMembers(1));
    heartbeat(-1);
    let group = observe();
    let ResetState::Ready(partitions) = state(&group) else { panic!("{group:?}") };
    let offsets = cluster.wait(reset::target_offsets(&cluster.admin, &reset, &partitions, &group)).unwrap();
    cluster.wait(groups::commit(&cluster.admin, "moderns", &offsets, &reset::metadata("end"))).unwrap();
    let group = observe();
    assert_eq!(
        (&*group.state, state(&group), group.lag_records()),
        ("Empty", ResetState::Committed(2), Some(0))
    );
    cluster.wait(groups::delete(&cluster.admin, "moderns")).unwrap();
    assert!(!observe().exists());
}

fn features_are_enabled_once(cluster: &Fixture) {
    let features = || cluster.wait(cluster.admin.describe_features()).unwrap().0;
    let missing = || missing_levels(&features());
    assert!(missing().is_empty(), "a new cluster has them");
    let off = ["group.version", "share.version", "transaction.version"].map(|name| (name.to_owned(), 0));
    cluster.wait(cluster.admin.update_features(&off, FeatureChange::SafeDowngrade, false)).unwrap();
    let levels = until("the features are off", || Some(missing()).filter(|levels| levels.len() == off.len()));
    let raised = cluster.wait(raise(&cluster.admin, &levels)).unwrap();
    assert_eq!(raised, ["group.version=1", "share.version=2", "transaction.version=2"]);
    until("the features are on", || missing().is_empty().then_some(()));
}

fn markers_are_not_read_again_while_nothing_changes(cluster: &Fixture, http: SocketAddr) {
    cluster.create("quiet", 1);
    let (mut producer, mut times) = (producer(cluster, "quiet"), RecordTimes::default());
    begin(cluster, &mut producer, "quiet", 0);
    cluster.wait(producer.commit()).unwrap();
    cluster.commit("quiet", "quiet", 0, 1);
    let mut fetches = || {
        assert_eq!(observe(cluster, &mut times, "quiet", "quiet", &[2]).lag_records(), Some(0));
        requests(http)["Fetch"]
    };
    assert_eq!(fetches(), fetches());
}

fn a_hanging_transaction_is_reported_until_it_is_aborted(cluster: &Fixture, broker: &Millrace) {
    cluster.create("stuck", 1);
    cluster.produce("stuck", 0, 3);
    let (changes, started_ms) = (Arc::new(AtomicUsize::new(0)), now_ms());
    let counted = Arc::clone(&changes);
    let monitor = cluster.wait(async {
        let listener = move |change| {
            _ = counted.fetch_add(usize::from(matches!(change, Change::Topic(_))), Ordering::SeqCst)
        };
        ClusterMonitor::start(connect(&cluster.servers).unwrap(), None, Arc::new(listener))
    });
    cluster.wait(monitor.topic("stuck")).unwrap();
    let wait_for = |count: usize| {
        until("the monitor has the hanging transactions", || {
            monitor.poll_now();
            monitor.hanging_transactions("stuck").filter(|hanging| hanging.len() == count)
        })
    };
    wait_for(0);

    let producer = Some(ProducerState { id: 4711, epoch: 0, base_sequence: 0 });
    let batch =
        records::build(BatchOptions { producer, transactional: true, ..Default::default() }, &[b"lost"]);
    let mut request = records::produce_request("stuck", 0, -1, Some(batch));
    request.transactional_id = Some("lost".to_owned());
    // Later versions add the partition to a transaction.
    let response = broker.connect().request(&request, 11);
    assert!(response.responses[0].partition_responses[0].error_code.is_ok(), "{response:?}");
    let hanging = wait_for(1).remove(0);
    assert_eq!(
        (hanging.partition, hanging.first_offset, hanging.producer_id, hanging.is_unknown),
        (0, 3, 4711, true)
    );
    assert!((started_ms..=now_ms()).contains(&hanging.since_ms), "{hanging:?}");

    let before = changes.load(Ordering::SeqCst);
    cluster.wait(cluster.admin.abort_transaction(&TopicPartition::new("stuck", 0), 4711, 0, 0)).unwrap();
    wait_for(0);
    until("the end is reported", || (changes.load(Ordering::SeqCst) > before).then_some(()));
}

fn an_open_transaction_hangs_only_after_its_timeout(cluster: &Fixture) {
    cluster.create("slow", 1);
    let (mut producer, mut detector) = (producer(cluster, "slow-1"), Detector::default());
    begin(cluster, &mut producer, "slow", 0);
    let partitions = [TopicPartition::new("slow", 0)].into();
    let ends = cluster.wait(groups::list_offsets(&cluster.admin, &partitions, OffsetSpec::Latest));
    let mut check_after = |minutes: i64| {
        cluster.wait(detector.check(&cluster.admin, &ends, now_ms() + minutes * 60_000)).remove("slow")
    };
    assert_eq!(check_after(0), None, "one check cannot tell");
    assert_eq!(check_after(9), Some(Vec::new()));
    let late = check_after(16).unwrap();
    assert_eq!((late[0].transactional_id.as_deref(), late[0].is_unknown), (Some("slow-1"), false));
    assert_eq!(check_after(60), Some(late), "nothing that a status shows changes");
}

#[test]
fn the_topic_of_transactions_needs_more_replicas_only_when_it_has_them() {
    let single = ["transaction.state.log.replication.factor=1", "transaction.state.log.min.isr=1"];
    let brokers = Cluster::start(2, &[SMALL, single].concat());
    let cluster = Fixture::new(&brokers.broker(1).address.to_string());
    let require = |replicas| {
        cluster.wait(set_min_insync_replicas(&cluster.admin, TRANSACTIONS_TOPIC, replicas)).unwrap()
    };
    assert_eq!(require(2), None, "the topic does not exist");
    producer(&cluster, "first");
    assert_eq!((require(1), require(2)), (None, None));

    let nodes = cluster.wait(cluster.admin.describe_cluster()).unwrap().brokers;
    let moves = until("the brokers know the topic", || {
        let replicas = Replicas::new(cluster.wait(replica_sets(&cluster.admin)).unwrap(), &BTreeMap::new());
        Some(replicas.replicate(TRANSACTIONS_TOPIC, &nodes, 2)).filter(|moves| moves.left > 0)
    });
    cluster.wait(reassign(&cluster.admin, moves.next)).unwrap();
    let change = until("both replicas are in sync", || require(2));
    assert_eq!((change.from.as_deref(), change.to.as_deref()), (Some("1"), Some("2")));
    producer(&cluster, "second");
}
