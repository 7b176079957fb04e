//! The transactional producer, and the admin calls for lag and open transactions.

use std::time::{Duration, Instant};

use millrace_client::config::OffsetReset;
use millrace_client::{
    Admin, CommittedOffset, Consumer, ConsumerConfig, FeatureChange, IsolationLevel, Lag, LagCache,
    OffsetSpec, ProducerConfig, Record, TopicPartition, TransactionalProducer,
};
use millrace_protocol::ErrorCode;

use crate::support::{DEADLINE, TestBroker};

/// Longer than any test.
const TIMEOUT: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(10);

pub(crate) fn use_older_protocol(broker: &TestBroker) {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let (admin, name) = (broker.admin(), "transaction.version");
        admin.update_features(&[(name.to_owned(), 1)], FeatureChange::SafeDowngrade, false).await.unwrap();
        let started = Instant::now();
        while !admin.describe_features().await.unwrap().0.iter().any(|it| it.name == name && it.level == 1) {
            assert!(started.elapsed() < DEADLINE, "the broker does not apply the feature level");
            tokio::time::sleep(POLL).await;
        }
    });
}

async fn producer(address: &str, id: &str) -> TransactionalProducer {
    TransactionalProducer::init(ProducerConfig::new(address), id, TIMEOUT).await.unwrap()
}

fn record<'a>(topic: &'a str, partition: i32, value: &'a str) -> Record<'a> {
    Record { partition: Some(partition), value: Some(value.as_bytes()), ..Record::to(topic) }
}

/// Begins a transaction and waits until its records are written to partition 0.
async fn write(producer: &mut TransactionalProducer, topic: &str, values: &[&str]) {
    producer.begin().unwrap();
    for value in values {
        producer.send(record(topic, 0, value)).await.unwrap().await.unwrap();
    }
}

/// The first `count` committed values of a partition.
async fn read_committed(broker: &TestBroker, topic: &str, partition: i32, count: usize) -> Vec<String> {
    let mut config = ConsumerConfig::new(&broker.address);
    (config.fetch.isolation, config.offsets.reset) = (IsolationLevel::ReadCommitted, OffsetReset::Earliest);
    let mut consumer = Consumer::new(config).await.unwrap();
    consumer.assign([TopicPartition::new(topic, partition)]).unwrap();
    let (started, mut values) = (Instant::now(), Vec::new());
    while values.len() < count {
        assert!(started.elapsed() < DEADLINE, "{topic}-{partition} has only {values:?}");
        let records = consumer.poll(Duration::from_secs(1)).await.unwrap();
        values.extend(records.into_iter().map(|it| String::from_utf8(it.value.unwrap().to_vec()).unwrap()));
    }
    values
}

/// Waits for the last stable offset: a coordinator may write the markers after its response.
async fn wait_until_stable(admin: &Admin, partition: &TopicPartition, offset: i64) {
    let started = Instant::now();
    loop {
        let latest = vec![(partition.clone(), OffsetSpec::Latest)];
        let listed = admin.list_offsets(latest, IsolationLevel::ReadCommitted).await.unwrap().remove(0).1;
        if listed.as_ref().unwrap().offset == offset {
            return;
        }
        assert!(started.elapsed() < DEADLINE, "{partition} is stable at {listed:?}, not at {offset}");
        tokio::time::sleep(POLL).await;
    }
}

pub(crate) async fn records_and_offsets_are_committed_or_aborted_together(broker: TestBroker) {
    let name = "atomic";
    broker.create(name, 2, &[]).await;
    let mut producer = producer(&broker.address, name).await;
    assert!(producer.send(record(name, 0, "outside")).await.unwrap_err().to_string().contains("begin"));
    for (value, commits) in [("a", true), ("lost", false), ("b", true), ("lost", false)] {
        write(&mut producer, name, &[value]).await;
        assert!(producer.begin().is_err());
        let offset = if commits { i64::from(value.as_bytes()[0]) } else { 1 };
        producer
            .send_offsets(name, &[(TopicPartition::new(name, 0), CommittedOffset::at(offset))])
            .await
            .unwrap();
        // An abort drops this record or has it in flight.
        producer.send(record(name, 1, value)).await.unwrap();
        if commits { producer.commit().await } else { producer.abort().await }.unwrap();
    }
    producer.begin().unwrap();
    producer.commit().await.unwrap();
    write(&mut producer, name, &["c"]).await;
    producer.send(record(name, 1, "c")).await.unwrap();
    producer.commit().await.unwrap();
    for partition in 0..2 {
        assert_eq!(read_committed(&broker, name, partition, 3).await, ["a", "b", "c"]);
    }
    assert_eq!(broker.committed(name).await, i64::from(b'b'));
}

pub(crate) async fn a_failed_record_prevents_the_commit(broker: TestBroker) {
    let name = "torn";
    broker.create(name, 1, &[("max.message.bytes", "1000")]).await;
    let mut producer = producer(&broker.address, name).await;
    write(&mut producer, name, &["lost"]).await;
    producer.send(record(name, 0, &"x".repeat(2000))).await.unwrap();
    assert_eq!(producer.commit().await.unwrap_err().code(), Some(ErrorCode::MESSAGE_TOO_LARGE));
    assert!(producer.send(record(name, 0, "lost")).await.is_err());
    producer.abort().await.unwrap();
    // Together these records are too large, so their batch is split.
    let value = "y".repeat(600);
    producer.begin().unwrap();
    for _ in 0..4 {
        producer.send(record(name, 0, &value)).await.unwrap();
    }
    producer.commit().await.unwrap();
    assert_eq!(read_committed(&broker, name, 0, 4).await, [value.as_str(); 4]);
}

