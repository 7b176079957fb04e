//! The clients of a simulation. They check what the brokers respond; [`check_logs`] compares the logs afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_client::config::{ClientConfig, ConsumerConfig, OffsetReset, ProducerConfig};
use millrace_client::net::{Connection, ConnectionOptions, NodeAddress};
use millrace_client::{
    Admin, Client, ClientError, CommittedOffset, Consumer, NewTopic, Producer, Record, TopicPartition,
};
use millrace_protocol::messages::metadata::{MetadataRequest, MetadataResponse};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::checks::Table;
use super::cluster::Cluster;
use super::network::HostId;

/// How long a client waits before it repeats something that has failed.
const RETRY: Duration = Duration::from_millis(100);

/// Calls `attempt` until it succeeds. The simulation as a whole has a time limit.
pub(super) async fn until<T>(mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    loop {
        match attempt().await {
            Some(result) => return result,
            None => sleep(RETRY).await,
        }
    }
}

pub(super) async fn create_topic(config: ClientConfig, name: &str, partitions: i32) {
    let admin = Admin::new(Client::new(config).unwrap());
    let topic = NewTopic {
        name: name.to_owned(),
        num_partitions: Some(partitions),
        replication_factor: None,
        assignments: Vec::new(),
        configs: Vec::new(),
    };
    until(async || {
        let created = admin.create_topics(vec![topic.clone()], false).await.ok()?;
        created.into_iter().all(|(_, result)| result.is_ok()).then_some(())
    })
    .await;
}

/// The acknowledged records of a producer: `NAME:0`, `NAME:1` and so on, in one partition.
#[derive(Debug)]
pub(super) struct Produced {
    pub(super) partition: TopicPartition,
    pub(super) name: String,
    /// The offset of each record, or -1 if the response did not contain it.
    pub(super) offsets: Vec<i64>,
    /// The longest time until a record was acknowledged.
    pub(super) wait_max: Duration,
}

/// The longest pause between two records.
pub(super) const PAUSE_MAX: Duration = Duration::from_millis(40);

/// A producer with Kafka's defaults: `acks=all`, idempotence, five requests in flight.
async fn new_producer(client: ClientConfig) -> Producer {
    let defaults = ProducerConfig::new("");
    let client = ClientConfig { in_flight_max: defaults.client.in_flight_max, ..client };
    Producer::new(ProducerConfig { client, ..defaults }).await.unwrap()
}

/// Produces numbered records. All must be acknowledged.
pub(super) async fn produce(
    client: ClientConfig,
    partition: TopicPartition,
    until: Instant,
    pause_max: Duration,
    random: fastrand::Rng,
) -> Produced {
    produce_padded(client, partition, until, pause_max, 0, random).await
}

/// As [`produce`], with keys of `padding_bytes`.
pub(super) async fn produce_padded(
    client: ClientConfig,
    partition: TopicPartition,
    until: Instant,
    pause_max: Duration,
    padding_bytes: usize,
    mut random: fastrand::Rng,
) -> Produced {
    let name = client.client_id.clone();
    let producer = new_producer(client).await;
    let padding = vec![b'.'; padding_bytes];
    let mut deliveries = Vec::new();
    while Instant::now() < until {
        let value = format!("{name}:{}", deliveries.len());
        let record = Record {
            partition: Some(partition.partition),
            key: Some(&padding[..]).filter(|key| !key.is_empty()),
            value: Some(value.as_bytes()),
            ..Record::to(&partition.topic)
        };
        let (sent, delivery) = (Instant::now(), producer.send(record).await.unwrap());
        deliveries.push(tokio::spawn(async move { (delivery.await, sent.elapsed()) }));
        sleep(pause_max.mul_f64(random.f64())).await;
    }
    let (mut offsets, mut wait_max) = (Vec::new(), Duration::ZERO);
    for delivery in deliveries {
        let (written, waited) = delivery.await.unwrap();
        match written {
            Ok(written) => offsets.push(written.offset),
            Err(error) => panic!("{name}:{} is not acknowledged: {error}", offsets.len()),
        }
        wait_max = wait_max.max(waited);
    }
    producer.close(Duration::from_secs(1)).await.unwrap();
    Produced { partition, name, offsets, wait_max }
}

/// Adds, changes and deletes keys of a compacted partition that contains `table`. Returns what it contains afterwards. A deleted key
/// is never written again, so that a lost tombstone stays visible.
pub(super) async fn change_keys(
    client: ClientConfig,
    partition: TopicPartition,
    until: Instant,
    pause_max: Duration,
    mut table: Table,
    mut random: fastrand::Rng,
) -> Table {
    let name = client.client_id.clone();
    let producer = new_producer(client).await;
    let mut deliveries = Vec::new();
    while Instant::now() < until {
        let unique = Bytes::from(format!("{name}:{}", deliveries.len()));
        let (key, value) = match (random.choice(table.keys()).cloned(), random.u32(..4)) {
            (Some(key), 0) => (key, None),
            (Some(key), 1) => (key, Some(unique)),
            _ => (unique.clone(), Some(unique)),
        };
        let record = Record {
            partition: Some(partition.partition),
            key: Some(&key),
            value: value.as_deref(),
            ..Record::to(&partition.topic)
        };
        deliveries.push(producer.send(record).await.unwrap());
        match value {
            Some(value) => table.insert(key, value),
            None => table.remove(&key),
        };
        sleep(pause_max.mul_f64(random.f64())).await;
    }
    for delivery in deliveries {
        delivery.await.unwrap_or_else(|error| panic!("a change of {name} is not acknowledged: {error}"));
    }
    producer.close(Duration::from_secs(1)).await.unwrap();
    table
}

