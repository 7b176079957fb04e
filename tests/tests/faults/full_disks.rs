//! The runbook's step for full disks works if all disks of a cluster are full.

use std::time::Duration;

use millrace_protocol::ErrorCode;
use millrace_tests::records::{PRODUCE_VERSION, batch, fetch, produce, produce_request};
use millrace_tests::until;

use super::TOPIC;
use super::brokers::{Brokers, Layout};
use super::network;
use super::replicas::{segments, stored_values};

const RECORD: &[u8] = &[b'x'; 100_000];
/// The free space of the followers. The leader has a little more.
const FREE_BYTES: u64 = 20 << 20;

/// The only segment ends with records that the followers have no space for. They are not committed, and retention deletes only
/// committed records.
#[test]
fn shorter_retention_frees_disks_that_are_all_full() {
    if network::isolate("full_disks::shorter_retention_frees_disks_that_are_all_full") {
        fill_and_free();
    }
}

fn fill_and_free() {
    // By default, the step takes up to six minutes.
    let intervals = ["log.retention.check.interval.ms=1000", "log.segment.delete.delay.ms=1000"];
    let settings = |_| intervals.map(str::to_owned).to_vec();
    let layout = Layout { disk_mib: 64, settings: &settings, ..Layout::default() };
    let Some(mut brokers) = Brokers::start("full-disks", &layout) else { return };
    brokers.create_topic(TOPIC, &[[1, 2, 3]], &[]);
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
        assert_eq!(segments(&brokers.cluster.broker(id).data.join(format!("{TOPIC}-0"))).len(), 1);
        assert!(brokers.disk(id).free_bytes() < FREE_BYTES / 4, "the disk of broker {id} is not full");
    }

    brokers.run_command(1, &format!("config set topic {TOPIC} retention.ms=1000"));

    for id in brokers.ids() {
        until(&format!("the disk of broker {id} has space"), || {
            brokers.assert_running();
            (brokers.disk(id).free_bytes() > FREE_BYTES / 2).then_some(())
        });
    }
    brokers.wait_in_sync();
    until("a record is acknowledged", || {
        let mut leader = brokers.connect(brokers.partition(1).leader_id);
        produce(&mut leader, TOPIC, batch(&[RECORD])).error_code.is_ok().then_some(())
    });
    brokers.finish();
}
