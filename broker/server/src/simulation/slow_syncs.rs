//! Scenarios for syncs that are slow or hang.

use std::time::Duration;

use millrace_client::config::ClientConfig;
use millrace_client::net::RequestOptions;
use millrace_client::{NewTopic, TopicPartition};
use millrace_protocol::{ErrorCode, Uuid};
use millrace_tests::records::{batch, produce_request};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::checks::end_offset;
use super::cluster::{CONTROLLER_PORT, Crash};
use super::network::Ports;
use super::topic::{Nodes, PARTITION, STEP_MAX, Topic, create_with, scenario, seconds};
use super::workload::{PAUSE_MAX, connect, produce};

/// Sends a record to broker 2, which must acknowledge it.
async fn send(client: &ClientConfig, topic: &Topic, acks: i16) {
    let mut request = produce_request("t", 0, acks, Some(batch(&[b"x"])));
    request.topic_data[0].topic_id = topic.id;
    let connection = connect(client, 2).await.unwrap();
    let response =
        connection.send_with(RequestOptions::with_timeout(seconds(30)), |_| request).await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, ErrorCode::NONE);
}

#[test]
fn the_syncs_of_the_leader_and_its_followers_overlap() {
    scenario(Nodes::Four, &[], async |mut cluster| {
        let topic = Topic::create(&mut cluster, &[2, 3, 4], &[]).await;
        let client = cluster.client();
        for (delays, acks, expected) in
            [([2, 2, 2], -1, 2), ([1, 1, 3], -1, 3), ([3, 1, 1], -1, 3), ([1, 3, 3], 1, 1)]
        {
            (2..)
                .zip(delays)
                .for_each(|(id, delay)| cluster.disk(id).set_sync_delay(PARTITION, seconds(delay)));
            let sent = Instant::now();
            send(&client, &topic, acks).await;
            assert_eq!(sent.elapsed().as_secs(), expected, "acks={acks} with syncs of {delays:?} s");
        }
    });
}

// Unlike in Kafka: With `acks=1`, a synced topic waits up to a second for its in-sync replicas. Assumption: That wait adds an error only
// for a record that a new leader lacks.
#[test]
fn a_killed_leader_loses_no_record_with_acks_1_although_its_followers_have_paused() {
    scenario(Nodes::Four, &[], async |mut cluster| {
        let topic = Topic::create(&mut cluster, &[2, 3, 4], &[]).await;
        let client = cluster.client();
        (3..=4).for_each(|id| cluster.network.pause(id, Ports::All));
        let acknowledge_and_kill = async {
            for _ in 0..3 {
                send(&client, &topic, 1).await;
            }
            cluster.network.end(2, true);
        };
        let resume = async {
            sleep(Duration::from_millis(300)).await;
            (3..=4).for_each(|id| cluster.network.resume(id));
        };
        tokio::join!(acknowledge_and_kill, resume);
        cluster.crash_broker(2, Crash::PowerFailure);

        let state =
            topic.wait_for(STEP_MAX, "another leader", |state| state.leader.is_some_and(|id| id != 2)).await;
        assert_eq!(end_offset(&cluster.batches(state.leader.unwrap(), PARTITION).unwrap()), 3);
    });
}

/// Sends records with `acks=1` to broker 2, one after the other, until it refuses one. Returns how many it has acknowledged.
async fn send_until_refused(client: ClientConfig, topic_id: Uuid) -> i64 {
    let connection = connect(&client, 2).await.unwrap();
    let mut acknowledged = 0;
    loop {
        let mut request = produce_request("t", 0, 1, Some(batch(&[b"x"])));
        request.topic_data[0].topic_id = topic_id;
        match connection.send(request).await.unwrap().responses[0].partition_responses[0].error_code {
            ErrorCode::NONE => acknowledged += 1,
            ErrorCode::NOT_LEADER_OR_FOLLOWER => return acknowledged,
            code => panic!("{code}"),
        }
    }
}

/// Broker 2 learns of each handover late. A refusal of a stored record would be an error without need, or a duplicate.
#[test]
fn a_planned_handover_acknowledges_exactly_the_records_with_acks_1_that_it_keeps() {
    for (is_shutdown, lag_ms) in [(false, 0), (false, 50), (true, 0), (true, 50)] {
        scenario(Nodes::Four, &[], async move |mut cluster| {
            let topic = Topic::create(&mut cluster, &[2, 3, 4], &[]).await;
            cluster.network.delay_reads(2, Ports::Only(CONTROLLER_PORT), Duration::from_millis(lag_ms));
            let producers: JoinSet<_> =
                (0..8).map(|_| send_until_refused(cluster.client(), topic.id)).collect();
            sleep(Duration::from_millis(200)).await;
            if is_shutdown {
                cluster.stop_broker(2).await
            } else {
                topic.move_leader(3).await
            }

            let acknowledged: i64 = producers.join_all().await.into_iter().sum();
            let stored =
                end_offset(&cluster.batches(topic.state().await.leader.unwrap(), PARTITION).unwrap());
            assert!(acknowledged > 8, "the producers have not begun");
            assert_eq!(stored, acknowledged, "shutdown: {is_shutdown}, lag: {lag_ms} ms");
        });
    }
}