/// The values that a consumer has read, by partition.
pub(super) type Consumed = BTreeMap<TopicPartition, Vec<Bytes>>;

/// Reads partitions from the first record on until it has read as many records as `count` contains. The consumer never resets its
/// position, and skips nothing.
pub(super) async fn consume(
    client: ClientConfig,
    partitions: Vec<TopicPartition>,
    count: watch::Receiver<Option<usize>>,
) -> Consumed {
    let consumed = Arc::default();
    consume_into(client, partitions, count, Arc::clone(&consumed), false).await;
    std::mem::take(&mut consumed.lock())
}

/// As [`consume`]. If the consumer `meets_damage`, it fetches a corrupt batch again until a broker has repaired it.
pub(super) async fn consume_into(
    client: ClientConfig,
    partitions: Vec<TopicPartition>,
    count: watch::Receiver<Option<usize>>,
    consumed: Arc<Mutex<Consumed>>,
    meets_damage: bool,
) {
    let defaults = ConsumerConfig::new("");
    let offsets = millrace_client::config::OffsetsConfig { reset: OffsetReset::None, ..defaults.offsets };
    let mut consumer = Consumer::new(ConsumerConfig { client, offsets, ..defaults }).await.unwrap();
    consumer.assign(partitions.iter().cloned()).unwrap();
    for partition in &partitions {
        consumer.seek(partition, 0).unwrap();
        consumed.lock().insert(partition.clone(), Vec::new());
    }
    while count.borrow().is_none_or(|count| consumed.lock().values().map(Vec::len).sum::<usize>() < count) {
        let polled = match consumer.poll(Duration::from_millis(500)).await {
            Err(ClientError::Records { .. }) if meets_damage => {
                sleep(RETRY).await;
                for (partition, values) in &*consumed.lock() {
                    consumer.seek(partition, values.len() as i64).unwrap();
                }
                continue;
            }
            polled => polled.unwrap(),
        };
        for record in polled {
            let mut consumed = consumed.lock();
            let values = consumed.get_mut(&record.partition).unwrap();
            let (partition, offset, expected) = (record.partition, record.offset, values.len() as i64);
            assert!(offset == expected, "{partition}: the consumer has read offset {offset}, not {expected}");
            values.push(record.value.unwrap());
        }
    }
}

/// Commits offsets for a group, at least one, and reads them back. Returns the last acknowledged one.
pub(super) async fn commit_offsets(
    mut client: ClientConfig,
    partition: TopicPartition,
    until: Instant,
) -> i64 {
    // Without retries after a timeout, it is known which commits may be stored later.
    client.timeouts.api = client.timeouts.request;
    let group = client.client_id.clone();
    let admin = Admin::new(Client::new(client).unwrap());
    let (mut committed, mut unknown) = (-1, BTreeSet::new());
    let check = |found: i64, committed: i64, unknown: &BTreeSet<i64>| {
        let is_right = found == committed || unknown.contains(&found);
        assert!(is_right, "the committed offset is {found}, not {committed} or one of {unknown:?}");
    };
    for offset in 0.. {
        let results =
            admin.alter_group_offsets(&group, vec![(partition.clone(), CommittedOffset::at(offset))]);
        if results.await.is_ok_and(|results| results.iter().all(|(_, result)| result.is_ok())) {
            committed = offset;
        } else {
            unknown.insert(offset);
        }
        if let Some(found) = committed_offset(&admin, &group, &partition).await {
            check(found, committed, &unknown);
            if Instant::now() >= until && committed >= 0 {
                break;
            }
        }
        sleep(RETRY).await;
    }
    committed
}

/// The committed offset of a group, or -1. `None` if the request fails.
pub(super) async fn committed_offset(admin: &Admin, group: &str, partition: &TopicPartition) -> Option<i64> {
    let offsets = admin.list_group_offsets(group, Some(vec![partition.clone()])).await.ok()?;
    let (_, found) = offsets.into_iter().next()?;
    Some(found.ok()?.map_or(-1, |committed| committed.offset))
}

/// The leaders and ISRs of all partitions, as reported by the brokers.
#[derive(Debug, Default)]
pub(super) struct Leaders {
    /// The leader of each epoch of a partition.
    by_epoch: BTreeMap<(String, i32, i32), i32>,
    /// The sizes of the ISRs in the last response of each broker.
    isr_sizes: BTreeMap<HostId, Vec<usize>>,
    /// Brokers that every response must list.
    pub(super) live: Vec<HostId>,
}

