//! The share consumer, and the admin calls for share groups. Each group has the name of its topic.

use std::time::{Duration, Instant};

use millrace_client::AcknowledgeType::{Accept, Reject, Release, Renew};
use millrace_client::config::AcquireMode;
use millrace_client::{
    Admin, Client, ClientConfig, CommittedOffset, ListGroupsOptions, Producer, ProducerConfig, Record,
    ShareConsumer, ShareConsumerConfig, ShareRecord, TopicPartition, TransactionalProducer,
};
use millrace_protocol::ErrorCode;
use millrace_tests::Cluster;

use crate::consuming::{number, send_numbers};
use crate::support::{DEADLINE, TestBroker};

const POLL: Duration = Duration::from_millis(50);

/// A topic with the numbers below `count`, and a group that starts before them.
async fn queue(broker: &TestBroker, name: &str, partitions: i32, count: i64) {
    broker.create(name, partitions, &[]).await;
    send_numbers(broker, name, partitions, 0..count, |_| ()).await;
    let offsets = (0..partitions).map(|number| (TopicPartition::new(name, number), 0)).collect();
    for (_, result) in broker.admin().alter_share_group_offsets(name, offsets).await.unwrap() {
        result.unwrap();
    }
}

fn join(address: &str, name: &str) -> ShareConsumer {
    let config = ShareConsumerConfig::new(address, name);
    ShareConsumer::new(ShareConsumerConfig { acquire_mode: AcquireMode::RecordLimit, ..config }, [name])
        .unwrap()
}

/// Polls until there are `count` records, and sorts them.
async fn acquire(consumer: &mut ShareConsumer, count: usize) -> Vec<ShareRecord> {
    let (started, mut records) = (Instant::now(), Vec::new());
    while records.len() < count {
        assert!(started.elapsed() < DEADLINE, "{} of {count} records", records.len());
        records.extend(consumer.poll_at_most(count - records.len(), POLL).await.unwrap());
    }
    records.sort_by_key(|it| number(&it.record));
    records
}

fn deliveries(records: &[ShareRecord]) -> Vec<(i64, i16)> {
    records.iter().map(|it| (number(&it.record), it.delivery_count)).collect()
}

async fn accept(consumer: &ShareConsumer, records: &[ShareRecord]) -> Vec<Option<ErrorCode>> {
    let results = consumer.acknowledge(records.iter().map(|it| (it, Accept))).await;
    results
        .into_iter()
        .map(|result| result.err().map(|it| it.code().unwrap_or(ErrorCode::NETWORK_EXCEPTION)))
        .collect()
}

async fn lag(broker: &TestBroker, name: &str) -> Option<i64> {
    let (_, offsets) = broker.admin().describe_share_group_offsets(vec![name.to_owned()]).await.remove(0);
    offsets.unwrap().into_values().map(|offset| offset.unwrap().lag).sum()
}

pub(crate) async fn each_acknowledgement_has_a_result(broker: TestBroker) {
    let name = "share-results";
    queue(&broker, name, 2, 6).await;
    let mut consumer = join(&broker.address, name);
    let records = acquire(&mut consumer, 6).await;
    assert_eq!(deliveries(&records), [0, 1, 2, 3, 4, 5].map(|number| (number, 1)));
    assert_eq!(records[0].lock_duration, Duration::from_secs(30));
    let results =
        consumer.acknowledge(records.iter().zip([Renew, Accept, Release, Accept, Reject, Renew])).await;
    assert_eq!(results, vec![Ok(()); 6]);
    assert_eq!(lag(&broker, name).await, Some(3));
    // Record 4 is finished, and record 5 is in the other partition.
    assert_eq!(accept(&consumer, &records[4..]).await, [Some(ErrorCode::INVALID_RECORD_STATE), None]);
    assert_eq!(deliveries(&acquire(&mut consumer, 1).await), [(2, 2)]);
    consumer.close(DEADLINE).await.unwrap();
    let mut successor = join(&broker.address, name);
    let records = acquire(&mut successor, 2).await;
    assert_eq!(deliveries(&records), [(0, 2), (2, 3)], "closing has released them");
    assert_eq!(accept(&successor, &records).await, [None, None]);
    assert_eq!(lag(&broker, name).await, Some(0));
}

pub(crate) async fn members_share_a_partition(broker: TestBroker) {
    let (name, admin) = ("share-members", broker.admin());
    queue(&broker, name, 1, 5).await;
    let (mut first, mut second) = (join(&broker.address, name), join(&broker.address, name));
    assert_eq!(deliveries(&acquire(&mut first, 2).await), [(0, 1), (1, 1)]);
    assert_eq!(deliveries(&acquire(&mut second, 3).await), [(2, 1), (3, 1), (4, 1)]);
    let group = admin.describe_share_groups(vec![name.to_owned()]).await.remove(0).1.unwrap();
    assert_eq!((group.group_kind().name(), &*group.description.state), ("share", "Stable"));
    let member = group.description.members.iter().find(|it| it.member_id == second.member_id()).unwrap();
    assert_eq!(member.assignment, second.assignment());
    let listed = admin.list_groups(ListGroupsOptions::default()).await.unwrap().groups;
    assert!(listed.iter().any(|it| it.group == name && it.is_share()), "{listed:?}");
    let refused = admin.delete_share_group_offsets(name, vec![name.to_owned()]).await.unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::NON_EMPTY_GROUP));
    first.close(DEADLINE).await.unwrap();
    second.close(DEADLINE).await.unwrap();
    let deleted = admin.delete_share_group_offsets(name, vec![name.to_owned()]).await.unwrap();
    assert_eq!(deleted, [(name.to_owned(), Ok(()))]);
    assert_eq!(admin.describe_share_group_offsets(vec![name.to_owned()]).await[0].1, Ok([].into()));
}