/// Broker 2 deletes its log, so it cannot learn which of its last records the new leader has.
#[test]
fn a_reassignment_away_from_the_leader_loses_no_record_with_acks_1() {
    scenario(Nodes::Four, &[], async |mut cluster| {
        let topic = Topic::create(&mut cluster, &[2, 3, 4], &[]).await;
        cluster.network.delay_reads(2, Ports::Only(CONTROLLER_PORT), Duration::from_millis(50));
        let producers: JoinSet<_> = (0..8).map(|_| send_until_refused(cluster.client(), topic.id)).collect();
        sleep(Duration::from_millis(200)).await;
        let change = vec![(topic.partition.clone(), Some(vec![3, 4]))];
        topic.admin.alter_partition_reassignments(change, true).await.unwrap().remove(0).1.unwrap();

        let acknowledged: i64 = producers.join_all().await.into_iter().sum();
        let stored = end_offset(&cluster.batches(topic.state().await.leader.unwrap(), PARTITION).unwrap());
        assert!((9..=stored).contains(&acknowledged), "{acknowledged} are acknowledged, and {stored} stored");
    });
}

#[test]
fn acks_1_waits_for_a_silent_follower_only_in_a_synced_topic_and_only_a_second() {
    for (settings, expected_s) in [(&[][..], 1), (&["flush.messages=1000"][..], 0)] {
        scenario(Nodes::Four, &[], async move |mut cluster| {
            let topic = Topic::create(&mut cluster, &[2, 3, 4], settings).await;
            let (client, sent) = (cluster.client(), Instant::now());
            cluster.network.pause(3, Ports::All);
            send(&client, &topic, 1).await;
            assert_eq!(sent.elapsed().as_secs(), expected_s, "{settings:?}");
        });
    }
}

#[test]
fn a_slow_partition_of_a_follower_holds_no_other_back() {
    scenario(Nodes::Four, &[], async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[2, 3], &[]).await;
        let slow = NewTopic { name: "slow".to_owned(), assignments: vec![vec![2, 3]], ..NewTopic::default() };
        create_with(&topic.admin, slow, &[]).await;
        sleep(seconds(1)).await;
        cluster.disk(3).set_sync_delay("slow-0", seconds(4));

        let (slow, end) = (TopicPartition::new("slow", 0), Instant::now() + seconds(10));
        let slow = tokio::spawn(produce(cluster.client(), slow, end, PAUSE_MAX, cluster.random.fork()));
        let other = topic.start_producer(&mut cluster, seconds(10), 0);
        let wait_max = topic.join(other).await;
        assert!(wait_max < Duration::from_millis(200), "a write has waited {wait_max:?}");
        assert!(slow.await.unwrap().wait_max >= seconds(4));
    });
}

#[test]
fn a_slow_volume_keeps_its_leaders_and_stays_in_sync() {
    scenario(Nodes::Four, &[], async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[2, 3, 4], &[]).await;
        let (client, before) = (cluster.client(), topic.state().await);
        (2..=4).for_each(|id| cluster.disk(id).set_sync_delay(PARTITION, seconds(4)));

        // Without waiting for the followers, so that the leader is always ahead of them.
        let end = Instant::now() + seconds(40);
        while Instant::now() < end {
            send(&client, &topic, 1).await;
            assert_eq!(topic.state().await, before);
        }
        let producer = topic.start_producer(&mut cluster, seconds(20), 0);
        while !producer.is_finished() {
            assert_eq!(topic.state().await, before);
            sleep(Duration::from_millis(500)).await;
        }
        topic.join(producer).await;
    });
}

// Unlike in Kafka: A follower stays in sync if it copies each record in time, even if it never gets all records with one fetch.
// Assumption: Producers wait only a moment for such a follower.
#[test]
fn followers_of_a_saturated_partition_stay_in_sync() {
    scenario(Nodes::Four, &["replica.fetch.max.bytes=1"], async |mut cluster| {
        let topic = Topic::create(&mut cluster, &[2, 3, 4], &[]).await;
        let (client, before) = (cluster.client(), topic.state().await);
        (2..=4).for_each(|id| cluster.disk(id).set_sync_delay(PARTITION, Duration::from_millis(100)));

        let end = Instant::now() + seconds(20);
        let producer = async |_| {
            while Instant::now() < end {
                let sent = Instant::now();
                send(&client, &topic, -1).await;
                assert!(sent.elapsed() < seconds(2));
                assert_eq!(topic.state().await, before);
            }
        };
        futures_util::future::join_all((0..8).map(producer)).await;
    });
}

#[test]
fn a_leader_whose_sync_hangs_is_replaced_after_five_seconds() {
    scenario(Nodes::Four, &[], async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[2, 3, 4], &[]).await;
        cluster.disk(2).set_sync_delay(PARTITION, Duration::MAX);
        sleep(seconds(10)).await;
        assert_eq!(topic.state().await.leader, Some(2), "no producer waits");

        let (producer, started) = (topic.start_producer(&mut cluster, seconds(10), 0), Instant::now());
        topic.wait_for(seconds(7), "another leader", |state| state.leader.is_some_and(|id| id != 2)).await;
        assert!(started.elapsed() >= seconds(5));
        assert!(topic.join(producer).await < seconds(8));

        cluster.repair_disk(2);
        topic.check(&mut cluster).await;
    });
}
