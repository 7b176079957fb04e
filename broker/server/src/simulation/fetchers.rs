//! Scenarios for what a follower acknowledges, and for several fetchers.

use millrace_client::ResourceKind;
use millrace_log::disk::sim::Call;
use millrace_protocol::ErrorCode;
use millrace_tests::records::batch;
use rustix::io::Errno;

use super::cluster::Crash;
use super::topic::{Nodes, PARTITION, Topic, scenario, seconds};

#[test]
fn a_follower_does_not_acknowledge_records_whose_flush_has_failed() {
    scenario(Nodes::Four, &[], async |mut cluster| {
        let topic = Topic::create(&mut cluster, &[2, 3], &["flush.messages=1"]).await;
        assert_eq!(topic.send(2, -1, batch(&[b"flushed"])).await, ErrorCode::NONE);
        cluster.disk(3).fail(Call::Sync, PARTITION, Errno::IO.raw_os_error(), 0, usize::MAX);
        assert_ne!(topic.send(2, -1, batch(&[b"not flushed"])).await, ErrorCode::NONE);
        assert_eq!(topic.fetch(2, 0).await.high_watermark, 1);
    });
}

#[test]
fn several_fetchers_continue_after_a_change_of_their_number_and_of_the_leader() {
    scenario(Nodes::Four, &["num.replica.fetchers=3"], async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[2, 3, 4], &[]).await;
        for count in [8, 1, 4] {
            topic.configure(ResourceKind::Broker, "", &format!("num.replica.fetchers={count}")).await;
            topic.write(&mut cluster, seconds(1)).await;
            assert_eq!(topic.state().await.isr.len(), 3, "with {count} fetchers");
        }
        cluster.crash_broker(2, Crash::Kill);
        topic.write(&mut cluster, seconds(1)).await;
        cluster.start_broker(2);
        topic.in_sync().await;
        topic.check(&mut cluster).await;
    });
}
