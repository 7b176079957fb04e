//! Scenarios with a partition that has been idle for so long that the periodic checks skip it.

use millrace_client::ResourceKind;
use millrace_protocol::ErrorCode;
use millrace_tests::records::batch;
use tokio::time::sleep;

use super::cluster::{Cluster, Crash};
use super::topic::{Nodes, PARTITION, SMALL_SEGMENTS, Topic, scenario, seconds};

/// Broker 2 leads.
async fn idle_topic(cluster: &mut Cluster, settings: &[&str]) -> Topic {
    let mut topic = Topic::create(cluster, &[2, 3, 4], settings).await;
    topic.write(cluster, seconds(2)).await;
    sleep(seconds(5)).await;
    topic
}

#[test]
fn a_dead_follower_leaves_the_isr_of_an_idle_partition_and_returns() {
    scenario(Nodes::Four, &["broker.session.timeout.ms=3000"], async |mut cluster| {
        let mut topic = idle_topic(&mut cluster, &[]).await;
        cluster.crash_broker(4, Crash::PowerFailure);
        topic.wait_for(seconds(4), "4 out of sync", |state| !state.isr.contains(&4)).await;
        cluster.start_broker(4);
        topic.in_sync().await;
        topic.check(&mut cluster).await;
    });
}

/// The controller still hears the follower, so only the leader's check can remove it.
#[test]
fn a_silent_follower_leaves_the_isr_after_one_append_to_an_idle_partition() {
    scenario(Nodes::Four, &["replica.lag.time.max.ms=4000"], async |mut cluster| {
        let topic = idle_topic(&mut cluster, &[]).await;
        cluster.network.cut(4, 2);
        sleep(seconds(6)).await;
        assert_eq!(topic.send(2, 1, batch(&[b"x"])).await, ErrorCode::NONE);
        sleep(seconds(3)).await;
        assert_eq!(topic.state().await.isr.len(), 3, "the lag begins with the append");
        topic.wait_for(seconds(3), "4 out of sync", |state| !state.isr.contains(&4)).await;
    });
}

#[test]
fn a_shorter_retention_empties_an_idle_partition() {
    scenario(Nodes::Four, &["log.retention.check.interval.ms=4000"], async |mut cluster| {
        let topic = idle_topic(&mut cluster, &[SMALL_SEGMENTS]).await;
        topic.configure(ResourceKind::Topic, "t", "retention.ms=1000").await;
        sleep(seconds(5)).await;
        for id in [2, 3, 4] {
            assert_eq!(cluster.stored_batches(id, PARTITION).len(), 0, "broker {id}");
        }
    });
}

#[test]
fn a_lower_lag_lets_the_cleaner_compact_an_idle_partition() {
    scenario(Nodes::Four, &["log.cleaner.backoff.ms=2000"], async |mut cluster| {
        let settings = [SMALL_SEGMENTS, "cleanup.policy=compact", "min.compaction.lag.ms=3600000"];
        let mut topic = idle_topic(&mut cluster, &settings).await;
        let before = cluster.stored_batches(2, PARTITION).len();
        topic.configure(ResourceKind::Topic, "t", "min.compaction.lag.ms=0").await;
        sleep(seconds(3)).await;
        for id in [2, 3, 4] {
            assert!(cluster.stored_batches(id, PARTITION).len() < before, "broker {id}");
        }
        topic.check(&mut cluster).await;
    });
}