pub(crate) async fn markers_of_transactions_are_finished(broker: TestBroker) {
    let name = "share-markers";
    queue(&broker, name, 1, 0).await;
    let mut producer =
        TransactionalProducer::init(ProducerConfig::new(&broker.address), name, DEADLINE).await.unwrap();
    for value in ["0", "1"] {
        producer.begin().unwrap();
        producer
            .send(Record { value: Some(value.as_bytes()), ..Record::to(name) })
            .await
            .unwrap()
            .await
            .unwrap();
        producer.commit().await.unwrap();
    }
    let mut consumer = join(&broker.address, name);
    let records = acquire(&mut consumer, 2).await;
    assert_eq!(accept(&consumer, &records).await, [None, None]);
    let started = Instant::now();
    while lag(&broker, name).await != Some(0) {
        assert!(started.elapsed() < DEADLINE, "the markers remain");
        assert_eq!(consumer.poll(POLL).await.unwrap(), []);
    }
}

pub(crate) async fn records_of_a_lost_session_are_delivered_again(broker: TestBroker) {
    let name = "share-disconnects";
    queue(&broker, name, 1, 1).await;
    let mut consumer = join(&broker.proxy.address, name);
    let lost = acquire(&mut consumer, 1).await;
    broker.proxy.disconnect_all();
    assert_eq!(deliveries(&acquire(&mut consumer, 1).await), [(0, 2)]);
    assert_eq!(accept(&consumer, &lost).await, [Some(ErrorCode::SHARE_SESSION_NOT_FOUND)]);
    assert_eq!(lag(&broker, name).await, Some(1));
}

pub(crate) async fn the_id_of_a_consumer_group_is_an_error(broker: TestBroker) {
    let name = "share-taken";
    broker.create(name, 1, &[]).await;
    let offsets = vec![(TopicPartition::new(name, 0), CommittedOffset::at(0))];
    broker.admin().alter_group_offsets(name, offsets).await.unwrap();
    let error = join(&broker.address, name).poll(DEADLINE).await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::GROUP_ID_NOT_FOUND), "{error}");
}

/// Three partitions have three leaders. After one has stopped, its partition delivers the record that was not accepted.
#[test]
fn a_member_follows_the_leaders() {
    let (name, mut cluster) =
        ("share-leaders", Cluster::start(3, &["share.coordinator.state.topic.num.partitions=3"]));
    cluster.create_topic(1, name, 3, 3);
    let addresses = Vec::from_iter(cluster.brokers.iter().map(|it| it.address.to_string())).join(",");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (mut consumer, last) = runtime.block_on(async {
        let producer = Producer::new(ProducerConfig::new(&addresses)).await.unwrap();
        for partition in 0..3 {
            let value = partition.to_string();
            let record =
                Record { partition: Some(partition), value: Some(value.as_bytes()), ..Record::to(name) };
            producer.send(record).await.unwrap().await.unwrap();
        }
        let admin = Admin::new(Client::new(ClientConfig::new(&addresses)).unwrap());
        let offsets = (0..3).map(|number| (TopicPartition::new(name, number), 0)).collect();
        for (_, result) in admin.alter_share_group_offsets(name, offsets).await.unwrap() {
            result.unwrap();
        }
        let mut first = join(&addresses, name);
        let records = acquire(&mut first, 1).await;
        assert_eq!(accept(&first, &records).await, [None]);
        first.close(DEADLINE).await.unwrap();
        let mut consumer = join(&addresses, name);
        let mut records = acquire(&mut consumer, 2).await;
        assert!(
            records.iter().all(|it| it.delivery_count == 1),
            "the first member has acquired only one: {records:?}"
        );
        assert_eq!(accept(&consumer, &records[..1]).await, [None]);
        (consumer, records.split_off(1))
    });
    let partitions = cluster.partitions(1, name);
    let partition = partitions.iter().find(|it| it.partition_index == last[0].record.partition.partition);
    cluster.broker_mut(partition.unwrap().leader_id).process.kill();
    runtime.block_on(async {
        assert_ne!(accept(&consumer, &last).await, [None]);
        let records = acquire(&mut consumer, 1).await;
        assert_eq!(records[0].record, last[0].record);
        assert_eq!(accept(&consumer, &records).await, [None]);
        consumer.close(DEADLINE).await.unwrap();
    });
}
