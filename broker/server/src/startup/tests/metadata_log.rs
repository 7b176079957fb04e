//! Segments and snapshots of the metadata log.

use millrace_log::disk::sim::{Call, SimDisk};
use millrace_metadata::MetadataRecord;
use millrace_protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use millrace_protocol::messages::metadata_records::{BeginTransactionRecord, TopicRecord};
use millrace_protocol::records::{BatchBuilder, BatchOptions, Batches};

use super::*;

const TOPICS: i32 = 33;

/// Writes 1.08 MB of records to the metadata log: a long setting for each topic.
async fn write_metadata(services: &Arc<Services>, partition: usize) {
    let config = AlterableConfig {
        name: "follower.replication.throttled.replicas".to_owned(),
        config_operation: 0,
        value: Some(vec![format!("{partition}:1"); 6553].join(",")),
    };
    let resource = |index| AlterConfigsResource {
        resource_type: 2,
        resource_name: format!("topic-{index}"),
        configs: vec![config.clone()],
    };
    let resources = (0..TOPICS).map(resource).collect();
    let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
    let response = call(services, &request, 1).await;
    assert!(response.responses.iter().all(|resource| resource.error_code.is_ok()), "{response:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn segments_and_snapshots_have_the_configured_size_and_age() {
    let fixture = Fixture::with(&[
        "metadata.log.segment.bytes=8388608",
        "metadata.log.max.record.bytes.between.snapshots=12500000",
    ]);
    let directory = fixture.dir("data/__cluster_metadata-0");
    let files = |suffix: &str| {
        let files = std::fs::read_dir(&directory).unwrap();
        files.filter(|file| file.as_ref().unwrap().file_name().to_str().unwrap().ends_with(suffix)).count()
    };
    let services = fixture.start(|| {}).await;
    for index in 0..TOPICS {
        create(&services, &format!("topic-{index}"), 1).await;
    }
    for written in 1..=11 {
        write_metadata(&services, 10 + written).await;
        maintenance::maintain(&services).await;
        assert_eq!((files(".log"), files(".checkpoint")), (1 + written / 8, 0), "{written} appends");
    }
    write_metadata(&services, 22).await;
    maintenance::maintain(&services).await;
    assert_eq!((files(".log"), files(".checkpoint")), (1, 1));
    stop(&services, TaskTracker::new(), Tasks::default()).await.unwrap();
    drop(services);

    let fixture = Fixture { overrides: &["metadata.log.segment.ms=1"], ..fixture };
    let services = fixture.start(|| {}).await;
    let (segments, started) = (files(".log"), Instant::now());
    for partition in 30.. {
        if files(".log") > segments {
            break;
        }
        assert!(started.elapsed() < TIMEOUT, "there is no new segment");
        write_metadata(&services, partition).await;
    }
    stop(&services, TaskTracker::new(), Tasks::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_controller_waits_for_space_on_a_full_disk() {
    let (fixture, disk) = (Fixture::new(), SimDisk::new());
    let open = async || {
        let (config, metrics) = (fixture.config(), Arc::new(Metrics::new().unwrap()));
        let settings = Arc::clone(&config.load());
        let sockets = bind_all(&settings).await.unwrap();
        let checked = check_dirs(Arc::new(disk.for_process()), &settings, 100).unwrap();
        let listener = settings.cluster.inter_broker_listener.clone();
        let peers = Arc::new(Peers::new(settings.node_id, listener, None, PeerSecurity::default()));
        open_services(
            checked,
            &config,
            &sockets.listeners,
            (peers, Stores::default()),
            levels(),
            metrics,
            100,
        )
        .unwrap()
    };
    let services = open().await;
    open_partitions(&services).await.unwrap();
    create(&services, "before", 1).await;
    stop(&services, TaskTracker::new(), Tasks::default()).await.unwrap();
    disk.kill();
    disk.set_capacity(disk.used_bytes());
    // Another process takes the space that the reserve frees for records.
    disk.fail(Call::Write, "0.log", rustix::io::Errno::NOSPC.raw_os_error(), 0, usize::MAX);

    let services = open().await;
    let first = services.quorum.status().epoch;
    let mut status = services.quorum.subscribe();
    let retried = tokio::time::timeout(TIMEOUT, status.wait_for(|status| status.epoch > first)).await;
    assert_eq!(retried.unwrap().unwrap().leader, None);
    disk.clear_faults();
    open_partitions(&services).await.unwrap();
    create(&services, "after", 1).await;
    assert!(services.metadata.load().topics.by_name("before").is_some());
}

/// KIP-868. The first controller of Apache Kafka can fail while it writes the first records of a cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_controller_aborts_the_transaction_of_the_previous_one() {
    let fixture = Fixture::new();
    let services = fixture.start(|| {}).await;
    create(&services, "before", 1).await;
    stop(&services, TaskTracker::new(), Tasks::default()).await.unwrap();
    drop(services);

    let log = fixture.dir("data/__cluster_metadata-0/00000000000000000000.log");
    let mut bytes = std::fs::read(&log).unwrap();
    let last = Batches::new(bytes.clone().into()).last().unwrap().unwrap().header;
    let (base_offset, leader_epoch) = (last.next_offset(), last.leader_epoch);
    let mut batch = BatchBuilder::new(BatchOptions { base_offset, leader_epoch, ..BatchOptions::default() });
    let lost = TopicRecord { name: "lost".to_owned(), topic_id: Uuid([1; 16]) };
    for record in [BeginTransactionRecord::default().into(), lost.into()] {
        batch.append(
            0,
            None,
            Some(&MetadataRecord::encode(&record, millrace_metadata::image::METADATA_VERSION_LEVEL).unwrap()),
            &[],
        );
    }
    bytes.extend_from_slice(&batch.build().unwrap());
    std::fs::write(&log, bytes).unwrap();

    let services = fixture.start(|| {}).await;
    create(&services, "after", 1).await;
    let image = services.metadata.load();
    assert!(image.topics.by_name("after").is_some() && image.topics.by_name("lost").is_none());
    stop(&services, TaskTracker::new(), Tasks::default()).await.unwrap();
}