impl Leaders {
    fn update(&mut self, reporter: HostId, metadata: MetadataResponse) {
        let is_listed = |id: &HostId| metadata.brokers.iter().any(|broker| broker.node_id == i32::from(*id));
        assert!(self.live.iter().all(is_listed), "{reporter} does not list {:?}: {metadata:?}", self.live);
        let mut isr_sizes = Vec::new();
        for topic in metadata.topics {
            let name = topic.name.unwrap_or_default();
            for partition in topic.partitions {
                isr_sizes.push(partition.isr_nodes.len());
                if partition.leader_id >= 0 {
                    let epoch = (name.clone(), partition.partition_index, partition.leader_epoch);
                    let known = *self.by_epoch.entry(epoch.clone()).or_insert(partition.leader_id);
                    assert_eq!(known, partition.leader_id, "two leaders of {epoch:?}");
                }
            }
        }
        self.isr_sizes.insert(reporter, isr_sizes);
    }

    /// Forgets the ISRs after a fault.
    pub(super) fn clear(&mut self) {
        self.isr_sizes.clear();
    }

    /// Whether all brokers have reported that each partition has this number of in-sync replicas.
    pub(super) fn are_in_sync(&self, brokers: usize, replicas: usize) -> bool {
        let is_in_sync = |sizes: &Vec<usize>| !sizes.is_empty() && sizes.iter().all(|size| *size == replicas);
        self.isr_sizes.len() == brokers && self.isr_sizes.values().all(is_in_sync)
    }
}

/// Connects to one broker.
pub(super) async fn connect(client: &ClientConfig, id: HostId) -> Result<Connection, ClientError> {
    let (host, port) = client.bootstrap_servers[usize::from(id) - 1].rsplit_once(':').unwrap();
    let address = NodeAddress { id: None, host: host.into(), port: port.parse().unwrap() };
    let options = ConnectionOptions {
        connector: client.connector.clone(),
        request_timeout: Duration::from_secs(1),
        ..ConnectionOptions::default()
    };
    Connection::connect(address, &options).await
}

/// Polls a broker for the leaders of all partitions. An epoch must have one leader.
pub(super) async fn watch_leaders(client: ClientConfig, id: HostId, leaders: Arc<Mutex<Leaders>>) {
    loop {
        leaders.lock().isr_sizes.remove(&id);
        sleep(RETRY).await;
        let Ok(connection) = connect(&client, id).await else { continue };
        let request = MetadataRequest { topics: None, ..MetadataRequest::default() };
        while let Ok(response) = connection.send(request.clone()).await {
            leaders.lock().update(id, response);
            sleep(Duration::from_millis(250)).await;
        }
    }
}

/// Compares the logs of all replicas with each other and with what the clients know. Returns the number of records.
pub(super) fn check_logs(cluster: &Cluster, produced: &[Produced], consumed: &Consumed) -> usize {
    for (partition, read) in consumed {
        let dir_name = partition.to_string();
        let replicas = cluster.brokers().into_iter();
        let logs: Vec<_> = replicas.filter_map(|id| Some((id, cluster.batches(id, &dir_name)?))).collect();
        let (first, expected) = &logs[0];
        for (id, log) in &logs {
            let is_same = log.len() == expected.len()
                && log.iter().zip(expected).all(|(batch, other)| batch.bytes == other.bytes);
            assert!(is_same, "{partition}: the logs of the brokers {first} and {id} differ");
        }
        let bodies = expected.iter().map(|batch| batch.body(1 << 20).unwrap());
        let records = bodies.flat_map(|body| {
            let records = body.refs().map(|record| record.unwrap());
            records
                .map(|record| (record.offset, record.value.map(Bytes::copy_from_slice)))
                .collect::<Vec<_>>()
        });
        let values: Vec<_> = records.map(|(_, value)| value.unwrap_or_default()).collect();
        assert_eq!(&values, read, "{partition}: the consumer has read other records than those in the logs");
        for Produced { name, offsets, .. } in produced.iter().filter(|each| each.partition == *partition) {
            let prefix = format!("{name}:");
            let found = values.iter().enumerate().filter(|(_, value)| value.starts_with(prefix.as_bytes()));
            let found: Vec<_> = found.collect();
            assert_eq!(found.len(), offsets.len(), "{partition}: records of {name} are lost or duplicated");
            for (sequence, ((offset, value), acknowledged)) in found.into_iter().zip(offsets).enumerate() {
                assert_eq!(value, format!("{name}:{sequence}").as_bytes(), "{partition}: wrong order");
                let is_right = *acknowledged == -1 || *acknowledged == offset as i64;
                assert!(is_right, "{name}:{sequence} is at {offset}, not at {acknowledged}");
            }
        }
    }
    consumed.values().map(Vec::len).sum()
}
