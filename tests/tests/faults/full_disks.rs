//! Shorter retention and DeleteRecords free the disks of a cluster even if all of them are full.

use std::time::Duration;

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use millrace_tests::records::{PRODUCE_VERSION, batch, fetch, produce, produce_request};
use millrace_tests::until;

use super::TOPIC;
use super::brokers::{Brokers, Layout};
use super::network;
use super::replicas::{segments, stored_values};

const RECORD: &[u8] = &[b'x'; 100_000];
/// The free space of the followers. The leader has a little more.
const FREE_BYTES: u64 = 20 << 20;
/// For a disk that is not quite full. By default, it gets space after up to six minutes.
const INTERVALS: [&str; 2] = ["log.retention.check.interval.ms=1000", "log.segment.delete.delay.ms=1000"];

/// The only segment ends with records that the followers have no space for. They are not committed, and retention deletes only
/// committed records.
#[test]
fn shorter_retention_frees_disks_that_are_all_full() {
    if network::isolate("full_disks::shorter_retention_frees_disks_that_are_all_full") {
        fill_and_free("full-disks", &INTERVALS, &[], 3, |brokers| {
            brokers.run_command(1, &format!("config set topic {TOPIC} retention.ms=1000 --yes"));
        });
    }
}

/// Followers learn the start of the log from Fetch responses, and do not fetch while their disk is full.
#[test]
fn deleting_records_frees_disks_that_are_all_full() {
    if network::isolate("full_disks::deleting_records_frees_disks_that_are_all_full") {
        fill_and_free("full-disks-deleted", &INTERVALS, &[("segment.bytes", "2097152")], 3, delete_records);
    }
}

/// The leader's only segment ends with records that are not committed. Either its successor lacks them and it truncates, or they
/// are committed first, and the second request deletes them. If the truncation makes enough space, it keeps the segment.
#[test]
fn deleting_records_frees_the_active_segments_of_full_disks() {
    if network::isolate("full_disks::deleting_records_frees_the_active_segments_of_full_disks") {
        fill_and_free("full-disks-active", &[], &[], 2, |brokers| {
            delete_records(brokers);
            write(brokers);
            delete_records(brokers);
        });
    }
}

/// Deletes all committed records.
fn delete_records(brokers: &Brokers) {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: -1 }];
    let topics = vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 20_000 };
    // The first replica that has space again takes over, and clients follow it.
    let code = until("the leader answers", || {
        let response = brokers.connect(brokers.partition(1).leader_id).request(&request, 2);
        Some(response.topics[0].partitions[0].error_code)
            .filter(|it| *it != ErrorCode::NOT_LEADER_OR_FOLLOWER)
    });
    assert_eq!(code, ErrorCode::NONE);
}

fn write(brokers: &Brokers) {
    until("a record is acknowledged", || {
        let mut leader = brokers.connect(brokers.partition(1).leader_id);
        produce(&mut leader, TOPIC, batch(&[RECORD])).error_code.is_ok().then_some(())
    });
}

/// After `free`, at least `emptied` disks must lose most of their records, and all replicas must store new ones.
fn fill_and_free(
    name: &str,
    settings: &[&str],
    configs: &[(&str, &str)],
    emptied: usize,
    free: impl FnOnce(&Brokers),
) {
    let settings: Vec<_> = settings.iter().map(|setting| (*setting).to_owned()).collect();
    let layout = Layout { disk_mib: 64, settings: &|_| settings.clone(), ..Layout::default() };
    let Some(mut brokers) = Brokers::start(name, &layout) else { return };
    brokers.create_topic(TOPIC, &[[1, 2, 3]], configs);
    for (id, left_bytes) in [(1, FREE_BYTES + (2 << 20)), (2, FREE_BYTES), (3, FREE_BYTES)] {
        brokers.disk(id).fill(left_bytes);
    }
    let mut connection = brokers.connect(1);
    let request = produce_request(TOPIC, 0, 1, Some(batch(&[RECORD])));
    until("the leader's disk is full", || {
        // The followers keep up as long as they have space.
        std::thread::sleep(Duration::from_millis(10));
        let response = connection.request(&request, PRODUCE_VERSION);
        (response.responses[0].partition_responses[0].error_code == ErrorCode::KAFKA_STORAGE_ERROR)
            .then_some(())
    });
    until("the followers are out of sync", || (brokers.partition(1).isr_nodes.len() == 1).then_some(()));
    let committed = fetch(&mut connection, TOPIC, 0, 1).high_watermark;
    assert!(committed < stored_values(&brokers, 1).len() as i64, "all {committed} records are committed");
    for id in brokers.ids() {
        let count = segments(&brokers.cluster.broker(id).data.join(format!("{TOPIC}-0"))).len();
        assert_eq!(count == 1, configs.is_empty(), "{count} segments");
        assert!(brokers.disk(id).free_bytes() < FREE_BYTES / 4, "the disk of broker {id} is not full");
    }

    free(&brokers);

    until("the disks have space", || {
        brokers.assert_running();
        let count = brokers.ids().filter(|id| brokers.disk(*id).free_bytes() > FREE_BYTES / 2).count();
        (count >= emptied).then_some(())
    });
    brokers.wait_in_sync();
    write(&brokers);
    brokers.finish();
}