pub(crate) async fn a_new_producer_fences_the_old_one(broker: TestBroker) {
    let name = "fenced";
    broker.create(name, 1, &[]).await;
    let mut old = producer(&broker.address, name).await;
    write(&mut old, name, &["lost"]).await;
    let mut new = producer(&broker.address, name).await;
    let error = old.commit().await.unwrap_err();
    assert!(
        error.is_fenced() && error.to_string().contains("another one uses its transactional id"),
        "{error}"
    );
    assert!(old.abort().await.unwrap_err().is_fenced());
    assert!(old.begin().is_err());
    write(&mut new, name, &["kept"]).await;
    new.commit().await.unwrap();
    assert_eq!(read_committed(&broker, name, 0, 1).await, ["kept"]);
}

pub(crate) async fn disconnects_neither_lose_nor_duplicate_records(broker: TestBroker) {
    let name = "exactly-once";
    broker.create(name, 1, &[]).await;
    let mut producer = producer(&broker.proxy.address, name).await;
    let values: Vec<String> = (0..50).map(|number| number.to_string()).collect();
    for values in values.chunks(10) {
        producer.begin().unwrap();
        for value in values {
            producer.send(record(name, 0, value)).await.unwrap();
        }
        let disconnect = async {
            tokio::time::sleep(Duration::from_micros(fastrand::u64(..5000))).await;
            broker.proxy.disconnect_all();
        };
        tokio::join!(producer.commit(), disconnect).0.unwrap();
    }
    assert_eq!(read_committed(&broker, name, 0, values.len()).await, values);
}

pub(crate) async fn markers_and_aborted_records_are_no_lag(broker: TestBroker) {
    let name = "caught-up";
    broker.create(name, 1, &[]).await;
    let (admin, partition, mut cache) = (broker.admin(), TopicPartition::new(name, 0), LagCache::default());
    let mut lags = async |admin: &Admin, committed: &[i64], end| -> Vec<(i64, bool)> {
        let unread = committed.iter().map(|offset| (partition.clone(), *offset..end)).collect();
        let lags = admin.lags(unread, &mut cache).await.into_iter().map(Result::unwrap);
        lags.map(|Lag { records, timestamp_ms }| (records, timestamp_ms.is_some())).collect()
    };
    let mut producer = producer(&broker.address, name).await;
    // Offsets: 0 and 1 committed, 2 marker, 3 and 4 aborted, 5 marker.
    write(&mut producer, name, &["a", "b"]).await;
    producer.commit().await.unwrap();
    wait_until_stable(&admin, &partition, 3).await;
    assert_eq!(lags(&admin, &[1, 2, 3], 3).await, [(2, true), (0, false), (0, false)]);
    write(&mut producer, name, &[&"x".repeat(5000), "y"]).await;
    assert_eq!(lags(&admin, &[2, 4], 5).await, [(3, true), (1, true)], "the transaction may still commit");
    producer.abort().await.unwrap();
    wait_until_stable(&admin, &partition, 6).await;
    let expected = [(5, true), (0, false), (0, false)];
    assert_eq!(lags(&admin, &[1, 2, 4], 6).await, expected);

    let closed = broker.admin();
    closed.list_topics().await.unwrap();
    closed.client().close();
    assert_eq!(lags(&closed, &[1, 2, 4], 6).await, expected, "the cache needs no request");

    write(&mut producer, name, &["c"]).await;
    producer.commit().await.unwrap();
    wait_until_stable(&admin, &partition, 8).await;
    assert_eq!(lags(&admin, &[2, 7], 8).await, [(6, true), (0, false)]);
    admin.delete_records(vec![(partition.clone(), 7)]).await.unwrap().remove(0).1.unwrap();
    assert_eq!(lags(&admin, &[0], 8).await, [(0, false)], "only a marker is left");
}

pub(crate) async fn open_transactions_are_found(broker: TestBroker) {
    let name = "blocked";
    broker.create(name, 2, &[]).await;
    let (admin, partitions) = (broker.admin(), [0, 1].map(|number| TopicPartition::new(name, number)));
    let (mut first, mut second) =
        (producer(&broker.address, "first").await, producer(&broker.address, "second").await);
    write(&mut first, name, &["a", "b"]).await;
    write(&mut second, name, &["c"]).await;
    let open = async || {
        let results = admin.open_transactions(partitions.to_vec()).await.into_iter();
        let open = results.flat_map(|(_, open)| open.unwrap());
        Vec::from_iter(
            open.map(|it| (it.transactional_id.unwrap(), it.first_offset..it.end_offset, it.is_hanging)),
        )
    };
    assert_eq!(open().await, [("first".to_owned(), 0..3, false), ("second".to_owned(), 2..3, false)]);
    admin.fence_producer("first").await.unwrap();
    wait_until_stable(&admin, &partitions[0], 2).await;
    assert_eq!(open().await, [("second".to_owned(), 2..4, false)]);
    assert!(first.commit().await.unwrap_err().is_fenced());
    second.commit().await.unwrap();
    wait_until_stable(&admin, &partitions[0], 5).await;
    assert_eq!(open().await, []);
}
