//! Metrics of brokers, topics and partitions. A series with a name of kafka_exporter comes from the partition's leader, or from
//! the active controller while there is none, so that it exists once in a cluster. A series with a JMX name comes from each replica, as in Kafka.

use std::sync::Arc;

use millrace_metadata::config::{effective, topic_def};
use millrace_metadata::image::{ClusterImage, PartitionImage, is_internal_topic};
use millrace_partitions::{FetchIsolation, Partition, Partitions};
use millrace_service::config::ServerConfig;

use super::exposition::{Exposition, Labels, gauge_pieces};

/// A replica on this broker.
struct Row<'a> {
    is_leader: bool,
    topic: &'a str,
    index: i32,
    image: &'a PartitionImage,
    partition: Arc<Partition>,
    /// `min.insync.replicas`, capped at the number of replicas (`kafka.cluster.Partition.effectiveMinIsr`).
    min_insync: usize,
}

impl Row<'_> {
    fn is_under_replicated(&self) -> bool {
        self.image.isr.len() < self.image.replication_factor()
    }

    fn is_under_min_isr(&self) -> bool {
        self.is_leader && self.image.isr.len() < self.min_insync
    }

    fn is_at_min_isr(&self) -> bool {
        self.is_leader && self.image.isr.len() == self.min_insync
    }

    fn is_reassigning(&self) -> bool {
        self.image.is_reassigning()
    }

    fn size_bytes(&self) -> u64 {
        self.partition.size_bytes()
    }
}

