//! Scenarios in which a disk cannot read a sector of a segment.

use millrace_log::disk::read_file;

use super::cluster::{Cluster, Crash};
use super::network::HostId;
use super::topic::{Nodes, PARTITION, STEP_MAX, Topic, scenario, seconds, within};

async fn write(cluster: &mut Cluster) -> Topic {
    let mut topic = Topic::create(cluster, &[2, 3, 4], &[]).await;
    let producer = topic.start_producer(cluster, seconds(2), 1000);
    topic.join(producer).await;
    topic
}

fn spoil_sector(cluster: &Cluster, id: HostId) {
    cluster.disk(id).make_unreadable(&cluster.segments(id, PARTITION)[0], 20_480..20_992).unwrap();
}

async fn check_repaired(cluster: &mut Cluster, mut topic: Topic, id: HostId) {
    let segment = cluster.segments(id, PARTITION).remove(0);
    within(STEP_MAX, async || read_file(cluster.disk(id), &segment).map_err(|error| error.to_string())).await;
    topic.move_leader(id).await;
    topic.check(cluster).await;
}

#[test]
fn the_scan_finds_an_unreadable_sector() {
    for id in [2, 3] {
        scenario(Nodes::Four, &["log.scan.interval.ms=5000"], async move |mut cluster| {
            let topic = write(&mut cluster).await;
            spoil_sector(&cluster, id);
            check_repaired(&mut cluster, topic, id).await;
        });
    }
}

#[test]
fn a_consumer_gets_the_records_of_an_unreadable_sector() {
    scenario(Nodes::Four, &[], async |mut cluster| {
        let topic = write(&mut cluster).await;
        spoil_sector(&cluster, 2);
        let count = topic.produced[0].offsets.len();
        let end = tokio::sync::watch::channel(Some(count)).1;
        let consumer = super::workload::consume(cluster.client(), vec![topic.partition.clone()], end);
        tokio::time::timeout(STEP_MAX, consumer).await.expect("the consumer does not get all records");
        check_repaired(&mut cluster, topic, 2).await;
    });
}

#[test]
fn a_broker_starts_with_an_unreadable_sector() {
    scenario(Nodes::Four, &[], async |mut cluster| {
        let topic = write(&mut cluster).await;
        cluster.crash_broker(2, Crash::Kill);
        spoil_sector(&cluster, 2);
        cluster.start_broker(2);
        check_repaired(&mut cluster, topic, 2).await;
    });
}
