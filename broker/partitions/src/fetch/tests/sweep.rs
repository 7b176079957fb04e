//! The check of all replicas, which does not depend on announcements.

use futures_util::FutureExt as _;
use millrace_runtime::clock::steady_ms;

use super::*;

#[tokio::test(start_paused = true)]
async fn the_sweep_finds_a_lagging_follower_that_was_not_announced() {
    let logs = Arc::clone(Fixture::new().partitions.logs());
    let metrics = Arc::new(PartitionMetrics::new(&prometheus::Registry::new()).unwrap());
    let partitions = Partitions::new(logs, metrics, 100, Duration::from_millis(1));
    partitions.set_active_brokers([(1, 1), (2, 1)].into(), Default::default());
    partitions.check_unsettled();

    let topic_id = Uuid([1; 16]);
    let mut led = replica(topic_id, 0);
    led.leadership.is_replicated = true;
    led.state = PartitionState { replicas: vec![1, 2], isr: vec![1, 2], ..led.state };
    assert!(partitions.apply(&[led]).is_empty());
    assert_eq!(partitions.isr_manager().take_unsettled().len(), 1, "the announcement is lost");
    let version = partitions.health_version();
    // The lag is measured with the real clock.
    let late_ms = steady_ms() + 2;
    millrace_tests::until("the follower is late", || (steady_ms() > late_ms).then_some(()));

    partitions.check_unsettled();
    assert!(partitions.isr_manager().proposals().now_or_never().is_none());
    assert_eq!(partitions.health_version(), version);

    tokio::time::advance(Duration::from_secs(60)).await;
    partitions.check_unsettled();
    let proposals = partitions.isr_manager().proposals().now_or_never().unwrap();
    assert_eq!(proposals[&(topic_id, 0)].isr.len(), 1);
    assert!(partitions.health_version() > version, "the search for replicas to repair runs again");
}