/// Name, description and value of a gauge with one series per partition.
type Family<Value = fn(&Row<'_>) -> i64> = (&'static str, &'static str, Value);

/// The value of a gauge that needs only the metadata.
type MetadataValue = fn(&PartitionImage) -> i64;

const LEADER_FAMILIES: [Family; 4] = [
    ("kafka_topic_partition_current_offset", "Offset of the next record.", |row| {
        row.partition.high_watermark()
    }),
    ("kafka_topic_partition_oldest_offset", "Offset of the first record.", |row| {
        row.partition.log_start_offset()
    }),
    ("kafka_topic_partition_leader", "Node id of the leader.", |row| row.image.leader.into()),
    ("kafka_topic_partition_leader_is_preferred", "1 if the leader is the preferred one.", |row| {
        (row.image.replicas.first() == Some(&row.image.leader)).into()
    }),
];

/// A partition without a leader has these too. As with kafka_exporter, alerts find it by its missing `kafka_topic_partition_leader`.
const METADATA_FAMILIES: [Family<MetadataValue>; 3] = [
    ("kafka_topic_partition_replicas", "Number of replicas.", |partition| count(&partition.replicas)),
    ("kafka_topic_partition_in_sync_replica", "Number of in-sync replicas.", |partition| {
        count(in_sync(partition))
    }),
    ("kafka_topic_partition_under_replicated_partition", "1 if a replica is not in sync.", |partition| {
        (in_sync(partition).len() < partition.replication_factor()).into()
    }),
];

/// The metadata can keep the last leader in the ISR of an offline partition.
fn in_sync(partition: &PartitionImage) -> &[i32] {
    if partition.leader < 0 { &[] } else { &partition.isr }
}

const REPLICA_FAMILIES: [Family; 5] = [
    // Strimzi's dashboard lists the topics of this metric.
    (
        "kafka_cluster_partition_replicascount",
        "The replication factor on the leader, and 0 on followers.",
        |row| {
            if row.is_leader { row.image.replication_factor() as i64 } else { 0 }
        },
    ),
    (
        "kafka_cluster_partition_atminisr",
        "1 on the leader if the number of in-sync replicas is min.insync.replicas.",
        |row| row.is_at_min_isr().into(),
    ),
    (
        "kafka_cluster_partition_underminisr",
        "1 on the leader if there are fewer in-sync replicas than min.insync.replicas, so that writes with acks=all fail.",
        |row| row.is_under_min_isr().into(),
    ),
    (
        "kafka_cluster_partition_laststableoffsetlag",
        "Offsets of a replica that consumers with read_committed cannot read yet, because a transaction is open.",
        |row| (row.partition.high_watermark() - row.partition.upper_bound(FetchIsolation::LastStable)).max(0),
    ),
    // The last one, because the series of internal topics continue it.
    (
        LOG_SIZE,
        "Size of a replica in bytes. Internal topics have one series for all replicas on a broker.",
        |row| row.size_bytes().cast_signed(),
    ),
];

const LOG_SIZE: &str = "kafka_log_log_size";

/// The values of one scrape for the families with a series per partition.
pub(super) struct PartitionSeries {
    leaders: Vec<(Labels, [i64; LEADER_FAMILIES.len()])>,
    metadata: Vec<(Labels, [i64; METADATA_FAMILIES.len()])>,
    replicas: Vec<(Labels, [i64; REPLICA_FAMILIES.len()])>,
    internal_sizes: Exposition,
}

impl PartitionSeries {
    /// The number of partitions.
    pub(super) fn size(&self) -> usize {
        self.replicas.len().max(self.metadata.len())
    }

    pub(super) fn into_pieces(self) -> impl Iterator<Item = String> {
        pieces(LEADER_FAMILIES, self.leaders)
            .chain(pieces(METADATA_FAMILIES, self.metadata))
            .chain(pieces(REPLICA_FAMILIES, self.replicas))
            .chain([self.internal_sizes.into_text()])
    }
}

fn values<const N: usize>(families: [Family; N], row: &Row<'_>) -> (Labels, [i64; N]) {
    (
        Labels::new(&[("topic", &row.topic), ("partition", &row.index)]),
        families.map(|(_, _, value)| value(row)),
    )
}

fn pieces<Value, const N: usize>(
    families: [Family<Value>; N],
    rows: Vec<(Labels, [i64; N])>,
) -> impl Iterator<Item = String> {
    let rows = Arc::new(rows);
    families.into_iter().enumerate().flat_map(move |(at, (name, help, _))| {
        gauge_pieces((name, help), Arc::clone(&rows), move |out, (labels, values)| {
            out.write_sample(labels, values[at]);
        })
    })
}

fn count(replicas: &[i32]) -> i64 {
    i64::try_from(replicas.len()).unwrap_or(i64::MAX)
}

/// Writes the metrics of brokers and topics, and returns those of partitions.
pub(super) fn write_metrics(
    exposition: &mut Exposition,
    image: &ClusterImage,
    partitions: &Partitions,
    settings: &ServerConfig,
    is_controller: bool,
) -> PartitionSeries {
    let node_id = settings.node_id;
    brokers(exposition, image);
    exposition.start_gauge("kafka_topic_partitions", "Number of partitions of a topic.");
    let is_reported =
        |partition: &PartitionImage| partition.leader == node_id || (partition.leader < 0 && is_controller);
    let mut metadata = Vec::new();
    for topic in image.topics.iter() {
        if topic.partition(0).is_some_and(is_reported) {
            exposition.write_sample(&Labels::new(&[("topic", &topic.name)]), topic.partition_count());
        }
        if !is_internal_topic(&topic.name) {
            for (index, partition) in topic.partitions.iter().filter(|(_, partition)| is_reported(partition))
            {
                // Until its replica is open, a new partition has no series of a leader, and would look offline.
                if partition.leader == node_id && partitions.replica(&*topic.name, *index).is_err() {
                    continue;
                }
                let labels = Labels::new(&[("topic", &topic.name), ("partition", index)]);
                metadata.push((labels, METADATA_FAMILIES.map(|(_, _, value)| value(partition))));
            }
        }
    }
    let rows = rows(image, partitions, settings);
    replicas(exposition, image, &rows, partitions, node_id);
    controller(exposition, image, partitions, node_id, is_controller);
    // Internal topics have many partitions, which would make up a large part of the series of a small cluster.
    let (internal, rows): (Vec<_>, Vec<_>) = rows.into_iter().partition(|row| is_internal_topic(row.topic));
    let mut internal_sizes = Exposition::continuing(LOG_SIZE);
    for rows in internal.chunk_by(|row, next| row.topic == next.topic) {
        internal_sizes.write_sample(
            &Labels::new(&[("topic", &rows[0].topic)]),
            rows.iter().map(Row::size_bytes).sum::<u64>(),
        );
    }
    PartitionSeries {
        leaders: rows.iter().filter(|row| row.is_leader).map(|row| values(LEADER_FAMILIES, row)).collect(),
        metadata,
        replicas: rows.iter().map(|row| values(REPLICA_FAMILIES, row)).collect(),
        internal_sizes,
    }
}

fn brokers(exposition: &mut Exposition, image: &ClusterImage) {
    let alive = || image.brokers.values().filter(|broker| !broker.fenced);
    exposition.write_gauge("kafka_brokers", "Number of brokers in the cluster.", alive().count());
    exposition.write_gauge(
        "millrace_registered_brokers",
        "Number of registered brokers, active or not. Every node reports it, also without an active controller.",
        image.brokers.len(),
    );
    exposition.start_gauge("kafka_broker_info", "1 for each broker and address.");
    for broker in alive() {
        for endpoint in &broker.endpoints {
            let address = format!("{}:{}", endpoint.host, endpoint.port);
            exposition.write_sample(
                &Labels::new(&[("id", &broker.id), ("address", &address), ("listener", &endpoint.name)]),
                1,
            );
        }
    }
}

/// This broker's partitions, including those of internal topics (`kafka.server.ReplicaManager`).
fn replicas<'a>(
    exposition: &mut Exposition,
    image: &ClusterImage,
    rows: &[Row<'a>],
    partitions: &Partitions,
    node_id: i32,
) {
    let count =
        |is_counted: fn(&Row<'a>) -> bool| rows.iter().filter(|row| row.is_leader && is_counted(row)).count();
    let all = image.topics.iter().flat_map(|topic| topic.partitions.values());
    let here = all.filter(|partition| partition.replicas.contains(&node_id));
    for (name, help, value) in [
        (
            "kafka_server_replicamanager_partitioncount",
            "Partitions with a replica on this broker.",
            here.count(),
        ),
        ("kafka_server_replicamanager_leadercount", "Partitions that this broker leads.", count(|_| true)),
        (
            "kafka_server_replicamanager_underreplicatedpartitions",
            "Partitions that this broker leads, with replicas that are not in sync.",
            count(Row::is_under_replicated),
        ),
        (
            "kafka_server_replicamanager_underminisrpartitioncount",
            "Partitions that this broker leads, with fewer in-sync replicas than min.insync.replicas.",
            count(Row::is_under_min_isr),
        ),
        (
            "kafka_server_replicamanager_atminisrpartitioncount",
            "Partitions that this broker leads, with exactly min.insync.replicas in-sync replicas.",
            count(Row::is_at_min_isr),
        ),
        (
            "kafka_server_replicamanager_reassigningpartitions",
            "Partitions that this broker leads, whose replicas are moving to other brokers.",
            count(Row::is_reassigning),
        ),
        (
            "kafka_server_replicamanager_offlinereplicacount",
            "Replicas on this broker that are offline because of a disk error.",
            partitions.offline().len(),
        ),
        (
            "kafka_log_logmanager_offlinelogdirectorycount",
            "Data directories of this broker with a disk error.",
            partitions
                .data_dirs()
                .iter()
                .filter(|data_dir| partitions.disk_error(data_dir).is_some())
                .count(),
        ),
    ] {
        exposition.write_gauge(name, help, value);
    }
    let held = partitions.all();
    exposition.write_gauge(
        "millrace_replicas_size_bytes",
        "Size of the logs of all replicas on this broker, in bytes.",
        held.iter().map(|partition| partition.size_bytes()).sum::<u64>(),
    );
    exposition.write_gauge(
        "millrace_replicas_waiting_for_streams_groups",
        "Replicas of __consumer_offsets on this broker that stay out of sync, because a Streams group has members.",
        held.iter().filter(|partition| partition.waits_for_streams_group()).count(),
    );
    exposition.start_gauge(
        "kafka_server_replicafetchermanager_maxlag",
        "The largest number of committed records that this broker has not copied from a leader yet.",
    );
    let lag = held.iter().map(|partition| partition.replica_lag()).max().unwrap_or(0);
    exposition.write_sample(&Labels::new(&[("clientId", &"Replica")]), lag);
}

/// The state of the cluster (`org.apache.kafka.controller.metrics.ControllerMetadataMetrics`). Only the active controller
/// reports numbers other than 0, except for partitions that are offline because of a broker's own disk.
fn controller(
    exposition: &mut Exposition,
    image: &ClusterImage,
    partitions: &Partitions,
    node_id: i32,
    is_controller: bool,
) {
    let active = || image.brokers.values().filter(|broker| !broker.fenced);
    let if_controller = |value: usize| if is_controller { value } else { 0 };
    let all =
        || image.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |found| (topic, found)));
    let without_leader = all().filter(|(_, (_, partition))| partition.leader < 0).count();
    let is_not_preferred = |partition: &PartitionImage| partition.replicas.first() != Some(&partition.leader);
    let not_preferred = all().filter(|(_, (_, partition))| is_not_preferred(partition)).count();
    let on_failed_disk = all().filter(|(topic, (index, partition))| {
        let is_offline =
            || partitions.replica(&*topic.name, **index).map_or(true, |found| found.is_offline());
        partition.leader == node_id && is_offline()
    });
    for (name, help, value) in [
        (
            "kafka_controller_kafkacontroller_activecontrollercount",
            "1 if this broker is the active controller.",
            if_controller(1),
        ),
        (
            "kafka_controller_kafkacontroller_activebrokercount",
            "Number of active brokers.",
            if_controller(active().count()),
        ),
        (
            "kafka_controller_kafkacontroller_fencedbrokercount",
            "Number of registered brokers that are not active.",
            if_controller(image.brokers.len() - active().count()),
        ),
        (
            "kafka_controller_kafkacontroller_offlinepartitionscount",
            "Number of partitions without an active leader.",
            if_controller(without_leader) + on_failed_disk.count(),
        ),
        (
            "kafka_controller_kafkacontroller_preferredreplicaimbalancecount",
            "Number of partitions whose leader is not the preferred one.",
            if_controller(not_preferred),
        ),
    ] {
        exposition.write_gauge(name, help, value);
    }
}

fn rows<'a>(image: &'a ClusterImage, partitions: &Partitions, settings: &ServerConfig) -> Vec<Row<'a>> {
    let rows = image.topics.iter().flat_map(|topic| {
        let min_insync = min_insync(image, &topic.name, settings);
        let here =
            topic.partitions.iter().filter(|(_, partition)| partition.replicas.contains(&settings.node_id));
        here.filter_map(move |(index, image)| {
            let partition = partitions.replica(&*topic.name, *index).ok()?;
            Some(Row {
                is_leader: image.leader == settings.node_id,
                topic: &topic.name,
                index: *index,
                image,
                partition,
                min_insync: min_insync.min(image.replication_factor()),
            })
        })
    });
    rows.collect()
}

/// A topic's `min.insync.replicas`.
pub(crate) fn min_insync(image: &ClusterImage, topic: &str, settings: &ServerConfig) -> usize {
    let node = settings.node_id.to_string();
    let layers = image.configs.topic_layers(topic, &node, &settings.properties);
    let value = topic_def("min.insync.replicas").and_then(|def| effective(def, &layers));
    value.and_then(|value| value.to_string().parse().ok()).unwrap_or(1)
}
