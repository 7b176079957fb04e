//! A runtime on a real partition, whose follower and elections the test controls.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use millrace_log::disk::sim::SimDisk;
use millrace_log::{Intervals, LogConfig, LogDir, LogManager, ManagerConfig};
use millrace_metadata::MetadataRecord;
use millrace_metadata::image::ClusterImage;
use millrace_partitions::fetch::{self, FetchParams, Follower};
use millrace_partitions::{
    FetchIsolation, FetchSessions, Leadership, Partition, PartitionMetrics, Partitions, Replica,
    ReplicationConfig, Throttled,
};
use millrace_protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use millrace_protocol::messages::metadata_records::{PartitionRecord, TopicRecord};
use millrace_protocol::records::{Batch, Batches};
use millrace_protocol::{ErrorCode, Uuid};
use millrace_replication::leader::PartitionState;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::runtime::Runtime;
use super::shard::CoordinatorShard;

const TOPIC_ID: Uuid = Uuid([7; 16]);

/// Broker 1, with the only partition of the topic. Broker 2 has the other replica, and both are required for a commit.
pub(super) struct Fixture<S: CoordinatorShard> {
    pub(super) runtime: Arc<Runtime<S>>,
    pub(super) disk: SimDisk,
    /// Takes effect with the next change of leader or ISR.
    pub(super) config: LogConfig,
    partitions: Arc<Partitions>,
    image: Arc<ArcSwap<ClusterImage>>,
    changed: watch::Sender<()>,
    state: PartitionState,
}

/// Returns when all other tasks wait. The test's runtime must have one thread and a paused clock.
pub(super) async fn settle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

fn image_with(topic: &str, leader_epoch: i32, others: &[MetadataRecord]) -> Arc<ClusterImage> {
    let own: [MetadataRecord; 2] = [
        TopicRecord { name: topic.to_owned(), topic_id: TOPIC_ID }.into(),
        PartitionRecord {
            topic_id: TOPIC_ID,
            partition_id: 0,
            replicas: vec![1, 2],
            leader_epoch,
            ..Default::default()
        }
        .into(),
    ];
    Arc::new(ClusterImage::new("c").apply(own.iter().chain(others)).unwrap().0)
}

impl<S: CoordinatorShard<Input: Send>> Fixture<S> {
    /// This broker leads the empty partition.
    pub(super) async fn start(context: S::Context) -> Self {
        let config = ManagerConfig {
            dirs: vec![PathBuf::from("/data")],
            metadata_dir: PathBuf::from("/data"),
            format_new_dirs: false,
            node_id: 1,
            cluster_id: None,
            open_files_max: 64,
            threads_per_dir: 1,
            dedupe_bytes_max: 1 << 20,
            intervals: Intervals::default(),
        };
        let disk = SimDisk::new();
        let dirs = LogManager::check(Arc::new(disk.clone()), config).unwrap();
        let logs = Arc::new(LogManager::open(dirs, |_| None, 0).unwrap());
        let partitions = Partitions::new(
            logs,
            Arc::new(PartitionMetrics::new(&prometheus::Registry::new()).unwrap()),
            100,
            Duration::from_secs(600),
        );
        let image = Arc::new(ArcSwap::new(image_with(S::TOPIC, 0, &[])));
        let view = Arc::clone(&image);
        let runtime = Arc::new(Runtime::new(Arc::clone(&partitions), move || view.load_full(), context));
        let (changed, receiver) = watch::channel(());
        let running = Arc::clone(&runtime);
        tokio::spawn(async move { running.run(receiver).await });
        let state =
            PartitionState { leader_epoch: -1, partition_epoch: -1, replicas: vec![1, 2], isr: vec![1, 2] };
        let mut fixture =
            Self { runtime, disk, config: LogConfig::default(), partitions, image, changed, state };
        fixture.elect(1).await;
        fixture
    }

    pub(super) async fn elect(&mut self, leader_id: i32) {
        self.state.leader_epoch += 1;
        self.image.store(image_with(S::TOPIC, self.state.leader_epoch, &[]));
        self.apply(leader_id).await;
    }

    /// The partition learns of the election while the runtime handles the previous image.
    pub(super) async fn elect_without_image(&mut self, leader_id: i32) {
        self.state.leader_epoch += 1;
        self.apply(leader_id).await;
    }

    /// Replaces the image with one that has the last election and these records.
    pub(super) async fn publish(&self, records: &[MetadataRecord]) {
        self.image.store(image_with(S::TOPIC, self.state.leader_epoch, records));
        self.changed.send_replace(());
        settle().await;
    }

    pub(super) async fn set_isr(&mut self, isr: &[i32]) {
        self.state.isr = isr.to_vec();
        self.apply(1).await;
    }

    async fn apply(&mut self, leader_id: i32) {
        self.state.partition_epoch += 1;
        let leader_epoch = self.state.leader_epoch;
        let failed = self.partitions.apply(&[Replica {
            topic: S::TOPIC.into(),
            topic_id: TOPIC_ID,
            index: 0,
            leadership: Leadership {
                leader_id,
                leader_epoch,
                is_leader: leader_id == 1,
                is_replicated: true,
            },
            state: self.state.clone(),
            is_in_sync: true,
            is_dispensable: false,
            min_insync_replicas: 2,
            throttled: Throttled::default(),
            config: Arc::new(self.config.clone()),
            dir: LogDir::New,
        }]);
        assert!(failed.is_empty(), "{failed:?}");
        self.changed.send_replace(());
        settle().await;
    }

    pub(super) fn partition(&self) -> Arc<Partition> {
        self.partitions.replica(S::TOPIC, 0).unwrap()
    }

    /// The follower has the records before `fetch_offset`.
    pub(super) async fn replicate_to(&self, fetch_offset: i64) {
        let current_leader_epoch = self.state.leader_epoch;
        let partitions = vec![FetchPartition { current_leader_epoch, fetch_offset, ..Default::default() }];
        let topics = vec![FetchTopic { topic: S::TOPIC.into(), topic_id: TOPIC_ID, partitions }];
        let request = FetchRequest { topics, session_epoch: -1, ..Default::default() };
        let follower = Some(Follower { node_id: 2, broker_epoch: -1 });
        let params = FetchParams {
            version: 12,
            correlation_id: 1,
            follower,
            bytes_max: 1 << 20,
            reader: Default::default(),
        };
        let sessions = FetchSessions::new(1, Duration::ZERO);
        drop(fetch::start(&self.partitions, &sessions, &ReplicationConfig::default(), params, request));
        settle().await;
    }

    /// The follower has all records.
    pub(super) async fn replicate(&self) {
        self.replicate_to(self.partition().upper_bound(FetchIsolation::LogEnd)).await;
    }

    /// Returns when the shard has handled the request.
    pub(super) async fn send(&self, input: S::Input) -> JoinHandle<Result<S::Reply, ErrorCode>> {
        let runtime = Arc::clone(&self.runtime);
        let reply = tokio::spawn(async move { runtime.handle("key", input).await });
        settle().await;
        reply
    }

    /// The batches of the log.
    pub(super) fn batches(&self) -> Vec<Batch> {
        let range = self.partition().read(0, 1 << 30, true, FetchIsolation::LogEnd).unwrap();
        let bytes = range.map(|range| range.read_to_bytes().unwrap()).unwrap_or_default();
        Batches::new(bytes).complete().map(Result::unwrap).collect()
    }
}
